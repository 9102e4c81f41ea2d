//! Starts and ends the faults of a plan.

use std::collections::VecDeque;

use super::{Incident, InjectedFault, SECOND, Simulation, SimulatorEvent, StoredVersion, Violation};

impl Simulation {
    /// Schedules the faults of the next month.
    pub fn schedule_incidents(&mut self) {
        let start = self.now;
        let is_due = |(_, incident): &(usize, &Incident)| incident.month == self.month;
        let incidents: Vec<(usize, Incident)> =
            self.plan.incidents.iter().enumerate().filter(is_due).map(|(n, incident)| (n, incident.clone())).collect();
        for (n, Incident { from, until, is_single, fault, .. }) in incidents {
            if let Some(detected) = fault.detection_time() {
                self.push(start + from + detected, SimulatorEvent::CheckLoss { incident: n });
            }
            self.push(start + from, SimulatorEvent::FaultStart(n));
            self.push(start + until, SimulatorEvent::FaultEnd(n));
            self.quiet_from = self.quiet_from.max(start + until);
            if is_single {
                let detected = SimulatorEvent::CheckSingleFault { incident: n, has_recovered: false };
                self.push(start + from + 4 * SECOND, detected);
                let recovered = SimulatorEvent::CheckSingleFault { incident: n, has_recovered: true };
                self.push(start + until + 30 * SECOND, recovered);
            }
        }
        self.month += 1;
    }

    /// Reports whether a fault for which `is` returns true is in progress.
    pub fn is_active(&self, is: impl Fn(&InjectedFault) -> bool) -> bool {
        self.active.iter().any(|n| is(&self.plan.incidents[*n].fault))
    }

    pub fn start_fault(&mut self, incident: usize) -> Result<(), Violation> {
        let fault = self.plan.incidents[incident].fault.clone();
        self.trace(|| format!("fault starts: {fault:?}"));
        self.active.push(incident);
        self.invariants.record_fault_start(&fault);
        match fault {
            InjectedFault::Crash { instance } if self.instances[instance].epoch % 2 == 1 => {
                self.stop_instance(instance)
            }
            InjectedFault::StaleWatch { instance, cluster } if self.instances[instance].epoch % 2 == 1 => {
                // The watch moves to another replica of the API server, which still returns old objects.
                let lag = 5 * SECOND + self.below(60 * SECOND);
                let then = self.now.saturating_sub(lag);
                let old = |all: &VecDeque<StoredVersion>| all.iter().rev().find(|stored| stored.at <= then).cloned();
                let all: Vec<StoredVersion> = self.api_servers[cluster].values().filter_map(old).collect();
                for stored in all {
                    let name = stored.object.name();
                    let known = self.instances[instance].known.get(&(cluster, name)).copied().unwrap_or_default();
                    // An object that the instance has not read yet may change votes.
                    if stored.version > known {
                        self.apply_object(instance, cluster, stored)?;
                        continue;
                    }
                    let before = self.invariants.votes_of(self.instances[instance].tracker(), &self.names[cluster]);
                    self.apply_object(instance, cluster, stored)?;
                    let after = self.invariants.votes_of(self.instances[instance].tracker(), &self.names[cluster]);
                    self.invariants.check_outdated_objects(cluster, &before, &after, self.now)?;
                }
            }
            InjectedFault::ForgedReports { .. } => self.push(self.now, SimulatorEvent::ForgeReport { incident }),
            _ => {}
        }
        self.schedule_probes();
        Ok(())
    }

    pub fn end_fault(&mut self, incident: usize) -> Result<(), Violation> {
        let fault = self.plan.incidents[incident].fault.clone();
        self.trace(|| format!("fault ends: {fault:?}"));
        self.active.retain(|n| *n != incident);
        self.invariants.record_fault_end(&fault, self.now);
        match fault {
            InjectedFault::Crash { instance } if self.instances[instance].epoch.is_multiple_of(2) => {
                self.restart_if_stopped(instance)
            }
            // The forged objects are deleted, and the cluster's instances start again.
            InjectedFault::ForgedReports { cluster } => {
                self.api_servers[cluster].retain(|name, _| !name.starts_with("forged"));
                for instance in 0..self.instances.len() {
                    if self.instances[instance].cluster == cluster && self.instances[instance].epoch % 2 == 1 {
                        self.instances[instance].epoch += 1;
                        self.invariants.record_crash(instance, self.now);
                        self.restart_if_stopped(instance);
                    }
                }
            }
            _ => {}
        }
        self.schedule_probes();
        // Events during the fault were lost, so each instance lists the objects again.
        for instance in self.running().collect::<Vec<_>>() {
            for cluster in 0..self.names.len() {
                if self.can_read(instance, cluster) {
                    let (at, epoch) = (self.now + 200 + self.below(10 * SECOND), self.instances[instance].epoch);
                    self.instances[instance].next_arrival[cluster] = at;
                    self.push(at, SimulatorEvent::ListObjects { instance, cluster, epoch });
                }
            }
        }
        Ok(())
    }

    fn restart_if_stopped(&mut self, instance: usize) {
        if self.instances[instance].epoch.is_multiple_of(2)
            && !self.is_active(|fault| *fault == InjectedFault::Crash { instance })
        {
            self.start_instance(instance);
        }
    }
}
