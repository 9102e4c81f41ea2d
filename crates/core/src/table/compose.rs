//! Composition of answers: the records of one RRset are computed from a service's entry and the client's
//! view.
//!
//! Comments write names as `H.C.S.N.Z`: hostname of a pod, cluster, service, namespace, zone.
//!
//! Composing an answer allocates no memory. Each worker stores intermediate results in its [`Scratch`].

mod alias;
mod explanation;
mod sticky;
mod targets;
mod uniform;

use std::num::NonZero;

pub use alias::TieBreaker;
pub use explanation::EXPLAIN_LABEL;
pub use sticky::affinity_key;
use targets::{PortSelector, RequestedPorts, TargetSample};
pub(super) use uniform::ARecordHeader;
pub use uniform::{EqualCandidates, MAX_UNIFORM_ANSWER};

use super::entry::{AddressSpans, Host, IngressHealth, PortEntry, PortList, ServiceEntry, address_size, flag};
use super::random::{AddressOrder, Draws, Random};
use super::rrsets::rr_header;
use super::{ClusterState, MIN_TTL, RR_HEADER, max_rrset_addresses};
use crate::load::Shedding;
use crate::model::{ClusterId, Protocol};
use crate::names::NameLabels;
use crate::routing::{AnswerLimits, Band, CandidateState, CandidateSummary, Proximity, Selection, Tier};
use crate::settings::{FamilyRule, MAX_CLUSTERS};
use crate::wire::response::MessageSection;
use crate::wire::{MessageWriter, pointer_to, rtype};

/// Maximum size of a group that is ordered by weighted random draws. The order of a larger group ignores the weights.
const MAX_WEIGHTED_GROUP: usize = 255;

/// Client's view, zone policy and cluster states that an answer depends on.
#[derive(Clone, Copy)]
pub struct AnswerContext<'a> {
    /// Proximity of each cluster, indexed by `ClusterId`.
    pub(super) proximities: &'a [Proximity],
    /// State of each cluster, indexed by `ClusterId`.
    pub(super) cluster_states: &'a [ClusterState],
    /// True if no cluster sheds load, is unresponsive or lost most of its services.
    pub(super) unimpaired: bool,
    pub(super) families: FamilyRule,
    /// TTL in seconds.
    pub(super) ttl: u32,
    pub(super) limits: AnswerLimits,
    /// Maximum number of pods, and of SRV records, in an answer.
    pub(super) max_pods: u16,
    /// True if the client is inside a cluster.
    pub(super) internal: bool,
    /// True if the zone has the names of the MCS DNS specification.
    pub(super) mcs: bool,
    /// Apex of the zone in wire form.
    pub(super) apex: &'a [u8],
}

/// Candidate (usually a cluster that has the service) that exists in the client's view.
#[derive(Clone, Copy)]
pub(super) struct VisibleCandidate {
    state: CandidateState,
    cluster: ClusterId,
    weight: u16,
    shedding: Shedding,
    flags: u8,
    /// Offset of the port list.
    ports: u32,
    /// Offset of the pods, if clients in this view reach them. The addresses are then those of the pods.
    pods: Option<NonZero<u32>>,
    addresses: AddressSpans,
    /// Number of suspect IPv4 and IPv6 addresses. They follow the other addresses of their family.
    suspect: [u8; 2],
    /// True if the cluster's API server is unresponsive.
    unresponsive: bool,
    /// Offset after the aliases, which are returned instead of the addresses.
    aliases: Option<NonZero<u32>>,
}

impl VisibleCandidate {
    fn suspect_count(&self, v4: bool) -> u32 {
        u32::from(self.suspect[usize::from(!v4)])
    }

    /// Returns the number of addresses that are not suspect. They are the first of their family.
    fn healthy_count(&self, v4: bool) -> u32 {
        self.addresses.family(v4).count - self.suspect_count(v4)
    }

    /// Returns the offset of each address in this order, suspect ones last.
    fn ordered_addresses(&self, v4: bool, order: AddressOrder) -> impl Iterator<Item = u32> {
        let (span, healthy, suspect) = (self.addresses.family(v4), self.healthy_count(v4), self.suspect_count(v4));
        let healthy_part = (0..healthy).map(move |n| order.index(n, healthy));
        let suspect_part = (0..suspect).map(move |n| healthy + order.index(n, suspect));
        healthy_part.chain(suspect_part).map(move |n| span.offset(n, v4))
    }

    /// Reports whether this family is down and the other one exists and is not down.
    fn has_better_family(&self, v4: bool) -> bool {
        let CandidateState { ipv4, ipv6, down, .. } = self.state;
        if v4 { down.ipv4 && ipv6 && !down.ipv6 } else { down.ipv6 && ipv4 && !down.ipv4 }
    }

    /// Reports whether all addresses are suspect.
    pub fn is_suspect(&self) -> bool {
        self.suspect != [0; 2] && [true, false].into_iter().all(|v4| self.healthy_count(v4) == 0)
    }

    pub fn is_unresponsive(&self) -> bool {
        self.unresponsive
    }

    /// Returns the rank within the band: 0, then suspect candidates, then those of unresponsive clusters,
    /// then those that are both.
    fn penalty(&self) -> u8 {
        (u8::from(self.is_suspect()) * SUSPECT_PENALTY) | (u8::from(self.unresponsive) * UNRESPONSIVE_PENALTY)
    }

    fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    pub fn is_import(&self) -> bool {
        self.has(flag::IMPORT)
    }

    pub fn state(&self) -> &CandidateState {
        &self.state
    }

    pub fn weight(&self) -> u16 {
        self.weight
    }

    pub fn addresses(&self) -> AddressSpans {
        self.addresses
    }

    pub fn aliases(&self) -> Option<NonZero<u32>> {
        self.aliases
    }
}

// Bits of a penalty. Within a band, candidates are ordered by penalty.
const SUSPECT_PENALTY: u8 = 1;
const UNRESPONSIVE_PENALTY: u8 = 2;

impl AsRef<CandidateState> for VisibleCandidate {
    fn as_ref(&self) -> &CandidateState {
        &self.state
    }
}

/// Address for an answer, with its weight and group, before it is written to the message.
#[derive(Clone, Copy)]
struct WeightedAddress {
    /// Offset of the address in the entry.
    offset: u32,
    weight: u16,
    /// Number of its group. Addresses of one group are put into a random order.
    group: u16,
}

/// Buffers and intermediate results for composing one answer.
pub struct Scratch {
    candidates: Vec<VisibleCandidate>,
    summary: CandidateSummary,
    /// True if each band is one group: no shared addresses, no pods, no penalties, and at most one address of
    /// a family per candidate.
    is_simple: bool,
    /// Upper bound of the penalties, usually 0.
    max_penalty: u8,
    /// True if a candidate has aliases, which are host names of load balancers.
    has_aliases: bool,
    /// True if a candidate has several addresses of one family.
    has_several_addresses: bool,
    /// Order of the addresses of each candidate in this answer.
    address_order: AddressOrder,
    /// Part of the SRV records that this answer contains, or `None` if it contains all.
    target_sample: Option<TargetSample>,
    addresses: Vec<WeightedAddress>,
}

impl Scratch {
    pub fn new() -> Scratch {
        Scratch {
            candidates: Vec::with_capacity(MAX_CLUSTERS),
            summary: CandidateSummary::default(),
            is_simple: false,
            max_penalty: 0,
            has_aliases: false,
            has_several_addresses: false,
            address_order: AddressOrder::UNCHANGED,
            target_sample: None,
            addresses: Vec::with_capacity(max_rrset_addresses(true)),
        }
    }
}

impl Scratch {
    pub(super) fn candidates(&self) -> &[VisibleCandidate] {
        &self.candidates
    }

    pub(super) fn summary(&self) -> CandidateSummary {
        self.summary
    }

    /// Puts the second-best band first in a fraction of the answers if the best band sheds load. `includes`
    /// reports whether a candidate is in the answer.
    ///
    /// This is the lowest shed fraction among the best band's candidates, so a candidate without load does
    /// not lose clients.
    #[inline]
    fn swap_bands_by_load(&mut self, random: &mut Random, includes: impl Fn(&VisibleCandidate) -> bool) {
        if self.summary.is_loaded() {
            let Scratch { candidates, summary, .. } = self;
            let includes = &includes;
            let candidates_in = |band: Band| candidates.iter().filter(move |c| c.state.band == band && includes(c));
            let mut bands = summary.bands().filter(|band| candidates_in(*band).next().is_some());
            if let (Some(best), Some(next)) = (bands.next(), bands.next()) {
                let fraction = candidates_in(best).map(|c| c.shedding.fraction).min().unwrap_or(0);
                if random.below(255) < u32::from(fraction) {
                    summary.swap_bands(best, next);
                }
            }
        }
    }
}

/// Applies load to bands and weights. Load is ignored if all candidates with an address are overloaded.
#[cold]
fn apply_shedding(candidates: &mut [VisibleCandidate], summary: &mut CandidateSummary) {
    let with_address = || candidates.iter().filter(|c| c.state.has_address());
    if with_address().all(|c| c.shedding.overloaded) {
        candidates.iter_mut().for_each(|c| c.shedding = Shedding::default());
        return;
    }
    summary.clear_bands();
    for c in candidates {
        c.state.band = c.state.band.overloaded(c.shedding.overloaded);
        c.weight = c.shedding.scale_weight(c.weight.into()) as u16;
        if c.state.has_address() {
            summary.add_band(c.state.band);
        }
    }
}

impl Default for Scratch {
    fn default() -> Self {
        Scratch::new()
    }
}

/// Data that a service has at a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceLookup {
    Rrset(ServiceRrset),
    /// NODATA: the name exists, but not with this type. `pending`: the service has no address yet.
    NoData {
        pending: bool,
    },
    /// NXDOMAIN: neither the name nor a name below it exists.
    NotFound,
}

/// RRset of a service, as found by a lookup. [`ServiceView::write`] writes it to the answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServiceRrset(RrsetKind);

impl ServiceRrset {
    /// Reports whether the answer fails open: it includes down candidates, because all are drained or down.
    /// `scratch` must be unchanged since the lookup.
    pub fn fails_open(self, scratch: &Scratch) -> bool {
        match self.0 {
            RrsetKind::Addresses { v4, source } if source.is_service() => scratch.summary.selection(v4).fails_open(),
            RrsetKind::Targets { selection, .. } => selection.fails_open(),
            RrsetKind::Alias { selection, .. } => selection.is_some_and(Selection::fails_open),
            // The query names this cluster or host, so health does not matter.
            RrsetKind::Addresses { .. } => false,
        }
    }

    /// Reports whether content or order depends on the client's location.
    pub fn depends_on_location(self) -> bool {
        match self.0 {
            RrsetKind::Addresses { source, .. } => source.is_service(),
            RrsetKind::Targets { .. } => true,
            RrsetKind::Alias { selection, .. } => selection.is_some(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RrsetKind {
    Addresses {
        v4: bool,
        source: AddressSource,
    },
    /// SRV records of the selected candidates.
    Targets {
        ports: PortSelector,
        selection: Selection,
    },
    /// CNAME record with an alias of the candidate at this index in `Scratch::candidates`.
    Alias {
        candidate: u16,
        /// Selection of the candidate, or `None` at the name `C.S.N.Z`.
        selection: Option<Selection>,
    },
}

/// Part of a service whose addresses are returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AddressSource {
    /// Selected candidates, for the name `S.N.Z`.
    Service,
    /// Single candidate, at this index in `Scratch::candidates`, for the name `S.N.Z`. Used if a candidate
    /// has aliases, because a name with a CNAME record has no other data.
    Selected(u16),
    /// Candidate at this index in `Scratch::candidates`, at the name `C.S.N.Z`.
    Cluster(u16),
    /// Host at this offset in the entry, at the name `H.C.S.N.Z`.
    Host(u32),
}

impl AddressSource {
    /// Reports whether the addresses are those of the name `S.N.Z`.
    fn is_service(self) -> bool {
        matches!(self, AddressSource::Service | AddressSource::Selected(_))
    }
}

/// Service as it is visible in a client's view. The visible candidates are in the [`Scratch`], so only one
/// view is in use at a time.
pub struct ServiceView<'a> {
    entry: ServiceEntry<'a>,
    context: AnswerContext<'a>,
}

impl<'a> ServiceView<'a> {
    pub(super) fn new(entry: ServiceEntry<'a>, context: AnswerContext<'a>) -> ServiceView<'a> {
        ServiceView { entry, context }
    }

    /// Looks up the name with the labels `prefix` before `S.N.Z`. Returns `None` if the service does not
    /// exist in this view.
    ///
    /// `any`: the query type is ANY, which is answered with one RRset (RFC 8482). `tie_breaker` selects the
    /// candidate if the name stands for only one. [`write`](ServiceView::write) continues with the contents
    /// of `scratch`.
    pub fn look_up(
        &self,
        prefix: &[u8],
        qtype: u16,
        any: bool,
        scratch: &mut Scratch,
        tie_breaker: &mut TieBreaker<'_>,
    ) -> Option<ServiceLookup> {
        self.gather(scratch).then(|| self.find(prefix, qtype, any, scratch, tie_breaker))
    }

    /// Fills `scratch` with the visible candidates.
    pub(super) fn gather_candidates(&self, scratch: &mut Scratch) {
        self.gather(scratch);
    }

    /// Returns the TTL in seconds.
    pub(super) fn ttl(&self) -> u32 {
        self.context.ttl
    }

    /// Fills `scratch` with the visible candidates. Returns false if there are none, which means that the
    /// service does not exist.
    fn gather(&self, scratch: &mut Scratch) -> bool {
        let candidates = &mut scratch.candidates;
        candidates.clear();
        let mut summary = CandidateSummary::default();
        let (mut has_pods, mut has_several_addresses) = (false, false);
        let (mut max_penalty, mut has_aliases) = (0, false);
        let mut loaded = Shedding::default();
        for candidate in self.entry.candidates() {
            let cluster = candidate.cluster();
            let proximity = self.context.proximities[cluster.index()];
            if !candidate.is_visible_from(proximity) || !candidate.is_for(self.context.internal) {
                continue;
            }
            let (mut shedding, mut unresponsive) = (candidate.shedding(), false);
            if !self.context.unimpaired {
                let cluster_state = &self.context.cluster_states[cluster.index()];
                if cluster_state.has_lost(candidate, self.entry) {
                    continue;
                }
                (shedding, unresponsive) =
                    (shedding.combine(cluster_state.shedding()), cluster_state.is_unresponsive());
                max_penalty |= u8::from(unresponsive) * UNRESPONSIVE_PENALTY;
            }
            let pods = proximity.reaches_pods && candidate.has(flag::PODS);
            let pods = if pods { NonZero::new(candidate.pods_at()) } else { None };
            // Health and aliases only concern ingress addresses.
            let (mut health, mut aliases) = (IngressHealth::default(), None);
            let addresses = if let Some(at) = pods {
                self.entry.pods(at.get()).addresses()
            } else if proximity.reaches_pods && candidate.has(flag::HEADLESS) {
                AddressSpans::default()
            } else if proximity.tier == Tier::OWN_CLUSTER {
                candidate.cluster_ips()
            } else {
                if candidate.has_ingress_details() {
                    (health, aliases) = (candidate.health(), candidate.aliases_at());
                }
                candidate.ingress()
            };
            let state = CandidateState {
                band: Band::new(proximity.tier, false),
                ready: pods.is_some() || candidate.has(flag::READY),
                drained: candidate.weight() == 0,
                // Clients resolve an alias for both families.
                ipv4: addresses.v4.count > 0 || aliases.is_some(),
                ipv6: addresses.v6.count > 0 || aliases.is_some(),
                down: health.down,
            };
            summary.add(&state);
            has_pods |= pods.is_some();
            has_several_addresses |= addresses.v4.count > 1 || addresses.v6.count > 1;
            let suspect = health.suspect;
            max_penalty |= u8::from(suspect != [0; 2]) * SUSPECT_PENALTY;
            has_aliases |= aliases.is_some();
            // Drained candidates (weight 0) are only returned if all are drained, and then weigh the same.
            let weight = candidate.weight().max(1);
            let (flags, ports) = (candidate.flags(), candidate.ports_at());
            loaded = loaded.combine(shedding);
            candidates.push(VisibleCandidate {
                state,
                cluster,
                weight,
                shedding,
                flags,
                ports,
                pods,
                addresses,
                suspect,
                unresponsive,
                aliases,
            });
            if flags & flag::IMPORT != 0 {
                break;
            }
        }
        if loaded != Shedding::default() {
            apply_shedding(candidates, &mut summary);
        }
        scratch.summary = summary;
        scratch.is_simple = !self.entry.shares_addresses() && !has_pods && !has_several_addresses && max_penalty == 0;
        scratch.has_several_addresses = has_several_addresses;
        scratch.target_sample = None;
        scratch.max_penalty = max_penalty;
        scratch.has_aliases = has_aliases;
        !scratch.candidates.is_empty()
    }

    fn cluster_name(&self, cluster: ClusterId) -> &'a [u8] {
        self.context.cluster_states[cluster.index()].name.as_bytes()
    }

    /// Returns the cluster's name as a label in wire form.
    fn cluster_label(&self, cluster: ClusterId) -> &'a [u8] {
        &self.context.cluster_states[cluster.index()].wire_label
    }

    /// Returns the port lists of a candidate: one for each host if it has pods, otherwise that of the Service.
    fn port_lists(
        &self,
        candidate: &VisibleCandidate,
    ) -> impl Iterator<Item = (Option<Host<'a>>, PortList<'a>)> + use<'a> {
        let entry = self.entry;
        let hosts = candidate.pods.map(|at| entry.pods(at.get()).hosts()).into_iter().flatten();
        let own = candidate.pods.is_none().then(|| (None, entry.ports(candidate.ports)));
        own.into_iter().chain(hosts.map(|host| (Some(host), host.ports())))
    }

    /// Finds the data at the name with the labels `prefix` before `S.N.Z`.
    fn find(
        &self,
        prefix: &[u8],
        qtype: u16,
        any: bool,
        scratch: &mut Scratch,
        tie_breaker: &mut TieBreaker<'_>,
    ) -> ServiceLookup {
        let mut labels = NameLabels::new(prefix);
        match (labels.next(), labels.next(), labels.next()) {
            (None, _, _) => match scratch.has_aliases {
                true => self.find_selected(qtype, any, scratch, tie_breaker),
                false => self.find_service(qtype, any, scratch),
            },
            (Some(only), None, _) => match Protocol::from_label(only) {
                Some(protocol) => {
                    let named = |port: &PortEntry<'_>| port.has_label() && port.protocol() == protocol;
                    match self.find_port(named, scratch) {
                        Some(_) => ServiceLookup::NoData { pending: false },
                        None => ServiceLookup::NotFound,
                    }
                }
                // MCS DNS specification, section 2.3.4: clusters have no names of their own, but their pods
                // are below them.
                None if self.context.mcs => match self.find_cluster(only, scratch) {
                    Some(index) if scratch.candidates[index].pods.is_some() => ServiceLookup::NoData { pending: false },
                    Some(_) | None => ServiceLookup::NotFound,
                },
                None => match self.find_cluster(only, scratch) {
                    Some(index) if scratch.candidates[index].aliases.is_some() => {
                        ServiceLookup::Rrset(ServiceRrset(RrsetKind::Alias {
                            candidate: index as u16,
                            selection: None,
                        }))
                    }
                    Some(index) => address_rrset(
                        scratch.candidates[index].addresses,
                        AddressSource::Cluster(index as u16),
                        qtype,
                        any,
                    ),
                    None => ServiceLookup::NotFound,
                },
            },
            (Some(first), Some(last), None) => match Protocol::from_label(last) {
                Some(protocol) => self.find_named_port(first, protocol, qtype, any, scratch),
                None => {
                    let pods = self.find_cluster(last, scratch).and_then(|index| scratch.candidates[index].pods);
                    let host = pods.and_then(|at| self.entry.pods(at.get()).host(first));
                    match host.filter(|host| !host.has(flag::NAME_TOO_LONG)) {
                        Some(host) => {
                            address_rrset(host.addresses(), AddressSource::Host(host.offset as u32), qtype, any)
                        }
                        None => ServiceLookup::NotFound,
                    }
                }
            },
            (Some(_), Some(_), Some(_)) => ServiceLookup::NotFound,
        }
    }

    fn find_service(&self, qtype: u16, any: bool, scratch: &Scratch) -> ServiceLookup {
        let (ipv4, ipv6) = scratch.summary.families(self.context.families);
        let source = AddressSource::Service;
        if ipv4 && (qtype == rtype::A || any) {
            return ServiceLookup::Rrset(ServiceRrset(RrsetKind::Addresses { v4: true, source }));
        }
        if ipv6 && (qtype == rtype::AAAA || any) {
            return ServiceLookup::Rrset(ServiceRrset(RrsetKind::Addresses { v4: false, source }));
        }
        // In MCS zones, unnamed ports have no SRV records.
        let all_ports = RequestedPorts::All { only_named: self.context.mcs };
        let targets = if qtype == rtype::SRV || any { self.find_targets(all_ports, scratch) } else { None };
        targets.map_or(ServiceLookup::NoData { pending: !ipv4 && !ipv6 }, ServiceLookup::Rrset)
    }

    fn find_port(
        &self,
        matches: impl Fn(&PortEntry<'_>) -> bool,
        scratch: &Scratch,
    ) -> Option<(PortList<'a>, PortEntry<'a>)> {
        let mut lists = scratch.candidates.iter().flat_map(|candidate| self.port_lists(candidate));
        lists.find_map(|(_, list)| Some((list, list.into_iter().find(&matches)?)))
    }

    fn find_cluster(&self, name: &[u8], scratch: &Scratch) -> Option<usize> {
        scratch
            .candidates
            .iter()
            .position(|candidate| self.cluster_name(candidate.cluster) == name && !candidate.has(flag::NAME_TOO_LONG))
    }

    /// Reports whether the order depends on the client's address instead of a random number.
    pub fn is_sticky(&self) -> bool {
        self.entry.settings().is_some_and(|settings| settings.sticky)
    }

    /// Writes an RRset to the answer section. If it does not fit, writes a part of it and returns false; the caller
    /// then marks the message as [truncated](MessageWriter::set_truncated).
    ///
    /// `owner` is the offset of the owner name in the message. `affinity` is the [`affinity_key`] if the
    /// service [is sticky](ServiceView::is_sticky).
    #[must_use]
    pub fn write(
        &self,
        rrset: ServiceRrset,
        writer: &mut MessageWriter<'_>,
        owner: usize,
        scratch: &mut Scratch,
        random: &mut Random,
        affinity: Option<u64>,
    ) -> bool {
        match rrset.0 {
            RrsetKind::Addresses { v4, source: AddressSource::Service } => {
                let selection = scratch.summary.selection(v4);
                scratch.swap_bands_by_load(random, |c| selection.includes(&c.state) && c.state.has_family(v4));
            }
            RrsetKind::Targets { selection, .. } => {
                scratch.swap_bands_by_load(random, |c| selection.includes(&c.state))
            }
            RrsetKind::Addresses { .. } | RrsetKind::Alias { .. } => {}
        }
        // With session affinity, a client also keeps its address within the cluster, so their order must not change.
        scratch.address_order = match affinity {
            None if scratch.has_several_addresses => AddressOrder::draw(random),
            _ => AddressOrder::UNCHANGED,
        };
        match rrset.0 {
            RrsetKind::Addresses { v4, source } => {
                let limit = self.collect_addresses(v4, source, scratch);
                if let Some(affinity) = affinity {
                    self.order_by_affinity(v4, source, scratch, affinity);
                }
                let ttl = match source.is_service() {
                    true => self.answer_ttl(scratch.summary.selection(v4)),
                    false => self.context.ttl,
                };
                let addresses = &mut scratch.addresses[..];
                let mut count = addresses.len().min(limit);
                let size = RR_HEADER + address_size(v4);
                let mut is_complete = true;
                if count * size > writer.free_space() {
                    count = writer.free_space() / size;
                    is_complete = writer.accepts_subset() && count > 0;
                }
                let space = writer.reserve_records(MessageSection::Answer, count * size, count as u16);
                let Some(target) = space else { return false };
                let (owner, octets) = (pointer_to(owner), self.entry.octets());
                let head = |rtype| rr_header(owner, rtype, ttl, address_size(v4) as u16);
                match v4 {
                    true => write_shuffled::<{ RR_HEADER + 4 }, 4>(target, &head(rtype::A), octets, addresses, random),
                    false => {
                        write_shuffled::<{ RR_HEADER + 16 }, 16>(target, &head(rtype::AAAA), octets, addresses, random)
                    }
                }
                is_complete
            }
            RrsetKind::Targets { ports, selection } => {
                self.write_targets(self.requested_ports(ports), selection, writer, owner, scratch, random)
            }
            RrsetKind::Alias { candidate, selection } => {
                let ttl = selection.map_or(self.context.ttl, |selection| self.answer_ttl(selection));
                self.write_alias(&scratch.candidates[usize::from(candidate)], ttl, writer, owner, random)
            }
        }
    }

    /// Returns the maximum number of pods if the answer contains pods.
    fn pod_limit(&self, has_pods: bool) -> Option<u16> {
        has_pods.then_some(self.context.max_pods)
    }

    /// Collects the addresses of an RRset, ordered by group. Returns the maximum number for an answer.
    fn collect_addresses(&self, v4: bool, source: AddressSource, scratch: &mut Scratch) -> usize {
        scratch.addresses.clear();
        let limits = self.context.limits;
        let (span, has_pods) = match source {
            AddressSource::Service if scratch.is_simple => return ServiceView::collect_simple(v4, limits, scratch),
            AddressSource::Service => return self.collect_bands(v4, scratch),
            AddressSource::Cluster(index) | AddressSource::Selected(index) => {
                let candidate = &scratch.candidates[usize::from(index)];
                (candidate.addresses.family(v4), candidate.pods.is_some())
            }
            AddressSource::Host(offset) => (self.entry.host(offset as usize).addresses().family(v4), true),
        };
        let (order, count) = (scratch.address_order, span.count.min(max_rrset_addresses(v4) as u32));
        let address = |n| WeightedAddress { offset: span.offset(order.index(n, span.count), v4), weight: 1, group: 0 };
        scratch.addresses.extend((0..count).map(address));
        // All addresses are in one band.
        limits.address_limit(scratch.addresses.len(), self.pod_limit(has_pods))
    }

    /// Collects the same addresses as [`collect_bands`](ServiceView::collect_bands) if each band is one
    /// group. It takes 10 % fewer instructions.
    fn collect_simple(v4: bool, limits: AnswerLimits, scratch: &mut Scratch) -> usize {
        let Scratch { candidates, summary, addresses, .. } = scratch;
        let selection = summary.selection(v4);
        let mut best_count = 0;
        for band in summary.bands() {
            for c in in_band(candidates, band, selection).filter(|c| c.state.has_family(v4)) {
                addresses.push(WeightedAddress {
                    offset: c.addresses.family(v4).offset,
                    weight: c.weight,
                    group: u16::from(band.number()),
                });
            }
            if best_count == 0 {
                best_count = addresses.len();
            }
        }
        limits.address_limit(best_count, None)
    }

    /// Collects addresses by band, then by penalty, then by their position in the candidate: first addresses
    /// of all candidates come before second ones. An address of several clusters is included once, at its
    /// best position, with the sum of the weights.
    fn collect_bands(&self, v4: bool, scratch: &mut Scratch) -> usize {
        let limits = self.context.limits;
        let Scratch { candidates, summary, addresses, max_penalty, address_order, .. } = scratch;
        let selection = summary.selection(v4);
        let max_count = max_rrset_addresses(v4);
        let has_pods = candidates.iter().any(|c| c.pods.is_some() && selection.includes(&c.state));
        let max_pods = self.pod_limit(has_pods);
        let merge = self.entry.shares_addresses();
        // Every mode returns at most this many addresses. Later ones are still needed if their weights are merged.
        let enough = if has_pods { max_count } else { usize::from(limits.max_addresses) };
        let (mut group, mut best_count) = (0, 0);
        for band in summary.bands() {
            let band = || in_band(candidates, band, selection);
            // Pods form one group: a second pod is no worse than the first.
            let one_group = band().any(|c| c.pods.is_some());
            let mut has_healthy = false;
            for penalty in 0..=*max_penalty {
                let (suspect, unresponsive) = (penalty & SUSPECT_PENALTY != 0, penalty & UNRESPONSIVE_PENALTY != 0);
                // Index of the candidate's first address with this penalty, and number of such addresses.
                let part = |c: &VisibleCandidate| match (suspect, c.unresponsive == unresponsive) {
                    (_, false) => (0, 0),
                    (false, true) => (0, c.healthy_count(v4)),
                    (true, true) => (c.healthy_count(v4), c.suspect_count(v4)),
                };
                let depth = band().map(|c| part(c).1).max().unwrap_or(0);
                let before = addresses.len();
                for row in 0..depth {
                    if !merge && addresses.len() >= enough {
                        break;
                    }
                    for c in band() {
                        let (first, count) = part(c);
                        if row >= count {
                            continue;
                        }
                        let offset = c.addresses.family(v4).offset(first + address_order.index(row, count), v4);
                        let weight = c.weight;
                        if merge && let Some(known) = self.same_address(addresses, offset, v4) {
                            known.weight = known.weight.saturating_add(weight);
                        } else if addresses.len() < max_count {
                            addresses.push(WeightedAddress { offset, weight, group });
                        }
                    }
                    group += u16::from(!one_group);
                }
                group += 1;
                has_healthy |= !suspect && addresses.len() > before;
            }
            // If all addresses of a band are suspect, the answer includes the next band.
            if best_count == 0 && has_healthy {
                best_count = addresses.len();
            }
            // The answer is full without the next band.
            if !merge && best_count > 0 && addresses.len() >= limits.address_limit(best_count, max_pods) {
                break;
            }
        }
        let best_count = if best_count == 0 { addresses.len() } else { best_count };
        limits.address_limit(best_count, max_pods)
    }

    /// Returns the TTL. It is short if the answer fails open (includes unavailable clusters), so that clients
    /// soon repeat their queries.
    #[inline]
    fn answer_ttl(&self, selection: Selection) -> u32 {
        let ttl = self.context.ttl;
        if selection.fails_open() { ttl.min(MIN_TTL) } else { ttl }
    }

    fn same_address<'i>(
        &self,
        addresses: &'i mut [WeightedAddress],
        offset: u32,
        v4: bool,
    ) -> Option<&'i mut WeightedAddress> {
        let size = address_size(v4);
        let octets = self.entry.octets();
        let same =
            |address: &WeightedAddress| octets[address.offset as usize..][..size] == octets[offset as usize..][..size];
        addresses.iter_mut().find(|address| same(address))
    }
}

fn in_band(
    candidates: &[VisibleCandidate],
    band: Band,
    selection: Selection,
) -> impl Iterator<Item = &VisibleCandidate> + Clone {
    candidates.iter().filter(move |c| c.state.band == band && selection.includes(&c.state))
}

/// Returns the RRset with the addresses of a cluster or host.
fn address_rrset(addresses: AddressSpans, source: AddressSource, qtype: u16, any: bool) -> ServiceLookup {
    for (v4, rtype) in [(true, rtype::A), (false, rtype::AAAA)] {
        if addresses.family(v4).count > 0 && (qtype == rtype || any) {
            return ServiceLookup::Rrset(ServiceRrset(RrsetKind::Addresses { v4, source }));
        }
    }
    ServiceLookup::NoData { pending: addresses.is_empty() }
}

/// Fills `target` with address records. The order within each group is drawn while writing. The lengths of a
/// record (`SIZE`) and an address (`ADDRESS`) are constants, which makes each copy a single move.
fn write_shuffled<const SIZE: usize, const ADDRESS: usize>(
    target: &mut [u8],
    header: &[u8; RR_HEADER],
    octets: &[u8],
    addresses: &mut [WeightedAddress],
    random: &mut Random,
) {
    let mut draws = Draws::new(random);
    let mut out = target.as_chunks_mut::<SIZE>().0.iter_mut();
    let mut rest = addresses;
    while let Some(first) = rest.first().copied() {
        let (mut count, mut by_weight) = (1, false);
        while let Some(address) = rest.get(count).filter(|address| address.group == first.group) {
            by_weight |= address.weight != first.weight;
            count += 1;
        }
        by_weight &= count <= MAX_WEIGHTED_GROUP;
        let (mut group, others) = std::mem::take(&mut rest).split_at_mut(count);
        rest = others;
        while !group.is_empty() {
            let Some(block) = out.next() else { return };
            let drawn = match group.len() {
                1 => 0,
                _ if by_weight => draw_weighted(group.iter().map(|address| address.weight), &mut draws),
                count => draws.below(count as u32) as usize,
            };
            let WeightedAddress { offset, .. } = group[drawn];
            block[..RR_HEADER].copy_from_slice(header);
            block[RR_HEADER..].copy_from_slice(&octets[offset as usize..][..ADDRESS]);
            // The first remaining address replaces the drawn one.
            group[drawn] = group[0];
            group = &mut group[1..];
        }
    }
}

/// Returns the index of a weight, drawn with a probability in proportion to the weight.
fn draw_weighted(weights: impl Iterator<Item = u16> + Clone, draws: &mut Draws<'_>) -> usize {
    let total: u32 = weights.clone().map(u32::from).sum();
    let mut ticket = draws.below(total.max(1));
    for (i, weight) in weights.enumerate() {
        match ticket.checked_sub(u32::from(weight)) {
            Some(rest) => ticket = rest,
            None => return i,
        }
    }
    0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weighted_draws_follow_the_weights() {
        let mut random = Random::new(7);
        let mut draws = Draws::new(&mut random);
        let mut hits = [0u32; 3];
        for _ in 0..60_000 {
            hits[draw_weighted([100, 200, 300].into_iter(), &mut draws)] += 1;
        }
        // The tolerance exceeds five standard deviations of a binomial distribution with n = 60,000.
        for (hit, expected) in hits.iter().zip([10_000u32, 20_000, 30_000]) {
            assert!(hit.abs_diff(expected) < 620, "{hits:?}");
        }
    }
}
