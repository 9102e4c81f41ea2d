//! Effect of load, gradual drains and unresponsive clusters on answers. `tests/capacity` has the closed loop.

use std::collections::BTreeSet;
use std::net::IpAddr;

use hickory_proto::rr::{RData, RecordType};
use proptest::prelude::*;
use proptest::test_runner::Config as Cases;
use signpost_core::load::{LoadMoves, LoadShares};
use signpost_core::model::{ClusterAddress, ClusterBackend, ClusterId, FederatedService, View};
use signpost_core::settings::{AnswerMode, Config, OrderEntry};
use signpost_core::table::RuntimeOverrides;
use signpost_core::test_support::small_federation::C0;
use signpost_core::test_support::test_query::TestQuery;
use signpost_core::test_support::*;

use crate::federations::*;

const NEAREST: AnswerMode = AnswerMode::Nearest { spare: 0 };
/// Number of queries from which shares are estimated. [`TOLERANCE`] is more than five standard deviations.
const QUERIES: u32 = 5_000;
const TOLERANCE: u32 = 4;

/// Service in the clusters 0 to 2 of one region, and in the cluster 3 of another.
struct Setup {
    config: Config,
    backends: Vec<ClusterBackend>,
    moves: LoadMoves,
}

impl Setup {
    /// `shares` has a word for each cluster: `p40` passes 40 %, `t50` takes 50 %, and `-` does neither. The shares come from
    /// autoscalers, or with a capital letter from published loads.
    fn new(mode: AnswerMode, shares: &str) -> Setup {
        let clusters = [("c0", "r0"), ("c1", "r0"), ("c2", "r0"), ("c3", "r1")];
        let mut config = config(clusters.map(|(name, region)| cluster(name, region)).into());
        config.zones[0].external_mode = mode;
        config.zones[0].internal_mode = mode;
        let backends = (0..4).map(|n| load_balancer(n, &format!("10.{n}.0.1"), &[&format!("104.0.0.{n}")])).collect();
        Setup { config, backends, moves: moves(shares) }
    }

    fn with(mut self, change: impl FnOnce(&mut Setup)) -> Setup {
        change(&mut self);
        self
    }

    /// Sets the zone's order from the group and the share of each cluster.
    fn with_order(mut self, entries: [(u16, Option<u16>); 4]) -> Setup {
        let names = self.config.clusters.iter().map(|cluster| cluster.name.clone());
        self.config.zones[0].order =
            Some(names.zip(entries.map(|(group, share)| OrderEntry { group, share })).collect());
        self
    }

    fn start(self) -> TestServer {
        let mut server = TestServer::new(self.config, ZONE_FILE).synced();
        let service = FederatedService::new(key("ns", "svc"), self.backends);
        let overrides = RuntimeOverrides { moves: &self.moves, ..RuntimeOverrides::NONE };
        server.publisher.publish_with(&service.key, Some(&service), &overrides);
        server
    }
}

/// Parses shares as [`Setup::new`] describes them.
fn moves(words: &str) -> LoadMoves {
    let parse = |word: &str| {
        let (letter, percent) = word.split_at(1);
        let share = percent.parse::<f64>().unwrap_or_default() / 100.0;
        match letter {
            "p" | "P" => LoadShares::passing(share, letter == "p"),
            "t" | "T" => LoadShares::taking(share, letter == "t"),
            _ => LoadShares::default(),
        }
    };
    LoadMoves::new((0..).map(ClusterId).zip(words.split(' ').map(parse)).collect())
}

fn name(rtype: RecordType) -> String {
    if rtype == RecordType::SRV { format!("_client._tcp.svc.ns.{ZONE}") } else { format!("svc.ns.{ZONE}") }
}

/// Returns priority and cluster of each answer record in order. The priority is 0 for addresses.
fn answer_order(server: &mut TestServer, view: View, rtype: RecordType) -> Vec<(u16, usize)> {
    let message = server.query(view, &name(rtype), rtype);
    let cluster = |data: &RData| match data {
        RData::A(a) if a.octets()[0] == 10 => (0, usize::from(a.octets()[1])),
        RData::A(a) => (0, usize::from(a.octets()[3])),
        RData::AAAA(a) => (0, usize::from(a.octets()[15])),
        RData::SRV(srv) => (srv.priority, usize::from(srv.target.to_string().as_bytes()[1] - b'0')),
        other => panic!("{other}"),
    };
    message.answers.iter().map(|record| cluster(&record.data)).collect()
}

fn clusters(order: &[(u16, usize)]) -> Vec<usize> {
    order.iter().map(|(_, cluster)| *cluster).collect()
}

fn ttl(server: &mut TestServer, view: View) -> u32 {
    server.query(view, &name(RecordType::A), RecordType::A).answers[0].ttl
}

/// Asserts the percentage of the clients that each cluster gets behind resolvers that shuffle. 0 means none at all.
#[track_caller]
fn assert_clients(server: &mut TestServer, view: View, expected: [u32; 4]) {
    let mut clients = [0.0; 4];
    for _ in 0..QUERIES {
        let answer = clusters(&answer_order(server, view, RecordType::A));
        for cluster in &answer {
            clients[*cluster] += 100.0 / f64::from(QUERIES) / answer.len() as f64;
        }
    }
    for (found, expected) in clients.into_iter().zip(expected) {
        let tolerance = if expected == 0 { 0 } else { TOLERANCE };
        assert!((found - f64::from(expected)).abs() <= f64::from(tolerance), "{clients:.1?}");
    }
}

#[test]
fn the_nearest_cluster_that_accepts_replaces_an_overloaded_one() {
    for mode in [NEAREST, AnswerMode::Single] {
        for (shares, expected) in [
            ("p40 t100 - t100", [60, 40, 0, 0]),
            // Equally near clusters take turns, and a farther one gets what they refuse.
            ("p40 t100 t100 t100", [60, 20, 20, 0]),
            ("p80 t50 - t100", [20, 40, 0, 40]),
            ("p80 t50 - t50", [40, 40, 0, 20]),
            ("p100 p10 - t100", [0, 0, 0, 100]),
            ("p100 - - -", [100, 0, 0, 0]),
            ("- p100 t100 t100", [100, 0, 0, 0]),
        ] {
            assert_clients(&mut Setup::new(mode, shares).start(), C0, expected);
        }
    }
}

#[test]
fn among_equally_near_clusters_load_changes_the_addresses_and_not_only_their_order() {
    // In the external view, all clusters are in one band.
    for mode in [NEAREST, AnswerMode::Single] {
        // The clusters without room get no further clients.
        for (shares, expected) in [
            ("p100 t100 - -", [0, 50, 25, 25]),
            ("p60 t100 - -", [10, 40, 25, 25]),
            ("p100 t100 p100 -", [0, 75, 0, 25]),
        ] {
            assert_clients(&mut Setup::new(mode, shares).start(), View::External, expected);
        }
    }
}

#[test]
fn ordered_and_srv_answers_list_the_replaced_cluster_last() {
    let mut server = Setup::new(AnswerMode::Ordered, "p100 - - t100").start();
    let order = clusters(&answer_order(&mut server, C0, RecordType::A));
    assert_eq!((order.len(), order[0], order[3]), (4, 3, 0));
    for mode in [AnswerMode::Ordered, NEAREST] {
        let mut server = Setup::new(mode, "p100 - - t100").start();
        assert_eq!(answer_order(&mut server, C0, RecordType::SRV), [(0, 3), (10, 1), (10, 2), (20, 0)]);
        // A cluster that may have lost its pods is still worse than a busy one.
        server.publisher.set_mass_unready(ClusterId(1), true);
        assert_eq!(answer_order(&mut server, C0, RecordType::SRV), [(0, 3), (10, 2), (20, 0), (30, 1)]);
        let by_name = server.query(C0, &format!("c0.svc.ns.{ZONE}"), RecordType::A);
        assert_eq!(format_records(&by_name.answers), ["c0.svc.ns.example.com. 30 A 10.0.0.1"]);
    }
}

#[test]
fn the_ttl_is_short_exactly_for_the_clients_that_can_move() {
    let mut server = Setup::new(NEAREST, "p1 t1 - -").start();
    assert!((0..20).all(|_| ttl(&mut server, C0) == 5), "even an answer that stays");
    assert_eq!(ttl(&mut server, View::Internal(ClusterId(3))), 30);
    server.publisher.set_ready(&key("ns", "svc"), ClusterId(1), false);
    assert_eq!(ttl(&mut server, C0), 30);
    assert_eq!(ttl(&mut Setup::new(NEAREST, "p50 - - -").start(), C0), 30);
}

#[test]
fn only_a_cluster_that_is_as_good_accepts() {
    let setup = || Setup::new(NEAREST, "p100 t100 - t100");
    let refusals: [(&str, Setup); 4] = [
        ("unready", setup().with(|setup| setup.backends[1].ready = false)),
        ("below min-ready", setup().with(|setup| setup.backends[1].is_below_minimum = true)),
        ("drained", setup().with(|setup| setup.backends[1].overrides.weight = Some(0))),
        ("standby", setup().with_order([(0, None), (1, None), (0, None), (0, None)])),
    ];
    for (reason, setup) in refusals {
        assert_eq!(clusters(&answer_order(&mut setup.start(), C0, RecordType::A)), [3], "{reason}");
    }

    let mut server = setup().start();
    server.publisher.set_unresponsive(ClusterId(1), true);
    server.publisher.set_mass_unready(ClusterId(3), true);
    assert_eq!(clusters(&answer_order(&mut server, C0, RecordType::A)), [0]);
}

#[test]
fn only_a_cluster_with_the_requested_family_or_port_accepts() {
    let setup = Setup::new(NEAREST, "p100 t100 - t100").with(|setup| {
        setup.config.zones[0].families = signpost_core::settings::FamilyRule::Any;
        setup.backends[0].cluster_address = ClusterAddress::Virtual(addresses(&["10.0.0.1", "fd00::"]));
        setup.backends[1].ports.remove(0);
        setup.backends[3].ingress.push("2600::3".parse().unwrap());
    });
    let mut server = setup.start();
    assert_eq!(clusters(&answer_order(&mut server, C0, RecordType::A)), [1]);
    assert_eq!(clusters(&answer_order(&mut server, C0, RecordType::AAAA)), [3]);
    assert_eq!(clusters(&answer_order(&mut server, C0, RecordType::SRV)), [3, 2, 0]);
}

#[test]
fn a_weight_annotation_and_a_gradual_drain_reduce_what_a_cluster_takes() {
    let setup = || Setup::new(NEAREST, "p100 t100 - -");
    let mut server = setup().with(|setup| setup.backends[1].overrides.weight = Some(25)).start();
    assert_clients(&mut server, C0, [75, 25, 0, 0]);
    let mut server = setup().start();
    server.publisher.set_cluster_drain_share(ClusterId(1), 102);
    assert_clients(&mut server, C0, [40, 60, 0, 0]);
}

#[test]
fn a_gradual_drain_leaves_its_cluster_out_of_answers_without_acceptance() {
    let draining = |setup: &mut Setup| setup.backends[0].drain_share = 153;
    let mut server = Setup::new(NEAREST, "-").with(draining).start();
    assert_clients(&mut server, C0, [40, 30, 30, 0]);
    assert_clients(&mut server, View::External, [10, 30, 30, 30]);
    let mut server = Setup::new(NEAREST, "-").start();
    server.publisher.set_cluster_drain_share(ClusterId(0), 153);
    assert_clients(&mut server, View::External, [10, 30, 30, 30]);

    // The last working cluster keeps its clients.
    let alone = Setup::new(NEAREST, "-").with(draining).with(|setup| {
        setup.backends[1..].iter_mut().for_each(|backend| backend.ready = false);
    });
    assert_clients(&mut alone.start(), View::External, [100, 0, 0, 0]);
}

#[test]
fn only_published_loads_affect_shares_sessions_providers_and_zones_without_autoscalers() {
    let exceptions: [fn(Setup) -> Setup; 4] = [
        |setup| setup.with_order([(0, Some(1)); 4]),
        |setup| setup.with(|setup| setup.backends.iter_mut().for_each(|backend| backend.sticky = true)),
        |setup| setup.with(|setup| setup.config.is_publishing = true),
        |setup| setup.with(|setup| setup.config.zones[0].autoscalers = false),
    ];
    for (number, exception) in exceptions.into_iter().enumerate() {
        for (shares, expected) in [("p100 t100", 0), ("P100 t100", 0), ("p100 T100", 0), ("P100 T100", 1)] {
            let mut server = exception(Setup::new(NEAREST, shares)).start();
            assert_eq!(clusters(&answer_order(&mut server, C0, RecordType::A)), [expected], "{number}: {shares}");
        }
    }
}

#[test]
fn in_a_group_with_shares_only_the_cluster_with_room_gets_more() {
    for shares in [[40, 30, 20, 10], [1000, 750, 500, 250]] {
        let setup = Setup::new(NEAREST, "P50 - T100 -").with_order(shares.map(|share| (0, Some(share))));
        assert_clients(&mut setup.start(), View::External, [20, 30, 40, 10]);
    }
}

#[test]
fn with_session_affinity_a_client_moves_once_while_the_load_rises() {
    let first_clusters = |shares| {
        let sticky = |setup: &mut Setup| setup.backends.iter_mut().for_each(|backend| backend.sticky = true);
        let mut server =
            Setup::new(AnswerMode::Single, shares).with(sticky).with(|setup| setup.backends.truncate(2)).start();
        let of_network = |n: u8| {
            let query = TestQuery::new(&name(RecordType::A), 1).edns(1232).option(8, &[0, 1, 24, 0, 198, 51, n]);
            query.send(&mut server, View::External).answers[0].data.to_string()
        };
        Vec::from_iter((0..=255).map(of_network))
    };
    let before = first_clusters("P30 T100");
    let after = first_clusters("P60 T100");
    assert_eq!(before, first_clusters("P30 T100"));
    assert!(before != after && before.iter().zip(&after).all(|(old, new)| old == new || new == "104.0.0.1"));
}

#[test]
fn cluster_loads_apply_to_all_names_and_are_only_compared_with_each_other() {
    let mut server = Setup::new(NEAREST, "-").start();
    server.publisher.set_cluster_moves(&moves("P50 - - T100"));
    assert_clients(&mut server, C0, [50, 0, 0, 50]);
    server.publisher.set_cluster_moves(LoadMoves::NONE);
    assert_eq!(ttl(&mut server, C0), 30);

    // The higher offer counts, and a cluster that is overloaded in either way takes nothing.
    let mut server = Setup::new(NEAREST, "p80 t100 t100 -").start();
    server.publisher.set_cluster_moves(&moves("P50 P10 - T100"));
    assert_clients(&mut server, C0, [20, 0, 80, 0]);
    let mut server = Setup::new(NEAREST, "- P10 - -").start();
    server.publisher.set_cluster_moves(&moves("P50 T100 - T100"));
    assert_clients(&mut server, C0, [50, 0, 0, 50]);
}

#[test]
fn a_cname_follows_the_load() {
    let setup = Setup::new(NEAREST, "p100 - - t100").with(|setup| {
        setup.config.zones[0].load_balancer_names = signpost_core::settings::BalancerNameMode::Cname;
        setup.backends[3].hostnames.push("balancer.example.net".into());
    });
    let message = setup.start().query(C0, &name(RecordType::A), RecordType::A);
    assert_eq!(format_records(&message.answers), ["svc.ns.example.com. 5 CNAME balancer.example.net."]);
}

#[test]
fn a_cluster_with_a_cname_passes_no_clients_to_one_without_the_requested_family() {
    let setup = Setup::new(NEAREST, "p100 t100 - -").with(|setup| {
        setup.config.zones[0].load_balancer_names = signpost_core::settings::BalancerNameMode::Cname;
        setup.backends.truncate(2);
        setup.backends[0].hostnames.push("balancer.example.net".into());
        setup.config.clusters[1].region = setup.config.clusters[3].region.clone();
    });
    let mut server = setup.start();
    let mut answer = |rtype| format_records(&server.query(View::Internal(ClusterId(2)), &name(rtype), rtype).answers);
    assert_eq!(answer(RecordType::A), ["svc.ns.example.com. 5 A 104.0.0.1"]);
    assert_eq!(answer(RecordType::AAAA), ["svc.ns.example.com. 30 CNAME balancer.example.net."]);
}

/// Checks that an unresponsive cluster is sorted behind the others of its distance rank, but not behind farther ranks.
#[test]
fn an_unresponsive_cluster_is_last_in_its_band() {
    // Only the full path answers for unequal weights.
    for weight in [None, Some(50)] {
        let start = |mode| Setup::new(mode, "-").with(|setup| setup.backends[3].overrides.weight = weight).start();
        let mut server = start(AnswerMode::Ordered);
        server.publisher.set_unresponsive(ClusterId(1), true);
        for _ in 0..20 {
            assert_eq!(clusters(&answer_order(&mut server, C0, RecordType::A)), [0, 2, 1, 3]);
            let srv = answer_order(&mut server, C0, RecordType::SRV);
            assert_eq!(srv, [(0, 0), (10, 2), (12, 1), (20, 3)]);
            assert_eq!(clusters(&answer_order(&mut server, View::External, RecordType::A))[3], 1);
        }
        // Two unresponsive clusters of one distance rank are in random order.
        server.publisher.set_unresponsive(ClusterId(2), true);
        let second = |server: &mut TestServer| clusters(&answer_order(server, C0, RecordType::A))[1];
        let seconds: BTreeSet<usize> = (0..50).map(|_| second(&mut server)).collect();
        assert_eq!(seconds, BTreeSet::from([1, 2]));
        assert!(
            answer_order(&mut server, C0, RecordType::SRV).iter().all(|(priority, _)| [0, 12, 20].contains(priority))
        );
        for cluster in [1, 2] {
            server.publisher.set_unresponsive(ClusterId(cluster), false);
        }
        let seconds: BTreeSet<usize> = (0..50).map(|_| second(&mut server)).collect();
        assert_eq!(seconds, BTreeSet::from([1, 2]));
        let priorities: BTreeSet<u16> =
            answer_order(&mut server, C0, RecordType::SRV).into_iter().map(|(priority, _)| priority).collect();
        assert_eq!(priorities, BTreeSet::from([0, 10, 20]));
        // In the mode `Nearest`, the best band still contains the unresponsive cluster.
        let mut server = start(NEAREST);
        server.publisher.set_unresponsive(ClusterId(1), true);
        let length = |server: &mut TestServer| {
            clusters(&answer_order(server, View::Internal(ClusterId(3)), RecordType::A)).len()
        };
        assert_eq!(length(&mut server), 1);
        assert_eq!(clusters(&answer_order(&mut server, View::External, RecordType::A)).len(), 4);
    }
}

/// Returns shares for up to 20 clusters.
fn random_moves() -> impl Strategy<Value = LoadMoves> {
    let share = || prop_oneof![Just(1.0), 0.0..1.0];
    let shares = prop_oneof![
        Just(LoadShares::default()),
        (share(), any::<bool>()).prop_map(|(share, is_autoscaled)| LoadShares::passing(share, is_autoscaled)),
        (share(), any::<bool>()).prop_map(|(share, is_autoscaled)| LoadShares::taking(share, is_autoscaled)),
    ];
    let moves =
        prop::collection::vec(shares, 20).prop_map(|all| LoadMoves::new((0..).map(ClusterId).zip(all).collect()));
    prop_oneof![Just(LoadMoves::default()), moves]
}

/// Starts a server with the services of a federation. `moves` has the shares of each service.
fn publish_services(federation: &RandomFederation, moves: &[LoadMoves]) -> TestServer {
    let mut server = TestServer::new(federation.config(), &federation.zone_file()).synced();
    for ((key, backends), moves) in federation.services.iter().zip(moves) {
        let service = FederatedService::new(key.clone(), backends.clone());
        server.publisher.publish_with(key, Some(&service), &RuntimeOverrides { moves, ..RuntimeOverrides::NONE });
    }
    server
}

/// Returns the response code and the addresses of an answer.
fn answered_addresses(server: &mut TestServer, view: View, name: &str, rtype: RecordType) -> (u16, BTreeSet<IpAddr>) {
    let message = server.query(view, &format!("{name}.{ZONE}"), rtype);
    let addresses = message.answers.iter().map(|record| record.data.ip_addr().expect("an address"));
    (message.metadata.response_code.into(), addresses.collect())
}

proptest! {
    #![proptest_config(Cases { cases: crate::cases(64), max_shrink_time: 15_000, ..Cases::default() })]

    /// Load, gradual drains and unresponsive clusters empty no answer, and `ordered` answers keep their addresses. The
    /// exception: IPv6 clients inside a cluster only get the cluster that comes first.
    #[test]
    fn moves_take_no_answer_away(
        mut federation in federations(),
        of_services in prop::collection::vec(random_moves(), 4),
        of_clusters in random_moves(),
        states in prop::collection::vec((any::<bool>(), prop_oneof![Just(0), Just(255), any::<u8>()]), 5),
        is_ordered: bool,
    ) {
        federation.mode = if is_ordered { AnswerMode::Ordered } else { NEAREST };
        federation.max_answers = 255;
        federation.service_configs.clear();
        let mut unloaded = publish_services(&federation, &vec![LoadMoves::default(); 4]);
        let mut loaded = publish_services(&federation, &of_services);
        loaded.publisher.set_cluster_moves(&of_clusters);
        for (id, &(is_unresponsive, drain_share)) in (0..).map(ClusterId).zip(&states[..federation.clusters.len()]) {
            loaded.publisher.set_unresponsive(id, is_unresponsive);
            loaded.publisher.set_cluster_drain_share(id, drain_share);
        }
        for view in federation.views() {
            for name in names_to_query(federation.clusters.len()) {
                for rtype in [RecordType::A, RecordType::AAAA] {
                    let (rcode, found) = answered_addresses(&mut loaded, view, &name, rtype);
                    let (expected_rcode, expected) = answered_addresses(&mut unloaded, view, &name, rtype);
                    let context = format!("{name} {rtype} as {view:?}");
                    prop_assert_eq!((rcode, found.is_empty()), (expected_rcode, expected.is_empty()), "{}", context);
                    if is_ordered && (view == View::External || rtype == RecordType::A) {
                        prop_assert_eq!(found, expected, "{}", context);
                    }
                }
            }
        }
    }

    #[test]
    fn changes_of_only_readiness_lead_to_the_same_table_as_a_new_one(
        federation in prop_oneof![federations(), plain_federations()],
        moves in prop::collection::vec(random_moves(), 4),
        flipped in prop::collection::vec(prop::collection::vec(any::<bool>(), 20), 4),
    ) {
        let mut changed_federation = federation.clone();
        for (backends, flipped) in changed_federation.services.values_mut().zip(&flipped) {
            // The readiness of a headless backend cannot change alone, because it depends on the pods.
            for backend in backends.iter_mut().filter(|backend| backend.cluster_address != ClusterAddress::Headless) {
                backend.ready ^= flipped[backend.cluster.index()];
            }
        }
        let mut changed = publish_services(&federation, &moves);
        let mut expected = publish_services(&changed_federation, &moves);
        for (key, backends) in &changed_federation.services {
            for backend in backends.iter().filter(|backend| backend.cluster_address != ClusterAddress::Headless) {
                changed.publisher.set_ready(key, backend.cluster, backend.ready);
            }
        }
        for view in federation.views() {
            for key in federation.services.keys() {
                let name = format!("{}.{}.{ZONE}", key.as_service().unwrap().name, key.as_service().unwrap().namespace);
                for (name, rtype) in [
                    (name.clone(), RecordType::A),
                    (name.clone(), RecordType::AAAA),
                    (format!("_client._tcp.{name}"), RecordType::SRV),
                ] {
                    // Both servers make the same random choices.
                    let [changed, expected] = [&mut changed, &mut expected].map(|server| server.query(view, &name, rtype).answers);
                    prop_assert_eq!(changed, expected, "{} {} as {:?}", name, rtype, view);
                }
            }
        }
    }

    /// Uses services that the fast path can answer. `TestServer::query` compares its answers with those of the full path.
    #[test]
    fn the_fast_path_leaves_moves_to_the_full_path(
        federation in plain_federations(),
        of_services in prop::collection::vec(random_moves(), 4),
        of_clusters in prop_oneof![Just(LoadMoves::default()), random_moves()],
        states in prop::collection::vec([prop::bool::weighted(0.2); 2], 20),
    ) {
        let mut server = publish_services(&federation, &of_services);
        server.publisher.set_cluster_moves(&of_clusters);
        for (id, &[is_unresponsive, is_held]) in (0..).map(ClusterId).zip(&states[..federation.clusters.len()]) {
            server.publisher.set_unresponsive(id, is_unresponsive);
            server.publisher.set_mass_unready(id, is_held);
        }
        let mut record_count = 0;
        for view in federation.views() {
            for key in federation.services.keys() {
                let name = format!("{}.{}.{ZONE}", key.as_service().unwrap().name, key.as_service().unwrap().namespace);
                for _ in 0..4 {
                    record_count += server.query(view, &name, RecordType::A).answers.len();
                    server.query(view, &format!("_client._tcp.{name}"), RecordType::SRV);
                    server.query(view, &name, RecordType::AAAA);
                }
            }
        }
        prop_assert!(record_count > 0 || federation.services.is_empty(), "no answer has records");
    }
}
