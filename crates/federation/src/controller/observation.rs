//! Input of the controller. Each observation updates the stored state, and queues the objects that it may affect.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;
use serde_json::Value;

use super::cluster::SETTLING_TIME;
use super::deletion_record::{read_record, recorded_revision};
use super::placement::SETTLED_AFTER;
use super::queue::Priority;
use super::{Controller, UNREADY_TIME};
use crate::federated::{FederatedObject, is_copy};
use crate::model::{ClusterName, Kind, MemberObject, ObjectRef, Revision, keys_of};
use crate::request::Refusal;

/// Input of the controller.
#[derive(Debug, Clone)]
pub enum Observation {
    /// All kinds that the federation API has now.
    KindsDiscovered(BTreeSet<Kind>),
    /// The first list of a kind in the federation API is overdue, so other kinds stop waiting for it.
    ListOverdue(Kind),
    /// Entries of the annotation `signpost.dev/cluster-kinds`.
    ClusterKindsListed(Vec<String>),
    /// Entries of the annotation `signpost.dev/configuration-kinds`.
    ConfigurationKindsListed(Vec<String>),
    /// Complete list of one kind in the federation API. `revision` is the `resourceVersion` of the list.
    FederatedListed {
        kind: Kind,
        revision: Revision,
        objects: Vec<FederatedObject>,
    },
    FederatedStored(Box<FederatedObject>),
    /// The object with this UID no longer exists in the federation API.
    FederatedRemoved {
        key: ObjectRef,
        uid: Arc<str>,
    },
    /// Complete list of the controller's bookkeeping ConfigMaps (records of deletions) in the federation API, as JSON.
    RecordsListed(Vec<Value>),
    /// Value of `signpost.dev/confirmed-restore`, with which an operator confirms a restore from a backup; 0 if missing.
    RestoreConfirmed(Revision),
    /// The API server of a member cluster refuses to list the objects of this kind.
    MemberRefused {
        cluster: ClusterName,
        kind: Kind,
        refusal: Refusal,
    },
    /// A member cluster has returned the complete list of its federation-labelled objects of one kind.
    MemberListed {
        cluster: ClusterName,
        kind: Kind,
        objects: Vec<MemberObject>,
    },
    MemberStored {
        cluster: ClusterName,
        object: MemberObject,
    },
    /// The object with this UID is gone, or has lost the label of the federation.
    MemberRemoved {
        cluster: ClusterName,
        key: ObjectRef,
        uid: Arc<str>,
    },
    /// Requests to the API server of a member fail, or succeed again.
    MemberReachable {
        cluster: ClusterName,
        is_reachable: bool,
    },
    /// The majority of all Signpost instances now considers the member cluster dead, or alive again.
    MemberDead {
        cluster: ClusterName,
        is_dead: bool,
    },
}

impl Controller {
    /// Stores what `event` reports, and queues the objects that it may affect.
    pub fn handle(&mut self, now: Timestamp, event: Observation) {
        match event {
            Observation::KindsDiscovered(kinds) => self.kinds_discovered(kinds),
            Observation::ListOverdue(kind) => self.kinds.stop_waiting(kind),
            Observation::ClusterKindsListed(names) => self.cluster_kinds_listed(names),
            Observation::ConfigurationKindsListed(patterns) => self.configuration_kinds_listed(patterns),
            Observation::FederatedListed { kind, revision, objects } => self.federated_listed(kind, revision, objects),
            Observation::FederatedStored(object) => self.federated_stored(*object),
            Observation::FederatedRemoved { key, uid } => {
                if self.federated.get(&key).is_some_and(|object| object.uid == uid) {
                    self.remove_federated(&key);
                }
            }
            Observation::RecordsListed(records) => self.records_listed(&records),
            Observation::RestoreConfirmed(revision) => self.restore_confirmed(revision),
            Observation::MemberRefused { cluster, kind, refusal } => self.member_refused(now, &cluster, kind, refusal),
            Observation::MemberListed { cluster, kind, objects } => self.member_listed(now, &cluster, kind, objects),
            Observation::MemberStored { cluster, object } => self.member_stored(now, &cluster, object),
            Observation::MemberRemoved { cluster, key, uid } => self.member_removed(&cluster, &key, &uid),
            Observation::MemberReachable { cluster, is_reachable } => {
                self.member_reachable(now, &cluster, is_reachable)
            }
            Observation::MemberDead { cluster, is_dead } => self.member_dead(&cluster, is_dead),
        }
        self.update_layouts();
    }

    fn kinds_discovered(&mut self, discovered: BTreeSet<Kind>) {
        let kinds = self.kinds.set_discovered(discovered);
        let withdrawn: Vec<ObjectRef> =
            kinds.iter().flat_map(|kind| keys_of(&self.federated, *kind)).cloned().collect();
        for key in &withdrawn {
            self.remove_federated(key);
        }
    }

    fn cluster_kinds_listed(&mut self, names: Vec<String>) {
        if names == self.kinds.cluster_kinds {
            return;
        }
        self.kinds.cluster_kinds = names;
        let copied = self.federated.values().filter(|object| !self.is_local(object));
        let copied_kinds: Vec<Kind> = copied.map(|object| object.key.kind).collect();
        for kind in copied_kinds {
            self.kinds.watch(kind);
        }
        self.push_all();
    }

    fn configuration_kinds_listed(&mut self, patterns: Vec<String>) {
        if patterns == self.kinds.configuration_kinds {
            return;
        }
        self.kinds.configuration_kinds = patterns;
        for object in self.federated.values_mut() {
            object.is_stateful = self.kinds.is_stateful(object.key.kind);
        }
        self.outdate_all_layouts();
        self.push_all();
    }

    fn restore_confirmed(&mut self, revision: Revision) {
        self.guard.confirm(revision);
        // The confirmation changes all stamps, including those of the deletions that are under way.
        let deleted = self.deleting.iter().filter_map(|key| self.federated.get(key));
        self.record.needed = deleted.map(|object| self.guard.stamp(object.revision)).max().unwrap_or_default();
        self.push_all();
    }

    fn records_listed(&mut self, records: &[Value]) {
        self.guard.set_own_record(records.iter().find_map(read_record).unwrap_or_default());
        self.push_record(Priority::Resync);

        self.tombstones.replace(records);
        for tombstone in self.tombstones.iter() {
            self.kinds.watch(tombstone.key.kind);
        }
        self.tombstones.push_all(&mut self.federation_api.queue);
        self.push_tombstone_objects();
    }

    fn federated_listed(&mut self, kind: Kind, revision: Revision, objects: Vec<FederatedObject>) {
        self.guard.listed(kind, revision);
        self.kinds.set_listed(kind);
        self.push_tombstone_objects();

        let listed: BTreeSet<&ObjectRef> = objects.iter().map(|object| &object.key).collect();
        let missing: Vec<ObjectRef> =
            keys_of(&self.federated, kind).filter(|key| !listed.contains(key)).cloned().collect();
        for key in &missing {
            self.remove_federated(key);
        }
        for object in objects {
            self.store_federated(object, Priority::Resync);
        }
        self.tombstones.push_all(&mut self.federation_api.queue);
    }

    fn federated_stored(&mut self, object: FederatedObject) {
        self.guard.changed(object.key.kind, object.revision);
        self.store_newer(object);
    }

    /// Stores a federated object in the controller's cache, unless the cache has the same or a newer `resourceVersion`.
    pub(super) fn store_newer(&mut self, object: FederatedObject) {
        if self.federated.get(&object.key).is_none_or(|known| known.revision < object.revision) {
            self.store_federated(object, Priority::User);
        }
    }

    /// Stores a federated object. If a user has changed it, it is queued for all API servers with this `priority`.
    fn store_federated(&mut self, mut object: FederatedObject, priority: Priority) {
        let key = object.key.clone();
        object.is_stateful = self.kinds.is_stateful(key.kind);
        // A client that replaces all annotations removes the location of the data, but the controller still knows it.
        if object.data.is_none()
            && let Some(known) = self.federated.get(&key)
            && known.uid == object.uid
        {
            object.data = known.data.clone();
        }

        self.push_blocked(&key.namespace);
        let stamp = self.guard.stamp(object.revision);
        if object.is_deleted && object.has_finalizer() && stamp > self.record.needed {
            self.record.needed = stamp;
            self.push_record(Priority::User);
        }
        if object.is_deleted {
            self.deleting.insert(key.clone());
        } else {
            self.deleting.remove(&key);
        }
        if object.has_finalizer() || !self.is_local(&object) {
            self.kinds.watch(key.kind);
        }
        self.federation_api.forget_status(&key);

        let previous = self.federated.insert(key.clone(), object);
        if key.kind == Kind::Namespace
            && let Some(previous) = &previous
        {
            self.namespace_changed(previous);
        }
        let current = &self.federated[&key];
        let is_new = previous.as_ref().is_none_or(|previous| previous.uid != current.uid);
        let has_new_content = previous.as_ref().is_none_or(|previous| !previous.has_same_content(current));
        let has_new_intent = previous.as_ref().is_none_or(|previous| !previous.has_same_intent(current));
        if is_new || has_new_content {
            self.outdate_layout(&key);
            if key.kind.has_replicas() {
                self.push_dependents(|dependency| *dependency == key, Kind::is_autoscaler);
            }
        }
        if !has_new_intent {
            // Only the status or generated metadata have changed, which the members do not get.
            self.federation_api.queue.push(&key, Priority::Resync);
            return;
        }

        // The change may correct the cause of earlier failures, so their delays end.
        for cluster in self.clusters.values_mut() {
            if let Some(progress) = cluster.progress.get_mut(&key) {
                progress.reset();
                if is_new {
                    progress.may_exist = false;
                }
            }
        }
        self.federation_api.clear_failure(&key);
        if let Err(error) = &self.federated[&key].placement {
            let message = error.to_string();
            self.report(&key, "InvalidAnnotation", message);
        }
        self.push_everywhere(&key, priority);
    }

    /// Reacts to the differences between a stored Namespace and its `previous` version.
    fn namespace_changed(&mut self, previous: &FederatedObject) {
        self.report_layout(previous);
        if self.adopts(previous) == self.adopts(&self.federated[&previous.key]) {
            return;
        }
        // Objects that have reported `AlreadyExists` need not wait for their next attempt.
        for (key, progress) in self.clusters.values_mut().flat_map(|cluster| &mut cluster.progress) {
            if key.namespace == previous.key.name {
                progress.reset();
            }
        }
    }

    /// Removes a federated object and its per-cluster sync state from memory. Its copies in the members are not touched.
    pub(super) fn remove_federated(&mut self, key: &ObjectRef) {
        let Some(object) = self.federated.remove(key) else { return };
        self.push_blocked(&key.namespace);
        self.deleting.remove(key);
        self.federation_api.clear_failure(key);
        self.federation_api.forget_status(key);
        self.outdate_layout(key);
        for cluster in self.clusters.values_mut() {
            cluster.progress.remove(key);
        }
        self.push_everywhere(key, Priority::Resync);
        self.tombstones.push_for(&object.uid, &mut self.federation_api.queue);
        for cluster in self.clusters.values_mut() {
            cluster.push_namespace(&key.namespace);
        }
    }

    fn member_reachable(&mut self, now: Timestamp, name: &ClusterName, is_reachable: bool) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        if cluster.is_reachable == is_reachable {
            return;
        }
        cluster.set_reachable(now, is_reachable);
        self.cluster_changed(name);
        self.outdate_all_layouts();
        self.push_workloads_at(now + SETTLING_TIME);
    }

    fn member_dead(&mut self, name: &ClusterName, is_dead: bool) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        if cluster.is_dead == is_dead {
            return;
        }
        cluster.is_dead = is_dead;
        self.cluster_changed(name);
        self.outdate_all_layouts();
    }

    fn member_refused(&mut self, now: Timestamp, name: &ClusterName, kind: Kind, refusal: Refusal) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        let was_outdated = cluster.outdated.remove(&kind);
        if cluster.refused.get(&kind) == Some(&refusal) && !was_outdated {
            return;
        }
        match refusal {
            // The objects still exist, and the requests for them report the missing permission.
            Refusal::Forbidden if cluster.listed.contains(&kind) => {
                if was_outdated {
                    self.push_kind(name, kind);
                }
                return;
            }
            Refusal::Forbidden => {}
            Refusal::UnknownKind => self.member_listed(now, name, kind, Vec::new()),
        }
        self.clusters.get_mut(name).expect("found above").refused.insert(kind, refusal);
        self.push_kind(name, kind);
    }

    fn member_listed(&mut self, now: Timestamp, name: &ClusterName, kind: Kind, objects: Vec<MemberObject>) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        let listed: BTreeSet<&ObjectRef> = objects.iter().map(|object| &object.key).collect();
        let missing = keys_of(&cluster.objects, kind).filter(|key| !listed.contains(key));
        let missing: Vec<(ObjectRef, Arc<str>)> =
            missing.map(|key| (key.clone(), cluster.objects[key].uid.clone())).collect();
        cluster.listed.insert(kind);
        cluster.refused.remove(&kind);
        cluster.outdated.remove(&kind);

        for (key, uid) in missing {
            self.member_removed(name, &key, &uid);
        }
        for object in objects {
            // A restored member has lower revisions. The list is right, and the watch repeats later changes.
            if let Some(cluster) = self.clusters.get_mut(name)
                && cluster.objects.get(&object.key).is_some_and(|known| known.revision > object.revision)
            {
                cluster.objects.remove(&object.key);
            }
            self.member_stored(now, name, object);
        }

        if kind == Kind::ConfigMap {
            // ConfigMaps contain the record, without which no kind is processed.
            self.cluster_changed(name);
        } else {
            self.push_kind(name, kind);
            // Deleted Namespaces wait for the lists of all kinds.
            self.push_kind(name, Kind::Namespace);
        }
    }

    pub(super) fn member_stored(&mut self, now: Timestamp, name: &ClusterName, object: MemberObject) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        let key = object.key.clone();
        let previous = cluster.objects.get(&key);
        if previous.is_some_and(|known| known.revision >= object.revision) {
            return;
        }
        let is_unchanged = previous.is_some_and(|known| {
            known.status == object.status && known.replicas == object.replicas && known.mark == object.mark
        });
        let has_stopped = previous.is_some_and(MemberObject::has_ready_pod) && !object.has_ready_pod();

        // Only the record and the marks of copies contain stamps. Other objects can have any `data.revision`.
        let is_record = key == self.record.key;
        let stamp = if is_record || object.mark.is_some() { recorded_revision(&object) } else { 0 };
        if is_record {
            let before = std::mem::replace(&mut cluster.recorded, stamp);
            self.guard.member_record(stamp);
            // The deletions that the record has just begun to cover may now complete.
            for deleted in self.deleting.iter().filter_map(|key| self.federated.get(key)) {
                let deletion = self.guard.stamp(deleted.revision);
                if before < deletion && deletion <= stamp {
                    self.federation_api.queue.push(&deleted.key, Priority::Resync);
                }
            }
        }
        self.guard.recorded(stamp);

        let mut becomes_unready = false;
        if key.kind.is_divisible() {
            let progress = cluster.progress.entry(key.clone()).or_default();
            if !object.has_ready_pod() {
                progress.ready_since = None;
            } else if progress.ready_since.is_none() {
                progress.ready_since = Some(now);
                // The Namespace records the workload's width if the replicas stay ready.
                self.federation_api.queue.wake(now);
                self.federation_api.queue.push_at(&ObjectRef::namespace(&key.namespace), now + SETTLED_AFTER);
            }
            let is_unready = object.status.ready_replicas < object.replicas.unwrap_or_default();
            progress.pods.update(now, is_unready);
            becomes_unready = progress.pods.unready_since == Some(now);
        }

        cluster.objects.insert(key.clone(), object);
        cluster.queue.push(&key, Priority::Resync);
        self.federation_api.queue.push(&key, Priority::Resync);
        self.push_blocked(&key.namespace);
        if has_stopped {
            self.push_workloads_in(name, &key.namespace);
        }
        if key.kind.is_workload() && !is_unchanged {
            // Replicas that became ready here may allow a decrease or a new template in another cluster.
            self.push_everywhere(&key, Priority::Resync);
        }
        if becomes_unready {
            for cluster in self.clusters.values_mut() {
                // An instance that does not lead never takes objects from its queues.
                cluster.queue.wake(now);
                cluster.queue.push_at(&key, now + UNREADY_TIME);
            }
        }
    }

    pub(super) fn member_removed(&mut self, name: &ClusterName, key: &ObjectRef, uid: &str) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        let Some(object) = cluster.objects.get(key).filter(|object| *object.uid == *uid) else { return };
        // The controller deletes a copy only after its federated object, so somebody in the member has deleted this one.
        let is_wanted =
            self.federated.get(key).is_some_and(|federated| !federated.is_deleted && is_copy(object, federated));
        if is_wanted {
            let progress = cluster.progress.entry(key.clone()).or_default();
            progress.deletions += 1;
            progress.ready_since = None;
            progress.presence = None;
        }
        if !self.federated.contains_key(key) {
            cluster.progress.remove(key);
        }
        if cluster.queue.is_in_flight(key) {
            cluster.removed.insert(key.clone(), object.uid.clone());
        }
        let source = object.mark.as_ref().map(|mark| mark.source_uid.clone());
        cluster.objects.remove(key);
        if *key == self.record.key {
            cluster.recorded = 0;
        }

        self.push_everywhere(key, Priority::Resync);
        if let Some(source) = source {
            self.tombstones.push_for(&source, &mut self.federation_api.queue);
        }
        if key.kind.has_replicas() {
            self.push_workloads_in(name, &key.namespace);
        }
        self.clusters.get_mut(name).expect("found above").push_namespace(&key.namespace);
    }
}
