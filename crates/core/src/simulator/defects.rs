//! Tests that run the simulator. It must find every deliberate [`Defect`], and no violation without one.

use std::thread;

use super::invariants::Violation;
use super::{Defect, FaultPlan, Simulation, with_defect};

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
                    eprintln!("seed {seed}: {violation}; minimizing the plan");
                    let short = minimized(&plan);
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
fn manual_ten_thousand_cluster_years_cause_no_violation() {
    simulate(seed(), 10_000.0);
}

#[test]
fn the_simulator_finds_every_defect() {
    for defect in DEFECTS {
        // Without a defect, the first of these plans pass in the test above.
        let find = |seed| check(&FaultPlan::random(seed, MONTHS), false).err().map(|(violation, _)| (seed, violation));
        let found = with_defect(defect, || (1..=20).find_map(find));
        eprintln!("{defect:?}: {found:?}");
        assert!(found.is_some(), "the simulator did not find {defect:?}");
    }
}
