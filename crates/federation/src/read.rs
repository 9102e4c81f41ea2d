//! Reduction of API objects to what the controller needs.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;
use serde_json_borrow::ObjectAsVec;

use crate::annotations::{
    AnnotationError, DataRecord, ON_DELETE_ANNOTATION, PROPAGATE_ANNOTATION, Placement, RECORDED_DATA_ANNOTATION,
    SPREAD_ANNOTATION,
};
use crate::federated::FederatedObject;
use crate::model::{
    ADOPTED_ANNOTATION, Balancer, CASCADE_FINALIZERS, FEDERATION_LABEL, FIELD_MANAGER, FINALIZER, IntoJson, Json, Kind,
    Mark, MemberObject, MemberStatus, ObjectLabels, ObjectRef, Revision, SOURCE_REPLICAS_ANNOTATION,
    SOURCE_REVISION_ANNOTATION, SOURCE_UID_ANNOTATION, TEMPLATE_HASH_ANNOTATION,
};
use crate::rollout::Budget;
use crate::template::{Template, content_fields, ownership, user_metadata};

/// Namespaces that each cluster has for itself.
const SYSTEM_NAMESPACES: [&str; 3] = ["kube-system", "kube-public", "kube-node-lease"];
/// ConfigMap that a cluster creates in each namespace.
const ROOT_CERTIFICATES: &str = "kube-root-ca.crt";
/// Label of a Secret that registers a member. The Secret contains the credentials for that cluster.
const CLUSTER_SECRET_LABEL: &str = "signpost.dev/cluster";

/// Parses an object of the federation API. Returns `None` for objects that are never copied to member clusters: those of
/// Kubernetes and Helm, and all in `own_namespaces`.
///
/// If such an object has a finalizer that the controller must remove, or a user may expect a copy of it, it is returned
/// anyway, with a [local](Placement::is_local) placement.
pub fn read_federated<'a>(kind: Kind, object: impl IntoJson<'a>, own_namespaces: &[&str]) -> Option<FederatedObject> {
    let object = object.into_json();
    let key = ObjectRef::of(kind, &object)?;
    let metadata = object.get("metadata");
    let spec = object.get("spec");
    let annotations = metadata.get("annotations");
    let finalizers = metadata.get("finalizers").as_array().unwrap_or_default();
    let finalizers: Vec<String> = finalizers.iter().filter_map(|f| f.as_str().map(str::to_owned)).collect();
    let is_deleted = !metadata.get("deletionTimestamp").is_null();
    let needs_change = |name: &str| name == FINALIZER || is_deleted && CASCADE_FINALIZERS.contains(&name);
    let uid = text(metadata.get("uid"))?;
    let is_kept = annotations.get(PROPAGATE_ANNOTATION).as_str() == Some("false");
    let is_system = is_system_object(&key, &object, own_namespaces);
    let omission = omission(&key, &object);
    let is_copied = !is_system && omission.is_none();
    let omission = omission.filter(|_| !is_system && !is_kept && ownership::is_from_user(&object));
    // The annotation of a Namespace such as kube-system applies to the omitted objects in it.
    let is_needed = omission.is_some()
        || kind == Kind::Namespace && is_kept && SYSTEM_NAMESPACES.contains(&&*key.name)
        || finalizers.iter().any(|finalizer| needs_change(finalizer));
    let placement = match is_copied {
        true => read_placement(kind, annotations),
        false if is_needed => Ok(Placement { is_local: true, ..Placement::default() }),
        false => return None,
    };
    let [dependencies, optional_dependencies] = dependencies(&key, &object);
    let data = annotations.get(RECORDED_DATA_ANNOTATION).as_str().and_then(|text| serde_json::from_str(text).ok());
    let data = data.filter(|record: &DataRecord| *record.uid == *uid);
    Some(FederatedObject {
        is_data_stored: data.is_some(),
        data,
        uid,
        revision: revision(metadata.get("resourceVersion"))?,
        generation: metadata.get("generation").as_i64(),
        is_deleted,
        // A misspelt value must not delete copies that the user wants to keep.
        is_orphaned: annotations.get(ON_DELETE_ANNOTATION).as_str().is_some_and(|value| value != "delete"),
        finalizers,
        placement,
        // The API server replaces a missing value by 1.
        replicas: kind.has_replicas().then(|| replicas(spec).unwrap_or(1)),
        pod_selector: kind.is_divisible().then(|| pod_selector(spec.get("selector"))),
        pod_labels: pod_labels(kind, &object),
        dependencies,
        optional_dependencies,
        accounts: accounts(&key, &object),
        min_replicas: kind.is_autoscaler().then(|| {
            let fields = ["minReplicas", "idleReplicaCount", "minReplicaCount"];
            fields.into_iter().find_map(|field| count(spec.get(field))).unwrap_or_default()
        }),
        is_stateful: kind.is_stateful(&[]),
        has_operator: kind.is_custom() && ownership::has_written_status(&object),
        omission,
        budget: Budget::read(kind, spec),
        is_load_balancer: kind == Kind::Service && spec.get("type").as_str() == Some("LoadBalancer"),
        status: object.get("status").into(),
        key,
        template: Template::new(kind, object),
    })
}

fn read_placement(kind: Kind, annotations: &Json<'_>) -> Result<Placement, AnnotationError> {
    let placement = Placement::parse(texts(annotations))?;
    if kind.refuses_weights() && placement.spread.as_ref().is_some_and(|spread| !spread.is_each) {
        let kind = kind.name();
        return Err(AnnotationError(format!("{SPREAD_ANNOTATION}: a {kind} cannot be divided; valid value: each")));
    }
    Ok(placement)
}

/// Returns [`FederatedObject::pod_labels`].
fn pod_labels(kind: Kind, object: &Json<'_>) -> ObjectLabels {
    let spec = object.get("spec");
    let labels = match kind {
        Kind::Service => spec.get("selector"),
        // The hooks and tests of many Helm charts have the labels that their Service selects, but serve nothing.
        Kind::Pod if spec.get("restartPolicy").as_str() == Some("Always") => object.get("metadata").get("labels"),
        _ if kind.is_workload() => spec.get("template").get("metadata").get("labels"),
        _ => &Json::Null,
    };
    texts(labels).map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Returns [`FederatedObject::dependencies`] and [`FederatedObject::optional_dependencies`].
fn dependencies(key: &ObjectRef, object: &Json<'_>) -> [Vec<ObjectRef>; 2] {
    let mut found = [Vec::new(), Vec::new()];
    let spec = object.get("spec");
    if let Some(path) = key.kind.pod_template_path() {
        let pod = path.split('/').skip(1).fold(object, |value, field| value.get(field));
        find_references(pod.get("spec"), &key.namespace, &mut found);
    } else if key.kind.is_autoscaler() {
        let [kind, name] = ["kind", "name"].map(|field| spec.get("scaleTargetRef").get(field).as_str());
        // Only a ScaledObject may omit the kind.
        let kind = Kind::KNOWN.into_iter().find(|known| known.name() == kind.unwrap_or("Deployment"));
        found[0].extend(kind.zip(name).map(|(kind, name)| ObjectRef::new(kind, &key.namespace, name)));
    } else if key.kind.is_webhook() {
        found[0].extend(elements(object.get("webhooks")).filter_map(|webhook| {
            let service = webhook.get("clientConfig").get("service");
            Some(ObjectRef::new(Kind::Service, service.get("namespace").as_str()?, service.get("name").as_str()?))
        }));
    }
    found
}

/// Adds the required and the optional ConfigMaps, Secrets and claims of a pod to `found`. `value` is any part of its `spec`.
fn find_references(value: &Json<'_>, namespace: &str, found: &mut [Vec<ObjectRef>; 2]) {
    for element in elements(value) {
        find_references(element, namespace, found);
    }
    for (field, value) in value.as_object().into_iter().flat_map(ObjectAsVec::iter) {
        let kind = match field {
            "configMap" | "configMapRef" | "configMapKeyRef" => Kind::ConfigMap,
            "secret" | "secretRef" | "secretKeyRef" => Kind::Secret,
            "persistentVolumeClaim" => Kind::PersistentVolumeClaim,
            _ => {
                find_references(value, namespace, found);
                continue;
            }
        };
        let name = ["name", "secretName", "claimName"].into_iter().find_map(|field| value.get(field).as_str());
        let key = name.filter(|name| *name != ROOT_CERTIFICATES).map(|name| ObjectRef::new(kind, namespace, name));
        found[usize::from(value.get("optional").as_bool() == Some(true))].extend(key);
    }
}

/// Returns [`FederatedObject::accounts`].
fn accounts(key: &ObjectRef, object: &Json<'_>) -> Vec<String> {
    if key.kind.is_workload() {
        let name = object.get("spec").get("template").get("spec").get("serviceAccountName").as_str();
        return vec![format!("{}/{}", key.namespace, name.unwrap_or("default"))];
    }
    let subjects = elements(object.get("subjects")).filter(|_| key.kind.is_cluster_role_binding());
    subjects
        .filter_map(|one| Some(format!("{}/{}", one.get("namespace").as_str()?, one.get("name").as_str()?)))
        .collect()
}

/// Returns the names and values of labels or annotations.
fn texts<'a>(map: &'a Json<'a>) -> impl Iterator<Item = (&'a str, &'a str)> {
    let entries = map.as_object().into_iter().flat_map(ObjectAsVec::iter);
    entries.map(|(name, value)| (name, value.as_str().unwrap_or_default()))
}

/// Formats a workload's `spec.selector` for the query parameter `labelSelector`, such as `app=cart,tier in (a,b)`.
fn pod_selector(selector: &Json<'_>) -> String {
    let text = |value: &Json<'_>| value.as_str().unwrap_or_default().to_owned();
    let labels = selector.get("matchLabels");
    let expressions = selector.get("matchExpressions");
    let labels = if labels.is_null() && expressions.is_null() { selector } else { labels };
    let labels = labels.as_object().into_iter().flat_map(ObjectAsVec::iter);
    let expressions = expressions.as_array().unwrap_or_default().iter().map(|expression| {
        let key = text(expression.get("key"));
        let values = expression.get("values").as_array().unwrap_or_default();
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

/// Returns the reason why an object like this is never copied, if there is one.
fn omission(key: &ObjectRef, object: &Json<'_>) -> Option<&'static str> {
    if SYSTEM_NAMESPACES.contains(&&*key.namespace) {
        Some("each member has its own namespace with this name")
    } else if key.kind.group_and_name().0 == "coordination.k8s.io" {
        Some("Leases are not copied")
    } else {
        (is_owned(object) && !is_manual_job(key.kind, object)).then_some("it has ownerReferences")
    }
}

/// Reports whether the object belongs to Kubernetes, Helm or Signpost, and so is never copied.
fn is_system_object(key: &ObjectRef, object: &Json<'_>, own_namespaces: &[&str]) -> bool {
    let is_system = |namespace: &str| SYSTEM_NAMESPACES.contains(&namespace) || own_namespaces.contains(&namespace);
    let is_rollout_history = object.get("metadata").get("labels").get(SOURCE_UID_ANNOTATION).is_string();
    own_namespaces.contains(&&*key.namespace)
        || is_rollout_history
        || match key.kind.group_and_name() {
            ("", "Namespace") => is_system(&key.name),
            ("", "ConfigMap") => &*key.name == ROOT_CERTIFICATES,
            ("", "Secret") => {
                object.get("type").as_str() == Some("helm.sh/release.v1")
                    || !object.get("metadata").get("labels").get(CLUSTER_SECRET_LABEL).is_null()
            }
            ("", "Service" | "Endpoints") | ("discovery.k8s.io", "EndpointSlice") => {
                &*key.namespace == "default" && &*key.name == "kubernetes"
            }
            // Each API server creates its own, such as the ClusterRole `admin`.
            _ => key.namespace.is_empty() && ownership::is_from_kubernetes(object),
        }
}

/// Reports whether `kubectl create job --from=cronjob/NAME` has created the object. It makes the CronJob the owner.
fn is_manual_job(kind: Kind, object: &Json<'_>) -> bool {
    kind == Kind::Job && !object.get("metadata").get("annotations").get("cronjob.kubernetes.io/instantiate").is_null()
}

fn is_owned(object: &Json<'_>) -> bool {
    object.get("metadata").get("ownerReferences").as_array().is_some_and(|owners| !owners.is_empty())
}

/// Parses an object of a member cluster. Returns `None` if it lacks a name, UID or `resourceVersion`, or if it has only
/// inherited the federation's label, as an EndpointSlice does from its Service.
pub fn read_member<'a>(kind: Kind, object: impl IntoJson<'a>) -> Option<MemberObject> {
    let object = &object.into_json();
    let is_derived = is_owned(object) || kind.group_and_name() == ("", "Endpoints");
    if is_derived && !ownership::has_manager(object, FIELD_MANAGER) {
        return None;
    }
    let metadata = object.get("metadata");
    let spec = object.get("spec");
    let user_metadata = user_metadata(metadata);
    let content: BTreeMap<&str, &Json<'_>> =
        content_fields(kind, object).chain([("metadata", &user_metadata)]).collect();
    let content = serde_json::to_string(&content).expect("the object was read from JSON");
    Some(MemberObject {
        key: ObjectRef::of(kind, object)?,
        uid: text(metadata.get("uid"))?,
        revision: revision(metadata.get("resourceVersion"))?,
        is_deleted: !metadata.get("deletionTimestamp").is_null(),
        is_federated: metadata.get("labels").get(FEDERATION_LABEL).is_string(),
        mark: read_mark(metadata.get("annotations")),
        content: content.into(),
        replicas: replicas(spec).filter(|_| kind.has_replicas()),
        is_autoscaled: kind.has_replicas() && ownership::is_autoscaled(object),
        has_data: match kind {
            Kind::PersistentVolumeClaim => matches!(object.get("status").get("phase").as_str(), Some("Bound" | "Lost")),
            Kind::StatefulSet => elements(spec.get("volumeClaimTemplates")).next().is_some(),
            _ => kind.is_custom(),
        },
        deletes_claims: spec.get("persistentVolumeClaimRetentionPolicy").get("whenScaled").as_str() == Some("Delete"),
        has_operator: kind.is_custom() && ownership::has_written_status(object),
        status: read_status(kind, object),
    })
}

fn read_mark(annotations: &Json<'_>) -> Option<Mark> {
    Some(Mark {
        source_uid: text(annotations.get(SOURCE_UID_ANNOTATION))?,
        source_revision: revision(annotations.get(SOURCE_REVISION_ANNOTATION))?,
        template_hash: text(annotations.get(TEMPLATE_HASH_ANNOTATION))?,
        source_replicas: annotations.get(SOURCE_REPLICAS_ANNOTATION).as_str().and_then(|text| text.parse().ok()),
        is_adopted: annotations.get(ADOPTED_ANNOTATION).as_str() == Some("true"),
    })
}

fn read_status(kind: Kind, object: &Json<'_>) -> MemberStatus {
    let status = object.get("status");
    let generation = object.get("metadata").get("generation");
    let [replicas, updated_replicas, ready_replicas, available_replicas] = match kind {
        Kind::DaemonSet => ["desiredNumberScheduled", "updatedNumberScheduled", "numberReady", "numberAvailable"],
        // They never replace pods after a change of their template.
        Kind::ReplicationController | Kind::ReplicaSet => {
            ["replicas", "replicas", "readyReplicas", "availableReplicas"]
        }
        _ => ["replicas", "updatedReplicas", "readyReplicas", "availableReplicas"],
    }
    .map(|field| count(status.get(field)).filter(|_| kind.is_workload()).unwrap_or_default());
    let addresses = status.get("loadBalancer").get("ingress").as_array().unwrap_or_default();
    MemberStatus {
        is_current: status.get("observedGeneration") == generation,
        replicas,
        updated_replicas,
        ready_replicas,
        available_replicas,
        text: (status.is_object() && kind.has_copied_status()).then(|| {
            let mut status = Value::from(status);
            let generation = Value::from(generation);
            for_each_observed_generation(&mut status, &mut |observed| *observed = (*observed == generation).into());
            status.to_string().into()
        }),
        has_address: addresses.iter().any(|a| a.get("ip").is_string() || a.get("hostname").is_string()),
        balancers: if kind.has_balancer() { read_balancers(kind, object) } else { Vec::new() },
        failure: read_failure(status.get("conditions")),
    }
}

/// Returns [`MemberStatus::balancers`].
fn read_balancers(kind: Kind, object: &Json<'_>) -> Vec<Balancer> {
    /// Maximum number of addresses, and of ports, of one object.
    const MAX: usize = 4;
    let spec = object.get("spec");
    let status = object.get("status");
    let tcp_ports = |list: &Json<'_>| -> Vec<u16> {
        let tcp = elements(list).filter(|port| !matches!(port.get("protocol").as_str(), Some("UDP" | "SCTP")));
        tcp.filter_map(|port| port.get("port").as_u64()?.try_into().ok()).take(MAX).collect()
    };
    let (addresses, ports) = match kind.name() {
        "Gateway" => (status.get("addresses"), tcp_ports(spec.get("listeners"))),
        "Ingress" => (status.get("loadBalancer").get("ingress"), vec![443, 80]),
        _ => (status.get("loadBalancer").get("ingress"), tcp_ports(spec.get("ports"))),
    };
    let host = |address: &Json<'_>| ["ip", "hostname", "value"].into_iter().find_map(|field| text(address.get(field)));
    // Such a name of a Gateway would resolve to a Service in the cluster of the reader.
    let hosts = elements(addresses).filter_map(host).filter(|host| !host.ends_with(".cluster.local"));
    hosts.take(MAX).flat_map(|host| ports.iter().map(move |port| (host.clone(), *port))).collect()
}

/// Returns the elements of a list, and none for any other value.
fn elements<'a>(list: &'a Json<'a>) -> impl Iterator<Item = &'a Json<'a>> {
    list.as_array().unwrap_or_default().iter()
}

/// Calls `action` for each field `observedGeneration` in a status, including those of conditions at any depth.
pub fn for_each_observed_generation(status: &mut Value, action: &mut impl FnMut(&mut Value)) {
    match status {
        Value::Object(fields) => {
            for (name, value) in fields {
                // Some custom resources use this name for a string, which is copied as it is.
                match name == "observedGeneration" && !value.is_string() {
                    true => action(value),
                    false => for_each_observed_generation(value, action),
                }
            }
        }
        Value::Array(elements) => elements.iter_mut().for_each(|value| for_each_observed_generation(value, action)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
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
