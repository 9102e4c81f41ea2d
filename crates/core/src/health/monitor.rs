//! State of all probed addresses. The monitor requests their probes, casts this instance's votes, and finds the services
//! whose verdicts have changed.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use super::ballot::{
    AppliedDirectives, BALLOT_INTERVAL, BallotBox, ChangedVotes, MIN_BALLOT_INTERVAL, VoterStatus, summarize_votes,
};
use super::failure_log::FailureLog;
use super::lost::{Outages, find_lost};
use super::probe::{Probe, ProbeState, ProbeUpdate, ProberCommand, may_be_probed};
use super::quota::ProbeQuotas;
use super::targets::{BalancerNameLookup, ProbeTargets, belongs_to_another_cluster, probed_ports, probes_of};
use super::verdict::{AddressVerdict, VoteTally, votes_for_removal};
use crate::defects::defect;
use crate::ladder::Facts;
use crate::location::is_special_purpose;
use crate::metrics::Scrape;
use crate::model::health::{Ballot, ListedWait, ProbedAddress, Vote};
use crate::model::latency::LatencyReport;
use crate::model::{ClusterBackend, Exposure, FederatedKey, Health, Label, Moment};
use crate::settings::{ClusterSource, Config, HealthConfig, QuorumConfig};
use crate::table::IngressAddresses;

/// Maximum number of addresses that are logged and counted because they must not be probed.
const MAX_REFUSED_ADDRESSES: usize = 100;
/// Maximum number of IP addresses that are probed for the host name of a load balancer.
const MAX_PROBES_PER_HOST_NAME: usize = 3;

/// Health checks of one instance.
pub struct HealthMonitor {
    config: Arc<Config>,
    addresses: BTreeMap<ProbedAddress, AddressState>,
    addresses_by_service: HashMap<FederatedKey, Vec<ProbedAddress>>,
    /// Failing addresses that do not count for a service, see [`find_ignored`](HealthMonitor::find_ignored).
    ignored: HashMap<FederatedKey, Vec<ProbedAddress>>,
    /// Names that have a false condition in some cluster. Their answers also depend on whether their requests succeed.
    doubted: HashSet<FederatedKey>,
    targets: ProbeTargets,
    quotas: ProbeQuotas,
    /// True for IPv4 and for IPv6 once a probe has reached another cluster with that family.
    working_families: [bool; 2],
    /// Ends of the hold times.
    returns: BTreeSet<(Moment, ProbedAddress)>,
    /// State from snapshots for addresses that no service has used yet.
    saved: HashMap<ProbedAddress, SavedHealth>,
    /// Ballots of all clusters. `None`: `quorum: local`.
    ballots: Option<BallotBox>,
    own_ballot: OwnBallot,
    outages: Outages,
    /// Addresses of the own cluster that no other voter reaches, see [`find_lost`].
    lost: BTreeSet<ProbedAddress>,
    /// Addresses that must not be probed, with their clusters.
    refused_addresses: BTreeSet<(Label, IpAddr)>,
    /// Number of addresses that are suspect or down.
    failing: usize,
    /// Number of changes to each value of [`Health`].
    transitions: [u64; 3],
    failure_log: FailureLog,
    effects: HealthEffects,
}

/// Everything that this instance knows about one address.
#[derive(Debug, Default)]
pub struct AddressState {
    /// One probe, or several for the host name of a load balancer.
    pub probes: Vec<Probe>,
    /// Last conclusion from these probes.
    pub result: Option<ProbeState>,
    /// Reason why the probes of this instance fail, such as "connection refused".
    pub failure: Option<Arc<str>>,
    /// True if that conclusion has ever been up, in this process or according to a snapshot.
    pub was_reached: bool,
    proof: Proof,
    /// Vote of this instance.
    pub vote: Vote,
    pub tally: VoteTally,
    verdict: AddressVerdict,
    /// Services and candidate sets that use the address. Boxed, because most sets have one element.
    services: BTreeSet<Box<FederatedKey>>,
}

/// Evidence that the settings of a probe can succeed at an address.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Proof {
    #[default]
    Missing,
    /// The probe has succeeded here or for a voter.
    Current,
    /// Earlier settings have succeeded. That counts until the new ones have a result.
    Inherited,
    /// The settings have changed, and have not succeeded here since then. Only a current vote for up counts.
    Outdated,
}

impl AddressState {
    /// Reports whether the probe has succeeded here or for a voter. After a change of its settings, the first result decides.
    pub fn has_worked(&self) -> bool {
        self.tally.up > 0 || matches!(self.proof, Proof::Current | Proof::Inherited)
    }

    /// Returns how a request fails for this instance, if the address is suspect or down.
    pub fn failed_request(&self) -> Option<ProbeState> {
        self.result.filter(|_| self.health() != Health::Up && self.fails_here() && self.sends_request())
    }

    pub fn health(&self) -> Health {
        self.verdict.health
    }

    /// Returns the probe in the syntax of the annotation `signpost.dev/probe`.
    pub fn describe_probe(&self) -> String {
        self.probes.iter().find_map(|probe| probe.spec.as_ref()).map_or("tcp".to_owned(), ToString::to_string)
    }

    pub fn sends_request(&self) -> bool {
        self.probes.iter().any(Probe::sends_request)
    }

    /// Reports whether the probes of this instance fail.
    pub fn fails_here(&self) -> bool {
        self.result.is_some_and(|result| result != ProbeState::Up)
    }

    /// Reports whether the address is up, and the probes of this instance or of a voter prove it.
    pub fn works(&self) -> bool {
        self.health() == Health::Up && (self.result == Some(ProbeState::Up) || self.tally.up > 0)
    }

    /// Updates the proof after a change of the result or the votes.
    fn update_proof(&mut self, targets: &ProbeTargets) {
        if self.result == Some(ProbeState::Up) || (self.proof == Proof::Missing && self.is_reachable()) {
            self.proof = Proof::Current;
        } else if self.proof == Proof::Inherited && !self.is_undecided(targets) {
            self.proof = Proof::Outdated;
        }
    }

    /// Reports whether one of the probes runs, but has no result yet.
    fn is_undecided(&self, targets: &ProbeTargets) -> bool {
        self.probes.iter().any(|probe| targets.is_undecided(probe))
    }

    /// Returns the facts besides the verdict on which answers depend while any address fails.
    fn evidence(&self) -> (bool, bool, Option<ProbeState>) {
        (self.is_reachable(), self.has_worked(), self.failed_request())
    }

    /// Returns the state for a snapshot, or `None` if the address is up and was never reached.
    fn to_saved(&self, address: &ProbedAddress) -> Option<SavedHealth> {
        let health = self.health();
        if health == Health::Up && !self.was_reached {
            return None;
        }
        let failure = if health != Health::Up && self.fails_here() { self.result } else { None };
        Some(SavedHealth { address: address.to_string(), reached: self.was_reached, health, failure })
    }

    /// Reports whether this instance has ever reached the address, or a cluster votes up.
    fn is_reachable(&self) -> bool {
        self.was_reached || self.tally.up > 0
    }
}

/// Last ballot of this instance.
struct OwnBallot {
    content: Ballot,
    sent_at: Moment,
    /// True if a vote has changed since then.
    is_outdated: bool,
    omitted_parts: usize,
    /// Number of lost addresses that exceed [`Ballot::MAX_LOST`].
    omitted_lost: usize,
}

/// State of an address that a snapshot keeps across a restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedHealth {
    /// Text form of the [`ProbedAddress`].
    pub address: String,
    pub reached: bool,
    pub health: Health,
    /// Failure that this instance has found, if the address is suspect or down. It gives the vote until new probes decide.
    /// A success is not saved, because it could bring back an address that has died in the meantime.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<ProbeState>,
}

/// Work for the monitor's owner.
#[derive(Debug, Default)]
pub struct HealthEffects {
    pub commands: Vec<ProberCommand>,
    /// Ballot to write into the own cluster. The owner adds the waits.
    pub ballot: Option<Ballot>,
    /// True if a ballot has arrived or expired.
    pub has_other_ballots: bool,
    /// Services that need new answers.
    pub services: BTreeSet<FederatedKey>,
    /// Clusters whose [`SavedHealth`] has changed.
    pub unsaved_clusters: BTreeSet<Label>,
}

/// Changes of the configuration and of the services.
impl HealthMonitor {
    /// Creates a monitor for the section `health` of `config`. `instance` names the ballots of this instance.
    pub fn new(config: Arc<Config>, health: &HealthConfig, instance: Arc<str>) -> HealthMonitor {
        let ballot = Ballot { instance, ..Ballot::default() };
        let mut monitor = HealthMonitor {
            config: config.clone(),
            addresses: BTreeMap::new(),
            addresses_by_service: HashMap::new(),
            ignored: HashMap::new(),
            doubted: HashSet::new(),
            targets: ProbeTargets::default(),
            quotas: ProbeQuotas::default(),
            working_families: [false; 2],
            returns: BTreeSet::new(),
            saved: HashMap::new(),
            ballots: None,
            own_ballot: OwnBallot {
                content: ballot,
                sent_at: Moment::default(),
                is_outdated: true,
                omitted_parts: 0,
                omitted_lost: 0,
            },
            outages: Outages::default(),
            lost: BTreeSet::new(),
            refused_addresses: BTreeSet::new(),
            failing: 0,
            transitions: [0; 3],
            failure_log: FailureLog::default(),
            effects: HealthEffects::default(),
        };
        monitor.reconfigure(config, health);
        monitor
    }

    /// Applies a configuration. Call [`update_service`](HealthMonitor::update_service) for all services afterwards, and then
    /// [`remove_unused`](HealthMonitor::remove_unused).
    pub fn reconfigure(&mut self, config: Arc<Config>, health: &HealthConfig) {
        self.config = config;
        self.effects.commands.push(ProberCommand::Configure(health.clone()));
        for state in self.addresses.values_mut() {
            state.services.clear();
        }
        self.addresses_by_service.clear();
        self.ignored.clear();
        self.doubted.clear();
        self.refused_addresses.clear();
        if health.quorum == QuorumConfig::Local {
            self.ballots = None;
            return;
        }
        let digest = self.config.traffic_digest();
        self.own_ballot.content.config = Some(digest);
        let ballots = self.ballots.get_or_insert_default();
        ballots.set_voters(self.config.voters());
        ballots.set_own_config(digest);
        let voters = self.voters().len();
        let needed = self.votes_needed();
        if needed > voters {
            warn!(voters, needed, "too few clusters vote on health, so no failed address can be removed from answers");
        }
        match self.own_cluster() {
            Some(cluster) => {
                info!(%cluster, lease = %self.own_ballot.content.instance, "this instance votes on health")
            }
            None => info!("this instance only counts health votes: to let it vote, set `cluster` to a voting cluster"),
        }
    }

    /// Removes the addresses that no service uses after a change of the configuration, and applies its quorum.
    pub fn remove_unused(&mut self, now: Moment) {
        let all: Vec<ProbedAddress> = self.addresses.keys().cloned().collect();
        for address in &all {
            self.remove_if_unused(address);
            self.evaluate(address, now);
        }
        self.update_lost();
    }

    /// Sets the addresses of a service. Only the load balancers of exported backends are probed.
    pub fn update_service(
        &mut self,
        key: &FederatedKey,
        backends: &[ClusterBackend],
        lookup_name: &BalancerNameLookup<'_>,
        now: Moment,
    ) {
        if backends.iter().any(|backend| Facts::of(backend).has_false_condition) {
            self.doubted.insert(key.clone());
        } else if !self.doubted.is_empty() {
            self.doubted.remove(key);
        }
        self.quotas.forget(key);
        let wanted = self.wanted_probes(key, backends, lookup_name);
        let addresses = wanted.keys().cloned().collect();
        for (address, probes) in wanted {
            self.set_probes(&address, probes, now);
        }
        self.set_addresses(key, addresses);

        let ignored = self.find_ignored(key, backends);
        // `counts_for` still uses the previous list here.
        let newly_ignored = ignored.iter().find(|address| self.counts_for(key, address)).cloned();
        self.set_ignored(key, ignored);
        if let Some(address) = newly_ignored {
            self.warn_if_misconfigured(&address, now);
        }
    }

    /// Returns the probes that a service needs, by address. Logs the IP addresses that must not be probed.
    fn wanted_probes(
        &mut self,
        key: &FederatedKey,
        backends: &[ClusterBackend],
        lookup_name: &BalancerNameLookup<'_>,
    ) -> BTreeMap<ProbedAddress, Vec<Probe>> {
        let mut wanted = BTreeMap::<ProbedAddress, Vec<Probe>>::new();
        for backend in backends {
            if !backend.is_exported_anywhere() || backend.exposure != Exposure::LoadBalancer {
                continue;
            }
            let cluster = self.config.cluster(backend.cluster);
            let ips = IngressAddresses::new(backend, cluster).internal.into_iter();
            for (address, probe) in ips.flat_map(|ip| probes_of(key, backend, &cluster.name, ip, lookup_name)) {
                let ip = probe.address;
                if may_be_probed(ip) && !belongs_to_another_cluster(ip, backend.cluster, &self.config.clusters) {
                    let is_admitted =
                        self.addresses.contains_key(&address) || self.quotas.admit(key, cluster, &self.config);
                    if is_admitted {
                        wanted.entry(address).or_default().push(probe);
                    }
                } else if self.refused_addresses.len() < MAX_REFUSED_ADDRESSES {
                    let is_new = self.refused_addresses.insert((address.cluster, ip));
                    if is_new {
                        let message =
                            "address is reserved or belongs to another cluster, serving it without health checks";
                        warn!(cluster = %cluster.name, service = %key, address = %ip, "{message}");
                    }
                }
            }
        }
        wanted
    }

    /// Returns the failing addresses of a service whose request or port has never worked in any cluster. Such a probe
    /// cannot tell the clusters apart, and would hide the results of the others.
    ///
    /// A cluster's last port always counts. So does a request that was not tried in every ready cluster, and one that
    /// fails with an error while a ready cluster only [declines](ProbeState::Declined) it.
    fn find_ignored(&self, key: &FederatedKey, backends: &[ClusterBackend]) -> Vec<ProbedAddress> {
        if self.failing == 0 {
            return Vec::new();
        }
        let do_requests_count = self.requests_of(key).any(|(_, state)| state.has_worked())
            || backends.iter().any(|backend| self.is_request_untried(key, backend));
        let working = self.addresses_of(key).filter(|(_, state)| state.has_worked());
        let working: BTreeSet<_> = working.map(|(address, state)| (address.port, state.sends_request())).collect();
        let declined = self.declined_in_ready_clusters(key, backends);

        let mut ignored = Vec::new();
        for (address, state) in self.addresses_of(key) {
            if state.health() == Health::Up {
                continue;
            }
            // A cluster that only declines the request is better than this one, so the probe does tell them apart.
            let is_better_elsewhere = state.failed_request() > Some(ProbeState::Declined)
                && declined.iter().any(|declined| declined.port == address.port && declined.cluster != address.cluster);
            if is_better_elsewhere {
                continue;
            }
            let sends_request = state.sends_request();
            if (sends_request && !do_requests_count) || self.has_better_port(address, sends_request, backends, &working)
            {
                ignored.push(address.clone());
            }
        }
        ignored
    }

    /// Returns the addresses of a service whose probes send a request.
    fn requests_of(&self, key: &FederatedKey) -> impl Iterator<Item = (&ProbedAddress, &AddressState)> + use<'_> {
        self.addresses_of(key).filter(|(_, state)| state.sends_request())
    }

    /// Reports whether a backend is ready and has a load balancer, but no request of the service is sent to its cluster.
    fn is_request_untried(&self, key: &FederatedKey, backend: &ClusterBackend) -> bool {
        let cluster = self.config.cluster(backend.cluster);
        backend.ready
            && !backend.ingress.is_empty()
            && !cluster.source.has_addresses()
            && self.requests_of(key).all(|(address, _)| address.cluster != cluster.name)
    }

    /// Returns the addresses of a service that decline its request although their cluster has a ready backend.
    fn declined_in_ready_clusters(&self, key: &FederatedKey, backends: &[ClusterBackend]) -> Vec<&ProbedAddress> {
        let mut declined = Vec::new();
        for (address, state) in self.requests_of(key) {
            if state.failed_request() == Some(ProbeState::Declined)
                && backends.iter().any(|backend| backend.ready && *self.cluster_name(backend) == address.cluster)
            {
                declined.push(address);
            }
        }
        declined
    }

    /// Reports whether the port of `address` has worked in no cluster, while another port of the same backend has.
    /// `working` has each port that has worked, and whether its probe sends a request. Only probes of the same kind count.
    fn has_better_port(
        &self,
        address: &ProbedAddress,
        sends_request: bool,
        backends: &[ClusterBackend],
        working: &BTreeSet<(NonZeroU16, bool)>,
    ) -> bool {
        if working.contains(&(address.port, sends_request)) {
            return false;
        }
        let in_cluster = backends.iter().filter(|backend| *self.cluster_name(backend) == address.cluster);
        let with_port = in_cluster.filter(|backend| probed_ports(backend).any(|port| port == address.port));
        with_port.flat_map(probed_ports).any(|port| working.contains(&(port, sends_request)))
    }

    fn cluster_name(&self, backend: &ClusterBackend) -> &Label {
        &self.config.cluster(backend.cluster).name
    }

    fn set_ignored(&mut self, key: &FederatedKey, ignored: Vec<ProbedAddress>) {
        if ignored.is_empty() {
            self.ignored.remove(key);
        } else {
            self.ignored.insert(key.clone(), ignored);
        }
    }

    /// Passes the shared TCP probes of a host name to its candidate `set`. The name keeps only its own probes.
    pub fn pass_to_set(&mut self, name: &FederatedKey, set: &FederatedKey) {
        let addresses = self.addresses_by_service.get(name).into_iter().flatten().cloned();
        let (shared, of_name) = addresses.partition(|address| address.service.is_none());
        self.set_addresses(set, shared);
        self.set_addresses(name, of_name);
        self.set_ignored(set, self.ignored.get(name).cloned().unwrap_or_default());
    }

    /// Replaces the addresses that `key` uses. They must exist and be sorted.
    fn set_addresses(&mut self, key: &FederatedKey, mut addresses: Vec<ProbedAddress>) {
        let previous = self.addresses_by_service.remove(key).unwrap_or_default();
        for address in addresses.iter().filter(|address| previous.binary_search(address).is_err()) {
            if let Some(state) = self.addresses.get_mut(address) {
                state.services.insert(Box::new(key.clone()));
            }
        }

        let mut dropped = previous;
        dropped.retain(|address| addresses.binary_search(address).is_err());
        if !addresses.is_empty() {
            addresses.shrink_to_fit();
            self.addresses_by_service.insert(key.clone(), addresses);
        }
        // A shared probe goes last, because a paused probe would start without it.
        for address in dropped.iter().rev() {
            if let Some(state) = self.addresses.get_mut(address) {
                state.services.remove(key);
            }
            self.remove_if_unused(address);
        }
    }

    /// Adds an address, or changes its probes.
    fn set_probes(&mut self, address: &ProbedAddress, mut probes: Vec<Probe>, now: Moment) {
        // A host name may resolve to other IP addresses each time, so those that are probed already come first.
        probes.sort_by_cached_key(|probe| (!self.targets.is_probed(probe), probe.clone()));
        probes.dedup();
        probes.truncate(MAX_PROBES_PER_HOST_NAME);
        probes.sort();

        // A TCP probe with settings of its own has no shared probe, but can use what that one has found earlier.
        let shared = ProbedAddress { service: None, ..address.clone() };
        let is_port_known =
            !probes.iter().any(Probe::sends_request) && self.state(&shared).is_some_and(|state| state.was_reached);
        let state = self.addresses.entry(address.clone()).or_insert_with(|| {
            self.quotas.add_address(&address.cluster);
            AddressState::default()
        });
        if state.probes == probes {
            return;
        }

        self.targets.replace(address, &state.probes, &probes, &mut self.effects.commands);
        if state.probes.iter().zip(&probes).any(|(old, new)| old.spec != new.spec) {
            state.proof = if state.has_worked() { Proof::Inherited } else { Proof::Outdated };
        }
        state.probes = probes;

        if let Some(saved) = self.saved.remove(address) {
            state.was_reached = saved.reached;
            state.verdict.health = saved.health;
            state.result = saved.failure;
            self.failing += usize::from(saved.health != Health::Up);
        }
        state.was_reached |= is_port_known;
        self.own_ballot.is_outdated = true;
        self.evaluate(address, now);
    }

    fn remove_if_unused(&mut self, address: &ProbedAddress) {
        if self.addresses.get(address).is_some_and(|state| state.services.is_empty())
            && let Some(state) = self.addresses.remove(address)
        {
            self.targets.replace(address, &state.probes, &[], &mut self.effects.commands);
            self.failing -= usize::from(state.health() != Health::Up);
            self.outages.remove(address);
            self.quotas.remove_address(&address.cluster);
            self.own_ballot.is_outdated = true;
        }
    }

    /// Returns the number of names with an address in `cluster` that is not probed because of `limits.memoryPerPeer`.
    pub fn unprobed_names(&self, cluster: &Label) -> usize {
        self.quotas.unprobed_names(cluster)
    }

    /// Returns the state of a cluster's addresses for its snapshot.
    pub fn save(&self, cluster: &Label) -> Vec<SavedHealth> {
        let in_cluster = self.addresses().filter(|(address, _)| address.cluster == *cluster);
        in_cluster.filter_map(|(address, state)| state.to_saved(address)).collect()
    }

    /// Continues with the state from a cluster's snapshot. Call it before the cluster's services are added.
    pub fn restore(&mut self, cluster: &Label, all: Vec<SavedHealth>) {
        if defect!(RestartForgetsHealth) {
            return;
        }
        for saved in all {
            if let Some(address) = ProbedAddress::parse(cluster.clone(), &saved.address)
                && !self.addresses.contains_key(&address)
            {
                self.saved.insert(address, saved);
            }
        }
    }
}

/// Probe results, ballots and timers.
impl HealthMonitor {
    pub fn apply_probe_update(&mut self, update: &ProbeUpdate, now: Moment) {
        for address in self.targets.record(update, &mut self.effects.commands) {
            self.evaluate(&address, now);
        }
    }

    /// Records why the probes of an address fail, after its result was derived.
    fn update_failure(&mut self, address: &ProbedAddress, now: Moment) {
        let Some(state) = self.addresses.get_mut(address) else { return };
        let failure = if state.fails_here() { self.targets.failure(&state.probes) } else { None };
        let previous = std::mem::replace(&mut state.failure, failure.clone());
        if failure == previous {
            return;
        }
        let Some(reason) = failure else { return };

        let cluster = &address.cluster;
        let is_logged = self.failure_log.admit(Some(cluster), &reason, now);
        if is_logged {
            let address = address.to_string();
            let probe = state.describe_probe();
            info!(%cluster, address, probe, reason = &*reason, "probe fails");
        }
        self.warn_if_misconfigured(address, now);
    }

    fn warn_if_misconfigured(&mut self, address: &ProbedAddress, now: Moment) {
        let state = &self.addresses[address];
        let Some(reason) = state.failure.clone() else { return };
        if !self.is_misconfigured(address, state) {
            return;
        }
        let is_logged = self.failure_log.admit(None, &reason, now);
        if is_logged {
            let address = address.to_string();
            let probe = state.describe_probe();
            warn!(
                address,
                probe,
                reason = &*reason,
                "probe has never succeeded in any cluster, probably misconfigured"
            );
        }
    }

    /// Counts a ballot that an instance has just written in `cluster`.
    pub fn apply_ballot(&mut self, cluster: &Label, ballot: Ballot, now: Moment) {
        if let Some(ballots) = &mut self.ballots {
            let changed = ballots.insert(cluster, ballot, now);
            self.evaluate_changed(changed, now);
            self.update_lost();
        }
        self.effects.has_other_ballots = true;
    }

    /// Sends the next ballot as soon as possible, because its waits or directives have changed.
    pub fn hurry_ballot(&mut self) {
        self.own_ballot.is_outdated = true;
    }

    /// Sets the round-trip times for the next ballots.
    pub fn set_latency(&mut self, report: LatencyReport) {
        self.own_ballot.content.latency = Arc::new(report);
    }

    /// Returns the time of the next call to [`tick`](HealthMonitor::tick).
    pub fn next_deadline(&self) -> Option<Moment> {
        let expiry = self.ballots.as_ref().and_then(BallotBox::next_expiry);
        // Unfinished work is due at once.
        let unfinished = self.targets.is_unfinished().then(Moment::default);
        let hold_end = self.returns.first().map(|(at, _)| *at);
        [unfinished, expiry, hold_end, self.next_ballot()].into_iter().flatten().min()
    }

    /// Ends the ballots and hold times that have expired, and sends the own ballot if it is due.
    pub fn tick(&mut self, now: Moment) {
        let mut changed = ChangedVotes::default();
        if let Some(ballots) = &mut self.ballots {
            self.effects.has_other_ballots |= ballots.next_expiry().is_some_and(|at| at <= now);
            changed = ballots.expire(now);
        }
        while self.returns.first().is_some_and(|(at, _)| *at <= now) {
            let (_, address) = self.returns.pop_first().expect("there is a first hold time");
            changed.addresses.insert(address);
        }
        self.effects.services.extend(self.quotas.take_retries(&self.config));
        changed.addresses.extend(self.targets.resume(&mut self.effects.commands));
        self.evaluate_changed(changed, now);
        self.update_lost();
        if self.next_ballot().is_some_and(|at| at <= now) {
            self.send_ballot(now);
        }
    }

    /// Returns the work that has accrued since the last call.
    pub fn take_effects(&mut self) -> HealthEffects {
        std::mem::take(&mut self.effects)
    }

    fn next_ballot(&self) -> Option<Moment> {
        let interval = if self.own_ballot.is_outdated { MIN_BALLOT_INTERVAL } else { BALLOT_INTERVAL };
        self.own_cluster().map(|_| self.own_ballot.sent_at + interval)
    }

    fn send_ballot(&mut self, now: Moment) {
        if self.own_ballot.is_outdated {
            self.own_ballot.is_outdated = false;
            let (parts, omitted) = summarize_votes(self.addresses().map(|(address, state)| (address, state.vote)));
            if omitted > 0 && self.own_ballot.omitted_parts == 0 {
                warn!(parts = omitted, "too many different votes for one ballot, omitting its largest parts");
            }
            self.own_ballot.content.parts = parts;
            self.own_ballot.omitted_parts = omitted;
        }
        self.own_ballot.sent_at = now;
        self.effects.ballot = Some(self.own_ballot.content.clone());
    }

    /// Derives the lost addresses from the current ballots: those that this instance lists, and those of its own cluster.
    fn update_lost(&mut self) {
        let mut lost = BTreeSet::new();
        if let Some(ballots) = &self.ballots
            && let Some(own) = self.config.own_voter().map(|id| self.config.cluster(id))
        {
            let (listed, omitted) = self.outages.for_ballot(ballots);
            self.own_ballot.is_outdated |= listed != self.own_ballot.content.lost;
            self.own_ballot.content.lost = listed;
            self.own_ballot.omitted_lost = omitted;
            // The probes of an instance outside of the cluster pass the load balancer, so they need no correction.
            if own.source == ClusterSource::InCluster {
                lost = find_lost(ballots, &own.name);
            }
        }
        for state in lost.symmetric_difference(&self.lost).filter_map(|address| self.addresses.get(address)) {
            self.effects.services.extend(state.services.iter().map(|key| (**key).clone()));
        }
        self.lost = lost;
    }

    fn evaluate_changed(&mut self, ChangedVotes { parts, addresses }: ChangedVotes, now: Moment) {
        if !parts.is_empty() {
            self.evaluate_where(|address| parts.contains(&(address.cluster.clone(), address.service.is_none())), now);
        }
        for address in &addresses {
            self.evaluate(address, now);
        }
    }

    fn evaluate_where(&mut self, is_affected: impl Fn(&&ProbedAddress) -> bool, now: Moment) {
        let addresses: Vec<ProbedAddress> = self.addresses.keys().filter(is_affected).cloned().collect();
        for address in &addresses {
            self.evaluate(address, now);
        }
    }

    /// Derives the result, the own vote and the verdict of an address from the current probes and ballots.
    fn evaluate(&mut self, address: &ProbedAddress, now: Moment) {
        let Some(old) = self.addresses.get(address) else { return };
        let is_own_cluster = self.own_cluster() == Some(&address.cluster);
        let result = self.targets.conclude(&old.probes, old.result);
        let was_reached = old.was_reached || result == Some(ProbeState::Up);
        let vote = match result {
            None => Vote::Abstain,
            // Connections from inside a cluster may bypass its load balancers.
            Some(ProbeState::Up) if is_own_cluster && !defect!(OwnSuccessCounts) => Vote::Abstain,
            Some(ProbeState::Up) => Vote::Up,
            // Silence of an address that has never responded may be due to a firewall or a missing route.
            Some(ProbeState::Silent) if !was_reached && (is_own_cluster || !self.expects_response(&old.probes)) => {
                Vote::Abstain
            }
            Some(ProbeState::Silent | ProbeState::Rejected | ProbeState::Declined) => Vote::Down,
        };
        let tally = VoteTally::count(&self.votes_with(address, vote));
        let has_failed_here = vote == Vote::Down && was_reached;
        let verdict = old.verdict.next(tally, self.votes_needed(), has_failed_here, now);
        let is_outage = has_failed_here || (vote == Vote::Down && defect!(NeverReachedIsLost));
        self.outages.set(address, is_outage && !is_own_cluster, now);

        let state = self.addresses.get_mut(address).expect("the address was found above");
        let effects = &mut self.effects;
        let old_health = state.health();
        let old_evidence = state.evidence();
        let had_worked = state.works();
        let has_new_health = verdict.health != old_health;
        let has_new_vote = vote != state.vote;
        // Another cluster has begun to vote down. Faster probes let this instance confirm or contradict that soon.
        if tally.down > state.tally.down && vote != Vote::Down && !defect!(VotesDoNotHurry) {
            effects.commands.extend(state.probes.iter().cloned().map(ProberCommand::Hurry));
        }
        if was_reached != state.was_reached || has_new_health || (has_new_vote && vote == Vote::Down) {
            effects.unsaved_clusters.insert(address.cluster.clone());
        }
        self.own_ballot.is_outdated |= has_new_vote;

        state.result = result;
        state.was_reached = was_reached;
        state.vote = vote;
        state.tally = tally;
        state.verdict = verdict;
        state.update_proof(&self.targets);

        if let Some(at) = verdict.returns_at {
            self.returns.insert((at, address.clone()));
        }
        if has_new_health {
            self.failing += usize::from(verdict.health != Health::Up);
            self.failing -= usize::from(old_health != Health::Up);
            self.transitions[verdict.health as usize] += 1;
        }
        let changes_doubt =
            state.works() != had_worked && address.service.as_ref().is_some_and(|name| self.doubted.contains(name));
        if has_new_health || changes_doubt || (self.failing > 0 && state.evidence() != old_evidence) {
            effects.services.extend(state.services.iter().map(|key| (**key).clone()));
        }

        let old_families = self.working_families;
        for probe in &state.probes {
            if !is_own_cluster && self.targets.is_up(probe) {
                self.working_families[usize::from(probe.address.is_ipv6())] = true;
            }
        }
        self.update_failure(address, now);
        // Once a family is known to work, the silence of its other addresses can become a down vote.
        if self.working_families != old_families {
            self.evaluate_where(|_| true, now);
        }
    }

    /// Reports whether silence is a reason to vote down on an address that this instance has never reached. It is none if
    /// the instance may lack a route, or if no other voter could contradict a firewall.
    fn expects_response(&self, probes: &[Probe]) -> bool {
        let has_other_voters = self.ballots.is_some();
        let has_route = probes.iter().any(|probe| {
            !is_special_purpose(probe.address) && self.working_families[usize::from(probe.address.is_ipv6())]
        });
        (has_other_voters && has_route) || defect!(FirewallMovesClients)
    }

    /// Returns the vote of each voting cluster if this instance votes `own_vote`. With `quorum: local`, returns only that.
    fn votes_with(&self, address: &ProbedAddress, own_vote: Vote) -> Vec<Vote> {
        let Some(ballots) = &self.ballots else { return vec![own_vote] };
        let own = self.own_cluster().map(|cluster| (cluster, &*self.own_ballot.content.instance, own_vote));
        ballots.votes(address, own).collect()
    }

    /// Returns the cluster for which this instance votes.
    fn own_cluster(&self) -> Option<&Label> {
        self.config.own_voter().map(|id| &self.config.cluster(id).name)
    }
}

/// Read access for answers and reports.
impl HealthMonitor {
    /// Returns the health of one IP address of a backend: the worst verdict of its probes that count.
    ///
    /// An address that nobody is known to reach is suspect if the backend's other addresses fail. Otherwise, an instance
    /// without IPv6 would keep the AAAA records of a dead cluster.
    pub fn health_of(
        &self,
        key: &FederatedKey,
        backend: &ClusterBackend,
        ip: IpAddr,
        lookup_name: &BalancerNameLookup<'_>,
    ) -> Health {
        if self.failing == 0 {
            return Health::Up;
        }
        if let Some(health) = self.known_health(key, backend, ip, lookup_name) {
            return health;
        }
        let is_probed = self.counted_states(key, backend, ip, lookup_name).next().is_some();
        if !is_probed {
            return Health::Up;
        }
        let best_known =
            backend.ingress.iter().filter_map(|ip| self.known_health(key, backend, *ip, lookup_name)).min();
        match best_known {
            None | Some(Health::Up) => Health::Up,
            Some(Health::Suspect | Health::Down) => Health::Suspect,
        }
    }

    /// Returns the worst health among the probes of one IP address of a backend, without those that the service `key`
    /// ignores (see [`counts_for`](Self::counts_for)).
    ///
    /// Returns `None` if nothing is known: there is no such probe, or all are up only for lack of a known failure. That is
    /// the case if this instance has never reached the address and no cluster votes up.
    fn known_health(
        &self,
        key: &FederatedKey,
        backend: &ClusterBackend,
        ip: IpAddr,
        lookup_name: &BalancerNameLookup<'_>,
    ) -> Option<Health> {
        let mut worst = Health::Up;
        let mut is_reachable = false;
        for state in self.counted_states(key, backend, ip, lookup_name) {
            worst = worst.max(state.health());
            is_reachable |= state.is_reachable();
        }
        (worst != Health::Up || is_reachable).then_some(worst)
    }

    /// Returns the states of those probes of one IP address of a backend that count for the service `key`.
    fn counted_states(
        &self,
        key: &FederatedKey,
        backend: &ClusterBackend,
        ip: IpAddr,
        lookup_name: &BalancerNameLookup<'_>,
    ) -> impl Iterator<Item = &AddressState> {
        let addresses =
            probes_of(key, backend, self.cluster_name(backend), ip, lookup_name).map(|(address, _)| address);
        addresses.filter(|address| self.counts_for(key, address)).filter_map(|address| self.state(&address))
    }

    /// Reports whether an IP address of a backend has shared TCP probes, and all that count have reached it and are up.
    pub fn is_port_up(
        &self,
        key: &FederatedKey,
        backend: &ClusterBackend,
        ip: IpAddr,
        lookup_name: &BalancerNameLookup<'_>,
    ) -> bool {
        let mut has_shared_probe = false;
        for (address, _) in probes_of(key, backend, self.cluster_name(backend), ip, lookup_name) {
            if address.service.is_some() || !self.counts_for(key, &address) {
                continue;
            }
            if !self.state(&address).is_some_and(|state| state.health() == Health::Up && state.is_reachable()) {
                return false;
            }
            has_shared_probe = true;
        }
        has_shared_probe
    }

    /// Reports whether an IP address of a backend has HTTP or gRPC probes, and all that count succeed here or for a voter.
    pub fn request_succeeds(
        &self,
        key: &FederatedKey,
        backend: &ClusterBackend,
        ip: IpAddr,
        lookup_name: &BalancerNameLookup<'_>,
    ) -> bool {
        let states = self.counted_states(key, backend, ip, lookup_name);
        let mut requests = states.filter(|state| state.probes.iter().any(Probe::reaches_application)).peekable();
        requests.peek().is_some() && requests.all(AddressState::works)
    }

    /// Reports whether an IP address of a backend is in the own cluster, and no other voter reaches one of its probed ports.
    pub fn is_lost(
        &self,
        key: &FederatedKey,
        backend: &ClusterBackend,
        ip: IpAddr,
        lookup_name: &BalancerNameLookup<'_>,
    ) -> bool {
        !self.lost.is_empty()
            && probes_of(key, backend, self.cluster_name(backend), ip, lookup_name)
                .any(|(address, _)| self.is_address_lost(&address) && self.counts_for(key, &address))
    }

    /// Reports whether a probed address is in the own cluster, and no other voter reaches it.
    pub fn is_address_lost(&self, address: &ProbedAddress) -> bool {
        self.lost.contains(address) && self.addresses.contains_key(address)
    }

    /// Returns the addresses for which [`is_address_lost`](Self::is_address_lost) holds.
    pub fn lost_addresses(&self) -> impl Iterator<Item = (&ProbedAddress, &AddressState)> {
        self.lost.iter().filter_map(|address| self.addresses.get_key_value(address))
    }

    /// Reports whether the verdict on an address affects the answers for `service`.
    pub fn counts_for(&self, service: &FederatedKey, address: &ProbedAddress) -> bool {
        self.ignored.get(service).is_none_or(|ignored| ignored.binary_search(address).is_err())
    }

    /// Reports whether an address fails, but affects no answer, because its request or port has never worked in any cluster.
    pub fn is_ignored(&self, address: &ProbedAddress, state: &AddressState) -> bool {
        !state.services.iter().any(|service| self.counts_for(service, address))
    }

    /// Reports whether the probe of an address fails, and is not known to have succeeded in any cluster of its services.
    /// Silence of a private address does not count, because this instance may have no route to it.
    pub fn is_misconfigured(&self, address: &ProbedAddress, state: &AddressState) -> bool {
        let may_lack_route = state.result == Some(ProbeState::Silent)
            && state.probes.iter().all(|probe| is_special_purpose(probe.address));
        if !state.fails_here() || may_lack_route {
            return false;
        }
        // Compare with the same probe at all addresses of the services. For an ignored address, only its port counts.
        let is_ignored = self.is_ignored(address, state);
        let siblings = state.services.iter().flat_map(|service| self.addresses_of(service));
        let mut alike = siblings
            .filter(|(sibling, _)| sibling.service == address.service && (!is_ignored || sibling.port == address.port));
        !alike.any(|(_, sibling)| sibling.has_worked() || sibling.is_undecided(&self.targets))
    }

    pub fn state(&self, address: &ProbedAddress) -> Option<&AddressState> {
        self.addresses.get(address)
    }

    /// Returns all addresses, ordered by cluster.
    pub fn addresses(&self) -> impl Iterator<Item = (&ProbedAddress, &AddressState)> {
        self.addresses.iter()
    }

    /// Returns the addresses of a service in ascending order. An address with an HTTP or gRPC probe has two entries:
    /// first the TCP probe that all services at the address share, then the service's own probe.
    pub fn addresses_of(
        &self,
        service: &FederatedKey,
    ) -> impl Iterator<Item = (&ProbedAddress, &AddressState)> + use<'_> {
        let addresses = self.addresses_by_service.get(service).into_iter().flatten();
        addresses.filter_map(|address| self.addresses.get_key_value(address))
    }

    /// Returns the number of addresses for each value of [`Health`].
    pub fn counts(&self) -> [usize; 3] {
        Health::ALL.map(|health| self.addresses.values().filter(|state| state.health() == health).count())
    }

    /// Returns the number of a cluster's addresses that are suspect or down, and not ignored.
    pub fn failing_count(&self, cluster: &Label) -> usize {
        self.addresses()
            .filter(|(address, state)| {
                state.health() != Health::Up && address.cluster == *cluster && !self.is_ignored(address, state)
            })
            .count()
    }

    /// Reports whether addresses fail and none works. The network of this instance is then the likely cause.
    pub fn has_only_failures(&self) -> bool {
        self.failing > 0 && !self.addresses.values().any(AddressState::works)
    }

    /// Returns the number of changes to each value of [`Health`].
    pub fn transitions(&self) -> [u64; 3] {
        self.transitions
    }

    /// Returns the cluster behind a probed IP address, or `None` if several clusters or none use it.
    pub fn only_cluster_at(&self, ip: IpAddr) -> Option<&Label> {
        self.targets.only_cluster_at(ip)
    }

    /// Returns the voting clusters in the order of their names; none with `quorum: local`.
    pub fn voters(&self) -> Vec<VoterStatus> {
        self.ballots.iter().flat_map(BallotBox::voters).collect()
    }

    /// Returns the vote of each of the [`voters`](HealthMonitor::voters). With `quorum: local`, returns the own vote.
    pub fn votes(&self, address: &ProbedAddress) -> Vec<Vote> {
        self.votes_with(address, self.state(address).map_or(Vote::Abstain, |state| state.vote))
    }

    /// Returns the cluster, the waits and the arrival of each ballot of another instance that has an opinion on waits.
    pub fn waits_of_others(&self) -> impl Iterator<Item = (&Label, &[ListedWait], Moment)> {
        let own = self.own_cluster().map(|cluster| (cluster, &*self.own_ballot.content.instance));
        self.ballots.iter().flat_map(move |ballots| ballots.waits(own))
    }

    /// Returns the directives of each instance whose ballot counts, with its clock at `now`.
    pub fn applied_directives(&self, now: Moment) -> impl Iterator<Item = AppliedDirectives<'_>> {
        self.ballots.iter().flat_map(move |ballots| ballots.applied_directives(now))
    }

    /// Returns the number of down votes that remove an address.
    pub fn votes_needed(&self) -> usize {
        self.ballots.as_ref().map_or(1, |ballots| votes_for_removal(ballots.voters().len()))
    }

    /// Reports whether this instance's ballots come back from the API server. `None`: `quorum: local`.
    pub fn is_own_ballot_counted(&self) -> Option<bool> {
        let ballots = self.ballots.as_ref()?;
        Some(self.own_cluster().is_some_and(|cluster| ballots.has_ballot(cluster, &self.own_ballot.content.instance)))
    }

    pub fn write_metrics(&self, scrape: &mut Scrape) {
        for (health, count) in Health::ALL.into_iter().zip(self.counts()) {
            let label = health.label();
            let changes = self.transitions[health as usize];
            scrape.gauge("signpost_health_addresses", "Probed addresses by verdict.", &[("health", label)], count);
            let help = "Changes of the verdicts on addresses, by the new verdict.";
            scrape.counter("signpost_health_transitions_total", help, &[("to", label)], changes);
        }
        for vote in Vote::ALL {
            let count = self.addresses.values().filter(|state| state.vote == vote).count();
            let help = "Probed addresses by the vote of this instance.";
            scrape.gauge("signpost_health_own_votes", help, &[("vote", vote.label())], count);
        }
        let help = "Addresses excluded from probing; they are served as if they were up.";
        scrape.gauge("signpost_probe_addresses_refused", help, &[], self.refused_addresses.len());

        let Some(ballots) = &self.ballots else { return };
        let is_counted = self.is_own_ballot_counted() == Some(true);
        let help = "1 while the ballots that this instance writes come back from its API server.";
        scrape.gauge("signpost_health_own_ballot_counted", help, &[], is_counted);
        let help = "Parts of this instance's ballot that are omitted, because it would exceed 32 KiB.";
        scrape.gauge("signpost_health_ballot_parts_omitted", help, &[], self.own_ballot.omitted_parts);
        let help = "Lost addresses of other clusters that this instance's ballot omits, because it lists 100 others.";
        scrape.gauge("signpost_health_ballot_lost_omitted", help, &[], self.own_ballot.omitted_lost);
        let help = "Ballots that were ignored, because eight other instances vote for their cluster.";
        scrape.counter("signpost_health_ballots_ignored_total", help, &[], ballots.ignored);
        for VoterStatus { cluster, ballots, config_differs_since, .. } in ballots.voters() {
            let help = "Instances of a voting cluster whose ballots count.";
            let labels = [("cluster", cluster.as_str())];
            scrape.gauge("signpost_health_voter_replicas", help, &labels, ballots);
            let help =
                "1 while an instance of a voting cluster has other orders, clients, returnAfter, clusters or weights.";
            scrape.gauge("signpost_health_voter_config_differs", help, &labels, config_differs_since.is_some());
        }
    }
}

#[cfg(test)]
mod tests;
