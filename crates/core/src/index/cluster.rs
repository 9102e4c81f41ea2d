//! Kubernetes objects of one cluster, and the services that change when these objects are updated.

mod large_entries;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use foldhash::quality::FixedState;
pub use large_entries::MAX_SLICES;

use super::backend::{DecodedEntry, Readiness, ReadinessRules, SliceWait, StoredService, StoredSlice};
use super::losses::LossGuard;
use super::mcs_objects::McsObjects;
use super::packed::{
    EntryKey, EntryTable, KeyedEntry, PREFETCH_BATCH, PackedAddresses, PackedEntry, PackedHostnames, PackedObject,
    sort_by_key, text,
};
use super::readiness_losses::{HoldChanges, ReadinessLosses};
use super::{
    ClusterPolicy, LIST_FACTOR, LimitExceeded, Object, ObjectKey, ObjectKind, ServiceObjects, SlicePolicy, Update,
    sorted_unique,
};
use crate::model::{EndpointSlice, Exposure, Label, Moment, Service, ServiceExport, ServiceImport, ServiceKey};
use crate::pacing::{paced, sort_paced, yield_if_due};

/// Time for which a ready backend stays ready without the EndpointSlices that its selector requires. A
/// healthy controller creates them in less than a second, and a minute without endpoints would be too long.
const SLICE_GRACE: Duration = Duration::from_secs(30);
/// Time for which the last ingress addresses of a LoadBalancer stay after the object lost them. Cloud
/// controllers clear the status while they replace a load balancer, and the old one usually still works.
const INGRESS_GRACE: Duration = Duration::from_secs(300);
/// Maximum number of services that are remembered because they have too many endpoints or slices.
const MAX_CUT_SERVICES: usize = 100;

/// Kubernetes objects of one cluster.
#[derive(Debug)]
pub(super) struct ClusterObjects {
    pub policy: ClusterPolicy,
    /// Maximum number of endpoints per service.
    pub max_endpoints: usize,
    /// True for each [`ObjectKind`] that has been listed.
    listed: [bool; ObjectKind::ALL.len()],
    entries: EntryTable,
    /// Reusable buffer for encoding entries.
    buffer: Vec<u8>,
    /// Number of stored Services.
    service_count: usize,
    /// Number of stored EndpointSlices.
    slice_count: usize,
    /// Slices whose names do not reveal their service (see [`service_of_slice_name`]), with the name of the service.
    irregular_slices: BTreeMap<SliceKey, Label>,
    /// Ends of grace periods: exactly one for each `SliceWait::Until` and each `ingress_until`.
    deadlines: BTreeSet<(Moment, ServiceKey, GraceTimer)>,
    service_losses: LossGuard<ServiceKey>,
    slice_losses: LossGuard<SliceKey>,
    readiness_losses: ReadinessLosses,
    /// Creation times of the ServiceExports.
    exports: McsObjects<u64>,
    imports: McsObjects<Arc<ServiceImport>>,
    /// True for each [`ObjectKind`] of which objects were ignored since its last list, because there are too many.
    is_cut: [bool; ObjectKind::ALL.len()],
    /// Limits because of which endpoints or slices of services were ignored since the last list of EndpointSlices.
    cut_services: BTreeSet<LimitExceeded>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SliceKey {
    namespace: Label,
    name: Arc<str>,
}

/// Grace period that a deadline ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum GraceTimer {
    Slices,
    Ingress,
}

/// State of one update of a cluster's objects while it is applied.
struct PendingUpdate {
    now: Moment,
    /// Value of [`ClusterObjects::readiness_rules`] before the update.
    rules: ReadinessRules,
    /// True if the cluster had slices before the update. If not, all slices of a list are new, because a list
    /// contains each slice once.
    had_slices: bool,
    /// True if the cluster is synced, so that its services are visible.
    visible: bool,
    changed: Vec<ServiceKey>,
    /// Readiness before the update of each visible service whose slices change. A list can change several
    /// slices of one service, and only the final result counts. The first service is stored separately,
    /// because most updates change no other.
    previous_readiness: (Option<(ServiceKey, Readiness)>, HashMap<ServiceKey, Readiness, FixedState>),
    /// Limit because of which the last object or part of an object was ignored.
    limit_exceeded: Option<LimitExceeded>,
    /// Slices of large entries, which are written at the end of a list. `None` for other updates.
    deferred: Option<Vec<EndpointSlice>>,
}

/// Services that an update of a cluster's objects changed, and other results of the update.
pub(super) struct ClusterChanges {
    /// Visible services that changed; `readiness` contains those of which only the readiness changed. See
    /// [`IndexChanges`](super::IndexChanges).
    pub services: Vec<ServiceKey>,
    pub readiness: Vec<(ServiceKey, bool)>,
    pub limit_exceeded: Option<LimitExceeded>,
}

impl PendingUpdate {
    fn mark_changed(&mut self, key: &ServiceKey) {
        if self.visible {
            self.changed.push(key.clone());
        }
    }

    fn mark_all_changed(&mut self, keys: impl IntoIterator<Item = ServiceKey>) {
        keys.into_iter().for_each(|key| self.mark_changed(&key));
    }

    /// Reports whether the service was ready before the update. `readiness` is that before the current step.
    fn was_ready(&mut self, key: &ServiceKey, readiness: Readiness) -> bool {
        if !self.visible {
            return readiness.ready;
        }
        let (first, others) = &mut self.previous_readiness;
        match first {
            None => first.insert((key.clone(), readiness)).1.ready,
            Some((first, previous)) if first == key => previous.ready,
            Some(_) => others.entry(key.clone()).or_insert(readiness).ready,
        }
    }
}

impl ClusterObjects {
    /// Returns an empty cluster. `seed` randomizes the hashes of its service keys.
    pub fn new(policy: ClusterPolicy, seed: u64) -> ClusterObjects {
        ClusterObjects {
            policy,
            max_endpoints: usize::MAX,
            listed: [false; ObjectKind::ALL.len()],
            entries: EntryTable::new(seed),
            buffer: Vec::new(),
            service_count: 0,
            slice_count: 0,
            irregular_slices: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            service_losses: LossGuard::new(),
            slice_losses: LossGuard::new(),
            readiness_losses: ReadinessLosses::default(),
            exports: McsObjects::new(seed),
            imports: McsObjects::new(seed),
            is_cut: [false; ObjectKind::ALL.len()],
            cut_services: BTreeSet::new(),
        }
    }

    pub fn is_synced(&self) -> bool {
        ObjectKind::ALL.into_iter().all(|kind| self.listed[kind as usize] || !self.policy.needs(kind))
    }

    /// Sets the policy of a new configuration. A synced cluster stays synced even if the policy needs more
    /// kinds; their objects arrive with the next lists.
    pub fn set_policy(&mut self, policy: ClusterPolicy) {
        if self.is_synced() {
            for kind in ObjectKind::ALL {
                self.listed[kind as usize] |= policy.needs(kind);
            }
        }
        // No later list would replace objects of kinds that are not read any more.
        if !policy.needs_exports {
            self.exports.clear();
        }
        if !policy.needs_imports {
            self.imports.clear();
        }
        self.policy = policy;
    }

    /// Removes endpoints of each service that has more than [`max_endpoints`](Self::max_endpoints).
    pub fn remove_excess_endpoints(&mut self, now: Moment) {
        let mut slices = Vec::new();
        for entry in paced(self.entries.iter()) {
            let count: usize = entry.slices().map(|slice| slice.endpoints.iter().count()).sum();
            if count > self.max_endpoints {
                let key = entry.service_key();
                slices.extend(entry.slices().map(|slice| slice.to_slice(&key)));
            }
        }
        // A slice that is applied again loses the endpoints for which the others leave no room. Beginning with the last
        // one keeps the first endpoints.
        let mut pending = self.begin_update(now);
        slices.into_iter().rev().for_each(|slice| self.apply_slice(slice, &mut pending));
    }

    pub fn has_exports(&self) -> bool {
        !self.exports.is_empty()
    }

    pub fn has_imports(&self) -> bool {
        !self.imports.is_empty()
    }

    pub fn export_created_at(&self, key: &ServiceKey) -> Option<u64> {
        self.exports.get(key).copied()
    }

    pub fn import(&self, key: &ServiceKey) -> Option<&Arc<ServiceImport>> {
        self.imports.get(key)
    }

    /// Returns all keys for which the cluster has a Service or EndpointSlices, in no particular order.
    pub fn stored_keys(&self) -> impl Iterator<Item = ServiceKey> {
        self.entries.iter().map(PackedEntry::service_key)
    }

    /// Returns the keys of the entries with a Service in no particular order.
    pub fn service_keys(&self) -> impl Iterator<Item = ServiceKey> {
        self.entries_with_service().map(PackedEntry::service_key)
    }

    pub fn service_objects(&self, key: &ServiceKey) -> Option<ServiceObjects> {
        let DecodedEntry { service, slices } = self.entries.get(&EntryKey::new(key))?.read();
        Some(ServiceObjects {
            slices_overdue: service.as_ref().is_some_and(|service| service.slice_wait == SliceWait::Over),
            service: service.map(|service| service.to_service(key)),
            slices: slices.iter().map(|slice| slice.to_slice(key)).collect(),
        })
    }

    pub fn exports(&self) -> impl Iterator<Item = ServiceExport> {
        self.exports.iter().map(|(key, created_at)| ServiceExport { key: key.clone(), created_at: *created_at })
    }

    pub fn imports(&self) -> impl Iterator<Item = ServiceImport> {
        self.imports.iter().map(|(_, import)| (**import).clone())
    }

    /// Ends the grace period for missing slices of these services.
    pub fn end_slice_waits(&mut self, keys: &[ServiceKey]) {
        for key in keys {
            let entry_key = EntryKey::new(key);
            let mut decoded = self.entries.read(&entry_key);
            let Some(service) = &mut decoded.service else { continue };
            let SliceWait::Until(at) = service.slice_wait else { continue };
            service.slice_wait = SliceWait::Over;
            self.deadlines.remove(&(at, key.clone(), GraceTimer::Slices));
            let entry = PackedEntry::write(&entry_key, &decoded, &mut self.buffer);
            self.entries.put(&entry_key, entry);
        }
    }

    pub fn entries_with_service(&self) -> impl Iterator<Item = &PackedEntry> {
        paced(self.entries.iter()).filter(|entry| entry.has_service())
    }

    /// Returns the keys of the ServiceImports in no particular order.
    pub fn import_keys(&self) -> impl Iterator<Item = &ServiceKey> {
        self.imports.keys()
    }

    pub fn counts(&self) -> (usize, usize) {
        (self.service_count, self.slice_count)
    }

    pub fn entry(&self, key: &EntryKey) -> Option<&PackedEntry> {
        self.entries.get(key)
    }

    /// See [`EntryTable::hash`].
    pub fn hash(&self, key: &EntryKey) -> u64 {
        self.entries.hash(key)
    }

    /// See [`EntryTable::prefetch`].
    pub fn prefetch(&self, hash: u64) {
        self.entries.prefetch(hash);
    }

    pub fn next_deadline(&self) -> Option<Moment> {
        let grace_period = self.deadlines.first().map(|(at, _, _)| *at);
        grace_period.into_iter().chain(self.readiness_losses.next_deadline()).min()
    }

    /// Returns the number of services that count as ready because of a mass loss of readiness.
    pub fn held_readiness(&self) -> usize {
        self.readiness_losses.held_count()
    }

    pub fn held(&self, kind: ObjectKind) -> Option<(usize, Moment)> {
        match kind {
            ObjectKind::Service => self.service_losses.held(),
            ObjectKind::EndpointSlice => self.slice_losses.held(),
            ObjectKind::ServiceExport => self.exports.held(),
            ObjectKind::ServiceImport => self.imports.held(),
            ObjectKind::ServiceLoad
            | ObjectKind::ClusterLoad
            | ObjectKind::Lease
            | ObjectKind::HealthReport
            | ObjectKind::Directive => None,
        }
    }

    /// Removes new objects from `update` if its cluster would have more than `limit` objects of the kind. The
    /// stored ones stay, so that nobody can displace a service by creating others. Returns the exceeded limit.
    pub fn limit_objects(&mut self, update: &mut Update, limit: usize) -> Option<LimitExceeded> {
        let kind = update.kind();
        let is_exceeded = match update {
            Update::Apply(object) => self.count(kind) >= limit && !self.contains(object),
            Update::Delete(..) => false,
            Update::Reset { objects, keep, .. } => {
                self.is_cut[kind as usize] = false;
                let is_exceeded = objects.len() > limit && kind_is_stored(kind);
                if is_exceeded {
                    // The source may have cut the list, so objects that it lacks are not deleted.
                    let is_partial = objects.len() + keep.len() >= limit.saturating_mul(LIST_FACTOR);
                    let known = if is_partial {
                        keep.extend(self.object_keys(kind));
                        self.count(kind)
                    } else {
                        paced(objects.iter()).filter(|object| self.contains(object)).count()
                    };
                    let mut room = limit.saturating_sub(known);
                    objects.retain(|object| {
                        yield_if_due();
                        let is_known = self.contains(object);
                        let is_used = is_known || room > 0;
                        room -= usize::from(is_used && !is_known);
                        is_used
                    });
                }
                is_exceeded
            }
        };
        self.is_cut[kind as usize] |= is_exceeded;
        is_exceeded.then_some(LimitExceeded::Objects(kind))
    }

    /// Returns the limits because of which objects or endpoints are ignored since the last lists.
    pub fn exceeded_limits(&self) -> impl Iterator<Item = LimitExceeded> {
        let kinds = ObjectKind::ALL.into_iter().filter(|kind| self.is_cut[*kind as usize]);
        kinds.map(LimitExceeded::Objects).chain(self.cut_services.iter().cloned())
    }

    /// Returns the number of stored objects of a kind.
    fn count(&self, kind: ObjectKind) -> usize {
        match kind {
            ObjectKind::Service => self.service_count,
            ObjectKind::EndpointSlice => self.slice_count,
            ObjectKind::ServiceExport => self.exports.len(),
            ObjectKind::ServiceImport => self.imports.len(),
            ObjectKind::ServiceLoad
            | ObjectKind::ClusterLoad
            | ObjectKind::Lease
            | ObjectKind::HealthReport
            | ObjectKind::Directive => 0,
        }
    }

    /// Returns the keys of all stored objects of a kind.
    fn object_keys(&self, kind: ObjectKind) -> Vec<ObjectKey> {
        let key = |namespace: &str, name: &str| ObjectKey { namespace: namespace.into(), name: name.into() };
        let service_key = |service: &ServiceKey| key(service.namespace.as_str(), service.name.as_str());
        match kind {
            ObjectKind::Service => self.service_keys().map(|service| service_key(&service)).collect(),
            ObjectKind::EndpointSlice => {
                let mut keys = Vec::with_capacity(self.slice_count);
                for entry in paced(self.entries.iter()) {
                    let (namespace, _) = entry.labels();
                    keys.extend(entry.slices().map(|slice| key(text(namespace), text(slice.name))));
                }
                keys
            }
            ObjectKind::ServiceExport => self.exports.iter().map(|(service, _)| service_key(service)).collect(),
            ObjectKind::ServiceImport => self.imports.iter().map(|(service, _)| service_key(service)).collect(),
            ObjectKind::ServiceLoad
            | ObjectKind::ClusterLoad
            | ObjectKind::Lease
            | ObjectKind::HealthReport
            | ObjectKind::Directive => Vec::new(),
        }
    }

    /// Reports whether a version of the object is stored.
    fn contains(&self, object: &Object) -> bool {
        match object {
            Object::Service(service) => self.has_service(&service.key),
            Object::Slice(slice) => {
                self.owner(&SliceKey { namespace: slice.namespace.clone(), name: slice.name.clone() }).is_some()
            }
            Object::Export(export) => self.exports.get(&export.key).is_some(),
            Object::Import(import) => self.imports.get(&import.key).is_some(),
            Object::Load(_) | Object::Heartbeat(_) | Object::Report(_) | Object::Directive(..) => false,
        }
    }

    pub fn apply(&mut self, update: Update, now: Moment) -> ClusterChanges {
        let mut pending = self.begin_update(now);
        match update {
            Update::Apply(Object::Service(service)) => self.apply_service(&service, &mut pending),
            Update::Apply(Object::Slice(slice)) => self.apply_slice(slice, &mut pending),
            Update::Delete(ObjectKind::Service, key) => self.delete_service(&key, &mut pending),
            Update::Delete(ObjectKind::EndpointSlice, key) => self.delete_slice(&key, &mut pending),
            Update::Apply(Object::Export(ServiceExport { key, created_at })) => {
                if self.exports.put(key.clone(), created_at) {
                    pending.mark_changed(&key);
                }
            }
            Update::Apply(Object::Import(import)) => {
                let key = import.key.clone();
                if self.imports.put(key.clone(), Arc::new(import)) {
                    pending.mark_changed(&key);
                }
            }
            Update::Delete(ObjectKind::ServiceExport, key) => pending.mark_all_changed(self.exports.delete(&key, now)),
            Update::Delete(ObjectKind::ServiceImport, key) => pending.mark_all_changed(self.imports.delete(&key, now)),
            Update::Reset { kind: ObjectKind::ServiceExport, objects, keep } => {
                let objects = objects.into_iter().filter_map(export);
                pending.mark_all_changed(self.exports.reset(objects, &keep, now));
                self.listed[ObjectKind::ServiceExport as usize] = true;
            }
            Update::Reset { kind: ObjectKind::ServiceImport, objects, keep } => {
                let objects = objects.into_iter().filter_map(import);
                pending.mark_all_changed(self.imports.reset(objects, &keep, now));
                self.listed[ObjectKind::ServiceImport as usize] = true;
            }
            // Other modules store objects of these kinds.
            Update::Apply(Object::Load(_) | Object::Heartbeat(_) | Object::Report(_) | Object::Directive(..))
            | Update::Delete(
                ObjectKind::ServiceLoad
                | ObjectKind::ClusterLoad
                | ObjectKind::Lease
                | ObjectKind::HealthReport
                | ObjectKind::Directive,
                _,
            )
            | Update::Reset {
                kind:
                    ObjectKind::ServiceLoad
                    | ObjectKind::ClusterLoad
                    | ObjectKind::Lease
                    | ObjectKind::HealthReport
                    | ObjectKind::Directive,
                ..
            } => {}
            Update::Reset { kind: ObjectKind::Service, objects, keep } => {
                self.reset_services(objects, keep, &mut pending);
                self.listed[ObjectKind::Service as usize] = true;
            }
            Update::Reset { kind: ObjectKind::EndpointSlice, objects, keep } => {
                self.cut_services.clear();
                self.reset_slices(objects, keep, &mut pending);
                if !mem::replace(&mut self.listed[ObjectKind::EndpointSlice as usize], true) {
                    self.start_waiting(now);
                }
            }
        }
        let rules = self.readiness_rules();
        if pending.rules != rules {
            self.mark_services_without_slices(&mut pending);
        }
        let hold_changes = self.readiness_losses.update(now);
        self.apply_hold_changes(hold_changes, &mut pending);
        let mut readiness = Vec::new();
        let (first, others) = pending.previous_readiness;
        for (key, before) in first.into_iter().chain(others) {
            let entry = self.entries.get(&EntryKey::new(&key));
            let now = entry.map(|entry| entry.readiness(self.rules_for(&key, rules))).unwrap_or_default();
            // The readiness of single ports changes the records, not only their state.
            if now.unready_ports != before.unready_ports {
                pending.changed.push(key);
            } else if now.ready != before.ready {
                readiness.push((key, now.ready));
            }
            yield_if_due();
        }
        let services = sorted_unique(pending.changed);
        readiness.retain(|(key, _)| services.binary_search(key).is_err());
        sort_paced(&mut readiness, Ord::cmp);
        ClusterChanges { services, readiness, limit_exceeded: pending.limit_exceeded }
    }

    pub fn tick(&mut self, now: Moment) -> Vec<ServiceKey> {
        let mut pending = self.begin_update(now);
        while self.deadlines.first().is_some_and(|(at, _, _)| *at <= now) {
            let (_, key, timer) = self.deadlines.pop_first().expect("the loop condition found a deadline");
            let entry_key = EntryKey::new(&key);
            let mut decoded = self.entries.read(&entry_key);
            let service = decoded.service.as_mut().expect("removing a Service removes its deadlines");
            match timer {
                GraceTimer::Slices => {
                    service.slice_wait = SliceWait::Over;
                    if !pending.rules.without_slices {
                        pending.mark_changed(&key);
                    }
                }
                GraceTimer::Ingress => {
                    service.ingress = PackedAddresses::default();
                    service.hostnames = PackedHostnames::default();
                    service.ingress_until = None;
                    pending.mark_changed(&key);
                }
            }
            let entry = PackedEntry::write(&entry_key, &decoded, &mut self.buffer);
            self.entries.put(&entry_key, entry);
            yield_if_due();
        }
        let HoldChanges { held, released } = self.readiness_losses.update(now);
        pending.mark_all_changed(held.into_iter().chain(released));
        self.service_losses.expire(now);
        self.slice_losses.expire(now);
        self.exports.expire(now);
        self.imports.expire(now);
        sorted_unique(pending.changed)
    }

    fn begin_update(&self, now: Moment) -> PendingUpdate {
        let rules = self.readiness_rules();
        let (changed, previous_readiness) = (Vec::new(), (None, HashMap::default()));
        let (had_slices, visible) = (self.slice_count > 0, self.is_synced());
        PendingUpdate {
            now,
            rules,
            had_slices,
            visible,
            changed,
            previous_readiness,
            limit_exceeded: None,
            deferred: None,
        }
    }

    /// Returns the rules for Services with missing slices or slice ports. In manifests, no controller creates
    /// them, so their absence means nothing.
    pub fn readiness_rules(&self) -> ReadinessRules {
        match self.policy.slices {
            SlicePolicy::Expected => ReadinessRules {
                without_slices: false,
                without_selector: false,
                without_ports: false,
                unready_endpoints: false,
            },
            SlicePolicy::Optional => ReadinessRules {
                without_slices: self.slice_count == 0,
                without_selector: true,
                without_ports: true,
                unready_endpoints: false,
            },
        }
    }

    /// Returns the rules for one service, which differ from `rules` during a mass loss of readiness.
    pub fn rules_for(&self, key: &ServiceKey, rules: ReadinessRules) -> ReadinessRules {
        ReadinessRules { unready_endpoints: self.readiness_losses.is_held(key), ..rules }
    }

    /// Records the previous readiness of services that a mass loss of readiness holds or releases.
    fn apply_hold_changes(&self, changes: HoldChanges, pending: &mut PendingUpdate) {
        let HoldChanges { held, released } = changes;
        for (keys, unready_endpoints) in [(held, false), (released, true)] {
            for key in keys {
                let Some(entry) = self.entries.get(&EntryKey::new(&key)) else { continue };
                pending.was_ready(&key, entry.readiness(ReadinessRules { unready_endpoints, ..pending.rules }));
                if entry.is_headless() {
                    pending.mark_changed(&key);
                }
                yield_if_due();
            }
        }
    }

    /// Marks the services whose readiness changes because the cluster received its first slice or lost its
    /// last one. It checks every service, but only clusters with [`SlicePolicy::Optional`] need it.
    fn mark_services_without_slices(&self, pending: &mut PendingUpdate) {
        for entry in self.entries.iter() {
            if entry.read().service.is_some_and(|service| service.slice_wait == SliceWait::Over) {
                pending.mark_changed(&entry.service_key());
            }
        }
    }

    /// Starts the grace periods of services without slices after the first list of slices. Before that list,
    /// no slice counts as missing.
    fn start_waiting(&mut self, now: Moment) {
        let without: Vec<ServiceKey> =
            self.entries.iter().filter(|entry| entry.read().lacks_slices()).map(PackedEntry::service_key).collect();
        for key in without {
            let entry_key = EntryKey::new(&key);
            let mut decoded = self.entries.read(&entry_key);
            update_slice_wait(&mut decoded, &key, true, true, now, &mut self.deadlines);
            let entry = PackedEntry::write(&entry_key, &decoded, &mut self.buffer);
            self.entries.put(&entry_key, entry);
        }
    }

    pub fn has_service(&self, key: &ServiceKey) -> bool {
        self.entries.get(&EntryKey::new(key)).is_some_and(PackedEntry::has_service)
    }

    fn apply_service(&mut self, service: &Service, pending: &mut PendingUpdate) {
        let key = &service.key;
        self.service_losses.mark_present(key);
        let entry_key = EntryKey::new(key);
        let packed = PackedObject::from_service(service);
        let mut decoded = self.entries.read(&entry_key);
        let received = packed.as_service();
        if decoded.service.as_ref().is_some_and(|old| old.equals(&received)) {
            return;
        }
        let was_ready = decoded.service.is_none() || decoded.readiness(self.rules_for(key, pending.rules)).ready;
        decoded.service = Some(match decoded.service.take() {
            None => {
                self.service_count += 1;
                received
            }
            Some(old) => replace_service(&old, received, key, pending.now, &mut self.deadlines),
        });
        let slices_listed = self.listed[ObjectKind::EndpointSlice as usize];
        update_slice_wait(&mut decoded, key, slices_listed, was_ready, pending.now, &mut self.deadlines);
        let entry = PackedEntry::write(&entry_key, &decoded, &mut self.buffer);
        self.entries.put(&entry_key, entry);
        pending.mark_changed(key);
    }

    fn delete_service(&mut self, key: &ObjectKey, pending: &mut PendingUpdate) {
        // Keys that are not valid labels are never stored.
        let Some(key) = service_key(key) else { return };
        if self.has_service(&key) && self.service_losses.allow_deletion(&key, self.service_count, pending.now) {
            self.remove_service(&key, pending);
        }
    }

    /// Removes the Service and ends its grace periods. Its slices stay until they are deleted themselves.
    fn remove_service(&mut self, key: &ServiceKey, pending: &mut PendingUpdate) {
        let entry_key = EntryKey::new(key);
        let Some(entry) = self.entries.get(&entry_key) else { return };
        let Some(service) = entry.service() else { return };
        if let SliceWait::Until(at) = service.slice_wait {
            self.deadlines.remove(&(at, key.clone(), GraceTimer::Slices));
        }
        if let Some(at) = service.ingress_until {
            self.deadlines.remove(&(at, key.clone(), GraceTimer::Ingress));
        }
        let entry = entry.without_service(&mut self.buffer);
        self.entries.put(&entry_key, entry);
        self.service_count -= 1;
        pending.mark_changed(key);
    }

    fn reset_services(&mut self, objects: Vec<Object>, keep: Vec<ObjectKey>, pending: &mut PendingUpdate) {
        let services = objects.into_iter().filter_map(|object| match object {
            Object::Service(service) => Some(service),
            _ => None,
        });
        let services = sort_keep_last(services.collect(), |a, b| a.key.cmp(&b.key));
        let missing = if self.service_count == 0 {
            Vec::new()
        } else {
            let mut listed: HashSet<(&[u8], &[u8]), FixedState> = paced(&services)
                .map(|service| (service.key.namespace.as_bytes(), service.key.name.as_bytes()))
                .collect();
            listed.extend(keep.iter().map(|key| (key.namespace.as_bytes(), key.name.as_bytes())));
            let entries = self.entries_with_service().filter(|entry| !listed.contains(&entry.labels()));
            // Reserved at once: growing would copy the whole list without a pause.
            let mut missing = Vec::with_capacity(self.service_count);
            missing.extend(entries.map(|entry| KeyedEntry::new(0, entry)));
            sort_by_key(&mut missing);
            paced(&missing).map(KeyedEntry::service_key).collect()
        };
        let gone = self.service_losses.allow_missing(missing, self.service_count, pending.now);
        pending.changed.reserve(services.len() + gone.len());
        let key = |service: &Service| EntryKey::new(&service.key);
        self.apply_all(services, key, |cluster, service| cluster.apply_service(&service, pending));
        self.apply_all(gone, EntryKey::new, |cluster, key| cluster.remove_service(&key, pending));
    }

    /// Calls `apply` for each object of a list and prefetches the entries of the next ones.
    fn apply_all<T>(
        &mut self,
        objects: Vec<T>,
        key: impl Fn(&T) -> EntryKey,
        mut apply: impl FnMut(&mut ClusterObjects, T),
    ) {
        self.entries.reserve(objects.len().saturating_sub(self.entries.len()));
        let (mut objects, mut hashes) = (objects.into_iter(), Vec::new());
        while !objects.as_slice().is_empty() {
            let next = objects.as_slice().iter().take(PREFETCH_BATCH);
            hashes.clear();
            hashes.extend(next.map(|object| self.entries.hash(&key(object))));
            hashes.iter().for_each(|hash| self.entries.prefetch(*hash));
            objects.by_ref().take(PREFETCH_BATCH).for_each(|object| apply(self, object));
            yield_if_due();
        }
    }

    /// Returns the name of the service that a stored slice belongs to.
    fn owner<'a>(&'a self, key: &'a SliceKey) -> Option<&'a str> {
        if let Some(owner) = self.irregular_slices.get(key) {
            return Some(owner.as_str());
        }
        let service = service_of_slice_name(&key.name)?;
        let entry = self.entries.get(&EntryKey::from_bytes(key.namespace.as_bytes(), service.as_bytes())?)?;
        (!entry.slice_range(&key.name).is_empty()).then_some(service)
    }

    fn apply_slice(&mut self, slice: EndpointSlice, pending: &mut PendingUpdate) {
        let entry_key = EntryKey::from_labels(&slice.namespace, &slice.service);
        let mut entry = self.entries.get(&entry_key);
        if let Some(deferred) = &mut pending.deferred
            && entry.is_some_and(PackedEntry::is_large)
        {
            return deferred.push(slice);
        }
        let mut packed = PackedObject::from_slice(&slice);
        let EndpointSlice { namespace, name, service, mut endpoints, ports } = slice;
        let key = SliceKey { namespace, name };
        self.slice_losses.mark_present(&key);
        let range = entry.map(|entry| entry.slice_range(&key.name)).unwrap_or_default();
        if range.is_empty() && entry.is_some_and(PackedEntry::is_full) {
            // The slice may have belonged to another service.
            let owner = ServiceKey { namespace: key.namespace.clone(), name: service };
            self.remove_slices(vec![key], pending);
            return self.record_cut(LimitExceeded::Slices(owner), pending);
        }
        if let Some(room) = room_for_endpoints(entry, &packed.as_slice(), self.max_endpoints) {
            // The first endpoints are used. If the slice was ignored, its old endpoints would stay in use.
            endpoints.truncate(room);
            let (namespace, name, service) = (key.namespace.clone(), key.name.clone(), service.clone());
            let owner = ServiceKey { namespace: namespace.clone(), name: service.clone() };
            packed = PackedObject::from_slice(&EndpointSlice { namespace, name, service, endpoints, ports });
            self.record_cut(LimitExceeded::Endpoints(owner), pending);
            entry = self.entries.get(&entry_key);
        }
        if range.is_empty() {
            // The first list can contain a million slices, which are all new and need no search for a previous service.
            if pending.had_slices {
                self.remove_slices(vec![key.clone()], pending);
            }
            self.slice_count += 1;
            self.record_irregular_name(&key, &service);
            entry = self.entries.get(&entry_key);
        }
        let owner = ServiceKey { namespace: key.namespace, name: service };
        let Some(entry) = entry.filter(|entry| !entry.is_missing_slices()) else {
            return self.edit_slices(&owner, SliceChange::Put(vec![packed.as_slice()]), pending);
        };
        // The usual case: the service has other slices, so no grace period ends and only this slice changes.
        if entry.contains_slice(&range, &packed) {
            return;
        }
        pending.was_ready(&owner, entry.readiness(self.rules_for(&owner, pending.rules)));
        if entry.is_headless() {
            pending.mark_changed(&owner);
        }
        let state = entry.endpoint_state();
        let entry = entry.with_slice(range, &packed, &mut self.buffer);
        self.readiness_losses.record(&owner, state, entry.endpoint_state(), pending.visible, pending.now);
        self.entries.put(&entry_key, Some(entry));
    }

    /// Records a limit because of which a slice or its endpoints are ignored.
    fn record_cut(&mut self, limit: LimitExceeded, pending: &mut PendingUpdate) {
        if self.cut_services.len() < MAX_CUT_SERVICES {
            self.cut_services.insert(limit.clone());
        }
        pending.limit_exceeded = Some(limit);
    }

    fn record_irregular_name(&mut self, key: &SliceKey, owner: &Label) {
        if service_of_slice_name(&key.name) != Some(owner.as_str()) {
            self.irregular_slices.insert(key.clone(), owner.clone());
        }
    }

    fn delete_slice(&mut self, key: &ObjectKey, pending: &mut PendingUpdate) {
        let Some(key) = slice_key(key) else { return };
        if self.owner(&key).is_some() && self.slice_losses.allow_deletion(&key, self.slice_count, pending.now) {
            self.remove_slices(vec![key], pending);
        }
    }

    fn reset_slices(&mut self, objects: Vec<Object>, keep: Vec<ObjectKey>, pending: &mut PendingUpdate) {
        let slices = objects.into_iter().filter_map(|object| match object {
            Object::Slice(slice) => Some(slice),
            _ => None,
        });
        let slices = sort_keep_last(slices.collect(), |a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
        let missing = if self.slice_count == 0 {
            Vec::new()
        } else {
            let mut listed: HashSet<(&[u8], &[u8]), FixedState> =
                paced(&slices).map(|slice| (slice.namespace.as_bytes(), slice.name.as_bytes())).collect();
            listed.extend(keep.iter().map(|key| (key.namespace.as_bytes(), key.name.as_bytes())));
            self.slices_missing_in(&listed)
        };
        let gone = self.slice_losses.allow_missing(missing, self.slice_count, pending.now);
        let key = |slice: &EndpointSlice| EntryKey::from_labels(&slice.namespace, &slice.service);
        pending.deferred = Some(Vec::new());
        self.apply_all(slices, key, |cluster, slice| cluster.apply_slice(slice, pending));
        self.apply_deferred(pending);
        self.remove_slices(gone, pending);
    }

    /// Returns the stored slices that a new list does not contain, in ascending order.
    fn slices_missing_in(&self, listed: &HashSet<(&[u8], &[u8]), FixedState>) -> Vec<SliceKey> {
        let mut missing = Vec::new();
        for entry in paced(self.entries.iter()) {
            let (namespace, _) = entry.labels();
            for slice in entry.read().slices {
                if !listed.contains(&(namespace, slice.name)) {
                    missing.push(SliceKey { namespace: Label::from_valid(namespace), name: text(slice.name).into() });
                }
            }
        }
        sort_paced(&mut missing, Ord::cmp);
        missing
    }

    /// Changes the slices of one service. If the service is not headless, answers only depend on its
    /// readiness. It is compared at the end of the update, so that most pod changes need no new answers.
    fn edit_slices(&mut self, key: &ServiceKey, change: SliceChange<'_>, pending: &mut PendingUpdate) {
        let entry_key = EntryKey::new(key);
        let mut decoded = self.entries.read(&entry_key);
        let readiness = decoded.readiness(self.rules_for(key, pending.rules));
        let state = decoded.endpoint_state();
        match change {
            SliceChange::Put(slices) => {
                let mut changed = false;
                let mut new = Vec::new();
                for slice in slices {
                    match decoded.position(slice.name) {
                        Ok(at) if decoded.slices[at] == slice => {}
                        Ok(at) => (decoded.slices[at], changed) = (slice, true),
                        Err(_) => new.push(slice),
                    }
                }
                if !changed && new.is_empty() {
                    return;
                }
                decoded.slices.extend(new);
                decoded.slices.sort_unstable_by_key(|slice| slice.name);
            }
            SliceChange::Remove(names) => decoded.slices.retain(|slice| names.binary_search(&slice.name).is_err()),
        }
        let was_ready = pending.was_ready(key, readiness);
        let slices_listed = self.listed[ObjectKind::EndpointSlice as usize];
        update_slice_wait(&mut decoded, key, slices_listed, was_ready, pending.now, &mut self.deadlines);
        if decoded.is_headless() {
            pending.mark_changed(key);
        }
        self.readiness_losses.record(key, state, decoded.endpoint_state(), pending.visible, pending.now);
        let entry = PackedEntry::write(&entry_key, &decoded, &mut self.buffer);
        self.entries.put(&entry_key, entry);
    }
}

/// Reports whether the index stores objects of this kind. Other modules store the rest, with their own limits.
fn kind_is_stored(kind: ObjectKind) -> bool {
    !kind.is_load() && !kind.is_vote() && kind != ObjectKind::Directive
}

/// Returns the number of endpoints that `slice` may have, or `None` if it has no more than that. The other
/// slices of its service and this one may have `limit` endpoints together.
fn room_for_endpoints(entry: Option<&PackedEntry>, slice: &StoredSlice<'_>, limit: usize) -> Option<usize> {
    let others = || entry.into_iter().flat_map(PackedEntry::slices).filter(|other| other.name != slice.name);
    // The upper bound is nearly always sufficient and does not decode any endpoint.
    if others().map(|slice| slice.endpoints.max_count()).sum::<usize>() + slice.endpoints.max_count() <= limit {
        return None;
    }
    let room = limit.saturating_sub(others().map(|slice| slice.endpoints.iter().count()).sum());
    (slice.endpoints.iter().count() > room).then_some(room)
}

/// Change of one service's EndpointSlices.
enum SliceChange<'a> {
    /// Adds or replaces these slices.
    Put(Vec<StoredSlice<'a>>),
    /// Removes the slices with these names, which are sorted.
    Remove(Vec<&'a [u8]>),
}

/// Updates `slice_wait` and its deadline after a change of the selector or the slices.
///
/// A ready Service that now has a selector but no slice stays ready for [`SLICE_GRACE`], because controllers
/// replace slices. This concerns new Services, deleted last slices and added selectors. A Service that was
/// not ready does not become ready by losing a slice. A new Service counts as previously ready.
fn update_slice_wait(
    decoded: &mut DecodedEntry<'_>,
    key: &ServiceKey,
    slices_listed: bool,
    was_ready: bool,
    now: Moment,
    deadlines: &mut BTreeSet<(Moment, ServiceKey, GraceTimer)>,
) {
    let lacks_slices = slices_listed && decoded.lacks_slices();
    let Some(service) = &mut decoded.service else { return };
    match (service.slice_wait, lacks_slices) {
        (SliceWait::NotNeeded, false) | (SliceWait::Until(_) | SliceWait::Over, true) => {}
        (SliceWait::NotNeeded, true) if was_ready => {
            let until = now + SLICE_GRACE;
            service.slice_wait = SliceWait::Until(until);
            deadlines.insert((until, key.clone(), GraceTimer::Slices));
        }
        (SliceWait::NotNeeded, true) => service.slice_wait = SliceWait::Over,
        (SliceWait::Until(at), false) => {
            service.slice_wait = SliceWait::NotNeeded;
            deadlines.remove(&(at, key.clone(), GraceTimer::Slices));
        }
        (SliceWait::Over, false) => service.slice_wait = SliceWait::NotNeeded,
    }
}

/// Returns the new version of a Service. If a LoadBalancer loses its ingress, the last addresses stay for
/// [`INGRESS_GRACE`] from the first version without ingress.
fn replace_service<'a>(
    old: &StoredService<'a>,
    new: StoredService<'a>,
    key: &ServiceKey,
    now: Moment,
    deadlines: &mut BTreeSet<(Moment, ServiceKey, GraceTimer)>,
) -> StoredService<'a> {
    let mut new = StoredService { slice_wait: old.slice_wait, ..new };
    let both_load_balancers = [old.exposure, new.exposure] == [Exposure::LoadBalancer; 2];
    let is_empty = |service: &StoredService<'_>| service.ingress.is_empty() && service.hostnames.is_empty();
    if both_load_balancers && is_empty(&new) && !is_empty(old) {
        (new.ingress, new.hostnames) = (old.ingress, old.hostnames);
        let until = old.ingress_until.unwrap_or(now + INGRESS_GRACE);
        new.ingress_until = Some(until);
        deadlines.insert((until, key.clone(), GraceTimer::Ingress));
    } else if let Some(until) = old.ingress_until {
        deadlines.remove(&(until, key.clone(), GraceTimer::Ingress));
    }
    new
}

/// Returns the service name that Kubernetes used to generate a slice's name: `orders-x7k2p` belongs to
/// `orders`. This avoids a map from a million slices to their services; slices with other names are in
/// [`ClusterObjects::irregular_slices`].
fn service_of_slice_name(slice: &str) -> Option<&str> {
    slice.rsplit_once('-').map(|(service, _)| service)
}

pub(super) fn service_key(key: &ObjectKey) -> Option<ServiceKey> {
    Some(ServiceKey { namespace: Label::parse(&key.namespace).ok()?, name: Label::parse(&key.name).ok()? })
}

fn export(object: Object) -> Option<(ServiceKey, u64)> {
    match object {
        Object::Export(ServiceExport { key, created_at }) => Some((key, created_at)),
        _ => None,
    }
}

fn import(object: Object) -> Option<(ServiceKey, Arc<ServiceImport>)> {
    match object {
        Object::Import(import) => Some((import.key.clone(), Arc::new(import))),
        _ => None,
    }
}

fn slice_key(key: &ObjectKey) -> Option<SliceKey> {
    Some(SliceKey { namespace: Label::parse(&key.namespace).ok()?, name: key.name.clone() })
}

/// Sorts the objects. If a list contains an object twice, only the last state of the object remains.
fn sort_keep_last<T>(mut objects: Vec<T>, order: impl Fn(&T, &T) -> Ordering) -> Vec<T> {
    // An API server returns lists in this order.
    if objects.is_sorted_by(|a, b| order(a, b).is_lt()) {
        return objects;
    }
    // The sort is stable, so the last of several equal objects is first after the reversal.
    objects.reverse();
    objects.sort_by(&order);
    objects.dedup_by(|later, first| order(later, first).is_eq());
    objects
}
