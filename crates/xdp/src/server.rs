//! Traits by which XDP reaches the rest of the DNS server.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use signpost_core::answer::AnswerOutcome;
use signpost_core::settings::Listener;
use signpost_core::table::TableReader;

use crate::{Batch, XdpMetrics};

/// DNS server whose queries XDP receives.
pub trait Server: Send + Sync {
    /// Returns a reader of the record table, from which the cache is filled.
    fn reader(&self) -> &TableReader;

    /// Creates the handler with which one worker answers the queries to a listener.
    fn handler(&self, listener: &Listener) -> io::Result<Box<dyn Handler>>;

    /// Creates a function that updates the metrics for answers that the XDP program sends from its cache in the kernel.
    fn answer_counter(&self) -> AnswerCounter;

    /// Adds the XDP metrics of one network interface to the server's metrics, for as long as `metrics` exists.
    fn export(&self, metrics: &Arc<XdpMetrics>);

    /// Pins the calling thread to a core. The thread is the worker with this number among `workers`.
    fn pin_worker(&self, number: usize, workers: usize);
}

/// Handler for the queries that one worker receives for one listener. It is called once for each batch.
pub trait Handler: Send {
    /// Writes each answer over its query, and queues it in the batch.
    fn handle(&mut self, batch: &mut Batch);

    /// Records the time from receiving a batch to sending its answers.
    fn record_duration(&mut self, answers: u64, time: Duration);
}

/// Function that adds answers to the metrics. Its arguments are the outcome, the index of the zone, and the answer count.
pub type AnswerCounter = Box<dyn Fn(AnswerOutcome, u8, u64) + Send>;
