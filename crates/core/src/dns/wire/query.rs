//! Parser for DNS queries. Time and memory are limited by the length of the message.

use std::hint::cold_path;
use std::ops::RangeInclusive;

use super::edns::{CLIENT_COOKIE_LENGTH, CookiePosition, OPTION_HEADER_LENGTH, SUBNET_HEADER_LENGTH};
use super::{COOKIE_LENGTH, ClientSubnet, Edns, HEADER_LENGTH, OPT_LENGTH, option, read_u16, rtype};
use crate::dns::names::MAX_NAME_LENGTH;

/// Maximum number of label offsets of one name. A name of 255 octets has at most 127 labels before the root,
/// and a power of two avoids a bounds check.
const MAX_OFFSETS: usize = 128;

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
    /// The question is missing or incomplete, or there are several. The response then has no question section.
    Question,
    /// The records after the question are malformed.
    Records,
    /// There is no question, but a cookie. This is a valid query for a server cookie (RFC 7873 section 5.4).
    CookieOnly,
}

/// Permitted lengths in octets of a COOKIE option's value that includes a server cookie (RFC 7873 section 4.2).
const LONG_COOKIE: RangeInclusive<usize> = 16..=40;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RequestHeader {
    pub opcode: u8,
    pub edns: Option<Edns>,
    pub format_error: Option<FormatError>,
}

/// Question section of a query, with the name in lower case. Each worker reuses one instance. The name buffer comes last,
/// so that a query with a short name touches few cache lines.
#[repr(C)]
pub struct Question {
    pub qtype: u16,
    pub qclass: u16,
    /// Offset in the DNS message of the first octet after the question section.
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

    /// Returns labels from the middle of the name: the last `count` labels except for the last `without`. For
    /// `a.b.c.d`, `part(3, 1)` returns `b.c`.
    #[inline]
    pub fn part(&self, count: usize, without: usize) -> &[u8] {
        &self.name[self.suffix_at(count)..self.suffix_at(without)]
    }

    /// Returns the octets `start..end` of the queried name in wire format.
    #[inline]
    pub fn between(&self, [start, end]: [u8; 2]) -> &[u8] {
        &self.name[usize::from(start)..usize::from(end)]
    }

    /// Returns the labels in front of the last `count` ones.
    #[inline]
    pub fn prefix(&self, count: usize) -> &[u8] {
        &self.name[..self.suffix_at(count)]
    }

    /// Stores the uncompressed name at offset `at` of `message`. Returns the offset after it, or `None` if it is malformed.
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
        self.labels = labels;
        self.length = length;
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

    request.opcode = message[2] >> 3 & 0x0F;
    request.edns = None;
    request.format_error = None;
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
    let has_records = message[6..HEADER_LENGTH] != [0; 6];
    if has_records && read_additional(message, query.end, &mut request.edns).is_none() {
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

/// Fast path for a message whose only record after the question is an OPT record of version 0. It may have no option, a
/// cookie (with a server cookie of 16 octets or none), or a client subnet with an IPv4 /24. Returns false for all other
/// messages; [`read_records`] reads those.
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
    let family = read_u16(head, 0);
    let source = head[2];
    let scope = head[3];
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
mod tests;
