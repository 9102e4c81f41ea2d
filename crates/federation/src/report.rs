//! Status of a federated object, combined from all clusters.

mod cluster;
mod conditions;
mod copied;
mod namespace;
#[cfg(test)]
mod tests;
mod workload;

use std::collections::BTreeSet;

pub use cluster::{CopyReport, DATA_LOST, PropagationState, has_current_template};
use conditions::{StatusCondition, StatusConditions, join};
pub use copied::merge_patch;
use jiff::Timestamp;
pub use namespace::{describe_survival, placed_condition};
use serde_json::{Map, Value, json};

use crate::federated::FederatedObject;
use crate::layout::NamespaceLayout;
use crate::model::Kind;

/// Condition that shows whether all clusters have the object as the user wants it.
pub const PROPAGATED: &str = "signpost.dev/Propagated";

/// Returns the JSON merge patch for `status` of the federated object, or `None` if the status is already right.
/// `clusters` contains each cluster that has the object or should have it. `zone` is the DNS zone of the
/// federation, in lower case and without a final dot. `layout` is that of a Namespace, and `None` for other kinds.
///
/// Lists in a merge patch replace the old ones (RFC 7396), so the patch contains the conditions of other writers
/// as well.
pub fn status_patch(
    federated: &FederatedObject,
    clusters: &[CopyReport],
    layout: Option<&NamespaceLayout>,
    zone: &str,
    now: Timestamp,
) -> Option<Value> {
    let kind = federated.key.kind;
    // A fixed order prevents writes that only reorder a message.
    let mut clusters: Vec<&CopyReport> = clusters.iter().collect();
    clusters.sort_by_key(|report| report.cluster);
    if !kind.has_conditions() {
        return copied::status_patch(federated, &clusters);
    }

    let mut fields = Map::new();
    let mut conditions = StatusConditions::new(kind, &federated.status, now);
    if kind == Kind::Service {
        fields.insert("loadBalancer".into(), json!({"ingress": ingress(federated, &clusters, zone)}));
    }
    if kind.is_workload() {
        workload::set_status(federated, &clusters, &mut fields, &mut conditions);
    }
    if let Some(layout) = layout {
        namespace::set_conditions(layout, &mut conditions);
    }
    if let Some(condition) = propagated(federated, &clusters) {
        conditions.set(condition);
    }
    fields.insert("conditions".into(), conditions.into_value());
    let patch = Value::Object(fields);
    is_change(&federated.status, &patch).then_some(patch)
}

/// Reports whether a merge patch changes `current`.
fn is_change(current: &Value, patch: &Value) -> bool {
    match patch {
        Value::Object(fields) => fields.iter().any(|(name, value)| is_change(&current[name.as_str()], value)),
        _ => current != patch && !(is_empty(current) && is_empty(patch)),
    }
}

/// Reports whether the API omits a field with this value.
fn is_empty(value: &Value) -> bool {
    value.is_null() || *value == 0 || *value == json!([])
}

/// Returns `status.loadBalancer.ingress`: the DNS name of the Service once one member has an address.
///
/// The name stays if all addresses are lost, because clients and other controllers may depend on it. It is removed
/// if the type of the Service changes, or if all clusters are known not to have the Service. An empty list of
/// clusters can be a configuration error and removes nothing.
fn ingress(federated: &FederatedObject, clusters: &[&CopyReport], zone: &str) -> Value {
    // The API server rejects addresses of other types.
    if !federated.is_load_balancer {
        return Value::Null;
    }
    let has_address = clusters.iter().filter_map(|report| report.object).any(|object| object.status.has_address);
    let had_address = !federated.status["loadBalancer"]["ingress"][0].is_null();
    let may_exist = clusters.iter().any(|report| {
        report.object.is_some() || matches!(report.state, PropagationState::Pending | PropagationState::Unreachable)
    });
    if has_address || had_address && (clusters.is_empty() || may_exist) {
        let key = &federated.key;
        json!([{"hostname": format!("{}.{}.{zone}", key.name, key.namespace)}])
    } else {
        Value::Null
    }
}

/// Returns the condition [`PROPAGATED`], or `None` to keep the previous one. It is kept until no request is
/// pending, so that a change causes one write instead of one for each cluster.
///
/// An unreachable cluster only matters if it lacks the current template. Otherwise, each short interruption would
/// cause two writes for every object of the federation.
fn propagated(federated: &FederatedObject, clusters: &[&CopyReport]) -> Option<StatusCondition> {
    if let Err(error) = &federated.placement {
        return Some(StatusCondition::new(PROPAGATED, "False", "InvalidAnnotation", join([error.to_string()], "")));
    }

    let mut reasons = BTreeSet::new();
    let mut problems = Vec::new();
    let mut waiting = Vec::new();
    for CopyReport { cluster, state, object, .. } in clusters {
        match state {
            PropagationState::Synced => {}
            PropagationState::Pending => return None,
            PropagationState::Waiting => waiting.push(format!("{cluster} waits for the rollout in other clusters")),
            PropagationState::Unreachable => {
                if federated.is_deleted || !object.is_some_and(|object| has_current_template(federated, object)) {
                    problems.push(format!("{cluster} is unreachable"));
                }
            }
            PropagationState::Problem { reason, message } => {
                reasons.insert(reason.as_str());
                problems.push(format!("{cluster}: {reason}: {message}"));
            }
        }
    }

    let (status, reason, message) = if reasons.len() > 1 {
        ("False", "SeveralProblems", join(problems, "; "))
    } else if let Some(&reason) = reasons.first() {
        ("False", reason, join(problems, "; "))
    } else if !waiting.is_empty() {
        ("Unknown", "RollingOut", join(waiting, "; "))
    } else if !problems.is_empty() {
        ("Unknown", "Unreachable", join(problems, "; "))
    } else if federated.is_deleted {
        return None;
    } else if clusters.is_empty() {
        ("False", "NoClusters", "no cluster is selected".to_string())
    } else {
        ("True", "AllClusters", join(clusters.iter().map(|report| report.cluster.to_string()), ", "))
    };
    Some(StatusCondition::new(PROPAGATED, status, reason, message))
}
