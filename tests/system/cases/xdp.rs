//! Each case gets the same response from a UDP socket and an AF_XDP worker. This test needs root.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use hickory_proto::op::Message;
use signpost::metrics::Metrics;
use signpost::net::Resources;
use signpost::net::datagram::AnswerHandler;
use signpost::net::udp::{self, UdpWorker};
use signpost_core::answer::{Client, Transport};
use signpost_core::model::ListenerPolicy;
use signpost_core::settings::{Listener, XdpSettings};
use signpost_core::table::TableReader;
use signpost_testkit::frames::FrameClient;
use signpost_testkit::signpost::metric;
use signpost_testkit::veth::{SERVER, VethPair};
use signpost_testkit::{check_equal, wait_for};
use signpost_xdp::XdpService;

use crate::case_runner::{Case, CaseFederation, MIN_CASES, REPETITIONS, read_case_files};

const DEADLINE: Duration = Duration::from_secs(30);
/// Number of veth pairs that are used at the same time. Most of the time is spent waiting for the kernel.
const PAIRS: usize = 3;
/// Number of endpoints that are served at the same time. Each needs one of the eight XDP addresses of an interface.
const ENDPOINTS_PER_PROGRAM: usize = 8;
/// Client that replaces 127.0.0.1, which cannot send through an interface. No case gives it a location or a view.
const DEFAULT_CLIENT: Ipv4Addr = Ipv4Addr::new(10, 98, 0, 1);

/// Server address and listener policy that some cases need.
#[derive(Clone, Copy, PartialEq)]
struct Endpoint {
    address: IpAddr,
    policy: ListenerPolicy,
}

impl Endpoint {
    fn of(client: Client) -> Endpoint {
        Endpoint { address: SERVER.addresses()[usize::from(source(client).is_ipv6())], policy: client.policy }
    }

    /// Returns the listeners for the socket and the worker.
    fn listeners(self, number: usize) -> [Listener; 2] {
        let xdp = Some(XdpSettings { interface: SERVER.interface.to_owned(), copy: false });
        [(5300, None), (5400, xdp)].map(|(first_port, xdp)| Listener {
            xdp,
            ..Listener::new(SocketAddr::new(self.address, first_port + number as u16), self.policy)
        })
    }
}

fn source(client: Client) -> SocketAddr {
    let address = if client.address.is_loopback() { DEFAULT_CLIENT.into() } else { client.address.to_canonical() };
    SocketAddr::new(address, 40_000)
}

/// Returns the value of an XDP metric.
fn xdp_metric(metrics: &Metrics, name: &str) -> usize {
    let text = metrics.text().expect("the metrics can be encoded");
    metric(&text, &format!(r#"signpost_xdp_{name}{{interface="{}"}}"#, SERVER.interface)).unwrap_or(0.0) as usize
}

/// Returns the parts of a response that do not depend on the order of its records: header, question and EDNS.
fn fixed_parts(response: &[u8]) -> (&[u8], Option<hickory_proto::op::Edns>) {
    let name = response[12..].iter().position(|octet| *octet == 0).expect("the response has a question");
    (&response[..12 + name + 5], Message::from_vec(response).expect("a valid response").edns)
}

/// Asks both listeners. The responses must be the expected ones, and equal in everything that a case leaves open.
fn check_case(frames: &FrameClient, case: &Case, client: Client, listeners: &[Listener; 2]) {
    let query = case.encode_query();
    let replies = listeners.each_ref().map(|listener| frames.exchange(source(client), listener.address, &query));
    for (path, reply) in ["socket", "worker"].into_iter().zip(&replies) {
        let Case { title, query, view, .. } = case;
        let place = format!("{title} ({query}, view {view}, {path})");
        case.compare(client, &reply.payload).unwrap_or_else(|difference| panic!("{place}:\n{difference}"));
        assert_eq!(fixed_parts(&reply.payload), fixed_parts(&replies[0].payload), "{place}");
        assert!(path == "socket" || reply.has_valid_checksums, "{place}: wrong checksum");
    }
}

/// Serves some endpoints and checks their cases.
fn check_endpoints(pair: &VethPair, reader: &TableReader, endpoints: &[Endpoint], cases: &[(&Case, Client)]) {
    let metrics = Metrics::new();
    let listeners: Vec<[Listener; 2]> =
        endpoints.iter().enumerate().map(|(n, endpoint)| endpoint.listeners(n)).collect();
    let start =
        || XdpService::start(Resources { reader: reader.clone(), metrics: Arc::clone(&metrics), query_log: None });
    let mut service = pair.server.enter(start).expect("a new thread");
    service.configure(listeners.as_flattened());
    wait_for("the XDP program", DEADLINE, || check_equal(xdp_metric(&metrics, "queues"), 1));
    let frames = FrameClient::open(pair);
    let mut sent = 0;
    for (endpoint, listeners) in endpoints.iter().zip(&listeners) {
        // The ports with XDP have no sockets, so only XDP can answer on them.
        let (_, mut sockets) = pair.server.enter(|| udp::bind(listeners[0].address, 1, 1 << 16)).expect("a free port");
        let handler = AnswerHandler::new(endpoint.policy, reader.clone(), 7, metrics.udp_worker());
        let (worker, stopper) = UdpWorker::new(sockets.remove(0), handler);
        let thread = thread::spawn(|| worker.run());
        for _ in 0..REPETITIONS {
            for (case, client) in cases.iter().filter(|(_, client)| Endpoint::of(*client) == *endpoint) {
                check_case(&frames, case, *client, listeners);
                sent += 1;
            }
        }
        stopper.stop();
        thread.join().expect("the worker does not panic").expect("the worker does not fail");
    }
    assert_eq!(xdp_metric(&metrics, "packets_total"), sent);
    service.stop();
}

/// Checks all cases of a federation.
fn check_federation(pair: &VethPair, federation: &CaseFederation) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut loaded = federation.load_config(directory.path());
    Arc::make_mut(&mut loaded.config).rate_limit = None;
    let test = federation.publish(&loaded, &CaseFederation::read_manifests);
    let cases: Vec<_> = federation.cases.iter().map(|case| (case, case.client(&test.config, Transport::Udp))).collect();
    let mut endpoints = Vec::new();
    for endpoint in cases.iter().map(|(_, client)| Endpoint::of(*client)) {
        if !endpoints.contains(&endpoint) {
            endpoints.push(endpoint);
        }
    }
    endpoints.chunks(ENDPOINTS_PER_PROGRAM).for_each(|some| check_endpoints(pair, &test.reader, some, &cases));
}

#[test]
fn cases_over_sockets_and_af_xdp() {
    let federations: Vec<CaseFederation> = read_case_files().into_values().flat_map(|file| file.federations).collect();
    let cases: usize = federations.iter().map(|federation| federation.cases.len()).sum();
    assert!(cases >= MIN_CASES, "expected at least {MIN_CASES} cases, found {cases}");
    let queue = Mutex::new(federations.iter());
    let next = || queue.lock().expect("no thread panics with the lock").next();
    let check_some = || {
        let pair = VethPair::new(1);
        std::iter::from_fn(next).for_each(|federation| check_federation(&pair, federation));
    };
    thread::scope(|scope| (0..PAIRS).for_each(|_| drop(scope.spawn(check_some))));
}
