//! Detects that this instance itself is probably cut off, because endpoints fail in too many other clusters.
//!
//! Dead endpoints do not show that. They must not prevent this instance from voting on the endpoints of
//! other clusters, so failures count only while another cause is unlikely.
//!
//! IPv4 and IPv6 are judged separately, because many networks have no IPv6 connection to others.

use std::net::IpAddr;
use std::time::Duration;

use super::EndpointLosses;
use crate::model::Moment;

/// Interval at which an instance that seems cut off checks whether the failing endpoints are simply dead.
const REVIEW_INTERVAL: Duration = Duration::from_secs(600);

/// Version of the Internet Protocol over which an endpoint is probed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressFamily {
    Ipv4,
    Ipv6,
}

impl AddressFamily {
    pub const ALL: [AddressFamily; 2] = [AddressFamily::Ipv4, AddressFamily::Ipv6];

    pub fn of(address: IpAddr) -> AddressFamily {
        if address.is_ipv6() && !defect!(MissingIpv6Isolates) { AddressFamily::Ipv6 } else { AddressFamily::Ipv4 }
    }
}

/// Result of the latest probes of an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reachability {
    pub family: AddressFamily,
    /// True if a probe of this instance has ever succeeded. If the instance seems cut off from the network for a long time,
    /// this is reset for failing endpoints, because they may simply be dead.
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
    /// Returns the numbers of all and of failing endpoints that show whether this instance is cut off from the cluster. If
    /// it has reached some endpoints before, only those count, because the others are probably dead.
    fn evidence(self) -> Counts {
        if self.reached.0 > 0 { self.reached } else { self.never_reached }
    }

    fn is_empty(self) -> bool {
        self.evidence().0 == 0
    }

    fn is_failing(self) -> bool {
        EndpointLosses::is_cluster_lost(self.evidence())
    }
}

/// Numbers of probed and of failing endpoints, by cluster number and address family.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReachableEndpoints(Vec<[EndpointGroup; 2]>);

impl ReachableEndpoints {
    pub fn new(clusters: usize) -> ReachableEndpoints {
        ReachableEndpoints(vec![Default::default(); clusters])
    }

    /// Updates the counts when an endpoint of `cluster` changes from `before` to `after`. `None`: it is not counted.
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
        let group = &mut self.0[cluster][endpoint.family as usize];
        if endpoint.was_reached { &mut group.reached } else { &mut group.never_reached }
    }

    /// Returns the endpoint counts of all clusters except `own`, the cluster in which this instance runs. Probes within
    /// that cluster may bypass its load balancers, so they do not show whether the network works.
    fn others(&self, own: Option<usize>) -> impl Iterator<Item = &[EndpointGroup; 2]> {
        self.0.iter().enumerate().filter(move |(cluster, _)| Some(*cluster) != own).map(|(_, groups)| groups)
    }

    /// Reports whether a cluster other than `own` has endpoints of this family.
    pub fn has_family(&self, family: AddressFamily, own: Option<usize>) -> bool {
        self.others(own).any(|groups| !groups[family as usize].is_empty())
    }

    /// Counts the clusters, except `own`, in which at least half of the endpoints of `family` fail their probes.
    ///
    /// If there are any, it also counts failing clusters that have no endpoints of `family`. The same outage may affect
    /// them.
    pub fn failing_clusters(&self, family: AddressFamily, own: Option<usize>) -> usize {
        let failing = self.others(own).filter(|groups| groups[family as usize].is_failing()).count();
        if failing == 0 {
            return 0;
        }
        let without_family = self.others(own).filter(|groups| groups[family as usize].is_empty());
        failing + without_family.filter(|groups| groups.iter().any(|group| group.is_failing())).count()
    }
}

/// Detector for the case that this instance is cut off from the network in one address family. Its own probes then fail
/// in too many clusters at once.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IsolationDetector {
    /// Time at which this instance became cut off, or at which that was last rechecked. `None`: it is not cut off.
    reviewed_at: Option<Moment>,
    /// Time since which the number of failing clusters has been low enough to end the isolation.
    recovering_since: Option<Moment>,
}

impl IsolationDetector {
    /// Records whether probes fail in too many clusters, which marks this instance as cut off. The mark is removed once
    /// `too_many_fail` has been false for the duration `hold`.
    pub fn update(&mut self, too_many_fail: bool, hold: Duration, now: Moment) {
        if too_many_fail {
            self.reviewed_at.get_or_insert(now);
            self.recovering_since = None;
        } else if self.reviewed_at.is_some() {
            let since = *self.recovering_since.get_or_insert(now);
            if now - since >= hold {
                *self = IsolationDetector::default();
            }
        }
    }

    /// Returns true once per [`REVIEW_INTERVAL`] while this instance seems cut off from the network. The caller then treats
    /// the failing endpoints as never reached, that is, as dead. If their clusters have working endpoints, the isolation
    /// ends.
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

    /// Reports whether this instance's probes failed in so many clusters at the last update that it seems cut off.
    pub fn too_many_fail(&self) -> bool {
        self.is_isolated() && self.recovering_since.is_none()
    }

    pub fn next_deadline(&self, hold: Duration) -> Option<Moment> {
        let recovered = self.recovering_since.map(|since| since + hold);
        recovered.or(self.reviewed_at.map(|at| at + REVIEW_INTERVAL))
    }
}

#[cfg(test)]
mod tests {
    use super::AddressFamily::{Ipv4, Ipv6};
    use super::*;
    use crate::health::max_tolerated_losses;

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
                    family: if matches!(endpoint, 'X' | '=') { Ipv6 } else { Ipv4 },
                    was_reached: matches!(endpoint, '+' | '-' | '='),
                    is_failing: matches!(endpoint, '-' | 'x' | 'X'),
                };
                endpoints.replace(cluster, None, Some(after));
            }
        }
        endpoints
    }

    fn too_many_fail(clusters: &[&str], family: AddressFamily, own: Option<usize>) -> bool {
        endpoints(clusters).failing_clusters(family, own) > max_tolerated_losses(clusters.len())
    }

    #[test]
    fn failures_in_too_many_other_clusters_mean_isolation() {
        for (clusters, is_isolated) in [
            (&["", "++--", "+++-"][..], false),
            (&["", "++--", "++--"], true),
            (&["----", "++--", "++++"], false),
            (&["", "+-", "--", "+", "+"], false),
            (&["", "+-", "--", "-", "+"], true),
            (&["", "xx", "xxx"], true),
            // Endpoints that never worked do not count if others of the same cluster do.
            (&["", "+xxx", "xxx"], false),
            (&["", "+xxx", "+xxx"], false),
            (&["", "-xxx", "xxx"], true),
        ] {
            let mut isolation = IsolationDetector::default();
            isolation.update(too_many_fail(clusters, Ipv4, Some(0)), HOLD, moment(0));
            assert_eq!(isolation.is_isolated(), is_isolated, "{clusters:?}");
        }
    }

    #[test]
    fn each_address_family_has_its_own_isolation() {
        for (clusters, expected) in [
            (&["", "++XX", "++XX"][..], [false, true]),
            (&["", "+++X", "---X"], [false, true]),
            (&["", "++=X", "++XX"], [false, false]),
            (&["", "xx==", "xx=="], [true, false]),
            (&["", "XX", "XX", "++"], [false, true]),
            (&["", "--", "XX"], [true, true]),
        ] {
            assert_eq!([Ipv4, Ipv6].map(|family| too_many_fail(clusters, family, Some(0))), expected, "{clusters:?}");
        }
    }

    #[test]
    fn an_isolation_ends_after_the_hold_time() {
        let mut isolation = IsolationDetector::default();
        let mut update = |clusters: &[&str], second| {
            isolation.update(too_many_fail(clusters, Ipv4, None), HOLD, moment(second));
            (isolation.is_isolated(), isolation.next_deadline(HOLD))
        };
        assert_eq!(update(&["", "++--", "+---"], 1), (true, Some(moment(601))));
        assert_eq!(update(&["", "++--", "+++-"], 2), (true, Some(moment(12))));
        assert_eq!(update(&["", "++--", "++--"], 11), (true, Some(moment(601))));
        assert_eq!(update(&["", "++++", "++++"], 12), (true, Some(moment(22))));
        assert_eq!(update(&["", "++++", "++++"], 22), (false, None));
    }
}
