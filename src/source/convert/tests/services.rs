//! Tests of the conversion of Services.

use signpost_core::model::{Category, Reason};

use super::*;

#[test]
fn a_service_is_converted_completely() {
    let (service, omitted) = good_service("{}", &cluster(ExportRule::LoadBalancer, &[]));
    assert_eq!(omitted, []);
    assert_eq!(
        service,
        Service {
            exposure: Exposure::LoadBalancer,
            cluster_address: ClusterAddress::Virtual(addresses(&["10.0.0.1", "fd00::1"])),
            ingress: addresses(&["198.51.100.7", "2001:db8::7"]),
            ports: vec![port("http", Protocol::Tcp, 80), port("dns", Protocol::Udp, 53)],
            ..Service::example(ServiceKey {
                namespace: Label::parse("shop").unwrap(),
                name: Label::parse("web").unwrap()
            })
        }
    );
}

#[test]
fn the_annotations_of_the_federation_cause_no_note() {
    for (name, notes) in [
        ("source-uid", 0),
        ("source-revision", 0),
        ("template-hash", 0),
        ("adopted", 0),
        ("released-by", 0),
        ("start-empty", 0),
        ("source", 1),
    ] {
        let patch = format!("metadata: {{annotations: {{signpost.dev/{name}: a}}}}");
        assert_eq!(good_service(&patch, &cluster(ExportRule::All, &[])).1.len(), notes, "{name}");
    }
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
        let converted = convert_value(ObjectKind::Service, &value, &all);
        let Converted::Object { object: Object::Service(service), .. } = converted else { panic!("{converted:?}") };
        assert_eq!(service.has_selector, has, "{selector}");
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
    let reasons: Vec<Category> = omitted.iter().map(Reason::category).collect();
    assert_eq!(reasons, [Category::IngressAddress; 8]);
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
        assert_eq!(omitted.iter().map(Reason::category).collect::<Vec<_>>(), [Category::IngressHostname], "{bad}");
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
        "signpost.dev/weight: '0', signpost.dev/ttl: '86400', \
         signpost.dev/address: '203.0.113.5, 2001:db8::5,203.0.113.5', signpost.dev/export: 'true', other.dev/weight: x",
    );
    assert_eq!(service.overrides, AnnotationOverrides { weight: Some(0), ttl: Some(86_400), ..Default::default() });
    assert_eq!(service.ingress, addresses(&["203.0.113.5", "2001:db8::5"]));
    assert_eq!(omitted, []);
    let (service, omitted) = annotated("signpost.dev/probe: 'http path=/healthz port=http interval=10s'");
    let probe = service.probe.map(|probe| probe.to_string());
    assert_eq!(probe.as_deref(), Some("http path=/healthz status=200-299 port=80 interval=10000ms"));
    assert_eq!(omitted, []);

    let without_annotations = annotated("").0;
    for (name, values) in [
        ("priority", &["10", "-1", "", "standby"][..]),
        ("weight", &["101", "65536", "-1", "1.5", "", "heavy", "0x10", "1e3"][..]),
        ("ttl", &["4", "86401", "2d", "-5", "NaN"]),
        ("load", &["0.5"]),
        (
            "address",
            &[
                "",
                ",",
                "https://a.example",
                "a.example:443",
                "*.example.com",
                "1.2.3",
                "1.2.3.4 1.2.3.5",
                "a.example, ::1",
                "127.0.0.1",
                "0.0.0.0",
                "fe80::1",
                "224.0.0.1",
            ],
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
            assert_eq!(problem.category(), Category::Annotation);
            assert_eq!(problem.path(), Some(&*format!("metadata.annotations[signpost.dev/{name}]")));
        }
    }
    let patch = "{metadata: {annotations: {signpost.dev/probe: tcp}}, spec: {type: ClusterIP}}";
    let (_, omitted) = good_service(patch, &cluster(ExportRule::All, &[]));
    assert_eq!(omitted.iter().map(Reason::category).collect::<Vec<_>>(), [Category::Annotation]);
}

#[test]
fn the_annotation_address_names_a_load_balancer() {
    let patch = |spec: &str, address: &str| {
        let annotations = format!("signpost.dev/address: '{address}', signpost.dev/probe: tcp");
        format!("{{metadata: {{annotations: {{{annotations}}}}}, spec: {{{spec}}}}}")
    };
    let annotated = |spec, address: &str| good_service(&patch(spec, address), &cluster(ExportRule::All, &[]));
    for spec in ["type: LoadBalancer", "type: ClusterIP", "type: NodePort"] {
        let (service, omitted) = annotated(spec, "LB.example.com., 203.0.113.5, lb.example.com,");
        assert_eq!(omitted, [], "{spec}");
        assert_eq!((service.exposure, service.probe.is_some()), (Exposure::LoadBalancer, true), "{spec}");
        assert_eq!((service.ingress, service.hostnames), (addresses(&["203.0.113.5"]), vec!["lb.example.com".into()]));
        // Only an address in the status of a LoadBalancer Service can identify the Service of a gateway.
        assert_eq!(service.replaced_status.unwrap().is_empty(), spec != "type: LoadBalancer", "{spec}");
    }
    assert!(annotated("type: ClusterIP", "internal-a-1.eu-west-1.elb.amazonaws.com").0.is_internal);
    let many: Vec<String> = (0..20).map(|n| format!("n{n}.example")).collect();
    let (service, omitted) = annotated("type: ClusterIP", &many.join(","));
    assert_eq!((service.hostnames.len(), omitted.len()), (MAX_HOSTNAMES, 1));
    // The annotation does not export a Service.
    let converted = convert_service(&patch("type: ClusterIP", "203.0.113.5"), &cluster(ExportRule::LoadBalancer, &[]));
    assert!(matches!(converted, Converted::NotExported(_, Reason::NotALoadBalancer)), "{converted:?}");
}

#[test]
fn malformed_services_are_rejected_with_the_path() {
    let cases: &[(&str, Category, &str)] = &[
        ("metadata: {name: Web}", Category::Name, "metadata.name"),
        ("metadata: {name: a.b}", Category::Name, "metadata.name"),
        ("metadata: {name: ''}", Category::Name, "metadata.name"),
        ("metadata: {name: 5}", Category::Type, "metadata.name"),
        ("metadata: {namespace: a_b}", Category::Name, "metadata.namespace"),
        (
            "metadata: {annotations: {signpost.dev/export: true}}",
            Category::Type,
            "metadata.annotations[signpost.dev/export]",
        ),
        ("metadata: 5", Category::Type, "metadata"),
        ("spec: {type: Loadbalancer}", Category::Word, "spec.type"),
        ("spec: {ports: null}", Category::List, "spec.ports"),
        ("spec: {ports: 80}", Category::Type, "spec.ports"),
        ("spec: {ports: [null]}", Category::Type, "spec.ports[0]"),
        ("spec: {ports: [{port: 0}]}", Category::Port, "spec.ports[0].port"),
        ("spec: {ports: [{name: a}]}", Category::Port, "spec.ports[0].port"),
        ("spec: {ports: [{port: 70000}]}", Category::Port, "spec.ports[0].port"),
        ("spec: {ports: [{port: -1}]}", Category::Port, "spec.ports[0].port"),
        ("spec: {ports: [{port: 80.5}]}", Category::Type, "spec.ports[0].port"),
        ("spec: {ports: [{port: http}]}", Category::Type, "spec.ports[0].port"),
        ("spec: {ports: [{name: a, port: 1}, {port: 2}]}", Category::Port, "spec.ports[1].name"),
        ("spec: {ports: [{name: a, port: 1}, {name: a, port: 2}]}", Category::Port, "spec.ports[1].name"),
        ("spec: {ports: [{name: A, port: 1}]}", Category::Name, "spec.ports[0].name"),
        ("spec: {ports: [{protocol: tcp, port: 1}]}", Category::Word, "spec.ports[0].protocol"),
        ("spec: {clusterIPs: [10.0.0.256]}", Category::Address, "spec.clusterIPs[0]"),
        ("spec: {clusterIPs: null, clusterIP: rubbish}", Category::Address, "spec.clusterIP"),
        ("spec: {clusterIPs: [10.0.0.1, 127.0.0.1]}", Category::Address, "spec.clusterIPs[1]"),
        ("spec: {selector: 5}", Category::Type, "spec.selector"),
        (
            "status: {loadBalancer: {ingress: [{ip: 999.1.1.1}]}}",
            Category::Address,
            "status.loadBalancer.ingress[0].ip",
        ),
        (
            "status: {loadBalancer: {ingress: [{ip: 'fe80::1%eth0'}]}}",
            Category::Address,
            "status.loadBalancer.ingress[0].ip",
        ),
        ("status: {loadBalancer: {ingress: 198.51.100.7}}", Category::Type, "status.loadBalancer.ingress"),
    ];
    for &(patch, reason, path) in cases {
        match convert_service(patch, &cluster(ExportRule::All, &[])) {
            Converted::Malformed { key: k, problem } => {
                assert_eq!((problem.category(), problem.path()), (reason, Some(path)), "{patch}: {problem}");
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
