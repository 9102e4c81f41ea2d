//! UDP sockets of a listener, one for each worker, and their options.

use std::io;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use libc::c_int;
use socket2::{Domain, Protocol, Type};

use crate::net::udp::set_option;

/// Size of the send buffer in octets. With the default of 208 KiB, answers that wait for a link address (ARP,
/// NDP) could fill it, and any host on the link can cause that.
const SEND_BUFFER: u32 = 1 << 20;
/// Longest time until an idle worker notices a stop request, if its socket belongs to systemd.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Bound socket of one worker.
pub struct Socket {
    inner: socket2::Socket,
    /// True if the socket is bound to 0.0.0.0 or ::. Each answer must then name its source address: the one
    /// that the query was sent to.
    wildcard: bool,
    /// True if the socket belongs to systemd.
    is_activated: bool,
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
    while sockets.len() < usize::from(workers) {
        let next = Socket::new(address, receive_buffer)?;
        next.inner.set_reuse_port(true)?;
        next.inner.bind(&bound.into())?;
        sockets.push(next);
    }
    Ok((bound, sockets))
}

/// Returns a duplicate of systemd's `socket` for each worker. Sockets of their own would lose their queries in a restart.
pub fn share(
    socket: &socket2::Socket,
    address: SocketAddr,
    workers: u16,
    receive_buffer: u32,
) -> io::Result<Vec<Socket>> {
    socket.set_nonblocking(false)?;
    socket.set_read_timeout(Some(STOP_CHECK_INTERVAL))?;
    (0..workers).map(|_| Socket::configure(socket.try_clone()?, address, receive_buffer, true)).collect()
}

impl Socket {
    fn new(address: SocketAddr, receive_buffer: u32) -> io::Result<Socket> {
        let inner = socket2::Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
        if address.is_ipv6() {
            inner.set_only_v6(true)?;
        }
        Socket::configure(inner, address, receive_buffer, false)
    }

    /// Sets the options that also apply to a socket that is already bound.
    fn configure(
        inner: socket2::Socket,
        address: SocketAddr,
        receive_buffer: u32,
        is_activated: bool,
    ) -> io::Result<Socket> {
        let socket = Socket { inner, wildcard: address.ip().is_unspecified(), is_activated };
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
                socket.set(libc::IPPROTO_IPV6, libc::IPV6_MTU_DISCOVER, libc::IPV6_PMTUDISC_OMIT)?;
                if socket.wildcard {
                    socket.set(libc::IPPROTO_IPV6, libc::IPV6_RECVPKTINFO, 1)?;
                }
            }
        }
        // SO_RCVBUFFORCE can exceed net.core.rmem_max, but needs CAP_NET_ADMIN. Without it, SO_RCVBUF sets
        // the size up to that limit, which would shrink the buffer that the socket unit has set.
        let octets = c_int::try_from(receive_buffer).unwrap_or(c_int::MAX);
        if socket.set(libc::SOL_SOCKET, libc::SO_RCVBUFFORCE, octets).is_err() && !is_activated {
            socket.set(libc::SOL_SOCKET, libc::SO_RCVBUF, octets)?;
        }
        socket.inner.set_send_buffer_size(SEND_BUFFER as usize)?;
        Ok(socket)
    }

    pub(super) fn is_wildcard(&self) -> bool {
        self.wildcard
    }

    /// Wakes the threads that wait for a datagram. On Linux, shutdown(2) of an unconnected UDP socket does this
    /// although it returns ENOTCONN. Received datagrams remain readable.
    pub(super) fn wake_worker(&self) {
        // A shutdown is permanent, and the next process needs the socket of systemd.
        if !self.is_activated {
            let _ = self.inner.shutdown(Shutdown::Read);
        }
    }

    fn set(&self, level: c_int, name: c_int, value: c_int) -> io::Result<()> {
        set_option(self.as_fd(), level, name, value)
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.inner.as_fd()
    }
}
