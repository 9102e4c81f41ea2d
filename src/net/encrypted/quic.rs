//! DNS over QUIC (RFC 9250). Each query has its own stream, with two octets for its length as over TCP.

use std::io;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use quinn::crypto::rustls::QuicServerConfig;
use quinn::{
    AsyncTimer, AsyncUdpSocket, Connection, ConnectionError, Endpoint, EndpointConfig, Incoming, ReadToEndError,
    RecvStream, Runtime, SendStream, ServerConfig, TokioRuntime, TransportConfig, VarInt,
};
use signpost_core::dns::wire::option;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{Identity, MAX_QUERY, MAX_STREAMS, Session, records};
use crate::metrics::CloseReason;
use crate::net::connections::ConnectionPermit;
use crate::net::tcp::{CloseCounter, TcpService, report_panic};

/// Error codes of RFC 9250 section 4.3.
const NO_ERROR: VarInt = VarInt::from_u32(0);
const INTERNAL_ERROR: VarInt = VarInt::from_u32(1);
const PROTOCOL_ERROR: VarInt = VarInt::from_u32(2);
/// Maximum size in octets of a connection's unread queries, and of its unacknowledged answers.
const WINDOW: u32 = 128 * 1024;
/// Maximum number of connection attempts that wait to be accepted, like the backlog of a TCP socket.
const MAX_INCOMING: usize = 1024;
/// Time for sending CONNECTION_CLOSE when the listener stops. It is short, because it delays a restart.
const CLOSE_TIME: Duration = Duration::from_millis(50);

/// Accepts connections until `stop`. When this function returns, the socket is closed.
pub async fn serve(socket: UdpSocket, service: TcpService, stop: CancellationToken) -> io::Result<()> {
    let service = Arc::new(service);
    let runtime = Arc::new(StoppableRuntime::default());
    let _stop_tasks = runtime.stop.clone().drop_guard();
    let identity = service.identity().ok_or_else(|| io::Error::other("the certificate is not loaded"))?;
    let config = Some(server_config(&service, &identity));
    let endpoint = Endpoint::new(EndpointConfig::default(), config, socket, runtime.clone())?;
    let mut tasks = JoinSet::new();
    loop {
        let incoming = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            Some(ended) = tasks.join_next() => {
                report_panic(ended);
                continue;
            }
            incoming = endpoint.accept() => incoming.ok_or_else(|| io::Error::other("the socket has failed"))?,
        };
        if !incoming.remote_address_validated() {
            // Limits, view and location depend on the address, so the client must prove it first (RFC 9000 section 8.1.2).
            let _ = incoming.retry();
        } else if let Some(permit) = service.admit(incoming.remote_address().ip()) {
            let session = Session::new(service.clone(), incoming.remote_address(), stop.clone(), Instant::now());
            let counter = CloseCounter::open(&service);
            tasks.spawn(async move {
                let (Ok(reason) | Err(reason)) = run(session, incoming, permit).await;
                counter.close(reason);
            });
        } else {
            incoming.refuse();
        }
    }

    endpoint.close(NO_ERROR, b"");
    let _ = timeout(CLOSE_TIME, endpoint.wait_idle()).await;
    tasks.shutdown().await;
    runtime.stop.cancel();
    runtime.tasks.close();
    runtime.tasks.wait().await;
    Ok(())
}

fn server_config(service: &TcpService, identity: &Identity) -> ServerConfig {
    let mut transport = TransportConfig::default();
    transport
        .max_concurrent_bidi_streams(MAX_STREAMS.into())
        .max_concurrent_uni_streams(0_u32.into())
        .datagram_receive_buffer_size(None)
        .receive_window(WINDOW.into())
        .send_window(WINDOW.into())
        // This only informs the client. Any packet restarts this timer, so `Session::expiry` enforces the limit.
        .max_idle_timeout((service.timing.idle + service.timing.first_message).try_into().ok());
    let tls = QuicServerConfig::try_from(identity.server.clone()).expect("ring has the cipher suite that QUIC needs");
    let mut config = ServerConfig::with_crypto(Arc::new(tls));
    // After a migration, the client would keep the view and the limits of its first address.
    config.transport_config(Arc::new(transport)).migration(false);
    config.max_incoming(MAX_INCOMING).incoming_buffer_size(WINDOW.into());
    config
}

/// Performs the handshake, and answers queries until the connection ends.
async fn run(
    mut session: Session,
    incoming: Incoming,
    mut permit: ConnectionPermit,
) -> Result<CloseReason, CloseReason> {
    let identity = session.service.identity().ok_or(CloseReason::Shutdown)?;
    let config = Arc::new(server_config(&session.service, &identity));
    let connection = session.handshake(&mut permit, async { incoming.accept_with(config)?.await }).await?;
    let chain = connection.peer_identity().and_then(|chain| chain.downcast::<Vec<CertificateDer>>().ok());
    session.authenticate(&identity, &chain.unwrap_or_default(), &permit)?;
    let reason = answer_streams(&session, &connection, permit).await;
    connection.close(if reason == CloseReason::NotAQuery { PROTOCOL_ERROR } else { NO_ERROR }, b"");
    Ok(reason)
}

async fn answer_streams(session: &Session, connection: &Connection, mut permit: ConnectionPermit) -> CloseReason {
    let mut streams = FuturesUnordered::new();
    let mut last_answer = None;
    loop {
        tokio::select! {
            biased;
            reason = session.expiry(&mut permit, last_answer) => return reason,
            Some(result) = streams.next() => match result {
                Ok(true) => {
                    permit.mark_active();
                    last_answer = Some(Instant::now());
                }
                Ok(false) => {}
                Err(reason) => return reason,
            },
            accepted = connection.accept_bi() => match accepted {
                Ok((reply, request)) => streams.push(respond(session, request, Reply(Some(reply)))),
                Err(ConnectionError::ApplicationClosed(_) | ConnectionError::ConnectionClosed(_)) => {
                    return CloseReason::PeerClosed;
                }
                Err(ConnectionError::LocallyClosed) => return CloseReason::Shutdown,
                Err(_) => return CloseReason::ConnectionLost,
            },
        }
    }
}

/// Answers the query of one stream. Returns false if the client has cancelled it.
async fn respond(session: &Session, mut request: RecvStream, reply: Reply) -> Result<bool, CloseReason> {
    let received = match request.read_to_end(2 + MAX_QUERY).await {
        Ok(received) => received,
        Err(ReadToEndError::TooLong) => return Err(CloseReason::NotAQuery),
        Err(ReadToEndError::Read(_)) => return Ok(false),
    };
    let (length, query) = received.split_first_chunk().ok_or(CloseReason::NotAQuery)?;
    // RFC 9250 section 4.3.3 lists these protocol errors.
    let is_whole = usize::from(u16::from_be_bytes(*length)) == query.len();
    let has_id_zero = query.starts_with(&[0, 0]);
    if !is_whole || !has_id_zero || records::has_option(query, option::TCP_KEEPALIVE) {
        return Err(CloseReason::NotAQuery);
    }
    let answer = session.answer(query)?;
    Ok(reply.send(&answer).await)
}

/// Stream for one answer. It is reset unless the whole answer is written (RFC 9250 section 4.3.2). quinn would end a dropped
/// stream normally, and the client would receive an empty answer instead of an error.
struct Reply(Option<SendStream>);

impl Reply {
    /// Writes `answer` and ends the stream. Returns false if the client has cancelled the query.
    async fn send(mut self, answer: &[u8]) -> bool {
        let stream = self.0.as_mut().expect("only this function removes the stream");
        let message = [&(answer.len() as u16).to_be_bytes(), answer].concat();
        if stream.write_all(&message).await.is_err() {
            return false;
        }
        // Dropping the stream here ends it normally, and leaves nothing to reset.
        self.0 = None;
        true
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        if let Some(stream) = &mut self.0 {
            let _ = stream.reset(INTERNAL_ERROR);
        }
    }
}

/// Runtime that can end the tasks of quinn. They would otherwise keep the socket open until all connections have drained,
/// and a reload could not bind its address again.
#[derive(Debug, Default)]
struct StoppableRuntime {
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Runtime for StoppableRuntime {
    fn new_timer(&self, at: std::time::Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn spawn(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(task).map(drop));
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }
}
