//! Turns the probe results of one target into this instance's vote.

use std::num::NonZeroU8;

use super::Vote;

/// Number of latest probe results that the failure rate covers, as a multiple of [`ProbeThresholds::fall`]. At
/// most 64 results are stored.
const RATE_WINDOW: u32 = 6;
/// Number of failures among these results that makes the vote Down, as a multiple of [`ProbeThresholds::fall`].
/// With the default of 3 failures in a row, these are 6 of 18 results.
const RATE_LIMIT: u32 = 2;

/// Numbers of consecutive probe results that change a vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeThresholds {
    /// Failures until the vote is Down.
    pub fall: NonZeroU8,
    /// Successes until the vote is Up.
    pub rise: NonZeroU8,
}

/// Vote on one probed target, and the latest results that may change the vote.
///
/// A target that fails for seconds again and again never fails often enough in a row. The failure rate
/// detects it. Failures of an outage, which is detected by consecutive failures, do not count for the rate, so
/// that the vote is Up soon after the outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeHistory {
    vote: Vote,
    last_success: Option<bool>,
    /// Number of consecutive results that equal the last one.
    run: u8,
    /// Latest results since the last outage, the newest one in the lowest bit. Failures are ones.
    failures: u64,
}

impl Default for ProbeHistory {
    fn default() -> Self {
        ProbeHistory { vote: Vote::Abstain, last_success: None, run: 0, failures: 0 }
    }
}

impl ProbeHistory {
    /// Records a probe result and returns the vote if it changed.
    pub fn record(&mut self, success: bool, thresholds: ProbeThresholds) -> Option<Vote> {
        let is_repeated = self.last_success.replace(success) == Some(success);
        self.run = if is_repeated { self.run.saturating_add(1) } else { 1 };
        let fall = u32::from(thresholds.fall.get());
        let window = u64::MAX >> (u64::BITS - (RATE_WINDOW * fall).min(u64::BITS));
        self.failures = (self.failures << 1 | u64::from(!success)) & window;
        let defect_extra = if defect!(SlowDetection) { 2 } else { 0 };
        let vote = if !success && u32::from(self.run) >= fall + defect_extra {
            self.failures = 0;
            Vote::Down
        } else if self.failures.count_ones() >= RATE_LIMIT * fall && !defect!(FailureRateIgnored) {
            Vote::Down
        } else if success && self.run >= thresholds.rise.get() && self.failures.count_ones() < fall {
            Vote::Up
        } else {
            self.vote
        };
        (std::mem::replace(&mut self.vote, vote) != vote).then_some(vote)
    }

    /// Excludes all results so far from the failure rate, because the network of this instance has failed.
    pub fn reset_failure_rate(&mut self) {
        self.failures = 0;
    }

    /// Reports whether the last probe failed.
    pub fn is_failing(&self) -> bool {
        self.last_success == Some(false)
    }

    /// Reports whether another probe with this result would change nothing.
    #[cfg(test)]
    pub fn is_settled(&self, success: bool) -> bool {
        let result = if success { Vote::Up } else { Vote::Down };
        self.vote == result && self.last_success == Some(success) && self.failures == 0
    }

    /// Returns the vote, which is [`Vote::Abstain`] until enough probes agree.
    pub fn vote(&self) -> Vote {
        self.vote
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THRESHOLDS: ProbeThresholds =
        ProbeThresholds { fall: NonZeroU8::new(3).unwrap(), rise: NonZeroU8::new(2).unwrap() };

    /// Records probe results (`+` and `-`) and returns the change after each: `u` is Up, `d` is Down, `.` is no
    /// change.
    fn changes(probes: &str, thresholds: ProbeThresholds) -> String {
        let mut history = ProbeHistory::default();
        let record = |probe| match history.record(probe == '+', thresholds) {
            None => '.',
            Some(Vote::Up) => 'u',
            Some(Vote::Down) => 'd',
            Some(Vote::Abstain) => 'a',
        };
        probes.chars().map(record).collect()
    }

    #[test]
    fn consecutive_results_change_the_vote() {
        for (probes, expected) in [
            ("++---++", ".u..d.u"),
            ("---", "..d"),
            ("+-+-+-+", "......."),
            ("++--+---", ".u.....d"),
            ("---+-+-++", "..d.....u"),
            ("++++", ".u.."),
            // The length of an outage does not delay the return.
            ("++-------------------++", ".u..d.................u"),
        ] {
            assert_eq!(changes(probes, THRESHOLDS), expected, "{probes}");
        }
    }

    #[test]
    fn six_failures_among_eighteen_results_change_the_vote() {
        for (probes, expected) in [
            // The target fails every second time.
            ("++-+-+-+-+-+-+", ".u..........d."),
            // It has to succeed until fewer than three of the last 18 results are failures.
            ("++-+-+-+-+-+-++++++++++++++", ".u..........d.............u"),
            ("++--++--++--++", ".u.........d.."),
        ] {
            assert_eq!(changes(probes, THRESHOLDS), expected, "{probes}");
        }
        // One failure among four results is tolerated forever, one among three is not.
        assert_eq!(changes(&"+++-".repeat(100), THRESHOLDS).replace('.', ""), "u");
        assert_eq!(changes(&"++-".repeat(100), THRESHOLDS).replace('.', ""), "ud");
    }

    #[test]
    fn the_failure_rate_depends_on_the_configured_threshold() {
        let threshold = |fall: u8| ProbeThresholds { fall: NonZeroU8::new(fall).unwrap(), ..THRESHOLDS };
        let failures_until_down = |fall| {
            let changes = changes(&"++-".repeat(200), threshold(fall));
            changes.find('d').map(|at| at / 3 + 1)
        };
        assert_eq!([1, 2, 10].map(failures_until_down), [Some(1), Some(4), Some(20)]);
        // Only 64 results are stored, so these thresholds need a higher failure rate.
        assert_eq!([20, 100].map(failures_until_down), [None, None]);
        assert_eq!(changes(&"-".repeat(100), threshold(100)).find('d'), Some(99));
    }
}
