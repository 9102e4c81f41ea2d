//! Tests of the decision by a majority of clusters, with the reports of simulated instances.

use super::voters::{SimulatedReplica, TestVoting, endpoint};
use super::*;
use crate::health::IgnoreReason;
use crate::index::{Object, ObjectKey, ObjectKind};
use crate::model::votes::{Heartbeat, HeartbeatContent, ReportContent, VoteReport};

#[test]
fn one_vote_changes_nothing_two_change_the_order_and_a_quorum_removes() {
    for (voters, needed) in [(2, 2), (3, 2), (4, 3), (5, 3), (7, 4)] {
        let mut voting = TestVoting::new(voters, voters, None, false);
        for down in 0..usize::from(voters) {
            assert_eq!(
                voting.web_health(0),
                match down {
                    0 | 1 => Health::Fine,
                    n if n < needed => Health::Suspect,
                    _ => Health::Down,
                },
                "{down} of {voters}"
            );
            voting.changed.clear();
            voting.set_votes(&[down], 0, false, 1);
            let is_changed = [2, needed].contains(&(down + 1));
            assert_eq!(voting.changed.contains("web"), is_changed, "{} of {voters}", down + 1);
        }
        assert_eq!(voting.web_health(1), Health::Fine);
    }
}

#[test]
fn two_clusters_need_a_witness_to_remove_an_endpoint() {
    let mut two = TestVoting::new(2, 2, None, false);
    // The probes of the cluster that owns the endpoint bypass the load balancer, so there is one vote.
    two.set_votes(&[0], 1, false, 1);
    assert_eq!(two.web_health(1), Health::Fine);
    let mut with_witness = TestVoting::new(3, 3, None, false);
    // A witness votes, but has no services of its own.
    with_witness.monitor.update_service("web", &[backend(0, &["104.16.0.1"]), backend(1, &["104.16.1.1"])]);
    with_witness.monitor.update_service("other-2", &[]);
    with_witness.set_votes(&[0, 2], 1, false, 1);
    assert_eq!(with_witness.web_health(1), Health::Down);
}

#[test]
fn a_single_voter_decides_only_if_the_configuration_allows_it() {
    for (allow_single_voter, health) in [(false, Health::Fine), (true, Health::Down)] {
        let mut voting = TestVoting::new(3, 1, None, allow_single_voter);
        voting.set_votes(&[0], 1, false, 1);
        assert_eq!(voting.web_health(1), health);
    }
}

#[test]
fn a_tie_changes_nothing() {
    let mut voting = TestVoting::new(4, 4, None, false);
    voting.set_votes(&[0, 1], 3, false, 1);
    voting.set_votes(&[2, 3], 3, true, 1);
    assert_eq!(voting.web_health(3), Health::Disputed);
    voting.set_votes(&[2], 3, false, 2);
    assert_eq!(voting.web_health(3), Health::Down);
    // Two Down votes of four are fewer than three, and there are Up votes: the hold time begins.
    voting.set_votes(&[2], 3, true, 3);
    voting.advance(3..13, &[0, 1, 2, 3]);
    assert_eq!(voting.web_health(3), Health::Down, "the hold time of ten seconds is not over");
    voting.tick(13);
    assert_eq!(voting.web_health(3), Health::Disputed);
}

#[test]
fn a_cluster_votes_down_on_an_own_address_that_it_has_reached_but_never_up() {
    let mut voting = TestVoting::new(3, 3, Some(0), false);
    voting.published_votes();
    let own = endpoint(0, "104.16.0.1:80");
    for (second, result, votes, health) in [
        (1, Vote::Down, vec![], Health::Unreached),
        (2, Vote::Up, vec![], Health::Fine),
        (3, Vote::Down, vec![(own.clone(), Some(false))], Health::Suspect),
        (4, Vote::Up, vec![(own, None)], Health::Fine),
    ] {
        voting.monitor.set_probe_result("104.16.0.1", result, second);
        assert_eq!((voting.published_votes(), voting.web_health(0)), (votes, health), "after {second} s");
    }
}

#[test]
fn a_cluster_votes_on_own_addresses_that_it_has_never_reached_only_with_ip_mode_proxy() {
    let mut voting = TestVoting::new(3, 3, Some(0), false);
    voting.published_votes();
    for cluster in [0, 1] {
        voting.monitor.set_probe_result(&format!("104.16.{cluster}.1"), Vote::Down, 1);
    }
    let down = |cluster| (endpoint(cluster, &format!("104.16.{cluster}.1:80")), Some(false));
    assert_eq!(voting.published_votes(), [down(1)]);
    assert_eq!((voting.web_health(0), voting.web_health(1)), (Health::Unreached, Health::Unreached));
    let own = ClusterBackend { ip_mode_proxy: true, ..backend(0, &["104.16.0.1"]) };
    voting.monitor.update_service("web", &[own, backend(1, &["104.16.1.1"]), backend(2, &["104.16.2.1"])]);
    voting.monitor.set_probe_result("104.16.0.1", Vote::Down, 2);
    assert_eq!(voting.published_votes(), [down(0)]);
}

#[test]
fn the_own_vote_counts_only_after_it_was_read_back() {
    let mut voting = TestVoting::new(3, 3, Some(0), false);
    voting.published_votes();
    voting.monitor.set_probe_result("104.16.1.1", Vote::Down, 1);
    assert_eq!(voting.published_votes(), [(endpoint(1, "104.16.1.1:80"), Some(false))]);
    voting.set_votes(&[2], 1, false, 1);
    assert_eq!(voting.web_health(1), Health::Suspect, "the own vote was not read back yet");
    voting.set_votes(&[0], 1, false, 2);
    assert_eq!(voting.web_health(1), Health::Down);
    // The vote on an endpoint is withdrawn when the last service stops using the endpoint.
    voting.monitor.update_service("web", &[backend(0, &["104.16.0.1"])]);
    assert_eq!(voting.published_votes(), [(endpoint(1, "104.16.1.1:80"), None)]);
}

#[test]
fn a_down_vote_on_a_private_address_needs_an_earlier_successful_probe() {
    let mut voting = TestVoting::new(3, 3, Some(0), false);
    voting.monitor.config.clusters[1].ingress.everywhere = vec!["10.0.0.0/8".parse().unwrap()];
    voting.monitor.update_service("private", &[backend(1, &["10.1.0.1"])]);
    voting.published_votes();
    voting.monitor.set_probe_result("10.1.0.1", Vote::Down, 1);
    assert_eq!((voting.published_votes(), voting.monitor.health(1, "10.1.0.1")), (vec![], Health::Fine));
    voting.monitor.set_probe_result("10.1.0.1", Vote::Up, 2);
    voting.monitor.set_probe_result("10.1.0.1", Vote::Down, 3);
    let vote = |up| (endpoint(1, "10.1.0.1:80"), Some(up));
    assert_eq!(voting.published_votes(), [vote(true), vote(false)]);
}

#[test]
fn an_address_in_the_ingress_range_of_another_cluster_is_not_probed() {
    let mut voting = TestVoting::new(3, 3, Some(0), false);
    voting.monitor.config.clusters[1].ingress.global = Some(vec!["104.17.0.0/16".parse().unwrap()]);
    voting.monitor.commands();
    voting.monitor.update_service("own-range", &[backend(1, &["104.17.0.1"])]);
    voting.monitor.update_service("other-range", &[backend(2, &["104.17.0.2"])]);
    let [started, _] = voting.monitor.commands();
    assert_eq!(started, BTreeSet::from([probe("104.17.0.1")]));
    assert_eq!(voting.monitor.inner.refused_addresses(), 1);
}

#[test]
fn a_host_name_has_one_vote_for_all_its_addresses() {
    let mut voting = TestVoting::new(3, 3, Some(0), false);
    let hostname = |backend: &ClusterBackend, address: IpAddr| {
        let is_resolved = !backend.hostnames.is_empty() && address.to_string().starts_with("104.18.");
        is_resolved.then(|| backend.hostnames[0].clone())
    };
    let named =
        |addresses: &[&str]| ClusterBackend { hostnames: vec!["lb.example.com".into()], ..backend(1, addresses) };
    let resolved = ["104.18.0.1", "104.18.0.2", "104.18.0.3", "104.18.0.4"];
    let clusters = voting.monitor.config.clusters.clone();
    voting.monitor.commands();
    voting.published_votes();
    voting.monitor.inner.update_service(&key("named"), &[named(&resolved)], &clusters, &hostname);
    let [started, _] = voting.monitor.commands();
    assert_eq!(started.len(), 3, "at most three addresses are probed");
    // One reachable address is enough for an Up vote.
    voting.monitor.set_probe_result("104.18.0.1", Vote::Down, 1);
    voting.monitor.set_probe_result("104.18.0.2", Vote::Down, 1);
    voting.monitor.set_probe_result("104.18.0.3", Vote::Up, 1);
    let vote = |up| (endpoint(1, "lb.example.com:80"), Some(up));
    assert_eq!(voting.published_votes(), [vote(true)]);
    voting.monitor.set_probe_result("104.18.0.3", Vote::Down, 2);
    assert_eq!(voting.published_votes(), [vote(false)]);
    // The votes of other clusters refer to the name, whatever addresses they have resolved.
    for replica in [0, 2] {
        voting.set_vote(replica, &endpoint(1, "lb.example.com:80"), Some(false), 3);
    }
    let health = |voting: &TestVoting, address: &str| {
        voting.monitor.inner.health_of(&key("web"), &named(&resolved), address.parse().unwrap(), &hostname)
    };
    assert!(resolved.iter().all(|address| health(&voting, address) == Health::Down));
    // The name keeps its verdict when its address changes.
    voting.monitor.inner.update_service(&key("named"), &[named(&["104.18.0.9"])], &clusters, &hostname);
    let [started, stopped] = voting.monitor.commands();
    assert_eq!((started, stopped.len()), (BTreeSet::from([probe("104.18.0.9")]), 3));
    assert_eq!(health(&voting, "104.18.0.9"), Health::Down);
    assert_eq!(voting.published_votes(), [(endpoint(1, "lb.example.com:80"), None)]);
}

#[test]
fn additional_replicas_do_not_give_a_cluster_more_votes() {
    let mut voting = TestVoting::new(3, 3, None, false);
    let replica = |replica, cluster, voting: &TestVoting| SimulatedReplica {
        cluster,
        replica,
        content: HeartbeatContent { incarnation: 9, sequence: 0, generations: vec![1] },
        electorate: voting.replicas[0].electorate,
        votes: Vec::new(),
    };
    for name in ["s", "t"] {
        let replica = replica(name, 0, &voting);
        voting.replicas.push(replica);
    }
    voting.send_all_heartbeats(1);
    voting.send_all_heartbeats(1);
    assert_eq!(voting.counted_replicas(0), 3);
    // Three replicas of one cluster have one vote.
    voting.set_votes(&[0, 3, 4], 1, false, 2);
    assert_eq!(voting.web_health(1), Health::Fine);
    voting.set_votes(&[2], 1, false, 3);
    assert_eq!(voting.web_health(1), Health::Down);
    // A cluster votes Down only if more than half of its replicas with a vote do.
    voting.set_vote(4, &endpoint(1, "104.16.1.1:80"), None, 4);
    voting.set_votes(&[3], 1, true, 4);
    voting.advance(4..15, &[0, 1, 2, 3, 4]);
    assert_eq!(voting.web_health(1), Health::Fine);
}

#[test]
fn at_most_eight_replicas_of_a_cluster_count() {
    let mut voting = TestVoting::new(3, 3, None, false);
    const NAMES: [&str; 10] = ["s0", "s1", "s2", "s3", "s4", "s5", "s6", "s7", "s8", "s9"];
    for replica in NAMES {
        voting.replicas.push(SimulatedReplica {
            cluster: 0,
            replica,
            content: HeartbeatContent { incarnation: 9, sequence: 0, generations: vec![1] },
            electorate: voting.replicas[0].electorate,
            votes: Vec::new(),
        });
    }
    voting.send_all_heartbeats(1);
    voting.send_all_heartbeats(1);
    assert_eq!((voting.counted_replicas(0), voting.ignore_reasons(0)), (8, vec![IgnoreReason::Surplus]));
    // The place of a lost replica goes to the next one by name.
    let others: Vec<usize> = (0..voting.replicas.len()).filter(|n| *n != 4).collect();
    voting.advance(2..30, &others);
    assert_eq!(
        (voting.counted_replicas(0), voting.ignore_reasons(0)),
        (8, vec![IgnoreReason::Stale, IgnoreReason::Surplus])
    );
}

#[test]
fn a_voter_counts_while_its_heartbeat_changes() {
    let mut voting = TestVoting::new(3, 3, None, false);
    voting.set_votes(&[0, 2], 1, false, 0);
    assert_eq!(voting.web_health(1), Health::Down);
    // An unchanged heartbeat is read repeatedly.
    let unchanged = voting.replicas[2].heartbeat();
    for second in 1..20 {
        voting.apply_object(2, unchanged.clone(), second);
        voting.send_heartbeat(0, second);
        voting.send_heartbeat(1, second);
        voting.tick(second);
        assert_eq!(voting.counted_replicas(2), 1, "{second}");
    }
    assert_eq!(voting.monitor.inner.next_deadline(), Some(at(20)));
    voting.tick(20);
    assert_eq!((voting.counted_replicas(2), voting.ignore_reasons(2)), (0, vec![IgnoreReason::Stale]));
    assert_eq!(voting.web_health(1), Health::Down, "without an Up vote, the endpoint does not return");
    // The first heartbeat after a gap may be old, so only the next one proves that the replica is running.
    voting.send_heartbeat(2, 25);
    assert_eq!(voting.counted_replicas(2), 0);
    voting.send_heartbeat(2, 30);
    assert_eq!(voting.counted_replicas(2), 1);
}

#[test]
fn a_new_replica_counts_after_its_heartbeat_has_changed() {
    let mut voting = TestVoting::new(3, 3, None, false);
    let electorate = voting.replicas[0].electorate;
    let mut new = SimulatedReplica {
        cluster: 0,
        replica: "s",
        content: HeartbeatContent { incarnation: 5, sequence: 100, generations: vec![1] },
        electorate,
        votes: Vec::new(),
    };
    voting.apply_object(0, new.report(), 1);
    voting.apply_object(0, new.heartbeat(), 1);
    assert_eq!((voting.counted_replicas(0), voting.ignore_reasons(0)), (1, vec![IgnoreReason::New]));
    new.content.sequence += 1;
    voting.apply_object(0, new.heartbeat(), 2);
    assert_eq!(voting.counted_replicas(0), 2);
}

#[test]
fn an_unconfirmed_removal_ends_after_five_minutes_without_a_majority() {
    let mut voting = TestVoting::new(3, 3, None, false);
    voting.set_votes(&[0, 2], 1, false, 0);
    voting.advance(1..320, &[0]);
    assert_eq!(voting.counted_replicas(1) + voting.counted_replicas(2), 0);
    assert_eq!(voting.web_health(1), Health::Down);
    voting.advance(320..321, &[0]);
    assert_eq!(voting.web_health(1), Health::Fine, "only one voter still votes Down");
    voting.set_votes(&[0], 2, false, 321);
    assert_eq!(voting.web_health(2), Health::Fine);
}

#[test]
fn the_loss_of_an_api_server_removes_nothing() {
    let mut voting = TestVoting::new(3, 3, None, false);
    voting.set_votes(&[0], 1, false, 0);
    for kind in [ObjectKind::Lease, ObjectKind::HealthReport] {
        voting.apply_update(2, Update::Reset { kind, objects: vec![], keep: vec![] }, 1);
    }
    assert_eq!((voting.counted_replicas(2), voting.web_health(1)), (0, Health::Fine));
    voting.advance(1..60, &[0, 1]);
    assert!((0..3).all(|cluster| voting.web_health(cluster) != Health::Down));
}

#[test]
fn a_report_counts_only_if_it_matches_the_heartbeat() {
    let mut voting = TestVoting::new(3, 3, None, false);
    voting.set_votes(&[0, 2], 1, false, 0);
    assert_eq!(voting.web_health(1), Health::Down);
    // The heartbeat names a report that was not read yet. The previous votes stay valid for five seconds.
    voting.replicas[2].content.generations[0] += 1;
    voting.replicas[2].votes.clear();
    voting.replicas[2].content.sequence += 1;
    let heartbeat = voting.replicas[2].heartbeat();
    voting.apply_object(2, heartbeat, 1);
    assert_eq!((voting.counted_replicas(2), voting.monitor.inner.next_deadline()), (1, Some(at(6))));
    voting.tick(6);
    assert_eq!((voting.counted_replicas(2), voting.ignore_reasons(2)), (0, vec![IgnoreReason::Mismatch]));
    let report = voting.replicas[2].report();
    voting.apply_object(2, report, 7);
    assert_eq!(voting.counted_replicas(2), 1);
    // An older report comes from an outdated API server and is ignored.
    let generation = voting.replicas[2].content.generations[0];
    voting.replicas[2].content.generations[0] = generation - 1;
    let old = voting.replicas[2].report();
    voting.replicas[2].content.generations[0] = generation;
    voting.apply_object(2, old, 8);
    voting.send_heartbeat(2, 9);
    assert_eq!((voting.counted_replicas(2), voting.ignore_reasons(2)), (1, vec![]));
}

#[test]
fn an_invalid_report_is_an_abstention() {
    type Damage = fn(&mut TestVoting);
    let damages: [(&str, Damage, IgnoreReason); 4] = [
        ("malformed report", |f| f.apply_object(2, report_of(f, |_| None), 1), IgnoreReason::Mismatch),
        (
            "other electorate",
            |f| f.apply_object(2, report_of(f, |report| Some(ReportContent { electorate: 1, ..report })), 1),
            IgnoreReason::OtherElectorate,
        ),
        (
            "other incarnation",
            |f| f.apply_object(2, report_of(f, |report| Some(ReportContent { incarnation: 7, ..report })), 1),
            IgnoreReason::Mismatch,
        ),
        (
            "malformed heartbeat",
            |f| {
                f.apply_object(2, Object::Heartbeat(Heartbeat { replica: "r".into(), content: None, latency: None }), 1)
            },
            IgnoreReason::New,
        ),
    ];
    fn report_of(voting: &TestVoting, change: fn(ReportContent) -> Option<ReportContent>) -> Object {
        let Object::Report(report) = voting.replicas[2].report() else { panic!("a report") };
        Object::Report(VoteReport { content: report.content.and_then(change), ..report })
    }
    for (description, damage, reason) in damages {
        let mut voting = TestVoting::new(3, 3, None, false);
        voting.set_votes(&[0], 1, false, 0);
        damage(&mut voting);
        voting.advance(2..8, &[0, 1]);
        assert_eq!(voting.ignore_reasons(2), [reason], "{description}");
        assert_eq!((voting.counted_replicas(2), voting.web_health(1)), (0, Health::Fine), "{description}");
        // A valid report counts again.
        voting.send_heartbeat(2, 9);
        voting.send_heartbeat(2, 9);
        assert_eq!(voting.counted_replicas(2), 1, "{description}");
    }
}

#[test]
fn reports_from_clusters_that_are_not_voters_are_ignored() {
    let mut voting = TestVoting::new(4, 3, None, false);
    let electorate = voting.replicas[0].electorate;
    let content = HeartbeatContent { incarnation: 1, sequence: 0, generations: vec![1] };
    voting.replicas.push(SimulatedReplica { cluster: 3, replica: "r", content, electorate, votes: Vec::new() });
    voting.send_heartbeat(3, 1);
    voting.set_votes(&[0, 3], 1, false, 1);
    assert_eq!(voting.web_health(1), Health::Fine);
    assert!(voting.monitor.inner.rejected_objects > 0);
}

#[test]
fn a_replica_is_forgotten_when_its_objects_are_deleted() {
    let mut voting = TestVoting::new(3, 3, None, false);
    voting.set_votes(&[0, 2], 1, false, 0);
    let key = |name: &str| ObjectKey { namespace: "signpost".into(), name: name.into() };
    voting.apply_update(2, Update::Delete(ObjectKind::HealthReport, key("r.0")), 1);
    assert_eq!(voting.counted_replicas(2), 1, "the previous votes stay valid for five seconds");
    voting.tick(6);
    assert_eq!(voting.ignore_reasons(2), [IgnoreReason::Mismatch]);
    voting.apply_update(2, Update::Delete(ObjectKind::Lease, key("r")), 7);
    assert_eq!((voting.counted_replicas(2), voting.ignore_reasons(2)), (0, vec![]));
}

#[test]
fn the_circuit_breaker_postpones_the_loss_of_a_second_cluster() {
    let mut voting = TestVoting::new(3, 3, None, false);
    for cluster in [1, 2] {
        for n in 1..6 {
            let endpoint = endpoint(cluster, &format!("104.16.{cluster}.{n}:80"));
            (0..3).for_each(|replica| voting.set_vote(replica, &endpoint, Some(false), 1));
        }
    }
    let down = |voting: &TestVoting, cluster: u16| {
        (1..6).filter(|n| voting.monitor.health(cluster, &format!("104.16.{cluster}.{n}")) == Health::Down).count()
    };
    assert_eq!((down(&voting, 1), down(&voting, 2)), (5, 2), "most endpoints of the second cluster stay");
    assert!(voting.monitor.inner.tracker.is_frozen());
    voting.advance(2..602, &[0, 1, 2]);
    assert_eq!((down(&voting, 1), down(&voting, 2)), (5, 5), "the freeze has ended after ten minutes");
}

#[test]
fn an_isolated_instance_withdraws_its_votes_on_other_clusters() {
    let mut voting = TestVoting::new(3, 3, Some(0), false);
    for cluster in [1, 2] {
        for n in 1..6 {
            voting.monitor.set_probe_result(&format!("104.16.{cluster}.{n}"), Vote::Up, 1);
        }
    }
    assert_eq!(voting.published_votes().len(), 10);
    for cluster in [1, 2] {
        for n in 1..4 {
            voting.monitor.set_probe_result(&format!("104.16.{cluster}.{n}"), Vote::Down, 2);
        }
    }
    let mut votes: BTreeMap<ProbedEndpoint, Option<bool>> = BTreeMap::new();
    votes.extend(voting.published_votes());
    assert!(voting.monitor.inner.tracker.is_isolated());
    assert_eq!((votes.len(), votes.values().all(Option::is_none)), (10, true), "{votes:?}");
}
