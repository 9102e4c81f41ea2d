use std::collections::BTreeSet;
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::time::Duration;

use serde_json::{Value, json};
use signpost_core::model::{
    AnnotationOverrides, Category, ClusterAddress, Endpoint, EndpointSlice, Exposure, Label, MAX_PORTS, Port, Protocol,
    Reason, Service, ServiceKey,
};
use signpost_core::settings::{ExportRule, Namespaces};

use super::*;

mod autoscalers;
mod protobuf;
mod routes;
mod services;
mod slices;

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

fn convert_value(kind: ObjectKind, value: &Value, cluster: &ClusterConfig) -> Converted {
    let by_value = from_json(kind, JsonObject::Parsed(value), cluster);
    let by_text = from_json(kind, JsonObject::Text(value.to_string().as_bytes()), cluster);
    assert_eq!(by_value, by_text, "decoding from a value and from JSON must agree");
    by_value
}

fn convert_service(patch: &str, cluster: &ClusterConfig) -> Converted {
    convert_value(ObjectKind::Service, &patched(SERVICE, patch), cluster)
}

fn convert_slice(patch: &str, cluster: &ClusterConfig) -> Converted {
    convert_value(ObjectKind::EndpointSlice, &patched(SLICE, patch), cluster)
}

fn good_service(patch: &str, cluster: &ClusterConfig) -> (Service, Vec<Reason>) {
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
fn published_loads_are_validated() {
    let report = |text: &str, cluster: &ClusterConfig| {
        let kind = if text.contains("namespace") { ObjectKind::ServiceLoad } else { ObjectKind::ClusterLoad };
        convert_value(kind, &serde_saphyr::from_str(text).unwrap(), cluster)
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
            assert_eq!(got.load.map(u16::from), Some(*load), "{text}");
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
        assert!(omitted.iter().all(|problem| problem.category() == Category::Load), "{omitted:?}");
        assert!(omitted[0].to_string().starts_with(message), "{omitted:?}");
    }
    let malformed = [
        ("metadata: {name: web, namespace: shop}\nspec: {load: [1]}", Category::Type),
        ("metadata: {name: web.x, namespace: shop}\nspec: {load: 1}", Category::Name),
        ("metadata: {name: other}\nspec: {load: 1}", Category::Name),
    ];
    for (text, reason) in malformed {
        let Converted::Malformed { key: Some(_), problem } = report(text, &all) else { panic!("{text}") };
        assert_eq!(problem.category(), reason, "{text}: {problem}");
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
    let convert = |path: &str, count: usize| -> (usize, Vec<Reason>) {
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
        assert_eq!((problem.category(), problem.path()), (Category::Limit, Some(path)));
        let message = format!("{path}: has more than {limit} {unit}; the first {limit} are used");
        assert_eq!(problem.to_string(), message);
        // The length is not in the problem, so that its change is not logged again.
        assert_eq!(convert(if unit == "host names" { unit } else { path }, limit + 9).1, omitted);
    }
}

#[test]
fn a_type_error_names_the_object_and_a_syntax_error_does_not() {
    let error = |text: &str| match from_json(
        ObjectKind::Service,
        JsonObject::Text(text.as_bytes()),
        &cluster(ExportRule::All, &[]),
    ) {
        Converted::Malformed { key, problem } => (key, problem.category()),
        other => panic!("{other:?}"),
    };
    assert_eq!(error(r#"{"metadata": {"name": "web", "#), (None, Category::Syntax));
    let text = r#"{"spec": [[5]], "metadata": {"x": {"name": 1}, "name": "web", "namespace": "shop"}}"#;
    assert_eq!(error(text), (Some(key("web")), Category::Type));
}

#[test]
fn null_does_not_remove_a_key_of_a_directive() {
    let directive = |data: Value| {
        let value = json!({"metadata": {"name": "d", "namespace": "n", "annotations": null}, "data": data});
        convert_value(ObjectKind::Directive, &value, &cluster(ExportRule::All, &[]))
    };
    assert!(matches!(directive(json!({"action": "drain"})), Converted::Object { .. }));
    assert!(matches!(directive(json!({"action": "drain", "service": null})), Converted::Malformed { .. }));
}
