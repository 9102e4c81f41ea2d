//! Selection of the objects of a cluster.

use serde::{Deserialize, Serialize};

use super::{ClusterConfig, ExportRule, Namespaces};

/// Settings that determine which objects of a cluster are used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterScope {
    /// True if the cluster's objects are read from manifests instead of an API server.
    pub manifests: bool,
    pub export: ExportRule,
    pub namespaces: Namespaces,
}

impl ClusterScope {
    pub fn new(cluster: &ClusterConfig) -> ClusterScope {
        ClusterScope {
            manifests: !cluster.source.is_api_server(),
            export: cluster.export,
            namespaces: cluster.namespaces.clone(),
        }
    }

    /// Reports whether the `new` settings still select every object of the cluster that these settings select.
    pub fn is_within(&self, new: &ClusterScope) -> bool {
        let keeps_namespaces = match (&new.namespaces, &self.namespaces) {
            (Namespaces::All, _) => true,
            (Namespaces::Only(_), Namespaces::All) => false,
            (new @ Namespaces::Only(_), Namespaces::Only(old)) => old.iter().all(|name| new.allows(name.as_str())),
        };
        let keeps_exports = new.export == self.export || new.export == ExportRule::All;
        keeps_exports && keeps_namespaces && new.manifests == self.manifests
    }
}
