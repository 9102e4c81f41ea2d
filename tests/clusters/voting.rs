//! Health checks with a majority of three clusters. Each cluster has a real API server and one instance of
//! the program. Each instance has its own network namespace, connected to a common one in which real backends
//! listen.

mod forgery;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use signpost_testkit::cluster::{Cluster, Controllers, User};
use signpost_testkit::dig::{Dig, third_octets};
use signpost_testkit::helper_process::start_backend;
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::Process;
use signpost_testkit::shared::{FixtureGuard, SharedFixture};
use signpost_testkit::signpost::{MemberSource, Ports, Setup, Signpost, ZONE, metric};
use signpost_testkit::tunnel::Tunnel;
use signpost_testkit::{assert_holds, check_equal, try_wait_for, wait_for};

/// Port of the service `web`, whose backends the tests stop.
const WEB_PORT: u16 = 8080;
/// Port of the other services, whose backends always run.
const OTHER_PORT: u16 = 9090;
/// Additional addresses of each cluster. With them, `web` is too small to open the circuit breaker.
const OTHER_ADDRESSES: u16 = 2;
/// Longest time from the failure of a backend to the last answer that contains it.
const MAX_DETECTION_TIME: Duration = Duration::from_secs(20);
/// Longest time from the recovery of a backend to the first answer that contains it.
const MAX_RECOVERY_TIME: Duration = Duration::from_secs(30);
/// Fast probes for tests that do not measure times.
const FAST_PROBES: &str = "interval: 1s, timeout: 1s, fall: 2, rise: 2";
/// Deadline that also suffices on a loaded machine. The measured times are printed.
const TIMEOUT: Duration = Duration::from_secs(60);

static CLUSTERS: SharedFixture<Vec<Cluster>> = SharedFixture::new(|| {
    std::thread::scope(|scope| {
        let names = ["cluster-1", "cluster-2", "cluster-3"];
        let starts = names.map(|name| scope.spawn(move || Cluster::start_with(name, Controllers::None)));
        starts.into_iter().map(|start| start.join().expect("the cause is in the panic above")).collect()
    })
});

fn address(cluster: usize, n: u16) -> String {
    format!("104.16.{cluster}.{n}")
}

fn service(namespace: &str, name: &str, port: u16) -> String {
    format!(
        "---
apiVersion: v1
kind: Namespace
metadata: {{name: {namespace}}}
---
apiVersion: v1
kind: Service
metadata: {{name: {name}, namespace: {namespace}}}
spec: {{type: LoadBalancer, allocateLoadBalancerNodePorts: false, ports: [{{name: http, port: {port}}}]}}
"
    )
}

struct TestInstance {
    namespace: NetworkNamespace,
    /// Connections to the API servers of all clusters.
    tunnels: Vec<Tunnel>,
    signpost: Signpost,
}

impl TestInstance {
    fn start(namespace: NetworkNamespace, tunnels: Vec<Tunnel>, setup: &Setup) -> TestInstance {
        let signpost = Signpost::spawn(setup, Ports::fixed(), Some(&namespace));
        TestInstance { namespace, tunnels, signpost }
    }
}

/// Three voting clusters with their instances and backends.
struct VotingClusters {
    instances: Vec<TestInstance>,
    /// Backend of `web` in each cluster, or `None` if it is stopped.
    backends: Vec<Option<Process>>,
    /// Number of the address that `web` has in each cluster.
    address_numbers: [u16; 3],
    _others: Process,
    hub: NetworkNamespace,
    directory: tempfile::TempDir,
    /// Kubernetes namespace of the services.
    namespace: &'static str,
    clusters: FixtureGuard<Vec<Cluster>>,
}

impl VotingClusters {
    /// Starts everything, and waits until all votes count. `settings` are those of the section `health`.
    fn new(namespace: &'static str, settings: &str) -> VotingClusters {
        let clusters = CLUSTERS.lock();
        clusters.iter().for_each(Cluster::repair);
        for (n, cluster) in (1..).zip(clusters.iter()) {
            // The backends of earlier tests have ended, so their services would be down.
            cluster.kubectl(&["delete", "services", "--all-namespaces", "--selector=test=1"]);
            let others =
                (0..OTHER_ADDRESSES).map(|n| service(namespace, &format!("other-{n}"), OTHER_PORT)).collect::<String>();
            cluster.apply(&(service(namespace, "web", WEB_PORT) + &others));
            cluster.kubectl(&["-n", namespace, "label", "services", "--all", "test=1"]);
            cluster.set_ingress(namespace, "web", &[&address(n, 1)]);
            (0..OTHER_ADDRESSES)
                .for_each(|i| cluster.set_ingress(namespace, &format!("other-{i}"), &[&address(n, 2 + i)]));
        }
        let hub = NetworkNamespace::new();
        let directory = tempfile::tempdir().expect("a temporary directory can be created");
        for cluster in 1..=3 {
            for n in 1..=1 + OTHER_ADDRESSES {
                hub.run(&format!("ip address add {}/32 dev lo", address(cluster, n)));
            }
        }
        let _others = start_backend(&hub, directory.path(), "others", &format!("0.0.0.0:{OTHER_PORT}"));
        let instances = (1..=3).map(|own| start_instance(&hub, &clusters, own, settings)).collect();
        let backends = vec![None, None, None];
        let address_numbers = [1; 3];
        let mut test =
            VotingClusters { instances, address_numbers, backends, _others, hub, directory, namespace, clusters };
        (1..=3).for_each(|cluster| test.start_backend(cluster));
        test.wait_for_answers("all clusters are included", TIMEOUT, &[1, 2, 3]);
        for own in 1..=3 {
            wait_for("all voters are counted", TIMEOUT, || {
                let metrics = test.metrics(own)?;
                let counted = (1..=3).filter(|n| metric(&metrics, &voter_metric(*n)) == Some(1.0)).count();
                let own = metric(&metrics, "signpost_health_own_report_counted");
                check_equal((counted, own), (3, Some(1.0))).map_err(|why| format!("{why}\n{metrics}"))
            });
        }
        test
    }

    fn start_backend(&mut self, cluster: usize) {
        let name = format!("backend-{cluster}");
        let address = format!("{}:{WEB_PORT}", address(cluster, self.address_numbers[cluster - 1]));
        self.backends[cluster - 1] = Some(start_backend(&self.hub, self.directory.path(), &name, &address));
    }

    fn stop_backend(&mut self, cluster: usize) {
        self.backends[cluster - 1].take().expect("the backend is running").kill();
    }

    /// Gives `web` a new address, which has no earlier transitions.
    fn change_address(&mut self, cluster: usize, n: u16) {
        self.stop_backend(cluster);
        self.address_numbers[cluster - 1] = n;
        let new = address(cluster, n);
        self.hub.run(&format!("ip address add {new}/32 dev lo"));
        self.start_backend(cluster);
        self.clusters[cluster - 1].set_ingress(self.namespace, "web", &[&new]);
        let all = f64::from(3 * (1 + OTHER_ADDRESSES));
        for own in 1..=3 {
            wait_for("all endpoints are up", TIMEOUT, || {
                let metrics = self.metrics(own)?;
                check_equal(metric(&metrics, "signpost_health_endpoints{health=\"up\"}"), Some(all))
                    .map_err(|_| metrics)
            });
        }
    }

    /// Returns the clusters in an instance's answer to a client outside the clusters.
    fn included_clusters(&self, instance: usize) -> Result<BTreeSet<u8>, String> {
        let TestInstance { namespace, signpost, .. } = &self.instances[instance - 1];
        signpost.check_running()?;
        let dig = Dig::in_namespace(namespace, signpost.ports.external);
        let name = format!("web.{}.{ZONE}", self.namespace);
        Ok(third_octets(&dig.addresses(&name, "A")?))
    }

    /// Checks that the answers of all instances contain exactly these clusters.
    fn check_answers(&self, clusters: &[u8]) -> Result<(), String> {
        let expected: BTreeSet<u8> = clusters.iter().copied().collect();
        for instance in 1..=3 {
            check_equal(self.included_clusters(instance)?, expected.clone())
                .map_err(|why| format!("instance {instance}: {why}"))?;
        }
        Ok(())
    }

    /// Waits until all instances return these clusters, and returns the time that it took.
    fn wait_for_answers(&self, what: &str, deadline: Duration, clusters: &[u8]) -> Duration {
        let start = Instant::now();
        if let Err(why) = try_wait_for(deadline, || self.check_answers(clusters)) {
            let logs = self.instances.iter().map(|instance| instance.signpost.log() + "\n").collect::<String>();
            panic!(
                "after {deadline:?} still not: {what}; last difference: {why}\n{logs}\n{}",
                self.metrics(1).unwrap_or_default()
            );
        }
        start.elapsed()
    }

    fn metrics(&self, instance: usize) -> Result<String, String> {
        self.get(instance, "/metrics")
    }

    fn get(&self, instance: usize, path: &str) -> Result<String, String> {
        let TestInstance { namespace, signpost, .. } = &self.instances[instance - 1];
        signpost.http_get_in(namespace, path)
    }

    fn wait_for_metric(&self, instance: usize, name: &str, value: f64) {
        wait_for(name, TIMEOUT, || check_equal(metric(&self.metrics(instance)?, name), Some(value)));
    }
}

/// Returns the metric with the number of a cluster's counted instances.
fn voter_metric(n: usize) -> String {
    format!("signpost_health_voter_replicas{{cluster=\"cluster-{n}\"}}")
}

/// Starts the instance of the cluster `own`.
fn start_instance(hub: &NetworkNamespace, clusters: &[Cluster], own: usize, settings: &str) -> TestInstance {
    let namespace = hub.create_peer(own as u8);
    let tunnel =
        |(n, cluster): (u16, &Cluster)| Tunnel::start(&namespace, cluster.address, 7_000 + 10 * own as u16 + n);
    let tunnels: Vec<Tunnel> = (1..).zip(clusters).map(tunnel).collect();
    let source = |(n, (cluster, tunnel)): (usize, (&Cluster, &Tunnel))| {
        let user = if n == own { User::Voter } else { User::Reader };
        MemberSource::Kubeconfig(cluster.kubeconfig_through_as(tunnel.address, user))
    };
    let mut setup = Setup::new((1..).zip(clusters.iter().zip(&tunnels)).map(source).collect());
    setup.sections = format!("health: {{quorum: majority, cluster: cluster-{own}, replica: r{own}, {settings}}}\n");
    TestInstance::start(namespace, tunnels, &setup)
}

/// Measures the times until a failed backend is omitted, and until it is included again. `SIGNPOST_RUNS` sets
/// the number of runs.
#[test]
fn a_backend_that_fails_is_omitted_until_it_recovers() {
    let runs: usize = std::env::var("SIGNPOST_RUNS").ok().and_then(|runs| runs.parse().ok()).unwrap_or(1);
    let mut test = VotingClusters::new("failure", "interval: 5s");
    let (mut omitted, mut included) = (Vec::new(), Vec::new());
    for run in 0..runs {
        let failed = 1 + run % 3;
        if run >= 3 {
            // An address that has failed in the last ten minutes would return later.
            test.change_address(failed, 20 + run as u16);
        }
        let others: Vec<u8> = (1..=3).filter(|n| usize::from(*n) != failed).collect();
        test.stop_backend(failed);
        omitted.push(test.wait_for_answers("the failed cluster is omitted", TIMEOUT, &others).as_secs_f64());
        test.start_backend(failed);
        let all = test.wait_for_answers("the recovered cluster is included", 3 * TIMEOUT, &[1, 2, 3]);
        included.push(all.as_secs_f64());
        eprintln!("run {run}: omitted after {:.1} s, included again after {:.1} s", omitted[run], included[run]);
    }
    for (what, times, limit) in
        [("omitted", &mut omitted, MAX_DETECTION_TIME), ("included again", &mut included, MAX_RECOVERY_TIME)]
    {
        times.sort_by(f64::total_cmp);
        let [min, median, max] = [0, times.len() / 2, times.len() - 1].map(|n| times[n]);
        eprintln!("{what} in {runs} runs: {min:.1} s to {max:.1} s, median {median:.1} s, limit {limit:?}");
    }
}

#[test]
fn an_isolated_instance_removes_nothing() {
    let test = VotingClusters::new("isolated", FAST_PROBES);
    let TestInstance { namespace, tunnels, .. } = &test.instances[0];
    namespace.run("ip link set hub down");
    tunnels.iter().for_each(|tunnel| tunnel.proxy.pause());
    test.wait_for_metric(1, "signpost_health_isolated", 1.0);
    // The votes of the isolated instance expire after 20 s.
    assert_holds("nothing is removed", Duration::from_secs(25), || test.check_answers(&[1, 2, 3]));
    for (instance, counted) in [(1, 0.0), (2, 0.0), (3, 0.0)] {
        test.wait_for_metric(instance, &voter_metric(1), counted);
    }
    test.wait_for_metric(2, &voter_metric(3), 1.0);
    namespace.run("ip link set hub up");
    namespace.run("ip route add default via 10.0.1.1");
    tunnels.iter().for_each(|tunnel| tunnel.proxy.resume());
    test.wait_for_metric(1, "signpost_health_isolated", 0.0);
    test.wait_for_metric(2, &voter_metric(1), 1.0);
    test.wait_for_metric(1, &voter_metric(2), 1.0);
}

#[test]
fn two_clusters_that_cannot_reach_the_third_one_remove_it() {
    let test = VotingClusters::new("two", FAST_PROBES);
    let block = |instance: usize| {
        test.instances[instance - 1].namespace.run(&format!("ip route add blackhole {}/32", address(3, 1)));
    };
    block(1);
    // One Down vote moves the address behind the others of its band, but only in the answers of the instance that
    // cannot reach it.
    let suspects = "signpost_health_endpoints{health=\"suspect\"}";
    test.wait_for_metric(1, suspects, 1.0);
    let explained = wait_for("the vote of the first cluster", TIMEOUT, || {
        let text = test.get(2, &format!("/explain?name=web.two.{ZONE}"))?;
        let explained: serde_json::Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
        if explained["service"]["health"][2]["votes"][0]["vote"] == "down" { Ok(explained) } else { Err(text) }
    });
    assert_holds("one vote removes nothing", Duration::from_secs(5), || test.check_answers(&[1, 2, 3]));
    [2, 3].into_iter().for_each(|instance| test.wait_for_metric(instance, suspects, 0.0));
    let endpoint = &explained["service"]["health"][2];
    let votes = |field: &str| {
        let votes = endpoint["votes"].as_array().expect("a list of votes").iter();
        votes.map(|vote| vote[field].as_str().expect("a text").to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(endpoint["endpoint"], format!("{}:{WEB_PORT}", address(3, 1)), "{explained}");
    assert_eq!((&endpoint["cluster"], &endpoint["health"]), (&"cluster-3".into(), &"up".into()), "{explained}");
    assert_eq!(votes("cluster"), ["cluster-1", "cluster-2", "cluster-3"]);
    assert_eq!(votes("vote"), ["down", "up", "abstains"], "a cluster does not vote on its own addresses: {explained}");
    assert!(endpoint["votes"][0]["heartbeatAgeSeconds"].as_f64().is_some_and(|age| age < 20.0), "{explained}");
    block(2);
    test.wait_for_answers("the third cluster is omitted", TIMEOUT, &[1, 2]);
    for instance in [1, 2] {
        test.instances[instance - 1].namespace.run(&format!("ip route del blackhole {}/32", address(3, 1)));
    }
    test.wait_for_answers("all clusters are included again", TIMEOUT, &[1, 2, 3]);
}

#[test]
fn the_failure_of_an_api_server_removes_nothing() {
    let test = VotingClusters::new("api", FAST_PROBES);
    test.clusters[1].kill();
    assert_holds("nothing is removed", Duration::from_secs(25), || test.check_answers(&[1, 2, 3]));
    (1..=3).for_each(|instance| test.wait_for_metric(instance, &voter_metric(2), 0.0));
    test.wait_for_metric(2, "signpost_health_own_report_counted", 0.0);
    test.clusters[1].restart();
    (1..=3).for_each(|instance| test.wait_for_metric(instance, &voter_metric(2), 1.0));
}

#[test]
fn if_all_backends_fail_all_are_included_with_a_short_ttl() {
    let mut test = VotingClusters::new("all", FAST_PROBES);
    (1..=3).for_each(|cluster| test.stop_backend(cluster));
    let ttls = |test: &VotingClusters| -> Result<Vec<String>, String> {
        let TestInstance { namespace, signpost, .. } = &test.instances[0];
        Ok(Dig::in_namespace(namespace, signpost.ports.external).query(&format!("web.all.{ZONE}"), "A")?.ttls())
    };
    wait_for("three addresses with a TTL of 5 s", TIMEOUT, || check_equal(ttls(&test)?, vec!["5".to_owned(); 3]));
    let metrics = test.metrics(1).expect("metrics");
    let failed_open = metric(&metrics, "signpost_answers_failed_open_total{transport=\"udp\",view=\"external\"}");
    assert!(failed_open.is_some_and(|count| count >= 1.0), "{metrics}");
    test.start_backend(1);
    test.wait_for_answers("only the recovered cluster is included", TIMEOUT, &[1]);
}

#[test]
fn an_instance_without_write_permission_abstains_and_logs_a_warning() {
    let test = VotingClusters::new("rights", FAST_PROBES);
    let cluster = &test.clusters[0];
    cluster.kubectl(&["-n", "signpost", "delete", "rolebinding", "signpost-voter"]);
    wait_for("a warning", TIMEOUT, || match test.instances[0].signpost.log() {
        log if log.contains("cannot write votes") && log.contains("403") => Ok(()),
        log => Err(log),
    });
    (1..=3).for_each(|instance| test.wait_for_metric(instance, &voter_metric(1), 0.0));
    test.wait_for_metric(1, "signpost_health_own_report_counted", 0.0);
    // The deleted role binding also allowed reading the votes. The cluster abstains, and its services stay
    // in answers.
    assert_eq!(test.check_answers(&[1, 2, 3]), Ok(()));
    cluster.restore_permissions();
    (1..=3).for_each(|instance| test.wait_for_metric(instance, &voter_metric(1), 1.0));
    // A deleted report is written again.
    cluster.kubectl(&["-n", "signpost", "delete", "configmap", "r1.0"]);
    let get_report = ["-n", "signpost", "get", "configmap", "r1.0", "-o", "name"];
    wait_for("the report is written again", TIMEOUT, || cluster.try_kubectl(&get_report));
    (1..=3).for_each(|instance| test.wait_for_metric(instance, &voter_metric(1), 1.0));
}

/// Measures how often instances write to the API server:
/// `cargo test --test clusters writes -- --ignored --nocapture`
#[test]
#[ignore = "prints measurements for five minutes"]
fn writes_per_minute() {
    const MINUTE: Duration = Duration::from_secs(60);
    const ENDPOINTS: usize = 10_000;
    /// Addresses of each service.
    const ADDRESSES_PER_SERVICE: usize = 50;
    let clusters = CLUSTERS.lock();
    let cluster = &clusters[0];
    cluster.repair();
    cluster.kubectl(&["delete", "services", "--all-namespaces", "--selector=test=1"]);
    let directory = tempfile::tempdir().expect("a temporary directory can be created");
    let address = |n: usize| format!("104.32.{}.{}", n / 250, 1 + n % 250);
    let manifest = |first: usize| {
        let addresses = first..first + ADDRESSES_PER_SERVICE;
        let ingress: Vec<String> = addresses.map(|n| format!("{{ip: {}}}", address(n))).collect();
        format!(
            "---\n{{apiVersion: v1, kind: Service, metadata: {{name: s-{first}, namespace: n}}, spec: {{type: LoadBalancer, \
             clusterIP: 10.1.0.1, ports: [{{name: http, port: {OTHER_PORT}}}]}}, status: {{loadBalancer: {{ingress: [{}]}}}}}}\n",
            ingress.join(", ")
        )
    };
    let text: String = (0..ENDPOINTS).step_by(ADDRESSES_PER_SERVICE).map(manifest).collect();
    std::fs::write(directory.path().join("all.yaml"), text).expect("the directory is writable");
    println!("writes per minute in one cluster, {ENDPOINTS} endpoints");
    println!("{:>9} {:>9} {:>9} {:>34}", "instances", "Leases", "reports", "reports while 60 endpoints fail");
    for replicas in [1, 3, 8] {
        let hub = NetworkNamespace::new();
        hub.run("ip route add local 104.32.0.0/16 dev lo");
        let _listener = start_backend(&hub, directory.path(), "listener", &format!("0.0.0.0:{OTHER_PORT}"));
        let instances: Vec<TestInstance> = (1..=replicas)
            .map(|n| {
                let namespace = hub.create_peer(n);
                let tunnel = Tunnel::start(&namespace, cluster.address, 7_100 + u16::from(n));
                let kubeconfig = cluster.kubeconfig_through_as(tunnel.address, User::Voter);
                let manifests = MemberSource::Manifests(directory.path().to_owned());
                let mut setup = Setup::new(vec![MemberSource::Kubeconfig(kubeconfig), manifests]);
                setup.sections = format!("health: {{quorum: majority, cluster: cluster-1, replica: w{n}}}\n");
                TestInstance::start(namespace, vec![tunnel], &setup)
            })
            .collect();
        let read = |name: &str| -> Result<f64, String> {
            let metrics = |instance: &TestInstance| instance.signpost.http_get_in(&instance.namespace, "/metrics");
            let value = |metrics: String| metric(&metrics, name).ok_or(metrics);
            instances.iter().map(|instance| metrics(instance).and_then(value)).sum()
        };
        let up = f64::from(replicas) * ENDPOINTS as f64;
        wait_for("all endpoints are up", 3 * TIMEOUT, || {
            check_equal(read("signpost_health_endpoints{health=\"up\"}")?, up)
        });
        let writes =
            |kind| read(&format!("signpost_health_report_writes_total{{object=\"{kind}\"}}")).expect("metrics");
        // The last changes of votes are written within this time.
        std::thread::sleep(Duration::from_secs(10));
        let (leases, reports) = (writes("lease"), writes("report"));
        std::thread::sleep(MINUTE);
        let steady = (writes("lease") - leases, writes("report") - reports);
        let reports = writes("report");
        for n in 0..60 {
            hub.run(&format!("ip route add blackhole {}/32 table local", address(n * 7)));
            std::thread::sleep(Duration::from_secs(1));
        }
        let during_failures = writes("report") - reports;
        println!("{replicas:>9} {:>9} {:>9} {during_failures:>34}", steady.0, steady.1);
    }
}
