//! Networks of clients and the region of each, for servers that order answers by client location.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use signpost_core::random::Random;

use super::queries::{CLUSTERS, SUBNET_FIRST_OCTET};

const CLUSTER_COUNT: usize = CLUSTERS as usize;
/// Region of each cluster.
pub const REGIONS: [&str; CLUSTER_COUNT] = ["us-east-1", "eu-west-1", "ap-northeast-1"];
/// Clusters in the order of their distance from each region.
const CLUSTERS_BY_DISTANCE: [[u32; CLUSTER_COUNT]; CLUSTER_COUNT] = [[0, 1, 2], [1, 0, 2], [2, 1, 0]];
/// Network of this machine and the index of its region.
const LOCAL_NETWORK: (&str, usize) = ("127.0.0.0/8", 0);
/// Number of /24 prefixes, from 0.1.0.0/24, from which additional networks are drawn.
const ADDITIONAL_PREFIXES: u32 = 100 << 16;
/// Largest number of networks. Up to this number, few draws return a prefix that is already present.
pub const MAX_NETWORKS: u32 = 1_000_000;

/// Network of clients with its location.
pub struct ClientNetwork {
    pub prefix: String,
    pub region: &'static str,
    /// Clusters in the order of their distance.
    pub clusters: [u32; CLUSTER_COUNT],
}

/// Returns the network of this machine, every client subnet of the mixes, and additional networks up to
/// `count`.
pub fn client_networks(count: u32) -> impl Iterator<Item = ClientNetwork> {
    let mut random = Random::new(5);
    let mut prefixes: BTreeSet<u32> = (0..1 << 16).map(|n| SUBNET_FIRST_OCTET << 16 | n).collect();
    while prefixes.len() < count.min(MAX_NETWORKS) as usize {
        prefixes.insert((1 << 16) + random.below(ADDITIONAL_PREFIXES));
    }
    let network = |prefix, region: usize| ClientNetwork {
        prefix,
        region: REGIONS[region],
        clusters: CLUSTERS_BY_DISTANCE[region],
    };
    let slash_24 =
        move |prefix: u32| network(format!("{}/24", Ipv4Addr::from_bits(prefix << 8)), region_of_prefix(prefix));
    [network(LOCAL_NETWORK.0.to_owned(), LOCAL_NETWORK.1)].into_iter().chain(prefixes.into_iter().map(slash_24))
}

/// Returns the cluster nearest to a client subnet, or to this machine if there is none.
pub fn nearest_cluster(subnet: Option<Ipv4Addr>) -> u32 {
    let region = subnet.map_or(LOCAL_NETWORK.1, |subnet| region_of_prefix(subnet.to_bits() >> 8));
    CLUSTERS_BY_DISTANCE[region][0]
}

/// Returns the index of the region of a /24 prefix. It is pseudorandom, but the same in every run.
fn region_of_prefix(prefix: u32) -> usize {
    Random::new(prefix.into()).below(CLUSTERS) as usize
}
