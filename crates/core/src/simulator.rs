//! Simulator of federations with random faults. It checks the rules of [`invariants`] after every step of
//! every instance.
//!
//! Each instance drives a [`Control`](crate::control::Control), as the server does. The simulator only provides the
//! state of the endpoints, the network, the API servers and the time.
//!
//! In each simulated month, a few faults occur at about the same time. When all instances have recovered, the
//! simulator skips the rest of the month, because nothing would happen in it.
//!
//! `cargo test --release -p signpost-core --lib simulator -- --ignored --nocapture` simulates 10,000 cluster-years.
//! `SIGNPOST_SEED` sets the first seed.

mod api_servers;
mod defects;
mod dns;
mod failover;
mod faults;
mod incidents;
mod instance;
mod invariants;
mod losses;
mod probes;
mod scenarios;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::net::{IpAddr, Ipv4Addr};
use std::num::{NonZeroU8, NonZeroU16};
use std::sync::Arc;

use api_servers::{StoredVersion, VoteObject};
use faults::{Incident, InjectedFault};
use instance::{InstanceSettings, SimulatedInstance};
use invariants::{Invariants, Violation};

use crate::control::Event;
use crate::health::defects::{Defect, with_defect};
use crate::health::{Health, HealthTracker, Probe, ProbeResult, ProbeThresholds, ReportLimits};
use crate::model::Label;
use crate::model::votes::{EndpointHost, ProbedEndpoint};
use crate::random::Random;

/// Simulated time in milliseconds since the start.
type Millis = u64;

const SECOND: Millis = 1_000;
const MINUTE: Millis = 60 * SECOND;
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
    settings: InstanceSettings,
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
        result: ProbeResult,
        start: Millis,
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
    /// False if changes of health do not follow from the votes that an instance has received: it decides alone, or
    /// continues with the verdicts of its predecessor.
    checks_changes: bool,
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
                instances.push(SimulatedInstance::new(&plan, cluster, format!("r{n}").into(), offset, 0));
            }
        }
        let mut simulation = Simulation {
            invariants: Invariants::new(&plan, instances.len()),
            checks_changes: !plan.settings.decides_alone,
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

    /// Starts the next month if all instances have recovered. Returns true after the last month.
    fn check_recovery(&mut self) -> Result<bool, Violation> {
        if self.now >= self.quiet_from + MIN_QUIET_TIME {
            let trackers: Vec<&HealthTracker> = self.running().map(|n| self.instances[n].tracker()).collect();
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
                self.start_probe(instance, target);
                Ok(())
            }
            SimulatorEvent::ProbeEnd { instance, target, result, start, epoch }
                if self.instances[instance].epoch == epoch =>
            {
                self.finish_probe(instance, target, result, start)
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
                let was_frozen = self.instances[instance].tracker().is_frozen();
                self.invariants.record_tick(was_frozen);
                self.handle(instance, Event::Timeout)
            }
            SimulatorEvent::CheckLoss { incident } => self.check_loss(incident),
            SimulatorEvent::CheckSingleFault { incident, has_recovered } => {
                let InjectedFault::EndpointDown { target } = self.plan.incidents[incident].fault else { return Ok(()) };
                let trackers: Vec<(usize, &HealthTracker)> =
                    self.running().map(|n| (n, self.instances[n].tracker())).collect();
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
}
