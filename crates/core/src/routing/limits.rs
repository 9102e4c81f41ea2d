//! Number of addresses in an answer.

use crate::settings::AnswerMode;
use crate::table::AnswerLimits;

impl AnswerLimits {
    /// Returns the maximum number of addresses in an answer. `best_band` is the number of addresses that the most preferred
    /// clusters have together.
    ///
    /// `max_pods` is set if the answer lists the pods of a headless service, and then replaces the usual limit. Even the
    /// mode `Single` returns several pods, because each pod may hold a different part of the data.
    #[inline(always)]
    pub(super) fn address_limit(self, best_band: usize, max_pods: Option<u16>) -> usize {
        let limit = max_pods.map_or(usize::from(self.max_addresses), usize::from);
        match self.mode {
            AnswerMode::Ordered => limit,
            AnswerMode::Nearest { spare } => limit.min(best_band + usize::from(spare)),
            AnswerMode::Single if max_pods.is_some() => limit.min(best_band),
            AnswerMode::Single => 1,
        }
    }

    /// Returns how many addresses an answer contains if `count` clusters are equally preferred and each has one address.
    #[inline(always)]
    pub(super) fn equal_address_count(self, count: usize) -> usize {
        let limit = if self.mode == AnswerMode::Single { 1 } else { self.max_addresses };
        let address_count = count.min(usize::from(limit));
        debug_assert_eq!(
            address_count,
            count.min(self.address_limit(count, None)),
            "both functions return the same limit"
        );
        address_count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mode_limits_the_number_of_addresses() {
        let nearest = |spare| AnswerMode::Nearest { spare };
        let pods = Some(100);
        for (mode, best, max_pods, expected) in [
            (AnswerMode::Ordered, 2, None, 8),
            (AnswerMode::Ordered, 2, pods, 100),
            (nearest(0), 2, None, 2),
            (nearest(1), 2, None, 3),
            (nearest(255), 2, None, 8),
            (nearest(0), 20, None, 8),
            (nearest(1), 20, pods, 21),
            (nearest(1), 100, pods, 100),
            (AnswerMode::Single, 2, None, 1),
            (AnswerMode::Single, 2, pods, 2),
            (AnswerMode::Single, 200, pods, 100),
        ] {
            assert_eq!(
                AnswerLimits { mode, max_addresses: 8 }.address_limit(best, max_pods),
                expected,
                "{mode:?} {best} {max_pods:?}"
            );
        }
    }
}
