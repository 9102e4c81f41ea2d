//! Failures and waits of the clusters of a name that has `returnAfter`.

use std::time::Duration;

use super::overrides::Overrides;
use crate::index::Index;
use crate::ladder::Facts;
use crate::model::{ClusterBackend, ClusterId, FederatedKey, Moment};
use crate::settings::Config;
use crate::table::cluster_facts;

/// Clusters that fail for a name with `returnAfter`, and those that work but have to wait.
#[derive(Default)]
pub(super) struct NameWaits {
    pub failing: Vec<ClusterId>,
    pub waiting: Vec<ClusterId>,
}

impl Overrides {
    /// Records which clusters fail for a name with `returnAfter`. `backends` must be ordered by cluster.
    pub(super) fn update_waits(
        &mut self,
        config: &Config,
        index: &Index,
        key: &FederatedKey,
        backends: &[ClusterBackend],
        now: Moment,
    ) -> NameWaits {
        let mut waits = NameWaits::default();
        if !self.waits.is_enabled() {
            return waits;
        }
        let return_after = config.return_after(key);
        for (id, cluster) in config.clusters_with_ids().filter(|(id, _)| index.is_synced(*id)) {
            let cluster_backends = backends_of(id, backends);
            let Some(first) = cluster_backends.first().filter(|first| first.is_exported_anywhere()) else {
                self.waits.forget_failure(&cluster.name, key);
                continue;
            };
            // An operator who forces a cluster up also ends its wait.
            let wait = if self.directives.backend_effect(key, first).forced_up { Duration::ZERO } else { return_after };
            let fails = !wait.is_zero() && self.facts(config, key, cluster_backends).starts_wait();
            let is_mass_unready = index.held_readiness(id) > 0;
            self.waits.observe(&cluster.name, key, fails || is_mass_unready, wait, now);
            if fails {
                waits.failing.push(id);
            } else if !wait.is_zero() && self.waits.counts(&cluster.name, key, now) {
                waits.waiting.push(id);
            }
        }
        waits
    }

    /// Returns the facts from the objects and probes of one cluster's `backends`. Waits, holds and drains are not set.
    fn facts(&self, config: &Config, key: &FederatedKey, backends: &[ClusterBackend]) -> Facts {
        cluster_facts(backends, &config.clusters, &|backend, address| self.probes_of(key, backend, address))
    }
}

/// Returns the part of `backends` that belongs to `cluster`. They must be ordered by cluster.
fn backends_of(cluster: ClusterId, backends: &[ClusterBackend]) -> &[ClusterBackend] {
    let start = backends.partition_point(|backend| backend.cluster < cluster);
    let end = backends.partition_point(|backend| backend.cluster <= cluster);
    &backends[start..end]
}
