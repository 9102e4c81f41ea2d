//! Header of the PROXY protocol, version 2, by which a proxy passes on the address of its client. The header
//! precedes the query in a datagram, and the first query of a TCP connection.
//!
//! The specification is `proxy-protocol.txt` of HAProxy, section 2.2.

use std::net::{IpAddr, SocketAddr};

const SIGNATURE: [u8; 12] = *b"\r\n\r\n\0\r\nQUIT\n";
/// Length in octets of the fixed part of a PROXY protocol v2 header, which precedes the addresses.
const FIXED_LENGTH: usize = 16;
/// Maximum length of a header in octets, including its extensions (TLVs). A header fits into the smallest TCP
/// segment that every host accepts.
pub const MAX_PROXY_HEADER: usize = 536;
/// Header of a query that the proxy itself sends (command LOCAL), for example as a health check.
pub const LOCAL_PROXY_HEADER: [u8; FIXED_LENGTH] = *b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProxyHeader {
    /// Length of the header in octets; 0: the query has none.
    pub length: usize,
    /// Address of the client. `None`: it is the peer's address, because the peer sent the query itself or does
    /// not know its client's IP address.
    pub client: Option<SocketAddr>,
}

/// Reason why a query is not answered because of its PROXY header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProxyHeaderError {
    /// The header of a proxy is missing or malformed.
    Invalid,
    /// The header is longer than [`MAX_PROXY_HEADER`].
    TooLong,
    /// The peer sent a header, but is not a known proxy.
    UnknownProxy,
}

impl ProxyHeader {
    /// Reads the PROXY header at the start of a datagram or connection. Returns `None` if more octets are needed.
    ///
    /// `is_proxy` is true if the peer is a known proxy. It must then send a header, and other peers must not. The receiver
    /// never guesses whether there is one (section 2 of the specification), because anybody could then forge an address.
    pub fn read(octets: &[u8], is_proxy: bool) -> Result<Option<ProxyHeader>, ProxyHeaderError> {
        let compared = octets.len().min(SIGNATURE.len());
        if octets[..compared] != SIGNATURE[..compared] {
            let no_header = ProxyHeader { length: 0, client: None };
            return if is_proxy { Err(ProxyHeaderError::Invalid) } else { Ok(Some(no_header)) };
        }
        if compared < SIGNATURE.len() {
            return Ok(None);
        }
        // The signature is not the start of a query: it would have 13 questions.
        if !is_proxy {
            return Err(ProxyHeaderError::UnknownProxy);
        }
        let Some((fixed, rest)) = octets.split_first_chunk::<FIXED_LENGTH>() else { return Ok(None) };
        let [.., version_and_command, family_and_protocol, high, low] = *fixed;
        let is_local = match version_and_command {
            0x20 => true,
            0x21 => false,
            _ => return Err(ProxyHeaderError::Invalid),
        };
        let rest_length = usize::from(u16::from_be_bytes([high, low]));
        let length = FIXED_LENGTH + rest_length;
        if length > MAX_PROXY_HEADER {
            return Err(ProxyHeaderError::TooLong);
        }
        let Some(addresses) = rest.get(..rest_length) else { return Ok(None) };
        let client = if is_local { None } else { read_client(family_and_protocol, addresses)? };
        Ok(Some(ProxyHeader { length, client }))
    }
}

/// Reads the client's address, which precedes the extensions. TCP and UDP are treated alike, because a proxy may
/// use another transport than its client.
fn read_client(family_and_protocol: u8, addresses: &[u8]) -> Result<Option<SocketAddr>, ProxyHeaderError> {
    // Source address, destination address, source port, destination port.
    let client = match family_and_protocol {
        0x11 | 0x12 => addresses
            .first_chunk::<12>()
            .map(|&[a, b, c, d, _, _, _, _, high, low, ..]| (IpAddr::from([a, b, c, d]), [high, low])),
        0x21 | 0x22 => addresses.first_chunk::<36>().and_then(|block| {
            let (source, rest) = block.split_first_chunk::<16>()?;
            // A proxy with a socket for both families reports IPv4 clients as mapped addresses.
            Some((IpAddr::from(*source).to_canonical(), [rest[16], rest[17]]))
        }),
        // Unknown family or protocol, and Unix sockets. A receiver may then use the address of the peer.
        0x00..=0x02 | 0x10 | 0x20 | 0x30..=0x32 => return Ok(None),
        _ => None,
    };
    let (ip, port) = client.ok_or(ProxyHeaderError::Invalid)?;
    Ok(Some(SocketAddr::new(ip, u16::from_be_bytes(port))))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns a header with this version and command, family and protocol, and content.
    fn header(command: u8, family: u8, content: &[u8]) -> Vec<u8> {
        let length = u16::try_from(content.len()).unwrap().to_be_bytes();
        [&SIGNATURE[..], &[command, family], &length, content].concat()
    }

    /// Returns the addresses 192.0.2.7 and 198.51.100.1 with the ports 4096 and 53.
    fn ipv4() -> Vec<u8> {
        vec![192, 0, 2, 7, 198, 51, 100, 1, 0x10, 0, 0, 53]
    }

    fn ipv6(source: &str) -> Vec<u8> {
        let octets = |address: &str| address.parse::<std::net::Ipv6Addr>().unwrap().octets();
        [&octets(source)[..], &octets("2001:db8::53"), &[0x10, 0, 0, 53]].concat()
    }

    #[test]
    fn the_client_is_read() {
        // An extension of type NOOP with two octets.
        let extension = [4, 0, 2, 9, 9];
        let cases = [
            (header(0x21, 0x12, &ipv4()), Some("192.0.2.7:4096")),
            (header(0x21, 0x11, &[&ipv4()[..], &extension].concat()), Some("192.0.2.7:4096")),
            (header(0x21, 0x22, &ipv6("2001:db8::7")), Some("[2001:db8::7]:4096")),
            (header(0x21, 0x21, &[&ipv6("2001:db8::7")[..], &extension].concat()), Some("[2001:db8::7]:4096")),
            (header(0x21, 0x21, &ipv6("::ffff:192.0.2.7")), Some("192.0.2.7:4096")),
            // LOCAL: the family and the addresses are ignored.
            (LOCAL_PROXY_HEADER.to_vec(), None),
            (header(0x20, 0x11, &ipv4()), None),
            (header(0x20, 0xFF, &[7; 5]), None),
            // AF_UNSPEC and AF_UNIX.
            (header(0x21, 0x00, &[]), None),
            (header(0x21, 0x00, &extension), None),
            (header(0x21, 0x31, &[b'/'; 216]), None),
            (header(0x21, 0x32, &[b'/'; 216]), None),
        ];
        for (octets, client) in cases {
            let expected = ProxyHeader { length: octets.len(), client: client.map(|client| client.parse().unwrap()) };
            let message = [&octets[..], b"query"].concat();
            assert_eq!(ProxyHeader::read(&message, true), Ok(Some(expected)), "{octets:?}");
            assert_eq!(ProxyHeader::read(&message, false), Err(ProxyHeaderError::UnknownProxy), "{octets:?}");
            for end in 0..octets.len() {
                assert_eq!(ProxyHeader::read(&octets[..end], true), Ok(None), "{:?}", &octets[..end]);
            }
        }
    }

    #[test]
    fn invalid_headers_are_rejected() {
        let invalid = [
            // Versions 1 and 3, and an unknown command.
            b"PROXY TCP4 192.0.2.7 198.51.100.1 4096 53\r\n".to_vec(),
            header(0x11, 0x11, &ipv4()),
            header(0x31, 0x11, &ipv4()),
            header(0x22, 0x11, &ipv4()),
            // Unknown family, unknown protocol.
            header(0x21, 0x41, &ipv4()),
            header(0x21, 0x13, &ipv4()),
            // The addresses are longer than the header.
            header(0x21, 0x11, &ipv4()[..11]),
            header(0x21, 0x22, &ipv4()),
            // A query without a header.
            b"\0\x07\0\0\0\x01\0\0\0\0\0\0\x07nowhere\0\0\x01\0\x01".to_vec(),
        ];
        for octets in invalid {
            assert_eq!(ProxyHeader::read(&octets, true), Err(ProxyHeaderError::Invalid), "{octets:?}");
        }
    }

    #[test]
    fn the_length_is_limited() {
        let with_extensions = |length| {
            let mut content = ipv4();
            content.resize(length - FIXED_LENGTH, 4);
            header(0x21, 0x11, &content)
        };
        let longest = ProxyHeader::read(&with_extensions(MAX_PROXY_HEADER), true).unwrap().unwrap();
        assert_eq!((longest.length, longest.client), (MAX_PROXY_HEADER, Some("192.0.2.7:4096".parse().unwrap())));
        let too_long = with_extensions(MAX_PROXY_HEADER + 1);
        assert_eq!(ProxyHeader::read(&too_long, true), Err(ProxyHeaderError::TooLong));
        // The limit applies before the whole header has arrived.
        assert_eq!(ProxyHeader::read(&too_long[..FIXED_LENGTH], true), Err(ProxyHeaderError::TooLong));
    }

    /// Returns random octets, most of which start like a header.
    fn octets() -> impl Strategy<Value = Vec<u8>> {
        let random = || prop::collection::vec(any::<u8>(), 0..700);
        let command = prop_oneof![4 => 0x20..=0x21_u8, 1 => any::<u8>()];
        let family = prop_oneof![4 => 0x00..=0x33_u8, 1 => any::<u8>()];
        let high = prop_oneof![4 => Just(0), 1 => 1..=3_u8];
        let likely = (command, family, high, any::<u8>(), random()).prop_map(|(command, family, high, low, rest)| {
            [&SIGNATURE[..], &[command, family, high, low], &rest].concat()
        });
        prop_oneof![1 => random(), 9 => likely]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4_000))]
        #[test]
        fn random_octets_have_a_consistent_result(octets in octets(), more in any::<[u8; 8]>()) {
            let result = ProxyHeader::read(&octets, true);
            if let Ok(Some(header)) = result {
                prop_assert!(octets.starts_with(&SIGNATURE));
                prop_assert!((FIXED_LENGTH..=MAX_PROXY_HEADER.min(octets.len())).contains(&header.length));
                // The query does not affect the header.
                prop_assert_eq!(ProxyHeader::read(&octets[..header.length], true), result);
                prop_assert_eq!(ProxyHeader::read(&octets[..header.length - 1], true), Ok(None));
            }
            // Later octets do not change a decision.
            if result != Ok(None) {
                prop_assert_eq!(ProxyHeader::read(&[&octets[..], &more].concat(), true), result);
            }
            let other_peer = ProxyHeader::read(&octets, false);
            let has_signature = octets.starts_with(&SIGNATURE);
            prop_assert_eq!(other_peer == Err(ProxyHeaderError::UnknownProxy), has_signature);
            let no_header = ProxyHeader { length: 0, client: None };
            prop_assert!(has_signature || [Ok(None), Ok(Some(no_header))].contains(&other_peer));
        }
    }
}
