//! Distance between a client and a cluster, in the form that routing uses.

/// Distance class of a cluster as seen by a client, from 0 (the client's own cluster) to [`Tier::COUNT`] - 1 (farthest).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tier(u8);

impl Tier {
    pub const COUNT: u8 = 64;
    pub const OWN_CLUSTER: Tier = Tier(0);
    pub const SAME_AVAILABILITY_ZONE: Tier = Tier(1);
    pub const SAME_REGION: Tier = Tier(2);
    /// Nearest other region; farther regions have higher tiers. All clusters have this tier if the client's
    /// location is unknown.
    pub const ELSEWHERE: Tier = Tier(3);

    /// Returns the tier with this number, or the farthest tier if the number is too high.
    pub fn new(number: u8) -> Tier {
        Tier(number.min(Tier::COUNT - 1))
    }

    #[inline]
    pub fn number(self) -> u8 {
        self.0
    }
}

/// Distance and reachability of one cluster as seen by clients in one location. They are the same for all services.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Proximity {
    pub tier: Tier,
    /// True if these clients can reach the cluster's pods directly.
    pub reaches_pods: bool,
}
