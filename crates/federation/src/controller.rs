//! The controller as a state machine: events in, requests out. It uses no clock, network or random source.
//!
//! [`Controller::handle`] stores what an event reports, and queues the objects that it may affect.
//! [`Controller::next_request`] takes an object from a queue, and computes its next step from the stored state alone.
//! [`Controller::finish`] applies the result of the request.

mod cluster;
mod queue;
mod records;
mod restore_guard;
mod status;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use cluster::{Cluster, Failed, MAX_REVERTS, PodCapacity, Progress, SETTLING_TIME, backoff};
use jiff::Timestamp;
use queue::{Priority, WorkQueue};
use records::{Tombstone, read_record, read_tombstone, recorded_revision, tombstone_name};
use restore_guard::RestoreGuard;
use serde_json::{Value, json};
pub use status::{ClusterStatus, FederationStatus, ObjectStatus, PlannedChange};

use crate::annotations::{ON_DELETE_ANNOTATION, OnClusterLoss, Placement};
use crate::model::{
    CASCADE_FINALIZERS, ClusterLabels, ClusterName, FEDERATION_LABEL, FINALIZER, FederatedObject, Kind, Mark,
    MemberObject, ObjectKey, RECORD_LABEL, Revision,
};
use crate::planner::{ClusterReplicas, PlannedCluster, distribute, limit_decreases};
use crate::report::{ClusterReport, PropagationState, status_patch};
use crate::request::{
    Failure, FailureReason, FederationRequest, MemberRequest, Precondition, Request, Response, Target, UserEvent,
};
use crate::template::{Difference, Variant, read_federated, read_member};

/// Annotation with which an operator confirms a restore of the federation API from a backup. It is on the controller's
/// Namespace.
pub const CONFIRMATION_ANNOTATION: &str = "signpost.dev/confirmed-restore";

/// Time for which the pods of a workload may be unready before the unschedulable ones are counted.
const UNREADY_TIME: Duration = Duration::from_secs(60);
/// Maximum number of Events that wait to be written. Further ones are dropped.
const MAX_USER_EVENTS: usize = 1_000;
/// Shortest and longest time for which a cluster gets fewer replicas of a workload after it failed to schedule pods.
const CAPACITY_DELAYS: (Duration, Duration) = (Duration::from_secs(300), Duration::from_secs(6 * 3600));
/// First and longest delay before a failed request to the federation API is repeated.
const FEDERATION_DELAYS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// Maximum number of objects that one call of `next_request` examines. Most objects need no request, and other events must
/// not wait for thousands of them.
const MAX_STEPS: usize = 100;
/// Number of failed requests for an object (about 50 s of retries) before the failure is shown to users.
const MAX_SILENT_FAILURES: u32 = 8;
/// JSON pointer to a workload's replica count. The count is set per cluster, unlike the rest of the copied content.
const REPLICAS_PATH: &str = "/spec/replicas";

/// Constant settings of a federation.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Value of the label `signpost.dev/federation` on member objects: letters, digits, `-`, `_` and `.`, at most 63.
    pub federation: String,
    /// DNS zone of the federation, without a final dot.
    pub zone: String,
    /// Namespace of the controller's own objects, in the federation API and in the members.
    pub namespace: String,
    /// Time after which an unavailable cluster is considered dead: deletions continue without it, and its replicas are
    /// replaced if the user wants that.
    pub dead_after: Duration,
}

/// Input of the controller.
#[derive(Debug, Clone)]
pub enum Event {
    /// Complete list of one kind in the federation API. `revision` is the `resourceVersion` of the list.
    FederatedListed {
        kind: Kind,
        revision: Revision,
        objects: Vec<FederatedObject>,
    },
    FederatedStored(FederatedObject),
    /// The object with this UID no longer exists in the federation API.
    FederatedRemoved {
        key: ObjectKey,
        uid: Arc<str>,
    },
    /// Complete list of the controller's bookkeeping ConfigMaps (records of deletions) in the federation API, as JSON.
    RecordsListed(Vec<Value>),
    /// Value of `signpost.dev/confirmed-restore`, with which an operator confirms a restore from a backup; 0 if missing.
    RestoreConfirmed(Revision),
    /// The API server of a member cluster denies the controller permission to list objects of this kind.
    MemberForbidden {
        cluster: ClusterName,
        kind: Kind,
    },
    /// A member cluster has returned the complete list of its federation-labelled objects of one kind.
    MemberListed {
        cluster: ClusterName,
        kind: Kind,
        objects: Vec<MemberObject>,
    },
    MemberStored {
        cluster: ClusterName,
        object: MemberObject,
    },
    /// The object with this UID is gone, or has lost the label of the federation.
    MemberRemoved {
        cluster: ClusterName,
        key: ObjectKey,
        uid: Arc<str>,
    },
    /// Requests to the API server of a member fail, or succeed again.
    MemberReachable {
        cluster: ClusterName,
        is_reachable: bool,
    },
    /// The majority of all Signpost instances now considers the member cluster dead, or alive again.
    MemberDead {
        cluster: ClusterName,
        is_dead: bool,
    },
}

/// Next action for one object in one member cluster. It is only a decision; the caller carries it out.
#[derive(Debug, Clone, PartialEq)]
enum Step {
    /// Nothing needs to be done: the member's copy is as desired, or the object does not belong in this cluster.
    Settled,
    /// Nothing can be done until a further event arrives.
    Wait,
    Problem {
        reason: &'static str,
        message: String,
    },
    Send {
        request: MemberRequest,
        /// Fields that somebody has changed in the member cluster, and that the request sets back to the desired values.
        reverts: Vec<Difference>,
        /// Reason why the member keeps a deleted Namespace. If set, the request only removes our label and annotations.
        reason_to_keep: Option<String>,
    },
}

impl Step {
    fn problem(reason: &'static str, message: impl Into<String>) -> Step {
        Step::Problem { reason, message: message.into() }
    }

    fn send(request: MemberRequest) -> Step {
        Step::Send { request, reverts: Vec::new(), reason_to_keep: None }
    }
}

/// State of the federation API and all members, and the work that follows from it.
#[derive(Debug)]
pub struct Controller {
    settings: Settings,
    is_leader: bool,
    federated: BTreeMap<ObjectKey, FederatedObject>,
    /// Federated objects that are being deleted.
    deleting: BTreeSet<ObjectKey>,
    guard: RestoreGuard,
    clusters: BTreeMap<ClusterName, Cluster>,
    /// Deletions that unavailable clusters have missed, by ConfigMap name. Incomplete until `has_tombstones` is true.
    tombstones: BTreeMap<String, Tombstone>,
    has_tombstones: bool,
    /// `resourceVersion` of the federation API at the latest deletion of a federated object. The members store this number
    /// before the deletion completes. If the API later has a lower number, it was restored from a backup.
    needed_record: Revision,
    /// Objects that wait for a request to the federation API.
    queue: WorkQueue,
    /// Failed requests to the federation API.
    failures: HashMap<ObjectKey, Failed>,
    events: Vec<UserEvent>,
}

impl Controller {
    pub fn new(settings: Settings) -> Controller {
        Controller {
            settings,
            is_leader: false,
            federated: BTreeMap::new(),
            deleting: BTreeSet::new(),
            guard: RestoreGuard::default(),
            clusters: BTreeMap::new(),
            tombstones: BTreeMap::new(),
            has_tombstones: false,
            needed_record: 0,
            queue: WorkQueue::default(),
            failures: HashMap::new(),
            events: Vec::new(),
        }
    }

    /// Replaces the list of members. The state of members that stay is kept.
    pub fn set_clusters(&mut self, now: Timestamp, clusters: Vec<(ClusterName, ClusterLabels)>) {
        let names: BTreeSet<ClusterName> = clusters.iter().map(|(name, _)| name.clone()).collect();
        self.clusters.retain(|name, _| names.contains(name));
        for (name, labels) in clusters {
            match self.clusters.get_mut(&name) {
                Some(cluster) => cluster.labels = labels,
                None => {
                    self.clusters.insert(name, Cluster::new(labels, now));
                }
            }
        }
        self.push_all();
    }

    /// Sets whether this instance is the leader. Only the leader produces requests, but every instance processes events.
    pub fn set_leader(&mut self, is_leader: bool) {
        if is_leader && !self.is_leader {
            // Searches of an earlier leadership are outdated.
            let progress = self.clusters.values_mut().flat_map(|cluster| cluster.progress.values_mut());
            progress.for_each(|progress| progress.content = None);
        }
        self.is_leader = is_leader;
    }

    pub fn handle(&mut self, now: Timestamp, event: Event) {
        match event {
            Event::FederatedListed { kind, revision, objects } => self.federated_listed(kind, revision, objects),
            Event::FederatedStored(object) => self.federated_stored(object),
            Event::FederatedRemoved { key, uid } => {
                if self.federated.get(&key).is_some_and(|object| object.uid == uid) {
                    self.remove_federated(&key);
                }
            }
            Event::RecordsListed(records) => {
                self.guard.set_own_record(records.iter().find_map(read_record).unwrap_or_default());
                let record = self.record_key();
                self.push_everywhere(&record, Priority::Resync);
                let tombstones = records.iter().filter_map(read_tombstone);
                self.tombstones = tombstones.map(|one| (tombstone_name(&one.cluster, &one.uid), one)).collect();
                self.has_tombstones = true;
                let keys: Vec<ObjectKey> = self.tombstones.values().map(|one| one.key.clone()).collect();
                keys.iter().for_each(|key| self.push_everywhere(key, Priority::Resync));
                self.push_all_tombstones();
            }
            Event::RestoreConfirmed(revision) => {
                self.guard.confirm(revision);
                let deleted = self.deleting.iter().filter_map(|key| self.federated.get(key));
                self.needed_record = deleted.map(|object| self.guard.stamp(object.revision)).max().unwrap_or_default();
                self.push_all();
            }
            Event::MemberForbidden { cluster: name, kind } => {
                if let Some(cluster) = self.clusters.get_mut(&name)
                    && !cluster.listed.contains(&kind)
                    && cluster.forbidden.insert(kind)
                {
                    self.push_kind(&name, kind);
                }
            }
            Event::MemberListed { cluster, kind, objects } => self.member_listed(now, &cluster, kind, objects),
            Event::MemberStored { cluster, object } => self.member_stored(now, &cluster, object),
            Event::MemberRemoved { cluster, key, uid } => self.member_removed(&cluster, &key, &uid),
            Event::MemberReachable { cluster, is_reachable } => {
                if let Some(state) = self.clusters.get_mut(&cluster).filter(|state| state.is_reachable != is_reachable)
                {
                    state.set_reachable(now, is_reachable);
                    self.cluster_changed(&cluster);
                    self.push_workloads_at(now + SETTLING_TIME);
                }
            }
            Event::MemberDead { cluster, is_dead } => {
                if let Some(state) = self.clusters.get_mut(&cluster).filter(|state| state.is_dead != is_dead) {
                    state.is_dead = is_dead;
                    self.cluster_changed(&cluster);
                }
            }
        }
    }

    /// Returns the next request to an API server and the object that it concerns. The caller sends it and passes
    /// the result to [`finish`](Controller::finish). No second request for this object and target is returned
    /// before that.
    ///
    /// `None` can also mean that the controller has examined many objects without a request. Then
    /// [`next_deadline`](Controller::next_deadline) has passed, and the caller should ask again.
    pub fn next_request(&mut self, now: Timestamp, target: &Target) -> Option<(ObjectKey, Request)> {
        if !self.is_leader || self.is_blocked() {
            return None;
        }
        if defect!(SharedQueue) && self.clusters.values().any(|cluster| cluster.queue.is_busy()) {
            return None;
        }
        match target {
            Target::Federation => self.next_federation_request(now),
            Target::Member(name) => self.next_member_request(now, name),
        }
    }

    /// Returns the time at which [`next_request`](Controller::next_request) may return more without a new event.
    pub fn next_deadline(&self, target: &Target) -> Option<Timestamp> {
        if !self.is_leader || self.is_blocked() {
            return None;
        }
        match target {
            Target::Federation => self.queue.next_deadline(),
            Target::Member(name) => self.clusters.get(name)?.queue.next_deadline(),
        }
    }

    /// Returns the Events for users since the last call.
    pub fn take_events(&mut self) -> Vec<UserEvent> {
        std::mem::take(&mut self.events)
    }

    /// Returns a message for operators while writes are paused because the federation API was restored or emptied.
    pub fn paused(&self) -> Option<String> {
        let revision = self.guard.unconfirmed()?;
        let namespace = &self.settings.namespace;
        Some(format!(
            "the federation API was restored or emptied: its revision is {}, but the members have recorded {revision}. \
             Check `signpost federate plan`, then run in the federation API: kubectl annotate namespace {namespace} --overwrite \
             {CONFIRMATION_ANNOTATION}={revision}",
            self.guard.latest()
        ))
    }

    /// Reports whether all requests must wait: the federation API is not fully listed yet, or was restored from a backup.
    fn is_blocked(&self) -> bool {
        !self.guard.is_complete() || !self.has_tombstones || self.guard.unconfirmed().is_some()
    }
}

/// Methods that update the stored state and queue the affected objects.
impl Controller {
    fn federated_listed(&mut self, kind: Kind, revision: Revision, objects: Vec<FederatedObject>) {
        self.guard.listed(kind, revision);
        let listed: BTreeSet<ObjectKey> = objects.iter().map(|object| object.key.clone()).collect();
        let missing: Vec<ObjectKey> =
            self.federated.keys().filter(|key| key.kind == kind && !listed.contains(key)).cloned().collect();
        missing.iter().for_each(|key| self.remove_federated(key));
        for object in objects {
            self.store_federated(object, Priority::Resync);
        }
        self.push_all_tombstones();
    }

    fn federated_stored(&mut self, object: FederatedObject) {
        self.guard.changed(object.key.kind, object.revision);
        self.store_newer(object);
    }

    /// Stores a federated object in the controller's cache, unless the cache has the same or a newer `resourceVersion`.
    fn store_newer(&mut self, object: FederatedObject) {
        if self.federated.get(&object.key).is_none_or(|known| known.revision < object.revision) {
            self.store_federated(object, Priority::User);
        }
    }

    fn store_federated(&mut self, object: FederatedObject, priority: Priority) {
        let key = object.key.clone();
        let stamp = self.guard.stamp(object.revision);
        if object.is_deleted && object.has_finalizer() && stamp > self.needed_record {
            self.needed_record = stamp;
            let record = self.record_key();
            self.push_everywhere(&record, Priority::User);
        }
        if object.is_deleted {
            self.deleting.insert(key.clone());
        } else {
            self.deleting.remove(&key);
        }
        let previous = self.federated.insert(key.clone(), object);
        let is_changed = previous.is_none_or(|previous| !previous.has_same_intent(&self.federated[&key]));
        if is_changed {
            for cluster in self.clusters.values_mut() {
                if let Some(progress) = cluster.progress.get_mut(&key) {
                    progress.reset();
                }
            }
            self.failures.remove(&key);
            if let Err(error) = &self.federated[&key].placement {
                let message = error.to_string();
                self.report(&key, "InvalidAnnotation", message);
            }
            self.push_everywhere(&key, priority);
        } else {
            self.queue.push(&key, Priority::Resync);
        }
    }

    /// Removes a federated object and its per-cluster sync state from memory. Its copies in the members are not touched.
    fn remove_federated(&mut self, key: &ObjectKey) {
        let Some(object) = self.federated.remove(key) else { return };
        self.deleting.remove(key);
        self.failures.remove(key);
        for cluster in self.clusters.values_mut() {
            cluster.progress.remove(key);
        }
        self.push_everywhere(key, Priority::Resync);
        self.push_tombstones(&object.uid);
        let names: Vec<ClusterName> = self.clusters.keys().cloned().collect();
        names.iter().for_each(|name| self.push_namespace(name, &key.namespace));
    }

    fn member_listed(&mut self, now: Timestamp, name: &ClusterName, kind: Kind, objects: Vec<MemberObject>) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        let listed: BTreeSet<ObjectKey> = objects.iter().map(|object| object.key.clone()).collect();
        let missing: Vec<(ObjectKey, Arc<str>)> = cluster
            .objects
            .values()
            .filter(|object| object.key.kind == kind && !listed.contains(&object.key))
            .map(|object| (object.key.clone(), object.uid.clone()))
            .collect();
        cluster.listed.insert(kind);
        cluster.forbidden.remove(&kind);
        for (key, uid) in missing {
            self.member_removed(name, &key, &uid);
        }
        for object in objects {
            // A restored member has lower revisions. The list is right, and the watch repeats later changes.
            if let Some(cluster) = self.clusters.get_mut(name)
                && cluster.objects.get(&object.key).is_some_and(|known| known.revision > object.revision)
            {
                cluster.objects.remove(&object.key);
            }
            self.member_stored(now, name, object);
        }
        // ConfigMaps contain the record, without which no kind is processed.
        // Deleted Namespaces wait for the lists of all kinds.
        let kinds = if kind == Kind::ConfigMap { &Kind::ALL[..] } else { &[kind, Kind::Namespace] };
        kinds.iter().for_each(|kind| self.push_kind(name, *kind));
    }

    fn member_stored(&mut self, now: Timestamp, name: &ClusterName, object: MemberObject) {
        let record = self.record_key();
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        let key = object.key.clone();
        let previous = cluster.objects.get(&key);
        if previous.is_some_and(|known| known.revision >= object.revision) {
            return;
        }
        // Other objects can contain any `data.revision`.
        let revision = if key == record || object.mark.is_some() { recorded_revision(&object) } else { 0 };
        if key == record {
            let before = std::mem::replace(&mut cluster.recorded, revision);
            self.guard.member_record(revision);
            let guard = &self.guard;
            let is_recorded = |object: &FederatedObject| {
                let stamp = guard.stamp(object.revision);
                before < stamp && stamp <= revision
            };
            let deleted = self.deleting.iter().filter(|key| self.federated.get(key).is_some_and(is_recorded));
            deleted.for_each(|key| self.queue.push(key, Priority::Resync));
        }
        self.guard.recorded(revision);
        let mut becomes_unready = false;
        if key.kind.has_replicas() {
            let is_unready = object.status.ready_replicas < object.replicas.unwrap_or_default();
            let pods = &mut cluster.progress.entry(key.clone()).or_default().pods;
            if is_unready {
                pods.unready_since = pods.unready_since.or(Some(now));
                becomes_unready = pods.unready_since == Some(now);
            } else if pods.limit.is_none_or(|(_, end)| end <= now) {
                *pods = PodCapacity::default();
            } else {
                pods.unready_since = None;
            }
        }
        let is_ready_elsewhere =
            previous.is_none_or(|known| known.status != object.status || known.replicas != object.replicas);
        cluster.objects.insert(key.clone(), object);
        cluster.queue.push(&key, Priority::Resync);
        self.queue.push(&key, Priority::Resync);
        if key.kind.has_replicas() && is_ready_elsewhere {
            // Replicas that became ready here may allow a decrease in another cluster.
            self.push_everywhere(&key, Priority::Resync);
        }
        if becomes_unready {
            for cluster in self.clusters.values_mut() {
                // An instance that does not lead never takes objects from its queues.
                cluster.queue.wake(now);
                cluster.queue.push_at(&key, now + UNREADY_TIME);
            }
        }
    }

    fn member_removed(&mut self, name: &ClusterName, key: &ObjectKey, uid: &str) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        let Some(object) = cluster.objects.get(key).filter(|object| *object.uid == *uid) else { return };
        // The controller deletes objects only if their federated object was deleted.
        let is_wanted = self.federated.get(key).is_some_and(|f| !f.is_deleted && is_copy(object, f));
        if is_wanted {
            cluster.progress.entry(key.clone()).or_default().deletions += 1;
        }
        if !self.federated.contains_key(key) {
            cluster.progress.remove(key);
        }
        if cluster.queue.is_in_flight(key) {
            cluster.removed.insert(key.clone(), object.uid.clone());
        }
        let source = object.mark.as_ref().map(|mark| mark.source_uid.clone());
        cluster.objects.remove(key);
        if *key == self.record_key() {
            self.clusters.get_mut(name).expect("found above").recorded = 0;
        }
        self.push_everywhere(key, Priority::Resync);
        if let Some(source) = source {
            self.push_tombstones(&source);
        }
        self.push_namespace(name, &key.namespace);
    }

    /// Queues a member's Namespace for reconciliation after an object in it is gone, which may unblock its deletion.
    fn push_namespace(&mut self, cluster: &ClusterName, namespace: &str) {
        let key = ObjectKey::new(Kind::Namespace, "", namespace);
        if let Some(cluster) = self.clusters.get_mut(cluster).filter(|cluster| cluster.objects.contains_key(&key)) {
            cluster.queue.push(&key, Priority::Resync);
        }
    }

    /// Queues all objects for reconciliation in the member cluster `name`, after its availability has changed.
    fn cluster_changed(&mut self, name: &ClusterName) {
        Kind::ALL.into_iter().for_each(|kind| self.push_kind(name, kind));
    }

    /// Queues all objects of one kind for reconciliation in the member cluster `name`.
    fn push_kind(&mut self, name: &ClusterName, kind: Kind) {
        let record = self.record_key();
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        cluster.queue.push(&record, Priority::Resync);
        let of_kind = |key: &&ObjectKey| key.kind == kind;
        for key in self.federated.keys().chain(cluster.objects.keys()).filter(of_kind).cloned().collect::<Vec<_>>() {
            cluster.queue.push(&key, Priority::Resync);
        }
        self.deleting.iter().filter(of_kind).for_each(|key| self.queue.push(key, Priority::Resync));
        if kind.has_replicas() {
            // Replicas may move to other clusters.
            for key in self.federated.keys().filter(of_kind) {
                self.queue.push(key, Priority::Resync);
                self.clusters.values_mut().for_each(|cluster| cluster.queue.push(key, Priority::Resync));
            }
        }
        self.push_all_tombstones();
    }

    /// Schedules all workloads (objects with replicas) for reconciliation in every member cluster at the time `at`.
    fn push_workloads_at(&mut self, at: Timestamp) {
        for key in self.federated.keys().filter(|key| key.kind.has_replicas()) {
            self.clusters.values_mut().for_each(|cluster| cluster.queue.push_at(key, at));
        }
    }

    fn push_everywhere(&mut self, key: &ObjectKey, priority: Priority) {
        self.queue.push(key, priority);
        self.clusters.values_mut().for_each(|cluster| cluster.queue.push(key, priority));
    }

    fn push_all(&mut self) {
        let names: Vec<ClusterName> = self.clusters.keys().cloned().collect();
        names.iter().for_each(|name| self.cluster_changed(name));
        self.federated.keys().for_each(|key| self.queue.push(key, Priority::Resync));
    }

    /// Queues the tombstones (records of deletions that clusters have missed) of the federated object with this UID.
    fn push_tombstones(&mut self, uid: &str) {
        let names = self.tombstones.iter().filter(|(_, tombstone)| *tombstone.uid == *uid).map(|(name, _)| name);
        for name in names {
            self.queue.push(&ObjectKey::new(Kind::ConfigMap, &self.settings.namespace, name), Priority::Resync);
        }
    }

    fn push_all_tombstones(&mut self) {
        for name in self.tombstones.keys() {
            self.queue.push(&ObjectKey::new(Kind::ConfigMap, &self.settings.namespace, name), Priority::Resync);
        }
    }
}

/// Methods that take the next requests from the queues and process their results.
impl Controller {
    fn next_federation_request(&mut self, now: Timestamp) -> Option<(ObjectKey, Request)> {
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

    fn next_member_request(&mut self, now: Timestamp, name: &ClusterName) -> Option<(ObjectKey, Request)> {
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

    /// Reconciles the object `key` in the member cluster `name`: updates its sync state, and returns the request to send.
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

    /// Records the sync state of the object `key` in the member `name`, and emits a warning Event if it is a new problem.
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

    /// Queues a Kubernetes warning Event about the federated object `key`.
    fn report(&mut self, key: &ObjectKey, reason: &str, message: String) {
        let Some(federated) = self.federated.get(key) else { return };
        self.warn(key, federated.uid.clone(), reason, message);
    }

    /// Emits a warning Event: a Namespace was deleted in the federation API, but the member cluster `name` keeps its copy
    /// for the given `reason`.
    fn report_kept_namespace(&mut self, name: &ClusterName, key: &ObjectKey, reason: &str) {
        let Some(mark) = self.clusters[name].objects.get(key).and_then(|object| object.mark.as_ref()) else { return };
        self.warn(key, mark.source_uid.clone(), "NamespaceKept", format!("{name}: keeps the namespace: {reason}"));
    }

    fn warn(&mut self, key: &ObjectKey, uid: Arc<str>, reason: &str, message: String) {
        if self.is_leader && self.events.len() < MAX_USER_EVENTS {
            self.events.push(UserEvent { key: key.clone(), uid, is_warning: true, reason: reason.to_owned(), message });
        }
    }

    /// Returns a request to count a workload's unschedulable pods in a member, if pods were unready for `UNREADY_TIME`.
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

    /// Lowers the replicas of the workload `key` in the member `name` by its `unschedulable` pods, for a limited time.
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

/// Reports whether an error message of the API server says that a field can never be changed.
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

/// Methods that decide what to do next with an object in one member cluster.
impl Controller {
    /// Decides what to do next with the object `key` in the member cluster `name`: send a request, wait, or nothing. `now`
    /// tells whether delays and temporary replica limits have expired.
    fn member_step(&self, now: Timestamp, name: &str, cluster: &Cluster, key: &ObjectKey) -> Step {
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

    /// Returns the step that deletes a member object, or stops managing it, after its federated object was deleted.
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

    /// Returns the step that deletes a member's Namespace, provided that it contains only objects of the federation.
    fn namespace_removal_step(&self, now: Timestamp, name: &str, cluster: &Cluster, object: &MemberObject) -> Step {
        let keep = |reason| Step::Send {
            request: MemberRequest::Release { precondition: precondition(object) },
            reverts: Vec::new(),
            reason_to_keep: Some(reason),
        };
        if let Some(kind) = Kind::ALL.into_iter().find(|kind| !cluster.is_listed(*kind)) {
            // The Namespace may contain objects of this kind, perhaps because the list is forbidden.
            let is_late = cluster.unavailable_since(kind).is_some_and(|since| now >= since + self.settings.dead_after);
            let reason = || {
                format!("it might contain objects that the federation did not create: cannot list {}", kind.plural())
            };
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
                keep(format!(
                    "it contains {}, a copy of an object that no longer exists in the federation API",
                    orphan.key
                ))
            });
        }
        match cluster.progress.get(&object.key).and_then(|progress| progress.content.as_ref()) {
            None => Step::send(MemberRequest::FindForeignObjects),
            Some(content) => content.reason_to_keep().map_or_else(|| Step::send(delete(object)), keep),
        }
    }

    /// Returns the step that creates the copy of `federated` in the member `name`, or updates the existing copy `object`.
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
            let message = "the copy in the cluster is newer than the object in the federation API; to overwrite it, \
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
                        "somebody in the cluster has changed {} {MAX_REVERTS} times; the federation stops reverting {}",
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

    /// Decides what to do with an existing copy in the member `name`, which `signpost.dev/clusters` no longer selects. The
    /// controller does not delete the copy. It only adjusts the copy's replica count, or reports `NotSelected`.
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

    /// Returns the annotations for a member's copy of `federated`: the original's UID, revision and template hash.
    fn mark(&self, federated: &FederatedObject, is_adopted: bool) -> Mark {
        Mark {
            source_uid: federated.uid.clone(),
            source_revision: self.guard.stamp(federated.revision),
            template_hash: federated.template.hash.clone(),
            is_adopted,
        }
    }

    /// Returns the key of the ConfigMap that stores the revision at which a federated object was last deleted.
    fn record_key(&self) -> ObjectKey {
        ObjectKey::new(Kind::ConfigMap, &self.settings.namespace, "signpost-federation")
    }

    fn own_namespace_key(&self) -> ObjectKey {
        ObjectKey::new(Kind::Namespace, "", &self.settings.namespace)
    }

    /// Returns the step that saves `needed_record`, the revision of the latest object deletion, in a member's ConfigMap. If
    /// the federation API later has a lower revision than the member, the API was restored from a backup.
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

    /// Returns the step that creates the controller's own namespace in a member, if it is missing.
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
fn is_copy(object: &MemberObject, federated: &FederatedObject) -> bool {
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

/// Methods that decide on writes to the federation API: finalizers, records of missed deletions, and object status.
impl Controller {
    /// Returns the next write to the federation API that the object `key` needs, such as a status or finalizer update.
    fn federation_step(&self, now: Timestamp, key: &ObjectKey) -> Option<FederationRequest> {
        if *key == self.record_key() {
            return self.own_record_step();
        }
        if *key.namespace == *self.settings.namespace && key.kind == Kind::ConfigMap {
            return self.forget_step(key);
        }
        let federated = self.federated.get(key)?;
        if federated.is_deleted { self.deletion_step(now, federated) } else { self.status_step(now, federated) }
    }

    /// Returns the request that saves `needed_record`, the revision of the latest object deletion, in the federation API.
    /// Returns `None` if it is already saved. The number serves to detect a restore of that API from a backup.
    fn own_record_step(&self) -> Option<FederationRequest> {
        let key = self.record_key();
        let object = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": &*key.name, "namespace": &*key.namespace, "labels": {RECORD_LABEL: "revision"}},
            // All instances have seen this revision.
            "data": {"revision": self.needed_record.to_string()},
        });
        (self.guard.own_record() < self.needed_record).then_some(FederationRequest::Store { object })
    }

    fn status_step(&self, now: Timestamp, federated: &FederatedObject) -> Option<FederationRequest> {
        if federated.key.kind.has_replicas() && self.end_of_unknown_status(now, &federated.key).is_some() {
            // The sums over the clusters would be too low.
            return None;
        }
        let is_propagated = match &federated.placement {
            Ok(placement) => self.clusters.iter().any(|(name, cluster)| placement.selects(name, &cluster.labels)),
            Err(_) => false,
        };
        if is_propagated && !federated.has_finalizer() {
            let finalizers = federated.finalizers.iter().cloned().chain([FINALIZER.to_owned()]).collect();
            return Some(set_metadata(federated, finalizers, Vec::new()));
        }
        if !federated.key.kind.has_conditions() {
            return None;
        }
        let reports = self.cluster_reports(federated);
        let status = status_patch(federated, &reports, &self.settings.zone, now)?;
        Some(FederationRequest::SetStatus { precondition: federated_precondition(federated), status })
    }

    /// Returns the state of the object in each cluster that has it or should have it.
    fn cluster_reports<'a>(&'a self, federated: &'a FederatedObject) -> Vec<ClusterReport<'a>> {
        let selects = |name: &str, cluster: &Cluster| match &federated.placement {
            Ok(placement) => placement.selects(name, &cluster.labels),
            Err(_) => false,
        };
        let unknown =
            federated.placement.iter().flat_map(|p| p.unknown_clusters(|name| self.clusters.contains_key(name)));
        let unknown = unknown.map(|cluster| ClusterReport {
            cluster,
            state: PropagationState::Problem {
                reason: "UnknownCluster".to_owned(),
                message: "signpost.dev/clusters names a cluster that the federation does not have".to_owned(),
            },
            object: None,
        });
        self.clusters
            .iter()
            .filter_map(|(name, cluster)| {
                let object = cluster.objects.get(&federated.key);
                let object = object.filter(|object| is_copy(object, federated));
                if object.is_none() && !selects(name, cluster) {
                    return None;
                }
                let state = cluster.progress.get(&federated.key).and_then(|progress| progress.state.clone());
                let is_gone = cluster.is_dead && federated.key.kind.has_replicas();
                Some(ClusterReport {
                    cluster: name,
                    state: if is_gone {
                        PropagationState::Unreachable
                    } else {
                        state.unwrap_or(PropagationState::Pending)
                    },
                    object: object.filter(|_| !is_gone),
                })
            })
            .chain(unknown)
            .collect()
    }

    /// Returns the next write to the federation API for an object that is being deleted, or `None` if it must wait. The
    /// last write removes the finalizer, after the members have dealt with their copies.
    fn deletion_step(&self, now: Timestamp, federated: &FederatedObject) -> Option<FederationRequest> {
        let has_cascade = |name: &str| federated.finalizers.iter().any(|finalizer| finalizer == name);
        if !federated.has_finalizer() {
            // Nothing was propagated, but without a garbage collector the object would stay forever.
            return CASCADE_FINALIZERS
                .iter()
                .any(|name| has_cascade(name))
                .then(|| set_metadata(federated, own_finalizers_removed(federated), Vec::new()));
        }
        if has_cascade("orphan") && !federated.is_orphaned {
            // The namespace controller removes this finalizer a few seconds after the deletion of the namespace.
            let annotations = vec![(ON_DELETE_ANNOTATION, "orphan".to_owned())];
            return Some(set_metadata(federated, federated.finalizers.clone(), annotations));
        }
        if self.clusters.is_empty() {
            // The configuration probably contains a mistake.
            return None;
        }
        for (name, cluster) in &self.clusters {
            if cluster.queue.is_in_flight(&federated.key) {
                return None;
            }
            let kind = federated.key.kind;
            if cluster.is_available(kind) || cluster.is_refused(now, kind, self.settings.dead_after) {
                if self.member_step(now, name, cluster, &federated.key) != Step::Settled {
                    return None;
                }
            } else if !self.tombstones.contains_key(&tombstone_name(name, &federated.uid)) {
                let since = cluster.unavailable_since(federated.key.kind);
                if since.is_some_and(|since| now < since + self.settings.dead_after) {
                    return None;
                }
                return Some(FederationRequest::Store { object: self.tombstone(name, federated) });
            }
        }
        if !self.is_recorded(federated) {
            return None;
        }
        Some(set_metadata(federated, own_finalizers_removed(federated), Vec::new()))
    }

    /// Returns the next time at which the deletion of `key` stops waiting for an unavailable member, if there is one.
    fn end_of_deletion_delay(&self, now: Timestamp, key: &ObjectKey) -> Option<Timestamp> {
        let starts = self.clusters.values().filter_map(|cluster| cluster.unavailable_since(key.kind));
        starts.map(|since| since + self.settings.dead_after).filter(|end| *end > now).min()
    }

    /// Returns until when the status update of the workload `key` is postponed, or `None` if it need not wait. The status
    /// sums up all members, so it waits up to `dead_after` for each member to list its objects.
    fn end_of_unknown_status(&self, now: Timestamp, key: &ObjectKey) -> Option<Timestamp> {
        let unknown = self.clusters.values().filter(|cluster| !cluster.is_listed(key.kind));
        unknown.map(|cluster| cluster.start + self.settings.dead_after).filter(|end| *end > now).min()
    }

    /// Reports whether all available members have stored the revision at which `federated` was deleted.
    fn is_recorded(&self, federated: &FederatedObject) -> bool {
        let key = self.record_key();
        self.clusters.values().filter(|cluster| cluster.is_available(Kind::ConfigMap)).all(|cluster| {
            // A member that refuses the record must not block deletions.
            let is_refused = cluster.progress.get(&key).is_some_and(|progress| progress.failure.is_some());
            is_refused || cluster.recorded >= self.guard.stamp(federated.revision)
        })
    }

    fn tombstone(&self, cluster: &ClusterName, federated: &FederatedObject) -> Value {
        let key = &federated.key;
        json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {
                "name": tombstone_name(cluster, &federated.uid),
                "namespace": self.settings.namespace,
                "labels": {RECORD_LABEL: "tombstone"},
            },
            "data": {
                "cluster": &**cluster,
                "kind": key.kind.name(),
                "namespace": &*key.namespace,
                "name": &*key.name,
                "uid": &*federated.uid,
                "orphan": federated.is_orphaned.to_string(),
            },
        })
    }

    /// Returns the request that deletes the ConfigMap `record`, a reminder to delete a copy in a cluster that was
    /// unavailable. Returns `None` while the reminder is still needed.
    fn forget_step(&self, record: &ObjectKey) -> Option<FederationRequest> {
        let tombstone = self.tombstones.get(&*record.name)?;
        self.is_applied(tombstone).then_some(FederationRequest::Forget)
    }

    /// Reports whether the deletion that `tombstone` records is complete: the federated object and its copy are gone.
    fn is_applied(&self, tombstone: &Tombstone) -> bool {
        let Tombstone { cluster: name, key, .. } = tombstone;
        // The tombstone replaces the finalizer, so it must outlive the federated object.
        let is_deleted = self.federated.get(key).is_none_or(|federated| federated.uid != tombstone.uid);
        let Some(cluster) = self.clusters.get(name) else { return false };
        let has_object =
            |object: &MemberObject| object.mark.as_ref().is_some_and(|mark| mark.source_uid == tombstone.uid);
        is_deleted && cluster.is_available(key.kind) && !cluster.objects.get(key).is_some_and(has_object)
    }

    fn matching_tombstone(&self, cluster: &str, object: Option<&MemberObject>) -> Option<&Tombstone> {
        if self.tombstones.is_empty() {
            return None;
        }
        let object = object?;
        let mark = object.mark.as_ref()?;
        self.tombstones.get(&tombstone_name(cluster, &mark.source_uid)).filter(|tombstone| tombstone.key == object.key)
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

fn own_finalizers_removed(federated: &FederatedObject) -> Vec<String> {
    let is_own = |name: &str| name == FINALIZER || CASCADE_FINALIZERS.contains(&name);
    federated.finalizers.iter().filter(|name| !is_own(name)).cloned().collect()
}

/// Methods that distribute the replicas of a workload over the member clusters.
impl Controller {
    /// Returns how many of a workload's replicas the member cluster `name` should run now; `None` if it is not a workload.
    fn replicas_for(
        &self,
        now: Timestamp,
        federated: &FederatedObject,
        placement: &Placement,
        name: &str,
    ) -> Option<u32> {
        let total = federated.replicas?;
        let replaces_lost = placement.on_cluster_loss == OnClusterLoss::Replace && !self.is_majority_lost();
        let is_lost = |cluster: &Cluster| {
            replaces_lost && (cluster.is_dead || defect!(LossWithoutMajority) && !cluster.is_reachable)
        };
        let planned: Vec<PlannedCluster> = self
            .clusters
            .iter()
            .filter(|(name, cluster)| placement.selects(name, &cluster.labels) && !is_lost(cluster))
            .map(|(name, cluster)| {
                let spread = placement.spread.of(name);
                let capacity = capacity(now, cluster, &federated.key);
                let max = spread.max_replicas.unwrap_or(u32::MAX).min(capacity);
                PlannedCluster { name, weight: spread.weight, min: spread.min_replicas.min(max), max }
            })
            .collect();
        let targets = distribute(total, &planned, &federated.uid);
        // Limits of the user can reduce the number, but a lack of capacity must not stop replicas that work. Without any
        // selected cluster, the annotations probably contain a mistake.
        let unlimited = planned.iter().map(|cluster| {
            let spread = placement.spread.of(cluster.name);
            let max = spread.max_replicas.unwrap_or(u32::MAX);
            PlannedCluster { min: spread.min_replicas, max, ..cluster.clone() }
        });
        let needed = distribute(total, &unlimited.collect::<Vec<_>>(), &federated.uid).iter().sum();
        let needed = if needed == 0 { total } else { needed };
        let target_of = |name: &str| {
            let position = planned.iter().position(|cluster| cluster.name == name);
            position.map_or(0, |position| targets[position])
        };
        let replicas: Vec<ClusterReplicas> =
            self.clusters.iter().map(|(name, cluster)| replicas(now, cluster, federated, target_of(name))).collect();
        let allowed = limit_decreases(needed, &replicas);
        let position = self.clusters.keys().position(|cluster| **cluster == *name)?;
        Some(allowed[position])
    }

    /// Reports whether more than half of the clusters are dead. The cause is then probably the network of the instances
    /// that vote on cluster health, so no replicas are moved.
    fn is_majority_lost(&self) -> bool {
        let dead = self.clusters.values().filter(|cluster| cluster.is_dead).count();
        dead * 2 > self.clusters.len()
    }
}

fn replicas(now: Timestamp, cluster: &Cluster, federated: &FederatedObject, target: u32) -> ClusterReplicas {
    let object = cluster.objects.get(&federated.key).filter(|object| is_copy(object, federated));
    let current = object.and_then(|object| object.replicas).unwrap_or_default();
    // Two clusters must not give up replicas because of the same surplus.
    let progress = cluster.progress.get(&federated.key);
    let requested = progress.and_then(|progress| progress.requested_replicas).unwrap_or(u32::MAX);
    let unready_since = progress.and_then(|progress| progress.pods.unready_since);
    ClusterReplicas {
        current: current.min(requested),
        ready: object.map_or(0, |object| object.status.ready_replicas.min(current)),
        is_confirmed: cluster.is_available(federated.key.kind) && cluster.is_settled(now),
        is_settling: unready_since.is_some_and(|since| now < since + UNREADY_TIME),
        target,
    }
}

/// Returns the temporary replica limit of the workload `key` in a cluster that had unschedulable pods, or else `u32::MAX`.
fn capacity(now: Timestamp, cluster: &Cluster, key: &ObjectKey) -> u32 {
    let limit = cluster.progress.get(key).and_then(|progress| progress.pods.limit);
    limit.filter(|(_, end)| *end > now).map_or(u32::MAX, |(limit, _)| limit)
}

/// Planned changes and the state of the federation, for commands and the status page.
impl Controller {
    /// Returns the changes that a leader would now make in the member clusters (a dry run). If writes are paused because
    /// the federation API was restored from a backup, it assumes that an operator has confirmed the restore.
    pub fn plan(mut self, now: Timestamp) -> Vec<PlannedChange> {
        if let Some(revision) = self.guard.unconfirmed() {
            self.guard.confirm(revision);
        }
        let mut changes = Vec::new();
        for (name, cluster) in &self.clusters {
            for key in self.federated.keys().chain(cluster.objects.keys().filter(|k| !self.federated.contains_key(k))) {
                let (action, detail) = match self.member_step(now, name, cluster, key) {
                    Step::Settled | Step::Wait => continue,
                    Step::Problem { reason, message } => ("blocked", format!("{reason}: {message}")),
                    Step::Send { request, reverts, reason_to_keep } => match request {
                        MemberRequest::Create { .. } => ("create", String::new()),
                        MemberRequest::Update { .. } => ("update", paths(&reverts)),
                        MemberRequest::Adopt { .. } => ("adopt", String::new()),
                        MemberRequest::Delete { .. } => ("delete", String::new()),
                        MemberRequest::Release { .. } => ("release", reason_to_keep.unwrap_or_default()),
                        MemberRequest::CountUnschedulable { .. } => continue,
                        MemberRequest::FindForeignObjects => ("delete", "if the namespace is empty".to_owned()),
                    },
                };
                let (cluster, object) = (name.to_string(), key.to_string());
                changes.push(PlannedChange { cluster, object, action: action.to_owned(), detail });
            }
        }
        changes
    }

    /// Returns the federation's status with its lists `clusters` and `objects` left empty, and the names of all members.
    pub fn summary(&self) -> (FederationStatus, Vec<ClusterName>) {
        let status = FederationStatus {
            is_leader: self.is_leader,
            paused: self.paused(),
            clusters: Vec::new(),
            objects: Vec::new(),
        };
        (status, self.clusters.keys().cloned().collect())
    }

    /// Returns the status of a cluster, or `None` if it is no longer a member.
    pub fn cluster_status(&self, name: &ClusterName) -> Option<ClusterStatus> {
        self.clusters.get(name).map(|cluster| ClusterStatus {
            name: name.to_string(),
            is_synced: cluster.listed.union(&cluster.forbidden).count() == Kind::ALL.len(),
            is_reachable: cluster.is_reachable,
            is_dead: cluster.is_dead,
            objects: cluster.objects.len(),
            queued: cluster.queue.len(),
            orphans: cluster.objects.values().filter(|object| !self.has_source(object)).count(),
        })
    }

    /// Returns the status of up to `limit` federated objects after the key `last`, and the key of the last one if there
    /// may be more.
    pub fn object_statuses(&self, last: Option<&ObjectKey>, limit: usize) -> (Vec<ObjectStatus>, Option<ObjectKey>) {
        let after = last.map_or(Bound::Unbounded, Bound::Excluded);
        let selected = || self.federated.range::<ObjectKey, _>((after, Bound::Unbounded)).take(limit);
        let objects: Vec<ObjectStatus> = selected().map(|(_, federated)| self.object_status(federated)).collect();
        let next = selected().nth(limit.saturating_sub(1)).map(|(key, _)| key.clone());
        (objects, next)
    }

    fn object_status(&self, federated: &FederatedObject) -> ObjectStatus {
        ObjectStatus {
            kind: federated.key.kind.name().to_owned(),
            namespace: federated.key.namespace.to_string(),
            name: federated.key.name.to_string(),
            clusters: self
                .cluster_reports(federated)
                .into_iter()
                .map(|report| (report.cluster.to_owned(), describe(&report.state)))
                .collect(),
        }
    }

    /// Reports whether the original of a member cluster's object still exists in the federation API.
    fn has_source(&self, object: &MemberObject) -> bool {
        object.key == self.record_key() || self.federated.get(&object.key).is_some_and(|f| is_copy(object, f))
    }
}

fn describe(state: &PropagationState) -> String {
    match state {
        PropagationState::Synced => "synced".to_owned(),
        PropagationState::Pending => "pending".to_owned(),
        PropagationState::Unreachable => "unreachable".to_owned(),
        PropagationState::Problem { reason, message } => format!("{reason}: {message}"),
    }
}

fn paths(differences: &[Difference]) -> String {
    let paths: Vec<&str> = differences.iter().map(|difference| difference.path.as_str()).collect();
    paths.join(", ")
}
