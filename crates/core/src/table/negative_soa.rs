//! SOA record for the authority section of negative answers (RFC 2308).

use crate::dns::names::{Name, split_first_name};
use crate::dns::wire::record::{RR_HEADER, append_record};
use crate::dns::wire::rtype;

/// SOA record for negative answers, with compressed names (RFC 1035 section 4.1.4). The owner and the ends of
/// other names are pointers to the zone's name in the question.
pub struct NegativeSoa {
    pub(crate) octets: Box<[u8]>,
    /// Offsets in `octets` of the compression pointers of the owner name, MNAME and RNAME; 0 for a name without one.
    pub(crate) pointers: [u16; 3],
    /// Record without compression, as it is signed. Its owner is a placeholder, and its TTL the highest of negative answers.
    pub(crate) uncompressed: Box<[u8]>,
}

impl NegativeSoa {
    pub(super) fn new(apex: &Name, rdata: &[u8]) -> NegativeSoa {
        let mut compressed = Vec::with_capacity(rdata.len());
        let mut pointers = [0; 3];
        let mut rest = rdata;
        for pointer in &mut pointers[1..] {
            let (name, following) = split_first_name(rest).expect("SOA data begins with two names");
            rest = following;
            // The root has one octet, a pointer has two.
            if apex.label_count() > 0 && Name::from_wire(name).is_ok_and(|name| name.is_at_or_below(apex)) {
                compressed.extend_from_slice(&name[..name.len() - apex.as_wire().len()]);
                *pointer = RR_HEADER + compressed.len();
                compressed.extend_from_slice(&[0; 2]);
            } else {
                compressed.extend_from_slice(name);
            }
        }
        compressed.extend_from_slice(rest);
        let mut octets = vec![0; 2];
        append_record(&mut octets, rtype::SOA, 0, &compressed);
        let mut uncompressed = vec![0; 2];
        let minimum = rdata.last_chunk().expect("SOA data ends with MINIMUM");
        append_record(&mut uncompressed, rtype::SOA, u32::from_be_bytes(*minimum), rdata);
        NegativeSoa { octets: octets.into(), pointers: pointers.map(|at| at as u16), uncompressed: uncompressed.into() }
    }

    #[inline]
    pub fn octet_count(&self) -> usize {
        self.octets.len()
    }
}
