//! Map from IP prefixes to numbers, which is fast even with the prefixes of a whole routing table.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;
use std::ops::BitXor;

use ipnet::IpNet;

pub use super::range_table::LookupProgress;
use super::range_table::RangeTable;

/// Longest EDNS client-subnet prefixes that resolvers should send, for IPv4 and IPv6 (RFC 7871 section 11.1). All client
/// subnets within one network of this size are treated as being at the same location.
pub const SUBNET_BITS: (u8, u8) = (24, 56);

/// Marker in `table` for a /64 network whose addresses have different values. These values are in `lower`.
const MIXED: u16 = u16::MAX;

/// Map in which each address has the value of the longest prefix that contains it, else 0.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrefixMap {
    /// Values of all IPv4 addresses, and of IPv6 addresses by their first 64 bits.
    table: RangeTable,
    /// Values of the addresses in those IPv6 /64 networks that contain several values ([`MIXED`] in `table`); usually few.
    lower: Box<[ValueRange<u128>]>,
}

impl PrefixMap {
    /// Largest value that a prefix may have.
    pub const MAX_VALUE: u16 = MIXED - 1;

    /// Builds the map from prefixes with their values. Of equal prefixes, the last wins. IPv4-mapped ones count as IPv4.
    pub fn new(prefixes: impl IntoIterator<Item = (IpNet, u16)>) -> PrefixMap {
        let [v4, v6] = address_ranges(prefixes);
        PrefixMap::from_ranges(&v4, &v6)
    }

    /// Builds two maps: one for source addresses and one for EDNS client subnets. In the second, each /24 or /56 network
    /// ([`SUBNET_BITS`]) has a single value, that of most of its addresses. The second map is `None` if it would equal the
    /// first.
    pub fn with_subnets(prefixes: impl IntoIterator<Item = (IpNet, u16)>) -> (PrefixMap, Option<PrefixMap>) {
        let [v4, v6] = address_ranges(prefixes);
        let v4_subnets = unify_blocks(&v4, SUBNET_BITS.0);
        let v6_subnets = unify_blocks(&v6, SUBNET_BITS.1);
        let subnets = match (v4_subnets.as_deref(), v6_subnets.as_deref()) {
            (None, None) => None,
            (v4_subnets, v6_subnets) => {
                Some(PrefixMap::from_ranges(v4_subnets.unwrap_or(&v4), v6_subnets.unwrap_or(&v6)))
            }
        };
        (PrefixMap::from_ranges(&v4, &v6), subnets)
    }

    /// Builds the map from the ranges of each address family.
    fn from_ranges(v4: &[ValueRange<u128>], v6: &[ValueRange<u128>]) -> PrefixMap {
        let (v4, _) = split_halves(v4);
        let (v6, lower) = split_halves(v6);
        PrefixMap { table: RangeTable::new(&v4, &v6), lower: lower.into() }
    }

    /// Returns the value of an address, and the length of the largest prefix around it in which all addresses
    /// have this value.
    #[inline(never)]
    pub fn look_up(&self, address: &IpAddr) -> (u16, u8) {
        let (progress, _) = self.begin(address);
        let (progress, _) = self.advance(progress);
        self.finish(progress, address)
    }

    /// Starts a [`look_up`](PrefixMap::look_up) that is split into three steps, so that the caller can do other work
    /// while the memory is loaded. Also returns a pointer to the data that the next step reads. Prefetch it if the map
    /// is large.
    #[inline(always)]
    pub fn begin(&self, address: &IpAddr) -> (LookupProgress, *const u8) {
        // Both families are read in little-endian order and swapped together. Without a branch, the
        // processor need not predict the next client's family.
        let first = match address {
            IpAddr::V4(address) => u64::from(u32::from_le_bytes(address.octets())),
            IpAddr::V6(address) => {
                u64::from_le_bytes(*address.octets().first_chunk().expect("an IPv6 address has 16 octets"))
            }
        };
        let (first, is_v6) =
            if first == 0 { first_bits_of_zero_prefix(address) } else { (first.swap_bytes(), address.is_ipv6()) };
        self.table.begin(first, is_v6)
    }

    /// Performs the second of three look-up steps. `progress` comes from `begin`, or from an earlier call of `advance`, on
    /// this map. Also returns a pointer to the data that `finish` will read, for prefetching.
    #[inline(always)]
    pub fn advance(&self, progress: LookupProgress) -> (LookupProgress, *const u8) {
        self.table.advance(progress)
    }

    /// Completes a look-up of `address` from the `progress` that `advance` returned. The result is that of `look_up`.
    #[inline(always)]
    pub fn finish(&self, progress: LookupProgress, address: &IpAddr) -> (u16, u8) {
        let found = self.table.finish(progress);
        if found.0 == MIXED { self.look_up_lower_half(address) } else { found }
    }

    /// Looks up an address in a /64 network whose value in `table` is [`MIXED`].
    #[cold]
    fn look_up_lower_half(&self, address: &IpAddr) -> (u16, u8) {
        let address = match address {
            IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
            IpAddr::V6(address) => address.to_bits(),
        };
        // The first range of each /64 starts at its first address.
        let found = self.lower.partition_point(|range| range.first <= address).saturating_sub(1);
        let ValueRange { first, value } = self.lower[found];
        let next = self.lower.get(found + 1).map(|next| next.first);
        (value, uniform_prefix_len(address, first.checked_sub(1), next))
    }

    /// Returns the map's size in bytes.
    pub fn memory_size(&self) -> usize {
        self.table.memory_size() + size_of_val(&*self.lower)
    }
}

/// Returns the lookup key for an address in `::/64`, and whether the key is for IPv6. An IPv4-mapped address
/// (`::ffff:a.b.c.d`) is looked up as IPv4. All others have the IPv6 key 0.
#[cold]
fn first_bits_of_zero_prefix(address: &IpAddr) -> (u64, bool) {
    match address.to_canonical() {
        IpAddr::V4(address) => (u64::from(address.to_bits()) << 32, false),
        IpAddr::V6(_) => (0, true),
    }
}

/// Returns the first 64 bits of an IPv6 address.
fn upper_half(address: u128) -> u64 {
    (address >> 64) as u64
}

#[derive(Debug, Clone, Copy)]
struct PrefixRange {
    first: u128,
    last: u128,
    value: u16,
}

/// Range of addresses with one value. It ends before the next range's first address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ValueRange<W> {
    pub first: W,
    pub value: u16,
}

/// Converts prefixes to adjacent ranges, one list for IPv4 and one for IPv6. IPv4 addresses fill the upper 32 bits.
pub(super) fn address_ranges(prefixes: impl IntoIterator<Item = (IpNet, u16)>) -> [Vec<ValueRange<u128>>; 2] {
    let mut v4 = Vec::new();
    let mut v6 = Vec::new();
    for (net, value) in prefixes {
        match super::unmapped(net) {
            IpNet::V4(net) => {
                let first = u128::from(net.network().to_bits()) << 96;
                let last = (u128::from(net.broadcast().to_bits()) << 96) | (u128::MAX >> 32);
                v4.push(PrefixRange { first, last, value });
            }
            IpNet::V6(net) => {
                v6.push(PrefixRange { first: net.network().to_bits(), last: net.broadcast().to_bits(), value });
            }
        }
    }
    [flatten(v4), flatten(v6)]
}

/// Converts nested prefixes to adjacent ranges. They are sorted, start at 0, and have no neighbours with the
/// same value.
fn flatten(mut prefixes: Vec<PrefixRange>) -> Vec<ValueRange<u128>> {
    // The sort is stable, so the last one of equal prefixes remains last. A wider prefix precedes those that
    // it contains.
    prefixes.sort_by(|a, b| a.first.cmp(&b.first).then(b.last.cmp(&a.last)));
    let mut all = vec![ValueRange { first: 0, value: 0 }];
    // Prefixes that contain the current address, each nested in the one before.
    let mut open: Vec<PrefixRange> = Vec::new();
    for prefix in prefixes {
        close_prefixes(&mut open, Some(prefix.first), &mut all);
        push_range(&mut all, prefix.first, prefix.value);
        open.push(prefix);
    }
    close_prefixes(&mut open, None, &mut all);
    all
}

/// Ends the prefixes that lie completely before the address `next`, or all prefixes if `next` is `None`.
///
/// `open` is a stack of nested prefixes, with the innermost on top. Where a prefix ends, the value of the enclosing prefix
/// applies again, so a range with that value is appended to `all`.
fn close_prefixes(open: &mut Vec<PrefixRange>, next: Option<u128>, all: &mut Vec<ValueRange<u128>>) {
    while let Some(inner) = open.pop_if(|inner| next.is_none_or(|next| inner.last < next)) {
        if let Some(behind) = inner.last.checked_add(1) {
            push_range(all, behind, open.last().map_or(0, |outer| outer.value));
        }
    }
}

/// Appends to `all` a range that begins at the address `first`, unless the previous range has the same `value`.
fn push_range<W: PartialEq>(all: &mut Vec<ValueRange<W>>, first: W, value: u16) {
    // If several ranges start at one address, the last one is the innermost.
    if all.last().is_some_and(|last| last.first == first) {
        all.pop();
    }
    if all.last().is_none_or(|last| last.value != value) {
        all.push(ValueRange { first, value });
    }
}

/// Gives each block of addresses with the same first `bits` bits one value: the one that
/// [`most_common_value`] returns. Returns `None` if each block already has only one value.
fn unify_blocks(ranges: &[ValueRange<u128>], bits: u8) -> Option<Vec<ValueRange<u128>>> {
    let host_bits = u128::MAX >> bits;
    if ranges.iter().all(|range| range.first & host_bits == 0) {
        return None;
    }
    let mut unified = Vec::with_capacity(ranges.len());
    // Value of the address before the current block.
    let mut before = 0;
    // Each group contains the ranges that start in one block.
    for group in ranges.chunk_by(|range, next| (range.first ^ next.first) <= host_bits) {
        let first = group[0].first & !host_bits;
        // The range from an earlier block continues until the first range of this group starts.
        let continued = (group[0].first != first).then_some(ValueRange { first, value: before });
        before = group[group.len() - 1].value;
        if group.len() == 1 && continued.is_none() {
            push_range(&mut unified, first, before);
            continue;
        }

        let last = first | host_bits;
        let in_block = continued.iter().chain(group);
        let ends = in_block.clone().skip(1).map(|next| next.first - 1).chain([last]);
        let sizes = in_block.zip(ends).map(|(range, end)| (range.value, end - range.first + 1));
        push_range(&mut unified, first, most_common_value(sizes));
        if let Some(behind) = last.checked_add(1) {
            push_range(&mut unified, behind, before);
        }
    }
    Some(unified)
}

/// Returns the value that covers the most addresses. Each item of `ranges` is a value and a number of addresses. The first
/// value wins a tie. The value 0 (location unknown) only wins if there is no other, because clients at an unknown location
/// lose nothing by getting a neighbour's answers.
fn most_common_value(ranges: impl Iterator<Item = (u16, u128)>) -> u16 {
    let mut sizes = HashMap::new();
    for (position, (value, size)) in ranges.enumerate() {
        if value != 0 {
            let (total, _first_position) = sizes.entry(value).or_insert((0, Reverse(position)));
            *total += size;
        }
    }
    sizes.into_iter().max_by_key(|(_, size)| *size).map_or(0, |(value, _)| value)
}

/// Splits IPv6 ranges into two lists: ranges of whole /64 networks, and ranges inside the /64s that have several values.
fn split_halves(all: &[ValueRange<u128>]) -> (Vec<ValueRange<u64>>, Vec<ValueRange<u128>>) {
    let mut upper = Vec::new();
    let mut lower = Vec::<ValueRange<u128>>::new();
    let mut before = 0;
    for (index, &ValueRange { first, value }) in all.iter().enumerate() {
        let half = upper_half(first);
        let start = u128::from(half) << 64;
        if first == start {
            push_range(&mut upper, half, value);
        } else {
            // This range starts inside a /64. If it is the first to do so, the /64 begins with the previous value.
            if lower.last().is_none_or(|last| last.first < start) {
                push_range(&mut upper, half, MIXED);
                lower.push(ValueRange { first: start, value: before });
            }
            lower.push(ValueRange { first, value });
            // The value of the last range in a /64 continues behind it.
            let is_last_in_network = all.get(index + 1).is_none_or(|next| upper_half(next.first) > half);
            if is_last_in_network && let Some(behind) = half.checked_add(1) {
                push_range(&mut upper, behind, value);
            }
        }
        before = value;
    }
    (upper, lower)
}

/// Returns the length of the widest prefix around `address` that fits into an address range. `before` and `behind` are the
/// addresses just outside that range, if any. `W` holds all 128 bits of an address, or its first 64.
pub(super) fn uniform_prefix_len<W: Copy + BitXor<Output = W> + Into<u128>>(
    address: W,
    before: Option<W>,
    behind: Option<W>,
) -> u8 {
    // A prefix excludes another address if it is longer than the bits that both addresses share.
    let neighbours = [before, behind].into_iter().flatten();
    neighbours.map(|neighbour| shared_bits(address, neighbour) as u8 + 1).max().unwrap_or(0)
}

/// Returns the number of leading bits that two addresses have in common.
#[inline]
fn shared_bits<W: BitXor<Output = W> + Into<u128>>(address: W, neighbour: W) -> u32 {
    (address ^ neighbour).into().leading_zeros() + 8 * size_of::<W>() as u32 - u128::BITS
}

#[cfg(test)]
mod tests;
