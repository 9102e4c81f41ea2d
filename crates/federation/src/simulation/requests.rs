//! Requests of the controller as the runtime would send them.

use std::sync::Arc;

use serde_json::{Value, json};

use super::api_server::{ApiServer, StoredObject, set_replicas_owner};
use crate::model::{FEDERATION_LABEL, IntoJson, Kind, ObjectRef, RELEASED_ANNOTATION, SOURCE_UID_ANNOTATION, is_final};
use crate::request::{
    ApiCall, Failure, FailureReason, FederationRequest, MemberRequest, NamespaceContent, Precondition, Response,
};
use crate::template::{release_patch, scale_patch};

impl ApiServer {
    /// Executes a request. `capacity` is the number of pods of each workload that the cluster can run.
    pub fn execute(&mut self, key: &ObjectRef, request: &ApiCall, capacity: u32) -> Result<Response, Failure> {
        match request {
            ApiCall::Member(request) => self.execute_member(key, request, capacity),
            ApiCall::Federation(request) => self.execute_federation(key, request),
        }
    }

    fn execute_member(&mut self, key: &ObjectRef, request: &MemberRequest, capacity: u32) -> Result<Response, Failure> {
        match request {
            MemberRequest::Create { object } if self.get(key).is_some_and(|one| one.may_return()) => {
                self.adopt(key, object)
            }
            MemberRequest::Create { object } | MemberRequest::Update { object } => {
                self.apply(key, object).map(response)
            }
            MemberRequest::Scale { precondition, replicas, source } => {
                let mut object = Value::clone(&self.find(key, precondition)?.ok_or(Failure::Stale)?.value);
                let patch = scale_patch(&object, *replicas, *source);
                merge_patch(&mut object, &patch);
                set_replicas_owner(&mut object, None);
                Ok(self.write(key, object, None).map_or(Response::Gone, response))
            }
            MemberRequest::Adopt { object } => self.adopt(key, object),
            MemberRequest::Delete { precondition } => {
                if self.find(key, precondition)?.is_none() {
                    return Ok(Response::Gone);
                }
                self.delete(key);
                Ok(self.get(key).cloned().map_or(Response::Gone, response))
            }
            MemberRequest::FindData { .. } => Ok(Response::Data(self.find_data(key))),
            MemberRequest::Release { precondition, may_return } => {
                let Some(stored) = self.find(key, precondition)? else { return Ok(Response::Gone) };
                let mut object = Value::clone(&stored.value);
                merge_patch(&mut object, &release_patch(&stored.value, may_return.then_some("test")));
                Ok(self.write(key, object, Some(Value::Null)).map_or(Response::Gone, response))
            }
            MemberRequest::CountUnschedulable { .. } => {
                let replicas = self.get(key).map_or(0, |stored| stored.replicas());
                Ok(Response::Unschedulable(replicas.saturating_sub(capacity)))
            }
            MemberRequest::FindForeignObjects => Ok(Response::ForeignObjects(NamespaceContent {
                foreign: self.foreign_objects(&key.name),
                gaps: Vec::new(),
            })),
        }
    }

    fn adopt(&mut self, key: &ObjectRef, object: &Value) -> Result<Response, Failure> {
        let stored = self.get(key).cloned().ok_or(Failure::Stale)?;
        if stored.is_deleted() {
            return Err(Failure::Exists);
        }
        let source = |object: &Value| object["metadata"]["annotations"][SOURCE_UID_ANNOTATION].clone();
        let mut object = object.clone();
        if object["metadata"]["uid"].is_null() {
            if stored.is_marked() && source(&object) == source(&stored.value) {
                // An earlier request has created the object, but its response was lost.
                return Ok(response(stored));
            }
            object["metadata"].as_object_mut().expect("the controller sends metadata").remove("resourceVersion");
        }
        if key.kind.runs_once() && is_final(&stored.value["status"]) && source(&object) != source(&stored.value) {
            self.delete(key);
            return Err(Failure::Stale);
        }
        if key.kind.has_replicas() && object["spec"]["replicas"].is_null() {
            object["spec"]["replicas"] = stored.value["spec"]["replicas"].clone();
        }
        self.apply(key, &object).map(response)
    }

    /// Returns the names of the objects in a namespace that do not belong to the federation.
    pub fn foreign_objects(&self, namespace: &str) -> Vec<String> {
        let inside = self.objects.iter().filter(|(key, _)| *key.namespace == *namespace);
        let claims = self.volumes.keys().filter(|key| key.kind == Kind::StatefulSet && *key.namespace == *namespace);
        inside
            .filter(|(_, stored)| !stored.is_marked())
            .map(|(key, _)| key)
            .chain(claims)
            .map(ToString::to_string)
            .collect()
    }

    /// Returns the object, `None` if it is missing, or an error if it has another identity or version.
    fn find(&self, key: &ObjectRef, precondition: &Precondition) -> Result<Option<Arc<StoredObject>>, Failure> {
        let Some(stored) = self.get(key) else { return Ok(None) };
        let has_version = stored.value["metadata"]["resourceVersion"] == *precondition.revision.to_string();
        if stored.uid() == &*precondition.uid && has_version { Ok(Some(stored.clone())) } else { Err(Failure::Stale) }
    }

    fn execute_federation(&mut self, key: &ObjectRef, request: &FederationRequest) -> Result<Response, Failure> {
        match request {
            FederationRequest::SetMetadata { precondition, finalizers, annotations } => {
                let stored = self.find(key, precondition)?.ok_or(Failure::Stale)?;
                let mut object = Value::clone(&stored.value);
                let before = object["metadata"]["finalizers"].as_array().cloned().unwrap_or_default();
                if stored.is_deleted() && finalizers.iter().any(|finalizer| !before.contains(&json!(finalizer))) {
                    let message = "no new finalizers can be added if the object is being deleted".to_owned();
                    return Err(Failure::Rejected { reason: FailureReason::Invalid, message });
                }
                object["metadata"]["finalizers"] = json!(finalizers);
                for (name, value) in annotations {
                    object["metadata"]["annotations"][name] = json!(value);
                }
                Ok(self.write(key, object, None).map_or(Response::Gone, response))
            }
            FederationRequest::SetStatus { precondition, status } => {
                let stored = self.find(key, precondition)?.ok_or(Failure::Stale)?;
                let mut object = Value::clone(&stored.value);
                merge_patch(&mut object["status"], status);
                set_status_owner(key.kind, &mut object);
                Ok(self.write(key, object, None).map_or(Response::Gone, response))
            }
            FederationRequest::Store { object } => {
                // The request concerns a federated object, and stores a record about it.
                let key = &ObjectRef::of(Kind::ConfigMap, &object.into_json()).expect("records have a name");
                let Some(stored) = self.get(key).cloned() else {
                    return self.create(key, object.clone()).map(response);
                };
                let mut new = Value::clone(&stored.value);
                for field in ["data", "binaryData"] {
                    new[field] = object[field].clone();
                }
                for field in ["labels", "annotations"] {
                    new["metadata"][field] = object["metadata"][field].clone();
                }
                Ok(self.write(key, new, None).map_or(Response::Gone, response))
            }
            FederationRequest::Forget => {
                self.delete(key);
                Ok(Response::Gone)
            }
        }
    }

    /// Does the work of the cluster's own controllers for an object: runs pods and provides load balancers.
    pub fn reconcile(&mut self, key: &ObjectRef, capacity: u32) {
        let number = self.number;
        let is_broken = self.get(key).is_some_and(|stored| stored.has_broken_image());
        self.change(key, |object| match key.kind {
            kind if kind.has_replicas() => {
                let replicas = object["spec"]["replicas"].as_u64().unwrap_or_default();
                // A rolling update with `maxUnavailable: 1` stops at the first pod that does not become ready.
                let working =
                    object["status"]["readyReplicas"].as_u64().unwrap_or_default().min(replicas.saturating_sub(1));
                let (ready, old) = if is_broken { (working, working) } else { (replicas.min(u64::from(capacity)), 0) };
                object["status"] = json!({
                    "observedGeneration": object["metadata"]["generation"], "replicas": replicas,
                    "updatedReplicas": replicas - old, "readyReplicas": ready, "availableReplicas": ready,
                });
            }
            Kind::Job if object["status"].is_null() => object["status"] = json!({"startTime": format!("{number}")}),
            Kind::Job => object["status"]["conditions"] = json!([{"type": "Complete", "status": "True"}]),
            Kind::Service if !object["metadata"]["deletionTimestamp"].is_null() => {
                object["metadata"]["finalizers"] = json!([]);
            }
            Kind::Service if object["spec"]["type"] == "LoadBalancer" => {
                object["status"]["loadBalancer"]["ingress"] = json!([{"ip": format!("192.0.2.{number}")}]);
            }
            Kind::Namespace | Kind::ConfigMap | Kind::Secret | Kind::Service => {}
            kind => {
                object["status"] = json!({"observedGeneration": object["metadata"]["generation"], "phase": "Bound"});
                set_status_owner(kind, object);
            }
        });
    }
}

impl StoredObject {
    /// Reports whether the federation has released the object, and may take it back.
    pub fn may_return(&self) -> bool {
        !self.is_marked() && !self.value["metadata"]["annotations"][RELEASED_ANNOTATION].is_null()
    }

    /// Reports whether the object carries the label of the federation.
    pub fn is_marked(&self) -> bool {
        !self.value["metadata"]["labels"][FEDERATION_LABEL].is_null()
    }
}

/// Records that the status of a custom resource was written.
fn set_status_owner(kind: Kind, object: &mut Value) {
    if kind.is_custom() {
        object["metadata"]["managedFields"] = json!([{"manager": "operator", "subresource": "status"}]);
    }
}

fn response(stored: Arc<StoredObject>) -> Response {
    Response::Object(stored.value.clone())
}

/// Applies a JSON merge patch (RFC 7396).
fn merge_patch(target: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else { return target.clone_from(patch) };
    if !target.is_object() {
        *target = json!({});
    }
    let fields = target.as_object_mut().expect("it was replaced by an object");
    for (name, value) in patch {
        match value {
            Value::Null => drop(fields.remove(name)),
            value => merge_patch(fields.entry(name.clone()).or_insert(Value::Null), value),
        }
    }
}
