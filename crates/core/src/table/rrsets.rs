//! RRsets of static data in wire form, ready to be copied into messages.
//!
//! All records have the owner 0xC00C, a pointer to the name in the question. One RRset therefore fits every
//! spelling of the name.

use std::net::IpAddr;

use crate::dns::wire::record::{MAX_ADDITIONAL_ADDRESSES, MAX_RRSET_OCTETS, RR_HEADER, append_record};
use crate::dns::wire::{QUESTION_POINTER, read_u16, rtype};

// Offsets of fields within a record whose owner is a pointer (RFC 1035 section 4.1.3).
const TTL_AT: usize = 6;
const RDLENGTH_AT: usize = 10;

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
    /// Offset of the RRsets for the additional section. Each has its length (2 octets), record count (1) and records.
    additional_at: u32,
    additional_length: u32,
}

impl PreparedRrset {
    pub fn rtype(&self) -> u16 {
        self.rtype
    }

    /// Returns the number of records.
    pub fn count(&self) -> u16 {
        self.count
    }
}

impl PreparedRrsets {
    pub fn is_empty(&self) -> bool {
        self.rrsets.is_empty()
    }

    pub fn types(&self) -> impl Iterator<Item = u16> {
        self.rrsets.iter().map(PreparedRrset::rtype)
    }

    /// Finds the RRset of a type. `any`: the query type is ANY, which is answered with one RRset (RFC 8482).
    pub fn find(&self, qtype: u16, any: bool) -> Option<&PreparedRrset> {
        self.rrsets.iter().find(|rrset| rrset.rtype == qtype || any)
    }

    /// Returns the records in wire form.
    pub fn body(&self, rrset: &PreparedRrset) -> &[u8] {
        let at = rrset.body_at as usize;
        &self.octets[at..at + rrset.body_length as usize]
    }

    /// Returns the RDATA of the first record.
    pub fn first_rdata<'a>(&'a self, rrset: &PreparedRrset) -> &'a [u8] {
        let body = self.body(rrset);
        let length = usize::from(read_u16(body, RDLENGTH_AT));
        &body[RR_HEADER..RR_HEADER + length]
    }

    /// Returns the TTL of the first record.
    pub fn first_ttl(&self, rrset: &PreparedRrset) -> u32 {
        let body = self.body(rrset);
        u32::from(read_u16(body, TTL_AT)) << 16 | u32::from(read_u16(body, TTL_AT + 2))
    }

    /// Returns the RRsets for the additional section of an answer with `rrset`, each in wire form with its record count.
    pub fn additional(&self, rrset: &PreparedRrset) -> impl Iterator<Item = (&[u8], u16)> {
        let mut rest =
            &self.octets[rrset.additional_at as usize..(rrset.additional_at + rrset.additional_length) as usize];
        std::iter::from_fn(move || {
            // Each RRset is stored as the length of its records (2 octets, big-endian), their number (1), and the records.
            let (&[length_high, length_low, count], following) = rest.split_first_chunk()?;
            let (records, following) = following.split_at(usize::from(u16::from_be_bytes([length_high, length_low])));
            rest = following;
            Some((records, u16::from(count)))
        })
    }
}

/// Encoder for the RRsets of one name.
#[derive(Default)]
pub(super) struct RrsetBuilder {
    octets: Vec<u8>,
    rrsets: Vec<PreparedRrset>,
}

impl RrsetBuilder {
    /// Encodes an RRset and its additional section. Returns how many records were left out to fit [`MAX_RRSET_OCTETS`].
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
        for address in addresses.iter().filter(|address| address.is_ipv4() == v4).take(MAX_ADDITIONAL_ADDRESSES) {
            rrset.octets.extend_from_slice(owner);
            match address {
                IpAddr::V4(address) => append_record(&mut rrset.octets, rtype::A, ttl, &address.octets()),
                IpAddr::V6(address) => append_record(&mut rrset.octets, rtype::AAAA, ttl, &address.octets()),
            }
            rrset.count += 1;
        }
        // The length has two octets. A longer RRset would not fit into an answer.
        (rrset.count > 0 && rrset.octets.len() <= usize::from(u16::MAX)).then_some(rrset)
    }
}
