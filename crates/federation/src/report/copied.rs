//! Status of kinds without rules of their own, including custom resources: that of the least ready member.

use serde_json::{Map, Value, json};

use super::cluster::{CopyReport, has_current_template};
use crate::federated::FederatedObject;
use crate::model::{Kind, is_final};
use crate::read::for_each_observed_generation;

/// Types of conditions that are true if an object works. Other types can have the opposite meaning, such as `Stalled`.
const GOOD_CONDITIONS: [&str; 6] = ["Ready", "Available", "Accepted", "Programmed", "ResolvedRefs", "ScalingActive"];
/// Maximum number of addresses in the status of a Gateway. Ingresses get the same limit.
const MAX_ADDRESSES: usize = 16;

/// Returns the merge patch for `status`, or `None` if the status is already right or no member has one.
pub(super) fn status_patch(federated: &FederatedObject, clusters: &[&CopyReport]) -> Option<Value> {
    let kind = federated.key.kind;
    let current = &federated.status;
    if federated.has_finished() {
        return None;
    }
    if kind == Kind::PersistentVolumeClaim && clusters.iter().any(|report| report.state.is_data_lost()) {
        // Argo CD shows this phase as Degraded.
        return merge_patch(current, &json!({"phase": "Lost"}));
    }

    let mut statuses: Vec<Value> = clusters.iter().filter_map(|report| read_status(report)).collect();
    let mut is_current = clusters.iter().all(|report| match report.object {
        Some(object) => has_current_template(federated, object),
        // A lost member must not block the tools that wait for the others.
        None => !report.is_reachable,
    });
    // Each `observedGeneration` in these statuses is true if the member has processed its copy's latest version.
    for status in &mut statuses {
        for_each_observed_generation(status, &mut |observed| is_current &= *observed == true);
    }

    let mut status = if kind.runs_once() && clusters.len() > 1 {
        let runs = clusters.iter().filter(|report| report.object.is_some() || report.is_reachable).count();
        status_of_several_runs(current, &statuses, runs)?
    } else {
        statuses.iter().max_by_key(|status| unreadiness(status))?.clone()
    };
    let generation = federated.generation.unwrap_or(1);
    let observed = if is_current { generation } else { generation - 1 };
    for_each_observed_generation(&mut status, &mut |field| *field = observed.into());
    match kind.group_and_name() {
        ("networking.k8s.io", "Ingress") => {
            status["loadBalancer"] = json!({"ingress": addresses(&statuses, "/loadBalancer/ingress")})
        }
        ("gateway.networking.k8s.io", "Gateway") => status["addresses"] = addresses(&statuses, "/addresses"),
        // The field is immutable, and a LimitRange can give the copy another class.
        _ if kind == Kind::Pod => status["qosClass"] = current["qosClass"].clone(),
        _ => {}
    }
    merge_patch(current, &status)
}

/// Returns the status of the copy in a member, if it has one.
fn read_status(report: &CopyReport) -> Option<Value> {
    let text = report.object?.status.text.as_ref()?;
    serde_json::from_str(text).ok()
}

/// Returns the status of a Job or Pod that runs in `count` clusters. It shows only the start until all runs have ended,
/// because an API server does not accept a lower count, another start time or a second end.
fn status_of_several_runs(current: &Value, statuses: &[Value], count: usize) -> Option<Value> {
    let mut status = if statuses.len() == count && statuses.iter().all(is_final) {
        // A failed run decides, and otherwise the last one. A Job that has failed has no `completionTime`, and "never" is
        // sorted after all timestamps.
        let decisive = statuses
            .iter()
            .max_by_key(|&status| (status["phase"] == "Failed", status["completionTime"].as_str().unwrap_or("never")));
        decisive?.clone()
    } else {
        current.clone()
    };
    let start =
        [current].into_iter().chain(statuses).map(|status| &status["startTime"]).find(|time| time.is_string())?;
    status["startTime"] = start.clone();
    Some(status)
}

/// Returns the number of signs in a status that the object does not work yet.
fn unreadiness(status: &Value) -> usize {
    match status {
        Value::Object(fields) => {
            let is_good = status["type"].as_str().is_some_and(|name| GOOD_CONDITIONS.contains(&name));
            let is_bad = matches!(status["phase"].as_str(), Some("Pending" | "Failed" | "Lost"))
                || is_good && status["status"].as_str().is_some_and(|value| value != "True");
            usize::from(is_bad) + fields.values().map(unreadiness).sum::<usize>()
        }
        Value::Array(elements) => elements.iter().map(unreadiness).sum(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 0,
    }
}

/// Returns the addresses of all members, which are in the list at the JSON pointer `path`; `null` if there are none.
fn addresses(statuses: &[Value], path: &str) -> Value {
    let mut all: Vec<&Value> = Vec::new();
    for address in statuses.iter().filter_map(|status| status.pointer(path)?.as_array()).flatten() {
        if all.len() < MAX_ADDRESSES && !all.contains(&address) {
            all.push(address);
        }
    }
    if all.is_empty() { Value::Null } else { json!(all) }
}

/// Returns the JSON merge patch (RFC 7396) that changes `current` into `desired`, or `None` if they are equal. A field
/// with the value `null` counts as missing.
pub fn merge_patch(current: &Value, desired: &Value) -> Option<Value> {
    let Value::Object(fields) = desired else { return (current != desired).then(|| desired.clone()) };
    let removed = current.as_object().into_iter().flat_map(Map::keys).filter(|name| !fields.contains_key(*name));
    let mut patch = Map::new();
    for name in fields.keys().chain(removed) {
        if let Some(change) = merge_patch(&current[name], &desired[name]) {
            patch.insert(name.clone(), change);
        }
    }
    (!patch.is_empty() || !current.is_object()).then_some(Value::Object(patch))
}
