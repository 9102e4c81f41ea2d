//! Content of member objects: computed from the federated object, and compared with what a member has.

use std::collections::HashSet;
use std::sync::Arc;

pub use compare::Difference;
pub(crate) use compare::content_fields;
pub use ownership::{adoption_patch, release_patch, scale_patch};
use ring::digest::{SHA256, digest};
use serde_json::{Map, Value, json};
use serde_json_borrow::ObjectAsVec;

use crate::annotations::PLACEMENT_ANNOTATIONS;
use crate::model::{
    ADOPTED_ANNOTATION, FEDERATION_LABEL, IntoJson, Json, Kind, MARKS, Mark, MemberObject, SOURCE_REPLICAS_ANNOTATION,
    SOURCE_REVISION_ANNOTATION, SOURCE_UID_ANNOTATION, TEMPLATE_HASH_ANNOTATION,
};
use crate::request::Precondition;

mod compare;
pub(crate) mod ownership;

/// Annotations that are not copied to member clusters, because each cluster's own tools and controllers write them.
const LOCAL_ANNOTATIONS: [&str; 5] = [
    "argocd.argoproj.io/tracking-id",
    LAST_APPLIED_ANNOTATION,
    REVISION_ANNOTATION,
    "deprecated.daemonset.template.generation",
    "kubernetes.io/service-account.uid",
];
/// Annotations of every copy that keep Argo CD, Flux and `helm upgrade` in a member from deleting it. These tools take a copy
/// for their own object if they created it before an adoption, or if it has their tracking labels.
const PRUNING_ANNOTATIONS: [(&str, &str); 3] = [
    ("argocd.argoproj.io/sync-options", "Prune=false,Delete=false"),
    ("helm.sh/resource-policy", "keep"),
    ("kustomize.toolkit.fluxcd.io/prune", "disabled"),
];
/// Annotation in which `kubectl apply` stores the whole manifest.
pub const LAST_APPLIED_ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Annotation with the number of a Deployment's ReplicaSet in `kubectl rollout history`.
pub const REVISION_ANNOTATION: &str = "deployment.kubernetes.io/revision";
/// Labels with which an API server ties the pods of a Job to the Job's UID.
const JOB_LABELS: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];
/// Node label that no node has. An idle DaemonSet selects it.
const IDLE_LABEL: &str = "signpost.dev/unused-cluster";
/// JSON pointers to the minimum of a HorizontalPodAutoscaler and a ScaledObject.
const AUTOSCALER_MINIMUMS: [&str; 2] = ["/spec/minReplicas", "/spec/minReplicaCount"];
/// JSON pointers to the maximum of a HorizontalPodAutoscaler and a ScaledObject.
const AUTOSCALER_MAXIMUMS: [&str; 2] = ["/spec/maxReplicas", "/spec/maxReplicaCount"];
/// Annotation with which KEDA 2.13 and later leaves the replicas of a workload alone.
const KEDA_PAUSED: &str = "autoscaling.keda.sh/paused";
/// Labels that are not copied to members: the federation's own, and the one that API servers set on Namespaces.
const LOCAL_LABELS: [&str; 2] = [FEDERATION_LABEL, "kubernetes.io/metadata.name"];

/// Content of a federated object that is copied to all member clusters: labels, annotations, and all top-level
/// fields except `status`. It contains no `replicas`.
#[derive(Debug, Clone, PartialEq)]
pub struct Template {
    kind: Kind,
    /// JSON of the object.
    content: Arc<str>,
    /// Hash of `content`, by which a change of the template is detected. For workloads, `-` and the
    /// [hash of the pods](Template::pod_hash) follow, and `-paused` if a Deployment is paused.
    pub hash: Arc<str>,
}

/// Adjustments of the common template for the copy in one member cluster, such as its number of replicas.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Variant {
    pub replicas: Option<u32>,
    /// True if the copy gets no fixed node ports, because other Services in this cluster already use those ports.
    pub omits_node_ports: bool,
    /// True if the namespace does not use this cluster for the object. A CronJob or DaemonSet then starts no pods, KEDA
    /// pauses, and the failure of a webhook, which has no server here, is ignored.
    pub is_idle: bool,
    /// Part of an autoscaler's `minReplicas` and `maxReplicas` that this cluster gets; `None`: the whole.
    pub share: Option<Share>,
    /// Fields that keep the member cluster's value, because somebody there has repeatedly reverted the controller's writes.
    /// The caller must set each `actual` to the field's current value in the member. An entry is ignored once the template
    /// no longer has its `desired` value.
    pub yielded: Vec<Difference>,
}

/// One of `count` parts of a number, which differ by at most one. The first parts are the larger ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Share {
    /// Position of the part, from 0. A cluster that should run no pods has `count`, and gets the lowest minimum.
    pub index: u64,
    pub count: u64,
    /// False if the cluster gets the whole maximum.
    pub divides_maximum: bool,
}

impl Share {
    /// Replaces the autoscaler's limit at the JSON pointer `path` by this part of it.
    fn divide_limit(self, autoscaler: &mut Value, path: &str) {
        let Some(limit) = autoscaler.pointer_mut(path) else { return };
        let Some(total) = limit.as_u64().filter(|total| *total > 0) else { return };
        let part = if self.index < self.count { total.saturating_sub(self.index).div_ceil(self.count) } else { 0 };
        // An autoscaler cannot have the limit 0.
        *limit = json!(part.max(1));
    }
}

impl Difference {
    /// Reports whether the controller itself changes this field when a namespace moves.
    pub fn follows_placement(&self, kind: Kind) -> bool {
        let path = self.path.as_str();
        let is_limit = AUTOSCALER_MINIMUMS.contains(&path) || AUTOSCALER_MAXIMUMS.contains(&path);
        let has_idle_label = !self.desired[IDLE_LABEL].is_null() || !self.actual[IDLE_LABEL].is_null();
        kind == Kind::CronJob && path == "/spec/suspend"
            || kind.is_scaled_object() && path.ends_with("~1paused")
            || kind.is_autoscaler() && is_limit
            || has_idle_label
    }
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
        for (field, value) in content_fields(kind, object) {
            content[field] = if (kind, field) == (Kind::Service, "spec") { service_spec(object) } else { value.into() };
        }

        remove_local_fields(kind, &mut content);
        prevent_deletions(kind, &mut content);
        if kind.is_scaled_object() {
            // With an explicit value, a copy that is still paused differs from the template.
            fields(&mut content["metadata"], "annotations").entry(KEDA_PAUSED).or_insert("false".into());
        }
        remove_nulls_of(kind, &mut content);
        remove_overridden_variables(kind, &mut content);

        // The hash needs a fixed order. serde_json has one, unless a dependency enables its feature `preserve_order`.
        content.sort_all_objects();
        let text = content.to_string();
        let mut hash = short_hash(&text);
        if kind.is_workload() {
            let paused = if content["spec"]["paused"] == true { "-paused" } else { "" };
            hash = format!("{hash}-{}{paused}", short_hash(&content["spec"]["template"].to_string()));
        }
        Template { kind, content: text.into(), hash: hash.into() }
    }

    /// Returns the hash of a workload's pod template. It is empty for other kinds.
    pub fn pod_hash(&self) -> &str {
        self.hash.split('-').nth(1).unwrap_or_default()
    }

    /// Returns the names of a StatefulSet's claims up to their ordinal, such as `data-db-`.
    pub fn claim_prefixes(&self) -> Vec<String> {
        let content: Value = serde_json::from_str(&self.content).expect("Template::new has written the JSON");
        let set_name = object_name(&content);
        let claims = content["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten();
        claims.map(|claim| format!("{}-{set_name}-", object_name(claim))).collect()
    }

    /// Reports whether a copy with this mark would replace its pods if it got this template.
    pub fn replaces_pods(&self, mark: &Mark) -> bool {
        self.hash.split('-').skip(1).ne(mark.template_hash.split('-').skip(1))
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
        remove_nulls_of(self.kind, &mut object);
        if let Some(replicas) = variant.replicas {
            fields(&mut object, "spec").insert("replicas".into(), replicas.into());
        }

        let metadata = fields(&mut object, "metadata");
        match precondition {
            // The API server rejects this version for all existing objects.
            None => {
                metadata.insert("resourceVersion".into(), "1".into());
            }
            Some(_) if defect!(NoPrecondition) => {}
            Some(precondition) => {
                metadata.insert("uid".into(), (*precondition.uid).into());
                metadata.insert("resourceVersion".into(), precondition.revision.to_string().into());
            }
        }

        fields(&mut object["metadata"], "labels").insert(FEDERATION_LABEL.into(), federation.into());
        let annotations = fields(&mut object["metadata"], "annotations");
        for (name, value) in PRUNING_ANNOTATIONS {
            annotations.entry(name).or_insert(value.into());
        }
        annotations.insert(SOURCE_UID_ANNOTATION.into(), (*mark.source_uid).into());
        annotations.insert(SOURCE_REVISION_ANNOTATION.into(), mark.source_revision.to_string().into());
        annotations.insert(TEMPLATE_HASH_ANNOTATION.into(), (*mark.template_hash).into());
        if let Some(replicas) = mark.source_replicas {
            annotations.insert(SOURCE_REPLICAS_ANNOTATION.into(), replicas.to_string().into());
        }
        if mark.is_adopted {
            annotations.insert(ADOPTED_ANNOTATION.into(), "true".into());
        }
        object
    }

    /// Returns the fields that the template contains and that have another value in the member. Fields that only
    /// the member has are no differences, because it adds defaults and its own status.
    pub fn differences(&self, member: &MemberObject, variant: &Variant) -> Vec<Difference> {
        // Most copies differ from the template only in their replicas. Their comparison copies no texts.
        let is_plain = *variant == Variant { replicas: variant.replicas, ..Variant::default() };
        let varied;
        let desired = if is_plain {
            serde_json::from_str(&self.content).expect("Template::new has written the JSON")
        } else {
            varied = self.vary(variant, |_| Value::Null);
            (&varied).into_json()
        };
        let actual = serde_json::from_str(&member.content).expect("read_member has written the JSON");
        let mut differences = compare::differences(self.kind, &desired, &actual);

        // The template may have no `nodeSelector`, and then the comparison misses that of a copy that is still idle.
        if self.kind == Kind::DaemonSet && !variant.is_idle {
            let selector = actual.get("spec").get("template").get("spec").get("nodeSelector");
            if !selector.get(IDLE_LABEL).is_null() {
                let path = "/spec/template/spec/nodeSelector".to_owned();
                differences.push(Difference { path, desired: Value::Null, actual: selector.into() });
            }
        }
        differences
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
        if let Some(share) = variant.share {
            for path in AUTOSCALER_MINIMUMS {
                share.divide_limit(&mut content, path);
            }
            if share.divides_maximum {
                for path in AUTOSCALER_MAXIMUMS {
                    share.divide_limit(&mut content, path);
                }
            }
        }
        if variant.is_idle {
            make_idle(self.kind, &mut content);
        }
        if variant.omits_node_ports {
            remove_node_ports(&mut content);
        }
        content
    }
}

/// Applies [`Variant::is_idle`] to the content of a template.
fn make_idle(kind: Kind, content: &mut Value) {
    if kind.is_scaled_object() {
        fields(&mut content["metadata"], "annotations").insert(KEDA_PAUSED.into(), "true".into());
    } else if kind.is_webhook() {
        let webhooks = content.get_mut("webhooks").and_then(Value::as_array_mut).into_iter().flatten();
        for webhook in webhooks.filter_map(Value::as_object_mut) {
            webhook.insert("failurePolicy".into(), "Ignore".into());
        }
    } else if kind == Kind::CronJob {
        fields(content, "spec").insert("suspend".into(), true.into());
    } else if kind == Kind::DaemonSet
        && let Some(spec) = content.pointer_mut("/spec/template/spec").filter(|spec| spec.is_object())
    {
        spec["nodeSelector"] = json!({IDLE_LABEL: "true"});
    }
}

/// Removes the fixed node ports of a Service, so that the member allocates free ones.
fn remove_node_ports(service: &mut Value) {
    let Some(spec) = service.get_mut("spec").and_then(Value::as_object_mut) else { return };
    spec.remove("healthCheckNodePort");
    let ports = spec.get_mut("ports").and_then(Value::as_array_mut).into_iter().flatten();
    for port in ports.filter_map(Value::as_object_mut) {
        port.remove("nodePort");
    }
}

fn object_name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

/// Returns 64 bits of a hash in hexadecimal. They are enough, because a hash is only compared with those of earlier versions.
fn short_hash(text: &str) -> String {
    let hash = digest(&SHA256, text.as_bytes());
    format!("{:016x}", u64::from_be_bytes(*hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes")))
}

/// Keeps the tools and controllers of a member from deleting a copy or its claims.
fn prevent_deletions(kind: Kind, content: &mut Value) {
    // `render` adds these annotations. If the manifest has another value, a tool in the member may write that value back.
    for (name, value) in PRUNING_ANNOTATIONS {
        if let Some(annotation) = content["metadata"]["annotations"].get_mut(name) {
            *annotation = value.into();
        }
    }
    // Kubernetes cannot tell a user's scale-down from one for a move, an adoption or a reverted change.
    if kind == Kind::StatefulSet
        && let Some(policy) = content.pointer_mut("/spec/persistentVolumeClaimRetentionPolicy/whenScaled")
        && !defect!(ScalingDeletesClaims)
    {
        *policy = "Retain".into();
    }
}

/// Removes the fields that each cluster sets for itself. Services have their own function, [`service_spec`].
fn remove_local_fields(kind: Kind, content: &mut Value) {
    let is_token = content["type"] == "kubernetes.io/service-account-token";
    let is_aggregated = !content["aggregationRule"].is_null();
    let has_own_selector = content["spec"]["manualSelector"] == true;
    match kind.group_and_name() {
        _ if kind.has_replicas() => remove_fields(content, "/spec", &["replicas"]),
        ("batch", "Job") => {
            // A copy that expires would look like one that somebody has deleted. The federated Job expires instead.
            remove_fields(content, "/spec", &["ttlSecondsAfterFinished"]);
            if !has_own_selector {
                remove_fields(content, "/spec", &["selector"]);
                remove_fields(content, "/metadata/labels", &JOB_LABELS);
                remove_fields(content, "/spec/template/metadata/labels", &JOB_LABELS);
            }
        }
        // An API server derives them from its own PriorityClasses, and rejects other values.
        ("", "Pod") => remove_fields(content, "/spec", &["priority", "preemptionPolicy"]),
        ("", "Secret") if is_token => remove_fields(content, "", &["data"]),
        ("rbac.authorization.k8s.io", "ClusterRole") if is_aggregated => remove_fields(content, "", &["rules"]),
        _ => {}
    }
}

/// Removes the fields `names` from the object at the JSON pointer `path`, if there is one.
fn remove_fields(content: &mut Value, path: &str, names: &[&str]) {
    if let Some(fields) = content.pointer_mut(path).and_then(Value::as_object_mut) {
        fields.retain(|name, _| !names.contains(&name.as_str()));
    }
}

/// Returns the labels and annotations to copy to member clusters, without those of the controller and of local tools.
/// Annotations such as `signpost.dev/weight` are kept, because the DNS servers read them there.
pub(crate) fn user_metadata<'a>(metadata: &'a Json<'a>) -> Json<'a> {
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
            remove_fields(port, "", &["nodePort"]);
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

/// Removes the `null` values of an object, except in the content of custom resources, which can store them.
fn remove_nulls_of(kind: Kind, object: &mut Value) {
    remove_nulls(if matches!(kind, Kind::Other(_)) { &mut object["metadata"] } else { object });
}

/// Removes fields and list elements that are `null`, such as `creationTimestamp` of pod templates.
fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            for field in fields.values_mut() {
                remove_nulls(field);
            }
        }
        Value::Array(elements) => {
            elements.retain(|value| !value.is_null());
            for element in elements {
                remove_nulls(element);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Removes environment variables that a later one with the same name overrides. An API server stores them, but
/// rejects them in a server-side apply.
fn remove_overridden_variables(kind: Kind, content: &mut Value) {
    let Some(pod) = kind.pod_template_path().and_then(|path| content.pointer_mut(path)) else { return };
    for path in ["/spec/containers", "/spec/initContainers"] {
        for container in pod.pointer_mut(path).and_then(Value::as_array_mut).into_iter().flatten() {
            if let Some(variables) = container.get_mut("env").and_then(Value::as_array_mut) {
                // `retain` keeps the first variable with each name, so the list is reversed for it.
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
