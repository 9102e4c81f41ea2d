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
/// Maximum number of addresses, and of ports, that are read from the load balancer of one object.
const MAX_BALANCER_ENTRIES: usize = 4;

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
    let finalizers: Vec<String> =
        elements(metadata.get("finalizers")).filter_map(|finalizer| finalizer.as_str().map(str::to_owned)).collect();
    let is_deleted = !metadata.get("deletionTimestamp").is_null();
    let uid = text(metadata.get("uid"))?;

    let is_kept = annotations.get(PROPAGATE_ANNOTATION).as_str() == Some("false");
    let is_system = is_system_object(&key, &object, own_namespaces);
    let omission = omission(&key, &object);
    let is_copied = !is_system && omission.is_none();
    // An omission is reported only to a user who has created the object and may expect a copy.
    let omission = omission.filter(|_| !is_system && !is_kept && ownership::is_from_user(&object));
    // The annotation of a Namespace such as kube-system applies to the omitted objects in it.
    let is_kept_namespace = kind == Kind::Namespace && is_kept && SYSTEM_NAMESPACES.contains(&&*key.name);
    let has_finalizer_to_remove =
        finalizers.iter().any(|name| name == FINALIZER || is_deleted && CASCADE_FINALIZERS.contains(&name.as_str()));
    let placement = if is_copied {
        read_placement(kind, annotations)
    } else if omission.is_some() || is_kept_namespace || has_finalizer_to_remove {
        Ok(Placement { is_local: true, ..Placement::default() })
    } else {
        return None;
    };

    let dependencies = Dependencies::read(&key, &object);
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
        dependencies: dependencies.required,
        optional_dependencies: dependencies.optional,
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

/// Values of [`FederatedObject::dependencies`] and [`FederatedObject::optional_dependencies`].
#[derive(Default)]
struct Dependencies {
    required: Vec<ObjectRef>,
    optional: Vec<ObjectRef>,
}

impl Dependencies {
    fn read(key: &ObjectRef, object: &Json<'_>) -> Dependencies {
        let mut dependencies = Dependencies::default();
        if let Some(path) = key.kind.pod_template_path() {
            let pod = path.split('/').skip(1).fold(object, |value, field| value.get(field));
            dependencies.add_references(pod.get("spec"), &key.namespace);
        } else if key.kind.is_autoscaler() {
            dependencies.required = scale_target(object, &key.namespace).into_iter().collect();
        } else if key.kind.is_webhook() {
            dependencies.required = elements(object.get("webhooks")).filter_map(webhook_service).collect();
        }
        dependencies
    }

    /// Adds the ConfigMaps, Secrets and claims that `value` refers to. `value` is any part of a pod's `spec`.
    fn add_references(&mut self, value: &Json<'_>, namespace: &str) {
        for element in elements(value) {
            self.add_references(element, namespace);
        }
        for (field, value) in value.as_object().into_iter().flat_map(ObjectAsVec::iter) {
            match field {
                "configMap" | "configMapRef" | "configMapKeyRef" => self.add(Kind::ConfigMap, value, namespace),
                "secret" | "secretRef" | "secretKeyRef" => self.add(Kind::Secret, value, namespace),
                "persistentVolumeClaim" => self.add(Kind::PersistentVolumeClaim, value, namespace),
                _ => self.add_references(value, namespace),
            }
        }
    }

    /// Adds the object that `reference` names, unless each cluster creates it by itself.
    fn add(&mut self, kind: Kind, reference: &Json<'_>, namespace: &str) {
        let name = ["name", "secretName", "claimName"].into_iter().find_map(|field| reference.get(field).as_str());
        let Some(name) = name.filter(|name| *name != ROOT_CERTIFICATES) else { return };
        let key = ObjectRef::new(kind, namespace, name);
        if reference.get("optional").as_bool() == Some(true) {
            self.optional.push(key);
        } else {
            self.required.push(key);
        }
    }
}

/// Returns the workload that an autoscaler scales, or `None` if its kind is not one of [`Kind::KNOWN`].
fn scale_target(autoscaler: &Json<'_>, namespace: &str) -> Option<ObjectRef> {
    let target = autoscaler.get("spec").get("scaleTargetRef");
    // Only a ScaledObject may omit the kind.
    let kind_name = target.get("kind").as_str().unwrap_or("Deployment");
    let kind = Kind::KNOWN.into_iter().find(|kind| kind.name() == kind_name)?;
    Some(ObjectRef::new(kind, namespace, target.get("name").as_str()?))
}

/// Returns the Service that a webhook calls, or `None` if it calls a URL.
fn webhook_service(webhook: &Json<'_>) -> Option<ObjectRef> {
    let service = webhook.get("clientConfig").get("service");
    Some(ObjectRef::new(Kind::Service, service.get("namespace").as_str()?, service.get("name").as_str()?))
}

/// Returns [`FederatedObject::accounts`].
fn accounts(key: &ObjectRef, object: &Json<'_>) -> Vec<String> {
    if key.kind.is_workload() {
        let name = object.get("spec").get("template").get("spec").get("serviceAccountName").as_str();
        return vec![format!("{}/{}", key.namespace, name.unwrap_or("default"))];
    }
    let mut accounts = Vec::new();
    if key.kind.is_cluster_role_binding() {
        for subject in elements(object.get("subjects")) {
            let Some(namespace) = subject.get("namespace").as_str() else { continue };
            let Some(name) = subject.get("name").as_str() else { continue };
            accounts.push(format!("{namespace}/{name}"));
        }
    }
    accounts
}

/// Returns the names and values of labels or annotations.
fn texts<'a>(map: &'a Json<'a>) -> impl Iterator<Item = (&'a str, &'a str)> {
    let entries = map.as_object().into_iter().flat_map(ObjectAsVec::iter);
    entries.map(|(name, value)| (name, value.as_str().unwrap_or_default()))
}

/// Formats a workload's `spec.selector` for the query parameter `labelSelector`, such as `app=cart,tier in (a,b)`.
fn pod_selector(selector: &Json<'_>) -> String {
    let labels = selector.get("matchLabels");
    let expressions = selector.get("matchExpressions");
    // The selector of a ReplicationController is a plain map of labels.
    let labels = if labels.is_null() && expressions.is_null() { selector } else { labels };

    let mut requirements: Vec<String> = texts(labels).map(|(key, value)| format!("{key}={value}")).collect();
    for expression in elements(expressions) {
        let key = expression.get("key").as_str().unwrap_or_default();
        let values = elements(expression.get("values")).map(|value| value.as_str().unwrap_or_default());
        let values = values.collect::<Vec<_>>().join(",");
        requirements.push(match expression.get("operator").as_str() {
            Some("In") => format!("{key} in ({values})"),
            Some("NotIn") => format!("{key} notin ({values})"),
            Some("DoesNotExist") => format!("!{key}"),
            Some(_) | None => key.to_owned(),
        });
    }
    requirements.join(",")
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
    let is_rollout_history = object.get("metadata").get("labels").get(SOURCE_UID_ANNOTATION).is_string();
    own_namespaces.contains(&&*key.namespace)
        || is_rollout_history
        || match key.kind.group_and_name() {
            ("", "Namespace") => SYSTEM_NAMESPACES.contains(&&*key.name) || own_namespaces.contains(&&*key.name),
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
    let count_fields = match kind {
        Kind::DaemonSet => ["desiredNumberScheduled", "updatedNumberScheduled", "numberReady", "numberAvailable"],
        // They never replace pods after a change of their template.
        Kind::ReplicationController | Kind::ReplicaSet => {
            ["replicas", "replicas", "readyReplicas", "availableReplicas"]
        }
        _ => ["replicas", "updatedReplicas", "readyReplicas", "availableReplicas"],
    };
    let [replicas, updated_replicas, ready_replicas, available_replicas] = if kind.is_workload() {
        count_fields.map(|field| count(status.get(field)).unwrap_or_default())
    } else {
        [0; 4]
    };
    let addresses = status.get("loadBalancer").get("ingress").as_array().unwrap_or_default();
    MemberStatus {
        is_current: status.get("observedGeneration") == generation,
        replicas,
        updated_replicas,
        ready_replicas,
        available_replicas,
        text: (status.is_object() && kind.has_copied_status()).then(|| status_text(status, generation)),
        has_address: addresses
            .iter()
            .any(|address| address.get("ip").is_string() || address.get("hostname").is_string()),
        balancers: if kind.has_balancer() { read_balancers(kind, object) } else { Vec::new() },
        failure: read_failure(status.get("conditions")),
    }
}

/// Returns [`MemberStatus::text`].
fn status_text(status: &Json<'_>, generation: &Json<'_>) -> Arc<str> {
    let mut status = Value::from(status);
    let generation = Value::from(generation);
    for_each_observed_generation(&mut status, &mut |observed| *observed = Value::Bool(*observed == generation));
    status.to_string().into()
}

/// Returns [`MemberStatus::balancers`].
fn read_balancers(kind: Kind, object: &Json<'_>) -> Vec<Balancer> {
    let spec = object.get("spec");
    let status = object.get("status");
    let (addresses, ports) = match kind.name() {
        "Gateway" => (status.get("addresses"), tcp_ports(spec.get("listeners"))),
        "Ingress" => (status.get("loadBalancer").get("ingress"), vec![443, 80]),
        _ => (status.get("loadBalancer").get("ingress"), tcp_ports(spec.get("ports"))),
    };
    // Such a name of a Gateway would resolve to a Service in the cluster of the reader.
    let hosts = elements(addresses).filter_map(balancer_host).filter(|host| !host.ends_with(".cluster.local"));
    let mut balancers = Vec::new();
    for host in hosts.take(MAX_BALANCER_ENTRIES) {
        for port in &ports {
            balancers.push((host.clone(), *port));
        }
    }
    balancers
}

/// Returns the numbers of the TCP ports in the ports of a Service or the listeners of a Gateway.
fn tcp_ports(list: &Json<'_>) -> Vec<u16> {
    let tcp = elements(list).filter(|port| !matches!(port.get("protocol").as_str(), Some("UDP" | "SCTP")));
    tcp.filter_map(|port| port.get("port").as_u64()?.try_into().ok()).take(MAX_BALANCER_ENTRIES).collect()
}

/// Returns the IP address or host name in an address of a Service, Ingress or Gateway.
fn balancer_host(address: &Json<'_>) -> Option<Arc<str>> {
    ["ip", "hostname", "value"].into_iter().find_map(|field| text(address.get(field)))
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
                if name == "observedGeneration" && !value.is_string() {
                    action(value);
                } else {
                    for_each_observed_generation(value, action);
                }
            }
        }
        Value::Array(elements) => {
            for element in elements {
                for_each_observed_generation(element, action);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Returns the failure message from a workload's `status.conditions`, if any. `ProgressDeadlineExceeded` takes precedence
/// over `ReplicaFailure`, because it is the error with which `kubectl rollout status` exits.
fn read_failure(conditions: &Json<'_>) -> Option<Arc<str>> {
    let failure = find_condition(conditions, "Progressing", "reason", "ProgressDeadlineExceeded")
        .or_else(|| find_condition(conditions, "ReplicaFailure", "status", "True"))?;
    Some(failure.get("message").as_str().unwrap_or_default().into())
}

/// Returns the condition of the type `name` whose `field` has this `value`.
fn find_condition<'a>(conditions: &'a Json<'a>, name: &str, field: &'static str, value: &str) -> Option<&'a Json<'a>> {
    elements(conditions)
        .find(|condition| condition.get("type").as_str() == Some(name) && condition.get(field).as_str() == Some(value))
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
