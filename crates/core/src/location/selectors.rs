//! Map from client addresses to the selectors of the key `clients` that match them.

use std::net::IpAddr;

use super::layers::{Layer, overlay};
use super::prefixes::{subnet_host_bits, uniform_prefix_len};
use super::ranges::{Family, address_bits};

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
    /// Builds the map. An address gets the selectors from each of the `stacks`. In a stack, the first layer with a value counts.
    pub fn new(stacks: &[Vec<Layer<Selectors>>]) -> SelectorMap {
        let mut map = SelectorMap { sources: Default::default(), subnets: Default::default() };
        for family in Family::ALL {
            let mut lists = Vec::new();
            for layers in stacks {
                lists.push(overlay(layers, family, 0).map(|range| (range.first, range.value)).collect());
            }
            map.sources[family as usize] = unite(&lists, 0);
            map.subnets[family as usize] = unite(&lists, subnet_host_bits(family));
        }
        map
    }

    /// Returns the selectors of a client, and the length of a prefix whose clients all have them: the scope of RFC 7871.
    /// The scope is 0 unless the address is from a client subnet.
    pub fn look_up(&self, address: IpAddr, is_subnet: bool) -> (Selectors, u8) {
        let (family, bits) = address_bits(address.to_canonical());
        let ranges = if is_subnet { &self.subnets[family as usize] } else { &self.sources[family as usize] };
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

    use ipnet::IpNet;
    use proptest::prelude::*;

    use super::*;

    fn address(n: u32) -> IpAddr {
        Ipv4Addr::from_bits(0x0a00_0000 + n).into()
    }

    fn build(layers: Vec<Vec<(IpNet, Selectors)>>) -> SelectorMap {
        SelectorMap::new(&Vec::from_iter(layers.into_iter().map(|prefixes| vec![Layer::from_prefixes(prefixes)])))
    }

    fn layers() -> impl Strategy<Value = Vec<Vec<(IpNet, Selectors)>>> {
        let net = (0u32..1024, 22u8..=32, 0u32..8)
            .prop_map(|(n, bits, selectors)| (IpNet::new(address(n), bits).unwrap().trunc(), selectors));
        prop::collection::vec(prop::collection::vec(net, 0..5), 0..3)
    }

    proptest! {
        #[test]
        fn a_subnet_has_the_selectors_of_all_its_addresses_and_a_scope_without_others(layers in layers()) {
            let map = build(layers.clone());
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
        let map = build(vec![vec![("2001:db8:0:180::/64".parse().unwrap(), 2)]]);
        let look_up = |text: &str, is_subnet| map.look_up(text.parse().unwrap(), is_subnet);
        assert_eq!([look_up("2001:db8:0:100::", true), look_up("2001:db8:0:100::", false)], [(2, 56), (0, 0)]);
        assert_eq!(look_up("2001:db8:0:200::", true), (0, 55));
    }
}
