//! Events of the history, and the states of names.

use super::sets::{Gateways, name};
use super::*;
use crate::health::{ProbeState, summarize_votes};
use crate::ladder::NameState;
use crate::model::Condition;
use crate::model::health::{ProbedAddress, Vote};
use crate::settings::QuorumConfig;
use crate::table::Trouble;

pub(super) fn sentences(actions: Vec<Action>) -> Vec<String> {
    let sentence = |action| if let Action::Record(event) = action { Some(event.to_string()) } else { None };
    actions.into_iter().filter_map(sentence).collect()
}

fn start(names: usize, shares: bool, return_after: u64) -> Gateways {
    let mut all = Gateways::new(names, shares, None, return_after);
    for _ in 0..2 {
        all.control.wait(100);
        all.finish();
    }
    all
}

/// Checks the events, and the numbers of names that are down, failed over and on their last cluster.
#[track_caller]
fn expect(all: &mut Gateways, events: &[&str], counts: [usize; 3]) {
    all.finish();
    assert_eq!(sentences(all.control.wait(1)), events);
    let census = all.control.publisher.census();
    let [down, failed_over, _] = NameState::ALL.map(|state| census.count(|name| name.state() == Some(state)));
    assert_eq!([down, failed_over, census.count(|name| name.is_on_last_cluster())], counts);
}

#[test]
fn each_cause_is_one_event_for_any_number_of_names() {
    for shares in [true, false] {
        let all = &mut start(600, shares, 0);
        all.set_pods(0, 1, false);
        expect(all, &["a stops serving 300 names: no ready pod; clients go to b"], [0, 300, 300]);
        all.probe(1, None, ProbeState::Rejected);
        let outage = "b stops serving 600 names: 104.1.0.1:443 fails its probe; clients go to a; no working cluster is left for 300 of them";
        expect(all, &[outage], [300, 300, 300]);
        assert_eq!(all.control.publisher.name_state(&name(0)), Some(NameState::Down));
        let mut down = all.control.publisher.newest_names(Trouble::Down, 600);
        down.sort();
        assert_eq!(down, crate::model::sorted_unique((0..600).step_by(2).map(name)));
        all.set_pods(0, 1, true);
        expect(all, &["a starts serving 300 names: ready; clients go to a"], [0, 600, 600]);
        all.probe(1, None, ProbeState::Up);
        all.control.wait(10);
        expect(all, &["b starts serving 600 names: 104.1.0.1:443 passes its probe; clients go to a, b"], [0; 3]);
        for (target, names) in [(None, 600), ("ns/s1".parse().ok(), 300)] {
            all.drain(0, target.clone(), true);
            expect(
                all,
                &[&format!("a stops serving {names} names: drained by alice: new rack; clients go to b")],
                [0, names, 0],
            );
            all.drain(0, target, false);
            expect(all, &[&format!("a starts serving {names} names: no longer drained; clients go to a, b")], [0; 3]);
        }
        all.set_pods(0, 0, false);
        let cause = "the gateway is down: its Service ns/s0 has no ready endpoint for port 443";
        expect(all, &[&format!("a stops serving 600 names: {cause}; clients go to b")], [0, 600, 600]);
    }
}

#[test]
fn names_that_change_their_candidate_set_do_not_displace_a_newer_outage() {
    let all = &mut start(4, true, 0);
    for service in [1, 2] {
        (0..2).for_each(|cluster| all.set_pods(cluster, service, false));
        all.finish();
    }
    for number in [0, 2] {
        let mut route = all.route(number);
        route.annotations.overrides.priority = Some(1);
        all.put(0, Object::Route(route));
    }
    all.finish();
    let newest = all.control.publisher.newest_names(Trouble::Down, 2);
    assert_eq!(crate::model::sorted_unique(newest.into_iter()), [1, 3].map(name));
    assert_eq!(all.control.publisher.newest_names(Trouble::Down, 9).len(), 4);
}

#[test]
fn a_cluster_yields_without_a_wait_while_the_only_other_voter_has_lost_its_load_balancer() {
    for shares in [true, false] {
        let all = &mut start(600, shares, 30);
        let mut config = Config::clone(all.control.config());
        config.own_cluster = Some(ClusterId(0));
        config.health.as_mut().unwrap().quorum = QuorumConfig::Majority;
        for cluster in &mut config.clusters {
            cluster.vote_namespace = Some(config.namespace.clone());
        }
        all.control.reload(Arc::new(config));
        all.finish();
        all.control.wait(100);
        let addresses = |all: &Gateways| query_addresses(all.control.publisher.reader(), View::External, "n599");

        let own = ProbedAddress::parse(all.control.cluster_name(ClusterId(0)).clone(), "104.0.0.1:443").unwrap();
        let (parts, _) = summarize_votes([(&own, Vote::Down)].into_iter());
        let lost = own.shared_socket().into_iter().collect();
        let ballot = Object::Ballot(Ballot { instance: "r0".into(), parts, lost, ..Ballot::default() });
        let yields = "a stops serving 600 names: no other cluster reaches 104.0.0.1:443; clients go to b";
        all.put(1, ballot.clone());
        expect(all, &[yields], [0, 600, 0]);
        assert_eq!(addresses(all), [[104, 1, 0, 1]]);

        // The ballot expires.
        all.control.wait(6);
        expect(all, &["a starts serving 600 names: its load balancer is no longer lost; clients go to a, b"], [0; 3]);
        assert_eq!(addresses(all).len(), 2);

        // The cluster stays ahead of a failing one.
        all.put(1, ballot);
        expect(all, &[yields], [0, 600, 0]);
        all.set_pods(1, 0, false);
        all.finish();
        assert_eq!(addresses(all), [[104, 0, 0, 1]]);
    }
}

#[test]
fn priorities_standbys_and_deletions_are_recorded() {
    let all = &mut start(2, true, 0);
    let mut route = all.route(0);
    route.annotations.overrides.priority = Some(1);
    all.put(1, Object::Route(route.clone()));
    expect(all, &["b stops serving n0.z.example: priorities have changed; clients go to a"], [0; 3]);
    all.set_pods(1, 1, false);
    expect(all, &["b stops serving n0.z.example as a standby: no ready pod; clients stay with a"], [0, 0, 1]);
    all.set_pods(1, 1, true);
    expect(all, &["b starts serving n0.z.example as a standby: ready; clients stay with a"], [0; 3]);
    let mut refused = all.route(0);
    refused.parents[0].resolved_refs = Condition::False("InvalidKind".into());
    all.put(0, Object::Route(refused));
    let cause = "HTTPRoute ns/r0 has unresolved references (reason: InvalidKind)";
    expect(all, &[&format!("a stops serving n0.z.example: {cause}; clients go to b")], [0, 1, 1]);
    all.control.apply_all(1, Update::Delete(ObjectKind::HttpRoute, Object::Route(route).key()));
    expect(
        all,
        &["b stops serving n0.z.example: deleted, or no longer published; no working cluster is left"],
        [1, 0, 0],
    );
}

#[test]
fn a_cluster_that_waits_recovers_when_the_traffic_returns() {
    let all = &mut start(1, true, 30);
    all.set_pods(0, 1, false);
    expect(all, &["a stops serving n0.z.example: no ready pod; clients go to b"], [0, 1, 1]);
    all.set_pods(0, 1, true);
    expect(all, &[], [0, 1, 0]);
    all.control.wait(30);
    expect(all, &["a starts serving n0.z.example: no longer in reserve; clients go to a, b"], [0; 3]);
}

#[test]
fn flapping_and_reloads_are_recorded_but_not_the_first_list() {
    let mut control = control_with_zone(Schema::Federation).0;
    let mut actions = Vec::new();
    for cluster in 0..2 {
        actions.extend(control.apply_all(cluster, slices(600, true)));
        actions.extend(control.apply_all(cluster, load_balancers(cluster as u8, 0..600)));
    }
    for first in [1, 0, 1] {
        actions.extend(control.apply_all(0, load_balancers(0, first..600)));
    }
    let mut config = Config::clone(control.config());
    config.clusters.reverse();
    actions.extend(control.reload(Arc::new(config.clone())));
    config.clusters[1].weight = 0;
    actions.extend(control.reload(Arc::new(config)));
    actions.extend(control.send(Event::Stop));
    let deleted = "a stops serving ns/s0: deleted, or no longer published; clients go to b";
    let expected = [
        deleted,
        "a starts serving ns/s0: added; clients go to a, b",
        deleted,
        "a stops serving 599 names: new configuration; clients go to b",
    ];
    assert_eq!(sentences(actions), expected);
}

#[test]
fn the_serving_clusters_are_those_of_the_answers() {
    let mut all = start(4, true, 30);
    let mut random = crate::random::Random::new(1);
    let mut compared = 0;
    for step in 0..2_000 {
        all.change(&mut random);
        let table = &all.control.publisher;
        let is_up = |number: &usize| table.name_state(&name(*number)) > Some(NameState::Down);
        let answers = (0..4).filter(is_up).map(|n| query_addresses(table.reader(), View::External, &format!("n{n}")));
        let served: usize = all.control.served_names().values().sum();
        assert_eq!(answers.flatten().count(), served, "step {step}");
        compared += served;
    }
    assert!(compared > 1_000, "{compared}");
}
