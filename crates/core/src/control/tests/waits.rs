//! Waits for `returnAfter` that end together, and waits from ballots and snapshots.

use std::num::NonZeroU8;

use super::sets::Gateways;
use super::*;
use crate::model::health::ListedWait;
use crate::settings::{
    ClientRule, ClientSelector, HealthConfig, OrderEntry, ProbeThresholds, QuorumConfig, TrafficOrder,
};
use crate::test_support::{key, label};

const RETURN_AFTER: u64 = 20;
const CLUSTERS: [&str; 3] = ["a", "b", "c"];

fn order(clusters: &[&str]) -> TrafficOrder {
    (0..).zip(clusters).map(|(group, name)| (label(name), OrderEntry { group, share: None })).collect()
}

/// Returns a configuration with [`CLUSTERS`] and this order. An empty one stands for none.
fn with_order(clusters: &[&str]) -> Config {
    let mut config = Config::with_clusters(CLUSTERS.map(ClusterConfig::named).into());
    config.zones.push(ZoneConfig {
        order: (!clusters.is_empty()).then(|| order(clusters)),
        return_after: Duration::from_secs(RETURN_AFTER),
        ..ZoneConfig::named("z.example")
    });
    config
}

/// Instance whose clusters all have the Service `ns/s0`.
struct Instance {
    control: Control,
}

impl Instance {
    fn unsynced(config: Arc<Config>, started: Timestamp) -> Instance {
        let zones: Vec<ZoneData> = config.zones.iter().map(|zone| ZoneData::minimal(&zone.name)).collect();
        let environment = Environment { started, ..Environment::default() };
        Instance { control: Control::new(Publisher::new(config, &zones, 0).0, environment) }
    }

    fn start(config: Config) -> Instance {
        let mut instance = Instance::unsynced(Arc::new(config), Timestamp::UNIX_EPOCH);
        for cluster in 0..3 {
            instance.control.set_objects(ClusterId(cluster), ready_objects(cluster));
        }
        instance.control.settle();
        instance
    }

    /// Returns the next process, which starts from snapshots after `downtime` seconds.
    fn restarted(&self, downtime: u64) -> Instance {
        let written = self.control.clock();
        let mut next = Instance::unsynced(self.control.config().clone(), written + Duration::from_secs(downtime));
        // The standby comes first, so that its wait is restored while the primary is unknown.
        for cluster in (0..3).rev() {
            let snapshot = RestoredCluster {
                written,
                objects: ready_objects(cluster),
                waits: self.control.saved_waits(ClusterId(cluster)),
                ..RestoredCluster::default()
            };
            next.control.send(Event::Restored(ClusterId(cluster), snapshot));
        }
        next
    }

    /// Lets the clusters fail together, and recover in the given order, with 4 s between them.
    fn fail_and_recover(&mut self, clusters: &[u16]) {
        for cluster in clusters {
            self.control.apply_all(*cluster, slices(1, false));
        }
        for cluster in clusters {
            self.answers_during(4);
            self.control.apply_all(*cluster, slices(1, true));
        }
    }

    /// Returns each different answer during this time: the second from which it is given, and its clusters.
    fn answers_during(&mut self, seconds: u64) -> Vec<(u64, String)> {
        let mut answers = Vec::new();
        for second in 0..=seconds {
            self.control.wait(u64::from(second > 0));
            self.control.settle();
            let addresses = query_addresses(self.control.publisher.reader(), View::External, "s0.ns");
            answers.push((second, addresses.iter().map(|address| CLUSTERS[usize::from(address[1])]).collect()));
        }
        answers.dedup_by(|(_, later), (_, earlier)| later == earlier);
        answers
    }

    #[track_caller]
    fn expect_answers(&mut self, expected: &[(u64, &str)]) {
        let answers = self.answers_during(2 * RETURN_AFTER);
        assert_eq!(Vec::from_iter(answers.iter().map(|(second, clusters)| (*second, clusters.as_str()))), expected);
    }

    fn waiting(&self) -> String {
        let is_waiting = |name: &&str| self.control.waits().counts(&label(name), &key("ns", "s0"), self.control.now);
        CLUSTERS.into_iter().filter(is_waiting).collect()
    }
}

fn ready_objects(cluster: u16) -> Vec<Object> {
    let mut all = Vec::new();
    for list in [load_balancers(cluster as u8, 0..1), slices(1, true)] {
        let Update::Reset { objects, .. } = list else { panic!("the update is a list") };
        all.extend(objects);
    }
    all
}

#[test]
fn an_expiry_takes_no_clients_from_a_cluster_that_only_waits() {
    // The cluster `c` works, but the order does not list it.
    let mut instance = Instance::start(with_order(&["a", "b"]));
    instance.fail_and_recover(&[1, 0]);
    instance.expect_answers(&[(0, "a")]);

    let mut instance = Instance::start(with_order(&[]));
    instance.fail_and_recover(&[2, 1, 0]);
    instance.expect_answers(&[(0, "abc")]);
}

#[test]
fn waits_end_one_by_one_while_a_cluster_of_the_order_works() {
    let mut instance = Instance::start(with_order(&["a", "b", "c"]));
    instance.fail_and_recover(&[1, 0]);
    instance.expect_answers(&[(0, "c"), (16, "b"), (20, "a")]);
}

#[test]
fn a_drained_cluster_does_not_count_as_working() {
    let mut config = with_order(&["a", "b", "c"]);
    config.clusters[2].weight = 0;
    let mut instance = Instance::start(config);
    instance.fail_and_recover(&[1, 0]);
    instance.expect_answers(&[(0, "a")]);
}

#[test]
fn a_cluster_that_still_fails_waits_for_the_whole_time() {
    let mut instance = Instance::start(with_order(&["a", "b"]));
    instance.control.apply_all(0, slices(1, false));
    instance.fail_and_recover(&[1]);
    instance.answers_during(RETURN_AFTER);
    instance.control.apply_all(0, slices(1, true));
    instance.expect_answers(&[(0, "b"), (20, "a")]);
}

#[test]
fn a_primary_waits_after_its_peer_has_held_its_readiness() {
    let mut instance = Instance::start(with_order(&["a", "b"]));
    for held in [20, 0] {
        instance.control.send(Event::HeldReadiness(ClusterId(0), held));
        instance.control.settle();
    }
    instance.expect_answers(&[(0, "b"), (20, "a")]);
}

#[test]
fn the_end_of_a_wait_passes_through_the_orders_of_clients() {
    for (zone_order, remaining) in [(&["a", "b"][..], ""), (&["a"], "a")] {
        let mut config = with_order(zone_order);
        let clients = ClientSelector { cidrs: vec!["192.0.2.0/24".parse().unwrap()], ..ClientSelector::default() };
        config.zones[0].clients.push(ClientRule { clients, order: order(&["b", "c"]) });
        let mut instance = Instance::start(config);
        instance.fail_and_recover(&[2, 1, 0]);
        instance.answers_during(11);
        assert_eq!(instance.waiting(), "abc");
        instance.answers_during(1);
        assert_eq!(instance.waiting(), remaining, "{zone_order:?}");
    }
}

#[test]
fn waits_end_together_if_one_has_expired_during_a_restart() {
    let mut instance = Instance::start(with_order(&["a", "b"]));
    instance.fail_and_recover(&[1, 0]);
    instance.restarted(17).expect_answers(&[(0, "a")]);
}

#[test]
fn the_waits_of_all_names_in_a_candidate_set_end_together() {
    const NAMES: usize = SERVICES_PER_TURN + 20;
    let mut all = Gateways::new(NAMES, true, None, RETURN_AFTER);
    // The gateways start without addresses or pods, which is a failure too.
    for _ in 0..2 {
        all.control.wait(RETURN_AFTER);
        all.finish();
    }
    for (cluster, has_pods) in [(0, false), (1, false), (1, true), (0, true)] {
        all.control.wait(4);
        all.set_pods(cluster, 0, has_pods);
        all.finish();
    }
    for second in 1..2 * RETURN_AFTER {
        all.control.wait(1);
        all.finish();
        assert_eq!(
            all.control.waits().running(&label("a"), all.control.now).is_some(),
            second < 16,
            "after {second} s"
        );
        for number in 0..NAMES {
            let addresses = query_addresses(all.control.publisher.reader(), View::External, &format!("n{number}"));
            assert_eq!(addresses.len(), 2, "name {number} after {second} s");
        }
    }
    assert_eq!(all.control.publisher.sets().count(), 1);
}

#[test]
fn one_ballot_moves_the_clients_for_no_longer_than_return_after() {
    let mut config = with_order(&["a", "b"]);
    for cluster in &mut config.clusters[..2] {
        cluster.vote_namespace = Some(label("signpost"));
    }
    let thresholds = ProbeThresholds { fall: NonZeroU8::MIN, rise: NonZeroU8::MIN };
    config.health = Some(HealthConfig { interval: None, timeout: None, thresholds, quorum: QuorumConfig::Majority });
    config.own_cluster = Some(ClusterId(0));
    let mut instance = Instance::start(config);

    let wait = ListedWait { cluster: label("a"), name: None, seconds: 365 * 86_400 };
    let ballot = Ballot { instance: "r".into(), waits: Some([wait].into()), ..Ballot::default() };
    instance.control.apply_all(1, Update::Apply(Object::Ballot(ballot)));
    // The instance copies the wait after 4 s.
    assert_eq!(instance.answers_during(4), [(0, "b".to_owned())]);
    instance.restarted(5).expect_answers(&[(0, "b"), (15, "a")]);
    instance.expect_answers(&[(0, "b"), (20, "a")]);
}
