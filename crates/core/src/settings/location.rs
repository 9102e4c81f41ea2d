//! Configured locations of regions and clients.

use std::collections::BTreeMap;
use std::path::PathBuf;

use ipnet::IpNet;

use crate::location::{self, Coordinates};
use crate::model::{AvailabilityZone, Region};

/// Configured regions, distances and client locations.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct LocationConfig {
    /// Coordinates of regions. They take precedence over the built-in ones.
    pub regions: BTreeMap<Region, Coordinates>,
    /// Distances between two regions in kilometres. They take precedence over distances computed from
    /// coordinates. The two regions of a key differ and are in ascending order.
    pub distances: BTreeMap<(Region, Region), u32>,
    /// Locations of client networks. The longest matching prefix of all lists decides.
    pub places: Vec<PlaceList>,
    /// Databases that are searched, in this order, for clients that are in no list and in no cluster's
    /// `client_cidrs`.
    pub databases: Vec<Database>,
    /// True if `places` is an empty list: the locations of clients are unknown on purpose.
    pub without_places: bool,
}

impl LocationConfig {
    /// Returns the configured coordinates of a region, else the built-in ones.
    pub fn coordinates(&self, region: &Region) -> Option<Coordinates> {
        self.regions.get(region).copied().or_else(|| location::cloud_region_coordinates(&region.0))
    }
}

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

/// MaxMind DB file, reread when it changes. An address gets the location of the first of these that applies:
/// autonomous system, country, the database's coordinates, continent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Database {
    pub file: PathBuf,
    /// Regions by autonomous system number.
    pub autonomous_systems: BTreeMap<u32, Region>,
    /// Regions by ISO 3166-1 code, in upper case.
    pub countries: BTreeMap<String, Region>,
    /// Regions by continent: AF, AN, AS, EU, NA, OC, SA.
    pub continents: BTreeMap<String, Region>,
}

impl Database {
    /// Returns the regions that are assigned to codes and autonomous systems.
    pub fn regions(&self) -> impl Iterator<Item = &Region> {
        self.autonomous_systems.values().chain(self.countries.values()).chain(self.continents.values())
    }
}
