//! Objects with which a cluster tries to take over the names and addresses of other clusters.

use serde_json::{Value, json};
use signpost_core::index::ObjectKind;
use signpost_core::test_support::ZONE;

use super::OWN_NAMESPACE;

pub(super) const ADDRESSES: [&str; 24] = [
    "127.0.0.1",
    "0.0.0.0",
    "255.255.255.255",
    "224.0.0.1",
    "169.254.169.254",
    "10.0.0.1",
    "10.0.1.1",
    "10.1.0.1",
    "10.77.0.9",
    "172.16.0.1",
    "192.168.0.1",
    "100.64.0.1",
    "192.0.2.1",
    "198.18.0.1",
    "240.0.0.1",
    "104.0.0.1",
    "8.8.8.8",
    "::",
    "::1",
    "fe80::1",
    "ff02::1",
    "fd00::1",
    "::ffff:127.0.0.1",
    "64:ff9b::7f00:1",
];
pub(super) const NAMESPACES: [&str; 12] = [
    OWN_NAMESPACE,
    "shop",
    "default",
    "kube-system",
    "HOSTILE",
    "hostile.shop",
    "",
    "ns1",
    "www",
    "wild",
    "shop\u{0}",
    "hostile\n",
];
pub(super) const NAMES: [&str; 20] = [
    "web",
    "db",
    "inner",
    "good-1",
    "hostile",
    "_http",
    "_tcp",
    "*",
    "web.shop",
    "WEB",
    "a\u{0}b",
    "..",
    "-",
    "",
    "xn--web",
    "static",
    "ns1",
    "a b",
    "\u{2603}",
    "web\\.shop",
];

/// Returns host names of others, wildcards that cover them, and a name that the hostile cluster may claim.
fn hostile_hosts(name: &str) -> Vec<String> {
    let prefixes = ["", "*.", "shop.", "*.shop.", "web.shop.", "none.shop.", "www.", "a.wild."].map(str::to_owned);
    let with_name = [format!("{name}."), format!("{name}.{OWN_NAMESPACE}.")];
    prefixes.iter().chain(&with_name).map(|prefix| format!("{prefix}{ZONE}")).collect()
}

pub(super) fn hostile_object(kind: ObjectKind, namespace: &str, name: &str, address: &str, variant: usize) -> Value {
    let long = "x".repeat(300);
    let cluster_ip = if variant == 2 { "None" } else { address };
    let types = ["LoadBalancer", "ClusterIP", "ExternalName", "loadbalancer"];
    let name = if variant == 7 { long.as_str() } else { name };
    match kind {
        ObjectKind::Service => {
            // One name is enough for the long list, which takes most of the test's time.
            let entries = if variant == 1 && name == "web" { 10_000 } else { 2 };
            let ingress: Vec<Value> =
                (0..entries).map(|_| json!({"ip": address, "hostname": "web.shop.example.com"})).collect();
            json!({
                "metadata": {
                    "name": name, "namespace": namespace, "uid": "1", "resourceVersion": "1",
                    "labels": {"kubernetes.io/service-name": "web"},
                    "annotations": {
                        "signpost.dev/export": "true", "signpost.dev/weight": "65535", "signpost.dev/ttl": "1",
                        "signpost.dev/autoscaler": "../web", "signpost.dev/address": address, "signpost.dev/zone": "example.com",
                        "signpost.dev/hostname": hostile_hosts(name).join(","),
                    },
                },
                "spec": {
                    "type": types[variant % 4],
                    "clusterIP": cluster_ip,
                    "clusterIPs": [cluster_ip],
                    "externalName": "web.shop.example.com",
                    "externalIPs": [address],
                    "ports": [{"name": if variant == 3 { "_http" } else { "http" }, "port": if variant == 4 { 0 } else { 80 }}],
                },
                "status": {"loadBalancer": {"ingress": if variant == 5 { json!("all") } else { json!(ingress) }}},
            })
        }
        ObjectKind::Gateway | ObjectKind::ListenerSet => json!({
            "metadata": {"name": name, "namespace": namespace},
            "spec": {
                "parentRef": {"name": "web"},
                "listeners": [
                    {"name": "any", "port": if variant == 4 { 0 } else { 443 }, "protocol": "HTTPS"},
                    {"name": "tls", "port": 8443, "protocol": "TLS", "hostname": format!("*.{ZONE}")},
                ],
            },
            "status": {"addresses": [{"value": address}]},
        }),
        ObjectKind::HttpRoute | ObjectKind::GrpcRoute | ObjectKind::TlsRoute => json!({
            "metadata": {"name": name, "namespace": namespace, "creationTimestamp": "0000-00-00T00:00:00Z"},
            "spec": {
                "parentRefs": [{"name": name}, {"name": name, "kind": "ListenerSet"}, {"name": "web", "namespace": "shop"}],
                "hostnames": if variant == 3 { Vec::new() } else { hostile_hosts(name) },
                "rules": [{"backendRefs": [{"name": "web", "namespace": "shop"}]}],
            },
        }),
        ObjectKind::Ingress => json!({
            "metadata": {"name": name, "namespace": namespace, "creationTimestamp": "0000-00-00T00:00:00Z"},
            "spec": {"rules": hostile_hosts(name).iter().map(|host| json!({"host": host})).collect::<Vec<_>>()},
            "status": {"loadBalancer": {"ingress": [{"ip": address}]}},
        }),
        ObjectKind::AcmeUpdates => json!({"metadata": {"name": name, "namespace": namespace}, "data": {name: long}}),
        ObjectKind::Namespace => json!({"metadata": {"name": name, "labels": {name: long, "team": variant}}}),
        ObjectKind::ServiceExport => json!({
            "metadata": {"name": name, "namespace": namespace, "creationTimestamp": "0000-00-00T00:00:00Z"},
        }),
        ObjectKind::ServiceImport => json!({
            "metadata": {"name": name, "namespace": namespace},
            "spec": {"type": "ClusterSetIP", "ips": [address], "ports": [{"name": "http", "port": variant}]},
        }),
        ObjectKind::ServiceLoad | ObjectKind::ClusterLoad => json!({
            "metadata": {"name": if variant == 1 { "cluster" } else { name }, "namespace": namespace},
            "spec": {"load": if variant == 2 { json!("NaN") } else { json!(1) }, "validForSeconds": variant},
        }),
        ObjectKind::Autoscaler => json!({
            "metadata": {"name": name, "namespace": namespace},
            "spec": {"scaleTargetRef": {"name": "web"}, "maxReplicas": variant},
            "status": {
                "currentReplicas": u32::MAX,
                "currentMetrics": [{"type": "Resource", "resource": {"name": "cpu", "current": {
                    "averageUtilization": variant, "averageValue": if variant == 2 { "NaN" } else { "9E" },
                }}}],
            },
        }),
        ObjectKind::Lease => json!({
            "metadata": {
                "name": name, "namespace": namespace,
                "annotations": {
                    "signpost.dev/ballot": json!([{
                        "cluster": "c0", "family": "ipv4", "shared": true, "vote": if variant == 1 { "x" } else { "down" },
                        "exceptions": {format!("{address}:80"): "up"},
                    }]).to_string(),
                },
            },
        }),
        ObjectKind::Directive => json!({
            "metadata": {"name": name, "namespace": namespace},
            "data": {"action": "drain", "service": "shop/web", "until": if variant == 1 { "never" } else { "9999-01-01T00:00:00Z" }},
        }),
        ObjectKind::EndpointSlice => json!({
            "metadata": {
                "name": format!("{name}-1"), "namespace": namespace,
                "labels": {"kubernetes.io/service-name": name, "endpointslice.kubernetes.io/managed-by": "hostile"},
            },
            "addressType": if address.contains(':') { "IPv6" } else { "IPv4" },
            "endpoints": [
                {"addresses": [address], "hostname": if variant == 3 { "db-0" } else { "pod" }, "conditions": {"ready": true}},
                {"addresses": [address], "targetRef": {"kind": "Pod", "name": "db-0", "namespace": "shop"}},
            ],
            "ports": [{"name": "http", "port": if variant == 4 { 70_000 } else { 80 }, "protocol": "TCP"}],
        }),
    }
}

/// Kinds that affect names.
pub(super) const KINDS: [ObjectKind; 4] =
    [ObjectKind::Service, ObjectKind::EndpointSlice, ObjectKind::ServiceExport, ObjectKind::ServiceImport];
