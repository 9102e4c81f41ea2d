//! UDP worker for systems other than Linux. It receives and answers one datagram at a time.
//!
//! Each address has one socket and one worker, because macOS does not distribute datagrams among the sockets that share a
//! port with SO_REUSEPORT.

mod sys;

use std::io::{self, IoSlice};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use libc::c_int;
use signpost_core::dns::wire::batch::{Admitted, Datagram, DatagramBatch, SLOT_SIZE};
pub use socket2::Socket;
use socket2::{Domain, MsgHdr, Protocol, SockAddr, Type};

use self::sys::Received;
use super::check_receive_error;
use crate::net::datagram::AnswerHandler;

/// Longest time until an idle worker notices a stop request.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of datagrams that are still answered after the stop.
const MAX_DATAGRAMS_AT_STOP: usize = 8192;
/// Size in octets below which a receive buffer is not requested. The system's default is larger.
const MIN_RECEIVE_BUFFER: usize = 64 * 1024;

/// Thread that answers the datagrams of one socket.
pub struct UdpWorker {
    socket: Socket,
    stopping: Arc<AtomicBool>,
    handler: AnswerHandler,
}

/// Handle that stops a worker, also when dropped.
pub struct Stopper(Arc<AtomicBool>);

/// Batch of exactly one datagram.
struct SingleDatagram<'a> {
    buffer: &'a mut [u8; SLOT_SIZE],
    received: Received,
    reply_length: Option<usize>,
}

/// Binds one socket, whatever the number of workers. Returns its address, which has the chosen port if that was 0.
pub fn bind(address: SocketAddr, _workers: u16, receive_buffer: u32) -> io::Result<(SocketAddr, Vec<Socket>)> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    // Only wildcard sockets need to name the source of each answer. On macOS, naming it would also turn any other socket
    // into a wildcard socket.
    if address.ip().is_unspecified() {
        sys::request_destinations(&socket, address.ip())?;
    }
    socket.set_read_timeout(Some(STOP_CHECK_INTERVAL))?;

    // Linux reduces a size above its limit, but macOS can refuse one above `kern.ipc.maxsockbuf`.
    let mut size = receive_buffer as usize;
    while size >= MIN_RECEIVE_BUFFER && socket.set_recv_buffer_size(size).is_err() {
        size /= 2;
    }

    socket.bind(&address.into())?;
    let bound = socket.local_addr()?.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?;
    Ok((bound, vec![socket]))
}

/// Fails, because only Linux has sockets of systemd.
pub fn share(_socket: &Socket, _address: SocketAddr, _workers: u16, _receive_buffer: u32) -> io::Result<Vec<Socket>> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Does nothing, because macOS cannot pin a thread to a core.
pub(in crate::net) fn pin_worker(_number: usize, _workers: usize) {}

impl UdpWorker {
    pub fn new(socket: Socket, handler: AnswerHandler) -> (UdpWorker, Stopper) {
        let stopping = Arc::new(AtomicBool::new(false));
        let stopper = Stopper(Arc::clone(&stopping));
        (UdpWorker { socket, stopping, handler }, stopper)
    }

    /// Runs until the [`Stopper`] ends it, then answers the remaining queries. Returns an error only if later calls would
    /// fail too.
    pub fn run(mut self) -> io::Result<()> {
        let mut buffer = [0; SLOT_SIZE];
        while !self.stopping.load(Ordering::Acquire) {
            if let Err(error) = self.answer_next(&mut buffer, 0) {
                check_receive_error(error, &mut self.handler.counters)?;
            }
        }

        for _ in 0..MAX_DATAGRAMS_AT_STOP {
            match self.answer_next(&mut buffer, libc::MSG_DONTWAIT) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => check_receive_error(error, &mut self.handler.counters)?,
            }
        }
        Ok(())
    }

    /// Receives a datagram with the `flags` of recvmsg(2), and answers it. Errors of sending are counted, not returned.
    fn answer_next(&mut self, buffer: &mut [u8; SLOT_SIZE], flags: c_int) -> io::Result<()> {
        let received = sys::receive(&self.socket, buffer, flags)?;
        let started = Instant::now();
        let mut datagram = SingleDatagram { buffer, received, reply_length: None };
        self.handler.answer(&mut datagram);

        let Some(length) = datagram.reply_length else { return Ok(()) };
        if send_answer(&self.socket, &datagram.buffer[..length], &datagram.received).is_err() {
            self.handler.counters.count_send_error();
        }
        self.handler.counters.record_duration(1, started.elapsed());
        Ok(())
    }
}

/// Sends `answer` to the source of `query`, from the address that the query was sent to. Does not wait.
fn send_answer(socket: &Socket, answer: &[u8], query: &Received) -> io::Result<usize> {
    let client = SockAddr::from(query.source.ok_or(io::ErrorKind::AddrNotAvailable)?);
    let buffers = [IoSlice::new(answer)];
    let mut message = MsgHdr::new().with_addr(&client).with_buffers(&buffers);
    if let Some(destination) = &query.destination {
        message = message.with_control(destination.as_reply_source());
    }
    socket.sendmsg(&message, libc::MSG_DONTWAIT)
}

impl Stopper {
    /// Makes the worker stop within [`STOP_CHECK_INTERVAL`].
    pub fn stop(&self) {
        self.0.store(true, Ordering::Release);
    }
}

impl Drop for Stopper {
    fn drop(&mut self) {
        self.stop();
    }
}

impl DatagramBatch for SingleDatagram<'_> {
    fn received(&self) -> usize {
        1
    }

    fn buffer(&mut self, _index: usize) -> &mut [u8; SLOT_SIZE] {
        self.buffer
    }

    fn datagram(&mut self, _index: usize) -> Option<Datagram<'_>> {
        Some(Datagram {
            source: self.received.source?,
            is_group_destination: self.received.destination.as_ref().is_some_and(|destination| destination.is_group),
            truncated: self.received.is_truncated,
            length: self.received.length,
            buffer: self.buffer,
        })
    }

    /// Leaves all decisions to [`admit_any`](Self::admit_any), which costs little beside two system calls.
    fn admit_ipv4(&self, _index: usize) -> Option<Admitted<'_, Ipv4Addr>> {
        None
    }

    fn replace(&mut self, _index: usize, source: SocketAddr, length: usize) {
        self.received.source = Some(source);
        self.received.length = length;
    }

    fn discard(&mut self, _index: usize) {
        self.received.source = None;
    }

    fn reply(&mut self, _index: usize, length: usize) {
        self.reply_length = Some(length);
    }
}

#[cfg(test)]
mod tests;
