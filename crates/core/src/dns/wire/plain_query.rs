//! Fast parser for the usual queries: one question of class IN with a name of up to 128 octets.
//!
//! It does not search the end of the name. The caller recognises the zone's name behind the first labels, and
//! its length gives the end.

use std::net::IpAddr;

use super::query::{LOWERCASE_BLOCK, lowercase_block, read_additional};
use super::{Edns, HEADER_LENGTH, class, read_u16};
use crate::dns::names::octets_at;

/// Longest name in octets that this parser reads.
const MAX_PLAIN_NAME: usize = 2 * HALF_NAME;
/// Number of octets of the queried name that the parser copies at first. It copies the second half only if needed.
const HALF_NAME: usize = 64;
/// Maximum number of labels before the zone's name. `_port._proto.SERVICE.NAMESPACE` and names of pods have
/// four such labels.
const MAX_PREFIX_LABELS: usize = 8;
/// Length of QTYPE and QCLASS.
const QTYPE_QCLASS_LENGTH: usize = 4;
/// Offset of the end of the longest question in a message.
const MAX_QUESTION_END: usize = HEADER_LENGTH + MAX_PLAIN_NAME + QTYPE_QCLASS_LENGTH;
/// The four counts in the header of a message with one question and no records.
const ONLY_QUESTION: [u8; 8] = [0, 1, 0, 0, 0, 0, 0, 0];

/// Query as read by the fast parser: one question of class IN. One instance is reused for all queries.
#[repr(C)]
pub struct PlainQuery {
    /// Queried name in wire format and lower case. The octets after its end are arbitrary.
    name: [u8; MAX_PLAIN_NAME],
    length: u8,
    pub qtype: u16,
    pub edns: Option<Edns>,
}

/// Labels of the queried name that precede the zone's name, such as `cart.shop` in `cart.shop.example.com`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NamePrefix {
    pub labels: usize,
    /// The last two labels: service and namespace. A shorter prefix has all its labels here.
    pub last_two: NamePart,
}

impl NamePrefix {
    /// Returns the position of all labels.
    #[inline(always)]
    pub fn all(self) -> NamePart {
        NamePart { start: 0, length: self.last_two.end() as u8 }
    }
}

/// Position of some labels within a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NamePart {
    pub start: u8,
    /// Length in octets.
    pub length: u8,
}

impl NamePart {
    /// Returns the index after the part's last octet.
    #[inline(always)]
    pub fn end(self) -> usize {
        usize::from(self.start) + usize::from(self.length)
    }
}

impl PlainQuery {
    /// Length of the longest question in octets.
    pub const MAX_QUESTION_LENGTH: usize = MAX_PLAIN_NAME + QTYPE_QCLASS_LENGTH;

    pub fn new() -> PlainQuery {
        PlainQuery { name: [0; MAX_PLAIN_NAME], length: 0, qtype: 0, edns: None }
    }

    /// Reads the query in `buffer[..length]`. Octets after `length` may have any value. Returns `None` if this parser
    /// cannot read the message.
    ///
    /// The callback `zone` gets suffixes of the name. If a suffix is a zone's name, the callback returns the zone and the
    /// length of this name. Its second argument is true if longer suffixes were not tried. The callback must then ignore
    /// zones that contain other zones, so that the result is always the closest enclosing zone.
    #[inline(always)]
    pub fn read<Z>(
        &mut self,
        buffer: &[u8],
        length: usize,
        zone: impl Fn(&[u8], bool) -> Option<(Z, usize)> + Copy,
    ) -> Option<(NamePrefix, Z)> {
        // Every buffer that can hold a response can also hold the longest question.
        let message: &[u8; MAX_QUESTION_END] = buffer.first_chunk()?;
        // The flags and QDCOUNT are read as one number. QR and OPCODE must be 0, and QDCOUNT must be 1.
        if u32::from_be_bytes(*octets_at(message, 2)) & 0xF800_FFFF != 1 {
            return None;
        }

        self.copy_lowercase_half(message, 0);
        let (prefix, (zone, octets)) =
            match self.service_labels().and_then(|(prefix, rest)| Some((prefix, zone(rest, true)?))) {
                Some(found) => found,
                None => self.walk_labels(message, zone)?,
            };

        // A zone's name ends within `name`, which is shorter than 256 octets, so the end is within the buffer.
        self.length = (prefix.last_two.end() + octets) as u8;
        let end = HEADER_LENGTH + usize::from(self.length);
        let qtype_qclass = buffer.get(end..end + QTYPE_QCLASS_LENGTH)?;
        if end + QTYPE_QCLASS_LENGTH > length || read_u16(qtype_qclass, 2) != class::IN {
            return None;
        }
        self.qtype = read_u16(qtype_qclass, 0);
        self.edns = None;
        if message[4..HEADER_LENGTH] != ONLY_QUESTION {
            read_additional(&buffer[..length], end + QTYPE_QCLASS_LENGTH, &mut self.edns)?;
        }
        Some((prefix, zone))
    }

    /// Locates `SERVICE.NAMESPACE` in the name: the first two labels, or the two after `_port._proto`. Also returns the
    /// rest of the name. Returns `None` for a malformed name, or if these labels extend beyond the first [`HALF_NAME`]
    /// octets.
    #[inline(always)]
    fn service_labels(&self) -> Option<(NamePrefix, &[u8])> {
        let end = self.end_of_two_labels(0)?;
        let is_port = self.name[1] == b'_';
        if is_port {
            return Some(self.split_prefix(4, end, self.end_of_two_labels(end)?));
        }
        Some(self.split_prefix(2, 0, end))
    }

    /// Returns the prefix of `labels` labels whose last two are at `start..end`, and the rest of the name.
    #[inline(always)]
    fn split_prefix(&self, labels: usize, start: usize, end: usize) -> (NamePrefix, &[u8]) {
        let last_two = NamePart { start: start as u8, length: (end - start) as u8 };
        (NamePrefix { labels, last_two }, &self.name[end..HALF_NAME])
    }

    /// Returns the offset after the two labels at offset `start` of the name; `None` if invalid or beyond [`HALF_NAME`].
    #[inline(always)]
    fn end_of_two_labels(&self, start: usize) -> Option<usize> {
        let first_length = usize::from(self.name[start % HALF_NAME]);
        let second = start + 1 + first_length;
        let second_length = usize::from(self.name[second % HALF_NAME]);
        let end = second + 1 + second_length;
        // 0 is the root. Values above 63 are compression pointers or unused label types, and put `end` beyond the limit.
        const { assert!(HALF_NAME <= 64) };
        (first_length != 0 && second_length != 0 && end <= HALF_NAME).then_some(end)
    }

    /// Finds the zone of the queried name when the usual forms, such as `SERVICE.NAMESPACE.ZONE`, did not match. Tries the
    /// whole name and then removes one label after the other, until the callback `zone` recognises the rest as the name of
    /// a zone. This function is not inlined, which leaves more registers for the usual forms.
    #[inline(never)]
    fn walk_labels<Z>(
        &mut self,
        message: &[u8; MAX_QUESTION_END],
        zone: impl Fn(&[u8], bool) -> Option<(Z, usize)>,
    ) -> Option<(NamePrefix, (Z, usize))> {
        self.copy_lowercase_half(message, HALF_NAME);
        // Offsets of the last two removed labels, and of the rest.
        let mut start = 0;
        let mut last = 0;
        let mut end = 0;
        for labels in 0..MAX_PREFIX_LABELS + 1 {
            let rest = self.name.get(end..)?;
            if let Some(found) = zone(rest, false) {
                let last_two = NamePart { start: start as u8, length: (end - start) as u8 };
                return Some((NamePrefix { labels, last_two }, found));
            }
            let Some(&length @ 1..=63) = rest.first() else { break };
            start = last;
            last = end;
            end += 1 + usize::from(length);
        }
        None
    }

    /// Copies `HALF_NAME` octets of the queried name, from offset `start` on, and converts them to lower case.
    #[inline(always)]
    fn copy_lowercase_half(&mut self, message: &[u8; MAX_QUESTION_END], start: usize) {
        for at in (start..start + HALF_NAME).step_by(LOWERCASE_BLOCK) {
            self.name[at..at + LOWERCASE_BLOCK]
                .copy_from_slice(&lowercase_block(octets_at(message, HEADER_LENGTH + at)));
        }
    }

    /// Returns the name in wire format and lower case, including the root label.
    #[inline(always)]
    pub fn name(&self) -> &[u8] {
        &self.name[..usize::from(self.length)]
    }

    #[inline(always)]
    pub fn part(&self, part: NamePart) -> &[u8] {
        &self.name[usize::from(part.start)..part.end()]
    }

    /// Returns the first address of the client subnet, if the query has one.
    #[inline(always)]
    pub fn subnet(&self) -> Option<IpAddr> {
        self.edns.as_ref()?.subnet.as_ref()?.address()
    }

    /// Returns the offset in the query message of the first octet after the question section.
    #[inline(always)]
    pub fn end(&self) -> usize {
        HEADER_LENGTH + usize::from(self.length) + QTYPE_QCLASS_LENGTH
    }
}

impl Default for PlainQuery {
    fn default() -> Self {
        PlainQuery::new()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::dns::names::{Name, names_equal};
    use crate::dns::wire::{Question, RequestHeader, parse};

    const ZONES: [&str; 3] = ["example.com", "a-longer-name-of-a-federation.example.org", "."];

    /// Returns the index of the zone whose name is at the start of `name`, and the length of the zone's name.
    fn zone(name: &[u8], only_innermost: bool) -> Option<(usize, usize)> {
        ZONES.iter().enumerate().filter(|(_, zone)| !only_innermost || **zone != ".").find_map(|(n, zone)| {
            let apex = Name::parse(zone).unwrap();
            let apex = apex.as_wire();
            name.get(..apex.len()).is_some_and(|name| names_equal(name, apex)).then_some((n, apex.len()))
        })
    }

    /// Checks that a query that `PlainQuery` reads has the same content as with [`parse`].
    fn assert_agrees(plain: &mut PlainQuery, message: &[u8]) -> bool {
        let mut buffer = [b'.'; 2048];
        buffer[..message.len()].copy_from_slice(message);
        let found = plain.read(&buffer, message.len(), zone);
        let mut query = Question::new();
        let mut request = RequestHeader::default();
        let parsed = parse(message, &mut query, &mut request);
        let Some((prefix, zone)) = found else { return false };
        assert_eq!((parsed, request.format_error, request.opcode, query.qclass), (Ok(()), None, 0, class::IN));
        assert_eq!((plain.name(), plain.qtype, plain.end()), (query.name(), query.qtype, query.end));
        assert_eq!(plain.edns, request.edns);
        let apex = Name::parse(ZONES[zone]).unwrap().label_count();
        assert_eq!(prefix.labels, query.label_count() - apex);
        assert_eq!(plain.part(prefix.last_two), query.part(apex + prefix.labels.min(2), apex));
        assert_eq!(plain.part(prefix.all()), query.prefix(apex));
        true
    }

    fn message(labels: &[String], zone: &str, end: &[u8]) -> Vec<u8> {
        let mut message = vec![7, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, u8::from(end.len() > 4)];
        for label in labels {
            message.push(label.len() as u8);
            message.extend(label.as_bytes());
        }
        message.extend(Name::parse(zone).unwrap().as_wire());
        message.extend(end);
        message
    }

    proptest! {
        /// Uses one instance for all queries, so that remains of earlier ones would be noticed.
        #[test]
        fn plain_queries_are_read_like_others(
            queries in prop::collection::vec(
                (
                    prop::collection::vec("[_a-dA-D][a-d0-9_-]{0,9}|[a-z]{30,63}", 0..10),
                    prop::sample::select(&ZONES[..]),
                    prop::sample::select(vec![
                        &b"\0\x01\0\x01"[..],
                        b"\0\x21\0\x01",
                        b"\0\x01\0\x03",
                        b"\0\x01\0\x01\0\0\x29\x04\xd0\0\0\x80\0\0\0",
                        b"\0\x01\0\x01\0\0\x29\x04\xd0\0\0\0\0\0\x0b\0\x08\0\x07\0\x01\x18\0\xc6\x33\x64",
                        b"\0\x01\0\x01\0\0\x29\x04\xd0\0\0\0\0\0\x04\0\x03\0\0",
                        b"\0\x01\0\x01\0\0\x29\x04\xd0\0\0\0\0\0\x0c\0\x0a\0\x08abcdefgh",
                        b"\0\x01\0\x01\0\0\x29\x04\xd0\0\0\0\0\0\x1c\0\x0a\0\x18abcdefghijklmnopqrstuvwx",
                    ]),
                    prop::option::of((any::<prop::sample::Index>(), any::<u8>())),
                ),
                1..8,
            ),
        ) {
            let mut plain = PlainQuery::new();
            for (labels, zone, end, damage) in queries {
                let mut message = message(&labels, zone, end);
                let name = message.len() - HEADER_LENGTH - end.len();
                if let Some((at, octet)) = damage {
                    let at = at.index(message.len());
                    message[at] = octet;
                }
                let read = assert_agrees(&mut plain, &message);
                // Most queries must be read, and not rejected.
                let is_usual = damage.is_none() && labels.len() <= MAX_PREFIX_LABELS && name <= MAX_PLAIN_NAME && end[2..4] == [0, 1];
                prop_assert!(read || !is_usual, "{labels:?} {zone}");
                for length in 0..message.len() {
                    assert_agrees(&mut plain, &message[..length]);
                }
            }
        }
    }
}
