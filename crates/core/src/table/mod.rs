//! Table of all names and the data that answers are made from.
//!
//! One [`Publisher`] writes the table, and any number of [`TableReader`]s read it. A reader takes no lock,
//! allocates no memory, and sees the old or the new state of a service, never a mixture.
//!
//! Comments write names as `H.C.S.N.Z`: hostname of a pod, cluster, service, namespace, zone. A service has the
//! name `S.N.Z`.
//!
//! A service is one entry of the name map with the key zone and `S.N` (`entry.rs`). Names below it, such as
//! `_port._proto.S.N`, are found within this entry (`compose.rs`). A namespace is an entry with the key zone
//! and `N`, which lists the views that it exists in. States of whole clusters are stored outside the entries,
//! so that a change of one needs a single write. A new configuration needs a new table, which is filled first
//! and then swapped in.

mod arena;
mod compile;
mod compose;
mod entry;
mod explain;
mod exports;
mod geo_map;
mod map;
mod port_comparison;
mod random;
mod ready_ports;
mod response_limit;
mod rrsets;
mod survivors;
mod zone;

use std::collections::HashMap;
use std::hash::{BuildHasher, Hasher};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicUsize, Ordering};

use arc_swap::ArcSwap;
use compile::Compiler;
pub use compile::{Omission, OmissionKind, RuntimeOverrides};
use compose::AnswerContext;
pub use compose::{
    EXPLAIN_LABEL, EqualCandidates, MAX_UNIFORM_ANSWER, Scratch, ServiceLookup, ServiceRrset, ServiceView, TieBreaker,
    affinity_key,
};
pub use entry::ServiceEntry;
use entry::{NAMESPACE, RuntimeState, ServiceSettings};
pub use explain::{CandidateExplanation, CandidateView, ServiceExplanation};
use exports::Exports;
use foldhash::fast::FixedState;
pub use geo_map::{ClientAddress, GeoLayer, GeoMap, GeoMapPublisher, cluster_clients, inline_places};
use ipnet::IpNet;
use map::NameKey;
pub use random::Random;
pub use response_limit::{LimitExemption, ResponseLimit, ResponseRate};
pub use rrsets::{AdditionalRecords, PreparedRrset, PreparedRrsets};
pub use survivors::MAX_SURVIVING_SERVICES;
use survivors::SurvivingServices;
pub use zone::{NegativeSoa, ServicePolicy, StaticMatch, Zone, ZoneNode};

use crate::load::Shedding;
use crate::location::ClientTable;
pub use crate::location::LookupProgress;
use crate::model::{ClusterId, CookieSecrets, FederatedService, Label, ServiceKey, View, ViewRule, is_label};
use crate::names::{names_equal, write_service_name};
use crate::routing::{Proximity, proximities};
use crate::settings::{Config, Namespaces};
use crate::wire::Question;
use crate::zonefile::ZoneData;

/// Maximum length of an RRset in octets. With header, question and OPT record, it fits into a message of
/// 65,535 octets.
const MAX_RRSET_OCTETS: usize = 64_000;
/// Length of a resource record before its RDATA, with a compression pointer as owner: 2 + 2 + 2 + 4 + 2 octets.
const RR_HEADER: usize = 12;
/// Minimum TTL in seconds. With lower values, resolvers cache too few answers.
pub const MIN_TTL: u32 = 5;
/// Maximum number of addresses of one family per SRV target in the additional section.
const MAX_ADDITIONAL_ADDRESSES: usize = 255;

/// Returns the maximum number of addresses in an RRset.
const fn max_rrset_addresses(v4: bool) -> usize {
    MAX_RRSET_OCTETS / (RR_HEADER + if v4 { 4 } else { 16 })
}

/// Data that answers are made from. Only the name map, the geo map and the cluster states change after creation.
pub struct AnswerTable {
    /// Zones with more labels come first, so the first match is the closest enclosing zone.
    zones: Box<[Zone]>,
    names: map::MapReader,
    /// Hash function with a random seed, which prevents attackers from choosing names that collide.
    hasher: FixedState,
    seed: u64,
    views: Box<[View]>,
    /// View of each cluster's internal clients, or the external view if no listener has such a view.
    internal_views: Box<[ViewIndex]>,
    /// Proximity of each cluster, by view and then by cluster.
    proximities: Box<[Box<[Proximity]>]>,
    /// Client CIDRs of the clusters.
    clients: ClientTable,
    /// Clients that may query `_explain` names.
    explain_to: Box<[IpNet]>,
    /// Proximities for external clients by their location.
    geo_map: ArcSwap<GeoMap>,
    cluster_states: Box<[ClusterState]>,
    /// Number of clusters that are not synced. Pending registrations count as one.
    unsynced: AtomicUsize,
    /// Namespaces that registered clusters can export, if the registration Secrets were not listed yet.
    pending_registrations: Option<Namespaces>,
    /// True until [`Publisher::ignore_pending_registrations`].
    awaits_registrations: AtomicBool,
    /// Number of clusters whose `impairments` are not 0.
    impaired_clusters: AtomicUsize,
    /// Number of reasons why only the full path can answer: one for each cluster that is from a snapshot, and
    /// one for each that lost most of its services.
    full_path_reasons: AtomicUsize,
    version: Option<Box<[u8]>>,
    server: Option<Box<[u8]>>,
    cookie_secrets: CookieSecrets,
    response_limit: Option<ResponseLimit>,
}

/// State of a cluster as a whole.
struct ClusterState {
    name: Label,
    /// Name as a label in wire form.
    wire_label: Box<[u8]>,
    synced: AtomicBool,
    from_snapshot: AtomicBool,
    namespaces: Namespaces,
    /// Bits of the cluster's [`Shedding`], [`UNRESPONSIVE`], [`MASS_UNREADY`] and `MASS_LOSS` (`survivors.rs`), or
    /// 0 in normal operation.
    impairments: AtomicU16,
    /// Services that still exist while `MASS_LOSS` is set.
    survivors: ArcSwap<SurvivingServices>,
}

/// Bit of [`ClusterState::impairments`]: the cluster's API server is unresponsive.
const UNRESPONSIVE: u16 = 1 << 9;

/// Bit of [`ClusterState::impairments`]: most services of the cluster became unready at once. Like an overloaded
/// cluster, it is listed behind all others.
const MASS_UNREADY: u16 = 1 << 11;
/// Bits of [`ClusterState::impairments`] for the result of [`Shedding::to_bits`].
const SHEDDING: u16 = UNRESPONSIVE - 1;

impl ClusterState {
    #[inline]
    fn shedding(&self) -> Shedding {
        let bits = self.impairments.load(Ordering::Relaxed);
        let shedding = Shedding::from_bits(bits);
        Shedding { overloaded: shedding.overloaded | (bits & MASS_UNREADY != 0), ..shedding }
    }

    fn is_mass_unready(&self) -> bool {
        self.impairments.load(Ordering::Relaxed) & MASS_UNREADY != 0
    }

    #[inline]
    fn is_unresponsive(&self) -> bool {
        self.impairments.load(Ordering::Relaxed) & UNRESPONSIVE != 0
    }
}

/// Returns the hash of a key. The zone changes all bits of the hash, so equal names in different zones have
/// different slots and tags.
#[inline]
fn hash_key(hasher: &FixedState, key: NameKey<'_>) -> u64 {
    let mut hasher = hasher.build_hasher();
    hasher.write(key.name);
    hasher.finish() ^ u64::from(key.zone).wrapping_mul(0x9E37_79B9_7F4A_7C15)
}

/// Returns the entry of a namespace, which has the views that a service of the namespace exists in.
fn encode_namespace(key: NameKey<'_>, views: &ViewSet) -> Vec<u8> {
    let mut octets = Vec::new();
    map::append_head(&mut octets, key, NAMESPACE, [0; 2]);
    octets.extend(views.0.iter().flat_map(|bits| bits.to_le_bytes()));
    octets
}

/// Returns the views of a namespace's entry, or `None` if the entry is a service.
fn decode_namespace(octets: &[u8]) -> Option<ViewSet> {
    if octets[1] != NAMESPACE {
        return None;
    }
    let words = octets[map::name_end(octets)..].chunks_exact(8);
    let mut set = ViewSet::default();
    for (bits, octets) in set.0.iter_mut().zip(words) {
        *bits = u64::from_le_bytes(octets.try_into().expect("each chunk has eight octets"));
    }
    Some(set)
}

/// Set of views, stored as their indexes in `AnswerTable::views`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct ViewSet([u64; 4]);

impl ViewSet {
    fn insert(&mut self, view: usize) {
        self.0[view / 64] |= 1 << (view % 64);
    }

    fn contains(&self, view: usize) -> bool {
        self.0[view / 64] >> (view % 64) & 1 == 1
    }

    fn is_empty(&self) -> bool {
        self.0 == [0; 4]
    }

    fn is_subset(&self, other: &ViewSet) -> bool {
        self.0.iter().zip(other.0).all(|(views, other_views)| views & !other_views == 0)
    }
}

/// View of a client, and for external clients the effect of their location.
#[derive(Debug, Clone, Copy)]
pub struct ClientContext<'a> {
    view: ViewIndex,
    /// Proximity of each cluster, indexed by `ClusterId`.
    proximities: &'a [Proximity],
    scope: u8,
}

impl<'a> ClientContext<'a> {
    /// Returns the proximity of each cluster, indexed by `ClusterId`.
    pub fn proximities(&self) -> &'a [Proximity] {
        self.proximities
    }

    /// Returns the scope prefix length for client subnets (RFC 7871 section 7.2.1). All clients within this
    /// prefix get the same order.
    #[inline]
    pub fn scope(&self) -> u8 {
        self.scope
    }
}

/// Index in `AnswerTable::views`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ViewIndex(usize);

/// External view, which always exists and comes first.
const EXTERNAL: ViewIndex = ViewIndex(0);

impl AnswerTable {
    fn new(config: &Config, zones: &[ZoneData], seed: u64) -> (AnswerTable, map::MapWriter) {
        debug_assert_eq!(config.zones.len(), zones.len());
        let mut compiled: Vec<Zone> = (0..)
            .zip(&config.zones)
            .zip(zones)
            .flat_map(|((n, zone), data)| Zone::build(n, zone, data, seed))
            .collect();
        compiled.sort_by_key(|zone| std::cmp::Reverse(zone.label_count()));
        // Zones below another zone come before it.
        for n in 0..compiled.len() {
            let (before, rest) = compiled.split_at_mut(n);
            rest[0].set_position(before);
        }
        let clients = config.clusters.iter().enumerate();
        let clients = clients.map(|(i, cluster)| (ClusterId(i as u16), &cluster.client_cidrs[..]));
        let cluster_states = config.clusters.iter().map(|cluster| ClusterState {
            name: cluster.name.clone(),
            wire_label: [&[cluster.name.as_bytes().len() as u8], cluster.name.as_bytes()].concat().into(),
            synced: AtomicBool::new(false),
            from_snapshot: AtomicBool::new(false),
            namespaces: cluster.namespaces.clone(),
            impairments: AtomicU16::new(0),
            survivors: ArcSwap::default(),
        });
        let views = config.views();
        let internal = |n| views.binary_search(&View::Internal(ClusterId(n as u16))).map_or(EXTERNAL, ViewIndex);
        let hasher = FixedState::with_seed(seed);
        let (names, writer) = map::new(Box::new({
            let hasher = hasher.clone();
            move |key| hash_key(&hasher, key)
        }));
        let pending_registrations = config.cluster_secrets.as_ref().filter(|secrets| !secrets.listed);
        let pending_registrations = pending_registrations.map(|secrets| secrets.namespaces.clone());
        let table = AnswerTable {
            zones: compiled.into(),
            names,
            hasher,
            seed,
            proximities: views.iter().map(|&view| proximities(view, config)).collect(),
            geo_map: ArcSwap::from_pointee(GeoMap::new(config, GeoLayer::new(), Vec::new())),
            internal_views: (0..config.clusters.len()).map(internal).collect(),
            views: views.into(),
            clients: ClientTable::new(clients).expect("validation refuses overlapping client CIDRs"),
            explain_to: config.explain_to.as_slice().into(),
            cluster_states: cluster_states.collect(),
            unsynced: AtomicUsize::new(config.clusters.len() + usize::from(pending_registrations.is_some())),
            awaits_registrations: AtomicBool::new(pending_registrations.is_some()),
            pending_registrations,
            impaired_clusters: AtomicUsize::new(0),
            full_path_reasons: AtomicUsize::new(0),
            version: config.identity.version.as_deref().map(|text| text.as_bytes().into()),
            server: config.identity.server.as_deref().map(|text| text.as_bytes().into()),
            cookie_secrets: config.cookie_secrets,
            response_limit: ResponseLimit::new(config),
        };
        (table, writer)
    }
}

/// Writer of the answer table, which has no other writer.
///
/// A table has only one writer, so this does not compile:
///
/// ```compile_fail,E0277
/// fn needs_clone<T: Clone>() {}
/// needs_clone::<signpost_core::table::Publisher>();
/// ```
pub struct Publisher {
    config: Arc<Config>,
    table: Arc<AnswerTable>,
    names: NameWriter,
    published: Arc<ArcSwap<AnswerTable>>,
    compiler: Compiler,
    /// Buffer for a name in wire form.
    name: Vec<u8>,
    /// Buffer for a changed entry.
    entry_buffer: Vec<u8>,
    zone_labeler: Option<Box<ZoneLabeler>>,
}

/// Function that returns the number of a zone in metrics, see [`Publisher::label_zones`].
type ZoneLabeler = dyn Fn(&str) -> u8 + Send + Sync;

impl Publisher {
    /// Creates an empty table. `zones` has the data of `config.zones` in the same order. `seed` must be
    /// random, so that attackers cannot choose names that collide.
    pub fn new(config: Arc<Config>, zones: &[ZoneData], seed: u64) -> (Publisher, TableReader) {
        let (table, names) = AnswerTable::new(&config, zones, seed);
        let table = Arc::new(table);
        let published = Arc::new(ArcSwap::from(table.clone()));
        let reader = TableReader { published: published.clone() };
        (Publisher::with_table(config, table, names, published), reader)
    }

    fn with_table(
        config: Arc<Config>,
        table: Arc<AnswerTable>,
        names: map::MapWriter,
        published: Arc<ArcSwap<AnswerTable>>,
    ) -> Publisher {
        let namespaces = table.zones.iter().map(|_| HashMap::with_hasher(table.hasher.clone())).collect();
        let names = NameWriter { map: names, namespaces };
        let (compiler, name, entry_buffer) = (Compiler::default(), Vec::new(), Vec::new());
        Publisher { config, table, names, published, compiler, name, entry_buffer, zone_labeler: None }
    }

    /// Replaces the table by a new one for `config` and returns the old one.
    ///
    /// `fill` publishes all services in the new table before it is swapped in. `synced` reports whether a
    /// cluster is already synced.
    pub fn replace(
        &mut self,
        config: Arc<Config>,
        zones: &[ZoneData],
        fill: impl FnOnce(&mut Publisher),
        synced: impl Fn(ClusterId) -> bool,
    ) -> Retired {
        let (table, names) = AnswerTable::new(&config, zones, self.table.seed);
        let mut next = Publisher::with_table(config, Arc::new(table), names, self.published.clone());
        next.zone_labeler = self.zone_labeler.take();
        next.apply_zone_labels();
        fill(&mut next);
        for i in 0..next.config.clusters.len() {
            let id = ClusterId(i as u16);
            if synced(id) {
                next.set_synced(id);
            }
        }
        let old = next.published.swap(next.table.clone());
        *self = next;
        Retired(old)
    }

    /// Publishes a service in all zones, or removes it if `service` is `None`. Returns the data that answers omit.
    pub fn publish(&mut self, key: &ServiceKey, service: Option<&FederatedService>) -> Vec<Omission> {
        self.publish_with(key, service, &RuntimeOverrides::NONE)
    }

    /// Publishes a service like [`publish`](Publisher::publish), with its load and health.
    pub fn publish_with(
        &mut self,
        key: &ServiceKey,
        service: Option<&FederatedService>,
        overrides: &RuntimeOverrides<'_>,
    ) -> Vec<Omission> {
        let Publisher { config, table, names, compiler, name, .. } = self;
        let mut omissions = Vec::new();
        let mut exports = Exports::new(service, config);
        for zone in table.zones.iter().filter(|zone| zone.has_services()) {
            let service = match zone.is_mcs() {
                true => exports.in_mcs(&mut omissions),
                false => exports.in_federation(),
            };
            if write_service_name(name, &key.name, &key.namespace, &zone.apex).is_err() {
                // Names that are too long were never added.
                omissions
                    .extend(service.map(|_| Omission::LongName { zone: zone.apex.clone(), name: key.to_string() }));
                continue;
            }
            let key = zone.key(name);
            let hash = hash_key(&table.hasher, key);
            names.map.prefetch(hash);
            match service.map(|service| compiler.compile(service, name, zone, config, overrides)) {
                Some(Ok(compiled)) => {
                    let views = table.visible_in(compiled.entry);
                    if views.is_empty() {
                        names.remove(table, hash, key);
                    } else {
                        omissions.extend(compiled.omissions);
                        names.insert(table, hash, compiled.entry, &views);
                    }
                }
                Some(Err(omission)) => {
                    omissions.push(omission);
                    names.remove(table, hash, key);
                }
                None => names.remove(table, hash, key),
            }
        }
        for backend in service.into_iter().flat_map(|service| &service.backends) {
            self.add_survivor(backend.cluster, key);
        }
        omissions.sort();
        omissions.dedup();
        omissions
    }

    /// Updates the load shedding of a service in each cluster. [`publish_with`](Publisher::publish_with) is
    /// slower, and only necessary if other data of the service changed too.
    pub fn set_service_shedding(&mut self, key: &ServiceKey, shedding: impl Fn(ClusterId) -> Shedding) {
        self.update_states(key, |cluster, state| state.shedding = shedding(cluster));
    }

    /// Updates whether a cluster has a ready endpoint of a service. The service must not be headless there,
    /// and nothing else may have changed.
    pub fn set_ready(&mut self, key: &ServiceKey, cluster: ClusterId, ready: bool) {
        self.update_states(key, |id, state| {
            if id == cluster {
                state.ready = ready;
            }
        });
    }

    /// Changes the state of the service's candidates in all zones.
    fn update_states(&mut self, key: &ServiceKey, change: impl Fn(ClusterId, &mut RuntimeState)) {
        let Publisher { table, names, name, entry_buffer, .. } = self;
        for zone in table.zones.iter().filter(|zone| zone.has_services()) {
            if write_service_name(name, &key.name, &key.namespace, &zone.apex).is_err() {
                // Names that are too long were never added.
                continue;
            }
            let key = zone.key(name);
            let hash = hash_key(&table.hasher, key);
            let Some(entry) = names.map.get(hash, key).and_then(ServiceEntry::new) else { continue };
            entry.write_with_states(entry_buffer, &change);
            if *entry_buffer != *entry.octets() {
                names.map.insert(hash, entry_buffer);
            }
        }
    }

    /// Marks a cluster as synced, or as absent because it did not sync in time. From now on, names that it does not
    /// have count as nonexistent.
    pub fn set_synced(&mut self, cluster: ClusterId) {
        let cluster_state = &self.table.cluster_states[cluster.index()];
        if !cluster_state.synced.swap(true, Ordering::AcqRel) {
            self.table.unsynced.fetch_sub(1, Ordering::Release);
        }
    }

    /// Ends the wait for the registration Secrets. From now on, names that only registered clusters may have count
    /// as nonexistent.
    pub fn ignore_pending_registrations(&mut self) {
        if self.table.awaits_registrations.swap(false, Ordering::AcqRel) {
            self.table.unsynced.fetch_sub(1, Ordering::Release);
        }
    }

    /// Sets whether a cluster's data is from a snapshot. Its answers then have the extended error Stale
    /// Answer (RFC 8914).
    pub fn set_from_snapshot(&mut self, cluster: ClusterId, from_snapshot: bool) {
        let before = self.table.cluster_states[cluster.index()].from_snapshot.swap(from_snapshot, Ordering::AcqRel);
        self.count_full_path_reason(before, from_snapshot);
    }

    /// Updates the number of reasons for the full path when a reason of a cluster changes from `before` to `now`.
    fn count_full_path_reason(&mut self, before: bool, now: bool) {
        match (before, now) {
            (false, true) => self.table.full_path_reasons.fetch_add(1, Ordering::Release),
            (true, false) => self.table.full_path_reasons.fetch_sub(1, Ordering::Release),
            _ => 0,
        };
    }

    /// Updates the load shedding of a whole cluster. No entry is rewritten.
    pub fn set_cluster_shedding(&mut self, cluster: ClusterId, shedding: Shedding) {
        self.set_impairments(cluster, SHEDDING, shedding.to_bits());
    }

    /// Sets whether a cluster's API server is unresponsive. Its data may be outdated, so its candidates come
    /// last in their band. No entry is rewritten.
    pub fn set_unresponsive(&mut self, cluster: ClusterId, unresponsive: bool) {
        self.set_impairments(cluster, UNRESPONSIVE, if unresponsive { UNRESPONSIVE } else { 0 });
    }

    /// Sets whether most services of a cluster became unready at once. It then comes behind all other clusters. No
    /// entry is rewritten.
    pub fn set_mass_unready(&mut self, cluster: ClusterId, unready: bool) {
        self.set_impairments(cluster, MASS_UNREADY, if unready { MASS_UNREADY } else { 0 });
    }

    /// Replaces the bits in `mask` of the cluster's impairments.
    fn set_impairments(&mut self, cluster: ClusterId, mask: u16, bits: u16) {
        let impairments = &self.table.cluster_states[cluster.index()].impairments;
        let before = impairments.load(Ordering::Relaxed);
        let after = before & !mask | bits;
        impairments.store(after, Ordering::Release);
        match (before, after) {
            (0, 1..) => self.table.impaired_clusters.fetch_add(1, Ordering::Release),
            (1.., 0) => self.table.impaired_clusters.fetch_sub(1, Ordering::Release),
            _ => 0,
        };
    }

    /// Reserves space for this total number of services. Growing once is faster than growing repeatedly.
    pub fn reserve(&mut self, services: usize) {
        let zones = self.table.zones.iter().filter(|zone| zone.has_services()).count();
        self.names.map.reserve(services * zones);
    }

    /// Sets the function that numbers zones for metrics by their configured name. It also applies to later
    /// configurations.
    pub fn label_zones(&mut self, label: impl Fn(&str) -> u8 + Send + Sync + 'static) {
        self.zone_labeler = Some(Box::new(label));
        self.apply_zone_labels();
    }

    fn apply_zone_labels(&self) {
        let Some(label) = &self.zone_labeler else { return };
        for zone in &self.table.zones {
            zone.set_label(label(&self.config.zones[zone.config_index].name.to_string()));
        }
    }

    /// Sets the geo map, which must match the clusters of the current configuration.
    pub fn set_geo_map(&mut self, geo_map: GeoMap) {
        self.table.geo_map.store(Arc::new(geo_map));
    }

    /// Returns a publisher for later geo maps. It is valid until [`replace`](Publisher::replace).
    pub fn geo_map_publisher(&self) -> GeoMapPublisher {
        GeoMapPublisher(self.published.clone())
    }

    pub fn config(&self) -> &Arc<Config> {
        &self.config
    }

    /// Returns the number of services and namespaces in all zones.
    pub fn name_count(&self) -> usize {
        self.names.map.len()
    }
}

/// Replaced data that readers may still use for a moment.
///
/// Freeing it takes milliseconds. The owner therefore waits until it [is unused](Retired::is_unused) before
/// dropping it. Otherwise, the last worker that uses it would free it between queries.
#[must_use = "if dropped immediately, a worker may have to free it"]
pub struct Retired(Arc<dyn Send + Sync>);

impl Retired {
    /// Reports whether all readers have finished using the data.
    pub fn is_unused(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}

/// Writer of the name map with the state that only the writer needs.
struct NameWriter {
    map: map::MapWriter,
    /// Number of services per view, by zone and namespace.
    namespaces: Vec<HashMap<Box<[u8]>, Vec<u32>, FixedState>>,
}

impl NameWriter {
    /// Inserts or replaces the entry of a service. `after` contains the views in which the new entry is
    /// visible.
    fn insert(&mut self, table: &AnswerTable, hash: u64, new_entry: &[u8], after: &ViewSet) {
        let key = map::entry_key(new_entry);
        let before = match self.map.get(hash, key) {
            // A repeated list mostly returns unchanged objects.
            Some(entry) if entry == new_entry => return,
            Some(entry) => table.visible_in(entry),
            None => ViewSet::default(),
        };
        let namespace = namespace_of(key);
        // The namespace must exist before its first service and until its last one is removed.
        self.update_namespace(table, namespace, after, &before, 1);
        self.map.insert(hash, new_entry);
        self.update_namespace(table, namespace, &before, after, -1);
    }

    fn remove(&mut self, table: &AnswerTable, hash: u64, key: NameKey<'_>) {
        let Some(entry) = self.map.get(hash, key).filter(|entry| ServiceEntry::new(entry).is_some()) else { return };
        let before = table.visible_in(entry);
        self.map.remove(hash, key);
        self.update_namespace(table, namespace_of(key), &before, &ViewSet::default(), -1);
    }

    /// Adds `change` to the namespace's number of services in those `views` that are not in `except`.
    fn update_namespace(
        &mut self,
        table: &AnswerTable,
        namespace: NameKey<'_>,
        views: &ViewSet,
        except: &ViewSet,
        change: i32,
    ) {
        if views.is_subset(except) {
            return;
        }
        let zone = &mut self.namespaces[usize::from(namespace.zone)];
        if !zone.contains_key(namespace.name) {
            zone.insert(namespace.name.into(), vec![0; table.views.len()]);
        }
        let counts = zone.get_mut(namespace.name).expect("the namespace was inserted above");
        let mut set = ViewSet::default();
        let mut changed = false;
        for (view, count) in counts.iter_mut().enumerate() {
            if views.contains(view) && !except.contains(view) {
                let was_visible = *count > 0;
                *count = count.saturating_add_signed(change);
                changed |= was_visible != (*count > 0);
            }
            if *count > 0 {
                set.insert(view);
            }
        }
        if set.is_empty() {
            zone.remove(namespace.name);
            if changed {
                self.map.remove(hash_key(&table.hasher, namespace), namespace);
            }
        } else if changed {
            self.map.insert(hash_key(&table.hasher, namespace), &encode_namespace(namespace, &set));
        }
    }
}

/// Returns the key of the service's namespace.
fn namespace_of(service: NameKey<'_>) -> NameKey<'_> {
    NameKey { name: &service.name[1 + usize::from(service.name[0])..], ..service }
}

impl AnswerTable {
    /// Returns the views that a service exists in: all if a cluster exposes it, otherwise those of its own
    /// clusters and those that reach its pods. Returns an empty set for a namespace.
    fn visible_in(&self, entry: &[u8]) -> ViewSet {
        let mut set = ViewSet::default();
        let Some(service) = ServiceEntry::new(entry) else { return set };
        let exposed = service.candidates().any(|candidate| candidate.has(entry::flag::EXPOSED));
        for (view, proximities) in self.proximities.iter().enumerate() {
            let mut candidates = service.candidates();
            if exposed
                || candidates.any(|candidate| candidate.is_visible_from(proximities[candidate.cluster().index()]))
            {
                set.insert(view);
            }
        }
        set
    }
}

/// Reader of the answer table. Each worker thread has its own reader.
#[derive(Clone)]
pub struct TableReader {
    published: Arc<ArcSwap<AnswerTable>>,
}

impl TableReader {
    /// Calls `read` with the published table, usually for a batch of queries. Replaced entries stay in memory
    /// until `read` returns, so it must not wait.
    pub fn with<T>(&self, read: impl FnOnce(&PinnedTable<'_>) -> T) -> T {
        let table = self.published.load();
        let geo_map = table.geo_map.load();
        let common_proximities = geo_map.common_proximities();
        // Read before any name is looked up: a name that is missing later may belong to a cluster that was
        // unsynced here.
        let all_synced = table.unsynced.load(Ordering::Acquire) == 0;
        let needs_full_path = table.full_path_reasons.load(Ordering::Relaxed) != 0;
        let unimpaired = table.impaired_clusters.load(Ordering::Relaxed) == 0;
        let names = table.names.pin();
        read(&PinnedTable {
            names,
            table: &table,
            geo_map: &geo_map,
            common_proximities,
            all_synced,
            needs_full_path,
            unimpaired,
        })
    }
}

/// Published table during a batch of queries. Services can change during the batch; each lookup returns the
/// old or the new state.
pub struct PinnedTable<'a> {
    table: &'a AnswerTable,
    geo_map: &'a GeoMap,
    /// Proximity of each cluster if it is the same for all external clients.
    common_proximities: Option<&'a [Proximity]>,
    /// True if every cluster was synced when the batch began.
    all_synced: bool,
    needs_full_path: bool,
    /// True if no cluster sheds load, is unresponsive or lost most of its services.
    unimpaired: bool,
    names: map::PinnedMap<'a>,
}

/// Index in the table's zones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct ZoneIndex(usize);

/// Hash of a name for [`PinnedTable::service`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NameHash(u64);

impl PinnedTable<'_> {
    /// Returns the closest enclosing zone of the name.
    pub fn find_zone(&self, query: &Question) -> Option<ZoneIndex> {
        self.table.zones.iter().position(|zone| zone.contains(query)).map(ZoneIndex)
    }

    /// Returns the zone with services whose apex begins at the start of `name`, and the length of the apex in
    /// octets. Returns `None` if there is none, or if a zone below it could be closer.
    #[inline(always)]
    pub fn find_service_zone(&self, name: &[u8]) -> Option<((ZoneIndex, &Zone), usize)> {
        for (n, zone) in self.table.zones.iter().enumerate() {
            let apex = zone.apex.as_wire();
            if name.get(..apex.len()).is_some_and(|name| names_equal(name, apex)) {
                return zone.is_innermost.then_some(((ZoneIndex(n), zone), apex.len()));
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

    /// Returns the hash of a name, which has the labels before the apex in wire form.
    #[inline]
    pub fn hash_name(&self, zone: &Zone, name: &[u8]) -> NameHash {
        NameHash(hash_key(&self.table.hasher, NameKey { zone: zone.number, name }))
    }

    /// Prefetches the slot of a name. Call it some queries before [`prefetch_entry`](PinnedTable::prefetch_entry).
    #[inline]
    pub fn prefetch_slot(&self, hash: NameHash) {
        self.names.prefetch_slot(hash.0);
    }

    /// Prefetches the entry of a name. Call it some queries before [`service`](PinnedTable::service). `ports`
    /// includes the port list.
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

    /// Returns the service with this name, which is `S.N` in wire form.
    #[inline]
    pub fn service(&self, hash: NameHash, zone: &Zone, name: &[u8]) -> Option<ServiceEntry<'_>> {
        self.names.get(hash.0, NameKey { zone: zone.number, name }).and_then(ServiceEntry::new)
    }

    /// Returns the service as this client sees it.
    #[inline(always)]
    pub fn service_view<'s>(
        &'s self,
        entry: ServiceEntry<'s>,
        zone: &'s Zone,
        client_context: ClientContext<'s>,
    ) -> ServiceView<'s> {
        let policy = &zone.policy;
        let for_view = |external, internal| if client_context.view == EXTERNAL { external } else { internal };
        let (ttl, limits) = match entry.settings() {
            None => (policy.ttl, for_view(policy.external, policy.internal)),
            Some(ServiceSettings { ttl, external, internal, .. }) => (ttl, for_view(external, internal)),
        };
        let (proximities, cluster_states, apex) =
            (client_context.proximities, &self.table.cluster_states, zone.apex.as_wire());
        let (families, internal, mcs) = (policy.families, client_context.view != EXTERNAL, zone.is_mcs());
        let (unimpaired, max_pods) = (self.unimpaired, policy.max_pods);
        let context = AnswerContext {
            proximities,
            cluster_states,
            unimpaired,
            families,
            ttl,
            limits,
            max_pods,
            internal,
            mcs,
            apex,
        };
        ServiceView::new(entry, context)
    }

    /// Returns the service if all its candidates are equal for all external clients.
    #[inline(always)]
    pub fn equal_candidates<'s>(&'s self, entry: ServiceEntry<'s>, zone: &Zone) -> Option<EqualCandidates<'s>> {
        let all_equal = self.common_proximities.is_some() && self.unimpaired && entry.is_uniform_without_load();
        all_equal.then(|| EqualCandidates::new(entry, zone.a_record_header, zone.policy.external))
    }

    /// Reports whether the client at `address` may query [`EXPLAIN_LABEL`] names.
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

    /// Reports whether some answers need the full path, because a cluster [is from a
    /// snapshot](Publisher::set_from_snapshot) or [lost most of its
    /// services](Publisher::set_surviving_services).
    #[inline]
    pub fn needs_full_path(&self) -> bool {
        self.needs_full_path
    }

    /// Reports whether a cluster that [is from a snapshot](Publisher::set_from_snapshot) has a backend of
    /// this service.
    #[inline]
    pub fn is_from_snapshot(&self, entry: ServiceEntry<'_>) -> bool {
        self.needs_full_path && self.has_snapshot_backend(entry)
    }

    #[cold]
    #[inline(never)]
    fn has_snapshot_backend(&self, entry: ServiceEntry<'_>) -> bool {
        let is_restored =
            |cluster: ClusterId| self.table.cluster_states[cluster.index()].from_snapshot.load(Ordering::Relaxed);
        entry.candidates().any(|candidate| is_restored(candidate.cluster()))
    }

    /// Reports whether a cluster was not synced when the batch began.
    #[inline]
    pub fn has_unsynced_clusters(&self) -> bool {
        !self.all_synced
    }

    /// Reports whether an unsynced cluster can export services in this namespace. With `cluster`, only the
    /// cluster of this name counts. Call it before the lookup: a cluster's services are in the table before it
    /// counts as synced.
    pub fn may_miss_services(&self, namespace: &[u8], cluster: Option<&[u8]>) -> bool {
        if !is_label(namespace) || !cluster.is_none_or(is_label) {
            return false;
        }
        let Ok(namespace) = std::str::from_utf8(namespace) else { return false };
        let is_unsynced = |cluster_state: &&ClusterState| {
            !cluster_state.synced.load(Ordering::Acquire)
                && cluster.is_none_or(|name| cluster_state.name.as_bytes() == name)
        };
        let is_pending = self.table.awaits_registrations.load(Ordering::Acquire)
            && self.table.pending_registrations.as_ref().is_some_and(|namespaces| namespaces.allows(namespace));
        is_pending
            || self
                .table
                .cluster_states
                .iter()
                .filter(is_unsynced)
                .any(|cluster_state| cluster_state.namespaces.allows(namespace))
    }

    /// Returns the view of a client. With [`ViewRule::BySource`], a query with a client subnet is external,
    /// because it concerns other clients.
    #[inline(always)]
    pub fn view(&self, rule: ViewRule, client: &IpAddr, has_subnet: bool) -> View {
        match rule {
            ViewRule::Fixed(view) => view,
            ViewRule::BySource if has_subnet => View::External,
            ViewRule::BySource => self.table.clients.cluster_of(*client).map_or(View::External, View::Internal),
        }
    }

    /// Returns the context of a client. `address` is only called if the location matters. The table has the
    /// views of all listeners.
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
                (view, &*self.table.proximities[view.0], 0)
            }
        };
        ClientContext { view, proximities, scope }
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

    /// Reports why the limit for responses does not apply to a client; `None` if it does.
    pub fn limit_exemption(&self, client: &IpAddr) -> Option<LimitExemption> {
        let is_cluster_client = self.table.clients.cluster_of(*client).is_some();
        self.table.response_limit.as_ref()?.exemption(*client, is_cluster_client)
    }
}
