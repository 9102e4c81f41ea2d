//! Kubernetes objects of one cluster, and the services that change when these objects are updated.
//!
//! [`ClusterObjects`] passes each update to the store of its kind, and collects the changes.
//!
//! | module | content |
//! |---|---|
//! | `policy` | settings by which the objects are interpreted |
//! | `service_store` | Services and EndpointSlices |
//! | `slices` | lookup of the service to which an EndpointSlice belongs |
//! | `readiness` | Services that count as ready without a ready endpoint |
//! | `limits` | limits of endpoints and slices |
//! | `pending` | changes of the update that is being applied |

mod limits;
mod pending;
mod policy;
mod readiness;
mod service_store;
mod slices;

use std::ops::RangeInclusive;
use std::sync::Arc;

pub use self::limits::{LimitExceeded, MAX_SLICES};
use self::pending::PendingUpdate;
pub use self::policy::{ClusterPolicy, SlicePolicy};
use self::service_store::ServiceStore;
use self::slices::SliceKey;
use super::hosts::{HostObjects, is_lost_address_in_use, is_unexposed};
use super::journal::Journal;
use super::kind::{IndexedKind, ObjectKind};
use super::mcs_objects::McsObjects;
use super::object::{LIST_FACTOR, Object, ObjectKey, Update};
use super::packed::EntryKey;
use super::stored::StoredService;
use crate::model::{
    AutoscalerAnnotation, ClusterId, Endpoint, EndpointSlice, Exposure, FederatedKey, Moment, Service, ServiceExport,
    ServiceImport, ServiceKey,
};
use crate::pacing::{paced, sorted_unique_paced, yield_if_due};

/// Kubernetes objects of one cluster.
#[derive(Debug)]
pub(super) struct ClusterObjects {
    pub policy: ClusterPolicy,
    /// True for each [`ObjectKind`] that has been listed.
    listed: [bool; ObjectKind::ALL.len()],
    /// Services and EndpointSlices.
    pub services: ServiceStore,
    /// Creation times of the ServiceExports.
    pub exports: McsObjects<u64>,
    pub imports: McsObjects<Arc<ServiceImport>>,
    hosts: HostObjects,
    /// For each [`ObjectKind`]: true if the cluster has exceeded the object limit since that kind was last listed.
    is_cut: [bool; ObjectKind::ALL.len()],
}

/// Objects of a cluster, with the cluster's id.
pub(super) type ClusterRef<'a> = (ClusterId, &'a ClusterObjects);

/// Construction and read access.
impl ClusterObjects {
    /// Returns an empty cluster. `seed` randomizes the hashes of its service keys.
    pub fn new(policy: ClusterPolicy, seed: u64) -> ClusterObjects {
        ClusterObjects {
            policy,
            listed: [false; ObjectKind::ALL.len()],
            services: ServiceStore::new(policy, seed),
            exports: McsObjects::new(seed),
            imports: McsObjects::new(seed),
            hosts: HostObjects::new(seed),
            is_cut: [false; ObjectKind::ALL.len()],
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
            for kind in ObjectKind::ALL.into_iter().filter(|kind| policy.needs(*kind)) {
                self.mark_listed(kind);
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
        self.services.set_policy(policy);
        self.policy = policy;
    }

    /// Records that the objects of a kind have been listed.
    fn mark_listed(&mut self, kind: ObjectKind) {
        self.listed[kind as usize] = true;
        if kind == ObjectKind::EndpointSlice {
            self.services.readiness.has_listed_slices = true;
        }
    }

    pub fn hosts(&self) -> &HostObjects {
        &self.hosts
    }

    /// Decodes the Service and the EndpointSlices of a key; `None` if the cluster has neither.
    pub fn service_objects(&self, key: &ServiceKey) -> Option<ServiceObjects> {
        let entry = self.services.entries.get(&EntryKey::new(key))?.read();
        Some(ServiceObjects {
            slices_overdue: entry.lacks_slices() && !self.services.readiness.awaits_slices(key),
            service: entry.service.as_ref().map(|service| Service {
                route: self.hosts.service_route(key).map(Box::new),
                ..service.to_service(key)
            }),
            slices: entry.slices.iter().map(|slice| slice.to_slice(key)).collect(),
        })
    }

    /// Returns what the load of a Service depends on; `None` unless the Service exists and a name needs it.
    pub fn workload(&self, key: &ServiceKey) -> Option<Workload> {
        let entry = self.services.read(key);
        let service = entry.service.as_ref()?;
        let is_needed = self.has_name(key, service) || self.hosts.refers_to(key);
        is_needed.then(|| Workload {
            autoscaler: service.autoscaler.as_deref().cloned(),
            ready_pod_range: entry.ready_pod_range(),
        })
    }

    /// Returns when the next grace period ends. In a grace period, a service keeps its earlier readiness or addresses.
    pub fn next_deadline(&self) -> Option<Moment> {
        [self.services.next_deadline(), self.hosts.next_deadline()].into_iter().flatten().min()
    }

    /// Returns how many deletions of a kind are postponed as a mass deletion, and when to list again to confirm them.
    pub fn held(&self, kind: ObjectKind) -> Option<(usize, Moment)> {
        match kind.indexed()? {
            IndexedKind::Service => self.services.service_losses.held(),
            IndexedKind::EndpointSlice => self.services.slices.losses.held(),
            IndexedKind::ServiceExport => self.exports.held(),
            IndexedKind::ServiceImport => self.imports.held(),
            IndexedKind::Route(_) | IndexedKind::Gateway(_) | IndexedKind::Namespace => self.hosts.held(kind),
        }
    }

    /// Returns the size limits that caused objects or endpoints to be ignored since their kind was last listed.
    pub fn exceeded_limits(&self) -> impl Iterator<Item = LimitExceeded> {
        let kinds = ObjectKind::ALL.into_iter().filter(|kind| self.is_cut[*kind as usize]);
        kinds.map(LimitExceeded::Objects).chain(self.services.limits.exceeded())
    }

    /// Returns the number of stored objects of a kind.
    pub fn count(&self, kind: ObjectKind) -> usize {
        let Some(indexed) = kind.indexed() else { return 0 };
        match indexed {
            IndexedKind::Service => self.services.service_count(),
            IndexedKind::EndpointSlice => self.services.slice_count(),
            IndexedKind::ServiceExport => self.exports.len(),
            IndexedKind::ServiceImport => self.imports.len(),
            IndexedKind::Route(_) | IndexedKind::Gateway(_) | IndexedKind::Namespace => self.hosts.count(kind),
        }
    }

    /// Returns the keys of all stored objects of a kind.
    pub fn object_keys(&self, kind: ObjectKind) -> Vec<ObjectKey> {
        let Some(indexed) = kind.indexed() else { return Vec::new() };
        match indexed {
            IndexedKind::Service => self.services.service_keys().map(|service| ObjectKey::from(&service)).collect(),
            IndexedKind::EndpointSlice => self.services.slice_keys(),
            IndexedKind::ServiceExport => self.exports.keys().map(ObjectKey::from).collect(),
            IndexedKind::ServiceImport => self.imports.keys().map(ObjectKey::from).collect(),
            IndexedKind::Route(_) | IndexedKind::Gateway(_) | IndexedKind::Namespace => self.hosts.keys(kind),
        }
    }

    /// Reports whether an object with this key is stored.
    pub fn contains_key(&self, kind: ObjectKind, key: &ObjectKey) -> bool {
        let Some(indexed) = kind.indexed() else { return false };
        match indexed {
            IndexedKind::Service => key.to_service_key().is_some_and(|key| self.services.has_service(&key)),
            IndexedKind::EndpointSlice => {
                SliceKey::parse(key).is_some_and(|key| self.services.slice_owner(&key).is_some())
            }
            IndexedKind::ServiceExport => key.to_service_key().is_some_and(|key| self.exports.get(&key).is_some()),
            IndexedKind::ServiceImport => key.to_service_key().is_some_and(|key| self.imports.get(&key).is_some()),
            IndexedKind::Route(_) | IndexedKind::Gateway(_) | IndexedKind::Namespace => self.hosts.contains(kind, key),
        }
    }

    /// Reports whether a version of the object is stored.
    fn contains(&self, object: &Object) -> bool {
        self.contains_key(object.kind(), &object.key())
    }
}

/// Updates.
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
        let limit_exceeded = pending.limit_exceeded.take();
        let (services, readiness) = self.services.finish_update(pending);
        let services = self.with_changed_hosts(services, &readiness);
        ClusterChanges { services, readiness, limit_exceeded }
    }

    /// Removes the last endpoints of each service that has more than the limit allows.
    pub fn remove_excess_endpoints(&mut self, now: Moment) {
        let mut pending = self.begin_update(now);
        self.services.remove_excess_endpoints(&mut self.hosts.journal, &mut pending);
    }

    /// Ends expired grace periods, in which services keep earlier readiness or addresses. Returns the changed names.
    pub fn tick(&mut self, now: Moment) -> Vec<FederatedKey> {
        let mut pending = self.begin_update(now);
        self.services.tick(&mut self.hosts, &mut pending);
        self.exports.expire(now);
        self.imports.expire(now);
        for key in paced(self.hosts.tick(now)) {
            let is_in_use = is_lost_address_in_use(&key, self);
            self.hosts.end_grace(&key, is_in_use, now);
        }
        self.with_changed_hosts(sorted_unique_paced(pending.changed), &[])
    }

    /// Stops waiting for the missing EndpointSlices of these services, so that they no longer count as ready.
    pub fn end_slice_waits(&mut self, keys: &[ServiceKey]) {
        for key in keys {
            self.services.readiness.end_slice_wait(key);
        }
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
                let service = self.services.read(key).service;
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
        PendingUpdate {
            now,
            had_slices: self.services.slice_count() > 0,
            visible: self.is_synced(),
            ..PendingUpdate::default()
        }
    }

    /// Adds or replaces an object.
    fn put(&mut self, object: Object, pending: &mut PendingUpdate) {
        match object {
            Object::Service(service) => self.services.apply_service(&service, &mut self.hosts, pending),
            Object::Slice(slice) => self.services.apply_slices(&[slice], &mut self.hosts.journal, pending),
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
            Object::Load(_)
            | Object::Autoscaler(_)
            | Object::Ballot(_)
            | Object::Directive(..)
            | Object::AcmeUpdates(..) => {}
        }
    }

    fn delete(&mut self, kind: ObjectKind, key: &ObjectKey, pending: &mut PendingUpdate) {
        let Some(indexed) = kind.indexed() else { return };
        match indexed {
            IndexedKind::Service => self.services.delete_service(key, &mut self.hosts, pending),
            IndexedKind::EndpointSlice => self.services.delete_slice(key, &mut self.hosts.journal, pending),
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
            IndexedKind::Service => self.services.reset_services(objects, keep, &mut self.hosts, pending),
            IndexedKind::EndpointSlice => self.services.reset_slices(objects, keep, &mut self.hosts.journal, pending),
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
        self.mark_listed(kind);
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
            for slice in self.services.read(&service).slices.iter() {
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
        let entry = self.services.read(key);
        let stored = entry.service.as_ref()?;
        let may_be_gateway = stored.exposure == Exposure::LoadBalancer || stored.gateway.is_some();
        let is_needed =
            self.has_name(key, stored) || (self.policy.needs_hosts && (may_be_gateway || self.hosts.refers_to(key)));
        if !is_needed {
            return None;
        }
        let mut service = stored.to_service(key);
        service.route = self.hosts.service_route(key).map(Box::new);
        service.readiness = Some(Box::new(entry.report_readiness(self.services.readiness_rules(key))));
        // Each peer runs its own grace period, so it must see that the addresses are lost.
        if self.services.has_lost_addresses(key) {
            service.ingress.clear();
            service.hostnames.clear();
            service.replaced_status = None;
        }
        Some(service)
    }

    /// Returns a slice of a headless Service with the pods that are in its answers.
    fn reduced_slice(&self, key: &ObjectKey) -> Option<EndpointSlice> {
        let key = SliceKey::parse(key)?;
        let owner = ServiceKey { name: self.services.slice_owner(&key)?, namespace: key.namespace };
        let entry = self.services.read(&owner);
        let service = entry.service.as_ref()?;
        if !service.is_headless() || !self.has_name(&owner, service) {
            return None;
        }
        let slice = entry.slices.iter().find(|slice| slice.name == key.name.as_bytes())?.to_slice(&owner);
        let is_held = self.services.readiness.losses.is_held(&owner);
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

/// Properties of a Service in one cluster that its load depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Workload {
    /// Annotation `signpost.dev/autoscaler`.
    pub autoscaler: Option<AutoscalerAnnotation>,
    /// Possible numbers of ready pods, because peers round them; `None` if there are no EndpointSlices to count them in.
    pub ready_pod_range: Option<RangeInclusive<u32>>,
}

impl Workload {
    /// Returns the number of ready pods, if it is known exactly.
    pub fn ready_pods(&self) -> Option<u32> {
        self.ready_pod_range.as_ref().filter(|range| range.start() == range.end()).map(|range| *range.start())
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
