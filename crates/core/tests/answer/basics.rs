//! Answers of a small federation: order by location, SRV records, negative answers and explanations.

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::RecordType;
use signpost_core::answer::{Client, Responder, ResponseAction, Transport};
use signpost_core::model::{AvailabilityZone, ClusterId, ListenerPolicy, Region, View, ViewRule};
use signpost_core::settings::{Config, LocationConfig, PlaceList};
use signpost_core::table::GeoMap;
use signpost_core::test_support::small_federation::parse_query;
use signpost_core::test_support::*;

const SERVICE: &str = "my-service.my-namespace.example.com";
const CLUSTER_1: View = View::Internal(ClusterId(0));

/// Creates a server with a service in three clusters, of which two are in one region.
fn example_server() -> TestServer {
    example_server_explaining_to(vec![])
}

/// Creates the same server, whose clients in `explain_to` may query explanations.
fn example_server_explaining_to(explain_to: Vec<ipnet::IpNet>) -> TestServer {
    let mut clusters = vec![cluster("cluster-1", "us"), cluster("cluster-2", "us"), cluster("cluster-3", "europe")];
    clusters[0].availability_zones = vec![AvailabilityZone("a".into())];
    clusters[1].availability_zones = vec![AvailabilityZone("b".into())];
    let config = Config { explain_to, ..config(clusters) };
    let mut server = TestServer::new(config, ZONE_FILE).synced();
    server.publish(
        key("my-namespace", "my-service"),
        vec![
            load_balancer(0, "10.0.153.185", &["104.197.117.10"]),
            load_balancer(1, "10.0.0.2", &["104.197.74.77"]),
            load_balancer(2, "10.0.0.3", &["104.197.38.157"]),
        ],
    );
    server
}

#[test]
fn external_clients_get_all_ingress_addresses() {
    let mut server = example_server();
    let answer = server.query(View::External, SERVICE, RecordType::A);
    let mut addresses = format_records(&answer.answers);
    addresses.sort();
    assert_eq!(
        addresses,
        ["104.197.117.10", "104.197.38.157", "104.197.74.77"].map(|a| format!("{SERVICE}. 30 A {a}"))
    );
    assert!(answer.metadata.authoritative);
    assert!(answer.authorities.is_empty() && answer.additionals.is_empty());
}

#[test]
fn internal_clients_get_the_nearest_cluster_first() {
    let mut server = example_server();
    for _ in 0..50 {
        let answer = server.query(CLUSTER_1, SERVICE, RecordType::A);
        let expected = ["10.0.153.185", "104.197.74.77", "104.197.38.157"].map(|a| format!("{SERVICE}. 30 A {a}"));
        assert_eq!(format_records(&answer.answers), expected);
    }
}

#[test]
fn srv_records_are_ordered_by_distance() {
    let mut server = example_server();
    let name = format!("_client._tcp.{SERVICE}");
    let answer = server.query(CLUSTER_1, &name, RecordType::SRV);
    assert_eq!(
        format_records(&answer.answers),
        [(0, 1), (10, 2), (20, 3)].map(|(p, c)| format!("{name}. 30 SRV {p} 256 2379 cluster-{c}.{SERVICE}."))
    );
    assert_eq!(
        format_records(&answer.additionals),
        [(1, "10.0.153.185"), (2, "104.197.74.77"), (3, "104.197.38.157")]
            .map(|(c, a)| format!("cluster-{c}.{SERVICE}. 30 A {a}"))
    );
}

#[test]
fn negative_answers_have_the_soa_record() {
    let mut server = example_server();
    let soa =
        |ttl: u32| format!("example.com. {ttl} SOA ns1.example.com. hostmaster.example.com. 1 7200 900 1209600 30");
    let cases = [
        (SERVICE.to_owned(), RecordType::AAAA, ResponseCode::NoError, 30),
        ("my-namespace.example.com".to_owned(), RecordType::A, ResponseCode::NoError, 30),
        (format!("_tcp.{SERVICE}"), RecordType::SRV, ResponseCode::NoError, 30),
        (format!("_x._tcp.{SERVICE}"), RecordType::SRV, ResponseCode::NXDomain, 5),
        (format!("cluster-9.{SERVICE}"), RecordType::A, ResponseCode::NXDomain, 5),
        ("other.my-namespace.example.com".to_owned(), RecordType::A, ResponseCode::NXDomain, 5),
        ("nowhere.example.com".to_owned(), RecordType::A, ResponseCode::NXDomain, 5),
        ("example.com".to_owned(), RecordType::A, ResponseCode::NoError, 30),
    ];
    for (name, rtype, code, ttl) in cases {
        let answer = server.query(View::External, &name, rtype);
        assert_eq!(answer.metadata.response_code, code, "{name}");
        assert!(answer.answers.is_empty(), "{name}");
        assert_eq!(format_records(&answer.authorities), [soa(ttl)], "{name}");
    }
    let answer = server.query(View::External, "www.example.net", RecordType::A);
    assert_eq!(answer.metadata.response_code, ResponseCode::Refused);
}

/// The name `_explain.S.N.Z` exists only for clients on the allow-list.
#[test]
fn allowed_clients_get_explanations_as_txt_records() {
    let mut server =
        example_server_explaining_to(vec!["192.0.2.0/30".parse().unwrap(), "2001:db8::/64".parse().unwrap()]);
    let name = format!("_explain.{SERVICE}");
    let mut query_from = |from: &str, view, name: &str, rtype| {
        let (answer, _) = server
            .exchange_from(from.parse().unwrap(), view, Transport::Udp, &encode_query(name, rtype, true))
            .unwrap();
        Message::from_vec(&answer).unwrap()
    };
    let line = |text: &str| format!("{name}. 0 TXT {text}");
    let internal_lines = [
        line("band=1 cluster=cluster-1 distance=own-cluster weight=100 ready answers=A 10.0.153.185"),
        line("band=2 cluster=cluster-2 distance=same-region weight=100 ready answers=A 104.197.74.77"),
        line("band=3 cluster=cluster-3 distance=region weight=100 ready answers=A 104.197.38.157"),
    ];
    for from in ["192.0.2.3", "::ffff:192.0.2.3", "2001:db8::1"] {
        assert_eq!(
            format_records(&query_from(from, CLUSTER_1, &name, RecordType::TXT).answers),
            internal_lines,
            "{from}"
        );
    }
    let external_lines = format_records(&query_from("192.0.2.1", View::External, &name, RecordType::TXT).answers);
    assert_eq!(external_lines.len(), 3);
    assert!(
        external_lines.iter().all(|text| text.contains("band=1 ") && !text.contains("10.0.153.185")),
        "{external_lines:?}"
    );
    let other_type = query_from("192.0.2.1", CLUSTER_1, &name, RecordType::A);
    assert_eq!((other_type.metadata.response_code, other_type.answers.len()), (ResponseCode::NoError, 0));
    for (from, name) in [
        ("192.0.2.4", name.as_str()),
        ("192.0.2.1", &format!("_explain.nothing.{ZONE}")),
        ("192.0.2.1", &format!("_explain.cluster-1.{SERVICE}")),
        ("192.0.2.1", &format!("x.{name}")),
    ] {
        let answer = query_from(from, CLUSTER_1, name, RecordType::TXT);
        assert_eq!(answer.metadata.response_code, ResponseCode::NXDomain, "{from} {name}");
    }
}

/// Workers reuse the slots of a batch. An answer must not depend on the query that was in the slot before.
#[test]
fn a_slot_keeps_no_state_of_an_earlier_query() {
    let inline_places = |region: &str, cidr: &str| PlaceList::Inline {
        region: Region(region.into()),
        availability_zone: None,
        cidrs: vec![cidr.parse().unwrap()],
    };
    let mut clusters = vec![cluster("c0", "us-east-1"), cluster("c1", "ap-northeast-1")];
    clusters[0].client_cidrs = vec!["192.0.2.0/24".parse().unwrap()];
    let places = vec![inline_places("us-east-1", "198.51.100.0/24"), inline_places("ap-northeast-1", "203.0.113.0/24")];
    let base = config(clusters);
    let location = LocationConfig { places, ..base.location.clone() };
    let mut server = TestServer::new(Config { location, ..base }, ZONE_FILE).synced();
    server.publisher.set_geo_map(GeoMap::new(&server.config, Vec::new(), Vec::new()));
    let backends = vec![load_balancer(0, "10.0.0.1", &["104.0.0.1"]), load_balancer(1, "10.0.0.2", &["104.0.0.2"])];
    server.publish(key("ns", "svc"), backends);

    const SUBNET: u16 = 8;
    let america = [0, 1, 24, 0, 198, 51, 100];
    let asia = [0, 1, 24, 0, 203, 0, 113];
    let query_with_subnet = |subnet: &[u8]| parse_query("svc.ns A").edns(1232).option(SUBNET, subnet);
    let mut response = query_with_subnet(&asia).to_vec();
    response[2] |= 0x80;
    let mut no_question = query_with_subnet(&asia).to_vec();
    no_question[5] = 0;
    let queries = [
        parse_query("svc.ns A").to_vec(),
        query_with_subnet(&asia).to_vec(),
        query_with_subnet(&america).to_vec(),
        query_with_subnet(&asia).option(SUBNET, &asia).to_vec(),
        parse_query("svc.ns A").edns(1232).option(3, &[]).to_vec(),
        parse_query("_client._tcp.svc.ns SRV").edns(1232).option(SUBNET, &asia).to_vec(),
        parse_query("nothing.ns A").to_vec(),
        parse_query("ns A").to_vec(),
        parse_query("www.example.net. A").edns(1232).option(SUBNET, &asia).to_vec(),
        parse_query("@ SOA").to_vec(),
        no_question,
        response,
        vec![0; 5],
    ];
    let reader = &server.reader;
    let answer = |responder: &mut Responder, policy: ListenerPolicy, query: &[u8]| {
        let address = "192.0.2.1".parse().unwrap();
        let client = Client { address, policy, transport: Transport::Udp, keepalive: 0 };
        let mut buffer = vec![0; 2048];
        buffer[..query.len()].copy_from_slice(query);
        let action = reader.with(|table| {
            responder.read(0, table, client, &buffer, query.len());
            responder.prefetch(0, table);
            responder.answer_slot(0, table, &mut buffer)
        });
        match action {
            ResponseAction::Send { length, outcome } => Ok((buffer[..usize::from(length)].to_vec(), outcome)),
            ResponseAction::Drop(reason) => Err(reason),
        }
    };
    let mut distinct_answers = std::collections::BTreeSet::new();
    for client_subnet in [true, false] {
        for view in [ViewRule::BySource, ViewRule::Fixed(View::External)] {
            let policy = ListenerPolicy { view, client_subnet };
            for query in &queries {
                let expected = answer(&mut Responder::new(1), policy, query);
                distinct_answers.insert(format!("{expected:?}"));
                for earlier in &queries {
                    let mut responder = Responder::new(1);
                    let _ = answer(&mut responder, policy, earlier);
                    let actual = answer(&mut responder, policy, query);
                    assert_eq!(actual, expected, "{query:?} after {earlier:?}, {policy:?}");
                }
            }
        }
    }
    // Location, view and client subnet must affect some answers, otherwise this test proves nothing.
    assert!(distinct_answers.len() > queries.len() + 6, "{}", distinct_answers.len());
}
