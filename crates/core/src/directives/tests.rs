use super::*;
use crate::index::ObjectKind;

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
    Directive {
        service: None,
        action,
        from: from.map(clock),
        until: until.map(clock),
        reason: "".into(),
        author: "".into(),
        has_started: false,
    }
}

fn named(name: &str, directive: Directive) -> Object {
    Object::Directive(ObjectKey { namespace: "signpost".into(), name: name.into() }, directive)
}

struct TestTracker(DirectiveTracker);

impl TestTracker {
    fn new() -> TestTracker {
        TestTracker(DirectiveTracker::new(TTL))
    }

    fn apply(&mut self, cluster: ClusterId, directive: Directive, second: u64) -> Vec<DirectiveSubject> {
        let update = Update::Apply(named("directive", directive));
        self.0.apply(cluster, update, at(second), clock(second as i64)).changed_subjects
    }

    /// Returns the effect on the backend at `second`, after a tick at every earlier deadline.
    fn at(&mut self, second: u64) -> DirectiveEffect {
        while let Some(next) = self.0.next_deadline().filter(|next| *next <= at(second)) {
            self.0.tick(next);
        }
        self.0.tick(at(second));
        let shifted_share = self.0.effect(&DirectiveSubject::Cluster(C0)).shifted_share;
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
fn a_gradual_undrain_continues_the_drain_and_then_ends() {
    let mut tracker = TestTracker::new();
    tracker.apply(C0, directive(DirectiveAction::Undrain { duration: Duration::from_secs(100) }, Some(2), None), 0);
    assert_eq!(tracker.at(1), drained(), "the clock of the instance is behind");
    let shares = [3, 27, 52, 77, 101].map(|second| i32::from(tracker.at(second).shifted_share));
    assert!(shares.iter().zip([252, 191, 127, 64, 3]).all(|(share, due)| (share - due).abs() <= 8), "{shares:?}");
    assert_eq!(tracker.at(103), DirectiveEffect::default());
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
    let subject = DirectiveSubject::Service(C0, key());
    assert_eq!(
        tracker.apply(C0, directive(DirectiveAction::Drain { duration: Duration::ZERO }, None, None), 0),
        [DirectiveSubject::Cluster(C0)]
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
    assert_eq!(tracker.0.apply(C0, list(vec![]), at(6), clock(6)).changed_subjects, [DirectiveSubject::Cluster(C0)]);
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

#[test]
fn an_update_that_changes_no_directive_computes_nothing() {
    let mut tracker = DirectiveTracker::new(TTL);
    let object = named("directive", directive(DirectiveAction::ForceUp, None, Some(10)));
    assert!(tracker.apply(C0, Update::Apply(object.clone()), at(0), clock(0)).has_other_directives);
    let unknown = ObjectKey { namespace: "signpost".into(), name: "unknown".into() };
    for update in [
        Update::Apply(object.clone()),
        Update::Reset { kind: ObjectKind::Directive, objects: vec![object.clone()], keep: Vec::new() },
        Update::Delete(ObjectKind::Directive, unknown),
    ] {
        // A computation would notice that the directive has ended.
        assert_eq!(tracker.apply(C0, update, at(20), clock(20)), DirectiveChanges::default());
    }
    let changes = tracker.apply(C0, Update::Delete(ObjectKind::Directive, object.key()), at(20), clock(20));
    assert!(changes.has_other_directives && changes.has_forced_cluster);
}
