//! Peers with private API servers: three clusters with two replicas behind HAProxy in each, and one instance that only reads.

mod network;
mod objects;
mod site;
mod votes;

use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

use hickory_proto::rr::RecordType;
use serde_json::json;
use signpost_testkit::application::manifests;
use signpost_testkit::cluster::User;
use signpost_testkit::delays::DelayedNetwork;
use signpost_testkit::{check_equal, wait_for};

use self::network::{ALL_SITES, DEADLINE, PUBLISHER, PeerNetwork, READER, locate};
use self::objects::{PLAIN_HOST, PROBED_HOST, annotate, object, slice};
use self::site::{ACME_PORT, EXTERNAL_PORT, INTERNAL_PORT, PEER_OCTET};

const WEB: &str = "web.shop.fed.example.org";
const STANDBY: &str = "standby.shop.fed.example.org";
const FRAGILE: &str = "fragile.shop.fed.example.org";
const HIDDEN: &str = "hidden.shop.fed.example.org";

/// The steps build on each other, because the start of the programs takes long.
#[test]
fn all_features_work_through_peers_and_failures_end_as_documented() {
    let (start, mut network) = (Instant::now(), PeerNetwork::start());
    macro_rules! run {
        ($($step:path,)*) => {$(
            println!("{:5.1} s  {}", start.elapsed().as_secs_f32(), stringify!($step));
            $step(&mut network);
        )*};
    }
    run![
        each_site_reaches_only_its_own_api_server,
        services_and_host_names_follow_their_pods,
        service_exports_get_names,
        acme_updates_reach_all_instances_but_the_reader_accepts_none,
        a_drain_is_confirmed_and_reaches_all_instances,
        the_other_replica_takes_over_the_streams,
        votes::a_firewall_that_blocks_the_probes_of_one_cluster_changes_nothing,
        traffic_policy_applies_and_a_new_instance_learns_the_waits,
        publish_runs_only_in_its_own_cluster,
        all_instances_order_by_the_times_from_the_first_cluster,
        an_overload_reaches_all_sites,
        votes::load_balancers_that_refuse_or_stop_responding_are_removed,
        votes::lost_packets_and_an_outage_of_one_second_change_nothing,
        votes::a_voter_that_lies_changes_nothing,
        all_links_fail,
        a_drain_in_a_cut_off_cluster_is_not_confirmed,
        silent_clusters_become_unresponsive_but_keep_their_addresses,
        the_drain_arrives_when_the_links_return,
        votes::two_clusters_that_disappear_at_once_are_suspect,
        only_the_http_probe_notices_an_application_that_dies_after_signpost,
        votes::a_cluster_that_disappears_is_removed_also_after_a_restart,
        votes::the_two_remaining_clusters_remove_another_load_balancer,
        votes::a_second_cluster_that_disappears_is_suspect,
    ];
}

fn each_site_reaches_only_its_own_api_server(network: &mut PeerNetwork) {
    for site in &network.sites {
        for n in 1..=3 {
            let private = network.cluster(n).address;
            let public = SocketAddr::from((DelayedNetwork::address(n), private.port()));
            let reached = site.sandbox.namespace.enter(|| [private, public].map(|to| TcpStream::connect(to).is_ok()));
            assert_eq!(reached, [site.number == n, false], "from site {} to cluster {n}", site.number);
        }
    }
    network.wait("all links", ALL_SITES, |replica| replica.check_peers("signpost_peer_link_up", &[1, 2, 3], 1.0));
    network.wait_for_ballots();
}

fn services_and_host_names_follow_their_pods(network: &mut PeerNetwork) {
    for (name, service, cluster, others) in
        [(WEB, "web", 1, [2, 3]), (PROBED_HOST, "app", 2, [1, 3]), (PLAIN_HOST, "app", 3, [1, 2])]
    {
        network.wait_for_answer(name, &[1, 2, 3]);
        network.set_ready(cluster, service, false);
        network.wait_for_answer(name, &others);
        network.set_ready(cluster, service, true);
        network.wait_for_answer(name, &[1, 2, 3]);
    }
}

fn service_exports_get_names(network: &mut PeerNetwork) {
    let headless = object("v1", "Service", "db", json!({"clusterIP": "None"}));
    let export = |name| object("multicluster.x-k8s.io/v1beta1", "ServiceExport", name, json!({}));
    network.cluster(3).apply(&manifests([headless, slice("db", 3, true), export("db"), export("web")]));
    for (service, address) in [("web", "104.16.3.2"), ("db", "10.244.3.5")] {
        let name = format!("{service}.shop.svc.clusterset.local");
        network.wait(&name, ALL_SITES, |replica| {
            check_equal(replica.query(INTERNAL_PORT, &name, RecordType::A)?, vec![address.to_owned()])
        });
    }
}

fn acme_updates_reach_all_instances_but_the_reader_accepts_none(network: &mut PeerNetwork) {
    let name = format!("_acme-challenge.{PROBED_HOST}");
    let update = |site: usize, action: &str, value: &str| {
        let script =
            format!("server 127.0.0.1 {ACME_PORT}\nzone example.com\nupdate {action} {name} 60 TXT {value}\nsend");
        network.sites[site].sandbox.shell(&format!("echo '{script}' | nsupdate -v -k acme.key"))
    };
    let error = update(READER, "add", "lost").expect_err("the reader has no API server");
    assert!(error.contains("REFUSED"), "{error}");
    for (site, action, value, expected) in [(1, "add", "a", "a"), (2, "add", "b", "a b"), (3, "delete", "a", "b")] {
        wait_for("a stored update", DEADLINE, || update(site, action, value));
        network.wait("the challenges", ALL_SITES, |replica| {
            let mut values = replica.query(EXTERNAL_PORT, &name, RecordType::TXT)?;
            values.sort();
            check_equal(values.join(" ").as_str(), expected)
        });
    }
}

/// Runs a command for directives as an operator in the third cluster.
fn direct(network: &PeerNetwork, command: &str) -> Result<String, String> {
    let kubeconfig = network.cluster(3).kubeconfig_for(User::Admin);
    network.sites[3].run(&format!("{command} --kubeconfig '{}'", kubeconfig.display()))
}

fn a_drain_is_confirmed_and_reaches_all_instances(network: &mut PeerNetwork) {
    direct(network, "drain cluster-3 --timeout 2m").expect("a confirmed drain");
    network.wait_for_answer(WEB, &[1, 2]);
    network.wait_for_answer(PROBED_HOST, &[1, 2]);
    direct(network, "undrain cluster-3 --timeout 2m").expect("a confirmed end of the drain");
    network.wait_for_answer(WEB, &[1, 2, 3]);
}

fn the_other_replica_takes_over_the_streams(network: &mut PeerNetwork) {
    network.sites[2].replicas.pop();
    network.set_ready(2, "web", false);
    network.wait_for_answer(WEB, &[1, 3]);
    network.wait("all streams", &[2], |replica| replica.check_peers("signpost_peer_streams", &[1, 3], 2.0));
    network.set_ready(2, "web", true);
    let site = &mut network.sites[2];
    site.replicas.push(site.spawn("serve", 1));
    network.wait_for_answer(WEB, &[1, 2, 3]);
}

fn traffic_policy_applies_and_a_new_instance_learns_the_waits(network: &mut PeerNetwork) {
    network.wait_for_answer(STANDBY, &[1]);
    network.set_ready(1, "standby", false);
    network.wait_for_answer(STANDBY, &[2]);
    for (cluster, change, expected) in [
        (2, "min-ready=2", &[1, 3][..]),
        (3, "priority=1", &[1]),
        (2, "min-ready-", &[1, 2]),
        (3, "priority-", &[1, 2, 3]),
    ] {
        annotate(network.cluster(cluster), "service/web", change);
        network.wait_for_answer(WEB, expected);
    }
    network.set_ready(1, "standby", true);
    network.start_replicas(READER);
    network.wait_for_ballots();
    network.wait_for_answer(STANDBY, &[2]);
}

fn publish_runs_only_in_its_own_cluster(network: &mut PeerNetwork) {
    let refused = network.sites[2].spawn("publish", PUBLISHER);
    let status = wait_for("the refusal", DEADLINE, || refused.exit_status().ok_or_else(|| refused.log()));
    assert!(!status.success() && refused.log().contains("run `signpost publish` there"), "{}", refused.log());
    let publisher = network.sites[1].spawn("publish", PUBLISHER);
    for (is_ready, expected) in [(false, "104.16.1.2 104.16.2.2"), (true, "104.16.1.2 104.16.2.2 104.16.3.2")] {
        network.set_ready(3, "web", is_ready);
        wait_for("the published addresses", DEADLINE, || {
            let words = ["-n", "signpost", "get", "dnsendpoint", WEB, "-o", "jsonpath={.spec.endpoints[*].targets[*]}"];
            let result = network.cluster(1).try_kubectl(&words).and_then(|targets| check_equal(&*targets, expected));
            result.map_err(|error| format!("{error}\n{}", publisher.log()))
        });
    }
}

/// The other sites know these times only from ballots. Without times, the order would be random.
fn all_instances_order_by_the_times_from_the_first_cluster(network: &mut PeerNetwork) {
    network.wait("the faster cluster first", ALL_SITES, |replica| {
        (0..24).try_for_each(|_| check_equal(replica.clusters(INTERNAL_PORT, WEB)?, vec![3, 2]))
    });
}

fn an_overload_reaches_all_sites(network: &mut PeerNetwork) {
    let load = object("signpost.dev/v1alpha1", "ServiceLoad", "hidden", json!({"load": 0.9, "validForSeconds": 600}));
    network.cluster(2).apply(&load.to_string());
    let offered = r#"signpost_overload_offered_ratio{cluster="cluster-2",name="shop/hidden"}"#;
    network.wait("the load", ALL_SITES, |replica| check_equal(replica.metric(offered)? > 0.0, true));
}

fn all_links_fail(network: &mut PeerNetwork) {
    network.wan.drop_packets(|_, to| locate(to).1 == PEER_OCTET);
    for metric in ["signpost_peer_link_up", "signpost_health_voter_replicas"] {
        network.wait("silence", ALL_SITES, |replica| replica.check_peers(metric, &[1, 2, 3], 0.0));
    }
}

fn a_drain_in_a_cut_off_cluster_is_not_confirmed(network: &mut PeerNetwork) {
    // On a loaded machine, the timeout can end before the cluster's own replicas have confirmed the drain.
    let error = wait_for("the names of the voters", DEADLINE, || {
        let error = direct(network, "drain cluster-3/shop/hidden --timeout 5s").expect_err("no peer has the drain");
        if error.contains("the ballots of cluster-1, cluster-2 do not") { Ok(error) } else { Err(error) }
    });
    assert!(error.contains("weight: 0"), "{error}");
    network.wait("the drain", &[3], |replica| replica.check_answer(HIDDEN, &[1, 2]));
    network.wait("no drain", &[READER, 1, 2], |replica| replica.check_answer(HIDDEN, &[1, 2, 3]));
}

fn silent_clusters_become_unresponsive_but_keep_their_addresses(network: &mut PeerNetwork) {
    [WEB, PLAIN_HOST].iter().for_each(|name| network.wait_for_answer(name, &[1, 2, 3]));
    network.wait("unresponsive clusters", ALL_SITES, |replica| {
        let result = replica.check_peers("signpost_cluster_unresponsive", &[1, 2, 3], 1.0);
        [WEB, PLAIN_HOST].iter().for_each(|name| replica.check_answer(name, &[1, 2, 3]).expect("no removal"));
        result
    });
}

fn the_drain_arrives_when_the_links_return(network: &mut PeerNetwork) {
    network.isolate(&[]);
    network.wait_for_answer(HIDDEN, &[1, 2]);
    network.wait("contact", ALL_SITES, |replica| replica.check_peers("signpost_cluster_unresponsive", &[1, 2, 3], 0.0));
}

fn only_the_http_probe_notices_an_application_that_dies_after_signpost(network: &mut PeerNetwork) {
    let others = &[READER, 1, 2];
    network.wait_for_answer(PROBED_HOST, &[1, 2, 3]);
    network.sites[3].replicas.clear();
    network.wait("the alert's condition", others, |replica| replica.check_peers("signpost_peer_link_up", &[3], 0.0));
    network.sites[3].application = None;
    network.set_ready(3, "app", false);
    network.wait("the failed probe", others, |replica| replica.check_answer(PROBED_HOST, &[1, 2]));
    network.wait("the last known state", others, |replica| replica.check_answer(PLAIN_HOST, &[1, 2, 3]));
    network.start_replicas(3);
    network.wait_for_answer(PLAIN_HOST, &[1, 2]);
}
