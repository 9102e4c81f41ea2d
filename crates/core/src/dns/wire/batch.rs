//! Batches of datagrams: the interface between the transports that move UDP datagrams and the code that answers them.
//!
//! UDP sockets and XDP each implement [`DatagramBatch`] for their own buffers.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::{MAX_PROXY_HEADER, MAX_UDP_PAYLOAD};

/// Maximum number of datagrams in a batch. Larger batches do not reduce the cost of a query measurably.
pub const BATCH: usize = 32;
const _: () = assert!(BATCH <= u32::BITS as usize, "a `u32` has a bit for each datagram of a batch");
/// Size of a receive buffer in octets. All queries are far shorter, and UDP answers have at most 1,232 octets.
pub const SLOT_SIZE: usize = 2048;
const _: () = assert!(MAX_PROXY_HEADER + MAX_UDP_PAYLOAD <= SLOT_SIZE, "a long query fits together with its header");
/// Sampling interval for the latency metric: one in this many batches is timed. Timing costs as much as a query.
pub const TIMING_INTERVAL: u32 = 64;

/// Datagrams that a transport has received together. Each `index` must be less than [`received`](Self::received).
pub trait DatagramBatch {
    /// Returns the number of datagrams in the batch, at most [`BATCH`]. Slots that are empty or discarded also count.
    fn received(&self) -> usize;

    /// Returns the receive buffer of a datagram.
    fn buffer(&mut self, index: usize) -> &mut [u8; SLOT_SIZE];

    /// Returns the datagram at `index`, or `None` if that slot is empty, as happens after the socket was shut down.
    fn datagram(&mut self, index: usize) -> Option<Datagram<'_>>;

    /// Returns the datagram if it has a valid IPv4 source and may be answered, which is the usual case. This is a
    /// faster form of [`admit_any`](Self::admit_any). After `None`, call that function for the decision.
    fn admit_ipv4(&self, index: usize) -> Option<Admitted<'_, Ipv4Addr>>;

    /// Checks whether the datagram at `index` may be answered. Returns the datagram if so, and otherwise the reason to drop
    /// it. Returns `None` if the batch has no datagram at `index`.
    #[inline(never)]
    fn admit_any(&mut self, index: usize) -> Option<Result<Admitted<'_, IpAddr>, DatagramDrop>> {
        let query = self.datagram(index)?;
        Some(query.admit().map(|address| (address, &*query.buffer, query.length)))
    }

    /// Replaces the source address and the length of a datagram. An answer goes to the source address that the
    /// datagram has when the batch is sent.
    fn replace(&mut self, index: usize, source: SocketAddr, length: usize);

    /// Drops a datagram, so that [`datagram`](Self::datagram) returns `None` for it.
    fn discard(&mut self, index: usize);

    /// Queues the first `length` octets of a datagram's buffer as its answer.
    fn reply(&mut self, index: usize, length: usize);
}

/// Received datagram with its sender and its buffer.
pub struct Datagram<'a> {
    pub source: SocketAddr,
    /// The datagram was sent to a broadcast or multicast address.
    pub is_group_destination: bool,
    /// The datagram was longer than `buffer`.
    pub truncated: bool,
    /// Length of the datagram in `buffer`.
    pub length: usize,
    /// The whole receive buffer. An answer replaces the datagram in it.
    pub buffer: &'a mut [u8; SLOT_SIZE],
}

impl Datagram<'_> {
    /// Returns the source address, or the reason why the datagram must not be answered.
    #[inline]
    pub fn admit(&self) -> Result<IpAddr, DatagramDrop> {
        let source = self.source.ip();
        let is_group = match source {
            IpAddr::V4(address) => address.is_broadcast() || address.is_multicast(),
            IpAddr::V6(address) => address.is_multicast(),
        };
        if self.source.port() == 0 {
            Err(DatagramDrop::SourcePort)
        } else if is_group || source.is_unspecified() {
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
pub type Admitted<'a, Address> = (Address, &'a [u8; SLOT_SIZE], usize);

/// Reason why a datagram was dropped before it was parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DatagramDrop {
    /// Source port 0: no reply can reach it.
    SourcePort,
    /// Unspecified, broadcast or multicast source address.
    SourceAddress,
    /// Broadcast or multicast destination address: replies from many servers would amplify an attack.
    DestinationAddress,
    /// Longer than a receive buffer, so the datagram is truncated.
    Oversized,
    /// Missing or malformed PROXY header in a datagram of a proxy.
    ProxyHeader,
    /// The PROXY protocol header exceeds the maximum length.
    LongProxyHeader,
    /// PROXY header of a peer that is not a known proxy.
    UnknownProxy,
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
