//! Failures as clients see them: each cluster has a region with clients, which ask every surviving instance in every
//! answer mode. The first test checks the table in docs/voting.md.

mod waits;

use std::net::IpAddr;
use std::time::Duration;

use super::InjectedFault::{
    AddressDown, AddressSilent, ApiDown, ApiUnreachable, Bypass, ClusterDown, Latency, LyingVoter, NoConnection,
    PacketLoss,
};
use super::probes::NetworkPath;
use super::{
    Defect, FaultPlan, InjectedFault, InstanceSettings, MINUTE, Millis, RECOVERY_TIME, SECOND, Simulation, THRESHOLDS,
    Violation, dns, with_defect,
};
use crate::health::{ProbeHistory, ProbeState, default_probe_interval};
use crate::model::health::Vote;
use crate::model::{Health, Moment};
use crate::random::Random;
use crate::settings::{HealthConfig, QuorumConfig};

/// Number of seeds for each scenario before a release, and in the search for a defect.
const SEEDS: u64 = 8;
/// Number of seeds for each scenario in `cargo test`.
const FEW_SEEDS: u64 = 2;
/// Time between two checks of the answers.
const STEP: Millis = 100;
/// Time for which the answers must stay right after a failure. It is much longer than all timers.
const OBSERVATION: Millis = 2 * MINUTE;

const MAJORITY: InstanceSettings =
    InstanceSettings { decides_alone: false, interval: None, has_regions: true, return_after: None };
const LOCAL: InstanceSettings = InstanceSettings { decides_alone: true, ..MAJORITY };

/// Description of a wrong answer or of a violated invariant.
type Outcome = Result<(), Violation>;

/// Clusters with one instance and one load balancer each, so that targets, instances and clusters have equal numbers.
struct Federation {
    simulation: Simulation,
    /// Clusters that clients must avoid, usually because their load balancer is dead.
    dead: Vec<usize>,
}

impl Federation {
    /// Starts the instances, and waits until all votes count. `faults` exist from the beginning.
    fn start(
        seed: u64,
        clusters: usize,
        settings: InstanceSettings,
        faults: &[InjectedFault],
    ) -> Result<Federation, String> {
        let plan = FaultPlan {
            seed,
            clusters,
            replicas: vec![1; clusters],
            addresses: 1,
            others: 0,
            additional: 0,
            settings,
            is_skewed: false,
            incidents: Vec::new(),
            months: 1,
        };
        let mut federation = Federation { simulation: Simulation::new(plan), dead: Vec::new() };
        faults.iter().for_each(|fault| federation.fail(fault.clone()));
        // The ballots have another phase with each seed.
        federation.run(RECOVERY_TIME + seed * 650)?;
        Ok(federation)
    }

    fn run(&mut self, duration: Millis) -> Outcome {
        self.simulation.run_for(duration)
    }

    fn fail(&mut self, fault: InjectedFault) {
        if let AddressDown { target: dead } | AddressSilent { target: dead } | ClusterDown { cluster: dead } = fault {
            self.dead.push(dead);
        }
        self.simulation.start_endless_fault(fault)
    }

    fn repair(&mut self, fault: InjectedFault) {
        if let AddressDown { target } | AddressSilent { target } = fault {
            self.dead.retain(|dead| *dead != target);
        }
        let incident = self.simulation.plan.incidents.iter().rposition(|incident| incident.fault == fault);
        self.simulation.end_fault(incident.expect("the fault has started"))
    }

    /// Restarts an instance with the snapshots of its state directory.
    fn restart(&mut self, instance: usize) {
        let monitor = self.simulation.instances[instance].monitor();
        let snapshots = self.simulation.names.iter().map(|name| monitor.save(name)).collect();
        self.simulation.stop_instance(instance);
        self.simulation.start_instance_with(instance, snapshots);
    }

    /// Returns the instances that clients can ask.
    fn survivors(&self) -> Vec<usize> {
        let is_gone = |cluster: usize| self.simulation.is_active(|fault| *fault == ClusterDown { cluster });
        self.simulation.running().filter(|instance| !is_gone(*instance)).collect()
    }

    /// Returns the clusters that a client may use first after each kind of answer. Resolvers shuffle the addresses
    /// of the mode `nearest`.
    fn first_choices(&mut self, instance: usize, region: usize) -> [Vec<usize>; 4] {
        let client = dns::client_near(region);
        let dns = &mut self.simulation.instances[instance].dns;
        let cluster = |address: &IpAddr| match address {
            IpAddr::V4(address) => usize::from(address.octets()[2]),
            IpAddr::V6(_) => unreachable!("the query asks for A records"),
        };
        let ordered = dns.addresses(dns::ZONE, client).iter().take(1).map(cluster).collect();
        let [nearest, single] =
            dns::OTHER_ZONES.map(|(zone, _)| dns.addresses(zone, client).iter().map(cluster).collect());
        let targets = dns.targets(client);
        let best = targets.iter().map(|(priority, _)| *priority).min();
        let srv = targets.iter().filter(|(priority, _)| Some(*priority) == best).map(|(_, cluster)| *cluster).collect();
        [ordered, nearest, single, srv]
    }

    /// Checks that each client gets the cluster in its region if that works, and otherwise one that works.
    fn check_answers(&mut self, instances: &[usize]) -> Outcome {
        for (instance, region) in instances
            .iter()
            .flat_map(|n| (0..self.simulation.names.len()).map(|region| (*n, region)))
            .collect::<Vec<_>>()
        {
            let choices = self.first_choices(instance, region);
            let is_right = |cluster: &usize| {
                if self.dead.contains(&region) { !self.dead.contains(cluster) } else { *cluster == region }
            };
            if !choices.iter().all(|clusters| !clusters.is_empty() && clusters.iter().all(is_right)) {
                let now = self.simulation.now;
                return Err(format!("at {now} ms, instance {instance} sends clients near c{region} to {choices:?}"));
            }
        }
        Ok(())
    }

    /// Checks that the answers of all survivors are right now, and during this time.
    fn expect_right_answers(&mut self, duration: Millis) -> Outcome {
        self.expect_right_answers_from(&self.survivors(), duration)
    }

    fn expect_right_answers_from(&mut self, asked: &[usize], duration: Millis) -> Outcome {
        let mut checked = None;
        for _ in 0..=duration / STEP {
            let instances = &self.simulation.instances;
            let versions: Vec<_> = asked.iter().map(|n| instances[*n].health_version()).collect();
            if checked.replace(versions.clone()) != Some(versions) {
                self.check_answers(asked)?;
            }
            self.run(STEP)?;
        }
        Ok(())
    }

    /// Checks that the answers are right after `limit`, and stay so.
    fn expect_failover(&mut self, limit: Millis) -> Outcome {
        self.run(limit)?;
        self.expect_right_answers(OBSERVATION)
    }

    /// Returns the health of a target in all survivors, without repetitions.
    fn health(&self, target: usize) -> Vec<Health> {
        let health = |n: usize| self.simulation.health(n, target);
        crate::model::sorted_unique(self.survivors().into_iter().map(health))
    }

    fn expect_health(&self, target: usize, expected: Health) -> Outcome {
        let health = self.health(target);
        if health == [expected] { Ok(()) } else { Err(format!("c{target} is {health:?} instead of {expected:?}")) }
    }

    /// Checks that a target is lost for the instance in its cluster, and suspect for all others. Clients must avoid it from now on.
    fn expect_yielding(&mut self, target: usize) -> Outcome {
        self.dead.push(target);
        for instance in self.survivors() {
            let found = (self.simulation.health(instance, target), self.simulation.is_lost(instance, target));
            let expected = if instance == target { (Health::Up, true) } else { (Health::Suspect, false) };
            if found != expected {
                return Err(format!("c{target} has {found:?} instead of {expected:?} in instance {instance}"));
            }
        }
        Ok(())
    }

    /// Replaces the instance in the first cluster by one that reports all addresses as down and lost.
    fn lie(&mut self) {
        self.simulation.stop_instance(0);
        self.fail(LyingVoter { cluster: 0 });
    }

    /// Lets the second load balancer refuse connections for one second, and later be silent for one second.
    fn interrupt(&mut self) -> Outcome {
        for fault in [AddressDown { target: 1 }, AddressSilent { target: 1 }] {
            self.simulation.start_endless_fault(fault.clone());
            self.expect_right_answers(SECOND - STEP)?;
            self.repair(fault);
            self.expect_right_answers(MINUTE)?;
        }
        Ok(())
    }
}

/// Causes the event in a row of the table. Its last failure affects the second cluster.
fn cause(row: &str, seed: u64, clusters: usize, settings: InstanceSettings) -> Result<Federation, String> {
    let firewall = NoConnection { from: 0, to: 1 };
    let mut permanent = Vec::new();
    if row.starts_with("A firewall has always") {
        permanent.push(firewall.clone());
    }
    if row.contains("kube-proxy") {
        permanent.push(Bypass { cluster: 1 });
    }
    let mut federation = Federation::start(seed, clusters, settings, &permanent)?;
    let refusal = AddressDown { target: 1 };
    let loss = ClusterDown { cluster: 1 };
    let mut after_third_cluster = |pause: Millis, fault| {
        federation.fail(ClusterDown { cluster: 2 });
        federation.run(pause).map(|()| federation.fail(fault))
    };
    match row {
        "A load balancer refuses connections" => federation.fail(refusal),
        "A load balancer stops responding" => federation.fail(AddressSilent { target: 1 }),
        "A cluster disappears with its instance and API server" => federation.fail(loss),
        "The same, and a surviving instance restarts" => {
            federation.fail(loss);
            federation.run(MINUTE)?;
            federation.restart(0);
        }
        "A second cluster disappears 30 s later" => after_third_cluster(30 * SECOND, loss)?,
        "A second cluster disappears 75 s later" => after_third_cluster(75 * SECOND, loss)?,
        "Two clusters disappear at once" => after_third_cluster(0, loss)?,
        "A cluster has been gone for minutes, and another load balancer fails" => {
            after_third_cluster(5 * MINUTE, refusal)?
        }
        "A load balancer fails, and kube-proxy hides this from its cluster" => {
            federation.fail(AddressSilent { target: 1 })
        }
        "A cluster has been gone for minutes, and kube-proxy hides the failure of another load balancer" => {
            after_third_cluster(5 * MINUTE, AddressSilent { target: 1 })?
        }
        "One voter reports working addresses as down" => federation.lie(),
        "A cluster has been gone for minutes, and one voter reports working addresses as down" => {
            federation.fail(ClusterDown { cluster: 2 });
            federation.run(5 * MINUTE)?;
            federation.lie();
        }
        "A firewall starts to block the probes of one instance" => federation.fail(firewall),
        "A firewall has always blocked the probes of one instance" => {}
        "1 % of the packets are lost" => federation.fail(PacketLoss),
        "A load balancer fails for one second" => federation.interrupt()?,
        _ => panic!("docs/voting.md has an unknown row: {row}"),
    }
    Ok(federation)
}

/// Returns the event in each row of the first table of docs/voting.md, with the results for two, three and five clusters.
fn documented_rows() -> Vec<(&'static str, Vec<(usize, &'static str)>)> {
    let lines = include_str!("../../../../docs/voting.md").lines().skip_while(|line| !line.starts_with('|'));
    let mut rows =
        lines.take_while(|line| line.starts_with('|')).map(|line| line.trim_matches('|').split('|').map(str::trim));
    assert!(rows.next().is_some_and(|head| head.skip(1).eq(["2 clusters", "3 clusters", "5 clusters"])));
    let rows = rows.skip(1).filter_map(|mut cells| Some((cells.next()?, [2, 3, 5].into_iter().zip(cells).collect())));
    rows.collect()
}

/// Checks one cell of the table, such as `removed after 3 s`.
fn check_cell(row: &str, cell: &str, seed: u64, clusters: usize) -> Outcome {
    if row == waits::FALSE_WAIT {
        return waits::check_false_wait(cell, seed, clusters);
    }
    let mut federation = cause(row, seed, clusters, MAJORITY)?;
    let (result, seconds) = cell.strip_suffix(" s").and_then(|cell| cell.split_once(" after ")).unwrap_or((cell, "0"));
    federation.run(seconds.parse::<Millis>().expect("a number of seconds") * SECOND)?;
    match result {
        "removed" => federation.expect_health(1, Health::Down)?,
        "suspect" => federation.expect_health(1, Health::Suspect)?,
        "yields" => federation.expect_yielding(1)?,
        "no change" => federation.expect_health(1, Health::Up)?,
        _ => panic!("docs/voting.md has an unknown result: {cell}"),
    }
    federation.expect_right_answers(OBSERVATION)
}

#[test]
fn each_row_of_the_documented_table_holds() {
    check_table(FEW_SEEDS);
}

fn check_table(seeds: u64) {
    let mut failures = Vec::new();
    let rows = documented_rows();
    assert_eq!(rows.len(), 17);
    for (row, cells) in rows {
        for (clusters, cell) in cells.into_iter().filter(|(_, cell)| *cell != "–") {
            let failure = (1..=seeds).find_map(|seed| Some((seed, check_cell(row, cell, seed, clusters).err()?)));
            failures
                .extend(failure.map(|(seed, why)| format!("{row}, {clusters} clusters, {cell}, seed {seed}: {why}")));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn instances_that_decide_alone_give_right_answers_after_the_same_events() {
    check_table_without_votes(FEW_SEEDS);
}

fn check_table_without_votes(seeds: u64) {
    for (row, cells) in documented_rows().into_iter().filter(|(row, _)| *row != waits::FALSE_WAIT) {
        // Only votes can correct probes that take another path than the clients.
        if row.contains("kube-proxy") || row.starts_with("A firewall starts") {
            continue;
        }
        for (clusters, cell) in cells.into_iter().filter(|(_, cell)| *cell != "–") {
            let limit =
                if cell == "no change" || row.ends_with("restarts") || row.contains("voter") { 0 } else { 4 * SECOND };
            for seed in 1..=seeds {
                let outcome =
                    cause(row, seed, clusters, LOCAL).and_then(|mut federation| federation.expect_failover(limit));
                assert_eq!(outcome, Ok(()), "{row}, {clusters} clusters, seed {seed}");
            }
        }
    }
}

/// Checks the documented result of the row that begins with these words.
fn check_row(beginning: &str, clusters: usize, seed: u64) -> Outcome {
    let (row, cells) = documented_rows().into_iter().find(|(row, _)| row.starts_with(beginning)).expect("a row");
    let (_, cell) = cells.into_iter().find(|(column, _)| *column == clusters).expect("a column");
    check_cell(row, cell, seed, clusters)
}

/// One instance loses its route to an address that the others still reach, and then restarts.
fn broken_route(seed: u64) -> Outcome {
    let mut federation = Federation::start(seed, 3, MAJORITY, &[])?;
    federation.fail(NoConnection { from: 0, to: 1 });
    federation.expect_right_answers(MINUTE)?;
    federation.restart(0);
    federation.expect_right_answers(MINUTE)
}

/// The last instance restarts again and again while one address is removed and another one is suspect.
fn restarts_during_an_outage(seed: u64) -> Outcome {
    for settings in [MAJORITY, LOCAL] {
        let mut federation = cause("A second cluster disappears 30 s later", seed, 3, settings)?;
        federation.run(4 * SECOND)?;
        for pause in [0, SECOND, 3 * SECOND, MINUTE, OBSERVATION] {
            federation.restart(0);
            federation.expect_right_answers(pause)?;
            federation.expect_health(2, Health::Down)?;
        }
    }
    Ok(())
}

/// A load balancer dies that the probes of its own cluster bypass. They must not keep it in the answers of the other instance.
fn bypassed_load_balancer(seed: u64) -> Outcome {
    let mut federation = Federation::start(seed, 2, MAJORITY, &[Bypass { cluster: 1 }])?;
    federation.fail(AddressSilent { target: 1 });
    federation.run(4 * SECOND)?;
    federation.check_answers(&[0])
}

/// A cluster that has yielded returns when its load balancer recovers, and also when the only other cluster disappears.
fn end_of_yielding(seed: u64) -> Outcome {
    let mut federation = Federation::start(seed, 2, MAJORITY, &[Bypass { cluster: 1 }])?;
    for is_other_cluster_lost in [false, true] {
        federation.fail(AddressSilent { target: 1 });
        federation.run(MINUTE)?;
        federation.expect_yielding(1)?;
        if is_other_cluster_lost {
            federation.fail(ClusterDown { cluster: 0 });
        }
        federation.repair(AddressSilent { target: 1 });
        federation.expect_failover(8 * SECOND)?;
        if federation.simulation.is_lost(1, 1) {
            return Err("c1 is still lost".to_owned());
        }
    }
    Ok(())
}

/// The first of two instances loses all contact with the second cluster, which still reads its ballots and must not yield.
fn voter_without_contact(seed: u64) -> Outcome {
    let mut federation = Federation::start(seed, 2, MAJORITY, &[])?;
    federation.fail(NoConnection { from: 0, to: 1 });
    federation.fail(ApiUnreachable { from: 0, to: 1 });
    federation.expect_right_answers_from(&[1], MINUTE)
}

/// A firewall has always blocked the probes of the only other voter that is left.
fn firewall_of_the_last_voter(seed: u64) -> Outcome {
    let mut federation = Federation::start(seed, 3, MAJORITY, &[NoConnection { from: 0, to: 1 }])?;
    federation.fail(ClusterDown { cluster: 2 });
    federation.expect_failover(4 * SECOND)
}

#[test]
fn a_load_balancer_that_has_always_refused_connections_is_avoided() -> Outcome {
    for (clusters, settings) in [(2, MAJORITY), (2, LOCAL), (3, MAJORITY), (3, LOCAL)] {
        Federation::start(1, clusters, settings, &[AddressDown { target: 1 }])?.expect_failover(0)?;
    }
    Ok(())
}

/// Each of two instances restarts while a load balancer is silent.
fn restarts_with_a_silent_load_balancer(seed: u64) -> Outcome {
    for settings in [MAJORITY, LOCAL] {
        let mut federation = cause("A load balancer stops responding", seed, 2, settings)?;
        federation.run(MINUTE)?;
        for instance in [0, 1] {
            federation.restart(instance);
            federation.expect_failover(0)?;
        }
    }
    Ok(())
}

/// Each instance is replaced by one without snapshots while a load balancer is dead. The owner's probes bypass it, so
/// the removal needs the vote of the new instance.
fn replacements_during_an_outage(seed: u64) -> Outcome {
    let settings = InstanceSettings { interval: Some(Duration::from_secs(10)), ..MAJORITY };
    let mut federation = Federation::start(seed, 3, settings, &[Bypass { cluster: 1 }])?;
    federation.fail(AddressDown { target: 1 });
    for instance in 0..3 {
        federation.run(RECOVERY_TIME)?;
        federation.simulation.stop_instance(instance);
        federation.simulation.start_instance(instance);
        federation.run(5 * SECOND)?;
        federation.expect_health(1, Health::Down)?;
    }
    Ok(())
}

/// A firewall has always blocked the probes of an instance that decides alone.
fn firewall_without_voters(seed: u64) -> Outcome {
    Federation::start(seed, 2, LOCAL, &[NoConnection { from: 0, to: 1 }])?.expect_failover(0)
}

/// The first of two lost clusters stays removed, although no majority confirms that.
fn two_lost_clusters(seed: u64) -> Outcome {
    for settings in [MAJORITY, LOCAL] {
        let mut federation = cause("A second cluster disappears 30 s later", seed, 3, settings)?;
        federation.expect_failover(4 * SECOND)?;
        federation.expect_health(2, Health::Down)?;
    }
    Ok(())
}

/// A removed load balancer recovers after the other one of two clusters has disappeared.
fn recovery_without_the_other_voter(seed: u64) -> Outcome {
    let mut federation = cause("A load balancer refuses connections", seed, 2, MAJORITY)?;
    federation.run(MINUTE)?;
    federation.fail(ClusterDown { cluster: 0 });
    federation.repair(AddressDown { target: 1 });
    federation.expect_failover(14 * SECOND)
}

/// A removed load balancer recovers after both other clusters have disappeared.
fn recovery_of_the_last_cluster(seed: u64) -> Outcome {
    let mut federation = cause("A load balancer refuses connections", seed, 3, MAJORITY)?;
    for cluster in [0, 2] {
        federation.run(2 * MINUTE)?;
        federation.fail(ClusterDown { cluster });
    }
    federation.repair(AddressDown { target: 1 });
    federation.expect_failover(14 * SECOND)
}

/// A removed load balancer recovers while no votes can be exchanged, and the probes of its own cluster prove nothing.
fn recovery_without_api_servers(seed: u64) -> Outcome {
    let mut federation = Federation::start(seed, 3, MAJORITY, &[Bypass { cluster: 1 }])?;
    federation.fail(AddressDown { target: 1 });
    federation.run(MINUTE)?;
    (0..3).for_each(|cluster| federation.fail(ApiDown { cluster }));
    federation.repair(AddressDown { target: 1 });
    federation.expect_failover(18 * SECOND)
}

/// With a long interval, the voters that have not noticed a failure yet follow the first one quickly.
fn long_interval(seed: u64) -> Outcome {
    let settings = InstanceSettings { interval: Some(Duration::from_secs(30)), ..MAJORITY };
    let mut federation = Federation::start(seed, 5, settings, &[])?;
    federation.run(MINUTE)?;
    federation.fail(AddressDown { target: 1 });
    // The first failure comes within one interval, and the probe that decides follows one interval later.
    for _ in 0..60 * SECOND / STEP {
        if (0..5).any(|instance| federation.simulation.own_vote(instance, 1) == Vote::Down) {
            break;
        }
        federation.run(STEP)?;
    }
    federation.run(3 * SECOND)?;
    federation.expect_health(1, Health::Down)
}

/// Every 40 s, the round-trip time rises for three seconds, as on a link with a full queue. No verdict changes, and an
/// address that falls silent soon afterwards leaves as fast as ever.
fn short_delays(seed: u64) -> Outcome {
    for settings in [LOCAL, MAJORITY, InstanceSettings { interval: Some(Duration::from_secs(1)), ..LOCAL }] {
        let mut federation = Federation::start(seed, 3, settings, &[Latency { round_trip: 19 }])?;
        for round_trip in [700, 1000, 1000, 1500, 1900] {
            federation.run(34 * SECOND)?;
            federation.fail(Latency { round_trip });
            federation.run(3 * SECOND)?;
            federation.repair(Latency { round_trip });
            federation.run(3 * SECOND)?;
        }
        if let Some(verdict) = federation.simulation.verdicts.first() {
            return Err(format!("a delay has changed a verdict: {verdict:?}"));
        }
        federation.fail(AddressSilent { target: 1 });
        federation.run(4 * SECOND)?;
        federation.expect_health(1, Health::Down)?;
    }
    Ok(())
}

/// A silent address returns with a round-trip time of 1.9 s, which is just within the timeout.
fn rising_latency(seed: u64) -> Outcome {
    let mut federation = cause("A load balancer stops responding", seed, 3, LOCAL)?;
    federation.run(MINUTE)?;
    federation.repair(AddressSilent { target: 1 });
    federation.fail(Latency { round_trip: 1900 });
    federation.run(MINUTE)?;
    (0..3).try_for_each(|target| federation.expect_health(target, Health::Up))
}

/// One instance probes 250 addresses every second for a day, with round-trip times of 1 to 300 ms and 1 % packet loss. Delays
/// raise these times to at most 1.5 s. Without a vote for Down, no quorum removes an address or makes it suspect.
fn a_day_with_delays_and_packet_loss(seed: u64) -> Outcome {
    const ADDRESSES: usize = 250;
    const DAY: Moment = Moment(Duration::from_secs(86_400));
    let config = HealthConfig { interval: None, timeout: None, thresholds: THRESHOLDS, quorum: QuorumConfig::Local };
    let probe = crate::health::Probe { address: [104, 16, 0, 1].into(), port: super::SERVICE_PORT, spec: None };
    let rules = probe.rules(&config, default_probe_interval(ADDRESSES, 1));
    let mut random = Random::new(seed);
    for address in 0..ADDRESSES as u64 {
        let mut history = ProbeHistory::default();
        let mut start = Moment::default();
        while start < DAY {
            // Short delays, long delays, another delay for each probe, or none.
            let round_trip = match (address % 4, start.0.as_secs()) {
                (0, second) if second % 40 >= 37 => 1500,
                (1, second) if second % 600 >= 300 => 1500,
                (2, _) => 1 + u64::from(random.below(1500)),
                _ => 1 + address * 6 / 5,
            };
            let path = NetworkPath { responds: true, accepts: true, round_trip, loses_packets: true };
            let (result, duration) = path.probe(history.timeouts(rules), &mut random);
            let end = start + Duration::from_millis(duration);
            if history.record(result, start..end, THRESHOLDS).is_some_and(|state| state != ProbeState::Up) {
                return Err(format!("address {address} gets a vote for Down after {:?}", start.0));
            }
            start = history.schedule(rules, &mut random).max(end);
        }
    }
    Ok(())
}

type Scenario = fn(u64) -> Outcome;

/// Scenarios by the defect that they find, with their numbers of seeds.
const SCENARIOS: [(Defect, Scenario, u64); 30] = [
    (Defect::StaleBallotCounted, |seed| check_row("Two clusters disappear", 3, seed), SEEDS),
    (Defect::SuspectStaysInBand, |seed| check_row("A cluster disappears", 2, seed), SEEDS),
    (Defect::UpVotesDoNotProtect, broken_route, SEEDS),
    (Defect::OwnSuccessCounts, bypassed_load_balancer, SEEDS),
    (Defect::OwnDeadBalancerStays, |seed| check_row("A load balancer fails, and kube-proxy", 2, seed), SEEDS),
    (Defect::OwnDeadBalancerStays, end_of_yielding, SEEDS),
    (Defect::OneOfManyVotersMovesClients, |seed| check_row("One voter reports", 3, seed), SEEDS),
    (Defect::OldBallotProvesLink, voter_without_contact, SEEDS),
    (Defect::NeverReachedIsLost, firewall_of_the_last_voter, SEEDS),
    (Defect::FirewallMovesClients, firewall_without_voters, SEEDS),
    (Defect::RestartForgetsHealth, restarts_with_a_silent_load_balancer, SEEDS),
    (Defect::RestartForgetsHealth, restarts_during_an_outage, SEEDS),
    (Defect::DeadAddressReturns, two_lost_clusters, SEEDS),
    (Defect::SlowRecovery, recovery_of_the_last_cluster, SEEDS),
    (Defect::SlowRecovery, recovery_without_the_other_voter, SEEDS),
    (Defect::SlowRecovery, recovery_without_api_servers, SEEDS),
    (Defect::SlowDetection, |seed| check_row("A cluster has been", 3, seed), SEEDS),
    (Defect::VotesDoNotHurry, replacements_during_an_outage, SEEDS),
    (Defect::FewTargetsProbedRarely, |seed| check_row("A load balancer refuses", 3, seed), SEEDS),
    (Defect::FailureNotRepeated, long_interval, SEEDS),
    (Defect::ShortOutageDecides, |seed| check_row("A load balancer fails for one", 3, seed), SEEDS),
    (Defect::VotesDoNotHurry, long_interval, SEEDS),
    (Defect::TimeoutIgnoresRoundTrip, |seed| check_row("A load balancer stops", 3, seed), SEEDS),
    (Defect::SlowStaysDown, rising_latency, SEEDS),
    (Defect::LateHandshakeFails, short_delays, SEEDS),
    (Defect::LostPacketFailsProbe, a_day_with_delays_and_packet_loss, 1),
    (Defect::WaitsEndAlone, waits::common_outage, SEEDS),
    (Defect::EndedWaitStillCounts, waits::partition, SEEDS),
    (Defect::CopiedWaitUnlimited, |seed| check_row(waits::FALSE_WAIT, 2, seed), SEEDS),
    (Defect::StartingInstanceAbstains, |seed| check_row(waits::FALSE_WAIT, 3, seed), SEEDS),
];

#[test]
fn each_scenario_passes_and_finds_its_defect() {
    check_scenarios(FEW_SEEDS);
}

/// Checks that each scenario passes with up to `max_seeds` seeds, and that it fails with its defect.
fn check_scenarios(max_seeds: u64) {
    let mut failures = Vec::new();
    for (defect, scenario, seeds) in SCENARIOS {
        let Some(finding_seed) = with_defect(defect, || (1..=seeds).find(|seed| scenario(*seed).is_err())) else {
            failures.push(format!("{defect:?} was not found"));
            continue;
        };
        // The seed that finds the defect must pass without it.
        let last_seed = seeds.min(max_seeds).max(finding_seed);
        let failure = (1..=last_seed).find_map(|seed| Some((seed, scenario(seed).err()?)));
        failures.extend(failure.map(|(seed, why)| format!("scenario for {defect:?}, seed {seed}: {why}")));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Runs the tests of this module with all seeds.
pub fn check_with_many_seeds() {
    check_table(SEEDS);
    check_table_without_votes(SEEDS);
    check_scenarios(SEEDS);
}
