//! Clusters with real API servers, load balancers that can fail, and one instance of Signpost for each cluster.
//!
//! Each instance has its own network namespace. It is connected to a common one, in which the load balancers listen.
//! The program must run the helper processes `backend` and `relay`, see [`crate::helper_process`].

use std::collections::BTreeSet;
use std::ops::Deref;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::cluster::{Cluster, Controllers, User};
use crate::dig::{Dig, third_octets};
use crate::helper_process::start_backend;
use crate::namespace::NetworkNamespace;
use crate::process::Process;
use crate::signpost::{MemberSource, Ports, Setup, Signpost, ZONE, metric};
use crate::tunnel::Tunnel;
use crate::{check_equal, try_wait_for, wait_for};

/// Port of the service `web`, whose backends can be stopped.
pub const WEB_PORT: u16 = 8080;
/// Port of the other services, whose backends always run.
pub const OTHER_PORT: u16 = 9090;
/// Deadline that also suffices on a loaded machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Starts three API servers.
pub fn start_clusters() -> Vec<Cluster> {
    std::thread::scope(|scope| {
        let names = ["cluster-1", "cluster-2", "cluster-3"];
        let starts = names.map(|name| scope.spawn(move || Cluster::start_with(name, Controllers::None)));
        starts.into_iter().map(|start| start.join().expect("the cause is in the panic above")).collect()
    })
}

/// Returns an address of a cluster. Clusters count from 1. The address number 1 is that of `web`.
pub fn address(cluster: usize, n: u16) -> String {
    format!("104.16.{cluster}.{n}")
}

/// Returns the manifests of a LoadBalancer Service and its namespace.
pub fn service(namespace: &str, name: &str, port: u16) -> String {
    format!(
        "---
apiVersion: v1
kind: Namespace
metadata: {{name: {namespace}}}
---
apiVersion: v1
kind: Service
metadata: {{name: {name}, namespace: {namespace}, labels: {{test: '1'}}}}
spec: {{type: LoadBalancer, allocateLoadBalancerNodePorts: false, ports: [{{name: http, port: {port}}}]}}
"
    )
}

/// Returns the metric with the number of a cluster's counted instances.
pub fn voter_metric(cluster: usize) -> String {
    format!("signpost_health_voter_replicas{{cluster=\"cluster-{cluster}\"}}")
}

/// Services and configuration of [`VotingClusters`].
#[derive(Clone, Copy)]
pub struct VotingOptions<'a> {
    /// Kubernetes namespace of the services.
    pub namespace: &'a str,
    /// Number of clusters that are used: 2 or 3.
    pub clusters: usize,
    /// Number of services beside `web` in each cluster, each with an address of its own.
    pub other_services: u16,
    /// Names of further services that share the load balancer of `web`.
    pub aliases: &'a [&'a str],
    /// True for `quorum: local`.
    pub decides_alone: bool,
    /// Further keys of the section `health`.
    pub health: &'a str,
    /// Function that changes the configuration of each instance.
    pub configure: &'a dyn Fn(&mut Setup),
}

impl<'a> VotingOptions<'a> {
    /// Returns three voters with the default settings.
    pub fn new(namespace: &'a str) -> VotingOptions<'a> {
        let aliases = &[];
        let configure = &|_: &mut Setup| {};
        VotingOptions {
            namespace,
            clusters: 3,
            other_services: 2,
            aliases,
            decides_alone: false,
            health: "",
            configure,
        }
    }
}

/// Instance with its network.
pub struct TestInstance {
    pub signpost: Signpost,
    /// Connections to the API servers of all clusters.
    pub tunnels: Vec<Tunnel>,
    pub namespace: NetworkNamespace,
    setup: Setup,
}

impl TestInstance {
    pub fn start(namespace: NetworkNamespace, tunnels: Vec<Tunnel>, setup: Setup) -> TestInstance {
        let signpost = Signpost::spawn(&setup, Ports::fixed(), Some(&namespace));
        TestInstance { signpost, tunnels, namespace, setup }
    }

    /// Stops the program with SIGTERM, calls `meanwhile`, and starts the program again.
    pub fn restart(self, meanwhile: impl FnOnce(&NetworkNamespace)) -> TestInstance {
        self.signpost.stop();
        meanwhile(&self.namespace);
        TestInstance::start(self.namespace, self.tunnels, self.setup)
    }

    /// Returns a client of the external listener.
    pub fn dig(&self) -> Dig<'_> {
        Dig::in_namespace(&self.namespace, self.signpost.ports.external)
    }
}

/// Clusters with their instances and backends. `C` owns or borrows the result of [`start_clusters`].
pub struct VotingClusters<C> {
    /// Instance of each cluster that has not been lost.
    pub instances: Vec<TestInstance>,
    /// Backend of `web` in each cluster, or `None` if it is stopped.
    backends: Vec<Option<Process>>,
    _others: Process,
    hub: NetworkNamespace,
    directory: TempDir,
    namespace: String,
    other_services: u16,
    pub clusters: C,
}

impl<C: Deref<Target = Vec<Cluster>>> VotingClusters<C> {
    /// Starts everything, and waits until all addresses are up and all votes count.
    pub fn start(clusters: C, options: VotingOptions<'_>) -> VotingClusters<C> {
        let VotingOptions { namespace, other_services, .. } = options;
        let hub = NetworkNamespace::new();
        let used = &clusters[..options.clusters];
        for (n, cluster) in (1..).zip(used) {
            cluster.repair();
            // The backends of earlier tests have ended, so their services would be down.
            cluster.kubectl(&["delete", "services", "--all-namespaces", "--selector=test=1"]);
            let web = ["web"].iter().chain(options.aliases).map(|name| ((*name).to_owned(), WEB_PORT, 1));
            let services: Vec<_> =
                web.chain((0..other_services).map(|i| (format!("other-{i}"), OTHER_PORT, 2 + i))).collect();
            cluster.apply(&services.iter().map(|(name, port, _)| service(namespace, name, *port)).collect::<String>());
            services.iter().for_each(|(name, _, i)| cluster.set_ingress(namespace, name, &[&address(n, *i)]));
            (1..=1 + other_services).for_each(|i| hub.run(&format!("ip address add {}/32 dev lo", address(n, i))));
        }
        // Packets to an address that was deleted get no response.
        hub.run("ip route add blackhole 104.16.0.0/16");
        let directory = tempfile::tempdir().expect("a temporary directory can be created");
        let _others = start_backend(&hub, directory.path(), "others", &format!("0.0.0.0:{OTHER_PORT}"));
        let backends = used.iter().map(|_| None).collect();
        let namespace = namespace.to_owned();
        let mut all = VotingClusters {
            instances: Vec::new(),
            backends,
            _others,
            hub,
            directory,
            namespace,
            other_services,
            clusters,
        };
        (1..=options.clusters).for_each(|cluster| all.start_backend(cluster));
        all.instances = (1..=options.clusters).map(|own| all.start_instance(own, options)).collect();
        (1..=options.clusters).for_each(|own| all.wait_until_healthy(own, options));
        all
    }

    /// Returns the state directory of a cluster's instance.
    pub fn state_directory(&self, own: usize) -> PathBuf {
        self.directory.path().join(format!("state-{own}"))
    }

    fn start_instance(&self, own: usize, options: VotingOptions<'_>) -> TestInstance {
        let namespace = self.hub.create_peer(own as u8);
        let clusters = &self.clusters[..options.clusters];
        let tunnel =
            |(n, cluster): (u16, &Cluster)| Tunnel::start(&namespace, cluster.address, 7_000 + 10 * own as u16 + n);
        let tunnels: Vec<Tunnel> = (1..).zip(clusters).map(tunnel).collect();
        let source = |(n, (cluster, tunnel)): (usize, (&Cluster, &Tunnel))| {
            let user = if n == own { User::Voter } else { User::Reader };
            MemberSource::Kubeconfig(cluster.kubeconfig_through_as(tunnel.address, user))
        };
        let mut setup = Setup::new((1..).zip(clusters.iter().zip(&tunnels)).map(source).collect())
            .with_pod_name(&format!("r{own}"));
        let quorum = if options.decides_alone { "local" } else { "majority" };
        let health = options.health;
        let state = self.state_directory(own);
        setup.sections = format!(
            "cluster: cluster-{own}\nhealth: {{quorum: {quorum}, {health}}}\nstate: {{directory: '{}'}}\n",
            state.display()
        );
        (options.configure)(&mut setup);
        TestInstance::start(namespace, tunnels, setup)
    }

    fn wait_until_healthy(&self, own: usize, options: VotingOptions<'_>) {
        let addresses = |clusters: usize| clusters as f64 * f64::from(1 + options.other_services);
        // A voter does not vote Up on its own cluster.
        let judged = options.clusters - usize::from(!options.decides_alone);
        self.wait_for_metric(own, "signpost_health_own_votes{vote=\"up\"}", addresses(judged));
        if !options.decides_alone {
            (1..=options.clusters).for_each(|cluster| self.wait_for_metric(own, &voter_metric(cluster), 1.0));
        }
    }

    pub fn start_backend(&mut self, cluster: usize) {
        let name = format!("backend-{cluster}");
        let address = format!("{}:{WEB_PORT}", address(cluster, 1));
        self.backends[cluster - 1] = Some(start_backend(&self.hub, self.directory.path(), &name, &address));
    }

    /// Lets the load balancer of `web` refuse connections.
    pub fn stop_backend(&mut self, cluster: usize) {
        self.backends[cluster - 1].take().expect("the backend is running").kill();
    }

    /// Lets an address of a cluster drop all packets.
    pub fn silence(&self, cluster: usize, n: u16) {
        self.hub.run(&format!("ip address delete {}/32 dev lo", address(cluster, n)));
    }

    /// Ends the last cluster: its instance and API server are killed, and its addresses drop all packets.
    pub fn lose_last_cluster(&mut self) {
        let cluster = self.instances.len();
        (1..=1 + self.other_services).for_each(|n| self.silence(cluster, n));
        self.instances.pop().expect("a cluster is left").signpost.kill();
        self.clusters[cluster - 1].kill();
    }

    /// Checks that the answers of all instances to a client without a location contain exactly these clusters.
    pub fn check_answers(&self, clusters: &[u8]) -> Result<(), String> {
        let expected: BTreeSet<u8> = clusters.iter().copied().collect();
        (1..).zip(&self.instances).try_for_each(|(n, instance)| {
            instance.signpost.check_running()?;
            let addresses = instance.dig().addresses(&format!("web.{}.{ZONE}", self.namespace), "A")?;
            check_equal(third_octets(&addresses), expected.clone()).map_err(|why| format!("instance {n}: {why}"))
        })
    }

    /// Waits until all instances return these clusters, and returns the time that it took.
    pub fn wait_for_answers(&self, what: &str, clusters: &[u8]) -> Duration {
        let start = Instant::now();
        if let Err(why) = try_wait_for(TIMEOUT, || self.check_answers(clusters)) {
            let logs = self.instances.iter().map(|instance| instance.signpost.log() + "\n").collect::<String>();
            let metrics = self.metrics(1).unwrap_or_default();
            panic!("after {TIMEOUT:?} still not: {what}; last difference: {why}\n{logs}\n{metrics}");
        }
        start.elapsed()
    }

    pub fn metrics(&self, instance: usize) -> Result<String, String> {
        self.get(instance, "/metrics")
    }

    /// Returns the body of a response of an instance's admin interface.
    pub fn get(&self, instance: usize, path: &str) -> Result<String, String> {
        let TestInstance { namespace, signpost, .. } = &self.instances[instance - 1];
        signpost.http_get_in(namespace, path)
    }

    pub fn wait_for_metric(&self, instance: usize, name: &str, value: f64) {
        wait_for(name, TIMEOUT, || check_equal(metric(&self.metrics(instance)?, name), Some(value)));
    }
}
