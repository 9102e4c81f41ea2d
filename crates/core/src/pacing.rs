//! Points at which long-running work can yield its processor core to the threads that answer queries.
//!
//! This crate has no clock and no threads, so the program supplies the function that yields. Pacing never changes
//! results.

use std::cmp;
use std::sync::OnceLock;

/// Number of comparisons or lookups between two checks whether to yield the core. They take a few microseconds.
const STEPS_PER_CHECK: u32 = 128;

static PACER: OnceLock<fn()> = OnceLock::new();

/// Sets the function that [`yield_if_due`] calls. Only the first call has an effect.
pub fn set_pacer(pacer: fn()) {
    PACER.get_or_init(|| pacer);
}

/// Offers the processor core to the threads that answer queries. Call it every few microseconds in long background work.
pub fn yield_if_due() {
    if let Some(pacer) = PACER.get() {
        pacer();
    }
}

/// Returns an iterator over the same items that regularly yields the core to other threads.
pub fn paced<I: IntoIterator>(items: I) -> impl Iterator<Item = I::Item> {
    let mut steps = StepCounter::default();
    items.into_iter().inspect(move |_| steps.take())
}

/// Sorts like `sort_unstable_by`, and regularly yields the core to other threads.
pub fn sort_paced<T>(items: &mut [T], mut order: impl FnMut(&T, &T) -> cmp::Ordering) {
    let mut steps = StepCounter::default();
    items.sort_unstable_by(|left, right| {
        steps.take();
        order(left, right)
    });
}

/// Removes duplicates like `dedup`, and regularly yields the core to other threads.
pub fn dedup_paced<T: PartialEq>(items: &mut Vec<T>) {
    let mut steps = StepCounter::default();
    items.dedup_by(|item, previous| {
        steps.take();
        item == previous
    });
}

/// Returns the items sorted and without duplicates, and regularly yields the core to other threads.
pub fn sorted_unique_paced<T: Ord>(mut items: Vec<T>) -> Vec<T> {
    // Keys from a list of an API server are already in this order.
    if !paced(&items).is_sorted_by(|item, next| item < next) {
        sort_paced(&mut items, Ord::cmp);
        dedup_paced(&mut items);
    }
    items
}

/// Counter that calls `yield_if_due` only every `STEPS_PER_CHECK` steps, because reading the clock costs more than a step.
#[derive(Default)]
struct StepCounter(u32);

impl StepCounter {
    fn take(&mut self) {
        self.0 = self.0.wrapping_add(1);
        if self.0.is_multiple_of(STEPS_PER_CHECK) {
            yield_if_due();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pacing_does_not_change_results() {
        // Long enough to read the clock several times.
        let items: Vec<u32> = (0..5 * STEPS_PER_CHECK).map(|n| n.wrapping_mul(0x9e37_79b1)).collect();
        assert_eq!(paced(&items).copied().collect::<Vec<_>>(), items);
        let mut sorted = items.clone();
        let mut paced_sorted = items;
        sorted.sort();
        sort_paced(&mut paced_sorted, Ord::cmp);
        assert_eq!(paced_sorted, sorted);
        let mut thirds: Vec<u32> = (0..5 * STEPS_PER_CHECK).map(|n| n / 3).collect();
        dedup_paced(&mut thirds);
        assert_eq!(thirds, (0..(5 * STEPS_PER_CHECK).div_ceil(3)).collect::<Vec<_>>());
    }
}
