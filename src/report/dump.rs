//! Export of a zone in zone file format (RFC 1035 section 5), as one client would see it.
//!
//! The records of services come from the regular responder, so the export contains what clients get.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt::Write as _;
use std::iter::successors;
use std::net::IpAddr;
use std::sync::Arc;

use futures::stream::{self, Stream, StreamExt};
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{RData, Record};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use signpost_admin::compute;
use signpost_core::answer::{ServiceName, ServiceRecordType, has_service_name};
use signpost_core::dns::names::Name;
use signpost_core::dns::wire::rtype;
use signpost_core::dns::zonefile::{RrSet, ZoneData, type_number};
use signpost_core::model::{
    FederatedKey, FederatedService, HTTPS_PORT, HTTPS_SCHEME, HostName, Label, ServiceBinding, ServiceKey, count_of,
};
use signpost_core::settings::{Config, Schema};
use signpost_core::table::TableReader;
use tokio::sync::OwnedSemaphorePermit;

use super::client::{ExplainError, ExplainRequest, TableClient, random_seed};
use super::message::{self, record_text};
use super::services::{ServiceScope, service_keys};
use super::{InspectorClient, ReportSources, SERVICES_PER_REQUEST};

/// Record of a private type (RFC 6895 section 3.1) without data. It keeps a name without other records in
/// existence, so that a server that loads the file answers NODATA and not NXDOMAIN.
const PLACEHOLDER: &str = "TYPE65280 \\# 0";
/// TTL of placeholder records in seconds. It has no effect, because clients do not query their type.
const PLACEHOLDER_TTL: u32 = 60;
/// Prefix of the last line of an exported zone file. An export without this line is incomplete.
pub const END: &str = "; end: ";

/// Zone to export, and the client whose view the file shows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DumpRequest {
    pub zone: String,
    /// Cluster whose internal view is exported. `None`: the external view.
    pub cluster: Option<String>,
    /// Source address of the queries.
    pub client: Option<IpAddr>,
    /// Client subnet option of the queries (RFC 7871).
    pub subnet: Option<IpNet>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DumpError {
    #[error("there is no zone {zone:?}: the configured zones are {known}")]
    Zone { zone: String, known: String },
    #[error("{0}")]
    Client(#[from] ExplainError),
    #[error("another dump is in progress: try again in a few seconds")]
    Busy,
}

/// Returns a zone file of the running server in parts, which are computed on other threads while the client receives the
/// file. The export ends when the stream is dropped.
pub async fn stream(
    sources: Arc<ReportSources>,
    request: DumpRequest,
) -> Result<impl Stream<Item = Result<String, Infallible>> + use<>, DumpError> {
    let permit = sources.dump_permit.clone().try_acquire_owned().map_err(|_| DumpError::Busy)?;
    let active = sources.config.load_full();
    let reader = sources.reader.clone();
    // The permit moves with the export, so that it also stays with a computation whose client has gone.
    let (begun, permit) = compute(move || (Dump::begin(&active.config, reader, &active.zones, &request), permit)).await;
    let (dump, head) = begun?;
    let export = RunningExport { dump, inspector: sources.inspector.clone(), keys: None, permit };
    let rest = stream::unfold(Some(export), |export| async move { export?.next_part().await });
    Ok(stream::iter([head]).chain(rest).map(Ok))
}

/// Export of the running server between two parts of the zone file.
struct RunningExport {
    dump: Dump,
    inspector: InspectorClient,
    /// Services that are not written yet. `None`: they are not listed yet, or the zone has no services.
    keys: Option<std::vec::IntoIter<FederatedKey>>,
    permit: OwnedSemaphorePermit,
}

impl RunningExport {
    /// Returns the next part of the zone file, and the export unless that part is the last. Returns `None` if the driver has
    /// ended.
    async fn next_part(mut self) -> Option<(String, Option<RunningExport>)> {
        if self.keys.is_none() && self.dump.has_services() {
            let keys = self.inspector.inspect(|state| service_keys(state, ServiceScope::Exported)).await?;
            self.keys = Some(keys.into_iter());
        }
        let batch: Vec<FederatedKey> = self.keys.iter_mut().flatten().take(SERVICES_PER_REQUEST).collect();
        if batch.is_empty() {
            return Some((compute(move || self.end()).await, None));
        }
        let services = self.inspector.inspect(move |state| state.services(&batch)).await?;
        Some(compute(move || (self.dump.services(&services), Some(self))).await)
    }

    /// Returns the last part of the zone file, and then permits the next dump.
    fn end(self) -> String {
        let last_part = self.dump.end();
        drop(self.permit);
        last_part
    }
}

/// Export in progress: [`begin`](Dump::begin), then the services sorted by key, then [`end`](Dump::end).
pub struct Dump {
    client: TableClient,
    apex: Name,
    schema: Schema,
    /// Part of service names after `SERVICE.NAMESPACE`, with the final dot. `None`: the zone has no such names.
    suffix: Option<String>,
    /// Record types that the configured zone file has at each owner name. These records are written first.
    static_types: BTreeMap<String, Vec<u16>>,
    has_wildcards: bool,
    /// Names whose `_acme-challenge` CNAME has already been written. `None`: the zone has no such CNAMEs.
    challenged_names: Option<BTreeSet<String>>,
    /// Namespace whose services are being written, and whether any of them has been written to the zone file.
    namespace: Option<(Label, bool)>,
    /// Number of names exported so far.
    names: u64,
}

impl Dump {
    /// Starts the export. Returns the header and all records of the zone file. `zones` has the order of
    /// `config.zones`.
    pub fn begin(
        config: &Arc<Config>,
        reader: TableReader,
        zones: &[ZoneData],
        request: &DumpRequest,
    ) -> Result<(Dump, String), DumpError> {
        let name = request.zone.strip_suffix('.').unwrap_or(&request.zone).to_ascii_lowercase();
        let Some(index) = zones.iter().position(|zone| zone.apex.to_string().trim_end_matches('.') == name) else {
            let known = config.zones.iter().map(|zone| zone.name.to_string()).collect::<Vec<_>>().join(", ");
            return Err(DumpError::Zone { zone: request.zone.clone(), known });
        };
        let data = &zones[index];
        let template = ExplainRequest {
            name: data.apex.to_string(),
            rtype: "SOA".to_owned(),
            client: request.client,
            cluster: request.cluster.clone(),
            subnet: request.subnet,
            without: None,
        };
        let client = TableClient::new(config.clone(), reader, template, random_seed()?)?;

        let mut out = heading(&data.apex, request);
        let mut sets: Vec<(&Name, &RrSet)> =
            data.sets.iter().flat_map(|(owner, sets)| sets.iter().map(move |set| (owner, set))).collect();
        // Some servers require the SOA record to be the first one.
        sets.sort_by_key(|(owner, set)| (**owner != data.apex, set.rtype != rtype::SOA));
        for (owner, set) in sets {
            write_set(&mut out, owner, set);
        }

        let zone = &config.zones[index];
        let mut static_types: BTreeMap<String, Vec<u16>> = BTreeMap::new();
        for (owner, sets) in &data.sets {
            static_types.insert(owner.to_string(), sets.iter().map(|set| set.rtype).collect());
        }
        let mut dump = Dump {
            client,
            apex: data.apex.clone(),
            schema: zone.schema,
            suffix: match zone.schema {
                Schema::Mcs => Some(format!("svc.{}", data.apex)),
                Schema::Federation => Some(data.apex.to_string()),
                Schema::Hosts | Schema::Static => None,
            },
            has_wildcards: static_types.keys().any(|name| name.starts_with("*.")),
            challenged_names: zone.acme_challenges.as_ref().map(|_| BTreeSet::new()),
            namespace: None,
            names: static_types.len() as u64,
            static_types,
        };

        for owner in data.sets.keys() {
            dump.write_challenges(&mut out, &owner.to_string());
        }
        if zone.schema == Schema::Mcs {
            dump.write_name(&mut out, &format!("dns-version.{}", data.apex), ["TXT"]);
        }
        Ok((dump, out))
    }

    pub fn has_services(&self) -> bool {
        self.schema.has_services()
    }

    /// Returns the records of these services, which must be sorted by key.
    pub fn services(&mut self, services: &[FederatedService]) -> String {
        let mut out = String::new();
        let suffix = self.suffix.clone();
        for service in services {
            let (ServiceKey { namespace, name }, suffix) = match (&service.key, &suffix) {
                (FederatedKey::Service(key), Some(suffix)) => (key, suffix),
                (FederatedKey::Host(host), None) => {
                    self.write_host(&mut out, host, service);
                    continue;
                }
                (FederatedKey::Service(_), None) | (FederatedKey::Host(_), Some(_)) => continue,
            };
            if self.namespace.as_ref().is_none_or(|(current, _)| current != namespace) {
                self.end_namespace(&mut out);
                self.namespace = Some((namespace.clone(), false));
            }
            let owner = format!("{name}.{namespace}.{suffix}");
            self.write_service(&mut out, &owner, service);
        }
        out
    }

    /// Ends the zone file. Returns any pending record of the last namespace, and the line that marks the file complete.
    pub fn end(mut self) -> String {
        let mut out = String::new();
        self.end_namespace(&mut out);
        let _ = writeln!(out, "{END}{}", count_of(self.names, "name"));
        out
    }

    /// Finishes the current namespace. If its DNS name exists but no service below it was written, this writes a
    /// placeholder record. Otherwise, a server that loads the file would answer NXDOMAIN for the name (RFC 8020).
    fn end_namespace(&mut self, out: &mut String) {
        let Some((namespace, has_services)) = self.namespace.take() else { return };
        let Some(suffix) = &self.suffix else { return };
        if has_services {
            return;
        }
        let owner = format!("{namespace}.{suffix}");
        if self.is_left_to_wildcards(&owner) || self.static_types.contains_key(&owner) {
            return;
        }
        if self.query(&owner, "A").is_ok_and(|answer| exists(&answer)) {
            self.write_placeholder(out, &owner);
            self.write_challenges(out, &owner);
        }
    }

    /// Writes the records of a service, its ports, its clusters and its pods.
    fn write_service(&mut self, out: &mut String, owner: &str, service: &FederatedService) {
        let exists = self.write_service_name(out, owner, ServiceName::Service).is_some();
        if !exists && !self.static_types.contains_key(owner) {
            return;
        }
        if let Some((_, has_services)) = &mut self.namespace {
            *has_services = true;
        }
        self.write_bindings(out, owner, service);

        // Collect the names of clusters and pods, from the targets of SRV records and from the backends.
        let mut hosts = BTreeSet::new();
        for port_name in port_names(owner, service) {
            let targets = self.write_service_name(out, &port_name, ServiceName::Port);
            hosts.extend(targets.unwrap_or_default());
        }
        for backend in &service.backends {
            let cluster = &self.client.config.cluster(backend.cluster).name;
            hosts.extend(backend.pods.iter().map(|pod| format!("{}.{cluster}.{owner}", pod.hostname)));
            hosts.insert(format!("{cluster}.{owner}"));
        }
        hosts.remove(owner);
        for host in hosts.iter().filter(|host| host.ends_with(owner)) {
            self.write_service_name(out, host, ServiceName::Backend);
        }
    }

    /// Writes the records at `owner`, a service-derived name of the given `kind`, and returns the targets of its SRV
    /// records. Returns `None` if the name does not exist or is only answered by a wildcard, which the dump already has.
    fn write_service_name(&mut self, out: &mut String, owner: &str, kind: ServiceName) -> Option<BTreeSet<String>> {
        if self.is_left_to_wildcards(owner) {
            return None;
        }
        self.write_name(out, owner, ServiceRecordType::at(kind).map(ServiceRecordType::mnemonic))
    }

    fn write_placeholder(&mut self, out: &mut String, owner: &str) {
        self.names += 1;
        let _ = writeln!(out, "{owner} {PLACEHOLDER_TTL} IN {PLACEHOLDER}");
    }

    /// Writes the records of `types` at `owner` to `out`, except those from the configured zone file, which are written
    /// earlier. Returns the targets of the SRV records, or `None` if the name does not exist.
    fn write_name(
        &mut self,
        out: &mut String,
        owner: &str,
        types: impl IntoIterator<Item = &'static str>,
    ) -> Option<BTreeSet<String>> {
        let mut hosts = BTreeSet::new();
        let mut has_name = false;
        let mut has_alias = false;
        let length_before = out.len();
        let static_types = self.static_types.get(owner).cloned();
        for rtype in types {
            let answer = match self.query(owner, rtype) {
                Ok(answer) => answer,
                Err(error) => {
                    let _ = writeln!(out, "; {owner} {rtype}: {error}");
                    continue;
                }
            };
            let records: Vec<&Record> = answer.answers.iter().filter(|record| is_at(record, owner)).collect();
            has_alias |= records.iter().any(|record| matches!(record.data, RData::CNAME(_)));
            has_name |= exists(&answer);
            // A CNAME must be the only record at its name, and each query may return that of another cluster.
            if has_alias && (out.len() > length_before || static_types.is_some()) {
                break;
            }

            let is_static =
                static_types.as_ref().zip(type_number(rtype)).is_some_and(|(types, number)| types.contains(&number));
            for record in records {
                if !is_static {
                    let _ = writeln!(out, "{}", record_text(record));
                }
                if let RData::SRV(srv) = &record.data {
                    hosts.insert(srv.target.to_string());
                }
            }
            if answer.metadata.response_code == ResponseCode::ServFail {
                let _ = writeln!(out, "; {owner} {rtype}: SERVFAIL, a cluster that may have it is not synced");
            }
        }

        // A name of the configured zone file is counted already, and needs no placeholder.
        if static_types.is_none() {
            if out.len() > length_before {
                self.names += 1;
            } else if has_name {
                self.write_placeholder(out, owner);
            }
        }
        if has_name {
            self.write_challenges(out, owner);
        }
        has_name.then_some(hosts)
    }

    /// Writes the records of a host name, unless it belongs to another zone.
    fn write_host(&mut self, out: &mut String, host: &HostName, service: &FederatedService) {
        let Some(zone) = self.client.config.host_zone(host) else { return };
        if zone.name != self.apex || service.backends.is_empty() {
            return;
        }
        let Some(owner) = zone.owner_of(host).map(|owner| owner.to_string()) else { return };
        if self.write_service_name(out, &owner, ServiceName::Host).is_none() {
            return;
        }
        if host.wildcard_parent().is_none() {
            return self.write_bindings(out, &owner, service);
        }
        // RFC 4592 section 2.1.1: only the first label can be a wildcard.
        let challenge = self.challenged_names.is_some().then(|| "_acme-challenge".to_owned());
        for prefix in binding_prefixes(service).into_iter().chain(challenge) {
            let _ = writeln!(out, "; {prefix}.{owner} is omitted: a zone file cannot have a wildcard inside a name");
        }
    }

    /// Writes the service's HTTPS and SVCB records at names below `owner`, such as `_8443._https.OWNER`.
    fn write_bindings(&mut self, out: &mut String, owner: &str, service: &FederatedService) {
        for name in binding_prefixes(service).iter().map(|prefix| format!("{prefix}.{owner}")) {
            self.write_service_name(out, &name, ServiceName::Binding);
        }
    }

    /// Writes the `_acme-challenge` CNAMEs of an existing name and of its ancestors in the zone, each only once.
    fn write_challenges(&mut self, out: &mut String, owner: &str) {
        let Some(challenged) = &mut self.challenged_names else { return };
        let apex = self.apex.to_string();
        let mut names = Vec::new();
        for name in successors(Some(owner), |name| Some(name.split_once('.')?.1)) {
            // If a name is written already, so are its ancestors.
            if !challenged.insert(name.to_owned()) {
                break;
            }
            names.push(name);
            if name == apex {
                break;
            }
        }

        for name in names.into_iter().filter(|name| !name.starts_with("*.")) {
            let alias = format!("_acme-challenge.{name}");
            if self.static_types.contains_key(&alias) {
                continue;
            }
            let Ok(answer) = self.query(&alias, "CNAME") else { continue };
            // The alias that a DNAME synthesizes comes after the DNAME, and must not be in the file.
            if let Some(record) = answer.answers.first()
                && is_at(record, &alias)
            {
                self.names += 1;
                let _ = writeln!(out, "{}", record_text(record));
            }
        }
    }

    fn query(&mut self, name: &str, rtype: &str) -> Result<Message, ExplainError> {
        let (answer, ()) = self.client.set_question(name, rtype).query(|_| ())?;
        Ok(answer)
    }

    /// Reports whether the zone file has wildcards, and no service makes `name` exist in the client's view. An answer for
    /// the name can then only come from the zone file.
    fn is_left_to_wildcards(&mut self, name: &str) -> bool {
        if !self.has_wildcards {
            return false;
        }
        let result = self.client.set_question(name, "A").query(|query| {
            query.zone.is_some_and(|zone| has_service_name(query.table, query.question, zone, query.context))
        });
        !result.is_ok_and(|(_, is_service_name)| is_service_name)
    }
}

/// Returns the first line of the zone file, which names the zone and the client.
fn heading(apex: &Name, request: &DumpRequest) -> String {
    let view = request.cluster.as_ref().map_or("external".to_owned(), |cluster| format!("internal to {cluster}"));
    let from = match (request.client, request.subnet) {
        (Some(client), Some(subnet)) => format!(", as seen from {client} and {subnet}"),
        (Some(client), None) => format!(", as seen from {client}"),
        (None, Some(subnet)) => format!(", as seen from {subnet}"),
        (None, None) => String::new(),
    };
    format!("; {apex}, view {view}{from}\n")
}

/// Returns the names of a service's SRV records, such as `_http._tcp.OWNER`. Ports without a name have none.
fn port_names(owner: &str, service: &FederatedService) -> BTreeSet<String> {
    let backend_ports = service.backends.iter().flat_map(|backend| backend.ports.iter());
    let pods = service.backends.iter().flat_map(|backend| backend.pods.iter());
    let pod_ports = pods.flat_map(|pod| pod.ports.iter());
    let import_ports = service.imports.iter().flat_map(|(_, import)| &import.ports);
    let ports = backend_ports.chain(pod_ports).chain(import_ports);
    ports.filter_map(|port| Some(format!("_{}.{}.{owner}", port.name.as_ref()?, port.protocol.label()))).collect()
}

/// Reports whether the zone has the queried name, with or without records of the type.
fn exists(answer: &Message) -> bool {
    answer.metadata.response_code == ResponseCode::NoError && answer.metadata.authoritative
}

fn is_at(record: &Record, owner: &str) -> bool {
    record.name.to_string() == owner
}

/// Returns the prefixes, such as `_8443._https`, under which a service has HTTPS or SVCB records (RFC 9460 2.3 and 9.1).
fn binding_prefixes(service: &FederatedService) -> BTreeSet<String> {
    service.backends.iter().flat_map(|backend| &backend.bindings).filter_map(binding_prefix).collect()
}

/// Returns `None` for HTTPS on port 443, whose records are at the service's own name.
fn binding_prefix(binding: &ServiceBinding) -> Option<String> {
    let ServiceBinding { scheme, port, .. } = binding;
    match scheme.as_str() {
        HTTPS_SCHEME if *port == HTTPS_PORT => None,
        HTTPS_SCHEME => Some(format!("_{port}._{scheme}")),
        _ => Some(format!("_{scheme}")),
    }
}

fn write_set(out: &mut String, owner: &Name, set: &RrSet) {
    for rdata in &set.rdatas {
        let data = match set.rtype {
            rtype::TXT => txt_text(rdata),
            rtype => message::rdata(rtype, rdata).unwrap_or_else(|| message::generic_text(rtype, rdata)),
        };
        let _ = writeln!(out, "{owner} {} IN {data}", set.ttl);
    }
}

/// Formats the character-strings (RFC 1035 section 3.3) of a TXT record. Octets other than printable ASCII
/// are escaped.
fn txt_text(mut rdata: &[u8]) -> String {
    let mut out = "TXT".to_owned();
    while let Some((length, rest)) = rdata.split_first() {
        let (text, rest) = rest.split_at(usize::from(*length).min(rest.len()));
        out.push_str(" \"");
        for octet in text {
            let _ = match octet {
                b'"' | b'\\' => write!(out, "\\{}", char::from(*octet)),
                b' '..=b'~' => write!(out, "{}", char::from(*octet)),
                _ => write!(out, "\\{octet:03}"),
            };
        }
        out.push('"');
        rdata = rest;
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_without_a_common_format_are_written_generically() {
        assert_eq!(message::generic_text(65_300, &[1, 0xAB]), "TYPE65300 \\# 2 01ab");
        assert_eq!(message::generic_text(65_300, &[]), "TYPE65300 \\# 0");
        assert_eq!(txt_text(b"\x03a\"b\x00\x02\\\xE4"), r#"TXT "a\"b" "" "\\\228""#);
    }
}
