//! Requests to a member cluster, from its queue to their results. The module `member` decides on the [`Step`] of an object.
//! This module carries it out, and records its [progress](super::cluster::Progress).

use std::time::Duration;

use jiff::Timestamp;

use super::cluster::SETTLING_TIME;
use super::failed::{Failed, MAX_SILENT_FAILURES, backoff, problem_of};
use super::member::replicas_difference;
use super::placement::CREATION_DELAY;
use super::queue::Priority;
use super::step::{MemberCopy, Step};
use super::{Controller, MAX_STEPS, UNREADY_TIME};
use crate::model::{ClusterName, Kind, MemberObject, ObjectRef};
use crate::read::read_member;
use crate::report::{DATA_LOST, PropagationState, has_current_template};
use crate::request::{ApiCall, Failure, FailureReason, MemberRequest, Response};
use crate::template::Variant;

/// Shortest and longest time for which a cluster gets fewer replicas of a workload after it failed to schedule pods.
const CAPACITY_DELAYS: (Duration, Duration) = (Duration::from_secs(300), Duration::from_secs(6 * 3600));

impl Controller {
    pub(super) fn next_member_request(&mut self, now: Timestamp, name: &ClusterName) -> Option<(ObjectRef, ApiCall)> {
        for _ in 0..MAX_STEPS {
            let key = self.clusters.get_mut(name)?.queue.pop(now)?;
            if let Some(request) = self.process(now, name, &key) {
                self.start_member_request(now, name, &key, &request);
                return Some((key, ApiCall::Member(request)));
            }
        }
        None
    }

    /// Notes that `request` is under way, with the template and the replicas that it writes.
    fn start_member_request(&mut self, now: Timestamp, name: &ClusterName, key: &ObjectRef, request: &MemberRequest) {
        let (applying, replicas) = match request {
            MemberRequest::Create { object } | MemberRequest::Update { object } | MemberRequest::Adopt { object } => {
                let replicas = object["spec"]["replicas"].as_u64().filter(|_| key.kind.has_replicas());
                (self.current_variant(now, name, key), replicas.and_then(|replicas| replicas.try_into().ok()))
            }
            MemberRequest::Scale { replicas, .. } => (None, Some(*replicas)),
            MemberRequest::Delete { .. }
            | MemberRequest::Release { .. }
            | MemberRequest::CountUnschedulable { .. }
            | MemberRequest::FindData { .. }
            | MemberRequest::FindForeignObjects => (None, None),
        };
        let cluster = self.clusters.get_mut(name).expect("the caller has looked it up");
        cluster.queue.start(key);
        let progress = cluster.progress.entry(key.clone()).or_default();
        progress.may_exist |= matches!(request, MemberRequest::Create { .. });
        progress.applying = applying;
        progress.requested_replicas = replicas;
    }

    /// Returns the variant, without replicas, that the object `key` needs in the member `name`.
    fn current_variant(&self, now: Timestamp, name: &str, key: &ObjectRef) -> Option<Variant> {
        let federated = self.federated.get(key)?;
        let progress = self.clusters.get(name)?.progress.get(key);
        let assignment = &self.assignment(federated).ok()?;
        Some(self.variant(&MemberCopy { now, name, progress, federated, assignment }, None))
    }

    /// Reconciles the object `key` in the member cluster `name`: updates its sync state, and returns the request to send.
    fn process(&mut self, now: Timestamp, name: &ClusterName, key: &ObjectRef) -> Option<MemberRequest> {
        let operator_problem = self.check_operator(now, name, key);
        let step = match self.member_step(now, name, &self.clusters[name], key) {
            // A missing operator is reported only if nothing else is left to do.
            Step::Settled => operator_problem.unwrap_or(Step::Settled),
            step => step,
        };
        let step = self.delay_creation(now, name, key, step);
        self.await_change(now, name, key, &step);

        let cluster = &self.clusters[name];
        let failure = cluster.progress.get(key).and_then(|progress| progress.failure.as_ref());
        let (state, request) = match step {
            Step::Settled => (PropagationState::Synced, self.count_request(now, name, key)),
            Step::Wait | Step::Blocked(_) | Step::Send { .. } if !cluster.is_reachable => {
                (PropagationState::Unreachable, None)
            }
            Step::Wait => (PropagationState::Pending, None),
            Step::Blocked(state) => (state, None),
            Step::Problem { reason, message } => {
                (PropagationState::Problem { reason: reason.to_owned(), message }, None)
            }
            Step::Send { request, .. }
                if !matches!(request, MemberRequest::FindData { .. }) && !cluster.is_available(key.kind) =>
            {
                (PropagationState::Unreachable, None)
            }
            // Without the finalizer, a deletion could leave the copy behind.
            Step::Send {
                request: MemberRequest::Create { .. } | MemberRequest::Update { .. } | MemberRequest::Adopt { .. },
                ..
            } if self
                .federated
                .get(key)
                .is_some_and(|federated| !federated.is_deleted && !federated.has_finalizer()) =>
            {
                (PropagationState::Pending, None)
            }
            Step::Send { request, reverts, reason_to_keep } => match failure {
                Some(failure) if failure.retry_at > now => {
                    let state = failure.state();
                    let at = failure.retry_at;
                    self.clusters.get_mut(name)?.queue.push_at(key, at);
                    (state, None)
                }
                failure => {
                    let state = failure.map_or(PropagationState::Pending, Failed::state);
                    // Only the first attempt causes the Event.
                    if failure.is_none()
                        && let Some(reason) = reason_to_keep
                    {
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

        // A repeated search does not end the report of lost data.
        if !matches!(request, Some(MemberRequest::FindData { .. })) {
            self.set_state(name, key, state);
        }
        self.schedule_again(now, name, key);
        request
    }

    /// Makes sure that the object `key` is examined again when other objects or restored data can change its `step`.
    fn await_change(&mut self, now: Timestamp, name: &ClusterName, key: &ObjectRef, step: &Step) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        // A StatefulSet that moves stops when the objects that it needs have arrived in its new cluster.
        if matches!(step, Step::Blocked(_)) || key.kind == Kind::StatefulSet && cluster.objects.contains_key(key) {
            cluster.blocked.entry(key.namespace.clone()).or_default().insert(key.clone());
        }
        // Once the location of the data is recorded, the result of a search is valid for only one step.
        if self.federated.get(key).is_some_and(|federated| federated.data.is_some()) {
            cluster.progress.entry(key.clone()).or_default().presence = None;
        }
        if matches!(step, Step::Problem { reason: DATA_LOST, .. }) {
            // The same time for all calls within a minute results in one search.
            let next_minute = Timestamp::from_second((now.as_second() / 60 + 1) * 60).unwrap_or(Timestamp::MAX);
            cluster.queue.push_at(key, next_minute);
        }
    }

    /// Replaces the creation of a copy by a wait, during the first [`CREATION_DELAY`] in which it may still be needless.
    fn delay_creation(&mut self, now: Timestamp, name: &ClusterName, key: &ObjectRef, step: Step) -> Step {
        if matches!(step, Step::Problem { reason: DATA_LOST, .. }) {
            return step;
        }
        let is_creation = matches!(step, Step::Send { request: MemberRequest::Create { .. }, .. });
        let is_tentative = is_creation && self.is_tentative(name, key);
        let Some(cluster) = self.clusters.get_mut(name) else { return step };
        // A member deletes some objects that arrive too early, such as a token before its ServiceAccount.
        // The search for lost data waits too, so that its result is fresh.
        let is_search = matches!(step, Step::Send { request: MemberRequest::FindData { .. }, .. });
        let was_deleted =
            (is_creation || is_search) && cluster.progress.get(key).is_some_and(|progress| progress.deletions > 0);
        if !is_tentative && !was_deleted {
            if let Some(progress) = cluster.progress.get_mut(key) {
                progress.missing_since = None;
            }
            return step;
        }

        let progress = cluster.progress.entry(key.clone()).or_default();
        let due = *progress.missing_since.get_or_insert(now) + CREATION_DELAY;
        if due <= now {
            return step;
        }
        cluster.queue.push_at(key, due);
        Step::Wait
    }

    /// Queues the object `key` in the member `name` for the times at which its next step can change without an event.
    fn schedule_again(&mut self, now: Timestamp, name: &ClusterName, key: &ObjectRef) {
        if key.kind == Kind::Namespace
            && let Some(cluster) = self.clusters.get_mut(name)
        {
            let delay = self.settings.dead_after;
            if let Some(progress) = cluster.progress.get_mut(key) {
                progress.content = None;
            }
            // A deleted Namespace is released if one of the kinds cannot be listed for a long time.
            let starts = self.kinds.watched().iter().filter_map(|kind| cluster.unavailable_since(*kind));
            if let Some(at) = starts.map(|since| since + delay).filter(|at| *at > now).min() {
                cluster.queue.push_at(key, at);
            }
        }
        if key.kind.has_replicas() {
            // A decrease may have to wait until the status of a returned cluster can be trusted.
            let returned = self.clusters.values().filter_map(|cluster| cluster.returned_at);
            if let Some(at) = returned.map(|at| at + SETTLING_TIME).filter(|at| *at > now).min()
                && let Some(cluster) = self.clusters.get_mut(name)
            {
                cluster.queue.push_at(key, at);
            }
        }
    }

    /// Records the sync state of the object `key` in the member `name`, and emits a warning Event if it is a new problem.
    fn set_state(&mut self, name: &ClusterName, key: &ObjectRef, state: PropagationState) {
        if !self.federated.contains_key(key) {
            return;
        }
        let cluster = self.clusters.get_mut(name).expect("the caller has looked it up");
        let progress = cluster.progress.entry(key.clone()).or_default();
        if state == PropagationState::Synced {
            progress.failure = None;
        }
        if progress.state.as_ref() == Some(&state) {
            return;
        }
        let previous = progress.state.replace(state.clone());

        // Pods may wait for this object, such as a ConfigMap, and then show its problem.
        if key.kind.pod_template_path().is_none() {
            self.push_blocked(&key.namespace);
        }
        if let PropagationState::Problem { reason, message } = &state
            && !is_repeated_problem(previous.as_ref(), reason)
        {
            self.report(key, reason, format!("{name}: {message}"));
            // A cluster that refuses a new template gives up its part of the rollout's budget.
            self.push_everywhere(key, Priority::Resync);
        }
        self.federation_api.queue.push(key, Priority::Resync);
    }

    /// Returns a request to count a workload's unschedulable pods in a member, if pods were unready for `UNREADY_TIME`.
    fn count_request(&mut self, now: Timestamp, name: &ClusterName, key: &ObjectRef) -> Option<MemberRequest> {
        if !key.kind.is_divisible() {
            return None;
        }
        let selector = self.federated.get(key)?.pod_selector.clone()?;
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

    pub(super) fn finish_member(
        &mut self,
        now: Timestamp,
        name: &ClusterName,
        key: &ObjectRef,
        result: Result<Response, Failure>,
    ) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        let progress = cluster.progress.entry(key.clone()).or_default();
        let requested_replicas = progress.requested_replicas.take();
        let applied = progress.applying.take();
        // Only a request without an answer leaves open whether the copy was created.
        if !matches!(result, Err(Failure::Unreachable(_))) {
            progress.may_exist = false;
        }
        progress.presence = None;
        let response = match result {
            Ok(response) => response,
            Err(failure) => return self.member_failed(now, name, key, failure),
        };

        // A search precedes each attempt to replace a lost copy, and must not reset the backoff of these attempts.
        if !matches!(response, Response::Data(_)) {
            progress.failure = None;
        }
        progress.is_counted = false;
        match response {
            Response::Object(object) => {
                // A webhook of the member can store another number.
                progress.written_replicas = requested_replicas.or(progress.written_replicas);
                let Some(object) = read_member(key.kind, &*object) else { return };
                if let Some(variant) = applied.filter(|_| !defect!(AdmissionIsConflict)) {
                    self.accept_admission(name, &object, &Variant { replicas: requested_replicas, ..variant });
                }
                self.store_member_response(now, name, object);
            }
            Response::Gone => {
                if let Some(uid) = cluster.objects.get(key).map(|object| object.uid.clone()) {
                    self.member_removed(name, key, &uid);
                }
            }
            Response::Unschedulable(count) => self.limit_capacity(now, name, key, count),
            Response::ForeignObjects(content) => progress.content = Some(content),
            Response::Data(presence) => progress.presence = Some(presence),
        }
    }

    /// Ends the request for the object `key` in the member `name`, and queues everything that may have waited for it.
    pub(super) fn push_after_member_request(&mut self, name: &ClusterName, key: &ObjectRef) {
        if let Some(cluster) = self.clusters.get_mut(name) {
            cluster.removed.remove(key);
            cluster.queue.push(key, Priority::Resync);
            cluster.queue.finish(key);
        }
        if let Some(federated) = self.federated.get(key) {
            // A deletion, a search for data or the start of a StatefulSet may have waited for this result.
            self.federation_api.queue.push(key, Priority::Resync);
            if federated.is_stateful {
                self.push_blocked(&key.namespace);
            }
        }
        if *key == self.record.key {
            for deleted in &self.deleting {
                self.federation_api.queue.push(deleted, Priority::Resync);
            }
        }
    }

    /// Processes a failed request to a member. It either changes the next request, or delays its repetition.
    fn member_failed(&mut self, now: Timestamp, name: &ClusterName, key: &ObjectRef, failure: Failure) {
        let is_adopting = self.federated.get(key).is_some_and(|federated| self.adopts(federated));
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        let is_copied = cluster.objects.contains_key(key);
        let progress = cluster.progress.entry(key.clone()).or_default();
        let error = failure.to_string();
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
            Failure::Rejected { reason: FailureReason::Invalid, .. }
                if is_copied && !progress.needs_ownership && !failure.is_immutable() =>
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
                let namespace = ObjectRef::namespace(&key.namespace);
                cluster.progress.entry(namespace.clone()).or_default().exists = false;
                cluster.queue.push(&namespace, Priority::User);
            }
            failure => progress.fail(now, problem_of(failure), error),
        }
    }

    /// Notes the differences in `object`, which the member `name` has returned for the controller's own apply. They are
    /// the work of the member's admission control, such as an image from a mirror, and a further apply would change nothing.
    fn accept_admission(&mut self, name: &ClusterName, object: &MemberObject, sent: &Variant) {
        let Some(federated) = self.federated.get(&object.key) else { return };
        if !has_current_template(federated, object) {
            return;
        }
        let mut differences = federated.template.differences(object, sent);
        if sent.replicas.is_some() && sent.replicas != object.replicas {
            differences.push(replicas_difference(sent.replicas, object));
        }
        let progress = self.clusters.get_mut(name).and_then(|cluster| cluster.progress.get_mut(&object.key));
        progress.expect("the caller has created it").admit(differences);
    }

    fn store_member_response(&mut self, now: Timestamp, name: &ClusterName, object: MemberObject) {
        let key = &object.key.clone();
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

    /// Lowers the replicas of the workload `key` in the member `name` by its `unschedulable` pods, for a limited time.
    fn limit_capacity(&mut self, now: Timestamp, name: &ClusterName, key: &ObjectRef, unschedulable: u32) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        let replicas = cluster.objects.get(key).and_then(|object| object.replicas).unwrap_or_default();
        let Some(progress) = cluster.progress.get_mut(key) else { return };
        progress.pods.attempts += 1;
        let end = now + backoff(CAPACITY_DELAYS, progress.pods.attempts);
        progress.pods.next_count = Some(end);
        if unschedulable > 0 {
            progress.pods.limit = Some((replicas.saturating_sub(unschedulable), end));
            self.push_everywhere(key, Priority::Resync);
            self.push_in_members_at(key, end);
        }
    }
}

/// Reports whether the state `previous` has already caused an Event for a problem with this `reason`.
fn is_repeated_problem(previous: Option<&PropagationState>, reason: &str) -> bool {
    // Lost data is reported again, because the second message tells users how to confirm an empty start.
    reason != DATA_LOST && matches!(previous, Some(PropagationState::Problem { reason: known, .. }) if known == reason)
}
