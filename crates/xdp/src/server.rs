//! Traits by which XDP reaches the rest of the DNS server.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use signpost_core::settings::Listener;

use crate::{FrameBatch, XdpMetrics};

/// DNS server whose queries XDP receives.
pub trait XdpHost: Send + Sync {
    /// Creates the handler with which one worker answers the queries to a listener.
    fn handler(&self, listener: &Listener) -> io::Result<Box<dyn FrameHandler>>;

    /// Adds the XDP metrics of one network interface to the server's metrics, for as long as `metrics` exists.
    fn export(&self, metrics: &Arc<XdpMetrics>);

    /// Pins the calling thread to a core. The thread is the worker with this number among `workers`.
    fn pin_worker(&self, number: usize, workers: usize);
}

/// Handler for the queries that one worker receives for one listener. It is called once for each batch.
pub trait FrameHandler: Send {
    /// Writes each answer over its query, and queues it in the batch.
    fn handle(&mut self, batch: &mut FrameBatch);

    /// Records the time from receiving a batch to sending its answers.
    fn record_duration(&mut self, answers: u64, time: Duration);
}
