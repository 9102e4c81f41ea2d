//! Compact storage of routes. Routes differ in little more than their names, so several are compressed together. Each
//! entry of the search index takes about 13 bytes.

use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::net::IpAddr;

use foldhash::quality::FixedState;
use serde::de::{Deserialize, DeserializeOwned};

use crate::model::{GatewayAddresses, GatewayKey, HostName, Label, Route, RouteKey, ServiceKey};
use crate::pacing::paced;

/// Number of routes that are compressed together. Each access decompresses all of them.
const ROUTES_PER_PAGE: usize = 16;

/// Routes of one cluster.
#[derive(Debug)]
pub(super) struct RouteStore {
    seed: u64,
    /// Routes in the order of their ids.
    pages: Vec<RoutePage>,
    /// Ids in `pages` without a route.
    unused: Vec<RouteId>,
    /// Index from the hash of a [`Reference`], such as a host name, to the ids of its routes. Hashes save memory.
    references: BTreeSet<(u32, RouteId)>,
}

/// [`EncodedRoutes`], encoded with postcard and compressed with LZ4.
#[derive(Debug)]
struct RoutePage(Box<[u8]>);

/// Routes that are encoded with postcard. An unused id has no bytes.
type EncodedRoutes<'a> = [&'a [u8]; ROUTES_PER_PAGE];

/// Position among the routes of [`RouteStore::pages`].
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
    /// Returns the IP addresses of `addresses`, and then its host names.
    pub fn all(addresses: &'a GatewayAddresses) -> impl Iterator<Item = Address<'a>> {
        let ips = addresses.ips.iter().copied().map(Address::Ip);
        let names = addresses.hostnames.iter().map(|name| Address::Name(name));
        ips.chain(names)
    }

    /// Reports whether the two lists have an IP address or a host name in common.
    pub fn overlap(first: &GatewayAddresses, second: &GatewayAddresses) -> bool {
        Address::all(first).any(|address| Address::all(second).any(|candidate| candidate == address))
    }
}

impl RouteStore {
    pub fn new(seed: u64) -> RouteStore {
        RouteStore { seed, pages: Vec::new(), unused: Vec::new(), references: BTreeSet::new() }
    }

    pub fn seed(&self) -> u64 {
        self.seed
    }

    pub fn is_empty(&self) -> bool {
        self.references.is_empty()
    }

    /// Adds a route whose key is not stored yet. `names` are the host names that it claims.
    pub fn insert(&mut self, route: &Route, names: &[HostName]) {
        let id = self.allocate_id();
        self.write(id, &postcard::to_allocvec(route).expect("all fields of a route can be encoded"));
        self.link(id, route, names);
    }

    /// Returns an unused id. If there is none, it adds an empty page.
    fn allocate_id(&mut self) -> RouteId {
        if let Some(id) = self.unused.pop() {
            return id;
        }
        let first = self.pages.len() * ROUTES_PER_PAGE;
        let first = RouteId::try_from(first).expect("limits.objectsPerCluster limits the routes");
        self.pages.push(RoutePage::new(&EncodedRoutes::default()));
        // The other ids of the page are stored in reverse, so that `pop` returns the lowest one first.
        self.unused.extend((first + 1..first + ROUTES_PER_PAGE as RouteId).rev());
        first
    }

    /// Removes a route. `route` and `names` must be the stored ones.
    pub fn remove(&mut self, id: RouteId, route: &Route, names: &[HostName]) {
        self.unlink(id, route, names);
        self.write(id, &[]);
        self.unused.push(id);
    }

    /// Updates the search index so that the route is found under the host names `names` instead of `old_names`.
    pub fn replace_names(&mut self, id: RouteId, route: &Route, old_names: &[HostName], names: &[HostName]) {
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

    /// Decodes the route with this id, which must be in use. This decompresses its whole page.
    pub fn read(&self, id: RouteId) -> Route {
        self.pages[id as usize / ROUTES_PER_PAGE].open(|routes| decode(routes[id as usize % ROUTES_PER_PAGE]))
    }

    /// Returns the route with this key, and its id.
    pub fn find(&self, key: &RouteKey) -> Option<(RouteId, Route)> {
        self.ids(Reference::Key(key)).map(|id| (id, self.read(id))).find(|(_, route)| route.key == *key)
    }

    pub fn get(&self, key: &RouteKey) -> Option<Route> {
        self.find(key).map(|(_, route)| route)
    }

    /// Decodes all routes, one page at a time.
    pub fn iter(&self) -> impl Iterator<Item = Route> {
        self.pages.iter().flat_map(RoutePage::decode_all)
    }

    /// Returns the keys of all routes, without decoding their other fields.
    pub fn keys(&self) -> impl Iterator<Item = RouteKey> {
        // The key is the first field of a route.
        self.pages.iter().flat_map(RoutePage::decode_all)
    }

    /// Replaces the `encoded` route with this id, and compresses its page again. Empty bytes mark the id as unused.
    fn write(&mut self, id: RouteId, encoded: &[u8]) {
        let page = &mut self.pages[id as usize / ROUTES_PER_PAGE];
        *page = page.open(|old| {
            let mut routes = old;
            routes[id as usize % ROUTES_PER_PAGE] = encoded;
            RoutePage::new(&routes)
        });
    }

    /// Adds a route to the search index, under each of its [references](references). `names` are the host names that it
    /// claims.
    fn link(&mut self, id: RouteId, route: &Route, names: &[HostName]) {
        for reference in references(route, names) {
            self.references.insert((self.hash(reference), id));
        }
    }

    /// Removes a route from the search index. `route` and `names` must be those with which it was added.
    fn unlink(&mut self, id: RouteId, route: &Route, names: &[HostName]) {
        for reference in references(route, names) {
            self.references.remove(&(self.hash(reference), id));
        }
    }

    /// Returns the hash under which the search index stores `reference`. It has only 32 bits, so collisions do occur.
    pub fn hash(&self, reference: Reference<'_>) -> u32 {
        FixedState::with_seed(self.seed).hash_one(reference) as u32
    }
}

impl RoutePage {
    /// Encodes and compresses the routes of one page.
    fn new(routes: &EncodedRoutes<'_>) -> RoutePage {
        let encoded = postcard::to_allocvec(routes).expect("bytes can be encoded");
        // A copy has the exact size. Shrinking the vector would leave gaps in the heap.
        RoutePage(lz4_flex::block::compress_prepend_size(&encoded).as_slice().into())
    }

    /// Decompresses the page into a temporary buffer, and passes its encoded routes to `read`.
    fn open<T>(&self, read: impl FnOnce(EncodedRoutes<'_>) -> T) -> T {
        let bytes = lz4_flex::block::decompress_size_prepended(&self.0).expect("the store has compressed the page");
        read(decode(&bytes))
    }

    /// Decodes each route of the page as a `T`, which is [`Route`] or the type of its first field. Unused ids are
    /// skipped.
    fn decode_all<T: DeserializeOwned>(&self) -> Vec<T> {
        self.open(|routes| routes.into_iter().filter(|encoded| !encoded.is_empty()).map(decode).collect())
    }
}

/// Returns all search keys under which a route is indexed. `names` are the host names that it claims.
fn references<'a>(route: &'a Route, names: &'a [HostName]) -> impl Iterator<Item = Reference<'a>> {
    let services =
        route.rules.iter().flat_map(|rule| &rule.backends).map(|backend| Reference::Service(&backend.service));
    let gateways = route.parents.iter().map(|parent| Reference::Gateway(&parent.gateway));
    let addresses =
        Address::all(&route.addresses).chain(Address::all(&route.annotations.target)).map(Reference::Address);
    let namespace = (!route.parents.is_empty()).then_some(Reference::Namespace(&route.key.namespace));
    let names = names.iter().map(Reference::Host);
    names.chain(services).chain(gateways).chain(addresses).chain(namespace).chain([Reference::Key(&route.key)])
}

/// Decodes a stored value. `T` is its type, or the type of its first fields if only those are needed.
fn decode<'a, T: Deserialize<'a>>(encoded: &'a [u8]) -> T {
    postcard::from_bytes(encoded).expect("the store has encoded the route")
}
