//! Writes to the federation API: finalizers, annotations and the status of objects, and the controller's own ConfigMaps.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::deletion_record::read_record;
use super::failed::{Failed, backoff, problem_of};
use super::placement::Unassigned;
use super::queue::{Priority, WorkQueue};
use super::step::Step;
use super::tombstones::Tombstone;
use super::{Controller, MAX_STEPS};
use crate::annotations::{ON_DELETE_ANNOTATION, RECORDED_DATA_ANNOTATION};
use crate::federated::FederatedObject;
use crate::model::{CASCADE_FINALIZERS, FINALIZER, HashMap, Kind, ObjectRef};
use crate::read::read_federated;
use crate::report::status_patch;
use crate::request::{ApiCall, Failure, FederationRequest, Precondition, Response};

/// First and longest delay before a failed request to the federation API is repeated.
const FEDERATION_DELAYS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// Progress of the controller's requests to the federation API.
#[derive(Debug, Default)]
pub struct FederationApiState {
    /// Objects that wait for a request.
    pub queue: WorkQueue,
    failures: HashMap<ObjectRef, Failed>,
    /// Status patch that was sent for the current revision of an object. If the revision stays, the API server has dropped
    /// or replaced the values, and the same patch is not sent again.
    sent_statuses: HashMap<ObjectRef, Value>,
}

impl FederationApiState {
    /// Ends the backoff of the object `key`.
    pub fn clear_failure(&mut self, key: &ObjectRef) {
        self.failures.remove(key);
    }

    /// Allows the last status patch of the object `key` to be sent again.
    pub fn forget_status(&mut self, key: &ObjectRef) {
        self.sent_statuses.remove(key);
    }

    /// Returns the end of the backoff of the object `key`, or `None` if a request may be sent now.
    fn end_of_backoff(&self, now: Timestamp, key: &ObjectRef) -> Option<Timestamp> {
        self.failures.get(key).map(|failure| failure.retry_at).filter(|retry_at| *retry_at > now)
    }

    /// Reports whether `request` is a status patch that was already sent for the current revision of the object `key`.
    fn is_repeated(&self, key: &ObjectRef, request: &FederationRequest) -> bool {
        matches!(request, FederationRequest::SetStatus { status, .. } if self.sent_statuses.get(key) == Some(status))
    }

    /// Notes that `request` is under way.
    fn start(&mut self, key: &ObjectRef, request: &FederationRequest) {
        if let FederationRequest::SetStatus { status, .. } = request {
            self.sent_statuses.insert(key.clone(), status.clone());
        }
        self.queue.start(key);
    }

    /// Records a failed request, and schedules the next attempt. Returns reason and message if users have a new problem.
    fn fail(&mut self, now: Timestamp, key: &ObjectRef, failure: Failure) -> Option<(String, String)> {
        let known = self.failures.get(key);
        let attempts = known.map_or(0, |known| known.attempts) + 1;
        let retry_at = now + backoff(FEDERATION_DELAYS, attempts);
        let error = failure.to_string();
        let problem = problem_of(failure);
        let is_new = known.is_none_or(|known| known.problem != problem);
        let new_problem = if is_new { problem.clone() } else { None };

        self.forget_status(key);
        self.failures.insert(key.clone(), Failed { problem, error, attempts, retry_at });
        self.queue.push_at(key, retry_at);
        new_problem
    }
}

impl Controller {
    pub(super) fn next_federation_request(&mut self, now: Timestamp) -> Option<(ObjectRef, ApiCall)> {
        for _ in 0..MAX_STEPS {
            let key = self.federation_api.queue.pop(now)?;
            if let Some(retry_at) = self.federation_api.end_of_backoff(now, &key) {
                self.federation_api.queue.push_at(&key, retry_at);
                continue;
            }
            if let Some(request) = self.federation_step(now, &key) {
                if self.federation_api.is_repeated(&key, &request) {
                    continue;
                }
                self.federation_api.start(&key, &request);
                return Some((key, ApiCall::Federation(request)));
            }

            // The object needs no request now, but may need one when a delay ends.
            let next = if self.deleting.contains(&key) {
                self.end_of_deletion_delay(now, &key)
            } else if key.kind.is_workload() {
                self.end_of_unknown_status(now, &key)
            } else {
                None
            };
            if let Some(at) = next {
                self.federation_api.queue.push_at(&key, at);
                // A Namespace that waits for a kind that cannot be listed is released at this time.
                self.push_in_members_at(&key, at);
            }
        }
        None
    }

    pub(super) fn finish_federation(&mut self, now: Timestamp, key: &ObjectRef, result: Result<Response, Failure>) {
        self.federation_api.queue.finish(key);
        let is_record = *key.namespace == *self.settings.namespace;
        match result {
            Ok(response) => {
                self.federation_api.clear_failure(key);
                match response {
                    Response::Object(object) => self.store_response(key, &object),
                    Response::Gone if is_record => self.tombstones.remove(&key.name),
                    Response::Gone => self.remove_federated(key),
                    Response::Unschedulable(_) | Response::ForeignObjects(_) | Response::Data(_) => {}
                }
                self.federation_api.queue.push(key, Priority::User);
            }
            Err(failure) => {
                if let Some((reason, message)) = self.federation_api.fail(now, key, failure) {
                    self.report(key, &reason, format!("federation API: {message}"));
                }
            }
        }
    }

    /// Stores an object from a response of the federation API, so that the next step need not wait for the watch.
    fn store_response(&mut self, key: &ObjectRef, object: &Value) {
        let is_own = object["metadata"]["namespace"] == *self.settings.namespace;
        if is_own && let Some(revision) = read_record(object) {
            self.guard.set_own_record(revision);
            self.push_record(Priority::User);
        } else if is_own && let Some(tombstone) = Tombstone::read(object) {
            self.tombstones.insert(tombstone);
        } else if let Some(federated) = read_federated(key.kind, object, &self.settings.own_namespaces()) {
            // The watch may have reported another object with this name in the meantime.
            if self.federated.get(key).is_some_and(|known| known.uid == federated.uid) {
                self.guard.written(federated.revision);
                self.store_newer(federated);
            }
        }
    }

    /// Returns the next write to the federation API that the object `key` needs, such as a status or finalizer update.
    fn federation_step(&self, now: Timestamp, key: &ObjectRef) -> Option<FederationRequest> {
        if *key == self.record.key {
            return self.record.federation_step(&self.guard);
        }
        if *key.namespace == *self.settings.namespace && key.kind == Kind::ConfigMap {
            return self.forget_step(key);
        }
        let federated = self.federated.get(key)?;
        if federated.is_deleted { self.deletion_step(now, federated) } else { self.status_step(now, federated) }
    }

    /// Returns the next write for an object that is not being deleted: first its finalizer and annotations, then its status.
    fn status_step(&self, now: Timestamp, federated: &FederatedObject) -> Option<FederationRequest> {
        let key = &federated.key;
        let assignment = self.assignment(federated);
        let is_propagated = assignment.as_ref().is_ok_and(|assignment| !assignment.clusters.is_empty());
        let mut annotations = self.layout_annotations(now, federated);
        if let Some(record) = self.new_data_record(federated) {
            annotations.push((RECORDED_DATA_ANNOTATION, json!(record).to_string()));
        }
        if is_propagated && !federated.has_finalizer() || !annotations.is_empty() {
            let mut finalizers = federated.finalizers.clone();
            finalizers.retain(|finalizer| finalizer != FINALIZER);
            finalizers.push(FINALIZER.to_owned());
            return Some(set_metadata(federated, finalizers, annotations));
        }

        let has_status = key.kind.has_conditions() || key.kind.has_copied_status();
        let is_ignored = !federated.has_finalizer() && self.is_local(federated);
        // The sums over the clusters would be too low.
        let is_incomplete = key.kind.is_workload() && self.end_of_unknown_status(now, key).is_some();
        if !has_status || is_ignored || is_incomplete || matches!(assignment, Err(Unassigned::NoLayout)) {
            return None;
        }
        let layout = self.layout_of(key);
        let status = status_patch(federated, &self.cluster_reports(federated), layout, &self.settings.zone, now)?;
        Some(FederationRequest::SetStatus { precondition: federated_precondition(federated), status })
    }

    /// Returns the next write to the federation API for an object that is being deleted, or `None` if it must wait. The
    /// last write removes the finalizer, after the members have dealt with their copies.
    fn deletion_step(&self, now: Timestamp, federated: &FederatedObject) -> Option<FederationRequest> {
        if !federated.has_finalizer() {
            // Nothing was propagated, but without a garbage collector the object would stay forever.
            let has_cascade = federated.finalizers.iter().any(|name| CASCADE_FINALIZERS.contains(&name.as_str()));
            return has_cascade.then(|| set_metadata(federated, own_finalizers_removed(federated), Vec::new()));
        }
        if federated.has_orphan_finalizer() && !federated.is_orphaned {
            // The namespace controller removes this finalizer a few seconds after the deletion of the namespace.
            let annotations = vec![(ON_DELETE_ANNOTATION, "orphan".to_owned())];
            return Some(set_metadata(federated, federated.finalizers.clone(), annotations));
        }
        if self.clusters.is_empty() {
            // The configuration probably contains a mistake.
            return None;
        }

        // Each member must have dealt with its copy. After `dead_after`, an unavailable one gets a tombstone instead.
        for (name, cluster) in &self.clusters {
            if cluster.queue.is_in_flight(&federated.key) {
                return None;
            }
            let kind = federated.key.kind;
            if cluster.is_available(kind) || cluster.is_refused(now, kind, self.settings.dead_after) {
                if self.member_step(now, name, cluster, &federated.key) != Step::Settled {
                    return None;
                }
            } else if !self.tombstones.contains(name, &federated.uid) {
                let since = cluster.unavailable_since(federated.key.kind);
                if since.is_some_and(|since| now < since + self.settings.dead_after) {
                    return None;
                }
                return Some(FederationRequest::Store { object: self.tombstones.config_map(name, federated) });
            }
        }

        let stamp = self.guard.stamp(federated.revision);
        if self.clusters.values().any(|cluster| self.record.is_awaited_in(cluster, stamp)) {
            return None;
        }
        Some(set_metadata(federated, own_finalizers_removed(federated), Vec::new()))
    }

    /// Returns the next time at which the deletion of `key` stops waiting for an unavailable member, if there is one.
    fn end_of_deletion_delay(&self, now: Timestamp, key: &ObjectRef) -> Option<Timestamp> {
        let starts = self.clusters.values().filter_map(|cluster| cluster.unavailable_since(key.kind));
        starts.map(|since| since + self.settings.dead_after).filter(|end| *end > now).min()
    }

    /// Returns until when the status update of the workload `key` is postponed, or `None` if it need not wait. The status
    /// sums up all members, so it waits up to `dead_after` for each member to list its objects.
    pub(super) fn end_of_unknown_status(&self, now: Timestamp, key: &ObjectRef) -> Option<Timestamp> {
        let unknown = self.clusters.values().filter(|cluster| cluster.awaits_list(key.kind));
        unknown.map(|cluster| cluster.start + self.settings.dead_after).filter(|end| *end > now).min()
    }

    /// Returns the request that deletes the tombstone in the ConfigMap `record`, or `None` while it is still needed.
    fn forget_step(&self, record: &ObjectRef) -> Option<FederationRequest> {
        let tombstone = self.tombstones.get(&record.name)?;
        // The tombstone replaces the finalizer, so it must outlive the federated object.
        let is_deleted = self.federated.get(&tombstone.key).is_none_or(|federated| federated.uid != tombstone.uid);
        let cluster = self.clusters.get(&tombstone.cluster)?;
        (is_deleted && tombstone.is_applied_in(cluster)).then_some(FederationRequest::Forget)
    }
}

fn federated_precondition(federated: &FederatedObject) -> Precondition {
    Precondition { uid: federated.uid.clone(), revision: federated.revision }
}

fn set_metadata(
    federated: &FederatedObject,
    finalizers: Vec<String>,
    annotations: Vec<(&'static str, String)>,
) -> FederationRequest {
    FederationRequest::SetMetadata { precondition: federated_precondition(federated), finalizers, annotations }
}

/// Returns the finalizers of `federated` without those that the controller must remove.
fn own_finalizers_removed(federated: &FederatedObject) -> Vec<String> {
    let mut finalizers = federated.finalizers.clone();
    finalizers.retain(|name| name != FINALIZER && !CASCADE_FINALIZERS.contains(&name.as_str()));
    finalizers
}
