//! Random federations and a reference model of their answers, which shares no code with the answer table.

mod reference;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use proptest::prelude::*;
use signpost_core::model::{
    AnnotationOverrides, AvailabilityZone, ClusterAddress, ClusterBackend, ClusterId, Exposure, FederatedKey, Network,
    Pod, Port, Protocol, Region, View,
};
use signpost_core::settings::{self, AnswerMode, BalancerNameMode, ClusterConfig, Config, FamilyRule, IngressRanges};
use signpost_core::test_support::{ZONE_FILE, cluster, config, key, label, load_balancer};

pub use self::reference::{ExpectedName, backend_weight, expected_names, may_see, names_to_query};

pub const SERVICES: [(&str, &str); 4] = [("n0", "s0"), ("n0", "s1"), ("n1", "s0"), ("n2", "s2")];
pub const PORTS: [&str; 3] = ["", "client", "dns"];
pub const HOSTS: [&str; 3] = ["pod-a", "pod-b", "10-0-0-1"];
/// Default of `maxPods`.
const MAX_PODS: usize = 100;
/// Records of the zone file below services and namespaces, which half of the federations have.
pub const STATIC_RECORDS: &str = "x.s0.n0 TXT below\ny.z.n9 TXT deep\n";
/// Names that exist because of [`STATIC_RECORDS`].
const STATIC_NAMES: [&str; 6] = ["x.s0.n0", "s0.n0", "n0", "y.z.n9", "z.n9", "n9"];

/// Clusters, services and settings of a federation.
#[derive(Debug, Clone)]
pub struct RandomFederation {
    pub clusters: Vec<ClusterConfig>,
    pub services: BTreeMap<FederatedKey, Vec<ClusterBackend>>,
    pub families: FamilyRule,
    pub max_answers: u8,
    /// Answer mode of the external view and the internal views.
    pub mode: AnswerMode,
    /// True if the zone file contains [`STATIC_RECORDS`].
    pub statics: bool,
    /// Configuration of individual services.
    pub service_configs: BTreeMap<FederatedKey, settings::ServiceConfig>,
}

impl RandomFederation {
    pub fn config(&self) -> Config {
        let mut config = config(self.clusters.clone());
        config.zones[0].families = self.families;
        config.zones[0].max_answers = self.max_answers;
        config.zones[0].external_mode = self.mode;
        config.zones[0].internal_mode = self.mode;
        config.zones[0].services = self.service_configs.clone().into_iter().collect();
        config
    }

    pub fn zone_file(&self) -> String {
        format!("{ZONE_FILE}{}", if self.statics { STATIC_RECORDS } else { "" })
    }

    /// Returns the number of addresses in an answer. `best` is the number of addresses in the best band, and
    /// `pods` tells whether they belong to pods.
    fn limit(&self, service_config: Option<&settings::ServiceConfig>, view: View, best: usize, pods: bool) -> usize {
        let max_answers = service_config.map_or(self.max_answers, |service_config| service_config.max_answers);
        let mode = match (service_config, view) {
            (None, _) => self.mode,
            (Some(service_config), View::External) => service_config.external_mode,
            (Some(service_config), View::Internal(_)) => service_config.internal_mode,
        };
        let max = if pods { MAX_PODS } else { usize::from(max_answers) };
        match mode {
            AnswerMode::Ordered => max,
            AnswerMode::Nearest { spare } => (best + usize::from(spare)).min(max),
            AnswerMode::Single => {
                if pods {
                    best.min(max)
                } else {
                    1
                }
            }
        }
    }

    pub fn views(&self) -> Vec<View> {
        let internal = (0..self.clusters.len()).map(|i| View::Internal(ClusterId(i as u16)));
        std::iter::once(View::External).chain(internal).collect()
    }
}

pub fn federations() -> impl Strategy<Value = RandomFederation> {
    (2usize..=5).prop_flat_map(|n| {
        let clusters: Vec<_> = (0..n).map(clusters).collect();
        let services = prop::collection::btree_map(0..SERVICES.len(), any::<()>(), 1..=SERVICES.len()).prop_flat_map(
            move |keys| keys.into_keys().map(|s| backends(s, n).prop_map(move |list| (s, list))).collect::<Vec<_>>(),
        );
        let families = prop_oneof![3 => Just(FamilyRule::Common), 1 => Just(FamilyRule::Any)];
        let max_answers = prop_oneof![Just(8u8), Just(2), Just(1)];
        let service_configs = prop::collection::vec(prop::option::weighted(0.3, service_config()), SERVICES.len());
        (clusters, services, families, max_answers, modes(), any::<bool>(), service_configs).prop_map(
            |(clusters, services, families, max_answers, mode, statics, service_configs)| RandomFederation {
                clusters,
                services: services.into_iter().map(|(s, list)| (service_key(s), list)).collect(),
                families,
                max_answers,
                mode,
                statics,
                service_configs: (0..)
                    .zip(service_configs)
                    .filter_map(|(s, service_config)| Some((service_key(s), service_config?)))
                    .collect(),
            },
        )
    })
}

fn service_config() -> impl Strategy<Value = settings::ServiceConfig> {
    let ttl = prop::option::of(prop_oneof![Just(7), Just(30), Just(90)]);
    let addresses = prop::collection::vec(0u8..3, 0..3);
    (ttl, 1u8..5, modes(), modes(), addresses).prop_map(
        |(ttl, max_answers, external_mode, internal_mode, addresses)| {
            // No other address is in these ranges. The last address is IPv6.
            let address = |n: u8| match n {
                2 => IpAddr::from([0x2600, 98, 0, 0, 0, 0, 0, 1]),
                n => IpAddr::from([104, 98, 0, n]),
            };
            let mut addresses: Vec<IpAddr> = addresses.into_iter().map(address).collect();
            addresses.sort();
            addresses.dedup();
            settings::ServiceConfig {
                ttl,
                max_answers,
                external_mode,
                internal_mode,
                load_balancer_names: BalancerNameMode::Addresses,
                order: None,
                clients: None,
                return_after: std::time::Duration::ZERO,
                addresses,
            }
        },
    )
}

fn overrides() -> impl Strategy<Value = AnnotationOverrides> {
    let weight = prop_oneof![4 => Just(None), 1 => Just(Some(0)), 1 => Just(Some(3)), 1 => Just(Some(100))];
    let ttl = prop_oneof![4 => Just(None), 1 => Just(Some(5)), 1 => Just(Some(60))];
    (weight, ttl).prop_map(|(weight, ttl)| AnnotationOverrides { weight, ttl, ..AnnotationOverrides::default() })
}

fn modes() -> impl Strategy<Value = AnswerMode> {
    prop_oneof![3 => Just(AnswerMode::Ordered), 2 => (0u8..4).prop_map(|spare| AnswerMode::Nearest { spare }), 1 => Just(AnswerMode::Single)]
}

/// Returns federations of up to 20 clusters whose backends are load balancers with one address, which the
/// fast path can answer. Some federations have one backend that differs.
pub fn plain_federations() -> impl Strategy<Value = RandomFederation> {
    prop_oneof![2usize..=5, 15usize..=20].prop_flat_map(|n| {
        let clusters: Vec<_> = (0..n).map(clusters).collect();
        let odd = prop::option::weighted(0.3, (0..SERVICES.len(), 0..n, any::<bool>()));
        let absent = prop::collection::vec(prop::collection::vec(prop::bool::weighted(0.2), n), SERVICES.len());
        (clusters, odd, absent, prop_oneof![Just(8u8), Just(2), Just(255)], modes(), any::<bool>()).prop_map(
            |(clusters, odd, absent, max_answers, mode, statics)| {
                let backend = |s: usize, c: usize| {
                    let mut backend =
                        load_balancer(c as u16, &format!("10.{}.{s}.1", 100 + c), &[&format!("104.1.{s}.{c}")]);
                    match odd {
                        Some((service, cluster, true)) if (s, c) == (service, cluster) => backend.ready = false,
                        Some((service, cluster, false)) if (s, c) == (service, cluster) => {
                            backend.ingress.push(IpAddr::from([104, 2, s as u8, c as u8]));
                        }
                        _ => {}
                    }
                    backend
                };
                let backends =
                    |s: usize| (0..absent[s].len()).filter(|&c| !absent[s][c]).map(|c| backend(s, c)).collect();
                let services = (0..SERVICES.len()).map(|s| (service_key(s), backends(s)));
                let services =
                    services.filter(|(_, backends): &(_, Vec<ClusterBackend>)| !backends.is_empty()).collect();
                let families = FamilyRule::Common;
                RandomFederation {
                    clusters,
                    services,
                    families,
                    max_answers,
                    mode,
                    statics,
                    service_configs: BTreeMap::new(),
                }
            },
        )
    })
}

pub fn service_key(s: usize) -> FederatedKey {
    let (namespace, name) = SERVICES[s];
    key(namespace, name)
}

fn clusters(i: usize) -> impl Strategy<Value = ClusterConfig> {
    let maybe = || prop::option::of(0u8..2);
    let weight = prop_oneof![4 => Just(100), 1 => Just(0), 1 => Just(7)];
    // Audience of a range: 0: no clients, 1: clients inside clusters, 2: all clients.
    let audience = || 0u8..3;
    let global = prop_oneof![3 => Just(None), 1 => Just(Some(vec![])), 1 => Just(Some(vec![104, 2600]))];
    let parts = (maybe(), 0u8..4, maybe(), audience(), audience(), global, weight);
    parts.prop_map(move |(region, azs, network, own, shared, global, weight)| {
        let mut cluster = cluster(&format!("c{i}"), "");
        cluster.region = region.map(|r| Region(format!("r{r}").into()));
        let az = |bit: u8| (azs >> bit & 1 == 1).then(|| AvailabilityZone(format!("az{bit}").into()));
        cluster.availability_zones = (0..2).filter_map(az).collect();
        cluster.weight = weight;
        cluster.network = network.map(|n| Network(format!("net{n}").into()));
        let cidrs = [(own, format!("192.168.{i}.0/24")), (shared, "192.168.99.0/24".to_owned())];
        let ranges_for = |wanted: u8| {
            let cidrs = cidrs.iter().filter(move |(audience, _)| *audience == wanted);
            cidrs.map(|(_, cidr)| cidr.parse().expect("a CIDR")).collect()
        };
        let global: Option<Vec<u16>> = global;
        let global = global.map(|list| {
            let own = |kind| if kind == 104 { format!("104.{i}.0.0/16") } else { format!("2600:{i:x}::/32") };
            list.into_iter().map(|kind| own(kind).parse().expect("a CIDR")).collect()
        });
        cluster.ingress =
            IngressRanges { inside_clusters: ranges_for(1), everywhere: ranges_for(2), allowed_public: global };
        cluster
    })
}

/// Returns the backends of service `s`: at most one in each of `n` clusters.
pub fn backends(s: usize, n: usize) -> impl Strategy<Value = Vec<ClusterBackend>> {
    let list: Vec<_> = (0..n).map(|c| prop::option::weighted(0.7, backend(s, c))).collect();
    list.prop_map(|list| list.into_iter().flatten().collect())
}

fn ports() -> impl Strategy<Value = Vec<Port>> {
    prop::collection::btree_map((0..PORTS.len(), 0u8..3), 1u16..5, 0..4).prop_map(|ports| {
        let port = |((name, protocol), number): ((usize, u8), u16)| Port {
            name: (!PORTS[name].is_empty()).then(|| label(PORTS[name])),
            protocol: [Protocol::Tcp, Protocol::Udp, Protocol::Sctp][usize::from(protocol)],
            number: number.try_into().expect("not 0"),
        };
        ports.into_iter().map(port).collect()
    })
}

/// Returns a backend of service `s` in cluster `c`. The second number of nearly every address is derived from
/// the cluster.
fn backend(s: usize, c: usize) -> impl Strategy<Value = ClusterBackend> {
    let pods = prop::collection::vec((0..HOSTS.len(), 1u8..4, ports()), 0..4);
    let ingress = prop::collection::vec(0u8..8, 0..4);
    let unready_ports = prop_oneof![3 => Just(0u8), 1 => any::<u8>()];
    (0u8..4, any::<bool>(), 1u8..4, ingress, any::<bool>(), pods, (ports(), unready_ports), overrides()).prop_map(
        move |(kind, load_balancer, families, ingress, ready, pods, (ports, unready_ports), overrides)| {
            let s8 = s as u8;
            let c8 = c as u8;
            let both = |families: u8, v4: Ipv4Addr, v6: Ipv6Addr| -> Vec<IpAddr> {
                let v4 = (families & 1 == 1).then_some(IpAddr::V4(v4));
                v4.into_iter().chain((families & 2 == 2).then_some(IpAddr::V6(v6))).collect()
            };
            let v6 = |head: u16, i: u8| Ipv6Addr::new(head, c as u16, 0, 0, 0, 0, s as u16, u16::from(i));
            let ingress = ingress.into_iter().enumerate().map(|(i, kind)| {
                let i = i as u8;
                match kind {
                    0 | 1 => Ipv4Addr::new(104, c8, s8, i).into(),
                    2 => v6(0x2600, i).into(),
                    // The cluster's own range, the range of several clusters, and another cluster's range.
                    3 => Ipv4Addr::new(192, 168, c8, s8 * 8 + i).into(),
                    4 => Ipv4Addr::new(192, 168, 99, s8).into(),
                    5 => Ipv4Addr::new(192, 168, (c8 + 1) % 5, 200).into(),
                    // A public address that several clusters have.
                    6 => Ipv4Addr::new(104, 99, s8, i % 2).into(),
                    _ => v6(0xfd30, i).into(),
                }
            });
            let headless = kind == 0;
            let mut pods: Vec<Pod> = pods
                .into_iter()
                .enumerate()
                .map(|(i, (host, families, ports))| Pod {
                    hostname: label(HOSTS[host]),
                    addresses: both(families, Ipv4Addr::new(10, 200 + c8, s8, i as u8), v6(0xfd20, i as u8)),
                    ports: ports.into(),
                })
                .collect();
            pods.sort_by(|a, b| (&a.hostname, &a.addresses).cmp(&(&b.hostname, &b.addresses)));
            ClusterBackend {
                exposure: if load_balancer { Exposure::LoadBalancer } else { Exposure::ClusterOnly },
                cluster_address: match headless {
                    true => ClusterAddress::Headless,
                    false => ClusterAddress::Virtual(both(families, Ipv4Addr::new(10, 100 + c8, s8, 1), v6(0xfd10, 1))),
                },
                ingress: if load_balancer { ingress.collect() } else { vec![] },
                unready_ports: match headless {
                    true => vec![],
                    false => {
                        (0..).zip(&ports).filter(|(n, _)| unready_ports >> n & 1 == 1).map(|(_, p)| p.clone()).collect()
                    }
                },
                ports,
                ready,
                pods: if headless { pods } else { vec![] },
                overrides,
                // Sticky answers have a fixed order, but the same addresses and bands.
                sticky: s == 1,
                ..ClusterBackend::empty(ClusterId(c as u16))
            }
        },
    )
}
