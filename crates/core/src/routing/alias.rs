//! Choice of one candidate: in a group with shares, or if load balancers have host names and the zone has `loadBalancerNames: cname`.
//!
//! A name with a CNAME record has no other data (RFC 1034 section 3.6.2). The name `S.N.Z` therefore stands
//! for one candidate: the first in the usual order. It has a CNAME record if this candidate has a host name,
//! otherwise the addresses of this candidate.

use std::net::IpAddr;

use super::affinity::rendezvous_score;
use super::group::contender;
use super::order::draw_weighted;
use super::{Omission, Scratch, Selection, ServiceView, VisibleCandidate};
use crate::ladder::{ActiveGroup, Family};
use crate::random::{Draws, Random};

/// Inputs that decide between equally good clusters if the answer can contain only one.
pub struct TieBreaker<'r> {
    pub random: &'r mut Random,
    /// Client's address. For a service with session affinity, a hash of it replaces the random choice of the cluster.
    pub client: IpAddr,
}

impl Scratch {
    /// Returns the rule that selects the clusters among which [`ServiceView::select_first`] chooses.
    pub fn alias_selection(&self) -> Selection {
        let with_address = self.candidates.iter().filter(|candidate| candidate.state.has_address());
        let family = ActiveGroup::among(with_address.map(contender)).map_or(Family::Better, |active| active.family);
        Selection::among(&self.candidates, family, |_| true)
    }
}

impl<'a> ServiceView<'a> {
    /// Chooses the cluster for an answer that can name only one, such as a CNAME record. The most preferred cluster wins,
    /// and `tie_breaker` decides among equals. Returns its index in `scratch.candidates`, and the filter that determined
    /// which clusters were eligible.
    pub fn select_first(&self, scratch: &mut Scratch, tie_breaker: &mut TieBreaker<'_>) -> Option<(u16, Selection)> {
        let selection = scratch.alias_selection();
        let affinity = self.affinity(tie_breaker.client);
        let drawn =
            self.draw_first(scratch, |candidate| selection.includes(&candidate.state), tie_breaker.random, affinity)?;
        Some((drawn as u16, selection))
    }

    /// If the active group has shares, draws one of the candidates that `includes` accepts, and omits all others.
    #[inline]
    pub(super) fn draw_share(
        &self,
        scratch: &mut Scratch,
        includes: impl Fn(&VisibleCandidate) -> bool,
        random: &mut Random,
        affinity: Option<u64>,
    ) {
        if scratch.has_shares
            && let Some(drawn) = self.draw_first(scratch, includes, random, affinity)
        {
            scratch.has_several_addresses = scratch.candidates[drawn].has_several_addresses();
            for (index, candidate) in scratch.candidates.iter_mut().enumerate() {
                if index != drawn {
                    candidate.state.omit(Omission::NotDrawn);
                }
            }
        }
    }

    /// Returns the index of one of the most preferred candidates that `includes` accepts, chosen by weight.
    #[inline(never)]
    fn draw_first(
        &self,
        scratch: &Scratch,
        includes: impl Fn(&VisibleCandidate) -> bool,
        random: &mut Random,
        affinity: Option<u64>,
    ) -> Option<usize> {
        let included = scratch.candidates.iter().enumerate().filter(|(_, candidate)| includes(candidate));
        let band = scratch
            .summary
            .bands()
            .find(|band| included.clone().any(|(_, candidate)| candidate.state.band == *band))?;
        let in_band = included.filter(|(_, candidate)| candidate.state.band == band);
        let penalty = in_band.clone().map(|(_, candidate)| candidate.penalty()).min()?;
        let mut best = in_band.filter(|(_, candidate)| candidate.penalty() == penalty);

        let drawn = if let Some(affinity) = affinity {
            best.min_by(|(_, left), (_, right)| self.score(left, affinity).total_cmp(&self.score(right, affinity)))
        } else {
            let position = draw_weighted(best.clone().map(|(_, candidate)| candidate.weight), &mut Draws::new(random));
            best.nth(position)
        };
        drawn.map(|(index, _)| index)
    }

    /// Returns the [`rendezvous_score`] of a cluster for the client with the key `affinity`.
    fn score(&self, candidate: &VisibleCandidate, affinity: u64) -> f64 {
        rendezvous_score(affinity, self.cluster_name(candidate.cluster), candidate.weight)
    }

    /// Picks a CNAME target at random: a load balancer host name of the service in the cluster `candidate`, in wire form.
    pub fn draw_alias(&self, candidate: &VisibleCandidate, random: &mut Random) -> Option<&'a [u8]> {
        let mut names = self.entry.aliases(candidate.aliases?);
        let count = names.clone().count() as u32;
        let drawn = if count > 1 { random.below(count) } else { 0 };
        names.nth(drawn as usize)
    }
}
