//! Tests with real sockets on the loopback interface. The queried name is in no zone, so the answer is always
//! REFUSED.

mod proxies;
mod streams;

use std::net::UdpSocket;
use std::time::Duration;

use signpost_core::dns::wire::{LOCAL_PROXY_HEADER, MAX_PROXY_HEADER, MAX_UDP_PAYLOAD};
use signpost_core::model::{ClusterId, View, ViewRule};
use signpost_core::settings::{ClusterConfig, Config};
use signpost_core::table::Publisher;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use super::*;
use crate::metrics::CloseReason;

/// Longest duration of any step on a loaded machine.
const DEADLINE: Duration = Duration::from_secs(30);
/// Time-out that must not end during a test.
const NO_TIMEOUT: Duration = Duration::from_secs(3600);
/// Time-out whose end a test checks.
const SHORT_TIMEOUT: Duration = Duration::from_millis(100);
const EXTERNAL: ViewRule = ViewRule::Fixed(View::External);
const NO_TIMEOUTS: StreamTiming = StreamTiming {
    first_message: NO_TIMEOUT,
    message: NO_TIMEOUT,
    message_crowded: NO_TIMEOUT,
    idle: NO_TIMEOUT,
    idle_crowded: NO_TIMEOUT,
    write: NO_TIMEOUT,
    stop: Duration::from_secs(1),
};

pub(super) fn empty_table() -> TableReader {
    let config = Config { limits: limits(), ..Config::with_clusters(Vec::new()) };
    Publisher::new(Arc::new(config), &[], 0).1
}

fn limits() -> Limits {
    Limits {
        udp_workers: 2,
        udp_receive_buffer: 1 << 20,
        objects_per_cluster: 1000,
        endpoints_per_service: 1000,
        ..Limits::default()
    }
}

fn bound(address: &str, view: ViewRule) -> BoundListener {
    bind(&Listener::new(address.parse().unwrap(), view), &limits(), "listeners[0]", &Default::default()).unwrap()
}

struct TestListener {
    address: SocketAddr,
    metrics: Arc<Metrics>,
    connections: Connections,
    stop: CancellationToken,
    serving: RunningListener,
}

fn serve(bound: BoundListener, connections: Connections, stop: CancellationToken) -> TestListener {
    serve_table(bound, empty_table(), connections, stop)
}

fn serve_table(
    bound: BoundListener,
    reader: TableReader,
    connections: Connections,
    stop: CancellationToken,
) -> TestListener {
    let metrics = Metrics::new();
    let resources = Resources { reader, metrics: Arc::clone(&metrics), query_log: None };
    let address = bound.address();
    let serving = bound.serve(&resources, connections.clone(), stop.clone());
    TestListener { address, metrics, connections, stop, serving }
}

fn start(address: &str) -> TestListener {
    serve(bound(address, EXTERNAL), Connections::new(1024, Some(1024)), CancellationToken::new())
}

fn start_streams(timing: StreamTiming, connections: Connections) -> TestListener {
    serve(bound("127.0.0.1:0", EXTERNAL).with_timing(timing), connections, CancellationToken::new())
}

/// Starts a listener as with the sockets of systemd. `stop` is the time that connections get when it stops.
fn start_activated(stop: Duration) -> TestListener {
    let bound = BoundListener { is_activated: true, ..bound("127.0.0.1:0", EXTERNAL) };
    serve(
        bound.with_timing(StreamTiming { stop, ..NO_TIMEOUTS }),
        Connections::new(10, Some(10)),
        CancellationToken::new(),
    )
}

impl TestListener {
    async fn stop(self) {
        self.stop.cancel();
        let failed = timeout(DEADLINE, self.serving.join()).await.expect("all threads and tasks end");
        assert_eq!(failed, []);
    }

    fn metric(&self, line: &str) -> u64 {
        let text = self.metrics.text().unwrap();
        let value = text.lines().find_map(|l| l.strip_prefix(line)).unwrap_or_else(|| panic!("no {line} in\n{text}"));
        value.trim().parse().unwrap()
    }

    fn sum(&self, family: &str) -> u64 {
        let text = self.metrics.text().unwrap();
        let lines = text.lines().filter(|l| l.starts_with(family));
        lines.map(|l| l.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    }

    async fn wait_until(&self, what: &str, condition: impl Fn(&TestListener) -> bool) {
        let waiting = async {
            while !condition(self) {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        assert!(
            timeout(DEADLINE, waiting).await.is_ok(),
            "expected {what}, found these metrics:\n{}",
            self.metrics.text().unwrap()
        );
    }

    async fn wait_until_closed(&self, cause: CloseReason, count: u64) {
        self.wait_until(&format!("{count} × {cause:?}"), |s| s.metrics.tcp().closed_count(cause) == count).await;
    }
}

/// Returns a query for `nowhere. A IN`.
pub(super) fn query(id: u16) -> Vec<u8> {
    let mut q = id.to_be_bytes().to_vec();
    q.extend_from_slice(b"\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x07nowhere\x00\x00\x01\x00\x01");
    q
}

fn frame(message: &[u8]) -> Vec<u8> {
    let mut f = u16::try_from(message.len()).unwrap().to_be_bytes().to_vec();
    f.extend_from_slice(message);
    f
}

#[track_caller]
fn assert_answers(answer: &[u8], id: u16) {
    assert!(answer.len() >= 12, "{answer:?}");
    assert_eq!(answer[..2], id.to_be_bytes());
    assert_eq!(answer[2] & 0x80, 0x80, "QR");
}

fn connect_udp(server: SocketAddr) -> UdpSocket {
    let local: IpAddr = if server.is_ipv6() { "::1".parse().unwrap() } else { "127.0.0.1".parse().unwrap() };
    let socket = UdpSocket::bind((local, 0)).unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    socket.connect(server).unwrap();
    socket
}

fn exchange_udp(socket: &UdpSocket, id: u16) {
    socket.send(&query(id)).unwrap();
    let mut buffer = [0; 2048];
    let length = socket.recv(&mut buffer).expect("the server answers");
    assert_answers(&buffer[..length], id);
    assert_eq!(buffer[3] & 0x0f, 5, "REFUSED");
}

/// Connects from this address.
async fn connect_from(peer: &str, server: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::new(peer.parse().unwrap(), 0)).unwrap();
    socket.connect(server).await.unwrap()
}

async fn read_answer(stream: &mut TcpStream) -> Vec<u8> {
    let reading = async {
        let mut message = vec![0; usize::from(stream.read_u16().await?)];
        stream.read_exact(&mut message).await?;
        io::Result::Ok(message)
    };
    timeout(DEADLINE, reading).await.expect("the server answers before the deadline").expect("the answer is complete")
}

async fn exchange_tcp(stream: &mut TcpStream, id: u16) {
    stream.write_all(&frame(&query(id))).await.unwrap();
    assert_answers(&read_answer(stream).await, id);
}

/// Checks that the server closes the connection without sending another octet.
async fn assert_closed(stream: &mut TcpStream) {
    let mut octet = [0];
    match timeout(DEADLINE, stream.read(&mut octet))
        .await
        .expect("the server closes the connection before the deadline")
    {
        Ok(0) | Err(_) => {}
        Ok(_) => panic!("expected the end of the connection, received data"),
    }
}

#[tokio::test]
async fn udp_queries_are_answered_and_counted() {
    let server = start("127.0.0.1:0");
    // Each query has its own source port, so that both workers get some.
    for id in 0..50 {
        exchange_udp(&connect_udp(server.address), id);
    }
    let one = connect_udp(server.address);
    for ignored in [&[][..], &[0; 11], &[0x80; 40], &[0; 3000]] {
        one.send(ignored).unwrap();
    }
    exchange_udp(&one, 50);
    server
        .wait_until("all 55", |s| s.sum("signpost_queries_total") + s.sum("signpost_queries_dropped_total") == 55)
        .await;
    assert_eq!(
        server.metric(r#"signpost_queries_total{rcode="REFUSED",transport="udp",view="external",zone="none"}"#),
        51
    );
    assert_eq!(server.metric(r#"signpost_queries_dropped_total{cause="short"}"#), 2);
    assert_eq!(server.metric(r#"signpost_queries_dropped_total{cause="response"}"#), 1);
    assert_eq!(server.metric(r#"signpost_queries_dropped_total{cause="oversized"}"#), 1);
    assert_eq!(server.metric("signpost_udp_send_errors_total"), 0);
    server.stop().await;
}

#[tokio::test]
async fn ipv6_clients_are_answered() {
    let server = start("[::1]:0");
    exchange_udp(&connect_udp(server.address), 1);
    exchange_tcp(&mut TcpStream::connect(server.address).await.unwrap(), 2).await;
    server.stop().await;
}

#[tokio::test]
async fn a_wildcard_socket_answers_from_the_queried_address() {
    let server = start("0.0.0.0:0");
    let port = server.address.port();
    for queried in ["127.0.0.1", "127.1.2.3"] {
        // A connected socket receives only answers from the address that it queried.
        exchange_udp(&connect_udp(SocketAddr::new(queried.parse().unwrap(), port)), 7);
    }
    let broadcaster = UdpSocket::bind("127.0.0.1:0").unwrap();
    broadcaster.set_broadcast(true).unwrap();
    broadcaster.send_to(&query(8), ("127.255.255.255", port)).unwrap();
    let dropped = r#"signpost_queries_dropped_total{cause="destination_address"}"#;
    // The kernel delivers a copy to each worker.
    server.wait_until("the broadcast", |s| s.metric(dropped) == 2).await;
    let both_families = start(&format!("[::]:{port}"));
    exchange_udp(&connect_udp(SocketAddr::new("::1".parse().unwrap(), port)), 9);
    both_families.stop().await;
    server.stop().await;
}

#[tokio::test]
async fn queries_that_arrived_before_the_stop_are_answered() {
    let bound = bound("127.0.0.1:0", EXTERNAL);
    let address = bound.address();
    let sockets: Vec<_> = (0..100).map(|_| connect_udp(address)).collect();
    for (id, socket) in (0..).zip(&sockets) {
        socket.send(&query(id)).unwrap();
    }
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&frame(&query(100))).await.unwrap();
    let stop = CancellationToken::new();
    stop.cancel();
    serve(bound, Connections::new(10, Some(10)), stop).stop().await;
    let mut buffer = [0; 2048];
    for (id, socket) in (0..).zip(&sockets) {
        let length = socket.recv(&mut buffer).expect("the server answers");
        assert_answers(&buffer[..length], id);
    }
    assert_answers(&read_answer(&mut stream).await, 100);
    assert_closed(&mut stream).await;
}

#[tokio::test]
async fn the_stop_ends_idle_workers_and_connections() {
    let server = start_streams(NO_TIMEOUTS, Connections::new(10, Some(10)));
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    exchange_tcp(&mut stream, 1).await;
    exchange_udp(&connect_udp(server.address), 2);
    let metrics = Arc::clone(&server.metrics);
    server.stop().await;
    assert_closed(&mut stream).await;
    assert_eq!((metrics.tcp().closed_count(CloseReason::Shutdown), metrics.tcp().open_connections()), (1, 0));
}

#[tokio::test]
async fn first_and_partly_received_queries_are_answered_before_a_restart() {
    let server = start_activated(NO_TIMEOUT);
    let connect = || async { TcpStream::connect(server.address).await.unwrap() };
    let mut new = connect().await;
    let mut partial = connect().await;
    let mut idle = connect().await;
    let second = frame(&query(2));
    partial.write_all(&[&frame(&query(1)), &second[..5]].concat()).await.unwrap();
    assert_answers(&read_answer(&mut partial).await, 1);
    exchange_tcp(&mut idle, 3).await;
    server.stop.cancel();
    assert_closed(&mut idle).await;
    // The server waits 250 ms for the end of this connection. Without socket activation, it closes the others in this time.
    server.wait_until("the end of the idle connection", |s| s.metrics.tcp().open_connections() <= 2).await;
    exchange_udp(&connect_udp(server.address), 5);
    exchange_tcp(&mut new, 4).await;
    partial.write_all(&second[5..]).await.unwrap();
    assert_answers(&read_answer(&mut partial).await, 2);
    assert_closed(&mut new).await;
    assert_closed(&mut partial).await;
    server.stop().await;
}

#[tokio::test]
async fn an_unfinished_query_delays_a_restart_for_a_limited_time() {
    let server = start_activated(SHORT_TIMEOUT);
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(&[&frame(&query(1))[..], &[0]].concat()).await.unwrap();
    assert_answers(&read_answer(&mut stream).await, 1);
    server.stop().await;
    assert_closed(&mut stream).await;
}

#[tokio::test]
async fn dropping_a_listener_ends_its_threads() {
    let server = start("127.0.0.1:0");
    exchange_udp(&connect_udp(server.address), 1);
    drop(server.serving);
    // The workers have ended when their sockets are closed and the address is free again.
    let listener = Listener::new(server.address, EXTERNAL);
    let waiting = async {
        while bind(&listener, &limits(), "listeners[0]", &Default::default()).is_err() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    timeout(DEADLINE, waiting).await.expect("the sockets are closed");
}

#[tokio::test]
async fn a_worker_panic_is_reported() {
    let (_, sockets) = udp::bind("127.0.0.1:0".parse().unwrap(), 1, 1 << 16).unwrap();
    let socket = sockets.into_iter().next().unwrap();
    let handler = AnswerHandler::new(EXTERNAL.into(), empty_table(), 0, Metrics::new().udp_worker());
    let (_, stopper) = udp::UdpWorker::new(socket, handler);
    let (sender, ended) = oneshot::channel();
    let thread = thread::spawn(move || {
        let _sender: oneshot::Sender<io::Result<()>> = sender;
        std::panic::resume_unwind(Box::new("as if it had panicked"));
    });
    let ended = WorkerThread { thread, ended, stopper }.supervise(CancellationToken::new());
    let ended = timeout(DEADLINE, ended).await.unwrap();
    assert!(ended.is_err_and(|error| error.to_string().contains("panicked")));
}

#[track_caller]
fn assert_bind_error(listener: SocketAddr, sentence: &str) {
    match bind(&Listener::new(listener, EXTERNAL), &limits(), "listeners[0]", &Default::default()) {
        Ok(_) => panic!("expected an error, but {listener} was bound"),
        Err(error) => assert_eq!(error.to_string(), sentence),
    }
}

#[test]
fn a_port_in_use_is_an_error() {
    let holder = bound("127.0.0.1:0", EXTERNAL);
    let address = holder.address();
    let sentence =
        |transport| format!("another process listens on {address}/{transport}; stop it or change listeners[0]");
    assert_bind_error(address, &sentence("udp"));
    let BoundListener { udp, acceptor: tcp, .. } = holder;
    drop(udp);
    assert_bind_error(address, &sentence("tcp"));
    drop(tcp);
    let again = bind(&Listener::new(address, EXTERNAL), &limits(), "listeners[0]", &Default::default()).unwrap();
    assert_eq!(again.address(), address);
}

#[test]
fn bind_errors_suggest_a_solution() {
    assert_bind_error(
        "192.0.2.1:5300".parse().unwrap(),
        "no network interface has the address 192.0.2.1; add it to one or change listeners[0]",
    );
    let error = |address: &str, errno| {
        BindError {
            address: address.parse().unwrap(),
            transport: Transport::Udp,
            key: "listeners[1]".to_owned(),
            source: io::Error::from_raw_os_error(errno),
        }
        .to_string()
    };
    assert_eq!(
        error("0.0.0.0:53", libc::EACCES),
        "no permission to listen on 0.0.0.0:53/udp: a port below 1024 needs CAP_NET_BIND_SERVICE; grant it or give \
         listeners[1] a port from 1024 on"
    );
    assert!(error("[::1]:5300", libc::EAFNOSUPPORT).starts_with("this host has no IPv6"));
    assert!(error("127.0.0.1:5300", libc::ENOMEM).contains("(listeners[1])"));
}
