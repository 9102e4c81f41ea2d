//! Samples of the round-trip time to resolvers.
//!
//! A resolver that gets a truncated response repeats its query over TCP, and the kernel measures that connection (Moura
//! and others, "Old but Gold", PAM 2022). The [`SamplePlanner`] selects the networks. The threads that answer queries
//! carry out its requests through a [`SampleExchange`], each within its [`SampleBudget`].

use std::cmp::Reverse;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crossbeam_queue::ArrayQueue;
use foldhash::fast::FixedState;

use super::estimate::{HOUR, Measurement, Seconds, WINDOW, Window};
use super::network_map::NetworkMap;
use super::resolvers::{LIFETIME, ResolverTimes};
use crate::model::ClusterId;
use crate::model::latency::{ClientNetwork, LatencyReport, RoundTrip};

/// Number of UDP responses, on average, for which [`SampleExchange::observe`] is called once.
pub const RESPONSES_PER_OBSERVATION: u32 = 8;
/// Number of observed responses that pay for one truncation: 1,280 responses.
const TRUNCATION_PRICE: u32 = 160;
/// Maximum number of truncations for which a thread saves.
const MAX_SAVED_TRUNCATIONS: u32 = 32;
/// Number of observed responses that make a network busy, and then earn it each further sample: 2,000 responses. The
/// busiest networks thus leave a third of the budget to the others.
const BUSY: u8 = 250;
/// Shortest time between two truncations for one network.
const MIN_PAUSE: Seconds = 8;
/// Age at which a time is measured again even if the network sends few queries to this instance.
const REFRESH_AGE: Seconds = 6 * HOUR;
/// Capacity of each queue of a [`SampleExchange`]. With more queries, a network needs more of them to count as busy.
const QUEUE_LENGTH: usize = 8_192;
/// Maximum number of requests for truncations that wait for a query.
const MAX_REQUESTS: usize = 4_096;
/// Number of counters with which the busy networks are found.
const COUNTERS: usize = 32_768;
/// Content of a request slot without a request. No network has this number.
const NO_REQUEST: u64 = u64::MAX;

/// Lock-free connection between the threads that answer queries and the state machine.
pub struct SampleExchange {
    /// Networks that got an observed response.
    queries: ArrayQueue<ClientNetwork>,
    /// Truncations (`None`) and the times of TCP connections, in their order.
    events: ArrayQueue<(ClientNetwork, Option<RoundTrip>)>,
    /// Networks whose next observed response is to be truncated, by hash. A request that is overwritten is repeated.
    requests: Box<[AtomicU64]>,
    hasher: FixedState,
}

/// Number of truncations that one thread has earned with its responses.
#[derive(Debug, Default)]
pub struct SampleBudget(u32);

impl SampleExchange {
    /// Creates an exchange. `seed` must be random, so that attackers cannot choose networks that collide.
    pub fn new(seed: u64) -> SampleExchange {
        SampleExchange {
            queries: ArrayQueue::new(QUEUE_LENGTH),
            events: ArrayQueue::new(QUEUE_LENGTH),
            requests: (0..MAX_REQUESTS).map(|_| AtomicU64::new(NO_REQUEST)).collect(),
            hasher: FixedState::with_seed(seed),
        }
    }

    fn request_slot(&self, network: ClientNetwork) -> &AtomicU64 {
        &self.requests[self.hasher.hash_one(network) as usize % MAX_REQUESTS]
    }

    /// Counts a UDP response to `network`, which was chosen at random. Returns true if the caller must truncate it.
    pub fn observe(&self, network: ClientNetwork, budget: &mut SampleBudget) -> bool {
        // A full queue only makes the count less exact.
        let _ = self.queries.push(network);
        budget.0 = (budget.0 + 1).min(MAX_SAVED_TRUNCATIONS * TRUNCATION_PRICE);
        let slot = self.request_slot(network);
        let truncates = budget.0 >= TRUNCATION_PRICE
            && slot.load(Relaxed) == network.0
            && slot.swap(NO_REQUEST, Relaxed) == network.0
            && self.events.push((network, None)).is_ok();
        budget.0 -= if truncates { TRUNCATION_PRICE } else { 0 };
        truncates
    }

    /// Records the round-trip time of a TCP connection whose handshake is complete.
    pub fn record_connection(&self, network: ClientNetwork, time: RoundTrip) {
        // A lost sample only delays the next one.
        let _ = self.events.push((network, Some(time)));
    }
}

/// Selection of the networks from which this instance requests samples.
#[derive(Debug, Default)]
pub(super) struct SamplePlanner {
    /// Networks that are busy here or at an instance in another cluster.
    busy: NetworkMap<SampledNetwork>,
    /// Tag and count of the most frequent other network with each hash (Misra and Gries). Empty until the first query.
    counters: Vec<(u32, u8)>,
    /// Number of responses that were truncated.
    pub truncations: u64,
    /// Number of truncations after which the network connected over TCP.
    pub returns: u64,
}

#[derive(Debug, Clone)]
struct SampledNetwork {
    window: Window,
    /// Time of the last truncation.
    truncated: Seconds,
    /// Number of observed responses since the last sample.
    responses: u8,
    /// Number of truncations since the last sample.
    unanswered: u8,
    /// Number of consecutive samples that have neither confirmed nor changed the time.
    undecided: u8,
}

impl SampledNetwork {
    fn last_activity(&self) -> Seconds {
        self.truncated.max(self.window.sampled)
    }

    /// Reports whether to request a sample. `known` is the time from this instance's cluster.
    fn is_due(&self, known: Option<Measurement>, now: Seconds) -> bool {
        let pause = match self.unanswered {
            0 => MIN_PAUSE,
            // The network may be unable to use TCP, so that each truncation costs it a query.
            2.. if self.window.is_empty() => LIFETIME,
            // A packet may have been lost.
            unanswered => MIN_PAUSE << (2 * unanswered.min(7)),
        };
        let is_needed = self.responses >= BUSY
            || (1..WINDOW).contains(&self.undecided.into())
            || known.is_none_or(|known| now - known.confirmed >= REFRESH_AGE);
        is_needed && now - self.last_activity() >= pause
    }
}

impl SamplePlanner {
    /// Records the truncations in `exchange`, and returns the TCP connections for the next report, one for each network.
    pub fn take_samples(&mut self, exchange: &SampleExchange, now: Seconds) -> Vec<(ClientNetwork, RoundTrip)> {
        let mut samples = Vec::new();
        for (network, time) in std::iter::from_fn(|| exchange.events.pop()).take(QUEUE_LENGTH) {
            if let Some(time) = time {
                samples.push((network, time));
            } else if let Some(state) = self.busy.get_or_insert(network, || None) {
                (state.truncated, state.unanswered) = (now, state.unanswered.saturating_add(1));
                self.truncations += 1;
            }
        }
        // Requested samples come first. Unknown networks come last, but another instance of this cluster may wait for them.
        // Among the rest, chance decides, so that no client can always displace the others.
        samples.sort_by_cached_key(|&(network, time)| {
            let is_requested = self.busy.get(network).map(|state| state.unanswered > 0);
            (Reverse(is_requested), exchange.hasher.hash_one((network, now)), time)
        });
        samples.dedup_by_key(|(network, _)| *network);
        samples.truncate(LatencyReport::MAX_SAMPLES);
        samples
    }

    /// Counts the queries in `exchange`, and requests samples from the networks that are due.
    ///
    /// Resolvers prefer the nearest name server. A network that another cluster has measured therefore counts as busy.
    pub fn request_samples(&mut self, exchange: &SampleExchange, times: &ResolverTimes, own: ClusterId, now: Seconds) {
        self.counters.resize(COUNTERS, (0, 0));
        for network in std::iter::from_fn(|| exchange.queries.pop()).take(QUEUE_LENGTH) {
            let admit = || {
                let is_busy = count(&mut self.counters, exchange.hasher.hash_one(network)) || times.contains(network);
                let (window, truncated) = (Window::default(), now - MIN_PAUSE);
                is_busy.then_some(SampledNetwork { window, truncated, responses: 0, unanswered: 0, undecided: 0 })
            };
            let Some(state) = self.busy.get_or_insert(network, admit) else { continue };
            state.responses = state.responses.saturating_add(1);
            if state.is_due(times.get(own, network), now) {
                exchange.request_slot(network).store(network.0, Relaxed);
            }
        }
    }

    /// Adds a sample that an instance of this cluster has taken. Returns the measurement if the sample confirms or
    /// changes it. Networks that are not busy are ignored.
    pub fn add_sample(
        &mut self,
        network: ClientNetwork,
        sample: RoundTrip,
        known: Option<Measurement>,
        now: Seconds,
    ) -> Option<Measurement> {
        let state = self.busy.get_or_insert(network, || None)?;
        self.returns += u64::from(std::mem::take(&mut state.unanswered) > 0);
        // A burst of connections says no more about the path than one.
        if now - state.window.sampled < MIN_PAUSE {
            return None;
        }
        let measurement = state.window.add(sample, known, now);
        state.undecided = if measurement.is_some() { 0 } else { state.undecided.saturating_add(1) };
        state.responses = 0;
        measurement
    }

    pub fn network_count(&self) -> usize {
        self.busy.networks().len()
    }

    pub fn remove_inactive(&mut self, now: Seconds) {
        if let Some(active) = self.busy.without(|state| now - state.last_activity() >= LIFETIME) {
            self.busy = active;
        }
    }
}

/// Counts a response to the network with this hash. Returns true if the network has become busy.
fn count(counters: &mut [(u32, u8)], hash: u64) -> bool {
    let (counter, tag) = (&mut counters[hash as usize % COUNTERS], (hash >> 32) as u32);
    *counter = match *counter {
        (_, 0) => (tag, 1),
        (known, count) if known == tag => (tag, (count + 1) % BUSY),
        (other, count) => (other, count - 1),
    };
    *counter == (tag, 0)
}
