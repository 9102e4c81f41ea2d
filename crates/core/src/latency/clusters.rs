//! Round-trip times between clusters, and the order that they give to the clients inside a cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use super::estimate::{HOUR, Measurement, Seconds};
use crate::location::{self, Coordinates, OTHER_REGION, ranks_by_time};
use crate::model::ClusterId;
use crate::model::latency::RoundTrip;
use crate::settings::Config;

/// Time after which a round-trip time between clusters expires. A rise must fit into it, which can take eight probes
/// at the longest interval of 5 minutes.
pub(super) const LIFETIME: Seconds = HOUR;
/// Round-trip time per kilometre that is assumed for a cluster without a measurement, typical between cloud regions.
const USUAL_TIME_PER_KILOMETER: Duration = Duration::from_micros(16);
/// Number of milliseconds by which the two directions between clusters may differ, beyond a factor of two.
const MAX_ASYMMETRY: f64 = 5.0;
/// Kilometres by which the coordinates of two places may be too far apart.
const COORDINATE_ERROR: u32 = 500;

/// Round-trip times from each cluster to the others. Only a cluster's own instances report the times from it.
#[derive(Debug, Clone, Default)]
pub struct ClusterTimes {
    /// Measurements by the measuring cluster and the measured one.
    pub(super) pairs: BTreeMap<(ClusterId, ClusterId), Measurement>,
}

/// Returns the coordinates of a cluster's region.
fn coordinates(config: &Config, cluster: ClusterId) -> Option<Coordinates> {
    config.location.coordinates(config.cluster(cluster).region.as_ref()?)
}

/// Returns the round-trip time of light in glass fibre between two places: 1 ms for each 100 km.
fn shortest_round_trip(one: Coordinates, other: Coordinates) -> RoundTrip {
    (f64::from(one.kilometers_to(other).saturating_sub(COORDINATE_ERROR)) / 100.0).into()
}

/// Reports whether light can travel between two clusters and back in `time`. It can if their distance is unknown.
pub(super) fn is_possible(config: &Config, (from, to): (ClusterId, ClusterId), time: RoundTrip) -> bool {
    let ends = coordinates(config, from).zip(coordinates(config, to));
    ends.is_none_or(|(from, to)| time >= shortest_round_trip(from, to))
}

impl ClusterTimes {
    pub(super) fn row(&self, from: ClusterId) -> impl Iterator<Item = (ClusterId, Measurement)> {
        self.pairs.range((from, ClusterId(0))..=(from, ClusterId(u16::MAX))).map(|((_, to), known)| (*to, *known))
    }

    /// Returns the times from a cluster to those that it has measured.
    ///
    /// If the opposite direction takes more than twice as long, its time applies: the cluster has then measured a proxy
    /// near itself. This finds proxies without knowing any distance, and lets no cluster make itself nearer.
    pub fn from(&self, from: ClusterId) -> impl Iterator<Item = (ClusterId, RoundTrip)> {
        self.row(from).map(move |(to, Measurement { time, .. })| {
            let back = self.pairs.get(&(to, from)).map(|back| back.time);
            (to, back.filter(|back| back.milliseconds() > 2.0 * time.milliseconds() + MAX_ASYMMETRY).unwrap_or(time))
        })
    }

    /// Reports whether measured times decide the order for the clients in a cluster. They do not if `location.distances`
    /// has an entry between its region and that of another cluster.
    pub fn decide_order(&self, config: &Config, from: ClusterId) -> bool {
        let is_configured = |own| {
            let mut others = config.clusters.iter().filter_map(|cluster| cluster.region.as_ref());
            others.any(|other| config.location.region_distances().configured(own, other).is_some())
        };
        self.row(from).next().is_some() && !config.cluster(from).region.as_ref().is_some_and(is_configured)
    }

    /// Returns the distance rank of each cluster for the clients in `from`.
    ///
    /// Clusters in the same region come first, because traffic between regions costs more. A cluster without a measurement
    /// gets the usual time for its distance, or else the time that it has measured in the opposite direction, or comes last.
    pub fn distance_ranks(&self, config: &Config, from: ClusterId) -> Box<[u8]> {
        let here = config.cluster(from).location();
        let distances = config.location.region_distances();
        let by_distance = location::distance_ranks(&here, &config.cluster_sites(), &distances);
        if !self.decide_order(config, from) {
            return by_distance;
        }
        let measured: BTreeMap<ClusterId, RoundTrip> = self.from(from).collect();
        let distant =
            config.clusters_with_ids().filter(|(id, _)| *id != from && by_distance[id.index()] >= OTHER_REGION);
        let times = distant.filter_map(|(id, cluster)| {
            let usual = || Some(USUAL_TIME_PER_KILOMETER * distances.distance(&here, cluster.region.as_ref()?)?);
            let back = || Some(self.pairs.get(&(id, from))?.time.into());
            Some((id, measured.get(&id).map(|time| (*time).into()).or_else(usual).or_else(back)?))
        });
        let by_time = ranks_by_time(&Vec::from_iter(times), config.clusters.len());
        by_distance.iter().zip(by_time).map(|(near, far)| if *near < OTHER_REGION { *near } else { far }).collect()
    }
}
