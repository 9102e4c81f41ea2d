//! Kubernetes objects in JSON, and the requests for one object.

use std::collections::BTreeMap;
use std::fmt;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use signpost_kube::Collection;

use super::cluster::{CONTROLLER_TIMEOUT, Cluster, retry};
use super::error::{ClusterProblem, Error};

/// Label and value that mark the objects which `signpost init` has created. `signpost remove` deletes no others.
const OWNER_LABEL: &str = "app.kubernetes.io/managed-by";
const OWNER: &str = "signpost-init";

/// Kubernetes object, as a manifest or as an API server has returned it.
#[derive(Debug, Clone)]
pub(super) struct KubeObject {
    pub json: Value,
    /// Name of the kind in paths, such as `secrets`.
    resource: String,
}

impl KubeObject {
    pub fn new(json: Value) -> KubeObject {
        let resource = json["kind"].as_str().unwrap_or_default().to_ascii_lowercase() + "s";
        KubeObject { json, resource }
    }

    /// Returns a manifest that has only a name.
    pub fn named(api_version: &str, kind: &str, namespace: &str, name: &str) -> KubeObject {
        let metadata = json!({"namespace": namespace, "name": name});
        KubeObject::new(json!({"apiVersion": api_version, "kind": kind, "metadata": metadata}))
    }

    /// Adds the label that allows `signpost remove` to delete the object.
    pub fn with_owner_label(mut self) -> KubeObject {
        self.json["metadata"]["labels"][OWNER_LABEL] = OWNER.into();
        self
    }

    pub fn is_created_by_init(&self) -> bool {
        self.label(OWNER_LABEL) == Some(OWNER)
    }

    pub fn is_being_deleted(&self) -> bool {
        !self.json["metadata"]["deletionTimestamp"].is_null()
    }

    pub fn kind(&self) -> &str {
        self.json["kind"].as_str().unwrap_or_default()
    }

    pub fn name(&self) -> &str {
        self.json["metadata"]["name"].as_str().unwrap_or_default()
    }

    fn namespace(&self) -> Option<&str> {
        self.json["metadata"]["namespace"].as_str()
    }

    pub fn label(&self, key: &str) -> Option<&str> {
        self.json["metadata"]["labels"][key].as_str()
    }

    /// Returns the decoded `data` of a Secret. Values that are not text are omitted.
    pub fn secret_files(&self) -> BTreeMap<String, String> {
        let data = self.json["data"].as_object().into_iter().flatten();
        data.filter_map(|(name, encoded)| Some((name.clone(), decode_text(encoded)?))).collect()
    }

    /// Returns the objects with the same kind and namespace, as the target of a request.
    pub fn collection(&self) -> Collection<'_> {
        let api_version = self.json["apiVersion"].as_str().unwrap_or_default();
        Collection { namespace: self.namespace(), ..Collection::new(api_version, self.kind(), &self.resource) }
    }

    /// Returns the object with the same kind and name that the cluster has.
    pub async fn find_in(&self, cluster: &Cluster) -> Result<Option<KubeObject>, Error> {
        match cluster.api.get(self.collection(), self.name()).await {
            Ok(found) => Ok(found.map(KubeObject::new)),
            Err(error) => Err(cluster.request_error(format!("read {self}"), error)),
        }
    }

    /// Checks that the user may `create` or `delete` the object, so that missing rights show before the first change.
    pub async fn check_permission(&self, verb: &'static str, cluster: &Cluster) -> Result<(), Error> {
        match cluster.api.is_permitted(verb, self.collection()).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(cluster.error(ClusterProblem::NotPermitted { verb, object: self.to_string() })),
            Err(error) => Err(cluster.request_error("check your permissions", error)),
        }
    }

    pub async fn create_in(&self, cluster: &Cluster) -> Result<(), Error> {
        let created = cluster.api.create(self.collection(), &self.json).await;
        created.map(drop).map_err(|error| cluster.request_error(format!("create {self}"), error))
    }

    /// Applies a JSON merge patch to an object that was read from the cluster. Fails if the object has changed since.
    pub async fn patch_in(&self, cluster: &Cluster, mut patch: Value) -> Result<(), Error> {
        patch["metadata"]["resourceVersion"] = self.json["metadata"]["resourceVersion"].clone();
        let patched = cluster.api.patch(self.collection(), self.name(), &patch).await;
        patched.map_err(|error| cluster.request_error(format!("change {self}"), error))
    }

    /// Deletes an object that was read from the cluster, unless it was replaced since. Waits until it is gone.
    pub async fn delete_in(&self, cluster: &Cluster) -> Result<(), Error> {
        if !self.is_being_deleted() {
            let uid = self.json["metadata"]["uid"].as_str().unwrap_or_default();
            let deleted = cluster.api.delete_exactly(self.collection(), self.name(), uid).await;
            deleted.map_err(|error| cluster.request_error(format!("delete {self}"), error))?;
        }
        retry(CONTROLLER_TIMEOUT, async || self.check_absent(cluster).await).await
    }

    async fn check_absent(&self, cluster: &Cluster) -> Result<(), Error> {
        match self.find_in(cluster).await? {
            Some(_) => Err(cluster.error(ClusterProblem::BeingDeleted { object: self.to_string() })),
            None => Ok(()),
        }
    }
}

impl fmt::Display for KubeObject {
    /// Writes a phrase such as "the Secret signpost/signpost-peer".
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.namespace() {
            Some(namespace) => write!(f, "the {} {namespace}/{}", self.kind(), self.name()),
            None => write!(f, "the {} {}", self.kind(), self.name()),
        }
    }
}

fn decode_text(base64: &Value) -> Option<String> {
    let octets = BASE64_STANDARD.decode(base64.as_str()?).ok()?;
    String::from_utf8(octets).ok()
}
