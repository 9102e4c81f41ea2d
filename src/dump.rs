//! Export of a zone in zone file format (RFC 1035 section 5), as one client would see it.
//!
//! The records of services come from the regular responder, so the export contains what clients get.

mod hosts;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt::Write as _;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;

use futures::stream::{self, Stream, StreamExt};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use signpost_admin::compute;
use signpost_core::answer::{ServiceName, ServiceRecordType};
use signpost_core::model::{FederatedKey, FederatedService, Label, ServiceKey};
use signpost_core::names::Name;
use signpost_core::settings::{Config, Schema};
use signpost_core::table::TableReader;
use signpost_core::wire::rtype;
use signpost_core::zonefile::{RrSet, ZoneData, type_number};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::config::{ActiveConfig, SharedConfig};
use crate::explain::{self, ExplainError, ParsedAnswer, TableClient};

/// Record of a private type (RFC 6895 section 3.1) without data. It keeps a name without other records in
/// existence, so that a server that loads the file answers NODATA and not NXDOMAIN.
const PLACEHOLDER: &str = "TYPE65280 \\# 0";
/// TTL in seconds. It has no effect, because clients do not query the type.
const PLACEHOLDER_TTL: u32 = 60;
/// Prefix of the last line. A file without this line is incomplete.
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
    Client(ExplainError),
    #[error("another dump is in progress: try again in a few seconds")]
    Busy,
}

/// Keys of all services.
pub type ServiceKeys = Pin<Box<dyn Future<Output = Vec<FederatedKey>> + Send>>;
/// Services with the requested keys, without deleted ones.
pub type ServiceList = Pin<Box<dyn Future<Output = Vec<FederatedService>> + Send>>;

/// Access to the services of the federation.
pub struct ServiceCatalog {
    pub list_keys: Box<dyn Fn() -> ServiceKeys + Send + Sync>,
    pub fetch: Box<dyn Fn(Vec<FederatedKey>) -> ServiceList + Send + Sync>,
}

/// Services per request to the publisher, which answers other requests in between.
const SERVICES_PER_REQUEST: usize = 256;

/// Exports the zones of the running server, one at a time, because an export can occupy a core for seconds.
pub struct Dumper {
    config: SharedConfig,
    reader: TableReader,
    catalog: ServiceCatalog,
    /// Permit for one export.
    permit: Arc<Semaphore>,
}

/// Export in progress. The permit also stays with a computation whose client has gone.
struct RunningDump {
    dump: Dump,
    _permit: OwnedSemaphorePermit,
}

impl Dumper {
    pub fn new(config: SharedConfig, reader: TableReader, catalog: ServiceCatalog) -> Arc<Dumper> {
        let permit = Arc::new(Semaphore::new(1));
        Arc::new(Dumper { config, reader, catalog, permit })
    }

    /// Returns the zone file in parts, which are computed on other threads while the client receives the file. The
    /// export ends when the stream is dropped.
    pub async fn dump(
        self: Arc<Dumper>,
        request: DumpRequest,
    ) -> Result<impl Stream<Item = Result<String, Infallible>> + use<>, DumpError> {
        let permit = self.permit.clone().try_acquire_owned().map_err(|_| DumpError::Busy)?;
        let dumper = self.clone();
        let (dump, head) = compute(move || {
            let ActiveConfig { config, zones } = &**dumper.config.load();
            let (dump, head) = Dump::begin(config, dumper.reader.clone(), zones, &request)?;
            Ok::<_, DumpError>((RunningDump { dump, _permit: permit }, head))
        })
        .await?;
        let rest = stream::unfold((Some(dump), None), move |(running, keys)| {
            let dumper = self.clone();
            async move {
                let mut running: RunningDump = running?;
                let ServiceCatalog { list_keys, fetch } = &dumper.catalog;
                let mut keys = match keys {
                    Some(keys) => keys,
                    None if running.dump.has_services() => list_keys().await.into_iter(),
                    None => Vec::new().into_iter(),
                };
                let next: Vec<FederatedKey> = keys.by_ref().take(SERVICES_PER_REQUEST).collect();
                if next.is_empty() {
                    return Some((compute(move || running.dump.end()).await, (None, None)));
                }
                let services = fetch(next).await;
                let (running, text) = compute(move || {
                    let text = running.dump.services(&services);
                    (running, text)
                })
                .await;
                Some((text, (Some(running), Some(keys))))
            }
        });
        Ok(stream::iter([head]).chain(rest).map(Ok))
    }
}

/// Export in progress: [`begin`](Dump::begin), then the services sorted by key, then [`end`](Dump::end).
pub struct Dump {
    client: TableClient,
    apex: Name,
    schema: Schema,
    /// Part of service names after `SERVICE.NAMESPACE`, with the final dot. `None`: the zone has no such names.
    suffix: Option<String>,
    /// Types of the zone file's records by their names. These records are written first.
    static_types: BTreeMap<String, Vec<u16>>,
    has_wildcards: bool,
    /// Names whose aliases for ACME challenges are written. `None`: the zone has no such aliases.
    challenged_names: Option<BTreeSet<String>>,
    /// Namespace of the current service, and whether one of its services was exported.
    namespace: Option<(Label, bool)>,
    /// Exported names.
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
        let is_requested = |zone: &ZoneData| zone.apex.to_string().trim_end_matches('.') == name;
        let Some(index) = zones.iter().position(is_requested) else {
            let known = config.zones.iter().map(|zone| zone.name.to_string()).collect::<Vec<_>>().join(", ");
            return Err(DumpError::Zone { zone: request.zone.clone(), known });
        };
        let data = &zones[index];
        let template = explain::ExplainRequest {
            name: data.apex.to_string(),
            rtype: "SOA".to_owned(),
            client: request.client,
            cluster: request.cluster.clone(),
            subnet: request.subnet,
        };
        let client = TableClient::new(config, reader, &template).map_err(DumpError::Client)?;
        let view = request.cluster.as_ref().map_or("external".to_owned(), |cluster| format!("internal to {cluster}"));
        let from = [request.client.map(|client| client.to_string()), request.subnet.map(|subnet| subnet.to_string())];
        let from: Vec<String> = from.into_iter().flatten().collect();
        let from = if from.is_empty() { String::new() } else { format!(", as seen from {}", from.join(" and ")) };
        let mut out = format!("; {}, view {view}{from}\n", data.apex);
        let mut sets: Vec<(&Name, &RrSet)> =
            data.sets.iter().flat_map(|(owner, sets)| sets.iter().map(move |set| (owner, set))).collect();
        // Some servers require the SOA record to be the first one.
        sets.sort_by_key(|(owner, set)| (**owner != data.apex, set.rtype != rtype::SOA));
        for (owner, set) in sets {
            write_set(&mut out, owner, set);
        }
        let zone = &config.zones[index];
        let types = |sets: &[RrSet]| sets.iter().map(|set| set.rtype).collect();
        let static_types: BTreeMap<_, _> =
            data.sets.iter().map(|(owner, sets)| (owner.to_string(), types(sets))).collect();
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

    /// Finishes the last namespace and returns the last line.
    pub fn end(mut self) -> String {
        let mut out = String::new();
        self.end_namespace(&mut out);
        let _ = writeln!(out, "{END}{} names", self.names);
        out
    }

    /// Writes a placeholder for a namespace whose services are all invisible in this view. Its name exists
    /// (RFC 8020).
    fn end_namespace(&mut self, out: &mut String) {
        if let (Some((namespace, false)), Some(suffix)) = (self.namespace.take(), &self.suffix) {
            let owner = format!("{namespace}.{suffix}");
            let is_covered = self.has_wildcards && !self.client.is_service_name(&owner);
            if !self.static_types.contains_key(&owner)
                && !is_covered
                && self.client.query(&owner, "A").is_ok_and(|answer| answer.exists())
            {
                self.write_placeholder(out, &owner);
                self.write_challenges(out, &owner);
            }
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
        let ports = service
            .backends
            .iter()
            .flat_map(|backend| backend.ports.iter().chain(backend.pods.iter().flat_map(|pod| pod.ports.iter())));
        let import_ports = service.imports.iter().flat_map(|(_, import)| &import.ports);
        let port_names = ports
            .chain(import_ports)
            .filter_map(|port| Some(format!("_{}.{}.{owner}", port.name.as_ref()?, port.protocol.label())));
        let mut hosts = BTreeSet::new();
        for port_name in port_names.collect::<BTreeSet<String>>() {
            hosts.extend(self.write_service_name(out, &port_name, ServiceName::Port).unwrap_or_default());
        }
        for backend in &service.backends {
            let cluster = &self.client.config().cluster(backend.cluster).name;
            hosts.extend(backend.pods.iter().map(|pod| format!("{}.{cluster}.{owner}", pod.hostname)));
            hosts.insert(format!("{cluster}.{owner}"));
        }
        hosts.remove(owner);
        for host in hosts.iter().filter(|host| host.ends_with(owner)) {
            self.write_service_name(out, host, ServiceName::Backend);
        }
    }

    /// Writes the records at a name of this kind, if it exists because of a service. If a wildcard answers instead,
    /// the name must not be in the file, which has the wildcard.
    fn write_service_name(&mut self, out: &mut String, owner: &str, kind: ServiceName) -> Option<BTreeSet<String>> {
        let types = ServiceRecordType::at(kind).map(ServiceRecordType::mnemonic);
        let is_covered = self.has_wildcards && !self.client.is_service_name(owner);
        if is_covered { None } else { self.write_name(out, owner, types) }
    }

    fn write_placeholder(&mut self, out: &mut String, owner: &str) {
        self.names += 1;
        let _ = writeln!(out, "{owner} {PLACEHOLDER_TTL} IN {PLACEHOLDER}");
    }

    /// Writes the records of these types at a name, except those of the zone file. Returns the targets of its SRV
    /// records, or `None` if the name does not exist.
    fn write_name(
        &mut self,
        out: &mut String,
        owner: &str,
        types: impl IntoIterator<Item = &'static str>,
    ) -> Option<BTreeSet<String>> {
        let (mut hosts, mut exists, mut has_alias, before) = (BTreeSet::new(), false, false, out.len());
        let static_types = self.static_types.get(owner);
        for rtype in types {
            let is_static = static_types.zip(type_number(rtype)).is_some_and(|(types, number)| types.contains(&number));
            match self.client.query(owner, rtype) {
                Ok(answer) => {
                    // A CNAME must be the only record at its name, and each query may return that of another
                    // cluster.
                    has_alias |= answer.records.iter().any(|record| record.owner == owner && record.is_alias);
                    exists |= answer.exists();
                    if has_alias && (out.len() > before || static_types.is_some()) {
                        break;
                    }
                    for record in answer.records.iter().filter(|record| record.owner == owner) {
                        if !is_static {
                            let _ = writeln!(out, "{}", record.text);
                        }
                        hosts.extend(record.target.clone());
                    }
                    if answer.rcode == "SERVFAIL" {
                        let _ = writeln!(out, "; {owner} {rtype}: SERVFAIL, a cluster that may have it is not synced");
                    }
                }
                Err(error) => drop(writeln!(out, "; {owner} {rtype}: {error}")),
            }
        }
        match static_types {
            Some(_) => {}
            None if out.len() > before => self.names += 1,
            None if exists => self.write_placeholder(out, owner),
            None => {}
        }
        if exists {
            self.write_challenges(out, owner);
        }
        exists.then_some(hosts)
    }
}

impl ParsedAnswer {
    /// Reports whether the zone has the name, with or without records of the type.
    fn exists(&self) -> bool {
        self.rcode == "NOERROR" && self.authoritative
    }
}

fn write_set(out: &mut String, owner: &Name, set: &RrSet) {
    for rdata in &set.rdatas {
        let data = match set.rtype {
            rtype::TXT => txt_text(rdata),
            rtype => explain::rdata(rtype, rdata).unwrap_or_else(|| explain::generic_text(rtype, rdata)),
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
        assert_eq!(explain::generic_text(65_300, &[1, 0xAB]), "TYPE65300 \\# 2 01ab");
        assert_eq!(explain::generic_text(65_300, &[]), "TYPE65300 \\# 0");
        assert_eq!(txt_text(b"\x03a\"b\x00\x02\\\xE4"), r#"TXT "a\"b" "" "\\\228""#);
    }
}
