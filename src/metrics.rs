//! Prometheus metrics of the server, in text format. Other modules add theirs to a [`Scrape`].
//!
//! Each UDP worker counts in memory that only it writes, so that counting costs no synchronisation.
//! [`Metrics::text`] sums these counters on every scrape.
//!
//! Received queries = `signpost_queries_total` + `signpost_queries_dropped_total`.

mod encoding;
mod histogram;
mod labels;

use std::hint::cold_path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

pub use histogram::Histogram;
pub use labels::{AdminRefusal, CloseReason, LabelSet, LimitAction, QueryLogResult, ReloadResult};
use signpost_core::answer::{AnswerOutcome, DropReason, RcodeClass, Transport, ViewClass};
use signpost_core::metrics::Scrape;
use signpost_core::wire::batch::DatagramDrop;
use signpost_xdp::XdpMetrics;

/// Metrics of this process.
pub struct Metrics {
    udp: Mutex<UdpTotals>,
    tcp: TcpCounters,
    config_reloads: CounterArray<RELOAD_RESULT_COUNT>,
    location: Mutex<LocationSample>,
    location_reloads: CounterArray<RELOAD_RESULT_COUNT>,
    clusters: OnceLock<ClusterMetrics>,
    /// Names of the DNS zones with their own value of the metric label `zone`. The first name has index 1.
    zones: Mutex<Vec<String>>,
    logged_queries: CounterArray<QUERY_LOG_RESULT_COUNT>,
    admin_refusals: CounterArray<ADMIN_REFUSAL_COUNT>,
    xdp: Mutex<Vec<Weak<XdpMetrics>>>,
}

/// Metrics of the tasks that read clusters and write the table.
struct ClusterMetrics {
    update_durations: Arc<Histogram>,
    scrape: Box<dyn Fn() -> Scrape + Send + Sync>,
}

/// Counters of one UDP worker. Only the worker writes them, so this type is neither `Clone` nor shared.
pub struct UdpCounters {
    metrics: Arc<Metrics>,
    own: Arc<TransportCounters>,
}

/// Counters of all TCP connections, shared by their tasks.
#[derive(Default)]
pub struct TcpCounters {
    shared: TransportCounters,
    open: AtomicU64,
    closed: CounterArray<CLOSE_REASON_COUNT>,
    accept_errors: AtomicU64,
}

/// Content of the location files and databases.
#[derive(Debug, Clone, Copy, Default)]
pub struct LocationSample {
    pub prefixes: u64,
    /// Different orderings of the clusters.
    pub orderings: u64,
    pub memory_bytes: u64,
    /// Lines and prefixes that are not used.
    pub rejected_entries: u64,
    pub unreadable_files: u64,
}

const RCODE_COUNT: usize = RcodeClass::LABELS.len();
const VIEW_COUNT: usize = ViewClass::LABELS.len();
const DROP_REASON_COUNT: usize = DropReason::LABELS.len();
const DATAGRAM_DROP_COUNT: usize = DatagramDrop::LABELS.len();
const LIMIT_ACTION_COUNT: usize = LimitAction::LABELS.len();
const CLOSE_REASON_COUNT: usize = CloseReason::LABELS.len();
const RELOAD_RESULT_COUNT: usize = ReloadResult::LABELS.len();
const QUERY_LOG_RESULT_COUNT: usize = QueryLogResult::LABELS.len();
const ADMIN_REFUSAL_COUNT: usize = AdminRefusal::LABELS.len();

/// Number of values of the label `zone`. It is fixed, so that each counter has a fixed index. Index 0 counts
/// answers outside all zones. The last index counts all zones that found no free label.
const MAX_ZONE_LABELS: usize = 16;
const NO_ZONE_LABEL: &str = "none";
const OTHER_ZONES_LABEL: &str = "other";

/// One counter for each value of a label.
struct CounterArray<const N: usize>([AtomicU64; N]);

impl<const N: usize> Default for CounterArray<N> {
    fn default() -> Self {
        CounterArray([const { AtomicU64::new(0) }; N])
    }
}

impl<const N: usize> CounterArray<N> {
    fn counter(&self, label: impl LabelSet) -> &AtomicU64 {
        &self.0[label.index()]
    }

    fn add(&self, other: &CounterArray<N>) {
        for (sum, more) in self.0.iter().zip(&other.0) {
            sum.fetch_add(more.load(Relaxed), Relaxed);
        }
    }
}

/// Counters of one transport (UDP or TCP). The alignment is two cache lines, because the hardware prefetches
/// lines in pairs. No two workers then share a pair.
#[derive(Default)]
#[repr(align(128))]
struct TransportCounters {
    answers: [[CounterArray<RCODE_COUNT>; MAX_ZONE_LABELS]; VIEW_COUNT],
    durations: Histogram,
    truncated: CounterArray<VIEW_COUNT>,
    failed_open: CounterArray<VIEW_COUNT>,
    dropped: CounterArray<DROP_REASON_COUNT>,
    datagrams_dropped: CounterArray<DATAGRAM_DROP_COUNT>,
    limited: CounterArray<LIMIT_ACTION_COUNT>,
    /// Number of the last client network above the limit; 0 after [`Metrics::limited_responses`] has returned it.
    limited_network: AtomicU64,
    limit_evictions: AtomicU64,
    send_errors: AtomicU64,
    receive_errors: AtomicU64,
}

impl TransportCounters {
    /// Counts equal answers. Several threads may do this at the same time.
    fn count_answers(&self, outcome: AnswerOutcome, zone: u8, count: u64) {
        let answers = &self.answers[outcome.view.index()][usize::from(zone) % MAX_ZONE_LABELS];
        answers.counter(outcome.rcode).fetch_add(count, Relaxed);
        if outcome.truncated {
            self.truncated.counter(outcome.view).fetch_add(count, Relaxed);
        }
        if outcome.fails_open {
            self.failed_open.counter(outcome.view).fetch_add(count, Relaxed);
        }
    }

    fn add(&self, other: &TransportCounters) {
        for (sum, more) in self.answers.iter().flatten().zip(other.answers.iter().flatten()) {
            sum.add(more);
        }
        self.durations.merge(&other.durations);
        self.truncated.add(&other.truncated);
        self.failed_open.add(&other.failed_open);
        self.dropped.add(&other.dropped);
        self.datagrams_dropped.add(&other.datagrams_dropped);
        self.limited.add(&other.limited);
        self.limit_evictions.fetch_add(other.limit_evictions.load(Relaxed), Relaxed);
        self.send_errors.fetch_add(other.send_errors.load(Relaxed), Relaxed);
        self.receive_errors.fetch_add(other.receive_errors.load(Relaxed), Relaxed);
    }
}

#[derive(Default)]
struct UdpTotals {
    workers: Vec<Arc<TransportCounters>>,
    /// Sums of the workers that have ended, so that no counter decreases when a reload removes a listener.
    ended: TransportCounters,
}

/// Increments a counter that has only one writer, without an atomic read-modify-write.
fn increment_unshared(counter: &AtomicU64) {
    counter.store(counter.load(Relaxed).wrapping_add(1), Relaxed);
}

impl UdpCounters {
    /// Counts an answer. `zone` is the zone's index from [`Metrics::zone_label`].
    pub fn count_answer(&mut self, outcome: AnswerOutcome, zone: u8) {
        increment_unshared(
            self.own.answers[outcome.view.index()][usize::from(zone) % MAX_ZONE_LABELS].counter(outcome.rcode),
        );
        if outcome.truncated | outcome.fails_open {
            cold_path();
            if outcome.truncated {
                increment_unshared(self.own.truncated.counter(outcome.view));
            }
            if outcome.fails_open {
                increment_unshared(self.own.failed_open.counter(outcome.view));
            }
        }
    }

    /// Counts several equal answers.
    pub fn count_answers(&self, outcome: AnswerOutcome, zone: u8, count: u64) {
        self.own.count_answers(outcome, zone, count);
    }

    /// Records the time from receiving to sending for `answers` answers that took the same `time`.
    pub fn record_duration(&mut self, answers: u64, time: Duration) {
        self.own.durations.add(answers, time);
    }

    pub fn count_drop(&mut self, reason: DropReason) {
        increment_unshared(self.own.dropped.counter(reason));
    }

    pub fn count_datagram_drop(&mut self, reason: DatagramDrop) {
        increment_unshared(self.own.datagrams_dropped.counter(reason));
    }

    /// Counts a response that exceeds the response rate limit.
    pub fn count_limited(&mut self, action: LimitAction) {
        increment_unshared(self.own.limited.counter(action));
    }

    /// Records the client network of a response that exceeds the response rate limit. No network has the number 0.
    pub fn set_limited_network(&mut self, number: u64) {
        self.own.limited_network.store(number, Relaxed);
    }

    /// Counts a client network whose use of the response rate limit was forgotten for lack of space.
    pub fn count_limit_eviction(&mut self) {
        increment_unshared(&self.own.limit_evictions);
    }

    pub fn count_send_error(&mut self) {
        increment_unshared(&self.own.send_errors);
    }

    pub fn count_receive_error(&mut self) {
        increment_unshared(&self.own.receive_errors);
    }
}

impl Drop for UdpCounters {
    fn drop(&mut self) {
        let mut totals = lock(&self.metrics.udp);
        totals.workers.retain(|worker| !Arc::ptr_eq(worker, &self.own));
        totals.ended.add(&self.own);
    }
}

impl TcpCounters {
    /// Counts an answer like [`UdpCounters::count_answer`].
    pub fn count_answer(&self, outcome: AnswerOutcome, zone: u8) {
        self.shared.count_answers(outcome, zone, 1);
    }

    /// Records durations like [`UdpCounters::record_duration`].
    pub fn record_duration(&self, answers: u64, time: Duration) {
        self.shared.durations.add(answers, time);
    }

    pub fn count_drop(&self, reason: DropReason) {
        self.shared.dropped.counter(reason).fetch_add(1, Relaxed);
    }

    pub fn connection_opened(&self) {
        self.open.fetch_add(1, Relaxed);
    }

    /// Counts the end of a connection that [`connection_opened`](Self::connection_opened) has counted.
    pub fn connection_closed(&self, reason: CloseReason) {
        self.open.fetch_sub(1, Relaxed);
        self.closed.counter(reason).fetch_add(1, Relaxed);
    }

    pub fn count_client_limit_close(&self) {
        self.closed.counter(CloseReason::ClientLimit).fetch_add(1, Relaxed);
    }

    pub fn count_accept_error(&self) {
        self.accept_errors.fetch_add(1, Relaxed);
    }

    /// Returns the number of connections that ended for this reason.
    pub fn closed_count(&self, reason: CloseReason) -> u64 {
        self.closed.counter(reason).load(Relaxed)
    }

    /// Returns the number of open connections.
    pub fn open_connections(&self) -> u64 {
        self.open.load(Relaxed)
    }
}

impl Metrics {
    pub fn new() -> Arc<Metrics> {
        Arc::new(Metrics {
            udp: Mutex::default(),
            tcp: TcpCounters::default(),
            config_reloads: CounterArray::default(),
            location: Mutex::default(),
            location_reloads: CounterArray::default(),
            clusters: OnceLock::new(),
            zones: Mutex::default(),
            logged_queries: CounterArray::default(),
            admin_refusals: CounterArray::default(),
            xdp: Mutex::default(),
        })
    }

    /// Returns the counters for a new UDP worker. The metrics still include their values after the worker has
    /// ended.
    pub fn udp_worker(self: &Arc<Self>) -> UdpCounters {
        let own = Arc::new(TransportCounters::default());
        lock(&self.udp).workers.push(Arc::clone(&own));
        UdpCounters { metrics: Arc::clone(self), own }
    }

    /// Returns the number of all responses above the response rate limit, and the number of a client network that
    /// has exceeded it since the last call.
    pub fn limited_responses(&self) -> (u64, Option<u64>) {
        let totals = lock(&self.udp);
        let all = || totals.workers.iter().map(|worker| &**worker).chain([&totals.ended]);
        let count = all().flat_map(|counters| &counters.limited.0).map(|count| count.load(Relaxed)).sum();
        (count, all().map(|counters| counters.limited_network.swap(0, Relaxed)).max().filter(|number| *number != 0))
    }

    /// Exports the metrics of an interface with XDP until they are dropped.
    pub fn add_xdp_interface(&self, metrics: &Arc<XdpMetrics>) {
        let mut interfaces = lock(&self.xdp);
        interfaces.retain(|interface| interface.strong_count() > 0);
        interfaces.push(Arc::downgrade(metrics));
    }

    pub fn tcp(&self) -> &TcpCounters {
        &self.tcp
    }

    /// Returns the index under which the answers of a DNS zone are counted. It stays the same for the
    /// lifetime of the process.
    pub fn zone_label(&self, name: &str) -> u8 {
        let mut zones = lock(&self.zones);
        let found = zones.iter().position(|zone| zone == name);
        let index = found.unwrap_or_else(|| {
            if zones.len() + 2 < MAX_ZONE_LABELS {
                zones.push(name.to_owned());
                zones.len() - 1
            } else {
                MAX_ZONE_LABELS - 2
            }
        });
        index as u8 + 1
    }

    pub fn count_logged_query(&self, result: QueryLogResult) {
        self.logged_queries.counter(result).fetch_add(1, Relaxed);
    }

    /// Counts a request that the admin interface refused.
    pub fn count_admin_refusal(&self, reason: AdminRefusal) {
        self.admin_refusals.counter(reason).fetch_add(1, Relaxed);
    }

    pub fn count_config_reload(&self, result: ReloadResult) {
        self.config_reloads.counter(result).fetch_add(1, Relaxed);
    }

    /// Counts a reload of the location files.
    pub fn count_location_reload(&self, result: ReloadResult) {
        self.location_reloads.counter(result).fetch_add(1, Relaxed);
    }

    pub fn set_location(&self, location: LocationSample) {
        *lock(&self.location) = location;
    }

    /// Sets the function that returns the metrics of the clusters on every scrape. Only the first call has an effect.
    pub fn set_cluster_metrics(
        &self,
        update_durations: Arc<Histogram>,
        scrape: impl Fn() -> Scrape + Send + Sync + 'static,
    ) {
        self.clusters.get_or_init(|| ClusterMetrics { update_durations, scrape: Box::new(scrape) });
    }

    /// Returns all metrics in the text format of Prometheus, version 0.0.4. This blocks the thread.
    pub fn text(&self) -> Result<String, prometheus::Error> {
        let mut scrape = self.clusters.get().map(|clusters| (clusters.scrape)()).unwrap_or_default();
        let udp = TransportCounters::default();
        {
            let totals = lock(&self.udp);
            udp.add(&totals.ended);
            totals.workers.iter().for_each(|worker| udp.add(worker));
        }
        self.write_answers(Transport::Udp.label(), &udp, &mut scrape);
        self.write_answers(Transport::Tcp.label(), &self.tcp.shared, &mut scrape);
        self.write_transports(&udp, &mut scrape);
        lock(&self.xdp).iter().filter_map(Weak::upgrade).for_each(|interface| interface.write(&mut scrape));
        self.write_location(&mut scrape);
        self.write_process(&mut scrape);
        let mut histograms = vec![encoding::histogram(
            "signpost_answer_duration_seconds",
            "Time from receiving a query to sending its answer. Over UDP, one batch in 64 is measured.",
            &[(&[("transport", "tcp")], &self.tcp.shared.durations), (&[("transport", "udp")], &udp.durations)],
        )];
        if let Some(clusters) = self.clusters.get() {
            let help = "Time from taking a cluster update from the queue until all answers contain it.";
            histograms.push(encoding::histogram(
                "signpost_update_duration_seconds",
                help,
                &[(&[], &clusters.update_durations)],
            ));
        }
        encoding::text(scrape, histograms)
    }

    fn write_answers(&self, transport: &str, counters: &TransportCounters, scrape: &mut Scrape) {
        let zones = lock(&self.zones).clone();
        for (view_index, &view) in ViewClass::LABELS.iter().enumerate() {
            for (zone_index, counts) in counters.answers[view_index].iter().enumerate() {
                let zone = match zone_index {
                    0 => NO_ZONE_LABEL,
                    index if index == MAX_ZONE_LABELS - 1 => OTHER_ZONES_LABEL,
                    index => zones.get(index - 1).map_or(OTHER_ZONES_LABEL, String::as_str),
                };
                let is_used = zone_index <= zones.len();
                for (rcode, count) in label_counts::<RcodeClass, _>(counts) {
                    if is_used || count > 0 {
                        let labels = &[("transport", transport), ("view", view), ("zone", zone), ("rcode", rcode)];
                        scrape.counter("signpost_queries_total", "Answered queries.", labels, count);
                    }
                }
            }
            let labels = &[("transport", transport), ("view", view)];
            let count = |counts: &CounterArray<VIEW_COUNT>| counts.0[view_index].load(Relaxed);
            let help = "Truncated answers (TC=1).";
            scrape.counter("signpost_answers_truncated_total", help, labels, count(&counters.truncated));
            let help = "Answers with addresses that are down, because the service has no others.";
            scrape.counter("signpost_answers_failed_open_total", help, labels, count(&counters.failed_open));
        }
        let dropped = [
            label_counts::<DropReason, _>(&counters.dropped),
            label_counts::<DatagramDrop, _>(&counters.datagrams_dropped),
        ];
        for (cause, count) in dropped.concat() {
            let help = "Queries and other datagrams dropped without an answer.";
            scrape.counter("signpost_queries_dropped_total", help, &[("cause", cause)], count);
        }
    }

    fn write_transports(&self, udp: &TransportCounters, scrape: &mut Scrape) {
        for (action, count) in label_counts::<LimitAction, _>(&udp.limited) {
            let help =
                "Responses above the response rate limit, by action: dropped, slipped (sent in a short form) or sent.";
            scrape.counter("signpost_responses_limited_total", help, &[("action", action)], count);
        }
        let help = "Client networks near the response rate limit that were forgotten, because the table was full.";
        scrape.counter("signpost_response_limit_evictions_total", help, &[], udp.limit_evictions.load(Relaxed));
        let help = "Answers that the kernel did not accept for sending.";
        scrape.counter("signpost_udp_send_errors_total", help, &[], udp.send_errors.load(Relaxed));
        let help = "Failed calls to receive datagrams.";
        scrape.counter("signpost_udp_receive_errors_total", help, &[], udp.receive_errors.load(Relaxed));
        let help = "Open TCP connections.";
        scrape.gauge("signpost_tcp_connections", help, &[], self.tcp.open_connections());
        for (cause, count) in label_counts::<CloseReason, _>(&self.tcp.closed) {
            let help = "Closed TCP connections by cause.";
            scrape.counter("signpost_tcp_connections_closed_total", help, &[("cause", cause)], count);
        }
        let help = "Failed calls to accept TCP connections.";
        scrape.counter("signpost_tcp_accept_errors_total", help, &[], self.tcp.accept_errors.load(Relaxed));
    }

    fn write_location(&self, scrape: &mut Scrape) {
        let location = *lock(&self.location);
        let help = "Client prefixes with a known location.";
        scrape.gauge("signpost_location_prefixes", help, &[], location.prefixes);
        let help = "Different orderings of the clusters by distance.";
        scrape.gauge("signpost_location_orderings", help, &[], location.orderings);
        let help = "Memory for prefixes and orderings.";
        scrape.gauge("signpost_location_memory_bytes", help, &[], location.memory_bytes);
        let help = "Invalid lines and unused prefixes in location files.";
        scrape.gauge("signpost_location_entries_rejected", help, &[], location.rejected_entries);
        let help = "Location files that could not be read.";
        scrape.gauge("signpost_location_unreadable_files", help, &[], location.unreadable_files);
        for (result, count) in label_counts::<ReloadResult, _>(&self.location_reloads) {
            let help = "Reloads of changed location files, by result.";
            scrape.counter("signpost_location_reloads_total", help, &[("result", result)], count);
        }
    }

    fn write_process(&self, scrape: &mut Scrape) {
        let version = env!("CARGO_PKG_VERSION");
        let help = "Version of Signpost; always 1.";
        scrape.gauge("signpost_build_info", help, &[("version", version)], 1_u64);
        for (result, count) in label_counts::<ReloadResult, _>(&self.config_reloads) {
            let help = "Configuration reloads by result.";
            scrape.counter("signpost_config_reloads_total", help, &[("result", result)], count);
        }
        for (cause, count) in label_counts::<AdminRefusal, _>(&self.admin_refusals) {
            let help = "Refused requests to the admin interface: an unknown name in the Host header, or a dump \
                during another one.";
            scrape.counter("signpost_admin_requests_refused_total", help, &[("cause", cause)], count);
        }
        for (result, count) in label_counts::<QueryLogResult, _>(&self.logged_queries) {
            let help = "Queries sampled for the query log, by result: written, or lost because of the limits.";
            scrape.counter("signpost_query_log_queries_total", help, &[("result", result)], count);
        }
    }
}

fn label_counts<L: LabelSet, const N: usize>(counts: &CounterArray<N>) -> Vec<(&'static str, u64)> {
    L::LABELS.iter().zip(&counts.0).map(|(label, count)| (*label, count.load(Relaxed))).collect()
}

/// Locks even after a panic of another thread: the values behind these locks are consistent at any time.
fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
