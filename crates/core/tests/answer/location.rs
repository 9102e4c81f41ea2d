//! Properties of answers that depend on the client's location: scopes of client subnets (RFC 7871), and the
//! order of clusters.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use hickory_proto::op::Message;
use hickory_proto::rr::rdata::opt::{EdnsCode, EdnsOption};
use hickory_proto::rr::{RData, RecordType};
use ipnet::IpNet;
use proptest::prelude::*;
use proptest::test_runner::Config as Cases;
use signpost_core::answer::Transport;
use signpost_core::dns::zonefile;
use signpost_core::location::{ClusterSite, Coordinates, GeoLocation, RegionDistances, distance_ranks};
use signpost_core::model::{AvailabilityZone, Region, View};
use signpost_core::settings::{
    AnswerMode, ClientRule, ClientSelector, ClusterConfig, Config, LocationConfig, OrderEntry, PlaceList,
};
use signpost_core::table::GeoMap;
use signpost_core::test_support::test_query::TestQuery;
use signpost_core::test_support::*;

/// Regions of clusters and clients. The last two have no coordinates.
const REGIONS: [&str; 6] = ["us-east-1", "us-west-2", "eu-west-1", "ap-northeast-1", "rack-1", "rack-2"];

fn region(n: usize) -> Region {
    Region(REGIONS[n].into())
}

/// Generates prefixes in a small address space, so that many are nested. Some contain the resolver instead.
fn prefix() -> impl Strategy<Value = IpNet> {
    let v4 = (any::<u16>(), 14u8..=27)
        .prop_map(|(host, bits)| IpNet::new(Ipv4Addr::from_bits(0x0a00_0000 | u32::from(host) << 2).into(), bits));
    let v6 = (any::<u16>(), 38u8..=60).prop_map(|(host, bits)| {
        IpNet::new(Ipv6Addr::from_bits(0x2001_0db8 << 96 | u128::from(host) << 68).into(), bits)
    });
    let resolver = Just(IpNet::new(Ipv4Addr::LOCALHOST.into(), 8));
    prop_oneof![5 => v4, 5 => v6, 1 => resolver].prop_map(|net| net.expect("a prefix").trunc())
}

/// Generates client subnets as resolvers send them, in the same address space.
fn subnet() -> impl Strategy<Value = IpNet> {
    let v4 = (any::<u16>(), 12u8..=32)
        .prop_map(|(host, bits)| IpNet::new(Ipv4Addr::from_bits(0x0a00_0000 | u32::from(host) << 2).into(), bits));
    let v6 = (any::<u16>(), 32u8..=64).prop_map(|(host, bits)| {
        IpNet::new(Ipv6Addr::from_bits(0x2001_0db8 << 96 | u128::from(host) << 68).into(), bits)
    });
    prop_oneof![4 => v4, 2 => v6].prop_map(|net| net.expect("a prefix").trunc())
}

#[derive(Debug, Clone)]
struct Scenario {
    /// Regions and availability zones of the clusters.
    clusters: Vec<(usize, usize)>,
    places: Vec<(IpNet, usize, usize)>,
    client_cidr: IpNet,
    nearest: bool,
}

fn scenario() -> impl Strategy<Value = Scenario> {
    let clusters = prop::collection::vec((0..REGIONS.len(), 0..3usize), 1..6);
    let places = prop::collection::vec((prefix(), 0..REGIONS.len(), 0..3usize), 0..12);
    (clusters, places, prefix(), any::<bool>()).prop_map(|(clusters, places, client_cidr, nearest)| Scenario {
        clusters,
        places,
        client_cidr,
        nearest,
    })
}

impl Scenario {
    fn config(&self) -> Config {
        let zone = |n: usize| AvailabilityZone(format!("az-{n}").into());
        let clusters = self.clusters.iter().enumerate().map(|(n, (region, az))| ClusterConfig {
            availability_zones: vec![zone(*az)],
            client_cidrs: if n == 0 { vec![self.client_cidr] } else { vec![] },
            ..cluster(&format!("c{n}"), REGIONS[*region])
        });
        let places = self.places.iter().map(|(net, at, az)| PlaceList::Inline {
            region: region(*at),
            availability_zone: Some(zone(*az)),
            cidrs: vec![*net],
        });
        let location = LocationConfig { places: places.collect(), ..LocationConfig::default() };
        let mut config = Config { location, ..config(clusters.collect()) };
        config.zones[0].external_mode =
            if self.nearest { AnswerMode::Nearest { spare: 0 } } else { AnswerMode::Ordered };
        config
    }

    fn server(&self) -> TestServer {
        let mut server = TestServer::new(self.config(), ZONE_FILE).synced();
        let share = |n: usize| load_balancer(n as u16, &format!("10.{n}.0.1"), &[&format!("104.0.0.{n}")]);
        server.publish(key("ns", "svc"), (0..self.clusters.len()).map(share).collect());
        server
    }
}

fn with_subnet(query: TestQuery, subnet: IpNet) -> TestQuery {
    let (family, octets) = match subnet.network() {
        IpAddr::V4(a) => (1, a.octets().to_vec()),
        IpAddr::V6(a) => (2, a.octets().to_vec()),
    };
    let bits = subnet.prefix_len();
    let option = [&[0, family, bits, 0], &octets[..usize::from(bits).div_ceil(8)]].concat();
    query.edns(1232).option(8, &option)
}

/// Returns the scope, and the part of the answers that does not depend on chance: the order of the clusters
/// by SRV, and the set of addresses.
fn answers_for_subnet(server: &mut TestServer, subnet: IpNet) -> (u8, Vec<String>) {
    let mut parts = Vec::new();
    let mut scopes = Vec::new();
    for (name, rtype) in [("_client._tcp.svc.ns", 33), ("svc.ns", 1)] {
        let query = with_subnet(TestQuery::new(&format!("{name}.{ZONE}"), rtype), subnet);
        let message = query.send(server, View::External);
        scopes.push(scope(&message, subnet));
        let mut records = format_records(&message.answers);
        records.sort();
        parts.extend(records);
    }
    assert_eq!(scopes[0], scopes[1], "the scopes of A and SRV");
    (scopes[0], parts)
}

/// Returns the scope of the client-subnet option in the response, which must repeat the subnet.
fn scope(message: &Message, subnet: IpNet) -> u8 {
    match message.edns.as_ref().and_then(|opt| opt.option(EdnsCode::Subnet)) {
        Some(EdnsOption::Subnet(given)) => {
            assert_eq!((given.addr(), given.source_prefix()), (subnet.network(), subnet.prefix_len()));
            given.scope_prefix()
        }
        other => panic!("no client subnet but {other:?}"),
    }
}

fn random_address(net: IpNet, bits: u128) -> IpAddr {
    match (net.network(), net.broadcast()) {
        (IpAddr::V4(first), IpAddr::V4(last)) => {
            let size = u64::from(last.to_bits() - first.to_bits()) + 1;
            Ipv4Addr::from_bits(first.to_bits() + (bits as u64 % size) as u32).into()
        }
        (IpAddr::V6(first), IpAddr::V6(last)) => {
            let mask = last.to_bits() ^ first.to_bits();
            Ipv6Addr::from_bits(first.to_bits() | bits & mask).into()
        }
        _ => unreachable!("both are of one family"),
    }
}

proptest! {
    // With twelve subnets each, more than 10,000 are tested.
    #![proptest_config(Cases::with_cases(crate::cases(900)))]
    #[test]
    fn all_clients_in_a_scope_get_the_same_answer(
        scenario in scenario(),
        subnets in prop::collection::vec((subnet(), any::<[u128; 3]>()), 12),
    ) {
        let mut server = scenario.server();
        let mut scopes: BTreeMap<IpNet, Vec<String>> = BTreeMap::new();
        for (subnet, random) in subnets {
            let (scope, answers) = answers_for_subnet(&mut server, subnet);
            let block = IpNet::new(subnet.network(), scope).unwrap().trunc();
            let (longest, widest) = if block.addr().is_ipv4() { (24, 32) } else { (56, 128) };
            prop_assert!(scope <= longest, "{}", block);
            for (other, others) in &scopes {
                let apart = !block.contains(other) && !other.contains(&block);
                prop_assert!(apart || block == *other && answers == *others, "{} and {}", block, other);
            }
            for bits in random {
                let inside = IpNet::new(random_address(block, bits), widest).unwrap();
                prop_assert_eq!(answers_for_subnet(&mut server, inside), (scope, answers.clone()), "{} in {}", inside, block);
            }
            scopes.insert(block, answers);
        }
    }

    /// Checks that the longest prefix that contains a client's address determines the order of its answers.
    #[test]
    fn clients_get_the_order_for_their_location(scenario in scenario(), clients in prop::collection::vec(subnet(), 4)) {
        let mut server = scenario.server();
        let config = scenario.config();
        let clusters = &config.clusters;
        let sites: Vec<ClusterSite> = clusters.iter().map(|c| ClusterSite {
            region: c.region.as_ref(),
            availability_zones: &c.availability_zones,
        }).collect();
        let region_distances = RegionDistances { coordinates: &BTreeMap::new(), distances: &BTreeMap::new() };
        for client in clients.iter().map(|net| net.network()) {
            let matching = scenario.places.iter().filter(|(net, ..)| net.contains(&client));
            // The last one of equal prefixes counts.
            let place = matching.max_by_key(|(net, ..)| net.prefix_len());
            let location = match place {
                Some((_, at, az)) => GeoLocation {
                    region: Some(region(*at)),
                    availability_zones: vec![AvailabilityZone(format!("az-{az}").into())],
                    ..GeoLocation::default()
                },
                None if scenario.client_cidr.contains(&client) => GeoLocation {
                    region: clusters[0].region.clone(),
                    availability_zones: clusters[0].availability_zones.clone(),
                    ..GeoLocation::default()
                },
                None => GeoLocation::default(),
            };
            let ranks = distance_ranks(&location, &sites, &region_distances);
            let query = TestQuery::new(&format!("_client._tcp.svc.ns.{ZONE}"), 33).edns(1232).to_vec();
            let (answer, _) = server.exchange_from(client, View::External, Transport::Udp, &query).unwrap();
            let message = Message::from_vec(&answer).unwrap();
            prop_assert!(message.edns.as_ref().unwrap().option(EdnsCode::Subnet).is_none());
            let priorities: BTreeMap<String, u16> = message.answers.iter().map(|record| match &record.data {
                RData::SRV(srv) => (srv.target.to_string(), srv.priority),
                other => panic!("{other}"),
            }).collect();
            prop_assert_eq!(priorities.len(), ranks.len());
            let priority = |n: usize| priorities[&format!("c{n}.svc.ns.{ZONE}.")];
            for (one, other) in (0..ranks.len()).flat_map(|a| (0..ranks.len()).map(move |b| (a, b))) {
                prop_assert_eq!(priority(one).cmp(&priority(other)), ranks[one].cmp(&ranks[other]));
            }
        }
    }

    #[test]
    fn removing_a_cluster_keeps_the_order_of_the_others(
        scenario in scenario(),
        from in (0..REGIONS.len(), any::<bool>(), -90.0..90.0f64, -180.0..180.0f64),
        removed in any::<prop::sample::Index>(),
    ) {
        let config = scenario.config();
        let sites: Vec<ClusterSite> = config.clusters.iter().map(|c| ClusterSite {
            region: c.region.as_ref(),
            availability_zones: &c.availability_zones,
        }).collect();
        let region_distances = RegionDistances { coordinates: &BTreeMap::new(), distances: &BTreeMap::new() };
        let (at, has_region, latitude, longitude) = from;
        let location = GeoLocation {
            region: has_region.then(|| region(at)),
            availability_zones: vec![AvailabilityZone("az-1".into())],
            coordinates: (!has_region).then(|| Coordinates::new(latitude, longitude).unwrap()),
..GeoLocation::default()
        };
        let all = distance_ranks(&location, &sites, &region_distances);
        let removed = removed.index(sites.len());
        let without = |list: &[u8]| -> Vec<u8> { [&list[..removed], &list[removed + 1..]].concat() };
        let mut others = sites.clone();
        others.remove(removed);
        let before = without(&all);
        let after = distance_ranks(&location, &others, &region_distances);
        for (one, other) in (0..after.len()).flat_map(|a| (0..after.len()).map(move |b| (a, b))) {
            prop_assert_eq!(before[one].cmp(&before[other]), after[one].cmp(&after[other]));
        }
        // Clusters in the client's region precede all others; only their availability zones differ in distance rank.
        if let Some(here) = &location.region {
            for (site, distance) in sites.iter().zip(&all) {
                prop_assert_eq!(site.region == Some(here), *distance < 3);
            }
        }
    }
}

/// Checks that answers have scope 0 if they are the same for all clients (RFC 7871 section 7.2.1).
#[test]
fn answers_that_do_not_depend_on_location_have_scope_zero() {
    let place =
        PlaceList::Inline { region: region(0), availability_zone: None, cidrs: vec!["10.0.0.0/16".parse().unwrap()] };
    let location = LocationConfig { places: vec![place], ..LocationConfig::default() };
    let clusters = vec![cluster("c0", REGIONS[0]), cluster("c1", REGIONS[2])];
    let mut server = TestServer::new(Config { location, ..config(clusters) }, ZONE_FILE).synced();
    let shares = vec![load_balancer(0, "10.0.0.1", &["104.0.0.1"]), load_balancer(1, "10.1.0.1", &["104.0.1.1"])];
    server.publish(key("ns", "svc"), shares);
    let subnet: IpNet = "10.0.3.0/24".parse().unwrap();
    for (name, rtype, expected) in [
        ("svc.ns", RecordType::A, 16),
        ("svc.ns", RecordType::SRV, 16),
        ("svc.ns", RecordType::ANY, 16),
        ("_client._tcp.svc.ns", RecordType::SRV, 16),
        ("svc.ns", RecordType::AAAA, 0),
        ("svc.ns", RecordType::TXT, 0),
        ("_client._tcp.svc.ns", RecordType::A, 0),
        ("c0.svc.ns", RecordType::A, 0),
        ("none.ns", RecordType::A, 0),
        ("ns", RecordType::A, 0),
        ("ns1", RecordType::A, 0),
        ("", RecordType::SOA, 0),
    ] {
        let name = format!("{name}.{ZONE}");
        let query = with_subnet(TestQuery::new(name.trim_start_matches('.'), rtype.into()), subnet);
        for query in [query.clone(), query.tcp()] {
            let message = query.send(&mut server, View::External);
            assert_eq!(scope(&message, subnet), expected, "{name} {rtype}");
        }
    }
}

/// Address of a resolver in London, and its network.
const LONDON: IpAddr = IpAddr::V4(Ipv4Addr::new(81, 0, 0, 53));
const LONDON_NETWORK: &str = "81.0.0.0/24";

/// Numbers of the clusters of [`three_continents`].
const VIRGINIA: u8 = 0;
const IRELAND: u8 = 1;
const TOKYO: u8 = 2;
const ANY_CLUSTER: &[u8] = &[VIRGINIA, IRELAND, TOKYO];

/// Returns a server with three clusters. `places` has networks with their nearest cluster, and `fences` has networks with
/// their only cluster.
fn three_continents(places: &[(&str, u8)], fences: &[(&str, u8)]) -> TestServer {
    let regions = ["us-east-1", "eu-west-1", "ap-northeast-1"];
    let mut config = config((0..3).map(|n| cluster(&format!("c{n}"), regions[n])).collect());
    for (net, cluster) in places {
        let region = Region(regions[usize::from(*cluster)].into());
        let cidrs = vec![net.parse().unwrap()];
        config.location.places.push(PlaceList::Inline { region, availability_zone: None, cidrs });
    }
    let rules = fences.iter().map(|(net, cluster)| ClientRule {
        clients: ClientSelector { cidrs: vec![net.parse().unwrap()], ..ClientSelector::default() },
        order: [(label(&format!("c{cluster}")), OrderEntry::default())].into_iter().collect(),
    });
    config.zones[0].clients = rules.collect();
    let mut server = TestServer::new(config, ZONE_FILE).synced();
    let backend = |n: u16| load_balancer(n, &format!("10.{n}.0.1"), &[&format!("104.0.0.{n}")]);
    server.publish(key("ns", "svc"), (0..3).map(backend).collect());
    server
}

/// Asserts the clusters and the scope that the resolver in London gets for each client subnet, on all paths.
fn assert_answers_in_london(server: &mut TestServer, cases: &[(&str, &[u8], u8)]) {
    for &(subnet, clusters, expected_scope) in cases {
        let subnet: IpNet = subnet.parse().unwrap();
        let query = with_subnet(TestQuery::new(&format!("svc.ns.{ZONE}"), 1), subnet).to_vec();
        for transport in [Transport::Udp, Transport::Tcp] {
            let (answer, _) = server.exchange_from(LONDON, View::External, transport, &query).unwrap();
            let message = Message::from_vec(&answer).unwrap();
            let mut seen = Vec::from_iter(message.answers.iter().map(|record| match &record.data {
                RData::A(address) => address.0.octets()[3],
                other => panic!("{other}"),
            }));
            seen.sort_unstable();
            assert_eq!((&seen[..], scope(&message, subnet)), (clusters, expected_scope), "{subnet} {transport:?}");
        }
    }
}

/// Checks RFC 7871 section 10. No scope may contain both a subnet that stands for the resolver and one that does not.
#[test]
fn a_private_subnet_without_a_place_gets_the_order_of_the_resolver() {
    let mut server = three_continents(&[(LONDON_NETWORK, IRELAND), ("10.9.0.0/16", TOKYO)], &[]);
    assert_answers_in_london(
        &mut server,
        &[
            ("0.0.0.0/0", &[IRELAND], 0),
            ("172.31.255.0/24", &[IRELAND], 12),
            ("192.168.1.0/24", &[IRELAND], 16),
            ("100.127.0.0/24", &[IRELAND], 10),
            ("127.0.0.0/24", &[IRELAND], 8),
            ("169.254.1.0/24", &[IRELAND], 16),
            ("fd12:3456::/56", &[IRELAND], 7),
            ("fe80::/56", &[IRELAND], 10),
            ("::/56", &[IRELAND], 56),
            // A place keeps its order, and the scopes around it leave it out.
            ("10.9.1.0/24", &[TOKYO], 16),
            ("10.1.2.0/24", &[IRELAND], 13),
            ("10.200.0.0/24", &[IRELAND], 9),
            // Public subnets stay unknown, and their scopes leave out the private ranges.
            ("11.0.0.0/24", ANY_CLUSTER, 8),
            ("172.32.0.0/24", ANY_CLUSTER, 11),
            ("192.169.0.0/24", ANY_CLUSTER, 16),
            ("2001:db8::/56", ANY_CLUSTER, 3),
        ],
    );
}

#[test]
fn a_private_subnet_without_a_place_is_inside_the_fence_of_the_resolver() {
    let fences = [(LONDON_NETWORK, VIRGINIA), ("192.168.7.0/24", TOKYO)];
    let cases: [(&str, &[u8], u8); 4] = [
        ("172.16.0.0/24", &[VIRGINIA], 12),
        ("192.168.7.0/24", &[TOKYO], 24),
        ("192.168.1.0/24", &[VIRGINIA], 22),
        ("11.0.0.0/24", ANY_CLUSTER, 8),
    ];
    assert_answers_in_london(&mut three_continents(&[], &fences), &cases);

    let mut with_places = three_continents(&[(LONDON_NETWORK, IRELAND), ("10.9.0.0/16", TOKYO)], &fences);
    assert_answers_in_london(&mut with_places, &cases);
    assert_answers_in_london(&mut with_places, &[("10.9.1.0/24", &[TOKYO], 16), ("10.1.2.0/24", &[VIRGINIA], 13)]);
}

/// Checks that a worker continues with the old data while it answers a batch, and that the publisher frees
/// this data later.
#[test]
fn replaced_data_remains_while_it_is_read() {
    let mut server = TestServer::new(config(vec![cluster("c0", REGIONS[0])]), ZONE_FILE).synced();
    let geo_map = |server: &TestServer| GeoMap::new(&server.config, Vec::new(), Vec::new());
    let geo_map_publisher = server.publisher.geo_map_publisher();
    let retired = server.reader.with(|_| {
        let retired = geo_map_publisher.publish(geo_map(&server)).unwrap();
        assert!(!retired.is_unused());
        retired
    });
    assert!(retired.is_unused());

    let config = server.config.clone();
    let reader = server.reader.clone();
    let zones = [zonefile::parse(ZONE_FILE, &config.zones[0].name, "test.zone".as_ref()).unwrap()];
    let retired = reader.with(|_| {
        let retired = server.publisher.replace(config, &zones, |_| {}, |_| true);
        assert!(!retired.is_unused());
        retired
    });
    assert!(retired.is_unused());
}
