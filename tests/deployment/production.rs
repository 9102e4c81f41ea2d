//! Follows docs/production.md with real API servers, Helm, CoreDNS and validating resolvers.

mod node;

use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{fs, thread};

use hickory_proto::rr::RecordType;
use serde_json::{Value, json};
use signpost_core::location::mmdb_writer as mmdb;
use signpost_testkit::cluster::{Cluster, Kubelet, NODE, PodProcess, User, workload};
use signpost_testkit::dig::Dig;
use signpost_testkit::gateway::set_status;
use signpost_testkit::resolvers::{DnsServer, DnsServerConfig};
use signpost_testkit::signpost::program;
use signpost_testkit::validators::Validators;
use signpost_testkit::{check_equal, loopback, wait_for, web};
use tempfile::TempDir;

use self::node::Node;

const PAGE: &str = include_str!("../../docs/production.md");
const DEADLINE: Duration = Duration::from_secs(180);
const CART: &str = "cart.shop.fed.example.com";
const WEB_SERVER: &str = "104.16.9.9";

/// Name, region and Corefile of each cluster. The second one is like those of k3s and AKS.
const CLUSTERS: [(&str, &str, &str); 3] = [
    ("berlin", "europe-west10", ".:53 {\n    errors\n}\n"),
    ("oregon", "us-west1", ".:53 {\n    errors\n}\nimport /etc/coredns/custom/*.server\n"),
    ("tokyo", "asia-northeast1", ".:53 {\n    errors\n}\n"),
];

/// Networks of clients near each cluster: in Paris, Seattle and Osaka.
const CLIENTS: [(&str, f64, f64); 3] =
    [("192.0.2.0/24", 48.9, 2.4), ("198.51.100.0/24", 47.6, -122.3), ("203.0.113.0/24", 34.7, 135.5)];

struct World {
    nodes: Vec<Node>,
    /// Signed parent zone and resolvers. Its network also has the addresses of all Services.
    internet: Validators,
    /// Home directory of the operator.
    home: TempDir,
}

#[test]
#[ignore = "needs root and the test bed: run `make test`"]
fn one_page_leads_from_two_contexts_to_production() {
    let mut world = World::start();
    // tests/deployment/image.rs covers the image. The change of the parent zone is the fifth command.
    let [_build, _push, init, diagnose] = &documented_commands("Install")[..] else { panic!("too many commands") };
    let output = world.run(&format!("{init} --locations 'http://{WEB_SERVER}/{{month}}.mmdb'"));
    assert!(output.lines().count() < 30 && !output.contains("warning"), "{output}");
    world.wait_for_finding("does not delegate to ns-berlin.fed.example.com.:");
    world.delegate(&output.replace("104.16.2.53", "104.16.1.53"));
    world.wait_for_finding("does not delegate to ns-oregon.fed.example.com. at 104.16.2.53");
    world.delegate(&output);
    world.check_clients(2);
    world.wait_for_finding("127.0.9.1 delegates to all name servers");
    world.check_monitoring();
    assert_eq!(world.run("git init -q . && git add . && git ls-files"), "signpost.yaml\n");
    world.check_commands(diagnose);

    // The page has these records, and the routes need no other change.
    add_ingress(&world.nodes[1], "blog");
    world.wait_for_validated("blog.example.com", "104.16.2.1");

    let replica_sets = |world: &World| world.nodes[0].cluster.kubectl(&["get", "replicasets", "-A", "-o", "name"]);
    let before = replica_sets(&world);
    world.change_the_file();
    let [add] = &documented_commands("Add a cluster")[..] else { panic!("too many commands") };
    let output = world.run(add);
    world.delegate(&output);
    world.check_clients(3);
    assert_eq!(replica_sets(&world), before, "no pod was replaced");
    world.remove_tokyo();
}

/// Returns the lines of all blocks of commands in a section.
fn documented_commands(heading: &str) -> Vec<String> {
    let section = PAGE.split("\n## ").find(|section| section.starts_with(heading)).expect(heading);
    let blocks = section.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    blocks.flat_map(str::lines).map(str::to_owned).collect()
}

impl World {
    fn start() -> World {
        let internet = Validators::start(&[WEB_SERVER, "104.16.1.1", "104.16.2.1", "104.16.3.1"], "");
        let network = &internet.sandbox.namespace;
        let listen = |address: String| network.enter(|| TcpListener::bind(address)).expect("a free port");
        let cities = CLIENTS.map(|(_, latitude, longitude)| mmdb::city(latitude, longitude, "XX", "EU"));
        let database = mmdb::write(&cities, &[0, 1, 2].map(|n| (CLIENTS[n].0.parse().expect("a prefix"), n)));
        web::serve(listen(format!("{WEB_SERVER}:80")), move |_| Some(database.clone()));
        let clusters = Cluster::start_all(&CLUSTERS.map(|(name, ..)| name));
        let nodes = Vec::from_iter(clusters.into_iter().zip(1..).map(|(own, number)| Node::new(own, number, network)));
        for (Node { cluster, number, .. }, (_, region, corefile)) in nodes.iter().zip(CLUSTERS) {
            let metadata = json!({"name": "coredns", "namespace": "kube-system"});
            let dns =
                json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"Corefile": corefile}});
            cluster.apply(&format!("{}---\n{dns}", workload("shop", "cart", 1)));
            cluster.set_ingress("shop", "cart", &[&format!("104.16.{number}.1")]);
            cluster.kubectl(&["label", "node", NODE, &format!("topology.kubernetes.io/region={region}")]);
            // The test bed has its own roles in this namespace.
            cluster.kubectl(&["delete", "namespace", "signpost"]);
            for port in [80, 2379, 2380] {
                web::serve(listen(format!("104.16.{number}.1:{port}")), |_| Some(Vec::new()));
            }
        }
        add_ingress(&nodes[0], "shop");
        install_prometheus(&nodes[0].cluster);
        World { nodes, internet, home: tempfile::tempdir().expect("a temporary directory") }
    }

    /// Returns a command of the operator, who confirms each plan.
    fn shell(&self, line: &str) -> Command {
        let files = self.nodes.iter().map(|node| node.cluster.kubeconfig_for(User::Admin));
        let script =
            format!("exec 2>&1; mkdir -p ~/dns; cd ~/dns; signpost() {{ echo y | '{}' \"$@\"; }}; {line}", program());
        let mut command = Command::new("sh");
        command.args(["-ec", &script]).env("KUBECONFIG", std::env::join_paths(files).expect("paths without a colon"));
        command.env("HOME", self.home.path()).env("PATH", Kubelet::search_path()).stdin(Stdio::null());
        command
    }

    /// Runs a command while the nodes work, and returns its output.
    fn run(&mut self, line: &str) -> String {
        let mut command = self.shell(line);
        let running = thread::spawn(move || command.output().expect("the shell runs"));
        wait_for(line, 5 * DEADLINE, || {
            let is_finished = running.is_finished();
            self.nodes.iter_mut().for_each(|node| node.sync(&self.internet.sandbox.namespace));
            check_equal(is_finished, true)
        });
        let output = running.join().expect("a result");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        println!("$ {line}\n{text}");
        assert!(output.status.success(), "{line}");
        text
    }

    /// Runs a command that needs no change on the nodes, and checks that its output contains `expected`.
    fn check(&self, line: &str, expected: &str) -> Result<(), String> {
        let output = self.shell(line).output().expect("the shell runs");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        println!("$ {line}\n{text}");
        if output.status.success() && text.contains(expected) { Ok(()) } else { Err(text) }
    }

    /// Puts the last lines of `signpost init` and the page's CNAME records into the parent zone.
    fn delegate(&self, output: &str) {
        let (_, records) = output.split_once("checks them.\n").expect("records");
        let aliases = Vec::from_iter(PAGE.lines().filter(|line| line.contains(".  CNAME  "))).join("\n");
        self.internet.set_records(&format!("{records}{aliases}\n"));
    }

    fn wait_for_finding(&self, text: &str) {
        let diagnose = format!("{} diagnose | grep parent", self.nodes[0].command.join(" "));
        wait_for(text, DEADLINE, || self.check(&diagnose, text));
    }

    fn wait_for_validated(&self, name: &str, address: &str) {
        wait_for(name, DEADLINE, || {
            self.internet.flush();
            self.internet.ask(name, RecordType::A).iter().try_for_each(|(resolver, response)| {
                let is_good = response.metadata.authentic_data && response.to_string().contains(address);
                if is_good { Ok(()) } else { Err(format!("{resolver}: {response}")) }
            })
        });
    }

    fn name_server(&self, number: u8) -> Dig<'_> {
        Dig::in_namespace(&self.internet.sandbox.namespace, ([104, 16, number, 53], 53).into())
    }

    /// Checks the answers of the first `count` clusters, for the Internet and for their pods.
    fn check_clients(&self, count: u8) {
        for Node { cluster, number, .. } in &self.nodes[..count.into()] {
            for (nearest, (subnet, ..)) in (1..=count).zip(CLIENTS) {
                let dig = self.name_server(*number).with(&format!("+subnet={subnet}"));
                wait_for(subnet, DEADLINE, || {
                    check_equal(dig.addresses(CART, "A")?, vec![[104, 16, nearest, 1].into()])
                });
            }
            let get = |namespace, object, path| {
                cluster.kubectl(&["-n", namespace, "get", object, "--ignore-not-found", "-o", path])
            };
            let custom = get("kube-system", "configmap/coredns-custom", r"jsonpath={.data.signpost\.server}");
            fs::write(self.home.path().join("signpost.server"), custom).expect("a writable directory");
            let corefile = get("kube-system", "configmap/coredns", "jsonpath={.data.Corefile}");
            assert_eq!(corefile == CLUSTERS[1].2, *number == 2, "k3s would restore its Corefile");
            let text = &corefile.replace("/etc/coredns/custom", &self.home.path().display().to_string());
            let host = self.internet.sandbox.namespace.create_peer(10 * count + number);
            let coredns = DnsServer::start_in(&host, &DnsServerConfig::Corefile { text }, "127.0.0.1");
            let (pod, own) =
                (Dig::in_namespace(&host, coredns.address), get("shop", "service/cart", "jsonpath={.spec.clusterIP}"));
            wait_for("the clusterIP", DEADLINE, || check_equal(pod.query(CART, "A")?.data(), vec![own.clone()]));
        }
        self.wait_for_validated(&format!("oregon.{CART}"), "104.16.2.1");
        self.wait_for_validated("shop.example.com", "104.16.1.1");
    }

    /// Follows the selectors from Prometheus to the metrics, which show the vote of the other cluster.
    fn check_monitoring(&self) {
        let Node { cluster, sandbox, .. } = &self.nodes[0];
        let get = |namespace, kinds, labels: &str| {
            let list = cluster.kubectl(&["-n", namespace, "get", kinds, "-l", labels, "-o", "json"]);
            serde_json::from_str::<Value>(&list).expect("JSON")["items"].as_array().expect("a list").clone()
        };
        let objects = get("metrics", "servicemonitors,prometheusrules,configmaps", "release=stack");
        let [monitor, rules, dashboard] = &objects[..] else { panic!("{objects:?}") };
        sandbox.write("rules.json", &rules["spec"].to_string());
        assert!(!sandbox.shell("promtool check rules rules.json").expect("valid rules").contains(" 0 rules"));
        assert!(
            dashboard["data"]["signpost.json"].as_str().is_some_and(|text| text.contains("signpost_queries_total"))
        );
        let selector =
            monitor["spec"]["selector"]["matchLabels"].to_string().replace(['{', '}', '"'], "").replace(':', "=");
        let selected = get("signpost", "services,networkpolicies", &selector);
        assert!(selected.last().expect("a policy").to_string().contains(r#"metadata.name":"metrics""#));
        let has_port =
            |service: &&Value| service["spec"]["ports"][0]["name"] == monitor["spec"]["endpoints"][0]["port"];
        let service = selected.iter().find(has_port).expect("a Service with the port");
        assert_eq!(service["metadata"]["labels"][monitor["spec"]["jobLabel"].as_str().expect("a label")], "signpost");
        let (port, vote) =
            (&service["spec"]["ports"][0]["port"], r#"signpost_health_voter_replicas{cluster="oregon"} 1"#);
        wait_for(vote, DEADLINE, || {
            sandbox.shell(&format!("curl -s --noproxy '*' 10.0.1.2:{port}/metrics | grep -F '{vote}'"))
        });
    }

    fn check_commands(&self, diagnose: &str) {
        let Node { cluster, sandbox, command, .. } = &self.nodes[0];
        let (admin, namespace, command) = (loopback(8055), Some(&sandbox.namespace), command.clone());
        let _kubelet =
            Kubelet::start(cluster, &[PodProcess { name: "a", component: "serve", admin, namespace, command }]);
        for command in [diagnose.to_owned()].into_iter().chain(documented_commands("Operate")) {
            wait_for(&command, DEADLINE, || self.check(&command, "using the pod"));
        }
    }

    /// A colleague has only the file, and makes mistakes before a valid change.
    fn change_the_file(&mut self) {
        let [apply] = &documented_commands("Change the configuration")[..] else { panic!("one command") };
        self.check("signpost check; mv signpost-credentials ~/first; rm -r signpost-state", "is valid").unwrap();
        for (edit, error) in [
            ("s/^health:/helth:/", "helth: unknown key"),
            ("s/^  image:/  imag:/", "'imag' not allowed"),
            ("s/^  forwardedZones: .fed./  forwardedZones: [/", "\"example.com\" is not in `zones`"),
        ] {
            self.check(&format!("sed -i '{edit}' signpost.yaml; {apply} || git checkout -q signpost.yaml"), error)
                .unwrap();
        }
        self.check("! signpost init --context berlin=oregon", "this is the cluster oregon").unwrap();
        self.check("! signpost init --context berlin=tokyo", "the key of berlin is not in a Secret").unwrap();
        self.check("diff -r signpost-credentials/keys ~/first/keys", "").unwrap();

        self.run(&format!(
            "echo '10.9.0.0/16 us-west1' >offices.txt; sed -i 's/^location:/&\\n  places: [{{file: offices.txt}}]/' signpost.yaml
             signpost keys rollover --zone fed.example.com --directory signpost-credentials/keys; {apply}"
        ));
        let dig = self.name_server(1).with("+subnet=10.9.0.0/24");
        wait_for("the new place and the second key", DEADLINE, || {
            check_equal(dig.query(CART, "A")?.data(), vec!["104.16.2.1".to_owned()])?;
            check_equal(dig.query("fed.example.com", "DNSKEY")?.answer.len(), 2)
        });
        let outdated = "cp ~/first/keys/* signpost-credentials/keys; signpost init || rm -r signpost-credentials/keys";
        self.check(outdated, "has neither the keys in berlin").unwrap();
    }

    fn remove_tokyo(&mut self) {
        let [first, uninstall, second] = &documented_commands("Remove a cluster")[..] else { panic!("three commands") };
        let outdated = format!("git show :signpost.yaml >old.yaml; ! '{}' init --config old.yaml", program());
        self.check(&outdated, "STOP SERVING tokyo").unwrap();
        assert!(self.run(first).contains(uninstall));
        for dig in [1, 2, 3].map(|number| self.name_server(number)) {
            wait_for("two name servers", DEADLINE, || check_equal(dig.query("fed.example.com", "NS")?.answer.len(), 2));
        }
        self.check("kubectl --context tokyo -n signpost get secret/signpost-peer", "").unwrap();
        let tokyo = &self.nodes[2];
        let corefile =
            tokyo.cluster.kubectl(&["-n", "kube-system", "get", "configmap/coredns", "-o", "jsonpath={.data.*}"]);
        assert_eq!(corefile, CLUSTERS[2].2);
        self.run(&format!("{uninstall}; {second}; {second}; ! grep tokyo signpost.yaml"));
        assert_eq!(self.nodes[2].cluster.kubectl(&["-n", "signpost", "get", "secrets", "-o", "name"]), "");

        // A change must reach the survivors of a dead cluster.
        self.nodes[0].cluster.kill();
        let edit = "sed -i 's/^    region: europe.*/&\\n    weight: 0/' signpost.yaml; ! signpost init";
        self.check(edit, "berlin is not updated").unwrap();
        self.nodes[1].sync(&self.internet.sandbox.namespace);
        let dig = self.name_server(2).with(&format!("+subnet={}", CLIENTS[0].0));
        wait_for("the survivor", DEADLINE, || check_equal(dig.query(CART, "A")?.data(), vec!["104.16.2.1".to_owned()]));
    }
}

fn add_ingress(Node { cluster, number, .. }: &Node, name: &str) {
    let backend = json!({"service": {"name": "cart", "port": {"number": 2379}}});
    cluster.apply_objects(&[json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": name, "namespace": "shop"},
        "spec": {"defaultBackend": backend, "rules": [{"host": format!("{name}.example.com")}]},
    })]);
    let status = json!({"loadBalancer": {"ingress": [{"ip": format!("104.16.{number}.1")}]}});
    set_status(cluster, "shop", &format!("ingress/{name}"), &status);
}

/// Creates the kinds of the Prometheus Operator, and a Prometheus with selectors like those of kube-prometheus-stack.
fn install_prometheus(cluster: &Cluster) {
    let kinds =
        [("ServiceMonitor", "servicemonitors"), ("PrometheusRule", "prometheusrules"), ("Prometheus", "prometheuses")];
    cluster.apply_objects(&kinds.map(|(kind, plural)| {
        let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.monitoring.coreos.com")},
            "spec": {
                "group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
                "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
            },
        })
    }));
    let objects = "apiVersion: v1\nkind: Namespace\nmetadata: {name: metrics}\n---\n\
                   apiVersion: monitoring.coreos.com/v1\nkind: Prometheus\nmetadata: {name: a, namespace: metrics}\n\
                   spec: {serviceMonitorSelector: {matchLabels: {release: stack}}, ruleSelector: {}}";
    wait_for("the kind Prometheus", DEADLINE, || cluster.try_apply(objects));
}
