//! Format of resource records (RFC 1035 section 4.1.3) whose owner is a compression pointer.

use super::{QUESTION_POINTER, class, rtype};
use crate::dns::names::octets_at;

/// Maximum length of an RRset in octets. With header, question and OPT record, it fits into a message of
/// 65,535 octets.
pub(crate) const MAX_RRSET_OCTETS: usize = 64_000;
/// Length of a resource record before its RDATA, with a compression pointer as owner: 2 + 2 + 2 + 4 + 2 octets.
pub(crate) const RR_HEADER: usize = 12;

/// Maximum number of addresses of one family per SRV target in the additional section.
pub(crate) const MAX_ADDITIONAL_ADDRESSES: usize = 255;

/// Returns the maximum number of addresses in an RRset.
pub(crate) const fn max_rrset_addresses(v4: bool) -> usize {
    MAX_RRSET_OCTETS / (RR_HEADER + if v4 { 4 } else { 16 })
}

/// Length in octets of an A record whose owner is a compression pointer.
pub(crate) const A_RECORD: usize = RR_HEADER + 4;

/// Returns the part of a record before its RDATA. `owner` is a compression pointer.
#[inline]
pub(crate) fn rr_header(owner: [u8; 2], rtype: u16, ttl: u32, rdata_length: u16) -> [u8; RR_HEADER] {
    let mut header = [0; RR_HEADER];
    header[..2].copy_from_slice(&owner);
    header[2..4].copy_from_slice(&rtype.to_be_bytes());
    header[4..6].copy_from_slice(&class::IN.to_be_bytes());
    header[6..10].copy_from_slice(&ttl.to_be_bytes());
    header[10..].copy_from_slice(&rdata_length.to_be_bytes());
    header
}

/// Appends a record without its owner.
pub(crate) fn append_record(octets: &mut Vec<u8>, rtype: u16, ttl: u32, rdata: &[u8]) {
    octets.extend_from_slice(&rr_header([0; 2], rtype, ttl, rdata.len() as u16)[2..]);
    octets.extend_from_slice(rdata);
}

/// Appends a bitmap of record types (RFC 4034 section 4.1.2). Each non-empty block of 256 types is written as block number,
/// bitmap length in octets, and bitmap.
pub(crate) fn push_type_bitmap(out: &mut Vec<u8>, numbers: &mut [u16]) {
    numbers.sort_unstable();
    for block in numbers.chunk_by(|a, b| a >> 8 == b >> 8) {
        let [window, last] = block[block.len() - 1].to_be_bytes();
        out.extend([window, last / 8 + 1]);
        let start = out.len();
        out.resize(start + usize::from(last / 8) + 1, 0);
        for number in block {
            let [_, low] = number.to_be_bytes();
            out[start + usize::from(low / 8)] |= 0x80 >> (low % 8);
        }
    }
}

/// Prepared A record for the queried name, in which only the address is missing.
#[derive(Clone, Copy)]
pub(crate) struct ARecordHeader(u128);

impl ARecordHeader {
    /// Prepares an A record with this TTL in seconds.
    #[inline(always)]
    pub fn new(ttl: u32) -> ARecordHeader {
        let mut header = [0; A_RECORD];
        header[..RR_HEADER].copy_from_slice(&rr_header(QUESTION_POINTER, rtype::A, ttl, 4));
        ARecordHeader(u128::from_le_bytes(header))
    }

    /// Writes the complete A record. `address` is `u32::from_le_bytes` of the four octets of the IPv4 address.
    #[inline(always)]
    pub(crate) fn write(self, record: &mut [u8; A_RECORD], address: u32) {
        *record = self.0.to_le_bytes();
        record[RR_HEADER..].copy_from_slice(&address.to_le_bytes());
    }
}

/// Exchanges the addresses of the A records at the indexes `a` and `b`, which may be equal.
#[inline(always)]
pub(crate) fn swap_addresses(records: &mut [[u8; A_RECORD]], a: usize, b: usize) {
    let address_a: [u8; 4] = *octets_at(&records[a], RR_HEADER);
    let address_b: [u8; 4] = *octets_at(&records[b], RR_HEADER);
    records[a][RR_HEADER..].copy_from_slice(&address_b);
    records[b][RR_HEADER..].copy_from_slice(&address_a);
}
