//! Probes: when and for how long a target is probed, and what follows from its results.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::num::NonZeroU16;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::defects::defect;
use crate::model::probe_spec::{ProbeMethod, ProbeSpec, RequestKind};
use crate::model::{Label, Moment};
use crate::random::Random;
use crate::settings::{HealthConfig, MAX_DEFAULT_INTERVAL, ProbeThresholds};

/// Shortest time between two probes of an address that works.
const MIN_PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of a whole probe unless one is configured.
const DEFAULT_PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Budget of probes per second for all targets together. For example, 500 targets get a default probe interval of 2 s.
const FAST_PROBES_PER_SECOND: u32 = 250;
/// Minimum time from a first failed probe to the probe that makes the vote Down, so that a 1 s outage is ignored.
const MIN_OUTAGE: Duration = Duration::from_millis(1400);
/// Time beyond the round-trip time after which a probe starts further connection attempts.
const RETRY_MARGIN: Duration = Duration::from_millis(100);
/// Latest start of the first further attempt. A target with a longer round-trip time is *slow*.
const LATEST_FIRST_RETRY: Duration = Duration::from_millis(400);
/// Time within which all attempts start, so that each can complete with a delay of 1.5 s.
const RETRY_PERIOD: Duration = Duration::from_millis(500);
/// Number of further attempts. With 1 % packet loss, three probes in a billion lose all five handshakes.
const RETRIES: u32 = 4;
/// Shortest and longest wait of a probe that confirms silence, unless the round-trip time needs more.
const CONFIRMATION_WAITS: Range<Duration> = Duration::from_millis(150)..Duration::from_millis(900);
/// Number of latest probe results that the failure rate covers, as a multiple of [`ProbeThresholds::fall`]. At
/// most 64 results are stored.
const RATE_WINDOW: u32 = 6;
/// Number of failures among the recent probes that makes the vote Down, as a multiple of [`ProbeThresholds::fall`]. With
/// the default `fall` of 3, the vote is Down if 6 of the last 18 probes have failed.
const RATE_LIMIT: u32 = 2;

/// Target of periodic probes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Probe {
    pub address: IpAddr,
    /// TCP port to connect to.
    pub port: NonZeroU16,
    /// Settings of a service's own probe. `None`: the shared probe, which only opens a connection.
    pub spec: Option<Arc<ProbeSpec>>,
}

impl Probe {
    /// Reports whether the probe sends a TLS handshake or a request after connecting.
    pub fn sends_request(&self) -> bool {
        self.spec.as_ref().is_some_and(|spec| matches!(spec.method, ProbeMethod::Request(_)))
    }

    /// Reports whether the probe sends an HTTP or gRPC request. A gateway can complete a TLS handshake by itself.
    pub fn reaches_application(&self) -> bool {
        let method = self.spec.as_ref().map(|spec| &spec.method);
        matches!(method, Some(ProbeMethod::Request(request)) if request.kind != RequestKind::Handshake)
    }

    /// Returns the interval, timeout and thresholds. The probe's own settings take precedence over `config`.
    /// `default_interval` applies if neither sets an interval.
    pub fn rules(&self, config: &HealthConfig, default_interval: Duration) -> ProbeRules {
        let spec = self.spec.as_deref();
        let interval = spec.and_then(|spec| spec.interval).or(config.interval);
        let timeout = spec.and_then(|spec| spec.timeout).or(config.timeout);
        ProbeRules {
            interval: interval.unwrap_or(default_interval),
            timeout: timeout.map_or(DEFAULT_PROBE_TIMEOUT, |time| time.min(interval.unwrap_or(MAX_DEFAULT_INTERVAL))),
            adapts_timeout: timeout.is_none(),
            thresholds: ProbeThresholds {
                fall: spec.and_then(|spec| spec.fall).unwrap_or(config.thresholds.fall),
                rise: spec.and_then(|spec| spec.rise).unwrap_or(config.thresholds.rise),
            },
        }
    }
}

/// Command from the health monitor to the task that sends the probes.
#[derive(Debug)]
pub enum ProberCommand {
    /// Probes a target for a cluster. If several clusters ask for it, each probe counts against the limits of only one.
    Start(Probe, Label),
    Stop(Probe),
    /// Probes a target sooner because another cluster votes down, see [`ProbeHistory::hurry`].
    Hurry(Probe),
    Configure(HealthConfig),
}

/// Changed state of a probed target, or a new reason for its failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeUpdate {
    pub probe: Probe,
    pub state: ProbeState,
    /// Reason why the probes fail, such as "connection refused".
    pub failure: Option<Arc<str>>,
}

/// Reports whether an address may be probed. Services could otherwise make Signpost connect to itself, to
/// hosts on its links or to the metadata service of a cloud.
pub fn may_be_probed(address: IpAddr) -> bool {
    /// Metadata services outside the link-local range: Alibaba Cloud, Oracle Cloud and AWS (IPv6).
    const METADATA: [IpAddr; 3] = [
        IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
        IpAddr::V4(Ipv4Addr::new(192, 0, 0, 192)),
        IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    ];
    let address = address.to_canonical();
    if METADATA.contains(&address) {
        return false;
    }
    match address {
        IpAddr::V4(address) => {
            let first_octet = address.octets()[0];
            let is_reserved = first_octet == 0 || first_octet >= 240;
            !(address.is_loopback() || address.is_link_local() || address.is_multicast() || is_reserved)
        }
        // 64:ff9b::/96 ends with the IPv4 address that it is translated to (RFC 6052).
        IpAddr::V6(address) if address.segments()[..6] == [0x64, 0xff9b, 0, 0, 0, 0] => {
            may_be_probed(Ipv4Addr::from_bits(address.to_bits() as u32).into())
        }
        // No host has an address in ::/8.
        IpAddr::V6(address) => !(address.is_multicast() || address.is_unicast_link_local() || address.octets()[0] == 0),
    }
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
    let targets = u32::try_from(targets).unwrap_or(u32::MAX);
    let with_same_address = u32::try_from(with_same_address).unwrap_or(u32::MAX);
    let for_all = Duration::from_secs(1) * targets / FAST_PROBES_PER_SECOND;
    let for_address = MIN_PROBE_INTERVAL * with_same_address.max(1);
    if defect!(FewTargetsProbedRarely) {
        MAX_DEFAULT_INTERVAL
    } else {
        for_all.max(for_address).min(MAX_DEFAULT_INTERVAL)
    }
}

/// Time limits of one probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeTimeouts {
    /// Time without a response after which further connection attempts start, because a packet was probably lost. The
    /// kernel would repeat the packet only after a second. Earlier attempts stay open, because they may only be late.
    pub first_retry: Duration,
    /// Number of further attempts.
    pub retries: u32,
    /// Time in which one of the attempts must complete.
    pub connection: Duration,
    /// Time for the whole probe, including its request and response.
    pub total: Duration,
}

impl ProbeTimeouts {
    /// Returns the limits of a probe with one connection attempt.
    pub fn single_attempt(total: Duration) -> ProbeTimeouts {
        ProbeTimeouts { first_retry: total, retries: 0, connection: total, total }
    }

    /// Returns the times after the start of the probe at which the further attempts start.
    pub fn retry_times(self) -> impl Iterator<Item = Duration> {
        let period = RETRY_PERIOD.saturating_sub(self.first_retry);
        (0..self.retries).map(move |attempt| self.first_retry + period * attempt / RETRIES)
    }
}

/// Result of one probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProbeResult {
    pub success: bool,
    /// True if the probe has failed with an HTTP status below 500.
    pub is_declined: bool,
    pub connection: Handshake,
}

/// Result of the connection attempts of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Handshake {
    /// The handshake took this time, which is the round-trip time.
    Established(Duration),
    Refused,
    /// Nothing came back from the address, or there is no route to it. A firewall has the same effect.
    NoResponse,
}

/// Conclusion from the latest probes of a target, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProbeState {
    Up,
    /// The probes fail with an HTTP status below 500. The application may work, and only lack the requested page.
    Declined,
    /// The probes fail with a refused connection or another wrong response.
    Rejected,
    /// The probes fail without a response. A firewall has the same effect.
    Silent,
}

/// State of one probed target, and the latest results that may change it.
///
/// Consecutive failures detect an outage. The failure rate detects a target that fails often, but only for seconds.
/// Failures during a detected outage do not count for the rate, so that the vote is Up soon after the outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ProbeHistory {
    /// `None` until enough consecutive probes agree.
    state: Option<ProbeState>,
    /// True if the last probe failed.
    is_failing: bool,
    /// True if the connection attempts of the last probe got no response.
    is_silent: bool,
    /// Number of consecutive results that equal the last one.
    run: u8,
    /// Number of consecutive failures that contradict the state in whether they are [declined](ProbeState::Declined).
    contrary_run: u8,
    /// Bit history of the probe results since the last outage: 1 is a failure, and the lowest bit is the newest result.
    failures: u64,
    /// Start of the last probe.
    last_start: Moment,
    /// Time when the current series of consecutive successes or failures began. It is the start of the series' first probe,
    /// or the end of that probe if it connected. An outage may have begun only while the probe waited for the response.
    run_start: Moment,
    /// Duration of the last successful handshake.
    round_trip: Option<Duration>,
    /// True if the next probe is the immediate retry after a first failure. The retry does not count for the failure rate.
    is_repetition: bool,
    /// True if another cluster has voted Down since the last success.
    is_urgent: bool,
}

impl ProbeHistory {
    /// Returns the time limits of the next probe.
    ///
    /// A probe waits for the whole timeout. If that has passed in silence, the next probes only confirm the outage, and wait
    /// briefly. A target that is Down gets the whole timeout again, in case it returns with a slower route.
    pub fn timeouts(&self, rules: ProbeRules) -> ProbeTimeouts {
        let total = rules.timeout;
        let adapts = rules.adapts_timeout && !defect!(TimeoutIgnoresRoundTrip);
        if !adapts || (self.is_down() && !defect!(SlowStaysDown)) {
            return ProbeTimeouts::single_attempt(total);
        }
        let Some(round_trip) = self.round_trip else { return ProbeTimeouts::single_attempt(total) };
        if round_trip > LATEST_FIRST_RETRY {
            // Each probe of a slow target makes all its attempts, so there are only two.
            return ProbeTimeouts { first_retry: LATEST_FIRST_RETRY, retries: 1, connection: total, total };
        }
        let wait = if self.is_silent || defect!(LateHandshakeFails) { self.confirmation_wait(rules) } else { total };
        ProbeTimeouts {
            first_retry: (round_trip + RETRY_MARGIN).min(LATEST_FIRST_RETRY),
            retries: if defect!(LostPacketFailsProbe) { 0 } else { RETRIES },
            connection: wait.max(2 * round_trip),
            total,
        }
    }

    /// Returns the time for which a probe waits for a connection if the previous probe got no response.
    fn confirmation_wait(&self, rules: ProbeRules) -> Duration {
        let Range { start: shortest, end: longest } = CONFIRMATION_WAITS;
        match self.run {
            0 | 1 => shortest,
            // The third probe makes up for the time by which the first two have delayed it.
            2 => {
                let delay = (rules.timeout + shortest).saturating_sub(self.interval(rules).max(MIN_OUTAGE));
                longest.saturating_sub(delay)
            }
            3.. => longest,
        }
    }

    fn interval(&self, rules: ProbeRules) -> Duration {
        if self.is_urgent { rules.interval.min(MIN_PROBE_INTERVAL) } else { rules.interval }
    }

    /// Returns the start time of the next probe, which may be in the past.
    ///
    /// After a first failure, the second probe starts at once. The third starts one probe interval after the first failure.
    pub fn schedule(&mut self, rules: ProbeRules, random: &mut Random) -> Moment {
        let interval = self.interval(rules);
        // The time from start to start varies by a tenth, so that the probes spread evenly.
        let varied = interval * 9 / 10 + interval / 5 * random.below(1024) / 1024;
        let regular = self.last_start + varied.max(interval.min(MIN_PROBE_INTERVAL));
        let is_undecided = self.is_failing && !self.is_down() && !defect!(FailureNotRepeated);
        self.is_repetition = is_undecided && self.run == 1 && rules.thresholds.fall.get() > 2;
        if self.is_repetition || (is_undecided && defect!(ShortOutageDecides)) {
            self.last_start
        } else if is_undecided && matches!(self.run, 1 | 2) {
            self.run_start + interval.max(MIN_OUTAGE)
        } else {
            regular
        }
    }

    /// Shortens the probe interval because another cluster votes Down on the target. This lasts until a probe succeeds or
    /// this instance votes Down too. Call [`schedule`](ProbeHistory::schedule) afterwards.
    pub fn hurry(&mut self) {
        self.is_urgent = !self.is_down();
    }

    /// Records the result of a probe that ran during `time`. Returns the state if it changed.
    pub fn record(
        &mut self,
        result: ProbeResult,
        time: Range<Moment>,
        thresholds: ProbeThresholds,
    ) -> Option<ProbeState> {
        let ProbeResult { success, is_declined, connection } = result;
        let before = self.state;
        if let Handshake::Established(sample) = connection {
            self.round_trip = Some(sample);
        }

        let starts_new_run = self.run == 0 || self.is_failing == success;
        if starts_new_run {
            // An outage can begin while a probe waits for a slow response.
            let was_connected = matches!(connection, Handshake::Established(_));
            self.run = 0;
            self.run_start = if was_connected { time.end } else { time.start };
        }
        self.run = self.run.saturating_add(1);
        self.last_start = time.start;

        let fall = u32::from(thresholds.fall.get());
        if !self.is_repetition {
            let window = u64::MAX >> (u64::BITS - (RATE_WINDOW * fall).min(u64::BITS));
            self.failures = (self.failures << 1 | u64::from(!success)) & window;
        }
        self.is_repetition = false;

        let defect_extra = if defect!(SlowDetection) { 5 } else { 0 };
        let is_outage = !success && u32::from(self.run) >= fall + defect_extra;
        let fails_often = self.failures.count_ones() >= RATE_LIMIT * fall && !defect!(FailureRateIgnored);
        // Answers can depend on whether a failing target declines, so a single probe must not change that.
        let is_contrary = !success && self.is_down() && is_declined != (before == Some(ProbeState::Declined));
        self.contrary_run = if is_contrary { self.contrary_run.saturating_add(1) } else { 0 };
        let is_confirmed = !is_contrary || u32::from(self.contrary_run) >= fall;
        if (is_outage || (!success && fails_often)) && is_confirmed {
            self.contrary_run = 0;
            self.state = Some(match connection {
                Handshake::NoResponse => ProbeState::Silent,
                Handshake::Established(_) if is_declined => ProbeState::Declined,
                Handshake::Established(_) | Handshake::Refused => ProbeState::Rejected,
            });
        } else if success && self.run >= thresholds.rise.get() && self.failures.count_ones() < fall {
            self.state = Some(ProbeState::Up);
        }

        if is_outage {
            self.failures = 0;
        }
        self.is_failing = !success;
        self.is_silent = connection == Handshake::NoResponse;
        if success || self.is_down() {
            self.is_urgent = false;
        }
        if self.state == before { None } else { self.state }
    }

    /// Returns the conclusion from the latest probes, or `None` until enough of them agree.
    pub fn state(&self) -> Option<ProbeState> {
        self.state
    }

    fn is_down(&self) -> bool {
        self.state.is_some_and(|state| state != ProbeState::Up)
    }

    /// Reports whether the target has this state, and more probes with the same result would change nothing.
    #[cfg(test)]
    pub fn is_settled(&self, state: ProbeState) -> bool {
        self.state == Some(state) && self.is_failing == self.is_down() && self.failures == 0
    }
}

#[cfg(test)]
impl ProbeResult {
    /// Returns a result for tests: a nearby target has accepted or refused the connection.
    pub fn accepted_if(success: bool) -> ProbeResult {
        let connection = if success { Handshake::Established(Duration::from_millis(20)) } else { Handshake::Refused };
        ProbeResult { success, is_declined: false, connection }
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU8;

    use super::*;

    const THRESHOLDS: ProbeThresholds =
        ProbeThresholds { fall: NonZeroU8::new(3).unwrap(), rise: NonZeroU8::new(2).unwrap() };

    /// Records probe results (`+` and `-`) and returns the change after each: `u` is Up, `d` is Down, `.` is no
    /// change. `4` stands for a declined request in both texts.
    fn changes(probes: &str, thresholds: ProbeThresholds) -> String {
        let mut history = ProbeHistory::default();
        let result = |probe| ProbeResult {
            success: probe == '+',
            is_declined: probe == '4',
            ..ProbeResult::accepted_if(probe != '-')
        };
        let record = |probe| match history.record(result(probe), Range::default(), thresholds) {
            None => '.',
            Some(ProbeState::Up) => 'u',
            Some(ProbeState::Declined) => '4',
            Some(ProbeState::Rejected | ProbeState::Silent) => 'd',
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
            let mut history = ProbeHistory::default();
            let mut random = Random::new(1);
            let mut start = Moment::default();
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
        for (connection, third_probe) in [(Handshake::Established(Duration::ZERO), 2000), (Handshake::NoResponse, 1400)]
        {
            let mut history = ProbeHistory::default();
            let mut random = Random::new(1);
            history.record(ProbeResult { success: false, is_declined: false, connection }, at(0)..at(600), THRESHOLDS);
            assert!(history.schedule(RULES, &mut random) <= at(600), "the first failure is repeated at once");
            history.record(ProbeResult::accepted_if(false), at(600)..at(600), THRESHOLDS);
            assert_eq!(history.schedule(RULES, &mut random), at(third_probe));
        }
    }

    #[test]
    fn only_probes_that_confirm_silence_have_short_waits() {
        let timeouts = |round_trip: u64, rules: ProbeRules| {
            let mut history = ProbeHistory::default();
            assert_eq!(history.timeouts(rules).retries, 0, "the round-trip time is unknown");
            let connection = Handshake::Established(Duration::from_millis(round_trip));
            history.record(ProbeResult { success: true, is_declined: false, connection }, Range::default(), THRESHOLDS);
            [(); 4].map(|()| {
                let ProbeTimeouts { retries, connection, .. } = history.timeouts(rules);
                let silence = ProbeResult { success: false, is_declined: false, connection: Handshake::NoResponse };
                history.record(silence, Range::default(), THRESHOLDS);
                (retries, connection.as_millis())
            })
        };
        assert_eq!(timeouts(1, RULES), [(4, 2000), (4, 150), (4, 150), (0, 2000)]);
        assert_eq!(timeouts(150, RULES), [(4, 2000), (4, 300), (4, 300), (0, 2000)]);
        assert_eq!(timeouts(600, RULES), [(1, 2000), (1, 2000), (1, 2000), (0, 2000)]);
        let rarely = ProbeRules { interval: MAX_DEFAULT_INTERVAL, ..RULES };
        assert_eq!(timeouts(1, rarely), [(4, 2000), (4, 150), (4, 900), (0, 2000)]);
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
            ("444--4---44-444++", "..4.....d.....4.u"),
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

    #[test]
    fn loopback_link_local_and_metadata_addresses_are_never_probed() {
        for address in [
            "127.0.0.1",
            "0.0.0.0",
            "0.1.2.3",
            "169.254.169.254",
            "169.254.1.1",
            "224.0.0.1",
            "255.255.255.255",
            "240.0.0.1",
            "100.100.100.200",
            "192.0.0.192",
            "::",
            "::1",
            "fe80::1",
            "ff02::1",
            "fd00:ec2::254",
            "::ffff:127.0.0.1",
            "::ffff:169.254.169.254",
            "64:ff9b::7f00:1",
            "64:ff9b::6464:64c8",
            "::7f00:1",
        ] {
            assert!(!may_be_probed(address.parse().unwrap()), "{address}");
        }
        for address in ["192.0.2.1", "10.0.0.1", "100.64.0.1", "8.8.8.8", "2001:db8::1", "fd00::1", "64:ff9b::808:808"]
        {
            assert!(may_be_probed(address.parse().unwrap()), "{address}");
        }
    }
}
