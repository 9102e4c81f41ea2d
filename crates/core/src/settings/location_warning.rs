//! Warnings about missing or misspelt locations. Such a configuration is valid, but some clients get clusters in
//! random order instead of the nearest ones first.

use std::collections::BTreeSet;
use std::fmt;

use super::location::similar_region;
use super::{ClusterConfig, Config, Database, ExportRule, PlaceList, Schema};
use crate::model::{Label, Region, View, ViewRule};

/// Reason why some clients do not get the nearest clusters first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LocationWarning {
    /// The configuration has no locations of clients.
    NoClientLocations,
    /// These clusters have no region, but other clusters or the clients have one.
    NoRegion(Vec<Label>),
    /// The region of these clusters has no coordinates, and no configured distance to a region of clusters or clients.
    UnknownClusterRegion { region: Region, clusters: Vec<Label>, nearest: Option<String> },
    /// Clients are assigned to this region, but it has no coordinates and no configured distance to a cluster's region.
    UnknownClientRegion { region: Region, nearest: Option<String> },
}

impl Config {
    /// Returns the reasons why some clients do not get the nearest clusters first. There are none if all
    /// clusters are in one region. Clusters whose region is not yet known from their nodes are ignored.
    pub fn location_warnings(&self) -> Vec<LocationWarning> {
        let clusters: Vec<&ClusterConfig> =
            self.clusters.iter().filter(|cluster| cluster.export != ExportRule::Nothing).collect();
        let regions: BTreeSet<&Region> = clusters.iter().filter_map(|cluster| cluster.region.as_ref()).collect();
        let client_regions = self.client_regions();
        let has_client_locations = !self.location.places.is_empty() || !self.location.databases.is_empty();
        let without_region = names_where(&clusters, |cluster| cluster.region.is_none() && !cluster.location_from_nodes);

        // Without any region, the clusters are probably in one place, unless clients have locations.
        let has_distances = match regions.len() {
            0 => has_client_locations,
            1 => !without_region.is_empty(),
            _ => true,
        };
        if clusters.len() < 2 || !has_distances || !self.zones.iter().any(|zone| zone.schema.has_services()) {
            return Vec::new();
        }

        let mut warnings = Vec::new();
        let latency = &self.location.latency;
        let needs_no_locations = self.location.without_places || latency.file.is_some() || latency.resolvers;
        if regions.len() > 1 && !has_client_locations && !needs_no_locations && self.has_distant_clients() {
            warnings.push(LocationWarning::NoClientLocations);
        }
        if !without_region.is_empty() {
            warnings.push(LocationWarning::NoRegion(without_region));
        }

        let used: BTreeSet<&Region> = regions.union(&client_regions).copied().collect();
        for &region in regions.iter().filter(|region| !self.is_comparable(region, &used)) {
            let clusters = names_where(&clusters, |cluster| cluster.region.as_ref() == Some(region));
            let nearest = self.nearest_region(region);
            warnings.push(LocationWarning::UnknownClusterRegion { region: region.clone(), clusters, nearest });
        }
        for &region in client_regions.difference(&regions).filter(|region| !self.is_comparable(region, &regions)) {
            let nearest = self.nearest_region(region);
            warnings.push(LocationWarning::UnknownClientRegion { region: region.clone(), nearest });
        }
        warnings
    }

    /// Returns the regions to which the configuration assigns clients. Files that `location.places` names are not read.
    pub(super) fn client_regions(&self) -> BTreeSet<&Region> {
        let places = self.location.places.iter().filter_map(|place| match place {
            PlaceList::Inline { region, .. } => Some(region),
            PlaceList::File(_) => None,
        });
        places.chain(self.location.databases.iter().flat_map(Database::regions)).collect()
    }

    /// Reports whether regions can appear that the configuration does not name: from place files, the labels of nodes
    /// or registered clusters.
    pub(super) fn may_have_other_regions(&self) -> bool {
        self.location.has_place_files()
            || self.cluster_secrets.is_some()
            || self.clusters.iter().any(|cluster| cluster.location_from_nodes)
    }

    /// Reports whether some listener serves clients outside the clusters, whose location must come from location data.
    fn has_distant_clients(&self) -> bool {
        // Zones of the schema mcs refuse clients outside of the clusters.
        if !self.zones.iter().any(|zone| zone.schema == Schema::Federation) {
            return false;
        }
        self.listeners.iter().any(|listener| match listener.policy.view {
            // Clients in the range of a cluster get its internal view. All others are distant.
            ViewRule::BySource => true,
            ViewRule::Fixed(View::External) => self.clusters.iter().all(|cluster| cluster.client_cidrs.is_empty()),
            ViewRule::Fixed(View::Internal(_)) | ViewRule::ByCertificate => false,
        })
    }

    /// Reports whether the distance between `region` and others can be known: from coordinates, or from a
    /// configured distance to one of the regions in `used`.
    fn is_comparable(&self, region: &Region, used: &BTreeSet<&Region>) -> bool {
        let location = &self.location;
        if location.coordinates(region).is_some() {
            return true;
        }
        // A database without regions has only coordinates, which no configured distance applies to.
        if location.databases.iter().any(|database| database.regions().next().is_none()) {
            return false;
        }
        let may_have_others = self.may_have_other_regions();
        location.distances.keys().any(|(first, second)| {
            (first == region && (may_have_others || used.contains(second)))
                || (second == region && (may_have_others || used.contains(first)))
        })
    }

    /// Returns the known region whose name resembles that of an unknown one.
    fn nearest_region(&self, unknown: &Region) -> Option<String> {
        let distances = self.location.distances.keys().flat_map(|(first, second)| [first, second]);
        let configured: Vec<&str> = self.location.regions.keys().chain(distances).map(|region| &*region.0).collect();
        similar_region(&unknown.0, &configured).map(str::to_owned)
    }
}

fn names_where(clusters: &[&ClusterConfig], is_selected: impl Fn(&ClusterConfig) -> bool) -> Vec<Label> {
    clusters.iter().filter(|cluster| is_selected(cluster)).map(|cluster| cluster.name.clone()).collect()
}

impl fmt::Display for LocationWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LocationWarning::NoClientLocations => f.write_str(
                "clients outside of the clusters do not get the nearest one first, because their locations are unknown: \
                 set location.databases or location.places, or `location: {places: []}` if this is intended",
            ),
            LocationWarning::NoRegion(clusters) => {
                write!(f, "the distance to {} is unknown, because `region` is not set", ListedClusters(clusters))
            }
            LocationWarning::UnknownClusterRegion { region, clusters, nearest } => {
                let clusters = ListedClusters(clusters);
                let reason = WithoutCoordinates { region, nearest };
                write!(f, "the distance to {clusters} is unknown, because {reason}")
            }
            LocationWarning::UnknownClientRegion { region, nearest } => {
                let reason = WithoutCoordinates { region, nearest };
                write!(f, "the distance to some clients is unknown, because {reason}")
            }
        }
    }
}

/// Warning text about a region without coordinates. `nearest` is a similar known name, suggested in case of a typo.
struct WithoutCoordinates<'a> {
    region: &'a Region,
    nearest: &'a Option<String>,
}

impl fmt::Display for WithoutCoordinates<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let WithoutCoordinates { region, nearest } = self;
        write!(f, "the region {:?} has no coordinates: add them to location.regions", region.0)?;
        if let Some(name) = nearest {
            write!(f, "; did you mean `{name}`?")?;
        }
        Ok(())
    }
}

/// List of cluster names for a message. It shows only the first few, because a federation may have a thousand.
struct ListedClusters<'a>(&'a [Label]);

impl fmt::Display for ListedClusters<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MAX_LISTED: usize = 5;
        let listed: Vec<&str> = self.0.iter().take(MAX_LISTED).map(Label::as_str).collect();
        f.write_str(&listed.join(", "))?;
        match self.0.len() - listed.len() {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;
    use crate::location::Coordinates;
    use crate::model::ListenerPolicy;
    use crate::settings::{ClusterSource, Listener, LocationConfig, ZoneConfig};

    fn region(name: &str) -> Region {
        Region(name.into())
    }

    /// Returns a configuration with an external listener and a cluster in each region; `-` is none.
    fn config(regions: &[&str], location: LocationConfig) -> Config {
        let cluster = |(n, name): (usize, &&str)| ClusterConfig {
            region: (*name != "-").then(|| region(name)),
            source: ClusterSource::Manifests { directory: "m".into() },
            ..ClusterConfig::named(&format!("c{}", n + 1))
        };
        let policy = ListenerPolicy { view: ViewRule::Fixed(View::External), client_subnet: true };
        let address = SocketAddr::from(([127, 0, 0, 1], 53));
        Config {
            zones: vec![ZoneConfig::named("example.com")],
            listeners: vec![Listener::new(address, policy)],
            location,
            ..Config::with_clusters(regions.iter().enumerate().map(cluster).collect())
        }
    }

    fn place(name: &str) -> PlaceList {
        PlaceList::Inline {
            region: region(name),
            availability_zone: None,
            cidrs: vec!["192.0.2.0/24".parse().unwrap()],
        }
    }

    fn distance(one: &str, other: &str) -> ((Region, Region), u32) {
        ((region(one), region(other)), 10)
    }

    fn warnings(config: &Config) -> Vec<String> {
        config.location_warnings().iter().map(ToString::to_string).collect()
    }

    const NO_CLIENTS: &str = "clients outside of the clusters do not get the nearest one first, because their locations \
                              are unknown: set location.databases or location.places, or `location: {places: []}` if \
                              this is intended";

    #[test]
    fn each_unknown_distance_is_a_warning() {
        let intended = || LocationConfig { without_places: true, ..LocationConfig::default() };
        let places = |names: &[&str]| LocationConfig {
            places: names.iter().map(|name| place(name)).collect(),
            ..LocationConfig::default()
        };
        let database = |countries: &[(&str, &str)]| LocationConfig {
            databases: vec![Database {
                url: None,
                file: "x.mmdb".into(),
                autonomous_systems: [].into(),
                countries: countries.iter().map(|(code, name)| ((*code).to_owned(), region(name))).collect(),
                continents: [].into(),
            }],
            ..LocationConfig::default()
        };
        let unknown = |clusters: &str, name: &str, nearest: &str| {
            format!(
                "the distance to {clusters} is unknown, because the region {name:?} has no coordinates: add them to \
                 location.regions{nearest}"
            )
        };
        let racks =
            |location: LocationConfig| LocationConfig { distances: [distance("rack-1", "rack-2")].into(), ..location };
        let cases: [(&[&str], LocationConfig, Vec<String>); 19] = [
            // Locations have no effect on one cluster or one region.
            (&["us-east-1"], LocationConfig::default(), vec![]),
            (&["mars", "mars"], LocationConfig::default(), vec![]),
            (&["-", "-"], LocationConfig::default(), vec![]),
            // Clients without a location.
            (&["us-east-1", "eu-west-1"], LocationConfig::default(), vec![NO_CLIENTS.to_owned()]),
            (&["us-east-1", "eu-west-1"], intended(), vec![]),
            (&["us-east-1", "eu-west-1"], places(&["us-east-1"]), vec![]),
            (&["us-east-1", "eu-west-1"], database(&[]), vec![]),
            // Clusters without a region.
            (
                &["us-east-1", "-", "-"],
                intended(),
                vec!["the distance to c2, c3 is unknown, because `region` is not set".to_owned()],
            ),
            (
                &["-", "-"],
                database(&[]),
                vec!["the distance to c1, c2 is unknown, because `region` is not set".to_owned()],
            ),
            // Unknown regions, with the known one that resembles them.
            (
                &["us-esat-1", "eu-west-1", "us-esat-1"],
                intended(),
                vec![unknown("c1, c3", "us-esat-1", "; did you mean `us-east-1`?")],
            ),
            (
                &["frankfurt", "eu-west-1"],
                LocationConfig {
                    regions: [(region("frankfrut"), Coordinates::new(50.1, 8.7).unwrap())].into(),
                    ..intended()
                },
                vec![unknown("c1", "frankfurt", "; did you mean `frankfrut`?")],
            ),
            (&["eu-west-1", "mars"], intended(), vec![unknown("c2", "mars", "")]),
            // A cloud region with another number is in another place, even if the configuration names it.
            (
                &["ap-southeast-9", "eu-west-1"],
                LocationConfig { distances: [distance("ap-southeast-1", "eu-west-1")].into(), ..intended() },
                vec![unknown("c1", "ap-southeast-9", "")],
            ),
            // Configured distances replace coordinates, but not for clients that have only coordinates.
            (&["rack-1", "rack-2"], racks(intended()), vec![]),
            (
                &["rack-1", "rack-2"],
                racks(database(&[])),
                vec![unknown("c1", "rack-1", "; did you mean `rack-2`?"), unknown("c2", "rack-2", "; did you mean `rack-1`?")],
            ),
            (&["rack-1", "rack-2"], racks(database(&[("US", "rack-1")])), vec![]),
            (
                &["rack-1", "eu-west-1"],
                racks(intended()),
                vec![unknown("c1", "rack-1", "; did you mean `rack-2`?")],
            ),
            // Regions of clients. The distance between `office` and `rack-2` says nothing about the clusters.
            (
                &["us-east-1", "eu-west-1"],
                LocationConfig { distances: [distance("office", "rack-2")].into(), ..places(&["office"]) },
                vec![
                    "the distance to some clients is unknown, because the region \"office\" has no coordinates: add them \
                     to location.regions"
                        .to_owned(),
                ],
            ),
            (
                &["us-east-1", "eu-west-1"],
                LocationConfig { distances: [distance("office", "us-east-1")].into(), ..places(&["office"]) },
                vec![],
            ),
        ];
        for (regions, location, expected) in cases {
            let config = config(regions, location);
            assert_eq!(warnings(&config), expected, "{regions:?} {:?}", config.location);
        }
    }

    #[test]
    fn only_clients_that_need_a_location_cause_a_warning() {
        let mut config = config(&["us-east-1", "eu-west-1"], LocationConfig::default());
        // All clients of this listener are in the clusters' networks.
        config.clusters[0].client_cidrs = vec!["10.0.0.0/8".parse().unwrap()];
        assert_eq!(warnings(&config), [""; 0]);
        config.listeners[0].policy.view = ViewRule::BySource;
        assert_eq!(warnings(&config), [NO_CLIENTS]);
        config.listeners[0].policy.view = ViewRule::Fixed(View::Internal(crate::model::ClusterId(0)));
        assert_eq!(warnings(&config), [""; 0]);
        // The order for clients inside a cluster depends on regions, too.
        config.clusters[1].region = Some(region("mars"));
        assert_eq!(warnings(&config).len(), 1);
        // A cluster that only votes is in no answer, and a static zone has no clusters.
        config.clusters[1].export = ExportRule::Nothing;
        assert_eq!(warnings(&config), [""; 0]);
        config.clusters[1].export = ExportRule::All;
        config.zones[0].schema = Schema::Static;
        assert_eq!(warnings(&config), [""; 0]);
    }

    #[test]
    fn regions_that_nodes_have_not_reported_yet_cause_no_warning() {
        let intended = LocationConfig { without_places: true, ..LocationConfig::default() };
        let mut config = config(&["us-east-1", "-"], intended);
        config.clusters[1].location_from_nodes = true;
        assert_eq!(warnings(&config), [""; 0]);
        config.clusters[1].region = Some(region("mars"));
        assert_eq!(warnings(&config).len(), 1);
    }
}
