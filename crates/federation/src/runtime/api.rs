//! Sends requests of the controller to an API server.

mod data;
mod failure;
mod foreign;
mod history;

use std::sync::Arc;
use std::time::Duration;

use kube::Client;
use kube::api::{DeleteParams, GetParams, ListParams, Patch, PatchParams, Preconditions};
use serde_json::{Value, json};
use signpost_kube::BuiltRequest;

use self::failure::{Operation, classify};
use crate::model::{
    FEDERATION_LABEL, FIELD_MANAGER, FINALIZER, IntoJson, Kind, ObjectRef, RELEASED_ANNOTATION, SOURCE_UID_ANNOTATION,
    is_final,
};
use crate::request::{ApiCall, Failure, FailureReason, FederationRequest, MemberRequest, Precondition, Response};
use crate::template::{adoption_patch, release_patch, scale_patch};

/// Time limit of [`ApiServer::execute`].
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of objects in one page of a list response.
const PAGE_SIZE: u32 = 500;
/// Maximum number of pages that are read of one list. Objects on further pages are not read.
const MAX_PAGES: usize = 20;

/// Client that executes the controller's requests in one API server: that of the federation or of a member cluster.
#[derive(Clone)]
pub struct ApiServer {
    client: Client,
    /// Name of the federation. Its objects in the member clusters have it as the value of [`FEDERATION_LABEL`].
    federation: Arc<str>,
}

/// One page of the API server's response to a list request.
struct Page {
    items: Vec<Value>,
    /// Token for the next page; `None` at the end of the list.
    next: Option<String>,
}

impl ApiServer {
    /// Wraps `client`, which must not retry requests (`kube::Config::default_retry`), because the controller does.
    pub fn new(client: Client, federation: &str) -> ApiServer {
        ApiServer { client, federation: federation.into() }
    }

    /// Sends the request and returns its result after at most [`REQUEST_TIMEOUT`].
    ///
    /// A request that failed with [`Failure::Unreachable`] may have changed the object.
    pub async fn execute(&self, key: &ObjectRef, request: &ApiCall) -> Result<Response, Failure> {
        let result = async {
            match request {
                ApiCall::Member(request) => self.execute_in_member(key, request).await,
                ApiCall::Federation(request) => self.execute_in_federation(key, request).await,
            }
        };
        tokio::time::timeout(REQUEST_TIMEOUT, result)
            .await
            .unwrap_or_else(|_| Err(Failure::Unreachable(format!("no response within {REQUEST_TIMEOUT:?}"))))
    }

    async fn execute_in_member(&self, key: &ObjectRef, request: &MemberRequest) -> Result<Response, Failure> {
        match request {
            MemberRequest::Create { object } => self.create(key, object).await,
            MemberRequest::Update { object } => self.apply(key, object, true).await.map(stored).map_err(change_failure),
            MemberRequest::Scale { precondition, replicas, source } => {
                let existing = self.get(key).await.map_err(change_failure)?;
                let mut patch = scale_patch(&existing, *replicas, *source);
                require(&mut patch, precondition);
                self.merge(key, &patch).await.map(stored).map_err(change_failure)
            }
            MemberRequest::Adopt { object } => self.adopt(key, object).await,
            MemberRequest::Delete { precondition } => self.delete(key, Some(precondition)).await,
            MemberRequest::Release { precondition, may_return } => self.release(key, precondition, *may_return).await,
            MemberRequest::FindData { claims } => {
                self.find_data(key, claims).await.map(Response::Data).map_err(change_failure)
            }
            MemberRequest::CountUnschedulable { selector } => {
                self.count_unschedulable(&key.namespace, selector).await.map(Response::Unschedulable)
            }
            MemberRequest::FindForeignObjects => {
                self.find_foreign_objects(&key.name).await.map(Response::ForeignObjects)
            }
        }
    }

    async fn execute_in_federation(&self, key: &ObjectRef, request: &FederationRequest) -> Result<Response, Failure> {
        match request {
            FederationRequest::SetMetadata { precondition, finalizers, annotations } => {
                if !finalizers.iter().any(|finalizer| finalizer == FINALIZER) {
                    self.delete_history(key, &precondition.uid).await.map_err(change_failure)?;
                }
                let annotations: serde_json::Map<String, Value> =
                    annotations.iter().map(|(name, value)| (name.to_string(), json!(value))).collect();
                let mut patch = json!({"metadata": {"finalizers": finalizers, "annotations": annotations}});
                require(&mut patch, precondition);
                self.merge(key, &patch).await.map(|object| changed(key.kind, object)).map_err(change_failure)
            }
            FederationRequest::SetStatus { precondition, status } => {
                self.update_history(key, precondition, status).await?;
                let mut patch = json!({"status": status});
                require(&mut patch, precondition);
                self.merge_status(key, &patch).await.map(stored).map_err(change_failure)
            }
            FederationRequest::Store { object } => match ObjectRef::of(Kind::ConfigMap, &object.into_json()) {
                Some(record) => self.store(&record, object).await,
                None => Err(Failure::Rejected { reason: FailureReason::Invalid, message: "no name".to_string() }),
            },
            FederationRequest::Forget => self.delete(key, None).await,
        }
    }

    /// Creates an object in a member, or takes back one that this federation has left there.
    async fn create(&self, key: &ObjectRef, object: &Value) -> Result<Response, Failure> {
        let result = self.apply(key, object, false).await.map(stored).map_err(create_failure);
        // Only objects of these kinds are released in a way that lets the federation take them back.
        let may_be_released = key.kind.is_definition() || key.kind == Kind::StatefulSet;
        if result != Err(Failure::Exists) || !may_be_released {
            return result;
        }

        let existing = self.get(key).await.map_err(change_failure)?;
        let metadata = &existing["metadata"];
        if metadata["annotations"][RELEASED_ANNOTATION] != *self.federation {
            return result;
        }
        if !metadata["deletionTimestamp"].is_null() || !metadata["labels"][FEDERATION_LABEL].is_null() {
            return Err(Failure::Stale);
        }
        let mut update = object.clone();
        copy_version(&existing, &mut update);
        match self.adopt(key, &update).await {
            // This is the purpose of `kubectl delete --cascade=orphan`. The new StatefulSet takes over the pods and claims.
            Err(failure) if failure.is_immutable() && key.kind == Kind::StatefulSet => {
                Err(self.make_room(key, &existing).await)
            }
            result => result,
        }
    }

    /// Deletes `existing` but nothing that it owns. Returns the failure after which the controller creates its own object.
    async fn make_room(&self, key: &ObjectRef, existing: &Value) -> Failure {
        let metadata = &existing["metadata"];
        let uid = metadata["uid"].as_str().map(str::to_owned);
        let resource_version = metadata["resourceVersion"].as_str().map(str::to_owned);
        let parameters = DeleteParams::orphan().preconditions(Preconditions { uid, resource_version });
        match self.send(objects(key).delete(&key.name, &parameters)).await {
            Ok(_) => Failure::Stale,
            Err(error) => change_failure(error),
        }
    }

    /// Takes over an object that already exists in a member cluster: marks it as the federation's copy and writes `object`
    /// to it. Fails with [`Failure::Stale`] if someone else changes the object between the read and the write.
    async fn adopt(&self, key: &ObjectRef, object: &Value) -> Result<Response, Failure> {
        let mut existing = self.get(key).await.map_err(change_failure)?;
        let metadata = &existing["metadata"];
        if !metadata["deletionTimestamp"].is_null() {
            return Err(Failure::Exists);
        }
        // Two federations would overwrite each other's changes forever.
        if let Some(owner) = metadata["labels"][FEDERATION_LABEL].as_str().filter(|name| **name != *self.federation) {
            let message = format!("{key} belongs to the federation {owner:?}; remove its label {FEDERATION_LABEL}");
            return Err(Failure::Rejected { reason: FailureReason::Forbidden, message });
        }

        let expected = &object["metadata"];
        let has_same_source =
            metadata["annotations"][SOURCE_UID_ANNOTATION] == expected["annotations"][SOURCE_UID_ANNOTATION];
        if expected["uid"].is_null() {
            if has_same_source && metadata["labels"][FEDERATION_LABEL].is_string() {
                // An earlier request has created the object, but its response was lost.
                return Ok(stored(existing));
            }
        } else if ["uid", "resourceVersion"].iter().any(|field| expected[field] != metadata[field]) {
            return Err(Failure::Stale);
        }
        // A Job or Pod that has ended would never run the adopted template.
        if key.kind.runs_once() && is_final(&existing["status"]) && !has_same_source {
            return Err(self.make_room(key, &existing).await);
        }

        if let Some(mut patch) = adoption_patch(&existing) {
            copy_version(&existing, &mut patch);
            existing = self.merge(key, &patch).await.map_err(change_failure)?;
        }
        let mut object = object.clone();
        copy_version(&existing, &mut object);
        if key.kind.has_replicas() && object["spec"]["replicas"].is_null() {
            // Without a value, the API server could reset it to 1.
            object["spec"]["replicas"] = existing["spec"]["replicas"].clone();
        }
        self.apply(key, &object, true).await.map(stored).map_err(change_failure)
    }

    async fn release(
        &self,
        key: &ObjectRef,
        precondition: &Precondition,
        may_return: bool,
    ) -> Result<Response, Failure> {
        let existing = match self.get(key).await {
            Err(error) if failure::is_missing(&error) => return Ok(Response::Gone),
            result => result.map_err(change_failure)?,
        };
        let mut patch = release_patch(&existing, may_return.then_some(&self.federation));
        require(&mut patch, precondition);
        self.merge(key, &patch).await.map(|object| changed(key.kind, object)).map_err(change_failure)
    }

    /// Deletes the object with the propagation policy `Background`, so that its dependents are deleted too. The default
    /// policy of ReplicationControllers would keep their pods.
    async fn delete(&self, key: &ObjectRef, precondition: Option<&Precondition>) -> Result<Response, Failure> {
        let mut parameters = DeleteParams::background();
        parameters.preconditions = precondition.map(|precondition| Preconditions {
            uid: Some(precondition.uid.to_string()),
            resource_version: Some(precondition.revision.to_string()),
        });
        match self.send(objects(key).delete(&key.name, &parameters)).await {
            // The response is a `Status`, or for some kinds the deleted object as it was before.
            Ok(object) if object["metadata"]["deletionTimestamp"].is_null() => Ok(Response::Gone),
            Ok(object) => Ok(stored(object)),
            Err(error) if failure::is_missing(&error) => Ok(Response::Gone),
            Err(error) => Err(change_failure(error)),
        }
    }

    /// Creates or replaces an object in which the controller keeps its own state. Creates a missing namespace, too.
    async fn store(&self, key: &ObjectRef, object: &Value) -> Result<Response, Failure> {
        let result = self.apply(key, object, true).await.map_err(create_failure);
        if result != Err(Failure::NoNamespace) {
            return result.map(stored);
        }
        let namespace = ObjectRef::namespace(&key.namespace);
        let content = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": *key.namespace}});
        self.apply(&namespace, &content, true).await.map_err(create_failure)?;
        self.apply(key, object, true).await.map(stored).map_err(create_failure)
    }

    /// Counts the pods that the scheduler cannot place, among the first [`MAX_PAGES`] pages of pending pods.
    async fn count_unschedulable(&self, namespace: &str, selector: &str) -> Result<u32, Failure> {
        let pods = resource("v1", namespace, "pods");
        let mut parameters = ListParams::default().labels(selector).fields("status.phase=Pending").limit(PAGE_SIZE);
        let mut count = 0;
        for _ in 0..MAX_PAGES {
            let page = self.list(pods.list(&parameters)).await.map_err(change_failure)?;
            count += page.items.iter().filter(|pod| is_unschedulable(pod)).count();
            let Some(next) = page.next else { break };
            parameters = parameters.continue_token(&next);
        }
        Ok(u32::try_from(count).unwrap_or(u32::MAX))
    }

    async fn get(&self, key: &ObjectRef) -> Result<Value, kube::Error> {
        self.send(objects(key).get(&key.name, &GetParams::default())).await
    }

    /// Sends a server-side apply. `force` takes over fields that other managers own.
    async fn apply(&self, key: &ObjectRef, object: &Value, force: bool) -> Result<Value, kube::Error> {
        let parameters = PatchParams { force, ..PatchParams::apply(FIELD_MANAGER) };
        self.send(objects(key).patch(&key.name, &parameters, &Patch::Apply(object))).await
    }

    /// Sends a JSON merge patch (RFC 7396).
    async fn merge(&self, key: &ObjectRef, patch: &Value) -> Result<Value, kube::Error> {
        self.send(objects(key).patch(&key.name, &merge_parameters(), &Patch::Merge(patch))).await
    }

    async fn merge_status(&self, key: &ObjectRef, patch: &Value) -> Result<Value, kube::Error> {
        self.send(objects(key).patch_subresource("status", &key.name, &merge_parameters(), &Patch::Merge(patch))).await
    }

    async fn list(&self, request: BuiltRequest) -> Result<Page, kube::Error> {
        let mut list = self.send(request).await?;
        let next = list["metadata"]["continue"].as_str().filter(|token| !token.is_empty()).map(str::to_string);
        let items = match list.get_mut("items").map(Value::take) {
            Some(Value::Array(items)) => items,
            _ => Vec::new(),
        };
        Ok(Page { items, next })
    }

    async fn send(&self, request: BuiltRequest) -> Result<Value, kube::Error> {
        self.client.request(request.map_err(kube::Error::BuildRequest)?).await
    }
}

/// Returns a builder for requests to the objects of the same kind and namespace.
fn objects(key: &ObjectRef) -> kube::core::Request {
    resource(key.kind.api_version(), &key.namespace, key.kind.plural())
}

/// Returns a builder for requests to a resource. `namespace` is empty for resources without namespaces.
fn resource(api_version: &str, namespace: &str, plural: &str) -> kube::core::Request {
    let namespace = Some(namespace).filter(|namespace| !namespace.is_empty());
    kube::core::Request::new(signpost_kube::collection_path(api_version, namespace, plural))
}

fn merge_parameters() -> PatchParams {
    PatchParams { field_manager: Some(FIELD_MANAGER.to_string()), ..PatchParams::default() }
}

/// Makes the API server reject the patch if the object has another UID or version.
fn require(patch: &mut Value, precondition: &Precondition) {
    patch["metadata"]["uid"] = json!(*precondition.uid);
    patch["metadata"]["resourceVersion"] = json!(precondition.revision.to_string());
}

/// Makes the API server reject the patch if the object was changed or replaced since it was read as `existing`.
fn copy_version(existing: &Value, patch: &mut Value) {
    for field in ["uid", "resourceVersion"] {
        patch["metadata"][field] = existing["metadata"][field].clone();
    }
}

fn stored(object: Value) -> Response {
    Response::Object(Arc::new(object))
}

/// Converts the `object` that a metadata patch returned into a `Response`. The result is `Gone` if the object was being
/// deleted and the patch has removed its last finalizer.
fn changed(kind: Kind, object: Value) -> Response {
    let metadata = &object["metadata"];
    let is_gone = !metadata["deletionTimestamp"].is_null()
        && is_empty(&metadata["finalizers"])
        // The namespace controller removes these finalizers after the content of the namespace.
        && (kind != Kind::Namespace || is_empty(&object["spec"]["finalizers"]));
    if is_gone { Response::Gone } else { stored(object) }
}

/// Reports whether a list has no elements, or is missing.
fn is_empty(list: &Value) -> bool {
    list.as_array().is_none_or(Vec::is_empty)
}

fn create_failure(error: kube::Error) -> Failure {
    classify(&error, Operation::Create)
}

fn change_failure(error: kube::Error) -> Failure {
    classify(&error, Operation::Change)
}

fn is_unschedulable(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array().map_or(&[][..], Vec::as_slice);
    pod["metadata"]["deletionTimestamp"].is_null()
        && conditions.iter().any(|condition| {
            condition["type"] == "PodScheduled"
                && condition["status"] == "False"
                && condition["reason"] == "Unschedulable"
        })
}
