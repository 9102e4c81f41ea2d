//! Map from IP prefixes to numbers, which is fast even with the prefixes of a whole routing table.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::BitXor;

use ipnet::IpNet;

pub use super::range_table::LookupProgress;
use super::range_table::RangeTable;

/// Longest client-subnet prefixes that resolvers should send, for IPv4 and IPv6 (RFC 7871 section 11.1). All
/// client subnets in a network of this size get the same value.
pub const SUBNET_BITS: (u8, u8) = (24, 56);

/// Marker in `table` for a /64 network whose addresses have different values. These values are in `lower`.
const MIXED: u16 = u16::MAX;

/// Map in which each address has the value of the longest prefix that contains it, else 0.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrefixMap {
    /// Values by the upper halves of IPv6 addresses, and of IPv4.
    table: RangeTable,
    /// Ranges within the /64 networks whose value is [`MIXED`]; usually few.
    lower: Box<[ValueRange<u128>]>,
}

impl Default for PrefixMap {
    fn default() -> Self {
        PrefixMap::new([])
    }
}

impl PrefixMap {
    /// Largest value that a prefix may have.
    pub const MAX_VALUE: u16 = MIXED - 1;

    /// Builds the map. The last one of equal prefixes counts. IPv4-mapped prefixes count as IPv4.
    pub fn new(prefixes: impl IntoIterator<Item = (IpNet, u16)>) -> PrefixMap {
        let [v4, v6] = address_ranges(prefixes);
        PrefixMap::from_ranges(&v4, &v6)
    }

    /// Builds the map for client addresses, and the one for client subnets. In the second map, all addresses
    /// of a network with [`SUBNET_BITS`] have the value that most of them have in the first one. `None`: both
    /// maps are the same.
    pub fn with_subnets(prefixes: impl IntoIterator<Item = (IpNet, u16)>) -> (PrefixMap, Option<PrefixMap>) {
        let [v4, v6] = address_ranges(prefixes);
        let subnets = [unify_blocks(&v4, SUBNET_BITS.0), unify_blocks(&v6, SUBNET_BITS.1)];
        let subnets = match &subnets {
            [None, None] => None,
            [v4_subnets, v6_subnets] => {
                Some(PrefixMap::from_ranges(v4_subnets.as_deref().unwrap_or(&v4), v6_subnets.as_deref().unwrap_or(&v6)))
            }
        };
        (PrefixMap::from_ranges(&v4, &v6), subnets)
    }

    /// Builds the map from the ranges of each address family.
    fn from_ranges(v4: &[ValueRange<u128>], v6: &[ValueRange<u128>]) -> PrefixMap {
        let ((v4, _), (v6, lower)) = (split_halves(v4), split_halves(v6));
        PrefixMap { table: RangeTable::new(&v4, &v6), lower: lower.into() }
    }

    /// Returns the value of an address, and the length of the largest prefix around it in which all addresses
    /// have this value.
    #[inline(never)]
    pub fn look_up(&self, address: &IpAddr) -> (u16, u8) {
        self.finish(self.advance(self.begin(address).0).0, address)
    }

    /// Performs the first of three steps of [`look_up`](PrefixMap::look_up). The caller can do other work
    /// between the steps. Also returns a pointer to the data that the next step reads. Prefetch it if the map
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

    /// Performs the second step of a look-up. `progress` is the result of the first or second step of this
    /// map. Also returns a pointer to the data that the last step reads.
    #[inline(always)]
    pub fn advance(&self, progress: LookupProgress) -> (LookupProgress, *const u8) {
        self.table.advance(progress)
    }

    /// Performs the last step of a look-up. `progress` is the result of the second step for this address.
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

/// Returns the address bits for the lookup in `table`, and whether they belong to an IPv6 address. Only
/// called for addresses that start with many zero bits, such as IPv4-mapped ones.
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

/// Returns the ranges of IPv4 and of IPv6. IPv4 addresses are in the upper bits, followed by zeros.
fn address_ranges(prefixes: impl IntoIterator<Item = (IpNet, u16)>) -> [Vec<ValueRange<u128>>; 2] {
    let (mut v4, mut v6) = (Vec::new(), Vec::new());
    for (net, value) in prefixes {
        match super::unmapped(net) {
            IpNet::V4(n) => {
                let to_upper_bits = |address: Ipv4Addr| u128::from(address.to_bits()) << 96;
                v4.push(PrefixRange {
                    first: to_upper_bits(n.network()),
                    last: to_upper_bits(n.broadcast()) | u128::MAX >> 32,
                    value,
                });
            }
            IpNet::V6(n) => {
                v6.push(PrefixRange { first: n.network().to_bits(), last: n.broadcast().to_bits(), value });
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

/// Ends the open prefixes that end before `next`.
fn close_prefixes(open: &mut Vec<PrefixRange>, next: Option<u128>, all: &mut Vec<ValueRange<u128>>) {
    while let Some(inner) = open.pop_if(|inner| next.is_none_or(|next| inner.last < next)) {
        if let Some(behind) = inner.last.checked_add(1) {
            push_range(all, behind, open.last().map_or(0, |outer| outer.value));
        }
    }
}

/// Starts a range with `value` at `first`.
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
    for group in ranges.chunk_by(|one, next| one.first ^ next.first <= host_bits) {
        let first = group[0].first & !host_bits;
        let continued = (group[0].first != first).then_some(ValueRange { first, value: before });
        before = group[group.len() - 1].value;
        if group.len() == 1 && continued.is_none() {
            push_range(&mut unified, first, before);
            continue;
        }
        let last = first | host_bits;
        let in_block = || continued.iter().chain(group);
        let ends = in_block().skip(1).map(|next| next.first - 1).chain([last]);
        let sizes = in_block().zip(ends).map(|(range, end)| (range.value, end - range.first + 1));
        push_range(&mut unified, first, most_common_value(sizes));
        if let Some(behind) = last.checked_add(1) {
            push_range(&mut unified, behind, before);
        }
    }
    Some(unified)
}

/// Returns the value that most addresses of a block have, or the first one of equally common values. The value
/// 0 counts only if there is no other: it is for clients without a location, which no order suits better than
/// another.
fn most_common_value(ranges: impl Iterator<Item = (u16, u128)>) -> u16 {
    let mut sizes = HashMap::new();
    for (n, (value, size)) in ranges.enumerate().filter(|(_, (value, _))| *value != 0) {
        sizes.entry(value).or_insert((0, Reverse(n))).0 += size;
    }
    sizes.into_iter().max_by_key(|(_, size)| *size).map_or(0, |(value, _)| value)
}

/// Splits the ranges into those of whole /64 networks, and those within each /64 that has several values.
fn split_halves(all: &[ValueRange<u128>]) -> (Vec<ValueRange<u64>>, Vec<ValueRange<u128>>) {
    let (mut upper, mut lower) = (Vec::new(), Vec::<ValueRange<u128>>::new());
    let mut before = 0;
    for (n, &ValueRange { first, value }) in all.iter().enumerate() {
        let half = upper_half(first);
        let start = u128::from(half) << 64;
        if first == start {
            push_range(&mut upper, half, value);
        } else {
            if lower.last().is_none_or(|last| last.first < start) {
                push_range(&mut upper, half, MIXED);
                lower.push(ValueRange { first: start, value: before });
            }
            lower.push(ValueRange { first, value });
            // The value continues after this /64.
            let continues = |_: &u64| all.get(n + 1).is_none_or(|next| upper_half(next.first) > half);
            if let Some(behind) = half.checked_add(1).filter(continues) {
                push_range(&mut upper, behind, value);
            }
        }
        before = value;
    }
    (upper, lower)
}

/// Returns the length of the largest prefix around `address` that contains neither `before` nor `behind`, the
/// addresses next to its range. Either all of them are upper halves, or none.
pub(super) fn uniform_prefix_len<W: Copy + BitXor<Output = W> + Into<u128>>(
    address: W,
    before: Option<W>,
    behind: Option<W>,
) -> u8 {
    let shared = |other: W| (address ^ other).into().leading_zeros() + 8 * size_of::<W>() as u32 - u128::BITS;
    // A prefix excludes another address if it is longer than the bits that both addresses share.
    [before, behind].into_iter().flatten().map(|other| shared(other) as u8 + 1).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::collections::BTreeMap;
    use std::net::Ipv6Addr;

    use proptest::prelude::*;

    use super::*;

    fn prefixes_from(list: &[(&str, u16)]) -> Vec<(IpNet, u16)> {
        list.iter().map(|(net, value)| (net.parse().unwrap(), *value)).collect()
    }

    #[test]
    fn a_lookup_returns_the_value_and_its_uniform_prefix() {
        let list = [
            ("0.0.0.0/1", 1),
            ("10.0.0.0/8", 2),
            ("10.1.0.0/16", 1),
            ("10.1.0.0/16", 3),
            ("10.1.2.128/25", 4),
            ("192.0.2.0/24", 5),
            ("192.0.3.0/24", 5),
            ("255.255.255.255/32", 6),
            ("2001:db8::/32", 7),
            ("::ffff:198.51.100.0/120", 8),
            ("fe80::/10", 9),
        ];
        let (map, subnets) = PrefixMap::with_subnets(prefixes_from(&list));
        let subnets = subnets.expect("two prefixes are longer than /24");
        for (address, exact, subnet) in [
            ("0.0.0.0", (1, 5), (1, 5)),
            ("127.255.255.255", (1, 2), (1, 2)),
            ("10.2.0.0", (2, 15), (2, 15)),
            ("10.0.0.0", (2, 16), (2, 16)),
            ("10.255.255.255", (2, 9), (2, 9)),
            ("10.1.2.3", (3, 25), (3, 16)),
            ("10.1.2.200", (4, 25), (3, 16)),
            ("10.1.128.0", (3, 17), (3, 16)),
            ("192.0.2.1", (5, 23), (5, 23)),
            ("::ffff:192.0.3.1", (5, 23), (5, 23)),
            ("198.51.100.1", (8, 24), (8, 24)),
            ("255.255.255.255", (6, 32), (6, 24)),
            ("255.255.255.254", (0, 32), (6, 24)),
            ("255.255.254.255", (0, 24), (0, 24)),
            ("128.0.0.0", (0, 2), (0, 2)),
            ("2001:db8:ffff::", (7, 32), (7, 32)),
            ("::", (0, 3), (0, 3)),
            ("2001:db9::", (0, 32), (0, 32)),
            ("fe80::1", (9, 10), (9, 10)),
            ("ffff::", (0, 8), (0, 8)),
        ] {
            let address = address.parse().unwrap();
            assert_eq!((map.look_up(&address), subnets.look_up(&address)), (exact, subnet), "{address}");
        }
        let map = PrefixMap::new(prefixes_from(&[("::/0", 3), ("0.0.0.0/0", 2)]));
        assert_eq!(map.look_up(&"1.2.3.4".parse().unwrap()), (2, 0));
        assert_eq!(PrefixMap::default().look_up(&"::1".parse().unwrap()), (0, 0));
    }

    /// Networks whose addresses have several values: client subnets get the value of most addresses.
    #[test]
    fn a_divided_network_gets_the_value_of_most_addresses() {
        type Case<'a> = (&'a [(&'a str, u16)], &'a str, (u16, u8));
        let cases: [Case<'_>; 16] = [
            // A database has only the parts and no prefix around them.
            (&[("192.0.2.0/25", 1), ("192.0.2.128/26", 2), ("192.0.2.192/26", 1)], "192.0.2.0", (1, 24)),
            (&[("192.0.2.0/26", 1), ("192.0.2.64/26", 2), ("192.0.2.128/25", 2)], "192.0.2.0", (2, 24)),
            // Parts that are not adjacent count together.
            (
                &[("192.0.2.0/26", 1), ("192.0.2.64/26", 2), ("192.0.2.128/26", 1), ("192.0.2.192/26", 3)],
                "192.0.2.77",
                (1, 24),
            ),
            // Of equally common values, the first one counts, independent of its number and of the order.
            (&[("192.0.2.128/25", 1), ("192.0.2.0/25", 2)], "192.0.2.200", (2, 24)),
            // Addresses without a location have no preference.
            (&[("192.0.2.7/32", 3)], "192.0.2.0", (3, 24)),
            (&[("192.0.2.7/32", 3), ("192.0.2.8/31", 4)], "192.0.2.0", (4, 24)),
            // An exception within a wider prefix does not change the value of its /24.
            (&[("192.0.0.0/22", 1), ("192.0.2.7/32", 2)], "192.0.2.7", (1, 22)),
            (&[("192.0.0.0/22", 1), ("192.0.2.0/25", 2), ("192.0.2.128/32", 2)], "192.0.2.255", (2, 24)),
            (&[("192.0.0.0/22", 1), ("192.0.2.0/25", 2), ("192.0.2.128/32", 2)], "192.0.3.0", (1, 24)),
            // Divided neighbours with the same value share a scope.
            (&[("192.0.2.0/32", 1), ("192.0.3.255/32", 1)], "192.0.2.9", (1, 23)),
            // The first and the last network.
            (&[("0.0.0.1/32", 1), ("255.255.255.0/32", 2)], "0.0.0.0", (1, 24)),
            (&[("0.0.0.1/32", 1), ("255.255.255.0/32", 2)], "255.255.255.255", (2, 24)),
            // IPv6, with parts in the lower half of the address.
            (&[("2001:db8::/58", 1), ("2001:db8:0:40::/58", 2), ("2001:db8:0:80::/57", 2)], "2001:db8::", (2, 56)),
            (&[("2001:db8::/57", 1), ("2001:db8::/128", 2), ("2001:db8:0:80::/64", 3)], "2001:db8::", (1, 56)),
            (&[("2001:db8::/32", 1), ("2001:db8:0:1::/64", 2)], "2001:db8:0:1::", (1, 32)),
            (&[("ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff/128", 5)], "ffff:ffff:ffff:ff00::", (5, 56)),
        ];
        for (list, address, expected) in cases {
            let subnets = PrefixMap::with_subnets(prefixes_from(list)).1.expect("a network is divided");
            assert_eq!(subnets.look_up(&address.parse().unwrap()), expected, "{address} in {list:?}");
        }
        let undivided = prefixes_from(&[("192.0.2.0/24", 1), ("10.0.0.0/8", 2), ("2001:db8::/56", 3)]);
        assert_eq!(PrefixMap::with_subnets(undivided).1, None);
    }

    /// Ranges that start or end in the lower half of an address.
    #[test]
    fn prefixes_longer_than_64_bits_are_found() {
        let list = [
            ("2001:db8::/32", 1),
            ("2001:db8:0:1::5/128", 2),
            ("2001:db8:0:1:8000::/65", 3),
            ("2001:db8:0:2::/65", 3),
            ("2001:db8:0:4::/65", 4),
            ("2001:db8:0:4:8000::/65", 4),
            ("ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff/128", 5),
            ("::/128", 6),
        ];
        let map = PrefixMap::new(prefixes_from(&list));
        for (address, expected) in [
            ("2001:db8::", (1, 64)),
            ("2001:db8:0:1::4", (1, 128)),
            ("2001:db8:0:1::5", (2, 128)),
            ("2001:db8:0:1::6", (1, 127)),
            ("2001:db8:0:1:7fff::", (1, 66)),
            ("2001:db8:0:1:8000::1", (3, 65)),
            ("2001:db8:0:2::1", (3, 65)),
            ("2001:db8:0:2:8000::1", (1, 65)),
            ("2001:db8:0:3::1", (1, 64)),
            ("2001:db8:0:4:8000::1", (4, 64)),
            ("2001:db8:0:5::", (1, 64)),
            ("2001:db8:0:6::", (1, 63)),
            ("::", (6, 128)),
            ("::1", (0, 128)),
            ("0:0:0:1::", (0, 64)),
            ("ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff", (5, 128)),
            ("ffff:ffff:ffff:ffff:ffff:ffff:ffff:fffe", (0, 128)),
            ("ffff:ffff:ffff:fffe::", (0, 64)),
        ] {
            assert_eq!(map.look_up(&address.parse().unwrap()), expected, "{address}");
        }
    }

    /// Few and many prefixes, spread and dense, so that all table sizes occur.
    #[test]
    fn tables_of_all_sizes_return_the_longest_match() {
        for (count, kinds) in [(1, 4), (20, 4), (400, 4), (6_000, 4), (70_000, 2)] {
            let mut state = 1u64;
            let mut draw = |below: u64| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                ((state >> 32) * below) >> 32
            };
            let mut list: Vec<(IpNet, u16)> = Vec::new();
            for n in 0..count {
                let value = draw(5) as u16;
                let (near, far) = (u128::from(draw(1 << 16)), u128::from(draw(1 << 32)));
                let (top, length) = match n % kinds {
                    0 => (far, 22 + draw(3)),
                    1 => (0x0a00_0000 | near, 22 + draw(11)),
                    2 => (0x2400 << 16 | far >> 8, 29 + draw(36)),
                    _ => (0x2400_0001 << 16 | near, 40 + draw(25)),
                };
                let net = match n % kinds {
                    0 | 1 => IpNet::new(Ipv4Addr::from_bits(top as u32).into(), length as u8),
                    2 => IpNet::new(Ipv6Addr::from_bits(top << 96 | near << 64).into(), length as u8),
                    _ => IpNet::new(Ipv6Addr::from_bits(top << 80 | far << 48).into(), length as u8 + n as u8 % 8 * 9),
                };
                list.push((net.unwrap().trunc(), value));
            }
            check_all(&list, &PrefixMap::new(list.iter().copied()));
        }
    }

    /// Checks the value and the largest uniform prefix at both ends of each prefix and next to them.
    fn check_all(list: &[(IpNet, u16)], map: &PrefixMap) {
        let numbers: HashMap<IpNet, u16> = list.iter().copied().collect();
        let longest = |address: IpAddr| {
            let most = if address.is_ipv4() { 32 } else { 128 };
            let mut nets = (0..=most).rev().map(|bits| IpNet::new(address, bits).unwrap().trunc());
            nets.find_map(|net| numbers.get(&net)).copied().unwrap_or(0)
        };
        let ends = list.iter().flat_map(|(net, _)| [Some(net.network()), Some(net.broadcast()), next(net.broadcast())]);
        let ends: BTreeMap<IpAddr, u16> = ends.flatten().map(|address| (address, longest(address))).collect();
        let differs = |block: IpNet, value| {
            let within = ends.range(block.network()..=block.broadcast());
            longest(block.network()) != value || within.into_iter().any(|(_, other)| *other != value)
        };
        for (&address, &number) in ends.iter().step_by(1 + ends.len() / 2_000) {
            let (value, depth) = map.look_up(&address);
            assert_eq!(value, number, "{address}");
            let block = IpNet::new(address, depth).unwrap().trunc();
            assert!(!differs(block, value), "{block} around {address} is too wide");
            assert!(
                block.supernet().is_none_or(|wider| differs(wider, value)),
                "{block} around {address} is too narrow"
            );
        }
    }

    /// Generates prefixes in a small address space, so that many of them are nested.
    fn prefixes() -> impl Strategy<Value = Vec<(IpNet, u16)>> {
        let v4 = (0u32..256, 22u8..=32)
            .prop_map(|(host, bits)| IpNet::new(Ipv4Addr::from_bits(0x0a00_0000 + host).into(), bits).unwrap());
        let v6 = (0u128..256, 54u8..=62).prop_map(|(host, bits)| {
            IpNet::new(Ipv6Addr::from_bits((0x2001 << 112) + (host << 66)).into(), bits).unwrap()
        });
        prop::collection::vec((prop_oneof![v4, v6].prop_map(|net| net.trunc()), 0u16..4), 0..40)
    }

    fn longest_match(list: &[(IpNet, u16)], address: IpAddr) -> u16 {
        let matching = list.iter().filter(|(net, _)| net.contains(&address));
        matching.max_by_key(|(net, _)| net.prefix_len()).map_or(0, |(_, value)| *value)
    }

    /// Returns the value of most addresses in the /24 or /56 of `address`, by counting each address or /62.
    fn most_common_match(list: &[(IpNet, u16)], address: IpAddr) -> u16 {
        let addresses: Vec<IpAddr> = match address {
            IpAddr::V4(a) => (0..256).map(|n| Ipv4Addr::from_bits(a.to_bits() & !255 | n).into()).collect(),
            IpAddr::V6(a) => {
                let first = a.to_bits() >> 72 << 72;
                (0..64).map(|n| Ipv6Addr::from_bits(first | n << 66).into()).collect()
            }
        };
        let values: Vec<u16> = addresses.iter().map(|address| longest_match(list, *address)).collect();
        let count = |value: u16| values.iter().filter(|other| **other == value).count();
        let known = values.iter().copied().filter(|value| *value != 0);
        known.fold(0, |best, value| if best == 0 || count(value) > count(best) { value } else { best })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn the_map_agrees_with_a_linear_search(list in prefixes(), subnet in any::<bool>()) {
            let (exact, subnets) = PrefixMap::with_subnets(list.clone());
            let map = if subnet { subnets.unwrap_or(exact) } else { exact };
            let blocks = RefCell::new(HashMap::new());
            let expected = |address: IpAddr| {
                if !subnet {
                    return longest_match(&list, address);
                }
                let block = IpNet::new(address, if address.is_ipv4() { 24 } else { 56 }).unwrap().trunc();
                *blocks.borrow_mut().entry(block).or_insert_with(|| most_common_match(&list, address))
            };
            let v4 = |n: u32| IpAddr::from(Ipv4Addr::from_bits(0x0a00_0000 - 8 + n));
            let v6 = |n: u32| IpAddr::from(Ipv6Addr::from_bits((0x2001 << 112) - (8 << 66) + (u128::from(n) << 66)));
            for address in (0..272).flat_map(|n| [v4(n), v6(n)]) {
                let (value, depth) = map.look_up(&address);
                prop_assert_eq!(value, expected(address), "{}", address);
                let deepest = if address.is_ipv4() { 24 } else { 56 };
                prop_assert!(!subnet || depth <= deepest, "{} {}", address, depth);
                // All addresses of the prefix have the value; the next wider prefix contains another value.
                let block = IpNet::new(address, depth).unwrap().trunc();
                let near: Vec<IpAddr> = (0..272).flat_map(|n| [v4(n), v6(n)]).collect();
                for other in near.iter().filter(|other| block.contains(*other)) {
                    prop_assert_eq!(map.look_up(other), (value, depth), "{} {}", address, other);
                }
                if let Some(wider) = block.supernet() {
                    let ends = list.iter().flat_map(|(net, _)| {
                        let (first, last) = (net.network(), net.broadcast());
                        [Some(first), Some(last), next(last)].into_iter().flatten()
                    });
                    let ends = ends.chain(near).chain([wider.network(), wider.broadcast()]);
                    let mut others = ends.filter(|a| wider.contains(a));
                    prop_assert!(others.any(|other| expected(other) != value), "the prefix around {} could be wider", address);
                }
            }
        }
    }

    fn next(address: IpAddr) -> Option<IpAddr> {
        Some(match address {
            IpAddr::V4(a) => Ipv4Addr::from_bits(a.to_bits().checked_add(1)?).into(),
            IpAddr::V6(a) => Ipv6Addr::from_bits(a.to_bits().checked_add(1)?).into(),
        })
    }
}
