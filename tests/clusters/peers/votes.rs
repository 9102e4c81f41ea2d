//! Rows of the table in docs/voting.md for three clusters. The simulator checks their times, and the long pauses between failures.

use std::time::{Duration, Instant};

use serde_json::json;
use signpost_testkit::application::manifests;
use signpost_testkit::{check_equal, wait_for};

use super::network::{ALL_SITES, DEADLINE, PeerNetwork, READER, locate};
use super::site::{EXTERNAL_PORT, HIDDEN_OCTET, ReplicaClient, WEB_OCTET};
use super::{FRAGILE, HIDDEN, WEB};
use crate::voting::forgery::lease;

/// Checks the vote of the cluster `voter` on a Service's address in the second cluster.
fn check_vote(replica: ReplicaClient, name: &str, voter: usize, vote: &str) -> Result<(), String> {
    check_equal(replica.health(name, 2)?["votes"][voter - 1]["vote"].as_str(), Some(vote))
}

fn wait_for_verdict(network: &PeerNetwork, sites: &[usize], cluster: usize, verdict: &str) {
    network
        .wait(verdict, sites, |replica| check_equal(replica.health(WEB, cluster)?["health"].as_str(), Some(verdict)));
}

pub fn a_firewall_that_blocks_the_probes_of_one_cluster_changes_nothing(network: &mut PeerNetwork) {
    network.wait("the vote behind the firewall", ALL_SITES, |replica| check_vote(replica, HIDDEN, 1, "down"));
    network.wait_for_answer(HIDDEN, &[1, 2, 3]);
    network.isolate(&[]);
}

pub fn a_voter_that_lies_changes_nothing(network: &mut PeerNetwork) {
    let ballot = json!([{"cluster": "cluster-2", "family": "ipv4", "shared": true, "vote": "down"}]).to_string();
    let mut sequence = 0;
    let mut forge = || {
        sequence += 1;
        // Three ballots outvote the two replicas.
        network.cluster(3).apply(&manifests(["a", "b", "c"].map(|name| lease(name, &ballot, sequence))));
    };
    wait_for("all clusters in the answers, despite the forged vote", DEADLINE, || {
        forge();
        let check = |replica| check_vote(replica, WEB, 3, "down").and(replica.check_answer(WEB, &[1, 2, 3]));
        network.sites.iter().try_for_each(|site| site.check(check))
    });
}

pub fn lost_packets_and_an_outage_of_one_second_change_nothing(network: &mut PeerNetwork) {
    let end = Instant::now() + Duration::from_secs(1);
    let mut count = 0_u32;
    network.wan.drop_packets(move |_, to| {
        count += 1;
        count.is_multiple_of(100) || locate(to) == (1, WEB_OCTET) && Instant::now() < end
    });
    network.assert_unchanged(ALL_SITES, WEB);
    network.isolate(&[]);
}

pub fn load_balancers_that_refuse_or_stop_responding_are_removed(network: &mut PeerNetwork) {
    network.fragile = None;
    network.wan.drop_packets(|_, to| locate(to) == (2, HIDDEN_OCTET));
    network.wait_for_answer(FRAGILE, &[1, 3]);
    // The second cluster still reaches its own address, so only the votes of its peers can remove it there.
    network.wait_for_answer(HIDDEN, &[1, 3]);
    network.start_fragile();
    network.isolate(&[]);
}

pub fn two_clusters_that_disappear_at_once_are_suspect(network: &mut PeerNetwork) {
    network.wait_for_ballots();
    network.isolate(&[2, 3]);
    (2..=3).for_each(|cluster| wait_for_verdict(network, &[READER, 1], cluster, "suspect"));
    network.isolate(&[]);
    network.wait_for_ballots();
    (1..=3).for_each(|cluster| wait_for_verdict(network, ALL_SITES, cluster, "up"));
}

pub fn a_cluster_that_disappears_is_removed_also_after_a_restart(network: &mut PeerNetwork) {
    network.wait_for_ballots();
    network.wait_for_answer(FRAGILE, &[1, 2, 3]);
    network.isolate(&[3]);
    network.sites[3].replicas.clear();
    network.cluster(3).kill();
    network.wait("the removal", &[READER, 1, 2], |replica| replica.check_answer(WEB, &[1, 2]));
    network.start_replicas(1);
    network.wait("the first answer", &[1], |replica| {
        replica.clusters(EXTERNAL_PORT, WEB).map(|clusters| assert!(!clusters.contains(&3), "{clusters:?}"))
    });
    wait_for_verdict(network, &[1], 3, "down");
}

pub fn the_two_remaining_clusters_remove_another_load_balancer(network: &mut PeerNetwork) {
    let survivors = &[READER, 1, 2];
    network
        .wait("expired ballots", survivors, |replica| replica.check_peers("signpost_health_voter_replicas", &[3], 0.0));
    network.fragile = None;
    network.wait("the removal", survivors, |replica| replica.check_answer(FRAGILE, &[1]));
}

pub fn a_second_cluster_that_disappears_is_suspect(network: &mut PeerNetwork) {
    network.isolate(&[2, 3]);
    wait_for_verdict(network, &[READER, 1], 2, "suspect");
    network.wait("the working cluster first", &[READER, 1], |replica| {
        check_equal(replica.clusters(EXTERNAL_PORT, WEB)?, vec![1, 2])
    });
}
