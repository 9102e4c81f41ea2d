//! Sources of client locations (layers), and their combination. Earlier layers take precedence over later ones.
//!
//! A database of cities has millions of ranges, but few different values. So a layer stores its ranges once and packed, and
//! layers are combined while they are read.

use std::sync::Arc;

use ipnet::IpNet;

use super::ranges::{Family, PackedRanges, ValueRange, flatten};

/// Values for some addresses, from one source such as a GeoIP database.
#[derive(Debug, Clone)]
pub struct Layer<T> {
    /// Ranges by [`Family`]. Their numbers are indices in `entries`.
    ranges: Arc<[PackedRanges; 2]>,
    /// Values of the ranges. The first entry is for addresses without a value.
    entries: Vec<Entry<T>>,
}

#[derive(Debug, Clone)]
struct Entry<T> {
    value: Option<T>,
    /// Number of prefixes or ranges that have this entry.
    networks: u32,
}

impl<T> Layer<T> {
    /// Builds a layer in which an address has the value of its longest prefix. Of equal prefixes, the last one counts.
    /// IPv4-mapped ones count as IPv4.
    pub fn from_prefixes(prefixes: impl IntoIterator<Item = (IpNet, T)>) -> Layer<T> {
        let mut builder = LayerBuilder::new();
        let families = flatten(prefixes.into_iter().map(|(net, value)| (net, builder.add_value(value))));
        for (family, ranges) in Family::ALL.into_iter().zip(families) {
            for range in ranges {
                builder.add_range(family, range);
            }
        }
        // Each prefix counts once, whether longer ones divide or hide it.
        for entry in &mut builder.entries {
            entry.networks = 1;
        }
        builder.finish()
    }

    /// Returns a layer with the same ranges and other values. Ranges for which `convert` returns `None` have no value in it.
    pub fn filter_map<U>(&self, mut convert: impl FnMut(&T) -> Option<U>) -> Layer<U> {
        let mut entries = Vec::with_capacity(self.entries.len());
        for entry in &self.entries {
            entries.push(Entry { value: entry.value.as_ref().and_then(&mut convert), networks: entry.networks });
        }
        Layer { ranges: self.ranges.clone(), entries }
    }

    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.entries.iter().filter_map(|entry| entry.value.as_ref())
    }

    /// Returns the number of prefixes with a value. In a database, adjacent networks with the same value count as one.
    pub fn network_count(&self) -> usize {
        self.entries.iter().filter(|entry| entry.value.is_some()).map(|entry| entry.networks as usize).sum()
    }

    pub(super) fn ranges(&self, family: Family) -> impl Iterator<Item = ValueRange<Option<&T>>> {
        let numbered = self.ranges[family as usize].iter();
        numbered
            .map(|ValueRange { first, value }| ValueRange { first, value: self.entries[value as usize].value.as_ref() })
    }
}

/// Builder of a [`Layer`] from ranges in ascending order.
pub(super) struct LayerBuilder<T> {
    ranges: [PackedRanges; 2],
    entries: Vec<Entry<T>>,
}

impl<T> LayerBuilder<T> {
    pub fn new() -> LayerBuilder<T> {
        LayerBuilder { ranges: Default::default(), entries: vec![Entry { value: None, networks: 0 }] }
    }

    /// Returns the number by which ranges refer to `value`. The number 0 stands for no value.
    pub fn add_value(&mut self, value: T) -> u32 {
        self.entries.push(Entry { value: Some(value), networks: 0 });
        self.entries.len() as u32 - 1
    }

    /// Appends a range. The first one of each family must start at the address 0.
    #[inline]
    pub fn add_range(&mut self, family: Family, range: ValueRange<u32>) {
        if self.ranges[family as usize].push(range) {
            self.entries[range.value as usize].networks += 1;
        }
    }

    pub fn finish(mut self) -> Layer<T> {
        for ranges in &mut self.ranges {
            ranges.shrink_to_fit();
        }
        Layer { ranges: Arc::new(self.ranges), entries: self.entries }
    }
}

/// Returns the ranges in which each address has the value of the first layer that has one for it, or else `default`.
/// Neighbours have different values.
pub(super) fn overlay<V: Copy + PartialEq>(
    layers: &[Layer<V>],
    family: Family,
    default: V,
) -> impl Iterator<Item = ValueRange<V>> {
    // Each layer has its value at the address `next_start`, and its ranges from that address on.
    let mut cursors = Vec::from_iter(layers.iter().map(|layer| (None, layer.ranges(family).peekable())));
    let mut next_start = Some(0);
    let mut last_value = None;
    std::iter::from_fn(move || {
        loop {
            let first = next_start.take()?;
            let mut found = None;
            for (value, ranges) in &mut cursors {
                if ranges.peek().is_some_and(|range| range.first == first) {
                    *value = ranges.next()?.value.copied();
                }
                found = found.or(*value);
                if let Some(range) = ranges.peek() {
                    next_start = Some(next_start.map_or(range.first, |start: u128| start.min(range.first)));
                }
            }
            let value = found.unwrap_or(default);
            if last_value.replace(value) != Some(value) {
                return Some(ValueRange { first, value });
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use proptest::prelude::*;

    use super::*;
    use crate::location::ranges::address_bits;

    fn layers() -> impl Strategy<Value = Vec<Vec<(IpNet, u8)>>> {
        let net = (0u32..64, 26u8..=32, 0u8..8).prop_map(|(host, bits, value)| {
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
            let packed = Vec::from_iter(layers.iter().cloned().map(Layer::from_prefixes));
            let ranges = Vec::from_iter(overlay(&packed, Family::Ipv4, 7));
            prop_assert!(ranges.is_sorted_by(|a, b| a.first < b.first && a.value != b.value));
            for host in 0..66 {
                let address = std::net::Ipv4Addr::from_bits(0x0a00_0000 - 1 + host).into();
                let naive = layers.iter().find_map(|layer| longest(layer, address));
                let found = ranges.iter().rfind(|range| range.first <= address_bits(address).1);
                prop_assert_eq!(found.map(|range| range.value), naive.or(Some(7)));
            }
        }
    }
}
