//! Routing for [uniform](ServiceEntry::is_uniform) services: all their clusters have the same weight and
//! ports. Most services are uniform.
//!
//! Each candidate has one address, so ranking works on one 64-bit word per candidate instead of a list of
//! candidates. The answers equal those of the full path octet for octet, with the same random numbers.
//! `gateways.rs` uses the same ranking for host names, whose gateways can have several addresses.

mod gateways;
mod ranked;

use std::hint::cold_path;

pub use gateways::RankedGateways;
pub use ranked::RankedAddress;
use ranked::{band_length, group_length, sort};

use super::order::draw_weighted;
use super::targets::{PRIORITY_STEP, WeightScale};
use super::{ServiceView, SrvNumbers, TargetName};
use crate::dns::wire::record::{A_RECORD, ARecordHeader, swap_addresses};
use crate::location::DistanceRank;
use crate::model::ClusterId;
use crate::random::{Draws, Random, SmallDraws};
use crate::table::entry::MAX_UNIFORM_CANDIDATES;
use crate::table::{AnswerLimits, ClusterState, PinnedTable, ServiceEntry, Zone};

// 12! is below 2³², as `SmallDraws` requires.
const _: () = assert!(MAX_UNIFORM_CANDIDATES <= 12);

impl ServiceView<'_> {
    /// Fills `ranked` with the address that this client gets for each cluster, in stored order. Returns the filled part.
    #[inline(always)]
    fn candidate_addresses<'i>(
        &self,
        ranked: &'i mut [RankedAddress; MAX_UNIFORM_CANDIDATES],
    ) -> &'i mut [RankedAddress] {
        let ranked = &mut ranked[..self.entry.len().min(MAX_UNIFORM_CANDIDATES)];
        for (n, (address, (cluster, addresses))) in ranked.iter_mut().zip(self.entry.uniform_candidates()).enumerate() {
            let distance = self.proximities[cluster.index()].distance;
            // The ingress address is stored before the clusterIP.
            let ingress = addresses as u32;
            let cluster_ip = (addresses >> 32) as u32;
            *address = RankedAddress::new(
                distance,
                n,
                if distance == DistanceRank::OWN_CLUSTER { cluster_ip } else { ingress },
            );
        }
        ranked
    }

    /// Sorts the clusters of a uniform service (equal weights and ports, one address each) by preference.
    ///
    /// `ranked` is an empty buffer that holds the result. Unready clusters are left out, unless all are.
    #[inline(always)]
    pub fn rank_uniform<'i>(&'i self, ranked: &'i mut [RankedAddress; MAX_UNIFORM_CANDIDATES]) -> UniformRanking<'i> {
        let mut ranked = self.candidate_addresses(ranked);
        if !self.unimpaired {
            cold_path();
            mark_impairments(self.entry, self.cluster_states, ranked);
        }
        if self.entry.has_states() {
            ranked = keep_ready(self.entry, ranked);
        }
        if !self.unimpaired {
            ranked = keep_undrained(self.entry, self.cluster_states, ranked);
        }
        sort(ranked);
        UniformRanking { view: self, first_band: band_length(ranked, 0), ranked }
    }
}

/// Clusters of a [uniform](ServiceEntry::is_uniform) service (equal weights and ports, one address each), sorted by
/// preference. Equally good clusters are not shuffled yet.
pub struct UniformRanking<'a> {
    view: &'a ServiceView<'a>,
    ranked: &'a mut [RankedAddress],
    /// Number of clusters at the start of `ranked` that form the most preferred group.
    first_band: usize,
}

impl<'a> UniformRanking<'a> {
    /// Returns the answer's addresses in order. With the same `random`, [`ServiceView::draw_addresses`] returns the same.
    #[inline(always)]
    pub fn draw_addresses(self, random: &mut Random) -> &'a [RankedAddress] {
        let UniformRanking { view, ranked, first_band } = self;
        let count = ranked.len().min(view.limits.address_limit(first_band, None));
        if has_ties(ranked) {
            if view.unimpaired {
                shuffle_bands(ranked, first_band, count, random);
            } else {
                shuffle_groups(ranked, count, random);
            }
        }
        &ranked[..count]
    }

    #[inline(always)]
    pub fn targets(self, port: u16) -> UniformTargets<'a> {
        let UniformRanking { view, ranked, .. } = self;
        UniformTargets { entry: view.entry, cluster_states: view.cluster_states, ranked, port }
    }
}

/// SRV targets for one port of a [uniform](ServiceEntry::is_uniform) service (its clusters have equal weights and ports).
/// This type does not refer to the `ServiceView`, so that the compiler can keep the view in registers.
pub struct UniformTargets<'a> {
    entry: ServiceEntry<'a>,
    cluster_states: &'a [ClusterState],
    ranked: &'a [RankedAddress],
    port: u16,
}

impl<'a> UniformTargets<'a> {
    /// Returns the name and the address of each target, best first.
    #[inline(always)]
    pub fn addresses(&self) -> impl ExactSizeIterator<Item = (TargetName<'a>, RankedAddress)> {
        let clusters = self.entry.uniform_clusters();
        let cluster_states = self.cluster_states;
        self.ranked.iter().map(move |address| {
            let cluster = ClusterId(u16::from_le_bytes(clusters[address.index()]));
            (TargetName::for_cluster(&cluster_states[cluster.index()].wire_label), *address)
        })
    }

    /// Calls `visit` with each SRV target and its priority, weight and port, like [`ServiceView::for_each_target`].
    #[inline(always)]
    pub fn for_each(&self, mut visit: impl FnMut(TargetName<'a>, SrvNumbers)) {
        let mut priority = 0;
        let mut band = self.ranked[0].band();
        for (name, address) in self.addresses() {
            if address.band() != band {
                priority += PRIORITY_STEP;
                band = address.band();
            }
            visit(name, [priority + address.penalty(), WeightScale::UNIT as u16, self.port]);
        }
    }
}

/// Addresses of a service whose clusters are all ready, equally weighted and equally near to the client
/// (see [`ServiceEntry::is_uniform`]). An answer only has to shuffle them.
///
/// This is the usual case for external clients whose location is unknown. Ranking would cost 230 more instructions.
pub struct EqualCandidates<'a> {
    addresses: &'a [[u8; 8]],
    limits: &'a AnswerLimits,
}

impl<'a> EqualCandidates<'a> {
    /// Prepares the answer for a service; `None` unless all external clients prefer all its clusters equally, or get one
    /// cluster by its share.
    #[inline(always)]
    pub fn new(
        table: &PinnedTable<'_>,
        mut entry: ServiceEntry<'a>,
        zone: &'a Zone,
        random: &mut Random,
    ) -> Option<EqualCandidates<'a>> {
        if table.depends_on_location() || !table.is_unimpaired() {
            return None;
        }
        if !entry.is_uniform_and_ready() {
            if !entry.has_share_entries() || zone.has_hosts() {
                return None;
            }
            cold_path();
            entry = entry.draw_share_entry(random);
        }
        Some(EqualCandidates { addresses: entry.uniform_addresses(), limits: &zone.policy.external })
    }

    /// Fills `records` with the addresses, shuffled like [`UniformRanking::draw_addresses`], and returns how many the
    /// answer has.
    #[inline(always)]
    pub(crate) fn draw_into(self, records: &mut [[u8; A_RECORD]], header: ARecordHeader, random: &mut Random) -> usize {
        // All records are written in the order of the entry and then their addresses are swapped in place.
        for (record, addresses) in records.iter_mut().zip(self.addresses) {
            header.write(record, u64::from_le_bytes(*addresses) as u32);
        }
        let len = self.addresses.len().min(MAX_UNIFORM_CANDIDATES);
        let count = self.limits.equal_address_count(len);
        let mut draws = SmallDraws::new(random);
        // The last record needs no draw.
        for n in 0..count.min(len - 1) {
            let drawn = n + draws.below((len - n) as u32) as usize;
            swap_addresses(records, n, drawn);
        }
        count
    }
}

impl<'a> ServiceEntry<'a> {
    /// Reports whether a compact entry gives the right answers despite the states of whole clusters. These can leave it
    /// without a working cluster, and only the full path knows the further steps of the ladder.
    #[cold]
    #[inline(never)]
    pub(crate) fn is_sufficient_with(self, cluster_states: &[ClusterState]) -> bool {
        let states = self.uniform_candidates().map(|(cluster, _)| &cluster_states[cluster.index()]);
        if !self.has_groups() && !states.clone().any(ClusterState::is_drained) {
            return true;
        }
        if self.is_uniformly_drained() {
            return false;
        }
        // An entry without states has only ready clusters.
        let readiness = self.compact_readiness().map(|(serves_all, _)| serves_all).chain(std::iter::repeat(true));
        states.zip(readiness).any(|(state, ready)| ready && !state.is_drained() && !state.is_mass_unready())
    }

    /// Draws the entry of one cluster for an external client, if this entry [has them](ServiceEntry::has_share_entries). With
    /// the same `random`, the full path draws the same cluster.
    #[inline(never)]
    pub(crate) fn draw_share_entry(self, random: &mut Random) -> ServiceEntry<'a> {
        let shares = self.share_entries();
        let weights = shares.iter().map(|[low, high, ..]| u16::from_le_bytes([*low, *high]));
        self.share_entry(shares[draw_weighted(weights, &mut Draws::new(random))])
    }
}

// The following functions do not take a `ServiceView`, which would have to be stored in memory for each answer.

/// Returns the addresses of the ready clusters in unchanged order, or all addresses if no cluster is ready.
fn keep_ready<'i>(entry: ServiceEntry<'_>, ranked: &'i mut [RankedAddress]) -> &'i mut [RankedAddress] {
    let mut count = 0;
    for (n, (serves_all, serves_own)) in entry.compact_readiness().enumerate() {
        if serves_all || serves_own && ranked[n].is_own_cluster() {
            ranked[count] = ranked[n];
            count += 1;
        }
    }
    if count == 0 { ranked } else { &mut ranked[..count] }
}

/// Returns the addresses of the clusters that are not drained in unchanged order, or all addresses if there are none.
#[cold]
#[inline(never)]
fn keep_undrained<'i>(
    entry: ServiceEntry<'_>,
    cluster_states: &[ClusterState],
    ranked: &'i mut [RankedAddress],
) -> &'i mut [RankedAddress] {
    let mut count = 0;
    for n in 0..ranked.len() {
        let cluster = u16::from_le_bytes(entry.uniform_clusters()[ranked[n].index()]);
        if !cluster_states[usize::from(cluster)].is_drained() {
            ranked[count] = ranked[n];
            count += 1;
        }
    }
    if count == 0 { ranked } else { &mut ranked[..count] }
}

/// Marks the addresses of the clusters that are unresponsive, or in which most services became unready at once.
#[inline(never)]
fn mark_impairments(entry: ServiceEntry<'_>, cluster_states: &[ClusterState], ranked: &mut [RankedAddress]) {
    let states = entry.uniform_candidates().map(|(cluster, _)| &cluster_states[cluster.index()]);
    let are_all_held = states.clone().all(ClusterState::is_mass_unready);
    for (address, state) in ranked.iter_mut().zip(states) {
        if state.is_unresponsive() {
            *address = address.unresponsive();
        }
        if state.is_mass_unready() && !are_all_held {
            *address = address.held();
        }
    }
}

/// Reports whether two of the sorted addresses are equally preferred, so that they have to be shuffled.
#[inline(always)]
fn has_ties(ranked: &[RankedAddress]) -> bool {
    for n in 1..ranked.len() {
        if ranked[n - 1].rank() == ranked[n].rank() {
            return true;
        }
    }
    false
}

/// Shuffles each band (group of equally preferred clusters) until the first `count` addresses are chosen. No cluster
/// may be unresponsive. `first_band` is the length of the first band.
#[inline(always)]
fn shuffle_bands(ranked: &mut [RankedAddress], first_band: usize, count: usize, random: &mut Random) {
    let mut draws = SmallDraws::new(random);
    // A band needs no more draws if one address remains or `count` is reached.
    let mut n = 0;
    let mut remaining = first_band;
    loop {
        while remaining > 1 && n < count {
            ranked.swap(n, n + draws.below(remaining as u32) as usize);
            n += 1;
            remaining -= 1;
        }
        n += remaining;
        if n >= count {
            break;
        }
        remaining = band_length(ranked, n);
    }
}

/// Randomly orders the first `count` addresses within their groups of equal preference. Unlike bands, these groups separate
/// the unresponsive clusters from the others.
#[inline(never)]
fn shuffle_groups(ranked: &mut [RankedAddress], count: usize, random: &mut Random) {
    let mut draws = Draws::new(random);
    let mut n = 0;
    while n < count {
        let group = group_length(ranked, n);
        shuffle_group(&mut ranked[n..n + group], count - n, &mut draws);
        n += group;
    }
}

/// Moves a random choice of `count` addresses to the front of one group of equally preferred addresses.
#[inline(always)]
fn shuffle_group(group: &mut [RankedAddress], count: usize, draws: &mut Draws<'_>) {
    // The last address needs no draw.
    for n in 0..count.min(group.len() - 1) {
        group.swap(n, n + draws.below((group.len() - n) as u32) as usize);
    }
}
