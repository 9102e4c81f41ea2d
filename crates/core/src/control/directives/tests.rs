use super::*;
use crate::health::defects::{Defect, with_defect};
use crate::index::ObjectKind;
use crate::model::Label;
use crate::random::Random;

const C0: ClusterId = ClusterId(0);
const C1: ClusterId = ClusterId(1);
/// Time of day at which the process started, in seconds since 1970.
const START: i64 = 1_000_000;
const TTL: Duration = Duration::from_secs(30);

fn at(seconds: u64) -> Moment {
    Moment(Duration::from_secs(seconds))
}

/// Returns the time of day `seconds` after the start of the process; negative values are before it.
fn clock(seconds: i64) -> Timestamp {
    Timestamp::from_second(START + seconds).unwrap()
}

fn key() -> FederatedKey {
    "shop/cart".parse().unwrap()
}

fn directive(action: DirectiveAction, from: Option<i64>, until: Option<i64>) -> Directive {
    Directive { service: None, action, from: from.map(clock), until: until.map(clock), reason: "".into() }
}

fn named(name: &str, directive: Directive) -> Object {
    Object::Directive(ObjectKey { namespace: "signpost".into(), name: name.into() }, directive)
}

struct TestTracker(DirectiveTracker);

impl TestTracker {
    fn new() -> TestTracker {
        TestTracker(DirectiveTracker::new(TTL))
    }

    fn apply(&mut self, cluster: ClusterId, directive: Directive, second: u64) -> Vec<LoadSubject> {
        let update = Update::Apply(named("directive", directive));
        self.0.apply(cluster, update, at(second), clock(second as i64)).changed_subjects
    }

    /// Returns the effect on the backend at `second`, after a tick at every earlier deadline.
    fn at(&mut self, second: u64) -> DirectiveEffect {
        while let Some(next) = self.0.next_deadline().filter(|next| *next <= at(second)) {
            self.0.tick(next);
        }
        self.0.tick(at(second));
        let shifted_share = self.0.effect(&LoadSubject::Cluster(C0)).shifted_share;
        DirectiveEffect { shifted_share, ..self.0.service_effect(C0, &key()) }
    }
}

fn drained() -> DirectiveEffect {
    DirectiveEffect { drained: true, ..DirectiveEffect::default() }
}

fn short_ttl() -> DirectiveEffect {
    DirectiveEffect { short_ttl: true, ..DirectiveEffect::default() }
}

#[test]
fn a_drain_starts_and_ends_at_its_times() {
    let mut tracker = TestTracker::new();
    let drain = directive(DirectiveAction::Drain { duration: Duration::ZERO }, Some(100), Some(200));
    assert_eq!(tracker.apply(C0, drain, 0), []);
    assert_eq!(tracker.at(69), DirectiveEffect::default());
    assert_eq!(tracker.at(71), short_ttl(), "answers from now on must expire before the drain");
    assert_eq!(tracker.at(99), short_ttl());
    assert_eq!(tracker.at(101), drained());
    assert_eq!(tracker.0.service_effect(C1, &key()), DirectiveEffect::default());
    assert_eq!(tracker.at(199), drained());
    assert_eq!(tracker.at(201), DirectiveEffect::default());
    assert_eq!(tracker.0.next_deadline(), None);
    assert_eq!(tracker.0.tracked(at(201)).first().map(|tracked| tracked.phase), Some(DirectivePhase::Over));
}

#[test]
fn a_gradual_drain_shifts_traffic_in_steps() {
    let mut tracker = TestTracker::new();
    tracker.apply(C0, directive(DirectiveAction::Drain { duration: Duration::from_secs(100) }, Some(0), None), 0);
    let mut before = 0;
    for second in 1..100 {
        let effect = tracker.at(second);
        let due = (second as f64 / 100.0 * 255.0) as i32;
        assert!(!effect.drained && effect.short_ttl, "{effect:?}");
        assert!((i32::from(effect.shifted_share) - due).abs() <= 8, "at {second}: {} of {due}", effect.shifted_share);
        assert!(effect.shifted_share >= before);
        before = effect.shifted_share;
    }
    assert_eq!(tracker.at(101), drained());
}

#[test]
fn a_directive_continues_after_a_restart() {
    // The first drain began long before the process started; the second one is half done.
    let mut tracker = TestTracker::new();
    tracker.apply(C0, directive(DirectiveAction::Drain { duration: Duration::ZERO }, Some(-1_000), Some(50)), 0);
    assert_eq!(tracker.at(1), drained());
    tracker.apply(C0, directive(DirectiveAction::Drain { duration: Duration::from_secs(200) }, Some(-100), None), 2);
    let shifted_share = tracker.at(3).shifted_share;
    assert!((125..=140).contains(&shifted_share), "{shifted_share}");
    tracker.apply(C0, directive(DirectiveAction::ForceUp, Some(-1_000), Some(-10)), 4);
    assert_eq!(tracker.at(5), DirectiveEffect::default(), "the directive ended before the process started");
    tracker.apply(C0, directive(DirectiveAction::ForceUp, None, None), 6);
    assert!(tracker.at(7).forced_up);
}

#[test]
fn directives_for_a_service_and_its_cluster_are_combined() {
    let mut tracker = TestTracker::new();
    let subject = LoadSubject::Service(C0, key());
    assert_eq!(
        tracker.apply(C0, directive(DirectiveAction::Drain { duration: Duration::ZERO }, None, None), 0),
        [LoadSubject::Cluster(C0)]
    );
    let up = Directive { service: Some(key()), ..directive(DirectiveAction::ForceUp, None, None) };
    let changes = tracker.0.apply(C0, Update::Apply(named("another", up)), at(1), clock(1));
    assert_eq!(changes.changed_subjects, std::slice::from_ref(&subject));
    assert_eq!(tracker.at(2), DirectiveEffect { forced_up: true, ..drained() });
    assert_eq!(tracker.0.service_effect(C0, &"shop/other".parse().unwrap()), drained());
    let deleted = ObjectKey { namespace: "signpost".into(), name: "another".into() };
    assert_eq!(
        tracker.0.apply(C0, Update::Delete(ObjectKind::Directive, deleted), at(3), clock(3)).changed_subjects,
        [subject]
    );
    assert_eq!(tracker.at(4), drained());
    // A complete list replaces all directives except the unreadable ones, which it names in `keep`.
    let keep = vec![ObjectKey { namespace: "signpost".into(), name: "directive".into() }];
    let list = |keep| Update::Reset { kind: ObjectKind::Directive, objects: vec![], keep };
    assert_eq!(tracker.0.apply(C0, list(keep), at(5), clock(5)), DirectiveChanges::default());
    assert_eq!(tracker.0.apply(C0, list(vec![]), at(6), clock(6)).changed_subjects, [LoadSubject::Cluster(C0)]);
}

#[test]
fn an_unchanged_directive_ignores_changes_of_the_system_clock() {
    let mut tracker = TestTracker::new();
    let drain = directive(DirectiveAction::Drain { duration: Duration::ZERO }, Some(100), Some(200));
    tracker.apply(C0, drain.clone(), 0);
    // The system clock was set one hour ahead before the same list arrives again.
    let again = Update::Reset { kind: ObjectKind::Directive, objects: vec![named("directive", drain)], keep: vec![] };
    assert_eq!(tracker.0.apply(C0, again, at(50), clock(3_650)), DirectiveChanges::default());
    assert_eq!(tracker.at(150), drained());
}

#[test]
fn directives_above_the_limit_are_ignored() {
    let mut tracker = TestTracker::new();
    let all = (0..=MAX_DIRECTIVES_PER_CLUSTER)
        .map(|n| named(&format!("d{n}"), directive(DirectiveAction::ForceUp, None, None)))
        .collect();
    let changes =
        tracker.0.apply(C0, Update::Reset { kind: ObjectKind::Directive, objects: all, keep: vec![] }, at(0), clock(0));
    assert!(changes.exceeded_limit);
    assert_eq!(tracker.0.tracked(at(0)).len(), MAX_DIRECTIVES_PER_CLUSTER);
    let renumbered = tracker.0.renumbered(TTL, |_| Some(C1), at(1));
    assert!(renumbered.service_effect(C1, &key()).forced_up);
    assert_eq!(renumbered.service_effect(C0, &key()), DirectiveEffect::default());
}

/// Cluster with one namespace for directives, and a tracker that reads it. Directive `n` drains the service `n`.
struct TestNamespace {
    tracker: DirectiveTracker,
    /// UID of the namespace; `None` while it does not exist.
    uid: Option<u64>,
    /// Numbers of the existing objects.
    objects: BTreeSet<u8>,
    second: u64,
}

impl TestNamespace {
    fn new() -> TestNamespace {
        let mut test =
            TestNamespace { tracker: DirectiveTracker::new(TTL), uid: Some(1), objects: BTreeSet::new(), second: 0 };
        test.list();
        test
    }

    fn object(n: u8, until: Option<i64>) -> Object {
        let service = format!("shop/s{n}").parse().ok();
        let drain = directive(DirectiveAction::Drain { duration: Duration::ZERO }, Some(-1_000), until);
        named(&format!("d{n}"), Directive { service, ..drain })
    }

    fn apply(&mut self, update: Update) -> Vec<(ClusterId, ObjectKey)> {
        self.tracker.apply(C0, update, at(self.second), clock(self.second as i64)).lost
    }

    /// Sends a complete list, as the source does a few seconds after a deletion.
    fn list(&mut self) -> Vec<(ClusterId, ObjectKey)> {
        self.second += 3;
        let uid = self.uid.map(|uid| uid.to_string().into());
        self.tracker.set_namespace(C0, DirectiveNamespace { name: Label::parse("signpost").unwrap(), uid });
        let objects = self.objects.iter().map(|n| TestNamespace::object(*n, None)).collect();
        self.apply(Update::Reset { kind: ObjectKind::Directive, objects, keep: vec![] })
    }

    fn write(&mut self, n: u8) {
        self.objects.insert(n);
        self.apply(Update::Apply(TestNamespace::object(n, None)));
    }

    fn delete_event(&mut self, n: u8) {
        self.objects.remove(&n);
        self.apply(Update::Delete(ObjectKind::Directive, TestNamespace::object(n, None).key()));
    }

    /// Does the same as `signpost undrain`.
    fn revoke(&mut self, n: u8) {
        self.apply(Update::Apply(TestNamespace::object(n, Some(-999))));
        self.delete_event(n);
    }

    fn delete_namespace(&mut self) -> Vec<(ClusterId, ObjectKey)> {
        self.objects.clone().into_iter().for_each(|n| self.delete_event(n));
        self.uid = None;
        self.list()
    }

    fn drained(&self) -> BTreeSet<u8> {
        let is_drained = |n: &u8| self.tracker.service_effect(C0, &format!("shop/s{n}").parse().unwrap()).drained;
        (0..4).filter(is_drained).collect()
    }
}

#[test]
fn a_directive_survives_the_deletion_of_its_namespace() {
    let mut test = TestNamespace::new();
    (0..3).for_each(|n| test.write(n));
    // The deletion of one object takes effect when the next list confirms it.
    test.delete_event(0);
    assert_eq!(test.drained(), BTreeSet::from([0, 1, 2]));
    assert_eq!((test.list(), test.drained()), (vec![], BTreeSet::from([1, 2])));
    assert_eq!(test.delete_namespace().len(), 2, "both directives are reported as lost");
    assert_eq!((test.drained(), test.tracker.lost_count(C0)), (BTreeSet::from([1, 2]), 2));
    test.uid = Some(2);
    assert_eq!((test.list(), test.drained()), (vec![], BTreeSet::from([1, 2])), "the namespace is new and empty");
    // A restarted instance knows the directives from its snapshot.
    let stored: Vec<_> = test.tracker.directives(C0).map(|(k, d, uid)| (k.clone(), d.clone(), uid.cloned())).collect();
    test.tracker = DirectiveTracker::new(TTL);
    let objects = stored.iter().map(|(key, directive, _)| Object::Directive(key.clone(), directive.clone())).collect();
    test.apply(Update::Reset { kind: ObjectKind::Directive, objects, keep: vec![] });
    test.tracker.restore_namespaces(C0, stored.into_iter().filter_map(|(key, _, uid)| Some((key, uid?))).collect());
    assert_eq!((test.list().len(), test.drained()), (2, BTreeSet::from([1, 2])));
    test.revoke(1);
    assert_eq!((test.drained(), test.tracker.lost_count(C0)), (BTreeSet::from([2]), 1));
    // With another namespace in the configuration, the former directives end.
    test.tracker.set_namespace(C0, DirectiveNamespace { name: Label::parse("other").unwrap(), uid: None });
    test.apply(Update::Reset { kind: ObjectKind::Directive, objects: vec![], keep: vec![] });
    assert_eq!(test.drained(), BTreeSet::new());
}

#[test]
fn a_lost_directive_ends_at_its_time() {
    let mut test = TestNamespace::new();
    test.apply(Update::Apply(TestNamespace::object(0, Some(100))));
    test.objects.insert(0);
    // The API server rejects all requests after the deletion, so no list follows.
    test.delete_event(0);
    let deadline = test.tracker.next_deadline().expect("the deletion has to be confirmed");
    assert_eq!(test.tracker.tick(deadline).lost.len(), 1);
    assert_eq!(test.drained(), BTreeSet::from([0]));
    test.tracker.tick(at(101));
    assert_eq!((test.drained(), test.tracker.tracked(at(101))), (BTreeSet::new(), vec![]));
}

/// Compares the tracker with a simple model after random events. Returns the first difference.
fn compare_with_model(seed: u64) -> Result<(), String> {
    let (mut test, mut random, mut expected) = (TestNamespace::new(), Random::new(seed), BTreeSet::new());
    for step in 0..200 {
        let (event, n) = (random.draw() % 8, (random.draw() % 4) as u8);
        match event {
            0..3 if test.uid.is_some() => {
                test.write(n);
                expected.insert(n);
            }
            3 if test.objects.contains(&n) => {
                test.delete_event(n);
                test.list();
                expected.remove(&n);
            }
            4 if test.uid.is_some() => {
                test.revoke(n);
                expected.remove(&n);
            }
            5 => drop(test.delete_namespace()),
            6 => {
                test.uid = test.uid.or(Some(100 + step));
                test.list();
            }
            _ => drop(test.list()),
        }
        if test.drained() != expected {
            return Err(format!("step {step}, event {event}: {:?} instead of {expected:?}", test.drained()));
        }
    }
    Ok(())
}

#[test]
fn only_operators_end_directives() {
    (0..50).for_each(|seed| assert_eq!(compare_with_model(seed), Ok(()), "seed {seed}"));
    let found =
        with_defect(Defect::DirectiveEndsWithNamespace, || (0..50).any(|seed| compare_with_model(seed).is_err()));
    assert!(found, "the model finds the deliberate defect");
}
