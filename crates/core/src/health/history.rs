//! Turns the probe results of one target into this instance's vote, and decides when and for how long it is probed.

use std::num::NonZeroU8;
use std::ops::Range;
use std::time::Duration;

use super::Vote;
use crate::model::Moment;
use crate::random::Random;

/// Shortest time between two probes of an address that works.
pub const MIN_PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Longest interval of probes unless one is configured.
pub const MAX_DEFAULT_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout of a whole probe unless one is configured.
pub const DEFAULT_PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Budget of probes per second for all targets together. For example, 500 targets get a default probe interval of 2 s.
const FAST_PROBES_PER_SECOND: u32 = 250;
/// Minimum time from a first failed probe to the probe that makes the vote Down, so that a 1 s outage is ignored.
const MIN_OUTAGE: Duration = Duration::from_millis(1400);
/// Shortest time for which a connection attempt waits, however short the round-trip time is.
const MIN_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(100);
/// Number of latest probe results that the failure rate covers, as a multiple of [`ProbeThresholds::fall`]. At
/// most 64 results are stored.
const RATE_WINDOW: u32 = 6;
/// Number of failures among the recent probes that makes the vote Down, as a multiple of [`ProbeThresholds::fall`]. With
/// the default `fall` of 3, the vote is Down if 6 of the last 18 probes have failed.
const RATE_LIMIT: u32 = 2;

/// Numbers of consecutive probe results that change a vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeThresholds {
    /// Failures until the vote is Down.
    pub fall: NonZeroU8,
    /// Successes until the vote is Up.
    pub rise: NonZeroU8,
}

/// Timing and thresholds for the probes of one target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeRules {
    /// Average time from the start of one probe to that of the next.
    pub interval: Duration,
    /// Time after which a probe has failed.
    pub timeout: Duration,
    /// True if the measured round-trip time may shorten the wait for a connection.
    pub adapts_timeout: bool,
    pub thresholds: ProbeThresholds,
}

/// Returns the default time between two probes of a target: 1 to 5 s. `targets` counts all probed targets, and
/// `with_same_address` those at this target's IP address. Higher counts lengthen the time, to limit the probe traffic.
pub fn default_probe_interval(targets: usize, with_same_address: usize) -> Duration {
    let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
    let for_all = Duration::from_secs(1) * count(targets) / FAST_PROBES_PER_SECOND;
    let for_address = MIN_PROBE_INTERVAL * count(with_same_address.max(1));
    if defect!(FewTargetsProbedRarely) {
        MAX_DEFAULT_INTERVAL
    } else {
        for_all.max(for_address).min(MAX_DEFAULT_INTERVAL)
    }
}

/// Time limits of one probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeTimeouts {
    /// Time after which a first connection attempt is abandoned, because a packet was probably lost. The kernel would
    /// repeat the packet only after a second. `None`: there is only one attempt.
    pub first_attempt: Option<Duration>,
    /// Time for the last connection attempt.
    pub last_attempt: Duration,
    /// Time for the whole probe, including its request and response.
    pub total: Duration,
}

/// Result of one probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProbeResult {
    pub success: bool,
    pub connection: Connection,
}

/// Result of the connection attempts of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Connection {
    /// The handshake took this time, which is the round-trip time.
    Established(Duration),
    Refused,
    /// Nothing came back from the address, or there is no route to it. A firewall has the same effect.
    NoResponse,
}

/// State of a target that the prober reports whenever it changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ProbeState {
    /// This instance's vote on the target's health. It is [`Vote::Abstain`] until enough consecutive probes agree.
    pub vote: Vote,
    /// True if the last probe failed, regardless of the vote.
    pub failing: bool,
    /// True if the address responded to the last failed probe, with a refusal or with a wrong response.
    pub is_rejected: bool,
}

/// Vote on one probed target, and the latest results that may change the vote.
///
/// Consecutive failures detect an outage. The failure rate detects a target that fails often, but only for seconds.
/// Failures during a detected outage do not count for the rate, so that the vote is Up soon after the outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ProbeHistory {
    state: ProbeState,
    /// Number of consecutive results that equal the last one.
    run: u8,
    /// Bit history of the probe results since the last outage: 1 is a failure, and the lowest bit is the newest result.
    failures: u64,
    /// Start of the last probe.
    last_start: Moment,
    /// Time when the current series of consecutive successes or failures began. It is the start of the series' first probe,
    /// or the end of that probe if it connected. An outage may have begun only while the probe waited for the response.
    run_start: Moment,
    /// Estimated round-trip time. It rises at once to a longer measurement, and falls slowly after shorter ones.
    round_trip: Option<Duration>,
    /// True if the next probe is the immediate retry after a first failure. The retry does not count for the failure rate.
    is_repetition: bool,
    /// True if another cluster has voted Down since the last success.
    is_urgent: bool,
}

impl ProbeHistory {
    /// Returns the time limits of the next probe.
    ///
    /// The wait for a connection is based on the measured round-trip time. It grows with each failure, in case the network
    /// has only become slower. For the same reason, a target that is Down gets the whole configured timeout.
    pub fn timeouts(&self, rules: ProbeRules) -> ProbeTimeouts {
        let total = rules.timeout;
        let adapts = rules.adapts_timeout && !defect!(TimeoutIgnoresRoundTrip);
        let round_trip =
            self.round_trip.filter(|_| adapts && (self.state.vote != Vote::Down || defect!(SlowStaysDown)));
        let first = round_trip.map(|time| (2 * time).max(MIN_ATTEMPT_TIMEOUT)).filter(|first| 2 * *first <= total);
        let Some(first) = first else { return ProbeTimeouts { first_attempt: None, last_attempt: total, total } };
        let failures = if self.state.failing { self.run } else { 0 };
        let margin = Duration::from_millis(match rules.thresholds.fall.get().saturating_sub(failures) {
            0 | 1 => 700,
            2 => 300,
            3.. => 100,
        });
        let first_attempt = Some(first).filter(|_| !defect!(LostPacketFailsProbe));
        ProbeTimeouts { first_attempt, last_attempt: (first + margin).min(total - first), total }
    }

    /// Returns the start time of the next probe, which may be in the past.
    ///
    /// After a first failure, the second probe starts at once. The third starts one probe interval after the first failure.
    /// This delay lets all other targets be probed first. If they fail too, this instance has probably lost its own
    /// network.
    pub fn schedule(&mut self, rules: ProbeRules, random: &mut Random) -> Moment {
        let interval = if self.is_urgent { rules.interval.min(MIN_PROBE_INTERVAL) } else { rules.interval };
        // The time from start to start varies by a tenth, so that the probes spread evenly.
        let varied = interval * 9 / 10 + interval / 5 * random.below(1024) / 1024;
        let regular = self.last_start + varied.max(interval.min(MIN_PROBE_INTERVAL));
        let is_undecided = self.state.failing && self.state.vote != Vote::Down && !defect!(FailureNotRepeated);
        self.is_repetition = is_undecided && self.run == 1 && rules.thresholds.fall.get() > 2;
        match self.run {
            _ if self.is_repetition || is_undecided && defect!(ShortOutageDecides) => self.last_start,
            1 | 2 if is_undecided => self.run_start + interval.max(MIN_OUTAGE),
            _ => regular,
        }
    }

    /// Shortens the probe interval because another cluster votes Down on the target. This lasts until a probe succeeds or
    /// this instance votes Down too. Call [`schedule`](ProbeHistory::schedule) afterwards.
    pub fn hurry(&mut self) {
        self.is_urgent = self.state.vote != Vote::Down;
    }

    /// Records the result of a probe that ran during `time`. Returns the state if it changed.
    pub fn record(
        &mut self,
        result: ProbeResult,
        time: Range<Moment>,
        thresholds: ProbeThresholds,
    ) -> Option<ProbeState> {
        let (ProbeResult { success, connection }, before) = (result, self.state);
        if let Connection::Established(sample) = connection {
            self.round_trip = Some(self.round_trip.map_or(sample, |known| sample.max((7 * known + sample) / 8)));
        }
        if before.failing == success || self.run == 0 {
            // An outage can begin while a probe waits for a slow response.
            let was_connected = matches!(connection, Connection::Established(_));
            (self.run, self.run_start) = (0, if was_connected { time.end } else { time.start });
        }
        (self.run, self.last_start) = (self.run.saturating_add(1), time.start);
        let fall = u32::from(thresholds.fall.get());
        if !std::mem::take(&mut self.is_repetition) {
            let window = u64::MAX >> (u64::BITS - (RATE_WINDOW * fall).min(u64::BITS));
            self.failures = (self.failures << 1 | u64::from(!success)) & window;
        }
        let defect_extra = if defect!(SlowDetection) { 5 } else { 0 };
        let vote = if !success && u32::from(self.run) >= fall + defect_extra {
            self.failures = 0;
            Vote::Down
        } else if self.failures.count_ones() >= RATE_LIMIT * fall && !defect!(FailureRateIgnored) {
            Vote::Down
        } else if success && self.run >= thresholds.rise.get() && self.failures.count_ones() < fall {
            Vote::Up
        } else {
            before.vote
        };
        self.is_urgent &= !success && vote != Vote::Down;
        let is_rejected = if success { before.is_rejected } else { connection != Connection::NoResponse };
        self.state = ProbeState { vote, failing: !success, is_rejected };
        (self.state != before).then_some(self.state)
    }

    /// Excludes all results so far from the failure rate, because the network of this instance has failed.
    pub fn reset_failure_rate(&mut self) {
        self.failures = 0;
    }

    /// Reports whether another probe that succeeds (or fails, if `success` is false) would leave the state unchanged.
    #[cfg(test)]
    pub fn is_settled(&self, success: bool) -> bool {
        let result = if success { Vote::Up } else { Vote::Down };
        self.state.vote == result && self.state.failing != success && self.failures == 0
    }
}

#[cfg(test)]
impl ProbeResult {
    /// Returns a result for tests: a nearby target has accepted or refused the connection.
    pub fn accepted_if(success: bool) -> ProbeResult {
        let connection = if success { Connection::Established(Duration::from_millis(20)) } else { Connection::Refused };
        ProbeResult { success, connection }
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
        let record = |probe| {
            let before = history.state.vote;
            history.record(ProbeResult::accepted_if(probe == '+'), Range::default(), thresholds);
            match history.state.vote {
                vote if vote == before => '.',
                Vote::Up => 'u',
                Vote::Down => 'd',
                Vote::Abstain => 'a',
            }
        };
        probes.chars().map(record).collect()
    }

    const RULES: ProbeRules = ProbeRules {
        interval: MIN_PROBE_INTERVAL,
        timeout: DEFAULT_PROBE_TIMEOUT,
        adapts_timeout: true,
        thresholds: THRESHOLDS,
    };

    #[test]
    fn the_default_interval_grows_with_the_number_of_targets() {
        for (targets, with_same_address, millis) in
            [(1, 1, 1000), (250, 1, 1000), (1000, 1, 4000), (50_000, 1, 5000), (9, 3, 3000), (200, 200, 5000)]
        {
            assert_eq!(default_probe_interval(targets, with_same_address).as_millis(), millis, "{targets} targets");
        }
    }

    #[test]
    fn a_target_in_a_steady_state_gets_at_most_one_probe_per_second() {
        for success in [true, false] {
            let (mut history, mut random, mut start) = (ProbeHistory::default(), Random::new(1), Moment::default());
            for n in 0..1000 {
                history.record(ProbeResult::accepted_if(success), start..start, THRESHOLDS);
                // Not even the votes of other clusters raise the rate.
                history.hurry();
                let next = history.schedule(RULES, &mut random);
                assert!(n < 2 || (1000..=1100).contains(&(next - start).as_millis()), "probe {n}: {history:?}");
                start = next;
            }
        }
    }

    #[test]
    fn an_outage_during_a_slow_response_counts_from_the_end_of_the_probe() {
        let at = |millis| Moment(Duration::from_millis(millis));
        for (connection, third_probe) in
            [(Connection::Established(Duration::ZERO), 2000), (Connection::NoResponse, 1400)]
        {
            let (mut history, mut random) = (ProbeHistory::default(), Random::new(1));
            history.record(ProbeResult { success: false, connection }, at(0)..at(600), THRESHOLDS);
            assert!(history.schedule(RULES, &mut random) <= at(600), "the first failure is repeated at once");
            history.record(ProbeResult::accepted_if(false), at(600)..at(600), THRESHOLDS);
            assert_eq!(history.schedule(RULES, &mut random), at(third_probe));
        }
    }

    #[test]
    fn timeouts_follow_the_round_trip_time_and_grow_with_each_failure() {
        let timeouts = |round_trip: u64, rules: ProbeRules| {
            let mut history = ProbeHistory::default();
            assert_eq!(history.timeouts(rules).first_attempt, None, "the round-trip time is unknown");
            let connection = Connection::Established(Duration::from_millis(round_trip));
            history.record(ProbeResult { success: true, connection }, Range::default(), THRESHOLDS);
            [(); 4].map(|()| {
                let ProbeTimeouts { first_attempt, last_attempt, .. } = history.timeouts(rules);
                let silence = ProbeResult { success: false, connection: Connection::NoResponse };
                history.record(silence, Range::default(), THRESHOLDS);
                (first_attempt.unwrap_or_default().as_millis(), last_attempt.as_millis())
            })
        };
        assert_eq!(timeouts(1, RULES), [(100, 200), (100, 400), (100, 800), (0, 2000)]);
        assert_eq!(timeouts(150, RULES), [(300, 400), (300, 600), (300, 1000), (0, 2000)]);
        assert_eq!(timeouts(600, RULES), [(0, 2000); 4]);
        assert_eq!(timeouts(1, ProbeRules { adapts_timeout: false, ..RULES }), [(0, 2000); 4]);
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
