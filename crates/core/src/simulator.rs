//! Simulator of federations with random faults. It checks the rules of [`invariants`] after every step of
//! every instance.
//!
//! Each instance drives a [`Control`](crate::control::Control), as the server does. The simulator only provides the
//! state of the addresses, the network, the API servers and the time.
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

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::net::{IpAddr, Ipv4Addr};
use std::num::{NonZeroU8, NonZeroU16};

use faults::{Incident, InjectedFault};
use instance::{InstanceSettings, SimulatedInstance};
use invariants::Violation;

use crate::defects::{Defect, with_defect};
use crate::health::{Probe, ProbeResult};
use crate::model::health::{BalancerHost, ProbedAddress};
use crate::model::{Health, Label};
use crate::random::Random;
use crate::settings::ProbeThresholds;

/// Simulated time in milliseconds since the start.
type Millis = u64;

const SECOND: Millis = 1_000;
const MINUTE: Millis = 60 * SECOND;
/// Time from the start, or from the end of the last fault, after which all addresses must be up in all instances. It
/// includes the probes that reset the failure rate, and the hold time.
const RECOVERY_TIME: Millis = 40 * SECOND;
const THRESHOLDS: ProbeThresholds =
    ProbeThresholds { fall: NonZeroU8::new(3).unwrap(), rise: NonZeroU8::new(2).unwrap() };
/// Port of the service whose answers are checked.
const SERVICE_PORT: NonZeroU16 = NonZeroU16::new(80).unwrap();
/// Port of the other addresses.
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
    /// Number of addresses of the service in each cluster.
    addresses: usize,
    /// Number of addresses of other services in each cluster.
    others: usize,
    /// Number of additional addresses in the first cluster.
    additional: usize,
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
    /// An instance receives the next ballot from its watch of a cluster.
    ReadBallot {
        instance: usize,
        cluster: usize,
        epoch: u64,
    },
    Tick {
        instance: usize,
        epoch: u64,
    },
    ForgeBallot {
        incident: usize,
    },
    /// Checks that all other clusters have detected a loss, see [`InjectedFault::detection_time`].
    CheckLoss {
        incident: usize,
    },
    /// Checks that a target has this health in all instances.
    CheckHealth(usize, Health),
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
    /// Owning cluster, address and probe of each target.
    targets: Vec<(usize, ProbedAddress, Probe)>,
    instances: Vec<SimulatedInstance>,
    /// Indexes of the incidents that are in progress.
    active: Vec<usize>,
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
            let name = names[cluster].clone();
            let host = BalancerHost::Ip(address);
            let probed = ProbedAddress { cluster: name, host, port, service: None };
            targets.push((cluster, probed, Probe { address, port, spec: None }));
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
            active: Vec::new(),
            now: 0,
            queue: BinaryHeap::new(),
            sequence: 0,
            trace: VecDeque::new(),
            verdicts: Vec::new(),
            random,
            names,
            targets,
            instances,
            plan,
        };
        (0..simulation.instances.len()).for_each(|instance| simulation.start_instance(instance));
        simulation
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
        self.run_for(RECOVERY_TIME)?;
        for month in 0..self.plan.months {
            let duration = self.schedule_incidents(month);
            self.run_for(duration + RECOVERY_TIME)?;
            (0..self.targets.len()).try_for_each(|target| self.check_everywhere(target, Health::Up))?;
        }
        Ok(())
    }

    fn run_for(&mut self, duration: Millis) -> Result<(), Violation> {
        let end = self.now + duration;
        while self.queue.peek().is_some_and(|Reverse((at, ..))| *at <= end)
            && let Some(Reverse((at, _, event))) = self.queue.pop()
        {
            self.now = at;
            self.step(event)?;
        }
        self.now = end;
        Ok(())
    }

    fn step(&mut self, event: SimulatorEvent) -> Result<(), Violation> {
        let is_current = |instance: usize, epoch| self.instances[instance].epoch == epoch;
        match event {
            SimulatorEvent::FaultStart(incident) => self.start_fault(incident),
            SimulatorEvent::FaultEnd(incident) => self.end_fault(incident),
            SimulatorEvent::ForgeBallot { incident } => self.forge_ballot(incident),
            SimulatorEvent::ProbeStart { instance, target, epoch } if is_current(instance, epoch) => {
                self.start_probe(instance, target)
            }
            SimulatorEvent::ProbeEnd { instance, target, result, start, epoch } if is_current(instance, epoch) => {
                self.finish_probe(instance, target, result, start)?
            }
            SimulatorEvent::ReadBallot { instance, cluster, epoch } if is_current(instance, epoch) => {
                self.read_ballot(instance, cluster)?
            }
            SimulatorEvent::Tick { instance, epoch } if is_current(instance, epoch) => self.catch_up(instance)?,
            SimulatorEvent::CheckLoss { incident } => self.check_loss(incident)?,
            SimulatorEvent::CheckHealth(target, health) => self.check_everywhere(target, health)?,
            // The instance was stopped or restarted in the meantime.
            _ => {}
        }
        Ok(())
    }
}
