//! Status of a federated object, combined from all clusters.

mod conditions;
mod copied;
mod namespace;
#[cfg(test)]
mod tests;
mod workload;

use std::collections::BTreeSet;

use conditions::{Condition, Conditions};
pub use copied::merge_patch;
use jiff::Timestamp;
pub use namespace::{describe_survival, placed_condition};
use serde_json::{Map, Value, json};

use crate::federated::FederatedObject;
use crate::layout::Layout;
use crate::model::{Kind, MemberObject};

/// Condition that shows whether all clusters have the object as the user wants it.
pub const PROPAGATED: &str = "signpost.dev/Propagated";
/// Reason of the problem that a member has lost a copy with data.
pub const DATA_LOST: &str = "DataLost";
/// Maximum length in bytes of the cluster list in a status condition's message, excluding the count of omitted clusters.
const MAX_LIST_LENGTH: usize = 2000;
/// Longest text about one cluster in the message of a condition, in bytes. Messages of admission plugins can
/// contain whole objects.
const MAX_ENTRY_LENGTH: usize = 500;

/// State of a federated object in one cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PropagationState {
    /// The cluster has the object as the user wants it.
    Synced,
    /// A request that changes the object in this cluster is running, or waits for another request.
    Pending,
    /// The cluster gets a workload's new template later, because too many pods are unavailable in other clusters.
    Waiting,
    /// The API server cannot be reached. The object in the cluster continues to work.
    Unreachable,
    /// The object is missing, or differs from what the user wants.
    Problem { reason: String, message: String },
}

/// Propagation state of a federated object in one member cluster, with that cluster's copy of the object.
#[derive(Debug, Clone)]
pub struct ClusterReport<'a> {
    pub cluster: &'a str,
    pub state: PropagationState,
    /// Last seen copy of the object in this cluster. The copy is kept while the cluster is merely unreachable. It is `None`
    /// once the cluster is declared dead.
    pub object: Option<&'a MemberObject>,
    /// False if the API server does not respond, so that nobody knows whether the cluster's pods are ready.
    pub is_reachable: bool,
    /// Replicas that a workload should have in this cluster. They count only if `object` is `None`.
    pub planned: u32,
    /// Lowest sum of replicas that autoscalers may choose; `None` if the federation API shows no sign of an autoscaler.
    pub min_replicas: Option<u32>,
}

/// Returns the JSON merge patch for `status` of the federated object, or `None` if the status is already right.
/// `clusters` contains each cluster that has the object or should have it. `zone` is the DNS zone of the
/// federation, in lower case and without a final dot. `layout` is that of a Namespace, and `None` for other kinds.
///
/// Lists in a merge patch replace the old ones (RFC 7396), so the patch contains the conditions of other writers
/// as well.
pub fn status_patch(
    federated: &FederatedObject,
    clusters: &[ClusterReport],
    layout: Option<&Layout>,
    zone: &str,
    now: Timestamp,
) -> Option<Value> {
    let kind = federated.key.kind;
    // A fixed order prevents writes that only reorder a message.
    let mut clusters: Vec<&ClusterReport> = clusters.iter().collect();
    clusters.sort_by_key(|report| report.cluster);
    if !kind.has_conditions() {
        return copied::status_patch(federated, &clusters);
    }

    let mut fields = Map::new();
    let mut conditions = Conditions::new(kind, &federated.status, now);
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
    // The API omits these values.
    let is_empty = |value: &Value| value.is_null() || *value == 0 || *value == json!([]);
    match patch {
        Value::Object(fields) => fields.iter().any(|(name, value)| is_change(&current[name.as_str()], value)),
        _ => current != patch && !(is_empty(current) && is_empty(patch)),
    }
}

/// Returns `status.loadBalancer.ingress`: the DNS name of the Service once one member has an address.
///
/// The name stays if all addresses are lost, because clients and other controllers may depend on it. It is removed
/// if the type of the Service changes, or if all clusters are known not to have the Service. An empty list of
/// clusters can be a configuration error and removes nothing.
fn ingress(federated: &FederatedObject, clusters: &[&ClusterReport], zone: &str) -> Value {
    // The API server rejects addresses of other types.
    if !federated.is_load_balancer {
        return Value::Null;
    }
    let has_address = clusters.iter().filter_map(|report| report.object).any(|object| object.status.has_address);
    let had_address = !federated.status["loadBalancer"]["ingress"][0].is_null();
    let may_exist = |report: &&ClusterReport| {
        report.object.is_some() || matches!(report.state, PropagationState::Pending | PropagationState::Unreachable)
    };
    if has_address || had_address && (clusters.is_empty() || clusters.iter().any(may_exist)) {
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
fn propagated(federated: &FederatedObject, clusters: &[&ClusterReport]) -> Option<Condition> {
    let condition = |status, reason: &str, message| {
        Some(Condition { name: PROPAGATED, status, reason: reason.to_string(), message })
    };
    if let Err(error) = &federated.placement {
        return condition("False", "InvalidAnnotation", join([error.to_string()], ""));
    }
    let mut reasons = BTreeSet::new();
    let mut problems = Vec::new();
    let mut waiting = Vec::new();
    for ClusterReport { cluster, state, object, .. } in clusters {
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
    let reason = match reasons.len() {
        0 if !waiting.is_empty() => return condition("Unknown", "RollingOut", join(waiting, "; ")),
        0 if !problems.is_empty() => return condition("Unknown", "Unreachable", join(problems, "; ")),
        0 if federated.is_deleted => return None,
        0 if clusters.is_empty() => return condition("False", "NoClusters", "no cluster is selected".to_string()),
        0 => return condition("True", "AllClusters", join(clusters.iter().map(|r| r.cluster.to_string()), ", ")),
        1 => reasons.first().expect("the set has one element"),
        _ => "SeveralProblems",
    };
    condition("False", reason, join(problems, "; "))
}

/// Reports whether a member's copy was written from the current version of the federated object, replica count aside.
pub fn has_current_template(federated: &FederatedObject, object: &MemberObject) -> bool {
    object.mark.as_ref().is_some_and(|mark| mark.template_hash == federated.template.hash)
}

/// Joins texts about clusters. Limits the length of each text and of the result, and adds the number of omitted
/// clusters.
fn join(entries: impl IntoIterator<Item = String>, separator: &str) -> String {
    let mut list = String::new();
    let mut omitted = 0;
    for mut entry in entries {
        if entry.len() > MAX_ENTRY_LENGTH {
            entry.truncate(entry.floor_char_boundary(MAX_ENTRY_LENGTH - 3));
            entry.push_str("...");
        }
        if omitted > 0 || list.len() + separator.len() + entry.len() > MAX_LIST_LENGTH {
            omitted += 1;
            continue;
        }
        if !list.is_empty() {
            list.push_str(separator);
        }
        list.push_str(&entry);
    }
    if omitted > 0 {
        list.push_str(&format!("{separator}and {omitted} more"));
    }
    list
}
