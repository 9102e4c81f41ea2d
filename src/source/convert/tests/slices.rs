//! Tests of the conversion of EndpointSlices.

use signpost_core::model::{Category, Reason};

use super::*;
use crate::source::convert::slices::IMPORT_CONTROLLERS;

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
                terminating: false,
            }],
            ports: vec![port("http", Protocol::Tcp, 8080)],
            has_all_ports: false,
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
    assert_eq!(other_namespace, Converted::NotExported(key("web-x7k2p"), Reason::OtherNamespace));
    let deleted = convert_slice("metadata: {deletionTimestamp: x}", &cluster(ExportRule::All, &[]));
    assert_eq!(deleted, Converted::NotExported(key("web-x7k2p"), Reason::BeingDeleted));
}

#[test]
fn malformed_slices_are_rejected_with_the_path() {
    let cases: &[(&str, Category, &str)] = &[
        ("metadata: {name: 'a b'}", Category::Name, "metadata.name"),
        ("metadata: {name: a..b}", Category::Name, "metadata.name"),
        (
            "metadata: {labels: {kubernetes.io/service-name: A}}",
            Category::Name,
            "metadata.labels[kubernetes.io/service-name]",
        ),
        (
            "metadata: {labels: {kubernetes.io/service-name: 5}}",
            Category::Type,
            "metadata.labels[kubernetes.io/service-name]",
        ),
        ("addressType: IP", Category::Word, "addressType"),
        ("addressType: null", Category::Word, "addressType"),
        ("addressType: IPv6", Category::Address, "endpoints[0].addresses[0]"),
        ("endpoints: {}", Category::Type, "endpoints"),
        ("endpoints: [{addresses: null}]", Category::List, "endpoints[0].addresses"),
        ("endpoints: [{addresses: []}]", Category::List, "endpoints[0].addresses"),
        ("endpoints: [{}]", Category::List, "endpoints[0].addresses"),
        ("endpoints: [{addresses: [10.1.0.5, x]}]", Category::Address, "endpoints[0].addresses[1]"),
        ("endpoints: [{addresses: ['fd00::5']}]", Category::Address, "endpoints[0].addresses[0]"),
        ("endpoints: [{addresses: [127.0.0.1]}]", Category::Address, "endpoints[0].addresses[0]"),
        ("endpoints: [{addresses: [10.1.0.5], hostname: A_B}]", Category::Name, "endpoints[0].hostname"),
        (
            "endpoints: [{addresses: [10.1.0.5], conditions: {ready: 'yes'}}]",
            Category::Type,
            "endpoints[0].conditions.ready",
        ),
        ("ports: [{name: a, port: 70000}]", Category::Port, "ports[0].port"),
        ("ports: [{name: a, protocol: QUIC, port: 1}]", Category::Word, "ports[0].protocol"),
        ("ports: [{name: a, port: 1}, {name: a, port: 2}]", Category::Port, "ports[1].name"),
    ];
    for &(patch, reason, path) in cases {
        match convert_slice(patch, &cluster(ExportRule::All, &[])) {
            Converted::Malformed { key: Some(_), problem } => {
                assert_eq!((problem.category(), problem.path()), (reason, Some(path)), "{patch}: {problem}");
            }
            other => panic!("{patch}: {other:?}"),
        }
    }
}
