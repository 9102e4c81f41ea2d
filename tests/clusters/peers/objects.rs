//! Objects in the namespace `shop` of the three clusters. Each optional CRD is only in one, because installations are slow.

use serde_json::{Value, json};
use signpost_testkit::application::manifests;
use signpost_testkit::cluster::{Cluster, testbed_directory};
use signpost_testkit::gateway::{GATEWAY, add_route, gateway_status, public_gateway, set_status};
use signpost_testkit::repository;
use signpost_testkit::voting::{WEB_PORT, address, service};

use super::site::{FRAGILE_OCTET, GATEWAY_OCTET, HIDDEN_OCTET, WEB_OCTET};
use crate::publish::install_crd;

/// Host name with an HTTP probe. It leads to the Service `app`.
pub const PROBED_HOST: &str = "shop.example.com";
/// Host name of the same application that has only the default TCP probe.
pub const PLAIN_HOST: &str = "plain.example.com";

/// Creates the objects of the cluster `n`, which counts from 1.
pub fn create(cluster: &Cluster, n: usize) {
    // Two Services have their own load balancers in the second cluster, so that they can fail alone.
    let separate = |octet| if n == 2 { octet } else { WEB_OCTET };
    let services = [
        ("web", WEB_OCTET),
        ("standby", WEB_OCTET),
        ("fragile", separate(FRAGILE_OCTET)),
        ("hidden", separate(HIDDEN_OCTET)),
    ];
    let slices = ["web", "standby", "fragile", "hidden", "app"].map(|name| slice(name, n, true));
    let app = object("v1", "Service", "app", json!({"ports": [{"name": "http", "port": WEB_PORT}]}));
    let balanced = services.map(|(name, _)| service("shop", name, WEB_PORT)).concat();
    cluster.apply(&(balanced + &manifests(slices.into_iter().chain([app]))));
    services.iter().for_each(|(name, octet)| cluster.set_ingress("shop", name, &[&address(n, *octet)]));
    // On a loaded machine, a failed probe would start the wait of `returnAfter`.
    annotate(cluster, "service/standby", "probe=none");
    create_hosts(cluster, n);
    match n {
        1 => permit_publishing(cluster),
        2 => {
            cluster.apply(include_str!("../../../config/crds/serviceloads.yaml"));
            cluster.wait_for_watch_cache("signpost.dev/v1alpha1/serviceloads");
        }
        _ => {
            cluster.kubectl(&["create", &format!("--filename={}", testbed_directory().join("mcs-crds").display())]);
            cluster.wait_for_watch_cache("multicluster.x-k8s.io/v1beta1/serviceexports");
        }
    }
}

/// Creates HTTPRoutes in the second cluster, and Ingresses in the others.
fn create_hosts(cluster: &Cluster, n: usize) {
    let hosts = [PROBED_HOST, PLAIN_HOST];
    let gateway = address(n, GATEWAY_OCTET);
    let kind = if n == 2 {
        cluster.install_gateway_crds();
        cluster.apply(GATEWAY);
        set_status(cluster, "gateways", "gateway/public", &gateway_status(&gateway));
        hosts.into_iter().for_each(|host| add_route(cluster, "HTTPRoute", host, &public_gateway(), &[host], "app"));
        "httproute"
    } else {
        for host in hosts {
            cluster.kubectl(&["-n", "shop", "create", "ingress", host, &format!("--rule={host}/*=app:http")]);
            let status = json!({"loadBalancer": {"ingress": [{"ip": gateway}]}});
            set_status(cluster, "shop", &format!("ingress/{host}"), &status);
        }
        "ingress"
    };
    annotate(cluster, &format!("{kind}/{PROBED_HOST}"), "probe=http port=80");
}

fn permit_publishing(cluster: &Cluster) {
    install_crd(cluster);
    cluster.kubectl(&["apply", "-k", &repository().join("config/rbac/publish").display().to_string()]);
    cluster.kubectl(&["-n", "signpost", "create", "rolebinding", "publish", "--role=signpost-publish", "--user=voter"]);
}

pub fn object(version: &str, kind: &str, name: &str, spec: Value) -> Value {
    let mut object = json!({"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": "shop"}});
    object["spec"] = spec;
    object
}

/// Returns the EndpointSlice of a Service with one pod in the cluster `n`.
pub fn slice(service: &str, n: usize, is_ready: bool) -> Value {
    json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"name": format!("{service}-1"), "namespace": "shop", "labels": {"kubernetes.io/service-name": service}},
        "addressType": "IPv4",
        "endpoints": [{"addresses": [format!("10.244.{n}.5")], "conditions": {"ready": is_ready}}],
        "ports": [{"name": "http", "port": WEB_PORT}],
    })
}

/// Sets (`KEY=VALUE`) or removes (`KEY-`) an annotation with the prefix `signpost.dev/`.
pub fn annotate(cluster: &Cluster, object: &str, change: &str) {
    cluster.kubectl(&["-n", "shop", "annotate", object, &format!("signpost.dev/{change}")]);
}
