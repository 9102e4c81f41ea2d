//! Order in which changed services are written to the table. The work is done in short turns, so that a change of one
//! service does not wait for a list of a million services.

use std::collections::BTreeSet;

use tracing::info;

use super::backlog::Backlog;
use super::notes::NoteLog;
use super::{Action, ChangeKind, Control, Notes};
use crate::index::IndexChanges;
use crate::model::{Category, ClusterId, FederatedKey, Moment};
use crate::pacing::yield_if_due;
use crate::table::MAX_SURVIVING_SERVICES;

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
    batch: Vec<FederatedKey>,
    /// Clusters that are synced once the batch is compiled.
    synced_by_batch: Vec<ClusterId>,
    backlog: Backlog,
    /// Clusters that lost most of their services while the backlog still contains some of these services.
    shrunken_clusters: BTreeSet<ClusterId>,
    /// Clusters whose snapshots have become outdated since the last turn.
    pub dirty_clusters: BTreeSet<ClusterId>,
    /// True after much memory was freed. It goes back to the system once the backlog is empty.
    pub trim_memory: bool,
    pub notes: Notes,
    pub note_log: NoteLog,
}

impl Control {
    /// Returns `None` if the table contains all changes.
    pub fn pending_work(&self) -> Option<PendingWork> {
        let Compilation { batch, synced_by_batch, backlog, shrunken_clusters, .. } = &self.compilation;
        if !batch.is_empty() || !synced_by_batch.is_empty() {
            Some(PendingWork::Batch)
        } else if backlog.len() > shrunken_clusters.len() {
            Some(PendingWork::Backlog)
        } else {
            (!backlog.is_empty()).then_some(PendingWork::Cleanup)
        }
    }

    /// Queues services for compilation. `synced` is a cluster that is synced once they are compiled.
    pub(super) fn queue_services(&mut self, services: Vec<FederatedKey>, synced: Option<ClusterId>) {
        if services.len() > SERVICES_PER_TURN {
            self.publisher.reserve(services.len());
            self.compilation.backlog.add(services, synced);
        } else {
            self.compilation.batch.extend(services);
            self.compilation.synced_by_batch.extend(synced);
        }
    }

    pub(super) fn compile_all(&mut self) {
        while self.pending_work().is_some() {
            self.compile_turn();
        }
    }

    /// Compiles a part of the batch. If that completes the batch, a part of the backlog follows.
    pub(super) fn compile_turn(&mut self) {
        let Compilation { batch, dirty_clusters, .. } = &mut self.compilation;
        self.actions.extend(std::mem::take(dirty_clusters).into_iter().map(Action::SaveSnapshot));
        batch.sort();
        batch.dedup();
        let services = batch.split_off(batch.len().saturating_sub(SERVICES_PER_TURN));
        self.compile(&services);
        if !self.compilation.batch.is_empty() {
            return;
        }
        let services = self.compilation.backlog.next_services(SERVICES_PER_TURN).to_vec();
        self.compile(&services);
        let mut synced = std::mem::take(&mut self.compilation.synced_by_batch);
        synced.extend(self.compilation.backlog.finished());
        if !synced.is_empty() {
            synced.into_iter().for_each(|cluster| self.finish_sync(cluster));
            self.actions.push(Action::ReportSynced);
            self.forget_hostnames();
        }
        if self.compilation.backlog.is_empty() {
            for cluster in std::mem::take(&mut self.compilation.shrunken_clusters) {
                self.publisher.set_surviving_services(cluster, None);
            }
            if std::mem::take(&mut self.compilation.trim_memory) {
                self.actions.push(Action::TrimMemory);
            }
        }
    }

    /// Writes the current state of services to the table.
    fn compile(&mut self, services: &[FederatedKey]) {
        self.index.services(services, |key, service| {
            let notes = self.overrides.publish(&mut self.publisher, key, service, self.now);
            let new = self.compilation.notes.set(key, notes);
            if let Some(service) = service {
                self.compilation.note_log.write(self.publisher.config(), service, &new, self.now);
            }
            yield_if_due();
        });
        // A long list can compile a host name before its Service.
        for (cluster, service) in self.overrides.changed_annotations.drain(..) {
            self.compilation.batch.extend(self.index.hosts_of_service(cluster, &service).map(FederatedKey::Host));
        }
    }

    /// Writes the remaining services of a cluster that lost most of them to the table. Answers are then
    /// correct before all lost services are compiled. Some usually remain, such as the API server's own Service.
    pub(super) fn set_surviving_services(&mut self, cluster: ClusterId, changes: &IndexChanges) {
        let (services, _) = self.index.counts(cluster);
        // The list cannot contain host names.
        let is_too_long = services > MAX_SURVIVING_SERVICES || self.index.has_routes(cluster);
        if changes.services.len() <= SERVICES_PER_TURN || is_too_long {
            return;
        }
        // While exports conflict, a record contains only the winner. The loser may have to replace it now.
        let conflicts = self.compilation.notes.select(|category| category == Category::ExportConflict);
        let mut conflicting: Vec<FederatedKey> = conflicts.map(|(key, _)| key.clone()).collect();
        conflicting.dedup();
        if conflicting.len() <= SERVICES_PER_TURN {
            self.compile(&conflicting);
            self.publisher.set_surviving_services(cluster, Some(self.index.services_in(cluster)));
            self.compilation.shrunken_clusters.insert(cluster);
        }
    }

    /// Removes the hostnames of services that no cluster has any more, for example after a cluster was removed.
    pub(super) fn forget_hostnames(&mut self) {
        // The services of an unsynced cluster may return, and the addresses of their hostnames are still useful.
        if !self.clusters.iter().all(|cluster| cluster.is_synced) {
            return;
        }
        let services: Vec<FederatedKey> = self.overrides.hostnames.services().cloned().collect();
        let mut gone = Vec::new();
        self.index.services(&services, |key, service| gone.extend(service.is_none().then_some(key)));
        gone.into_iter().for_each(|key| self.overrides.hostnames.set_hostnames(key, &[], Moment::default()));
    }

    fn finish_sync(&mut self, cluster: ClusterId) {
        self.publish_sync_state(cluster);
        let (services, slices) = self.index.counts(cluster);
        let text = format!("is synced: {services} services, {slices} EndpointSlices");
        self.notify(ChangeKind::Cluster, cluster, None, text);
        info!(cluster = %self.cluster_name(cluster), services, slices, "synced");
    }
}
