//! Derives the votes of this instance from the results of its probes, and collects those of the other clusters.

use serde::{Deserialize, Serialize};

use super::{Effects, HealthTracker, TrackedEndpoint};
use crate::health::{OwnResult, Probe, Vote, VoteTally};
use crate::model::votes::ProbedEndpoint;

/// Counted votes on one endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ReceivedVotes {
    pub tally: VoteTally,
    /// Number of votes for Down without that of this instance's cluster.
    pub others_down: usize,
    /// True if another cluster votes Up, and its heartbeat is not overdue.
    pub is_reached_by_others: bool,
}

/// Everything that this instance knows about one endpoint.
#[derive(Debug, Clone, Copy)]
pub struct Evidence {
    /// Votes of all clusters. If this instance decides alone, its vote is the only one.
    pub votes: ReceivedVotes,
    /// Vote by the thresholds of the probes, whether or not it proves anything.
    pub probed: Vote,
    pub own_result: OwnResult,
    /// Vote that this instance publishes.
    pub own_vote: Vote,
}

impl HealthTracker {
    /// Publishes this instance's vote if it changed. Returns `None` for an unknown endpoint.
    pub(super) fn update_own_vote(&mut self, endpoint: &ProbedEndpoint, effects: &mut Effects) -> Option<Evidence> {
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

    /// Decides what the probes of this instance prove, and how it votes.
    pub(super) fn evidence(&self, endpoint: &ProbedEndpoint, tracked: &TrackedEndpoint) -> Evidence {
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

    /// Returns `None` if this instance decides alone.
    pub(super) fn received_votes(&self, endpoint: &ProbedEndpoint, tracked: &TrackedEndpoint) -> Option<ReceivedVotes> {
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
    pub(super) fn probe_vote(&self, probes: &[Probe]) -> Vote {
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
