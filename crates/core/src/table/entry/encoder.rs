//! Encoder for entries. The parent module describes the layout.

use std::borrow::Cow;
use std::net::IpAddr;

use super::bindings::append_bindings;
use super::candidate::ingress_flag;
use super::facts::StoredFacts;
use super::port_comparison::PortComparison;
use super::ports::{DISTINCT_NAMES, PORT_COUNT, STARTING, WITH_BINDINGS};
use super::{
    ADDRESSES_AT, CANDIDATE_OCTETS, CLUSTER_AT, CandidateEntry, FACTS_AT, FLAGS_AT, GROUP_AT, HEALTH_AT, KIND_AT,
    PORTS_AT, Place, ROUTING_FLAGS_AT, SERVICE, SERVICE_WITH_SHARED_ADDRESSES, ServiceEntry, ServiceSettings, TAKES_AT,
    UNLISTED, WEIGHT_AT, WITH_GROUPS, WITH_SETTINGS, encode_limits, flag, routing_flag,
};
use crate::dns::names::Name;
use crate::ladder::Facts;
use crate::load::LoadShares;
use crate::model::{ClusterId, Label, Port, ServiceBinding};
use crate::table::map::{NameKey, append_head};

/// Input for encoding one candidate. A candidate is a set of addresses and ports that one cluster offers for a service.
pub(in crate::table) struct CandidateParts<'a> {
    pub cluster: ClusterId,
    pub clients: ClientGroup,
    /// Place in the order of the name.
    pub place: Place,
    /// Place in the order of each entry of `clients`.
    pub other_places: &'a [Place],
    /// Share of answers that a gradual drain of the service has moved away, in 255ths.
    pub drain_share: u8,
    /// Flag bits of this cluster's service, except [`flag::PODS`] and [`flag::AUTOSCALED`], which the encoder sets.
    pub flags: u8,
    pub load: LoadShares,
    /// Value of the annotation `signpost.dev/weight`, which `place` already includes.
    pub weight_percent: u8,
    /// Facts for clients that get the ingress addresses. Those that follow from `place` are ignored.
    pub facts: Facts,
    /// Numbers of suspect IPv4 and IPv6 addresses. They are the last of their family in `ingress`.
    pub suspect_counts: [u8; 2],
    /// Host names of the load balancers, which other clusters and external clients get instead of ingress addresses.
    pub aliases: &'a [Name],
    pub ingress: &'a [IpAddr],
    pub cluster_ips: &'a [IpAddr],
    /// True if the service is behind a gateway: clients in its own cluster then get the ingress addresses as well.
    pub is_behind_gateway: bool,
    pub ports: &'a [Port],
    /// True if SRV answers list the cluster last although it is not ready.
    pub is_starting: bool,
    pub bindings: &'a [ServiceBinding],
    /// Ready pods of a headless service, grouped by hostname and sorted by it.
    pub hosts: &'a [HostParts<'a>],
    /// Addresses of all pods in `hosts`, sorted and without duplicates.
    pub pod_addresses: &'a [IpAddr],
}

pub(in crate::table) struct HostParts<'a> {
    pub label: &'a Label,
    pub flags: u8,
    pub addresses: Vec<IpAddr>,
    pub ports: Cow<'a, [Port]>,
}

/// Clients to which a candidate (a cluster's addresses for a service) is served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::table) enum ClientGroup {
    All,
    /// Clients outside all clusters.
    External,
    /// Clients inside any cluster.
    Internal,
}

/// Maximum number of ingress addresses or clusterIPs per service, cluster and family. Their count is stored in one octet.
pub(in crate::table) const MAX_CANDIDATE_ADDRESSES: usize = 255;

/// Maximum number of a service's already encoded port lists with which a new list is compared, to avoid duplicates.
const MAX_COMPARED_PORT_LISTS: usize = 16;

/// Encoder for the entries of services in the name map. It reuses its buffers.
#[derive(Default)]
pub(in crate::table) struct Encoder {
    octets: Vec<u8>,
    candidates: usize,
    next: usize,
    /// Offset and length of the port lists encoded so far for this service, up to a limit. An equal list reuses them.
    port_lists: Vec<(usize, usize)>,
    port_comparison: PortComparison,
    /// Encoded client rules so far, one for each entry of `clients`.
    client_rules: Vec<Vec<u8>>,
    /// Buffer for the entry after its conversion to the shorter, compact layout.
    compact: Vec<u8>,
}

impl Encoder {
    /// Starts encoding a service that has `candidates` clusters. If `settings` is `None`, the zone's settings apply.
    /// `selectors` has the bit of the selector of each entry of `clients`.
    pub fn begin(
        &mut self,
        key: NameKey<'_>,
        candidates: usize,
        settings: Option<ServiceSettings>,
        selectors: impl Iterator<Item = u8>,
    ) {
        self.client_rules = selectors.map(|bit| vec![bit]).collect();
        let count = u16::try_from(candidates).expect("validation limits clusters to 1,024");
        self.octets.clear();
        let kind = SERVICE | if settings.is_some() { WITH_SETTINGS } else { 0 };
        append_head(&mut self.octets, key, kind, count.to_le_bytes());
        if let Some(ServiceSettings { ttl, external, internal, sticky }) = settings {
            self.octets.extend_from_slice(&ttl.to_le_bytes());
            self.octets.extend_from_slice(&encode_limits(external));
            self.octets.extend_from_slice(&encode_limits(internal));
            self.octets.push(sticky.into());
        }
        self.octets.resize(self.octets.len() + candidates * CANDIDATE_OCTETS, 0);
        self.candidates = candidates;
        self.next = 0;
        self.port_lists.clear();
    }

    /// Appends a candidate (a cluster's addresses and ports). Callers must push ServiceImports first, then all others
    /// ordered by cluster. Addresses beyond [`MAX_CANDIDATE_ADDRESSES`] are omitted.
    pub fn push(&mut self, parts: &CandidateParts<'_>) {
        debug_assert!(self.next < self.candidates);
        let ports = self.append_ports(parts.ports, parts.bindings, parts.is_starting);
        // Port lists of hosts come first, because pods must directly follow the addresses.
        let mut host_ports: Vec<u32> = Vec::with_capacity(parts.hosts.len());
        for (n, host) in parts.hosts.iter().enumerate() {
            // Most pods share one list in memory.
            let repeats_list = n > 0 && std::ptr::eq(&*parts.hosts[n - 1].ports, &*host.ports);
            let at = if repeats_list { host_ports[n - 1] } else { self.append_ports(&host.ports, &[], false) };
            host_ports.push(at);
        }

        if !parts.aliases.is_empty() {
            let before = self.octets.len();
            for alias in parts.aliases {
                self.octets.extend_from_slice(alias.as_wire());
            }
            let length = (self.octets.len() - before) as u16;
            self.octets.extend_from_slice(&length.to_le_bytes());
        }
        let at = self.octets.len() as u32;
        // Same order as in `CandidateEntry::counts`.
        let ingress_v4 = self.append_family(parts.ingress, true);
        let cluster_v4 = self.append_family(parts.cluster_ips, true);
        let ingress_v6 = self.append_family(parts.ingress, false);
        let cluster_v6 = self.append_family(parts.cluster_ips, false);
        let mut flags = parts.flags;
        if !parts.hosts.is_empty() {
            flags |= flag::PODS;
            self.append_pods(parts, &host_ports);
        }

        // Fill in the fixed-size fields, for which `begin` has reserved space.
        let start = ServiceEntry(&self.octets).candidates_at() + self.next * CANDIDATE_OCTETS;
        let fields = &mut self.octets[start..start + CANDIDATE_OCTETS];
        fields[CLUSTER_AT..WEIGHT_AT].copy_from_slice(&parts.cluster.0.to_le_bytes());
        fields[WEIGHT_AT..FLAGS_AT].copy_from_slice(&parts.place.weight.to_le_bytes());
        let LoadShares { passes, takes, is_autoscaled } = parts.load;
        flags |= if is_autoscaled { flag::AUTOSCALED } else { 0 };
        fields[FLAGS_AT..PORTS_AT].copy_from_slice(&[flags, passes, ingress_v4, ingress_v6, cluster_v4, cluster_v6]);
        fields[PORTS_AT..ADDRESSES_AT].copy_from_slice(&ports.to_le_bytes());
        fields[ADDRESSES_AT..HEALTH_AT].copy_from_slice(&at.to_le_bytes());
        let [suspect4, suspect6] = parts.suspect_counts;
        let clients = match parts.clients {
            ClientGroup::All => 0,
            ClientGroup::External => ingress_flag::EXTERNAL_ONLY,
            ClientGroup::Internal => ingress_flag::INTERNAL_ONLY,
        };
        let aliases = if parts.aliases.is_empty() { 0 } else { ingress_flag::ALIASES };
        let gateway = if parts.is_behind_gateway { ingress_flag::GATEWAY } else { 0 };
        let [low, high] = parts.place.group.to_le_bytes();
        fields[GROUP_AT..FACTS_AT].copy_from_slice(&[low, high, parts.drain_share, parts.place.flags]);
        fields[HEALTH_AT..GROUP_AT].copy_from_slice(&[
            clients | aliases | gateway,
            suspect4.min(ingress_v4),
            suspect6.min(ingress_v6),
        ]);
        fields[FACTS_AT..TAKES_AT].copy_from_slice(&StoredFacts::new(&parts.facts).0.to_le_bytes());
        fields[TAKES_AT..].copy_from_slice(&[takes, parts.weight_percent]);

        for (rule, place) in self.client_rules.iter_mut().zip(parts.other_places) {
            rule.extend_from_slice(&place.to_octets());
        }
        self.next += 1;
    }

    /// Appends the addresses of a family and returns their number.
    fn append_family(&mut self, list: &[IpAddr], v4: bool) -> u8 {
        let addresses = list.iter().filter(|address| address.is_ipv4() == v4).take(MAX_CANDIDATE_ADDRESSES);
        let mut count = 0;
        for address in addresses {
            append_address(&mut self.octets, address);
            count += 1;
        }
        count
    }

    fn append_pods(&mut self, parts: &CandidateParts<'_>, host_ports: &[u32]) {
        let hosts = parts.hosts;
        let all = parts.pod_addresses;
        let v4 = all.iter().filter(|address| address.is_ipv4()).count();
        for count in [v4, all.len() - v4, hosts.len()] {
            self.octets.extend_from_slice(&(count as u32).to_le_bytes());
        }
        // Sorted addresses: IPv4 comes before IPv6.
        for address in all {
            append_address(&mut self.octets, address);
        }

        let index = self.octets.len();
        self.octets.resize(index + 4 * hosts.len(), 0);
        for (n, (host, ports)) in hosts.iter().zip(host_ports).enumerate() {
            let at = self.octets.len() as u32;
            self.octets[index + 4 * n..][..4].copy_from_slice(&at.to_le_bytes());
            self.octets.push(host.label.as_bytes().len() as u8);
            self.octets.extend_from_slice(host.label.as_bytes());
            self.octets.push(host.flags);
            let ipv4 = host.addresses.iter().filter(|address| address.is_ipv4()).take(usize::from(u16::MAX));
            let ipv6 = host.addresses.iter().filter(|address| address.is_ipv6()).take(usize::from(u16::MAX));
            self.octets.extend_from_slice(&(ipv4.clone().count() as u16).to_le_bytes());
            self.octets.extend_from_slice(&(ipv6.clone().count() as u16).to_le_bytes());
            self.octets.extend_from_slice(&ports.to_le_bytes());
            for address in ipv4.chain(ipv6) {
                append_address(&mut self.octets, address);
            }
        }
    }

    /// Encodes ports and their HTTPS/SVCB data, unless the service already has an equal list. Returns the list's offset.
    fn append_ports(&mut self, ports: &[Port], bindings: &[ServiceBinding], is_starting: bool) -> u32 {
        let ports = &ports[..ports.len().min(usize::from(PORT_COUNT))];
        let at = self.octets.len();
        let has_distinct_names = self.port_comparison.compare(ports);
        let mut head = ports.len() as u16 | if has_distinct_names { DISTINCT_NAMES } else { 0 };
        head |= if bindings.is_empty() { 0 } else { WITH_BINDINGS };
        head |= if is_starting { STARTING } else { 0 };
        self.octets.extend_from_slice(&head.to_le_bytes());
        for (port, flags) in ports.iter().zip(&self.port_comparison.flags) {
            let name = port.name.as_ref().map_or(&[][..], Label::as_bytes);
            self.octets.push(flags | port.protocol as u8);
            self.octets.extend_from_slice(&port.number.get().to_le_bytes());
            self.octets.push(name.len() as u8);
            self.octets.extend_from_slice(name);
        }
        if !bindings.is_empty() {
            append_bindings(&mut self.octets, bindings);
        }

        // Take the new list back if an equal one precedes it.
        let (before, list) = self.octets.split_at(at);
        let known = self.port_lists.iter().find(|&&(at, length)| before[at..at + length] == *list);
        if let Some(&(known, _)) = known {
            self.octets.truncate(at);
            return known as u32;
        }
        if self.port_lists.len() < MAX_COMPARED_PORT_LISTS {
            self.port_lists.push((at, list.len()));
        }
        at as u32
    }

    /// Finishes the entry and returns it. `shares_addresses` is true if several clusters have the same address.
    /// `is_overridden` is true if the zone file answers some queries for the name, so that the fast path must not.
    pub fn end(&mut self, shares_addresses: bool, is_overridden: bool) -> &[u8] {
        debug_assert_eq!(self.next, self.candidates);
        let entry = ServiceEntry(&self.octets);
        let first_group = entry.candidates().next().map(CandidateEntry::group).filter(|group| *group != UNLISTED);
        let has_client_rules = !self.client_rules.is_empty() && self.candidates > 0;
        let has_groups = has_client_rules
            || entry.candidates().any(|candidate| {
                Some(candidate.group()) != first_group
                    || candidate.has_routing_flag(routing_flag::SHARE | routing_flag::MAINTENANCE_PAGE)
            });

        let routing_flags_at = entry.candidates_at() + ROUTING_FLAGS_AT;
        if is_overridden && self.candidates > 0 {
            self.octets[routing_flags_at] |= routing_flag::OVERRIDDEN;
        }
        if has_client_rules {
            self.octets[routing_flags_at] |= routing_flag::CLIENT_RULES;
            self.octets.extend(self.client_rules.iter().flatten());
            self.octets.push(self.client_rules.len() as u8);
        }
        self.octets[KIND_AT] |= if has_groups { WITH_GROUPS } else { 0 };
        self.octets[KIND_AT] |= if shares_addresses { SERVICE_WITH_SHARED_ADDRESSES } else { 0 };

        let is_compact = ServiceEntry(&self.octets).write_compact(&mut self.compact);
        if is_compact { &self.compact } else { &self.octets }
    }
}

fn append_address(octets: &mut Vec<u8>, address: &IpAddr) {
    match address {
        IpAddr::V4(address) => octets.extend_from_slice(&address.octets()),
        IpAddr::V6(address) => octets.extend_from_slice(&address.octets()),
    }
}
