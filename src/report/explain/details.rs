//! Parts of an explanation that the record table does not contain: probes, directives, loads and contacts.

use serde::{Deserialize, Serialize};
use signpost_core::directives::TrackedDirective;
use signpost_core::health::{AddressState, HealthMonitor};
use signpost_core::model::health::ProbedAddress;
use signpost_core::model::{ClusterBackend, ClusterId, FederatedKey, Health};

use crate::report::directives::DirectiveStatus;
use crate::report::load::ExplainedLoad;
use crate::report::status::{KeptReason, LOST};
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
    /// Loads of the Services behind the name and of whole clusters, or the reasons why there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub loads: Vec<ExplainedLoad>,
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
        let mut details = ServiceDetails::default();
        if let Some(health) = control.health() {
            details.health = address_health(health, service, state);
        }

        for tracked in control.directives().tracked(now) {
            if applies_to(&tracked, service, backend_in(backends, tracked.cluster)) {
                details.directives.push(DirectiveStatus::new(state, &tracked));
            }
        }

        let mut clusters = Vec::new();
        for (id, cluster) in control.config().clusters_with_ids() {
            if !is_candidate(cluster.name.as_str()) {
                continue;
            }
            clusters.push(id);
            if cluster.is_watched() {
                details.contacts.push(ClusterContact::new(state, id, backend_in(backends, id)));
            }
        }
        details.loads = ExplainedLoad::of_name(state, service, backends, &clusters);
        details
    }
}

impl ClusterContact {
    fn new(state: &Inspector<'_>, id: ClusterId, backend: Option<&ClusterBackend>) -> ClusterContact {
        let unready_ports = backend.into_iter().flat_map(|backend| &backend.unready_ports);
        ClusterContact {
            cluster: state.cluster_name(id),
            contact_age_seconds: state.seconds_since(state.source(id).last_contact()),
            unresponsive: state.control.cluster(id).is_unresponsive,
            link_problem: crate::source::peer::link_problem(state.source(id)),
            snapshot_time: state.control.cluster(id).snapshot_time().map(|written| written.to_string()),
            // Only named ports can be unready on their own, because an unnamed port is the only one.
            unready_ports: strings(unready_ports.flat_map(|port| &port.name)),
        }
    }
}

fn backend_in(backends: &[ClusterBackend], cluster: ClusterId) -> Option<&ClusterBackend> {
    backends.iter().find(|backend| backend.cluster == cluster)
}

/// Reports whether a directive affects `service`, whose backend in the directive's cluster is `backend`.
fn applies_to(tracked: &TrackedDirective<'_>, service: &FederatedKey, backend: Option<&ClusterBackend>) -> bool {
    // A directive without a service applies to the whole cluster.
    let Some(target) = &tracked.directive.service else { return true };
    // A directive for a Service also applies to the host names that lead only to that Service.
    let routed = backend.map(ClusterBackend::routed_services);
    let is_only_backend = matches!(routed, Some([only]) if target.as_service() == Some(only));
    target == service || is_only_backend
}

/// Returns the addresses of a service with their verdicts and votes, as `signpost explain` shows them.
fn address_health(health: &HealthMonitor, service: &FederatedKey, state: &Inspector<'_>) -> Vec<AddressHealth> {
    let probed = state.control.probed_addresses(service).into_iter();
    probed
        .map(|(address, address_state)| AddressHealth {
            cluster: address.cluster.to_string(),
            address: address.host_port(),
            probe: address_state.describe_probe(),
            failure: address_state.failure.as_deref().map(str::to_owned),
            misconfigured: health.is_misconfigured(address, address_state),
            health: address_state.health().label().to_owned(),
            effect: describe_effect(health, address, address_state),
            votes: votes_on(health, address, state),
        })
        .collect()
}

/// Returns the sentence for [`AddressHealth::effect`].
fn describe_effect(health: &HealthMonitor, address: &ProbedAddress, state: &AddressState) -> Option<String> {
    if state.health() == Health::Up && health.is_address_lost(address) {
        return Some(LOST.to_owned());
    }
    KeptReason::of(state, health).map(KeptReason::describe)
}

/// Returns the vote of each voter on `address`. Without voters, the only vote is that of this instance.
fn votes_on(health: &HealthMonitor, address: &ProbedAddress, state: &Inspector<'_>) -> Vec<VoteStatus> {
    let voters = health.voters();
    let mut votes = Vec::new();
    for (index, vote) in health.votes(address).into_iter().enumerate() {
        let voter = voters.get(index);
        votes.push(VoteStatus {
            cluster: voter.map(|voter| voter.cluster.to_string()),
            vote: vote.label().to_owned(),
            ballot_age_seconds: state.seconds_since(voter.and_then(|voter| voter.last_ballot)),
        });
    }
    votes
}
