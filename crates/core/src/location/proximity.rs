//! Distance between a client and a cluster, in the form that routing uses.

/// Rank of a cluster by distance as seen by a client, from 0 (the client's own cluster) to [`DistanceRank::COUNT`] - 1 (farthest).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DistanceRank(u8);

impl DistanceRank {
    pub const COUNT: u8 = 64;
    pub const OWN_CLUSTER: DistanceRank = DistanceRank(0);
    pub const SAME_AVAILABILITY_ZONE: DistanceRank = DistanceRank(1);
    pub const SAME_REGION: DistanceRank = DistanceRank(2);
    /// Nearest other region; farther regions have higher distance ranks. All clusters have this rank if the client's
    /// location is unknown.
    pub const ELSEWHERE: DistanceRank = DistanceRank(3);

    /// Returns the distance rank with this number, or the farthest rank if the number is too high.
    pub fn new(number: u8) -> DistanceRank {
        DistanceRank(number.min(DistanceRank::COUNT - 1))
    }

    #[inline]
    pub fn number(self) -> u8 {
        self.0
    }
}

/// Distance and reachability of one cluster as seen by clients in one location. They are the same for all services.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Proximity {
    pub distance: DistanceRank,
    /// True if these clients can reach the cluster's pods directly.
    pub reaches_pods: bool,
}
