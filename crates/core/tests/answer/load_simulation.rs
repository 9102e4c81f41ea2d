//! Simulation of the closed loop of load shedding: clients follow the answers, load follows the clients, and
//! answers follow the load.
//!
//! Three regions with changing demand reach a stable state. Without the limits of the shedding rules, they
//! oscillate.
#![allow(clippy::disallowed_macros, reason = "prints the simulated curves")]

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use ipnet::IpNet;
use signpost_core::answer::Transport;
use signpost_core::load::{LoadSource, LoadSubject, LoadTracker, SheddingRules};
use signpost_core::model::{ClusterId, FederatedService, Load, Moment, Region, View};
use signpost_core::random::Random;
use signpost_core::settings::{AnswerMode, Config, LocationConfig, PlaceList};
use signpost_core::test_support::test_query::TestQuery;
use signpost_core::test_support::*;

const REGIONS: [&str; 3] = ["us-east-1", "eu-west-1", "ap-northeast-1"];
/// Number of resolvers per region. Each keeps an answer for one TTL and serves an equal part of the region's
/// clients.
const RESOLVERS: usize = 500;
const TTL: u64 = 30;
/// Time between two publications of a cluster's load in seconds. The load is the average since the previous
/// publication.
const PUBLISH_INTERVAL: u64 = 15;
/// Capacity of one cluster in units of demand.
const CAPACITY: f64 = 100.0;

/// Clusters, their resolvers and the simulated time.
struct LoadSimulation {
    server: TestServer,
    service: FederatedService,
    loads: LoadTracker,
    /// Resolvers by region: the cluster that serves their clients, and the time of their next query.
    resolvers: [Vec<(usize, u64)>; 3],
    /// Demand that each cluster has served since its last publication.
    served: [f64; 3],
    query: Vec<u8>,
    now: u64,
}

impl LoadSimulation {
    fn new(rules: SheddingRules) -> LoadSimulation {
        let clusters = REGIONS.iter().enumerate().map(|(n, region)| cluster(&format!("c{n}"), region));
        let place = |(n, region): (usize, &&str)| PlaceList::Inline {
            region: Region((*region).into()),
            availability_zone: None,
            cidrs: vec![IpNet::new(client(n), 24).unwrap().trunc()],
        };
        let location =
            LocationConfig { places: REGIONS.iter().enumerate().map(place).collect(), ..LocationConfig::default() };
        let mut config = Config { location, ..config(clusters.collect()) };
        config.zones[0].external_mode = AnswerMode::Nearest { spare: 0 };
        let server = TestServer::new(config, ZONE_FILE).synced();
        let backend = |n: u16| load_balancer(n, "10.0.0.1", &[&format!("104.0.0.{n}")]);
        let service = FederatedService::new(key("ns", "svc"), (0..3).map(backend).collect());
        let mut random = Random::new(3);
        // At first, clients use the cluster of their own region. The answers expire at different times.
        let resolvers =
            [0, 1, 2].map(|region| (0..RESOLVERS).map(|_| (region, u64::from(random.below(TTL as u32)))).collect());
        let query = TestQuery::new(&format!("svc.ns.{ZONE}"), 1).edns(1232).to_vec();
        let mut simulation = LoadSimulation {
            server,
            service,
            loads: LoadTracker::new(rules),
            resolvers,
            served: [0.0; 3],
            query,
            now: 0,
        };
        simulation.publish();
        simulation
    }

    fn moment(&self) -> Moment {
        Moment(Duration::from_secs(self.now))
    }

    fn subject(&self, cluster: usize) -> LoadSubject {
        LoadSubject::Service(ClusterId(cluster as u16), self.service.key.clone())
    }

    fn publish(&mut self) {
        let LoadSimulation { server, service, loads, .. } = self;
        let shedding = |id| loads.shedding(&LoadSubject::Service(id, service.key.clone()));
        server.publisher.publish_with(
            &service.key,
            Some(service),
            &signpost_core::table::RuntimeOverrides {
                shedding: &shedding,
                ..signpost_core::table::RuntimeOverrides::NONE
            },
        );
    }

    /// Returns the cluster that a client of the region receives.
    fn query_cluster(&mut self, region: usize) -> usize {
        let (answer, _) =
            self.server.exchange_from(client(region), View::External, Transport::Udp, &self.query).expect("an answer");
        // The last octet of the first address is the cluster.
        usize::from(answer[self.query.len() - 11 + 15])
    }

    /// Simulates one second. Returns the demand that each cluster serves in it, as a fraction of its
    /// capacity.
    fn simulate_second(&mut self, demand: [f64; 3]) -> [f64; 3] {
        self.now += 1;
        let mut serves = [0.0; 3];
        for region in 0..3 {
            for n in 0..RESOLVERS {
                if self.resolvers[region][n].1 <= self.now {
                    self.resolvers[region][n] = (self.query_cluster(region), self.now + TTL);
                }
                serves[self.resolvers[region][n].0] += demand[region] / RESOLVERS as f64;
            }
        }
        for (cluster, serves) in serves.iter().enumerate() {
            self.served[cluster] += serves;
            // The clusters publish at different times.
            if (self.now + 5 * cluster as u64).is_multiple_of(PUBLISH_INTERVAL) {
                let load = self.served[cluster] / PUBLISH_INTERVAL as f64 / CAPACITY;
                let until = Moment(Duration::from_secs(self.now + 60));
                let subject = self.subject(cluster);
                let now = self.moment();
                self.loads.record(&subject, Load::new(load.min(1.0)).ok(), LoadSource::Object { until }, now);
                self.served[cluster] = 0.0;
            }
        }
        self.loads.tick(self.moment());
        self.publish();
        serves.map(|serves| serves / CAPACITY)
    }
}

fn client(region: usize) -> IpAddr {
    Ipv4Addr::new(192, 0, region as u8, 1).into()
}

/// Load of one cluster over time, summarised.
#[derive(Debug, Clone, Copy, Default)]
struct LoadCurve {
    /// Number of changes between rising and falling load. Changes of up to a fifth of the capacity are random
    /// and do not count.
    turns: u32,
    /// Seconds with a load above the capacity.
    overloaded_seconds: u32,
    last: f64,
}

fn summarise(series: &[f64]) -> LoadCurve {
    const MIN_CHANGE: f64 = 0.20;
    let mut low = series[0];
    let mut high = series[0];
    let mut rising = None;
    let mut curve = LoadCurve { last: *series.last().expect("the series is not empty"), ..LoadCurve::default() };
    for &value in series {
        curve.overloaded_seconds += u32::from(value > 1.0);
        (low, high) = (low.min(value), high.max(value));
        let turned = match rising {
            Some(true) => value < high - MIN_CHANGE,
            Some(false) => value > low + MIN_CHANGE,
            None => high - low > MIN_CHANGE,
        };
        if turned {
            let now_rising = match rising {
                Some(rising) => !rising,
                None => value >= high,
            };
            curve.turns += u32::from(rising.is_some());
            (rising, low, high) = (Some(now_rising), value, value);
        }
    }
    curve
}

/// Simulates demand that suddenly exceeds the capacity of one region's cluster and stays there.
fn simulate_step(rules: SheddingRules) -> [LoadCurve; 3] {
    let mut simulation = LoadSimulation::new(rules);
    let mut series: [Vec<f64>; 3] = Default::default();
    for second in 0..2_400 {
        let demand = if second < 300 { [55.0; 3] } else { [115.0, 55.0, 55.0] };
        let serves = simulation.simulate_second(demand);
        // The first ten minutes after the step are the transition.
        if second >= 900 {
            (0..3).for_each(|n| series[n].push(serves[n]));
        }
    }
    series.map(|series| summarise(&series))
}

#[test]
fn a_step_of_demand_leads_to_a_stable_distribution() {
    let curves = simulate_step(SheddingRules::new(Duration::from_secs(TTL)));
    println!("{curves:?}");
    for curve in curves {
        assert!(curve.turns <= 1, "{curves:?}");
        assert_eq!(curve.overloaded_seconds, 0, "{curves:?}");
    }
    // The demand is distributed, so that no cluster is full while others have free capacity.
    let all: Vec<f64> = curves.iter().map(|curve| curve.last).collect();
    assert!((all.iter().sum::<f64>() - 2.25).abs() < 0.01, "all demand is served: {all:?}");
    assert!(all.iter().all(|load| *load < 0.98), "{all:?}");
}

#[test]
fn without_limits_for_steps_the_load_oscillates() {
    let rules = SheddingRules::new(Duration::from_secs(TTL));
    let unlimited = SheddingRules { max_step: 10_000, step_divisor: 1, ..rules };
    let curves = simulate_step(unlimited);
    println!("{curves:?}");
    let sum = |value: fn(&LoadCurve) -> u32| curves.iter().map(value).sum::<u32>();
    assert!(sum(|curve| curve.turns) > 40, "the load turns often: {curves:?}");
    assert!(sum(|curve| curve.overloaded_seconds) > 500, "clusters are overloaded while others are not: {curves:?}");
}

#[test]
fn after_a_wave_of_demand_all_clients_return_to_their_region() {
    let mut simulation = LoadSimulation::new(SheddingRules::new(Duration::from_secs(TTL)));
    let mut overloaded_seconds = [0; 3];
    let mut last = [0.0; 3];
    const WAVE_SECONDS: f64 = 3_600.0;
    for second in 0..9_000 {
        // The peak of demand moves from region to region; after two waves, demand is low everywhere.
        let wave = |region: usize| {
            let angle = std::f64::consts::TAU * (f64::from(second) / WAVE_SECONDS - region as f64 / 3.0);
            if second < 7_200 { 50.0 + 65.0 * angle.sin().max(0.0) } else { 40.0 }
        };
        last = simulation.simulate_second([wave(0), wave(1), wave(2)]);
        for (seconds, load) in overloaded_seconds.iter_mut().zip(last) {
            *seconds += u32::from(load > 1.0);
        }
    }
    println!("{overloaded_seconds:?} {last:?}");
    // In two hours with peaks of 115 % of the capacity, each cluster is overloaded for less than a minute.
    assert!(overloaded_seconds.iter().all(|seconds| *seconds < 60), "{overloaded_seconds:?}");
    // All clients use the cluster of their own region again.
    assert!(last.iter().all(|load| (load - 0.40).abs() < 0.001), "{last:?}");
}
