//! Rules for publishing the addresses of a cluster's load balancers.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use super::values::{cidr, ip_address, read_unique_cidr};
use super::{Key, MAX_CIDRS};
use crate::location::is_special_purpose;

/// Addresses that are never published, even if they are declared (RFC 6890), and their names in error messages.
const UNPUBLISHABLE: [(IpNet, &str); 6] = [
    (IpNet::new_assert(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 8), "unspecified"),
    (IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(224, 0, 0, 0)), 4), "multicast"),
    (IpNet::new_assert(IpAddr::V4(Ipv4Addr::BROADCAST), 32), "broadcast"),
    (IpNet::new_assert(IpAddr::V6(Ipv6Addr::UNSPECIFIED), 128), "unspecified"),
    (IpNet::new_assert(IpAddr::V6(Ipv6Addr::new(0xff00, 0, 0, 0, 0, 0, 0, 0)), 8), "multicast"),
    // An AAAA record must not contain an IPv4 address.
    (IpNet::new_assert(IpAddr::V6(Ipv4Addr::UNSPECIFIED.to_ipv6_mapped()), 96), "IPv4-mapped"),
];

/// Address ranges configured for a cluster's load balancers. They decide which clients see such an address in answers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IngressRanges {
    /// Special-purpose ranges (RFC 6890), such as 10.0.0.0/8, whose addresses are published to all clients. Multicast,
    /// broadcast and unspecified addresses are never published.
    pub everywhere: Vec<IpNet>,
    /// Special-purpose ranges whose addresses are published only to clients inside clusters. If an address is also in a
    /// range of `everywhere`, the range with the longest prefix decides.
    pub inside_clusters: Vec<IpNet>,
    /// Globally routable ranges whose addresses are published; `None`: all.
    pub allowed_public: Option<Vec<IpNet>>,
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
    /// Reads `ingressCidrs`, `insideIngressCidrs` and `allowedPublicCidrs` of a cluster or of `clusterSecrets`.
    pub(super) fn read(at: &Key<'_>) -> IngressRanges {
        let mut declared = HashMap::new();
        IngressRanges {
            everywhere: read_special_cidrs(&at.key("ingressCidrs"), &mut declared),
            inside_clusters: read_special_cidrs(&at.key("insideIngressCidrs"), &mut declared),
            allowed_public: at
                .key("allowedPublicCidrs")
                .unless_all()
                .map(|at| at.values(MAX_CIDRS, "CIDRs", global_cidr)),
        }
    }

    /// Publishes a special-purpose `address` to all clients, unless a range already decides about it.
    pub(super) fn permit(&mut self, address: IpAddr) {
        if is_special_purpose(address) && self.visibility(address) == Visibility::Nowhere {
            self.everywhere.push(address.into());
        }
    }

    /// Returns the clients to which `address` is published if its load balancer `is_internal` or not. Only `everywhere`
    /// can publish an address of an internal load balancer to external clients, as companies do in their own networks.
    pub fn visibility_of(&self, address: IpAddr, is_internal: bool) -> Visibility {
        match self.visibility(address) {
            Visibility::Everywhere if is_internal && !is_special_purpose(address) => Visibility::InsideClusters,
            visibility => visibility,
        }
    }

    /// Returns the clients to which the configured ranges publish `address`.
    pub fn visibility(&self, address: IpAddr) -> Visibility {
        if !is_special_purpose(address) {
            return match &self.allowed_public {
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

    /// Reports whether `address` is in any range configured for this cluster's load balancers. This serves to detect a
    /// cluster that reports an address from the ranges of another cluster.
    pub fn contains(&self, address: IpAddr) -> bool {
        let lists = [Some(&self.everywhere), Some(&self.inside_clusters), self.allowed_public.as_ref()];
        lists.into_iter().flatten().any(|ranges| longest_prefix(ranges, address).is_some())
    }
}

/// Returns the length of the longest prefix that contains the address.
fn longest_prefix(ranges: &[IpNet], address: IpAddr) -> Option<u8> {
    ranges.iter().filter(|range| range.contains(&address)).map(IpNet::prefix_len).max()
}

/// Reads a list of special-purpose ranges. `declared` has the ranges of the earlier lists, which must not be repeated.
fn read_special_cidrs(at: &Key<'_>, declared: &mut HashMap<IpNet, String>) -> Vec<IpNet> {
    let items = at.distinct(MAX_CIDRS, "CIDRs");
    items.iter().filter_map(|item| read_unique_cidr(item, special_cidr, declared)).collect()
}

/// Parses a range of special-purpose addresses (RFC 6890). Declaring globally routable addresses in this way would
/// have no effect, because they are published anyway.
fn special_cidr(text: &str) -> Result<IpNet, String> {
    let cidr = cidr(text)?;
    match UNPUBLISHABLE.iter().find(|(range, _)| range.contains(&cidr) || cidr.contains(range)) {
        Some((range, kind)) => Err(format!("{cidr} overlaps {range} ({kind}), whose addresses are never published")),
        // No two special-purpose ranges have a gap between them that a CIDR can span. If both ends are special, all
        // addresses between them are.
        None if is_special_purpose(cidr.network()) && is_special_purpose(cidr.broadcast()) => Ok(cidr),
        None => Err(format!(
            "{cidr} contains public addresses, which need no entry here: list only special-purpose ranges \
             (RFC 6890) such as 10.0.0.0/8"
        )),
    }
}

/// Parses a range of globally routable addresses. It may also contain special-purpose ones, on which it has no effect.
fn global_cidr(text: &str) -> Result<IpNet, String> {
    let cidr = cidr(text)?;
    match special_cidr(text) {
        Ok(_) => Err(format!(
            "{cidr} contains only special-purpose addresses (RFC 6890): declare them in ingressCidrs or insideIngressCidrs"
        )),
        Err(error) if UNPUBLISHABLE.iter().any(|(range, _)| range.contains(&cidr)) => Err(error),
        Err(_) => Ok(cidr),
    }
}

/// Parses an address that the operator configured for a service or a cluster.
pub(super) fn published_address(text: &str) -> Result<IpAddr, String> {
    let address = ip_address(text)?;
    match UNPUBLISHABLE.iter().find(|(range, _)| range.contains(&address)) {
        Some((_, kind)) => Err(format!("{address} is {kind} and never published")),
        None => Ok(address),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_special_purpose_ranges_can_be_declared() {
        let error = |result: Result<IpNet, String>| result.unwrap_err();
        for range in ["10.0.0.0/8", "100.64.0.0/10", "192.0.2.0/24", "240.0.0.0/5", "2001:db8::/32", "fc00::/7"] {
            // The next wider prefix also contains the neighbouring addresses.
            let wider = special_cidr(range).unwrap().supernet().expect("the prefix is longer than 0");
            assert!(special_cidr(&wider.trunc().to_string()).is_err(), "{wider}");
        }
        for (range, kind) in UNPUBLISHABLE {
            let expected = if kind == "IPv4-mapped" { "IPv4 written as IPv6" } else { "never published" };
            assert!(error(special_cidr(&range.to_string())).contains(expected), "{range}");
        }
        for global in ["1.0.0.0/8", "8.8.8.8/32", "2001:4860::/32", "2600::/12"] {
            assert!(error(special_cidr(global)).contains("public addresses"), "{global}");
            assert!(global_cidr(global).is_ok(), "{global}");
        }
        for special in ["10.0.0.0/8", "fd00::/8", "192.168.1.0/24"] {
            assert!(error(global_cidr(special)).contains("only special-purpose"), "{special}");
        }
        assert!(error(global_cidr("239.0.0.0/8")).contains("never published"));
        assert!(global_cidr("0.0.0.0/0").is_ok());
    }

    #[test]
    fn the_longest_prefix_decides() {
        let list = |list: &[&str]| list.iter().map(|cidr| cidr.parse().unwrap()).collect::<Vec<IpNet>>();
        let ranges = IngressRanges {
            everywhere: list(&["10.0.0.0/8", "10.1.2.0/24", "fd00:1::/32"]),
            inside_clusters: list(&["10.1.0.0/16", "172.16.0.0/12"]),
            allowed_public: None,
        };
        let some = IngressRanges { allowed_public: Some(list(&["104.16.0.0/13", "2600::/32"])), ..ranges.clone() };
        let none = IngressRanges { allowed_public: Some(Vec::new()), ..IngressRanges::default() };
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
