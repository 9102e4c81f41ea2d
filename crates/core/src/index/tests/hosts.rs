//! Host names over time. `tests/cases/10_hosts.yaml` has the rules for objects that do not change.

use proptest::prelude::*;

use super::*;
use crate::control::new_index;
use crate::dns::names::Name;
use crate::model::{
    Condition, FederatedService, Gateway, GatewayAddresses, GatewayKey, GatewayKind, GatewayListener, LabelRequirement,
    ListenerProtocol, Namespace, NamespaceSelector, Reason, Route, RouteBackend, RouteKey, RouteKind, RouteParent,
    RouteRule,
};
use crate::settings::{ClaimRule, ClusterConfig, Namespaces, Schema, ZoneConfig};

/// Returns a synced, empty index of two clusters, in which every namespace may claim every name of `example.com`.
fn empty_index() -> Index {
    let suffix = Name::parse("example.com").unwrap();
    let claims = vec![ClaimRule { suffix, per_namespace: false, namespaces: Namespaces::All, clusters: None }];
    let clusters = ["a", "b"].map(|name| ClusterConfig { hosts: true, ..ClusterConfig::named(name) });
    let zones = vec![ZoneConfig { schema: Schema::Hosts, claims, ..ZoneConfig::named("example.com") }];
    let config = Config { zones, ..Config::with_clusters(clusters.into()) };
    let mut index = new_index(&config);
    for (id, cluster) in config.clusters_with_ids() {
        for kind in cluster.kinds() {
            assert!(kind.indexed().is_none() || !index.is_synced(id), "the cluster waits for {kind:?}");
            index.apply(id, Update::Reset { kind, objects: vec![], keep: vec![] }, moment(0));
        }
        assert!(index.is_synced(id));
    }
    index
}

fn host(label: &str) -> HostName {
    HostName::parse(&format!("{label}.example.com")).unwrap()
}

pub fn gateway_key(kind: GatewayKind) -> GatewayKey {
    GatewayKey { kind, namespace: label("infra"), name: "gw".into() }
}

/// Returns the Gateway, or the ListenerSet that belongs to it.
pub fn gateway(kind: GatewayKind, listener_host: Option<&str>, address: Option<&str>) -> Object {
    let listener = GatewayListener {
        name: "https".into(),
        host: listener_host.map(host),
        port: 443.try_into().unwrap(),
        protocol: ListenerProtocol::Https,
        route_kinds: vec![RouteKind::Http],
        route_namespaces: NamespaceSelector(vec![LabelRequirement {
            key: "banned".into(),
            values: None,
            is_negated: true,
        }]),
        programmed: Condition::Missing,
    };
    Object::Gateway(Box::new(Gateway {
        key: gateway_key(kind),
        parent: (kind == GatewayKind::ListenerSet).then(|| gateway_key(GatewayKind::Gateway)),
        class: None,
        listeners: vec![listener],
        listener_namespaces: NamespaceSelector::default(),
        addresses: GatewayAddresses { ips: address.iter().map(|a| a.parse().unwrap()).collect(), ..Default::default() },
        services: Vec::new(),
        has_fixed_address: false,
        accepted: Condition::True,
        programmed: Condition::True,
        annotations: Default::default(),
    }))
}

/// Returns an accepted HTTPRoute that leads to the Service `ns/web`.
pub fn route(name: &str, created_at: u64, hosts: &[&str], parent: GatewayKind) -> Route {
    let ServiceKey { namespace, name } = key(name);
    let accepted = Condition::True;
    let resolved_refs = Condition::True;
    Route {
        key: RouteKey { kind: RouteKind::Http, namespace, name: name.as_str().into() },
        created_at,
        rules: vec![RouteRule {
            hosts: hosts.iter().map(|h| host(h)).collect(),
            backends: vec![RouteBackend { service: key("web"), port: None }],
            ..RouteRule::default()
        }],
        parents: vec![RouteParent {
            gateway: gateway_key(parent),
            listener: None,
            port: None,
            accepted,
            resolved_refs,
        }],
        addresses: GatewayAddresses::default(),
        class: None,
        ports: Vec::new(),
        annotations: Default::default(),
    }
}

/// Returns an index whose first cluster serves `shop.example.com` through the route `ns/shop`.
fn serving_index() -> Index {
    let mut index = empty_index();
    let route = Object::Route(route("shop", 1, &["shop"], GatewayKind::Gateway));
    for object in [gateway(GatewayKind::Gateway, None, Some("104.16.0.1")), route] {
        index.apply(C0, Update::Apply(object), moment(0));
    }
    for text in ["service web", "slice web-1 web 10.1.0.1"] {
        index.apply(C0, update(text).unwrap(), moment(0));
    }
    index
}

/// Returns the readiness and the number of addresses of each backend of `shop.example.com`.
fn shop(index: &Index) -> Vec<(bool, usize)> {
    let backends = index.service(&host("shop").into()).into_iter().flat_map(|service| service.backends);
    backends.map(|backend| (backend.ready, backend.ingress.len())).collect()
}

#[test]
fn a_gateway_keeps_lost_addresses_for_five_minutes_but_is_not_ready() {
    let mut index = serving_index();
    let changed = [FederatedKey::Host(host("shop"))];
    let set = |index: &mut Index, address, second| {
        index.apply(C0, Update::Apply(gateway(GatewayKind::Gateway, None, address)), moment(second)).services
    };
    assert_eq!(set(&mut index, Some("104.16.0.1"), 1), [], "the Gateway is unchanged");
    assert_eq!((set(&mut index, None, 10), shop(&index)), (changed.to_vec(), vec![(false, 1)]));
    assert_eq!((set(&mut index, Some("104.16.0.1"), 20), shop(&index)), (changed.to_vec(), vec![(true, 1)]));
    assert_eq!(index.next_deadline(), None);
    set(&mut index, None, 30);
    assert_eq!((set(&mut index, None, 40), index.next_deadline()), (vec![], Some(moment(330))));
    assert_eq!((index.tick(moment(330)).services, shop(&index)), (changed.to_vec(), vec![(false, 0)]));
    assert_eq!(index.next_deadline(), None);
}

#[test]
fn a_refused_gateway_keeps_its_address_while_its_service_has_it() {
    for end in ["slice gw-1 gw 10.1.0.2! port=443", "service gw lb=104.16.0.2 port=443"] {
        let mut index = serving_index();
        assert!(matches!(index.gateway_notes(C0)[..], [Reason::NoGatewayService { more: 0, .. }]));
        for text in ["service gw lb=104.16.0.1 port=443", "slice gw-1 gw 10.1.0.2 port=443"] {
            index.apply(C0, update(text).unwrap(), moment(0));
        }
        let Object::Gateway(mut refused) = gateway(GatewayKind::Gateway, None, None) else { panic!("not a Gateway") };
        (refused.accepted, refused.programmed) = (Condition::False("InvalidParameters".into()), Condition::Missing);
        index.apply(C0, Update::Apply(Object::Gateway(refused)), moment(0));
        assert!(matches!(index.gateway_notes(C0)[..], [Reason::RefusedGateway { .. }]));
        for second in [300, 600] {
            assert_eq!((index.tick(moment(second)).services, shop(&index)), (vec![], vec![(false, 1)]));
        }
        index.apply(C0, update(end).unwrap(), moment(700));
        index.tick(moment(900));
        assert_eq!(shop(&index), [(false, 0)], "{end}");
    }
}

#[test]
fn a_name_keeps_its_owner_until_the_route_is_deleted() {
    let mut index = serving_index();
    for object in [
        gateway(GatewayKind::Gateway, None, Some("104.16.0.2")),
        Object::Route(route("other/shop", 2, &["shop"], GatewayKind::Gateway)),
    ] {
        index.apply(C1, Update::Apply(object), moment(1));
    }
    let clusters = |index: &Index| -> Vec<ClusterId> {
        index.service(&host("shop").into()).unwrap().backends.iter().map(|backend| backend.cluster).collect()
    };
    assert_eq!(clusters(&index), [C0]);
    index.apply(C0, Update::Delete(ObjectKind::Gateway, object_key("infra/gw")), moment(2));
    assert_eq!(clusters(&index), [], "an outage does not pass the name to another namespace");
    index.apply(C0, Update::Delete(ObjectKind::HttpRoute, object_key("shop")), moment(3));
    assert_eq!(clusters(&index), [C1]);
}

#[test]
fn a_mass_loss_of_routes_is_held_until_a_list_confirms_it() {
    let mut index = serving_index();
    let list = |count: usize| {
        let route = |n| Object::Route(route(&format!("r{n}"), 1, &[&format!("h{n}")], GatewayKind::Gateway));
        Update::Reset { kind: ObjectKind::HttpRoute, objects: (0..count).map(route).collect(), keep: vec![] }
    };
    index.apply(C0, list(20), moment(0));
    assert_eq!(index.apply(C0, list(0), moment(100)).services, []);
    let held = HeldDeletions { cluster: C0, kind: ObjectKind::HttpRoute, count: 20, relist_at: moment(130) };
    assert_eq!(index.held_deletions(), [held]);
    assert_eq!(index.apply(C0, list(0), moment(130)).services.len(), 20);
    assert!(!index.has_routes(C0));
}

fn any_update() -> impl Strategy<Value = Update> {
    let kind = || prop::sample::select(vec![GatewayKind::Gateway, GatewayKind::ListenerSet]);
    let labels = || prop::sample::select(vec!["a", "b", "*", "*.b", "a.b"]);
    let name = || prop::sample::select(vec!["ns/one", "ns/two", "other/one"]);
    let any_route = || {
        (name(), 0..3_u64, prop::collection::vec(labels(), 0..3), kind())
            .prop_map(|(name, created_at, hosts, parent)| Object::Route(route(name, created_at, &hosts, parent)))
    };
    let annotated = prop::option::of(labels()).prop_map(|label| {
        let mut route = label.map(|label| Route { parents: vec![], ..route("web", 1, &[label], GatewayKind::Gateway) });
        route.iter_mut().for_each(|route| route.key.kind = RouteKind::Service);
        Update::Apply(Object::Service(Service { route: route.map(Box::new), ..service("web lb=104.16.0.9") }))
    });
    let mut texts = vec!["slice web-1 web 10.1.0.1", "slice web-1 web 10.1.0.1!", "services:", "slices:"];
    // The Service of the gateway itself.
    texts.extend(["service gw lb=104.16.0.1 port=443", "service gw lb=104.16.0.2 port=443", "service gw port=443"]);
    texts.extend(["slice gw-1 gw 10.1.0.2 port=443", "slice gw-1 gw 10.1.0.2! port=443"]);
    let namespace = any::<bool>().prop_map(|is_banned| {
        let labels = is_banned.then(|| ("banned".to_owned(), String::new())).into_iter().collect();
        Update::Apply(Object::Namespace(Namespace { name: label("ns"), labels }))
    });
    let ingress = (labels(), prop::option::of(Just([104, 16, 0, 1].into()))).prop_map(|(label, address)| {
        let mut ingress = Route { parents: vec![], ..route("ingress", 1, &[label], GatewayKind::Gateway) };
        (ingress.key.kind, ingress.addresses.ips) = (RouteKind::Ingress, address.into_iter().collect());
        ingress.ports.push((443.try_into().unwrap(), ListenerProtocol::Tls));
        Update::Apply(Object::Route(ingress))
    });
    let of_gateway = prop::sample::select(vec!["gw port=443", "infra/gw port=443", "gw lb=104.16.0.1 port=443"]);
    let of_gateway = (of_gateway, any::<bool>(), prop::option::of(labels())).prop_map(|(text, has_label, label)| {
        let mut own = Service { gateway: has_label.then(|| gateway_key(GatewayKind::Gateway).into()), ..service(text) };
        own.route = label.map(|label| {
            let mut route = Route { parents: vec![], ..route(&own.key.to_string(), 0, &[label], GatewayKind::Gateway) };
            (route.key.kind, route.rules[0].backends[0].service) = (RouteKind::Service, own.key.clone());
            Box::new(route)
        });
        Update::Apply(Object::Service(own))
    });
    let variant = (prop::option::of(labels()), prop::option::of(Just("104.16.0.1")), any::<bool>());
    let variant = variant.prop_map(|(host, address, is_neighbour)| {
        let Object::Gateway(mut own) = gateway(GatewayKind::Gateway, host, address) else { panic!("not a Gateway") };
        if is_neighbour {
            own.key.name = "neighbour".into()
        } else {
            own.services.push(key("gw"))
        }
        Update::Apply(Object::Gateway(own))
    });
    prop_oneof![
        of_gateway,
        variant,
        any_route().prop_map(Update::Apply),
        name().prop_map(|name| Update::Delete(ObjectKind::HttpRoute, object_key(name))),
        prop::collection::vec(any_route(), 0..3).prop_map(|objects| Update::Reset {
            kind: ObjectKind::HttpRoute,
            objects,
            keep: vec![]
        }),
        (kind(), prop::option::of(labels()), prop::option::of(Just("104.16.0.1")))
            .prop_map(|(kind, host, address)| Update::Apply(gateway(kind, host, address))),
        kind().prop_map(|kind| Update::Delete(kind.into(), object_key("infra/gw"))),
        annotated,
        namespace,
        ingress,
        prop::sample::select(texts.clone()).prop_map(|text| update(text).unwrap()),
        prop::sample::select(texts).prop_map(|text| update(text).unwrap()),
    ]
}

/// Returns all host names that exist. Looks them up one by one, and checks that the iteration finds the same.
fn all_hosts(index: &Index) -> Vec<FederatedService> {
    let mut names: Vec<HostName> = ["a", "b", "*", "*.b", "a.b"].map(host).into();
    names.push(HostName::unnamed());
    names.sort();
    let found: Vec<_> = names.into_iter().filter_map(|name| index.service(&name.into())).collect();
    let mut all = Vec::new();
    index.all_services().for_each(|service| all.extend(service.key.as_host().map(|_| service.clone())));
    assert_eq!(all, found);
    found
}

proptest! {
    #[test]
    fn each_update_names_all_host_names_that_it_changes(
        steps in prop::collection::vec((any::<bool>(), prop::option::weighted(0.9, any_update())), 1..40),
    ) {
        let mut index = empty_index();
        for (second, (is_first, update)) in (0..).step_by(70).zip(steps) {
            let before = all_hosts(&index);
            let changes = match update {
                Some(update) => index.apply(if is_first { C0 } else { C1 }, update, moment(second)),
                None => index.tick(moment(second)),
            };
            prop_assert!(changes.services.is_sorted_by(|one, other| one < other));
            let after = all_hosts(&index);
            for host in before.iter().chain(&after).filter(|host| before.contains(host) != after.contains(host)) {
                prop_assert!(changes.services.contains(&host.key), "{before:?} became {after:?}");
            }
        }
    }
}
