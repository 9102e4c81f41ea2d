//! UDP datagrams as Ethernet frames on a [`VethPair`]. A test can choose each source address and each checksum, and
//! sees the checksums of replies, which the kernel does not always verify on virtual interfaces.
#![allow(unsafe_code, reason = "binds a packet socket")]

use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use socket2::{Domain, Socket, Type};

use crate::veth::{CLIENT, SERVER, VethPair};

/// Length of the Ethernet header in octets.
pub const ETHERNET_HEADER: usize = 14;
/// Length of the UDP header in octets. Its last two octets are the checksum.
pub const UDP_HEADER: usize = 8;
const IPV4: [u8; 2] = [0x08, 0x00];
const IPV6: [u8; 2] = [0x86, 0xdd];
const UDP: u8 = 17;
const HOP_LIMIT: u8 = 64;
/// Octets after each packet, as Ethernet adds them to short frames. The server must ignore them.
const PADDING: usize = 16;
/// Longest wait for a reply, on a loaded machine.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// Packet socket on the client's interface.
pub struct FrameClient {
    socket: Socket,
}

/// UDP datagram from the server.
#[derive(Debug, Clone)]
pub struct FrameReply {
    pub source: SocketAddr,
    pub destination: SocketAddr,
    pub payload: Vec<u8>,
    /// True if the UDP checksum is present and correct, and the checksum of an IPv4 header is correct. Replies from
    /// the kernel's sockets have no complete checksum on veth.
    pub has_valid_checksums: bool,
}

impl FrameClient {
    pub fn open(pair: &VethPair) -> FrameClient {
        FrameClient { socket: pair.client.enter(open_packet_socket).expect("root can open a packet socket") }
    }

    /// Sends a frame, followed by padding.
    pub fn send(&self, frame: &[u8]) {
        self.socket.send(&[frame, &[0xa5; PADDING]].concat()).expect("the interface accepts the frame");
    }

    /// Returns the next UDP datagram from the server, or `None` after `timeout`. Panics if its lengths are wrong.
    pub fn receive(&self, timeout: Duration) -> Option<FrameReply> {
        let end = Instant::now() + timeout;
        let mut frame = [0; 2048];
        loop {
            // A timeout of zero would mean no timeout.
            let left = end.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
            self.socket.set_read_timeout(Some(left)).expect("the timeout is valid");
            match (&self.socket).read(&mut frame).map(|length| decode(&frame[..length])) {
                Ok(Some(reply)) => return Some(reply),
                Ok(None) => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return None,
                Err(error) => panic!("cannot receive a frame: {error}"),
            }
        }
    }

    /// Sends a datagram and returns the reply. Panics if there is none, or if it has other addresses.
    pub fn exchange(&self, client: SocketAddr, server: SocketAddr, payload: &[u8]) -> FrameReply {
        self.send(&encode(client, server, payload));
        let reply = self.receive(REPLY_TIMEOUT);
        let reply = reply.unwrap_or_else(|| panic!("no reply from {server} to {client} for {payload:02x?}"));
        assert_eq!((reply.source, reply.destination), (server, client), "addresses of {reply:02x?}");
        reply
    }
}

fn open_packet_socket() -> io::Result<Socket> {
    let socket = Socket::new(Domain::PACKET, Type::RAW, None)?;
    let index = rustix::net::netdevice::name_to_index(&socket, CLIENT.interface)?;
    let address = libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: (libc::ETH_P_ALL as u16).to_be(),
        sll_ifindex: index.cast_signed(),
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 0,
        sll_addr: [0; 8],
    };
    let length = size_of_val(&address) as libc::socklen_t;
    // SAFETY: `address` has `length` octets and outlives the call.
    let result = unsafe { libc::bind(socket.as_raw_fd(), (&raw const address).cast(), length) };
    if result == 0 { Ok(socket) } else { Err(io::Error::last_os_error()) }
}

/// Returns a frame from the client's interface to the server's, with correct checksums.
pub fn encode(source: SocketAddr, destination: SocketAddr, payload: &[u8]) -> Vec<u8> {
    encode_with_options(source, destination, &[], payload)
}

/// Returns a frame like [`encode`]. `options` are IPv4 options, or an IPv6 header with destination options.
pub fn encode_with_options(source: SocketAddr, destination: SocketAddr, options: &[u8], payload: &[u8]) -> Vec<u8> {
    const DESTINATION_OPTIONS: u8 = 60;
    let addresses = [octets(source.ip()), octets(destination.ip())].concat();
    let fields = [source.port(), destination.port(), (UDP_HEADER + payload.len()) as u16, 0];
    let mut udp = [fields.map(u16::to_be_bytes).as_flattened(), payload].concat();
    // A checksum of zero is sent as 0xffff (RFC 768).
    let checksum = Some(!udp_sum(&addresses, &udp)).filter(|checksum| *checksum != 0).unwrap_or(0xffff);
    udp[6..8].copy_from_slice(&checksum.to_be_bytes());
    let (ether_type, header) = if source.is_ipv4() {
        let header_length = 20 + options.len();
        let [high, low] = ((header_length + udp.len()) as u16).to_be_bytes();
        let fixed = [0x40 | (header_length / 4) as u8, 0, high, low, 0, 0, 0, 0, HOP_LIMIT, UDP, 0, 0];
        let mut header = [&fixed[..], &addresses, options].concat();
        let checksum = !sum(&header);
        header[10..12].copy_from_slice(&checksum.to_be_bytes());
        (IPV4, header)
    } else {
        let [high, low] = ((options.len() + udp.len()) as u16).to_be_bytes();
        let next_header = if options.is_empty() { UDP } else { DESTINATION_OPTIONS };
        (IPV6, [&[0x60, 0, 0, 0, high, low, next_header, HOP_LIMIT][..], &addresses, options].concat())
    };
    [&SERVER.mac[..], &CLIENT.mac, &ether_type, &header, &udp].concat()
}

/// Returns the UDP datagram in a frame from the server to the client, or `None` for all other frames.
fn decode(frame: &[u8]) -> Option<FrameReply> {
    let (ethernet, packet) = frame.split_at(ETHERNET_HEADER);
    if ethernet[..6] != CLIENT.mac || ethernet[6..12] != SERVER.mac {
        return None;
    }
    let number = |octets: &[u8], at: usize| u16::from_be_bytes([octets[at], octets[at + 1]]);
    let (addresses, udp, is_header_valid) = match [ethernet[12], ethernet[13]] {
        IPV4 if packet[9] == UDP => {
            assert_eq!(usize::from(number(packet, 2)), packet.len(), "IPv4 length of {frame:02x?}");
            (&packet[12..20], &packet[20..], sum(&packet[..20]) == 0xffff)
        }
        IPV6 if packet[6] == UDP => {
            assert_eq!(usize::from(number(packet, 4)), packet.len() - 40, "IPv6 length of {frame:02x?}");
            (&packet[8..40], &packet[40..], true)
        }
        _ => return None,
    };
    assert_eq!(usize::from(number(udp, 4)), udp.len(), "UDP length of {frame:02x?}");
    let (source, destination) = addresses.split_at(addresses.len() / 2);
    Some(FrameReply {
        source: SocketAddr::new(address(source), number(udp, 0)),
        destination: SocketAddr::new(address(destination), number(udp, 2)),
        payload: udp[UDP_HEADER..].to_vec(),
        has_valid_checksums: is_header_valid && number(udp, 6) != 0 && udp_sum(addresses, udp) == 0xffff,
    })
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

fn address(octets: &[u8]) -> IpAddr {
    let ipv4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    ipv4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from)).expect("an address has 4 or 16 octets")
}

/// Returns the sum of a UDP datagram and its pseudo-header.
fn udp_sum(addresses: &[u8], udp: &[u8]) -> u16 {
    sum(&[addresses, &[0, UDP], &(udp.len() as u16).to_be_bytes(), udp].concat())
}

/// Returns the ones' complement sum of 16-bit words (RFC 1071).
fn sum(octets: &[u8]) -> u16 {
    // Tests compute millions of sums without optimisation, where iterators are slow.
    let mut total = 0_u32;
    let mut rest = octets;
    while let [high, low, tail @ ..] = rest {
        (total, rest) = (total + ((*high as u32) << 8 | *low as u32), tail);
    }
    total += rest.first().map_or(0, |high| u32::from(*high) << 8);
    while total > 0xffff {
        total = (total & 0xffff) + (total >> 16);
    }
    total as u16
}
