//! A night with failures in two real API servers, and its record in the morning.
//!
//! Two replicas run in berlin with the account of the chart's pods and without a state directory. The test takes the role
//! of all controllers.

use std::fs;
use std::path::Path;
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use signpost_testkit::cluster::{Cluster, Controllers, User};
use signpost_testkit::dig::{Dig, sorted_addresses};
use signpost_testkit::gateway::{add_route, application, gateway_status, public_gateway, set_status};
use signpost_testkit::helper_process::start_backend;
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::{Process, command_in};
use signpost_testkit::signpost::{MemberSource, Ports, Setup, Signpost, program};
use signpost_testkit::tunnel::Tunnel;
use signpost_testkit::{browser, check_equal, loopback, repository, wait_for};
use tempfile::TempDir;

const DEADLINE: Duration = Duration::from_secs(120);
const CLUSTERS: [&str; 2] = ["berlin", "oregon"];
const GATEWAYS: [&str; 2] = ["104.16.1.1", "104.16.2.1"];
/// Number of host names behind each gateway. One has an HTTPRoute, and the others have Ingresses.
const NAMES: usize = 10_000;

const GATEWAY: &str = "
{apiVersion: v1, kind: Namespace, metadata: {name: gateways}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: public, namespace: gateways}
spec:
  gatewayClassName: test
  listeners: [{name: http, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}]
";

/// Words in each line of the history in the morning.
const STORY: [&[&str]; 6] = [
    &["berlin", "shop.example.com", "no ready pod"],
    &["berlin", "shop.example.com", ": ready"],
    &["berlin", "10000 names", "104.16.1.1:80 fails its probe"],
    &["berlin", "10000 names", "104.16.1.1:80 passes its probe"],
    &["oregon", "drained by admin: new rack"],
    &["oregon", "no longer drained"],
];

struct Night {
    replicas: Vec<Signpost>,
    tunnels: [Tunnel; 2],
    namespace: NetworkNamespace,
    clusters: [Cluster; 2],
    directory: TempDir,
}

#[test]
fn the_history_tells_the_story_of_a_night() {
    let mut night = Night::new();
    let [gateway, _other_gateway] = [0, 1].map(|n| night.start_gateway(n));
    night.replicas = night.start_replicas(0..2);
    let berlin = &night.clusters[0];
    fail_pods_beside_a_foreign_config_map(&night);

    night.expect_brief_report(3, || drop(gateway));
    night.check_page();
    let _gateway = night.start_gateway(0);
    night.wait_for_events(4);

    // The Events expire, and the history does not need the right to write new ones.
    berlin.kubectl(&["delete", "clusterrolebinding", "signpost-events"]);
    berlin.kubectl(&["delete", "events", "--all", "--all-namespaces"]);
    drain_and_undrain(&night);

    night.replicas.drain(..).for_each(Signpost::stop);
    night.replicas = night.start_replicas(2..3);
    night.wait_for_events(STORY.len());
    let story = night.run(&["history", "--since", "12h"]).expect("a history");
    println!("{story}");
    assert_eq!(story.lines().count(), STORY.len(), "{story}");
    for (line, words) in story.lines().zip(STORY) {
        assert!(words.iter().all(|word| line.contains(word)), "{words:?} in\n{story}");
    }
    let of_site = night.run(&["history", "site-7777.example.com"]).expect("a history");
    assert_eq!(Vec::from_iter(of_site.lines()), Vec::from_iter(story.lines().skip(2)));
}

/// Lets the pods of one name fail while the history cannot be stored, and recover when it can.
fn fail_pods_beside_a_foreign_config_map(night: &Night) {
    let berlin = &night.clusters[0];
    berlin.kubectl(&["-n", "signpost", "create", "configmap", "signpost-history", "--from-literal=events=foreign"]);
    set_pods(berlin, "web", false);
    for replica in &night.replicas {
        wait_for("a warning", DEADLINE, || contains(replica.log(), "not Signpost's"));
    }
    let history = night.run(&["history"]).expect("a history");
    assert!(history.contains("no ready pod") && history.contains("may be incomplete"), "{history}");
    assert_eq!(night.stored().as_deref(), Ok("foreign"));
    berlin.kubectl(&["-n", "signpost", "delete", "configmap", "signpost-history"]);
    set_pods(berlin, "web", true);
    night.wait_for_events(2);
    wait_for("one Event for each change", DEADLINE, || {
        let described = berlin.kubectl(&["-n", "shop", "describe", "httproute/shop", "service/web"]);
        check_equal(["TrafficRemoved", "TrafficRestored"].map(|reason| described.matches(reason).count()), [1, 1])
    });
}

/// Drains oregon as an administrator, and ends the drain with the account of the pod, which may not delete.
fn drain_and_undrain(night: &Night) {
    let admin = night.clusters[1].kubeconfig_through_as(night.tunnels[1].address, User::Admin).display().to_string();
    night.run(&["drain", "oregon", "--reason", "new rack", "--timeout=2m", "--kubeconfig", &admin]).expect("a drain");
    contains(night.run(&["status"]).expect("a status"), "by admin (new rack)").expect("the author");
    night.wait_for_events(5);
    night.run(&["undrain", "oregon", "--timeout=2m"]).expect("the end of the drain");
    let status = night.run(&["status"]).expect("a status");
    assert!(!status.contains("drain"), "{status}");
    contains(night.run(&["undrain", "oregon"]).expect_err("no drain"), "no directive to delete").expect("the reason");
    // The replicas are stopped without a wait for their writes.
    wait_for("the last event", DEADLINE, || check_equal(night.run(&["history"])?.lines().count(), STORY.len()));
}

impl Night {
    fn new() -> Night {
        let clusters = thread::scope(|scope| {
            [0, 1].map(|n| scope.spawn(move || start_cluster(n))).map(|start| start.join().expect("a cluster"))
        });
        let namespace = NetworkNamespace::new();
        GATEWAYS.iter().for_each(|address| namespace.run(&format!("ip address add {address}/32 dev lo")));
        let tunnels = [0, 1].map(|n| Tunnel::start(&namespace, clusters[n].address, 6443 + n as u16));
        let directory = tempfile::tempdir().expect("a temporary directory");
        Night { replicas: Vec::new(), tunnels, namespace, clusters, directory }
    }

    fn start_gateway(&self, n: usize) -> Process {
        start_backend(&self.namespace, self.directory.path(), CLUSTERS[n], &format!("{}:80", GATEWAYS[n]))
    }

    fn pod_credentials(&self, n: usize) -> MemberSource {
        let token = self.clusters[n].kubectl(&["-n", "signpost", "create", "token", "signpost-pod"]);
        let server =
            json!({"server": format!("https://{}", self.tunnels[n].address), "insecure-skip-tls-verify": true});
        let kubeconfig = json!({
            "current-context": "pod",
            "contexts": [{"name": "pod", "context": {"cluster": "own", "user": "pod"}}],
            "clusters": [{"name": "own", "cluster": server}],
            "users": [{"name": "pod", "user": {"token": token.trim()}}],
        });
        let file = self.directory.path().join(format!("{n}.kubeconfig"));
        fs::write(&file, kubeconfig.to_string()).expect("the directory is writable");
        MemberSource::Kubeconfig(file)
    }

    /// Starts replicas, and waits until their probes have reached both gateways.
    fn start_replicas(&self, numbers: std::ops::Range<u16>) -> Vec<Signpost> {
        let mut setup = Setup::new(vec![self.pod_credentials(0), self.pod_credentials(1)]);
        setup.clusters.iter_mut().zip(CLUSTERS).for_each(|(cluster, name)| cluster.name = name.to_owned());
        setup.zone_settings =
            "- {name: example.com, schema: hosts, claims: [{suffix: example.com, namespaces: [shop]}]}\n".to_owned();
        setup.sections = "cluster: berlin\ndirectives: true\nhealth: {quorum: local, interval: 1s}\n".to_owned();
        let mut replicas = Vec::new();
        for n in numbers {
            let [external, internal, admin] = [5300, 5310, 5320].map(|port| loopback(port + n));
            setup = setup.with_pod_name(&format!("signpost-{n}"));
            replicas.push(Signpost::spawn(&setup, Ports { external, internal, admin }, Some(&self.namespace)));
        }
        for replica in &replicas {
            wait_for("two working gateways", DEADLINE, || {
                contains(replica.http_get_in(&self.namespace, "/readyz")?, "ok\n")?;
                check_equal(replica.log().matches("INFO synced").count(), CLUSTERS.len())?;
                contains(self.run_at(replica, &["status"])?, "2 up")
            });
        }
        replicas
    }

    fn run(&self, words: &[&str]) -> Result<String, String> {
        self.run_at(&self.replicas[0], words)
    }

    fn run_at(&self, replica: &Signpost, words: &[&str]) -> Result<String, String> {
        let mut command = command_in(Some(&self.namespace), Path::new(program()), &[""; 0]);
        command.args(words).arg("--config").arg(replica.config());
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        // On a loaded machine, a report on all names can exceed the time limit of the command.
        wait_for("a response in time", 2 * DEADLINE, || match command.output().expect("the program starts") {
            output if output.status.success() => Ok(Ok(text(&output.stdout))),
            output if text(&output.stderr).contains("(timed out)") => Err(text(&output.stderr)),
            output => Ok(Err(text(&output.stderr))),
        })
    }

    fn stored(&self) -> Result<String, String> {
        self.clusters[0].try_kubectl(&[
            "-n",
            "signpost",
            "get",
            "configmap/signpost-history",
            "-o=jsonpath={.data.events}",
        ])
    }

    /// Waits until all replicas and the ConfigMap have exactly `count` events.
    fn wait_for_events(&self, count: usize) {
        let check = |text: String| if text.lines().count() == count { Ok(()) } else { Err(text) };
        wait_for(&format!("{count} events"), DEADLINE, || {
            self.replicas.iter().try_for_each(|replica| check(self.run_at(replica, &["history"])?))?;
            check(self.stored()?)
        });
    }

    /// Checks that `change` becomes the event with this `number`, with one Kubernetes Event and few log lines.
    fn expect_brief_report(&self, number: usize, change: impl FnOnce()) {
        let log = |replica: &Signpost| fs::read_to_string(replica.log_file()).expect("the log is readable");
        let lengths = Vec::from_iter(self.replicas.iter().map(|replica| log(replica).len()));
        change();
        self.wait_for_events(number);
        wait_for("one more Event", DEADLINE, || {
            let arguments = ["get", "events", "--all-namespaces", "--field-selector=source=signpost", "-o=name"];
            check_equal(self.clusters[0].kubectl(&arguments).lines().count(), number)
        });
        let cause = STORY[number - 1].last().expect("a cause");
        for (replica, length) in self.replicas.iter().zip(lengths) {
            let new_lines = || log(replica).split_off(length);
            wait_for("the cause in the log", DEADLINE, || contains(new_lines(), cause));
            assert!(new_lines().lines().count() <= 10, "{}", new_lines());
        }
    }

    /// Checks the answer and the status page while berlin's gateway is dead.
    fn check_page(&self) {
        let ports = self.replicas[0].ports;
        let answer = Dig::in_namespace(&self.namespace, ports.external).address_set("shop.example.com", "A");
        assert_eq!(answer, Ok(sorted_addresses(&GATEWAYS[1..])));
        let options = json!({
            "url": format!("http://{}/", ports.admin),
            "modules": browser::modules(),
            "chromium": "/usr/bin/chromium",
            "cluster": "berlin",
            "instance": "signpost-0",
        });
        let arguments = [repository().join("tests/page/incident.mjs").display().to_string(), options.to_string()];
        let mut node = command_in(Some(&self.namespace), Path::new("node"), &arguments);
        let output = node.env("HOME", self.directory.path()).output().expect("node runs (package nodejs)");
        assert!(output.status.success(), "tests/page/incident.mjs: {}", String::from_utf8_lossy(&output.stderr));
    }
}

fn start_cluster(n: usize) -> Cluster {
    let cluster = Cluster::start_with(CLUSTERS[n], Controllers::None);
    cluster.install_gateway_crds();
    let rbac = include_str!("../../config/rbac/rbac.yaml");
    cluster.apply(&[rbac, GATEWAY, &application("web"), &application("sites")].join("---"));
    ["web", "sites"].into_iter().for_each(|service| set_pods(&cluster, service, true));
    set_status(&cluster, "gateways", "gateway/public", &gateway_status(GATEWAYS[n]));
    add_route(&cluster, "HTTPRoute", "shop", &public_gateway(), &["shop.example.com"], "web");
    let ingresses = Vec::from_iter(Vec::from_iter(1..NAMES).chunks(50).map(ingress));
    cluster.apply_objects(&ingresses);
    let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": GATEWAYS[n]}]}}}).to_string();
    let mut patch = vec!["-n", "shop", "patch", "--subresource=status", "--type=merge", "-p", &status, "ingress"];
    patch.extend(ingresses.iter().filter_map(|ingress| ingress["metadata"]["name"].as_str()));
    cluster.kubectl(&patch);
    cluster
}

fn ingress(sites: &[usize]) -> Value {
    let rules = Vec::from_iter(sites.iter().map(|site| json!({"host": format!("site-{site}.example.com")})));
    json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": {"name": format!("sites-{}", sites[0]), "namespace": "shop"},
        "spec": {"defaultBackend": {"service": {"name": "sites", "port": {"number": 8080}}}, "rules": rules},
    })
}

fn set_pods(cluster: &Cluster, service: &str, are_ready: bool) {
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": service, "namespace": "shop", "labels": {"kubernetes.io/service-name": service}},
        "addressType": "IPv4",
        "ports": [{"port": 8080}],
        "endpoints": [{"addresses": ["10.1.0.1"], "conditions": {"ready": are_ready}}],
    });
    cluster.apply(&slice.to_string());
}

fn contains(text: String, part: &str) -> Result<(), String> {
    if text.contains(part) { Ok(()) } else { Err(text) }
}
