use serde_json::{Value, json};
use signpost_core::settings::Namespaces;

use super::*;
use crate::source::status::SkipReason;

fn cluster(export: ExportRule, namespaces: &[&str]) -> ClusterConfig {
    let namespaces = match namespaces {
        [] => Namespaces::All,
        some => Namespaces::Only(some.iter().map(|text| Label::parse(text).unwrap()).collect()),
    };
    ClusterConfig { export, namespaces, ..ClusterConfig::named("one") }
}

/// Returns `base` after a merge with `patch` (RFC 7396).
fn patched(base: &str, patch: &str) -> Value {
    fn merge(base: &mut Value, patch: Value) {
        match (base, patch) {
            (Value::Object(base), Value::Object(patch)) => {
                for (key, value) in patch {
                    match value {
                        // Unlike in RFC 7396, null is a value here. `~drop` removes a key.
                        Value::String(text) if text == "~drop" => drop(base.remove(&key)),
                        value => merge(base.entry(key).or_insert(Value::Null), value),
                    }
                }
            }
            (base, patch) => *base = patch,
        }
    }
    let parse = |text: &str| serde_saphyr::from_str::<Value>(text).unwrap();
    let mut value = parse(base);
    merge(&mut value, parse(patch));
    value
}

const SERVICE: &str = "
apiVersion: v1
kind: Service
metadata:
  name: web
  namespace: shop
  uid: 00000000-0000-0000-0000-000000000001
  resourceVersion: '12'
  annotations: {other: 1}
  managedFields: [{manager: kubectl, fieldsV1: {'f:spec': {}}}]
spec:
  type: LoadBalancer
  clusterIP: 10.0.0.1
  clusterIPs: [10.0.0.1, 'fd00::1']
  selector: {app: web}
  externalIPs: [192.0.2.1]
  ports:
  - {name: http, port: 80, targetPort: web, nodePort: 30080}
  - {name: dns, port: 53, protocol: UDP}
status:
  loadBalancer:
    ingress: [{ip: 198.51.100.7}, {ip: '2001:db8::7'}]
";

const SLICE: &str = "
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: web-x7k2p
  namespace: shop
  labels: {kubernetes.io/service-name: web, endpointslice.kubernetes.io/managed-by: endpointslice-controller.k8s.io, other: 1}
addressType: IPv4
endpoints:
- addresses: [10.1.0.5]
  conditions: {ready: true, serving: true, terminating: false}
  hostname: web-0
  nodeName: node-1
  targetRef: {kind: Pod, name: web-0, namespace: shop}
ports:
- {name: http, port: 8080, protocol: TCP}
";

fn convert_service(patch: &str, cluster: &ClusterConfig) -> Converted {
    let value = patched(SERVICE, patch);
    let by_value = match raw::from_value::<raw::RawService>(&value) {
        Ok(raw) => service(raw, cluster),
        Err(error) => undecodable(*error, cluster),
    };
    let by_json = match raw::from_json::<raw::RawService>(value.to_string().as_bytes()) {
        Ok(raw) => service(raw, cluster),
        Err(error) => undecodable(*error, cluster),
    };
    assert_eq!(by_value, by_json, "decoding from a value and from JSON must agree");
    by_value
}

fn convert_slice(patch: &str, cluster: &ClusterConfig) -> Converted {
    let value = patched(SLICE, patch);
    let by_value = match raw::from_value::<raw::RawEndpointSlice>(&value) {
        Ok(raw) => slice(raw, cluster),
        Err(error) => undecodable(*error, cluster),
    };
    let by_json = match raw::from_json::<raw::RawEndpointSlice>(value.to_string().as_bytes()) {
        Ok(raw) => slice(raw, cluster),
        Err(error) => undecodable(*error, cluster),
    };
    assert_eq!(by_value, by_json, "decoding from a value and from JSON must agree");
    by_value
}

fn good_service(patch: &str, cluster: &ClusterConfig) -> (Service, Vec<ObjectProblem>) {
    match convert_service(patch, cluster) {
        Converted::Object { object: Object::Service(service), omitted } => (service, omitted),
        other => panic!("{patch}: {other:?}"),
    }
}

fn good_slice(patch: &str) -> EndpointSlice {
    match convert_slice(patch, &cluster(ExportRule::All, &[])) {
        Converted::Object { object: Object::Slice(slice), .. } => slice,
        other => panic!("{patch}: {other:?}"),
    }
}

fn key(name: &str) -> ObjectKey {
    ObjectKey { namespace: "shop".into(), name: name.into() }
}

fn port(name: &str, protocol: Protocol, number: u16) -> Port {
    let name = (!name.is_empty()).then(|| Label::parse(name).unwrap());
    Port { name, protocol, number: NonZeroU16::new(number).unwrap() }
}

fn addresses(texts: &[&str]) -> Vec<IpAddr> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

#[test]
fn a_service_is_converted_completely() {
    let (service, omitted) = good_service("{}", &cluster(ExportRule::LoadBalancer, &[]));
    assert_eq!(omitted, []);
    assert_eq!(
        service,
        Service {
            key: ServiceKey { namespace: Label::parse("shop").unwrap(), name: Label::parse("web").unwrap() },
            exposure: Exposure::LoadBalancer,
            cluster_address: ClusterAddress::Virtual(addresses(&["10.0.0.1", "fd00::1"])),
            ingress: addresses(&["198.51.100.7", "2001:db8::7"]),
            ports: vec![port("http", Protocol::Tcp, 80), port("dns", Protocol::Udp, 53)],
            has_selector: true,
            exported: true,
            sticky: false,
            ip_mode_proxy: false,
            overrides: AnnotationOverrides::default(),
            probe: None,
            hostnames: vec![],
        }
    );
}

#[test]
fn export_rule_and_namespaces_select_services() {
    let annotated = "metadata: {annotations: {signpost.dev/export: 'true'}}";
    let deleted = "metadata: {deletionTimestamp: '2026-01-01T00:00:00Z'}";
    let cases: &[(&str, ExportRule, &[&str], bool)] = &[
        ("{}", ExportRule::LoadBalancer, &[], true),
        ("{}", ExportRule::All, &[], true),
        ("{}", ExportRule::Annotated, &[], false),
        (annotated, ExportRule::Annotated, &[], true),
        ("metadata: {annotations: {signpost.dev/export: 'yes'}}", ExportRule::Annotated, &[], false),
        ("metadata: {annotations: null}", ExportRule::Annotated, &[], false),
        ("spec: {type: ClusterIP}", ExportRule::LoadBalancer, &[], false),
        ("spec: {type: NodePort}", ExportRule::All, &[], true),
        ("spec: {type: ~drop}", ExportRule::All, &[], true),
        ("spec: {type: ~drop}", ExportRule::LoadBalancer, &[], false),
        ("spec: {type: ExternalName}", ExportRule::All, &[], false),
        ("{}", ExportRule::All, &["shop"], true),
        ("{}", ExportRule::All, &["a", "z"], false),
        (deleted, ExportRule::All, &[], false),
        ("metadata: {deletionTimestamp: null}", ExportRule::All, &[], true),
        // Services that are not exported are not validated.
        ("spec: {type: ClusterIP, ports: [{port: 0}]}", ExportRule::LoadBalancer, &[], false),
        ("spec: {ports: 5}", ExportRule::All, &["other"], false),
    ];
    for &(patch, export, namespaces, exported) in cases {
        match convert_service(patch, &cluster(export, namespaces)) {
            Converted::Object { .. } => assert!(exported, "{patch} {export:?} {namespaces:?}"),
            Converted::NotExported(k, _) => {
                assert!(!exported, "{patch} {export:?} {namespaces:?}");
                assert_eq!(k, key("web"));
            }
            other => panic!("{patch}: {other:?}"),
        }
    }
}

#[test]
fn absent_and_null_fields_of_a_service_have_defaults() {
    let all = cluster(ExportRule::All, &[]);
    let (headless, _) = good_service("spec: {clusterIP: None, clusterIPs: [None], ports: null}", &all);
    assert_eq!(headless.cluster_address, ClusterAddress::Headless);
    assert_eq!(headless.ports, []);
    let (fallback, _) = good_service("spec: {clusterIPs: null}", &all);
    assert_eq!(fallback.cluster_address, ClusterAddress::Virtual(addresses(&["10.0.0.1"])));
    let (none_yet, _) = good_service("spec: {clusterIPs: ~drop, clusterIP: ''}", &all);
    assert_eq!(none_yet.cluster_address, ClusterAddress::Virtual(Vec::new()));
    let (unnamed, _) = good_service("spec: {ports: [{port: 80}]}", &all);
    assert_eq!(unnamed.ports, [port("", Protocol::Tcp, 80)]);
    let (unnamed, _) = good_service("spec: {ports: [{name: null, protocol: null, port: 80}]}", &all);
    assert_eq!(unnamed.ports, [port("", Protocol::Tcp, 80)]);
    let (portless, _) = good_service("spec: {ports: ~drop}", &all);
    assert_eq!(portless.ports, []);
    for (selector, has) in [("~drop", false), ("null", false), ("{}", false), ("{a: b}", true)] {
        let base = patched(SERVICE, "spec: {selector: ~drop}").to_string();
        let value = patched(&base, &format!("spec: {{selector: {selector}}}"));
        let raw: raw::RawService = raw::from_value(&value).unwrap();
        assert_eq!(raw.spec.has_selector, has, "{selector}");
    }
    for ingress in ["{}", "{ingress: null}", "{ingress: []}", "null"] {
        let (service, omitted) = good_service(&format!("status: {{loadBalancer: {ingress}}}"), &all);
        // The patch `{}` keeps the addresses of the original object (RFC 7396).
        assert_eq!(service.ingress.is_empty(), ingress != "{}", "{ingress}");
        assert_eq!(omitted, []);
    }
    let (former, _) = good_service("spec: {type: ClusterIP}", &all);
    assert_eq!((former.exposure, former.ingress), (Exposure::ClusterOnly, Vec::new()));
}

#[test]
fn an_unusable_ingress_entry_does_not_affect_others() {
    let ingress = "[{hostname: lb.example.com}, {ip: 198.51.100.9, ipMode: VIP}, {ip: 127.0.0.1}, {ip: 0.0.0.0}, \
         {ip: 224.0.0.1}, {ip: 255.255.255.255}, {ip: 169.254.1.1}, {ip: 'fe80::1'}, {ip: '::'}, {ip: 'ff02::1'}, \
         {ip: 10.0.0.9}, {ip: '::ffff:198.51.100.9'}, {ip: 198.51.100.10, hostname: lb.example.com}, {}]";
    let patch = format!("status: {{loadBalancer: {{ingress: {ingress}}}}}");
    let (service, omitted) = good_service(&patch, &cluster(ExportRule::All, &[]));
    assert_eq!(service.ingress, addresses(&["198.51.100.9", "10.0.0.9", "198.51.100.10"]));
    assert_eq!(service.hostnames, ["lb.example.com".into()]);
    let reasons: Vec<SkipReason> = omitted.iter().map(ObjectProblem::reason).collect();
    assert_eq!(reasons, [SkipReason::IngressAddress; 8]);
    assert_eq!(omitted[0].path(), Some("status.loadBalancer.ingress[2].ip"));
}

#[test]
fn host_names_of_load_balancers_are_validated_and_limited() {
    let named = |names: &[&str]| {
        let entries: Vec<String> = names.iter().map(|name| format!("{{hostname: '{name}'}}")).collect();
        let patch = format!("status: {{loadBalancer: {{ingress: [{}]}}}}", entries.join(", "));
        let (service, omitted) = good_service(&patch, &cluster(ExportRule::All, &[]));
        assert!(service.ingress.is_empty());
        let names: Vec<String> = service.hostnames.iter().map(ToString::to_string).collect();
        (names, omitted)
    };
    let (names, omitted) = named(&["A-1.ELB.example.com.", "a-1.elb.example.com", "b.example.com", "xn--a.example"]);
    assert_eq!(names, ["a-1.elb.example.com", "b.example.com", "xn--a.example"]);
    assert_eq!(omitted, []);
    let long = format!("{}.example", "x".repeat(64));
    let longer = format!("{}example", "abcdefgh.".repeat(30));
    for bad in ["a..b", "a b", "-a.example", "10.0.0.1", "a.1", "a_b.example", ".", "ä.example", &long, &longer] {
        let (names, omitted) = named(&[bad]);
        assert!(names.is_empty(), "{bad}");
        assert_eq!(
            omitted.iter().map(ObjectProblem::reason).collect::<Vec<_>>(),
            [SkipReason::IngressHostname],
            "{bad}"
        );
        assert_eq!(omitted[0].path(), Some("status.loadBalancer.ingress[0].hostname"));
    }
    let many: Vec<String> = (0..100).map(|n| format!("n{n}.example")).collect();
    let (names, omitted) = named(&many.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!((names.len(), omitted.len()), (MAX_HOSTNAMES, 1));
    // The annotation `address` replaces the host name, which is then not resolved.
    let patch = "{metadata: {annotations: {signpost.dev/address: 203.0.113.5}}, \
         status: {loadBalancer: {ingress: [{hostname: lb.example.com}]}}}";
    assert_eq!(good_service(patch, &cluster(ExportRule::All, &[])).0.hostnames, []);
}

#[test]
fn invalid_annotations_are_ignored_one_by_one() {
    let annotated = |annotations: &str| {
        let patch = format!("metadata: {{annotations: {{{annotations}}}}}");
        good_service(&patch, &cluster(ExportRule::All, &[]))
    };
    let (service, omitted) = annotated(
        "signpost.dev/weight: '0', signpost.dev/ttl: '86400', signpost.dev/load: ' 0.835', \
         signpost.dev/address: '203.0.113.5, 2001:db8::5,203.0.113.5', signpost.dev/export: 'true', other.dev/weight: x",
    );
    let load = Some(Load::new(0.835).unwrap());
    assert_eq!(service.overrides, AnnotationOverrides { weight: Some(0), ttl: Some(86_400), load });
    assert_eq!(service.ingress, addresses(&["203.0.113.5", "2001:db8::5"]));
    assert_eq!(omitted, []);
    let (service, omitted) = annotated("signpost.dev/probe: 'http path=/healthz port=http interval=10s'");
    let probe = service.probe.map(|probe| probe.to_string());
    assert_eq!(probe.as_deref(), Some("http path=/healthz status=200-299 port=80 interval=10000ms"));
    assert_eq!(omitted, []);

    let without_annotations = annotated("").0;
    for (name, values) in [
        ("weight", &["101", "65536", "-1", "1.5", "", "heavy", "0x10", "1e3"][..]),
        ("ttl", &["4", "86401", "30s", "-5", "NaN"]),
        ("load", &["7", "-0.1", "1.01", "NaN", "inf", "80%", ""]),
        (
            "address",
            &["", "example.com", "1.2.3.4,", "1.2.3.4 1.2.3.5", "127.0.0.1", "0.0.0.0", "fe80::1", "224.0.0.1"],
        ),
        ("wieght", &["100"]),
        // The Service has no port 22, the path lacks a slash, and the rest must not be probed.
        ("probe", &["", "tcp port=22", "http path=healthz", "http host=169.254.169.254", "icmp", "http://192.0.2.1/"]),
        ("", &["x"]),
    ] {
        for value in values {
            let (service, omitted) = annotated(&format!("signpost.dev/{name}: '{value}'"));
            assert_eq!(service, without_annotations, "{name}: {value}");
            let [problem] = &omitted[..] else { panic!("{name}: {value}: {omitted:?}") };
            assert_eq!(problem.reason(), SkipReason::Annotation);
            assert_eq!(problem.path(), Some(&*format!("metadata.annotations[signpost.dev/{name}]")));
        }
    }
    for annotation in ["signpost.dev/address: 203.0.113.5", "signpost.dev/probe: tcp"] {
        let patch = format!("{{metadata: {{annotations: {{{annotation}}}}}, spec: {{type: ClusterIP}}}}");
        let (_, omitted) = good_service(&patch, &cluster(ExportRule::All, &[]));
        assert_eq!(
            omitted.iter().map(ObjectProblem::reason).collect::<Vec<_>>(),
            [SkipReason::Annotation],
            "{annotation}"
        );
    }
}

#[test]
fn malformed_services_are_rejected_with_the_path() {
    let cases: &[(&str, SkipReason, &str)] = &[
        ("metadata: {name: Web}", SkipReason::Name, "metadata.name"),
        ("metadata: {name: a.b}", SkipReason::Name, "metadata.name"),
        ("metadata: {name: ''}", SkipReason::Name, "metadata.name"),
        ("metadata: {name: 5}", SkipReason::Type, "metadata.name"),
        ("metadata: {namespace: a_b}", SkipReason::Name, "metadata.namespace"),
        (
            "metadata: {annotations: {signpost.dev/export: true}}",
            SkipReason::Type,
            "metadata.annotations[signpost.dev/export]",
        ),
        ("metadata: 5", SkipReason::Type, "metadata"),
        ("spec: {type: Loadbalancer}", SkipReason::Word, "spec.type"),
        ("spec: {ports: null}", SkipReason::List, "spec.ports"),
        ("spec: {ports: 80}", SkipReason::Type, "spec.ports"),
        ("spec: {ports: [null]}", SkipReason::Type, "spec.ports[0]"),
        ("spec: {ports: [{port: 0}]}", SkipReason::Port, "spec.ports[0].port"),
        ("spec: {ports: [{name: a}]}", SkipReason::Port, "spec.ports[0].port"),
        ("spec: {ports: [{port: 70000}]}", SkipReason::Port, "spec.ports[0].port"),
        ("spec: {ports: [{port: -1}]}", SkipReason::Port, "spec.ports[0].port"),
        ("spec: {ports: [{port: 80.5}]}", SkipReason::Type, "spec.ports[0].port"),
        ("spec: {ports: [{port: http}]}", SkipReason::Type, "spec.ports[0].port"),
        ("spec: {ports: [{name: a, port: 1}, {port: 2}]}", SkipReason::Port, "spec.ports[1].name"),
        ("spec: {ports: [{name: a, port: 1}, {name: a, port: 2}]}", SkipReason::Port, "spec.ports[1].name"),
        ("spec: {ports: [{name: A, port: 1}]}", SkipReason::Name, "spec.ports[0].name"),
        ("spec: {ports: [{protocol: tcp, port: 1}]}", SkipReason::Word, "spec.ports[0].protocol"),
        ("spec: {clusterIPs: [10.0.0.256]}", SkipReason::Address, "spec.clusterIPs[0]"),
        ("spec: {clusterIPs: null, clusterIP: rubbish}", SkipReason::Address, "spec.clusterIP"),
        ("spec: {clusterIPs: [10.0.0.1, 127.0.0.1]}", SkipReason::Address, "spec.clusterIPs[1]"),
        ("spec: {selector: 5}", SkipReason::Type, "spec.selector"),
        (
            "status: {loadBalancer: {ingress: [{ip: 999.1.1.1}]}}",
            SkipReason::Address,
            "status.loadBalancer.ingress[0].ip",
        ),
        (
            "status: {loadBalancer: {ingress: [{ip: 'fe80::1%eth0'}]}}",
            SkipReason::Address,
            "status.loadBalancer.ingress[0].ip",
        ),
        ("status: {loadBalancer: {ingress: 198.51.100.7}}", SkipReason::Type, "status.loadBalancer.ingress"),
    ];
    for &(patch, reason, path) in cases {
        match convert_service(patch, &cluster(ExportRule::All, &[])) {
            Converted::Malformed { key: k, problem } => {
                assert_eq!((problem.reason(), problem.path()), (reason, Some(path)), "{patch}: {problem}");
                assert_eq!(
                    k.is_some(),
                    !patch.contains("name: ''") && !patch.contains("name: 5") && !patch.contains("metadata: 5"),
                    "{patch}"
                );
            }
            other => panic!("{patch}: {other:?}"),
        }
    }
}

#[test]
fn a_slice_is_converted_completely() {
    assert_eq!(
        good_slice("{}"),
        EndpointSlice {
            namespace: Label::parse("shop").unwrap(),
            name: "web-x7k2p".into(),
            service: Label::parse("web").unwrap(),
            endpoints: vec![Endpoint {
                addresses: addresses(&["10.1.0.5"]),
                hostname: Some(Label::parse("web-0").unwrap()),
                ready: true,
                serving: true,
            }],
            ports: vec![port("http", Protocol::Tcp, 8080)],
        }
    );
    let empty = good_slice("{endpoints: null, ports: null}");
    assert_eq!((empty.endpoints, empty.ports), (vec![], vec![]));
    let ports =
        good_slice("ports: [{name: '', port: 1}, {name: every, port: null}, {name: u, protocol: UDP, port: 2}]").ports;
    assert_eq!(ports, [port("", Protocol::Tcp, 1), port("u", Protocol::Udp, 2)]);
    assert_eq!(good_slice("ports: [{name: null, protocol: null, port: 1}]").ports, [port("", Protocol::Tcp, 1)]);
    let six = good_slice("{addressType: IPv6, endpoints: [{addresses: ['fd00::5']}]}");
    assert_eq!(six.endpoints[0].addresses, addresses(&["fd00::5"]));
}

#[test]
fn missing_endpoint_conditions_have_defaults() {
    let cases = [
        ("{}", true, true),
        ("null", true, true),
        ("{ready: null, serving: null}", true, true),
        ("{ready: false}", false, false),
        ("{ready: false, serving: true, terminating: true}", false, true),
        ("{ready: true, serving: false}", true, false),
    ];
    for (conditions, ready, serving) in cases {
        let slice = good_slice(&format!("endpoints: [{{addresses: [10.1.0.5], conditions: {conditions}}}]"));
        assert_eq!((slice.endpoints[0].ready, slice.endpoints[0].serving), (ready, serving), "{conditions}");
    }
}

#[test]
fn slices_imported_from_other_clusters_are_ignored() {
    let managed = |by: &str| format!("metadata: {{labels: {{endpointslice.kubernetes.io/managed-by: {by}}}}}");
    for manager in
        ["endpointslicemirroring-controller.k8s.io", "staff", "my-operator.example.com", "~drop", "null", "''"]
    {
        good_slice(&managed(manager));
    }
    let mut ignored: Vec<String> = IMPORT_CONTROLLERS.map(managed).into();
    ignored.push("metadata: {labels: {multicluster.kubernetes.io/source-cluster: two}}".to_owned());
    ignored.push("metadata: {labels: {multicluster.kubernetes.io/anything: 5}}".to_owned());
    ignored.push("metadata: {labels: {kubernetes.io/service-name: ~drop}}".to_owned());
    ignored.push("metadata: {labels: null}".to_owned());
    ignored.push("{addressType: FQDN, endpoints: [{addresses: [a.example.com]}]}".to_owned());
    for patch in ignored {
        let converted = convert_slice(&patch, &cluster(ExportRule::All, &[]));
        assert_eq!(converted, Converted::Ignored(key("web-x7k2p")), "{patch}");
    }
    let other_namespace = convert_slice("{}", &cluster(ExportRule::All, &["other"]));
    assert_eq!(other_namespace, Converted::NotExported(key("web-x7k2p"), Obstacle::OtherNamespace));
    let deleted = convert_slice("metadata: {deletionTimestamp: x}", &cluster(ExportRule::All, &[]));
    assert_eq!(deleted, Converted::NotExported(key("web-x7k2p"), Obstacle::BeingDeleted));
}

#[test]
fn malformed_slices_are_rejected_with_the_path() {
    let cases: &[(&str, SkipReason, &str)] = &[
        ("metadata: {name: 'a b'}", SkipReason::Name, "metadata.name"),
        ("metadata: {name: a..b}", SkipReason::Name, "metadata.name"),
        (
            "metadata: {labels: {kubernetes.io/service-name: A}}",
            SkipReason::Name,
            "metadata.labels[kubernetes.io/service-name]",
        ),
        (
            "metadata: {labels: {kubernetes.io/service-name: 5}}",
            SkipReason::Type,
            "metadata.labels[kubernetes.io/service-name]",
        ),
        ("addressType: IP", SkipReason::Word, "addressType"),
        ("addressType: null", SkipReason::Word, "addressType"),
        ("addressType: IPv6", SkipReason::Address, "endpoints[0].addresses[0]"),
        ("endpoints: {}", SkipReason::Type, "endpoints"),
        ("endpoints: [{addresses: null}]", SkipReason::List, "endpoints[0].addresses"),
        ("endpoints: [{addresses: []}]", SkipReason::List, "endpoints[0].addresses"),
        ("endpoints: [{}]", SkipReason::List, "endpoints[0].addresses"),
        ("endpoints: [{addresses: [10.1.0.5, x]}]", SkipReason::Address, "endpoints[0].addresses[1]"),
        ("endpoints: [{addresses: ['fd00::5']}]", SkipReason::Address, "endpoints[0].addresses[0]"),
        ("endpoints: [{addresses: [127.0.0.1]}]", SkipReason::Address, "endpoints[0].addresses[0]"),
        ("endpoints: [{addresses: [10.1.0.5], hostname: A_B}]", SkipReason::Name, "endpoints[0].hostname"),
        (
            "endpoints: [{addresses: [10.1.0.5], conditions: {ready: 'yes'}}]",
            SkipReason::Type,
            "endpoints[0].conditions.ready",
        ),
        ("ports: [{name: a, port: 70000}]", SkipReason::Port, "ports[0].port"),
        ("ports: [{name: a, protocol: QUIC, port: 1}]", SkipReason::Word, "ports[0].protocol"),
        ("ports: [{name: a, port: 1}, {name: a, port: 2}]", SkipReason::Port, "ports[1].name"),
    ];
    for &(patch, reason, path) in cases {
        match convert_slice(patch, &cluster(ExportRule::All, &[])) {
            Converted::Malformed { key: Some(_), problem } => {
                assert_eq!((problem.reason(), problem.path()), (reason, Some(path)), "{patch}: {problem}");
            }
            other => panic!("{patch}: {other:?}"),
        }
    }
}

#[test]
fn session_affinity_makes_a_service_sticky() {
    for (affinity, sticky) in [("ClientIP", true), ("None", false), ("null", false), ("clientip", false)] {
        let patch = format!("spec: {{sessionAffinity: {affinity}}}");
        match convert_service(&patch, &cluster(ExportRule::All, &[])) {
            Converted::Object { object: Object::Service(service), .. } => {
                assert_eq!(service.sticky, sticky, "{affinity}")
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn published_loads_are_validated() {
    let report = |text: &str, cluster: &ClusterConfig| {
        let raw = serde_saphyr::from_str::<Value>(text).unwrap().to_string();
        let is_of_service = text.contains("namespace");
        match raw::from_json::<raw::RawLoad>(raw.as_bytes()) {
            Ok(raw) if is_of_service => service_load(raw, cluster),
            Ok(raw) => cluster_load(raw, cluster),
            Err(error) => undecodable(*error, cluster),
        }
    };
    let all = cluster(ExportRule::All, &[]);
    let good: &[(&str, u16, u64)] = &[
        ("{load: 0.75}", 7_500, 60),
        ("{load: 1, validForSeconds: 5}", 10_000, 5),
        ("{load: '0.5', validForSeconds: 3600, measuredAt: '2026-01-01T00:00:00Z'}", 5_000, 3_600),
        ("{load: 0, extra: {}}", 0, 60),
    ];
    let mut fingerprints = BTreeSet::new();
    for (spec, load, seconds) in good {
        for meta in ["{name: web, namespace: shop}", "{name: cluster}"] {
            let text = format!("metadata: {meta}\nspec: {spec}");
            let Converted::Object { object: Object::Load(got), omitted } = report(&text, &all) else {
                panic!("{text}")
            };
            assert_eq!(omitted, [], "{text}");
            assert_eq!(got.load.map(Load::ten_thousandths), Some(*load), "{text}");
            assert_eq!(got.valid_for, Duration::from_secs(*seconds), "{text}");
            assert_eq!(got.service.map(|key| key.to_string()), meta.contains("web").then(|| "shop/web".to_owned()));
            fingerprints.insert(got.fingerprint);
        }
    }
    assert_eq!(fingerprints.len(), good.len(), "different specs have different fingerprints");
    // An invalid load counts as unknown.
    let bad = [
        ("{load: 7}", "spec.load: \"7\" is not a number from 0 to 1"),
        ("{load: NaN}", "spec.load: \"NaN\" is not a number"),
        ("{load: -0.1}", "spec.load: \"-0.1\" is not a number"),
        ("{}", "spec.load: \"null\" is not"),
        ("{load: 0.9, validForSeconds: 0}", "spec.validForSeconds: \"0\" is not a whole number of seconds from 5"),
        ("{load: 0.9, validForSeconds: 3601}", "spec.validForSeconds: \"3601\" is not"),
    ];
    for (spec, message) in bad {
        let text = format!("metadata: {{name: web, namespace: shop}}\nspec: {spec}");
        let Converted::Object { object: Object::Load(got), omitted } = report(&text, &all) else { panic!("{text}") };
        assert_eq!(got.load, None, "{text}");
        assert!(omitted.iter().all(|problem| problem.reason() == SkipReason::Load), "{omitted:?}");
        assert!(omitted[0].to_string().starts_with(message), "{omitted:?}");
    }
    let malformed = [
        ("metadata: {name: web, namespace: shop}\nspec: {load: [1]}", SkipReason::Type),
        ("metadata: {name: web.x, namespace: shop}\nspec: {load: 1}", SkipReason::Name),
        ("metadata: {name: other}\nspec: {load: 1}", SkipReason::Name),
    ];
    for (text, reason) in malformed {
        let Converted::Malformed { key: Some(_), problem } = report(text, &all) else { panic!("{text}") };
        assert_eq!(problem.reason(), reason, "{text}: {problem}");
    }
    let other_namespace =
        report("metadata: {name: web, namespace: shop}\nspec: {load: 1}", &cluster(ExportRule::All, &["other"]));
    assert!(matches!(other_namespace, Converted::NotExported(..)));
    let being_deleted = report("metadata: {name: cluster, deletionTimestamp: now}\nspec: {load: 1}", &all);
    assert!(matches!(being_deleted, Converted::NotExported(..)));
}

/// A load balancer for every node has more addresses than the limit as soon as there are 101 nodes.
#[test]
fn long_lists_are_used_up_to_their_limits() {
    let list = |count: usize, entry: &dyn Fn(usize) -> Value| Value::Array((0..count).map(entry).collect());
    let text = |i: usize| format!("198.51.{}.{}", i / 250, i % 250 + 1);
    let named = |i: usize| json!({"name": format!("p{i}"), "port": 80});
    let all = cluster(ExportRule::All, &[]);
    // Returns the length of the converted list and the problems.
    let convert = |path: &str, count: usize| -> (usize, Vec<ObjectProblem>) {
        let patch = match path {
            "status.loadBalancer.ingress" => {
                json!({"status": {"loadBalancer": {"ingress": list(count, &|i| json!({"ip": text(i)}))}}})
            }
            "host names" => {
                let entry = |i| json!({"hostname": format!("n{i}.example")});
                json!({"status": {"loadBalancer": {"ingress": list(count, &entry)}}})
            }
            "metadata.annotations[signpost.dev/address]" => {
                let addresses = (0..count).map(text).collect::<Vec<_>>().join(",");
                json!({"metadata": {"annotations": {"signpost.dev/address": addresses}}})
            }
            "spec.clusterIPs" => json!({"spec": {"clusterIPs": list(count, &|i| json!(text(i)))}}),
            "spec.ports" => json!({"spec": {"ports": list(count, &named)}}),
            "ports" => json!({"ports": list(count, &named)}),
            "endpoints" => json!({"endpoints": list(count, &|i| json!({"addresses": [text(i)]}))}),
            "endpoints[].addresses" => {
                let endpoint = json!({"addresses": list(count, &|i| json!(text(i)))});
                json!({"endpoints": [endpoint, endpoint]})
            }
            _ => panic!("{path}"),
        };
        let converted = match path {
            "ports" | "endpoints" | "endpoints[].addresses" => convert_slice(&patch.to_string(), &all),
            _ => convert_service(&patch.to_string(), &all),
        };
        let Converted::Object { object, omitted } = converted else { panic!("{path}: {converted:?}") };
        let length = match (path, object) {
            ("spec.ports", Object::Service(service)) => service.ports.len(),
            ("host names", Object::Service(service)) => service.hostnames.len(),
            ("spec.clusterIPs", Object::Service(service)) => match service.cluster_address {
                ClusterAddress::Virtual(addresses) => addresses.len(),
                ClusterAddress::Headless => panic!("the Service has clusterIPs"),
            },
            (_, Object::Service(service)) => {
                assert_eq!(service.ingress[0], text(0).parse::<IpAddr>().unwrap(), "the first addresses are used");
                service.ingress.len()
            }
            ("ports", Object::Slice(slice)) => slice.ports.len(),
            ("endpoints", Object::Slice(slice)) => slice.endpoints.len(),
            (_, Object::Slice(slice)) => slice.endpoints[0].addresses.len(),
            (_, other) => panic!("{other:?}"),
        };
        (length, omitted)
    };
    for (path, limit, unit) in [
        ("status.loadBalancer.ingress", MAX_INGRESS, "entries"),
        ("host names", MAX_HOSTNAMES, "host names"),
        ("metadata.annotations[signpost.dev/address]", MAX_INGRESS, "addresses"),
        ("spec.clusterIPs", MAX_CLUSTER_IPS, "addresses"),
        ("spec.ports", MAX_PORTS, "ports"),
        ("ports", MAX_PORTS, "ports"),
        ("endpoints", MAX_ENDPOINTS, "endpoints"),
        ("endpoints[].addresses", MAX_ADDRESSES, "addresses"),
    ] {
        assert_eq!(convert(path, limit), (limit, vec![]), "{path}");
        let (length, omitted) = convert(path, limit + 1);
        assert_eq!(length, limit, "{path}");
        let [problem] = &omitted[..] else { panic!("{path}: {omitted:?}") };
        let path = if path == "host names" { "status.loadBalancer.ingress" } else { path };
        assert_eq!((problem.reason(), problem.path()), (SkipReason::Limit, Some(path)));
        let message = format!("{path}: has more than {limit} {unit}; the first {limit} are used");
        assert_eq!(problem.to_string(), message);
        // The length is not in the problem, so that its change is not logged again.
        assert_eq!(convert(if unit == "host names" { unit } else { path }, limit + 9).1, omitted);
    }
}

#[test]
fn a_type_error_names_the_object_and_a_syntax_error_does_not() {
    let error = raw::from_json::<raw::RawService>(br#"{"metadata": {"name": "web", "#).unwrap_err();
    assert_eq!((error.key, error.problem.reason()), (None, SkipReason::Syntax));
    let error = raw::from_json::<raw::RawService>(
        br#"{"spec": [[5]], "metadata": {"x": {"name": 1}, "name": "web", "namespace": "shop"}}"#,
    );
    let error = error.unwrap_err();
    assert_eq!((error.key, error.problem.reason()), (Some(key("web")), SkipReason::Type));
}
