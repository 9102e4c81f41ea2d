//! Follows docs/production.md on clusters with real nodes, with the project's image, Helm, CoreDNS and validating resolvers.

mod changes;
mod clients;
mod game_day;
mod monitoring;
mod pods;
mod readme;

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::time::Duration;
use std::{env, fs};

use hickory_proto::rr::RecordType;
use serde_json::json;
use signpost_core::location::mmdb_writer as mmdb;
use signpost_testkit::cluster::search_path;
use signpost_testkit::dig::Dig;
use signpost_testkit::image::Image;
use signpost_testkit::nodes::{BUSYBOX_IMAGE, Node, Site};
use signpost_testkit::process::command_in;
use signpost_testkit::signpost::program;
use signpost_testkit::validators::Validators;
use signpost_testkit::{check_equal, wait_for, web};

const PAGE: &str = include_str!("../../docs/production.md");
/// Name of the image in the page's commands.
const IMAGE: &str = "registry.example.com/signpost:0.1.0";
const DEADLINE: Duration = Duration::from_secs(180);
const CART: &str = "cart.shop.fed.example.com";
/// Address of the server with the location database.
const WEB_SERVER: &str = "104.17.0.80";

const SITES: [Site; 3] = [
    Site { name: "berlin", region: "europe-west10" },
    Site { name: "oregon", region: "us-west1" },
    Site { name: "tokyo", region: "asia-northeast1" },
];

/// Network, latitude and longitude of clients near each site: in Paris, Seattle and Osaka. The resolvers are in Seattle.
const CLIENT_NETWORKS: [(&str, f64, f64); 3] =
    [("192.0.2.0/24", 48.9, 2.4), ("104.17.0.0/24", 47.6, -122.3), ("203.0.113.0/24", 34.7, 135.5)];

/// Clusters with the application `cart`, the Internet between them, and an operator.
struct World {
    /// Clusters in the order of [`SITES`].
    nodes: Vec<Node>,
    /// Signed parent zone and resolvers. Its directory is the operator's home.
    internet: Validators,
}

/// Returns the lines of all blocks of commands in a section. Panics unless there are exactly `N`.
fn documented_commands<const N: usize>(heading: &str) -> [&'static str; N] {
    let section = PAGE.split("\n## ").find(|section| section.starts_with(heading)).expect(heading);
    let blocks = section.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    let commands: Vec<&str> = blocks.flat_map(str::lines).collect();
    commands.try_into().unwrap_or_else(|all| panic!("expected {N} commands in the section {heading}: {all:?}"))
}

impl World {
    /// Starts the first `count` clusters, without Signpost.
    fn start(count: usize) -> World {
        let internet = Validators::start(&[WEB_SERVER], "");
        serve_location_database(&internet);
        // This replaces the page's commands `make image` and `docker push`.
        let image = Image::signpost(IMAGE);
        let nodes = Node::start_all(&SITES[..count], &internet, &[&image]);
        configure_coredns_like_k3s(&nodes[1]);
        for node in &nodes {
            deploy_application(node);
        }
        add_ingress(&nodes[0], "shop");
        for node in &nodes {
            node.wait_for_rollout("shop", "cart");
            node.wait_for_rollout("shop", "client");
        }
        World { nodes, internet }
    }

    /// Runs the page's `signpost init` for the first two clusters, and returns its output.
    fn install(&self) -> String {
        let [_build, _push, init, _diagnose] = documented_commands("Install");
        let output = self.run(&format!("{init} --locations 'http://{WEB_SERVER}/{{month}}.mmdb'"));
        assert!(output.lines().count() < 30 && !output.contains("warning"), "{output}");
        output
    }

    /// Runs a shell script as the operator, who confirms each plan. Returns its output, as an error if it fails.
    fn try_run(&self, script: &str) -> Result<String, String> {
        let sandbox = &self.internet.sandbox;
        let program = program();
        let prepared = format!(
            "exec 2>&1; mount --bind resolv.conf /etc/resolv.conf; mkdir -p ~/dns; cd ~/dns
             signpost() {{ echo y | '{program}' \"$@\"; }}
             {script}"
        );
        let kubeconfigs = env::join_paths(self.nodes.iter().map(Node::kubeconfig)).expect("paths without a colon");
        let mut command =
            command_in(Some(&sandbox.namespace), Path::new("unshare"), &["--mount", "sh", "-ec", &prepared]);
        command.current_dir(sandbox.directory.path()).env("HOME", sandbox.directory.path());
        command.env("KUBECONFIG", kubeconfigs).env("PATH", search_path());
        let output = command.output().expect("the shell runs");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        println!("$ {script}\n{text}");
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    fn run(&self, script: &str) -> String {
        self.try_run(script).unwrap_or_else(|output| panic!("`{script}` failed:\n{output}"))
    }

    /// Runs a script, and checks that its output contains `expected`.
    fn assert_prints(&self, script: &str, expected: &str) {
        let output = self.run(script);
        assert!(output.contains(expected), "`{script}` did not print {expected:?}:\n{output}");
    }

    /// Repeats a script until it succeeds and its output contains `expected`.
    fn wait_for_output(&self, script: &str, expected: &str) {
        wait_for(&format!("{expected:?} from `{script}`"), DEADLINE, || {
            let output = self.try_run(script)?;
            if output.contains(expected) { Ok(()) } else { Err(output) }
        });
    }

    /// Puts the last lines of `signpost init` and the page's CNAME records into the parent zone.
    fn delegate(&self, output: &str) {
        let (_, records) = output.split_once("checks them.\n").expect("init prints the records");
        let aliases: Vec<&str> = PAGE.lines().filter(|line| line.contains(".  CNAME  ")).collect();
        self.internet.set_records(&format!("{records}{}\n", aliases.join("\n")));
    }

    /// Waits until all four resolvers return the application's address in `node` for `name`, and have validated it.
    fn wait_for_validated(&self, name: &str, node: &Node) {
        let address = cart_address(node).to_string();
        wait_for(name, DEADLINE, || {
            self.internet.flush();
            for (resolver, response) in self.internet.ask(name, RecordType::A) {
                if !response.metadata.authentic_data || !response.to_string().contains(&address) {
                    return Err(format!("{resolver}: {response}"));
                }
            }
            Ok(())
        });
    }

    fn name_server(&self, node: &Node) -> Dig<'_> {
        Dig::in_namespace(&self.internet.sandbox.namespace, (node.balancer_address(53), 53).into())
    }

    /// Waits until the name server in `server` sends the clients of `subnet` to the cluster `expected`.
    fn wait_for_answer(&self, server: &Node, subnet: &str, expected: &Node) {
        let dig = self.name_server(server).with(&format!("+subnet={subnet}"));
        wait_for(&format!("{} for {subnet} from {}", expected.name, server.name), DEADLINE, || {
            check_equal(dig.addresses(CART, "A")?, vec![cart_address(expected).into()])
        });
    }

    /// Waits until a pod in `node` reports that its cluster yields, because no other voter reaches the application.
    fn wait_for_lost_balancer(&self, node: &Node) {
        let problem = format!("problem    {}: {}:80 is lost", node.name, cart_address(node));
        self.wait_for_output(&format!("signpost status --context {}", node.name), &problem);
    }

    /// Checks the answers of the first `count` clusters, for the Internet and for their pods.
    fn check_answers(&self, count: usize) {
        let installed = &self.nodes[..count];
        for node in installed {
            for (nearest, (subnet, ..)) in installed.iter().zip(CLIENT_NETWORKS) {
                self.wait_for_answer(node, subnet, nearest);
            }
            wait_for_forwarding(node);
        }
        assert!(!corefile(&self.nodes[1]).contains("fed.example.com"), "k3s would restore its Corefile");
        self.wait_for_validated(&format!("oregon.{CART}"), &self.nodes[1]);
        self.wait_for_validated("shop.example.com", &self.nodes[0]);
    }

    /// Stops the clusters, and checks that they leave the machine as it was.
    fn stop(self) {
        let own_cgroups = fs::read_to_string("/proc/self/cgroup").expect("Linux has this file");
        for node in self.nodes {
            // Processes can end while `cat` reads.
            let cgroups = node.run("cat /proc/[0-9]*/cgroup | sort -u");
            assert!(
                cgroups.lines().all(|line| own_cgroups.contains(line)),
                "{} has other cgroups: {cgroups}",
                node.name
            );
            let disk = node.disk().to_owned();
            let name = disk.file_name().expect("a directory").to_string_lossy();
            assert!(count_processes_with_mount(&name) > 0);
            drop(node);
            assert_eq!(count_processes_with_mount(&name), 0, "processes or mounts of {} remain", disk.display());
            assert!(!disk.exists(), "{} remains", disk.display());
        }
    }
}

/// Returns the number of processes on this machine that see a mount whose description contains `text`.
fn count_processes_with_mount(text: &str) -> usize {
    let processes = fs::read_dir("/proc").expect("Linux has this directory").flatten();
    let mounts = processes.filter_map(|process| fs::read_to_string(process.path().join("mountinfo")).ok());
    mounts.filter(|mounts| mounts.contains(text)).count()
}

fn serve_location_database(internet: &Validators) {
    let cities = CLIENT_NETWORKS.map(|(_, latitude, longitude)| mmdb::city(latitude, longitude, "XX", "EU"));
    let networks = [0, 1, 2].map(|city| (CLIENT_NETWORKS[city].0.parse().expect("a prefix"), city));
    let database = mmdb::write(&cities, &networks);
    let listener = internet.sandbox.namespace.enter(|| TcpListener::bind((WEB_SERVER, 80))).expect("a free port");
    web::serve(listener, move |_| Some(database.clone()));
}

/// Makes CoreDNS read further server blocks from the ConfigMap coredns-custom, as on k3s and AKS.
fn configure_coredns_like_k3s(node: &Node) {
    let text = corefile(node) + "import /etc/coredns/custom/*.server\n";
    let config = json!({"data": {"Corefile": text}});
    node.kubectl(&["-n", "kube-system", "patch", "configmap/coredns", "-p", &config.to_string()]);
    let mount = json!({"name": "custom", "mountPath": "/etc/coredns/custom", "readOnly": true});
    let pods = json!({"spec": {"template": {"spec": {
        "containers": [{"name": "coredns", "volumeMounts": [mount]}],
        "volumes": [{"name": "custom", "configMap": {"name": "coredns-custom", "optional": true}}],
    }}}});
    node.kubectl(&["-n", "kube-system", "patch", "deployment/coredns", "-p", &pods.to_string()]);
}

fn corefile(node: &Node) -> String {
    node.kubectl(&["-n", "kube-system", "get", "configmap/coredns", "-o", "jsonpath={.data.Corefile}"])
}

/// Creates the web server `cart`, whose page is the name of its cluster, and an idle pod `client`.
fn deploy_application(node: &Node) {
    let cluster = node.name;
    let ttl = game_day::TTL.as_secs();
    node.apply(&format!(
        "
apiVersion: v1
kind: Namespace
metadata: {{name: shop}}
---
apiVersion: v1
kind: Service
metadata: {{name: cart, namespace: shop, annotations: {{signpost.dev/ttl: '{ttl}'}}}}
spec: {{type: LoadBalancer, selector: {{app: cart}}, ports: [{{name: http, port: 80}}]}}
---
{}
---
{}",
        deployment("cart", &format!("echo {cluster} >index.html; exec /busybox httpd -f")),
        deployment("client", "sleep inf & wait"),
    ));
}

fn deployment(name: &str, script: &str) -> serde_json::Value {
    let labels = json!({"app": name});
    let container = json!({"name": name, "image": BUSYBOX_IMAGE, "command": ["/busybox", "sh", "-c", script]});
    // As process 1, busybox ignores SIGTERM.
    let pod = json!({"containers": [container], "terminationGracePeriodSeconds": 1});
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "namespace": "shop"},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}},
    })
}

/// Returns the address of the application's load balancer.
fn cart_address(node: &Node) -> Ipv4Addr {
    node.balancer_address(80)
}

/// Runs a shell script in the pod `client`.
fn run_in_pod(node: &Node, script: &str) -> Result<String, String> {
    node.try_kubectl(&["-n", "shop", "exec", "deployment/client", "--", "/busybox", "sh", "-ec", script])
}

/// Waits until pods get the clusterIP from each pod of CoreDNS. These reload their configuration at different times.
fn wait_for_forwarding(node: &Node) {
    node.wait_for_rollout("kube-system", "coredns");
    let cluster_ip = node.kubectl(&["-n", "shop", "get", "service/cart", "-o", "jsonpath={.spec.clusterIP}"]);
    wait_for(&format!("the clusterIP in {}", node.name), DEADLINE, || {
        let addresses = "jsonpath={.items[*].status.podIP}";
        let servers =
            node.try_kubectl(&["-n", "kube-system", "get", "pods", "-l", "k8s-app=kube-dns", "-o", addresses])?;
        let lookup = format!("nslookup -type=a {CART} $server | grep -Fx 'Address: {cluster_ip}'");
        run_in_pod(node, &format!("for server in {servers}; do {lookup}; done"))
    });
}

/// Creates an Ingress for `NAME.example.com`. The application's load balancer stands for that of an ingress controller.
fn add_ingress(node: &Node, name: &str) {
    let backend = json!({"service": {"name": "cart", "port": {"number": 80}}});
    let ingress = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": name, "namespace": "shop"},
        "spec": {"defaultBackend": backend, "rules": [{"host": format!("{name}.example.com")}]},
    });
    node.apply(&ingress.to_string());
    let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": cart_address(node)}]}}}).to_string();
    node.kubectl(&["-n", "shop", "patch", "ingress", name, "--subresource=status", "--type=merge", "-p", &status]);
}
