//! Status of Deployments and ReplicationControllers. `kubectl rollout status` and `kubectl wait` work as with one
//! cluster.
//!
//! `kubectl rollout status` succeeds if `observedGeneration` is current, `updatedReplicas` is at least
//! `spec.replicas`, and all replicas are updated and available. It fails if the condition `Progressing` has the
//! reason `ProgressDeadlineExceeded`. `kubectl wait` ignores conditions until `observedGeneration` is current.
//!
//! The replicas of an unreachable cluster count as last seen, because they continue to work. If the template changes
//! during the interruption, they are not updated, and `kubectl rollout status` waits for the cluster.

use serde_json::{Map, Value, json};

use super::conditions::{Condition, Conditions};
use super::{ClusterReport, PropagationState, has_current_template, join};
use crate::model::{FederatedObject, Kind, MemberObject};

const AVAILABLE: &str = "Available";
const PROGRESSING: &str = "Progressing";
const REPLICA_FAILURE: &str = "ReplicaFailure";
/// Reason in a Deployment's condition `Progressing` after a complete rollout. Deployment tools wait for this value.
const COMPLETE: &str = "NewReplicaSetAvailable";
/// End of the message that Kubernetes sets when a Deployment exceeds its progress deadline
/// (pkg/controller/deployment/progress.go). Any other `MemberStatus::failure` means that pods cannot be created.
const TIMED_OUT: &str = "has timed out progressing.";
/// Largest number of replicas that the Kubernetes API can represent.
const MAX_REPLICAS: u32 = i32::MAX as u32;

/// Replica counts of a workload, summed over all clusters.
#[derive(Debug, Clone, Copy)]
struct Totals {
    replicas: u32,
    updated: u32,
    ready: u32,
    available: u32,
}

/// Adds the combined status of a workload to `fields` and `conditions`.
pub fn set_status(
    federated: &FederatedObject,
    clusters: &[&ClusterReport],
    fields: &mut Map<String, Value>,
    conditions: &mut Conditions,
) {
    let totals = Totals::new(federated, clusters);
    let mut set = |name: &str, number: u32| fields.insert(name.to_string(), json!(number));
    set("replicas", totals.replicas);
    set("readyReplicas", totals.ready);
    set("availableReplicas", totals.available);
    // 1 is the default of the API.
    let desired = federated.replicas.unwrap_or(1);
    if federated.key.kind == Kind::Deployment {
        set("updatedReplicas", totals.updated);
        set("unavailableReplicas", desired.saturating_sub(totals.available));
    } else {
        // The exact number is smaller after a change of the labels in the template. Nothing depends on it.
        set("fullyLabeledReplicas", totals.replicas);
    }

    let is_observed = clusters.iter().all(|report| is_observed(federated, report));
    if let Some(generation) = federated.generation.filter(|_| is_observed) {
        fields.insert("observedGeneration".to_string(), json!(generation));
    }
    let (timeouts, failures) = failures(federated, clusters);
    if federated.key.kind == Kind::Deployment {
        conditions.set(available(desired, totals, clusters));
        let was_complete = conditions.reason(PROGRESSING) == Some(COMPLETE);
        let is_available = is_observed && totals.updated >= desired && totals.available >= totals.updated;
        // As in Kubernetes, a complete rollout remains complete if replicas fail or are added later.
        let is_complete = totals.replicas == totals.updated && (was_complete || is_available);
        conditions.set(progressing(is_complete, timeouts));
    }
    if failures.is_empty() {
        conditions.remove(REPLICA_FAILURE);
    } else {
        let (reason, message) = ("FailedCreate".to_string(), join(failures, "; "));
        conditions.set(Condition { name: REPLICA_FAILURE, status: "True", reason, message });
    }
}

impl Totals {
    fn new(federated: &FederatedObject, clusters: &[&ClusterReport]) -> Totals {
        let mut totals = Totals { replicas: 0, updated: 0, ready: 0, available: 0 };
        // Updated replicas according to outdated statuses.
        let mut outdated = 0u32;
        for ClusterReport { state, object, .. } in clusters {
            let Some(object) = object else { continue };
            let status = &object.status;
            totals.replicas = totals.replicas.saturating_add(status.replicas);
            totals.ready = totals.ready.saturating_add(status.ready_replicas);
            totals.available = totals.available.saturating_add(status.available_replicas);
            if !has_current_template(federated, object) {
                continue;
            }
            if status.is_current {
                totals.updated = totals.updated.saturating_add(status.updated_replicas);
            } else if matches!(state, PropagationState::Synced | PropagationState::Pending) {
                outdated = outdated.saturating_add(status.updated_replicas);
            }
        }
        // An outdated status may count replicas of an older template. It can preserve the previous total, so that
        // the total does not drop for a moment whenever a cluster is scaled, but it cannot increase the total.
        let previous = federated.status["updatedReplicas"].as_u64().and_then(|n| u32::try_from(n).ok()).unwrap_or(0);
        totals.updated = totals.updated.max(previous.min(totals.updated.saturating_add(outdated)));

        // The API server rejects a status that violates these limits.
        totals.replicas = totals.replicas.min(MAX_REPLICAS);
        totals.updated = totals.updated.min(totals.replicas);
        totals.ready = totals.ready.min(totals.replicas);
        totals.available = totals.available.min(totals.ready);
        totals
    }
}

/// Reports whether this cluster lets the federated workload's `observedGeneration` advance. That is the case once the
/// cluster has processed the current generation. An unreachable cluster, or one with a problem, is not waited for.
fn is_observed(federated: &FederatedObject, report: &ClusterReport) -> bool {
    match report.state {
        PropagationState::Synced => {
            report.object.is_none_or(|object| object.status.is_current && has_current_template(federated, object))
        }
        PropagationState::Pending => false,
        PropagationState::Unreachable | PropagationState::Problem { .. } => true,
    }
}

/// Returns the clusters in which the rollout has timed out, and those that cannot create pods, with messages.
fn failures(federated: &FederatedObject, clusters: &[&ClusterReport]) -> (Vec<String>, Vec<String>) {
    let failures = clusters.iter().filter_map(|report| {
        let object = report.object.filter(|o| o.status.is_current && has_current_template(federated, o))?;
        Some(format!("{}: {}", report.cluster, object.status.failure.as_ref()?))
    });
    failures.partition(|message| message.ends_with(TIMED_OUT))
}

/// Returns the condition `Available` of a federated Deployment. It is true if the number of missing replicas is at most the
/// sum of `maxUnavailable` over all member clusters.
fn available(desired: u32, totals: Totals, clusters: &[&ClusterReport]) -> Condition {
    let missing = desired.saturating_sub(totals.available);
    let allowed =
        || clusters.iter().filter_map(|report| report.object).map(max_unavailable).fold(0, u32::saturating_add);
    let (status, reason, message) = if missing == 0 || missing <= allowed() {
        ("True", "MinimumReplicasAvailable", "Deployment has minimum availability.")
    } else {
        ("False", "MinimumReplicasUnavailable", "Deployment does not have minimum availability.")
    };
    Condition { name: AVAILABLE, status, reason: reason.to_string(), message: message.to_string() }
}

fn progressing(is_complete: bool, timeouts: Vec<String>) -> Condition {
    let (status, reason, message) = if !timeouts.is_empty() {
        ("False", "ProgressDeadlineExceeded", join(timeouts, "; "))
    } else if is_complete {
        ("True", COMPLETE, "All replicas have been updated.".to_string())
    } else {
        ("True", "ReplicaSetUpdated", "The rollout is in progress.".to_string())
    };
    Condition { name: PROGRESSING, status, reason: reason.to_string(), message }
}

/// Returns how many replicas of a member's Deployment may be unavailable during a rolling update. The calculation
/// is that of Kubernetes (pkg/controller/deployment/util, `ResolveFenceposts`).
fn max_unavailable(object: &MemberObject) -> u32 {
    let content: Value = serde_json::from_str(&object.content).unwrap_or_default();
    let limits = &content["spec"]["strategy"]["rollingUpdate"];
    if limits.is_null() {
        return 0;
    }
    let replicas = object.replicas.unwrap_or(1);
    let limit = match &limits["maxUnavailable"] {
        Value::String(text) => {
            let percent: u64 = text.trim_end_matches('%').parse().unwrap_or(0);
            u64::from(replicas) * percent.min(100) / 100
        }
        number => number.as_u64().unwrap_or(0),
    };
    let has_surge = limits["maxSurge"] != 0 && limits["maxSurge"] != "0%";
    // Without any surplus or missing replica, no replica could be replaced.
    let limit = if limit == 0 && !has_surge { 1 } else { limit };
    u32::try_from(limit).unwrap_or(u32::MAX).min(replicas)
}
