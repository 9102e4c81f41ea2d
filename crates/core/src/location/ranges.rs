//! Division of all addresses into ranges with values.
//!
//! A list of ranges is sorted and starts at the address 0, and each range ends before the next one. IPv4 addresses fill the
//! upper 32 of the 128 bits, so that a prefix length means the same in both families.

use std::net::IpAddr;

use ipnet::IpNet;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Family {
    Ipv4,
    Ipv6,
}

impl Family {
    pub const ALL: [Family; 2] = [Family::Ipv4, Family::Ipv6];

    /// Returns the length of an address in bits.
    pub fn bits(self) -> u8 {
        match self {
            Family::Ipv4 => 32,
            Family::Ipv6 => 128,
        }
    }
}

/// Returns the family of an address, and its bits as ranges have them.
#[inline]
pub(super) fn address_bits(address: IpAddr) -> (Family, u128) {
    match address {
        IpAddr::V4(address) => (Family::Ipv4, u128::from(address.to_bits()) << 96),
        IpAddr::V6(address) => (Family::Ipv6, address.to_bits()),
    }
}

/// Range of addresses with one value. It ends before the next range's first address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ValueRange<V> {
    pub first: u128,
    pub value: V,
}

/// List of ranges with numbers as values, in about five bytes for each range. Neighbours have different numbers.
#[derive(Debug, Default)]
pub(super) struct PackedRanges {
    bytes: Vec<u8>,
    last: Option<ValueRange<u32>>,
}

/// Stored form of a range: the distance from the previous one as `odd << shift`, and the number.
type PackedRange = (u8, u128, u32);

impl PackedRanges {
    /// Appends a range that starts behind the last one. Returns false if it only continues the last one.
    #[inline]
    pub fn push(&mut self, range: ValueRange<u32>) -> bool {
        if self.last.is_some_and(|last| last.value == range.value) {
            return false;
        }
        let distance = range.first - self.last.map_or(0, |last| last.first);
        let shift = distance.trailing_zeros() % u128::BITS;
        let packed: PackedRange = (shift as u8, distance >> shift, range.value);
        self.bytes = postcard::to_extend(&packed, std::mem::take(&mut self.bytes)).expect("numbers can be encoded");
        self.last = Some(range);
        true
    }

    pub fn shrink_to_fit(&mut self) {
        self.bytes.shrink_to_fit();
    }

    pub fn iter(&self) -> impl Iterator<Item = ValueRange<u32>> {
        let mut rest = &self.bytes[..];
        let mut first = 0;
        std::iter::from_fn(move || {
            let ((shift, odd, value), behind): (PackedRange, _) = postcard::take_from_bytes(rest).ok()?;
            rest = behind;
            first += odd << shift;
            Some(ValueRange { first, value })
        })
    }
}

#[derive(Debug, Clone, Copy)]
struct PrefixRange {
    first: u128,
    last: u128,
    number: u32,
}

/// Converts prefixes to the ranges of IPv4 and of IPv6. An address gets the number of its longest prefix, or else 0. Of equal
/// prefixes, the last one counts. IPv4-mapped ones count as IPv4.
pub(super) fn flatten(prefixes: impl Iterator<Item = (IpNet, u32)>) -> [Vec<ValueRange<u32>>; 2] {
    let mut families = [Vec::new(), Vec::new()];
    for (net, number) in prefixes {
        let net = super::unmapped(net);
        let (family, first) = address_bits(net.network());
        let last = first | u128::MAX.checked_shr(net.prefix_len().into()).unwrap_or(0);
        families[family as usize].push(PrefixRange { first, last, number });
    }
    families.map(flatten_family)
}

fn flatten_family(mut prefixes: Vec<PrefixRange>) -> Vec<ValueRange<u32>> {
    // The sort is stable, so the last one of equal prefixes remains last. A wider prefix precedes those that
    // it contains.
    prefixes.sort_by(|a, b| a.first.cmp(&b.first).then(b.last.cmp(&a.last)));
    let mut all = vec![ValueRange { first: 0, value: 0 }];
    // Prefixes that contain the current address, each nested in the one before.
    let mut open: Vec<PrefixRange> = Vec::new();
    for prefix in prefixes {
        close_prefixes(&mut open, Some(prefix.first), &mut all);
        start_range(&mut all, prefix.first, prefix.number);
        open.push(prefix);
    }
    close_prefixes(&mut open, None, &mut all);
    all
}

/// Ends the prefixes that lie completely before the address `next`, or all prefixes if `next` is `None`.
///
/// `open` is a stack of nested prefixes, with the innermost on top. Where a prefix ends, the number of the enclosing prefix
/// applies again, so a range with that number is appended to `all`.
fn close_prefixes(open: &mut Vec<PrefixRange>, next: Option<u128>, all: &mut Vec<ValueRange<u32>>) {
    while let Some(inner) = open.pop_if(|inner| next.is_none_or(|next| inner.last < next)) {
        if let Some(behind) = inner.last.checked_add(1) {
            start_range(all, behind, open.last().map_or(0, |outer| outer.number));
        }
    }
}

fn start_range(all: &mut Vec<ValueRange<u32>>, first: u128, value: u32) {
    // If several ranges start at one address, the last one is the innermost.
    all.pop_if(|last| last.first == first);
    all.push(ValueRange { first, value });
}
