//! Order in which changed services are written to the table. The work is done in short turns, so that a change of one
//! service does not wait for a list of a million services.

use std::collections::BTreeSet;

use super::backlog::Backlog;
use super::notes::{NoteLog, Notes};
use crate::model::{ClusterId, FederatedKey};
use crate::table::Publisher;

/// Maximum number of services whose table entries one `Event::Compile` rebuilds from `batch`, and also from `backlog`.
pub(super) const SERVICES_PER_TURN: usize = 256;

/// Urgency of the remaining work on the record table, which tells the caller when to send the next `Event::Compile`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PendingWork {
    /// The table entries of a few changed services are outdated. Rebuild them before passing further cluster updates.
    Batch,
    /// Many table entries are outdated, as after a cluster's first sync. Rebuild them whenever no other event waits.
    Backlog,
    /// Only cleanup is left: the answers are already correct, so the caller may pause between compilation steps.
    Cleanup,
}

/// Changed services whose entries in the record table still have to be rebuilt (compiled), and the work that follows.
#[derive(Default)]
pub(super) struct Compilation {
    /// Services changed by small updates. Their table entries are rebuilt before those of the services in `backlog`.
    pub batch: Vec<FederatedKey>,
    /// Candidate sets whose gateways or clusters have changed. They never wait in `backlog`, because each stands for many names.
    pub sets: BTreeSet<FederatedKey>,
    /// Clusters that count as synced as soon as the table entries of all services in `batch` are rebuilt.
    pub synced_by_batch: Vec<ClusterId>,
    pub backlog: Backlog,
    /// Clusters in which most Services were deleted. Answers omit the deleted ones at once, while the record table is still
    /// being updated.
    pub shrunken_clusters: BTreeSet<ClusterId>,
    /// Clusters whose snapshots on disk have become outdated since the last step of rebuilding table entries.
    pub dirty_clusters: BTreeSet<ClusterId>,
    /// True if much memory was freed. The allocator returns it to the operating system once `backlog` is empty.
    pub trim_memory: bool,
    pub notes: Notes,
    pub note_log: NoteLog,
}

impl Compilation {
    /// Returns how urgently entries of the record table have to be rebuilt; `None` if the table contains all changes.
    pub fn pending_work(&self) -> Option<PendingWork> {
        let Compilation { batch, sets, synced_by_batch, backlog, shrunken_clusters, .. } = self;
        if !batch.is_empty() || !sets.is_empty() || !synced_by_batch.is_empty() {
            Some(PendingWork::Batch)
        } else if backlog.len() > shrunken_clusters.len() {
            // Each shrunken cluster has one list in the backlog that changes no answer. Any further list does.
            Some(PendingWork::Backlog)
        } else {
            (!backlog.is_empty()).then_some(PendingWork::Cleanup)
        }
    }

    /// Schedules a rebuild of the services' table entries. After that, the cluster `synced` is marked as synced.
    pub fn queue_services(
        &mut self,
        mut services: Vec<FederatedKey>,
        synced: Option<ClusterId>,
        publisher: &mut Publisher,
    ) {
        // Candidate sets have a queue of their own.
        self.sets.extend(services.extract_if(.., |key| key.set_number().is_some()));
        if services.len() > SERVICES_PER_TURN {
            publisher.reserve(services.len());
            self.backlog.add(services, synced);
        } else {
            self.batch.extend(services);
            self.synced_by_batch.extend(synced);
        }
    }

    /// Schedules a rebuild of all candidate sets.
    pub fn queue_all_sets(&mut self, publisher: &Publisher) {
        self.sets.extend(publisher.sets().map(|set| set.key.clone()));
    }
}
