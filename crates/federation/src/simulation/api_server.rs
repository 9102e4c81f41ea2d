//! API server, reduced to the behaviour that matters for the controller: identities, versions, finalizers,
//! namespaces, allocated fields and server-side apply.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map, Value, json};

use super::data::Volumes;
use super::{BROKEN, MIRROR, NAMESPACE, OTHER_FINALIZER};
use crate::federated::FederatedObject;
use crate::model::{FIELD_MANAGER, Kind, MemberObject, ObjectRef, Revision, is_final};
use crate::read::{read_federated, read_member};
use crate::request::Failure;

/// Objects and changes of one API server.
#[derive(Debug)]
pub struct ApiServer {
    /// 0 for the federation API.
    pub number: usize,
    pub revision: Revision,
    created: u64,
    /// True if admission control rewrites images.
    has_mirror: bool,
    pub objects: BTreeMap<ObjectRef, Arc<StoredObject>>,
    /// All changes, for watches.
    pub changes: Vec<Change>,
    pub volumes: Volumes,
}

/// Object in the form of the API and as the controller reads it.
#[derive(Debug)]
pub struct StoredObject {
    pub value: Arc<Value>,
    /// Fields that the controller has applied. It owns them.
    applied: Value,
    /// `None` in members, and for objects that are not propagated.
    pub federated: Option<FederatedObject>,
    /// `None` in the federation API.
    pub member: Option<MemberObject>,
}

#[derive(Debug)]
pub struct Change {
    pub key: ObjectRef,
    pub before: Option<Arc<StoredObject>>,
    /// `None` if the object was removed.
    pub after: Option<Arc<StoredObject>>,
}

/// Content of an etcd backup.
#[derive(Debug, Clone, Default)]
pub struct Backup {
    pub revision: Revision,
    objects: BTreeMap<ObjectRef, Arc<StoredObject>>,
}

impl StoredObject {
    pub fn uid(&self) -> &str {
        self.value["metadata"]["uid"].as_str().expect("stored objects have a UID")
    }

    pub fn is_copy_of(&self, federated: &FederatedObject) -> bool {
        self.member
            .as_ref()
            .and_then(|member| member.mark.as_ref())
            .is_some_and(|mark| mark.source_uid == federated.uid)
    }

    pub fn is_deleted(&self) -> bool {
        !self.value["metadata"]["deletionTimestamp"].is_null()
    }

    /// Reports whether the cluster's own controllers have work with the object.
    pub fn needs_reconciliation(&self) -> bool {
        let object = &self.value;
        let metadata = &self.value["metadata"];
        if self.is_deleted() {
            return metadata["finalizers"].as_array().is_some_and(|list| list.iter().any(|one| one == OTHER_FINALIZER));
        }
        match object["kind"].as_str() {
            Some("Service") => object["spec"]["type"] == "LoadBalancer" && object["status"]["loadBalancer"].is_null(),
            Some("Job") => !is_final(&object["status"]),
            _ => metadata["generation"] != object["status"]["observedGeneration"],
        }
    }

    pub fn has_broken_image(&self) -> bool {
        self.value["spec"]["template"]["spec"]["containers"][0]["image"]
            .as_str()
            .is_some_and(|image| image.contains(BROKEN))
    }

    pub fn replicas(&self) -> u32 {
        self.value["spec"]["replicas"].as_u64().unwrap_or_default() as u32
    }

    /// Returns the ready replicas that remain after the current `spec.replicas` has taken effect.
    pub fn ready(&self) -> u32 {
        let ready = self.value["status"]["readyReplicas"].as_u64().unwrap_or_default() as u32;
        ready.min(self.replicas())
    }
}

impl Change {
    /// Describes the change for the trace.
    pub fn summary(&self) -> String {
        let Some(after) = &self.after else { return "gone".to_owned() };
        let metadata = &after.value["metadata"];
        let spec = &after.value["spec"];
        let mut text = format!("revision {}, UID {}", metadata["resourceVersion"], metadata["uid"]);
        let fields = [
            ("annotations", &metadata["annotations"]),
            ("finalizers", &metadata["finalizers"]),
            ("deleted", &metadata["deletionTimestamp"]),
            ("replicas", &spec["replicas"]),
            ("ready", &after.value["status"]["readyReplicas"]),
        ];
        for (name, value) in fields.into_iter().filter(|(_, value)| !value.is_null()) {
            text.push_str(&format!(", {name} {value}"));
        }
        text
    }
}

impl ApiServer {
    pub fn new(number: usize, has_mirror: bool) -> ApiServer {
        // The revisions of all API servers differ, so that they cannot be confused.
        let revision = 1_000 * number as Revision;
        let (objects, changes, volumes) = Default::default();
        let mut server = ApiServer { number, revision, created: 0, has_mirror, objects, changes, volumes };
        for name in ["default", NAMESPACE] {
            server.create(&ObjectRef::new(Kind::Namespace, "", name), json!({})).expect("the server is empty");
        }
        server
    }

    pub fn get(&self, key: &ObjectRef) -> Option<&Arc<StoredObject>> {
        self.objects.get(key)
    }

    pub fn backup(&self) -> Backup {
        Backup { revision: self.revision, objects: self.objects.clone() }
    }

    /// Replaces the content by that of a backup. Watches end and must list all objects again.
    pub fn restore(&mut self, backup: Backup) {
        self.revision = backup.revision;
        self.objects = backup.objects;
        self.changes.clear();
    }

    /// Creates an object for a user. Fails if it exists or its namespace cannot take it.
    pub fn create(&mut self, key: &ObjectRef, object: Value) -> Result<Arc<StoredObject>, Failure> {
        self.insert(key, object, Value::Null)
    }

    fn insert(&mut self, key: &ObjectRef, mut object: Value, applied: Value) -> Result<Arc<StoredObject>, Failure> {
        if self.objects.contains_key(key) {
            return Err(Failure::Exists);
        }
        if key.kind != Kind::Namespace {
            let namespace = self.get(&ObjectRef::new(Kind::Namespace, "", &key.namespace));
            if namespace.ok_or(Failure::NoNamespace)?.is_deleted() {
                return Err(Failure::NamespaceTerminating);
            }
        }
        self.created += 1;
        object["apiVersion"] = json!(key.kind.api_version());
        object["kind"] = json!(key.kind.name());
        let metadata = &mut object["metadata"];
        metadata["name"] = json!(&*key.name);
        metadata["uid"] = json!(format!("{}-{}", self.number, self.created));
        metadata["creationTimestamp"] = json!("2026-01-01T00:00:00Z");
        if !key.namespace.is_empty() {
            metadata["namespace"] = json!(&*key.namespace);
        }
        if !matches!(key.kind, Kind::Namespace | Kind::ConfigMap | Kind::Secret | Kind::Service) {
            metadata["generation"] = json!(0);
        }
        let is_load_balancer = object["spec"]["type"] == "LoadBalancer";
        if self.number > 0 && is_load_balancer {
            object["metadata"]["finalizers"] = json!([OTHER_FINALIZER]);
        }
        Ok(self.write(key, object, Some(applied)).expect("a new object is not removed"))
    }

    /// Changes an existing object for another client than the controller.
    pub fn change(&mut self, key: &ObjectRef, change: impl FnOnce(&mut Value)) {
        if let Some(stored) = self.objects.get(key) {
            let mut object = Value::clone(&stored.value);
            change(&mut object);
            self.write(key, object, None);
        }
    }

    /// Marks an object as deleted. It disappears when it has no finalizers, and a namespace when it is empty.
    pub fn delete(&mut self, key: &ObjectRef) {
        let set_timestamp = |object: &mut Value| {
            object["metadata"]["deletionTimestamp"] = json!("2026-01-02T00:00:00Z");
        };
        self.change(key, set_timestamp);
        if key.kind == Kind::Namespace {
            let is_inside = |inside: &&ObjectRef| inside.namespace == key.name;
            for inside in self.objects.keys().filter(is_inside).cloned().collect::<Vec<_>>() {
                self.change(&inside, set_timestamp);
            }
        }
    }

    /// Applies an object with force, like the API server does for the field manager of the controller.
    pub fn apply(&mut self, key: &ObjectRef, object: &Value) -> Result<Arc<StoredObject>, Failure> {
        let mut applied = object.clone();
        let metadata = applied["metadata"].as_object_mut().expect("the controller sends metadata");
        let uid = metadata.remove("uid");
        let revision = metadata.remove("resourceVersion");
        let uid = uid.unwrap_or_default();
        let revision = revision.unwrap_or_default();
        let Some(stored) = self.objects.get(key).cloned() else {
            if !uid.is_null() {
                return Err(Failure::Stale);
            }
            let mut new = json!({});
            merge(&mut new, &applied, &Value::Null);
            return self.insert(key, new, applied);
        };
        if revision == "1" {
            return Err(Failure::Exists);
        }
        let current = &stored.value["metadata"];
        if (!uid.is_null() && uid != current["uid"]) || (!revision.is_null() && revision != current["resourceVersion"])
        {
            return Err(Failure::Stale);
        }
        let mut new = Value::clone(&stored.value);
        merge(&mut new, &applied, &stored.applied);
        let replicas = &stored.value["spec"]["replicas"];
        if applied["spec"]["replicas"].is_null() && stored.member.as_ref().is_some_and(|one| one.is_autoscaled) {
            // The controller does not own the field, so it stays.
            new["spec"]["replicas"] = replicas.clone();
        } else if new["spec"]["replicas"] != *replicas || *replicas == 0 {
            set_replicas_owner(&mut new, None);
        }
        Ok(self.write(key, new, Some(applied)).unwrap_or(stored))
    }

    /// Stores an object if it differs. Returns `None` if it was removed.
    pub fn write(&mut self, key: &ObjectRef, mut object: Value, applied: Option<Value>) -> Option<Arc<StoredObject>> {
        self.set_defaults(key, &mut object);
        let before = self.objects.get(key).cloned();
        let metadata = &object["metadata"];
        let has_finalizers = metadata["finalizers"].as_array().is_some_and(|list| !list.is_empty());
        let is_empty = key.kind != Kind::Namespace || !self.objects.keys().any(|inside| inside.namespace == key.name);
        let is_removed = !metadata["deletionTimestamp"].is_null() && !has_finalizers && is_empty;
        if let Some(stored) = before.as_ref().filter(|stored| !is_removed && *stored.value == object) {
            return Some(stored.clone());
        }
        self.revision += 1;
        let after = (!is_removed).then(|| {
            object["metadata"]["resourceVersion"] = json!(self.revision.to_string());
            let has_changed = before.as_ref().is_none_or(|stored| stored.value["spec"] != object["spec"]);
            if has_changed && let Some(generation) = object["metadata"]["generation"].as_i64() {
                object["metadata"]["generation"] = json!(generation + 1);
            }
            let is_federation = self.number == 0;
            let previous = || before.as_ref().map(|stored| stored.applied.clone()).unwrap_or_default();
            Arc::new(StoredObject {
                federated: if is_federation { read_federated(key.kind, &object, &[NAMESPACE]) } else { None },
                member: if is_federation { None } else { read_member(key.kind, &object) },
                applied: applied.unwrap_or_else(previous),
                value: Arc::new(object),
            })
        });
        match &after {
            Some(after) => drop(self.objects.insert(key.clone(), after.clone())),
            None => drop(self.objects.remove(key)),
        }
        if self.number > 0 {
            self.update_volumes(key, after.as_ref().map(|after| &*after.value));
        }
        self.changes.push(Change { key: key.clone(), before, after: after.clone() });
        if is_removed && !key.namespace.is_empty() {
            // Removes the namespace if it is being deleted and this was its last object.
            let namespace = ObjectRef::new(Kind::Namespace, "", &key.namespace);
            if self.get(&namespace).is_some_and(|namespace| namespace.is_deleted()) {
                self.change(&namespace, |_| {});
            }
        }
        after
    }

    /// Sets defaults and allocated fields that are missing.
    fn set_defaults(&self, key: &ObjectRef, object: &mut Value) {
        let revision = self.revision;
        let spec = &mut object["spec"];
        match key.kind {
            Kind::Namespace => {
                spec["finalizers"] = json!(["kubernetes"]);
                object["metadata"]["labels"]["kubernetes.io/metadata.name"] = json!(&*key.name);
            }
            Kind::ConfigMap | Kind::Secret => {
                object.as_object_mut().expect("objects are JSON objects").remove("spec");
            }
            Kind::Service => {
                let address = || json!(format!("10.{}.{}.{}", 100 + self.number, revision / 250 % 250, revision % 250));
                let service_type = default(spec, "type", || json!("ClusterIP")).clone();
                let address = default(spec, "clusterIP", address).clone();
                default(spec, "clusterIPs", || json!([address]));
                default(spec, "ipFamilies", || json!(["IPv4"]));
                default(spec, "ipFamilyPolicy", || json!("SingleStack"));
                default(spec, "sessionAffinity", || json!("None"));
                for (n, port) in spec["ports"].as_array_mut().into_iter().flatten().enumerate() {
                    default(port, "protocol", || json!("TCP"));
                    if service_type == "LoadBalancer" {
                        // The ranges differ, so that copied ports are recognised.
                        let first = 30_000 + 2_000 * self.number as u64;
                        default(port, "nodePort", || json!(first + (2 * revision + n as u64) % 2_000));
                    }
                }
            }
            kind if kind.has_replicas() => {
                default(spec, "replicas", || json!(1));
                if let Some(Value::String(image)) = spec.pointer_mut("/template/spec/containers/0/image")
                    && self.has_mirror
                    && !image.starts_with(MIRROR)
                {
                    image.insert_str(0, MIRROR);
                }
            }
            _ => {}
        }
    }
}

fn default<'a>(object: &'a mut Value, field: &str, value: impl FnOnce() -> Value) -> &'a Value {
    let field = &mut object[field];
    if field.is_null() {
        *field = value();
    }
    field
}

/// Records who wrote `spec.replicas` last: an autoscaler, or nobody else than the controller.
pub fn set_replicas_owner(object: &mut Value, autoscaler: Option<&str>) {
    let mut entries = vec![json!({
        "manager": FIELD_MANAGER, "operation": "Apply", "fieldsType": "FieldsV1",
        "fieldsV1": {"f:spec": {"f:template": {}}},
    })];
    if autoscaler.is_none() {
        entries[0]["fieldsV1"]["f:spec"]["f:replicas"] = json!({});
    }
    // Nobody owns a 0 that was written to the subresource.
    if let Some(manager) = autoscaler.filter(|_| object["spec"]["replicas"] != 0) {
        entries.push(json!({
            "manager": manager, "operation": "Update", "subresource": "scale", "fieldsType": "FieldsV1",
            "fieldsV1": {"f:spec": {"f:replicas": {}}},
        }));
    }
    object["metadata"]["managedFields"] = json!(entries);
}

/// Merges applied fields into an object. Fields that were in `previous`, are missing in `new`, and were not changed
/// by others are removed.
fn merge(current: &mut Value, new: &Value, previous: &Value) {
    match new {
        Value::Object(new) => {
            if !current.is_object() {
                *current = Value::Object(Map::new());
            }
            let fields = current.as_object_mut().expect("it was replaced by an object");
            for (name, old) in previous.as_object().into_iter().flatten() {
                match fields.get_mut(name) {
                    Some(field) if !new.contains_key(name) && field == old => drop(fields.remove(name)),
                    Some(field) if !new.contains_key(name) && old.is_object() => merge(field, &json!({}), old),
                    _ => {}
                }
            }
            for (name, value) in new {
                merge(fields.entry(name.clone()).or_insert(Value::Null), value, &previous[name]);
            }
        }
        Value::Array(items) if items.iter().all(|item| item_key(item).is_some()) => {
            let old = current.as_array().cloned().unwrap_or_default();
            let find = |items: &[Value], key| items.iter().find(|item| item_key(item) == key).cloned();
            let merged = items.iter().map(|item| {
                let mut merged = find(&old, item_key(item)).unwrap_or_default();
                let previous = previous.as_array().and_then(|items| find(items, item_key(item)));
                merge(&mut merged, item, &previous.unwrap_or_default());
                merged
            });
            *current = merged.collect();
        }
        _ => current.clone_from(new),
    }
}

/// Returns the key of an entry in a list of ports or containers.
fn item_key(item: &Value) -> Option<(String, String)> {
    match (&item["port"], &item["name"]) {
        (Value::Null, Value::Null) => None,
        (Value::Null, name) => Some((name.to_string(), String::new())),
        (port, _) => Some((port.to_string(), item["protocol"].as_str().unwrap_or("TCP").to_owned())),
    }
}
