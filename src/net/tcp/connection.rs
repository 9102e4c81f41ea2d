//! Task of one TCP connection, with or without TLS.
//!
//! The task reads, answers all complete messages, writes, and reads again. It does not read while answers are unsent,
//! so a peer that does not read its answers blocks only itself.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use signpost_core::answer::{DropReason, ResponseAction};
use signpost_core::dns::wire::MAX_TCP_MESSAGE;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{FINAL_READ_TIMEOUT, TcpService};
use crate::metrics::CloseReason;
use crate::net::connections::ConnectionPermit;
use crate::net::encrypted::Session;
use crate::net::proxy_protocol::Proxies;
use crate::net::unix_time;

/// Length of the field before each message that contains the message's length, in octets.
const LENGTH_PREFIX: usize = 2;
/// Maximum size of unsent answers in octets before a connection stops answering further messages. The last
/// answer may exceed it.
const MAX_UNSENT: usize = 64 * 1024;
/// Size of the first read, which holds any ordinary query. Buffers of waiting connections shrink to this size.
const SMALL_BUFFER: usize = 512;
/// Maximum time for the peer to close the connection after this server's FIN: the longest usual round trip.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(250);
/// First octet of a TLS connection (RFC 8446 section 5.1). A PROXY header starts with another one.
const TLS_HANDSHAKE: u8 = 22;

pub(in crate::net) struct TcpConnection<S> {
    stream: S,
    permit: ConnectionPermit,
    /// Result of the TLS handshake; `None` without encryption.
    session: Option<Box<Session>>,
    service: Arc<TcpService>,
    stop: CancellationToken,
    /// Received octets, starting with a message's length. The buffer grows with the received data and not to
    /// the announced length.
    input: Vec<u8>,
    output: Vec<u8>,
    /// Address of the client, which may be from a PROXY header.
    peer: SocketAddr,
    /// Number of answers in `output`.
    answered: u64,
    /// Time at which work on the first answer in `output` began.
    answering_since: Instant,
    /// End of the wait for a query during shutdown, see [`query_deadline`]; `None` until the shutdown is noticed.
    stop_deadline: Option<Instant>,
    /// Timer of all reads. It may expire before the current deadline, so that it need not be moved for each query.
    timer: Pin<Box<Sleep>>,
}

/// Data that a connection waits for, which determines the time-out.
#[derive(Clone, Copy)]
enum ReadPhase {
    /// Waits until the first message is complete, at most for the time-out `StreamTiming::first_message`.
    FirstMessage { opened: Instant },
    /// Waits for the first octet of the next message, at most for the time-out `StreamTiming::idle`.
    Idle,
    /// Waits for the rest of the second or a later message, at most for the time-out `StreamTiming::message`.
    Message { started: Instant },
}

/// Reason why a wait for data ended while the connection is still open.
#[derive(PartialEq)]
enum WaitResult {
    Read,
    Stop,
}

impl TcpConnection<TcpStream> {
    /// Reads a PROXY header that precedes the handshake, and then serves TLS or HTTPS until the connection ends.
    pub async fn run_encrypted(mut self) -> Result<CloseReason, CloseReason> {
        let opened = Instant::now();
        let mut header_from = None;
        if let Some(proxies) = self.service.proxies.clone() {
            let phase = ReadPhase::FirstMessage { opened };
            self.receive(phase).await?;
            if proxies.contains(self.peer.ip()) && self.input.first() == Some(&TLS_HANDSHAKE) {
                header_from = Some(proxies);
            } else {
                self.read_proxy_header(&proxies, phase).await?;
            }
        }
        let session = Session::new(self.service, self.peer, self.stop, opened);
        session.serve_tcp(self.stream, self.input, self.permit, header_from).await
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> TcpConnection<S> {
    pub fn new(
        stream: S,
        peer: SocketAddr,
        permit: ConnectionPermit,
        service: Arc<TcpService>,
        stop: CancellationToken,
    ) -> TcpConnection<S> {
        TcpConnection {
            stream,
            permit,
            session: None,
            timer: Box::pin(sleep(service.timing.first_message)),
            service,
            stop,
            input: Vec::new(),
            output: Vec::new(),
            peer,
            answered: 0,
            answering_since: Instant::now(),
            stop_deadline: None,
        }
    }

    pub fn with_session(self, session: Session) -> TcpConnection<S> {
        TcpConnection { session: Some(Box::new(session)), ..self }
    }

    /// Answers queries until the connection ends.
    pub async fn run(mut self) -> CloseReason {
        match self.exchange().await {
            // The box keeps the task small. Most connections are closed by their clients and do not need it.
            Ok(reason) => Box::pin(self.finish(reason)).await,
            Err(reason) => reason,
        }
    }

    /// Reads queries and writes their answers. Returns `Ok` if the remaining answers must still be sent before an
    /// orderly close, and `Err` if the connection is to be dropped.
    async fn exchange(&mut self) -> Result<CloseReason, CloseReason> {
        let opened = self.session.as_ref().map_or_else(Instant::now, |session| session.opened);
        let mut phase = ReadPhase::FirstMessage { opened };
        // With TLS, `run_encrypted` has already read the header.
        if self.session.is_none()
            && let Some(proxies) = self.service.proxies.clone()
        {
            self.read_proxy_header(&proxies, phase).await?;
        }

        let mut stopping = false;
        loop {
            let answered = self.has_complete_message();
            if answered {
                if self.answer_complete_messages().is_err() {
                    return Ok(CloseReason::NotAQuery);
                }
                self.write().await?;
                self.permit.mark_active();
                if self.has_complete_message() {
                    continue;
                }
            }

            if stopping
                && (self.input.is_empty() || query_deadline(&mut self.stop_deadline, &self.service) <= Instant::now())
            {
                return Ok(CloseReason::Shutdown);
            }

            phase = match phase {
                // The time-out of an incomplete message keeps running.
                ReadPhase::FirstMessage { .. } | ReadPhase::Message { .. } if !answered => phase,
                _ if self.input.is_empty() => ReadPhase::Idle,
                _ => ReadPhase::Message { started: Instant::now() },
            };
            stopping |= self.receive(phase).await? == WaitResult::Stop;
        }
    }

    /// Reads the PROXY header if the peer is a proxy. Per-client connection limits then apply to the client that it names.
    async fn read_proxy_header(&mut self, proxies: &Proxies, phase: ReadPhase) -> Result<(), CloseReason> {
        let mut stopping = false;
        let header = loop {
            match proxies.read_first_octets(self.peer.ip(), &self.input)? {
                Some(header) => break header,
                None if stopping => return Err(CloseReason::Shutdown),
                None => {}
            }
            stopping |= self.receive(phase).await? == WaitResult::Stop;
        };
        self.input.drain(..header.length);
        if proxies.contains(self.peer.ip()) {
            self.service.admit_proxied(&self.permit, header.client)?;
        }
        if let Some(client) = header.client {
            self.peer = client;
        }
        Ok(())
    }

    fn has_complete_message(&self) -> bool {
        first_message(&self.input).is_some()
    }

    /// Answers all complete messages of `input` into `output`, up to [`MAX_UNSENT`] octets. The function is
    /// not async, because the table's snapshot must not be held across an await.
    ///
    /// Returns an error at a message that is not a query, because its sender does not speak DNS.
    fn answer_complete_messages(&mut self) -> Result<(), DropReason> {
        let input = &self.input;
        let output = &mut self.output;
        let cluster = self.session.as_ref().and_then(|session| session.cluster.as_ref());
        let mut read = 0;
        let mut answered = 0;
        self.answering_since = Instant::now();
        let result = self.service.responders.with_responder(|pooled| {
            pooled.responder.set_time(unix_time());
            while let Some(message) = first_message(&input[read..]) {
                read += LENGTH_PREFIX + message.len();
                match pooled.answer(&self.service, self.peer, cluster, message) {
                    ResponseAction::Send { length, .. } => {
                        answered += 1;
                        output.extend_from_slice(&length.to_be_bytes());
                        output.extend_from_slice(&pooled.buffer[..usize::from(length)]);
                    }
                    ResponseAction::Drop(cause) => return Err(cause),
                }
                if output.len() >= MAX_UNSENT {
                    break;
                }
            }
            Ok(())
        });
        self.input.drain(..read);
        self.answered = answered;
        result
    }

    /// Writes all of `output`, within the time-out.
    async fn write(&mut self) -> Result<(), CloseReason> {
        let timing = self.service.timing;
        // The timer is only created if the write must wait.
        let deadline = async { sleep(timing.write).await };
        let (evicted, _) = self.permit.signals();
        let stopped = async {
            self.stop.cancelled().await;
            sleep(timing.stop).await;
        };
        // TLS keeps data in its own buffer until the flush.
        let write = async {
            self.stream.write_all(&self.output).await?;
            self.stream.flush().await
        };
        tokio::select! {
            biased;
            () = evicted => return Err(CloseReason::Evicted),
            written = write => written.map_err(|_| CloseReason::ConnectionLost)?,
            () = deadline => return Err(CloseReason::AnswersUnread),
            () = stopped => return Err(CloseReason::Shutdown),
        }
        let answered = std::mem::take(&mut self.answered);
        if answered > 0 {
            self.service.metrics.tcp().record_duration(self.service.protocol, answered, self.answering_since.elapsed());
        }
        self.output.clear();
        self.output.shrink_to(SMALL_BUFFER);
        Ok(())
    }

    /// Reads more data into `input`. If the listener is stopping, reads the data that has arrived so far.
    async fn receive(&mut self, phase: ReadPhase) -> Result<WaitResult, CloseReason> {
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
            let (deadline, timeout_reason) = match phase {
                ReadPhase::FirstMessage { opened } => {
                    let limit = self.permit.timeout(timing.first_message, timing.message_crowded);
                    (opened + limit, CloseReason::FirstMessageTimeout)
                }
                ReadPhase::Idle => {
                    let limit = self.permit.timeout(timing.idle, timing.idle_crowded);
                    (since + limit, CloseReason::IdleTimeout)
                }
                ReadPhase::Message { started } => {
                    let limit = self.permit.timeout(timing.message, timing.message_crowded);
                    (started + limit, CloseReason::MessageTimeout)
                }
            };

            let mut wake_at = deadline;
            // Precedes the read, so that a peer that sends without pause cannot delay the stop.
            if self.stop.is_cancelled() {
                let query_deadline = query_deadline(&mut self.stop_deadline, &self.service);
                if matches!(phase, ReadPhase::Idle) || query_deadline <= Instant::now() {
                    break;
                }
                wake_at = deadline.min(query_deadline);
            }
            if wake_at < self.timer.deadline() || self.timer.is_elapsed() {
                self.timer.as_mut().reset(wake_at);
            }

            let (evicted, deadline_changed) = self.permit.signals();
            tokio::select! {
                biased;
                () = evicted => return Err(CloseReason::Evicted),
                read = self.stream.read_buf(&mut self.input) => return match read {
                    Ok(0) if self.input.is_empty() => Err(CloseReason::PeerClosed),
                    // Many clients close the socket without ending the TLS session.
                    Err(error) if self.input.is_empty() && error.kind() == ErrorKind::UnexpectedEof => {
                        Err(CloseReason::PeerClosed)
                    }
                    Ok(0) | Err(_) => Err(CloseReason::ConnectionLost),
                    Ok(_) => Ok(WaitResult::Read),
                },
                () = deadline_changed => {}
                // The timer may still have the earlier deadline of a previous read.
                () = &mut self.timer => if deadline <= self.timer.deadline() {
                    return Err(timeout_reason);
                },
            }
        }
        self.read_available().await;
        Ok(WaitResult::Stop)
    }

    /// Reads queries that arrived before the stop, up to one message of maximum length.
    async fn read_available(&mut self) {
        self.input.reserve(SMALL_BUFFER);
        let mut read = timeout(FINAL_READ_TIMEOUT, self.stream.read_buf(&mut self.input)).await.ok();
        while matches!(read, Some(Ok(1..))) && self.input.len() < LENGTH_PREFIX + MAX_TCP_MESSAGE {
            self.input.reserve(SMALL_BUFFER);
            read = self.stream.read_buf(&mut self.input).now_or_never();
        }
    }

    /// Sends the remaining answers and closes the connection.
    async fn finish(mut self, closing: CloseReason) -> CloseReason {
        if !self.output.is_empty()
            && let Err(reason) = self.write().await
        {
            return reason;
        }
        // Closing a connection with unread data resets it, which can destroy answers in transit. After a
        // FIN, the peer normally closes first.
        let close = async {
            if self.stream.shutdown().await.is_ok() {
                let mut rest = [0; SMALL_BUFFER];
                while matches!(self.stream.read(&mut rest).await, Ok(1..)) {}
            }
        };
        let (evicted, _) = self.permit.signals();
        tokio::select! {
            biased;
            _ = timeout(CLOSE_TIMEOUT, close) => {}
            () = evicted => {}
        }
        closing
    }
}

/// Returns until when a connection may still wait for its first or a partly received query after its listener stops. The
/// first call stores the result in `deadline`.
///
/// Normally there is no wait. With socket activation there is one, because clients do not repeat such queries.
fn query_deadline(deadline: &mut Option<Instant>, service: &TcpService) -> Instant {
    let wait = if service.is_activated { service.timing.stop } else { Duration::ZERO };
    *deadline.get_or_insert_with(|| Instant::now() + wait)
}

/// Returns the first message if it is complete.
fn first_message(input: &[u8]) -> Option<&[u8]> {
    let (prefix, rest) = input.split_first_chunk::<LENGTH_PREFIX>()?;
    rest.get(..usize::from(u16::from_be_bytes(*prefix)))
}
