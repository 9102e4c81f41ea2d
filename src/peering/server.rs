//! Listener for peers. Each connection has one HTTP/2 request, whose response is the stream of the own cluster.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use h2::server::{Connection, SendResponse};
use h2::{RecvStream, SendStream};
use http::header::AGE;
use http::{Request, Response, StatusCode};
use signpost_core::metrics::Scrape;
use signpost_core::model::Label;
use signpost_core::settings::PeerIdentity;
use strum::{IntoStaticStr, VariantArray};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use super::{ClusterCopy, StreamEnd, Subscription};
use crate::config::SharedConfig;
use crate::net::connections::{ConnectionPermit, Connections};
use crate::source::peer::format::{
    KindVersions, LAST_COPY_STATUS, MAX_CATCH_UP, MAX_HEADER_SIZE, PATH, REQUEST_HEADER, StreamRequest,
};
use crate::source::peer::tls::{PinnedKeys, is_own_key_rejected};

/// Maximum number of connections without a stream. A further one displaces the oldest.
const MAX_PENDING_CONNECTIONS: u32 = 256;
/// Limit of such connections for each client address: none.
const MAX_PENDING_PER_CLIENT: Option<u32> = None;
/// Maximum number of streams to the instances of one cluster.
const MAX_STREAMS: usize = 32;
/// Time for the handshakes and the request.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which a stream ends if its reader takes no data, or acknowledges none.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// Time in which a TLS alert can reach a client. Closing a socket with unread data would reset the connection.
const CLOSE_TIME: Duration = Duration::from_secs(1);
/// Minimum time between two lists of the own cluster that readers cause.
const RELIST_INTERVAL: Duration = Duration::from_secs(5);
/// Pause after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Time between two checks whether the copy has become as new as the data of a reader.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which a stopping server lets its connections send the end of their streams.
const STOP_TIME: Duration = Duration::from_millis(100);
/// Minimum time between two log lines with the same [`PeerRefusal`]. Anybody can connect, and must not flood the log.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Server that streams the own cluster to the peers in the current configuration.
pub struct PeerServer {
    config: SharedConfig,
    copy: Arc<ClusterCopy>,
    /// Connections without a stream: before their request, and after the end of the response.
    pending_connections: Connections,
    state: Mutex<PeerServerState>,
}

/// Limits and counters that all connections share.
#[derive(Default)]
struct PeerServerState {
    /// Permits for streams, by the cluster of their readers. Each open stream holds one of [`MAX_STREAMS`].
    stream_permits: BTreeMap<Label, Arc<Semaphore>>,
    refusals: BTreeMap<PeerRefusal, RefusalRecord>,
    /// Time at which a reader last caused a new list of the own cluster.
    last_relist: Option<Instant>,
}

/// Reason why a connection gets no stream, or loses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
enum PeerRefusal {
    /// The client is no peer, but a scanner or the health check of a load balancer.
    Handshake,
    /// The configuration does not list the client's key.
    UnknownKey,
    /// A reload has removed the key of a reader that has a stream.
    RemovedKey,
    /// The client does not accept the key of this instance.
    OwnKeyRejected,
    /// The request is invalid, or its names contradict the keys.
    Request,
    /// The reader's cluster has too many streams, or this process cannot accept connections.
    Limit,
    /// This replica has no current copy of its cluster.
    Unavailable,
    /// The reader does not keep up with its stream.
    SlowReader,
}

/// Refusals with one reason since the start.
#[derive(Default)]
struct RefusalRecord {
    count: u64,
    last_logged: Option<Instant>,
}

/// Instance of another cluster that wants to read the stream, and has proved its key in the TLS handshake.
struct PeerReader {
    address: SocketAddr,
    /// Public key in base64.
    key: String,
    /// Cluster for which the configuration lists this key.
    cluster: Label,
}

/// Request of an authenticated reader, with the connection on which it has arrived.
struct ReceivedRequest {
    peer: PeerReader,
    request: Request<RecvStream>,
    responder: SendResponse<Bytes>,
    connection: Connection<TlsStream<TcpStream>, Bytes>,
}

/// Successful response to a request.
struct AdmittedRequest {
    subscription: Subscription,
    /// Age of the data if the reader gets only the last copy.
    last_copy_age: Option<Duration>,
    /// Permit that counts the stream against the limit of the reader's cluster.
    permit: OwnedSemaphorePermit,
}

/// Error response to a request.
struct RefusedRequest {
    reason: PeerRefusal,
    status: StatusCode,
    /// Explanation for the log and for the body of the response.
    message: String,
}

/// Reason why this server ends a stream.
struct EndedStream {
    reason: PeerRefusal,
    /// Explanation for the log, which follows the word "because".
    cause: &'static str,
}

impl PeerServer {
    /// Creates a server that streams `copy` to the peers in `config`. It accepts no connections before [`PeerServer::run`].
    pub fn new(config: SharedConfig, copy: Arc<ClusterCopy>) -> Arc<PeerServer> {
        Arc::new(PeerServer {
            config,
            copy,
            pending_connections: Connections::new(MAX_PENDING_CONNECTIONS, MAX_PENDING_PER_CLIENT),
            state: Mutex::default(),
        })
    }

    /// Serves each connection to `listener` in a task of its own. Once `stop` is cancelled, ends all streams and returns.
    pub async fn run(self: Arc<Self>, listener: TcpListener, stop: CancellationToken) {
        let mut tasks = JoinSet::new();
        loop {
            tokio::select! {
                () = stop.cancelled() => break,
                Some(ended) = tasks.join_next() => {
                    if let Err(panic) = ended {
                        error!(error = %panic, "the connection of a peer has failed");
                    }
                }
                accepted = listener.accept() => match accepted {
                    Ok((socket, address)) => {
                        tasks.spawn(self.clone().serve_connection(socket, address, stop.clone()));
                    }
                    Err(error) => {
                        self.record_refusal(PeerRefusal::Limit, None, &format!("cannot accept a connection: {error}"));
                        // The usual cause is a lack of file descriptors, so an immediate attempt would fail too.
                        sleep(ACCEPT_PAUSE).await;
                    }
                },
            }
        }

        drop(listener);
        // The tasks have seen `stop` too. Dropping the set aborts those that do not end in time.
        let all_tasks_ended = async { while tasks.join_next().await.is_some() {} };
        let _ = timeout(STOP_TIME, all_tasks_ended).await;
    }

    /// Adds to `scrape` the number of open streams by cluster, and the number of refusals by reason. Adds nothing if this
    /// instance is not configured to serve peers.
    pub fn write_metrics(&self, scrape: &mut Scrape) {
        if self.config.load().config.peering.is_none() {
            return;
        }
        let state = self.lock();
        for (cluster, permits) in &state.stream_permits {
            let help = "Streams to the instances of a peer.";
            let open_streams = MAX_STREAMS - permits.available_permits();
            scrape.gauge("signpost_peer_streams", help, &[("cluster", cluster.as_str())], open_streams);
        }
        for reason in PeerRefusal::VARIANTS {
            let help = "Connections to the port for peers that got no stream or lost it, by reason.";
            let count = state.refusals.get(reason).map_or(0, |record| record.count);
            scrape.counter("signpost_peer_refusals_total", help, &[("reason", reason.into())], count);
        }
    }

    /// Serves one connection from the client at `address`: waits for its only request, responds, and closes it.
    async fn serve_connection(self: Arc<Self>, socket: TcpStream, address: SocketAddr, stop: CancellationToken) {
        // Anybody can connect. Until its request arrives, a connection has a time limit, and newer ones can displace it.
        let mut pending = self.pending_connections.admit_pending();
        let received = tokio::select! {
            received = timeout(HANDSHAKE_TIMEOUT, self.receive_request(socket, address)) => received,
            () = wait_until_displaced(&mut pending) => return,
        };
        let Ok(Some(ReceivedRequest { peer, request, responder, mut connection })) = received else { return };
        drop(pending);

        // h2 only sends and receives while `accept` is polled. That call returns when the connection is closed, or
        // with a further request, which a peer must not send. Both end the connection.
        tokio::select! {
            _ = self.respond(&peer, request, responder, stop) => {}
            _ = connection.accept() => return,
        }

        // The end of the response is only queued so far. While it is sent, the connection counts as pending again, so that
        // peers that never close their connections cannot exhaust the file descriptors. The rest of a last copy can need
        // several round trips.
        let mut pending = self.pending_connections.admit_pending();
        tokio::select! {
            _ = timeout(SEND_TIMEOUT, connection.accept()) => {}
            () = wait_until_displaced(&mut pending) => {}
        }
    }

    /// Performs the handshakes of TLS and HTTP/2 with the client at `address`, and waits for its first request. Returns
    /// `None` if the client is no configured peer, or if the connection fails or ends first.
    async fn receive_request(&self, socket: TcpStream, address: SocketAddr) -> Option<ReceivedRequest> {
        let (socket, peer) = self.authenticate(socket, address).await?;
        let mut builder = h2::server::Builder::new();
        builder.max_concurrent_streams(1).max_header_list_size(MAX_HEADER_SIZE);
        let mut connection = builder.handshake::<_, Bytes>(socket).await.ok()?;
        let (request, responder) = connection.accept().await?.ok()?;
        Some(ReceivedRequest { peer, request, responder, connection })
    }

    /// Performs the TLS handshake, in which the client must prove that it has the key of a configured peer. Returns the
    /// encrypted connection and the client's identity. A failed handshake is counted and logged, and returns `None`.
    async fn authenticate(&self, socket: TcpStream, address: SocketAddr) -> Option<(TlsStream<TcpStream>, PeerReader)> {
        socket.set_nodelay(true).ok()?;
        crate::system::set_acknowledgement_timeout((&socket).into(), 2 * SEND_TIMEOUT).ok()?;
        let config = self.config.load().config.clone();
        let peering = config.peering.as_ref()?;
        let key_verifier = PinnedKeys::new(peering.readers.keys().cloned().collect());

        match key_verifier.acceptor(&peering.identity.key).accept(socket).into_fallible().await {
            Ok(socket) => {
                let (key, cluster) = peering.readers.get_key_value(key_verifier.presented()?)?;
                Some((socket, PeerReader { address, key: key.clone(), cluster: cluster.clone() }))
            }
            Err((error, socket)) => {
                let (reason, message) = explain_failed_handshake(&error, &key_verifier, &peering.identity);
                self.record_refusal(reason, Some(address), &message);
                // Closing a socket with unread data resets the connection, and the client would lose the TLS alert.
                let _ = timeout(CLOSE_TIME, socket.take(MAX_HEADER_SIZE.into()).read_to_end(&mut Vec::new())).await;
                None
            }
        }
    }

    /// Responds to the request of `reader` with an error status, or with the stream of the own cluster. Returns when the
    /// response is complete, which for a stream is when it must end or `stop` is cancelled. Fails if the connection does.
    async fn respond(
        &self,
        reader: &PeerReader,
        request: Request<RecvStream>,
        mut responder: SendResponse<Bytes>,
        stop: CancellationToken,
    ) -> Result<(), h2::Error> {
        let PeerReader { address, cluster, .. } = reader;
        let mut head = Response::new(());
        let admitted = match self.admit_request(reader, &request).await {
            Ok(admitted) => admitted,
            Err(RefusedRequest { reason, status, message }) => {
                self.record_refusal(reason, Some(*address), &message);
                *head.status_mut() = status;
                let mut body = responder.send_response(head, false)?;
                return body.send_data(message.into(), true);
            }
        };

        // The permit is held until the function returns.
        let AdmittedRequest { subscription, last_copy_age, permit: _permit } = admitted;
        if let Some(age) = last_copy_age {
            info!(%cluster, %address, age_seconds = age.as_secs(), "sending the last copy to a peer");
            *head.status_mut() = LAST_COPY_STATUS;
            head.headers_mut().insert(AGE, age.as_secs().into());
        } else {
            info!(%cluster, %address, "serving a peer");
        }
        let mut body = responder.send_response(head, false)?;
        // The result is `None` if the server stops, which is no refusal.
        if let Some(result) = stop.run_until_cancelled(self.send_stream(reader, subscription, &mut body)).await {
            let EndedStream { reason, cause } = result?;
            self.record_refusal(reason, Some(*address), &format!("the stream to {cluster} ends, because {cause}"));
        }
        // An empty last frame ends the response.
        body.send_data(Bytes::new(), true)
    }

    /// Decides whether `reader` gets a stream: its request must be valid, its cluster must be below the limit of streams, and
    /// the copy must be current, unless the reader accepts the last one.
    async fn admit_request(
        &self,
        reader: &PeerReader,
        request: &Request<RecvStream>,
    ) -> Result<AdmittedRequest, RefusedRequest> {
        let permits = self.stream_permits(&reader.cluster);
        let parameters = self.check_request(reader, request).map_err(|message| RefusedRequest {
            reason: PeerRefusal::Request,
            status: StatusCode::FORBIDDEN,
            message,
        })?;
        let permit = permits.try_acquire_owned().map_err(|_| RefusedRequest {
            reason: PeerRefusal::Limit,
            status: StatusCode::TOO_MANY_REQUESTS,
            message: format!("{} already has {MAX_STREAMS} streams", reader.cluster),
        })?;
        if parameters.accepts_last_copy
            && let Some((subscription, age)) = self.copy.last_copy()
        {
            return Ok(AdmittedRequest { subscription, last_copy_age: Some(age), permit });
        }
        let subscription =
            self.subscribe_when_caught_up(&parameters.versions).await.map_err(|message| RefusedRequest {
                reason: PeerRefusal::Unavailable,
                status: StatusCode::SERVICE_UNAVAILABLE,
                message: message.to_owned(),
            })?;
        Ok(AdmittedRequest { subscription, last_copy_age: None, permit })
    }

    /// Returns the semaphore that limits the number of streams to the instances of `cluster`. The first call creates it.
    fn stream_permits(&self, cluster: &Label) -> Arc<Semaphore> {
        let mut state = self.lock();
        state.stream_permits.entry(cluster.clone()).or_insert_with(|| Arc::new(Semaphore::new(MAX_STREAMS))).clone()
    }

    /// Decodes the request of `reader`, and checks that its configuration gives both clusters the same names as that of this
    /// instance. Returns the parameters of the request, or the message for a refusal.
    fn check_request(&self, reader: &PeerReader, request: &Request<RecvStream>) -> Result<StreamRequest, String> {
        let Some(parameters) = decode_request(request) else {
            return Err(format!("{} has sent an unknown request; compare the versions of Signpost", reader.cluster));
        };
        let active = self.config.load();
        let peering = active.config.peering.as_ref().ok_or("peering was switched off")?;
        let own_cluster = &peering.identity.cluster;
        if parameters.reader != reader.cluster {
            return Err(format!(
                "the reader calls itself {}, but {own_cluster} lists its key for {}",
                parameters.reader, reader.cluster
            ));
        }
        if parameters.cluster != *own_cluster {
            return Err(format!(
                "{} asks for the cluster {}, but this address and key belong to {own_cluster}",
                reader.cluster, parameters.cluster
            ));
        }
        Ok(parameters)
    }

    /// Starts a stream as soon as the copy is at least as new as `reader_versions`. The reader may have newer objects from
    /// another replica, which an older copy would undo.
    ///
    /// Fails if the copy is still behind after [`MAX_CATCH_UP`], or if this replica serves no streams at present.
    async fn subscribe_when_caught_up(&self, reader_versions: &KindVersions) -> Result<Subscription, &'static str> {
        let progress_at_request = self.copy.progress()?;
        let requested_at = Instant::now();
        while self.copy.progress()?.is_behind(reader_versions, &progress_at_request) {
            if requested_at.elapsed() > MAX_CATCH_UP {
                return Err("this replica has older data than the reader, and is still listing its cluster");
            }
            // The missing watch event is often on its way already, so the first round requests no list.
            if requested_at.elapsed() >= CATCH_UP_INTERVAL {
                self.request_relist(requested_at);
            }
            // The versions can advance without a change of the copy, so the task that writes it must be asked to record them.
            self.copy.progress_requested.notify_one();
            sleep(CATCH_UP_INTERVAL).await;
        }
        self.copy.subscribe()
    }

    /// Asks the source to list the own cluster again, for a reader that has waited since `waiting_since`.
    ///
    /// Lists burden the API server. Therefore, nothing happens if any reader has caused one since that time, or within the
    /// last [`RELIST_INTERVAL`].
    fn request_relist(&self, waiting_since: Instant) {
        let mut state = self.lock();
        if state.last_relist.is_none_or(|last| last < waiting_since && last.elapsed() >= RELIST_INTERVAL) {
            state.last_relist = Some(Instant::now());
            self.copy.lists_requested.notify_one();
        }
    }

    /// Sends the blocks of `subscription` to `reader` through `body`, until the stream must end. Returns the reason: the
    /// reader is too slow, its key was removed, or this replica no longer serves the copy. Fails if the connection does.
    async fn send_stream(
        &self,
        reader: &PeerReader,
        mut subscription: Subscription,
        body: &mut SendStream<Bytes>,
    ) -> Result<EndedStream, h2::Error> {
        const TOO_SLOW: EndedStream = EndedStream { reason: PeerRefusal::SlowReader, cause: "it reads too slowly" };
        loop {
            let block = match subscription.next_block().await {
                Ok(block) => block,
                Err(StreamEnd::SlowReader) => return Ok(TOO_SLOW),
                Err(StreamEnd::Unavailable) => {
                    // Without an error, the copy was withdrawn only briefly, and is already served again.
                    let cause = self.copy.progress().err().unwrap_or("the cluster was listed again");
                    return Ok(EndedStream { reason: PeerRefusal::Unavailable, cause });
                }
            };
            // A reload may have removed the key since the handshake.
            if !self.is_still_configured(reader) {
                return Ok(EndedStream { reason: PeerRefusal::RemovedKey, cause: "its key was removed" });
            }
            let is_sent = send_block(body, block).await?;
            if !is_sent {
                return Ok(TOO_SLOW);
            }
        }
    }

    /// Reports whether the current configuration lists the key of `reader` for the same cluster as at its handshake.
    fn is_still_configured(&self, reader: &PeerReader) -> bool {
        let active = self.config.load();
        active.config.peering.as_ref().is_some_and(|peering| peering.readers.get(&reader.key) == Some(&reader.cluster))
    }

    /// Counts that the client at `address` got no stream or lost it, and logs the explanation `error`. Each reason is logged
    /// at most once per [`WARNING_INTERVAL`].
    fn record_refusal(&self, refusal: PeerRefusal, address: Option<SocketAddr>, error: &str) {
        let mut state = self.lock();
        let record = state.refusals.entry(refusal).or_default();
        record.count += 1;
        if record.last_logged.is_some_and(|time| time.elapsed() < WARNING_INTERVAL) {
            return;
        }
        record.last_logged = Some(Instant::now());

        let address = address.map(tracing::field::display);
        let reason = <&str>::from(refusal);
        match refusal {
            // Scanners and health checks of load balancers cause this all the time.
            PeerRefusal::Handshake => debug!(address, reason, error, "peer not served"),
            // This is normal while a replica starts.
            PeerRefusal::Unavailable => info!(address, reason, error, "peer not served"),
            _ => warn!(address, reason, error, "peer not served"),
        }
    }

    /// Locks the limits and counters that all connections share, even if a thread has panicked while it held the lock.
    fn lock(&self) -> MutexGuard<'_, PeerServerState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waits until the connection that holds the permit `pending` must close, to make room for a newer one.
async fn wait_until_displaced(pending: &mut ConnectionPermit) {
    let (displaced, _) = pending.signals();
    displaced.await;
}

/// Returns the reason and the log message for a TLS handshake that has failed with `error`. `key_verifier` remembers the
/// key that the client has presented in this handshake, and `identity` is that of this instance.
fn explain_failed_handshake(
    error: &io::Error,
    key_verifier: &PinnedKeys,
    identity: &PeerIdentity,
) -> (PeerRefusal, String) {
    if let Some(key) = key_verifier.rejected() {
        // A valid key has 60 characters, but the client can send a longer one.
        (PeerRefusal::UnknownKey, format!("no cluster has the key {key:.60} in `peer.keys`"))
    } else if is_own_key_rejected(error) {
        let PeerIdentity { cluster, key } = identity;
        let message = format!(
            "the reader rejects this instance's key {}; add it to `peer.keys` of {cluster} in the reader's configuration",
            key.public
        );
        (PeerRefusal::OwnKeyRejected, message)
    } else {
        (PeerRefusal::Handshake, error.to_string())
    }
}

/// Returns the parameters that a reader sends as JSON in a header of its request. Returns `None` if the request has another
/// path, or if the header is missing or invalid.
fn decode_request(request: &Request<RecvStream>) -> Option<StreamRequest> {
    if request.uri().path() != PATH {
        return None;
    }
    let header = request.headers().get(REQUEST_HEADER)?;
    serde_json::from_slice(header.as_bytes()).ok()
}

/// Sends `block` through `body`, in pieces as large as the reader's HTTP/2 flow control permits. Returns false if the reader
/// accepts no data for [`SEND_TIMEOUT`]. Fails if the reader has closed the stream.
async fn send_block(body: &mut SendStream<Bytes>, mut block: Bytes) -> Result<bool, h2::Error> {
    while !block.is_empty() {
        // h2 would buffer any amount of data, so only the capacity that the reader has granted is used.
        body.reserve_capacity(block.len());
        if body.capacity() > 0 {
            let piece = block.split_to(body.capacity().min(block.len()));
            body.send_data(piece, false)?;
            continue;
        }
        match timeout(SEND_TIMEOUT, poll_fn(|context| body.poll_capacity(context))).await {
            Ok(Some(Ok(_capacity))) => {}
            Ok(Some(Err(error))) => return Err(error),
            Ok(None) => return Err(h2::Reason::STREAM_CLOSED.into()),
            Err(_timeout) => return Ok(false),
        }
    }
    Ok(true)
}
