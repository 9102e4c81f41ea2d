//! Compact storage of routes. A route takes one allocation, and about 13 bytes for each way to find it.

use std::collections::{BTreeSet, HashSet};
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::sync::Arc;

use foldhash::quality::FixedState;

use crate::model::{GatewayAddresses, GatewayKey, HostName, Label, Route, RouteKey, RouteParent, ServiceKey};
use crate::pacing::paced;

/// Routes of one cluster.
#[derive(Debug)]
pub(super) struct RouteStore {
    seed: u64,
    /// Routes by their ids.
    routes: Vec<Option<StoredRoute>>,
    /// Ids of removed routes, which new routes reuse.
    unused: Vec<RouteId>,
    /// Distinct `parentRefs` lists of the stored routes. Routes share them, because most have one of a few lists.
    parents: HashSet<Arc<Vec<RouteParent>>>,
    /// Index from the hash of a [`Reference`], such as a host name, to the ids of its routes. Hashes save memory.
    references: BTreeSet<(u32, RouteId)>,
}

#[derive(Debug)]
struct StoredRoute {
    /// Route in the binary format of the crate `postcard`, without its `parentRefs`, which are in `parents`.
    encoded: Box<[u8]>,
    parents: Arc<Vec<RouteParent>>,
}

/// Position in [`RouteStore::routes`].
pub(super) type RouteId = u32;

/// Search key for routes: a route's own key, or something that the route refers to.
#[derive(Hash)]
pub(super) enum Reference<'a> {
    Key(&'a RouteKey),
    Host(&'a HostName),
    Service(&'a ServiceKey),
    Gateway(&'a GatewayKey),
    /// Address in the status or the annotations of the route.
    Address(Address<'a>),
    /// Namespace of a route that has parents, whose listeners may select it by its labels.
    Namespace(&'a Label),
}

/// IP address or host name of a load balancer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::index) enum Address<'a> {
    Ip(IpAddr),
    Name(&'a str),
}

impl<'a> Address<'a> {
    /// Returns all addresses and host names in `lists`.
    pub fn all<const N: usize>(lists: [&'a GatewayAddresses; N]) -> impl Iterator<Item = Address<'a>> {
        lists.into_iter().flat_map(|list| {
            list.ips.iter().copied().map(Address::Ip).chain(list.hostnames.iter().map(|name| Address::Name(name)))
        })
    }
}

impl RouteStore {
    pub fn new(seed: u64) -> RouteStore {
        RouteStore {
            seed,
            routes: Vec::new(),
            unused: Vec::new(),
            parents: HashSet::new(),
            references: BTreeSet::new(),
        }
    }

    pub fn seed(&self) -> u64 {
        self.seed
    }

    pub fn is_empty(&self) -> bool {
        self.references.is_empty()
    }

    /// Adds a route whose key is not stored yet. `names` are the host names that it claims.
    pub fn insert(&mut self, route: &Route, names: &[HostName]) {
        let id = self.unused.pop().unwrap_or_else(|| {
            self.routes.push(None);
            RouteId::try_from(self.routes.len() - 1).expect("limits.objectsPerCluster limits the routes")
        });
        let parents = self.parents.get(&route.parents).cloned().unwrap_or_else(|| Arc::new(route.parents.clone()));
        self.parents.insert(parents.clone());
        let without_parents = Route { parents: Vec::new(), ..route.clone() };
        let encoded = postcard::to_allocvec(&without_parents).expect("all fields of a route can be encoded");
        // A copy has the exact size. Shrinking the vector would leave gaps in the heap.
        self.routes[id as usize] = Some(StoredRoute { encoded: encoded.as_slice().into(), parents });
        self.link(id, route, names);
    }

    /// Removes a route. `route` and `names` must be the stored ones.
    pub fn remove(&mut self, id: RouteId, route: &Route, names: &[HostName]) {
        self.unlink(id, route, names);
        // The other reference is that of the set.
        if let Some(last) = self.routes[id as usize].take().filter(|stored| Arc::strong_count(&stored.parents) == 2) {
            self.parents.remove(&last.parents);
        }
        self.unused.push(id);
    }

    /// Updates the search index so that the route is found under the host names `names` instead of `old_names`.
    pub fn rename(&mut self, id: RouteId, route: &Route, old_names: &[HostName], names: &[HostName]) {
        self.unlink(id, route, old_names);
        self.link(id, route, names);
    }

    /// Rebuilds the B-tree `references` to save memory: insertions leave its nodes about 60 % full, a rebuild fills them.
    pub fn compact(&mut self) {
        self.references = paced(std::mem::take(&mut self.references)).collect();
    }

    /// Returns the ids of the routes that have `reference`. In rare cases, a hash collision adds unrelated routes.
    pub fn ids(&self, reference: Reference<'_>) -> impl Iterator<Item = RouteId> + use<'_> {
        self.ids_at(self.hash(reference))
    }

    /// Returns the ids of the routes that have a reference with this [hash](RouteStore::hash).
    pub fn ids_at(&self, hash: u32) -> impl Iterator<Item = RouteId> + use<'_> {
        self.references.range((hash, 0)..=(hash, RouteId::MAX)).map(|(_, id)| *id)
    }

    pub fn read(&self, id: RouteId) -> Route {
        self.routes[id as usize].as_ref().expect("the id belongs to a route").decode()
    }

    pub fn find(&self, key: &RouteKey) -> Option<(RouteId, Route)> {
        self.ids(Reference::Key(key)).map(|id| (id, self.read(id))).find(|(_, route)| route.key == *key)
    }

    pub fn get(&self, key: &RouteKey) -> Option<Route> {
        self.find(key).map(|(_, route)| route)
    }

    pub fn iter(&self) -> impl Iterator<Item = Route> {
        self.routes.iter().flatten().map(StoredRoute::decode)
    }

    pub fn keys(&self) -> impl Iterator<Item = RouteKey> {
        // The key is the first field of a route.
        self.routes.iter().flatten().map(|stored| decode(&stored.encoded))
    }

    fn link(&mut self, id: RouteId, route: &Route, names: &[HostName]) {
        for reference in references(route, names) {
            self.references.insert((self.hash(reference), id));
        }
    }

    fn unlink(&mut self, id: RouteId, route: &Route, names: &[HostName]) {
        for reference in references(route, names) {
            self.references.remove(&(self.hash(reference), id));
        }
    }

    pub fn hash(&self, reference: Reference<'_>) -> u32 {
        FixedState::with_seed(self.seed).hash_one(reference) as u32
    }
}

impl StoredRoute {
    fn decode(&self) -> Route {
        Route { parents: self.parents.to_vec(), ..decode(&self.encoded) }
    }
}

fn references<'a>(route: &'a Route, names: &'a [HostName]) -> impl Iterator<Item = Reference<'a>> {
    let services =
        route.rules.iter().flat_map(|rule| &rule.backends).map(|backend| Reference::Service(&backend.service));
    let gateways = route.parents.iter().map(|parent| Reference::Gateway(&parent.gateway));
    let addresses = Address::all([&route.addresses, &route.annotations.target]).map(Reference::Address);
    let namespace = (!route.parents.is_empty()).then_some(Reference::Namespace(&route.key.namespace));
    let names = names.iter().map(Reference::Host);
    names.chain(services).chain(gateways).chain(addresses).chain(namespace).chain([Reference::Key(&route.key)])
}

/// Decodes a stored route. `T` is the route's type, or the type of its first fields if only those are needed.
fn decode<T: serde::de::DeserializeOwned>(encoded: &[u8]) -> T {
    postcard::from_bytes(encoded).expect("the store has encoded the route")
}
