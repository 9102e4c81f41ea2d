//! Status of workloads. `kubectl rollout status`, `kubectl wait` and `helm --wait` work as with one cluster.
//!
//! `kubectl rollout status` succeeds if `observedGeneration` is current, `updatedReplicas` is at least
//! `spec.replicas`, and all replicas are updated and available. It fails if the condition `Progressing` has the
//! reason `ProgressDeadlineExceeded`. `kubectl wait` ignores conditions until `observedGeneration` is current.
//!
//! The replicas of an unreachable cluster count as last seen, but not as ready, because the whole cluster may be lost.

use serde_json::{Map, Value, json};

use super::cluster::{CopyReport, PropagationState, has_current_template};
use super::conditions::{StatusCondition, StatusConditions, join};
use crate::federated::FederatedObject;
use crate::model::Kind;

const AVAILABLE: &str = "Available";
const PROGRESSING: &str = "Progressing";
/// Condition with the actual numbers of pods, while autoscalers set them.
const AUTOSCALED: &str = "signpost.dev/Autoscaled";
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
    clusters: &[&CopyReport],
    fields: &mut Map<String, Value>,
    conditions: &mut StatusConditions,
) {
    let kind = federated.key.kind;
    let totals = Totals::new(federated, clusters);
    let desired = federated.replicas.unwrap_or(totals.replicas);
    let unavailable = desired.saturating_sub(totals.available);
    for (name, count) in totals.status_fields(kind, unavailable) {
        fields.insert(name.to_owned(), json!(count));
    }
    if kind == Kind::StatefulSet {
        let revision = json!(federated.template.pod_hash());
        if totals.updated == totals.replicas {
            fields.insert("currentRevision".to_owned(), revision.clone());
        }
        fields.insert("updateRevision".to_owned(), revision);
    }

    let is_observed = clusters.iter().all(|report| is_observed(federated, report));
    if let Some(generation) = federated.generation.filter(|_| is_observed) {
        fields.insert("observedGeneration".to_string(), json!(generation));
    }

    let (timeouts, failures) = failures(federated, clusters);
    if kind == Kind::Deployment {
        let max_unavailable = federated.budget.map_or(0, |budget| budget.of(desired));
        conditions.set(available(unavailable <= max_unavailable));
        let was_complete = conditions.reason(PROGRESSING) == Some(COMPLETE);
        let is_available = is_observed && totals.updated >= desired && totals.available >= totals.updated;
        // As in Kubernetes, a complete rollout remains complete if replicas fail or are added later.
        let is_complete = totals.replicas == totals.updated && (was_complete || is_available);
        conditions.set(progressing(is_complete, timeouts));
    }
    match autoscaled(clusters) {
        Some(condition) => conditions.set(condition),
        None => conditions.remove(AUTOSCALED),
    }
    if failures.is_empty() {
        conditions.remove(REPLICA_FAILURE);
    } else {
        conditions.set(StatusCondition::new(REPLICA_FAILURE, "True", "FailedCreate", join(failures, "; ")));
    }
}

impl Totals {
    fn new(federated: &FederatedObject, clusters: &[&CopyReport]) -> Totals {
        let mut totals = Totals { replicas: 0, updated: 0, ready: 0, available: 0 };
        // Updated replicas according to outdated statuses.
        let mut outdated = 0u32;
        for CopyReport { state, object, is_reachable, .. } in clusters {
            let Some(object) = object else { continue };
            let status = &object.status;
            totals.replicas = totals.replicas.saturating_add(status.replicas);
            if *is_reachable {
                totals.ready = totals.ready.saturating_add(status.ready_replicas);
                totals.available = totals.available.saturating_add(status.available_replicas);
            }
            if !has_current_template(federated, object) {
                continue;
            }
            if status.is_current {
                totals.updated = totals.updated.saturating_add(status.updated_replicas);
            } else if matches!(state, PropagationState::Synced | PropagationState::Pending) {
                outdated = outdated.saturating_add(status.updated_replicas);
            }
        }

        let scale = Scale::new(federated, clusters);
        // An outdated status may count replicas of an older template. It can preserve the previous total, so that
        // the total does not drop for a moment whenever a cluster is scaled, but it cannot increase the total.
        let field = if federated.key.kind == Kind::DaemonSet { "updatedNumberScheduled" } else { "updatedReplicas" };
        let previous = federated.status[field].as_u64().and_then(|count| u32::try_from(count).ok()).unwrap_or(0);
        let possible = scale.down(totals.updated.saturating_add(outdated));
        let updated = scale.down(totals.updated).max(previous.min(possible));
        let old = scale.up(totals.replicas.saturating_sub(totals.updated.saturating_add(outdated)));
        let ready = scale.down(totals.ready);
        let available = scale.down(totals.available);
        totals = Totals { replicas: possible.saturating_add(old), updated, ready, available };

        // The API server rejects a status that violates these limits.
        totals.replicas = totals.replicas.min(MAX_REPLICAS);
        totals.updated = totals.updated.min(totals.replicas);
        totals.ready = totals.ready.min(totals.replicas);
        totals.available = totals.available.min(totals.ready);
        totals
    }

    /// Returns the names and values of the counts in the status of a workload of this kind.
    fn status_fields(self, kind: Kind, unavailable: u32) -> Vec<(&'static str, u32)> {
        let Totals { replicas, updated, ready, available } = self;
        if kind == Kind::DaemonSet {
            return vec![
                ("desiredNumberScheduled", replicas),
                ("currentNumberScheduled", replicas),
                ("updatedNumberScheduled", updated),
                ("numberReady", ready),
                ("numberAvailable", available),
                ("numberUnavailable", unavailable),
            ];
        }
        let mut fields = vec![("replicas", replicas), ("readyReplicas", ready), ("availableReplicas", available)];
        match kind {
            Kind::Deployment => fields.extend([("updatedReplicas", updated), ("unavailableReplicas", unavailable)]),
            Kind::StatefulSet => {
                // The current revision is the old one until all pods are replaced.
                let current = if updated == replicas { updated } else { replicas - updated };
                fields.extend([("updatedReplicas", updated), ("currentReplicas", current)]);
            }
            // The exact number is smaller after a change of the labels in the template. Nothing depends on it.
            _ => fields.push(("fullyLabeledReplicas", replicas)),
        }
        fields
    }
}

/// Factor from the replicas of all members to `spec.replicas`. The two differ with autoscalers, with a complete copy in each
/// cluster, and while replicas move. Helm 4 waits until the counts in the status equal `spec.replicas`.
#[derive(Debug, Clone, Copy)]
struct Scale {
    desired: u64,
    /// Sum of `spec.replicas` in the members.
    actual: u64,
}

impl Scale {
    fn new(federated: &FederatedObject, clusters: &[&CopyReport]) -> Scale {
        let Some(desired) = federated.replicas.filter(|replicas| *replicas > 0).map(u64::from) else {
            return Scale { desired: 1, actual: 1 };
        };
        let mut actual = 0;
        for report in clusters {
            let replicas = report.object.and_then(|object| object.replicas).unwrap_or(report.planned);
            actual += u64::from(replicas);
        }
        // Only an autoscaler may decide that fewer replicas are enough. One in a member may have been deleted long ago.
        let autoscaled = clusters.iter().find(|report| report.object.is_some_and(|object| object.is_autoscaled));
        let needed = autoscaled.and_then(|report| report.min_replicas).map_or(desired, u64::from);
        Scale { desired, actual: needed.max(actual) }
    }

    /// Converts a count and rounds down, so that it reaches `spec.replicas` only with the last pod. If an autoscaler wants no
    /// pod at all, none is missing.
    fn down(self, count: u32) -> u32 {
        let scaled = (u64::from(count) * self.desired).checked_div(self.actual).unwrap_or(self.desired);
        scaled.try_into().unwrap_or(u32::MAX)
    }

    /// Converts a count and rounds up, so that it reaches 0 only with the last pod.
    fn up(self, count: u32) -> u32 {
        (u64::from(count) * self.desired).div_ceil(self.actual.max(1)).try_into().unwrap_or(u32::MAX)
    }
}

/// Reports whether this cluster lets the federated workload's `observedGeneration` advance. That is the case once the
/// cluster has processed the current generation. A cluster that is unreachable, has a problem, or waits for
/// the rollout in others is not waited for.
fn is_observed(federated: &FederatedObject, report: &CopyReport) -> bool {
    match report.state {
        PropagationState::Synced => {
            report.object.is_none_or(|object| object.status.is_current && has_current_template(federated, object))
        }
        PropagationState::Pending => false,
        PropagationState::Waiting | PropagationState::Unreachable | PropagationState::Problem { .. } => true,
    }
}

/// Returns the clusters in which the rollout has timed out, and those that cannot create pods, with messages.
fn failures(federated: &FederatedObject, clusters: &[&CopyReport]) -> (Vec<String>, Vec<String>) {
    let failures = clusters.iter().filter_map(|report| {
        let object =
            report.object.filter(|object| object.status.is_current && has_current_template(federated, object))?;
        Some(format!("{}: {}", report.cluster, object.status.failure.as_ref()?))
    });
    failures.partition(|message| message.ends_with(TIMED_OUT))
}

/// Returns the condition [`AUTOSCALED`], or `None` if no autoscaler has set replicas.
fn autoscaled(clusters: &[&CopyReport]) -> Option<StatusCondition> {
    if !clusters.iter().filter_map(|report| report.object).any(|object| object.is_autoscaled) {
        return None;
    }
    let counts = clusters.iter().filter_map(|report| {
        let object = report.object.filter(|_| report.is_reachable)?;
        Some(format!("{}: {} of {} ready", report.cluster, object.status.ready_replicas, object.replicas?))
    });
    Some(StatusCondition::new(AUTOSCALED, "True", "ScaledInMembers", join(counts, "; ")))
}

/// Returns the condition `Available` of a Deployment. It is true if at most `maxUnavailable` replicas are missing.
fn available(is_available: bool) -> StatusCondition {
    let (status, reason, message) = if is_available {
        ("True", "MinimumReplicasAvailable", "Deployment has minimum availability.")
    } else {
        ("False", "MinimumReplicasUnavailable", "Deployment does not have minimum availability.")
    };
    StatusCondition::new(AVAILABLE, status, reason, message.to_string())
}

fn progressing(is_complete: bool, timeouts: Vec<String>) -> StatusCondition {
    let (status, reason, message) = if !timeouts.is_empty() {
        ("False", "ProgressDeadlineExceeded", join(timeouts, "; "))
    } else if is_complete {
        ("True", COMPLETE, "All replicas have been updated.".to_string())
    } else {
        ("True", "ReplicaSetUpdated", "The rollout is in progress.".to_string())
    };
    StatusCondition::new(PROGRESSING, status, reason, message)
}
