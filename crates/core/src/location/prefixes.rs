//! Map from IP prefixes to numbers, which is fast even with the prefixes of a whole routing table.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;
use std::ops::BitXor;

use foldhash::fast::FixedState;

use super::layers::{Layer, overlay};
pub use super::range_table::LookupProgress;
use super::range_table::{KeyRange, RangeTable};
use super::ranges::{Family, ValueRange};

/// Longest EDNS client-subnet prefixes that resolvers should send, for IPv4 and IPv6 (RFC 7871 section 11.1). All client
/// subnets within one network of this size are treated as being at the same location.
pub const SUBNET_BITS: (u8, u8) = (24, 56);

/// Marker in `table` for a /64 network whose addresses have different values. These values are in `lower`.
const MIXED: u16 = u16::MAX;

/// Map from addresses to values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrefixMap {
    /// Values of all IPv4 addresses, and of IPv6 addresses by their first 64 bits.
    table: RangeTable,
    /// Values of the addresses in those IPv6 /64 networks that contain several values ([`MIXED`] in `table`); usually few.
    lower: Box<[ValueRange<u16>]>,
}

impl PrefixMap {
    /// Largest value that a prefix may have.
    pub const MAX_VALUE: u16 = MIXED - 1;

    /// Builds the map in which an address has the value of the first layer that has one for it, or else `default`.
    pub fn new(layers: &[Layer<u16>], default: u16) -> PrefixMap {
        let mut lower = Vec::new();
        let table = RangeTable::new(network_count(layers), |family, upper| {
            split_halves(overlay(layers, family, default), upper, &mut lower);
        });
        PrefixMap { table, lower: lower.into() }
    }

    /// Builds the map for EDNS client subnets. Each /24 or /56 network ([`SUBNET_BITS`]) has a single value in it: that of most
    /// of its addresses, or 0 if none has one.
    pub fn for_subnets(layers: &[Layer<u16>]) -> PrefixMap {
        let table = RangeTable::new(network_count(layers), |family, unified| {
            unify_blocks(overlay(layers, family, 0), subnet_host_bits(family), unified);
        });
        PrefixMap { table, lower: Box::default() }
    }

    /// Reports whether the addresses of some /24 or /56 network have several values, so that client subnets need a map of
    /// their own.
    pub fn divides_subnets(layers: &[Layer<u16>]) -> bool {
        Family::ALL
            .into_iter()
            .any(|family| overlay(layers, family, 0).any(|range| range.first & subnet_host_bits(family) != 0))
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

fn network_count(layers: &[Layer<u16>]) -> usize {
    layers.iter().map(Layer::network_count).sum()
}

/// Returns the bits in which the addresses of one client subnet can differ.
pub(super) fn subnet_host_bits(family: Family) -> u128 {
    match family {
        Family::Ipv4 => u128::MAX >> SUBNET_BITS.0,
        Family::Ipv6 => u128::MAX >> SUBNET_BITS.1,
    }
}

/// Appends to `all` a range that begins at the /64 network of `address`, unless the previous range has the same `value`. It
/// replaces a range that begins there too.
#[inline]
fn push_range(all: &mut Vec<KeyRange>, address: u128, value: u16) {
    let first = upper_half(address);
    all.pop_if(|last| last.first == first);
    if all.last().is_none_or(|last| last.value != value) {
        all.push(KeyRange { first, value });
    }
}

/// Appends `ranges` to `unified`, and gives each block of addresses that differ only in `host_bits` one value: the one that
/// [`most_common_value`] returns.
fn unify_blocks(ranges: impl Iterator<Item = ValueRange<u16>>, host_bits: u128, unified: &mut Vec<KeyRange>) {
    let mut ranges = ranges.peekable();
    let mut in_block = Vec::new();
    // Value of the address before the current block.
    let mut before = 0;
    while let Some(range) = ranges.next() {
        let first = range.first & !host_bits;
        let last = first | host_bits;
        if range.first == first && ranges.peek().is_none_or(|next| next.first > last) {
            push_range(unified, first, range.value);
            before = range.value;
            continue;
        }

        in_block.clear();
        // The range from an earlier block continues until the first range of this block starts.
        in_block.extend((range.first != first).then_some(ValueRange { first, value: before }));
        in_block.push(range);
        in_block.extend(std::iter::from_fn(|| ranges.next_if(|next| next.first <= last)));
        before = in_block[in_block.len() - 1].value;
        let ends = in_block.iter().skip(1).map(|next| next.first - 1).chain([last]);
        let sizes = in_block.iter().zip(ends).map(|(range, end)| (range.value, end - range.first + 1));
        push_range(unified, first, most_common_value(sizes));
        if let Some(behind) = last.checked_add(1) {
            push_range(unified, behind, before);
        }
    }
}

/// Returns the value that covers the most addresses. Each item of `ranges` is a value and a number of addresses. The first
/// value wins a tie. The value 0 (location unknown) only wins if there is no other, because clients at an unknown location
/// lose nothing by getting a neighbour's answers.
fn most_common_value(ranges: impl Iterator<Item = (u16, u128)>) -> u16 {
    let mut sizes = HashMap::with_hasher(FixedState::default());
    for (position, (value, size)) in ranges.enumerate() {
        if value != 0 {
            let (total, _first_position) = sizes.entry(value).or_insert((0, Reverse(position)));
            *total += size;
        }
    }
    sizes.into_iter().max_by_key(|(_, size)| *size).map_or(0, |(value, _)| value)
}

/// Appends the ranges of whole /64 networks to `upper`, and the ranges inside the /64s that have several values to `lower`.
fn split_halves(
    ranges: impl Iterator<Item = ValueRange<u16>>,
    upper: &mut Vec<KeyRange>,
    lower: &mut Vec<ValueRange<u16>>,
) {
    const LOWER_HALF: u128 = u128::MAX >> 64;
    let mut ranges = ranges.peekable();
    let mut before = 0;
    while let Some(ValueRange { first, value }) = ranges.next() {
        let start = first & !LOWER_HALF;
        if first == start {
            push_range(upper, start, value);
        } else {
            // This range starts inside a /64. If it is the first to do so, the /64 begins with the previous value.
            if lower.last().is_none_or(|last| last.first < start) {
                push_range(upper, start, MIXED);
                lower.push(ValueRange { first: start, value: before });
            }
            lower.push(ValueRange { first, value });
            // The value of the last range in a /64 continues behind it.
            if let Some(behind) = (first | LOWER_HALF).checked_add(1)
                && ranges.peek().is_none_or(|next| next.first >= behind)
            {
                push_range(upper, behind, value);
            }
        }
        before = value;
    }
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
