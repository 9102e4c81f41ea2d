//! Health checks of external addresses: the monitor probes the endpoints that services use, exchanges votes,
//! and reports which services need new answers.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use signpost_core::health::{
    Effects, EndpointStatus, Health, HealthTracker, IgnoreReason, Probe, ProbeTargets, StatusCounts, Vote, VoteChanges,
    VoteCounter, VoterStatus, may_be_probed,
};
use signpost_core::index::{Object, Update};
use signpost_core::model::probe_spec::{ProbeMethod, ProbeSpec};
use signpost_core::model::votes::{EndpointHost, ProbedEndpoint};
use signpost_core::model::{ClusterBackend, ClusterId, Exposure, Label, Moment, Protocol, ServiceKey};
use signpost_core::routing::IngressAddresses;
use signpost_core::settings::{ClusterConfig, Config, HealthConfig, MajorityConfig, QuorumConfig};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tracing::{info, warn};

use super::vote_exchange::{ReportChange, ReporterHandle, apply_change, own_voter, propagate_panic, report_changes};
use crate::daemon::prober::{self, ProbeCounters, ProbeUpdate, Prober, ProberCommand};
use crate::explain::{EndpointHealth, VoteStatus};
use crate::metrics::{HealthSample, OwnReportSample, VoterSample};

/// Maximum number of refused addresses that are logged and counted.
const MAX_REFUSED_ADDRESSES: usize = 100;

/// Health checks of one configuration, with all state that they need.
pub struct HealthMonitor {
    config: HealthConfig,
    prober: ProberHandle,
    tracker: HealthTracker,
    /// Writer of this instance's votes; `None` if the instance does not vote.
    reporter: Option<ReporterHandle>,
    /// Probed endpoints of each service that has any.
    endpoints_by_service: HashMap<ServiceKey, Vec<ProbedEndpoint>>,
    /// Services that use each endpoint, and depend on its health.
    services_by_endpoint: HashMap<ProbedEndpoint, BTreeSet<ServiceKey>>,
    /// Addresses that must not be probed, with their clusters.
    refused_addresses: BTreeSet<(Label, IpAddr)>,
    /// Number of vote objects from clusters that are not voters, or have too many replicas.
    rejected_objects: u64,
    /// Clusters whose vote reports must be listed again.
    requested_reports: BTreeSet<Label>,
    /// State at the last log message, to log changes only.
    isolated: bool,
    frozen: bool,
    /// Events for the status page since the last call of [`take_events`](HealthMonitor::take_events).
    events: Vec<HealthEvent>,
}

/// Event for the list of recent changes on the status page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthEvent {
    /// Affected cluster; `None` if the event concerns this instance.
    pub cluster: Option<Label>,
    pub text: String,
}

/// Maximum number of endpoints that one step adds to the events by name.
const MAX_NAMED_ENDPOINTS: usize = 10;

/// Handle of the prober task. Dropping it stops the task.
pub struct ProberHandle {
    commands: mpsc::UnboundedSender<ProberCommand>,
    updates: mpsc::UnboundedReceiver<ProbeUpdate>,
    counters: Arc<ProbeCounters>,
    task: Option<JoinHandle<()>>,
}

impl ProberHandle {
    pub fn start(health: &HealthConfig, seed: u64) -> ProberHandle {
        let (commands, received_commands) = mpsc::unbounded_channel();
        let (sent_updates, updates) = mpsc::unbounded_channel();
        let counters = Arc::new(ProbeCounters::default());
        let max_running = prober::max_open_connections();
        let prober = Prober::new(health.clone(), prober::network_probes(), counters.clone(), max_running, seed);
        let task = Some(tokio::spawn(prober.run(received_commands, sent_updates)));
        ProberHandle { commands, updates, counters, task }
    }

    fn send(&self, command: ProberCommand) {
        // The task only ends together with this handle.
        let _ = self.commands.send(command);
    }
}

/// Function that returns the load balancer's host name that resolved to an address, or `None` if the Service
/// names the address itself.
pub type HostnameLookup<'a> = dyn Fn(&ClusterBackend, IpAddr) -> Option<Arc<str>> + 'a;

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

/// Returns an empty vote counter, or `None` if this instance decides alone.
fn new_vote_counter(config: &Config, health: &HealthConfig) -> Option<VoteCounter> {
    match &health.quorum {
        QuorumConfig::Local => None,
        QuorumConfig::Majority(majority) => Some(VoteCounter::new(&config.voters(), majority.allow_single_voter)),
    }
}

/// Returns the time for which few enough probes must fail before an isolation ends. It is sufficient for an
/// Up vote.
fn isolation_hold(health: &HealthConfig) -> Duration {
    health.interval * u32::from(health.thresholds.rise.get())
}

/// Returns the service's key if it has its own probe specification. Its endpoints then share their verdicts
/// with no other service.
fn exclusive_service(key: &ServiceKey, backend: &ClusterBackend) -> Option<ServiceKey> {
    backend.probe.is_some().then(|| key.clone())
}

impl HealthMonitor {
    /// `seed` is a new random number for each start.
    pub fn start(config: &Config, health: &HealthConfig, seed: u64) -> HealthMonitor {
        let prober = ProberHandle::start(health, seed);
        let mut monitor = HealthMonitor::new(config, health, prober, None);
        monitor.log_quorum(health);
        monitor.reporter = ReporterHandle::start(config, health, monitor.tracker.vote_counter(), seed);
        monitor
    }

    fn new(
        config: &Config,
        health: &HealthConfig,
        prober: ProberHandle,
        reporter: Option<ReporterHandle>,
    ) -> HealthMonitor {
        let (own_voter, vote_counter) = (own_voter(config, health), new_vote_counter(config, health));
        HealthMonitor {
            config: health.clone(),
            prober,
            tracker: HealthTracker::new(config.cluster_names(), own_voter, vote_counter, isolation_hold(health)),
            reporter,
            endpoints_by_service: HashMap::new(),
            services_by_endpoint: HashMap::new(),
            refused_addresses: BTreeSet::new(),
            rejected_objects: 0,
            requested_reports: BTreeSet::new(),
            isolated: false,
            frozen: false,
            events: Vec::new(),
        }
    }

    /// Logs settings that keep the votes from having an effect.
    fn log_quorum(&self, health: &HealthConfig) {
        let Some(vote_counter) = self.tracker.vote_counter() else { return };
        let (voters, needed) = (vote_counter.voters().count(), vote_counter.quorum().removal_threshold());
        if needed > voters {
            warn!(voters, needed, "too few voters to remove addresses, the votes have no effect");
        }
        if let QuorumConfig::Majority(MajorityConfig { own_cluster: None, .. }) = &health.quorum {
            info!("this instance counts votes but does not vote: set health.cluster to its cluster to change that");
        }
    }

    /// Applies a new configuration. Call [`update_service`](HealthMonitor::update_service) for all services
    /// afterwards, and then [`remove_unused`](HealthMonitor::remove_unused). `seed` is a new random number
    /// for each start.
    pub fn reconfigured(self, config: &Config, health: &HealthConfig, seed: u64, now: Moment) -> HealthMonitor {
        let HealthMonitor { config: before, prober, mut tracker, reporter, isolated, frozen, .. } = self;
        if before != *health {
            prober.send(ProberCommand::Configure(health.clone()));
        }
        let old = tracker.take_vote_counter();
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
        let (reporter, is_new_report) = match reporter {
            Some(reporter) if reporter.can_continue(config, health, new.as_ref()) => (Some(reporter), false),
            _ => (ReporterHandle::start(config, health, new.as_ref(), seed), true),
        };
        let (names, own_voter) = (config.cluster_names(), own_voter(config, health));
        let (tracker, effects) = tracker.reconfigured(names, own_voter, new, isolation_hold(health), is_new_report);
        let mut monitor = HealthMonitor::new(config, health, prober, reporter);
        (monitor.tracker, monitor.isolated, monitor.frozen) = (tracker, isolated, frozen);
        monitor.rejected_objects = self.rejected_objects;
        monitor.services_by_endpoint =
            monitor.tracker.endpoints().map(|endpoint| (endpoint.clone(), BTreeSet::new())).collect();
        monitor.apply_effects(effects);
        monitor
    }

    /// Removes the endpoints that no service uses after a change of the configuration. Returns the services
    /// that need new answers.
    pub fn remove_unused(&mut self, now: Moment) -> Vec<ServiceKey> {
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
        key: &ServiceKey,
        backends: &[ClusterBackend],
        clusters: &[ClusterConfig],
        hostname: &HostnameLookup<'_>,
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
                        warn!(%cluster, service = %key, %address, "address must not be probed, answers contain it without health checks");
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
                self.prober.send(ProberCommand::AddCluster(probe.clone(), endpoint.cluster.clone()));
            }
            self.services_by_endpoint.entry(endpoint).or_default().insert(key.clone());
        }
    }

    /// Performs the effects of a step. Returns the services that need new answers.
    fn apply_effects(&mut self, effects: Effects) -> Vec<ServiceKey> {
        let Effects { changed, votes, rewrite_report, requested_reports, started_probes, ended_probes } = effects;
        self.requested_reports.extend(requested_reports);
        started_probes.into_iter().for_each(|probe| self.prober.send(ProberCommand::Start(probe)));
        ended_probes.into_iter().for_each(|probe| self.prober.send(ProberCommand::Stop(probe)));
        if let Some(reporter) = &self.reporter {
            votes.iter().for_each(|(endpoint, vote)| reporter.send_vote(endpoint, *vote));
            if rewrite_report {
                reporter.rewrite_report();
            }
        }
        self.record_changes(&changed);
        let (isolated, frozen) = (self.tracker.is_isolated(), self.tracker.is_frozen());
        match (std::mem::replace(&mut self.isolated, isolated), isolated) {
            (false, true) => {
                self.record_problem("probes fail in too many clusters, abstaining because this instance may be cut off")
            }
            (true, false) => self.record_recovery("probes reach enough clusters, voting again"),
            (false, false) | (true, true) => {}
        }
        match (std::mem::replace(&mut self.frozen, frozen), frozen) {
            (false, true) => {
                self.record_problem("too many addresses went down at once, removing no more for 10 minutes")
            }
            (true, false) => self.record_recovery("addresses that are down are removed again"),
            (false, false) | (true, true) => {}
        }
        let services: BTreeSet<&ServiceKey> =
            changed.iter().filter_map(|endpoint| self.services_by_endpoint.get(endpoint)).flatten().collect();
        services.into_iter().cloned().collect()
    }

    fn record_problem(&mut self, text: &str) {
        warn!("{text}");
        self.events.push(HealthEvent { cluster: None, text: text.to_owned() });
    }

    fn record_recovery(&mut self, text: &str) {
        info!("{text}");
        self.events.push(HealthEvent { cluster: None, text: text.to_owned() });
    }

    /// Adds an event for each changed endpoint, up to [`MAX_NAMED_ENDPOINTS`], and one event with the number
    /// of further changes.
    fn record_changes(&mut self, changed: &BTreeSet<ProbedEndpoint>) {
        for endpoint in changed.iter().take(MAX_NAMED_ENDPOINTS) {
            // An endpoint without a status has been removed together with its service.
            let Some(status) = self.tracker.status(endpoint) else { continue };
            let text = format!("{} is {}", endpoint.host_port(), status.label());
            self.events.push(HealthEvent { cluster: Some(endpoint.cluster.clone()), text });
        }
        if let Some(more) = changed.len().checked_sub(MAX_NAMED_ENDPOINTS).filter(|more| *more > 0) {
            let text = format!("{more} more addresses changed at the same time");
            self.events.push(HealthEvent { cluster: None, text });
        }
    }

    /// Returns the events since the last call.
    pub fn take_events(&mut self) -> Vec<HealthEvent> {
        std::mem::take(&mut self.events)
    }

    /// Sets whether a release directive is in effect, which allows the removal of any number of addresses
    /// from answers. Returns the services that need new answers.
    pub fn set_released(&mut self, released: bool, now: Moment) -> Vec<ServiceKey> {
        let effects = self.tracker.set_released(released, now);
        self.apply_effects(effects)
    }

    /// Returns how answers treat an address of a backend.
    pub fn health_of(
        &self,
        key: &ServiceKey,
        backend: &ClusterBackend,
        address: IpAddr,
        hostname: &HostnameLookup<'_>,
    ) -> Health {
        let Some(port) = probe_port(backend) else { return Health::Fine };
        let host = hostname(backend, address).map_or(EndpointHost::Address(address), EndpointHost::Name);
        let cluster = self.tracker.clusters()[backend.cluster.index()].clone();
        self.tracker.health(&ProbedEndpoint { cluster, host, port, service: exclusive_service(key, backend) })
    }

    /// Waits for the next result of the prober. Cancelling the future loses no result.
    pub async fn next_update(&mut self) -> ProbeUpdate {
        let HealthMonitor { prober, reporter, .. } = self;
        let panic = async {
            match reporter {
                Some(reporter) => reporter.wait_for_panic().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            update = prober.updates.recv() => match update {
                Some(update) => update,
                // The prober only ends if it panics. Without it, all verdicts would stay as they are.
                None => propagate_panic(&mut prober.task).await,
            },
            never = panic => never,
        }
    }

    /// Returns the next result of the prober if it is available already.
    pub fn try_next_update(&mut self) -> Option<ProbeUpdate> {
        self.prober.updates.try_recv().ok()
    }

    /// Applies a result of the prober. Returns the services that need new answers.
    pub fn apply_probe_update(&mut self, update: ProbeUpdate, now: Moment) -> Vec<ServiceKey> {
        let effects = self.tracker.apply_probe_update(&update.probe, update.vote, update.failing, now);
        self.apply_effects(effects)
    }

    /// Applies heartbeats and vote reports that were read from the API server of `cluster`. They only affect
    /// the vote of that cluster. Returns the services that need new answers.
    pub fn apply_vote_objects(&mut self, cluster: ClusterId, update: Update, now: Moment) -> Vec<ServiceKey> {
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

    /// Returns the running replicas of a cluster, and the size of its stored votes in bytes.
    pub fn reporting_replicas(&self, cluster: ClusterId, now: Moment) -> (BTreeSet<Arc<str>>, usize) {
        let cluster = &self.tracker.clusters()[cluster.index()];
        let vote_counter = self.tracker.vote_counter();
        let replicas = vote_counter.map(|votes| (votes.running_replicas(cluster, now), votes.report_size(cluster)));
        replicas.unwrap_or_default()
    }

    /// Returns the clusters whose vote reports must be listed again, since the last call.
    pub fn take_report_requests(&mut self) -> BTreeSet<Label> {
        std::mem::take(&mut self.requested_reports)
    }

    /// Applies the passing of time. Returns the services that need new answers.
    pub fn tick(&mut self, now: Moment) -> Vec<ServiceKey> {
        let effects = self.tracker.tick(now);
        self.apply_effects(effects)
    }

    /// Returns the time of the next call to [`tick`](HealthMonitor::tick).
    pub fn next_deadline(&self) -> Option<Moment> {
        self.tracker.next_deadline()
    }

    /// Returns the counters of the prober, which change without any other event.
    pub fn probe_counters(&self) -> Arc<ProbeCounters> {
        self.prober.counters.clone()
    }

    /// Returns the values for metrics, except for those of [`probe_counters`](HealthMonitor::probe_counters).
    pub fn sample(&self) -> HealthSample {
        let StatusCounts { up, unknown, suspect, down } = self.tracker.status_counts();
        let labelled = |labels: [&'static str; 3], counts: [u64; 3]| labels.into_iter().zip(counts).collect();
        HealthSample {
            own_votes: labelled(["up", "down", "abstain"], self.tracker.own_vote_counts().map(|count| count as u64)),
            transitions: labelled(["fine", "suspect", "down"], self.tracker.transitions()),
            up: up as u64,
            unknown: unknown as u64,
            suspect: suspect as u64,
            down: down as u64,
            isolated: self.tracker.is_isolated(),
            frozen: self.tracker.is_frozen(),
            refused_addresses: self.refused_addresses.len() as u64,
            unknown_endpoint_votes: self.tracker.unknown_endpoint_votes(),
            ..HealthSample::default()
        }
    }

    /// Returns the number of a service's endpoints by status, for each cluster.
    pub fn status_counts_of(&self, service: &ServiceKey) -> BTreeMap<Label, StatusCounts> {
        let mut clusters = BTreeMap::<Label, StatusCounts>::new();
        for endpoint in self.endpoints_by_service.get(service).into_iter().flatten() {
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

    /// Returns the endpoints of a service with their status and votes, as `signpost explain` shows them.
    pub fn endpoint_health(&self, service: &ServiceKey, now: Moment) -> Vec<EndpointHealth> {
        let label = |vote| match vote {
            Vote::Up => "up",
            Vote::Down => "down",
            Vote::Abstain => "abstains",
        };
        let endpoint_health = |endpoint: &ProbedEndpoint| {
            let votes = match self.tracker.vote_counter() {
                Some(vote_counter) => vote_counter
                    .votes(endpoint)
                    .map(|(cluster, vote, last_heartbeat)| VoteStatus {
                        cluster: Some(cluster.to_string()),
                        vote: label(vote).to_owned(),
                        heartbeat_age_seconds: last_heartbeat.map(|at| (now - at).as_secs_f64()),
                    })
                    .collect(),
                None => {
                    let vote = label(self.tracker.own_vote(endpoint)).to_owned();
                    vec![VoteStatus { cluster: None, vote, heartbeat_age_seconds: None }]
                }
            };
            Some(EndpointHealth {
                cluster: endpoint.cluster.to_string(),
                endpoint: endpoint.host_port().to_string(),
                probe: self.tracker.probe_description(endpoint),
                health: self.tracker.status(endpoint)?.label().to_owned(),
                votes,
            })
        };
        self.endpoints_by_service.get(service).into_iter().flatten().filter_map(endpoint_health).collect()
    }

    /// Returns the voters and this instance's report for metrics, or `None` if this instance decides alone.
    pub fn voter_samples(&self) -> Option<(Vec<VoterSample>, OwnReportSample)> {
        let vote_counter = self.tracker.vote_counter()?;
        let sample = |voter: VoterStatus| VoterSample {
            cluster: voter.cluster.to_string(),
            counted_replicas: voter.counted as u64,
            last_heartbeat: voter.last_heartbeat.map(|at| at.0),
            ignored_replicas: IgnoreReason::ALL
                .iter()
                .zip(voter.ignored)
                .map(|(reason, count)| (reason.label(), count as u64))
                .collect(),
        };
        let own_report = self.reporter.as_ref().map(|reporter| reporter.sample(vote_counter)).unwrap_or_default();
        let own_report = OwnReportSample { rejected_objects: self.rejected_objects, ..own_report };
        Some((vote_counter.voters().map(sample).collect(), own_report))
    }
}

/// Reports whether an address is in the ingress ranges of another cluster, and not in those of its own. The ranges of
/// registered clusters do not count: they are a common limit for all of them, and other clusters may have addresses in
/// the same ranges.
fn belongs_to_another_cluster(address: IpAddr, cluster: ClusterId, clusters: &[ClusterConfig]) -> bool {
    let contains = |cluster: &ClusterConfig| cluster.ingress.contains(address);
    !contains(&clusters[cluster.index()]) && clusters.iter().any(|other| !other.is_registered() && contains(other))
}

#[cfg(test)]
mod tests;
