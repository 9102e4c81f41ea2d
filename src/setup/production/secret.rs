//! Secrets with the keys of a cluster's pods.

use std::collections::BTreeMap;

use serde_json::json;

use crate::setup::accounts::NAMESPACE;
use crate::setup::cluster::Cluster;
use crate::setup::error::{ClusterProblem, Error};
use crate::setup::object::KubeObject;

/// Secret in Signpost's namespace, as it was at the time of planning.
#[derive(Clone)]
pub struct Secret {
    pub name: String,
    found: Option<KubeObject>,
}

impl Secret {
    pub async fn read(cluster: &Cluster, name: &str) -> Result<Secret, Error> {
        Ok(Secret { name: name.to_owned(), found: cluster.get("v1", "Secret", name).await? })
    }

    pub fn exists(&self) -> bool {
        self.found.is_some()
    }

    /// Returns the object if `signpost init` has created it. Only then may it be changed or deleted.
    pub fn if_created_by_init(&self) -> Option<&KubeObject> {
        self.found.as_ref().filter(|found| found.is_created_by_init())
    }

    pub fn files(&self) -> BTreeMap<String, String> {
        self.found.as_ref().map(KubeObject::secret_files).unwrap_or_default()
    }

    /// Returns the manifest that creates this Secret with `files`.
    pub fn manifest(&self, files: &BTreeMap<String, String>) -> KubeObject {
        let mut manifest = KubeObject::named("v1", "Secret", NAMESPACE, &self.name).with_owner_label();
        manifest.json["stringData"] = json!(files);
        manifest
    }

    /// Adds or replaces `files`, and keeps the others. Fails if the Secret has changed since the planning.
    pub async fn store(&self, cluster: &Cluster, files: &BTreeMap<String, String>) -> Result<(), Error> {
        let stored = self.files();
        if files.iter().all(|(name, text)| stored.get(name) == Some(text)) {
            return Ok(());
        }
        if !self.exists() {
            return self.manifest(files).create_in(cluster).await;
        }
        match self.if_created_by_init() {
            Some(found) => found.patch_in(cluster, json!({"stringData": files})).await,
            None => Err(cluster.error(ClusterProblem::ForeignSecret { secret: self.name.clone() })),
        }
    }
}
