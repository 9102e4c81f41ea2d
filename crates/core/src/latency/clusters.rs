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
fn shortest_round_trip(from: Coordinates, to: Coordinates) -> RoundTrip {
    let kilometers = from.kilometers_to(to).saturating_sub(COORDINATE_ERROR);
    RoundTrip::from(f64::from(kilometers) / 100.0)
}

/// Reports whether light can travel between two clusters and back in `time`. It can if their distance is unknown.
pub(super) fn is_possible(config: &Config, (from, to): (ClusterId, ClusterId), time: RoundTrip) -> bool {
    let Some(from) = coordinates(config, from) else { return true };
    let Some(to) = coordinates(config, to) else { return true };
    time >= shortest_round_trip(from, to)
}

impl ClusterTimes {
    /// Returns the measurements that one cluster has made, by the measured cluster.
    pub(super) fn row(&self, from: ClusterId) -> impl Iterator<Item = (ClusterId, Measurement)> {
        self.pairs.range((from, ClusterId(0))..=(from, ClusterId(u16::MAX))).map(|((_, to), known)| (*to, *known))
    }

    /// Returns the times from a cluster to those that it has measured.
    ///
    /// If the opposite direction takes more than twice as long, its time applies: the cluster has then measured a proxy
    /// near itself. This finds proxies without knowing any distance, and lets no cluster make itself nearer.
    pub fn from(&self, from: ClusterId) -> impl Iterator<Item = (ClusterId, RoundTrip)> {
        self.row(from).map(move |(to, Measurement { time, .. })| match self.pairs.get(&(to, from)) {
            Some(back) if back.time.milliseconds() > 2.0 * time.milliseconds() + MAX_ASYMMETRY => (to, back.time),
            Some(_) | None => (to, time),
        })
    }

    /// Reports whether measured times decide the order for the clients in a cluster. They do not if `location.distances`
    /// has an entry between its region and that of another cluster.
    pub fn decide_order(&self, config: &Config, from: ClusterId) -> bool {
        let has_measurements = self.row(from).next().is_some();
        if !has_measurements {
            return false;
        }
        let Some(own_region) = &config.cluster(from).region else { return true };
        let distances = config.location.region_distances();
        let mut regions = config.clusters.iter().filter_map(|cluster| cluster.region.as_ref());
        regions.all(|region| distances.configured(own_region, region).is_none())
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
        let mut times: Vec<(ClusterId, Duration)> = Vec::new();
        for (id, cluster) in config.clusters_with_ids() {
            if id == from || by_distance[id.index()] < OTHER_REGION {
                continue;
            }
            if let Some(&time) = measured.get(&id) {
                times.push((id, time.into()));
            } else if let Some(kilometers) =
                cluster.region.as_ref().and_then(|region| distances.distance(&here, region))
            {
                times.push((id, USUAL_TIME_PER_KILOMETER * kilometers));
            } else if let Some(back) = self.pairs.get(&(id, from)) {
                times.push((id, back.time.into()));
            }
        }

        // Clusters in the same region keep their rank by distance, and all others get their rank by time.
        let by_time = ranks_by_time(&times, config.clusters.len());
        by_distance.iter().zip(by_time).map(|(near, far)| if *near < OTHER_REGION { *near } else { far }).collect()
    }
}
