//! Decides on the next step for one object in one member cluster, from the stored state alone.

use jiff::Timestamp;
use serde_json::json;

use super::Controller;
use super::cluster::{MAX_REVERTS, MemberState};
use super::kinds::CLUSTER_KINDS_ANNOTATION;
use super::placement::Unassigned;
use super::step::{MemberCopy, Step};
use crate::federated::{FederatedObject, is_copy};
use crate::model::{Kind, Mark, MemberObject, ObjectRef};
use crate::report::{DATA_LOST, PropagationState};
use crate::request::{MemberRequest, Precondition, Refusal};
use crate::template::{Difference, Variant};

/// JSON pointer to a workload's replica count. The count is set per cluster, unlike the rest of the copied content.
pub const REPLICAS_PATH: &str = "/spec/replicas";

impl Controller {
    /// Decides what to do next with the object `key` in the member cluster `name`: send a request, wait, or nothing. `now`
    /// tells whether delays and temporary replica limits have expired.
    pub(super) fn member_step(&self, now: Timestamp, name: &str, cluster: &MemberState, key: &ObjectRef) -> Step {
        if *key == self.record.key {
            return self.record.member_step(&self.guard, cluster, &self.settings.federation);
        }
        if *key == self.own_namespace_key {
            return self.own_namespace_step(cluster);
        }

        let federated = self.federated.get(key);
        let existing = federated.filter(|federated| !federated.is_deleted);
        if let Some(federated) = existing
            && let Some(step) = self.omission_step(federated).or_else(|| self.search_step(name, federated))
        {
            return step;
        }
        if let Some(refusal) = cluster.refused.get(&key.kind) {
            let is_wanted = existing.is_some_and(|federated| self.is_assigned(federated, name));
            return if is_wanted { refusal_step(key.kind, *refusal) } else { Step::Settled };
        }
        // The federation API may have a new object that takes over the copy of a deleted one.
        if !cluster.is_listed(key.kind) || self.kinds.awaits_list(key.kind) {
            return Step::Wait;
        }

        let object = cluster.objects.get(key);
        let has_tombstone = object.is_some_and(|object| self.tombstones.matching(name, object).is_some());
        match federated {
            None => match object {
                Some(object) if has_tombstone => self.removal_step(now, name, cluster, object),
                // The federation API may have lost its data, so a missing object proves nothing.
                Some(object) if defect!(MissingObjectDeletes) => Step::send(delete(object)),
                Some(_) | None => Step::Settled,
            },
            Some(federated) if federated.is_deleted => match object {
                Some(object) if is_copy(object, federated) => self.removal_step(now, name, cluster, object),
                Some(_) | None => Step::Settled,
            },
            Some(_) if has_tombstone && defect!(TombstoneDeletesNewObject) => {
                object.map_or(Step::Settled, |object| self.removal_step(now, name, cluster, object))
            }
            Some(federated) => match &self.assignment(federated) {
                Ok(assignment) => {
                    let progress = cluster.progress.get(key);
                    self.copy_step(&MemberCopy { now, name, progress, federated, assignment }, cluster)
                }
                Err(reason) => unassigned_step(*reason),
            },
        }
    }

    /// Returns the step for a federated object that exists and has valid annotations.
    fn copy_step(&self, copy: &MemberCopy, cluster: &MemberState) -> Step {
        let MemberCopy { now, name, federated, assignment, .. } = *copy;
        let kind = federated.key.kind;
        let is_assigned = assignment.contains(name);
        let Some(object) = cluster.objects.get(&federated.key) else {
            return if is_assigned { self.creation_step(copy) } else { Step::Settled };
        };
        let has_tombstone = self.tombstones.matching(name, object).is_some();
        // A custom resource cannot be stopped, so one that has moved needs the attention of its user.
        let is_maintained = assignment.maintains(name) && !(federated.is_stateful && kind.is_custom());
        if has_tombstone && (!is_assigned || kind.runs_once()) {
            self.removal_step(now, name, cluster, object)
        } else if has_tombstone && kind == Kind::StatefulSet {
            // Unlike an update, the creation that follows can change immutable fields.
            Step::send(MemberRequest::Release { precondition: precondition(object), may_return: true })
        } else if is_assigned || is_maintained && (is_copy(object, federated) || self.inherits(federated, object)) {
            self.update_step(copy, object)
        } else if is_copy(object, federated) {
            self.exclusion_step(copy, object)
        } else {
            Step::Settled
        }
    }

    /// Reports whether `federated` takes over `object`, an idle copy of an earlier object with its name. Such copies remain
    /// after the loss of the federation API.
    fn inherits(&self, federated: &FederatedObject, object: &MemberObject) -> bool {
        object.mark.is_some() && self.adopts(federated) && !federated.is_stateful && !federated.key.kind.runs_once()
    }

    /// Returns the problem of an object that no member gets, although its user has not asked for that.
    pub(super) fn omission_step(&self, federated: &FederatedObject) -> Option<Step> {
        let key = &federated.key;
        if federated.has_finalizer() {
            return None;
        }
        // `signpost.dev/propagate: "false"` shows that the user expects no copy.
        let cause = match federated.omission {
            Some(cause) if !self.namespace_of(key).is_some_and(FederatedObject::has_local_placement) => cause,
            None if self.kinds.is_excluded(key.kind) && !federated.has_local_placement() => {
                &format!("{} is not listed in {CLUSTER_KINDS_ANNOTATION}", key.kind.qualified_plural())
            }
            Some(_) | None => return None,
        };
        let remedy = "if the members have their own or need none, set signpost.dev/propagate: \"false\"";
        Some(Step::problem("NotPropagated", format!("the object is not copied, because {cause}; {remedy}")))
    }

    /// Reports whether the object, or else its Namespace, has `signpost.dev/adopt: "true"`.
    pub(super) fn adopts(&self, federated: &FederatedObject) -> bool {
        let value = adopt_annotation(federated).or_else(|| adopt_annotation(self.namespace_of(&federated.key)?));
        value.unwrap_or(false)
    }

    /// Returns the federated Namespace that contains the object `key`.
    fn namespace_of(&self, key: &ObjectRef) -> Option<&FederatedObject> {
        self.federated.get(&ObjectRef::namespace(&key.namespace))
    }

    /// Returns the step that deletes a member object, or stops managing it, after its federated object was deleted.
    fn removal_step(&self, now: Timestamp, name: &str, cluster: &MemberState, object: &MemberObject) -> Step {
        if object.is_deleted {
            return Step::Wait;
        }
        let key = &object.key;
        let is_orphaned = match self.federated.get(key).filter(|federated| is_copy(object, federated)) {
            Some(federated) => federated.is_orphaned || federated.has_orphan_finalizer(),
            None => self.tombstones.matching(name, object).is_some_and(|tombstone| tombstone.is_orphaned),
        };
        let is_adopted = object.mark.as_ref().is_none_or(|mark| mark.is_adopted);
        // The deletion of a CustomResourceDefinition would also delete the member's own objects of that kind.
        if is_orphaned || is_adopted || key.kind.is_definition() {
            let may_return = key.kind.is_definition() && !is_adopted || key.kind == Kind::StatefulSet && is_orphaned;
            return Step::send(MemberRequest::Release { precondition: precondition(object), may_return });
        }
        if key.kind == Kind::Namespace {
            return self.namespace_removal_step(now, name, cluster, object);
        }
        Step::send(delete(object))
    }

    /// Returns the step that deletes a member's Namespace, provided that it contains only objects of the federation.
    fn namespace_removal_step(&self, now: Timestamp, name: &str, cluster: &MemberState, object: &MemberObject) -> Step {
        let mut kinds = self.kinds.watched().iter().copied().filter(|kind| kind.resource().is_namespaced);
        if let Some(kind) = kinds.find(|kind| !cluster.is_listed(*kind)) {
            // The Namespace may contain objects of this kind, perhaps because the list is forbidden.
            let is_late = cluster.unavailable_since(kind).is_some_and(|since| now >= since + self.settings.dead_after);
            if !is_late {
                return Step::Wait;
            }
            let plural = kind.plural();
            let reason = format!("it might contain objects that the federation did not create: cannot list {plural}");
            return keep_step(object, reason);
        }

        // Copies that are being deleted disappear soon. Orphans would be lost with the Namespace.
        let namespace = &object.key.name;
        if let Some(orphan) = cluster.objects_in(namespace).find(|copy| self.is_orphan(name, copy)) {
            let reason =
                format!("it contains {}, a copy of an object that no longer exists in the federation API", orphan.key);
            return keep_step(object, reason);
        }
        if cluster.objects_in(namespace).next().is_some() {
            return Step::Wait;
        }

        let Some(content) = cluster.progress.get(&object.key).and_then(|progress| progress.content.as_ref()) else {
            return Step::send(MemberRequest::FindForeignObjects);
        };
        match content.reason_to_keep() {
            Some(reason) => keep_step(object, reason),
            None => Step::send(delete(object)),
        }
    }

    /// Reports whether `copy` in the member `name` has no federated object, and nothing is going to delete it.
    fn is_orphan(&self, name: &str, copy: &MemberObject) -> bool {
        let is_known = self.federated.contains_key(&copy.key) || self.kinds.is_withdrawn(copy.key.kind);
        !is_known && !copy.is_deleted && self.tombstones.matching(name, copy).is_none()
    }

    /// Returns the step that brings `object`, which has the name of `copy`, up to date.
    fn update_step(&self, copy: &MemberCopy, object: &MemberObject) -> Step {
        let MemberCopy { progress, federated, .. } = *copy;
        if let Some(step) = self.obstacle(copy, object) {
            return step;
        }
        let own_mark = object.mark.as_ref().filter(|_| is_copy(object, federated));
        let current_mark = own_mark.filter(|mark| {
            mark.template_hash == federated.template.hash && mark.source_replicas == copy.source_replicas()
        });
        let new_replicas = self.new_replicas(copy, object);
        if let Some(step) = self.delay_step(copy, object, new_replicas) {
            return step;
        }

        // Changes by admission control are no differences. Yielded fields keep the value that they have in the member.
        let replicas = new_replicas.or(object.replicas);
        let mut variant = self.variant(copy, replicas);
        let mut differences = federated.template.differences(object, &variant);
        if replicas != object.replicas {
            differences.push(replicas_difference(replicas, object));
        }
        differences.retain(|difference| !progress.is_some_and(|progress| progress.admitted.contains(difference)));
        let (yielded, differences): (Vec<_>, Vec<_>) = differences
            .into_iter()
            .partition(|difference| progress.is_some_and(|progress| progress.has_yielded(difference)));
        if current_mark.is_some() && differences.is_empty() {
            return conflict_step(&yielded);
        }

        if yielded.iter().any(|difference| difference.path == REPLICAS_PATH) {
            variant.replicas = object.replicas;
        }
        variant.yielded = yielded.into_iter().filter(|difference| difference.path != REPLICAS_PATH).collect();
        let mark = match current_mark.filter(|_| variant.replicas == object.replicas) {
            // If admission control has caused the differences, the apply then changes nothing at all.
            Some(mark) => mark.clone(),
            None => self.mark(copy, object.mark.as_ref().is_none_or(|mark| mark.is_adopted)),
        };
        // An autoscaler's 0 is recognised by having no owner, so the controller must not apply it.
        if variant.replicas == Some(0) && object.is_autoscaled && new_replicas.is_none() {
            variant.replicas = None;
        }
        let federation = &self.settings.federation;
        let object_to_apply = federated.template.render(federation, &mark, &variant, Some(&precondition(object)));

        // If the copy has an older template, its differences are not the work of somebody in the member.
        let mut reverts = if current_mark.is_some() { differences } else { Vec::new() };
        // The controller itself changes the replicas, and stops and starts idle copies.
        reverts.retain(|difference| match difference.path.as_str() {
            REPLICAS_PATH => progress.is_some_and(|progress| progress.written_replicas == replicas),
            _ => !difference.follows_placement(federated.key.kind),
        });
        // The copy of an earlier Job or Pod may have ended. An adoption then replaces it.
        let is_other_run = federated.key.kind.runs_once() && own_mark.is_none() && !federated.has_started();
        let request = if is_other_run || progress.is_some_and(|progress| progress.needs_ownership) {
            MemberRequest::Adopt { object: object_to_apply }
        } else {
            MemberRequest::Update { object: object_to_apply }
        };
        Step::Send { request, reverts, reason_to_keep: None }
    }

    /// Returns the step that must come before `object` gets the current template and the new `replicas`, if there is one.
    fn delay_step(&self, copy: &MemberCopy, object: &MemberObject, replicas: Option<u32>) -> Option<Step> {
        let MemberCopy { name, federated, assignment, .. } = *copy;
        let kind = federated.key.kind;
        let cluster = &self.clusters[name];
        let is_idle = !assignment.contains(name);
        // A cluster that has just returned keeps serving. The majority will notice its return in a moment.
        if is_idle && cluster.is_dead {
            return Some(Step::Wait);
        }
        // A DaemonSet may serve the other pods, so it stops last.
        if is_idle
            && kind == Kind::DaemonSet
            && !assignment.spare.is_empty()
            && self.workloads_in(&federated.key.namespace).any(|workload| cluster.has_ready_pod(workload))
        {
            return Some(Step::Blocked(PropagationState::Waiting));
        }
        if object.replicas == Some(0)
            && replicas > Some(0)
            && let Some(step) = self.start_step(copy)
        {
            return Some(step);
        }

        // New pods need their dependencies, and the replacement of pods needs its turn in the rollout.
        let own_mark = object.mark.as_ref().filter(|_| is_copy(object, federated));
        let replaces_pods = own_mark.is_some_and(|mark| federated.template.replaces_pods(mark));
        let has_new_pods = replaces_pods
            || own_mark.is_none_or(|mark| kind == Kind::CronJob && mark.template_hash != federated.template.hash);
        let runs_pods = replicas.or(object.replicas).map_or(!is_idle, |count| count > 0);
        let mut delay = if has_new_pods && runs_pods { self.dependency_step(copy) } else { None };
        if delay.is_none() && replaces_pods && !self.may_replace_pods(federated, name) {
            delay = Some(Step::Blocked(PropagationState::Waiting));
        }

        // A StatefulSet must stop even if the member refuses its template.
        let scales_first = delay.is_some() || object.is_autoscaled || is_idle && federated.is_stateful;
        if scales_first && let Some(step) = scaling_step(copy, object, replicas) {
            return Some(step);
        }
        delay
    }

    /// Returns the step for an `object` that has the name of `copy`, but that the controller must not change.
    fn obstacle(&self, copy: &MemberCopy, object: &MemberObject) -> Option<Step> {
        let federated = copy.federated;
        if object.is_deleted {
            let is_lost = federated.is_stateful
                && object.has_data
                && is_copy(object, federated)
                && copy.assignment.contains(copy.name);
            let message =
                "somebody in the cluster has deleted the copy, and only its finalizers keep it; save its data now";
            return Some(if is_lost { Step::problem(DATA_LOST, message) } else { Step::Wait });
        }
        let Some(mark) = object.mark.as_ref().filter(|_| is_copy(object, federated)) else {
            let is_earlier = self.tombstones.matching(copy.name, object).is_some();
            if is_earlier || self.adopts(federated) || defect!(ForeignObjectTaken) {
                return None;
            }
            let reason = match &object.mark {
                Some(mark) => format!("was created for an earlier object with UID {}", mark.source_uid),
                None => "has lost the annotations of the federation".to_owned(),
            };
            let message = format!("the object {reason}; to take it over, set signpost.dev/adopt: \"true\"");
            return Some(Step::problem("AlreadyExists", message));
        };

        let is_newer = mark.source_revision > self.guard.stamp(federated.revision);
        let message = "the copy in the cluster is newer than the object in the federation API; to overwrite it, change the \
                       federated object";
        (is_newer && mark.template_hash != federated.template.hash).then(|| Step::problem("NewerInMember", message))
    }

    /// Returns the step that creates `copy`, for which the member has no object with the federation's label.
    fn creation_step(&self, copy: &MemberCopy) -> Step {
        let MemberCopy { progress, federated, assignment, .. } = *copy;
        if federated.has_finished() && !defect!(JobRepeated) {
            return Step::Settled;
        }
        let has_run_here = assignment.clusters.len() == 1 || progress.is_some_and(|progress| progress.deletions > 0);
        if federated.has_started() && has_run_here && !defect!(JobRepeated) {
            let message = "it has already started, and its copy is gone; to run it again, delete and create it";
            return Step::problem("AlreadyStarted", message);
        }
        if let Some(step) = self.start_step(copy).or_else(|| self.empty_start_step(copy)) {
            return step;
        }
        if progress.is_some_and(|progress| progress.deletions >= MAX_REVERTS) {
            let message = format!("somebody in the cluster has deleted the object {MAX_REVERTS} times");
            return Step::problem("Conflict", message);
        }

        let exists =
            progress.is_some_and(|progress| progress.exists) || federated.key == ObjectRef::namespace("default");
        if exists && federated.key.kind == Kind::Namespace && !self.adopts(federated) {
            // Objects can be created in any existing namespace.
            return Step::Settled;
        }
        let is_adopted = exists && (self.adopts(federated) || defect!(ForeignObjectTaken));
        let mark = self.mark(copy, is_adopted);
        // An adoption keeps the replicas of a workload. Afterwards, `new_replicas` decides as for any other copy.
        let replicas = if is_adopted { None } else { self.replicas_for(copy) };
        let variant = self.variant(copy, replicas);
        let object = federated.template.render(&self.settings.federation, &mark, &variant, None);
        Step::send(if is_adopted { MemberRequest::Adopt { object } } else { MemberRequest::Create { object } })
    }

    /// Decides what to do with an existing copy in a member that the annotations no longer select. The controller does not
    /// delete the copy. It only stops the copy's pods, and then reports `NotSelected`.
    fn exclusion_step(&self, copy: &MemberCopy, object: &MemberObject) -> Step {
        let MemberCopy { federated, assignment, .. } = *copy;
        if !object.is_deleted
            && let Some(step) = scaling_step(copy, object, self.new_replicas(copy, object))
        {
            return step;
        }

        // These kinds stop by a change of their content. A StatefulSet that deletes its claims needs one before it can stop.
        let kind = federated.key.kind;
        let needs_update = matches!(kind, Kind::CronJob | Kind::DaemonSet)
            || kind.is_webhook()
            || kind.is_scaled_object()
            || kind == Kind::StatefulSet && object.deletes_claims;
        // Without any selected cluster, the annotations probably contain a mistake.
        if needs_update
            && !assignment.clusters.is_empty()
            && let step @ Step::Send { .. } = self.update_step(copy, object)
        {
            return step;
        }
        Step::problem(
            "NotSelected",
            "the annotations do not select this cluster any more; the object stays until you delete it there",
        )
    }

    /// Returns the differences between the template and `copy`, if the copy gets these `replicas`.
    pub(super) fn variant(&self, copy: &MemberCopy, replicas: Option<u32>) -> Variant {
        let share = self.autoscaler_share(copy);
        Variant {
            replicas,
            omits_node_ports: copy.progress.is_some_and(|progress| progress.omits_node_ports),
            is_idle: !copy.assignment.contains(copy.name) || share.is_some_and(|share| share.index == share.count),
            share,
            yielded: Vec::new(),
        }
    }

    /// Returns the annotations for `copy`: the original's UID, revision and template hash.
    fn mark(&self, copy: &MemberCopy, is_adopted: bool) -> Mark {
        let federated = copy.federated;
        Mark {
            source_replicas: copy.source_replicas(),
            source_uid: federated.uid.clone(),
            source_revision: self.guard.stamp(federated.revision),
            template_hash: federated.template.hash.clone(),
            is_adopted,
        }
    }

    /// Returns the step that creates the controller's own namespace in a member, if it is missing.
    fn own_namespace_step(&self, cluster: &MemberState) -> Step {
        let progress = cluster.progress.get(&self.own_namespace_key);
        if !cluster.is_available(Kind::ConfigMap) || progress.is_none_or(|progress| progress.exists) {
            return Step::Settled;
        }
        let metadata = json!({"name": self.settings.namespace, "resourceVersion": "1"});
        let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata});
        Step::send(MemberRequest::Create { object })
    }
}

/// Returns the value of `signpost.dev/adopt` on the object itself.
fn adopt_annotation(federated: &FederatedObject) -> Option<bool> {
    federated.placement.as_ref().ok()?.adopt
}

/// Returns the step for an object whose clusters are unknown.
fn unassigned_step(reason: Unassigned) -> Step {
    match reason {
        // An invalid annotation changes nothing.
        Unassigned::InvalidObject => Step::Settled,
        Unassigned::InvalidNamespace => {
            Step::problem("InvalidAnnotation", "the Namespace has an invalid annotation; see its conditions")
        }
        Unassigned::NoServer => Step::problem(
            "NoNamespace",
            "the namespace of the webhook's Service is not federated; name the clusters that run its server in \
             signpost.dev/clusters",
        ),
        Unassigned::NoLayout => Step::Wait,
    }
}

/// Returns the step that releases a member's Namespace instead of deleting it. Users read `reason` in an Event.
fn keep_step(namespace: &MemberObject, reason: String) -> Step {
    Step::Send {
        request: MemberRequest::Release { precondition: precondition(namespace), may_return: false },
        reverts: Vec::new(),
        reason_to_keep: Some(reason),
    }
}

/// Returns the step for a copy that is up to date except for the `yielded` fields. Without any, it is settled.
fn conflict_step(yielded: &[Difference]) -> Step {
    let Some(first) = yielded.first() else { return Step::Settled };
    let fields = if yielded.len() == 1 { "this field" } else { "this field and others" };
    let changed = format!("somebody in the cluster has changed {} {MAX_REVERTS} times", first.path);
    Step::problem("Conflict", format!("{changed}; the federation stops reverting {fields}"))
}

/// Returns the step for an object that belongs into a cluster which does not list its kind.
fn refusal_step(kind: Kind, refusal: Refusal) -> Step {
    match refusal {
        Refusal::Forbidden => {
            let kind = kind.qualified_plural();
            Step::problem("Forbidden", format!("the account of the federation may not list {kind} in this cluster"))
        }
        Refusal::UnknownKind => {
            let name = kind.name();
            let version = kind.api_version();
            let message =
                format!("the cluster has no kind {name} in {version}; install its CustomResourceDefinition there");
            Step::problem("UnknownKind", message)
        }
    }
}

/// Returns the step that changes only the replicas of `object` or takes them from an autoscaler, or `None` if they stay.
fn scaling_step(copy: &MemberCopy, object: &MemberObject, replicas: Option<u32>) -> Option<Step> {
    let count = replicas?;
    let takes_from_autoscaler = object.is_autoscaled && count > 0;
    if replicas == object.replicas && !takes_from_autoscaler {
        return None;
    }

    let difference = replicas_difference(replicas, object);
    let mut reverts = Vec::new();
    if let Some(progress) = copy.progress {
        if progress.has_yielded(&difference) || progress.admitted.contains(&difference) {
            return None;
        }
        // The controller has written this number before, so somebody in the member has changed it.
        if progress.written_replicas == replicas {
            reverts.push(difference);
        }
    }
    let source = copy.source_replicas();
    let request = MemberRequest::Scale { precondition: precondition(object), replicas: count, source };
    Some(Step::Send { request, reverts, reason_to_keep: None })
}

pub fn replicas_difference(desired: Option<u32>, object: &MemberObject) -> Difference {
    Difference { path: REPLICAS_PATH.to_owned(), desired: json!(desired), actual: json!(object.replicas) }
}

fn precondition(object: &MemberObject) -> Precondition {
    Precondition { uid: object.uid.clone(), revision: object.revision }
}

fn delete(object: &MemberObject) -> MemberRequest {
    MemberRequest::Delete { precondition: precondition(object) }
}
