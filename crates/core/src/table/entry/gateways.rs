//! Addresses of gateways in the compact layout.

use super::{AddressSpan, CandidateEntry};

/// Position and numbers of one gateway's addresses in a compact entry. It has 32 bits, so that it can take the place of an
/// IPv4 address in the entry and while the clusters are sorted.
///
/// From the lowest bits up, it holds: the offset of the addresses from the start of the port list (16 bits), the number of
/// IPv4 addresses (8) and the number of IPv6 addresses (8). The IPv6 addresses follow the IPv4 addresses.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GatewaySpans(pub u32);

impl GatewaySpans {
    /// Describes the ingress addresses of a candidate in the general layout. Its entry must be shorter than 64 KiB.
    pub(super) fn new(candidate: CandidateEntry) -> GatewaySpans {
        let [ipv4, _, ipv6, _] = candidate.counts();
        GatewaySpans((candidate.addresses_at() - candidate.ports_at()) | ipv4 << 16 | ipv6 << 24)
    }

    /// Returns the IPv4 (`v4`) or IPv6 addresses. The offset counts from the start of the port list.
    #[inline(always)]
    pub fn family(self, v4: bool) -> AddressSpan {
        let offset = self.0 & 0xFFFF;
        let ipv4 = self.0 >> 16 & 0xFF;
        let ipv6 = self.0 >> 24;
        if v4 { AddressSpan { offset, count: ipv4 } } else { AddressSpan { offset: offset + 4 * ipv4, count: ipv6 } }
    }
}
