//! Host names as operators see them: `explain`, `check`, `dump`, the status, directives and probes.

mod answer_counts;
mod commands;
mod domain;
mod dump;
mod invalid_input;
mod page;
mod probes;
mod refused_lists;

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use signpost_testkit::dig::{Dig, third_octets};
use signpost_testkit::signpost::{MemberSource, START_TIMEOUT, Setup, Signpost, http_get};
use signpost_testkit::{check_equal, wait_for};

const ZONE_FILE: &str = "\
$TTL 3600
@ SOA ns1 hostmaster 1 3600 600 86400 180
@ NS ns1
@ MX 10 ns1
ns1 A 192.0.2.53
shop CAA 0 issue \"ca.example\"
legacy.apps A 192.0.2.80
";
/// Rules by which `shop` may claim all names, and `blog` may also claim those below `shared`.
const CLAIMS: &str =
    "claims: [{suffix: example.com, namespaces: [shop]}, {suffix: shared.example.com, namespaces: [shop, blog]}]";

/// Files of the zone example.com and of the clusters `cluster-1`, `cluster-2` and so on.
struct HostFiles(tempfile::TempDir);

impl HostFiles {
    fn new() -> HostFiles {
        let directory = tempfile::tempdir().expect("a temporary directory");
        fs::write(directory.path().join("example.com.zone"), ZONE_FILE).expect("the directory is writable");
        HostFiles(directory)
    }

    /// Writes one manifest directory for each list of objects, and returns a configuration with them.
    fn setup(&self, clusters: &[Vec<Value>], zone_keys: &str) -> Setup {
        let source = |(number, objects): (usize, &Vec<Value>)| {
            let directory = self.path(&format!("cluster-{number}"));
            let documents: Vec<String> = objects.iter().map(|object| format!("---\n{object}\n")).collect();
            fs::create_dir(&directory).expect("the directory is writable");
            fs::write(directory.join("all.yaml"), documents.concat()).expect("the directory is writable");
            MemberSource::Manifests(directory)
        };
        self.setup_with((1..).zip(clusters).map(source).collect(), zone_keys)
    }

    /// Returns a configuration with the usual federation zone, and with example.com, which has these further keys.
    fn setup_with(&self, sources: Vec<MemberSource>, zone_keys: &str) -> Setup {
        let file = self.path("example.com.zone");
        let zone = format!("- {{name: example.com, schema: hosts, file: '{}', {zone_keys}}}\n", file.display());
        Setup { zone_settings: zone, ..Setup::new(sources) }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }
}

/// Returns the Gateway `infra/public` of a cluster. The third octet of its address is the cluster's number.
fn gateway(cluster: u8) -> Value {
    json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "Gateway",
        "metadata": {"namespace": "infra", "name": "public"},
        "spec": {"gatewayClassName": "any", "listeners": [listener(443)]},
        "status": {"addresses": [{"type": "IPAddress", "value": format!("104.16.{cluster}.1")}]}
    })
}

fn listener(port: u16) -> Value {
    let allowed = json!({"namespaces": {"from": "All"}});
    json!({"name": format!("https-{port}"), "port": port, "protocol": "HTTPS", "allowedRoutes": allowed})
}

/// Returns an HTTPRoute from `infra/public` to the Service `web` of its namespace.
fn route(namespace: &str, name: &str, host: &str) -> Value {
    json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute",
        "metadata": {"namespace": namespace, "name": name, "creationTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {
            "parentRefs": [{"namespace": "infra", "name": "public"}],
            "hostnames": [host],
            "rules": [{"backendRefs": [{"name": "web", "port": 80}]}]
        }
    })
}

/// Returns the ClusterIP Service `web` and its EndpointSlice.
fn application(namespace: &str, is_ready: bool) -> Vec<Value> {
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"namespace": namespace, "name": "web"},
        "spec": {"type": "ClusterIP", "clusterIP": "10.0.0.1", "selector": {"app": "web"}, "ports": [{"port": 80}]}
    });
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"namespace": namespace, "name": "web-1", "labels": {"kubernetes.io/service-name": "web"}},
        "ports": [{"port": 80}], "endpoints": [{"addresses": ["10.1.0.1"], "conditions": {"ready": is_ready}}]
    });
    vec![service, slice]
}

/// Returns a Gateway, a ready application, and routes for `shop.example.com` and `*.apps.example.com`, in this order.
fn shop(cluster: u8) -> Vec<Value> {
    let routes = vec![route("shop", "web", "shop.example.com"), route("shop", "apps", "*.apps.example.com")];
    [vec![gateway(cluster)], application("shop", true), routes].concat()
}

/// Waits until external clients get the addresses of exactly these clusters.
fn expect_clusters(signpost: &Signpost, name: &str, clusters: &[u8]) {
    let expected: BTreeSet<u8> = clusters.iter().copied().collect();
    wait_for(name, START_TIMEOUT, || {
        check_equal(third_octets(&Dig::at(signpost.ports.external).addresses(name, "A")?), expected.clone())
    });
}

fn run(signpost: &Signpost, words: &[&str]) -> String {
    signpost.run_command(words).unwrap_or_else(|error| panic!("{words:?}: {error}"))
}

fn get_json(signpost: &Signpost, path: &str) -> Value {
    let response = http_get(signpost.ports.admin, path).expect("the admin address answers");
    let (_, body) = response.split_once("\r\n\r\n").expect("an HTTP response");
    serde_json::from_str(body).unwrap_or_else(|error| panic!("{path}: {error}: {response}"))
}

/// Returns the entries of the status page's list as `NAME STATE`.
fn listed(signpost: &Signpost, filter: &str) -> Vec<String> {
    let page = get_json(signpost, &format!("/services?{filter}"));
    let entry = |entry: &Value| format!("{} {}", entry["name"], entry["state"]).replace('"', "");
    page["services"].as_array().expect("a list").iter().map(entry).collect()
}

/// Changes the configuration file and reloads it.
fn reconfigure(signpost: &Signpost, change: impl FnOnce(&str) -> String) {
    let text = fs::read_to_string(signpost.config()).expect("the configuration is readable");
    fs::write(signpost.config(), change(&text)).expect("the configuration is writable");
    signpost.reload();
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing from:\n{text}");
    }
}
