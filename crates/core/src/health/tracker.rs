//! Health of all external addresses as one instance knows it: own probe results, votes of all clusters, and
//! the verdicts that follow from them.

mod endpoint;
mod evaluation;
mod memory;
mod own_votes;
mod safeguards;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use endpoint::{ProbeStatus, TrackedEndpoint};
pub use evaluation::KeptReason;
use memory::EndpointMemory;
pub use memory::HealthMemory;

use super::circuit_breaker::{CircuitBreaker, EndpointLosses};
use super::isolation::{IsolationDetector, ReachableEndpoints};
use super::{AddressFamily, Health, HealthVerdict, IgnoreReason, Probe, ProbeState, Vote, VoteChanges, VoteCounter};
use crate::model::votes::ProbedEndpoint;
use crate::model::{Label, Moment};

/// Probes of one endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeTargets {
    /// Probed addresses in order. A host name may resolve to several addresses, and to other ones in each cluster.
    pub probes: Vec<Probe>,
    /// True if connections from inside the owning cluster also pass through the load balancer (`ipMode:
    /// Proxy`).
    pub is_proxied: bool,
}

/// Actions that follow from an input. The caller performs them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Effects {
    /// Endpoints whose [`Health`] changed. Services that use them need new answers.
    pub changed: BTreeSet<ProbedEndpoint>,
    /// Changed votes of this instance, which belong into its report.
    pub votes: Vec<(ProbedEndpoint, Vote)>,
    /// True if the API server returned another report than the written one, so that all of it must be written
    /// again.
    pub rewrite_report: bool,
    /// Clusters whose vote reports must be listed again.
    pub requested_reports: Vec<Label>,
    /// Targets to probe periodically from now on.
    pub started_probes: Vec<Probe>,
    pub ended_probes: Vec<Probe>,
    /// Targets on which another cluster has begun to vote Down. They need [`ProbeHistory::hurry`](super::ProbeHistory::hurry).
    pub urgent_probes: Vec<Probe>,
    /// Clusters with an endpoint that this instance has reached for the first time. Their snapshots record this.
    pub reached_clusters: BTreeSet<Label>,
    /// Families in which the network of this instance works again. All their targets need
    /// [`ProbeHistory::reset_failure_rate`](super::ProbeHistory::reset_failure_rate).
    pub reconnected: Vec<AddressFamily>,
}

/// Identity of this instance among the voters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnVoter {
    pub cluster: Label,
    pub replica: Arc<str>,
}

/// Minimum time between two requests to write the whole vote report again.
const REWRITE_INTERVAL: Duration = Duration::from_secs(10);

/// Status of an endpoint as shown to operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndpointStatus {
    Up,
    Unknown,
    Suspect,
    Down,
}

impl EndpointStatus {
    pub fn label(self) -> &'static str {
        match self {
            EndpointStatus::Up => "up",
            EndpointStatus::Unknown => "unknown",
            EndpointStatus::Suspect => "suspect",
            EndpointStatus::Down => "down",
        }
    }
}

/// Number of endpoints by [`EndpointStatus`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StatusCounts {
    pub up: usize,
    pub unknown: usize,
    pub suspect: usize,
    pub down: usize,
}

/// Health of all endpoints, as a state machine without I/O and clock.
#[derive(Debug, Clone)]
pub struct HealthTracker {
    /// `None` if this instance decides alone.
    vote_counter: Option<VoteCounter>,
    own_voter: Option<OwnVoter>,
    /// Time of the last request to write the whole vote report again.
    last_rewrite: Option<Moment>,
    /// Time without too many failures after which this instance no longer counts as isolated.
    isolation_hold: Duration,
    /// Names of the clusters. Their positions are the cluster numbers in this module.
    clusters: Vec<Label>,
    endpoints: BTreeMap<ProbedEndpoint, TrackedEndpoint>,
    probes: HashMap<Probe, ProbeStatus>,
    /// Knowledge of an earlier process about endpoints that are not tracked yet, with the time of its arrival.
    remembered: HashMap<ProbedEndpoint, (EndpointMemory, Moment)>,
    /// Next deadline of each endpoint that has one.
    deadlines: BTreeSet<(Moment, ProbedEndpoint)>,
    /// Down endpoints of each cluster.
    down: EndpointLosses,
    /// Number of endpoints with the verdict Up, by cluster number.
    up: Vec<usize>,
    /// Endpoints that show whether this instance is cut off.
    reachable: ReachableEndpoints,
    breaker: CircuitBreaker,
    /// Isolation by [`AddressFamily`].
    isolation: [IsolationDetector; 2],
    /// Result of [`HealthTracker::is_isolated`].
    isolated: bool,
    /// True if the circuit breaker has postponed a removal.
    frozen: bool,
    /// Number of endpoints by [`EndpointStatus`].
    status_counts: [usize; 4],
    /// Number of endpoints by the published [`Vote`] of this instance.
    own_vote_counts: [usize; 3],
    /// Number of changes so far by new [`Health`].
    transitions: [u64; 5],
    /// Number of received votes on endpoints that are unknown to this instance.
    unknown_endpoint_votes: u64,
}

impl HealthTracker {
    /// `own_voter` is `None` if this instance does not vote, and `vote_counter` is `None` if it decides
    /// alone. See [`IsolationDetector::update`] for `isolation_hold`.
    pub fn new(
        clusters: Vec<Label>,
        own_voter: Option<OwnVoter>,
        vote_counter: Option<VoteCounter>,
        isolation_hold: Duration,
    ) -> HealthTracker {
        let down = EndpointLosses(vec![(0, 0); clusters.len()]);
        let reachable = ReachableEndpoints::new(clusters.len());
        HealthTracker {
            vote_counter,
            own_voter,
            last_rewrite: None,
            isolation_hold,
            up: vec![0; clusters.len()],
            breaker: CircuitBreaker::new(clusters.len()),
            clusters,
            endpoints: BTreeMap::new(),
            probes: HashMap::new(),
            remembered: HashMap::new(),
            deadlines: BTreeSet::new(),
            down,
            reachable,
            isolation: Default::default(),
            isolated: false,
            frozen: false,
            status_counts: [0; 4],
            own_vote_counts: [0; 3],
            transitions: [0; 5],
            unknown_endpoint_votes: 0,
        }
    }

    /// Moves the state to another configuration. Endpoints of removed clusters are dropped. With
    /// `is_new_report`, the report starts empty, so all votes are published again.
    pub fn reconfigured(
        self,
        clusters: Vec<Label>,
        own_voter: Option<OwnVoter>,
        vote_counter: Option<VoteCounter>,
        isolation_hold: Duration,
        is_new_report: bool,
    ) -> (HealthTracker, Effects) {
        let mut effects = Effects::default();
        let mut tracker = HealthTracker::new(clusters, own_voter, vote_counter, isolation_hold);
        let position = |old: usize| tracker.clusters.iter().position(|name| *name == self.clusters[old]);
        tracker.breaker = self.breaker.renumbered(tracker.clusters.len(), position);
        (tracker.isolation, tracker.isolated, tracker.frozen) = (self.isolation, self.isolated, self.frozen);
        tracker.unknown_endpoint_votes = self.unknown_endpoint_votes;
        tracker.transitions = self.transitions;
        (tracker.probes, tracker.remembered) = (self.probes, self.remembered);
        tracker.probes.values_mut().for_each(|status| status.endpoints.clear());
        for (endpoint, tracked) in self.endpoints {
            let Some(cluster) = tracker.clusters.iter().position(|name| *name == endpoint.cluster) else { continue };
            let own_vote = if is_new_report { Vote::Abstain } else { tracked.own_vote };
            tracker.insert(endpoint, TrackedEndpoint { cluster, own_vote, ..tracked }, &mut effects);
        }
        tracker.probes.retain(|probe, status| {
            let is_used = !status.endpoints.is_empty();
            if !is_used {
                effects.ended_probes.push(probe.clone());
            }
            is_used
        });
        (tracker, effects)
    }

    /// Adds an endpoint, or changes how it is probed.
    pub fn track(&mut self, endpoint: &ProbedEndpoint, mut targets: ProbeTargets) -> Effects {
        /// Maximum number of addresses that are probed per host name.
        const MAX_PROBES_PER_HOSTNAME: usize = 3;
        let mut effects = Effects::default();
        let known = self.endpoints.get(endpoint).map(|tracked| tracked.targets.probes.as_slice()).unwrap_or_default();
        // Prefer targets that are probed already, because a host name may resolve to other addresses each time.
        targets.probes.sort_by_cached_key(|probe| (!known.contains(probe), probe.clone()));
        targets.probes.truncate(MAX_PROBES_PER_HOSTNAME);
        targets.probes.sort();
        match self.endpoints.get_mut(endpoint) {
            Some(tracked) if tracked.targets == targets => {}
            Some(_) => {
                let Some(tracked) = self.remove(endpoint) else { return effects };
                let before = tracked.targets.probes.clone();
                self.insert(endpoint.clone(), TrackedEndpoint { targets, ..tracked }, &mut effects);
                self.drop_unused_probes(&before, &mut effects);
                self.update_own_vote(endpoint, &mut effects);
            }
            None => {
                let Some(cluster) = self.clusters.iter().position(|name| *name == endpoint.cluster) else {
                    return effects;
                };
                self.insert(endpoint.clone(), TrackedEndpoint::new(cluster, targets), &mut effects);
                self.apply_memory(endpoint, &mut effects);
            }
        }
        effects
    }

    /// Removes an endpoint that no service uses.
    pub fn untrack(&mut self, endpoint: &ProbedEndpoint) -> Effects {
        let mut effects = Effects::default();
        if let Some(tracked) = self.remove(endpoint) {
            self.drop_unused_probes(&tracked.targets.probes, &mut effects);
            if let Some(at) = tracked.removed_at {
                self.breaker.forget_removal(tracked.cluster, at);
            }
            if tracked.own_vote != Vote::Abstain {
                effects.votes.push((endpoint.clone(), Vote::Abstain));
            }
        }
        effects
    }

    fn insert(&mut self, endpoint: ProbedEndpoint, mut tracked: TrackedEndpoint, effects: &mut Effects) {
        for probe in &tracked.targets.probes {
            let status = self.probes.entry(probe.clone()).or_insert_with(|| {
                effects.started_probes.push(probe.clone());
                ProbeStatus::default()
            });
            status.endpoints.insert(Box::new(endpoint.clone()));
        }
        tracked.failing = self.all_failing(&tracked.targets.probes);
        let was_reached = |probe| self.probes.get(probe).is_some_and(|status| status.reached);
        tracked.was_reached |= !tracked.failing && tracked.targets.probes.iter().any(was_reached);
        tracked.reachability = tracked.reachability(&self.probes, self.vote_counter.is_none());
        let cluster = tracked.cluster;
        self.down.0[cluster].0 += 1;
        self.up[cluster] += usize::from(tracked.is_up());
        self.reachable.replace(cluster, None, tracked.reachability);
        self.down.0[cluster].1 += usize::from(tracked.health == Health::Down);
        self.deadlines.extend(tracked.deadline.map(|at| (at, endpoint.clone())));
        self.status_counts[tracked.status() as usize] += 1;
        self.own_vote_counts[tracked.own_vote as usize] += 1;
        self.endpoints.insert(endpoint, tracked);
    }

    fn remove(&mut self, endpoint: &ProbedEndpoint) -> Option<TrackedEndpoint> {
        let tracked = self.endpoints.remove(endpoint)?;
        self.status_counts[tracked.status() as usize] -= 1;
        self.own_vote_counts[tracked.own_vote as usize] -= 1;
        let cluster = tracked.cluster;
        self.down.0[cluster].0 -= 1;
        self.up[cluster] -= usize::from(tracked.is_up());
        self.down.0[cluster].1 -= usize::from(tracked.health == Health::Down);
        self.reachable.replace(cluster, tracked.reachability, None);
        if let Some(at) = tracked.deadline {
            self.deadlines.remove(&(at, endpoint.clone()));
        }
        for probe in &tracked.targets.probes {
            if let Some(status) = self.probes.get_mut(probe) {
                status.endpoints.remove(endpoint);
            }
        }
        Some(tracked)
    }

    fn drop_unused_probes(&mut self, probes: &[Probe], effects: &mut Effects) {
        for probe in probes {
            if self.probes.get(probe).is_some_and(|status| status.endpoints.is_empty()) {
                self.probes.remove(probe);
                effects.ended_probes.push(probe.clone());
            }
        }
    }

    fn all_failing(&self, probes: &[Probe]) -> bool {
        probes.iter().all(|probe| self.probes.get(probe).is_some_and(|status| status.failing))
    }

    /// Applies a changed probe result.
    pub fn apply_probe_update(&mut self, probe: &Probe, state: ProbeState, now: Moment) -> Effects {
        let ProbeState { vote, failing, is_rejected } = state;
        let mut effects = Effects::default();
        // The probe may have been stopped while this update was on its way.
        let Some(status) = self.probes.get_mut(probe) else { return effects };
        let endpoints: Vec<ProbedEndpoint> = status.endpoints.iter().map(|endpoint| (**endpoint).clone()).collect();
        status.reached |= vote == Vote::Up;
        (status.failing, status.is_rejected) = (failing, is_rejected);
        // The vote of an earlier process applies until the prober has enough results.
        if vote != Vote::Abstain {
            status.vote = vote;
        }
        for endpoint in &endpoints {
            let Some(tracked) = self.endpoints.get(endpoint) else { continue };
            let all_failing = self.all_failing(&tracked.targets.probes);
            let Some(tracked) = self.endpoints.get_mut(endpoint) else { continue };
            tracked.failing = all_failing;
            // Other addresses of the endpoint may not have a result yet, which proves nothing.
            tracked.was_reached |= !failing;
            self.update_reachability(endpoint);
        }
        self.update_safeguards(now, &mut effects);
        for endpoint in &endpoints {
            self.evaluate(endpoint, now, &mut effects);
        }
        effects
    }

    /// Lets `update` change the received votes, and evaluates the affected endpoints.
    pub fn update_votes(&mut self, now: Moment, update: impl FnOnce(&mut VoteCounter) -> VoteChanges) -> Effects {
        let mut effects = Effects::default();
        if let Some(vote_counter) = &mut self.vote_counter {
            let changes = update(vote_counter);
            effects.requested_reports = vote_counter.take_report_requests(now);
            self.evaluate_changes(&changes, now, &mut effects);
        }
        effects.rewrite_report = self.must_rewrite_report(now);
        effects
    }

    /// Reports whether this instance has to write its report again, because the report that it reads back is
    /// not the written one. The objects may have been deleted, overwritten or restored from a backup.
    fn must_rewrite_report(&mut self, now: Moment) -> bool {
        let (Some(own_voter), Some(vote_counter)) = (&self.own_voter, &self.vote_counter) else { return false };
        let counted = vote_counter.check_replica(&own_voter.cluster, &own_voter.replica);
        let is_damaged = matches!(counted, Err(IgnoreReason::Mismatch | IgnoreReason::OtherElectorate));
        let is_due = is_damaged && self.last_rewrite.is_none_or(|at| now - at >= REWRITE_INTERVAL);
        if is_due {
            self.last_rewrite = Some(now);
        }
        is_due
    }

    /// Applies the passing of time. Call it at [`next_deadline`](HealthTracker::next_deadline).
    pub fn tick(&mut self, now: Moment) -> Effects {
        let mut effects = self.update_votes(now, |vote_counter| vote_counter.tick(now));
        // The results of an earlier process may show an isolation.
        self.update_safeguards(now, &mut effects);
        while let Some((at, _)) = self.deadlines.first()
            && *at <= now
            && let Some((_, endpoint)) = self.deadlines.pop_first()
        {
            if let Some(tracked) = self.endpoints.get_mut(&endpoint) {
                tracked.deadline = None;
            }
            self.evaluate(&endpoint, now, &mut effects);
        }
        // An endpoint that is known to be dead from now on may end an isolation.
        self.update_safeguards(now, &mut effects);
        effects
    }

    /// Sets whether a release directive is in effect, which allows the removal of any number of endpoints
    /// from answers.
    pub fn set_released(&mut self, released: bool, now: Moment) -> Effects {
        let mut effects = Effects::default();
        if self.breaker.set_released(released) {
            self.frozen = self.frozen && self.breaker.is_frozen(now);
            self.evaluate_all(now, &mut effects);
        }
        effects
    }

    /// Returns the time of the next call to [`tick`](HealthTracker::tick).
    pub fn next_deadline(&self) -> Option<Moment> {
        let freeze = self.breaker.frozen_until().filter(|_| self.frozen);
        let endpoints = self.deadlines.first().map(|(at, _)| *at);
        let votes = self.vote_counter.as_ref().and_then(VoteCounter::next_deadline);
        let isolation = self.isolation.iter().filter_map(|isolation| isolation.next_deadline(self.isolation_hold));
        endpoints.into_iter().chain(votes).chain(freeze).chain(isolation).min()
    }

    /// Returns the effect on answers. Endpoints that are not probed are [`Health::Fine`].
    pub fn health(&self, endpoint: &ProbedEndpoint) -> Health {
        self.endpoints.get(endpoint).map_or(Health::Fine, |tracked| tracked.health)
    }

    /// Returns `None` for an unknown endpoint.
    pub fn verdict(&self, endpoint: &ProbedEndpoint) -> Option<HealthVerdict> {
        self.endpoints.get(endpoint).map(|tracked| tracked.state.verdict())
    }

    /// Returns `None` for an unknown endpoint.
    pub fn status(&self, endpoint: &ProbedEndpoint) -> Option<EndpointStatus> {
        self.endpoints.get(endpoint).map(TrackedEndpoint::status)
    }

    /// Returns the endpoints of a cluster that this instance has ever reached.
    pub fn reached_endpoints(&self, cluster: &Label) -> impl Iterator<Item = &ProbedEndpoint> {
        let reached = self.endpoints.iter().filter(|(_, tracked)| tracked.was_ever_reached);
        reached.map(|(endpoint, _)| endpoint).filter(move |endpoint| endpoint.cluster == *cluster)
    }

    /// Returns the targets through which an endpoint is probed.
    pub fn probes(&self, endpoint: &ProbedEndpoint) -> &[Probe] {
        self.endpoints.get(endpoint).map(|tracked| tracked.targets.probes.as_slice()).unwrap_or_default()
    }

    /// Describes the probe in the syntax of the annotation.
    pub fn probe_description(&self, endpoint: &ProbedEndpoint) -> String {
        let first = self.endpoints.get(endpoint).and_then(|tracked| tracked.targets.probes.first());
        first.and_then(|probe| probe.spec.as_ref()).map_or_else(|| "tcp".to_owned(), ToString::to_string)
    }

    /// Returns the published vote of this instance.
    pub fn own_vote(&self, endpoint: &ProbedEndpoint) -> Vote {
        self.endpoints.get(endpoint).map_or(Vote::Abstain, |tracked| tracked.own_vote)
    }

    pub fn vote_counter(&self) -> Option<&VoteCounter> {
        self.vote_counter.as_ref()
    }

    /// Takes the vote counter out, to continue with it after a change of the configuration.
    pub fn take_vote_counter(&mut self) -> Option<VoteCounter> {
        self.vote_counter.take()
    }

    /// Returns the names of the clusters, in the order of the configuration.
    pub fn clusters(&self) -> &[Label] {
        &self.clusters
    }

    pub fn endpoints(&self) -> impl Iterator<Item = &ProbedEndpoint> {
        self.endpoints.keys()
    }

    /// Reports whether the circuit breaker stops removals.
    pub fn is_frozen(&self) -> bool {
        self.frozen
    }

    /// Reports whether this instance seems to be cut off and therefore abstains. Missing IPv6 is common, so it
    /// is only reported if the other clusters have no IPv4 endpoints.
    pub fn is_isolated(&self) -> bool {
        self.isolated
    }

    pub fn status_counts(&self) -> StatusCounts {
        let [up, unknown, suspect, down] = self.status_counts;
        StatusCounts { up, unknown, suspect, down }
    }

    /// Returns the number of endpoints by the published [`Vote`] of this instance.
    pub fn own_vote_counts(&self) -> [usize; 3] {
        self.own_vote_counts
    }

    /// Returns the number of changes so far, by new [`Health`].
    pub fn transitions(&self) -> [u64; 5] {
        self.transitions
    }

    /// Returns the Down endpoints of each cluster.
    pub fn down(&self) -> &EndpointLosses {
        &self.down
    }

    /// Returns the number of received votes on endpoints that are unknown to this instance.
    pub fn unknown_endpoint_votes(&self) -> u64 {
        self.unknown_endpoint_votes
    }
}
