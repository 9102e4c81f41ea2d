//! Single DNS queries over UDP and TCP.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RData, RecordType};
use ipnet::IpNet;
use signpost_core::dns::wire::LOCAL_PROXY_HEADER;

/// Time limit for one query over one transport.
pub const TIMEOUT: Duration = Duration::from_secs(2);
pub const DNS_PORT: u16 = 53;

pub fn serial(message: &Message) -> Option<u32> {
    message.answers.iter().find_map(|record| match &record.data {
        RData::SOA(soa) => Some(soa.serial),
        _ => None,
    })
}

/// Returns the system's first resolver.
pub fn system_resolver() -> Option<SocketAddr> {
    let (config, _) = crate::system::read_resolver_config().ok()?;
    config.name_servers().first().map(|server| SocketAddr::new(server.ip, DNS_PORT))
}

fn encode_query(name: &str, rtype: RecordType) -> io::Result<Vec<u8>> {
    let name = Name::from_ascii(name).map_err(io::Error::other)?;
    let mut message = Message::new(std::process::id() as u16, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(name, rtype));
    message.to_vec().map_err(io::Error::other)
}

/// Returns the PROXY protocol header for a query sent from `source`. It is empty unless `source` is in the listener's
/// `proxies`.
fn proxy_header(source: SocketAddr, proxies: &[IpNet]) -> &'static [u8] {
    if proxies.iter().any(|proxy| proxy.contains(&source.ip())) { &LOCAL_PROXY_HEADER } else { &[] }
}

pub fn query_udp(server: SocketAddr, proxies: &[IpNet], name: &str, rtype: RecordType) -> io::Result<Message> {
    let any: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0))?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    let query = encode_query(name, rtype)?;
    let datagram = [proxy_header(socket.local_addr()?, proxies), &query].concat();
    let mut answer = vec![0; 4096];
    // Try twice, because a datagram may get lost.
    for _ in 0..2 {
        socket.send(&datagram)?;
        match socket.recv(&mut answer) {
            // The first two octets are the ID, which the answer repeats.
            Ok(length) if answer[..2] == query[..2] => {
                return Message::from_vec(&answer[..length]).map_err(io::Error::other);
            }
            Ok(_) => {}
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {}
            Err(error) => return Err(error),
        }
    }
    Err(io::Error::new(io::ErrorKind::TimedOut, "no answer in time"))
}

pub fn query_tcp(server: SocketAddr, proxies: &[IpNet], name: &str, rtype: RecordType) -> io::Result<Message> {
    let mut stream = TcpStream::connect_timeout(&server, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    let query = encode_query(name, rtype)?;
    let length = u16::try_from(query.len()).map_err(io::Error::other)?.to_be_bytes();
    stream.write_all(&[proxy_header(stream.local_addr()?, proxies), &length, &query].concat())?;
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut answer = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut answer)?;
    Message::from_vec(&answer).map_err(io::Error::other)
}
