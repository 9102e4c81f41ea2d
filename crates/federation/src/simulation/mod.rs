//! Simulation of a federation with random users and faults. It checks the ten safety rules, and those for placement and
//! rollouts, after every write.
//!
//! Two instances run the production [`Controller`]. The simulation provides the API servers, the network, the users,
//! the clusters' own controllers and the time. Each run has three phases:
//!
//! 1. Users and faults act for [`ACTIVE_TIME`].
//! 2. All faults end. After [`SETTLING_TIME`], the members must have what the users want.
//! 3. For [`SILENT_TIME`], the controller must write nothing.
//!
//! The seed determines the whole run. A violation prints the seed and the last events. To print all events of a run:
//! `SIGNPOST_SEED=1 cargo test -p signpost-federation all_events -- --ignored --nocapture`.

mod actors;
mod api_server;
mod convergence;
mod data;
mod faults;
mod instance;
mod placement;
mod requests;
mod rules;
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use api_server::{ApiServer, Backup};
use faults::{Fault, FederationPlan};
use instance::Instance;
use jiff::{SignedDuration, Timestamp};
use rules::{Rule, Rules, Violation, violation};

use crate::kind::Resource;
use crate::model::{ClusterName, Kind, ObjectRef};
use crate::request::{ApiCall, Failure, Response, Target};

/// Simulated time in milliseconds since the start.
type Millis = u64;

const SECOND: Millis = 1_000;
const MINUTE: Millis = 60 * SECOND;
/// Time in which users change objects and faults occur.
const ACTIVE_TIME: Millis = 30 * MINUTE;
/// Time until the members must agree with the federation API. It includes the longest delays of the controller: ten
/// minutes after rejected requests, and five minutes for unavailable clusters.
const SETTLING_TIME: Millis = 30 * MINUTE;
const SILENT_TIME: Millis = 60 * MINUTE;
/// Time until a change by a user must reach the members that work.
const PROGRESS_TIME: Millis = 60 * SECOND;
/// Time until a deletion must be complete, although a cluster is dead.
const DELETION_TIME: Millis = 12 * MINUTE;
/// Time between two renewals of a Lease in the federation API.
const LEASE_RENEWAL: Millis = 5 * SECOND;
/// Namespace of the controller.
const NAMESPACE: &str = "signpost";
/// Finalizer of another controller in the members.
const OTHER_FINALIZER: &str = "service.kubernetes.io/load-balancer-cleanup";
/// Custom resource that only configures something. Some members lack its definition.
const WIDGET: Kind = Kind::Other(&Resource {
    api_version: "example.signpost.dev/v1",
    name: "Widget",
    plural: "widgets",
    is_namespaced: true,
    has_status: true,
});
/// Custom resource of an unknown kind, whose operator keeps a volume for it.
const DATABASE: Kind = Kind::Other(&Resource {
    api_version: "example.com/v1",
    name: "Database",
    plural: "databases",
    is_namespaced: true,
    has_status: true,
});
/// Prefix that the admission control of some members adds to each image.
const MIRROR: &str = "mirror/";
/// Tag of an image whose pods never become ready.
const BROKEN: &str = "broken";
/// Maximum number of steps of a run. Only a controller that repeats itself causes more.
const MAX_STEPS: u64 = 100_000;

/// Scheduled step. Those of an instance are valid until it stops, which increments its epoch.
#[derive(Debug)]
enum Step {
    FaultStart(usize),
    FaultEnd(usize),
    /// A user of the federation changes something.
    UserAction,
    /// A user of a member changes something.
    LocalAction,
    /// The controllers of a member process an object.
    Reconcile {
        server: usize,
        key: ObjectRef,
    },
    /// Somebody in a member restores the value of a field.
    RestoreField {
        server: usize,
        key: ObjectRef,
    },
    /// The namespace controller removes the finalizer `orphan`.
    RemoveOrphanFinalizers {
        namespace: Arc<str>,
    },
    /// An operator reads why the controller has stopped, and confirms it.
    ConfirmRestore,
    /// The instances decide whether a cluster is dead.
    Vote {
        cluster: usize,
    },
    ElectLeader,
    /// An instance lists the objects of one kind. `stream` counts the connections.
    List {
        instance: usize,
        server: usize,
        stream: u64,
        kind: Kind,
    },
    /// An instance receives the changes of one kind up to a position.
    Watch {
        instance: usize,
        server: usize,
        stream: u64,
        kind: Kind,
        position: usize,
    },
    /// An instance notices whether it can reach a member, and whether the majority considers it dead.
    Probe {
        instance: usize,
        epoch: u64,
        server: usize,
    },
    /// A request arrives at the API server.
    Arrive(Box<Flight>),
    Answer(Box<Flight>, Result<Response, Failure>),
    /// An instance continues at a time that its controller has named.
    Wake {
        instance: usize,
    },
    /// A change by a user must have reached the members that work.
    CheckProgress {
        key: ObjectRef,
        since: Millis,
    },
    CheckDeletion {
        key: ObjectRef,
        uid: Arc<str>,
        since: Millis,
    },
}

/// Request of an instance.
#[derive(Debug)]
struct Flight {
    instance: usize,
    epoch: u64,
    server: usize,
    key: ObjectRef,
    request: ApiCall,
    sent: Millis,
}

struct Simulation {
    plan: FederationPlan,
    random: Random,
    now: Millis,
    /// Steps by time and order.
    steps: BTreeMap<(Millis, u64), Step>,
    scheduled: u64,
    /// The federation API and the members.
    servers: Vec<ApiServer>,
    targets: Vec<Target>,
    /// Number of changes that were announced to watches, by server.
    published: Vec<usize>,
    instances: Vec<Instance>,
    /// Instance that holds the Lease.
    leader: usize,
    /// Indexes of the current faults.
    active: BTreeSet<usize>,
    /// True if the majority considers a member dead, and the time of this verdict, by server.
    verdicts: Vec<(bool, Millis)>,
    backup: Backup,
    /// Number of times that the Leases were renewed.
    renewed: u64,
    /// Time of the last change by a user of the federation.
    changed: BTreeMap<ObjectRef, Millis>,
    /// Fields that somebody in a member restores after each change.
    held: BTreeSet<(usize, ObjectRef)>,
    rules: Rules,
    history: placement::History,
    data: data::DataHistory,
    /// Last events.
    trace: VecDeque<String>,
    /// Maximum length of `trace`; 0 if nobody reads it.
    trace_length: usize,
}

impl Simulation {
    fn new(plan: FederationPlan, trace_length: usize) -> Simulation {
        let clusters = plan.capacities.len();
        let names = (1..=clusters).map(|n| ClusterName::from(format!("c{n}")));
        let mut simulation = Simulation {
            random: Random(plan.seed),
            now: 0,
            steps: BTreeMap::new(),
            scheduled: 0,
            servers: (0..=clusters).map(|number| ApiServer::new(number, plan.mirror == Some(number))).collect(),
            targets: std::iter::once(Target::Federation).chain(names.map(Target::Member)).collect(),
            published: vec![0; clusters + 1],
            instances: (0..2).map(|_| Instance::new(clusters + 1)).collect(),
            leader: 0,
            active: BTreeSet::new(),
            verdicts: vec![(false, 0); clusters + 1],
            backup: Backup::default(),
            renewed: 0,
            changed: BTreeMap::new(),
            held: BTreeSet::new(),
            rules: Rules::new(),
            history: placement::History::default(),
            data: data::DataHistory::default(),
            trace: VecDeque::new(),
            trace_length,
            plan,
        };
        for n in 0..simulation.plan.incidents.len() {
            let incident = &simulation.plan.incidents[n];
            let from = incident.from;
            let until = incident.until;
            simulation.push(from, Step::FaultStart(n));
            simulation.push(until, Step::FaultEnd(n));
        }
        simulation.install_local_database();
        simulation.push(0, Step::UserAction);
        simulation.push(MINUTE, Step::LocalAction);
        simulation.push(0, Step::ElectLeader);
        for instance in 0..simulation.instances.len() {
            simulation.start_instance(instance);
        }
        simulation
    }

    /// Runs all phases.
    fn run(&mut self) -> Result<(), Violation> {
        self.run_until(ACTIVE_TIME + SETTLING_TIME)?;
        self.check_convergence()?;
        self.rules.is_silent = true;
        self.run_until(ACTIVE_TIME + SETTLING_TIME + SILENT_TIME)
    }

    fn run_until(&mut self, end: Millis) -> Result<(), Violation> {
        while let Some(entry) = self.steps.first_entry()
            && entry.key().0 <= end
        {
            let ((at, _), step) = entry.remove_entry();
            self.now = at;
            if self.scheduled > MAX_STEPS {
                return violation(Rule::SteadyIsSilent, "endless activity");
            }
            // The instances renew Leases, which changes the revision of the federation API.
            self.servers[0].revision += at / LEASE_RENEWAL - self.renewed;
            self.renewed = at / LEASE_RENEWAL;
            self.step(step)?;
            self.publish();
        }
        self.now = end;
        Ok(())
    }

    fn step(&mut self, step: Step) -> Result<(), Violation> {
        match step {
            Step::FaultStart(n) => self.start_fault(n),
            Step::FaultEnd(n) => self.end_fault(n),
            Step::UserAction => self.act_as_user(),
            Step::LocalAction => self.act_as_local_user(),
            Step::Reconcile { server, key } => {
                let capacity = self.plan.capacity(server);
                self.servers[server].reconcile(&key, capacity);
            }
            Step::RestoreField { server, key } => self.restore_field(server, &key),
            Step::RemoveOrphanFinalizers { namespace } => self.remove_orphan_finalizers(&namespace),
            Step::ConfirmRestore => self.confirm_restore(),
            Step::Vote { cluster } => {
                let is_dead = self.is_active(|fault| *fault == Fault::MemberDown { cluster });
                if self.verdicts[cluster].0 != is_dead {
                    self.verdicts[cluster] = (is_dead, self.now);
                    self.probe_soon(cluster);
                }
            }
            Step::ElectLeader => return self.elect_leader(),
            Step::List { instance, server, stream, kind } => return self.list(instance, server, stream, kind),
            Step::Watch { instance, server, stream, kind, position } => {
                return self.watch(instance, server, stream, kind, position);
            }
            Step::Probe { instance, epoch, server } => return self.probe(instance, epoch, server),
            Step::Arrive(flight) => return self.arrive(flight),
            Step::Answer(flight, result) => return self.answer(&flight, result),
            Step::Wake { instance } if self.instances[instance].wake_at == Some(self.now) => {
                self.instances[instance].wake_at = None;
                return self.send_requests(instance);
            }
            Step::Wake { .. } => {}
            Step::CheckProgress { key, since } => return self.check_progress(&key, since),
            Step::CheckDeletion { key, uid, since } => return self.check_deletion(&key, &uid, since),
        }
        Ok(())
    }

    fn push(&mut self, at: Millis, step: Step) {
        self.scheduled += 1;
        self.steps.insert((at.max(self.now), self.scheduled), step);
    }

    /// Schedules a step after a random delay.
    fn push_within(&mut self, from: Millis, until: Millis, step: Step) {
        let at = self.now + self.random.between(from, until);
        self.push(at, step);
    }

    fn timestamp(&self) -> Timestamp {
        let start = Timestamp::from_second(1_800_000_000).expect("the time is valid");
        start + SignedDuration::from_millis(self.now as i64)
    }

    /// Announces new changes of all API servers to those who watch them.
    fn publish(&mut self) {
        for server in 0..self.servers.len() {
            while let Some(change) = self.servers[server].changes.get(self.published[server]) {
                let key = change.key.clone();
                let after = change.after.clone();
                self.published[server] += 1;
                let position = self.published[server];
                self.trace(|simulation| {
                    let change = &simulation.servers[server].changes[position - 1];
                    format!("server {server}: {key} is now {}", change.summary())
                });
                for instance in 0..self.instances.len() {
                    self.announce(instance, server, key.kind, position);
                }
                self.record_for_placement(server, position - 1);
                self.record_for_data(server, &key);
                if server == 0 {
                    if let Some(object) = after.as_ref().and_then(|after| after.federated.as_ref())
                        && self.rules.record_federated(object)
                    {
                        let uid = object.uid.clone();
                        self.push(self.now + DELETION_TIME, Step::CheckDeletion { key, uid, since: self.now });
                    }
                } else if let Some(after) = after {
                    if after.needs_reconciliation() {
                        self.push_within(SECOND, 20 * SECOND, Step::Reconcile { server, key: key.clone() });
                    }
                    if self.held.contains(&(server, key.clone())) {
                        self.push_within(SECOND, 5 * SECOND, Step::RestoreField { server, key });
                    }
                }
            }
        }
    }

    fn is_active(&self, matches: impl Fn(&Fault) -> bool) -> bool {
        self.active.iter().any(|n| matches(&self.plan.incidents[*n].fault))
    }

    fn trace(&mut self, line: impl FnOnce(&Simulation) -> String) {
        if self.trace_length > 0 {
            let line = format!("{:>9.3} s  {}", self.now as f64 / 1_000.0, line(self));
            if self.trace.len() == self.trace_length {
                self.trace.pop_front();
            }
            self.trace.push_back(line);
        }
    }
}

/// Random numbers of a run (SplitMix64).
#[derive(Debug)]
struct Random(u64);

impl Random {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut bits = self.0;
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (bits ^ (bits >> 31)) % limit
    }

    fn between(&mut self, from: u64, until: u64) -> u64 {
        from + self.below(until - from)
    }

    fn percent(&mut self, probability: u64) -> bool {
        self.below(100) < probability
    }

    fn choose<T: Copy>(&mut self, options: &[T]) -> T {
        options[self.below(options.len() as u64) as usize]
    }
}
