//! Shares with which load moves the clients of a name, as the table stores them.

use crate::model::ClusterId;

/// Part that one cluster plays while load moves clients. The default has no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LoadShares {
    /// Share of its answers that the cluster offers to the others, in 255ths.
    pub passes: u8,
    /// Share of the offers of other clusters that the cluster accepts, in 255ths. It is 0 if `passes` is not.
    pub takes: u8,
    /// True if the shares follow from an autoscaler, and not from a load that somebody has published for Signpost.
    pub is_autoscaled: bool,
}

impl LoadShares {
    /// Returns the shares of a cluster that offers a `share` of its answers, from 0 to 1.
    pub fn passing(share: f64, is_autoscaled: bool) -> LoadShares {
        LoadShares { passes: (share * 255.0).ceil() as u8, takes: 0, is_autoscaled }
    }

    /// Returns the shares of a cluster that accepts a `share` of the offers, from 0 to 1.
    pub fn taking(share: f64, is_autoscaled: bool) -> LoadShares {
        LoadShares { passes: 0, takes: (share * 255.0).round() as u8, is_autoscaled }
    }

    /// Combines two Services that must both have room.
    pub(super) fn lowest_takes(self, other: LoadShares) -> LoadShares {
        let is_autoscaled = self.is_autoscaled || other.is_autoscaled;
        LoadShares { passes: 0, takes: self.takes.min(other.takes), is_autoscaled }
    }

    #[inline]
    pub fn has_effect(self) -> bool {
        self.passes > 0 || self.takes > 0
    }
}

/// Shares of all clusters for one name. It is empty if they cannot affect an answer, so that most names keep their compact
/// entries and their candidate sets.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LoadMoves(Vec<(ClusterId, LoadShares)>);

impl LoadMoves {
    /// Moves of a name whose clients all stay.
    pub const NONE: &LoadMoves = &LoadMoves(Vec::new());

    pub fn new(mut shares: Vec<(ClusterId, LoadShares)>) -> LoadMoves {
        shares.retain(|(_, shares)| shares.has_effect());
        let has_sender = shares.iter().any(|(_, shares)| shares.passes > 0);
        let has_receiver = shares.iter().any(|(_, shares)| shares.takes > 0);
        // A cluster that passes for a ServiceLoad accepts no offers of a ClusterLoad either, and the other way round.
        let has_published_overload = shares.iter().any(|(_, shares)| shares.passes > 0 && !shares.is_autoscaled);
        if has_sender && has_receiver || has_published_overload { LoadMoves(shares) } else { LoadMoves::default() }
    }

    /// Returns the moves that remain where only published loads count.
    pub fn without_autoscalers(&self) -> LoadMoves {
        LoadMoves::new(self.0.iter().copied().filter(|(_, shares)| !shares.is_autoscaled).collect())
    }

    pub fn of(&self, cluster: ClusterId) -> LoadShares {
        self.0.iter().find(|(id, _)| *id == cluster).map(|(_, shares)| *shares).unwrap_or_default()
    }
}
