//! Advice about witnesses: voting clusters without Services of their own.

use super::verdict::votes_for_removal;

/// Maximum number of recommended witnesses, which are clusters that only vote. More than two never help, see the tests.
const MAX_WITNESSES: usize = 2;

/// Recommendation to add witnesses, which are clusters that only vote: their number, and what they would make possible.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WitnessAdvice {
    pub witnesses: usize,
    pub benefit: WitnessBenefit,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WitnessBenefit {
    /// Witnesses let the other clusters remove a dead address from answers without the vote of the address's own cluster.
    Removal,
    /// With witnesses, a dead address can be removed from answers even if its own cluster and one more voter do not vote.
    RemovalWithoutOneVoter,
}

/// Voting clusters of a configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Voters {
    pub count: usize,
    /// True if at least one voter exports Services. One vote fewer is then expected, because a cluster may be unable to
    /// judge its own addresses: it may have failed too, or its probes may bypass its load balancers.
    pub have_services: bool,
}

impl Voters {
    /// Reports whether enough votes remain to remove a dead address if its own cluster and `missing` others do not vote.
    fn can_remove(self, missing: usize) -> bool {
        let votes = self.count.saturating_sub(usize::from(self.have_services) + missing);
        votes >= votes_for_removal(self.count)
    }

    /// Returns the fewest witnesses (clusters that only vote) that would help to remove dead addresses; `None` if none do.
    pub fn advice(self) -> Option<WitnessAdvice> {
        let (missing, benefit) = match (self.can_remove(0), self.can_remove(1)) {
            (_, true) => return None,
            (false, false) => (0, WitnessBenefit::Removal),
            (true, false) => (1, WitnessBenefit::RemovalWithoutOneVoter),
        };
        for witnesses in 1..=MAX_WITNESSES {
            let extended = Voters { count: self.count + witnesses, ..self };
            if extended.can_remove(missing) {
                return Some(WitnessAdvice { witnesses, benefit });
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn witnesses_are_recommended_only_if_they_help() {
        use WitnessBenefit::{Removal, RemovalWithoutOneVoter};
        // Voters with Services, and the advice.
        for (count, expected) in [
            (1, Some((2, Removal))),
            (2, Some((1, Removal))),
            // A single witness would raise the majority to three, so that all others would have to vote.
            (3, Some((2, RemovalWithoutOneVoter))),
            (4, Some((1, RemovalWithoutOneVoter))),
            (5, None),
            (6, None),
            (7, None),
        ] {
            let voters = Voters { count, have_services: true };
            let advice = voters.advice().map(|advice| (advice.witnesses, advice.benefit));
            assert_eq!(advice, expected, "{count} voters");
        }
        // Voters without Services never abstain.
        let witnesses = |count| Voters { count, have_services: false }.advice();
        assert_eq!(witnesses(1), Some(WitnessAdvice { witnesses: 1, benefit: Removal }));
        assert_eq!(witnesses(2), Some(WitnessAdvice { witnesses: 1, benefit: RemovalWithoutOneVoter }));
        assert_eq!(witnesses(3), None);
    }
}
