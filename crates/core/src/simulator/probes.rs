//! Probers of the simulated instances, and the network between them and the addresses.

use std::time::Duration;

use super::{InjectedFault, Millis, SECOND, Simulation, SimulatorEvent, THRESHOLDS, Violation};
use crate::control::Event;
use crate::health::{
    Handshake, Probe, ProbeHistory, ProbeResult, ProbeRules, ProbeState, ProbeTimeouts, ProbeUpdate, ProberCommand,
    default_probe_interval,
};
use crate::model::Moment;
use crate::random::Random;

/// Round-trip time without the fault [`InjectedFault::Latency`].
const ROUND_TRIP: Millis = 20;
/// Times after the start of a connection attempt at which Linux sends a SYN packet.
const SYN_TIMES: [Millis; 2] = [0, SECOND];

/// State of one target in the prober of an instance.
#[derive(Debug, Clone, Default)]
pub struct SimulatedProbe {
    history: ProbeHistory,
    /// State that was last reported to the instance.
    pub reported: Option<ProbeState>,
    /// Start of the scheduled probe. `None`: a probe is running, or further ones would change nothing.
    next_start: Option<Millis>,
    is_running: bool,
}

/// Behaviour of the network and of the target during one probe.
#[derive(Debug, Clone, Copy)]
pub struct NetworkPath {
    pub responds: bool,
    pub accepts: bool,
    pub round_trip: Millis,
    /// True if one of a hundred packets is lost.
    pub loses_packets: bool,
}

impl NetworkPath {
    /// Returns the result and the duration of a TCP probe.
    pub fn probe(self, timeouts: ProbeTimeouts, random: &mut Random) -> (ProbeResult, Millis) {
        let mut end = timeouts.connection.as_millis() as u64;
        let mut connection = Handshake::NoResponse;
        for start in [0].into_iter().chain(timeouts.retry_times().map(|time| time.as_millis() as u64)) {
            if !self.responds || start + self.round_trip >= end {
                break;
            }
            // Both the packet and its response have to arrive.
            let mut is_lost = || self.loses_packets && (random.below(100) == 0 || random.below(100) == 0);
            let times = SYN_TIMES.map(|sent| sent + self.round_trip);
            if let Some(time) = times.into_iter().find(|time| start + time < end && !is_lost()) {
                let established = Handshake::Established(Duration::from_millis(time));
                (end, connection) = (start + time, if self.accepts { established } else { Handshake::Refused });
            }
        }
        (ProbeResult { success: matches!(connection, Handshake::Established(_)), is_declined: false, connection }, end)
    }
}

impl Simulation {
    pub fn apply_prober_command(&mut self, instance: usize, command: ProberCommand) {
        let target_of = |probe: Probe| {
            self.targets.iter().position(|(.., known)| *known == probe).expect("only addresses of Services are probed")
        };
        match command {
            ProberCommand::Start(probe, _) => self.resume_probes(instance, target_of(probe)),
            ProberCommand::Hurry(probe) => {
                let target = target_of(probe);
                if self.needs_probe(instance, target) {
                    self.instances[instance].probes[target].history.hurry();
                    self.schedule_probe(instance, target);
                }
            }
            ProberCommand::Stop(probe) => panic!("{probe:?} was stopped, although its Service still exists"),
            // The simulated prober has no limits, and its settings are constant.
            ProberCommand::Configure(_) => {}
        }
    }

    fn rules(&self, instance: usize, target: usize) -> ProbeRules {
        let health = self.instances[instance].control.config().health.as_ref().expect("the configuration has probes");
        self.targets[target].2.rules(health, default_probe_interval(self.targets.len(), 1))
    }

    /// Returns the path from an instance to a target.
    fn path(&self, instance: usize, target: usize) -> NetworkPath {
        let from = self.instances[instance].cluster;
        let to = self.targets[target].0;
        let mut path = NetworkPath { responds: true, accepts: true, round_trip: ROUND_TRIP, loses_packets: false };
        if from == to && self.is_active(|fault| *fault == InjectedFault::Bypass { cluster: to }) {
            return path;
        }
        for fault in self.active.iter().map(|n| &self.plan.incidents[*n].fault) {
            path.responds &= !fault.blocks_connection(from, to) && *fault != InjectedFault::AddressSilent { target };
            path.accepts &= !fault.refuses_connection(target, self.now);
            path.loses_packets |= *fault == InjectedFault::PacketLoss;
            if let InjectedFault::Latency { round_trip } = *fault {
                path.round_trip = round_trip;
            }
        }
        path
    }

    /// Schedules the probes that would change something. Others are skipped to save time.
    pub fn schedule_probes(&mut self) {
        for instance in self.running().collect::<Vec<_>>() {
            for target in 0..self.targets.len() {
                if self.needs_probe(instance, target) {
                    self.resume_probes(instance, target);
                }
            }
        }
    }

    /// Reports whether the next probe of a target may change something.
    fn needs_probe(&self, instance: usize, target: usize) -> bool {
        let path = self.path(instance, target);
        let state = match (path.responds, path.accepts) {
            (true, true) => ProbeState::Up,
            (true, false) => ProbeState::Rejected,
            (false, _) => ProbeState::Silent,
        };
        !self.instances[instance].probes[target].history.is_settled(state)
            || path.loses_packets
            || path.round_trip != ROUND_TRIP
            || self.is_active(|fault| *fault == InjectedFault::ShortOutages { target })
    }

    /// Starts the probes of a target at a random time within the interval, unless they are running.
    fn resume_probes(&mut self, instance: usize, target: usize) {
        if self.instances[instance].probes[target].next_start.is_none() {
            let at = self.now + self.below(self.rules(instance, target).interval.as_millis() as u64);
            self.start_probe_at(instance, target, at);
        }
    }

    fn schedule_probe(&mut self, instance: usize, target: usize) {
        let rules = self.rules(instance, target);
        let at = self.instances[instance].probes[target].history.schedule(rules, &mut self.random);
        self.start_probe_at(instance, target, self.now.max(at.0.as_millis() as u64));
    }

    fn start_probe_at(&mut self, instance: usize, target: usize, at: Millis) {
        let epoch = self.instances[instance].epoch;
        let state = &mut self.instances[instance].probes[target];
        if !state.is_running && state.next_start.is_none_or(|before| at < before) {
            state.next_start = Some(at);
            self.push(at, SimulatorEvent::ProbeStart { instance, target, epoch });
        }
    }

    pub fn start_probe(&mut self, instance: usize, target: usize) {
        let path = self.path(instance, target);
        let rules = self.rules(instance, target);
        let start = self.now;
        let epoch = self.instances[instance].epoch;
        let state = &mut self.instances[instance].probes[target];
        // The probe may have been moved to an earlier time.
        if state.next_start.take_if(|at| *at == start).is_some() {
            state.is_running = true;
            let (result, duration) = path.probe(state.history.timeouts(rules), &mut self.random);
            self.push(start + duration, SimulatorEvent::ProbeEnd { instance, target, result, start, epoch });
        }
    }

    pub fn finish_probe(
        &mut self,
        instance: usize,
        target: usize,
        result: ProbeResult,
        start: Millis,
    ) -> Result<(), Violation> {
        self.catch_up(instance)?;
        let moment = |millis| Moment(Duration::from_millis(millis));
        let SimulatedProbe { history, reported, is_running, .. } = &mut self.instances[instance].probes[target];
        *is_running = false;
        let changed = history.record(result, moment(start)..moment(self.now), THRESHOLDS);
        *reported = changed.or(*reported);
        if self.needs_probe(instance, target) {
            self.schedule_probe(instance, target);
        }
        let Some(state) = changed else { return Ok(()) };
        let probe = self.targets[target].2.clone();
        self.handle(instance, Event::ProbeResults(vec![ProbeUpdate { probe, state, failure: None }]))
    }
}
