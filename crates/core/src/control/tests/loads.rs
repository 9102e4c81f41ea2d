//! Autoscalers and published loads on their way to the table, the reports and the history.

use super::failovers::sentences;
use super::sets::{Gateways, name};
use super::*;
use crate::load::{LoadSource, NoLoad, STEP_INTERVAL};
use crate::model::{Autoscaler, AutoscalerAnnotation, Load, LoadReport, ServiceKey, Utilization};
use crate::test_support::label;

const A: ClusterId = ClusterId(0);
const B: ClusterId = ClusterId(1);

/// Clusters `a` and `b`, which both have the Service `ns/s0`, and whose autoscaler controllers run.
struct Pair {
    control: Control,
}

fn s0() -> ServiceKey {
    "ns/s0".parse().unwrap()
}

fn autoscaler(cpu_load: f64) -> Autoscaler {
    Autoscaler::example("ns/s0", cpu_load)
}

/// Returns a ServiceLoad, or a ClusterLoad if `service` is `None`. It is valid for 60 s.
fn report(service: Option<ServiceKey>, fraction: f64, fingerprint: u64) -> Object {
    let load = Utilization::new(fraction).ok();
    Object::Load(LoadReport { service, load, valid_for: Duration::from_secs(60), fingerprint })
}

impl Control {
    fn put(&mut self, cluster: ClusterId, object: Object) -> Vec<Action> {
        self.apply_all(cluster.0, Update::Apply(object))
    }

    /// Lets the time of one step pass, in which the status of some autoscaler changes in both clusters.
    fn step(&mut self) -> Vec<Action> {
        for cluster in [A, B] {
            self.send(Event::AutoscalerStatusAge(cluster, Duration::ZERO));
        }
        let mut actions = self.wait(STEP_INTERVAL.as_secs());
        while self.pending_work().is_some() {
            actions.extend(self.send(Event::Compile));
        }
        actions
    }

    /// Returns the percentage of the answers of `a` for a name that the table gives to other clusters.
    fn moved_percent(&self, name: &FederatedKey) -> u32 {
        let moves = crate::answer::expected_moves(&self.publisher, name, A, true);
        (100.0 * moves[0].share).round() as u32
    }
}

impl Pair {
    fn unsynced() -> Pair {
        Pair { control: control_with_zone(Schema::Federation).0 }
    }

    fn new() -> Pair {
        let mut pair = Pair::unsynced();
        for cluster in [A, B] {
            pair.control.set_objects(cluster, Pair::objects(cluster));
            pair.control.send(Event::AutoscalerStatusAge(cluster, Duration::ZERO));
        }
        pair.control.compile_all();
        pair.control.send(Event::Compile);
        pair
    }

    /// Returns clusters with these autoscalers. If that of `a` is too busy, the first step has been taken.
    fn with(a: Autoscaler, b: Autoscaler) -> Pair {
        let mut pair = Pair::new();
        pair.control.put(B, Object::Autoscaler(b));
        pair.control.put(A, Object::Autoscaler(a));
        pair
    }

    fn service(cluster: ClusterId, annotation: Option<AutoscalerAnnotation>) -> Object {
        let Update::Reset { mut objects, .. } = load_balancers(cluster.0 as u8, 0..1) else { panic!("not a list") };
        let Object::Service(service) = objects.remove(0) else { panic!("not a Service") };
        Object::Service(Service { autoscaler: annotation.map(Box::new), ..service })
    }

    fn annotate(&mut self, annotation: AutoscalerAnnotation) {
        self.control.put(A, Pair::service(A, Some(annotation)));
    }

    /// Returns the slices of the Service for this number of ready pods, each with an address of both families.
    fn slices(count: u8) -> [Object; 2] {
        let Update::Reset { mut objects, .. } = slices(1, true) else { panic!("not a list") };
        let Object::Slice(slice) = objects.remove(0) else { panic!("not a slice") };
        [("ipv4", "10.1.0."), ("ipv6", "fd00::")].map(|(name, prefix)| {
            let addresses = (1..=count).map(|number| format!("{prefix}{number}").parse().unwrap());
            let endpoints =
                addresses.map(|ip| Endpoint { addresses: vec![ip], ..slice.endpoints[0].clone() }).collect();
            Object::Slice(EndpointSlice { name: name.into(), endpoints, ..slice.clone() })
        })
    }

    /// Returns the Service of a cluster with ten ready pods.
    fn objects(cluster: ClusterId) -> Vec<Object> {
        Pair::slices(10).into_iter().chain([Pair::service(cluster, None)]).collect()
    }

    fn set_ready_pods(&mut self, count: u8) {
        for slice in Pair::slices(count) {
            self.control.put(A, slice);
        }
    }

    fn load(&self) -> Result<f64, NoLoad> {
        let Control { index, now, .. } = &self.control;
        self.control.loads().measure(A, &s0(), index, *now).map(|measurement| measurement.load.ratio())
    }

    fn moved_percent(&self) -> u32 {
        self.control.moved_percent(&s0().into())
    }

    /// Returns the moved percentage after each of the next `N` steps.
    fn steps<const N: usize>(&mut self) -> [u32; N] {
        [(); N].map(|()| {
            self.control.step();
            self.moved_percent()
        })
    }
}

#[test]
fn the_share_rises_with_the_load_up_to_half_and_falls_with_it() {
    let mut pair = Pair::with(autoscaler(1.95), autoscaler(0.5));
    assert_eq!(pair.moved_percent(), 20, "the first step does not wait");
    pair.control.put(A, Object::Autoscaler(autoscaler(1.95)));
    assert_eq!(pair.moved_percent(), 20, "further reports are only stored");
    assert_eq!(pair.steps(), [40, 50, 50]);
    pair.control.put(A, Object::Autoscaler(autoscaler(1.15)));
    assert_eq!(pair.steps(), [50]);
    pair.control.put(A, Object::Autoscaler(autoscaler(0.35)));
    assert_eq!(pair.steps(), [30, 10, 0, 0]);
    assert_eq!(pair.control.loads().next_deadline(), None);
}

#[test]
fn missing_pods_raise_the_limit() {
    let mut pair = Pair::with(autoscaler(1.95), autoscaler(0.5));
    pair.set_ready_pods(4);
    assert_eq!(pair.steps(), [40, 60, 80, 80]);
    pair.set_ready_pods(15);
    assert_eq!(pair.steps(), [50]);
}

#[test]
fn a_cluster_takes_in_proportion_to_its_room_and_size() {
    let sized = |load, replicas, pod_millicores| Autoscaler { replicas, pod_millicores, ..autoscaler(load) };
    for (receiver, expected) in [
        (sized(1.0, 10, Some(600)), 20),
        (sized(1.1, 10, Some(600)), 8),
        (sized(1.15, 10, Some(600)), 0),
        (sized(1.1, 5, Some(600)), 4),
        (sized(1.1, 5, Some(2_400)), 16),
        (sized(1.1, 5, None), 4),
        (Autoscaler { is_active: false, ..autoscaler(0.1) }, 0),
        (Autoscaler::example("ns/other", 0.1), 0),
    ] {
        assert_eq!(Pair::with(autoscaler(1.95), receiver.clone()).moved_percent(), expected, "{receiver:?}");
    }
}

#[test]
fn without_a_load_the_clients_return_slowly() {
    let mut pair = Pair::with(autoscaler(1.75), autoscaler(0.5));
    pair.control.apply_all(0, Update::Delete(ObjectKind::Autoscaler, ObjectKey::from(&s0())));
    assert_eq!(pair.load(), Err(NoLoad::NoAutoscaler));
    assert_eq!(pair.steps(), [11, 8, 4, 0]);
}

#[test]
fn autoscalers_count_for_three_minutes_after_any_status_has_changed() {
    let mut pair = Pair::with(autoscaler(0.5), autoscaler(0.5));
    let other =
        |hash| Object::Autoscaler(Autoscaler { status_hash: Some(hash), ..Autoscaler::example("ns/other", 0.1) });
    pair.control.wait(181);
    for hash in [1, 1] {
        pair.control.put(A, other(hash));
        assert_eq!(pair.load(), Err(NoLoad::Stale), "a new or repeated status may be old");
    }
    pair.control.put(A, other(2));
    pair.control.wait(180);
    assert_eq!(pair.load(), Ok(0.5));
    pair.control.wait(1);
    assert_eq!(pair.load(), Err(NoLoad::Stale));

    pair.control.send(Event::AutoscalerStatusAge(A, Duration::from_secs(170)));
    assert_eq!(pair.load(), Ok(0.5));
    pair.control.wait(11);
    assert_eq!(pair.load(), Err(NoLoad::Stale));
}

#[test]
fn the_target_or_the_annotation_selects_the_autoscaler() {
    let mut pair = Pair::with(Autoscaler { name: "any".into(), ..autoscaler(0.1) }, autoscaler(0.5));
    pair.control.put(A, Object::Autoscaler(Autoscaler::example("elsewhere/s0-primary", 0.2)));
    assert_eq!(pair.load(), Ok(0.1));
    pair.control.put(A, Object::Autoscaler(Autoscaler::example("ns/s0-primary", 1.55)));
    assert_eq!((pair.load(), pair.moved_percent()), (Ok(1.55), 10));

    pair.annotate(AutoscalerAnnotation::Named("any".into()));
    assert_eq!(pair.load(), Ok(0.1));
    pair.annotate(AutoscalerAnnotation::Named("typo".into()));
    assert_eq!(pair.load(), Err(NoLoad::MissingAutoscaler("typo".into())));
    pair.annotate(AutoscalerAnnotation::None);
    assert_eq!(pair.load(), Err(NoLoad::SwitchedOff));
}

#[test]
fn other_metrics_than_cpu_count_only_if_the_annotation_names_the_autoscaler() {
    let keda = Autoscaler {
        other_load: Some(Load::new(0.7)),
        load_per_replica: Some(Load::new(0.6)),
        ..Autoscaler::example("ns/worker", 0.5)
    };
    let mut pair = Pair::with(Autoscaler { target: Some(label("s0")), ..keda.clone() }, autoscaler(0.5));
    assert_eq!(pair.load(), Ok(0.5));
    pair.control.put(A, Object::Autoscaler(keda));
    pair.annotate(AutoscalerAnnotation::Named("worker".into()));
    assert_eq!(pair.load(), Ok(0.7));
    // Four pods do the work of ten, although the autoscaler's status stays the same.
    pair.set_ready_pods(4);
    assert_eq!((pair.load(), pair.steps()), (Ok(1.5), [9, 18]));
}

#[test]
fn published_loads_take_precedence_and_have_no_limit() {
    let mut pair = Pair::with(autoscaler(0.5), autoscaler(0.5));
    for fingerprint in 0..14 {
        pair.control.put(A, report(Some(s0()), 1.0, fingerprint));
        pair.control.step();
    }
    assert_eq!((pair.load(), pair.moved_percent()), (Ok(1.45), 100));

    pair.control.put(A, report(None, 0.1, 1));
    assert_eq!(pair.load(), Ok(1.45));
    pair.control.apply_all(0, list(ObjectKind::ServiceLoad, names(0)));
    assert_eq!(pair.load(), Err(NoLoad::ClusterLoad));
}

#[test]
fn a_cluster_load_moves_clients_only_to_another_cluster_load() {
    let mut pair = Pair::with(autoscaler(0.5), autoscaler(0.1));
    pair.control.put(A, report(None, 1.0, 1));
    assert_eq!(pair.moved_percent(), 0);
    pair.control.put(B, report(None, 0.3, 1));
    let expected = "a is overloaded for 1 name (load 1.45, published as 1); 15 % of its answers go to b";
    assert_eq!(sentences(pair.control.step()), [expected]);
    assert_eq!(pair.moved_percent(), 15);
    pair.control.reload(pair.control.config().clone());
    assert_eq!(pair.moved_percent(), 15);
}

#[test]
fn a_report_expires_after_its_first_arrival() {
    let mut pair = Pair::new();
    let relist = |objects, keep| Update::Reset { kind: ObjectKind::ServiceLoad, objects, keep };
    pair.control.put(A, report(Some(s0()), 0.4, 1));
    pair.control.wait(59);
    pair.control.apply_all(0, relist(vec![report(Some(s0()), 0.4, 1)], Vec::new()));
    assert_eq!(pair.load(), Ok(0.6));
    pair.control.wait(1);
    pair.control.put(A, report(Some(s0()), 0.4, 1));
    assert_eq!(pair.load(), Err(NoLoad::NoAutoscaler), "an expired report stays expired");

    // A new measurement counts, and an unreadable object keeps its last value.
    pair.control.put(A, report(Some(s0()), 0.4, 2));
    pair.control.apply_all(0, relist(Vec::new(), vec![ObjectKey::from(&s0())]));
    let measurement = pair.control.loads().measure(A, &s0(), &pair.control.index, pair.control.now).unwrap();
    assert!(matches!(measurement.source, LoadSource::Published { until, .. } if until.0.as_secs() == 120));
    pair.control.put(A, report(Some(s0()), f64::NAN, 3));
    assert_eq!(pair.load(), Err(NoLoad::NoAutoscaler));
}

#[test]
fn objects_beyond_the_limit_are_reported_and_displace_none() {
    let mut pair = Pair::with(autoscaler(0.5), autoscaler(0.5));
    let mut config = Config::clone(pair.control.config());
    config.limits.objects_per_cluster = 1;
    pair.control.reload(Arc::new(config));
    let is_exceeded =
        |actions: Vec<Action>| actions.iter().any(|action| matches!(action, Action::CountExceededLimit(A)));
    assert!(is_exceeded(pair.control.put(A, Object::Autoscaler(Autoscaler::example("ns/s0-primary", 0.9)))));
    assert!(!is_exceeded(pair.control.put(A, Object::Autoscaler(autoscaler(0.6)))));
    assert_eq!(pair.load(), Ok(0.6));
    assert!(!is_exceeded(pair.control.put(A, report(Some(s0()), 0.4, 1))));
    assert!(is_exceeded(pair.control.put(A, report("ns/other".parse().ok(), 0.4, 1))));
}

#[test]
fn idle_autoscalers_cause_no_work() {
    let mut pair = Pair::new();
    for (hash, load) in [(1, 0.3), (2, 1.15)] {
        let idle = Object::Autoscaler(Autoscaler { status_hash: Some(hash), ..autoscaler(load) });
        assert!(pair.control.send(Event::ClusterUpdate(A, Update::Apply(idle))).is_empty());
        assert_eq!((pair.control.pending_work(), pair.control.loads().next_deadline()), (None, None));
    }
}

#[test]
fn a_name_whose_clients_nobody_takes_stays_on_the_fast_path() {
    let is_compact = |pair: &Pair| {
        pair.control.publisher.reader().with(|table| {
            let zone = table.zone_at(Default::default());
            let name = b"\x02s0\x02ns";
            table.service(table.hash_name(zone, name), zone, name).unwrap().is_uniform()
        })
    };
    assert!(is_compact(&Pair::with(autoscaler(2.0), autoscaler(1.15))));
    assert!(!is_compact(&Pair::with(autoscaler(2.0), autoscaler(1.1))));
}

#[test]
fn the_history_has_the_start_the_lack_of_room_and_the_end() {
    let mut pair = Pair::with(autoscaler(1.35), autoscaler(0.5));
    assert_eq!((pair.control.overloads().len(), pair.control.overloads()[0].passes), (1, 0.05));
    let start = "a is overloaded for ns/s0 (load 1.35, 10 of 10 pods ready); 10 % of its answers go to b";
    assert_eq!(sentences(pair.control.step()), [start]);
    assert!(sentences(pair.control.step()).is_empty());

    pair.control.put(B, Object::Autoscaler(autoscaler(1.15)));
    let stuck = "a is overloaded for ns/s0 (load 1.35, 10 of 10 pods ready); no other cluster takes its clients";
    assert_eq!(sentences(pair.control.step()), [stuck]);
    // Further changes of the room in `b` update the receivers, but add no events.
    for load in [0.5, 1.15, 0.5] {
        pair.control.put(B, Object::Autoscaler(autoscaler(load)));
        assert!(sentences(pair.control.step()).is_empty());
        assert_eq!(pair.control.overloads()[0].receivers.len(), usize::from(load < 1.0));
    }

    pair.control.put(A, Object::Autoscaler(autoscaler(0.15)));
    assert!(sentences(pair.control.step()).is_empty());
    assert_eq!(sentences(pair.control.step()), ["a is no longer overloaded for ns/s0"]);
    assert!(pair.control.overloads().is_empty());
}

#[test]
fn a_zone_without_autoscalers_has_only_the_overloads_of_published_loads() {
    let mut pair = Pair::with(autoscaler(1.95), autoscaler(0.5));
    let mut config = Config::clone(pair.control.config());
    config.zones[0].autoscalers = false;
    pair.control.reload(Arc::new(config));
    pair.control.step();
    assert_eq!(pair.control.overloads(), []);
    pair.control.put(A, report(Some(s0()), 1.0, 1));
    pair.control.step();
    assert_eq!(pair.control.overloads().len(), 1);
}

#[test]
fn a_new_process_continues_with_the_shares_of_a_recent_snapshot() {
    let mut old = Pair::with(autoscaler(1.95), autoscaler(0.5));
    let actions = old.control.step();
    assert_eq!(actions.iter().filter(|action| matches!(action, Action::SaveSnapshot(_))).count(), 2);
    for (age, expected) in [(10, [40, 50]), (181, [0, 20])] {
        let mut new = Pair::unsynced();
        let written = old.control.clock();
        new.control.send(Event::WallClock(written + Duration::from_secs(age)));
        for cluster in [A, B] {
            let autoscalers = old.control.loads().autoscalers(cluster).cloned().map(Object::Autoscaler);
            let objects = autoscalers.chain(Pair::objects(cluster)).collect();
            let loads = old.control.saved_loads(cluster, old.control.now);
            new.control
                .send(Event::Restored(cluster, RestoredCluster { written, objects, loads, ..Default::default() }));
        }
        assert_eq!([new.moved_percent(), new.steps::<1>()[0]], expected, "{age} s");
    }
}

#[test]
fn a_reload_keeps_the_shares_although_the_cluster_ids_change() {
    let mut pair = Pair::with(autoscaler(1.95), autoscaler(0.5));
    let mut config = Config::clone(pair.control.config());
    config.clusters.reverse();
    pair.control.reload(Arc::new(config));
    let moves = crate::answer::expected_moves(&pair.control.publisher, &s0().into(), B, true);
    assert_eq!((moves[0].share, &moves[0].receivers[..]), (0.2, &[A][..]));
}

#[test]
fn an_overload_ends_when_a_reload_renames_its_cluster() {
    let mut pair = Pair::with(autoscaler(1.95), autoscaler(0.5));
    let mut config = Config::clone(pair.control.config());
    config.clusters[A.index()].name = label("renamed");
    pair.control.reload(Arc::new(config));
    pair.control.step();
    assert_eq!(pair.control.overloads(), []);
}

#[test]
fn a_drained_cluster_is_no_receiver_of_a_cluster_load() {
    let mut pair = Pair::new();
    pair.control.put(B, report(None, 0.3, 1));
    pair.control.put(A, report(None, 1.0, 1));
    pair.control.publisher.set_drained(B, true, false);
    pair.control.step();
    assert!(pair.control.overloads()[0].is_stuck());
}

#[test]
fn a_harmless_published_load_does_not_inherit_the_share_of_an_autoscaler() {
    let mut pair = Pair::with(autoscaler(1.95), autoscaler(0.5));
    for (fraction, is_autoscaled) in [(0.75, true), (1.0, false)] {
        pair.control.put(A, report(Some(s0()), fraction, u64::from(is_autoscaled)));
        pair.control.step();
        assert_eq!(pair.control.loads().is_autoscaled(A, &s0()), is_autoscaled);
    }
}

#[test]
fn a_host_name_has_the_highest_passes_and_the_lowest_takes_of_its_services() {
    let mut all = Gateways::new(4, true, None, 0);
    // n0 and n2 lead to `s1`, n3 to `s2`, and n1 to both.
    let mut both = all.route(1);
    both.rules[0].backends.extend(all.route(0).rules.remove(0).backends);
    for cluster in 0..2 {
        all.put(cluster, Object::Route(both.clone()));
    }
    all.finish();
    let sets = all.control.publisher.sets().count();
    let mut percentages_after = |loads: [(u16, &str, f64); 4]| {
        for (cluster, target, load) in loads {
            let autoscaler = Autoscaler { ready_pods: Some(10), ..Autoscaler::example(target, load) };
            all.put(cluster, Object::Autoscaler(autoscaler));
        }
        for _ in 0..3 {
            all.control.step();
        }
        [0, 1, 2, 3].map(|number| all.control.moved_percent(&name(number)))
    };
    assert_eq!(
        percentages_after([(0, "ns/s1", 2.0), (0, "ns/s2", 1.0), (1, "ns/s1", 0.5), (1, "ns/s2", 0.5)]),
        [50, 50, 50, 0]
    );
    assert_eq!(
        percentages_after([(0, "ns/s1", 2.0), (0, "ns/s2", 1.0), (1, "ns/s1", 0.5), (1, "ns/s2", 1.1)]),
        [50, 20, 50, 0]
    );
    assert_eq!(percentages_after([(0, "ns/s1", 0.1), (0, "ns/s2", 1.0), (1, "ns/s1", 0.5), (1, "ns/s2", 1.1)]), [0; 4]);
    assert_eq!(all.control.publisher.sets().count(), sets, "the names share their entries again");
}
