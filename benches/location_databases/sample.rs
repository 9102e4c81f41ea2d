//! Client addresses for the comparison of answers. They are the same in each run.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::Result;
use crate::mmdb::{Database, Link};

const CLIENTS_PER_FAMILY: usize = 10_000;
/// Number of networks whose boundaries are asked for. Each yields three clients; the other clients are random.
const NETWORKS_PER_FAMILY: usize = 2_500;

#[derive(Clone, Copy)]
enum Family {
    V4,
    V6,
}

/// Network of a database. IPv4 addresses are in ::/96.
#[derive(Clone, Copy)]
struct Network {
    first: u128,
    last: u128,
}

/// Returns public addresses of both families. The first one is in a network of the database.
pub fn clients(database: &Database) -> Result<Vec<IpAddr>> {
    if database.ip_version != 6 {
        return Err("the database must have both IPv4 and IPv6".into());
    }
    let mut sampler = Sampler::default();
    sampler.visit(database, Link::Node(0), Network { first: 0, last: u128::MAX });
    let Sampler { mut random, counts, networks } = sampler;
    println!("{} public networks for IPv4 and {} for IPv6", counts[0], counts[1]);
    if counts.contains(&0) {
        return Err("the database must have public networks of both IPv4 and IPv6".into());
    }

    let mut clients = Vec::new();
    for family in [Family::V4, Family::V6] {
        let end = clients.len() + CLIENTS_PER_FAMILY;
        for network in &networks[family as usize] {
            let boundaries = [network.first, network.first - 1, network.last];
            clients.extend(boundaries.into_iter().filter_map(public_address));
        }
        while clients.len() < end {
            let bits = match family {
                Family::V4 => u128::from(random.draw() >> 32),
                Family::V6 => {
                    // Nearly all of IPv6 is unassigned, so the address stays in the /24 of a network.
                    let networks = &networks[family as usize];
                    let network = networks[random.below(networks.len())];
                    network.first ^ (u128::from(random.draw()) << 40)
                }
            };
            clients.extend(public_address(bits));
        }
    }
    Ok(clients)
}

/// Uniform choice among the networks of each family, by reservoir sampling.
#[derive(Default)]
struct Sampler {
    random: Random,
    counts: [usize; 2],
    networks: [Vec<Network>; 2],
}

impl Sampler {
    fn visit(&mut self, database: &Database, link: Link, network: Network) {
        match link {
            Link::Empty => {}
            Link::Record(_) => self.offer(network),
            Link::Node(node) => {
                let middle = network.first.midpoint(network.last);
                let [left, right] = database.children(node);
                self.visit(database, left, Network { last: middle, ..network });
                self.visit(database, right, Network { first: middle + 1, ..network });
            }
        }
    }

    fn offer(&mut self, network: Network) {
        let family = match public_address(network.first) {
            Some(IpAddr::V4(_)) => Family::V4,
            Some(IpAddr::V6(_)) => Family::V6,
            None => return,
        };
        let networks = &mut self.networks[family as usize];
        self.counts[family as usize] += 1;
        if networks.len() < NETWORKS_PER_FAMILY {
            networks.push(network);
        } else if let Some(replaced) = networks.get_mut(self.random.below(self.counts[family as usize])) {
            *replaced = network;
        }
    }
}

/// Returns the address, unless it has a special purpose (RFC 6890). Such a client subnet can stand for the resolver.
fn public_address(bits: u128) -> Option<IpAddr> {
    if let Ok(bits) = u32::try_from(bits) {
        let address = Ipv4Addr::from_bits(bits);
        let is_reserved = matches!(
            address.octets(),
            [0 | 127 | 224.., ..] | [100, 64..128, ..] | [192, 0, 0, _] | [192, 88, 99, _] | [198, 18 | 19, ..]
        );
        let is_special = is_reserved || address.is_private() || address.is_link_local() || address.is_documentation();
        return (!is_special).then_some(address.into());
    }
    let address = Ipv6Addr::from_bits(bits);
    let is_special = matches!(address.segments(), [..=0x1fff | 0x2002 | 0x3fff.., ..] | [0x2001, ..=0x1ff | 0xdb8, ..]);
    (!is_special).then_some(address.into())
}

/// Source of repeatable random numbers: the hashes of a counter.
#[derive(Default)]
struct Random(u64);

impl Random {
    fn draw(&mut self) -> u64 {
        self.0 += 1;
        let mut hasher = DefaultHasher::new();
        self.0.hash(&mut hasher);
        hasher.finish()
    }

    fn below(&mut self, limit: usize) -> usize {
        self.draw() as usize % limit
    }
}
