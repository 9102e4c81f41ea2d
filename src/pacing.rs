//! Cooperative pacing: long-running work yields its core to the threads that answer queries.
//!
//! The kernel runs a busy thread until its time slice ends, which takes milliseconds. A worker that a query
//! wakes on the same core waits for that long. Long-running work therefore calls
//! [`signpost_core::pacing::yield_if_due`] regularly, which yields the core after each [`QUANTUM`].
//!
//! A lower thread priority would have the same effect, but a flood of queries would then stop updates
//! completely. Here, work that waited long for the core runs for the same time before it yields again. It
//! therefore gets up to half of the core.
//!
//! Time used by other paced threads does not count as waiting. Otherwise, two paced threads on one core would
//! lengthen each other's turns without end.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

use crate::system;

/// Maximum time that a thread works between two yields of the core, and so the maximum delay of a query.
const QUANTUM: Duration = Duration::from_micros(50);
/// Minimum duration of a yield from which a background thread concludes that queries keep its core busy.
const CONTENDED_WAIT: Duration = Duration::from_micros(250);
/// Time without a call of `yield_if_due` after which a thread counts as idle. It gets a new time slice instead of yielding.
const NEW_PERIOD_AFTER: Duration = Duration::from_micros(500);

/// Times that decide when a background thread next yields its core to the threads that answer queries.
#[derive(Debug, Clone, Copy)]
struct WorkPeriod {
    /// Time of the thread's last call of `yield_if_due`.
    last: Instant,
    /// Time of the next yield.
    next: Instant,
}

thread_local! {
    static WORK_PERIOD: Cell<Option<WorkPeriod>> = const { Cell::new(None) };
    /// CPU time of this thread that [`PACED_TIME`] already includes.
    static COUNTED_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// CPU time in nanoseconds of all paced threads (those that call `yield_if_due`), indexed by core number modulo 64.
static PACED_TIME: [AtomicU64; 64] = [const { AtomicU64::new(0) }; 64];

/// Enables pacing: long-running work of this process then regularly yields its core to threads that answer queries.
pub fn enable() {
    // The method is made for the scheduler of Linux. On macOS, a yield also lowers the priority of the thread.
    if system::IS_LINUX {
        signpost_core::pacing::set_pacer(yield_if_due);
    }
}

/// Yields the core if this thread has worked for a [`QUANTUM`]. It reads the clock once.
fn yield_if_due() {
    let now = Instant::now();
    let period = continue_period(WORK_PERIOD.get(), now);
    if now < period.next {
        WORK_PERIOD.set(Some(period));
        return;
    }

    let paced_time = &PACED_TIME[system::current_core() % PACED_TIME.len()];
    let cpu_time = thread_cpu_time();
    let uncounted = cpu_time.saturating_sub(COUNTED_TIME.replace(cpu_time)).as_nanos() as u64;
    let paced_before = paced_time.fetch_add(uncounted, Ordering::Relaxed).wrapping_add(uncounted);

    thread::yield_now();

    // Only other paced threads can have increased the core's counter during the yield.
    let resumed = Instant::now();
    let others = Duration::from_nanos(paced_time.load(Ordering::Relaxed).wrapping_sub(paced_before));
    WORK_PERIOD.set(Some(WorkPeriod { last: resumed, next: resumed + next_turn(resumed - now, others) }));
}

/// Returns the CPU time of this thread.
fn thread_cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Returns when the thread must next yield. Keeps the deadline of `before`, or sets a new one if the thread was idle.
fn continue_period(before: Option<WorkPeriod>, now: Instant) -> WorkPeriod {
    match before {
        Some(WorkPeriod { last, next }) if now - last < NEW_PERIOD_AFTER => WorkPeriod { last: now, next },
        Some(_) | None => WorkPeriod { last: now, next: now + QUANTUM },
    }
}

/// Returns how long the thread may work until it yields again. `away` is the duration of its last yield, and `others` is
/// the part of that time that other yielding background threads used.
fn next_turn(away: Duration, others: Duration) -> Duration {
    let given = away.saturating_sub(others);
    if given < CONTENDED_WAIT { QUANTUM } else { given }
}

/// Waits until `time`, or forever if `time` is `None`.
pub async fn wait_until(time: Option<Instant>) {
    match time {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paced_work_gets_at_most_half_of_a_contended_core() {
        for (away, others, turn) in [
            (0, 0, 50),
            (1, 0, 50),
            (249, 0, 50),
            (250, 0, 250),
            (4_000, 0, 4_000),
            (4_000, 1_000, 3_000),
            (4_000, 3_750, 250),
            (4_000, 3_751, 50),
            // `others` can exceed `away`, because it includes time of cores with the same number modulo 64.
            (4_000, 9_000, 50),
        ] {
            let [away, others, turn] = [away, others, turn].map(Duration::from_micros);
            assert_eq!(next_turn(away, others), turn, "{away:?}, {others:?}");
        }
    }

    #[test]
    fn a_short_task_is_not_interrupted() {
        let start = Instant::now();
        let at = |micros| start + Duration::from_micros(micros);
        let mut period = None;
        for (now, next) in
            [(0, 50), (10, 50), (49, 50), (549, 599), (560, 599), (1_000, 599), (1_499, 599), (2_000, 2_050)]
        {
            let continued = continue_period(period, at(now));
            assert_eq!((continued.last, continued.next), (at(now), at(next)), "{now}");
            period = Some(continued);
        }
    }
}
