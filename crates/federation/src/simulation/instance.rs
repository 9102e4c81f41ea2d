//! Instances of the controller: their watches, requests and leader election.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;

use super::api_server::{Change, StoredObject};
use super::{
    DATABASE, Fault, Flight, MINUTE, Millis, NAMESPACE, Rule, SECOND, Simulation, Step, Violation, WIDGET, violation,
};
use crate::controller::{CONFIRMATION_ANNOTATION, Controller, Observation, Settings};
use crate::model::{ClusterLabels, Kind, ObjectRef, Revision};
use crate::request::{ApiCall, Failure, FailureReason, MemberRequest, Refusal, Response, Target};

/// Maximum number of requests that an instance sends to one API server at the same time.
const MAX_IN_FLIGHT: usize = 4;
/// Time after which an instance gives up a request.
const REQUEST_TIMEOUT: Millis = 30 * SECOND;
/// Time until another instance becomes the leader after a crash.
const LEASE_DURATION: Millis = 15 * SECOND;

/// Process with a controller.
pub struct Instance {
    pub controller: Controller,
    /// Number of starts and stops. The instance runs if it is odd.
    pub epoch: u64,
    pub is_leader: bool,
    pub wake_at: Option<Millis>,
    connections: Vec<Connection>,
}

/// Watches of one API server.
#[derive(Debug, Clone, Default)]
struct Connection {
    is_open: bool,
    /// Number of the connection. Steps of earlier ones are ignored.
    stream: u64,
    /// Position in the changes of the API server, by kind, after the objects of this kind were listed.
    seen: BTreeMap<Kind, usize>,
    /// Kinds for which a list was started.
    started: BTreeSet<Kind>,
    in_flight: usize,
}

impl Instance {
    pub fn new(servers: usize) -> Instance {
        let controller = Controller::new(settings());
        let connections = vec![Connection::default(); servers];
        Instance { controller, epoch: 0, is_leader: false, wake_at: None, connections }
    }

    pub fn is_running(&self) -> bool {
        self.epoch % 2 == 1
    }

    /// Reports whether the instance has listed all objects of the federation API since its last connection.
    pub fn knows_federation(&self) -> bool {
        self.connections[0].seen.len() == all_kinds().len()
    }

    /// Reports whether the instance can know the objects of this kind in a member.
    pub fn watches(&self, server: usize, kind: Kind) -> bool {
        Kind::ALWAYS_WATCHED.contains(&kind) || self.connections[server].seen.contains_key(&kind)
    }
}

fn all_kinds() -> BTreeSet<Kind> {
    Kind::KNOWN.into_iter().chain([WIDGET, DATABASE]).collect()
}

fn settings() -> Settings {
    Settings {
        federation: "test".to_owned(),
        zone: "example.org".to_owned(),
        namespace: NAMESPACE.to_owned(),
        secret_namespace: NAMESPACE.to_owned(),
        dead_after: Duration::from_secs(300),
    }
}

impl Simulation {
    pub(super) fn start_instance(&mut self, number: usize) {
        let now = self.timestamp();
        let members = self.targets.iter().filter_map(|target| match target {
            Target::Federation => None,
            Target::Member(name) => Some((name.clone(), ClusterLabels::new())),
        });
        let instance = &mut self.instances[number];
        instance.epoch += 1;
        instance.controller = Controller::new(settings());
        instance.controller.set_clusters(now, members.collect());
        instance.controller.handle(now, Observation::KindsDiscovered(all_kinds()));
        self.update_connections();
        (1..self.servers.len()).for_each(|cluster| self.probe_soon(cluster));
    }

    pub(super) fn stop_instance(&mut self, number: usize) {
        if self.instances[number].is_running() {
            let instance = &mut self.instances[number];
            instance.epoch += 1;
            (instance.is_leader, instance.wake_at) = (false, None);
            for connection in &mut instance.connections {
                *connection = Connection { stream: connection.stream + 1, ..Connection::default() };
            }
            self.push(self.now + LEASE_DURATION, Step::ElectLeader);
        }
    }

    /// Gives the Lease to an instance that runs. A deposed leader notices it when its fault ends.
    pub(super) fn elect_leader(&mut self) -> Result<(), Violation> {
        let is_deposed = self.is_active(|fault| *fault == Fault::Deposed);
        let other = 1 - self.leader;
        if !self.instances[self.leader].is_running() {
            if !self.instances[other].is_running() {
                self.push(self.now + LEASE_DURATION, Step::ElectLeader);
                return Ok(());
            }
            self.leader = other;
        }
        for number in 0..self.instances.len() {
            let is_leader = number == self.leader || (is_deposed && self.instances[number].is_leader);
            if self.instances[number].is_leader != is_leader {
                self.trace(|_| format!("instance {number}: leader {is_leader}"));
            }
            self.instances[number].is_leader = is_leader;
            self.instances[number].controller.set_leader(is_leader);
            self.send_requests(number)?;
        }
        Ok(())
    }

    /// Reports whether a fault prevents an instance from reaching an API server.
    fn is_blocked(&self, instance: usize, server: usize) -> bool {
        self.is_active(|fault| match fault {
            Fault::FederationDown => server == 0,
            Fault::MemberDown { cluster } => *cluster == server,
            Fault::MemberCutOff { instance: cut_off, cluster } => (*cut_off, *cluster) == (instance, server),
            _ => false,
        })
    }

    /// Ends and starts watches after a change of the network or of an instance.
    pub(super) fn update_connections(&mut self) {
        for instance in 0..self.instances.len() {
            for server in 0..self.servers.len() {
                let is_open = self.instances[instance].is_running() && !self.is_blocked(instance, server);
                if is_open == self.instances[instance].connections[server].is_open {
                    continue;
                }
                self.disconnect(instance, server);
                self.instances[instance].connections[server].is_open = is_open;
                if server > 0 {
                    self.probe_soon(server);
                }
            }
        }
    }

    /// Ends the watches of an API server. If it can be reached, the instance lists all objects again.
    pub(super) fn disconnect(&mut self, instance: usize, server: usize) {
        let is_open = self.instances[instance].is_running() && !self.is_blocked(instance, server);
        let connection = &mut self.instances[instance].connections[server];
        connection.stream += 1;
        connection.seen.clear();
        connection.started.clear();
        if is_open {
            self.start_lists(instance, server);
        }
    }

    /// Starts a list for each kind that the instance needs from an API server and does not watch yet.
    fn start_lists(&mut self, instance: usize, server: usize) {
        let Instance { controller, connections, .. } = &mut self.instances[instance];
        let Connection { started, stream, .. } = &mut connections[server];
        if server > 0 && started.len() == controller.watched_kinds().len() {
            return;
        }
        let wanted = if server == 0 { all_kinds() } else { controller.watched_kinds().clone() };
        let new: Vec<Kind> = wanted.into_iter().filter(|kind| started.insert(*kind)).collect();
        let stream: u64 = *stream;
        for kind in new {
            self.push_within(0, 10 * SECOND, Step::List { instance, server, stream, kind });
        }
    }

    pub(super) fn list(&mut self, instance: usize, server: usize, stream: u64, kind: Kind) -> Result<(), Violation> {
        let source = &self.servers[server];
        let connection = &mut self.instances[instance].connections[server];
        if connection.stream != stream {
            return Ok(());
        }
        connection.seen.insert(kind, source.changes.len());
        let stored = source.objects.iter().filter(|(key, _)| key.kind == kind).map(|(_, stored)| stored);
        let event = match &self.targets[server] {
            Target::Federation => Observation::FederatedListed {
                kind,
                revision: source.revision,
                objects: stored.filter_map(|stored| stored.federated.clone()).collect(),
            },
            Target::Member(cluster) if kind == WIDGET && self.plan.without_widgets == Some(server) => {
                Observation::MemberRefused { cluster: cluster.clone(), kind, refusal: Refusal::UnknownKind }
            }
            Target::Member(cluster) => Observation::MemberListed {
                cluster: cluster.clone(),
                kind,
                objects: stored
                    .filter(|stored| stored.is_marked())
                    .filter_map(|stored| stored.member.clone())
                    .collect(),
            },
        };
        let now = self.timestamp();
        self.trace(|_| format!("instance {instance}: lists {} of server {server}", kind.plural()));
        self.instances[instance].controller.handle(now, event);
        if server == 0 {
            self.read_own_objects(instance, kind);
        }
        self.send_requests(instance)
    }

    /// Schedules the delivery of a change to an instance.
    pub(super) fn announce(&mut self, instance: usize, server: usize, kind: Kind, position: usize) {
        let connection = &self.instances[instance].connections[server];
        if connection.is_open {
            let stream = connection.stream;
            let delay = self.latency(instance, server);
            self.push(self.now + delay, Step::Watch { instance, server, stream, kind, position });
        }
    }

    /// Delivers all changes of a kind up to a position.
    pub(super) fn watch(
        &mut self,
        instance: usize,
        server: usize,
        stream: u64,
        kind: Kind,
        position: usize,
    ) -> Result<(), Violation> {
        let now = self.timestamp();
        let state = &mut self.instances[instance];
        let connection = &mut state.connections[server];
        let Some(seen) = connection.seen.get_mut(&kind).filter(|seen| connection.stream == stream && **seen < position)
        else {
            return Ok(());
        };
        let changes = &self.servers[server].changes[*seen..position];
        *seen = position;
        let mut has_own_objects = false;
        for change in changes.iter().filter(|change| change.key.kind == kind) {
            has_own_objects |= *change.key.namespace == *NAMESPACE || *change.key.name == *NAMESPACE;
            if let Some(event) = watch_event(&self.targets[server], change) {
                state.controller.handle(now, event);
            }
        }
        if server == 0 && has_own_objects {
            self.read_own_objects(instance, kind);
        }
        self.send_requests(instance)
    }

    /// Returns the revision that an operator has confirmed after a restore, or 0.
    pub(super) fn confirmed_revision(&self) -> Revision {
        let own = self.servers[0].get(&ObjectRef::new(Kind::Namespace, "", NAMESPACE));
        let annotation = own.map(|own| &own.value["metadata"]["annotations"][CONFIRMATION_ANNOTATION]);
        annotation.and_then(|text| text.as_str()?.parse().ok()).unwrap_or_default()
    }

    /// Passes the controller's own objects in the federation API to an instance.
    fn read_own_objects(&mut self, instance: usize, kind: Kind) {
        let event = match kind {
            Kind::ConfigMap => {
                let records = self.servers[0]
                    .objects
                    .iter()
                    .filter(|(key, _)| key.kind == Kind::ConfigMap && *key.namespace == *NAMESPACE);
                Observation::RecordsListed(records.map(|(_, stored)| Value::clone(&stored.value)).collect())
            }
            Kind::Namespace => Observation::RestoreConfirmed(self.confirmed_revision()),
            _ => return,
        };
        let now = self.timestamp();
        self.instances[instance].controller.handle(now, event);
    }

    /// Lets all instances notice the state of a member soon.
    pub(super) fn probe_soon(&mut self, server: usize) {
        for instance in 0..self.instances.len() {
            let epoch = self.instances[instance].epoch;
            self.push_within(SECOND, 15 * SECOND, Step::Probe { instance, epoch, server });
        }
    }

    pub(super) fn probe(&mut self, instance: usize, epoch: u64, server: usize) -> Result<(), Violation> {
        let Target::Member(cluster) = self.targets[server].clone() else { return Ok(()) };
        if self.instances[instance].epoch != epoch || !self.instances[instance].is_running() {
            return Ok(());
        }
        let is_reachable = !self.is_blocked(instance, server);
        let is_dead = self.verdicts[server].0;
        let now = self.timestamp();
        self.trace(|_| format!("instance {instance}: {cluster} is reachable: {is_reachable}, dead: {is_dead}"));
        let controller = &mut self.instances[instance].controller;
        controller.handle(now, Observation::MemberReachable { cluster: cluster.clone(), is_reachable });
        controller.handle(now, Observation::MemberDead { cluster, is_dead });
        self.send_requests(instance)
    }

    /// Returns the random time that a message between an instance and an API server takes.
    fn latency(&mut self, instance: usize, server: usize) -> Millis {
        if instance != self.leader && self.instances[instance].is_leader {
            return self.random.below(MINUTE);
        }
        match self.is_active(|fault| *fault == Fault::MemberSlow { cluster: server }) {
            true => self.random.between(SECOND, 20 * SECOND),
            false => self.random.between(2, 100),
        }
    }

    /// Sends all requests that the controller of an instance returns.
    pub(super) fn send_requests(&mut self, instance: usize) -> Result<(), Violation> {
        let now = self.timestamp();
        let mut wake_at: Option<Millis> = None;
        for server in 0..self.servers.len() {
            let target = self.targets[server].clone();
            if server > 0 && self.instances[instance].connections[server].is_open {
                self.start_lists(instance, server);
            }
            let mut attempts = 0;
            while self.instances[instance].connections[server].in_flight < MAX_IN_FLIGHT {
                let state = &mut self.instances[instance];
                let Some((key, request)) = state.controller.next_request(now, &target) else {
                    // The controller may have more objects to examine. A defect can make it return nothing forever.
                    attempts += 1;
                    if attempts < 10 && state.controller.next_deadline(&target) == Some(Timestamp::MIN) {
                        continue;
                    }
                    break;
                };
                state.connections[server].in_flight += 1;
                self.trace(|_| format!("instance {instance}: to server {server}, {key}: {}", summary(&request)));
                self.check_sent(instance, server, &key, &request)?;
                let epoch = self.instances[instance].epoch;
                let flight = Flight { instance, epoch, server, key, request, sent: self.now };
                let at = self.now + self.latency(instance, server);
                self.push(at, Step::Arrive(Box::new(flight)));
            }
            if let Some(deadline) = self.instances[instance].controller.next_deadline(&target)
                && deadline > now
            {
                let at = self.now + (deadline.as_millisecond() - now.as_millisecond()) as Millis + 1;
                wake_at = Some(wake_at.map_or(at, |earlier| earlier.min(at)));
            }
        }
        let state = &mut self.instances[instance];
        state.controller.take_events();
        if let Some(at) = wake_at
            && state.wake_at.is_none_or(|earlier| at < earlier)
        {
            state.wake_at = Some(at);
            self.push(at, Step::Wake { instance });
        }
        Ok(())
    }

    /// Executes a request that has reached its API server, and checks its effect.
    pub(super) fn arrive(&mut self, flight: Box<Flight>) -> Result<(), Violation> {
        let Flight { instance, server, ref key, ref request, sent, .. } = *flight;
        let unreachable = || Err(Failure::Unreachable("timeout".to_owned()));
        if self.is_blocked(instance, server) {
            self.push(sent + REQUEST_TIMEOUT, Step::Answer(flight, unreachable()));
            return Ok(());
        }
        let is_creation = matches!(request, ApiCall::Member(MemberRequest::Create { .. }));
        let result = if is_creation && self.is_active(|fault| *fault == Fault::MemberFull { cluster: server }) {
            Err(Failure::Rejected { reason: FailureReason::QuotaExceeded, message: "exceeded quota".to_owned() })
        } else {
            let before = self.servers[server].get(key).cloned();
            let contained = self.check_contained(&flight);
            let volumes = self.servers[server].volumes.clone();
            let result = self.servers[server].execute(key, request, self.plan.capacity(server));
            let after = self.servers[server].get(key).cloned();
            let is_same = match (&before, &after) {
                (Some(before), Some(after)) => Arc::ptr_eq(before, after),
                (before, after) => before.is_none() && after.is_none(),
            };
            // The controller tries from time to time whether a cluster has room for more pods.
            let is_limited = key.kind.has_replicas() && self.plan.capacities.iter().any(|capacity| *capacity < 100);
            if self.rules.is_silent && !is_same && !is_limited {
                return violation(Rule::SteadyIsSilent, format!("{key}: write without a change: {}", summary(request)));
            }
            if server > 0 && !is_same {
                contained?;
                self.check_data(&flight, &volumes, before.as_deref())?;
                self.check_effect(&flight, before.as_deref(), after.as_deref())?;
            }
            result
        };
        self.trace(|_| format!("instance {instance}: server {server} answers for {key}: {}", outcome(&result)));
        let at = self.now + self.latency(instance, server);
        if at > sent + REQUEST_TIMEOUT {
            self.push(sent + REQUEST_TIMEOUT, Step::Answer(flight, unreachable()));
        } else {
            self.push(at, Step::Answer(flight, result));
        }
        Ok(())
    }

    pub(super) fn answer(&mut self, flight: &Flight, result: Result<Response, Failure>) -> Result<(), Violation> {
        let now = self.timestamp();
        let instance = &mut self.instances[flight.instance];
        if instance.epoch != flight.epoch {
            return Ok(());
        }
        instance.connections[flight.server].in_flight -= 1;
        instance.controller.finish(now, &self.targets[flight.server], &flight.key, result);
        self.send_requests(flight.instance)
    }
}

/// Returns the event of a watch. Watches of members select the label of the federation.
fn watch_event(target: &Target, change: &Change) -> Option<Observation> {
    let Change { key, before, after } = change;
    let key = key.clone();
    match target {
        Target::Federation => match (after, before) {
            (Some(after), _) => after.federated.clone().map(Box::new).map(Observation::FederatedStored),
            (None, before) => {
                let uid = before.as_ref()?.federated.as_ref()?.uid.clone();
                Some(Observation::FederatedRemoved { key, uid })
            }
        },
        Target::Member(cluster) => {
            let cluster = cluster.clone();
            let is_visible = |stored: &&Arc<StoredObject>| stored.is_marked();
            match (after.as_ref().filter(is_visible), before.as_ref().filter(is_visible)) {
                (Some(after), _) => Some(Observation::MemberStored { cluster, object: after.member.clone()? }),
                (None, Some(before)) => Some(Observation::MemberRemoved { cluster, key, uid: before.uid().into() }),
                (None, None) => None,
            }
        }
    }
}

/// Describes a request for the trace.
fn summary(request: &ApiCall) -> String {
    let (action, object) = match request {
        ApiCall::Member(MemberRequest::Create { object }) => ("create", object),
        ApiCall::Member(MemberRequest::Update { object }) => ("update", object),
        ApiCall::Member(MemberRequest::Adopt { object }) => ("adopt", object),
        other => return format!("{other:?}"),
    };
    format!("{action} {object}")
}

fn outcome(result: &Result<Response, Failure>) -> String {
    match result {
        Ok(Response::Object(object)) => format!("revision {}", object["metadata"]["resourceVersion"]),
        other => format!("{other:?}"),
    }
}
