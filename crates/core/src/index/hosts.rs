//! Routes and Gateways of one cluster, and the host names that change when these objects are updated.
//!
//! | module | content |
//! |---|---|
//! | `store` | compact storage of routes, with lookups by key, host name, Service and Gateway |
//! | `listeners` | attachment of routes to listeners, as the Gateway API defines it |
//! | `owners` | decision among the claims of all clusters on a host name |
//! | `gateway_services` | search for the Service of a gateway |
//! | `paths` | the rule for whether a cluster can serve a host name |
//! | `requests` | division of the requests among routes and backends, by age and weight |
//! | `parts` | HTTPS and single rules, which one cluster can lack while another serves them |
//! | `backend` | addresses, ports and probes of the paths through one gateway |

mod backend;
mod gateway_services;
mod listeners;
mod owners;
mod parts;
mod paths;
mod requests;
mod sources;
mod store;

use std::collections::{BTreeMap, BTreeSet, HashSet};

use foldhash::quality::FixedState;

pub(super) use self::gateway_services::{gateway_notes, is_address_in_use, is_unexposed};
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
/// Maximum number of routes whose host names a change of gateways reports one by one.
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
    losses: BTreeMap<ObjectKind, LossGuard<ObjectKey>>,
    /// Gateways and Ingresses whose status has lost its addresses. During the grace period, the stored object has
    /// the last addresses and is not ready.
    lost_addresses: GracePeriods<StoredKey>,
    /// Host names that have changed since the last call of [`take_changed`](HostObjects::take_changed).
    changed: Vec<HostName>,
    /// Hashes of the addresses whose Services have changed since then. Many Services and routes can share one address.
    changed_addresses: BTreeSet<u32>,
    /// Gateways that have changed since then, or whose named or labelled Services have.
    pub changed_gateways: BTreeSet<GatewayKey>,
    /// Host names of the listeners that may have started or stopped to take requests from others since then.
    changed_listeners: BTreeSet<HostName>,
    /// True if the addresses, pods or conditions of gateways with many routes have changed. `changed` omits their names.
    pub has_changed_gateways: bool,
    /// Changed objects, and the Services that they refer to.
    pub journal: Journal,
}

/// Index from a property, such as the hash of an address, to the keys of the objects that have it. `None` only serves as
/// the start of a range.
type Links<P, K> = BTreeSet<(P, Option<K>)>;

/// Returns the keys under `property`. In rare cases, a hash collision adds unrelated ones.
fn keys_at<P: Ord, K: Ord>(index: &Links<P, K>, property: P) -> impl Iterator<Item = &K> {
    let start = (property, None);
    index.range(&start..).map_while(move |(other, key)| key.as_ref().filter(|_| *other == start.0))
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StoredKey {
    Route(RouteKey),
    Gateway(GatewayKey),
    Namespace(Label),
}

impl StoredKey {
    /// Converts an object's key. Returns `None` for an invalid namespace, or a kind that is not stored here.
    fn new(kind: ObjectKind, key: &ObjectKey) -> Option<StoredKey> {
        let namespace = Label::parse(if kind.is_namespaced() { &key.namespace } else { &key.name }).ok()?;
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
            Object::Route(mut route) => {
                let old = self.routes.get(&route.key);
                let key = StoredKey::Route(route.key.clone());
                let is_changed =
                    self.keep_addresses(&key, old.as_ref().map(|old| &old.addresses), &mut route.addresses, now);
                if is_changed || old.as_ref() != Some(&route) {
                    self.set_route(&route.key.clone(), Some(route));
                }
            }
            Object::Gateway(mut gateway) => {
                let old = self.gateways.by_key.get(&gateway.key).cloned();
                let key = StoredKey::Gateway(gateway.key.clone());
                let is_changed =
                    self.keep_addresses(&key, old.as_ref().map(|old| &old.addresses), &mut gateway.addresses, now);
                if is_changed || old.as_ref() != Some(&*gateway) {
                    self.set_gateway(&gateway.key.clone(), Some(*gateway));
                }
            }
            Object::Namespace(namespace) if self.gateways.namespaces.get(&namespace.name) != Some(&namespace) => {
                self.set_namespace(&namespace.name.clone(), Some(namespace));
            }
            _ => {}
        }
    }

    /// Records the load balancer addresses of a Service that changes from `old` to `new`.
    pub fn set_load_balancer(
        &mut self,
        key: &ServiceKey,
        old: Option<&StoredService<'_>>,
        new: Option<&StoredService<'_>>,
    ) {
        for address in old.into_iter().flat_map(StoredService::assigned_addresses) {
            if !new.is_some_and(|new| new.assigned_addresses().any(|other| other == address)) {
                self.services_by_address.remove(&(self.hash(address), Some(key.clone())));
                self.mark_changed([address]);
            }
        }
        for address in new.into_iter().flat_map(StoredService::assigned_addresses) {
            self.services_by_address.insert((self.hash(address), Some(key.clone())));
        }
    }

    /// Records that the labels of a Service name the Gateway `new` instead of `old`.
    pub fn set_gateway_label(&mut self, key: &ServiceKey, old: Option<&GatewayKey>, new: Option<&GatewayKey>) {
        let link = |gateway: &GatewayKey| (gateway.clone(), Some(key.clone()));
        let removed = old.filter(|old| Some(*old) != new && self.services_by_gateway.remove(&link(old)));
        let added = new.filter(|new| self.services_by_gateway.insert(link(new)));
        self.changed_gateways.extend(removed.into_iter().chain(added).cloned());
    }

    /// Marks the Gateways as changed that name the Service `key`, or that its `label` names.
    pub fn mark_gateways_of(&mut self, key: &ServiceKey, label: Option<&GatewayKey>) {
        self.changed_gateways.extend(keys_at(&self.gateways_by_service, key.clone()).chain(label).cloned());
    }

    /// Records whether a Gateway is [unexposed](is_unexposed). A change can give each of its names another owner.
    pub fn set_unexposed(&mut self, key: &GatewayKey, is_unexposed: bool) {
        let is_changed = if is_unexposed { self.unexposed.insert(key.clone()) } else { self.unexposed.remove(key) };
        if is_changed {
            self.change_gateways(self.routes_of_gateway(key).collect(), |_| {});
        }
    }

    /// Sets or removes the route that the annotations of a Service define.
    pub fn set_service_route(&mut self, service: &ServiceKey, route: Option<&Route>) {
        if self.service_route(service).as_ref() != route {
            self.set_route(&service_route_key(service), route.cloned());
        }
    }

    /// Deletes an object. If it is part of a mass deletion, it stays until a later list confirms that it is gone.
    pub fn delete(&mut self, kind: ObjectKind, key: &ObjectKey, now: Moment) {
        let count = self.count(kind);
        if self.contains(kind, key) && self.losses.entry(kind).or_default().allow_deletion(key, count, now) {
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
        let count = self.count(kind);
        let gone = self.losses.entry(kind).or_default().allow_missing(missing, count, now);
        paced(objects).for_each(|object| self.put(object, now));
        paced(gone).for_each(|key| self.remove(kind, &key));
        if self.count(kind) > 2 * count {
            self.routes.compact();
        }
    }

    /// Returns the Gateways and Ingresses whose status has had no address for a whole grace period. Pass each to
    /// [`end_grace`](HostObjects::end_grace).
    pub fn tick(&mut self, now: Moment) -> Vec<StoredKey> {
        self.losses.values_mut().for_each(|losses| losses.expire(now));
        self.lost_addresses.remove_ended(now)
    }

    /// Removes the last known addresses of a Gateway or Ingress, or starts another grace period if they are still in use.
    pub fn end_grace(&mut self, key: &StoredKey, is_in_use: bool, now: Moment) {
        let addresses = GatewayAddresses::default();
        match key {
            _ if is_in_use => _ = self.lost_addresses.track_addresses(key, true, now),
            StoredKey::Route(key) => {
                self.set_route(key, self.routes.get(key).map(|route| Route { addresses, ..route }))
            }
            StoredKey::Gateway(key) => {
                let gateway = self.gateways.by_key.get(key).cloned();
                self.set_gateway(key, gateway.map(|gateway| Gateway { addresses, ..gateway }));
            }
            StoredKey::Namespace(_) => {}
        }
    }

    /// Returns the host names that have changed since the last call. They are unsorted and may repeat.
    pub fn take_changed(&mut self) -> Vec<HostName> {
        self.mark_names_of_listeners();
        let gateways = std::mem::take(&mut self.changed_gateways);
        let hashes = std::mem::take(&mut self.changed_addresses);
        let ids = paced(hashes).flat_map(|hash| {
            let gateways = keys_at(&self.gateways_by_address, hash);
            self.routes.ids_at(hash).chain(gateways.flat_map(|key| self.routes_of_gateway(key)))
        });
        let ids = ids.chain(paced(&gateways).flat_map(|key| self.routes_of_gateway(key)));
        let ids: Vec<RouteId> = ids.take(MAX_REPORTED_ROUTES + 1).collect();
        if ids.len() > MAX_REPORTED_ROUTES {
            self.has_changed_gateways = true;
        } else {
            self.changed.extend(ids.into_iter().flat_map(|id| claimed_names(&self.routes.read(id), &self.gateways)));
        }
        std::mem::take(&mut self.changed)
    }

    /// Marks the host names that the changed listeners cover. Only wildcards need a pass over the routes.
    fn mark_names_of_listeners(&mut self) {
        let listeners = std::mem::take(&mut self.changed_listeners);
        let names: Vec<HostName> = if listeners.iter().any(|host| host.wildcard_parent().is_some()) {
            let suffixes: BTreeSet<&str> = listeners.iter().map(HostName::suffix).collect();
            self.names().filter(|name| name.suffixes().any(|suffix| suffixes.contains(suffix))).collect()
        } else {
            paced(listeners).filter(|host| self.routes_of(host).next().is_some()).collect()
        };
        self.changed.extend(names);
    }

    /// Marks the host names of the gateways that have one of `addresses` as changed.
    pub fn mark_changed<'a>(&mut self, addresses: impl IntoIterator<Item = Address<'a>>) {
        self.changed_addresses
            .extend(addresses.into_iter().map(|address| self.routes.hash(Reference::Address(address))));
    }

    /// Copies the `old` addresses of a Gateway or Ingress into `new` if its status has lost all addresses. They are then
    /// served for a grace period. Returns true if this call starts or ends that period.
    fn keep_addresses(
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

    fn remove(&mut self, kind: ObjectKind, key: &ObjectKey) {
        let Some(key) = StoredKey::new(kind, key) else { return };
        self.lost_addresses.remove(&key);
        match &key {
            StoredKey::Route(key) => self.set_route(key, None),
            StoredKey::Gateway(key) => self.set_gateway(key, None),
            StoredKey::Namespace(name) => self.set_namespace(name, None),
        }
    }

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

    fn set_gateway(&mut self, key: &GatewayKey, gateway: Option<Gateway>) {
        let links = |gateway: Option<&Gateway>| {
            let addresses = gateway.into_iter().flat_map(|own| Address::all([&own.addresses, &own.annotations.target]));
            addresses.map(|address| (self.hash(address), Some(key.clone()))).collect::<Vec<_>>()
        };
        let old_links = links(self.gateways.by_key.get(key));
        let new_links = links(gateway.as_ref());
        // The annotation `hostname` of a Service has less effect while that Service belongs to a gateway.
        let services = old_links
            .iter()
            .chain(&new_links)
            .flat_map(|(hash, _)| keys_at(&self.services_by_address, *hash).take(MAX_GATEWAY_SERVICES));
        let annotated: Vec<Route> = services.filter_map(|service| self.service_route(service)).collect();
        self.changed.extend(annotated.iter().flat_map(|route| claimed_names(route, &self.gateways)));
        let old = self.gateways.by_key.get(key);
        old.into_iter().chain(&gateway).for_each(|gateway| self.journal.add_gateway(gateway));
        let is_same_but_for_status = old.zip(gateway.as_ref()).is_some_and(|(old, new)| {
            let Gateway { addresses, accepted, programmed, .. } = old.clone();
            old.parent.is_none()
                && *old == Gateway { addresses, accepted, programmed, ..new.clone() }
                && (old.addresses == new.addresses || self.neighbours(old) == self.neighbours(new))
        });
        if !is_same_but_for_status {
            let sets = self.gateways.by_key.values().filter(|set| set.parent.as_ref() == Some(key));
            self.changed_listeners.extend(sets.chain(old).chain(&gateway).flat_map(listener_names).cloned());
        }
        for link in &old_links {
            self.gateways_by_address.remove(link);
        }
        self.gateways_by_address.extend(new_links);
        let link = |service: &ServiceKey| (service.clone(), Some(key.clone()));
        for service in old.iter().flat_map(|old| &old.services) {
            self.gateways_by_service.remove(&link(service));
        }
        self.gateways_by_service.extend(gateway.iter().flat_map(|new| &new.services).map(link));
        let count = &mut self.counts[ObjectKind::from(key.kind) as usize];
        *count = *count + usize::from(gateway.is_some()) - usize::from(old.is_some());
        self.changed_gateways.insert(key.clone());
        let ids = if is_same_but_for_status { BTreeSet::new() } else { self.routes_of_gateway(key).collect() };
        self.change_gateways(ids, |gateways| gateways.set(key, gateway));
    }

    fn set_namespace(&mut self, name: &Label, namespace: Option<Namespace>) {
        self.journal.add(ObjectKind::Namespace, "", name.as_str());
        let sets = self.gateways.by_key.values().filter(|set| set.parent.is_some() && set.key.namespace == *name);
        self.changed_listeners.extend(sets.clone().flat_map(listener_names).cloned());
        let of_sets = sets.flat_map(|set| self.routes.ids(Reference::Gateway(&set.key)));
        let ids = paced(self.routes.ids(Reference::Namespace(name)).chain(of_sets)).collect();
        self.change_gateways(ids, |gateways| match namespace {
            Some(namespace) => drop(gateways.namespaces.insert(name.clone(), namespace)),
            None => drop(gateways.namespaces.remove(name)),
        });
        self.counts[ObjectKind::Namespace as usize] = self.gateways.namespaces.len();
    }

    /// Applies a `change` that can affect the routes `ids`. Their host names depend on the listeners that admit them.
    fn change_gateways(&mut self, ids: BTreeSet<RouteId>, change: impl FnOnce(&mut Gateways)) {
        let old_names: Vec<_> = paced(&ids).map(|id| claimed_names(&self.routes.read(*id), &self.gateways)).collect();
        change(&mut self.gateways);
        for (id, old_names) in paced(ids).zip(old_names) {
            let route = self.routes.read(id);
            let names = claimed_names(&route, &self.gateways);
            if names != old_names {
                self.routes.rename(id, &route, &old_names, &names);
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

    pub fn count(&self, kind: ObjectKind) -> usize {
        self.counts[kind as usize]
    }

    pub fn contains(&self, kind: ObjectKind, key: &ObjectKey) -> bool {
        StoredKey::new(kind, key).is_some_and(|key| match key {
            StoredKey::Route(key) => self.routes.find(&key).is_some(),
            StoredKey::Gateway(key) => self.gateways.by_key.contains_key(&key),
            StoredKey::Namespace(name) => self.gateways.namespaces.contains_key(&name),
        })
    }

    pub fn object(&self, kind: ObjectKind, key: &ObjectKey) -> Option<Object> {
        match StoredKey::new(kind, key)? {
            StoredKey::Route(key) => self.routes.get(&key).map(Object::Route),
            StoredKey::Gateway(key) => self.gateways.by_key.get(&key).cloned().map(Box::new).map(Object::Gateway),
            StoredKey::Namespace(name) => self.gateways.namespaces.get(&name).cloned().map(Object::Namespace),
        }
    }

    /// Returns an object without the addresses that only a grace period keeps.
    pub fn current_object(&self, kind: ObjectKind, key: &ObjectKey) -> Option<Object> {
        let mut object = self.object(kind, key)?;
        match &mut object {
            _ if !self.lost_addresses.contains_key(&StoredKey::new(kind, key)?) => {}
            Object::Route(route) => route.addresses = GatewayAddresses::default(),
            Object::Gateway(gateway) => gateway.addresses = GatewayAddresses::default(),
            _ => {}
        }
        Some(object)
    }

    /// Reports whether a route or a Gateway names a Service. In rare cases, it is true for another Service.
    pub fn refers_to(&self, service: &ServiceKey) -> bool {
        self.routes.ids(Reference::Service(service)).next().is_some()
            || keys_at(&self.gateways_by_service, service.clone()).next().is_some()
    }

    /// Returns the keys of all objects of a kind in no particular order.
    pub fn keys(&self, kind: ObjectKind) -> Vec<ObjectKey> {
        if kind == ObjectKind::Namespace {
            let key = |name: &Label| ObjectKey { namespace: "".into(), name: name.as_str().into() };
            return paced(self.gateways.namespaces.keys()).map(key).collect();
        }
        let gateways = self.gateways.by_key.keys().filter(|key| ObjectKind::from(key.kind) == kind);
        let routes = paced(self.routes.keys()).filter(|key| ObjectKind::from(key.kind) == kind);
        let gateways = gateways.map(|key| ObjectKey::new(&key.namespace, &key.name));
        // The count ends the search early, in particular for the kinds that a cluster does not use.
        gateways.chain(routes.map(|key| ObjectKey::new(&key.namespace, &key.name))).take(self.count(kind)).collect()
    }

    pub fn service_route(&self, service: &ServiceKey) -> Option<Route> {
        (self.count(ObjectKind::Service) > 0).then(|| self.routes.get(&service_route_key(service))).flatten()
    }

    /// Returns the host names of all routes. They are unsorted and may repeat.
    pub fn names(&self) -> impl Iterator<Item = HostName> {
        paced(self.routes.iter()).flat_map(|route| claimed_names(&route, &self.gateways))
    }

    /// Returns the host names of the routes that lead to a Service. In rare cases, it includes names of other routes.
    pub fn names_of_service(&self, service: &ServiceKey) -> impl Iterator<Item = HostName> {
        let routes = paced(self.routes.ids(Reference::Service(service))).map(|id| self.routes.read(id));
        routes.flat_map(|route| claimed_names(&route, &self.gateways))
    }

    /// Returns the Services whose load balancers have `address`. In rare cases, it includes other Services.
    pub fn services_at(&self, address: Address<'_>) -> impl Iterator<Item = &ServiceKey> + use<'_> {
        keys_at(&self.services_by_address, self.hash(address)).take(MAX_GATEWAY_SERVICES)
    }

    fn hash(&self, address: Address<'_>) -> u32 {
        self.routes.hash(Reference::Address(address))
    }

    /// Returns the other Gateways that share an address with `gateway`.
    fn neighbours(&self, gateway: &Gateway) -> BTreeSet<&GatewayKey> {
        let keys =
            Address::all([&gateway.addresses]).flat_map(|own| keys_at(&self.gateways_by_address, self.hash(own)));
        keys.filter(|key| **key != gateway.key && share_address(gateway, &self.gateways.by_key[*key])).collect()
    }

    /// Returns the Gateways that a route names, directly or through a ListenerSet.
    fn gateways_with_routes(&self) -> impl Iterator<Item = &Gateway> {
        let used =
            self.gateways.by_key.values().filter(|own| self.routes.ids(Reference::Gateway(&own.key)).next().is_some());
        let keys: BTreeSet<&GatewayKey> = used.map(|own| own.parent.as_ref().unwrap_or(&own.key)).collect();
        keys.into_iter().filter_map(|key| self.gateways.by_key.get(key))
    }

    /// Returns the routes that name a Gateway or one of its ListenerSets as a parent.
    fn routes_of_gateway<'a>(&'a self, key: &'a GatewayKey) -> impl Iterator<Item = RouteId> + use<'a> {
        let sets =
            self.gateways.by_key.values().filter(move |set| set.parent.as_ref() == Some(key)).map(|set| &set.key);
        paced(sets.chain([key]).flat_map(|key| self.routes.ids(Reference::Gateway(key))))
    }

    /// Returns the routes that claim a host name.
    fn routes_of(&self, host: &HostName) -> impl Iterator<Item = Route> {
        let routes = paced(self.routes.ids(Reference::Host(host))).map(|id| self.routes.read(id));
        routes.filter(|route| {
            route.rules.iter().any(|rule| rule.hosts.contains(host))
                || claimed_names(route, &self.gateways).contains(host)
        })
    }

    pub fn held(&self, kind: ObjectKind) -> Option<(usize, Moment)> {
        self.losses.get(&kind)?.held()
    }

    pub fn next_deadline(&self) -> Option<Moment> {
        self.lost_addresses.next_end()
    }
}
