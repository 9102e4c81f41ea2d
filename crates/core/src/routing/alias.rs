//! Choice of one candidate if load balancers have host names, in zones with `hostnames: cname`.
//!
//! A name with a CNAME record has no other data (RFC 1034 section 3.6.2). The name `S.N.Z` therefore stands
//! for one candidate: the first in the usual order. It has a CNAME record if this candidate has a host name,
//! otherwise the addresses of this candidate.

use std::net::IpAddr;

use super::affinity::rendezvous_score;
use super::order::draw_weighted;
use super::selection::RequestedRecords;
use super::{Scratch, Selection, ServiceView, VisibleCandidate};
use crate::random::{Draws, Random};

/// Inputs that decide between equally good clusters if the answer can contain only one.
pub struct TieBreaker<'r> {
    pub random: &'r mut Random,
    /// Client's address. For a service with session affinity, a hash of it replaces the random choice of the cluster.
    pub client: IpAddr,
}

impl Scratch {
    /// Returns the rule that selects the clusters among which [`ServiceView::select_first`] chooses.
    pub(super) fn alias_selection(&self) -> Selection {
        Selection::among(&self.candidates, RequestedRecords::Targets, |_| true)
    }
}

impl<'a> ServiceView<'a> {
    /// Chooses the cluster for an answer that can name only one, such as a CNAME record. The most preferred cluster wins,
    /// and `tie_breaker` decides among equals. Returns its index in `scratch.candidates`, and the filter that determined
    /// which clusters were eligible.
    pub fn select_first(&self, scratch: &mut Scratch, tie_breaker: &mut TieBreaker<'_>) -> Option<(u16, Selection)> {
        let selection = scratch.alias_selection();
        scratch.swap_bands_by_load(tie_breaker.random, |candidate| selection.includes(&candidate.state));
        let band = scratch.bands(selection).next()?;
        let penalty = band.clone().map(VisibleCandidate::penalty).min()?;
        let matching = || band.clone().filter(|candidate| candidate.penalty() == penalty);
        let drawn = if let Some(affinity) = self.affinity(tie_breaker.client) {
            let score = |candidate: &VisibleCandidate| {
                rendezvous_score(affinity, self.cluster_name(candidate.cluster), candidate.weight)
            };
            matching().min_by(|a, b| score(a).total_cmp(&score(b)))
        } else {
            let drawn =
                draw_weighted(matching().map(|candidate| candidate.weight), &mut Draws::new(tie_breaker.random));
            matching().nth(drawn)
        };
        let cluster = drawn?.cluster;
        scratch
            .candidates
            .iter()
            .position(|candidate| candidate.cluster == cluster)
            .map(|index| (index as u16, selection))
    }

    /// Picks a CNAME target at random: a load balancer host name of the service in the cluster `candidate`, in wire form.
    pub fn draw_alias(&self, candidate: &VisibleCandidate, random: &mut Random) -> Option<&'a [u8]> {
        let mut names = self.entry.aliases(candidate.aliases?);
        let count = names.clone().count() as u32;
        let drawn = if count > 1 { random.below(count) } else { 0 };
        names.nth(drawn as usize)
    }
}
