//! One probe: a TCP connection, and a request if the service specifies one. A timeout and
//! [`MAX_RESPONSE_BYTES`] limit what a server can make the prober do.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use http_body_util::{BodyExt, Empty};
use hyper::header::{ACCEPT, CONNECTION, HOST, USER_AGENT};
use hyper::{Method, Request, Uri, Version};
use hyper_util::rt::TokioIo;
use prost::Message;
use signpost_core::health::{Handshake, Probe, ProbeTimeouts};
use signpost_core::model::probe_spec::{ProbeMethod, ProbeRequest, RequestKind};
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

/// Maximum size of a response, including its headers. Probes should request something short.
const MAX_RESPONSE_BYTES: u64 = 4 << 10;
const AGENT: &str = concat!("signpost/", env!("CARGO_PKG_VERSION"));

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
    /// The response is longer than [`MAX_RESPONSE_BYTES`].
    TooLong,
    /// Unexpected HTTP status. `None`: a gRPC health status other than `SERVING`.
    Status(Option<u16>),
}

impl ProbeFailure {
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
            ProbeFailure::TooLong => format!("response longer than {MAX_RESPONSE_BYTES} bytes"),
            ProbeFailure::Status(Some(status)) => format!("HTTP status {status}"),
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
});

/// TLS client settings, shared by all probes.
#[derive(Clone)]
pub struct TlsConnectors {
    http: TlsConnector,
    grpc: TlsConnector,
}

impl TlsConnectors {
    pub fn new() -> TlsConnectors {
        let connector = |protocol: &[u8]| {
            let provider = Arc::new(rustls::crypto::ring::default_provider());
            let verifier = Arc::new(AnyCertificate(provider.clone()));
            let mut config = rustls::ClientConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()
                .expect("ring supports TLS 1.2 and 1.3")
                .dangerous()
                .with_custom_certificate_verifier(verifier)
                .with_no_client_auth();
            config.alpn_protocols = vec![protocol.to_vec()];
            // Every probe makes a full handshake, so that no session data of up to 50,000 servers has to be
            // stored.
            config.resumption = rustls::client::Resumption::disabled();
            TlsConnector::from(Arc::new(config))
        };
        TlsConnectors { http: connector(b"http/1.1"), grpc: connector(b"h2") }
    }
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
    let (address, start) = (SocketAddr::new(probe.address, probe.port.get()), Instant::now());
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
    let attempt = || async {
        let start = Instant::now();
        TcpStream::connect(address).await.map(|stream| (stream, start.elapsed()))
    };
    let retry = |time| async move {
        sleep(time - timeouts.first_retry).await;
        let _socket = spare_sockets.try_acquire().ok()?;
        // A local error, such as a lack of files, must not end the other attempts.
        Some(attempt().await).filter(|result| result.as_ref().err().is_none_or(is_refusal))
    };
    let retries = async {
        // Most probes end during this wait, and allocate nothing.
        sleep(timeouts.first_retry).await;
        let mut running = FuturesUnordered::from_iter(timeouts.retry_times().map(retry));
        loop {
            if let Some(result) = running.next().await? {
                return Some(result);
            }
        }
    };
    tokio::select! {
        biased;
        result = attempt() => result,
        Some(result) = retries => result,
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
    if !request.tls {
        return check_service(stream, address, request).await;
    }
    let host = match &request.host {
        Some(name) => ServerName::try_from(name.to_string()).map_err(|_| ProbeFailure::Tls)?,
        None => ServerName::from(address.ip()),
    };
    let connector = match request.kind {
        RequestKind::Http { .. } => &connectors.http,
        RequestKind::Grpc { .. } => &connectors.grpc,
    };
    let stream = connector.connect(host, stream).await.map_err(|_| ProbeFailure::Tls)?;
    check_service(stream, address, request).await
}

/// Sends the request and checks the response.
async fn check_service<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(
    stream: S,
    address: SocketAddr,
    request: &ProbeRequest,
) -> Result<(), ProbeFailure> {
    let default_port = if request.tls { 443 } else { 80 };
    let host = match &request.host {
        Some(name) => name.to_string(),
        None if address.is_ipv6() => format!("[{}]", address.ip()),
        None => address.ip().to_string(),
    };
    let authority = if address.port() == default_port { host } else { format!("{host}:{}", address.port()) };
    let (reader, writer) = tokio::io::split(stream);
    let mut limited = reader.take(MAX_RESPONSE_BYTES + 1);
    let result = {
        let stream = tokio::io::join(&mut limited, writer);
        match &request.kind {
            RequestKind::Http { path, status } => check_http(stream, &authority, path, *status).await,
            RequestKind::Grpc { service } => check_grpc(stream, &authority, request.tls, service).await,
        }
    };
    // At the limit, the HTTP client only sees a closed connection.
    if limited.limit() == 0 { Err(ProbeFailure::TooLong) } else { result }
}

/// Sends a `GET` request and checks the status. The whole body must arrive.
async fn check_http<S: AsyncRead + AsyncWrite + Send + Unpin>(
    stream: S,
    authority: &str,
    path: &str,
    (first, last): (u16, u16),
) -> Result<(), ProbeFailure> {
    let invalid = |_: hyper::Error| ProbeFailure::InvalidResponse;
    let request = Request::builder()
        .method(Method::GET)
        .uri(path)
        .header(HOST, authority)
        .header(USER_AGENT, AGENT)
        .header(ACCEPT, "*/*")
        .header(CONNECTION, "close")
        .body(Empty::<Bytes>::new())
        .map_err(|_| ProbeFailure::InvalidResponse)?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(invalid)?;
    let exchange = async {
        let response = sender.send_request(request).await.map_err(invalid)?;
        let status = response.status().as_u16();
        let mut body = response.into_body();
        while let Some(frame) = body.frame().await {
            frame.map_err(invalid)?;
        }
        if (first..=last).contains(&status) { Ok(()) } else { Err(ProbeFailure::Status(Some(status))) }
    };
    drive(connection, exchange).await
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

/// Calls `grpc.health.v1.Health/Check` over HTTP/2.
async fn check_grpc<S: AsyncRead + AsyncWrite + Send + Unpin>(
    stream: S,
    authority: &str,
    tls: bool,
    service: &str,
) -> Result<(), ProbeFailure> {
    let invalid = |_: h2::Error| ProbeFailure::InvalidResponse;
    let window = MAX_RESPONSE_BYTES as u32;
    let (sender, connection) = h2::client::Builder::new()
        .enable_push(false)
        .initial_window_size(window)
        .initial_connection_window_size(window)
        .max_header_list_size(window)
        .handshake(stream)
        .await
        .map_err(invalid)?;
    let uri = Uri::builder()
        .scheme(if tls { "https" } else { "http" })
        .authority(authority)
        .path_and_query("/grpc.health.v1.Health/Check")
        .build()
        .map_err(|_| ProbeFailure::InvalidResponse)?;
    let request = Request::builder()
        .method(Method::POST)
        .uri(uri)
        .version(Version::HTTP_2)
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header(USER_AGENT, AGENT)
        .body(())
        .map_err(|_| ProbeFailure::InvalidResponse)?;
    let exchange = async {
        let mut sender = sender.ready().await.map_err(invalid)?;
        let (response, mut sending) = sender.send_request(request, false).map_err(invalid)?;
        sending.send_data(encode_health_request(service), true).map_err(invalid)?;
        let response = response.await.map_err(invalid)?;
        if response.status() != 200 {
            return Err(ProbeFailure::Status(Some(response.status().as_u16())));
        }
        let is_ok = |headers: &hyper::HeaderMap| headers.get("grpc-status").map(|status| status == "0");
        // The response to a failed call may consist of headers only.
        if is_ok(response.headers()) == Some(false) {
            return Err(ProbeFailure::Status(None));
        }
        let mut body = response.into_body();
        let mut octets = Vec::new();
        while let Some(data) = body.data().await {
            let data = data.map_err(invalid)?;
            let _ = body.flow_control().release_capacity(data.len());
            octets.extend_from_slice(&data);
        }
        let trailers = body.trailers().await.map_err(invalid)?;
        match trailers.as_ref().and_then(is_ok) {
            Some(true) if is_serving(&octets) => Ok(()),
            Some(_) => Err(ProbeFailure::Status(None)),
            None => Err(ProbeFailure::InvalidResponse),
        }
    };
    drive(connection, exchange).await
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
/// checks whether the server responds.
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
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &rustls::DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls12_signature(
            message,
            certificate,
            signature,
            &self.0.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &rustls::DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(
            message,
            certificate,
            signature,
            &self.0.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests;
