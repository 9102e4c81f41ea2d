use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::defects::{Defect, with_defect};

const NAMES: [&str; 8] = ["berlin", "cluster-1", "cluster-2", "cluster-3", "lima", "osaka", "paris", "tokyo"];

/// Runs thousands of cases, the same in each run.
fn config() -> ProptestConfig {
    let cases = if cfg!(debug_assertions) { 250 } else { 2_000 };
    ProptestConfig { cases, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() }
}

/// Returns small numbers, among which equal ones are frequent, and sometimes any number.
fn number() -> impl Strategy<Value = u32> {
    prop_oneof![6 => 0..8u32, 2 => 0..200u32, 1 => any::<u32>(), 1 => Just(u32::MAX)]
}

/// Returns up to eight clusters in random order.
fn clusters() -> impl Strategy<Value = Vec<PlannedCluster<'static>>> {
    let limits = prop::collection::vec((number(), prop_oneof![Just(0), number()], number()), NAMES.len());
    (limits, Just(NAMES.to_vec()).prop_shuffle(), 1..=NAMES.len()).prop_map(|(limits, names, count)| {
        let clusters = names.into_iter().zip(limits);
        clusters.take(count).map(|(name, (weight, min, max))| PlannedCluster { name, weight, min, max }).collect()
    })
}

/// Distributes replicas and returns the number for each name.
fn by_name<'a>(total: u32, clusters: &[PlannedCluster<'a>], uid: &str) -> BTreeMap<&'a str, u32> {
    clusters.iter().map(|cluster| cluster.name).zip(distribute(total, clusters, uid)).collect()
}

/// Assigns one replica after the other, as the documentation of [`distribute`] describes.
fn distribute_one_by_one(total: u32, clusters: &[PlannedCluster], uid: &str) -> Vec<u32> {
    let mut assigned = vec![0u32; clusters.len()];
    let ties: Vec<_> = clusters.iter().map(|cluster| tie_breaker(uid, cluster.name)).collect();
    for _ in 0..total {
        let all = 0..clusters.len();
        let below_minimum = all
            .clone()
            .filter(|i| assigned[*i] < clusters[*i].min.min(clusters[*i].max))
            .min_by_key(|i| (assigned[*i], std::cmp::Reverse(clusters[*i].weight), ties[*i]));
        let next = below_minimum.or_else(|| {
            all.filter(|i| assigned[*i] < clusters[*i].max && clusters[*i].weight > 0).min_by(|i, k| {
                let claim =
                    |i: usize, other: usize| u128::from(clusters[i].weight) * (2 * u128::from(assigned[other]) + 1);
                claim(*k, *i).cmp(&claim(*i, *k)).then_with(|| ties[*i].cmp(&ties[*k]))
            })
        });
        let Some(next) = next else { break };
        assigned[next] += 1;
    }
    assigned
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn all_replicas_are_assigned_within_the_limits(total in number(), clusters in clusters(), uid in "[a-f]{4}") {
        let assigned = distribute(total, &clusters, &uid);
        let capacity = |cluster: &PlannedCluster| match cluster.weight {
            0 => u64::from(cluster.min.min(cluster.max)),
            _ => u64::from(cluster.max),
        };
        let sum: u64 = assigned.iter().map(|count| u64::from(*count)).sum();
        prop_assert_eq!(sum, u64::from(total).min(clusters.iter().map(capacity).sum()));
        for (cluster, count) in clusters.iter().zip(&assigned) {
            prop_assert!(*count <= cluster.max, "{cluster:?} has {count}");
        }
    }

    #[test]
    fn one_more_replica_takes_none_from_any_cluster(total in number(), clusters in clusters(), uid in "[a-f]{4}") {
        let before = distribute(total, &clusters, &uid);
        let after = distribute(total.saturating_add(1), &clusters, &uid);
        prop_assert!(before.iter().zip(&after).all(|(before, after)| before <= after), "{before:?} {after:?}");
    }

    #[test]
    fn a_lost_or_smaller_cluster_takes_none_from_the_others(
        total in number(),
        clusters in clusters(),
        uid in "[a-f]{4}",
        changed in any::<prop::sample::Index>(),
        max in number(),
    ) {
        let before = by_name(total, &clusters, &uid);
        let changed = changed.index(clusters.len());
        let mut lost = clusters.clone();
        lost.remove(changed);
        let mut smaller = clusters.clone();
        smaller[changed].max = max.min(clusters[changed].max);
        for remaining in [lost, smaller] {
            for (name, after) in by_name(total, &remaining, &uid) {
                let is_changed = name == clusters[changed].name;
                prop_assert!(is_changed || before[name] <= after, "{name}: {before:?}, now {after}");
            }
        }
    }

    #[test]
    fn equal_clusters_differ_by_at_most_one(
        total in number(),
        clusters in clusters(),
        uid in "[a-f]{4}",
        (weight, min, max) in (number(), number(), number()),
    ) {
        let mut clusters = clusters;
        let equal = clusters.len().div_ceil(2);
        for cluster in &mut clusters[..equal] {
            (cluster.weight, cluster.min, cluster.max) = (weight, min, max);
        }
        let assigned = &distribute(total, &clusters, &uid)[..equal];
        prop_assert!(assigned.iter().max().unwrap() - assigned.iter().min().unwrap() <= 1, "{assigned:?}");
    }

    #[test]
    fn the_order_of_the_clusters_does_not_matter(total in number(), clusters in clusters(), uid in "[a-f]{4}") {
        let mut sorted = clusters.clone();
        sorted.sort_by_key(|cluster| cluster.name);
        prop_assert_eq!(by_name(total, &clusters, &uid), by_name(total, &sorted, &uid));
    }

    #[test]
    fn the_result_equals_that_of_single_steps(total in 0..300u32, clusters in clusters(), uid in "[a-f]{4}") {
        prop_assert_eq!(distribute(total, &clusters, &uid), distribute_one_by_one(total, &clusters, &uid));
    }
}

/// Total, three numbers for each cluster, and the expected replicas.
type Case = (u32, &'static [(u32, u32, u32)], &'static [u32]);

#[test]
fn replicas_follow_weights_and_limits() {
    const NO_MAX: u32 = u32::MAX;
    // Total; weight, minimum and maximum of each cluster; expected replicas.
    let cases: &[Case] = &[
        (5, &[], &[]),
        (6, &[(1, 0, NO_MAX), (1, 0, NO_MAX), (1, 0, NO_MAX)], &[2, 2, 2]),
        (12, &[(3, 0, NO_MAX), (2, 0, NO_MAX), (1, 0, NO_MAX)], &[6, 4, 2]),
        (10, &[(1, 0, 2), (1, 0, NO_MAX)], &[2, 8]),
        (10, &[(1, 0, 2), (1, 0, 3)], &[2, 3]),
        (10, &[(0, 0, NO_MAX), (1, 0, NO_MAX)], &[0, 10]),
        (10, &[(0, 3, NO_MAX), (1, 0, NO_MAX)], &[3, 7]),
        // The maximum may come from the cluster's capacity and therefore limits the minimum.
        (10, &[(1, 5, 2), (1, 0, NO_MAX)], &[2, 8]),
        // All minimums together exceed the total: each cluster gets a part, first those with a high weight.
        (4, &[(9, 3, NO_MAX), (1, 3, NO_MAX), (0, 3, NO_MAX)], &[2, 1, 1]),
        (1, &[(1, 1, NO_MAX), (9, 1, NO_MAX)], &[0, 1]),
        (u32::MAX, &[(u32::MAX, 0, NO_MAX), (u32::MAX, 0, 5)], &[u32::MAX - 5, 5]),
        (4_000_000_000, &[(3, 0, NO_MAX), (1, 0, NO_MAX)], &[3_000_000_000, 1_000_000_000]),
    ];
    for (total, limits, expected) in cases {
        let clusters = limits.iter().zip(NAMES).map(|(limits, name)| {
            let (weight, min, max) = *limits;
            PlannedCluster { name, weight, min, max }
        });
        assert_eq!(distribute(*total, &clusters.collect::<Vec<_>>(), "uid"), *expected, "{total} {limits:?}");
    }
}

#[test]
fn single_replicas_are_spread_over_equal_clusters() {
    let clusters = ["cluster-1", "cluster-2", "cluster-3"];
    let clusters = clusters.map(|name| PlannedCluster { name, weight: 1, min: 0, max: u32::MAX });
    let mut sums = [0; 3];
    for uid in 0..3000 {
        for (sum, count) in sums.iter_mut().zip(distribute(1, &clusters, &uid.to_string())) {
            *sum += count;
        }
    }
    assert!(sums.iter().all(|sum| (900..1100).contains(sum)), "{sums:?}");
}

#[test]
fn ties_do_not_change_between_versions() {
    let first = u64::from_be_bytes(tie_breaker("uid", "berlin")[..8].try_into().unwrap());
    // First 16 digits of `printf uid/berlin | sha256sum`.
    assert_eq!(format!("{first:016x}"), "bd24b6ce39d4fe44");
}

#[test]
fn a_decrease_waits_for_ready_replicas() {
    // Total; current, ready and target of each cluster; expected replicas.
    let cases: &[Case] = &[
        // Nothing to do, and an increase.
        (4, &[(2, 2, 2), (2, 2, 2)], &[2, 2]),
        (6, &[(2, 2, 3), (2, 0, 3)], &[3, 3]),
        // A new cluster takes over replicas, one by one.
        (4, &[(4, 4, 2), (0, 0, 2)], &[4, 2]),
        (4, &[(4, 4, 2), (2, 1, 2)], &[3, 2]),
        (4, &[(4, 4, 2), (2, 2, 2)], &[2, 2]),
        // The user reduces the total from 6 to 2.
        (2, &[(3, 3, 1), (3, 3, 1)], &[1, 1]),
        (2, &[(3, 3, 1), (3, 0, 1)], &[2, 1]),
        (0, &[(3, 3, 0), (3, 0, 0)], &[0, 0]),
        // Replicas that are not ready are removed at once.
        (4, &[(4, 1, 2), (0, 0, 2)], &[2, 2]),
        (4, &[(4, 3, 2), (0, 0, 2)], &[3, 2]),
        // The first cluster uses the surplus.
        (6, &[(3, 3, 2), (3, 3, 2), (2, 1, 2)], &[2, 3, 2]),
        // The first cluster still deletes a replica. Its surplus is used already.
        (6, &[(2, 3, 2), (3, 3, 2), (2, 1, 2)], &[2, 3, 2]),
        // A new maximum permits fewer replicas than the total.
        (6, &[(6, 6, 3)], &[3]),
    ];
    for (total, clusters, expected) in cases {
        let replicas = clusters.iter().map(|(current, ready, target)| ClusterReplicas {
            current: *current,
            ready: *ready,
            is_confirmed: true,
            is_settling: false,
            target: *target,
        });
        let replicas: Vec<_> = replicas.collect();
        let needed = replicas.iter().map(|cluster| cluster.target).sum::<u32>().min(*total);
        assert_eq!(limit_decreases(needed, &replicas), *expected, "{total} {clusters:?}");
    }
}

#[test]
fn uncertain_readiness_delays_decreases() {
    let cluster =
        |current, ready, target| ClusterReplicas { current, ready, is_confirmed: true, is_settling: false, target };
    let unconfirmed =
        |current, ready, target| ClusterReplicas { is_confirmed: false, ..cluster(current, ready, target) };
    let settling = |current, ready, target| ClusterReplicas { is_settling: true, ..cluster(current, ready, target) };
    let cases = [
        // The first cluster has returned. Its replicas may be lost, so the second one keeps its additional ones.
        (10, [unconfirmed(5, 5, 5), cluster(10, 10, 5)], [5, 10]),
        (10, [cluster(5, 5, 5), cluster(10, 10, 5)], [5, 5]),
        (10, [unconfirmed(5, 5, 0), cluster(10, 10, 10)], [0, 10]),
        (10, [unconfirmed(5, 5, 0), cluster(10, 9, 10)], [5, 10]),
        // A rolling update makes one replica unready while the other cluster still creates its replicas.
        (9, [settling(5, 4, 3), cluster(6, 2, 6)], [5, 6]),
        (9, [cluster(5, 4, 3), cluster(6, 2, 6)], [4, 6]),
        (0, [settling(5, 4, 0), cluster(6, 2, 0)], [0, 0]),
    ];
    for (needed, clusters, expected) in cases {
        assert_eq!(limit_decreases(needed, &clusters), expected, "{needed} {clusters:?}");
    }
}

/// Step of a simulated member: how many of its missing replicas become ready, and whether it receives our request.
type MemberStep = (prop::sample::Index, bool);

/// Moves replicas to `targets` while members become ready one after the other. Returns an error if a decrease
/// removes ready replicas that are needed, or if the targets are not reached.
fn move_replicas(
    total: u32,
    mut clusters: Vec<ClusterReplicas>,
    steps: Vec<[MemberStep; 4]>,
) -> Result<(), TestCaseError> {
    let ready = |clusters: &[ClusterReplicas]| clusters.iter().map(|cluster| cluster.ready).sum::<u32>();
    let needed = clusters.iter().map(|cluster| cluster.target).sum::<u32>().min(total);
    for step in steps {
        let limited = limit_decreases(needed, &clusters);
        let before = ready(&clusters);
        for ((cluster, replicas), (_, is_received)) in clusters.iter_mut().zip(limited).zip(&step) {
            if *is_received {
                cluster.current = replicas;
                cluster.ready = cluster.ready.min(replicas);
            }
        }
        let after = ready(&clusters);
        prop_assert!(after >= needed.min(before), "{after} of {needed} replicas are ready: {clusters:?}");
        for (cluster, (started, _)) in clusters.iter_mut().zip(&step) {
            cluster.ready += started.index((cluster.current - cluster.ready) as usize + 1) as u32;
        }
    }
    // Increases first, then decreases.
    for _ in 0..2 {
        for (i, replicas) in limit_decreases(needed, &clusters).into_iter().enumerate() {
            (clusters[i].current, clusters[i].ready) = (replicas, replicas);
        }
    }
    prop_assert!(clusters.iter().all(|cluster| cluster.current == cluster.target), "{clusters:?}");
    Ok(())
}

/// Returns the total, up to four clusters and the steps of their members.
fn moves() -> impl Strategy<Value = (u32, Vec<ClusterReplicas>, Vec<[MemberStep; 4]>)> {
    let cluster = (0..10u32, 0..10u32, 0..4u32, prop_oneof![Just(u32::MAX), 0..10u32]);
    let steps = prop::collection::vec(any::<[MemberStep; 4]>(), 0..8);
    (0..30u32, prop::collection::vec(cluster, 1..=4), steps).prop_map(|(total, clusters, steps)| {
        let planned = clusters.iter().zip(NAMES).map(|((_, _, weight, max), name)| PlannedCluster {
            name,
            weight: *weight,
            min: 0,
            max: *max,
        });
        let targets = distribute(total, &planned.collect::<Vec<_>>(), "uid");
        let replicas = clusters.into_iter().zip(targets).map(|((current, ready, _, _), target)| ClusterReplicas {
            current,
            ready: ready.min(current),
            is_confirmed: true,
            is_settling: false,
            target,
        });
        (total, replicas.collect(), steps)
    })
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn moved_replicas_are_replaced_before_they_are_removed((total, clusters, steps) in moves()) {
        move_replicas(total, clusters, steps)?;
    }
}

#[test]
fn the_simulation_finds_early_decreases() {
    let mut runner = proptest::test_runner::TestRunner::new(config());
    let result = with_defect(Defect::EarlyDecrease, || {
        runner.run(&moves(), |(total, clusters, steps)| move_replicas(total, clusters, steps))
    });
    assert!(result.is_err());
}
