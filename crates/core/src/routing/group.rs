//! Restriction of an answer to the [active group](ActiveGroup) of the name's `order`.

use super::{Omission, VisibleCandidate};
use crate::ladder::{ActiveGroup, Contender};
use crate::table::entry::UNLISTED;

/// Omits all candidates that are not in the active group. Returns false if only unlisted ones have addresses.
///
/// A gradual drain passes its share of the answers to the next group, if no other cluster of its own group can take it.
pub(super) fn keep_active_group(candidates: &mut [VisibleCandidate]) -> bool {
    let listed = candidates.iter().filter(|candidate| candidate.state.has_address() && candidate.group != UNLISTED);
    let mut active = ActiveGroup::among(listed.clone().map(contender));
    if let Some(best) = active
        && listed.clone().all(|candidate| candidate.is_left || !is_among_best(candidate, best))
    {
        let staying = ActiveGroup::among(listed.filter(|candidate| !candidate.is_left).map(contender));
        // A drain moves no answer to a worse rank.
        if staying.is_some_and(|staying| staying.rank == best.rank && staying.family == best.family) {
            active = staying;
        }
    }

    let has_address = candidates.iter().any(|candidate| candidate.state.has_address());
    for candidate in candidates.iter_mut().filter(|candidate| candidate.state.has_address()) {
        let state = &mut candidate.state;
        match active {
            _ if candidate.group == UNLISTED => state.omit(Omission::Unlisted),
            Some(active) if candidate.group == active.group => {}
            // A worse rank says more than "standby".
            Some(ActiveGroup { rank, family, .. }) if state.standing.rank(family) > rank => {
                state.omit(state.fault(family));
            }
            Some(_) | None => state.omit(Omission::Standby),
        }
    }
    active.is_some() || !has_address
}

#[inline]
pub(super) fn contender(candidate: &VisibleCandidate) -> Contender {
    Contender { standing: candidate.state.standing, group: candidate.group, has_ipv4: candidate.state.ipv4 }
}

#[inline]
fn is_among_best(candidate: &VisibleCandidate, active: ActiveGroup) -> bool {
    candidate.group == active.group && candidate.state.standing.rank(active.family) == active.rank
}
