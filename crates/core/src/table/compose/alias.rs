//! CNAME answers for load balancers with host names, in zones with `hostnames: cname`.
//!
//! A name with a CNAME record has no other data (RFC 1034 section 3.6.2). The name `S.N.Z` therefore stands
//! for one candidate: the first in the usual order. It has a CNAME record if this candidate has a host name,
//! otherwise the addresses of this candidate.

use std::net::IpAddr;

use super::super::RR_HEADER;
use super::super::rrsets::rr_header;
use super::{
    AddressSource, Draws, RrsetKind, Scratch, ServiceLookup, ServiceRrset, ServiceView, VisibleCandidate,
    address_rrset, affinity_key, draw_weighted, in_band, sticky,
};
use crate::routing::{Band, RequestedRecords, Selection};
use crate::table::Random;
use crate::wire::response::MessageSection;
use crate::wire::{MessageWriter, pointer_to, rtype};

/// Inputs that decide between equally good clusters if the answer can contain only one.
pub struct TieBreaker<'r> {
    pub random: &'r mut Random,
    /// Client's address, which decides if the service has session affinity.
    pub client: IpAddr,
}

impl ServiceView<'_> {
    /// Finds the data at the name `S.N.Z` if a candidate has aliases.
    pub(super) fn find_selected(
        &self,
        qtype: u16,
        any: bool,
        scratch: &mut Scratch,
        tie_breaker: &mut TieBreaker<'_>,
    ) -> ServiceLookup {
        let selection = Selection::among(&scratch.candidates, RequestedRecords::Targets, |_| true);
        let Some(index) = self.select_first(selection, scratch, tie_breaker) else {
            return self.find_service(qtype, any, scratch);
        };
        let candidate = &scratch.candidates[usize::from(index)];
        if candidate.aliases.is_some() {
            return ServiceLookup::Rrset(ServiceRrset(RrsetKind::Alias {
                candidate: index,
                selection: Some(selection),
            }));
        }
        match address_rrset(candidate.addresses, AddressSource::Selected(index), qtype, any) {
            ServiceLookup::NoData { .. } if qtype == rtype::SRV => self.find_service(qtype, any, scratch),
            result => result,
        }
    }

    /// Returns the index of the first candidate in the usual order.
    fn select_first(
        &self,
        selection: Selection,
        scratch: &mut Scratch,
        tie_breaker: &mut TieBreaker<'_>,
    ) -> Option<u16> {
        scratch.swap_bands_by_load(tie_breaker.random, |candidate| selection.includes(&candidate.state));
        let is_in = |band: &Band| in_band(&scratch.candidates, *band, selection).next().is_some();
        let band = scratch.summary.bands().find(is_in)?;
        let penalty = in_band(&scratch.candidates, band, selection).map(VisibleCandidate::penalty).min()?;
        let matching =
            || in_band(&scratch.candidates, band, selection).filter(|candidate| candidate.penalty() == penalty);
        let drawn = if self.is_sticky() {
            let affinity = affinity_key(tie_breaker.client, self.entry);
            let score = |candidate: &VisibleCandidate| {
                sticky::rendezvous_score(affinity, self.cluster_name(candidate.cluster), candidate.weight)
            };
            matching().min_by(|a, b| score(a).total_cmp(&score(b)))
        } else {
            let drawn =
                draw_weighted(matching().map(|candidate| candidate.weight), &mut Draws::new(tie_breaker.random));
            matching().nth(drawn)
        };
        let cluster = drawn?.cluster;
        scratch.candidates.iter().position(|candidate| candidate.cluster == cluster).map(|index| index as u16)
    }

    /// Writes a CNAME record to a random alias of the candidate. Returns false if there is no space.
    pub(super) fn write_alias(
        &self,
        candidate: &VisibleCandidate,
        ttl: u32,
        writer: &mut MessageWriter<'_>,
        owner: usize,
        random: &mut Random,
    ) -> bool {
        let Some(end) = candidate.aliases else { return true };
        let names = self.entry.aliases(end);
        let count = names.clone().count() as u32;
        let drawn = if count > 1 { random.below(count) } else { 0 };
        let Some(name) = { names }.nth(drawn as usize) else { return true };
        let Some(record) = writer.reserve_records(MessageSection::Answer, RR_HEADER + name.len(), 1) else {
            return false;
        };
        record[..RR_HEADER].copy_from_slice(&rr_header(pointer_to(owner), rtype::CNAME, ttl, name.len() as u16));
        record[RR_HEADER..].copy_from_slice(name);
        true
    }
}
