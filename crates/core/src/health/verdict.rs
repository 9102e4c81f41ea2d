//! Verdict on one endpoint by one instance, derived from the votes that the instance has received.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Health, Vote};
use crate::model::Moment;

/// Time for which a Down endpoint must be voted healthy before it returns to answers. Each removal or return in the last
/// [`FLAP_WINDOW`] doubles the time, up to [`MAX_HOLD_TIME`].
const MIN_HOLD_TIME: Duration = Duration::from_secs(10);
const MAX_HOLD_TIME: Duration = Duration::from_secs(300);
/// Period in which an endpoint's removals from answers and returns count as flapping, which delays its next return.
const FLAP_WINDOW: Duration = Duration::from_secs(600);
/// Maximum number of times that an endpoint may leave or rejoin answers within [`FLAP_WINDOW`]. The limit is enforced by
/// delaying returns, so a failing endpoint can always be removed at once.
const MAX_TRANSITIONS: usize = 6;
/// Time after which a Down endpoint returns to answers if too few voters are available and local probes do not fail.
const UNCONFIRMED_TIMEOUT: Duration = Duration::from_secs(300);

/// Number of voters, and the votes that are needed for a decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quorum {
    voters: usize,
    /// True if a single configured voter may remove endpoints. Otherwise, two Down votes are the minimum.
    allow_single_voter: bool,
}

impl Quorum {
    /// Quorum of an instance that decides alone.
    pub const LOCAL: Quorum = Quorum { voters: 1, allow_single_voter: true };

    pub fn new(voters: usize, allow_single_voter: bool) -> Quorum {
        Quorum { voters, allow_single_voter }
    }

    /// Returns the smallest number above half of all configured voters. Voters that are unreachable or
    /// abstain are included, so that two halves of a split federation cannot both decide.
    pub fn majority(self) -> usize {
        if defect!(RemovalOnTie) { self.voters.div_ceil(2) } else { self.voters / 2 + 1 }
    }

    /// Returns the number of Down votes that remove an endpoint from answers.
    pub fn removal_threshold(self) -> usize {
        match self.allow_single_voter {
            true => self.majority(),
            false if defect!(RemovalWithoutQuorum) && self.voters > 4 => 2,
            false => self.majority().max(2),
        }
    }

    /// Returns how many Down votes move an endpoint back in answers even if this instance's own probes succeed. This is
    /// usually two, so that one voter with false results cannot change the order of addresses.
    pub fn suspicion_threshold(self) -> usize {
        if defect!(SuspicionByOneVoter) { 1 } else { self.removal_threshold().min(2) }
    }
}

/// Counted votes on one endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct VoteTally {
    pub down: usize,
    pub up: usize,
    /// Number of voters whose reports are counted, including those that abstain on this endpoint.
    pub counted: usize,
}

impl VoteTally {
    /// Returns a tally with only this instance's `vote`, for use without a quorum. `counted` is false while the instance
    /// seems to be cut off from the network.
    pub fn single(vote: Vote, counted: bool) -> VoteTally {
        VoteTally {
            down: usize::from(vote == Vote::Down),
            up: usize::from(vote == Vote::Up),
            counted: usize::from(counted),
        }
    }
}

/// Conclusion from the probes of this instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwnResult {
    Reached,
    Failed,
    /// The probes have no result yet, may bypass the load balancer, or may be blocked by a firewall.
    Inconclusive,
}

/// Decision whether an endpoint is up or down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub enum HealthVerdict {
    /// Undecided, or no longer confirmed by the voters. Served like [`Up`](HealthVerdict::Up).
    #[default]
    Unknown,
    Up,
    Down,
}

/// Verdict on one endpoint, and the times that delay its next change.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EndpointState {
    verdict: HealthVerdict,
    /// Times at which the endpoint went Down or returned, oldest first, within [`FLAP_WINDOW`].
    transitions: Vec<Moment>,
    /// Time since which the votes have allowed this Down endpoint to return to answers.
    recovering_since: Option<Moment>,
    /// Time since which too few voters are available to confirm a Down verdict, and local probes do not confirm it either.
    unconfirmed_since: Option<Moment>,
}

impl EndpointState {
    /// Continues with the verdict of an earlier process.
    pub fn with_verdict(verdict: HealthVerdict) -> EndpointState {
        EndpointState { verdict, ..EndpointState::default() }
    }

    /// Applies the current votes and the passing of time, and returns whether the verdict changed. `own` is the result of
    /// local probes. While the circuit breaker is open (`frozen`), no endpoint goes Down.
    pub fn update(&mut self, tally: VoteTally, own: OwnResult, quorum: Quorum, frozen: bool, now: Moment) -> bool {
        self.transitions.retain(|&at| now - at < FLAP_WINDOW);
        let before = self.verdict;
        let has_majority = tally.counted >= quorum.majority();
        let is_confirmed = has_majority || own == OwnResult::Failed && !defect!(DeadEndpointReturns);
        self.unconfirmed_since = if is_confirmed { None } else { self.unconfirmed_since.or(Some(now)) };
        let has_recovered = match own {
            _ if has_majority && tally.up > 0 => true,
            _ if defect!(ReturnNeedsUpVote) => false,
            OwnResult::Reached => true,
            // With two voters, nobody may vote Up: the owner abstains, and a firewall may block the other one.
            OwnResult::Inconclusive => quorum.voters == 2,
            OwnResult::Failed => false,
        };
        let can_return = before == HealthVerdict::Down && tally.down < quorum.majority() && has_recovered;
        let defect_delay =
            if defect!(ClockDependentVerdict) { now.0.as_secs() % 5 } else { 3 * u64::from(defect!(RandomVerdict)) };
        self.recovering_since =
            if can_return { self.recovering_since.or(Some(now + Duration::from_secs(defect_delay))) } else { None };
        match before {
            HealthVerdict::Unknown | HealthVerdict::Up if self.should_go_down(tally, quorum) && !frozen => {
                self.set_verdict(HealthVerdict::Down, now)
            }
            HealthVerdict::Unknown if tally.up > 0 && tally.down < quorum.majority() => {
                self.verdict = HealthVerdict::Up
            }
            HealthVerdict::Unknown | HealthVerdict::Up => {}
            HealthVerdict::Down if self.next_deadline().is_some_and(|at| at <= now) => match self.recovering_since {
                Some(_) => self.set_verdict(HealthVerdict::Up, now),
                None => self.set_verdict(HealthVerdict::Unknown, now),
            },
            HealthVerdict::Down => {}
        }
        self.verdict != before
    }

    /// Reports whether these votes would turn an endpoint Down that is not Down yet.
    pub fn should_go_down(&self, tally: VoteTally, quorum: Quorum) -> bool {
        self.verdict != HealthVerdict::Down && tally.down >= quorum.removal_threshold()
    }

    fn set_verdict(&mut self, verdict: HealthVerdict, now: Moment) {
        self.verdict = verdict;
        self.transitions.push(now);
        (self.recovering_since, self.unconfirmed_since) = (None, None);
    }

    /// Returns the time at which the verdict changes if the votes stay the same.
    pub fn next_deadline(&self) -> Option<Moment> {
        if self.verdict != HealthVerdict::Down {
            return None;
        }
        // The transition to Down itself does not lengthen the hold time.
        let flaps = self.transitions.len().saturating_sub(1);
        let hold = if defect!(SlowRecovery) { 6 * MIN_HOLD_TIME } else { MIN_HOLD_TIME };
        let hold = hold.saturating_mul(1 << flaps.min(16)).min(MAX_HOLD_TIME);
        let recovered = self.recovering_since.map(|since| since + hold);
        let expired = self
            .unconfirmed_since
            .filter(|_| !defect!(UnconfirmedRemovalKept))
            .map(|since| since + UNCONFIRMED_TIMEOUT);
        let at = recovered.or(expired)?;
        Some(match self.transitions.len() {
            n if n < MAX_TRANSITIONS - 1 || defect!(UnboundedFlapping) => at,
            // The next removal is never delayed. This return therefore waits until both fit into the window.
            n => at.max(self.transitions[n + 1 - MAX_TRANSITIONS] + FLAP_WINDOW),
        })
    }

    pub fn verdict(&self) -> HealthVerdict {
        self.verdict
    }

    /// Returns how answers treat the endpoint. `own` is the result of local probes. `is_reached_by_others` is true if
    /// another cluster votes Up.
    pub fn health(&self, tally: VoteTally, own: OwnResult, is_reached_by_others: bool, quorum: Quorum) -> Health {
        let is_failing = own == OwnResult::Failed || tally.down >= quorum.suspicion_threshold();
        let is_reached = (is_reached_by_others || own == OwnResult::Reached) && !defect!(UpVotesDoNotProtect);
        match self.verdict {
            HealthVerdict::Down => Health::Down,
            HealthVerdict::Unknown | HealthVerdict::Up => match (is_failing, is_reached) {
                (false, _) => Health::Fine,
                (true, true) if tally.down < quorum.removal_threshold() => Health::Disputed,
                (true, _) => Health::Suspect,
            },
        }
    }
}

#[cfg(test)]
mod exhaustive;

#[cfg(test)]
mod tests {
    use super::OwnResult::{Failed, Inconclusive, Reached};
    use super::*;

    fn moment(seconds: u64) -> Moment {
        Moment(Duration::from_secs(seconds))
    }

    fn tally(down: usize, up: usize, counted: usize) -> VoteTally {
        VoteTally { down, up, counted }
    }

    #[test]
    fn only_a_majority_of_all_voters_removes_an_endpoint() {
        // Number of voters, whether a single voter may decide, Down votes that remove an endpoint.
        for (voters, allow_single_voter, threshold) in
            [(1, false, 2), (1, true, 1), (2, false, 2), (3, false, 2), (4, false, 3), (5, false, 3), (7, false, 4)]
        {
            let quorum = Quorum::new(voters, allow_single_voter);
            for down in 0..=voters {
                for counted in down..=voters {
                    let mut state = EndpointState::default();
                    state.update(tally(down, 0, counted), Inconclusive, quorum, false, moment(1));
                    let expected = if down >= threshold {
                        Health::Down
                    } else if down >= 2 {
                        Health::Suspect
                    } else {
                        Health::Fine
                    };
                    assert_eq!(
                        state.health(tally(down, 0, counted), Inconclusive, false, quorum),
                        expected,
                        "{voters} voters, {counted} counted, {down} of them vote Down"
                    );
                }
            }
        }
    }

    #[test]
    fn an_endpoint_returns_after_the_hold_time() {
        let quorum = Quorum::new(3, false);
        let mut state = EndpointState::default();
        assert!(state.update(tally(2, 0, 3), Inconclusive, quorum, false, moment(0)));
        assert!(!state.update(tally(1, 1, 3), Inconclusive, quorum, false, moment(5)));
        assert_eq!(state.next_deadline(), Some(moment(15)));
        assert!(
            !state.update(tally(1, 0, 3), Inconclusive, quorum, false, moment(10)),
            "without an Up vote, the hold time starts again"
        );
        assert_eq!(state.next_deadline(), None);
        assert!(!state.update(tally(0, 1, 3), Inconclusive, quorum, false, moment(20)));
        assert!(!state.update(tally(0, 1, 3), Inconclusive, quorum, false, moment(29)));
        assert!(state.update(tally(0, 1, 3), Inconclusive, quorum, false, moment(30)));
        assert_eq!(state.verdict(), HealthVerdict::Up);
    }

    #[test]
    fn a_failing_endpoint_leaves_its_band_only_if_nobody_reaches_it() {
        // Down votes of five voters, own result, whether another cluster votes Up.
        for (down, own, is_reached_by_others, expected) in [
            (1, Inconclusive, false, Health::Fine),
            (1, Failed, true, Health::Disputed),
            (0, Failed, false, Health::Suspect),
            (2, Reached, false, Health::Disputed),
            (2, Inconclusive, true, Health::Disputed),
            (2, Inconclusive, false, Health::Suspect),
            // The circuit breaker has postponed the removal.
            (3, Reached, true, Health::Suspect),
        ] {
            let (votes, quorum) = (tally(down, usize::from(is_reached_by_others), 5), Quorum::new(5, false));
            assert_eq!(
                EndpointState::default().health(votes, own, is_reached_by_others, quorum),
                expected,
                "{down} {own:?}"
            );
        }
    }

    #[test]
    fn an_unconfirmed_removal_ends_after_five_minutes() {
        let quorum = Quorum::new(3, false);
        let mut state = EndpointState::default();
        state.update(tally(2, 0, 3), Inconclusive, quorum, false, moment(0));
        assert!(!state.update(tally(0, 1, 1), Inconclusive, quorum, false, moment(10)));
        assert!(!state.update(tally(0, 1, 1), Inconclusive, quorum, false, moment(309)));
        assert!(state.update(tally(0, 1, 1), Inconclusive, quorum, false, moment(310)));
        assert_eq!(state.verdict(), HealthVerdict::Unknown);
    }

    #[test]
    fn a_freeze_postpones_removals() {
        let quorum = Quorum::new(3, false);
        let mut state = EndpointState::default();
        assert!(!state.update(tally(3, 0, 3), Inconclusive, quorum, true, moment(0)));
        assert_eq!(state.health(tally(3, 0, 3), Inconclusive, false, quorum), Health::Suspect);
        assert!(state.update(tally(3, 0, 3), Inconclusive, quorum, false, moment(1)));
    }

    #[test]
    fn a_flapping_endpoint_changes_at_most_six_times_in_ten_minutes() {
        for period in [1, 3, 7, 15, 40] {
            let quorum = Quorum::new(1, true);
            let mut state = EndpointState::default();
            let mut transitions = Vec::new();
            for second in 0..6_000 {
                let down = usize::from(second / period % 2 == 0);
                // A Down endpoint gets Up votes until it returns, which is the worst case for the bound.
                let down = if state.verdict() == HealthVerdict::Down { 0 } else { down };
                if state.update(tally(down, 1 - down, 1), Inconclusive, quorum, false, moment(second)) {
                    transitions.push(second);
                }
            }
            assert!(transitions.len() > 12, "{transitions:?}");
            for window in transitions.windows(MAX_TRANSITIONS + 1) {
                assert!(
                    window[MAX_TRANSITIONS] - window[0] >= FLAP_WINDOW.as_secs(),
                    "period {period}: {transitions:?}"
                );
            }
        }
    }
}
