//! State and plans of the controller, in the form in which commands and the status page show them.

use serde::{Deserialize, Serialize};

/// Change that the controller would make, for `signpost federate plan`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedChange {
    pub cluster: String,
    pub object: String,
    /// `create`, `update`, `adopt`, `delete`, `release` or `blocked`.
    pub action: String,
    /// Changed fields, or the reason.
    pub detail: String,
}

/// State of the federation, for `signpost status` and the status page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FederationStatus {
    pub is_leader: bool,
    /// Reason why nothing is written to the members, such as a restored federation API.
    pub paused: Option<String>,
    pub clusters: Vec<ClusterStatus>,
    pub objects: Vec<ObjectStatus>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    pub name: String,
    pub is_synced: bool,
    pub is_reachable: bool,
    pub is_dead: bool,
    /// Number of objects with the label of the federation.
    pub objects: usize,
    /// Number of objects that wait for a request.
    pub queued: usize,
    /// Objects whose federated object does not exist. They are never deleted.
    pub orphans: usize,
}

/// Federated object with its state in each cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ObjectStatus {
    pub kind: String,
    pub namespace: String,
    pub name: String,
    /// Cluster, and `synced`, `pending`, `unreachable` or the reason of a problem with its message.
    pub clusters: Vec<(String, String)>,
}
