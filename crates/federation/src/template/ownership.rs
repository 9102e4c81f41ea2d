//! Field ownership in `metadata.managedFields`.
//!
//! Server-side apply removes a field that its manager no longer sends, but only if no other manager owns the field.
//! The patches in this module therefore transfer the ownership when an object changes hands.

use serde_json::{Map, Value, json};

use crate::model::{
    ADOPTED_ANNOTATION, FEDERATION_LABEL, FIELD_MANAGER, Json, MARKS, RELEASED_ANNOTATION, SOURCE_REPLICAS_ANNOTATION,
};

/// Fields of `spec` that are specific to a member cluster. They keep their values when the federation adopts an object.
const CLUSTER_FIELDS: [&str; 14] = [
    "f:clusterIP",
    "f:clusterIPs",
    "f:externalIPs",
    "f:finalizers",
    "f:healthCheckNodePort",
    "f:ipFamilies",
    "f:ipFamilyPolicy",
    "f:loadBalancerClass",
    "f:loadBalancerIP",
    "f:loadBalancerSourceRanges",
    "f:nodeName",
    "f:replicas",
    "f:storageClassName",
    "f:volumeName",
];
/// Field manager that gets our fields when the federation stops managing an object. It is the default of `kubectl apply
/// --server-side`, so that users can apply their own manifest without conflicts.
const LOCAL_MANAGER: &str = "kubectl";

/// Reports whether a user has set the field of `spec` at this path, as opposed to a value that the API server has
/// allocated. The path consists of names from `managedFields`.
pub fn has_user_set(object: &Json<'_>, path: &[&str]) -> bool {
    managed_spec_fields(object).any(|(manager, subresource, spec)| {
        is_foreign(manager, subresource)
            && path.iter().try_fold(spec, |fields, name| fields.as_object()?.get(name)).is_some()
    })
}

/// Reports whether an autoscaler wrote `spec.replicas` last. Autoscalers and `kubectl scale` use the subresource
/// `scale`.
pub fn is_autoscaled(object: &Json<'_>) -> bool {
    let mut owners = managed_spec_fields(object).filter(|(_, _, spec)| !spec.get("f:replicas").is_null()).peekable();
    if owners.peek().is_none() {
        // A Scale object omits the number 0, so a write of 0 leaves the field without an owner.
        return object.get("spec").get("replicas").as_u64() == Some(0) && has_manager(object, FIELD_MANAGER);
    }
    owners.any(|(manager, subresource, _)| {
        subresource == "scale" && !manager.starts_with("kubectl") && manager != FIELD_MANAGER
    })
}

/// Reports whether anybody has written the subresource `status`.
pub fn has_written_status(object: &Json<'_>) -> bool {
    managed_spec_fields(object).any(|(_, subresource, _)| subresource == "status")
}

/// Reports whether the object has field managers, and none of them is a part of Kubernetes.
pub fn is_from_user(object: &Json<'_>) -> bool {
    managed_spec_fields(object).next().is_some() && !is_from_kubernetes(object)
}

/// Reports whether the API server or the controller manager has created the object.
pub fn is_from_kubernetes(object: &Json<'_>) -> bool {
    let managers = ["kube-apiserver", "kube-controller-manager", "api-priority-and-fairness-config-producer-v1"];
    managers.into_iter().any(|manager| has_manager(object, manager))
}

/// Reports whether `manager` has written to the object itself, as opposed to a subresource.
pub fn has_manager(object: &Json<'_>, manager: &str) -> bool {
    managed_spec_fields(object).any(|(name, subresource, _)| name == manager && subresource.is_empty())
}

/// Returns one tuple for each entry of the object's `managedFields`: (manager, subresource, owned fields of `spec`).
fn managed_spec_fields<'a>(object: &'a Json<'a>) -> impl Iterator<Item = (&'a str, &'a str, &'a Json<'a>)> {
    let entries = object.get("metadata").get("managedFields").as_array().unwrap_or_default();
    entries.iter().map(|entry| {
        let manager = entry.get("manager").as_str().unwrap_or_default();
        let subresource = entry.get("subresource").as_str().unwrap_or_default();
        (manager, subresource, entry.get("fieldsV1").get("f:spec"))
    })
}

/// Returns the merge patch that makes the federation the field manager of an existing object's `spec`, or `None` if nothing
/// changes. The next server-side apply then removes fields that the federated object lacks. Otherwise, a renumbered port
/// would appear twice under one name, and a volume could have two types. Entries of `data` that only the member cluster has
/// are kept.
pub fn adoption_patch(object: &Value) -> Option<Value> {
    let mut entries = managed_fields(object).to_vec();
    let mut spec = Map::new();
    let mut is_changed = false;
    for entry in &mut entries {
        let manager = entry["manager"].as_str().unwrap_or_default();
        let subresource = entry["subresource"].as_str().unwrap_or_default();
        if !is_foreign(manager, subresource) {
            continue;
        }
        let Some(fields) = entry.get_mut("fieldsV1").and_then(Value::as_object_mut) else { continue };
        for name in ["f:data", "f:binaryData"] {
            if fields.remove(name).is_some() {
                is_changed = true;
            }
        }
        if let Some(Value::Object(fields)) = fields.remove("f:spec") {
            is_changed = true;
            unite(&mut spec, fields);
        }
    }

    spec.retain(|name, _| !CLUSTER_FIELDS.contains(&name.as_str()));
    if !spec.is_empty() {
        add_fields(&mut entries, FIELD_MANAGER, object, Map::from_iter([("f:spec".to_owned(), spec.into())]));
    }
    is_changed.then(|| json!({"metadata": {"managedFields": without_empty(entries)}}))
}

/// Returns the merge patch that detaches a member's object from the federation. It removes the federation's label,
/// marks and field ownership. With `federation`, it notes that this federation may take the object back.
pub fn release_patch(object: &Value, federation: Option<&str>) -> Value {
    let mut marks: Map<String, Value> = MARKS.iter().map(|name| (name.to_string(), Value::Null)).collect();
    marks.insert(RELEASED_ANNOTATION.to_owned(), json!(federation));
    if federation.is_some() {
        marks.remove(ADOPTED_ANNOTATION);
    }
    let mut metadata = json!({"labels": {FEDERATION_LABEL: null}, "annotations": marks});

    // The fields of the federation go to `LOCAL_MANAGER`.
    let (ours, mut others): (Vec<Value>, Vec<Value>) =
        managed_fields(object).iter().cloned().partition(|entry| entry["manager"] == FIELD_MANAGER);
    if !ours.is_empty() {
        let mut released = Map::new();
        for mut entry in ours {
            if let Some(Value::Object(fields)) = entry.get_mut("fieldsV1").map(Value::take) {
                unite(&mut released, fields);
            }
        }
        // The user's manifest may lack `replicas`. Their owner would reset them to 1.
        if let Some(spec) = released.get_mut("f:spec").and_then(Value::as_object_mut) {
            spec.remove("f:replicas");
        }
        add_fields(&mut others, LOCAL_MANAGER, object, released);
        metadata["managedFields"] = without_empty(others);
    }
    json!({"metadata": metadata})
}

/// Returns the merge patch that sets the replicas of `object` and their [source](crate::model::Mark::source_replicas). It also
/// ends an autoscaler's ownership, which would otherwise remain if the number stays the same.
pub fn scale_patch(object: &Value, replicas: u32, source: Option<u32>) -> Value {
    let entries = managed_fields(object).iter().filter(|entry| entry["subresource"] != "scale").cloned().collect();
    let annotations = json!({SOURCE_REPLICAS_ANNOTATION: source.map(|number| number.to_string())});
    let metadata = json!({"annotations": annotations, "managedFields": without_empty(entries)});
    json!({"metadata": metadata, "spec": {"replicas": replicas}})
}

fn managed_fields(object: &Value) -> &[Value] {
    object["metadata"]["managedFields"].as_array().map_or(&[], Vec::as_slice)
}

/// Reports whether a `managedFields` entry is another manager's and covers the object itself, not `status` or `scale`.
fn is_foreign(manager: &str, subresource: &str) -> bool {
    manager != FIELD_MANAGER && subresource.is_empty()
}

/// Makes `manager` an owner of `fields` by editing `entries`, the `managedFields` of `object`. If the manager already has
/// an `Apply` entry, that entry is extended, because the API server would ignore a duplicate.
fn add_fields(entries: &mut Vec<Value>, manager: &str, object: &Value, fields: Map<String, Value>) {
    let existing = entries
        .iter_mut()
        .find(|entry| entry["manager"] == manager && entry["operation"] == "Apply" && entry["subresource"].is_null());
    match existing.and_then(|entry| entry.get_mut("fieldsV1")).and_then(Value::as_object_mut) {
        Some(existing) => unite(existing, fields),
        None => entries.push(json!({
            "manager": manager,
            "operation": "Apply",
            "apiVersion": object["apiVersion"],
            "fieldsType": "FieldsV1",
            "fieldsV1": fields,
        })),
    }
}

/// Merges the field set `others` into `fields`, recursively. Both have the `fieldsV1` format of `managedFields`.
fn unite(fields: &mut Map<String, Value>, others: Map<String, Value>) {
    for (name, added) in others {
        match (fields.get_mut(&name), added) {
            (Some(Value::Object(fields)), Value::Object(others)) => unite(fields, others),
            (_, added) => {
                fields.insert(name, added);
            }
        }
    }
}

/// Returns `entries` as a `managedFields` value, without entries that own no fields. If none remain, returns `[{}]`, which
/// clears `managedFields`; the API server would ignore `[]`.
fn without_empty(mut entries: Vec<Value>) -> Value {
    entries.retain(|entry| entry["fieldsV1"].as_object().is_some_and(|fields| !fields.is_empty()));
    if entries.is_empty() { json!([{}]) } else { entries.into() }
}
