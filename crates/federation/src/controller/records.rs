//! ConfigMaps in which the controller keeps its own state: tombstones, and the record that reveals a
//! [restore](super::restore_guard).

use std::sync::Arc;

use serde_json::Value;

use crate::kind::Resource;
use crate::model::{ClusterName, Kind, MemberObject, ObjectRef, RECORD_LABEL, Revision};

/// Record of a deletion that an unavailable cluster has missed. It is stored as a ConfigMap in the federation API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tombstone {
    pub cluster: ClusterName,
    pub key: ObjectRef,
    /// UID of the deleted federated object.
    pub uid: Arc<str>,
    /// True if the object stays in the member cluster, no longer managed, instead of being deleted.
    pub is_orphaned: bool,
}

/// Returns the name of a tombstone's ConfigMap, which is unique because UIDs are.
pub fn tombstone_name(cluster: &str, uid: &str) -> String {
    format!("tombstone-{cluster}-{uid}")
}

/// Parses the ConfigMap that stores the resourceVersion of the latest deletion of any federated object; else `None`.
pub fn read_record(record: &Value) -> Option<Revision> {
    if record["metadata"]["labels"][RECORD_LABEL] != "revision" {
        return None;
    }
    record["data"]["revision"].as_str()?.parse().ok()
}

/// Parses the ConfigMap that records a deletion that a cluster missed. Returns `None` for other or damaged objects.
pub fn read_tombstone(record: &Value) -> Option<Tombstone> {
    if !record["metadata"]["labels"][RECORD_LABEL].is_string() {
        return None;
    }
    let data = &record["data"];
    let namespace = data["namespace"].as_str().unwrap_or_default();
    let kind = Kind::of(Resource {
        api_version: data["apiVersion"].as_str()?,
        name: data["kind"].as_str()?,
        plural: data["plural"].as_str()?,
        is_namespaced: !namespace.is_empty(),
        has_status: data["hasStatus"] == "true",
    })?;
    Some(Tombstone {
        cluster: data["cluster"].as_str()?.into(),
        key: ObjectRef::new(kind, namespace, data["name"].as_str()?),
        uid: data["uid"].as_str()?.into(),
        is_orphaned: data["orphan"] == "true",
    })
}

/// Returns the federation API's resourceVersion that the controller stored in this member cluster's object; 0 if absent.
pub fn recorded_revision(object: &MemberObject) -> Revision {
    if let Some(mark) = &object.mark {
        return mark.source_revision;
    }
    let content: Value = serde_json::from_str(&object.content).unwrap_or_default();
    content["data"]["revision"].as_str().and_then(|text| text.parse().ok()).unwrap_or_default()
}
