//! Control plane across three clusters, which are also its members.

use std::net::Ipv4Addr;

use serde_json::{Value, json};
use signpost_testkit::cluster::Cluster;
use signpost_testkit::{check_equal, wait_for};

use super::pod::{Pod, curl, new_address};
use super::{DEADLINE, Terminal, documented_commands};

const NAMES: [&str; 3] = ["cluster-1", "cluster-2", "cluster-3"];
const VALUES: &str = "config/federation/three-clusters.yaml";

const APPLICATION: &str = "
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: cart, namespace: shop, annotations: {signpost.dev/on-cluster-loss: replace}}
spec:
  replicas: 3
  selector: {matchLabels: {app: cart}}
  template:
    metadata: {labels: {app: cart}}
    spec: {containers: [{name: cart, image: none}]}
";

/// Pods of the control plane in one cluster.
struct Part {
    etcd: Pod,
    api: Pod,
    /// Controller manager and `signpost federate`.
    controllers: Vec<Pod>,
}

/// Clusters in which the chart is installed, and their running parts.
struct Federation {
    /// `None` for a lost cluster.
    parts: Vec<Option<Part>>,
    clusters: Vec<Cluster>,
    addresses: [Ipv4Addr; 3],
    terminal: Terminal,
}

impl Federation {
    /// Runs the documented installation, with loopback addresses for etcd and a short `deadAfter`.
    fn install() -> Federation {
        let clusters = Cluster::start_all(&NAMES);
        clusters.iter().for_each(Cluster::schedule_pods);
        let terminal = Terminal::new(&clusters);
        let federation = Federation { parts: Vec::new(), clusters, addresses: NAMES.map(|_| new_address()), terminal };
        let values = federation.localize(&federation.terminal.read(VALUES));
        let mut values: Value = serde_saphyr::from_str(&values).expect("YAML");
        values["config"]["deadAfter"] = json!("10s");
        values["config"]["clusterSecrets"] = json!({"localServers": true});
        federation.terminal.write("values.json", &values.to_string());
        for command in documented_commands("Install across clusters") {
            federation.terminal.run(&federation.localize(&command));
        }
        federation
    }

    /// Replaces the documented host names of etcd and the file with the values.
    fn localize(&self, text: &str) -> String {
        NAMES.iter().zip(self.addresses).fold(text.replace(VALUES, "values.json"), |text, (name, address)| {
            text.replace(&format!("etcd.{name}.my-domain.com"), &address.to_string())
        })
    }

    fn start_pod(&self, index: usize, workload: &str) -> Pod {
        Pod::start(&self.clusters[index], workload, &self.addresses[index..=index], 0)
    }

    /// Starts etcd and the API server of a part.
    fn start_api(&self, index: usize) -> Part {
        let etcd = self.start_pod(index, "statefulset/etcd");
        // The first member passes these probes without a peer, so a kubelet would not restart it.
        etcd.wait_for_probe("startupProbe");
        etcd.wait_for_probe("livenessProbe");
        Part { etcd, api: self.start_pod(index, "deployment/kube-apiserver"), controllers: Vec::new() }
    }

    /// Starts all parts, prepares the API and adds the three clusters as members.
    fn start(&mut self) {
        let mut parts: Vec<Part> = (0..NAMES.len()).map(|index| self.start_api(index)).collect();
        parts.iter().for_each(|part| part.api.wait_for_probe("readinessProbe"));
        self.terminal.connect_to(&parts[0].api);
        self.terminal.federation("apply -f config/federation/initial-objects.yaml");
        for name in NAMES {
            for command in documented_commands("Add a member") {
                let command = command.replace("cluster-2", name);
                wait_for(&command, DEADLINE, || self.terminal.try_run(&command));
            }
        }
        for (index, part) in parts.iter_mut().enumerate() {
            let workloads = ["deployment/kube-controller-manager", "deployment/signpost-federate"];
            part.controllers.extend(workloads.map(|workload| self.start_pod(index, workload)));
        }
        self.parts = parts.into_iter().map(Some).collect();
    }

    /// Returns the running parts with their clusters.
    fn survivors(&self) -> impl Iterator<Item = (&Part, &Cluster)> {
        self.parts.iter().zip(&self.clusters).filter_map(|(part, cluster)| Some((part.as_ref()?, cluster)))
    }

    /// Waits until the surviving clusters have these numbers of ready replicas, in ascending order.
    fn wait_for_replicas(&self, expected: &[&str]) {
        let words = ["--namespace=shop", "get", "deployment/cart", "--output=jsonpath={.status.readyReplicas}"];
        wait_for("the replicas", DEADLINE, || {
            let ready = self.survivors().map(|(_, cluster)| cluster.try_kubectl(&words));
            let mut ready = ready.collect::<Result<Vec<_>, _>>()?;
            ready.sort();
            if ready == expected { Ok(()) } else { Err(format!("got {ready:?}, expected {expected:?}")) }
        });
    }

    /// Returns the index of the part whose `signpost federate` leads.
    fn leader(&self) -> usize {
        let holder =
            self.terminal.federation("-n signpost get lease signpost-federate -o jsonpath={.spec.holderIdentity}");
        NAMES.iter().position(|name| holder.starts_with(name)).unwrap_or_else(|| panic!("unknown leader {holder}"))
    }

    /// Follows the section "Replace a lost part". The test bed has no etcdctl, so this function sends its requests.
    fn replace_part(&self, index: usize) -> Part {
        let (survivor, _) = self.survivors().next().expect("two parts run");
        let list = request_members(&survivor.etcd, "list", &json!({}));
        let lost = list["members"].as_array().expect("members").iter().find(|member| member["name"] == NAMES[index]);
        request_members(&survivor.etcd, "remove", &json!({"ID": lost.expect("etcd knows the lost member")["ID"]}));
        let url = format!("https://{}:2380", self.addresses[index]);
        request_members(&survivor.etcd, "add", &json!({"peerURLs": [url]}));

        self.clusters[index].restart();
        self.terminal.run(&format!("helm uninstall federation --kube-context {} -n signpost-federation", NAMES[index]));
        let install = documented_commands("Replace a lost part").pop().expect("the section ends with the installation");
        self.terminal.run(&self.localize(&install.replace("cluster-3", NAMES[index])));
        self.start_api(index)
    }
}

/// Sends the request of a subcommand of `etcdctl member`. etcd refuses changes for some seconds after an election.
fn request_members(etcd: &Pod, subcommand: &str, body: &Value) -> Value {
    let [authority, certificate, key] =
        ["ca.crt", "tls.crt", "tls.key"].map(|file| etcd.path(&format!("/etc/etcd/client/{file}")));
    let url = format!("{}/v3/cluster/member/{subcommand}", etcd.url("https", "client"));
    let body = body.to_string();
    let words = ["--cacert", &authority, "--cert", &certificate, "--key", &key, "--data", &body, &url];
    serde_json::from_str(&wait_for(&url, DEADLINE, || curl(&words))).expect("JSON")
}

/// Checks that the peer port, which other clusters can reach, accepts only certificates of etcd's authority.
fn check_peer_authentication(part: &Part) {
    let url = part.etcd.url("https", "peer") + "/members";
    let request = |files: String| {
        curl(&["--insecure", "--cert", &format!("{files}/tls.crt"), "--key", &format!("{files}/tls.key"), &url])
    };
    request(part.etcd.path("/etc/etcd/client")).expect("etcd accepts a peer");
    request(part.controllers[1].path("/etc/federation-client")).expect_err("etcd refuses a user of the API");
    curl(&["--insecure", &url]).expect_err("etcd refuses a client without a certificate");
}

#[test]
#[ignore = "slow: run `make release-check`"]
fn writes_copies_and_replace_continue_after_the_loss_of_a_cluster_with_the_leader() {
    let mut federation = Federation::install();
    federation.start();
    federation.terminal.write("application.yaml", APPLICATION);
    federation.terminal.federation("apply -f application.yaml");
    federation.wait_for_replicas(&["1", "1", "1"]);
    federation.survivors().for_each(|(part, _)| check_peer_authentication(part));
    wait_for("one vote for each cluster", DEADLINE, || {
        let leases = federation.terminal.try_federation("-n signpost get leases -o name")?;
        let voters = leases.lines().filter_map(|line| Some(line.split_once("/signpost-federate-")?.1));
        check_equal(voters.collect::<Vec<_>>().as_slice(), &NAMES)
    });

    let lost = federation.leader();
    federation.parts[lost] = None;
    federation.clusters[lost].kill();

    // Each remaining API server accepts a write, and each remaining member gets the copies.
    let terminal = &federation.terminal;
    for (part, cluster) in federation.survivors() {
        terminal.connect_to(&part.api);
        let service = json!({
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": format!("through-{}", cluster.name), "namespace": "shop"},
            "spec": {"selector": {"app": "cart"}, "ports": [{"port": 80}]},
        });
        terminal.write("service.json", &service.to_string());
        wait_for("a write", DEADLINE, || terminal.try_federation("apply -f service.json"));
    }
    for (_, cluster) in federation.survivors() {
        let words = ["--namespace=shop", "get", "services", "--output=name"];
        wait_for("the copies", DEADLINE, || check_equal(cluster.try_kubectl(&words)?.lines().count(), 2));
    }
    federation.wait_for_replicas(&["1", "2"]);
    assert_ne!(federation.leader(), lost);
    for pod in federation.survivors().flat_map(|(part, _)| [&part.etcd, &part.api, &part.controllers[1]]) {
        pod.wait_for_probe("livenessProbe");
        pod.wait_for_probe("readinessProbe");
    }

    // A new part with an empty volume serves the objects that were written without it.
    let part = federation.replace_part(lost);
    part.api.wait_for_probe("readinessProbe");
    terminal.connect_to(&part.api);
    assert_eq!(terminal.federation("--namespace=shop get services --output=name").lines().count(), 2);
}

#[test]
#[ignore = "slow: run `make release-check`"]
fn certificates_of_different_federations_are_not_mixed() {
    let clusters = Cluster::start_all(&NAMES[..2]);
    let terminal = Terminal::new(&clusters);
    let script = |arguments: &str| terminal.try_run(&format!("config/federation/make-credentials.sh {arguments} a b"));
    let error = script("--join cluster-1 cluster-2").expect_err("there is nothing to copy");
    assert!(error.contains("cluster-1 has no Secret signpost-federation/etcd-ca"), "{error}");
    for name in &NAMES[..2] {
        script(name).expect("the script creates new authorities");
    }
    let error = script("--join cluster-1 cluster-2").expect_err("the authorities differ");
    assert!(error.contains("they belong to different federation APIs"), "{error}");
    let error = script("--peer a:2380 cluster-1").expect_err("the address has a port");
    assert!(error.contains("--peer needs a host name or an IP address without a port"), "{error}");
}
