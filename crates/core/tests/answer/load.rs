//! Effect of load and of unresponsive clusters on answers: which candidates come later, how often, and that
//! none is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use hickory_proto::rr::{RData, RecordType};
use proptest::prelude::*;
use proptest::test_runner::Config as Cases;
use signpost_core::load::Shedding;
use signpost_core::model::{AnnotationOverrides, ClusterAddress, ClusterBackend, ClusterId, FederatedService, View};
use signpost_core::settings::AnswerMode;
use signpost_core::table::RuntimeOverrides;
use signpost_core::test_support::small_federation::C0;
use signpost_core::test_support::*;

use crate::federations::*;

const UNLOADED: Shedding = Shedding { fraction: 0, overloaded: false };
const OVERLOADED: Shedding = Shedding { fraction: 255, overloaded: true };

fn shed(fraction: u8) -> Shedding {
    Shedding { fraction, overloaded: false }
}

/// Starts a server with a service in three clusters of one region and one cluster of another. The fast path
/// can answer a `plain` service.
fn start_server(mode: AnswerMode, plain: bool) -> TestServer {
    let clusters = [("c0", "r0"), ("c1", "r0"), ("c2", "r0"), ("c3", "r1")];
    let mut config = config(clusters.map(|(name, region)| cluster(name, region)).into());
    config.zones[0].external_mode = mode;
    config.zones[0].internal_mode = mode;
    let mut server = TestServer::new(config, ZONE_FILE).synced();
    publish_shedding(&mut server, plain, [UNLOADED; 4]);
    server
}

fn publish_shedding(server: &mut TestServer, plain: bool, shedding: [Shedding; 4]) {
    let backend = |n: usize| {
        let weight = if plain { None } else { Some([100, 100, 100, 50][n]) };
        let overrides = AnnotationOverrides { weight, ..AnnotationOverrides::default() };
        ClusterBackend { overrides, ..load_balancer(n as u16, &format!("10.{n}.0.1"), &[&format!("104.0.0.{n}")]) }
    };
    let service = FederatedService::new(key("ns", "svc"), (0..4).map(backend).collect());
    server.publisher.publish_with(
        &service.key,
        Some(&service),
        &RuntimeOverrides { shedding: &|id| shedding[id.index()], ..RuntimeOverrides::NONE },
    );
}

/// Returns priority and cluster of each answer record in order. The priority is 0 for addresses.
fn answer_order(server: &mut TestServer, view: View, rtype: RecordType) -> Vec<(u16, usize)> {
    let name = if rtype == RecordType::SRV { format!("_client._tcp.svc.ns.{ZONE}") } else { format!("svc.ns.{ZONE}") };
    let message = server.query(view, &name, rtype);
    let cluster = |data: &RData| match data {
        RData::A(a) if a.octets()[0] == 10 => (0, usize::from(a.octets()[1])),
        RData::A(a) => (0, usize::from(a.octets()[3])),
        RData::SRV(srv) => (srv.priority, usize::from(srv.target.to_string().as_bytes()[1] - b'0')),
        other => panic!("{other}"),
    };
    message.answers.iter().map(|record| cluster(&record.data)).collect()
}

fn clusters(order: &[(u16, usize)]) -> Vec<usize> {
    order.iter().map(|(_, cluster)| *cluster).collect()
}

/// Returns how often each cluster comes first in `queries` answers.
fn first_counts(server: &mut TestServer, view: View, queries: u32) -> [u32; 4] {
    let mut counts = [0; 4];
    for _ in 0..queries {
        counts[clusters(&answer_order(server, view, RecordType::A))[0]] += 1;
    }
    counts
}

#[test]
fn an_overloaded_candidate_is_sorted_behind_all_others() {
    for plain in [true, false] {
        let mut server = start_server(AnswerMode::Ordered, plain);
        publish_shedding(&mut server, plain, [OVERLOADED, UNLOADED, UNLOADED, UNLOADED]);
        for _ in 0..20 {
            let order = clusters(&answer_order(&mut server, C0, RecordType::A));
            assert_eq!((order.len(), order[2..].to_vec()), (4, vec![3, 0]), "the client's own cluster is last");
            let srv = answer_order(&mut server, C0, RecordType::SRV);
            let priorities: BTreeMap<usize, u16> =
                srv.iter().map(|(priority, cluster)| (*cluster, *priority)).collect();
            assert_eq!(priorities, BTreeMap::from([(0, 20), (1, 0), (2, 0), (3, 10)]));
        }
        // The mode `Nearest` selects the nearest candidate that is not overloaded.
        let mut server = start_server(AnswerMode::Nearest { spare: 0 }, plain);
        publish_shedding(&mut server, plain, [OVERLOADED, UNLOADED, OVERLOADED, UNLOADED]);
        assert_eq!(clusters(&answer_order(&mut server, C0, RecordType::A)), [1]);
        publish_shedding(&mut server, plain, [OVERLOADED, OVERLOADED, OVERLOADED, UNLOADED]);
        assert_eq!(clusters(&answer_order(&mut server, C0, RecordType::A)), [3]);
        // A name with a cluster label always returns that cluster.
        let message = server.query(C0, &format!("c0.svc.ns.{ZONE}"), RecordType::A);
        assert_eq!(message.answers.len(), 1);
    }
}

#[test]
fn overload_has_no_effect_if_all_candidates_are_overloaded() {
    for plain in [true, false] {
        let mut unloaded = start_server(AnswerMode::Ordered, plain);
        let mut loaded = start_server(AnswerMode::Ordered, plain);
        publish_shedding(&mut loaded, plain, [OVERLOADED; 4]);
        for view in [View::External, C0] {
            for rtype in [RecordType::A, RecordType::SRV] {
                for _ in 0..20 {
                    let sorted = |server: &mut TestServer| {
                        let mut order = answer_order(server, view, rtype);
                        // The order within a band is random.
                        order.sort();
                        order
                    };
                    assert_eq!(sorted(&mut loaded), sorted(&mut unloaded));
                }
            }
        }
        assert_eq!(clusters(&answer_order(&mut loaded, C0, RecordType::A))[0], 0);
        assert_eq!(clusters(&answer_order(&mut loaded, C0, RecordType::A))[3], 3);
    }
}

#[test]
fn a_shed_answer_lists_the_next_band_first() {
    const QUERIES: u32 = 20_000;
    for (mode, size) in [(AnswerMode::Ordered, 4), (AnswerMode::Nearest { spare: 0 }, 1), (AnswerMode::Single, 1)] {
        for plain in [true, false] {
            let mut server = start_server(mode, plain);
            publish_shedding(&mut server, plain, [shed(102), UNLOADED, UNLOADED, UNLOADED]);
            let counts = first_counts(&mut server, C0, QUERIES);
            // 102 of 255 are two fifths, and the next band has two equal clusters. The tolerance is six
            // standard deviations.
            assert!(counts[0].abs_diff(QUERIES * 3 / 5) < 416, "{counts:?}");
            assert!(counts[1].abs_diff(QUERIES / 5) < 416 && counts[2].abs_diff(QUERIES / 5) < 416, "{counts:?}");
            assert_eq!(counts[3], 0);
            let sizes: Vec<usize> = (0..200).map(|_| answer_order(&mut server, C0, RecordType::A).len()).collect();
            if matches!(mode, AnswerMode::Nearest { .. }) {
                // One address of the own cluster, or two of the next band.
                assert!(sizes.contains(&1) && sizes.contains(&2) && sizes.iter().all(|n| *n <= 2), "{sizes:?}");
            } else {
                assert!(sizes.iter().all(|n| *n == size), "{sizes:?}");
            }
            // SRV answers shed the same fraction.
            let own_first = (0..QUERIES / 4).filter(|_| {
                let srv = answer_order(&mut server, C0, RecordType::SRV);
                srv.contains(&(0, 0))
            });
            let own_first = own_first.count() as u32;
            assert!(own_first.abs_diff(QUERIES / 4 * 3 / 5) < 208, "{own_first}");
        }
    }
}

#[test]
fn within_a_band_load_reduces_the_weight() {
    const QUERIES: u32 = 30_000;
    for plain in [true, false] {
        let mut server = start_server(AnswerMode::Ordered, plain);
        // In the external view, all clusters are in one band. It stays first, because some are not loaded.
        publish_shedding(&mut server, plain, [shed(128), UNLOADED, shed(255), UNLOADED]);
        let counts = first_counts(&mut server, View::External, QUERIES);
        assert_eq!(counts[2], 0, "{counts:?}");
        // The weights are 100 and 50, or all equal. The first cluster keeps half of its weight.
        let expected = if plain { [1.0, 2.0, 0.0, 2.0] } else { [50.0, 100.0, 0.0, 50.0] };
        let total: f64 = expected.iter().sum();
        for (count, expected) in counts.iter().zip(expected) {
            let expected = f64::from(QUERIES) * expected / total;
            assert!((f64::from(*count) - expected).abs() < 520.0, "{count} instead of {expected}");
        }
    }
}

#[test]
fn the_load_of_a_cluster_affects_all_its_services() {
    for plain in [true, false] {
        let mut server = start_server(AnswerMode::Ordered, plain);
        server.publisher.set_cluster_shedding(ClusterId(0), OVERLOADED);
        assert_eq!(clusters(&answer_order(&mut server, C0, RecordType::A))[3], 0);
        // The higher load of cluster and service counts.
        publish_shedding(&mut server, plain, [shed(10), UNLOADED, UNLOADED, OVERLOADED]);
        assert_eq!(clusters(&answer_order(&mut server, C0, RecordType::A))[2..], [0, 3]);
        server.publisher.set_cluster_shedding(ClusterId(1), OVERLOADED);
        server.publisher.set_cluster_shedding(ClusterId(0), UNLOADED);
        publish_shedding(&mut server, plain, [UNLOADED; 4]);
        assert_eq!(clusters(&answer_order(&mut server, C0, RecordType::A)), [0, 2, 3, 1]);
        server.publisher.set_cluster_shedding(ClusterId(1), UNLOADED);
        assert_eq!(clusters(&answer_order(&mut server, C0, RecordType::A))[3], 3);
    }
}

/// Checks that an unresponsive cluster is sorted behind the others of its distance rank, but not behind farther ranks.
#[test]
fn an_unresponsive_cluster_is_last_in_its_band() {
    for plain in [true, false] {
        let mut server = start_server(AnswerMode::Ordered, plain);
        server.publisher.set_unresponsive(ClusterId(1), true);
        for _ in 0..20 {
            assert_eq!(clusters(&answer_order(&mut server, C0, RecordType::A)), [0, 2, 1, 3]);
            let srv = answer_order(&mut server, C0, RecordType::SRV);
            assert_eq!(srv, [(0, 0), (10, 2), (12, 1), (20, 3)]);
            assert_eq!(clusters(&answer_order(&mut server, View::External, RecordType::A))[3], 1);
        }
        // An overloaded cluster is sorted behind an unresponsive one.
        publish_shedding(&mut server, plain, [UNLOADED, UNLOADED, OVERLOADED, UNLOADED]);
        assert_eq!(clusters(&answer_order(&mut server, C0, RecordType::A)), [0, 1, 3, 2]);
        publish_shedding(&mut server, plain, [OVERLOADED; 4]);
        assert_eq!(clusters(&answer_order(&mut server, C0, RecordType::A)), [0, 2, 1, 3]);
        // Two unresponsive clusters of one distance rank are in random order.
        server.publisher.set_unresponsive(ClusterId(2), true);
        publish_shedding(&mut server, plain, [UNLOADED; 4]);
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
        let mut server = start_server(AnswerMode::Nearest { spare: 0 }, plain);
        server.publisher.set_unresponsive(ClusterId(1), true);
        let length = |server: &mut TestServer| {
            clusters(&answer_order(server, View::Internal(ClusterId(3)), RecordType::A)).len()
        };
        assert_eq!(length(&mut server), 1);
        assert_eq!(clusters(&answer_order(&mut server, View::External, RecordType::A)).len(), 4);
    }
}

fn shedding() -> impl Strategy<Value = Shedding> {
    (prop_oneof![Just(0u8), Just(255), any::<u8>()], any::<bool>())
        .prop_map(|(fraction, overloaded)| Shedding { fraction, overloaded })
}

proptest! {
    #![proptest_config(Cases { cases: crate::cases(64), max_shrink_time: 15_000, ..Cases::default() })]

    /// Load and unresponsive clusters change only the order: the answers contain the same addresses, and the
    /// same answers are empty. The exception: a client that load moves out of its own cluster gets further addresses.
    #[test]
    fn neither_load_nor_unresponsive_clusters_change_the_addresses(
        mut federation in federations(),
        service_load in prop::collection::vec(prop::collection::vec(shedding(), 5), 4),
        cluster_load in prop::collection::vec(shedding(), 5),
        unresponsive in prop::collection::vec(any::<bool>(), 5),
    ) {
        federation.mode = AnswerMode::Ordered;
        federation.max_answers = 255;
        federation.service_configs.clear();
        let build = |loaded: bool| {
            let mut server = TestServer::new(federation.config(), &federation.zone_file()).synced();
            for (n, (key, backends)) in federation.services.iter().enumerate() {
                let service = FederatedService::new(key.clone(), backends.clone());
                let shedding = |id: ClusterId| if loaded { service_load[n][id.index()] } else { UNLOADED };
                server.publisher.publish_with(key, Some(&service), &RuntimeOverrides { shedding: &shedding, ..RuntimeOverrides::NONE });
            }
            if loaded {
                for (id, cluster_load) in (0..).map(ClusterId).zip(&cluster_load[..federation.clusters.len()]) {
                    server.publisher.set_cluster_shedding(id, *cluster_load);
                    server.publisher.set_unresponsive(id, unresponsive[id.index()]);
                }
            }
            server
        };
        let mut unloaded = build(false);
        let mut loaded = build(true);
        for view in federation.views() {
            for name in names_to_query(federation.clusters.len()) {
                for rtype in [RecordType::A, RecordType::AAAA] {
                    let addresses = |server: &mut TestServer| {
                        let message = server.query(view, &format!("{name}.{ZONE}"), rtype);
                        let address = |data: &RData| match data {
                            RData::A(a) => IpAddr::V4(a.0),
                            RData::AAAA(a) => IpAddr::V6(a.0),
                            other => panic!("{other}"),
                        };
                        let mut addresses: Vec<IpAddr> = message.answers.iter().map(|r| address(&r.data)).collect();
                        addresses.sort();
                        (message.metadata.response_code, message.metadata.truncation, addresses)
                    };
                    let mut found = addresses(&mut loaded);
                    let expected = addresses(&mut unloaded);
                    if view != View::External && (rtype == RecordType::AAAA || expected.2.is_empty()) {
                        found.2.retain(|address| expected.2.contains(address));
                    }
                    prop_assert_eq!(found, expected, "{} {} as {:?}", name, rtype, view);
                }
            }
        }
    }
}

/// Starts a server with the services of a federation. `loads` contains the shedding by service and cluster.
fn publish_services(federation: &RandomFederation, loads: &[Vec<Shedding>]) -> TestServer {
    let mut server = TestServer::new(federation.config(), &federation.zone_file()).synced();
    for (n, (key, backends)) in federation.services.iter().enumerate() {
        let service = FederatedService::new(key.clone(), backends.clone());
        let shedding = |id: ClusterId| loads[n][id.index()];
        server.publisher.publish_with(
            key,
            Some(&service),
            &RuntimeOverrides { shedding: &shedding, ..RuntimeOverrides::NONE },
        );
    }
    server
}

proptest! {
    #![proptest_config(Cases { cases: crate::cases(64), max_shrink_time: 15_000, ..Cases::default() })]

    #[test]
    fn changes_of_only_load_and_readiness_lead_to_the_same_table_as_a_new_one(
        federation in prop_oneof![federations(), plain_federations()],
        before in prop::collection::vec(prop::collection::vec(prop_oneof![Just(UNLOADED), shedding()], 20), 4),
        after in prop_oneof![
            Just(vec![vec![UNLOADED; 20]; 4]),
            prop::collection::vec(prop::collection::vec(prop_oneof![Just(UNLOADED), shedding()], 20), 4),
        ],
        flipped in prop_oneof![
            Just(vec![vec![false; 20]; 4]),
            prop::collection::vec(prop::collection::vec(any::<bool>(), 20), 4),
        ],
    ) {
        let mut changed_federation = federation.clone();
        for (backends, flipped) in changed_federation.services.values_mut().zip(&flipped) {
            // The readiness of a headless backend cannot change alone, because it depends on the pods.
            for backend in backends.iter_mut().filter(|backend| backend.cluster_address != ClusterAddress::Headless) {
                backend.ready ^= flipped[backend.cluster.index()];
            }
        }
        let mut changed = publish_services(&federation, &before);
        let mut expected = publish_services(&changed_federation, &after);
        for (n, (key, backends)) in changed_federation.services.iter().enumerate() {
            changed.publisher.set_service_shedding(key, |id| after[n][id.index()]);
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

    /// Uses services that the fast path can answer. `TestServer::query` compares its answers with those of
    /// the full path.
    #[test]
    fn the_fast_path_applies_load_like_the_full_path(
        federation in plain_federations(),
        service_load in prop::collection::vec(prop::collection::vec(prop_oneof![Just(UNLOADED), shedding()], 20), 4),
        cluster_load in prop::collection::vec(prop_oneof![3 => Just(UNLOADED), 1 => shedding()], 20),
        unresponsive in prop_oneof![Just(vec![false; 20]), prop::collection::vec(any::<bool>(), 20)],
    ) {
        let mut server = publish_services(&federation, &service_load);
        for (id, cluster_load) in (0..).map(ClusterId).zip(&cluster_load[..federation.clusters.len()]) {
            server.publisher.set_cluster_shedding(id, *cluster_load);
            server.publisher.set_unresponsive(id, unresponsive[id.index()]);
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

#[test]
fn load_moves_ipv6_clients_out_of_their_own_cluster() {
    let mut server = start_server(AnswerMode::Ordered, true);
    let backend = |n: u16| ClusterBackend {
        cluster_address: ClusterAddress::Virtual(vec![IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0, n])]),
        ..load_balancer(n, "10.0.0.1", &[&format!("2600::{n}")])
    };
    let service = FederatedService::new(key("ns", "svc"), vec![backend(0), backend(3)]);
    let overrides =
        RuntimeOverrides { shedding: &|id| shed(if id.index() == 0 { 128 } else { 0 }), ..RuntimeOverrides::NONE };
    server.publisher.publish_with(&service.key, Some(&service), &overrides);
    let answer = |_| {
        let message = server.query(C0, &format!("svc.ns.{ZONE}"), RecordType::AAAA);
        message.answers.iter().map(|record| record.data.to_string()).collect::<Vec<_>>().join(" ")
    };
    let answers: BTreeSet<String> = (0..100).map(answer).collect();
    assert_eq!(Vec::from_iter(answers), ["2600::3 fd00::", "fd00::"]);
}
