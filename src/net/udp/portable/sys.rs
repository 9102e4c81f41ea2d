//! recvmsg(2) with the destination address of each datagram: IP_PKTINFO, and IPV6_PKTINFO of RFC 3542 section 6.
//!
//! quinn-udp cannot replace this. On macOS, it names the IPv4 source in a control message that the kernel ignores.

#![allow(unsafe_code, reason = "calls recvmsg, and reads its control message")]

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd};

use libc::{c_int, c_uint, in_pktinfo, in6_pktinfo, iovec, msghdr};
use socket2::{SockAddr, Socket};

use crate::net::udp::set_option;

/// Properties of a received datagram.
pub struct Received {
    /// Sender; `None` if it is unknown, or if the datagram was discarded.
    pub source: Option<SocketAddr>,
    /// Address that the datagram was sent to; `None` without [`request_destinations`].
    pub destination: Option<Destination>,
    /// Number of octets in the buffer.
    pub length: usize,
    /// True if the datagram was longer than the buffer.
    pub is_truncated: bool,
}

/// Address that a datagram was sent to.
pub struct Destination {
    /// True for multicast addresses and 255.255.255.255. The broadcast address of a subnet looks like a unicast address,
    /// but the kernel refuses to send from it.
    pub is_group: bool,
    control: ControlBuffer,
    /// Number of used octets in `control`.
    control_length: usize,
}

/// Buffer for one IP_PKTINFO or IPV6_PKTINFO control message, aligned as cmsghdr(3) requires.
#[repr(C, align(8))]
struct ControlBuffer([u8; 64]);

impl Destination {
    /// Returns the control message with which sendmsg(2) uses this address as the source.
    pub fn as_reply_source(&self) -> &[u8] {
        &self.control.0[..self.control_length]
    }
}

/// Makes the kernel report the destination address of each datagram. `address` selects the IP version.
pub fn request_destinations(socket: &Socket, address: IpAddr) -> io::Result<()> {
    match address {
        IpAddr::V4(_) => set_option(socket.as_fd(), libc::IPPROTO_IP, libc::IP_PKTINFO, 1),
        IpAddr::V6(_) => set_option(socket.as_fd(), libc::IPPROTO_IPV6, libc::IPV6_RECVPKTINFO, 1),
    }
}

/// Receives one datagram into `buffer`.
pub fn receive(socket: &Socket, buffer: &mut [u8], flags: c_int) -> io::Result<Received> {
    let mut control = ControlBuffer([0; _]);
    let mut vector = iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: buffer.len() };
    // SAFETY: zero octets are a valid value of every field: integers and null pointers.
    let mut header: msghdr = unsafe { std::mem::zeroed() };
    header.msg_iov = &raw mut vector;
    header.msg_iovlen = 1;
    header.msg_control = (&raw mut control).cast();
    header.msg_controllen = size_of::<ControlBuffer>() as _;

    // SAFETY: `header` describes buffers that outlive the call. The kernel writes the address and reports its length.
    let (length, source) = unsafe {
        SockAddr::try_init(|address, address_length| {
            header.msg_name = address.cast();
            header.msg_namelen = *address_length;
            let result = libc::recvmsg(socket.as_raw_fd(), &raw mut header, flags);
            *address_length = header.msg_namelen;
            usize::try_from(result).map_err(|_| io::Error::last_os_error())
        })
    }?;

    // SAFETY: recvmsg has filled `header`, and nothing else refers to `control`.
    let address = unsafe { prepare_reply_source(&header) };
    let destination = address.map(|address| Destination {
        is_group: address.is_multicast() || address == Ipv4Addr::BROADCAST,
        control,
        control_length: header.msg_controllen as _,
    });
    Ok(Received {
        source: source.as_socket(),
        destination,
        length,
        is_truncated: header.msg_flags & libc::MSG_TRUNC != 0,
    })
}

/// Returns the destination address in a received control message, and changes the message so that it selects this address
/// as the source of an answer. Returns `None` if there is no such message.
///
/// # Safety
///
/// `msg_control` and `msg_controllen` must describe what the kernel wrote into a writable [`ControlBuffer`].
unsafe fn prepare_reply_source(header: &msghdr) -> Option<IpAddr> {
    // SAFETY: CMSG_FIRSTHDR is null if the kernel wrote less than a header. The payload is read and written only where the
    // level, type and length say that it is the structure. The payload and both structures are aligned to 4 octets.
    unsafe {
        let message = libc::CMSG_FIRSTHDR(header);
        if message.is_null() {
            return None;
        }
        let length = (*message).cmsg_len as c_uint;
        let payload = libc::CMSG_DATA(message);
        match ((*message).cmsg_level, (*message).cmsg_type) {
            (libc::IPPROTO_IP, libc::IP_PKTINFO) if length >= libc::CMSG_LEN(size_of::<in_pktinfo>() as c_uint) => {
                let info = &mut *payload.cast::<in_pktinfo>();
                // macOS reports only `ipi_addr`. It sends from `ipi_spec_dst`, but only if no interface is named.
                info.ipi_spec_dst = info.ipi_addr;
                info.ipi_ifindex = 0;
                Some(Ipv4Addr::from(u32::from_be(info.ipi_addr.s_addr)).into())
            }
            (libc::IPPROTO_IPV6, libc::IPV6_PKTINFO)
                if length >= libc::CMSG_LEN(size_of::<in6_pktinfo>() as c_uint) =>
            {
                let info = &mut *payload.cast::<in6_pktinfo>();
                let address = Ipv6Addr::from(info.ipi6_addr.s6_addr);
                // The routing table chooses the interface, unless the address is valid only on its link.
                if !address.is_unicast_link_local() {
                    info.ipi6_ifindex = 0;
                }
                Some(address.into())
            }
            _ => None,
        }
    }
}
