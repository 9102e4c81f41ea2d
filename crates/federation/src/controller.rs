//! The controller as a state machine: events in, requests out. It uses no clock, network or random source.
//!
//! [`Controller::handle`] stores what an event reports, and queues the objects that it may affect.
//! [`Controller::next_request`] takes an object from a queue, and computes its next step from the stored state alone.
//! [`Controller::finish`] applies the result of the request.

mod cluster;
mod data;
mod member;
mod placement;
mod prerequisites;
mod queue;
mod records;
mod restore_guard;
mod status;
mod step;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use cluster::{Failed, MemberState, SETTLING_TIME, backoff};
use jiff::Timestamp;
use member::{REPLICAS_PATH, replicas_difference};
use placement::{CREATION_DELAY, SETTLED_AFTER, Unassigned};
use queue::{Priority, WorkQueue};
use records::{Tombstone, read_record, read_tombstone, recorded_revision, tombstone_name};
use restore_guard::RestoreGuard;
use serde_json::{Value, json};
pub use status::{FederationStatus, MemberSummary, NamespaceStatus, ObjectStatus, PlannedChange};
use step::{MemberCopy, Step};

use crate::annotations::{ON_DELETE_ANNOTATION, OnClusterLoss, RECORDED_DATA_ANNOTATION};
use crate::federated::{FederatedObject, is_copy};
use crate::layout::{Assignment, NamespaceLayout};
use crate::model::{
    Balancer, CASCADE_FINALIZERS, ClusterLabels, ClusterName, FINALIZER, HashMap, Kind, MemberObject, ObjectRef,
    RECORD_LABEL, Revision, keys_of,
};
use crate::read::{read_federated, read_member};
use crate::report::{
    CopyReport, DATA_LOST, PropagationState, describe_survival, has_current_template, placed_condition, status_patch,
};
use crate::request::{
    ApiCall, Failure, FailureReason, FederationRequest, MemberRequest, Precondition, Refusal, Response, Target,
    UserEvent,
};
use crate::template::{Difference, Variant};

/// Annotation of the controller's Namespace that lists the cluster-scoped kinds to copy, such as `clusterroles.rbac.authorization.k8s.io`.
pub const CLUSTER_KINDS_ANNOTATION: &str = "signpost.dev/cluster-kinds";
/// Annotation of the controller's Namespace that lists further custom resources without data, as [patterns](Kind::matches).
pub const CONFIGURATION_KINDS_ANNOTATION: &str = "signpost.dev/configuration-kinds";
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

/// Constant settings of a federation.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Value of the label `signpost.dev/federation` on member objects: letters, digits, `-`, `_` and `.`, at most 63.
    pub federation: String,
    /// DNS zone of the federation, without a final dot.
    pub zone: String,
    /// Namespace of the controller's own objects, in the federation API and in the members.
    pub namespace: String,
    /// Namespace of the federation API with the credentials for the members.
    pub secret_namespace: String,
    /// Time after which an unavailable cluster is considered dead even if its load balancers work, and after which
    /// deletions continue without it.
    pub dead_after: Duration,
}

impl Settings {
    /// Returns the namespaces of the federation API whose objects never leave it.
    pub fn own_namespaces(&self) -> [&str; 2] {
        [&self.namespace, &self.secret_namespace]
    }
}

/// Input of the controller.
#[derive(Debug, Clone)]
pub enum Observation {
    /// All kinds that the federation API has now.
    KindsDiscovered(BTreeSet<Kind>),
    /// The first list of a kind in the federation API is overdue, so other kinds stop waiting for it.
    ListOverdue(Kind),
    /// Entries of the annotation `signpost.dev/cluster-kinds`.
    ClusterKindsListed(Vec<String>),
    /// Entries of the annotation `signpost.dev/configuration-kinds`.
    ConfigurationKindsListed(Vec<String>),
    /// Complete list of one kind in the federation API. `revision` is the `resourceVersion` of the list.
    FederatedListed {
        kind: Kind,
        revision: Revision,
        objects: Vec<FederatedObject>,
    },
    FederatedStored(Box<FederatedObject>),
    /// The object with this UID no longer exists in the federation API.
    FederatedRemoved {
        key: ObjectRef,
        uid: Arc<str>,
    },
    /// Complete list of the controller's bookkeeping ConfigMaps (records of deletions) in the federation API, as JSON.
    RecordsListed(Vec<Value>),
    /// Value of `signpost.dev/confirmed-restore`, with which an operator confirms a restore from a backup; 0 if missing.
    RestoreConfirmed(Revision),
    /// The API server of a member cluster refuses to list the objects of this kind.
    MemberRefused {
        cluster: ClusterName,
        kind: Kind,
        refusal: Refusal,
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
        key: ObjectRef,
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

/// State of the federation API and all members, and the work that follows from it.
#[derive(Debug)]
pub struct Controller {
    settings: Settings,
    /// Key of the ConfigMap that stores the revision at which a federated object was last deleted.
    record_key: ObjectRef,
    own_namespace_key: ObjectRef,
    is_leader: bool,
    /// Kinds of the federation API, each with true once it is listed; `None` before the first discovery.
    kinds: Option<BTreeMap<Kind, bool>>,
    /// Kinds that are not listed yet, although their objects could change the layout of a namespace.
    awaited: BTreeSet<Kind>,
    /// Cluster-scoped kinds that the operator wants copied, as [`Kind::qualified_plural`] names them.
    cluster_kinds: Vec<String>,
    /// Entries of [`CONFIGURATION_KINDS_ANNOTATION`].
    configuration_kinds: Vec<String>,
    /// Kinds whose copies the controller needs to know. The set never shrinks.
    watched: BTreeSet<Kind>,
    federated: BTreeMap<ObjectRef, FederatedObject>,
    /// Layouts of all Namespaces with valid annotations, by name.
    layouts: HashMap<Arc<str>, NamespaceLayout>,
    /// Namespaces whose layout must be computed again at the end of the current event.
    outdated_layouts: BTreeSet<Arc<str>>,
    /// Federated objects that are being deleted.
    deleting: BTreeSet<ObjectRef>,
    guard: RestoreGuard,
    clusters: BTreeMap<ClusterName, MemberState>,
    /// Deletions that unavailable clusters have missed, by ConfigMap name. Incomplete until `has_tombstones` is true.
    tombstones: BTreeMap<String, Tombstone>,
    has_tombstones: bool,
    /// `resourceVersion` of the federation API at the latest deletion of a federated object. The members store this number
    /// before the deletion completes. If the API later has a lower number, it was restored from a backup.
    needed_record: Revision,
    /// Objects that wait for a request to the federation API.
    queue: WorkQueue,
    /// Failed requests to the federation API.
    failures: HashMap<ObjectRef, Failed>,
    /// Status patch that was sent for the current revision of an object. If the revision stays, the API server has dropped
    /// or replaced the values, and the same patch is not sent again.
    sent_statuses: HashMap<ObjectRef, Value>,
    events: Vec<UserEvent>,
}

impl Controller {
    pub fn new(settings: Settings) -> Controller {
        Controller {
            record_key: ObjectRef::new(Kind::ConfigMap, &settings.namespace, "signpost-federation"),
            own_namespace_key: ObjectRef::namespace(&settings.namespace),
            settings,
            is_leader: false,
            kinds: None,
            awaited: BTreeSet::new(),
            cluster_kinds: Vec::new(),
            configuration_kinds: Vec::new(),
            watched: Kind::ALWAYS_WATCHED.into(),
            federated: BTreeMap::new(),
            layouts: HashMap::default(),
            outdated_layouts: BTreeSet::new(),
            deleting: BTreeSet::new(),
            guard: RestoreGuard::default(),
            clusters: BTreeMap::new(),
            tombstones: BTreeMap::new(),
            has_tombstones: false,
            needed_record: 0,
            queue: WorkQueue::default(),
            failures: HashMap::default(),
            sent_statuses: HashMap::default(),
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
                    self.clusters.insert(name, MemberState::new(labels, now));
                }
            }
        }
        self.outdate_all_layouts();
        self.update_layouts();
        self.push_all();
    }

    /// Returns the kinds that the caller must list and watch in the members. An event can add further kinds.
    pub fn watched_kinds(&self) -> &BTreeSet<Kind> {
        &self.watched
    }

    /// Returns the load balancers in the last known status of the copies in a member.
    pub fn balancers(&self, cluster: &str) -> impl Iterator<Item = &Balancer> {
        let objects = self.clusters.get(cluster).into_iter().flat_map(|cluster| cluster.objects.values());
        objects.flat_map(|object| &object.status.balancers)
    }

    /// Sets whether this instance is the leader. Only the leader produces requests, but every instance processes events.
    pub fn set_leader(&mut self, is_leader: bool) {
        if is_leader && !self.is_leader {
            // The results of searches during an earlier leadership are outdated.
            for progress in self.clusters.values_mut().flat_map(|cluster| cluster.progress.values_mut()) {
                progress.content = None;
                progress.presence = None;
            }
            self.push_all();
        }
        self.is_leader = is_leader;
    }

    /// Stores what `event` reports, and queues the objects that it may affect.
    pub fn handle(&mut self, now: Timestamp, event: Observation) {
        match event {
            Observation::KindsDiscovered(kinds) => self.kinds_discovered(kinds),
            Observation::ListOverdue(kind) => _ = self.awaited.remove(&kind),
            Observation::ClusterKindsListed(names) => self.cluster_kinds_listed(names),
            Observation::ConfigurationKindsListed(patterns) => self.configuration_kinds_listed(patterns),
            Observation::FederatedListed { kind, revision, objects } => self.federated_listed(kind, revision, objects),
            Observation::FederatedStored(object) => self.federated_stored(*object),
            Observation::FederatedRemoved { key, uid } => {
                if self.federated.get(&key).is_some_and(|object| object.uid == uid) {
                    self.remove_federated(&key);
                }
            }
            Observation::RecordsListed(records) => self.records_listed(&records),
            Observation::RestoreConfirmed(revision) => self.restore_confirmed(revision),
            Observation::MemberRefused { cluster, kind, refusal } => self.member_refused(now, &cluster, kind, refusal),
            Observation::MemberListed { cluster, kind, objects } => self.member_listed(now, &cluster, kind, objects),
            Observation::MemberStored { cluster, object } => self.member_stored(now, &cluster, object),
            Observation::MemberRemoved { cluster, key, uid } => self.member_removed(&cluster, &key, &uid),
            Observation::MemberReachable { cluster, is_reachable } => {
                self.member_reachable(now, &cluster, is_reachable)
            }
            Observation::MemberDead { cluster, is_dead } => self.member_dead(&cluster, is_dead),
        }
        self.update_layouts();
    }

    /// Returns the next request to an API server and the object that it concerns. The caller sends it and passes
    /// the result to [`finish`](Controller::finish). No second request for this object and target is returned
    /// before that.
    ///
    /// `None` can also mean that the controller has examined many objects without a request. Then
    /// [`next_deadline`](Controller::next_deadline) has passed, and the caller should ask again.
    pub fn next_request(&mut self, now: Timestamp, target: &Target) -> Option<(ObjectRef, ApiCall)> {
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

    fn discovered_kinds(&self) -> impl Iterator<Item = Kind> {
        self.kinds.iter().flat_map(BTreeMap::keys).copied()
    }

    /// Reports whether all requests must wait: the federation API is not fully listed yet, or was restored from a backup.
    fn is_blocked(&self) -> bool {
        let is_listed = self.guard.is_complete() && self.kinds.is_some() && self.awaited.is_empty();
        !is_listed || !self.has_tombstones || self.guard.unconfirmed().is_some()
    }
}

/// Methods that update the stored state and queue the affected objects.
impl Controller {
    fn kinds_discovered(&mut self, discovered: BTreeSet<Kind>) {
        let mut old = self.kinds.take().unwrap_or_default();
        self.awaited.retain(|kind| discovered.contains(kind));
        let mut kinds = BTreeMap::new();
        for kind in discovered {
            let was_listed = old.remove(&kind);
            if was_listed.is_none() && (kind.is_stateful(&self.configuration_kinds) || kind.is_autoscaler()) {
                self.awaited.insert(kind);
            }
            kinds.insert(kind, was_listed.unwrap_or(false));
        }
        self.kinds = Some(kinds);

        // The federation API no longer has the kinds that remain in `old`.
        let withdrawn: Vec<ObjectRef> = old.keys().flat_map(|kind| keys_of(&self.federated, *kind)).cloned().collect();
        for key in &withdrawn {
            self.remove_federated(key);
        }
    }

    fn cluster_kinds_listed(&mut self, names: Vec<String>) {
        if names == self.cluster_kinds {
            return;
        }
        self.cluster_kinds = names;
        let copied = self.federated.values().filter(|object| !self.is_local(object));
        let copied_kinds: Vec<Kind> = copied.map(|object| object.key.kind).collect();
        self.watched.extend(copied_kinds);
        self.push_all();
    }

    fn configuration_kinds_listed(&mut self, patterns: Vec<String>) {
        if patterns == self.configuration_kinds {
            return;
        }
        self.configuration_kinds = patterns;
        for object in self.federated.values_mut() {
            object.is_stateful = object.key.kind.is_stateful(&self.configuration_kinds);
        }
        self.outdate_all_layouts();
        self.push_all();
    }

    fn restore_confirmed(&mut self, revision: Revision) {
        self.guard.confirm(revision);
        // The confirmation changes all stamps, including those of the deletions that are under way.
        let deleted = self.deleting.iter().filter_map(|key| self.federated.get(key));
        self.needed_record = deleted.map(|object| self.guard.stamp(object.revision)).max().unwrap_or_default();
        self.push_all();
    }

    fn records_listed(&mut self, records: &[Value]) {
        self.guard.set_own_record(records.iter().find_map(read_record).unwrap_or_default());
        self.push_record(Priority::Resync);

        let tombstones = records.iter().filter_map(read_tombstone);
        self.tombstones =
            tombstones.map(|tombstone| (tombstone_name(&tombstone.cluster, &tombstone.uid), tombstone)).collect();
        self.has_tombstones = true;
        self.watched.extend(self.tombstones.values().map(|tombstone| tombstone.key.kind));
        self.push_all_tombstones();
        self.push_tombstone_objects();
    }

    fn federated_listed(&mut self, kind: Kind, revision: Revision, objects: Vec<FederatedObject>) {
        self.guard.listed(kind, revision);
        self.awaited.remove(&kind);
        if let Some(is_listed) = self.kinds.as_mut().and_then(|kinds| kinds.get_mut(&kind)) {
            *is_listed = true;
        }
        self.push_tombstone_objects();

        let listed: BTreeSet<&ObjectRef> = objects.iter().map(|object| &object.key).collect();
        let missing: Vec<ObjectRef> =
            keys_of(&self.federated, kind).filter(|key| !listed.contains(key)).cloned().collect();
        for key in &missing {
            self.remove_federated(key);
        }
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

    /// Stores a federated object. If a user has changed it, it is queued for all API servers with this `priority`.
    fn store_federated(&mut self, mut object: FederatedObject, priority: Priority) {
        let key = object.key.clone();
        object.is_stateful = key.kind.is_stateful(&self.configuration_kinds);
        // A client that replaces all annotations removes the location of the data, but the controller still knows it.
        if object.data.is_none()
            && let Some(known) = self.federated.get(&key)
            && known.uid == object.uid
        {
            object.data = known.data.clone();
        }

        self.push_blocked(&key.namespace);
        let stamp = self.guard.stamp(object.revision);
        if object.is_deleted && object.has_finalizer() && stamp > self.needed_record {
            self.needed_record = stamp;
            self.push_record(Priority::User);
        }
        if object.is_deleted {
            self.deleting.insert(key.clone());
        } else {
            self.deleting.remove(&key);
        }
        if object.has_finalizer() || !self.is_local(&object) {
            self.watched.insert(key.kind);
        }
        self.sent_statuses.remove(&key);

        let previous = self.federated.insert(key.clone(), object);
        if key.kind == Kind::Namespace
            && let Some(previous) = &previous
        {
            self.namespace_changed(previous);
        }
        let current = &self.federated[&key];
        let is_new = previous.as_ref().is_none_or(|previous| previous.uid != current.uid);
        let has_new_content = previous.as_ref().is_none_or(|previous| !previous.has_same_content(current));
        let has_new_intent = previous.as_ref().is_none_or(|previous| !previous.has_same_intent(current));
        if is_new || has_new_content {
            self.outdate_layout(&key);
            if key.kind.has_replicas() {
                self.push_dependents(|dependency| *dependency == key, Kind::is_autoscaler);
            }
        }
        if !has_new_intent {
            // Only the status or generated metadata have changed, which the members do not get.
            self.queue.push(&key, Priority::Resync);
            return;
        }

        // The change may correct the cause of earlier failures, so their delays end.
        for cluster in self.clusters.values_mut() {
            if let Some(progress) = cluster.progress.get_mut(&key) {
                progress.reset();
                if is_new {
                    progress.may_exist = false;
                }
            }
        }
        self.failures.remove(&key);
        if let Err(error) = &self.federated[&key].placement {
            let message = error.to_string();
            self.report(&key, "InvalidAnnotation", message);
        }
        self.push_everywhere(&key, priority);
    }

    /// Reacts to the differences between a stored Namespace and its `previous` version.
    fn namespace_changed(&mut self, previous: &FederatedObject) {
        self.report_layout(previous);
        if self.adopts(previous) == self.adopts(&self.federated[&previous.key]) {
            return;
        }
        // Objects that have reported `AlreadyExists` need not wait for their next attempt.
        for (key, progress) in self.clusters.values_mut().flat_map(|cluster| &mut cluster.progress) {
            if key.namespace == previous.key.name {
                progress.reset();
            }
        }
    }

    /// Removes a federated object and its per-cluster sync state from memory. Its copies in the members are not touched.
    fn remove_federated(&mut self, key: &ObjectRef) {
        let Some(object) = self.federated.remove(key) else { return };
        self.push_blocked(&key.namespace);
        self.deleting.remove(key);
        self.failures.remove(key);
        self.sent_statuses.remove(key);
        self.outdate_layout(key);
        for cluster in self.clusters.values_mut() {
            cluster.progress.remove(key);
        }
        self.push_everywhere(key, Priority::Resync);
        self.push_tombstones(&object.uid);
        for cluster in self.clusters.values_mut() {
            cluster.push_namespace(&key.namespace);
        }
    }

    fn member_reachable(&mut self, now: Timestamp, name: &ClusterName, is_reachable: bool) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        if cluster.is_reachable == is_reachable {
            return;
        }
        cluster.set_reachable(now, is_reachable);
        self.cluster_changed(name);
        self.outdate_all_layouts();
        self.push_workloads_at(now + SETTLING_TIME);
    }

    fn member_dead(&mut self, name: &ClusterName, is_dead: bool) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        if cluster.is_dead == is_dead {
            return;
        }
        cluster.is_dead = is_dead;
        self.cluster_changed(name);
        self.outdate_all_layouts();
    }

    fn member_refused(&mut self, now: Timestamp, name: &ClusterName, kind: Kind, refusal: Refusal) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        let was_outdated = cluster.outdated.remove(&kind);
        if cluster.refused.get(&kind) == Some(&refusal) && !was_outdated {
            return;
        }
        match refusal {
            // The objects still exist, and the requests for them report the missing permission.
            Refusal::Forbidden if cluster.listed.contains(&kind) => {
                if was_outdated {
                    self.push_kind(name, kind);
                }
                return;
            }
            Refusal::Forbidden => {}
            Refusal::UnknownKind => self.member_listed(now, name, kind, Vec::new()),
        }
        self.clusters.get_mut(name).expect("found above").refused.insert(kind, refusal);
        self.push_kind(name, kind);
    }

    fn member_listed(&mut self, now: Timestamp, name: &ClusterName, kind: Kind, objects: Vec<MemberObject>) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        let listed: BTreeSet<&ObjectRef> = objects.iter().map(|object| &object.key).collect();
        let missing = keys_of(&cluster.objects, kind).filter(|key| !listed.contains(key));
        let missing: Vec<(ObjectRef, Arc<str>)> =
            missing.map(|key| (key.clone(), cluster.objects[key].uid.clone())).collect();
        cluster.listed.insert(kind);
        cluster.refused.remove(&kind);
        cluster.outdated.remove(&kind);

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

        if kind == Kind::ConfigMap {
            // ConfigMaps contain the record, without which no kind is processed.
            self.cluster_changed(name);
        } else {
            self.push_kind(name, kind);
            // Deleted Namespaces wait for the lists of all kinds.
            self.push_kind(name, Kind::Namespace);
        }
    }

    fn member_stored(&mut self, now: Timestamp, name: &ClusterName, object: MemberObject) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        let key = object.key.clone();
        let previous = cluster.objects.get(&key);
        if previous.is_some_and(|known| known.revision >= object.revision) {
            return;
        }
        let is_unchanged = previous.is_some_and(|known| {
            known.status == object.status && known.replicas == object.replicas && known.mark == object.mark
        });
        let has_stopped = previous.is_some_and(MemberObject::has_ready_pod) && !object.has_ready_pod();

        // Only the record and the marks of copies contain stamps. Other objects can have any `data.revision`.
        let is_record = key == self.record_key;
        let stamp = if is_record || object.mark.is_some() { recorded_revision(&object) } else { 0 };
        if is_record {
            let before = std::mem::replace(&mut cluster.recorded, stamp);
            self.guard.member_record(stamp);
            // The deletions that the record has just begun to cover may now complete.
            for deleted in self.deleting.iter().filter_map(|key| self.federated.get(key)) {
                let deletion = self.guard.stamp(deleted.revision);
                if before < deletion && deletion <= stamp {
                    self.queue.push(&deleted.key, Priority::Resync);
                }
            }
        }
        self.guard.recorded(stamp);

        let mut becomes_unready = false;
        if key.kind.is_divisible() {
            let progress = cluster.progress.entry(key.clone()).or_default();
            if !object.has_ready_pod() {
                progress.ready_since = None;
            } else if progress.ready_since.is_none() {
                progress.ready_since = Some(now);
                // The Namespace records the workload's width if the replicas stay ready.
                self.queue.wake(now);
                self.queue.push_at(&ObjectRef::namespace(&key.namespace), now + SETTLED_AFTER);
            }
            let is_unready = object.status.ready_replicas < object.replicas.unwrap_or_default();
            progress.pods.update(now, is_unready);
            becomes_unready = progress.pods.unready_since == Some(now);
        }

        cluster.objects.insert(key.clone(), object);
        cluster.queue.push(&key, Priority::Resync);
        self.queue.push(&key, Priority::Resync);
        self.push_blocked(&key.namespace);
        if has_stopped {
            self.push_workloads_in(name, &key.namespace);
        }
        if key.kind.is_workload() && !is_unchanged {
            // Replicas that became ready here may allow a decrease or a new template in another cluster.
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

    fn member_removed(&mut self, name: &ClusterName, key: &ObjectRef, uid: &str) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        let Some(object) = cluster.objects.get(key).filter(|object| *object.uid == *uid) else { return };
        // The controller deletes a copy only after its federated object, so somebody in the member has deleted this one.
        let is_wanted =
            self.federated.get(key).is_some_and(|federated| !federated.is_deleted && is_copy(object, federated));
        if is_wanted {
            let progress = cluster.progress.entry(key.clone()).or_default();
            progress.deletions += 1;
            progress.ready_since = None;
            progress.presence = None;
        }
        if !self.federated.contains_key(key) {
            cluster.progress.remove(key);
        }
        if cluster.queue.is_in_flight(key) {
            cluster.removed.insert(key.clone(), object.uid.clone());
        }
        let source = object.mark.as_ref().map(|mark| mark.source_uid.clone());
        cluster.objects.remove(key);
        if *key == self.record_key {
            cluster.recorded = 0;
        }

        self.push_everywhere(key, Priority::Resync);
        if let Some(source) = source {
            self.push_tombstones(&source);
        }
        if key.kind.has_replicas() {
            self.push_workloads_in(name, &key.namespace);
        }
        self.clusters.get_mut(name).expect("found above").push_namespace(&key.namespace);
    }

    /// Queues all objects for reconciliation in the member cluster `name`, after its availability has changed.
    fn cluster_changed(&mut self, name: &ClusterName) {
        for kind in self.watched.clone() {
            self.push_kind(name, kind);
        }
    }

    /// Queues all objects of one kind for reconciliation in the member cluster `name`.
    fn push_kind(&mut self, name: &ClusterName, kind: Kind) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        cluster.queue.push(&self.record_key, Priority::Resync);
        for key in keys_of(&self.federated, kind).chain(keys_of(&cluster.objects, kind)) {
            cluster.queue.push(key, Priority::Resync);
        }
        for key in self.deleting.iter().filter(|key| key.kind == kind) {
            self.queue.push(key, Priority::Resync);
        }
        if kind.is_workload() || kind.has_copied_status() || kind.is_custom() || kind == Kind::Namespace {
            // The status and the search for data depend on the cluster's state, and replicas may move to other clusters.
            for key in keys_of(&self.federated, kind) {
                self.queue.push(key, Priority::Resync);
                for cluster in self.clusters.values_mut() {
                    cluster.queue.push(key, Priority::Resync);
                }
            }
        }
        self.push_all_tombstones();
    }

    /// Schedules all workloads (objects with replicas) for reconciliation in every member cluster at the time `at`.
    fn push_workloads_at(&mut self, at: Timestamp) {
        for key in self.federated.keys().filter(|key| key.kind.has_replicas()) {
            for cluster in self.clusters.values_mut() {
                cluster.queue.push_at(key, at);
            }
        }
    }

    /// Schedules the object `key` for reconciliation in every member cluster at the time `at`.
    fn push_in_members_at(&mut self, key: &ObjectRef, at: Timestamp) {
        for cluster in self.clusters.values_mut() {
            cluster.queue.push_at(key, at);
        }
    }

    /// Queues the object `key` for the federation API and for all members.
    fn push_everywhere(&mut self, key: &ObjectRef, priority: Priority) {
        self.queue.push(key, priority);
        for cluster in self.clusters.values_mut() {
            cluster.queue.push(key, priority);
        }
    }

    /// Queues all objects for the federation API and for all members.
    fn push_all(&mut self) {
        let names: Vec<ClusterName> = self.clusters.keys().cloned().collect();
        for name in &names {
            self.cluster_changed(name);
        }
        let keys: Vec<ObjectRef> = self.federated.keys().cloned().collect();
        for key in &keys {
            self.push_everywhere(key, Priority::Resync);
        }
    }

    /// Queues the record of the latest deletion for the federation API and for all members.
    fn push_record(&mut self, priority: Priority) {
        let key = self.record_key.clone();
        self.push_everywhere(&key, priority);
    }

    /// Queues the objects whose deletion a cluster has missed.
    fn push_tombstone_objects(&mut self) {
        let keys: Vec<ObjectRef> = self.tombstones.values().map(|tombstone| tombstone.key.clone()).collect();
        for key in &keys {
            self.push_everywhere(key, Priority::Resync);
        }
    }

    /// Queues the tombstones (records of deletions that clusters have missed) of the federated object with this UID.
    fn push_tombstones(&mut self, uid: &str) {
        let names = self.tombstones.iter().filter(|(_, tombstone)| *tombstone.uid == *uid).map(|(name, _)| name);
        for name in names {
            self.queue.push(&ObjectRef::new(Kind::ConfigMap, &self.settings.namespace, name), Priority::Resync);
        }
    }

    fn push_all_tombstones(&mut self) {
        for name in self.tombstones.keys() {
            self.queue.push(&ObjectRef::new(Kind::ConfigMap, &self.settings.namespace, name), Priority::Resync);
        }
    }
}

/// Methods that take the next requests from the queues and process their results.
impl Controller {
    fn next_federation_request(&mut self, now: Timestamp) -> Option<(ObjectRef, ApiCall)> {
        for _ in 0..MAX_STEPS {
            let key = self.queue.pop(now)?;
            if let Some(failure) = self.failures.get(&key).filter(|failure| failure.retry_at > now) {
                self.queue.push_at(&key, failure.retry_at);
                continue;
            }
            if let Some(request) = self.federation_step(now, &key) {
                if let FederationRequest::SetStatus { status, .. } = &request {
                    if self.sent_statuses.get(&key) == Some(status) {
                        continue;
                    }
                    self.sent_statuses.insert(key.clone(), status.clone());
                }
                self.queue.start(&key);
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
                self.queue.push_at(&key, at);
                // A Namespace that waits for a kind that cannot be listed is released at this time.
                self.push_in_members_at(&key, at);
            }
        }
        None
    }

    fn next_member_request(&mut self, now: Timestamp, name: &ClusterName) -> Option<(ObjectRef, ApiCall)> {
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
                    let state = failure_state(failure);
                    let at = failure.retry_at;
                    self.clusters.get_mut(name)?.queue.push_at(key, at);
                    (state, None)
                }
                failure => {
                    let state = failure.map_or(PropagationState::Pending, failure_state);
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
            let starts = self.watched.iter().filter_map(|kind| cluster.unavailable_since(*kind));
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
        self.queue.push(key, Priority::Resync);
    }

    /// Queues a Kubernetes warning Event about the federated object `key`.
    fn report(&mut self, key: &ObjectRef, reason: &str, message: String) {
        let Some(federated) = self.federated.get(key) else { return };
        self.warn(key, federated.uid.clone(), reason, message);
    }

    /// Emits a warning Event: a Namespace was deleted in the federation API, but the member cluster `name` keeps its copy
    /// for the given `reason`.
    fn report_kept_namespace(&mut self, name: &ClusterName, key: &ObjectRef, reason: &str) {
        let Some(mark) = self.clusters[name].objects.get(key).and_then(|object| object.mark.as_ref()) else { return };
        self.warn(key, mark.source_uid.clone(), "NamespaceKept", format!("{name}: keeps the namespace: {reason}"));
    }

    /// Emits an Event if the condition that explains the layout of a Namespace has changed since the version `previous`.
    fn report_layout(&mut self, previous: &FederatedObject) {
        let FederatedObject { key, uid, status, .. } = &self.federated[&previous.key];
        let Some(condition) = placed_condition(status) else { return };
        if placed_condition(&previous.status) == Some(condition) {
            return;
        }
        let reason = condition["reason"].as_str().unwrap_or_default().to_owned();
        let message = condition["message"].as_str().unwrap_or_default().to_owned();
        let is_warning = condition["status"] != "True";
        self.emit(UserEvent { key: key.clone(), uid: uid.clone(), is_warning, reason, message });
    }

    fn warn(&mut self, key: &ObjectRef, uid: Arc<str>, reason: &str, message: String) {
        self.emit(UserEvent { key: key.clone(), uid, is_warning: true, reason: reason.to_owned(), message });
    }

    fn emit(&mut self, event: UserEvent) {
        if self.is_leader && self.events.len() < MAX_USER_EVENTS {
            self.events.push(event);
        }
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

    /// Processes the result of a request from [`next_request`](Controller::next_request).
    pub fn finish(&mut self, now: Timestamp, target: &Target, key: &ObjectRef, result: Result<Response, Failure>) {
        match target {
            Target::Federation => self.finish_federation(now, key, result),
            Target::Member(name) => {
                self.finish_member(now, name, key, result);
                self.push_after_member_request(name, key);
            }
        }
        self.update_layouts();
    }

    /// Ends the request for the object `key` in the member `name`, and queues everything that may have waited for it.
    fn push_after_member_request(&mut self, name: &ClusterName, key: &ObjectRef) {
        if let Some(cluster) = self.clusters.get_mut(name) {
            cluster.removed.remove(key);
            cluster.queue.push(key, Priority::Resync);
            cluster.queue.finish(key);
        }
        if let Some(federated) = self.federated.get(key) {
            // A deletion, a search for data or the start of a StatefulSet may have waited for this result.
            self.queue.push(key, Priority::Resync);
            if federated.is_stateful {
                self.push_blocked(&key.namespace);
            }
        }
        if *key == self.record_key {
            for deleted in &self.deleting {
                self.queue.push(deleted, Priority::Resync);
            }
        }
    }

    fn finish_federation(&mut self, now: Timestamp, key: &ObjectRef, result: Result<Response, Failure>) {
        self.queue.finish(key);
        let is_record = *key.namespace == *self.settings.namespace;
        match result {
            Ok(response) => {
                self.failures.remove(key);
                match response {
                    Response::Object(object) => self.store_response(key, &object),
                    Response::Gone if is_record => {
                        self.tombstones.remove(&*key.name);
                    }
                    Response::Gone => self.remove_federated(key),
                    Response::Unschedulable(_) | Response::ForeignObjects(_) | Response::Data(_) => {}
                }
                self.queue.push(key, Priority::User);
            }
            Err(failure) => {
                let attempts = self.failures.get(key).map_or(0, |failure| failure.attempts) + 1;
                let retry_at = now + backoff(FEDERATION_DELAYS, attempts);
                let error = failure.to_string();
                let problem = problem_of(failure);
                let is_new = self.failures.get(key).is_none_or(|known| known.problem != problem);
                if is_new && let Some((reason, message)) = &problem {
                    self.report(key, reason, format!("federation API: {message}"));
                }
                self.sent_statuses.remove(key);
                self.failures.insert(key.clone(), Failed { problem, error, attempts, retry_at });
                self.queue.push_at(key, retry_at);
            }
        }
    }

    /// Stores an object from a response of the federation API, so that the next step need not wait for the watch.
    fn store_response(&mut self, key: &ObjectRef, object: &Value) {
        let is_own = object["metadata"]["namespace"] == *self.settings.namespace;
        if is_own && let Some(revision) = read_record(object) {
            self.guard.set_own_record(revision);
            self.push_record(Priority::User);
        } else if is_own && let Some(tombstone) = read_tombstone(object) {
            self.tombstones.insert(tombstone_name(&tombstone.cluster, &tombstone.uid), tombstone);
        } else if let Some(federated) = read_federated(key.kind, object, &self.settings.own_namespaces()) {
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

/// Returns the state that users see while a failed request waits for its repetition.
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

/// Methods that decide on writes to the federation API: finalizers, records of missed deletions, and object status.
impl Controller {
    /// Returns the next write to the federation API that the object `key` needs, such as a status or finalizer update.
    fn federation_step(&self, now: Timestamp, key: &ObjectRef) -> Option<FederationRequest> {
        if *key == self.record_key {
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
        let key = self.record_key.clone();
        let object = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": &*key.name, "namespace": &*key.namespace, "labels": {RECORD_LABEL: "revision"}},
            // All instances have seen this revision.
            "data": {"revision": self.needed_record.to_string()},
        });
        (self.guard.own_record() < self.needed_record).then_some(FederationRequest::Store { object })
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

    /// Returns the state of the object in each cluster that should have it, runs its pods, or has a problem with it.
    fn cluster_reports<'a>(&'a self, federated: &'a FederatedObject) -> Vec<CopyReport<'a>> {
        let assignment = self.assignment(federated).ok();
        let mut reports: Vec<CopyReport> = self
            .clusters
            .iter()
            .filter_map(|(name, cluster)| copy_report(name, cluster, federated, assignment.as_ref()))
            .collect();
        for cluster in self.unknown_clusters(federated) {
            let message = "an annotation names this cluster, but the federation does not have it".to_owned();
            let state = PropagationState::Problem { reason: "UnknownCluster".to_owned(), message };
            reports.push(CopyReport {
                cluster,
                state,
                object: None,
                is_reachable: false,
                planned: 0,
                min_replicas: None,
            });
        }
        reports
    }

    /// Returns the clusters that are no members, although the annotations of `federated` name them.
    fn unknown_clusters<'a>(&'a self, federated: &'a FederatedObject) -> Vec<&'a str> {
        let mut unknown = match &federated.placement {
            Ok(placement) => placement.unknown_clusters(|name| self.clusters.contains_key(name)),
            Err(_) => Vec::new(),
        };
        // The home of a namespace stays with its data, even if that cluster has left the federation.
        if let Some(home) = self.layout_of(&federated.key).and_then(|layout| layout.order.first())
            && !self.clusters.contains_key(home)
            && !unknown.contains(&&**home)
        {
            unknown.push(home);
        }
        unknown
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
    fn end_of_deletion_delay(&self, now: Timestamp, key: &ObjectRef) -> Option<Timestamp> {
        let starts = self.clusters.values().filter_map(|cluster| cluster.unavailable_since(key.kind));
        starts.map(|since| since + self.settings.dead_after).filter(|end| *end > now).min()
    }

    /// Returns until when the status update of the workload `key` is postponed, or `None` if it need not wait. The status
    /// sums up all members, so it waits up to `dead_after` for each member to list its objects.
    fn end_of_unknown_status(&self, now: Timestamp, key: &ObjectRef) -> Option<Timestamp> {
        let unknown = self.clusters.values().filter(|cluster| cluster.awaits_list(key.kind));
        unknown.map(|cluster| cluster.start + self.settings.dead_after).filter(|end| *end > now).min()
    }

    /// Reports whether all available members have stored the revision at which `federated` was deleted.
    fn is_recorded(&self, federated: &FederatedObject) -> bool {
        self.clusters.values().filter(|cluster| cluster.is_available(Kind::ConfigMap)).all(|cluster| {
            // A member that refuses the record must not block deletions.
            let is_refused = cluster.progress.get(&self.record_key).is_some_and(|progress| progress.failure.is_some());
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
                "apiVersion": key.kind.api_version(),
                "kind": key.kind.name(),
                "plural": key.kind.plural(),
                "hasStatus": key.kind.resource().has_status.to_string(),
                "namespace": &*key.namespace,
                "name": &*key.name,
                "uid": &*federated.uid,
                "orphan": federated.is_orphaned.to_string(),
            },
        })
    }

    /// Returns the request that deletes the ConfigMap `record`, a reminder to delete a copy in a cluster that was
    /// unavailable. Returns `None` while the reminder is still needed.
    fn forget_step(&self, record: &ObjectRef) -> Option<FederationRequest> {
        let tombstone = self.tombstones.get(&*record.name)?;
        self.is_applied(tombstone).then_some(FederationRequest::Forget)
    }

    /// Reports whether the deletion that `tombstone` records is complete: the federated object and its copy are gone.
    fn is_applied(&self, tombstone: &Tombstone) -> bool {
        let Tombstone { cluster: name, key, .. } = tombstone;
        // The tombstone replaces the finalizer, so it must outlive the federated object.
        let is_deleted = self.federated.get(key).is_none_or(|federated| federated.uid != tombstone.uid);
        let Some(cluster) = self.clusters.get(name) else { return false };
        let mark = cluster.objects.get(key).and_then(|object| object.mark.as_ref());
        let has_copy = mark.is_some_and(|mark| mark.source_uid == tombstone.uid);
        is_deleted && cluster.is_available(key.kind) && !has_copy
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

/// Returns the state of `federated` in the member `name`, or `None` if the status of the object does not depend on it.
fn copy_report<'a>(
    name: &'a str,
    cluster: &'a MemberState,
    federated: &FederatedObject,
    assignment: Option<&Assignment>,
) -> Option<CopyReport<'a>> {
    let key = &federated.key;
    let state = cluster.progress.get(key).and_then(|progress| progress.state.clone());
    let mut state = state.unwrap_or(PropagationState::Pending);
    let object = cluster.copy_of(federated);
    let is_assigned = assignment.map_or(object.is_some(), |assignment| assignment.contains(name));
    let has_pods = object.is_some_and(|object| object.status.replicas > 0 || object.replicas > Some(0));
    let has_problem = matches!(state, PropagationState::Problem { .. });
    if !is_assigned && !has_pods && !has_problem {
        return None;
    }

    let is_gone = cluster.is_dead && !matches!(key.kind, Kind::Namespace | Kind::Service);
    // The problem of a stateful object stays visible while its cluster is dead.
    let keeps_problem = has_problem && federated.is_stateful;
    if is_gone && !keeps_problem {
        state = PropagationState::Unreachable;
    }
    // The status of a deselected copy says nothing about the object.
    let counts = !is_gone && (is_assigned || !key.kind.has_copied_status());
    let needs_all_replicas = !is_gone && is_assigned && assignment.is_some_and(|assignment| assignment.is_complete);
    // With the policy `autoscaled`, the members have autoscalers whose minimum is unknown.
    let min_replicas = assignment.and_then(|assignment| {
        assignment.min_replicas().or((assignment.on_cluster_loss == OnClusterLoss::Autoscaled).then_some(0))
    });
    Some(CopyReport {
        cluster: name,
        state,
        object: if counts { object } else { None },
        is_reachable: cluster.is_reachable && counts,
        planned: if needs_all_replicas { federated.replicas.unwrap_or_default() } else { 0 },
        min_replicas,
    })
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

/// Planned changes and the state of the federation, for commands and the status page.
impl Controller {
    /// Returns the changes that a leader would now make in the member clusters (a dry run). If writes are paused because
    /// the federation API was restored from a backup, it assumes that an operator has confirmed the restore.
    pub fn plan(mut self, now: Timestamp) -> Vec<PlannedChange> {
        if let Some(revision) = self.guard.unconfirmed() {
            self.guard.confirm(revision);
        }
        self.assume_records();

        let mut changes = Vec::new();
        for (name, cluster) in &self.clusters {
            let only_in_member = cluster.objects.keys().filter(|key| !self.federated.contains_key(key));
            for key in self.federated.keys().chain(only_in_member) {
                let step = self.member_step(now, name, cluster, key);
                let has_copy = cluster.objects.contains_key(key);
                let Some((action, detail)) = describe_step(step, has_copy) else { continue };
                let cluster = name.to_string();
                let object = key.to_string();
                changes.push(PlannedChange { cluster, object, action: action.to_owned(), detail });
            }
        }
        changes
    }

    /// Returns the federation's status with its lists `clusters` and `objects` left empty, and the names of all members.
    pub fn summary(&self) -> (FederationStatus, Vec<ClusterName>) {
        let namespaces = keys_of(&self.federated, Kind::Namespace).filter_map(|key| {
            let survival = self.layouts.get(&key.name)?.survival.as_ref()?;
            Some(NamespaceStatus {
                name: key.name.to_string(),
                survives: survival.survives,
                reason: describe_survival(survival),
            })
        });
        let status = FederationStatus {
            namespaces: namespaces.collect(),
            is_leader: self.is_leader,
            paused: self.paused(),
            clusters: Vec::new(),
            objects: Vec::new(),
        };
        (status, self.clusters.keys().cloned().collect())
    }

    /// Returns the status of a cluster, or `None` if it is no longer a member.
    pub fn cluster_status(&self, name: &ClusterName) -> Option<MemberSummary> {
        let cluster = self.clusters.get(name)?;
        Some(MemberSummary {
            name: name.to_string(),
            is_synced: self
                .watched
                .iter()
                .all(|kind| cluster.listed.contains(kind) || cluster.refused.contains_key(kind)),
            is_reachable: cluster.is_reachable,
            is_dead: cluster.is_dead,
            objects: cluster.objects.len(),
            queued: cluster.queue.len(),
            orphans: cluster.objects.values().filter(|object| !self.has_source(object)).count(),
        })
    }

    /// Returns the status of up to `limit` federated objects after the key `last`, and the key of the last one if there
    /// may be more.
    pub fn object_statuses(&self, last: Option<&ObjectRef>, limit: usize) -> (Vec<ObjectStatus>, Option<ObjectRef>) {
        let after = last.map_or(Bound::Unbounded, Bound::Excluded);
        let mut objects = Vec::new();
        let mut next = None;
        let batch = self.federated.range::<ObjectRef, _>((after, Bound::Unbounded)).take(limit);
        for (index, (key, federated)) in batch.enumerate() {
            if federated.has_finalizer() || !self.is_local(federated) || self.omission_step(federated).is_some() {
                objects.push(self.object_status(federated));
            }
            if index + 1 == limit {
                next = Some(key.clone());
            }
        }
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

    /// Reports whether the federation API has replaced `kind` by another version, under which its objects now appear.
    fn is_withdrawn(&self, kind: Kind) -> bool {
        self.discovered_kinds().all(|discovered| discovered != kind)
            && self.discovered_kinds().any(|discovered| discovered.group_and_name() == kind.group_and_name())
    }

    /// Reports whether the original of a member cluster's object still exists in the federation API.
    fn has_source(&self, object: &MemberObject) -> bool {
        self.federated.get(&object.key).is_some_and(|federated| is_copy(object, federated))
            || object.key == self.record_key
            || self.is_withdrawn(object.key.kind)
    }
}

/// Returns the action and the detail of a [`PlannedChange`], or `None` if `step` changes nothing.
fn describe_step(step: Step, has_copy: bool) -> Option<(&'static str, String)> {
    Some(match step {
        Step::Settled | Step::Wait => return None,
        Step::Blocked(state @ PropagationState::Problem { .. }) => ("blocked", describe(&state)),
        Step::Blocked(PropagationState::Waiting) => ("update", "after the rollout in other clusters".to_owned()),
        Step::Blocked(_) => {
            let action = if has_copy { "update" } else { "create" };
            (action, "after other objects of its namespace".to_owned())
        }
        Step::Problem { reason, message } => ("blocked", format!("{reason}: {message}")),
        Step::Send { request, reverts, reason_to_keep } => match request {
            MemberRequest::Create { .. } => ("create", String::new()),
            MemberRequest::Update { .. } => ("update", paths(&reverts)),
            MemberRequest::Scale { .. } => ("update", REPLICAS_PATH.to_owned()),
            MemberRequest::Adopt { .. } => ("adopt", String::new()),
            MemberRequest::Delete { .. } => ("delete", String::new()),
            MemberRequest::Release { .. } => ("release", reason_to_keep.unwrap_or_default()),
            MemberRequest::CountUnschedulable { .. } | MemberRequest::FindData { .. } => return None,
            MemberRequest::FindForeignObjects => ("delete", "if the namespace is empty".to_owned()),
        },
    })
}

fn describe(state: &PropagationState) -> String {
    match state {
        PropagationState::Synced => "synced".to_owned(),
        PropagationState::Pending | PropagationState::Waiting => "pending".to_owned(),
        PropagationState::Unreachable => "unreachable".to_owned(),
        PropagationState::Problem { reason, message } => format!("{reason}: {message}"),
    }
}

fn paths(differences: &[Difference]) -> String {
    let paths: Vec<&str> = differences.iter().map(|difference| difference.path.as_str()).collect();
    paths.join(", ")
}
