//! Simulator of federations with random faults. It checks the rules of [`invariants`] after every step of
//! every instance.
//!
//! The instances run production code: probe histories, reports, the health tracker, the index and the table.
//! The simulator only provides the state of the endpoints, the network, the API servers and the time.
//!
//! In each simulated month, a few faults occur at about the same time. When all instances have recovered, the
//! simulator skips the rest of the month, because nothing would happen in it.
//!
//! `cargo test --release --lib simulator -- --ignored --nocapture` simulates 10,000 cluster-years.
//! `SIGNPOST_SEED` sets the first seed.

mod defects;
mod dns;
mod faults;
mod invariants;
mod losses;
mod scenarios;

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::net::{IpAddr, Ipv4Addr};
use std::num::{NonZeroU8, NonZeroU16};
use std::sync::Arc;
use std::time::Duration;

pub use defects::Defect;
use dns::DnsAnswers;
use faults::{Incident, InjectedFault};
use invariants::{Invariants, Violation};

use super::{
    Effects, Health, HealthTracker, OwnReport, OwnVoter, Probe, ProbeHistory, ProbeTargets, ProbeThresholds,
    ReportLimits, Vote, VoteCounter, electorate_hash,
};
use crate::model::votes::{EndpointHost, Heartbeat, HeartbeatContent, ProbedEndpoint, ReportContent, VoteReport};
use crate::model::{Label, Moment};
use crate::random::Random;

thread_local! {
    /// Deliberate defect that a test has enabled in this thread.
    static DEFECT: Cell<Option<Defect>> = const { Cell::new(None) };
}

/// Reports whether a deliberate defect is enabled in this thread.
pub fn is_enabled(defect: Defect) -> bool {
    let is_enabled = DEFECT.get() == Some(defect);
    // This defect makes the code depend on random numbers.
    is_enabled && (defect != Defect::RandomVerdict || getrandom::u64().is_ok_and(|bits| bits % 2 == 0))
}

/// Runs a test with a deliberate defect.
pub fn with_defect<T>(defect: Defect, run: impl FnOnce() -> T) -> T {
    DEFECT.set(Some(defect));
    let result = run();
    DEFECT.set(None);
    result
}

/// Simulated time in milliseconds since the start.
type Millis = u64;

const SECOND: Millis = 1_000;
const MINUTE: Millis = 60 * SECOND;
const PROBE_INTERVAL: Millis = 5 * SECOND;
const PROBE_TIMEOUT: Millis = 2 * SECOND;
const HEARTBEAT_INTERVAL: Millis = 5 * SECOND;
/// Maximum time from the end of the last fault until all instances must agree. It includes hold times, the
/// limit for flapping endpoints, the freeze of the circuit breaker, and the expiry of unconfirmed verdicts.
const CONVERGENCE_TIME: Millis = 22 * MINUTE;
/// Minimum time from the end of the last fault of a simulated month to the start of the next month.
const MIN_QUIET_TIME: Millis = 40 * SECOND;
const THRESHOLDS: ProbeThresholds =
    ProbeThresholds { fall: NonZeroU8::new(3).unwrap(), rise: NonZeroU8::new(2).unwrap() };
/// Port of the service whose answers are checked.
const SERVICE_PORT: NonZeroU16 = NonZeroU16::new(80).unwrap();
/// Port of the other endpoints.
const OTHER_PORT: NonZeroU16 = NonZeroU16::new(81).unwrap();
/// Maximum number of trace lines in the message about a violation.
const MAX_TRACE_LINES: usize = 60;

/// Clusters and faults of one run.
#[derive(Debug, Clone)]
struct FaultPlan {
    seed: u64,
    clusters: usize,
    /// Number of instances in each cluster.
    replicas: Vec<usize>,
    /// Number of endpoints of the service in each cluster.
    addresses: usize,
    /// Number of endpoints of other services in each cluster.
    others: usize,
    /// Number of additional endpoints in the first cluster.
    additional: usize,
    report_limits: ReportLimits,
    /// True if the clocks of the instances have different offsets.
    is_skewed: bool,
    incidents: Vec<Incident>,
    months: usize,
}

/// Scheduled event. Events of an instance are valid in one [`SimulatedInstance::epoch`] only.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum SimulatorEvent {
    FaultStart(usize),
    FaultEnd(usize),
    ProbeStart {
        instance: usize,
        target: usize,
        epoch: u64,
    },
    ProbeEnd {
        instance: usize,
        target: usize,
        success: bool,
        duration: Millis,
        epoch: u64,
    },
    Write {
        instance: usize,
        epoch: u64,
    },
    /// An instance receives one version of an object from the API server of a cluster.
    ReadObject {
        instance: usize,
        cluster: usize,
        name: Arc<str>,
        version: u64,
        epoch: u64,
    },
    /// An instance lists the objects of a cluster.
    ListObjects {
        instance: usize,
        cluster: usize,
        epoch: u64,
    },
    Tick {
        instance: usize,
        epoch: u64,
    },
    ForgeReport {
        incident: usize,
    },
    /// Starts the next month if all instances have recovered.
    CheckRecovery,
    /// Checks that all other clusters have detected a loss, see [`InjectedFault::detection_time`].
    CheckLoss {
        incident: usize,
    },
    /// Checks the time limits for detection and recovery after a single failure.
    CheckSingleFault {
        incident: usize,
        has_recovered: bool,
    },
}

/// Object with votes in the API server of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
enum VoteObject {
    Heartbeat(Heartbeat),
    Report(VoteReport),
}

impl VoteObject {
    fn name(&self) -> Arc<str> {
        match self {
            VoteObject::Heartbeat(heartbeat) => heartbeat.replica.clone(),
            VoteObject::Report(report) => VoteReport::name(&report.replica, report.shard).into(),
        }
    }
}

/// Version of an object in an API server.
#[derive(Debug, Clone)]
struct StoredVersion {
    version: u64,
    at: Millis,
    object: VoteObject,
}

/// Signpost instance with its own clock.
struct SimulatedInstance {
    cluster: usize,
    replica: Arc<str>,
    /// Difference between the instance's clock and the simulated time.
    offset: Millis,
    /// Number of starts and stops. It is odd while the instance runs.
    epoch: u64,
    incarnation: u64,
    /// Number of heartbeats since the instance's start.
    sequence: u64,
    tracker: HealthTracker,
    report: OwnReport,
    histories: Vec<ProbeHistory>,
    /// Targets for which a probe is scheduled or running.
    is_probing: Vec<bool>,
    dns: DnsAnswers,
    /// Time of the next write.
    write_at: Option<Millis>,
    /// Time of the last write.
    written_at: Millis,
    tick_at: Option<Millis>,
    /// Earliest arrival of the next event from each cluster, because events arrive in order.
    next_arrival: Vec<Millis>,
    /// Latest version that was read of each object.
    known: BTreeMap<(usize, Arc<str>), u64>,
}

/// Simulated federation.
struct Simulation {
    plan: FaultPlan,
    random: Random,
    now: Millis,
    queue: BinaryHeap<Reverse<(Millis, u64, SimulatorEvent)>>,
    /// Number of events so far, which keeps simultaneous events in order.
    sequence: u64,
    names: Vec<Label>,
    /// Owning cluster, endpoint and probe of each target.
    targets: Vec<(usize, ProbedEndpoint, Probe)>,
    instances: Vec<SimulatedInstance>,
    /// Latest versions of the objects in the API server of each cluster.
    api_servers: Vec<BTreeMap<Arc<str>, VecDeque<StoredVersion>>>,
    version: u64,
    /// Indexes of the incidents that are in progress.
    active: Vec<usize>,
    month: usize,
    /// End of the last scheduled fault.
    quiet_from: Millis,
    invariants: Invariants,
    /// Latest steps, shown with a violation.
    trace: VecDeque<String>,
    /// Changes of health: time, instance, target and new health.
    verdicts: Vec<(Millis, usize, usize, Health)>,
}

fn label(n: usize) -> Label {
    Label::parse(&format!("c{n}")).expect("the name is valid")
}

impl Simulation {
    fn new(plan: FaultPlan) -> Simulation {
        let mut random = Random::new(plan.seed ^ 0x5151);
        let names: Vec<Label> = (0..plan.clusters).map(label).collect();
        let mut targets = Vec::new();
        let per_cluster = plan.addresses + plan.others;
        let regular = (0..plan.clusters).flat_map(|cluster| (0..per_cluster).map(move |n| (cluster, n)));
        for (cluster, n) in regular.chain((0..plan.additional).map(|n| (0, per_cluster + n))) {
            let address = IpAddr::V4(Ipv4Addr::new(104, 16, cluster as u8, n as u8));
            let port = if n < plan.addresses { SERVICE_PORT } else { OTHER_PORT };
            let (name, host) = (names[cluster].clone(), EndpointHost::Address(address));
            let endpoint = ProbedEndpoint { cluster: name, host, port, service: None };
            targets.push((cluster, endpoint, Probe { address, port, spec: None }));
        }
        let mut instances = Vec::new();
        for (cluster, replicas) in plan.replicas.iter().enumerate() {
            for n in 0..*replicas {
                // Both kinds of plans draw the same random numbers.
                let skew = u64::from(random.below(86_400)) * SECOND;
                let offset = if plan.is_skewed { skew } else { 0 };
                instances.push(SimulatedInstance {
                    cluster,
                    replica: format!("r{n}").into(),
                    offset,
                    epoch: 0,
                    incarnation: 0,
                    sequence: 0,
                    tracker: HealthTracker::new(Vec::new(), None, None, Duration::ZERO),
                    report: OwnReport::default(),
                    histories: Vec::new(),
                    is_probing: Vec::new(),
                    dns: DnsAnswers::new(&names, plan.addresses),
                    write_at: None,
                    written_at: 0,
                    tick_at: None,
                    next_arrival: vec![0; plan.clusters],
                    known: BTreeMap::new(),
                });
            }
        }
        let mut simulation = Simulation {
            invariants: Invariants::new(&plan, instances.len()),
            active: Vec::new(),
            month: 0,
            quiet_from: 0,
            api_servers: vec![BTreeMap::new(); plan.clusters],
            now: 0,
            queue: BinaryHeap::new(),
            sequence: 0,
            version: 0,
            trace: VecDeque::new(),
            verdicts: Vec::new(),
            random,
            names,
            targets,
            instances,
            plan,
        };
        (0..simulation.instances.len()).for_each(|instance| simulation.start_instance(instance));
        simulation.push(MIN_QUIET_TIME, SimulatorEvent::CheckRecovery);
        simulation
    }

    /// Schedules the faults of the next month.
    fn schedule_incidents(&mut self) {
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
                self.push(start + from + 20 * SECOND, detected);
                let recovered = SimulatorEvent::CheckSingleFault { incident: n, has_recovered: true };
                self.push(start + until + 30 * SECOND, recovered);
            }
        }
        self.month += 1;
    }

    /// Starts the next month if all instances have recovered. Returns true after the last month.
    fn check_recovery(&mut self) -> Result<bool, Violation> {
        if self.now >= self.quiet_from + MIN_QUIET_TIME {
            let trackers: Vec<&HealthTracker> = self.running().map(|n| &self.instances[n].tracker).collect();
            let has_recovered = trackers.iter().all(|tracker| {
                let counts = tracker.status_counts();
                counts.up == self.targets.len() && !tracker.is_frozen() && !tracker.is_isolated()
            });
            if has_recovered {
                if self.month == self.plan.months {
                    return Ok(true);
                }
                self.schedule_incidents();
            } else if self.now > self.quiet_from + CONVERGENCE_TIME {
                self.invariants.divergence(&trackers)?;
            }
        }
        self.push(self.now + 5 * SECOND, SimulatorEvent::CheckRecovery);
        Ok(false)
    }

    fn push(&mut self, at: Millis, event: SimulatorEvent) {
        self.sequence += 1;
        self.queue.push(Reverse((at, self.sequence, event)));
    }

    fn below(&mut self, n: u64) -> u64 {
        self.random.draw() % n.max(1)
    }

    fn trace(&mut self, text: impl FnOnce() -> String) {
        if self.trace.len() == MAX_TRACE_LINES {
            self.trace.pop_front();
        }
        let line = format!("{:>12.3} s  {}", self.now as f64 / 1e3, text());
        self.trace.push_back(line);
    }

    fn moment(&self, instance: usize) -> Moment {
        Moment(Duration::from_millis(self.now + self.instances[instance].offset))
    }

    fn stop_instance(&mut self, instance: usize) {
        let state = &mut self.instances[instance];
        state.epoch += 1;
        (state.tick_at, state.write_at) = (None, None);
        self.invariants.record_crash(instance, self.now);
    }

    /// Starts an instance without any data.
    fn start_instance(&mut self, index: usize) {
        let epoch = self.instances[index].epoch + 1;
        let vote_counter = VoteCounter::new(&self.names, false).with_limits(self.plan.report_limits);
        let instance = &mut self.instances[index];
        let own = OwnVoter { cluster: self.names[instance.cluster].clone(), replica: instance.replica.clone() };
        instance.epoch = epoch;
        // Forged reports use small numbers.
        instance.incarnation = 1_000_000 + index as u64 * 1_000 + epoch;
        instance.sequence = 0;
        instance.tracker = HealthTracker::new(
            self.names.clone(),
            Some(own),
            Some(vote_counter),
            Duration::from_millis(2 * PROBE_INTERVAL),
        );
        instance.report = OwnReport::default();
        instance.histories = vec![ProbeHistory::default(); self.targets.len()];
        instance.is_probing = vec![false; self.targets.len()];
        (instance.write_at, instance.tick_at, instance.written_at) = (None, None, 0);
        instance.next_arrival = vec![0; self.names.len()];
        instance.known.clear();
        instance.dns = DnsAnswers::new(&self.names, self.plan.addresses);
        for (_, endpoint, probe) in &self.targets {
            instance.tracker.track(endpoint, ProbeTargets { probes: vec![probe.clone()], is_proxied: false });
        }
        self.invariants.record_start(index);
        for target in 0..self.targets.len() {
            self.schedule_probe(index, target);
        }
        for cluster in 0..self.names.len() {
            let at = self.now + self.below(SECOND);
            self.push(at, SimulatorEvent::ListObjects { instance: index, cluster, epoch });
        }
        self.schedule_write(index, self.now + SECOND);
    }

    /// Reports whether a fault for which `is` returns true is in progress.
    fn is_active(&self, is: impl Fn(&InjectedFault) -> bool) -> bool {
        self.active.iter().any(|n| is(&self.plan.incidents[*n].fault))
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

    fn can_read(&self, instance: usize, cluster: usize) -> bool {
        let from = self.instances[instance].cluster;
        !self.is_active(|fault| {
            fault.blocks_api(from, cluster) || *fault == InjectedFault::StaleWatch { instance, cluster }
        })
    }

    fn can_write(&self, instance: usize) -> bool {
        let cluster = self.instances[instance].cluster;
        !self.is_active(|fault| fault.blocks_api(cluster, cluster) || *fault == InjectedFault::ReadOnlyApi { cluster })
    }

    /// Runs all months, and returns the first violation.
    fn run(&mut self) -> Result<(), Violation> {
        while let Some(Reverse((at, _, event))) = self.queue.pop() {
            self.now = at;
            if event == SimulatorEvent::CheckRecovery {
                if self.check_recovery()? {
                    break;
                }
            } else {
                self.step(event)?;
            }
        }
        Ok(())
    }

    fn step(&mut self, event: SimulatorEvent) -> Result<(), Violation> {
        match event {
            SimulatorEvent::FaultStart(incident) => self.start_fault(incident),
            SimulatorEvent::FaultEnd(incident) => self.end_fault(incident),
            SimulatorEvent::ForgeReport { incident } => self.forge_report(incident),
            SimulatorEvent::ProbeStart { instance, target, epoch } if self.instances[instance].epoch == epoch => {
                let connected = self.connect(self.instances[instance].cluster, target);
                let duration = if connected == ConnectResult::TimedOut { PROBE_TIMEOUT } else { 20 };
                let success = connected == ConnectResult::Connected;
                self.push(self.now + duration, SimulatorEvent::ProbeEnd { instance, target, success, duration, epoch });
                Ok(())
            }
            SimulatorEvent::ProbeEnd { instance, target, success, duration, epoch }
                if self.instances[instance].epoch == epoch =>
            {
                self.finish_probe(instance, target, success, duration)
            }
            SimulatorEvent::Write { instance, epoch } if self.instances[instance].epoch == epoch => {
                if self.instances[instance].write_at == Some(self.now) {
                    self.instances[instance].write_at = None;
                    self.write_report(instance);
                }
                Ok(())
            }
            SimulatorEvent::ReadObject { instance, cluster, name, version, epoch }
                if self.instances[instance].epoch == epoch =>
            {
                if !self.can_read(instance, cluster) {
                    return Ok(());
                }
                let versions = self.api_servers[cluster].get(&name);
                let stored = versions.and_then(|all| all.iter().find(|stored| stored.version == version)).cloned();
                stored.map_or(Ok(()), |stored| self.read_object(instance, cluster, stored))
            }
            SimulatorEvent::ListObjects { instance, cluster, epoch } if self.instances[instance].epoch == epoch => {
                if !self.can_read(instance, cluster) {
                    return Ok(());
                }
                let all: Vec<StoredVersion> =
                    self.api_servers[cluster].values().filter_map(|all| all.back()).cloned().collect();
                all.into_iter().try_for_each(|stored| self.read_object(instance, cluster, stored))
            }
            SimulatorEvent::Tick { instance, epoch } if self.instances[instance].epoch == epoch => {
                if self.instances[instance].tick_at != Some(self.now) {
                    return Ok(());
                }
                self.instances[instance].tick_at = None;
                let now = self.moment(instance);
                let was_frozen = self.instances[instance].tracker.is_frozen();
                let effects = self.instances[instance].tracker.tick(now);
                self.invariants.record_tick(was_frozen);
                self.apply_effects(instance, effects)
            }
            SimulatorEvent::CheckLoss { incident } => self.check_loss(incident),
            SimulatorEvent::CheckSingleFault { incident, has_recovered } => {
                let InjectedFault::EndpointDown { target } = self.plan.incidents[incident].fault else { return Ok(()) };
                let trackers: Vec<(usize, &HealthTracker)> =
                    self.running().map(|n| (n, &self.instances[n].tracker)).collect();
                self.invariants.check_single_failure(
                    target,
                    has_recovered,
                    &trackers,
                    &self.targets[target].1,
                    self.now,
                )
            }
            // The instance was stopped or restarted in the meantime.
            _ => Ok(()),
        }
    }

    fn start_fault(&mut self, incident: usize) -> Result<(), Violation> {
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
                    let before = self.invariants.votes_of(&self.instances[instance].tracker, &self.names[cluster]);
                    self.apply_object(instance, cluster, stored)?;
                    let after = self.invariants.votes_of(&self.instances[instance].tracker, &self.names[cluster]);
                    self.invariants.check_outdated_objects(cluster, &before, &after, self.now)?;
                }
            }
            InjectedFault::ForgedReports { .. } => self.push(self.now, SimulatorEvent::ForgeReport { incident }),
            _ => {}
        }
        self.schedule_probes();
        Ok(())
    }

    fn end_fault(&mut self, incident: usize) -> Result<(), Violation> {
        let fault = self.plan.incidents[incident].fault.clone();
        if let InjectedFault::Isolated { cluster } = fault {
            let Incident { from, until, .. } = self.plan.incidents[incident];
            for instance in self.running().filter(|n| self.instances[*n].cluster == cluster).collect::<Vec<_>>() {
                self.invariants.check_isolated(instance, &self.instances[instance].tracker, until - from, self.now)?;
            }
        }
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

    fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.instances.len()).filter(|n| self.instances[*n].epoch % 2 == 1)
    }

    fn restart_if_stopped(&mut self, instance: usize) {
        if self.instances[instance].epoch.is_multiple_of(2)
            && !self.is_active(|fault| *fault == InjectedFault::Crash { instance })
        {
            self.start_instance(instance);
        }
    }

    /// Schedules the probes that would change something. Others are skipped to save time.
    fn schedule_probes(&mut self) {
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

    fn finish_probe(
        &mut self,
        instance: usize,
        target: usize,
        success: bool,
        duration: Millis,
    ) -> Result<(), Violation> {
        let now = self.moment(instance);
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
        let effects = self.instances[instance].tracker.apply_probe_update(&self.targets[target].2, vote, failing, now);
        self.apply_effects(instance, effects)
    }

    /// Schedules the next write of an instance's report at the given time, or earlier if a write is scheduled
    /// already.
    fn schedule_write(&mut self, instance: usize, at: Millis) {
        let state = &mut self.instances[instance];
        let at = at.max(state.written_at + SECOND);
        if state.write_at.is_none_or(|before| at < before) {
            state.write_at = Some(at);
            let epoch = state.epoch;
            self.push(at, SimulatorEvent::Write { instance, epoch });
        }
    }

    /// Writes like `ReportWriter`: first the changed shards, then the heartbeat that names them.
    fn write_report(&mut self, instance: usize) {
        self.instances[instance].written_at = self.now;
        if !self.can_write(instance) {
            let retry = self.now + SECOND + self.below(14 * SECOND);
            return self.schedule_write(instance, retry);
        }
        let cluster = self.instances[instance].cluster;
        let loses_reports = self.is_active(|fault| *fault == InjectedFault::LostReports { cluster });
        let state = &mut self.instances[instance];
        let mut objects = Vec::new();
        for (shard, generation, votes) in state.report.begin_write() {
            let electorate = electorate_hash(&self.names);
            let content = ReportContent { incarnation: state.incarnation, generation, electorate, votes };
            state.report.finish_write(shard);
            let report = VoteReport { replica: state.replica.clone(), shard, content: Some(content) };
            objects.push((Arc::from(VoteReport::name(&state.replica, shard)), VoteObject::Report(report)));
        }
        state.sequence += 1;
        let content = HeartbeatContent {
            incarnation: state.incarnation,
            sequence: state.sequence,
            generations: state.report.generations(),
        };
        let heartbeat = Heartbeat { replica: state.replica.clone(), content: Some(content) };
        objects.push((state.replica.clone(), VoteObject::Heartbeat(heartbeat)));
        for (name, object) in objects {
            if !loses_reports || matches!(object, VoteObject::Heartbeat(_)) {
                self.store_object(cluster, name, object);
            }
        }
        let next = self.now + HEARTBEAT_INTERVAL;
        self.schedule_write(instance, next);
    }

    /// Stores a new version of an object, and sends it to all instances that can read the API server.
    fn store_object(&mut self, cluster: usize, name: Arc<str>, object: VoteObject) {
        /// Maximum number of stored versions per object. An outdated API server may return any of them.
        const MAX_VERSIONS: usize = 24;
        self.version += 1;
        let (version, at) = (self.version, self.now);
        let versions = self.api_servers[cluster].entry(name.clone()).or_default();
        versions.push_back(StoredVersion { version, at, object });
        if versions.len() > MAX_VERSIONS {
            versions.pop_front();
        }
        for instance in self.running().collect::<Vec<_>>() {
            if !self.can_read(instance, cluster) {
                continue;
            }
            let from = self.instances[instance].cluster;
            let is_slow = self.is_active(|fault| *fault == InjectedFault::SlowWatch { from, to: cluster });
            let delay = 10 + if is_slow { self.below(3 * SECOND) } else { self.below(150) };
            let at = (self.now + delay).max(self.instances[instance].next_arrival[cluster]);
            self.instances[instance].next_arrival[cluster] = at;
            let epoch = self.instances[instance].epoch;
            self.push(at, SimulatorEvent::ReadObject { instance, cluster, name: name.clone(), version, epoch });
        }
    }

    /// Applies an object. A forged one must not change the votes of other clusters.
    fn read_object(&mut self, instance: usize, cluster: usize, stored: StoredVersion) -> Result<(), Violation> {
        if !self.is_active(|fault| *fault == InjectedFault::ForgedReports { cluster }) {
            return self.apply_object(instance, cluster, stored);
        }
        let before = self.invariants.votes_of_others(&self.instances[instance].tracker, &self.names[cluster]);
        self.apply_object(instance, cluster, stored)?;
        let after = self.invariants.votes_of_others(&self.instances[instance].tracker, &self.names[cluster]);
        self.invariants.check_votes_of_others(&before, &after)
    }

    /// Applies an object without checking the votes of other clusters.
    fn apply_object(&mut self, instance: usize, cluster: usize, stored: StoredVersion) -> Result<(), Violation> {
        let now = self.moment(instance);
        let name = self.names[cluster].clone();
        let known = self.instances[instance].known.entry((cluster, stored.object.name())).or_default();
        *known = (*known).max(stored.version);
        self.invariants.record_object(instance, cluster, &stored.object, now);
        let effects = self.instances[instance].tracker.update_votes(now, |vote_counter| match stored.object {
            VoteObject::Heartbeat(heartbeat) => vote_counter.apply_heartbeat(&name, heartbeat, now),
            VoteObject::Report(report) => vote_counter.apply_report(&name, report, now),
        });
        self.apply_effects(instance, effects)
    }

    /// Writes random reports and heartbeats into a cluster, some of them in the name of its real replicas.
    fn forge_report(&mut self, incident: usize) -> Result<(), Violation> {
        let InjectedFault::ForgedReports { cluster } = self.plan.incidents[incident].fault else { return Ok(()) };
        if !self.active.contains(&incident) {
            return Ok(());
        }
        let replica: Arc<str> = match self.below(14) {
            n @ 0..3 => format!("r{n}").into(),
            n => format!("forged{n}").into(),
        };
        let mut votes = Vec::new();
        for (_, endpoint, _) in &self.targets {
            let random = self.random.draw();
            if !random.is_multiple_of(4) {
                votes.push(crate::model::votes::EndpointVote { endpoint: endpoint.clone(), up: random % 8 == 1 });
            }
        }
        votes.sort();
        let incarnation = if self.below(3) == 0 { self.below(5) } else { 7 };
        let generation = self.below(4);
        let electorate = if self.below(8) == 0 { 1 } else { electorate_hash(&self.names) };
        let content = ReportContent { incarnation, generation, electorate, votes: votes.into() };
        let content = (self.below(10) > 0).then_some(content);
        let report = VoteReport { replica: replica.clone(), shard: 0, content };
        self.store_object(cluster, VoteReport::name(&replica, 0).into(), VoteObject::Report(report));
        for _ in 0..2 {
            let content = HeartbeatContent { incarnation, sequence: self.random.draw(), generations: vec![generation] };
            let content = (self.below(10) > 0).then_some(content);
            self.store_object(
                cluster,
                replica.clone(),
                VoteObject::Heartbeat(Heartbeat { replica: replica.clone(), content }),
            );
        }
        let at = self.now + 200 + self.below(2 * SECOND);
        self.push(at, SimulatorEvent::ForgeReport { incident });
        Ok(())
    }

    /// Performs the effects of a step, and checks the rules.
    fn apply_effects(&mut self, instance: usize, effects: Effects) -> Result<(), Violation> {
        let Effects { changed, votes, rewrite_report, requested_reports, reconnected, .. } = effects;
        if reconnected.contains(&super::AddressFamily::Ipv4) {
            self.instances[instance].histories.iter_mut().for_each(ProbeHistory::reset_failure_rate);
        }
        let verdict = |target: usize| self.instances[instance].tracker.verdict(&self.targets[target].1);
        self.invariants.record_up_targets(instance, |target| verdict(target) == Some(super::HealthVerdict::Up));
        for (endpoint, vote) in &votes {
            let up = match vote {
                Vote::Up => Some(true),
                Vote::Down => Some(false),
                Vote::Abstain => None,
            };
            self.instances[instance].report.set_vote(endpoint.clone(), up);
        }
        if rewrite_report {
            self.instances[instance].report.rewrite_all();
        }
        for requested in requested_reports {
            let Some(cluster) = self.names.iter().position(|name| *name == requested) else { continue };
            let epoch = self.instances[instance].epoch;
            self.push(self.now + 100, SimulatorEvent::ListObjects { instance, cluster, epoch });
        }
        if !votes.is_empty() || rewrite_report {
            self.schedule_write(instance, self.now);
        }
        let deadline = self.instances[instance].tracker.next_deadline();
        let now = self.moment(instance);
        let omitted_endpoints = self.invariants.omits_endpoints(instance);
        for endpoint in &changed {
            let Some(target) = self.targets.iter().position(|(_, known, _)| known == endpoint) else { continue };
            let health = self.instances[instance].tracker.health(endpoint);
            let (cluster, replica) = (self.instances[instance].cluster, self.instances[instance].replica.clone());
            self.trace(|| {
                format!("replica {replica} of c{cluster}: {:?} of {} is {health:?}", endpoint.host, endpoint.cluster)
            });
            self.verdicts.push((self.now, instance, target, health));
            let Simulation { invariants, instances, .. } = self;
            invariants.check_change(instance, target, &instances[instance].tracker, endpoint, self.now, now)?;
        }
        // Answers only change if an endpoint is or was Down. The order of answers is tested elsewhere.
        if !changed.is_empty() && (omitted_endpoints || self.invariants.omits_endpoints(instance)) {
            let state = &mut self.instances[instance];
            let answer = state.dns.answer(&state.tracker);
            self.invariants.check_answer(&answer, &self.instances[instance].tracker)?;
        }
        self.invariants.check_counted_voters(instance, &self.instances[instance].tracker, now)?;
        if let Some(at) = deadline {
            let offset = self.instances[instance].offset;
            let at = (at.0.as_millis() as u64).saturating_sub(offset).max(self.now + 1);
            let state = &mut self.instances[instance];
            if state.tick_at.is_none_or(|before| at < before || before <= self.now) {
                state.tick_at = Some(at);
                let epoch = state.epoch;
                self.push(at, SimulatorEvent::Tick { instance, epoch });
            }
        }
        Ok(())
    }
}

/// Result of a connection attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConnectResult {
    Connected,
    Refused,
    /// The target did not respond within the timeout.
    TimedOut,
}
