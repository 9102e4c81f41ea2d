//! DNS client for the addresses of services.

use std::collections::HashMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use signpost_testkit::bench::addresses;
use signpost_testkit::bulk;
use signpost_testkit::signpost::ZONE;

/// Time after which a query without an answer is repeated.
pub const ANSWER_TIMEOUT: Duration = Duration::from_millis(20);

/// Socket with its unanswered queries.
pub struct Resolver {
    socket: UdpSocket,
    next_id: u16,
    /// Service and query of each unanswered message ID. Late answers are accepted too, because real clients
    /// wait longer than [`ANSWER_TIMEOUT`].
    pending: HashMap<u16, (u32, Vec<u8>)>,
}

impl Resolver {
    pub fn new(server: SocketAddr) -> io::Result<Resolver> {
        let socket = UdpSocket::bind("127.0.0.1:0")?;
        socket.connect(server)?;
        socket.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        Ok(Resolver { socket, next_id: 0, pending: HashMap::new() })
    }

    /// Creates a resolver whose [`receive_answer`](Resolver::receive_answer) does not wait.
    pub fn nonblocking(server: SocketAddr) -> io::Result<Resolver> {
        let resolver = Resolver::new(server)?;
        resolver.socket.set_nonblocking(true)?;
        Ok(resolver)
    }

    /// Sends a query for the addresses of a service.
    pub fn send_query(&mut self, number: u32) -> io::Result<()> {
        let mut query = Vec::new();
        bulk::write_query(self.next_id, number, ZONE, &mut query);
        self.socket.send(&query)?;
        self.pending.insert(self.next_id, (number, query));
        self.next_id = self.next_id.wrapping_add(1);
        Ok(())
    }

    /// Receives the next answer. Returns the service and its addresses, which are empty if the answer
    /// contains other data. Returns `None` if no answer arrived in time.
    pub fn receive_answer(&mut self) -> io::Result<Option<(u32, Vec<Ipv4Addr>)>> {
        let mut buffer = [0; 512];
        loop {
            let length = match self.socket.recv(&mut buffer) {
                Ok(length) => length,
                Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                    return Ok(None);
                }
                Err(error) => return Err(error),
            };
            // A DNS message has at least 12 octets.
            if length < 12 {
                continue;
            }
            let id = u16::from_be_bytes([buffer[0], buffer[1]]);
            let Some((number, query)) = self.pending.remove(&id) else { continue };
            let addresses = addresses::from_answer(&query, &buffer[..length]);
            return Ok(Some((number, addresses.map(Iterator::collect).unwrap_or_default())));
        }
    }
}
