//! Deliberate defects in the production code, one for each rule, and the tests that run the simulator. The
//! simulator must find every defect, and no violation without one.

use std::thread;

use super::invariants::Violation;
use super::{FaultPlan, Simulation, with_defect};

/// Deliberate defect, named after the rule that it breaks. The macro `defect!` marks the line that it
/// changes. The numbers are those of the rules in the simulator's design.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Defect {
    /// Q1: an endpoint is removed with fewer Down votes than the quorum.
    RemovalWithoutQuorum,
    /// Q2: the probes of one cluster remove an endpoint.
    RemovalByOneCluster,
    /// Q3: an answer is empty because all endpoints are Down.
    EmptyAnswer,
    /// Q4: a cluster with more replicas has more votes.
    VotePerReplica,
    /// Q5: a report counts as the vote of another cluster.
    VoteForAnotherCluster,
    /// Q6: votes count longer than [`HEARTBEAT_TIMEOUT`](crate::health::HEARTBEAT_TIMEOUT) without a heartbeat.
    StaleVoteCounted,
    /// Q7: an older report replaces a newer one.
    OutdatedReportAccepted,
    /// Q8: verdicts depend on the offset of the local clock.
    ClockDependentVerdict,
    /// Q9: a dead endpoint stays in answers for more than 4 s.
    SlowDetection,
    /// Q10: a recovered endpoint returns late.
    SlowRecovery,
    /// Q11: a flapping endpoint changes more than six times in ten minutes.
    UnboundedFlapping,
    /// Q12: the instances still disagree after all faults have ended.
    DivergentVerdicts,
    /// Q13: half of the voters remove an endpoint.
    RemovalOnTie,
    /// Q14: the loss of an API server removes an endpoint.
    RemovalByApiLoss,
    /// Q15: endpoints of too many clusters are removed at the same time.
    MassRemoval,
    /// Q16: an instance that cannot read the votes never returns an endpoint to its answers.
    UnconfirmedRemovalKept,
    /// Q17: the same inputs lead to different verdicts.
    RandomVerdict,
    /// The circuit breaker stops the removal of a dead cluster before half of its endpoints are removed.
    PartialLossLimited,
    /// Endpoints that have been dead for long make an instance believe that it is cut off.
    DeadEndpointsIsolate,
    /// An endpoint that fails again and again, but never several times in a row, is not noticed.
    FailureRateIgnored,
    /// A single voter changes the order of answers. See [`scenarios`](super::scenarios) for this and the
    /// next defect.
    SuspicionByOneVoter,
    /// Reports without a heartbeat prevent that the report of a running replica counts.
    JunkDisplacesReports,
    /// A directive ends when its namespace is deleted. The tests of the directives find this defect.
    DirectiveEndsWithNamespace,
    /// Endpoints that were dead before the start open the circuit breaker. The tests of the tracker find this and
    /// all following defects.
    RestartOpensBreaker,
    /// The circuit breaker counts removals for more than ten minutes.
    OldRemovalsCounted,
    /// Clusters without endpoints raise the number of clusters that may be lost.
    WitnessesRaiseTolerance,
    /// An instance that decides alone takes an unreachable cluster for dead, and then removes the next one.
    OwnVerdictConfirmsLoss,
    /// Failures of an instance's own network count for the failure rates of the endpoints.
    OwnOutagesCounted,
    /// Down votes that an isolation has caused are published when it ends.
    DownVotesOutlastIsolation,
    /// An instance without IPv6 does not vote on IPv4 endpoints.
    MissingIpv6Isolates,
    /// A suspect address only comes last in its band. See [`failover`](super::failover) for this and all following
    /// defects.
    SuspectStaysInBand,
    /// An address leaves its band although another cluster reaches it.
    UpVotesDoNotProtect,
    /// The votes of a cluster that has disappeared keep an address in its band until they expire.
    OverdueVotesProtect,
    /// The last surviving instance does not notice that its own load balancer works again.
    OwnRecoveryIgnored,
    /// The failed probes of an instance's own cluster do not count.
    OwnFailuresIgnored,
    /// The successful probes of an instance's own cluster count.
    OwnSuccessCounts,
    /// The failure of one of two clusters counts as an isolation.
    OneOfTwoIsolates,
    /// Silence from an address that was never reached changes the answers.
    FirewallMovesClients,
    /// Refused connections to an address that was never reached do not count.
    RefusalIgnored,
    /// A restarted instance does not know which addresses it has reached.
    RestartForgetsReached,
    /// A successor does not know which votes its predecessor has counted.
    UpgradeForgetsVotes,
    /// A removed endpoint returns after five minutes without a majority, although the own probes still fail.
    DeadEndpointReturns,
    /// A removed endpoint only returns with a vote for Up.
    ReturnNeedsUpVote,
    /// The interval of probes does not depend on the number of targets.
    FewTargetsProbedRarely,
    /// A failed probe is only repeated after the interval.
    FailureNotRepeated,
    /// The probes after a failure follow each other without a pause.
    ShortOutageDecides,
    /// The vote of another cluster does not speed up the own probes.
    VotesDoNotHurry,
    /// Each probe waits for the whole timeout.
    TimeoutIgnoresRoundTrip,
    /// A probe with a short timeout makes only one connection attempt.
    LostPacketFailsProbe,
    /// A target that is Down keeps its short timeout.
    SlowStaysDown,
}

/// Defects that random faults must reveal, each with the seed that is tried first. If a change of the simulator
/// makes the search slow, copy the new seeds from the output of the test.
const KNOWN_SEEDS: [(Defect, u64); 16] = [
    (Defect::RemovalWithoutQuorum, 24),
    (Defect::RemovalByOneCluster, 1),
    (Defect::EmptyAnswer, 13),
    (Defect::VotePerReplica, 1),
    (Defect::VoteForAnotherCluster, 1),
    (Defect::StaleVoteCounted, 1),
    (Defect::OutdatedReportAccepted, 24),
    (Defect::ClockDependentVerdict, 1),
    (Defect::SlowDetection, 1),
    (Defect::SlowRecovery, 1),
    (Defect::UnboundedFlapping, 6),
    (Defect::DivergentVerdicts, 8),
    (Defect::RemovalOnTie, 1),
    (Defect::RemovalByApiLoss, 45),
    (Defect::MassRemoval, 4),
    (Defect::RandomVerdict, 1),
];

/// Number of simulated months per run. Each run starts with instances without any data.
const MONTHS: usize = 24;

/// Result of the simulation of one plan.
struct RunResult {
    violation: Result<(), Violation>,
    verdicts: Vec<(u64, usize, usize, crate::health::Health)>,
    trace: Vec<String>,
}

fn run(plan: &FaultPlan) -> RunResult {
    let mut simulation = Simulation::new(plan.clone());
    let violation = simulation.run();
    RunResult { violation, verdicts: std::mem::take(&mut simulation.verdicts), trace: simulation.trace.into() }
}

/// Simulates a plan and returns the first violation. With `repeat`, also compares the verdicts of several runs.
pub fn check(plan: &FaultPlan, repeat: bool) -> Result<(), (Violation, Vec<String>)> {
    let RunResult { violation, verdicts, trace } = run(plan);
    violation.map_err(|violation| (violation, trace.clone()))?;
    if !repeat {
        return Ok(());
    }
    let second = run(plan);
    if second.verdicts != verdicts {
        let details = "a second run with the same seed led to other verdicts".to_owned();
        return Err((Violation { defect: Defect::RandomVerdict, details }, second.trace));
    }
    let skewed = run(&FaultPlan { is_skewed: true, ..plan.clone() });
    if skewed.violation.is_err() || skewed.verdicts != verdicts {
        let details = "a run with clock offsets led to other verdicts".to_owned();
        return Err((Violation { defect: Defect::ClockDependentVerdict, details }, skewed.trace));
    }
    Ok(())
}

/// Returns a plan with fewer incidents that still leads to the same violation.
fn minimized(plan: &FaultPlan, defect: Defect) -> FaultPlan {
    let repeat = needs_repetition(defect);
    let fails = |plan: &FaultPlan| check(plan, repeat).is_err_and(|(violation, _)| violation.defect == defect);
    let mut plan = plan.clone();
    // Remove the months after the violation, then whole months, then single incidents.
    while plan.months > 1 {
        let fewer = FaultPlan { months: plan.months - 1, ..plan.clone() };
        if !fails(&fewer) {
            break;
        }
        plan = fewer;
    }
    for month in (0..plan.months).rev() {
        let mut fewer = plan.clone();
        fewer.incidents.retain(|incident| incident.month != month);
        if fewer.incidents.len() < plan.incidents.len() && fails(&fewer) {
            plan = fewer;
        }
    }
    let mut n = plan.incidents.len();
    while n > 0 {
        n -= 1;
        let mut fewer = plan.clone();
        fewer.incidents.remove(n);
        if fails(&fewer) {
            plan = fewer;
        }
    }
    plan
}

/// Reports whether only a comparison of several runs finds this defect.
fn needs_repetition(defect: Defect) -> bool {
    matches!(defect, Defect::ClockDependentVerdict | Defect::RandomVerdict)
}

/// Simulates at least `cluster_years`, starting with the seed `first`, on all cores. Panics with a minimized plan after a violation.
fn simulate(first: u64, cluster_years: f64) {
    let cores = thread::available_parallelism().map_or(1, |cores| cores.get()) as u64;
    let done: Vec<(f64, u64)> = thread::scope(|scope| {
        let work = |worker: u64| {
            let (mut years, mut seed, mut incidents) = (0.0, first + worker, 0);
            while years < cluster_years / cores as f64 {
                let plan = FaultPlan::random(seed, MONTHS);
                // Comparing several runs is slow, so only some plans are repeated.
                if let Err((violation, _)) = check(&plan, seed.is_multiple_of(16)) {
                    eprintln!("seed {seed}: {:?}: {}; minimizing the plan", violation.defect, violation.details);
                    let short = minimized(&plan, violation.defect);
                    let trace = check(&short, true).err().map(|(_, trace)| trace).unwrap_or_default();
                    panic!(
                        "seed {seed}: {:?}: {}\n{} clusters with {:?} replicas, each with {} addresses of the service and {} others; minimal incidents:\n{:#?}\n{}",
                        violation.defect,
                        violation.details,
                        short.clusters,
                        short.replicas,
                        short.addresses,
                        short.others,
                        short.incidents,
                        trace.join("\n")
                    );
                }
                years += plan.cluster_years();
                incidents += plan.incidents.len() as u64;
                seed += cores;
            }
            (years, incidents)
        };
        let workers: Vec<_> = (0..cores).map(|worker| scope.spawn(move || work(worker))).collect();
        workers.into_iter().map(|worker| worker.join().expect("the worker does not panic")).collect()
    });
    let (years, incidents) = done.iter().fold((0.0, 0), |(y, i), (years, incidents)| (y + years, i + incidents));
    eprintln!("{years:.0} cluster-years with {incidents} incidents: no violation");
}

fn seed() -> u64 {
    std::env::var("SIGNPOST_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1)
}

#[test]
fn two_hundred_cluster_years_cause_no_violation() {
    simulate(seed(), 200.0);
}

#[test]
#[ignore = "takes some minutes in a release build"]
fn ten_thousand_cluster_years_cause_no_violation() {
    simulate(seed(), 10_000.0);
}

#[test]
fn the_simulator_finds_every_defect() {
    /// Maximum number of seeds that are tried for each defect.
    const MAX_SEED: u64 = 60;
    let mut missed = Vec::new();
    for (defect, known_seed) in KNOWN_SEEDS {
        let find = |seed| {
            let (violation, _) = check(&FaultPlan::random(seed, 12), needs_repetition(defect)).err()?;
            // A defect may break several rules, but its own one has to be among them.
            (violation.defect == defect).then_some((seed, violation.details))
        };
        match with_defect(defect, || [known_seed].into_iter().chain(1..=MAX_SEED).find_map(find)) {
            Some((seed, details)) => eprintln!("{defect:?}, seed {seed}: {details}"),
            None => missed.push(defect),
        }
    }
    assert!(missed.is_empty(), "the simulator did not find {missed:?}");
}
