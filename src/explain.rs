//! Explanations of answers: the view, the client location, and each candidate cluster with its band (group
//! of equally near clusters) and the reason.
//!
//! An explanation includes the answer itself, which the regular [`Responder`](signpost_core::answer::Responder)
//! produces. It is available as text and as JSON.

mod bindings;
mod candidates;
mod client;
mod details;
mod message;
mod query;
mod text;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

pub use candidates::percent;
pub use client::{ParsedAnswer, ParsedRecord, TableClient};
pub use details::{CandidateOrigin, ClusterObstacle, DetailsLookup, DetailsRequest, ServiceDetails};
use ipnet::IpNet;
pub use message::{generic_text, rdata};
pub use query::explain;
use serde::{Deserialize, Serialize};
use signpost_core::model::HostName;
use signpost_core::settings::Config;
use signpost_core::table::TableReader;
pub use text::{age, columns};

use crate::config::SharedConfig;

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
    /// `SERVICE.NAMESPACE`, or the text of `host`.
    pub name: String,
    /// Host name or wildcard that answers. `None`: a service answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<HostName>,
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
    /// `annotation of NAMESPACE/SERVICE`, `annotation of a route or Gateway`, `ServiceLoad NAMESPACE/SERVICE`, or
    /// `ClusterLoad` for the whole cluster.
    pub source: String,
    /// Time until the load expires if it is not updated. `None`: it does not expire.
    pub expires_seconds: Option<f64>,
}

/// Operator's instruction for a cluster or for one of its services.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DirectiveStatus {
    pub cluster: String,
    /// `NAMESPACE/SERVICE` or a host name. `None`: all services of the cluster.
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
    /// Place of a failing endpoint in answers, and the reason why it is not removed. `None`: it works or is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effect: Option<String>,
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
    /// Addresses that this answer contains, as records or as hints of HTTPS and SVCB records.
    pub returned: Vec<IpAddr>,
    /// Hostnames that replace the addresses, as CNAME and as SRV targets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// Hostnames that this answer contains.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub returned_aliases: Vec<String>,
    pub reason: String,
    /// Objects behind the candidate of a host name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<CandidateOrigin>,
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
    /// The table does not know why there is no address. [`Explanation::add_details`] adds the [`ClusterObstacle`].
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
            OmissionReason::NotReady => return write!(f, "omitted: {}", candidates::NO_READY_ENDPOINT),
            OmissionReason::Down => "omitted: external addresses are down",
            OmissionReason::Drained => "omitted: drained",
            OmissionReason::NoAddressOfFamily => "omitted: no address of the requested family",
        })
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
    config: SharedConfig,
    reader: TableReader,
    lookup_details: DetailsLookup,
    locate: LocationLookup,
}

impl Explainer {
    pub fn new(
        config: SharedConfig,
        reader: TableReader,
        lookup_details: DetailsLookup,
        locate: LocationLookup,
    ) -> Arc<Explainer> {
        Arc::new(Explainer { config, reader, lookup_details, locate })
    }

    pub async fn explain(&self, request: ExplainRequest) -> Result<Explanation, ExplainError> {
        let seed = getrandom::u64().map_err(|error| ExplainError::Answer(error.to_string()))?;
        let (config, reader, locate) = (self.config.load().config.clone(), self.reader.clone(), self.locate.clone());
        let of_task = config.clone();
        let explained = tokio::task::spawn_blocking(move || explain(&of_task, &reader, request, seed, &locate));
        let mut explanation = explained.await.map_err(|error| ExplainError::Answer(error.to_string()))??;
        let details = (self.lookup_details)(explanation.details_request(&config));
        explanation.add_details(tokio::time::timeout(DETAILS_TIMEOUT, details).await.unwrap_or_default());
        Ok(explanation)
    }
}
