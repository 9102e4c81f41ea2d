//! State of whole clusters: synced, restored from a snapshot, unresponsive, or with mass losses.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;

use crate::index::{HeldDeletions, ObjectKind};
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
    pub(super) fn next_relist(&self, held: &HeldDeletions) -> Moment {
        match self.last_relists.get(&held.kind) {
            Some(&last) if last >= held.relist_at => last + RELIST_INTERVAL,
            Some(_) | None => held.relist_at,
        }
    }
}

/// Reports whether snapshots contain the objects of a kind. Loads and votes are outdated too soon.
pub(super) fn is_in_snapshots(kind: ObjectKind) -> bool {
    !kind.is_load() && !kind.is_vote()
}
