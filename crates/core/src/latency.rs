//! Round-trip times between the clusters, which the probes measure.
//!
//! An instance measures only from its own cluster. It sends the results with its ballots, and a report only counts
//! for the cluster from which it was read. Readers check each time against the known distances.
//! `docs/locations.md` has the rules.

mod clusters;
mod estimate;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub use self::clusters::ClusterTimes;
use self::estimate::{Measurement, Seconds, Window, seconds};
use crate::metrics::Scrape;
use crate::model::latency::{LatencyReport, RoundTrip};
use crate::model::{ClusterId, Moment};
use crate::settings::Config;

/// Time between two reports, and between two searches for expired times.
const TICK: Duration = Duration::from_secs(4);

/// All measured round-trip times, as a state machine without I/O and clock.
pub struct LatencyTracker {
    config: Arc<Config>,
    between: ClusterTimes,
    /// Samples from the probes of each cluster.
    windows: BTreeMap<ClusterId, Window>,
    next_tick: Moment,
    has_new_cluster_times: bool,
    /// Number of ignored times of clusters, which were too short for the distance.
    impossible_times: u64,
}

impl LatencyTracker {
    pub fn new(config: Arc<Config>) -> LatencyTracker {
        LatencyTracker {
            between: ClusterTimes::default(),
            config,
            windows: BTreeMap::new(),
            next_tick: Moment::default(),
            has_new_cluster_times: false,
            impossible_times: 0,
        }
    }

    /// Changes to a new configuration. Clusters keep their times by name.
    pub fn reconfigure(&mut self, config: Arc<Config>) {
        let old = std::mem::replace(self, LatencyTracker::new(config.clone()));
        let new_id = |id: ClusterId| config.find_cluster(&old.config.cluster(id).name).map(|(id, _)| id);
        let renumbered = |((from, to), known): (_, Measurement)| Some(((new_id(from)?, new_id(to)?), known));
        let is_possible = |(pair, known): &(_, Measurement)| clusters::is_possible(&config, *pair, known.time);
        if config.measures_clusters() {
            self.between.pairs = old.between.pairs.into_iter().filter_map(renumbered).filter(is_possible).collect();
        }
        if old.config.own_cluster.and_then(new_id) == config.own_cluster {
            self.windows = old.windows.into_iter().filter_map(|(id, window)| Some((new_id(id)?, window))).collect();
        }
        self.impossible_times = old.impossible_times;
    }

    /// Applies the results of a few seconds of probes: the shortest connection time of each address, with its cluster.
    ///
    /// The median of a cluster's addresses is its sample, because a few of them may belong to a content delivery network.
    pub fn apply_probes(&mut self, times: impl Iterator<Item = (ClusterId, Duration)>, now: Moment) {
        let Some(own) = self.config.own_cluster.filter(|_| self.config.measures_clusters()) else {
            return;
        };
        let mut by_cluster = BTreeMap::<ClusterId, Vec<RoundTrip>>::new();
        for (cluster, time) in times.filter(|(cluster, _)| *cluster != own) {
            match clusters::is_possible(&self.config, (own, cluster), time.into()) {
                true => by_cluster.entry(cluster).or_default().push(time.into()),
                false => self.impossible_times += 1,
            }
        }
        for (cluster, mut times) in by_cluster {
            times.sort_unstable();
            let known = self.between.pairs.get(&(own, cluster));
            let window = self.windows.entry(cluster).or_default();
            if let Some(new) = window.add(times[times.len() / 2], known.copied(), seconds(now)) {
                self.set_cluster_time((own, cluster), new);
            }
        }
    }

    fn set_cluster_time(&mut self, pair: (ClusterId, ClusterId), new: Measurement) {
        self.has_new_cluster_times |= self.between.pairs.insert(pair, new).is_none_or(|old| old.time != new.time);
    }

    /// Applies a report that a running instance has written to the API server of `from`.
    pub fn apply_report(&mut self, from: ClusterId, report: &LatencyReport, now: Moment) {
        let config = self.config.clone();
        let now = seconds(now);
        let merged = |known: Option<Measurement>, new| known.map_or(new, |known| known.merge(new));
        for (name, &(time, age)) in report.clusters.iter().filter(|_| config.measures_clusters()) {
            let pair = config.find_cluster(name).map(|(to, _)| (from, to)).filter(|(_, to)| *to != from);
            let Some((pair, new)) = pair.zip(Measurement::reported(time, age, clusters::LIFETIME, now)) else {
                continue;
            };
            match clusters::is_possible(&config, pair, time) {
                true => self.set_cluster_time(pair, merged(self.between.pairs.get(&pair).copied(), new)),
                false => self.impossible_times += 1,
            }
        }
    }

    /// Returns the time of the next call to [`tick`](LatencyTracker::tick).
    pub fn next_deadline(&self) -> Option<Moment> {
        (!self.between.pairs.is_empty()).then_some(self.next_tick)
    }

    /// Removes expired times. Returns the report for this instance's next ballot.
    pub fn tick(&mut self, moment: Moment) -> Option<LatencyReport> {
        self.next_deadline().filter(|at| *at <= moment)?;
        self.next_tick = moment + TICK;
        let now = seconds(moment);
        let before = self.between.pairs.len();
        self.between.pairs.retain(|_, known| now - known.confirmed < clusters::LIFETIME);
        self.has_new_cluster_times |= self.between.pairs.len() < before;
        Some(self.report(self.config.own_cluster?, now))
    }

    /// Returns the times from a cluster to the other clusters.
    fn report(&self, from: ClusterId, now: Seconds) -> LatencyReport {
        let name = |id| self.config.cluster(id).name.clone();
        let times = self.between.row(from).map(|(to, known)| (name(to), (known.time, known.reported_age(now))));
        LatencyReport { clusters: times.collect() }
    }

    /// Returns the times between the clusters if they have changed since the last call.
    pub fn take_cluster_times(&mut self) -> Option<&ClusterTimes> {
        std::mem::take(&mut self.has_new_cluster_times).then_some(&self.between)
    }

    pub fn between_clusters(&self) -> &ClusterTimes {
        &self.between
    }

    pub fn write_metrics(&self, scrape: &mut Scrape) {
        let name = |id| self.config.cluster(id).name.as_str();
        // Each instance exports only the times from its own cluster, so that the number of series does not grow as a square.
        for (to, time) in self.config.own_cluster.into_iter().flat_map(|own| self.between.from(own)) {
            let help = "Round-trip time in use from the cluster of this instance to another cluster.";
            scrape.gauge("signpost_latency_round_trip_seconds", help, &[("cluster", name(to))], Duration::from(time));
        }
        if self.config.measures_clusters() {
            let help = "Times between clusters that were ignored, because they are too short for the distance.";
            scrape.counter("signpost_latency_impossible_times_total", help, &[], self.impossible_times);
        }
    }
}
