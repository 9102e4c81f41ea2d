//! Rules for publishing the addresses of a cluster's load balancers.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::location::is_special_purpose;

/// Declared address ranges of a cluster's load balancers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IngressRanges {
    /// Special-purpose ranges (RFC 6890) whose addresses are published to all clients. Multicast, broadcast and
    /// unspecified addresses are in none of the lists.
    pub everywhere: Vec<IpNet>,
    /// Special-purpose ranges whose addresses are published only to clients inside clusters. If an address is
    /// in several ranges of both lists, the longest prefix decides.
    pub inside_clusters: Vec<IpNet>,
    /// Globally routable ranges whose addresses are published; `None`: all.
    pub global: Option<Vec<IpNet>>,
}

/// Clients to which the address of a load balancer is published.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Visibility {
    Everywhere,
    /// Clients inside any cluster.
    InsideClusters,
    Nowhere,
}

impl IngressRanges {
    /// Returns the clients to which `address` is published.
    pub fn visibility(&self, address: IpAddr) -> Visibility {
        if !is_special_purpose(address) {
            return match &self.global {
                Some(ranges) if longest_prefix(ranges, address).is_none() => Visibility::Nowhere,
                Some(_) | None => Visibility::Everywhere,
            };
        }
        match (longest_prefix(&self.everywhere, address), longest_prefix(&self.inside_clusters, address)) {
            (None, None) => Visibility::Nowhere,
            (everywhere, inside) if everywhere > inside => Visibility::Everywhere,
            _ => Visibility::InsideClusters,
        }
    }

    /// Reports whether a declared range contains the address. Load balancers of other clusters should then
    /// not have it.
    pub fn contains(&self, address: IpAddr) -> bool {
        let lists = [Some(&self.everywhere), Some(&self.inside_clusters), self.global.as_ref()];
        lists.into_iter().flatten().any(|ranges| longest_prefix(ranges, address).is_some())
    }
}

/// Returns the length of the longest prefix that contains the address.
fn longest_prefix(ranges: &[IpNet], address: IpAddr) -> Option<u8> {
    ranges.iter().filter(|range| range.contains(&address)).map(IpNet::prefix_len).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_prefix_decides() {
        let list = |list: &[&str]| list.iter().map(|cidr| cidr.parse().unwrap()).collect::<Vec<IpNet>>();
        let ranges = IngressRanges {
            everywhere: list(&["10.0.0.0/8", "10.1.2.0/24", "fd00:1::/32"]),
            inside_clusters: list(&["10.1.0.0/16", "172.16.0.0/12"]),
            global: None,
        };
        let some = IngressRanges { global: Some(list(&["104.16.0.0/13", "2600::/32"])), ..ranges.clone() };
        let none = IngressRanges { global: Some(Vec::new()), ..IngressRanges::default() };
        use Visibility::{Everywhere, InsideClusters, Nowhere};
        for (address, expected) in [
            ("10.2.0.1", [Everywhere, Everywhere, Nowhere]),
            ("10.1.0.1", [InsideClusters, InsideClusters, Nowhere]),
            ("10.1.2.1", [Everywhere, Everywhere, Nowhere]),
            ("172.16.0.1", [InsideClusters, InsideClusters, Nowhere]),
            ("192.168.0.1", [Nowhere, Nowhere, Nowhere]),
            ("fd00:1::1", [Everywhere, Everywhere, Nowhere]),
            ("fd00:2::1", [Nowhere, Nowhere, Nowhere]),
            ("104.17.0.1", [Everywhere, Everywhere, Nowhere]),
            ("8.8.8.8", [Everywhere, Nowhere, Nowhere]),
            ("2600::1", [Everywhere, Everywhere, Nowhere]),
            ("2601::1", [Everywhere, Nowhere, Nowhere]),
        ] {
            let address = address.parse().unwrap();
            assert_eq!([&ranges, &some, &none].map(|ranges| ranges.visibility(address)), expected, "{address}");
        }
        assert!(some.contains("104.17.0.1".parse().unwrap()) && !ranges.contains("104.17.0.1".parse().unwrap()));
    }
}
