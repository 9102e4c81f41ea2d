//! State of whole clusters: synced, restored from a snapshot, unresponsive, or with mass losses.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use jiff::Timestamp;
use tracing::{info, warn};

use super::Action;
use crate::index::{HeldDeletions, Index, ObjectKind};
use crate::model::{ClusterId, Moment};
use crate::settings::{ClusterScope, Config};
use crate::table::Publisher;

/// Time without a watch event or bookmark after which a cluster counts as unresponsive. API servers send a bookmark at
/// least every 25 s, and a watch restarts after 35 s without one. The remaining 25 s leave time for the restarted watch to
/// deliver one.
pub const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(60);
/// Time between two list requests that check whether a mass deletion is real. Until then, the objects are kept.
const RELIST_INTERVAL: Duration = Duration::from_secs(30);

/// Sync and liveness state of a cluster, such as whether its data is loaded and its API server responds.
#[derive(Debug, Default)]
pub struct TrackedCluster {
    /// True once the record table has all services from the cluster's initial LIST requests or from its snapshot on disk.
    pub is_synced: bool,
    /// True once the cluster's directives were listed. Answers do not wait for that.
    pub has_listed_directives: bool,
    /// True after 60 s without an event or bookmark. Answers then prefer other clusters at the same distance.
    pub is_unresponsive: bool,
    /// True after most services became unready at once. This usually means that the control plane lost contact with nodes
    /// whose pods still serve. The services then count as ready, but answers rank the cluster last.
    pub is_mass_unready: bool,
    /// Number of these services according to the cluster's peer. Only the peer sees all Services and pods.
    held_by_peer: usize,
    /// True if a Secret added this cluster at run time, after the first list of Secrets. Unknown names then get NXDOMAIN
    /// instead of SERVFAIL while the cluster is still loading, because no client can depend on its names yet.
    is_late_registration: bool,
    /// Kinds whose objects were restored from the snapshot on disk and have not been listed from the cluster yet.
    restored_kinds: Vec<ObjectKind>,
    snapshot_written: Timestamp,
    /// Time of the last list request for each kind whose mass deletion awaits confirmation by a new list.
    last_relists: BTreeMap<ObjectKind, Moment>,
}

impl TrackedCluster {
    /// Returns when the cluster's snapshot on disk was written; `None` once no served object comes from it.
    pub fn snapshot_time(&self) -> Option<Timestamp> {
        (!self.restored_kinds.is_empty()).then_some(self.snapshot_written)
    }

    /// Reports whether answers wait for the cluster's first sync, so that unknown names get SERVFAIL instead of
    /// NXDOMAIN.
    pub(super) fn is_awaited(&self) -> bool {
        !self.is_synced && !self.is_late_registration
    }

    /// Writes the flags that affect the cluster's position in answers, such as "unresponsive", to the record table.
    pub(super) fn apply_to(&self, cluster: ClusterId, table: &mut Publisher) {
        table.set_from_snapshot(cluster, self.snapshot_time().is_some());
        table.set_unresponsive(cluster, self.is_unresponsive);
        table.set_mass_unready(cluster, self.is_mass_unready);
    }

    /// Returns when to list the cluster again to confirm a postponed mass deletion (`held`): first as soon as a list can
    /// confirm it, then every [`RELIST_INTERVAL`].
    fn next_relist(&self, held: &HeldDeletions) -> Moment {
        match self.last_relists.get(&held.kind) {
            Some(&last) if last >= held.relist_at => last + RELIST_INTERVAL,
            Some(_) | None => held.relist_at,
        }
    }
}

/// State of each configured cluster, by [`ClusterId`]. Its methods also write the changed flags to the record table.
pub(super) struct TrackedClusters(Vec<TrackedCluster>);

impl TrackedClusters {
    pub fn new(config: &Config) -> TrackedClusters {
        TrackedClusters(config.clusters.iter().map(|_| TrackedCluster::default()).collect())
    }

    pub fn get(&self, cluster: ClusterId) -> &TrackedCluster {
        &self.0[cluster.index()]
    }

    pub fn iter(&self) -> impl Iterator<Item = (ClusterId, &TrackedCluster)> {
        (0..).map(ClusterId).zip(&self.0)
    }

    pub fn are_all_synced(&self) -> bool {
        self.0.iter().all(|cluster| cluster.is_synced)
    }

    /// Tells the record table that a cluster is completely loaded, provided that the index has all its objects. Unknown
    /// names can then get NXDOMAIN, so the cluster's services must already be in the table.
    pub fn publish_sync_state(&mut self, cluster: ClusterId, index: &Index, publisher: &mut Publisher) {
        if index.is_synced(cluster) {
            self.0[cluster.index()].is_synced = true;
            publisher.set_synced(cluster);
        }
    }

    /// Records that a cluster's objects of these `kinds` come from a snapshot that was `written` at this time.
    pub fn set_restored(
        &mut self,
        cluster: ClusterId,
        kinds: Vec<ObjectKind>,
        written: Timestamp,
        was_unresponsive: bool,
        publisher: &mut Publisher,
    ) {
        let state = &mut self.0[cluster.index()];
        state.restored_kinds = kinds;
        state.snapshot_written = written;
        state.is_unresponsive = was_unresponsive;
        state.apply_to(cluster, publisher);
    }

    /// Records that all objects of a kind were listed. Reports whether they were the last ones from the snapshot.
    pub fn set_listed(&mut self, cluster: ClusterId, kind: ObjectKind, publisher: &mut Publisher) -> bool {
        let state = &mut self.0[cluster.index()];
        state.has_listed_directives |= kind == ObjectKind::Directive;
        let is_last = state.restored_kinds == [kind];
        state.restored_kinds.retain(|restored| *restored != kind);
        if is_last {
            publisher.set_from_snapshot(cluster, false);
            info!(
                cluster = %publisher.config().cluster(cluster).name,
                "all objects listed, data from the snapshot no longer used"
            );
        }
        is_last
    }

    /// Marks a cluster as unresponsive if its API server has sent nothing for 60 s, and clears the mark otherwise. Reports
    /// whether the mark has changed.
    pub fn check_responsiveness(
        &mut self,
        cluster: ClusterId,
        last_contact: Option<Moment>,
        now: Moment,
        index: &Index,
        publisher: &mut Publisher,
    ) -> bool {
        let state = &mut self.0[cluster.index()];
        // Only a contact ends a silence that began before the snapshot.
        let is_silent = now >= last_contact.unwrap_or_default() + UNRESPONSIVE_AFTER
            || (last_contact.is_none() && state.is_unresponsive);
        // An unsynced cluster has no state to distrust.
        let is_unresponsive = is_silent && index.is_synced(cluster) && publisher.config().cluster(cluster).is_watched();
        if state.is_unresponsive == is_unresponsive {
            return false;
        }
        state.is_unresponsive = is_unresponsive;
        publisher.set_unresponsive(cluster, is_unresponsive);
        let name = &publisher.config().cluster(cluster).name;
        if is_unresponsive {
            warn!(cluster = %name, "API server unresponsive for 60 s, preferring equally near clusters");
        } else {
            info!(cluster = %name, "API server responsive again");
        }
        true
    }

    /// Records the number of services that the cluster's peer keeps ready, because most of them became unready at once.
    pub fn set_held_by_peer(&mut self, cluster: ClusterId, count: usize) {
        self.0[cluster.index()].held_by_peer = count;
    }

    /// Returns the number of a cluster's unready services that count as ready, according to the index or the cluster's
    /// peer.
    pub fn held_readiness(&self, cluster: ClusterId, index: &Index) -> usize {
        index.held_readiness(cluster).max(self.get(cluster).held_by_peer)
    }

    /// Updates the flag that ranks a cluster last in answers because most of its services became unready at once.
    /// Reports whether the flag has changed.
    pub fn check_held_readiness(&mut self, cluster: ClusterId, index: &Index, publisher: &mut Publisher) -> bool {
        let held = self.held_readiness(cluster, index);
        let is_unready = held > 0;
        let state = &mut self.0[cluster.index()];
        if state.is_mass_unready == is_unready {
            return false;
        }
        state.is_mass_unready = is_unready;
        publisher.set_mass_unready(cluster, is_unready);
        let name = &publisher.config().cluster(cluster).name;
        if is_unready {
            warn!(
                cluster = %name,
                services = held,
                "most services became unready within 60 s, keeping this cluster's addresses in the answers but \
                 listing them last"
            );
        } else {
            info!(
                cluster = %name,
                "cluster is no longer listed last, and its unready services are omitted from answers again"
            );
        }
        true
    }

    /// Returns when a cluster has to list its objects again, to confirm a postponed mass deletion.
    pub fn next_relist(&self, index: &Index) -> Option<Moment> {
        index.held_deletions().iter().map(|held| self.get(held.cluster).next_relist(held)).min()
    }

    /// Asks clusters to list their objects again, if that is due. The list confirms or cancels postponed mass deletions.
    pub fn request_relists(&mut self, now: Moment, index: &Index, config: &Config, actions: &mut Vec<Action>) {
        let held_deletions = index.held_deletions();
        // Mass deletions that were confirmed or cancelled need no further list.
        for (id, state) in (0..).map(ClusterId).zip(&mut self.0) {
            state
                .last_relists
                .retain(|kind, _| held_deletions.iter().any(|held| held.cluster == id && held.kind == *kind));
        }
        for held in held_deletions {
            // A mass deletion without an entry is new, and is reported once.
            if let Entry::Vacant(new) = self.0[held.cluster.index()].last_relists.entry(held.kind) {
                new.insert(now);
                warn!(
                    cluster = %config.cluster(held.cluster).name,
                    kind = held.kind.label(),
                    held = held.count,
                    "more than half of the objects deleted within 60 s, still using them until a new list from \
                     the API server confirms the deletions"
                );
            }
            let state = &mut self.0[held.cluster.index()];
            if now >= state.next_relist(&held) {
                state.last_relists.insert(held.kind, now);
                actions.push(Action::Relist(held.cluster));
            }
        }
    }

    /// Changes from the configuration `old` to `config`, and moves the clusters' objects from `old_index` to the empty
    /// `index`. Clusters keep their state by name, because their IDs can change.
    pub fn reconfigure(
        &mut self,
        old: &Config,
        config: &Config,
        old_index: &mut Index,
        index: &mut Index,
        now: Moment,
    ) {
        let mut states = Vec::with_capacity(config.clusters.len());
        for (id, _) in config.clusters_with_ids() {
            states.push(self.move_cluster(id, old, config, old_index, index, now));
        }
        self.0 = states;
    }

    /// Carries a cluster's state over to the new `config`, in which it has this `id`, and returns that state. Its objects
    /// move to the new `index`, unless `config` excludes some of them; then none move.
    fn move_cluster(
        &mut self,
        id: ClusterId,
        old: &Config,
        config: &Config,
        old_index: &mut Index,
        index: &mut Index,
        now: Moment,
    ) -> TrackedCluster {
        let cluster = config.cluster(id);
        let mut state = TrackedCluster::default();
        if let Some((old_id, old_cluster)) = old.find_cluster(&cluster.name) {
            state = std::mem::take(&mut self.0[old_id.index()]);
            // The source may have changed, for example the address of the API server. Its first list corrects the
            // differences.
            if ClusterScope::new(old_cluster).is_within(&ClusterScope::new(cluster)) {
                index.adopt(id, old_index, old_id);
                if config.limits.endpoints_per_service < old.limits.endpoints_per_service {
                    index.remove_excess_endpoints(id, now);
                }
            } else {
                state.last_relists.clear();
            }
        } else {
            // Clusters of the first list of Secrets are not late: an earlier process may have answered for them.
            state.is_late_registration = old.cluster_secrets.as_ref().is_some_and(|secrets| secrets.listed);
        }
        state.is_late_registration &= cluster.is_registered();
        state.is_synced = index.is_synced(id);
        if cluster.source.peer().is_none() {
            state.held_by_peer = 0;
        }
        state.is_mass_unready = index.held_readiness(id) > 0 || state.held_by_peer > 0;
        let kinds = cluster.kinds();
        state.restored_kinds.retain(|kind| state.is_synced && kinds.contains(kind));
        state
    }
}

/// Reports whether snapshots follow the objects of a kind. Loads, health votes and ACME challenges expire too soon for that.
/// Snapshots do contain autoscalers, but a changed one causes no new snapshot.
pub(super) fn is_in_snapshots(kind: ObjectKind) -> bool {
    !kind.is_load() && !kind.is_vote() && kind != ObjectKind::AcmeUpdates
}
