//! Views of listeners: their answers while reloads change the order of the clusters, and their limits.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use hickory_proto::op::Message;
use hickory_proto::rr::RecordType;
use signpost_testkit::demo::{APPLIED, DEADLINE, Demo, DemoServer, SERVICE, addresses, encode_query, reload};
use signpost_testkit::{loopback, wait_for};

const RELOADS: usize = 20;
/// Number of unanswered queries to each listener, so that each reload happens during some answers.
const IN_FLIGHT: u16 = 32;
/// Time after which queries count as lost and are sent again. Queries sent while a listener restarts get no
/// answer.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(100);
/// Number of answers from each listener after a reload.
const ANSWERS_PER_RELOAD: usize = 500;
/// Addresses of the service that only its own cluster can reach.
const OWN_ADDRESSES: [&str; 2] = ["10.0.153.185", "10.8.14.62"];

const CLUSTERS: [&str; 2] = [
    "  - {name: cluster-1, manifests: demo/cluster-1, region: r}\n",
    "  - {name: cluster-2, manifests: demo/cluster-2, region: r}\n",
];

fn demo() -> Demo {
    let demo = Demo::new();
    demo.write_config(&format!(
        "zones:
  - name: my-federation.my-domain.com
    schema: federation
    file: ../zones/my-federation.my-domain.com.zone
clusters:
{}{}listeners:
  - {{addresses: [\"127.0.0.1:8053\"], view: {{internal: cluster-1}}}}
  - {{addresses: [\"127.0.0.1:8054\"], view: {{internal: cluster-2}}}}
admin: {{address: \"127.0.0.1:8055\"}}
",
        CLUSTERS[0], CLUSTERS[1],
    ));
    demo
}

/// Sends queries to a listener until `stop`. Returns all different answers.
fn poll(port: u16, stop: &AtomicBool, answers: &AtomicUsize) -> BTreeSet<Vec<String>> {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("an ephemeral port");
    socket.set_read_timeout(Some(ANSWER_TIMEOUT)).expect("the timeout is not zero");
    let send = |id| {
        socket.send_to(&encode_query(id, SERVICE, RecordType::A), loopback(port)).expect("the datagram is sent");
    };
    let mut seen = BTreeSet::new();
    let mut buffer = [0; 1500];
    (0..IN_FLIGHT).for_each(send);
    while !stop.load(Ordering::Relaxed) {
        match socket.recv(&mut buffer) {
            Ok(length) => {
                let answer = Message::from_vec(&buffer[..length]).expect("an answer that parses");
                seen.insert(addresses(&answer));
                answers.fetch_add(1, Ordering::Relaxed);
                send(answer.metadata.id);
            }
            Err(_) => (0..IN_FLIGHT).for_each(send),
        }
    }
    seen
}

/// A view refers to its cluster by number. A listener that outlived its table would return the cluster IPs of
/// another cluster to its clients.
#[test]
fn a_listener_never_returns_the_cluster_ip_of_another_cluster() {
    let server = DemoServer::start(demo(), &[]);
    let ports = [server.ports.external, server.ports.internal];
    let stop = AtomicBool::new(false);
    let answers = [AtomicUsize::new(0), AtomicUsize::new(0)];
    let one_two = CLUSTERS.concat();
    let two_one = format!("{}{}", CLUSTERS[1], CLUSTERS[0]);
    let mut seen = Vec::new();
    thread::scope(|scope| {
        let stop = &stop;
        let answers = &answers;
        let pollers = [0, 1].map(|i| scope.spawn(move || poll(ports[i], stop, &answers[i])));
        // Stops the pollers even if the following code panics.
        let ended = StopOnDrop(stop);
        let both_answer = |description: &str| {
            let before = answers.each_ref().map(|n| n.load(Ordering::Relaxed));
            wait_for(description, DEADLINE, || {
                let more: Vec<usize> = (0..2).map(|i| answers[i].load(Ordering::Relaxed) - before[i]).collect();
                let all = more.iter().all(|&n| n >= ANSWERS_PER_RELOAD + usize::from(IN_FLIGHT));
                if all { Ok(()) } else { Err(format!("{more:?} answers")) }
            });
        };
        both_answer("both listeners answer before the first reload");
        let since = Instant::now();
        for n in 0..RELOADS {
            let (from, to) = if n % 2 == 0 { (&one_two, &two_one) } else { (&two_one, &one_two) };
            server.demo.edit_config(from, to);
            reload(&server, APPLIED);
            both_answer(&format!("both listeners answer after reload {n}"));
        }
        println!("{RELOADS} reloads in {} ms", since.elapsed().as_millis());
        drop(ended);
        seen = pollers.into_iter().map(|poller| poller.join().expect("the poller does not panic")).collect();
    });
    println!("answers {answers:?}");
    let log = fs::read_to_string(server.process.log_file()).expect("the log exists");
    assert!(!log.contains("ERROR"), "{log}");
    for (i, seen) in seen.iter().enumerate() {
        let own = |answer: &Vec<String>| answer.iter().any(|a| a == OWN_ADDRESSES[i]);
        let other = |answer: &Vec<String>| answer.iter().any(|a| a == OWN_ADDRESSES[1 - i]);
        assert!(seen.iter().all(|answer| own(answer) && !other(answer)), "cluster-{}: {seen:?}", i + 1);
    }
    assert!(server.process.terminate(DEADLINE).success());
}

struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Sends one query on each of `count` simultaneous connections, like CoreDNS with `force_tcp`. Returns the number of answers.
fn burst(port: u16, count: u16) -> usize {
    let open = |id| {
        let mut stream = TcpStream::connect(loopback(port)).expect("the kernel accepts the connection");
        stream.set_read_timeout(Some(DEADLINE)).expect("the timeout is not zero");
        let query = encode_query(id, SERVICE, RecordType::A);
        // The server may already have closed the connection. The read below then fails.
        let _ = stream.write_all(&[&(query.len() as u16).to_be_bytes()[..], &query].concat());
        stream
    };
    let streams: Vec<TcpStream> = (0..count).map(open).collect();
    streams.iter().filter(|stream| Read::read_exact(&mut &**stream, &mut [0; 2]).is_ok()).count()
}

#[test]
fn a_resolver_may_use_half_of_all_tcp_connections() {
    for (view, client_cidr, per_client, expected, client) in [
        ("{internal: cluster-1}", "10.1.0.0/16", "32", 100, "client=127.0.0.1"),
        ("bySource", "127.0.0.0/8", "32", 100, "client=127.0.0.1"),
        ("bySource", "10.1.0.0/16", "32", 32, "client=127.0.0.0/24"),
        ("bySource", "10.1.0.0/16", "null", 100, "client=127.0.0.0/24"),
    ] {
        let demo = demo();
        demo.edit_config("view: {internal: cluster-1}", &format!("view: {view}"));
        demo.edit_config("demo/cluster-1,", &format!("demo/cluster-1, clientCidrs: [{client_cidr}],"));
        let limits = format!("limits: {{tcpConnections: 200, tcpConnectionsPerClient: {per_client}, tcpIdle: 60s}}\n");
        demo.write_config(&(demo.read_config() + &limits));
        let server = DemoServer::start(demo, &[]);
        assert_eq!(burst(server.ports.external, 110), expected, "{view}, {client_cidr}");
        wait_for("one warning", DEADLINE, || server.find_log_line(&["too many TCP connections", client]));
    }
}
