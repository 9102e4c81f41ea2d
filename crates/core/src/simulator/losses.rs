//! Losses that must be detected although many endpoints are affected, or no endpoint fails for long.

use super::defects::check;
use super::invariants::Violation;
use super::{Defect, FaultPlan, Incident, InjectedFault, MINUTE, Millis, SECOND, Simulation, label, with_defect};
use crate::health::{Health, HealthTracker, ReportLimits, max_tolerated_losses};
use crate::random::Random;

/// Duration of each outage and each pause of [`InjectedFault::ShortOutages`]. It is too short for three failures
/// in a row.
const SHORT_OUTAGE: Millis = 1400;

impl InjectedFault {
    /// Reports whether a target refuses all connections at this time.
    pub fn refuses_connection(&self, target: usize, now: Millis) -> bool {
        match *self {
            InjectedFault::EndpointDown { target: down } => target == down,
            InjectedFault::ShortOutages { target: down } => target == down && (now / SHORT_OUTAGE).is_multiple_of(2),
            _ => false,
        }
    }

    /// Returns the time after which all clusters must have detected the loss, even if other clusters have
    /// dead endpoints.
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
    /// Returns a plan in which the first cluster has most endpoints. In each month, this cluster is lost, or an
    /// endpoint has short outages. Before some losses, half of the endpoints fail in as many other clusters as
    /// may fail at once.
    fn losses(seed: u64, months: usize) -> FaultPlan {
        let mut random = Random::new(seed);
        let mut below = move |n: u64| random.draw() % n;
        let clusters = 3 + below(4) as usize;
        let replicas = (0..clusters).map(|_| 1 + below(2) as usize).collect();
        let (addresses, additional) = (2, 28);
        let mut incidents = Vec::new();
        for month in 0..months {
            let mut push = |from, until, fault| {
                incidents.push(Incident { month, from, until, fault, is_single: false });
            };
            match below(3) {
                0 => push(SECOND, 2 * MINUTE, InjectedFault::ClusterDown { cluster: 0 }),
                1 => {
                    let from = 90 * SECOND + below(MINUTE);
                    for cluster in 1..=max_tolerated_losses(clusters) {
                        let target = cluster * addresses + below(addresses as u64) as usize;
                        push(SECOND, from + 2 * MINUTE, InjectedFault::EndpointDown { target });
                    }
                    push(from, from + 2 * MINUTE, InjectedFault::ClusterDown { cluster: 0 });
                }
                _ => {
                    let target = below((clusters * addresses) as u64) as usize;
                    push(SECOND, 5 * MINUTE, InjectedFault::ShortOutages { target });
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
            report_limits: ReportLimits::DEFAULT,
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
        let other = |cluster: usize| {
            let instances = self.running().filter(move |n| self.instances[*n].cluster != cluster);
            instances.map(|n| (n, self.instances[n].tracker()))
        };
        match *fault {
            InjectedFault::ClusterDown { cluster } => {
                let (name, trackers) = (label(cluster), other(cluster));
                let served = |tracker: &HealthTracker| {
                    let endpoints = tracker.endpoints().filter(|endpoint| endpoint.cluster == name);
                    endpoints.filter(|endpoint| tracker.health(endpoint) != Health::Down).count()
                };
                let serving: Vec<_> =
                    trackers.map(|(n, tracker)| (n, served(tracker))).filter(|(_, n)| *n > 0).collect();
                if serving.is_empty() {
                    return Ok(());
                }
                let is_any = |is: fn(&HealthTracker) -> bool| other(cluster).any(|(_, tracker)| is(tracker));
                let defect = if is_any(HealthTracker::is_isolated) {
                    Defect::DeadEndpointsIsolate
                } else if is_any(HealthTracker::is_frozen) {
                    Defect::PartialLossLimited
                } else {
                    Defect::SlowDetection
                };
                let details = format!("instances still serve endpoints of the lost cluster c{cluster}: {serving:?}");
                Err(Violation { defect, details })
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
                let details = format!("instances {missed:?} have not noticed the short outages");
                Err(Violation { defect: Defect::FailureRateIgnored, details })
            }
            _ => Ok(()),
        }
    }
}

/// Number of months in each run.
const MONTHS: usize = 6;

#[test]
fn all_losses_are_detected() {
    for seed in 1..=12 {
        let result = check(&FaultPlan::losses(seed, MONTHS), seed == 1);
        assert!(result.is_ok(), "seed {seed}: {result:#?}");
    }
}

#[test]
fn the_simulator_finds_undetected_losses() {
    for defect in [Defect::PartialLossLimited, Defect::DeadEndpointsIsolate, Defect::FailureRateIgnored] {
        let violation = |seed| check(&FaultPlan::losses(seed, MONTHS), false).err().map(|(violation, _)| violation);
        let found = with_defect(defect, || (1..=5).filter_map(violation).find(|violation| violation.defect == defect));
        assert!(found.is_some(), "the simulator did not find {defect:?}");
    }
}
