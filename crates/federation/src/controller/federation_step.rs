//! Requests to the federation API: finalizers, tombstones and the status of federated objects.

use std::sync::Arc;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::Controller;
use super::cluster::Cluster;
use super::member_step::Step;
use crate::annotations::ON_DELETE_ANNOTATION;
use crate::model::{
    CASCADE_FINALIZERS, ClusterName, FINALIZER, FederatedObject, Kind, MemberObject, ObjectKey, RECORD_LABEL, Revision,
};
use crate::report::{ClusterReport, PropagationState, status_patch};
use crate::request::{FederationRequest, Precondition};

/// Record of a deletion that an unavailable cluster has missed. It is stored as a ConfigMap in the federation API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tombstone {
    pub cluster: ClusterName,
    pub key: ObjectKey,
    /// UID of the deleted federated object.
    pub uid: Arc<str>,
    /// True if the member object is released instead of deleted.
    pub is_orphaned: bool,
}

impl Controller {
    /// Returns the next request for an object to the federation API.
    pub(super) fn federation_step(&self, now: Timestamp, key: &ObjectKey) -> Option<FederationRequest> {
        if *key == self.record_key() {
            return self.own_record_step();
        }
        if *key.namespace == *self.settings.namespace && key.kind == Kind::ConfigMap {
            return self.forget_step(key);
        }
        let federated = self.federated.get(key)?;
        if federated.is_deleted { self.deletion_step(now, federated) } else { self.status_step(now, federated) }
    }

    /// Records the revision of the latest deletion in the federation API itself. The members get the same record, so that a restored
    /// federation API has an older one than they have.
    fn own_record_step(&self) -> Option<FederationRequest> {
        let key = self.record_key();
        let object = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": &*key.name, "namespace": &*key.namespace, "labels": {RECORD_LABEL: "revision"}},
            // All instances have seen this revision.
            "data": {"revision": self.needed_record.to_string()},
        });
        (self.guard.own_record() < self.needed_record).then_some(FederationRequest::Store { object })
    }

    fn status_step(&self, now: Timestamp, federated: &FederatedObject) -> Option<FederationRequest> {
        if federated.key.kind.has_replicas() && self.end_of_unknown_status(now, &federated.key).is_some() {
            // The sums over the clusters would be too low.
            return None;
        }
        let is_propagated = match &federated.placement {
            Ok(placement) => self.clusters.iter().any(|(name, cluster)| placement.selects(name, &cluster.labels)),
            Err(_) => false,
        };
        if is_propagated && !federated.has_finalizer() {
            let finalizers = federated.finalizers.iter().cloned().chain([FINALIZER.to_owned()]).collect();
            return Some(set_metadata(federated, finalizers, Vec::new()));
        }
        if !federated.key.kind.has_conditions() {
            return None;
        }
        let reports = self.cluster_reports(federated);
        let status = status_patch(federated, &reports, &self.settings.zone, now)?;
        Some(FederationRequest::SetStatus { precondition: precondition(federated), status })
    }

    /// Returns the state of the object in each cluster that has it or should have it.
    pub(super) fn cluster_reports<'a>(&'a self, federated: &'a FederatedObject) -> Vec<ClusterReport<'a>> {
        let selects = |name: &str, cluster: &Cluster| match &federated.placement {
            Ok(placement) => placement.selects(name, &cluster.labels),
            Err(_) => false,
        };
        let unknown =
            federated.placement.iter().flat_map(|p| p.unknown_clusters(|name| self.clusters.contains_key(name)));
        let unknown = unknown.map(|cluster| ClusterReport {
            cluster,
            state: PropagationState::Problem {
                reason: "UnknownCluster".to_owned(),
                message: "signpost.dev/clusters names a cluster that the federation does not have".to_owned(),
            },
            object: None,
        });
        self.clusters
            .iter()
            .filter_map(|(name, cluster)| {
                let object = cluster.objects.get(&federated.key);
                let object = object.filter(|object| super::member_step::is_copy(object, federated));
                if object.is_none() && !selects(name, cluster) {
                    return None;
                }
                let state = cluster.progress.get(&federated.key).and_then(|progress| progress.state.clone());
                let is_gone = cluster.is_dead && federated.key.kind.has_replicas();
                Some(ClusterReport {
                    cluster: name,
                    state: if is_gone {
                        PropagationState::Unreachable
                    } else {
                        state.unwrap_or(PropagationState::Pending)
                    },
                    object: object.filter(|_| !is_gone),
                })
            })
            .chain(unknown)
            .collect()
    }

    /// Ends the deletion of a federated object when all clusters have been handled.
    fn deletion_step(&self, now: Timestamp, federated: &FederatedObject) -> Option<FederationRequest> {
        let has_cascade = |name: &str| federated.finalizers.iter().any(|finalizer| finalizer == name);
        if !federated.has_finalizer() {
            // Nothing was propagated, but without a garbage collector the object would stay forever.
            return CASCADE_FINALIZERS
                .iter()
                .any(|name| has_cascade(name))
                .then(|| set_metadata(federated, own_finalizers_removed(federated), Vec::new()));
        }
        if has_cascade("orphan") && !federated.is_orphaned {
            // The namespace controller removes this finalizer a few seconds after the deletion of the namespace.
            let annotations = vec![(ON_DELETE_ANNOTATION, "orphan".to_owned())];
            return Some(set_metadata(federated, federated.finalizers.clone(), annotations));
        }
        if self.clusters.is_empty() {
            // The configuration probably contains a mistake.
            return None;
        }
        for (name, cluster) in &self.clusters {
            if cluster.queue.is_in_flight(&federated.key) {
                return None;
            }
            let kind = federated.key.kind;
            if cluster.is_available(kind) || cluster.is_refused(now, kind, self.settings.dead_after) {
                if self.member_step(now, name, cluster, &federated.key) != Step::Settled {
                    return None;
                }
            } else if !self.tombstones.contains_key(&tombstone_name(name, &federated.uid)) {
                let since = cluster.unavailable_since(federated.key.kind);
                if since.is_some_and(|since| now < since + self.settings.dead_after) {
                    return None;
                }
                return Some(FederationRequest::Store { object: self.tombstone(name, federated) });
            }
        }
        if !self.is_recorded(federated) {
            return None;
        }
        Some(set_metadata(federated, own_finalizers_removed(federated), Vec::new()))
    }

    /// Returns the time at which the deletion of an object continues without a cluster, if it waits for one.
    pub(super) fn end_of_deletion_delay(&self, now: Timestamp, key: &ObjectKey) -> Option<Timestamp> {
        let starts = self.clusters.values().filter_map(|cluster| cluster.unavailable_since(key.kind));
        starts.map(|since| since + self.settings.dead_after).filter(|end| *end > now).min()
    }

    /// Returns the time until which the status of a workload is unknown, because a member has not been listed yet.
    pub(super) fn end_of_unknown_status(&self, now: Timestamp, key: &ObjectKey) -> Option<Timestamp> {
        let unknown = self.clusters.values().filter(|cluster| !cluster.is_listed(key.kind));
        unknown.map(|cluster| cluster.start + self.settings.dead_after).filter(|end| *end > now).min()
    }

    /// Reports whether all available members have recorded the revision of the deletion.
    fn is_recorded(&self, federated: &FederatedObject) -> bool {
        let key = self.record_key();
        self.clusters.values().filter(|cluster| cluster.is_available(Kind::ConfigMap)).all(|cluster| {
            // A member that refuses the record must not block deletions.
            let is_refused = cluster.progress.get(&key).is_some_and(|progress| progress.failure.is_some());
            is_refused || cluster.recorded >= self.guard.stamp(federated.revision)
        })
    }

    fn tombstone(&self, cluster: &ClusterName, federated: &FederatedObject) -> Value {
        let key = &federated.key;
        json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {
                "name": tombstone_name(cluster, &federated.uid),
                "namespace": self.settings.namespace,
                "labels": {RECORD_LABEL: "tombstone"},
            },
            "data": {
                "cluster": &**cluster,
                "kind": key.kind.name(),
                "namespace": &*key.namespace,
                "name": &*key.name,
                "uid": &*federated.uid,
                "orphan": federated.is_orphaned.to_string(),
            },
        })
    }

    /// Deletes a tombstone that has been applied, or that a new object has replaced.
    fn forget_step(&self, record: &ObjectKey) -> Option<FederationRequest> {
        let tombstone = self.tombstones.get(&*record.name)?;
        self.is_applied(tombstone).then_some(FederationRequest::Forget)
    }

    /// Reports whether the cluster has no object of the deleted federated object any more.
    fn is_applied(&self, tombstone: &Tombstone) -> bool {
        let Tombstone { cluster: name, key, .. } = tombstone;
        // The tombstone replaces the finalizer, so it must outlive the federated object.
        let is_deleted = self.federated.get(key).is_none_or(|federated| federated.uid != tombstone.uid);
        let Some(cluster) = self.clusters.get(name) else { return false };
        let has_object =
            |object: &MemberObject| object.mark.as_ref().is_some_and(|mark| mark.source_uid == tombstone.uid);
        is_deleted && cluster.is_available(key.kind) && !cluster.objects.get(key).is_some_and(has_object)
    }

    pub(super) fn matching_tombstone(&self, cluster: &str, object: Option<&MemberObject>) -> Option<&Tombstone> {
        if self.tombstones.is_empty() {
            return None;
        }
        let object = object?;
        let mark = object.mark.as_ref()?;
        self.tombstones.get(&tombstone_name(cluster, &mark.source_uid)).filter(|tombstone| tombstone.key == object.key)
    }
}

/// Returns the name of the ConfigMap, which is unique because UIDs are.
pub fn tombstone_name(cluster: &str, uid: &str) -> String {
    format!("tombstone-{cluster}-{uid}")
}

/// Reads the revision of the ConfigMap that `own_record_step` stores. `None`: it is another object.
pub fn read_record(record: &Value) -> Option<Revision> {
    (record["metadata"]["labels"][RECORD_LABEL] == "revision").then_some(())?;
    record["data"]["revision"].as_str()?.parse().ok()
}

/// Reads the ConfigMap of a tombstone. `None`: it is another object, or somebody has damaged it.
pub fn read_tombstone(record: &Value) -> Option<Tombstone> {
    record["metadata"]["labels"][RECORD_LABEL].as_str()?;
    let text = |key: &str| record["data"][key].as_str();
    let kind = Kind::ALL.into_iter().find(|kind| Some(kind.name()) == text("kind"))?;
    let key = ObjectKey::new(kind, text("namespace").unwrap_or_default(), text("name")?);
    let is_orphaned = text("orphan") == Some("true");
    Some(Tombstone { cluster: text("cluster")?.into(), key, uid: text("uid")?.into(), is_orphaned })
}

fn precondition(federated: &FederatedObject) -> Precondition {
    Precondition { uid: federated.uid.clone(), revision: federated.revision }
}

fn set_metadata(
    federated: &FederatedObject,
    finalizers: Vec<String>,
    annotations: Vec<(&'static str, String)>,
) -> FederationRequest {
    FederationRequest::SetMetadata { precondition: precondition(federated), finalizers, annotations }
}

fn own_finalizers_removed(federated: &FederatedObject) -> Vec<String> {
    let is_own = |name: &str| name == FINALIZER || CASCADE_FINALIZERS.contains(&name);
    federated.finalizers.iter().filter(|name| !is_own(name)).cloned().collect()
}
