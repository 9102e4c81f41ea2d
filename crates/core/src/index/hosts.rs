//! Routes and Gateways of one cluster, and the host names that change when these objects are updated.
//!
//! | module | content |
//! |---|---|
//! | `store` | compact storage of routes, with lookups by key, host name, Service and Gateway |
//! | `links` | lookups of Gateways and Services by their addresses and by each other |
//! | `listeners` | attachment of routes to listeners, as the Gateway API defines it |
//! | `owners` | decision among the claims of all clusters on a host name |
//! | `gateway_services` | search for the Service of a gateway |
//! | `paths` | the rule for whether a cluster can serve a host name |
//! | `requests` | division of the requests among routes and backends, by age and weight |
//! | `parts` | HTTPS and single rules, which one cluster can lack while another serves them |
//! | `backend` | addresses, ports and probes of the paths through one gateway |
//! | `sources` | objects whose annotations concern a name, for explanations |

mod backend;
mod gateway_services;
mod links;
mod listeners;
mod owners;
mod parts;
mod paths;
mod requests;
mod sources;
mod store;

use std::collections::{BTreeMap, BTreeSet, HashSet};

use foldhash::quality::FixedState;

pub(super) use self::gateway_services::{gateway_notes, is_lost_address_in_use, is_unexposed};
use self::links::Links;
use self::listeners::{Gateways, claimed_names, listener_names, share_address};
pub(super) use self::owners::HostRules;
pub use self::sources::AnnotationSources;
pub(super) use self::store::Address;
use self::store::{Reference, RouteId, RouteStore};
use super::grace::GracePeriods;
use super::journal::Journal;
use super::kind::{IndexedKind, ObjectKind};
use super::losses::LossGuard;
use super::object::{Object, ObjectKey};
use super::stored::StoredService;
use crate::model::{
    Gateway, GatewayAddresses, GatewayKey, HostName, Label, Moment, Namespace, Route, RouteKey, RouteKind, ServiceKey,
};
use crate::pacing::{paced, sort_paced};

/// Maximum number of Services with the same address or label among which a gateway's Service is searched. On k3s and
/// with MetalLB, Services with different ports share addresses. The limit bounds the work for each host name.
const MAX_GATEWAY_SERVICES: usize = 64;
/// Maximum number of routes whose host names are reported one by one after their gateways have changed. With more
/// routes, only [`HostObjects::has_changed_gateways`] is set.
const MAX_REPORTED_ROUTES: usize = 256;

/// Routes and Gateways of one cluster.
#[derive(Debug)]
pub(super) struct HostObjects {
    routes: RouteStore,
    gateways: Gateways,
    /// Gateways by the [hash](RouteStore::hash) of each of their addresses.
    gateways_by_address: Links<u32, GatewayKey>,
    /// LoadBalancer Services by the hash of each of their addresses. Their endpoints are the pods of the gateways.
    services_by_address: Links<u32, ServiceKey>,
    /// Services by the Gateway that their labels name.
    services_by_gateway: Links<GatewayKey, ServiceKey>,
    /// Gateways by the Services that their `spec.addresses` name.
    gateways_by_service: Links<ServiceKey, GatewayKey>,
    /// Gateways that are [unexposed](is_unexposed). Their routes claim no names.
    unexposed: BTreeSet<GatewayKey>,
    /// Number of stored objects of each [`ObjectKind`].
    counts: [usize; ObjectKind::ALL.len()],
    /// Protection against mass deletions, for each kind.
    losses: BTreeMap<ObjectKind, LossGuard<ObjectKey>>,
    /// Gateways and Ingresses whose status has lost its addresses. During the grace period, the stored object has
    /// the last addresses and is not ready.
    lost_addresses: GracePeriods<StoredKey>,
    /// Host names that have changed since the last call of [`take_changed`](HostObjects::take_changed).
    changed: Vec<HostName>,
    /// Hashes of the load balancer addresses whose Services have changed since that call. They become host names only
    /// at the end of an update, because many Services and routes can share one address.
    changed_addresses: BTreeSet<u32>,
    /// Gateways that have changed since that call, or whose named or labelled Services have.
    pub changed_gateways: BTreeSet<GatewayKey>,
    /// Host names of the listeners that have changed since that call. Such a listener may now take requests from a less
    /// specific one, or no longer do so.
    changed_listeners: BTreeSet<HostName>,
    /// True if the addresses, pods or conditions of gateways with many routes have changed. `changed` omits their names.
    pub has_changed_gateways: bool,
    /// Changed objects, and the Services that they refer to.
    pub journal: Journal,
}

/// Key of any object in [`HostObjects`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StoredKey {
    Route(RouteKey),
    Gateway(GatewayKey),
    Namespace(Label),
}

impl StoredKey {
    /// Converts an object's key. Returns `None` for an invalid namespace, or a kind that is not stored here.
    fn new(kind: ObjectKind, key: &ObjectKey) -> Option<StoredKey> {
        // A Namespace is in no namespace, so its own name takes that place.
        let namespace = if kind.is_namespaced() { &key.namespace } else { &key.name };
        let namespace = Label::parse(namespace).ok()?;
        let name = key.name.clone();
        match kind.indexed()? {
            IndexedKind::Route(kind) => Some(StoredKey::Route(RouteKey { kind, namespace, name })),
            IndexedKind::Gateway(kind) => Some(StoredKey::Gateway(GatewayKey { kind, namespace, name })),
            IndexedKind::Service => Some(StoredKey::Route(RouteKey { kind: RouteKind::Service, namespace, name })),
            IndexedKind::Namespace => Some(StoredKey::Namespace(namespace)),
            IndexedKind::EndpointSlice | IndexedKind::ServiceExport | IndexedKind::ServiceImport => None,
        }
    }
}

/// Returns the key of the route that stands for the host name annotations of a Service.
fn service_route_key(service: &ServiceKey) -> RouteKey {
    RouteKey { kind: RouteKind::Service, namespace: service.namespace.clone(), name: service.name.as_str().into() }
}

/// Methods that add, change and delete routes and Gateways.
impl HostObjects {
    pub fn new(seed: u64) -> HostObjects {
        HostObjects {
            routes: RouteStore::new(seed),
            gateways: Gateways::default(),
            gateways_by_address: Links::new(),
            services_by_address: Links::new(),
            services_by_gateway: Links::new(),
            gateways_by_service: Links::new(),
            unexposed: BTreeSet::new(),
            counts: [0; ObjectKind::ALL.len()],
            losses: BTreeMap::new(),
            lost_addresses: GracePeriods::default(),
            changed: Vec::new(),
            changed_addresses: BTreeSet::new(),
            changed_gateways: BTreeSet::new(),
            changed_listeners: BTreeSet::new(),
            has_changed_gateways: false,
            journal: Journal::default(),
        }
    }

    /// Removes all objects at once, bypassing the protection that postpones mass deletions.
    pub fn clear(&mut self) {
        *self = HostObjects::new(self.routes.seed());
    }

    /// Adds or replaces a route, Gateway or Namespace. Other objects are ignored.
    pub fn put(&mut self, object: Object, now: Moment) {
        if let Some(losses) = self.losses.get_mut(&object.kind()) {
            losses.mark_present(&object.key());
        }
        match object {
            Object::Route(route) => self.put_route(route, now),
            Object::Gateway(gateway) => self.put_gateway(*gateway, now),
            Object::Namespace(namespace) if self.gateways.namespaces.get(&namespace.name) != Some(&namespace) => {
                self.set_namespace(&namespace.name.clone(), Some(namespace));
            }
            _ => {}
        }
    }

    /// Stores a route or Ingress, unless nothing has changed. An Ingress whose status has lost its addresses keeps the
    /// old ones for a grace period.
    fn put_route(&mut self, mut route: Route, now: Moment) {
        let old = self.routes.get(&route.key);
        let old_addresses = old.as_ref().map(|old| &old.addresses);
        let key = StoredKey::Route(route.key.clone());
        let grace_started_or_ended = self.update_address_grace(&key, old_addresses, &mut route.addresses, now);
        if grace_started_or_ended || old.as_ref() != Some(&route) {
            self.set_route(&route.key.clone(), Some(route));
        }
    }

    /// Stores a Gateway or ListenerSet, unless nothing has changed. A Gateway whose status has lost its addresses keeps
    /// the old ones for a grace period.
    fn put_gateway(&mut self, mut gateway: Gateway, now: Moment) {
        let old = self.gateways.by_key.get(&gateway.key).cloned();
        let old_addresses = old.as_ref().map(|old| &old.addresses);
        let key = StoredKey::Gateway(gateway.key.clone());
        let grace_started_or_ended = self.update_address_grace(&key, old_addresses, &mut gateway.addresses, now);
        if grace_started_or_ended || old.as_ref() != Some(&gateway) {
            self.set_gateway(&gateway.key.clone(), Some(gateway));
        }
    }

    /// Updates the index of Services by load balancer address, after the Service `key` has changed from `old` to `new`.
    /// `None` stands for a Service without addresses. Each address that the Service has lost is marked as changed.
    pub fn set_load_balancer(
        &mut self,
        key: &ServiceKey,
        old: Option<&StoredService<'_>>,
        new: Option<&StoredService<'_>>,
    ) {
        for address in old.into_iter().flat_map(StoredService::assigned_addresses) {
            let is_kept = new.is_some_and(|new| new.has_assigned_address(address));
            if !is_kept {
                self.services_by_address.remove(self.address_hash(address), key);
                self.mark_address_changed(address);
            }
        }
        for address in new.into_iter().flat_map(StoredService::assigned_addresses) {
            self.services_by_address.insert(self.address_hash(address), key);
        }
    }

    /// Records that the labels of the Service `key` name the Gateway `new` instead of `old`. Each Gateway that gains or
    /// loses the Service is marked as changed.
    pub fn set_gateway_label(&mut self, key: &ServiceKey, old: Option<&GatewayKey>, new: Option<&GatewayKey>) {
        if let Some(old) = old
            && Some(old) != new
        {
            let was_linked = self.services_by_gateway.remove(old.clone(), key);
            if was_linked {
                self.changed_gateways.insert(old.clone());
            }
        }
        if let Some(new) = new {
            let is_new_link = self.services_by_gateway.insert(new.clone(), key);
            if is_new_link {
                self.changed_gateways.insert(new.clone());
            }
        }
    }

    /// Marks the Gateways that depend on a changed Service as changed. These are the Gateways whose `spec.addresses`
    /// name the Service, and the Gateway that the Service's labels name (`labelled`).
    pub fn mark_gateways_of(&mut self, service: &ServiceKey, labelled: Option<&GatewayKey>) {
        let naming = self.gateways_by_service.keys(service.clone());
        self.changed_gateways.extend(naming.chain(labelled).cloned());
    }

    /// Records whether a Gateway is [unexposed](is_unexposed). If that changes, the host names of its routes are marked
    /// as changed. Only routes with the annotation `target` can publish names through such a Gateway, so each name can get
    /// another owner.
    pub fn set_unexposed(&mut self, key: &GatewayKey, is_unexposed: bool) {
        let is_changed = if is_unexposed { self.unexposed.insert(key.clone()) } else { self.unexposed.remove(key) };
        if is_changed {
            let routes = self.routes_of_gateway(key).collect();
            // The stored Gateways stay as they are, so this call only marks the names.
            self.change_gateways(routes, |_| {});
        }
    }

    /// Stores the route that stands for the host name annotations of a Service; `None` removes it.
    pub fn set_service_route(&mut self, service: &ServiceKey, route: Option<&Route>) {
        if self.service_route(service).as_ref() != route {
            self.set_route(&service_route_key(service), route.cloned());
        }
    }

    /// Deletes an object. If it is part of a mass deletion, it stays until a later list confirms that it is gone.
    pub fn delete(&mut self, kind: ObjectKind, key: &ObjectKey, now: Moment) {
        if !self.contains(kind, key) {
            return;
        }
        let count = self.count(kind);
        if self.losses.entry(kind).or_default().allow_deletion(key, count, now) {
            self.remove(kind, key);
        }
    }

    /// Replaces all stored objects of `kind` by `objects`, the result of a list request. `keep` names listed objects that
    /// could not be decoded; their stored versions stay. See [`Update::Reset`](super::Update::Reset).
    pub fn reset(&mut self, kind: ObjectKind, objects: Vec<Object>, keep: Vec<ObjectKey>, now: Moment) {
        let mut missing = self.keys(kind);
        if !missing.is_empty() {
            let listed: HashSet<ObjectKey, FixedState> = paced(&objects).map(Object::key).chain(keep).collect();
            missing = paced(missing).filter(|key| !listed.contains(key)).collect();
            sort_paced(&mut missing, Ord::cmp);
        }

        // If the list lacks most objects, they stay until a later list confirms that they are gone.
        let old_count = self.count(kind);
        let gone = self.losses.entry(kind).or_default().allow_missing(missing, old_count, now);
        for object in paced(objects) {
            self.put(object, now);
        }
        for key in paced(gone) {
            self.remove(kind, &key);
        }

        // Many insertions, as those of the first list, leave unused space in the index of routes.
        if self.count(kind) > 2 * old_count {
            self.routes.compact();
        }
    }

    /// Forgets old deletions, and returns the Gateways and Ingresses whose status has had no address for a whole grace
    /// period. Pass each of them to [`end_grace`](HostObjects::end_grace).
    pub fn tick(&mut self, now: Moment) -> Vec<StoredKey> {
        for losses in self.losses.values_mut() {
            losses.expire(now);
        }
        self.lost_addresses.remove_ended(now)
    }

    /// Removes the last known addresses of a Gateway or Ingress whose grace period has ended. If a Service with ready
    /// pods still has one of these addresses (`is_in_use`), they stay for another grace period instead.
    pub fn end_grace(&mut self, key: &StoredKey, is_in_use: bool, now: Moment) {
        if is_in_use {
            self.lost_addresses.track_addresses(key, true, now);
            return;
        }
        let addresses = GatewayAddresses::default();
        match key {
            StoredKey::Route(key) => {
                let route = self.routes.get(key);
                self.set_route(key, route.map(|route| Route { addresses, ..route }));
            }
            StoredKey::Gateway(key) => {
                let gateway = self.gateways.by_key.get(key).cloned();
                self.set_gateway(key, gateway.map(|gateway| Gateway { addresses, ..gateway }));
            }
            StoredKey::Namespace(_) => {}
        }
    }

    /// Returns the host names that have changed since the last call, including those behind changed listeners, Gateways
    /// and load balancer addresses. They are unsorted and may repeat.
    ///
    /// If the Gateways and addresses have more than [`MAX_REPORTED_ROUTES`] routes, their names are omitted, and
    /// [`has_changed_gateways`](HostObjects::has_changed_gateways) is set instead.
    pub fn take_changed(&mut self) -> Vec<HostName> {
        self.mark_names_of_listeners();

        let gateways = std::mem::take(&mut self.changed_gateways);
        let address_hashes = std::mem::take(&mut self.changed_addresses);
        let by_address = paced(address_hashes).flat_map(|hash| self.routes_at_address(hash));
        let by_gateway = paced(&gateways).flat_map(|key| self.routes_of_gateway(key));
        let routes: Vec<RouteId> = by_address.chain(by_gateway).take(MAX_REPORTED_ROUTES + 1).collect();
        if routes.len() > MAX_REPORTED_ROUTES {
            self.has_changed_gateways = true;
        } else {
            for id in routes {
                self.changed.extend(claimed_names(&self.routes.read(id), &self.gateways));
            }
        }
        std::mem::take(&mut self.changed)
    }

    /// Empties `changed_listeners`, and marks each claimed host name that one of these listeners covers as changed.
    fn mark_names_of_listeners(&mut self) {
        let listener_hosts = std::mem::take(&mut self.changed_listeners);
        let has_wildcard = listener_hosts.iter().any(|host| host.wildcard_parent().is_some());
        let names: Vec<HostName> = if has_wildcard {
            // No index finds the names below a wildcard, so all routes are read.
            let suffixes: BTreeSet<&str> = listener_hosts.iter().map(HostName::suffix).collect();
            self.names().filter(|name| name.suffixes().any(|suffix| suffixes.contains(suffix))).collect()
        } else {
            paced(listener_hosts).filter(|host| self.routes_claiming(host).next().is_some()).collect()
        };
        self.changed.extend(names);
    }

    /// Records that a Service with this load balancer address has changed. [`take_changed`](HostObjects::take_changed)
    /// then returns the host names of the Gateways and Ingresses that have the address.
    pub fn mark_address_changed(&mut self, address: Address<'_>) {
        self.changed_addresses.insert(self.address_hash(address));
    }

    /// Copies the `old` addresses of a Gateway or Ingress into `new` if its status has lost all addresses. They are then
    /// served for a grace period. Returns true if this call starts or ends that period, which changes the object's readiness.
    fn update_address_grace(
        &mut self,
        key: &StoredKey,
        old: Option<&GatewayAddresses>,
        new: &mut GatewayAddresses,
        now: Moment,
    ) -> bool {
        let lost = old.filter(|old| new.is_empty() && !old.is_empty());
        if let Some(lost) = lost {
            new.clone_from(lost);
        }
        self.lost_addresses.track_addresses(key, lost.is_some(), now)
    }

    /// Removes an object and ends its grace period. The protection against mass deletions must already have allowed
    /// this.
    fn remove(&mut self, kind: ObjectKind, key: &ObjectKey) {
        let Some(key) = StoredKey::new(kind, key) else { return };
        self.lost_addresses.remove(&key);
        match &key {
            StoredKey::Route(key) => self.set_route(key, None),
            StoredKey::Gateway(key) => self.set_gateway(key, None),
            StoredKey::Namespace(name) => self.set_namespace(name, None),
        }
    }

    /// Adds or replaces the route `key`, or removes it if `route` is `None`. Its old and new host names are marked as
    /// changed.
    fn set_route(&mut self, key: &RouteKey, route: Option<Route>) {
        let count = &mut self.counts[ObjectKind::from(key.kind) as usize];
        if let Some((id, old)) = self.routes.find(key) {
            let names = claimed_names(&old, &self.gateways);
            self.journal.add_route(&old);
            self.routes.remove(id, &old, &names);
            self.changed.extend(names);
            *count -= 1;
        }
        if let Some(route) = route {
            let names = claimed_names(&route, &self.gateways);
            self.journal.add_route(&route);
            self.routes.insert(&route, &names);
            self.changed.extend(names);
            *count += 1;
        }
    }

    /// Adds or replaces the Gateway or ListenerSet `key`, or removes it if `new` is `None`. Updates the indexes, and
    /// marks the host names that depend on it as changed.
    fn set_gateway(&mut self, key: &GatewayKey, new: Option<Gateway>) {
        let old = self.gateways.by_key.get(key).cloned();
        for gateway in old.iter().chain(&new) {
            self.mark_names_of_annotated_services(gateway);
            self.journal.add_gateway(gateway);
        }

        // A new status alone changes neither the names that routes claim, nor which listener gets their requests.
        let is_status_update = old.as_ref().zip(new.as_ref()).is_some_and(|(old, new)| self.is_status_update(old, new));
        if !is_status_update {
            for listener_owner in self.gateways.listener_sets_of(key).chain(&old).chain(&new) {
                self.changed_listeners.extend(listener_names(listener_owner).cloned());
            }
        }

        if let Some(old) = &old {
            self.unindex_gateway(old);
        }
        if let Some(new) = &new {
            self.index_gateway(new);
        }
        self.changed_gateways.insert(key.clone());
        let routes = if is_status_update { BTreeSet::new() } else { self.routes_of_gateway(key).collect() };
        self.change_gateways(routes, |gateways| gateways.set(key, new));
    }

    /// Marks the host names in the annotations of the Services that have an address of `gateway` as changed. Such an
    /// annotation yields to routes while its Service belongs to a gateway, so the names depend on the Gateway.
    fn mark_names_of_annotated_services(&mut self, gateway: &Gateway) {
        let services = known_addresses(gateway).flat_map(|address| self.services_at(address));
        let routes: Vec<Route> = services.filter_map(|service| self.service_route(service)).collect();
        for route in &routes {
            self.changed.extend(claimed_names(route, &self.gateways));
        }
    }

    /// Reports whether two versions of a Gateway differ only in their status addresses and in the conditions `Accepted`
    /// and `Programmed`, and share their addresses with the same other Gateways.
    fn is_status_update(&self, old: &Gateway, new: &Gateway) -> bool {
        // The conditions of a ListenerSet decide whether its listeners are attached.
        if old.parent.is_some() {
            return false;
        }
        let new_with_old_status = Gateway {
            addresses: old.addresses.clone(),
            accepted: old.accepted.clone(),
            programmed: old.programmed.clone(),
            ..new.clone()
        };
        // The listeners of Gateways with a common address compete for TLS connections.
        *old == new_with_old_status
            && (old.addresses == new.addresses
                || self.gateways_sharing_address(old) == self.gateways_sharing_address(new))
    }

    /// Counts a Gateway or ListenerSet, and adds it to the indexes by address and by Service.
    fn index_gateway(&mut self, gateway: &Gateway) {
        for address in known_addresses(gateway) {
            self.gateways_by_address.insert(self.address_hash(address), &gateway.key);
        }
        for service in &gateway.services {
            self.gateways_by_service.insert(service.clone(), &gateway.key);
        }
        self.counts[ObjectKind::from(gateway.key.kind) as usize] += 1;
    }

    /// Removes a Gateway or ListenerSet from the count, and from the indexes by address and by Service.
    fn unindex_gateway(&mut self, gateway: &Gateway) {
        for address in known_addresses(gateway) {
            self.gateways_by_address.remove(self.address_hash(address), &gateway.key);
        }
        for service in &gateway.services {
            self.gateways_by_service.remove(service.clone(), &gateway.key);
        }
        self.counts[ObjectKind::from(gateway.key.kind) as usize] -= 1;
    }

    /// Adds or replaces the Namespace `name`, or removes it if `namespace` is `None`. Its labels decide which listeners
    /// admit its routes, and which Gateways admit its ListenerSets. The host names of both are therefore marked as
    /// changed.
    fn set_namespace(&mut self, name: &Label, namespace: Option<Namespace>) {
        self.journal.add(ObjectKind::Namespace, "", name.as_str());
        let mut routes: BTreeSet<RouteId> = paced(self.routes.ids(Reference::Namespace(name))).collect();
        for listener_set in self.gateways.listener_sets_in(name) {
            self.changed_listeners.extend(listener_names(listener_set).cloned());
            routes.extend(paced(self.routes.ids(Reference::Gateway(&listener_set.key))));
        }
        self.change_gateways(routes, |gateways| gateways.set_namespace(name, namespace));
        self.counts[ObjectKind::Namespace as usize] = self.gateways.namespaces.len();
    }

    /// Applies a `change` to the stored Gateways or Namespaces, and marks the host names of the affected routes `ids`
    /// as changed.
    ///
    /// The names that a route claims depend on the listeners that admit it. They are therefore computed before and
    /// after the change, and the route is indexed under its new names.
    fn change_gateways(&mut self, ids: BTreeSet<RouteId>, change: impl FnOnce(&mut Gateways)) {
        let old_names: Vec<_> = paced(&ids).map(|id| claimed_names(&self.routes.read(*id), &self.gateways)).collect();
        change(&mut self.gateways);
        for (id, old_names) in paced(ids).zip(old_names) {
            let route = self.routes.read(id);
            let names = claimed_names(&route, &self.gateways);
            if names != old_names {
                self.routes.replace_names(id, &route, &old_names, &names);
                self.changed.extend(old_names);
            }
            self.changed.extend(names);
        }
    }
}

/// Read access.
impl HostObjects {
    pub fn has_routes(&self) -> bool {
        !self.routes.is_empty()
    }

    /// Returns the number of stored objects of a kind. For Services, only those with host name annotations count.
    pub fn count(&self, kind: ObjectKind) -> usize {
        self.counts[kind as usize]
    }

    /// Reports whether a route, Gateway or Namespace with this key is stored.
    pub fn contains(&self, kind: ObjectKind, key: &ObjectKey) -> bool {
        StoredKey::new(kind, key).is_some_and(|key| match key {
            StoredKey::Route(key) => self.routes.find(&key).is_some(),
            StoredKey::Gateway(key) => self.gateways.by_key.contains_key(&key),
            StoredKey::Namespace(name) => self.gateways.namespaces.contains_key(&name),
        })
    }

    /// Returns a copy of a stored route, Gateway or Namespace. It includes the addresses that a grace period keeps.
    pub fn object(&self, kind: ObjectKind, key: &ObjectKey) -> Option<Object> {
        match StoredKey::new(kind, key)? {
            StoredKey::Route(key) => self.routes.get(&key).map(Object::Route),
            StoredKey::Gateway(key) => self.gateways.by_key.get(&key).cloned().map(Box::new).map(Object::Gateway),
            StoredKey::Namespace(name) => self.gateways.namespaces.get(&name).cloned().map(Object::Namespace),
        }
    }

    /// Returns a stored object as the API server has it now: without the lost addresses that only a grace period keeps.
    pub fn current_object(&self, kind: ObjectKind, key: &ObjectKey) -> Option<Object> {
        let mut object = self.object(kind, key)?;
        if self.lost_addresses.contains_key(&StoredKey::new(kind, key)?) {
            match &mut object {
                Object::Route(route) => route.addresses = GatewayAddresses::default(),
                Object::Gateway(gateway) => gateway.addresses = GatewayAddresses::default(),
                _ => {}
            }
        }
        Some(object)
    }

    /// Reports whether a route has `service` as a backend, or a Gateway names it in `spec.addresses`. In rare cases, a
    /// hash collision makes this true for another Service.
    pub fn refers_to(&self, service: &ServiceKey) -> bool {
        self.routes.ids(Reference::Service(service)).next().is_some()
            || self.gateways_by_service.keys(service.clone()).next().is_some()
    }

    /// Returns the keys of all objects of a kind in no particular order.
    pub fn keys(&self, kind: ObjectKind) -> Vec<ObjectKey> {
        if kind == ObjectKind::Namespace {
            let names = paced(self.gateways.namespaces.keys());
            return names.map(|name| ObjectKey { namespace: "".into(), name: name.as_str().into() }).collect();
        }
        let gateways = self.gateways.by_key.keys().filter(|key| ObjectKind::from(key.kind) == kind);
        let gateways = gateways.map(|key| ObjectKey::new(&key.namespace, &key.name));
        let routes = paced(self.routes.keys()).filter(|key| ObjectKind::from(key.kind) == kind);
        let routes = routes.map(|key| ObjectKey::new(&key.namespace, &key.name));
        // The count ends the search early, in particular for the kinds that a cluster does not use.
        gateways.chain(routes).take(self.count(kind)).collect()
    }

    /// Returns the route that stands for the host name annotations of a Service; `None` if the Service has none.
    pub fn service_route(&self, service: &ServiceKey) -> Option<Route> {
        // Most clusters have no such Service, and building the key allocates.
        if self.count(ObjectKind::Service) == 0 {
            return None;
        }
        self.routes.get(&service_route_key(service))
    }

    /// Returns the host names of all routes. They are unsorted and may repeat.
    pub fn names(&self) -> impl Iterator<Item = HostName> {
        paced(self.routes.iter()).flat_map(|route| claimed_names(&route, &self.gateways))
    }

    /// Returns the host names of the routes that have `service` as a backend. In rare cases, a hash collision adds the
    /// names of other routes.
    pub fn names_of_service(&self, service: &ServiceKey) -> impl Iterator<Item = HostName> {
        let routes = paced(self.routes.ids(Reference::Service(service))).map(|id| self.routes.read(id));
        routes.flat_map(|route| claimed_names(&route, &self.gateways))
    }

    /// Returns the Services whose load balancers have `address`, at most [`MAX_GATEWAY_SERVICES`]. In rare cases, a
    /// hash collision adds other Services.
    pub fn services_at(&self, address: Address<'_>) -> impl Iterator<Item = &ServiceKey> + use<'_> {
        self.services_by_address.keys(self.address_hash(address)).take(MAX_GATEWAY_SERVICES)
    }

    /// Returns the hash under which routes, Gateways and Services with this address are indexed.
    fn address_hash(&self, address: Address<'_>) -> u32 {
        self.routes.hash(Reference::Address(address))
    }

    /// Returns the other Gateways whose status has an address in common with the status of `gateway`.
    fn gateways_sharing_address(&self, gateway: &Gateway) -> BTreeSet<&GatewayKey> {
        let hashes = Address::all(&gateway.addresses).map(|address| self.address_hash(address));
        let candidates = hashes.flat_map(|hash| self.gateways_by_address.keys(hash));
        // The index also contains annotated addresses and hash collisions, so the statuses are compared.
        candidates.filter(|key| **key != gateway.key && share_address(gateway, &self.gateways.by_key[*key])).collect()
    }

    /// Returns the Gateways that a route names as a parent, directly or through a ListenerSet.
    fn gateways_with_routes(&self) -> impl Iterator<Item = &Gateway> {
        let mut keys = BTreeSet::new();
        for listener_owner in self.gateways.by_key.values() {
            let has_routes = self.routes.ids(Reference::Gateway(&listener_owner.key)).next().is_some();
            if has_routes {
                // A ListenerSet stands for its Gateway.
                keys.insert(listener_owner.parent.as_ref().unwrap_or(&listener_owner.key));
            }
        }
        keys.into_iter().filter_map(|key| self.gateways.by_key.get(key))
    }

    /// Returns the routes that name a Gateway or one of its ListenerSets as a parent.
    fn routes_of_gateway<'a>(&'a self, key: &'a GatewayKey) -> impl Iterator<Item = RouteId> + use<'a> {
        let listener_sets = self.gateways.listener_sets_of(key).map(|listener_set| &listener_set.key);
        let parents = listener_sets.chain([key]);
        paced(parents.flat_map(|parent| self.routes.ids(Reference::Gateway(parent))))
    }

    /// Returns the routes whose traffic arrives at the address with this [hash](HostObjects::address_hash). The address
    /// is in the status or annotations of the route itself, or in those of its Gateway.
    fn routes_at_address(&self, hash: u32) -> impl Iterator<Item = RouteId> {
        let of_gateways = self.gateways_by_address.keys(hash).flat_map(|key| self.routes_of_gateway(key));
        self.routes.ids_at(hash).chain(of_gateways)
    }

    /// Returns the routes that claim a host name, which means that they ask to have it published.
    fn routes_claiming(&self, host: &HostName) -> impl Iterator<Item = Route> {
        let candidates = paced(self.routes.ids(Reference::Host(host))).map(|id| self.routes.read(id));
        // The index has only hashes, so each route is checked. Most routes list the name, which is the faster test.
        candidates.filter(|route| {
            route.rules.iter().any(|rule| rule.hosts.contains(host))
                || claimed_names(route, &self.gateways).contains(host)
        })
    }

    /// Returns how many deletions of a kind are postponed as a mass deletion, and when to list again to confirm them.
    pub fn held(&self, kind: ObjectKind) -> Option<(usize, Moment)> {
        self.losses.get(&kind)?.held()
    }

    /// Returns when the next grace period for the lost addresses of a Gateway or Ingress ends.
    pub fn next_deadline(&self) -> Option<Moment> {
        self.lost_addresses.next_end()
    }
}

/// Returns the addresses in the status of a Gateway, and those that its annotations publish instead.
fn known_addresses(gateway: &Gateway) -> impl Iterator<Item = Address<'_>> {
    Address::all(&gateway.addresses).chain(Address::all(&gateway.annotations.target))
}
