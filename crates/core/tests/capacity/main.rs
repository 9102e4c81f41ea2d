//! Closed loop of autoscalers, Signpost, resolvers and clients. The measure is the share of requests that fail.
//!
//! Three instances of the real state machine answer real queries. Everything around them is simulated in steps of one second:
//!
//! | module | content |
//! |---|---|
//! | `scenarios` | demand, pods and faults over time |
//! | `cluster` | pods and their autoscaler |
//! | `clients` | resolvers that cache, and clients that stay with an address |
//! | `instance` | one instance of Signpost |
//!
//! `cargo test --release -p signpost-core --test capacity -- --nocapture` prints the table of benches/RESULTS.md.

mod clients;
mod cluster;
mod instance;
mod scenarios;

use signpost_core::control::LossVerdict;
use signpost_core::model::ClusterId;
use signpost_core::random::Random;
use signpost_core::test_support::key;

use self::clients::{Population, Region};
use self::cluster::Cluster;
use self::instance::Instance;
use self::scenarios::{Conditions, Expect, REGION_LOST, REGION_LOST_WITHOUT_ROOM, SCENARIOS, Scenario};

/// Number of clusters, and of regions with clients: Virginia, Ireland and Tokyo.
const CLUSTERS: usize = 3;
const INSTANCES: usize = 3;
/// Second at which the fault or the surge begins. Requests count from then on.
const EVENT: u32 = 300;
const END: u32 = EVENT + 30 * 60;
/// Number of runs with different random numbers, over which the results are averaged.
const SEEDS: u64 = if cfg!(debug_assertions) { 1 } else { 10 };

/// One service in all clusters, with its clients.
struct Simulation {
    scenario: &'static Scenario,
    uses_autoscalers: bool,
    random: Random,
    second: u32,
    clusters: [Cluster; CLUSTERS],
    instances: Vec<Instance>,
    restarts: usize,
    regions: Vec<Region>,
}

/// Requests of one second. The unit is the CPU request of a pod of size 1.
struct Requests {
    offered: [f64; CLUSTERS],
    served: [f64; CLUSTERS],
}

impl Simulation {
    fn new(scenario: &'static Scenario, population: Population, uses_autoscalers: bool, seed: u64) -> Simulation {
        let conditions = scenario.at(0);
        let mut random = Random::new(seed);
        let clusters = std::array::from_fn(|index| Cluster::new(index, &conditions));
        let mut instances = Vec::new();
        for _ in 0..INSTANCES {
            instances.push(Instance::start(&conditions, &clusters, uses_autoscalers, 0, random.draw()));
        }
        let regions =
            (0..CLUSTERS).map(|index| Region::new(index, population, &mut instances[0], &mut random)).collect();
        Simulation { scenario, uses_autoscalers, random, second: 0, clusters, instances, restarts: 0, regions }
    }

    /// Simulates one second. `demand` replaces that of the scenario.
    fn step(&mut self, demand: Option<[f64; CLUSTERS]>) -> Requests {
        let second = self.second;
        let conditions = self.scenario.at(second);
        if conditions.restarts_instance {
            self.restart_instance(&conditions);
        }
        for cluster in &mut self.clusters {
            cluster.schedule_pods(&conditions, second);
        }
        for instance in &mut self.instances {
            instance.follow(&conditions, &self.clusters, second);
        }

        let has_pods = self.clusters.each_ref().map(|cluster| cluster.ready_pods > 0);
        let mut offered = [0.0; CLUSTERS];
        for (region, demand) in self.regions.iter_mut().zip(demand.unwrap_or(conditions.demand)) {
            region.resolve(second, &mut self.instances, &mut self.random);
            for (offered, share) in offered.iter_mut().zip(region.connect(has_pods)) {
                *offered += share * demand;
            }
        }
        let served = std::array::from_fn(|index| self.clusters[index].serve(offered[index], &conditions));
        for cluster in &mut self.clusters {
            cluster.autoscale(&conditions, second, &mut self.random);
        }
        self.second += 1;
        Requests { offered, served }
    }

    /// Replaces the instances in turn by new ones. They have no snapshot, which is the worst case.
    fn restart_instance(&mut self, conditions: &Conditions) {
        let new = Instance::start(conditions, &self.clusters, self.uses_autoscalers, self.second, self.random.draw());
        self.instances[self.restarts % INSTANCES] = new;
        self.restarts += 1;
    }
}

/// Returns a random number from 0 to below 1.
fn uniform(random: &mut Random) -> f64 {
    (random.draw() >> 11) as f64 / (1_u64 << 53) as f64
}

/// Returns the percentage of the requests after the event that fail.
fn failed_percent(scenario: &'static Scenario, population: Population, uses_autoscalers: bool) -> f64 {
    let mut total = 0.0;
    let mut failed = 0.0;
    for seed in 0..SEEDS {
        // In a chain, the clients of each further service are the pods of the previous one.
        let populations =
            (0..scenario.at(0).chain_length).map(|hop| if hop == 0 { population } else { Population::PODS });
        let mut chain =
            Vec::from_iter(populations.map(|clients| Simulation::new(scenario, clients, uses_autoscalers, seed)));
        for second in 0..END {
            let mut demand = None;
            for simulation in &mut chain {
                let Requests { offered, served } = simulation.step(demand);
                if second >= EVENT {
                    total += if demand.is_none() { offered.iter().sum() } else { 0.0 };
                    failed += offered.iter().sum::<f64>() - served.iter().sum::<f64>();
                }
                demand = Some(served);
            }
        }
    }
    100.0 * failed / total
}

/// Runs all scenarios with and without autoscalers as a source. Where a neighbour has room, `limit` percent may fail.
#[expect(clippy::disallowed_macros, reason = "the table is the result of the simulation")]
fn check_all_scenarios(population: Population, limit: f64) {
    let mut table = format!("| {} | without load | with load |\n|---|---:|---:|\n", population.name);
    let mut violations = Vec::new();
    for scenario in SCENARIOS {
        let without_load = failed_percent(scenario, population, false);
        let with_load = failed_percent(scenario, population, true);
        table += &format!("| {} | {without_load:.1} | {with_load:.1} |\n", scenario.name);
        if with_load > without_load + 1.0 || (scenario.expect == Expect::Mended && with_load > limit) {
            violations.push(scenario.name);
        }
    }
    println!("{table}");
    assert!(violations.is_empty(), "too many requests fail in {violations:?}");
}

#[test]
fn few_requests_fail_behind_eight_resolvers() {
    check_all_scenarios(Population::FEW_RESOLVERS, 5.0);
}

#[test]
fn few_requests_fail_behind_the_two_resolvers_of_a_cluster() {
    check_all_scenarios(Population::PODS, 5.0);
}

#[test]
fn few_requests_fail_behind_resolvers_that_raise_ttls() {
    check_all_scenarios(Population::INTERNET, 5.0);
}

#[test]
fn few_requests_fail_if_clients_keep_their_connections() {
    check_all_scenarios(Population::STICKY, 10.0);
}

/// Asks for the forecast just before Virginia loses all its pods, and compares it with the outcome.
#[test]
fn the_forecast_predicts_the_loss_of_a_region() {
    for (scenario, has_room) in [(&REGION_LOST, true), (&REGION_LOST_WITHOUT_ROOM, false)] {
        let mut simulation = Simulation::new(scenario, Population::FEW_RESOLVERS, true, 0);
        while simulation.second < EVENT {
            simulation.step(None);
        }
        let instance = &simulation.instances[0];
        let forecast = instance.control.forecast_loss(&[ClusterId(0)], &[key("shop", "cart")], instance.moment(EVENT));
        let verdict = &forecast[0].verdict;
        let failed = failed_percent(scenario, Population::FEW_RESOLVERS, true);
        if has_room {
            assert!(*verdict == LossVerdict::Survives && failed < 5.0, "{verdict:?}, but {failed} % fail");
        } else {
            assert!(
                matches!(verdict, LossVerdict::TooLittleRoom(_)) && failed > 15.0,
                "{verdict:?}, but {failed} % fail"
            );
        }
    }
}
