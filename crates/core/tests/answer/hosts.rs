//! Host names on the fast path. [`TestServer`] compares each answer with that of the full path.

use std::net::IpAddr;

use hickory_proto::op::{Message, ResponseCode};
use proptest::prelude::*;
use signpost_core::answer::Transport;
use signpost_core::dns::names::Name;
use signpost_core::dns::wire::rtype;
use signpost_core::load::{LoadMoves, LoadShares};
use signpost_core::location::GeoLocation;
use signpost_core::model::{
    Alpn, ClusterAddress, ClusterBackend, ClusterId, FederatedKey, FederatedService, Health, HostName, HostOrigin,
    Region, ServiceBinding, View,
};
use signpost_core::settings::{AnswerMode, Schema, ZoneConfig};
use signpost_core::table::{GeoMap, RuntimeOverrides, ServiceEntry};
use signpost_core::test_support::test_query::{TestQuery, format_record};
use signpost_core::test_support::{TestServer, ZONE, ZONE_FILE, cluster, config, key, load_balancer, zone};

/// One more than a compact entry can have.
const CLUSTERS: usize = 9;
const REGIONS: [&str; 3] = ["us-east-1", "eu-west-1", "ap-northeast-1"];
const STATIC_RECORDS: &str = "\
@ MX 10 mail
@ CAA 0 issue \"ca.example.net\"
mail A 192.0.2.25
shop TXT beside
text.apps TXT hides
alias CNAME shop
bound HTTPS 1 . alpn=h3
sub NS ns.example.net.
old DNAME example.net.
*.static A 192.0.2.80
";
/// Host names before the zone's name that the zone file leaves to the clusters.
const FREE_HOSTS: [&str; 9] = [
    "own.apps.",
    "x.empty.apps.",
    "",
    "shop.",
    "api.shop.",
    "v2.api.shop.",
    "a.b.c.d.e.f.g.h.i.",
    "*.apps.",
    "x.static.",
];
/// Host names that the zone file overrides or occludes, or that are in another zone.
const HIDDEN_HOSTS: [&str; 10] =
    ["ns1.", "ns2.", "alias.", "bound.", "sub.", "x.sub.", "old.", "x.old.", "*.static.", "cart.ns.inner."];
/// Names that no cluster has as a host name.
const OTHER_NAMES: [&str; 16] = [
    "x.apps.",
    "y.x.apps.",
    "z.y.x.apps.",
    "x.own.apps.",
    "empty.apps.",
    "y.empty.apps.",
    "text.apps.",
    "x.text.apps.",
    "_8443._https.apps.",
    "apps.",
    "missing.",
    "y.static.",
    "_443._https.api.shop.",
    "_acme-challenge.shop.",
    "inner.",
    "ns.inner.",
];

/// State of one cluster, which is the same for all host names.
#[derive(Debug, Clone)]
struct TestCluster {
    region: usize,
    /// Number of addresses that the gateway has beyond the first, for IPv4 and for IPv6.
    more_addresses: [u8; 2],
    ready: bool,
    load: LoadShares,
    cluster_load: LoadShares,
    unresponsive: bool,
    drained: bool,
    mass_unready: bool,
}

/// Difference between the first cluster and the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Oddity {
    Weight,
    OnlyIpv4,
    NoAddress,
    NoBinding,
    ClusterIp,
    Health(Health),
    /// All addresses are down.
    Dead,
    Drained,
    BelowMinimum,
}

#[derive(Debug, Clone)]
struct Scenario {
    clusters: Vec<TestCluster>,
    /// True for IPv4 and for IPv6 if the gateways have this family.
    families: [bool; 2],
    /// False if the host names belong to annotated Services.
    has_gateways: bool,
    /// Port and HTTP versions of each listener with TLS.
    listeners: Vec<(u16, u8)>,
    weight: u16,
    oddity: Option<Oddity>,
    mode: AnswerMode,
    max_answers: u8,
    /// True if a zone with services is nested in the zone with the host names.
    has_inner_zone: bool,
    is_synced: bool,
}

fn scenarios() -> impl Strategy<Value = Scenario> {
    let load = |probability| {
        let passing = (0.0..1.0).prop_map(|share| LoadShares::passing(share, false));
        let taking = (0.0..1.0).prop_map(|share| LoadShares::taking(share, false));
        prop::option::weighted(probability, prop_oneof![passing, taking]).prop_map(Option::unwrap_or_default)
    };
    let more = || prop_oneof![12 => Just(0_u8), 4 => 1_u8..3, 1 => 7_u8..12];
    let state = (prop::bool::weighted(0.8), load(0.2), load(0.1), [0.1, 0.15, 0.05].map(prop::bool::weighted));
    let cluster = (0..REGIONS.len(), [more(), more()], state).prop_map(|(region, more_addresses, state)| {
        let (ready, load, cluster_load, [unresponsive, drained, mass_unready]) = state;
        TestCluster { region, more_addresses, ready, load, cluster_load, unresponsive, drained, mass_unready }
    });
    let clusters = prop_oneof![1..=3_usize, 1..=CLUSTERS].prop_flat_map(move |n| vec![cluster.clone(); n]);
    let families = prop::sample::select(vec![[true, true], [true, true], [true, false], [false, true]]);
    let listeners = prop::collection::vec((prop::sample::select(vec![443, 443, 8443]), 1_u8..8), 0..3);
    let mut oddities = vec![Oddity::Weight, Oddity::OnlyIpv4, Oddity::NoAddress, Oddity::NoBinding, Oddity::ClusterIp];
    oddities.extend([Health::Suspect, Health::Down].map(Oddity::Health));
    oddities.extend([Oddity::Dead, Oddity::Dead, Oddity::Drained, Oddity::BelowMinimum]);
    let oddity = prop::option::weighted(0.5, prop::sample::select(oddities));
    let nearest = (0_u8..3).prop_map(|spare| AnswerMode::Nearest { spare });
    let limits =
        (prop_oneof![Just(AnswerMode::Ordered), nearest, Just(AnswerMode::Single)], prop_oneof![1_u8..9, Just(255)]);
    let flags = (prop::bool::weighted(0.85), any::<bool>(), prop::bool::weighted(0.9));
    (clusters, families, listeners, prop::sample::select(vec![100, 100, 1, 0]), oddity, limits, flags).prop_map(
        |(
            clusters,
            families,
            listeners,
            weight,
            oddity,
            (mode, max_answers),
            (has_gateways, has_inner_zone, is_synced),
        )| {
            Scenario {
                clusters,
                families,
                has_gateways,
                listeners,
                weight,
                oddity,
                mode,
                max_answers,
                has_inner_zone,
                is_synced,
            }
        },
    )
}

impl Scenario {
    fn moves(&self) -> LoadMoves {
        LoadMoves::new((0..).map(ClusterId).zip(self.clusters.iter().map(|cluster| cluster.load)).collect())
    }

    fn backend(&self, number: u8) -> ClusterBackend {
        let TestCluster { more_addresses: [more_ipv4, more_ipv6], ready, .. } = self.clusters[usize::from(number)];
        let is_odd = |oddity| number == 0 && self.oddity == Some(oddity);
        let ipv4 = (0..=more_ipv4).map(|n| IpAddr::from([104, 1, number, n])).filter(|_| self.families[0]);
        let ipv6 = (0..=more_ipv6).map(|n| IpAddr::from([0x2600, 0, 0, 0, 0, 0, number.into(), n.into()]));
        let ipv6 = ipv6.filter(|_| self.families[1] && !is_odd(Oddity::OnlyIpv4));
        let mut backend = load_balancer(number.into(), "10.0.0.1", &[]);
        backend.ingress = ipv4.chain(ipv6).filter(|_| !is_odd(Oddity::NoAddress)).collect();
        backend.ready = ready;
        backend.overrides.weight = Some(if is_odd(Oddity::Weight) { 7 } else { self.weight });
        backend.overrides.weight = is_odd(Oddity::Drained).then_some(0).or(backend.overrides.weight);
        backend.is_below_minimum = is_odd(Oddity::BelowMinimum);
        let binding = |&(port, alpn): &(u16, u8)| ServiceBinding::https(port.try_into().unwrap(), Alpn(alpn));
        backend.bindings = self.listeners.iter().filter(|_| !is_odd(Oddity::NoBinding)).map(binding).collect();
        ServiceBinding::normalize(&mut backend.bindings);
        if self.has_gateways && !is_odd(Oddity::ClusterIp) {
            backend.cluster_address = ClusterAddress::Virtual(Vec::new());
            backend.origin = Some(Box::new(HostOrigin { is_behind_gateway: true, ..HostOrigin::default() }));
        }
        backend
    }

    /// Starts a server whose host names have a TTL of 30 seconds. If `zone_ttl` is higher, the names have their own
    /// settings and therefore the general layout.
    fn server(&self, zone_ttl: u32) -> TestServer {
        let clusters = self.clusters.iter().enumerate().map(|(n, c)| cluster(&format!("c{n}"), REGIONS[c.region]));
        let mut config = config(clusters.collect());
        config.zones[0] = ZoneConfig {
            schema: Schema::Hosts,
            ttl: zone_ttl,
            external_mode: self.mode,
            internal_mode: self.mode,
            max_answers: self.max_answers,
            https_records: true,
            acme_challenges: Name::parse("acme.example.net").ok(),
            ..zone(ZONE)
        };
        config.zones.extend(self.has_inner_zone.then(|| zone(&format!("inner.{ZONE}"))));
        let server = TestServer::new(config, &format!("{ZONE_FILE}{STATIC_RECORDS}"));
        let mut server = if self.is_synced { server.synced() } else { server };
        let place = |(n, region): (usize, &str)| {
            let location = GeoLocation { region: Some(Region(region.into())), ..GeoLocation::default() };
            (format!("198.51.{n}.0/24").parse().unwrap(), location)
        };
        let places = REGIONS.into_iter().enumerate().map(place).collect();
        server.publisher.set_geo_map(GeoMap::new(&server.config, places, Vec::new()));
        server.publish(key("ns", "cart"), vec![load_balancer(0, "10.0.0.2", &["104.2.0.1"])]);
        let health = |backend: &ClusterBackend, address| match self.oddity {
            Some(Oddity::Health(health)) if backend.cluster.0 == 0 && address == backend.ingress[0] => health,
            Some(Oddity::Dead) if backend.cluster.0 == 0 => Health::Down,
            _ => Health::Up,
        };
        let moves = self.moves();
        let mut backends: Vec<_> = (0..self.clusters.len() as u8).map(|n| self.backend(n)).collect();
        backends.iter_mut().for_each(|backend| backend.overrides.ttl = Some(30));
        for host in FREE_HOSTS.iter().chain(&HIDDEN_HOSTS) {
            let service = FederatedService::new(host_key(host), backends.clone());
            let overrides = RuntimeOverrides {
                moves: &moves,
                probes: &|backend, address| health(backend, address).into(),
                ..RuntimeOverrides::NONE
            };
            server.publisher.publish_with(&service.key, Some(&service), &overrides);
        }
        // This name also gets its state by a change of the existing entry.
        server.publisher.set_ready(&host_key("shop."), ClusterId(0), !self.clusters[0].ready);
        let cluster_loads = self.clusters.iter().map(|cluster| cluster.cluster_load);
        server.publisher.set_cluster_moves(&LoadMoves::new((0..).map(ClusterId).zip(cluster_loads).collect()));
        for (id, cluster) in (0..).map(ClusterId).zip(&self.clusters) {
            server.publisher.set_unresponsive(id, cluster.unresponsive);
            server.publisher.set_drained(id, cluster.drained, false);
            server.publisher.set_mass_unready(id, cluster.mass_unready);
        }
        server
    }
}

fn host_key(host: &str) -> FederatedKey {
    FederatedKey::Host(HostName::parse(&format!("{host}{ZONE}")).unwrap())
}

/// Returns a query and the view of its client. `bits` selects the view, the letter case and the EDNS options.
fn query(host: &str, qtype: u16, bits: u64) -> (View, Vec<u8>) {
    let query = TestQuery::new(&format!("{host}{ZONE}"), qtype).mixed_case(bits >> 8);
    let subnet = [0, 1, 24, 0, 198, 51, bits as u8 >> 2 & 3];
    let query = match bits & 3 {
        0 => query,
        1 => query.edns(512).option(8, &subnet).option(10, &[7; 8]),
        _ => query.edns(1232).option(8, &subnet),
    };
    (if bits >> 4 & 3 == 0 { View::Internal(ClusterId(0)) } else { View::External }, query.to_vec())
}

/// Reports whether the table has uniform gateways for a host name. Only the fast path benefits from this layout.
fn has_uniform_gateways(server: &TestServer, host: &str) -> bool {
    let name = Name::parse(&format!("{host}{ZONE}")).unwrap();
    let (labels, apex) = name.as_wire().split_at(host.len());
    server.reader.with(|table| {
        let ((_, zone), _) = table.find_apex(apex, false).unwrap();
        table.service(table.hash_name(zone, labels), zone, labels).is_some_and(ServiceEntry::has_uniform_gateways)
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::cases(256)))]

    /// A second server has the same host names in the general layout, so that errors of the compact layout do not affect
    /// both sides of the comparison.
    #[test]
    fn host_names_have_the_same_answers_on_both_paths_and_in_both_layouts(scenario in scenarios(), seed: u64) {
        let mut servers = [30, 60].map(|zone_ttl| scenario.server(zone_ttl));
        let has_failed_over = matches!(scenario.oddity, Some(Oddity::Dead | Oddity::Drained | Oddity::BelowMinimum))
            && scenario.weight > 0
            && scenario.clusters[1..].iter().any(|cluster| cluster.ready);
        let is_usual = scenario.oddity.is_none() || has_failed_over;
        let has_moves = scenario.moves() != LoadMoves::default();
        let is_uniform = scenario.has_gateways && is_usual && !has_moves && scenario.clusters.len() < CLUSTERS;
        for host in FREE_HOSTS {
            prop_assert!(has_uniform_gateways(&servers[0], host) || !is_uniform, "{host}");
            prop_assert!(!has_uniform_gateways(&servers[1], host), "{host}");
        }
        let mut random = signpost_core::random::Random::new(seed);
        for host in FREE_HOSTS.iter().chain(&HIDDEN_HOSTS).chain(&OTHER_NAMES) {
            for qtype in [rtype::A, rtype::AAAA, rtype::HTTPS, rtype::TXT, rtype::SRV, rtype::DS, rtype::ANY] {
                let (view, query) = query(host, qtype, random.draw());
                let [compact, general] = servers.each_mut().map(|server| {
                    let (answer, outcome) = server.exchange(view, Transport::Udp, &query).unwrap();
                    let records = Message::from_vec(&answer).unwrap().answers;
                    // The SOA record and the aliases for ACME depend on the zone's TTL.
                    let records = records.iter().filter(|r| !matches!(r.record_type().into(), rtype::SOA | rtype::CNAME));
                    (outcome, records.map(format_record).collect::<Vec<_>>())
                });
                prop_assert_eq!(compact, general, "{} {}", host, qtype);
            }
        }
    }
}

/// The zone above answers DS queries for an apex. There, the apex can have the name of a service.
#[test]
fn a_ds_query_for_the_apex_finds_a_service_in_the_zone_above() {
    let mut config = config(vec![cluster("c0", "r")]);
    config.zones.push(ZoneConfig { schema: Schema::Hosts, ..zone(&format!("cart.ns.{ZONE}")) });
    let mut server = TestServer::new(config, ZONE_FILE).synced();
    server.publish(key("ns", "cart"), vec![load_balancer(0, "10.0.0.2", &["104.2.0.1"])]);
    let answer = TestQuery::new(&format!("cart.ns.{ZONE}"), rtype::DS).send(&mut server, View::External);
    assert_eq!(answer.metadata.response_code, ResponseCode::NoError, "the name exists");
    assert!(answer.answers.is_empty(), "{answer}");
    assert_eq!(answer.authorities[0].name.to_string().trim_end_matches('.'), ZONE, "the SOA is from the zone above");
}
