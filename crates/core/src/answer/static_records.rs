//! Records from zone files. The table has them in wire form, so only owners and TTLs are set here.

use crate::dns::names::copy_short;
use crate::dns::wire::record::RR_HEADER;
use crate::dns::wire::response::MessageSection;
use crate::dns::wire::{HEADER_LENGTH, MessageWriter, QUESTION_POINTER, pointer_to, read_u16};
use crate::table::{NegativeSoa, PreparedRrset, PreparedRrsets};

/// Writes an RRset, whose owner name is at offset `owner` of the message. If there is not enough space, writes
/// the records that fit and returns false.
#[must_use]
pub fn write_static(
    rrsets: &PreparedRrsets,
    rrset: &PreparedRrset,
    writer: &mut MessageWriter<'_>,
    section: MessageSection,
    owner: usize,
) -> bool {
    let mut body = rrsets.body(rrset);
    let mut count = rrset.count();
    let is_complete = body.len() <= writer.free_space();
    if !is_complete {
        (body, count) = fitting_records(body, writer.free_space());
    }
    let target = writer.reserve_records(section, body.len(), count).expect("the records fit");
    target.copy_from_slice(body);
    if owner != HEADER_LENGTH {
        set_owner(target, owner);
    }
    is_complete
}

/// Writes the additional section for the zone file's `rrset`, such as the addresses of the name servers in an NS RRset.
/// Stops when the message is full. `rrset` must answer the question directly.
pub fn write_static_additional(
    rrsets: &PreparedRrsets,
    rrset: &PreparedRrset,
    writer: &mut MessageWriter<'_>,
) -> AdditionalRecords {
    for (records, count) in rrsets.additional(rrset) {
        if !writer.append(MessageSection::Additional, records, count) {
            return AdditionalRecords::Incomplete;
        }
    }
    AdditionalRecords::Complete
}

/// Result of writing the additional section: whether all records had space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdditionalRecords {
    Complete,
    Incomplete,
}

/// Writes the SOA record of a negative answer to `target`. `zone` is a pointer to the zone's name.
// Always inlined: as a function call, it adds 29 instructions to a negative answer.
#[inline(always)]
pub(super) fn write_soa(soa: &NegativeSoa, target: &mut [u8], zone: [u8; 2], ttl: u32) {
    /// Offset of the TTL, after owner, type and class.
    const TTL: usize = 6;
    copy_short(&soa.octets, target);
    for at in soa.pointers.map(usize::from) {
        target[at..at + 2].copy_from_slice(&zone);
    }
    target[TTL..TTL + 4].copy_from_slice(&ttl.to_be_bytes());
}

/// Returns the longest prefix of whole `records` that fits into `space` octets, and the number of records in it.
fn fitting_records(records: &[u8], space: usize) -> (&[u8], u16) {
    let mut end = 0;
    let mut count = 0;
    while end < records.len() {
        let next = end + RR_HEADER + usize::from(read_u16(records, end + 10));
        if next > space {
            break;
        }
        end = next;
        count += 1;
    }
    (&records[..end], count)
}

/// Replaces each record's owner name, a compression pointer to the question (0xC00C), by a pointer to offset `owner`.
fn set_owner(mut records: &mut [u8], owner: usize) {
    let pointer = pointer_to(owner);
    while !records.is_empty() {
        debug_assert_eq!(records[..2], QUESTION_POINTER);
        records[..2].copy_from_slice(&pointer);
        let length = RR_HEADER + usize::from(read_u16(records, 10));
        records = &mut records[length..];
    }
}
