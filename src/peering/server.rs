//! Listener for peers. Each connection has one request.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::{Request, Response, StatusCode};
use signpost_core::metrics::Scrape;
use signpost_core::model::Label;
use strum::{IntoStaticStr, VariantArray};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use super::{ClusterCopy, StreamEnd, Subscription};
use crate::config::SharedConfig;
use crate::net::connections::Connections;
use crate::source::peer::format::{KindVersions, MAX_CATCH_UP, MAX_HEADER_SIZE, PATH, REQUEST_HEADER, StreamRequest};
use crate::source::peer::tls::{PinnedKeys, is_own_key_rejected};

/// Maximum number of connections that have no stream yet. A further one displaces the oldest.
const MAX_HANDSHAKES: u32 = 256;
/// Maximum number of streams to the instances of one cluster.
const MAX_STREAMS: usize = 32;
/// Time for the handshakes and the request.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which a stream ends if its reader takes no data, or acknowledges none.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// Time in which the last message can reach a reader. Closing a socket with unread data would reset the connection.
const CLOSE_TIME: Duration = Duration::from_secs(1);
/// Minimum time between two lists that readers cause.
const RELIST_INTERVAL: Duration = Duration::from_secs(5);
/// Pause after a failed `accept`, and between two checks whether this replica has caught up.
const PAUSE: Duration = Duration::from_millis(100);
/// Minimum time between two warnings with the same [`PeerRefusal`]. Anybody can connect, and must not flood the log.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Server that streams the own cluster to the peers in the current configuration.
pub struct PeerServer {
    config: SharedConfig,
    copy: Arc<ClusterCopy>,
    handshakes: Connections,
    state: Mutex<PeerServerState>,
}

#[derive(Default)]
struct PeerServerState {
    /// Permits for the streams to each cluster.
    streams: BTreeMap<Label, Arc<Semaphore>>,
    /// Number of refusals, and the time of the last warning.
    refusals: BTreeMap<PeerRefusal, (u64, Option<Instant>)>,
    last_relist: Option<Instant>,
}

/// Reason why a connection gets no stream, or loses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
enum PeerRefusal {
    /// The client is no peer, but a scanner or the health check of a load balancer.
    Handshake,
    UnknownKey,
    RemovedKey,
    OwnKeyRejected,
    /// The request is invalid, or its names contradict the keys.
    Request,
    Limit,
    Unavailable,
    SlowReader,
}

/// Instance that has proved its key.
struct PeerReader {
    address: SocketAddr,
    key: String,
    cluster: Label,
}

impl PeerServer {
    pub fn new(config: SharedConfig, copy: Arc<ClusterCopy>) -> Arc<PeerServer> {
        Arc::new(PeerServer {
            config,
            copy,
            handshakes: Connections::new(MAX_HANDSHAKES, None),
            state: Mutex::default(),
        })
    }

    /// Serves connections until `stop`, and then ends their streams.
    pub async fn run(self: Arc<Self>, listener: TcpListener, stop: CancellationToken) {
        let mut tasks = JoinSet::new();
        loop {
            tokio::select! {
                () = stop.cancelled() => break,
                Some(ended) = tasks.join_next() => {
                    ended.err().iter().for_each(|panic| error!(error = %panic, "the connection of a peer has failed"));
                }
                accepted = listener.accept() => match accepted {
                    Ok((socket, address)) => _ = tasks.spawn(self.clone().serve(socket, address, stop.clone())),
                    Err(error) => {
                        self.refuse(PeerRefusal::Limit, None, &format!("cannot accept a connection: {error}"));
                        sleep(PAUSE).await;
                    }
                },
            }
        }
        drop(listener);
        let _ = timeout(PAUSE, async { while tasks.join_next().await.is_some() {} }).await;
    }

    pub fn write_metrics(&self, scrape: &mut Scrape) {
        if self.config.load().config.peering.is_none() {
            return;
        }
        let state = self.lock();
        for (cluster, permits) in &state.streams {
            let help = "Streams to the instances of a peer.";
            let open = MAX_STREAMS - permits.available_permits();
            scrape.gauge("signpost_peer_streams", help, &[("cluster", cluster.as_str())], open);
        }
        for reason in PeerRefusal::VARIANTS {
            let help = "Connections to the port for peers that got no stream or lost it, by reason.";
            let count = state.refusals.get(reason).map_or(0, |(count, _)| *count);
            scrape.counter("signpost_peer_refusals_total", help, &[("reason", reason.into())], count);
        }
    }

    async fn serve(self: Arc<Self>, socket: TcpStream, address: SocketAddr, stop: CancellationToken) -> Option<()> {
        let mut pending = self.handshakes.admit_pending();
        let open = async {
            let (socket, reader) = self.authenticate(socket, address).await?;
            let mut builder = h2::server::Builder::new();
            builder.max_concurrent_streams(1).max_header_list_size(MAX_HEADER_SIZE);
            let mut connection = builder.handshake::<_, Bytes>(socket).await.ok()?;
            Some((connection.accept().await?.ok()?, connection, reader))
        };
        let ((request, response), mut connection, reader) = tokio::select! {
            opened = timeout(HANDSHAKE_TIMEOUT, open) => opened.ok()??,
            () = pending.signals().0 => return None,
        };
        drop(pending);
        tokio::select! {
            _ = self.respond(&reader, request, response, stop) => {}
            _ = connection.accept() => return None,
        }
        // A reader that stays counts like a stranger.
        let mut pending = self.handshakes.admit_pending();
        tokio::select! {
            _ = timeout(CLOSE_TIME, connection.accept()) => Some(()),
            () = pending.signals().0 => None,
        }
    }

    async fn authenticate(&self, socket: TcpStream, address: SocketAddr) -> Option<(TlsStream<TcpStream>, PeerReader)> {
        socket.set_nodelay(true).ok()?;
        crate::system::set_acknowledgement_timeout((&socket).into(), 2 * SEND_TIMEOUT).ok()?;
        let config = self.config.load().config.clone();
        let peering = config.peering.as_ref()?;
        let keys = PinnedKeys::new(peering.readers.keys().cloned().collect());
        let own = &peering.identity;
        let (error, socket) = match keys.acceptor(&own.key).accept(socket).into_fallible().await {
            Ok(socket) => {
                let (key, cluster) = peering.readers.get_key_value(keys.presented()?)?;
                return Some((socket, PeerReader { address, key: key.clone(), cluster: cluster.clone() }));
            }
            Err(failed) => failed,
        };
        let (reason, text) = match keys.rejected() {
            Some(key) => (PeerRefusal::UnknownKey, format!("no cluster has the key {key:.60} in `peer.keys`")),
            None if is_own_key_rejected(&error) => (
                PeerRefusal::OwnKeyRejected,
                format!(
                    "it rejects this instance's key {}; add that to `peer.keys` of {} there",
                    own.key.public, own.cluster
                ),
            ),
            None => (PeerRefusal::Handshake, error.to_string()),
        };
        self.refuse(reason, Some(address), &text);
        let _ = timeout(CLOSE_TIME, socket.take(MAX_HEADER_SIZE.into()).read_to_end(&mut Vec::new())).await;
        None
    }

    async fn respond(
        &self,
        reader: &PeerReader,
        request: Request<RecvStream>,
        mut response: SendResponse<Bytes>,
        stop: CancellationToken,
    ) -> Result<(), h2::Error> {
        let PeerReader { address, cluster, .. } = reader;
        let permits =
            self.lock().streams.entry(cluster.clone()).or_insert_with(|| Semaphore::new(MAX_STREAMS).into()).clone();
        let admit = async {
            let versions = self
                .check_request(reader, &request)
                .map_err(|text| (PeerRefusal::Request, StatusCode::FORBIDDEN, text))?;
            let permit = permits.try_acquire().map_err(|_| {
                (
                    PeerRefusal::Limit,
                    StatusCode::TOO_MANY_REQUESTS,
                    format!("{cluster} already has {MAX_STREAMS} streams"),
                )
            })?;
            let unavailable = |text: &str| (PeerRefusal::Unavailable, StatusCode::SERVICE_UNAVAILABLE, text.to_owned());
            self.subscribe(&versions).await.map(|subscription| (subscription, permit)).map_err(unavailable)
        };
        let mut head = Response::new(());
        let (subscription, _permit) = match admit.await {
            Ok(admitted) => admitted,
            Err((reason, status, text)) => {
                self.refuse(reason, Some(*address), &text);
                *head.status_mut() = status;
                return response.send_response(head, false)?.send_data(text.into(), true);
            }
        };
        info!(%cluster, %address, "serving a peer");
        let mut body = response.send_response(head, false)?;
        if let Some((reason, text)) =
            stop.run_until_cancelled(self.stream(reader, subscription, &mut body)).await.transpose()?
        {
            self.refuse(reason, Some(*address), &format!("the stream to {cluster} ends, because {text}"));
        }
        body.send_data(Bytes::new(), true)
    }

    /// Checks that both sides agree on the names of their keys. Returns the versions that the reader has.
    fn check_request(&self, reader: &PeerReader, request: &Request<RecvStream>) -> Result<KindVersions, String> {
        let header = request.headers().get(REQUEST_HEADER).filter(|_| request.uri().path() == PATH);
        let parameters: StreamRequest =
            header.and_then(|value| serde_json::from_slice(value.as_bytes()).ok()).ok_or_else(|| {
                format!("{} has sent an unknown request; compare the versions of Signpost", reader.cluster)
            })?;
        let active = self.config.load();
        let own = &active.config.peering.as_ref().ok_or("peering was switched off")?.identity.cluster;
        if parameters.reader != reader.cluster {
            Err(format!(
                "the reader calls itself {}, but {own} lists its key for {}",
                parameters.reader, reader.cluster
            ))
        } else if parameters.cluster != *own {
            Err(format!(
                "{} asks for the cluster {}, but this address and key belong to {own}",
                reader.cluster, parameters.cluster
            ))
        } else {
            Ok(parameters.versions)
        }
    }

    /// Starts a stream as soon as the copy is at least as new as `versions`.
    async fn subscribe(&self, versions: &KindVersions) -> Result<Subscription, &'static str> {
        let at_request = self.copy.progress()?;
        let start = Instant::now();
        while self.copy.progress()?.is_behind(versions, &at_request) {
            if start.elapsed() > MAX_CATCH_UP {
                return Err("this replica has older data than the reader, and is still listing its cluster");
            }
            // The missing event is often on its way already.
            if start.elapsed() >= PAUSE {
                let last = &mut self.lock().last_relist;
                if last.is_none_or(|last| last < start && last.elapsed() >= RELIST_INTERVAL) {
                    *last = Some(Instant::now());
                    self.copy.lists_requested.notify_one();
                }
            }
            self.copy.progress_requested.notify_one();
            sleep(PAUSE).await;
        }
        self.copy.subscribe()
    }

    /// Sends blocks until the stream must end, and returns the reason.
    async fn stream(
        &self,
        reader: &PeerReader,
        mut subscription: Subscription,
        body: &mut SendStream<Bytes>,
    ) -> Result<(PeerRefusal, &'static str), h2::Error> {
        const SLOW: (PeerRefusal, &str) = (PeerRefusal::SlowReader, "it reads too slowly");
        loop {
            let mut block = match subscription.next_block().await {
                Ok(block) => block,
                Err(StreamEnd::SlowReader) => return Ok(SLOW),
                Err(StreamEnd::Unavailable) => {
                    return Ok((
                        PeerRefusal::Unavailable,
                        self.copy.progress().err().unwrap_or("the cluster was listed again"),
                    ));
                }
            };
            if self.config.load().config.peering.as_ref().and_then(|own| own.readers.get(&reader.key))
                != Some(&reader.cluster)
            {
                return Ok((PeerRefusal::RemovedKey, "its key was removed"));
            }
            while !block.is_empty() {
                body.reserve_capacity(block.len());
                if body.capacity() == 0 {
                    let Ok(granted) = timeout(SEND_TIMEOUT, poll_fn(|context| body.poll_capacity(context))).await
                    else {
                        return Ok(SLOW);
                    };
                    granted.ok_or(h2::Reason::STREAM_CLOSED)??;
                } else {
                    body.send_data(block.split_to(body.capacity().min(block.len())), false)?;
                }
            }
        }
    }

    /// Counts and logs a refusal.
    fn refuse(&self, refusal: PeerRefusal, address: Option<SocketAddr>, error: &str) {
        let mut state = self.lock();
        let (count, logged_at) = state.refusals.entry(refusal).or_default();
        *count += 1;
        if logged_at.is_some_and(|at| at.elapsed() < WARNING_INTERVAL) {
            return;
        }
        *logged_at = Some(Instant::now());
        let address = address.map(tracing::field::display);
        let reason = <&str>::from(refusal);
        match refusal {
            PeerRefusal::Handshake => debug!(address, reason, error, "peer not served"),
            PeerRefusal::Unavailable => info!(address, reason, error, "peer not served"),
            _ => warn!(address, reason, error, "peer not served"),
        }
    }

    fn lock(&self) -> MutexGuard<'_, PeerServerState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
