//! The ladder: one ranking of all failures, from which the active group of a name's `order` follows.
//!
//! Take the best step that has an address. Leave out its drained clusters, unless it has no others. The first group that
//! remains is active. `selection.rs` then applies the same ranks within this group, for each address family.

use super::{Omission, VisibleCandidate};
use crate::model::Health;
use crate::table::entry::UNLISTED;

/// How well a cluster can take the traffic of a name, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// Ready, and the verdicts are up.
    Working = 1,
    /// Working, but drained, below `min-ready`, waiting to return, in a last group of only `addresses`, or in a cluster in
    /// which most services became unready at once.
    Reserve,
    /// Application and gateway have ready pods, and the TCP probe is up. Another probe or a condition fails.
    Degraded,
    /// Ready, but the verdicts are suspect.
    Suspect,
    Failing,
}

impl Step {
    /// Returns the number of the step in reports, from 1 to 5.
    pub fn number(self) -> u8 {
        self as u8
    }
}

/// Place on the ladder; lower is better. Within a step, drained clusters come last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank(u8);

impl Rank {
    pub const BEST: Rank = Rank::new(Step::Working, false);
    /// Value that is better than the rank of every candidate.
    pub const BEFORE_ALL: Rank = Rank(0);
    /// Rank of a selection without any address. No candidate has a worse one.
    pub const NONE: Rank = Rank(15);

    #[inline]
    pub const fn new(step: Step, drained: bool) -> Rank {
        // No drained cluster is at the first step, so that step needs only one of the 16 bits.
        Rank(if matches!(step, Step::Working) { 1 } else { 2 * step as u8 - 2 + drained as u8 })
    }

    /// Returns the rank of an unready cluster: at the last step, behind the ready ones, which may only wait for a hold time.
    /// Probes still count, because readiness may be unknown, as for Services without EndpointSlices.
    pub(super) fn unready(health: Health, drained: bool) -> Rank {
        Rank(Rank::new(Step::Failing, drained).0 + 2 * (1 + health as u8))
    }

    pub fn step(self) -> Step {
        match self.0 / 2 + 1 {
            1 => Step::Working,
            2 => Step::Reserve,
            3 => Step::Degraded,
            4 => Step::Suspect,
            _ => Step::Failing,
        }
    }

    /// Returns the element that stands for this rank in a set of 16 bits.
    #[inline]
    pub(super) fn bit(self) -> u16 {
        1 << self.0
    }

    /// Returns the best rank in a set of [bits](Rank::bit), or [`Rank::NONE`].
    #[inline]
    pub(super) fn best_of(bits: u16) -> Rank {
        Rank((bits | Rank::NONE.bit()).trailing_zeros() as u8)
    }
}

/// Omits all candidates that are not in the active group. Returns false if only unlisted ones have addresses.
///
/// A gradual drain passes its share of the answers to the next group, if no other cluster of its own group can take it.
/// `draw` is only called in this case, and returns a number below 255.
pub(super) fn keep_active_group(candidates: &mut [VisibleCandidate], draw: impl FnOnce() -> u8) -> bool {
    let listed = candidates.iter().filter(|candidate| candidate.state.has_address() && candidate.group != UNLISTED);
    let mut active = listed.clone().map(place).min();
    if let Some(best @ (best_rank, _)) = active
        && listed.clone().all(|candidate| place(candidate) != best || candidate.drain_share > 0)
    {
        let ticket = draw();
        let staying = listed.filter(|candidate| candidate.drain_share <= ticket).map(place).min();
        // A drain moves no answer to a worse rank.
        if staying.is_some_and(|(rank, _)| rank == best_rank) {
            active = staying;
        }
    }

    let has_address = candidates.iter().any(|candidate| candidate.state.has_address());
    for candidate in candidates.iter_mut().filter(|candidate| candidate.state.has_address()) {
        match active {
            _ if candidate.group == UNLISTED => candidate.state.omit(Omission::Unlisted),
            Some((_, group)) if candidate.group == group => {}
            // An earlier group has lost because of its rank, which says more than "standby".
            Some((rank, _)) if candidate.state.rank() > rank => candidate.state.omit(candidate.state.fault()),
            Some(_) | None => candidate.state.omit(Omission::Standby),
        }
    }
    active.is_some() || !has_address
}

/// Returns the key by which candidates compete for the traffic. The group with the lowest one is active.
#[inline]
fn place(candidate: &VisibleCandidate) -> (Rank, u16) {
    (candidate.state.rank(), candidate.group)
}
