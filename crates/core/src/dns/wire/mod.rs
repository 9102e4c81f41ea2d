//! DNS messages: parser for queries and writer for responses. Both work on slices and do not allocate. A query may
//! follow a header of the PROXY protocol.

pub mod batch;
mod edns;
mod plain_query;
mod proxy_header;
pub mod query;
pub(crate) mod record;
pub mod response;

pub use edns::{ClientSubnet, Edns, QueryCookie, ServerCookieForm};
pub use plain_query::{NamePart, PlainQuery};
pub use proxy_header::{LOCAL_PROXY_HEADER, MAX_PROXY_HEADER, ProxyHeader, ProxyHeaderError};
pub use query::{DropReason, FormatError, Question, RequestHeader, parse};
pub use response::MessageWriter;

/// Length of the message header (RFC 1035 section 4.1.1).
pub const HEADER_LENGTH: usize = 12;
/// Compression pointer (RFC 1035 section 4.1.4) to the name of the question, which always follows the header.
pub const QUESTION_POINTER: [u8; 2] = [0xC0, HEADER_LENGTH as u8];
/// Largest UDP response: 1280, the minimum IPv6 MTU, less the IPv6 and UDP headers (DNS flag day 2020).
pub const MAX_UDP_PAYLOAD: usize = 1232;
/// Largest UDP response to a query without EDNS (RFC 1035 section 4.2.1).
pub const MIN_UDP_PAYLOAD: usize = 512;
/// Largest message over TCP (RFC 1035 section 4.2.2).
pub const MAX_TCP_MESSAGE: usize = 65_535;

/// Length of a client cookie (RFC 7873) with an interoperable server cookie (RFC 9018).
pub const COOKIE_LENGTH: usize = 24;
/// Length of an OPT record without options, in octets.
pub const OPT_LENGTH: usize = 11;

/// Resource record types, named as in the IANA registry.
pub mod rtype {
    pub const A: u16 = 1;
    pub const NS: u16 = 2;
    pub const CNAME: u16 = 5;
    pub const SOA: u16 = 6;
    pub const AAAA: u16 = 28;
    pub const SRV: u16 = 33;
    pub const DNAME: u16 = 39;
    pub const OPT: u16 = 41;
    pub const DS: u16 = 43;
    pub const RRSIG: u16 = 46;
    pub const NSEC: u16 = 47;
    pub const DNSKEY: u16 = 48;
    pub const CDS: u16 = 59;
    pub const CDNSKEY: u16 = 60;
    pub const TXT: u16 = 16;
    pub const SVCB: u16 = 64;
    pub const HTTPS: u16 = 65;
    pub const NXNAME: u16 = 128;
    pub const TKEY: u16 = 249;
    pub const TSIG: u16 = 250;
    pub const IXFR: u16 = 251;
    pub const AXFR: u16 = 252;
    pub const MAILB: u16 = 253;
    pub const MAILA: u16 = 254;
    pub const ANY: u16 = 255;
}

pub mod class {
    pub const IN: u16 = 1;
    pub const CH: u16 = 3;
    pub const ANY: u16 = 255;
}

/// EDNS option codes.
pub mod option {
    pub const NSID: u16 = 3;
    pub const CLIENT_SUBNET: u16 = 8;
    pub const COOKIE: u16 = 10;
    pub const TCP_KEEPALIVE: u16 = 11;
    pub const EXTENDED_ERROR: u16 = 15;
}

/// Response codes. Codes from 16 on need an OPT record (RFC 6891 section 6.1.3).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Rcode {
    NoError = 0,
    FormErr = 1,
    ServFail = 2,
    NxDomain = 3,
    NotImp = 4,
    Refused = 5,
    YxDomain = 6,
    BadVers = 16,
    BadCookie = 23,
}

/// Extended errors (RFC 8914) that this server returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ExtendedError {
    /// The current objects of a cluster with this service are not loaded yet, so the answer contains data
    /// from the cluster's snapshot.
    StaleAnswer = 3,
    /// The objects of a cluster that could have this service are not loaded yet.
    NotReady = 14,
    Prohibited = 18,
    /// The name is in no zone of this server.
    NotAuthoritative = 20,
    NotSupported = 21,
    InvalidQueryType = 30,
}

#[inline]
pub fn read_u16(bytes: &[u8], at: usize) -> u16 {
    u16::from_be_bytes([bytes[at], bytes[at + 1]])
}

/// Returns a compression pointer (RFC 1035 section 4.1.4). Pointers reach only the first 16,384 octets of a message.
#[inline]
pub fn pointer_to(offset: usize) -> [u8; 2] {
    debug_assert!(offset < 0x4000);
    (0xC000 | offset as u16).to_be_bytes()
}
