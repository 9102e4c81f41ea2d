//! A and AAAA records of services, and the CNAME records that replace them for load balancers with host names.

use super::RrsetEncoder;
use crate::dns::wire::record::{RR_HEADER, rr_header};
use crate::dns::wire::response::MessageSection;
use crate::dns::wire::{pointer_to, rtype};
use crate::routing::AddressSource;
use crate::table::entry::address_size;

impl RrsetEncoder<'_, '_> {
    /// Writes the service's A (`V4`) or AAAA records. Returns false if the answer must be marked as truncated. `V4` is a
    /// constant, so that the compiler knows the length of each address and copies it with one instruction.
    pub(super) fn write_addresses<const V4: bool>(self, source: AddressSource) -> bool {
        let RrsetEncoder { view, scratch, random, affinity, writer, owner, ttl, .. } = self;
        let mut count = view.rank_addresses(V4, source, scratch, random, affinity);
        let size = RR_HEADER + address_size(V4);
        let mut is_complete = true;
        if count * size > writer.free_space() {
            count = writer.free_space() / size;
            is_complete = writer.accepts_subset() && count > 0;
        }
        let space = writer.reserve_records(MessageSection::Answer, count * size, count as u16);
        let Some(target) = space else { return false };
        let rtype = if V4 { rtype::A } else { rtype::AAAA };
        let header = rr_header(pointer_to(owner), rtype, ttl, address_size(V4) as u16);
        for (record, address) in target.chunks_exact_mut(size).zip(view.draw_addresses(V4, count, scratch, random)) {
            record[..RR_HEADER].copy_from_slice(&header);
            record[RR_HEADER..].copy_from_slice(address);
        }
        is_complete
    }

    /// Writes a CNAME record to a load balancer's host name. `candidate` is an index into `Scratch::candidates`.
    pub(super) fn write_alias(self, candidate: u16) -> bool {
        let RrsetEncoder { view, scratch, random, affinity, writer, owner, ttl, .. } = self;
        scratch.draw_address_order(random, affinity);
        let Some(name) = view.draw_alias(&scratch.candidates[usize::from(candidate)], random) else { return true };
        let Some(record) = writer.reserve_records(MessageSection::Answer, RR_HEADER + name.len(), 1) else {
            return false;
        };
        record[..RR_HEADER].copy_from_slice(&rr_header(pointer_to(owner), rtype::CNAME, ttl, name.len() as u16));
        record[RR_HEADER..].copy_from_slice(name);
        true
    }
}
