//! Role of each candidate in the answers to one client, for `_explain`, `signpost explain` and `signpost publish`.
//!
//! This file has no rules. It collects the results of the functions with which answers select their candidates.

use super::selection::CandidateSummary;
use super::{Omission, Scratch, Selection, ServiceView, VisibleCandidate};
use crate::settings::FamilyRule;

/// Band of a candidate in the answers for the service's own name, and the reasons for which they omit it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CandidateRole {
    /// Position of the band, from 1, or the reason why the candidate is selected for neither address family.
    pub band: Result<u8, Omission>,
    /// Reasons why A and AAAA answers omit the candidate. Without one, only the mode and the size of the answer limit it.
    omissions: [Option<Omission>; 2],
}

impl CandidateRole {
    pub(crate) fn omitted(reason: Omission) -> CandidateRole {
        CandidateRole { band: Err(reason), omissions: [Some(reason); 2] }
    }

    /// Returns the reason why A (`v4`) or AAAA answers omit the candidate, if they do.
    pub fn omission(self, v4: bool) -> Option<Omission> {
        self.omissions[usize::from(!v4)]
    }
}

/// Roles of the candidates that [`ServiceView::gather`] has found.
pub struct CandidateRoles {
    /// Selections for A and AAAA answers.
    selections: [Selection; 2],
    summary: CandidateSummary,
    /// Rule for the address families; `None` if each answer has only one candidate, with all its families.
    families: Option<FamilyRule>,
    /// One bit for each band that has a selected candidate.
    bands: u128,
}

impl CandidateRoles {
    pub fn new(view: &ServiceView<'_>, scratch: &Scratch) -> CandidateRoles {
        let summary = scratch.summary;
        let (selections, families) = if scratch.has_aliases {
            ([scratch.alias_selection(); 2], None)
        } else {
            ([summary.selection(true), summary.selection(false)], Some(view.families))
        };
        let roles = CandidateRoles { selections, summary, families, bands: 0 };
        let selected = scratch.candidates.iter().filter(|candidate| roles.of(candidate).band.is_ok());
        let bands = selected.fold(0, |bands, candidate| bands | 1 << candidate.state.band.number());
        CandidateRoles { bands, ..roles }
    }

    pub fn band_count(&self) -> u8 {
        self.bands.count_ones() as u8
    }

    pub fn of(&self, candidate: &VisibleCandidate) -> CandidateRole {
        let ipv4 = self.omission_by_selection(candidate, true);
        let ipv6 = self.omission_by_selection(candidate, false).or_else(|| self.failure_of_ipv6(candidate));
        let better_bands = self.bands & ((1 << candidate.state.band.number()) - 1);
        CandidateRole {
            band: match ipv4.zip(ipv6) {
                Some((ipv4, ipv6)) => Err(ipv4.min(ipv6)),
                None => Ok(1 + better_bands.count_ones() as u8),
            },
            omissions: [
                ipv4.or_else(|| self.omission_by_family(candidate, true)),
                ipv6.or_else(|| self.omission_by_family(candidate, false)),
            ],
        }
    }

    /// Returns the reason why the candidate is not selected for A (`v4`) or AAAA answers.
    fn omission_by_selection(&self, candidate: &VisibleCandidate, v4: bool) -> Option<Omission> {
        if candidate.state.has_family(v4) {
            self.selections[usize::from(!v4)].omission(&candidate.state)
        } else {
            candidate.state.omitted.or(Some(Omission::NoAddress))
        }
    }

    /// Returns a reason if the answers that have the candidate have no AAAA records, because their IPv6 addresses fail.
    fn failure_of_ipv6(&self, candidate: &VisibleCandidate) -> Option<Omission> {
        let is_withheld = match self.families {
            Some(rule) => self.summary.family_omission(false, rule) == Some(Omission::Ipv6Failing),
            None => candidate.withholds_ipv6(),
        };
        is_withheld.then_some(Omission::Ipv6Failing)
    }

    /// Returns the reason why the rules for address families omit a selected candidate from A (`v4`) or AAAA answers.
    fn omission_by_family(&self, candidate: &VisibleCandidate, v4: bool) -> Option<Omission> {
        let of_whole_name = self.summary.family_omission(v4, self.families?);
        let is_remote = self.summary.has_only_own_cluster(v4) && !candidate.is_working_own_cluster();
        of_whole_name.or(is_remote.then_some(Omission::OwnClusterPreferred))
    }
}
