//! UIDs that identify the clusters, as far as they are known without a request to an API server.

use std::collections::BTreeMap;

use signpost_core::model::Label;
use signpost_core::settings::Config;

use crate::files::snapshot;

/// UIDs of the namespaces `kube-system`, by the name of their cluster.
pub struct KnownUids(BTreeMap<String, KnownUid>);

/// UID that a cluster is expected to have.
#[derive(Debug, Clone)]
pub struct KnownUid {
    pub uid: String,
    /// Source of the UID for messages, such as "the running server".
    pub origin: String,
}

impl KnownUids {
    /// Collects the expected UID of each cluster from `of_server` (reported by the running Signpost server) and from the
    /// snapshot files of `clusters`. `of_server` takes precedence, because a snapshot can be out of date.
    pub fn collect<'c>(
        config: &Config,
        clusters: impl IntoIterator<Item = &'c Label>,
        of_server: BTreeMap<String, String>,
    ) -> KnownUids {
        let mut known = BTreeMap::new();
        if let Some(directory) = &config.state_directory {
            for name in clusters {
                let Some(uid) = snapshot::read_cluster_uid(directory, name) else { continue };
                let origin = format!("the snapshot {}", snapshot::path(directory, name).display());
                known.insert(name.to_string(), KnownUid { uid, origin });
            }
        }
        for (name, uid) in of_server {
            known.insert(name, KnownUid { uid, origin: "the running server".to_owned() });
        }
        KnownUids(known)
    }

    pub fn get(&self, cluster: &Label) -> Option<&KnownUid> {
        self.0.get(cluster.as_str())
    }

    /// Returns the error text for an API server that has the UID `found` instead of the one `expected` for `cluster`.
    pub fn describe_mismatch(&self, cluster: &Label, found: &str, expected: &KnownUid) -> String {
        let owner = self.0.iter().find(|(name, known)| known.uid == found && *name != cluster.as_str());
        let owner = owner.map_or("another cluster", |(name, _)| name.as_str());
        format!("{owner} (UID {found}), but {cluster} has the UID {} according to {}", expected.uid, expected.origin)
    }
}
