//! Service bindings of an answer, and the address hints of each band (RFC 9460).

use super::order::WeightedAddress;
use super::view::in_band;
use super::{AddressSource, Band, Scratch, Selection, ServiceView, VisibleCandidate};
use crate::ladder::Family;
use crate::random::Random;
use crate::table::entry::BindingEntry;

/// Maximum number of address hints of one family in a record.
pub const MAX_HINTS: usize = 8;

impl<'a> ServiceView<'a> {
    pub fn bindings(&self, candidate: &VisibleCandidate) -> impl Iterator<Item = BindingEntry<'a>> + use<'a> {
        self.entry.ports(candidate.ports).bindings()
    }

    /// Returns the first binding (scheme and port of an SVCB or HTTPS record) that all clusters in the answer offer and
    /// that passes `matches`. The result has only the HTTP versions that all these clusters support.
    ///
    /// Clients use a binding with every address of the name, and browsers do not fall back to HTTP without TLS (RFC 9460
    /// section 9.5). A binding of only some clusters would therefore fail the clients of the others.
    pub fn common_binding(
        &self,
        matches: impl Fn(&BindingEntry<'_>) -> bool,
        scratch: &Scratch,
    ) -> Option<(BindingEntry<'a>, Selection)> {
        // The target of an alias has its own records.
        if scratch.has_aliases {
            return None;
        }
        let selection = Selection::among(&scratch.candidates, Family::Better, |_| true);
        let selected = scratch.candidates.iter().filter(|candidate| selection.includes(&candidate.state));
        let first = selected.clone().next()?;
        let binding =
            self.bindings(first).filter(matches).find_map(|binding| self.intersect(binding, selected.clone()))?;
        Some((binding, selection))
    }

    /// Returns `binding` with the HTTP versions that all `candidates` support for its scheme and port. Returns `None` if one
    /// of them lacks the binding, or if none of its versions remains.
    #[inline]
    fn intersect<'s>(
        &self,
        binding: BindingEntry<'a>,
        candidates: impl Iterator<Item = &'s VisibleCandidate>,
    ) -> Option<BindingEntry<'a>> {
        let mut alpn = binding.alpn;
        for candidate in candidates {
            let same =
                self.bindings(candidate).find(|other| other.scheme == binding.scheme && other.port == binding.port)?;
            alpn = alpn.intersection(same.alpn);
        }
        (alpn.is_empty() == binding.alpn.is_empty()).then_some(BindingEntry { alpn, ..binding })
    }

    /// Returns the groups of equally preferred clusters (bands) for an SVCB or HTTPS answer, best first.
    pub fn binding_bands(
        &self,
        selection: Selection,
        scratch: &mut Scratch,
        random: &mut Random,
        affinity: Option<u64>,
    ) -> impl Iterator<Item = Band> + use<> {
        self.draw_share(scratch, |candidate| selection.includes(&candidate.state), random, affinity);
        scratch.draw_address_order(random, affinity);
        let selected = scratch.candidates.iter().filter(|candidate| selection.includes(&candidate.state));
        let bands = selected.fold(0_u128, |bands, candidate| bands | 1 << candidate.state.band.number());
        scratch.summary.bands().filter(move |band| bands >> band.number() & 1 == 1)
    }

    /// Collects the address hints (RFC 9460 section 7.3) of the equally preferred clusters in `band`, for one SVCB or HTTPS
    /// record. Returns their number. [`draw_addresses`](ServiceView::draw_addresses) orders them afterwards.
    pub fn rank_hints(
        &self,
        v4: bool,
        band: Band,
        selection: Selection,
        scratch: &mut Scratch,
        affinity: Option<u64>,
    ) -> usize {
        let has_family = self.has_addresses(v4, AddressSource::Service, scratch);
        let Scratch { candidates, addresses, address_order, .. } = scratch;
        addresses.clear();
        for candidate in
            in_band(candidates, band, selection).filter(|candidate| has_family && !candidate.has_better_family(v4))
        {
            // Clients choose any hint, so only the record of a suspect candidate has suspect addresses.
            let omitted = if candidate.is_suspect() { 0 } else { candidate.suspect_count(v4) };
            let rows = (candidate.addresses.family(v4).count - omitted).min(MAX_HINTS as u32) as u16;
            for (row, offset) in (0..rows).zip(candidate.ordered_addresses(v4, *address_order)) {
                let is_known = self.entry.shares_addresses() && self.same_address(addresses, offset, v4).is_some();
                // The capacity is sufficient for hundreds of clusters in one band.
                if !is_known && addresses.len() < addresses.capacity() {
                    let group = u16::from(candidate.penalty()) * MAX_HINTS as u16 + row;
                    addresses.push(WeightedAddress { offset, weight: candidate.weight, group });
                }
            }
        }
        // The offset keeps the clusters of a group in their stored order, as the fast path does.
        addresses.sort_unstable_by_key(|address| (address.group, address.offset));
        let count = addresses.len().min(self.limits.address_limit(addresses.len(), None)).min(MAX_HINTS);
        if let Some(affinity) = affinity {
            self.order_by_affinity(v4, AddressSource::Service, scratch, affinity);
        }
        count
    }
}

// The bands of an answer are the bits of one number.
const _: () = assert!(Band::COUNT as u32 <= u128::BITS);
