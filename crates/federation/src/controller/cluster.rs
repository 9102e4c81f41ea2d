//! State of one member cluster, and the progress of the controller's work in it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;

use super::failed::{Failed, backoff};
use super::queue::{Priority, WorkQueue};
use crate::federated::{FederatedObject, is_copy};
use crate::model::{ClusterLabels, HashMap, Kind, MemberObject, ObjectRef, Revision, in_namespace};
use crate::report::PropagationState;
use crate::request::{NamespaceContent, Presence, Refusal};
use crate::template::{Difference, Variant};

/// Number of times that somebody in a member cluster may revert a field before the controller stops rewriting it.
pub const MAX_REVERTS: u32 = 3;
/// Time after a cluster becomes reachable again until the controller trusts the readiness of its replicas.
pub const SETTLING_TIME: Duration = Duration::from_secs(120);
/// Initial and maximum backoff before the controller repeats a request that an API server rejected.
const REJECTED_DELAYS: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(600));
/// Initial and maximum backoff before the controller repeats a request that got no answer.
const FAILED_DELAYS: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(60));

/// Member cluster.
#[derive(Debug, Default)]
pub struct MemberState {
    pub labels: ClusterLabels,
    /// Kinds of objects that the controller has listed in this cluster since it started.
    pub listed: BTreeSet<Kind>,
    /// Kinds that the cluster refuses to list. The controller assumes that it has created no such objects here. A kind that
    /// the cluster does not have also counts as listed.
    pub refused: BTreeMap<Kind, Refusal>,
    /// Kinds that were not listed again since the cluster was unreachable. A request may have created copies unnoticed.
    pub outdated: BTreeSet<Kind>,
    /// Objects in this cluster that the controller created or adopted (label `signpost.dev/federation`).
    pub objects: BTreeMap<ObjectRef, MemberObject>,
    pub queue: WorkQueue,
    /// Objects that wait for other objects of their namespace, by namespace.
    pub blocked: HashMap<Arc<str>, BTreeSet<ObjectRef>>,
    pub is_reachable: bool,
    /// Time at which the controller started to list the cluster.
    pub start: Timestamp,
    /// Time at which the cluster became unreachable; `None` while it is reachable.
    pub lost_since: Option<Timestamp>,
    /// Time at which the cluster became reachable again; `None` if it was never lost.
    pub returned_at: Option<Timestamp>,
    /// True if the majority of all Signpost instances considers the cluster dead.
    pub is_dead: bool,
    pub progress: HashMap<ObjectRef, Progress>,
    /// UIDs of objects deleted while a request for them was in flight, so that a late response does not add them again.
    pub removed: HashMap<ObjectRef, Arc<str>>,
    /// Revision of the federation API that the controller has saved in a ConfigMap in this cluster before deletions. If the
    /// federation API later shows an older record, it was restored from a backup.
    pub recorded: Revision,
}

/// State of the propagation of one federated object to one member cluster.
#[derive(Debug, Default)]
pub struct Progress {
    /// Propagation state that the federated object's status shows for this cluster; `None` until first processed.
    pub state: Option<PropagationState>,
    pub failure: Option<Failed>,
    /// True if the cluster already has an object with this name that does not belong to the federation.
    pub exists: bool,
    /// True if the controller has sent a request to create the copy, and has no answer.
    pub may_exist: bool,
    /// Time since which the controller delays the creation of the copy.
    pub missing_since: Option<Timestamp>,
    /// Time since which the copy of a workload has ready replicas.
    pub ready_since: Option<Timestamp>,
    /// Variant of the template for which a server-side apply is under way.
    pub applying: Option<Variant>,
    /// Differences that the member's admission control has made in the controller's last apply.
    pub admitted: Vec<Difference>,
    pub omits_node_ports: bool,
    /// True if the next update must take ownership of all fields. It is set when an update is rejected as invalid, because
    /// fields that a user of the member cluster has added can be the cause.
    pub needs_ownership: bool,
    /// Fields that somebody in the member has reverted.
    pub reverts: Vec<Revert>,
    /// True if the fields that were changed back since the controller's last write are already counted in `reverts`.
    pub is_counted: bool,
    /// `spec.replicas` that the controller wrote last.
    pub written_replicas: Option<u32>,
    /// Value of `spec.replicas` in the write request that is in flight, if any.
    pub requested_replicas: Option<u32>,
    /// Number of times that somebody in the member has deleted the object.
    pub deletions: u32,
    pub pods: PodCapacity,
    /// Result of the search for foreign (not federated) objects in a namespace that the controller is about to delete. It
    /// is valid only for the controller's next step, because somebody can create objects there at any time.
    pub content: Option<NamespaceContent>,
    /// Result of the search for the object's data. Once the location is recorded, it is valid only for the next step.
    pub presence: Option<Presence>,
    /// Time since which the copy of a custom resource waits for its first status.
    pub unserved_since: Option<Timestamp>,
    /// True if the cluster lacks the kind of a custom resource, or no operator has given the copy a status in time.
    pub lacks_operator: bool,
}

/// Field that the controller wrote and that somebody in the member cluster then changed back.
#[derive(Debug, Clone, PartialEq)]
pub struct Revert {
    /// JSON pointer of the field.
    pub path: String,
    /// Value that the federation wants.
    pub desired: Value,
    pub count: u32,
}

/// State that detects when a cluster cannot schedule all pods of a workload, and then limits its replicas there.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PodCapacity {
    /// Time since which not all replicas are ready.
    pub unready_since: Option<Timestamp>,
    /// Maximum number of replicas, and the time at which this limit expires.
    pub limit: Option<(u32, Timestamp)>,
    /// Number of times that the unschedulable pods were counted. The delay until the next count grows with it.
    pub attempts: u32,
    /// Time of the next count of unschedulable pods.
    pub next_count: Option<Timestamp>,
}

impl MemberState {
    pub fn new(labels: ClusterLabels, now: Timestamp) -> MemberState {
        MemberState { labels, is_reachable: true, start: now, ..MemberState::default() }
    }

    /// Reports whether the controller has listed both this kind and ConfigMaps in the cluster. ConfigMaps are always
    /// needed, because the controller keeps a ConfigMap there to detect a restore of the federation API from a backup.
    pub fn is_listed(&self, kind: Kind) -> bool {
        self.listed.contains(&kind) && self.listed.contains(&Kind::ConfigMap)
    }

    /// Reports whether the cluster has neither listed nor refused this kind yet.
    pub fn awaits_list(&self, kind: Kind) -> bool {
        !self.is_listed(kind) && !self.refused.contains_key(&kind)
    }

    /// Reports whether requests for this kind can be sent.
    pub fn is_available(&self, kind: Kind) -> bool {
        self.is_reachable && self.is_listed(kind) && !self.outdated.contains(&kind)
    }

    /// Returns the time since which objects of this kind cannot be read or changed.
    pub fn unavailable_since(&self, kind: Kind) -> Option<Timestamp> {
        if self.is_available(kind) { None } else { Some(self.lost_since.unwrap_or(self.start)) }
    }

    /// Reports whether the cluster has forbidden listing this kind for at least `delay`. The controller then assumes that
    /// it has no such objects there. The delay is needed because API servers also refuse lists just after their start.
    pub fn is_refused(&self, now: Timestamp, kind: Kind, delay: Duration) -> bool {
        self.refused.contains_key(&kind) && self.unavailable_since(kind).is_some_and(|since| now >= since + delay)
    }

    /// Reports whether the cluster's counts of ready replicas can be trusted. They cannot for `SETTLING_TIME` after an
    /// outage, because Kubernetes needs some time to notice lost nodes.
    pub fn is_settled(&self, now: Timestamp) -> bool {
        self.returned_at.is_none_or(|at| now >= at + SETTLING_TIME)
    }

    pub fn set_reachable(&mut self, now: Timestamp, is_reachable: bool) {
        self.is_reachable = is_reachable;
        if is_reachable {
            self.lost_since = None;
            self.returned_at = Some(now);
        } else {
            self.lost_since = Some(now);
            self.outdated = self.listed.clone();
        }
    }

    /// Returns the object that the controller has made in this cluster for `federated`.
    pub fn copy_of(&self, federated: &FederatedObject) -> Option<&MemberObject> {
        self.objects.get(&federated.key).filter(|object| is_copy(object, federated))
    }

    /// Reports whether the copy of `workload` has a ready pod that is not about to be removed.
    pub fn has_ready_pod(&self, workload: &FederatedObject) -> bool {
        self.copy_of(workload).is_some_and(MemberObject::has_ready_pod)
    }

    /// Returns the objects in a namespace.
    pub fn objects_in<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a MemberObject> {
        self.listed.iter().flat_map(move |kind| in_namespace(&self.objects, *kind, namespace))
    }

    /// Queues the copy of a Namespace after an object in it is gone, which may unblock its deletion.
    pub fn push_namespace(&mut self, namespace: &str) {
        let key = ObjectRef::namespace(namespace);
        if self.objects.contains_key(&key) {
            self.queue.push(&key, Priority::Resync);
        }
    }
}

impl Progress {
    /// Forgets failures and deletions after a user changed the federated object. Counts of reverted fields are kept.
    pub fn reset(&mut self) {
        self.failure = None;
        self.omits_node_ports = false;
        self.needs_ownership = false;
        self.deletions = 0;
        self.exists = false;
        self.presence = None;
    }

    /// Records a failed request, and delays the next attempt.
    pub fn fail(&mut self, now: Timestamp, problem: Option<(String, String)>, error: String) {
        let attempts = self.failure.as_ref().map_or(0, |failure| failure.attempts) + 1;
        let delays = if problem.is_some() { REJECTED_DELAYS } else { FAILED_DELAYS };
        let retry_at = now + backoff(delays, attempts);
        self.failure = Some(Failed { problem, error, attempts, retry_at });
    }

    /// Reports whether the controller no longer rewrites this field, because the member cluster reverted it too often.
    pub fn has_yielded(&self, difference: &Difference) -> bool {
        self.reverts.iter().any(|revert| {
            revert.count >= MAX_REVERTS && revert.path == difference.path && revert.desired == difference.desired
        })
    }

    /// Accepts the `differences` that remain after an apply, except for fields in which the controller has yielded.
    pub fn admit(&mut self, mut differences: Vec<Difference>) {
        differences.retain(|difference| !self.has_yielded(difference));
        self.admitted = differences;
    }

    /// Counts each field in `differences` as reverted in the member, at most once between two writes of the object.
    pub fn count_reverts(&mut self, differences: &[Difference]) {
        if self.is_counted || defect!(EndlessReverts) {
            return;
        }
        self.is_counted = true;
        for difference in differences {
            let first = Revert { path: difference.path.clone(), desired: difference.desired.clone(), count: 1 };
            match self.reverts.iter_mut().find(|revert| revert.path == difference.path) {
                Some(revert) if revert.desired == difference.desired => revert.count += 1,
                // A user of the federation has changed the field in the meantime.
                Some(revert) => *revert = first,
                None => self.reverts.push(first),
            }
        }
    }
}

impl PodCapacity {
    /// Notes whether the workload has unready replicas now. Once all are ready and no limit is in effect, the state is reset.
    pub fn update(&mut self, now: Timestamp, is_unready: bool) {
        if is_unready {
            self.unready_since = self.unready_since.or(Some(now));
        } else if self.limit.is_none_or(|(_, end)| end <= now) {
            *self = PodCapacity::default();
        } else {
            self.unready_since = None;
        }
    }
}
