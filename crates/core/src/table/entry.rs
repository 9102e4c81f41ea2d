//! Binary layout of a service in one zone, which is one entry of the name map (`map.rs`).
//!
//! An entry holds each address, port list and health state once. Selection and order depend on the client and
//! are computed for each answer (`compose.rs`). [`ClusterState`](super::ClusterState) contains the state of a
//! whole cluster, so a change of it rewrites no entry. A service in three clusters takes 100 to 150 octets.
//!
//! Comments write names as `H.C.S.N.Z`: hostname of a pod, cluster, service, namespace, zone.
//!
//! Numbers are little-endian, offsets count from the start of the entry, and lengths in octets are in parentheses.
//!
//! # General layout
//!
//! ```text
//! head         name length (1), kind (1), number of candidates (2), zone (1), labels of `S.N`
//! settings     only with WITH_SETTINGS: TTL (4), limits of external and internal answers (3 each), sticky (1)
//! candidates   21 octets each: imports first, then ordered by cluster
//! data         for each candidate: new port lists, aliases, addresses, pods
//!
//! candidate     0  cluster (2)
//!               2  weight (2)
//!               4  flags (1), see `flag`
//!               5  share of answers that list other clusters first, in 255ths (1)
//!               6  number of addresses (1 each): ingress IPv4, ingress IPv6, clusterIP IPv4, clusterIP IPv6
//!              10  offset of the port list (4)
//!              14  offset of the addresses (4)
//!              18  ingress flags (1), see `ingress_flag`
//!              19  number of suspect ingress addresses (1 each): IPv4, IPv6; they are the last of their family
//!
//! aliases      only with ALIASES: names in wire form, then their total length (2); the addresses follow
//! addresses    ingress IPv4, clusterIP IPv4, ingress IPv6, clusterIP IPv6
//! pods         only with PODS, directly after the addresses: number of IPv4 addresses, IPv6 addresses and
//!              hosts (4 each), addresses, offset of each host (4), hosts
//! host         label length (1), label, flags (1), number of IPv4 and IPv6 addresses (2 each),
//!              offset of the port list (4), addresses
//! port list    number of ports (2) with DISTINCT_NAMES in the highest bit, ports
//! port         flags and protocol (1), number (2), name length (1), name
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
//! states       only with WITH_STATES, for each candidate: bits of its `Shedding` and UNREADY (2)
//! port list    ports of every candidate
//! ```

use std::borrow::Cow;
use std::net::IpAddr;
use std::num::NonZero;

use super::map::{NameKey, append_head, entry_name, name_end};
use super::port_comparison::PortComparison;
use crate::load::Shedding;
use crate::model::{ClusterId, Label, Port, Protocol};
use crate::names::{Name, names_equal, split_first_name};
use crate::routing::{AnswerLimits, PerFamily, Proximity, Tier};
use crate::settings::AnswerMode;

/// Length of a candidate in octets.
const CANDIDATE_OCTETS: usize = 21;
/// Offsets of fields in a candidate.
const PORTS_AT: usize = 10;
const ADDRESSES_AT: usize = 14;
const HEALTH_AT: usize = 18;
/// Maximum number of candidates of a uniform service.
pub(super) const MAX_UNIFORM_CANDIDATES: usize = 8;
/// Length of a port without its name in octets.
const PORT_HEADER: usize = 4;

// Values of `kind` in the head.
const SERVICE: u8 = 0;
/// Kind of a service in which several candidates have the same address.
const SERVICE_WITH_SHARED_ADDRESSES: u8 = 1;
/// Kind of a service whose entry has the compact layout.
const UNIFORM_SERVICE: u8 = 2;
pub(super) const NAMESPACE: u8 = 3;
/// Flag of `kind`: a compact entry has states, because a candidate sheds load or is not ready.
const WITH_STATES: u8 = 1 << 5;
/// Flag of `kind`: a candidate of a compact entry is not ready. Unready candidates are omitted from answers,
/// unless none is ready.
const WITH_UNREADY: u8 = 1 << 6;
/// Bit of a candidate's state in a compact entry; the other bits are those of [`Shedding`].
const UNREADY: u16 = 1 << 15;
/// Flag of `kind`: the service has settings that differ from those of its zone.
const WITH_SETTINGS: u8 = 1 << 4;
/// Length of the settings in octets.
const SETTINGS_OCTETS: usize = 11;

/// Flags of a candidate; hosts use [`STATIC`](flag::STATIC) and [`NAME_TOO_LONG`](flag::NAME_TOO_LONG).
pub(super) mod flag {
    /// Flag of a candidate with an endpoint that is ready and serving.
    pub const READY: u8 = 1;
    /// Flag of a candidate whose ingress addresses are for other clusters and external clients.
    pub const EXPOSED: u8 = 1 << 1;
    /// Flag of a candidate whose Service is headless and has ready pods; [`HEADLESS`] is set too.
    pub const PODS: u8 = 1 << 2;
    /// Flag of a name that the zone file replaces: the file has data at this name, or a zone cut or DNAME
    /// above it. SRV answers do not include the addresses of such a name.
    pub const STATIC: u8 = 1 << 3;
    /// Flag of a name that exceeds the limits of DNS and therefore does not exist.
    pub const NAME_TOO_LONG: u8 = 1 << 4;
    /// Flag of a candidate whose Service has `clusterIP: None`.
    pub const HEADLESS: u8 = 1 << 5;
    /// Flag of a candidate whose service is overloaded in this cluster, see
    /// [`Shedding::overloaded`](crate::load::Shedding::overloaded).
    pub const OVERLOADED: u8 = 1 << 6;
    /// Flag of a candidate that is a ServiceImport. Answers to clients inside its cluster contain only this
    /// candidate. Other answers never contain it.
    pub const IMPORT: u8 = 1 << 7;
}

/// Flags of a candidate for clients that use its ingress addresses.
mod ingress_flag {
    /// Families whose addresses are all down: bit 0 is IPv4, bit 1 is IPv6.
    pub const DOWN: u8 = 0b11;
    // A cluster has two candidates if external and internal clients get different addresses.
    pub const EXTERNAL_ONLY: u8 = 1 << 2;
    pub const INTERNAL_ONLY: u8 = 1 << 3;
    /// Flag of a candidate whose load balancers have host names, which are returned as CNAME records instead
    /// of addresses.
    pub const ALIASES: u8 = 1 << 4;
}

/// Clients that a candidate is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientGroup {
    All,
    /// Clients outside all clusters.
    External,
    /// Clients inside any cluster.
    Internal,
}

/// Flag of a port list: no two ports share name and protocol.
const DISTINCT_NAMES: u16 = 1 << 15;
/// Flag of a port: an earlier port of the list has the same number.
pub(super) const REPEATED_NUMBER: u8 = 1 << 6;
/// Flag of a port: an earlier port of the list is equal.
pub(super) const REPEATED_PORT: u8 = 1 << 7;

#[inline]
fn u16_at(octets: &[u8], at: usize) -> u16 {
    u16::from_le_bytes([octets[at], octets[at + 1]])
}

#[inline]
fn u32_at(octets: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([octets[at], octets[at + 1], octets[at + 2], octets[at + 3]])
}

fn offset_at(octets: &[u8], at: usize) -> usize {
    u32_at(octets, at) as usize
}

/// Decoder for a service's entry in the name map.
#[derive(Debug, Clone, Copy)]
pub struct ServiceEntry<'a>(&'a [u8]);

#[derive(Debug, Clone, Copy)]
pub(super) struct CandidateEntry {
    fields: [u8; CANDIDATE_OCTETS],
}

/// State of a candidate that changes while its Service stays the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RuntimeState {
    pub ready: bool,
    /// Shedding by the load that was published for this service.
    pub shedding: Shedding,
}

/// Health of a candidate's ingress addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct IngressHealth {
    /// Families whose addresses are all down. If only some addresses of a family are down, the entry does not
    /// contain them.
    pub down: PerFamily,
    /// Number of suspect IPv4 and IPv6 addresses. They follow the other addresses of their family.
    pub suspect: [u8; 2],
}

/// Ready pods of a headless service in one cluster.
#[derive(Debug, Clone, Copy)]
pub(super) struct PodList<'a> {
    octets: &'a [u8],
    offset: usize,
}

/// Pods with the same hostname. Their records have the owner name `H.C.S.N.Z`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Host<'a> {
    octets: &'a [u8],
    /// Offset in the entry.
    pub offset: usize,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct PortList<'a> {
    octets: &'a [u8],
    offset: usize,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct PortEntry<'a> {
    flags: u8,
    pub number: u16,
    pub name: &'a [u8],
    /// Offset in the entry.
    pub offset: usize,
}

/// Returns the length of an address in octets.
#[inline]
pub(super) fn address_size(v4: bool) -> usize {
    if v4 { 4 } else { 16 }
}

/// Consecutive addresses of one family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct AddressSpan {
    /// Offset in the entry.
    pub offset: u32,
    pub count: u32,
}

impl AddressSpan {
    /// Returns the offset of the `n`th address.
    #[inline]
    pub fn offset(self, n: u32, v4: bool) -> u32 {
        self.offset + n * address_size(v4) as u32
    }

    /// Returns the offset of each address.
    pub fn offsets(self, v4: bool) -> impl Iterator<Item = u32> {
        (0..self.count).map(move |n| self.offset(n, v4))
    }
}

/// Settings of one service that replace those of its zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ServiceSettings {
    /// TTL in seconds.
    pub ttl: u32,
    /// Limits of answers to external and internal clients.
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

/// IPv4 and IPv6 addresses of a candidate or host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct AddressSpans {
    pub v4: AddressSpan,
    pub v6: AddressSpan,
}

impl AddressSpans {
    #[inline]
    pub fn family(&self, v4: bool) -> AddressSpan {
        if v4 { self.v4 } else { self.v6 }
    }

    pub fn is_empty(&self) -> bool {
        self.v4.count + self.v6.count == 0
    }
}

impl<'a> ServiceEntry<'a> {
    /// Returns `None` if the entry is a namespace.
    pub(super) fn new(octets: &'a [u8]) -> Option<ServiceEntry<'a>> {
        (octets[1] != NAMESPACE).then_some(ServiceEntry(octets))
    }

    #[inline]
    pub(super) fn octets(self) -> &'a [u8] {
        self.0
    }

    /// Returns the labels of `S.N` in wire form.
    pub(super) fn name(self) -> &'a [u8] {
        entry_name(self.0)
    }

    /// Reports whether several candidates have the same address.
    #[inline]
    pub(super) fn shares_addresses(self) -> bool {
        self.0[1] & !WITH_SETTINGS == SERVICE_WITH_SHARED_ADDRESSES
    }

    /// Returns the settings that differ from the zone's. Uniform services have none.
    #[inline]
    pub(super) fn settings(self) -> Option<ServiceSettings> {
        (self.0[1] & WITH_SETTINGS != 0).then(|| self.read_settings())
    }

    #[cold]
    fn read_settings(self) -> ServiceSettings {
        let octets: &[u8; SETTINGS_OCTETS] =
            self.0[name_end(self.0)..].first_chunk().expect("settings follow the name if the kind says so");
        let [a, b, c, d, external @ .., i1, i2, i3, sticky] = *octets;
        ServiceSettings {
            ttl: u32::from_le_bytes([a, b, c, d]),
            external: decode_limits(external),
            internal: decode_limits([i1, i2, i3]),
            sticky: sticky != 0,
        }
    }

    /// Returns the offset of the candidates in the general layout.
    #[inline]
    fn candidates_at(self) -> usize {
        name_end(self.0) + if self.0[1] & WITH_SETTINGS == 0 { 0 } else { SETTINGS_OCTETS }
    }

    /// Reports whether the service is uniform, so that an answer only has to order the candidates.
    ///
    /// A uniform service has at most [`MAX_UNIFORM_CANDIDATES`] candidates with equal weights and ports. Each
    /// is exposed, not headless, and has one IPv4 ingress address and one IPv4 clusterIP. All are ready. All
    /// addresses are different, and none is suspect or down.
    #[inline]
    pub fn is_uniform(self) -> bool {
        self.0[1] & !WITH_STATES == UNIFORM_SERVICE
    }

    /// Reports whether the entry has the compact layout: it is uniform, or would be if all candidates were ready.
    #[inline]
    fn is_compact(self) -> bool {
        self.0[1] & !(WITH_STATES | WITH_UNREADY) == UNIFORM_SERVICE
    }

    /// Reports whether the ready candidates form a uniform service and others are not ready.
    #[inline]
    pub fn is_uniform_among_ready(self) -> bool {
        self.0[1] == UNIFORM_SERVICE | WITH_STATES | WITH_UNREADY && self.compact_readiness().any(|ready| ready)
    }

    /// Returns whether each candidate of a compact entry is ready, or no items if no state is stored.
    pub(super) fn compact_readiness(self) -> impl Iterator<Item = bool> {
        self.compact_states().map(|bits| bits & UNREADY == 0)
    }

    /// Reports whether the service is uniform and all its candidates are ready without shedding load.
    #[inline]
    pub(super) fn is_uniform_without_load(self) -> bool {
        self.0[1] == UNIFORM_SERVICE
    }

    /// Returns the weight of every candidate of a compact entry. Drained candidates are only returned if all
    /// are drained, so 0 counts as 1.
    #[inline]
    pub(super) fn uniform_weight(self) -> u32 {
        u32::from(u16_at(self.0, name_end(self.0)).max(1))
    }

    /// Returns the [shedding bits](Shedding::to_bits) of each candidate of a compact entry, or no items if no
    /// state is stored. Answers combine the bits of all candidates.
    #[inline(always)]
    pub(super) fn compact_loads(self) -> impl Iterator<Item = u16> + use<'a> {
        self.compact_states().map(|bits| bits & !UNREADY)
    }

    /// Returns the state of each candidate of a compact entry, or no items if none is stored.
    #[inline(always)]
    fn compact_states(self) -> impl Iterator<Item = u16> + use<'a> {
        let at = self.compact_states_at();
        let count = if self.is_uniform_without_load() { 0 } else { self.len().min(MAX_UNIFORM_CANDIDATES) };
        self.0[at..at + 2 * count].as_chunks().0.iter().map(|&load| u16::from_le_bytes(load))
    }

    /// Returns the offset of the states of a compact entry.
    #[inline(always)]
    fn compact_states_at(self) -> usize {
        name_end(self.0) + 2 + (2 + 8) * self.len()
    }

    /// Returns the cluster ids of a compact entry in their stored form.
    #[inline(always)]
    pub(super) fn uniform_clusters(self) -> &'a [[u8; 2]] {
        let at = name_end(self.0) + 2;
        self.0[at..at + 2 * self.len()].as_chunks().0
    }

    /// Returns each cluster of a compact entry with its ingress address (lower half) and clusterIP (upper half).
    #[inline(always)]
    pub(super) fn uniform_candidates(self) -> impl Iterator<Item = (ClusterId, u64)> {
        let clusters = self.uniform_clusters().iter().map(|&id| ClusterId(u16::from_le_bytes(id)));
        clusters.zip(self.uniform_addresses().iter().map(|&pair| u64::from_le_bytes(pair)))
    }

    /// Returns the ingress address and clusterIP of each candidate of a compact entry in their stored form.
    #[inline(always)]
    pub(super) fn uniform_addresses(self) -> &'a [[u8; 8]] {
        let at = name_end(self.0) + 2 + 2 * self.len();
        self.0[at..at + 8 * self.len()].as_chunks().0
    }

    /// Returns the ports of a compact entry.
    #[inline(always)]
    pub(super) fn uniform_ports(self) -> PortList<'a> {
        let each = 2 + 8 + if self.is_uniform_without_load() { 0 } else { 2 };
        PortList { octets: self.0, offset: name_end(self.0) + 2 + each * self.len() }
    }

    /// Returns the number of the port `_port._proto` of a compact entry. Returns `None` if no port or several
    /// ports have this name.
    pub fn uniform_port(self, port: &[u8], protocol: &[u8]) -> Option<u16> {
        let ports = self.uniform_ports();
        let protocol = Protocol::from_label(protocol)?;
        let name = port.strip_prefix(b"_").filter(|name| !name.is_empty())?;
        let found = ports.into_iter().find(|port| names_equal(port.name, name) && port.protocol() == protocol)?;
        ports.has_distinct_names().then_some(found.number)
    }

    #[inline]
    pub(super) fn len(self) -> usize {
        usize::from(u16_at(self.0, 2))
    }

    #[inline]
    pub(super) fn candidates(self) -> impl Iterator<Item = CandidateEntry> + use<'a> {
        (0..self.len()).map(move |n| self.candidate(n))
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
        let (at, count) = (name_end(self.0), self.len());
        let addresses = at + 2 + 2 * count;
        let RuntimeState { ready, shedding } =
            RuntimeState::from_bits(self.compact_states().nth(n).unwrap_or_default());
        let ready = if ready { flag::READY } else { 0 };
        let overloaded = if shedding.overloaded { flag::OVERLOADED } else { 0 };
        let mut fields = [0; CANDIDATE_OCTETS];
        fields[..2].copy_from_slice(&self.0[at + 2 + 2 * n..][..2]);
        fields[2..4].copy_from_slice(&self.0[at..at + 2]);
        fields[4..PORTS_AT].copy_from_slice(&[ready | flag::EXPOSED | overloaded, shedding.fraction, 1, 0, 1, 0]);
        fields[PORTS_AT..ADDRESSES_AT].copy_from_slice(&(self.uniform_ports().offset as u32).to_le_bytes());
        fields[ADDRESSES_AT..HEALTH_AT].copy_from_slice(&((addresses + 8 * n) as u32).to_le_bytes());
        CandidateEntry { fields }
    }

    pub(super) fn ports(self, at: u32) -> PortList<'a> {
        PortList { octets: self.0, offset: at as usize }
    }

    /// Writes this entry with new states to `octets`. `change` updates the state of each cluster's backend.
    pub(super) fn write_with_states(self, octets: &mut Vec<u8>, change: impl Fn(ClusterId, &mut RuntimeState)) {
        let changed_state = |candidate: CandidateEntry| {
            let mut state = candidate.state();
            // An import is no backend of the cluster.
            if !candidate.has(flag::IMPORT) {
                change(candidate.cluster(), &mut state);
            }
            state
        };
        octets.clear();
        if self.is_compact() {
            octets.extend_from_slice(&self.0[..self.compact_states_at()]);
            octets[1] = UNIFORM_SERVICE;
            append_compact_states(octets, self.candidates().map(changed_state));
            octets.extend_from_slice(&self.0[self.uniform_ports().offset..]);
            return;
        }
        octets.extend_from_slice(self.0);
        let fields = octets[self.candidates_at()..].chunks_exact_mut(CANDIDATE_OCTETS);
        for (candidate, fields) in self.candidates().zip(fields) {
            let RuntimeState { ready, shedding: Shedding { fraction, overloaded } } = changed_state(candidate);
            let mut flags = candidate.flags() & !(flag::READY | flag::OVERLOADED);
            flags |= if ready { flag::READY } else { 0 };
            flags |= if overloaded { flag::OVERLOADED } else { 0 };
            fields[4..6].copy_from_slice(&[flags, fraction]);
        }
    }

    /// Returns names in wire form. `end` comes from [`CandidateEntry::aliases_at`].
    pub(super) fn aliases(self, end: NonZero<u32>) -> impl Iterator<Item = &'a [u8]> + Clone {
        let end = end.get() as usize - 2;
        let mut rest = &self.0[end - usize::from(u16_at(self.0, end))..end];
        std::iter::from_fn(move || {
            let (name, others) = split_first_name(rest)?;
            rest = others;
            Some(name)
        })
    }

    pub(super) fn pods(self, at: u32) -> PodList<'a> {
        PodList { octets: self.0, offset: at as usize }
    }

    pub(super) fn host(self, at: usize) -> Host<'a> {
        Host { octets: self.0, offset: at }
    }

    pub(super) fn port(self, at: usize) -> PortEntry<'a> {
        read_port(self.0, at)
    }
}

impl CandidateEntry {
    #[inline]
    pub fn cluster(self) -> ClusterId {
        ClusterId(u16_at(&self.fields, 0))
    }

    #[inline]
    pub fn weight(self) -> u16 {
        u16_at(&self.fields, 2)
    }

    /// Reports whether the candidate exists for a view with this proximity to its cluster.
    #[inline]
    pub fn is_visible_from(self, proximity: Proximity) -> bool {
        proximity.tier == Tier::OWN_CLUSTER
            || proximity.reaches_pods && self.has(flag::HEADLESS)
            || self.has(flag::EXPOSED)
    }

    /// Reports whether the candidate is for internal or for external clients.
    #[inline]
    pub fn is_for(self, internal: bool) -> bool {
        self.fields[HEALTH_AT] & (if internal { ingress_flag::EXTERNAL_ONLY } else { ingress_flag::INTERNAL_ONLY }) == 0
    }

    #[inline]
    pub fn has(self, flag: u8) -> bool {
        self.flags() & flag != 0
    }

    #[inline]
    pub fn flags(self) -> u8 {
        self.fields[4]
    }

    /// Returns the shedding by the load that was published for this service in this cluster.
    #[inline]
    pub fn shedding(self) -> Shedding {
        Shedding { fraction: self.fields[5], overloaded: self.has(flag::OVERLOADED) }
    }

    fn state(self) -> RuntimeState {
        RuntimeState { ready: self.has(flag::READY), shedding: self.shedding() }
    }

    /// Reports whether any of the fields from [`HEALTH_AT`] on is set.
    #[inline]
    pub fn has_ingress_details(self) -> bool {
        self.fields[HEALTH_AT..] != [0; 3]
    }

    #[cold]
    pub fn health(self) -> IngressHealth {
        let [down, ipv4, ipv6] = [self.fields[HEALTH_AT], self.fields[HEALTH_AT + 1], self.fields[HEALTH_AT + 2]];
        IngressHealth { down: PerFamily { ipv4: down & 1 != 0, ipv6: down & 2 != 0 }, suspect: [ipv4, ipv6] }
    }

    /// Returns the offset of the addresses.
    #[inline]
    pub fn addresses_at(self) -> u32 {
        u32_at(&self.fields, ADDRESSES_AT)
    }

    /// Returns the offset after the [aliases](ServiceEntry::aliases), if there are any.
    #[inline]
    pub fn aliases_at(self) -> Option<NonZero<u32>> {
        if self.fields[HEALTH_AT] & ingress_flag::ALIASES == 0 { None } else { NonZero::new(self.addresses_at()) }
    }

    /// Returns the offset of the port list.
    #[inline]
    pub fn ports_at(self) -> u32 {
        u32_at(&self.fields, PORTS_AT)
    }

    /// Returns the number of ingress IPv4, clusterIP IPv4, ingress IPv6 and clusterIP IPv6 addresses, in
    /// storage order.
    #[inline]
    fn counts(self) -> [u32; 4] {
        let f = self.fields;
        [f[6], f[8], f[7], f[9]].map(u32::from)
    }

    #[inline]
    pub fn ingress(self) -> AddressSpans {
        let [i4, c4, i6, _] = self.counts();
        let at = self.addresses_at();
        AddressSpans {
            v4: AddressSpan { offset: at, count: i4 },
            v6: AddressSpan { offset: at + 4 * (i4 + c4), count: i6 },
        }
    }

    #[inline]
    pub fn cluster_ips(self) -> AddressSpans {
        let [i4, c4, i6, c6] = self.counts();
        let at = self.addresses_at();
        AddressSpans {
            v4: AddressSpan { offset: at + 4 * i4, count: c4 },
            v6: AddressSpan { offset: at + 4 * (i4 + c4) + 16 * i6, count: c6 },
        }
    }

    /// Returns the offset of the pods, which exist if [`flag::PODS`] is set.
    pub fn pods_at(self) -> u32 {
        let [i4, c4, i6, c6] = self.counts();
        self.addresses_at() + 4 * (i4 + c4) + 16 * (i6 + c6)
    }
}

impl<'a> PodList<'a> {
    pub fn addresses(self) -> AddressSpans {
        let (v4, v6) = (u32_at(self.octets, self.offset), u32_at(self.octets, self.offset + 4));
        let at = self.offset as u32 + 12;
        AddressSpans { v4: AddressSpan { offset: at, count: v4 }, v6: AddressSpan { offset: at + 4 * v4, count: v6 } }
    }

    /// Returns the offset of the hosts' offsets and the number of hosts.
    fn hosts_at(self) -> (usize, usize) {
        let addresses = self.addresses();
        let at = addresses.v6.offset + 16 * addresses.v6.count;
        (at as usize, offset_at(self.octets, self.offset + 8))
    }

    /// Returns the hosts ordered by label.
    pub fn hosts(self) -> impl Iterator<Item = Host<'a>> {
        let (at, count) = self.hosts_at();
        (0..count).map(move |n| Host { octets: self.octets, offset: offset_at(self.octets, at + 4 * n) })
    }

    pub fn host(self, label: &[u8]) -> Option<Host<'a>> {
        let (at, count) = self.hosts_at();
        let host = |n: usize| Host { octets: self.octets, offset: offset_at(self.octets, at + 4 * n) };
        let (mut low, mut high) = (0, count);
        while low < high {
            let middle = low.midpoint(high);
            match host(middle).label().cmp(label) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Equal => return Some(host(middle)),
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        None
    }
}

impl<'a> Host<'a> {
    pub fn label(self) -> &'a [u8] {
        &self.octets[self.offset + 1..][..usize::from(self.octets[self.offset])]
    }

    /// Returns the offset after the label.
    fn after_label(self) -> usize {
        self.offset + 1 + usize::from(self.octets[self.offset])
    }

    pub fn has(self, flag: u8) -> bool {
        self.octets[self.after_label()] & flag != 0
    }

    pub fn addresses(self) -> AddressSpans {
        let at = self.after_label();
        let [v4, v6] = [1, 3].map(|n| u32::from(u16_at(self.octets, at + n)));
        let at = at as u32 + 9;
        AddressSpans { v4: AddressSpan { offset: at, count: v4 }, v6: AddressSpan { offset: at + 4 * v4, count: v6 } }
    }

    pub fn ports(self) -> PortList<'a> {
        PortList { octets: self.octets, offset: offset_at(self.octets, self.after_label() + 5) }
    }
}

fn read_port(octets: &[u8], at: usize) -> PortEntry<'_> {
    PortEntry {
        flags: octets[at],
        number: u16_at(octets, at + 1),
        name: &octets[at + PORT_HEADER..][..usize::from(octets[at + 3])],
        offset: at,
    }
}

impl<'a> Iterator for PortListIter<'a> {
    type Item = PortEntry<'a>;

    fn next(&mut self) -> Option<PortEntry<'a>> {
        self.remaining = self.remaining.checked_sub(1)?;
        let port = read_port(self.octets, self.offset);
        self.offset += PORT_HEADER + port.name.len();
        Some(port)
    }
}

pub(super) struct PortListIter<'a> {
    octets: &'a [u8],
    offset: usize,
    remaining: u16,
}

impl<'a> IntoIterator for PortList<'a> {
    type Item = PortEntry<'a>;
    type IntoIter = PortListIter<'a>;

    fn into_iter(self) -> PortListIter<'a> {
        PortListIter {
            octets: self.octets,
            offset: self.offset + 2,
            remaining: u16_at(self.octets, self.offset) & !DISTINCT_NAMES,
        }
    }
}

impl PortList<'_> {
    /// Reports whether no two ports share name and protocol, so each `_port._proto` has one SRV record per target.
    pub fn has_distinct_names(self) -> bool {
        u16_at(self.octets, self.offset) & DISTINCT_NAMES != 0
    }

    /// Returns the offset in the entry.
    pub fn offset(self) -> u32 {
        self.offset as u32
    }
}

impl PortEntry<'_> {
    pub fn protocol(&self) -> Protocol {
        Protocol::ALL[usize::from(self.flags & 3)]
    }

    /// Reports whether `_port` is a valid label of at most 63 octets.
    pub fn has_label(&self) -> bool {
        (1..63).contains(&self.name.len())
    }

    /// Reports whether another port of the list has the same number, and is named or earlier. At the service's own
    /// name, both are one SRV record.
    pub fn repeats_number(&self) -> bool {
        self.flags & REPEATED_NUMBER != 0
    }

    /// Reports whether an equal port is earlier in the list.
    pub fn repeats(&self) -> bool {
        self.flags & REPEATED_PORT != 0
    }

    /// Reports whether both ports have the same name `_port._proto.S.N.Z`.
    pub fn is_named_like(&self, other: &PortEntry<'_>) -> bool {
        self.name == other.name && self.flags & 3 == other.flags & 3
    }
}

/// Data from which a candidate (usually a cluster that has the service) is encoded.
pub(super) struct CandidateParts<'a> {
    pub cluster: ClusterId,
    pub clients: ClientGroup,
    pub weight: u16,
    /// Flags except [`flag::PODS`] and [`flag::OVERLOADED`], which the encoder sets.
    pub flags: u8,
    pub shedding: Shedding,
    pub health: IngressHealth,
    /// Host names of the load balancers, which other clusters and external clients get instead of ingress addresses.
    pub aliases: &'a [Name],
    pub ingress: &'a [IpAddr],
    pub cluster_ips: &'a [IpAddr],
    pub ports: &'a [Port],
    /// Hosts of a headless service's ready pods, ordered by label.
    pub hosts: &'a [HostParts<'a>],
    /// Addresses of all hosts, sorted and without duplicates.
    pub pod_addresses: &'a [IpAddr],
}

pub(super) struct HostParts<'a> {
    pub label: &'a Label,
    pub flags: u8,
    pub addresses: Vec<IpAddr>,
    pub ports: Cow<'a, [Port]>,
}

/// Maximum number of ingress addresses or clusterIPs of a family. The counter is one octet.
pub(super) const MAX_CANDIDATE_ADDRESSES: usize = 255;

/// Maximum number of port lists that a new list is compared with.
const MAX_COMPARED_PORT_LISTS: usize = 16;

/// Encoder for the entries of services in the name map. It reuses its buffers.
#[derive(Default)]
pub(super) struct Encoder {
    octets: Vec<u8>,
    candidates: usize,
    next: usize,
    /// Offset and length of the first port lists. Equal lists are stored once, and most are equal.
    port_lists: Vec<(usize, usize)>,
    port_comparison: PortComparison,
    /// Entry in the compact layout.
    compact: Vec<u8>,
}

impl Encoder {
    /// Starts an entry. `settings` is `None` if the zone's settings apply.
    pub fn begin(&mut self, key: NameKey<'_>, candidates: usize, settings: Option<ServiceSettings>) {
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

    /// Appends a candidate. Imports come first, then all others ordered by cluster. Addresses beyond
    /// [`MAX_CANDIDATE_ADDRESSES`] are omitted.
    pub fn push(&mut self, parts: &CandidateParts<'_>) {
        debug_assert!(self.next < self.candidates);
        let ports = self.append_ports(parts.ports);
        // Port lists of hosts come first, because pods must directly follow the addresses.
        let mut host_ports: Vec<u32> = Vec::with_capacity(parts.hosts.len());
        for (n, host) in parts.hosts.iter().enumerate() {
            // Most pods share one list in memory.
            let same = n.checked_sub(1).filter(|before| std::ptr::eq(&*parts.hosts[*before].ports, &*host.ports));
            let at = same.map_or_else(|| self.append_ports(&host.ports), |before| host_ports[before]);
            host_ports.push(at);
        }
        if !parts.aliases.is_empty() {
            let before = self.octets.len();
            parts.aliases.iter().for_each(|name| self.octets.extend_from_slice(name.as_wire()));
            let length = (self.octets.len() - before) as u16;
            self.octets.extend_from_slice(&length.to_le_bytes());
        }
        let at = self.octets.len() as u32;
        // Same order as in `CandidateEntry::counts`.
        let counts =
            [true, false].map(|v4| [parts.ingress, parts.cluster_ips].map(|list| self.append_family(list, v4)));
        let [[i4, c4], [i6, c6]] = counts;
        let mut flags = parts.flags;
        if !parts.hosts.is_empty() {
            flags |= flag::PODS;
            self.append_pods(parts, &host_ports);
        }
        let start = ServiceEntry(&self.octets).candidates_at() + self.next * CANDIDATE_OCTETS;
        let fields = &mut self.octets[start..start + CANDIDATE_OCTETS];
        fields[..2].copy_from_slice(&parts.cluster.0.to_le_bytes());
        fields[2..4].copy_from_slice(&parts.weight.to_le_bytes());
        let Shedding { fraction, overloaded } = parts.shedding;
        flags |= if overloaded { flag::OVERLOADED } else { 0 };
        fields[4..PORTS_AT].copy_from_slice(&[flags, fraction, i4, i6, c4, c6]);
        fields[PORTS_AT..ADDRESSES_AT].copy_from_slice(&ports.to_le_bytes());
        fields[ADDRESSES_AT..HEALTH_AT].copy_from_slice(&at.to_le_bytes());
        let IngressHealth { down, suspect: [suspect4, suspect6] } = parts.health;
        let down = u8::from(down.ipv4) | u8::from(down.ipv6) << 1;
        let clients = match parts.clients {
            ClientGroup::All => 0,
            ClientGroup::External => ingress_flag::EXTERNAL_ONLY,
            ClientGroup::Internal => ingress_flag::INTERNAL_ONLY,
        };
        let aliases = if parts.aliases.is_empty() { 0 } else { ingress_flag::ALIASES };
        fields[HEALTH_AT..].copy_from_slice(&[down | clients | aliases, suspect4.min(i4), suspect6.min(i6)]);
        self.next += 1;
    }

    /// Appends the addresses of a family and returns their number.
    fn append_family(&mut self, list: &[IpAddr], v4: bool) -> u8 {
        let addresses = list.iter().filter(|a| a.is_ipv4() == v4).take(MAX_CANDIDATE_ADDRESSES);
        let mut count = 0;
        for address in addresses {
            append_address(&mut self.octets, address);
            count += 1;
        }
        count
    }

    fn append_pods(&mut self, parts: &CandidateParts<'_>, host_ports: &[u32]) {
        let (hosts, all) = (parts.hosts, parts.pod_addresses);
        let v4 = all.iter().filter(|a| a.is_ipv4()).count();
        for count in [v4, all.len() - v4, hosts.len()] {
            self.octets.extend_from_slice(&(count as u32).to_le_bytes());
        }
        // Sorted addresses: IPv4 comes before IPv6.
        all.iter().for_each(|address| append_address(&mut self.octets, address));
        let index = self.octets.len();
        self.octets.resize(index + 4 * hosts.len(), 0);
        for (n, (host, ports)) in hosts.iter().zip(host_ports).enumerate() {
            let at = self.octets.len() as u32;
            self.octets[index + 4 * n..][..4].copy_from_slice(&at.to_le_bytes());
            self.octets.push(host.label.as_bytes().len() as u8);
            self.octets.extend_from_slice(host.label.as_bytes());
            self.octets.push(host.flags);
            let max_addresses = usize::from(u16::MAX);
            let families =
                [true, false].map(|v4| host.addresses.iter().filter(move |a| a.is_ipv4() == v4).take(max_addresses));
            for family in families.clone() {
                self.octets.extend_from_slice(&(family.count() as u16).to_le_bytes());
            }
            self.octets.extend_from_slice(&ports.to_le_bytes());
            families.into_iter().flatten().for_each(|address| append_address(&mut self.octets, address));
        }
    }

    /// Returns the offset of an equal port list, which is appended if there is none.
    fn append_ports(&mut self, ports: &[Port]) -> u32 {
        let ports = &ports[..ports.len().min(usize::from(!DISTINCT_NAMES))];
        let at = self.octets.len();
        let has_distinct_names = self.port_comparison.compare(ports);
        let head = ports.len() as u16 | if has_distinct_names { DISTINCT_NAMES } else { 0 };
        self.octets.extend_from_slice(&head.to_le_bytes());
        for (port, flags) in ports.iter().zip(&self.port_comparison.flags) {
            let name = port.name.as_ref().map_or(&[][..], Label::as_bytes);
            self.octets.push(flags | port.protocol as u8);
            self.octets.extend_from_slice(&port.number.get().to_le_bytes());
            self.octets.push(name.len() as u8);
            self.octets.extend_from_slice(name);
        }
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

    /// Finishes the entry and returns it. `shares_addresses`: several candidates have the same address.
    pub fn end(&mut self, shares_addresses: bool) -> &[u8] {
        debug_assert_eq!(self.next, self.candidates);
        let entry = ServiceEntry(&self.octets);
        let first = entry.candidates().next().map(|c| (c.weight(), c.ports_at()));
        let uniform = |c: CandidateEntry| {
            let has_details = c.fields[HEALTH_AT] & !ingress_flag::DOWN != 0;
            let flags = c.flags() & !(flag::OVERLOADED | flag::READY);
            let healthy = c.health() == IngressHealth::default() && !has_details;
            let is_uniform = healthy && flags == flag::EXPOSED && c.counts() == [1, 1, 0, 0];
            is_uniform && first == Some((c.weight(), c.ports_at()))
        };
        if shares_addresses {
            self.octets[1] |= SERVICE_WITH_SHARED_ADDRESSES;
        } else if self.octets[1] == SERVICE
            && (1..=MAX_UNIFORM_CANDIDATES).contains(&self.candidates)
            && entry.candidates().all(uniform)
        {
            return self.write_compact();
        }
        &self.octets
    }

    /// Converts the entry to the compact layout.
    fn write_compact(&mut self) -> &[u8] {
        let Encoder { octets, compact, .. } = self;
        let entry = ServiceEntry(octets);
        let (start, count) = (name_end(octets), entry.len());
        let first = entry.candidate(0);
        // The entry has one port list, directly followed by the addresses.
        let (ports, addresses) = (first.ports_at() as usize, first.addresses_at() as usize);
        compact.clear();
        compact.extend_from_slice(&octets[..start]);
        compact[1] = UNIFORM_SERVICE;
        compact.extend_from_slice(&first.weight().to_le_bytes());
        entry.candidates().for_each(|c| compact.extend_from_slice(&c.cluster().0.to_le_bytes()));
        compact.extend_from_slice(&octets[addresses..addresses + 8 * count]);
        append_compact_states(compact, entry.candidates().map(CandidateEntry::state));
        compact.extend_from_slice(&octets[ports..addresses]);
        compact
    }
}

impl RuntimeState {
    /// Returns the bits for a compact entry, or 0 for a ready candidate without load.
    fn to_bits(self) -> u16 {
        self.shedding.to_bits() | if self.ready { 0 } else { UNREADY }
    }

    fn from_bits(bits: u16) -> RuntimeState {
        RuntimeState { ready: bits & UNREADY == 0, shedding: Shedding::from_bits(bits) }
    }
}

/// Appends the states of a compact entry's candidates, in order. If all are 0, no state is stored.
fn append_compact_states(octets: &mut Vec<u8>, states: impl Iterator<Item = RuntimeState>) {
    let (at, mut any) = (octets.len(), 0);
    for state in states.map(RuntimeState::to_bits) {
        octets.extend_from_slice(&state.to_le_bytes());
        any |= state;
    }
    if any == 0 {
        octets.truncate(at);
        return;
    }
    octets[1] |= WITH_STATES | if any & UNREADY == 0 { 0 } else { WITH_UNREADY };
}

fn append_address(octets: &mut Vec<u8>, address: &IpAddr) {
    match address {
        IpAddr::V4(a) => octets.extend_from_slice(&a.octets()),
        IpAddr::V6(a) => octets.extend_from_slice(&a.octets()),
    }
}
