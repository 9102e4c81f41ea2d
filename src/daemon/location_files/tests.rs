use std::fs;

use signpost_core::location::mmdb_writer as mmdb;
use signpost_core::model::{AvailabilityZone, ClusterId, Label, Network};
use signpost_core::settings::{ClientRule, ClientSelector, ClusterConfig, ZoneConfig};
use tempfile::TempDir;

use super::*;

fn region(name: &str) -> Region {
    Region(name.into())
}

fn write_database(path: &Path, network: &str) {
    let database = mmdb::write(&[mmdb::city(48.9, 2.4, "FR", "EU")], &[(network.parse().unwrap(), 0)]);
    // A new inode shows the change even within the resolution of file times.
    let draft = path.with_extension("new");
    fs::write(&draft, database).unwrap();
    fs::rename(draft, path).unwrap();
}

/// Returns a configuration with two clusters, two databases and a place file.
fn setup() -> (TempDir, Config) {
    let directory = tempfile::tempdir().unwrap();
    let cluster = |name, at| ClusterConfig { region: Some(region(at)), ..ClusterConfig::named(name) };
    let mut config = Config::with_clusters(vec![cluster("a", "us-east-1"), cluster("b", "eu-west-1")]);
    for (name, network) in [("first", "192.0.2.0/24"), ("second", "198.51.100.0/24")] {
        let file = directory.path().join(name);
        write_database(&file, network);
        config.location.databases.push(Database {
            file,
            url: None,
            autonomous_systems: BTreeMap::new(),
            countries: BTreeMap::new(),
            continents: BTreeMap::new(),
        });
    }
    let places = directory.path().join("places");
    fs::write(&places, "203.0.113.0/24 us-east-1\n").unwrap();
    config.location.places.push(PlaceList::File(places));
    (directory, config)
}

fn select_clients(config: &mut Config, clients: ClientSelector) {
    let rule = ClientRule { clients, order: std::iter::empty().collect() };
    config.zones.push(ZoneConfig { clients: vec![rule], ..ZoneConfig::named("example.com") });
}

/// Reports whether `new` has kept the map of `old`, and the layer of each database.
fn kept(old: &Locations, new: &Locations) -> (bool, [bool; 2]) {
    let layers = [0, 1].map(|index| have_same_content(&old.databases[index..=index], &new.databases[index..=index]));
    (Arc::ptr_eq(&old.compiled, &new.compiled), layers)
}

#[test]
fn a_change_of_the_settings_repeats_only_the_work_that_depends_on_it() {
    const NOTHING: (bool, [bool; 2]) = (false, [false; 2]);
    const LAYERS: (bool, [bool; 2]) = (false, [true; 2]);
    let (_directory, config) = setup();
    let old = Locations::read(&config, None);
    let kept_after = |change: fn(&mut Config)| {
        let mut changed = config.clone();
        change(&mut changed);
        let new = Locations::read(&changed, Some(&old));
        let fresh = Locations::read(&changed, None);
        assert_eq!(new.geo_map().client_orderings(), fresh.geo_map().client_orderings());
        kept(&old, &new)
    };
    assert_eq!(kept_after(|_| {}), (true, [true; 2]));
    assert_eq!(kept_after(|config| config.clusters[0].weight = 7), (true, [true; 2]));

    assert_eq!(kept_after(|config| config.clusters[0].name = Label::parse("c").unwrap()), LAYERS);
    assert_eq!(kept_after(|config| config.clusters[0].network = Some(Network("n".into()))), LAYERS);
    assert_eq!(kept_after(|config| config.clusters[0].client_cidrs.push("10.0.0.0/8".parse().unwrap())), LAYERS);
    assert_eq!(kept_after(|config| config.own_cluster = Some(ClusterId(1))), LAYERS);
    assert_eq!(kept_after(|config| config.location.places.clear()), LAYERS);
    let select_region = |config: &mut Config| {
        select_clients(config, ClientSelector { regions: vec![region("us-east-1")], ..ClientSelector::default() });
    };
    assert_eq!(kept_after(select_region), LAYERS);

    assert_eq!(kept_after(|config| config.clusters.reverse()), NOTHING);
    assert_eq!(kept_after(|config| config.clusters[0].region = Some(region("eu-west-3"))), NOTHING);
    assert_eq!(kept_after(|config| config.clusters[0].availability_zones.push(AvailabilityZone("z".into()))), NOTHING);
    let move_region = |config: &mut Config| {
        let paris = cloud_region_coordinates("eu-west-3");
        config.location.regions.insert(region("us-east-1"), paris.unwrap());
    };
    assert_eq!(kept_after(move_region), NOTHING);
    let set_distance = |config: &mut Config| {
        config.location.distances.insert((region("eu-west-1"), region("us-east-1")), 1);
    };
    assert_eq!(kept_after(set_distance), NOTHING);
    let select_country = |config: &mut Config| {
        let countries = vec![GeoCode::parse("FR").unwrap()];
        select_clients(config, ClientSelector { countries, ..ClientSelector::default() });
    };
    assert_eq!(kept_after(select_country), NOTHING);
    let assign_country = |config: &mut Config| {
        config.location.databases[1].countries.insert("FR".to_owned(), region("us-east-1"));
    };
    assert_eq!(kept_after(assign_country), (false, [true, false]));
}

#[test]
fn only_a_changed_file_is_read_again() {
    let (directory, config) = setup();
    let first = Locations::read(&config, None);
    write_database(&directory.path().join("second"), "198.51.100.0/25");
    let second = Locations::read(&config, Some(&first));
    assert_eq!(kept(&first, &second), (false, [true, false]));
    fs::write(directory.path().join("places"), "").unwrap();
    assert_eq!(kept(&second, &Locations::read(&config, Some(&second))), (false, [true; 2]));
}

#[test]
fn broken_files_keep_their_content_through_other_changes() {
    let (directory, mut config) = setup();
    let good = Locations::read(&config, None);
    config.clusters.reverse();
    let expected = Locations::read(&config, None).geo_map();
    fs::write(directory.path().join("first"), "no database").unwrap();
    fs::write(directory.path().join("places"), [0xff]).unwrap();

    let broken = Locations::read(&config, Some(&good));
    assert_eq!(broken.geo_map().client_orderings(), expected.client_orderings());
    assert_ne!(broken.geo_map().client_orderings(), good.geo_map().client_orderings());
    let problems = broken.problems();
    assert!(problems.len() == 2 && problems.iter().all(|text| text.ends_with("stays in use")), "{problems:?}");
    assert!(broken.broken_new_file(&config).is_none());
    assert!(broken.broken_new_file(&Config::with_clusters(Vec::new())).is_some());
    assert_eq!(kept(&broken, &Locations::read(&config, Some(&broken))), (true, [true; 2]));
}

#[test]
fn a_publisher_does_not_wait_for_downloads() {
    let (directory, mut config) = setup();
    fs::remove_file(directory.path().join("first")).unwrap();
    config.location.databases[0].url = Some("http://example.com/first".to_owned());
    for (is_publishing, count) in [(false, 1), (true, 0)] {
        config.is_publishing = is_publishing;
        let locations = Locations::read(&config, None);
        assert_eq!([locations.awaited_downloads().len(), locations.problems().len()], [count; 2]);
    }
}
