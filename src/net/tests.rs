//! Tests with real sockets on the loopback interface. The queried name is in no zone, so the answer is always
//! REFUSED.

use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use signpost_core::model::{ClusterId, View, ViewRule};
use signpost_core::settings::{ClusterConfig, Config};
use signpost_core::table::Publisher;
use signpost_core::wire::{LOCAL_PROXY_HEADER, MAX_PROXY_HEADER, MAX_UDP_PAYLOAD};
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
        tcp_connections: 1024,
        tcp_connections_per_client: 32,
        tcp_idle: Duration::from_secs(10),
        tcp_idle_internal: Duration::from_secs(30),
        sync_wait: Duration::from_secs(30),
        lame_duck: Duration::ZERO,
        manifest_size: 1 << 20,
        manifest_files: 100,
        objects_per_cluster: 1000,
        endpoints_per_service: 1000,
    }
}

fn bound(address: &str, view: ViewRule) -> BoundListener {
    bind(&Listener::new(address.parse().unwrap(), view), &limits(), "listeners[0]").unwrap()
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
    let address = bound.address();
    let serving = bound.serve(reader, connections.clone(), Arc::clone(&metrics), stop.clone());
    TestListener { address, metrics, connections, stop, serving }
}

fn start(address: &str) -> TestListener {
    serve(bound(address, EXTERNAL), Connections::new(1024, 1024), CancellationToken::new())
}

fn start_streams(timing: StreamTiming, connections: Connections) -> TestListener {
    serve(bound("127.0.0.1:0", EXTERNAL).with_timing(timing), connections, CancellationToken::new())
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
fn query(id: u16) -> Vec<u8> {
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
    serve(bound, Connections::new(10, 10), stop).stop().await;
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
    let server = start_streams(NO_TIMEOUTS, Connections::new(10, 10));
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    exchange_tcp(&mut stream, 1).await;
    exchange_udp(&connect_udp(server.address), 2);
    let metrics = Arc::clone(&server.metrics);
    server.stop().await;
    assert_closed(&mut stream).await;
    assert_eq!((metrics.tcp().closed_count(CloseReason::Shutdown), metrics.tcp().open_connections()), (1, 0));
}

#[tokio::test]
async fn dropping_a_listener_ends_its_threads() {
    let server = start("127.0.0.1:0");
    exchange_udp(&connect_udp(server.address), 1);
    drop(server.serving);
    // The workers have ended when their sockets are closed and the address is free again.
    let listener = Listener::new(server.address, EXTERNAL);
    let waiting = async {
        while bind(&listener, &limits(), "listeners[0]").is_err() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    timeout(DEADLINE, waiting).await.expect("the sockets are closed");
}

#[tokio::test]
async fn a_worker_panic_is_reported() {
    let (_, sockets) = udp::bind("127.0.0.1:0".parse().unwrap(), 1, 1 << 16).unwrap();
    let socket = sockets.into_iter().next().unwrap();
    let (_, stopper) = udp::UdpWorker::new(socket, EXTERNAL.into(), empty_table(), 0, Metrics::new().udp_worker());
    let (sender, ended) = oneshot::channel();
    let thread = thread::spawn(move || {
        let _sender: oneshot::Sender<io::Result<()>> = sender;
        std::panic::resume_unwind(Box::new("as if it had panicked"));
    });
    let (stop, handed_over) = (CancellationToken::new(), Arc::default());
    let ended = supervise_worker("udp worker".to_owned(), thread, ended, stopper, stop, handed_over);
    let ended = timeout(DEADLINE, ended).await.unwrap();
    assert!(ended.error.is_some_and(|e| e.contains("panicked")));
}

#[tokio::test]
async fn pipelined_queries_are_answered_in_order() {
    let server = start_streams(NO_TIMEOUTS, Connections::new(10, 10));
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let all: Vec<u8> = (0..10_000).flat_map(|id| frame(&query(id))).collect();
    let (mut reader, mut writer) = stream.split();
    let write = async {
        // The size of these pieces matches no frame.
        for piece in all.chunks(1237) {
            writer.write_all(piece).await.unwrap();
        }
    };
    let read = async {
        for id in 0..10_000 {
            let mut message = vec![0; usize::from(reader.read_u16().await.unwrap())];
            reader.read_exact(&mut message).await.unwrap();
            assert_answers(&message, id);
        }
    };
    timeout(DEADLINE, async { tokio::join!(write, read) }).await.expect("the server answers all queries");
    assert_eq!(
        server.metric(r#"signpost_queries_total{rcode="REFUSED",transport="tcp",view="external",zone="none"}"#),
        10_000
    );
    server.stop().await;
}

#[tokio::test]
async fn slow_and_long_messages_are_answered() {
    let server = start_streams(NO_TIMEOUTS, Connections::new(10, 10));
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.set_nodelay(true).unwrap();
    for octet in frame(&query(1)) {
        stream.write_all(&[octet]).await.unwrap();
        tokio::task::yield_now().await;
    }
    assert_answers(&read_answer(&mut stream).await, 1);
    let mut longest = query(2);
    longest.resize(65_535, 0);
    stream.write_all(&frame(&longest)).await.unwrap();
    assert_answers(&read_answer(&mut stream).await, 2);
    exchange_tcp(&mut stream, 3).await;
    server.stop().await;
}

#[tokio::test]
async fn a_non_query_closes_the_connection_after_pending_answers() {
    let server = start_streams(NO_TIMEOUTS, Connections::new(10, 10));
    for (count, nonsense) in (1..).zip([&[][..], &[0; 11], &[0x80; 40]]) {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        let mut octets = frame(&query(1));
        octets.extend(frame(nonsense));
        octets.extend(frame(&query(2)));
        stream.write_all(&octets).await.unwrap();
        assert_answers(&read_answer(&mut stream).await, 1);
        assert_closed(&mut stream).await;
        drop(stream);
        server.wait_until_closed(CloseReason::NotAQuery, count).await;
    }
    server.stop().await;
}

#[tokio::test]
async fn closes_are_counted_by_reason() {
    let server = start_streams(NO_TIMEOUTS, Connections::new(10, 10));
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    exchange_tcp(&mut stream, 1).await;
    drop(stream);
    server.wait_until_closed(CloseReason::PeerClosed, 1).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(&frame(&query(1))[..9]).await.unwrap();
    drop(stream);
    server.wait_until_closed(CloseReason::ConnectionLost, 1).await;
    server.stop().await;
}

#[tokio::test]
async fn the_first_message_has_a_timeout() {
    let server = start_streams(StreamTiming { first_message: SHORT_TIMEOUT, ..NO_TIMEOUTS }, Connections::new(10, 10));
    let mut silent = TcpStream::connect(server.address).await.unwrap();
    let mut slow = TcpStream::connect(server.address).await.unwrap();
    slow.write_all(&frame(&query(1))[..9]).await.unwrap();
    assert_closed(&mut silent).await;
    assert_closed(&mut slow).await;
    server.wait_until_closed(CloseReason::FirstMessageTimeout, 2).await;
    server.stop().await;
}

#[tokio::test]
async fn later_messages_have_a_timeout() {
    let server = start_streams(StreamTiming { message: SHORT_TIMEOUT, ..NO_TIMEOUTS }, Connections::new(10, 10));
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    exchange_tcp(&mut stream, 1).await;
    stream.write_all(&[0]).await.unwrap();
    assert_closed(&mut stream).await;
    server.wait_until_closed(CloseReason::MessageTimeout, 1).await;
    // The second message starts in the same segment in which the first one ends.
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let mut octets = frame(&query(1));
    octets.extend(&frame(&query(2))[..20]);
    stream.write_all(&octets).await.unwrap();
    assert_answers(&read_answer(&mut stream).await, 1);
    assert_closed(&mut stream).await;
    server.wait_until_closed(CloseReason::MessageTimeout, 2).await;
    server.stop().await;
}

/// Lets this time pass for the server, after it has read everything that was sent.
async fn pass_time(duration: Duration) {
    tokio::time::pause();
    // In each sleep, the runtime first polls the sockets and then advances its clock.
    for _ in 0..5 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    tokio::time::sleep(duration).await;
    tokio::time::resume();
}

#[tokio::test]
async fn lost_segments_do_not_close_the_connection() {
    let server = start_streams(StreamTiming::new(EXTERNAL, &limits()), Connections::new(10, 10));
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    server.wait_until("an open connection", |s| s.connections.open() == 1).await;
    // The first message, and later ones that are interrupted in their length and in their header.
    for (id, received) in [(1, 0), (2, 1), (3, 9)] {
        let octets = frame(&query(id));
        stream.write_all(&octets[..received]).await.unwrap();
        pass_time(Duration::from_secs(4)).await;
        stream.write_all(&octets[received..]).await.unwrap();
        assert_answers(&read_answer(&mut stream).await, id);
    }
    stream.write_all(&[0]).await.unwrap();
    pass_time(Duration::from_secs(6)).await;
    assert_closed(&mut stream).await;
    server.wait_until_closed(CloseReason::MessageTimeout, 1).await;
    server.stop().await;
}

#[tokio::test]
async fn incomplete_messages_time_out_sooner_if_the_table_is_crowded() {
    let timing = StreamTiming { message_crowded: SHORT_TIMEOUT, ..NO_TIMEOUTS };
    let server = start_streams(timing, Connections::new(10, 10));
    let mut slow = Vec::new();
    for id in 0..8 {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        if id % 2 == 0 {
            exchange_tcp(&mut stream, id).await;
        }
        stream.write_all(&[0]).await.unwrap();
        slow.push(stream);
    }
    server.wait_until("eight open connections", |s| s.connections.open() == 8).await;
    let _ninth = TcpStream::connect(server.address).await.unwrap();
    server.wait_until("free connections", |s| s.connections.open() <= 6).await;
    let closed = [CloseReason::FirstMessageTimeout, CloseReason::MessageTimeout];
    assert!(closed.into_iter().map(|cause| server.metrics.tcp().closed_count(cause)).sum::<u64>() >= 3);
    server.stop().await;
}

#[tokio::test]
async fn an_idle_connection_is_closed() {
    let server = start_streams(StreamTiming { idle: SHORT_TIMEOUT, ..NO_TIMEOUTS }, Connections::new(10, 10));
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    exchange_tcp(&mut stream, 1).await;
    assert_closed(&mut stream).await;
    server.wait_until_closed(CloseReason::IdleTimeout, 1).await;
    server.stop().await;
}

#[tokio::test]
async fn idle_connections_are_closed_sooner_if_the_table_is_crowded() {
    let server = start_streams(StreamTiming { idle_crowded: SHORT_TIMEOUT, ..NO_TIMEOUTS }, Connections::new(10, 10));
    let mut streams = Vec::new();
    for id in 0..8 {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        exchange_tcp(&mut stream, id).await;
        streams.push(stream);
    }
    assert_eq!(server.connections.open(), 8);
    // The ninth connection shortens the time-out of those that already wait.
    streams.push(TcpStream::connect(server.address).await.unwrap());
    server.wait_until("free connections", |s| s.connections.open() <= 6).await;
    assert!(server.metrics.tcp().closed_count(CloseReason::IdleTimeout) >= 3);
    server.stop().await;
}

#[tokio::test]
async fn a_full_table_closes_the_connection_idle_longest() {
    let server = start_streams(NO_TIMEOUTS, Connections::new(2, 10));
    let mut streams = Vec::new();
    for id in 0..2 {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        exchange_tcp(&mut stream, id).await;
        streams.push(stream);
    }
    exchange_tcp(&mut streams[0], 3).await;
    // An incomplete message does not count as activity.
    streams[1].write_all(&[0]).await.unwrap();
    let mut third = TcpStream::connect(server.address).await.unwrap();
    exchange_tcp(&mut third, 4).await;
    assert_closed(&mut streams[1]).await;
    exchange_tcp(&mut streams[0], 5).await;
    server.wait_until_closed(CloseReason::Evicted, 1).await;
    assert_eq!(server.metrics.tcp().open_connections(), 2);
    server.stop().await;
}

#[tokio::test]
async fn connections_per_client_are_limited() {
    let server = start_streams(NO_TIMEOUTS, Connections::new(10, 2));
    let mut first = TcpStream::connect(server.address).await.unwrap();
    exchange_tcp(&mut first, 1).await;
    let mut second = TcpStream::connect(server.address).await.unwrap();
    exchange_tcp(&mut second, 2).await;
    let mut third = TcpStream::connect(server.address).await.unwrap();
    assert_closed(&mut third).await;
    exchange_tcp(&mut first, 3).await;
    server.wait_until_closed(CloseReason::ClientLimit, 1).await;
    server.stop().await;
}

#[tokio::test]
async fn on_internal_listeners_the_limit_is_per_address() {
    let inside = ViewRule::Fixed(View::Internal(ClusterId(0)));
    for (view, admitted) in [(inside, true), (EXTERNAL, false)] {
        let bound = bound("127.0.0.1:0", view).with_timing(NO_TIMEOUTS);
        let server = serve(bound, Connections::new(10, 1), CancellationToken::new());
        let mut one = connect_from("127.0.0.2", server.address).await;
        exchange_tcp(&mut one, 1).await;
        let mut neighbour = connect_from("127.0.0.3", server.address).await;
        if admitted {
            exchange_tcp(&mut neighbour, 2).await;
        } else {
            assert_closed(&mut neighbour).await;
        }
        server.stop().await;
    }
    assert_eq!(StreamTiming::new(inside, &limits()).idle, Duration::from_secs(30));
    assert_eq!(StreamTiming::new(EXTERNAL, &limits()).idle, Duration::from_secs(10));
}

#[tokio::test]
async fn a_peer_that_never_reads_does_not_delay_others() {
    let server = start_streams(StreamTiming { write: SHORT_TIMEOUT, ..NO_TIMEOUTS }, Connections::new(10, 10));
    let socket = TcpSocket::new_v4().unwrap();
    // With a small buffer, the server's send buffer fills up quickly.
    socket.set_recv_buffer_size(4096).unwrap();
    let mut unread = socket.connect(server.address).await.unwrap();
    let many: Vec<u8> = (0..1000).flat_map(|id| frame(&query(id))).collect();
    let flood = async { while unread.write_all(&many).await.is_ok() {} };
    let mut other = TcpStream::connect(server.address).await.unwrap();
    let others = async {
        for id in 0..100 {
            exchange_tcp(&mut other, id).await;
        }
    };
    timeout(DEADLINE, async { tokio::join!(flood, others) }).await.expect("the connection without reads is closed");
    server.wait_until_closed(CloseReason::AnswersUnread, 1).await;
    server.stop().await;
}

/// Starts a listener with these proxies and the view `bySource`. Clients in 192.0.2.0/24 and 2001:db8::/32 are inside
/// a cluster.
fn start_behind_proxies(address: &str, proxies: &[&str], connections: Connections) -> TestListener {
    let proxies = proxies.iter().map(|proxy| proxy.parse().unwrap()).collect();
    let listener = Listener { proxies, ..Listener::new(address.parse().unwrap(), ViewRule::BySource) };
    let client_cidrs = ["192.0.2.0/24", "2001:db8::/32"].map(|cidr| cidr.parse().unwrap()).to_vec();
    let cluster = ClusterConfig { client_cidrs, ..ClusterConfig::named("a") };
    let config = Config { limits: limits(), listeners: vec![listener.clone()], ..Config::with_clusters(vec![cluster]) };
    let reader = Publisher::new(Arc::new(config), &[], 0).1;
    let bound = bind(&listener, &limits(), "listeners[0]").unwrap().with_timing(NO_TIMEOUTS);
    serve_table(bound, reader, connections, CancellationToken::new())
}

/// Returns a PROXY header for a client, with `extra` octets after the addresses.
fn proxy_header(client: &str, extra: usize) -> Vec<u8> {
    let (family, mut content) = match client.parse::<IpAddr>().unwrap() {
        IpAddr::V4(client) => (0x12, [client.octets(), [198, 51, 100, 1]].concat()),
        IpAddr::V6(client) => (0x22, [client.octets(), [1; 16]].concat()),
    };
    content.extend([0x10, 0, 0, 53]);
    content.resize(content.len() + extra, 0);
    let length = u16::try_from(content.len()).unwrap().to_be_bytes();
    [&b"\r\n\r\n\0\r\nQUIT\n\x21"[..], &[family], &length, &content].concat()
}

/// Effect of a query on the metrics.
#[derive(Debug, Clone, Copy)]
enum Effect {
    /// The query is answered in this view.
    Answer(&'static str),
    /// The query is not answered, for this reason.
    Rejection(&'static str),
}

/// Returns peers, their PROXY headers, and the effects of queries with these headers. Only 127.0.0.2 is a proxy.
fn proxy_cases() -> Vec<(&'static str, Vec<u8>, Effect)> {
    let longest = MAX_PROXY_HEADER - proxy_header("192.0.2.7", 0).len();
    vec![
        ("127.0.0.2", proxy_header("192.0.2.7", 0), Effect::Answer("internal")),
        ("127.0.0.2", proxy_header("192.0.2.7", longest), Effect::Answer("internal")),
        ("127.0.0.2", proxy_header("2001:db8::7", 9), Effect::Answer("internal")),
        ("127.0.0.2", proxy_header("203.0.113.7", 0), Effect::Answer("external")),
        ("127.0.0.2", LOCAL_PROXY_HEADER.to_vec(), Effect::Answer("external")),
        ("127.0.0.2", proxy_header("192.0.2.7", longest + 1), Effect::Rejection("long_proxy_header")),
        ("127.0.0.2", Vec::new(), Effect::Rejection("proxy_header")),
        ("127.0.0.3", Vec::new(), Effect::Answer("external")),
        ("127.0.0.3", proxy_header("192.0.2.7", 0), Effect::Rejection("unknown_proxy")),
    ]
}

fn answer_metric(transport: &str, view: &str) -> String {
    format!(r#"signpost_queries_total{{rcode="REFUSED",transport="{transport}",view="{view}",zone="none"}}"#)
}

#[tokio::test]
async fn datagrams_of_proxies_have_headers() {
    for address in ["127.0.0.1:0", "0.0.0.0:0"] {
        let server = start_behind_proxies(address, &["127.0.0.2/32"], Connections::new(10, 10));
        for (id, (peer, header, effect)) in (0..).zip(proxy_cases()) {
            let metric = match effect {
                Effect::Answer(view) => answer_metric("udp", view),
                Effect::Rejection(cause) => format!(r#"signpost_queries_dropped_total{{cause="{cause}"}}"#),
            };
            let before = server.metric(&metric);
            let socket = UdpSocket::bind((peer, 0)).unwrap();
            socket.set_read_timeout(Some(DEADLINE)).unwrap();
            socket.connect(("127.0.0.1", server.address.port())).unwrap();
            // No server accepts longer queries over UDP.
            let mut message = query(id);
            message.resize(MAX_UDP_PAYLOAD, 0);
            socket.send(&[header, message].concat()).unwrap();
            if let Effect::Answer(_) = effect {
                let mut buffer = [0; 2048];
                let length = socket.recv(&mut buffer).expect("the server answers");
                assert_answers(&buffer[..length], id);
            }
            server.wait_until(&format!("{peer}: {effect:?}"), |s| s.metric(&metric) == before + 1).await;
        }
        assert_eq!(server.sum("signpost_queries_total") + server.sum("signpost_queries_dropped_total"), 9);
        assert_eq!(server.metric("signpost_udp_send_errors_total"), 0);
        server.stop().await;
    }
}

#[tokio::test]
async fn a_proxy_and_its_client_can_have_different_address_families() {
    let server = start_behind_proxies("[::1]:0", &["::1/128"], Connections::new(10, 10));
    let socket = connect_udp(server.address);
    for (id, client) in (0..).zip(["192.0.2.7", "2001:db8::7", "::ffff:192.0.2.7"]) {
        socket.send(&[proxy_header(client, 0), query(id)].concat()).unwrap();
        let mut buffer = [0; 2048];
        let length = socket.recv(&mut buffer).expect("the server answers");
        assert_answers(&buffer[..length], id);
    }
    server.wait_until("internal answers", |s| s.metric(&answer_metric("udp", "internal")) == 3).await;
    server.stop().await;
}

/// Connects from this address.
async fn connect_from(peer: &str, server: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::new(peer.parse().unwrap(), 0)).unwrap();
    socket.connect(server).await.unwrap()
}

#[tokio::test]
async fn connections_of_proxies_start_with_a_header() {
    let server = start_behind_proxies("127.0.0.1:0", &["127.0.0.2/32"], Connections::new(10, 10));
    for (peer, header, effect) in proxy_cases() {
        let mut stream = connect_from(peer, server.address).await;
        let metric = match effect {
            Effect::Answer(view) => answer_metric("tcp", view),
            Effect::Rejection(cause) => format!(r#"signpost_tcp_connections_closed_total{{cause="{cause}"}}"#),
        };
        let before = server.metric(&metric);
        let queries = [frame(&query(1)), frame(&query(2))].concat();
        stream.write_all(&[header, queries].concat()).await.unwrap();
        let expected = match effect {
            Effect::Answer(_) => {
                assert_answers(&read_answer(&mut stream).await, 1);
                assert_answers(&read_answer(&mut stream).await, 2);
                exchange_tcp(&mut stream, 3).await;
                before + 3
            }
            Effect::Rejection(_) => {
                assert_closed(&mut stream).await;
                before + 1
            }
        };
        server.wait_until(&format!("{peer}: {effect:?}"), |s| s.metric(&metric) == expected).await;
    }
    server.stop().await;
}

#[tokio::test]
async fn a_header_may_arrive_in_parts() {
    let server = start_behind_proxies("127.0.0.1:0", &["127.0.0.2/32"], Connections::new(10, 10));
    let mut stream = connect_from("127.0.0.2", server.address).await;
    stream.set_nodelay(true).unwrap();
    for octet in [proxy_header("192.0.2.7", 5), frame(&query(1))].concat() {
        stream.write_all(&[octet]).await.unwrap();
        tokio::task::yield_now().await;
    }
    assert_answers(&read_answer(&mut stream).await, 1);
    assert_eq!(server.metric(&answer_metric("tcp", "internal")), 1);
    // The stop does not wait for the rest of a header.
    let mut slow = connect_from("127.0.0.2", server.address).await;
    slow.write_all(b"\r\n").await.unwrap();
    server.stop().await;
    assert_closed(&mut slow).await;
}

#[tokio::test]
async fn connections_are_limited_per_client_of_a_proxy() {
    let server = start_behind_proxies("127.0.0.1:0", &["127.0.0.2/32"], Connections::new(10, 1));
    let connect = async |client: &str, id| {
        let mut stream = connect_from("127.0.0.2", server.address).await;
        stream.write_all(&[proxy_header(client, 0), frame(&query(id))].concat()).await.unwrap();
        stream
    };
    let mut first = connect("192.0.2.7", 1).await;
    assert_answers(&read_answer(&mut first).await, 1);
    // On this listener, a /24 network counts as one client.
    let mut neighbour = connect("192.0.2.8", 2).await;
    assert_closed(&mut neighbour).await;
    server.wait_until_closed(CloseReason::ClientLimit, 1).await;
    let mut other = connect("203.0.113.7", 3).await;
    assert_answers(&read_answer(&mut other).await, 3);
    server.stop().await;
}

#[track_caller]
fn assert_bind_error(listener: SocketAddr, sentence: &str) {
    match bind(&Listener::new(listener, EXTERNAL), &limits(), "listeners[0]") {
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
    let BoundListener { udp, tcp, .. } = holder;
    drop(udp);
    assert_bind_error(address, &sentence("tcp"));
    drop(tcp);
    let again = bind(&Listener::new(address, EXTERNAL), &limits(), "listeners[0]").unwrap();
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
