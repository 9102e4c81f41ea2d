//! Kubernetes clusters that run real Pods, without a container engine, a registry or a virtual machine. They need root.
//!
//! Each cluster is one node with the control plane, kubelet, kube-proxy, containerd and CoreDNS. A node is one process
//! tree in its own namespaces, which `nodes/node.sh` sets up. It changes no cgroup, setting or mount of the machine.
//!
//! The network namespace of [`Validators`] is the Internet: it routes between the nodes, and has their resolver. Cluster N
//! has the node 10.0.N.2. A load balancer gets `spec.loadBalancerIP`, or else 104.16.N.X, where X is the last two digits
//! of its first port.
//!
//! The nodes enforce neither NetworkPolicies nor limits of CPU and memory.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::cluster::{search_path, testbed_directory};
use crate::image::Image;
use crate::kubectl::Kubectl;
use crate::namespace::NetworkNamespace;
use crate::process::{Process, ProcessOptions, command_in, run_to_end};
use crate::validators::{PUBLIC_RESOLVER, Validators};
use crate::{repository, try_wait_for, wait_for};

/// Image with the static `/busybox`, which has `sh`, `httpd`, `wget` and `nslookup`. All nodes have it.
pub const BUSYBOX_IMAGE: &str = "localhost/busybox:1";
/// Image of CoreDNS, under the name that `node.sh` gives to kubeadm.
const COREDNS_IMAGE: &str = "localhost/coredns:1";

/// Longest step of the start on a loaded machine. The whole start takes 30 s on an idle one.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// Longest time that the kernel needs to end all processes of a node.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// Rules of iptables that drop all packets from and to the Internet, without the option that adds or deletes them.
const CUT_RULES: [&str; 2] = ["PREROUTING -t raw -i hub -j DROP", "POSTROUTING -t mangle -o hub -j DROP"];

/// Name and location of a cluster.
#[derive(Debug, Clone, Copy)]
pub struct Site {
    /// Name of the node, the cluster and its context in the kubeconfig.
    pub name: &'static str,
    /// Value of the node's label `topology.kubernetes.io/region`.
    pub region: &'static str,
}

/// Running cluster of one node. Dropping it ends all its processes.
pub struct Node {
    pub name: &'static str,
    /// Third octet of the cluster's addresses, starting at 1.
    pub number: u8,
    /// `unshare`, whose child is process 1 of the node.
    process: Process,
    network: NetworkNamespace,
    directory: TempDir,
}

impl Node {
    /// Starts one cluster for each site, gives them the images, and waits until their CoreDNS is ready.
    pub fn start_all(sites: &[Site], internet: &Validators, images: &[&Image]) -> Vec<Node> {
        let router = &internet.sandbox.namespace;
        router.run("sysctl --write net.ipv4.ip_forward=1");
        let nodes: Vec<Node> = sites.iter().zip(1..).map(|(site, number)| Node::boot(site, number, router)).collect();

        let busybox = Image::with_program(BUSYBOX_IMAGE, Path::new("/bin/busybox"), &["/busybox", "sleep", "inf"]);
        let coredns = Image::with_program(COREDNS_IMAGE, &testbed_directory().join("coredns"), &["/coredns"]);
        for node in &nodes {
            node.wait_for("containerd", "ctr version");
            for image in [&busybox, &coredns].iter().chain(images) {
                node.import(image);
            }
        }
        for node in &nodes {
            node.wait_for("the API server", "test -e /var/log/kubelet.log");
            node.wait_for(
                "kubeadm's CoreDNS",
                "kubeadm init phase addon coredns --config /etc/kubernetes/kubeadm.yaml",
            );
        }
        for node in &nodes {
            node.wait_for_rollout("kube-system", "coredns");
        }
        nodes
    }

    fn boot(site: &Site, number: u8, router: &NetworkNamespace) -> Node {
        let network = router.create_peer(number);
        // With this source address, the clients and the resolvers on the router have one public address.
        router.run(&format!("ip route add 104.16.{number}.0/24 via 10.0.{number}.2 src {PUBLIC_RESOLVER}"));

        let directory = tempfile::tempdir().expect("the temporary directory is writable");
        let script = repository().join("crates/testkit/src/nodes/node.sh");
        let options = ["--mount", "--pid", "--uts", "--ipc", "--kill-child", "--mount-proc", "--propagation=private"];
        let mut arguments = Vec::from(options.map(String::from));
        arguments.extend(["env".to_owned(), format!("PATH={}", search_path())]);
        arguments.extend(["bash".to_owned(), script.display().to_string()]);
        arguments.extend([site.name, &number.to_string(), site.region, PUBLIC_RESOLVER].map(String::from));
        let process = Process::start(ProcessOptions {
            name: "boot",
            program: Path::new("unshare"),
            arguments,
            directory: directory.path(),
            namespace: Some(&network),
        });
        // Before this line, commands could enter the namespaces while these still have the files of the machine.
        wait_for(&format!("the configuration of {}", site.name), START_TIMEOUT, || {
            process.check_running().unwrap_or_else(|ended| panic!("{ended}"));
            let log = process.log();
            if log.contains("node: configured") { Ok(()) } else { Err(log) }
        });
        Node { name: site.name, number, process, network, directory }
    }

    /// Returns the address of the load balancer whose first port is `port`.
    pub fn balancer_address(&self, port: u16) -> Ipv4Addr {
        Ipv4Addr::new(104, 16, self.number, (port % 100) as u8)
    }

    /// Returns the directory with all files of the node. The logs of its programs and containers are in `log/`.
    pub fn disk(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the path of an administrator's kubeconfig. It works on the node and on the Internet.
    pub fn kubeconfig(&self) -> PathBuf {
        self.disk().join("kubeconfig")
    }

    /// Runs kubectl on the node, so that it also works while the cluster is cut off. Returns its output.
    pub fn kubectl(&self, arguments: &[&str]) -> String {
        self.try_kubectl(arguments).unwrap_or_else(|error| panic!("cluster {}: {error}", self.name))
    }

    pub fn try_kubectl(&self, arguments: &[&str]) -> Result<String, String> {
        self.administrator().run(arguments, "")
    }

    /// Applies any number of YAML documents.
    pub fn apply(&self, manifests: &str) {
        self.try_apply(manifests).unwrap_or_else(|error| panic!("cluster {}: {error}\n{manifests}", self.name));
    }

    pub fn try_apply(&self, manifests: &str) -> Result<(), String> {
        self.administrator().apply(manifests)
    }

    /// Waits until all Pods of a Deployment are current and ready.
    pub fn wait_for_rollout(&self, namespace: &str, deployment: &str) {
        let command = format!("kubectl --namespace {namespace} rollout status deployment/{deployment} --timeout 20s");
        self.wait_for(&format!("the Pods of {deployment}"), &command);
    }

    /// Makes an image available to Pods.
    pub fn import(&self, image: &Image) {
        self.run(&format!("ctr --namespace k8s.io images import '{}'", image.save().display()));
    }

    /// Runs a shell script as root of the node, where it sees only the node's processes. Returns its output.
    pub fn run(&self, script: &str) -> String {
        self.try_run(script).unwrap_or_else(|error| panic!("node {}: {script}: {error}", self.name))
    }

    pub fn try_run(&self, script: &str) -> Result<String, String> {
        let target = self.process.id().to_string();
        // `unshare` itself stays in the machine's PID namespace.
        let pid = format!("--pid=/proc/{target}/ns/pid_for_children");
        let arguments = ["--target", &target, "--net", "--mount", "--uts", "--ipc", &pid, "sh", "-ec", script];
        let mut command = command_in(None, Path::new("nsenter"), &arguments);
        command.env_clear().env("PATH", search_path()).env("HOME", "/run");
        command.env("KUBECONFIG", self.kubeconfig());
        run_to_end(&mut command, "")
    }

    /// Drops all packets between the cluster and the Internet silently. The cluster keeps running.
    pub fn cut_off(&self) {
        for rule in CUT_RULES {
            self.run(&format!("iptables --insert {rule}"));
        }
    }

    /// Undoes [`Node::cut_off`].
    pub fn reconnect(&self) {
        for rule in CUT_RULES {
            self.run(&format!("iptables --delete {rule}"));
        }
    }

    /// Drops the packets from the Internet to the load balancer whose first port is `port`. Pods still reach its address,
    /// because kube-proxy sends their connections straight to the Service.
    pub fn break_balancer(&self, port: u16) {
        self.run(&format!("iptables --insert {}", self.balancer_rule(port)));
    }

    /// Undoes [`Node::break_balancer`].
    pub fn repair_balancer(&self, port: u16) {
        self.run(&format!("iptables --delete {}", self.balancer_rule(port)));
    }

    fn balancer_rule(&self, port: u16) -> String {
        format!("PREROUTING -t raw -i hub -d {} -j DROP", self.balancer_address(port))
    }

    fn administrator(&self) -> Kubectl<'_> {
        Kubectl { kubeconfig: self.kubeconfig(), directory: self.disk(), namespace: Some(&self.network) }
    }

    /// Repeats a script on the node until it succeeds.
    fn wait_for(&self, expected: &str, script: &str) {
        wait_for(&format!("{expected} in {}", self.name), START_TIMEOUT, || {
            self.process.check_running().unwrap_or_else(|ended| panic!("{ended}"));
            self.try_run(script)
        });
    }

    /// Prints the Pods, and the ends of the logs of the node's programs and of Signpost's containers.
    fn print_state(&self) {
        let script = "exec 2>&1
            kubectl get pods --all-namespaces --request-timeout 5s || true
            tail --lines 5 /var/log/*.log | cut --characters -300
            tail --lines 30 /var/log/containers/signpost* | cut --characters -300";
        let state = self.try_run(script).unwrap_or_else(|error| error);
        eprintln!("state of the node {}:\n{}{state}", self.name, self.process.log());
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if thread::panicking() && self.process.exit_status().is_none() {
            self.print_state();
        }
        // The directory can only be deleted completely when no process writes to it. `unshare` ignores this signal.
        // Process 1 exits, the kernel kills all others, and only then `unshare` ends.
        self.process.signal(Signal::TERM);
        let _ = try_wait_for(STOP_TIMEOUT, || self.process.exit_status().ok_or_else(String::new));
    }
}
