//! Ethernet frames with UDP over IPv4 without options (RFC 791, RFC 768) or IPv6 without extension headers (RFC 8200).

use std::net::{IpAddr, SocketAddr};

/// Offsets of fields in a frame.
pub(super) const SOURCE_MAC: usize = 6;
pub(super) const ETHER_TYPE: usize = 12;
pub(super) const IP: usize = 14;
/// Offsets of fields in the UDP header, and its length.
const SOURCE_PORT: usize = 0;
pub(super) const DESTINATION_PORT: usize = 2;
pub(super) const UDP_LENGTH: usize = 4;
const UDP_CHECKSUM: usize = 6;
const UDP_HEADER: usize = 8;
/// Offset of the IPv4 header's checksum in a frame.
const IPV4_CHECKSUM: usize = IP + 10;

/// IP protocol number of UDP. `UDP_WORD` is the same number as a 16-bit word of the checksum's pseudo-header.
pub(super) const UDP: u8 = 17;
const UDP_WORD: u16 = (UDP as u16).to_be();

/// Layout of the frames of one IP version. All offsets count from the start of the frame.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Layout {
    pub is_ipv4: bool,
    pub ether_type: [u8; 2],
    /// Offset of the IP header's length field. Its value is the UDP length plus `extra_length`.
    pub length: usize,
    pub extra_length: usize,
    /// Offset of the source IP address. The destination address and the UDP header follow directly.
    pub source: usize,
    pub destination: usize,
    pub udp: usize,
    /// Template for the IP header of a reply, up to the source address. Length and checksum are filled in later.
    reply_header: &'static [u8],
}

/// Layout of IPv4 frames. A reply has the TTL 64 and the flag "don't fragment", so it needs no identification (RFC
/// 6864).
pub(super) const IPV4: Layout = Layout {
    is_ipv4: true,
    ether_type: [0x08, 0x00],
    length: IP + 2,
    extra_length: 20,
    source: IP + 12,
    destination: IP + 16,
    udp: IP + 20,
    reply_header: &[0x45, 0, 0, 0, 0, 0, 0x40, 0, 64, UDP, 0, 0],
};

pub(super) const IPV6: Layout = Layout {
    is_ipv4: false,
    ether_type: [0x86, 0xdd],
    length: IP + 4,
    extra_length: 0,
    source: IP + 8,
    destination: IP + 24,
    udp: IP + 40,
    reply_header: &[0x60, 0, 0, 0, 0, 0, UDP, 64],
};

/// Reason why a frame is dropped. The kernel's network stack would also drop it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FrameError {
    /// The frame is shorter than its headers state.
    Short,
    Checksum,
}

/// Addresses and payload of a frame.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Packet<'a> {
    pub source: SocketAddr,
    pub destination: SocketAddr,
    pub message: &'a [u8],
}

/// Reads a frame that the XDP program has selected, and verifies its checksums.
#[inline]
pub(super) fn parse(frame: &[u8]) -> Result<Packet<'_>, FrameError> {
    // Each call is compiled with constant offsets.
    if is_ipv4(frame) { IPV4.parse(frame) } else { IPV6.parse(frame) }
}

/// Turns the frame of a query into the reply to its sender, and returns its length. `frame` has space for the message.
#[inline]
pub(super) fn write_reply(frame: &mut [u8], message: &[u8]) -> usize {
    if is_ipv4(frame) { IPV4.write_reply(frame, message) } else { IPV6.write_reply(frame, message) }
}

fn is_ipv4(frame: &[u8]) -> bool {
    frame.get(ETHER_TYPE..IP) == Some(&IPV4.ether_type)
}

impl Layout {
    /// Returns the offset of the DNS message.
    pub const fn message(&self) -> usize {
        self.udp + UDP_HEADER
    }

    #[inline(always)]
    fn parse<'a>(&self, frame: &'a [u8]) -> Result<Packet<'a>, FrameError> {
        let headers = frame.get(..self.message()).ok_or(FrameError::Short)?;
        let end = self.udp + usize::from(u16::from_be_bytes(self.udp_field(headers, UDP_LENGTH)));
        let message = frame.get(self.message()..end).ok_or(FrameError::Short)?;

        let pseudo_header = self.pseudo_header_sum(headers);
        let is_udp_intact = match u16::from_ne_bytes(self.udp_field(headers, UDP_CHECKSUM)) {
            // Only IPv4 permits UDP without a checksum.
            0 => self.is_ipv4,
            // A sender on this host leaves the rest of the sum to the hardware, which a veth interface does not have.
            checksum if checksum == fold(pseudo_header) => true,
            _ => fold(pseudo_header + sum(&frame[self.udp..end])) == u16::MAX,
        };
        if !is_udp_intact || (self.is_ipv4 && fold(sum(&headers[IP..self.udp])) != u16::MAX) {
            return Err(FrameError::Checksum);
        }

        Ok(Packet {
            source: self.socket_address(headers, self.source, SOURCE_PORT),
            destination: self.socket_address(headers, self.destination, DESTINATION_PORT),
            message,
        })
    }

    /// Returns the 16-bit field at `offset` in the UDP header.
    #[inline(always)]
    fn udp_field(&self, headers: &[u8], offset: usize) -> [u8; 2] {
        [headers[self.udp + offset], headers[self.udp + offset + 1]]
    }

    /// Reads the IP address at `ip_offset` in the frame, and the port at `port_offset` in the UDP header.
    #[inline(always)]
    fn socket_address(&self, headers: &[u8], ip_offset: usize, port_offset: usize) -> SocketAddr {
        let ip = if self.is_ipv4 {
            IpAddr::from(std::array::from_fn::<u8, 4, _>(|n| headers[ip_offset + n]))
        } else {
            IpAddr::from(std::array::from_fn::<u8, 16, _>(|n| headers[ip_offset + n]))
        };
        SocketAddr::new(ip, u16::from_be_bytes(self.udp_field(headers, port_offset)))
    }

    #[inline(always)]
    fn write_reply(&self, frame: &mut [u8], message: &[u8]) -> usize {
        let (headers, rest) = frame.split_at_mut(self.message());
        rest[..message.len()].copy_from_slice(message);
        for (at, length) in self.swapped_fields() {
            let (first, second) = headers[at..at + 2 * length].split_at_mut(length);
            first.swap_with_slice(second);
        }

        let udp_length = UDP_HEADER + message.len();
        headers[IP..self.source].copy_from_slice(self.reply_header);
        set_field(headers, self.length, ((udp_length + self.extra_length) as u16).to_be_bytes());
        if self.is_ipv4 {
            set_field(headers, IPV4_CHECKSUM, (!fold(sum(&headers[IP..self.udp]))).to_ne_bytes());
        }

        set_field(headers, self.udp + UDP_LENGTH, (udp_length as u16).to_be_bytes());
        set_field(headers, self.udp + UDP_CHECKSUM, [0, 0]);
        let checksum = !fold(self.pseudo_header_sum(headers) + sum(&headers[self.udp..]) + sum(message));
        // 0 would mean that there is no checksum.
        set_field(headers, self.udp + UDP_CHECKSUM, if checksum == 0 { [0xff; 2] } else { checksum.to_ne_bytes() });
        self.udp + udp_length
    }

    /// Returns (offset, length) of the first MAC address, IP address and port in a frame. A reply swaps each of them with
    /// the field that follows it, which exchanges source and destination.
    const fn swapped_fields(&self) -> [(usize, usize); 3] {
        [(0, SOURCE_MAC), (self.source, self.destination - self.source), (self.udp, DESTINATION_PORT)]
    }

    #[inline(always)]
    fn pseudo_header_sum(&self, headers: &[u8]) -> u64 {
        sum(&headers[self.source..self.udp]) + u64::from(UDP_WORD) + sum(&headers[self.udp + UDP_LENGTH..][..2])
    }
}

#[inline(always)]
fn set_field(headers: &mut [u8], offset: usize, value: [u8; 2]) {
    headers[offset..offset + 2].copy_from_slice(&value);
}

/// Adds up `octets` for the Internet checksum; `fold` reduces the result to 16 bits. The words are read in the host's byte
/// order, because the checksum's octets are the same in either byte order (RFC 1071 section 2).
#[inline(always)]
fn sum(octets: &[u8]) -> u64 {
    let (words, rest) = octets.as_chunks();
    let last = u32::from_ne_bytes(std::array::from_fn(|n| rest.get(n).copied().unwrap_or(0)));
    words.iter().map(|word| u64::from(u32::from_ne_bytes(*word))).sum::<u64>() + u64::from(last)
}

/// Reduces a sum below 2⁴⁴ to 16 bits in ones' complement arithmetic.
#[inline(always)]
fn fold(sum: u64) -> u16 {
    (0..3).fold(sum, |sum, _| (sum >> 16) + (sum & 0xffff)) as u16
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a frame from 192.0.2.1:4660 to 192.0.2.2:53 with the payload `abc`, without a UDP checksum.
    fn query() -> Vec<u8> {
        let ethernet = [2, 0, 0, 0, 0, 2, 2, 0, 0, 0, 0, 1, 8, 0];
        let ip = [0x45, 0, 0, 31, 0, 0, 0, 0, 9, 17, 0x2d, 0xcb, 192, 0, 2, 1, 192, 0, 2, 2];
        [&ethernet[..], &ip, &[0x12, 0x34, 0, 53, 0, 11, 0, 0], b"abc"].concat()
    }

    #[test]
    fn the_sum_is_that_of_the_example_in_rfc_1071() {
        assert_eq!(fold(sum(&[0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7])).to_ne_bytes(), [0xdd, 0xf2]);
    }

    #[test]
    fn a_reply_returns_to_the_sender_and_every_changed_bit_is_noticed() {
        let mut frame = query();
        let packet = parse(&frame).unwrap();
        let client = packet.source;
        let server = packet.destination;
        assert_eq!((client.to_string().as_str(), packet.message), ("192.0.2.1:4660", &b"abc"[..]));
        frame.resize(100, 0xaa);
        let length = write_reply(&mut frame, b"a longer answer");
        assert_eq!(parse(&frame), Ok(Packet { source: server, destination: client, message: b"a longer answer" }));
        assert_eq!(frame[..12], [2, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 2]);
        for bit in 8 * IP..8 * length {
            let mut damaged = frame[..length].to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(parse(&damaged).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn short_frames_are_rejected() {
        let frame = query();
        (0..frame.len()).for_each(|length| assert_eq!(parse(&frame[..length]), Err(FrameError::Short)));
    }
}
