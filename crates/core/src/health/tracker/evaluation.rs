//! Turns the votes into verdicts, and keeps the counts and deadlines of the tracker consistent with them.

use super::own_votes::Evidence;
use super::{Effects, HealthTracker};
use crate::health::circuit_breaker::LOSS_WINDOW;
use crate::health::{Health, OwnResult, Quorum, Vote, VoteChanges, VoteCounter};
use crate::model::Moment;
use crate::model::votes::ProbedEndpoint;

/// Reason why an endpoint with failing probes is not removed from answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeptReason {
    /// This instance has never reached the endpoint, so a firewall may block its probes. Answers do not change.
    NeverReached,
    /// Another cluster or this instance reaches the endpoint.
    Reached,
    /// Too many endpoints have failed at once.
    CircuitBreaker,
    /// Probes fail in so many clusters that this instance abstains.
    Isolation,
    TooFewVotes {
        down: usize,
        needed: usize,
    },
}

impl HealthTracker {
    /// Returns `None` if the endpoint is unknown, works, or is removed.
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

    pub(super) fn evaluate_changes(&mut self, changes: &VoteChanges, now: Moment, effects: &mut Effects) {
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
    pub(super) fn evaluate(&mut self, endpoint: &ProbedEndpoint, now: Moment, effects: &mut Effects) {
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
