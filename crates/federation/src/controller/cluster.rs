//! State of one member cluster, and the progress of the controller's work in it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;

use super::queue::WorkQueue;
use crate::model::{ClusterLabels, Kind, MemberObject, ObjectKey, Revision};
use crate::report::PropagationState;
use crate::request::NamespaceContent;
use crate::template::Difference;

/// Number of times that somebody in a member must revert a field before the controller leaves it.
pub const MAX_REVERTS: u32 = 3;
/// Time from the return of a cluster until the readiness of its replicas is certain.
pub const SETTLING_TIME: Duration = Duration::from_secs(120);
/// First and longest time until a rejected request is repeated.
const REJECTED_DELAYS: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(600));
/// First and longest time until a request that got no answer is repeated.
const FAILED_DELAYS: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(60));

/// Member cluster.
#[derive(Debug, Default)]
pub struct Cluster {
    pub labels: ClusterLabels,
    /// Kinds that were listed since the start.
    pub listed: BTreeSet<Kind>,
    /// Kinds that the controller may not list. The cluster has no copies of them.
    pub forbidden: BTreeSet<Kind>,
    /// Objects with the label of the federation.
    pub objects: BTreeMap<ObjectKey, MemberObject>,
    pub queue: WorkQueue,
    pub is_reachable: bool,
    /// Time at which the controller started to list the cluster.
    pub start: Timestamp,
    /// Time of the last loss; `None` while the cluster is reachable.
    pub lost_since: Option<Timestamp>,
    /// Time at which the cluster became reachable again; `None` if it was never lost.
    pub returned_at: Option<Timestamp>,
    /// Verdict of the majority of all instances.
    pub is_dead: bool,
    pub progress: HashMap<ObjectKey, Progress>,
    /// Objects that were deleted while a request for them was under way, with their UIDs. The response can be older.
    pub removed: HashMap<ObjectKey, Arc<str>>,
    /// Highest stamp of the federation API that the cluster has recorded.
    pub recorded: Revision,
}

/// Progress of an object in one cluster.
#[derive(Debug, Default)]
pub struct Progress {
    /// State for the status of the federated object; `None` until the object was processed.
    pub state: Option<PropagationState>,
    pub failure: Option<Failed>,
    /// True if an object exists that does not belong to the federation.
    pub exists: bool,
    pub omits_node_ports: bool,
    /// True if an update was rejected as invalid. The cause can be fields that a user of the member has added, so the
    /// next update takes over all of them.
    pub needs_ownership: bool,
    /// Fields that somebody in the member has reverted.
    pub reverts: Vec<Revert>,
    /// True if the current reverts are counted. They count again after the next write.
    pub is_counted: bool,
    /// `spec.replicas` that the controller wrote last.
    pub written_replicas: Option<u32>,
    /// `spec.replicas` of a request under way.
    pub requested_replicas: Option<u32>,
    /// Number of times that somebody in the member has deleted the object.
    pub deletions: u32,
    pub pods: PodCapacity,
    /// Result of the search in a namespace that is being deleted. Only the next step may use it, because somebody can
    /// create objects in the namespace at any time.
    pub content: Option<NamespaceContent>,
}

/// Failed requests for an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failed {
    /// Reason and message for users; `None` if the request will probably succeed soon.
    pub problem: Option<(String, String)>,
    /// Last error.
    pub error: String,
    pub attempts: u32,
    pub retry_at: Timestamp,
}

/// Field that somebody in a member has changed back.
#[derive(Debug, Clone, PartialEq)]
pub struct Revert {
    /// JSON pointer of the field.
    pub path: String,
    /// Value that the federation wants.
    pub desired: Value,
    pub count: u32,
}

/// Number of replicas that the cluster can run, as far as it is known to be limited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PodCapacity {
    /// Time since which not all replicas are ready.
    pub unready_since: Option<Timestamp>,
    /// Maximum number of replicas and the end of this limit.
    pub limit: Option<(u32, Timestamp)>,
    /// Number of counts of unschedulable pods. The time between them grows with it.
    pub attempts: u32,
    /// Time of the next count of unschedulable pods.
    pub next_count: Option<Timestamp>,
}

impl Cluster {
    pub fn new(labels: ClusterLabels, now: Timestamp) -> Cluster {
        Cluster { labels, is_reachable: true, start: now, ..Cluster::default() }
    }

    /// Reports whether this kind was listed, so that a missing object is known to be missing. The ConfigMaps contain
    /// the revision that the cluster has recorded.
    pub fn is_listed(&self, kind: Kind) -> bool {
        self.listed.contains(&kind) && self.listed.contains(&Kind::ConfigMap)
    }

    /// Reports whether requests for this kind can be sent.
    pub fn is_available(&self, kind: Kind) -> bool {
        self.is_reachable && self.is_listed(kind)
    }

    /// Returns the time since which objects of this kind cannot be read or changed.
    pub fn unavailable_since(&self, kind: Kind) -> Option<Timestamp> {
        if self.is_available(kind) { None } else { Some(self.lost_since.unwrap_or(self.start)) }
    }

    /// Reports whether the cluster has refused the list of this kind for `delay`, so that it has no copies. API servers
    /// also refuse lists just after their start.
    pub fn is_refused(&self, now: Timestamp, kind: Kind, delay: Duration) -> bool {
        self.forbidden.contains(&kind) && self.unavailable_since(kind).is_some_and(|since| now >= since + delay)
    }

    /// Reports whether the readiness of replicas is certain. After an outage, Kubernetes needs some time to notice that
    /// nodes are lost.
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
        }
    }

    /// Returns the objects in a namespace.
    pub fn objects_in<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a MemberObject> {
        Kind::ALL.into_iter().filter(|kind| *kind != Kind::Namespace).flat_map(move |kind| {
            let first = ObjectKey { kind, namespace: Arc::from(namespace), name: Arc::from("") };
            self.objects
                .range(first..)
                .take_while(move |(key, _)| key.kind == kind && *key.namespace == *namespace)
                .map(|(_, object)| object)
        })
    }
}

impl Progress {
    /// Forgets failures and deletions, because a user has changed the object. Reverts stay until the same field changes.
    pub fn reset(&mut self) {
        self.failure = None;
        self.omits_node_ports = false;
        self.needs_ownership = false;
        self.deletions = 0;
        self.exists = false;
    }

    /// Records a failed request, and delays the next attempt.
    pub fn fail(&mut self, now: Timestamp, problem: Option<(String, String)>, error: String) {
        let attempts = self.failure.as_ref().map_or(0, |failure| failure.attempts) + 1;
        let delays = if problem.is_some() { REJECTED_DELAYS } else { FAILED_DELAYS };
        let retry_at = now + backoff(delays, attempts);
        self.failure = Some(Failed { problem, error, attempts, retry_at });
    }

    /// Reports whether the controller has given up a field, because somebody in the member has reverted it too often.
    pub fn has_yielded(&self, difference: &Difference) -> bool {
        self.reverts.iter().any(|revert| {
            revert.count >= MAX_REVERTS && revert.path == difference.path && revert.desired == difference.desired
        })
    }

    /// Counts reverted fields once between two writes.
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

/// Returns a delay that doubles with each attempt. `attempts` starts with 1.
pub fn backoff((first, longest): (Duration, Duration), attempts: u32) -> Duration {
    first.saturating_mul(1 << (attempts - 1).min(20)).min(longest)
}
