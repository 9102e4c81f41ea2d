//! Losses that must be detected although many addresses are affected, or no address fails for long.

use super::defects::check;
use super::invariants::Violation;
use super::{Defect, FaultPlan, Incident, InjectedFault, MINUTE, Millis, SECOND, Simulation, with_defect};
use crate::model::Health;
use crate::random::Random;

/// Duration of each outage and each pause of [`InjectedFault::ShortOutages`]. It is too short for three failures
/// in a row.
const SHORT_OUTAGE: Millis = 1400;

impl InjectedFault {
    /// Reports whether a target refuses all connections at this time.
    pub fn refuses_connection(&self, target: usize, now: Millis) -> bool {
        match *self {
            InjectedFault::AddressDown { target: down } => target == down,
            InjectedFault::ShortOutages { target: down } => target == down && (now / SHORT_OUTAGE).is_multiple_of(2),
            _ => false,
        }
    }

    /// Returns the time after which all clusters must have detected the loss, even if other clusters have
    /// dead addresses.
    pub fn detection_time(&self) -> Option<Millis> {
        match self {
            // Three probes with timeouts, and the exchange of the votes.
            InjectedFault::ClusterDown { .. } => Some(5 * SECOND),
            // The probes rarely fail six times within 18 probes if they hit the pauses.
            InjectedFault::ShortOutages { .. } => Some(4 * MINUTE),
            _ => None,
        }
    }
}

impl FaultPlan {
    /// Returns a plan in which the first cluster has most addresses. In each month, this cluster is lost, or an
    /// address has short outages. Before some losses, half of the addresses fail in all other clusters.
    fn losses(seed: u64, months: usize) -> FaultPlan {
        let mut random = Random::new(seed);
        let mut below = move |n: u64| random.draw() % n;
        let clusters = 3 + below(4) as usize;
        let replicas = (0..clusters).map(|_| 1 + below(2) as usize).collect();
        let addresses = 2;
        let additional = 38;
        let mut incidents = Vec::new();
        for month in 0..months {
            let mut push = |from, until, fault| {
                incidents.push(Incident { month, from, until, fault, is_single: false });
            };
            match below(3) {
                0 => push(SECOND, 20 * SECOND, InjectedFault::ClusterDown { cluster: 0 }),
                1 => {
                    let from = SECOND + below(20 * SECOND);
                    for cluster in 1..clusters {
                        let target = cluster * addresses + below(addresses as u64) as usize;
                        push(SECOND, from + 20 * SECOND, InjectedFault::AddressDown { target });
                    }
                    push(from, from + 20 * SECOND, InjectedFault::ClusterDown { cluster: 0 });
                }
                _ => {
                    let target = below((clusters * addresses) as u64) as usize;
                    push(SECOND, 4 * MINUTE + SECOND, InjectedFault::ShortOutages { target });
                }
            }
        }
        FaultPlan {
            seed,
            clusters,
            replicas,
            addresses,
            others: 0,
            additional,
            settings: Default::default(),
            is_skewed: false,
            incidents,
            months,
        }
    }
}

impl Simulation {
    /// Checks that the instances in all other clusters have detected a loss.
    pub fn check_loss(&self, incident: usize) -> Result<(), Violation> {
        let fault = &self.plan.incidents[incident].fault;
        match *fault {
            InjectedFault::ClusterDown { cluster } => {
                let lost = (0..self.targets.len()).filter(|target| self.targets[*target].0 == cluster);
                let mut others = self.running().filter(|instance| self.instances[*instance].cluster != cluster);
                let serving = others.find(|n| lost.clone().any(|target| self.health(*n, target) != Health::Down));
                serving.map_or(Ok(()), |n| Err(format!("instance {n} still serves the lost cluster c{cluster}")))
            }
            InjectedFault::ShortOutages { target } => {
                let start = self.now - fault.detection_time().unwrap_or_default();
                let has_detected = |instance: usize| {
                    let mut verdicts = self.verdicts.iter().rev().take_while(|(at, ..)| *at >= start);
                    verdicts.any(|(_, i, t, health)| (*i, *t, *health) == (instance, target, Health::Down))
                };
                let missed: Vec<_> = self.running().filter(|instance| !has_detected(*instance)).collect();
                if missed.is_empty() {
                    return Ok(());
                }
                Err(format!("instances {missed:?} have not noticed the short outages"))
            }
            _ => Ok(()),
        }
    }
}

/// Number of months in each run.
const MONTHS: usize = 6;

/// Simulates the plans with the first `seeds` seeds.
pub fn check_losses(seeds: u64) {
    let mut faults = Vec::new();
    for seed in 1..=seeds {
        let plan = FaultPlan::losses(seed, MONTHS);
        let result = check(&plan, seed == 1);
        assert!(result.is_ok(), "seed {seed}: {result:#?}");
        faults.extend(plan.incidents.into_iter().map(|incident| incident.fault));
    }
    assert!(faults.iter().any(|fault| matches!(fault, InjectedFault::ClusterDown { .. })), "{faults:?}");
    assert!(faults.iter().any(|fault| matches!(fault, InjectedFault::AddressDown { .. })), "{faults:?}");
    assert!(faults.iter().any(|fault| matches!(fault, InjectedFault::ShortOutages { .. })), "{faults:?}");
}

#[test]
fn all_losses_are_detected() {
    check_losses(1);
}

#[test]
fn the_simulator_finds_undetected_losses() {
    let fails = |seed| check(&FaultPlan::losses(seed, MONTHS), false).is_err();
    assert!(with_defect(Defect::FailureRateIgnored, || (1..=5).any(fails)));
}
