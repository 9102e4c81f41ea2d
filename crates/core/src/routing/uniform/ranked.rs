//! Candidates of a uniform service as words that sort by preference.

use std::hint::cold_path;

use crate::location::DistanceRank;
use crate::routing::candidate::UNRESPONSIVE_PENALTY;
use crate::table::entry::MAX_UNIFORM_CANDIDATES;

/// IPv4 address of a service in one cluster, packed with sort criteria into one number. Lower numbers are preferred. From
/// the highest bits down, it holds: the [band](crate::routing::Band), a flag for an unresponsive API server, the
/// cluster's position in the service's entry, and the address.
#[derive(Clone, Copy, Default)]
pub struct RankedAddress(u64);

/// Bit that is set if the cluster's API server is unresponsive.
const UNRESPONSIVE: u64 = 1 << 48;

impl RankedAddress {
    /// Packs an IPv4 `address` (little-endian) with its cluster's distance and position in the service (`index`).
    #[inline(always)]
    pub(super) fn new(distance: DistanceRank, index: usize, address: u32) -> RankedAddress {
        RankedAddress(u64::from(distance.number()) << 49 | (index as u64) << 32 | u64::from(address))
    }

    /// Returns the band (preference group): the cluster's distance rank, or a higher number if it is held.
    #[inline(always)]
    pub(super) fn band(self) -> u64 {
        self.0 >> 49
    }

    /// Reports whether the client is inside this cluster.
    #[inline(always)]
    pub(super) fn is_own_cluster(self) -> bool {
        self.band() as u8 % DistanceRank::COUNT == DistanceRank::OWN_CLUSTER.number()
    }

    /// Returns the sort key; lower is better. It orders clusters by band, then by the responsiveness of their API servers.
    #[inline(always)]
    pub(super) fn rank(self) -> u64 {
        self.0 >> 48
    }

    /// Marks a cluster in which most services became unready at once, so that its address sorts behind the others.
    #[inline(always)]
    pub(super) fn held(self) -> RankedAddress {
        RankedAddress(self.0 | u64::from(DistanceRank::COUNT) << 49)
    }

    pub(super) fn unresponsive(self) -> RankedAddress {
        RankedAddress(self.0 | UNRESPONSIVE)
    }

    /// Returns the rank among equally near clusters, lowest first: 0, or more if the cluster's API server is unresponsive.
    #[inline]
    pub(super) fn penalty(self) -> u16 {
        if self.0 & UNRESPONSIVE == 0 { 0 } else { u16::from(UNRESPONSIVE_PENALTY) }
    }

    /// Returns the position of this address's cluster among the stored clusters of the service.
    #[inline(always)]
    pub(super) fn index(self) -> usize {
        (self.0 >> 32) as usize % MAX_UNIFORM_CANDIDATES
    }

    /// Returns the address with its octets in little-endian order.
    #[inline(always)]
    pub fn bits(self) -> u32 {
        self.0 as u32
    }
}

/// Returns the number of addresses from index `from` on that are in one band (group of equally preferred clusters).
#[inline(always)]
pub(super) fn band_length(ranked: &[RankedAddress], from: usize) -> usize {
    equal_prefix_length(ranked, from, RankedAddress::band)
}

/// Returns the number of addresses from index `from` on that are equal in band and responsiveness.
#[inline(always)]
pub(super) fn group_length(ranked: &[RankedAddress], from: usize) -> usize {
    equal_prefix_length(ranked, from, RankedAddress::rank)
}

/// Returns the length of the run of addresses that have the same `key` as `ranked[from]`, starting there.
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

/// Sorts the addresses by preference. Equally preferred ones keep the order in which the service stores their clusters.
///
/// Up to three addresses are sorted without branches on their values, which would often be mispredicted if clients are in
/// many places.
#[inline(always)]
pub(super) fn sort(ranked: &mut [RankedAddress]) {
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

/// Returns both addresses, the preferred one first.
#[inline(always)]
fn in_order(a: RankedAddress, b: RankedAddress) -> (RankedAddress, RankedAddress) {
    (RankedAddress(a.0.min(b.0)), RankedAddress(a.0.max(b.0)))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;

    #[test]
    fn addresses_are_sorted_by_rank_and_keep_their_order_within_a_rank() {
        let mut random = Random::new(5);
        for round in 0..2_000 {
            let address = |n| RankedAddress::new(DistanceRank::new(random.below(4) as u8), n, random.below(3));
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
