//! The controller as a state machine: events in, requests out. It uses no clock, network or random source.
//!
//! [`Controller::handle`] stores what an event reports, and queues the objects that it may affect.
//! [`Controller::next_request`] takes an object from a queue, and computes its next step from the stored state alone.
//! [`Controller::finish`] applies the result of the request.
//!
//! | module | purpose |
//! |---|---|
//! | `observation` | stores what the watches and probes report |
//! | `member` | decides on the next step for one object in one member |
//! | `placement`, `prerequisites`, `data` | parts of that decision: clusters and replicas, conditions for pods, location of data |
//! | `member_requests` | turns these steps into requests, and applies their results |
//! | `federation_api` | decides on the writes to the federation API, and applies their results |
//! | `status` | shows the state and the planned changes |
//!
//! The other modules contain the types that hold the state.

mod cluster;
mod data;
mod deletion_record;
mod failed;
mod federation_api;
mod kinds;
mod member;
mod member_requests;
mod observation;
mod placement;
mod prerequisites;
mod queue;
mod restore_guard;
mod status;
mod step;
mod tombstones;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster::MemberState;
use deletion_record::DeletionRecord;
use federation_api::FederationApiState;
use jiff::Timestamp;
use kinds::KindRegistry;
pub use kinds::{CLUSTER_KINDS_ANNOTATION, CONFIGURATION_KINDS_ANNOTATION};
pub use observation::Observation;
use queue::Priority;
use restore_guard::RestoreGuard;
pub use status::{FederationStatus, MemberSummary, NamespaceStatus, ObjectStatus, PlannedChange};
use tombstones::Tombstones;

use crate::federated::FederatedObject;
use crate::layout::NamespaceLayout;
use crate::model::{Balancer, ClusterLabels, ClusterName, HashMap, Kind, ObjectRef, keys_of};
use crate::report::placed_condition;
use crate::request::{ApiCall, Failure, Response, Target, UserEvent};

/// Annotation with which an operator confirms a restore of the federation API from a backup. It is on the controller's
/// Namespace.
pub const CONFIRMATION_ANNOTATION: &str = "signpost.dev/confirmed-restore";

/// Time for which the pods of a workload may be unready before the unschedulable ones are counted.
const UNREADY_TIME: Duration = Duration::from_secs(60);
/// Maximum number of Events that wait to be written. Further ones are dropped.
const MAX_USER_EVENTS: usize = 1_000;
/// Maximum number of objects that one call of `next_request` examines. Most objects need no request, and other events must
/// not wait for thousands of them.
const MAX_STEPS: usize = 100;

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

/// State of the federation API and all members, and the work that follows from it.
#[derive(Debug)]
pub struct Controller {
    settings: Settings,
    own_namespace_key: ObjectRef,
    is_leader: bool,
    kinds: KindRegistry,
    federated: BTreeMap<ObjectRef, FederatedObject>,
    /// Layouts of all Namespaces with valid annotations, by name.
    layouts: HashMap<Arc<str>, NamespaceLayout>,
    /// Namespaces whose layout must be computed again at the end of the current event.
    outdated_layouts: BTreeSet<Arc<str>>,
    /// Federated objects that are being deleted.
    deleting: BTreeSet<ObjectRef>,
    guard: RestoreGuard,
    record: DeletionRecord,
    tombstones: Tombstones,
    federation_api: FederationApiState,
    clusters: BTreeMap<ClusterName, MemberState>,
    events: Vec<UserEvent>,
}

impl Controller {
    pub fn new(settings: Settings) -> Controller {
        Controller {
            own_namespace_key: ObjectRef::namespace(&settings.namespace),
            is_leader: false,
            kinds: KindRegistry::new(),
            federated: BTreeMap::new(),
            layouts: HashMap::default(),
            outdated_layouts: BTreeSet::new(),
            deleting: BTreeSet::new(),
            guard: RestoreGuard::default(),
            record: DeletionRecord::new(&settings.namespace),
            tombstones: Tombstones::new(&settings.namespace),
            federation_api: FederationApiState::default(),
            clusters: BTreeMap::new(),
            events: Vec::new(),
            settings,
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
        self.kinds.watched()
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
            Target::Federation => self.federation_api.queue.next_deadline(),
            Target::Member(name) => self.clusters.get(name)?.queue.next_deadline(),
        }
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
        let is_listed = self.guard.is_complete() && self.kinds.is_complete() && self.tombstones.is_listed();
        !is_listed || self.guard.unconfirmed().is_some()
    }
}

/// Methods that queue objects for the API servers.
impl Controller {
    /// Queues all objects for reconciliation in the member cluster `name`, after its availability has changed.
    fn cluster_changed(&mut self, name: &ClusterName) {
        for kind in self.kinds.watched().clone() {
            self.push_kind(name, kind);
        }
    }

    /// Queues all objects of one kind for reconciliation in the member cluster `name`.
    fn push_kind(&mut self, name: &ClusterName, kind: Kind) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        cluster.queue.push(&self.record.key, Priority::Resync);
        for key in keys_of(&self.federated, kind).chain(keys_of(&cluster.objects, kind)) {
            cluster.queue.push(key, Priority::Resync);
        }
        for key in self.deleting.iter().filter(|key| key.kind == kind) {
            self.federation_api.queue.push(key, Priority::Resync);
        }
        if kind.is_workload() || kind.has_copied_status() || kind.is_custom() || kind == Kind::Namespace {
            // The status and the search for data depend on the cluster's state, and replicas may move to other clusters.
            for key in keys_of(&self.federated, kind) {
                self.federation_api.queue.push(key, Priority::Resync);
                for cluster in self.clusters.values_mut() {
                    cluster.queue.push(key, Priority::Resync);
                }
            }
        }
        self.tombstones.push_all(&mut self.federation_api.queue);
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
        self.federation_api.queue.push(key, priority);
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
        let key = self.record.key.clone();
        self.push_everywhere(&key, priority);
    }

    /// Queues the objects whose deletion a cluster has missed.
    fn push_tombstone_objects(&mut self) {
        let keys: Vec<ObjectRef> = self.tombstones.iter().map(|tombstone| tombstone.key.clone()).collect();
        for key in &keys {
            self.push_everywhere(key, Priority::Resync);
        }
    }
}

/// Methods that emit Events for users.
impl Controller {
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
}
