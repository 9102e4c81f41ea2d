//! State of whole clusters: synced, restored from a snapshot, unresponsive, or with mass losses.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use jiff::Timestamp;
use tracing::{info, warn};

use super::{Action, ChangeKind, Control, RestoredCluster};
use crate::health::HealthMemory;
use crate::index::{HeldDeletions, IndexChanges, ObjectKind, Update};
use crate::model::{ClusterId, Moment};
use crate::table::Publisher;

/// Time without an event or bookmark after which a cluster is unresponsive. API servers send a bookmark at
/// least every 25 s, and a watch restarts after 35 s without one. The rest is sufficient for a second
/// attempt.
pub(super) const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(60);
/// Time between two requested lists that may confirm held deletions.
const RELIST_INTERVAL: Duration = Duration::from_secs(30);

/// State of a cluster besides its objects.
#[derive(Debug, Default)]
pub struct TrackedCluster {
    /// True once the table contains all services of the cluster's first lists, or of its snapshot.
    pub is_synced: bool,
    /// True after 60 s without an event or bookmark. Answers then prefer other clusters at the same distance.
    pub is_unresponsive: bool,
    /// True after most services became unready at once. Usually, the cluster's control plane lost its nodes, and their pods
    /// still serve. The index keeps such services ready, and answers list the cluster behind all others.
    pub is_mass_unready: bool,
    /// True if the cluster was registered after the first list of Secrets. Unknown names are not SERVFAIL while such a
    /// cluster is not synced, because no client knew it before.
    pub(super) is_late_registration: bool,
    /// Kinds whose objects still come from a snapshot.
    pub(super) restored_kinds: Vec<ObjectKind>,
    pub(super) snapshot_written: Timestamp,
    /// Time at which the cluster becomes unresponsive without a contact of this process; `None`:
    /// [`UNRESPONSIVE_AFTER`] from the start.
    pub(super) contact_deadline: Option<Moment>,
    /// Times of the last requested lists that may confirm held deletions.
    pub(super) last_relists: BTreeMap<ObjectKind, Moment>,
}

impl TrackedCluster {
    /// Returns the time of the snapshot, as long as any of its objects are in use.
    pub fn snapshot_time(&self) -> Option<Timestamp> {
        (!self.restored_kinds.is_empty()).then_some(self.snapshot_written)
    }

    /// Returns the time from which the cluster is unresponsive, unless there is another contact.
    pub(super) fn unresponsive_from(&self, last_contact: Option<Moment>) -> Moment {
        let deadline = last_contact.map(|at| at + UNRESPONSIVE_AFTER).or(self.contact_deadline);
        deadline.unwrap_or(Moment(UNRESPONSIVE_AFTER))
    }

    /// Writes the state that affects the rank of the cluster to the table.
    pub(super) fn apply_to(&self, cluster: ClusterId, table: &mut Publisher) {
        table.set_from_snapshot(cluster, self.snapshot_time().is_some());
        table.set_unresponsive(cluster, self.is_unresponsive);
        table.set_mass_unready(cluster, self.is_mass_unready);
    }

    /// Returns the time of the next list that may confirm held deletions: the first one as soon as it may
    /// confirm them, and further ones every [`RELIST_INTERVAL`].
    fn next_relist(&self, held: &HeldDeletions) -> Moment {
        match self.last_relists.get(&held.kind) {
            Some(&last) if last >= held.relist_at => last + RELIST_INTERVAL,
            Some(_) | None => held.relist_at,
        }
    }
}

impl Control {
    /// Marks a cluster as synced if the index has all its objects. Call it only after its services are in the table,
    /// because unknown names can then become NXDOMAIN.
    pub(super) fn publish_sync_state(&mut self, cluster: ClusterId) {
        if self.index.is_synced(cluster) {
            self.clusters[cluster.index()].is_synced = true;
            self.publisher.set_synced(cluster);
        }
    }

    pub(super) fn restore(&mut self, cluster: ClusterId, snapshot: RestoredCluster) {
        let RestoredCluster { written, objects, overdue, directive_namespaces, reached_endpoints } = snapshot;
        self.restore_health(HealthMemory::of_reached(self.cluster_name(cluster).clone(), reached_endpoints), self.now);
        let mut kinds = self.config().cluster(cluster).kinds();
        kinds.retain(|kind| is_in_snapshots(*kind));
        let (directives, objects) = objects.into_iter().partition(|object| object.kind() == ObjectKind::Directive);
        // Directives are only used if the source will update them.
        let directives = if kinds.contains(&ObjectKind::Directive) { directives } else { Vec::new() };
        let state = &mut self.clusters[cluster.index()];
        (state.restored_kinds, state.snapshot_written) = (kinds, written);
        self.publisher.set_from_snapshot(cluster, true);
        self.apply_directive(
            cluster,
            Update::Reset { kind: ObjectKind::Directive, objects: directives, keep: Vec::new() },
        );
        self.overrides.directives.restore_namespaces(cluster, directive_namespaces);
        for changes in self.index.restore(cluster, objects, &overdue, self.now) {
            self.queue_changes(IndexChanges { synced: None, ..changes });
        }
        self.compile_all();
        self.publish_sync_state(cluster);
        self.actions.push(Action::ReportSynced);
        let (services, slices) = self.index.counts(cluster);
        info!(cluster = %self.cluster_name(cluster), services, slices, %written, "restored from snapshot");
    }

    /// Records that the cluster's source has listed a kind. The list of the last kind ends the use of a snapshot.
    pub(super) fn set_listed(&mut self, cluster: ClusterId, kind: ObjectKind) {
        let restored = &mut self.clusters[cluster.index()].restored_kinds;
        let is_last = *restored == [kind];
        restored.retain(|other| *other != kind);
        if is_last {
            self.publisher.set_from_snapshot(cluster, false);
            info!(cluster = %self.cluster_name(cluster), "all objects listed, data from the snapshot no longer used");
        }
    }

    /// Updates the rank of a cluster according to its last contact. Before the first one, the time counts from the start.
    pub(super) fn check_responsiveness(&mut self, cluster: ClusterId, last_contact: Option<Moment>) {
        // An unsynced cluster has no state to distrust.
        let is_unresponsive = self.now >= self.cluster(cluster).unresponsive_from(last_contact)
            && self.index.is_synced(cluster)
            && self.config().cluster(cluster).is_watched();
        if std::mem::replace(&mut self.clusters[cluster.index()].is_unresponsive, is_unresponsive) == is_unresponsive {
            return;
        }
        self.publisher.set_unresponsive(cluster, is_unresponsive);
        let name = self.cluster_name(cluster);
        let change = if is_unresponsive {
            warn!(cluster = %name, "API server unresponsive for 60 s, preferring equally near clusters");
            "is unresponsive: equally near clusters are preferred"
        } else {
            info!(cluster = %name, "API server responsive again");
            "is responsive again"
        };
        self.notify(ChangeKind::Cluster, cluster, None, change);
    }

    /// Updates the rank of a cluster after a change of its objects.
    pub(super) fn check_held_readiness(&mut self, cluster: ClusterId) {
        let held = self.index.held_readiness(cluster);
        let is_unready = held > 0;
        if std::mem::replace(&mut self.clusters[cluster.index()].is_mass_unready, is_unready) == is_unready {
            return;
        }
        self.publisher.set_mass_unready(cluster, is_unready);
        let name = self.cluster_name(cluster);
        let change = if is_unready {
            warn!(
                cluster = %name,
                services = held,
                "most services unready within 60 s, keeping them in answers behind all other clusters"
            );
            "lost most ready services at once: they stay in the answers, behind all other clusters"
        } else {
            info!(cluster = %name, "mass loss of readiness ended, unready services are omitted again");
            "has its normal rank again, and unready services are omitted"
        };
        self.notify(ChangeKind::Cluster, cluster, None, change);
    }

    pub(super) fn next_relist(&self) -> Option<Moment> {
        self.index.held_deletions().iter().map(|held| self.cluster(held.cluster).next_relist(held)).min()
    }

    /// Requests a new list for each kind with held deletions, when one is due.
    pub(super) fn request_relists(&mut self) {
        let all = self.index.held_deletions();
        for (id, state) in (0..).map(ClusterId).zip(&mut self.clusters) {
            state.last_relists.retain(|kind, _| all.iter().any(|held| (held.cluster, held.kind) == (id, *kind)));
        }
        for held in all {
            if let Entry::Vacant(new) = self.clusters[held.cluster.index()].last_relists.entry(held.kind) {
                new.insert(self.now);
                let text =
                    format!("{} deletions of {} are held until a list confirms them", held.count, held.kind.name());
                self.notify(ChangeKind::Cluster, held.cluster, None, text);
                warn!(
                    cluster = %self.cluster_name(held.cluster),
                    kind = held.kind.label(),
                    held = held.count,
                    "more than half of the objects deleted within 60 s, holding deletions until a list confirms them"
                );
            }
            let state = &mut self.clusters[held.cluster.index()];
            if self.now >= state.next_relist(&held) {
                state.last_relists.insert(held.kind, self.now);
                self.actions.push(Action::Relist(held.cluster));
            }
        }
    }
}

/// Reports whether snapshots contain the objects of a kind. Loads and votes are outdated too soon.
pub(super) fn is_in_snapshots(kind: ObjectKind) -> bool {
    !kind.is_load() && !kind.is_vote()
}
