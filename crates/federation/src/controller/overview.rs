//! Planned changes and the state of the federation, for commands and the status page.

use std::ops::Bound;

use jiff::Timestamp;

use super::member_step::{Step, is_copy};
use super::{ClusterStatus, Controller, FederationStatus, ObjectStatus, PlannedChange};
use crate::model::{ClusterName, FederatedObject, Kind, ObjectKey};
use crate::report::PropagationState;
use crate::request::MemberRequest;

impl Controller {
    /// Returns the changes that a leader would make in the members now, or after an operator has confirmed a restore
    /// of the federation API.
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

    /// Returns the status without clusters and objects, and the names of the clusters.
    pub fn summary(&self) -> (FederationStatus, Vec<ClusterName>) {
        let status = FederationStatus {
            is_leader: self.is_leader,
            paused: self.paused(),
            clusters: Vec::new(),
            objects: Vec::new(),
        };
        (status, self.clusters.keys().cloned().collect())
    }

    /// Returns `None` if the cluster is no longer a member.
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

    /// Reports whether the federated object of a member object exists.
    fn has_source(&self, object: &crate::model::MemberObject) -> bool {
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

fn paths(differences: &[crate::template::Difference]) -> String {
    let paths: Vec<&str> = differences.iter().map(|difference| difference.path.as_str()).collect();
    paths.join(", ")
}
