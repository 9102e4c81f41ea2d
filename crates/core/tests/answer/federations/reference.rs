//! Reference model: the names and records that each view of a federation must have.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use signpost_core::location::is_special_purpose;
use signpost_core::model::{ClusterAddress, ClusterBackend, ClusterId, Exposure, Pod, Port, View};
use signpost_core::settings::{ClusterConfig, FamilyRule, IngressRanges};
use signpost_core::test_support::ZONE;

use super::{HOSTS, RandomFederation, SERVICES, STATIC_NAMES};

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
    let IngressRanges { everywhere, inside_clusters, allowed_public: global } = &cluster.ingress;
    match is_special_purpose(address) {
        true => is_in(everywhere) || view != View::External && is_in(inside_clusters),
        false => global.as_ref().is_none_or(|ranges| is_in(ranges)),
    }
}

/// Backend of a cluster as one view sees it.
struct VisibleBackend<'a> {
    cluster: &'a str,
    distance: u8,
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
            names.entry(key.as_service().unwrap().namespace.to_string()).or_default();
            let annotated_ttl = backends.iter().filter_map(|backend| backend.overrides.ttl).min();
            // The zone's TTL is 30 s, and an annotation can only lower it.
            let zone_ttl = annotated_ttl.map_or(30, |annotated: u32| annotated.min(30));
            let ttl = service_config.and_then(|service_config| service_config.ttl).unwrap_or(zone_ttl);
            let limit = |best, pods| federation.limit(service_config, view, best, pods);
            let name = format!("{}.{}", key.as_service().unwrap().name, key.as_service().unwrap().namespace);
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
    let (own, distance, network) = match view {
        View::External => (false, 3, false),
        View::Internal(id) => {
            let here = &clusters[id.index()];
            let azs: BTreeSet<_> = here.availability_zones.iter().collect();
            let distance = match () {
                () if id == backend.cluster => 0,
                () if here.region.is_none() || here.region != there.region => 3,
                () if there.availability_zones.iter().any(|az| azs.contains(az)) => 1,
                () => 2,
            };
            (id == backend.cluster, distance, here.network.is_some() && here.network == there.network)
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
    let ready = backend.ready || !pods.is_empty();
    let ports = Vec::new();
    let weight = backend_weight(backend, there);
    Some(VisibleBackend { cluster: there.name.as_str(), distance, ready, weight, addresses, ports, pods })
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

/// Returns the backends that are no worse than the best one with the requested records. Ready ones are better, and then
/// those that are not drained.
fn preferred<'a, 'b>(
    backends: &[&'a VisibleBackend<'b>],
    wanted: impl Fn(&VisibleBackend<'_>) -> bool,
) -> Vec<&'a VisibleBackend<'b>> {
    let rank = |s: &VisibleBackend<'_>| (!s.ready, s.weight == 0);
    let best = backends.iter().filter(|s| wanted(s)).map(|s| rank(s)).min();
    backends.iter().copied().filter(|s| best.is_none_or(|best| rank(s) <= best)).collect()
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
    // A client inside a working cluster gets only the families of that cluster, and no IPv6 address of another one.
    let own = available().find(|s| s.distance == 0 && s.pods.is_empty());
    let existing = [ipv4, ipv6 && (families == FamilyRule::Any || !only_ipv4 || only_ipv6)];
    let mut answered = [0, 1].map(|i| existing[i] && own.is_none_or(|own| has(own, i == 0)));
    // IPv6 is withheld while it fails and IPv4 works.
    let [has_ready_ipv4, has_ready_ipv6] = [true, false].map(|v4| with_address.iter().any(|s| s.ready && has(s, v4)));
    answered[1] &= has_ready_ipv6 || !has_ready_ipv4;
    let mut service_name = ExpectedName { pending: answered != existing, ..ExpectedName::default() };
    for (i, (v4, rtype)) in [(true, 1), (false, 28)].into_iter().enumerate() {
        let list = match own {
            Some(own) if !v4 => vec![*own],
            _ => preferred(&with_address, |s| has(s, v4)),
        };
        let bands = bands(&list);
        if answered[i] {
            let set: &mut BTreeMap<String, usize> = service_name.sets.entry(rtype).or_default();
            for s in &list {
                for address in s.addresses.iter().filter(|a| a.is_ipv4() == v4) {
                    let band = set.entry(address.to_string()).or_insert(usize::MAX);
                    *band = bands[&s.distance].min(*band);
                }
            }
            let best = set.values().filter(|band| Some(*band) == set.values().min()).count();
            service_name.limits.insert(rtype, limit(best, list.iter().any(|s| !s.pods.is_empty())));
        }
    }
    let srv = |wanted: &dyn Fn(&Port) -> bool| srv_records(name, &with_address, wanted);
    let mut put = |sub: String, mut expected: ExpectedName, pending: bool| {
        expected.sets.retain(|_, set| !set.is_empty());
        expected.pending |= pending && expected.sets.is_empty();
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

/// Returns the band of each SRV record of the service `name` for the wanted ports.
fn srv_records(
    name: &str,
    backends: &[&VisibleBackend<'_>],
    wanted: &dyn Fn(&Port) -> bool,
) -> BTreeMap<String, usize> {
    let list = preferred(backends, |s| port_list(s).iter().any(|p| wanted(p)));
    let bands = bands(&list);
    let with_port = list.iter().filter(|s| port_list(s).iter().any(|p| wanted(p)));
    let weights: Vec<u32> = with_port.map(|s| u32::from(s.weight.max(1))).collect();
    let mut set = BTreeMap::new();
    for s in list {
        let record = |host: &str, port: &Port| {
            let priority = 10 * bands[&s.distance];
            let weight = srv_weight(s.weight.max(1).into(), &weights);
            format!("{priority} {weight} {} {host}{}.{name}.{ZONE}.", port.number, s.cluster)
        };
        if s.pods.is_empty() {
            set.extend(s.ports.iter().filter(|p| wanted(p)).map(|p| (record("", p), bands[&s.distance])));
        }
        for pod in s.pods {
            let host = format!("{}.", pod.hostname);
            set.extend(pod.ports.iter().filter(|p| wanted(p)).map(|p| (record(&host, p), bands[&s.distance])));
        }
    }
    set
}

/// Returns the weight in an SRV record. `all` are the weights of all clusters in the answer.
fn srv_weight(weight: u32, all: &[u32]) -> u32 {
    let highest = all.iter().copied().max().unwrap_or(1);
    // The smallest number of steps of 256 for the highest weight at which all weights get whole steps.
    let steps = (1..256).find(|steps| all.iter().all(|weight| weight * steps % highest == 0));
    weight * steps.map_or(65_535, |steps| steps * 256) / highest
}

fn port_list<'a>(s: &VisibleBackend<'a>) -> Vec<&'a Port> {
    if s.pods.is_empty() { s.ports.clone() } else { s.pods.iter().flat_map(|pod| pod.ports.iter()).collect() }
}

fn bands(list: &[&VisibleBackend<'_>]) -> BTreeMap<u8, usize> {
    let ranks: BTreeSet<u8> = list.iter().map(|s| s.distance).collect();
    ranks.into_iter().enumerate().map(|(rank, distance)| (distance, rank)).collect()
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
