//! Limits for simultaneous failures. If many endpoints fail at the same time, the cause is probably this
//! instance or the network between the clusters. Removing the endpoints would then do harm.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::Duration;

use super::max_tolerated_losses;
use crate::model::Moment;

/// Period within which the failures of several clusters count as simultaneous, which can open the circuit breaker.
pub const LOSS_WINDOW: Duration = Duration::from_secs(60);
/// Time for which no endpoint is removed after the breaker has opened.
const FREEZE_TIME: Duration = Duration::from_secs(600);
/// Time after which an endpoint's removal no longer counts towards opening the breaker. It is at most `FREEZE_TIME`, so the
/// removals that opened the breaker once cannot open it again.
const SETTLING_TIME: Duration = FREEZE_TIME;
/// Number of endpoints that may go Down in a short time without opening the breaker, even if they exceed
/// [`MAX_DOWN_PERCENT`]. Clusters with at least half of their endpoints Down are left out of this count.
const ALWAYS_REMOVABLE: usize = 10;
/// Percentage of Down endpoints above which the breaker opens, not counting lost clusters (at least half Down).
const MAX_DOWN_PERCENT: usize = 30;

/// Pairs of the number of all endpoints and the number of Down endpoints, one for each cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EndpointLosses(pub Vec<(usize, usize)>);

impl EndpointLosses {
    /// Reports whether at least half of a cluster's endpoints are Down. `all` and `lost` count all and Down endpoints.
    pub fn is_cluster_lost((all, lost): (usize, usize)) -> bool {
        all > 0 && lost * 2 >= all
    }

    /// Returns how many clusters may be lost at the same time without opening the breaker. A cluster is lost if at least
    /// half of its endpoints are Down.
    ///
    /// The result is based on the number of clusters that have endpoints. It is at least 1 if there are two or more
    /// clusters, including those that only vote.
    pub fn tolerated_losses(&self) -> usize {
        let with_endpoints = self.0.iter().filter(|(all, _)| *all > 0 || defect!(WitnessesRaiseTolerance)).count();
        max_tolerated_losses(with_endpoints).max(max_tolerated_losses(self.0.len()).min(1))
    }
}

/// Circuit breaker that stops removing endpoints from answers when too many of them go Down at the same time.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CircuitBreaker {
    /// Recent losses of endpoints in each cluster, by the cluster's position in the configuration.
    clusters: Vec<ClusterLosses>,
    frozen_until: Option<Moment>,
    /// True if a release directive is in effect: removals are allowed whatever their number.
    released: bool,
}

/// Record of when one cluster's endpoints were removed from answers, and of whether the cluster as a whole has failed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct ClusterLosses {
    state: LossState,
    /// Times at which endpoints that are still Down were removed from answers and counted by the breaker, oldest first.
    removals: VecDeque<Moment>,
}

/// Whether and since when a cluster is lost (at least half Down), see [`EndpointLosses::is_cluster_lost`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum LossState {
    #[default]
    NotLost,
    LostAt(Moment),
    /// The cluster was lost already when this instance first probed its endpoints, so the time of the loss is unknown.
    LostEarlier,
}

impl ClusterLosses {
    /// Reports whether this cluster reached the state "at least half of the endpoints are Down" within `LOSS_WINDOW`.
    /// `NotLost` counts as recent, because the caller only asks if the removal that it checks would cause that state.
    fn is_recent_loss(&self, now: Moment) -> bool {
        match self.state {
            // The removal that is being checked causes the loss.
            LossState::NotLost => true,
            LossState::LostAt(at) => now - at < LOSS_WINDOW,
            LossState::LostEarlier => false,
        }
    }

    /// Returns the number of removals within [`SETTLING_TIME`].
    fn recent_removals(&self, now: Moment) -> usize {
        let is_settled = |at: &Moment| now - *at >= SETTLING_TIME && !defect!(OldRemovalsCounted);
        self.removals.len() - self.removals.partition_point(is_settled)
    }
}

impl CircuitBreaker {
    pub fn new(clusters: usize) -> CircuitBreaker {
        CircuitBreaker { clusters: vec![ClusterLosses::default(); clusters], frozen_until: None, released: false }
    }

    /// Sets whether an operator's `release` directive overrides the breaker, and returns whether that changed.
    pub fn set_released(&mut self, released: bool) -> bool {
        if released {
            self.frozen_until = None;
        }
        std::mem::replace(&mut self.released, released) != released
    }

    /// Reports whether one more endpoint of `cluster` may be removed from answers. `down` counts the endpoints that are
    /// Down already. A removal that would be one too many opens the breaker, which stops all removals for [`FREEZE_TIME`].
    pub fn check_removal(&mut self, cluster: usize, down: &EndpointLosses, now: Moment) -> bool {
        if self.is_frozen(now) {
            return false;
        }
        if self.is_mass_loss(cluster, down, now) && !self.released && !defect!(MassRemoval) {
            self.frozen_until = Some(now + FREEZE_TIME);
            return false;
        }
        let removals = &mut self.clusters[cluster].removals;
        removals.insert(removals.partition_point(|at| *at <= now), now);
        true
    }

    /// Reports whether an endpoint that was already dead when this instance first probed it may be removed from answers.
    /// Such a removal does not count towards opening the breaker, because the time of the failure is unknown.
    pub fn check_earlier_loss(&mut self, cluster: usize, down: &EndpointLosses, now: Moment) -> bool {
        if self.is_frozen(now) {
            return false;
        }
        let ((all, down), state) = (down.0[cluster], &mut self.clusters[cluster].state);
        if *state == LossState::NotLost && EndpointLosses::is_cluster_lost((all, down + 1)) {
            *state = LossState::LostEarlier;
        }
        true
    }

    /// Stops counting the removal that was allowed at `removed_at`, because its endpoint has returned or is gone.
    pub fn forget_removal(&mut self, cluster: usize, removed_at: Moment) {
        let removals = &mut self.clusters[cluster].removals;
        if let Ok(position) = removals.binary_search(&removed_at) {
            removals.remove(position);
        }
    }

    /// Reports whether one more removal in `cluster` would make so many endpoints Down that a fault of the probes is
    /// the more likely cause.
    fn is_mass_loss(&self, cluster: usize, down: &EndpointLosses, now: Moment) -> bool {
        // The votes were the same during a whole freeze, and nobody has intervened. One cluster may then be lost
        // in any federation.
        let follows_freeze = self.frozen_until.is_some_and(|until| now - until < LOSS_WINDOW);
        let tolerated = down.tolerated_losses().max(usize::from(follows_freeze));
        let (mut lost, mut others) = (0, Vec::new());
        for (number, (losses, &(all, down))) in self.clusters.iter().zip(&down.0).enumerate() {
            let new = usize::from(number == cluster);
            if EndpointLosses::is_cluster_lost((all, down + new)) {
                lost += usize::from(losses.is_recent_loss(now));
            } else {
                let recent = losses.recent_removals(now);
                others.push((all - down + recent, recent + new));
            }
        }
        let Some(further) = tolerated.checked_sub(lost) else { return true };
        // A cluster that may be lost as a whole may also lose a part of its endpoints. Otherwise, the death of a
        // large cluster would open the breaker before half of its endpoints are Down.
        others.sort_unstable_by_key(|(_, down)| Reverse(*down));
        let further = if defect!(PartialLossLimited) { 0 } else { further };
        let (all, down) = others.iter().skip(further).fold((0, 0), |(all, down), (a, d)| (all + a, down + d));
        down > ALWAYS_REMOVABLE && down * 100 > all * MAX_DOWN_PERCENT
    }

    /// Records which clusters are lost (at least half of their endpoints Down), and since when.
    pub fn record_losses(&mut self, down: &EndpointLosses, now: Moment) {
        for (losses, &cluster) in self.clusters.iter_mut().zip(&down.0) {
            if !EndpointLosses::is_cluster_lost(cluster) {
                losses.state = LossState::NotLost;
            } else if losses.state == LossState::NotLost {
                losses.state = LossState::LostAt(now);
            }
        }
    }

    /// Restores an open breaker after a restart: no endpoint is removed before `until`, unless an operator has released it.
    pub fn freeze_until(&mut self, until: Moment) {
        self.frozen_until = Some(until).filter(|_| !self.released);
    }

    pub fn is_frozen(&self, now: Moment) -> bool {
        self.frozen_until.is_some_and(|until| now < until)
    }

    /// Returns the end of the latest stop of removals; `None` if the breaker never opened or an operator released it.
    pub fn frozen_until(&self) -> Option<Moment> {
        self.frozen_until
    }

    /// Converts the state to another list of clusters. `new` returns the new number of a cluster, or `None`
    /// if it was removed.
    pub fn renumbered(self, clusters: usize, new: impl Fn(usize) -> Option<usize>) -> CircuitBreaker {
        let mut clusters = vec![ClusterLosses::default(); clusters];
        for (old, losses) in self.clusters.into_iter().enumerate() {
            if let Some(new) = new(old) {
                clusters[new] = losses;
            }
        }
        CircuitBreaker { clusters, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moment(seconds: u64) -> Moment {
        Moment(Duration::from_secs(seconds))
    }

    /// Circuit breaker with the endpoints that it protects.
    struct Endpoints {
        breaker: CircuitBreaker,
        down: EndpointLosses,
    }

    impl Endpoints {
        /// Creates one cluster for each number of endpoints.
        fn new(clusters: &[usize]) -> Endpoints {
            let down = EndpointLosses(clusters.iter().map(|all| (*all, 0)).collect());
            Endpoints { breaker: CircuitBreaker::new(clusters.len()), down }
        }

        /// Removes endpoints of a cluster until the breaker opens. Returns the number of removed ones.
        fn remove(&mut self, cluster: usize, count: usize, second: u64) -> usize {
            let now = moment(second);
            let mut remove = || {
                let is_allowed = self.breaker.check_removal(cluster, &self.down, now);
                self.down.0[cluster].1 += usize::from(is_allowed);
                self.breaker.record_losses(&self.down, now);
                is_allowed
            };
            (0..count).take_while(|_| remove()).count()
        }

        fn restore(&mut self, cluster: usize, count: usize, removed_at: u64, second: u64) {
            (0..count).for_each(|_| self.breaker.forget_removal(cluster, moment(removed_at)));
            self.down.0[cluster].1 -= count;
            self.breaker.record_losses(&self.down, moment(second));
        }
    }

    #[test]
    fn one_of_three_clusters_may_go_down_but_not_two_at_once() {
        let mut endpoints = Endpoints::new(&[10, 10, 10]);
        assert_eq!(endpoints.remove(0, 10, 0), 10);
        assert_eq!(endpoints.remove(1, 10, 59), 4);
        let breaker = &endpoints.breaker;
        assert!(breaker.is_frozen(moment(658)) && !breaker.is_frozen(moment(659)));
        assert_eq!(breaker.frozen_until(), Some(moment(659)));
        assert_eq!(endpoints.remove(2, 1, 60), 0, "removals are frozen");
        assert_eq!(endpoints.remove(1, 6, 659), 6, "the first loss is a separate event");
    }

    #[test]
    fn a_large_cluster_is_lost_as_a_whole() {
        for (clusters, large) in [(&[30, 1, 1][..], 0), (&[2, 2, 30, 2], 2), (&[0, 1000, 0], 1)] {
            let all = clusters[large];
            assert_eq!(Endpoints::new(clusters).remove(large, all, 0), all, "{clusters:?}");
        }
    }

    #[test]
    fn clusters_without_endpoints_only_allow_the_first_loss() {
        for (clusters, witnesses, tolerated) in
            [(1, 0, 0), (1, 1, 1), (2, 0, 1), (2, 1, 1), (2, 3, 1), (3, 2, 1), (4, 1, 1), (5, 2, 2)]
        {
            let endpoints = Endpoints::new(&[vec![4; clusters], vec![0; witnesses]].concat());
            assert_eq!(endpoints.down.tolerated_losses(), tolerated, "{clusters} clusters, {witnesses} witnesses");
        }
        let mut endpoints = Endpoints::new(&[10, 10, 10, 0, 0]);
        assert_eq!((endpoints.remove(0, 10, 0), endpoints.remove(1, 10, 30)), (10, 4));
    }

    #[test]
    fn one_of_two_clusters_may_be_lost_but_not_the_only_one() {
        let mut endpoints = Endpoints::new(&[30, 3]);
        assert_eq!((endpoints.remove(0, 30, 0), endpoints.remove(1, 3, 0)), (30, 1));
        assert_eq!(Endpoints::new(&[2]).remove(0, 1, 0), 0);
        assert_eq!(Endpoints::new(&[30]).remove(0, 30, 0), 10);
    }

    #[test]
    fn a_second_cluster_may_lose_thirty_percent_of_the_remaining_endpoints() {
        for (clusters, allowed) in [([7, 50, 0], 15), ([7, 25, 0], 10), ([7, 12, 0], 5), ([7, 100, 0], 30)] {
            let mut endpoints = Endpoints::new(&clusters);
            assert_eq!(endpoints.remove(0, 7, 0), 7);
            assert_eq!(endpoints.remove(1, clusters[1], 30), allowed, "{clusters:?}");
        }
    }

    #[test]
    fn removals_continue_after_a_freeze() {
        // The votes on all endpoints of the clusters in the last list are Down.
        for (clusters, dead) in [(&[30, 5][..], &[0][..]), (&[1000], &[0]), (&[7, 50, 0], &[0, 1]), (&[4, 4], &[0, 1])]
        {
            let mut endpoints = Endpoints::new(clusters);
            for freeze in 0..3 {
                for &cluster in dead {
                    let (all, down) = endpoints.down.0[cluster];
                    endpoints.remove(cluster, all - down, 600 * freeze);
                }
            }
            let remaining: usize = dead.iter().map(|cluster| clusters[*cluster] - endpoints.down.0[*cluster].1).sum();
            assert_eq!(remaining, 0, "{clusters:?}, {dead:?}: {:?}", endpoints.down);
        }
    }

    #[test]
    fn each_removal_counts_for_ten_minutes() {
        for (second, allowed) in [(599, 0), (600, 1)] {
            let mut endpoints = Endpoints::new(&[30, 30, 5]);
            assert_eq!((endpoints.remove(0, 14, 0), endpoints.remove(1, 10, 300)), (14, 10));
            assert_eq!(endpoints.remove(1, 1, second), allowed, "after {second} s");
        }
        let mut endpoints = Endpoints::new(&[100; 5]);
        for cluster in 0..5 {
            assert_eq!(endpoints.remove(cluster, 40, 600 * cluster as u64), 40);
        }
        endpoints.restore(0, 40, 0, 2500);
        assert_eq!(endpoints.remove(0, 1, 2501), 1, "an endpoint that fails again is a new loss");
    }
}
