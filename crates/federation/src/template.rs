//! Content of member objects: computed from the federated object, and compared with what a member has.

use std::collections::HashSet;
use std::sync::Arc;

pub use ownership::{adoption_patch, release_patch};
pub use read::{read_federated, read_member};
use ring::digest::{SHA256, digest};
use serde_json::{Map, Value, json};
use serde_json_borrow::ObjectAsVec;

use crate::annotations::PLACEMENT_ANNOTATIONS;
use crate::model::{
    ADOPTED_ANNOTATION, FEDERATION_LABEL, IntoJson, Json, Kind, Mark, MemberObject, SOURCE_REVISION_ANNOTATION,
    SOURCE_UID_ANNOTATION, TEMPLATE_HASH_ANNOTATION,
};
use crate::request::Precondition;

mod compare;
mod ownership;
mod read;

/// Annotations that the controller sets on a copy in a member cluster, to link it to the original federated object.
const MARKS: [&str; 4] =
    [SOURCE_UID_ANNOTATION, SOURCE_REVISION_ANNOTATION, TEMPLATE_HASH_ANNOTATION, ADOPTED_ANNOTATION];
/// Annotations that are not copied to member clusters, because each cluster's own tools and controllers write them.
const LOCAL_ANNOTATIONS: [&str; 2] =
    ["kubectl.kubernetes.io/last-applied-configuration", "deployment.kubernetes.io/revision"];
/// Labels that are not copied to members: the federation's own, and the one that API servers set on Namespaces.
const LOCAL_LABELS: [&str; 2] = [FEDERATION_LABEL, "kubernetes.io/metadata.name"];

/// Content of a federated object that is copied to all member clusters: labels, annotations, and `spec` or `data`. It
/// contains no `replicas`.
#[derive(Debug, Clone, PartialEq)]
pub struct Template {
    /// JSON of the object.
    content: Arc<str>,
    /// Hash of `content`, by which a change of the template is detected.
    pub hash: Arc<str>,
}

/// Adjustments of the common template for the copy in one member cluster, such as its number of replicas.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Variant {
    pub replicas: Option<u32>,
    /// True if the copy gets no fixed node ports, because other Services in this cluster already use those ports.
    pub omits_node_ports: bool,
    /// Fields that keep the member cluster's value, because somebody there has repeatedly reverted the controller's writes.
    /// The caller must set each `actual` to the field's current value in the member. An entry is ignored once the template
    /// no longer has its `desired` value.
    pub yielded: Vec<Difference>,
}

/// Field of a member object whose value differs from the template.
#[derive(Debug, Clone, PartialEq)]
pub struct Difference {
    /// JSON pointer (RFC 6901) into the template, such as `/spec/ports/0/targetPort`. The member may have the list
    /// element at another index.
    pub path: String,
    pub desired: Value,
    /// Value in the member; `null` if the field is missing.
    pub actual: Value,
}

impl Template {
    /// Computes the template from an object of the federation API.
    pub fn new<'a>(kind: Kind, object: impl IntoJson<'a>) -> Template {
        let object = &object.into_json();
        let metadata = object.get("metadata");
        let mut content =
            json!({"apiVersion": kind.api_version(), "kind": kind.name(), "metadata": user_metadata(metadata)});
        for field in ["name", "namespace"] {
            content["metadata"][field] = metadata.get(field).into();
        }
        match kind {
            Kind::Namespace => {}
            Kind::ConfigMap | Kind::Secret => {
                for field in ["data", "binaryData", "immutable", "type"] {
                    content[field] = object.get(field).into();
                }
            }
            Kind::Service => content["spec"] = service_spec(object),
            Kind::ReplicationController | Kind::Deployment => {
                content["spec"] = without(object.get("spec"), &["replicas"]).into();
            }
        }
        remove_nulls(&mut content);
        remove_overridden_variables(&mut content);
        // Has an effect only if a dependency enables the feature `preserve_order` of serde_json.
        content.sort_all_objects();
        let content = content.to_string();
        // 64 bits are enough, because a hash is only compared with that of the previous content.
        let hash: String =
            digest(&SHA256, content.as_bytes()).as_ref()[..8].iter().map(|b| format!("{b:02x}")).collect();
        Template { content: content.into(), hash: hash.into() }
    }

    /// Builds the object that the controller sends to one member cluster by server-side apply. `precondition` names the
    /// version of the existing copy to update. With `None`, the apply can only create the object.
    pub fn render(
        &self,
        federation: &str,
        mark: &Mark,
        variant: &Variant,
        precondition: Option<&Precondition>,
    ) -> Value {
        let mut object = self.vary(variant, |yielded| yielded.actual.clone());
        remove_nulls(&mut object);
        if let Some(replicas) = variant.replicas {
            fields(&mut object, "spec").insert("replicas".into(), replicas.into());
        }
        let metadata = fields(&mut object, "metadata");
        match precondition {
            // The API server rejects this version for all existing objects.
            None => drop(metadata.insert("resourceVersion".into(), "1".into())),
            Some(_) if defect!(NoPrecondition) => {}
            Some(precondition) => {
                metadata.insert("uid".into(), (*precondition.uid).into());
                metadata.insert("resourceVersion".into(), precondition.revision.to_string().into());
            }
        }
        fields(&mut object["metadata"], "labels").insert(FEDERATION_LABEL.into(), federation.into());
        let annotations = fields(&mut object["metadata"], "annotations");
        annotations.insert(SOURCE_UID_ANNOTATION.into(), (*mark.source_uid).into());
        annotations.insert(SOURCE_REVISION_ANNOTATION.into(), mark.source_revision.to_string().into());
        annotations.insert(TEMPLATE_HASH_ANNOTATION.into(), (*mark.template_hash).into());
        if mark.is_adopted {
            annotations.insert(ADOPTED_ANNOTATION.into(), "true".into());
        }
        object
    }

    /// Returns the fields that the template contains and that have another value in the member. Fields that only
    /// the member has are no differences, because it adds defaults and its own status.
    pub fn differences(&self, member: &MemberObject, variant: &Variant) -> Vec<Difference> {
        let varied;
        let desired = if variant.yielded.is_empty() && !variant.omits_node_ports {
            serde_json::from_str(&self.content).expect("Template::new has written the JSON")
        } else {
            varied = self.vary(variant, |_| Value::Null);
            (&varied).into_json()
        };
        let actual = serde_json::from_str(&member.content).expect("read_member has written the JSON");
        compare::differences(&desired, &actual)
    }

    /// Returns the template's content, adapted to one member cluster by `variant`. Each field in `variant.yielded` (fields
    /// that the controller no longer overwrites) is set to the value that `replace` returns for it.
    fn vary(&self, variant: &Variant, replace: impl Fn(&Difference) -> Value) -> Value {
        let mut content: Value = serde_json::from_str(&self.content).expect("Template::new has written the JSON");
        for yielded in &variant.yielded {
            if let Some(field) = content.pointer_mut(&yielded.path).filter(|field| **field == yielded.desired) {
                *field = replace(yielded);
            }
        }
        if variant.omits_node_ports
            && let Some(spec) = content.get_mut("spec").and_then(Value::as_object_mut)
        {
            spec.remove("healthCheckNodePort");
            for port in spec.get_mut("ports").and_then(Value::as_array_mut).into_iter().flatten() {
                port.as_object_mut().map(|port| port.remove("nodePort"));
            }
        }
        content
    }
}

/// Returns the labels and annotations to copy to member clusters, without those of the controller and of local tools.
/// Annotations such as `signpost.dev/weight` are kept, because the DNS servers read them there.
fn user_metadata<'a>(metadata: &'a Json<'a>) -> Json<'a> {
    let local_annotations = [&MARKS[..], &PLACEMENT_ANNOTATIONS, &LOCAL_ANNOTATIONS].concat();
    let labels = without(metadata.get("labels"), &LOCAL_LABELS);
    let annotations = without(metadata.get("annotations"), &local_annotations);
    Json::Object(ObjectAsVec::from(vec![("labels", labels), ("annotations", annotations)]))
}

/// Returns `spec` of a Service without the fields that the federation API has allocated. The members allocate their
/// own.
fn service_spec(object: &Json<'_>) -> Value {
    if defect!(AllocatedFieldsCopied) {
        return object.get("spec").into();
    }
    let mut spec = Value::from(without(object.get("spec"), &["clusterIPs"]));
    let Some(fields) = spec.as_object_mut() else { return spec };
    fields.retain(|name, value| match name.as_str() {
        // `None` makes a Service headless.
        "clusterIP" => value == "None",
        "ipFamilies" | "ipFamilyPolicy" | "healthCheckNodePort" => {
            ownership::has_user_set(object, &[&format!("f:{name}")])
        }
        _ => true,
    });
    for port in fields.get_mut("ports").and_then(Value::as_array_mut).into_iter().flatten() {
        // `managedFields` contains compact JSON with sorted keys.
        let key = format!("k:{}", json!({"port": port["port"], "protocol": port["protocol"]}));
        if !ownership::has_user_set(object, &["f:ports", &key, "f:nodePort"]) {
            port.as_object_mut().map(|port| port.remove("nodePort"));
        }
    }
    spec
}

/// Returns a copy of a JSON object without some fields, or `null` if nothing remains.
fn without<'a>(object: &'a Json<'a>, names: &[&str]) -> Json<'a> {
    let fields = object.as_object().into_iter().flat_map(ObjectAsVec::iter).filter(|(name, _)| !names.contains(name));
    let kept: ObjectAsVec = fields.map(|(name, value)| (name, value.clone())).collect();
    if kept.is_empty() { Json::Null } else { Json::Object(kept) }
}

/// Returns the fields of the JSON object `parent[name]`. If the value is no object, it is first replaced by `{}`.
fn fields<'a>(parent: &'a mut Value, name: &str) -> &'a mut Map<String, Value> {
    let value = &mut parent[name];
    if !value.is_object() {
        *value = json!({});
    }
    value.as_object_mut().expect("it was replaced by an object")
}

/// Removes fields and list elements that are `null`, such as `creationTimestamp` of pod templates.
fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(elements) => {
            elements.retain(|value| !value.is_null());
            elements.iter_mut().for_each(remove_nulls);
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Removes environment variables that a later one with the same name overrides. An API server stores them, but
/// rejects them in a server-side apply.
fn remove_overridden_variables(content: &mut Value) {
    for path in ["/spec/template/spec/containers", "/spec/template/spec/initContainers"] {
        for container in content.pointer_mut(path).and_then(Value::as_array_mut).into_iter().flatten() {
            if let Some(variables) = container.get_mut("env").and_then(Value::as_array_mut) {
                let mut names = HashSet::new();
                variables.reverse();
                variables.retain(|variable| names.insert(variable["name"].clone()));
                variables.reverse();
            }
        }
    }
}

#[cfg(test)]
mod tests;
