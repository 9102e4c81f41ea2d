//! Explanations of answers: the view, the client location, and each candidate cluster with its band (group
//! of equally near clusters) and the reason.
//!
//! An explanation includes the answer itself, which the regular [`Responder`] produces. It is available as
//! text and as JSON.

mod text;

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query as Question};
use hickory_proto::rr::rdata::opt::EdnsOption;
use hickory_proto::rr::{Name as QueryName, RData, Record, RecordType};
use hickory_proto::serialize::binary::BinDecodable;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use signpost_core::answer::{Client, Responder, ResponseAction, Transport};
use signpost_core::model::{ClusterId, Label, ListenerPolicy, Obstacle, ServiceKey, View, ViewRule};
use signpost_core::routing::Tier;
use signpost_core::settings::{Config, Schema};
use signpost_core::table::{CandidateExplanation, ClientAddress, ServiceExplanation, TableReader};
use signpost_core::wire;
pub use text::{age, columns};

/// Query to explain, and the client that sends it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExplainRequest {
    /// Domain name, with or without the final dot.
    pub name: String,
    /// Record type, such as `A` or `TYPE65`.
    #[serde(rename = "type", default = "default_type")]
    pub rtype: String,
    /// Source address of the query. The default is 127.0.0.1.
    pub client: Option<IpAddr>,
    /// Cluster whose internal view is queried. `None`: the external view.
    pub cluster: Option<String>,
    /// Client subnet option of the query (RFC 7871).
    pub subnet: Option<IpNet>,
}

fn default_type() -> String {
    "A".to_owned()
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExplainError {
    #[error("{0:?} is not a valid domain name: {1}")]
    Name(String, String),
    #[error("{0:?} is not a record type: use a name such as AAAA or a number such as TYPE65")]
    Type(String),
    #[error("there is no cluster {name:?}: the clusters are {known}")]
    Cluster { name: String, known: String },
    #[error("no listener serves the internal view of {0:?}: add one with `view: {{internal: {0}}}`")]
    NoView(String),
    #[error("the answer cannot be computed: {0}")]
    Answer(String),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Explanation {
    pub question: ExplainRequest,
    /// `external`, or `internal to CLUSTER`.
    pub view: String,
    /// Setting or address that determined the view.
    pub view_reason: String,
    /// `None`: internal view, where the location of the cluster counts.
    pub location: Option<ClientLocation>,
    /// `None`: the name is in no zone of this server.
    pub zone: Option<String>,
    pub service: Option<ExplainedService>,
    /// Clusters that have the service but do not export it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unexported: Vec<UnexportedBackend>,
    /// Parts of the service that are missing from answers, each with the reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub omissions: Vec<String>,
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
    /// `None`: the location of the address is unknown.
    pub matched: Option<LocationMatch>,
    /// The client has the same tier to all clusters.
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
    /// Configuration key or file with the entry.
    pub source: String,
    /// Coordinates in degrees north and east, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latitude: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub longitude: Option<f64>,
}

/// Finds the location of an address. It may read files, so it must not run on an async thread.
pub type LocationLookup = Arc<dyn Fn(&Arc<Config>, IpAddr) -> Option<LocationMatch> + Send + Sync>;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExplainedService {
    /// `SERVICE.NAMESPACE`
    pub name: String,
    /// Seconds.
    pub ttl: u32,
    /// Address families for which the service's own name has records.
    pub families: Vec<String>,
    /// True if the service's own name has no AAAA records although there are IPv6 addresses, because an available
    /// cluster has only IPv4 (`families: common`).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub withholds_ipv6: bool,
    /// Candidates in the order of their bands. Omitted ones are last.
    pub candidates: Vec<ExplainedCandidate>,
    /// Probed external endpoints.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub health: Vec<EndpointHealth>,
    /// Directives for this service or for a whole cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub directives: Vec<DirectiveStatus>,
    /// Published loads that are in use, for the service and for the clusters that have it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub loads: Vec<PublishedLoad>,
    /// Last contact with each cluster that has the service. Clusters from manifests are not listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub contacts: Vec<ClusterContact>,
}

/// Last contact with the API server of a cluster, which shows how current the cluster's data is, and the ports of the
/// service that have no ready endpoint there.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterContact {
    pub cluster: String,
    /// Time since the last event or bookmark. `None`: no contact since the start.
    pub contact_age_seconds: Option<f64>,
    /// The API server has sent nothing for 60 s. The cluster comes last in its band.
    pub unresponsive: bool,
    /// Time when the snapshot in use was written (RFC 3339). `None`: the data is from the API server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_time: Option<String>,
    /// Ports without a ready endpoint, if the service has ready endpoints for other ports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unready_ports: Vec<String>,
}

/// Load that a cluster published and that is in use.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PublishedLoad {
    pub cluster: String,
    /// Used part of the capacity, from 0 to 1.
    pub load: f64,
    /// `annotation of NAMESPACE/SERVICE`, `ServiceLoad NAMESPACE/SERVICE`, or `ClusterLoad` for the whole
    /// cluster.
    pub source: String,
    /// Time until the load expires if it is not updated. `None`: it does not expire.
    pub expires_seconds: Option<f64>,
}

/// Operator's instruction for a cluster or for one of its services.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DirectiveStatus {
    pub cluster: String,
    /// `NAMESPACE/SERVICE`. `None`: all services of the cluster.
    pub service: Option<String>,
    /// `drain`, `force-up`, `force-down` or `release`.
    pub action: String,
    /// `scheduled`, `shifting`, `active` or `over`.
    pub phase: String,
    /// Time (RFC 3339).
    pub from: Option<String>,
    pub until: Option<String>,
    pub reason: String,
    /// The ConfigMap was deleted together with its namespace. The directive stays in force.
    #[serde(default)]
    pub lost: bool,
}

/// Data about a service that the table does not contain.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ServiceDetails {
    /// Reasons why clusters with the service have no external address or do not export it.
    pub obstacles: Vec<(String, Obstacle)>,
    /// See [`Explanation::omissions`].
    pub omissions: Vec<String>,
    pub health: Vec<EndpointHealth>,
    pub directives: Vec<DirectiveStatus>,
    pub loads: Vec<PublishedLoad>,
    pub contacts: Vec<ClusterContact>,
}

/// Verdict on a probed external endpoint.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EndpointHealth {
    pub cluster: String,
    /// `ADDRESS:PORT`, or `NAME:PORT` for a load balancer with a hostname.
    pub endpoint: String,
    /// Probe in the syntax of the annotation `signpost.dev/probe`.
    pub probe: String,
    /// `up`, `unknown`, `suspect` or `down`.
    pub health: String,
    /// Votes in the configured order of the voters.
    pub votes: Vec<VoteStatus>,
}

/// Vote of a cluster on an endpoint.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VoteStatus {
    /// `None`: this instance, which decides alone.
    pub cluster: Option<String>,
    /// `up`, `down` or `abstains`.
    pub vote: String,
    /// Time since the last change of the voter's heartbeat. `None`: no report was received.
    pub heartbeat_age_seconds: Option<f64>,
}

/// Collects the details of a service, as exported to zones with this schema.
pub type DetailsLookup =
    Box<dyn Fn(ServiceKey, Schema) -> Pin<Box<dyn Future<Output = ServiceDetails> + Send>> + Send + Sync>;
/// Time limit for a [`DetailsLookup`]. After that, the explanation is returned without details.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(2);

/// Backend of a service as the client's view sees it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExplainedCandidate {
    pub cluster: String,
    /// Number of the band (group of equally near clusters), from 1. `None`: the candidate is omitted.
    pub band: Option<usize>,
    pub tier: String,
    /// Distance from the client's region in kilometres. `None`: one of the regions is unknown.
    pub distance_km: Option<u32>,
    pub ready: bool,
    pub weight: u16,
    /// Percentage of the answers that list clusters of the next band first, because of load or a gradual
    /// drain.
    pub shed_percent: u8,
    pub overloaded: bool,
    pub addresses: Vec<IpAddr>,
    /// Addresses that this answer contains.
    pub returned: Vec<IpAddr>,
    /// Hostnames that replace the addresses, as CNAME and as SRV targets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// Hostnames that this answer contains.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub returned_aliases: Vec<String>,
    pub reason: String,
    /// Reason for an omission; `None` if the candidate has a band.
    #[serde(skip)]
    pub omission: Option<OmissionReason>,
}

/// Reason why an answer omits a candidate, as far as the table shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OmissionReason {
    ReplacedByStatic,
    ImportOfOtherCluster,
    ReplacedByImport,
    OnlyInsideCluster,
    NoReadyPod,
    /// The table does not know why there is no address. [`Explanation::add_details`] adds the [`Obstacle`].
    NoAddress,
    NotReady,
    Down,
    Drained,
    NoAddressOfFamily,
}

impl fmt::Display for OmissionReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            OmissionReason::ReplacedByStatic => "omitted: the zone file has records at this name",
            OmissionReason::ImportOfOtherCluster => "omitted: its ServiceImport is only for clients in its cluster",
            OmissionReason::ReplacedByImport => "omitted: clients in this cluster get the ServiceImport",
            OmissionReason::OnlyInsideCluster => {
                "omitted: not of type LoadBalancer, so only for clients in its cluster"
            }
            OmissionReason::NoReadyPod => "omitted: no ready pod",
            OmissionReason::NoAddress => "omitted: no address",
            OmissionReason::NotReady => "omitted: no ready endpoint",
            OmissionReason::Down => "omitted: external addresses are down",
            OmissionReason::Drained => "omitted: drained",
            OmissionReason::NoAddressOfFamily => "omitted: no address of the requested family",
        })
    }
}

impl Explanation {
    /// Returns the service at or above the queried name, whether it exists or not, and the schema of its zone.
    pub fn service_key(&self, config: &Config) -> Option<(ServiceKey, Schema)> {
        let zone = config.zones.iter().find(|zone| Some(zone.name.to_string()) == self.zone)?;
        let name = format!("{}.", self.question.name.trim_end_matches('.')).to_ascii_lowercase();
        let mut labels: Vec<&str> = name.strip_suffix(&format!(".{}", zone.name))?.split('.').collect();
        match zone.schema {
            Schema::Federation => {}
            Schema::Mcs if labels.pop() == Some("svc") => {}
            Schema::Mcs | Schema::Static => return None,
        }
        let [.., name, namespace] = labels[..] else { return None };
        let key = ServiceKey { name: Label::parse(name).ok()?, namespace: Label::parse(namespace).ok()? };
        Some((key, zone.schema))
    }

    /// Adds the details, except those of clusters that do not have the service.
    pub fn add_details(&mut self, details: ServiceDetails) {
        let ServiceDetails { obstacles, omissions, health, directives, mut loads, mut contacts } = details;
        let candidates = match &mut self.service {
            Some(service) => &mut service.candidates[..],
            None => &mut [],
        };
        for (cluster, obstacle) in obstacles {
            let mut is_candidate = false;
            for candidate in candidates.iter_mut().filter(|candidate| candidate.cluster == cluster) {
                is_candidate = true;
                if candidate.omission == Some(OmissionReason::NoAddress) {
                    candidate.reason = format!("omitted: {obstacle}");
                }
            }
            if !is_candidate && obstacle.prevents_export() && self.answer.answers.is_empty() {
                self.unexported.push(UnexportedBackend { cluster, reason: obstacle.to_string() });
            }
        }
        self.omissions = omissions;
        let Some(service) = &mut self.service else { return };
        let is_candidate = |cluster: &str| service.candidates.iter().any(|candidate| candidate.cluster == cluster);
        loads.retain(|load| is_candidate(&load.cluster));
        contacts.retain(|contact| is_candidate(&contact.cluster));
        (service.health, service.directives, service.loads, service.contacts) = (health, directives, loads, contacts);
    }
}

impl ExplainedCandidate {
    /// Returns the hostnames, or else the addresses, each with whether this answer contains it.
    pub fn targets(&self) -> Vec<(String, bool)> {
        if self.aliases.is_empty() {
            return self.addresses.iter().map(|a| (a.to_string(), self.returned.contains(a))).collect();
        }
        self.aliases.iter().map(|name| (name.clone(), self.returned_aliases.contains(name))).collect()
    }
}

/// DNS answer with its records in zone file format.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AnswerText {
    pub rcode: String,
    pub authoritative: bool,
    pub truncated: bool,
    pub answers: Vec<String>,
    pub authority: Vec<String>,
    pub additional: Vec<String>,
}

/// Explains the answers of the running server.
pub struct Explainer {
    config: ArcSwap<Config>,
    reader: TableReader,
    lookup_details: DetailsLookup,
    locate: LocationLookup,
}

impl Explainer {
    pub fn new(
        config: Arc<Config>,
        reader: TableReader,
        lookup_details: DetailsLookup,
        locate: LocationLookup,
    ) -> Arc<Explainer> {
        Arc::new(Explainer { config: ArcSwap::from(config), reader, lookup_details, locate })
    }

    /// Sets the configuration after the table was rebuilt for it.
    pub fn set_config(&self, config: Arc<Config>) {
        self.config.store(config);
    }

    pub async fn explain(&self, request: ExplainRequest) -> Result<Explanation, ExplainError> {
        let seed = getrandom::u64().map_err(|error| ExplainError::Answer(error.to_string()))?;
        let (config, reader, locate) = (self.config.load_full(), self.reader.clone(), self.locate.clone());
        let of_task = config.clone();
        let explained = tokio::task::spawn_blocking(move || explain(&of_task, &reader, request, seed, &locate));
        let mut explanation = explained.await.map_err(|error| ExplainError::Answer(error.to_string()))??;
        if let Some((key, schema)) = explanation.service_key(&config) {
            let details = tokio::time::timeout(DETAILS_TIMEOUT, (self.lookup_details)(key, schema)).await;
            explanation.add_details(details.unwrap_or_default());
        }
        Ok(explanation)
    }
}

/// Client that queries the table directly, without a socket.
pub struct TableClient {
    config: Arc<Config>,
    reader: TableReader,
    client: Client,
    /// Client of all queries. Its name and type are replaced for each query.
    template: ExplainRequest,
    responder: Responder,
    buffer: Vec<u8>,
}

/// Answer with the fields that a zone dump needs.
pub struct ParsedAnswer {
    pub rcode: String,
    pub authoritative: bool,
    /// Records of the answer section.
    pub records: Vec<ParsedRecord>,
}

pub struct ParsedRecord {
    /// Absolute name, with the final dot.
    pub owner: String,
    /// Record in zone file format.
    pub text: String,
    /// Target of an SRV record.
    pub target: Option<String>,
    /// The record is a CNAME.
    pub is_alias: bool,
}

impl TableClient {
    /// Creates a client with the address, cluster and subnet of `template`.
    pub fn new(
        config: &Arc<Config>,
        reader: TableReader,
        template: &ExplainRequest,
    ) -> Result<TableClient, ExplainError> {
        let client = client(config, template, internal_view(config, template)?);
        let seed = getrandom::u64().map_err(|error| ExplainError::Answer(error.to_string()))?;
        let (responder, buffer) = (Responder::new(seed), vec![0; wire::MAX_TCP_MESSAGE]);
        Ok(TableClient { config: config.clone(), reader, client, template: template.clone(), responder, buffer })
    }

    pub fn config(&self) -> &Config {
        &self.config
    }

    pub fn query(&mut self, name: &str, rtype: &str) -> Result<ParsedAnswer, ExplainError> {
        let request = ExplainRequest { name: name.to_owned(), rtype: rtype.to_owned(), ..self.template.clone() };
        let octets = encode_query(&request)?;
        let TableClient { reader, client, responder, buffer, .. } = self;
        let reply = reader.with(|table| {
            buffer[..octets.len()].copy_from_slice(&octets);
            responder.answer(table, *client, buffer, octets.len())
        });
        let ResponseAction::Send { length, .. } = reply else {
            return Err(ExplainError::Answer("the query gets no answer".to_owned()));
        };
        let message = Message::from_vec(&buffer[..usize::from(length)])
            .map_err(|error| ExplainError::Answer(error.to_string()))?;
        let record = |record: &Record| ParsedRecord {
            owner: record.name.to_string(),
            text: record_text(record),
            target: match &record.data {
                RData::SRV(srv) => Some(srv.target.to_string()),
                _ => None,
            },
            is_alias: matches!(record.data, RData::CNAME(_)),
        };
        Ok(ParsedAnswer {
            rcode: rcode(&message),
            authoritative: message.metadata.authoritative,
            records: message.answers.iter().map(record).collect(),
        })
    }

    /// Reports whether the name exists in the client's view because of a service. Otherwise, a wildcard of the zone
    /// file may answer queries for it.
    pub fn is_service_name(&self, name: &str) -> bool {
        let request = ExplainRequest { name: name.to_owned(), rtype: "A".to_owned(), ..self.template.clone() };
        let (mut query, mut header) = (wire::Question::new(), wire::RequestHeader::default());
        let is_query = encode_query(&request).is_ok_and(|octets| wire::parse(&octets, &mut query, &mut header).is_ok());
        let has_subnet = header.edns.is_some_and(|edns| edns.subnet.is_some());
        let client = &self.client;
        is_query
            && self.reader.with(|table| {
                let view = table.view(client.policy.view, &client.address, has_subnet);
                let context = table.client_context(view, || ClientAddress::new(&client.address, false));
                let zone = table.find_zone(&query).map(|index| table.zone_at(index));
                zone.is_some_and(|zone| table.has_service_name(&query, zone, context))
            })
    }
}

/// Formats type and data of a record as in zone files. `rdata` is uncompressed. Returns `None` for types
/// whose format is not the same in all name servers.
pub fn rdata(rtype: u16, rdata: &[u8]) -> Option<String> {
    let rtype = RecordType::from(rtype);
    let known = [
        RecordType::A,
        RecordType::AAAA,
        RecordType::NS,
        RecordType::CNAME,
        RecordType::PTR,
        RecordType::SOA,
        RecordType::MX,
        RecordType::SRV,
    ];
    if !known.contains(&rtype) {
        return None;
    }
    let length = u16::try_from(rdata.len()).ok()?;
    // Owner name: the root.
    let mut octets = vec![0];
    octets.extend(u16::from(rtype).to_be_bytes());
    // Class IN, TTL 0.
    octets.extend([0, 1, 0, 0, 0, 0]);
    octets.extend(length.to_be_bytes());
    octets.extend(rdata);
    let record = Record::from_bytes(&octets).ok()?;
    Some(format!("{rtype} {}", record.data))
}

/// Returns the cluster whose internal view the request asks for.
fn internal_view(config: &Config, request: &ExplainRequest) -> Result<Option<ClusterId>, ExplainError> {
    let Some(name) = &request.cluster else { return Ok(None) };
    let found = config.clusters_with_ids().find(|(_, cluster)| cluster.name.as_str() == name);
    let id = found.map(|(id, _)| id).ok_or_else(|| {
        let known = config.clusters.iter().map(|cluster| cluster.name.as_str()).collect::<Vec<_>>().join(", ");
        ExplainError::Cluster { name: name.clone(), known }
    })?;
    match config.views().contains(&View::Internal(id)) {
        true => Ok(Some(id)),
        false => Err(ExplainError::NoView(config.cluster(id).name.to_string())),
    }
}

/// Computes the answer and explains it. `seed` determines the random choices, such as the order of equal
/// addresses. `locate` may read files.
pub fn explain(
    config: &Arc<Config>,
    reader: &TableReader,
    request: ExplainRequest,
    seed: u64,
    locate: &LocationLookup,
) -> Result<Explanation, ExplainError> {
    let cluster = internal_view(config, &request)?;
    let octets = encode_query(&request)?;
    let client = client(config, &request, cluster);
    let mut responder = Responder::new(seed);
    let mut buffer = vec![0; wire::MAX_TCP_MESSAGE];
    let explained = reader.with(|table| {
        buffer[..octets.len()].copy_from_slice(&octets);
        let reply = responder.answer(table, client, &mut buffer, octets.len());
        let mut query = wire::Question::new();
        let mut header = wire::RequestHeader::default();
        let is_query = wire::parse(&octets, &mut query, &mut header);
        let subnet = is_query.ok().and_then(|()| header.edns?.subnet?.address());
        let view = table.view(client.policy.view, &client.address, subnet.is_some());
        let subnet = subnet.filter(|_| client.policy.client_subnet);
        let context = table
            .client_context(view, || ClientAddress::new(subnet.as_ref().unwrap_or(&client.address), subnet.is_some()));
        let zone = table.find_zone(&query).map(|index| table.zone_at(index));
        let service = zone.and_then(|zone| table.explain(&query, zone, context));
        let is_equidistant = context.proximities().windows(2).all(|pair| pair[0].tier == pair[1].tier);
        (reply, view, subnet, context.scope(), is_equidistant, zone.map(|zone| zone.name().to_string()), service)
    });
    let (reply, view, subnet, scope, is_equidistant, zone, service) = explained;
    let ResponseAction::Send { length, .. } = reply else {
        return Err(ExplainError::Answer("the query gets no answer".to_owned()));
    };
    let message =
        Message::from_vec(&buffer[..usize::from(length)]).map_err(|error| ExplainError::Answer(error.to_string()))?;
    let location = (view == View::External).then(|| {
        let address = subnet.unwrap_or(client.address).to_canonical();
        ClientLocation {
            address_source: if subnet.is_some() { "client subnet" } else { "client address" }.to_owned(),
            address,
            matched: locate(config, address),
            is_equidistant,
            scope: subnet.map(|_| scope),
        }
    });
    let answer = answer_text(&message);
    let region = match view {
        View::Internal(id) => config.clusters.get(id.index()).and_then(|cluster| cluster.region.clone()).map(|r| r.0),
        View::External => {
            location.as_ref().and_then(|location| location.matched.as_ref()?.region.as_deref().map(Arc::from))
        }
    };
    let origin = ClientOrigin { region: region.as_deref(), is_equidistant: is_equidistant && view == View::External };
    let service = service.map(|service| explain_service(config, service, origin, &request, &message));
    let (view, view_reason) = describe_view(config, &request, client, view);
    let (unexported, omissions) = (Vec::new(), Vec::new());
    Ok(Explanation { question: request, view, view_reason, location, zone, service, unexported, omissions, answer })
}

fn encode_query(request: &ExplainRequest) -> Result<Vec<u8>, ExplainError> {
    // Some messages of hickory end with an empty value.
    let name_error =
        |error: String| ExplainError::Name(request.name.clone(), error.trim_end_matches([' ', ':']).to_owned());
    let mut name = QueryName::from_ascii(&request.name).map_err(|error| name_error(error.to_string()))?;
    name.set_fqdn(true);
    let upper = request.rtype.to_ascii_uppercase();
    let number = upper.strip_prefix("TYPE").and_then(|number| number.parse::<u16>().ok()).map(RecordType::from);
    let rtype = number.or_else(|| RecordType::from_str(&upper).ok());
    let rtype = rtype.ok_or_else(|| ExplainError::Type(request.rtype.clone()))?;
    let mut message = Message::new(0, MessageType::Query, OpCode::Query);
    message.add_query(Question::query(name, rtype));
    let mut opt = Edns::new();
    opt.set_max_payload(wire::MAX_UDP_PAYLOAD as u16);
    if let Some(subnet) = request.subnet {
        let text = subnet.trunc().to_string();
        let subnet = text.parse().map_err(|_| name_error(format!("the client subnet {text} cannot be encoded")))?;
        opt.options_mut().insert(EdnsOption::Subnet(subnet));
    }
    message.edns = Some(opt);
    message.to_vec().map_err(|error| name_error(error.to_string()))
}

/// Returns the client as the matching listener would see it. `cluster` is the cluster with the requested
/// internal view.
///
/// For the external view, a listener with that view is preferred to one that selects the view by source
/// address.
fn client(config: &Config, request: &ExplainRequest, cluster: Option<ClusterId>) -> Client {
    let fixed = |view| config.listeners.iter().map(|l| l.policy).find(|p| p.view == ViewRule::Fixed(view));
    let by_source = || config.listeners.iter().map(|l| l.policy).find(|p| p.view == ViewRule::BySource);
    let policy = match cluster {
        Some(id) => ListenerPolicy::from(ViewRule::Fixed(View::Internal(id))),
        None => {
            let external = fixed(View::External).or_else(by_source);
            external.unwrap_or_else(|| ViewRule::Fixed(View::External).into())
        }
    };
    let address = request.client.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
    Client { address, policy, transport: Transport::Tcp, keepalive: 0 }
}

/// Returns the name of the view and the reason why the client gets it.
fn describe_view(config: &Config, request: &ExplainRequest, client: Client, view: View) -> (String, String) {
    let name = match view {
        View::External => "external".to_owned(),
        View::Internal(id) => {
            let name = config.clusters.get(id.index()).map(|cluster| cluster.name.to_string());
            format!("internal to {}", name.unwrap_or_default())
        }
    };
    let reason = match (client.policy.view, view) {
        (ViewRule::Fixed(_), View::Internal(_) | View::External) => "set by the listener".to_owned(),
        (ViewRule::BySource, View::Internal(_)) => format!("{} is in its clientCidrs", client.address),
        (ViewRule::BySource, View::External) if request.subnet.is_some() => "the query has a client subnet".to_owned(),
        (ViewRule::BySource, View::External) => format!("{} is in no cluster's clientCidrs", client.address),
    };
    (name, reason)
}

/// Formats a record as in zone files.
fn record_text(record: &Record) -> String {
    match &record.data {
        // Strings of a TXT record are joined, so their boundaries are lost.
        RData::TXT(text) => {
            format!("{} {} {} TXT \"{text}\"", record.name, record.ttl, record.dns_class)
        }
        _ => record.to_string(),
    }
}

fn answer_text(message: &Message) -> AnswerText {
    let texts = |records: &[Record]| records.iter().map(record_text).collect();
    AnswerText {
        rcode: rcode(message),
        authoritative: message.metadata.authoritative,
        truncated: message.metadata.truncation,
        answers: texts(&message.answers),
        authority: texts(&message.authorities),
        additional: texts(&message.additionals),
    }
}

fn rcode(message: &Message) -> String {
    let code = message.metadata.response_code;
    match u16::from(code) {
        0 => "NOERROR".to_owned(),
        1 => "FORMERR".to_owned(),
        2 => "SERVFAIL".to_owned(),
        3 => "NXDOMAIN".to_owned(),
        5 => "REFUSED".to_owned(),
        _ => code.to_string(),
    }
}

/// Starting point of distances.
#[derive(Clone, Copy)]
struct ClientOrigin<'a> {
    region: Option<&'a str>,
    /// The client has the same tier to all clusters.
    is_equidistant: bool,
}

fn explain_service(
    config: &Config,
    mut service: ServiceExplanation,
    origin: ClientOrigin<'_>,
    request: &ExplainRequest,
    message: &Message,
) -> ExplainedService {
    let in_answer: Vec<IpAddr> = message.answers.iter().filter_map(|record| record.data.ip_addr()).collect();
    let hostname = |record: &Record| match &record.data {
        RData::CNAME(name) => Some(name.to_string()),
        RData::SRV(srv) => Some(srv.target.to_string()),
        _ => None,
    };
    let hostnames: Vec<String> = message.answers.iter().filter_map(hostname).collect();
    // A CNAME excludes all other records at the name (RFC 1034 section 3.6.2).
    let one_cluster_per_answer =
        service.candidates.iter().any(|c| c.view.as_ref().is_some_and(|view| !view.aliases.is_empty()));
    let is_static = service.is_static;
    let is_included = |candidate: &CandidateExplanation| {
        !is_static && candidate.view.as_ref().is_some_and(|view| view.returned.contains(&true))
    };
    let mut bands: Vec<_> =
        service.candidates.iter().filter(|c| is_included(c)).filter_map(|c| Some(c.view.as_ref()?.band)).collect();
    bands.sort();
    bands.dedup();
    let included = IncludedCandidates {
        any_ready: service.candidates.iter().any(|c| is_included(c) && c.ready),
        any_undrained: service.candidates.iter().any(|c| is_included(c) && c.weight > 0),
        any_up: service
            .candidates
            .iter()
            .any(|c| is_included(c) && c.view.as_ref().is_some_and(|view| view.down.contains(&false))),
        any_import: service.candidates.iter().any(|c| c.import && c.view.is_some()),
    };
    // Answer mode and maxAnswers apply only to the service's own name, not to single clusters and ports.
    let is_own_name =
        request.name.to_ascii_lowercase().starts_with(&format!("{}.", service.name)) && !message.answers.is_empty();
    let wants_ipv4 = match request.rtype.to_ascii_uppercase().as_str() {
        "A" if is_own_name => Some(true),
        "AAAA" if is_own_name => Some(false),
        _ => None,
    };
    // Order within a band.
    service.candidates.sort_by_key(|candidate| {
        let view = candidate.view.as_ref();
        (view.is_some_and(|v| v.unresponsive), view.is_some_and(|v| v.suspect), candidate.name.clone())
    });
    let mut candidates: Vec<ExplainedCandidate> = service
        .candidates
        .into_iter()
        .map(|candidate| {
            let region = config.clusters.iter().find(|cluster| cluster.name.as_str() == candidate.name);
            let region = region.and_then(|cluster| cluster.region.as_ref()).map(|region| &*region.0);
            let band = candidate.view.as_ref().filter(|_| is_included(&candidate)).map(|view| view.band);
            let band = band.map(|band| bands.partition_point(|other| *other < band) + 1);
            let addresses = candidate.view.as_ref().map(|view| view.addresses.clone()).unwrap_or_default();
            let tier = match tier_name(candidate.tier) {
                None if origin.is_equidistant => "equal distance",
                None if origin.region.is_some() && origin.region == region => "same region",
                None => "another region",
                Some(tier) => tier,
            };
            let returned: Vec<IpAddr> = in_answer.iter().copied().filter(|a| addresses.contains(a)).collect();
            let (mut reason, omission) = match band {
                Some(band) => (band_reason(&candidate, band, tier), None),
                None => {
                    let omission =
                        if is_static { OmissionReason::ReplacedByStatic } else { omission(&candidate, included) };
                    (omission.to_string(), Some(omission))
                }
            };
            let has_family = addresses.iter().any(|address| wants_ipv4 == Some(address.is_ipv4()));
            let aliases = candidate.view.as_ref().map(|view| view.aliases.clone()).unwrap_or_default();
            let returned_aliases: Vec<String> =
                aliases.iter().filter(|name| hostnames.contains(name)).cloned().collect();
            if band.is_some() && !aliases.is_empty() {
                reason += "; hostname of its load balancer instead of addresses";
            }
            if band.is_some() && wants_ipv4.is_some() && one_cluster_per_answer {
                if returned.is_empty() && returned_aliases.is_empty() {
                    reason += "; not returned: a CNAME allows one cluster per answer";
                }
            } else if band.is_some() && has_family && returned.is_empty() {
                reason += "; not returned: limited by the answer mode or maxAnswers";
            }
            ExplainedCandidate {
                reason,
                omission,
                band,
                tier: tier.to_owned(),
                distance_km: origin.region.zip(region).and_then(|(from, to)| distance_km(config, from, to)),
                ready: candidate.ready,
                weight: match (candidate.weight, &candidate.view) {
                    // An included drained candidate counts with weight 1. Show the configured 0 instead.
                    (0, _) | (_, None) => candidate.weight,
                    (_, Some(view)) => view.weight,
                },
                shed_percent: percent(candidate.shedding.fraction),
                overloaded: candidate.shedding.overloaded,
                returned,
                addresses,
                aliases,
                returned_aliases,
                cluster: candidate.name,
            }
        })
        .collect();
    candidates.sort_by_key(|candidate| (candidate.band.is_none(), candidate.band));
    let families = ["IPv4", "IPv6"].iter().zip(service.families).filter(|(_, has)| *has);
    let families = families.map(|(name, _)| (*name).to_owned()).collect();
    ExplainedService {
        health: Vec::new(),
        directives: Vec::new(),
        loads: Vec::new(),
        contacts: Vec::new(),
        name: service.name,
        ttl: service.ttl,
        families,
        withholds_ipv6: service.withholds_ipv6,
        candidates,
    }
}

/// Returns a part of 255 as a percentage, rounded down.
pub fn percent(part: u8) -> u8 {
    (u32::from(part) * 100 / 255) as u8
}

/// Properties of the candidates that the answer can contain. They tell why others are omitted.
#[derive(Clone, Copy)]
struct IncludedCandidates {
    any_ready: bool,
    any_undrained: bool,
    /// A ServiceImport is visible from the client's view.
    any_import: bool,
    /// A candidate has an address family that is not down.
    any_up: bool,
}

/// Returns the reason why no answer contains the candidate.
fn omission(candidate: &CandidateExplanation, included: IncludedCandidates) -> OmissionReason {
    let Some(view) = &candidate.view else {
        return match () {
            () if candidate.import => OmissionReason::ImportOfOtherCluster,
            () if included.any_import => OmissionReason::ReplacedByImport,
            () => OmissionReason::OnlyInsideCluster,
        };
    };
    let has_no_target = view.addresses.is_empty() && view.aliases.is_empty();
    match () {
        () if has_no_target && candidate.headless => OmissionReason::NoReadyPod,
        () if has_no_target => OmissionReason::NoAddress,
        () if !candidate.ready && included.any_ready => OmissionReason::NotReady,
        () if view.down.contains(&true) && included.any_up => OmissionReason::Down,
        () if candidate.weight == 0 && included.any_undrained => OmissionReason::Drained,
        () => OmissionReason::NoAddressOfFamily,
    }
}

/// Returns the reason for the candidate's band.
fn band_reason(candidate: &CandidateExplanation, band: usize, tier: &str) -> String {
    let view = candidate.view.as_ref().expect("only visible candidates have a band");
    let mut reasons = vec![format!("band {band}: {tier}")];
    if candidate.import {
        reasons.push("addresses of the ServiceImport".to_owned());
    }
    if candidate.mass_unready {
        let rank = if view.band.is_overloaded() {
            "after all other clusters"
        } else {
            "ignored, because no cluster is better"
        };
        reasons.push(format!("most services of the cluster became unready at once, {rank}"));
    } else if view.band.is_overloaded() {
        reasons.push("overloaded, after all other clusters".to_owned());
    } else if candidate.shedding.overloaded {
        reasons.push("all clusters are overloaded, load is ignored".to_owned());
    } else if candidate.shedding.fraction > 0 {
        reasons.push(format!("sheds {} %", percent(candidate.shedding.fraction)));
    }
    if !candidate.ready {
        reasons.push("no ready endpoint, failing open".to_owned());
    }
    if candidate.weight == 0 {
        reasons.push("drained, failing open".to_owned());
    }
    for (family, _) in ["IPv4", "IPv6"].iter().zip(view.down).filter(|(_, down)| *down) {
        reasons.push(format!("{family} addresses are down, returned only if no other cluster has any"));
    }
    if view.suspect {
        reasons.push("suspect, last in its band".to_owned());
    }
    if view.unresponsive {
        reasons.push("cluster unresponsive, last in its band".to_owned());
    }
    reasons.join("; ")
}

/// Returns the name of a tier (level of proximity to the client), or `None` for tiers by distance.
fn tier_name(tier: Tier) -> Option<&'static str> {
    match tier {
        Tier::OWN_CLUSTER => Some("own cluster"),
        Tier::SAME_AVAILABILITY_ZONE => Some("same availability zone"),
        Tier::SAME_REGION => Some("same region"),
        _ => None,
    }
}

/// Returns the distance between two regions in kilometres.
fn distance_km(config: &Config, from: &str, to: &str) -> Option<u32> {
    let location = &config.location;
    let region = |name: &str| signpost_core::model::Region(name.into());
    let pair = if from < to { (region(from), region(to)) } else { (region(to), region(from)) };
    let coordinates = |name: &str| location.coordinates(&region(name));
    let configured = location.distances.get(&pair).copied();
    configured.or_else(|| Some(coordinates(from)?.kilometers_to(coordinates(to)?)))
}
