//! Writes to the record table: rebuilds of the queued services, and changes that need no rebuild.

use super::compilation::{Compilation, SERVICES_PER_TURN};
use super::overrides::Overrides;
use crate::index::{Index, IndexChanges};
use crate::model::{Category, ClusterId, FederatedKey, Moment};
use crate::pacing::{paced, sorted_unique_paced, yield_if_due};
use crate::table::{MAX_SURVIVING_SERVICES, Publisher};

/// Writer that brings services from the index, through the overrides, into the record table. It borrows these parts of
/// [`Control`](super::Control) for one step, and causes no actions.
pub(super) struct TableUpdater<'a> {
    /// Queues of the services whose table entries are outdated.
    pub compilation: &'a mut Compilation,
    pub index: &'a Index,
    pub overrides: &'a mut Overrides,
    pub publisher: &'a mut Publisher,
    pub now: Moment,
}

impl TableUpdater<'_> {
    /// Rebuilds the table entries of a limited number of the services that small updates have changed, and of candidate
    /// sets.
    pub fn compile_batch(&mut self) {
        let batch = &mut self.compilation.batch;
        batch.sort();
        batch.dedup();
        let services = batch.split_off(batch.len().saturating_sub(SERVICES_PER_TURN));
        self.compile(&services);
        for _ in 0..SERVICES_PER_TURN {
            let Some(set) = self.compilation.sets.pop_first() else { break };
            self.compile_set(&set);
        }
    }

    /// Rebuilds the table entries of a limited number of the services that long lists have changed. Returns the
    /// clusters whose first sync is now completely in the table. Call it only if the batch is empty.
    pub fn compile_backlog(&mut self) -> Vec<ClusterId> {
        let services = self.compilation.backlog.next_services(SERVICES_PER_TURN).to_vec();
        self.compile(&services);
        let mut synced = std::mem::take(&mut self.compilation.synced_by_batch);
        synced.extend(self.compilation.backlog.finished());
        synced
    }

    /// Updates the answers for all names of a candidate set by compiling one of them. The other names are queued only
    /// if the state that each name stores for itself has changed, or if the compiled name has left the set.
    fn compile_set(&mut self, set: &FederatedKey) {
        let Some(member) = self.publisher.members(set).next() else { return };
        self.compile(std::slice::from_ref(&member));
        let has_left = self.publisher.set_of(&member).is_none_or(|current| current.key != *set);
        let is_outdated = self.overrides.outdated_sets.remove(set);
        // `signpost publish` writes one object for each name.
        if is_outdated || has_left || self.publisher.config().is_publishing {
            let others = paced(self.publisher.members(set)).filter(|name| *name != member);
            self.queue_services(sorted_unique_paced(others.collect()));
        }
    }

    /// Writes the current state of services to the table.
    fn compile(&mut self, services: &[FederatedKey]) {
        self.index.services(services, |key, service| {
            let notes = self.overrides.publish(self.publisher, self.index, key, service, self.now);
            let new_notes = self.compilation.notes.set(key, notes);
            if let Some(service) = service {
                self.compilation.note_log.write(self.publisher.config(), service, &new_notes, self.now);
            }
            yield_if_due();
        });
    }

    /// Writes the readiness changes in `changes` directly to the record table. Returns the changes that need a rebuild of
    /// their table entries instead.
    ///
    /// A large number of readiness changes is left to the rebuild, so that other updates do not wait. The same applies
    /// during a drain, when readiness decides whether answers fall back to a drained cluster, and with
    /// `returnAfter`, when it starts a wait.
    pub fn set_ready(&mut self, cluster: ClusterId, mut changes: IndexChanges) -> IndexChanges {
        let Overrides { directives, waits, .. } = &*self.overrides;
        if changes.readiness.len() > SERVICES_PER_TURN || directives.has_drains() || waits.is_enabled() {
            return changes.merge_readiness();
        }
        if !changes.readiness.is_empty() {
            self.queue_services(self.overrides.target_users.affected_by(&changes));
        }
        for (key, ready) in changes.readiness.drain(..) {
            self.publisher.set_ready(&key.into(), cluster, ready);
        }
        changes
    }

    /// Hides the services that a cluster has lost in a mass deletion, without waiting for their table entries to be
    /// rebuilt. It gives the table the short list of the cluster's remaining services; answers omit the cluster for all
    /// others.
    pub fn set_surviving_services(&mut self, cluster: ClusterId, changes: &IndexChanges) {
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

    /// Schedules a rebuild of the services' table entries.
    fn queue_services(&mut self, services: Vec<FederatedKey>) {
        self.compilation.queue_services(services, None, self.publisher);
    }
}
