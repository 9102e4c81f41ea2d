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
        if config.measures_clusters() {
            for ((from, to), measurement) in old.between.pairs {
                let Some(from) = self.renumber(from, &old.config) else { continue };
                let Some(to) = self.renumber(to, &old.config) else { continue };
                // The regions of the clusters may have changed.
                if clusters::is_possible(&config, (from, to), measurement.time) {
                    self.between.pairs.insert((from, to), measurement);
                }
            }
        }

        // The samples are only valid while this instance stays in the same cluster.
        if old.config.own_cluster.and_then(|id| self.renumber(id, &old.config)) == config.own_cluster {
            for (cluster, window) in old.windows {
                if let Some(cluster) = self.renumber(cluster, &old.config) {
                    self.windows.insert(cluster, window);
                }
            }
        }
        self.impossible_times = old.impossible_times;
    }

    /// Returns the current id of the cluster that has `id` in `old_config`, or `None` if it was removed.
    fn renumber(&self, id: ClusterId, old_config: &Config) -> Option<ClusterId> {
        self.config.find_cluster(&old_config.cluster(id).name).map(|(id, _)| id)
    }

    /// Applies the results of a few seconds of probes: the shortest connection time of each address, with its cluster.
    ///
    /// The median of a cluster's addresses is its sample, because a few of them may belong to a content delivery network.
    pub fn apply_probes(&mut self, times: impl Iterator<Item = (ClusterId, Duration)>, now: Moment) {
        if !self.config.measures_clusters() {
            return;
        }
        let Some(from) = self.config.own_cluster else { return };
        let mut by_cluster = BTreeMap::<ClusterId, Vec<RoundTrip>>::new();
        for (to, time) in times.filter(|(to, _)| *to != from) {
            if clusters::is_possible(&self.config, (from, to), time.into()) {
                by_cluster.entry(to).or_default().push(time.into());
            } else {
                self.impossible_times += 1;
            }
        }

        for (to, mut times) in by_cluster {
            times.sort_unstable();
            let median = times[times.len() / 2];
            let known = self.between.pairs.get(&(from, to)).copied();
            let window = self.windows.entry(to).or_default();
            if let Some(new) = window.add(median, known, seconds(now)) {
                self.set_cluster_time((from, to), new);
            }
        }
    }

    fn set_cluster_time(&mut self, pair: (ClusterId, ClusterId), new: Measurement) {
        let old = self.between.pairs.insert(pair, new);
        self.has_new_cluster_times |= old.is_none_or(|old| old.time != new.time);
    }

    /// Applies a report that a running instance has written to the API server of `from`.
    pub fn apply_report(&mut self, from: ClusterId, report: &LatencyReport, now: Moment) {
        if !self.config.measures_clusters() {
            return;
        }
        for (name, &(time, age)) in &report.clusters {
            let Some((to, _)) = self.config.find_cluster(name) else { continue };
            if to == from {
                continue;
            }
            let Some(reported) = Measurement::reported(time, age, clusters::LIFETIME, seconds(now)) else { continue };
            if !clusters::is_possible(&self.config, (from, to), time) {
                self.impossible_times += 1;
                continue;
            }
            let merged = match self.between.pairs.get(&(from, to)) {
                Some(known) => known.merge(reported),
                None => reported,
            };
            self.set_cluster_time((from, to), merged);
        }
    }

    /// Returns the time of the next call to [`tick`](LatencyTracker::tick).
    pub fn next_deadline(&self) -> Option<Moment> {
        (!self.between.pairs.is_empty()).then_some(self.next_tick)
    }

    /// Removes expired times. Returns the report for this instance's next ballot.
    pub fn tick(&mut self, moment: Moment) -> Option<LatencyReport> {
        if self.next_deadline().is_none_or(|deadline| moment < deadline) {
            return None;
        }
        self.next_tick = moment + TICK;
        let now = seconds(moment);
        let before = self.between.pairs.len();
        self.between.pairs.retain(|_, known| now - known.confirmed < clusters::LIFETIME);
        self.has_new_cluster_times |= self.between.pairs.len() < before;
        Some(self.report(self.config.own_cluster?, now))
    }

    /// Returns the times from a cluster to the other clusters.
    fn report(&self, from: ClusterId, now: Seconds) -> LatencyReport {
        let mut report = LatencyReport::default();
        for (to, known) in self.between.row(from) {
            let name = self.config.cluster(to).name.clone();
            report.clusters.insert(name, (known.time, known.reported_age(now)));
        }
        report
    }

    /// Returns the times between the clusters if they have changed since the last call.
    pub fn take_cluster_times(&mut self) -> Option<&ClusterTimes> {
        std::mem::take(&mut self.has_new_cluster_times).then_some(&self.between)
    }

    pub fn between_clusters(&self) -> &ClusterTimes {
        &self.between
    }

    pub fn write_metrics(&self, scrape: &mut Scrape) {
        // Each instance exports only the times from its own cluster, so that the number of series does not grow as a square.
        if let Some(own_cluster) = self.config.own_cluster {
            for (to, time) in self.between.from(own_cluster) {
                let help = "Round-trip time in use from the cluster of this instance to another cluster.";
                let labels = [("cluster", self.config.cluster(to).name.as_str())];
                scrape.gauge("signpost_latency_round_trip_seconds", help, &labels, Duration::from(time));
            }
        }
        if self.config.measures_clusters() {
            let help = "Times between clusters that were ignored, because they are too short for the distance.";
            scrape.counter("signpost_latency_impossible_times_total", help, &[], self.impossible_times);
        }
    }
}
