//! Random federations and a reference model of their answers, which shares no code with the answer table.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use proptest::prelude::*;
use signpost_core::location::is_special_purpose;
use signpost_core::model::{
    AnnotationOverrides, AvailabilityZone, ClusterAddress, ClusterBackend, ClusterId, Exposure, Network, Pod, Port,
    Protocol, Region, ServiceKey, View,
};
use signpost_core::settings::{self, AnswerMode, ClusterConfig, Config, FamilyRule, HostnameMode, IngressRanges};
use signpost_core::test_support::{ZONE, ZONE_FILE, cluster, config, key, label, load_balancer};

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
    pub services: BTreeMap<ServiceKey, Vec<ClusterBackend>>,
    pub families: FamilyRule,
    pub max_answers: u8,
    /// Answer mode of the external view and the internal views.
    pub mode: AnswerMode,
    /// True if the zone file contains [`STATIC_RECORDS`].
    pub statics: bool,
    /// Configuration of individual services.
    pub service_configs: BTreeMap<ServiceKey, settings::ServiceConfig>,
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
                hostnames: HostnameMode::Addresses,
                addresses,
            }
        },
    )
}

fn overrides() -> impl Strategy<Value = AnnotationOverrides> {
    let weight = prop_oneof![4 => Just(None), 1 => Just(Some(0)), 1 => Just(Some(3)), 1 => Just(Some(100))];
    let ttl = prop_oneof![4 => Just(None), 1 => Just(Some(5)), 1 => Just(Some(60))];
    (weight, ttl).prop_map(|(weight, ttl)| AnnotationOverrides { weight, ttl, load: None })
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

pub fn service_key(s: usize) -> ServiceKey {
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
        cluster.ingress = IngressRanges { inside_clusters: ranges_for(1), everywhere: ranges_for(2), global };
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
            let (s8, c8) = (s as u8, c as u8);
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

/// Reports whether an answer for `view` may contain this address, judging by its origin.
pub fn may_see(view: View, address: IpAddr, clusters: &[ClusterConfig]) -> bool {
    let inside = |c: usize| view == View::Internal(ClusterId(c as u16));
    let network = |c: usize| match view {
        View::External => false,
        View::Internal(own) => {
            inside(c) || clusters[c].network.is_some() && clusters[own.index()].network == clusters[c].network
        }
    };
    match address {
        IpAddr::V4(a) => match a.octets() {
            // Addresses that the configuration declares for a service.
            [104, 98, ..] => true,
            [10, c, ..] if c >= 200 => network(usize::from(c) - 200),
            [10, c, ..] => inside(usize::from(c) - 100),
            _ => clusters.iter().any(|cluster| may_publish(cluster, view, address)),
        },
        IpAddr::V6(a) => match a.segments() {
            [0x2600, 98, ..] => true,
            [0xfd10, c, ..] => inside(usize::from(c)),
            [0xfd20, c, ..] => network(usize::from(c)),
            _ => clusters.iter().any(|cluster| may_publish(cluster, view, address)),
        },
    }
}

/// Reports whether the cluster may publish a load balancer address to `view`. The cluster's ranges do not
/// overlap.
fn may_publish(cluster: &ClusterConfig, view: View, address: IpAddr) -> bool {
    let is_in = |ranges: &[IpNet]| ranges.iter().any(|range| range.contains(&address));
    let IngressRanges { everywhere, inside_clusters, global } = &cluster.ingress;
    match is_special_purpose(address) {
        true => is_in(everywhere) || view != View::External && is_in(inside_clusters),
        false => global.as_ref().is_none_or(|ranges| is_in(ranges)),
    }
}

/// Backend of a cluster as one view sees it.
struct VisibleBackend<'a> {
    cluster: &'a str,
    tier: u8,
    ready: bool,
    weight: u16,
    addresses: Vec<IpAddr>,
    ports: Vec<&'a Port>,
    pods: &'a [Pod],
}

/// Expected records of one name.
#[derive(Debug, Default, Clone)]
pub struct ExpectedName {
    /// Band of each record by type and data.
    pub sets: BTreeMap<u16, BTreeMap<String, usize>>,
    /// Number of records in an answer by type.
    pub limits: BTreeMap<u16, usize>,
    /// True if a negative answer has the short TTL of NXDOMAIN, because a record is expected soon.
    pub pending: bool,
    /// TTL of the records; 0: any.
    pub ttl: u32,
}

/// Returns all names that exist for a view, relative to the zone, with their records.
pub fn expected_names(federation: &RandomFederation, view: View) -> BTreeMap<String, ExpectedName> {
    let mut names = BTreeMap::new();
    for (key, backends) in &federation.services {
        let service_config = federation.service_configs.get(key);
        let configured_addresses = service_config.map_or(&[][..], |service_config| &service_config.addresses);
        let visible_backend = |backend| {
            let visible = visible_backend(backend, configured_addresses, view, &federation.clusters)?;
            Some(VisibleBackend { ports: published_ports(backend, backends, &federation.clusters), ..visible })
        };
        let visible: Vec<VisibleBackend<'_>> = backends.iter().filter_map(visible_backend).collect();
        if !visible.is_empty() {
            names.entry(key.namespace.to_string()).or_default();
            let annotated_ttl = backends.iter().filter_map(|backend| backend.overrides.ttl).min();
            // The zone's TTL is 30 s, and an annotation can only lower it.
            let zone_ttl = annotated_ttl.map_or(30, |annotated: u32| annotated.min(30));
            let ttl = service_config.and_then(|service_config| service_config.ttl).unwrap_or(zone_ttl);
            let limit = |best, pods| federation.limit(service_config, view, best, pods);
            let name = format!("{}.{}", key.name, key.namespace);
            add_service(&mut names, &name, &visible, federation.families, ttl, &limit);
        }
    }
    if federation.statics {
        for name in STATIC_NAMES {
            names.entry(name.to_owned()).or_default();
        }
        for (name, text) in [("x.s0.n0", "below"), ("y.z.n9", "deep")] {
            let set = BTreeMap::from([(text.to_owned(), 0)]);
            names
                .insert(name.to_owned(), ExpectedName { sets: BTreeMap::from([(16, set)]), ..ExpectedName::default() });
        }
    }
    names
}

fn visible_backend<'a>(
    backend: &'a ClusterBackend,
    configured_addresses: &[IpAddr],
    view: View,
    clusters: &'a [ClusterConfig],
) -> Option<VisibleBackend<'a>> {
    let there = &clusters[backend.cluster.index()];
    let (own, tier, network) = match view {
        View::External => (false, 3, false),
        View::Internal(id) => {
            let here = &clusters[id.index()];
            let azs: BTreeSet<_> = here.availability_zones.iter().collect();
            let tier = match () {
                () if id == backend.cluster => 0,
                () if here.region.is_none() || here.region != there.region => 3,
                () if there.availability_zones.iter().any(|az| azs.contains(az)) => 1,
                () => 2,
            };
            (id == backend.cluster, tier, here.network.is_some() && here.network == there.network)
        }
    };
    let headless = backend.cluster_address == ClusterAddress::Headless;
    let pods = if headless && (own || network) { &backend.pods[..] } else { &[] };
    let mut addresses: Vec<IpAddr> = match &backend.cluster_address {
        ClusterAddress::Virtual(addresses) if own => addresses.clone(),
        ClusterAddress::Headless if own || network => pods.iter().flat_map(|pod| pod.addresses.clone()).collect(),
        _ if !configured_addresses.is_empty() => configured_addresses.to_vec(),
        _ if backend.exposure == Exposure::ClusterOnly => return None,
        _ => backend.ingress.iter().copied().filter(|address| may_publish(there, view, *address)).collect(),
    };
    addresses.sort();
    addresses.dedup();
    let (ready, ports) = (backend.ready || !pods.is_empty(), Vec::new());
    let weight = backend_weight(backend, there);
    Some(VisibleBackend { cluster: there.name.as_str(), tier, ready, weight, addresses, ports, pods })
}

/// Returns the weight of a backend: the annotated percentage of the cluster's weight, rounded up.
pub fn backend_weight(backend: &ClusterBackend, cluster: &ClusterConfig) -> u16 {
    match backend.overrides.weight {
        Some(percentage) => (f64::from(cluster.weight) * f64::from(percentage) / 100.0).ceil() as u16,
        None => cluster.weight,
    }
}

/// Returns the ports of a backend without those that have no ready endpoint. Such a port stays if no other cluster
/// that all clients of this one see has a ready endpoint for it.
fn published_ports<'a>(
    backend: &'a ClusterBackend,
    backends: &[ClusterBackend],
    clusters: &[ClusterConfig],
) -> Vec<&'a Port> {
    let is_seen = |backend: &ClusterBackend, view| {
        let cluster = &clusters[backend.cluster.index()];
        backend.ingress.iter().any(|address| may_publish(cluster, view, *address))
    };
    // Any cluster that is not configured can stand for the clients inside other clusters.
    let inside = View::Internal(ClusterId(u16::MAX));
    let is_external =
        backend.exposure == Exposure::LoadBalancer && (is_seen(backend, View::External) || !is_seen(backend, inside));
    let view = if is_external { View::External } else { inside };
    let has = |ports: &[Port], port: &Port| ports.iter().any(|p| p.name == port.name && p.protocol == port.protocol);
    let is_ready = |port: &Port| {
        backends.iter().any(|other| {
            let is_ready = has(&other.ports, port) && !has(&other.unready_ports, port);
            is_ready && other.cluster_address != ClusterAddress::Headless && is_seen(other, view)
        })
    };
    backend.ports.iter().filter(|port| !(has(&backend.unready_ports, port) && is_ready(port))).collect()
}

/// Adds the names of one service.
fn add_service(
    names: &mut BTreeMap<String, ExpectedName>,
    name: &str,
    visible: &[VisibleBackend<'_>],
    families: FamilyRule,
    ttl: u32,
    limit: &dyn Fn(usize, bool) -> usize,
) {
    let has = |s: &VisibleBackend<'_>, v4: bool| s.addresses.iter().any(|a| a.is_ipv4() == v4);
    let with_address: Vec<&VisibleBackend<'_>> = visible.iter().filter(|s| !s.addresses.is_empty()).collect();
    let [ipv4, ipv6] = [true, false].map(|v4| with_address.iter().any(|s| has(s, v4)));
    let available = || with_address.iter().filter(|s| s.ready && s.weight > 0);
    let [only_ipv4, only_ipv6] = [true, false].map(|v4| available().any(|s| !has(s, !v4)));
    let answered = [ipv4, ipv6 && (families == FamilyRule::Any || !only_ipv4 || only_ipv6)];
    // Prefers ready backends, and then backends that are not drained. Each preference is skipped if no
    // preferred backend has the requested records.
    let chosen = |wanted: &dyn Fn(&VisibleBackend<'_>) -> bool| -> Vec<&VisibleBackend<'_>> {
        let mut list = with_address.clone();
        for is in [|s: &VisibleBackend<'_>| s.ready, |s: &VisibleBackend<'_>| s.weight > 0] {
            if list.iter().any(|s| is(s) && wanted(s)) {
                list.retain(|s| is(s));
            }
        }
        list
    };
    let mut service_name = ExpectedName::default();
    for (i, (v4, rtype)) in [(true, 1), (false, 28)].into_iter().enumerate() {
        let list = chosen(&|s| has(s, v4));
        let bands = bands(&list);
        if answered[i] {
            let set: &mut BTreeMap<String, usize> = service_name.sets.entry(rtype).or_default();
            for s in &list {
                for address in s.addresses.iter().filter(|a| a.is_ipv4() == v4) {
                    let band = set.entry(address.to_string()).or_insert(usize::MAX);
                    *band = bands[&s.tier].min(*band);
                }
            }
            let best = set.values().filter(|band| Some(*band) == set.values().min()).count();
            service_name.limits.insert(rtype, limit(best, list.iter().any(|s| !s.pods.is_empty())));
        }
    }
    let srv = |wanted: &dyn Fn(&Port) -> bool| -> BTreeMap<String, usize> {
        let list = chosen(&|s| port_list(s).iter().any(|p| wanted(p)));
        let bands = bands(&list);
        let scale = u16::MAX / list.iter().map(|s| s.weight).max().unwrap_or(1).max(1);
        let mut set = BTreeMap::new();
        for s in list {
            let record = |host: &str, port: &Port| {
                let (priority, weight) = (10 * bands[&s.tier], s.weight.max(1) * scale);
                format!("{priority} {weight} {} {host}{}.{name}.{ZONE}.", port.number, s.cluster)
            };
            if s.pods.is_empty() {
                set.extend(s.ports.iter().filter(|p| wanted(p)).map(|p| (record("", p), bands[&s.tier])));
            }
            for pod in s.pods {
                let host = format!("{}.", pod.hostname);
                set.extend(pod.ports.iter().filter(|p| wanted(p)).map(|p| (record(&host, p), bands[&s.tier])));
            }
        }
        set
    };
    let mut put = |sub: String, mut expected: ExpectedName, pending: bool| {
        expected.sets.retain(|_, set| !set.is_empty());
        expected.pending = pending && expected.sets.is_empty();
        expected.ttl = ttl;
        names.insert(if sub.is_empty() { name.to_owned() } else { format!("{sub}.{name}") }, expected);
    };
    service_name.sets.insert(33, srv(&|_| true));
    put(String::new(), service_name, true);
    for port in visible.iter().flat_map(port_list) {
        let Some(port_name) = &port.name else { continue };
        let set = srv(&|p| p.name == port.name && p.protocol == port.protocol);
        put(port.protocol.label().to_owned(), ExpectedName::default(), false);
        let expected = ExpectedName { sets: BTreeMap::from([(33, set)]), ..ExpectedName::default() };
        put(format!("_{port_name}.{}", port.protocol.label()), expected, true);
    }
    for s in visible {
        let sets = by_family(&s.addresses);
        let limit = |set: &BTreeMap<String, usize>| limit(set.len(), !s.pods.is_empty());
        let limits = sets.iter().map(|(&rtype, set)| (rtype, limit(set))).collect();
        put(s.cluster.to_owned(), ExpectedName { sets, limits, ..ExpectedName::default() }, true);
        for pod in s.pods {
            let same = s.pods.iter().filter(|other| other.hostname == pod.hostname);
            let addresses: Vec<IpAddr> = same.flat_map(|pod| pod.addresses.clone()).collect();
            let expected = ExpectedName { sets: by_family(&addresses), ..ExpectedName::default() };
            put(format!("{}.{}", pod.hostname, s.cluster), expected, false);
        }
    }
}

fn port_list<'a>(s: &VisibleBackend<'a>) -> Vec<&'a Port> {
    if s.pods.is_empty() { s.ports.clone() } else { s.pods.iter().flat_map(|pod| pod.ports.iter()).collect() }
}

fn bands(list: &[&VisibleBackend<'_>]) -> BTreeMap<u8, usize> {
    let tiers: BTreeSet<u8> = list.iter().map(|s| s.tier).collect();
    tiers.into_iter().enumerate().map(|(rank, tier)| (tier, rank)).collect()
}

fn by_family(addresses: &[IpAddr]) -> BTreeMap<u16, BTreeMap<String, usize>> {
    let mut sets: BTreeMap<u16, BTreeMap<String, usize>> = BTreeMap::new();
    for address in addresses {
        sets.entry(if address.is_ipv4() { 1 } else { 28 }).or_default().insert(address.to_string(), 0);
    }
    sets
}

/// Returns names for queries, relative to the zone. Some of them exist and others do not.
pub fn names_to_query(clusters: usize) -> Vec<String> {
    let mut names: Vec<String> =
        ["n0", "n1", "n2", "n9", "nowhere", "s9.n0", "a.b.c.d.e", "z.n9", "y.z.n9", "q.y.z.n9", "_tcp.n0", "*", "*.n0"]
            .map(str::to_owned)
            .into();
    for (namespace, name) in SERVICES {
        let service = format!("{name}.{namespace}");
        for sub in
            ["nobody", "x", "_tcp", "_udp", "_sctp", "_", "_tcp._tcp", "nobody._client._tcp", "_client", "client._tcp"]
        {
            names.push(format!("{sub}.{service}"));
        }
        for port in ["client", "dns", "other"] {
            names.extend(["_tcp", "_udp", "_sctp"].map(|protocol| format!("_{port}.{protocol}.{service}")));
        }
        for c in 0..=clusters {
            names.push(format!("c{c}.{service}"));
            names.extend(HOSTS.map(|host| format!("{host}.c{c}.{service}")));
            names.push(format!("q.pod-a.c{c}.{service}"));
        }
        names.push(service);
    }
    names
}
