//! Applies the two safeguards against wrong verdicts: an isolated instance abstains, and the circuit breaker
//! postpones removals.

use super::{Effects, HealthTracker, TrackedEndpoint};
use crate::health::isolation::IsolationDetector;
use crate::health::{AddressFamily, Vote};
use crate::model::Moment;
use crate::model::votes::ProbedEndpoint;

impl HealthTracker {
    /// Updates the isolation and the freeze, and evaluates all endpoints if one of them changed.
    pub(super) fn update_safeguards(&mut self, now: Moment, effects: &mut Effects) {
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

    /// Reports whether this instance is isolated in the address family of an endpoint.
    pub(super) fn is_cut_off_from(&self, tracked: &TrackedEndpoint) -> bool {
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

    /// Discards the Down votes on targets that respond again after an isolation, but have too few results for Up.
    fn discard_outdated_votes(&mut self, family: AddressFamily) {
        for (probe, status) in &mut self.probes {
            if status.vote == Vote::Down && !status.failing && AddressFamily::of(probe.address) == family {
                status.vote = Vote::Abstain;
            }
        }
    }

    /// Marks the failing endpoints of a family as never reached, see [`IsolationDetector::starts_review`].
    fn forget_failing_endpoints(&mut self, family: AddressFamily) {
        let failing = self.endpoints.iter().filter(|(_, tracked)| tracked.failing && tracked.family() == family);
        for endpoint in failing.map(|(endpoint, _)| endpoint.clone()).collect::<Vec<_>>() {
            if let Some(tracked) = self.endpoints.get_mut(&endpoint) {
                tracked.was_reached = false;
            }
            self.update_reachability(&endpoint);
        }
    }

    /// Updates whether an endpoint counts for an isolation of this instance.
    pub(super) fn update_reachability(&mut self, endpoint: &ProbedEndpoint) {
        let Some(tracked) = self.endpoints.get_mut(endpoint) else { return };
        let reachability = tracked.reachability(&self.probes, self.vote_counter.is_none());
        let before = std::mem::replace(&mut tracked.reachability, reachability);
        if reachability != before {
            self.reachable.replace(tracked.cluster, before, reachability);
        }
    }

    /// Asks the circuit breaker whether an endpoint may go Down.
    pub(super) fn check_removal(&mut self, endpoint: &ProbedEndpoint, now: Moment) -> bool {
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
