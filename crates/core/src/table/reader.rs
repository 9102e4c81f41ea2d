//! Reading side of the table.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use arc_swap::{ArcSwap, Guard};

use super::entry::REFERENCE;
use super::map::NameKey;
use super::namespaces::decode_namespace;
use super::{
    AnswerTable, Challenges, ClientAddress, ClusterState, EXTERNAL, GeoMap, LimitExemption, ResponseLimit,
    ServiceEntry, ViewIndex, Zone, hash_key, map, sets,
};
use crate::dns::dnssec::Signatures;
use crate::dns::names::names_equal;
use crate::dns::wire::Question;
use crate::location::{LookupProgress, Proximity, Selectors};
use crate::model::{ClusterId, CookieSecrets, Label, View, ViewRule, is_label};

/// Reader of the answer table. Each worker thread has its own reader.
#[derive(Clone)]
pub struct TableReader {
    pub(super) published: Arc<ArcSwap<AnswerTable>>,
    pub(super) challenges: Arc<ArcSwap<Challenges>>,
}

impl TableReader {
    /// Calls `read` with the published table, usually for a batch of queries. Replaced entries stay in memory
    /// until `read` returns, so it must not wait.
    pub fn with<T>(&self, read: impl FnOnce(&PinnedTable<'_>) -> T) -> T {
        self.with_failed(&[], read)
    }

    /// Calls `read` like [`with`](TableReader::with), but the clusters named in `failed` appear to have no ready endpoint
    /// and no working address.
    #[inline(always)]
    pub fn with_failed<T>(&self, failed: &[Label], read: impl FnOnce(&PinnedTable<'_>) -> T) -> T {
        let table = self.published.load();
        let geo_map = table.geo_map.load();
        let common_proximities = geo_map.common_proximities();
        // Read before any name is looked up: a name that is missing later may belong to a cluster that was
        // unsynced here.
        let all_synced = table.unsynced.load(Ordering::Acquire) == 0;
        let needs_full_path = table.full_path_reasons.load(Ordering::Relaxed) != 0 || !failed.is_empty();
        let unimpaired = table.impaired_clusters.load(Ordering::Relaxed) == 0 && failed.is_empty();
        let names = table.names.pin();
        read(&PinnedTable {
            names,
            table: &table,
            geo_map: &geo_map,
            challenges: &self.challenges,
            common_proximities,
            all_synced,
            needs_full_path,
            unimpaired,
            failed,
        })
    }
}

/// Published table during a batch of queries. Services can change during the batch; each lookup returns the
/// old or the new state.
pub struct PinnedTable<'a> {
    table: &'a AnswerTable,
    geo_map: &'a GeoMap,
    challenges: &'a ArcSwap<Challenges>,
    /// Distance and reachability of each cluster for external clients. `None` if they depend on the client's location.
    common_proximities: Option<&'a [Proximity]>,
    /// True if the objects of every cluster were loaded when the current batch of queries began.
    all_synced: bool,
    needs_full_path: bool,
    /// True if no cluster moves clients by a ClusterLoad, is drained or unresponsive, or lost most of its services.
    unimpaired: bool,
    failed: &'a [Label],
    names: map::PinnedMap<'a>,
}

/// Index in the table's zones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct ZoneIndex(usize);

/// Hash of a name for [`PinnedTable::service`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NameHash(u64);

/// Client's view (inside which cluster, or external) and its proximity to each cluster.
#[derive(Debug, Clone, Copy)]
pub struct ClientContext<'a> {
    view: ViewIndex,
    /// Proximity of each cluster, indexed by `ClusterId`.
    proximities: &'a [Proximity],
    scope: u8,
    /// Selectors of `clients` that match. Only [`PinnedTable::full_client_context`] sets them.
    selectors: Selectors,
    /// Length of a prefix whose clients all have these selectors.
    selectors_scope: u8,
}

impl<'a> ClientContext<'a> {
    /// Reports whether the client is inside a cluster.
    #[inline(always)]
    pub fn is_internal(&self) -> bool {
        self.view != EXTERNAL
    }

    /// Returns the proximity of each cluster, indexed by `ClusterId`.
    #[inline]
    pub fn proximities(&self) -> &'a [Proximity] {
        self.proximities
    }

    /// Returns the scope prefix length for client subnets (RFC 7871 section 7.2.1). All clients within this prefix get the
    /// clusters in the same order.
    #[inline]
    pub fn scope(&self) -> u8 {
        self.scope
    }

    /// Returns the scope prefix length for an answer from `entry`, whose order can depend on the client.
    #[inline]
    pub fn scope_for(&self, entry: ServiceEntry<'_>) -> u8 {
        if entry.has_client_rules() { self.scope.max(self.selectors_scope) } else { self.scope }
    }

    #[inline]
    pub fn selectors(&self) -> Selectors {
        self.selectors
    }

    /// Returns the context of a client that these selectors match instead.
    pub fn matched_by(self, selectors: Selectors) -> ClientContext<'a> {
        ClientContext { selectors, ..self }
    }
}

impl PinnedTable<'_> {
    /// Returns the closest enclosing zone of the name.
    pub fn find_zone(&self, query: &Question) -> Option<ZoneIndex> {
        self.table.zones.iter().position(|zone| zone.contains(query)).map(ZoneIndex)
    }

    /// Returns the zone whose apex is at the start of `name` (wire form; other data may follow), and the apex's length in
    /// octets. With `only_innermost`, it only finds zones that have no other zone nested in them.
    #[inline(always)]
    pub fn find_apex(&self, name: &[u8], only_innermost: bool) -> Option<((ZoneIndex, &Zone), usize)> {
        for (n, zone) in self.table.zones.iter().enumerate() {
            let apex = zone.apex.as_wire();
            if name.get(..apex.len()).is_some_and(|name| names_equal(name, apex)) {
                return (zone.is_innermost || !only_innermost).then_some(((ZoneIndex(n), zone), apex.len()));
            }
        }
        None
    }

    /// Returns the zone that answers DS queries: for an apex the zone above it, if the table has it,
    /// otherwise the closest enclosing zone.
    pub fn find_ds_zone(&self, query: &Question) -> Option<ZoneIndex> {
        let closest = self.find_zone(query)?;
        let zones = &self.table.zones[closest.0..];
        let is_apex = zones[0].label_count() == query.label_count();
        let parent = zones[1..].iter().position(|zone| is_apex && zone.contains(query));
        Some(parent.map_or(closest, |n| ZoneIndex(closest.0 + 1 + n)))
    }

    #[inline]
    pub fn zone_at(&self, index: ZoneIndex) -> &Zone {
        &self.table.zones[index.0]
    }

    /// Returns the hash for looking up a name in `zone`. `name` consists of the labels before the apex, in wire form.
    #[inline]
    pub fn hash_name(&self, zone: &Zone, name: &[u8]) -> NameHash {
        NameHash(hash_key(&self.table.hasher, NameKey { zone: zone.number, name }))
    }

    /// Prefetches a name's hash table slot into the CPU cache. Call it a few queries before
    /// [`prefetch_entry`](PinnedTable::prefetch_entry).
    #[inline]
    pub fn prefetch_slot(&self, hash: NameHash) {
        self.names.prefetch_slot(hash.0);
    }

    /// Prefetches a service's data into the CPU cache, including its port list if `ports` is true. Call it a few queries
    /// before [`service`](PinnedTable::service).
    #[inline]
    pub fn prefetch_entry(&self, hash: NameHash, ports: bool) {
        self.names.prefetch_entry(hash.0, ports);
    }

    /// Starts the lookup of a client's location and prefetches memory for it. Pass the result to
    /// [`ClientAddress::with_progress`].
    #[inline(always)]
    pub fn prefetch_location<'o>(&self, address: impl FnOnce() -> ClientAddress<'o>) -> Option<LookupProgress> {
        self.common_proximities.is_none().then(|| self.geo_map.begin_lookup(address()))
    }

    /// Continues the lookup of a client's location and prefetches memory for it. Call it some queries after
    /// [`prefetch_location`](PinnedTable::prefetch_location).
    #[inline(always)]
    pub fn prefetch_ordering(&self, address: ClientAddress<'_>) -> Option<LookupProgress> {
        self.geo_map.continue_lookup(address)
    }

    /// Looks up a service in `zone`. `name` is `SERVICE.NAMESPACE` in wire form, and `hash` comes from `hash_name`.
    #[inline]
    pub fn service(&self, hash: NameHash, zone: &Zone, name: &[u8]) -> Option<ServiceEntry<'_>> {
        self.follow(self.service_or_reference(hash, zone, name)?, zone)
    }

    /// Looks up a name like [`service`](PinnedTable::service), but leaves it to the caller to [follow](PinnedTable::follow) a
    /// reference to a candidate set. A reference is never [uniform](ServiceEntry::is_uniform).
    #[inline(always)]
    pub(crate) fn service_or_reference(&self, hash: NameHash, zone: &Zone, name: &[u8]) -> Option<ServiceEntry<'_>> {
        self.names.get(hash.0, NameKey { zone: zone.number, name }).and_then(ServiceEntry::new)
    }

    /// Returns the entry of the candidate set if `entry` is a reference, otherwise `entry`.
    #[inline(always)]
    pub(crate) fn follow<'e>(&'e self, entry: ServiceEntry<'e>, zone: &Zone) -> Option<ServiceEntry<'e>> {
        if entry.octets()[1] != REFERENCE {
            return Some(entry);
        }
        let (hash, key) = sets::target(entry.octets(), zone.number);
        match self.names.get(hash, key) {
            Some(octets) => ServiceEntry::new(octets),
            None => self.look_up_again(entry, zone),
        }
    }

    /// Looks up a name whose set was removed after its `reference` was read. The writer has replaced the reference before.
    #[cold]
    #[inline(never)]
    fn look_up_again(&self, reference: ServiceEntry<'_>, zone: &Zone) -> Option<ServiceEntry<'_>> {
        let name = map::entry_name(reference.octets());
        self.service(self.hash_name(zone, name), zone, name)
    }

    /// Returns the state of each cluster, indexed by `ClusterId`.
    #[inline(always)]
    pub(crate) fn cluster_states(&self) -> &[ClusterState] {
        &self.table.cluster_states
    }

    /// Reports whether no cluster moves clients by a ClusterLoad, is drained or unresponsive, or lost most of its services.
    #[inline(always)]
    pub(crate) fn is_unimpaired(&self) -> bool {
        self.unimpaired
    }

    /// Reports whether an external client's location affects which clusters are nearest to it.
    #[inline(always)]
    pub(crate) fn depends_on_location(&self) -> bool {
        self.common_proximities.is_none()
    }

    /// Reports whether the client at `address` may query `_explain` names.
    pub fn allows_explain(&self, address: IpAddr) -> bool {
        self.table.explain_to.iter().any(|cidr| cidr.contains(&address.to_canonical()))
    }

    /// Reports whether this client gets REFUSED for every name of the zone.
    #[inline]
    pub fn refuses(&self, zone: &Zone, client_context: ClientContext<'_>) -> bool {
        zone.is_internal_only() && client_context.view == EXTERNAL
    }

    /// Reports whether a service of the namespace exists in the client's view. `name` is a label in wire form.
    pub fn has_namespace(&self, zone: &Zone, name: &[u8], client_context: ClientContext<'_>) -> bool {
        let entry = self.names.get(self.hash_name(zone, name).0, NameKey { zone: zone.number, name });
        entry.and_then(decode_namespace).is_some_and(|views| views.contains(client_context.view.0))
    }

    /// Reports whether any view has a host name with these labels before the apex, or names below this absolute `name`.
    pub(crate) fn has_entry(&self, zone: &Zone, name: &[u8]) -> bool {
        self.names.get(self.hash_name(zone, name).0, NameKey { zone: zone.number, name }).is_some()
    }

    /// Reports whether a host name below `name` exists in the client's view. `name` is absolute and in wire form.
    pub fn has_names_below(&self, zone: &Zone, name: &[u8], client_context: ClientContext<'_>) -> bool {
        self.has_namespace(zone, name, client_context)
    }

    /// Reports whether all queries must bypass the fast path for answers. This is the case while a cluster's data [is from
    /// a snapshot](super::Publisher::set_from_snapshot) on disk, a drain shortens the TTL, or [most of a cluster's services are
    /// hidden](super::Publisher::set_surviving_services).
    #[inline]
    pub fn needs_full_path(&self) -> bool {
        self.needs_full_path
    }

    /// Reports whether the service has a backend in a cluster whose data still [comes from a
    /// snapshot](super::Publisher::set_from_snapshot) on disk, not from its API server.
    #[inline]
    pub fn is_from_snapshot(&self, entry: ServiceEntry<'_>) -> bool {
        self.needs_full_path && self.has_snapshot_backend(entry)
    }

    #[cold]
    #[inline(never)]
    fn has_snapshot_backend(&self, entry: ServiceEntry<'_>) -> bool {
        let states = self.cluster_states();
        entry.candidates().any(|candidate| states[candidate.cluster().index()].from_snapshot.load(Ordering::Relaxed))
    }

    /// Reports whether some cluster's objects were not loaded yet when the current batch of queries began.
    #[inline]
    pub fn has_unsynced_clusters(&self) -> bool {
        !self.all_synced
    }

    /// Reports whether services of `namespace` may be missing from the table, because a cluster is not loaded yet. If
    /// `cluster` is given, only the cluster with that name is checked.
    ///
    /// Call this before looking up the service. Otherwise, a cluster could finish loading between the two calls, and its
    /// service would seem not to exist.
    pub fn may_miss_services(&self, namespace: &[u8], cluster: Option<&[u8]>) -> bool {
        if !is_label(namespace) || !cluster.is_none_or(is_label) {
            return false;
        }
        let Ok(namespace) = std::str::from_utf8(namespace) else { return false };

        let is_pending = self.table.awaits_registrations.load(Ordering::Acquire)
            && self.table.pending_registrations.as_ref().is_some_and(|namespaces| namespaces.allows(namespace));
        if is_pending {
            return true;
        }
        self.table.cluster_states.iter().any(|state| {
            !state.synced.load(Ordering::Acquire)
                && cluster.is_none_or(|name| state.name.as_bytes() == name)
                && state.namespaces.allows(namespace)
        })
    }

    /// Returns whether a client counts as external or as inside a cluster. With [`ViewRule::BySource`], a query with an
    /// EDNS client subnet is external, because a resolver sent it on behalf of other clients.
    #[inline(always)]
    pub fn view(&self, rule: ViewRule, client: &IpAddr, has_subnet: bool) -> View {
        match rule {
            ViewRule::Fixed(view) => view,
            ViewRule::BySource if has_subnet => View::External,
            ViewRule::BySource => self.table.clients.cluster_of(*client).map_or(View::External, View::Internal),
            ViewRule::ByCertificate => View::External,
        }
    }

    /// Returns the clusters that have an internal view. Their IDs are only valid for this table.
    pub fn clusters_with_view(&self) -> impl Iterator<Item = (ClusterId, &Label)> {
        let clusters = (0..).map(ClusterId).zip(&self.table.cluster_states).zip(&self.table.internal_views);
        clusters.filter(|(_, view)| **view != EXTERNAL).map(|((id, cluster_state), _)| (id, &cluster_state.name))
    }

    /// Returns the client's view with its proximity to each cluster. `address` is only called if the client's location
    /// matters. `view` must be the view of a configured listener.
    #[inline(always)]
    pub fn client_context<'o>(&self, view: View, address: impl FnOnce() -> ClientAddress<'o>) -> ClientContext<'_> {
        let (view, proximities, scope) = match view {
            View::External => {
                let (proximities, scope) = match self.common_proximities {
                    Some(proximities) => (proximities, 0),
                    None => self.geo_map.look_up(address()),
                };
                (EXTERNAL, proximities, scope)
            }
            View::Internal(cluster) => {
                let view = self.table.internal_views.get(cluster.index()).copied().unwrap_or(EXTERNAL);
                (view, &*self.geo_map.views[view.0], 0)
            }
        };
        ClientContext { view, proximities, scope, selectors: 0, selectors_scope: 0 }
    }

    /// Returns the [client's context](PinnedTable::client_context) with the selectors of `clients` that match it. Only the
    /// fast path may omit them, because it answers for no name with `clients`.
    #[inline(always)]
    pub fn full_client_context(&self, view: View, address: ClientAddress<'_>) -> ClientContext<'_> {
        let context = self.client_context(view, || address);
        let (selectors, selectors_scope) = self.geo_map.selectors(context.view, address);
        ClientContext { selectors, selectors_scope, ..context }
    }

    /// Reports whether an external client in `subnet` is located by the source address of its query, because the subnet
    /// is private and has no place.
    pub fn stands_for_resolver(&self, subnet: &IpAddr) -> bool {
        self.geo_map.stands_for_resolver(subnet).0
    }

    /// Reports whether a cluster [is assumed to have failed](TableReader::with_failed).
    pub(crate) fn is_assumed_failed(&self, cluster: &Label) -> bool {
        self.failed.contains(cluster)
    }

    /// Returns the cache of signatures and the permitted rate of new ones. Call it only for a signed zone.
    #[inline]
    pub(crate) fn signatures(&self) -> (&Signatures, u32) {
        (self.table.signatures.as_deref().expect("a zone is signed"), self.table.signatures_per_second)
    }

    pub(crate) fn challenges(&self) -> Guard<Arc<Challenges>> {
        self.challenges.load()
    }

    pub fn version(&self) -> Option<&[u8]> {
        self.table.version.as_deref()
    }

    pub fn server(&self) -> Option<&[u8]> {
        self.table.server.as_deref()
    }

    #[inline]
    pub fn cookie_secrets(&self) -> &CookieSecrets {
        &self.table.cookie_secrets
    }

    /// Returns the settings of response rate limiting, or `None` if it is disabled.
    #[inline]
    pub fn response_limit(&self) -> Option<&ResponseLimit> {
        self.table.response_limit.as_ref()
    }

    /// Returns the reason why a client is exempt from response rate limiting, or `None` if it is not exempt.
    pub fn limit_exemption(&self, client: &IpAddr) -> Option<LimitExemption> {
        let is_cluster_client = self.table.clients.cluster_of(*client).is_some();
        self.table.response_limit.as_ref()?.exemption(*client, is_cluster_client)
    }
}
