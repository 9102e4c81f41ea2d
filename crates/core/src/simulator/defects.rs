//! Tests that run the simulator. It must find every deliberate [`Defect`], and no violation without one.

use std::collections::HashSet;
use std::mem::discriminant;
use std::thread;

use super::invariants::Violation;
use super::{Defect, FaultPlan, Simulation, failover, losses, with_defect};

/// Defects that random faults must reveal.
const DEFECTS: [Defect; 7] = [
    Defect::EmptyAnswer,
    Defect::OneReplicaDecides,
    Defect::StaleBallotCounted,
    Defect::SlowDetection,
    Defect::SlowRecovery,
    Defect::RemovalOnTie,
    Defect::UpVotesDoNotProtect,
];

/// Number of simulated months per run. Each run starts with instances without any data.
const MONTHS: usize = 24;
/// Maximum number of runs until a defect must be found.
const MAX_DEFECT_RUNS: u64 = 20;
/// Number of variants of `InjectedFault` that random plans can contain.
const KINDS_OF_RANDOM_FAULTS: usize = 12;

/// Result of the simulation of one plan.
struct RunResult {
    violation: Result<(), Violation>,
    verdicts: Vec<(u64, usize, usize, crate::model::Health)>,
    trace: Vec<String>,
}

fn run(plan: &FaultPlan) -> RunResult {
    let mut simulation = Simulation::new(plan.clone());
    let violation = simulation.run();
    RunResult { violation, verdicts: std::mem::take(&mut simulation.verdicts), trace: simulation.trace.into() }
}

/// Simulates a plan and returns the first violation. With `repeat`, also compares a run with other clocks.
pub fn check(plan: &FaultPlan, repeat: bool) -> Result<(), (Violation, Vec<String>)> {
    let RunResult { violation, verdicts, trace } = run(plan);
    violation.map_err(|violation| (violation, trace.clone()))?;
    if !repeat {
        return Ok(());
    }
    let skewed = run(&FaultPlan { is_skewed: true, ..plan.clone() });
    if skewed.violation.is_err() || skewed.verdicts != verdicts {
        return Err(("a run with clock offsets led to other verdicts".to_owned(), skewed.trace));
    }
    Ok(())
}

/// Returns a plan with fewer incidents that still leads to a violation.
fn minimized(plan: &FaultPlan) -> FaultPlan {
    let fails = |plan: &FaultPlan| check(plan, false).is_err();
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

/// Returns plans with consecutive seeds that contain at least `cluster_years`.
fn random_plans(first_seed: u64, cluster_years: f64) -> Vec<FaultPlan> {
    let mut plans = Vec::new();
    let mut years = 0.0;
    while years < cluster_years {
        let plan = FaultPlan::random(first_seed + plans.len() as u64, MONTHS);
        years += plan.cluster_years();
        plans.push(plan);
    }
    plans
}

/// Simulates one plan. Panics with a minimized plan after a violation.
fn simulate(plan: &FaultPlan) {
    let seed = plan.seed;
    // Comparing several runs is slow, so only some plans are repeated.
    let Err((violation, _)) = check(plan, seed % 16 == 1) else { return };
    eprintln!("seed {seed}: {violation}; minimizing the plan");
    let short = minimized(plan);
    let trace = check(&short, true).err().map(|(_, trace)| trace).unwrap_or_default();
    panic!(
        "seed {seed}: {violation}\n{} clusters with {:?} replicas, each with {} addresses of the service and {} others; minimal incidents:\n{:#?}\n{}",
        short.clusters,
        short.replicas,
        short.addresses,
        short.others,
        short.incidents,
        trace.join("\n")
    );
}

/// Simulates the plans on all cores.
fn simulate_all(plans: &[FaultPlan]) {
    let cores = thread::available_parallelism().map_or(1, |cores| cores.get());
    thread::scope(|scope| {
        for core in 0..cores {
            scope.spawn(move || plans.iter().skip(core).step_by(cores).for_each(simulate));
        }
    });
    let years: f64 = plans.iter().map(FaultPlan::cluster_years).sum();
    let incidents: usize = plans.iter().map(|plan| plan.incidents.len()).sum();
    eprintln!("{years:.0} cluster-years with {incidents} incidents: no violation");
}

#[test]
fn sixty_cluster_years_cause_no_violation() {
    let plans = random_plans(1, 60.0);
    let incidents = plans.iter().flat_map(|plan| &plan.incidents);
    let kinds: HashSet<_> = incidents.map(|incident| discriminant(&incident.fault)).collect();
    assert_eq!(kinds.len(), KINDS_OF_RANDOM_FAULTS, "the plans must contain each kind of fault");
    simulate_all(&plans);
}

/// Runs all parts of the simulator with many seeds, and simulates 10,000 cluster-years.
#[test]
#[ignore = "slow: run `make release-check`"]
fn long_runs_cause_no_violation() {
    failover::check_with_many_seeds();
    losses::check_losses(12);
    let first_seed = std::env::var("SIGNPOST_SEED").ok().and_then(|seed| seed.parse().ok());
    simulate_all(&random_plans(first_seed.unwrap_or(1), 10_000.0));
}

#[test]
fn the_simulator_finds_every_defect() {
    for defect in DEFECTS {
        // Without a defect, these plans pass in the tests above.
        let find = |seed| check(&FaultPlan::random(seed, MONTHS), false).err().map(|(violation, _)| (seed, violation));
        let found = with_defect(defect, || (1..=MAX_DEFECT_RUNS).find_map(find));
        eprintln!("{defect:?}: {found:?}");
        assert!(found.is_some(), "the simulator did not find {defect:?}");
    }
}
