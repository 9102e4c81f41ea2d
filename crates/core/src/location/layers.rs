//! Combination of several lists of address prefixes (layers). Earlier layers take precedence over later ones.

use std::net::IpAddr;

use ipnet::IpNet;

/// First and last address of a network, as numbers.
type AddressRange = (u128, u128);

/// Merges lists of IP prefixes (layers, such as GeoIP databases) into one list for longest-prefix matching. Earlier layers
/// take precedence, so prefixes that they cover completely are dropped. If a layer contains equal prefixes, the last one
/// counts.
pub fn merge_layers<T>(layers: impl IntoIterator<Item = Vec<(IpNet, T)>>) -> Vec<(IpNet, T)> {
    let mut all: Vec<(IpNet, T)> = Vec::new();
    // Addresses of the earlier layers, for IPv4 and for IPv6.
    let mut covered = [Vec::new(), Vec::new()];
    for layer in layers {
        let before = all.len();
        all.extend(layer.into_iter().filter(|(net, _)| !contains(&covered[family(net)], range_of(net))));
        for (net, _) in &all[before..] {
            covered[family(net)].push(range_of(net));
        }
        for ranges in &mut covered {
            merge_ranges(ranges);
        }
    }
    all
}

fn family(net: &IpNet) -> usize {
    usize::from(matches!(net, IpNet::V6(_)))
}

fn range_of(net: &IpNet) -> AddressRange {
    (to_number(net.network()), to_number(net.broadcast()))
}

fn to_number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// Sorts the ranges and joins those that overlap or touch.
fn merge_ranges(ranges: &mut Vec<AddressRange>) {
    ranges.sort_unstable();
    ranges.dedup_by(|(next_first, next_last), (_, kept_last)| {
        let touches = kept_last.checked_add(1).is_none_or(|behind| *next_first <= behind);
        if touches {
            *kept_last = (*kept_last).max(*next_last);
        }
        touches
    });
}

/// Reports whether one of the sorted and merged `ranges` contains all addresses from `first` to `last`.
fn contains(ranges: &[AddressRange], (first, last): AddressRange) -> bool {
    let behind = ranges.partition_point(|range| range.0 <= first);
    behind.checked_sub(1).is_some_and(|index| last <= ranges[index].1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn nets(list: &[&str]) -> Vec<(IpNet, usize)> {
        list.iter().enumerate().map(|(n, net)| (net.parse().unwrap(), n)).collect()
    }

    #[test]
    fn prefixes_covered_by_an_earlier_layer_are_dropped() {
        let all = merge_layers([
            nets(&["10.1.0.0/16", "10.2.0.0/16", "10.3.0.0/16", "fd00::/16"]),
            nets(&["10.0.0.0/8", "10.1.7.0/24", "10.2.0.0/15", "10.1.0.0/16", "::/0", "fd00:1::/32", "0.0.0.0/0"]),
            nets(&["10.200.0.0/16", "11.0.0.0/8", "255.255.255.255/32", "2001:db8::/32"]),
        ]);
        let kept: Vec<String> = all.iter().map(|(net, _)| net.to_string()).collect();
        let expected = ["10.1.0.0/16", "10.2.0.0/16", "10.3.0.0/16", "fd00::/16", "10.0.0.0/8", "::/0", "0.0.0.0/0"];
        assert_eq!(kept, expected);
    }

    fn layers() -> impl Strategy<Value = Vec<Vec<(IpNet, u8)>>> {
        let net = (0u32..64, 26u8..=32, any::<u8>()).prop_map(|(host, bits, value)| {
            (IpNet::new(std::net::Ipv4Addr::from_bits(0x0a00_0000 + host).into(), bits).unwrap().trunc(), value)
        });
        prop::collection::vec(prop::collection::vec(net, 0..6), 0..4)
    }

    fn longest(list: &[(IpNet, u8)], address: IpAddr) -> Option<u8> {
        let matching = list.iter().filter(|(net, _)| net.contains(&address));
        matching.max_by_key(|(net, _)| net.prefix_len()).map(|(_, value)| *value)
    }

    proptest! {
        #[test]
        fn the_first_layer_with_a_match_counts(layers in layers()) {
            let all = merge_layers(layers.clone());
            for host in 0..66 {
                let address = std::net::Ipv4Addr::from_bits(0x0a00_0000 - 1 + host).into();
                let naive = layers.iter().find_map(|layer| longest(layer, address));
                prop_assert_eq!(longest(&all, address), naive);
            }
        }
    }
}
