//! Health checks with real API servers, one instance of the program for each cluster, and real backends.

pub mod forgery;
mod latency;
mod two_clusters;

use std::time::Duration;

use signpost_testkit::cluster::Cluster;
use signpost_testkit::shared::{FixtureGuard, SharedFixture};
use signpost_testkit::signpost::{ZONE, metric};
use signpost_testkit::voting::{
    self, OTHER_PORT, TIMEOUT, TestInstance, VotingOptions, WEB_PORT, address, service, start_clusters, voter_metric,
};
use signpost_testkit::{assert_holds, check_equal, wait_for};

static CLUSTERS: SharedFixture<Vec<Cluster>> = SharedFixture::new(start_clusters);

type VotingClusters = voting::VotingClusters<FixtureGuard<Vec<Cluster>>>;

const SUSPECTS: &str = "signpost_health_addresses{health=\"suspect\"}";

/// Starts three voters with the default settings. The services are in this namespace.
fn three_voters(namespace: &str) -> VotingClusters {
    VotingClusters::start(CLUSTERS.lock(), VotingOptions::new(namespace))
}

#[test]
fn a_backend_that_fails_is_omitted_until_it_recovers() {
    let mut test = three_voters("failure");
    test.stop_backend(1);
    test.wait_for_answers("the failed cluster is omitted", &[2, 3]);
    test.start_backend(1);
    test.wait_for_answers("the recovered cluster is included", &[1, 2, 3]);
}

#[test]
fn an_instance_that_is_cut_off_removes_nothing() {
    let test = three_voters("cut");
    let TestInstance { namespace, tunnels, .. } = &test.instances[0];
    namespace.run("ip link set hub down");
    tunnels.iter().for_each(|tunnel| tunnel.proxy.pause());
    test.wait_for_metric(1, SUSPECTS, 9.0);
    assert_holds("nothing is removed", Duration::from_secs(2), || {
        let removals = |n| Ok::<_, String>(metric(&test.metrics(n)?, "signpost_health_transitions_total{to=\"down\"}"));
        (1..=3).try_for_each(|instance| check_equal(removals(instance)?, Some(0.0)))
    });
    (1..=3).for_each(|instance| test.wait_for_metric(instance, &voter_metric(1), 0.0));
    test.wait_for_answers("the first instance treats all clusters alike", &[1, 2, 3]);
    test.wait_for_metric(2, &voter_metric(3), 1.0);
    namespace.run("ip link set hub up");
    namespace.run("ip route add default via 10.0.1.1");
    tunnels.iter().for_each(|tunnel| tunnel.proxy.resume());
    test.wait_for_metric(1, SUSPECTS, 0.0);
    test.wait_for_metric(2, &voter_metric(1), 1.0);
    test.wait_for_metric(1, &voter_metric(2), 1.0);
}

#[test]
fn two_clusters_that_cannot_reach_the_third_one_remove_it() {
    let test = three_voters("two");
    let block = |instance: usize| {
        test.instances[instance - 1].namespace.run(&format!("ip route add blackhole {}/32", address(3, 1)));
    };
    block(1);
    let explained = wait_for("the vote of the first cluster", TIMEOUT, || {
        let text = test.get(2, &format!("/explain?name=web.two.{ZONE}"))?;
        let explained: serde_json::Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
        if explained["service"]["health"][2]["votes"][0]["vote"] == "down" { Ok(explained) } else { Err(text) }
    });
    assert_holds("one vote removes nothing", Duration::from_secs(5), || test.check_answers(&[1, 2, 3]));
    (1..=3).for_each(|instance| test.wait_for_metric(instance, SUSPECTS, 0.0));
    let probed = &explained["service"]["health"][2];
    let votes = |field: &str| {
        let votes = probed["votes"].as_array().expect("a list of votes").iter();
        votes.map(|vote| vote[field].as_str().expect("a text").to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(probed["address"], format!("{}:{WEB_PORT}", address(3, 1)), "{explained}");
    assert_eq!((&probed["cluster"], &probed["health"]), (&"cluster-3".into(), &"up".into()), "{explained}");
    assert_eq!(votes("cluster"), ["cluster-1", "cluster-2", "cluster-3"]);
    assert_eq!(
        votes("vote"),
        ["down", "up", "abstain"],
        "a cluster does not vote Up on its own addresses: {explained}"
    );
    assert!(probed["votes"][0]["ballotAgeSeconds"].as_f64().is_some_and(|age| age < 20.0), "{explained}");
    block(2);
    test.wait_for_answers("the third cluster is omitted", &[1, 2]);
    for instance in [1, 2] {
        test.instances[instance - 1].namespace.run(&format!("ip route del blackhole {}/32", address(3, 1)));
    }
    test.wait_for_answers("all clusters are included again", &[1, 2, 3]);
}

#[test]
fn the_failure_of_an_api_server_removes_nothing() {
    let test = three_voters("api");
    test.clusters[1].kill();
    assert_holds("nothing is removed", Duration::from_secs(9), || test.check_answers(&[1, 2, 3]));
    (1..=3).for_each(|instance| test.wait_for_metric(instance, &voter_metric(2), 0.0));
    test.wait_for_metric(2, "signpost_health_own_ballot_counted", 0.0);
    test.clusters[1].restart();
    (1..=3).for_each(|instance| test.wait_for_metric(instance, &voter_metric(2), 1.0));
}

#[test]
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
fn an_instance_without_write_permission_abstains_and_logs_a_warning() {
    let test = three_voters("rights");
    let cluster = &test.clusters[0];
    cluster.kubectl(&["-n", "signpost", "delete", "rolebinding", "signpost-voter"]);
    wait_for("a warning", TIMEOUT, || match test.instances[0].signpost.log() {
        log if log.contains("cannot write votes") && log.contains("403") => Ok(()),
        log => Err(log),
    });
    (1..=3).for_each(|instance| test.wait_for_metric(instance, &voter_metric(1), 0.0));
    test.wait_for_metric(1, "signpost_health_own_ballot_counted", 0.0);
    // The deleted role binding also allowed reading the votes. The cluster abstains, and its services stay
    // in answers.
    assert_eq!(test.check_answers(&[1, 2, 3]), Ok(()));
    cluster.restore_permissions();
    (1..=3).for_each(|instance| test.wait_for_metric(instance, &voter_metric(1), 1.0));
    cluster.kubectl(&["-n", "signpost", "delete", "lease", "r1", "--wait=false"]);
    wait_for("a new Lease", TIMEOUT, || cluster.try_kubectl(&["-n", "signpost", "get", "lease", "r1"]));
}
