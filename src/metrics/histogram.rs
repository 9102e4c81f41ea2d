//! Histogram of durations with buckets that double in width.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use signpost_core::metrics::Distribution;

/// Number of buckets. The first one counts durations up to 1 µs, and each further one counts up to twice as
/// long. The last one counts all durations above 2^19 µs (0.5 s).
const BUCKET_COUNT: usize = 21;

/// Histogram that several threads may write and read at the same time.
#[derive(Default)]
pub struct Histogram {
    buckets: [AtomicU64; BUCKET_COUNT],
    nanoseconds: AtomicU64,
}

/// Returns the index of the bucket that counts `duration`.
fn bucket_index(duration: Duration) -> usize {
    let nanoseconds = duration.as_nanos().min(u128::from(u64::MAX)) as u64;
    let microseconds = nanoseconds.div_ceil(1_000).max(1);
    // 1 → 0, 2 → 1, 3 and 4 → 2, 5 to 8 → 3.
    let index = (microseconds - 1).checked_ilog2().map_or(0, |log| log + 1);
    (index as usize).min(BUCKET_COUNT - 1)
}

impl Histogram {
    /// Adds `count` durations of the same length.
    pub fn add(&self, count: u64, duration: Duration) {
        self.buckets[bucket_index(duration)].fetch_add(count, Relaxed);
        let nanoseconds = (duration.as_nanos().min(u128::from(u64::MAX)) as u64).saturating_mul(count);
        self.nanoseconds.fetch_add(nanoseconds, Relaxed);
    }

    /// Adds all durations of another histogram.
    pub fn merge(&self, other: &Histogram) {
        for (sum, more) in self.buckets.iter().zip(&other.buckets) {
            sum.fetch_add(more.load(Relaxed), Relaxed);
        }
        self.nanoseconds.fetch_add(other.nanoseconds.load(Relaxed), Relaxed);
    }

    /// Returns a copy with cumulative buckets.
    pub(super) fn distribution(&self) -> Distribution {
        let mut buckets = Vec::with_capacity(BUCKET_COUNT);
        let mut count = 0;
        for (n, in_bucket) in self.buckets.iter().enumerate() {
            count += in_bucket.load(Relaxed);
            buckets.push((Duration::from_micros(1 << n), count));
        }
        // The last bucket has no bound.
        buckets.pop();
        Distribution { buckets, count, sum: Duration::from_nanos(self.nanoseconds.load(Relaxed)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_bounds_are_powers_of_two_in_microseconds() {
        let index = |nanoseconds| bucket_index(Duration::from_nanos(nanoseconds));
        assert_eq!([0, 1, 1_000, 1_001, 2_000, 2_001, 4_000, 4_001].map(index), [0, 0, 0, 1, 1, 2, 2, 3]);
        assert_eq!(index((1 << 19) * 1_000), BUCKET_COUNT - 2);
        assert_eq!(index((1 << 19) * 1_000 + 1), BUCKET_COUNT - 1);
        assert_eq!(bucket_index(Duration::MAX), BUCKET_COUNT - 1);
    }
}
