//! Network namespace with BIND, ExternalDNS, load balancers and instances of `signpost publish`.

use std::cell::RefCell;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use signpost_testkit::cluster::{Cluster, Controllers, User, testbed_directory};
use signpost_testkit::dig::{Dig, sorted_addresses};
use signpost_testkit::helper_process::start_backend;
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::{Process, ProcessOptions, command_in};
use signpost_testkit::resolvers::{DnsServer, DnsServerConfig};
use signpost_testkit::signpost::{metric, program};
use signpost_testkit::tunnel::Tunnel;
use signpost_testkit::{assert_holds, check_equal, loopback, repository, wait_for};
use tempfile::TempDir;

/// Deadline that includes the 60 s after which a cluster counts as lost.
pub const DEADLINE: Duration = Duration::from_secs(120);
pub const SHOP: &str = "web.shop.fed.example.com";
pub const CRD_URL: &str = "https://raw.githubusercontent.com/kubernetes-sigs/external-dns/v0.24.0/config/crd/standard/dnsendpoints.externaldns.k8s.io.yaml";

const ZONE: &str = "$TTL 60\n@ SOA ns host 1 3600 600 86400 5\n@ NS ns\nns A 127.0.0.1\n";
pub const BIND_FLAGS: &str = "--provider=rfc2136 --rfc2136-host=127.0.0.1 --rfc2136-port=53 --rfc2136-zone=example.com --rfc2136-insecure --rfc2136-axfr";
/// Permissions that docs/providers.md names for ExternalDNS.
const EXTERNAL_DNS_ROLE: &str = "
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: external-dns, namespace: signpost}
rules:
- {apiGroups: [externaldns.k8s.io], resources: [dnsendpoints], verbs: [get, list, watch]}
- {apiGroups: [externaldns.k8s.io], resources: [dnsendpoints/status], verbs: [update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: external-dns, namespace: signpost}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: external-dns}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: unprivileged}]
";

/// Returns the commands in a section of docs/providers.md, each in one line.
pub fn documented_commands(heading: &str) -> Vec<String> {
    let page = include_str!("../../../docs/providers.md").replace("\\\n", "");
    let section = page.split("\n## ").find(|section| section.starts_with(heading)).expect("the page has the section");
    let blocks = section.split("```sh\n").skip(1).filter_map(|block| block.split("```").next());
    blocks.flat_map(str::lines).map(|line| Vec::from_iter(line.split_whitespace()).join(" ")).collect()
}

pub fn install_crd(cluster: &Cluster) {
    let files = format!("--filename={}", testbed_directory().join("external-dns-crds").display());
    cluster.kubectl(&["apply", "--server-side", &files]);
    cluster.wait_for_watch_cache("externaldns.k8s.io/v1alpha1/dnsendpoints");
}

/// Starts `signpost publish` with the file signpost.yaml in `directory`.
pub fn start_publish(directory: &Path, namespace: Option<&NetworkNamespace>) -> Process {
    let arguments = vec!["publish".to_owned()];
    Process::start(ProcessOptions { name: "publish", program: Path::new(program()), arguments, directory, namespace })
}

/// Returns a Service in the namespace shop.
pub fn service(name: &str, annotations: &str) -> String {
    format!(
        "---\napiVersion: v1\nkind: Service\nmetadata: {{name: {name}, namespace: shop, annotations: {{{annotations}}}}}\n\
         spec: {{type: LoadBalancer, allocateLoadBalancerNodePorts: false, ports: [{{name: http, port: 8080}}]}}\n"
    )
}

/// Returns the EndpointSlice of a Service with one pod.
pub fn slice(service: &str, is_ready: bool) -> String {
    format!(
        "---\napiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\naddressType: IPv4\n\
         metadata: {{name: {service}, namespace: shop, labels: {{kubernetes.io/service-name: {service}}}}}\n\
         ports: [{{name: http, port: 8080}}]\nendpoints: [{{addresses: [10.1.0.1], conditions: {{ready: {is_ready}}}}}]\n"
    )
}

/// DNS provider with the zone example.com, and the clusters whose names it gets.
pub struct Provider {
    /// Load balancer of the Service `web` in each cluster; `None` while it is dead.
    pub load_balancers: [RefCell<Option<Process>>; 2],
    external_dns: Process,
    bind: DnsServer,
    _hub_tunnel: Tunnel,
    /// berlin and oregon.
    pub clusters: [Cluster; 2],
    /// Cluster with the DNSEndpoints.
    hub: Cluster,
    namespace: NetworkNamespace,
    directory: TempDir,
}

impl Provider {
    pub fn start() -> Provider {
        let [hub, berlin, oregon] = std::thread::scope(|scope| {
            let start = |name| scope.spawn(move || Cluster::start_with(name, Controllers::None));
            ["hub", "berlin", "oregon"].map(start).map(|start| start.join().expect("the cause is in the panic above"))
        });
        let namespace = NetworkNamespace::new();
        let directory = tempfile::tempdir().expect("a temporary directory");
        for (number, cluster) in [(1, &berlin), (2, &oregon)] {
            let web = service("web", "signpost.dev/hostname: 'example.com,*.apps.example.com'") + &slice("web", true);
            let dual = service("dual", "signpost.dev/probe: none");
            cluster.apply(&format!("apiVersion: v1\nkind: Namespace\nmetadata: {{name: shop}}\n{web}{dual}"));
            cluster.set_ingress("shop", "web", &[&format!("104.16.{number}.1")]);
            cluster.set_ingress("shop", "dual", &[&format!("104.16.{number}.2"), &format!("2606:4700::{number}")]);
            namespace.run(&format!("ip address add 104.16.{number}.1/32 dev lo"));
        }
        oregon.apply(&service("local", "signpost.dev/probe: none"));
        oregon.set_ingress("shop", "local", &["104.16.2.3"]);
        install_crd(&hub);
        hub.kubectl(&["apply", "-k", &repository().join("config/rbac/publish").display().to_string()]);
        hub.apply(EXTERNAL_DNS_ROLE);
        let options = ["--account", "signpost-publish", "--duration", "1h"];
        hub.write_account_kubeconfig(&directory.path().join("hub.kubeconfig"), &options);
        let _hub_tunnel = Tunnel::start(&namespace, hub.address, hub.address.port());
        let (bind, external_dns) = start_provider(&namespace, directory.path(), &hub);
        let load_balancers = Default::default();
        let clusters = [berlin, oregon];
        let provider =
            Provider { load_balancers, external_dns, bind, _hub_tunnel, clusters, hub, namespace, directory };
        (0..2).for_each(|cluster| provider.start_load_balancer(cluster));
        provider
    }

    pub fn start_load_balancer(&self, cluster: usize) {
        let address = format!("104.16.{}.1:8080", cluster + 1);
        let backend = start_backend(&self.namespace, self.directory.path(), &format!("backend-{cluster}"), &address);
        self.load_balancers[cluster].replace(Some(backend));
    }

    pub fn start_instance(&self, number: u16) -> Instance<'_> {
        self.start_instance_with(number, |_| {})
    }

    /// Starts an instance, after `prepare` was called with its tunnels to the clusters.
    pub fn start_instance_with(&self, number: u16, prepare: impl FnOnce(&[Tunnel; 2])) -> Instance<'_> {
        let admin_port = 1000 * number + 2000;
        let directory = self.directory.path().join(number.to_string());
        let tunnels = [0_u16, 1]
            .map(|n| Tunnel::start(&self.namespace, self.clusters[usize::from(n)].address, admin_port + 1 + n));
        let [berlin, oregon] = [0, 1].map(|n| self.clusters[n].kubeconfig_through(tunnels[n].address));
        let config = format!(
            "zones:\n- {{name: example.com, schema: hosts, claims: [{{suffix: example.com, namespaces: all}}]}}\n\
             - {{name: fed.example.com}}\n\
             clusters: [{{name: berlin, kubeconfig: {berlin:?}}}, {{name: oregon, kubeconfig: {oregon:?}}}, \
             {{name: hub, kubeconfig: ../hub.kubeconfig, export: none, voter: false}}]\n\
             publish: {{cluster: hub}}\nadmin: {{address: '127.0.0.1:{admin_port}'}}\n\
             health: {{quorum: local}}\ndirectives: true\nresolvers: ['127.0.0.1:53']\nlimits: {{syncWait: 5s}}\n"
        );
        fs::create_dir(&directory)
            .and_then(|()| fs::write(directory.join("signpost.yaml"), config))
            .expect("a writable directory");
        prepare(&tunnels);
        let process = start_publish(&directory, Some(&self.namespace));
        Instance { process, tunnels, admin_port, directory, namespace: &self.namespace }
    }

    /// Runs `signpost drain` or `signpost undrain` for berlin.
    pub fn direct(&self, instance: &Instance<'_>, command: &str) {
        let kubeconfig = self.clusters[0].kubeconfig_through_as(instance.tunnels[0].address, User::Admin);
        let result = instance.run(&[command, "berlin", "--kubeconfig", &kubeconfig.display().to_string()]);
        result.unwrap_or_else(|error| panic!("{command}: {error}"));
    }

    pub fn dig(&self) -> Dig<'_> {
        Dig::in_namespace(&self.namespace, self.bind.address)
    }

    pub fn wait_for_answer(&self, name: &str, rtype: &str, addresses: &[&str]) {
        wait_for(&format!("{name} {rtype} at the provider"), DEADLINE, || {
            self.external_dns.check_running().unwrap_or_else(|ended| panic!("{ended}"));
            let found =
                self.dig().address_set(name, rtype).and_then(|found| check_equal(found, sorted_addresses(addresses)));
            found.map_err(|error| format!("{error}\n{}", self.external_dns.log()))
        });
    }

    pub fn wait_for_shop(&self, addresses: &[&str]) {
        self.wait_for_answer(SHOP, "A", addresses);
    }

    /// Returns the names of all objects, and the addresses in them.
    pub fn objects(&self) -> String {
        let fields = "jsonpath={range .items[*]}{.metadata.name}={.spec.endpoints[*].targets[*]};{end}";
        self.hub.kubectl(&["-n", "signpost", "get", "dnsendpoints", "-o", fields])
    }

    /// Returns a text that changes if any object is deleted, even if it is created again.
    pub fn object_uids(&self) -> String {
        self.hub.kubectl(&["-n", "signpost", "get", "dnsendpoints", "-o", "jsonpath={.items[*].metadata.uid}"])
    }
}

/// Starts BIND, and ExternalDNS with the documented flags.
fn start_provider(namespace: &NetworkNamespace, directory: &Path, hub: &Cluster) -> (DnsServer, Process) {
    let file = directory.join("example.com.zone");
    fs::write(&file, ZONE).expect("a writable directory");
    let text = format!(
        "options {{ recursion no; dnssec-validation no; notify no; }};\n\
         zone example.com {{ type primary; file {file:?}; allow-update {{ any; }}; allow-transfer {{ any; }}; }};\n"
    );
    let bind = DnsServer::start_in(namespace, &DnsServerConfig::Bind { text: &text }, "127.0.0.1");
    let command =
        documented_commands("Run ExternalDNS").remove(0).replace("--provider=aws", BIND_FLAGS).replace('\'', "");
    let kubeconfig = format!("--kubeconfig={}", hub.kubeconfig_for(User::Unprivileged).display());
    let arguments = command.split(' ').skip(1).map(str::to_owned).chain([kubeconfig]).collect();
    let name = "external-dns";
    let program = &testbed_directory().join("external-dns");
    (bind, Process::start(ProcessOptions { name, program, arguments, directory, namespace: Some(namespace) }))
}

/// Running `signpost publish`. Dropping it kills the process.
pub struct Instance<'p> {
    process: Process,
    /// Connections to berlin and oregon.
    pub tunnels: [Tunnel; 2],
    admin_port: u16,
    directory: PathBuf,
    namespace: &'p NetworkNamespace,
}

impl Instance<'_> {
    /// Runs a command of Signpost with the instance's configuration, and returns all its output.
    pub fn run(&self, arguments: &[&str]) -> Result<String, String> {
        self.output(program(), arguments)
    }

    pub fn get(&self, path: &str) -> Result<String, String> {
        self.process.check_running().unwrap_or_else(|ended| panic!("{ended}"));
        self.output("curl", &["--silent", "--noproxy", "*", &format!("http://{}{path}", loopback(self.admin_port))])
    }

    fn output(&self, program: &str, arguments: &[&str]) -> Result<String, String> {
        let mut command = command_in(Some(self.namespace), Path::new(program), arguments);
        let output = command.current_dir(&self.directory).output().expect("the program starts");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    pub fn metric(&self, name: &str) -> Result<u32, String> {
        metric(&self.get("/metrics")?, name).map(|value| value as u32).ok_or(format!("no metric {name}"))
    }

    pub fn wait_for_metric(&self, name: &str, value: u32) {
        wait_for(name, DEADLINE, || check_equal(self.metric(name)?, value));
    }

    pub fn assert_leads_without_writes(&self) {
        self.wait_for_metric("signpost_publish_leader", 1);
        assert_holds("no write", super::SEVERAL_PROBES, || {
            check_equal(self.metric("signpost_publish_writes_total")?, 0)
        });
    }

    /// Sends SIGTERM and waits for the end.
    pub fn stop(self) {
        assert!(self.process.terminate(DEADLINE).success());
    }
}

impl Drop for Instance<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("end of the log in {}:\n{}", self.directory.display(), self.process.log());
        }
    }
}
