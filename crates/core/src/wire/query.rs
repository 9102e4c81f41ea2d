//! Parser for DNS queries. Time and memory are limited by the length of the message.

use std::hint::cold_path;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::num::NonZeroU16;
use std::ops::RangeInclusive;

use super::{COOKIE_LENGTH, HEADER_LENGTH, OPT_LENGTH, option, read_u16, rtype};
use crate::names::MAX_NAME_LENGTH;

/// Maximum number of label offsets of one name. A name of 255 octets has at most 127 labels before the root,
/// and a power of two avoids a bounds check.
const MAX_OFFSETS: usize = 128;

/// Length of an EDNS option's code and length fields.
const OPTION_HEADER_LENGTH: usize = 4;
/// Length of a client-subnet option's fields in front of the address.
const SUBNET_HEADER_LENGTH: usize = 4;

/// Number of octets that are converted to lower case together.
pub(super) const LOWERCASE_BLOCK: usize = 16;

/// Reason for not answering a message at all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DropReason {
    /// The message is shorter than a header.
    TooShort,
    /// The message is a response. An answer to it could start a loop.
    Response,
    /// The client's network has exceeded the limit for responses.
    RateLimit,
}

/// Reason for not answering a question. The response code is FORMERR, except for [`FormatError::CookieOnly`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FormatError {
    /// Missing, incomplete or second question. The response cannot repeat it.
    Question,
    /// The records after the question are malformed.
    Records,
    /// There is no question, but a cookie. This is a valid query for a server cookie (RFC 7873 section 5.4).
    CookieOnly,
}

/// Length of a client cookie (RFC 7873 section 4.1).
const CLIENT_COOKIE_LENGTH: usize = 8;
/// Permitted lengths of the option's value with a server cookie (RFC 7873 section 4.2).
const LONG_COOKIE: RangeInclusive<usize> = 16..=40;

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
    /// Client cookie, followed by the server cookie if it has 16 octets, otherwise by zeros.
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
    /// Returns the position for a value that starts at this offset. Messages have at most 65,535 octets.
    #[inline(always)]
    fn new(offset: usize) -> Option<CookiePosition> {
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
    /// FAMILY: 1 for IPv4, 2 for IPv6, or 0.
    family: u8,
    /// SOURCE PREFIX-LENGTH: number of address bits that the option contains.
    source: u8,
    /// Address, with zeros after the prefix.
    address: [u8; 16],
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

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RequestHeader {
    pub opcode: u8,
    pub edns: Option<Edns>,
    pub format_error: Option<FormatError>,
}

/// Question of a query, with its name in lower case. Each worker reuses one instance. The order of the fields
/// puts the used ones into few cache lines, because most names are short.
#[repr(C)]
pub struct Question {
    pub qtype: u16,
    pub qclass: u16,
    /// End of the question in the message.
    pub end: usize,
    length: usize,
    labels: usize,
    offsets: [u8; MAX_OFFSETS],
    /// Name in wire format, followed by arbitrary octets.
    name: [u8; MAX_NAME_LENGTH],
}

impl Question {
    pub fn new() -> Question {
        Question {
            name: [0; MAX_NAME_LENGTH],
            length: 1,
            offsets: [0; MAX_OFFSETS],
            labels: 0,
            qtype: 0,
            qclass: 0,
            end: HEADER_LENGTH,
        }
    }

    /// Returns the name in wire format and lower case, including the root label.
    #[inline]
    pub fn name(&self) -> &[u8] {
        &self.name[..self.length]
    }

    /// Returns the number of labels without the root.
    #[inline]
    pub fn label_count(&self) -> usize {
        self.labels
    }

    /// Returns the offset in the name of its last `count` labels.
    #[inline]
    pub fn suffix_at(&self, count: usize) -> usize {
        debug_assert!(count <= self.labels);
        if count == 0 { self.length - 1 } else { usize::from(self.offsets[(self.labels - count) % MAX_OFFSETS]) }
    }

    /// Returns the last `count` labels and the root.
    #[inline]
    pub fn suffix(&self, count: usize) -> &[u8] {
        &self.name[self.suffix_at(count)..self.length]
    }

    /// Returns the last `count` labels without the last `without` of them.
    #[inline]
    pub fn part(&self, count: usize, without: usize) -> &[u8] {
        &self.name[self.suffix_at(count)..self.suffix_at(without)]
    }

    /// Returns the octets of the name from `start` to before `end`.
    #[inline]
    pub fn between(&self, [start, end]: [u8; 2]) -> &[u8] {
        &self.name[usize::from(start)..usize::from(end)]
    }

    /// Returns the labels in front of the last `count` ones.
    #[inline]
    pub fn prefix(&self, count: usize) -> &[u8] {
        &self.name[..self.suffix_at(count)]
    }

    /// Reads the uncompressed name at `at` and returns its end, or `None` if it is malformed.
    #[inline(always)]
    pub fn read_name(&mut self, message: &[u8], at: usize) -> Option<usize> {
        let message = message.get(at..)?;
        // No name is longer. Label lengths above 63 are compression pointers, which a question cannot
        // contain, or unused label types.
        let room = &message[..message.len().min(MAX_NAME_LENGTH)];
        let (labels, length) = 'name: {
            let mut here = 0;
            for labels in 0..MAX_OFFSETS {
                let length = *room.get(here)?;
                // Accepts 1 to 63 with a single comparison.
                if length.wrapping_sub(1) > 62 {
                    match length {
                        0 => break 'name (labels, here + 1),
                        _ => return None,
                    }
                }
                // Offsets are below 255.
                self.offsets[labels] = here as u8;
                here += 1 + usize::from(length);
            }
            return None;
        };
        (self.labels, self.length) = (labels, length);
        copy_lowercase(&room[..length], &mut self.name);
        Some(at + length)
    }
}

/// Copies a name and converts it to lower case. Length octets are at most 63 and therefore not changed. `to`
/// is at least as long as `from`; octets after the name get arbitrary values.
#[inline(never)]
fn copy_lowercase(from: &[u8], to: &mut [u8; MAX_NAME_LENGTH]) {
    // Whole blocks need few instructions. The last block overlaps the previous one.
    let Some(last) = from.last_chunk::<LOWERCASE_BLOCK>() else {
        for (to, from) in to.iter_mut().zip(from) {
            *to = from.to_ascii_lowercase();
        }
        return;
    };
    for (to, from) in to.as_chunks_mut::<LOWERCASE_BLOCK>().0.iter_mut().zip(from.as_chunks::<LOWERCASE_BLOCK>().0) {
        *to = lowercase_block(from);
    }
    if let Some(to) = to[..from.len()].last_chunk_mut() {
        *to = lowercase_block(last);
    }
}

#[inline(always)]
pub(super) fn lowercase_block(block: &[u8; LOWERCASE_BLOCK]) -> [u8; LOWERCASE_BLOCK] {
    // A loop and not `map`: its closures might not be inlined.
    let mut lowered = *block;
    for octet in &mut lowered {
        // Detects the 26 upper-case letters with a single comparison: the addition makes them the lowest
        // signed numbers.
        let is_upper = (octet.wrapping_add(0x80 - b'A') as i8) < i8::MIN + 26;
        *octet |= u8::from(is_upper) << 5;
    }
    lowered
}

impl Default for Question {
    fn default() -> Self {
        Question::new()
    }
}

/// Parses a message into `query` and `request`. After an `Err`, both are unchanged. After [`FormatError::Question`] and
/// [`FormatError::CookieOnly`], the name in `query` is undefined.
#[inline(always)]
pub fn parse(message: &[u8], query: &mut Question, request: &mut RequestHeader) -> Result<(), DropReason> {
    if message.len() < HEADER_LENGTH {
        return Err(DropReason::TooShort);
    }
    if message[2] & 0x80 != 0 {
        return Err(DropReason::Response);
    }
    (request.opcode, request.edns, request.format_error) = (message[2] >> 3 & 0x0F, None, None);
    query.end = HEADER_LENGTH;
    if read_u16(message, 4) != 1 || read_question(message, query).is_none() {
        cold_path();
        request.format_error = Some(match read_cookie_query(message) {
            Some(edns) => {
                request.edns = Some(edns);
                FormatError::CookieOnly
            }
            None => FormatError::Question,
        });
        return Ok(());
    }
    if message[6..HEADER_LENGTH] != [0; 6] && read_additional(message, query.end, &mut request.edns).is_none() {
        request.format_error = Some(FormatError::Records);
    }
    Ok(())
}

/// Returns the EDNS data of a query without a question but with a cookie (RFC 7873 section 5.4).
fn read_cookie_query(message: &[u8]) -> Option<Edns> {
    let mut edns = None;
    if read_u16(message, 4) == 0 {
        read_records(message, HEADER_LENGTH, &mut edns)?;
    }
    edns.filter(|edns| edns.cookie.is_some())
}

/// Reads the records after the question, which ends at `at`. Returns `None` if they are malformed.
#[inline(always)]
pub(super) fn read_additional(message: &[u8], at: usize, edns: &mut Option<Edns>) -> Option<()> {
    if read_common_opt(message, at, edns) {
        return Some(());
    }
    cold_path();
    read_records(message, at, edns)
}

#[inline(always)]
fn read_question(message: &[u8], query: &mut Question) -> Option<()> {
    let end = query.read_name(message, HEADER_LENGTH)?;
    if message.len() < end + 4 {
        return None;
    }
    query.qtype = read_u16(message, end);
    query.qclass = read_u16(message, end + 2);
    query.end = end + 4;
    Some(())
}

/// Reads the OPT record if it has the usual form and is the only record after the question. Usual are version 0 and
/// either no option, a cookie without or with a server cookie of 16 octets, or a client subnet with an IPv4 /24.
/// Returns false for all other messages; [`read_records`] reads those.
#[inline(always)]
fn read_common_opt(message: &[u8], at: usize, edns: &mut Option<Edns>) -> bool {
    // Several octets are compared as one number, in which the variable bits are masked out.
    const ADDITIONAL: [u8; 6] = [0, 0, 0, 0, 0, 1];
    const HEAD: u64 = u64::from_be_bytes([0, 0, rtype::OPT as u8, 0, 0, 0, 0, 0]);
    const HEAD_MASK: u64 = u64::from_be_bytes([0xFF, 0xFF, 0xFF, 0, 0, 0, 0xFF, 0]);
    const COOKIE: u8 = option::COOKIE as u8;
    const SHORT: u8 = CLIENT_COOKIE_LENGTH as u8;
    const LONG: u8 = COOKIE_LENGTH as u8;
    const SUBNET: u64 = u64::from_be_bytes([0, 11, 0, option::CLIENT_SUBNET as u8, 0, 7, 0, 1]);
    let Some((head, rest)) = message.get(at..).and_then(<[u8]>::split_first_chunk::<8>) else { return false };
    if message[6..HEADER_LENGTH] != ADDITIONAL || u64::from_be_bytes(*head) & HEAD_MASK != HEAD {
        return false;
    }
    let [_, _, _, high, low, _, version, flags] = *head;
    let payload = u16::from_be_bytes([high, low]);
    let common_fields = Edns { version, payload, dnssec_ok: flags & 0x80 != 0, ..Edns::default() };
    // Each arm writes the result directly, because a common variable would be copied.
    match *rest {
        [_, 0, 0] => *edns = Some(common_fields),
        [_, 0, rdata_length, 0, COOKIE, 0, length @ (SHORT | LONG), ref value @ ..]
            if value.len() == usize::from(length) && rdata_length == length + OPTION_HEADER_LENGTH as u8 =>
        {
            *edns = Some(Edns { cookie: CookiePosition::new(at + OPT_LENGTH + OPTION_HEADER_LENGTH), ..common_fields });
        }
        [_, a0, a1, a2, a3, a4, a5, a6, a7, 24, 0, a, b, c]
            if u64::from_be_bytes([a0, a1, a2, a3, a4, a5, a6, a7]) == SUBNET =>
        {
            // One number instead of four octets: reading the address as a whole would otherwise wait for the
            // single writes (store forwarding).
            let address = u128::from(u32::from_le_bytes([a, b, c, 0])).to_le_bytes();
            *edns = Some(Edns { subnet: Some(ClientSubnet { family: 1, source: 24, address }), ..common_fields });
        }
        _ => return false,
    }
    true
}

/// Reads the OPT record among the records after the question. Octets after the last record are ignored.
fn read_records(message: &[u8], at: usize, edns: &mut Option<Edns>) -> Option<()> {
    // The header allows 3 × 65,535 records, but each takes at least 11 octets of the message.
    let others = u32::from(read_u16(message, 6)) + u32::from(read_u16(message, 8));
    let additional = u32::from(read_u16(message, 10));
    let mut at = at;
    for n in 0..others + additional {
        let owner = at;
        at = skip_name(message, at)?;
        let fixed = message.get(at..at + 10)?;
        let rdata_at = at + 10;
        let rdata = message.get(rdata_at..rdata_at + usize::from(read_u16(fixed, 8)))?;
        if read_u16(fixed, 0) == rtype::OPT {
            // RFC 6891 section 6.1.1: one OPT record, in the additional section, with the root as owner.
            if n < others || edns.is_some() || message[owner] != 0 {
                return None;
            }
            let seen = edns.insert(Edns {
                version: fixed[5],
                payload: read_u16(fixed, 2),
                dnssec_ok: fixed[6] & 0x80 != 0,
                ..Edns::default()
            });
            // Options of other versions have an unknown meaning (RFC 6891 section 6.1.3).
            if seen.version == 0 {
                read_options(rdata, rdata_at, seen)?;
            }
        }
        at = rdata_at + rdata.len();
    }
    Some(())
}

/// Reads the options in `rdata`, which starts at `rdata_at` in the message.
fn read_options(rdata: &[u8], rdata_at: usize, edns: &mut Edns) -> Option<()> {
    let mut rest = rdata;
    while !rest.is_empty() {
        let head = rest.get(..4)?;
        let value = rest.get(4..4 + usize::from(read_u16(head, 2)))?;
        match read_u16(head, 0) {
            option::NSID => edns.nsid = true,
            option::TCP_KEEPALIVE => {
                edns.keepalive = true;
                edns.keepalive_value |= !value.is_empty();
            }
            // Two client subnets could contradict each other.
            option::CLIENT_SUBNET if edns.subnet.is_some() => return None,
            option::CLIENT_SUBNET => edns.subnet = Some(read_subnet(value)?),
            // RFC 7873 section 5.2: only the first cookie is considered.
            option::COOKIE if edns.cookie.is_none() => {
                if value.len() != CLIENT_COOKIE_LENGTH && !LONG_COOKIE.contains(&value.len()) {
                    return None;
                }
                edns.cookie = CookiePosition::new(rdata_at + rdata.len() - rest.len() + OPTION_HEADER_LENGTH);
            }
            _ => {}
        }
        rest = &rest[4 + value.len()..];
    }
    Some(())
}

/// Parses a client-subnet option of a query (RFC 7871 sections 6 and 7.1.2).
fn read_subnet(value: &[u8]) -> Option<ClientSubnet> {
    let head = value.get(..SUBNET_HEADER_LENGTH)?;
    let (family, source, scope) = (read_u16(head, 0), head[2], head[3]);
    let widest = match family {
        0 => 0,
        1 => 32,
        2 => 128,
        _ => return None,
    };
    let given = &value[SUBNET_HEADER_LENGTH..];
    if source > widest || scope != 0 || given.len() != usize::from(source).div_ceil(8) {
        return None;
    }
    let mut address = [0; 16];
    address[..given.len()].copy_from_slice(given);
    // Bits after SOURCE PREFIX-LENGTH must be zero.
    let spare = (8 - source % 8) % 8;
    match given.last() {
        Some(last) if last & ((1u16 << spare) - 1) as u8 != 0 => None,
        _ => Some(ClientSubnet { family: family as u8, source, address }),
    }
}

fn skip_name(message: &[u8], at: usize) -> Option<usize> {
    let mut at = at;
    loop {
        match *message.get(at)? {
            0 => return Some(at + 1),
            n @ 1..=63 => at += 1 + usize::from(n),
            0xC0..=0xFF => return Some(at + 2),
            _ => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    /// Checks that `read_common_opt` either rejects a message or reads it like `read_records`.
    fn assert_common_opt_agrees(message: &[u8], end: usize) {
        let (mut usual, mut long) = (None, None);
        let (is_usual, read) = (read_common_opt(message, end, &mut usual), read_records(message, end, &mut long));
        assert!(!is_usual || read.is_some() && usual == long, "{message:?}");
    }

    #[test]
    fn common_opt_records_are_read_like_others() {
        let subnet = [0, 8, 0, 7, 0, 1, 24, 0, 192, 0, 2];
        let end = with_opt(&[]).len() - 11;
        let cookie = [0, 10, 0, 8, 1, 2, 3, 4, 5, 6, 7, 8];
        let long_cookie = [&[0, 10, 0, 24][..], &[7; 24]].concat();
        let usual = [&[][..], &subnet, &cookie, &long_cookie[..]];
        let foreign_cookie = [&[0, 10, 0, 40][..], &[7; 40]].concat();
        let others = [&[0, 3, 0, 0][..], &[0, 8, 0, 4, 0, 0, 0, 0], &[0; 11], &[0; 12], &foreign_cookie[..]];
        for options in usual.into_iter().chain(others) {
            let message = with_opt(options);
            assert_eq!(read_common_opt(&message, end, &mut None), usual.contains(&options), "{options:?}");
            // Changes each octet to each value, and inserts or removes octets.
            for at in 0..message.len() {
                for value in 0..=255 {
                    let mut other = message.clone();
                    other[at] = value;
                    assert_common_opt_agrees(&other, end);
                }
                let at = at.max(end);
                assert_common_opt_agrees(&[&message[..at], &[0], &message[at..]].concat(), end);
                assert_common_opt_agrees(&message[..at], end);
            }
            assert_common_opt_agrees(&[&message[..], &[0]].concat(), end);
        }
    }

    fn parse(message: &[u8], query: &mut Question) -> Result<RequestHeader, DropReason> {
        // Values of an earlier message must not remain.
        let edns = Some(Edns { nsid: true, ..Edns::default() });
        let mut request = RequestHeader { opcode: 7, edns, format_error: Some(FormatError::Records) };
        super::parse(message, query, &mut request).map(|()| request)
    }

    fn question(name: &[u8]) -> Vec<u8> {
        let mut m = vec![0x12, 0x34, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        m.extend_from_slice(name);
        m.extend_from_slice(&[0, 1, 0, 1]);
        m
    }

    fn with_opt(options: &[u8]) -> Vec<u8> {
        let mut m = question(b"\x01a\x00");
        m[11] = 1;
        m.extend_from_slice(&[0, 0, 41, 0x04, 0xD0, 0, 0, 0x80, 0]);
        m.extend_from_slice(&(options.len() as u16).to_be_bytes());
        m.extend_from_slice(options);
        m
    }

    #[test]
    fn names_are_lowercased_and_split_into_labels() {
        let mut q = Question::new();
        let m = question(b"\x03WwW\x07ExAmPle\x03cOm\x00");
        let r = parse(&m, &mut q).unwrap();
        assert_eq!(r, RequestHeader { opcode: 0, edns: None, format_error: None });
        assert_eq!(q.name(), b"\x03www\x07example\x03com\x00");
        assert_eq!(q.label_count(), 3);
        assert_eq!(q.suffix(2), b"\x07example\x03com\x00");
        assert_eq!(q.prefix(2), b"\x03www");
        assert_eq!((q.part(3, 1), q.part(2, 2)), (&b"\x03www\x07example"[..], &b""[..]));
        assert_eq!((q.suffix(0), q.prefix(3)), (&b"\x00"[..], &b""[..]));
        assert_eq!(q.end, m.len());
    }

    #[test]
    fn names_of_every_length_are_read() {
        // Letters of both cases and their neighbours in ASCII, each also with the highest bit set.
        let octets: Vec<u8> = (b'?'..=b'{').chain(0xBF..=0xFB).chain([0, 0x20, 0x7F, 0xFF]).collect();
        let label = |from: usize, length: usize| {
            let octets = octets.iter().cycle().skip(from).take(length);
            [length as u8].into_iter().chain(octets.copied())
        };
        let mut lengths = HashSet::new();
        for (labels, each) in (0..=127).flat_map(|labels| (1..=63).map(move |each| (labels, each))) {
            // The length of the last label varies.
            for last in 1..=each {
                let mut name: Vec<u8> = (1..labels).flat_map(|n| label(n * each, each)).collect();
                name.extend(label(last, last).take(if labels > 0 { 64 } else { 0 }));
                name.push(0);
                if name.len() > MAX_NAME_LENGTH {
                    break;
                }
                for behind in [0, 3, 70] {
                    let (mut q, mut m) = (Question::new(), question(&name));
                    m.resize(m.len() + behind, b'Z');
                    assert_eq!(parse(&m, &mut q).unwrap().format_error, None, "{name:?}");
                    assert_eq!(q.name(), name.to_ascii_lowercase(), "{name:?}");
                }
                lengths.insert(name.len());
            }
        }
        assert_eq!(lengths.len(), MAX_NAME_LENGTH - 1, "names have every length except 2");
    }

    #[test]
    fn malformed_questions_are_rejected() {
        let mut long = Vec::new();
        for _ in 0..4 {
            long.push(63);
            long.extend_from_slice(&[b'x'; 63]);
        }
        long.push(0);
        let cases: [&[u8]; 5] = [b"\xC0\x0C", b"\x40a", b"\x05a", b"", &long];
        for name in cases {
            let mut m = question(name);
            if name == b"\x05a" || name.is_empty() {
                m.truncate(12 + name.len());
            }
            assert_eq!(parse(&m, &mut Question::new()).unwrap().format_error, Some(FormatError::Question), "{name:?}");
        }
        let mut many = [b"\x01a".repeat(127), vec![0]].concat();
        assert_eq!(parse(&question(&many), &mut Question::new()).unwrap().format_error, None);
        many.splice(0..0, *b"\x01a");
        assert_eq!(parse(&question(&many), &mut Question::new()).unwrap().format_error, Some(FormatError::Question));
    }

    #[test]
    fn responses_and_short_messages_are_dropped() {
        assert_eq!(parse(&[0; 11], &mut Question::new()), Err(DropReason::TooShort));
        let mut m = question(b"\x00");
        m[2] |= 0x80;
        assert_eq!(parse(&m, &mut Question::new()), Err(DropReason::Response));
    }

    #[test]
    fn edns_data_is_read_and_checked() {
        let seen = |m: &[u8]| parse(m, &mut Question::new()).unwrap();
        let plain = Edns { payload: 1232, dnssec_ok: true, ..Edns::default() };
        assert_eq!(seen(&with_opt(&[])).edns, Some(plain));
        assert_eq!(seen(&with_opt(&[0, 3, 0, 0])).edns, Some(Edns { nsid: true, ..plain }));
        let subnet = [0, 8, 0, 7, 0, 1, 24, 0, 192, 0, 2];
        assert_eq!(seen(&with_opt(&subnet)).edns, Some(Edns { subnet: read_subnet(&subnet[4..]), ..plain }));
        assert_eq!(seen(&with_opt(&[0xFF, 0xFE, 0, 1, 7])).edns, Some(plain));
        let faults: [&[u8]; 11] = [
            &[0, 10, 0, 0],                                    // an empty cookie
            &[0, 10, 0, 7, 1, 2, 3, 4, 5, 6, 7],               // a cookie that is too short
            &[0, 10, 0, 9, 1, 2, 3, 4, 5, 6, 7, 8, 9],         // a server cookie of 1 octet
            &[&[0, 10, 0, 15][..], &[7; 15]].concat(),         // a server cookie of 7 octets
            &[&[0, 10, 0, 41][..], &[7; 41]].concat(),         // a server cookie of 33 octets
            &[0, 3, 0],                                        // half an option
            &[0, 3, 0, 9, 1],                                  // longer than the record
            &[0, 8, 0, 4, 0, 0, 0, 0, 0, 8, 0, 4, 0, 0, 0, 0], // two client subnets
            &[0, 8, 0, 7, 0, 1, 24, 1, 192, 0, 2],             // a scope in a query
            &[0, 8, 0, 8, 0, 1, 24, 0, 192, 0, 2, 0],          // too many octets
            &[0, 8, 0, 7, 0, 1, 23, 0, 192, 0, 3],             // a bit beyond the prefix
        ];
        for options in faults {
            assert_eq!(seen(&with_opt(options)).format_error, Some(FormatError::Records), "{options:?}");
            assert!(
                seen(&with_opt(options)).edns.is_some(),
                "the response to an error after the OPT record has an OPT record"
            );
        }
        let mut twice = with_opt(&[]);
        twice[11] = 2;
        twice.extend_from_slice(&[0, 0, 41, 4, 0xD0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(seen(&twice).format_error, Some(FormatError::Records));
        let mut miscounted = question(b"\x00");
        miscounted[6..12].copy_from_slice(&[0xFF; 6]);
        assert_eq!(seen(&miscounted).format_error, Some(FormatError::Records));
    }
    #[test]
    fn cookies_are_read_from_their_position() {
        let cookie = |options: &[u8]| {
            let message = with_opt(options);
            let request = parse(&message, &mut Question::new()).unwrap();
            assert_eq!(request.format_error, None, "{options:?}");
            request.edns.and_then(|edns| edns.cookie).map(|position| position.read(&message))
        };
        let option = |length: u8| [&[0, 10, 0, length][..], &(1..=length).collect::<Vec<_>>()].concat();
        let octets = |count: u8| std::array::from_fn(|n| if n < usize::from(count) { n as u8 + 1 } else { 0 });
        let (short, long) = (
            QueryCookie { octets: octets(8), server: ServerCookieForm::Missing },
            QueryCookie { octets: octets(24), server: ServerCookieForm::Interoperable },
        );
        assert_eq!(cookie(&[]), None);
        assert_eq!(cookie(&option(8)), Some(short));
        assert_eq!(cookie(&option(24)), Some(long));
        for length in [16, 23, 25, 40] {
            assert_eq!(cookie(&option(length)), Some(QueryCookie { server: ServerCookieForm::Foreign, ..short }));
        }
        // Behind another option, and before another cookie, which is ignored.
        assert_eq!(cookie(&[&[0, 3, 0, 0][..], &option(24), &option(8), &[0, 10, 0, 1, 9]].concat()), Some(long));
    }

    #[test]
    fn a_query_may_have_a_cookie_instead_of_a_question() {
        let message = |questions: u8, options: &[u8]| {
            let mut message = vec![0x12, 0x34, 0, 0, 0, questions, 0, 0, 0, 0, 0, 1, 0, 0, 41, 4, 0xD0, 0, 0, 0, 0, 0];
            message.push(options.len() as u8);
            message.extend_from_slice(options);
            message
        };
        let mut question = Question::new();
        let cookie = [0, 10, 0, 8, 1, 2, 3, 4, 5, 6, 7, 8];
        let request = parse(&message(0, &cookie), &mut question).unwrap();
        assert_eq!((request.format_error, question.end), (Some(FormatError::CookieOnly), HEADER_LENGTH));
        assert!(request.edns.is_some_and(|edns| edns.cookie.is_some()));
        for (questions, options) in [(0, &[][..]), (0, &cookie[..11]), (2, &cookie)] {
            let request = parse(&message(questions, options), &mut question).unwrap();
            assert_eq!((request.format_error, request.edns), (Some(FormatError::Question), None), "{options:?}");
        }
    }
}
