//! Order in which changed services are written to the table. The work is done in short turns, so that a change of one
//! service does not wait for a list of a million services.

use std::collections::BTreeSet;

use super::backlog::Backlog;
use super::notes::{NoteLog, Notes};
use crate::model::{ClusterId, FederatedKey};

/// Maximum number of services that one turn takes from each queue.
pub(super) const SERVICES_PER_TURN: usize = 256;

/// Urgency of the next [`Event::Compile`](super::Event::Compile).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PendingWork {
    /// Changes of single services are left. Compile them before further updates are passed.
    Batch,
    /// Long lists are left. Compile them whenever no other event waits.
    Backlog,
    /// The answers are already correct, so there can be pauses between the turns.
    Cleanup,
}

/// Services that wait for compilation, and the work that follows it.
#[derive(Default)]
pub(super) struct Compilation {
    /// Services of short updates.
    pub batch: Vec<FederatedKey>,
    /// Clusters that are synced once the batch is compiled.
    pub synced_by_batch: Vec<ClusterId>,
    pub backlog: Backlog,
    /// Clusters that lost most of their services while the backlog still contains some of these services.
    pub shrunken_clusters: BTreeSet<ClusterId>,
    /// Clusters whose snapshots have become outdated since the last turn.
    pub dirty_clusters: BTreeSet<ClusterId>,
    /// True after much memory was freed. It goes back to the system once the backlog is empty.
    pub trim_memory: bool,
    pub notes: Notes,
    pub note_log: NoteLog,
}

impl Compilation {
    /// Returns `None` if the table contains all changes.
    pub fn pending_work(&self) -> Option<PendingWork> {
        let Compilation { batch, synced_by_batch, backlog, shrunken_clusters, .. } = self;
        if !batch.is_empty() || !synced_by_batch.is_empty() {
            Some(PendingWork::Batch)
        } else if backlog.len() > shrunken_clusters.len() {
            Some(PendingWork::Backlog)
        } else {
            (!backlog.is_empty()).then_some(PendingWork::Cleanup)
        }
    }
}
