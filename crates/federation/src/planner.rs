//! Distribution of replicas over clusters.

use std::cmp::Ordering;

use ring::digest;

/// Cluster that can run replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedCluster<'a> {
    pub name: &'a str,
    /// Share of the replicas relative to the other clusters; with 0, the cluster only gets `min` replicas.
    pub weight: u32,
    pub min: u32,
    /// Maximum number of replicas, from the user's annotation and the cluster's capacity. It takes precedence over `min`.
    pub max: u32,
}

/// Distributes `total` replicas. Returns the number for each cluster, in the order of `clusters`. `uid` breaks
/// ties, so that different workloads prefer different clusters.
///
/// Replicas are assigned one after the other, in two rounds:
///
/// 1. to the cluster with the fewest replicas below its minimum, and among these to the one with the highest weight
/// 2. to the cluster below its maximum with the highest `weight / (2 * assigned + 1)` (Sainte-Laguë method)
///
/// A cluster's position in this sequence depends neither on `total` nor on the other clusters. Therefore, an
/// additional replica moves no other replica, and the loss of a cluster removes none from the others.
pub fn distribute(total: u32, clusters: &[PlannedCluster], uid: &str) -> Vec<u32> {
    let ties: Vec<[u8; 32]> = clusters.iter().map(|cluster| tie_breaker(uid, cluster.name)).collect();
    distribute_with(total, clusters, Some(&ties))
}

/// Distributes replicas like [`distribute`], but in both rounds prefers the first of the clusters with an equal claim.
pub fn distribute_in_order(total: u32, clusters: &[PlannedCluster]) -> Vec<u32> {
    distribute_with(total, clusters, None)
}

fn distribute_with(total: u32, clusters: &[PlannedCluster], ties: Option<&[[u8; 32]]>) -> Vec<u32> {
    let mut minimums = Vec::new();
    let mut shares = Vec::new();
    for (index, cluster) in clusters.iter().enumerate() {
        let hash = ties.map(|ties| &ties[index]);
        minimums.push(Recipient {
            weight: 1,
            limit: cluster.min.min(cluster.max),
            // The lowest value wins, so the highest weight comes first.
            tie: hash.map(|hash| (u32::MAX - cluster.weight, hash)),
        });
        shares.push(Recipient {
            weight: cluster.weight,
            limit: if cluster.weight == 0 { 0 } else { cluster.max },
            tie: hash.map(|hash| (0, hash)),
        });
    }

    let mut assigned = vec![0; clusters.len()];
    assign(total, &minimums, &mut assigned);
    assign(total, &shares, &mut assigned);
    assigned
}

/// Returns a hash of object and cluster that breaks ties. It is stable across versions, so upgrades move no replicas.
fn tie_breaker(uid: &str, cluster: &str) -> [u8; 32] {
    let hash = digest::digest(&digest::SHA256, format!("{uid}/{cluster}").as_bytes());
    hash.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Weight and limit of a cluster in one round of [`distribute`].
struct Recipient<'a> {
    weight: u32,
    /// Number of replicas at which the cluster gets no more in this round.
    limit: u32,
    /// Tie-breaker between clusters with an equal claim to the next replica: the lowest value wins, then the first.
    tie: Option<(u32, &'a [u8; 32])>,
}

impl Recipient<'_> {
    /// Orders two clusters by their claim to the next replica, `weight / (2 * assigned + 1)`. `Less`: `self` gets it.
    fn compare(&self, assigned: u32, other: &Recipient, other_assigned: u32) -> Ordering {
        // a / b > c / d without division; the products have at most 65 bits.
        let quotient = u128::from(self.weight) * (2 * u128::from(other_assigned) + 1);
        let other_quotient = u128::from(other.weight) * (2 * u128::from(assigned) + 1);
        other_quotient.cmp(&quotient).then_with(|| self.tie.cmp(&other.tie))
    }

    /// Returns how many replicas the cluster gets if it takes every replica that costs at most `price / 2^32`. Its replica
    /// number `n` (from 0) costs `(2 * n + 1) / weight`. The result is capped at `limit`, but is never below `assigned`.
    /// The function `assign` searches for the price at which all clusters together get the wanted total.
    fn affordable(&self, price: u128, assigned: u32) -> u32 {
        let count = ((price * u128::from(self.weight)) >> 32).div_ceil(2);
        u32::try_from(count).unwrap_or(u32::MAX).min(self.limit).max(assigned)
    }
}

/// Adds replicas to `assigned` (one count per cluster) by weight, until the sum is `total` or all limits are reached.
fn assign(total: u32, shares: &[Recipient], assigned: &mut [u32]) {
    // Most replicas are assigned at once: all up to the highest price that `total` can afford. The highest possible
    // price is (2 * u32::MAX + 1) / 1, which has 33 bits before the binary point.
    let mut price = 0;
    for bit in (0..65).rev() {
        let higher = price | 1 << bit;
        let counts = shares.iter().zip(&*assigned).map(|(share, count)| u64::from(share.affordable(higher, *count)));
        if counts.sum::<u64>() <= u64::from(total) {
            price = higher;
        }
    }
    for (share, count) in shares.iter().zip(&mut *assigned) {
        *count = share.affordable(price, *count);
    }

    // The next price adds at most one replica to each cluster, so the rest is smaller than the number of clusters.
    let sum: u64 = assigned.iter().map(|count| u64::from(*count)).sum();
    for _ in sum..u64::from(total) {
        let next = (0..shares.len())
            .filter(|&index| assigned[index] < shares[index].limit)
            .min_by(|&left, &right| shares[left].compare(assigned[left], &shares[right], assigned[right]));
        let Some(next) = next else { return };
        assigned[next] += 1;
    }
}

/// Replicas of a workload in one cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterReplicas {
    /// Current `spec.replicas` in the cluster. While a request to scale down is under way, this is already the new value.
    /// Otherwise, a second cluster could scale down too, relying on replicas that are about to be removed.
    pub current: u32,
    /// Ready replicas according to the cluster.
    pub ready: u32,
    /// False if `ready` may be outdated, because the cluster is unreachable or has returned a short time ago.
    pub is_confirmed: bool,
    /// True if some replicas have become unready a short time ago, as in a rolling update.
    pub is_settling: bool,
    /// Number of replicas that [`distribute`] has assigned to the cluster.
    pub target: u32,
}

impl ClusterReplicas {
    /// Returns the ready replicas that stay. After a decrease, `ready` still includes replicas that are being deleted.
    fn remaining(&self) -> u32 {
        self.ready.min(self.current)
    }
}

/// Returns the replicas that each cluster may have now. Increases apply at once. A decrease waits until the
/// replicas are ready elsewhere: it never reduces the number of ready replicas of all clusters below `needed`.
///
/// Replicas that are not ready can be removed at once, because Kubernetes deletes them first. If several clusters
/// wait, the first ones in `clusters` are reduced first.
pub fn limit_decreases(needed: u32, clusters: &[ClusterReplicas]) -> Vec<u32> {
    let confirmed = clusters.iter().filter(|cluster| cluster.is_confirmed);
    let ready: u64 = confirmed.map(|cluster| u64::from(cluster.remaining())).sum();
    let is_enough = ready >= u64::from(needed);
    let is_complete = clusters.iter().all(|cluster| cluster.remaining() >= cluster.target);

    let mut surplus = ready.saturating_sub(u64::from(needed));
    let mut limits = Vec::new();
    for cluster in clusters {
        if cluster.target >= cluster.current || defect!(EarlyDecrease) {
            limits.push(cluster.target);
            continue;
        }
        let unneeded = cluster.remaining().saturating_sub(cluster.target);
        let mut removed = 0;
        if cluster.is_confirmed {
            removed = unneeded.min(u32::try_from(surplus).unwrap_or(u32::MAX));
            surplus -= u64::from(removed);
        } else if is_enough {
            // The replicas of this cluster are not part of `ready`, so their removal uses none of the surplus.
            removed = unneeded;
        }
        // Replicas that are unready for a moment are still needed while others are being created.
        let kept = if cluster.is_settling && !is_complete { cluster.current } else { cluster.remaining() };
        limits.push(cluster.target.max(kept - removed));
    }
    limits
}

#[cfg(test)]
mod tests;
