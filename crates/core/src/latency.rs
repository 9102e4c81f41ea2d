//! Round-trip times that Signpost measures itself: between the clusters, and from each cluster to busy resolvers.
//!
//! An instance measures only from its own cluster. It sends the results with its heartbeats, and a report only counts
//! for the cluster from which it was read. Readers check each time against the known distances.
//! `docs/reference/latency.md` has the rules.

mod clusters;
mod estimate;
mod network_map;
mod resolvers;
mod sampling;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub use self::clusters::ClusterTimes;
use self::estimate::{Measurement, Seconds, Window, seconds};
pub use self::network_map::MAX_NETWORKS;
pub use self::resolvers::{ResolverRanking, ResolverTimes, Unusable};
use self::sampling::SamplePlanner;
pub use self::sampling::{RESPONSES_PER_OBSERVATION, SampleBudget, SampleExchange};
use crate::location::Coordinates;
use crate::metrics::Scrape;
use crate::model::latency::{ClientNetwork, LatencyReport, RoundTrip};
use crate::model::{ClusterId, Label, Moment};
use crate::settings::Config;

/// Time between two reports. It is shorter than that between heartbeats, so that each report can have its own.
const TICK: Duration = Duration::from_secs(4);
/// Time between two searches for expired times of resolvers.
const EXPIRY_INTERVAL: Seconds = 60;
/// Time after the last own report that was read back from the API server, at which no more samples are requested.
const MAX_REPORT_DELAY: Seconds = 15;
/// Longest time between two rankings of the resolvers. Changed locations of clients take effect after this time.
const RANKING_INTERVAL: Seconds = 600;
/// Number of prefixes in the geo map for which the pause after a ranking is one second longer.
const PREFIXES_PER_SECOND: usize = 10_000;
/// Kilometres by which the coordinates of two places may be too far apart.
const COORDINATE_ERROR: u32 = 500;

/// Returns the round-trip time of light in glass fibre between two places: 1 ms for each 100 km.
fn shortest_round_trip(one: Coordinates, other: Coordinates) -> RoundTrip {
    (f64::from(one.kilometers_to(other).saturating_sub(COORDINATE_ERROR)) / 100.0).into()
}

/// All measured round-trip times, as a state machine without I/O and clock.
pub struct LatencyTracker {
    config: Arc<Config>,
    between: ClusterTimes,
    resolvers: ResolverTimes,
    /// Samples from the probes of each cluster.
    windows: BTreeMap<ClusterId, Window>,
    planner: SamplePlanner,
    /// Networks whose time from this cluster has changed since the last report.
    changed: BTreeSet<ClientNetwork>,
    /// Position in this cluster's table of resolvers at which the next report continues.
    next_reported: usize,
    /// Time at which a report of this cluster was last read.
    read_back: Option<Seconds>,
    next_tick: Moment,
    next_expiry: Seconds,
    /// Time of the last ranking of the resolvers.
    ranked: Seconds,
    has_new_cluster_times: bool,
    has_new_resolver_times: bool,
    /// Number of ignored times of clusters, which were too short for the distance.
    impossible_times: u64,
}

impl LatencyTracker {
    pub fn new(config: Arc<Config>) -> LatencyTracker {
        LatencyTracker {
            between: ClusterTimes::default(),
            resolvers: ResolverTimes(vec![Arc::default(); config.clusters.len()]),
            config,
            windows: BTreeMap::new(),
            planner: SamplePlanner::default(),
            changed: BTreeSet::new(),
            next_reported: 0,
            read_back: None,
            next_tick: Moment::default(),
            next_expiry: 0,
            ranked: 0,
            has_new_cluster_times: false,
            has_new_resolver_times: false,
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
        let tables = (0..).map(ClusterId).zip(old.resolvers.0).filter(|_| config.location.latency.resolvers);
        for (id, table) in tables.filter_map(|(id, table)| Some((new_id(id)?, table))) {
            self.resolvers.0[id.index()] = table;
        }
        if old.config.location.latency.own_cluster.and_then(new_id) == config.location.latency.own_cluster {
            self.windows = old.windows.into_iter().filter_map(|(id, window)| Some((new_id(id)?, window))).collect();
            (self.planner, self.changed) = (old.planner, old.changed);
        }
        (self.next_reported, self.impossible_times) = (old.next_reported, old.impossible_times);
    }

    /// Applies the results of a few seconds of probes: the shortest connection time of each address, with its cluster.
    ///
    /// The median of a cluster's addresses is its sample, because a few of them may belong to a content delivery network.
    pub fn apply_probes(&mut self, times: impl Iterator<Item = (ClusterId, Duration)>, now: Moment) {
        let Some(own) = self.config.location.latency.own_cluster.filter(|_| self.config.measures_clusters()) else {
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
            let (known, window) = (self.between.pairs.get(&(own, cluster)), self.windows.entry(cluster).or_default());
            if let Some(new) = window.add(times[times.len() / 2], known.copied(), seconds(now)) {
                self.set_cluster_time((own, cluster), new);
            }
        }
    }

    fn set_cluster_time(&mut self, pair: (ClusterId, ClusterId), new: Measurement) {
        self.has_new_cluster_times |= self.between.pairs.insert(pair, new).is_none_or(|old| old.time != new.time);
    }

    fn set_resolver_time(&mut self, cluster: ClusterId, network: ClientNetwork, new: Measurement) -> bool {
        let is_changed = self.resolvers.get(cluster, network).is_none_or(|old| old.time != new.time);
        let table = Arc::make_mut(&mut self.resolvers.0[cluster.index()]);
        let Some(entry) = table.get_or_insert(network, || Some(new)) else { return false };
        *entry = new;
        self.has_new_resolver_times |= is_changed;
        is_changed
    }

    /// Applies a report that a running instance has written to the API server of `from`.
    pub fn apply_report(&mut self, from: ClusterId, report: &LatencyReport, now: Moment) {
        let (config, now) = (self.config.clone(), seconds(now));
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
        if !config.location.latency.resolvers {
            return;
        }
        for &(network, time, age) in &report.resolvers {
            if let Some(new) = Measurement::reported(time, age, resolvers::LIFETIME, now) {
                self.set_resolver_time(from, network, merged(self.resolvers.get(from, network), new));
            }
        }
        if config.location.latency.own_cluster != Some(from) {
            return;
        }
        // A load balancer may send the TCP connection to another instance than the one that truncated the response. All
        // instances of a cluster, including the writer, therefore take their samples from the reports.
        self.read_back = Some(now);
        for &(network, sample) in &report.samples {
            let new = self.planner.add_sample(network, sample, self.resolvers.get(from, network), now);
            if new.is_some_and(|new| self.set_resolver_time(from, network, new)) {
                self.changed.insert(network);
            }
        }
    }

    /// Returns the time of the next call to [`tick`](LatencyTracker::tick).
    pub fn next_deadline(&self) -> Option<Moment> {
        (self.config.location.latency.resolvers || !self.between.pairs.is_empty()).then_some(self.next_tick)
    }

    /// Removes expired times, and requests samples through `exchange`. Returns the report for this instance's next heartbeat.
    pub fn tick(&mut self, exchange: Option<&SampleExchange>, moment: Moment) -> Option<LatencyReport> {
        self.next_deadline().filter(|at| *at <= moment)?;
        self.next_tick = moment + TICK;
        let now = seconds(moment);
        self.remove_expired(now);
        let own = self.config.location.latency.own_cluster?;
        let samples = exchange.map(|exchange| self.planner.take_samples(exchange, now)).unwrap_or_default();
        // Without the API server, samples would be lost, and networks would seem unable to use TCP.
        if let Some(exchange) = exchange.filter(|_| self.read_back.is_some_and(|at| now - at < MAX_REPORT_DELAY)) {
            self.planner.request_samples(exchange, &self.resolvers, own, now);
        }
        let (table, most) = (self.resolvers.0[own.index()].networks(), LatencyReport::MAX_RESOLVERS);
        let mut networks: BTreeSet<_> = std::iter::from_fn(|| self.changed.pop_first()).take(most / 2).collect();
        let start = if self.next_reported < table.len() { self.next_reported } else { 0 };
        self.next_reported = table.len().min(start + most - networks.len());
        networks.extend(&table[start..self.next_reported]);
        Some(LatencyReport { samples, ..self.report(own, networks.into_iter(), now) })
    }

    fn remove_expired(&mut self, now: Seconds) {
        let before = self.between.pairs.len();
        self.between.pairs.retain(|_, known| now - known.confirmed < clusters::LIFETIME);
        self.has_new_cluster_times |= self.between.pairs.len() < before;
        if now < self.next_expiry {
            return;
        }
        self.next_expiry = now + EXPIRY_INTERVAL;
        self.planner.remove_inactive(now);
        for table in &mut self.resolvers.0 {
            if let Some(current) = table.without(|known| now - known.confirmed >= resolvers::LIFETIME) {
                (*table, self.has_new_resolver_times) = (Arc::new(current), true);
            }
        }
    }

    /// Returns the times from a cluster to the other clusters and to `networks`.
    fn report(&self, from: ClusterId, networks: impl Iterator<Item = ClientNetwork>, now: Seconds) -> LatencyReport {
        let name = |id| self.config.cluster(id).name.clone();
        let resolver =
            |network| self.resolvers.get(from, network).map(|known| (network, known.time, known.reported_age(now)));
        LatencyReport {
            clusters: self
                .between
                .row(from)
                .map(|(to, known)| (name(to), (known.time, known.reported_age(now))))
                .collect(),
            resolvers: networks.filter_map(resolver).collect(),
            samples: Vec::new(),
        }
    }

    /// Returns all times by cluster, for a successor process.
    pub fn memory(&self, now: Moment) -> BTreeMap<Label, LatencyReport> {
        let networks = |id: ClusterId| self.resolvers.0[id.index()].networks().iter().copied();
        let all = self.config.clusters_with_ids();
        all.map(|(id, cluster)| (cluster.name.clone(), self.report(id, networks(id), seconds(now)))).collect()
    }

    /// Returns the times between the clusters if they have changed since the last call.
    pub fn take_cluster_times(&mut self) -> Option<&ClusterTimes> {
        std::mem::take(&mut self.has_new_cluster_times).then_some(&self.between)
    }

    /// Returns the times of the resolvers if a new order is due. Applying it rebuilds the geo map, so the pause between two
    /// results grows with the number of `prefixes` in that map.
    pub fn take_ranking(&mut self, prefixes: impl FnOnce() -> usize, now: Moment) -> Option<ResolverRanking> {
        let (elapsed, is_changed) = (seconds(now) - self.ranked, self.has_new_resolver_times);
        let pause = || Seconds::try_from(1 + prefixes() / PREFIXES_PER_SECOND).unwrap_or(RANKING_INTERVAL);
        if !self.config.location.latency.resolvers || elapsed < RANKING_INTERVAL && !(is_changed && elapsed >= pause())
        {
            return None;
        }
        (self.ranked, self.has_new_resolver_times) = (seconds(now), false);
        Some(self.ranking())
    }

    /// Returns the current times of the resolvers.
    pub fn ranking(&self) -> ResolverRanking {
        ResolverRanking::new(self.config.clone(), self.resolvers.clone(), self.between.clone())
    }

    pub fn between_clusters(&self) -> &ClusterTimes {
        &self.between
    }

    pub fn resolvers(&self) -> &ResolverTimes {
        &self.resolvers
    }

    pub fn write_metrics(&self, scrape: &mut Scrape) {
        let name = |id| self.config.cluster(id).name.as_str();
        // Each instance exports only the times from its own cluster, so that the number of series does not grow as a square.
        for (to, time) in self.config.location.latency.own_cluster.into_iter().flat_map(|own| self.between.from(own)) {
            let help = "Round-trip time in use from the cluster of this instance to another cluster.";
            scrape.gauge("signpost_latency_round_trip_seconds", help, &[("cluster", name(to))], Duration::from(time));
        }
        if self.config.measures_clusters() {
            let help = "Times between clusters that were ignored, because they are too short for the distance.";
            scrape.counter("signpost_latency_impossible_times_total", help, &[], self.impossible_times);
        }
        if !self.config.location.latency.resolvers {
            return;
        }
        for (id, _) in self.config.clusters_with_ids() {
            let help = "Networks of resolvers that a cluster has measured, at most 100,000.";
            scrape.gauge(
                "signpost_latency_measured_networks",
                help,
                &[("cluster", name(id))],
                self.resolvers.count(id),
            );
        }
        let help = "Networks of resolvers from which this instance requests samples, at most 100,000.";
        scrape.gauge("signpost_latency_busy_networks", help, &[], self.planner.network_count());
        let help = "Responses that were truncated to measure the round-trip time to a resolver.";
        scrape.counter("signpost_latency_truncations_total", help, &[], self.planner.truncations);
        let help = "Truncations after which the resolver's network connected over TCP.";
        scrape.counter("signpost_latency_returns_total", help, &[], self.planner.returns);
    }
}
