//! Order of the addresses of [uniform gateways](crate::table::ServiceEntry::has_uniform_gateways).
//!
//! The clusters are ranked like those of other uniform services, but each can have several addresses. Equally preferred
//! clusters take turns: the first row has one address of each, the second row the next one, and each row is shuffled.

use super::{MAX_UNIFORM_CANDIDATES, RankedAddress, UniformRanking, shuffle_group};
use crate::random::{Draws, Random};
use crate::routing::MAX_HINTS;
use crate::routing::order::AddressOrder;
use crate::table::entry::{AddressSpan, GatewaySpans, address_size};

/// Gateways of a host name, sorted by preference. Their [`RankedAddress`] holds [`GatewaySpans`] instead of an address.
pub struct RankedGateways<'a> {
    ranking: UniformRanking<'a>,
    /// Part of the entry to which the offsets of [`GatewaySpans`] refer.
    octets: &'a [u8],
    order: AddressOrder,
}

impl<'a> RankedGateways<'a> {
    /// Chooses the order of the addresses within each gateway. `has_several_addresses` is true if a gateway has more than
    /// one address of a family.
    #[inline(always)]
    pub fn new(ranking: UniformRanking<'a>, has_several_addresses: bool, random: &mut Random) -> RankedGateways<'a> {
        let order = if has_several_addresses { AddressOrder::draw(random) } else { AddressOrder::UNCHANGED };
        RankedGateways { octets: ranking.view.entry.gateway_octets(), ranking, order }
    }

    #[inline(always)]
    pub fn all(&self) -> &[RankedAddress] {
        self.ranking.ranked
    }

    /// Returns the bands (groups of equally preferred gateways), best first.
    #[inline(always)]
    pub fn bands(&self) -> impl Iterator<Item = &[RankedAddress]> {
        self.all().chunk_by(|a, b| a.band() == b.band())
    }

    /// Returns the number of A (`v4`) or AAAA records in the answer.
    #[inline(always)]
    pub fn record_count(&self, v4: bool) -> usize {
        let best = address_count(&self.all()[..self.ranking.first_band], v4);
        let limit = self.ranking.view.limits.address_limit(best, None);
        if limit <= best { limit } else { limit.min(address_count(self.all(), v4)) }
    }

    /// Returns the number of IPv4 (`v4`) or IPv6 hints in the HTTPS record of a band.
    #[inline(always)]
    pub fn hint_count(&self, band: &[RankedAddress], v4: bool) -> usize {
        let count = address_count(band, v4);
        count.min(self.ranking.view.limits.address_limit(count, None)).min(MAX_HINTS)
    }

    /// Fills `targets` with IPv4 (`V4`) or IPv6 addresses of `gateways`, in the order of the answer. With the same `random`,
    /// [`ServiceView::draw_addresses`](crate::routing::ServiceView::draw_addresses) returns the same.
    #[inline(always)]
    pub fn draw_into<'t, const V4: bool>(
        &self,
        gateways: &[RankedAddress],
        mut targets: impl ExactSizeIterator<Item = &'t mut [u8]>,
        random: &mut Random,
    ) {
        // The nearest gateway usually fills the answer alone, which needs no search for groups.
        if let [first, others @ ..] = gateways
            && others.first().is_none_or(|second| second.rank() != first.rank())
            && targets.len() <= span(*first, V4).count as usize
        {
            for (row, target) in (0..u32::MAX).zip(targets) {
                target.copy_from_slice(self.address::<V4>(*first, row));
            }
            return;
        }

        let mut draws = Draws::new(random);
        for group in gateways.chunk_by(|a, b| a.rank() == b.rank()) {
            if let [gateway] = *group {
                for (row, target) in (0..span(gateway, V4).count).zip(&mut targets) {
                    target.copy_from_slice(self.address::<V4>(gateway, row));
                }
            } else {
                let mut buffer = [RankedAddress::default(); MAX_UNIFORM_CANDIDATES];
                for row in 0..group.iter().map(|gateway| span(*gateway, V4).count).max().unwrap_or(0) {
                    let drawn = self.draw_row(group, V4, row, targets.len(), &mut buffer, &mut draws);
                    for (gateway, target) in drawn.iter().zip(&mut targets) {
                        target.copy_from_slice(self.address::<V4>(*gateway, row));
                    }
                }
            }
            if targets.len() == 0 {
                return;
            }
        }
    }

    /// Returns the IPv4 (`V4`) or IPv6 address that a gateway contributes to `row`.
    #[inline(always)]
    fn address<const V4: bool>(&self, gateway: RankedAddress, row: u32) -> &'a [u8] {
        let span = span(gateway, V4);
        // Most gateways have one address of a family, which needs no division.
        let index = if span.count == 1 { 0 } else { self.order.index(row, span.count) };
        &self.octets[span.offset(index, V4) as usize..][..address_size(V4)]
    }

    /// Returns the gateways of `group` that have an address for `row`. The first `count` of them are in random order.
    // Kept out of line, because the code for each record type would otherwise contain a copy.
    #[inline(never)]
    fn draw_row<'b>(
        &self,
        group: &[RankedAddress],
        v4: bool,
        row: u32,
        count: usize,
        buffer: &'b mut [RankedAddress; MAX_UNIFORM_CANDIDATES],
        draws: &mut Draws<'_>,
    ) -> &'b [RankedAddress] {
        let mut length = 0;
        for gateway in group.iter().filter(|gateway| row < span(**gateway, v4).count) {
            buffer[length] = *gateway;
            length += 1;
        }
        shuffle_group(&mut buffer[..length], count, draws);
        &buffer[..length]
    }
}

#[inline(always)]
fn span(gateway: RankedAddress, v4: bool) -> AddressSpan {
    GatewaySpans(gateway.bits()).family(v4)
}

/// Returns the number of IPv4 (`v4`) or IPv6 addresses that `gateways` have together.
#[inline(always)]
fn address_count(gateways: &[RankedAddress], v4: bool) -> usize {
    match gateways {
        [only] => span(*only, v4).count as usize,
        _ => gateways.iter().fold(0, |sum, gateway| sum + span(*gateway, v4).count as usize),
    }
}
