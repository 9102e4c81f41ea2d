//! Failover between two clusters in two regions, with one load balancer each and the default settings.

use std::time::Duration;

use signpost_testkit::dig::third_octets;
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::command_in;
use signpost_testkit::signpost::{Setup, ZONE, program};
use signpost_testkit::{assert_holds, check_equal, wait_for};

use super::{CLUSTERS, TIMEOUT, TestInstance, VotingClusters, VotingOptions, address};

const NAMESPACE: &str = "pair";

/// Returns the client network in the region of a cluster.
fn clients_near(cluster: u8) -> String {
    format!("104.17.{cluster}.0/24")
}

/// Gives each cluster a region with clients. The services `ordered` and `single` have these modes, and `web` has `nearest`.
fn configure(setup: &mut Setup) {
    let mut places = Vec::new();
    for ((n, cluster), region) in (1..).zip(&mut setup.clusters).zip(["us-east-1", "eu-west-1"]) {
        cluster.region = region.to_owned();
        places.push(format!("{{region: {region}, cidrs: [{}]}}", clients_near(n)));
    }
    setup.sections += &format!("location: {{places: [{}]}}\n", places.join(", "));
    let services =
        ["ordered", "single"].map(|mode| format!("{{name: {mode}, namespace: {NAMESPACE}, externalMode: {mode}}}"));
    setup.zone_settings = format!("  services: [{}]\n", services.join(", "));
}

/// Checks the first cluster in all kinds of answers of all instances, for the clients near each cluster.
fn check_first_clusters(test: &VotingClusters, expected: [u8; 2]) -> Result<(), String> {
    for (own, instance) in (1..).zip(&test.instances) {
        for (near, expected) in (1..).zip(expected) {
            let dig = instance.dig().with(&format!("+subnet={}", clients_near(near)));
            let context = |what: &str, why| format!("instance {own}, clients near cluster-{near}, {what}: {why}");
            for (name, used) in [("web", usize::MAX), ("single", usize::MAX), ("ordered", 1)] {
                let mut addresses = dig.addresses(&format!("{name}.{NAMESPACE}.{ZONE}"), "A")?;
                addresses.truncate(used);
                check_equal(third_octets(&addresses), [expected].into()).map_err(|why| context(name, why))?;
            }
            let targets = dig.query(&format!("_http._tcp.web.{NAMESPACE}.{ZONE}"), "SRV")?.data();
            let best = targets.iter().filter(|target| target.starts_with("0 "));
            let best: Vec<bool> = best.map(|target| target.contains(&format!(" cluster-{expected}."))).collect();
            check_equal(best, vec![true]).map_err(|_| context("SRV", format!("{targets:?}")))?;
        }
    }
    Ok(())
}

/// Waits until the output of a command contains all these texts.
fn expect_output(instance: &TestInstance, command: &[&str], texts: &[&str]) {
    let config = instance.signpost.config().display().to_string();
    let arguments = [command, &["--config", &config]].concat();
    wait_for(&format!("{texts:?} from {command:?}"), TIMEOUT, || {
        let output = command_in(Some(&instance.namespace), program().as_ref(), &arguments).output();
        let output = String::from_utf8_lossy(&output.expect("the program starts").stdout).into_owned();
        if texts.iter().all(|text| output.contains(text)) { Ok(()) } else { Err(output) }
    });
}

fn restart_first_instance(test: &mut VotingClusters, meanwhile: impl FnOnce(&NetworkNamespace)) {
    let restarted = test.instances.remove(0).restart(meanwhile);
    test.instances.insert(0, restarted);
}

/// Runs all failures. `reason` is the end of the sentence about the address of the lost cluster.
fn fail_over(decides_alone: bool, reason: &str) {
    let aliases = &["ordered", "single"];
    let defaults = VotingOptions::new(NAMESPACE);
    let options =
        VotingOptions { clusters: 2, other_services: 0, aliases, decides_alone, configure: &configure, ..defaults };
    let mut test = VotingClusters::start(CLUSTERS.lock(), options);
    let expect =
        |test: &VotingClusters, what, clusters| wait_for(what, TIMEOUT, || check_first_clusters(test, clusters));
    expect(&test, "the nearest cluster", [1, 2]);

    // Without its snapshots, the instance has never reached the second cluster, because a firewall drops its probes.
    let state = test.state_directory(1);
    let blackhole = format!("blackhole {}/32", address(2, 1));
    restart_first_instance(&mut test, |namespace| {
        std::fs::remove_dir_all(state).expect("the instance has written its snapshots");
        namespace.run(&format!("ip route add {blackhole}"));
    });
    expect_output(&test.instances[0], &["explain", &format!("web.{NAMESPACE}.{ZONE}")], &["a firewall may block"]);
    assert_holds("the nearest cluster", Duration::from_secs(3), || check_first_clusters(&test, [1, 2]));
    test.instances[0].namespace.run(&format!("ip route delete {blackhole}"));
    // An instance with voters never votes Up on its own address.
    test.wait_for_metric(1, "signpost_health_own_votes{vote=\"up\"}", if decides_alone { 2.0 } else { 1.0 });

    test.stop_backend(2);
    expect(&test, "the first cluster instead of a dead load balancer", [1, 1]);
    test.start_backend(2);
    expect(&test, "the recovered load balancer", [1, 2]);

    test.lose_last_cluster();
    expect(&test, "the first cluster instead of a lost one", [1, 1]);
    expect_output(
        &test.instances[0],
        &["status"],
        &["synced, failed", &format!("cluster-2: 104.16.2.1:8080 fails and is {reason}")],
    );
    restart_first_instance(&mut test, |_| {});
    expect(&test, "the first cluster after a restart", [1, 1]);
    assert_holds("the first cluster", Duration::from_secs(3), || check_first_clusters(&test, [1, 1]));
}

#[test]
fn the_standby_takes_over_after_each_failure_of_the_primary() {
    let names: Vec<String> = (1..20).map(|n| format!("web-{n}")).collect();
    let aliases: Vec<&str> = names.iter().map(String::as_str).collect();
    let configure = |setup: &mut Setup| setup.zone_settings = "  order: [cluster-2, cluster-1]\n".to_owned();
    let defaults = VotingOptions::new("standby");
    let options =
        VotingOptions { clusters: 2, other_services: 0, aliases: &aliases, configure: &configure, ..defaults };
    let mut test = VotingClusters::start(CLUSTERS.lock(), options);
    let expect_standby = |test: &VotingClusters, failure: &str| {
        println!("{failure}: {:?}", test.wait_for_answers(&format!("the standby, {failure}"), &[1]));
    };
    let set_ready = |test: &VotingClusters, cluster: usize, ready: bool| {
        let slice = |name: &&str| {
            format!(
                "---\n{{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, metadata: {{name: {name}-1, \
                 namespace: standby, labels: {{kubernetes.io/service-name: {name}}}}}, ports: [{{name: http, port: 8080}}], \
                 endpoints: [{{addresses: [10.1.0.1], conditions: {{ready: {ready}}}}}]}}\n"
            )
        };
        test.clusters[cluster - 1].apply(&aliases.iter().chain(&["web"]).map(slice).collect::<String>());
    };
    (1..=2).for_each(|cluster| set_ready(&test, cluster, true));
    test.wait_for_answers("the primary", &[2]);

    set_ready(&test, 2, false);
    expect_standby(&test, "all pods unready");
    set_ready(&test, 2, true);
    test.wait_for_answers("the primary with ready pods", &[2]);

    test.stop_backend(2);
    expect_standby(&test, "load balancer dead");
    test.start_backend(2);
    test.wait_for_answers("the primary with its load balancer", &[2]);

    let drain = "---\n{apiVersion: v1, kind: ConfigMap, data: {action: drain}, metadata: {name: directive, namespace: signpost, \
                 labels: {signpost.dev/directive: ''}}}";
    test.clusters[1].apply(drain);
    expect_standby(&test, "drained");
    test.clusters[1].kubectl(&["delete", "configmap", "directive", "--namespace=signpost"]);
    test.wait_for_answers("the primary after the drain", &[2]);

    test.lose_last_cluster();
    expect_standby(&test, "cluster gone");
}

#[test]
fn three_clusters_keep_their_order_and_agree_on_a_wait_after_restarts() {
    let settings = "  order: [cluster-3, cluster-2, cluster-1]\n  returnAfter: 10m\n";
    let configure = |setup: &mut Setup| setup.zone_settings = settings.to_owned();
    let options = VotingOptions { other_services: 0, configure: &configure, ..VotingOptions::new("return") };
    // The Service has its pods from the start, so that no cluster begins with a wait.
    let slice = "---\n{apiVersion: v1, kind: Namespace, metadata: {name: return}}\n---\n\
        {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, ports: [{name: http, port: 8080}], \
        metadata: {name: web-1, namespace: return, labels: {kubernetes.io/service-name: web}}, endpoints: [{addresses: [10.1.0.1]}]}";
    let clusters = CLUSTERS.lock();
    clusters.iter().for_each(|cluster| {
        cluster.repair();
        cluster.apply(slice);
    });
    let mut test = VotingClusters::start(clusters, options);
    test.wait_for_answers("the primary", &[3]);
    test.stop_backend(3);
    test.wait_for_answers("the first standby", &[2]);
    test.start_backend(3);
    let is_waiting = |test: &VotingClusters, instance| {
        let text = test.get(instance, &format!("/explain?name=web.return.{ZONE}"))?;
        if text.contains("more to return; in reserve") { Ok(()) } else { Err(text) }
    };
    for instance in 1..=3 {
        wait_for("the wait", TIMEOUT, || {
            test.check_answers(&[2]).expect("the primary does not return for a moment");
            is_waiting(&test, instance)
        });
    }
    // In the end, no instance is left that has seen the failure.
    for own in 1..=3 {
        let state = test.state_directory(own);
        let instance =
            test.instances.remove(own - 1).restart(|_| std::fs::remove_dir_all(state).expect("snapshots exist"));
        test.instances.insert(own - 1, instance);
        wait_for("the new instance", TIMEOUT, || check_equal(test.get(own, "/readyz")?, "ok\n".to_owned()));
        println!("instance {own} agrees after {:?}", test.wait_for_answers("agreement on the wait", &[2]));
        assert_holds("the wait", Duration::from_secs(6), || test.check_answers(&[2]));
    }
    test.stop_backend(2);
    test.wait_for_answers("the second standby", &[1]);
}

#[test]
fn clients_get_the_working_cluster_by_majority() {
    fail_over(
        false,
        "listed after all working addresses; not removed, because it has only 1 of the 2 votes that a removal needs",
    );
}

#[test]
fn clients_get_the_working_cluster_from_instances_that_decide_alone() {
    fail_over(true, "down, so only names without a better cluster still get");
}
