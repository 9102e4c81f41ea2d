//! Map from client addresses to the selectors of the key `clients` that match them.

use std::collections::HashMap;
use std::net::IpAddr;

use ipnet::IpNet;

use super::SUBNET_BITS;
use super::prefixes::{address_ranges, uniform_prefix_len};

/// Selectors that match a client, one bit for each of [`client_selectors`](crate::settings::Config::client_selectors).
pub type Selectors = u32;

/// Adjacent ranges with their first addresses, sorted and starting at 0. IPv4 addresses fill the upper 32 bits.
type Ranges = Vec<(u128, Selectors)>;

/// Map from a client's address to the selectors that match it.
#[derive(Debug, Clone)]
pub struct SelectorMap {
    /// Ranges for source addresses, of IPv4 and of IPv6.
    sources: [Ranges; 2],
    /// Ranges for client subnets, in which each /24 or /56 has the selectors of all its addresses.
    subnets: [Ranges; 2],
}

impl SelectorMap {
    /// Builds the map. An address gets the selectors of its longest prefix in each of the `layers`.
    ///
    /// # Panics
    ///
    /// Panics if one layer has more than 65,535 different values.
    pub fn new(layers: impl IntoIterator<Item = Vec<(IpNet, Selectors)>>) -> SelectorMap {
        let mut v4 = Vec::new();
        let mut v6 = Vec::new();
        for layer in layers {
            let [v4_ranges, v6_ranges] = flatten(layer);
            v4.push(v4_ranges);
            v6.push(v6_ranges);
        }
        let subnets = [unite(&v4, u128::MAX >> SUBNET_BITS.0), unite(&v6, u128::MAX >> SUBNET_BITS.1)];
        SelectorMap { sources: [unite(&v4, 0), unite(&v6, 0)], subnets }
    }

    /// Returns the selectors of a client, and the length of a prefix whose clients all have them: the scope of RFC 7871.
    /// The scope is 0 unless the address is from a client subnet.
    pub fn look_up(&self, address: IpAddr, is_subnet: bool) -> (Selectors, u8) {
        let (family, bits) = match address.to_canonical() {
            IpAddr::V4(address) => (0, u128::from(address.to_bits()) << 96),
            IpAddr::V6(address) => (1, address.to_bits()),
        };
        let ranges = if is_subnet { &self.subnets[family] } else { &self.sources[family] };
        let index = position(ranges, bits);
        let (first, selectors) = ranges[index];
        let next = ranges.get(index + 1).map(|(first, _)| *first);
        (selectors, if is_subnet { uniform_prefix_len(bits, first.checked_sub(1), next) } else { 0 })
    }
}

/// Returns the index of the range that contains `address`.
fn position(ranges: &Ranges, address: u128) -> usize {
    ranges.partition_point(|(first, _)| *first <= address) - 1
}

/// Converts nested prefixes to the ranges of IPv4 and of IPv6.
fn flatten(layer: Vec<(IpNet, Selectors)>) -> [Ranges; 2] {
    // `address_ranges` takes values of 16 bits, so each different set of selectors gets a number.
    let mut values = vec![0];
    let mut numbers = HashMap::from([(0, 0)]);
    let families = address_ranges(layer.into_iter().map(|(net, selectors)| {
        let number = numbers.entry(selectors).or_insert_with(|| {
            values.push(selectors);
            u16::try_from(values.len() - 1).expect("a layer has one value for each region or country")
        });
        (net, *number)
    }));
    families.map(|ranges| ranges.iter().map(|range| (range.first, values[usize::from(range.value)])).collect())
}

/// Returns ranges in which each block has the selectors of all its addresses in all `layers`. The addresses of a block
/// differ only in `host_bits`.
fn unite(layers: &[Ranges], host_bits: u128) -> Ranges {
    // The selectors can only change at a block in which a range starts, and behind that block.
    let mut starts = vec![0];
    for (first, _) in layers.iter().flatten() {
        starts.push(first & !host_bits);
        if let Some(behind) = (first | host_bits).checked_add(1) {
            starts.push(behind);
        }
    }
    starts.sort_unstable();
    starts.dedup();

    let mut united: Ranges =
        starts.into_iter().map(|first| (first, selectors_between(layers, first, first | host_bits))).collect();
    united.dedup_by_key(|(_, selectors)| *selectors);
    united.shrink_to_fit();
    united
}

/// Returns the selectors that any address from `first` to `last` has in any of the `layers`.
fn selectors_between(layers: &[Ranges], first: u128, last: u128) -> Selectors {
    let mut all = 0;
    for ranges in layers {
        for (_, selectors) in &ranges[position(ranges, first)..=position(ranges, last)] {
            all |= selectors;
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use proptest::prelude::*;

    use super::*;

    fn address(n: u32) -> IpAddr {
        Ipv4Addr::from_bits(0x0a00_0000 + n).into()
    }

    fn layers() -> impl Strategy<Value = Vec<Vec<(IpNet, Selectors)>>> {
        let net = (0u32..1024, 22u8..=32, 0u32..8)
            .prop_map(|(n, bits, selectors)| (IpNet::new(address(n), bits).unwrap().trunc(), selectors));
        prop::collection::vec(prop::collection::vec(net, 0..5), 0..3)
    }

    proptest! {
        #[test]
        fn a_subnet_has_the_selectors_of_all_its_addresses_and_a_scope_without_others(layers in layers()) {
            let map = SelectorMap::new(layers.clone());
            let naive = |n: u32| {
                let longest = |layer: &Vec<(IpNet, Selectors)>| {
                    let matching = layer.iter().filter(|(net, _)| net.contains(&address(n)));
                    matching.max_by_key(|(net, _)| net.prefix_len()).map_or(0, |(_, selectors)| *selectors)
                };
                layers.iter().map(longest).fold(0, |all, selectors| all | selectors)
            };
            for n in 0..1280 {
                prop_assert_eq!(map.look_up(address(n), false), (naive(n), 0));
            }
            let of_block = [0, 1, 2, 3, 4].map(|block| (0..256).fold(0, |all, n| all | naive(256 * block + n)));
            for (block, expected) in (0..).zip(of_block) {
                let (selectors, scope) = map.look_up(address(256 * block), true);
                prop_assert!(selectors == expected && scope <= 24, "block {block}: {selectors}, /{scope}");
                let covered = IpNet::new(address(256 * block), scope).unwrap();
                prop_assert!((0..).zip(of_block).all(|(n, other)| other == expected || !covered.contains(&address(256 * n))));
            }
        }
    }

    #[test]
    fn an_ipv6_subnet_matches_by_its_56_bits() {
        let map = SelectorMap::new([vec![("2001:db8:0:180::/64".parse().unwrap(), 2)]]);
        let look_up = |text: &str, is_subnet| map.look_up(text.parse().unwrap(), is_subnet);
        assert_eq!([look_up("2001:db8:0:100::", true), look_up("2001:db8:0:100::", false)], [(2, 56), (0, 0)]);
        assert_eq!(look_up("2001:db8:0:200::", true), (0, 55));
    }
}
