//! Binary layout of a service in one zone, which is one entry of the name map (`map.rs`).
//!
//! An entry holds each address, port list and health state once. Selection and order depend on the client and
//! are computed for each answer (`routing`). [`ClusterState`](super::ClusterState) contains the state of a
//! whole cluster, so a change of it rewrites no entry. A service in three clusters takes 100 to 150 octets.
//!
//! Comments write names as `H.C.S.N.Z`: hostname of a pod, cluster, service, namespace, zone.
//!
//! An address is suspect if its health is between up and down.
//!
//! Numbers are little-endian, offsets count from the start of the entry, and lengths in octets are in parentheses.
//!
//! # General layout
//!
//! ```text
//! head         name length (1), kind (1), number of candidates (2), zone (1), labels of `S.N` or of a host name
//! settings     only with WITH_SETTINGS: TTL (4), limits of external and internal answers (3 each), sticky (1)
//! candidates   29 octets each: imports first, then ordered by cluster
//! data         for each candidate: new port lists, aliases, addresses, pods
//! client rules only with CLIENT_RULES, for each entry of `clients`: bit of its selector (1), and a place for each
//!              candidate; then their number (1)
//! place        weight (2), group (2), routing flags (1)
//!
//! candidate     0  cluster (2)
//!               2  weight (2)
//!               4  flags (1), see `flag`
//!               5  share of answers that its load offers to other clusters, in 255ths (1)
//!               6  number of addresses (1 each): ingress IPv4, ingress IPv6, clusterIP IPv4, clusterIP IPv6
//!              10  offset of the port list (4)
//!              14  offset of the addresses (4)
//!              18  ingress flags (1), see `ingress_flag`
//!              19  number of suspect ingress addresses (1 each): IPv4, IPv6; they are the last of their family
//!              21  group (2): lower numbers get the traffic first, and UNLISTED gets none
//!              23  share of answers that a gradual drain has moved away, in 255ths (1)
//!              24  routing flags (1), see `routing_flag`
//!              25  facts for the ladder (2), see `facts.rs`
//!              27  share of such offers that it accepts, in 255ths (1)
//!              28  percentage from the annotation `signpost.dev/weight` (1)
//!
//! aliases      only with ALIASES: names in wire form, then their total length (2); the addresses follow
//! addresses    ingress IPv4, clusterIP IPv4, ingress IPv6, clusterIP IPv6
//! pods         only with PODS, directly after the addresses: number of IPv4 addresses, IPv6 addresses and
//!              hosts (4 each), addresses, offset of each host (4), hosts
//! host         label length (1), label, flags (1), number of IPv4 and IPv6 addresses (2 each),
//!              offset of the port list (4), addresses
//! port list    number of ports (2) below the flags DISTINCT_NAMES, WITH_BINDINGS and STARTING; ports, bindings
//! port         flags and protocol (1), number (2), name length (1), name
//! bindings     only with WITH_BINDINGS: their number (1), then for each: port (2), ALPN (1), scheme length (1), scheme
//! ```
//!
//! # Compact layout
//!
//! Most services are [uniform](ServiceEntry::is_uniform). Their entries are shorter, so an answer reads one
//! or two cache lines:
//!
//! ```text
//! head         as above
//! weight       weight of every candidate (2)
//! clusters     cluster of each candidate (2)
//! addresses    ingress IPv4 (4) and clusterIP IPv4 (4) of each candidate
//! states       only with WITH_STATES, for each candidate: UNREADY and INGRESS_DOWN (1)
//! port list    ports of every candidate
//! ```
//!
//! [Uniform gateways](ServiceEntry::has_uniform_gateways) have this layout too. Their addresses follow the port list, and
//! [`GatewaySpans`] take the places of both the ingress address and the clusterIP.
//!
//! With WITH_GROUPS, the compact layout has only the active group, so that the fast path need not know about orders. The
//! [complete entry](ServiceEntry::complete) follows in the general layout, and then its offset (4). The same form is used
//! while some clusters fail and others work. The compact part then marks the failing ones as unready, whatever the cause.
//!
//! With WITH_SHARE_ENTRIES, an entry of the general layout is followed by a compact entry for each cluster that can be drawn
//! by its share. Then follow the weight (2) and the offset (2) of each, and their number (1).

mod bindings;
mod candidate;
mod compact;
mod encoder;
mod facts;
mod gateways;
mod pods;
mod port_comparison;
mod ports;

use std::net::IpAddr;
use std::num::NonZero;

pub(crate) use bindings::BindingEntry;
pub(crate) use candidate::{CandidateEntry, PerFamily, Place, UNLISTED, flag, routing_flag};
pub(super) use encoder::{CandidateParts, ClientGroup, Encoder, HostParts, MAX_CANDIDATE_ADDRESSES};
pub(crate) use gateways::GatewaySpans;
pub(crate) use pods::{Host, PodList};
pub(crate) use ports::{PortEntry, PortList};

use self::facts::StoredFacts;
use super::AnswerLimits;
use super::map::{entry_name, name_end};
use crate::dns::names::{names_equal, octets_at, split_first_name};
use crate::location::{Proximity, Selectors};
use crate::model::{AnnotationOverrides, ClusterId, Protocol};
use crate::settings::AnswerMode;

/// Encoded length in octets of a candidate (one cluster that has the service), without its addresses and ports.
const CANDIDATE_OCTETS: usize = 29;

// Offsets of fields within the head of an entry.
const KIND_AT: usize = 1;
const CANDIDATE_COUNT_AT: usize = 2;

// Offsets of fields within an encoded candidate. The module's documentation describes the fields.
const CLUSTER_AT: usize = 0;
const WEIGHT_AT: usize = 2;
const FLAGS_AT: usize = 4;
const PASSES_AT: usize = 5;
const COUNTS_AT: usize = 6;
const PORTS_AT: usize = 10;
const ADDRESSES_AT: usize = 14;
const HEALTH_AT: usize = 18;
const SUSPECTS_AT: usize = 19;
const GROUP_AT: usize = 21;
const DRAIN_SHARE_AT: usize = 23;
const ROUTING_FLAGS_AT: usize = 24;
const FACTS_AT: usize = 25;
const TAKES_AT: usize = 27;
const WEIGHT_PERCENT_AT: usize = 28;

/// Maximum number of candidates (clusters) of a uniform service, the common case that is stored in a compact layout.
pub(crate) const MAX_UNIFORM_CANDIDATES: usize = 8;

// Values of `kind` in the head.
const SERVICE: u8 = 0;
/// Value of the octet `kind` for a service in which several candidates (clusters) have the same address.
const SERVICE_WITH_SHARED_ADDRESSES: u8 = 1;
/// Value of the octet `kind` for a service that is stored in the compact layout (see the module's documentation).
const UNIFORM_SERVICE: u8 = 2;
pub(super) const NAMESPACE: u8 = 3;
/// Value of the octet `kind` for a host name that refers to the entry of its candidate set.
pub(super) const REFERENCE: u8 = NAMESPACE | WITH_GATEWAYS;
/// Flag in an entry's `kind` octet, see [`ServiceEntry::has_share_entries`].
const WITH_SHARE_ENTRIES: u8 = 1 << 2;
/// Flag in an entry's `kind` octet: the compact layout stores the addresses of gateways.
const WITH_GATEWAYS: u8 = 1 << 3;
/// Flag in an entry's `kind` octet: the compact layout stores a state for each cluster, because one of them is not ready. Such
/// clusters are omitted from answers, unless none is ready.
const WITH_STATES: u8 = 1 << 5;
/// Bit in a cluster's state in the compact layout: the cluster is not ready.
const UNREADY: u8 = 1 << 1;
/// Bit in the same state: the load balancer does not work, so only the cluster's own clients get the cluster.
const INGRESS_DOWN: u8 = 1;
/// Flag in an entry's `kind` octet: the service has settings, such as a TTL, that differ from those of its zone.
const WITH_SETTINGS: u8 = 1 << 4;
/// Flag in an entry's `kind` octet: the clusters are not all in one group, or they have shares.
const WITH_GROUPS: u8 = 1 << 7;
/// Encoded length in octets of a service's own settings: TTL, answer limits and session affinity.
const SETTINGS_OCTETS: usize = 11;

/// Decoder for the binary entry that the answer table stores for a service: its clusters, addresses and ports.
#[derive(Debug, Clone, Copy)]
pub struct ServiceEntry<'a>(&'a [u8]);

impl<'a> ServiceEntry<'a> {
    /// Wraps the octets of a table entry. Returns `None` if they describe a namespace instead of a service.
    #[inline]
    pub(super) fn new(octets: &'a [u8]) -> Option<ServiceEntry<'a>> {
        (octets[KIND_AT] != NAMESPACE).then_some(ServiceEntry(octets))
    }

    #[inline]
    pub(super) fn octets(self) -> &'a [u8] {
        self.0
    }

    /// Returns the IP address that is stored at `offset` in this entry: 4 octets if `v4`, otherwise 16.
    #[inline]
    pub(crate) fn address(self, offset: u32, v4: bool) -> &'a [u8] {
        &self.0[offset as usize..][..address_size(v4)]
    }

    /// Returns the IPv4 addresses and then the IPv6 addresses of `spans`.
    pub(crate) fn ip_addresses(self, spans: AddressSpans) -> impl Iterator<Item = IpAddr> {
        let v4 = spans.v4.offsets(true).map(move |at| IpAddr::from(*octets_at::<4>(self.0, at as usize)));
        let v6 = spans.v6.offsets(false).map(move |at| IpAddr::from(*octets_at::<16>(self.0, at as usize)));
        v4.chain(v6)
    }

    /// Returns the labels of `SERVICE.NAMESPACE` in wire form. The entry must not be that of a host name.
    pub(crate) fn name(self) -> &'a [u8] {
        entry_name(self.0)
    }

    /// Reports whether several candidates (clusters that have the service) have the same address.
    #[inline]
    pub(crate) fn shares_addresses(self) -> bool {
        self.0[KIND_AT] & !(WITH_SETTINGS | WITH_GROUPS) == SERVICE_WITH_SHARED_ADDRESSES
    }

    /// Reports whether an `order` or priorities divide the clusters into groups, leave some out, or give them shares.
    #[inline]
    pub(crate) fn has_groups(self) -> bool {
        self.0[KIND_AT] & WITH_GROUPS != 0
    }

    /// Reports whether the key `clients` gives some clients another order.
    #[inline]
    pub(crate) fn has_client_rules(self) -> bool {
        self.has_groups() && !self.is_compact() && self.candidate(0).has_routing_flag(routing_flag::CLIENT_RULES)
    }

    /// Returns the position of the first entry of `clients` that has one of `selectors`, and the
    /// [place](CandidateEntry::with_place) of each candidate in its order. Returns `None` if the default order applies.
    #[inline]
    pub(crate) fn client_rule(self, selectors: Selectors) -> Option<(usize, &'a [[u8; Place::OCTETS]])> {
        if selectors == 0 || !self.has_client_rules() {
            return None;
        }
        let mut rules = self.client_rules().enumerate();
        rules.find(|(_, rule)| selectors >> rule[0] & 1 != 0).map(|(n, rule)| (n, rule[1..].as_chunks().0))
    }

    /// Returns the encoded entries of `clients`. The entry must [have some](ServiceEntry::has_client_rules).
    #[inline]
    fn client_rules(self) -> std::slice::Chunks<'a, u8> {
        let (count, rest) = self.0.split_last().expect("an entry has a head");
        let size = 1 + Place::OCTETS * self.len();
        rest[rest.len() - size * usize::from(*count)..].chunks(size)
    }

    /// Returns the number of the name's orders: one for the key `order`, and one for each entry of `clients`.
    pub(super) fn order_count(self) -> usize {
        1 + if self.has_client_rules() { self.client_rules().len() } else { 0 }
    }

    /// Returns the candidates with their places in one of the [orders](ServiceEntry::order_count).
    pub(crate) fn candidates_in_order(self, order: usize) -> impl Iterator<Item = CandidateEntry> + Clone + use<'a> {
        let rule = order.checked_sub(1).and_then(|position| self.client_rules().nth(position));
        self.candidates_with(rule.map_or(&[], |rule| rule[1..].as_chunks().0))
    }

    /// Returns the candidates with their places for a client that `selectors` match.
    #[inline(always)]
    pub(crate) fn candidates_for(self, selectors: Selectors) -> impl Iterator<Item = CandidateEntry> + use<'a> {
        self.candidates_with(self.client_rule(selectors).unwrap_or_default().1)
    }

    /// Returns the candidates with these `places`, or with their own if there are none.
    #[inline(always)]
    fn candidates_with(self, places: &'a [[u8; Place::OCTETS]]) -> impl Iterator<Item = CandidateEntry> + Clone {
        let mut places = places.iter();
        self.candidates().map(move |candidate| places.next().map_or(candidate, |place| candidate.with_place(*place)))
    }

    /// Reports whether the active group has shares, and each of its ready clusters has a compact entry for the fast path.
    #[inline]
    pub(crate) fn has_share_entries(self) -> bool {
        self.0[KIND_AT] & WITH_SHARE_ENTRIES != 0
    }

    /// Returns the weight and the offset of each [share entry](ServiceEntry::has_share_entries).
    #[inline(always)]
    pub(crate) fn share_entries(self) -> &'a [[u8; 4]] {
        let (count, rest) = self.0.split_last().expect("an entry has a head");
        rest[rest.len() - 4 * usize::from(*count)..].as_chunks().0
    }

    /// Returns the compact entry for an item of [`share_entries`](ServiceEntry::share_entries).
    #[inline(always)]
    pub(crate) fn share_entry(self, share: [u8; 4]) -> ServiceEntry<'a> {
        ServiceEntry(&self.0[usize::from(u16_at(&share, 2))..])
    }

    /// Returns the entry with all clusters. Only the fast path may use an entry without this call.
    #[inline]
    pub(crate) fn complete(self) -> ServiceEntry<'a> {
        if !self.has_groups() || !self.is_compact() {
            return self;
        }
        let end = self.0.len() - 4;
        ServiceEntry(&self.0[offset_at(self.0, end)..end])
    }

    /// Returns the service's own settings, or `None` if those of its zone apply, as they do for all compact entries.
    #[inline]
    pub(crate) fn settings(self) -> Option<ServiceSettings> {
        (self.0[KIND_AT] & WITH_SETTINGS != 0).then(|| self.read_settings())
    }

    #[cold]
    fn read_settings(self) -> ServiceSettings {
        let octets: &[u8; SETTINGS_OCTETS] =
            self.0[name_end(self.0)..].first_chunk().expect("settings follow the name if the kind says so");
        ServiceSettings {
            ttl: u32_at(octets, 0),
            external: decode_limits(*octets_at(octets, 4)),
            internal: decode_limits(*octets_at(octets, 7)),
            sticky: octets[10] != 0,
        }
    }

    /// Returns the offset of the list of candidates (clusters) in an entry that does not have the compact layout.
    #[inline]
    fn candidates_at(self) -> usize {
        name_end(self.0) + if self.0[KIND_AT] & WITH_SETTINGS == 0 { 0 } else { SETTINGS_OCTETS }
    }

    /// Reports whether the service is uniform: so simple that an answer only has to order its clusters.
    ///
    /// A uniform service has at most [`MAX_UNIFORM_CANDIDATES`] clusters with equal weights and ports. In each, it is
    /// reachable from outside, not headless, and has one IPv4 load balancer address and one IPv4 clusterIP. All
    /// addresses are different, and none is suspect. Clusters may be down or drained while another one works. Neither
    /// load nor a gradual drain moves its clients.
    #[inline]
    pub fn is_uniform(self) -> bool {
        self.0[KIND_AT] & !(WITH_STATES | WITH_GROUPS) == UNIFORM_SERVICE
    }

    /// Reports whether this is a host name whose clusters are like those of a [uniform](ServiceEntry::is_uniform) service,
    /// but have gateways instead of clusterIPs. The gateways have the same address families, with any number of addresses.
    #[inline]
    pub fn has_uniform_gateways(self) -> bool {
        debug_assert_ne!(self.0[KIND_AT], REFERENCE);
        self.is_behind_gateways()
    }

    /// Reports whether the entry has uniform gateways, or is a reference to a candidate set.
    #[inline]
    pub(crate) fn is_behind_gateways(self) -> bool {
        self.0[KIND_AT] & WITH_GATEWAYS != 0
    }

    /// Reports whether the entry has the compact layout. It is used for uniform services and uniform gateways.
    #[inline]
    fn is_compact(self) -> bool {
        self.0[KIND_AT] & !(WITH_STATES | WITH_GATEWAYS | WITH_GROUPS) == UNIFORM_SERVICE
    }

    /// Returns for each cluster in a compact entry whether it can serve all clients, and whether it can serve its own. Yields
    /// nothing if all are ready.
    #[inline(always)]
    pub(crate) fn compact_readiness(self) -> impl Iterator<Item = (bool, bool)> {
        self.compact_states().iter().map(|&state| (state < INGRESS_DOWN, state < UNREADY))
    }

    /// Reports whether the service [is uniform](ServiceEntry::is_uniform), and all its clusters are ready.
    #[inline]
    pub(crate) fn is_uniform_and_ready(self) -> bool {
        self.0[KIND_AT] & !WITH_GROUPS == UNIFORM_SERVICE
    }

    /// Reports whether the entry has the compact layout, and one of its clusters is unready.
    #[inline]
    pub(crate) fn has_states(self) -> bool {
        self.0[KIND_AT] & WITH_STATES != 0
    }

    /// Reports whether the clusters in a compact entry have the weight 0.
    pub(crate) fn is_uniformly_drained(self) -> bool {
        u16_at(self.0, name_end(self.0)) == 0
    }

    /// Returns the state of each cluster in a compact entry, or nothing if all are 0.
    #[inline(always)]
    fn compact_states(self) -> &'a [u8] {
        let at = self.compact_states_at();
        let count = if self.has_states() { self.len().min(MAX_UNIFORM_CANDIDATES) } else { 0 };
        &self.0[at..at + count]
    }

    /// Returns the offset at which a compact entry stores the states of its clusters.
    #[inline(always)]
    fn compact_states_at(self) -> usize {
        name_end(self.0) + 2 + (2 + 8) * self.len()
    }

    /// Returns the `ClusterId` of each cluster, as two little-endian octets. The entry must have the compact layout.
    #[inline(always)]
    pub(crate) fn uniform_clusters(self) -> &'a [[u8; 2]] {
        let at = name_end(self.0) + 2;
        self.0[at..at + 2 * self.len()].as_chunks().0
    }

    /// Returns each cluster of a compact entry with two IPv4 addresses: load balancer (low 32 bits), clusterIP (high 32).
    #[inline(always)]
    pub(crate) fn uniform_candidates(self) -> impl Iterator<Item = (ClusterId, u64)> + Clone {
        let clusters = self.uniform_clusters().iter().map(|&id| ClusterId(u16::from_le_bytes(id)));
        clusters.zip(self.uniform_addresses().iter().map(|&pair| u64::from_le_bytes(pair)))
    }

    /// Returns 8 octets per cluster of a compact entry: the load balancer's IPv4 address, then the clusterIP.
    #[inline(always)]
    pub(crate) fn uniform_addresses(self) -> &'a [[u8; 8]] {
        let at = name_end(self.0) + 2 + 2 * self.len();
        self.0[at..at + 8 * self.len()].as_chunks().0
    }

    /// Returns the ports that all clusters of the service share. The entry must have the compact layout.
    #[inline(always)]
    pub(crate) fn uniform_ports(self) -> PortList<'a> {
        let each = 2 + 8 + usize::from(self.has_states());
        PortList { octets: self.0, offset: name_end(self.0) + 2 + each * self.len() }
    }

    /// Returns the numbers of IPv4 and of IPv6 addresses that all uniform gateways have together.
    #[inline(always)]
    pub(crate) fn gateway_address_counts(self) -> [usize; 2] {
        let mut ipv4 = 0;
        let mut ipv6 = 0;
        for octets in self.uniform_addresses() {
            let spans = GatewaySpans(u32_at(octets, 0));
            ipv4 += spans.family(true).count as usize;
            ipv6 += spans.family(false).count as usize;
        }
        [ipv4, ipv6]
    }

    /// Returns the part of the entry in which [`GatewaySpans`] locate the addresses of uniform gateways.
    #[inline(always)]
    pub(crate) fn gateway_octets(self) -> &'a [u8] {
        &self.0[self.uniform_ports().offset..]
    }

    /// Returns the number of the port `_port._proto` of a compact entry. Returns `None` if no port or several
    /// ports have this name, or if the clusters are starting. Only the full path answers in these cases.
    pub fn uniform_port(self, port: &[u8], protocol: &[u8]) -> Option<u16> {
        let ports = self.uniform_ports();
        let protocol = Protocol::from_label(protocol)?;
        let name = port.strip_prefix(b"_").filter(|name| !name.is_empty())?;
        let found = ports.into_iter().find(|port| names_equal(port.name, name) && port.protocol() == protocol)?;
        (ports.has_distinct_names() && !ports.is_starting()).then_some(found.number)
    }

    #[inline]
    pub(crate) fn len(self) -> usize {
        usize::from(u16_at(self.0, CANDIDATE_COUNT_AT))
    }

    #[inline]
    pub(crate) fn candidates(self) -> impl Iterator<Item = CandidateEntry> + Clone + use<'a> {
        (0..self.len()).map(move |n| self.candidate(n))
    }

    /// Reports whether the service exists for a client, that is, whether the client can use it in at least one cluster.
    /// `proximities` says for each `ClusterId` how the client can reach that cluster.
    pub(crate) fn is_visible_from(self, proximities: &[Proximity]) -> bool {
        self.candidates().any(|candidate| candidate.is_visible_from(proximities[candidate.cluster().index()]))
    }

    #[inline]
    fn candidate(self, n: usize) -> CandidateEntry {
        if self.is_compact() {
            return self.compact_candidate(n);
        }
        let fields = self.0[self.candidates_at() + n * CANDIDATE_OCTETS..]
            .first_chunk()
            .expect("the index is below the number of candidates");
        CandidateEntry { fields: *fields }
    }

    // Kept out of line, so that loops over entries of the general layout stay small.
    #[inline(never)]
    fn compact_candidate(self, n: usize) -> CandidateEntry {
        let at = name_end(self.0);
        let count = self.len();
        let ports = self.uniform_ports().offset as u32;
        let mut addresses = (at + 2 + 2 * count + 8 * n) as u32;
        let mut counts = [1, 0, 1, 0];
        let mut ingress_flags = 0;
        if self.has_uniform_gateways() {
            let spans = GatewaySpans(u32_at(self.0, addresses as usize));
            let ipv4 = spans.family(true);
            let ipv6 = spans.family(false);
            addresses = ports + ipv4.offset;
            counts = [ipv4.count as u8, ipv6.count as u8, 0, 0];
            ingress_flags = candidate::ingress_flag::GATEWAY;
        }
        let ready = self.compact_states().get(n).is_none_or(|state| state & UNREADY == 0);

        let mut fields = [0; CANDIDATE_OCTETS];
        fields[CLUSTER_AT..WEIGHT_AT].copy_from_slice(&self.0[at + 2 + 2 * n..][..2]);
        fields[WEIGHT_AT..FLAGS_AT].copy_from_slice(&self.0[at..at + 2]);
        fields[FLAGS_AT] = flag::EXPOSED;
        fields[COUNTS_AT..PORTS_AT].copy_from_slice(&counts);
        fields[PORTS_AT..ADDRESSES_AT].copy_from_slice(&ports.to_le_bytes());
        fields[ADDRESSES_AT..HEALTH_AT].copy_from_slice(&addresses.to_le_bytes());
        fields[HEALTH_AT] = ingress_flags;
        fields[FACTS_AT..TAKES_AT].copy_from_slice(&StoredFacts::NO_FAULT.with_readiness(ready).0.to_le_bytes());
        // The clusters have equal weights, so none is reduced in comparison with the others.
        fields[WEIGHT_PERCENT_AT] = AnnotationOverrides::MAX_WEIGHT as u8;
        CandidateEntry { fields }
    }

    pub(crate) fn ports(self, at: u32) -> PortList<'a> {
        PortList { octets: self.0, offset: at as usize }
    }

    /// Returns the host names of a cluster's load balancers in wire form. `end` is the offset in this entry at which their
    /// list ends, as returned by [`CandidateEntry::aliases_at`].
    pub(crate) fn aliases(self, end: NonZero<u32>) -> impl Iterator<Item = &'a [u8]> + Clone {
        let end = end.get() as usize - 2;
        let mut rest = &self.0[end - usize::from(u16_at(self.0, end))..end];
        std::iter::from_fn(move || {
            let (name, others) = split_first_name(rest)?;
            rest = others;
            Some(name)
        })
    }

    pub(crate) fn pods(self, at: u32) -> PodList<'a> {
        PodList { octets: self.0, offset: at as usize }
    }

    pub(crate) fn host(self, at: usize) -> Host<'a> {
        Host { octets: self.0, offset: at }
    }
}

/// Returns the length of an address in octets.
#[inline]
pub(crate) fn address_size(v4: bool) -> usize {
    if v4 { 4 } else { 16 }
}

/// Position and number of consecutive IPv4 or IPv6 addresses within a service's encoded entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct AddressSpan {
    /// Offset of the first address within the service's encoded entry.
    pub offset: u32,
    pub count: u32,
}

impl AddressSpan {
    /// Returns the offset of the span's `n`th address within the service's encoded entry. `v4` is true for IPv4.
    #[inline]
    pub fn offset(self, n: u32, v4: bool) -> u32 {
        self.offset + n * address_size(v4) as u32
    }

    /// Returns the offset of each address of the span within the service's encoded entry. `v4` is true for IPv4.
    pub fn offsets(self, v4: bool) -> impl Iterator<Item = u32> {
        (0..self.count).map(move |n| self.offset(n, v4))
    }
}

/// Positions of the IPv4 and IPv6 addresses of a cluster or pod within a service's encoded entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct AddressSpans {
    pub v4: AddressSpan,
    pub v6: AddressSpan,
}

impl AddressSpans {
    #[inline]
    pub fn family(&self, v4: bool) -> AddressSpan {
        if v4 { self.v4 } else { self.v6 }
    }
}

/// Settings of one service that replace those of its zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ServiceSettings {
    /// TTL in seconds.
    pub ttl: u32,
    /// Answer mode and maximum number of addresses for clients outside of clusters; `internal` is for those inside.
    pub external: AnswerLimits,
    pub internal: AnswerLimits,
    /// True if each client gets the same order every time (`sessionAffinity: ClientIP`).
    pub sticky: bool,
}

fn encode_limits(limits: AnswerLimits) -> [u8; 3] {
    let (mode, spare) = match limits.mode {
        AnswerMode::Ordered => (0, 0),
        AnswerMode::Nearest { spare } => (1, spare),
        AnswerMode::Single => (2, 0),
    };
    [mode, spare, limits.max_addresses]
}

fn decode_limits([mode, spare, max_addresses]: [u8; 3]) -> AnswerLimits {
    let mode = match mode {
        0 => AnswerMode::Ordered,
        1 => AnswerMode::Nearest { spare },
        _ => AnswerMode::Single,
    };
    AnswerLimits { mode, max_addresses }
}

#[inline]
fn u16_at(octets: &[u8], at: usize) -> u16 {
    u16::from_le_bytes(*octets_at(octets, at))
}

#[inline]
fn u32_at(octets: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(*octets_at(octets, at))
}

fn offset_at(octets: &[u8], at: usize) -> usize {
    u32_at(octets, at) as usize
}
