//! Check of encrypted listeners. It sends no query, because this process has no client certificate.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};

use signpost_core::settings::Protocol;

use super::Finding;
use super::query::TIMEOUT;

/// Start of a QUIC packet with a reserved version, to which a server replies with its versions (RFC 9000 section 6).
const RESERVED_VERSION: &[u8] = b"\xc0\x1a\x2a\x3a\x4a\x08signpost\x08diagnose";
/// Minimum size of a client's first datagram in octets (RFC 9000 section 14.1).
const FIRST_DATAGRAM: usize = 1200;

pub(super) fn check_listener(address: SocketAddr, protocol: Protocol) -> Finding {
    let result = match protocol {
        Protocol::Plain | Protocol::Tls | Protocol::Https => TcpStream::connect_timeout(&address, TIMEOUT).map(drop),
        Protocol::Quic => ask_for_versions(address),
    };
    match result {
        Ok(()) => Finding::passed("accepts connections"),
        Err(error) => Finding::failed(format!("does not accept connections ({error}): check the firewall")),
    }
}

fn ask_for_versions(server: SocketAddr) -> io::Result<()> {
    let any: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    let mut datagram = RESERVED_VERSION.to_vec();
    datagram.resize(FIRST_DATAGRAM, 0);
    socket.send(&datagram)?;
    socket.recv(&mut datagram).map(drop)
}
