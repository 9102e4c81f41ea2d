//! UDP workers for Linux. Each has its own socket and core, and receives and sends whole batches with one system call.

mod socket;
mod sys;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use signpost_core::dns::wire::batch::{DatagramBatch, TIMING_INTERVAL};

pub use self::socket::{Socket, bind, share};
pub use self::sys::{Batch, WaitMode};
use super::check_receive_error;
use crate::metrics::UdpCounters;
use crate::net::datagram::AnswerHandler;

/// Minimum number of datagrams in a batch after which the worker expects more datagrams soon.
const BUSY_BATCH: usize = 4;
/// Number of non-blocking receive calls after a large batch, before the thread sleeps. An empty call costs about a tenth of
/// a sleep and wake-up, so the calls together cost no more than the sleep that they may avoid.
const RECEIVE_ATTEMPTS: usize = 8;
/// Maximum number of batches that are still answered after the stop: 8,192 datagrams.
const MAX_BATCHES_AT_STOP: usize = 256;

/// Handle that stops a worker, also when dropped.
pub struct Stopper {
    socket: Arc<Socket>,
    stopping: Arc<AtomicBool>,
}

impl Stopper {
    /// Stops the worker and wakes it.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
        self.socket.wake_worker();
    }
}

impl Drop for Stopper {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Handler for received datagrams. It is a type parameter, so that a benchmark can measure the loop without
/// answering.
pub trait Handler {
    /// Reads the [`received`](DatagramBatch::received) datagrams and queues answers. They are sent when this returns.
    fn handle(&mut self, batch: &mut Batch);
    /// Returns the counters in which the UDP worker records its failures.
    fn counters(&mut self) -> &mut UdpCounters;
}

/// Thread that handles the datagrams of one socket.
pub struct UdpWorker<H = AnswerHandler> {
    socket: Arc<Socket>,
    stopping: Arc<AtomicBool>,
    handler: H,
    /// Number of batches that this worker has handled. It wraps around.
    batches: u32,
}

impl<H: Handler> UdpWorker<H> {
    pub fn new(socket: Socket, handler: H) -> (UdpWorker<H>, Stopper) {
        let socket = Arc::new(socket);
        let stopping = Arc::new(AtomicBool::new(false));
        let stopper = Stopper { socket: Arc::clone(&socket), stopping: Arc::clone(&stopping) };
        (UdpWorker { socket, stopping, handler, batches: 0 }, stopper)
    }

    /// Runs until the [`Stopper`] ends it, then answers the remaining queries. Returns an error only if later
    /// calls would fail too. The loop does not allocate or lock, and its only system calls are receive and
    /// send.
    pub fn run(mut self) -> io::Result<()> {
        let mut batch = Batch::for_socket(&self.socket);
        while !self.stopping.load(Ordering::Acquire) {
            match self.receive(&mut batch) {
                Ok(()) => self.handle(&mut batch),
                Err(error) => check_receive_error(error, self.handler.counters())?,
            }
        }

        for _ in 0..MAX_BATCHES_AT_STOP {
            match batch.receive(&self.socket, WaitMode::No) {
                Ok(()) => self.handle(&mut batch),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => check_receive_error(error, self.handler.counters())?,
            }
        }
        Ok(())
    }

    fn receive(&mut self, batch: &mut Batch) -> io::Result<()> {
        if batch.received() >= BUSY_BATCH {
            for _ in 0..RECEIVE_ATTEMPTS {
                match batch.receive(&self.socket, WaitMode::No) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    result => return result,
                }
            }
        }
        batch.receive(&self.socket, WaitMode::ForOne)
    }

    fn handle(&mut self, batch: &mut Batch) {
        let started = self.batches.is_multiple_of(TIMING_INTERVAL).then(Instant::now);
        self.batches = self.batches.wrapping_add(1);
        self.handler.handle(batch);
        let answers = batch.queued();
        batch.send(&self.socket, self.handler.counters());
        if let Some(started) = started {
            self.handler.counters().record_duration(answers as u64, started.elapsed());
        }
    }
}

impl Handler for AnswerHandler {
    #[inline]
    fn handle(&mut self, batch: &mut Batch) {
        self.answer(batch);
    }

    fn counters(&mut self) -> &mut UdpCounters {
        &mut self.counters
    }
}

/// Pins the calling thread, which is the worker with this number, to its own core. Does nothing if there are more
/// workers than cores, because the scheduler then distributes them better than a fixed assignment.
pub(in crate::net) fn pin_worker(number: usize, workers: usize) {
    let cores = allowed_cores();
    if workers <= cores.len() {
        pin_to_core(cores[number]);
    }
}

/// Returns the CPU cores that this process may run on.
pub fn allowed_cores() -> Vec<usize> {
    let Ok(set) = sched_getaffinity(None) else { return Vec::new() };
    (0..CpuSet::MAX_CPU).filter(|core| set.is_set(*core)).collect()
}

/// Pins the calling thread to one core, so that its table, buffers and counters stay in that core's caches.
/// Errors are ignored, because only speed depends on this.
pub fn pin_to_core(core: usize) {
    if core < CpuSet::MAX_CPU {
        let mut set = CpuSet::new();
        set.set(core);
        let _ = sched_setaffinity(None, &set);
    }
}

#[cfg(test)]
mod tests;
