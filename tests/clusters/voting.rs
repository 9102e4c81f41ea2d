//! Health checks with real API servers, one instance of the program for each cluster, and real backends.

mod forgery;
mod latency;
mod two_clusters;

use std::time::Duration;

use signpost_testkit::cluster::{Cluster, User};
use signpost_testkit::helper_process::start_backend;
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::shared::{FixtureGuard, SharedFixture};
use signpost_testkit::signpost::{MemberSource, Setup, ZONE, metric};
use signpost_testkit::tunnel::Tunnel;
use signpost_testkit::voting::{
    self, OTHER_PORT, TIMEOUT, TestInstance, VotingOptions, WEB_PORT, address, service, start_clusters, voter_metric,
};
use signpost_testkit::{assert_holds, check_equal, wait_for};

static CLUSTERS: SharedFixture<Vec<Cluster>> = SharedFixture::new(start_clusters);

type VotingClusters = voting::VotingClusters<FixtureGuard<Vec<Cluster>>>;

/// Starts three voters with the default settings. The services are in this namespace.
fn three_voters(namespace: &str) -> VotingClusters {
    VotingClusters::start(CLUSTERS.lock(), VotingOptions::new(namespace))
}

#[test]
#[ignore = "needs the test bed: run `make test`"]
fn a_backend_that_fails_is_omitted_until_it_recovers() {
    let mut test = three_voters("failure");
    test.stop_backend(1);
    test.wait_for_answers("the failed cluster is omitted", &[2, 3]);
    test.start_backend(1);
    test.wait_for_answers("the recovered cluster is included", &[1, 2, 3]);
}

#[test]
#[ignore = "needs the test bed: run `make test`"]
fn an_isolated_instance_removes_nothing() {
    let test = three_voters("isolated");
    let TestInstance { namespace, tunnels, .. } = &test.instances[0];
    namespace.run("ip link set hub down");
    tunnels.iter().for_each(|tunnel| tunnel.proxy.pause());
    test.wait_for_metric(1, "signpost_health_isolated", 1.0);
    // The votes of the isolated instance expire after 20 s.
    assert_holds("nothing is removed", Duration::from_secs(25), || {
        let removals = |n| Ok::<_, String>(metric(&test.metrics(n)?, "signpost_health_transitions_total{to=\"down\"}"));
        (1..=3).try_for_each(|instance| check_equal(removals(instance)?, Some(0.0)))
    });
    (1..=3).for_each(|instance| test.wait_for_metric(instance, &voter_metric(1), 0.0));
    test.wait_for_answers("the isolated instance treats all clusters alike", &[1, 2, 3]);
    test.wait_for_metric(2, &voter_metric(3), 1.0);
    namespace.run("ip link set hub up");
    namespace.run("ip route add default via 10.0.1.1");
    tunnels.iter().for_each(|tunnel| tunnel.proxy.resume());
    test.wait_for_metric(1, "signpost_health_isolated", 0.0);
    test.wait_for_metric(2, &voter_metric(1), 1.0);
    test.wait_for_metric(1, &voter_metric(2), 1.0);
}

#[test]
#[ignore = "needs the test bed: run `make test`"]
fn two_clusters_that_cannot_reach_the_third_one_remove_it() {
    let test = three_voters("two");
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
    assert_eq!(
        votes("vote"),
        ["down", "up", "abstains"],
        "a cluster does not vote Up on its own addresses: {explained}"
    );
    assert!(endpoint["votes"][0]["heartbeatAgeSeconds"].as_f64().is_some_and(|age| age < 20.0), "{explained}");
    block(2);
    test.wait_for_answers("the third cluster is omitted", &[1, 2]);
    for instance in [1, 2] {
        test.instances[instance - 1].namespace.run(&format!("ip route del blackhole {}/32", address(3, 1)));
    }
    test.wait_for_answers("all clusters are included again", &[1, 2, 3]);
}

#[test]
#[ignore = "needs the test bed: run `make test`"]
fn the_failure_of_an_api_server_removes_nothing() {
    let test = three_voters("api");
    test.clusters[1].kill();
    assert_holds("nothing is removed", Duration::from_secs(25), || test.check_answers(&[1, 2, 3]));
    (1..=3).for_each(|instance| test.wait_for_metric(instance, &voter_metric(2), 0.0));
    test.wait_for_metric(2, "signpost_health_own_report_counted", 0.0);
    test.clusters[1].restart();
    (1..=3).for_each(|instance| test.wait_for_metric(instance, &voter_metric(2), 1.0));
}

#[test]
#[ignore = "needs the test bed: run `make test`"]
fn if_all_backends_fail_all_are_included_with_a_short_ttl() {
    let mut test = three_voters("all");
    (1..=3).for_each(|cluster| test.stop_backend(cluster));
    let ttls = |test: &VotingClusters| -> Result<Vec<String>, String> {
        Ok(test.instances[0].dig().query(&format!("web.all.{ZONE}"), "A")?.ttls())
    };
    wait_for("three addresses with a TTL of 5 s", TIMEOUT, || check_equal(ttls(&test)?, vec!["5".to_owned(); 3]));
    let metrics = test.metrics(1).expect("metrics");
    let failed_open = metric(&metrics, "signpost_answers_failed_open_total{transport=\"udp\",view=\"external\"}");
    assert!(failed_open.is_some_and(|count| count >= 1.0), "{metrics}");
    test.start_backend(1);
    test.wait_for_answers("only the recovered cluster is included", &[1]);
}

#[test]
#[ignore = "needs the test bed: run `make test`"]
fn an_instance_without_write_permission_abstains_and_logs_a_warning() {
    let test = three_voters("rights");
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
/// `cargo test --test clusters manual_writes -- --ignored --nocapture`
#[test]
#[ignore = "prints measurements for five minutes"]
fn manual_writes_per_minute() {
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
                setup.sections = format!("cluster: cluster-1\nhealth: {{quorum: majority, replica: w{n}}}\n");
                TestInstance::start(namespace, vec![tunnel], setup)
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
