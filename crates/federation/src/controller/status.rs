//! State and plans of the controller, in the form in which commands and the status page show them.

use std::ops::Bound;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::Controller;
use super::cluster::MemberState;
use super::member::REPLICAS_PATH;
use super::step::Step;
use crate::annotations::OnClusterLoss;
use crate::federated::{FederatedObject, is_copy};
use crate::layout::{Assignment, Survives};
use crate::model::{ClusterName, Kind, MemberObject, ObjectRef, keys_of};
use crate::report::{CopyReport, PropagationState, describe_survival};
use crate::request::MemberRequest;
use crate::template::Difference;

/// Change that the controller would make, for `signpost federate plan`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedChange {
    pub cluster: String,
    pub object: String,
    /// `create`, `update`, `adopt`, `delete`, `release` or `blocked`.
    pub action: String,
    /// Fields that would change, or the reason for the action.
    pub detail: String,
}

/// State of the federation, for `signpost status` and the status page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FederationStatus {
    pub is_leader: bool,
    /// Reason why writes to member clusters are paused, such as a federation API restored from backup; `None`: not paused.
    pub paused: Option<String>,
    pub clusters: Vec<MemberSummary>,
    /// Namespaces that run something, ordered by name.
    pub namespaces: Vec<NamespaceStatus>,
    pub objects: Vec<ObjectStatus>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberSummary {
    pub name: String,
    pub is_synced: bool,
    pub is_reachable: bool,
    pub is_dead: bool,
    /// Number of objects in this cluster that carry the federation's label, which marks them as managed by it.
    pub objects: usize,
    /// Number of objects that are queued for reconciliation with this cluster, or have a request in progress.
    pub queued: usize,
    /// Number of managed objects in this cluster whose original in the federation API is gone. They are never deleted.
    pub orphans: usize,
}

/// Effect that the loss of a cluster would have on a namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceStatus {
    pub name: String,
    pub survives: Survives,
    /// Message of the condition `signpost.dev/SurvivesClusterLoss`.
    pub reason: String,
}

/// Federated object with its state in each cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ObjectStatus {
    pub kind: String,
    pub namespace: String,
    pub name: String,
    /// Pairs of cluster name and state: `synced`, `pending`, `unreachable`, or the reason and message of a problem.
    pub clusters: Vec<(String, String)>,
}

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
                .kinds
                .watched()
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

    /// Reports whether the original of a member cluster's object still exists in the federation API.
    fn has_source(&self, object: &MemberObject) -> bool {
        self.federated.get(&object.key).is_some_and(|federated| is_copy(object, federated))
            || object.key == self.record.key
            || self.kinds.is_withdrawn(object.key.kind)
    }

    /// Returns the state of the object in each cluster that should have it, runs its pods, or has a problem with it.
    pub(super) fn cluster_reports<'a>(&'a self, federated: &'a FederatedObject) -> Vec<CopyReport<'a>> {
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
