//! Clusters in which most services became unready at once. Usually, the control plane lost its nodes, and their
//! pods still serve. The index keeps such services ready, and answers list the cluster behind all others.

use std::collections::BTreeSet;

use signpost_core::index::{Index, IndexChanges};
use signpost_core::model::{ClusterId, Moment};
use signpost_core::table::Publisher;
use tracing::{info, warn};

use super::Federation;
use crate::overview::ChangeKind;

/// Clusters whose services count as ready because of a mass loss of readiness.
#[derive(Debug, Default)]
pub struct UnreadyClusters(BTreeSet<ClusterId>);

impl UnreadyClusters {
    /// Finds the clusters in the index of a new configuration.
    pub fn new(index: &Index, clusters: impl Iterator<Item = ClusterId>) -> UnreadyClusters {
        UnreadyClusters(clusters.filter(|cluster| index.held_readiness(*cluster) > 0).collect())
    }

    pub fn contains(&self, cluster: ClusterId) -> bool {
        self.0.contains(&cluster)
    }

    /// Marks the clusters in a new table.
    pub fn apply_to(&self, table: &mut Publisher) {
        self.0.iter().for_each(|cluster| table.set_mass_unready(*cluster, true));
    }
}

impl Federation {
    /// Ends the grace periods and holds of the index that are over.
    pub(super) fn tick_index(&mut self, now: Moment) -> IndexChanges {
        let changes = self.index.tick(now);
        for (cluster, _) in self.publisher.config().clone().clusters_with_ids() {
            self.check_held_readiness(cluster);
        }
        changes
    }

    /// Updates the rank of a cluster after a change of its objects.
    pub(super) fn check_held_readiness(&mut self, cluster: ClusterId) {
        let held = self.index.held_readiness(cluster);
        let is_unready = held > 0;
        if is_unready == self.unready_clusters.contains(cluster) {
            return;
        }
        self.publisher.set_mass_unready(cluster, is_unready);
        let name = self.publisher.config().cluster(cluster).name.clone();
        let change = if is_unready {
            self.unready_clusters.0.insert(cluster);
            warn!(
                cluster = %name,
                services = held,
                "most services unready within 60 s, keeping them in answers behind all other clusters"
            );
            "lost most ready services at once: they stay in the answers, behind all other clusters"
        } else {
            self.unready_clusters.0.remove(&cluster);
            info!(cluster = %name, "mass loss of readiness ended, unready services are omitted again");
            "has its normal rank again, and unready services are omitted"
        };
        self.change_log.add(ChangeKind::Cluster, Some(name.as_str()), None, change);
    }
}
