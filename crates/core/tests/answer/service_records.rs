//! Records of services with different address families, readiness, numbers of addresses, ports and pods.

mod long_names;

use std::collections::{BTreeMap, BTreeSet};

use hickory_proto::rr::RecordType;
use signpost_core::answer::{ServiceName, ServiceRecordType};
use signpost_core::model::{
    AvailabilityZone, ClusterBackend, ClusterId, FederatedService, Label, Port, Protocol, View,
};
use signpost_core::settings::{FamilyRule, Schema, ZoneConfig};
use signpost_core::test_support::small_federation::*;
use signpost_core::test_support::test_query::{TestQuery, format_message};
use signpost_core::test_support::*;

#[test]
fn a_service_without_addresses_has_short_negative_answers() {
    let mut server = small_server("");
    server.publish(key("ns", "new"), vec![load_balancer(0, "10.0.0.1", &[])]);
    let mut check = |view, queried: &str, answer: &str| {
        let actual = format_message(&parse_query(queried).edns(1232).send(&mut server, view)).to_ascii_lowercase();
        assert_eq!(actual, expected_message(answer).to_ascii_lowercase(), "{queried}");
    };
    for queried in [
        "new.ns A",
        "new.ns AAAA",
        "new.ns SRV",
        "_client._tcp.new.ns SRV",
        "c0.new.ns A",
        "new.ns TYPE0",
        "new.ns ANY",
    ] {
        check(EXTERNAL, queried, "NOERROR aa\n@negative");
    }
    check(EXTERNAL, "_tcp.new.ns SRV", "NOERROR aa\n@nodata");
    check(C0, "new.ns A", "NOERROR aa\nnew.ns.@ 30 A 10.0.0.1");
    check(C0, "new.ns AAAA", "NOERROR aa\n@nodata");
}

/// Each query also compares the fast path with the full path, so this test covers the properties of new record types.
#[test]
fn the_names_of_a_uniform_service_only_have_the_listed_types() {
    let mut server = small_server("");
    server.publish(key("ns", "new"), vec![load_balancer(0, "10.0.0.1", &["104.0.0.1"])]);
    for (name, kind) in [
        ("new.ns", ServiceName::Service),
        ("_client._tcp.new.ns", ServiceName::Port),
        ("c0.new.ns", ServiceName::Backend),
    ] {
        let listed: BTreeSet<String> = ServiceRecordType::at(kind).map(|listed| listed.mnemonic().to_owned()).collect();
        let answers = (0..=300)
            .flat_map(|qtype| TestQuery::new(&format!("{name}.{ZONE}"), qtype).send(&mut server, EXTERNAL).answers);
        let found: BTreeSet<String> = answers.map(|record| record.record_type().to_string()).collect();
        assert!(!found.is_empty() && found.is_subset(&listed), "{name}: {found:?}");
    }
}

/// Checks that each zone with the schema `federation` contains the service and applies its own TTLs.
#[test]
fn each_federation_zone_has_its_own_settings() {
    let mut config = config(vec![cluster("c0", "r")]);
    let mut other = zone("Other.Example.com");
    (other.ttl, other.negative_ttl) = (60, 7);
    config.zones.push(other);
    let mut server = TestServer::new(config, ZONE_FILE).synced();
    server.publish(key("ns", "s"), vec![load_balancer(0, "10.0.0.1", &["104.0.0.1"])]);
    let mut query = |name: &str, rtype: u16| {
        let answer = TestQuery::new(name, rtype).send(&mut server, EXTERNAL);
        let records = answer.answers.iter().chain(&answer.authorities);
        let records = records.map(|r| (r.name.to_string().to_ascii_lowercase(), r.ttl, r.data.to_string()));
        (answer.metadata.response_code.to_string(), records.collect::<Vec<_>>())
    };
    for (zone, ttl, negative) in [("example.com", 30, 5), ("other.example.com", 60, 7)] {
        let name = format!("s.ns.{zone}.");
        assert_eq!(query(&name, 1).1, [(name.clone(), ttl, "104.0.0.1".to_owned())]);
        let port = format!("_client._tcp.{name}");
        assert_eq!(query(&port, 33).1, [(port.clone(), ttl, format!("0 256 2379 c0.{name}"))]);
        let (rcode, soa) = query(&format!("gone.ns.{zone}."), 1);
        assert_eq!((&*rcode, &*soa[0].0, soa[0].1), ("Non-Existent Domain", &*format!("{zone}."), negative));
        assert_eq!(query(&format!("ns.{zone}."), 1).0, "No Error");
        assert_eq!(query(&format!("n.{zone}."), 1).0, "Non-Existent Domain");
    }
}

/// Rows contain the addresses of each cluster, the rule, and the expected existence of A and AAAA records if all
/// clusters are ready. With the rule `common`, AAAA records can also exist because a cluster is not ready.
#[test]
fn address_families_depend_on_the_rule() {
    const V4: &[&str] = &["104.0.0.1"];
    const V6: &[&str] = &["2600::1"];
    const BOTH: &[&str] = &["104.0.0.2", "2600::2"];
    const NONE: &[&str] = &[];
    let rows: [(&[&[&str]], FamilyRule, bool, bool); 9] = [
        (&[V4, BOTH], FamilyRule::Common, true, false),
        (&[V6, BOTH], FamilyRule::Common, true, true),
        (&[BOTH, BOTH], FamilyRule::Common, true, true),
        (&[V4, V6], FamilyRule::Common, true, true),
        (&[V4, V6, BOTH], FamilyRule::Common, true, true),
        (&[V4, BOTH], FamilyRule::Any, true, true),
        (&[V4, V4], FamilyRule::Any, true, false),
        // A cluster without addresses does not count.
        (&[V4, NONE, BOTH], FamilyRule::Common, true, false),
        (&[NONE], FamilyRule::Common, false, false),
    ];
    for (lists, families, v4, v6) in rows {
        for ready in 0..1u8 << lists.len() {
            let mut config = three_clusters();
            config.zones[0].families = families;
            let mut server = TestServer::new(config, ZONE_FILE).synced();
            let backend = |(i, list): (usize, &&[&str])| ClusterBackend {
                ready: ready >> i & 1 == 1,
                ..load_balancer(i as u16, "10.0.0.1", list)
            };
            server.publish(key("ns", "svc"), lists.iter().enumerate().map(backend).collect());
            for (rtype, expected) in [("A", v4), ("AAAA", v6)] {
                let answer = parse_query(&format!("svc.ns {rtype}")).send(&mut server, EXTERNAL);
                let all_ready = ready.count_ones() as usize == lists.len();
                // Unready IPv6 addresses are withheld beside a ready IPv4 address.
                let has_ready =
                    |mark| (0..).zip(lists).any(|(i, list)| ready >> i & 1 == 1 && list.concat().contains(mark));
                let is_withheld = rtype == "AAAA" && has_ready('.') && !has_ready(':');
                if rtype == "A" || families == FamilyRule::Any || all_ready {
                    let context = format!("{lists:?} {families:?} {rtype}, ready {ready:03b}");
                    assert_eq!(!answer.answers.is_empty(), expected && !is_withheld, "{context}");
                }
            }
        }
    }
}

/// Checks that a port has a record even if its only cluster is not ready.
#[test]
fn a_port_exists_independently_of_readiness() {
    for ready in [[true, false], [false, true], [true, true], [false, false]] {
        let mut server = small_server("");
        let backend = |i: u16, name: &str| ClusterBackend {
            ports: vec![port(name, 1000 + i)],
            ready: ready[usize::from(i)],
            ..load_balancer(i, "10.0.0.1", &[&format!("104.0.{i}.1")])
        };
        server.publish(key("ns", "two"), vec![backend(0, "left"), backend(1, "right")]);
        for (i, name) in ["left", "right"].into_iter().enumerate() {
            let answer = parse_query(&format!("_{name}._tcp.two.ns SRV")).send(&mut server, EXTERNAL);
            assert_eq!(answer.answers.len(), 1, "{name}, ready {ready:?}");
            assert!(answer.answers[0].data.to_string().ends_with(&format!("c{i}.two.ns.example.com.")));
        }
    }
}

#[test]
fn unready_clusters_are_omitted_unless_all_are_unready() {
    let mut server = small_server("");
    let backend = |c: u16, ready| ClusterBackend {
        ready,
        ..load_balancer(c, &format!("10.{c}.0.1"), &[&format!("104.0.{c}.1")])
    };
    let mut check = |ready: [bool; 3], view, list: &[&str]| {
        server.publish(key("ns", "svc"), ready.into_iter().enumerate().map(|(c, r)| backend(c as u16, r)).collect());
        let answer = parse_query("svc.ns A").send(&mut server, view);
        let actual: Vec<String> = answer.answers.iter().map(|r| r.data.to_string()).collect();
        assert_eq!(actual, list, "{ready:?} {view:?}");
        // A name with a cluster label always returns that cluster.
        for c in 0..3 {
            assert_eq!(parse_query(&format!("c{c}.svc.ns A")).send(&mut server, view).answers.len(), 1);
        }
    };
    check([true, true, true], C0, &["10.0.0.1", "104.0.1.1", "104.0.2.1"]);
    check([false, true, true], C0, &["104.0.1.1", "104.0.2.1"]);
    check([false, false, true], C0, &["104.0.2.1"]);
    check([false, false, false], C0, &["10.0.0.1", "104.0.1.1", "104.0.2.1"]);
    check([false, false, true], EXTERNAL, &["104.0.2.1"]);
}

#[test]
fn each_cluster_appears_once_before_second_addresses() {
    let mut server = small_server("");
    let backends = |n: u16| {
        (0..3).map(move |c| load_balancer(c, "10.0.0.1", &[&format!("104.{n}.{c}.1"), &format!("104.{n}.{c}.2")]))
    };
    server.publish(key("ns", "many"), backends(1).collect());
    let mut leaders = BTreeSet::new();
    for _ in 0..100 {
        let answer = parse_query("many.ns A").send(&mut server, EXTERNAL);
        let actual: Vec<String> = answer.answers.iter().map(|r| r.data.to_string()).collect();
        assert_eq!(actual.len(), 6);
        for addresses in actual.chunks(3) {
            let clusters: BTreeSet<&str> = addresses.iter().filter_map(|a| a.split('.').nth(2)).collect();
            assert_eq!(clusters.len(), 3, "{actual:?}");
        }
        leaders.insert(actual[0].clone());
    }
    assert_eq!(leaders.len(), 6);
    // Clients in c0 get their own cluster, then the other cluster in the region, then the rest.
    let answer = parse_query("many.ns A").send(&mut server, C0);
    let mut actual: Vec<String> = answer.answers.iter().map(|r| r.data.to_string()).collect();
    actual[1..3].sort();
    actual[3..].sort();
    assert_eq!(actual, ["10.0.0.1", "104.1.1.1", "104.1.1.2", "104.1.2.1", "104.1.2.2"]);
}

/// Checks a load balancer with more addresses than an answer may contain.
#[test]
fn every_address_of_a_load_balancer_is_returned_equally_often() {
    const QUERIES: u32 = 6_000;
    let mut server = small_server("");
    let addresses: Vec<String> = (0..12).map(|i| format!("104.0.0.{i}")).collect();
    let addresses: Vec<&str> = addresses.iter().map(String::as_str).collect();
    server.publish(key("ns", "wide"), vec![load_balancer(0, "10.0.0.1", &addresses)]);
    let mut first = BTreeMap::new();
    let mut any = BTreeMap::new();
    let mut first_targets = BTreeSet::new();
    for _ in 0..QUERIES {
        let answer = parse_query("wide.ns A").send(&mut server, EXTERNAL);
        assert_eq!(answer.answers.len(), 8);
        *first.entry(answer.answers[0].data.to_string()).or_insert(0u32) += 1;
        answer.answers.iter().for_each(|r| *any.entry(r.data.to_string()).or_insert(0u32) += 1);
        let answer = parse_query("_client._tcp.wide.ns SRV").edns(1232).send(&mut server, EXTERNAL);
        first_targets.insert(answer.additionals[0].data.to_string());
    }
    // The tolerance exceeds five standard deviations.
    assert!(first.len() == 12 && first.values().all(|count| count.abs_diff(QUERIES / 12) < 110), "{first:?}");
    assert!(any.len() == 12 && any.values().all(|count| count.abs_diff(QUERIES * 8 / 12) < 190), "{any:?}");
    assert_eq!(first_targets.len(), 12, "SRV answers use every address, too");
}

/// Many clients that accept only 512 octets ignore truncated answers, or do not repeat the query over TCP.
#[test]
fn clients_without_edns_get_a_part_of_the_records() {
    let mut server = small_server("");
    let pods: Vec<(String, String)> = (0..40).map(|i| (format!("pod-{i}"), format!("10.10.0.{i}"))).collect();
    let addresses: Vec<[&str; 1]> = pods.iter().map(|(_, address)| [address.as_str()]).collect();
    let pods: Vec<(&str, &[&str])> = pods.iter().zip(&addresses).map(|((h, _), a)| (h.as_str(), &a[..])).collect();
    server.publish(key("ns", "db"), vec![headless(0, &pods)]);
    for (queried, least) in [("db.ns A", 25), ("_client._tcp.db.ns SRV", 5), ("c0.db.ns A", 25)] {
        let mut seen = BTreeSet::new();
        for n in 0..300 {
            let query = parse_query(queried);
            let answer = if n % 2 == 0 { query } else { query.edns(512) }.send(&mut server, C0);
            assert!(!answer.metadata.truncation, "{queried}");
            assert!((least..40).contains(&answer.answers.len()), "{queried}: {} records", answer.answers.len());
            seen.extend(answer.answers.iter().map(|r| r.data.to_string()));
        }
        assert_eq!(seen.len(), 40, "{queried}");
    }
}

/// BIND resolvers return SERVFAIL for RRsets of more than 100 records.
#[test]
fn srv_answers_of_many_ports_have_at_most_100_records() {
    let mut server = small_server("");
    let ports: Vec<Port> = (0..60).map(|i| port(&format!("p{i}"), 1000 + i)).collect();
    let backend =
        |c| ClusterBackend { ports: ports.clone(), ..load_balancer(c, "10.0.0.1", &[&format!("104.0.{c}.1")]) };
    server.publish(key("ns", "ports"), (0..3).map(backend).collect());
    let answer = parse_query("ports.ns SRV").tcp().send(&mut server, C0);
    let priorities: Vec<String> =
        answer.answers.iter().filter_map(|r| r.data.to_string().split(' ').next().map(str::to_owned)).collect();
    let count = |priority: &str| priorities.iter().filter(|other| *other == priority).count();
    assert_eq!([count("0"), count("10"), count("20")], [60, 40, 0], "the best bands remain");
}

#[test]
fn an_address_of_two_clusters_is_one_record_with_the_sum_of_their_weights() {
    let mut server = small_server("");
    let backend = |c| load_balancer(c, &format!("10.{c}.0.1"), &["104.0.9.9"]);
    server.publish(key("ns", "shared"), vec![backend(0), backend(1), load_balancer(2, "10.2.0.1", &["104.0.2.1"])]);
    let mut first = 0;
    for _ in 0..3000 {
        let answer = parse_query("shared.ns A").send(&mut server, EXTERNAL);
        assert_eq!(answer.answers.len(), 2);
        first += usize::from(answer.answers[0].data.to_string() == "104.0.9.9");
    }
    // The sum of the weights is 2 of 3. The tolerance is five standard deviations.
    assert!(first.abs_diff(2000) < 129, "{first}");
    let answer = parse_query("_client._tcp.shared.ns SRV").edns(1232).send(&mut server, EXTERNAL);
    assert_eq!((answer.answers.len(), answer.additionals.len()), (3, 3));
}

#[test]
fn an_answer_is_limited_but_every_cluster_appears_in_some_answers() {
    let names: Vec<String> = (0..20).map(|i| format!("c{i}")).collect();
    let mut server = TestServer::new(config(names.iter().map(|n| cluster(n, "r")).collect()), ZONE_FILE).synced();
    let backend = |c: u16| load_balancer(c, "10.0.0.1", &[&format!("104.0.{c}.1"), &format!("2600::{c}")]);
    server.publish(key("ns", "wide"), (0..20).map(backend).collect());
    for rtype in ["A", "AAAA"] {
        let mut included = std::collections::BTreeSet::new();
        for _ in 0..200 {
            let query = parse_query(&format!("wide.ns {rtype}"));
            let answer = query.send(&mut server, EXTERNAL);
            // The limit is the same for each transport, so the answer is not truncated.
            assert_eq!((answer.answers.len(), answer.metadata.truncation), (8, false));
            let list: std::collections::BTreeSet<_> = answer.answers.iter().map(|r| r.data.to_string()).collect();
            assert_eq!(list.len(), 8, "the records are distinct");
            included.extend(list);
            assert_eq!(query.tcp().send(&mut server, EXTERNAL).answers.len(), 8);
        }
        assert_eq!(included.len(), 20);
    }
    // The limit omits the worst bands, so the client's own cluster is always included, and first.
    for _ in 0..50 {
        let answer = parse_query("wide.ns A").send(&mut server, C1);
        assert_eq!(answer.answers[0].data.to_string(), "10.0.0.1");
    }
}

#[test]
fn a_large_headless_service_is_answered_over_tcp() {
    let mut server = small_server("");
    let list: Vec<(String, String)> =
        (0..300).map(|i| (format!("pod-{i}"), format!("10.10.{}.{}", i / 200, i % 200))).collect();
    let pods: Vec<(&str, Vec<&str>)> = list.iter().map(|(h, a)| (h.as_str(), vec![a.as_str()])).collect();
    let pods: Vec<(&str, &[&str])> = pods.iter().map(|(h, a)| (*h, &a[..])).collect();
    server.publish(key("ns", "db"), vec![headless(0, &pods)]);
    for queried in ["_client._tcp.db.ns SRV", "db.ns SRV", "db.ns A", "c0.db.ns A"] {
        for query in [parse_query(queried), parse_query(queried).edns(1232)] {
            let answer = query.send(&mut server, C0);
            assert_eq!(answer.metadata.truncation, !query.accepts_subset(), "{queried}");
            assert!(answer.metadata.authoritative && !answer.answers.is_empty(), "{queried}");
            let mut seen = BTreeSet::new();
            for _ in 0..100 {
                let answer = query.clone().tcp().send(&mut server, C0);
                assert!(!answer.metadata.truncation);
                assert_eq!(answer.answers.len(), 100, "{queried}");
                let extra = if queried.ends_with("SRV") { 100 } else { 0 };
                assert_eq!(answer.additionals.len(), extra, "{queried}");
                seen.extend(answer.answers.iter().map(|r| r.data.to_string()));
            }
            assert_eq!(seen.len(), 300, "{queried} returns every pod over time");
        }
    }
    assert_eq!(parse_query("pod-299.c0.db.ns A").send(&mut server, C0).answers.len(), 1);
}

/// Checks that the addresses of pods with the same hostname form one RRset (RFC 2181 section 5).
#[test]
fn pods_with_the_same_hostname_are_one_name() {
    let mut server = small_server("");
    server.publish(
        key("ns", "db"),
        vec![headless(0, &[("db", &["10.10.0.1"]), ("db", &["10.10.0.2"]), ("db", &["fd00::2"])])],
    );
    let mut check = |queried: &str, answer: &str| {
        let actual = format_message(&parse_query(queried).edns(1232).send(&mut server, C0)).to_ascii_lowercase();
        assert_eq!(actual, expected_message(answer).to_ascii_lowercase(), "{queried}");
    };
    check("db.c0.db.ns A", "NOERROR aa\ndb.c0.db.ns.@ 30 A 10.10.0.1\ndb.c0.db.ns.@ 30 A 10.10.0.2");
    check("db.c0.db.ns AAAA", "NOERROR aa\ndb.c0.db.ns.@ 30 AAAA fd00::2");
    check(
        "_client._tcp.db.ns SRV",
        "NOERROR aa\n_client._tcp.db.ns.@ 30 SRV 0 256 2379 db.c0.db.ns.@\nextra db.c0.db.ns.@ 30 A 10.10.0.1\n\
         extra db.c0.db.ns.@ 30 A 10.10.0.2\nextra db.c0.db.ns.@ 30 AAAA fd00::2",
    );
}

/// Checks that clients in one network get the pods of all its clusters, but no clusterIPs of other clusters.
#[test]
fn clusters_in_one_network_share_their_pod_addresses() {
    let mut config = three_clusters();
    for i in [0, 1] {
        config.clusters[i].network = Some(signpost_core::model::Network("flat".into()));
    }
    config.clusters[0].availability_zones = vec![AvailabilityZone("a".into())];
    let mut server = TestServer::new(config, ZONE_FILE).synced();
    server.publish(
        key("ns", "db"),
        vec![
            headless(0, &[("db-0", &["10.10.0.1"])]),
            headless(1, &[("db-0", &["10.11.0.1"])]),
            headless(2, &[("db-0", &["10.12.0.1"])]),
        ],
    );
    server.publish(key("ns", "svc"), vec![cluster_only(0, "10.0.0.1"), cluster_only(1, "10.1.0.1")]);
    let mut check = |view, queried: &str, answer: &str| {
        let actual = format_message(&parse_query(queried).edns(1232).send(&mut server, view)).to_ascii_lowercase();
        assert_eq!(actual, expected_message(answer).to_ascii_lowercase(), "{view:?} {queried}");
    };
    check(C0, "db.ns A", "NOERROR aa\ndb.ns.@ 30 A 10.10.0.1\ndb.ns.@ 30 A 10.11.0.1");
    check(C1, "db-0.c0.db.ns A", "NOERROR aa\ndb-0.c0.db.ns.@ 30 A 10.10.0.1");
    check(C0, "db-0.c2.db.ns A", "NXDOMAIN aa\n@negative");
    check(View::Internal(ClusterId(2)), "db.ns A", "NOERROR aa\ndb.ns.@ 30 A 10.12.0.1");
    check(EXTERNAL, "db.ns A", "NXDOMAIN aa\n@negative");
    check(C0, "svc.ns A", "NOERROR aa\nsvc.ns.@ 30 A 10.0.0.1");
    check(C0, "c1.svc.ns A", "NXDOMAIN aa\n@negative");
}

/// Covers one port name for TCP and UDP, several numbers for one name, and numbers that differ by cluster.
#[test]
fn srv_answers_contain_the_ports_of_all_clusters() {
    let mut server = small_server("");
    let port = |name: &str, protocol, number: u16| Port {
        name: (!name.is_empty()).then(|| Label::parse(name).expect("a label")),
        protocol,
        number: number.try_into().expect("not 0"),
    };
    let backend = |c: u16, ports| ClusterBackend { ports, ..load_balancer(c, "10.0.0.1", &[&format!("104.0.{c}.1")]) };
    server.publish(
        key("ns", "dns"),
        vec![
            backend(0, vec![port("dns", Protocol::Tcp, 53), port("dns", Protocol::Udp, 53)]),
            backend(1, vec![port("dns", Protocol::Tcp, 5353), port("sig", Protocol::Sctp, 99)]),
            backend(2, vec![port("", Protocol::Tcp, 7)]),
        ],
    );
    let mut check = |queried: &str, records: &[&str]| {
        let answer = parse_query(queried).edns(1232).send(&mut server, EXTERNAL);
        let mut actual: Vec<String> = answer.answers.iter().map(|r| r.data.to_string()).collect();
        actual.sort();
        let expected: Vec<String> = records.iter().map(|r| format!("0 256 {r}.dns.ns.example.com.")).collect();
        assert_eq!(actual, expected, "{queried}");
    };
    check("dns.ns SRV", &["53 c0", "5353 c1", "7 c2", "99 c1"]);
    check("_dns._tcp.dns.ns SRV", &["53 c0", "5353 c1"]);
    check("_dns._udp.dns.ns SRV", &["53 c0"]);
    check("_sig._sctp.dns.ns SRV", &["99 c1"]);
    check("_sig._tcp.dns.ns SRV", &[]);
}

/// Uses more pods than a 16-bit number can count. Each pod must be found by its own name.
#[test]
fn each_of_66_000_pods_has_its_own_name() {
    use signpost_core::model::{ClusterBackend, Pod};
    let pod = |i: u32| Pod {
        hostname: label(&format!("p{i}")),
        addresses: vec![std::net::Ipv4Addr::from(0x0A00_0000 + i).into()],
        ports: [port("web", 80)].into(),
    };
    let mut pods: Vec<Pod> = (0..66_000).map(pod).collect();
    pods.sort_by(|a, b| a.hostname.cmp(&b.hostname));
    let backend = ClusterBackend { ready: true, pods, ..ClusterBackend::empty(ClusterId(0)) };
    let mut server = TestServer::new(config(vec![cluster("c1", "r")]), ZONE_FILE).synced();
    server.publish(key("n", "s"), vec![backend]);
    let inside = View::Internal(ClusterId(0));
    for i in [0, 1, 65_534, 65_535, 65_536, 65_999] {
        let name = format!("p{i}.c1.s.n.{ZONE}");
        let answer = server.query(inside, &name, RecordType::A);
        let address = std::net::Ipv4Addr::from(0x0A00_0000 + i);
        assert_eq!(format_records(&answer.answers), [format!("{name}. 30 A {address}")]);
    }
    let missing = server.query(inside, &format!("p66000.c1.s.n.{ZONE}"), RecordType::A);
    assert_eq!(missing.metadata.response_code, hickory_proto::op::ResponseCode::NXDomain);
    for rtype in [RecordType::A, RecordType::SRV] {
        let answer = server.query(inside, &format!("s.n.{ZONE}"), rtype);
        assert!(answer.metadata.truncation, "{rtype}");
    }
}
