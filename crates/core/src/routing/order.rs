//! Random orders of equally preferred addresses.

use crate::random::{Draws, Random};

/// Maximum size of a group of equally preferred addresses that is shuffled by weight. Larger groups ignore the weights.
pub(super) const MAX_WEIGHTED_GROUP: usize = 255;

/// Maximum number of different subsets of a weighted group in signed answers. Each needs a signature.
const WEIGHTED_SUBSETS: u32 = 1_024;

/// Address for an answer, with its weight and group, before it is written to the message.
#[derive(Clone, Copy)]
pub(super) struct WeightedAddress {
    /// Offset of the address in the service's encoded data.
    pub(super) offset: u32,
    pub(super) weight: u16,
    /// Number of the group of equally preferred addresses that this one belongs to. Each group is shuffled separately.
    pub(super) group: u16,
}

/// Moves a random choice of addresses to the first `count` positions. Equally good addresses form a group and are
/// consecutive. They only change places within their group, so better groups stay in front.
///
/// With `has_fixed_subsets`, the first address of a group that does not fit determines the others: they are its successors.
/// That would ignore unequal weights, so such a group gets one of [`WEIGHTED_SUBSETS`] weighted draws instead.
pub(super) fn shuffle_addresses(
    addresses: &mut [WeightedAddress],
    count: usize,
    has_fixed_subsets: bool,
    random: &mut Random,
) {
    let mut draws = Draws::new(random);
    let mut remaining = count;
    for group in addresses.chunk_by_mut(|a, b| a.group == b.group) {
        let by_weight =
            group.len() <= MAX_WEIGHTED_GROUP && group.iter().any(|address| address.weight != group[0].weight);
        if has_fixed_subsets && by_weight && remaining < group.len() {
            // A seed from a small range limits the number of different subsets.
            let mut subset_random = Random::new(draws.below(WEIGHTED_SUBSETS).into());
            shuffle_addresses(group, remaining, false, &mut subset_random);
            return;
        }
        // The last address needs no draw.
        for n in 0..remaining.min(group.len() - 1) {
            let rest = &mut group[n..];
            let drawn = if by_weight {
                draw_weighted(rest.iter().map(|address| address.weight), &mut draws)
            } else {
                draws.below(rest.len() as u32) as usize
            };
            if has_fixed_subsets && remaining < rest.len() && n == 0 {
                rest.rotate_left(drawn);
                return;
            }
            rest.swap(0, drawn);
        }
        if remaining <= group.len() {
            return;
        }
        remaining -= group.len();
    }
}

/// Returns the index of a weight, drawn with a probability in proportion to the weight.
#[inline]
pub(super) fn draw_weighted(weights: impl Iterator<Item = u16> + Clone, draws: &mut Draws<'_>) -> usize {
    let total: u32 = weights.clone().map(u32::from).sum();
    let mut ticket = draws.below(total.max(1));
    for (i, weight) in weights.enumerate() {
        match ticket.checked_sub(u32::from(weight)) {
            Some(rest) => ticket = rest,
            None => return i,
        }
    }
    0
}

/// Order in which an answer uses the addresses of one cluster. A new order is drawn for each answer, so that all
/// addresses get the same share of the clients, and none is always left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressOrder {
    first: u32,
    step: u32,
}

impl AddressOrder {
    /// Order that leaves the addresses as the table stores them.
    pub const UNCHANGED: AddressOrder = AddressOrder { first: 0, step: 1 };

    /// Possible values of `step`. They are large primes, so stepping modulo the address count visits each address once.
    const STEPS: [u32; 8] = [
        2_147_483_647,
        2_147_483_629,
        2_147_483_587,
        2_147_483_579,
        2_147_483_563,
        2_147_483_549,
        2_147_483_543,
        2_147_483_497,
    ];

    pub fn draw(random: &mut Random) -> AddressOrder {
        let bits = random.draw();
        AddressOrder { first: (bits >> 32) as u32, step: AddressOrder::STEPS[bits as usize % 8] }
    }

    /// Returns the order with the same first address, in which the others follow as they are stored.
    pub fn consecutive(self) -> AddressOrder {
        AddressOrder { step: 1, ..self }
    }

    /// Returns which of `count` stored addresses comes at position `n` in this order. Requires `n` < `count` < 2³¹ - 1.
    pub fn index(self, n: u32, count: u32) -> u32 {
        ((u64::from(self.first) + u64::from(n) * u64::from(self.step)) % u64::from(count)) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weighted_draws_follow_the_weights() {
        let mut random = Random::new(7);
        let mut draws = Draws::new(&mut random);
        let mut hits = [0u32; 3];
        for _ in 0..60_000 {
            hits[draw_weighted([100, 200, 300].into_iter(), &mut draws)] += 1;
        }
        // The tolerance exceeds five standard deviations of a binomial distribution with n = 60,000.
        for (hit, expected) in hits.iter().zip([10_000u32, 20_000, 30_000]) {
            assert!(hit.abs_diff(expected) < 620, "{hits:?}");
        }
    }

    #[test]
    fn a_canary_is_as_rare_in_signed_answers_as_in_others() {
        let mut random = Random::new(3);
        for is_signed in [false, true] {
            let mut has_canary = |_: &u32| {
                let mut addresses = [100, 100, 1, 100].map(|weight| WeightedAddress { offset: 0, weight, group: 0 });
                shuffle_addresses(&mut addresses, 2, is_signed, &mut random);
                addresses[..2].iter().any(|address| address.weight == 1)
            };
            let count = (0..10_000).filter(&mut has_canary).count();
            assert!((20..=160).contains(&count), "{count} of 10,000, signed: {is_signed}");
        }
    }

    #[test]
    fn every_order_contains_each_address_once() {
        let mut random = Random::new(6);
        for round in 0..2_000 {
            let count = 1 + round % 130;
            let order = if round < 130 { AddressOrder::UNCHANGED } else { AddressOrder::draw(&mut random) };
            let mut indexes: Vec<u32> = (0..count).map(|n| order.index(n, count)).collect();
            indexes.sort();
            assert_eq!(indexes, (0..count).collect::<Vec<_>>(), "{order:?}");
        }
    }
}
