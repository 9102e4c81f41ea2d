//! Tests of the order by measured round-trip times, with several instances in simulated time.

use std::net::IpAddr;

use super::*;
use crate::latency::{MAX_NETWORKS, RESPONSES_PER_OBSERVATION, Unusable};
use crate::model::Region;
use crate::model::latency::{ClientNetwork, LatencyReport};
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

    /// Lets [`RESOLVER`] send 400 queries per second to the first instance of each cluster. It connects to the last
    /// instance, with the cluster's time in `times`. Returns the number of truncations.
    fn run_resolver(&mut self, steps: u32, times: [Option<f64>; 3]) -> u32 {
        let mut truncations = 0;
        for _ in 0..steps {
            for (cluster, time) in times.into_iter().enumerate() {
                let count = (0..200).filter(|_| self.instances[cluster].observe(RESOLVER)).count();
                let last = self.instances.iter().rfind(|instance| instance.cluster == cluster).unwrap();
                time.filter(|_| count > 0).into_iter().for_each(|time| last.connect(RESOLVER, time));
                truncations += count as u32;
            }
            self.step(|_| true);
        }
        truncations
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

    fn of_resolver(&self) -> String {
        self.agreed(|instance| instance.bands_of_resolver(RESOLVER))
    }

    /// Passes a report from a cluster to all instances.
    fn report(&mut self, from: usize, report: LatencyReport) {
        let report = Arc::new(report);
        for _ in 0..2 {
            self.instances.iter_mut().for_each(|reader| reader.receive(self.now, from, "other", report.clone()));
            self.step(|_| true);
        }
    }

    fn report_resolver(&mut self, times: [f64; 3]) {
        for (from, time) in times.into_iter().enumerate() {
            let resolvers = vec![(ClientNetwork::of(&RESOLVER), time.into(), 0)];
            self.report(from, LatencyReport { resolvers, ..LatencyReport::default() });
        }
    }
}

fn federation(regions: [Option<&str>; 3]) -> MeasuringFederation {
    MeasuringFederation::new(&measuring::config(&regions), 1)
}

fn place(config: &mut Config, region: &str) {
    let (region, cidrs) = (Region(region.into()), vec!["104.17.0.0/16".parse().unwrap()]);
    config.location.places.push(PlaceList::Inline { region, availability_zone: None, cidrs });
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
    let mut instance = MeasuringInstance::new(&config, 0);
    config.location.latency.between_clusters = false;
    let is_withdrawal = |action: &Action| matches!(action, Action::WriteReport(VoteUpdate::Latency(report)) if report.clusters.is_empty());
    assert!(instance.control.reload(measuring::config_in(&config, 0)).iter().any(is_withdrawal));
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
    all.report(1, LatencyReport { clusters: claims(105.0).into(), ..LatencyReport::default() });
    assert_eq!(all.inside(0), "[[2], [1]]");
    let times = all.instances[0].control.latency().between_clusters();
    assert_eq!(Vec::from_iter(times.from(ClusterId(1))), [(ClusterId(0), 105.0.into())]);
}

#[test]
fn a_resolver_is_measured_through_any_replica_and_follows_changes() {
    let mut all = MeasuringFederation::new(&measuring::config(&[None; 3]), 2);
    let mut truncations = all.run_resolver(2 * MINUTE, [Some(90.0), Some(20.0), Some(22.0)]);
    assert_eq!(all.of_resolver(), "[[1, 2], [0]]");
    truncations += all.run_resolver(3 * MINUTE, [Some(10.0), Some(200.0), Some(22.0)]);
    assert_eq!(all.of_resolver(), "[[0], [2], [1]]");
    assert!(1_000 * truncations < 5 * MINUTE * 3 * 200 * RESPONSES_PER_OBSERVATION, "{truncations}");
    (0..25 * 60 * MINUTE).for_each(|_| all.step(|_| true));
    assert_eq!(all.of_resolver(), "[[0, 1, 2]]");
    assert!(
        all.instances.iter().all(|instance| !instance
            .control
            .latency()
            .resolvers()
            .contains(ClientNetwork::of(&RESOLVER)))
    );
}

#[test]
fn a_network_that_does_not_return_is_left_alone() {
    let mut all = federation([None; 3]);
    assert_eq!(all.run_resolver(60 * MINUTE, [None; 3]), 3 * 2);
    // A network that has used TCP is tried again, after longer and longer pauses.
    let mut all = federation([None; 3]);
    all.run_resolver(2 * MINUTE, [Some(10.0), Some(20.0), None]);
    assert_eq!(all.of_resolver(), "[[0, 1, 2]]", "one cluster is missing");
    assert_eq!(all.run_resolver(60 * MINUTE, [None; 3]), 2 * 5);
}

#[test]
fn only_busy_networks_are_truncated_and_only_within_the_budget() {
    let mut all = federation([None; 3]);
    let mut run = |networks: u32, steps: u32, is_written: bool| {
        let client = |n: u32| IpAddr::from(Ipv4Addr::from_bits((1 << 24) + ((n % networks) << 8)));
        let step = |step: u32| {
            all.step(|_| is_written);
            (0..8_000).filter(|n| all.instances[0].observe(client(step * 8_000 + n))).count() as u32
        };
        (0..steps).map(step).sum::<u32>()
    };
    assert_eq!(run(50_000, 100, true), 0, "no network is busy");
    run(50_000, 5, false);
    assert_eq!(run(10, 20, false), 0, "samples cannot be shared");
    let truncations = run(5_000, 250, true);
    assert!(truncations > 2_000 && 1_000 * truncations < 250 * 8_000 * RESPONSES_PER_OBSERVATION, "{truncations}");
}

#[test]
fn client_subnets_and_the_latency_file_keep_their_order() {
    let mut config = measuring::config(&MELBOURNE);
    place(&mut config, "ap-southeast-2");
    let mut all = MeasuringFederation::new(&config, 1);
    let as_subnet = |all: &MeasuringFederation| {
        all.instances[0].bands_and_scope(View::External, ClientAddress::new(&RESOLVER, true))
    };
    let before = as_subnet(&all);
    all.report_resolver([300.0, 400.0, 150.0]);
    assert_eq!((all.of_resolver(), as_subnet(&all)), ("[[2], [0], [1]]".to_owned(), before.clone()));
    assert_eq!(all.instances[0].bands_of_resolver([104, 17, 1, 53].into()), before.0, "the next network");

    let file = [("104.17.0.0/25".parse().unwrap(), vec![(ClusterId(1), Duration::ZERO)])].into();
    let geo_map = GeoMap::with_round_trips(&config, file, Vec::new(), Vec::new());
    drop(all.instances[0].control.publisher().geo_map_publisher().publish(geo_map));
    assert_eq!(all.instances[0].bands_of_resolver(RESOLVER), [vec![1], vec![0, 2]]);
}

#[test]
fn a_cluster_cannot_claim_to_be_nearer_to_a_resolver_than_possible() {
    let mut located = measuring::config(&MELBOURNE);
    place(&mut located, "ap-northeast-1");
    let [first, liar] = [0, 1].map(ClusterId);
    for (config, times, reason, expected) in [
        (located, [160.0, 100.0, 170.0], Unusable::TooNear(liar), "[[0], [2], [1]]"),
        (measuring::config(&MELBOURNE), [20.0, 1.0, 170.0], Unusable::Inconsistent(liar, first), "[[0, 1, 2]]"),
        (measuring::config(&[None; 3]), [20.0, 1.0, 170.0], Unusable::Inconsistent(liar, first), "[[0, 1, 2]]"),
    ] {
        let mut all = MeasuringFederation::new(&config, 1);
        all.run_probes(5, [Some(422.0), Some(151.0), Some(290.0)]);
        all.report_resolver(times);
        let control = &all.instances[0].control;
        let (geo_map, network) = (control.publisher().geo_map(), ClientNetwork::of(&RESOLVER));
        assert_eq!(geo_map.resolver_times(&control.latency().ranking(), network), Some(Err(reason)));
        assert_eq!((all.of_resolver().as_str(), geo_map.resolver_counts()), (expected, (0, 1)));
    }
}

#[test]
fn a_cluster_fills_only_its_own_table_and_a_stopped_replica_none() {
    let mut all = federation([None; 3]);
    let resolvers = (0..=MAX_NETWORKS as u64).map(|n| (ClientNetwork(n), 1.0.into(), 0)).collect();
    let flood = LatencyReport { resolvers, ..LatencyReport::default() };
    all.instances[0].receive(all.now, 2, "stopped", Arc::new(flood.clone()));
    all.report(1, flood);
    all.report_resolver([10.0, 20.0, 30.0]);
    let times = all.instances[0].control.latency().resolvers();
    assert_eq!([0, 1, 2].map(|id| times.count(ClusterId(id))), [1, MAX_NETWORKS, 1]);
}

#[test]
fn times_survive_a_reload_an_upgrade_and_the_restart_of_a_replica() {
    let config = measuring::config(&[None; 3]);
    let mut all = MeasuringFederation::new(&config, 2);
    all.run_probes(5, [Some(80.0), Some(40.0), Some(60.0)]);
    all.report_resolver([90.0, 20.0, 50.0]);
    let (memory, now) = (all.instances[0].control.memory(|_| None, all.now), all.now);
    all.instances[0] = MeasuringInstance::new(&config, 0);
    all.instances[0].handle(now, Event::HandedOver(Box::new(memory)));
    let expected = ["[[2], [1]]", "[[1], [2], [0]]"];
    assert_eq!([all.inside(0), all.of_resolver()], expected);
    all.instances[1] = MeasuringInstance::new(&config, 1);
    (0..3).for_each(|_| all.step(|_| true));
    assert_eq!([all.inside(0), all.of_resolver()], expected);

    let mut swapped = config.clone();
    swapped.clusters.swap(1, 2);
    let instance = &mut all.instances[0];
    instance.control.reload(measuring::config_in(&swapped, 0));
    assert_eq!(
        (instance.bands_inside(0), instance.bands_of_resolver(RESOLVER)),
        (vec![vec![1], vec![2]], vec![vec![2], vec![1], vec![0]])
    );
}
