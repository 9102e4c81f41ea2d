//! Derives the votes of this instance from the results of its probes.

use super::{Effects, HealthTracker, TrackedEndpoint};
use crate::health::{Probe, Vote};
use crate::model::Label;
use crate::model::votes::ProbedEndpoint;

impl HealthTracker {
    /// Publishes this instance's vote if it changed. Returns the same as [`own_votes`](HealthTracker::own_votes).
    pub(super) fn update_own_vote(&mut self, endpoint: &ProbedEndpoint, effects: &mut Effects) -> Option<(Vote, Vote)> {
        let (observed, vote) = self.own_votes(endpoint, self.endpoints.get(endpoint)?);
        let tracked = self.endpoints.get_mut(endpoint)?;
        let before = std::mem::replace(&mut tracked.own_vote, vote);
        self.own_vote_counts[before as usize] -= 1;
        self.own_vote_counts[vote as usize] += 1;
        if before != vote {
            effects.votes.push((endpoint.clone(), vote));
        }
        Some((observed, vote))
    }

    /// Returns this instance's vote according to its probes, and the vote that it publishes. The two votes
    /// differ while this instance is isolated.
    fn own_votes(&self, endpoint: &ProbedEndpoint, tracked: &TrackedEndpoint) -> (Vote, Vote) {
        let is_own = self.own_voter.as_ref().is_some_and(|own_voter| own_voter.cluster == endpoint.cluster);
        // Connections from inside the cluster may bypass the load balancer, so they prove nothing about it.
        let observed = match is_own && !tracked.targets.is_proxied {
            true => Vote::Abstain,
            false => match self.probe_vote(&tracked.targets.probes) {
                Vote::Abstain if self.confirms_others(endpoint, &tracked.targets.probes) => Vote::Down,
                vote => vote,
            },
        };
        (observed, if self.is_cut_off_from(tracked) && !is_own { Vote::Abstain } else { observed })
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

    /// Reports whether the first probe confirms the Down votes of the other clusters, which lack only one vote
    /// for a removal. After a start, one failure is then enough for a vote, so that this instance does not
    /// return an address for several probe intervals that is known to be down.
    fn confirms_others(&self, endpoint: &ProbedEndpoint, probes: &[Probe]) -> bool {
        let Some(vote_counter) = self.vote_counter.as_ref().filter(|_| !defect!(SlowRestart)) else { return false };
        let has_failed =
            |probe| self.probes.get(probe).is_some_and(|status| status.failing && !status.may_be_unrouted(probe));
        if probes.is_empty() || !probes.iter().all(has_failed) {
            return false;
        }
        let own_cluster = self.own_voter.as_ref().map(|own_voter| &own_voter.cluster);
        let is_other_down =
            |(cluster, vote, _): &(&Label, Vote, _)| *vote == Vote::Down && Some(*cluster) != own_cluster;
        let others = vote_counter.votes(endpoint).filter(is_other_down).count();
        others + 1 >= vote_counter.quorum().removal_threshold()
    }
}
