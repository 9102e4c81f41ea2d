//! Routes, Gateways, Ingresses, and the host names of Services.

use signpost_core::model::{
    Alpn, Condition, Gateway, GatewayAddresses, Label, NamespaceSelector, Reason, Route, RouteRule, ServiceBinding,
};

use super::*;

const ROUTE: &str = "
metadata: {name: web.v2, namespace: shop, creationTimestamp: '2026-01-31T23:59:58Z'}
spec:
  parentRefs: [{name: main}]
  hostnames: [shop.example.com]
  rules: [{backendRefs: [{name: web, port: 80}]}]
";

const GATEWAY: &str = "
metadata: {name: main, namespace: infra}
spec:
  listeners: [{name: http, port: 80, protocol: HTTP}]
status:
  addresses: [{value: 198.51.100.7}]
";

const INGRESS: &str = "
metadata: {name: web, namespace: shop}
spec:
  rules: [{host: shop.example.com, http: {paths: [{backend: {service: {name: web}}}]}}]
status:
  loadBalancer:
    ingress: [{ip: 198.51.100.7}, {hostname: lb.example.net}]
";

const EXTERNAL: &str = "external-dns.alpha.kubernetes.io";

fn convert(kind: ObjectKind, base: &str, patch: &str) -> Converted {
    let cluster = ClusterConfig { hosts: true, ..cluster(ExportRule::LoadBalancer, &["infra", "shop"]) };
    from_json(kind, raw::JsonObject::Parsed(&patched(base, patch)), &cluster)
}

/// Returns the object, and the paths of its omitted parts.
fn object(kind: ObjectKind, base: &str, patch: &str) -> (Object, Vec<String>) {
    let converted = convert(kind, base, patch);
    let Converted::Object { object, omitted } = converted else { panic!("{patch}: {converted:?}") };
    assert_eq!(object.kind(), kind);
    (object, omitted.iter().map(|problem| problem.path().unwrap().to_owned()).collect())
}

fn route_of(kind: ObjectKind, base: &str, patch: &str) -> (Route, Vec<String>) {
    match object(kind, base, patch) {
        (Object::Route(route), omitted) => (route, omitted),
        (Object::Service(service), omitted) => (*service.route.expect("the Service has host names"), omitted),
        other => panic!("{other:?}"),
    }
}

fn http_route(patch: &str) -> (Route, Vec<String>) {
    route_of(ObjectKind::HttpRoute, ROUTE, patch)
}

fn gateway_of(kind: ObjectKind, patch: &str) -> (Gateway, Vec<String>) {
    let (Object::Gateway(gateway), omitted) = object(kind, GATEWAY, patch) else { panic!("{patch}") };
    (*gateway, omitted)
}

fn joined<T: ToString>(items: &[T]) -> String {
    items.iter().map(T::to_string).collect::<Vec<_>>().join(",")
}

/// Formats the rules as `HOSTS SERVICES [tls]`.
fn rules(route: &Route) -> Vec<String> {
    let tls = |tls| if tls { " tls" } else { "" };
    let services = |rule: &RouteRule| joined(&rule.backends.iter().map(|backend| &backend.service).collect::<Vec<_>>());
    route.rules.iter().map(|rule| format!("{} {}{}", joined(&rule.hosts), services(rule), tls(rule.tls))).collect()
}

fn addresses(addresses: &GatewayAddresses) -> String {
    format!("{} {}", joined(&addresses.ips), joined(&addresses.hostnames))
}

/// Returns those of four namespaces that the selector admits. Their Namespace objects are unknown.
fn admitted(selector: &NamespaceSelector) -> String {
    let names = ["a", "b", "infra", "shop"].map(|name| Label::parse(name).unwrap());
    let names: Vec<_> = names.into_iter().filter(|name| selector.may_match(name, None)).collect();
    if names.len() == 4 { "all".to_owned() } else { joined(&names) }
}

fn list(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(", ")
}

#[test]
fn references_of_routes_get_their_defaults() {
    for kind in [ObjectKind::HttpRoute, ObjectKind::GrpcRoute, ObjectKind::TlsRoute] {
        let (route, omitted) = route_of(kind, ROUTE, "{}");
        assert_eq!((rules(&route), omitted.len()), (vec!["shop.example.com shop/web".to_owned()], 0));
        assert_eq!((&*route.key.name, route.created_at), ("web.v2", 20_260_131_235_958));
        let [parent] = &route.parents[..] else { panic!("{route:?}") };
        assert_eq!(parent.gateway.to_string(), "Gateway shop/main");
        assert_eq!((&parent.accepted, &parent.resolved_refs), (&Condition::Missing, &Condition::Missing));
    }
}

#[test]
fn only_services_that_receive_traffic_are_backends() {
    let (route, omitted) = http_route(
        "spec: {rules: [{backendRefs: [{name: a, group: '', kind: Service}, {name: old, weight: 0}, {name: A_b}]}, {},
         {backendRefs: [{name: a}, {name: b, namespace: other, weight: 1}, {name: c, kind: ServiceImport}, {name: d, group: x.io}]}]}",
    );
    assert_eq!(rules(&route), ["shop.example.com shop/a,other/b"]);
    assert_eq!(omitted, ["spec.rules[0].backendRefs[2].name"]);
}

#[test]
fn each_parent_gets_the_best_of_its_own_statuses() {
    let (route, omitted) = http_route(
        "
spec:
  parentRefs:
  - {name: main}
  - {name: main, sectionName: https, port: 443}
  - {name: main, kind: ListenerSet, namespace: infra}
  - {name: web, kind: Service, group: ''}
  - {name: main, port: 0}
status:
  parents:
  - parentRef: {name: main}
    conditions: [{type: Accepted, status: 'False', reason: Other}, {type: ResolvedRefs, status: 'True'}]
  - parentRef: {name: main, namespace: shop, kind: Gateway, group: gateway.networking.k8s.io}
    conditions: [{type: ResolvedRefs, status: 'False', reason: \"No\\nBackend\"}, {type: Accepted, status: 'True', observedGeneration: 7}]
  - parentRef: {name: main, sectionName: https, port: 443}
    conditions: [{type: Accepted, status: Unknown}]
  - parentRef: {name: main, namespace: infra}
    conditions: [{type: Accepted, status: 'True'}]
",
    );
    let parents = route.parents.iter();
    let parents: Vec<_> = parents
        .map(|p| format!("{} {:?} {:?} {:?} {:?}", p.gateway, p.listener, p.port, p.accepted, p.resolved_refs))
        .collect();
    assert_eq!(
        parents,
        [
            r#"Gateway shop/main None None True False("NoBackend")"#,
            r#"Gateway shop/main Some("https") Some(443) False("Unknown") Missing"#,
            "ListenerSet infra/main None None Missing Missing",
        ]
    );
    assert_eq!(omitted, ["spec.parentRefs[4].port"]);
}

#[test]
fn invalid_host_names_do_not_widen_a_route_or_listener() {
    let (route, omitted) = http_route("spec: {hostnames: [a_b.example.com, '*.example.com', '*.Example.com']}");
    assert_eq!((rules(&route), route.parents.len()), (vec!["*.example.com shop/web".to_owned()], 1));
    assert_eq!(omitted, ["spec.hostnames[0]"]);
    assert_eq!(http_route("spec: {hostnames: [192.0.2.1]}").0.parents, []);
    assert_eq!(http_route("spec: {hostnames: null}").0.parents.len(), 1);
    let (gateway, omitted) =
        gateway_of(ObjectKind::Gateway, "spec: {listeners: [{name: a, port: 80, protocol: HTTP, hostname: '*'}]}");
    assert_eq!((gateway.listeners, omitted), (vec![], vec!["spec.listeners[0].hostname".to_owned()]));
}

#[test]
fn objects_that_are_not_used() {
    let deleting = "metadata: {deletionTimestamp: '2026-01-01T00:00:00Z'}";
    for (kind, base) in [(ObjectKind::HttpRoute, ROUTE), (ObjectKind::Gateway, GATEWAY), (ObjectKind::Ingress, INGRESS)]
    {
        assert!(matches!(convert(kind, base, deleting), Converted::NotExported(_, Reason::BeingDeleted)));
        let other = convert(kind, base, "metadata: {namespace: other}");
        assert!(matches!(other, Converted::NotExported(_, Reason::OtherNamespace)));
        for patch in ["metadata: {name: Web}", "spec: 7"] {
            assert!(matches!(convert(kind, base, patch), Converted::Malformed { key: Some(_), .. }), "{patch}");
        }
    }
    for (kind, base, patch) in [
        (ObjectKind::HttpRoute, ROUTE, "spec: {parentRefs: [{name: web, kind: Service, group: ''}]}"),
        (ObjectKind::HttpRoute, ROUTE, "spec: {parentRefs: [{name: main, group: networking.istio.io}]}"),
        (ObjectKind::HttpRoute, ROUTE, "spec: {parentRefs: null}"),
        (ObjectKind::ListenerSet, GATEWAY, "spec: {parentRef: {name: main, kind: ListenerSet}}"),
        (ObjectKind::Ingress, INGRESS, "spec: {rules: [{http: {paths: []}}]}"),
    ] {
        assert!(matches!(convert(kind, base, patch), Converted::Ignored(_)), "{patch}");
    }
    let converted = convert(ObjectKind::Gateway, GATEWAY, "spec: {listeners: [{name: a, port: 0, protocol: TLS}]}");
    let Converted::Malformed { problem, .. } = converted else { panic!("{converted:?}") };
    assert_eq!(problem.path(), Some("spec.listeners[0].port"));
}

#[test]
fn listeners_allow_routes_by_protocol_kind_and_namespace() {
    let by_name = "{key: kubernetes.io/metadata.name, operator: In, values: [a, b]}";
    let not_by_name = "{key: kubernetes.io/metadata.name, operator: NotIn, values: [a]}";
    let selector = |selector: &str| format!("{{namespaces: {{from: Selector, selector: {selector}}}}}");
    for (protocol, allowed, expected) in [
        ("HTTP", "null".to_owned(), "[Http, Grpc] infra"),
        ("TLS", "{namespaces: {from: Same}}".to_owned(), "[Tls] infra"),
        ("HTTPS", "{namespaces: {from: All}, kinds: [{kind: GRPCRoute}, {kind: TLSRoute}]}".to_owned(), "[Grpc] all"),
        ("HTTPS", "{kinds: [{kind: HTTPRoute, group: x.io}]}".to_owned(), "[] infra"),
        ("TLS", selector("{matchLabels: {team: a}}"), "[Tls] all"),
        ("TLS", selector("{matchLabels: {kubernetes.io/metadata.name: a, team: b}}"), "[Tls] a"),
        ("TLS", selector(&format!("{{matchExpressions: [{by_name}]}}")), "[Tls] a,b"),
        ("TLS", selector(&format!("{{matchExpressions: [{not_by_name}]}}")), "[Tls] b,infra,shop"),
        (
            "TLS",
            selector(&format!("{{matchLabels: {{kubernetes.io/metadata.name: c}}, matchExpressions: [{by_name}]}}")),
            "[Tls] ",
        ),
    ] {
        let listeners =
            format!("[{{name: a, port: 1, protocol: {protocol}, allowedRoutes: {allowed}}}, {{protocol: UDP}}]");
        let (gateway, _) = gateway_of(ObjectKind::Gateway, &format!("spec: {{listeners: {listeners}}}"));
        let [listener] = &gateway.listeners[..] else { panic!("{gateway:?}") };
        let namespaces = admitted(&listener.route_namespaces);
        assert_eq!(format!("{:?} {namespaces}", listener.route_kinds), expected, "{allowed}");
    }
}

#[test]
fn the_status_of_a_gateway_has_addresses_and_conditions() {
    let (gateway, omitted) = gateway_of(
        ObjectKind::Gateway,
        "
spec: {listeners: [{name: a, port: 80, protocol: HTTP}, {name: b, port: 443, protocol: HTTPS}]}
status:
  addresses: [{value: 198.51.100.7}, {type: IPAddress, value: '::ffff:198.51.100.7'}, {value: 127.0.0.1}, {value: x},
              {type: Hostname, value: LB.example.net.}, {type: NamedAddress, value: pool}]
  conditions: [{type: Accepted, status: 'False'}, {type: Programmed, status: 'True'}]
  listeners: [{name: b, conditions: [{type: Programmed, status: 'False', reason: Invalid}]}]
",
    );
    assert_eq!(addresses(&gateway.addresses), "198.51.100.7 lb.example.net");
    assert_eq!(omitted, ["status.addresses[2].value", "status.addresses[3].value"]);
    let conditions = [&gateway.programmed, &gateway.listeners[0].programmed, &gateway.listeners[1].programmed];
    assert_eq!(conditions, [&Condition::True, &Condition::Missing, &Condition::False("Invalid".into())]);
}

#[test]
fn a_listener_set_has_a_parent_and_no_addresses() {
    let patch = "{metadata: {namespace: shop}, spec: {parentRef: {name: edge, namespace: infra}}}";
    let (set, _) = gateway_of(ObjectKind::ListenerSet, patch);
    assert_eq!(set.parent.unwrap().to_string(), "Gateway infra/edge");
    assert_eq!(admitted(&set.listeners[0].route_namespaces), "shop");
    assert_eq!((set.addresses, set.programmed), (GatewayAddresses::default(), Condition::Missing));
}

#[test]
fn annotations_replace_addresses_and_ttls() {
    for (annotations, expected, ttl, problems) in [
        (
            format!("{EXTERNAL}/target: '192.0.2.1, edge.example.net', {EXTERNAL}/ttl: 1m30s"),
            "192.0.2.1 edge.example.net",
            Some(90),
            0,
        ),
        (
            format!("{EXTERNAL}/target: 192.0.2.1, signpost.dev/address: 192.0.2.2, {EXTERNAL}/ttl: 60"),
            "192.0.2.2 ",
            Some(60),
            0,
        ),
        (format!("{EXTERNAL}/target: '', {EXTERNAL}/ttl: '60', signpost.dev/ttl: '10'"), "198.51.100.7 ", Some(10), 0),
        (format!("{EXTERNAL}/target: '192.0.2.1,127.0.0.1', {EXTERNAL}/ttl: '1'"), "198.51.100.7 ", None, 2),
        (
            format!("signpost.dev/hostname: a.example.com, signpost.dev/wieght: '1', {EXTERNAL}/ttl: -1m"),
            "198.51.100.7 ",
            None,
            3,
        ),
    ] {
        let (gateway, omitted) =
            gateway_of(ObjectKind::Gateway, &format!("metadata: {{annotations: {{{annotations}}}}}"));
        let published = [&gateway.annotations.target, &gateway.addresses].into_iter().find(|list| !list.is_empty());
        let actual = (addresses(published.unwrap()), gateway.annotations.overrides.ttl, omitted.len());
        assert_eq!(actual, (expected.to_owned(), ttl, problems), "{annotations}");
    }
    let (route, omitted) = http_route(
        "metadata: {annotations: {signpost.dev/probe: 'https   port=8443', signpost.dev/weight: '7', signpost.dev/address: 192.0.2.1}}",
    );
    assert_eq!(
        (route.annotations.probe.as_deref(), route.annotations.overrides.weight),
        (Some("https path=/ status=200-299 port=8443"), Some(7))
    );
    assert_eq!((addresses(&route.annotations.target).as_str(), omitted.len()), ("192.0.2.1 ", 0));
}

#[test]
fn an_ingress_has_one_rule_for_each_host_name() {
    let (route, omitted) = route_of(
        ObjectKind::Ingress,
        INGRESS,
        "
metadata: {annotations: {signpost.dev/hostname: 'more.example.org, a.example.com'}}
spec:
  defaultBackend: {service: {name: fallback}}
  tls: [{hosts: ['*.example.com', more.example.org]}, {secretName: any}]
  rules:
  - {host: a.example.com, http: {paths: [{backend: {service: {name: a}}}, {backend: {resource: {name: bucket}}}]}}
  - {host: x.b.example.com}
  - {host: a.example.com, http: {paths: [{backend: {service: {name: b}}}, {backend: {service: {name: a}}}]}}
  - {http: {paths: [{backend: {service: {name: any}}}]}}
  - {host: 'a b'}
",
    );
    let expected = [
        "a.example.com shop/a,shop/b tls",
        "x.b.example.com shop/fallback",
        "more.example.org shop/fallback,shop/a,shop/b,shop/any tls",
    ];
    assert_eq!(rules(&route), expected);
    assert_eq!(addresses(&route.addresses), "198.51.100.7 lb.example.net");
    assert_eq!(omitted, ["spec.rules[4].host"]);
}

#[test]
fn long_lists_are_cut_and_reported_once() {
    let names = list(MAX_HOSTS + 2, |n| format!("h{n}.example.com"));
    let backends = list(MAX_BACKENDS + 2, |n| format!("{{name: s{n}}}"));
    let parents = list(MAX_PARENTS + 2, |n| format!("{{name: g{n}}}"));
    let (route, omitted) = http_route(&format!(
        "spec: {{hostnames: [{names}], parentRefs: [{parents}], rules: [{{backendRefs: [{backends}]}}]}}"
    ));
    let lengths = (route.rules[0].hosts.len(), route.parents.len(), route.rules[0].backends.len());
    assert_eq!(lengths, (MAX_HOSTS, MAX_PARENTS, MAX_BACKENDS));
    assert_eq!(omitted, ["spec.hostnames", "spec.rules", "spec.parentRefs"]);

    let patch = format!("spec: {{rules: [{}]}}", list(MAX_HOSTS + 2, |n| format!("{{host: h{n}.example.com}}")));
    let (route, omitted) = route_of(ObjectKind::Ingress, INGRESS, &patch);
    assert_eq!((route.rules.len(), omitted), (MAX_HOSTS, vec!["spec.rules".to_owned()]));

    let patch = format!("metadata: {{annotations: {{signpost.dev/hostname: '{names}'}}}}");
    let (route, omitted) = route_of(ObjectKind::Service, SERVICE, &patch);
    assert_eq!((route.rules[0].hosts.len(), omitted.len()), (MAX_HOSTS, 1));

    let listeners = list(MAX_LISTENERS + 2, |n| format!("{{name: l{n}, port: 80, protocol: HTTP}}"));
    let (gateway, omitted) = gateway_of(ObjectKind::Gateway, &format!("spec: {{listeners: [{listeners}]}}"));
    assert_eq!((gateway.listeners.len(), omitted), (MAX_LISTENERS, vec!["spec.listeners".to_owned()]));
}

#[test]
fn annotations_of_external_dns_only_affect_the_host_names_of_a_service() {
    let patch = format!(
        "metadata: {{annotations: {{signpost.dev/hostname: a.example.com, {EXTERNAL}/hostname: 'B.example.com., a.example.com',
         {EXTERNAL}/target: 192.0.2.9, {EXTERNAL}/ttl: '60'}}}}"
    );
    let (route, omitted) = route_of(ObjectKind::Service, SERVICE, &patch);
    assert_eq!((rules(&route), omitted.len()), (vec!["a.example.com,b.example.com shop/web".to_owned()], 0));
    assert_eq!(
        (addresses(&route.annotations.target).as_str(), route.annotations.overrides.ttl),
        ("192.0.2.9 ", Some(60))
    );
    assert_eq!(route.key.to_string(), "Service shop/web");

    let without_hosts = cluster(ExportRule::LoadBalancer, &[]);
    let converted = from_json(ObjectKind::Service, raw::JsonObject::Parsed(&patched(SERVICE, &patch)), &without_hosts);
    assert_eq!(converted, convert(ObjectKind::Service, SERVICE, "{}"));
}

#[test]
fn all_services_are_converted_with_their_bindings() {
    let patch =
        "spec: {type: ClusterIP, ports: [{name: a, port: 443, appProtocol: h2}, {name: b, port: 80, appProtocol: http},
                 {name: c, port: 443, protocol: UDP, appProtocol: h3}, {name: d, port: 53}]}";
    let (Object::Service(service), _) = object(ObjectKind::Service, SERVICE, patch) else { panic!("a Service") };
    let all_versions = Alpn::HTTP1.union(Alpn::H2).union(Alpn::H3);
    assert_eq!(service.bindings, [ServiceBinding::https(NonZeroU16::new(443).unwrap(), all_versions)]);
    assert_eq!((service.exported, service.route), (false, None));
}

#[test]
fn the_newest_entry_for_the_gateway_is_the_status_of_a_parent() {
    let entry = |reference: &str, generation: u8, minute: u8, [accepted, resolved]: [&str; 2]| {
        let common = format!("observedGeneration: {generation}, lastTransitionTime: '2026-01-01T00:0{minute}:00Z'");
        let conditions = format!(
            "[{{type: Accepted, status: '{accepted}', {common}}}, {{type: ResolvedRefs, status: '{resolved}', {common}}}]"
        );
        format!("{{parentRef: {{name: main, {reference}}}, conditions: {conditions}}}")
    };
    let works = ["True", "True"];
    let refused = ["False", "True"];
    let unresolved = ["True", "False"];
    for (case, entries, expected) in [
        ("an added sectionName", vec![entry("sectionName: a", 1, 0, works)], works),
        ("an added port with a refusal", vec![entry("port: 80", 1, 0, refused)], refused),
        ("the exact entry", vec![entry("sectionName: a", 1, 0, works), entry("", 1, 0, refused)], refused),
        (
            "one of two listeners",
            vec![entry("sectionName: a", 1, 0, works), entry("sectionName: b", 1, 1, refused)],
            works,
        ),
        ("a former controller", vec![entry("", 2, 0, refused), entry("", 1, 1, works)], refused),
        ("its exact entry", vec![entry("port: 80", 2, 0, unresolved), entry("", 1, 0, works)], unresolved),
        ("its entry for the same generation", vec![entry("", 1, 1, unresolved), entry("", 1, 0, works)], unresolved),
        ("the refusal of a foreign controller", vec![entry("", 1, 0, works), entry("", 1, 1, refused)], works),
    ] {
        let (route, _) = http_route(&format!("status: {{parents: [{}]}}", entries.join(", ")));
        let actual = [&route.parents[0].accepted, &route.parents[0].resolved_refs].map(|own| *own == Condition::True);
        assert_eq!(actual, expected.map(|status| status == "True"), "{case}");
    }
    let patch = format!(
        "{{spec: {{parentRefs: [{{name: main, port: 80}}, {{name: main}}]}}, status: {{parents: [{}]}}}}",
        entry("", 1, 0, works)
    );
    assert_eq!(http_route(&patch).0.parents[0].accepted, Condition::Missing, "the entry belongs to another parent");
}

#[test]
fn an_ingress_shows_its_ports_in_several_ways() {
    const ALB: &str = "alb.ingress.kubernetes.io";
    let annotated = |annotation: &str| format!("metadata: {{annotations: {{{annotation}}}}}");
    for (patch, expected, problems) in [
        ("{}".to_owned(), "[(80, Http)]", 0),
        ("spec: {tls: [{secretName: default}]}".to_owned(), "[(80, Http), (443, Tls)]", 0),
        (annotated(&format!("{ALB}/certificate-arn: arn")), "[(443, Tls)]", 0),
        (
            annotated(&format!(r#"{ALB}/listen-ports: '[{{"HTTP": 8080}}, {{"HTTPS": 8443}}]'"#)),
            "[(8080, Http), (8443, Tls)]",
            0,
        ),
        (annotated(&format!("{ALB}/listen-ports: '443'")), "[(80, Http)]", 1),
        (annotated("kubernetes.io/ingress.allow-http: 'false'"), "[(80, Http), (443, Tls)]", 0),
        (annotated("networking.gke.io/managed-certificates: shop"), "[(80, Http), (443, Tls)]", 0),
        (annotated("traefik.ingress.kubernetes.io/router.tls: 'false'"), "[(80, Http)]", 0),
    ] {
        let (route, omitted) = route_of(ObjectKind::Ingress, INGRESS, &patch);
        assert_eq!((format!("{:?}", route.ports).as_str(), omitted.len()), (expected, problems), "{patch}");
    }
}

#[test]
fn invalid_annotations_publish_nothing() {
    for value in ["'yes'", "''", "'a.example.com, a b'"] {
        let (route, omitted) = http_route(&format!("metadata: {{annotations: {{signpost.dev/exclude: {value}}}}}"));
        assert_eq!((route.annotations.is_excluded, omitted.len()), (true, 1), "{value}");
    }
    let (gateway, omitted) = gateway_of(ObjectKind::Gateway, "metadata: {annotations: {signpost.dev/internal: 'no'}}");
    assert_eq!((gateway.addresses.is_internal, omitted.len()), (Some(true), 1));
}
