//! Tests of losses in several clusters, in which only a part of the addresses fails.

use super::*;

/// Enters the same probe result for the addresses `range` of a cluster.
fn set_results(monitor: &mut TestMonitor, cluster: u16, range: std::ops::Range<u16>, vote: Vote, second: u64) {
    range.for_each(|n| drop(monitor.set_probe_result(&format!("104.16.{cluster}.{n}"), vote, second)));
}

/// Returns the number of addresses of a cluster that are Down.
fn count_down(monitor: &TestMonitor, cluster: u16) -> usize {
    (1..6).filter(|n| monitor.health(cluster, &format!("104.16.{cluster}.{n}")) == Health::Down).count()
}

/// Calls `tick` at each deadline until this time.
fn advance(monitor: &mut TestMonitor, until: u64) {
    while let Some(deadline) = monitor.inner.next_deadline().filter(|deadline| *deadline <= at(until)) {
        monitor.inner.tick(deadline);
        assert_ne!(monitor.inner.next_deadline(), Some(deadline), "the deadline has passed");
    }
}

#[test]
fn dead_addresses_of_one_cluster_do_not_prevent_the_removal_of_others() {
    let mut monitor = three_clusters();
    (0..3).for_each(|cluster| set_results(&mut monitor, cluster, 1..6, Vote::Up, 0));
    set_results(&mut monitor, 1, 1..4, Vote::Down, 10);
    assert_eq!(count_down(&monitor, 1), 3);
    advance(&mut monitor, 100);
    set_results(&mut monitor, 2, 1..6, Vote::Down, 100);
    assert_eq!((count_down(&monitor, 1), count_down(&monitor, 2)), (3, 5));
    assert!(!monitor.inner.tracker.is_isolated());
    // If the remaining addresses fail as well, the instance is probably cut off.
    set_results(&mut monitor, 0, 1..6, Vote::Down, 110);
    set_results(&mut monitor, 1, 4..6, Vote::Down, 110);
    assert!(monitor.inner.tracker.is_isolated());
}

#[test]
fn an_isolation_ends_after_a_minute_if_another_cluster_had_dead_addresses() {
    let mut monitor = three_clusters();
    (0..3).for_each(|cluster| set_results(&mut monitor, cluster, 1..6, Vote::Up, 0));
    set_results(&mut monitor, 1, 1..4, Vote::Down, 10);
    set_results(&mut monitor, 2, 1..6, Vote::Down, 50);
    assert!(monitor.inner.tracker.is_isolated(), "both losses may have the same cause");
    advance(&mut monitor, 80);
    assert!(!monitor.inner.tracker.is_isolated());
    assert_eq!((count_down(&monitor, 1), count_down(&monitor, 2)), (3, 5));
}

#[test]
fn an_isolation_ends_after_ten_minutes_if_the_clusters_are_reachable() {
    let mut monitor = three_clusters();
    (0..3).for_each(|cluster| set_results(&mut monitor, cluster, 1..6, Vote::Up, 0));
    let fail = |monitor: &mut TestMonitor, range: std::ops::Range<u16>, second: u64| {
        for (cluster, n) in range.flat_map(|n| [(1, n), (2, n)]) {
            let probe = probe(&format!("104.16.{cluster}.{n}"));
            monitor.inner.apply_probe_update(ProbeUpdate { probe, state: state(Vote::Up, true) }, at(second));
        }
    };
    fail(&mut monitor, 1..4, 10);
    assert!(monitor.inner.tracker.is_isolated());
    advance(&mut monitor, 600);
    assert!(monitor.inner.tracker.is_isolated());
    advance(&mut monitor, 620);
    assert!(!monitor.inner.tracker.is_isolated());
    // An instance that reaches nothing in two clusters stays isolated.
    fail(&mut monitor, 1..6, 700);
    advance(&mut monitor, 5000);
    assert!(monitor.inner.tracker.is_isolated());
}

#[test]
fn a_restarted_instance_recognises_dead_addresses() {
    let mut monitor = three_clusters();
    set_results(&mut monitor, 2, 1..6, Vote::Down, 15);
    set_results(&mut monitor, 1, 1..4, Vote::Down, 15);
    set_results(&mut monitor, 1, 4..6, Vote::Up, 15);
    advance(&mut monitor, 25);
    assert!(!monitor.inner.tracker.is_isolated());
}
