//! DNS over TCP (RFC 7766). Two octets with the length precede each message, and answers are sent in the
//! order of the queries.
//!
//! One task per connection reads, answers all complete messages, writes, and reads again. It does not read
//! while answers are unsent, so a peer that does not read its answers blocks only itself.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use signpost_core::answer::{Client, Responder, ResponseAction, Transport};
use signpost_core::model::{ListenerPolicy, ViewRule};
use signpost_core::settings::Limits;
use signpost_core::table::TableReader;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::metrics::{CloseReason, Metrics};
use crate::net::connections::{ClientKey, ConnectionPermit, Connections};
use crate::net::proxy_protocol::Proxies;
use crate::net::unix_time;
use crate::query_log::{QueryLog, Sampler};

/// Time-outs for the connections of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamTiming {
    /// Maximum time from the opening of the connection to the end of its first message.
    pub first_message: Duration,
    /// Maximum time between the first and the last octet of a message. The first message of a connection has
    /// its own limit.
    pub message: Duration,
    /// Upper limit of `first_message` and `message` while the connection table is crowded.
    pub message_crowded: Duration,
    /// Time between two messages.
    pub idle: Duration,
    /// Maximum time between two messages while the connection table is crowded.
    pub idle_crowded: Duration,
    /// Maximum time for sending all waiting answers: up to [`MAX_UNSENT`] octets and one more answer.
    pub write: Duration,
    /// Time for sending all waiting answers after the stop.
    pub stop: Duration,
}

impl StreamTiming {
    pub fn new(view: ViewRule, limits: &Limits) -> StreamTiming {
        StreamTiming {
            // TCP repeats a lost segment after about 1 s on a new connection, and after 3 s if the second one is
            // lost too.
            first_message: Duration::from_secs(5),
            message: Duration::from_secs(5),
            // Slow senders occupy connections that others need. One lost segment is still tolerated.
            message_crowded: Duration::from_secs(2),
            idle: if view.is_internal() { limits.tcp_idle_internal } else { limits.tcp_idle },
            idle_crowded: Duration::from_secs(1),
            write: Duration::from_secs(10),
            stop: Duration::from_secs(1),
        }
    }
}

/// Resources of one TCP listener.
pub struct TcpService {
    pub policy: ListenerPolicy,
    /// Proxies whose connections start with a PROXY header; `None`: none.
    pub proxies: Option<Proxies>,
    pub timing: StreamTiming,
    pub connections: Connections,
    pub metrics: Arc<Metrics>,
    pub responders: ResponderPool,
}

/// Length of the field before each message that contains the message's length, in octets.
const LENGTH_PREFIX: usize = 2;
const MAX_MESSAGE_LENGTH: usize = u16::MAX as usize;
/// Maximum size of unsent answers in octets before a connection stops answering further messages. The last
/// answer may exceed it.
const MAX_UNSENT: usize = 64 * 1024;
/// Size of the first read, which holds any ordinary query. Buffers of waiting connections shrink to this size.
const SMALL_BUFFER: usize = 512;
/// Pause after an error of accept(2), usually because of the limit of file descriptors. Connections that
/// close meanwhile free some.
const ACCEPT_ERROR_PAUSE: Duration = Duration::from_millis(100);
/// Maximum number of connections from the backlog that are still served after the stop.
const MAX_ACCEPTS_AT_STOP: usize = 128;
/// Time for reading queries that arrived before the stop. The runtime detects them at its next poll of the kernel.
const FINAL_READ_TIMEOUT: Duration = Duration::from_millis(50);
/// Maximum time for the peer to close the connection after this server's FIN: the longest usual round trip.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(250);

/// Accepts connections until `stop`, and returns when all have ended.
pub async fn serve(listener: TcpListener, service: TcpService, stop: CancellationToken) {
    let service = Arc::new(service);
    let mut tasks = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            Some(ended) = tasks.join_next() => report_panic(ended),
            accepted = listener.accept() => match accepted {
                Ok((stream, peer)) => open_connection(&mut tasks, &service, stream, peer, &stop),
                Err(error) => {
                    service.metrics.tcp().count_accept_error();
                    if !concerns_one_connection(&error) {
                        service.connections.evict_longest_idle();
                        tokio::select! { () = sleep(ACCEPT_ERROR_PAUSE) => {}, () = stop.cancelled() => {} }
                    }
                }
            },
        }
    }
    let deadline = Instant::now() + FINAL_READ_TIMEOUT;
    for _ in 0..MAX_ACCEPTS_AT_STOP {
        tokio::select! {
            biased;
            accepted = listener.accept() => match accepted {
                Ok((stream, peer)) => open_connection(&mut tasks, &service, stream, peer, &stop),
                Err(_) => break,
            },
            () = sleep_until(deadline) => break,
        }
    }
    drop(listener);
    while let Some(ended) = tasks.join_next().await {
        report_panic(ended);
    }
}

/// Reports whether an error of accept(2) concerns only the connection that it would have returned. The next
/// call may then succeed.
fn concerns_one_connection(error: &io::Error) -> bool {
    use io::ErrorKind::{
        ConnectionAborted, ConnectionRefused, ConnectionReset, HostUnreachable, Interrupted, NetworkDown,
        NetworkUnreachable, PermissionDenied,
    };
    matches!(
        error.kind(),
        ConnectionAborted
            | ConnectionRefused
            | ConnectionReset
            | HostUnreachable
            | Interrupted
            | NetworkDown
            | NetworkUnreachable
            | PermissionDenied
    )
}

/// Logs the panic of a connection's task. Other connections are not affected.
fn report_panic(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended {
        tracing::error!(error = error.to_string(), "TCP connection task panicked, please report this");
    }
}

/// Returns the key by which the connections of this client are counted.
fn client_key(service: &TcpService, client: IpAddr) -> ClientKey {
    if service.policy.view.is_internal() { ClientKey::Address(client) } else { ClientKey::prefix(client) }
}

fn open_connection(
    tasks: &mut JoinSet<()>,
    service: &Arc<TcpService>,
    stream: TcpStream,
    peer: SocketAddr,
    stop: &CancellationToken,
) {
    let is_proxy = service.proxies.as_ref().is_some_and(|proxies| proxies.contains(peer.ip()));
    let key = if is_proxy { ClientKey::Proxy } else { client_key(service, peer.ip()) };
    let Some(permit) = service.connections.admit(key) else {
        service.metrics.tcp().count_client_limit_close();
        return;
    };
    // Answers are written in batches, so waiting for more data (Nagle) would only delay them. The connection
    // works without this option.
    let _ = stream.set_nodelay(true);
    let (service, stop) = (Arc::clone(service), stop.clone());
    let close_counter = CloseCounter { service: Arc::clone(&service), closing: CloseReason::ConnectionLost };
    close_counter.service.metrics.tcp().connection_opened();
    let keepalive = u16::try_from(service.timing.idle.as_millis() / 100).unwrap_or(u16::MAX);
    tasks.spawn(async move {
        let mut close_counter = close_counter;
        let connection = TcpConnection {
            stream,
            permit,
            client: Client { address: peer.ip(), policy: service.policy, transport: Transport::Tcp, keepalive },
            service,
            stop,
            input: Vec::new(),
            output: Vec::new(),
            peer,
            answered: 0,
            answering_since: Instant::now(),
        };
        close_counter.closing = connection.run().await;
    });
}

/// Guard that counts the end of a connection, even if its task panics or is aborted.
struct CloseCounter {
    service: Arc<TcpService>,
    closing: CloseReason,
}

impl Drop for CloseCounter {
    fn drop(&mut self) {
        self.service.metrics.tcp().connection_closed(self.closing);
    }
}

struct TcpConnection {
    stream: TcpStream,
    permit: ConnectionPermit,
    client: Client,
    service: Arc<TcpService>,
    stop: CancellationToken,
    /// Received octets, starting with a message's length. The buffer grows with the received data and not to
    /// the announced length.
    input: Vec<u8>,
    output: Vec<u8>,
    /// Address of the client for the query log.
    peer: SocketAddr,
    /// Number of answers in `output`.
    answered: u64,
    /// Time at which the first of these answers was started.
    answering_since: Instant,
}

/// Data that a connection waits for, which determines the time-out.
#[derive(Clone, Copy)]
enum ReadPhase {
    /// Waits for the first message. Ends when it is complete, or after `first_message`.
    FirstMessage { opened: Instant },
    /// Waits for the start of the next message. Ends with its first octet, or after `idle`.
    Idle,
    /// Waits for the rest of the second or a later message. Ends when it is complete, or after `message`.
    Message { started: Instant },
}

/// Reason why a wait for data ended.
enum WaitResult {
    Read,
    Stop,
    Close(CloseReason),
}

impl TcpConnection {
    async fn run(mut self) -> CloseReason {
        let mut phase = ReadPhase::FirstMessage { opened: Instant::now() };
        if let Some(proxies) = self.service.proxies.clone()
            && let Err(closing) = self.read_proxy_header(&proxies, phase).await
        {
            return closing;
        }
        let mut stopping = false;
        loop {
            let answered = match self.answer_complete_messages() {
                AnswerResult::Answered => true,
                AnswerResult::NoMessage => false,
                AnswerResult::NotAQuery => {
                    // Answers to earlier messages are still sent.
                    return self.finish(CloseReason::NotAQuery).await;
                }
            };
            if answered {
                if let Err(closing) = self.write().await {
                    return closing;
                }
                self.permit.mark_active();
                if self.has_complete_message() {
                    continue;
                }
            }
            if stopping {
                return self.finish(CloseReason::Shutdown).await;
            }
            phase = match phase {
                ReadPhase::FirstMessage { .. } | ReadPhase::Message { .. } if !answered => phase,
                _ if self.input.is_empty() => ReadPhase::Idle,
                _ => ReadPhase::Message { started: Instant::now() },
            };
            match self.wait(phase).await {
                WaitResult::Read => {}
                WaitResult::Stop => {
                    stopping = true;
                    self.read_available().await;
                }
                WaitResult::Close(closing) => return closing,
            }
        }
    }

    /// Reads the PROXY header if the peer is a proxy. From then on, the connection counts as one of the client.
    async fn read_proxy_header(&mut self, proxies: &Proxies, phase: ReadPhase) -> Result<(), CloseReason> {
        let mut stopping = false;
        let header = loop {
            match proxies.read_first_octets(self.peer.ip(), &self.input)? {
                Some(header) => break header,
                None if stopping => return Err(CloseReason::Shutdown),
                None => {}
            }
            match self.wait(phase).await {
                WaitResult::Read => {}
                WaitResult::Stop => {
                    stopping = true;
                    self.read_available().await;
                }
                WaitResult::Close(closing) => return Err(closing),
            }
        };
        self.input.drain(..header.length);
        if let Some(client) = header.client {
            if !self.permit.set_client(client_key(&self.service, client.ip())) {
                return Err(CloseReason::ClientLimit);
            }
            self.client.address = client.ip();
            self.peer = client;
        }
        Ok(())
    }

    fn has_complete_message(&self) -> bool {
        first_message(&self.input).is_some()
    }

    /// Answers all complete messages of `input` into `output`, up to [`MAX_UNSENT`] octets. The function is
    /// not async, because the table's snapshot must not be held across an await.
    fn answer_complete_messages(&mut self) -> AnswerResult {
        if !self.has_complete_message() {
            return AnswerResult::NoMessage;
        }
        let (input, output, client) = (&self.input, &mut self.output, self.client);
        let streams = self.service.metrics.tcp();
        let peer = self.peer;
        let (mut read, mut answered) = (0, 0);
        self.answering_since = Instant::now();
        let result = self.service.responders.with_responder(|pooled| {
            pooled.responder.set_time(unix_time().as_secs() as u32);
            while let Some(message) = first_message(&input[read..]) {
                read += LENGTH_PREFIX + message.len();
                pooled.buffer[..message.len()].copy_from_slice(message);
                let PooledResponder { reader, responder, buffer, sampler } = &mut *pooled;
                match reader.with(|table| responder.answer(table, client, &mut buffer[..], message.len())) {
                    ResponseAction::Send { length, outcome } => {
                        let (prefix, length) = (length.to_be_bytes(), usize::from(length));
                        streams.count_answer(outcome, responder.zone_label(0));
                        answered += 1;
                        if let Some(sampler) = sampler.as_mut().filter(|sampler| sampler.is_enabled())
                            && sampler.is_sampled()
                        {
                            sampler.record(peer, Transport::Tcp, outcome, &buffer[..length]);
                        }
                        output.extend_from_slice(&prefix);
                        output.extend_from_slice(&buffer[..length]);
                    }
                    ResponseAction::Drop(cause) => {
                        streams.count_drop(cause);
                        return AnswerResult::NotAQuery;
                    }
                }
                if output.len() >= MAX_UNSENT {
                    break;
                }
            }
            AnswerResult::Answered
        });
        self.input.drain(..read);
        self.answered = answered;
        result
    }

    /// Writes all of `output`, within the time-out.
    async fn write(&mut self) -> Result<(), CloseReason> {
        let timing = self.service.timing;
        let deadline = sleep(timing.write);
        let (evicted, _) = self.permit.signals();
        let stopped = async {
            self.stop.cancelled().await;
            sleep(timing.stop).await;
        };
        tokio::select! {
            biased;
            () = evicted => return Err(CloseReason::Evicted),
            written = self.stream.write_all(&self.output) => written.map_err(|_| CloseReason::ConnectionLost)?,
            () = deadline => return Err(CloseReason::AnswersUnread),
            () = stopped => return Err(CloseReason::Shutdown),
        }
        let answered = std::mem::take(&mut self.answered);
        if answered > 0 {
            self.service.metrics.tcp().record_duration(answered, self.answering_since.elapsed());
        }
        self.output.clear();
        self.output.shrink_to(SMALL_BUFFER);
        Ok(())
    }

    async fn wait(&mut self, phase: ReadPhase) -> WaitResult {
        let timing = self.service.timing;
        let since = Instant::now();
        if self.input.is_empty() {
            self.input.shrink_to(SMALL_BUFFER);
        }
        if self.input.len() == self.input.capacity() {
            // The size doubles. A long message is copied only a few times, and the buffer of a slow sender only grows
            // with the octets received.
            self.input.reserve(self.input.len().max(SMALL_BUFFER));
        }
        loop {
            let (start, normal, crowded, late) = match phase {
                ReadPhase::FirstMessage { opened } => {
                    (opened, timing.first_message, timing.message_crowded, CloseReason::FirstMessageTimeout)
                }
                ReadPhase::Idle => (since, timing.idle, timing.idle_crowded, CloseReason::IdleTimeout),
                ReadPhase::Message { started } => {
                    (started, timing.message, timing.message_crowded, CloseReason::MessageTimeout)
                }
            };
            let deadline = start + self.permit.timeout(normal, crowded);
            let (evicted, timeout_changed) = self.permit.signals();
            tokio::select! {
                biased;
                () = evicted => return WaitResult::Close(CloseReason::Evicted),
                // Precedes the read, so that a peer that sends without pause cannot delay the stop.
                () = self.stop.cancelled() => return WaitResult::Stop,
                read = self.stream.read_buf(&mut self.input) => return match read {
                    Ok(0) if self.input.is_empty() => WaitResult::Close(CloseReason::PeerClosed),
                    Ok(0) | Err(_) => WaitResult::Close(CloseReason::ConnectionLost),
                    Ok(_) => WaitResult::Read,
                },
                () = timeout_changed => {}
                () = sleep_until(deadline) => return WaitResult::Close(late),
            }
        }
    }

    /// Reads queries that arrived before the stop, up to one message of maximum length.
    async fn read_available(&mut self) {
        let readable = timeout(FINAL_READ_TIMEOUT, self.stream.readable()).await;
        while readable.is_ok() && self.input.len() < LENGTH_PREFIX + MAX_MESSAGE_LENGTH {
            self.input.reserve(SMALL_BUFFER);
            match self.stream.try_read_buf(&mut self.input) {
                Ok(0) | Err(_) => break,
                Ok(_) => {}
            }
        }
    }

    /// Sends the remaining answers and closes the connection.
    async fn finish(mut self, closing: CloseReason) -> CloseReason {
        if !self.output.is_empty()
            && let Err(other) = self.write().await
        {
            return other;
        }
        // Closing a connection with unread data resets it, which can destroy answers in transit. After a
        // FIN, the peer normally closes first.
        if self.stream.shutdown().await.is_ok() {
            let peer_close = async {
                let mut rest = [0; SMALL_BUFFER];
                while matches!(self.stream.read(&mut rest).await, Ok(1..)) {}
            };
            let (evicted, _) = self.permit.signals();
            tokio::select! {
                biased;
                () = evicted => {}
                _ = timeout(CLOSE_TIMEOUT, peer_close) => {}
            }
        }
        closing
    }
}

enum AnswerResult {
    NoMessage,
    Answered,
    /// The peer sent a message that is not a query, so it does not speak DNS.
    NotAQuery,
}

/// Returns the first message if it is complete.
fn first_message(input: &[u8]) -> Option<&[u8]> {
    let (prefix, rest) = input.split_first_chunk::<LENGTH_PREFIX>()?;
    rest.get(..usize::from(u16::from_be_bytes(*prefix)))
}

/// Pool of responders, which answer queries, with their buffers. It has only as many responders as threads
/// answer at the same time. Idle connections therefore hold no 64 KiB buffer.
pub struct ResponderPool {
    state: Mutex<PoolState>,
}

struct PoolState {
    reader: TableReader,
    seed: u64,
    query_log: Option<Arc<QueryLog>>,
    free: Vec<PooledResponder>,
}

struct PooledResponder {
    reader: TableReader,
    responder: Responder,
    buffer: Box<[u8; MAX_MESSAGE_LENGTH]>,
    sampler: Option<Sampler>,
}

impl ResponderPool {
    /// Creates an empty pool. Responders are created on demand; `query_log` receives a sample of the queries.
    pub fn new(reader: TableReader, seed: u64, query_log: Option<Arc<QueryLog>>) -> ResponderPool {
        ResponderPool { state: Mutex::new(PoolState { reader, seed, query_log, free: Vec::new() }) }
    }

    fn with_responder<T>(&self, work: impl FnOnce(&mut PooledResponder) -> T) -> T {
        let mut pooled = self.take_responder();
        let result = work(&mut pooled);
        self.lock().free.push(pooled);
        result
    }

    fn take_responder(&self) -> PooledResponder {
        let mut state = self.lock();
        if let Some(pooled) = state.free.pop() {
            return pooled;
        }
        // The odd constant of splitmix64 gives each responder a different seed.
        state.seed = state.seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        PooledResponder {
            reader: state.reader.clone(),
            responder: Responder::new(state.seed),
            buffer: vec![0; MAX_MESSAGE_LENGTH].try_into().expect("the vector has the array's length"),
            sampler: state.query_log.as_ref().map(|log| log.sampler(state.seed)),
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, PoolState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
