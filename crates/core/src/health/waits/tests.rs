use super::*;
use crate::test_support::{key, label};

const RETURN_AFTER: Duration = Duration::from_secs(600);

fn at(seconds: u64) -> Moment {
    Moment(Duration::from_secs(seconds))
}

fn web() -> FederatedKey {
    key("n", "web")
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
        WaitTracker { is_enabled: true, own_cluster: Some(label(&format!("c{n}"))), ..WaitTracker::default() }
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.second += 1;
            let now = at(self.second);
            self.trackers.iter_mut().for_each(|tracker| tracker.tick(now));
            let ballot = |tracker: &WaitTracker| Some((tracker.own_cluster.clone()?, tracker.for_ballot(now)?));
            let ballots: Vec<_> = self.trackers.iter().filter_map(ballot).collect();
            for tracker in &mut self.trackers {
                let own = tracker.own_cluster.clone();
                let others = ballots.iter().filter(|(cluster, _)| Some(cluster) != own.as_ref());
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
    instances.fail_briefly(&[0, 1]);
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
fn a_starting_instance_does_not_copy_the_wait_of_a_minority() {
    let mut instances = Instances::new(4);
    instances.fail_briefly(&[0]);
    instances.trackers[1] = Instances::start(1);
    instances.run(20);
    assert_eq!(instances.counts(), [false; 4]);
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
        [web(), other.clone()].iter().for_each(|name| tracker.observe(&primary, name, false, RETURN_AFTER, at(0)));
        assert_eq!(
            [&web(), &other].map(|name| tracker.remaining(&primary, name, at(0))),
            [remaining, Some(RETURN_AFTER)]
        );
    }
}
