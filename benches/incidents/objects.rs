//! Kubernetes objects of the benchmark, as manifests and in API servers.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;

use serde_json::{Value, json};
use signpost_testkit::bulk::{self, Etcd};
use signpost_testkit::cluster::{Cluster, Controllers};

use super::Outcome;

const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";
const CREATED: &str = "2026-01-01T00:00:00Z";
/// Number of manifests. It is the same for any number of names, because each change compares the times of all files.
const FILES: usize = 50;
/// etcd permits 128 operations in a transaction.
const OBJECTS_PER_TRANSACTION: usize = 100;

/// Returns the address of a cluster's gateway. All its load balancers have the same first octet.
pub fn gateway_address(cluster: u8) -> Ipv4Addr {
    bulk::address(104 + cluster, 1)
}

/// Returns a Gateway, a number of routes with one host name each, and their Service.
pub fn host_names(cluster: u8, count: u32) -> impl Iterator<Item = Value> {
    let gateway = json!({
        "apiVersion": GATEWAY_API, "kind": "Gateway", "metadata": metadata("public"),
        "spec": {"gatewayClassName": "example", "listeners": [{"name": "http", "port": 80, "protocol": "HTTP"}]},
        "status": {"addresses": [{"value": gateway_address(cluster)}], "conditions": [condition("Programmed")]},
    });
    let backend =
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata("web"), "spec": {"ports": [{"port": 80}]}});
    let route = |number| {
        let (name, parent) = (bulk::name(number), json!({"name": "public"}));
        let conditions = ["Accepted", "ResolvedRefs"].map(condition);
        json!({
            "apiVersion": GATEWAY_API, "kind": "HTTPRoute", "metadata": metadata(&name),
            "spec": {
                "parentRefs": [parent], "hostnames": [format!("{name}.default.example.com")],
                "rules": [{"backendRefs": [{"name": "web", "port": 80}]}],
            },
            "status": {"parents": [{"parentRef": parent, "controllerName": "example.com/c", "conditions": conditions}]},
        })
    };
    [backend, gateway].into_iter().chain((0..count).map(route))
}

/// Returns a number of Services, each with its own load balancer.
pub fn services(cluster: u8, count: u32) -> impl Iterator<Item = Value> {
    (0..count).map(move |number| {
        json!({
            "apiVersion": "v1", "kind": "Service", "metadata": metadata(&bulk::name(number)),
            "spec": {"type": "LoadBalancer", "clusterIP": bulk::cluster_ip(number), "ports": [{"port": 80}]},
            "status": {"loadBalancer": {"ingress": [{"ip": bulk::address(104 + cluster, number)}]}},
        })
    })
}

fn metadata(name: &str) -> Value {
    json!({"name": name, "namespace": "default", "creationTimestamp": CREATED})
}

fn condition(name: &str) -> Value {
    json!({"type": name, "status": "True", "reason": name, "message": "", "lastTransitionTime": CREATED})
}

pub fn write_manifests(directory: &Path, objects: impl Iterator<Item = Value>) -> Outcome<()> {
    fs::create_dir(directory)?;
    let documents = Vec::from_iter(objects.map(|object| format!("---\n{object}\n")));
    for (number, documents) in documents.chunks(documents.len().div_ceil(FILES)).enumerate() {
        fs::write(directory.join(format!("{number}.yaml")), documents.concat())?;
    }
    Ok(())
}

/// Starts an API server with the objects of [`host_names`]. They are written directly into etcd, which is much faster.
pub fn start_cluster(number: u8, names: u32) -> Outcome<Cluster> {
    let cluster = Cluster::start_with(&format!("c{number}"), Controllers::None);
    let mut objects = host_names(number, names);
    cluster.apply(&objects.next().expect("the Service comes first").to_string());
    let entries = Vec::from_iter(objects.map(|object| {
        let [kind, name] = [&object["kind"], &object["metadata"]["name"]].map(|text| text.as_str().unwrap_or_default());
        let key = format!("/registry/gateway.networking.k8s.io/{}s/default/{name}", kind.to_lowercase());
        (key, object.to_string().into_bytes())
    }));
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let etcd = Etcd::of(&cluster).await?;
        for entries in entries.chunks(OBJECTS_PER_TRANSACTION) {
            etcd.put(entries).await?;
        }
        Outcome::Ok(())
    })?;
    cluster.install_gateway_crds();
    Ok(cluster)
}
