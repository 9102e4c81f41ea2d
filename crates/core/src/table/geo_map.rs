//! Client locations as the table uses them: an external client's address gives the proximity of each cluster.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use super::{Retired, TableReader};
use crate::location::{
    ClientOrderings, ClientPosition, ClusterSite, GeoLocation, LookupProgress, OrderingId, Proximity, RegionDistances,
    RoundTrips, Tier, UNKNOWN_LOCATION, merge_layers, tiers,
};
use crate::memory::prefetch;
use crate::model::{ClusterId, Label, View};
use crate::settings::{ClusterConfig, Config, PlaceList};

/// IP prefixes with their geographic locations, from one source such as a GeoIP database.
pub type GeoLayer = Vec<(IpNet, GeoLocation)>;

/// Proximity of each cluster for external clients, by their location. Valid for one list of clusters.
pub struct GeoMap {
    orderings: ClientOrderings,
    /// Table of how near each cluster is to clients, stored row by row. Each column is a cluster. Each row belongs to one
    /// preference order of the clusters in `orderings`.
    proximities: Box<[Proximity]>,
    cluster_count: usize,
}

impl GeoMap {
    /// Builds the map from client networks to cluster proximities. `places` has the IP prefixes read from the files in
    /// `config.location.places`. `databases` has the prefixes of each GeoIP database.
    ///
    /// If prefixes overlap, the order of precedence is: `location.places` (inline or in files), the clusters' client CIDRs,
    /// and then the databases in their configured order.
    pub fn new(config: &Config, places: GeoLayer, databases: Vec<GeoLayer>) -> GeoMap {
        GeoMap::with_round_trips(config, BTreeMap::new(), places, databases)
    }

    /// Builds the map like [`GeoMap::new`]. The networks in `measured` take precedence over all locations.
    pub fn with_round_trips(
        config: &Config,
        measured: BTreeMap<IpNet, RoundTrips>,
        places: GeoLayer,
        databases: Vec<GeoLayer>,
    ) -> GeoMap {
        let tiers = |times: RoundTrips| config.location.latency.tolerance.tiers(&times, config.clusters.len());
        let measured = measured.into_iter().map(|(net, times)| (net, ClientPosition::Measured(tiers(times)))).collect();
        let located = |layer: GeoLayer| layer.into_iter().map(|(net, at)| (net, ClientPosition::Located(at))).collect();
        let mut operator = places;
        operator.extend(inline_places(config));
        let clusters = cluster_clients(config).map(|(cidr, location, _)| (cidr, location)).collect();
        let layers = [measured].into_iter().chain([operator, clusters].into_iter().chain(databases).map(located));
        let orderings =
            ClientOrderings::build(&cluster_sites(&config.clusters), &region_distances(config), merge_layers(layers));
        let proximity = |&tier: &u8| Proximity { tier: Tier::new(tier), reaches_pods: false };
        let proximities = orderings.orderings().flatten().map(proximity).collect();
        GeoMap { orderings, proximities, cluster_count: config.clusters.len() }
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
        (self.proximities(ordering), scope)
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
    /// Intermediate result of a location lookup for this address, if one was started early to prefetch memory.
    progress: Option<LookupProgress>,
}

impl<'a> ClientAddress<'a> {
    /// Wraps `address` for a lookup of the client's location. `is_subnet` is true if `address` comes from the EDNS Client
    /// Subnet option, and false if it is the source address of the query.
    #[inline]
    pub fn new(address: &'a IpAddr, is_subnet: bool) -> ClientAddress<'a> {
        ClientAddress { address, is_subnet, progress: None }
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
            coordinates: None,
        };
        cidrs.iter().map(move |cidr| (*cidr, location.clone()))
    })
}

/// Returns the client CIDRs of each cluster with the cluster's location and name.
pub fn cluster_clients(config: &Config) -> impl Iterator<Item = (IpNet, GeoLocation, &Label)> {
    config.clusters.iter().flat_map(|cluster| {
        let location = GeoLocation {
            region: cluster.region.clone(),
            availability_zones: cluster.availability_zones.clone(),
            coordinates: None,
        };
        cluster.client_cidrs.iter().map(move |cidr| (*cidr, location.clone(), &cluster.name))
    })
}

/// Handle that replaces the [`GeoMap`] (client networks to cluster proximities) of the current answer table. It is valid
/// until the table is replaced, because a map only fits the table's list of clusters.
pub struct GeoMapPublisher(pub(super) TableReader);

impl GeoMapPublisher {
    /// Publishes a geo map and returns the old one.
    pub fn publish(&self, geo_map: GeoMap) -> Retired {
        let _change = self.0.observers.begin_change();
        Retired(self.0.published.load().geo_map.swap(Arc::new(geo_map)))
    }
}

/// Returns the locations of the clusters.
fn cluster_sites(clusters: &[ClusterConfig]) -> Vec<ClusterSite<'_>> {
    fn site(cluster: &ClusterConfig) -> ClusterSite<'_> {
        ClusterSite { region: cluster.region.as_ref(), availability_zones: &cluster.availability_zones }
    }
    clusters.iter().map(site).collect()
}

/// Returns the configured distances between regions.
fn region_distances(config: &Config) -> RegionDistances<'_> {
    RegionDistances { coordinates: &config.location.regions, distances: &config.location.distances }
}

/// Returns how near each cluster is to the clients of `view`, indexed by cluster. For the external view, the result applies
/// to clients whose location is unknown.
pub(super) fn view_proximities(view: View, config: &Config) -> Box<[Proximity]> {
    let clusters = &config.clusters;
    let View::Internal(own) = view else {
        return clusters.iter().map(|_| Proximity { tier: Tier::ELSEWHERE, reaches_pods: false }).collect();
    };
    let own_cluster = config.cluster(own);
    let location = GeoLocation {
        region: own_cluster.region.clone(),
        availability_zones: own_cluster.availability_zones.clone(),
        coordinates: None,
    };
    let tiers = tiers(&location, &cluster_sites(clusters), &region_distances(config));
    let proximity = |((id, cluster), tier): ((ClusterId, &ClusterConfig), &u8)| {
        let is_own = id == own;
        let same_network = own_cluster.network.is_some() && own_cluster.network == cluster.network;
        let tier = if is_own { Tier::OWN_CLUSTER } else { Tier::new(*tier) };
        Proximity { tier, reaches_pods: same_network || is_own }
    };
    config.clusters_with_ids().zip(&tiers).map(proximity).collect()
}
