//! State of whole clusters: synced, restored from a snapshot, unresponsive, or with mass losses.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;

use crate::index::{HeldDeletions, ObjectKind};
use crate::model::{ClusterId, Moment};
use crate::table::Publisher;

/// Time without a watch event or bookmark after which a cluster counts as unresponsive. API servers send a bookmark at
/// least every 25 s, and a watch restarts after 35 s without one. The remaining 25 s leave time for the restarted watch to
/// deliver one.
pub(super) const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(60);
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
    pub(super) held_by_peer: usize,
    /// True if a Secret added this cluster at run time, after the first list of Secrets. Unknown names then get NXDOMAIN
    /// instead of SERVFAIL while the cluster is still loading, because no client can depend on its names yet.
    pub(super) is_late_registration: bool,
    /// Kinds whose objects were restored from the snapshot on disk and have not been listed from the cluster yet.
    pub(super) restored_kinds: Vec<ObjectKind>,
    pub(super) snapshot_written: Timestamp,
    /// Time of the last list request for each kind whose mass deletion awaits confirmation by a new list.
    pub(super) last_relists: BTreeMap<ObjectKind, Moment>,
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
    pub(super) fn next_relist(&self, held: &HeldDeletions) -> Moment {
        match self.last_relists.get(&held.kind) {
            Some(&last) if last >= held.relist_at => last + RELIST_INTERVAL,
            Some(_) | None => held.relist_at,
        }
    }
}

/// Reports whether snapshots contain the objects of a kind. Load reports, health votes and ACME challenges expire too soon for that.
pub(super) fn is_in_snapshots(kind: ObjectKind) -> bool {
    !kind.is_load() && !kind.is_vote() && kind != ObjectKind::AcmeUpdates
}
