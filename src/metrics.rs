//! Prometheus metrics of the server, in text format. Other modules add theirs to a [`Scrape`].
//!
//! Each UDP worker counts in memory that only it writes, so that counting costs no synchronisation.
//! [`Metrics::text`] sums these counters on every scrape.
//!
//! Received queries = `signpost_queries_total` + `signpost_queries_dropped_total`.

mod histogram;
mod labels;
mod samples;

use std::hint::cold_path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

use crate::system::XdpMetrics;
pub use histogram::Histogram;
pub(crate) use labels::label_set;
pub use labels::{AdminRefusal, CloseReason, Counters, LabelSet, LimitAction, QueryLogResult, ReloadResult};
pub use samples::{AnswerSample, AnswerSampler, AnswerSamples};
use signpost_admin::{MetricsText, encode_metrics};
use signpost_core::answer::{AnswerOutcome, DropReason, RcodeClass, Transport, ViewClass};
use signpost_core::dns::wire::batch::DatagramDrop;
use signpost_core::metrics::Scrape;
use signpost_core::settings::Protocol;

/// Metrics of this process.
#[derive(Default)]
pub struct Metrics {
    pub config_reloads: Counters<ReloadResult>,
    /// Reloads of changed location files.
    pub location_reloads: Counters<ReloadResult>,
    /// Downloads of location databases after the start.
    pub location_downloads: Counters<ReloadResult>,
    /// Reloads of DNSSEC key files. Each read of an invalid file counts.
    pub key_reloads: Counters<ReloadResult>,
    /// Queries that were sampled for the query log.
    pub logged_queries: Counters<QueryLogResult>,
    /// Requests that the admin interface refused.
    pub admin_refusals: Counters<AdminRefusal>,
    pub answer_samples: AnswerSamples,
    udp: Mutex<UdpTotals>,
    tcp: TcpCounters,
    location: Mutex<LocationSample>,
    clusters: OnceLock<ClusterMetrics>,
    /// Names of the DNS zones with their own value of the metric label `zone`. The first has [`FIRST_ZONE_SLOT`].
    zones: Mutex<Vec<String>>,
    xdp: Mutex<Vec<Weak<XdpMetrics>>>,
    sources: Mutex<Vec<MetricSource>>,
}

/// Function that adds the metrics of another module to a scrape.
type MetricSource = Box<dyn Fn(&mut Scrape) + Send>;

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

/// Counters of all TCP and QUIC connections, shared by their tasks.
#[derive(Default)]
pub struct TcpCounters {
    /// Counters of each protocol. Encrypted protocols have none, and no metrics, until a listener uses them.
    protocols: [OnceLock<Box<TransportCounters>>; Protocol::LABELS.len()],
    open: AtomicU64,
    closed: Counters<CloseReason>,
    accept_errors: AtomicU64,
}

/// Statistics of the loaded files and databases that map client prefixes to locations.
#[derive(Debug, Clone, Copy, Default)]
pub struct LocationSample {
    pub prefixes: u64,
    /// Number of distinct rankings of the clusters by distance that the client prefixes map to.
    pub orderings: u64,
    pub memory_bytes: u64,
    /// Number of lines and prefixes of the location files that were ignored.
    pub rejected_entries: u64,
    pub unreadable_files: u64,
}

/// Number of values of the metric label `zone`. It is fixed, so that each counter has a fixed index.
const ZONE_SLOTS: usize = 16;
/// Index for answers outside all zones.
const NO_ZONE_SLOT: usize = 0;
/// Index of the first zone with counters of its own.
const FIRST_ZONE_SLOT: usize = 1;
/// Index that all zones share for which no other one is left.
const OTHER_ZONES_SLOT: usize = ZONE_SLOTS - 1;
const NO_ZONE_LABEL: &str = "none";
const OTHER_ZONES_LABEL: &str = "other";

/// Counters of one transport. The alignment is two cache lines, because the hardware prefetches
/// lines in pairs. No two workers then share a pair.
#[derive(Default)]
#[repr(align(128))]
struct TransportCounters {
    answers: [[Counters<RcodeClass>; ZONE_SLOTS]; ViewClass::LABELS.len()],
    durations: Histogram,
    truncated: Counters<ViewClass>,
    failed_open: Counters<ViewClass>,
    dropped: Counters<DropReason>,
    datagrams_dropped: Counters<DatagramDrop>,
    limited: Counters<LimitAction>,
    /// Numeric ID of the last rate-limited client network; reset to 0 by [`Metrics::limited_responses`].
    limited_network: AtomicU64,
    limit_evictions: AtomicU64,
    send_errors: AtomicU64,
    receive_errors: AtomicU64,
}

impl TransportCounters {
    /// Counts an answer. Several threads may call this at the same time.
    fn count_answer(&self, outcome: AnswerOutcome, zone: u8) {
        let answers = &self.answers[outcome.view.index()][usize::from(zone) % ZONE_SLOTS];
        answers.counter(outcome.rcode).fetch_add(1, Relaxed);
        if outcome.truncated {
            self.truncated.counter(outcome.view).fetch_add(1, Relaxed);
        }
        if outcome.fails_open {
            self.failed_open.counter(outcome.view).fetch_add(1, Relaxed);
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

impl UdpTotals {
    /// Returns the sums of all workers, running or ended.
    fn sum(&self) -> TransportCounters {
        let sum = TransportCounters::default();
        sum.add(&self.ended);
        for worker in &self.workers {
            sum.add(worker);
        }
        sum
    }
}

/// Increments a counter that has only one writer, without an atomic read-modify-write.
fn increment_unshared(counter: &AtomicU64) {
    counter.store(counter.load(Relaxed).wrapping_add(1), Relaxed);
}

impl UdpCounters {
    pub fn answer_samples(&self) -> &AnswerSamples {
        &self.metrics.answer_samples
    }

    /// Counts an answer. `zone` is the zone's index from [`Metrics::zone_label`].
    pub fn count_answer(&mut self, outcome: AnswerOutcome, zone: u8) {
        increment_unshared(
            self.own.answers[outcome.view.index()][usize::from(zone) % ZONE_SLOTS].counter(outcome.rcode),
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

    /// Records the client network of a rate-limited response. `number` is the network's numeric ID, which is never 0.
    pub fn set_limited_network(&mut self, number: u64) {
        self.own.limited_network.store(number, Relaxed);
    }

    /// Counts a token bucket that was evicted from the rate limiter's table for lack of space while still in use.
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
    fn of(&self, protocol: Protocol) -> &TransportCounters {
        self.protocols[protocol.index()].get_or_init(Box::default)
    }

    /// Makes the metrics of a protocol appear before its first answer.
    pub fn add_protocol(&self, protocol: Protocol) {
        self.of(protocol);
    }

    /// Returns the label and the counters of TCP, and of each other protocol in use.
    fn in_use(&self) -> impl Iterator<Item = (&'static str, &TransportCounters)> {
        self.add_protocol(Protocol::Plain);
        Protocol::LABELS.iter().zip(&self.protocols).filter_map(|(label, counters)| Some((*label, &**counters.get()?)))
    }

    /// Counts an answer. `zone` is the DNS zone's index from `Metrics::zone_label`.
    pub fn count_answer(&self, protocol: Protocol, outcome: AnswerOutcome, zone: u8) {
        self.of(protocol).count_answer(outcome, zone);
    }

    /// Records the time from receiving to sending for `answers` answers that each took `time`.
    pub fn record_duration(&self, protocol: Protocol, answers: u64, time: Duration) {
        self.of(protocol).durations.add(answers, time);
    }

    pub fn count_drop(&self, reason: DropReason) {
        self.of(Protocol::Plain).dropped.increment(reason);
    }

    pub fn connection_opened(&self) {
        self.open.fetch_add(1, Relaxed);
    }

    /// Counts the end of a connection that [`connection_opened`](Self::connection_opened) has counted.
    pub fn connection_closed(&self, reason: CloseReason) {
        self.open.fetch_sub(1, Relaxed);
        self.closed.increment(reason);
    }

    pub fn count_client_limit_close(&self) {
        self.closed.increment(CloseReason::ClientLimit);
    }

    pub fn count_accept_error(&self) {
        self.accept_errors.fetch_add(1, Relaxed);
    }

    /// Returns the number of connections that ended for this reason.
    #[cfg(test)]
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
        Arc::default()
    }

    /// Returns the counters for a new UDP worker. The metrics still include their values after the worker has
    /// ended.
    pub fn udp_worker(self: &Arc<Self>) -> UdpCounters {
        let own = Arc::new(TransportCounters::default());
        lock(&self.udp).workers.push(Arc::clone(&own));
        UdpCounters { metrics: Arc::clone(self), own }
    }

    /// Returns the total count of responses above the response rate limit, and the numeric ID of one client network that
    /// has exceeded the limit since the last call, if any.
    pub fn limited_responses(&self) -> (u64, Option<u64>) {
        let totals = lock(&self.udp);
        let mut total = 0;
        // The ID 0 stands for no network.
        let mut network = 0;
        for counters in totals.workers.iter().map(Arc::as_ref).chain([&totals.ended]) {
            total += counters.limited.counts().map(|(_, count)| count).sum::<u64>();
            network = network.max(counters.limited_network.swap(0, Relaxed));
        }
        (total, (network != 0).then_some(network))
    }

    /// Adds the XDP metrics of a network interface to all scrapes, until the caller drops `metrics`.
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
        let position = match zones.iter().position(|zone| zone == name) {
            Some(position) => position,
            None if FIRST_ZONE_SLOT + zones.len() < OTHER_ZONES_SLOT => {
                zones.push(name.to_owned());
                zones.len() - 1
            }
            None => return OTHER_ZONES_SLOT as u8,
        };
        (FIRST_ZONE_SLOT + position) as u8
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

    /// Adds a function that writes further metrics on every scrape.
    pub fn add_source(&self, source: impl Fn(&mut Scrape) + Send + 'static) {
        lock(&self.sources).push(Box::new(source));
    }

    /// Returns all metrics in the text format of Prometheus, version 0.0.4. This blocks the thread.
    pub fn text(&self) -> MetricsText {
        let mut scrape = self.clusters.get().map(|clusters| (clusters.scrape)()).unwrap_or_default();
        let udp = lock(&self.udp).sum();
        let transports: Vec<_> = self.tcp.in_use().chain([(Transport::Udp.label(), &udp)]).collect();
        for (transport, counters) in &transports {
            self.write_answers(transport, counters, &mut scrape);
        }
        self.write_transports(&udp, &mut scrape);
        for interface in lock(&self.xdp).iter().filter_map(Weak::upgrade) {
            interface.write(&mut scrape);
        }
        for source in lock(&self.sources).iter() {
            source(&mut scrape);
        }

        let help = "Changed DNSSEC key files that were applied, and reads of invalid ones.";
        self.key_reloads.write(&mut scrape, "signpost_dnssec_key_reloads_total", "result", help);
        self.answer_samples.write_metrics(&mut scrape);
        self.write_location(&mut scrape);
        self.write_process(&mut scrape);

        for (transport, counters) in transports {
            let labels = &[("transport", transport)];
            let help = "Time from receiving a query to sending its answer. Over UDP, one batch in 64 is measured.";
            scrape.histogram("signpost_answer_duration_seconds", help, labels, counters.durations.distribution());
        }
        if let Some(clusters) = self.clusters.get() {
            let help = "Time from the start of processing a change in a cluster until all answers reflect it.";
            scrape.histogram("signpost_update_duration_seconds", help, &[], clusters.update_durations.distribution());
        }
        encode_metrics(scrape)
    }

    fn write_answers(&self, transport: &str, counters: &TransportCounters, scrape: &mut Scrape) {
        let zones = lock(&self.zones).clone();
        for class in [ViewClass::External, ViewClass::Internal] {
            let view = class.label();
            for (zone_index, counts) in counters.answers[class.index()].iter().enumerate() {
                let zone = match zone_index {
                    NO_ZONE_SLOT => NO_ZONE_LABEL,
                    OTHER_ZONES_SLOT => OTHER_ZONES_LABEL,
                    index => zones.get(index - FIRST_ZONE_SLOT).map_or(OTHER_ZONES_LABEL, String::as_str),
                };
                // A slot that no zone has yet appears only if it has counts.
                let is_used = zone_index < FIRST_ZONE_SLOT + zones.len();
                for (rcode, count) in counts.counts() {
                    if is_used || count > 0 {
                        let labels = &[("transport", transport), ("view", view), ("zone", zone), ("rcode", rcode)];
                        scrape.counter("signpost_queries_total", "Answered queries.", labels, count);
                    }
                }
            }
            let labels = &[("transport", transport), ("view", view)];
            let help = "Truncated answers (TC=1).";
            let truncated = counters.truncated.counter(class).load(Relaxed);
            scrape.counter("signpost_answers_truncated_total", help, labels, truncated);
            let help = "Answers with addresses that are down, because the service has no others.";
            let failed_open = counters.failed_open.counter(class).load(Relaxed);
            scrape.counter("signpost_answers_failed_open_total", help, labels, failed_open);
        }
        let name = "signpost_queries_dropped_total";
        let help = "Queries and other datagrams dropped without an answer.";
        counters.dropped.write(scrape, name, "cause", help);
        counters.datagrams_dropped.write(scrape, name, "cause", help);
    }

    fn write_transports(&self, udp: &TransportCounters, scrape: &mut Scrape) {
        let help =
            "Responses above the response rate limit, by action: dropped, slipped (sent in a short form) or sent.";
        udp.limited.write(scrape, "signpost_responses_limited_total", "action", help);
        let help = "Client networks that the rate limiter stopped tracking although they were near the limit, \
                    because its table was full.";
        scrape.counter("signpost_response_limit_evictions_total", help, &[], udp.limit_evictions.load(Relaxed));
        let help = "Answers that the kernel did not accept for sending.";
        scrape.counter("signpost_udp_send_errors_total", help, &[], udp.send_errors.load(Relaxed));
        let help = "Failed calls to receive datagrams.";
        scrape.counter("signpost_udp_receive_errors_total", help, &[], udp.receive_errors.load(Relaxed));
        let help = "Open TCP connections, including those of TLS and HTTPS, and QUIC connections.";
        scrape.gauge("signpost_tcp_connections", help, &[], self.tcp.open_connections());
        let help = "Closed TCP and QUIC connections by cause.";
        self.tcp.closed.write(scrape, "signpost_tcp_connections_closed_total", "cause", help);
        let help = "Failed calls to accept TCP connections.";
        scrape.counter("signpost_tcp_accept_errors_total", help, &[], self.tcp.accept_errors.load(Relaxed));
    }

    fn write_location(&self, scrape: &mut Scrape) {
        let location = *lock(&self.location);
        let help = "Client prefixes with a known location.";
        scrape.gauge("signpost_location_prefixes", help, &[], location.prefixes);
        let help = "Number of distinct nearest-first orders of the clusters, over all client locations.";
        scrape.gauge("signpost_location_orderings", help, &[], location.orderings);
        let help = "Memory for prefixes and orderings.";
        scrape.gauge("signpost_location_memory_bytes", help, &[], location.memory_bytes);
        let help = "Invalid lines and unused prefixes in location files.";
        scrape.gauge("signpost_location_entries_rejected", help, &[], location.rejected_entries);
        let help = "Location files that are missing or broken.";
        scrape.gauge("signpost_location_unreadable_files", help, &[], location.unreadable_files);
        let help = "Reloads of changed location files, by result.";
        self.location_reloads.write(scrape, "signpost_location_reloads_total", "result", help);
        let help = "Downloads of location databases, by result.";
        self.location_downloads.write(scrape, "signpost_location_downloads_total", "result", help);
    }

    fn write_process(&self, scrape: &mut Scrape) {
        let version = env!("CARGO_PKG_VERSION");
        let help = "Version of Signpost; always 1.";
        scrape.gauge("signpost_build_info", help, &[("version", version)], 1_u64);
        let help = "Configuration reloads by result.";
        self.config_reloads.write(scrape, "signpost_config_reloads_total", "result", help);
        let help = "Refused requests to the admin interface: an unknown name in the Host header, or a dump \
                during another one.";
        self.admin_refusals.write(scrape, "signpost_admin_requests_refused_total", "cause", help);
        let help = "Queries sampled for the query log, by result: written, or lost because of the limits.";
        self.logged_queries.write(scrape, "signpost_query_log_queries_total", "result", help);
    }
}

/// Locks even after a panic of another thread: the values behind these locks are consistent at any time.
fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
