//! Finds and records the clusters that have the data of each stateful object.
//!
//! State is created only in a cluster that its [`DataRecord`] names. The first record follows a search of the members, so an
//! existing database is not started a second time elsewhere. From then on, the [layout](crate::layout) keeps the object there.

use super::Controller;
use super::cluster::MemberState;
use super::failed::MAX_SILENT_FAILURES;
use super::step::{MemberCopy, Step};
use crate::annotations::{DataRecord, START_EMPTY_ANNOTATION};
use crate::federated::FederatedObject;
use crate::layout::Assignment;
use crate::model::{Kind, ObjectRef};
use crate::report::DATA_LOST;
use crate::request::{MemberRequest, Presence};

impl Controller {
    /// Returns the clusters of `federated`, if it has any and needs a [`DataRecord`].
    fn data_assignment<'a>(&'a self, federated: &'a FederatedObject) -> Option<Assignment<'a>> {
        let needs_record = federated.is_stateful || federated.key.kind == Kind::Namespace && self.adopts(federated);
        if !needs_record {
            return None;
        }
        self.assignment(federated).ok().filter(|assignment| !assignment.clusters.is_empty())
    }

    /// Reports whether the search includes the member `name`. State can also be in a member that is not selected, if
    /// its namespace has been there or if it is adopted.
    fn is_searched(&self, federated: &FederatedObject, assignment: &Assignment, name: &str) -> bool {
        if assignment.maintains(name) {
            return true;
        }
        let cluster = &self.clusters[name];
        federated.is_stateful && (self.adopts(federated) || has_namespace(cluster, &federated.key.namespace))
    }

    /// Reports whether the search must wait for members that do not answer: the user has said that the object exists.
    fn must_be_found(&self, federated: &FederatedObject, assignment: &Assignment) -> bool {
        let is_confirmed = assignment.clusters.iter().all(|name| self.may_start_empty(federated, name));
        federated.is_stateful && self.adopts(federated) && !is_confirmed
    }

    fn may_start_empty(&self, federated: &FederatedObject, value: &str) -> bool {
        self.layouts.get(&federated.key.namespace).is_some_and(|layout| layout.may_start_empty(federated, value))
    }

    /// Returns the step in the member `name` while the members are searched for the data of `federated`.
    pub(super) fn search_step(&self, name: &str, federated: &FederatedObject) -> Option<Step> {
        if federated.data.is_some() {
            return None;
        }
        let assignment = &self.data_assignment(federated)?;
        let cluster = &self.clusters[name];
        if !self.is_searched(federated, assignment, name) || presence(cluster, federated).is_some() {
            return Some(Step::Wait);
        }
        if !cluster.is_reachable && self.must_be_found(federated, assignment) {
            let message = format!(
                "the cluster is unreachable, and may have the object to adopt; to go on without this cluster, set \
                 {START_EMPTY_ANNOTATION}: {}",
                assignment.clusters.join(",")
            );
            return Some(Step::problem("ConfirmationNeeded", message));
        }
        Some(find_data(federated))
    }

    /// Returns the [`DataRecord`] to write to the object, or `None` if the record stays or is not known yet.
    pub(super) fn new_data_record(&self, federated: &FederatedObject) -> Option<DataRecord> {
        let old = federated.data.as_ref();
        let assignment = &self.data_assignment(federated)?;
        if old.is_some() && !federated.is_data_stored {
            // A client has removed the annotation, so it is written again.
            return old.cloned();
        }

        let mut names = if old.is_none() { self.search_result(federated, assignment)? } else { Vec::new() };
        if names.is_empty() && federated.is_stateful {
            // After the first search, or if that finds nothing, the record follows the layout.
            names = assignment.clusters.iter().map(|name| &**name).collect();
        } else if old.is_some() {
            // The record of a Namespace keeps the result of its search.
            return None;
        }
        let copies = names.into_iter().map(|name| (name.to_owned(), self.uid_with_data(federated, name))).collect();
        let record = DataRecord { uid: federated.uid.to_string(), copies };
        (old != Some(&record)).then_some(record)
    }

    /// Returns the UID of the copy that has the data of `federated` in the member `name`, or else the recorded one.
    fn uid_with_data(&self, federated: &FederatedObject, name: &str) -> Option<String> {
        match self.clusters.get(name).and_then(|cluster| cluster.copy_of(federated)) {
            Some(copy) if copy.has_data => Some(copy.uid.to_string()),
            Some(_) | None => federated.data.as_ref()?.copies.get(name)?.clone(),
        }
    }

    /// Returns the members that have the current data of `federated`, or `None` while the search goes on.
    fn search_result(&self, federated: &FederatedObject, assignment: &Assignment) -> Option<Vec<&str>> {
        // A namespace in which the federation already runs workloads keeps its home, even during a failover.
        let mut copies = self.clusters.values().flat_map(|cluster| cluster.objects_in(&federated.key.name));
        if federated.key.kind == Kind::Namespace && copies.any(|copy| copy.key.kind.is_workload()) {
            return Some(Vec::new());
        }

        let mut results = Vec::new();
        let mut is_complete = true;
        for (name, cluster) in self.clusters.iter().filter(|(name, _)| self.is_searched(federated, assignment, name)) {
            let failure = cluster.progress.get(&federated.key).and_then(|progress| progress.failure.as_ref());
            let has_failed =
                failure.is_some_and(|failure| failure.problem.is_some() || failure.attempts > MAX_SILENT_FAILURES);
            match presence(cluster, federated) {
                Some(found) => results.push((found, &**name)),
                None if has_failed || !cluster.is_reachable => is_complete = false,
                None => return None,
            }
        }
        if !is_complete && self.must_be_found(federated, assignment) {
            return None;
        }

        let best = results.iter().map(|(found, _)| *found).max().unwrap_or_default();
        if best == Presence::default() || defect!(DataNotSearched) {
            return Some(Vec::new());
        }
        Some(results.into_iter().filter(|(found, _)| *found == best).map(|(_, name)| name).collect())
    }

    /// Returns the step that takes the place of the creation of `copy`, if that would start state empty without permission.
    pub(super) fn empty_start_step(&self, copy: &MemberCopy) -> Option<Step> {
        if !copy.federated.is_stateful {
            return None;
        }
        let record = copy.federated.data.as_ref()?;
        // The record must name this cluster before the copy is created.
        let Some(recorded_uid) = record.copies.get(copy.name) else { return Some(Step::Wait) };
        // A UID shows that an earlier copy had data.
        let lost = recorded_uid.as_ref()?;
        if self.may_start_empty(copy.federated, lost) {
            return None;
        }

        // The claims of a StatefulSet may have outlived it, or a backup may have been restored.
        let Some(found) = copy.progress.and_then(|progress| progress.presence) else {
            return Some(find_data(copy.federated));
        };
        let message = format!(
            "the copy with the data is gone; restore it from a backup, or accept an empty one with the annotation \
             {START_EMPTY_ANNOTATION}={lost}"
        );
        (!found.has_data).then(|| Step::problem(DATA_LOST, message))
    }
}

/// Reports whether a member has a copy of the namespace, or of any object in it.
fn has_namespace(cluster: &MemberState, namespace: &str) -> bool {
    cluster.objects.contains_key(&ObjectRef::namespace(namespace)) || cluster.objects_in(namespace).next().is_some()
}

fn find_data(federated: &FederatedObject) -> Step {
    Step::send(MemberRequest::FindData { claims: federated.template.claim_prefixes() })
}

/// Returns what a member is known to have of `federated`. The last known copy counts even if the member is unreachable.
fn presence(cluster: &MemberState, federated: &FederatedObject) -> Option<Presence> {
    match cluster.objects.get(&federated.key).filter(|_| federated.is_stateful) {
        Some(object) => Some(Presence { has_data: true, is_running: object.replicas != Some(0) }),
        None => cluster.progress.get(&federated.key)?.presence,
    }
}
