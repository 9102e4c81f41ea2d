//! Canonical form of a record set (RFC 4034 section 6), which is both the key of the cache and the input of a signature.

use super::SigningKey;
use crate::dns::names::NameLabels;
use crate::dns::wire::record::RR_HEADER;
use crate::dns::wire::{class, read_u16};

/// Length of the RDATA of an RRSIG record before the signer's name.
pub const RRSIG_HEADER: usize = 18;
/// Seconds for which a signature is valid, besides the TTL of its records. It limits the replay of old answers.
const VALIDITY: u32 = 4 * 86_400;
/// Length of [`CanonicalRrset::octets`] before the owner: the key's fingerprint, type, original TTL, number of labels and
/// length of the signer's name.
const HEAD: usize = 16;

/// Record set that is being signed. Each responder reuses one, so that cached signatures need no allocation.
pub struct CanonicalRrset {
    /// [`HEAD`], the owner, and the sorted RDATA, each with its length.
    octets: Vec<u8>,
    owner_length: usize,
    /// Start and end of each record's length and RDATA in the message.
    ranges: Vec<(u16, u16)>,
}

impl CanonicalRrset {
    pub fn new() -> CanonicalRrset {
        CanonicalRrset { octets: Vec::with_capacity(1024), owner_length: 0, ranges: Vec::with_capacity(32) }
    }

    /// Reads the records at the start of `records` that have the type of the first one, and returns their TTL.
    ///
    /// Each record's owner must be a compression pointer, and its RDATA canonical. `owner` is the name in lower case, and
    /// ends with `signer`. The original TTL is at least `zone_ttl`, so that a shortened TTL needs no new signature.
    #[inline]
    pub fn read(&mut self, owner: &[u8], signer: &[u8], records: &[u8], zone_ttl: u32) -> u32 {
        let rtype = read_u16(records, 2);
        let ttl = u32::from(read_u16(records, 6)) << 16 | u32::from(read_u16(records, 8));
        self.ranges.clear();
        let mut at = 0;
        while at < records.len() && read_u16(records, at + 2) == rtype {
            let end = at + RR_HEADER + usize::from(read_u16(records, at + 10));
            self.ranges.push((at as u16 + 10, end as u16));
            at = end;
        }
        if self.ranges.len() > 1 {
            // Most data differs in its first octets, and iterators compare these faster than a call of `memcmp`.
            self.ranges.sort_unstable_by(|a, b| rdata_of(records, *a).iter().cmp(rdata_of(records, *b)));
            self.ranges.dedup_by(|a, b| rdata_of(records, *a).iter().eq(rdata_of(records, *b)));
        }

        // RFC 4034 section 3.1.3: a leading asterisk does not count.
        let labels = NameLabels::new(owner).count() - usize::from(owner.starts_with(b"\x01*"));
        let mut head = [0; HEAD];
        head[8..10].copy_from_slice(&rtype.to_be_bytes());
        head[10..14].copy_from_slice(&ttl.max(zone_ttl).to_be_bytes());
        head[14..].copy_from_slice(&[labels as u8, signer.len() as u8]);
        self.octets.clear();
        self.octets.extend_from_slice(&head);
        self.octets.extend_from_slice(owner);
        self.owner_length = owner.len();
        for &(start, end) in &self.ranges {
            self.octets.extend_from_slice(&records[usize::from(start)..usize::from(end)]);
        }
        ttl
    }

    #[inline]
    pub fn rtype(&self) -> u16 {
        read_u16(&self.octets, 8)
    }

    pub fn owner(&self) -> &[u8] {
        &self.octets[HEAD..HEAD + self.owner_length]
    }

    /// Returns the octets that identify the signature of this set by `key`.
    #[inline]
    pub(super) fn cache_key(&mut self, key: &SigningKey) -> &[u8] {
        self.octets[..8].copy_from_slice(&key.fingerprint);
        &self.octets
    }

    /// Returns the RDATA of the RRSIG record before the signer's name (RFC 4034 section 3.1).
    #[inline]
    pub fn rrsig_header(&self, key: &SigningKey, inception: u32) -> [u8; RRSIG_HEADER] {
        let [.., type_high, type_low, ttl_0, ttl_1, ttl_2, ttl_3, labels, _] =
            *self.octets.first_chunk::<HEAD>().expect("a set was read");
        let ttl = u32::from_be_bytes([ttl_0, ttl_1, ttl_2, ttl_3]);
        // A month is more than resolvers cache anything.
        let expiration = inception.wrapping_add(VALIDITY + ttl.min(30 * 86_400));

        let mut header = [0; RRSIG_HEADER];
        header[..4].copy_from_slice(&[type_high, type_low, key.algorithm as u8, labels]);
        header[4..8].copy_from_slice(&ttl.to_be_bytes());
        header[8..12].copy_from_slice(&expiration.to_be_bytes());
        header[12..16].copy_from_slice(&inception.to_be_bytes());
        header[16..].copy_from_slice(&key.tag.to_be_bytes());
        header
    }

    /// Returns the data that the signature covers (RFC 4034 section 3.1.8.1).
    pub(super) fn signed_data(&self, key: &SigningKey, inception: u32) -> Vec<u8> {
        let (owner, mut rest) = self.octets[HEAD..].split_at(self.owner_length);
        let signer = &owner[owner.len() - usize::from(self.octets[HEAD - 1])..];
        let mut data = [&self.rrsig_header(key, inception), signer].concat();
        while !rest.is_empty() {
            let (rdata, following) = rest.split_at(2 + usize::from(read_u16(rest, 0)));
            for part in [owner, &self.octets[8..10], &class::IN.to_be_bytes(), &self.octets[10..14], rdata] {
                data.extend_from_slice(part);
            }
            rest = following;
        }
        data
    }
}

/// Returns the RDATA in one of [`CanonicalRrset::ranges`], without its length.
#[inline]
fn rdata_of(records: &[u8], (start, end): (u16, u16)) -> &[u8] {
    &records[usize::from(start) + 2..usize::from(end)]
}
