//! Driver of a simulated instance: passes events to its [`Control`], performs the actions, and checks the rules.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::dns::{self, DnsClient};
use super::probes::SimulatedProbe;
use super::{FaultPlan, MINUTE, Millis, Simulation, SimulatorEvent, THRESHOLDS, Violation, label};
use crate::control::{Action, Control, Environment, Event};
use crate::dns::zonefile::ZoneData;
use crate::health::{HealthMonitor, SavedHealth};
use crate::index::{ObjectKind, Update};
use crate::model::health::{Ballot, ProbedAddress};
use crate::model::{ClusterId, Health, Label, Moment};
use crate::settings::{ClusterConfig, Config, HealthConfig, OrderEntry, QuorumConfig, ZoneConfig};
use crate::table::{GeoMap, Publisher};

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
    /// `returnAfter` of [`dns::ZONE`]. With it, the zone has an `order` with one group for each cluster.
    pub return_after: Option<Duration>,
}

/// Signpost instance with its own clock.
pub struct SimulatedInstance {
    pub cluster: usize,
    pub replica: Arc<str>,
    /// Difference between the instance's clock and the simulated time.
    offset: Millis,
    /// Number of starts and stops. It is odd while the instance runs.
    pub epoch: u64,
    pub control: Control,
    /// Health of each target after the last step.
    health: Vec<Health>,
    /// State of the prober by target.
    pub probes: Vec<SimulatedProbe>,
    pub dns: DnsClient,
    pub tick_at: Option<Millis>,
    /// Ballots on their way from each cluster.
    pub watches: Vec<VecDeque<Ballot>>,
    /// Last received ballot of each instance with the time of its arrival, by cluster.
    pub ballots: Vec<BTreeMap<Arc<str>, (Millis, Ballot)>>,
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
        let control = Control::new(publisher, Environment { instance: replica.clone(), ..Environment::default() });
        let targets = plan.clusters * (plan.addresses + plan.others) + plan.additional;
        SimulatedInstance {
            cluster,
            replica,
            offset,
            epoch,
            control,
            health: vec![Health::Up; targets],
            probes: vec![SimulatedProbe::default(); targets],
            dns: DnsClient::new(reader),
            tick_at: None,
            watches: vec![VecDeque::new(); plan.clusters],
            ballots: vec![BTreeMap::new(); plan.clusters],
        }
    }

    pub fn monitor(&self) -> &HealthMonitor {
        self.control.health().expect("the configuration has health checks")
    }

    /// Returns a value that changes with each verdict, and whenever an address is lost or found.
    pub fn health_version(&self) -> ([u64; 3], Vec<ProbedAddress>) {
        let monitor = self.monitor();
        (monitor.transitions(), monitor.lost_addresses().map(|(address, _)| address.clone()).collect())
    }
}

/// Returns the configuration of an instance in the cluster `own`. All clusters vote.
fn config(plan: &FaultPlan, own: usize) -> Config {
    let namespace = Label::parse("signpost").expect("the name is valid");
    let cluster =
        |n| ClusterConfig { vote_namespace: Some(namespace.clone()), ..ClusterConfig::named(label(n).as_str()) };
    let mut config = Config::with_clusters((0..plan.clusters).map(cluster).collect());
    config.zones.push(ZoneConfig::named(dns::ZONE));
    if let Some(return_after) = plan.settings.return_after {
        let groups = (0..plan.clusters).map(|n| (label(n), OrderEntry { group: n as u16, share: None }));
        config.zones[0].order = Some(groups.collect());
        config.zones[0].return_after = return_after;
    }
    if plan.settings.has_regions {
        dns::add_regions(&mut config);
    }
    config.own_cluster = Some(ClusterId(own as u16));
    let quorum = if plan.settings.decides_alone { QuorumConfig::Local } else { QuorumConfig::Majority };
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
        self.instances[instance].epoch += 1;
    }

    /// Starts an instance that knows all Services, but no votes and no probe results.
    pub fn start_instance(&mut self, instance: usize) {
        self.start_instance_with(instance, Vec::new());
    }

    /// Starts an instance with a snapshot of the health in each cluster.
    pub fn start_instance_with(&mut self, instance: usize, saved: Vec<Vec<SavedHealth>>) {
        let old = &self.instances[instance];
        let epoch = old.epoch + 1;
        self.instances[instance] =
            SimulatedInstance::new(&self.plan, old.cluster, old.replica.clone(), old.offset, epoch);
        for (cluster, saved) in (0..).map(ClusterId).zip(saved) {
            self.instances[instance].control.restore_health(cluster, saved);
        }
        for cluster in 0..self.names.len() {
            let targets = self.targets.iter().filter(|(owner, ..)| *owner == cluster);
            let (services, slices) = dns::services(targets.map(|(.., probe)| probe));
            for (kind, objects) in [(ObjectKind::EndpointSlice, slices), (ObjectKind::Service, services)] {
                let list = Update::Reset { kind, objects, keep: Vec::new() };
                self.drive(instance, Event::ClusterUpdate(ClusterId(cluster as u16), list));
            }
        }
        self.instances[instance].health = (0..self.targets.len()).map(|target| self.health(instance, target)).collect();
    }

    /// Passes an event to an instance, and checks the rules.
    pub fn handle(&mut self, instance: usize, event: Event) -> Result<(), Violation> {
        let version = self.instances[instance].health_version();
        self.drive(instance, event);
        if self.instances[instance].health_version() != version {
            return self.check_changes(instance);
        }
        // A missed change lasts, so one target in each step is enough to find it.
        let target = self.sequence as usize % self.targets.len();
        self.check_verdict(instance, target, self.instances[instance].health[target])
    }

    /// Passes the timeout that is due in this millisecond, so that the next event finds no expired ballot.
    pub fn catch_up(&mut self, instance: usize) -> Result<(), Violation> {
        let is_due = self.instances[instance].tick_at.take_if(|at| *at <= self.now).is_some();
        if is_due { self.handle(instance, Event::Timeout) } else { Ok(()) }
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
        match action {
            Action::Probe(command) => self.apply_prober_command(instance, command),
            Action::WriteBallot(ballot) => self.write_ballot(self.instances[instance].cluster, &ballot),
            // Services and settings are constant, so the other actions have no effect on answers.
            _ => {}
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
        for target in 0..self.targets.len() {
            let health = self.health(instance, target);
            let before = std::mem::replace(&mut self.instances[instance].health[target], health);
            if health != before {
                self.trace(|| format!("instance {instance}: target {target} is {health:?}"));
                self.verdicts.push((self.now, instance, target, health));
                self.check_verdict(instance, target, before)?;
            }
        }
        // With an order, the answer also depends on the waits. The scenarios check it.
        if self.plan.settings.return_after.is_some() { Ok(()) } else { self.check_answer(instance) }
    }
}
