//! The key `order` and the ladder of failures, compared with a model of docs/reference/answers.md.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::rdata::svcb::SvcParamValue;
use hickory_proto::rr::{RData, RecordType};
use proptest::prelude::*;
use signpost_core::ladder::Probes;
use signpost_core::load::{LoadMoves, LoadShares};
use signpost_core::model::{
    Alpn, ClusterBackend, ClusterId, FederatedKey, FederatedService, HTTPS_PORT, Health, HostName, HostOrigin, Region,
    ServiceBinding, View,
};
use signpost_core::settings::{AnswerMode, ClientRule, ClientSelector, FamilyRule, OrderEntry, Schema};
use signpost_core::table::RuntimeOverrides;
use signpost_core::test_support::test_query::TestQuery;
use signpost_core::test_support::*;

const NAME: &str = "cart.shop.example.com";

#[derive(Debug, Clone, Copy, PartialEq, Default)]
enum Fault {
    #[default]
    None,
    Unready,
    Suspect,
    Down,
    /// The HTTP probe is down, and the TCP probe is up.
    HttpDown,
    MassUnready,
    BelowMinimum,
    /// The cluster works again, but `returnAfter` has not passed.
    Waiting,
    /// The Gateway reports a fault, and no request has refuted that.
    FalseCondition,
    /// The Gateway reports a fault, but the HTTP probe succeeds.
    RefutedCondition,
    /// No other cluster reaches the load balancer.
    Lost,
}

#[derive(Debug, Clone, Copy, Default)]
struct Cluster {
    entry: Option<OrderEntry>,
    priority: u8,
    drained: bool,
    drain_share: u8,
    fault: Fault,
    ipv6: bool,
    has_second_address: bool,
}

fn listed(group: u16, share: Option<u16>) -> Cluster {
    Cluster { entry: Some(OrderEntry { group, share }), ..Cluster::default() }
}

fn service_key(is_host: bool) -> FederatedKey {
    if is_host { FederatedKey::Host(HostName::parse(NAME).unwrap()) } else { key("shop", "cart") }
}

/// Publishes one name. The last octet of each address is the number of its cluster.
fn start(clusters: &[Cluster], is_host: bool, sticky: bool) -> TestServer {
    start_with(clusters, is_host, sticky, false)
}

/// With `is_fenced`, the order is in the second entry of `clients`, which matches all clients of the tests.
fn start_with(clusters: &[Cluster], is_host: bool, sticky: bool, is_fenced: bool) -> TestServer {
    let mut config = config((0..clusters.len()).map(|n| cluster(&format!("c{n}"), &format!("r{}", n % 2))).collect());
    let entries = config.clusters.iter().zip(clusters).filter_map(|(own, c)| Some((own.name.clone(), c.entry?)));
    let zone = &mut config.zones[0];
    (zone.order, zone.families, zone.external_mode) = (Some(entries.collect()), FamilyRule::Any, AnswerMode::Ordered);
    zone.schema = if is_host { Schema::Hosts } else { Schema::Federation };
    if is_fenced {
        let other = || [(label("c0"), OrderEntry::default())].into_iter().collect();
        let cidrs = |cidr: &str| ClientSelector { cidrs: vec![cidr.parse().unwrap()], ..ClientSelector::default() };
        let all =
            ClientSelector { regions: ["r0", "r1"].map(|name| Region(name.into())).into(), ..cidrs("127.0.0.0/8") };
        let rules = [
            (cidrs("192.0.2.0/24"), other()),
            (all, zone.order.replace(other()).unwrap()),
            (cidrs("127.0.0.1/32"), other()),
        ];
        zone.clients = rules.map(|(clients, order)| ClientRule { clients, order }).into();
    }
    let mut server = TestServer::new(config, ZONE_FILE).synced();
    let backend = |(n, c): (u16, &Cluster)| {
        let mut backend = load_balancer(n, &format!("10.0.0.{n}"), &[&format!("104.0.0.{n}")]);
        backend.ingress.extend(c.has_second_address.then(|| IpAddr::from([104, 0, 1, n as u8])));
        backend.ingress.extend(c.ipv6.then(|| IpAddr::from([0x2600, 0, 0, 0, 0, 0, 0, n])));
        (backend.ready, backend.sticky, backend.drain_share) = (c.fault != Fault::Unready, sticky, c.drain_share);
        (backend.overrides.priority, backend.overrides.weight) = (Some(c.priority), c.drained.then_some(0));
        backend.is_below_minimum = c.fault == Fault::BelowMinimum;
        backend.bindings = vec![ServiceBinding::https(HTTPS_PORT, Alpn::HTTP1)];
        if is_host {
            backend.cluster_address = signpost_core::model::ClusterAddress::Virtual(Vec::new());
        }
        let has_false_condition = matches!(c.fault, Fault::FalseCondition | Fault::RefutedCondition);
        backend.ready &= !has_false_condition;
        if is_host || has_false_condition {
            let origin =
                HostOrigin { has_false_condition, has_endpoints: has_false_condition, ..HostOrigin::default() };
            backend.origin = Some(Box::new(HostOrigin { is_behind_gateway: is_host, ..origin }));
        }
        backend
    };
    let fault = |backend: &ClusterBackend| clusters[backend.cluster.index()].fault;
    let health = |backend: &ClusterBackend, _| match fault(backend) {
        Fault::Suspect => Health::Suspect,
        Fault::Down | Fault::HttpDown => Health::Down,
        _ => Health::Up,
    };
    let probes = |backend: &ClusterBackend, address: IpAddr| Probes {
        health: health(backend, address),
        is_port_up: fault(backend) == Fault::HttpDown,
        request_succeeds: fault(backend) == Fault::RefutedCondition,
        is_lost: fault(backend) == Fault::Lost,
    };
    let is_waiting = |id: ClusterId| clusters[id.index()].fault == Fault::Waiting;
    let overrides = RuntimeOverrides { probes: &probes, is_waiting: &is_waiting, ..RuntimeOverrides::NONE };
    let service = FederatedService::new(service_key(is_host), (0..).zip(clusters).map(backend).collect());
    server.publisher.publish_with(&service.key, Some(&service), &overrides);
    for (n, c) in (0..).zip(clusters) {
        server.publisher.set_mass_unready(ClusterId(n), c.fault == Fault::MassUnready);
    }
    server
}

/// Returns the numbers of the clusters in an answer, in its order.
fn clusters_in(message: &Message) -> Vec<usize> {
    let of_data = |data: &RData| match data {
        RData::A(a) => vec![a.0.octets()[3]],
        RData::AAAA(a) => vec![a.0.octets()[15]],
        RData::SRV(srv) => vec![srv.target.to_string().as_bytes()[1] - b'0'],
        RData::HTTPS(https) => {
            let hints = https.0.svc_params.iter().flat_map(|(_, value)| match value {
                SvcParamValue::Ipv4Hint(hints) => hints.0.iter().map(|a| a.0.octets()[3]).collect(),
                _ => Vec::new(),
            });
            hints.collect()
        }
        other => panic!("unexpected record {other}"),
    };
    message.answers.iter().flat_map(|record| of_data(&record.data)).map(usize::from).collect()
}

fn has_ipv6_hint(message: &Message) -> bool {
    message.answers.iter().any(|record| {
        let RData::HTTPS(https) = &record.data else { return false };
        https.0.svc_params.iter().any(|(_, value)| matches!(value, SvcParamValue::Ipv6Hint(_)))
    })
}

/// Model: returns the best clusters of the active group, and those of its others that may follow them. `own` is the cluster
/// whose clusterIP the client gets.
fn model(clusters: &[Cluster], own: Option<usize>) -> (BTreeSet<usize>, BTreeSet<usize>) {
    let place = |n: usize| {
        let Cluster { entry, priority, drained, fault, .. } = clusters[n];
        let drained = drained || entry?.share == Some(0);
        let step = match fault {
            // Among failing clusters, ready clusters come first.
            Fault::Unready => 6,
            Fault::MassUnready | Fault::BelowMinimum | Fault::Waiting => 2,
            // Only the load balancer is probed.
            Fault::RefutedCondition | Fault::Lost if own != Some(n) => 2,
            Fault::RefutedCondition | Fault::FalseCondition => 3,
            Fault::HttpDown if own != Some(n) => 3,
            Fault::Suspect if own != Some(n) => 4,
            Fault::Down if own != Some(n) => 5,
            _ => 1 + u8::from(drained),
        };
        Some((step, drained, (entry?.group, priority)))
    };
    let best = (0..clusters.len()).filter_map(place).min();
    let follows = |n: &usize| {
        let is_doubted = matches!(clusters[*n].fault, Fault::Suspect | Fault::MassUnready);
        place(*n)
            .zip(best)
            .is_some_and(|(own, best)| is_doubted && !own.1 && own.2 == best.2 && best.0 <= 2 && own > best)
    };
    (
        (0..clusters.len()).filter(|n| best.is_some() && place(*n) == best).collect(),
        (0..clusters.len()).filter(follows).collect(),
    )
}

fn random_clusters() -> impl Strategy<Value = Vec<Cluster>> {
    use Fault::{
        BelowMinimum, Down, FalseCondition, HttpDown, Lost, MassUnready, RefutedCondition, Suspect, Unready, Waiting,
    };
    let faults =
        vec![Suspect, Down, HttpDown, MassUnready, BelowMinimum, Waiting, FalseCondition, RefutedCondition, Lost];
    let fault = prop_oneof![3 => Just(Fault::None), 1 => Just(Unready), 3 => prop::sample::select(faults)];
    let rarely = || prop::bool::weighted(0.15);
    let cluster = (prop::option::weighted(0.85, 0_u16..3), 0_u16..4, rarely(), rarely(), fault, rarely());
    (prop::collection::vec(cluster, 1..6), any::<[bool; 3]>()).prop_map(|(clusters, has_shares)| {
        let cluster = |(group, share, is_standby, drained, fault, ipv6): (Option<u16>, u16, bool, _, _, _)| Cluster {
            entry: group.map(|group| OrderEntry { group, share: has_shares[usize::from(group)].then_some(share) }),
            priority: is_standby.into(),
            drained,
            drain_share: 0,
            fault,
            ipv6,
            has_second_address: false,
        };
        clusters.into_iter().map(cluster).collect()
    })
}

/// Compares all record types in all views with the model. The test server also compares the fast path with the full path.
fn check_answers(server: &mut TestServer, clusters: &[Cluster], is_host: bool) -> Result<(), TestCaseError> {
    for inside in (0..clusters.len()).map(Some).chain([None]) {
        let view = inside.map_or(View::External, |n| View::Internal(ClusterId(n as u16)));
        let (best, following) = model(clusters, inside.filter(|_| !is_host));
        for rtype in [RecordType::A, RecordType::AAAA, RecordType::HTTPS, RecordType::SRV] {
            if is_host && rtype == RecordType::SRV {
                continue;
            }
            let name = if rtype == RecordType::SRV { format!("_client._tcp.{NAME}") } else { NAME.to_owned() };
            let message = server.query(view, &name, rtype);
            let found = clusters_in(&message);
            let context = format!("{view:?} {rtype}: {message}");
            let rcode = if best.is_empty() { ResponseCode::ServFail } else { ResponseCode::NoError };
            prop_assert_eq!(message.metadata.response_code, rcode, "{}", context);
            let Some(first) = best.first() else { continue };
            if rtype == RecordType::HTTPS && server.query(view, NAME, RecordType::AAAA).answers.is_empty() {
                prop_assert!(!has_ipv6_hint(&message), "{context}");
            }
            let group = |n: &usize| (clusters[*n].entry.map(|entry| entry.group), clusters[*n].priority);
            prop_assert!(found.iter().all(|n| group(n) == group(first)), "{context}");
            if rtype == RecordType::AAAA {
                // Only some clusters have IPv6, and the family gets the best of those. They must not fail if IPv4 works.
                let fails = |n: &usize| {
                    matches!(clusters[*n].fault, Fault::Unready | Fault::FalseCondition | Fault::HttpDown | Fault::Down)
                };
                let has_working_ipv4 = inside.is_none() && !fails(first) && clusters[*first].fault != Fault::Suspect;
                prop_assert!(!has_working_ipv4 || !found.iter().any(fails), "{context}");
                continue;
            }
            let is_drawn =
                clusters[*first].entry.is_some_and(|entry| entry.share.is_some()) && rtype != RecordType::SRV;
            if is_drawn {
                prop_assert!(found.len() == 1 && best.contains(&found[0]), "{context}");
            } else {
                let (head, tail) = found.split_at(best.len().min(found.len()));
                let sets = [head, tail].map(|part| BTreeSet::from_iter(part.iter().copied()));
                prop_assert_eq!(sets, [best.clone(), following.clone()], "{}", context);
            }
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: crate::cases(1_000), max_shrink_time: 10_000, ..ProptestConfig::default() })]

    #[test]
    fn answers_have_only_the_active_group(mut clusters in random_clusters(), is_host: bool, is_fenced: bool) {
        let mut server = start_with(&clusters, is_host, false, is_fenced);
        check_answers(&mut server, &clusters, is_host)?;
        // Readiness changes an entry without a compilation.
        if let Fault::None | Fault::Unready = clusters[0].fault {
            let ready = clusters[0].fault == Fault::Unready;
            clusters[0].fault = if ready { Fault::None } else { Fault::Unready };
            server.publisher.set_ready(&service_key(is_host), ClusterId(0), ready);
            check_answers(&mut server, &clusters, is_host)?;
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::cases(256)))]

    /// The test server fails if the paths differ.
    #[test]
    fn load_and_further_addresses_of_other_groups_keep_both_paths_equal(
        mut clusters in random_clusters(),
        changes in any::<[(bool, bool); 5]>(),
        is_host: bool,
    ) {
        for (cluster, (_, has_second_address)) in clusters.iter_mut().zip(changes) {
            (cluster.fault, cluster.has_second_address) = (Fault::None, has_second_address);
        }
        let mut server = start(&clusters, is_host, false);
        for share in [0.0, 0.4] {
            let shares = changes.map(|(passes, _)| if passes { LoadShares::passing(share, false) } else { LoadShares::taking(1.0, false) });
            server.publisher.set_cluster_moves(&LoadMoves::new((0..).map(ClusterId).zip(shares).collect()));
            for view in [View::External, View::Internal(ClusterId(0))] {
                for rtype in [RecordType::A, RecordType::AAAA, RecordType::HTTPS, RecordType::A] {
                    server.query(view, NAME, rtype);
                }
            }
        }
    }
}

/// Asserts each cluster's percentage of the first addresses.
fn assert_shares(server: &mut TestServer, view: View, expected: &[u32]) {
    let mut counts = vec![0_u32; expected.len()];
    (0..10_000).for_each(|_| counts[clusters_in(&server.query(view, NAME, RecordType::A))[0]] += 1);
    assert!(
        counts.iter().zip(expected).all(|(count, share)| count.abs_diff(100 * share) <= 200),
        "{view:?} {counts:?}"
    );
}

#[test]
fn shares_arrive_at_any_distance_and_a_failed_one_goes_to_the_others() {
    let mut clusters = vec![listed(0, Some(45)), listed(0, Some(45)), listed(0, Some(10)), listed(1, None)];
    let mut server = start(&clusters, false, false);
    let in_standby = View::Internal(ClusterId(3));
    assert_shares(&mut server, View::External, &[45, 45, 10, 0]);
    assert_shares(&mut server, in_standby, &[45, 45, 10, 0]);
    assert_shares(&mut server, View::Internal(ClusterId(2)), &[0, 0, 100, 0]);
    clusters[0].fault = Fault::Down;
    assert_shares(&mut start(&clusters, false, false), in_standby, &[0, 82, 18, 0]);
}

#[test]
fn a_gradual_drain_moves_clients_to_the_next_group_only_if_its_own_has_no_other_cluster() {
    let draining = Cluster { drain_share: 51, ..listed(0, None) };
    assert_shares(&mut start(&[draining, listed(1, None)], false, false), View::External, &[80, 20]);
    let unready = Cluster { fault: Fault::Unready, ..listed(1, None) };
    assert_shares(&mut start(&[draining, unready], false, false), View::External, &[100, 0]);
    let with_other = [draining, listed(0, None), listed(1, None)];
    assert_shares(&mut start(&with_other, false, false), View::Internal(ClusterId(0)), &[80, 20, 0]);
}

#[test]
fn with_session_affinity_a_higher_share_only_attracts_clients() {
    let first_clusters = |canary| {
        let mut server = start(&[listed(0, Some(45)), listed(0, Some(45)), listed(0, Some(canary))], false, true);
        let of_network = |n: u8| {
            let query = TestQuery::new(NAME, 1).edns(1232).option(8, &[0, 1, 24, 0, 198, 51, n]);
            let message = query.send(&mut server, View::External);
            let subnet = message.edns.as_ref().and_then(|edns| edns.option(8.into())).expect("a client subnet");
            assert_eq!(Vec::<u8>::try_from(subnet).unwrap()[3], 24, "the scope is the client's network");
            (n, clusters_in(&message)[0])
        };
        (0..=255).map(of_network).collect::<BTreeMap<_, _>>()
    };
    let before = first_clusters(10);
    let after = first_clusters(40);
    assert!(before != after && after.iter().all(|(network, now)| *now == before[network] || *now == 2));
}
