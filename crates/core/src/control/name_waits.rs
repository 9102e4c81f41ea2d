//! Failures and waits of the clusters of a name that has `returnAfter`.

use std::collections::BTreeSet;
use std::time::Duration;

use super::overrides::Overrides;
use crate::defects::defect;
use crate::health::WaitState;
use crate::index::Index;
use crate::ladder::{Facts, Step};
use crate::model::{ClusterBackend, ClusterId, FederatedKey, Moment};
use crate::settings::{Config, TrafficOrder};
use crate::table::{Publisher, cluster_facts, facts_in_order};

/// Clusters that fail for a name with `returnAfter`, and those that work but have to wait.
#[derive(Default)]
pub(super) struct NameWaits {
    pub failing: Vec<ClusterId>,
    pub waiting: Vec<ClusterId>,
}

/// Cluster that has the name, with the result of its observation.
struct Observed<'a> {
    cluster: ClusterId,
    backends: &'a [ClusterBackend],
    state: WaitState,
}

impl Overrides {
    /// Records which clusters fail for a name with `returnAfter`. `backends` must be ordered by cluster.
    pub(super) fn update_waits(
        &mut self,
        publisher: &Publisher,
        index: &Index,
        key: &FederatedKey,
        backends: &[ClusterBackend],
        now: Moment,
    ) -> NameWaits {
        let mut waits = NameWaits::default();
        if !self.waits.is_enabled() {
            return waits;
        }
        let config = publisher.config();
        let mut observed = Vec::new();
        let mut may_wait = Vec::new();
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
            let state = self.waits.observe(&cluster.name, key, fails || publisher.census().is_held(id), wait, now);
            observed.push(Observed { cluster: id, backends: cluster_backends, state });
            if fails {
                waits.failing.push(id);
            } else if !wait.is_zero() {
                may_wait.push(id);
            }
        }

        for ended in self.waits_to_end(publisher, key, &observed) {
            self.waits.end(&config.cluster(ended).name, key, now);
        }
        waits.waiting =
            may_wait.into_iter().filter(|id| self.waits.counts(&config.cluster(*id).name, key, now)).collect();
        waits
    }

    /// Returns the clusters whose waits end together, because one has expired in an order without a working cluster.
    /// Otherwise, the cluster that has waited first would take the clients from one that only waits.
    fn waits_to_end(
        &self,
        publisher: &Publisher,
        key: &FederatedKey,
        observed: &[Observed<'_>],
    ) -> BTreeSet<ClusterId> {
        let mut ending = BTreeSet::new();
        let expired = observed.iter().filter(|one| one.state == WaitState::Expired);
        let mut causes: Vec<ClusterId> = expired.map(|one| one.cluster).collect();
        if causes.is_empty() || defect!(WaitsEndAlone) {
            return ending;
        }

        let mut stalled_orders = Vec::new();
        for zone in publisher.config().zones_with(key) {
            let for_clients = zone.clients_of(key).iter().map(|rule| Some(&rule.order));
            for order in for_clients.chain([zone.order_of(key)]) {
                stalled_orders.push(self.waits_in_stalled_order(publisher, key, order, observed));
            }
        }
        // A wait that ends in one order would take the clients of another one, just like a wait that expires.
        while let Some(cause) = causes.pop() {
            for waiting in stalled_orders.extract_if(.., |waiting| waiting.contains(&cause)) {
                ending.extend(&waiting);
                causes.extend(waiting);
            }
        }
        ending
    }

    /// Returns the clusters of `order` that have waited until now, or none if the order has a working cluster.
    fn waits_in_stalled_order(
        &self,
        publisher: &Publisher,
        key: &FederatedKey,
        order: Option<&TrafficOrder>,
        observed: &[Observed<'_>],
    ) -> Vec<ClusterId> {
        let config = publisher.config();
        let mut waiting = Vec::new();
        for &Observed { cluster, backends, state } in observed {
            let facts = Facts {
                is_waiting: state != WaitState::Free,
                is_held: publisher.census().is_held(cluster),
                is_drained: self.directives.backend_effect(key, &backends[0]).drained,
                ..self.facts(config, key, backends)
            };
            let Some(facts) = facts_in_order(facts, &backends[0], order, &config.clusters) else { continue };
            if facts.standing().step() == Step::Working {
                return Vec::new();
            }
            if facts.is_waiting {
                waiting.push(cluster);
            }
        }
        waiting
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
