//! EDNS data of a query (RFC 6891), with client subnet (RFC 7871) and cookies (RFC 7873).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::num::NonZeroU16;

use super::{COOKIE_LENGTH, option};

/// Length of an EDNS option's code and length fields.
pub(super) const OPTION_HEADER_LENGTH: usize = 4;
/// Length of a client-subnet option's fields in front of the address.
pub(super) const SUBNET_HEADER_LENGTH: usize = 4;

/// Length of a client cookie (RFC 7873 section 4.1).
pub(super) const CLIENT_COOKIE_LENGTH: usize = 8;

/// OPT record of a query (RFC 6891), reduced to the fields that Signpost uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Edns {
    pub version: u8,
    pub payload: u16,
    pub dnssec_ok: bool,
    /// True if the query contains an NSID option (RFC 5001).
    pub nsid: bool,
    /// True if the query contains an edns-tcp-keepalive option (RFC 7828).
    pub keepalive: bool,
    /// True if the edns-tcp-keepalive option has a value, which only responses may have.
    pub keepalive_value: bool,
    pub subnet: Option<ClientSubnet>,
    pub cookie: Option<CookiePosition>,
}

impl Edns {
    /// Returns the length of the COOKIE option in the response; 0 if it has none.
    #[inline(always)]
    pub fn cookie_octet_count(&self) -> usize {
        if self.cookie.is_some() { OPTION_HEADER_LENGTH + COOKIE_LENGTH } else { 0 }
    }
}

/// Position of the value of a valid COOKIE option (RFC 7873) in its query. The cookie itself would make [`Edns`] much
/// larger.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CookiePosition(NonZeroU16);

/// Cookies of a query (RFC 7873).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueryCookie {
    /// Client cookie (8 octets), then server cookie (16). Zeros replace a server cookie that is absent or of another size.
    pub octets: [u8; COOKIE_LENGTH],
    pub server: ServerCookieForm,
}

/// Form of the server cookie in a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerCookieForm {
    /// The query has only a client cookie.
    Missing,
    /// The server cookie has 16 octets, like those of this server (RFC 9018).
    Interoperable,
    /// The server cookie has another length, so it is from another server.
    Foreign,
}

impl CookiePosition {
    /// Returns the position of a COOKIE option's value that starts `offset` octets into the query; `None` for the offset 0.
    #[inline(always)]
    pub(super) fn new(offset: usize) -> Option<CookiePosition> {
        NonZeroU16::new(offset as u16).map(CookiePosition)
    }

    /// Reads the cookies from the query, which must be unchanged since it was parsed.
    #[inline(always)]
    pub fn read(self, message: &[u8]) -> QueryCookie {
        let at = usize::from(self.0.get());
        // The length is below 256, so it is in the octet before the value.
        let length = usize::from(message[at - 1]);
        let value = &message[at..at + length];
        let mut octets = [0; COOKIE_LENGTH];
        let server = match value.first_chunk() {
            Some(whole) if length == COOKIE_LENGTH => {
                octets = *whole;
                ServerCookieForm::Interoperable
            }
            _ => {
                octets[..CLIENT_COOKIE_LENGTH].copy_from_slice(&value[..CLIENT_COOKIE_LENGTH]);
                if length == CLIENT_COOKIE_LENGTH { ServerCookieForm::Missing } else { ServerCookieForm::Foreign }
            }
        };
        QueryCookie { octets, server }
    }
}

/// Client-subnet option (RFC 7871): the network of the client for which a resolver sends the query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientSubnet {
    /// FAMILY field of the option: 1 for IPv4, 2 for IPv6, or 0 if the option has no address.
    pub(super) family: u8,
    /// SOURCE PREFIX-LENGTH: number of address bits that the option contains.
    pub(super) source: u8,
    /// Address, with zeros after the prefix.
    pub(super) address: [u8; 16],
}

impl ClientSubnet {
    /// Returns the first address of the subnet, or `None` if the client withholds its address (RFC 7871
    /// section 7.1.2).
    #[inline]
    pub fn address(&self) -> Option<IpAddr> {
        match (self.source, self.family) {
            (0, _) | (_, 0) => None,
            (_, 1) => Some(Ipv4Addr::from(*self.address.first_chunk().expect("the array has 16 octets")).into()),
            _ => Some(Ipv6Addr::from(self.address).into()),
        }
    }

    /// Returns the length of the option in a response.
    #[inline]
    pub fn octet_count(&self) -> usize {
        OPTION_HEADER_LENGTH + SUBNET_HEADER_LENGTH + usize::from(self.source).div_ceil(8)
    }

    /// Writes the option for a response: the query's option with SCOPE PREFIX-LENGTH. `target` is
    /// [`octet_count`](ClientSubnet::octet_count) octets long.
    #[inline(always)]
    pub fn write(&self, target: &mut [u8], scope: u8) {
        let (head, address) = target.split_at_mut(OPTION_HEADER_LENGTH + SUBNET_HEADER_LENGTH);
        let length = (SUBNET_HEADER_LENGTH + address.len()) as u8;
        head.copy_from_slice(&[0, option::CLIENT_SUBNET as u8, 0, length, 0, self.family, self.source, scope]);
        // Most subnets have 24 bits. A constant length is copied without a function call.
        match address.as_mut_array::<3>() {
            Some(address) => *address = *self.address.first_chunk().expect("the array has 16 octets"),
            None => address.copy_from_slice(&self.address[..address.len()]),
        }
    }
}
