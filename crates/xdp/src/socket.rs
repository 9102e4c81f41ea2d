//! AF_XDP socket for one queue of an interface.
//!
//! The socket has memory that is divided into chunks, and four rings. A chunk goes to the kernel through the *fill*
//! ring, and returns with a frame through the *receive* ring. It goes to the kernel again through the *transmit* ring,
//! and returns empty through the *completion* ring. The rings to which this process adds have space for all chunks.
//!
//! Source: <https://docs.kernel.org/networking/af_xdp.html>

#![allow(unsafe_code, reason = "poll, and rings that are shared with the kernel")]

use std::io;
use std::marker::PhantomData;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::xdp::{
    SocketAddrXdp, SocketAddrXdpFlags, XDP_PGOFF_RX_RING, XDP_PGOFF_TX_RING, XDP_UMEM_PGOFF_COMPLETION_RING,
    XDP_UMEM_PGOFF_FILL_RING, XdpOptionsFlags, XdpRingOffset, XdpStatistics, XdpUmemReg, XdpUmemRegFlags,
};
use rustix::net::{AddressFamily, SendFlags, SocketFlags, SocketType, socket_with, sockopt};
use signpost_core::memory::prefetch;

use super::mapping::Mapping;

/// Size in octets of a chunk, the socket's buffer for one frame. The kernel leaves its first 256 octets as headroom.
const CHUNK_SIZE: usize = 2048;
/// Maximum MTU for zero copy, where each frame of the queue must fit into one chunk (frame buffer). It leaves space for the
/// Ethernet header, two VLAN tags and the frame check sequence.
pub const MAX_ZERO_COPY_MTU: u32 = CHUNK_SIZE as u32 - 256 - 26;
const CHUNKS: u32 = 2048;
/// Number of entries in the receive ring. It is half the number of frame buffers, so that unread queries cannot occupy all
/// buffers. In zero-copy mode, the driver needs the same buffers for all other traffic of the queue.
const RECEIVE_ENTRIES: u32 = CHUNKS / 2;
/// Memory in octets that a socket locks. It counts for `RLIMIT_MEMLOCK`.
pub const LOCKED_MEMORY: usize = CHUNK_SIZE * CHUNKS as usize;

/// Socket that is bound to a queue. It receives the frames that an XDP program redirects to it.
pub struct XdpSocket {
    handle: SocketHandle,
    memory: Mapping,
    fill: Ring<u64>,
    receive: Ring<libc::xdp_desc, RECEIVE_ENTRIES>,
    transmit: Ring<libc::xdp_desc>,
    completion: Ring<u64>,
}

/// File descriptor of an [`XdpSocket`], for other threads. The queue is in use until all handles are dropped.
#[derive(Debug, Clone)]
pub struct SocketHandle(Arc<OwnedFd>);

/// Received frame. Its chunk (buffer in the socket's memory) belongs to this process until it is sent or discarded.
#[derive(Debug)]
pub struct Frame {
    /// Offset in the socket's memory.
    start: usize,
    /// Length in octets.
    pub length: usize,
}

impl XdpSocket {
    /// Binds a socket to a queue. Unless `copy` is set, it uses zero copy if the driver supports this.
    pub fn bind(interface: u32, queue: u32, copy: bool) -> io::Result<XdpSocket> {
        let socket = socket_with(AddressFamily::XDP, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
        let handle = SocketHandle(Arc::new(socket));
        let memory = Mapping::anonymous(LOCKED_MEMORY)?;
        let registration = XdpUmemReg {
            addr: memory.pointer::<u8>(0, LOCKED_MEMORY) as u64,
            len: LOCKED_MEMORY as u64,
            chunk_size: CHUNK_SIZE as u32,
            headroom: 0,
            flags: XdpUmemRegFlags::empty(),
            tx_metadata_len: 0,
        };
        sockopt::set_xdp_umem_reg(&handle, registration)?;
        sockopt::set_xdp_umem_fill_ring_size(&handle, CHUNKS)?;
        sockopt::set_xdp_tx_ring_size(&handle, CHUNKS)?;
        sockopt::set_xdp_umem_completion_ring_size(&handle, CHUNKS)?;
        sockopt::set_xdp_rx_ring_size(&handle, RECEIVE_ENTRIES)?;

        let offsets = sockopt::xdp_mmap_offsets(&handle)?;
        let mut socket = XdpSocket {
            fill: Ring::new(&handle, XDP_UMEM_PGOFF_FILL_RING, offsets.fr)?,
            receive: Ring::new(&handle, XDP_PGOFF_RX_RING, offsets.rx)?,
            transmit: Ring::new(&handle, XDP_PGOFF_TX_RING, offsets.tx)?,
            completion: Ring::new(&handle, XDP_UMEM_PGOFF_COMPLETION_RING, offsets.cr)?,
            handle,
            memory,
        };

        // All chunks start in the fill ring, so that the kernel can receive into them.
        for start in (0..LOCKED_MEMORY).step_by(CHUNK_SIZE) {
            socket.fill.push(start as u64);
        }
        socket.fill.publish_pushed();

        let mut flags = SocketAddrXdpFlags::XDP_USE_NEED_WAKEUP;
        flags.set(SocketAddrXdpFlags::XDP_COPY, copy);
        rustix::net::bind(&socket.handle, &SocketAddrXdp::new(flags, interface, queue))?;
        Ok(socket)
    }

    pub fn handle(&self) -> &SocketHandle {
        &self.handle
    }

    /// Returns the next frame, if there is one. Makes no system call.
    #[inline]
    pub fn receive(&mut self) -> Option<Frame> {
        self.receive.pop().map(|frame| Frame { start: frame.addr as usize, length: frame.len as usize })
    }

    /// Returns the buffer of a frame: its octets, followed by the free space that a longer reply can use.
    #[inline]
    pub fn octets(&mut self, frame: &Frame) -> &mut [u8] {
        let length = CHUNK_SIZE - frame.start % CHUNK_SIZE;
        // SAFETY: the range is within the memory, and the kernel does not use the chunk while `frame` exists.
        unsafe { std::slice::from_raw_parts_mut(self.memory.pointer(frame.start, length), length) }
    }

    /// Starts to load the headers and the question of a frame into the CPU's cache.
    #[inline]
    pub fn prefetch(&mut self, frame: &Frame) {
        for cache_line in self.octets(frame).iter().step_by(64).take(2) {
            prefetch(cache_line);
        }
    }

    /// Queues a frame for the next [`flush`](Self::flush).
    #[inline]
    pub fn transmit(&mut self, frame: Frame) {
        self.transmit.push(libc::xdp_desc { addr: frame.start as u64, len: frame.length as u32, options: 0 });
    }

    /// Returns the chunk of a frame to the kernel at the next [`flush`](Self::flush).
    #[inline]
    pub fn discard(&mut self, frame: Frame) {
        self.fill.push(frame.start as u64);
    }

    /// Sends the queued frames and returns free chunks to the kernel. Reports whether the kernel still has frames to
    /// send. In that case, a later call is needed to get their chunks back.
    pub fn flush(&mut self) -> io::Result<bool> {
        self.receive.publish_popped();
        self.transmit.publish_pushed();
        // In copy mode, a call sends at most 32 frames. A driver that is busy takes none.
        let mut waiting = self.transmit.unconsumed();
        while waiting > 0 && self.transmit.needs_wakeup() {
            self.handle.start_transmission()?;
            let before = waiting;
            waiting = self.transmit.unconsumed();
            if waiting == before {
                break;
            }
        }

        while let Some(start) = self.completion.pop() {
            // The kernel rounds the offset down to the start of the chunk.
            self.fill.push(start);
        }
        self.completion.publish_popped();
        self.fill.publish_pushed();
        if self.fill.needs_wakeup() {
            self.wait(Duration::ZERO);
        }
        Ok(self.completion.position != self.transmit.position)
    }

    /// Sleeps until a frame has arrived, but at most for `timeout`. Also wakes a driver that waits for chunks.
    pub fn wait(&self, timeout: Duration) {
        let mut request = libc::pollfd { fd: self.handle.0.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        // SAFETY: there is one request. An error only ends the sleep early.
        unsafe { libc::poll(&mut request, 1, timeout.as_millis() as i32) };
    }
}

impl SocketHandle {
    /// Returns the kernel's counters since the socket was created.
    pub fn statistics(&self) -> io::Result<XdpStatistics> {
        Ok(sockopt::xdp_statistics(self)?)
    }

    /// Reports whether the driver uses the socket's memory directly.
    pub fn is_zero_copy(&self) -> bool {
        sockopt::xdp_options(self).is_ok_and(|flags| flags.contains(XdpOptionsFlags::XDP_OPTIONS_ZEROCOPY))
    }

    fn start_transmission(&self) -> io::Result<()> {
        match rustix::net::send(self, &[], SendFlags::DONTWAIT) {
            // The driver is busy, has dropped a frame or has no link. The remaining frames stay in the ring.
            Ok(_) | Err(Errno::AGAIN | Errno::BUSY | Errno::NOBUFS | Errno::NETDOWN) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

impl AsFd for SocketHandle {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Ring between this process and the kernel. This process either only pushes or only pops.
struct Ring<T, const ENTRIES: u32 = CHUNKS> {
    mapping: Mapping,
    offsets: XdpRingOffset,
    /// Number of entries that this process has pushed or popped. It wraps around.
    position: u32,
    /// Number of entries that the kernel had pushed when this process last read its counter. It wraps around.
    produced: u32,
    entries: PhantomData<T>,
}

impl<T: Copy, const ENTRIES: u32> Ring<T, ENTRIES> {
    fn new(socket: &SocketHandle, ring: u64, offsets: XdpRingOffset) -> io::Result<Self> {
        let mapping = Mapping::of(socket.as_fd(), ring, offsets.desc as usize + ENTRIES as usize * size_of::<T>())?;
        Ok(Ring { mapping, offsets, position: 0, produced: 0, entries: PhantomData })
    }

    #[inline]
    fn push(&mut self, entry: T) {
        // SAFETY: the entry is free, because the ring has space for all chunks.
        unsafe { self.advance().write(entry) };
    }

    #[inline]
    fn pop(&mut self) -> Option<T> {
        if self.position == self.produced {
            self.produced = self.field(self.offsets.producer).load(Ordering::Acquire);
        }
        if self.position == self.produced {
            return None;
        }
        // SAFETY: the kernel has written the entry, and does not change it before `publish_popped`.
        Some(unsafe { self.advance().read() })
    }

    /// Returns the entry at the current position, and moves on to the next.
    #[inline]
    fn advance(&mut self) -> *mut T {
        let index = (self.position % ENTRIES) as usize;
        self.position = self.position.wrapping_add(1);
        self.mapping.pointer(self.offsets.desc as usize + index * size_of::<T>(), 1)
    }

    fn publish_pushed(&self) {
        self.field(self.offsets.producer).store(self.position, Ordering::Release);
    }

    fn publish_popped(&self) {
        self.field(self.offsets.consumer).store(self.position, Ordering::Release);
    }

    /// Returns the number of pushed entries that the kernel has not taken yet.
    fn unconsumed(&self) -> u32 {
        self.position.wrapping_sub(self.field(self.offsets.consumer).load(Ordering::Acquire))
    }

    /// Reports whether the kernel only looks at this ring after a system call.
    fn needs_wakeup(&self) -> bool {
        let Some(flags) = self.offsets.flags else { return true };
        self.field(flags).load(Ordering::Relaxed) & libc::XDP_RING_NEED_WAKEUP != 0
    }

    #[inline]
    fn field(&self, offset: u64) -> &AtomicU32 {
        // SAFETY: the field is within the mapping, and the kernel also accesses it atomically.
        unsafe { AtomicU32::from_ptr(self.mapping.pointer(offset as usize, 1)) }
    }
}
