//! Deletions that unavailable clusters have missed. Each one is stored as a ConfigMap in the federation API, so that the
//! copy is still deleted when its cluster returns.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use super::cluster::MemberState;
use super::queue::{Priority, WorkQueue};
use crate::federated::FederatedObject;
use crate::kind::Resource;
use crate::model::{ClusterName, Kind, MemberObject, ObjectRef, RECORD_LABEL};

/// All tombstones in the federation API.
#[derive(Debug)]
pub struct Tombstones {
    /// Namespace of their ConfigMaps.
    namespace: String,
    /// Tombstones by the name of their ConfigMap. The map is incomplete until `is_listed` is true.
    by_name: BTreeMap<String, Tombstone>,
    is_listed: bool,
}

/// Record of a deletion that an unavailable cluster has missed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tombstone {
    pub cluster: ClusterName,
    pub key: ObjectRef,
    /// UID of the deleted federated object.
    pub uid: Arc<str>,
    /// True if the object stays in the member cluster, no longer managed, instead of being deleted.
    pub is_orphaned: bool,
}

impl Tombstones {
    pub fn new(namespace: &str) -> Tombstones {
        Tombstones { namespace: namespace.to_owned(), by_name: BTreeMap::new(), is_listed: false }
    }

    /// Replaces all tombstones by those in `records`, the complete list of the controller's ConfigMaps.
    pub fn replace(&mut self, records: &[Value]) {
        self.by_name.clear();
        for tombstone in records.iter().filter_map(Tombstone::read) {
            self.insert(tombstone);
        }
        self.is_listed = true;
    }

    pub fn is_listed(&self) -> bool {
        self.is_listed
    }

    pub fn insert(&mut self, tombstone: Tombstone) {
        self.by_name.insert(tombstone_name(&tombstone.cluster, &tombstone.uid), tombstone);
    }

    /// Removes the tombstone in the ConfigMap `name`.
    pub fn remove(&mut self, name: &str) {
        self.by_name.remove(name);
    }

    /// Returns the tombstone in the ConfigMap `name`.
    pub fn get(&self, name: &str) -> Option<&Tombstone> {
        self.by_name.get(name)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Tombstone> {
        self.by_name.values()
    }

    /// Reports whether `cluster` has a tombstone for the federated object with this UID.
    pub fn contains(&self, cluster: &str, uid: &str) -> bool {
        self.by_name.contains_key(&tombstone_name(cluster, uid))
    }

    /// Returns the tombstone that demands the removal of `object` from `cluster`.
    pub fn matching(&self, cluster: &str, object: &MemberObject) -> Option<&Tombstone> {
        // There are usually no tombstones, and `tombstone_name` allocates.
        if self.by_name.is_empty() {
            return None;
        }
        let mark = object.mark.as_ref()?;
        self.get(&tombstone_name(cluster, &mark.source_uid)).filter(|tombstone| tombstone.key == object.key)
    }

    /// Queues the ConfigMaps of all tombstones.
    pub fn push_all(&self, queue: &mut WorkQueue) {
        for name in self.by_name.keys() {
            queue.push(&ObjectRef::new(Kind::ConfigMap, &self.namespace, name), Priority::Resync);
        }
    }

    /// Queues the ConfigMaps of the tombstones for the federated object with this UID.
    pub fn push_for(&self, uid: &str, queue: &mut WorkQueue) {
        for (name, tombstone) in &self.by_name {
            if *tombstone.uid == *uid {
                queue.push(&ObjectRef::new(Kind::ConfigMap, &self.namespace, name), Priority::Resync);
            }
        }
    }

    /// Returns the ConfigMap which records that `cluster` has missed the deletion of `federated`.
    ///
    /// Its key `orphan` is true if the cluster's copy must stay and no longer be managed, instead of being deleted.
    pub fn config_map(&self, cluster: &str, federated: &FederatedObject) -> Value {
        let key = &federated.key;
        json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {
                "name": tombstone_name(cluster, &federated.uid),
                "namespace": self.namespace,
                "labels": {RECORD_LABEL: "tombstone"},
            },
            "data": {
                "cluster": cluster,
                "apiVersion": key.kind.api_version(),
                "kind": key.kind.name(),
                "plural": key.kind.plural(),
                "hasStatus": key.kind.resource().has_status.to_string(),
                "namespace": &*key.namespace,
                "name": &*key.name,
                "uid": &*federated.uid,
                "orphan": federated.is_orphaned.to_string(),
            },
        })
    }
}

impl Tombstone {
    /// Parses the ConfigMap that records a deletion that a cluster missed. Returns `None` for other or damaged objects.
    pub fn read(record: &Value) -> Option<Tombstone> {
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

    /// Reports whether `cluster` is known to have no copy of the deleted object.
    pub fn is_applied_in(&self, cluster: &MemberState) -> bool {
        let mark = cluster.objects.get(&self.key).and_then(|object| object.mark.as_ref());
        let has_copy = mark.is_some_and(|mark| mark.source_uid == self.uid);
        cluster.is_available(self.key.kind) && !has_copy
    }
}

/// Returns the name of a tombstone's ConfigMap, which is unique because UIDs are.
fn tombstone_name(cluster: &str, uid: &str) -> String {
    format!("tombstone-{cluster}-{uid}")
}
