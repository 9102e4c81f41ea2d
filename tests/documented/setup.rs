//! Environment that the documentation assumes: two clusters with a Service `cart` and an HTTPRoute, their contexts in the
//! reader's kubeconfig, and Prometheus.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread;

use signpost_testkit::cluster::{Cluster, NODE, testbed_directory, workload};
use signpost_testkit::gateway::install_shop;
use signpost_testkit::process::{Process, ProcessOptions};
use signpost_testkit::repository;
use signpost_testkit::tunnel::Tunnel;
use tempfile::TempDir;

use crate::machine::Machine;

/// Load balancer addresses of `cart` in Berlin and in Oregon.
pub const INGRESS: [&str; 2] = ["104.16.1.1", "104.16.2.1"];
/// Addresses of the Gateways in Berlin and in Oregon.
pub const GATEWAYS: [&str; 2] = ["104.16.1.2", "104.16.2.2"];

/// Replacement for cargo, which would need an hour and the Internet. It provides the program that was built
/// for the tests, and refuses all other commands.
const CARGO: &str = r#"#!/bin/sh
case "$*" in
"install --locked --path .")
    exec install -D -m 755 target/release/signpost "$HOME/.cargo/bin/signpost"
    ;;
"run --profile demo -- "*)
    shift 4
    exec target/release/signpost "$@"
    ;;
esac
echo "cargo $*: this command is too slow for this test; mark it as tests/documented/main.rs describes" >&2
exit 101
"#;

const MAKE: &str = r#"#!/bin/sh
echo "make $*: this command is too slow for this test; mark it as tests/documented/main.rs describes" >&2
exit 101
"#;

/// Fields are dropped in this order.
pub struct Environment {
    _prometheus: Process,
    _tunnels: Vec<Tunnel>,
    pub machine: Machine,
    _clusters: Vec<Cluster>,
    /// Directory for the logs of all processes.
    pub logs: TempDir,
}

impl Environment {
    pub fn start() -> Environment {
        let logs = tempfile::tempdir().expect("a temporary directory");
        let (clusters, machine) = thread::scope(|scope| {
            let machine = scope.spawn(|| Machine::start(repository(), &programs()));
            (Cluster::start_all(&["berlin", "oregon"]), machine.join().expect("a running machine"))
        });
        for (cluster, address) in clusters.iter().zip(INGRESS) {
            cluster.apply(&workload("shop", "cart", 1));
            cluster.set_ingress("shop", "cart", &[address]);
        }
        for ((cluster, address), region) in clusters.iter().zip(GATEWAYS).zip(["europe-west10", "us-west1"]) {
            install_shop(cluster, address);
            cluster.kubectl(&["label", "node", NODE, &format!("topology.kubernetes.io/region={region}")]);
        }
        let tunnels = connect(&machine, &clusters);
        for (name, script) in [("cargo", CARGO), ("make", MAKE)] {
            let path = format!("/usr/local/bin/{name}");
            machine.write(&path, script);
            machine.run(&format!("chmod +x {path}")).expect("chmod succeeds");
        }
        let prometheus = start_prometheus(&machine, logs.path());
        Environment { _prometheus: prometheus, _tunnels: tunnels, machine, _clusters: clusters, logs }
    }
}

/// Returns the programs of the test bed that the machine needs.
fn programs() -> Vec<PathBuf> {
    vec![testbed_directory().join("kubectl"), testbed_directory().join("helm")]
}

/// Makes the API servers reachable from the machine, and writes the kubeconfig of its administrator. The
/// contexts are `berlin` (the current one), `oregon`, and `tokyo`, which is another name for the cluster in
/// Oregon.
fn connect(machine: &Machine, clusters: &[Cluster]) -> Vec<Tunnel> {
    let connect_cluster = |(port, cluster): (u16, &Cluster)| {
        let tunnel = Tunnel::start(machine.network(), cluster.address, port);
        let kubeconfig = cluster.kubectl(&["config", "view", "--flatten"]);
        let kubeconfig = kubeconfig.replace(&cluster.address.to_string(), &tunnel.address.to_string());
        machine.write(&format!("/root/.kube/{}", cluster.name), &kubeconfig);
        machine.write("/root/.kube/tokyo", &kubeconfig.replace(&cluster.name, "tokyo"));
        tunnel
    };
    let tunnels = (6443..).zip(clusters).map(connect_cluster).collect();
    let merge = "cd /root/.kube && KUBECONFIG=berlin:oregon:tokyo kubectl config view --flatten >config";
    machine.run(merge).expect("kubectl merges the kubeconfigs");
    tunnels
}

/// Starts a Prometheus on the machine in which `cart` has 100 requests per second.
fn start_prometheus(machine: &Machine, directory: &Path) -> Process {
    let rules = "groups: [{name: cart, rules: [\
                 {record: http_requests_total, labels: {service: cart}, expr: vector(time() * 100)}]}]\n";
    let config = "global: {evaluation_interval: 1s}\nrule_files: [rules.yml]\n";
    for (file, text) in [("rules.yml", rules), ("prometheus.yml", config)] {
        fs::write(directory.join(file), text).expect("a writable directory");
    }
    let arguments = [
        "--config.file=prometheus.yml",
        "--storage.tsdb.path=data",
        "--web.listen-address=127.0.0.1:9090",
        "--log.level=warn",
    ];
    Process::start(ProcessOptions {
        name: "prometheus",
        program: Path::new("prometheus"),
        arguments: arguments.map(str::to_owned).to_vec(),
        directory,
        namespace: Some(machine.network()),
    })
}
