//! Thread that answers the frames of one AF_XDP socket.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use signpost_core::dns::wire::batch::{Admitted, BATCH, Datagram, DatagramBatch, SLOT_SIZE, TIMING_INTERVAL};
use signpost_core::settings::Listener;

use super::frame::{self, FrameError};
use super::socket::{Frame, XdpSocket};
use crate::metrics::{XdpCounter, XdpMetrics};
use crate::{FrameHandler, XdpHost};

/// Maximum time that a worker sleeps. It bounds the shutdown delay, because a sleeping worker cannot check its stop flag.
const MAX_SLEEP: Duration = Duration::from_millis(100);
/// Maximum time that a worker sleeps while the kernel still has frames to send.
const MAX_SLEEP_WHILE_SENDING: Duration = Duration::from_millis(1);
/// Maximum time for which a worker keeps sending its remaining answers after it was told to stop.
const MAX_STOP_TIME: Duration = Duration::from_millis(500);

/// Worker of one receive queue.
pub(super) struct Worker {
    socket: XdpSocket,
    /// Listeners of the interface.
    listeners: Vec<ListenerQueue>,
    frames: Vec<Frame>,
    metrics: Arc<XdpMetrics>,
    /// Number of batches of queries that this worker has handled. It wraps around.
    batches: u32,
}

/// Listener with its queries of the current batch.
struct ListenerQueue {
    address: SocketAddr,
    handler: Box<dyn FrameHandler>,
    batch: FrameBatch,
}

/// Queries to one listener that were received together. They are copies, because the handler needs [`SLOT_SIZE`]
/// octets for each, which is more than a frame has.
pub struct FrameBatch {
    slots: Box<[FrameSlot]>,
    /// Received frame (packet buffer) from which each query in `slots` was copied, at the same index.
    frames: Vec<Frame>,
}

/// Buffer of one query. Its size is no power of two, so that the slots use different sets of the CPU's cache.
#[derive(Clone)]
#[repr(C, align(64))]
struct FrameSlot {
    buffer: [u8; SLOT_SIZE],
    /// Sender of the query; `None` if the query was discarded.
    source: Option<SocketAddr>,
    length: usize,
    reply_length: Option<usize>,
}

impl Worker {
    /// Creates the worker of one receive queue.
    pub fn new(
        socket: XdpSocket,
        listeners: &[Listener],
        server: &dyn XdpHost,
        metrics: Arc<XdpMetrics>,
    ) -> io::Result<Worker> {
        let mut queues = Vec::new();
        for listener in listeners {
            let handler = server.handler(listener)?;
            queues.push(ListenerQueue { address: listener.address, handler, batch: FrameBatch::new() });
        }
        Ok(Worker { socket, listeners: queues, frames: Vec::with_capacity(BATCH), metrics, batches: 0 })
    }

    /// Runs until `stopping` is set, then answers the remaining frames. Returns an error if the socket is unusable.
    pub fn run(mut self, stopping: &AtomicBool) -> io::Result<()> {
        let mut deadline = None;
        loop {
            if deadline.is_none() && stopping.load(Ordering::Acquire) {
                deadline = Some(Instant::now() + MAX_STOP_TIME);
            }
            while self.frames.len() < BATCH
                && let Some(frame) = self.socket.receive()
            {
                self.frames.push(frame);
            }
            if !self.frames.is_empty() {
                self.handle_batch()?;
                continue;
            }
            let is_sending = self.socket.flush()?;
            if deadline.is_some_and(|deadline| !is_sending || Instant::now() > deadline) {
                return Ok(());
            }
            self.socket.wait(if is_sending { MAX_SLEEP_WHILE_SENDING } else { MAX_SLEEP });
        }
    }

    fn handle_batch(&mut self) -> io::Result<()> {
        let started = self.batches.is_multiple_of(TIMING_INTERVAL).then(Instant::now);
        self.batches = self.batches.wrapping_add(1);
        self.metrics.add(XdpCounter::Packets, self.frames.len() as u64);
        self.distribute_frames();

        let mut answers = 0;
        for ListenerQueue { handler, batch, .. } in &mut self.listeners {
            if batch.frames.is_empty() {
                continue;
            }
            handler.handle(batch);
            for (mut frame, slot) in batch.frames.drain(..).zip(&batch.slots) {
                match slot.reply_length {
                    Some(length) => {
                        frame.length = frame::write_reply(self.socket.octets(&frame), &slot.buffer[..length]);
                        self.socket.transmit(frame);
                        answers += 1;
                    }
                    None => self.socket.discard(frame),
                }
            }
        }

        self.socket.flush()?;
        if let Some(started) = started {
            self.listeners[0].handler.record_duration(answers, started.elapsed());
        }
        Ok(())
    }

    /// Copies the query of each received frame into the batch of its listener.
    fn distribute_frames(&mut self) {
        for frame in &self.frames {
            self.socket.prefetch(frame);
        }
        for frame in self.frames.drain(..) {
            let found = match frame::parse(&self.socket.octets(&frame)[..frame.length]) {
                Ok(packet) => match find_listener(&self.listeners, packet.destination) {
                    Some(number) => Ok((number, packet)),
                    None => Err(XdpCounter::RxInvalid),
                },
                Err(FrameError::Checksum) => Err(XdpCounter::Checksum),
                Err(FrameError::Short) => Err(XdpCounter::RxInvalid),
            };
            match found {
                Ok((number, packet)) => {
                    let batch = &mut self.listeners[number].batch;
                    let slot = &mut batch.slots[batch.frames.len()];
                    slot.buffer[..packet.message.len()].copy_from_slice(packet.message);
                    slot.source = Some(packet.source);
                    slot.length = packet.message.len();
                    slot.reply_length = None;
                    batch.frames.push(frame);
                }
                Err(counter) => {
                    self.metrics.add(counter, 1);
                    self.socket.discard(frame);
                }
            }
        }
    }
}

/// Returns the index of the listener at `destination`. It ignores the scope of a listener's address, because frames have none.
#[inline]
fn find_listener(listeners: &[ListenerQueue], destination: SocketAddr) -> Option<usize> {
    listeners
        .iter()
        .position(|listener| listener.address.ip() == destination.ip() && listener.address.port() == destination.port())
}

impl FrameBatch {
    fn new() -> FrameBatch {
        let slot = FrameSlot { buffer: [0; SLOT_SIZE], source: None, length: 0, reply_length: None };
        FrameBatch { slots: vec![slot; BATCH].into(), frames: Vec::with_capacity(BATCH) }
    }
}

impl DatagramBatch for FrameBatch {
    #[inline]
    fn received(&self) -> usize {
        self.frames.len()
    }

    #[inline]
    fn buffer(&mut self, index: usize) -> &mut [u8; SLOT_SIZE] {
        &mut self.slots[index].buffer
    }

    #[inline]
    fn datagram(&mut self, index: usize) -> Option<Datagram<'_>> {
        let FrameSlot { buffer, source, length, .. } = &mut self.slots[index];
        Some(Datagram { source: (*source)?, is_group_destination: false, truncated: false, length: *length, buffer })
    }

    #[inline]
    fn admit_ipv4(&self, index: usize) -> Option<Admitted<'_, Ipv4Addr>> {
        let slot = &self.slots[index];
        let Some(SocketAddr::V4(source)) = slot.source else { return None };
        // The program checks the source, too, but a PROXY header can replace it.
        let is_unicast = (1..224).contains(&source.ip().octets()[0]) && source.port() != 0;
        is_unicast.then_some((*source.ip(), &slot.buffer, slot.length))
    }

    /// Sets the client address and length of the query at `index`. The reply still goes to the sender, such as a proxy.
    #[inline]
    fn replace(&mut self, index: usize, source: SocketAddr, length: usize) {
        let slot = &mut self.slots[index];
        slot.source = Some(source);
        slot.length = length;
    }

    #[inline]
    fn discard(&mut self, index: usize) {
        self.slots[index].source = None;
    }

    #[inline]
    fn reply(&mut self, index: usize, length: usize) {
        self.slots[index].reply_length = Some(length);
    }
}
