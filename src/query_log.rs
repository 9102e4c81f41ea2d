//! Log of sampled queries with their answers.
//!
//! Threads that answer queries copy samples into a lock-free queue and never wait. [`QueryLogWriter`] logs
//! them on its own thread, up to a limit per second. Further samples are counted and dropped.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{io, thread};

use crossbeam_queue::ArrayQueue;
use hickory_proto::op::{Header, Message, Query};
use hickory_proto::rr::RecordType;
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};
use signpost_core::answer::AnswerOutcome;
use signpost_core::random::Random;
use signpost_core::settings::QueryLogConfig;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::metrics::{LabelSet, Metrics, QueryLogResult};

/// Maximum number of sampled queries that wait to be logged.
const MAX_QUEUED_SAMPLES: usize = 512;
/// Maximum number of octets of an answer that are copied for the log: more than its header and question need.
const MAX_SAMPLE_OCTETS: usize = 512;
/// Interval at which the writer thread takes the sampled queries from the queue and logs them.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);

/// Answered query in the queue.
struct LoggedQuery {
    source: SocketAddr,
    /// Label of the transport, as in the metrics.
    transport: &'static str,
    outcome: AnswerOutcome,
    /// Length of the whole answer in octets.
    length: usize,
    octets: [u8; MAX_SAMPLE_OCTETS],
}

/// Settings and queue of the query log, shared by all threads that answer queries.
pub struct QueryLog {
    metrics: Arc<Metrics>,
    /// One in this many queries is logged; 0 disables the log.
    one_in: AtomicU32,
    per_second: AtomicU32,
    /// Sampled queries that wait to be logged. The queue is created when the log is first enabled.
    queue: OnceLock<ArrayQueue<LoggedQuery>>,
}

/// Thread that writes the queued samples to the log.
pub struct QueryLogWriter {
    thread: thread::JoinHandle<()>,
    /// The thread stops when this sender is dropped.
    stop: mpsc::Sender<()>,
    /// Cancelled when the thread ends, also by a panic.
    ended: CancellationToken,
}

/// Random selection of queries for the log. Each thread that answers queries has its own.
pub struct Sampler {
    log: Arc<QueryLog>,
    /// Number of queries to skip before the next sample.
    skip: u32,
    random: Random,
}

impl QueryLog {
    pub fn new(metrics: Arc<Metrics>) -> Arc<QueryLog> {
        Arc::new(QueryLog { metrics, one_in: AtomicU32::new(0), per_second: AtomicU32::new(0), queue: OnceLock::new() })
    }

    /// Applies the settings for all following queries; `None` disables the log.
    pub fn configure(&self, config: Option<QueryLogConfig>) {
        let Some(QueryLogConfig { one_in, per_second }) = config else {
            self.one_in.store(0, Relaxed);
            return;
        };
        self.queue.get_or_init(|| ArrayQueue::new(MAX_QUEUED_SAMPLES));
        self.per_second.store(per_second, Relaxed);
        self.one_in.store(one_in, Relaxed);
    }

    /// Returns a sampler. Different values of `seed` let threads select different queries.
    pub fn sampler(self: &Arc<Self>, seed: u64) -> Sampler {
        Sampler { log: self.clone(), skip: 0, random: Random::new(seed) }
    }

    /// Empties the queue of sampled queries and logs at most `limit` of them. Returns how many were logged.
    fn drain(&self, limit: u32) -> u32 {
        let Some(queue) = self.queue.get() else { return 0 };
        let mut written = 0;
        while let Some(sample) = queue.pop() {
            if written >= limit {
                self.metrics.logged_queries.increment(QueryLogResult::Dropped);
                continue;
            }
            sample.write();
            self.metrics.logged_queries.increment(QueryLogResult::Written);
            written += 1;
        }
        written
    }

    /// Writes queued samples until the sender of `stop` is dropped, and then the remaining ones.
    fn write_until(&self, stop: &mpsc::Receiver<()>) {
        let intervals_per_second = (Duration::from_secs(1).as_millis() / WRITE_INTERVAL.as_millis()) as u32;
        let mut interval = 0;
        let mut written = 0;
        loop {
            let is_last = stop.recv_timeout(WRITE_INTERVAL) != Err(RecvTimeoutError::Timeout);
            if interval == intervals_per_second {
                interval = 0;
                written = 0;
            }
            interval += 1;
            written += self.drain(self.per_second.load(Relaxed).saturating_sub(written));
            if is_last {
                return;
            }
        }
    }
}

impl QueryLogWriter {
    /// Starts the thread.
    pub fn start(log: Arc<QueryLog>) -> io::Result<QueryLogWriter> {
        QueryLogWriter::spawn(move |stop| log.write_until(&stop))
    }

    /// Starts the thread with `run` as its body. `run` must return when the sender of its channel is dropped.
    fn spawn(run: impl FnOnce(mpsc::Receiver<()>) + Send + 'static) -> io::Result<QueryLogWriter> {
        let (stop, stopped) = mpsc::channel();
        let ended = CancellationToken::new();
        let guard = ended.clone().drop_guard();
        let thread = thread::Builder::new().name("query-log".into()).spawn(move || {
            let _guard = guard;
            run(stopped);
        })?;
        Ok(QueryLogWriter { thread, stop, ended })
    }

    /// Waits until the thread has ended. Before [`stop`](Self::stop), only a panic ends it.
    pub async fn ended(&self) {
        self.ended.cancelled().await;
    }

    /// Stops the thread once it has written the queued samples, and joins it.
    pub async fn stop(self) {
        drop(self.stop);
        self.ended.cancelled().await;
        // The thread has already left its function, so this does not block. After a panic, it has logged the
        // reason.
        let _ = self.thread.join();
    }
}

impl Sampler {
    /// Reports whether the log is enabled. One call is enough for a batch of queries. If the log is enabled,
    /// call [`is_sampled`](Sampler::is_sampled) for each query.
    #[inline]
    pub fn is_enabled(&self) -> bool {
        self.log.one_in.load(Relaxed) != 0
    }

    /// Reports whether the next query is logged. On average, one in `one_in` queries is logged. The number of
    /// queries between two logged ones is random, so that a client with a regular pattern is not over- or
    /// under-represented.
    pub fn is_sampled(&mut self) -> bool {
        if self.skip > 0 {
            self.skip -= 1;
            return false;
        }
        let one_in = u64::from(self.log.one_in.load(Relaxed).max(1));
        self.skip = (self.random.draw() % (2 * one_in - 1)) as u32;
        true
    }

    /// Queues a query with its answer for the log. It never waits: if the queue is full, the sample is
    /// dropped and counted.
    pub fn record(&self, source: SocketAddr, transport: &'static str, outcome: AnswerOutcome, answer: &[u8]) {
        let Some(queue) = self.log.queue.get() else { return };
        let mut octets = [0; MAX_SAMPLE_OCTETS];
        let length = answer.len().min(MAX_SAMPLE_OCTETS);
        octets[..length].copy_from_slice(&answer[..length]);
        if queue.push(LoggedQuery { source, transport, outcome, length: answer.len(), octets }).is_err() {
            self.log.metrics.logged_queries.increment(QueryLogResult::Dropped);
        }
    }
}

impl LoggedQuery {
    /// Logs the query with its answer.
    fn write(&self) {
        let octets = &self.octets[..self.length.min(MAX_SAMPLE_OCTETS)];
        let (name, rtype) = question(octets).unwrap_or_default();
        // A longer answer cannot be parsed, so only its question is logged.
        let message = Message::from_vec(octets).ok();
        let answers = message.map(|message| {
            message.answers.iter().map(|record| format!("{} {}", record.record_type(), record.data)).collect::<Vec<_>>()
        });
        info!(
            target: "signpost::query",
            client = %self.source,
            transport = self.transport,
            view = self.outcome.view.label(),
            %name,
            r#type = %rtype,
            rcode = self.outcome.rcode.label(),
            truncated = self.outcome.truncated,
            limited = self.outcome.is_limited,
            length = self.length,
            answers = answers.map(|answers| answers.join(", ")),
            "query"
        );
    }
}

/// Returns the name and type of a message's question as text, or `None` if it has no question.
fn question(message: &[u8]) -> Option<(String, String)> {
    let mut decoder = BinDecoder::new(message);
    let header = Header::read(&mut decoder).ok()?;
    if header.counts.queries == 0 {
        return None;
    }
    let query = Query::read(&mut decoder).ok()?;
    let rtype = match query.query_type() {
        RecordType::Unknown(number) => signpost_core::dns::zonefile::type_name(number),
        known => known.to_string(),
    };
    Some((query.name().to_string(), rtype))
}

#[cfg(test)]
mod tests {
    use signpost_core::answer::{RcodeClass, ViewClass};

    use super::*;

    const CONFIG: QueryLogConfig = QueryLogConfig { one_in: 1, per_second: 100 };

    fn record(log: &Arc<QueryLog>, count: usize) {
        let outcome = AnswerOutcome {
            rcode: RcodeClass::NoError,
            view: ViewClass::External,
            truncated: false,
            fails_open: false,
            has_valid_cookie: false,
            is_limited: false,
        };
        let sampler = log.sampler(1);
        for _ in 0..count {
            sampler.record(([192, 0, 2, 1], 53).into(), "udp", outcome, &[0; 12]);
        }
    }

    fn written(metrics: &Metrics) -> String {
        let name = r#"signpost_query_log_queries_total{result="written"} "#;
        let text = metrics.text().unwrap();
        text.lines().find_map(|line| line.strip_prefix(name)).unwrap().to_owned()
    }

    #[tokio::test]
    async fn a_panic_of_the_writer_is_reported_as_its_end() {
        let writer = QueryLogWriter::spawn(|_| panic!("this panic is part of the test")).unwrap();
        tokio::time::timeout(Duration::from_secs(30), writer.ended()).await.expect("the end is reported");
        // The process stops all tasks after that, including this one.
        writer.stop().await;
    }

    #[tokio::test]
    async fn the_writer_runs_until_it_is_stopped_and_writes_all_queued_samples() {
        let metrics = Metrics::new();
        let log = QueryLog::new(metrics.clone());
        log.configure(Some(CONFIG));
        let writer = QueryLogWriter::start(log.clone()).unwrap();
        assert!(tokio::time::timeout(3 * WRITE_INTERVAL, writer.ended()).await.is_err());
        record(&log, 10);
        writer.stop().await;
        assert_eq!(written(&metrics), "10");
    }

    #[tokio::test]
    async fn the_log_can_be_disabled_and_enabled_while_the_writer_runs() {
        let metrics = Metrics::new();
        let log = QueryLog::new(metrics.clone());
        let writer = QueryLogWriter::start(log.clone()).unwrap();
        let sampler = log.sampler(1);
        for config in [Some(CONFIG), None, Some(CONFIG)] {
            log.configure(config);
            assert_eq!(sampler.is_enabled(), config.is_some());
        }
        record(&log, 1);
        writer.stop().await;
        assert_eq!(written(&metrics), "1");
    }

    #[test]
    fn every_query_type_has_its_own_name() {
        for (number, name) in [(1_u16, "A"), (255, "ANY"), (256, "URI"), (65_300, "TYPE65300")] {
            let query = [&[0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0][..], &number.to_be_bytes(), &[0, 1]].concat();
            assert_eq!(question(&query).unwrap().1, name);
        }
    }
}
