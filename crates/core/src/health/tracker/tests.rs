//! Tests of the safeguards in an instance that decides alone. Each test also runs with a deliberate defect, which
//! must change its result.

use std::fmt::Debug;
use std::net::IpAddr;
use std::num::{NonZeroU8, NonZeroU16};

use super::*;
use crate::health::defects::{Defect, with_defect};
use crate::health::{ProbeHistory, ProbeResult, ProbeThresholds};
use crate::model::votes::EndpointHost;

const THRESHOLDS: ProbeThresholds =
    ProbeThresholds { fall: NonZeroU8::new(3).unwrap(), rise: NonZeroU8::new(2).unwrap() };

/// Tracker whose targets are probed in turn.
struct LocalInstance {
    tracker: HealthTracker,
    targets: Vec<ProbedTarget>,
    /// Seconds between two probes of a target.
    interval: usize,
    second: usize,
}

struct ProbedTarget {
    cluster: usize,
    /// Position among the endpoints of the cluster.
    number: usize,
    probe: Probe,
    history: ProbeHistory,
}

impl LocalInstance {
    /// Creates one cluster for each number of IPv4 endpoints.
    fn new(clusters: &[usize]) -> LocalInstance {
        LocalInstance::with_ipv6(clusters, usize::MAX)
    }

    /// Creates clusters whose endpoints have IPv6 addresses from the number `first_ipv6` on.
    fn with_ipv6(clusters: &[usize], first_ipv6: usize) -> LocalInstance {
        let names: Vec<Label> = (0..clusters.len()).map(|n| Label::parse(&format!("c{n}")).unwrap()).collect();
        let mut tracker = HealthTracker::new(names.clone(), None, None, Duration::from_secs(10));
        let mut targets = Vec::new();
        for (cluster, name) in names.iter().enumerate() {
            for number in 0..clusters[cluster] {
                let address = match number < first_ipv6 {
                    true => IpAddr::from([104, 16, cluster as u8, number as u8]),
                    false => IpAddr::from([0x2606, 0x4700, 0, 0, 0, 0, cluster as u16, number as u16]),
                };
                let (host, port) = (EndpointHost::Address(address), NonZeroU16::new(80).unwrap());
                let endpoint = ProbedEndpoint { cluster: name.clone(), host, port, service: None };
                let probe = Probe { address, port, spec: None };
                tracker.track(&endpoint, ProbeTargets { probes: vec![probe.clone()], is_proxied: false });
                targets.push(ProbedTarget { cluster, number, probe, history: ProbeHistory::default() });
            }
        }
        LocalInstance { tracker, targets, interval: 5, second: 0 }
    }

    /// Lets time pass. `fails` gets the cluster and the number of an endpoint.
    fn run(&mut self, seconds: usize, fails: impl Fn(usize, usize) -> bool) -> &mut Self {
        for _ in 0..seconds {
            let now = Moment(Duration::from_secs(self.second as u64));
            let mut reconnected = self.tracker.tick(now).reconnected;
            let targets = self.targets.iter_mut().skip(self.second % self.interval).step_by(self.interval);
            for ProbedTarget { cluster, number, probe, history } in targets {
                if let Some(state) =
                    history.record(ProbeResult::accepted_if(!fails(*cluster, *number)), now..now, THRESHOLDS)
                {
                    reconnected.extend(self.tracker.apply_probe_update(probe, state, now).reconnected);
                }
            }
            for target in &mut self.targets {
                if reconnected.contains(&AddressFamily::of(target.probe.address)) {
                    target.history.reset_failure_rate();
                }
            }
            self.second += 1;
        }
        self
    }

    fn run_without_failures(&mut self, seconds: usize) -> &mut Self {
        self.run(seconds, |_, _| false)
    }

    /// Returns the number of Down endpoints of each cluster.
    fn down(&self) -> Vec<usize> {
        self.tracker.down().0.iter().map(|(_, down)| *down).collect()
    }

    /// Returns the number of removals since the start.
    fn removals(&self) -> u64 {
        self.tracker.transitions()[Health::Down as usize]
    }
}

/// Checks that a scenario has the expected result, and another one with the defect.
#[track_caller]
fn check<T: PartialEq + Debug>(defect: Defect, expected: T, scenario: impl Fn() -> T) {
    assert_eq!(scenario(), expected);
    assert_ne!(with_defect(defect, scenario), expected, "{defect:?} has no effect");
}

#[test]
fn endpoints_that_were_dead_before_the_start_do_not_open_the_breaker() {
    // The first number exceeds the limit for endpoints, and the second one that for clusters.
    for dead in [14, 20] {
        check(Defect::RestartOpensBreaker, vec![dead, dead, 5], || {
            let mut instance = LocalInstance::new(&[30, 30, 5]);
            instance.run(30, |cluster, n| cluster < 2 && n < dead).run(20, |_, n| n < dead).down()
        });
    }
}

#[test]
fn endpoints_that_fail_soon_after_the_start_open_the_breaker() {
    let mut instance = LocalInstance::new(&[30, 30, 5]);
    instance.run_without_failures(10).run(20, |cluster, n| cluster < 2 && n < 14);
    assert!(instance.tracker.is_frozen());
}

#[test]
fn a_flapping_endpoint_does_not_prolong_the_effect_of_other_removals() {
    check(Defect::OldRemovalsCounted, vec![14, 14, 0], || {
        let mut instance = LocalInstance::new(&[30, 30, 5]);
        let is_dead = |cluster, n| cluster == 0 && n < 14;
        instance.run_without_failures(20);
        for _ in 0..4 {
            instance.run(30, |cluster, n| is_dead(cluster, n) || (cluster, n) == (2, 0)).run(270, is_dead);
        }
        instance.run(20, |cluster, n| cluster < 2 && n < 14).down()
    });
}

#[test]
fn endpoints_that_have_returned_or_are_gone_do_not_count_for_the_breaker() {
    for are_gone in [false, true] {
        let mut instance = LocalInstance::new(&[30, 30, 5]);
        instance.run_without_failures(20).run(20, |cluster, n| cluster == 0 && n < 14);
        if are_gone {
            let dead: Vec<_> = instance.tracker.endpoints().take(14).cloned().collect();
            dead.iter().for_each(|endpoint| drop(instance.tracker.untrack(endpoint)));
        }
        instance.run_without_failures(30).run(20, |cluster, n| cluster == 1 && n < 14);
        assert_eq!(instance.down(), [0, 14, 0]);
    }
}

#[test]
fn a_network_that_fails_in_two_steps_removes_no_second_cluster() {
    for pause in [30, 120, 1000] {
        check(Defect::OwnVerdictConfirmsLoss, (5, vec![0, 5, 0]), || {
            let mut instance = LocalInstance::new(&[5, 5, 5]);
            instance.run_without_failures(20).run(pause, |cluster, _| cluster == 1);
            assert_eq!(instance.down(), [0, 5, 0], "the first step looks like the loss of a cluster");
            instance.run(2000, |cluster, _| cluster > 0);
            (instance.removals(), instance.down())
        });
    }
}

#[test]
fn short_failures_of_the_own_network_remove_nothing() {
    for (outage, pause) in [(4, 4), (5, 10), (10, 5), (10, 20)] {
        check(Defect::OwnOutagesCounted, (false, true), || {
            let mut instance = LocalInstance::new(&[5, 5, 5]);
            instance.run_without_failures(20);
            for _ in 0..12 {
                instance.run(outage, |_, _| true).run_without_failures(pause);
            }
            instance.run_without_failures(20);
            (instance.removals() > 0, instance.tracker.own_vote_counts() == [15, 0, 0])
        });
    }
}

#[test]
fn the_end_of_an_isolation_removes_no_endpoint_that_responds() {
    check(Defect::DownVotesOutlastIsolation, 0, || {
        // The limits of the prober have stretched the interval, so the isolation ends before all votes are Up.
        let mut instance = LocalInstance { interval: 10, ..LocalInstance::new(&[10, 10, 10]) };
        instance.run_without_failures(20).run(60, |_, _| true).run_without_failures(60).removals()
    });
}

#[test]
fn clusters_without_endpoints_do_not_hide_an_isolation() {
    check(Defect::WitnessesRaiseTolerance, (true, 0), || {
        let mut instance = LocalInstance::new(&[5, 5, 5, 0, 0]);
        instance.run_without_failures(20).run(30, |cluster, _| cluster > 0);
        (instance.tracker.is_isolated(), instance.removals())
    });
}

#[test]
fn an_instance_without_ipv6_judges_ipv4_endpoints_only() {
    for seconds_with_ipv6 in [0, 20] {
        check(Defect::MissingIpv6Isolates, [(false, vec![0, 3, 0]), (false, vec![0, 3, 0])], || {
            let mut instance = LocalInstance::with_ipv6(&[6, 6, 6], 3);
            instance.run_without_failures(seconds_with_ipv6).run(30, |_, n| n >= 3);
            [20, 2000].map(|seconds| {
                instance.run(seconds, |cluster, n| n >= 3 || cluster == 1);
                (instance.tracker.is_isolated(), instance.down())
            })
        });
    }
}

#[test]
fn missing_ipv6_is_reported_if_there_are_no_other_endpoints() {
    assert!(LocalInstance::with_ipv6(&[5, 5, 5], 0).run(20, |_, _| true).tracker.is_isolated());
}
