//! Detection of clusters whose API servers have stopped sending events. Their last state stays in use, but
//! answers list other clusters first if they are equally near to the client.

use std::collections::BTreeSet;
use std::time::Duration;

use signpost_core::model::{ClusterId, Moment};
use signpost_core::settings::ClusterConfig;
use signpost_core::table::Publisher;
use tracing::{info, warn};

use super::Federation;
use crate::overview::ChangeKind;
use crate::source::status::SourceStatus;

/// Time without an event or bookmark after which a cluster is unresponsive. API servers send a bookmark at
/// least every 25 s, and a watch restarts after 35 s without one. The rest is sufficient for a second
/// attempt.
pub const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(60);
/// Time between two checks of all clusters.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Set of unresponsive clusters and the time of the next check.
#[derive(Debug, Default)]
pub struct UnresponsiveClusters {
    clusters: BTreeSet<ClusterId>,
    next_check: Moment,
}

impl UnresponsiveClusters {
    pub fn is_unresponsive(&self, cluster: ClusterId) -> bool {
        self.clusters.contains(&cluster)
    }

    /// Marks the clusters in a new table.
    pub fn apply_to(&self, table: &mut Publisher) {
        self.clusters.iter().for_each(|cluster| table.set_unresponsive(*cluster, true));
    }

    /// Replaces the numbers of the clusters. `new_id` returns `None` for a removed cluster.
    pub fn renumber(&mut self, new_id: impl Fn(ClusterId) -> Option<ClusterId>) {
        self.clusters = self.clusters.iter().filter_map(|id| new_id(*id)).collect();
    }

    #[cfg(test)]
    pub fn make_check_due(&mut self) {
        self.next_check = Moment::default();
    }
}

/// Reports whether the API server has sent no event or bookmark for [`UNRESPONSIVE_AFTER`]. Before the first
/// one, the time counts from the start of the process.
fn is_unresponsive(cluster: &ClusterConfig, status: &SourceStatus, now: Moment) -> bool {
    // An event that arrives during this check can be later than `now`.
    let age = now.0.saturating_sub(status.last_contact().unwrap_or_default().0);
    cluster.is_watched() && age >= UNRESPONSIVE_AFTER
}

impl Federation {
    /// Returns the time of the next check, or `None` if no cluster is watched.
    pub(super) fn next_responsiveness_check(&self) -> Option<Moment> {
        self.publisher.config().clusters.iter().any(ClusterConfig::is_watched).then_some(self.unresponsive.next_check)
    }

    /// Returns the synced clusters that are unresponsive at `now`. For other clusters, there is no state to
    /// distrust.
    fn find_unresponsive(&self, now: Moment) -> BTreeSet<ClusterId> {
        let clusters = self.publisher.config().clusters_with_ids().filter(|(id, cluster)| {
            self.index.is_synced(*id) && is_unresponsive(cluster, &self.handles[id.index()].status, now)
        });
        clusters.map(|(id, _)| id).collect()
    }

    /// Updates the set of unresponsive clusters if the time of the [next
    /// check](Self::next_responsiveness_check) has come.
    pub(super) fn check_responsiveness(&mut self) {
        let now = self.now();
        if now < self.unresponsive.next_check {
            return;
        }
        self.unresponsive.next_check = now + CHECK_INTERVAL;
        let current = self.find_unresponsive(now);
        let before = std::mem::replace(&mut self.unresponsive.clusters, current);
        if before == self.unresponsive.clusters {
            return;
        }
        for &cluster in before.symmetric_difference(&self.unresponsive.clusters) {
            let is_unresponsive = self.unresponsive.is_unresponsive(cluster);
            self.publisher.set_unresponsive(cluster, is_unresponsive);
            let name = self.publisher.config().cluster(cluster).name.clone();
            let change = if is_unresponsive {
                warn!(cluster = %name, "API server unresponsive for 60 s, preferring equally near clusters");
                "is unresponsive: equally near clusters are preferred"
            } else {
                info!(cluster = %name, "API server responsive again");
                "is responsive again"
            };
            self.change_log.add(ChangeKind::Cluster, Some(name.as_str()), None, change);
        }
        let mut state = self.status.lock();
        for (id, cluster) in (0..).map(ClusterId).zip(&mut state.clusters) {
            cluster.unresponsive = self.unresponsive.is_unresponsive(id);
        }
    }
}
