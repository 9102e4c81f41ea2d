//! History of failovers, overloads and recoveries, which outlives the process.
//!
//! The driver adds events to a list in memory. [`HistoryWriter`] merges this list with its copies in the state directory
//! and in the instance's own cluster, and creates Kubernetes Events.

mod entries;
mod kube_events;
mod storage;
mod writer;

use std::sync::{Mutex, MutexGuard, PoisonError};

use jiff::Timestamp;
use signpost_core::history::TrafficEvent;
use signpost_core::metrics::Scrape;
use tokio::sync::Notify;

use self::entries::{HistoryEntries, HistoryEntry};
pub use self::writer::HistoryWriter;
use crate::health::random_number;

/// Files in the state directory: that of the server, and that of `signpost publish`, which can run beside it.
pub const HISTORY_FILES: [&str; 2] = ["history.jsonl", "history-publish.jsonl"];

/// Events of this process, of its predecessors and of the other instances of its cluster. No method waits for I/O.
pub struct History {
    /// Random number that identifies this process in the entries.
    process: u32,
    state: Mutex<HistoryState>,
    recorded: Notify,
}

#[derive(Default)]
struct HistoryState {
    entries: HistoryEntries,
    /// Number of events that this process has recorded.
    count: u64,
    /// Reason why the last attempt to read or write a copy has failed.
    problem: Option<String>,
    /// Number of Kubernetes Events that exceeded the rate limit or were refused.
    omitted_kube_events: u64,
}

impl Default for History {
    fn default() -> History {
        History { process: random_number() as u32, state: Mutex::default(), recorded: Notify::new() }
    }
}

impl History {
    /// Adds an event, unless another instance has reported it already.
    pub fn record(&self, event: TrafficEvent) {
        let mut state = self.lock();
        state.count += 1;
        let entry = HistoryEntry { process: self.process, number: state.count, event };
        state.entries.add([entry]);
        self.recorded.notify_one();
    }

    /// Returns the events from the time `start` on, oldest first.
    pub fn since(&self, start: Timestamp) -> Vec<TrafficEvent> {
        self.lock().entries.since(start).iter().map(|entry| entry.event.clone()).collect()
    }

    /// Returns the reason why events of other processes may be missing, or why new ones may get lost.
    pub fn problem(&self) -> Option<String> {
        self.lock().problem.clone()
    }

    pub fn write_metrics(&self, scrape: &mut Scrape) {
        let state = self.lock();
        let help = "1 while the stored history of failovers cannot be read or written.";
        scrape.gauge("signpost_history_storage_failing", help, &[], u64::from(state.problem.is_some()));
        let help = "Kubernetes Events that exceeded the rate limit or could not be written.";
        scrape.counter("signpost_kubernetes_events_omitted_total", help, &[], state.omitted_kube_events);
    }

    /// Merges a stored copy into the history. Returns the copy's new text, or `None` if it lacks nothing.
    fn merge(&self, stored: &str) -> Option<String> {
        let stored = HistoryEntries::parse(stored);
        let mut merged = stored.clone();
        let mut state = self.lock();
        // The stored entries come first, so that all instances keep the same one of two duplicates.
        merged.add(std::mem::take(&mut state.entries).into_vec());
        state.entries = merged.clone();
        drop(state);
        (merged != stored).then(|| merged.to_text())
    }

    fn lock(&self) -> MutexGuard<'_, HistoryState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
