//! Probers of the simulated instances, and the network between them and the endpoints.

use super::{InjectedFault, Millis, PROBE_INTERVAL, PROBE_TIMEOUT, Simulation, SimulatorEvent, THRESHOLDS, Violation};
use crate::control::{Event, ProbeUpdate, ProberCommand};
use crate::health::{AddressFamily, Vote};

/// Result of a connection attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConnectResult {
    Connected,
    Refused,
    /// The target did not respond within the timeout.
    TimedOut,
}

impl Simulation {
    pub fn apply_prober_command(&mut self, instance: usize, command: ProberCommand) {
        match command {
            ProberCommand::Start(probe) => {
                let target = self.targets.iter().position(|(.., known)| *known == probe);
                self.schedule_probe(instance, target.expect("only addresses of Services are probed"));
            }
            ProberCommand::ResetFailureRates(family) => {
                for ((.., probe), history) in self.targets.iter().zip(&mut self.instances[instance].histories) {
                    if AddressFamily::of(probe.address) == family {
                        history.reset_failure_rate();
                    }
                }
            }
            ProberCommand::Stop(probe) => panic!("{probe:?} was stopped, although its Service still exists"),
            // The simulated prober has no limits, and its settings are constant.
            ProberCommand::AddCluster(..) | ProberCommand::Configure(_) => {}
        }
    }

    /// Returns the result of a connection from an instance in cluster `from` to a target.
    fn connect(&self, from: usize, target: usize) -> ConnectResult {
        let to = self.targets[target].0;
        if self.is_active(|fault| fault.blocks_connection(from, to)) {
            ConnectResult::TimedOut
        } else if self.is_active(|fault| fault.refuses_connection(target, self.now)) {
            ConnectResult::Refused
        } else {
            ConnectResult::Connected
        }
    }

    /// Schedules the probes that would change something. Others are skipped to save time.
    pub fn schedule_probes(&mut self) {
        for instance in self.running().collect::<Vec<_>>() {
            for target in 0..self.targets.len() {
                if self.needs_probe(instance, target) {
                    self.schedule_probe(instance, target);
                }
            }
        }
    }

    /// Reports whether the next probe of a target may change something.
    fn needs_probe(&self, instance: usize, target: usize) -> bool {
        let success = self.connect(self.instances[instance].cluster, target) == ConnectResult::Connected;
        !self.instances[instance].histories[target].is_settled(success)
            || self.is_active(|fault| *fault == InjectedFault::ShortOutages { target })
    }

    fn schedule_probe(&mut self, instance: usize, target: usize) {
        if !std::mem::replace(&mut self.instances[instance].is_probing[target], true) {
            let (at, epoch) = (self.now + self.below(PROBE_INTERVAL), self.instances[instance].epoch);
            self.push(at, SimulatorEvent::ProbeStart { instance, target, epoch });
        }
    }

    pub fn start_probe(&mut self, instance: usize, target: usize) {
        let epoch = self.instances[instance].epoch;
        let connected = self.connect(self.instances[instance].cluster, target);
        let duration = if connected == ConnectResult::TimedOut { PROBE_TIMEOUT } else { 20 };
        let success = connected == ConnectResult::Connected;
        self.push(self.now + duration, SimulatorEvent::ProbeEnd { instance, target, success, duration, epoch });
    }

    pub fn finish_probe(
        &mut self,
        instance: usize,
        target: usize,
        success: bool,
        duration: Millis,
    ) -> Result<(), Violation> {
        let state = &mut self.instances[instance];
        let history = &mut state.histories[target];
        let before = history.is_failing();
        let changed = history.record(success, THRESHOLDS).is_some() || history.is_failing() != before;
        let (vote, failing) = (history.vote(), history.is_failing());
        // The first failure may confirm the votes of other clusters.
        let possible_vote = if vote == Vote::Abstain && failing { Vote::Down } else { vote };
        self.invariants.record_probe(instance, state.cluster, target, possible_vote, self.now);
        state.is_probing[target] = false;
        if self.needs_probe(instance, target) {
            self.instances[instance].is_probing[target] = true;
            let wait = (PROBE_INTERVAL * 9 / 10 + self.below(PROBE_INTERVAL / 5)).saturating_sub(duration);
            let (at, epoch) = (self.now + wait, self.instances[instance].epoch);
            self.push(at, SimulatorEvent::ProbeStart { instance, target, epoch });
        }
        if !changed {
            return Ok(());
        }
        let probe = self.targets[target].2.clone();
        self.handle(instance, Event::ProbeResults(vec![ProbeUpdate { probe, vote, failing }]))
    }
}
