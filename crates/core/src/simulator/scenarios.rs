//! Fixed courses of events, each with a rule that random faults would rarely test, and a deliberate defect that
//! breaks this rule.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use super::faults::{Incident, InjectedFault};
use super::invariants::Violation;
use super::{Defect, FaultPlan, InstanceSettings, Millis, SECOND, Simulation, SimulatorEvent, VoteObject, with_defect};
use crate::health::{Health, ReportLimits, electorate_hash};
use crate::model::votes::{EndpointVote, Heartbeat, HeartbeatContent, ReportContent, VoteReport};

/// Time after which all instances have probed all endpoints and count all votes.
pub const START_TIME: Millis = 40 * SECOND;
/// Maximum time from the restart of an instance to the first answer without an address that is known to be down. It
/// includes the interval of heartbeats, a probe and the exchange of the new vote.
const MAX_RESTART_TIME: Millis = 8 * SECOND;
/// Number of seeds for each scenario.
const SEEDS: u64 = 6;

/// Creates a federation in which all endpoints are up. The number of clusters depends on the seed.
fn start(seed: u64, report_limits: ReportLimits) -> Result<Simulation, Violation> {
    let clusters = 3 + seed as usize % 3;
    let mut simulation = Simulation::new(FaultPlan {
        seed,
        clusters,
        replicas: vec![1; clusters],
        addresses: 1,
        others: 4,
        additional: 0,
        report_limits,
        // With the default interval, a restarted instance has its own results before it counts any votes.
        settings: InstanceSettings { interval: Some(Duration::from_secs(10)), ..InstanceSettings::default() },
        is_skewed: false,
        incidents: Vec::new(),
        months: 1,
    });
    simulation.run_for(START_TIME)?;
    Ok(simulation)
}

impl Simulation {
    pub fn run_for(&mut self, duration: Millis) -> Result<(), Violation> {
        let end = self.now + duration;
        while let Some(Reverse((at, ..))) = self.queue.peek()
            && *at <= end
            && let Some(Reverse((at, _, event))) = self.queue.pop()
        {
            self.now = at;
            // A scenario has no months.
            if event != SimulatorEvent::CheckRecovery {
                self.step(event)?;
            }
        }
        self.now = end;
        Ok(())
    }

    pub fn start_endless_fault(&mut self, fault: InjectedFault) -> Result<(), Violation> {
        self.plan.incidents.push(Incident { month: 0, from: 0, until: Millis::MAX, fault, is_single: false });
        self.start_fault(self.plan.incidents.len() - 1)
    }

    /// Writes a report of the replica `name` into a cluster. All votes are Down.
    pub fn write_down_votes(&mut self, cluster: usize, name: &str, generation: u64, targets: &[usize]) {
        let vote = |target: usize| EndpointVote { endpoint: self.targets[target].1.clone(), up: false };
        let mut votes: Vec<EndpointVote> = targets.iter().copied().map(vote).collect();
        votes.sort();
        let electorate = electorate_hash(&self.names);
        let content = ReportContent { incarnation: 1, generation, electorate, votes: votes.into() };
        let report = VoteReport { replica: name.into(), shard: 0, content: Some(content) };
        self.store_object(cluster, VoteReport::name(name, 0).into(), VoteObject::Report(report));
    }

    /// Writes the heartbeat for a report with the generation `sequence`.
    pub fn write_heartbeat(&mut self, cluster: usize, name: &str, sequence: u64) {
        let replica: Arc<str> = name.into();
        let content = Some(HeartbeatContent { incarnation: 1, sequence, generations: vec![sequence] });
        let heartbeat = Heartbeat { replica: replica.clone(), content, latency: None };
        self.store_object(cluster, replica, VoteObject::Heartbeat(heartbeat));
    }
}

/// The last cluster reports the endpoints of all others as down, first all at once and then one after the other.
fn lying_voter(seed: u64) -> Result<(), Violation> {
    let mut simulation = start(seed, ReportLimits::DEFAULT)?;
    let liar = simulation.names.len() - 1;
    let others: Vec<usize> = (0..simulation.targets.len()).filter(|n| simulation.targets[*n].0 != liar).collect();
    simulation.stop_instance(liar);
    simulation.invariants.record_fault_start(&InjectedFault::ForgedReports { cluster: liar });
    for sequence in 1..=40 {
        let lies = if sequence <= 10 { others.clone() } else { vec![others[sequence as usize % others.len()]] };
        simulation.write_down_votes(liar, "r0", sequence, &lies);
        simulation.write_heartbeat(liar, "r0", sequence);
        simulation.run_for(5 * SECOND)?;
        for instance in simulation.running().collect::<Vec<_>>() {
            let tracker = simulation.instances[instance].tracker();
            if let Some(endpoint) = tracker.endpoints().find(|endpoint| tracker.health(endpoint) != Health::Fine) {
                let details = format!("instance {instance} prefers others to {endpoint:?}, because one cluster lies");
                return Err(Violation { defect: Defect::SuspicionByOneVoter, details });
            }
        }
    }
    Ok(())
}

/// An endpoint is down for a while, and then each of the instances restarts.
fn restart_with_a_dead_endpoint(seed: u64) -> Result<(), Violation> {
    let mut simulation = start(seed, ReportLimits::DEFAULT)?;
    let target = 0;
    // The owner abstains, so that a removal may need the vote of the restarted instance.
    simulation.start_endless_fault(InjectedFault::Bypass { cluster: 0 })?;
    simulation.start_endless_fault(InjectedFault::EndpointDown { target })?;
    for instance in 0..simulation.instances.len() {
        simulation.run_for(START_TIME)?;
        simulation.stop_instance(instance);
        simulation.run_for(3 * SECOND)?;
        simulation.start_instance(instance);
        simulation.run_for(MAX_RESTART_TIME)?;
        if simulation.instances[instance].tracker().health(&simulation.targets[target].1) != Health::Down {
            let details = format!("instance {instance} returns a dead address {MAX_RESTART_TIME} ms after its restart");
            return Err(Violation { defect: Defect::VotesDoNotHurry, details });
        }
    }
    Ok(())
}

/// Most endpoints die in one cluster after the other, and then each of the instances restarts.
fn restart_with_many_dead_endpoints(seed: u64) -> Result<(), Violation> {
    let mut simulation = start(seed, ReportLimits::DEFAULT)?;
    for target in [0, 1, 2, 5, 6, 7] {
        simulation.start_endless_fault(InjectedFault::EndpointDown { target })?;
        simulation.run_for(START_TIME)?;
    }
    for instance in 0..simulation.instances.len() {
        simulation.stop_instance(instance);
        simulation.start_instance(instance);
        simulation.run_for(START_TIME)?;
        let tracker = simulation.instances[instance].tracker();
        if tracker.is_frozen() || tracker.status_counts().down != 6 {
            let details = format!("instance {instance} has {:?} after its restart", tracker.status_counts());
            return Err(Violation { defect: Defect::RestartOpensBreaker, details });
        }
    }
    Ok(())
}

/// Somebody writes many reports without heartbeats into a cluster, and then an instance restarts.
fn restart_with_many_reports(seed: u64) -> Result<(), Violation> {
    /// Maximum time until a restarted instance counts the votes of all clusters.
    const MAX_COUNT_TIME: Millis = 12 * SECOND;
    let limits = ReportLimits { replica: 4 << 10, counted: 8 << 10, waiting: 2 << 10 };
    let mut simulation = start(seed, limits)?;
    let victim = 1;
    let targets: Vec<usize> = (0..5).collect();
    (0..100).for_each(|n| simulation.write_down_votes(victim, &format!("forged{n}"), 1, &targets));
    simulation.run_for(SECOND)?;
    simulation.stop_instance(0);
    simulation.start_instance(0);
    simulation.run_for(MAX_COUNT_TIME)?;
    let fail = |details| Err(Violation { defect: Defect::JunkDisplacesReports, details });
    for instance in simulation.running() {
        let tracker = simulation.instances[instance].tracker();
        let vote_counter = tracker.vote_counter().expect("a majority decides");
        if let Err(reason) = vote_counter.check_replica(&simulation.names[victim], "r0") {
            return fail(format!("instance {instance} ignores a running replica: {reason:?}"));
        }
        let size = vote_counter.report_size(&simulation.names[victim]);
        if size > limits.counted + limits.waiting {
            return fail(format!("instance {instance} stores {size} bytes"));
        }
    }
    Ok(())
}

/// Simulation with this seed.
type Scenario = fn(u64) -> Result<(), Violation>;

/// Scenarios by the defect that they find.
const SCENARIOS: [(Defect, Scenario); 4] = [
    (Defect::SuspicionByOneVoter, lying_voter),
    (Defect::VotesDoNotHurry, restart_with_a_dead_endpoint),
    (Defect::RestartOpensBreaker, restart_with_many_dead_endpoints),
    (Defect::JunkDisplacesReports, restart_with_many_reports),
];

#[test]
fn the_scenarios_cause_no_violation() {
    for (defect, scenario) in SCENARIOS {
        (1..=SEEDS).for_each(|seed| assert_eq!(scenario(seed), Ok(()), "{defect:?}, seed {seed}"));
    }
}

#[test]
fn each_scenario_finds_its_defect() {
    for (defect, scenario) in SCENARIOS {
        let found = with_defect(defect, || (1..=SEEDS).find_map(|seed| scenario(seed).err()));
        assert_eq!(found.map(|violation| violation.defect), Some(defect));
    }
}
