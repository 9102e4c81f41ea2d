//! Verdict on one address, derived from the votes.

use std::time::Duration;

use crate::defects::defect;
use crate::model::health::Vote;
use crate::model::{Health, Moment};

/// Time for which an address stays down after the last reason has ended, so that it does not flap.
const HOLD_TIME: Duration = Duration::from_secs(10);

/// Returns the number of down votes that remove an address with `quorum: majority`.
///
/// Voters without a ballot are included in `voters`, so that two halves of a split federation cannot both decide.
pub fn votes_for_removal(voters: usize) -> usize {
    let majority = if defect!(RemovalOnTie) { voters.div_ceil(2) } else { voters / 2 + 1 };
    majority.max(2)
}

/// Numbers of the clusters that vote up and down on an address. With `quorum: local`, this instance is the only voter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct VoteTally {
    pub up: usize,
    pub down: usize,
}

impl VoteTally {
    pub(super) fn count(votes: &[Vote]) -> VoteTally {
        VoteTally {
            up: votes.iter().filter(|vote| **vote == Vote::Up).count(),
            down: votes.iter().filter(|vote| **vote == Vote::Down).count(),
        }
    }
}

/// Health of an address, with the end of its hold time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AddressVerdict {
    pub health: Health,
    /// Time at which a down address returns if the votes stay the same.
    pub returns_at: Option<Moment>,
}

impl AddressVerdict {
    /// Returns the verdict at `now`. `needed` down votes remove the address. `has_failed_here` is true if this instance
    /// votes down and has reached the address before, which rules out a firewall that blocks only the probes.
    pub fn next(self, tally: VoteTally, needed: usize, has_failed_here: bool, now: Moment) -> AddressVerdict {
        let is_agreed = tally.down >= needed;
        let is_unopposed = has_failed_here && (tally.up == 0 || defect!(UpVotesDoNotProtect));
        let is_down = self.health == Health::Down;
        let hold_time = if defect!(SlowRecovery) { 6 * HOLD_TIME } else { HOLD_TIME };
        let hold_end = self.returns_at.unwrap_or(now + hold_time);
        // One instance cannot remove an address without the quorum, but it can keep a dead one from returning.
        if is_agreed || (is_unopposed && is_down && !defect!(DeadAddressReturns)) {
            AddressVerdict { health: Health::Down, returns_at: None }
        } else if is_down && now < hold_end {
            AddressVerdict { health: Health::Down, returns_at: Some(hold_end) }
        } else if is_unopposed {
            AddressVerdict { health: Health::Suspect, returns_at: None }
        } else {
            AddressVerdict { health: Health::Up, returns_at: None }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_needs_a_majority_and_at_least_two_votes() {
        assert_eq!([1, 2, 3, 4, 5, 6, 7].map(votes_for_removal), [2, 2, 2, 3, 3, 4, 4]);
    }

    #[test]
    fn the_verdict_follows_the_votes_and_the_hold_time() {
        let mut verdict = AddressVerdict::default();
        for (second, up, down, has_failed_here, expected, why) in [
            (0, 0, 1, false, Health::Up, "one other cluster may be wrong"),
            (1, 1, 1, true, Health::Up, "another cluster reaches the address"),
            (2, 0, 1, true, Health::Suspect, "nobody reaches it"),
            (3, 0, 0, false, Health::Up, "a suspect address has no hold time"),
            (4, 1, 2, false, Health::Down, "the majority overrules this instance"),
            (5, 0, 1, true, Health::Down, "the other voters are gone"),
            (900, 0, 1, true, Health::Down, "they are still gone"),
            (901, 1, 0, false, Health::Down, "the hold time starts"),
            (905, 0, 2, true, Health::Down, "it fails again"),
            (906, 1, 0, false, Health::Down, "the hold time starts again"),
            (915, 2, 0, false, Health::Down, "the hold time lasts"),
            (916, 2, 0, false, Health::Up, "the hold time is over"),
        ] {
            verdict = verdict.next(VoteTally { up, down }, 2, has_failed_here, Moment(Duration::from_secs(second)));
            assert_eq!(verdict.health, expected, "{why}");
        }
    }
}
