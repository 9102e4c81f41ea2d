//! Orders in which clients prefer the clusters, by client location.
//!
//! An answer depends only on this order. Many locations share one order, so the rest of the program, such as
//! the client-subnet scope, uses orders instead of locations.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use super::distance::{Coordinates, Point};
use super::layers::Layer;
use super::prefixes::{LookupProgress, PrefixMap};
use super::regions::cloud_region_coordinates;
use crate::model::{AvailabilityZone, Region};

/// Distance rank of clusters in the client's availability zone. Lower ranks are nearer, see
/// [`distance_ranks`].
pub const SAME_AVAILABILITY_ZONE: u8 = 1;
pub const SAME_REGION: u8 = 2;
/// First distance rank of clusters in other regions. Farther clusters have higher ranks.
pub const OTHER_REGION: u8 = 3;
/// Highest rank for clusters at a known distance. All more distant clusters share it. Clusters at an unknown
/// distance are in the next rank.
pub const MAX_DISTANCE_RANK: u8 = 62;

/// Location of a client or cluster, as far as known.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct GeoLocation {
    pub region: Option<Region>,
    pub availability_zones: Vec<AvailabilityZone>,
    /// Coordinates that take precedence over those of the region.
    pub coordinates: Option<Coordinates>,
    /// Country according to a database. Like `continent`, it only selects entries of `clients`.
    pub country: Option<GeoCode>,
    pub continent: Option<GeoCode>,
}

impl GeoLocation {
    /// Reports whether distances can follow from the location.
    pub fn has_position(&self) -> bool {
        self.region.is_some() || self.coordinates.is_some()
    }

    pub fn has_codes(&self) -> bool {
        self.country.is_some() || self.continent.is_some()
    }
}

/// Code of a country (ISO 3166-1) or a continent: two capital letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GeoCode([u8; 2]);

impl GeoCode {
    pub fn parse(text: &str) -> Option<GeoCode> {
        let letters: [u8; 2] = text.as_bytes().try_into().ok()?;
        letters.iter().all(u8::is_ascii_uppercase).then_some(GeoCode(letters))
    }

    pub fn letters(self) -> [u8; 2] {
        self.0
    }
}

/// Data from which the order of the clusters for a client network is computed.
pub enum ClientPosition {
    Located(GeoLocation),
    /// Distance rank of each cluster, from measured round-trip times.
    Measured(Box<[u8]>),
}

/// Location of a cluster.
#[derive(Debug, Clone, Copy)]
pub struct ClusterSite<'a> {
    pub region: Option<&'a Region>,
    pub availability_zones: &'a [AvailabilityZone],
}

/// Configured coordinates and distances of regions. They take precedence over the built-in coordinates.
#[derive(Debug, Clone, Copy)]
pub struct RegionDistances<'a> {
    pub coordinates: &'a BTreeMap<Region, Coordinates>,
    /// Distances in kilometres. The two regions of a key are in ascending order.
    pub distances: &'a BTreeMap<(Region, Region), u32>,
}

impl RegionDistances<'_> {
    fn coordinates(&self, region: &Region) -> Option<Coordinates> {
        self.coordinates.get(region).copied().or_else(|| cloud_region_coordinates(&region.0))
    }

    /// Returns the configured distance between two regions in kilometres.
    pub fn configured(&self, one: &Region, other: &Region) -> Option<u32> {
        self.distances.get(&(one.min(other).clone(), one.max(other).clone())).copied()
    }

    /// Returns the distance in kilometres, or `None` if it is unknown.
    pub fn distance(&self, location: &GeoLocation, region: &Region) -> Option<u32> {
        if let Some(client_region) = &location.region
            && let Some(kilometers) = self.configured(client_region, region)
        {
            return Some(kilometers);
        }
        Some(self.locate(location)?.kilometers_to(self.coordinates(region)?))
    }

    /// Returns the coordinates of a location, or else those of its region.
    fn locate(&self, location: &GeoLocation) -> Option<Coordinates> {
        location.coordinates.or_else(|| self.coordinates(location.region.as_ref()?))
    }
}

/// Returns the distance rank of each cluster as seen from a location. Lower ranks are nearer.
/// [`SAME_AVAILABILITY_ZONE`] and [`SAME_REGION`] are followed by other regions from [`OTHER_REGION`] on,
/// ordered by distance. Sites at the same distance share a rank. Those at an unknown distance are one rank
/// behind the farthest.
pub fn distance_ranks(
    location: &GeoLocation,
    sites: &[ClusterSite<'_>],
    region_distances: &RegionDistances<'_>,
) -> Box<[u8]> {
    let distances: Vec<SiteDistance> =
        sites.iter().map(|site| SiteDistance::between(location, site, region_distances)).collect();
    // Each different distance to another region gets one rank.
    let mut steps: Vec<u32> = distances.iter().filter_map(SiteDistance::kilometers).collect();
    steps.sort_unstable();
    steps.dedup();
    distances.iter().map(|distance| distance.rank(&steps)).collect()
}

/// Calculator of [`distance_ranks`] that is fast enough for the half million cities of a database.
pub struct SiteRanker<'a> {
    sites: Vec<ClusterSite<'a>>,
    region_distances: RegionDistances<'a>,
    /// Sites with coordinates, each with its index in `sites`.
    located: Vec<(usize, Coordinates, Point)>,
}

impl<'a> SiteRanker<'a> {
    pub fn new(sites: &[ClusterSite<'a>], region_distances: RegionDistances<'a>) -> SiteRanker<'a> {
        let mut located = Vec::new();
        for (index, site) in sites.iter().enumerate() {
            if let Some(coordinates) = site.region.and_then(|region| region_distances.coordinates(region)) {
                located.push((index, coordinates, coordinates.into()));
            }
        }
        SiteRanker { sites: sites.to_vec(), region_distances, located }
    }

    pub fn ranks(&self, location: &GeoLocation) -> Box<[u8]> {
        match location.coordinates {
            Some(coordinates) if location.region.is_none() && !self.located.is_empty() => self.ranks_at(coordinates),
            _ => distance_ranks(location, &self.sites, &self.region_distances),
        }
    }

    /// Sorts the sites by their chords. Only neighbours in that order can have the same distance in whole kilometres.
    fn ranks_at(&self, here: Coordinates) -> Box<[u8]> {
        /// Difference between two chords, in kilometres, from which the rounded distances are certain to differ.
        const CERTAIN_DIFFERENCE: f64 = 1.001;

        let point = Point::from(here);
        let mut nearest = Vec::from_iter(self.located.iter().map(|site| (point.chord_to(site.2), site)));
        // Positive numbers have the same order as their bits.
        nearest.sort_unstable_by_key(|(chord, _)| chord.to_bits());

        let mut ranks: Box<[u8]> = vec![0; self.sites.len()].into();
        let mut last_rank = OTHER_REGION;
        let equally_near = nearest.chunk_by(|(chord, (_, site, _)), (next_chord, (_, next_site, _))| {
            next_chord - chord < CERTAIN_DIFFERENCE && here.kilometers_to(*site) == here.kilometers_to(*next_site)
        });
        for (step, sites) in equally_near.enumerate() {
            last_rank = rank_of_step(step);
            for (_, (index, ..)) in sites {
                ranks[*index] = last_rank;
            }
        }
        for unknown in ranks.iter_mut().filter(|rank| **rank == 0) {
            *unknown = last_rank + 1;
        }
        ranks
    }
}

/// Distance from a client to a cluster.
enum SiteDistance {
    SameAvailabilityZone,
    SameRegion,
    Kilometers(u32),
    Unknown,
}

impl SiteDistance {
    fn between(location: &GeoLocation, site: &ClusterSite<'_>, region_distances: &RegionDistances<'_>) -> SiteDistance {
        let Some(region) = site.region else { return SiteDistance::Unknown };
        if location.region.as_ref() != Some(region) {
            return region_distances.distance(location, region).map_or(SiteDistance::Unknown, SiteDistance::Kilometers);
        }
        if location.availability_zones.iter().any(|zone| site.availability_zones.contains(zone)) {
            SiteDistance::SameAvailabilityZone
        } else {
            SiteDistance::SameRegion
        }
    }

    fn kilometers(&self) -> Option<u32> {
        if let SiteDistance::Kilometers(kilometers) = self { Some(*kilometers) } else { None }
    }

    /// Returns the distance rank. `steps` has the different distances to all clusters in other regions, sorted.
    fn rank(&self, steps: &[u32]) -> u8 {
        match self {
            SiteDistance::SameAvailabilityZone => SAME_AVAILABILITY_ZONE,
            SiteDistance::SameRegion => SAME_REGION,
            SiteDistance::Kilometers(kilometers) => rank_of_step(steps.partition_point(|step| step < kilometers)),
            SiteDistance::Unknown if steps.is_empty() => OTHER_REGION,
            SiteDistance::Unknown => rank_of_step(steps.len() - 1) + 1,
        }
    }
}

/// Returns the distance rank of another region. `step` is the number of different distances that are shorter.
fn rank_of_step(step: usize) -> u8 {
    u8::try_from(step).unwrap_or(u8::MAX).saturating_add(OTHER_REGION).min(MAX_DISTANCE_RANK)
}

/// Index of one preference order of the clusters (nearest first) in [`ClientOrderings::orderings`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct OrderingId(pub u16);

/// Order for clients at an unknown location: all clusters are equal.
pub const UNKNOWN_LOCATION: OrderingId = OrderingId(0);
/// Order for source addresses at an unknown location, in a map that was built with a fallback.
const FALLBACK: OrderingId = OrderingId(1);

/// Map from client addresses to the order in which clients prefer the clusters.
#[derive(Debug, Clone, PartialEq)]
pub struct ClientOrderings {
    /// Distinct orders of the clusters. Each has the rank of every cluster. Ranks from
    /// [`OTHER_REGION`] on are renumbered without gaps, because only their order matters.
    orderings: Vec<Box<[u8]>>,
    /// Maps from IP prefixes to preference orders of the clusters. Index 0 is for source addresses, and index 1 for EDNS
    /// client subnets (RFC 7871). Index 1 is coarser: a whole /24 or /56 network gets the order that most of its addresses
    /// have. If this makes no difference, both point to the same map.
    prefixes: [Arc<PrefixMap>; 2],
    prefix_count: usize,
    /// Number of client prefixes that were ignored, because no [`OrderingId`] was left for their order of clusters.
    omitted_prefixes: usize,
}

impl ClientOrderings {
    /// Computes for each position in `layers` the order in which its clients prefer the clusters of `ranker`. The first layer
    /// with a position for an address counts.
    ///
    /// `fallback` is the order for source addresses without a position. It does not apply to client subnets.
    pub fn build(
        ranker: &SiteRanker<'_>,
        layers: impl IntoIterator<Item = Layer<ClientPosition>>,
        fallback: Option<&[u8]>,
    ) -> ClientOrderings {
        let mut interner = OrderingInterner::new(ranker);
        // The fallback can change, so it does not share its number with an equal order.
        if let Some(ranks) = fallback {
            interner.orderings.push(without_gaps(ranks));
        }

        let mut numbered = Vec::new();
        let mut all_prefixes = 0;
        for layer in layers {
            all_prefixes += layer.network_count();
            numbered.push(layer.filter_map(|position| match position {
                ClientPosition::Located(location) => interner.ordering(location),
                ClientPosition::Measured(ranks) => interner.number(ranks),
            }));
        }
        numbered.retain(|layer| layer.network_count() > 0);
        let prefix_count = numbered.iter().map(Layer::network_count).sum();
        let orderings = interner.finish();

        let default = if fallback.is_some() { FALLBACK } else { UNKNOWN_LOCATION };
        let sources = Arc::new(PrefixMap::new(&numbered, default.0));
        let subnets = if fallback.is_some() || PrefixMap::divides_subnets(&numbered) {
            Arc::new(PrefixMap::for_subnets(&numbered))
        } else {
            sources.clone()
        };
        let prefixes = [sources, subnets];
        ClientOrderings { orderings, prefixes, prefix_count, omitted_prefixes: all_prefixes - prefix_count }
    }

    /// Replaces the fallback with which the map was [built](ClientOrderings::build).
    pub fn set_fallback(&mut self, fallback: &[u8]) {
        self.orderings[usize::from(FALLBACK.0)] = without_gaps(fallback);
    }

    /// Returns each distinct preference order, as the distance rank of every cluster.
    pub fn orderings(&self) -> impl Iterator<Item = &[u8]> {
        self.orderings.iter().map(|ranks| &**ranks)
    }

    /// Reports whether clients at different locations prefer the clusters in different orders.
    #[inline]
    pub fn depends_on_location(&self) -> bool {
        self.orderings.len() > 1
    }

    /// Returns the map from prefixes to cluster orders: for EDNS client subnets if `subnet`, else for source addresses.
    #[inline]
    pub fn prefixes(&self, subnet: bool) -> &PrefixMap {
        &self.prefixes[usize::from(subnet)]
    }

    /// Returns the order in which the client at `address` prefers the clusters, and a SCOPE PREFIX-LENGTH (RFC 7871).
    /// `subnet` is true if `address` comes from an EDNS client subnet; otherwise the scope is 0. The scope is the length of
    /// a prefix whose clients all have this order. The prefixes of any two results are equal or disjoint.
    ///
    /// `progress` resumes a lookup of this address that was started earlier to prefetch memory.
    #[inline(always)]
    pub fn look_up(&self, address: &IpAddr, subnet: bool, progress: Option<LookupProgress>) -> (OrderingId, u8) {
        let prefixes = self.prefixes(subnet);
        let (ordering, prefix_len) = match progress {
            Some(progress) => prefixes.finish(prefixes.advance(progress).0, address),
            None => prefixes.look_up(address),
        };
        (OrderingId(ordering), if subnet { prefix_len } else { 0 })
    }

    /// Returns the number of prefixes in the map.
    pub fn prefix_count(&self) -> usize {
        self.prefix_count
    }

    /// Returns the number of client prefixes whose location is ignored, because the 16-bit ids for cluster orders ran out.
    pub fn omitted_prefixes(&self) -> usize {
        self.omitted_prefixes
    }

    /// Returns the map's size in bytes.
    pub fn memory_size(&self) -> usize {
        let orderings: usize = self.orderings.iter().map(|ranks| ranks.len() + size_of::<Box<[u8]>>()).sum();
        let [exact, subnets] = &self.prefixes;
        let subnets_size = if Arc::ptr_eq(exact, subnets) { 0 } else { subnets.memory_size() };
        orderings + exact.memory_size() + subnets_size
    }
}

/// Builder that assigns a number to each distinct order of clusters, and computes the order of each location
/// only once.
struct OrderingInterner<'a> {
    ranker: &'a SiteRanker<'a>,
    orderings: Vec<Box<[u8]>>,
    numbers: HashMap<Box<[u8]>, Option<u16>>,
    locations: HashMap<GeoLocation, Option<u16>>,
}

impl<'a> OrderingInterner<'a> {
    fn new(ranker: &'a SiteRanker<'a>) -> OrderingInterner<'a> {
        let unknown: Box<[u8]> = vec![OTHER_REGION; ranker.sites.len()].into();
        let numbers = HashMap::from([(unknown.clone(), Some(UNKNOWN_LOCATION.0))]);
        OrderingInterner { ranker, orderings: vec![unknown], numbers, locations: HashMap::new() }
    }

    /// Returns the orders by their numbers, and frees the rest.
    fn finish(self) -> Vec<Box<[u8]>> {
        self.orderings
    }

    /// Returns the number of the order for clients at `location`; `None` if no number is left.
    fn ordering(&mut self, location: &GeoLocation) -> Option<u16> {
        if let Some(known) = self.locations.get(location) {
            return *known;
        }
        let number = self.number(&self.ranker.ranks(location));
        self.locations.insert(location.clone(), number);
        number
    }

    /// Returns the number of the order that these distance ranks give; `None` if no number is left.
    fn number(&mut self, ranks: &[u8]) -> Option<u16> {
        let orderings = &mut self.orderings;
        *self.numbers.entry(without_gaps(ranks)).or_insert_with_key(|order| {
            let number = u16::try_from(orderings.len()).ok().filter(|number| *number <= PrefixMap::MAX_VALUE)?;
            orderings.push(order.clone());
            Some(number)
        })
    }
}

/// Renumbers distance ranks so that they have no gaps and keep their order.
fn without_gaps(ranks: &[u8]) -> Box<[u8]> {
    let mut steps = ranks.to_vec();
    steps.sort_unstable();
    steps.dedup();
    ranks.iter().map(|rank| OTHER_REGION + steps.partition_point(|step| step < rank) as u8).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Generates positions in a few small areas, some of them on opposite sides of the Earth, so that many distances are equal.
    fn coordinates() -> impl Strategy<Value = Coordinates> {
        let areas = prop::sample::select(&[(50.0, 8.0), (-50.0, -172.0), (0.0, 100.0)][..]);
        (areas, 0.0..0.05, 0.0..0.05).prop_map(|((latitude, longitude), north, east)| {
            Coordinates::new(latitude + north, longitude + east).unwrap()
        })
    }

    proptest! {
        #[test]
        fn the_ranker_agrees_with_the_distances(
            here in coordinates(),
            places in prop::collection::vec(prop::option::weighted(0.9, coordinates()), 0..12),
        ) {
            let regions = Vec::from_iter((0..places.len()).map(|number| Region(format!("r{number}").into())));
            let coordinates = regions.iter().zip(places).filter_map(|(region, place)| Some((region.clone(), place?))).collect();
            let distances = RegionDistances { coordinates: &coordinates, distances: &BTreeMap::new() };
            let sites = Vec::from_iter(regions.iter().map(|region| ClusterSite { region: Some(region), availability_zones: &[] }));
            let location = GeoLocation { coordinates: Some(here), ..GeoLocation::default() };
            prop_assert_eq!(SiteRanker::new(&sites, distances).ranks(&location), distance_ranks(&location, &sites, &distances));
        }
    }
}
