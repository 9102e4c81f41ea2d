//! Directives of one cluster, and the data that shows whether a new one would have an effect. The commands that
//! write directives use both to check their target, and to wait until the answers have changed.

use std::collections::BTreeMap;
use std::pin::Pin;

use serde::{Deserialize, Serialize};

use crate::explain::DirectiveStatus;

/// Query parameters of a request for [`ClusterDirectives`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectivesRequest {
    /// Name of the cluster.
    pub cluster: String,
    /// `NAMESPACE/SERVICE` or a host name. `None`: the whole cluster.
    pub service: Option<String>,
}

/// Directives of one cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterDirectives {
    /// All clusters of the running server, including registered ones. If the requested one is not among them,
    /// the fields after `uids` are empty.
    pub clusters: Vec<String>,
    /// UIDs of the namespaces `kube-system` that the server knows, by the name of their cluster.
    #[serde(default)]
    pub uids: BTreeMap<String, String>,
    /// False if the server does not read directives of this cluster.
    pub is_read: bool,
    /// Namespace in the cluster from which they are read. `None`: they are read from manifests.
    pub namespace: Option<String>,
    /// The API server denies access to them.
    pub is_denied: bool,
    /// `None`: the request names no service, or the cluster's services are not known yet.
    pub service: Option<ServiceTarget>,
    /// Directives in the order of their names, including those that are over.
    pub directives: Vec<NamedDirective>,
    /// Answers reflect all of these directives.
    pub is_applied: bool,
}

/// Service or host name that a directive concerns.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceTarget {
    /// Clusters that export the service, or have a host name whose only backend it is. For a host name: clusters that
    /// serve it.
    pub exported_by: Vec<String>,
    /// Services of the same namespace if no cluster exports the service. If there are none, all namespaces. For a
    /// host name: the other host names.
    pub alternatives: Vec<String>,
    /// Ignored claims of the cluster on the host name, each with its route and the reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ignored_claims: Vec<String>,
    /// Directives drain the service in all clusters that are ready, so the answers still contain them.
    pub fails_open: bool,
}

/// Directive with the name of its object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NamedDirective {
    pub name: String,
    #[serde(flatten)]
    pub status: DirectiveStatus,
}

/// Collects the directives of a cluster; called for each request.
pub type DirectivesLookup =
    Box<dyn Fn(DirectivesRequest) -> Pin<Box<dyn Future<Output = ClusterDirectives> + Send>> + Send + Sync>;
