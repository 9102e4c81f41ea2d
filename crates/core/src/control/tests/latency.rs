//! Tests of the order by measured round-trip times, with several instances in simulated time.

use std::net::IpAddr;

use super::*;
use crate::model::Region;
use crate::model::latency::LatencyReport;
use crate::settings::PlaceList;
use crate::table::ClientAddress;
use crate::test_support::label;
use crate::test_support::measuring::{self, MeasuringFederation, MeasuringInstance, STEP, address};

/// Regions that are in this order by distance from the first one.
const MELBOURNE: [Option<&str>; 3] = [Some("ap-southeast-4"), Some("af-south-1"), Some("us-west-1")];
const RESOLVER: IpAddr = IpAddr::V4(Ipv4Addr::new(104, 17, 0, 53));
const MINUTE: u32 = 60 / STEP.as_secs() as u32;

impl MeasuringFederation {
    /// Runs probes for some steps. The time between two clusters is in `times` at the sum of their numbers minus 1.
    fn run_probes(&mut self, steps: u32, times: [Option<f64>; 3]) {
        for _ in 0..steps {
            self.probe(|from, to| if from == to { Some(0.1) } else { times[from + to - 1] });
            self.step(|_| true);
        }
    }

    /// Returns the bands that `read` finds, which must be the same in all instances.
    fn agreed(&self, read: impl Fn(&MeasuringInstance) -> Vec<Vec<usize>>) -> String {
        let all = Vec::from_iter(self.instances.iter().map(read));
        assert!(all.iter().all(|bands| *bands == all[0]), "{all:?}");
        format!("{:?}", all[0])
    }

    fn inside(&self, cluster: usize) -> String {
        self.agreed(|instance| instance.bands_inside(cluster))
    }

    /// Passes a report from a cluster to all instances.
    fn report(&mut self, from: usize, report: LatencyReport) {
        let report = Arc::new(report);
        for _ in 0..2 {
            self.instances.iter_mut().for_each(|reader| reader.receive(self.now, from, "other", report.clone()));
            self.step(|_| true);
        }
    }
}

fn federation(regions: [Option<&str>; 3]) -> MeasuringFederation {
    MeasuringFederation::new(&measuring::config(&regions), 1)
}

#[test]
fn clusters_are_ordered_by_time_until_it_expires() {
    let mut all = MeasuringFederation::new(&measuring::config(&MELBOURNE), 2);
    assert_eq!(all.inside(0), "[[1], [2]]");
    all.run_probes(5, [Some(422.0), Some(151.0), Some(290.0)]);
    assert_eq!(all.inside(0), "[[2], [1]]");
    all.run_probes(MINUTE - 2, [Some(422.0), Some(440.0), Some(290.0)]);
    assert_eq!(all.inside(0), "[[2], [1]]", "the difference has not lasted");
    all.run_probes(5, [Some(422.0), Some(440.0), Some(290.0)]);
    assert_eq!(all.inside(0), "[[1, 2]]", "the difference is within the tolerance");
    all.run_probes(59 * MINUTE, [None; 3]);
    assert_eq!(all.inside(0), "[[1, 2]]");
    all.run_probes(2 * MINUTE, [None; 3]);
    assert_eq!(all.inside(0), "[[1], [2]]");
}

#[test]
fn configured_distances_and_shared_regions_take_precedence() {
    let times = [Some(422.0), Some(151.0), Some(290.0)];
    let mut with_distance = measuring::config(&MELBOURNE);
    with_distance.location.distances.insert((Region("af-south-1".into()), Region("ap-southeast-4".into())), 100);
    let mut switched_off = measuring::config(&MELBOURNE);
    switched_off.location.latency.between_clusters = false;
    for config in [with_distance, switched_off, measuring::config(&[Some("here"), Some("here"), Some("there")])] {
        let mut all = MeasuringFederation::new(&config, 1);
        all.run_probes(5, times);
        assert_eq!(all.inside(0), "[[1], [2]]");
    }
}

#[test]
fn a_cluster_without_a_time_is_ranked_by_distance_or_last() {
    for (regions, times, expected) in [
        (MELBOURNE, [Some(422.0), None, None], "[[2], [1]]"),
        (MELBOURNE, [Some(120.0), None, None], "[[1], [2]]"),
        // A proxy near the first cluster answers for the third.
        (MELBOURNE, [Some(120.0), Some(3.0), None], "[[1], [2]]"),
        ([None; 3], [None, Some(300.0), None], "[[2], [1]]"),
    ] {
        let mut all = federation(regions);
        all.run_probes(5, times);
        assert_eq!(all.inside(0), expected, "{times:?}");
    }
}

#[test]
fn a_proxy_is_detected_by_the_opposite_direction() {
    let mut all = federation([None; 3]);
    for _ in 0..5 {
        all.probe(|from, to| Some([[0.1, 80.0, 2.0], [80.0, 0.1, 2.0], [200.0, 150.0, 0.1]][from][to]));
        all.step(|_| true);
    }
    assert_eq!([all.inside(0), all.inside(2)], ["[[1], [2]]", "[[1], [0]]"]);
}

#[test]
fn a_cluster_whose_addresses_say_nothing_gets_its_own_time() {
    let mut all = federation([None; 3]);
    for _ in 0..5 {
        all.probe(|from, to| (to != 2).then_some([80.0, 80.0, 30.0][from]));
        all.step(|_| true);
    }
    assert_eq!(all.inside(0), "[[2], [1]]");
}

#[test]
fn switching_off_withdraws_the_reported_times() {
    let mut config = measuring::config(&[None; 3]);
    let mut all = MeasuringFederation::new(&config, 1);
    all.run_probes(5, [Some(80.0), Some(40.0), Some(60.0)]);
    assert_eq!(all.instances[0].report.clusters.len(), 2);
    config.location.latency.between_clusters = false;
    all.instances[0].control.reload(measuring::config_in(&config, 0));
    all.step(|_| true);
    assert_eq!(all.instances[0].report.clusters.len(), 0);
}

#[test]
fn only_the_typical_address_of_a_single_cluster_counts() {
    let mut instance = MeasuringInstance::new(&measuring::config(&[None; 3]), 0);
    let [shared, edge] = [8, 9].map(address);
    instance.control.set_objects(ClusterId(1), vec![measuring::service(vec![address(1), edge, shared], 80)]);
    instance.control.set_objects(ClusterId(2), vec![measuring::service(vec![shared], 443)]);
    instance.control.settle();
    let times =
        [(shared, 1), (edge, 2), (address(1), 90)].map(|(address, time)| (address, Duration::from_millis(time)));
    (0..3).for_each(|_| instance.handle(Moment::default(), Event::ProbeTimes(times.to_vec())));
    assert_eq!(
        Vec::from_iter(instance.control.latency().between_clusters().from(ClusterId(0))),
        [(ClusterId(1), 90.0.into())]
    );
}

#[test]
fn reported_times_of_clusters_only_affect_their_writer() {
    let mut all = federation(MELBOURNE);
    let claims =
        |time: f64| [(label("c0"), (time.into(), 0)), (label("c2"), (1.0.into(), 0)), (label("moon"), (1.0.into(), 0))];
    all.run_probes(5, [None, Some(130.0), None]);
    all.report(1, LatencyReport { clusters: claims(105.0).into() });
    assert_eq!(all.inside(0), "[[2], [1]]");
    let times = all.instances[0].control.latency().between_clusters();
    assert_eq!(Vec::from_iter(times.from(ClusterId(1))), [(ClusterId(0), 105.0.into())]);
}

#[test]
fn a_resolver_without_a_location_gets_the_order_of_the_instance_that_it_asks() {
    let orders = |all: &MeasuringFederation, client: IpAddr| {
        Vec::from_iter(all.instances.iter().map(|instance| format!("{:?}", instance.bands_of_resolver(client))))
    };
    assert_eq!(orders(&federation(MELBOURNE), RESOLVER), ["[[0, 1, 2]]"; 3], "the key is off");
    let mut config = measuring::config(&MELBOURNE);
    config.location.latency.resolvers = true;
    let mut all = MeasuringFederation::new(&config, 1);
    assert_eq!(orders(&all, RESOLVER), ["[[0], [1], [2]]", "[[1], [0], [2]]", "[[2], [0], [1]]"]);
    all.run_probes(5, [Some(422.0), Some(151.0), Some(290.0)]);
    for client in [RESOLVER, "2600::53".parse().unwrap()] {
        assert_eq!(orders(&all, client), ["[[0], [2], [1]]", "[[1], [2], [0]]", "[[2], [0], [1]]"]);
    }
}

#[test]
fn locations_client_subnets_and_the_latency_file_keep_their_order() {
    let mut config = measuring::config(&MELBOURNE);
    config.location.latency.resolvers = true;
    let region = Region("ap-southeast-4".into());
    let cidrs = vec!["104.18.0.0/16".parse().unwrap()];
    config.location.places.push(PlaceList::Inline { region, availability_zone: None, cidrs });
    let mut all = MeasuringFederation::new(&config, 1);
    all.run_probes(5, [Some(422.0), Some(151.0), Some(290.0)]);
    let instance = &all.instances[0];
    let equal_times = Vec::from_iter((0..3).map(|id| (ClusterId(id), Duration::ZERO)));
    let file = [("104.19.0.0/16".parse().unwrap(), equal_times)].into();
    let geo_map = GeoMap::with_round_trips(instance.control.config(), file, Vec::new(), Vec::new());
    drop(instance.control.publisher().geo_map_publisher().publish(geo_map));

    assert_eq!(instance.bands_of_resolver(RESOLVER), [[0], [2], [1]], "new files keep the measured times");
    assert_eq!(instance.bands_of_resolver([104, 18, 0, 1].into()), [[0], [1], [2]]);
    assert_eq!(instance.bands_of_resolver([104, 19, 0, 1].into()), [[0, 1, 2]]);
    let as_subnet = instance.bands_and_scope(View::External, ClientAddress::new(&RESOLVER, true));
    assert_eq!(as_subnet, (vec![vec![0, 1, 2]], 15));
}

#[test]
fn times_survive_a_reload_and_the_restart_of_a_replica() {
    let config = measuring::config(&[None; 3]);
    let mut all = MeasuringFederation::new(&config, 2);
    all.run_probes(5, [Some(80.0), Some(40.0), Some(60.0)]);
    assert_eq!(all.inside(0), "[[2], [1]]");
    all.instances[1] = MeasuringInstance::new(&config, 1);
    (0..3).for_each(|_| all.step(|_| true));
    assert_eq!(all.inside(0), "[[2], [1]]");

    let mut swapped = config.clone();
    swapped.clusters.swap(1, 2);
    let instance = &mut all.instances[0];
    instance.control.reload(measuring::config_in(&swapped, 0));
    assert_eq!(instance.bands_inside(0), [[1], [2]]);
}
