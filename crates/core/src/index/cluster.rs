//! Kubernetes objects of one cluster, and the services that change when these objects are updated.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::num::NonZeroU16;
use std::sync::Arc;

use bumpalo::Bump;
use foldhash::quality::FixedState;

use super::backend::build_backend;
use super::grace::{GracePeriods, SLICE_GRACE};
use super::hosts::{HostObjects, is_address_in_use, is_unexposed};
use super::journal::Journal;
use super::kind::{IndexedKind, ObjectKind};
use super::losses::LossGuard;
use super::mcs_objects::McsObjects;
use super::object::{LIST_FACTOR, Object, ObjectKey, Update};
use super::packed::{EntryKey, EntryTable, KeyedEntry, PREFETCH_BATCH, PackedEntry, sort_by_key};
use super::readiness_losses::{HoldChanges, ReadinessLosses};
use super::stored::{PackedList, PortState, ReadinessRules, StoredEntry, StoredService, StoredSlice, new_arena};
use crate::model::{
    BackendPort, ClusterBackend, ClusterId, Endpoint, EndpointSlice, Exposure, FederatedKey, Label, Moment, Readiness,
    Service, ServiceExport, ServiceImport, ServiceKey,
};
use crate::pacing::{paced, sort_paced, sorted_unique_paced, yield_if_due};

/// Maximum number of EndpointSlices of one service in a cluster. Kubernetes creates 200 slices for 20,000 endpoints,
/// and twice as many for two address families.
pub const MAX_SLICES: usize = 1_000;
/// Maximum number of services that are remembered for reporting, because they exceed the limit of endpoints or slices.
const MAX_CUT_SERVICES: usize = 100;

/// Kubernetes objects of one cluster.
#[derive(Debug)]
pub(super) struct ClusterObjects {
    pub policy: ClusterPolicy,
    /// Maximum number of endpoints per service.
    pub max_endpoints: usize,
    /// True for each [`ObjectKind`] that has been listed.
    listed: [bool; ObjectKind::ALL.len()],
    /// Services and EndpointSlices.
    pub entries: EntryTable,
    /// Number of stored Services.
    service_count: usize,
    /// Number of stored EndpointSlices.
    slice_count: usize,
    /// Slices whose names do not reveal their service (see `service_of_slice_name`), with the name of the service.
    irregular_slices: BTreeMap<SliceKey, Label>,
    /// Services with a selector that still count as ready without slices, because their controller may not have
    /// created the slices yet.
    slice_waits: GracePeriods<ServiceKey>,
    /// LoadBalancer Services whose status has lost its addresses. They keep the last ones during a grace period.
    lost_addresses: GracePeriods<ServiceKey>,
    service_losses: LossGuard<ServiceKey>,
    slice_losses: LossGuard<SliceKey>,
    readiness_losses: ReadinessLosses,
    /// Creation times of the ServiceExports.
    pub exports: McsObjects<u64>,
    pub imports: McsObjects<Arc<ServiceImport>>,
    hosts: HostObjects,
    /// For each [`ObjectKind`]: true if the cluster has exceeded the object limit since that kind was last listed.
    is_cut: [bool; ObjectKind::ALL.len()],
    /// Services that exceeded the limit of endpoints or of slices since EndpointSlices were last listed.
    cut_services: BTreeSet<LimitExceeded>,
}

/// Namespace and name of each object in a list.
type ListedKeys<'a> = HashSet<(&'a [u8], &'a [u8]), FixedState>;

/// Objects of a cluster, with the cluster's id.
pub(super) type ClusterRef<'a> = (ClusterId, &'a ClusterObjects);

/// Construction and read access.
impl ClusterObjects {
    /// Returns an empty cluster. `seed` randomizes the hashes of its service keys.
    pub fn new(policy: ClusterPolicy, seed: u64) -> ClusterObjects {
        ClusterObjects {
            policy,
            max_endpoints: usize::MAX,
            listed: [false; ObjectKind::ALL.len()],
            entries: EntryTable::new(seed),
            service_count: 0,
            slice_count: 0,
            irregular_slices: BTreeMap::new(),
            slice_waits: GracePeriods::default(),
            lost_addresses: GracePeriods::default(),
            service_losses: LossGuard::new(),
            slice_losses: LossGuard::new(),
            readiness_losses: ReadinessLosses::default(),
            exports: McsObjects::new(seed),
            imports: McsObjects::new(seed),
            hosts: HostObjects::new(seed),
            is_cut: [false; ObjectKind::ALL.len()],
            cut_services: BTreeSet::new(),
        }
    }

    /// Reports whether each kind that the policy needs has been listed.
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
        if !policy.needs_hosts {
            self.hosts.clear();
        }
        self.hosts.journal = Journal::default();
        self.policy = policy;
    }

    pub fn hosts(&self) -> &HostObjects {
        &self.hosts
    }

    /// Returns whether the cluster has this Service with a ready endpoint for `port`; `None` stands for any port.
    pub fn port_state(&self, key: &ServiceKey, port: Option<&BackendPort>) -> PortState {
        self.entries.read(&EntryKey::new(key)).port_state(port, self.readiness_rules(key))
    }

    /// Reports whether a Service has fewer ready pods than its annotation `min-ready` requires.
    pub fn is_below_minimum(&self, key: &ServiceKey) -> bool {
        self.entries.read(&EntryKey::new(key)).is_below_minimum()
    }

    /// Reports whether a port of a Service has `appProtocol: grpc`.
    pub fn is_grpc_port(&self, key: &ServiceKey, port: NonZeroU16) -> bool {
        let Some(service) = self.entries.read(&EntryKey::new(key)).service else { return false };
        service.bindings.iter().any(|binding| binding.port == port && binding.scheme.as_str() == "grpc")
    }

    /// Reports whether a Service has its load balancer's addresses only because of a grace period.
    pub fn has_lost_addresses(&self, key: &ServiceKey) -> bool {
        self.lost_addresses.contains_key(key)
    }

    fn readiness(&self, key: &ServiceKey) -> Readiness {
        self.entries.read(&EntryKey::new(key)).readiness(self.readiness_rules(key))
    }

    /// Returns what this cluster contributes to a service (addresses, ports, readiness), ignoring any ServiceExport.
    pub fn backend(&self, id: ClusterId, key: &ServiceKey) -> Option<ClusterBackend> {
        build_backend(&mut Vec::new(), id, &self.entries.read(&EntryKey::new(key)), self.readiness_rules(key), None)
    }

    /// Returns the namespace and name of each stored Service, in no particular order.
    pub fn service_keys(&self) -> impl Iterator<Item = ServiceKey> {
        self.entries_with_service().map(PackedEntry::service_key)
    }

    /// Decodes the Service and the EndpointSlices of a key; `None` if the cluster has neither.
    pub fn service_objects(&self, key: &ServiceKey) -> Option<ServiceObjects> {
        let entry = self.entries.get(&EntryKey::new(key))?.read();
        Some(ServiceObjects {
            slices_overdue: entry.lacks_slices() && !self.awaits_slices(key),
            service: entry.service.as_ref().map(|service| Service {
                route: self.hosts.service_route(key).map(Box::new),
                ..service.to_service(key)
            }),
            slices: entry.slices.iter().map(|slice| slice.to_slice(key)).collect(),
        })
    }

    pub fn entries_with_service(&self) -> impl Iterator<Item = &PackedEntry> {
        paced(self.entries.iter()).filter(|entry| entry.has_service())
    }

    /// Returns the number of stored Services and that of stored EndpointSlices.
    pub fn counts(&self) -> (usize, usize) {
        (self.service_count, self.slice_count)
    }

    /// Returns when the next grace period ends. In a grace period, a service keeps its earlier readiness or addresses.
    pub fn next_deadline(&self) -> Option<Moment> {
        let ends = [self.slice_waits.next_end(), self.lost_addresses.next_end()];
        ends.into_iter().chain([self.readiness_losses.next_deadline(), self.hosts.next_deadline()]).flatten().min()
    }

    /// Returns the number of unready services that are kept ready, because most services became unready at once.
    pub fn held_readiness(&self) -> usize {
        self.readiness_losses.held_count()
    }

    /// Returns how many deletions of a kind are postponed as a mass deletion, and when to list again to confirm them.
    pub fn held(&self, kind: ObjectKind) -> Option<(usize, Moment)> {
        match kind.indexed()? {
            IndexedKind::Service => self.service_losses.held(),
            IndexedKind::EndpointSlice => self.slice_losses.held(),
            IndexedKind::ServiceExport => self.exports.held(),
            IndexedKind::ServiceImport => self.imports.held(),
            IndexedKind::Route(_) | IndexedKind::Gateway(_) | IndexedKind::Namespace => self.hosts.held(kind),
        }
    }

    /// Returns the size limits that caused objects or endpoints to be ignored since their kind was last listed.
    pub fn exceeded_limits(&self) -> impl Iterator<Item = LimitExceeded> {
        let kinds = ObjectKind::ALL.into_iter().filter(|kind| self.is_cut[*kind as usize]);
        kinds.map(LimitExceeded::Objects).chain(self.cut_services.iter().cloned())
    }

    /// Returns the number of stored objects of a kind.
    pub fn count(&self, kind: ObjectKind) -> usize {
        let Some(indexed) = kind.indexed() else { return 0 };
        match indexed {
            IndexedKind::Service => self.service_count,
            IndexedKind::EndpointSlice => self.slice_count,
            IndexedKind::ServiceExport => self.exports.len(),
            IndexedKind::ServiceImport => self.imports.len(),
            IndexedKind::Route(_) | IndexedKind::Gateway(_) | IndexedKind::Namespace => self.hosts.count(kind),
        }
    }

    /// Returns the keys of all stored objects of a kind.
    pub fn object_keys(&self, kind: ObjectKind) -> Vec<ObjectKey> {
        let Some(indexed) = kind.indexed() else { return Vec::new() };
        match indexed {
            IndexedKind::Service => self.service_keys().map(|service| ObjectKey::from(&service)).collect(),
            IndexedKind::EndpointSlice => {
                let mut keys = Vec::with_capacity(self.slice_count);
                for entry in paced(self.entries.iter()) {
                    let namespace = entry.service_key().namespace;
                    for slice in entry.read().slices.iter() {
                        keys.push(ObjectKey::new(&namespace, &slice.object_name()));
                    }
                }
                keys
            }
            IndexedKind::ServiceExport => self.exports.keys().map(ObjectKey::from).collect(),
            IndexedKind::ServiceImport => self.imports.keys().map(ObjectKey::from).collect(),
            IndexedKind::Route(_) | IndexedKind::Gateway(_) | IndexedKind::Namespace => self.hosts.keys(kind),
        }
    }

    /// Reports whether a version of the object is stored.
    fn contains(&self, object: &Object) -> bool {
        match object {
            Object::Service(service) => self.has_service(&service.key),
            Object::Slice(slice) => self.owner(&SliceKey::new(slice)).is_some(),
            Object::Export(export) => self.exports.get(&export.key).is_some(),
            Object::Import(import) => self.imports.get(&import.key).is_some(),
            Object::Route(_) | Object::Gateway(_) | Object::Namespace(_) => {
                self.hosts.contains(object.kind(), &object.key())
            }
            Object::Load(_) | Object::Ballot(_) | Object::Directive(..) | Object::AcmeUpdates(..) => false,
        }
    }

    pub fn has_service(&self, key: &ServiceKey) -> bool {
        self.entries.get(&EntryKey::new(key)).is_some_and(PackedEntry::has_service)
    }

    /// Returns the name of the service that a stored slice belongs to.
    fn owner(&self, key: &SliceKey) -> Option<Label> {
        if let Some(owner) = self.irregular_slices.get(key) {
            return Some(owner.clone());
        }
        let service = Label::parse(service_of_slice_name(&key.name)?).ok()?;
        let entry = self.entries.read(&EntryKey::from_labels(&key.namespace, &service));
        // The slices are sorted, so the search can end at the first name that is not lower.
        let found = entry.slices.iter().find(|slice| slice.name >= key.name.as_bytes())?;
        (found.name == key.name.as_bytes()).then_some(service)
    }

    /// Returns the rules that decide whether the service counts as ready without slices, ports or ready endpoints.
    pub fn readiness_rules(&self, key: &ServiceKey) -> ReadinessRules {
        self.rules_if(self.slice_count > 0, key)
    }

    /// Returns the rules that decide whether a service counts as ready. `has_slices` says whether the cluster has any
    /// EndpointSlice; callers can pass the value from before an update.
    fn rules_if(&self, has_slices: bool, key: &ServiceKey) -> ReadinessRules {
        // In manifests, no controller creates slices, so their absence means nothing.
        let is_optional = self.policy.slices == SlicePolicy::Optional;
        ReadinessRules {
            without_slices: (is_optional && !has_slices) || self.awaits_slices(key),
            without_selector: is_optional,
            unready_endpoints: self.readiness_losses.is_held(key),
        }
    }

    /// Reports whether a service's slices may still arrive: EndpointSlices are not listed yet, or its grace period runs.
    fn awaits_slices(&self, key: &ServiceKey) -> bool {
        !self.listed[ObjectKind::EndpointSlice as usize] || self.slice_waits.contains_key(key)
    }

    /// Returns the keys of the Services that have a selector but no EndpointSlice. It reads all entries.
    fn services_without_slices(&self) -> Vec<ServiceKey> {
        paced(self.entries.iter()).filter(|entry| entry.read().lacks_slices()).map(PackedEntry::service_key).collect()
    }
}

/// Updates of any kind.
impl ClusterObjects {
    /// Enforces the `limit` on the cluster's objects of one kind by dropping excess new objects from `update`. Stored
    /// objects stay, so that nobody can displace a service by creating others. Returns the limit if it was exceeded.
    pub fn limit_objects(&mut self, update: &mut Update, limit: usize) -> Option<LimitExceeded> {
        let kind = update.kind();
        let is_exceeded = match update {
            Update::Apply(object) => self.count(kind) >= limit && !self.contains(object),
            Update::Delete(..) => false,
            Update::Reset { objects, keep, .. } => {
                self.is_cut[kind as usize] = false;
                let is_exceeded = objects.len() > limit && kind.indexed().is_some();
                if is_exceeded {
                    self.shorten_list(kind, objects, keep, limit);
                }
                is_exceeded
            }
        };
        self.is_cut[kind as usize] |= is_exceeded;
        is_exceeded.then_some(LimitExceeded::Objects(kind))
    }

    /// Removes the new objects for which `limit` leaves no room from a complete list. See [`Update::Reset`] for
    /// `objects` and `keep`.
    fn shorten_list(&self, kind: ObjectKind, objects: &mut Vec<Object>, keep: &mut Vec<ObjectKey>, limit: usize) {
        // The source may have cut the list, so objects that it lacks are not deleted.
        let is_partial = objects.len() + keep.len() >= limit.saturating_mul(LIST_FACTOR);
        let staying = if is_partial {
            keep.extend(self.object_keys(kind));
            self.count(kind)
        } else {
            paced(objects.iter()).filter(|object| self.contains(object)).count()
        };
        let mut room = limit.saturating_sub(staying);
        objects.retain(|object| {
            yield_if_due();
            if self.contains(object) {
                return true;
            }
            let has_room = room > 0;
            room = room.saturating_sub(1);
            has_room
        });
    }

    /// Applies an update, and returns the services and host names that it changes.
    pub fn apply(&mut self, update: Update, now: Moment) -> ClusterChanges {
        let mut pending = self.begin_update(now);
        match update {
            Update::Apply(object) => self.put(object, &mut pending),
            Update::Delete(kind, key) => self.delete(kind, &key, &mut pending),
            Update::Reset { kind, objects, keep } => self.reset(kind, objects, keep, &mut pending),
        }
        if self.policy.slices == SlicePolicy::Optional && pending.had_slices != (self.slice_count > 0) {
            // The cluster received its first slice or lost its last one, which decides about these services.
            pending.mark_all_changed(self.services_without_slices().into_iter().filter(|key| !self.awaits_slices(key)));
        }
        let hold_changes = self.readiness_losses.update(now);
        self.apply_hold_changes(hold_changes, &mut pending);

        let mut readiness = Vec::new();
        for (key, before) in pending.previous_readiness.into_all() {
            let after = self.readiness(&key);
            // Only `ready` can be changed in the table without a compilation.
            let differs_otherwise = Readiness { ready: before.ready, ..after.clone() } != before;
            if differs_otherwise {
                pending.changed.push(key);
            } else if after.ready != before.ready {
                readiness.push((key, after.ready));
            }
            yield_if_due();
        }

        let services = sorted_unique_paced(pending.changed);
        readiness.retain(|(key, _)| services.binary_search(key).is_err());
        sort_paced(&mut readiness, Ord::cmp);
        let services = self.with_changed_hosts(services, &readiness);
        ClusterChanges { services, readiness, limit_exceeded: pending.limit_exceeded }
    }

    /// Appends to the sorted `services` the host names whose routes, Gateways or backend Services have changed.
    fn with_changed_hosts(&mut self, services: Vec<ServiceKey>, readiness: &[(ServiceKey, bool)]) -> Vec<FederatedKey> {
        let readiness_keys = readiness.iter().map(|(key, _)| key);
        self.hosts.journal.add_services(services.iter().chain(readiness_keys.clone()));

        let mut hosts = Vec::new();
        if self.is_synced() && self.hosts.has_routes() {
            for key in paced(&services).chain(readiness_keys) {
                // A changed Service can be the backend of routes, or the Service of a gateway.
                hosts.extend(self.hosts.names_of_service(key));
                let service = self.entries.read(&EntryKey::new(key)).service;
                for address in service.iter().flat_map(StoredService::assigned_addresses) {
                    self.hosts.mark_address_changed(address);
                }
                self.hosts.mark_gateways_of(key, service.as_ref().and_then(|service| service.gateway.as_deref()));
            }
        }
        for key in paced(self.hosts.changed_gateways.clone()) {
            let is_unexposed = is_unexposed(&key, self);
            self.hosts.set_unexposed(&key, is_unexposed);
        }
        hosts.extend(self.hosts.take_changed());
        // The names of an unsynced cluster are not visible. All of them are reported when it syncs.
        if !self.is_synced() {
            hosts.clear();
        }

        let mut keys: Vec<FederatedKey> = services.into_iter().map(FederatedKey::Service).collect();
        keys.extend(sorted_unique_paced(hosts).into_iter().map(FederatedKey::Host));
        keys
    }

    /// Returns and resets the cluster's part of [`IndexChanges::gateways`](super::IndexChanges::gateways).
    pub fn take_changed_gateways(&mut self) -> bool {
        let has_changed = std::mem::take(&mut self.hosts.has_changed_gateways);
        has_changed && self.is_synced()
    }

    fn begin_update(&self, now: Moment) -> PendingUpdate {
        PendingUpdate { now, had_slices: self.slice_count > 0, visible: self.is_synced(), ..PendingUpdate::default() }
    }

    /// Adds or replaces an object.
    fn put(&mut self, object: Object, pending: &mut PendingUpdate) {
        match object {
            Object::Service(service) => self.apply_service(&service, pending),
            Object::Slice(slice) => self.apply_slices(&[slice], pending),
            Object::Export(ServiceExport { key, created_at }) => {
                let is_changed = self.exports.put(key.clone(), created_at);
                if is_changed {
                    pending.mark_changed(&key);
                }
            }
            Object::Import(import) => {
                let key = import.key.clone();
                let is_changed = self.imports.put(key.clone(), Arc::new(import));
                if is_changed {
                    pending.mark_changed(&key);
                }
            }
            Object::Route(_) | Object::Gateway(_) | Object::Namespace(_) => self.hosts.put(object, pending.now),
            // Other modules store these objects.
            Object::Load(_) | Object::Ballot(_) | Object::Directive(..) | Object::AcmeUpdates(..) => {}
        }
    }

    fn delete(&mut self, kind: ObjectKind, key: &ObjectKey, pending: &mut PendingUpdate) {
        let Some(indexed) = kind.indexed() else { return };
        match indexed {
            IndexedKind::Service => self.delete_service(key, pending),
            IndexedKind::EndpointSlice => self.delete_slice(key, pending),
            IndexedKind::ServiceExport => pending.mark_all_changed(self.exports.delete(key, pending.now)),
            IndexedKind::ServiceImport => pending.mark_all_changed(self.imports.delete(key, pending.now)),
            IndexedKind::Route(_) | IndexedKind::Gateway(_) | IndexedKind::Namespace => {
                self.hosts.delete(kind, key, pending.now)
            }
        }
    }

    /// Applies a complete list, see [`Update::Reset`].
    fn reset(&mut self, kind: ObjectKind, objects: Vec<Object>, keep: Vec<ObjectKey>, pending: &mut PendingUpdate) {
        let Some(indexed) = kind.indexed() else { return };
        match indexed {
            IndexedKind::Service => self.reset_services(objects, keep, pending),
            IndexedKind::EndpointSlice => {
                self.cut_services.clear();
                self.reset_slices(objects, keep, pending);
                if !self.listed[kind as usize] {
                    // Before the first list of slices, no slice counts as missing.
                    for key in paced(self.services_without_slices()) {
                        self.slice_waits.insert(key, pending.now + SLICE_GRACE);
                    }
                }
            }
            IndexedKind::ServiceExport => {
                let objects = objects.into_iter().filter_map(into_export);
                pending.mark_all_changed(self.exports.reset(objects, &keep, pending.now));
            }
            IndexedKind::ServiceImport => {
                let objects = objects.into_iter().filter_map(into_import);
                pending.mark_all_changed(self.imports.reset(objects, &keep, pending.now));
            }
            IndexedKind::Route(_) | IndexedKind::Gateway(_) | IndexedKind::Namespace => {
                self.hosts.reset(kind, objects, keep, pending.now)
            }
        }
        self.listed[kind as usize] = true;
    }

    /// Saves in `pending` the previous readiness of each service in `changes`, so that the update can report what changed.
    /// These services enter or leave the protection that keeps services ready when most of them become unready at once.
    fn apply_hold_changes(&self, changes: HoldChanges, pending: &mut PendingUpdate) {
        let HoldChanges { held, released } = changes;
        for (keys, was_held) in [(held, false), (released, true)] {
            for key in keys {
                let entry = self.entries.read(&EntryKey::new(&key));
                let rules = ReadinessRules { unready_endpoints: was_held, ..self.rules_if(pending.had_slices, &key) };
                pending.save_readiness(&key, entry.readiness(rules));
                // The answers of a headless Service list its pods, which change even if its readiness does not.
                if entry.is_headless() {
                    pending.mark_changed(&key);
                }
                yield_if_due();
            }
        }
    }

    /// Calls `apply` for each of `objects`. `key` returns an object's key in `entries`, used to prefetch its table slot.
    fn apply_all<T>(
        &mut self,
        objects: Vec<T>,
        key: impl Fn(&T) -> EntryKey,
        mut apply: impl FnMut(&mut ClusterObjects, T),
    ) {
        self.entries.reserve(objects.len().saturating_sub(self.entries.len()));
        let mut objects = objects.into_iter();
        let mut hashes = Vec::new();
        while !objects.as_slice().is_empty() {
            let next = objects.as_slice().iter().take(PREFETCH_BATCH);
            hashes.clear();
            hashes.extend(next.map(|object| self.entries.hash(&key(object))));
            for hash in &hashes {
                self.entries.prefetch(*hash);
            }
            for object in objects.by_ref().take(PREFETCH_BATCH) {
                apply(self, object);
            }
            yield_if_due();
        }
    }
}

/// Updates of Services.
impl ClusterObjects {
    /// Adds or replaces a Service, and updates its grace periods and the indexes of gateways.
    fn apply_service(&mut self, service: &Service, pending: &mut PendingUpdate) {
        let key = &service.key;
        self.service_losses.mark_present(key);
        self.hosts.set_service_route(key, service.route.as_deref().filter(|_| self.policy.needs_hosts));
        let entry_key = EntryKey::new(key);
        let mut entry = self.entries.read(&entry_key);
        let arena = new_arena();
        let mut new = StoredService::new(service, &arena);

        // A LoadBalancer that loses its ingress keeps the last one for a grace period.
        let lost = entry.service.as_ref().filter(|old| {
            let stays_load_balancer = old.exposure == Exposure::LoadBalancer && new.exposure == Exposure::LoadBalancer;
            stays_load_balancer && old.has_ingress() && !new.has_ingress()
        });
        if let Some(old) = lost {
            new.ingress = old.ingress.clone();
            new.hostnames = old.hostnames.clone();
            new.replaced_status = old.replaced_status.clone();
            new.is_internal = old.is_internal;
        }
        if self.policy.needs_hosts {
            self.hosts.set_load_balancer(key, entry.service.as_ref(), Some(&new));
            let old_label = entry.service.as_ref().and_then(|old| old.gateway.as_deref());
            self.hosts.set_gateway_label(key, old_label, service.gateway.as_deref());
        }
        let is_grace_changed = self.lost_addresses.track_addresses(key, lost.is_some(), pending.now);
        if !is_grace_changed && entry.service.as_ref() == Some(&new) {
            return;
        }

        self.hosts.mark_gateways_of(key, service.gateway.as_deref());
        let is_new = entry.service.is_none();
        let was_ready = is_new || entry.readiness(self.rules_if(pending.had_slices, key)).ready;
        let may_wait = was_ready && !entry.lacks_slices();
        entry.service = Some(new);
        let lacks_slices = entry.lacks_slices();
        self.entries.put(&entry_key, PackedEntry::new(&entry_key, &entry, &arena));
        self.service_count += usize::from(is_new);
        self.update_slice_wait(key, lacks_slices, may_wait, pending.now);
        pending.mark_changed(key);
    }

    /// Deletes a Service. If it is part of a mass deletion, it stays until a later list confirms that it is gone.
    fn delete_service(&mut self, key: &ObjectKey, pending: &mut PendingUpdate) {
        let Some(key) = key.to_service_key().filter(|key| self.has_service(key)) else { return };
        if self.service_losses.allow_deletion(&key, self.service_count, pending.now) {
            self.remove_service(&key, pending);
        }
    }

    /// Removes the Service and ends its grace periods. Its slices stay until they are deleted themselves.
    fn remove_service(&mut self, key: &ServiceKey, pending: &mut PendingUpdate) {
        let entry_key = EntryKey::new(key);
        let mut entry = self.entries.read(&entry_key);
        let Some(old) = entry.service.take() else { return };
        self.hosts.set_load_balancer(key, Some(&old), None);
        self.hosts.set_gateway_label(key, old.gateway.as_deref(), None);
        self.hosts.mark_gateways_of(key, None);
        self.entries.put(&entry_key, PackedEntry::new(&entry_key, &entry, &new_arena()));
        self.slice_waits.remove(key);
        self.lost_addresses.remove(key);
        self.hosts.set_service_route(key, None);
        self.service_count -= 1;
        pending.mark_changed(key);
    }

    /// Applies a complete list of Services, see [`Update::Reset`].
    fn reset_services(&mut self, objects: Vec<Object>, keep: Vec<ObjectKey>, pending: &mut PendingUpdate) {
        let services = objects.into_iter().filter_map(|object| match object {
            Object::Service(service) => Some(service),
            _ => None,
        });
        let services = sort_keep_last(services.collect(), |a, b| a.key.cmp(&b.key));
        let missing = self.missing_services(&services, &keep);
        let gone = self.service_losses.allow_missing(missing, self.service_count, pending.now);

        pending.changed.reserve(services.len() + gone.len());
        self.apply_all(
            services,
            |service| EntryKey::new(&service.key),
            |cluster, service| cluster.apply_service(&service, pending),
        );
        self.apply_all(gone, EntryKey::new, |cluster, key| cluster.remove_service(&key, pending));
    }

    /// Returns the stored Services that are neither in a new list nor in `keep`, in ascending order.
    fn missing_services(&self, services: &[Service], keep: &[ObjectKey]) -> Vec<ServiceKey> {
        if self.service_count == 0 {
            return Vec::new();
        }
        let mut listed: ListedKeys<'_> =
            paced(services).map(|service| (service.key.namespace.as_bytes(), service.key.name.as_bytes())).collect();
        listed.extend(keep.iter().map(|key| (key.namespace.as_bytes(), key.name.as_bytes())));
        let entries = self.entries_with_service().filter(|entry| !listed.contains(&entry.labels()));
        // Reserved at once: growing would copy the whole list without a pause.
        let mut missing = Vec::with_capacity(self.service_count);
        missing.extend(entries.map(|entry| KeyedEntry::new(0, entry)));
        sort_by_key(&mut missing);
        paced(&missing).map(KeyedEntry::service_key).collect()
    }
}

/// Updates of EndpointSlices.
impl ClusterObjects {
    /// Adds or replaces slices of one service, which are sorted by name.
    fn apply_slices(&mut self, slices: &[EndpointSlice], pending: &mut PendingUpdate) {
        let Some(first) = slices.first() else { return };
        let owner = ServiceKey { namespace: first.namespace.clone(), name: first.service.clone() };
        let arena = new_arena();

        // The stored slices that stay count against the limits of slices and of endpoints.
        let is_known = arena.alloc_slice_fill_copy(slices.len(), false);
        let mut count = 0;
        let mut room = self.max_endpoints;
        for stored in self.entries.read(&EntryKey::new(&owner)).slices.iter() {
            count += 1;
            match slices.binary_search_by_key(&stored.name, |slice| slice.name.as_bytes()) {
                Ok(position) => is_known[position] = true,
                Err(_) => room = room.saturating_sub(stored.endpoint_count),
            }
        }

        // New slices may have belonged to other services. The first list, with up to a million slices, needs no search.
        if pending.had_slices {
            let new = slices.iter().zip(&*is_known).filter(|(_, is_known)| !**is_known);
            self.remove_slices(new.map(|(slice, _)| SliceKey::new(slice)), pending);
        }

        let mut accepted = bumpalo::collections::Vec::with_capacity_in(slices.len(), &arena);
        for (slice, is_known) in paced(slices).zip(is_known) {
            let key = SliceKey::new(slice);
            self.slice_losses.mark_present(&key);
            if !*is_known {
                if count >= MAX_SLICES {
                    self.record_cut(LimitExceeded::Slices(owner.clone()), pending);
                    continue;
                }
                count += 1;
                self.slice_count += 1;
                if service_of_slice_name(&key.name) != Some(owner.name.as_str()) {
                    self.irregular_slices.insert(key, owner.name.clone());
                }
            }
            // The first endpoints are used. If the slice was ignored, its old endpoints would stay in use.
            if slice.endpoints.len() > room {
                self.record_cut(LimitExceeded::Endpoints(owner.clone()), pending);
            }
            accepted.push(StoredSlice::new(slice, room, &arena));
            room = room.saturating_sub(slice.endpoints.len());
        }
        self.edit_slices(&owner, &accepted, &[], &arena, pending);
    }

    /// Records that a service has exceeded `limit`, so that some of its slices or endpoints are ignored.
    fn record_cut(&mut self, limit: LimitExceeded, pending: &mut PendingUpdate) {
        if self.cut_services.len() < MAX_CUT_SERVICES {
            self.cut_services.insert(limit.clone());
        }
        pending.limit_exceeded = Some(limit);
    }

    /// Deletes an EndpointSlice. If it is part of a mass deletion, it stays until a later list confirms that it is
    /// gone.
    fn delete_slice(&mut self, key: &ObjectKey, pending: &mut PendingUpdate) {
        let Some(key) = SliceKey::parse(key).filter(|key| self.owner(key).is_some()) else { return };
        if self.slice_losses.allow_deletion(&key, self.slice_count, pending.now) {
            self.remove_slices([key], pending);
        }
    }

    /// Removes the EndpointSlices with these keys. They are grouped by service, so that each service is updated once.
    fn remove_slices(&mut self, keys: impl IntoIterator<Item = SliceKey>, pending: &mut PendingUpdate) {
        let mut names: BTreeMap<ServiceKey, Vec<Arc<str>>> = BTreeMap::new();
        for key in keys {
            let Some(owner) = self.owner(&key) else { continue };
            self.irregular_slices.remove(&key);
            self.hosts.journal.add(ObjectKind::EndpointSlice, key.namespace.as_str(), &key.name);
            self.slice_count -= 1;
            names.entry(ServiceKey { namespace: key.namespace, name: owner }).or_default().push(key.name);
            yield_if_due();
        }
        for (owner, mut names) in names {
            names.sort_unstable();
            self.edit_slices(&owner, &[], &names, &new_arena(), pending);
            yield_if_due();
        }
    }

    /// Applies a complete list of EndpointSlices, see [`Update::Reset`].
    fn reset_slices(&mut self, objects: Vec<Object>, keep: Vec<ObjectKey>, pending: &mut PendingUpdate) {
        let slices = objects.into_iter().filter_map(|object| match object {
            Object::Slice(slice) => Some(slice),
            _ => None,
        });
        let mut slices = sort_keep_last(slices.collect(), |a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
        let missing = self.missing_slices(&slices, &keep);
        let gone = self.slice_losses.allow_missing(missing, self.slice_count, pending.now);

        // The slices of a service are applied together. Writing its entry again for each of thousands of slices would
        // take quadratic time and delay the updates of all clusters.
        sort_paced(&mut slices, |a, b| (&a.namespace, &a.service, &a.name).cmp(&(&b.namespace, &b.service, &b.name)));
        let mut group: Vec<EndpointSlice> = Vec::new();
        self.apply_all(
            slices,
            |slice| EntryKey::from_labels(&slice.namespace, &slice.service),
            |cluster, slice| {
                if group.last().is_some_and(|last| last.service != slice.service || last.namespace != slice.namespace) {
                    cluster.apply_slices(&group, pending);
                    group.clear();
                }
                group.push(slice);
            },
        );
        self.apply_slices(&group, pending);
        self.remove_slices(gone, pending);
    }

    /// Returns the stored slices that are neither in a new list nor in `keep`, in ascending order.
    fn missing_slices(&self, slices: &[EndpointSlice], keep: &[ObjectKey]) -> Vec<SliceKey> {
        if self.slice_count == 0 {
            return Vec::new();
        }
        let mut listed: ListedKeys<'_> =
            paced(slices).map(|slice| (slice.namespace.as_bytes(), slice.name.as_bytes())).collect();
        listed.extend(keep.iter().map(|key| (key.namespace.as_bytes(), key.name.as_bytes())));
        let mut missing = Vec::new();
        for entry in paced(self.entries.iter()) {
            let (namespace, _) = entry.labels();
            for slice in entry.read().slices.iter() {
                if !listed.contains(&(namespace, slice.name)) {
                    missing.push(SliceKey { namespace: Label::from_valid(namespace), name: slice.object_name() });
                }
            }
        }
        sort_paced(&mut missing, Ord::cmp);
        missing
    }

    /// Adds or replaces the slices `added` of one service, and removes those with the sorted names `removed`.
    ///
    /// A headless service is marked as changed, because its answers list pods. Any other service only counts as changed if
    /// its readiness differs at the end of the update.
    fn edit_slices(
        &mut self,
        key: &ServiceKey,
        added: &[StoredSlice<'_>],
        removed: &[Arc<str>],
        arena: &Bump,
        pending: &mut PendingUpdate,
    ) {
        let entry_key = EntryKey::new(key);
        let old = self.entries.read(&entry_key);
        let kept = old
            .slices
            .iter()
            .filter(|slice| removed.binary_search_by_key(&slice.name, |name| name.as_bytes()).is_err());
        let slices = added.iter().cloned().chain(kept);
        let mut slices = bumpalo::collections::Vec::from_iter_in(slices, arena);
        // The sort is stable, so an added slice comes before its old version and replaces it.
        slices.sort_by_key(|slice| slice.name);
        slices.dedup_by_key(|slice| slice.name);
        let slices = PackedList::new(slices, arena);
        if slices == old.slices {
            return;
        }

        let was_ready = pending.save_readiness(key, old.readiness(self.rules_if(pending.had_slices, key)));
        let old_state = old.endpoint_state();
        let may_wait = was_ready && !old.lacks_slices();
        let new = StoredEntry { service: old.service.clone(), slices };
        if new.is_headless() {
            pending.mark_changed(key);
        }
        self.readiness_losses.record(key, old_state, new.endpoint_state(), pending.visible, pending.now);
        let lacks_slices = new.lacks_slices();
        self.entries.put(&entry_key, PackedEntry::new(&entry_key, &new, arena));
        self.update_slice_wait(key, lacks_slices, may_wait, pending.now);
    }

    /// Removes the last endpoints of each service that has more than [`max_endpoints`](Self::max_endpoints).
    pub fn remove_excess_endpoints(&mut self, now: Moment) {
        let too_large = paced(self.entries.iter()).filter(|entry| entry.read().endpoint_count() > self.max_endpoints);
        let keys: Vec<ServiceKey> = too_large.map(PackedEntry::service_key).collect();
        let mut pending = self.begin_update(now);
        for key in keys {
            let Some(objects) = self.service_objects(&key) else { continue };
            // Applying the slices again cuts them to the limit.
            self.apply_slices(&objects.slices, &mut pending);
        }
    }
}

/// Grace periods.
impl ClusterObjects {
    /// Ends expired grace periods, in which services keep earlier readiness or addresses. Returns the changed names.
    pub fn tick(&mut self, now: Moment) -> Vec<FederatedKey> {
        let mut pending = self.begin_update(now);
        let overdue = self.slice_waits.remove_ended(now);
        pending.mark_all_changed(paced(overdue).filter(|key| !self.readiness_rules(key).without_slices));
        for key in paced(self.lost_addresses.remove_ended(now)) {
            self.remove_lost_addresses(&key);
            pending.mark_changed(&key);
        }
        let HoldChanges { held, released } = self.readiness_losses.update(now);
        pending.mark_all_changed(held.into_iter().chain(released));

        self.service_losses.expire(now);
        self.slice_losses.expire(now);
        self.exports.expire(now);
        self.imports.expire(now);
        for key in paced(self.hosts.tick(now)) {
            let is_in_use = is_address_in_use(&key, self);
            self.hosts.end_grace(&key, is_in_use, now);
        }
        self.with_changed_hosts(sorted_unique_paced(pending.changed), &[])
    }

    /// Removes the last known load balancer addresses of a Service whose grace period has ended.
    fn remove_lost_addresses(&mut self, key: &ServiceKey) {
        let entry_key = EntryKey::new(key);
        let mut entry = self.entries.read(&entry_key);
        let service = entry.service.as_mut().expect("removing a Service ends its grace periods");
        self.hosts.set_load_balancer(key, Some(service), None);
        service.ingress = PackedList::default();
        service.hostnames = PackedList::default();
        self.entries.put(&entry_key, PackedEntry::new(&entry_key, &entry, &new_arena()));
    }

    /// Starts or ends the grace period ([`SLICE_GRACE`]) in which a Service stays ready although it lacks EndpointSlices.
    ///
    /// The period starts only if `may_wait` is true: the Service is new, or was ready and lacked no slices before this
    /// change. Otherwise, an unready Service would become ready by losing its last slice.
    fn update_slice_wait(&mut self, key: &ServiceKey, lacks_slices: bool, may_wait: bool, now: Moment) {
        if !lacks_slices {
            self.slice_waits.remove(key);
        } else if may_wait && !self.awaits_slices(key) {
            self.slice_waits.insert(key.clone(), now + SLICE_GRACE);
        }
    }

    /// Stops waiting for the missing EndpointSlices of these services, so that they no longer count as ready.
    pub fn end_slice_waits(&mut self, keys: &[ServiceKey]) {
        for key in keys {
            self.slice_waits.remove(key);
        }
    }
}

/// Reduced copy for peers.
impl ClusterObjects {
    /// Returns the objects whose reduced form may have changed since the last call; `None`: all of them.
    pub fn take_changed_objects(&mut self) -> Option<Vec<(ObjectKind, ObjectKey)>> {
        let mut keys = sorted_unique_paced(self.hosts.journal.take()?);
        let services = keys.iter().filter(|(kind, _)| *kind == ObjectKind::Service);
        let services: Vec<ServiceKey> = services.filter_map(|(_, key)| key.to_service_key()).collect();
        // The journal has only the key of a changed service. That stands for all its objects.
        for service in paced(services) {
            keys.push((ObjectKind::ServiceExport, ObjectKey::from(&service)));
            keys.push((ObjectKind::ServiceImport, ObjectKey::from(&service)));
            for slice in self.entries.read(&EntryKey::new(&service)).slices.iter() {
                keys.push((ObjectKind::EndpointSlice, ObjectKey::new(&service.namespace, &slice.object_name())));
            }
        }
        Some(keys)
    }

    /// Returns an object as peers get it; `None` if it does not exist, or if no name needs it.
    pub fn reduced_object(&self, kind: ObjectKind, key: &ObjectKey) -> Option<Object> {
        Some(match kind.indexed()? {
            IndexedKind::Service => Object::Service(self.reduced_service(&key.to_service_key()?)?),
            IndexedKind::EndpointSlice => Object::Slice(self.reduced_slice(key)?),
            IndexedKind::ServiceExport => {
                let key = key.to_service_key()?;
                Object::Export(ServiceExport { created_at: *self.exports.get(&key)?, key })
            }
            IndexedKind::ServiceImport => {
                let import = self.imports.get(&key.to_service_key()?)?;
                Object::Import(ServiceImport::clone(import))
            }
            IndexedKind::Route(_) | IndexedKind::Gateway(_) | IndexedKind::Namespace => {
                self.hosts.current_object(kind, key)?
            }
        })
    }

    /// Reports whether a Service has DNS names of its own: it is exported, or its annotations claim a host name.
    fn has_name(&self, key: &ServiceKey, service: &StoredService<'_>) -> bool {
        service.exported || self.exports.get(key).is_some() || self.hosts.service_route(key).is_some()
    }

    /// Returns a Service with its readiness; `None` unless it has a name, or a route or gateway may depend on it.
    fn reduced_service(&self, key: &ServiceKey) -> Option<Service> {
        let entry = self.entries.read(&EntryKey::new(key));
        let stored = entry.service.as_ref()?;
        let may_be_gateway = stored.exposure == Exposure::LoadBalancer || stored.gateway.is_some();
        let is_needed =
            self.has_name(key, stored) || (self.policy.needs_hosts && (may_be_gateway || self.hosts.refers_to(key)));
        if !is_needed {
            return None;
        }
        let mut service = stored.to_service(key);
        service.route = self.hosts.service_route(key).map(Box::new);
        service.readiness = Some(Box::new(entry.report_readiness(self.readiness_rules(key))));
        // Each peer runs its own grace period, so it must see that the addresses are lost.
        if self.has_lost_addresses(key) {
            service.ingress.clear();
            service.hostnames.clear();
            service.replaced_status = None;
        }
        Some(service)
    }

    /// Returns a slice of a headless Service with the pods that are in its answers.
    fn reduced_slice(&self, key: &ObjectKey) -> Option<EndpointSlice> {
        let key = SliceKey::parse(key)?;
        let owner = ServiceKey { name: self.owner(&key)?, namespace: key.namespace };
        let entry = self.entries.read(&EntryKey::new(&owner));
        let service = entry.service.as_ref()?;
        if !service.is_headless() || !self.has_name(&owner, service) {
            return None;
        }
        let slice = entry.slices.iter().find(|slice| slice.name == key.name.as_bytes())?.to_slice(&owner);
        let is_held = self.readiness_losses.is_held(&owner);
        let pods = slice.endpoints.into_iter().filter(|pod| pod.ready || is_held);
        let endpoints = pods.map(|pod| Endpoint { ready: true, serving: true, terminating: false, ..pod }).collect();
        Some(EndpointSlice { endpoints, ..slice })
    }
}

/// Service and EndpointSlices that a cluster has for one service key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceObjects {
    /// Service object; `None`: the cluster has only EndpointSlices for the key.
    pub service: Option<Service>,
    /// True if the Service is not ready, because it has a selector but has had no EndpointSlice for too long.
    pub slices_overdue: bool,
    pub slices: Vec<EndpointSlice>,
}

/// Rule for the readiness of Services that have no EndpointSlice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SlicePolicy {
    /// Policy for API servers: a Service without EndpointSlices is not ready, because kube-proxy forwards nothing. A
    /// Service with a selector first gets 30 s, in which Kubernetes can create its slices.
    Expected,
    /// Policy for manifests: a Service without slices is ready if it has no selector, or if the whole cluster has no
    /// EndpointSlices.
    Optional,
}

/// Settings of a cluster that affect the interpretation of its objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterPolicy {
    pub slices: SlicePolicy,
    /// True if the cluster can have services. If false, syncing needs no list of Services or EndpointSlices.
    pub has_services: bool,
    /// True if a ServiceExport also publishes its Service as `SERVICE.NAMESPACE.ZONE`, not only in MCS zones.
    pub honor_service_exports: bool,
    /// True if the cluster is synced only after a list of ServiceExports.
    pub needs_exports: bool,
    /// True if the cluster is synced only after a list of ServiceImports.
    pub needs_imports: bool,
    /// True if the cluster is synced only after lists of routes, Gateways and Ingresses.
    pub needs_hosts: bool,
}

impl From<SlicePolicy> for ClusterPolicy {
    fn from(slices: SlicePolicy) -> ClusterPolicy {
        ClusterPolicy {
            slices,
            has_services: true,
            honor_service_exports: false,
            needs_exports: false,
            needs_imports: false,
            needs_hosts: false,
        }
    }
}

impl ClusterPolicy {
    /// Reports whether the objects of this kind must have been listed before the cluster counts as synced.
    #[inline]
    fn needs(self, kind: ObjectKind) -> bool {
        kind.indexed().is_some_and(|kind| match kind {
            IndexedKind::Service | IndexedKind::EndpointSlice => self.has_services,
            IndexedKind::ServiceExport => self.needs_exports,
            IndexedKind::ServiceImport => self.needs_imports,
            IndexedKind::Route(_) | IndexedKind::Gateway(_) | IndexedKind::Namespace => self.needs_hosts,
        })
    }
}

/// Size limit that a cluster has exceeded, so that an object or a part of it is ignored.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum LimitExceeded {
    /// The cluster has too many objects of this kind.
    Objects(ObjectKind),
    /// This service has too many endpoints in the cluster.
    Endpoints(ServiceKey),
    /// This service has more than [`MAX_SLICES`] EndpointSlices in the cluster.
    Slices(ServiceKey),
}

/// Namespace and name of an EndpointSlice.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SliceKey {
    namespace: Label,
    name: Arc<str>,
}

impl SliceKey {
    fn new(slice: &EndpointSlice) -> SliceKey {
        SliceKey { namespace: slice.namespace.clone(), name: slice.name.clone() }
    }

    /// Converts an object's key; `None` if the namespace is not a valid label, as no stored slice has such a key.
    fn parse(key: &ObjectKey) -> Option<SliceKey> {
        Some(SliceKey { namespace: Label::parse(&key.namespace).ok()?, name: key.name.clone() })
    }
}

/// State of one update of a cluster's objects while it is applied.
#[derive(Default)]
struct PendingUpdate {
    now: Moment,
    /// True if the cluster had any EndpointSlice before this update.
    had_slices: bool,
    /// True if the cluster is synced, so that its services are visible.
    visible: bool,
    changed: Vec<ServiceKey>,
    previous_readiness: PreviousReadiness,
    /// Size limit that this update exceeded last, so that an object or a part of it was ignored.
    limit_exceeded: Option<LimitExceeded>,
}

/// Readiness that each service with changed slices had before an update, to compare with its readiness afterwards.
#[derive(Default)]
struct PreviousReadiness {
    /// First service. It is stored outside the map, because most updates affect only one service.
    first: Option<(ServiceKey, Readiness)>,
    others: HashMap<ServiceKey, Readiness, FixedState>,
}

impl PreviousReadiness {
    /// Returns the saved readiness of a service. If there is none yet, it saves `readiness`.
    fn get_or_insert(&mut self, key: &ServiceKey, readiness: Readiness) -> &Readiness {
        let is_first = self.first.as_ref().is_none_or(|(first, _)| first == key);
        if is_first {
            let (_, saved) = self.first.get_or_insert_with(|| (key.clone(), readiness));
            saved
        } else {
            self.others.entry(key.clone()).or_insert(readiness)
        }
    }

    fn into_all(self) -> impl Iterator<Item = (ServiceKey, Readiness)> {
        self.first.into_iter().chain(self.others)
    }
}

/// Services that an update of a cluster's objects changed, and other results of the update.
pub(super) struct ClusterChanges {
    /// Changed services of a synced cluster. Those of which only the readiness changed are in `readiness` instead. See
    /// [`IndexChanges`](super::IndexChanges).
    pub services: Vec<FederatedKey>,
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
        for key in keys {
            self.mark_changed(&key);
        }
    }

    /// Saves `readiness` as the state of a service before this update, unless an earlier call has saved one. Reports
    /// whether the service was ready in that state.
    fn save_readiness(&mut self, key: &ServiceKey, readiness: Readiness) -> bool {
        // An unsynced cluster reports no changes, so nothing needs to be compared.
        if !self.visible {
            return readiness.ready;
        }
        self.previous_readiness.get_or_insert(key, readiness).ready
    }
}

/// Returns the service name that Kubernetes used to generate a slice's name: `orders-x7k2p` belongs to
/// `orders`. This avoids a map from a million slices to their services; slices with other names are in
/// [`ClusterObjects::irregular_slices`].
fn service_of_slice_name(slice: &str) -> Option<&str> {
    slice.rsplit_once('-').map(|(service, _)| service)
}

/// Returns the key and the creation time of a ServiceExport; `None` for other objects.
fn into_export(object: Object) -> Option<(ServiceKey, u64)> {
    match object {
        Object::Export(ServiceExport { key, created_at }) => Some((key, created_at)),
        _ => None,
    }
}

/// Returns a ServiceImport with its key; `None` for other objects.
fn into_import(object: Object) -> Option<(ServiceKey, Arc<ServiceImport>)> {
    match object {
        Object::Import(import) => Some((import.key.clone(), Arc::new(import))),
        _ => None,
    }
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
