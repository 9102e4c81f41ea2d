//! Details of encoded messages that only the encrypted transports need: padding, EDNS options and the lowest TTL.

use std::iter;
use std::ops::Range;

use signpost_core::dns::wire::{HEADER_LENGTH, rtype};

/// Code of the EDNS option Padding (RFC 7830).
const PADDING: u16 = 12;
/// Length of an EDNS option's code and length fields.
const OPTION_HEADER_LENGTH: usize = 4;
/// Padded responses have a multiple of this length (RFC 8467 section 4.1).
const BLOCK: usize = 468;

struct Record {
    rtype: u16,
    ttl: u32,
    /// Position of the RDATA in the message.
    data: Range<usize>,
}

/// Pads the response in `buffer[..length]` if the query is padded and the buffer has room. Returns the new length.
pub fn pad(query: &[u8], buffer: &mut [u8], length: usize) -> usize {
    let padded = (length + OPTION_HEADER_LENGTH).next_multiple_of(BLOCK);
    if padded > buffer.len() || !has_option(query, PADDING) {
        return length;
    }
    let Some(opt) = records(&buffer[..length]).last().filter(|last| last.rtype == rtype::OPT) else { return length };

    // The OPT record ends the message, so the option is appended, and the RDLENGTH before the record's data grows.
    buffer[length..padded].fill(0);
    write_u16(buffer, opt.data.start - 2, (padded - opt.data.start) as u16);
    write_u16(buffer, length, PADDING);
    write_u16(buffer, length + 2, (padded - length - OPTION_HEADER_LENGTH) as u16);
    padded
}

/// Reports whether a message has the EDNS option with this code.
pub fn has_option(message: &[u8], code: u16) -> bool {
    let Some(opt) = records(message).find(|record| record.rtype == rtype::OPT) else { return false };
    let options = &message[opt.data];
    let mut at = 0;
    loop {
        if read_u16(options, at) == Some(code) {
            return true;
        }
        let Some(length) = read_u16(options, at + 2) else { return false };
        at += OPTION_HEADER_LENGTH + usize::from(length);
    }
}

/// Returns the lowest TTL in a response, or 0 if it has no records.
pub fn lowest_ttl(response: &[u8]) -> u32 {
    records(response).filter(|record| record.rtype != rtype::OPT).map(|record| record.ttl).min().unwrap_or(0)
}

/// Returns the records of a message with one question, up to the first malformed one.
fn records(message: &[u8]) -> impl Iterator<Item = Record> {
    let has_one_question = read_u16(message, 4) == Some(1);
    let first = match skip_name(message, HEADER_LENGTH) {
        // The question's type and class follow its name.
        Some(name_end) if has_one_question => read_record(message, name_end + 4),
        Some(_) | None => None,
    };
    iter::successors(first, move |previous| read_record(message, previous.data.end))
}

/// Reads the record at `start` (RFC 1035 section 4.1.3). Returns `None` if the message ends within it.
fn read_record(message: &[u8], start: usize) -> Option<Record> {
    // TYPE, CLASS, TTL and RDLENGTH follow the name, with 2, 2, 4 and 2 octets.
    let fields = skip_name(message, start)?;
    let data_start = fields + 10;
    let data = data_start..data_start + usize::from(read_u16(message, fields + 8)?);
    let ttl = u32::from_be_bytes(*message.get(fields + 4..data.end)?.first_chunk()?);
    Some(Record { rtype: read_u16(message, fields)?, ttl, data })
}

/// Returns the position after the name that starts at `at`.
fn skip_name(message: &[u8], mut at: usize) -> Option<usize> {
    loop {
        match *message.get(at)? {
            0 => return Some(at + 1),
            length @ 1..=63 => at += 1 + usize::from(length),
            // A compression pointer ends the name.
            _ => return Some(at + 2),
        }
    }
}

fn read_u16(octets: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes(*octets.get(at..)?.first_chunk()?))
}

fn write_u16(octets: &mut [u8], at: usize, value: u16) {
    octets[at..at + 2].copy_from_slice(&value.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Message with a question, an A record with the TTL 60, and an OPT record with the options NSID and Padding.
    const PADDED: &[u8] = b"\0\0\0\0\0\x01\0\x01\0\0\0\x01\x01a\0\0\x01\0\x01\
        \xc0\x0c\0\x01\0\x01\0\0\0\x3c\0\x04\x01\x02\x03\x04\
        \0\0\x29\x04\xd0\0\0\0\0\0\x09\0\x03\0\0\0\x0c\0\x01\0";

    #[test]
    fn only_responses_to_padded_queries_are_padded() {
        let mut buffer = [PADDED, &[0xff; BLOCK]].concat();
        assert_eq!(pad(&PADDED[..35], &mut buffer, PADDED.len()), PADDED.len());
        assert_eq!(pad(PADDED, &mut buffer[..BLOCK - 1], PADDED.len()), PADDED.len());
        assert_eq!(pad(PADDED, &mut buffer, PADDED.len()), BLOCK);
        assert_eq!(records(&buffer[..BLOCK]).last().unwrap().data.end, BLOCK);
        assert_eq!(lowest_ttl(&buffer[..BLOCK]), 60);
    }

    #[test]
    fn incomplete_and_changed_messages_cause_no_panic() {
        for at in 0..PADDED.len() {
            assert!(!has_option(&PADDED[..at], PADDING));
            for octet in 0..=u8::MAX {
                has_option(&[&PADDED[..at], &[octet], &PADDED[at + 1..]].concat(), PADDING);
            }
        }
    }
}
