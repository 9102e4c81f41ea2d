//! Tests of load shedding.

use proptest::prelude::*;

use super::*;

const TTL: Duration = Duration::from_secs(30);

fn moment(seconds: u64) -> Moment {
    Moment(Duration::from_secs(seconds))
}

fn load(fraction: f64) -> Option<Load> {
    Some(Load::new(fraction).unwrap())
}

/// Rules that allow the largest step each time.
fn steep() -> SheddingRules {
    SheddingRules { step_divisor: 1, ..SheddingRules::new(TTL) }
}

fn subject(n: u16) -> LoadSubject {
    LoadSubject::Service(ClusterId(n), "ns/svc".parse().unwrap())
}

/// Returns the state in which `percent` of the answers list other clusters first.
fn shedding(percent: u32, overloaded: bool) -> Shedding {
    Shedding { fraction: (percent * 255 / 100) as u8, overloaded }
}

#[test]
fn shedding_is_unchanged_after_encoding_as_bits() {
    for shedding in
        [(0, false), (7, false), (255, true)].map(|(fraction, overloaded)| Shedding { fraction, overloaded })
    {
        assert_eq!(Shedding::from_bits(shedding.to_bits()), shedding);
    }
}

#[test]
fn the_fraction_follows_the_load_step_by_step() {
    let one = subject(0);
    let mut loads = LoadTracker::new(steep());
    assert!(!loads.record(&one, load(0.70), LoadSource::Annotation, moment(0)));
    assert_eq!((loads.shedding(&one), loads.next_deadline()), (Shedding::default(), None));
    // The target is a quarter of the answers.
    assert!(loads.record(&one, load(0.7625), LoadSource::Annotation, moment(10)));
    assert_eq!(loads.shedding(&one), shedding(10, false));
    // A new load within the same TTL does not cause another step.
    assert!(!loads.record(&one, load(0.80), LoadSource::Annotation, moment(20)));
    assert!(!loads.record(&one, load(0.7625), LoadSource::Annotation, moment(25)));
    assert_eq!(loads.next_deadline(), Some(moment(40)));
    assert_eq!(loads.tick(moment(39)), []);
    assert_eq!(loads.tick(moment(40)), vec![one.clone()]);
    assert_eq!(loads.shedding(&one), shedding(20, false));
    loads.tick(moment(70));
    assert_eq!(loads.shedding(&one), shedding(25, false));
    assert_eq!(loads.next_deadline(), None);
    // The fraction also falls step by step.
    assert!(loads.record(&one, load(0.1), LoadSource::Annotation, moment(200)));
    assert_eq!(loads.shedding(&one), shedding(15, false));
    // Without a published load, the target is 0.
    assert!(!loads.record(&one, None, LoadSource::Annotation, moment(210)));
    for (second, percent) in [(230, 5), (260, 0)] {
        assert_eq!(loads.tick(moment(second)), vec![one.clone()]);
        assert_eq!(loads.shedding(&one), shedding(percent, false));
    }
    assert!(loads.states.is_empty() && loads.due.is_empty(), "{loads:?}");
}

/// Advances the time until no state changes.
fn run_until_idle(loads: &mut LoadTracker) -> Moment {
    let mut now = Moment::default();
    while let Some(next) = loads.next_deadline() {
        now = next;
        loads.tick(next);
    }
    now
}

#[test]
fn steps_become_smaller_near_the_target() {
    let one = subject(0);
    let mut loads = LoadTracker::new(SheddingRules::new(TTL));
    loads.record(&one, load(0.95), LoadSource::Annotation, moment(0));
    let mut fractions = vec![loads.shedding(&one).fraction];
    while let Some(next) = loads.next_deadline() {
        loads.tick(next);
        fractions.push(loads.shedding(&one).fraction);
    }
    let steps: Vec<u8> = fractions.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert!(steps.is_sorted_by(|a, b| b <= &(a + 1)), "{steps:?}");
    assert_eq!((fractions[0], fractions.last()), (25, Some(&255)));
    assert!((20..40).contains(&steps.len()), "{steps:?}");
}

#[test]
fn a_full_candidate_without_remaining_answers_to_shed_is_overloaded() {
    let one = LoadSubject::Cluster(ClusterId(0));
    let mut loads = LoadTracker::new(steep());
    loads.record(&one, load(1.0), LoadSource::Annotation, moment(0));
    for second in (30..300).step_by(30) {
        assert!(!loads.shedding(&one).overloaded, "{second}");
        assert_eq!(loads.tick(moment(second)), vec![one.clone()]);
    }
    assert_eq!(loads.shedding(&one), shedding(100, true));
    for (fraction, expected) in [(0.95, true), (0.86, false), (0.95, false), (0.90, false)] {
        loads.record(&one, load(fraction), LoadSource::Annotation, moment(1_000));
        assert_eq!(loads.shedding(&one).overloaded, expected, "{fraction}");
    }
    // At 0.90, the target is less than all answers.
    run_until_idle(&mut loads);
    assert!(!loads.shedding(&one).overloaded);
    loads.record(&one, load(0.96), LoadSource::Annotation, moment(5_000));
    run_until_idle(&mut loads);
    assert!(loads.shedding(&one).overloaded);
    loads.record(&one, load(0.85), LoadSource::Annotation, moment(9_000));
    assert!(!loads.shedding(&one).overloaded);
}

#[test]
fn a_load_object_expires_unless_it_is_published_again() {
    let one = subject(0);
    let mut loads = LoadTracker::new(SheddingRules { max_step: ALL_ANSWERS, ..steep() });
    loads.record(&one, load(0.5), LoadSource::Annotation, moment(0));
    loads.record(&one, load(1.0), LoadSource::Object { until: moment(60) }, moment(0));
    assert_eq!((loads.load(&one, moment(0)), loads.shedding(&one)), (load(1.0), shedding(100, true)));
    // A new publication extends the validity.
    loads.record(&one, load(0.99), LoadSource::Object { until: moment(90) }, moment(50));
    loads.tick(moment(89));
    assert!(loads.shedding(&one).overloaded);
    assert_eq!(loads.tick(moment(90)), vec![one.clone()]);
    assert!(!loads.shedding(&one).overloaded);
    assert_eq!(loads.load(&one, moment(90)), load(0.5), "the annotation applies again");
    run_until_idle(&mut loads);
    assert_eq!(loads.shedding(&one), Shedding::default());
}

#[test]
fn converge_gives_the_same_result_as_many_steps() {
    for fraction in [0.5, 0.75, 0.95, 1.0] {
        let mut stepwise = LoadTracker::new(SheddingRules::new(TTL));
        let mut converged = LoadTracker::new(SheddingRules::new(TTL));
        for loads in [&mut stepwise, &mut converged] {
            loads.record(&subject(0), load(fraction), LoadSource::Annotation, moment(0));
            loads.record(&LoadSubject::Cluster(ClusterId(0)), load(0.9), LoadSource::Annotation, moment(0));
        }
        run_until_idle(&mut stepwise);
        let moved = converged.converge(moment(0));
        assert_eq!(moved.contains(&subject(0)), fraction > 0.7);
        for subject in [subject(0), LoadSubject::Cluster(ClusterId(0))] {
            assert_eq!(converged.shedding(&subject), stepwise.shedding(&subject), "{fraction}");
        }
        assert_eq!(converged.counts(), stepwise.counts());
        assert_eq!(converged.next_deadline(), None);
    }
}

#[test]
fn one_tick_updates_a_limited_number_of_states() {
    let mut loads = LoadTracker::new(steep());
    for n in 0..300 {
        loads.record(&subject(n), load(0.95), LoadSource::Annotation, moment(0));
    }
    let updated = std::iter::from_fn(|| {
        let is_due = loads.next_deadline() <= Some(moment(30));
        is_due.then(|| loads.tick(moment(30)).len())
    });
    assert_eq!(updated.collect::<Vec<_>>(), [MAX_STATES_PER_TICK, 300 - MAX_STATES_PER_TICK]);
    assert!((0..300).all(|n| loads.shedding(&subject(n)) == shedding(20, false)));
}

#[test]
fn loads_follow_their_clusters_to_new_ids() {
    let mut loads = LoadTracker::new(steep());
    for n in 0..3 {
        loads.record(&subject(n), load(0.9), LoadSource::Annotation, moment(0));
    }
    loads.tick(moment(30));
    let mut loads = loads.renumbered(steep(), |id| [Some(1), None, Some(0)][id.index()].map(ClusterId));
    assert_eq!(
        [0, 1, 2].map(|n| loads.shedding(&subject(n))),
        [shedding(20, false), shedding(20, false), Shedding::default()]
    );
    let mut changed = loads.tick(moment(60));
    changed.sort();
    assert_eq!(changed, [subject(0), subject(1)]);
}

/// Step of a random sequence.
#[derive(Debug, Clone)]
enum LoadStep {
    Publish { subject: u16, load: Option<f64>, valid_seconds: Option<u64> },
    Wait,
}

fn steps() -> impl Strategy<Value = Vec<(u64, LoadStep)>> {
    let load = prop::option::weighted(0.9, 0.0..=1.0f64);
    let publish = (0u16..3, load, prop::option::of(1u64..200));
    let step = prop_oneof![
        3 => publish.prop_map(|(subject, load, valid_seconds)| LoadStep::Publish { subject, load, valid_seconds }),
        1 => Just(LoadStep::Wait),
    ];
    prop::collection::vec((0u64..100, step), 1..60)
}

proptest! {
    /// Checks that the fraction moves by at most one step per TTL, and that all states disappear some
    /// time after the last publication.
    #[test]
    fn the_fraction_changes_slowly_and_states_are_removed(steps in steps()) {
        let mut loads = LoadTracker::new(SheddingRules::new(TTL));
        let mut now = 0;
        let mut moved: HashMap<u16, (u8, u64)> = HashMap::new();
        for (wait, step) in steps {
            now += wait;
            // Like the daemon, the test calls `tick` at each deadline.
            while let Some(next) = loads.next_deadline().filter(|next| *next <= moment(now)) {
                loads.tick(next);
            }
            let counted = (0..3).map(|n| loads.shedding(&subject(n))).fold(SheddingCounts::default(), |mut all, shedding| {
                all.add(shedding);
                all
            });
            prop_assert_eq!(loads.counts(), counted);
            if let LoadStep::Publish { subject: n, load: fraction, valid_seconds } = step {
                let source = valid_seconds.map_or(LoadSource::Annotation, |s| LoadSource::Object { until: moment(now + s) });
                loads.record(&subject(n), fraction.and_then(load), source, moment(now));
            }
            for n in 0..3 {
                let fraction = loads.shedding(&subject(n)).fraction;
                let (before, since) = moved.get(&n).copied().unwrap_or_default();
                // One step changes the fraction by up to 25.5 of 255.
                let steps = (now - since) / 30 + 1;
                prop_assert!(u64::from(fraction.abs_diff(before)) <= 26 * steps, "{} to {} in {}", before, fraction, now - since);
                if fraction != before {
                    moved.insert(n, (fraction, now));
                }
            }
        }
        for n in 0..3 {
            loads.record(&subject(n), None, LoadSource::Annotation, moment(now));
        }
        let mut last = moment(now);
        while let Some(next) = loads.next_deadline() {
            prop_assert!(next > last);
            last = next;
            loads.tick(next);
        }
        prop_assert!(last <= moment(now + 200 + 50 * 30));
        prop_assert_eq!(loads.counts(), SheddingCounts::default());
        prop_assert!(loads.states.is_empty(), "{:?}", loads);
    }
}
