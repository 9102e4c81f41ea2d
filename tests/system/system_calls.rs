//! System calls of a UDP worker, traced with strace.

use std::collections::BTreeMap;
use std::fs;
use std::net::UdpSocket;
use std::path::Path;
use std::time::Duration;

use hickory_proto::op::{Edns, Message};
use hickory_proto::rr::RecordType;
use signpost_testkit::demo::{DEADLINE, Demo, DemoServer, SERVICE, encode_query};
use signpost_testkit::loopback;
use signpost_testkit::process::command_in;
use signpost_testkit::signpost::ZONE;

/// Number of queries in a round. It is smaller than a worker's batch, so that no query is lost.
const QUERIES_PER_ROUND: u16 = 16;
const WARM_UP_ROUNDS: usize = 20;
const ROUND_COUNT: usize = 250;

/// Returns the demo with one UDP worker, which is then the only thread that receives datagrams.
fn demo() -> Demo {
    let demo = Demo::new();
    let (head, _) = demo
        .read_config()
        .split_once("\nlisteners:")
        .map(|(a, b)| (a.to_owned(), b.to_owned()))
        .expect("the demo has listeners");
    demo.write_config(&format!(
        "{head}
listeners:
  - {{addresses: [\"127.0.0.1:8053\"], view: external}}
admin: {{address: \"127.0.0.1:8055\"}}
limits: {{udpWorkers: 1}}
"
    ));
    demo
}

/// Reports whether strace works here. In CI, it has to.
fn can_trace() -> bool {
    let probe = command_in(None, Path::new("strace"), &["-o", "/dev/null", "true"]).output();
    let probe = probe.expect("strace runs: install the packages of tests/apt-packages.txt");
    let error = String::from_utf8_lossy(&probe.stderr);
    if probe.status.success() {
        return true;
    }
    assert!(std::env::var_os("CI").is_none(), "strace may not trace here: {error}");
    eprintln!("NOT TESTED: strace may not trace on this machine: {error}");
    false
}

/// Returns queries for addresses, SRV records, missing types and missing names, each without and with EDNS.
fn queries() -> Vec<Vec<u8>> {
    let questions = [
        (SERVICE.to_owned(), RecordType::A),
        (format!("_client._tcp.{SERVICE}"), RecordType::SRV),
        (SERVICE.to_owned(), RecordType::TXT),
        (format!("x.my-namespace.{ZONE}"), RecordType::A),
    ];
    let with_edns = |plain: &Vec<u8>| {
        let mut message = Message::from_vec(plain).expect("the query is valid");
        message.edns = Some(Edns::new());
        message.to_vec().expect("a query")
    };
    let plain: Vec<_> = questions.iter().map(|(name, rtype)| encode_query(0, name, *rtype)).collect();
    plain.iter().cloned().chain(plain.iter().map(with_edns)).collect()
}

fn exchange(client: &UdpSocket, queries: &[Vec<u8>], rounds: usize) {
    let mut buffer = [0; 2048];
    for _ in 0..rounds {
        for (id, query) in (0..QUERIES_PER_ROUND).zip(queries.iter().cycle()) {
            client.send(&[&id.to_be_bytes()[..], &query[2..]].concat()).expect("the datagram is sent");
        }
        for answered in 0..QUERIES_PER_ROUND {
            client.recv(&mut buffer).unwrap_or_else(|e| panic!("after {answered} of {QUERIES_PER_ROUND} answers: {e}"));
        }
    }
}

/// Returns the thread and the system call in a line of `strace -f`, or `None` for signals and exits.
fn parse_call(line: &str) -> Option<(u32, &str)> {
    let (thread, rest) = line.split_once(' ')?;
    let rest = rest.trim_start();
    let name = match rest.strip_prefix("<... ") {
        Some(resumed) => resumed.split_once(" resumed")?.0,
        None => rest.split_once('(')?.0,
    };
    name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_').then_some(())?;
    Some((thread.parse().ok()?, name))
}

#[test]
fn a_udp_worker_only_receives_and_sends() {
    if !can_trace() {
        return;
    }
    let demo = demo();
    let trace = demo.path().join("strace");
    let server =
        DemoServer::start_with_wrapper(&["strace", "-f", "-o", trace.to_str().expect("a UTF-8 path")], demo, &[]);
    let client = UdpSocket::bind("127.0.0.1:0").expect("an ephemeral port");
    client.connect(loopback(server.ports.external)).expect("loopback");
    client.set_read_timeout(Some(Duration::from_secs(10))).expect("the timeout is not zero");
    let queries = queries();
    exchange(&client, &queries, WARM_UP_ROUNDS);
    let before = fs::metadata(&trace).expect("strace has written the file").len() as usize;
    exchange(&client, &queries, ROUND_COUNT);
    let text = fs::read(&trace).expect("strace has written the file");
    let text = String::from_utf8_lossy(&text);

    let mut receivers: Vec<u32> =
        text.lines().filter_map(parse_call).filter(|c| c.1 == "recvmmsg").map(|c| c.0).collect();
    receivers.dedup();
    receivers.sort_unstable();
    receivers.dedup();
    let [worker] = receivers[..] else { panic!("one thread receives datagrams: {receivers:?}") };
    // Incomplete lines at both ends are ignored.
    let end = text.rfind('\n').expect("the trace has lines");
    let start = before + text[before..].find('\n').expect("lines were added");
    let mut calls: BTreeMap<&str, usize> = BTreeMap::new();
    for (_, name) in text[start..end].lines().filter_map(parse_call).filter(|c| c.0 == worker) {
        *calls.entry(name).or_default() += 1;
    }
    println!("{} answers: {calls:?}", ROUND_COUNT * usize::from(QUERIES_PER_ROUND));
    let names: Vec<&str> = calls.keys().copied().collect();
    assert_eq!(names, ["recvmmsg", "sendmmsg"], "{calls:?}");
    // A batch has at most 32 queries, so fewer calls would mean that the trace is incomplete.
    assert!(calls.values().all(|&n| n >= ROUND_COUNT * usize::from(QUERIES_PER_ROUND) / 32), "{calls:?}");
    assert!(server.process.terminate(DEADLINE).success());
}
