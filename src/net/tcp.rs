//! DNS over TCP (RFC 7766). Two octets with the length precede each message, and answers are sent in the
//! order of the queries.

mod connection;
mod responders;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use signpost_core::model::{ListenerPolicy, View, ViewRule};
use signpost_core::settings::{Limits, Protocol, TlsSettings};
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

pub(super) use self::connection::TcpConnection;
pub use self::responders::ResponderPool;
use crate::metrics::{CloseReason, Metrics};
use crate::net::connections::{ClientKey, ConnectionPermit, Connections};
use crate::net::encrypted::{Certificates, Identity};
use crate::net::proxy_protocol::Proxies;

/// Idle time after which a listener with an internal view closes a connection. It is longer than the default of
/// `limits.tcpIdle`, because the clients of such a listener are resolvers, which reuse connections.
const INTERNAL_IDLE: Duration = Duration::from_secs(30);

/// Time-outs for the connections of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamTiming {
    /// Maximum time from the opening of the connection to the end of its first message.
    pub first_message: Duration,
    /// Maximum time between the first and the last octet of a message. The first message of a connection has
    /// its own limit.
    pub message: Duration,
    /// Upper limit of `first_message` and `message` while the number of open connections is near its limit.
    pub message_crowded: Duration,
    /// Maximum idle time between two messages on a connection.
    pub idle: Duration,
    /// Maximum time between two messages while the number of open connections is near its limit.
    pub idle_crowded: Duration,
    /// Maximum time for sending all waiting answers: up to 64 KiB and one more answer.
    pub write: Duration,
    /// Maximum time for sending the remaining answers once the listener is told to stop. With socket activation, a
    /// connection first gets the same time to complete its query.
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
            idle: if view.is_internal() { INTERNAL_IDLE } else { limits.tcp_idle },
            idle_crowded: Duration::from_secs(1),
            write: Duration::from_secs(10),
            stop: Duration::from_secs(1),
        }
    }
}

/// Resources for the connections of one listener. QUIC uses them too.
pub struct TcpService {
    pub protocol: Protocol,
    /// Encryption; `None` for plain TCP.
    pub tls: Option<Arc<TlsSettings>>,
    pub certificates: Certificates,
    pub policy: ListenerPolicy,
    /// Proxies whose connections start with a PROXY header; `None`: none.
    pub proxies: Option<Proxies>,
    pub timing: StreamTiming,
    pub connections: Connections,
    pub metrics: Arc<Metrics>,
    pub responders: ResponderPool,
    /// True if the listening socket belongs to systemd. Open connections then finish their queries on stop.
    pub is_activated: bool,
}

impl TcpService {
    /// Returns the current certificates of an encrypted listener.
    pub(super) fn identity(&self) -> Option<Arc<Identity>> {
        self.certificates.identity(self.tls.as_ref()?)
    }

    pub(super) fn authenticates_clients(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.client_ca.is_some())
    }

    /// Admits a new connection, or counts it as refused. It is pending if a PROXY header or a certificate must first tell
    /// who the client is.
    pub(super) fn admit(&self, peer: IpAddr) -> Option<ConnectionPermit> {
        if self.authenticates_clients() || self.proxies.as_ref().is_some_and(|proxies| proxies.contains(peer)) {
            return Some(self.connections.admit_pending());
        }
        let permit = self.connections.admit(client_key(self, peer));
        if permit.is_none() {
            self.metrics.tcp().count_client_limit_close();
        }
        permit
    }

    /// Admits the pending connection of a proxy for the client that its header names, unless a certificate must follow.
    pub(super) fn admit_proxied(
        &self,
        permit: &ConnectionPermit,
        client: Option<SocketAddr>,
    ) -> Result<(), CloseReason> {
        if self.authenticates_clients() {
            return Ok(());
        }
        let key = client.map_or(ClientKey::Proxy, |client| client_key(self, client.ip()));
        if permit.set_client(key) { Ok(()) } else { Err(CloseReason::ClientLimit) }
    }
}

/// Pause after an error of accept(2), usually because of the limit of file descriptors. Connections that
/// close meanwhile free some.
const ACCEPT_ERROR_PAUSE: Duration = Duration::from_millis(100);
/// Maximum number of connections that are still accepted from the kernel's backlog when the listener stops.
const MAX_ACCEPTS_AT_STOP: usize = 128;
/// Maximum wait for a connection's last read when its listener stops. Queries may already be in the kernel's buffer, but
/// Tokio notices them only when it next polls the socket.
const FINAL_READ_TIMEOUT: Duration = Duration::from_millis(50);

/// Accepts connections until `stop`, and returns when all have ended.
pub async fn serve(listener: TcpListener, service: TcpService, stop: CancellationToken) {
    // Answers are written in batches, so waiting for more data (Nagle) would only delay them. Connections inherit this
    // option, and also work without it.
    let _ = SockRef::from(&listener).set_tcp_nodelay(true);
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
                        service.connections.evict_one();
                        tokio::select! {
                            () = sleep(ACCEPT_ERROR_PAUSE) => {}
                            () = stop.cancelled() => {}
                        }
                    }
                }
            },
        }
    }

    // Wakes the connections that wait for a query. They do not watch `stop`, which would take several locks per query.
    service.connections.recheck_deadlines();
    let deadline = Instant::now() + FINAL_READ_TIMEOUT;
    // The next process accepts the connections that wait in systemd's socket.
    let max_accepts = if service.is_activated { 0 } else { MAX_ACCEPTS_AT_STOP };
    for _ in 0..max_accepts {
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
pub(super) fn report_panic(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended {
        tracing::error!(error = error.to_string(), "connection task panicked, please report this");
    }
}

/// Returns the identity under which this client's connections count towards the per-client limit.
fn client_key(service: &TcpService, client: IpAddr) -> ClientKey {
    let rule = service.policy.view;
    let view = service.responders.with_responder(|pooled| pooled.reader.with(|table| table.view(rule, &client, false)));
    match view {
        View::Internal(_) => ClientKey::Address(client),
        View::External => ClientKey::Network(super::network_of(client)),
    }
}

fn open_connection(
    tasks: &mut JoinSet<()>,
    service: &Arc<TcpService>,
    stream: TcpStream,
    peer: SocketAddr,
    stop: &CancellationToken,
) {
    let Some(permit) = service.admit(peer.ip()) else { return };
    let counter = CloseCounter::open(service);
    let service = Arc::clone(service);
    let stop = stop.clone();
    // The tasks are separate, because a task has the size of its largest state, and TLS needs much more memory.
    if service.tls.is_none() {
        tasks.spawn(async move {
            let reason = TcpConnection::new(stream, peer, permit, service, stop).run().await;
            counter.close(reason);
        });
    } else {
        tasks.spawn(async move {
            let (Ok(reason) | Err(reason)) =
                TcpConnection::new(stream, peer, permit, service, stop).run_encrypted().await;
            counter.close(reason);
        });
    }
}

/// Guard that counts the end of a connection, even if its task panics or is aborted.
pub(super) struct CloseCounter {
    service: Arc<TcpService>,
    closing: CloseReason,
}

impl CloseCounter {
    pub fn open(service: &Arc<TcpService>) -> CloseCounter {
        service.metrics.tcp().connection_opened();
        CloseCounter { service: Arc::clone(service), closing: CloseReason::ConnectionLost }
    }

    pub fn close(mut self, reason: CloseReason) {
        self.closing = reason;
    }
}

impl Drop for CloseCounter {
    fn drop(&mut self) {
        self.service.metrics.tcp().connection_closed(self.closing);
    }
}
