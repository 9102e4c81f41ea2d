//! Requests in the order of the queues, and their results.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;

use super::cluster::{SETTLING_TIME, backoff};
use super::member_step::Step;
use super::queue::Priority;
use super::{Controller, Failed, MAX_USER_EVENTS, UNREADY_TIME, read_record, read_tombstone, tombstone_name};
use crate::model::{ClusterName, Kind, ObjectKey};
use crate::report::PropagationState;
use crate::request::{Failure, FailureReason, MemberRequest, Request, Response, Target, UserEvent};
use crate::template::{read_federated, read_member};

/// First and longest time until a cluster gets replicas again after it had unschedulable pods.
const CAPACITY_DELAYS: (Duration, Duration) = (Duration::from_secs(300), Duration::from_secs(6 * 3600));
/// First and longest time between two attempts for a federated object.
const FEDERATION_DELAYS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// Maximum number of objects that one call examines. Most objects need no request, and other events must not wait for
/// thousands of them.
const MAX_STEPS: usize = 100;
/// Number of failed requests that users do not see, because most of them succeed soon. They take about 50 s.
const MAX_SILENT_FAILURES: u32 = 8;

impl Controller {
    pub(super) fn next_federation_request(&mut self, now: Timestamp) -> Option<(ObjectKey, Request)> {
        for _ in 0..MAX_STEPS {
            let key = self.queue.pop(now)?;
            if let Some(failure) = self.failures.get(&key).filter(|failure| failure.retry_at > now) {
                self.queue.push_at(&key, failure.retry_at);
                continue;
            }
            if let Some(request) = self.federation_step(now, &key) {
                self.queue.start(&key);
                return Some((key, Request::Federation(request)));
            }
            let next = match self.deleting.contains(&key) {
                true => self.end_of_deletion_delay(now, &key),
                false if key.kind.has_replicas() => self.end_of_unknown_status(now, &key),
                false => None,
            };
            if let Some(at) = next {
                self.queue.push_at(&key, at);
                // A Namespace that waits for a kind that cannot be listed is released at this time.
                self.clusters.values_mut().for_each(|cluster| cluster.queue.push_at(&key, at));
            }
        }
        None
    }

    pub(super) fn next_member_request(&mut self, now: Timestamp, name: &ClusterName) -> Option<(ObjectKey, Request)> {
        for _ in 0..MAX_STEPS {
            let key = self.clusters.get_mut(name)?.queue.pop(now)?;
            let request = self.process(now, name, &key);
            if let Some(request) = request {
                let cluster = self.clusters.get_mut(name)?;
                cluster.queue.start(&key);
                if let MemberRequest::Update { object } | MemberRequest::Adopt { object } = &request
                    && let Some(replicas) = object["spec"]["replicas"].as_u64()
                {
                    let progress = cluster.progress.entry(key.clone()).or_default();
                    progress.requested_replicas = u32::try_from(replicas).ok();
                }
                return Some((key, Request::Member(request)));
            }
        }
        None
    }

    /// Updates the state of an object in a cluster, and returns the request that is due.
    fn process(&mut self, now: Timestamp, name: &ClusterName, key: &ObjectKey) -> Option<MemberRequest> {
        let cluster = &self.clusters[name];
        let step = self.member_step(now, name, cluster, key);
        let failure = cluster.progress.get(key).and_then(|progress| progress.failure.as_ref());
        let (state, request) = match step {
            Step::Settled => (PropagationState::Synced, self.count_request(now, name, key)),
            Step::Wait if !cluster.is_reachable => (PropagationState::Unreachable, None),
            Step::Wait => (PropagationState::Pending, None),
            Step::Problem { reason, message } => {
                (PropagationState::Problem { reason: reason.to_owned(), message }, None)
            }
            Step::Send { .. } if !cluster.is_available(key.kind) => (PropagationState::Unreachable, None),
            // Without the finalizer, a deletion could leave the copy behind.
            Step::Send { .. } if self.federated.get(key).is_some_and(|f| !f.is_deleted && !f.has_finalizer()) => {
                (PropagationState::Pending, None)
            }
            Step::Send { request, reverts, reason_to_keep } => match failure {
                Some(failure) if failure.retry_at > now => {
                    let (state, at) = (failure_state(failure), failure.retry_at);
                    self.clusters.get_mut(name)?.queue.push_at(key, at);
                    (state, None)
                }
                failure => {
                    let state = failure.map_or(PropagationState::Pending, failure_state);
                    if let Some(reason) = reason_to_keep.filter(|_| failure.is_none()) {
                        self.report_kept_namespace(name, key, &reason);
                    }
                    if !reverts.is_empty() {
                        let progress = self.clusters.get_mut(name)?.progress.entry(key.clone()).or_default();
                        progress.count_reverts(&reverts);
                        if reverts.iter().any(|difference| progress.has_yielded(difference)) {
                            // The step changes, because the controller gives up a field.
                            self.clusters.get_mut(name)?.queue.push(key, Priority::Resync);
                            return None;
                        }
                    }
                    (state, Some(request))
                }
            },
        };
        self.set_state(name, key, state);
        if key.kind == Kind::Namespace {
            let (cluster, delay) = (self.clusters.get_mut(name)?, self.settings.dead_after);
            if let Some(progress) = cluster.progress.get_mut(key) {
                progress.content = None;
            }
            // A deleted Namespace is released if one of the kinds cannot be listed for a long time.
            let starts = Kind::ALL.into_iter().filter_map(|kind| cluster.unavailable_since(kind));
            if let Some(at) = starts.map(|since| since + delay).filter(|at| *at > now).min() {
                cluster.queue.push_at(key, at);
            }
        }
        if key.kind.has_replicas() {
            // A decrease may have to wait until the status of a returned cluster can be trusted.
            let returned = self.clusters.values().filter_map(|cluster| cluster.returned_at);
            if let Some(at) = returned.map(|at| at + SETTLING_TIME).filter(|at| *at > now).min() {
                self.clusters.get_mut(name)?.queue.push_at(key, at);
            }
        }
        request
    }

    /// Stores the state for the status of the federated object, and reports new problems to users.
    fn set_state(&mut self, name: &ClusterName, key: &ObjectKey, state: PropagationState) {
        if !self.federated.contains_key(key) {
            return;
        }
        let progress = self.clusters.get_mut(name).expect("the caller has looked it up").progress.entry(key.clone());
        let progress = progress.or_default();
        if state == PropagationState::Synced {
            progress.failure = None;
        }
        if progress.state.as_ref() == Some(&state) {
            return;
        }
        let previous = progress.state.replace(state.clone());
        if let PropagationState::Problem { reason, message } = &state
            && !matches!(&previous, Some(PropagationState::Problem { reason: known, .. }) if known == reason)
        {
            self.report(key, reason, format!("{name}: {message}"));
        }
        self.queue.push(key, Priority::Resync);
    }

    /// Adds a warning for the users of a federated object.
    pub(super) fn report(&mut self, key: &ObjectKey, reason: &str, message: String) {
        let Some(federated) = self.federated.get(key) else { return };
        self.warn(key, federated.uid.clone(), reason, message);
    }

    /// Tells users why a member keeps a deleted Namespace. The UID comes from the mark, because the federated Namespace
    /// is gone if the member was unreachable during the deletion.
    fn report_kept_namespace(&mut self, name: &ClusterName, key: &ObjectKey, reason: &str) {
        let Some(mark) = self.clusters[name].objects.get(key).and_then(|object| object.mark.as_ref()) else { return };
        self.warn(key, mark.source_uid.clone(), "NamespaceKept", format!("{name}: keeps the namespace: {reason}"));
    }

    fn warn(&mut self, key: &ObjectKey, uid: Arc<str>, reason: &str, message: String) {
        if self.is_leader && self.events.len() < MAX_USER_EVENTS {
            self.events.push(UserEvent { key: key.clone(), uid, is_warning: true, reason: reason.to_owned(), message });
        }
    }

    /// Returns a request that counts unschedulable pods if the replicas have been unready for long.
    fn count_request(&mut self, now: Timestamp, name: &ClusterName, key: &ObjectKey) -> Option<MemberRequest> {
        let selector = self.federated.get(key).and_then(|federated| federated.pod_selector.clone())?;
        let cluster = self.clusters.get_mut(name).filter(|cluster| cluster.is_available(key.kind))?;
        let pods = &mut cluster.progress.get_mut(key)?.pods;
        let due = pods.next_count.unwrap_or_default().max(pods.unready_since? + UNREADY_TIME);
        if due > now {
            cluster.queue.push_at(key, due);
            return None;
        }
        // A successful count replaces this time.
        pods.next_count = Some(now + CAPACITY_DELAYS.0);
        Some(MemberRequest::CountUnschedulable { selector })
    }

    /// Processes the result of a request from [`next_request`](Controller::next_request).
    pub fn finish(&mut self, now: Timestamp, target: &Target, key: &ObjectKey, result: Result<Response, Failure>) {
        match target {
            Target::Federation => self.finish_federation(now, key, result),
            Target::Member(name) => {
                self.finish_member(now, name, key, result);
                if let Some(cluster) = self.clusters.get_mut(name) {
                    cluster.removed.remove(key);
                    cluster.queue.push(key, Priority::Resync);
                    cluster.queue.finish(key);
                }
                if self.deleting.contains(key) {
                    self.queue.push(key, Priority::Resync);
                }
                if *key == self.record_key() {
                    self.deleting.iter().for_each(|key| self.queue.push(key, Priority::Resync));
                }
            }
        }
    }

    fn finish_federation(&mut self, now: Timestamp, key: &ObjectKey, result: Result<Response, Failure>) {
        self.queue.finish(key);
        let is_record = *key.namespace == *self.settings.namespace;
        match result {
            Ok(response) => {
                self.failures.remove(key);
                match response {
                    Response::Object(object) => self.store_response(key, &object),
                    Response::Gone if is_record => drop(self.tombstones.remove(&*key.name)),
                    Response::Gone => self.remove_federated(key),
                    Response::Unschedulable(_) | Response::ForeignObjects(_) => {}
                }
                self.queue.push(key, Priority::User);
            }
            // The watch reports the newer version soon.
            Err(failure) => {
                let attempts = self.failures.get(key).map_or(0, |failure| failure.attempts) + 1;
                let retry_at = now + backoff(FEDERATION_DELAYS, attempts);
                let error = format!("{failure:?}");
                let problem = problem_of(failure);
                self.failures.insert(key.clone(), Failed { problem, error, attempts, retry_at });
                self.queue.push_at(key, retry_at);
            }
        }
    }

    /// Stores an object from a response of the federation API, so that the next step need not wait for the watch.
    fn store_response(&mut self, key: &ObjectKey, object: &Value) {
        let is_own = object["metadata"]["namespace"] == *self.settings.namespace;
        if let Some(revision) = read_record(object).filter(|_| is_own) {
            self.guard.set_own_record(revision);
            let record = self.record_key();
            self.push_everywhere(&record, Priority::User);
        } else if let Some(tombstone) = read_tombstone(object).filter(|_| is_own) {
            self.tombstones.insert(tombstone_name(&tombstone.cluster, &tombstone.uid), tombstone);
        } else if let Some(federated) = read_federated(key.kind, object, &self.settings.namespace) {
            // The watch may have reported another object with this name in the meantime.
            if self.federated.get(key).is_some_and(|known| known.uid == federated.uid) {
                self.guard.written(federated.revision);
                self.store_newer(federated);
            }
        }
    }

    fn finish_member(
        &mut self,
        now: Timestamp,
        name: &ClusterName,
        key: &ObjectKey,
        result: Result<Response, Failure>,
    ) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        let progress = cluster.progress.entry(key.clone()).or_default();
        let requested_replicas = progress.requested_replicas.take();
        let response = match result {
            Ok(response) => response,
            Err(failure) => return self.member_failed(now, name, key, failure),
        };
        progress.failure = None;
        progress.is_counted = false;
        match response {
            Response::Object(object) => {
                // A webhook of the member can store another number.
                progress.written_replicas = requested_replicas.or(progress.written_replicas);
                self.store_member_response(now, name, key, &object);
            }
            Response::Gone => {
                if let Some(uid) = cluster.objects.get(key).map(|object| object.uid.clone()) {
                    self.member_removed(name, key, &uid);
                }
            }
            Response::Unschedulable(count) => self.limit_capacity(now, name, key, count),
            Response::ForeignObjects(content) => progress.content = Some(content),
        }
    }

    fn member_failed(&mut self, now: Timestamp, name: &ClusterName, key: &ObjectKey, failure: Failure) {
        let is_adopting = self.federated.get(key).and_then(|f| f.placement.as_ref().ok()).is_some_and(|p| p.adopt);
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        let is_copied = cluster.objects.contains_key(key);
        let progress = cluster.progress.entry(key.clone()).or_default();
        let error = format!("{failure:?}");
        match failure {
            Failure::Exists if is_adopting && !progress.exists => progress.exists = true,
            // The object to adopt is being deleted.
            Failure::Exists if is_adopting => progress.fail(now, None, error),
            // Objects can be created in any existing namespace, so this is no problem.
            Failure::Exists if key.kind == Kind::Namespace => progress.exists = true,
            Failure::Exists => {
                progress.exists = true;
                let message = "the cluster has an object with this name that the federation did not create; to take it \
                               over, set signpost.dev/adopt: \"true\"";
                progress.fail(now, Some(("AlreadyExists".to_owned(), message.to_owned())), error);
            }
            Failure::NodePort(_) if !progress.omits_node_ports => progress.omits_node_ports = true,
            Failure::Rejected { reason: FailureReason::Invalid, ref message }
                if is_copied && !progress.needs_ownership && !is_immutable(message) =>
            {
                progress.needs_ownership = true;
            }
            Failure::Stale => {
                // The object to adopt may be gone.
                progress.exists = false;
                progress.fail(now, None, error);
            }
            Failure::NoNamespace => {
                let attempts = progress.failure.as_ref().map_or(0, |failure| failure.attempts);
                let message = "the cluster does not have the namespace; its annotation signpost.dev/clusters must select \
                               the cluster, too";
                let problem = (attempts >= MAX_SILENT_FAILURES).then(|| ("NoNamespace".to_owned(), message.to_owned()));
                progress.fail(now, problem, error);
                let namespace = ObjectKey::new(Kind::Namespace, "", &key.namespace);
                cluster.progress.entry(namespace.clone()).or_default().exists = false;
                cluster.queue.push(&namespace, Priority::User);
            }
            failure => progress.fail(now, problem_of(failure), error),
        }
    }

    fn store_member_response(&mut self, now: Timestamp, name: &ClusterName, key: &ObjectKey, object: &Value) {
        let Some(object) = read_member(key.kind, object) else { return };
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        if cluster.removed.get(key) == Some(&object.uid) {
            // The watch has reported the deletion before this response.
            return;
        }
        if object.is_federated {
            let progress = cluster.progress.entry(key.clone()).or_default();
            progress.exists = false;
            progress.needs_ownership = false;
            self.member_stored(now, name, object);
        } else if let Some(uid) = cluster.objects.get(key).map(|object| object.uid.clone()) {
            // The object was released.
            self.member_removed(name, key, &uid);
        }
    }

    /// Limits the replicas of a cluster that cannot place its pods.
    fn limit_capacity(&mut self, now: Timestamp, name: &ClusterName, key: &ObjectKey, unschedulable: u32) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        let replicas = cluster.objects.get(key).and_then(|object| object.replicas).unwrap_or_default();
        let Some(progress) = cluster.progress.get_mut(key) else { return };
        progress.pods.attempts += 1;
        let end = now + backoff(CAPACITY_DELAYS, progress.pods.attempts);
        progress.pods.next_count = Some(end);
        if unschedulable > 0 {
            progress.pods.limit = Some((replicas.saturating_sub(unschedulable), end));
            self.push_everywhere(key, Priority::Resync);
            self.clusters.values_mut().for_each(|cluster| cluster.queue.push_at(key, end));
        }
    }
}

/// Reports whether a field cannot be changed, regardless of its owner.
fn is_immutable(message: &str) -> bool {
    message.contains("immutable") || message.contains("may not change once set")
}

fn failure_state(failure: &Failed) -> PropagationState {
    match &failure.problem {
        Some((reason, message)) => PropagationState::Problem { reason: reason.clone(), message: message.clone() },
        None if failure.attempts > MAX_SILENT_FAILURES => {
            let message = format!("requests fail repeatedly: {}", failure.error);
            PropagationState::Problem { reason: "RequestFailed".to_owned(), message }
        }
        None => PropagationState::Pending,
    }
}

/// Returns reason and message of a failure that users can correct.
fn problem_of(failure: Failure) -> Option<(String, String)> {
    match failure {
        Failure::Rejected { reason, message } => Some((reason.to_string(), message)),
        Failure::NodePort(message) => Some(("NodePortTaken".to_owned(), message)),
        Failure::Exists
        | Failure::Stale
        | Failure::NoNamespace
        | Failure::NamespaceTerminating
        | Failure::Throttled
        | Failure::Unreachable(_) => None,
    }
}
