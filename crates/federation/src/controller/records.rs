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
    (record["metadata"]["labels"][RECORD_LABEL] == "revision").then_some(())?;
    record["data"]["revision"].as_str()?.parse().ok()
}

/// Parses the ConfigMap that records a deletion that a cluster missed. Returns `None` for other or damaged objects.
pub fn read_tombstone(record: &Value) -> Option<Tombstone> {
    record["metadata"]["labels"][RECORD_LABEL].as_str()?;
    let text = |key: &str| record["data"][key].as_str();
    let namespace = text("namespace").unwrap_or_default();
    let kind = Kind::of(Resource {
        api_version: text("apiVersion")?,
        name: text("kind")?,
        plural: text("plural")?,
        is_namespaced: !namespace.is_empty(),
        has_status: text("hasStatus") == Some("true"),
    })?;
    let key = ObjectRef::new(kind, namespace, text("name")?);
    let is_orphaned = text("orphan") == Some("true");
    Some(Tombstone { cluster: text("cluster")?.into(), key, uid: text("uid")?.into(), is_orphaned })
}

/// Returns the federation API's resourceVersion that the controller stored in this member cluster's object; 0 if absent.
pub fn recorded_revision(object: &MemberObject) -> Revision {
    if let Some(mark) = &object.mark {
        return mark.source_revision;
    }
    let content: Value = serde_json::from_str(&object.content).unwrap_or_default();
    content["data"]["revision"].as_str().and_then(|text| text.parse().ok()).unwrap_or_default()
}
