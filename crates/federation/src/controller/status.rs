//! State and plans of the controller, in the form in which commands and the status page show them.

use serde::{Deserialize, Serialize};

use crate::layout::Survives;

/// Change that the controller would make, for `signpost federate plan`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedChange {
    pub cluster: String,
    pub object: String,
    /// `create`, `update`, `adopt`, `delete`, `release` or `blocked`.
    pub action: String,
    /// Fields that would change, or the reason for the action.
    pub detail: String,
}

/// State of the federation, for `signpost status` and the status page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FederationStatus {
    pub is_leader: bool,
    /// Reason why writes to member clusters are paused, such as a federation API restored from backup; `None`: not paused.
    pub paused: Option<String>,
    pub clusters: Vec<MemberSummary>,
    /// Namespaces that run something, ordered by name.
    pub namespaces: Vec<NamespaceStatus>,
    pub objects: Vec<ObjectStatus>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberSummary {
    pub name: String,
    pub is_synced: bool,
    pub is_reachable: bool,
    pub is_dead: bool,
    /// Number of objects in this cluster that carry the federation's label, which marks them as managed by it.
    pub objects: usize,
    /// Number of objects that are queued for reconciliation with this cluster, or have a request in progress.
    pub queued: usize,
    /// Number of managed objects in this cluster whose original in the federation API is gone. They are never deleted.
    pub orphans: usize,
}

/// Effect that the loss of a cluster would have on a namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceStatus {
    pub name: String,
    pub survives: Survives,
    /// Message of the condition `signpost.dev/SurvivesClusterLoss`.
    pub reason: String,
}

/// Federated object with its state in each cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ObjectStatus {
    pub kind: String,
    pub namespace: String,
    pub name: String,
    /// Pairs of cluster name and state: `synced`, `pending`, `unreachable`, or the reason and message of a problem.
    pub clusters: Vec<(String, String)>,
}
