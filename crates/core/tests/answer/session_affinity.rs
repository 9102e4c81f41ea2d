//! Services with `sessionAffinity: ClientIP`: each client always gets the same address first.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use hickory_proto::op::Message;
use hickory_proto::rr::RecordType;
use signpost_core::answer::Transport;
use signpost_core::model::{ClusterBackend, View};
use signpost_core::settings::{ClusterConfig, DEFAULT_WEIGHT};
use signpost_core::test_support::test_query::TestQuery;
use signpost_core::test_support::*;

const SERVICE: &str = "svc.ns.example.com";

/// Creates a server with a service in several clusters of one region. A cluster with the weight `None` does
/// not have the service.
fn sticky_server(weights: &[Option<u16>], seed: u64) -> TestServer {
    let cluster_config = |(i, weight): (usize, &Option<u16>)| ClusterConfig {
        weight: weight.unwrap_or(DEFAULT_WEIGHT),
        ..cluster(&format!("c{i}"), "r")
    };
    let config = config(weights.iter().enumerate().map(cluster_config).collect());
    let mut server = TestServer::new(config, ZONE_FILE).synced();
    server.responder = signpost_core::answer::Responder::new(seed);
    server.full_path_responder = signpost_core::answer::Responder::new(seed).full_path_only();
    let backend = |(i, weight): (usize, &Option<u16>)| {
        let backend = load_balancer(i as u16, &format!("10.0.0.{i}"), &[&format!("104.0.0.{i}")]);
        // Session affinity in half of the clusters is enough.
        Some(ClusterBackend { sticky: i % 2 == 0, ..backend }).filter(|_| weight.is_some())
    };
    server.publish(key("ns", "svc"), weights.iter().enumerate().filter_map(backend).collect());
    server
}

/// Returns the last octets of the addresses in the order of the answer.
fn address_order(server: &mut TestServer, client: IpAddr) -> Vec<u8> {
    let query = encode_query(SERVICE, RecordType::A, true);
    let (answer, _) = server.exchange_from(client, View::External, Transport::Udp, &query).expect("an answer");
    last_octets(&Message::from_vec(&answer).expect("the answer is a valid message"))
}

fn last_octets(message: &Message) -> Vec<u8> {
    let address =
        |record: &hickory_proto::rr::Record| record.data.to_string().rsplit('.').next().unwrap().parse().unwrap();
    message.answers.iter().map(address).collect()
}

fn client(n: u32) -> IpAddr {
    Ipv4Addr::from_bits(0xC600_0000 | n << 8 | (n % 250)).into()
}

#[test]
fn a_client_always_gets_the_same_order() {
    let all = [Some(100); 5];
    let mut instance = sticky_server(&all, 1);
    let mut other_instance = sticky_server(&all, 2);
    let mut without_one = sticky_server(&[Some(100), Some(100), Some(100), None, Some(100)], 3);
    let mut first_counts = BTreeMap::new();
    for n in 0..1_000 {
        let order = address_order(&mut instance, client(n));
        assert_eq!(order.len(), 5);
        // Repeated, from another instance, and from another address of the same network.
        assert_eq!(address_order(&mut instance, client(n)), order);
        assert_eq!(address_order(&mut other_instance, client(n)), order);
        let IpAddr::V4(address) = client(n) else { unreachable!() };
        assert_eq!(address_order(&mut instance, Ipv4Addr::from_bits(address.to_bits() ^ 1).into()), order);
        assert_eq!(address_order(&mut instance, address.to_ipv6_mapped().into()), order);
        // The order of the other clusters stays the same if one is missing.
        let remaining: Vec<u8> = order.iter().copied().filter(|n| *n != 3).collect();
        assert_eq!(address_order(&mut without_one, client(n)), remaining);
        *first_counts.entry(order[0]).or_insert(0) += 1;
    }
    // The tolerance is five standard deviations of a binomial distribution with n = 1,000 and p = 1/5.
    assert!(
        first_counts.len() == 5 && first_counts.values().all(|count| (137..263).contains(count)),
        "{first_counts:?}"
    );
}

#[test]
fn weights_and_client_subnets_determine_the_first_address() {
    let weights = [Some(100), Some(200), Some(300)];
    let mut server = sticky_server(&weights, 1);
    let mut first_counts = [0; 3];
    for n in 0..3_000 {
        first_counts[usize::from(address_order(&mut server, client(n))[0])] += 1;
    }
    // The tolerance is five standard deviations.
    for (count, expected) in first_counts.iter().zip([500, 1_000, 1_500]) {
        assert!(i32::abs(*count - expected) < 137, "{first_counts:?}");
    }
    // The client subnet determines the order, whatever the resolver's address.
    for n in 0..20 {
        let IpAddr::V4(address) = client(n) else { unreachable!() };
        let [a, b, c, _] = address.octets();
        let query = TestQuery::new(SERVICE, 1).edns(1232).option(8, &[0, 1, 24, 0, a, b, c]);
        assert_eq!(last_octets(&query.send(&mut server, View::External)), address_order(&mut server, client(n)));
    }
}

/// A cluster must not be able to choose an address that comes first for certain clients.
#[test]
fn the_address_of_a_cluster_does_not_determine_the_order() {
    let mut server = sticky_server(&[Some(100); 4], 1);
    let mut other_addresses = sticky_server(&[Some(100); 4], 1);
    let backend = |i: u16| {
        let address = format!("104.0.{}.{i}", 17 * i + 1);
        ClusterBackend { sticky: true, ..load_balancer(i, &format!("10.0.0.{i}"), &[&address]) }
    };
    other_addresses.publish(key("ns", "svc"), (0..4).map(backend).collect());
    for n in 0..200 {
        assert_eq!(address_order(&mut other_addresses, client(n)), address_order(&mut server, client(n)));
    }
}

#[test]
fn one_of_several_clusters_does_not_decide_about_session_affinity() {
    let mut server = sticky_server(&[Some(100); 3], 1);
    let backend = |i: u16, sticky| {
        let address = format!("104.0.0.{i}");
        ClusterBackend { sticky, ..load_balancer(i, &format!("10.0.0.{i}"), &[&address]) }
    };
    for (sticky, expected) in [([true, false, false], false), ([true, true, false], true), ([false; 3], false)] {
        server.publish(key("ns", "svc"), (0..).zip(sticky).map(|(i, sticky)| backend(i, sticky)).collect());
        let orders: BTreeSet<Vec<u8>> = (0..100).map(|_| address_order(&mut server, client(1))).collect();
        assert_eq!(orders.len() == 1, expected, "{sticky:?}: {orders:?}");
    }
}
