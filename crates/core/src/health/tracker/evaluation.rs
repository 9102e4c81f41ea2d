//! Turns the votes into verdicts, and keeps the counts and deadlines of the tracker consistent with them.

use super::{Effects, HealthTracker};
use crate::health::circuit_breaker::LOSS_WINDOW;
use crate::health::{Health, Quorum, Vote, VoteChanges, VoteTally};
use crate::model::Moment;
use crate::model::votes::ProbedEndpoint;

impl HealthTracker {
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
        let Some((observed, vote)) = self.update_own_vote(endpoint, effects) else { return };
        let Some(tracked) = self.endpoints.get(endpoint) else { return };
        let (quorum, mut tally) = match &self.vote_counter {
            Some(vote_counter) => (vote_counter.quorum(), vote_counter.tally(endpoint)),
            None => (Quorum::LOCAL, VoteTally::single(vote, !self.is_cut_off_from(tracked))),
        };
        if defect!(RemovalByOneCluster) && observed == Vote::Down {
            tally.down = quorum.removal_threshold();
        }
        let is_postponed = tracked.state.should_go_down(tally, quorum) && !self.check_removal(endpoint, now);
        self.frozen |= is_postponed;
        let Some(tracked) = self.endpoints.get_mut(endpoint) else { return };
        let cluster = tracked.cluster;
        self.status_counts[tracked.status() as usize] -= 1;
        self.up[cluster] -= usize::from(tracked.is_up());
        tracked.state.update(tally, quorum, is_postponed, now);
        self.up[cluster] += usize::from(tracked.is_up());
        tracked.was_up |= tracked.is_up() || observed == Vote::Up;
        let health = tracked.state.health(observed == Vote::Down, quorum);
        let before = std::mem::replace(&mut tracked.health, health);
        self.status_counts[tracked.status() as usize] += 1;
        if let Some(at) = tracked.removed_at.take_if(|_| health != Health::Down) {
            self.breaker.forget_removal(cluster, at);
        }
        let is_lost = health == Health::Down || is_postponed;
        tracked.lost_since = if is_lost { tracked.lost_since.or(Some(now)) } else { None };
        let is_known_loss = tracked.lost_since.is_some_and(|since| now - since >= LOSS_WINDOW);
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
