//! Counters of queries, the query log and logs in JSON.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use hickory_proto::rr::RecordType;
use rustix::process::Signal;
use signpost_testkit::demo::{DEADLINE, Demo, DemoServer, SERVICE, addresses, encode_query, send_query};
use signpost_testkit::signpost::ZONE;
use signpost_testkit::{check_equal, loopback, wait_for};

/// Returns queries with the label `rcode` under which each is counted.
fn queries() -> [(String, RecordType, &'static str); 6] {
    [
        (SERVICE.to_owned(), RecordType::A, "NOERROR"),
        (format!("_client._tcp.{SERVICE}"), RecordType::SRV, "NOERROR"),
        (SERVICE.to_owned(), RecordType::AAAA, "NODATA"),
        (format!("nothing.my-namespace.{ZONE}"), RecordType::A, "NXDOMAIN"),
        ("www.example.net".to_owned(), RecordType::A, "REFUSED"),
        // NXNAME (RFC 9824) is not a valid query type.
        (SERVICE.to_owned(), RecordType::from(128), "FORMERR"),
    ]
}

fn send_query_over_tcp(stream: &mut TcpStream, name: &str, rtype: RecordType) {
    let message = encode_query(7, name, rtype);
    let mut frame = (message.len() as u16).to_be_bytes().to_vec();
    frame.extend(message);
    stream.write_all(&frame).expect("the server reads");
    let mut length = [0; 2];
    stream.read_exact(&mut length).expect("the server answers");
    let mut answer = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut answer).expect("the answer is complete");
}

#[test]
fn queries_are_counted_by_their_outcome() {
    let server = DemoServer::demo();
    let mut want = std::collections::BTreeMap::new();
    let views = [("external", server.ports.external), ("internal", server.ports.internal)];
    for (view, port) in views {
        for (n, (name, rtype, rcode)) in queries().iter().enumerate() {
            // Each query is sent a different number of times, so that no two counters can be confused.
            for _ in 0..=n {
                send_query(loopback(port), name, *rtype).expect("an answer");
            }
            let mut stream = TcpStream::connect(loopback(port)).expect("the server accepts connections");
            stream.set_read_timeout(Some(Duration::from_secs(5))).expect("the timeout is not zero");
            for _ in 0..n + 3 {
                send_query_over_tcp(&mut stream, name, *rtype);
            }
            for (transport, count) in [("udp", n + 1), ("tcp", n + 3)] {
                let zone = if *rcode == "REFUSED" { "none".to_owned() } else { format!("{ZONE}.") };
                let labels = format!(r#"rcode="{rcode}",transport="{transport}",view="{view}",zone="{zone}""#);
                let key = format!("signpost_queries_total{{{labels}}}");
                *want.entry(key).or_insert(0.0) += count as f64;
            }
        }
    }
    // A counter can change after the answer was received.
    wait_for("all queries are counted", DEADLINE, || {
        let metrics = server.metrics();
        let got = metrics.into_iter().filter(|(k, v)| k.starts_with("signpost_queries_total") && *v > 0.0);
        check_equal(got.collect::<std::collections::BTreeMap<_, _>>(), want.clone())
    });
    let dropped = || -> f64 {
        server.metrics().iter().filter(|(k, _)| k.starts_with("signpost_queries_dropped_total")).map(|(_, v)| v).sum()
    };
    assert_eq!(dropped(), 0.0);
    // Responses and incomplete headers are dropped and counted.
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").expect("an ephemeral port");
    let mut response = encode_query(1, SERVICE, RecordType::A);
    response[2] |= 0x80;
    for datagram in [&response[..], &response[..11]] {
        socket.send_to(datagram, loopback(server.ports.external)).expect("the datagram is sent");
    }
    wait_for("two datagrams are counted as dropped", DEADLINE, || check_equal(dropped(), 2.0));
    assert_eq!(server.metric(r#"signpost_queries_dropped_total{cause="response"}"#), 1.0);
    assert_eq!(server.metric(r#"signpost_queries_dropped_total{cause="short"}"#), 1.0);
    for cluster in 1..4 {
        assert_eq!(server.metric(&format!(r#"signpost_cluster_synced{{cluster="cluster-{cluster}"}}"#)), 1.0);
    }
}

#[test]
fn the_json_log_has_no_lines_for_queries() {
    let server = DemoServer::start(Demo::new(), &["--log-format", "json"]);
    let before = server.log();
    for line in &before {
        let value: serde_json::Value = serde_json::from_str(line).unwrap_or_else(|e| panic!("{e}: {line}"));
        for field in ["timestamp", "level", "message"] {
            assert!(value.get(field).is_some_and(serde_json::Value::is_string), "{field} in {line}");
        }
    }
    assert!(before.iter().any(|line| line.contains("\"ready\"")), "{before:?}");
    for (name, rtype, _) in queries() {
        for port in [server.ports.external, server.ports.internal] {
            send_query(loopback(port), &name, rtype).expect("an answer");
        }
    }
    let total = |server: &DemoServer| -> f64 {
        server.metrics().iter().filter(|(k, _)| k.starts_with("signpost_queries_total")).map(|(_, v)| v).sum()
    };
    wait_for("all queries are counted", DEADLINE, || check_equal(total(&server), 12.0));
    assert_eq!(server.log(), before);
}

/// Samples above the limit are counted and dropped; their queries are answered as usual.
#[test]
fn the_query_log_can_be_limited_disabled_and_enabled_again() {
    let demo = Demo::new();
    demo.write_config(&(demo.read_config() + "\nqueryLog: {oneIn: 1, perSecond: 20}\n"));
    let server = DemoServer::start(demo, &["--log-format", "json"]);
    let logged = || -> Vec<serde_json::Value> {
        let lines = server.log().into_iter().filter(|line| line.contains("signpost::query"));
        lines.map(|line| serde_json::from_str(&line).unwrap_or_else(|e| panic!("{e}: {line}"))).collect()
    };
    let answer = send_query(loopback(server.ports.external), SERVICE, RecordType::A).expect("an answer");
    let mut stream = TcpStream::connect(loopback(server.ports.internal)).expect("the server accepts connections");
    stream.set_read_timeout(Some(Duration::from_secs(5))).expect("the timeout is not zero");
    send_query_over_tcp(&mut stream, "nothing.example", RecordType::AAAA);
    let fields = |entry: &serde_json::Value| {
        ["transport", "view", "name", "type", "rcode"].map(|field| entry[field].as_str().unwrap_or("-").to_owned())
    };
    let service = format!("{SERVICE}.");
    let expected = vec![
        ["udp", "external", &*service, "A", "NOERROR"].map(str::to_owned),
        ["tcp", "internal", "nothing.example.", "AAAA", "REFUSED"].map(str::to_owned),
    ];
    wait_for("both queries are logged", DEADLINE, || {
        check_equal(logged().iter().map(fields).collect::<Vec<_>>(), expected.clone())
    });
    let entry = &logged()[0];
    assert!(entry["client"].as_str().is_some_and(|client| client.starts_with("127.0.0.1:")), "{entry}");
    for address in addresses(&answer) {
        assert!(entry["answers"].as_str().is_some_and(|text| text.contains(&address)), "{address}: {entry}");
    }
    for _ in 0..600 {
        send_query(loopback(server.ports.external), SERVICE, RecordType::A).expect("an answer");
    }
    let count = |result: &str| server.metric(&format!("signpost_query_log_queries_total{{result=\"{result}\"}}"));
    wait_for("all queries are counted", DEADLINE, || check_equal(count("written") + count("lost"), 602.0));
    assert!(count("lost") > 0.0, "600 queries in less than 30 s exceed the limit of 20 per second");
    wait_for("the log has all queries that are counted as written", DEADLINE, || {
        check_equal(logged().len() as f64, count("written"))
    });
    // A reload disables the log.
    server.demo.edit_config("queryLog: {oneIn: 1, perSecond: 20}", "");
    server.process.signal(Signal::HUP);
    wait_for("the reload is counted", DEADLINE, || {
        check_equal(server.metric("signpost_config_reloads_total{result=\"applied\"}"), 1.0)
    });
    let before = logged().len();
    for _ in 0..10 {
        send_query(loopback(server.ports.external), SERVICE, RecordType::A).expect("an answer");
    }
    let answered = || -> f64 {
        let counters = server.metrics().into_iter();
        counters.filter(|(k, _)| k.starts_with("signpost_queries_total") && k.contains("udp")).map(|(_, v)| v).sum()
    };
    wait_for("the answers are counted", DEADLINE, || check_equal(answered(), 611.0));
    assert_eq!((logged().len(), count("written") + count("lost")), (before, 602.0));
    // Another reload enables it. The server writes the last sample before it ends.
    server.demo.write_config(&(server.demo.read_config() + "\nqueryLog: {oneIn: 1, perSecond: 1000}\n"));
    server.process.signal(Signal::HUP);
    let reloads = || server.metric("signpost_config_reloads_total{result=\"applied\"}");
    wait_for("the second reload is counted", DEADLINE, || check_equal(reloads(), 2.0));
    send_query(loopback(server.ports.external), SERVICE, RecordType::A).expect("an answer");
    assert!(server.process.terminate(DEADLINE).success());
    assert_eq!(logged().len(), before + 1);
}
