//! Parts of an explanation that the record table does not contain: probes, directives, loads and contacts.

use serde::{Deserialize, Serialize};
use signpost_core::directives::TrackedDirective;
use signpost_core::health::{AddressState, HealthMonitor};
use signpost_core::load::{LoadSource, LoadSubject};
use signpost_core::model::health::{ProbedAddress, Vote};
use signpost_core::model::{ClusterBackend, ClusterId, FederatedKey};

use crate::report::directives::DirectiveStatus;
use crate::report::status::KeptReason;
use crate::report::{Inspector, strings};

/// Inputs to a service's answers besides its objects: probe results, operator directives, loads and API server contact.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ServiceDetails {
    /// Probed addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub health: Vec<AddressHealth>,
    /// Directives for this service or for a whole cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub directives: Vec<DirectiveStatus>,
    /// Unexpired load values that clusters report for this service, or for themselves as a whole.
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
    /// Time since the last watch event or bookmark. `None`: no contact since this process started.
    pub contact_age_seconds: Option<f64>,
    /// True if the API server has sent nothing for 60 s. The cluster then comes last among equally preferred ones.
    pub unresponsive: bool,
    /// Reason why the link to the cluster's peer is down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link_problem: Option<String>,
    /// Write time (RFC 3339) of the disk snapshot that the data comes from. `None`: the data is from the API server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_time: Option<String>,
    /// Ports without a ready endpoint, if the service has ready endpoints for other ports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unready_ports: Vec<String>,
}

/// Utilisation that a cluster reports for a service or for itself, and that currently applies to answers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PublishedLoad {
    pub cluster: String,
    /// Used part of the capacity, from 0 to 1.
    pub load: f64,
    /// Where the load was reported: `annotation of NAMESPACE/SERVICE`, `annotation of a route or Gateway`, `ServiceLoad
    /// NAMESPACE/SERVICE`, or `ClusterLoad` for the whole cluster.
    pub source: String,
    /// Time until the load expires if it is not updated. `None`: it does not expire.
    pub expires_seconds: Option<f64>,
}

/// Verdict on a probed external address.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AddressHealth {
    pub cluster: String,
    /// `ADDRESS:PORT`, or `NAME:PORT` for a load balancer with a hostname.
    pub address: String,
    /// Probe in the syntax of the annotation `signpost.dev/probe`.
    pub probe: String,
    /// `up`, `suspect` or `down`.
    pub health: String,
    /// Reason why the probes of this instance fail, such as `HTTP status 503`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// True if the probe has never succeeded in any cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub misconfigured: bool,
    /// Sentence that says how answers rank this failing address and why they still contain it. `None`: it works or is
    /// removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effect: Option<String>,
    /// Each voting cluster's vote on the health of this address, ordered by cluster name.
    pub votes: Vec<VoteStatus>,
}

/// Vote of a cluster on an address.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VoteStatus {
    /// Name of the voting cluster. `None`: the vote is this instance's own, and it decides alone.
    pub cluster: Option<String>,
    /// `up`, `down` or `abstain`.
    pub vote: String,
    /// Age of the voter's newest ballot. `None`: none counts.
    pub ballot_age_seconds: Option<f64>,
}

impl ServiceDetails {
    /// Collects the details of `service`. Loads and API server contacts cover the clusters that `is_candidate` accepts.
    pub(super) fn new(
        state: &Inspector<'_>,
        service: &FederatedKey,
        backends: &[ClusterBackend],
        is_candidate: impl Fn(&str) -> bool,
    ) -> ServiceDetails {
        let Inspector { control, now, .. } = *state;
        let backend_in = |id: ClusterId| backends.iter().find(|backend| backend.cluster == id);
        let concerns = |tracked: &TrackedDirective<'_>| {
            let routed = backend_in(tracked.cluster).map(ClusterBackend::routed_services);
            let is_only_backend = |key: &FederatedKey| matches!(routed, Some([only]) if key.as_service() == Some(only));
            tracked.directive.service.as_ref().is_none_or(|key| key == service || is_only_backend(key))
        };
        let directives = control.directives().tracked(now).into_iter().filter(concerns);
        let clusters =
            || control.config().clusters_with_ids().filter(|(_, cluster)| is_candidate(cluster.name.as_str()));
        let unready_ports = |id: ClusterId| backend_in(id).into_iter().flat_map(|backend| &backend.unready_ports);
        let contacts = clusters().filter(|(_, cluster)| cluster.is_watched()).map(|(id, cluster)| ClusterContact {
            cluster: cluster.name.to_string(),
            contact_age_seconds: state.seconds_since(state.source(id).last_contact()),
            unresponsive: control.cluster(id).is_unresponsive,
            link_problem: crate::source::peer::link_problem(state.source(id)),
            snapshot_time: control.cluster(id).snapshot_time().map(|written| written.to_string()),
            // Only named ports can be unready on their own, because an unnamed port is the only one.
            unready_ports: strings(unready_ports(id).flat_map(|port| &port.name)),
        });
        ServiceDetails {
            health: control.health().map(|health| address_health(health, service, state)).unwrap_or_default(),
            directives: directives.map(|tracked| DirectiveStatus::new(state, &tracked)).collect(),
            loads: clusters().flat_map(|(id, _)| published_loads(state, id, service, backend_in(id))).collect(),
            contacts: contacts.collect(),
        }
    }
}

/// Returns the current utilisation values that a cluster reports for its backend of the service, for the backend Services
/// of a host name, and for the whole cluster.
fn published_loads(
    state: &Inspector<'_>,
    cluster: ClusterId,
    service: &FederatedKey,
    backend: Option<&ClusterBackend>,
) -> Vec<PublishedLoad> {
    let now = state.now;
    let published = |subject: LoadSubject| {
        let (load, origin) = state.control.loads().published(&subject, now)?;
        Some(PublishedLoad {
            cluster: state.cluster_name(cluster),
            load: load.fraction(),
            source: match (subject, origin) {
                (LoadSubject::Service(_, FederatedKey::Host(_)), _) => "annotation of a route or Gateway".to_owned(),
                (LoadSubject::Service(_, key), LoadSource::Annotation) => format!("annotation of {key}"),
                (LoadSubject::Service(_, key), LoadSource::Object { .. }) => format!("ServiceLoad {key}"),
                (LoadSubject::Cluster(_), _) => "ClusterLoad".to_owned(),
            },
            expires_seconds: match origin {
                LoadSource::Annotation => None,
                LoadSource::Object { until } => Some((until - now).as_secs_f64()),
            },
        })
    };
    let routed = backend.into_iter().flat_map(ClusterBackend::routed_services).cloned().map(FederatedKey::from);
    let subjects = [service.clone()].into_iter().chain(routed).map(|key| LoadSubject::Service(cluster, key));
    subjects.chain([LoadSubject::Cluster(cluster)]).filter_map(published).collect()
}

/// Returns the addresses of a service with their verdicts and votes, as `signpost explain` shows them.
fn address_health(health: &HealthMonitor, service: &FederatedKey, state: &Inspector<'_>) -> Vec<AddressHealth> {
    let voters = health.voters();
    let now = state.now;
    let vote_status = |(n, vote): (usize, Vote)| VoteStatus {
        cluster: voters.get(n).map(|voter| voter.cluster.to_string()),
        vote: vote.label().to_owned(),
        ballot_age_seconds: voters.get(n).and_then(|voter| voter.last_ballot).map(|at| (now - at).as_secs_f64()),
    };
    let describe = |(address, state): (&ProbedAddress, &AddressState)| AddressHealth {
        cluster: address.cluster.to_string(),
        address: address.host_port(),
        probe: state.describe_probe(),
        failure: state.failure.as_deref().map(str::to_owned),
        misconfigured: health.is_misconfigured(address, state),
        health: state.health().label().to_owned(),
        effect: KeptReason::of(state, health).map(KeptReason::describe),
        votes: health.votes(address).into_iter().enumerate().map(vote_status).collect(),
    };
    state.control.probed_addresses(service).into_iter().map(describe).collect()
}
