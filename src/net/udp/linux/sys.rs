//! System calls that need `unsafe`: recvmmsg(2) and sendmmsg(2) with their buffers.

#![allow(unsafe_code, reason = "calls recvmmsg and sendmmsg")]

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6};
use std::os::fd::{AsFd, AsRawFd};
use std::ptr::{self, NonNull};

use libc::{c_int, c_uint, c_void, iovec, mmsghdr, sockaddr_in, sockaddr_in6, socklen_t};

use super::Socket;
use crate::metrics::UdpCounters;
use signpost_core::dns::wire::batch::{Admitted, BATCH, Datagram, DatagramBatch, SLOT_SIZE};

/// Behaviour of [`Batch::receive`] if no datagram has arrived. It never waits for a second datagram.
#[derive(Clone, Copy)]
pub enum WaitMode {
    No,
    ForOne,
}

/// Buffers and headers of one batch. The headers point into the same allocation, which never moves.
///
/// Invariant: all pointers in `Storage` come from `storage` and stay within it; `received <= BATCH`; `queued <= BATCH`.
pub struct Batch {
    storage: NonNull<Storage>,
    /// True if datagrams have a control message with their destination address, as on wildcard sockets.
    control: bool,
    /// Number of datagrams from the last receive call.
    received: usize,
    /// Number of answers to send.
    queued: usize,
}

struct Storage {
    slots: [Slot; BATCH],
    addresses: [RawAddress; BATCH],
    controls: [ControlBuffer; BATCH],
    receive_vectors: [iovec; BATCH],
    send_vectors: [iovec; BATCH],
    receive: [mmsghdr; BATCH],
    send: [mmsghdr; BATCH],
}

/// Receive buffer for one datagram, padded by one cache line. Without the padding, the buffers would start exactly 2,048
/// octets apart. Their first lines, which hold most queries, would then evict each other from the CPU's L1 cache.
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
type ControlBuffer = [u64; 8];

impl Batch {
    /// Creates a batch for this socket. The batch must not be used with other sockets.
    pub fn for_socket(socket: &Socket) -> Batch {
        Batch::new(socket.is_wildcard())
    }

    /// Returns the number of answers that wait for [`send`](Batch::send).
    pub(super) fn queued(&self) -> usize {
        self.queued
    }

    fn new(control: bool) -> Batch {
        // SAFETY: zero octets are a valid value of every field: integers, unions of integers, null raw pointers.
        let mut storage = unsafe { Box::<Storage>::new_zeroed().assume_init() };
        // Allocates the pages now and not during the first queries.
        for slot in &mut storage.slots {
            slot.octets.fill(0);
        }
        let batch = Batch { storage: NonNull::from(Box::leak(storage)), control, received: 0, queued: 0 };
        let storage = batch.storage.as_ptr();
        for index in 0..BATCH {
            // SAFETY: `storage` is a live allocation that nothing else refers to, and `index` is within the arrays. The
            // stored pointers derive from `storage`, so they stay valid until `drop`.
            unsafe {
                let octets = (&raw mut (*storage).slots[index].octets).cast::<c_void>();
                (*storage).receive_vectors[index] = iovec { iov_base: octets, iov_len: SLOT_SIZE };
                (*storage).send_vectors[index] = iovec { iov_base: octets, iov_len: 0 };
                let header = &raw mut (*storage).receive[index].msg_hdr;
                (*header).msg_name = (&raw mut (*storage).addresses[index]).cast();
                (*header).msg_iov = &raw mut (*storage).receive_vectors[index];
                (*header).msg_iovlen = 1;
                if control {
                    (*header).msg_control = (&raw mut (*storage).controls[index]).cast();
                }
            }
        }
        batch.reset_headers(BATCH);
        batch
    }

    /// Restores the fields that the kernel changed in the first `count` receive headers.
    fn reset_headers(&self, count: usize) {
        let storage = self.storage.as_ptr();
        for index in 0..count {
            // SAFETY: as in `new`; no reference into the storage is alive, since those are bound to `&mut self`.
            unsafe {
                let header = &raw mut (*storage).receive[index].msg_hdr;
                (*header).msg_namelen = size_of::<RawAddress>() as socklen_t;
                if self.control {
                    (*header).msg_controllen = size_of::<ControlBuffer>() as _;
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
                socket.as_fd().as_raw_fd(),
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

    #[inline(always)]
    fn source(&self, index: usize, length: socklen_t) -> Option<SocketAddr> {
        let length = length as usize;
        let storage = self.storage.as_ptr();
        // SAFETY: both members begin with the family and are plain integers, for which any octets are valid;
        // the union is initialised (zeroed in `new`), and is read as the family and length say.
        unsafe {
            let address = &raw const (*storage).addresses[index];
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
        let storage = self.storage.as_ptr();
        // SAFETY: `msg_control` and `msg_controllen` describe what the kernel wrote into `controls[index]`;
        // CMSG_FIRSTHDR is null if that is shorter than a header. The payload is read and written only where
        // the level, type and length say that it is the structure; `ControlBuffer` is aligned for it.
        unsafe {
            let header = &raw const (*storage).receive[index].msg_hdr;
            let message = libc::CMSG_FIRSTHDR(header);
            if message.is_null() {
                return false;
            }
            let level = (*message).cmsg_level;
            let kind = (*message).cmsg_type;
            let length = (*message).cmsg_len as usize;
            let payload = libc::CMSG_DATA(message);
            let v4_length = libc::CMSG_LEN(size_of::<libc::in_pktinfo>() as c_uint) as usize;
            let v6_length = libc::CMSG_LEN(size_of::<libc::in6_pktinfo>() as c_uint) as usize;
            match (level, kind) {
                (libc::IPPROTO_IP, libc::IP_PKTINFO) if length >= v4_length => {
                    let info = payload.cast::<libc::in_pktinfo>();
                    // The routing table chooses the interface for the answer.
                    (*info).ipi_ifindex = 0;
                    // The two addresses differ only for datagrams to a broadcast or multicast address.
                    (*info).ipi_spec_dst.s_addr == (*info).ipi_addr.s_addr
                }
                (libc::IPPROTO_IPV6, libc::IPV6_PKTINFO) if length >= v6_length => {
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

    /// Sends the queued answers without waiting. Answers that the kernel does not accept immediately are
    /// lost, so that a slow neighbour does not delay the others. The kernel stops at the first failed
    /// message, which is counted and skipped.
    pub fn send(&mut self, socket: &Socket, counters: &mut UdpCounters) {
        let mut sent = 0;
        while sent < self.queued {
            // SAFETY: entries `sent..queued` were filled by `reply` and point into `storage`; no reference is alive.
            let count = unsafe {
                libc::sendmmsg(
                    socket.as_fd().as_raw_fd(),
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

impl DatagramBatch for Batch {
    #[inline]
    fn received(&self) -> usize {
        self.received
    }

    #[inline]
    fn buffer(&mut self, index: usize) -> &mut [u8; SLOT_SIZE] {
        assert!(index < self.received, "the index must refer to a received datagram");
        // SAFETY: `index` is within the array, all of which is initialised. The returned slice borrows one
        // slot for as long as `self` is borrowed.
        unsafe { &mut (*self.storage.as_ptr()).slots[index].octets }
    }

    // Inlined, because the result would otherwise be returned in memory.
    #[inline(always)]
    fn datagram(&mut self, index: usize) -> Option<Datagram<'_>> {
        assert!(index < self.received, "the index must refer to a received datagram");
        let storage = self.storage.as_ptr();
        // SAFETY: `index` is within the arrays, and the kernel wrote this entry. The returned slice borrows
        // one slot for as long as `self` is borrowed.
        unsafe {
            let header = &raw const (*storage).receive[index].msg_hdr;
            let source = self.source(index, (*header).msg_namelen)?;
            Some(Datagram {
                source,
                is_group_destination: self.control && !self.set_reply_source(index),
                truncated: (*header).msg_flags & libc::MSG_TRUNC != 0,
                length: ((*storage).receive[index].msg_len as usize).min(SLOT_SIZE),
                buffer: &mut (*storage).slots[index].octets,
            })
        }
    }

    #[inline(always)]
    fn admit_ipv4(&self, index: usize) -> Option<Admitted<'_, Ipv4Addr>> {
        assert!(index < self.received, "the index must refer to a received datagram");
        let storage = self.storage.as_ptr();
        // SAFETY: `index` is within the arrays, and the kernel wrote this entry; as in `source`, the address
        // may be read as either member. The slot is borrowed for as long as `self` is.
        let message = unsafe { (*storage).receive[index] };
        // SAFETY: as above.
        let source = unsafe { (*storage).addresses[index].v4 };
        // SAFETY: as above.
        let octets = unsafe { &(*storage).slots[index].octets };

        let is_v4 = message.msg_hdr.msg_namelen as usize >= size_of::<sockaddr_in>()
            && c_int::from(source.sin_family) == libc::AF_INET;
        let address = u32::from_be(source.sin_addr.s_addr);
        // Addresses from 224.0.0.0 on are multicast, reserved or broadcast.
        let is_plain = matches!(address, 1..0xE000_0000) && source.sin_port != 0;
        let is_whole = message.msg_hdr.msg_flags & libc::MSG_TRUNC == 0;
        if !(is_v4 && is_plain && is_whole) {
            return None;
        }
        if self.control && !self.set_reply_source(index) {
            return None;
        }
        Some((Ipv4Addr::from(address), octets, (message.msg_len as usize).min(SLOT_SIZE)))
    }

    #[inline]
    fn replace(&mut self, index: usize, source: SocketAddr, length: usize) {
        assert!(index < self.received && length <= SLOT_SIZE, "the index must refer to a received datagram");
        let storage = self.storage.as_ptr();
        // SAFETY: `index` is within the arrays, and no reference into them is alive. Both members of the union are
        // plain integers. The length of the larger one is valid for both families: the kernel reads as much as the
        // family needs.
        unsafe {
            let address = &raw mut (*storage).addresses[index];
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
            (*storage).receive[index].msg_hdr.msg_namelen = size_of::<RawAddress>() as socklen_t;
            (*storage).receive[index].msg_len = length as c_uint;
        }
    }

    fn discard(&mut self, index: usize) {
        assert!(index < self.received, "the index must refer to a received datagram");
        // SAFETY: as in `replace`.
        unsafe { (*self.storage.as_ptr()).receive[index].msg_hdr.msg_namelen = 0 };
    }

    #[inline]
    fn reply(&mut self, index: usize, length: usize) {
        assert!(
            index < self.received && self.queued < BATCH && length <= SLOT_SIZE,
            "an answer must fit into the buffer of a received query"
        );
        let storage = self.storage.as_ptr();
        // SAFETY: `index` and `queued` are within the arrays; the pointers derive from `storage`; no reference is alive.
        unsafe {
            (*storage).send_vectors[index].iov_len = length;
            let from = &raw const (*storage).receive[index].msg_hdr;
            let to = &raw mut (*storage).send[self.queued].msg_hdr;
            (*to).msg_name = (*from).msg_name;
            (*to).msg_namelen = (*from).msg_namelen;
            (*to).msg_iov = &raw mut (*storage).send_vectors[index];
            (*to).msg_iovlen = 1;
            if self.control {
                (*to).msg_control = (*from).msg_control;
                (*to).msg_controllen = (*from).msg_controllen;
            }
        }
        self.queued += 1;
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        // SAFETY: `storage` came from `Box::leak` in `new`, and is freed only here.
        drop(unsafe { Box::from_raw(self.storage.as_ptr()) });
    }
}

#[cfg(test)]
mod tests;
