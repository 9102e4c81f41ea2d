//! Health checks of external addresses: the monitor requests probes of the endpoints that services use, exchanges votes,
//! and reports which services need new answers.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use tracing::{info, warn};

use super::vote_exchange::{ReportChange, Reporter, apply_change, report_changes};
use super::{Action, Change, ChangeKind, ProbeUpdate, ProberCommand, ReplicaIdentity, ReporterSettings, VoteUpdate};
use crate::health::{
    Effects, EndpointStatus, Health, HealthMemory, HealthTracker, MAX_DEFAULT_INTERVAL, Probe, ProbeTargets,
    StatusCounts, Vote, VoteChanges, VoteCounter, VoterStatus, may_be_probed,
};
use crate::index::{Object, Update};
use crate::model::probe_spec::{ProbeMethod, ProbeSpec};
use crate::model::votes::{EndpointHost, ProbedEndpoint};
use crate::model::{ClusterBackend, ClusterId, Exposure, FederatedKey, Label, Moment, Protocol, count_of};
use crate::settings::{ClusterConfig, Config, HealthConfig, MajorityConfig, QuorumConfig};
use crate::table::IngressAddresses;

/// Maximum number of forbidden probe targets (such as link-local addresses) that are logged and counted.
const MAX_REFUSED_ADDRESSES: usize = 100;

/// Health checks of one configuration, with all state that they need.
pub struct HealthMonitor {
    config: HealthConfig,
    tracker: HealthTracker,
    /// Publisher of this instance's health votes; `None` if the instance does not vote.
    reporter: Option<Reporter>,
    /// Probed endpoints of each service that has any.
    endpoints_by_service: HashMap<FederatedKey, Vec<ProbedEndpoint>>,
    /// Services that use each endpoint, and depend on its health. Boxed, because most sets have one element.
    services_by_endpoint: HashMap<ProbedEndpoint, BTreeSet<Box<FederatedKey>>>,
    /// Addresses that must not be probed, with their clusters.
    refused_addresses: BTreeSet<(Label, IpAddr)>,
    /// Number of ignored heartbeats and vote reports: their cluster is not a voter, or has too many Signpost replicas.
    rejected_objects: u64,
    /// Whether this instance was cut off from the network at the last log message. Only changes are logged.
    isolated: bool,
    frozen: bool,
    /// Work for the caller, such as commands for the prober, queued until [`take_actions`](HealthMonitor::take_actions).
    actions: Vec<Action>,
}

/// Maximum number of endpoints that one update names in the status page's recent changes. The rest is only counted.
const MAX_NAMED_ENDPOINTS: usize = 10;

/// Function that finds the load balancer host name from which an IP address of a backend was resolved. It returns `None` if
/// the Service's status contains the IP address directly.
pub type BalancerNameLookup<'a> = dyn Fn(&ClusterBackend, IpAddr) -> Option<Arc<str>> + 'a;

/// Returns the port to probe: the one of the probe specification, or else the first TCP port. Returns `None`
/// if the backend is not probed.
fn probe_port(backend: &ClusterBackend) -> Option<NonZeroU16> {
    let specified = match backend.probe.as_deref() {
        Some(ProbeSpec { method: ProbeMethod::Disabled, .. }) => return None,
        Some(spec) => spec.port,
        None => None,
    };
    specified.or_else(|| backend.ports.iter().find(|port| port.protocol == Protocol::Tcp).map(|port| port.number))
}

/// Returns an empty counter for the clusters' health votes, or `None` if this instance relies on its own probes alone.
fn new_vote_counter(config: &Config, health: &HealthConfig) -> Option<VoteCounter> {
    match &health.quorum {
        QuorumConfig::Local => None,
        QuorumConfig::Majority(majority) => Some(VoteCounter::new(&config.voters(), majority.allow_single_voter)),
    }
}

/// Returns how long an instance that was cut off from the network still counts as cut off once its probes succeed again.
/// This is the time that the probes need to declare an address up.
fn isolation_hold(health: &HealthConfig) -> Duration {
    health.interval.unwrap_or(MAX_DEFAULT_INTERVAL) * u32::from(health.thresholds.rise.get())
}

/// Returns `key` if the service defines its own health probe, otherwise `None`. The key becomes part of the probed
/// endpoint's identity, so that other services with the same address do not share the probe's results.
fn exclusive_service(key: &FederatedKey, backend: &ClusterBackend) -> Option<FederatedKey> {
    backend.probe.is_some().then(|| key.clone())
}

impl HealthMonitor {
    pub fn new(config: &Config, health: &HealthConfig, replica: ReplicaIdentity) -> HealthMonitor {
        let reporter = ReporterSettings::new(config, health).map(|settings| Reporter::new(settings, replica));
        let mut actions = vec![Action::Probe(ProberCommand::Configure(health.clone()))];
        actions.extend(reporter.as_ref().map(Reporter::start_action));
        let (own_voter, vote_counter) = (reporter.as_ref().map(Reporter::own_voter), new_vote_counter(config, health));
        let monitor = HealthMonitor {
            config: health.clone(),
            tracker: HealthTracker::new(config.cluster_names(), own_voter, vote_counter, isolation_hold(health)),
            reporter,
            endpoints_by_service: HashMap::new(),
            services_by_endpoint: HashMap::new(),
            refused_addresses: BTreeSet::new(),
            rejected_objects: 0,
            isolated: false,
            frozen: false,
            actions,
        };
        monitor.log_quorum(health);
        monitor
    }

    /// Logs if there are too few voters to remove an address, or if this instance does not vote.
    fn log_quorum(&self, health: &HealthConfig) {
        let Some(vote_counter) = self.tracker.vote_counter() else { return };
        let (voters, needed) = (vote_counter.voters().count(), vote_counter.quorum().removal_threshold());
        if needed > voters {
            warn!(voters, needed, "too few clusters vote on health, so no failed address can be removed from answers");
        }
        if let QuorumConfig::Majority(MajorityConfig { own_cluster: None, .. }) = &health.quorum {
            info!("this instance only counts health votes: to let it vote, set `cluster` to a voting cluster");
        }
    }

    /// Applies a new configuration. Call [`update_service`](HealthMonitor::update_service) for all services
    /// afterwards, and then [`remove_unused`](HealthMonitor::remove_unused).
    pub fn reconfigured(
        mut self,
        config: &Config,
        health: &HealthConfig,
        replica: ReplicaIdentity,
        now: Moment,
    ) -> HealthMonitor {
        if std::mem::replace(&mut self.config, health.clone()) != *health {
            self.actions.push(Action::Probe(ProberCommand::Configure(health.clone())));
        }
        let old = self.tracker.take_vote_counter();
        let new = new_vote_counter(config, health);
        let is_same =
            |old: &VoteCounter, new: &VoteCounter| (old.electorate(), old.quorum()) == (new.electorate(), new.quorum());
        let new = match (old, new, &health.quorum) {
            (Some(old), Some(new), _) if is_same(&old, &new) => Some(old),
            (Some(old), Some(_), QuorumConfig::Majority(majority)) => {
                Some(old.reconfigured(&config.voters(), majority.allow_single_voter, now))
            }
            (_, new, _) => new,
        };
        let settings = ReporterSettings::new(config, health);
        let is_new_report = self.reporter.as_ref().is_none_or(|reporter| Some(&reporter.settings) != settings.as_ref());
        if is_new_report {
            self.reporter = settings.map(|settings| Reporter::new(settings, replica));
            self.actions.push(self.reporter.as_ref().map_or(Action::StopReporter, Reporter::start_action));
        }
        let (names, own_voter) = (config.cluster_names(), self.reporter.as_ref().map(Reporter::own_voter));
        let (tracker, effects) =
            self.tracker.reconfigured(names, own_voter, new, isolation_hold(health), is_new_report);
        self.services_by_endpoint = tracker.endpoints().map(|endpoint| (endpoint.clone(), BTreeSet::new())).collect();
        self.tracker = tracker;
        self.endpoints_by_service.clear();
        self.refused_addresses.clear();
        self.apply_effects(effects);
        self
    }

    /// Removes the endpoints that no service uses after a change of the configuration. Returns the services
    /// that need new answers.
    pub fn remove_unused(&mut self, now: Moment) -> Vec<FederatedKey> {
        let unused = self.services_by_endpoint.iter().filter(|(_, services)| services.is_empty());
        for endpoint in unused.map(|(endpoint, _)| endpoint.clone()).collect::<Vec<_>>() {
            self.services_by_endpoint.remove(&endpoint);
            let effects = self.tracker.untrack(&endpoint);
            self.apply_effects(effects);
        }
        // The voters may have changed, and this instance may have to publish its votes again.
        let mut effects = Effects::default();
        self.tracker.evaluate_all(now, &mut effects);
        self.apply_effects(effects)
    }

    /// Updates the endpoints of a service. Backends that are not exported are not probed.
    pub fn update_service(
        &mut self,
        key: &FederatedKey,
        backends: &[ClusterBackend],
        clusters: &[ClusterConfig],
        hostname: &BalancerNameLookup<'_>,
    ) {
        let mut endpoints: BTreeMap<ProbedEndpoint, ProbeTargets> = BTreeMap::new();
        let exported = backends.iter().filter(|backend| backend.exported || backend.export_created_at.is_some());
        for backend in exported.filter(|backend| backend.exposure == Exposure::LoadBalancer) {
            let Some(port) = probe_port(backend) else { continue };
            let cluster = &clusters[backend.cluster.index()];
            for address in IngressAddresses::new(backend, cluster).internal {
                if !may_be_probed(address) || belongs_to_another_cluster(address, backend.cluster, clusters) {
                    let refused = (cluster.name.clone(), address);
                    if self.refused_addresses.len() < MAX_REFUSED_ADDRESSES && self.refused_addresses.insert(refused) {
                        let cluster = &cluster.name;
                        warn!(
                            %cluster,
                            service = %key,
                            %address,
                            "address is reserved or belongs to another cluster, serving it without health checks"
                        );
                    }
                    continue;
                }
                let host = hostname(backend, address).map_or(EndpointHost::Address(address), EndpointHost::Name);
                let service = exclusive_service(key, backend);
                let endpoint = ProbedEndpoint { cluster: cluster.name.clone(), host, port, service };
                let new = || ProbeTargets { probes: Vec::new(), is_proxied: backend.ip_mode_proxy };
                endpoints.entry(endpoint).or_insert_with(new).probes.push(Probe {
                    address,
                    port,
                    spec: backend.probe.clone(),
                });
            }
        }
        if endpoints.is_empty() && !self.endpoints_by_service.contains_key(key) {
            return;
        }
        let before = match endpoints.is_empty() {
            true => self.endpoints_by_service.remove(key),
            false => self.endpoints_by_service.insert(key.clone(), endpoints.keys().cloned().collect()),
        };
        for endpoint in before.unwrap_or_default().iter().filter(|endpoint| !endpoints.contains_key(endpoint)) {
            let Some(services) = self.services_by_endpoint.get_mut(endpoint) else { continue };
            services.remove(key);
            if services.is_empty() {
                self.services_by_endpoint.remove(endpoint);
                let effects = self.tracker.untrack(endpoint);
                self.apply_effects(effects);
            }
        }
        for (endpoint, targets) in endpoints {
            let before = self.tracker.probes(&endpoint).to_vec();
            let effects = self.tracker.track(&endpoint, targets);
            self.apply_effects(effects);
            for probe in self.tracker.probes(&endpoint).iter().filter(|probe| !before.contains(probe)) {
                self.actions.push(Action::Probe(ProberCommand::AddCluster(probe.clone(), endpoint.cluster.clone())));
            }
            self.services_by_endpoint.entry(endpoint).or_default().insert(Box::new(key.clone()));
        }
    }

    /// Turns the health tracker's `effects` into actions for the caller. Returns the services that need new answers.
    fn apply_effects(&mut self, effects: Effects) -> Vec<FederatedKey> {
        let Effects {
            changed,
            votes,
            rewrite_report,
            requested_reports,
            started_probes,
            ended_probes,
            urgent_probes,
            reached_clusters,
            reconnected,
        } = effects;
        let id =
            |name| (0..).zip(self.tracker.clusters()).find(|(_, other)| **other == name).map(|(id, _)| ClusterId(id));
        self.actions.extend(requested_reports.into_iter().filter_map(id).map(Action::RelistReports));
        self.actions.extend(reached_clusters.into_iter().filter_map(id).map(Action::SaveSnapshot));
        self.actions.extend(started_probes.into_iter().map(ProberCommand::Start).map(Action::Probe));
        self.actions.extend(ended_probes.into_iter().map(ProberCommand::Stop).map(Action::Probe));
        self.actions.extend(urgent_probes.into_iter().map(ProberCommand::Hurry).map(Action::Probe));
        self.actions.extend(reconnected.into_iter().map(ProberCommand::ResetFailureRates).map(Action::Probe));
        if let Some(reporter) = &self.reporter {
            for (endpoint, vote) in votes {
                let up = (vote != Vote::Abstain).then_some(vote == Vote::Up);
                self.actions.push(Action::WriteReport(VoteUpdate::Vote(endpoint, up)));
            }
            if rewrite_report {
                let cluster = &reporter.settings.cluster.name;
                info!(
                    %cluster,
                    "the votes in the API server differ from those that this instance wrote, writing them again"
                );
                self.actions.push(Action::WriteReport(VoteUpdate::Republish));
            }
        }
        self.record_changes(&changed);
        let (isolated, frozen) = (self.tracker.is_isolated(), self.tracker.is_frozen());
        match (std::mem::replace(&mut self.isolated, isolated), isolated) {
            (false, true) => self.record_problem(
                "probes fail in too many clusters, so this instance may have lost its \
                                     network and stops voting on health",
            ),
            (true, false) => self.record_recovery("probes reach enough clusters, voting again"),
            (false, false) | (true, true) => {}
        }
        match (std::mem::replace(&mut self.frozen, frozen), frozen) {
            (false, true) => self.record_problem(
                "too many addresses went down at once, no more are removed from answers for 10 minutes",
            ),
            (true, false) => self.record_recovery("resuming the removal of addresses that are down"),
            (false, false) | (true, true) => {}
        }
        let services: BTreeSet<&FederatedKey> = changed
            .iter()
            .filter_map(|endpoint| self.services_by_endpoint.get(endpoint))
            .flatten()
            .map(Box::as_ref)
            .collect();
        services.into_iter().cloned().collect()
    }

    fn record_problem(&mut self, text: &str) {
        warn!("{text}");
        self.notify(None, text.to_owned());
    }

    fn record_recovery(&mut self, text: &str) {
        info!("{text}");
        self.notify(None, text.to_owned());
    }

    /// Adds the endpoints whose health changed to the status page's recent changes: up to [`MAX_NAMED_ENDPOINTS`] by name,
    /// the rest as a number.
    fn record_changes(&mut self, changed: &BTreeSet<ProbedEndpoint>) {
        for endpoint in changed.iter().take(MAX_NAMED_ENDPOINTS) {
            // An endpoint without a status has been removed together with its service.
            let Some(status) = self.tracker.status(endpoint) else { continue };
            let text = format!("{} is {}", endpoint.host_port(), status.label());
            self.notify(Some(endpoint.cluster.clone()), text);
        }
        if let Some(more) = changed.len().checked_sub(MAX_NAMED_ENDPOINTS).filter(|more| *more > 0) {
            let text = format!("the health of {} has also changed", count_of(more, "more address"));
            self.notify(None, text);
        }
    }

    fn notify(&mut self, cluster: Option<Label>, text: String) {
        self.actions.push(Action::Notify(Change { kind: ChangeKind::Health, cluster, service: None, text }));
    }

    /// Returns and clears the queued work that the caller must perform, such as commands for the prober.
    pub fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    /// Records whether an operator's `release` directive is in effect. The directive lifts the limit on how many failed
    /// addresses may be removed from answers. Returns the services that need new answers.
    pub fn set_released(&mut self, released: bool, now: Moment) -> Vec<FederatedKey> {
        let effects = self.tracker.set_released(released, now);
        self.apply_effects(effects)
    }

    /// Continues with the state of an earlier process. Returns the services that need new answers.
    pub fn restore(&mut self, memory: HealthMemory, now: Moment) -> Vec<FederatedKey> {
        let effects = self.tracker.restore(memory, now);
        self.apply_effects(effects)
    }

    /// Returns the health of a backend's address, which decides whether answers list it normally, last, or not at all.
    pub fn health_of(
        &self,
        key: &FederatedKey,
        backend: &ClusterBackend,
        address: IpAddr,
        hostname: &BalancerNameLookup<'_>,
    ) -> Health {
        let Some(port) = probe_port(backend) else { return Health::Fine };
        let host = hostname(backend, address).map_or(EndpointHost::Address(address), EndpointHost::Name);
        let cluster = self.tracker.clusters()[backend.cluster.index()].clone();
        self.tracker.health(&ProbedEndpoint { cluster, host, port, service: exclusive_service(key, backend) })
    }

    /// Applies a result of the prober. Returns the services that need new answers.
    pub fn apply_probe_update(&mut self, update: ProbeUpdate, now: Moment) -> Vec<FederatedKey> {
        let effects = self.tracker.apply_probe_update(&update.probe, update.state, now);
        self.apply_effects(effects)
    }

    /// Applies heartbeats and vote reports that were read from the API server of `cluster`. They only affect
    /// the vote of that cluster. Returns the services that need new answers.
    pub fn apply_vote_objects(&mut self, cluster: ClusterId, update: Update, now: Moment) -> Vec<FederatedKey> {
        let cluster = &self.tracker.clusters()[cluster.index()].clone();
        let (reporter, rejected_objects) = (&mut self.reporter, &mut self.rejected_objects);
        let effects = self.tracker.update_votes(now, |vote_counter| {
            let mut all_changes = VoteChanges::default();
            for change in report_changes(vote_counter, cluster, update) {
                if let (ReportChange::Applied(Object::Heartbeat(heartbeat)), Some(reporter)) =
                    (&change, reporter.as_mut())
                {
                    reporter.check_name_conflict(cluster, heartbeat);
                }
                let VoteChanges { endpoints, all, rejected } = apply_change(vote_counter, cluster, change, now);
                *rejected_objects += u64::from(rejected);
                all_changes.all |= all;
                all_changes.endpoints.extend(endpoints);
            }
            all_changes
        });
        self.apply_effects(effects)
    }

    /// Returns the names of the Signpost replicas that run in `cluster`, and the size of its vote reports in bytes.
    pub fn reporting_replicas(&self, cluster: ClusterId, now: Moment) -> (BTreeSet<Arc<str>>, usize) {
        let cluster = &self.tracker.clusters()[cluster.index()];
        let vote_counter = self.tracker.vote_counter();
        let replicas = vote_counter.map(|votes| (votes.running_replicas(cluster, now), votes.report_size(cluster)));
        replicas.unwrap_or_default()
    }

    /// Updates the health state for timers that have expired by `now`. Returns the services that need new answers.
    pub fn tick(&mut self, now: Moment) -> Vec<FederatedKey> {
        let effects = self.tracker.tick(now);
        self.apply_effects(effects)
    }

    /// Returns the time of the next call to [`tick`](HealthMonitor::tick).
    pub fn next_deadline(&self) -> Option<Moment> {
        self.tracker.next_deadline()
    }

    /// Returns the number of a service's endpoints by status, for each cluster.
    pub fn status_counts_of(&self, service: &FederatedKey) -> BTreeMap<Label, StatusCounts> {
        let mut clusters = BTreeMap::<Label, StatusCounts>::new();
        for endpoint in self.endpoints_of(service) {
            let counts = clusters.entry(endpoint.cluster.clone()).or_default();
            match self.tracker.status(endpoint) {
                Some(EndpointStatus::Up) => counts.up += 1,
                Some(EndpointStatus::Suspect) => counts.suspect += 1,
                Some(EndpointStatus::Down) => counts.down += 1,
                Some(EndpointStatus::Unknown) | None => counts.unknown += 1,
            }
        }
        clusters
    }

    /// Reports whether this instance publishes votes and heartbeats.
    pub fn is_voter(&self) -> bool {
        self.reporter.is_some()
    }

    pub fn tracker(&self) -> &HealthTracker {
        &self.tracker
    }

    #[cfg(test)]
    pub(super) fn tracker_mut(&mut self) -> &mut HealthTracker {
        &mut self.tracker
    }

    /// Returns the probed endpoints of a service.
    pub fn endpoints_of(&self, service: &FederatedKey) -> &[ProbedEndpoint] {
        self.endpoints_by_service.get(service).map_or(&[], Vec::as_slice)
    }

    /// Returns the clusters that vote on the health of endpoints; none if this instance relies on its own probes alone.
    pub fn voters(&self) -> Vec<VoterStatus> {
        self.tracker.vote_counter().into_iter().flat_map(VoteCounter::voters).collect()
    }

    /// Reports whether the health votes that this instance published have come back from the API server and are counted.
    /// Returns `None` if this instance relies on its own probes alone.
    pub fn is_own_report_counted(&self) -> Option<bool> {
        let vote_counter = self.tracker.vote_counter()?;
        let own = self.reporter.as_ref().map(Reporter::own_voter);
        Some(own.is_some_and(|own| vote_counter.check_replica(&own.cluster, &own.replica).is_ok()))
    }

    /// Returns the number of load balancer addresses that are forbidden to probe (such as link-local ones), at most 100.
    pub fn refused_addresses(&self) -> usize {
        self.refused_addresses.len()
    }

    /// Returns how many heartbeats and vote reports were ignored because of a non-voting cluster or too many replicas.
    pub fn rejected_objects(&self) -> u64 {
        self.rejected_objects
    }
}

/// Reports whether `address`, which `cluster` publishes, belongs to another cluster according to the configured load
/// balancer ranges. An address within the ranges of `cluster` itself never does.
///
/// Clusters registered by Secrets never count as the owner, because they all share the same ranges.
fn belongs_to_another_cluster(address: IpAddr, cluster: ClusterId, clusters: &[ClusterConfig]) -> bool {
    let contains = |cluster: &ClusterConfig| cluster.ingress.contains(address);
    !contains(&clusters[cluster.index()]) && clusters.iter().any(|other| !other.is_registered() && contains(other))
}

#[cfg(test)]
mod tests;
