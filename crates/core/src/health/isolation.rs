//! Detects that this instance itself is probably cut off, because endpoints fail in too many other clusters.
//!
//! Dead endpoints do not show that. They must not prevent this instance from voting on the endpoints of
//! other clusters, so failures count only while another cause is unlikely.

use std::time::Duration;

use super::{EndpointLosses, max_tolerated_losses};
use crate::model::Moment;

/// Time after which an isolated instance checks again whether the failing endpoints are dead.
const REVIEW_INTERVAL: Duration = Duration::from_secs(600);

/// Result of the latest probes of an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reachability {
    /// True if the endpoint only has IPv6 addresses. Many networks have no IPv6 connection to others.
    pub is_ipv6: bool,
    /// True if this instance has reached the endpoint since its start or the last review.
    pub was_reached: bool,
    pub is_failing: bool,
}

/// Number of endpoints, and number of those that fail.
type Counts = (usize, usize);

/// Probed endpoints of one cluster and one address family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct EndpointGroup {
    reached: Counts,
    never_reached: Counts,
}

impl EndpointGroup {
    /// Returns the endpoints that show whether this instance is cut off from the cluster. If it has reached
    /// some, the others are probably dead.
    fn evidence(self) -> Counts {
        if self.reached.0 > 0 { self.reached } else { self.never_reached }
    }
}

/// Probed endpoints by cluster number and address family.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReachableEndpoints(Vec<[EndpointGroup; 2]>);

impl ReachableEndpoints {
    pub fn new(clusters: usize) -> ReachableEndpoints {
        ReachableEndpoints(vec![Default::default(); clusters])
    }

    /// Replaces the state of an endpoint. `None`: the endpoint does not count.
    pub fn replace(&mut self, cluster: usize, before: Option<Reachability>, after: Option<Reachability>) {
        if let Some(before) = before {
            let (all, failing) = self.counts_mut(cluster, before);
            (*all, *failing) = (*all - 1, *failing - usize::from(before.is_failing));
        }
        if let Some(after) = after {
            let (all, failing) = self.counts_mut(cluster, after);
            (*all, *failing) = (*all + 1, *failing + usize::from(after.is_failing));
        }
    }

    fn counts_mut(&mut self, cluster: usize, endpoint: Reachability) -> &mut Counts {
        let group = &mut self.0[cluster][usize::from(endpoint.is_ipv6)];
        if endpoint.was_reached { &mut group.reached } else { &mut group.never_reached }
    }

    /// Returns the number of clusters other than `own` in which at least half of the endpoints fail.
    fn failing_clusters(&self, own: Option<usize>) -> usize {
        let is_failing = |groups: &[EndpointGroup; 2]| {
            let [(all, failing), (all_ipv6, failing_ipv6)] = groups.map(EndpointGroup::evidence);
            EndpointLosses::is_cluster_lost((all + all_ipv6, failing + failing_ipv6))
        };
        self.0.iter().enumerate().filter(|(cluster, groups)| Some(*cluster) != own && is_failing(groups)).count()
    }
}

/// Detector with the time at which the current isolation was last reviewed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IsolationDetector {
    /// Start of the isolation, or its last review. `None`: not isolated.
    reviewed_at: Option<Moment>,
    /// Start of the period in which few enough clusters fail again.
    recovering_since: Option<Moment>,
}

impl IsolationDetector {
    /// Updates the state. Probes of the `own` cluster do not count, because they may bypass its load balancers.
    /// An isolation ends after `hold` without too many failures.
    pub fn update(&mut self, endpoints: &ReachableEndpoints, own: Option<usize>, hold: Duration, now: Moment) {
        if endpoints.failing_clusters(own) > max_tolerated_losses(endpoints.0.len()) {
            self.reviewed_at.get_or_insert(now);
            self.recovering_since = None;
        } else if self.reviewed_at.is_some() {
            let since = *self.recovering_since.get_or_insert(now);
            if now - since >= hold {
                *self = IsolationDetector::default();
            }
        }
    }

    /// Reports whether [`REVIEW_INTERVAL`] has passed. The caller then marks all failing endpoints as never
    /// reached. The isolation ends if this instance reaches other endpoints of the same clusters.
    pub fn starts_review(&mut self, now: Moment) -> bool {
        let is_due = self.reviewed_at.is_some_and(|at| now - at >= REVIEW_INTERVAL);
        if is_due {
            self.reviewed_at = Some(now);
        }
        is_due
    }

    pub fn is_isolated(&self) -> bool {
        self.reviewed_at.is_some()
    }

    pub fn next_deadline(&self, hold: Duration) -> Option<Moment> {
        let recovered = self.recovering_since.map(|since| since + hold);
        recovered.or(self.reviewed_at.map(|at| at + REVIEW_INTERVAL))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOLD: Duration = Duration::from_secs(10);

    fn moment(seconds: u64) -> Moment {
        Moment(Duration::from_secs(seconds))
    }

    /// Returns endpoints from a text for each cluster: `+` is reachable, `-` fails, `x` fails and was never
    /// reached. Capital letters and `=` (reachable) are IPv6 endpoints.
    fn endpoints(clusters: &[&str]) -> ReachableEndpoints {
        let mut endpoints = ReachableEndpoints::new(clusters.len());
        for (cluster, text) in clusters.iter().enumerate() {
            for endpoint in text.chars() {
                let after = Reachability {
                    is_ipv6: matches!(endpoint, 'X' | '='),
                    was_reached: matches!(endpoint, '+' | '-' | '='),
                    is_failing: matches!(endpoint, '-' | 'x' | 'X'),
                };
                endpoints.replace(cluster, None, Some(after));
            }
        }
        endpoints
    }

    #[test]
    fn failures_in_too_many_other_clusters_mean_isolation() {
        for (clusters, is_isolated) in [
            (&["", "++--", "+++-"][..], false),
            (&["", "++--", "++--"], true),
            (&["----", "++--", "++++"], false),
            (&["", "+-", "--", "", ""], false),
            (&["", "+-", "--", "-", ""], true),
            (&["", "xx", "xxx"], true),
            // Endpoints that never worked do not count if others of the same cluster do.
            (&["", "+xxx", "xxx"], false),
            (&["", "+xxx", "+xxx"], false),
            (&["", "-xxx", "xxx"], true),
            // An instance without IPv6 does not vote on the IPv6 endpoints of all clusters.
            (&["", "++XX", "++XX"], true),
            (&["", "++=X", "++XX"], false),
        ] {
            let mut isolation = IsolationDetector::default();
            isolation.update(&endpoints(clusters), Some(0), HOLD, moment(0));
            assert_eq!(isolation.is_isolated(), is_isolated, "{clusters:?}");
        }
    }

    #[test]
    fn an_isolation_ends_after_the_hold_time() {
        let mut isolation = IsolationDetector::default();
        let mut update = |clusters: &[&str], second| {
            isolation.update(&endpoints(clusters), None, HOLD, moment(second));
            (isolation.is_isolated(), isolation.next_deadline(HOLD))
        };
        assert_eq!(update(&["", "++--", "+---"], 1), (true, Some(moment(601))));
        assert_eq!(update(&["", "++--", "+++-"], 2), (true, Some(moment(12))));
        assert_eq!(update(&["", "++--", "++--"], 11), (true, Some(moment(601))));
        assert_eq!(update(&["", "++++", "++++"], 12), (true, Some(moment(22))));
        assert_eq!(update(&["", "++++", "++++"], 22), (false, None));
    }
}
