//! Round-trip times from the clusters to networks of resolvers, and the order that they give to these resolvers.

use std::sync::Arc;

use super::clusters::{ClusterTimes, coordinates};
use super::estimate::{HOUR, Measurement, Seconds};
use super::network_map::NetworkMap;
use super::shortest_round_trip;
use crate::location::{Coordinates, RoundTrips};
use crate::model::ClusterId;
use crate::model::latency::{ClientNetwork, RoundTrip};
use crate::settings::{Config, ExportRule};

/// Time after which a round-trip time to a resolver expires. The budget gives most networks only a few samples a day.
pub(super) const LIFETIME: Seconds = 24 * HOUR;

/// Times to resolvers, by [`ClusterId`]. Each cluster fills only its own table, so it cannot displace the entries of others.
/// A clone shares the tables until they change.
#[derive(Debug, Clone, Default)]
pub struct ResolverTimes(pub(super) Vec<Arc<NetworkMap<Measurement>>>);

/// Reason why a resolver does not get the measured order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unusable {
    /// The cluster has not measured the resolver.
    Missing(ClusterId),
    /// The cluster's time is too short for its distance from the resolver's known location.
    TooNear(ClusterId),
    /// No place is this near to both clusters. One of them is wrong, or is behind a proxy.
    Inconsistent(ClusterId, ClusterId),
}

impl ResolverTimes {
    /// Returns the number of networks that a cluster has measured.
    pub fn count(&self, cluster: ClusterId) -> usize {
        self.0.get(cluster.index()).map_or(0, |table| table.networks().len())
    }

    pub(super) fn get(&self, cluster: ClusterId, network: ClientNetwork) -> Option<Measurement> {
        self.0.get(cluster.index())?.get(network).copied()
    }

    /// Reports whether any cluster has measured the network.
    pub fn contains(&self, network: ClientNetwork) -> bool {
        self.0.iter().any(|table| table.get(network).is_some())
    }
}

/// Times to resolvers, with the knowledge about the clusters that is needed to check them.
pub struct ResolverRanking {
    config: Arc<Config>,
    times: ResolverTimes,
    between: ClusterTimes,
    /// Clusters that export services, with their coordinates.
    candidates: Vec<(ClusterId, Option<Coordinates>)>,
}

impl ResolverRanking {
    pub(super) fn new(config: Arc<Config>, times: ResolverTimes, between: ClusterTimes) -> ResolverRanking {
        let exporting = config.clusters_with_ids().filter(|(_, cluster)| cluster.export != ExportRule::Nothing);
        let candidates = exporting.map(|(id, _)| (id, coordinates(&config, id))).collect();
        ResolverRanking { config, times, between, candidates }
    }

    /// Returns the networks that may have been measured from all candidate clusters, in ascending order.
    pub fn networks(&self) -> impl Iterator<Item = ClientNetwork> {
        let table = self.candidates.first().and_then(|(id, _)| self.times.0.get(id.index()));
        table.into_iter().flat_map(|table| table.networks()).copied()
    }

    /// Returns the times from all candidate clusters to a network whose location is `place`, if known.
    ///
    /// One impossible time makes all unusable. Correcting it would let a lying cluster choose the result.
    pub fn round_trips(&self, network: ClientNetwork, place: Option<Coordinates>) -> Result<RoundTrips, Unusable> {
        let time = |(id, at): &(ClusterId, _)| {
            Ok((*id, *at, self.times.get(*id, network).ok_or(Unusable::Missing(*id))?.time))
        };
        let times: Vec<(ClusterId, Option<Coordinates>, RoundTrip)> =
            self.candidates.iter().map(time).collect::<Result<_, _>>()?;
        let Some(&(first, first_at, shortest)) = times.iter().min_by_key(|(.., time)| *time) else {
            return Ok(Vec::new());
        };
        for &(id, at, time) in &times {
            if place.zip(at).is_some_and(|(place, at)| time < shortest_round_trip(place, at)) {
                return Err(Unusable::TooNear(id));
            }
            // The way through the resolver cannot be faster than light. Without coordinates, the slower cluster's own
            // measurement is the limit. Routes make detours, so only half of it counts.
            let half_measured = || Some(RoundTrip(self.between.pairs.get(&(id, first))?.time.0 / 2));
            let limit = first_at.zip(at).map(|(one, other)| shortest_round_trip(one, other)).or_else(half_measured);
            if limit.is_some_and(|limit| shortest.0.saturating_add(time.0) < limit.0) {
                return Err(Unusable::Inconsistent(first, id));
            }
        }
        Ok(times.into_iter().map(|(id, _, time)| (id, time.into())).collect())
    }

    /// Returns the tier (distance class) of each cluster for the result of [`round_trips`](Self::round_trips).
    pub fn tiers(&self, round_trips: &RoundTrips) -> Box<[u8]> {
        self.config.location.latency.tolerance.tiers(round_trips, self.config.clusters.len())
    }
}
