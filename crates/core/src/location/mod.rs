//! Client locations: the cluster that contains a client, or the order in which a client prefers the clusters.
//! Also the classification of special-purpose addresses.

mod distance;
mod latency;
mod layers;
mod mmdb;
#[cfg(any(test, feature = "test-support"))]
pub mod mmdb_writer;
mod orderings;
mod places;
mod prefixes;
mod proximity;
mod range_table;
mod ranges;
mod regions;
mod selectors;
mod special;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub use distance::{Coordinates, CoordinatesError};
use ipnet::IpNet;
pub use latency::{RoundTrips, parse_latency_file, ranks_by_time};
pub use layers::Layer;
pub use mmdb::{Damage, DatabaseError, NetworkInfo, RecordSample, find_in_database, read_database, sample_records};
pub use orderings::{
    ClientOrderings, ClientPosition, ClusterSite, GeoCode, GeoLocation, OTHER_REGION, OrderingId, RegionDistances,
    SiteRanker, UNKNOWN_LOCATION, distance_ranks,
};
pub use places::{PlaceFileError, PlaceLineError, parse_place_file};
pub use prefixes::{LookupProgress, PrefixMap, SUBNET_BITS};
pub use proximity::{DistanceRank, Proximity};
pub use regions::{
    aws_regions, cloud_region_coordinates, is_ambiguous_region, misspelt_cloud_region, qualified_region,
};
pub use selectors::{SelectorMap, Selectors};
pub use special::{is_special_purpose, look_up_private};

use crate::model::ClusterId;

/// Client CIDRs of all clusters: the address ranges of the clients inside each cluster. A look-up is a binary
/// search without allocation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientTable {
    /// Ranges sorted by first address, without overlaps.
    v4: Box<[ClientRange<Ipv4Addr>]>,
    v6: Box<[ClientRange<Ipv6Addr>]>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ClientRange<A> {
    first: A,
    last: A,
    cluster: ClusterId,
}

/// Error for two clusters whose client CIDRs overlap.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the client ranges {} and {} overlap; give each address to one cluster", one.1, other.1)]
pub struct ClientCidrOverlap {
    /// Range of the cluster with the lower id.
    pub one: (ClusterId, IpNet),
    pub other: (ClusterId, IpNet),
}

impl ClientTable {
    /// Builds the table. Ranges of different clusters must not overlap; one cluster may list nested or equal
    /// ranges. IPv4-mapped ranges (`::ffff:10.0.0.0/104`) count as IPv4.
    pub fn new<'a>(
        clusters: impl IntoIterator<Item = (ClusterId, &'a [IpNet])>,
    ) -> Result<ClientTable, Box<ClientCidrOverlap>> {
        let mut v4 = Vec::new();
        let mut v6 = Vec::new();
        for (cluster, nets) in clusters {
            for &net in nets {
                match unmapped(net) {
                    IpNet::V4(prefix) => {
                        v4.push((ClientRange { first: prefix.network(), last: prefix.broadcast(), cluster }, net));
                    }
                    IpNet::V6(prefix) => {
                        v6.push((ClientRange { first: prefix.network(), last: prefix.broadcast(), cluster }, net));
                    }
                }
            }
        }
        Ok(ClientTable { v4: disjoint(v4)?, v6: disjoint(v6)? })
    }

    /// Returns the cluster that contains the client at `addr`. IPv4-mapped addresses, which dual-stack
    /// sockets report, count as IPv4.
    pub fn cluster_of(&self, addr: IpAddr) -> Option<ClusterId> {
        match addr.to_canonical() {
            IpAddr::V4(addr) => find_cluster(&self.v4, addr),
            IpAddr::V6(addr) => find_cluster(&self.v6, addr),
        }
    }
}

/// Converts a range of IPv4-mapped addresses to IPv4.
fn unmapped(net: IpNet) -> IpNet {
    if let IpNet::V6(v6) = net
        && v6.prefix_len() >= 96
        && let Some(first) = v6.network().to_ipv4_mapped()
    {
        let v4 = ipnet::Ipv4Net::new(first, v6.prefix_len() - 96).expect("an IPv4-mapped prefix has 96 to 128 bits");
        return IpNet::V4(v4);
    }
    net
}

/// Sorts the ranges and drops those that are nested in another one of the same cluster.
fn disjoint<A: Ord + Copy>(
    mut ranges: Vec<(ClientRange<A>, IpNet)>,
) -> Result<Box<[ClientRange<A>]>, Box<ClientCidrOverlap>> {
    // The larger of two ranges with the same first address comes first. CIDRs are either nested or disjoint,
    // so a range needs to be compared only with the last one in the result.
    ranges.sort_by(|(a, _), (b, _)| a.first.cmp(&b.first).then(b.last.cmp(&a.last)).then(a.cluster.cmp(&b.cluster)));
    let mut kept: Vec<(ClientRange<A>, IpNet)> = Vec::with_capacity(ranges.len());
    for (range, net) in ranges {
        match kept.last() {
            Some((outer, outer_net)) if range.first <= outer.last => {
                if outer.cluster != range.cluster {
                    let mut both = [(outer.cluster, *outer_net), (range.cluster, net)];
                    both.sort_by_key(|(cluster, _)| *cluster);
                    return Err(Box::new(ClientCidrOverlap { one: both[0], other: both[1] }));
                }
            }
            Some(_) | None => kept.push((range, net)),
        }
    }
    Ok(kept.into_iter().map(|(range, _)| range).collect())
}

fn find_cluster<A: Ord + Copy>(ranges: &[ClientRange<A>], addr: A) -> Option<ClusterId> {
    let behind = ranges.partition_point(|range| range.first <= addr);
    let range = ranges.get(behind.checked_sub(1)?)?;
    (addr <= range.last).then_some(range.cluster)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn nets(list: &[&str]) -> Vec<IpNet> {
        list.iter().map(|net| net.parse().unwrap()).collect()
    }

    fn table(clusters: &[&[&str]]) -> Result<ClientTable, Box<ClientCidrOverlap>> {
        let nets: Vec<Vec<IpNet>> = clusters.iter().map(|list| self::nets(list)).collect();
        ClientTable::new(nets.iter().enumerate().map(|(i, list)| (ClusterId(i as u16), &list[..])))
    }

    #[test]
    fn a_client_belongs_to_the_cluster_of_its_range() {
        let table = table(&[
            &["10.0.0.0/16", "10.0.7.0/24", "fd00:0:0:1::/64"],
            &["10.1.0.0/16", "::ffff:192.0.2.0/120", "fd00:0:0:2::/64"],
            &["10.2.3.4/32", "255.255.255.255/32", "0.0.0.0/32", "ffff::/16"],
        ])
        .unwrap();
        for (addr, cluster) in [
            ("10.0.0.0", Some(0)),
            ("10.0.7.9", Some(0)),
            ("10.0.8.0", Some(0)),
            ("10.0.255.255", Some(0)),
            ("9.255.255.255", None),
            ("10.1.0.0", Some(1)),
            ("10.1.255.255", Some(1)),
            ("10.2.0.0", None),
            ("10.2.3.4", Some(2)),
            ("10.2.3.5", None),
            ("0.0.0.0", Some(2)),
            ("0.0.0.1", None),
            ("255.255.255.255", Some(2)),
            ("192.0.2.1", Some(1)),
            ("::ffff:192.0.2.1", Some(1)),
            ("::ffff:10.0.0.1", Some(0)),
            ("::10.0.0.1", None),
            ("fd00:0:0:1::", Some(0)),
            ("fd00:0:0:1:ffff:ffff:ffff:ffff", Some(0)),
            ("fd00:0:0:2::1", Some(1)),
            ("fd00:0:0:3::", None),
            ("ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff", Some(2)),
        ] {
            assert_eq!(table.cluster_of(addr.parse().unwrap()), cluster.map(ClusterId), "{addr}");
        }
        assert_eq!(ClientTable::default().cluster_of("10.0.0.1".parse().unwrap()), None);
    }

    #[test]
    fn overlapping_ranges_of_two_clusters_are_errors() {
        for (clusters, one, other) in [
            ([&["10.0.0.0/8"][..], &["10.1.0.0/16"]], "10.0.0.0/8", "10.1.0.0/16"),
            ([&["10.1.0.0/16"], &["11.0.0.0/8", "10.0.0.0/8"]], "10.1.0.0/16", "10.0.0.0/8"),
            ([&["10.0.0.0/8", "10.2.0.0/16"], &["10.2.1.0/24"]], "10.0.0.0/8", "10.2.1.0/24"),
            ([&["fd00::/64"], &["fd00::/64"]], "fd00::/64", "fd00::/64"),
            ([&["10.0.0.0/8"], &["::ffff:10.0.0.0/112"]], "10.0.0.0/8", "::ffff:10.0.0.0/112"),
        ] {
            let overlap = table(&clusters).unwrap_err();
            assert_eq!(overlap.one, (ClusterId(0), one.parse().unwrap()));
            assert_eq!(overlap.other, (ClusterId(1), other.parse().unwrap()));
        }
    }

    /// Generates ranges in a small address space, so that some overlap.
    fn ranges() -> impl Strategy<Value = Vec<(u16, IpNet)>> {
        let v4 = (0u32..64, 26u8..=32)
            .prop_map(|(host, bits)| IpNet::new(Ipv4Addr::from_bits(0x0a00_0000 + host).into(), bits).unwrap());
        let v6 = (0u128..64, 122u8..=128)
            .prop_map(|(host, bits)| IpNet::new(Ipv6Addr::from_bits((0xfd << 120) + host).into(), bits).unwrap());
        prop::collection::vec((0u16..3, prop_oneof![v4, v6]), 0..8)
    }

    proptest! {
        #[test]
        fn the_table_agrees_with_a_linear_search(ranges in ranges(), extra in any::<u32>()) {
            let lists = ranges.iter().map(|(c, net)| (ClusterId(*c), std::slice::from_ref(net)));
            let overlap = ranges.iter().any(|(c, net)| {
                ranges.iter().any(|(d, other)| c != d && (net.contains(other) || other.contains(net)))
            });
            let table = ClientTable::new(lists);
            prop_assert_eq!(table.is_err(), overlap);
            if let Ok(table) = table {
                let near = (0..=66).flat_map(|i| [
                    IpAddr::from(Ipv4Addr::from_bits(0x0a00_0000 - 1 + i)),
                    Ipv6Addr::from_bits((0xfd << 120) - 1 + u128::from(i)).into(),
                ]);
                for addr in near.chain([Ipv4Addr::from_bits(extra).into()]) {
                    let naive = ranges.iter().find(|(_, net)| net.contains(&addr)).map(|(c, _)| ClusterId(*c));
                    prop_assert_eq!(table.cluster_of(addr), naive, "{}", addr);
                    if let IpAddr::V4(v4) = addr {
                        prop_assert_eq!(table.cluster_of(v4.to_ipv6_mapped().into()), naive);
                    }
                }
            }
        }
    }
}
