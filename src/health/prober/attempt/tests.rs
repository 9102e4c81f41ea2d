use std::num::NonZeroU16;
use std::time::Duration;

use signpost_core::model::probe_spec::ProbeSpec;
use signpost_core::model::{Port, Protocol};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::*;

/// Timeout of probes that end by themselves.
const LONG_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout of probes that the server never answers.
const SHORT_TIMEOUT: Duration = Duration::from_millis(300);
const REFUSED: ProbeFailure = ProbeFailure::Unreachable(libc::ECONNREFUSED);

/// Behaviour of a test server on each connection.
trait Serve: Send + Sync + 'static {
    fn serve(&self, stream: impl AsyncRead + AsyncWrite + Send + Unpin) -> impl Future<Output = ()> + Send;
}

/// Starts a server that runs until the test ends, and returns its address.
async fn serve(server: impl Serve) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            server.serve(stream).await;
        }
    });
    address
}

/// Probes an address as specified by an annotation.
async fn probe(address: SocketAddr, spec: &str, timeout: Duration) -> Result<(), ProbeFailure> {
    let number = NonZeroU16::new(address.port()).unwrap();
    let ports = [Port { name: None, protocol: Protocol::Tcp, number }];
    let spec = Some(Arc::new(ProbeSpec::parse(spec, &ports).unwrap()));
    probe_once(
        TlsConnectors::new(),
        sockets(0),
        Probe { address: address.ip(), port: number, spec },
        ProbeTimeouts::single_attempt(timeout),
    )
    .await
    .1
}

fn sockets(count: usize) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(count))
}

/// Reads the headers of a request.
async fn read_request(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut octets = Vec::new();
    while !octets.ends_with(b"\r\n\r\n") {
        match stream.read_u8().await {
            Ok(octet) => octets.push(octet),
            Err(_) => break,
        }
    }
    String::from_utf8(octets).unwrap()
}

/// Server that answers each request with `head`, followed by repetitions of `piece`.
struct HttpServer {
    head: &'static str,
    piece: Vec<u8>,
    repetitions: usize,
    /// Delay before each repetition.
    pause: Duration,
    /// Receives the headers of each request.
    requests: tokio::sync::mpsc::UnboundedSender<String>,
}

impl HttpServer {
    fn new(head: &'static str, piece: &[u8], repetitions: usize, pause: Duration) -> HttpServer {
        let (requests, _) = tokio::sync::mpsc::unbounded_channel();
        HttpServer { head, piece: piece.to_vec(), repetitions, pause, requests }
    }
}

impl Serve for HttpServer {
    async fn serve(&self, mut stream: impl AsyncRead + AsyncWrite + Send + Unpin) {
        let _ = self.requests.send(read_request(&mut stream).await);
        let mut is_open = stream.write_all(self.head.as_bytes()).await.is_ok() && stream.flush().await.is_ok();
        for _ in 0..self.repetitions {
            if !is_open {
                return;
            }
            tokio::time::sleep(self.pause).await;
            is_open = stream.write_all(&self.piece).await.is_ok() && stream.flush().await.is_ok();
        }
        let _ = stream.shutdown().await;
    }
}

/// Server behind TLS, with a self-signed certificate of version 1, which rustls cannot parse.
struct TlsServer<T>(TlsAcceptor, T);

impl<T> TlsServer<T> {
    fn new(protocol: &[u8], inner: T) -> TlsServer<T> {
        let certified = rcgen::generate_simple_self_signed(["other.example".to_owned()]).unwrap();
        let key = PrivateKeyDer::try_from(certified.signing_key.serialize_der()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut certificate = certified.cert.der().to_vec();
        let version = certificate.windows(5).position(|field| field == [0xA0, 3, 2, 1, 2]).unwrap();
        certificate[version + 4] = 0;
        let key = CertifiedKey::new(vec![certificate.into()], provider.key_provider.load_private_key(key).unwrap());
        let mut config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        config.alpn_protocols = vec![protocol.to_vec()];
        TlsServer(TlsAcceptor::from(Arc::new(config)), inner)
    }
}

impl<T: Serve> Serve for TlsServer<T> {
    async fn serve(&self, stream: impl AsyncRead + AsyncWrite + Send + Unpin) {
        let Ok(stream) = self.0.accept(stream).await else { return };
        self.1.serve(stream).await;
    }
}

/// Server of the gRPC health checking protocol.
#[derive(Clone)]
struct GrpcServer {
    /// Status number of each service. Others are unknown.
    services: Vec<(&'static str, u8)>,
}

impl Serve for GrpcServer {
    async fn serve(&self, stream: impl AsyncRead + AsyncWrite + Send + Unpin) {
        let Ok(mut connection) = h2::server::handshake(stream).await else { return };
        while let Some(Ok((request, mut respond))) = connection.accept().await {
            let called = (request.method().clone(), request.uri().path().to_owned());
            assert_eq!(called, (Method::POST, "/grpc.health.v1.Health/Check".to_owned()));
            assert_eq!(request.headers()["content-type"], "application/grpc");
            let services = self.services.clone();
            // Reading the request needs the connection, which the loop drives.
            tokio::spawn(async move {
                let mut body = request.into_body();
                let mut octets = Vec::new();
                while let Some(Ok(data)) = body.data().await {
                    octets.extend_from_slice(&data);
                }
                let name = octets.get(7..).map(|name| String::from_utf8(name.to_vec()).unwrap()).unwrap_or_default();
                assert_eq!(octets[..5], [0, 0, 0, 0, octets.len() as u8 - 5]);
                assert!(name.is_empty() || octets[5..7] == [0x0A, name.len() as u8]);
                let head = hyper::Response::builder().header("content-type", "application/grpc");
                match services.iter().find(|(known, _)| *known == name) {
                    Some((_, status)) => {
                        let mut sending = respond.send_response(head.body(()).unwrap(), false).unwrap();
                        sending.send_data(vec![0, 0, 0, 0, 2, 8, *status].into(), false).unwrap();
                        let mut trailers = hyper::HeaderMap::new();
                        trailers.insert("grpc-status", "0".parse().unwrap());
                        sending.send_trailers(trailers).unwrap();
                    }
                    None => {
                        respond.send_response(head.header("grpc-status", "5").body(()).unwrap(), true).unwrap();
                    }
                }
            });
        }
    }
}

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

fn respond_once(head: &'static str) -> HttpServer {
    HttpServer::new(head, b"", 0, Duration::ZERO)
}

#[tokio::test]
async fn a_tls_probe_needs_only_a_handshake_with_any_protocol() {
    let database = serve(TlsServer::new(b"postgresql", respond_once(""))).await;
    assert_eq!(probe(database, "tls host=db.example.com", LONG_TIMEOUT).await, Ok(()));
    // A gateway without a backend accepts the connection and closes it.
    let gateway = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let close = async { drop(gateway.accept().await) };
    let (result, ()) = tokio::join!(probe(gateway.local_addr().unwrap(), "tls", LONG_TIMEOUT), close);
    assert_eq!(result, Err(ProbeFailure::Tls));
}

#[tokio::test]
async fn a_tcp_probe_succeeds_if_the_port_accepts_connections() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    assert_eq!(probe(address, "tcp", LONG_TIMEOUT).await, Ok(()));
    drop(listener);
    assert_eq!(probe(address, "tcp", LONG_TIMEOUT).await, Err(REFUSED));
    assert_eq!(probe(address, "http", LONG_TIMEOUT).await, Err(REFUSED));
}

#[tokio::test]
async fn further_attempts_run_beside_an_unanswered_one() {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(0).unwrap();
    let address = listener.local_addr().unwrap();
    // The kernel ignores further connections while this one is not accepted.
    let _waiting = TcpStream::connect(address).await.unwrap();
    let target = Probe { address: address.ip(), port: NonZeroU16::new(address.port()).unwrap(), spec: None };
    let probe = |connection, spare_sockets| {
        let timeouts = ProbeTimeouts { first_retry: SHORT_TIMEOUT, retries: 4, connection, total: LONG_TIMEOUT };
        probe_once(TlsConnectors::new(), sockets(spare_sockets), target.clone(), timeouts)
    };
    assert_eq!(probe(Duration::from_millis(10), 4).await, (Handshake::NoResponse, Err(ProbeFailure::Timeout)));
    // Without spare sockets, the first attempt succeeds when the kernel repeats its packet after a second.
    for (spare_sockets, is_late) in [(0, true), (4, false)] {
        let accept_later = async {
            sleep(Duration::from_millis(50)).await;
            listener.accept().await
        };
        let (outcome, _) = tokio::join!(probe(LONG_TIMEOUT, spare_sockets), accept_later);
        let (Handshake::Established(time), Ok(())) = outcome else { panic!("{outcome:?}") };
        assert_eq!(time > Duration::from_millis(900), is_late, "{time:?}");
    }
    drop(listener);
    assert_eq!(probe(LONG_TIMEOUT, 4).await, (Handshake::Refused, Err(REFUSED)));
}

#[tokio::test]
async fn a_tcp_probe_needs_less_than_one_kilobyte() {
    let probe = Probe { address: "127.0.0.1".parse().unwrap(), port: NonZeroU16::MIN, spec: None };
    let bytes =
        size_of_val(&probe_once(TlsConnectors::new(), sockets(0), probe, ProbeTimeouts::single_attempt(LONG_TIMEOUT)));
    assert!(bytes < 1_024, "{bytes} bytes for each of tens of thousands of probes");
}

#[tokio::test]
async fn an_http_probe_checks_the_status() {
    for (head, spec, result) in [
        (OK, "http", Ok(())),
        ("HTTP/1.1 204 No Content\r\n\r\n", "http", Ok(())),
        ("HTTP/1.0 200 OK\r\n\r\nuntil the end", "http", Ok(())),
        ("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", "http", Ok(())),
        ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n", "http", Ok(())),
        (OK, "http status=204", Err(ProbeFailure::Status(Some(200)))),
        ("HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n", "http", Err(ProbeFailure::Status(Some(503)))),
        ("HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n", "http status=401", Ok(())),
        // Redirects are not followed.
        (
            "HTTP/1.1 302 Found\r\nLocation: /\r\nContent-Length: 0\r\n\r\n",
            "http",
            Err(ProbeFailure::Status(Some(302))),
        ),
        ("HTTP/1.1 302 Found\r\nLocation: /\r\nContent-Length: 0\r\n\r\n", "http status=200-399", Ok(())),
        ("", "http", Err(ProbeFailure::InvalidResponse)),
        ("SSH-2.0-OpenSSH_9.2\r\n", "http", Err(ProbeFailure::InvalidResponse)),
        ("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nok", "http", Ok(())),
        ("HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n", "http", Err(ProbeFailure::InvalidResponse)),
    ] {
        let address = serve(respond_once(head)).await;
        assert_eq!(probe(address, spec, LONG_TIMEOUT).await, result, "{spec}: {head}");
    }
}

#[tokio::test]
async fn an_http_probe_sends_the_specified_path_and_host() {
    let (requests, mut received) = tokio::sync::mpsc::unbounded_channel();
    let address = serve(HttpServer { requests, ..respond_once(OK) }).await;
    assert_eq!(probe(address, "http path=/live?deep=1", LONG_TIMEOUT).await, Ok(()));
    let request = received.recv().await.unwrap();
    assert!(request.starts_with("GET /live?deep=1 HTTP/1.1\r\n"), "{request}");
    assert!(request.contains(&format!("host: {address}\r\n")), "{request}");
    assert!(request.contains("user-agent: signpost/"), "{request}");
    assert_eq!(probe(address, "http host=shop.example.com", LONG_TIMEOUT).await, Ok(()));
    let request = received.recv().await.unwrap();
    assert!(request.contains(&format!("host: shop.example.com:{}\r\n", address.port())), "{request}");
}

#[tokio::test]
async fn the_status_decides_however_long_the_page_is() {
    for (head, result) in [
        ("HTTP/1.1 200 OK\r\n\r\n", Ok(())),
        ("HTTP/1.1 200 OK\r\nContent-Length: 999999999999\r\n\r\n", Ok(())),
        (&*format!("HTTP/1.1 302 Found\r\nSet-Cookie: {}\r\n\r\n", "x".repeat(30_000)).leak(), Ok(())),
        ("HTTP/1.1 503 Service Unavailable\r\n\r\n", Err(ProbeFailure::Status(Some(503)))),
    ] {
        for pause in [Duration::ZERO, 2 * LONG_TIMEOUT] {
            let address = serve(HttpServer::new(head, &[b'x'; 12_000], usize::MAX, pause)).await;
            assert_eq!(probe(address, "http status=200-403", LONG_TIMEOUT).await, result, "{head:.40}");
        }
    }
}

#[tokio::test]
async fn endless_or_slow_headers_fail() {
    let forever = usize::MAX;
    let data = vec![b'x'; 10_000];
    let header = b"X-More: and more\r\n".repeat(50);
    for (head, piece) in
        [("HTTP/1.1 200 OK\r\n", &header), ("HTTP/1.1 ", &data), ("", &b"HTTP/1.1 100 Continue\r\n\r\n".repeat(500))]
    {
        let address = serve(HttpServer::new(head, piece, forever, Duration::ZERO)).await;
        // Both failures occur long before the timeout. Some responses become invalid before they are too
        // long.
        let result = probe(address, "http", LONG_TIMEOUT).await;
        assert!(matches!(result, Err(ProbeFailure::TooLong | ProbeFailure::InvalidResponse)), "{head}: {result:?}");
    }
    for (head, piece) in [("HTTP/1.1 200 OK\r\n", b"x"), ("", b"H")] {
        let address = serve(HttpServer::new(head, piece, forever, Duration::from_secs(60))).await;
        assert_eq!(probe(address, "http", SHORT_TIMEOUT).await, Err(ProbeFailure::Timeout), "{head}");
    }
    let address = serve(HttpServer::new("HTTP/1.1 200 OK\r\nX-Long: ", &data, forever, Duration::ZERO)).await;
    assert_eq!(probe(address, "http", LONG_TIMEOUT).await, Err(ProbeFailure::TooLong));
}

/// Server with only HTTP/2. It answers requests for `path` with a status and headers, and others with 404.
#[derive(Clone, Copy)]
struct Http2Server {
    path: &'static str,
    status: u16,
    headers: &'static [(&'static str, &'static str)],
}

impl Serve for Http2Server {
    async fn serve(&self, stream: impl AsyncRead + AsyncWrite + Send + Unpin) {
        let Ok(mut connection) = h2::server::handshake(stream).await else { return };
        while let Some(Ok((request, mut respond))) = connection.accept().await {
            assert_eq!(request.headers()[USER_AGENT], AGENT);
            let head = Response::builder().status(if request.uri().path() == self.path { self.status } else { 404 });
            let head = self.headers.iter().fold(head, |head, (name, value)| head.header(*name, *value));
            respond.send_response(head.body(()).unwrap(), true).unwrap();
        }
    }
}

#[tokio::test]
async fn an_http_probe_works_with_only_http2() {
    let server = Http2Server { path: "/", status: 200, headers: &[] };
    for (spec, address) in [("http", serve(server).await), ("https", serve(TlsServer::new(b"h2", server)).await)] {
        assert_eq!(probe(address, spec, LONG_TIMEOUT).await, Ok(()));
        let missing = probe(address, &format!("{spec} path=/other"), LONG_TIMEOUT).await;
        assert_eq!(missing, Err(ProbeFailure::Status(Some(404))));
    }
}

#[tokio::test]
async fn the_probe_of_a_grpc_route_tells_the_application_from_the_gateway() {
    for (status, headers, result) in [
        (200, &[("grpc-status", "12"), ("grpc-message", "unknown method")][..], Ok(())),
        (200, &[("grpc-status", "16")], Ok(())),
        (401, &[], Ok(())),
        (200, &[("grpc-status", "12")], Err(ProbeFailure::GrpcStatus(12))),
        (200, &[("grpc-status", "14"), ("grpc-message", "no healthy upstream")], Err(ProbeFailure::GrpcStatus(14))),
        (404, &[], Err(ProbeFailure::Status(Some(404)))),
        (200, &[], Err(ProbeFailure::InvalidResponse)),
    ] {
        let address = serve(Http2Server { path: "/shop.v1.Cart/SignpostProbe", status, headers }).await;
        assert_eq!(probe(address, "grpc route=shop.v1.Cart", LONG_TIMEOUT).await, result, "{status} {headers:?}");
    }
    for (services, works) in [(vec![("", 1)], true), (vec![], true), (vec![("", 2)], false)] {
        let address = serve(GrpcServer { services }).await;
        assert_eq!(probe(address, "grpc route=grpc.health.v1.Health", LONG_TIMEOUT).await.is_ok(), works);
    }
}

#[tokio::test]
async fn an_https_probe_accepts_any_certificate() {
    let address = serve(TlsServer::new(b"http/1.1", respond_once(OK))).await;
    assert_eq!(probe(address, "https", LONG_TIMEOUT).await, Ok(()));
    assert_eq!(probe(address, "https host=another.example", LONG_TIMEOUT).await, Ok(()), "the name does not match");
    assert_eq!(probe(address, "https status=500", LONG_TIMEOUT).await, Err(ProbeFailure::Status(Some(200))));
    assert!(probe(address, "http", LONG_TIMEOUT).await.is_err(), "the server expects TLS");
    let plain = serve(GrpcServer { services: Vec::new() }).await;
    assert_eq!(probe(plain, "https", LONG_TIMEOUT).await, Err(ProbeFailure::Tls));
    let silent = serve(HttpServer::new("", b"", 1, Duration::from_secs(600))).await;
    assert_eq!(probe(silent, "https", SHORT_TIMEOUT).await, Err(ProbeFailure::Timeout));
    let endless = HttpServer::new("HTTP/1.1 200 OK\r\n\r\n", &[b'x'; 1_000], usize::MAX, Duration::ZERO);
    let endless = serve(TlsServer::new(b"http/1.1", endless)).await;
    assert_eq!(probe(endless, "https", LONG_TIMEOUT).await, Ok(()));
}

#[tokio::test]
async fn a_grpc_probe_checks_the_status_of_the_service() {
    let grpc = GrpcServer { services: vec![("", 1), ("shop.v1.Cart", 2), ("shop.v1.Search", 1)] };
    let plain = serve(grpc.clone()).await;
    let secure = serve(TlsServer::new(b"h2", grpc)).await;
    for (spec, result) in [
        ("", Ok(())),
        (" service=shop.v1.Search", Ok(())),
        (" service=shop.v1.Search host=shop.example.com", Ok(())),
        (" service=shop.v1.Cart", Err(ProbeFailure::Status(None))),
        (" service=shop.v1.Unknown", Err(ProbeFailure::Status(None))),
    ] {
        assert_eq!(probe(plain, &format!("grpc{spec}"), LONG_TIMEOUT).await, result, "{spec}");
        assert_eq!(probe(secure, &format!("grpcs{spec}"), LONG_TIMEOUT).await, result, "{spec}");
    }
    assert_eq!(probe(plain, "grpcs", LONG_TIMEOUT).await, Err(ProbeFailure::Tls));
    // A server with another protocol.
    let http = serve(respond_once(OK)).await;
    assert_eq!(probe(http, "grpc", LONG_TIMEOUT).await, Err(ProbeFailure::InvalidResponse));
    let endless = serve(HttpServer::new("HTTP/1.1 200 OK\r\n\r\n", &[b'x'; 1_000], usize::MAX, Duration::ZERO)).await;
    assert!(matches!(
        probe(endless, "grpc", LONG_TIMEOUT).await,
        Err(ProbeFailure::TooLong | ProbeFailure::InvalidResponse)
    ));
    let silent = serve(HttpServer::new("", b"", 1, Duration::from_secs(600))).await;
    assert_eq!(probe(silent, "grpc", SHORT_TIMEOUT).await, Err(ProbeFailure::Timeout));
}
