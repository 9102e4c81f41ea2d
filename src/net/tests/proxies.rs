//! Listeners with proxies (PROXY protocol).

use super::*;

/// Starts a listener with these proxies and the view `bySource`. Clients in 192.0.2.0/24 and 2001:db8::/32 are inside
/// a cluster.
fn start_behind_proxies(address: &str, proxies: &[&str], connections: Connections) -> TestListener {
    let proxies = proxies.iter().map(|proxy| proxy.parse().unwrap()).collect();
    let listener = Listener { proxies, ..Listener::new(address.parse().unwrap(), ViewRule::BySource) };
    let client_cidrs = ["192.0.2.0/24", "2001:db8::/32"].map(|cidr| cidr.parse().unwrap()).to_vec();
    let cluster = ClusterConfig { client_cidrs, ..ClusterConfig::named("a") };
    let config = Config { limits: limits(), listeners: vec![listener.clone()], ..Config::with_clusters(vec![cluster]) };
    let reader = Publisher::new(Arc::new(config), &[], 0).1;
    let bound = bind(&listener, &limits(), "listeners[0]", &Default::default()).unwrap().with_timing(NO_TIMEOUTS);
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
        let server = start_behind_proxies(address, &["127.0.0.2/32"], Connections::new(10, Some(10)));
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
    let server = start_behind_proxies("[::1]:0", &["::1/128"], Connections::new(10, Some(10)));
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

#[tokio::test]
async fn connections_of_proxies_start_with_a_header() {
    let server = start_behind_proxies("127.0.0.1:0", &["127.0.0.2/32"], Connections::new(10, Some(10)));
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
    let server = start_behind_proxies("127.0.0.1:0", &["127.0.0.2/32"], Connections::new(10, Some(10)));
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

/// Connects as the proxy 127.0.0.2, and sends a query of this client.
async fn query_through_proxy(server: SocketAddr, client: &str, id: u16) -> TcpStream {
    let mut stream = connect_from("127.0.0.2", server).await;
    stream.write_all(&[proxy_header(client, 0), frame(&query(id))].concat()).await.unwrap();
    stream
}

#[tokio::test]
async fn connections_are_limited_per_client_of_a_proxy() {
    let server = start_behind_proxies("127.0.0.1:0", &["127.0.0.2/32"], Connections::new(10, Some(1)));
    let connect = |client, id| query_through_proxy(server.address, client, id);
    let mut first = connect("198.51.100.7", 1).await;
    assert_answers(&read_answer(&mut first).await, 1);
    // Outside the clusters, a /24 network counts as one client.
    let mut neighbour = connect("198.51.100.8", 2).await;
    assert_closed(&mut neighbour).await;
    server.wait_until_closed(CloseReason::ClientLimit, 1).await;
    let mut other = connect("203.0.113.7", 3).await;
    assert_answers(&read_answer(&mut other).await, 3);
    server.stop().await;
}

#[tokio::test]
async fn a_client_of_a_proxy_at_its_limit_evicts_nobody() {
    let server = start_behind_proxies("127.0.0.1:0", &["127.0.0.2/32"], Connections::new(2, Some(1)));
    let connect = |client, id| query_through_proxy(server.address, client, id);
    let mut idle = connect("203.0.113.7", 1).await;
    assert_answers(&read_answer(&mut idle).await, 1);
    let mut attacker = connect("192.0.2.7", 2).await;
    assert_answers(&read_answer(&mut attacker).await, 2);
    // Some proxies send the header only with the first octets of the client.
    let _silent = connect_from("127.0.0.2", server.address).await;
    assert_closed(&mut connect("192.0.2.7", 3).await).await;
    server.wait_until_closed(CloseReason::ClientLimit, 1).await;
    exchange_tcp(&mut idle, 4).await;
    // A client below its limit still gets the place of the connection that has been idle longest.
    assert_answers(&read_answer(&mut connect("198.51.100.7", 5).await).await, 5);
    assert_closed(&mut attacker).await;
    server.wait_until_closed(CloseReason::Evicted, 1).await;
    server.stop().await;
}
