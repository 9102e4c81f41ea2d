//! One probe: a TCP connection, and a request if the service specifies one. A timeout and
//! [`MAX_RESPONSE_BYTES`] limit what a server can make the prober do.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use http_body_util::Empty;
use hyper::header::{ACCEPT, CONNECTION, HOST, USER_AGENT};
use hyper::{HeaderMap, Method, Request, Response, Uri, Version};
use hyper_util::rt::TokioIo;
use prost::Message;
use signpost_core::health::{Handshake, Probe, ProbeTimeouts};
use signpost_core::model::probe_spec::{GRPC_HEALTH_SERVICE, ProbeMethod, ProbeRequest, RequestKind};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};

use crate::metrics::label_set;

/// Maximum number of bytes that a probe reads. The headers must fit, and those of login pages can have tens of KiB.
const MAX_RESPONSE_BYTES: u64 = 64 << 10;
/// Number of bytes of a body that an HTTP/2 server may send before the probe has read them.
const HTTP2_WINDOW: u32 = 4 << 10;
/// gRPC method that no application has, so that its call has no effect.
const UNKNOWN_METHOD: &str = "SignpostProbe";
const AGENT: &str = concat!("signpost/", env!("CARGO_PKG_VERSION"));

/// Values of the header `grpc-status` (<https://grpc.io/docs/guides/status-codes/>).
mod grpc_status {
    pub const OK: u8 = 0;
    pub const NOT_FOUND: u8 = 5;
    pub const PERMISSION_DENIED: u8 = 7;
    pub const UNIMPLEMENTED: u8 = 12;
    pub const UNAUTHENTICATED: u8 = 16;
}

/// Reason why a probe failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProbeFailure {
    /// The connection was refused, or there is no route. The value is the error number of the operating system.
    Unreachable(i32),
    /// The probe did not finish within the timeout.
    Timeout,
    /// The TLS handshake failed.
    Tls,
    /// The server closed the connection early, or the response is not valid HTTP or gRPC.
    InvalidResponse,
    /// The headers, or a gRPC response, are longer than [`MAX_RESPONSE_BYTES`].
    TooLong,
    /// Unexpected HTTP status. `None`: a gRPC health status other than `SERVING`.
    Status(Option<u16>),
    /// Status of a gRPC call that has not reached a working application.
    GrpcStatus(u8),
}

impl ProbeFailure {
    /// Reports whether a working server may have sent the response, such as 404 for a start page that it does not have.
    pub fn is_declined(self) -> bool {
        matches!(self, ProbeFailure::Status(Some(..500)))
    }

    /// Describes the failure for operators. The text quotes nothing from the response except its status.
    pub fn describe(self, connection: Handshake) -> String {
        match self {
            ProbeFailure::Unreachable(code) => {
                let text = io::Error::from_raw_os_error(code).to_string().to_lowercase();
                text.split(" (os error").next().unwrap_or_default().to_owned()
            }
            ProbeFailure::Timeout if connection == Handshake::NoResponse => "connection timed out".to_owned(),
            ProbeFailure::Timeout => "connected, but the response timed out".to_owned(),
            ProbeFailure::Tls => "TLS handshake failed".to_owned(),
            ProbeFailure::InvalidResponse => "incomplete response, or another protocol".to_owned(),
            ProbeFailure::TooLong => format!("headers or gRPC response longer than {MAX_RESPONSE_BYTES} bytes"),
            ProbeFailure::Status(Some(status)) => format!("HTTP status {status}"),
            ProbeFailure::GrpcStatus(grpc_status::UNIMPLEMENTED) => "gRPC status 12, probably no route".to_owned(),
            ProbeFailure::GrpcStatus(status) => format!("gRPC status {status}"),
            ProbeFailure::Status(None) => "gRPC service unknown or not serving".to_owned(),
        }
    }
}

label_set!(ProbeFailure {
    Unreachable = "unreachable",
    Timeout = "late",
    Tls = "tls",
    InvalidResponse = "garbled",
    TooLong = "too_long",
    Status = "status",
    GrpcStatus = "grpc_status",
});

/// TLS client settings, shared by all probes.
#[derive(Clone)]
pub struct TlsConnectors {
    http: TlsConnector,
    grpc: TlsConnector,
    /// Connector without ALPN, because a server may refuse protocols that it does not know.
    any_protocol: TlsConnector,
}

impl TlsConnectors {
    pub fn new() -> TlsConnectors {
        TlsConnectors { http: connector(&["http/1.1", "h2"]), grpc: connector(&["h2"]), any_protocol: connector(&[]) }
    }
}

/// Returns a connector that offers `protocols` with ALPN and accepts every certificate.
fn connector(protocols: &[&str]) -> TlsConnector {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = Arc::new(AnyCertificate(provider.clone()));
    let mut config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("ring supports TLS 1.2 and 1.3")
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
    // Every probe makes a full handshake, so that no session data of up to 50,000 servers has to be stored.
    config.resumption = rustls::client::Resumption::disabled();
    TlsConnector::from(Arc::new(config))
}

/// Outcome of a health probe: the result of the connection attempt, and the result of the whole probe.
pub type ProbeOutcome = (Handshake, Result<(), ProbeFailure>);

/// Probes once, within the timeouts. Each further connection attempt needs one of the `spare_sockets`.
pub async fn probe_once(
    connectors: TlsConnectors,
    spare_sockets: Arc<Semaphore>,
    probe: Probe,
    timeouts: ProbeTimeouts,
) -> ProbeOutcome {
    let address = SocketAddr::new(probe.address, probe.port.get());
    let start = Instant::now();
    let (stream, connection) = match timeout(timeouts.connection, connect(address, &timeouts, &spare_sockets)).await {
        Ok(Ok((stream, time))) => (stream, Handshake::Established(time)),
        Ok(Err(error)) => {
            let connection = if is_refusal(&error) { Handshake::Refused } else { Handshake::NoResponse };
            return (connection, Err(ProbeFailure::Unreachable(error.raw_os_error().unwrap_or_default())));
        }
        Err(_) => return (Handshake::NoResponse, Err(ProbeFailure::Timeout)),
    };
    // Closing with a reset avoids the TIME_WAIT state, in which hundreds of thousands of connections would stay.
    let _ = stream.set_zero_linger();
    let Some(ProbeMethod::Request(request)) = probe.spec.as_ref().map(|spec| &spec.method) else {
        return (connection, Ok(()));
    };
    // The round-trip time says nothing about the time that an application needs, so it gets the whole timeout.
    let remaining = timeouts.total.saturating_sub(start.elapsed());
    // Boxed to keep the future small, because tens of thousands of probes only connect.
    let result = Box::pin(timeout(remaining, check_over_tls(&connectors, stream, address, request))).await;
    (connection, result.unwrap_or(Err(ProbeFailure::Timeout)))
}

/// Returns the connection of the first attempt that gets a response, with the duration of its handshake.
async fn connect(
    address: SocketAddr,
    timeouts: &ProbeTimeouts,
    spare_sockets: &Semaphore,
) -> io::Result<(TcpStream, Duration)> {
    tokio::select! {
        biased;
        result = connect_once(address) => result,
        Some(result) = retry_connection(address, timeouts, spare_sockets) => result,
    }
}

async fn connect_once(address: SocketAddr) -> io::Result<(TcpStream, Duration)> {
    let start = Instant::now();
    let stream = TcpStream::connect(address).await?;
    Ok((stream, start.elapsed()))
}

/// Runs the further connection attempts of a probe. Returns the first response, or `None` if all have ended without one.
async fn retry_connection(
    address: SocketAddr,
    timeouts: &ProbeTimeouts,
    spare_sockets: &Semaphore,
) -> Option<io::Result<(TcpStream, Duration)>> {
    // Most probes end during this wait, and allocate nothing.
    sleep(timeouts.first_retry).await;
    let mut attempts = FuturesUnordered::new();
    for time in timeouts.retry_times() {
        attempts.push(connect_after(time - timeouts.first_retry, address, spare_sockets));
    }
    while let Some(attempt) = attempts.next().await {
        if attempt.is_some() {
            return attempt;
        }
    }
    None
}

/// Makes one further connection attempt after `delay`. Returns `None` if no socket is spare, or after an error other than
/// a refusal.
async fn connect_after(
    delay: Duration,
    address: SocketAddr,
    spare_sockets: &Semaphore,
) -> Option<io::Result<(TcpStream, Duration)>> {
    sleep(delay).await;
    let _socket = spare_sockets.try_acquire().ok()?;
    match connect_once(address).await {
        // A local error, such as a lack of files, must not end the other attempts.
        Err(error) if !is_refusal(&error) => None,
        response => Some(response),
    }
}

fn is_refusal(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::ConnectionRefused
}

/// Sends the request, after a TLS handshake if the request needs one.
async fn check_over_tls(
    connectors: &TlsConnectors,
    stream: TcpStream,
    address: SocketAddr,
    request: &ProbeRequest,
) -> Result<(), ProbeFailure> {
    let is_http = matches!(request.kind, RequestKind::Http { .. });
    if !request.tls {
        let result = check_service(stream, address, request, false).await;
        if !is_http || result != Err(ProbeFailure::InvalidResponse) {
            return result;
        }
        // Without TLS, only an attempt shows that a server expects HTTP/2 (RFC 9113 section 3.3).
        let Ok(stream) = TcpStream::connect(address).await else { return result };
        let _ = stream.set_zero_linger();
        return check_service(stream, address, request, true).await;
    }

    let host = match &request.host {
        Some(name) => ServerName::try_from(name.to_string()).map_err(|_| ProbeFailure::Tls)?,
        None => ServerName::from(address.ip()),
    };
    let connector = match request.kind {
        RequestKind::Http { .. } => &connectors.http,
        RequestKind::Grpc { .. } | RequestKind::GrpcRoute { .. } => &connectors.grpc,
        RequestKind::Handshake => &connectors.any_protocol,
    };
    let stream = connector.connect(host, stream).await.map_err(|_| ProbeFailure::Tls)?;
    let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
    check_service(stream, address, request, is_http2).await
}

/// Sends the request and checks the response. gRPC uses HTTP/2 even if `is_http2` is false.
async fn check_service<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(
    stream: S,
    address: SocketAddr,
    request: &ProbeRequest,
    is_http2: bool,
) -> Result<(), ProbeFailure> {
    let authority = authority(address, request);
    let (reader, writer) = tokio::io::split(stream);
    let mut limited = reader.take(MAX_RESPONSE_BYTES + 1);
    let stream = tokio::io::join(&mut limited, writer);

    let result = match &request.kind {
        RequestKind::Handshake => Ok(()),
        RequestKind::Http { path, status: (first, last) } => {
            let status = if is_http2 {
                get_over_http2(stream, uri(request, &authority, path)?).await
            } else {
                get_over_http1(stream, &authority, path).await
            };
            match status {
                Ok(status) if (*first..=*last).contains(&status) => Ok(()),
                Ok(status) => Err(ProbeFailure::Status(Some(status))),
                Err(failure) => Err(failure),
            }
        }
        RequestKind::Grpc { service } => {
            let uri = uri(request, &authority, &format!("/{GRPC_HEALTH_SERVICE}/Check"))?;
            call_grpc(stream, uri, service).await.and_then(check_health)
        }
        RequestKind::GrpcRoute { service } => {
            let is_health = **service == *GRPC_HEALTH_SERVICE;
            let method = if is_health { "Check" } else { UNKNOWN_METHOD };
            let uri = uri(request, &authority, &format!("/{service}/{method}"))?;
            check_route(call_grpc(stream, uri, "").await, is_health)
        }
    };

    // At the limit, the HTTP client only sees a closed connection.
    if limited.limit() == 0 && result == Err(ProbeFailure::InvalidResponse) {
        Err(ProbeFailure::TooLong)
    } else {
        result
    }
}

/// Returns the host of a request, with the port unless that is the default of the scheme.
fn authority(address: SocketAddr, request: &ProbeRequest) -> String {
    let default_port = if request.tls { 443 } else { 80 };
    let host = match &request.host {
        Some(name) => name.to_string(),
        None if address.is_ipv6() => format!("[{}]", address.ip()),
        None => address.ip().to_string(),
    };
    if address.port() == default_port { host } else { format!("{host}:{}", address.port()) }
}

fn uri(request: &ProbeRequest, authority: &str, path: &str) -> Result<Uri, ProbeFailure> {
    let scheme = if request.tls { "https" } else { "http" };
    Uri::builder().scheme(scheme).authority(authority).path_and_query(path).build().map_err(invalid)
}

/// Converts an error of the HTTP libraries. Its text is dropped, because it could quote the response.
fn invalid(_: impl std::error::Error) -> ProbeFailure {
    ProbeFailure::InvalidResponse
}

/// Sends a `GET` request and returns the status. The body is not read, because it can be large or endless.
async fn get_over_http1<S: AsyncRead + AsyncWrite + Send + Unpin>(
    stream: S,
    authority: &str,
    path: &str,
) -> Result<u16, ProbeFailure> {
    let request = Request::builder()
        .method(Method::GET)
        .uri(path)
        .header(HOST, authority)
        .header(USER_AGENT, AGENT)
        .header(ACCEPT, "*/*")
        .header(CONNECTION, "close")
        .body(Empty::<Bytes>::new())
        .map_err(invalid)?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(invalid)?;
    let response = drive(connection, sender.send_request(request)).await.map_err(invalid)?;
    Ok(response.status().as_u16())
}

async fn get_over_http2<S: AsyncRead + AsyncWrite + Send + Unpin>(stream: S, uri: Uri) -> Result<u16, ProbeFailure> {
    let request = Request::get(uri).header(ACCEPT, "*/*");
    exchange_over_http2(stream, request, None, |response| async move { Ok(response.status().as_u16()) }).await
}

/// Polls the HTTP `connection` until `exchange`, which sends a request and reads the response, completes. If the connection
/// ends first, `exchange` still processes the received data.
async fn drive<T>(connection: impl Future, exchange: impl Future<Output = T>) -> T {
    tokio::pin!(exchange);
    tokio::select! {
        biased;
        result = &mut exchange => result,
        _ = connection => exchange.await,
    }
}

/// Sends one request over a new HTTP/2 connection, and passes the response to `read`.
async fn exchange_over_http2<
    S: AsyncRead + AsyncWrite + Send + Unpin,
    T,
    F: Future<Output = Result<T, ProbeFailure>>,
>(
    stream: S,
    request: hyper::http::request::Builder,
    body: Option<Bytes>,
    read: impl FnOnce(Response<h2::RecvStream>) -> F,
) -> Result<T, ProbeFailure> {
    let request = request.version(Version::HTTP_2).header(USER_AGENT, AGENT).body(()).map_err(invalid)?;
    let (sender, connection) = h2::client::Builder::new()
        .enable_push(false)
        .initial_window_size(HTTP2_WINDOW)
        .max_header_list_size(MAX_RESPONSE_BYTES as u32)
        .handshake(stream)
        .await
        .map_err(invalid)?;
    let exchange = async {
        let mut sender = sender.ready().await.map_err(invalid)?;
        let (response, mut sending) = sender.send_request(request, body.is_none()).map_err(invalid)?;
        if let Some(body) = body {
            sending.send_data(body, true).map_err(invalid)?;
        }
        read(response.await.map_err(invalid)?).await
    };
    drive(connection, exchange).await
}

/// Result of a gRPC call.
struct GrpcReply {
    status: u8,
    /// True if the header `grpc-message` explains the status.
    has_message: bool,
    body: Vec<u8>,
}

impl GrpcReply {
    fn new(headers: &HeaderMap, body: Vec<u8>) -> Option<GrpcReply> {
        let status = headers.get("grpc-status")?.to_str().ok()?.parse().ok()?;
        Some(GrpcReply { status, has_message: headers.get("grpc-message").is_some_and(|text| !text.is_empty()), body })
    }
}

/// Calls the method at `uri` with a [`HealthCheckRequest`]. Without a `service`, that message is empty.
async fn call_grpc<S: AsyncRead + AsyncWrite + Send + Unpin>(
    stream: S,
    uri: Uri,
    service: &str,
) -> Result<GrpcReply, ProbeFailure> {
    let request = Request::post(uri).header("content-type", "application/grpc").header("te", "trailers");
    exchange_over_http2(stream, request, Some(encode_health_request(service)), read_grpc_reply).await
}

async fn read_grpc_reply(response: Response<h2::RecvStream>) -> Result<GrpcReply, ProbeFailure> {
    if response.status() != 200 {
        return Err(ProbeFailure::Status(Some(response.status().as_u16())));
    }
    // The response to a failed call may consist of headers only.
    if let Some(reply) = GrpcReply::new(response.headers(), Vec::new())
        && reply.status != grpc_status::OK
    {
        return Ok(reply);
    }

    let mut body = response.into_body();
    let mut octets = Vec::new();
    while let Some(data) = body.data().await {
        let data = data.map_err(invalid)?;
        let _ = body.flow_control().release_capacity(data.len());
        octets.extend_from_slice(&data);
    }
    let trailers = body.trailers().await.map_err(invalid)?;
    trailers.and_then(|trailers| GrpcReply::new(&trailers, octets)).ok_or(ProbeFailure::InvalidResponse)
}

fn check_health(reply: GrpcReply) -> Result<(), ProbeFailure> {
    if reply.status == grpc_status::OK && is_serving(&reply.body) { Ok(()) } else { Err(ProbeFailure::Status(None)) }
}

/// Checks that a call has reached the application or a login. `is_health` is true if the call was a health check.
fn check_route(reply: Result<GrpcReply, ProbeFailure>, is_health: bool) -> Result<(), ProbeFailure> {
    use grpc_status::{NOT_FOUND, OK, PERMISSION_DENIED, UNAUTHENTICATED, UNIMPLEMENTED};
    match reply {
        Ok(reply @ GrpcReply { status: OK, .. }) if is_health => check_health(reply),
        Ok(GrpcReply { status: OK | NOT_FOUND | PERMISSION_DENIED | UNAUTHENTICATED, .. }) => Ok(()),
        // A gRPC server says which method it lacks. A gateway only translates its HTTP status 404.
        Ok(GrpcReply { status: UNIMPLEMENTED, has_message: true, .. }) => Ok(()),
        Ok(GrpcReply { status, .. }) => Err(ProbeFailure::GrpcStatus(status)),
        Err(ProbeFailure::Status(Some(401 | 403))) => Ok(()),
        Err(failure) => Err(failure),
    }
}

/// Request of the gRPC health checking protocol.
#[derive(Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

/// Encodes a request in a gRPC frame, which begins with a compression flag and the length.
fn encode_health_request(service: &str) -> Bytes {
    let message = HealthCheckRequest { service: service.to_owned() }.encode_to_vec();
    [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat().into()
}

/// Reports whether a gRPC frame contains a `HealthCheckResponse` with the status `SERVING`: field 1 has the
/// value 1. The message has no other fields.
fn is_serving(framed: &[u8]) -> bool {
    *framed == [0, 0, 0, 0, 2, 1 << 3, 1]
}

/// Verifier that accepts every certificate, like the kubelet's probes. A probe sends no secrets, and only
/// checks whether the server responds. The signature of an unverified key proves nothing either, and its check would
/// refuse certificates of version 1 and unusual keys.
#[derive(Debug)]
struct AnyCertificate(Arc<CryptoProvider>);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &rustls::DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &rustls::DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        let mut schemes = self.0.signature_verification_algorithms.supported_schemes();
        schemes.extend([rustls::SignatureScheme::ECDSA_NISTP521_SHA512, rustls::SignatureScheme::ED448]);
        schemes
    }
}

#[cfg(test)]
mod tests;
