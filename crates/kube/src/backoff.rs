//! Retry delays of one cluster: exponential backoff with full jitter, never shorter than the server's `Retry-After`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Limits of the delays before a failed API request is retried. [`Timing`](crate::Timing) holds the actual values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackoffConfig {
    /// Maximum delay after the first failure.
    pub initial: Duration,
    /// Maximum delay after repeated failures.
    pub max: Duration,
    /// Maximum delay that the server can request with `Retry-After`. Longer delays are reduced to it.
    pub max_retry_after: Duration,
}

/// State of the exponential backoff for one cluster. All watches of the cluster share it.
///
/// An outage makes all watches fail at once. Failures within one time window therefore count as one failure, so that a
/// short outage does not lead to the longest delay.
///
/// The delay is reset only when all watches work again. Otherwise, the working watches would keep resetting it, and a watch
/// that always fails would be retried at the shortest delay.
#[derive(Debug)]
pub struct Backoff {
    config: BackoffConfig,
    /// Number of failures since all watches last worked. Failures within one `max_delay` count as a single failure.
    failed_windows: u32,
    window_end: Option<Instant>,
    /// Numbers of the scopes (watches of one kind, in one namespace or the whole cluster) whose latest request failed.
    failing: BTreeSet<usize>,
    /// End of the server's `Retry-After`. No request is sent to the cluster before it.
    not_before: Option<Instant>,
}

impl Backoff {
    pub fn new(config: BackoffConfig) -> Backoff {
        Backoff { config, failed_windows: 0, window_end: None, failing: BTreeSet::new(), not_before: None }
    }

    /// Records a failed request of the watch with the number `scope`, and returns the delay before its next attempt.
    /// `random` is a random number from the whole range of `u64`.
    pub fn record_failure(
        &mut self,
        scope: usize,
        now: Instant,
        retry_after: Option<Duration>,
        random: u64,
    ) -> Duration {
        self.failing.insert(scope);
        if self.window_end.is_none_or(|end| now >= end) {
            self.failed_windows = self.failed_windows.saturating_add(1);
            self.window_end = now.checked_add(self.max_delay());
        }
        if let Some(requested) = retry_after {
            let until = now + requested.min(self.config.max_retry_after);
            self.not_before = Some(self.not_before.map_or(until, |earlier| earlier.max(until)));
        }
        let fraction = random as f64 / u64::MAX as f64;
        self.max_delay().mul_f64(fraction).max(self.throttled_for(now))
    }

    /// Records that the watch with the number `scope` works, because it received an event or a bookmark. Do not call this
    /// after a successful list: if the server ends each watch at once, the lists would then repeat without any delay.
    pub fn record_contact(&mut self, scope: usize) {
        if self.failing.remove(&scope) && self.failing.is_empty() {
            self.failed_windows = 0;
            self.window_end = None;
            self.not_before = None;
        }
    }

    /// Returns how long all requests to this cluster must still wait because of `Retry-After`.
    pub fn throttled_for(&self, now: Instant) -> Duration {
        self.not_before.map_or(Duration::ZERO, |until| until.saturating_duration_since(now))
    }

    /// Returns the upper limit of the next retry delay: `initial × 2^(failed_windows − 1)`, but at most `max`.
    fn max_delay(&self) -> Duration {
        let doublings = self.failed_windows.saturating_sub(1).min(31);
        self.config.initial.saturating_mul(1 << doublings).min(self.config.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: BackoffConfig = BackoffConfig {
        initial: Duration::from_millis(500),
        max: Duration::from_secs(15),
        max_retry_after: Duration::from_secs(30),
    };

    #[test]
    fn delays_double_up_to_the_maximum() {
        let mut backoff = Backoff::new(CONFIG);
        let mut now = Instant::now();
        let mut delays = Vec::new();
        for _ in 0..8 {
            let delay = backoff.record_failure(0, now, None, u64::MAX);
            delays.push(delay.as_millis());
            now += delay;
        }
        assert_eq!(delays, [500, 1000, 2000, 4000, 8000, 15_000, 15_000, 15_000]);
        assert_eq!(
            backoff.record_failure(0, now, None, 0),
            Duration::ZERO,
            "the shortest delay with full jitter is zero"
        );
    }

    #[test]
    fn simultaneous_failures_count_once() {
        let mut backoff = Backoff::new(CONFIG);
        let now = Instant::now();
        for scope in 0..32 {
            assert_eq!(backoff.record_failure(scope, now, None, u64::MAX), CONFIG.initial);
        }
    }

    #[test]
    fn the_count_is_reset_when_no_scope_fails() {
        let mut backoff = Backoff::new(CONFIG);
        let mut now = Instant::now();
        for _ in 0..3 {
            now += backoff.record_failure(0, now, None, u64::MAX);
        }
        now += backoff.record_failure(1, now, None, u64::MAX);
        backoff.record_contact(1);
        assert_eq!(backoff.record_failure(0, now, None, u64::MAX), Duration::from_secs(8), "scope 0 still fails");
        backoff.record_contact(0);
        assert_eq!(backoff.record_failure(0, now, None, u64::MAX), CONFIG.initial);
    }

    #[test]
    fn retry_after_extends_the_delay_up_to_a_limit() {
        let mut backoff = Backoff::new(CONFIG);
        let now = Instant::now();
        assert_eq!(backoff.record_failure(0, now, Some(Duration::from_secs(7)), 0), Duration::from_secs(7));
        assert_eq!(
            backoff.throttled_for(now + Duration::from_secs(2)),
            Duration::from_secs(5),
            "it applies to all scopes"
        );
        assert_eq!(backoff.record_failure(1, now, Some(Duration::from_secs(86_400)), 0), CONFIG.max_retry_after);
        assert_eq!(backoff.record_failure(0, now, Some(Duration::from_secs(1)), 0), CONFIG.max_retry_after);
    }
}
