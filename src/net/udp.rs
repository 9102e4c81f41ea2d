//! DNS over UDP. Worker threads receive queries, write each answer over its query, and send the answers in batches.
//!
//! The `unsafe` code consists of the system calls for batches, socket options that `socket2` lacks, and CPU
//! affinity. All of it is in this file, which is therefore longer than others.

#![allow(unsafe_code, reason = "calls recvmmsg and sendmmsg")]

use std::hint::cold_path;
use std::io;
use std::mem::size_of;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::ptr::{self, NonNull};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use libc::{c_int, c_uint, c_void, iovec, mmsghdr, sockaddr_in, sockaddr_in6, socklen_t};
use signpost_core::answer::{Client, Responder, ResponseAction, Transport};
use signpost_core::model::ListenerPolicy;
use signpost_core::table::TableReader;
use signpost_core::wire::{MAX_PROXY_HEADER, MAX_UDP_PAYLOAD};
use socket2::{Domain, Protocol, Type};

use crate::metrics::{DatagramDrop, UdpCounters};
use crate::net::proxy_protocol::{DatagramProxies, Proxies};
use crate::net::rate_limit::RateLimiter;
use crate::net::unix_time;
use crate::query_log::Sampler;

/// Maximum number of datagrams per system call. Larger batches do not reduce the cost of a query measurably.
pub(super) const BATCH: usize = 32;
const _: () = assert!(BATCH <= u32::BITS as usize, "a `u32` has a bit for each datagram of a batch");
/// Size of a receive buffer in octets. All queries are far shorter, and UDP answers have at most 1,232 octets.
const SLOT_SIZE: usize = 2048;
const _: () = assert!(MAX_PROXY_HEADER + MAX_UDP_PAYLOAD <= SLOT_SIZE, "a long query fits together with its header");
/// Size of the send buffer in octets. With the default of 208 KiB, answers that wait for a link address (ARP,
/// NDP) could fill it, and any host on the link can cause that.
const SEND_BUFFER: u32 = 1 << 20;
/// Minimum number of datagrams in a batch after which the worker expects more datagrams soon.
const BUSY_BATCH: usize = 4;
/// Number of non-blocking attempts to receive after a large batch, before the thread sleeps. A failed attempt
/// costs about a tenth of a sleep and wake-up, so all of them cost at most about as much as they can save.
const RECEIVE_ATTEMPTS: usize = 8;
/// Maximum number of batches that are still answered after the stop: 8,192 datagrams.
const MAX_BATCHES_AT_STOP: usize = 256;
/// Number of batches per measurement of the answer time. Reading the clock twice costs as much as a query.
const TIMING_INTERVAL: u32 = 64;
/// Longest time until an idle worker notices the stop if it cannot be woken; see [`Stopper::stop_keeping_socket`].
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Pause after a receive error such as lack of memory, so that the worker does not use a whole core.
const ERROR_PAUSE: Duration = Duration::from_millis(1);

/// Bound socket of one worker.
pub struct Socket {
    inner: socket2::Socket,
    /// True if the socket is bound to 0.0.0.0 or ::. Each answer must then name its source address: the one
    /// that the query was sent to.
    wildcard: bool,
}

/// Binds one socket per worker, all to the same address. With port 0, the first socket chooses the port.
pub fn bind(address: SocketAddr, workers: u16, receive_buffer: u32) -> io::Result<(SocketAddr, Vec<Socket>)> {
    let first = Socket::new(address, receive_buffer)?;
    // SO_REUSEPORT is set after this bind. Set before, it would allow sharing the port with another process
    // of the same user, which would silently receive a part of the queries. The kernel adds the first socket
    // to the group when the second one joins.
    first.inner.bind(&address.into())?;
    first.inner.set_reuse_port(true)?;
    let bound = first.inner.local_addr()?.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?;
    let mut sockets = vec![first];
    for _ in 1..workers {
        let next = Socket::new(address, receive_buffer)?;
        next.inner.set_reuse_port(true)?;
        next.inner.bind(&bound.into())?;
        sockets.push(next);
    }
    Ok((bound, sockets))
}

/// Uses the sockets of an earlier process with the same address, and binds more if there are fewer than
/// workers. If there are more, all are used, because queries in the others would be lost.
pub fn adopt(
    inherited: Vec<OwnedFd>,
    address: SocketAddr,
    workers: u16,
    receive_buffer: u32,
) -> io::Result<(SocketAddr, Vec<Socket>)> {
    let wildcard = address.ip().is_unspecified();
    let mut sockets: Vec<Socket> =
        inherited.into_iter().map(|socket| Socket { inner: socket.into(), wildcard }).collect();
    while sockets.len() < usize::from(workers) {
        let next = Socket::new(address, receive_buffer)?;
        next.inner.set_reuse_port(true)?;
        next.inner.bind(&address.into())?;
        sockets.push(next);
    }
    Ok((address, sockets))
}

impl Socket {
    fn new(address: SocketAddr, receive_buffer: u32) -> io::Result<Socket> {
        let inner = socket2::Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
        let socket = Socket { inner, wildcard: address.ip().is_unspecified() };
        // With IP_PMTUDISC_OMIT, a forged path MTU cannot limit the size of datagrams, and only the link's
        // own MTU causes fragmentation (RFC 9715).
        match address {
            SocketAddr::V4(_) => {
                socket.set(libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, libc::IP_PMTUDISC_OMIT)?;
                if socket.wildcard {
                    socket.set(libc::IPPROTO_IP, libc::IP_PKTINFO, 1)?;
                }
            }
            SocketAddr::V6(_) => {
                socket.inner.set_only_v6(true)?;
                socket.set(libc::IPPROTO_IPV6, libc::IPV6_MTU_DISCOVER, libc::IPV6_PMTUDISC_OMIT)?;
                if socket.wildcard {
                    socket.set(libc::IPPROTO_IPV6, libc::IPV6_RECVPKTINFO, 1)?;
                }
            }
        }
        // SO_RCVBUFFORCE can exceed net.core.rmem_max, but needs CAP_NET_ADMIN. Without it, SO_RCVBUF sets
        // the size up to that limit.
        let octets = c_int::try_from(receive_buffer).unwrap_or(c_int::MAX);
        if socket.set(libc::SOL_SOCKET, libc::SO_RCVBUFFORCE, octets).is_err() {
            socket.set(libc::SOL_SOCKET, libc::SO_RCVBUF, octets)?;
        }
        socket.inner.set_send_buffer_size(SEND_BUFFER as usize)?;
        socket.inner.set_read_timeout(Some(STOP_CHECK_INTERVAL))?;
        Ok(socket)
    }

    fn set(&self, level: c_int, name: c_int, value: c_int) -> io::Result<()> {
        // SAFETY: the pointer and length describe `value`, which outlives the call; the descriptor is open.
        let result = unsafe {
            libc::setsockopt(
                self.inner.as_raw_fd(),
                level,
                name,
                ptr::from_ref(&value).cast::<c_void>(),
                size_of::<c_int>() as socklen_t,
            )
        };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.inner.as_fd()
    }
}

/// Handle that stops a worker, also when dropped.
pub struct Stopper {
    socket: Arc<Socket>,
    stopping: Arc<AtomicBool>,
    /// True if the socket must not be shut down, because another process uses it too.
    keep_socket: AtomicBool,
}

impl Stopper {
    /// Stops the worker and wakes it. On Linux, shutdown(2) of an unconnected UDP socket returns ENOTCONN,
    /// but wakes waiting threads. Received datagrams remain readable.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
        if !self.keep_socket.load(Ordering::Relaxed) {
            let _ = self.socket.inner.shutdown(std::net::Shutdown::Read);
        }
    }

    /// Stops the worker within half a second, without a shutdown of the socket. A shutdown would also affect
    /// other processes that have it.
    pub fn stop_keeping_socket(&self) {
        self.keep_socket.store(true, Ordering::Relaxed);
        self.stopping.store(true, Ordering::Release);
    }

    pub fn socket(&self) -> Arc<Socket> {
        Arc::clone(&self.socket)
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
    /// Reads the [`received`](Batch::received) datagrams and queues answers. They are sent when this returns.
    fn handle(&mut self, batch: &mut Batch);
    /// Returns the counters for failures of the loop.
    fn counters(&mut self) -> &mut UdpCounters;
}

/// Handler that answers queries from the answer table.
pub struct AnswerHandler {
    policy: ListenerPolicy,
    reader: TableReader,
    responder: Responder,
    /// Limit for responses; `None` for internal views.
    limiter: Option<RateLimiter>,
    counters: UdpCounters,
    /// Sampler of the query log; `None`: off.
    sampler: Option<Sampler>,
    /// Proxies whose datagrams have PROXY headers; `None`: none.
    proxies: Option<DatagramProxies>,
}

/// Thread that handles the datagrams of one socket.
pub struct UdpWorker<H = AnswerHandler> {
    socket: Arc<Socket>,
    stopping: Arc<AtomicBool>,
    handler: H,
    /// Number of batches until the next one whose duration is measured.
    until_timed: u32,
}

impl UdpWorker {
    pub fn new(
        socket: Socket,
        policy: ListenerPolicy,
        reader: TableReader,
        seed: u64,
        counters: UdpCounters,
    ) -> (UdpWorker, Stopper) {
        UdpWorker::with_handler(socket, AnswerHandler::new(policy, reader, seed, counters))
    }

    /// Enables the query log.
    pub fn with_sampler(mut self, sampler: Sampler) -> UdpWorker {
        self.handler.sampler = Some(sampler);
        self
    }

    /// Expects PROXY headers in the datagrams of these peers.
    pub fn with_proxies(mut self, proxies: Proxies) -> UdpWorker {
        self.handler.proxies = Some(DatagramProxies::new(proxies));
        if let Some(limiter) = &mut self.handler.limiter {
            limiter.set_behind_proxies();
        }
        self
    }
}

impl<H: Handler> UdpWorker<H> {
    pub fn with_handler(socket: Socket, handler: H) -> (UdpWorker<H>, Stopper) {
        let socket = Arc::new(socket);
        let stopping = Arc::new(AtomicBool::new(false));
        let (keep_socket, to_stop) = (AtomicBool::new(false), Arc::clone(&stopping));
        let stopper = Stopper { socket: Arc::clone(&socket), stopping: to_stop, keep_socket };
        (UdpWorker { socket, stopping, handler, until_timed: 0 }, stopper)
    }

    /// Runs until the [`Stopper`] ends it, then answers the remaining queries. Returns an error only if later
    /// calls would fail too. The loop does not allocate or lock, and its only system calls are receive and
    /// send.
    pub fn run(mut self) -> io::Result<()> {
        let mut batch = Batch::for_socket(&self.socket);
        while !self.stopping.load(Ordering::Acquire) {
            match self.receive(&mut batch) {
                Ok(()) => self.handle(&mut batch),
                Err(error) => self.check_receive_error(error)?,
            }
        }
        for _ in 0..MAX_BATCHES_AT_STOP {
            match batch.receive(&self.socket, WaitMode::No) {
                Ok(()) => self.handle(&mut batch),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => self.check_receive_error(error)?,
            }
        }
        Ok(())
    }

    fn receive(&mut self, batch: &mut Batch) -> io::Result<()> {
        if batch.received >= BUSY_BATCH {
            for _ in 0..RECEIVE_ATTEMPTS {
                match batch.receive(&self.socket, WaitMode::No) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    other => return other,
                }
            }
        }
        batch.receive(&self.socket, WaitMode::ForOne)
    }

    /// Returns a receive error if it is permanent. Otherwise counts it and pauses.
    fn check_receive_error(&mut self, error: io::Error) -> io::Result<()> {
        match error.raw_os_error() {
            // These are programming errors, so the next call would fail in the same way.
            Some(libc::EBADF | libc::EFAULT | libc::EINVAL | libc::ENOTSOCK) => Err(error),
            Some(libc::EINTR | libc::EAGAIN) => Ok(()),
            // An ICMP error caused by an earlier answer, or lack of memory.
            _ => {
                self.handler.counters().count_receive_error();
                thread::sleep(ERROR_PAUSE);
                Ok(())
            }
        }
    }

    fn handle(&mut self, batch: &mut Batch) {
        let started = (self.until_timed == 0).then(Instant::now);
        self.until_timed = self.until_timed.checked_sub(1).unwrap_or(TIMING_INTERVAL - 1);
        self.handler.handle(batch);
        let answers = batch.queued;
        batch.send(&self.socket, self.handler.counters());
        if let Some(started) = started {
            self.handler.counters().record_duration(answers as u64, started.elapsed());
        }
    }
}

impl AnswerHandler {
    pub fn new(policy: ListenerPolicy, reader: TableReader, seed: u64, counters: UdpCounters) -> AnswerHandler {
        let responder = Responder::with_slots(seed, BATCH);
        let limiter = (!policy.view.is_internal()).then(|| RateLimiter::new(seed));
        AnswerHandler { policy, reader, responder, limiter, counters, sampler: None, proxies: None }
    }
}

impl Handler for AnswerHandler {
    fn handle(&mut self, batch: &mut Batch) {
        let AnswerHandler { policy, reader, responder, limiter, counters, sampler, proxies } = self;
        if let Some(proxies) = proxies {
            proxies.remove_headers(batch, counters);
        }
        let is_logged = sampler.as_ref().is_some_and(Sampler::is_enabled);
        let now = unix_time();
        responder.set_time(now.as_secs() as u32);
        // The table is released before sending, because a reader must not delay updates while it waits for
        // the kernel.
        reader.with(|table| {
            if let Some(limiter) = limiter {
                limiter.start_batch(table, now);
            }
            // One bit per datagram.
            let mut admitted = 0_u32;
            let received = batch.received;
            for index in 0..received {
                let at = responder.slot(index);
                let from = |address| Client { address, policy: *policy, transport: Transport::Udp, keepalive: 0 };
                let (slot, length) = match batch.admit_ipv4(index) {
                    Some((address, slot, length)) => {
                        at.set_client(from(address.into()));
                        (slot, length)
                    }
                    None => match batch.admit_any(index) {
                        Some(Ok((address, slot, length))) => {
                            at.set_client(from(address));
                            (slot, length)
                        }
                        Some(Err(cause)) => {
                            counters.count_datagram_drop(cause);
                            continue;
                        }
                        None => continue,
                    },
                };
                at.read(table, slot, length);
                admitted |= 1 << index;
            }
            for index in set_bits(admitted) {
                responder.prefetch(index, table);
            }
            for index in set_bits(admitted) {
                let mut action = responder.answer_slot(index, table, batch.buffer(index));
                if let Some(limiter) = limiter {
                    action = limiter.apply(action, responder, index, table, batch.buffer(index), counters);
                }
                match action {
                    ResponseAction::Send { length, outcome } => {
                        let length = usize::from(length);
                        counters.count_answer(outcome, responder.zone_label(index));
                        if is_logged
                            && let Some(sampler) = sampler
                            && sampler.is_sampled()
                            && let Some(query) = batch.datagram(index)
                        {
                            cold_path();
                            sampler.record(query.source, Transport::Udp, outcome, &query.buffer[..length]);
                        }
                        batch.reply(index, length);
                    }
                    ResponseAction::Drop(cause) => {
                        cold_path();
                        counters.count_drop(cause);
                    }
                }
            }
        });
        if let Some(proxies) = proxies {
            proxies.restore_sources(batch);
        }
    }

    fn counters(&mut self) -> &mut UdpCounters {
        &mut self.counters
    }
}

/// Returns the indexes of the bits that are set, in ascending order.
#[inline(always)]
fn set_bits(mut set: u32) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let first = (set != 0).then(|| set.trailing_zeros() as usize);
        set &= set.wrapping_sub(1);
        first
    })
}

/// Behaviour of [`Batch::receive`] if no datagram has arrived. It never waits for a second datagram.
#[derive(Clone, Copy)]
pub enum WaitMode {
    No,
    ForOne,
}

/// Received datagram with its sender and its buffer.
pub struct Datagram<'a> {
    pub source: SocketAddr,
    is_group_destination: bool,
    truncated: bool,
    /// Length of the datagram in `buffer`.
    pub length: usize,
    /// The whole receive buffer. An answer replaces the datagram in it.
    pub buffer: &'a mut [u8; SLOT_SIZE],
}

impl Datagram<'_> {
    /// Returns the source address, or the reason why the datagram must not be answered.
    pub(super) fn admit(&self) -> Result<IpAddr, DatagramDrop> {
        let source = self.source.ip();
        let group = match source {
            IpAddr::V4(a) => a.is_broadcast() || a.is_multicast(),
            IpAddr::V6(a) => a.is_multicast(),
        };
        if self.source.port() == 0 {
            Err(DatagramDrop::SourcePort)
        } else if group || source.is_unspecified() {
            Err(DatagramDrop::SourceAddress)
        } else if self.is_group_destination {
            Err(DatagramDrop::DestinationAddress)
        } else if self.truncated {
            Err(DatagramDrop::Oversized)
        } else {
            Ok(source)
        }
    }
}

/// Source address, receive buffer and length of a datagram that may be answered.
type Admitted<'a, Address> = (Address, &'a [u8; SLOT_SIZE], usize);

/// Buffers and headers of one batch. The headers point into the same allocation, which never moves.
///
/// Invariant: all pointers in `Storage` come from `storage` and stay within it; `received <= BATCH`; `queued <= BATCH`.
pub struct Batch {
    storage: NonNull<Storage>,
    control: bool,
    /// Number of datagrams from the last receive call.
    received: usize,
    /// Number of answers to send.
    queued: usize,
}

struct Storage {
    slots: [Slot; BATCH],
    addresses: [RawAddress; BATCH],
    controls: [Control; BATCH],
    receive_vectors: [iovec; BATCH],
    send_vectors: [iovec; BATCH],
    receive: [mmsghdr; BATCH],
    send: [mmsghdr; BATCH],
}

/// Receive buffer with one extra cache line. At a distance of exactly 2,048 octets, the first lines of all
/// buffers would share a few sets of the first-level cache, and most queries use only these lines.
#[repr(C, align(64))]
struct Slot {
    octets: [u8; SLOT_SIZE],
    spread: [u8; 64],
}

#[repr(C)]
#[derive(Clone, Copy)]
union RawAddress {
    v4: sockaddr_in,
    v6: sockaddr_in6,
}

/// Buffer for one IP_PKTINFO (28 octets) or IPV6_PKTINFO (36 octets) control message, aligned as cmsghdr(3) requires.
type Control = [u64; 8];

impl Batch {
    /// Creates a batch for this socket. The batch must not be used with other sockets.
    pub fn for_socket(socket: &Socket) -> Batch {
        Batch::new(socket.wildcard)
    }

    /// Returns the number of datagrams from the last receive call.
    pub fn received(&self) -> usize {
        self.received
    }

    fn new(control: bool) -> Batch {
        // SAFETY: zero octets are a valid value of every field: integers, unions of integers, null raw pointers.
        let mut storage = unsafe { Box::<Storage>::new_zeroed().assume_init() };
        // Allocates the pages now and not during the first queries.
        storage.slots.iter_mut().for_each(|slot| slot.octets.fill(0));
        let batch = Batch { storage: NonNull::from(Box::leak(storage)), control, received: 0, queued: 0 };
        let s = batch.storage.as_ptr();
        for index in 0..BATCH {
            // SAFETY: `s` is a live allocation that nothing else refers to, and `index` is within the arrays. The
            // stored pointers derive from `s`, so they stay valid until `drop`.
            unsafe {
                let octets = (&raw mut (*s).slots[index].octets).cast::<c_void>();
                (*s).receive_vectors[index] = iovec { iov_base: octets, iov_len: SLOT_SIZE };
                (*s).send_vectors[index] = iovec { iov_base: octets, iov_len: 0 };
                let header = &raw mut (*s).receive[index].msg_hdr;
                (*header).msg_name = (&raw mut (*s).addresses[index]).cast();
                (*header).msg_iov = &raw mut (*s).receive_vectors[index];
                (*header).msg_iovlen = 1;
                if control {
                    (*header).msg_control = (&raw mut (*s).controls[index]).cast();
                }
            }
        }
        batch.reset_headers(BATCH);
        batch
    }

    /// Restores the fields that the kernel changed in the first `count` receive headers.
    fn reset_headers(&self, count: usize) {
        let s = self.storage.as_ptr();
        for index in 0..count {
            // SAFETY: as in `new`; no reference into the storage is alive, since those are bound to `&mut self`.
            unsafe {
                let header = &raw mut (*s).receive[index].msg_hdr;
                (*header).msg_namelen = size_of::<RawAddress>() as socklen_t;
                if self.control {
                    (*header).msg_controllen = size_of::<Control>() as _;
                }
            }
        }
    }

    /// Receives the waiting datagrams. `wait` decides whether to wait if there are none.
    pub fn receive(&mut self, socket: &Socket, wait: WaitMode) -> io::Result<()> {
        self.reset_headers(self.received);
        let flags = match wait {
            WaitMode::No => libc::MSG_DONTWAIT,
            WaitMode::ForOne => libc::MSG_WAITFORONE,
        };
        // SAFETY: the first `BATCH` headers describe buffers, addresses and control buffers that live in `storage`;
        // no reference into it is alive.
        let count = unsafe {
            libc::recvmmsg(
                socket.inner.as_raw_fd(),
                (&raw mut (*self.storage.as_ptr()).receive).cast(),
                BATCH as c_uint,
                flags as _,
                ptr::null_mut(),
            )
        };
        match usize::try_from(count) {
            Ok(count) => {
                self.received = count.min(BATCH);
                Ok(())
            }
            Err(_) => {
                self.received = 0;
                Err(io::Error::last_os_error())
            }
        }
    }

    /// Returns the receive buffer at `index < received`.
    fn buffer(&mut self, index: usize) -> &mut [u8; SLOT_SIZE] {
        assert!(index < self.received, "the index refers to a received datagram");
        // SAFETY: `index` is within the array, all of which is initialised. The returned slice borrows one
        // slot for as long as `self` is borrowed.
        unsafe { &mut (*self.storage.as_ptr()).slots[index].octets }
    }

    /// Returns the datagram at `index < received`, or `None` for the empty entry that a receive call returns
    /// after a shutdown of the socket.
    // Inlined, because the result would otherwise be returned in memory.
    #[inline(always)]
    pub fn datagram(&mut self, index: usize) -> Option<Datagram<'_>> {
        assert!(index < self.received, "the index refers to a received datagram");
        let s = self.storage.as_ptr();
        // SAFETY: `index` is within the arrays, and the kernel wrote this entry. The returned slice borrows
        // one slot for as long as `self` is borrowed.
        unsafe {
            let header = &raw const (*s).receive[index].msg_hdr;
            let source = self.source(index, (*header).msg_namelen)?;
            Some(Datagram {
                source,
                is_group_destination: self.control && !self.set_reply_source(index),
                truncated: (*header).msg_flags & libc::MSG_TRUNC != 0,
                length: ((*s).receive[index].msg_len as usize).min(SLOT_SIZE),
                buffer: &mut (*s).slots[index].octets,
            })
        }
    }

    /// Returns the datagram at `index < received` if it is a valid IPv4 query, which most are. If the result
    /// is `None`, call [`admit_any`](Batch::admit_any).
    #[inline(always)]
    fn admit_ipv4(&self, index: usize) -> Option<Admitted<'_, Ipv4Addr>> {
        assert!(index < self.received, "the index refers to a received datagram");
        let s = self.storage.as_ptr();
        // SAFETY: `index` is within the arrays, and the kernel wrote this entry; as in `source`, the address
        // may be read as either member. The slot is borrowed for as long as `self` is.
        let (message, source, octets) =
            unsafe { ((*s).receive[index], (*s).addresses[index].v4, &(*s).slots[index].octets) };
        let is_v4 = message.msg_hdr.msg_namelen as usize >= size_of::<sockaddr_in>()
            && c_int::from(source.sin_family) == libc::AF_INET;
        let address = u32::from_be(source.sin_addr.s_addr);
        // Addresses from 224.0.0.0 on are multicast, reserved or broadcast.
        let is_plain = matches!(address, 1..0xE000_0000) && source.sin_port != 0;
        let is_whole = message.msg_hdr.msg_flags & libc::MSG_TRUNC == 0;
        (is_v4 && is_plain && is_whole && (!self.control || self.set_reply_source(index)))
            .then(|| (Ipv4Addr::from(address), octets, (message.msg_len as usize).min(SLOT_SIZE)))
    }

    /// Returns the datagram, or the reason why it must not be answered. `None` means the same as with
    /// [`datagram`](Batch::datagram).
    #[inline(never)]
    fn admit_any(&mut self, index: usize) -> Option<Result<Admitted<'_, IpAddr>, DatagramDrop>> {
        let query = self.datagram(index)?;
        Some(query.admit().map(|address| (address, &*query.buffer, query.length)))
    }

    /// Replaces the source address and the length of the datagram at `index < received`. An answer is sent to the
    /// source address that the datagram has during [`send`](Batch::send).
    pub(super) fn replace(&mut self, index: usize, source: SocketAddr, length: usize) {
        assert!(index < self.received && length <= SLOT_SIZE, "the index refers to a received datagram");
        let s = self.storage.as_ptr();
        // SAFETY: `index` is within the arrays, and no reference into them is alive. Both members of the union are
        // plain integers. The length of the larger one is valid for both families: the kernel reads as much as the
        // family needs.
        unsafe {
            let address = &raw mut (*s).addresses[index];
            match source {
                SocketAddr::V4(source) => {
                    (*address).v4.sin_family = libc::AF_INET as _;
                    (*address).v4.sin_port = source.port().to_be();
                    (*address).v4.sin_addr.s_addr = u32::from(*source.ip()).to_be();
                }
                SocketAddr::V6(source) => {
                    (*address).v6.sin6_family = libc::AF_INET6 as _;
                    (*address).v6.sin6_port = source.port().to_be();
                    (*address).v6.sin6_flowinfo = 0;
                    (*address).v6.sin6_addr.s6_addr = source.ip().octets();
                    (*address).v6.sin6_scope_id = source.scope_id();
                }
            }
            (*s).receive[index].msg_hdr.msg_namelen = size_of::<RawAddress>() as socklen_t;
            (*s).receive[index].msg_len = length as c_uint;
        }
    }

    /// Makes the datagram at `index < received` an empty entry, see [`datagram`](Batch::datagram).
    pub(super) fn discard(&mut self, index: usize) {
        assert!(index < self.received, "the index refers to a received datagram");
        // SAFETY: as in `replace`.
        unsafe { (*self.storage.as_ptr()).receive[index].msg_hdr.msg_namelen = 0 };
    }

    #[inline(always)]
    fn source(&self, index: usize, length: socklen_t) -> Option<SocketAddr> {
        let length = length as usize;
        let s = self.storage.as_ptr();
        // SAFETY: both members begin with the family and are plain integers, for which any octets are valid;
        // the union is initialised (zeroed in `new`), and is read as the family and length say.
        unsafe {
            let address = &raw const (*s).addresses[index];
            let family = c_int::from((*address).v4.sin_family);
            if length >= size_of::<sockaddr_in>() && family == libc::AF_INET {
                let v4 = (*address).v4;
                let ip = Ipv4Addr::from(u32::from_be(v4.sin_addr.s_addr));
                Some(SocketAddrV4::new(ip, u16::from_be(v4.sin_port)).into())
            } else if length >= size_of::<sockaddr_in6>() && family == libc::AF_INET6 {
                let v6 = (*address).v6;
                let ip = Ipv6Addr::from(v6.sin6_addr.s6_addr);
                Some(SocketAddrV6::new(ip, u16::from_be(v6.sin6_port), 0, v6.sin6_scope_id).into())
            } else {
                None
            }
        }
    }

    /// Prepares the received control message for the answer, which is then sent from the address that the
    /// query was sent to. Only for wildcard sockets. Returns false if that address is not a unicast address
    /// of this host.
    // Not inlined, so that the code for other sockets stays compact.
    #[inline(never)]
    fn set_reply_source(&self, index: usize) -> bool {
        let s = self.storage.as_ptr();
        // SAFETY: `msg_control` and `msg_controllen` describe what the kernel wrote into `controls[index]`;
        // CMSG_FIRSTHDR is null if that is shorter than a header. The payload is read and written only where
        // the level, type and length say that it is the structure; `Control` is aligned for it.
        unsafe {
            let header = &raw const (*s).receive[index].msg_hdr;
            let message = libc::CMSG_FIRSTHDR(header);
            if message.is_null() {
                return false;
            }
            let (level, kind, length) = ((*message).cmsg_level, (*message).cmsg_type, (*message).cmsg_len as usize);
            let payload = libc::CMSG_DATA(message);
            let v4 = libc::CMSG_LEN(size_of::<libc::in_pktinfo>() as c_uint) as usize;
            let v6 = libc::CMSG_LEN(size_of::<libc::in6_pktinfo>() as c_uint) as usize;
            match (level, kind) {
                (libc::IPPROTO_IP, libc::IP_PKTINFO) if length >= v4 => {
                    let info = payload.cast::<libc::in_pktinfo>();
                    // The routing table chooses the interface for the answer.
                    (*info).ipi_ifindex = 0;
                    // The two addresses differ only for datagrams to a broadcast or multicast address.
                    (*info).ipi_spec_dst.s_addr == (*info).ipi_addr.s_addr
                }
                (libc::IPPROTO_IPV6, libc::IPV6_PKTINFO) if length >= v6 => {
                    let info = payload.cast::<libc::in6_pktinfo>();
                    let local = Ipv6Addr::from((*info).ipi6_addr.s6_addr);
                    // A link-local address is valid only on its link.
                    if !local.is_unicast_link_local() {
                        (*info).ipi6_ifindex = 0;
                    }
                    !local.is_multicast()
                }
                _ => false,
            }
        }
    }

    /// Queues the first `length` octets of the buffer at `index < received` as the answer to its datagram.
    pub fn reply(&mut self, index: usize, length: usize) {
        assert!(
            index < self.received && self.queued < BATCH && length <= SLOT_SIZE,
            "an answer is written over its query"
        );
        let s = self.storage.as_ptr();
        // SAFETY: `index` and `queued` are within the arrays; the pointers derive from `s`; no reference is alive.
        unsafe {
            (*s).send_vectors[index].iov_len = length;
            let from = &raw const (*s).receive[index].msg_hdr;
            let to = &raw mut (*s).send[self.queued].msg_hdr;
            (*to).msg_name = (*from).msg_name;
            (*to).msg_namelen = (*from).msg_namelen;
            (*to).msg_iov = &raw mut (*s).send_vectors[index];
            (*to).msg_iovlen = 1;
            if self.control {
                (*to).msg_control = (*from).msg_control;
                (*to).msg_controllen = (*from).msg_controllen;
            }
        }
        self.queued += 1;
    }

    /// Sends the queued answers without waiting. Answers that the kernel does not accept immediately are
    /// lost, so that a slow neighbour does not delay the others. The kernel stops at the first failed
    /// message, which is counted and skipped.
    pub fn send(&mut self, socket: &Socket, counters: &mut UdpCounters) {
        let mut sent = 0;
        while sent < self.queued {
            // SAFETY: entries `sent..queued` were filled by `reply` and point into `storage`; no reference is alive.
            let count = unsafe {
                libc::sendmmsg(
                    socket.inner.as_raw_fd(),
                    (&raw mut (*self.storage.as_ptr()).send).cast::<mmsghdr>().add(sent),
                    (self.queued - sent) as c_uint,
                    libc::MSG_DONTWAIT as _,
                )
            };
            match usize::try_from(count) {
                Ok(count @ 1..) => sent += count,
                Err(_) if io::Error::last_os_error().kind() == io::ErrorKind::Interrupted => {}
                Ok(0) | Err(_) => {
                    counters.count_send_error();
                    sent += 1;
                }
            }
        }
        self.queued = 0;
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        // SAFETY: `storage` came from `Box::leak` in `new`, and is freed only here.
        drop(unsafe { Box::from_raw(self.storage.as_ptr()) });
    }
}

/// Returns the CPU cores that this process may run on.
pub fn allowed_cores() -> Vec<usize> {
    // SAFETY: zero octets are a valid, empty set; the call writes at most the given size; CPU_ISSET reads within it.
    unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        if libc::sched_getaffinity(0, size_of::<libc::cpu_set_t>(), &mut set) != 0 {
            return Vec::new();
        }
        (0..libc::CPU_SETSIZE as usize).filter(|core| libc::CPU_ISSET(*core, &set)).collect()
    }
}

/// Pins the calling thread to one core, so that its table, buffers and counters stay in that core's caches.
/// Errors are ignored, because only speed depends on this.
pub fn pin_to_core(core: usize) {
    if core >= libc::CPU_SETSIZE as usize {
        return;
    }
    // SAFETY: `core` is within the set; the call reads the given size.
    unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        libc::CPU_SET(core, &mut set);
        libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), &set);
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use signpost_core::model::{ClusterId, View, ViewRule};
    use signpost_core::settings::{Config, RateLimitConfig};
    use signpost_core::table::Publisher;

    use super::*;
    use crate::metrics::Metrics;

    const DEADLINE: Duration = Duration::from_secs(30);
    const ANY_PORT: &str = "127.0.0.1:0";

    fn bind_some(workers: u16) -> (SocketAddr, Vec<Socket>) {
        bind(ANY_PORT.parse().unwrap(), workers, 1 << 20).unwrap()
    }

    fn has_datagram(socket: &Socket) -> bool {
        Batch::new(false).receive(socket, WaitMode::No).is_ok()
    }

    /// Sends until one batch contains all datagrams. Under load, the kernel may deliver them in several parts.
    fn receive_whole(batch: &mut Batch, socket: &Socket, to: SocketAddr, client: &UdpSocket, datagrams: &[Vec<u8>]) {
        let deadline = Instant::now() + DEADLINE;
        while Instant::now() < deadline {
            for datagram in datagrams {
                client.send_to(datagram, to).unwrap();
            }
            batch.receive(socket, WaitMode::ForOne).unwrap();
            let mut seen = batch.received;
            if seen == datagrams.len() {
                return;
            }
            while seen < datagrams.len() {
                batch.receive(socket, WaitMode::ForOne).unwrap();
                seen += batch.received;
            }
        }
        panic!("expected {} datagrams in one batch", datagrams.len());
    }

    #[test]
    fn all_sockets_of_a_port_receive_datagrams() {
        let (address, sockets) = bind_some(2);
        // 64 flows: the chance that one of two sockets gets none is 2^-63.
        for _ in 0..64 {
            UdpSocket::bind(ANY_PORT).unwrap().send_to(b"x", address).unwrap();
        }
        let deadline = Instant::now() + DEADLINE;
        for socket in &sockets {
            while !has_datagram(socket) {
                assert!(Instant::now() < deadline, "every socket receives datagrams");
                thread::yield_now();
            }
        }
    }

    #[test]
    fn the_port_of_another_process_is_an_error() {
        let foreign = socket2::Socket::new(Domain::IPV4, Type::DGRAM, None).unwrap();
        foreign.set_reuse_port(true).unwrap();
        foreign.bind(&ANY_PORT.parse::<SocketAddr>().unwrap().into()).unwrap();
        let address = foreign.local_addr().unwrap().as_socket().unwrap();
        let error = bind(address, 2, 1 << 20).err().expect("a port in use cannot be bound");
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    }

    #[test]
    fn invalid_sources_and_destinations_are_rejected() {
        let admit = |source: &str, is_group_destination, truncated| {
            let source = source.parse().unwrap();
            Datagram { source, is_group_destination, truncated, length: 0, buffer: &mut [0; SLOT_SIZE] }.admit()
        };
        assert_eq!(admit("192.0.2.1:53", false, false), Ok("192.0.2.1".parse().unwrap()));
        assert_eq!(admit("[2001:db8::1]:53", false, false), Ok("2001:db8::1".parse().unwrap()));
        assert_eq!(admit("192.0.2.1:0", false, false), Err(DatagramDrop::SourcePort));
        for group in ["0.0.0.0:1", "255.255.255.255:1", "224.0.0.1:1", "[::]:1", "[ff02::1]:1"] {
            assert_eq!(admit(group, false, false), Err(DatagramDrop::SourceAddress), "{group}");
        }
        assert_eq!(admit("192.0.2.1:53", true, false), Err(DatagramDrop::DestinationAddress));
        assert_eq!(admit("192.0.2.1:53", false, true), Err(DatagramDrop::Oversized));
    }

    #[test]
    fn the_fast_check_agrees_with_the_full_check() {
        let (address, sockets) = bind_some(1);
        let client = UdpSocket::bind(ANY_PORT).unwrap();
        let mut batch = Batch::new(false);
        receive_whole(&mut batch, &sockets[0], address, &client, &[vec![7; 40]]);
        let mut fast_count = 0;
        for source in [
            "0.0.0.0",
            "0.0.0.1",
            "127.0.0.1",
            "223.255.255.255",
            "224.0.0.0",
            "239.0.0.1",
            "240.0.0.1",
            "255.255.255.255",
        ] {
            let source: Ipv4Addr = source.parse().unwrap();
            for (port, truncated, control) in
                [(0, false, false), (1, false, false), (256, true, false), (9, false, true)]
            {
                // SAFETY: no reference into the storage is alive.
                unsafe {
                    let s = batch.storage.as_ptr();
                    (*s).addresses[0].v4.sin_addr.s_addr = u32::from(source).to_be();
                    (*s).addresses[0].v4.sin_port = u16::to_be(port);
                    (*s).receive[0].msg_hdr.msg_flags = if truncated { libc::MSG_TRUNC } else { 0 };
                }
                batch.control = control;
                if let Some((address, slot, length)) = batch.admit_ipv4(0) {
                    assert!(!control);
                    assert_eq!((address, &slot[..length]), (source, &[7; 40][..]));
                    let slot = *slot;
                    assert_eq!(batch.admit_any(0), Some(Ok((source.into(), &slot, length))), "{source}:{port}");
                    fast_count += 1;
                }
            }
        }
        assert_eq!(fast_count, 3);
    }

    /// Handles queries whose source address is replaced after they were received. The responses are not sent.
    #[test]
    fn responses_to_an_external_network_are_limited() {
        const BATCHES: usize = 4;
        let (address, sockets) = bind_some(1);
        let client = UdpSocket::bind(ANY_PORT).unwrap();
        let rate_limit = RateLimitConfig { responses_per_second: 1, slip: 2, log_only: false, exempt: vec![] };
        let config = Config { rate_limit: Some(rate_limit), ..Config::with_clusters(Vec::new()) };
        let (_publisher, reader) = Publisher::new(Arc::new(config), &[], 0);
        let query = b"\0\0\0\0\0\x01\0\0\0\0\0\0\x07nowhere\0\0\x01\0\x01".to_vec();
        let metrics = Metrics::new();
        let count_responses = |source: Ipv4Addr, view| {
            let policy = ViewRule::Fixed(view).into();
            let mut handler = AnswerHandler::new(policy, reader.clone(), 7, metrics.udp_worker());
            let mut batch = Batch::new(false);
            let mut responses = 0;
            for _ in 0..BATCHES {
                receive_whole(&mut batch, &sockets[0], address, &client, &vec![query.clone(); BATCH]);
                for index in 0..BATCH {
                    batch.replace(index, (source, 4096).into(), query.len());
                }
                handler.handle(&mut batch);
                responses += std::mem::take(&mut batch.queued);
            }
            responses
        };
        let victim = Ipv4Addr::new(104, 9, 9, 9);
        let limited = count_responses(victim, View::External);
        assert!((20..BATCHES * BATCH - 20).contains(&limited), "{limited}");
        assert_eq!(count_responses(Ipv4Addr::LOCALHOST, View::External), BATCHES * BATCH);
        assert_eq!(count_responses(victim, View::Internal(ClusterId(0))), BATCHES * BATCH);
        let dropped =
            format!("\nsignpost_queries_dropped_total{{cause=\"rate_limit\"}} {}\n", BATCHES * BATCH - limited);
        assert!(metrics.text().unwrap().contains(&dropped), "{dropped}");
    }

    #[test]
    fn a_failed_answer_is_skipped_and_counted() {
        let (address, sockets) = bind_some(1);
        let client = UdpSocket::bind(ANY_PORT).unwrap();
        client.set_read_timeout(Some(DEADLINE)).unwrap();
        let mut batch = Batch::new(false);
        receive_whole(&mut batch, &sockets[0], address, &client, &[vec![0], vec![1], vec![2], vec![3]]);
        for index in [0, 1, 3] {
            assert_eq!(batch.datagram(index).unwrap().buffer[0] as usize, index);
            batch.reply(index, 1);
        }
        // Port 0 is EINVAL.
        // SAFETY: no reference into the storage is alive.
        unsafe { (*batch.storage.as_ptr()).addresses[1].v4.sin_port = 0 };
        let metrics = Metrics::new();
        batch.send(&sockets[0], &mut metrics.udp_worker());
        let mut octet = [0];
        for expected in [0, 3] {
            assert_eq!(client.recv(&mut octet).unwrap(), 1);
            assert_eq!(octet[0], expected);
        }
        assert!(metrics.text().unwrap().contains("\nsignpost_udp_send_errors_total 1\n"));
    }

    #[test]
    fn a_batch_can_be_reused() {
        let (address, sockets) = bind_some(1);
        let client = UdpSocket::bind(ANY_PORT).unwrap();
        let mut batch = Batch::new(false);
        for round in [3_usize, BATCH, 1, 2] {
            let datagrams: Vec<_> = (0..round).map(|n| vec![7; n * 100]).collect();
            receive_whole(&mut batch, &sockets[0], address, &client, &datagrams);
            for n in 0..round {
                let query = batch.datagram(n).unwrap();
                assert_eq!(query.source, client.local_addr().unwrap());
                assert_eq!((query.length, query.truncated), ((n * 100).min(SLOT_SIZE), n * 100 > SLOT_SIZE));
            }
        }
        let empty = batch.receive(&sockets[0], WaitMode::No).unwrap_err();
        assert_eq!(empty.kind(), io::ErrorKind::WouldBlock);
    }

    #[test]
    fn a_shut_down_socket_yields_no_datagram() {
        let (_, mut sockets) = bind_some(1);
        let metrics = Metrics::new();
        let reader = crate::net::tests::empty_table();
        let (worker, stopper) = UdpWorker::new(
            sockets.remove(0),
            signpost_core::model::ViewRule::BySource.into(),
            reader,
            0,
            metrics.udp_worker(),
        );
        let waiting = thread::spawn(move || {
            let mut batch = Batch::new(false);
            let received = batch.receive(&worker.socket, WaitMode::ForOne);
            (received.is_ok(), batch.received, (0..batch.received).all(|n| batch.datagram(n).is_none()))
        });
        stopper.stop();
        let (returned, received, nothing) = waiting.join().unwrap();
        assert!(returned && nothing, "{received}");
    }

    #[test]
    fn threads_can_be_pinned_to_an_allowed_core() {
        let core = *allowed_cores().last().expect("at least one core is allowed");
        thread::spawn(move || {
            pin_to_core(core);
            assert_eq!(allowed_cores(), [core]);
        })
        .join()
        .unwrap();
    }
}
