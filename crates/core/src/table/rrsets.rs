//! RRsets of static data in wire form, ready to be copied into messages.
//!
//! All records have the owner 0xC00C, a pointer to the name in the question. One RRset therefore fits every
//! spelling of the name.

use std::net::IpAddr;

use super::{MAX_ADDITIONAL_ADDRESSES, MAX_RRSET_OCTETS, RR_HEADER};
use crate::wire::response::MessageSection;
use crate::wire::{HEADER_LENGTH, MessageWriter, QUESTION_POINTER, class, pointer_to, read_u16, rtype};

/// RRsets that the zone file has at one name.
#[derive(Debug, Clone, Default)]
pub struct PreparedRrsets {
    octets: Box<[u8]>,
    rrsets: Box<[PreparedRrset]>,
}

/// Position of one RRset in [`PreparedRrsets::octets`].
#[derive(Debug, Clone, Copy)]
pub struct PreparedRrset {
    rtype: u16,
    count: u16,
    body_at: u32,
    body_length: u32,
    /// Position of the additional RRsets, each with its length (2 octets), number of records (1) and records.
    additional_at: u32,
    additional_length: u32,
}

impl PreparedRrset {
    pub fn rtype(&self) -> u16 {
        self.rtype
    }
}

impl PreparedRrsets {
    pub fn is_empty(&self) -> bool {
        self.rrsets.is_empty()
    }

    /// Finds the RRset of a type. `any`: the query type is ANY, which is answered with one RRset (RFC 8482).
    pub fn find(&self, qtype: u16, any: bool) -> Option<&PreparedRrset> {
        self.rrsets.iter().find(|rrset| rrset.rtype == qtype || any)
    }

    fn body(&self, rrset: &PreparedRrset) -> &[u8] {
        let at = rrset.body_at as usize;
        &self.octets[at..at + rrset.body_length as usize]
    }

    /// Returns the RDATA of the first record.
    pub fn first_rdata<'a>(&'a self, rrset: &PreparedRrset) -> &'a [u8] {
        let body = self.body(rrset);
        let length = usize::from(read_u16(body, 10));
        &body[RR_HEADER..RR_HEADER + length]
    }

    /// Returns the TTL of the first record.
    pub fn first_ttl(&self, rrset: &PreparedRrset) -> u32 {
        let body = self.body(rrset);
        u32::from(read_u16(body, 6)) << 16 | u32::from(read_u16(body, 8))
    }

    /// Writes an RRset, whose owner name is at offset `owner` of the message. If there is not enough space, writes
    /// the records that fit and returns false.
    #[must_use]
    pub fn write(
        &self,
        rrset: &PreparedRrset,
        writer: &mut MessageWriter<'_>,
        section: MessageSection,
        owner: usize,
    ) -> bool {
        let (mut body, mut count) = (self.body(rrset), rrset.count);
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

    /// Writes the additional RRsets while there is space. The question must be for this RRset.
    pub fn write_additional(&self, rrset: &PreparedRrset, writer: &mut MessageWriter<'_>) -> AdditionalRecords {
        let mut rest =
            &self.octets[rrset.additional_at as usize..(rrset.additional_at + rrset.additional_length) as usize];
        while !rest.is_empty() {
            let (length, count) = (usize::from(read_u16(rest, 0)), rest[2]);
            if !writer.append(MessageSection::Additional, &rest[3..3 + length], u16::from(count)) {
                return AdditionalRecords::Incomplete;
            }
            rest = &rest[3 + length..];
        }
        AdditionalRecords::Complete
    }
}

/// Completeness of the additional section.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdditionalRecords {
    Complete,
    Incomplete,
}

/// Returns the first records that have at most `space` octets together, and their number.
fn fitting_records(records: &[u8], space: usize) -> (&[u8], u16) {
    let (mut end, mut count) = (0, 0);
    while end < records.len() {
        let next = end + RR_HEADER + usize::from(read_u16(records, end + 10));
        if next > space {
            break;
        }
        (end, count) = (next, count + 1);
    }
    (&records[..end], count)
}

/// Replaces the owner 0xC00C of each record by a pointer to offset `owner`.
fn set_owner(mut records: &mut [u8], owner: usize) {
    let pointer = pointer_to(owner);
    while !records.is_empty() {
        debug_assert_eq!(records[..2], QUESTION_POINTER);
        records[..2].copy_from_slice(&pointer);
        let length = RR_HEADER + usize::from(read_u16(records, 10));
        records = &mut records[length..];
    }
}

/// Encoder for the RRsets of one name.
#[derive(Default)]
pub(super) struct RrsetBuilder {
    octets: Vec<u8>,
    rrsets: Vec<PreparedRrset>,
}

impl RrsetBuilder {
    /// Adds an RRset with its additional RRsets. Returns the number of records that exceed [`MAX_RRSET_OCTETS`].
    #[must_use]
    pub fn add(&mut self, rtype: u16, ttl: u32, rdatas: &[Vec<u8>], additional: &[AdditionalRrset]) -> usize {
        let body_at = self.octets.len();
        let mut count = 0;
        for rdata in rdatas {
            if self.octets.len() - body_at + RR_HEADER + rdata.len() > MAX_RRSET_OCTETS {
                break;
            }
            self.octets.extend_from_slice(&QUESTION_POINTER);
            append_record(&mut self.octets, rtype, ttl, rdata);
            count += 1;
        }
        let body_length = self.octets.len() - body_at;
        // More additional records do not fit into any message.
        let mut space = MAX_RRSET_OCTETS;
        for rrset in additional {
            if rrset.octets.len() > space {
                break;
            }
            space -= rrset.octets.len();
            self.octets.extend_from_slice(&(rrset.octets.len() as u16).to_be_bytes());
            self.octets.push(rrset.count);
            self.octets.extend_from_slice(&rrset.octets);
        }
        let additional_length = self.octets.len() - body_at - body_length;
        self.rrsets.push(PreparedRrset {
            rtype,
            count: count as u16,
            body_at: body_at as u32,
            body_length: body_length as u32,
            additional_at: (body_at + body_length) as u32,
            additional_length: additional_length as u32,
        });
        rdatas.len() - count
    }

    pub fn finish(self) -> PreparedRrsets {
        PreparedRrsets { octets: self.octets.into(), rrsets: self.rrsets.into() }
    }
}

/// RRset of the additional section, which is included completely or not at all (RFC 2181 section 9).
#[derive(Default)]
pub(super) struct AdditionalRrset {
    octets: Vec<u8>,
    count: u8,
}

impl AdditionalRrset {
    /// Encodes the addresses of one family. `owner` is in wire form. Returns `None` if there are no addresses.
    pub fn new(owner: &[u8], addresses: &[IpAddr], v4: bool, ttl: u32) -> Option<AdditionalRrset> {
        let mut rrset = AdditionalRrset::default();
        for address in addresses.iter().filter(|a| a.is_ipv4() == v4).take(MAX_ADDITIONAL_ADDRESSES) {
            rrset.octets.extend_from_slice(owner);
            match address {
                IpAddr::V4(a) => append_record(&mut rrset.octets, rtype::A, ttl, &a.octets()),
                IpAddr::V6(a) => append_record(&mut rrset.octets, rtype::AAAA, ttl, &a.octets()),
            }
            rrset.count += 1;
        }
        // The length has two octets. A longer RRset would not fit into an answer.
        (rrset.count > 0 && rrset.octets.len() <= usize::from(u16::MAX)).then_some(rrset)
    }
}

/// Appends a record without its owner.
pub(super) fn append_record(octets: &mut Vec<u8>, rtype: u16, ttl: u32, rdata: &[u8]) {
    octets.extend_from_slice(&rr_header([0; 2], rtype, ttl, rdata.len() as u16)[2..]);
    octets.extend_from_slice(rdata);
}

/// Returns the part of a record before its RDATA. `owner` is a compression pointer.
pub(super) fn rr_header(owner: [u8; 2], rtype: u16, ttl: u32, rdata_length: u16) -> [u8; RR_HEADER] {
    let mut header = [0; RR_HEADER];
    header[..2].copy_from_slice(&owner);
    header[2..4].copy_from_slice(&rtype.to_be_bytes());
    header[4..6].copy_from_slice(&class::IN.to_be_bytes());
    header[6..10].copy_from_slice(&ttl.to_be_bytes());
    header[10..].copy_from_slice(&rdata_length.to_be_bytes());
    header
}
