//! Encrypted transports. They share the limits, time-outs and responders of DNS over TCP.
//!
//! `tcp` accepts the connections for TLS and HTTPS, and reads a PROXY header before the handshake. It also serves DNS
//! over TLS (RFC 7858), which has the same framing. `https` and `quic` receive each query on a stream of its own.

mod certificates;
mod https;
pub(super) mod quic;
pub(super) mod records;

use std::io::Cursor;
use std::net::SocketAddr;
use std::sync::Arc;

use signpost_core::answer::ResponseAction;
use signpost_core::model::{Label, ViewRule};
use signpost_core::settings::Protocol;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_util::sync::CancellationToken;

pub(super) use self::certificates::Identity;
pub use self::certificates::{CertificateError, Certificates};
use super::connections::{ClientKey, ConnectionPermit};
use super::proxy_protocol::Proxies;
use super::tcp::{TcpConnection, TcpService};
use super::unix_time;
use crate::metrics::CloseReason;

/// Maximum number of queries in flight on one HTTPS or QUIC connection. RFC 9113 section 6.5.2 recommends at least 100.
const MAX_STREAMS: u32 = 100;
/// Maximum size of a query over HTTPS and QUIC in octets. It is below that of TCP, because a connection has many streams.
const MAX_QUERY: usize = 4096;

/// State of an encrypted connection that does not depend on the transport.
pub(super) struct Session {
    service: Arc<TcpService>,
    /// Address of the client, which may be from a PROXY header.
    peer: SocketAddr,
    stop: CancellationToken,
    pub opened: Instant,
    /// Cluster that the client's certificate names. Its ID is looked up for each query, because a reload can change it.
    pub cluster: Option<Label>,
}

impl Session {
    pub fn new(service: Arc<TcpService>, peer: SocketAddr, stop: CancellationToken, opened: Instant) -> Session {
        Session { service, peer, stop, opened, cluster: None }
    }

    /// Performs the TLS handshake, and answers queries until the connection ends. `received` are the octets that were read
    /// in search of a PROXY header. `header_from` is set if the peer is one of these proxies and has sent no header yet.
    pub async fn serve_tcp(
        mut self,
        stream: TcpStream,
        received: Vec<u8>,
        mut permit: ConnectionPermit,
        header_from: Option<Proxies>,
    ) -> Result<CloseReason, CloseReason> {
        let identity = self.service.identity().ok_or(CloseReason::Shutdown)?;
        let (reader, writer) = stream.into_split();
        let stream = tokio::io::join(Cursor::new(received).chain(reader), writer);
        let mut stream = self.handshake(&mut permit, TlsAcceptor::from(identity.server.clone()).accept(stream)).await?;

        if let Some(proxies) = header_from {
            let client = tokio::select! {
                biased;
                reason = self.expiry(&mut permit, None) => return Err(reason),
                header = proxies.read_from(self.peer.ip(), &mut stream) => header?.client,
            };
            self.service.admit_proxied(&permit, client)?;
            self.peer = client.unwrap_or(self.peer);
        }
        self.authenticate(&identity, stream.get_ref().1.peer_certificates().unwrap_or_default(), &permit)?;

        if self.service.protocol == Protocol::Https {
            if stream.get_ref().1.alpn_protocol().is_none() {
                self.handshake(&mut permit, https::require_http2(&mut stream)).await?;
            }
            return https::serve(stream, &self, permit).await;
        }
        let connection = TcpConnection::new(stream, self.peer, permit, self.service.clone(), self.stop.clone());
        Ok(connection.with_session(self).run().await)
    }

    /// Waits for a handshake, which counts as a part of the first message.
    async fn handshake<T, E: ToString>(
        &self,
        permit: &mut ConnectionPermit,
        handshake: impl IntoFuture<Output = Result<T, E>>,
    ) -> Result<T, CloseReason> {
        tokio::select! {
            biased;
            reason = self.expiry(permit, None) => Err(reason),
            result = handshake => result.map_err(|error| {
                tracing::debug!(client = %self.peer, error = error.to_string(), "handshake failed");
                CloseReason::Handshake
            }),
        }
    }

    /// Checks the client's certificate, if the listener requires one, and finds the cluster that it names. Only then does
    /// the connection count towards the limits, so that strangers cannot evict the connections of clusters.
    fn authenticate(
        &mut self,
        identity: &Identity,
        chain: &[CertificateDer<'_>],
        permit: &ConnectionPermit,
    ) -> Result<(), CloseReason> {
        if !self.service.authenticates_clients() {
            return Ok(());
        }
        // A resumed session skips the check of the handshake, although the certificate may have expired since.
        let certificate = identity.verify_client(chain).ok_or(CloseReason::Handshake)?;
        if self.service.policy.view == ViewRule::ByCertificate {
            let Some(cluster) = self.find_cluster(certificate) else {
                tracing::debug!(client = %self.peer, "client certificate does not name exactly one configured cluster");
                return Err(CloseReason::UnknownCluster);
            };
            self.cluster = Some(cluster);
        }
        if permit.set_client(ClientKey::Address(self.peer.ip())) { Ok(()) } else { Err(CloseReason::ClientLimit) }
    }

    /// Returns the cluster whose name is a DNS name of the certificate, unless there are several.
    fn find_cluster(&self, certificate: &CertificateDer<'_>) -> Option<Label> {
        let certificate = ParsedCertificate::try_from(certificate).ok()?;
        self.service.responders.with_responder(|pooled| {
            pooled.reader.with(|table| {
                let clusters = table.clusters_with_view().map(|(_, cluster)| cluster);
                let mut named = clusters.filter(|cluster| has_dns_name(&certificate, cluster));
                let first = named.next()?;
                named.next().is_none().then(|| first.clone())
            })
        })
    }

    /// Waits until the connection must end: it is evicted, its listener stops, or it has had no answer for too long.
    async fn expiry(&self, permit: &mut ConnectionPermit, last_answer: Option<Instant>) -> CloseReason {
        let timing = self.service.timing;
        loop {
            let (deadline, timeout_reason) = match last_answer {
                None => {
                    let limit = permit.timeout(timing.first_message, timing.message_crowded);
                    (self.opened + limit, CloseReason::FirstMessageTimeout)
                }
                Some(answered_at) => {
                    let limit = permit.timeout(timing.idle, timing.idle_crowded);
                    (answered_at + limit, CloseReason::IdleTimeout)
                }
            };
            let (evicted, timeout_changed) = permit.signals();
            let stopped = async {
                self.stop.cancelled().await;
                // Clients do not repeat the first query of a connection, so it must survive a restart.
                if last_answer.is_none() && self.service.is_activated {
                    tokio::time::sleep(timing.stop).await;
                }
            };
            tokio::select! {
                biased;
                () = evicted => return CloseReason::Evicted,
                () = stopped => return CloseReason::Shutdown,
                () = timeout_changed => {}
                () = sleep_until(deadline) => return timeout_reason,
            }
        }
    }

    /// Returns the response to a query of at most [`MAX_QUERY`] octets.
    fn answer(&self, query: &[u8]) -> Result<Vec<u8>, CloseReason> {
        let service = &*self.service;
        let start = Instant::now();
        let response = service.responders.with_responder(|pooled| {
            pooled.responder.set_time(unix_time());
            match pooled.answer(service, self.peer, self.cluster.as_ref(), query) {
                ResponseAction::Send { length, .. } => Ok(pooled.buffer[..usize::from(length)].to_vec()),
                ResponseAction::Drop(_) => Err(CloseReason::NotAQuery),
            }
        })?;
        service.metrics.tcp().record_duration(service.protocol, 1, start.elapsed());
        Ok(response)
    }
}

fn has_dns_name(certificate: &ParsedCertificate<'_>, name: &Label) -> bool {
    ServerName::try_from(name.as_str()).is_ok_and(|name| verify_server_name(certificate, &name).is_ok())
}
