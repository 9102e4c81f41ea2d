//! Rollout history of workloads in the federation API.
//!
//! In a cluster, a controller keeps one object for each pod template that a workload has had: a ReplicaSet for a Deployment,
//! and a ControllerRevision for a StatefulSet or DaemonSet. `kubectl rollout history` and `undo` read these objects, and
//! `helm --wait` of Helm 3 reads the ready replicas of the newest ReplicaSet. They have an owner, so they are never copied.

use kube::api::{DeleteParams, ListParams, PostParams};
use serde_json::{Map, Value, json};

use super::{ApiServer, change_failure, copy_version, objects};
use crate::kind::Resource;
use crate::model::{FINALIZER, Kind, ObjectRef, SOURCE_UID_ANNOTATION};
use crate::report::merge_patch;
use crate::request::{Failure, Precondition};
use crate::template::{LAST_APPLIED_ANNOTATION, REVISION_ANNOTATION, Template};

const CONTROLLER_REVISION: Kind = Kind::Other(&Resource {
    api_version: "apps/v1",
    name: "ControllerRevision",
    plural: "controllerrevisions",
    is_namespaced: true,
    has_status: false,
});
/// Label of the objects of a history. Its value is the UID of the workload.
const OWNER_LABEL: &str = SOURCE_UID_ANNOTATION;
/// Longest part of a workload's name in the name of a revision, which may have 253 characters.
const MAX_NAME: usize = 220;

impl ApiServer {
    /// Makes the pod template of the workload `key` the newest revision of its history, and deletes revisions beyond its
    /// `revisionHistoryLimit`. `status` is the status that the workload is about to get. Does nothing for other kinds.
    pub(super) async fn update_history(
        &self,
        key: &ObjectRef,
        version: &Precondition,
        status: &Value,
    ) -> Result<(), Failure> {
        let Some(kind) = revision_kind(key.kind) else { return Ok(()) };
        let workload = self.get(key).await.map_err(change_failure)?;
        if workload["metadata"]["resourceVersion"] != *version.revision.to_string() {
            return Err(Failure::Stale);
        }
        // Without the finalizer, nothing would delete the history.
        let finalizers = workload["metadata"]["finalizers"].as_array();
        if !finalizers.is_some_and(|finalizers| finalizers.iter().any(|finalizer| finalizer == FINALIZER)) {
            return Ok(());
        }
        self.write_history(kind, key, &workload, status).await.map_err(change_failure)
    }

    /// Writes the history of the workload `key`. `kind` is the kind of its revisions.
    async fn write_history(&self, kind: Kind, key: &ObjectRef, workload: &Value, status: &Value) -> kube::Result<()> {
        let collection = objects(&ObjectRef::new(kind, &key.namespace, ""));
        let uid = text(&workload["metadata"]["uid"]);
        let mut older = self.list(collection.list(&owned_by(uid))).await?.items;
        older.sort_by_key(number);

        // After a rollback, the revision of the current template exists already, and only gets the highest number.
        let mut desired = revision(kind, key, workload);
        let position = older.iter().position(|revision| revision["metadata"]["name"] == desired["metadata"]["name"]);
        let existing = position.map(|position| older.remove(position));
        let next_number = older.last().map_or(0, number).saturating_add(1);
        let highest = next_number.max(existing.as_ref().map_or(0, number));
        match kind {
            Kind::ReplicaSet => desired["metadata"]["annotations"][REVISION_ANNOTATION] = json!(highest.to_string()),
            _ => desired["revision"] = json!(highest),
        }
        let newest = match existing {
            None => self.send(collection.create(&PostParams::default(), desired.to_string().into_bytes())).await?,
            Some(existing) => match merge_patch(&mutable_fields(&existing), &mutable_fields(&desired)) {
                Some(mut patch) => {
                    copy_version(&existing, &mut patch);
                    self.merge(&revision_key(kind, key, &existing), &patch).await?
                }
                None => existing,
            },
        };

        let limit = workload["spec"]["revisionHistoryLimit"].as_u64().unwrap_or(10) as usize;
        for expired in older.drain(..older.len().saturating_sub(limit)) {
            self.send(collection.delete(text(&expired["metadata"]["name"]), &DeleteParams::background())).await?;
        }

        if kind == Kind::ReplicaSet {
            for set in &older {
                self.write_replica_set_status(key, set, &Value::Null).await?;
            }
            self.write_replica_set_status(key, &newest, status).await?;
        }
        Ok(())
    }

    /// Writes the [status](replica_set_status) of `set`, a ReplicaSet of the Deployment `key`, if it has changed.
    async fn write_replica_set_status(&self, key: &ObjectRef, set: &Value, deployment: &Value) -> kube::Result<()> {
        if let Some(patch) = merge_patch(&set["status"], &replica_set_status(set, deployment)) {
            self.merge_status(&revision_key(Kind::ReplicaSet, key, set), &json!({"status": patch})).await?;
        }
        Ok(())
    }

    /// Deletes the history of the workload `key`, because the federation API runs no garbage collector.
    pub(super) async fn delete_history(&self, key: &ObjectRef, uid: &str) -> kube::Result<()> {
        let Some(kind) = revision_kind(key.kind) else { return Ok(()) };
        let collection = objects(&ObjectRef::new(kind, &key.namespace, ""));
        self.send(collection.delete_collection(&DeleteParams::background(), &owned_by(uid))).await.map(drop)
    }
}

/// Returns the kind of the objects in the history of a workload, or `None` if the kind has no history.
fn revision_kind(workload: Kind) -> Option<Kind> {
    match workload {
        Kind::Deployment => Some(Kind::ReplicaSet),
        Kind::StatefulSet | Kind::DaemonSet => Some(CONTROLLER_REVISION),
        _ => None,
    }
}

/// Returns the key of `revision`, an object of `kind` in the history of `workload`.
fn revision_key(kind: Kind, workload: &ObjectRef, revision: &Value) -> ObjectRef {
    ObjectRef::new(kind, &workload.namespace, text(&revision["metadata"]["name"]))
}

/// Returns the fields of a revision that can change after its creation: its annotations and its number.
fn mutable_fields(revision: &Value) -> Value {
    json!({"metadata": {"annotations": revision["metadata"]["annotations"]}, "revision": revision["revision"]})
}

/// Returns the object for the current pod template of `workload`, without its number.
fn revision(kind: Kind, key: &ObjectRef, workload: &Value) -> Value {
    let uid = text(&workload["metadata"]["uid"]);
    let spec = &workload["spec"];
    // A new workload with the same name must not meet the history of its predecessor.
    let hash = format!("{:.6}{uid:.4}", Template::new(key.kind, workload).pod_hash());
    let mut template = spec["template"].clone();
    let mut labels = template["metadata"]["labels"].clone();
    labels[OWNER_LABEL] = json!(uid);
    // `kubectl rollout undo` replaces the annotations of a Deployment by those of the ReplicaSet.
    let mut annotations: Map<String, Value> =
        workload["metadata"]["annotations"].as_object().cloned().unwrap_or_default();
    annotations.remove(LAST_APPLIED_ANNOTATION);
    let owner = json!({
        "apiVersion": key.kind.api_version(), "kind": key.kind.name(), "name": *key.name, "uid": uid, "controller": true,
    });
    let name = format!("{}-{hash}", format!("{:.MAX_NAME$}", key.name).trim_end_matches('.'));
    let annotations = Some(annotations).filter(|annotations| !annotations.is_empty());
    let metadata = json!({"name": name, "labels": labels, "annotations": annotations, "ownerReferences": [owner]});
    let mut object = json!({"apiVersion": kind.api_version(), "kind": kind.name(), "metadata": metadata});
    if kind == Kind::ReplicaSet {
        object["spec"] = json!({"replicas": 0, "selector": spec["selector"], "template": template});
    } else {
        // `kubectl rollout undo` sends this as a strategic merge patch.
        template["$patch"] = json!("replace");
        object["data"] = json!({"spec": {"template": template}});
    }
    object
}

/// Returns the status of the ReplicaSet `set`. `deployment` is the status of its Deployment if it is the newest, else `null`.
fn replica_set_status(set: &Value, deployment: &Value) -> Value {
    let replicas = deployment["replicas"].as_u64().unwrap_or(0);
    let updated = deployment["updatedReplicas"].as_u64().unwrap_or(0);
    // Any pod of an older template may be among the ready ones.
    let old = replicas.saturating_sub(updated);
    let ready = deployment["readyReplicas"].as_u64().unwrap_or(0).saturating_sub(old);
    let available = deployment["availableReplicas"].as_u64().unwrap_or(0).saturating_sub(old);
    json!({
        "observedGeneration": set["metadata"]["generation"],
        "replicas": updated,
        // The API server omits these fields if they are 0.
        "readyReplicas": (ready > 0).then_some(ready),
        "availableReplicas": (available > 0).then_some(available),
    })
}

/// Returns the number of a revision in `kubectl rollout history`.
fn number(revision: &Value) -> u64 {
    // A ControllerRevision has a field for the number, and a ReplicaSet has an annotation.
    if let Some(number) = revision["revision"].as_u64() {
        return number;
    }
    text(&revision["metadata"]["annotations"][REVISION_ANNOTATION]).parse().unwrap_or(0)
}

fn owned_by(uid: &str) -> ListParams {
    ListParams::default().labels(&format!("{OWNER_LABEL}={uid}"))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
