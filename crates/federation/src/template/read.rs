//! Reduction of API objects to what the controller needs.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json_borrow::ObjectAsVec;

use super::{Template, ownership, user_metadata};
use crate::annotations::{AnnotationError, CLUSTERS_ANNOTATION, ClusterSelector, ON_DELETE_ANNOTATION, Placement};
use crate::model::{
    ADOPTED_ANNOTATION, CASCADE_FINALIZERS, FEDERATION_LABEL, FINALIZER, FederatedObject, IntoJson, Json, Kind, Mark,
    MemberObject, MemberStatus, ObjectKey, Revision, SOURCE_REVISION_ANNOTATION, SOURCE_UID_ANNOTATION,
    TEMPLATE_HASH_ANNOTATION,
};

/// Namespaces that each cluster has for itself.
const SYSTEM_NAMESPACES: [&str; 3] = ["kube-system", "kube-public", "kube-node-lease"];

/// Parses an object of the federation API. Returns `None` for objects that are not copied to member clusters: system
/// objects (including all in `own_namespace`), and ConfigMaps and Secrets without `signpost.dev/clusters`.
///
/// If such an object has a finalizer that the controller must remove, it is returned anyway. Its placement then ensures
/// that no copies are created.
pub fn read_federated<'a>(kind: Kind, object: impl IntoJson<'a>, own_namespace: &str) -> Option<FederatedObject> {
    let object = object.into_json();
    let key = ObjectKey::of(kind, &object)?;
    let (metadata, spec) = (object.get("metadata"), object.get("spec"));
    let annotations = metadata.get("annotations");
    let finalizers = metadata.get("finalizers").as_array().unwrap_or_default();
    let finalizers: Vec<String> = finalizers.iter().filter_map(|f| f.as_str().map(str::to_owned)).collect();
    let is_deleted = !metadata.get("deletionTimestamp").is_null();
    let needs_change = |name: &str| name == FINALIZER || is_deleted && CASCADE_FINALIZERS.contains(&name);
    let has_finalizer = finalizers.iter().any(|finalizer| needs_change(finalizer));
    let is_system = is_system_object(&key, &object, own_namespace);
    let is_unselected = kind.needs_annotation() && annotations.get(CLUSTERS_ANNOTATION).is_null();
    if (is_system || is_unselected) && !has_finalizer {
        return None;
    }
    let placement = if is_system {
        Err(AnnotationError(format!("{key} belongs to the cluster itself and is not propagated")))
    } else {
        let texts = annotations.as_object().into_iter().flat_map(ObjectAsVec::iter);
        let texts = texts.map(|(name, value)| (name, value.as_str().unwrap_or_default()));
        Placement::parse(texts).map(|placement| match is_unselected {
            true => Placement { clusters: Some(ClusterSelector::Names(Vec::new())), ..placement },
            false => placement,
        })
    };
    Some(FederatedObject {
        uid: text(metadata.get("uid"))?,
        revision: revision(metadata.get("resourceVersion"))?,
        generation: metadata.get("generation").as_i64(),
        is_deleted,
        // A misspelt value must not delete copies that the user wants to keep.
        is_orphaned: annotations.get(ON_DELETE_ANNOTATION).as_str().is_some_and(|value| value != "delete"),
        finalizers,
        placement,
        // The API server replaces a missing value by 1.
        replicas: kind.has_replicas().then(|| replicas(spec).unwrap_or(1)),
        pod_selector: kind.has_replicas().then(|| pod_selector(spec.get("selector"))),
        is_load_balancer: kind == Kind::Service && spec.get("type").as_str() == Some("LoadBalancer"),
        status: object.get("status").into(),
        key,
        template: Template::new(kind, object),
    })
}

/// Formats a workload's `spec.selector` for the query parameter `labelSelector`, such as `app=cart,tier in (a,b)`.
fn pod_selector(selector: &Json<'_>) -> String {
    let text = |value: &Json<'_>| value.as_str().unwrap_or_default().to_owned();
    let (labels, expressions) = (selector.get("matchLabels"), selector.get("matchExpressions"));
    let labels = if labels.is_null() && expressions.is_null() { selector } else { labels };
    let labels = labels.as_object().into_iter().flat_map(ObjectAsVec::iter);
    let expressions = expressions.as_array().unwrap_or_default().iter().map(|expression| {
        let (key, values) = (text(expression.get("key")), expression.get("values").as_array().unwrap_or_default());
        let values = values.iter().map(text).collect::<Vec<_>>().join(",");
        match expression.get("operator").as_str() {
            Some("In") => format!("{key} in ({values})"),
            Some("NotIn") => format!("{key} notin ({values})"),
            Some("DoesNotExist") => format!("!{key}"),
            Some(_) | None => key,
        }
    });
    labels.map(|(key, value)| format!("{key}={}", text(value))).chain(expressions).collect::<Vec<_>>().join(",")
}

/// Reports whether the object belongs to Kubernetes itself or to Signpost's `own_namespace`, and so is never copied.
fn is_system_object(key: &ObjectKey, object: &Json<'_>, own_namespace: &str) -> bool {
    let is_system = |namespace: &str| SYSTEM_NAMESPACES.contains(&namespace) || namespace == own_namespace;
    is_system(&key.namespace)
        || match key.kind {
            Kind::Namespace => is_system(&key.name) || &*key.name == "default",
            Kind::ConfigMap => &*key.name == "kube-root-ca.crt",
            Kind::Secret => object.get("type").as_str() == Some("kubernetes.io/service-account-token"),
            Kind::Service => &*key.namespace == "default" && &*key.name == "kubernetes",
            Kind::ReplicationController | Kind::Deployment => false,
        }
}

/// Parses an object of a member cluster. Returns `None` if it lacks a name, UID or `resourceVersion`.
pub fn read_member<'a>(kind: Kind, object: impl IntoJson<'a>) -> Option<MemberObject> {
    let object = &object.into_json();
    let metadata = object.get("metadata");
    let user_metadata = user_metadata(metadata);
    let mut content = BTreeMap::from([("metadata", &user_metadata)]);
    for field in ["spec", "data", "binaryData", "immutable", "type"] {
        let value = object.get(field);
        if !value.is_null() {
            content.insert(field, value);
        }
    }
    let content = serde_json::to_string(&content).expect("the object was read from JSON");
    Some(MemberObject {
        key: ObjectKey::of(kind, object)?,
        uid: text(metadata.get("uid"))?,
        revision: revision(metadata.get("resourceVersion"))?,
        is_deleted: !metadata.get("deletionTimestamp").is_null(),
        is_federated: metadata.get("labels").get(FEDERATION_LABEL).is_string(),
        mark: read_mark(metadata.get("annotations")),
        content: content.into(),
        replicas: replicas(object.get("spec")),
        is_autoscaled: ownership::is_autoscaled(object),
        status: read_status(kind, object),
    })
}

fn read_mark(annotations: &Json<'_>) -> Option<Mark> {
    Some(Mark {
        source_uid: text(annotations.get(SOURCE_UID_ANNOTATION))?,
        source_revision: revision(annotations.get(SOURCE_REVISION_ANNOTATION))?,
        template_hash: text(annotations.get(TEMPLATE_HASH_ANNOTATION))?,
        is_adopted: annotations.get(ADOPTED_ANNOTATION).as_str() == Some("true"),
    })
}

fn read_status(kind: Kind, object: &Json<'_>) -> MemberStatus {
    let status = object.get("status");
    let replicas = count(status.get("replicas")).unwrap_or_default();
    let addresses = status.get("loadBalancer").get("ingress").as_array().unwrap_or_default();
    MemberStatus {
        is_current: status.get("observedGeneration") == object.get("metadata").get("generation"),
        replicas,
        updated_replicas: match kind {
            // It never replaces pods after a change of its template.
            Kind::ReplicationController => replicas,
            _ => count(status.get("updatedReplicas")).unwrap_or_default(),
        },
        ready_replicas: count(status.get("readyReplicas")).unwrap_or_default(),
        available_replicas: count(status.get("availableReplicas")).unwrap_or_default(),
        has_address: addresses.iter().any(|a| a.get("ip").is_string() || a.get("hostname").is_string()),
        failure: read_failure(status.get("conditions")),
    }
}

/// Returns the failure message from a workload's `status.conditions`, if any. `ProgressDeadlineExceeded` takes precedence
/// over `ReplicaFailure`, because it is the error with which `kubectl rollout status` exits.
fn read_failure(conditions: &Json<'_>) -> Option<Arc<str>> {
    let conditions = conditions.as_array().unwrap_or_default();
    let find = |name: &str, field: &'static str, value: &str| {
        let has = |condition: &Json<'_>, field, value| condition.get(field).as_str() == Some(value);
        conditions.iter().find(|condition| has(condition, "type", name) && has(condition, field, value))
    };
    let failure = find("Progressing", "reason", "ProgressDeadlineExceeded");
    let failure = failure.or_else(|| find("ReplicaFailure", "status", "True"))?;
    Some(failure.get("message").as_str().unwrap_or_default().into())
}

fn replicas(spec: &Json<'_>) -> Option<u32> {
    count(spec.get("replicas"))
}

fn count(value: &Json<'_>) -> Option<u32> {
    value.as_u64().map(|number| u32::try_from(number).unwrap_or(u32::MAX))
}

fn revision(value: &Json<'_>) -> Option<Revision> {
    value.as_str()?.parse().ok()
}

/// Returns the value as a string, or `None` if it is empty or not a string.
fn text(value: &Json<'_>) -> Option<Arc<str>> {
    value.as_str().filter(|text| !text.is_empty()).map(Arc::from)
}
