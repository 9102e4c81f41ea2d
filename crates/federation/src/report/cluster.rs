//! State of a federated object in one cluster.

use crate::federated::FederatedObject;
use crate::model::MemberObject;

/// Reason of the problem that a member has lost a copy with data.
pub const DATA_LOST: &str = "DataLost";

/// State of a federated object in one cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PropagationState {
    /// The cluster has the object as the user wants it.
    Synced,
    /// A request that changes the object in this cluster is running, or waits for another request.
    Pending,
    /// The cluster gets a workload's new template later, because too many pods are unavailable in other clusters.
    Waiting,
    /// The API server cannot be reached. The object in the cluster continues to work.
    Unreachable,
    /// The object is missing, or differs from what the user wants.
    Problem { reason: String, message: String },
}

impl PropagationState {
    /// Reports whether this is the problem [`DATA_LOST`].
    pub fn is_data_lost(&self) -> bool {
        matches!(self, PropagationState::Problem { reason, .. } if reason == DATA_LOST)
    }
}

/// Propagation state of a federated object in one member cluster, with that cluster's copy of the object.
#[derive(Debug, Clone)]
pub struct CopyReport<'a> {
    pub cluster: &'a str,
    pub state: PropagationState,
    /// Last seen copy of the object in this cluster. The copy is kept while the cluster is merely unreachable. It is `None`
    /// once the cluster is declared dead.
    pub object: Option<&'a MemberObject>,
    /// False if the API server does not respond, so that nobody knows whether the cluster's pods are ready.
    pub is_reachable: bool,
    /// Replicas that a workload should have in this cluster. They count only if `object` is `None`.
    pub planned: u32,
    /// Lowest sum of replicas that autoscalers may choose; `None` if the federation API shows no sign of an autoscaler.
    pub min_replicas: Option<u32>,
}

/// Reports whether a member's copy was written from the current version of the federated object, replica count aside.
pub fn has_current_template(federated: &FederatedObject, object: &MemberObject) -> bool {
    object.mark.as_ref().is_some_and(|mark| mark.template_hash == federated.template.hash)
}
