//! Answers for services with down and suspect addresses: no answer becomes empty because of a verdict, and working
//! addresses come before suspect ones.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use hickory_proto::op::Message;
use hickory_proto::rr::{RData, RecordType};
use proptest::prelude::*;
use proptest::test_runner::Config as Cases;
use signpost_core::answer::Transport;
use signpost_core::model::{ClusterBackend, FederatedService, Health, View};
use signpost_core::settings::{AnswerMode, BalancerNameMode};
use signpost_core::table::RuntimeOverrides;
use signpost_core::test_support::small_federation::C0;
use signpost_core::test_support::*;

type Verdicts = BTreeMap<IpAddr, Health>;

fn address(cluster: usize, n: usize, v4: bool) -> IpAddr {
    let text = if v4 { format!("104.0.{cluster}.{n}") } else { format!("2600::{cluster}:{n}") };
    text.parse().expect("an address")
}

/// Starts a server with a service in three clusters of one region and one cluster of another. `counts`
/// contains the number of addresses per family of each cluster.
fn start_server(mode: AnswerMode, counts: &[usize; 4], verdicts: &Verdicts) -> TestServer {
    let clusters = [("c0", "r0"), ("c1", "r0"), ("c2", "r0"), ("c3", "r1")];
    let mut config = config(clusters.map(|(name, region)| cluster(name, region)).into());
    config.zones[0].external_mode = mode;
    config.zones[0].internal_mode = mode;
    config.zones[0].max_answers = 255;
    config.explain_to = vec![ipnet::Ipv4Net::default().into()];
    let mut server = TestServer::new(config, ZONE_FILE).synced();
    let backend = |(n, count): (usize, &usize)| {
        let families = [true, false];
        let ingress = families.iter().flat_map(|v4| (0..*count).map(move |address| self::address(n, address, *v4)));
        ClusterBackend { ingress: ingress.collect(), ..load_balancer(n as u16, &format!("10.{n}.0.1"), &[]) }
    };
    let service = FederatedService::new(key("ns", "svc"), counts.iter().enumerate().map(backend).collect());
    let health = |_: &ClusterBackend, address| verdicts.get(&address).copied().unwrap_or_default();
    server.publisher.publish_with(
        &service.key,
        Some(&service),
        &RuntimeOverrides { probes: &|backend, address| health(backend, address).into(), ..RuntimeOverrides::NONE },
    );
    server
}

struct AddressAnswer {
    /// Addresses in the order of the answer, with their TTLs.
    addresses: Vec<(IpAddr, u32)>,
}

impl AddressAnswer {
    fn set(&self) -> BTreeSet<IpAddr> {
        self.addresses.iter().map(|(address, _)| *address).collect()
    }
}

fn query_addresses(server: &mut TestServer, view: View, v4: bool) -> AddressAnswer {
    let rtype = if v4 { RecordType::A } else { RecordType::AAAA };
    let message = server.query(view, &format!("svc.ns.{ZONE}"), rtype);
    let address = |data: &RData| data.ip_addr().expect("an address");
    AddressAnswer { addresses: message.answers.iter().map(|record| (address(&record.data), record.ttl)).collect() }
}

/// Returns random verdicts, none of them worse than `worst`.
fn verdicts(worst: Health) -> impl Strategy<Value = Verdicts> {
    let one = prop_oneof![Just(Health::Up), Just(Health::Suspect.min(worst)), Just(worst), Just(worst)];
    let pairs = (0..4usize).flat_map(|c| (0..3usize).flat_map(move |n| [true, false].map(|v4| address(c, n, v4))));
    let all: Vec<IpAddr> = pairs.collect();
    prop::collection::vec(one, all.len()).prop_map(move |list| all.iter().copied().zip(list).collect())
}

/// Reports whether a client gets an IPv4 address that is up, but no such IPv6 address.
fn withholds_ipv6(view: View, counts: &[usize; 4], verdicts: &Verdicts) -> bool {
    let clusters = if view == C0 { 1..4 } else { 0..4 };
    let has_working = |v4| {
        let mut all = clusters.clone().flat_map(|cluster| (0..counts[cluster]).map(move |n| address(cluster, n, v4)));
        all.any(|address| verdicts[&address] == Health::Up)
    };
    // The clusterIP is an IPv4 address without a verdict.
    (view == C0 || has_working(true)) && !has_working(false)
}

fn modes() -> impl Strategy<Value = AnswerMode> {
    prop_oneof![
        Just(AnswerMode::Ordered),
        (0..3u8).prop_map(|spare| AnswerMode::Nearest { spare }),
        Just(AnswerMode::Single)
    ]
}

fn counts() -> impl Strategy<Value = [usize; 4]> {
    prop::array::uniform4(0..=3usize)
}

proptest! {
    #![proptest_config(Cases { failure_persistence: None, ..Cases::with_cases(crate::cases(300)) })]

    #[test]
    fn verdicts_empty_an_answer_only_if_ipv4_works_and_ipv6_does_not(mode in modes(), counts in counts(), verdicts in verdicts(Health::Down)) {
        let mut checked = start_server(mode, &counts, &verdicts);
        let mut healthy = start_server(mode, &counts, &Verdicts::new());
        for view in [View::External, C0] {
            for v4 in [true, false] {
                let checked = query_addresses(&mut checked, view, v4);
                let healthy = query_addresses(&mut healthy, view, v4);
                let is_withheld = !v4 && withholds_ipv6(view, &counts, &verdicts);
                prop_assert_eq!(checked.addresses.is_empty(), healthy.addresses.is_empty() || is_withheld);
                let is_down = |address: &IpAddr| verdicts.get(address) == Some(&Health::Down);
                if checked.set().iter().any(is_down) {
                    prop_assert!(view == View::External || !v4, "the client's own clusterIP has no verdict");
                    let all = (0..4).flat_map(|c| (0..counts[c]).map(move |n| address(c, n, v4)));
                    // Clients inside a cluster do not receive its external addresses.
                    let mut visible = all.filter(|a| view == View::External || !(0..3).any(|n| *a == address(0, n, v4)));
                    prop_assert!(visible.all(|a| is_down(&a)), "{:?}", checked.set());
                    prop_assert!(checked.addresses.iter().all(|(_, ttl)| *ttl == 5));
                } else {
                    prop_assert!(checked.addresses.iter().all(|(_, ttl)| *ttl == 30));
                }
            }
        }
    }

    #[test]
    fn explanations_name_the_clusters_of_the_answer(counts in counts(), verdicts in verdicts(Health::Down)) {
        let mut server = start_server(AnswerMode::Ordered, &counts, &verdicts);
        for view in [View::External, C0] {
            let answers = [true, false].map(|v4| query_addresses(&mut server, view, v4).set());
            let records = server.query(view, &format!("_explain.svc.ns.{ZONE}"), RecordType::TXT).answers;
            prop_assert_eq!(records.len(), counts.len());
            for text in records.iter().map(|record| record.data.to_string()) {
                let has = |word: &str| text.split(' ').any(|own| own == word);
                let returned = answers.each_ref().map(|answer| answer.iter().any(|address| has(&address.to_string())));
                prop_assert_eq!([has("answers=A"), has("answers=AAAA")], returned, "{}", text);
                if view == View::External {
                    let reason = if text.contains(" 104.") { "omitted=down" } else { "omitted=no-address" };
                    prop_assert_eq!(has(reason), returned == [false; 2], "{}", text);
                }
            }
        }
    }

    #[test]
    fn working_addresses_come_before_suspect_ones_of_all_bands(mode in modes(), counts in counts(), verdicts in verdicts(Health::Suspect)) {
        let mut checked = start_server(mode, &counts, &verdicts);
        let mut healthy = start_server(AnswerMode::Ordered, &counts, &Verdicts::new());
        let is_suspect = |address: &IpAddr| verdicts.get(address) == Some(&Health::Suspect);
        for (view, v4) in [View::External, C0].into_iter().flat_map(|view| [(view, true), (view, false)]) {
            let answer = query_addresses(&mut checked, view, v4);
            if !v4 && withholds_ipv6(view, &counts, &verdicts) {
                prop_assert_eq!(answer.addresses, []);
                continue;
            }
            let all = query_addresses(&mut healthy, view, v4).set();
            let suspects: Vec<bool> = answer.addresses.iter().map(|(address, _)| is_suspect(address)).collect();
            prop_assert!(suspects.is_sorted(), "{:?}", answer.addresses);
            match mode {
                AnswerMode::Ordered => prop_assert_eq!(answer.set(), all),
                AnswerMode::Nearest { .. } | AnswerMode::Single => {
                    prop_assert_eq!(suspects.contains(&true), !all.is_empty() && all.iter().all(is_suspect), "{:?}", answer.addresses);
                }
            }
        }
    }
}

#[test]
fn a_cluster_is_suspect_if_none_of_its_addresses_is_up() {
    for (ipv4, clusters) in [(Health::Up, 0..2), (Health::Suspect, 1..2), (Health::Down, 1..2)] {
        let verdicts = [(address(0, 0, true), ipv4), (address(0, 0, false), ipv4.min(Health::Suspect))].into();
        let mut server = start_server(AnswerMode::Nearest { spare: 0 }, &[1, 1, 0, 0], &verdicts);
        let expected: BTreeSet<IpAddr> = clusters.clone().map(|cluster| address(cluster, 0, false)).collect();
        assert_eq!(query_addresses(&mut server, View::External, false).set(), expected, "{ipv4:?}");
        let targets = server.query(View::External, &format!("_client._tcp.svc.ns.{ZONE}"), RecordType::SRV).answers;
        let best = targets.iter().filter(|record| matches!(&record.data, RData::SRV(srv) if srv.priority == 0));
        assert_eq!((targets.len(), best.count()), (2, clusters.len()), "{ipv4:?}");
    }
}

/// Uses a service with a CNAME, so that each answer contains only one cluster.
#[test]
fn an_answer_with_one_cluster_fails_open() {
    let mut config = config(vec![cluster("c0", "r0"), cluster("c1", "r0")]);
    config.zones[0].load_balancer_names = BalancerNameMode::Cname;
    let mut server = TestServer::new(config, ZONE_FILE).synced();
    let with_hostname =
        ClusterBackend { hostnames: vec!["lb.cloud.test".into()], ..load_balancer(0, "10.0.0.1", &["104.0.0.1"]) };
    let backends = vec![with_hostname, load_balancer(1, "10.1.0.1", &["104.0.1.1"])];
    let service = FederatedService::new(key("ns", "svc"), backends);
    for (health, ttl, open) in [(Health::Up, 30, false), (Health::Suspect, 30, false), (Health::Down, 5, true)] {
        let health = |_: &ClusterBackend, _| health;
        server.publisher.publish_with(
            &service.key,
            Some(&service),
            &RuntimeOverrides { probes: &|backend, address| health(backend, address).into(), ..RuntimeOverrides::NONE },
        );
        let mut types = BTreeSet::new();
        for _ in 0..100 {
            let query = encode_query(&format!("svc.ns.{ZONE}"), RecordType::A, true);
            let (answer, outcome) = server.exchange(View::External, Transport::Udp, &query).expect("an answer");
            let message = Message::from_vec(&answer).expect("an answer that parses");
            let [record] = &message.answers[..] else { panic!("{message}") };
            assert_eq!((record.ttl, outcome.fails_open), (ttl, open), "{record}");
            types.insert(record.record_type().to_string());
        }
        assert_eq!(types, ["A", "CNAME"].map(str::to_owned).into());
    }
}

#[test]
fn an_answer_with_one_cluster_follows_the_rules_for_families() {
    let mut config = config(vec![cluster("c0", "r0"), cluster("c1", "r0"), cluster("c2", "r0")]);
    config.zones[0].load_balancer_names = BalancerNameMode::Cname;
    let mut server = TestServer::new(config, ZONE_FILE).synced();
    let backends = vec![
        ClusterBackend { hostnames: vec!["lb.cloud.test".into()], ready: false, ..load_balancer(0, "10.0.0.1", &[]) },
        load_balancer(1, "10.1.0.1", &["104.0.1.0", "2600::1:0"]),
        load_balancer(2, "10.2.0.1", &["104.0.2.0", "2600::2:0"]),
    ];
    let service = FederatedService::new(key("ns", "svc"), backends);
    let dead = [address(1, 0, true), address(2, 0, false)];
    let probes = |_: &ClusterBackend, ip| if dead.contains(&ip) { Health::Down.into() } else { Health::Up.into() };
    let overrides = RuntimeOverrides { probes: &probes, ..RuntimeOverrides::NONE };
    server.publisher.publish_with(&service.key, Some(&service), &overrides);
    for _ in 0..20 {
        assert_eq!(query_addresses(&mut server, View::External, true).set(), [address(2, 0, true)].into());
        assert_eq!(query_addresses(&mut server, View::External, false).addresses, []);
    }
}
