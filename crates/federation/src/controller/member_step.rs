//! Next step for an object in one member cluster.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::Controller;
use super::cluster::{Cluster, MAX_REVERTS, Progress};
use crate::annotations::{OnClusterLoss, Placement};
use crate::model::{FEDERATION_LABEL, FederatedObject, Kind, Mark, MemberObject, ObjectKey, Revision};
use crate::request::{MemberRequest, Precondition};
use crate::template::{Difference, Variant};

/// Path of the number of replicas, which is not part of the template.
const REPLICAS_PATH: &str = "/spec/replicas";

/// Next step for an object in one cluster. Computing it changes nothing.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// The cluster has what the user wants, or nothing belongs there.
    Settled,
    /// An event must arrive first.
    Wait,
    Problem {
        reason: &'static str,
        message: String,
    },
    Send {
        request: MemberRequest,
        /// Fields that somebody in the member has changed.
        reverts: Vec<Difference>,
        /// Reason why the request releases a deleted Namespace instead of deleting it.
        reason_to_keep: Option<String>,
    },
}

impl Step {
    fn problem(reason: &'static str, message: impl Into<String>) -> Step {
        Step::Problem { reason, message: message.into() }
    }

    pub fn send(request: MemberRequest) -> Step {
        Step::Send { request, reverts: Vec::new(), reason_to_keep: None }
    }
}

impl Controller {
    /// Returns the next step for an object in a cluster. `now` decides about limits that end.
    pub(super) fn member_step(&self, now: Timestamp, name: &str, cluster: &Cluster, key: &ObjectKey) -> Step {
        if *key == self.record_key() {
            return self.record_step(cluster);
        }
        if *key == self.own_namespace_key() {
            return self.own_namespace_step(cluster);
        }
        if !cluster.is_listed(key.kind) {
            let is_wanted = self.federated.get(key).is_some_and(|federated| {
                let selects = |placement: &Placement| placement.selects(name, &cluster.labels);
                !federated.is_deleted && federated.placement.as_ref().is_ok_and(selects)
            });
            return match (cluster.forbidden.contains(&key.kind), is_wanted) {
                (false, _) => Step::Wait,
                (true, false) => Step::Settled,
                (true, true) => {
                    let kind = key.kind.plural();
                    Step::problem(
                        "Forbidden",
                        format!("the account of the federation may not list {kind} in this cluster"),
                    )
                }
            };
        }
        let object = cluster.objects.get(key);
        let progress = cluster.progress.get(key);
        let has_tombstone = self.matching_tombstone(name, object).is_some();
        match self.federated.get(key) {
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
            Some(federated) => match &federated.placement {
                // An invalid annotation changes nothing.
                Err(_) => Step::Settled,
                Ok(placement) if placement.selects(name, &cluster.labels) => {
                    self.presence_step(now, name, progress, federated, placement, object)
                }
                Ok(placement) => match object {
                    Some(object) if has_tombstone => self.removal_step(now, name, cluster, object),
                    Some(object) if is_copy(object, federated) => {
                        self.exclusion_step(now, name, progress, federated, placement, object)
                    }
                    Some(_) | None => Step::Settled,
                },
            },
        }
    }

    /// Deletes or releases a member object whose federated object was deleted.
    fn removal_step(&self, now: Timestamp, name: &str, cluster: &Cluster, object: &MemberObject) -> Step {
        if object.is_deleted {
            return Step::Wait;
        }
        let key = &object.key;
        let is_orphaned = match self.federated.get(key).filter(|federated| is_copy(object, federated)) {
            Some(federated) => federated.is_orphaned || federated.finalizers.iter().any(|one| one == "orphan"),
            None => self.matching_tombstone(name, Some(object)).is_some_and(|tombstone| tombstone.is_orphaned),
        };
        let is_adopted = object.mark.as_ref().is_none_or(|mark| mark.is_adopted);
        if is_orphaned || is_adopted {
            return Step::send(MemberRequest::Release { precondition: precondition(object) });
        }
        if key.kind == Kind::Namespace {
            return self.namespace_removal_step(now, name, cluster, object);
        }
        Step::send(delete(object))
    }

    /// Deletes a Namespace when only the federation has objects in it.
    fn namespace_removal_step(&self, now: Timestamp, name: &str, cluster: &Cluster, object: &MemberObject) -> Step {
        let keep = |reason| Step::Send {
            request: MemberRequest::Release { precondition: precondition(object) },
            reverts: Vec::new(),
            reason_to_keep: Some(reason),
        };
        if let Some(kind) = Kind::ALL.into_iter().find(|kind| !cluster.is_listed(*kind)) {
            // The Namespace may contain objects of this kind, perhaps because the list is forbidden.
            let is_late = cluster.unavailable_since(kind).is_some_and(|since| now >= since + self.settings.dead_after);
            let reason = || format!("the search for foreign objects is incomplete: cannot list {}", kind.plural());
            return if is_late { keep(reason()) } else { Step::Wait };
        }
        let mut contained = cluster.objects_in(&object.key.name).peekable();
        if contained.peek().is_some() {
            // Objects that are being deleted disappear soon. Others would be lost with the Namespace.
            let is_orphan = |object: &&MemberObject| {
                let is_known = self.federated.contains_key(&object.key);
                !is_known && !object.is_deleted && self.matching_tombstone(name, Some(object)).is_none()
            };
            return contained.find(is_orphan).map_or(Step::Wait, |orphan| {
                keep(format!("it contains {}, a copy whose federated object is missing", orphan.key))
            });
        }
        match cluster.progress.get(&object.key).and_then(|progress| progress.content.as_ref()) {
            None => Step::send(MemberRequest::FindForeignObjects),
            Some(content) => content.reason_to_keep().map_or_else(|| Step::send(delete(object)), keep),
        }
    }

    /// Creates the object, or updates it if it differs.
    fn presence_step(
        &self,
        now: Timestamp,
        name: &str,
        progress: Option<&Progress>,
        federated: &FederatedObject,
        placement: &Placement,
        object: Option<&MemberObject>,
    ) -> Step {
        let Some(object) = object else {
            return self.creation_step(now, name, progress, federated, placement);
        };
        if object.is_deleted {
            return Step::Wait;
        }
        let is_copy = is_copy(object, federated);
        let is_earlier = self.matching_tombstone(name, Some(object)).is_some();
        if !is_copy && !is_earlier && !placement.adopt && !defect!(ForeignObjectTaken) {
            let reason = match &object.mark {
                Some(mark) => format!("was created for an earlier object with UID {}", mark.source_uid),
                None => "has lost the annotations of the federation".to_owned(),
            };
            let message = format!("the object {reason}; to take it over, set signpost.dev/adopt: \"true\"");
            return Step::problem("AlreadyExists", message);
        }
        let hash = &federated.template.hash;
        let has_current_template = object.mark.as_ref().is_some_and(|mark| is_copy && mark.template_hash == *hash);
        if let Some(mark) = object.mark.as_ref().filter(|_| is_copy && !has_current_template)
            && mark.source_revision > self.guard.stamp(federated.revision)
        {
            let message = "the object was made from a newer version than that of the federation API; to overwrite it, \
                           change the federated object";
            return Step::problem("NewerInMember", message);
        }

        let planned = self.replicas_for(now, federated, placement, name);
        // A workload that is taken over keeps its replicas until others are ready elsewhere. A cluster that has just
        // returned keeps them until the majority notices it. Kubernetes disables autoscaling at 0 replicas.
        let keeps_replicas = !is_copy
            || self.clusters[name].is_dead
            || object.is_autoscaled
            || placement.on_cluster_loss == OnClusterLoss::Autoscaled && object.replicas != Some(0);
        let replicas = if keeps_replicas && !defect!(AutoscalerOverwritten) { object.replicas } else { planned };
        let mut variant = Variant { replicas, ..variant(progress) };
        let mut differences = federated.template.differences(object, &variant);
        if replicas != object.replicas {
            differences.push(replicas_difference(replicas, object));
        }
        let is_yielded = |difference: &Difference| progress.is_some_and(|p| p.has_yielded(difference));
        let (yielded, differences): (Vec<_>, Vec<_>) = differences.into_iter().partition(is_yielded);
        if has_current_template && differences.is_empty() {
            return match yielded.first() {
                None => Step::Settled,
                Some(first) => Step::problem(
                    "Conflict",
                    format!(
                        "somebody in the cluster has changed {} {MAX_REVERTS} times; the federation leaves {}",
                        first.path,
                        if yielded.len() == 1 { "this field" } else { "this field and others" }
                    ),
                ),
            };
        }
        if yielded.iter().any(|difference| difference.path == REPLICAS_PATH) {
            variant.replicas = object.replicas;
        }
        variant.yielded = yielded.into_iter().filter(|difference| difference.path != REPLICAS_PATH).collect();
        let mark = self.mark(federated, object.mark.as_ref().is_none_or(|mark| mark.is_adopted));
        let federation = &self.settings.federation;
        let object_to_apply = federated.template.render(federation, &mark, &variant, Some(&precondition(object)));
        // Replicas that the plan has changed were not changed by somebody in the member.
        let is_revert = |difference: &Difference| {
            difference.path != REPLICAS_PATH || progress.is_some_and(|p| p.written_replicas == replicas)
        };
        let reverts =
            if has_current_template { differences.into_iter().filter(is_revert).collect() } else { Vec::new() };
        let request = if progress.is_some_and(|progress| progress.needs_ownership) {
            MemberRequest::Adopt { object: object_to_apply }
        } else {
            MemberRequest::Update { object: object_to_apply }
        };
        Step::Send { request, reverts, reason_to_keep: None }
    }

    fn creation_step(
        &self,
        now: Timestamp,
        name: &str,
        progress: Option<&Progress>,
        federated: &FederatedObject,
        placement: &Placement,
    ) -> Step {
        if progress.is_some_and(|progress| progress.deletions >= MAX_REVERTS) {
            let message = format!("somebody in the cluster has deleted the object {MAX_REVERTS} times");
            return Step::problem("Conflict", message);
        }
        let exists = progress.is_some_and(|progress| progress.exists);
        if exists && federated.key.kind == Kind::Namespace && !placement.adopt {
            // Objects can be created in any existing namespace.
            return Step::Settled;
        }
        let adopts = exists && (placement.adopt || defect!(ForeignObjectTaken));
        let mark = self.mark(federated, adopts);
        // An adopted workload keeps its replicas until others are ready elsewhere, or forever if an autoscaler owns them.
        let replicas = if adopts { None } else { self.replicas_for(now, federated, placement, name) };
        let variant = Variant { replicas, ..variant(progress) };
        let object = federated.template.render(&self.settings.federation, &mark, &variant, None);
        if adopts {
            return Step::send(MemberRequest::Adopt { object });
        }
        Step::send(MemberRequest::Create { object })
    }

    /// Keeps an object in a cluster that `signpost.dev/clusters` does not select any more. Only the replicas are
    /// moved.
    fn exclusion_step(
        &self,
        now: Timestamp,
        name: &str,
        progress: Option<&Progress>,
        federated: &FederatedObject,
        placement: &Placement,
        object: &MemberObject,
    ) -> Step {
        let replicas = self.replicas_for(now, federated, placement, name);
        let difference = replicas_difference(replicas, object);
        let is_yielded = progress.is_some_and(|progress| progress.has_yielded(&difference));
        if let Some(mark) = &object.mark
            && replicas.is_some()
            && replicas != object.replicas
            && !(is_yielded || object.is_autoscaled || object.is_deleted)
        {
            let variant = Variant { replicas, ..variant(progress) };
            let mark = Mark { template_hash: federated.template.hash.clone(), ..mark.clone() };
            let federation = &self.settings.federation;
            let object = federated.template.render(federation, &mark, &variant, Some(&precondition(object)));
            let is_revert = progress.is_some_and(|progress| progress.written_replicas == replicas);
            let reverts = if is_revert { vec![difference] } else { Vec::new() };
            return Step::Send { request: MemberRequest::Update { object }, reverts, reason_to_keep: None };
        }
        Step::problem(
            "NotSelected",
            "signpost.dev/clusters does not select this cluster any more; the object stays until you delete it there",
        )
    }

    /// Returns the mark for an object that is made from the current version of `federated`.
    fn mark(&self, federated: &FederatedObject, is_adopted: bool) -> Mark {
        Mark {
            source_uid: federated.uid.clone(),
            source_revision: self.guard.stamp(federated.revision),
            template_hash: federated.template.hash.clone(),
            is_adopted,
        }
    }

    /// Returns the key of the ConfigMap in which each member records the revision of the federation API.
    pub(super) fn record_key(&self) -> ObjectKey {
        ObjectKey::new(Kind::ConfigMap, &self.settings.namespace, "signpost-federation")
    }

    pub(super) fn own_namespace_key(&self) -> ObjectKey {
        ObjectKey::new(Kind::Namespace, "", &self.settings.namespace)
    }

    /// Copies the record of the federation API to the member, before deleted objects disappear from the API.
    /// Otherwise, nothing would show that a restored API contains them again.
    fn record_step(&self, cluster: &Cluster) -> Step {
        let recorded = self.guard.own_record();
        if !cluster.is_available(Kind::ConfigMap)
            || self.needed_record <= cluster.recorded
            || recorded < self.needed_record
        {
            return Step::Settled;
        }
        let key = self.record_key();
        let mut metadata = json!({
            "name": &*key.name,
            "namespace": &*key.namespace,
            "labels": {FEDERATION_LABEL: self.settings.federation},
        });
        let object = cluster.objects.get(&key);
        match object {
            Some(object) => {
                metadata["uid"] = json!(&*object.uid);
                metadata["resourceVersion"] = json!(object.revision.to_string());
            }
            None => metadata["resourceVersion"] = json!("1"),
        }
        let data = json!({"revision": recorded.to_string()});
        let record = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
        Step::send(if object.is_some() {
            MemberRequest::Update { object: record }
        } else {
            MemberRequest::Create { object: record }
        })
    }

    /// Creates the namespace of the record if it is missing.
    fn own_namespace_step(&self, cluster: &Cluster) -> Step {
        let progress = cluster.progress.get(&self.own_namespace_key());
        if !cluster.is_available(Kind::ConfigMap) || progress.is_none_or(|progress| progress.exists) {
            return Step::Settled;
        }
        let metadata = json!({"name": self.settings.namespace, "resourceVersion": "1"});
        let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata});
        Step::send(MemberRequest::Create { object })
    }
}

/// Reports whether the controller made the member object for this federated object.
pub fn is_copy(object: &MemberObject, federated: &FederatedObject) -> bool {
    object.mark.as_ref().is_some_and(|mark| mark.source_uid == federated.uid)
}

fn replicas_difference(desired: Option<u32>, object: &MemberObject) -> Difference {
    Difference { path: REPLICAS_PATH.to_owned(), desired: json!(desired), actual: json!(object.replicas) }
}

fn variant(progress: Option<&Progress>) -> Variant {
    Variant { omits_node_ports: progress.is_some_and(|progress| progress.omits_node_ports), ..Variant::default() }
}

fn precondition(object: &MemberObject) -> Precondition {
    Precondition { uid: object.uid.clone(), revision: object.revision }
}

fn delete(object: &MemberObject) -> MemberRequest {
    MemberRequest::Delete { precondition: precondition(object) }
}

/// Returns the revision of the federation API that an object of a member records.
pub fn recorded_revision(object: &MemberObject) -> Revision {
    if let Some(mark) = &object.mark {
        return mark.source_revision;
    }
    let content: Value = serde_json::from_str(&object.content).unwrap_or_default();
    content["data"]["revision"].as_str().and_then(|text| text.parse().ok()).unwrap_or_default()
}
