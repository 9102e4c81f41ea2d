//! Health of all external addresses as one instance knows it: own probe results, votes of all clusters, and
//! the verdicts that follow from them.
//!
//! Two safeguards prevent wrong verdicts: an isolated instance abstains, and the circuit breaker postpones removals.

mod endpoint;
mod memory;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

pub use endpoint::{EndpointStatus, ProbeTargets};
use endpoint::{ProbeStatus, ReceivedVotes, TrackedEndpoint};
use memory::EndpointMemory;
pub use memory::HealthMemory;

use super::circuit_breaker::{CircuitBreaker, EndpointLosses, LOSS_WINDOW};
use super::isolation::{IsolationDetector, ReachableEndpoints};
use super::{
    AddressFamily, EndpointState, Health, HealthVerdict, IgnoreReason, OwnResult, Probe, ProbeState, Quorum, Vote,
    VoteChanges, VoteCounter, VoteTally,
};
use crate::model::votes::ProbedEndpoint;
use crate::model::{Label, Moment};

/// Minimum time between two rewrites of this instance's whole vote report after it was lost or changed in the API server.
const REWRITE_INTERVAL: Duration = Duration::from_secs(10);
/// Time after an upgrade for which this process may use the health votes that its predecessor handed over. They bridge the
/// gap until it has read the voters' reports itself. The time covers two heartbeats of each voter.
const INHERITED_VOTES_TIMEOUT: Duration = Duration::from_secs(12);

/// Actions that the caller must perform after it has passed an event, such as a probe result, to the health tracker.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Effects {
    /// Endpoints whose [`Health`] changed. Services that use them need new answers.
    pub changed: BTreeSet<ProbedEndpoint>,
    /// Changed health votes of this instance, which the caller must write to its vote report.
    pub votes: Vec<(ProbedEndpoint, Vote)>,
    /// True if this instance must write its whole vote report again, because the copy in the API server differs from what
    /// it wrote.
    pub rewrite_report: bool,
    /// Clusters whose health votes the caller must fetch again, because a running replica's votes are incomplete here.
    pub requested_reports: Vec<Label>,
    /// Targets to probe periodically from now on.
    pub started_probes: Vec<Probe>,
    pub ended_probes: Vec<Probe>,
    /// Probe targets to probe more often (`ProbeHistory::hurry`), because another cluster has begun to vote them Down.
    pub urgent_probes: Vec<Probe>,
    /// Clusters with an endpoint that this instance has reached for the first time. Their snapshots record this.
    pub reached_clusters: BTreeSet<Label>,
    /// Address families (IPv4, IPv6) in which this instance's network works again. The caller must discard the failures
    /// that the outage caused, with `ProbeHistory::reset_failure_rate` on each probe target of the family.
    pub reconnected: Vec<AddressFamily>,
}

/// Identity of this instance among the voters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnVoter {
    pub cluster: Label,
    pub replica: Arc<str>,
}

/// Number of endpoints by [`EndpointStatus`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StatusCounts {
    pub up: usize,
    pub unknown: usize,
    pub suspect: usize,
    pub down: usize,
}

/// Reason why an endpoint with failing probes is not removed from answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeptReason {
    /// This instance has never reached the endpoint, so a firewall may block its probes. Answers do not change.
    NeverReached,
    /// The probes of another cluster, or those of this instance, still reach the endpoint.
    Reached,
    /// Too many endpoints have failed at once.
    CircuitBreaker,
    /// Probes fail in so many clusters that this instance suspects its own network and abstains from voting.
    Isolation,
    TooFewVotes {
        down: usize,
        needed: usize,
    },
}

/// Everything that this instance knows about one endpoint.
#[derive(Debug, Clone, Copy)]
struct Evidence {
    /// Votes of all clusters on the endpoint. If this instance decides alone, its own vote is the only one.
    votes: ReceivedVotes,
    /// Result of this instance's probes alone. It differs from the published vote if the probes prove nothing, for
    /// example because they may bypass the load balancer.
    probed: Vote,
    own_result: OwnResult,
    /// Vote that this instance publishes.
    own_vote: Vote,
}

/// Health of all endpoints, as a state machine without I/O and clock.
#[derive(Debug, Clone, Default)]
pub struct HealthTracker {
    /// Counter of the other instances' votes; `None` if this instance decides alone.
    vote_counter: Option<VoteCounter>,
    own_voter: Option<OwnVoter>,
    /// Time at which the tracker last asked its caller to rewrite this instance's whole vote report.
    last_rewrite: Option<Moment>,
    /// Time for which probes must work again before this instance no longer counts as cut off from the network.
    isolation_hold: Duration,
    /// Names of the clusters. Their positions are the cluster numbers in this module.
    clusters: Vec<Label>,
    endpoints: BTreeMap<ProbedEndpoint, TrackedEndpoint>,
    probes: BTreeMap<Probe, ProbeStatus>,
    /// Health state from the previous process for endpoints that are not tracked yet, with the time of its receipt.
    remembered: HashMap<ProbedEndpoint, (EndpointMemory, Moment)>,
    /// Times at which the health of endpoints must be evaluated again even if no vote changes, earliest first.
    deadlines: BTreeSet<(Moment, ProbedEndpoint)>,
    /// Down endpoints of each cluster.
    down: EndpointLosses,
    /// Number of endpoints with the verdict Up, by cluster number.
    up: Vec<usize>,
    /// Numbers of working and failing endpoints in each cluster. Failures in too many clusters mean that this instance
    /// is cut off.
    reachable: ReachableEndpoints,
    breaker: CircuitBreaker,
    /// Detectors for a failure of this instance's own network, one for each [`AddressFamily`].
    isolation: [IsolationDetector; 2],
    /// True if this instance seems to be cut off from the network, see [`HealthTracker::is_isolated`].
    isolated: bool,
    /// True while the circuit breaker keeps failing endpoints in answers, because too many have failed at once.
    frozen: bool,
    /// Number of endpoints by [`EndpointStatus`].
    status_counts: [usize; 4],
    /// Number of endpoints on which this instance votes Up, Down or Abstain, indexed by [`Vote`].
    own_vote_counts: [usize; 3],
    /// Number of times that an endpoint has changed to each value of [`Health`].
    transitions: [u64; 5],
    /// Number of received votes on endpoints that are unknown to this instance.
    unknown_endpoint_votes: u64,
}

impl HealthTracker {
    /// Creates a tracker without endpoints. `own_voter` is `None` if this instance does not vote. `vote_counter` is `None`
    /// if it ignores the votes of other clusters. After an outage of this instance's network, probes must work for
    /// `isolation_hold` before it votes again.
    pub fn new(
        clusters: Vec<Label>,
        own_voter: Option<OwnVoter>,
        vote_counter: Option<VoteCounter>,
        isolation_hold: Duration,
    ) -> HealthTracker {
        HealthTracker {
            vote_counter,
            own_voter,
            isolation_hold,
            down: EndpointLosses(vec![(0, 0); clusters.len()]),
            up: vec![0; clusters.len()],
            reachable: ReachableEndpoints::new(clusters.len()),
            breaker: CircuitBreaker::new(clusters.len()),
            clusters,
            ..HealthTracker::default()
        }
    }

    /// Returns a tracker for a reloaded configuration, with this tracker's state for the clusters that remain. Set
    /// `is_new_report` if this instance publishes its votes to a new, empty report: all are then published again.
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

    /// Starts to track the health of an endpoint, or changes the targets through which it is probed.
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

    /// Returns the cluster behind a probed address, or `None` if several clusters or none have endpoints there.
    pub fn only_cluster_at(&self, address: IpAddr) -> Option<&Label> {
        let probes = self.probes.range(Probe { address, port: NonZeroU16::MIN, spec: None }..);
        // Endpoints are ordered by cluster.
        let ends = probes.take_while(|(probe, _)| probe.address == address);
        let ends = ends.flat_map(|(_, status)| [status.endpoints.first(), status.endpoints.last()]);
        let mut clusters = ends.flatten().map(|endpoint| &endpoint.cluster);
        clusters.next().filter(|first| clusters.all(|other| other == *first))
    }

    /// Calls `update` to change the stored votes, then updates the health of the endpoints whose votes changed.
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

    /// Reports whether this instance must publish all its health votes again. This is the case if the votes that it reads
    /// back from the API server differ from those it wrote, for example because someone deleted them.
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

    /// Expires old votes and re-evaluates endpoints whose timers are due. Call it at `next_deadline`.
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

    /// Sets whether an operator has overridden the circuit breaker with a `release` directive. While `released` is true,
    /// any number of failing endpoints may be removed from answers.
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

    /// Returns how the endpoint's health affects DNS answers. Endpoints that are not probed are [`Health::Fine`].
    pub fn health(&self, endpoint: &ProbedEndpoint) -> Health {
        self.endpoints.get(endpoint).map_or(Health::Fine, |tracked| tracked.health)
    }

    /// Returns the decision whether an endpoint is up or down, or `None` for an unknown endpoint.
    pub fn verdict(&self, endpoint: &ProbedEndpoint) -> Option<HealthVerdict> {
        self.endpoints.get(endpoint).map(|tracked| tracked.state.verdict())
    }

    /// Returns the endpoint's health as shown to operators (up, unknown, suspect, down); `None` if it is not tracked.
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

    /// Returns how the endpoint is probed, such as `tcp`, in the syntax of the Service annotation that configures probes.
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

    /// Removes and returns the counter of health votes, so that the tracker for a new configuration can reuse it.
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

    /// Reports whether the circuit breaker keeps failing endpoints in answers, because too many have failed at once.
    pub fn is_frozen(&self) -> bool {
        self.frozen
    }

    /// Reports whether this instance's own network seems to be down. IPv4 connectivity decides this, because many hosts
    /// have no IPv6. IPv6 connectivity counts only if the other clusters have no IPv4 endpoints to probe.
    pub fn is_isolated(&self) -> bool {
        self.isolated
    }

    pub fn status_counts(&self) -> StatusCounts {
        let [up, unknown, suspect, down] = self.status_counts;
        StatusCounts { up, unknown, suspect, down }
    }

    /// Returns the number of endpoints on which this instance votes Up, Down or Abstain, indexed by [`Vote`].
    pub fn own_vote_counts(&self) -> [usize; 3] {
        self.own_vote_counts
    }

    /// Returns the number of times that an endpoint has changed to each value of [`Health`].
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

/// Methods that decide from the votes whether each endpoint is up or down (its verdict).
impl HealthTracker {
    /// Returns the reason why a failing endpoint is still in answers. Returns `None` if the endpoint is unknown, works,
    /// or is removed.
    pub fn kept_reason(&self, endpoint: &ProbedEndpoint) -> Option<KeptReason> {
        let tracked = self.endpoints.get(endpoint)?;
        match tracked.health {
            Health::Down => None,
            Health::Fine | Health::Unreached => {
                let has_failed = |probe| self.probes.get(probe).is_some_and(|status| status.vote == Vote::Down);
                tracked.targets.probes.iter().all(has_failed).then_some(KeptReason::NeverReached)
            }
            Health::Disputed => Some(KeptReason::Reached),
            Health::Suspect => {
                let (down, needed) =
                    (self.evidence(endpoint, tracked).votes.tally.down, self.quorum().removal_threshold());
                Some(match down >= needed {
                    true => KeptReason::CircuitBreaker,
                    false if self.is_cut_off_from(tracked) => KeptReason::Isolation,
                    false => KeptReason::TooFewVotes { down, needed },
                })
            }
        }
    }

    fn quorum(&self) -> Quorum {
        self.vote_counter.as_ref().map_or(Quorum::LOCAL, VoteCounter::quorum)
    }

    /// Updates the verdicts on all endpoints.
    pub fn evaluate_all(&mut self, now: Moment, effects: &mut Effects) {
        // Endpoints that respond come first, because `check_removal` asks whether a cluster has any that are Up.
        let endpoints = |failing| self.endpoints.iter().filter(move |(_, tracked)| tracked.failing == failing);
        let all: Vec<_> = endpoints(false).chain(endpoints(true)).map(|(endpoint, _)| endpoint.clone()).collect();
        for endpoint in all {
            self.evaluate(&endpoint, now, effects);
        }
    }

    fn evaluate_changes(&mut self, changes: &VoteChanges, now: Moment, effects: &mut Effects) {
        let unknown = changes.endpoints.iter().filter(|endpoint| !self.endpoints.contains_key(endpoint)).count();
        self.unknown_endpoint_votes += unknown as u64;
        if changes.all {
            return self.evaluate_all(now, effects);
        }
        if defect!(DivergentVerdicts) && changes.endpoints.len() == 2 {
            return;
        }
        for endpoint in &changes.endpoints {
            self.evaluate(endpoint, now, effects);
        }
    }

    /// Updates the verdict on one endpoint.
    fn evaluate(&mut self, endpoint: &ProbedEndpoint, now: Moment, effects: &mut Effects) {
        let quorum = self.quorum();
        let Some(tracked) = self.endpoints.get_mut(endpoint) else { return };
        tracked.inherited_votes.take_if(|inherited| inherited.1 <= now);
        let Some(Evidence { votes, probed, own_result, .. }) = self.update_own_vote(endpoint, effects) else { return };
        let Some(tracked) = self.endpoints.get_mut(endpoint) else { return };
        if probed == Vote::Up && !std::mem::replace(&mut tracked.was_ever_reached, true) {
            effects.reached_clusters.insert(endpoint.cluster.clone());
        }
        let has_new_down_vote = std::mem::replace(&mut tracked.others_down, votes.others_down) < votes.others_down;
        if has_new_down_vote && probed != Vote::Down && !defect!(VotesDoNotHurry) {
            effects.urgent_probes.extend(tracked.targets.probes.iter().cloned());
        }
        let mut tally = votes.tally;
        if defect!(RemovalByOneCluster) && own_result == OwnResult::Failed {
            tally.down = quorum.removal_threshold();
        }
        let is_postponed = tracked.state.should_go_down(tally, quorum) && !self.check_removal(endpoint, now);
        self.frozen |= is_postponed;
        let Some(tracked) = self.endpoints.get_mut(endpoint) else { return };
        let cluster = tracked.cluster;
        self.status_counts[tracked.status() as usize] -= 1;
        self.up[cluster] -= usize::from(tracked.is_up());
        // Successful probes of the own cluster prove nothing. Without other voters, the end of their failures must suffice.
        let is_alone = tally.counted < quorum.majority() && tally.down == 0 && !defect!(OwnRecoveryIgnored);
        let has_recovered = is_alone && tracked.has_failed_while_down && probed == Vote::Up;
        tracked.state.update(
            tally,
            if has_recovered { OwnResult::Reached } else { own_result },
            quorum,
            is_postponed,
            now,
        );
        self.up[cluster] += usize::from(tracked.is_up());
        tracked.was_up |= tracked.is_up() || own_result == OwnResult::Reached;
        let health = match tracked.state.health(tally, own_result, votes.is_reached_by_others, quorum) {
            Health::Fine if probed == Vote::Down && !votes.is_reached_by_others => Health::Unreached,
            health => health,
        };
        tracked.has_failed_while_down =
            health == Health::Down && (tracked.has_failed_while_down || own_result == OwnResult::Failed);
        let before = std::mem::replace(&mut tracked.health, health);
        self.status_counts[tracked.status() as usize] += 1;
        if let Some(at) = tracked.removed_at.take_if(|_| health != Health::Down) {
            self.breaker.forget_removal(cluster, at);
        }
        let is_lost = health == Health::Down || is_postponed;
        tracked.lost_since = if is_lost { tracked.lost_since.or(Some(now)) } else { None };
        let is_known_loss = tracked.lost_since.is_some_and(|since| tracked.is_known_loss || now - since >= LOSS_WINDOW);
        let was_known_loss = std::mem::replace(&mut tracked.is_known_loss, is_known_loss);
        let deadline = tracked.next_deadline(now);
        if deadline != tracked.deadline {
            if let Some(old) = std::mem::replace(&mut tracked.deadline, deadline) {
                self.deadlines.remove(&(old, endpoint.clone()));
            }
            self.deadlines.extend(deadline.map(|at| (at, endpoint.clone())));
        }
        if is_known_loss != was_known_loss {
            self.update_reachability(endpoint);
        }
        if health == before {
            return;
        }
        let down = &mut self.down.0[cluster].1;
        *down = *down + usize::from(health == Health::Down) - usize::from(before == Health::Down);
        effects.changed.insert(endpoint.clone());
        self.transitions[health as usize] += 1;
        self.breaker.record_losses(&self.down, now);
    }
}

/// Methods that compute this instance's health votes and look up those of the other clusters.
impl HealthTracker {
    /// Recomputes this instance's health vote on an endpoint, and adds it to `effects` if it changed. Returns the votes and
    /// probe results for the endpoint, or `None` if it is not tracked.
    fn update_own_vote(&mut self, endpoint: &ProbedEndpoint, effects: &mut Effects) -> Option<Evidence> {
        let evidence = self.evidence(endpoint, self.endpoints.get(endpoint)?);
        let (tracked, vote) = (self.endpoints.get_mut(endpoint)?, evidence.own_vote);
        let before = std::mem::replace(&mut tracked.own_vote, vote);
        self.own_vote_counts[before as usize] -= 1;
        self.own_vote_counts[vote as usize] += 1;
        if before != vote {
            effects.votes.push((endpoint.clone(), vote));
        }
        Some(evidence)
    }

    /// Returns all votes on an endpoint, the conclusion from this instance's probes, and the vote it should publish.
    fn evidence(&self, endpoint: &ProbedEndpoint, tracked: &TrackedEndpoint) -> Evidence {
        let received = self.received_votes(endpoint, tracked);
        let probes = &tracked.targets.probes;
        let probed = self.probe_vote(probes);
        let is_own = self.own_voter.as_ref().is_some_and(|own_voter| own_voter.cluster == endpoint.cluster);
        // Connections from inside the cluster may bypass the load balancer, or may have no route to it.
        let may_bypass = is_own && !tracked.targets.is_proxied;
        // Silence from an address that was never reached may be a firewall. Firewalls rarely refuse connections, so a
        // refusal counts. With `quorum: majority`, another cluster must also vote Down.
        let is_rejected = || probes.iter().all(|probe| self.probes.get(probe).is_some_and(|status| status.is_rejected));
        let is_confirmed = received.is_none_or(|votes| votes.others_down > 0) && !defect!(RefusalIgnored);
        let is_failure_credible =
            || tracked.was_ever_reached || is_confirmed && is_rejected() || defect!(FirewallMovesClients);
        let own_result = match probed {
            Vote::Up if !may_bypass || defect!(OwnSuccessCounts) => OwnResult::Reached,
            Vote::Down if is_failure_credible() && !(may_bypass && defect!(OwnFailuresIgnored)) => OwnResult::Failed,
            Vote::Up | Vote::Down | Vote::Abstain => OwnResult::Inconclusive,
        };
        let is_cut_off = self.is_cut_off_from(tracked) && !(is_own && tracked.targets.is_proxied);
        let own_vote = match own_result {
            _ if is_cut_off => Vote::Abstain,
            OwnResult::Reached => Vote::Up,
            OwnResult::Failed => Vote::Down,
            // An address that has never worked is removed if a majority cannot reach it.
            OwnResult::Inconclusive if received.is_some() && !may_bypass => probed,
            OwnResult::Inconclusive => Vote::Abstain,
        };
        let alone = || ReceivedVotes { tally: VoteTally::single(own_vote, !is_cut_off), ..ReceivedVotes::default() };
        Evidence { votes: received.unwrap_or_else(alone), probed, own_result, own_vote }
    }

    /// Returns the votes of all clusters on an endpoint, or `None` if this instance relies on its own probes alone.
    fn received_votes(&self, endpoint: &ProbedEndpoint, tracked: &TrackedEndpoint) -> Option<ReceivedVotes> {
        let vote_counter = self.vote_counter.as_ref()?;
        let tally = vote_counter.tally(endpoint);
        if let Some((inherited, _)) = tracked.inherited_votes.as_deref()
            && inherited.tally.counted > tally.counted
        {
            return Some(*inherited);
        }
        let own_cluster = self.own_voter.as_ref().map(|own_voter| &own_voter.cluster);
        let (others_down, is_reached_by_others) = vote_counter.votes_of_others(endpoint, own_cluster);
        Some(ReceivedVotes { tally, others_down, is_reached_by_others })
    }

    /// Combines the results of an endpoint's targets: Up if one of them is Up, Down if all are Down.
    fn probe_vote(&self, probes: &[Probe]) -> Vote {
        let vote = |probe| self.probes.get(probe).map_or(Vote::Abstain, |status| status.vote(probe));
        let mut all = probes.iter().map(vote);
        if all.clone().any(|vote| vote == Vote::Up) {
            Vote::Up
        } else if all.all(|vote| vote == Vote::Down) {
            Vote::Down
        } else {
            Vote::Abstain
        }
    }
}

/// Methods that prevent wrong removals of endpoints: detection of an own network outage, and the circuit breaker.
impl HealthTracker {
    /// Checks whether this instance's own network is down, and whether the circuit breaker still keeps failing endpoints in
    /// answers. If either has changed, re-evaluates the health of all endpoints.
    fn update_safeguards(&mut self, now: Moment, effects: &mut Effects) {
        let own_cluster = self.own_voter.as_ref().map(|own_voter| &own_voter.cluster);
        let own = self.clusters.iter().position(|name| Some(name) == own_cluster);
        let before = (self.isolated_families(), self.frozen);
        for family in AddressFamily::ALL {
            self.update_isolation(family, own, now, effects);
        }
        let [ipv4, ipv6] = self.isolated_families();
        self.isolated = ipv4 || (ipv6 && !self.reachable.has_family(AddressFamily::Ipv4, own));
        self.frozen &= self.breaker.is_frozen(now);
        if ([ipv4, ipv6], self.frozen) != before {
            self.evaluate_all(now, effects);
        }
    }

    fn isolated_families(&self) -> [bool; 2] {
        self.isolation.each_ref().map(IsolationDetector::is_isolated)
    }

    /// Reports whether this instance's own network seems to be down for the address family of an endpoint.
    fn is_cut_off_from(&self, tracked: &TrackedEndpoint) -> bool {
        self.isolation[tracked.family() as usize].is_isolated()
    }

    fn update_isolation(&mut self, family: AddressFamily, own: Option<usize>, now: Moment, effects: &mut Effects) {
        if self.isolation[family as usize].starts_review(now) {
            self.forget_failing_endpoints(family);
        }
        let too_many_fail = self.reachable.failing_clusters(family, own) > self.down.tolerated_losses();
        let isolation = &mut self.isolation[family as usize];
        if isolation.too_many_fail() && !too_many_fail && !defect!(OwnOutagesCounted) {
            effects.reconnected.push(family);
        }
        let was_isolated = isolation.is_isolated();
        isolation.update(too_many_fail, self.isolation_hold, now);
        if was_isolated && !isolation.is_isolated() && !defect!(DownVotesOutlastIsolation) {
            self.discard_outdated_votes(family);
        }
    }

    /// Resets Down votes to Abstain for probe targets that respond again. Called when this instance's network recovers.
    fn discard_outdated_votes(&mut self, family: AddressFamily) {
        for (probe, status) in &mut self.probes {
            if status.vote == Vote::Down && !status.failing && AddressFamily::of(probe.address) == family {
                status.vote = Vote::Abstain;
            }
        }
    }

    /// Stops counting the currently failing endpoints of `family` as evidence that this instance's own network is down.
    fn forget_failing_endpoints(&mut self, family: AddressFamily) {
        let failing = self.endpoints.iter().filter(|(_, tracked)| tracked.failing && tracked.family() == family);
        for endpoint in failing.map(|(endpoint, _)| endpoint.clone()).collect::<Vec<_>>() {
            if let Some(tracked) = self.endpoints.get_mut(&endpoint) {
                tracked.was_reached = false;
            }
            self.update_reachability(&endpoint);
        }
    }

    /// Updates whether the endpoint counts as working or failing. These counts reveal an outage of this instance's network.
    fn update_reachability(&mut self, endpoint: &ProbedEndpoint) {
        let Some(tracked) = self.endpoints.get_mut(endpoint) else { return };
        let reachability = tracked.reachability(&self.probes, self.vote_counter.is_none());
        let before = std::mem::replace(&mut tracked.reachability, reachability);
        if reachability != before {
            self.reachable.replace(tracked.cluster, before, reachability);
        }
    }

    /// Reports whether the circuit breaker, which stops mass removals, allows removing this endpoint from answers.
    fn check_removal(&mut self, endpoint: &ProbedEndpoint, now: Moment) -> bool {
        let Some(tracked) = self.endpoints.get_mut(endpoint) else { return false };
        // The endpoint has never worked although its cluster is reachable. A restart finds all of these at once.
        if !tracked.was_up && self.up[tracked.cluster] > 0 && !defect!(RestartOpensBreaker) {
            return self.breaker.check_earlier_loss(tracked.cluster, &self.down, now);
        }
        let is_allowed = self.breaker.check_removal(tracked.cluster, &self.down, now);
        tracked.removed_at = is_allowed.then_some(now);
        is_allowed
    }
}

/// Methods that pass the health state from a process to its successor.
impl HealthTracker {
    /// Returns the health of all endpoints and the circuit breaker's state, for the process that replaces this one.
    pub fn memory(&self, now: Moment) -> HealthMemory {
        let mut endpoints = BTreeMap::<Label, BTreeMap<_, _>>::new();
        for (endpoint, tracked) in &self.endpoints {
            let memory = EndpointMemory {
                was_ever_reached: tracked.was_ever_reached,
                verdict: tracked.state.verdict(),
                health: tracked.health,
                is_known_loss: tracked.is_known_loss,
                probed: self.probe_vote(&tracked.targets.probes),
                votes: self.received_votes(endpoint, tracked),
            };
            endpoints.entry(endpoint.cluster.clone()).or_default().insert(endpoint.to_text(), memory);
        }
        let frozen_until = self.breaker.frozen_until().filter(|until| now < *until);
        HealthMemory { endpoints, frozen_for: frozen_until.map(|until| until - now) }
    }

    /// Restores the health state of the previous process. State for an endpoint that is not tracked yet is kept until
    /// tracking starts. Newer probe results of this process take precedence.
    pub fn restore(&mut self, memory: HealthMemory, now: Moment) -> Effects {
        let mut effects = Effects::default();
        if let Some(duration) = memory.frozen_for {
            self.breaker.freeze_until(now + duration);
        }
        for (cluster, endpoints) in memory.endpoints {
            for (text, memory) in endpoints {
                let Ok(endpoint) = ProbedEndpoint::parse(cluster.clone(), &text) else { continue };
                self.remembered.insert(endpoint.clone(), (memory, now));
                self.apply_memory(&endpoint, &mut effects);
            }
        }
        effects
    }

    /// Gives a tracked endpoint the health state that the previous process had for it. The next `tick` evaluates it.
    fn apply_memory(&mut self, endpoint: &ProbedEndpoint, effects: &mut Effects) {
        if !self.endpoints.contains_key(endpoint) {
            return;
        }
        let Some((memory, at)) = self.remembered.remove(endpoint) else { return };
        let Some(mut tracked) = self.remove(endpoint) else { return };
        for probe in &tracked.targets.probes {
            let Some(status) = self.probes.get_mut(probe) else { continue };
            status.reached |= memory.was_ever_reached;
            if status.vote == Vote::Abstain && memory.probed != Vote::Abstain {
                (status.vote, status.failing) = (memory.probed, status.failing || memory.probed == Vote::Down);
                // The failures were credible if they have changed the answers.
                status.is_rejected |= memory.health > Health::Unreached;
            }
        }
        tracked.was_ever_reached |= memory.was_ever_reached;
        if memory.health > tracked.health {
            effects.changed.insert(endpoint.clone());
            tracked.health = memory.health;
        }
        if memory.verdict > tracked.state.verdict() {
            tracked.state = EndpointState::with_verdict(memory.verdict);
            tracked.is_known_loss = memory.is_known_loss;
        }
        let inherited_votes = memory
            .votes
            .filter(|_| !defect!(UpgradeForgetsVotes))
            .map(|votes| Box::new((votes, at + INHERITED_VOTES_TIMEOUT)));
        self.insert(endpoint.clone(), TrackedEndpoint { inherited_votes, deadline: Some(at), ..tracked }, effects);
    }
}
