//! The controller as a state machine: events in, requests out. It uses no clock, network or random source.

mod cluster;
mod events;
mod federation_step;
mod member_step;
mod overview;
mod queue;
mod replicas;
mod restore_guard;
mod results;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use cluster::{Cluster, Failed, SETTLING_TIME};
use federation_step::{Tombstone, read_record, read_tombstone, tombstone_name};
use jiff::Timestamp;
use queue::{Priority, WorkQueue};
use restore_guard::RestoreGuard;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::model::{ClusterLabels, ClusterName, FederatedObject, Kind, MemberObject, ObjectKey, Revision};
use crate::request::{Request, Target, UserEvent};

/// Annotation of the controller's namespace in the federation API with which an operator confirms a restore.
pub const CONFIRMATION_ANNOTATION: &str = "signpost.dev/confirmed-restore";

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
    /// The complete list of one kind in the federation API. `revision` is the `resourceVersion` of the list.
    FederatedListed {
        kind: Kind,
        revision: Revision,
        objects: Vec<FederatedObject>,
    },
    FederatedStored(FederatedObject),
    /// The object with this UID is gone.
    FederatedRemoved {
        key: ObjectKey,
        uid: Arc<str>,
    },
    /// The complete list of the controller's own ConfigMaps in its namespace of the federation API, as JSON.
    RecordsListed(Vec<Value>),
    /// The annotation `signpost.dev/confirmed-restore` of the controller's namespace; 0 if it is missing.
    RestoreConfirmed(Revision),
    /// The member refuses to list a kind.
    MemberForbidden {
        cluster: ClusterName,
        kind: Kind,
    },
    /// The complete list of one kind in a member.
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
    /// The majority of all instances considers the member dead or alive.
    MemberDead {
        cluster: ClusterName,
        is_dead: bool,
    },
}

/// Change that the controller would make, for `signpost federate plan`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedChange {
    pub cluster: String,
    pub object: String,
    /// `create`, `update`, `adopt`, `delete`, `release` or `blocked`.
    pub action: String,
    /// Changed fields, or the reason.
    pub detail: String,
}

/// State of the federation, for `signpost status` and the status page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FederationStatus {
    pub is_leader: bool,
    /// Reason why nothing is written to the members, such as a restored federation API.
    pub paused: Option<String>,
    pub clusters: Vec<ClusterStatus>,
    pub objects: Vec<ObjectStatus>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    pub name: String,
    pub is_synced: bool,
    pub is_reachable: bool,
    pub is_dead: bool,
    /// Number of objects with the label of the federation.
    pub objects: usize,
    /// Number of objects that wait for a request.
    pub queued: usize,
    /// Objects whose federated object does not exist. They are never deleted.
    pub orphans: usize,
}

/// Federated object with its state in each cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ObjectStatus {
    pub kind: String,
    pub namespace: String,
    pub name: String,
    /// Cluster, and `synced`, `pending`, `unreachable` or the reason of a problem with its message.
    pub clusters: Vec<(String, String)>,
}

/// Time for which the pods of a workload may be unready before the unschedulable ones are counted.
const UNREADY_TIME: Duration = Duration::from_secs(60);
/// Maximum number of Events that wait to be written. Further ones are dropped.
const MAX_USER_EVENTS: usize = 1_000;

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
    /// Tombstones by the names of their ConfigMaps. Incomplete until `has_tombstones` is true.
    tombstones: BTreeMap<String, Tombstone>,
    has_tombstones: bool,
    /// Stamp that all members must have recorded before deleted objects may disappear.
    needed_record: Revision,
    /// Work in the federation API.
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

    /// Starts or stops returning requests. Events are processed in both cases.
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

    /// Returns the reason why nothing is written, or `None`.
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

    /// Reports whether no request may be sent, because the federation API is not completely known or was restored.
    fn is_blocked(&self) -> bool {
        !self.guard.is_complete() || !self.has_tombstones || self.guard.unconfirmed().is_some()
    }
}
