//! Forecasts of the loss of clusters.

use super::sets::Gateways;
use super::*;
use crate::load::NoLoad;
use crate::model::directive::{Directive, DirectiveAction};
use crate::model::{Autoscaler, Load};
use crate::settings::{ClientRule, ClientSelector, OrderEntry, TrafficOrder};
use crate::test_support::label;

const A: ClusterId = ClusterId(0);
const B: ClusterId = ClusterId(1);
const C: ClusterId = ClusterId(2);

/// Returns the autoscaler of a Service in `ns`. Its pods use 500 millicores at the target.
fn autoscaler(service: &str, replicas: u32, load: f64, max_replicas: u32) -> Autoscaler {
    Autoscaler {
        namespace: label("ns"),
        name: service.into(),
        target: Some(label(service)),
        is_active: true,
        replicas,
        max_replicas,
        cpu_load: Some(Load::new(load)),
        pod_millicores: Some(500),
        other_load: None,
        load_per_replica: None,
        ready_pods: Some(replicas),
        status_hash: None,
    }
}

fn set_autoscaler(control: &mut Control, cluster: ClusterId, autoscaler: Autoscaler) {
    control.send(Event::AutoscalerStatusAge(cluster, Duration::ZERO));
    control.apply_all(cluster.0, Update::Apply(Object::Autoscaler(autoscaler)));
}

/// Returns the Service `ns/s0` with a load balancer, and its EndpointSlice.
fn objects(cluster: ClusterId, ready_pods: u8) -> (Service, EndpointSlice) {
    let lists = [load_balancers(cluster.0 as u8, 0..1), slices(1, true)];
    let [Object::Service(service), Object::Slice(mut slice)] = lists.map(|list| match list {
        Update::Reset { mut objects, .. } => objects.remove(0),
        _ => panic!("the update is a list"),
    }) else {
        panic!("the lists have these kinds")
    };
    let pod = |number| Endpoint { addresses: vec![[10, 1, 0, number].into()], ..slice.endpoints[0].clone() };
    slice.endpoints = (1..=ready_pods).map(pod).collect();
    (Service { has_selector: true, ..service }, slice)
}

/// Starts the clusters a, b and c, each with its ready pods, their load and its maximum for `ns/s0`. A maximum of 0 stands
/// for a cluster without an autoscaler. The cluster `sorry` only has an address.
fn start(clusters: [(u8, f64, u32); 3], configure: impl FnOnce(&mut ZoneConfig)) -> Control {
    let mut config = Config::clone(control_with_zone(Schema::Federation).0.config());
    let source = ClusterSource::Addresses { ips: vec![[104, 9, 9, 9].into()], hostnames: Vec::new() };
    let sorry = ClusterConfig { source, export: ExportRule::Nothing, ..ClusterConfig::named("sorry") };
    config.clusters.extend([ClusterConfig::named("c"), sorry]);
    configure(&mut config.zones[0]);
    let zones = [ZoneData::minimal(&config.zones[0].name)];
    let mut control = Control::new(Publisher::new(Arc::new(config), &zones, 1).0, Environment::default());
    for (cluster, (pods, load, maximum)) in [A, B, C].into_iter().zip(clusters) {
        let (service, slice) = objects(cluster, pods);
        control.set_objects(cluster, vec![Object::Service(service), Object::Slice(slice)]);
        if maximum > 0 {
            set_autoscaler(&mut control, cluster, autoscaler("s0", pods.into(), load, maximum));
        }
    }
    control.settle();
    control
}

fn order(groups: &[&[&str]], share: Option<u16>) -> TrafficOrder {
    let groups = (0..).zip(groups);
    groups.flat_map(|(group, names)| names.iter().map(move |name| (label(name), OrderEntry { group, share }))).collect()
}

fn forecast(control: &Control, lost: &[ClusterId]) -> Option<NameForecast> {
    control.forecast_loss(lost, &["ns/s0".parse().unwrap()], control.now).pop()
}

fn verdict(control: &Control, lost: &[ClusterId]) -> LossVerdict {
    forecast(control, lost).expect("a lost cluster serves the name").verdict
}

fn shortage(service: &str, needed: f64, room: f64, unit: WorkUnit) -> LossVerdict {
    LossVerdict::TooLittleRoom(Shortage { service: format!("ns/{service}").parse().unwrap(), needed, room, unit })
}

/// Returns the shortage of `ns/s0` for figures in pods of 500 millicores.
fn lacks(needed: f64, room: f64) -> LossVerdict {
    shortage("s0", 500.0 * needed, 500.0 * room, WorkUnit::Millicores)
}

fn no_autoscaler(cluster: &str) -> LossVerdict {
    LossVerdict::Unknown(Doubt::NoLoad(label(cluster), NoLoad::NoAutoscaler))
}

fn drain(control: &mut Control, cluster: ClusterId) {
    let key = ObjectKey { namespace: "ns".into(), name: "drain".into() };
    let directive = Directive {
        service: None,
        action: DirectiveAction::Drain { duration: Duration::ZERO },
        from: None,
        until: None,
        reason: "".into(),
        author: "".into(),
        has_started: false,
    };
    control.apply_all(cluster.0, Update::Apply(Object::Directive(key, directive)));
}

#[test]
fn the_lost_work_is_compared_with_what_the_maxima_leave() {
    let small = |cluster| LossVerdict::Unknown(Doubt::SmallReceiver(label(cluster)));
    for (clusters, expected) in [
        ([(20, 1.0, 20), (10, 1.0, 20), (10, 1.0, 20)], LossVerdict::Survives),
        ([(20, 1.05, 20), (10, 1.0, 20), (10, 1.0, 20)], lacks(21.0, 20.0)),
        ([(20, 1.05, 20), (10, 0.9, 20), (10, 1.0, 20)], LossVerdict::Survives),
        ([(30, 1.0, 30), (1, 0.5, 1), (0, 0.0, 99)], lacks(30.0, 0.5)),
        // The excess of b needs room too.
        ([(10, 1.0, 10), (10, 1.5, 10), (10, 1.0, 22)], lacks(10.0, 7.0)),
        // b may be the nearest cluster, and it would keep half of its clients.
        ([(30, 1.0, 30), (1, 1.0, 2), (10, 1.0, 99)], small("b")),
        ([(10, 2.0, 10), (10, 1.0, 99), (10, 1.0, 99)], LossVerdict::Unknown(Doubt::Saturated(label("a")))),
        ([(10, 1.0, 0), (10, 1.0, 99), (10, 1.0, 99)], no_autoscaler("a")),
        ([(10, 1.0, 10), (10, 1.0, 0), (10, 1.0, 19)], no_autoscaler("b")),
        ([(10, 1.0, 10), (10, 1.0, 0), (10, 1.0, 20)], LossVerdict::Survives),
        ([(10, 1.0, 10), (0, 0.0, 99), (0, 0.0, 99)], LossVerdict::NoCluster),
    ] {
        assert_eq!(verdict(&start(clusters, |_| {}), &[A]), expected, "{clusters:?}");
    }
}

#[test]
fn the_work_of_several_lost_clusters_adds_up() {
    let control = start([(10, 1.0, 25); 3], |_| {});
    assert_eq!(verdict(&control, &[A]), LossVerdict::Survives);
    assert_eq!(verdict(&control, &[A, B]), lacks(20.0, 15.0));
    assert_eq!(verdict(&control, &[A, B, C]), LossVerdict::NoCluster);
}

#[test]
fn only_ready_pods_work_and_pods_of_unknown_size_count_as_equal() {
    let mut control = start([(10, 1.0, 10), (5, 1.0, 10), (0, 0.0, 0)], |_| {});
    set_autoscaler(&mut control, A, Autoscaler { ready_pods: None, ..autoscaler("s0", 30, 1.0, 30) });
    assert_eq!(verdict(&control, &[A]), lacks(10.0, 5.0));
    set_autoscaler(&mut control, B, Autoscaler { pod_millicores: Some(1000), ..autoscaler("s0", 5, 1.0, 10) });
    assert_eq!(verdict(&control, &[A]), LossVerdict::Survives);
    set_autoscaler(&mut control, B, Autoscaler { pod_millicores: None, ..autoscaler("s0", 5, 0.0, 8) });
    assert_eq!(verdict(&control, &[A]), shortage("s0", 10.0, 8.0, WorkUnit::Pods));
}

#[test]
fn only_the_next_group_counts_and_neither_drained_clusters_nor_maintenance_pages_do() {
    let groups = order(&[&["a"], &["b"], &["c"], &["sorry"]], None);
    let mut control = start([(30, 1.0, 30), (1, 0.0, 5), (1, 0.0, 99)], |zone| zone.order = Some(groups));
    assert_eq!(forecast(&control, &[B]), None, "a standby has no clients");
    assert_eq!(verdict(&control, &[A]), lacks(30.0, 5.0));
    drain(&mut control, B);
    assert_eq!(verdict(&control, &[A]), LossVerdict::Survives);
    assert_eq!(forecast(&control, &[A]).unwrap().receivers, [C]);
    drain(&mut control, C);
    assert_eq!(verdict(&control, &[A]), LossVerdict::NoCluster);
}

#[test]
fn the_clients_of_a_fence_need_a_cluster_and_room_inside_it() {
    for (fence, expected) in [
        (&["a"][..], LossVerdict::NoCluster),
        (&["a", "b"], LossVerdict::Unknown(Doubt::SeveralOrders)),
        (&["a", "c"], LossVerdict::Survives),
    ] {
        let clients = ClientSelector { cidrs: vec!["192.0.2.0/24".parse().unwrap()], ..ClientSelector::default() };
        let rule = ClientRule { clients, order: order(&[fence], None) };
        let control = start([(10, 1.0, 10), (10, 1.0, 12), (10, 1.0, 99)], |zone| zone.clients = vec![rule]);
        assert_eq!(verdict(&control, &[A]), expected, "{fence:?}");
    }
}

#[test]
fn without_steering_each_receiver_needs_room_for_all_clients() {
    for (maximum, expected) in [
        (14, lacks(10.0, 8.0)),
        (15, LossVerdict::Unknown(Doubt::SmallReceiver(label("b")))),
        (20, LossVerdict::Survives),
    ] {
        let clusters = [(10, 1.0, maximum); 3];
        let switched_off = start(clusters, |zone| zone.autoscalers = false);
        let with_shares = start(clusters, |zone| zone.order = Some(order(&[&["a", "b", "c"]], Some(1))));
        let mut sticky = start(clusters, |_| {});
        for cluster in [A, B, C] {
            let service = Service { sticky: true, ..objects(cluster, 10).0 };
            sticky.apply_all(cluster.0, Update::Apply(Object::Service(service)));
        }
        for (number, control) in [switched_off, with_shares, sticky].iter().enumerate() {
            assert_eq!(verdict(control, &[A]), expected, "case {number} with the maximum {maximum}");
        }
    }
}

#[test]
fn a_service_without_a_load_balancer_neither_loses_nor_takes_clients() {
    let mut control = start([(10, 1.0, 99), (10, 1.0, 99), (0, 0.0, 0)], |_| {});
    let Object::Service(inside) = service("s0") else { panic!("not a Service") };
    control.apply_all(B.0, Update::Apply(Object::Service(inside.clone())));
    assert_eq!(verdict(&control, &[A]), LossVerdict::NoCluster);
    for cluster in [A, C] {
        control.apply_all(cluster.0, Update::Apply(Object::Service(inside.clone())));
    }
    assert_eq!(forecast(&control, &[A]), None);
}

#[test]
fn ready_pods_are_counted_without_autoscalers() {
    let control = start([(30, 0.0, 0), (1, 0.0, 0), (0, 0.0, 0)], |_| {});
    let forecast = forecast(&control, &[A]).unwrap();
    assert_eq!(forecast.verdict, no_autoscaler("a"));
    assert_eq!(forecast.ready_pods, Some(ReadyPods { lost: 30, receiving: 1, are_exact: true }));
}

#[test]
fn ready_pods_that_a_peer_has_rounded_still_show_a_large_difference() {
    for (pods, expected) in [(1, Some("from at least 16 ready pods to at most 3")), (16, None), (63, None)] {
        let mut control = start([(30, 0.0, 0), (pods, 0.0, 0), (0, 0.0, 0)], |_| {});
        for cluster in [A, B] {
            let key = ObjectKey::new(&label("ns"), &"s0".into());
            let reduced = control.index.reduced_object(cluster, ObjectKind::Service, &key).unwrap();
            control.set_objects(cluster, vec![reduced]);
        }
        control.settle();
        let few = forecast(&control, &[A]).unwrap().ready_pods.filter(|pods| pods.are_few());
        assert_eq!(few.map(|pods| pods.to_string()).as_deref(), expected, "{pods} pods");
    }
}

#[test]
fn the_room_of_a_cluster_from_a_snapshot_does_not_count() {
    let mut control = start([(10, 1.0, 10), (10, 1.0, 99), (0, 0.0, 0)], |_| {});
    assert_eq!(verdict(&control, &[A]), LossVerdict::Survives);
    control.clusters.set_restored(B, ObjectKind::CORE.into(), Timestamp::default(), false, &mut control.publisher);
    assert_eq!(verdict(&control, &[A]), LossVerdict::Unknown(Doubt::Outdated(label("b"))));
}

#[test]
fn a_host_name_is_judged_by_its_backend_service() {
    let mut control = Gateways::new(2, true, None, 0).control;
    for (service, maximum) in [("s1", 20), ("s2", 19)] {
        set_autoscaler(&mut control, A, autoscaler(service, 10, 1.0, 10));
        set_autoscaler(&mut control, B, autoscaler(service, 10, 1.0, maximum));
    }
    let forecasts = control.forecast_loss(&[A], &[0, 1].map(super::sets::name), control.now);
    let verdicts = Vec::from_iter(forecasts.into_iter().map(|forecast| forecast.verdict));
    assert_eq!(verdicts, [LossVerdict::Survives, shortage("s2", 5000.0, 4500.0, WorkUnit::Millicores)]);
}
