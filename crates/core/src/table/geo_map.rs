//! Client locations as the table uses them: a client's view or address gives the proximity of each cluster.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use ipnet::IpNet;

use super::{AnswerTable, EXTERNAL, Retired, ViewIndex};
use crate::latency::ClusterTimes;
use crate::location::{
    ClientOrderings, ClientPosition, DistanceRank, GeoLocation, Layer, LookupProgress, OrderingId, Proximity,
    RoundTrips, SelectorMap, Selectors, SiteRanker, UNKNOWN_LOCATION, look_up_private, ranks_by_time,
};
use crate::memory::prefetch;
use crate::model::{ClusterId, Label, View};
use crate::settings::{ClientSelector, Config, PlaceList};

/// IP prefixes with their geographic locations, from the configuration or a place file. They can be nested.
pub type GeoLayer = Vec<(IpNet, GeoLocation)>;
/// Locations from a GeoIP database, as [`read_database`](crate::location::read_database) returns them.
pub type DatabaseLayer = Layer<GeoLocation>;

/// Proximity of each cluster for all clients. Valid for one list of clusters.
#[derive(Clone)]
pub struct GeoMap {
    orderings: ClientOrderings,
    /// Table of how near each cluster is to clients, stored row by row. Each column is a cluster. Each row belongs to one
    /// preference order of the clusters in `orderings`.
    proximities: Box<[Proximity]>,
    cluster_count: usize,
    /// Distance and reachability of each cluster for the clients of each view, indexed by view and then by `ClusterId`.
    pub(super) views: Box<[Box<[Proximity]>]>,
    /// Order of the own cluster, for resolvers at an unknown location; `None` without `latency.resolvers`.
    own_order: Option<Box<[u8]>>,
    /// Selectors of `clients` that match; `None` if the configuration has none.
    selectors: Option<Arc<ClientSelectors>>,
}

/// Selectors of the key `clients` that match each client.
struct ClientSelectors {
    external: SelectorMap,
    /// Selectors of the clients inside clusters, indexed by view.
    by_view: Box<[Selectors]>,
}

impl ClientSelectors {
    /// Returns `None` if `config` has no `clients`. `configured` has the layers that take precedence over `databases`.
    fn new(config: &Config, configured: &[GeoLayer], databases: &[DatabaseLayer]) -> Option<ClientSelectors> {
        let selectors = config.client_selectors();
        if selectors.is_empty() {
            return None;
        }

        let mut stacks = Vec::new();
        for (bit, selector) in selectors.iter().enumerate() {
            stacks.push(vec![Layer::from_prefixes(selector.cidrs.iter().map(|net| (*net, 1 << bit)))]);
        }
        // A client's region and its country can come from different sources, so each has its own stack.
        stacks.push(convert_layers(configured, databases, |location| selectors_by_region(&selectors, location)));
        stacks.push(convert_layers(configured, databases, |location| selectors_by_codes(&selectors, location)));

        let by_view = config.views().into_iter().map(|view| match view {
            View::External => 0,
            View::Internal(cluster) => matching_selectors(&selectors, &config.cluster(cluster).location()),
        });
        Some(ClientSelectors { external: SelectorMap::new(&stacks), by_view: by_view.collect() })
    }
}

/// Returns a bit for each of `selectors` that contains `location`.
fn matching_selectors(selectors: &[&ClientSelector], location: &GeoLocation) -> Selectors {
    let mut matching = 0;
    for (bit, selector) in selectors.iter().enumerate() {
        matching |= Selectors::from(selector.contains(location)) << bit;
    }
    matching
}

/// Returns the selectors that match the region of a location; `None` if it has no position.
fn selectors_by_region(selectors: &[&ClientSelector], location: &GeoLocation) -> Option<Selectors> {
    let only_region = GeoLocation { region: location.region.clone(), ..GeoLocation::default() };
    location.has_position().then(|| matching_selectors(selectors, &only_region))
}

/// Returns the selectors that match the codes of a location, such as that of a country; `None` if it has none.
fn selectors_by_codes(selectors: &[&ClientSelector], location: &GeoLocation) -> Option<Selectors> {
    location.has_codes().then(|| matching_selectors(selectors, &GeoLocation { region: None, ..location.clone() }))
}

/// Returns the position of a location; `None` if it only has codes, so that a later layer can locate its clients.
fn client_position(location: &GeoLocation) -> Option<ClientPosition> {
    (location.has_position() || !location.has_codes()).then(|| ClientPosition::Located(location.clone()))
}

/// Returns all sources of locations in the order of precedence, with the values that `convert` gives to their locations.
fn convert_layers<T>(
    configured: &[GeoLayer],
    databases: &[DatabaseLayer],
    convert: impl Fn(&GeoLocation) -> Option<T>,
) -> Vec<Layer<T>> {
    let mut layers = Vec::new();
    for prefixes in configured {
        layers
            .push(Layer::from_prefixes(prefixes.iter().filter_map(|(net, location)| Some((*net, convert(location)?)))));
    }
    layers.extend(databases.iter().map(|database| database.filter_map(&convert)));
    layers
}

impl GeoMap {
    /// Builds the map from client networks to cluster proximities. `places` has the IP prefixes read from the files in
    /// `config.location.places`. `databases` has the locations of each GeoIP database.
    ///
    /// If prefixes overlap, the order of precedence is: `location.places` (inline or in files), the clusters' client CIDRs,
    /// and then the databases in their configured order.
    pub fn new(config: &Config, places: GeoLayer, databases: Vec<DatabaseLayer>) -> GeoMap {
        GeoMap::with_round_trips(config, BTreeMap::new(), places, databases)
    }

    /// Builds the map like [`GeoMap::new`]. The networks in `measured` take precedence over all locations.
    ///
    /// A reload keeps the map while the daemon's `MapInputs` are equal. They must have each setting that is read here.
    pub fn with_round_trips(
        config: &Config,
        measured: BTreeMap<IpNet, RoundTrips>,
        places: GeoLayer,
        databases: Vec<DatabaseLayer>,
    ) -> GeoMap {
        let cluster_count = config.clusters.len();
        let measured = measured
            .into_iter()
            .map(|(net, times)| (net, ClientPosition::Measured(ranks_by_time(&times, cluster_count))));
        let mut operator = places;
        operator.extend(inline_places(config));
        let clusters = cluster_clients(config).map(|(cidr, location, _)| (cidr, location)).collect();
        let configured = [operator, clusters];
        let selectors = ClientSelectors::new(config, &configured, &databases).map(Arc::new);
        let located = convert_layers(&configured, &databases, client_position);
        let positions = [Layer::from_prefixes(measured)].into_iter().chain(located);

        let ranker = SiteRanker::new(&config.cluster_sites(), config.location.region_distances());
        let times = ClusterTimes::default();
        let views = view_proximities(config, &times);
        let own_order = own_order(config, &times);
        let orderings = ClientOrderings::build(&ranker, positions, own_order.as_deref());
        GeoMap { proximities: proximities(&orderings), orderings, cluster_count, views, own_order, selectors }
    }

    /// Returns a copy with other values for the parts that follow the times between the clusters.
    fn with_cluster_orders(&self, views: &[Box<[Proximity]>], own_order: Option<&[u8]>) -> GeoMap {
        let mut map = GeoMap { views: views.into(), ..self.clone() };
        if let Some((old, new)) = map.own_order.as_mut().zip(own_order) {
            *old = new.into();
            map.orderings.set_fallback(new);
            map.proximities = proximities(&map.orderings);
        }
        map
    }

    pub fn client_orderings(&self) -> &ClientOrderings {
        &self.orderings
    }

    /// Returns how near each cluster is, if that is the same for all external clients. Otherwise returns `None`.
    pub(super) fn common_proximities(&self) -> Option<&[Proximity]> {
        (!self.orderings.depends_on_location()).then(|| self.proximities(UNKNOWN_LOCATION))
    }

    /// Returns the proximity of each cluster and the scope prefix length for client subnets (RFC 7871).
    #[inline(always)]
    pub(super) fn look_up(&self, address: ClientAddress<'_>) -> (&[Proximity], u8) {
        let (ordering, scope) = self.orderings.look_up(address.address, address.is_subnet, address.progress);
        if address.is_subnet && ordering == UNKNOWN_LOCATION {
            let (ordering, scope) = self.order_of_unknown_subnet(address.address, address.source, scope);
            return (self.proximities(ordering), scope);
        }
        (self.proximities(ordering), scope)
    }

    /// Returns the order and the scope for a client subnet at an unknown location. `scope` is the result of its lookup.
    #[cold]
    #[inline(never)]
    fn order_of_unknown_subnet(&self, subnet: &IpAddr, resolver: &IpAddr, scope: u8) -> (OrderingId, u8) {
        match self.stands_for_resolver(subnet) {
            (true, min_scope) => (self.orderings.look_up(resolver, false, None).0, min_scope),
            (false, min_scope) => (UNKNOWN_LOCATION, scope.max(min_scope)),
        }
    }

    /// Returns the selectors of `clients` that match a client in the view with this index, and the scope of the result.
    #[inline]
    pub(super) fn selectors(&self, view: ViewIndex, address: ClientAddress<'_>) -> (Selectors, u8) {
        match &self.selectors {
            None => (0, 0),
            Some(selectors) if view != EXTERNAL => (selectors.by_view[view.0], 0),
            Some(selectors) if address.is_subnet => {
                self.selectors_of_subnet(&selectors.external, address.address, address.source)
            }
            Some(selectors) => selectors.external.look_up(*address.address, false),
        }
    }

    /// Returns the selectors in `map` that match a client subnet, and the scope of the result.
    #[inline(never)]
    fn selectors_of_subnet(&self, map: &SelectorMap, subnet: &IpAddr, resolver: &IpAddr) -> (Selectors, u8) {
        let (selectors, scope) = map.look_up(*subnet, true);
        if selectors != 0 {
            return (selectors, scope);
        }
        match self.stands_for_resolver(subnet) {
            (true, min_scope) => (map.look_up(*resolver, false).0, min_scope),
            (false, min_scope) => (0, scope.max(min_scope)),
        }
    }

    /// Reports whether a client subnet stands for the address of the resolver that sent it (RFC 7871 section 10). That is
    /// the case if the subnet is private, has no order of its own, and matches no selector.
    ///
    /// Also returns the length of a prefix whose subnets all have this result. A shorter scope would let the resolver's
    /// cache give its own answer to a placed subnet, or the answer for an unknown public subnet to a private one.
    pub(super) fn stands_for_resolver(&self, subnet: &IpAddr) -> (bool, u8) {
        let (is_private, range_scope) = look_up_private(*subnet);
        if !is_private {
            return (false, range_scope);
        }
        let (ordering, ordering_scope) = self.orderings.look_up(subnet, true, None);
        let (selectors, selectors_scope) =
            self.selectors.as_ref().map_or((0, 0), |selectors| selectors.external.look_up(*subnet, true));
        (ordering == UNKNOWN_LOCATION && selectors == 0, range_scope.max(ordering_scope).max(selectors_scope))
    }

    /// Starts to look up the location of `address`. The lookup has three steps, each prefetching the memory for the next.
    #[inline(always)]
    pub(super) fn begin_lookup(&self, address: ClientAddress<'_>) -> LookupProgress {
        let (progress, next) = self.orderings.prefixes(address.is_subnet).begin(address.address);
        prefetch(next);
        progress
    }

    /// Runs step two of three in the lookup of a client's location. Returns `None` if `begin_lookup` has not run step one.
    #[inline(always)]
    pub(super) fn continue_lookup(&self, address: ClientAddress<'_>) -> Option<LookupProgress> {
        let (progress, last) = self.orderings.prefixes(address.is_subnet).advance(address.progress?);
        prefetch(last);
        Some(progress)
    }

    #[inline]
    fn proximities(&self, ordering: OrderingId) -> &[Proximity] {
        &self.proximities[usize::from(ordering.0) * self.cluster_count..][..self.cluster_count]
    }
}

/// Address that determines a client's location.
#[derive(Debug, Clone, Copy)]
pub struct ClientAddress<'a> {
    address: &'a IpAddr,
    /// True if the address is the first one of a client subnet (RFC 7871).
    is_subnet: bool,
    /// Source address of the query, for which a [private subnet can stand](GeoMap::stands_for_resolver).
    source: &'a IpAddr,
    /// Intermediate result of a location lookup for this address, if one was started early to prefetch memory.
    progress: Option<LookupProgress>,
}

impl<'a> ClientAddress<'a> {
    /// Wraps `address` for a lookup of the client's location. `is_subnet` is true if `address` comes from the EDNS Client
    /// Subnet option, and false if it is the source address of the query.
    #[inline]
    pub fn new(address: &'a IpAddr, is_subnet: bool) -> ClientAddress<'a> {
        ClientAddress { address, is_subnet, source: address, progress: None }
    }

    /// Wraps the addresses of a query: its `source`, and the first address of its client subnet if the listener uses one.
    #[inline]
    pub fn of_query(source: &'a IpAddr, subnet: Option<&'a IpAddr>) -> ClientAddress<'a> {
        ClientAddress { source, ..ClientAddress::new(subnet.unwrap_or(source), subnet.is_some()) }
    }

    /// Attaches a partly done location lookup of this address, so that it is resumed. `progress` must come from
    /// [`prefetch_location`](super::PinnedTable::prefetch_location) or
    /// [`prefetch_ordering`](super::PinnedTable::prefetch_ordering) of the same [`PinnedTable`](super::PinnedTable).
    #[inline]
    pub fn with_progress(self, progress: Option<LookupProgress>) -> ClientAddress<'a> {
        ClientAddress { progress, ..self }
    }

    pub fn address(&self) -> IpAddr {
        *self.address
    }
}

/// Returns the IP prefixes and locations written directly in the configuration. They override equal prefixes from files.
pub fn inline_places(config: &Config) -> impl Iterator<Item = (IpNet, GeoLocation)> {
    let inline = config.location.places.iter().filter_map(|place| match place {
        PlaceList::Inline { region, availability_zone, cidrs } => Some((region, availability_zone, cidrs)),
        PlaceList::File(_) => None,
    });
    inline.flat_map(|(region, availability_zone, cidrs)| {
        let location = GeoLocation {
            region: Some(region.clone()),
            availability_zones: availability_zone.iter().cloned().collect(),
            ..GeoLocation::default()
        };
        cidrs.iter().map(move |cidr| (*cidr, location.clone()))
    })
}

/// Returns the client CIDRs of each cluster with the cluster's location and name.
pub fn cluster_clients(config: &Config) -> impl Iterator<Item = (IpNet, GeoLocation, &Label)> {
    config.clusters.iter().flat_map(|cluster| {
        let location = cluster.location();
        cluster.client_cidrs.iter().map(move |cidr| (*cidr, location.clone(), &cluster.name))
    })
}

/// Handle that changes the [`GeoMap`] of one answer table, from any thread. Each method replaces one part of the map and
/// keeps the others. It returns the old map, or `None` if nothing changed or the table no longer exists.
pub struct GeoMapPublisher {
    pub(super) table: Weak<AnswerTable>,
}

impl GeoMapPublisher {
    /// Publishes the locations of `geo_map`.
    pub fn publish(&self, geo_map: GeoMap) -> Option<Retired> {
        self.update(|old| Some(geo_map.with_cluster_orders(&old.views, old.own_order.as_deref())))
    }

    /// Publishes the orders for the clients inside clusters, and for resolvers at an unknown location.
    pub fn order_clusters(&self, config: &Config, times: &ClusterTimes) -> Option<Retired> {
        let views = view_proximities(config, times);
        let own_order = own_order(config, times);
        self.update(|old| {
            let is_changed = old.views != views || old.own_order != own_order;
            is_changed.then(|| old.with_cluster_orders(&views, own_order.as_deref()))
        })
    }

    /// Replaces the map by the result of `change`, which is called again if another thread has replaced it meanwhile.
    fn update(&self, change: impl Fn(&GeoMap) -> Option<GeoMap>) -> Option<Retired> {
        let table = self.table.upgrade()?;
        loop {
            let old = table.geo_map.load_full();
            let new = Arc::new(change(&old)?);
            if Arc::ptr_eq(&table.geo_map.compare_and_swap(&old, new), &old) {
                return Some(Retired(old));
            }
        }
    }
}

/// Returns the order of the clusters as seen from this instance's cluster, if resolvers at an unknown location get it.
///
/// Most resolvers prefer the name server that responds fastest, so they are probably near the instance that they ask.
fn own_order(config: &Config, times: &ClusterTimes) -> Option<Box<[u8]>> {
    let own_cluster = config.cluster_of_resolvers()?;
    let mut ranks = times.distance_ranks(config, own_cluster);
    ranks[own_cluster.index()] = DistanceRank::OWN_CLUSTER.number();
    Some(ranks)
}

/// Returns the proximities of all orders, one after the other.
fn proximities(orderings: &ClientOrderings) -> Box<[Proximity]> {
    orderings
        .orderings()
        .flatten()
        .map(|&distance| Proximity { distance: DistanceRank::new(distance), reaches_pods: false })
        .collect()
}

/// Returns how near each cluster is to the clients of each view. For the external view, the result applies to clients whose
/// location is unknown.
pub(super) fn view_proximities(config: &Config, times: &ClusterTimes) -> Box<[Box<[Proximity]>]> {
    let unknown = Proximity { distance: DistanceRank::ELSEWHERE, reaches_pods: false };
    let by_view = config.views().into_iter().map(|view| match view {
        View::External => vec![unknown; config.clusters.len()].into_boxed_slice(),
        View::Internal(cluster) => proximities_from(cluster, config, times),
    });
    by_view.collect()
}

/// Returns how near each cluster is to the clients inside `client_cluster`.
fn proximities_from(client_cluster: ClusterId, config: &Config, times: &ClusterTimes) -> Box<[Proximity]> {
    let network = &config.cluster(client_cluster).network;
    let ranks = times.distance_ranks(config, client_cluster);
    let mut proximities = Vec::with_capacity(config.clusters.len());
    for ((id, cluster), rank) in config.clusters_with_ids().zip(ranks) {
        let is_own = id == client_cluster;
        let same_network = network.is_some() && *network == cluster.network;
        let distance = if is_own { DistanceRank::OWN_CLUSTER } else { DistanceRank::new(rank) };
        proximities.push(Proximity { distance, reaches_pods: same_network || is_own });
    }
    proximities.into()
}
