//! Checks for declared load balancer addresses, based on the IANA special-purpose address registries (RFC
//! 6890).

use std::net::IpAddr;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use signpost_core::location::is_special_purpose;

use super::error::ConfigFault;

/// Kind of addresses that are never published, even if they are declared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unpublishable {
    /// `0.0.0.0/8` ("this network") and `::`.
    Unspecified,
    Multicast,
    Broadcast,
    /// `::ffff:0:0/96`. An AAAA record cannot contain IPv4 addresses.
    Mapped,
}

impl Unpublishable {
    pub fn name(self) -> &'static str {
        match self {
            Unpublishable::Unspecified => "unspecified",
            Unpublishable::Multicast => "multicast",
            Unpublishable::Broadcast => "broadcast",
            Unpublishable::Mapped => "IPv4-mapped",
        }
    }
}

const fn v4(a: u8, b: u8, c: u8, d: u8, prefix: u8) -> IpNet {
    IpNet::V4(Ipv4Net::new_assert(std::net::Ipv4Addr::new(a, b, c, d), prefix))
}

const fn v6(s: [u16; 8], prefix: u8) -> IpNet {
    let address = std::net::Ipv6Addr::new(s[0], s[1], s[2], s[3], s[4], s[5], s[6], s[7]);
    IpNet::V6(Ipv6Net::new_assert(address, prefix))
}

const UNPUBLISHABLE_RANGES: [(IpNet, Unpublishable); 6] = [
    (v4(0, 0, 0, 0, 8), Unpublishable::Unspecified),
    (v4(224, 0, 0, 0, 4), Unpublishable::Multicast),
    (v4(255, 255, 255, 255, 32), Unpublishable::Broadcast),
    (v6([0; 8], 128), Unpublishable::Unspecified),
    (v6([0xff00, 0, 0, 0, 0, 0, 0, 0], 8), Unpublishable::Multicast),
    (v6([0, 0, 0, 0, 0, 0xffff, 0, 0], 96), Unpublishable::Mapped),
];

/// Checks a CIDR of `ingressCidrs` or `insideIngressCidrs`.
///
/// Ranges with globally routable addresses are errors: these addresses are always published, so the
/// declaration would have no effect.
pub(super) fn check_ingress_cidr(cidr: IpNet) -> Result<(), ConfigFault> {
    let overlaps = |range: &IpNet| range.contains(&cidr) || cidr.contains(range);
    if let Some(&(range, kind)) = UNPUBLISHABLE_RANGES.iter().find(|(range, _)| overlaps(range)) {
        return Err(ConfigFault::UnpublishableRange { cidr, kind, range });
    }
    // No two special-purpose ranges have a gap between them that a CIDR can span. If both ends are special,
    // all addresses between are.
    let special = is_special_purpose(cidr.network()) && is_special_purpose(cidr.broadcast());
    if special { Ok(()) } else { Err(ConfigFault::GloballyRoutable(cidr)) }
}

/// Checks a CIDR of `globalIngressCidrs`. It may also contain special-purpose addresses, on which it has no
/// effect.
pub(super) fn check_global_ingress_cidr(cidr: IpNet) -> Result<(), ConfigFault> {
    match check_ingress_cidr(cidr) {
        Ok(()) => Err(ConfigFault::NotGloballyRoutable(cidr)),
        Err(ConfigFault::UnpublishableRange { kind, range, .. }) if range.contains(&cidr) => {
            Err(ConfigFault::UnpublishableRange { cidr, kind, range })
        }
        Err(_) => Ok(()),
    }
}

/// Checks an address that the operator configured for a service.
pub(super) fn check_service_address(address: IpAddr) -> Result<IpAddr, ConfigFault> {
    match UNPUBLISHABLE_RANGES.iter().find(|(range, _)| range.contains(&address)) {
        Some(&(_, kind)) => Err(ConfigFault::UnpublishableAddress { address, kind }),
        None => Ok(address),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_special_purpose_ranges_can_be_declared() {
        for range in ["10.0.0.0/8", "100.64.0.0/10", "192.0.2.0/24", "240.0.0.0/5", "2001:db8::/32", "fc00::/7"] {
            let range: IpNet = range.parse().unwrap();
            assert!(check_ingress_cidr(range).is_ok(), "{range}");
            // The next wider prefix also contains the neighbouring addresses.
            let wider = range.supernet().expect("the prefix is longer than 0");
            assert!(check_ingress_cidr(wider).is_err(), "{wider}");
        }
        for (range, _) in UNPUBLISHABLE_RANGES {
            assert!(matches!(check_ingress_cidr(range), Err(ConfigFault::UnpublishableRange { .. })), "{range}");
        }
        for global in ["1.0.0.0/8", "8.8.8.8/32", "2001:4860::/32", "2600::/12"] {
            let cidr = global.parse().expect("a CIDR");
            assert!(matches!(check_ingress_cidr(cidr), Err(ConfigFault::GloballyRoutable(_))), "{global}");
            assert!(check_global_ingress_cidr(cidr).is_ok(), "{global}");
        }
        for special in ["10.0.0.0/8", "fd00::/8", "192.168.1.0/24"] {
            assert!(
                matches!(
                    check_global_ingress_cidr(special.parse().expect("a CIDR")),
                    Err(ConfigFault::NotGloballyRoutable(_))
                ),
                "{special}"
            );
        }
        assert!(matches!(check_global_ingress_cidr(v4(239, 0, 0, 0, 8)), Err(ConfigFault::UnpublishableRange { .. })));
        assert!(check_global_ingress_cidr("0.0.0.0/0".parse().expect("a CIDR")).is_ok());
    }
}
