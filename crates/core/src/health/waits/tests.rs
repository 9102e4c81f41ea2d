use std::num::NonZeroU8;

use super::*;
use crate::model::ClusterId;
use crate::settings::{ClusterConfig, HealthConfig, ProbeThresholds, QuorumConfig};
use crate::test_support::{key, label};

const RETURN_AFTER: Duration = Duration::from_secs(600);

fn at(seconds: u64) -> Moment {
    Moment(Duration::from_secs(seconds))
}

fn web() -> FederatedKey {
    key("n", "web")
}

/// Returns the configuration of the instance in the cluster `own`. The cluster `primary` does not vote.
fn config(own: usize, return_after: Duration) -> Arc<Config> {
    let voter = |n| ClusterConfig { vote_namespace: Some(label("signpost")), ..ClusterConfig::named(&format!("c{n}")) };
    let mut config = Config::with_clusters((0..4).map(voter).chain([ClusterConfig::named("primary")]).collect());
    let thresholds = ProbeThresholds { fall: NonZeroU8::MIN, rise: NonZeroU8::MIN };
    config.health = Some(HealthConfig { interval: None, timeout: None, thresholds, quorum: QuorumConfig::Majority });
    config.own_cluster = Some(ClusterId(own as u16));
    config.zones.push(ZoneConfig { return_after, ..ZoneConfig::named("z.example") });
    Arc::new(config)
}

/// Instances that exchange their ballots each second. The cluster `primary` is the one that fails.
struct Instances {
    trackers: Vec<WaitTracker>,
    second: u64,
}

impl Instances {
    /// Starts one instance in each of `count` clusters.
    fn new(count: usize) -> Instances {
        let mut all = Instances { trackers: (0..count).map(Instances::start).collect(), second: 0 };
        all.run(10);
        all
    }

    fn start(n: usize) -> WaitTracker {
        WaitTracker::new(config(n, RETURN_AFTER))
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.second += 1;
            let now = at(self.second);
            self.trackers.iter_mut().for_each(|tracker| tracker.tick(now));
            let ballot =
                |(n, tracker): (usize, &WaitTracker)| (label(&format!("c{n}")), tracker.for_ballot(now).unwrap());
            let ballots: Vec<_> = self.trackers.iter().enumerate().map(ballot).collect();
            for (tracker, (own, _)) in self.trackers.iter_mut().zip(&ballots) {
                let others = ballots.iter().filter(|(cluster, _)| cluster != own);
                tracker.set_ballots(others.map(|(cluster, waits)| (cluster, &waits[..], now)), now);
            }
        }
    }

    fn observe(&mut self, instances: &[usize], name: &FederatedKey, is_failing: bool) {
        for n in instances {
            self.trackers[*n].observe(&label("primary"), name, is_failing, RETURN_AFTER, at(self.second));
        }
    }

    fn fail_briefly(&mut self, instances: &[usize]) {
        self.observe(instances, &web(), true);
        self.run(20);
        self.observe(instances, &web(), false);
    }

    fn counts(&self) -> Vec<bool> {
        self.trackers.iter().map(|tracker| tracker.counts(&label("primary"), &web(), at(self.second))).collect()
    }
}

#[test]
fn a_wait_counts_everywhere_if_half_of_the_clusters_list_it() {
    for (clusters, witnesses, expected) in [(1, &[0][..], true), (2, &[1], true), (3, &[1], false), (3, &[0, 1], true)]
    {
        let mut instances = Instances::new(clusters);
        instances.fail_briefly(witnesses);
        instances.run(5);
        assert_eq!(instances.counts(), vec![expected; clusters], "{witnesses:?} of {clusters}");
        instances.run(594);
        assert_eq!(instances.counts(), vec![expected; clusters], "just before the end");
        instances.trackers.iter_mut().for_each(|tracker| drop(tracker.take_effects()));
        instances.run(1);
        assert_eq!(instances.counts(), vec![false; clusters], "at the end");
        assert!(!expected || instances.trackers.iter_mut().all(|own| own.take_effects().names.contains(&Some(web()))));
    }
}

#[test]
fn another_failure_starts_the_wait_again() {
    let mut instances = Instances::new(1);
    for _ in 0..2 {
        instances.fail_briefly(&[0]);
        instances.run(500);
    }
    assert_eq!(instances.counts(), [true]);
}

#[test]
fn a_wait_outlasts_the_replacement_of_all_instances_but_is_not_extended() {
    let mut instances = Instances::new(3);
    instances.fail_briefly(&[0, 1, 2]);
    for n in [0, 1, 2, 0, 1] {
        instances.trackers[n] = Instances::start(n);
        for _ in 0..20 {
            instances.run(1);
            assert_eq!(instances.counts(), [true; 3], "after the start of {n}");
        }
    }
    instances.run(500);
    assert_eq!(instances.counts(), [false; 3]);
}

#[test]
fn one_voter_of_three_causes_no_wait_while_the_others_start() {
    for starting in [&[1][..], &[1, 2]] {
        let mut instances = Instances::new(3);
        instances.fail_briefly(&[0]);
        instances.run(5);
        for n in starting {
            instances.trackers[*n] = Instances::start(*n);
        }
        for _ in 0..20 {
            instances.run(1);
            assert_eq!(instances.counts(), [false; 3], "after the start of {starting:?}");
        }
    }
}

#[test]
fn waits_from_ballots_snapshots_and_earlier_configurations_are_limited() {
    const YEAR: u32 = 365 * 86_400;
    let primary = label("primary");
    for name in [Some(web()), None] {
        let mut copying = Instances::start(0);
        let listed = ["primary", "unknown"].map(|cluster| ListedWait {
            cluster: label(cluster),
            name: name.clone(),
            seconds: YEAR,
        });
        copying.set_ballots([(&label("c1"), &listed[..], at(0))].into_iter(), at(0));
        assert_eq!(copying.remaining(&primary, &web(), at(0)), Some(RETURN_AFTER));
        copying.tick(at(4));

        let mut restoring = Instances::start(0);
        let saved = SavedWait { name: name.clone(), ends: Timestamp::from_second(YEAR.into()).ok() };
        restoring.restore(&primary, vec![saved], at(4), Timestamp::UNIX_EPOCH);

        for mut tracker in [copying, restoring] {
            let expected = |seconds| Some(vec![ListedWait { cluster: primary.clone(), name: name.clone(), seconds }]);
            assert_eq!(tracker.for_ballot(at(4)), expected(600));
            tracker.reconfigure(config(0, Duration::from_secs(10)), at(4));
            assert_eq!(tracker.for_ballot(at(4)), expected(10));
        }
    }
}

#[test]
fn a_wait_expires_once_in_each_instance_unless_only_a_minority_has_listed_it() {
    for (witnesses, expected) in [(&[0][..], [0; 3]), (&[0, 1], [1; 3])] {
        let mut instances = Instances::new(3);
        instances.fail_briefly(witnesses);
        let mut expiries = [0; 3];
        for _ in 0..620 {
            instances.run(1);
            for (tracker, count) in instances.trackers.iter_mut().zip(&mut expiries) {
                let state = tracker.observe(&label("primary"), &web(), false, RETURN_AFTER, at(instances.second));
                *count += usize::from(state == WaitState::Expired);
            }
        }
        assert_eq!(expiries, expected, "{witnesses:?}");
    }
}

#[test]
fn an_instance_that_ends_a_wait_alone_follows_the_others_again() {
    let mut instances = Instances::new(3);
    instances.fail_briefly(&[0, 1, 2]);
    instances.trackers[0].end(&label("primary"), &web(), at(instances.second));
    instances.run(10);
    assert_eq!(instances.counts(), [false, true, true]);
    instances.run(1);
    assert_eq!(instances.counts(), [true; 3]);
}

#[test]
fn a_name_leaves_the_wait_of_its_whole_cluster_until_it_fails_again() {
    let mut instances = Instances::new(2);
    let primary = label("primary");
    let saved = SavedWait { name: None, ends: Timestamp::from_second(600).ok() };
    instances.trackers[0].restore(&primary, vec![saved], at(instances.second), Timestamp::UNIX_EPOCH);
    instances.run(1);
    assert_eq!(instances.counts(), [true; 2]);
    for tracker in &mut instances.trackers {
        tracker.end(&primary, &web(), at(instances.second));
    }
    instances.run(500);
    assert_eq!(instances.counts(), [false; 2]);
    assert!(instances.trackers.iter().all(|tracker| tracker.counts(
        &primary,
        &key("n", "other"),
        at(instances.second)
    )));
    instances.fail_briefly(&[0, 1]);
    assert_eq!(instances.counts(), [true; 2]);
}

#[test]
fn too_many_waits_stand_for_the_whole_cluster_but_failures_do_not() {
    let mut instances = Instances::new(2);
    let names: Vec<FederatedKey> = (0..2_000).map(|n| key("n", &format!("s{n}"))).collect();
    names.iter().for_each(|name| instances.observe(&[0], name, true));
    instances.run(1);
    assert_eq!(instances.counts(), [false; 2]);
    let size = |instances: &Instances| {
        let waits = instances.trackers[0].for_ballot(at(instances.second)).unwrap();
        let json = |wait: &ListedWait| {
            format!(
                r#"{{"cluster":"primary","name":"{}","seconds":86400}},"#,
                wait.name.as_ref().map_or("null".to_owned(), ToString::to_string)
            )
        };
        waits.iter().map(|wait| json(wait).len()).sum::<usize>()
    };
    assert!(size(&instances) <= Ballot::MAX_SIZE);
    names.iter().for_each(|name| instances.observe(&[0], name, false));
    instances.run(1);
    assert!(size(&instances) <= Ballot::MAX_SIZE);
    assert!(names.iter().all(|name| instances.trackers[1].counts(&label("primary"), name, at(instances.second))));
    assert!(instances.trackers[1].take_effects().names.contains(&None));
}

#[test]
fn a_snapshot_keeps_failures_and_the_ends_of_waits() {
    let mut instances = Instances::new(1);
    let primary = label("primary");
    let other = key("n", "other");
    instances.fail_briefly(&[0]);
    instances.observe(&[0], &other, true);
    let saved = instances.trackers[0].save(&primary, at(instances.second), Timestamp::UNIX_EPOCH);
    for (downtime, remaining) in [(100, Some(Duration::from_secs(500))), (601, None)] {
        let mut tracker = Instances::start(0);
        tracker.restore(&primary, saved.clone(), at(0), Timestamp::from_second(downtime).unwrap());
        for name in [&web(), &other] {
            tracker.observe(&primary, name, false, RETURN_AFTER, at(0));
        }
        tracker.tick(at(0));
        assert_eq!(
            [&web(), &other].map(|name| tracker.remaining(&primary, name, at(0))),
            [remaining, Some(RETURN_AFTER)]
        );
    }
}
