//! Driver of a simulated instance: passes events to its [`Control`], performs the actions, and checks the rules.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::dns::{self, DnsClient};
use super::probes::SimulatedProbe;
use super::{FaultPlan, MINUTE, Millis, SECOND, Simulation, SimulatorEvent, THRESHOLDS, Violation, label};
use crate::control::{Action, Control, Environment, Event, ReplicaIdentity, VoteUpdate};
use crate::health::{Health, HealthMemory, HealthTracker, HealthVerdict, OwnReport};
use crate::index::{ObjectKind, Update};
use crate::model::{ClusterId, Label, Moment};
use crate::settings::{ClusterConfig, Config, HealthConfig, MajorityConfig, QuorumConfig, ZoneConfig};
use crate::table::{GeoMap, Publisher};
use crate::zonefile::ZoneData;

/// Smallest offset of a clock. The time limits for unsynced clusters have then ended with every offset, so that
/// runs with different offsets have the same events.
const MIN_OFFSET: Millis = 60 * MINUTE;

/// Configuration of all instances.
#[derive(Debug, Clone, Copy, Default)]
pub struct InstanceSettings {
    /// True for `quorum: local`.
    pub decides_alone: bool,
    /// `None`: the default interval of probes.
    pub interval: Option<Duration>,
    /// True if each cluster has a region with clients, and there is a zone for each answer mode.
    pub has_regions: bool,
    /// True if all load balancers have `ipMode: Proxy`.
    pub is_proxied: bool,
}

/// Signpost instance with its own clock.
pub struct SimulatedInstance {
    pub cluster: usize,
    pub replica: Arc<str>,
    /// Difference between the instance's clock and the simulated time.
    offset: Millis,
    /// Number of starts and stops. It is odd while the instance runs.
    pub epoch: u64,
    pub incarnation: u64,
    /// Number of heartbeats since the instance's start.
    pub sequence: u64,
    /// Hash of the voters that the report names.
    pub electorate: u64,
    pub control: Control,
    /// Health of each target after the last step.
    health: Vec<Health>,
    pub report: OwnReport,
    /// State of the prober by target.
    pub probes: Vec<SimulatedProbe>,
    pub dns: DnsClient,
    /// Time of the next write.
    pub write_at: Option<Millis>,
    /// Time of the last write of votes.
    pub written_at: Millis,
    pub tick_at: Option<Millis>,
    /// Earliest arrival of the next event from each cluster, because events arrive in order.
    pub next_arrival: Vec<Millis>,
    /// Latest version that was read of each object.
    pub known: BTreeMap<(usize, Arc<str>), u64>,
}

impl SimulatedInstance {
    /// Creates an instance that has not received any event.
    pub fn new(plan: &FaultPlan, cluster: usize, replica: Arc<str>, offset: Millis, epoch: u64) -> SimulatedInstance {
        let config = Arc::new(config(plan, cluster));
        let zones: Vec<ZoneData> = config.zones.iter().map(|zone| ZoneData::minimal(&zone.name)).collect();
        let (mut publisher, reader) = Publisher::new(config.clone(), &zones, 1);
        if plan.settings.has_regions {
            publisher.set_geo_map(GeoMap::new(&config, Default::default(), Vec::new()));
        }
        // Forged reports use small numbers.
        let identity = ReplicaIdentity { name: replica.clone(), incarnation: 1_000_000 + epoch };
        let mut control = Control::new(publisher, Environment { replica: identity, ..Environment::default() });
        control.set_report_limits(plan.report_limits);
        let targets = plan.clusters * (plan.addresses + plan.others) + plan.additional;
        SimulatedInstance {
            cluster,
            replica,
            offset,
            epoch,
            incarnation: 0,
            sequence: 0,
            electorate: 0,
            control,
            health: vec![Health::Fine; targets],
            report: OwnReport::default(),
            probes: vec![SimulatedProbe::default(); targets],
            dns: DnsClient::new(reader),
            write_at: None,
            written_at: 0,
            tick_at: None,
            next_arrival: vec![0; plan.clusters],
            known: BTreeMap::new(),
        }
    }

    pub fn tracker(&self) -> &HealthTracker {
        self.control.health().expect("the configuration has health checks").tracker()
    }
}

/// Returns the configuration of an instance in the cluster `own`. All clusters vote.
fn config(plan: &FaultPlan, own: usize) -> Config {
    let namespace = Label::parse("signpost").expect("the name is valid");
    let cluster =
        |n| ClusterConfig { vote_namespace: Some(namespace.clone()), ..ClusterConfig::named(label(n).as_str()) };
    let mut config = Config::with_clusters((0..plan.clusters).map(cluster).collect());
    config.zones.push(ZoneConfig::named(dns::ZONE));
    if plan.settings.has_regions {
        dns::add_regions(&mut config);
    }
    let own_cluster = Some(ClusterId(own as u16));
    let majority = MajorityConfig { own_cluster, namespace, replica: None, allow_single_voter: false };
    let quorum = if plan.settings.decides_alone { QuorumConfig::Local } else { QuorumConfig::Majority(majority) };
    config.health =
        Some(HealthConfig { interval: plan.settings.interval, timeout: None, thresholds: THRESHOLDS, quorum });
    config
}

impl Simulation {
    pub fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.instances.len()).filter(|n| self.instances[*n].epoch % 2 == 1)
    }

    pub fn moment(&self, instance: usize) -> Moment {
        Moment(Duration::from_millis(self.now + MIN_OFFSET + self.instances[instance].offset))
    }

    pub fn stop_instance(&mut self, instance: usize) {
        let state = &mut self.instances[instance];
        state.epoch += 1;
        (state.tick_at, state.write_at) = (None, None);
        self.invariants.record_crash(instance, self.now);
    }

    /// Starts an instance that knows all Services, but no votes and no probe results.
    pub fn start_instance(&mut self, instance: usize) {
        self.start_instance_with(instance, Vec::new());
    }

    /// Starts an instance that continues with the knowledge of an earlier process.
    pub fn start_instance_with(&mut self, instance: usize, memories: Vec<HealthMemory>) {
        let old = &self.instances[instance];
        let epoch = old.epoch + 1;
        self.instances[instance] =
            SimulatedInstance::new(&self.plan, old.cluster, old.replica.clone(), old.offset, epoch);
        self.invariants.record_start(instance);
        let now = self.moment(instance);
        memories.into_iter().for_each(|memory| self.instances[instance].control.restore_health(memory, now));
        for cluster in 0..self.names.len() {
            let targets = self.targets.iter().filter(|(owner, ..)| *owner == cluster);
            let services = dns::services(targets.map(|(.., probe)| probe), self.plan.settings.is_proxied);
            for (kind, objects) in [(ObjectKind::EndpointSlice, Vec::new()), (ObjectKind::Service, services)] {
                let list = Update::Reset { kind, objects, keep: Vec::new() };
                self.drive(instance, Event::ClusterUpdate(ClusterId(cluster as u16), list));
            }
            let at = self.now + self.below(SECOND);
            self.push(at, SimulatorEvent::ListObjects { instance, cluster, epoch });
        }
    }

    /// Passes an event to an instance, and checks the rules.
    pub fn handle(&mut self, instance: usize, event: Event) -> Result<(), Violation> {
        let transitions = self.instances[instance].tracker().transitions();
        self.drive(instance, event);
        let tracker = self.instances[instance].tracker();
        let is_up = |target: usize| tracker.verdict(&self.targets[target].1) == Some(HealthVerdict::Up);
        self.invariants.record_up_targets(instance, is_up);
        if tracker.transitions() != transitions && self.checks_changes {
            self.check_changes(instance)?;
        }
        let now = self.moment(instance);
        self.invariants.check_counted_voters(instance, self.instances[instance].tracker(), now)
    }

    /// Passes an event, compiles the changed services, and performs all actions.
    fn drive(&mut self, instance: usize, event: Event) {
        let now = self.moment(instance);
        let control = &mut self.instances[instance].control;
        let mut actions = control.handle(now, event);
        while control.pending_work().is_some() {
            actions.extend(control.handle(now, Event::Compile));
        }
        actions.into_iter().for_each(|action| self.perform(instance, action));
        self.schedule_tick(instance);
    }

    fn perform(&mut self, instance: usize, action: Action) {
        let state = &mut self.instances[instance];
        match action {
            Action::Probe(command) => self.apply_prober_command(instance, command),
            Action::StartReporter(settings, replica) => {
                (state.electorate, state.incarnation) = (settings.electorate, replica.incarnation);
                self.schedule_write(instance, self.now + SECOND);
            }
            Action::WriteReport(update) => {
                match update {
                    VoteUpdate::Vote(endpoint, up) => _ = state.report.set_vote(endpoint, up),
                    VoteUpdate::Republish => state.report.rewrite_all(),
                    VoteUpdate::Latency(_) => {}
                }
                self.schedule_write(instance, self.now);
            }
            Action::RelistReports(cluster) => {
                let list = SimulatorEvent::ListObjects { instance, cluster: cluster.index(), epoch: state.epoch };
                self.push(self.now + 100, list);
            }
            Action::Relist(_) | Action::Resolve(_) | Action::StopProber | Action::StopReporter | Action::Release(_) => {
                panic!("unexpected action: Services and settings are constant, and there are no host names")
            }
            // The simulated watches deliver all reports. The other actions have no effect on answers.
            Action::SelectReplicas(..)
            | Action::SaveSnapshot(_)
            | Action::ReportSynced
            | Action::CountExceededLimit(_)
            | Action::Notify(_)
            | Action::Publish(_)
            | Action::ReadAcmeUpdates(..)
            | Action::TrimMemory => {}
        }
    }

    fn schedule_tick(&mut self, instance: usize) {
        let state = &mut self.instances[instance];
        let Some(deadline) = state.control.next_deadline() else { return };
        let at = (deadline.0.as_millis() as u64).saturating_sub(MIN_OFFSET + state.offset).max(self.now + 1);
        if state.tick_at.is_none_or(|before| at < before || before <= self.now) {
            state.tick_at = Some(at);
            let epoch = state.epoch;
            self.push(at, SimulatorEvent::Tick { instance, epoch });
        }
    }

    /// Checks each change of health since the last step, and the answer that follows from them.
    fn check_changes(&mut self, instance: usize) -> Result<(), Violation> {
        let now = self.moment(instance);
        let omitted_endpoints = self.invariants.omits_endpoints(instance);
        for target in 0..self.targets.len() {
            let (state, endpoint) = (&mut self.instances[instance], &self.targets[target].1);
            let health = state.tracker().health(endpoint);
            if std::mem::replace(&mut state.health[target], health) == health {
                continue;
            }
            let result = self.invariants.check_change(instance, target, state.tracker(), endpoint, self.now, now);
            let (replica, cluster) = (&state.replica, state.cluster);
            let text =
                format!("replica {replica} of c{cluster}: {:?} of {} is {health:?}", endpoint.host, endpoint.cluster);
            self.trace(|| text);
            self.verdicts.push((self.now, instance, target, health));
            result?;
        }
        // Answers only change if an endpoint is or was Down. The order of answers is tested elsewhere.
        if omitted_endpoints || self.invariants.omits_endpoints(instance) {
            let state = &mut self.instances[instance];
            let answer = state.dns.addresses(dns::ZONE, dns::UNKNOWN_CLIENT).into_iter().collect();
            self.invariants.check_answer(&answer, state.tracker())?;
        }
        Ok(())
    }
}
