//! Fast path for [uniform](ServiceEntry::is_uniform) services: all their clusters have the same weight and
//! ports. Most services are uniform.
//!
//! Each candidate has one address, so ranking works on one 64-bit word per candidate instead of a list of
//! candidates. The answers equal those of the full path octet for octet, with the same random numbers.

use std::hint::cold_path;

use super::super::ClusterState;
use super::super::RR_HEADER;
use super::super::entry::{MAX_UNIFORM_CANDIDATES, ServiceEntry};
use super::super::random::{Draws, Random, SmallDraws};
use super::super::rrsets::rr_header;
use super::targets::{SRV_HEADER, TargetName, weight_scale, write_srv_header};
use super::{AnswerContext, ServiceView, UNRESPONSIVE_PENALTY};
use crate::load::Shedding;
use crate::model::ClusterId;
use crate::names::copy_short;
use crate::routing::{AnswerLimits, Tier};
use crate::wire::{HEADER_LENGTH, QUESTION_POINTER, pointer_to, rtype};

/// Length in octets of an A record whose owner is a compression pointer.
const A_RECORD: usize = RR_HEADER + 4;

/// Maximum length of the A records of a [uniform](ServiceEntry::is_uniform) service in octets.
pub const MAX_UNIFORM_ANSWER: usize = MAX_UNIFORM_CANDIDATES * A_RECORD;

// 12! is below 2³², as `SmallDraws` requires.
const _: () = assert!(MAX_UNIFORM_CANDIDATES <= 12);

/// Returns the number of addresses from index `from` on that are in the same band.
#[inline(always)]
fn band_length(ranked: &[RankedAddress], from: usize) -> usize {
    equal_prefix_length(ranked, from, RankedAddress::tier)
}

/// Returns the number of addresses from index `from` on that have the same rank.
#[inline(always)]
fn group_length(ranked: &[RankedAddress], from: usize) -> usize {
    equal_prefix_length(ranked, from, RankedAddress::rank)
}

/// Returns the number of addresses from index `from` on with the same key. Equal keys are consecutive.
#[inline(always)]
fn equal_prefix_length(ranked: &[RankedAddress], from: usize, key: impl Fn(RankedAddress) -> u64) -> usize {
    // Usually all keys are equal, or already the next one differs. The loop is written out, because iterator
    // functions are not always inlined.
    match ranked.last() {
        Some(&last) if key(last) != key(ranked[from]) => {
            let mut count = 1;
            while key(ranked[from + count]) == key(ranked[from]) {
                count += 1;
            }
            count
        }
        _ => ranked.len() - from,
    }
}

/// Sorts by rank. Addresses of one rank keep the order of the entry.
///
/// Up to three addresses are sorted without branches on their values, which would often be mispredicted if
/// clients are in many places.
#[inline(always)]
fn sort(ranked: &mut [RankedAddress]) {
    let in_order = |a: RankedAddress, b: RankedAddress| (RankedAddress(a.0.min(b.0)), RankedAddress(a.0.max(b.0)));
    match ranked {
        [] | [_] => {}
        [a, b] => (*a, *b) = in_order(*a, *b),
        [a, b, c] => {
            (*a, *b) = in_order(*a, *b);
            (*b, *c) = in_order(*b, *c);
            (*a, *b) = in_order(*a, *b);
        }
        _ => {
            cold_path();
            sort_many(ranked);
        }
    }
}

// Kept out of line, so that the common case needs fewer registers.
#[inline(never)]
fn sort_many(ranked: &mut [RankedAddress]) {
    for end in (1..ranked.len()).rev() {
        let mut highest = ranked[0].0;
        for n in 0..end {
            let next = ranked[n + 1].0;
            ranked[n] = RankedAddress(highest.min(next));
            highest = highest.max(next);
        }
        ranked[end] = RankedAddress(highest);
    }
}

/// Draws the index of a weight like [`draw_weighted`](super::draw_weighted). `total` is the sum of the
/// weights.
fn draw_with_total(weights: &[u32], total: u32, draws: &mut Draws<'_>) -> usize {
    let mut ticket = draws.below(total.max(1));
    for (n, weight) in weights.iter().enumerate() {
        if ticket < *weight {
            return n;
        }
        ticket -= weight;
    }
    0
}

impl ServiceView<'_> {
    /// Reports whether load and cluster states do not affect the answer.
    #[inline(always)]
    fn ignores_load(&self) -> bool {
        self.entry.is_uniform_without_load() && self.context.unimpaired
    }

    /// Returns each candidate's address in this view, in the order of the entry.
    #[inline(always)]
    fn candidate_addresses<'i>(
        &self,
        ranked: &'i mut [RankedAddress; MAX_UNIFORM_CANDIDATES],
    ) -> &'i mut [RankedAddress] {
        let ranked = &mut ranked[..self.entry.len().min(MAX_UNIFORM_CANDIDATES)];
        for (n, (address, (cluster, addresses))) in ranked.iter_mut().zip(self.entry.uniform_candidates()).enumerate() {
            let tier = self.context.proximities[cluster.index()].tier;
            // The ingress address is stored before the clusterIP.
            let [ingress, cluster_ip] = [addresses as u32, (addresses >> 32) as u32];
            *address = RankedAddress::new(tier, n, if tier == Tier::OWN_CLUSTER { cluster_ip } else { ingress });
        }
        ranked
    }

    /// Writes the answer for a [uniform](ServiceEntry::is_uniform) service: A records, or with a `port` its
    /// SRV records and the addresses of their targets.
    ///
    /// The order is the one that [`write`](ServiceView::write) draws from the same `random`. Returns the
    /// length in octets and the number of records per section. Returns `None` and writes nothing if the
    /// records do not fit. `name` is the question's name in lower case, in which `S.N.Z` begins at
    /// `service_at`.
    ///
    /// `ONLY_READY` omits unready candidates of an entry that is [uniform among ready
    /// ones](ServiceEntry::is_uniform_among_ready).
    // A and SRV share this function, because most of the code is common and then needs less instruction cache.
    #[inline(always)]
    pub fn write_uniform<const ONLY_READY: bool>(
        &self,
        port: Option<u16>,
        name: &[u8],
        service_at: u8,
        out: &mut [u8],
        random: &mut Random,
    ) -> Option<(usize, [u16; 3])> {
        let (mut ranked, mut loads) = ([RankedAddress::default(); MAX_UNIFORM_CANDIDATES], CandidateLoads::default());
        let ignores_load = self.ignores_load();
        let (ranked, first_band) = self.rank::<ONLY_READY>(ignores_load, &mut ranked, &mut loads, random);
        if let Some(port) = port {
            let AnswerContext { cluster_states, ttl, .. } = self.context;
            let targets = UniformTargets { entry: self.entry, cluster_states, ttl, port };
            let count = ranked.len() as u16;
            return Some((targets.write(ranked, &loads, name, service_at, out)?, [count, 0, count]));
        }
        let count = ranked.len().min(self.context.limits.address_limit(first_band, None));
        let records = out.get_mut(..count * A_RECORD)?.as_chunks_mut().0;
        if has_ties(ranked) {
            match ignores_load {
                true => shuffle_bands(ranked, first_band, count, random),
                false => shuffle_groups(ranked, count, &loads, self.entry, random),
            }
        }
        self.write_addresses(records, ranked);
        Some((count * A_RECORD, [count as u16, 0, 0]))
    }

    /// Writes one A record for each element of `records`.
    #[inline(always)]
    fn write_addresses(&self, records: &mut [[u8; A_RECORD]], ranked: &[RankedAddress]) {
        let header = ARecordHeader::new(self.context.ttl);
        for (record, address) in records.iter_mut().zip(ranked) {
            *record = header.with_address(address.bits());
        }
    }

    /// Ranks the candidates by band (group of equally preferred clusters), then by penalty. Returns them with
    /// the length of the first band.
    ///
    /// `loads` receives the loads that affect the weights. `ignores_load` is the result of the function with
    /// this name, which the caller has already called.
    #[inline(always)]
    fn rank<'i, const ONLY_READY: bool>(
        &self,
        ignores_load: bool,
        ranked: &'i mut [RankedAddress; MAX_UNIFORM_CANDIDATES],
        loads: &mut CandidateLoads,
        random: &mut Random,
    ) -> (&'i mut [RankedAddress], usize) {
        let ranked = self.candidate_addresses(ranked);
        let depends_on_load = !ignores_load && self.apply_load(ranked, loads);
        let ranked = if ONLY_READY { keep_ready(self.entry, ranked) } else { ranked };
        sort(ranked);
        let first_band = band_length(ranked, 0);
        let first_band = if depends_on_load && first_band < ranked.len() {
            swap_bands_by_load(ranked, first_band, loads, random)
        } else {
            first_band
        };
        (ranked, first_band)
    }

    /// Moves overloaded candidates behind all others, and those of unresponsive clusters to the end of their
    /// band. Reports whether load affects the answer.
    #[inline(always)]
    fn apply_load(&self, ranked: &mut [RankedAddress], loads: &mut CandidateLoads) -> bool {
        let (mut any_bits, mut common_bits) = (0, Shedding::OVERLOADED);
        for (n, load) in self.entry.compact_loads().enumerate() {
            loads.0[n] = load;
            (any_bits, common_bits) = (any_bits | load, common_bits & load);
        }
        if !self.context.unimpaired {
            cold_path();
            (any_bits, common_bits) = apply_impairments(self.entry, self.context.cluster_states, ranked, loads);
        }
        // Load is ignored if no candidate has any, or if all are overloaded.
        if any_bits == 0 || common_bits != 0 {
            *loads = CandidateLoads::default();
            return false;
        }
        if any_bits & Shedding::OVERLOADED != 0 {
            for (address, load) in ranked.iter_mut().zip(loads.0) {
                *address = if load & Shedding::OVERLOADED == 0 { *address } else { address.overloaded() };
            }
        }
        true
    }
}

/// A record at the question's name, without its address.
#[derive(Clone, Copy)]
pub(in crate::table) struct ARecordHeader(u128);

impl ARecordHeader {
    /// `ttl` is in seconds.
    #[inline(always)]
    pub fn new(ttl: u32) -> ARecordHeader {
        let mut header = [0; A_RECORD];
        header[..RR_HEADER].copy_from_slice(&rr_header(QUESTION_POINTER, rtype::A, ttl, 4));
        ARecordHeader(u128::from_le_bytes(header))
    }

    /// Returns the record with this address, whose octets are in little-endian order.
    #[inline(always)]
    fn with_address(self, address: u32) -> [u8; A_RECORD] {
        (self.0 | u128::from(address) << (8 * RR_HEADER)).to_le_bytes()
    }
}

/// [Uniform](ServiceEntry::is_uniform) service whose candidates are all equally preferred, and whose answers
/// do not depend on load. Only the random order of the addresses differs between answers.
///
/// External clients get such answers if their location does not matter.
pub struct EqualCandidates<'a> {
    entry: ServiceEntry<'a>,
    header: ARecordHeader,
    limits: AnswerLimits,
}

impl<'a> EqualCandidates<'a> {
    #[inline(always)]
    pub(in crate::table) fn new(
        entry: ServiceEntry<'a>,
        header: ARecordHeader,
        limits: AnswerLimits,
    ) -> EqualCandidates<'a> {
        debug_assert!(entry.is_uniform_without_load());
        EqualCandidates { entry, header, limits }
    }

    /// Writes A records and returns the same values as [`ServiceView::write_uniform`].
    #[inline(always)]
    pub fn write(self, out: &mut [u8; MAX_UNIFORM_ANSWER], random: &mut Random) -> (usize, [u16; 3]) {
        // All records are written in the order of the entry and then swapped in place.
        let (records, addresses) = (out.as_chunks_mut().0, self.entry.uniform_addresses());
        for (record, addresses) in records.iter_mut().zip(addresses) {
            *record = self.header.with_address(u64::from_le_bytes(*addresses) as u32);
        }
        let len = addresses.len().min(MAX_UNIFORM_CANDIDATES);
        let count = self.limits.equal_address_count(len);
        let mut draws = SmallDraws::new(random);
        // The last record needs no draw.
        for n in 0..count.min(len - 1) {
            records.swap(n, n + draws.below((len - n) as u32) as usize);
        }
        (count * A_RECORD, [count as u16, 0, 0])
    }
}

/// Inputs for the SRV records of a port. This type is used instead of `ServiceView`, which would have to be
/// stored in memory for each answer.
struct UniformTargets<'a> {
    entry: ServiceEntry<'a>,
    cluster_states: &'a [ClusterState],
    /// TTL in seconds.
    ttl: u32,
    port: u16,
}

impl UniformTargets<'_> {
    /// Writes the SRV records and then the addresses of their targets, in the order of `ranked`. Returns the
    /// length in octets. Returns `None` and writes nothing if they do not fit.
    #[inline(never)]
    fn write(
        self,
        ranked: &[RankedAddress],
        loads: &CandidateLoads,
        name: &[u8],
        service_at: u8,
        out: &mut [u8],
    ) -> Option<usize> {
        let UniformTargets { entry, cluster_states, ttl, port } = self;
        let (clusters, weight) = (entry.uniform_clusters(), entry.uniform_weight());
        // Every target ends in `S.N.Z`, which is the end of the question's name.
        let service_at = usize::from(service_at);
        let service = &name[service_at..];
        let prefix = |address: &RankedAddress| {
            let cluster = ClusterId(u16::from_le_bytes(clusters[address.index()]));
            TargetName::for_cluster(&cluster_states[cluster.index()].wire_label)
        };
        let prefixes: usize = ranked.iter().map(|address| prefix(address).len()).sum();
        let octets = 2 * prefixes + ranked.len() * (SRV_HEADER + service.len() + A_RECORD);
        let mut rest = out.get_mut(..octets)?;
        let header = rr_header(QUESTION_POINTER, rtype::SRV, ttl, 0);
        let weights = |address: &RankedAddress| loads.scale_weight(weight, *address).max(1) as u16;
        let scale = weight_scale(ranked.iter().map(weights));
        let (mut priority, mut tier) = (0, ranked[0].tier());
        for address in ranked {
            if address.tier() != tier {
                (priority, tier) = (priority + 10, address.tier());
            }
            let weight = weights(address) * scale;
            let prefix = prefix(address);
            let (record, following) = rest.split_at_mut(SRV_HEADER + prefix.len() + service.len());
            let target = write_srv_header(record, &header, [priority + address.penalty(), weight, port]);
            // Targets must not be compressed (RFC 2782).
            copy_short(service, prefix.write(target));
            rest = following;
        }
        let header = rr_header(pointer_to(HEADER_LENGTH + service_at), rtype::A, ttl, 4);
        for address in ranked {
            let prefix = prefix(address);
            let (record, following) = rest.split_at_mut(prefix.len() + A_RECORD);
            prefix.write_address(record, &header, &address.bits().to_le_bytes());
            rest = following;
        }
        Some(octets)
    }
}

// The following functions do not take a `ServiceView`, which would have to be stored in memory for each answer.

/// Returns the addresses of ready candidates, in the order of the entry.
fn keep_ready<'i>(entry: ServiceEntry<'_>, ranked: &'i mut [RankedAddress]) -> &'i mut [RankedAddress] {
    let mut count = 0;
    for (n, _) in entry.compact_readiness().enumerate().filter(|(_, ready)| *ready) {
        ranked[count] = ranked[n];
        count += 1;
    }
    &mut ranked[..count]
}

/// Applies cluster states: combines the loads of cluster and service, and moves candidates of unresponsive
/// clusters back. Returns the bits that any load has and the [overload bit](Shedding::OVERLOADED) if all have
/// it.
#[inline(never)]
fn apply_impairments(
    entry: ServiceEntry<'_>,
    cluster_states: &[ClusterState],
    ranked: &mut [RankedAddress],
    loads: &mut CandidateLoads,
) -> (u16, u16) {
    let (mut any_bits, mut common_bits) = (0, Shedding::OVERLOADED);
    for ((address, load), (cluster, _)) in ranked.iter_mut().zip(&mut loads.0).zip(entry.uniform_candidates()) {
        let cluster_state = &cluster_states[cluster.index()];
        *load = Shedding::from_bits(*load).combine(cluster_state.shedding()).to_bits();
        if cluster_state.is_unresponsive() {
            *address = address.unresponsive();
        }
        (any_bits, common_bits) = (any_bits | *load, common_bits & *load);
    }
    (any_bits, common_bits)
}

/// Puts the second band first in the part of the answers that the first band sheds. Returns the length of the
/// band that is first afterwards.
#[inline(always)]
fn swap_bands_by_load(
    ranked: &mut [RankedAddress],
    first_band: usize,
    loads: &CandidateLoads,
    random: &mut Random,
) -> usize {
    let mut fraction = loads.fraction(ranked[0]);
    for address in &ranked[1..first_band] {
        fraction = fraction.min(loads.fraction(*address));
    }
    let swap = random.below(255) < u32::from(fraction);
    let next = band_length(ranked, first_band);
    if (first_band, next) == (1, 1) {
        // A branch on the random result would often be mispredicted.
        let (first, second) = (ranked[0], ranked[1]);
        ranked[usize::from(swap)] = first;
        ranked[usize::from(!swap)] = second;
        1
    } else if swap {
        ranked[..first_band + next].rotate_left(first_band);
        next
    } else {
        first_band
    }
}

/// Reports whether two addresses have the same rank, so that an order has to be drawn.
#[inline(always)]
fn has_ties(ranked: &[RankedAddress]) -> bool {
    for n in 1..ranked.len() {
        if ranked[n - 1].rank() == ranked[n].rank() {
            return true;
        }
    }
    false
}

/// Draws the first `count` addresses, band by band, if no candidate sheds load. `first_band` is the length of
/// the first band.
#[inline(always)]
fn shuffle_bands(ranked: &mut [RankedAddress], first_band: usize, count: usize, random: &mut Random) {
    let mut draws = SmallDraws::new(random);
    // A band needs no more draws if one address remains or `count` is reached.
    let (mut n, mut remaining) = (0, first_band);
    loop {
        while remaining > 1 && n < count {
            ranked.swap(n, n + draws.below(remaining as u32) as usize);
            (n, remaining) = (n + 1, remaining - 1);
        }
        n += remaining;
        if n >= count {
            break;
        }
        remaining = band_length(ranked, n);
    }
}

/// Draws the first `count` addresses, rank by rank, with weights reduced by load.
#[inline(never)]
fn shuffle_groups(
    ranked: &mut [RankedAddress],
    count: usize,
    loads: &CandidateLoads,
    entry: ServiceEntry<'_>,
    random: &mut Random,
) {
    let full_weight = entry.uniform_weight();
    let mut draws = Draws::new(random);
    let mut n = 0;
    while n < count {
        let group = group_length(ranked, n);
        if group > 1 {
            shuffle_group(&mut ranked[n..n + group], count - n, loads, full_weight, &mut draws);
        }
        n += group;
    }
}

/// Draws the first `count` addresses of a group.
#[inline(always)]
fn shuffle_group(
    group: &mut [RankedAddress],
    count: usize,
    loads: &CandidateLoads,
    full_weight: u32,
    draws: &mut Draws<'_>,
) {
    let mut weights = [0; MAX_UNIFORM_CANDIDATES];
    let weights = &mut weights[..group.len()];
    for (weight, address) in weights.iter_mut().zip(&*group) {
        *weight = loads.scale_weight(full_weight, *address);
    }
    let even = weights.iter().all(|weight| *weight == weights[0]);
    let mut total: u32 = weights.iter().sum();
    // The last address needs no draw.
    for n in 0..count.min(group.len() - 1) {
        let drawn = match even {
            true => draws.below((group.len() - n) as u32) as usize,
            false => draw_with_total(&weights[n..], total, draws),
        };
        group.swap(n, n + drawn);
        weights.swap(n, n + drawn);
        total -= weights[n];
    }
}

/// [Shedding bits](Shedding::to_bits) of each candidate, by its index in the entry.
#[derive(Clone, Copy, Default)]
struct CandidateLoads([u16; MAX_UNIFORM_CANDIDATES]);

impl CandidateLoads {
    /// Returns the candidate's weight after shedding.
    #[inline(always)]
    fn scale_weight(&self, weight: u32, address: RankedAddress) -> u32 {
        Shedding::from_bits(self.0[address.index()]).scale_weight(weight)
    }

    #[inline(always)]
    fn fraction(&self, address: RankedAddress) -> u8 {
        self.0[address.index()] as u8
    }
}

/// Band, penalty, index in the entry and address of a candidate in one word, which sorts in this order.
#[derive(Clone, Copy, Default)]
struct RankedAddress(u64);

/// Bit that is set if the cluster's API server is unresponsive.
const UNRESPONSIVE: u64 = 1 << 48;

impl RankedAddress {
    /// `address` has its octets in little-endian order.
    #[inline(always)]
    fn new(tier: Tier, index: usize, address: u32) -> RankedAddress {
        RankedAddress(u64::from(tier.number()) << 49 | (index as u64) << 32 | u64::from(address))
    }

    /// Returns the band.
    #[inline(always)]
    fn tier(self) -> u64 {
        self.0 >> 49
    }

    /// Returns band and penalty, which determine the order.
    #[inline(always)]
    fn rank(self) -> u64 {
        self.0 >> 48
    }

    /// Moves the address to the overloaded band of its tier.
    #[inline(always)]
    fn overloaded(self) -> RankedAddress {
        RankedAddress(self.0 | u64::from(Tier::COUNT) << 49)
    }

    fn unresponsive(self) -> RankedAddress {
        RankedAddress(self.0 | UNRESPONSIVE)
    }

    /// Returns the same penalty as [`VisibleCandidate::penalty`](super::VisibleCandidate::penalty).
    #[inline]
    fn penalty(self) -> u16 {
        if self.0 & UNRESPONSIVE == 0 { 0 } else { u16::from(UNRESPONSIVE_PENALTY) }
    }

    /// Returns the candidate's index in the entry.
    #[inline(always)]
    fn index(self) -> usize {
        (self.0 >> 32) as usize % MAX_UNIFORM_CANDIDATES
    }

    /// Returns the address as passed to `new`.
    #[inline(always)]
    fn bits(self) -> u32 {
        self.0 as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_sorted_by_rank_and_keep_their_order_within_a_rank() {
        let mut random = Random::new(5);
        for round in 0..2_000 {
            let address = |n| RankedAddress::new(Tier::new(random.below(4) as u8), n, random.below(3));
            let mut ranked: Vec<RankedAddress> = (0..round % (MAX_UNIFORM_CANDIDATES + 1)).map(address).collect();
            // `sort_by_key` is stable.
            let mut expected = ranked.clone();
            expected.sort_by_key(|address| address.rank());
            sort(&mut ranked);
            assert_eq!(
                ranked.iter().map(|address| address.0).collect::<Vec<_>>(),
                expected.iter().map(|i| i.0).collect::<Vec<_>>()
            );
        }
    }
}
