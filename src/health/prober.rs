//! Periodic probes of external addresses. The prober reports each change of a target's state, and some round-trip times.

mod attempt;
mod limits;

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

pub use attempt::ProbeFailure;
use attempt::{ProbeOutcome, TlsConnectors, probe_once};
use futures::stream::{FuturesUnordered, StreamExt};
use limits::{Delay, MAX_PROBES_PER_SECOND, ProbeLimit, ProbeLimits, Requester};
use signpost_core::health::{
    Handshake, Probe, ProbeHistory, ProbeResult, ProbeRules, ProbeState, ProbeTimeouts, ProbeUpdate, ProberCommand,
    default_probe_interval, may_be_probed,
};
use signpost_core::metrics::Scrape;
use signpost_core::model::Moment;
use signpost_core::random::Random;
use signpost_core::settings::{HealthConfig, MAX_CLUSTERS};
use tokio::sync::{Semaphore, mpsc};

use crate::files::open_files;
use crate::mailbox::Mailbox;
use crate::metrics::Counters;
use crate::pacing::wait_until;

/// Maximum number of running probes. Probes of unreachable hosts last until the timeout.
const MAX_RUNNING: usize = 16_384;
/// Maximum number of due probes that the prober starts or postpones in a row before it processes finished ones.
const MAX_ATTEMPTS: usize = 64;
/// Maximum number of stopped probes that keep their turn in the queue of a rate limit.
const MAX_UNUSED_TURNS: usize = 1 << 18;
/// Time for which the round-trip times of probes are collected before they are reported.
const ROUND: Duration = Duration::from_secs(5);
/// Maximum number of addresses of one cluster whose round-trip times are reported in one round.
const MAX_TIMED_ADDRESSES: usize = 16;

/// Shortest round-trip times of some addresses in the latest round.
pub type ProbeTimes = Mailbox<Vec<(IpAddr, Duration)>>;

/// Counters of the health probes that this process has run, for metrics.
#[derive(Default)]
pub struct ProbeCounters {
    pub succeeded: AtomicU64,
    pub failed: Counters<ProbeFailure>,
    /// Total duration of the successful probes in microseconds.
    pub success_micros: AtomicU64,
    /// Current interval of the probes in milliseconds.
    pub interval: AtomicU64,
    delays: Counters<ProbeLimit>,
    /// Total time in microseconds by which rate and concurrency limits have delayed probes.
    delay_micros: AtomicU64,
}

impl ProbeCounters {
    pub fn write_metrics(&self, scrape: &mut Scrape) {
        let name = "signpost_probes_total";
        let help = "Finished probes by result: good, or the reason of the failure.";
        scrape.counter(name, help, &[("result", "good")], self.succeeded.load(Relaxed));
        self.failed.write(scrape, name, "result", help);
        let help = "Probes that were delayed by a limit on concurrent probes, by the kind of limit.";
        self.delays.write(scrape, "signpost_probe_delays_total", "limit", help);
        let help = "Total duration of all successful probes in seconds.";
        let duration = Duration::from_micros(self.success_micros.load(Relaxed));
        scrape.counter("signpost_probe_success_duration_seconds_total", help, &[], duration);
        let help = "Total duration of all delays of probes in seconds.";
        let duration = Duration::from_micros(self.delay_micros.load(Relaxed));
        scrape.counter("signpost_probe_delay_duration_seconds_total", help, &[], duration);
        let help = "Seconds between two TCP probes of one address.";
        scrape.gauge("signpost_probe_interval_seconds", help, &[], Duration::from_millis(self.interval.load(Relaxed)));
    }
}

/// Function that probes once, within the timeouts. Tests replace it.
pub type ProbeFn = Box<dyn Fn(Probe, ProbeTimeouts) -> Pin<Box<dyn Future<Output = ProbeOutcome> + Send>> + Send>;

/// Returns the function that probes over the network.
pub fn network_probes() -> ProbeFn {
    let connectors = TlsConnectors::new();
    let spare_sockets = Arc::new(Semaphore::new(max_open_connections() / 4));
    Box::new(move |probe, timeouts| Box::pin(probe_once(connectors.clone(), spare_sockets.clone(), probe, timeouts)))
}

/// Returns the number of simultaneous probes that the limit of open files allows.
pub fn max_open_connections() -> usize {
    (open_files::limit() / 2).clamp(1, MAX_RUNNING as u64) as usize
}

type RunningProbe = Pin<Box<dyn Future<Output = FinishedProbe> + Send>>;

struct FinishedProbe {
    probe: Probe,
    /// Cluster whose address was probed. The running probe used a part of that cluster's concurrency limit.
    requester: Requester,
    outcome: ProbeOutcome,
    start: Instant,
    duration: Duration,
}

/// Recent probe results of one target, and the time of its next probe.
#[derive(Default)]
struct ScheduledProbe {
    history: ProbeHistory,
    /// Reason in the last update.
    failure: Option<ProbeFailure>,
    /// Time at which the target's next probe is due; `None` while a probe is running.
    next_start: Option<Instant>,
    /// Clusters that have an address at this probe's target.
    requesters: Vec<Requester>,
    /// Number of rate limits, checked in a fixed order, in which the next probe has already reserved its turn. A probe that
    /// was delayed skips these limits when it is tried again.
    passed_limits: usize,
}

#[derive(Default)]
struct TargetCounts {
    all: usize,
    by_address: HashMap<IpAddr, usize>,
}

impl TargetCounts {
    fn add(&mut self, address: IpAddr) {
        self.all += 1;
        *self.by_address.entry(address).or_default() += 1;
    }

    fn remove(&mut self, address: IpAddr) {
        self.all -= 1;
        if let Entry::Occupied(mut targets) = self.by_address.entry(address) {
            *targets.get_mut() -= 1;
            if *targets.get() == 0 {
                targets.remove();
            }
        }
    }
}

/// Returns the position of a probe's kind in [`Prober::counts`].
fn kind_index(probe: &Probe) -> usize {
    usize::from(probe.spec.is_some())
}

/// Task that probes all targets.
pub struct Prober {
    config: HealthConfig,
    probe_fn: ProbeFn,
    counters: Arc<ProbeCounters>,
    random: Random,
    /// Maximum number of running probes, which the limit of open files can reduce.
    max_running: usize,
    /// Time at which the prober was created. Timestamps in the targets' probe histories are relative to it.
    started: Instant,
    probes: HashMap<Probe, ScheduledProbe>,
    /// Numbers of targets, which determine the default intervals: for the shared TCP probes, and for the services' own probes.
    /// They are separate, so that many names behind a gateway do not delay the detection of its failure.
    counts: [TargetCounts; 2],
    /// Start time of the next probe, for each target without a running probe.
    schedule: BTreeSet<(Instant, Probe)>,
    /// Turns in the queue of a rate limit whose probes were stopped, each with its `passed_limits`. A probe that starts again
    /// takes its old turn. Otherwise, each pause would leave a whole round of unused turns in front of the new ones.
    unused_turns: HashMap<Probe, (Instant, usize)>,
    running: FuturesUnordered<RunningProbe>,
    limits: ProbeLimits,
    /// Shortest round-trip times in the current round, by cluster and address.
    round: HashMap<Requester, HashMap<IpAddr, Duration>>,
    round_end: Instant,
    times: Arc<ProbeTimes>,
}

impl Prober {
    /// Creates a prober without targets. `seed` determines the random start times of the probes.
    pub fn new(
        config: HealthConfig,
        probe_fn: ProbeFn,
        counters: Arc<ProbeCounters>,
        max_running: usize,
        seed: u64,
    ) -> Prober {
        Prober {
            config,
            probe_fn,
            counters,
            random: Random::new(seed),
            max_running,
            started: Instant::now(),
            probes: HashMap::new(),
            counts: Default::default(),
            schedule: BTreeSet::new(),
            unused_turns: HashMap::new(),
            running: FuturesUnordered::new(),
            limits: ProbeLimits::new(max_running),
            round: HashMap::new(),
            round_end: Instant::now() + ROUND,
            times: Arc::default(),
        }
    }

    /// Returns the mailbox in which the prober reports round-trip times.
    pub fn times(&self) -> Arc<ProbeTimes> {
        self.times.clone()
    }

    /// Probes until one of the channels is closed.
    pub async fn run(
        mut self,
        mut commands: mpsc::UnboundedReceiver<ProberCommand>,
        updates: mpsc::UnboundedSender<ProbeUpdate>,
    ) {
        loop {
            self.start_due_probes();
            let next = self.schedule.first().map(|(at, _)| *at).filter(|_| self.running.len() < self.max_running);
            tokio::select! {
                command = commands.recv() => match command {
                    Some(command) => self.apply_command(command),
                    None => return,
                },
                Some(finished) = self.running.next() => {
                    if let Some(update) = self.finish_probe(finished) && updates.send(update).is_err() {
                        return;
                    }
                }
                () = wait_until(next) => {}
            }
        }
    }

    fn apply_command(&mut self, command: ProberCommand) {
        match command {
            // The health monitor already excludes addresses that must not be probed. This check is a second
            // safeguard.
            ProberCommand::Start(probe, _) if !may_be_probed(probe.address) => {}
            ProberCommand::Start(probe, cluster) => self.add_target(probe, cluster),
            ProberCommand::Stop(probe) => {
                let Some(state) = self.probes.remove(&probe) else { return };
                self.counts[kind_index(&probe)].remove(probe.address);
                if let Some(at) = state.next_start {
                    self.unschedule(probe, at, state.passed_limits);
                }
            }
            ProberCommand::Hurry(probe) => {
                let Some(state) = self.probes.get_mut(&probe) else { return };
                state.history.hurry();
                // A probe that waits for a limit keeps its place in the queue.
                if state.next_start.is_some() && state.passed_limits == 0 {
                    let rules = self.rules(&probe);
                    self.schedule_probe(probe, rules);
                }
            }
            ProberCommand::Configure(config) => self.config = config,
        }

        // With too many targets, each is probed less often.
        let min_interval = Duration::from_secs_f64(self.probes.len() as f64 / f64::from(MAX_PROBES_PER_SECOND));
        let interval = self.config.interval.unwrap_or_else(|| default_probe_interval(self.counts[0].all, 1));
        self.counters.interval.store(interval.max(min_interval).as_millis() as u64, Relaxed);
    }

    /// Adds `cluster` to the clusters that need `probe`, and schedules the probe if it is new.
    fn add_target(&mut self, probe: Probe, cluster: Requester) {
        // The first probes are spread over one interval.
        let random_start = Instant::now() + self.rules(&probe).interval * self.random.below(1024) / 1024;
        let state = match self.probes.entry(probe) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let probe = entry.key();
                self.counts[kind_index(probe)].add(probe.address);
                let (at, passed_limits) = self.unused_turns.remove(probe).unwrap_or((random_start, 0));
                self.schedule.insert((at, probe.clone()));
                entry.insert(ScheduledProbe { next_start: Some(at), passed_limits, ..ScheduledProbe::default() })
            }
        };

        state.requesters.retain(|known| *known != cluster);
        // No command removes a cluster that no longer exists, so the oldest entries make room.
        let excess = (state.requesters.len() + 1).saturating_sub(MAX_CLUSTERS);
        state.requesters.drain(..excess);
        state.requesters.push(cluster);
    }

    /// Cancels the start of a stopped probe, which is scheduled for `at`. If the probe has a turn in the queue of a rate limit,
    /// its entry stays in the schedule, and the turn is kept until then.
    fn unschedule(&mut self, probe: Probe, at: Instant, passed_limits: usize) {
        if passed_limits > 0 && self.unused_turns.len() < MAX_UNUSED_TURNS {
            self.unused_turns.insert(probe, (at, passed_limits));
        } else {
            self.schedule.remove(&(at, probe));
        }
    }

    /// Returns the interval, timeout and thresholds of a target's probes. Rate limits can delay probes beyond the interval.
    fn rules(&self, probe: &Probe) -> ProbeRules {
        let TargetCounts { all, by_address } = &self.counts[kind_index(probe)];
        let with_same_address = by_address.get(&probe.address).copied().unwrap_or_default();
        probe.rules(&self.config, default_probe_interval(*all, with_same_address))
    }

    /// Schedules the next probe of a target, unless an earlier one is scheduled.
    fn schedule_probe(&mut self, probe: Probe, rules: ProbeRules) {
        let Some(state) = self.probes.get_mut(&probe) else { return };
        let at = (self.started + state.history.schedule(rules, &mut self.random).0).max(Instant::now());
        if state.next_start.is_some_and(|before| before <= at) {
            return;
        }
        if let Some(before) = state.next_start.replace(at) {
            self.schedule.remove(&(before, probe.clone()));
        }
        self.schedule.insert((at, probe));
    }

    /// Starts the due probes that the limits allow, and delays the others. At most [`MAX_ATTEMPTS`] are processed, so
    /// that the results of finished probes need not wait for thousands of delayed ones.
    fn start_due_probes(&mut self) {
        let now = Instant::now();
        for _ in 0..MAX_ATTEMPTS {
            if self.running.len() >= self.max_running || self.schedule.first().is_none_or(|(at, _)| *at > now) {
                return;
            }
            let Some((_, probe)) = self.schedule.pop_first() else { return };
            self.unused_turns.remove(&probe);
            let rules = self.rules(&probe);
            let Some(state) = self.probes.get_mut(&probe) else { continue };
            match self.limits.start(&probe, &state.requesters, &mut state.passed_limits, now) {
                Ok(requester) => {
                    state.next_start = None;
                    let outcome = (self.probe_fn)(probe.clone(), state.history.timeouts(rules));
                    self.running.push(Box::pin(async move {
                        let outcome = outcome.await;
                        FinishedProbe { probe, requester, outcome, start: now, duration: now.elapsed() }
                    }));
                }
                Err(Delay { limit, until }) => {
                    self.counters.delays.increment(limit);
                    self.counters.delay_micros.fetch_add((until - now).as_micros() as u64, Relaxed);
                    state.next_start = Some(until);
                    self.schedule.insert((until, probe));
                }
            }
        }
    }

    /// Adds the time of a handshake to the current round, and reports the round if it is over.
    fn record_time(&mut self, cluster: Requester, address: IpAddr, time: Duration, now: Instant) {
        let times = self.round.entry(cluster).or_default();
        if times.len() < MAX_TIMED_ADDRESSES || times.contains_key(&address) {
            let shortest = times.entry(address).or_insert(time);
            *shortest = time.min(*shortest);
        }
        if now >= self.round_end {
            self.round_end = now + ROUND;
            self.times.update(|times| *times = self.round.drain().flat_map(|(_, times)| times).collect());
        }
    }

    /// Records the result of a probe and schedules the next one. Returns an update if the target has a new state or reason.
    fn finish_probe(&mut self, finished: FinishedProbe) -> Option<ProbeUpdate> {
        let FinishedProbe { probe, requester, outcome: (connection, result), start, duration } = finished;
        self.limits.finish(&probe, &requester);
        if let Handshake::Established(time) = connection {
            self.record_time(requester, probe.address, time, start);
        }
        match result {
            Ok(()) => {
                self.counters.succeeded.fetch_add(1, Relaxed);
                self.counters.success_micros.fetch_add(duration.as_micros() as u64, Relaxed);
            }
            Err(failure) => self.counters.failed.increment(failure),
        }

        let rules = self.rules(&probe);
        // The probe may have been stopped while it was running.
        let state = self.probes.get_mut(&probe)?;
        // A target that was stopped and started again already has a scheduled probe.
        if state.next_start.is_some() {
            return None;
        }

        let failure = result.err();
        let is_declined = failure.is_some_and(ProbeFailure::is_declined);
        let result = ProbeResult { success: result.is_ok(), is_declined, connection };
        let start = Moment(start - self.started);
        let changed = state.history.record(result, start..start + duration, rules.thresholds);

        // A target that keeps failing is reported again when the reason changes.
        let has_new_reason = failure.is_some() && failure != state.failure;
        let still_failing = state.history.state().filter(|known| *known != ProbeState::Up && has_new_reason);
        let mut update = None;
        if let Some(reported) = changed.or(still_failing) {
            state.failure = failure;
            let failure = failure.map(|failure| failure.describe(connection).into());
            update = Some(ProbeUpdate { probe: probe.clone(), state: reported, failure });
        }
        self.schedule_probe(probe, rules);
        update
    }
}

#[cfg(test)]
mod tests {
    use std::num::{NonZeroU8, NonZeroU16};

    use signpost_core::model::Label;
    use signpost_core::model::probe_spec::ProbeSpec;
    use signpost_core::settings::ProbeThresholds;

    use super::*;

    const CONFIG: HealthConfig = HealthConfig {
        interval: Some(Duration::from_millis(20)),
        timeout: Some(Duration::from_millis(500)),
        thresholds: ProbeThresholds { fall: NonZeroU8::new(3).unwrap(), rise: NonZeroU8::new(2).unwrap() },
        quorum: signpost_core::settings::QuorumConfig::Local,
    };

    /// Simulates probes that succeed if the last octet of the address is even.
    fn probe_even(probe: Probe, _: ProbeTimeouts) -> Pin<Box<dyn Future<Output = ProbeOutcome> + Send>> {
        let last = match probe.address {
            IpAddr::V4(a) => a.octets()[3],
            IpAddr::V6(a) => a.octets()[15],
        };
        Box::pin(std::future::ready(match last % 2 {
            0 => (Handshake::Established(Duration::ZERO), Ok(())),
            _ => (Handshake::Refused, Err(ProbeFailure::Unreachable(libc::ECONNREFUSED))),
        }))
    }

    fn probe(address: &str) -> Probe {
        Probe { address: address.parse().unwrap(), port: NonZeroU16::new(80).unwrap(), spec: None }
    }

    fn start(probe: Probe) -> ProberCommand {
        ProberCommand::Start(probe, Label::parse("a").unwrap())
    }

    struct RunningProber {
        commands: mpsc::UnboundedSender<ProberCommand>,
        updates: mpsc::UnboundedReceiver<ProbeUpdate>,
        counters: Arc<ProbeCounters>,
    }

    fn start_prober() -> RunningProber {
        let (commands, received_commands) = mpsc::unbounded_channel();
        let (sent_updates, updates) = mpsc::unbounded_channel();
        let counters = Arc::new(ProbeCounters::default());
        let prober = Prober::new(CONFIG, Box::new(probe_even), counters.clone(), 100, 1);
        tokio::spawn(prober.run(received_commands, sent_updates));
        RunningProber { commands, updates, counters }
    }

    async fn next(updates: &mut mpsc::UnboundedReceiver<ProbeUpdate>) -> ProbeUpdate {
        let update = tokio::time::timeout(Duration::from_secs(20), updates.recv()).await;
        update.expect("an update within 20 s").expect("the prober is running")
    }

    #[tokio::test]
    async fn probe_results_become_votes() {
        let RunningProber { commands, mut updates, counters } = start_prober();
        let reachable = probe("192.0.2.2");
        let unreachable = probe("2001:db8::1");
        for probe in [reachable.clone(), unreachable.clone(), probe("127.0.0.1"), probe("169.254.169.254")] {
            commands.send(start(probe)).unwrap();
        }
        let states = [next(&mut updates).await, next(&mut updates).await].map(|update| (update.probe, update.state));
        assert_eq!(
            HashMap::from(states),
            HashMap::from([(reachable, ProbeState::Up), (unreachable, ProbeState::Rejected)])
        );
        let failed = counters.failed.counter(ProbeFailure::Unreachable(libc::ECONNREFUSED)).load(Relaxed);
        assert!(counters.succeeded.load(Relaxed) >= 2 && failed >= 3);
    }

    #[tokio::test]
    async fn a_probe_specification_overrides_the_configuration() {
        let RunningProber { commands, mut updates, .. } = start_prober();
        let port = signpost_core::model::Port {
            name: None,
            protocol: signpost_core::model::Protocol::Tcp,
            number: probe("::").port,
        };
        let spec = ProbeSpec::parse("tcp fall=1 interval=300s", &[port]).unwrap();
        let specified = Probe { spec: Some(Arc::new(spec)), ..probe("192.0.2.3") };
        // Without a specification, the same address is another target.
        let default = probe("192.0.2.3");
        let prober = Prober::new(CONFIG, Box::new(probe_even), Arc::default(), 1, 1);
        let ProbeRules { interval, timeout, thresholds, .. } = prober.rules(&specified);
        assert_eq!((interval, Some(timeout)), (Duration::from_secs(300), CONFIG.timeout));
        assert_eq!(Some(prober.rules(&default).timeout), CONFIG.interval, "the timeout is at most the interval");
        assert_eq!(thresholds, ProbeThresholds { fall: NonZeroU8::MIN, ..CONFIG.thresholds });
        commands.send(start(default.clone())).unwrap();
        let failure = Some("connection refused".into());
        assert_eq!(next(&mut updates).await, ProbeUpdate { probe: default, state: ProbeState::Rejected, failure });
    }

    #[test]
    fn targets_with_one_address_share_one_probe_per_second() {
        let config = HealthConfig { interval: None, ..CONFIG };
        let mut prober = Prober::new(config, Box::new(probe_even), Arc::default(), 1, 1);
        let targets = [80, 81, 82].map(|port| Probe { port: NonZeroU16::new(port).unwrap(), ..probe("192.0.2.2") });
        for target in targets.iter().chain(&targets).cloned().chain([probe("192.0.2.4")]) {
            prober.apply_command(start(target));
        }
        let seconds = |prober: &Prober| ["192.0.2.2", "192.0.2.4"].map(|a| prober.rules(&probe(a)).interval.as_secs());
        assert_eq!(seconds(&prober), [3, 1]);
        targets[1..].iter().for_each(|target| prober.apply_command(ProberCommand::Stop(target.clone())));
        assert_eq!(seconds(&prober), [1, 1]);
    }

    #[test]
    fn pauses_do_not_lengthen_the_queue_of_a_rate_limit() {
        let config = HealthConfig { interval: Some(Duration::ZERO), ..CONFIG };
        let mut prober = Prober::new(config, Box::new(probe_even), Arc::default(), 10_000, 1);
        let targets = (1..=1_000).map(|port| Probe { port: NonZeroU16::new(port).unwrap(), ..probe("192.0.2.2") });
        for _ in 0..5 {
            targets.clone().for_each(|target| prober.apply_command(ProberCommand::Stop(target)));
            targets.clone().for_each(|target| prober.apply_command(start(target)));
            (0..20).for_each(|_| prober.start_due_probes());
        }
        let queue = prober.schedule.last().unwrap().0 - Instant::now();
        assert!(queue < Duration::from_secs(25), "1,000 probes need 20 s, but the last one waits for {queue:?}");
    }

    #[tokio::test]
    async fn the_vote_of_another_cluster_shortens_a_long_interval() {
        let RunningProber { commands, mut updates, .. } = start_prober();
        let config = HealthConfig { interval: Some(Duration::from_secs(86_400)), ..CONFIG };
        let target = probe("192.0.2.3");
        for command in [ProberCommand::Configure(config), start(target.clone()), ProberCommand::Hurry(target)] {
            commands.send(command).unwrap();
        }
        assert_eq!(next(&mut updates).await.state, ProbeState::Rejected);
    }

    #[tokio::test]
    async fn many_targets_with_one_address_are_probed_less_often() {
        const TARGETS: u16 = 60;
        let RunningProber { commands, mut updates, counters } = start_prober();
        let started = Instant::now();
        for port in 1..=TARGETS {
            let target = Probe { port: NonZeroU16::new(port).unwrap(), ..probe("192.0.2.2") };
            commands.send(start(target.clone())).unwrap();
        }
        // Every target gets its vote after two probes.
        for _ in 0..TARGETS {
            assert_eq!(next(&mut updates).await.state, ProbeState::Up);
        }
        let probes = counters.succeeded.load(Relaxed);
        let seconds = started.elapsed().as_secs_f64();
        assert!(probes as f64 <= 60.0 * (seconds + 1.0), "{probes} probes in {seconds} s");
        let mut scrape = Scrape::default();
        counters.write_metrics(&mut scrape);
        assert!(scrape.get("signpost_probe_delays_total", &[("limit", "address")]) > Some(0.0), "{scrape:?}");
        assert!(scrape.get("signpost_probe_delay_duration_seconds_total", &[]) > Some(0.0), "{scrape:?}");
    }

    #[tokio::test]
    async fn a_stopped_target_is_no_longer_probed() {
        let RunningProber { commands, mut updates, counters } = start_prober();
        commands.send(start(probe("192.0.2.2"))).unwrap();
        next(&mut updates).await;
        commands.send(ProberCommand::Stop(probe("192.0.2.2"))).unwrap();
        commands.send(start(probe("192.0.2.3"))).unwrap();
        next(&mut updates).await;
        let before = counters.succeeded.load(Relaxed);
        commands.send(start(probe("192.0.2.5"))).unwrap();
        next(&mut updates).await;
        assert_eq!(counters.succeeded.load(Relaxed), before);
        drop(commands);
        let end = tokio::time::timeout(Duration::from_secs(20), async { while updates.recv().await.is_some() {} });
        end.await.expect("the prober ends when the command channel is closed");
    }
}
