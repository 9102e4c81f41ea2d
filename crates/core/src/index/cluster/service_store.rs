//! Services and EndpointSlices of one cluster.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::sync::Arc;

use bumpalo::Bump;

use super::limits::{LimitExceeded, MAX_SLICES, ServiceLimits};
use super::pending::PendingUpdate;
use super::policy::{ClusterPolicy, SlicePolicy};
use super::readiness::ReadinessTracker;
use super::slices::{SliceDirectory, SliceKey};
use crate::index::backend::build_backend;
use crate::index::grace::GracePeriods;
use crate::index::hosts::HostObjects;
use crate::index::journal::Journal;
use crate::index::kind::ObjectKind;
use crate::index::losses::LossGuard;
use crate::index::object::{ListedKeys, Object, ObjectKey};
use crate::index::packed::{EntryKey, EntryTable, KeyedEntry, PREFETCH_BATCH, PackedEntry, sort_by_key};
use crate::index::readiness_losses::HoldChanges;
use crate::index::stored::{PackedList, PortState, ReadinessRules, StoredEntry, StoredService, StoredSlice, new_arena};
use crate::model::{
    BackendPort, ClusterBackend, ClusterId, EndpointSlice, Exposure, Label, Moment, Readiness, Service, ServiceKey,
};
use crate::pacing::{paced, sort_paced, sorted_unique_paced, yield_if_due};

/// Services and EndpointSlices of one cluster. A Service and its slices share one entry, because its readiness needs
/// both.
#[derive(Debug)]
pub(in crate::index) struct ServiceStore {
    pub entries: EntryTable,
    /// Number of entries that have a Service.
    service_count: usize,
    /// Protection against mass deletions of Services.
    pub(super) service_losses: LossGuard<ServiceKey>,
    /// LoadBalancer Services whose status has lost its addresses. They keep the last ones during a grace period.
    lost_addresses: GracePeriods<ServiceKey>,
    pub(super) slices: SliceDirectory,
    pub(super) readiness: ReadinessTracker,
    pub limits: ServiceLimits,
    /// Copy of [`ClusterPolicy::needs_hosts`].
    needs_hosts: bool,
}

/// Construction and read access.
impl ServiceStore {
    /// Returns an empty store. `seed` randomizes the hashes of its service keys.
    pub(super) fn new(policy: ClusterPolicy, seed: u64) -> ServiceStore {
        ServiceStore {
            entries: EntryTable::new(seed),
            service_count: 0,
            service_losses: LossGuard::new(),
            lost_addresses: GracePeriods::default(),
            slices: SliceDirectory::new(),
            readiness: ReadinessTracker::new(policy.slices),
            limits: ServiceLimits::new(),
            needs_hosts: policy.needs_hosts,
        }
    }

    pub(super) fn set_policy(&mut self, policy: ClusterPolicy) {
        self.readiness.slice_policy = policy.slices;
        self.needs_hosts = policy.needs_hosts;
    }

    /// Decodes the Service and the EndpointSlices of a key. The result is empty if there are none.
    pub fn read(&self, key: &ServiceKey) -> StoredEntry<'_> {
        self.entries.read(&EntryKey::new(key))
    }

    pub fn service_count(&self) -> usize {
        self.service_count
    }

    pub fn slice_count(&self) -> usize {
        self.slices.count()
    }

    /// Returns the name of the service that a slice belongs to; `None` if the slice is not stored.
    pub(super) fn slice_owner(&self, key: &SliceKey) -> Option<Label> {
        self.slices.owner(key, &self.entries)
    }

    /// Returns the namespace and name of each stored EndpointSlice, in no particular order.
    pub fn slice_keys(&self) -> Vec<ObjectKey> {
        let mut keys = Vec::with_capacity(self.slices.count());
        for entry in paced(self.entries.iter()) {
            let namespace = entry.service_key().namespace;
            for slice in entry.read().slices.iter() {
                keys.push(ObjectKey::new(&namespace, &slice.object_name()));
            }
        }
        keys
    }

    pub fn has_service(&self, key: &ServiceKey) -> bool {
        self.entries.get(&EntryKey::new(key)).is_some_and(PackedEntry::has_service)
    }

    /// Returns the namespace and name of each stored Service, in no particular order.
    pub fn service_keys(&self) -> impl Iterator<Item = ServiceKey> {
        self.entries_with_service().map(PackedEntry::service_key)
    }

    pub fn entries_with_service(&self) -> impl Iterator<Item = &PackedEntry> {
        paced(self.entries.iter()).filter(|entry| entry.has_service())
    }

    /// Returns whether the cluster has this Service with a ready endpoint for `port`; `None` stands for any port.
    pub fn port_state(&self, key: &ServiceKey, port: Option<&BackendPort>) -> PortState {
        self.read(key).port_state(port, self.readiness_rules(key))
    }

    /// Reports whether a Service has fewer ready pods than its annotation `min-ready` requires.
    pub fn is_below_minimum(&self, key: &ServiceKey) -> bool {
        self.read(key).is_below_minimum()
    }

    /// Reports whether a port of a Service has `appProtocol: grpc`.
    pub fn is_grpc_port(&self, key: &ServiceKey, port: NonZeroU16) -> bool {
        let Some(service) = self.read(key).service else { return false };
        service.bindings.iter().any(|binding| binding.port == port && binding.scheme.as_str() == "grpc")
    }

    /// Reports whether a Service has its load balancer's addresses only because of a grace period.
    pub fn has_lost_addresses(&self, key: &ServiceKey) -> bool {
        self.lost_addresses.contains_key(key)
    }

    fn readiness(&self, key: &ServiceKey) -> Readiness {
        self.read(key).readiness(self.readiness_rules(key))
    }

    /// Returns what this cluster contributes to a service (addresses, ports, readiness), ignoring any ServiceExport.
    pub fn backend(&self, id: ClusterId, key: &ServiceKey) -> Option<ClusterBackend> {
        build_backend(&mut Vec::new(), id, &self.read(key), self.readiness_rules(key), None)
    }

    /// Returns the rules that decide whether the service counts as ready without slices, ports or ready endpoints.
    pub fn readiness_rules(&self, key: &ServiceKey) -> ReadinessRules {
        self.readiness.rules(self.slices.count() > 0, key)
    }

    /// Returns the keys of the Services that have a selector but no EndpointSlice. It reads all entries.
    fn services_without_slices(&self) -> Vec<ServiceKey> {
        paced(self.entries.iter()).filter(|entry| entry.read().lacks_slices()).map(PackedEntry::service_key).collect()
    }

    /// Returns the number of unready services that are kept ready, because most services became unready at once.
    pub fn held_readiness(&self) -> usize {
        self.readiness.losses.held_count()
    }

    /// Returns when the next grace period ends. In a grace period, a service keeps its earlier readiness or addresses.
    pub fn next_deadline(&self) -> Option<Moment> {
        [self.readiness.next_deadline(), self.lost_addresses.next_end()].into_iter().flatten().min()
    }
}

/// Steps that concern both kinds of objects.
impl ServiceStore {
    /// Completes an update after its objects were applied. Returns the services that need a new table entry, and those
    /// that only became ready or unready, each with its new readiness. Both lists are sorted.
    pub(super) fn finish_update(&mut self, mut pending: PendingUpdate) -> (Vec<ServiceKey>, Vec<(ServiceKey, bool)>) {
        if self.readiness.slice_policy == SlicePolicy::Optional && pending.had_slices != (self.slices.count() > 0) {
            // The cluster received its first slice or lost its last one, which decides about these services.
            pending.mark_all_changed(
                self.services_without_slices().into_iter().filter(|key| !self.readiness.awaits_slices(key)),
            );
        }
        let hold_changes = self.readiness.losses.update(pending.now);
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
        (services, readiness)
    }

    /// Ends the grace periods that have expired at `pending.now`, and marks their services as changed.
    pub(super) fn tick(&mut self, hosts: &mut HostObjects, pending: &mut PendingUpdate) {
        let now = pending.now;
        let overdue = self.readiness.end_expired_waits(now);
        pending.mark_all_changed(paced(overdue).filter(|key| !self.readiness_rules(key).without_slices));
        for key in paced(self.lost_addresses.remove_ended(now)) {
            self.remove_lost_addresses(&key, hosts);
            pending.mark_changed(&key);
        }
        let HoldChanges { held, released } = self.readiness.losses.update(now);
        pending.mark_all_changed(held.into_iter().chain(released));
        self.service_losses.expire(now);
        self.slices.losses.expire(now);
    }

    /// Saves in `pending` the previous readiness of each service in `changes`, so that the update can report what changed.
    /// These services enter or leave the protection that keeps services ready when most of them become unready at once.
    fn apply_hold_changes(&self, changes: HoldChanges, pending: &mut PendingUpdate) {
        let HoldChanges { held, released } = changes;
        for (keys, was_held) in [(held, false), (released, true)] {
            for key in keys {
                let entry = self.entries.read(&EntryKey::new(&key));
                let rules =
                    ReadinessRules { unready_endpoints: was_held, ..self.readiness.rules(pending.had_slices, &key) };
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
        mut apply: impl FnMut(&mut ServiceStore, T),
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

/// Updates of Services. They also update `hosts`, because a Service can claim host names or belong to a gateway.
impl ServiceStore {
    /// Adds or replaces a Service, and updates its grace periods and the indexes of gateways.
    pub(super) fn apply_service(&mut self, service: &Service, hosts: &mut HostObjects, pending: &mut PendingUpdate) {
        let key = &service.key;
        self.service_losses.mark_present(key);
        hosts.set_service_route(key, service.route.as_deref().filter(|_| self.needs_hosts));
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
        if self.needs_hosts {
            hosts.set_load_balancer(key, entry.service.as_ref(), Some(&new));
            let old_label = entry.service.as_ref().and_then(|old| old.gateway.as_deref());
            hosts.set_gateway_label(key, old_label, service.gateway.as_deref());
        }
        let is_grace_changed = self.lost_addresses.track_addresses(key, lost.is_some(), pending.now);
        if !is_grace_changed && entry.service.as_ref() == Some(&new) {
            return;
        }

        hosts.mark_gateways_of(key, service.gateway.as_deref());
        let is_new = entry.service.is_none();
        let was_ready = is_new || entry.readiness(self.readiness.rules(pending.had_slices, key)).ready;
        let may_wait = was_ready && !entry.lacks_slices();
        entry.service = Some(new);
        let lacks_slices = entry.lacks_slices();
        self.entries.put(&entry_key, PackedEntry::new(&entry_key, &entry, &arena));
        self.service_count += usize::from(is_new);
        self.readiness.update_slice_wait(key, lacks_slices, may_wait, pending.now);
        pending.mark_changed(key);
    }

    /// Deletes a Service. If it is part of a mass deletion, it stays until a later list confirms that it is gone.
    pub(super) fn delete_service(&mut self, key: &ObjectKey, hosts: &mut HostObjects, pending: &mut PendingUpdate) {
        let Some(key) = key.to_service_key().filter(|key| self.has_service(key)) else { return };
        if self.service_losses.allow_deletion(&key, self.service_count, pending.now) {
            self.remove_service(&key, hosts, pending);
        }
    }

    /// Removes the Service and ends its grace periods. Its slices stay until they are deleted themselves.
    fn remove_service(&mut self, key: &ServiceKey, hosts: &mut HostObjects, pending: &mut PendingUpdate) {
        let entry_key = EntryKey::new(key);
        let mut entry = self.entries.read(&entry_key);
        let Some(old) = entry.service.take() else { return };
        hosts.set_load_balancer(key, Some(&old), None);
        hosts.set_gateway_label(key, old.gateway.as_deref(), None);
        hosts.mark_gateways_of(key, None);
        self.entries.put(&entry_key, PackedEntry::new(&entry_key, &entry, &new_arena()));
        self.readiness.end_slice_wait(key);
        self.lost_addresses.remove(key);
        hosts.set_service_route(key, None);
        self.service_count -= 1;
        pending.mark_changed(key);
    }

    /// Applies a complete list of Services, see [`Update::Reset`](crate::index::Update::Reset).
    pub(super) fn reset_services(
        &mut self,
        objects: Vec<Object>,
        keep: Vec<ObjectKey>,
        hosts: &mut HostObjects,
        pending: &mut PendingUpdate,
    ) {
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
            |store, service| store.apply_service(&service, hosts, pending),
        );
        self.apply_all(gone, EntryKey::new, |store, key| store.remove_service(&key, hosts, pending));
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

    /// Removes the last known load balancer addresses of a Service whose grace period has ended.
    fn remove_lost_addresses(&mut self, key: &ServiceKey, hosts: &mut HostObjects) {
        let entry_key = EntryKey::new(key);
        let mut entry = self.entries.read(&entry_key);
        let service = entry.service.as_mut().expect("removing a Service ends its grace periods");
        hosts.set_load_balancer(key, Some(service), None);
        service.ingress = PackedList::default();
        service.hostnames = PackedList::default();
        self.entries.put(&entry_key, PackedEntry::new(&entry_key, &entry, &new_arena()));
    }
}

/// Updates of EndpointSlices. The `journal` records removed slices for peers.
impl ServiceStore {
    /// Adds or replaces slices of one service, which are sorted by name.
    pub(super) fn apply_slices(
        &mut self,
        slices: &[EndpointSlice],
        journal: &mut Journal,
        pending: &mut PendingUpdate,
    ) {
        let Some(first) = slices.first() else { return };
        let owner = ServiceKey { namespace: first.namespace.clone(), name: first.service.clone() };
        let arena = new_arena();

        // The stored slices that stay count against the limits of slices and of endpoints.
        let is_known = arena.alloc_slice_fill_copy(slices.len(), false);
        let mut count = 0;
        let mut room = self.limits.max_endpoints;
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
            self.remove_slices(new.map(|(slice, _)| SliceKey::new(slice)), journal, pending);
        }

        let mut accepted = bumpalo::collections::Vec::with_capacity_in(slices.len(), &arena);
        for (slice, is_known) in paced(slices).zip(is_known) {
            let key = SliceKey::new(slice);
            self.slices.losses.mark_present(&key);
            if !*is_known {
                if count >= MAX_SLICES {
                    self.record_cut(LimitExceeded::Slices(owner.clone()), pending);
                    continue;
                }
                count += 1;
                self.slices.add(key, &owner.name);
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
        self.limits.record(&limit);
        pending.limit_exceeded = Some(limit);
    }

    /// Deletes an EndpointSlice. If it is part of a mass deletion, it stays until a later list confirms that it is
    /// gone.
    pub(super) fn delete_slice(&mut self, key: &ObjectKey, journal: &mut Journal, pending: &mut PendingUpdate) {
        let Some(key) = SliceKey::parse(key).filter(|key| self.slice_owner(key).is_some()) else { return };
        if self.slices.losses.allow_deletion(&key, self.slices.count(), pending.now) {
            self.remove_slices([key], journal, pending);
        }
    }

    /// Removes the EndpointSlices with these keys. They are grouped by service, so that each service is updated once.
    fn remove_slices(
        &mut self,
        keys: impl IntoIterator<Item = SliceKey>,
        journal: &mut Journal,
        pending: &mut PendingUpdate,
    ) {
        let mut names: BTreeMap<ServiceKey, Vec<Arc<str>>> = BTreeMap::new();
        for key in keys {
            let Some(owner) = self.slice_owner(&key) else { continue };
            self.slices.remove(&key);
            journal.add(ObjectKind::EndpointSlice, key.namespace.as_str(), &key.name);
            names.entry(ServiceKey { namespace: key.namespace, name: owner }).or_default().push(key.name);
            yield_if_due();
        }
        for (owner, mut names) in names {
            names.sort_unstable();
            self.edit_slices(&owner, &[], &names, &new_arena(), pending);
            yield_if_due();
        }
    }

    /// Applies a complete list of EndpointSlices, see [`Update::Reset`](crate::index::Update::Reset).
    pub(super) fn reset_slices(
        &mut self,
        objects: Vec<Object>,
        keep: Vec<ObjectKey>,
        journal: &mut Journal,
        pending: &mut PendingUpdate,
    ) {
        self.limits.forget_exceeded();
        let slices = objects.into_iter().filter_map(|object| match object {
            Object::Slice(slice) => Some(slice),
            _ => None,
        });
        let mut slices = sort_keep_last(slices.collect(), |a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
        let missing = self.slices.missing_in(&slices, &keep, &self.entries);
        let gone = self.slices.losses.allow_missing(missing, self.slices.count(), pending.now);

        // The slices of a service are applied together. Writing its entry again for each of thousands of slices would
        // take quadratic time and delay the updates of all clusters.
        sort_paced(&mut slices, |a, b| (&a.namespace, &a.service, &a.name).cmp(&(&b.namespace, &b.service, &b.name)));
        let mut group: Vec<EndpointSlice> = Vec::new();
        self.apply_all(
            slices,
            |slice| EntryKey::from_labels(&slice.namespace, &slice.service),
            |store, slice| {
                if group.last().is_some_and(|last| last.service != slice.service || last.namespace != slice.namespace) {
                    store.apply_slices(&group, journal, pending);
                    group.clear();
                }
                group.push(slice);
            },
        );
        self.apply_slices(&group, journal, pending);
        self.remove_slices(gone, journal, pending);

        // Before the first list of slices, no slice counted as missing. The grace periods therefore start now.
        if !self.readiness.has_listed_slices {
            for key in paced(self.services_without_slices()) {
                self.readiness.start_slice_wait(key, pending.now);
            }
        }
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

        let was_ready = pending.save_readiness(key, old.readiness(self.readiness.rules(pending.had_slices, key)));
        let old_state = old.endpoint_state();
        let may_wait = was_ready && !old.lacks_slices();
        let new = StoredEntry { service: old.service.clone(), slices };
        if new.is_headless() {
            pending.mark_changed(key);
        }
        self.readiness.losses.record(key, old_state, new.endpoint_state(), pending.visible, pending.now);
        let lacks_slices = new.lacks_slices();
        self.entries.put(&entry_key, PackedEntry::new(&entry_key, &new, arena));
        self.readiness.update_slice_wait(key, lacks_slices, may_wait, pending.now);
    }

    /// Removes the last endpoints of each service that has more than [`ServiceLimits::max_endpoints`].
    pub(super) fn remove_excess_endpoints(&mut self, journal: &mut Journal, pending: &mut PendingUpdate) {
        let too_large =
            paced(self.entries.iter()).filter(|entry| entry.read().endpoint_count() > self.limits.max_endpoints);
        let keys: Vec<ServiceKey> = too_large.map(PackedEntry::service_key).collect();
        for key in keys {
            let slices: Vec<EndpointSlice> = self.read(&key).slices.iter().map(|slice| slice.to_slice(&key)).collect();
            // Applying the slices again cuts them to the limit.
            self.apply_slices(&slices, journal, pending);
        }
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
