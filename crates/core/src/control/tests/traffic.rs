//! Clusters with `addresses`, `min-ready` and `returnAfter` on their way from the objects to the answers.

use super::*;
use crate::model::MinReady;
use crate::settings::{OrderEntry, ServiceConfig};
use crate::test_support::{key, label};

const SORRY: [u8; 4] = [104, 9, 9, 9];

/// Returns the clusters `a` and `b`, and `sorry` as their last group. `ns/vm` is in `services`.
fn start(return_after: Duration) -> (Control, TableReader) {
    let source = ClusterSource::Addresses { ips: vec![SORRY.into()], hostnames: Vec::new() };
    let sorry = ClusterConfig { source, export: ExportRule::Nothing, ..ClusterConfig::named("sorry") };
    let order = |names: &[&str]| {
        Some((0..).zip(names).map(|(group, name)| (label(name), OrderEntry { group, share: None })).collect())
    };
    let (before, _) = control_with_zone(Schema::Federation);
    let mut config = Config::clone(before.config());
    config.clusters.push(sorry);
    let zone = &mut config.zones[0];
    (zone.order, zone.return_after) = (order(&["a", "b", "sorry"]), return_after);
    let own = ServiceConfig {
        ttl: None,
        max_answers: 8,
        external_mode: zone.external_mode,
        internal_mode: zone.internal_mode,
        load_balancer_names: zone.load_balancer_names,
        order: None,
        clients: None,
        return_after,
        addresses: Vec::new(),
    };
    zone.services =
        [(key("ns", "vm"), ServiceConfig { order: order(&["sorry"]), ..own.clone() }), (key("ns", "pay"), own)].into();
    let zones = [ZoneData::minimal(&zone.name)];
    let (publisher, reader) = Publisher::new(Arc::new(config), &zones, 0);
    let mut control = Control::new(publisher, Environment::default());
    control.settle();
    (control, reader)
}

/// Lists `count` ready Services in both clusters.
fn sync(control: &mut Control, count: usize) {
    for cluster in 0..2 {
        control.apply_all(cluster, load_balancers(cluster as u8, 0..count));
        control.apply_all(cluster, slices(count, true));
    }
}

fn objects(update: Update) -> Vec<Object> {
    let Update::Reset { objects, .. } = update else { panic!("the update is a list") };
    objects
}

#[test]
fn a_maintenance_page_does_not_answer_for_clusters_that_are_not_synced() {
    let (mut control, reader) = start(Duration::ZERO);
    assert_eq!(query_addresses(&reader, View::External, "vm.ns"), [SORRY]);
    assert_eq!(query(&reader, View::External, "pay.ns").0, RcodeClass::ServFail);
    sync(&mut control, 1);
    assert_eq!(query_addresses(&reader, View::External, "pay.ns"), [SORRY]);
    assert_eq!(query(&reader, View::External, "other.ns").0, RcodeClass::NxDomain);
    assert_eq!(control.services().len(), 3);
    control.reload(control.config().clone());
    assert_eq!(query_addresses(&reader, View::External, "vm.ns"), [SORRY]);
}

#[test]
fn a_primary_waits_after_each_kind_of_lost_readiness() {
    // With 20 Services, the loss is held, and the Services still count as ready.
    for count in [1, 20] {
        let (mut control, reader) = start(Duration::from_secs(600));
        sync(&mut control, count);
        let name = "s0.ns";
        let primary = query_addresses(&reader, View::External, name);
        control.apply_all(0, slices(count, false));
        let standby = query_addresses(&reader, View::External, name);
        assert!(standby != primary && standby != [SORRY]);
        control.apply_all(0, slices(count, true));
        for (seconds, expected) in [(0, &standby), (599, &standby), (1, &primary)] {
            control.wait(seconds);
            control.settle();
            assert_eq!(query_addresses(&reader, View::External, name), *expected, "{count} Services, {seconds} s");
        }
    }
}

#[test]
fn one_more_pod_brings_a_primary_above_its_minimum() {
    let (mut control, reader) = start(Duration::ZERO);
    sync(&mut control, 1);
    let name = "s0.ns";
    let primary = query_addresses(&reader, View::External, name);
    let [Object::Service(mut service), Object::Slice(mut slice)] =
        [load_balancers(0, 0..1), slices(1, true)].map(|list| objects(list).remove(0))
    else {
        panic!("the lists have these kinds")
    };
    service.overrides.min_ready = MinReady::parse("2");
    control.apply_all(0, Update::Apply(Object::Service(service)));
    assert_ne!(query_addresses(&reader, View::External, name), primary);
    slice.endpoints.push(Endpoint { addresses: vec![[10, 9, 9, 9].into()], ..slice.endpoints[0].clone() });
    control.apply_all(0, Update::Apply(Object::Slice(slice)));
    assert_eq!(query_addresses(&reader, View::External, name), primary);
}
