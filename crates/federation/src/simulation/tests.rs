//! Runs of the simulation, without and with deliberate defects.

use std::collections::HashSet;
use std::mem::discriminant;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::Simulation;
use super::faults::FederationPlan;
use super::rules::{Rule, Violation};
use crate::defects::{Defect, with_defect};

/// Number of runs in `cargo test`.
const SHORT_RUNS: u64 = 30;
/// Number of runs before a release.
const LONG_RUNS: u64 = 5_000;
/// Maximum number of runs until a defect must be found.
const MAX_DEFECT_RUNS: u64 = 2_000;
/// Number of variants of [`Fault`](super::faults::Fault).
const KINDS_OF_FAULTS: usize = 9;

/// Runs the simulation with one seed.
fn run(seed: u64) -> Result<(), Violation> {
    Simulation::new(FederationPlan::random(seed), 0).run()
}

/// Repeats a run and describes its result, clusters, faults and last events.
fn describe(seed: u64, trace_length: usize) -> String {
    let mut simulation = Simulation::new(FederationPlan::random(seed), trace_length);
    let result = simulation.run();
    let trace: Vec<String> = simulation.trace.into();
    format!("{}\nseed {seed}: {result:#?}\n{:?}", trace.join("\n"), simulation.plan)
}

/// Returns the seed that the environment names.
fn chosen_seed() -> Option<u64> {
    std::env::var("SIGNPOST_SEED").ok()?.parse().ok()
}

/// Runs the simulation with several seeds on all cores.
fn check_seeds(first: u64, runs: u64) {
    let cores = thread::available_parallelism().map_or(1, |cores| cores.get()) as u64;
    let is_found = AtomicBool::new(false);
    let violated = thread::scope(|scope| {
        let check = |core: u64| {
            let mut seeds = (first + core..first + runs).step_by(cores as usize);
            let violated = seeds.find(|seed| is_found.load(Ordering::Relaxed) || run(*seed).is_err());
            violated.filter(|_| !is_found.swap(true, Ordering::Relaxed))
        };
        let threads: Vec<_> = (0..cores).map(|core| scope.spawn(move || check(core))).collect();
        threads.into_iter().filter_map(|thread| thread.join().expect("no run panics")).min()
    });
    if let Some(seed) = violated {
        panic!("{}", describe(seed, 80));
    }
}

#[test]
fn the_controller_follows_all_rules() {
    let incidents = (1..=SHORT_RUNS).flat_map(|seed| FederationPlan::random(seed).incidents);
    let kinds: HashSet<_> = incidents.map(|incident| discriminant(&incident.fault)).collect();
    assert_eq!(kinds.len(), KINDS_OF_FAULTS, "the runs must contain each kind of fault");
    check_seeds(1, SHORT_RUNS);
}

#[test]
#[ignore = "slow: run `make release-check`"]
fn the_controller_follows_all_rules_in_long_runs() {
    check_seeds(chosen_seed().unwrap_or(1), LONG_RUNS);
}

#[test]
#[ignore = "prints the events of one run"]
fn manual_all_events_of_a_run() {
    println!("{}", describe(chosen_seed().unwrap_or(1), usize::MAX));
}

/// Checks that a run finds the defect as a violation of `rule`.
///
/// `known_seed` is tried first, and only saves time. After a change of the simulation, the test searches again, and
/// prints the new seed with `--nocapture`.
fn check_defect(defect: Defect, rule: Rule, known_seed: u64) {
    let is_found = |seed: &u64| with_defect(defect, || run(*seed)).is_err_and(|violation| violation.rule == rule);
    let seed = [known_seed].into_iter().chain(1..=MAX_DEFECT_RUNS).find(is_found);
    println!("seed {} finds {defect:?}", seed.unwrap_or_else(|| panic!("no run has found {defect:?}")));
}

#[test]
fn deleting_missing_objects_is_found() {
    check_defect(Defect::MissingObjectDeletes, Rule::MissingIsNotDeleted, 2);
}

#[test]
fn moving_replicas_without_the_majority_is_found() {
    check_defect(Defect::LossWithoutMajority, Rule::LossOnlyAdds, 12);
}

#[test]
fn decreasing_too_early_is_found() {
    check_defect(Defect::EarlyDecrease, Rule::ReadyBeforeDecrease, 1159);
}

#[test]
fn taking_foreign_objects_is_found() {
    check_defect(Defect::ForeignObjectTaken, Rule::ForeignIsKept, 1159);
}

#[test]
fn copying_allocated_fields_is_found() {
    check_defect(Defect::AllocatedFieldsCopied, Rule::AllocatedStays, 1159);
}

#[test]
fn overwriting_an_autoscaler_is_found() {
    check_defect(Defect::AutoscalerOverwritten, Rule::AutoscalerDecides, 1159);
}

#[test]
fn deleting_a_successor_is_found() {
    check_defect(Defect::TombstoneDeletesNewObject, Rule::DeletionCompletes, 115);
}

#[test]
fn endless_reverts_are_found() {
    check_defect(Defect::EndlessReverts, Rule::SteadyIsSilent, 8);
}

#[test]
fn delays_by_a_slow_cluster_are_found() {
    check_defect(Defect::SharedQueue, Rule::SlowDelaysItself, 30);
}

#[test]
fn updates_without_preconditions_are_found() {
    check_defect(Defect::NoPrecondition, Rule::NewerIsKept, 1159);
}

#[test]
fn ignoring_the_width_is_found() {
    check_defect(Defect::WidthIgnored, Rule::PartsStayTogether, 1159);
}

#[test]
fn copying_a_stateful_set_to_each_cluster_is_found() {
    check_defect(Defect::HomeIgnored, Rule::RunsOnce, 115);
}

#[test]
fn repeating_a_job_is_found() {
    check_defect(Defect::JobRepeated, Rule::RunsOnce, 6);
}

#[test]
fn moving_claims_is_found() {
    check_defect(Defect::ClaimsMoved, Rule::DataIsKept, 1159);
}

#[test]
fn taking_settled_replicas_is_found() {
    check_defect(Defect::SettledWidthIgnored, Rule::SettledStays, 66);
}

#[test]
fn a_budget_for_each_cluster_is_found() {
    check_defect(Defect::BudgetPerCluster, Rule::RolloutKeepsBudget, 5);
}

#[test]
fn copying_local_objects_is_found() {
    check_defect(Defect::LocalObjectCopied, Rule::LocalStays, 1159);
}

#[test]
fn a_conflict_with_admission_control_is_found() {
    check_defect(Defect::AdmissionIsConflict, Rule::AdmissionIsAccepted, 1159);
}

#[test]
fn a_backend_that_leaves_before_its_callers_is_found() {
    check_defect(Defect::BackendLeavesFirst, Rule::PartsStayTogether, 1159);
}

#[test]
fn scaling_that_deletes_claims_is_found() {
    check_defect(Defect::ScalingDeletesClaims, Rule::DataIsKept, 7);
}

#[test]
fn an_empty_start_without_a_confirmation_is_found() {
    check_defect(Defect::ConfirmationSkipped, Rule::DataIsKept, 115);
}

#[test]
fn a_second_database_is_found() {
    check_defect(Defect::DataNotSearched, Rule::StateRunsOnce, 5);
}
