//! Starts and ends the faults of a plan.

use super::{Incident, InjectedFault, Millis, SECOND, Simulation, SimulatorEvent};
use crate::model::Health;

impl Simulation {
    /// Schedules the faults of a month. Returns the time until the last one ends.
    pub fn schedule_incidents(&mut self, month: usize) -> Millis {
        let start = self.now;
        let mut duration = 0;
        let incidents = self.plan.incidents.clone().into_iter().enumerate();
        for (n, Incident { from, until, is_single, fault, .. }) in incidents.filter(|(_, one)| one.month == month) {
            if let Some(detected) = fault.detection_time() {
                self.push(start + from + detected, SimulatorEvent::CheckLoss { incident: n });
            }
            self.push(start + from, SimulatorEvent::FaultStart(n));
            self.push(start + until, SimulatorEvent::FaultEnd(n));
            duration = duration.max(until);
            if let (true, InjectedFault::AddressDown { target }) = (is_single, fault) {
                self.push(start + from + 4 * SECOND, SimulatorEvent::CheckHealth(target, Health::Down));
                self.push(start + until + 14 * SECOND, SimulatorEvent::CheckHealth(target, Health::Up));
            }
        }
        duration
    }

    /// Reports whether a fault for which `is` returns true is in progress.
    pub fn is_active(&self, is: impl Fn(&InjectedFault) -> bool) -> bool {
        self.active.iter().any(|n| is(&self.plan.incidents[*n].fault))
    }

    pub fn start_endless_fault(&mut self, fault: InjectedFault) {
        self.plan.incidents.push(Incident { month: 0, from: 0, until: Millis::MAX, fault, is_single: false });
        self.start_fault(self.plan.incidents.len() - 1);
    }

    pub fn start_fault(&mut self, incident: usize) {
        let fault = self.plan.incidents[incident].fault.clone();
        self.trace(|| format!("fault starts: {fault:?}"));
        match fault {
            InjectedFault::Crash { instance } if !self.is_active(|other| *other == fault) => {
                self.stop_instance(instance)
            }
            InjectedFault::ForgedBallots { .. } | InjectedFault::LyingVoter { .. } => {
                self.push(self.now, SimulatorEvent::ForgeBallot { incident })
            }
            _ => {}
        }
        self.active.push(incident);
        self.schedule_probes();
    }

    pub fn end_fault(&mut self, incident: usize) {
        let fault = self.plan.incidents[incident].fault.clone();
        self.trace(|| format!("fault ends: {fault:?}"));
        self.active.retain(|n| *n != incident);
        if let InjectedFault::Crash { instance } = fault
            && !self.is_active(|other| *other == fault)
        {
            self.start_instance(instance);
        }
        self.schedule_probes();
    }
}
