//! Explanations of answers: the view, the client location, and each candidate cluster with its band (group
//! of equally near clusters) and the reason.
//!
//! An explanation includes the answer itself, which the regular [`Responder`](signpost_core::answer::Responder)
//! produces. It is available as text and as JSON.

mod candidates;
mod details;
mod text;

use std::collections::BTreeMap;
use std::iter::successors;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::Message;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use signpost_core::answer::{self, Client, ServiceExplanation};
use signpost_core::control::Control;
use signpost_core::model::{Category, FederatedKey, HostName, Label, Note, Reason, View, ViewRule};
use signpost_core::settings::{Config, Schema, ZoneConfig};
use signpost_core::table::TableReader;

pub use self::candidates::{CandidateOrigin, ExplainedCandidate};
use self::candidates::{ClientOrigin, ClusterNotes, explain_candidates};
pub use self::details::ServiceDetails;
pub use super::client::{ExplainError, ExplainRequest, random_seed};
use super::client::{TableClient, TableQuery};
use super::load::NameLoad;
use super::message::{rcode, record_text};
use super::{Inspector, ReportSources, describe_view, names, notes};

/// Time limit for reading the server's state. After that, the explanation has only the data of the record table.
const DRIVER_TIMEOUT: Duration = Duration::from_secs(2);

/// Answer to a query, with the reasons for it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Explanation {
    pub question: ExplainRequest,
    /// Client's view, which selects the addresses that it gets: `external`, or `internal to CLUSTER`.
    pub view: String,
    /// Setting or address that determined the view.
    pub view_reason: String,
    /// Location of the client. `None` in an internal view, where the client is at the location of its cluster.
    pub location: Option<ClientLocation>,
    /// Origin of the round-trip times that Signpost has measured for this client, or the reason why they are not used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latency: Option<String>,
    /// Zone that contains the queried name. `None`: the name is in no zone of this server.
    pub zone: Option<String>,
    pub service: Option<ExplainedService>,
    /// Clusters that have the service but do not export it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unexported: Vec<UnexportedBackend>,
    /// Parts of the service that are missing from answers, each with the reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub omissions: Vec<String>,
    /// Further reasons why the name may be missing, such as clusters without CRDs or permissions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    pub answer: AnswerText,
}

/// Service of a cluster that does not export it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnexportedBackend {
    pub cluster: String,
    pub reason: String,
}

/// Location that determines the order of clusters in the external view.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClientLocation {
    /// Origin of `address` in the query: `client subnet` or `client address`.
    pub address_source: String,
    pub address: IpAddr,
    /// First address of the query's client subnet, if the subnet is private and stands for `address`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub private_subnet: Option<IpAddr>,
    /// Entry of the location data that contains the address. `None`: the location is unknown.
    pub matched: Option<LocationMatch>,
    /// Cluster of this instance, if the client gets its order because of `latency.resolvers`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub assumed_cluster: Option<String>,
    /// True if all clusters are equally near to the client.
    pub is_equidistant: bool,
    /// SCOPE PREFIX-LENGTH of the answer (RFC 7871). `None`: the query has no client subnet.
    pub scope: Option<u8>,
}

/// Entry of the location data that contains the client's address.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LocationMatch {
    pub prefix: IpNet,
    pub region: Option<String>,
    /// Origin of this prefix's location: the configuration key or the file that lists it.
    pub source: String,
    /// Coordinates in degrees north and east, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latitude: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub longitude: Option<f64>,
    /// Measured round-trip times by cluster name. If there are any, they decide the order instead of a location.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub milliseconds: BTreeMap<String, f64>,
}

/// Finds the location of an address. It may read files, so it must not run on an async thread.
pub type LocationLookup = Arc<dyn Fn(&Arc<Config>, IpAddr) -> Option<LocationMatch> + Send + Sync>;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExplainedService {
    /// Name of the service as `SERVICE.NAMESPACE`, or the matched host name if `host` is set.
    pub name: String,
    /// Host name or wildcard that matched the query. `None`: the query is for a service's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<HostName>,
    /// TTL of the service's records in seconds.
    pub ttl: u32,
    /// Address families for which the service's own name has records.
    pub families: Vec<String>,
    /// True if the setting `families: common` suppresses the AAAA records of the service's name. It does so while one of
    /// the service's available clusters has only IPv4 addresses.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub withholds_ipv6: bool,
    /// Position of the entry of `clients` whose order applies to this client. `None`: the key `order` applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clients_entry: Option<usize>,
    /// Backends of the service, from the most to the least preferred. Those omitted from answers are last.
    pub candidates: Vec<ExplainedCandidate>,
    #[serde(flatten)]
    pub details: ServiceDetails,
}

/// DNS answer with its records in zone file format.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AnswerText {
    pub rcode: String,
    pub authoritative: bool,
    pub truncated: bool,
    pub answers: Vec<String>,
    pub authority: Vec<String>,
    pub additional: Vec<String>,
}

/// Explains an answer of the running server.
pub async fn explain(sources: &ReportSources, request: ExplainRequest) -> Result<Explanation, ExplainError> {
    let config = sources.config.load().config.clone();
    let reader = sources.reader.clone();
    let locate = sources.locate.clone();
    let answer = signpost_admin::compute(move || TableAnswer::new(config, reader, request, random_seed()?, &locate));
    let answer = Arc::new(answer.await?);

    let for_driver = answer.clone();
    let complete = sources.inspector.inspect(move |state| for_driver.explain(Some(state)));
    match tokio::time::timeout(DRIVER_TIMEOUT, complete).await {
        Ok(Some(explanation)) => Ok(explanation),
        // The driver has ended or is busy.
        Ok(None) | Err(_) => Ok(answer.explain(None)),
    }
}

/// Answer to a query, and the data of the record table from which it was made.
pub struct TableAnswer {
    config: Arc<Config>,
    /// Part of the explanation that is already complete. `explain` adds the service's details and the notes.
    basics: Explanation,
    message: Message,
    service: Option<ServiceExplanation>,
    origin: ClientOrigin,
    /// Name in the request, if a zone was appended to it. `example.org` can also be the host name of a route.
    short_name: Option<HostName>,
}

impl TableAnswer {
    /// Computes the answer. `seed` determines the random choices, such as the order of equal addresses. `locate` may read
    /// files.
    pub fn new(
        config: Arc<Config>,
        reader: TableReader,
        request: ExplainRequest,
        seed: u64,
        locate: &LocationLookup,
    ) -> Result<TableAnswer, ExplainError> {
        let request = ExplainRequest { name: names::in_queries(&config, &request.name), ..request };
        // A name with up to two labels, such as `cart.shop`, is completed even if no such service exists, so that the
        // explanation says why. A longer name, such as `www.example.org`, is completed only if that finds a service.
        let is_short = request.name.split('.').count() <= 2;
        let completed = names::complete(&config, &request.name).and_then(|name| {
            let request = ExplainRequest { name, ..request.clone() };
            TableAnswer::for_absolute_name(config.clone(), reader.clone(), request, seed, locate).ok()
        });
        match completed.filter(|answer| is_short || answer.service.is_some()) {
            Some(answer) => Ok(TableAnswer { short_name: HostName::parse(&request.name).ok(), ..answer }),
            None => TableAnswer::for_absolute_name(config, reader, request, seed, locate),
        }
    }

    fn for_absolute_name(
        config: Arc<Config>,
        reader: TableReader,
        request: ExplainRequest,
        seed: u64,
        locate: &LocationLookup,
    ) -> Result<TableAnswer, ExplainError> {
        let mut client = TableClient::new(config, reader, request, seed)?;
        let (message, facts) = client.query(QueryFacts::new)?;
        let QueryFacts { view, subnet, private_subnet, scope, is_equidistant, zone, service } = facts;
        let TableClient { config, client, request, .. } = client;

        let address = subnet.unwrap_or(client.address).to_canonical();
        let matched = if view == View::External { locate(&config, address) } else { None };
        // Find the cluster from which distances are measured. A resolver without a known location can be assumed to be
        // near this instance (`latency.resolvers`).
        let cluster_id = match view {
            View::Internal(id) => Some(id),
            View::External if subnet.is_none() && matched.is_none() => config.cluster_of_resolvers(),
            View::External => None,
        };
        let cluster = cluster_id.and_then(|id| config.clusters.get(id.index()));
        let cluster_region = cluster.and_then(|cluster| Some(cluster.region.as_ref()?.0.to_string()));
        let origin = ClientOrigin {
            cluster: cluster.map(|cluster| cluster.name.clone()),
            region: cluster_region.or_else(|| matched.as_ref()?.region.clone()),
            milliseconds: matched.as_ref().map(|matched| matched.milliseconds.clone()).unwrap_or_default(),
            is_equidistant: is_equidistant && view == View::External,
        };

        let location = (view == View::External).then(|| ClientLocation {
            address_source: if subnet.is_some() { "client subnet" } else { "client address" }.to_owned(),
            address,
            private_subnet,
            matched,
            assumed_cluster: origin.cluster.as_ref().map(ToString::to_string),
            is_equidistant,
            scope: subnet.or(private_subnet).is_some().then_some(scope),
        });
        let basics = Explanation {
            view: describe_view(ViewRule::Fixed(view), &config),
            view_reason: view_reason(&client, view, &request),
            question: request,
            location,
            zone,
            answer: AnswerText::new(&message),
            ..Explanation::default()
        };
        Ok(TableAnswer { config, basics, message, service, origin, short_name: None })
    }

    /// Builds the explanation of the answer. Without the server's `state`, it lacks notes, objects, loads and health.
    pub fn explain(&self, state: Option<&Inspector<'_>>) -> Explanation {
        let mut explanation = self.basics.clone();
        let name = format!("{}.", explanation.question.name.trim_end_matches('.')).to_ascii_lowercase();
        let zone = self.config.zones.iter().find(|zone| Some(zone.name.to_string()) == explanation.zone);
        let key = zone.and_then(|zone| self.key_in(zone, &name));

        let mut known = None;
        let mut details = ServiceDetails::default();
        if let Some(state) = state {
            if let Some((zone, key)) = zone.zip(key.as_ref()) {
                let found = self.cluster_notes(state, zone, key);
                explanation.unexported = self.unexported_backends(state, &found.notes);
                explanation.omissions = omissions(state, key, &found.notes);
                details = ServiceDetails::new(state, key, &found.backends, |cluster| self.is_candidate(cluster));
                known = Some(found);
            }
            let is_host_zone = zone.is_some_and(|zone| zone.schema == Schema::Hosts);
            let lacks_host = is_host_zone && key.is_none() && self.message.answers.is_empty();
            self.explain_routes(state, key.as_ref(), lacks_host, &mut explanation);
        }

        let Some(service) = &self.service else { return explanation };
        if name.starts_with("_443._https.") {
            let note = "HTTPS records for port 443 are at the name itself (RFC 9460 section 9.1)";
            explanation.notes.push(note.to_owned());
        }
        let mut origin = self.origin.clone();
        if let Some(state) = state
            && let Some(cluster) = &self.origin.cluster
            && let Some((source, times)) = measured_times(state.control, cluster)
        {
            explanation.latency = Some(source);
            origin.milliseconds = times;
        }
        let families = ["IPv4", "IPv6"].iter().zip(service.families).filter(|(_, has_records)| *has_records);
        explanation.service = Some(ExplainedService {
            name: service.name.clone(),
            host: service.key.as_host().cloned(),
            ttl: service.ttl,
            families: families.map(|(name, _)| (*name).to_owned()).collect(),
            withholds_ipv6: service.withholds_ipv6,
            clients_entry: service.clients_entry,
            candidates: explain_candidates(
                &self.config,
                service,
                &origin,
                &self.basics.question,
                &self.message,
                known.as_ref(),
            ),
            details,
        });
        explanation
    }

    /// Returns the service or host name to which `name` belongs in `zone`.
    fn key_in(&self, zone: &ZoneConfig, name: &str) -> Option<FederatedKey> {
        match zone.schema {
            // The service may be missing from the table, so its key comes from the name.
            Schema::Federation | Schema::Mcs => names::enclosing_service(zone, name),
            Schema::Hosts => Some(self.service.as_ref()?.key.clone()),
            Schema::Static => None,
        }
    }

    /// Reports whether the record table has the service in `cluster`.
    fn is_candidate(&self, cluster: &str) -> bool {
        self.service.iter().flat_map(|service| &service.candidates).any(|candidate| candidate.name == cluster)
    }

    /// Reads the backends of `key` in the client's view, with their notes and waits.
    fn cluster_notes<'a>(&self, state: &Inspector<'a>, zone: &ZoneConfig, key: &FederatedKey) -> ClusterNotes<'a> {
        let control = state.control;
        let config = control.config();
        let is_internal = self.basics.location.is_none();
        let backends = match control.index().service(key) {
            Some(service) => control.backends_in_view(service, is_internal),
            None => Vec::new(),
        };

        let mut notes = notes::of_service(state, key, &backends, Some(zone.schema));
        notes.extend(notes::of_annotations(state, key, zone));

        let mut waits = BTreeMap::new();
        let mut loads = BTreeMap::new();
        for backend in &backends {
            loads.insert(backend.cluster, NameLoad::new(state, backend.cluster, key, &backends));
            if let Some(remaining) = control.waits().remaining(&config.cluster(backend.cluster).name, key, state.now) {
                waits.insert(backend.cluster, remaining);
            }
        }
        ClusterNotes { config, backends, notes, waits, loads, zone_uses_autoscalers: zone.autoscalers }
    }

    /// Returns the clusters that have the service but do not export it.
    fn unexported_backends(&self, state: &Inspector<'_>, notes: &[Note]) -> Vec<UnexportedBackend> {
        // Exports do not matter for a name that only the zone file has.
        if self.service.is_none() && !self.message.answers.is_empty() {
            return Vec::new();
        }
        let mut unexported = Vec::new();
        for note in notes.iter().filter(|note| note.category() == Category::NotExported) {
            let Some(id) = note.cluster else { continue };
            let cluster = state.cluster_name(id);
            if !self.is_candidate(&cluster) {
                unexported.push(UnexportedBackend { cluster, reason: note.to_string() });
            }
        }
        unexported
    }

    /// Adds the ignored routes that match the name better than `key` does, and the zone or record that the name needs.
    /// `lacks_host` is true if the name is in a zone for host names, and nothing answers for it.
    fn explain_routes(
        &self,
        state: &Inspector<'_>,
        key: Option<&FederatedKey>,
        lacks_host: bool,
        explanation: &mut Explanation,
    ) {
        let config = &*self.config;
        let name = names::in_routes(config, &format!("{}.", explanation.question.name.trim_end_matches('.')));

        let better = claimable_names(&name, lacks_host).into_iter().take_while(|claimed| Some(claimed) != key);
        // First host name that a route claims although no zone contains it.
        let mut unserved = None;
        for claimed in better.chain(self.short_name.clone().map(FederatedKey::Host)) {
            let notes = state.control.notes().get(&claimed);
            explanation.omissions.extend(omissions(state, &claimed, notes));
            let is_outside_zones = notes.iter().any(|note| note.reason == Reason::OutsideZones);
            if is_outside_zones && self.service.is_none() && unserved.is_none() {
                unserved = claimed.as_host().cloned();
            }
        }
        if lacks_host {
            explanation.notes = notes::unknown_routes(state);
        }

        // Without a zone for host names, no routes are read, so a name outside of all zones may have no note.
        if unserved.is_none() && explanation.zone.is_none() {
            unserved = HostName::parse(&name).ok();
        }
        if let Some(host) = unserved
            && config.host_zone(&host).is_none()
        {
            explanation.notes.push(notes::zone_advice(config, &host));
        }

        if let Some(host) = key.and_then(FederatedKey::as_host)
            && let Some(zone) = config.host_zone(host)
            && let Some(record) = zone.alias_record(host)
        {
            explanation.notes.push(format!("clients get this answer through the record `{record}`"));
        }
    }
}

/// Facts about a query, from the same version of the record table as its answer.
struct QueryFacts {
    view: View,
    /// Address of the client subnet, if it determines the location.
    subnet: Option<IpAddr>,
    /// Address of the client subnet, if it stands for the client's address.
    private_subnet: Option<IpAddr>,
    /// Scope prefix length for a client subnet (RFC 7871).
    scope: u8,
    /// True if all clusters are equally near to the client.
    is_equidistant: bool,
    zone: Option<String>,
    service: Option<ServiceExplanation>,
}

impl QueryFacts {
    fn new(query: TableQuery<'_>) -> QueryFacts {
        let TableQuery { table, question, zone, view, subnet, context } = query;
        let service = zone.and_then(|zone| answer::explain_service(table, question, zone, context));
        let private_subnet = subnet.filter(|subnet| table.stands_for_resolver(subnet));
        QueryFacts {
            view,
            subnet: subnet.filter(|_| private_subnet.is_none()),
            private_subnet,
            scope: service.as_ref().map_or(context.scope(), |service| service.scope),
            is_equidistant: context.proximities().windows(2).all(|pair| pair[0].distance == pair[1].distance),
            zone: zone.map(|zone| zone.name().to_string()),
            service,
        }
    }
}

impl AnswerText {
    fn new(message: &Message) -> AnswerText {
        AnswerText {
            rcode: rcode(message),
            authoritative: message.metadata.authoritative,
            truncated: message.metadata.truncation,
            answers: message.answers.iter().map(record_text).collect(),
            authority: message.authorities.iter().map(record_text).collect(),
            additional: message.additionals.iter().map(record_text).collect(),
        }
    }
}

/// Names the setting or address because of which `client` gets `view`.
fn view_reason(client: &Client, view: View, request: &ExplainRequest) -> String {
    match (client.policy.view, view) {
        (ViewRule::Fixed(_) | ViewRule::ByCertificate, View::Internal(_) | View::External) => {
            "set by the listener".to_owned()
        }
        (ViewRule::BySource, View::Internal(_)) => format!("{} is in its clientCidrs", client.address),
        (ViewRule::BySource, View::External) if request.subnet.is_some() => "the query has a client subnet".to_owned(),
        (ViewRule::BySource, View::External) => format!("{} is in no cluster's clientCidrs", client.address),
    }
}

/// Returns the source of the round-trip times from `cluster`, and the milliseconds by cluster name. If the times do not
/// decide the order, returns the reason and no milliseconds. Returns `None` if nothing was measured.
fn measured_times(control: &Control, cluster: &Label) -> Option<(String, BTreeMap<String, f64>)> {
    let config = control.config();
    let times = control.latency().between_clusters();
    let (id, _) = config.find_cluster(cluster)?;
    let milliseconds: BTreeMap<String, f64> =
        times.from(id).map(|(to, time)| (config.cluster(to).name.to_string(), time.milliseconds())).collect();
    if milliseconds.is_empty() {
        None
    } else if times.decide_order(config, id) {
        Some((format!("measured by the probes from {cluster}"), milliseconds))
    } else {
        Some((format!("not used: location.distances has an entry for the region of {cluster}"), BTreeMap::new()))
    }
}

/// Returns sentences that tell the operator which parts of a service are missing from answers, and why.
fn omissions(state: &Inspector<'_>, key: &FederatedKey, notes: &[Note]) -> Vec<String> {
    notes.iter().filter(|note| needs_sentence(note, notes)).map(|note| notes::sentence(state, key, note)).collect()
}

/// Reports whether `note`, which is one of `notes`, is listed among the omissions. A forbidden address is not listed if it
/// is already shown as the reason why its cluster is omitted.
fn needs_sentence(note: &Note, notes: &[Note]) -> bool {
    match note.reason {
        Reason::UndeclaredAddress { address, is_special_purpose } => {
            let withheld = Reason::Withheld { address, is_special_purpose };
            !notes.iter().any(|other| other.cluster == note.cluster && other.reason == withheld)
        }
        _ => note.category().is_skip() || note.category().is_omission(),
    }
}

/// Returns the host names under which a route could serve `name`, best match first: `a.b` and `*.b` for `_443._https.a.b`.
/// If `is_missing` (nothing serves the name), `*` is added. Problems of routes without a host name are stored under it.
pub(super) fn claimable_names(name: &str, is_missing: bool) -> Vec<FederatedKey> {
    // Labels such as `_443._https` are not a part of the host name.
    let name = suffixes(name).find(|suffix| !suffix.starts_with('_')).unwrap_or_default();
    let exact = if name == "*." { Some(HostName::unnamed()) } else { HostName::parse(name).ok() };
    let Some(exact) = exact else { return Vec::new() };

    let mut hosts = vec![exact];
    for parent in suffixes(name.trim_start_matches("*.")).skip(1).filter(|parent| !parent.is_empty()) {
        if let Ok(wildcard) = HostName::parse(&format!("*.{parent}")) {
            hosts.push(wildcard);
        }
    }
    if is_missing {
        hosts.push(HostName::unnamed());
    }
    hosts.into_iter().map(FederatedKey::Host).collect()
}

/// Returns `name` and its ancestors: `a.b` and `b` for `a.b`.
fn suffixes(name: &str) -> impl Iterator<Item = &str> {
    successors(Some(name), |name| Some(name.split_once('.')?.1))
}
