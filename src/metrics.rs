//! Prometheus metrics of the server and of the federation, in text format.
//!
//! Each UDP worker counts in memory that only it writes, so that counting costs no synchronisation.
//! [`Metrics::text`] sums these counters on every scrape.
//!
//! Received queries = `signpost_queries_total` + `signpost_queries_dropped_total`.

mod histogram;

use std::hint::cold_path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

pub use histogram::Histogram;
use histogram::HistogramFamily;
use prometheus::{
    Counter, Gauge, GaugeVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry, TextEncoder,
};
use signpost_core::answer::{AnswerOutcome, DropReason, RcodeClass, Transport, ViewClass};

/// Metrics of this process.
pub struct Metrics {
    udp: Mutex<UdpTotals>,
    tcp: TcpCounters,
    config_reloads: CounterArray<RELOAD_RESULT_COUNT>,
    location: Mutex<LocationSample>,
    location_reloads: CounterArray<RELOAD_RESULT_COUNT>,
    federation: Mutex<Option<Box<dyn FederationSamples>>>,
    /// Names of the DNS zones with their own value of the metric label `zone`. The first name has index 1.
    zones: Mutex<Vec<String>>,
    logged_queries: CounterArray<QUERY_LOG_RESULT_COUNT>,
    admin_refusals: CounterArray<ADMIN_REFUSAL_COUNT>,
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

/// Reason why a datagram was dropped before it was parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DatagramDrop {
    /// Source port 0: no reply can reach it.
    SourcePort,
    /// Unspecified, broadcast or multicast source address.
    SourceAddress,
    /// Broadcast or multicast destination address: replies from many servers would amplify an attack.
    DestinationAddress,
    /// Longer than a receive buffer, so the datagram is truncated.
    Oversized,
    /// Missing or malformed PROXY header in a datagram of a proxy.
    ProxyHeader,
    /// PROXY header above the maximum length.
    LongProxyHeader,
    /// PROXY header of a peer that is not a known proxy.
    UnknownProxy,
}

/// Treatment of a response that exceeds the response rate limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LimitAction {
    Dropped,
    /// Sent in a short form, after which the client repeats its query.
    Slipped,
    /// Sent unchanged, because the limit only counts.
    Sent,
}

/// Reason why a TCP connection ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseReason {
    /// Closed by the peer between two messages.
    PeerClosed,
    /// Reset by the peer, closed by the peer within a message, or broken by a network failure.
    ConnectionLost,
    /// Timeout before the first complete message.
    FirstMessageTimeout,
    /// Timeout within a later message.
    MessageTimeout,
    IdleTimeout,
    /// Timeout while sending, because the peer does not read its answers.
    AnswersUnread,
    /// Frame that is not a query.
    NotAQuery,
    /// Missing or malformed PROXY header on the connection of a proxy.
    ProxyHeader,
    /// PROXY header above the maximum length.
    LongProxyHeader,
    /// PROXY header of a peer that is not a known proxy.
    UnknownProxy,
    /// Closed to make room for a new connection, because it had been idle the longest.
    Evicted,
    /// Closed immediately, because the client has the maximum number of connections.
    ClientLimit,
    Shutdown,
}

/// Reason why the admin interface refused a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdminRefusal {
    /// The `Host` header has an unknown name.
    Host,
    /// Another dump was in progress.
    Busy,
}

/// Result for a query that was sampled for the query log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueryLogResult {
    Written,
    /// The queue was full or the limit per second was reached.
    Dropped,
}

/// Result of reloading the configuration or the location files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReloadResult {
    Applied,
    /// The new content has errors; the old one stays in use.
    Rejected,
}

/// Source of the federation's metrics, read on every scrape.
pub trait FederationSamples: Send + Sync {
    /// Returns the number of names in the answer table.
    fn table_names(&self) -> u64;
    /// Returns the number of cluster updates in the queue.
    fn queued_updates(&self) -> u64;
    /// Returns the durations of cluster updates, from leaving the queue until all answers are changed.
    fn update_durations(&self) -> Arc<Histogram>;
    /// Returns the number of names and addresses that answers omit, by reason.
    fn omissions(&self) -> Vec<(&'static str, u64)>;
    fn loads(&self) -> LoadSample;
    /// Returns the number of directives (operators' instructions), by cluster, action and phase.
    fn directives(&self) -> Vec<DirectiveSample>;
    /// Returns `None` if no snapshots are written.
    fn snapshots(&self) -> Option<SnapshotSample>;
    /// Returns `None` if clusters cannot be registered by Secrets.
    fn cluster_secrets(&self) -> Option<ClusterSecretsSample>;
    /// Returns `None` if nothing is probed.
    fn health(&self) -> Option<HealthSample>;
    /// Returns `None` if this instance decides alone or nothing is probed.
    fn voters(&self) -> Option<(Vec<VoterSample>, OwnReportSample)>;
    /// Returns one sample for each configured cluster.
    fn clusters(&self) -> Vec<ClusterSample>;
}

/// Cluster whose instances vote on the health of endpoints.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterSample {
    pub cluster: String,
    /// Replicas whose reports count.
    pub counted_replicas: u64,
    /// Time of the last new heartbeat since the start of the process. [`FederationSamples::voters`] returns
    /// its age instead.
    pub last_heartbeat: Option<Duration>,
    /// Number of ignored replicas, by reason.
    pub ignored_replicas: Vec<(&'static str, u64)>,
}

/// Health report that this instance publishes in its own cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OwnReportSample {
    /// True if this instance has read its own report back and the report counts.
    pub is_counted: bool,
    /// Successful writes of the Lease since the start.
    pub lease_writes: u64,
    pub report_writes: u64,
    pub failed_writes: u64,
    /// Leases and reports of clusters that are not voters or exceed the limit of their cluster.
    pub rejected_objects: u64,
}

/// Secrets that register clusters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterSecretsSample {
    pub registered: u64,
    /// Number of unusable Secrets, by reason.
    pub rejected: Vec<(&'static str, u64)>,
    /// Deletions that the mass-loss rule holds back.
    pub held_deletions: u64,
    pub contact_age: Option<Duration>,
    pub errors: Vec<(&'static str, u64)>,
}

/// Snapshots of clusters on disk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SnapshotSample {
    pub written: u64,
    pub failed: u64,
    /// Time of each cluster's last snapshot, in seconds since 1970.
    pub last_written: Vec<(String, i64)>,
}

/// Number of directives with the same cluster, action and phase.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectiveSample {
    pub cluster: String,
    pub action: &'static str,
    pub phase: &'static str,
    pub count: u64,
    /// Number of these directives whose objects are gone together with their namespace.
    pub lost: u64,
}

/// Health of the external addresses that are probed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HealthSample {
    /// Number of endpoints (address and port) that are up.
    pub up: u64,
    pub unknown: u64,
    pub suspect: u64,
    pub down: u64,
    /// True while this instance abstains, because too many of its probes fail at the same time. Its own
    /// network may be the reason.
    pub isolated: bool,
    /// True while no endpoint is removed from answers, because too many went down at the same time.
    pub frozen: bool,
    /// Addresses that must not be probed.
    pub refused_addresses: u64,
    /// Number of endpoints by this instance's own vote.
    pub own_votes: Vec<(&'static str, u64)>,
    /// Changes of endpoint health since the start, by new health.
    pub transitions: Vec<(&'static str, u64)>,
    /// Votes since the start on endpoints that this instance does not know.
    pub unknown_endpoint_votes: u64,
    /// Successful probes since the start.
    pub successful_probes: u64,
    pub failed_probes: Vec<(&'static str, u64)>,
    /// Total duration of all successful probes.
    pub success_duration: Duration,
    /// Time between two probes of one endpoint.
    pub probe_interval: Duration,
    /// Delayed starts of probes since the start, by the limit that caused them.
    pub probe_delays: Vec<(&'static str, u64)>,
    /// Total duration of these delays.
    pub probe_delay_duration: Duration,
}

/// Load shedding of cluster backends, and hostnames of load balancers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LoadSample {
    pub shedding: u64,
    pub overloaded: u64,
    pub unresolved_hostnames: u64,
    /// Failed lookups of IPv4 and IPv6 addresses since the start.
    pub failed_hostname_lookups: [u64; 2],
}

/// State of one cluster's source. Reasons and kinds are `'static`: label values come from the program, never
/// from a cluster, so their number is bounded.
#[derive(Debug, Clone, Default)]
pub struct ClusterSample {
    /// Configured name.
    pub cluster: String,
    pub synced: bool,
    /// True if the cluster's data comes from its snapshot and its API server has not confirmed it yet.
    pub from_snapshot: bool,
    /// True if the cluster did not sync in time, so that names that only it may have are NXDOMAIN.
    pub absent: bool,
    /// True if no event or bookmark has arrived for 60 s.
    pub unresponsive: bool,
    /// Time since the last event or bookmark; `None` before the first.
    pub contact_age: Option<Duration>,
    pub source_errors: Vec<(&'static str, u64)>,
    pub objects_skipped: Vec<(&'static str, u64)>,
    /// Deletions that the mass-loss rule holds back, by kind.
    pub held_deletions: Vec<(&'static str, u64)>,
    /// Unready services that count as ready because of a mass loss of readiness.
    pub held_readiness: u64,
    /// Hostnames of load balancers that are not resolved, because the cluster has too many.
    pub omitted_hostnames: u64,
    /// Every kind, with `true` if the cluster's API server does not serve it.
    pub missing_kinds: Vec<(&'static str, bool)>,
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

/// Closed set of label values. Each value has an index into an array of counters.
pub trait LabelSet: Copy {
    const LABELS: &'static [&'static str];
    fn index(self) -> usize;

    fn label(self) -> &'static str {
        Self::LABELS[self.index()]
    }
}

/// Implements [`LabelSet`]. The `match` has no catch-all arm, so a new variant does not compile without a
/// label.
macro_rules! label_set {
    ($set:ident { $($variant:ident = $label:literal),+ $(,)? }) => {
        impl LabelSet for $set {
            const LABELS: &'static [&'static str] = &[$($label),+];
            fn index(self) -> usize {
                enum LabelIndex { $($variant),+ }
                match self { $($set::$variant => LabelIndex::$variant as usize),+ }
            }
        }
    };
}

label_set!(RcodeClass {
    NoError = "NOERROR",
    NoData = "NODATA",
    NxDomain = "NXDOMAIN",
    Refused = "REFUSED",
    FormErr = "FORMERR",
    NotImp = "NOTIMP",
    ServFail = "SERVFAIL",
    BadVers = "BADVERS",
    YxDomain = "YXDOMAIN",
    BadCookie = "BADCOOKIE",
});
label_set!(ViewClass { External = "external", Internal = "internal" });
label_set!(Transport { Udp = "udp", Tcp = "tcp" });
label_set!(DropReason { TooShort = "short", Response = "response", RateLimit = "rate_limit" });
label_set!(LimitAction { Dropped = "dropped", Slipped = "slipped", Sent = "sent" });
label_set!(DatagramDrop {
    SourcePort = "source_port",
    SourceAddress = "source_address",
    DestinationAddress = "destination_address",
    Oversized = "oversized",
    ProxyHeader = "proxy_header",
    LongProxyHeader = "long_proxy_header",
    UnknownProxy = "unknown_proxy",
});
label_set!(CloseReason {
    PeerClosed = "peer",
    ConnectionLost = "broken",
    FirstMessageTimeout = "first_message_timeout",
    MessageTimeout = "message_timeout",
    IdleTimeout = "idle",
    AnswersUnread = "unread",
    NotAQuery = "no_query",
    ProxyHeader = "proxy_header",
    LongProxyHeader = "long_proxy_header",
    UnknownProxy = "unknown_proxy",
    Evicted = "evicted",
    ClientLimit = "client_limit",
    Shutdown = "stop",
});
label_set!(ReloadResult { Applied = "applied", Rejected = "rejected" });
label_set!(AdminRefusal { Host = "host", Busy = "busy" });
label_set!(QueryLogResult { Written = "written", Dropped = "lost" });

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
    limit_evictions: AtomicU64,
    send_errors: AtomicU64,
    receive_errors: AtomicU64,
}

impl TransportCounters {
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
        let counts = &self.shared.answers[outcome.view.index()][usize::from(zone) % MAX_ZONE_LABELS];
        counts.counter(outcome.rcode).fetch_add(1, Relaxed);
        if outcome.truncated {
            self.shared.truncated.counter(outcome.view).fetch_add(1, Relaxed);
        }
        if outcome.fails_open {
            self.shared.failed_open.counter(outcome.view).fetch_add(1, Relaxed);
        }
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
            federation: Mutex::new(None),
            zones: Mutex::default(),
            logged_queries: CounterArray::default(),
            admin_refusals: CounterArray::default(),
        })
    }

    /// Returns the counters for a new UDP worker. The metrics still include their values after the worker has
    /// ended.
    pub fn udp_worker(self: &Arc<Self>) -> UdpCounters {
        let own = Arc::new(TransportCounters::default());
        lock(&self.udp).workers.push(Arc::clone(&own));
        UdpCounters { metrics: Arc::clone(self), own }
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

    /// Sets the source of the federation's metrics.
    pub fn set_federation(&self, federation: Box<dyn FederationSamples>) {
        *lock(&self.federation) = Some(federation);
    }

    /// Returns all metrics in the text format of Prometheus, version 0.0.4.
    pub fn text(&self) -> Result<String, prometheus::Error> {
        let scrape = Scrape(Registry::new());
        let udp = TransportCounters::default();
        {
            let totals = lock(&self.udp);
            udp.add(&totals.ended);
            for worker in &totals.workers {
                udp.add(worker);
            }
        }
        self.put_queries(&scrape, &udp)?;
        self.put_tcp(&scrape)?;
        scrape.counters(
            "signpost_config_reloads_total",
            "Configuration reloads by result.",
            "result",
            [label_counts::<ReloadResult, _>(&self.config_reloads)],
        )?;
        scrape.counters(
            "signpost_admin_requests_refused_total",
            "Refused requests to the admin interface: an unknown name in the Host header, or a dump during another one.",
            "cause",
            [label_counts::<AdminRefusal, _>(&self.admin_refusals)],
        )?;
        self.put_location(&scrape)?;
        let build = IntGaugeVec::new(Opts::new("signpost_build_info", "Version of Signpost; always 1."), &["version"])?;
        build.with_label_values(&[env!("CARGO_PKG_VERSION")]).set(1);
        scrape.0.register(Box::new(build))?;
        if let Some(federation) = lock(&self.federation).as_deref() {
            put_federation(&scrape, federation)?;
        }
        TextEncoder::new().encode_to_string(&scrape.0.gather())
    }

    fn put_queries(&self, scrape: &Scrape, udp: &TransportCounters) -> Result<(), prometheus::Error> {
        let zones = lock(&self.zones).clone();
        let queries = IntCounterVec::new(
            Opts::new("signpost_queries_total", "Answered queries."),
            &["transport", "view", "zone", "rcode"],
        )?;
        let truncated = IntCounterVec::new(
            Opts::new("signpost_answers_truncated_total", "Truncated answers (TC=1)."),
            &["transport", "view"],
        )?;
        let failed_open = IntCounterVec::new(
            Opts::new(
                "signpost_answers_failed_open_total",
                "Answers with addresses that are down, because the service has no others.",
            ),
            &["transport", "view"],
        )?;
        for (transport, counters) in Transport::LABELS.iter().zip([udp, &self.tcp.shared]) {
            for (view_index, view) in ViewClass::LABELS.iter().enumerate() {
                for (zone_index, counts) in counters.answers[view_index].iter().enumerate() {
                    let zone = match zone_index {
                        0 => NO_ZONE_LABEL,
                        index if index == MAX_ZONE_LABELS - 1 => OTHER_ZONES_LABEL,
                        index => zones.get(index - 1).map_or(OTHER_ZONES_LABEL, String::as_str),
                    };
                    let is_used = zone_index <= zones.len();
                    for (rcode, count) in label_counts::<RcodeClass, _>(counts) {
                        if is_used || count > 0 {
                            queries.with_label_values(&[transport, view, zone, rcode]).inc_by(count);
                        }
                    }
                }
                let count = counters.truncated.0[view_index].load(Relaxed);
                truncated.with_label_values(&[transport, view]).inc_by(count);
                let count = counters.failed_open.0[view_index].load(Relaxed);
                failed_open.with_label_values(&[transport, view]).inc_by(count);
            }
        }
        scrape.0.register(Box::new(queries))?;
        scrape.0.register(Box::new(truncated))?;
        scrape.0.register(Box::new(failed_open))?;
        let durations = [("udp", &udp.durations), ("tcp", &self.tcp.shared.durations)];
        scrape.0.register(Box::new(HistogramFamily::new(
            "signpost_answer_duration_seconds",
            "Time from receiving a query to sending its answer. Over UDP, one batch in 64 is measured.",
            Some("transport"),
            &durations,
        )?))?;
        scrape.counters(
            "signpost_query_log_queries_total",
            "Queries sampled for the query log, by result: written, or lost because of the limits.",
            "result",
            [label_counts::<QueryLogResult, _>(&self.logged_queries)],
        )?;
        scrape.counters(
            "signpost_queries_dropped_total",
            "Queries and other datagrams dropped without an answer.",
            "cause",
            [
                label_counts::<DropReason, _>(&udp.dropped),
                label_counts::<DropReason, _>(&self.tcp.shared.dropped),
                label_counts::<DatagramDrop, _>(&udp.datagrams_dropped),
            ],
        )?;
        scrape.counters(
            "signpost_responses_limited_total",
            "Responses above the response rate limit, by action: dropped, slipped (sent in a short form) or sent.",
            "action",
            [label_counts::<LimitAction, _>(&udp.limited)],
        )?;
        scrape.counter(
            "signpost_response_limit_evictions_total",
            "Client networks near the response rate limit that were forgotten, because the table was full.",
            udp.limit_evictions.load(Relaxed),
        )?;
        scrape.counter(
            "signpost_udp_send_errors_total",
            "Answers that the kernel did not accept for sending.",
            udp.send_errors.load(Relaxed),
        )?;
        scrape.counter(
            "signpost_udp_receive_errors_total",
            "Failed calls to receive datagrams.",
            udp.receive_errors.load(Relaxed),
        )
    }

    fn put_location(&self, scrape: &Scrape) -> Result<(), prometheus::Error> {
        let LocationSample { prefixes, orderings, memory_bytes, rejected_entries, unreadable_files } =
            *lock(&self.location);
        for (name, help, value) in [
            ("signpost_location_prefixes", "Client prefixes with a known location.", prefixes),
            ("signpost_location_orderings", "Different orderings of the clusters by distance.", orderings),
            ("signpost_location_memory_bytes", "Memory for prefixes and orderings.", memory_bytes),
            (
                "signpost_location_entries_rejected",
                "Invalid lines and unused prefixes in location files.",
                rejected_entries,
            ),
            ("signpost_location_unreadable_files", "Location files that could not be read.", unreadable_files),
        ] {
            scrape.gauge(name, help, value)?;
        }
        scrape.counters(
            "signpost_location_reloads_total",
            "Reloads of changed location files, by result.",
            "result",
            [label_counts::<ReloadResult, _>(&self.location_reloads)],
        )
    }

    fn put_tcp(&self, scrape: &Scrape) -> Result<(), prometheus::Error> {
        let open = IntGauge::new("signpost_tcp_connections", "Open TCP connections.")?;
        open.set(i64::try_from(self.tcp.open_connections()).unwrap_or(i64::MAX));
        scrape.0.register(Box::new(open))?;
        let closed = label_counts::<CloseReason, _>(&self.tcp.closed);
        scrape.counters(
            "signpost_tcp_connections_closed_total",
            "Closed TCP connections by cause.",
            "cause",
            [closed],
        )?;
        scrape.counter(
            "signpost_tcp_accept_errors_total",
            "Failed calls to accept TCP connections.",
            self.tcp.accept_errors.load(Relaxed),
        )
    }
}

fn put_health(scrape: &Scrape, health: HealthSample) -> Result<(), prometheus::Error> {
    let HealthSample {
        up,
        unknown,
        suspect,
        down,
        isolated,
        frozen,
        refused_addresses,
        own_votes,
        transitions,
        unknown_endpoint_votes,
        successful_probes,
        failed_probes,
        success_duration,
        probe_interval,
        probe_delays,
        probe_delay_duration,
    } = health;
    scrape.gauge(
        "signpost_probe_addresses_refused",
        "Addresses excluded from probing; they are served as if they were up.",
        refused_addresses,
    )?;
    scrape.counter(
        "signpost_health_unknown_endpoint_votes_total",
        "Changed votes on endpoints that this instance does not know.",
        unknown_endpoint_votes,
    )?;
    let endpoints =
        IntGaugeVec::new(Opts::new("signpost_health_endpoints", "Probed external endpoints by health."), &["health"])?;
    for (label, count) in [("up", up), ("unknown", unknown), ("suspect", suspect), ("down", down)] {
        endpoints.with_label_values(&[label]).set(i64::try_from(count).unwrap_or(i64::MAX));
    }
    scrape.0.register(Box::new(endpoints))?;
    let help = "Health changes of external endpoints, by new health.";
    scrape.counters("signpost_health_transitions_total", help, "to", [transitions])?;
    let votes = IntGaugeVec::new(
        Opts::new("signpost_health_own_votes", "Probed external endpoints by this instance's own vote."),
        &["vote"],
    )?;
    for (vote, count) in own_votes {
        votes.with_label_values(&[vote]).set(i64::try_from(count).unwrap_or(i64::MAX));
    }
    scrape.0.register(Box::new(votes))?;
    let probes = std::iter::once(("good", successful_probes)).chain(failed_probes).collect();
    let help = "Finished probes by result: good, or the reason of the failure.";
    scrape.counters("signpost_probes_total", help, "result", [probes])?;
    for (name, help, on) in [
        (
            "signpost_health_isolated",
            "1 while this instance abstains from voting, because too many of its probes fail at the same time.",
            isolated,
        ),
        (
            "signpost_health_frozen",
            "1 while no endpoint is removed from answers, because too many went down at the same time.",
            frozen,
        ),
    ] {
        scrape.gauge(name, help, on.into())?;
    }
    scrape.seconds_counter(
        "signpost_probe_success_duration_seconds_total",
        "Total duration of all successful probes in seconds.",
        success_duration,
    )?;
    let help = "Probes started late because too many have the same destination or run at once, by limit.";
    scrape.counters("signpost_probe_delays_total", help, "limit", [probe_delays])?;
    scrape.seconds_counter(
        "signpost_probe_delay_duration_seconds_total",
        "Total duration of all delays of probes in seconds.",
        probe_delay_duration,
    )?;
    scrape.seconds_gauge(
        "signpost_probe_interval_seconds",
        "Seconds between two probes of one endpoint.",
        probe_interval,
    )
}

fn put_voters(scrape: &Scrape, voters: Vec<VoterSample>, own_report: OwnReportSample) -> Result<(), prometheus::Error> {
    let counted = IntGaugeVec::new(
        Opts::new("signpost_health_voter_replicas", "Instances in a voting cluster whose health reports count."),
        &["cluster"],
    )?;
    let heartbeat_ages = GaugeVec::new(
        Opts::new(
            "signpost_health_voter_heartbeat_age_seconds",
            "Seconds since the last new heartbeat of a voting cluster.",
        ),
        &["cluster"],
    )?;
    let ignored = IntGaugeVec::new(
        Opts::new(
            "signpost_health_voter_replicas_ignored",
            "Instances in a voting cluster whose health reports are ignored, by reason.",
        ),
        &["cluster", "reason"],
    )?;
    for VoterSample { cluster, counted_replicas, last_heartbeat, ignored_replicas } in voters {
        counted.with_label_values(&[&cluster]).set(i64::try_from(counted_replicas).unwrap_or(i64::MAX));
        if let Some(age) = last_heartbeat {
            heartbeat_ages.with_label_values(&[&cluster]).set(age.as_secs_f64());
        }
        for (reason, count) in ignored_replicas {
            ignored.with_label_values(&[cluster.as_str(), reason]).set(i64::try_from(count).unwrap_or(i64::MAX));
        }
    }
    scrape.0.register(Box::new(counted))?;
    scrape.0.register(Box::new(heartbeat_ages))?;
    scrape.0.register(Box::new(ignored))?;
    let OwnReportSample { is_counted, lease_writes, report_writes, failed_writes, rejected_objects } = own_report;
    scrape.gauge(
        "signpost_health_own_report_counted",
        "1 while this instance can read its own health report back and the report counts.",
        is_counted.into(),
    )?;
    let writes = vec![("lease", lease_writes), ("report", report_writes)];
    let help = "Leases and health reports that this instance wrote to its own cluster.";
    scrape.counters("signpost_health_report_writes_total", help, "object", [writes])?;
    scrape.counter(
        "signpost_health_report_write_errors_total",
        "Failed writes of Leases and health reports.",
        failed_writes,
    )?;
    scrape.counter(
        "signpost_health_report_objects_rejected_total",
        "Leases and health reports ignored because their cluster does not vote or has too many or too large ones.",
        rejected_objects,
    )
}

fn put_cluster_secrets(scrape: &Scrape, secrets: ClusterSecretsSample) -> Result<(), prometheus::Error> {
    let ClusterSecretsSample { registered, rejected, held_deletions, contact_age, errors } = secrets;
    scrape.gauge("signpost_registered_clusters", "Clusters registered by Secrets.", registered)?;
    let reasons = IntGaugeVec::new(
        Opts::new("signpost_cluster_secrets_rejected", "Secrets that cannot register a cluster, by reason."),
        &["reason"],
    )?;
    for (reason, count) in rejected {
        reasons.with_label_values(&[reason]).set(i64::try_from(count).unwrap_or(i64::MAX));
    }
    scrape.0.register(Box::new(reasons))?;
    let help = "Deletions of cluster Secrets held until a list confirms them.";
    scrape.gauge("signpost_cluster_secrets_held_deletions", help, held_deletions)?;
    if let Some(age) = contact_age {
        let help = "Seconds since the last event or bookmark of the watch on cluster Secrets.";
        scrape.seconds_gauge("signpost_cluster_secrets_contact_age_seconds", help, age)?;
    }
    let help = "Failed lists and watches of cluster Secrets.";
    scrape.counters("signpost_cluster_secrets_errors_total", help, "reason", [errors])
}

fn put_federation(scrape: &Scrape, federation: &dyn FederationSamples) -> Result<(), prometheus::Error> {
    scrape.gauge(
        "signpost_table_names",
        "Names of services and namespaces in the answer table.",
        federation.table_names(),
    )?;
    scrape.gauge(
        "signpost_update_queue_length",
        "Cluster updates that wait for processing.",
        federation.queued_updates(),
    )?;
    scrape.0.register(Box::new(HistogramFamily::new(
        "signpost_update_duration_seconds",
        "Time from taking a cluster update from the queue until all answers contain it.",
        None,
        &[("", &federation.update_durations())],
    )?))?;
    let omissions = IntGaugeVec::new(
        Opts::new("signpost_names_omitted", "Names and addresses of services omitted from answers, by reason."),
        &["reason"],
    )?;
    for (reason, count) in federation.omissions() {
        omissions.with_label_values(&[reason]).set(i64::try_from(count).unwrap_or(i64::MAX));
    }
    scrape.0.register(Box::new(omissions))?;
    let LoadSample { shedding, overloaded, unresolved_hostnames, failed_hostname_lookups } = federation.loads();
    for (name, help, value) in [
        (
            "signpost_backends_shedding",
            "Cluster backends that shed clients to other clusters because of load.",
            shedding,
        ),
        ("signpost_backends_overloaded", "Overloaded cluster backends, which answers list last.", overloaded),
        (
            "signpost_hostnames_unresolved",
            "Load balancer hostnames whose last lookup failed for IPv4, IPv6 or both.",
            unresolved_hostnames,
        ),
    ] {
        scrape.gauge(name, help, value)?;
    }
    let help = "Failed lookups of load balancer hostnames, by address family.";
    let failures = ["ipv4", "ipv6"].into_iter().zip(failed_hostname_lookups).collect();
    scrape.counters("signpost_hostname_lookup_failures_total", help, "family", [failures])?;
    if let Some(health) = federation.health() {
        put_health(scrape, health)?;
    }
    if let Some((voters, own_report)) = federation.voters() {
        put_voters(scrape, voters, own_report)?;
    }
    let directives = IntGaugeVec::new(
        Opts::new("signpost_directives", "Operators' directives by cluster, action and phase."),
        &["cluster", "action", "phase"],
    )?;
    let lost_directives = IntGaugeVec::new(
        Opts::new("signpost_directives_lost", "Directives that stay in force although their namespace was deleted."),
        &["cluster"],
    )?;
    for DirectiveSample { cluster, action, phase, count, lost } in federation.directives() {
        let gauge = directives.with_label_values(&[&*cluster, action, phase]);
        gauge.set(i64::try_from(count).unwrap_or(i64::MAX));
        lost_directives.with_label_values(&[&*cluster]).add(i64::try_from(lost).unwrap_or(i64::MAX));
    }
    scrape.0.register(Box::new(directives))?;
    scrape.0.register(Box::new(lost_directives))?;
    if let Some(secrets) = federation.cluster_secrets() {
        put_cluster_secrets(scrape, secrets)?;
    }
    if let Some(SnapshotSample { written, failed, last_written }) = federation.snapshots() {
        let writes = IntCounterVec::new(
            Opts::new("signpost_snapshot_writes_total", "Writes of cluster snapshots to disk, by result."),
            &["result"],
        )?;
        writes.with_label_values(&["written"]).inc_by(written);
        writes.with_label_values(&["failed"]).inc_by(failed);
        let times = IntGaugeVec::new(
            Opts::new(
                "signpost_snapshot_last_write_timestamp_seconds",
                "Time of a cluster's last snapshot in seconds since 1970.",
            ),
            &["cluster"],
        )?;
        for (cluster, time) in last_written {
            times.with_label_values(&[&*cluster]).set(time);
        }
        scrape.0.register(Box::new(writes))?;
        scrape.0.register(Box::new(times))?;
    }
    put_clusters(scrape, federation.clusters())
}

fn put_clusters(scrape: &Scrape, clusters: Vec<ClusterSample>) -> Result<(), prometheus::Error> {
    let from_snapshot = IntGaugeVec::new(
        Opts::new(
            "signpost_cluster_from_snapshot",
            "1 while a cluster's data comes from its snapshot and its API server has not confirmed it.",
        ),
        &["cluster"],
    )?;
    let unresponsive = IntGaugeVec::new(
        Opts::new(
            "signpost_cluster_unresponsive",
            "1 while a cluster's API server has sent no event or bookmark for 60 s; equally near clusters are preferred.",
        ),
        &["cluster"],
    )?;
    let synced = IntGaugeVec::new(
        Opts::new("signpost_cluster_synced", "1 once all kinds of a cluster's objects were listed."),
        &["cluster"],
    )?;
    let absent = IntGaugeVec::new(
        Opts::new(
            "signpost_cluster_absent",
            "1 if a cluster did not sync in time. Names that only it may have are NXDOMAIN instead of SERVFAIL.",
        ),
        &["cluster"],
    )?;
    let contact_ages = GaugeVec::new(
        Opts::new("signpost_cluster_contact_age_seconds", "Seconds since the last event or bookmark of a cluster."),
        &["cluster"],
    )?;
    let errors = IntCounterVec::new(
        Opts::new("signpost_source_errors_total", "Failed lists and watches, and unreadable manifests."),
        &["cluster", "reason"],
    )?;
    let skipped = IntCounterVec::new(
        Opts::new("signpost_objects_skipped_total", "Objects, or parts of them, skipped as invalid, by reason."),
        &["cluster", "reason"],
    )?;
    let held = IntGaugeVec::new(
        Opts::new("signpost_cluster_held_deletions", "Deletions held until a list confirms them."),
        &["cluster", "kind"],
    )?;
    let held_readiness = IntGaugeVec::new(
        Opts::new(
            "signpost_cluster_held_readiness",
            "Unready services that count as ready, because most services of the cluster became unready at once.",
        ),
        &["cluster"],
    )?;
    let omitted_hostnames = IntGaugeVec::new(
        Opts::new(
            "signpost_cluster_hostnames_omitted",
            "Load balancer hostnames that are not resolved, because the cluster has too many.",
        ),
        &["cluster"],
    )?;
    let missing = IntGaugeVec::new(
        Opts::new(
            "signpost_cluster_kind_missing",
            "1 while a cluster's API server does not have a kind or denies access to it.",
        ),
        &["cluster", "kind"],
    )?;
    for sample in clusters {
        let cluster = sample.cluster.as_str();
        synced.with_label_values(&[cluster]).set(i64::from(sample.synced));
        from_snapshot.with_label_values(&[cluster]).set(i64::from(sample.from_snapshot));
        absent.with_label_values(&[cluster]).set(i64::from(sample.absent));
        unresponsive.with_label_values(&[cluster]).set(i64::from(sample.unresponsive));
        if let Some(age) = sample.contact_age {
            contact_ages.with_label_values(&[cluster]).set(age.as_secs_f64());
        }
        for (reason, count) in sample.source_errors {
            errors.with_label_values(&[cluster, reason]).inc_by(count);
        }
        for (reason, count) in sample.objects_skipped {
            skipped.with_label_values(&[cluster, reason]).inc_by(count);
        }
        for (kind, count) in sample.held_deletions {
            held.with_label_values(&[cluster, kind]).set(i64::try_from(count).unwrap_or(i64::MAX));
        }
        held_readiness.with_label_values(&[cluster]).set(i64::try_from(sample.held_readiness).unwrap_or(i64::MAX));
        let omitted = i64::try_from(sample.omitted_hostnames).unwrap_or(i64::MAX);
        omitted_hostnames.with_label_values(&[cluster]).set(omitted);
        for (kind, is_missing) in sample.missing_kinds {
            missing.with_label_values(&[cluster, kind]).set(is_missing.into());
        }
    }
    scrape.0.register(Box::new(synced))?;
    scrape.0.register(Box::new(from_snapshot))?;
    scrape.0.register(Box::new(absent))?;
    scrape.0.register(Box::new(unresponsive))?;
    scrape.0.register(Box::new(contact_ages))?;
    scrape.0.register(Box::new(errors))?;
    scrape.0.register(Box::new(skipped))?;
    scrape.0.register(Box::new(held))?;
    scrape.0.register(Box::new(held_readiness))?;
    scrape.0.register(Box::new(omitted_hostnames))?;
    scrape.0.register(Box::new(missing))
}

/// Registry for the metrics of one scrape.
struct Scrape(Registry);

impl Scrape {
    fn counter(&self, name: &str, help: &str, value: u64) -> Result<(), prometheus::Error> {
        let counter = IntCounter::new(name, help)?;
        counter.inc_by(value);
        self.0.register(Box::new(counter))
    }

    fn gauge(&self, name: &str, help: &str, value: u64) -> Result<(), prometheus::Error> {
        let gauge = IntGauge::new(name, help)?;
        gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        self.0.register(Box::new(gauge))
    }

    fn seconds_counter(&self, name: &str, help: &str, total: Duration) -> Result<(), prometheus::Error> {
        let counter = Counter::new(name, help)?;
        counter.inc_by(total.as_secs_f64());
        self.0.register(Box::new(counter))
    }

    fn seconds_gauge(&self, name: &str, help: &str, value: Duration) -> Result<(), prometheus::Error> {
        let gauge = Gauge::new(name, help)?;
        gauge.set(value.as_secs_f64());
        self.0.register(Box::new(gauge))
    }

    /// Adds a counter with one label. If a label value occurs in several sets, its counts are summed.
    fn counters<const N: usize>(
        &self,
        name: &str,
        help: &str,
        label: &str,
        sets: [Vec<(&'static str, u64)>; N],
    ) -> Result<(), prometheus::Error> {
        let counter = IntCounterVec::new(Opts::new(name, help), &[label])?;
        for (value, count) in sets.into_iter().flatten() {
            counter.with_label_values(&[value]).inc_by(count);
        }
        self.0.register(Box::new(counter))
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
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    fn outcome(rcode: RcodeClass, view: ViewClass, truncated: bool) -> AnswerOutcome {
        let (has_valid_cookie, is_limited) = (false, false);
        AnswerOutcome { rcode, view, truncated, fails_open: truncated, has_valid_cookie, is_limited }
    }

    #[track_caller]
    fn assert_line(text: &str, line: &str) {
        assert!(text.lines().any(|l| l == line), "no line {line:?} in\n{text}");
    }

    #[test]
    fn udp_and_tcp_counters_are_summed() {
        let metrics = Metrics::new();
        let (mut a, mut b) = (metrics.udp_worker(), metrics.udp_worker());
        a.count_answer(outcome(RcodeClass::NoError, ViewClass::External, false), 0);
        b.count_answer(outcome(RcodeClass::NoError, ViewClass::External, true), 0);
        b.count_answer(outcome(RcodeClass::NxDomain, ViewClass::Internal, false), 0);
        a.count_drop(DropReason::Response);
        metrics.tcp().count_drop(DropReason::Response);
        b.count_datagram_drop(DatagramDrop::Oversized);
        b.count_send_error();
        metrics.tcp().count_answer(outcome(RcodeClass::Refused, ViewClass::External, false), 0);
        let text = metrics.text().unwrap();
        assert_line(&text, r#"signpost_queries_total{rcode="NOERROR",transport="udp",view="external",zone="none"} 2"#);
        assert_line(&text, r#"signpost_queries_total{rcode="NXDOMAIN",transport="udp",view="internal",zone="none"} 1"#);
        assert_line(&text, r#"signpost_queries_total{rcode="REFUSED",transport="tcp",view="external",zone="none"} 1"#);
        assert_line(&text, r#"signpost_queries_total{rcode="SERVFAIL",transport="tcp",view="internal",zone="none"} 0"#);
        assert_line(&text, r#"signpost_answers_truncated_total{transport="udp",view="external"} 1"#);
        assert_line(&text, r#"signpost_answers_failed_open_total{transport="udp",view="external"} 1"#);
        assert_line(&text, r#"signpost_queries_dropped_total{cause="response"} 2"#);
        assert_line(&text, r#"signpost_queries_dropped_total{cause="oversized"} 1"#);
        assert_line(&text, "signpost_udp_send_errors_total 1");
        assert_line(&text, concat!(r#"signpost_build_info{version=""#, env!("CARGO_PKG_VERSION"), r#""} 1"#));
    }

    #[test]
    fn zones_without_a_free_label_are_counted_as_other() {
        let metrics = Metrics::new();
        let mut worker = metrics.udp_worker();
        let labels: Vec<u8> = (0..20).map(|n| metrics.zone_label(&format!("z{n}."))).collect();
        assert_eq!((labels[0], labels[13], labels[14], labels[19]), (1, 14, 15, 15));
        assert_eq!(metrics.zone_label("z13."), 14, "a zone keeps its label");
        for &zone in &labels {
            worker.count_answer(outcome(RcodeClass::NoError, ViewClass::External, false), zone);
        }
        worker.record_duration(3, Duration::from_micros(5));
        metrics.tcp().record_duration(1, Duration::from_secs(9));
        metrics.count_logged_query(QueryLogResult::Dropped);
        let text = metrics.text().unwrap();
        let line = |zone: &str, count| {
            format!(
                r#"signpost_queries_total{{rcode="NOERROR",transport="udp",view="external",zone="{zone}"}} {count}"#
            )
        };
        for (zone, count) in [("none", 0), ("z0.", 1), ("z13.", 1), ("other", 6)] {
            assert_line(&text, &line(zone, count));
        }
        assert_line(&text, r#"signpost_answer_duration_seconds_bucket{transport="udp",le="0.000004"} 0"#);
        assert_line(&text, r#"signpost_answer_duration_seconds_bucket{transport="udp",le="0.000008"} 3"#);
        assert_line(&text, r#"signpost_answer_duration_seconds_count{transport="tcp"} 1"#);
        assert_line(&text, r#"signpost_answer_duration_seconds_sum{transport="tcp"} 9"#);
        assert_line(&text, r#"signpost_query_log_queries_total{result="lost"} 1"#);
    }

    #[test]
    fn the_counts_of_an_ended_worker_stay() {
        let metrics = Metrics::new();
        let mut worker = metrics.udp_worker();
        worker.count_answer(outcome(RcodeClass::NoData, ViewClass::External, false), 0);
        let line = r#"signpost_queries_total{rcode="NODATA",transport="udp",view="external",zone="none"} 1"#;
        assert_line(&metrics.text().unwrap(), line);
        drop(worker);
        assert_line(&metrics.text().unwrap(), line);
        assert!(lock(&metrics.udp).workers.is_empty());
    }

    #[test]
    fn open_and_closed_connections_are_counted() {
        let metrics = Metrics::new();
        metrics.tcp().connection_opened();
        metrics.tcp().connection_opened();
        metrics.tcp().connection_closed(CloseReason::Evicted);
        metrics.tcp().count_client_limit_close();
        metrics.count_config_reload(ReloadResult::Rejected);
        let text = metrics.text().unwrap();
        assert_line(&text, "signpost_tcp_connections 1");
        assert_line(&text, r#"signpost_tcp_connections_closed_total{cause="evicted"} 1"#);
        assert_line(&text, r#"signpost_tcp_connections_closed_total{cause="client_limit"} 1"#);
        assert_line(&text, r#"signpost_config_reloads_total{result="rejected"} 1"#);
        assert_line(&text, r#"signpost_config_reloads_total{result="applied"} 0"#);
    }

    struct TwoClusters;

    impl FederationSamples for TwoClusters {
        fn omissions(&self) -> Vec<(&'static str, u64)> {
            vec![("long_name", 3)]
        }

        fn loads(&self) -> LoadSample {
            LoadSample { shedding: 3, overloaded: 2, unresolved_hostnames: 1, failed_hostname_lookups: [13, 0] }
        }

        fn snapshots(&self) -> Option<SnapshotSample> {
            Some(SnapshotSample { written: 5, failed: 1, last_written: vec![("cluster-1".into(), 1_700_000_000)] })
        }

        fn cluster_secrets(&self) -> Option<ClusterSecretsSample> {
            Some(ClusterSecretsSample {
                registered: 2,
                rejected: vec![("forbidden", 1)],
                held_deletions: 11,
                contact_age: Some(Duration::from_millis(2500)),
                errors: vec![("connect", 4)],
            })
        }

        fn directives(&self) -> Vec<DirectiveSample> {
            vec![DirectiveSample {
                cluster: "cluster-1".to_owned(),
                action: "drain",
                phase: "active",
                count: 2,
                lost: 1,
            }]
        }

        fn voters(&self) -> Option<(Vec<VoterSample>, OwnReportSample)> {
            let voter = VoterSample {
                cluster: "east".to_owned(),
                counted_replicas: 2,
                last_heartbeat: Some(Duration::from_secs(3)),
                ignored_replicas: vec![("stale", 1)],
            };
            Some((vec![voter], OwnReportSample { is_counted: true, lease_writes: 7, ..OwnReportSample::default() }))
        }

        fn health(&self) -> Option<HealthSample> {
            Some(HealthSample {
                down: 4,
                own_votes: vec![("down", 5)],
                transitions: vec![("down", 6)],
                failed_probes: vec![("late", 9)],
                frozen: true,
                success_duration: Duration::from_millis(1500),
                probe_interval: Duration::from_secs(5),
                probe_delays: vec![("address", 7)],
                probe_delay_duration: Duration::from_millis(2500),
                ..Default::default()
            })
        }

        fn table_names(&self) -> u64 {
            7
        }

        fn queued_updates(&self) -> u64 {
            8
        }

        fn update_durations(&self) -> Arc<Histogram> {
            let durations = Histogram::default();
            durations.add(2, Duration::from_micros(3));
            Arc::new(durations)
        }

        fn clusters(&self) -> Vec<ClusterSample> {
            vec![
                ClusterSample {
                    cluster: "cluster-1".into(),
                    synced: true,
                    from_snapshot: true,
                    absent: true,
                    unresponsive: true,
                    contact_age: Some(Duration::from_millis(1500)),
                    source_errors: vec![("forbidden", 3)],
                    objects_skipped: vec![("port", 2)],
                    held_deletions: vec![("Service", 12)],
                    held_readiness: 13,
                    omitted_hostnames: 14,
                    missing_kinds: vec![("serviceload", true), ("clusterload", false)],
                },
                ClusterSample { cluster: "cluster-2".into(), ..ClusterSample::default() },
            ]
        }
    }

    #[test]
    fn the_federation_is_read_on_every_scrape() {
        let metrics = Metrics::new();
        assert!(!metrics.text().unwrap().contains("signpost_table_names"));
        metrics.set_federation(Box::new(TwoClusters));
        let text = metrics.text().unwrap();
        assert_line(&text, "signpost_table_names 7");
        assert_line(&text, "signpost_update_queue_length 8");
        assert_line(&text, r#"signpost_update_duration_seconds_bucket{le="0.000002"} 0"#);
        assert_line(&text, r#"signpost_update_duration_seconds_bucket{le="0.000004"} 2"#);
        assert_line(&text, r#"signpost_update_duration_seconds_bucket{le="+Inf"} 2"#);
        assert_line(&text, "signpost_update_duration_seconds_count 2");
        assert_line(&text, "signpost_update_duration_seconds_sum 0.000006");
        assert_line(&text, r#"signpost_health_endpoints{health="down"} 4"#);
        assert_line(&text, r#"signpost_probes_total{result="late"} 9"#);
        assert_line(&text, r#"signpost_directives{action="drain",cluster="cluster-1",phase="active"} 2"#);
        assert_line(&text, r#"signpost_directives_lost{cluster="cluster-1"} 1"#);
        assert_line(&text, r#"signpost_health_own_votes{vote="down"} 5"#);
        assert_line(&text, r#"signpost_health_transitions_total{to="down"} 6"#);
        assert_line(&text, "signpost_health_isolated 0");
        assert_line(&text, "signpost_health_frozen 1");
        assert_line(&text, "signpost_probe_interval_seconds 5");
        assert_line(&text, r#"signpost_probe_delays_total{limit="address"} 7"#);
        assert_line(&text, "signpost_probe_delay_duration_seconds_total 2.5");
        assert_line(&text, "signpost_probe_success_duration_seconds_total 1.5");
        assert_line(&text, r#"signpost_cluster_synced{cluster="cluster-1"} 1"#);
        assert_line(&text, r#"signpost_cluster_synced{cluster="cluster-2"} 0"#);
        assert_line(&text, r#"signpost_cluster_from_snapshot{cluster="cluster-1"} 1"#);
        assert_line(&text, r#"signpost_cluster_from_snapshot{cluster="cluster-2"} 0"#);
        assert_line(&text, r#"signpost_cluster_absent{cluster="cluster-1"} 1"#);
        assert_line(&text, r#"signpost_cluster_absent{cluster="cluster-2"} 0"#);
        assert_line(&text, r#"signpost_cluster_unresponsive{cluster="cluster-1"} 1"#);
        assert_line(&text, r#"signpost_cluster_unresponsive{cluster="cluster-2"} 0"#);
        assert_line(&text, "signpost_hostnames_unresolved 1");
        assert_line(&text, r#"signpost_hostname_lookup_failures_total{family="ipv4"} 13"#);
        assert_line(&text, "signpost_registered_clusters 2");
        assert_line(&text, r#"signpost_cluster_secrets_rejected{reason="forbidden"} 1"#);
        assert_line(&text, "signpost_cluster_secrets_held_deletions 11");
        assert_line(&text, "signpost_cluster_secrets_contact_age_seconds 2.5");
        assert_line(&text, r#"signpost_cluster_secrets_errors_total{reason="connect"} 4"#);
        assert_line(&text, r#"signpost_snapshot_writes_total{result="failed"} 1"#);
        assert_line(&text, r#"signpost_snapshot_last_write_timestamp_seconds{cluster="cluster-1"} 1700000000"#);
        assert_line(&text, r#"signpost_cluster_contact_age_seconds{cluster="cluster-1"} 1.5"#);
        assert!(!text.contains(r#"signpost_cluster_contact_age_seconds{cluster="cluster-2"}"#));
        assert_line(&text, r#"signpost_source_errors_total{cluster="cluster-1",reason="forbidden"} 3"#);
        assert_line(&text, r#"signpost_objects_skipped_total{cluster="cluster-1",reason="port"} 2"#);
        assert_line(&text, r#"signpost_cluster_held_deletions{cluster="cluster-1",kind="Service"} 12"#);
        assert_line(&text, r#"signpost_cluster_held_readiness{cluster="cluster-1"} 13"#);
        assert_line(&text, r#"signpost_cluster_held_readiness{cluster="cluster-2"} 0"#);
        assert_line(&text, r#"signpost_cluster_hostnames_omitted{cluster="cluster-1"} 14"#);
        assert_line(&text, r#"signpost_cluster_kind_missing{cluster="cluster-1",kind="serviceload"} 1"#);
        assert_line(&text, r#"signpost_cluster_kind_missing{cluster="cluster-1",kind="clusterload"} 0"#);
    }

    #[test]
    fn a_metric_is_a_counter_if_and_only_if_its_name_ends_in_total() {
        let metrics = Metrics::new();
        metrics.set_federation(Box::new(TwoClusters));
        let text = metrics.text().unwrap();
        let types: BTreeMap<&str, &str> =
            text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' ')).collect();
        for (name, kind) in &types {
            assert_eq!(*kind == "counter", name.ends_with("_total"), "{name} has the type {kind}");
        }
        // The text contains every metric that this file names.
        let code = include_str!("metrics.rs").split("#[cfg(test)]").next().unwrap();
        let names: BTreeSet<&str> = code.split('"').filter(|word| word.starts_with("signpost_")).collect();
        assert_eq!(types.into_keys().collect::<BTreeSet<_>>(), names);
    }

    #[test]
    fn label_indices_match_the_label_order() {
        assert_eq!(RcodeClass::LABELS[RcodeClass::BadCookie.index()], "BADCOOKIE");
        assert_eq!(CloseReason::LABELS[CloseReason::Shutdown.index()], "stop");
        // `put_queries` zips the transports in this order.
        assert_eq!((Transport::Udp.index(), Transport::Tcp.index()), (0, 1));
    }
}
