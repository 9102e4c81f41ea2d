//! Response rate limiting: a limit for the UDP responses to each client network.
//!
//! An attacker can send queries with a victim's address, so that the longer responses reach the victim. Above the
//! limit, every second one is dropped. The others are short and make genuine clients repeat their query with a cookie or
//! over TCP, which have no limit.
//!
//! All workers count in one table of token buckets of fixed size, because the source port of a query selects its worker.
//! The table has no lock. A flood hardly writes to it, so its cache lines stay in the caches of all cores. There are
//! two steps:
//!
//! 1. One bucket per network decides whether the network could exceed a limit at all. While no network does, one response
//!    in [`SAMPLING`] is counted for all, so that this step costs only a few instructions per response.
//! 2. If this bucket is empty, exemptions are checked, and every response of the network is counted by
//!    [class](ResponseClass). Only this step limits responses.

use std::hash::BuildHasher;
use std::hint::cold_path;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use foldhash::fast::FixedState;
use signpost_core::answer::{
    AnswerOutcome, DropReason, RcodeClass, Responder, ResponseAction, ResponseClass, ViewClass,
};
use signpost_core::random::Random;
use signpost_core::table::{ClientNetwork, LimitExemption, PinnedTable, ResponseLimit, ResponseRate};

use crate::metrics::{LimitAction, UdpCounters};

/// Size of the hash table of token buckets, in cache lines of 8 buckets; a power of two. It is so large that an attacker
/// needs over 8 million queries per second to fill the table at the default rate limit.
const LINES: usize = 16_384;
/// Number of buckets in a cache line. A bucket can only be in the line that its key selects.
const BUCKETS_PER_LINE: usize = 8;
/// Sampling rate: while no network is near the limit, only one in this many responses is counted, on average.
const SAMPLING: u32 = 8;
/// Time in ticks (about 1 µs) for which every response is counted, instead of a sample, after a client network came near
/// the rate limit.
const BUSY_PERIOD: u32 = 2 * ResponseLimit::TICKS_PER_SECOND;
/// Base-2 logarithm of the number of response octets that cost one token (1,024). This price applies to the token bucket
/// that limits the total volume sent to a client network, which stops attackers who query many different names.
const OCTETS_PER_TOKEN_LOG2: u32 = 10;

/// Response rate limit of one UDP worker.
pub struct RateLimiter {
    /// Hash table of token buckets, shared by all workers.
    lines: Arc<[BucketLine; LINES]>,
    /// Random key of the hash for networks, so that attackers cannot choose networks with the same bucket.
    seed: u64,
    hasher: FixedState,
    /// Time at which the current batch of queries started, in ticks of about 1 µs. The value wraps around.
    now: u32,
    /// Number of responses that pass unchecked before the next one is counted for the rate limit. The number is random, so
    /// that the sampling cannot keep missing an attacker whose queries arrive in a regular pattern.
    until_counted: u32,
    /// Generator for `until_counted`.
    random: Random,
    /// Allowed response rate per client network, read from the record table for each batch of queries.
    rate: ResponseRate,
    /// Farthest that a bucket's `full_at` can lie in the future, in ticks. The clock wraps around, so a time that seems
    /// later is really in the past. The value is the time to refill a bucket, plus 1 s for workers with a later `now`.
    horizon: u32,
    /// Sampling factor: one in this many responses is counted. [`SAMPLING`], or 1 while a network is near the limit.
    sampling: u32,
    /// Last time, in ticks of about 1 µs, at which a client network had emptied its token bucket.
    busy_at: u32,
    /// True if the latest response above the limit was sent in a short form ("slipped"). The next one is then dropped.
    has_slipped: bool,
}

/// Token buckets that share one cache line.
#[derive(Debug, Default)]
#[repr(align(64))]
struct BucketLine([Bucket; BUCKETS_PER_LINE]);

/// Token bucket that stores only when it will be full again (generic cell rate algorithm).
#[derive(Debug, Default)]
struct Bucket {
    /// Upper half of the hash of the bucket's key.
    tag: AtomicU32,
    /// Time at which the bucket is full again, in ticks of about 1 µs. The value wraps around.
    full_at: AtomicU32,
}

/// Responses to one client network that share a token bucket: those of one class (such as one name), or all.
#[derive(Hash)]
enum Scope<'a> {
    Class(ResponseClass<'a>),
    All,
}

impl RateLimiter {
    /// Creates a limiter with an empty table of its own. `seed` must be random.
    pub fn new(seed: u64) -> RateLimiter {
        let lines: Arc<[BucketLine]> = std::iter::repeat_with(BucketLine::default).take(LINES).collect();
        RateLimiter::with_table(lines.try_into().expect("the slice has the array's length"), seed, seed)
    }

    /// Creates a limiter that shares its table with those of all listeners of this process. `seed` must be random.
    pub fn for_process(seed: u64) -> RateLimiter {
        static FIRST: OnceLock<RateLimiter> = OnceLock::new();
        FIRST.get_or_init(|| RateLimiter::new(seed)).for_other_worker(seed)
    }

    /// Creates a limiter that shares the table of this one. `seed` must be random.
    pub fn for_other_worker(&self, seed: u64) -> RateLimiter {
        RateLimiter::with_table(self.lines.clone(), self.seed, seed)
    }

    fn with_table(lines: Arc<[BucketLine; LINES]>, table_seed: u64, sampling_seed: u64) -> RateLimiter {
        RateLimiter {
            lines,
            seed: table_seed,
            hasher: FixedState::with_seed(table_seed),
            now: 0,
            until_counted: 0,
            random: Random::new(sampling_seed),
            rate: ResponseRate::default(),
            horizon: 0,
            sampling: SAMPLING,
            busy_at: 0,
            has_slipped: false,
        }
    }

    /// Sets the time and the settings for a batch of queries.
    #[inline]
    pub fn start_batch(&mut self, table: &PinnedTable<'_>, now: Duration) {
        // Converts nanoseconds to ticks without a division: 2²⁰ ÷ 10⁹ = 4,503,599 ÷ 2³².
        let fraction = (u64::from(now.subsec_nanos()) * 4_503_599) >> 32;
        self.now = (now.as_secs() as u32).wrapping_mul(ResponseLimit::TICKS_PER_SECOND).wrapping_add(fraction as u32);
        self.rate = table.response_limit().map(|limit| limit.rate).unwrap_or_default();
        self.horizon = self.rate.capacity + ResponseLimit::TICKS_PER_SECOND;
        if self.sampling == 1 && self.now.wrapping_sub(self.busy_at) > BUSY_PERIOD {
            self.sampling = SAMPLING;
        }
    }

    /// Applies the rate limit to one response and returns the resulting action: send, send shortened, or drop. Call it
    /// directly after [`Responder::answer_slot`], with its result and the same arguments.
    #[inline(always)]
    pub fn apply(
        &mut self,
        action: ResponseAction,
        responder: &mut Responder,
        index: usize,
        table: &PinnedTable<'_>,
        buffer: &mut [u8],
        counters: &mut UdpCounters,
    ) -> ResponseAction {
        if self.until_counted > 0 {
            self.until_counted -= 1;
            return action;
        }
        let Some(network) = self.count(action, responder.client_address(index), counters) else { return action };
        cold_path();
        self.limit_busy_network(network, action, responder, index, table, buffer, counters)
    }

    /// Charges a response to the token bucket of its client network, and chooses the next response to count. Returns the
    /// hash of the network if its bucket is empty.
    #[inline(never)]
    fn count(&mut self, action: ResponseAction, client: &IpAddr, counters: &mut UdpCounters) -> Option<u64> {
        // On average, `SAMPLING` - 1 responses are skipped.
        self.until_counted = if self.sampling == 1 { 0 } else { self.random.below(2 * SAMPLING - 1) };
        let ResponseAction::Send { outcome, .. } = action else { return None };
        if self.rate.interval == 0 || outcome.has_valid_cookie || outcome.view != ViewClass::External {
            return None;
        }

        let network = hash_network(client, self.seed);
        let now = self.now;
        let cost = self.rate.interval * self.sampling;
        let capacity = self.rate.capacity;
        let bucket = self.bucket(network, counters);
        let used = used(bucket.full_at.load(Relaxed), now, self.horizon);
        if used + cost <= capacity {
            // This can overwrite the count of another worker, which only delays the second step.
            bucket.full_at.store(now.wrapping_add(used + cost), Relaxed);
            return None;
        }

        cold_path();
        // The bucket stays empty until the network sends more slowly than the limit.
        if used < capacity {
            bucket.full_at.store(now.wrapping_add(capacity), Relaxed);
        }
        Some(network)
    }

    /// Decides whether to send, shorten or drop a response to a client network that is near or above the rate limit.
    #[inline(never)]
    #[expect(clippy::too_many_arguments, reason = "the arguments of `apply`")]
    fn limit_busy_network(
        &mut self,
        network: u64,
        action: ResponseAction,
        responder: &mut Responder,
        index: usize,
        table: &PinnedTable<'_>,
        buffer: &mut [u8],
        counters: &mut UdpCounters,
    ) -> ResponseAction {
        let ResponseAction::Send { length, outcome } = action else { return action };
        let Some(limit) = table.response_limit() else { return action };
        let now = self.now;
        let interval = self.rate.interval;
        match table.limit_exemption(responder.client_address(index)) {
            Some(LimitExemption::Client) => return action,
            Some(LimitExemption::Network) => {
                // The full bucket saves this check for the next responses.
                self.bucket(network, counters).full_at.store(now, Relaxed);
                return action;
            }
            None => {}
        }

        // Every response is counted from now on, until no network has been busy for `BUSY_PERIOD`.
        self.busy_at = now;
        self.sampling = 1;
        self.until_counted = 0;

        let class = Scope::Class(responder.response_class(index, outcome.rcode));
        let class_key = self.hasher.hash_one((network, class));
        let volume_key = self.hasher.hash_one((network, Scope::All));
        // Responses have at most 1,232 octets, so the product has less than 32 bits.
        let cost_of_octets = (interval * u32::from(length)) >> OCTETS_PER_TOKEN_LOG2;
        // The order matters: responses that exceed the limit of their class do not count for the others.
        if self.take(class_key, interval, counters) && self.take(volume_key, cost_of_octets.max(1), counters) {
            return action;
        }

        counters.set_limited_network(ClientNetwork::of(responder.client_address(index)).0);
        if limit.log_only {
            counters.count_limited(LimitAction::Sent);
            return ResponseAction::Send { length, outcome: AnswerOutcome { is_limited: true, ..outcome } };
        }
        self.has_slipped = !self.has_slipped;
        if !self.has_slipped {
            counters.count_limited(LimitAction::Dropped);
            return ResponseAction::Drop(DropReason::RateLimit);
        }
        counters.count_limited(LimitAction::Slipped);
        let (length, rcode) = responder.shorten(index, buffer, length);
        let truncated = rcode != RcodeClass::BadCookie;
        let outcome = AnswerOutcome { rcode, truncated, fails_open: false, is_limited: true, ..outcome };
        ResponseAction::Send { length, outcome }
    }

    /// Takes tokens from the bucket of `key`, or returns false if too few are left. `cost` is the time to refill them.
    fn take(&self, key: u64, cost: u32, counters: &mut UdpCounters) -> bool {
        let updated = self.bucket(key, counters).full_at.try_update(Relaxed, Relaxed, |full_at| {
            let used = used(full_at, self.now, self.horizon) + cost;
            (used <= self.rate.capacity).then(|| self.now.wrapping_add(used))
        });
        updated.is_ok()
    }

    /// Returns the token bucket of `key`. If the key has no bucket yet, it takes over the least used one in its cache line.
    #[inline(always)]
    fn bucket(&self, key: u64, counters: &mut UdpCounters) -> &Bucket {
        let line = &self.lines[key as usize % LINES];
        let tag = (key >> 32) as u32;
        match line.0.iter().find(|bucket| bucket.tag.load(Relaxed) == tag) {
            Some(bucket) => bucket,
            None => self.replace_fullest(line, tag, counters),
        }
    }

    /// Gives the fullest (least used) token bucket of `line` to the key with `tag`, and refills it. If two workers do this
    /// at the same time, one key loses its bucket until its next response.
    #[inline(never)]
    fn replace_fullest<'l>(&self, line: &'l BucketLine, tag: u32, counters: &mut UdpCounters) -> &'l Bucket {
        let with_use = line.0.iter().map(|bucket| (used(bucket.full_at.load(Relaxed), self.now, self.horizon), bucket));
        let (used, fullest) = with_use.min_by_key(|(used, _)| *used).expect("a line has buckets");
        if used > self.rate.capacity / 2 {
            counters.count_limit_eviction();
        }
        fullest.full_at.store(self.now, Relaxed);
        fullest.tag.store(tag, Relaxed);
        fullest
    }
}

/// Returns how much of a token bucket is used up, as the number of clock ticks from `now` until it is full at `full_at`. A
/// distance above `horizon` means that `full_at` is in the past, so the result is 0.
#[inline(always)]
fn used(full_at: u32, now: u32, horizon: u32) -> u32 {
    let until_full = full_at.wrapping_sub(now);
    // Larger values are times in the past. The clock overflows every 68 minutes. An old time can then look like one
    // in the near future, so that the bucket is less full for a moment.
    if until_full <= horizon { until_full } else { 0 }
}

/// Returns the hash of the address's network.
#[inline(always)]
fn hash_network(address: &IpAddr, seed: u64) -> u64 {
    let ClientNetwork(network) = ClientNetwork::of(address);
    // Folded multiplication, as in foldhash: all bits of the network affect all bits of the hash.
    let product = u128::from(network ^ seed) * u128::from(seed.rotate_left(32) ^ 0x9E37_79B9_7F4A_7C15);
    product as u64 ^ (product >> 64) as u64
}
