//! Kubernetes objects of one cluster, and the services that change when these objects are updated.

mod grace;
mod kinds;
mod large_entries;
mod services;
mod slices;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use foldhash::quality::FixedState;
pub use large_entries::MAX_SLICES;

pub use self::grace::GraceMemory;
use self::grace::GraceTimer;
pub(super) use self::grace::INGRESS_GRACE;
use super::backend::{DecodedEntry, Readiness, ReadinessRules, SliceWait, build_backend};
use super::hosts::HostObjects;
use super::losses::LossGuard;
use super::mcs_objects::McsObjects;
use super::packed::{EntryKey, EntryTable, PREFETCH_BATCH, PackedEntry};
use super::readiness_losses::{HoldChanges, ReadinessLosses};
use super::{ClusterPolicy, LimitExceeded, ObjectKey, ObjectKind, ServiceObjects, SlicePolicy, Update, sorted_unique};
use crate::model::{
    ClusterBackend, ClusterId, EndpointSlice, FederatedKey, Label, Moment, Service, ServiceExport, ServiceImport,
    ServiceKey,
};
use crate::pacing::{paced, sort_paced, yield_if_due};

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
    /// Slices whose names do not reveal their service (see `service_of_slice_name`), with the name of the service.
    irregular_slices: BTreeMap<SliceKey, Label>,
    /// Ends of grace periods: exactly one for each `SliceWait::Until` and each `ingress_until`.
    deadlines: BTreeSet<(Moment, ServiceKey, GraceTimer)>,
    service_losses: LossGuard<ServiceKey>,
    slice_losses: LossGuard<SliceKey>,
    readiness_losses: ReadinessLosses,
    /// Creation times of the ServiceExports.
    exports: McsObjects<u64>,
    imports: McsObjects<Arc<ServiceImport>>,
    hosts: HostObjects,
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
            hosts: HostObjects::new(seed),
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
        if !policy.needs_hosts {
            self.hosts.clear();
        }
        self.policy = policy;
    }

    pub fn hosts(&self) -> &HostObjects {
        &self.hosts
    }

    /// Reports whether the cluster has this Service with a ready endpoint.
    pub fn is_ready(&self, key: &ServiceKey) -> bool {
        let rules = self.rules_for(key, self.readiness_rules());
        self.entry(&EntryKey::new(key)).is_some_and(|entry| entry.readiness(rules).ready)
    }

    /// Returns the backend of one Service, without its ServiceExport.
    pub fn backend(&self, id: ClusterId, key: &ServiceKey) -> Option<ClusterBackend> {
        let rules = self.rules_for(key, self.readiness_rules());
        build_backend(&mut Vec::new(), id, self.entry(&EntryKey::new(key))?, rules, None)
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
            service: service.map(|service| Service {
                route: self.hosts.service_route(key).map(Box::new),
                ..service.to_service(key)
            }),
            slices: slices.iter().map(|slice| slice.to_slice(key)).collect(),
        })
    }

    pub fn exports(&self) -> impl Iterator<Item = ServiceExport> {
        self.exports.iter().map(|(key, created_at)| ServiceExport { key: key.clone(), created_at: *created_at })
    }

    pub fn imports(&self) -> impl Iterator<Item = ServiceImport> {
        self.imports.iter().map(|(_, import)| (**import).clone())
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
        grace_period.into_iter().chain(self.readiness_losses.next_deadline()).chain(self.hosts.next_deadline()).min()
    }

    /// Returns the number of services that count as ready because of a mass loss of readiness.
    pub fn held_readiness(&self) -> usize {
        self.readiness_losses.held_count()
    }

    pub fn apply(&mut self, update: Update, now: Moment) -> ClusterChanges {
        let mut pending = self.begin_update(now);
        match update {
            Update::Apply(object) => self.put(object, &mut pending),
            Update::Delete(kind, key) => self.delete(kind, &key, &mut pending),
            Update::Reset { kind, objects, keep } => self.reset(kind, objects, keep, &mut pending),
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
        let services = self.with_changed_hosts(services, &readiness);
        ClusterChanges { services, readiness, limit_exceeded: pending.limit_exceeded }
    }

    /// Appends to the sorted `services` the host names whose routes, Gateways or backend Services have changed.
    fn with_changed_hosts(&mut self, services: Vec<ServiceKey>, readiness: &[(ServiceKey, bool)]) -> Vec<FederatedKey> {
        let mut hosts = self.hosts.take_changed();
        if !self.is_synced() {
            hosts.clear();
        } else if self.hosts.has_routes() {
            let changed = paced(&services).chain(readiness.iter().map(|(key, _)| key));
            hosts.extend(changed.flat_map(|key| self.hosts.names_of_service(key)));
        }
        let mut keys: Vec<FederatedKey> = services.into_iter().map(FederatedKey::Service).collect();
        keys.extend(sorted_unique(hosts).into_iter().map(FederatedKey::Host));
        keys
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
}

pub(super) fn service_key(key: &ObjectKey) -> Option<ServiceKey> {
    Some(ServiceKey { namespace: Label::parse(&key.namespace).ok()?, name: Label::parse(&key.name).ok()? })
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
