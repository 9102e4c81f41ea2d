//! Configured locations of regions and clients.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;

use ipnet::IpNet;

use super::values::{cidr, earlier_use, hint, is_not, nearest_word, quoted, read_unique_cidr, topology};
use super::{ClusterConfig, Config, Key, PathKind};
use crate::location::{self, ClusterSite, Coordinates, GeoCode, GeoLocation, RegionDistances};
use crate::model::{AvailabilityZone, ClusterId, Region};

const CONTINENTS: [&str; 7] = ["AF", "AN", "AS", "EU", "NA", "OC", "SA"];

/// Configured regions, distances and client locations.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct LocationConfig {
    /// Coordinates of regions. They take precedence over the built-in ones.
    pub regions: BTreeMap<Region, Coordinates>,
    /// Distances between two regions in kilometres. They take precedence over distances computed from
    /// coordinates. The two regions of a key differ and are in ascending order.
    pub distances: BTreeMap<(Region, Region), u32>,
    /// Lists of client networks with their locations. The longest matching prefix in any list gives a client's location.
    pub places: Vec<PlaceList>,
    /// MaxMind databases that give the location of a client, searched in this order. They apply to clients that neither
    /// `location.places` nor a cluster's `clientCidrs` contain.
    pub databases: Vec<Database>,
    pub latency: LatencyConfig,
    /// True if the file says `places: []`, by which the operator states that client locations are left out on purpose.
    pub without_places: bool,
}

impl LocationConfig {
    /// Reads the section `location`.
    pub(super) fn read(at: &Key<'_>, clusters: &[ClusterConfig], latency: LatencyConfig) -> LocationConfig {
        let regions = read_regions(&at.key("regions"));
        let distances = read_distances(&at.key("distances"));

        // Places and databases may refer to these regions, and to the built-in ones.
        let of_clusters = clusters.iter().filter_map(|cluster| cluster.region.as_ref());
        let of_distances = distances.keys().flat_map(|(first, second)| [first, second]);
        let known: BTreeSet<&str> =
            regions.keys().chain(of_clusters).chain(of_distances).map(|region| &*region.0).collect();
        let known = Vec::from_iter(known);

        let places = at.key("places").list(1024, "places");
        let databases = at.key("databases").list(16, "databases");
        check_downloads(&databases);
        let mut cidrs = HashMap::new();
        LocationConfig {
            places: places.iter().filter_map(|at| PlaceList::read(at, &known, &mut cidrs)).collect(),
            databases: databases.iter().map(|at| Database::read(at, &known)).collect(),
            latency,
            without_places: at.key("places").is_empty_list(),
            regions,
            distances,
        }
    }

    /// Returns the configured coordinates of a region, else the built-in ones.
    pub fn coordinates(&self, region: &Region) -> Option<Coordinates> {
        self.regions.get(region).copied().or_else(|| location::cloud_region_coordinates(&region.0))
    }

    pub(super) fn has_place_files(&self) -> bool {
        self.places.iter().any(|place| matches!(place, PlaceList::File(_)))
    }

    pub fn region_distances(&self) -> RegionDistances<'_> {
        RegionDistances { coordinates: &self.regions, distances: &self.distances }
    }
}

impl ClusterConfig {
    /// Returns the location of the cluster's clients.
    pub fn location(&self) -> GeoLocation {
        GeoLocation {
            region: self.region.clone(),
            availability_zones: self.availability_zones.clone(),
            ..GeoLocation::default()
        }
    }
}

impl Config {
    /// Returns the locations of the clusters.
    pub fn cluster_sites(&self) -> Vec<ClusterSite<'_>> {
        let sites = self.clusters.iter().map(|cluster| (cluster.region.as_ref(), &cluster.availability_zones));
        sites.map(|(region, availability_zones)| ClusterSite { region, availability_zones }).collect()
    }

    /// Returns the cluster whose order applies to resolvers at an unknown location. A DNS provider's records have none.
    pub fn cluster_of_resolvers(&self) -> Option<ClusterId> {
        self.own_cluster.filter(|_| self.location.latency.resolvers && !self.is_publishing)
    }

    /// Reports whether round-trip times between the clusters are measured and used.
    pub fn measures_clusters(&self) -> bool {
        self.health.is_some() && self.location.latency.between_clusters
    }
}

/// Use of measured round-trip times.
#[derive(Debug, Clone, PartialEq)]
pub struct LatencyConfig {
    /// File with lines of CIDR, cluster and milliseconds; reread when it changes.
    pub file: Option<PathBuf>,
    /// True if the probes measure the times between the clusters.
    pub between_clusters: bool,
    /// True if a query without client subnet and location gets the order of this instance's cluster.
    pub resolvers: bool,
}

impl Default for LatencyConfig {
    fn default() -> LatencyConfig {
        LatencyConfig { file: None, between_clusters: true, resolvers: false }
    }
}

impl LatencyConfig {
    /// Reads the section `location.latency`. This instance runs in `own_cluster`.
    pub(super) fn read(at: &Key<'_>, own_cluster: Option<ClusterId>) -> LatencyConfig {
        let resolvers = at.key("resolvers").flag() == Some(true);
        at.key("resolvers").report_if(
            resolvers && own_cluster.is_none(),
            "needs the cluster in which this instance runs: name it in `cluster`, or give it `inCluster: true`",
        );
        LatencyConfig {
            file: at.key("file").checked_path(PathKind::ReadableFile, "the latency file"),
            between_clusters: at.key("betweenClusters").flag().unwrap_or(true),
            resolvers,
        }
    }
}

/// Reports entries of `databases` that download to the same file as an earlier one.
fn check_downloads(databases: &[Key<'_>]) {
    let mut files = HashMap::new();
    for database in databases.iter().filter(|database| database.key("url").is_set()) {
        let file = database.key("file");
        if let Some(first) = earlier_use(&mut files, file.text(), &file.path) {
            file.report(format!("{first} has the same file; each download needs its own"));
        }
    }
}

fn read_regions(at: &Key<'_>) -> BTreeMap<Region, Coordinates> {
    let mut regions = BTreeMap::new();
    // All public clouds together have fewer regions than this limit.
    for at in at.list(4096, "regions") {
        let name = at.required("name").parse(topology);
        let latitude = at.required("latitude").decimal().unwrap_or_default();
        let longitude = at.required("longitude").decimal().unwrap_or_default();
        let coordinates = at.key("latitude").check(Coordinates::new(latitude, longitude));
        if let Some(name) = name
            && let Some(coordinates) = coordinates
        {
            let is_repeated = regions.insert(Region(name.clone()), coordinates).is_some();
            at.key("name").report_if(is_repeated, format_args!("{name:?} is listed twice"));
        }
    }
    regions
}

fn read_distances(at: &Key<'_>) -> BTreeMap<(Region, Region), u32> {
    let mut distances = BTreeMap::new();
    // The limit is enough for each pair of a hundred regions.
    for at in at.list(10_000, "distances") {
        let between = at.required("between");
        // Two places on Earth are at most 20,037 km apart, but the network path may be longer.
        let kilometers = at.required("kilometers").number(0..=100_000, "km").unwrap_or_default();
        // All names are parsed first, so that each invalid one is reported.
        let ends: Vec<_> = between.list(usize::MAX, "regions").iter().map(|end| end.parse(topology)).collect();
        let Some(mut ends) = ends.into_iter().collect::<Option<Vec<_>>>() else { continue };
        ends.sort();
        match &ends[..] {
            [first, second] if first != second => {
                let pair = (Region(first.clone()), Region(second.clone()));
                let is_repeated = distances.insert(pair, kilometers).is_some();
                between.report_if(is_repeated, format_args!("\"{first} and {second}\" is listed twice"));
            }
            _ => between.report("two different regions are needed"),
        }
    }
    distances
}

/// Parses the name of a region, which must be built in or in the sorted list `known`. Others have no known distances.
fn known_region(text: &str, known: &[&str]) -> Result<Region, String> {
    let region = Region(topology(text)?);
    if known.binary_search(&text).is_ok() || location::cloud_region_coordinates(text).is_some() {
        return Ok(region);
    }
    Err(format!(
        "the region {} is unknown: add its coordinates to location.regions; {}",
        quoted(text),
        hint(similar_region(text, known), known)
    ))
}

/// Returns the configured or built-in region that was probably meant by `unknown`. A stricter rule applies to the
/// regions of clouds, even if they are configured, because their names are similar across countries.
pub(super) fn similar_region<'a>(unknown: &str, configured: &[&'a str]) -> Option<&'a str> {
    let mut custom = configured.to_vec();
    custom.retain(|name| *name != unknown && location::cloud_region_coordinates(name).is_none());
    nearest_word(unknown, &custom).or(location::misspelt_cloud_region(unknown))
}

/// Client networks with their locations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlaceList {
    Inline {
        region: Region,
        availability_zone: Option<AvailabilityZone>,
        cidrs: Vec<IpNet>,
    },
    /// File with lines of CIDR, region and optional availability zone; reread when it changes.
    File(PathBuf),
}

impl PlaceList {
    /// Reads an entry of `places`. `known` has the valid region names, and `used` the CIDRs of the earlier entries.
    fn read(at: &Key<'_>, known: &[&str], used: &mut HashMap<IpNet, String>) -> Option<PlaceList> {
        const SHAPE: &str = "set either `file` alone, or both `region` and `cidrs`";
        let region = at.key("region");
        let zone = at.key("availabilityZone");
        let cidrs = at.key("cidrs");
        let file = at.key("file");
        match (region.is_set(), cidrs.is_set(), file.is_set()) {
            (true, true, false) => {
                let items = cidrs.list(4096, "CIDRs");
                let cidrs = items.iter().filter_map(|item| read_unique_cidr(item, cidr, used)).collect();
                let availability_zone = zone.parse(topology).map(AvailabilityZone);
                let region = region.parse(|text| known_region(text, known))?;
                Some(PlaceList::Inline { region, availability_zone, cidrs })
            }
            (false, false, true) => {
                zone.report_if(zone.is_set(), SHAPE);
                file.checked_path(PathKind::ReadableFile, "the place file").map(PlaceList::File)
            }
            _ => {
                let written = region.if_set().or(cidrs.if_set()).unwrap_or(file);
                at.shown_at(&written).report(SHAPE);
                None
            }
        }
    }
}

/// MaxMind DB file, reread when it changes. An address gets the location of the first of these that applies:
/// autonomous system, country, the database's coordinates, continent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Database {
    pub file: PathBuf,
    /// URL from which the server downloads `file`. `{month}` stands for a text such as 2026-01.
    pub url: Option<String>,
    /// Regions by autonomous system number.
    pub autonomous_systems: BTreeMap<u32, Region>,
    /// Regions by ISO 3166-1 code, in upper case.
    pub countries: BTreeMap<String, Region>,
    /// Regions by continent: AF, AN, AS, EU, NA, OC, SA.
    pub continents: BTreeMap<String, Region>,
}

impl Database {
    fn read(at: &Key<'_>, known: &[&str]) -> Database {
        let url = at.key("url").parse(download_url);
        // A file that is downloaded need not exist yet.
        let file = if at.key("url").is_set() {
            at.required("file").relative_path()
        } else {
            at.required("file").checked_path(PathKind::ReadableFile, "the database")
        };
        Database {
            file: file.unwrap_or_default(),
            url,
            autonomous_systems: read_region_map(&at.key("autonomousSystems"), known, autonomous_system),
            countries: read_region_map(&at.key("countries"), known, |text| country_code(text).map(|_| text.to_owned())),
            continents: read_region_map(&at.key("continents"), known, |text| {
                continent_code(text).map(|_| text.to_owned())
            }),
        }
    }

    /// Returns the regions that are assigned to codes and autonomous systems.
    pub fn regions(&self) -> impl Iterator<Item = &Region> {
        self.autonomous_systems.values().chain(self.countries.values()).chain(self.continents.values())
    }
}

fn download_url(text: &str) -> Result<String, &'static str> {
    match text.split_once("://") {
        Some(("http" | "https", rest)) if !rest.is_empty() => Ok(text.to_owned()),
        _ => Err("expected a URL that begins with https:// or http://"),
    }
}

fn autonomous_system(text: &str) -> Result<u32, String> {
    text.parse().map_err(|_| is_not(text, "the number of an autonomous system"))
}

pub(super) fn country_code(text: &str) -> Result<GeoCode, String> {
    GeoCode::parse(text).ok_or_else(|| not_a_code(text))
}

pub(super) fn continent_code(text: &str) -> Result<GeoCode, String> {
    GeoCode::parse(text).filter(|_| CONTINENTS.contains(&text)).ok_or_else(|| not_a_code(text))
}

fn not_a_code(text: &str) -> String {
    is_not(text, "a code: countries have two capital letters (ISO 3166-1), continents are AF, AN, AS, EU, NA, OC, SA")
}

/// Reads a mapping from codes (country, continent or AS number, checked by `parse`) to region names.
fn read_region_map<T: Ord>(
    at: &Key<'_>,
    known: &[&str],
    parse: impl Fn(&str) -> Result<T, String>,
) -> BTreeMap<T, Region> {
    let mut regions = BTreeMap::new();
    for (code, value) in at.entries() {
        if let Some(code) = value.check(parse(code))
            && let Some(region) = value.parse(|text| known_region(text, known))
        {
            regions.insert(code, region);
        }
    }
    regions
}
