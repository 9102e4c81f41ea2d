//! Regions, distances and client locations.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use ipnet::IpNet;
use signpost_core::location::{Coordinates, cloud_region_coordinates};
use signpost_core::model::{AvailabilityZone, Region};
use signpost_core::settings::Alternatives;
use signpost_core::settings::{
    ClusterConfig, MAX_DATABASES, MAX_DISTANCES, MAX_PLACE_CIDRS, MAX_PLACE_LISTS, MAX_REGIONS,
};
use signpost_core::settings::{Database, LocationConfig, PlaceList};

use super::clusters::parse_cidr;
use super::{ConfigResolver, shortened};
use crate::config::error::ConfigFault;
use crate::config::raw::{RawDatabase, RawDistance, RawLocation, RawPlace, RawRegion, Spanned};

const CONTINENTS: [&str; 7] = ["AF", "AN", "AS", "EU", "NA", "OC", "SA"];
/// Longest distance. Two places on Earth are at most 20,037 km apart, but the network path may be longer.
const MAX_KILOMETERS: u64 = 100_000;

impl ConfigResolver<'_> {
    pub(super) fn resolve_location(&mut self, raw: Option<RawLocation>, clusters: &[ClusterConfig]) -> LocationConfig {
        let Some(raw) = raw else { return LocationConfig::default() };
        let regions = self.resolve_regions(raw.regions);
        let distances = self.resolve_distances(raw.distances);
        // A region is known if it has coordinates, a cluster or a distance. An unknown one could not be
        // compared with clusters.
        let mut known: BTreeSet<Region> = regions.keys().cloned().collect();
        known.extend(clusters.iter().filter_map(|cluster| cluster.region.clone()));
        known.extend(distances.keys().flat_map(|(one, other)| [one.clone(), other.clone()]));

        let without_places = raw.places.as_ref().is_some_and(|places| places.value.is_empty());
        let list = self.take_list(raw.places, "location.places", "places", MAX_PLACE_LISTS);
        let mut keys_by_cidr = HashMap::new();
        let mut places = Vec::with_capacity(list.len());
        for (i, place) in list.into_iter().enumerate() {
            places.extend(self.resolve_place_list(place, &format!("location.places[{i}]"), &known, &mut keys_by_cidr));
        }
        let list = self.take_list(raw.databases, "location.databases", "databases", MAX_DATABASES);
        let mut databases = Vec::with_capacity(list.len());
        for (i, database) in list.into_iter().enumerate() {
            databases.push(self.resolve_database(database, &format!("location.databases[{i}]"), &known));
        }
        LocationConfig { regions, distances, places, databases, without_places }
    }

    fn resolve_regions(&mut self, raw: Option<Spanned<Vec<RawRegion>>>) -> BTreeMap<Region, Coordinates> {
        let mut regions = BTreeMap::new();
        for (i, raw) in self.take_list(raw, "location.regions", "regions", MAX_REGIONS).into_iter().enumerate() {
            let key = format!("location.regions[{i}]");
            let coordinates = Coordinates::new(raw.latitude.value, raw.longitude.value);
            let coordinates = coordinates.map_err(|error| {
                self.report(&raw.latitude, format!("{key}.latitude"), ConfigFault::Coordinates(error));
            });
            let text = shortened(&raw.name.value);
            let raw_name = raw.name.clone();
            let name_key = format!("{key}.name");
            let name = self.parse_topology_name(Some(raw.name), &name_key).map(Region);
            if let (Some(name), Ok(coordinates)) = (name, coordinates)
                && regions.insert(name, coordinates).is_some()
            {
                self.report(&raw_name, name_key, ConfigFault::DuplicateItem { text });
            }
        }
        regions
    }

    fn resolve_distances(&mut self, raw: Option<Spanned<Vec<RawDistance>>>) -> BTreeMap<(Region, Region), u32> {
        let mut distances = BTreeMap::new();
        for (i, raw) in self.take_list(raw, "location.distances", "distances", MAX_DISTANCES).into_iter().enumerate() {
            let key = format!("location.distances[{i}]");
            let kilometers =
                self.number_in_range(Some(raw.kilometers), &format!("{key}.kilometers"), 0..=MAX_KILOMETERS, "km", 0);
            let between_key = format!("{key}.between");
            let ends: Vec<Region> = (raw.between.value.iter().enumerate())
                .filter_map(|(j, end)| {
                    self.parse_topology_name(Some(end.clone()), &format!("{between_key}[{j}]")).map(Region)
                })
                .collect();
            let (one, other) = match &ends[..] {
                [a, b] if a < b => (a.clone(), b.clone()),
                [a, b] if a > b => (b.clone(), a.clone()),
                _ if ends.len() < raw.between.value.len() => continue,
                _ => {
                    self.report(&raw.between, between_key, ConfigFault::RegionPair);
                    continue;
                }
            };
            let text = format!("{} and {}", one.0, other.0);
            if distances.insert((one, other), kilometers).is_some() {
                self.report(&raw.between, between_key, ConfigFault::DuplicateItem { text });
            }
        }
        distances
    }

    /// Resolves one entry of `location.places`. `keys_by_cidr` maps each CIDR to the configuration key that
    /// lists it.
    fn resolve_place_list(
        &mut self,
        raw: RawPlace,
        key: &str,
        known: &BTreeSet<Region>,
        keys_by_cidr: &mut HashMap<IpNet, String>,
    ) -> Option<PlaceList> {
        match (raw.region, raw.cidrs, &raw.file) {
            (Some(region), Some(cidrs), None) => {
                let region = self.parse_known_region(&region, &format!("{key}.region"), known);
                let availability_zone =
                    self.parse_topology_name(raw.availability_zone, &format!("{key}.availabilityZone"));
                let list = self.take_list(Some(cidrs), &format!("{key}.cidrs"), "CIDRs", MAX_PLACE_CIDRS);
                let mut cidrs = Vec::with_capacity(list.len());
                for (j, raw) in list.into_iter().enumerate() {
                    let key = format!("{key}.cidrs[{j}]");
                    match parse_cidr(&raw.value) {
                        Err(fault) => self.report(&raw, key, fault),
                        Ok(cidr) => match keys_by_cidr.get(&cidr) {
                            Some(other) => {
                                let fault = ConfigFault::Overlap { cidr, other: cidr, key: other.clone() };
                                self.report(&raw, key, fault);
                            }
                            None => {
                                keys_by_cidr.insert(cidr, key);
                                cidrs.push(cidr);
                            }
                        },
                    }
                }
                let availability_zone = availability_zone.map(AvailabilityZone);
                Some(PlaceList::Inline { region: region?, availability_zone, cidrs })
            }
            (None, None, Some(file)) => {
                if let Some(zone) = &raw.availability_zone {
                    self.report(zone, format!("{key}.availabilityZone"), ConfigFault::PlaceShape);
                }
                Some(PlaceList::File(self.readable_file(file, &format!("{key}.file"), "the place file")))
            }
            (region, cidrs, file) => {
                let position = region.map(|r| r.referenced).or(cidrs.map(|c| c.referenced));
                let position = position.or(file.as_ref().map(|f| f.referenced)).and_then(crate::config::raw::position);
                self.report_at(position, key, ConfigFault::PlaceShape);
                None
            }
        }
    }

    fn resolve_database(&mut self, raw: RawDatabase, key: &str, known: &BTreeSet<Region>) -> Database {
        let file = self.readable_file(&raw.file, &format!("{key}.file"), "the database");
        let mut autonomous_systems = BTreeMap::new();
        for (number, region) in raw.autonomous_systems.unwrap_or_default() {
            let key = format!("{key}.autonomousSystems.{number}");
            autonomous_systems.extend(self.parse_known_region(&region, &key, known).map(|region| (number, region)));
        }
        let mut codes = |raw: Option<BTreeMap<String, Spanned<String>>>, name: &str, is_valid: fn(&str) -> bool| {
            let mut regions = BTreeMap::new();
            for (code, region) in raw.unwrap_or_default() {
                let key = format!("{key}.{name}.{}", shortened(&code));
                if !is_valid(&code) {
                    self.report(&region, key, ConfigFault::LocationCode(shortened(&code)));
                } else if let Some(region) = self.parse_known_region(&region, &key, known) {
                    regions.insert(code, region);
                }
            }
            regions
        };
        let is_country = |code: &str| code.len() == 2 && code.bytes().all(|b| b.is_ascii_uppercase());
        let countries = codes(raw.countries, "countries", is_country);
        let continents = codes(raw.continents, "continents", |code| CONTINENTS.contains(&code));
        Database { file, autonomous_systems, countries, continents }
    }

    fn parse_known_region(&mut self, raw: &Spanned<String>, key: &str, known: &BTreeSet<Region>) -> Option<Region> {
        let region = self.parse_topology_name(Some(raw.clone()), key).map(Region)?;
        if !known.contains(&region) && cloud_region_coordinates(&region.0).is_none() {
            let names: Vec<&str> = known.iter().map(|region| &*region.0).collect();
            let known = Alternatives::new(&raw.value, &names);
            self.report(raw, key, ConfigFault::UnknownRegion { name: shortened(&raw.value), known });
        }
        Some(region)
    }
}
