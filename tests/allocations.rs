//! Answering queries allocates no memory. A global allocator counts all allocations of the answering thread.

#![allow(unsafe_code, reason = "replaces the allocator")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use ipnet::IpNet;
use signpost::config::KeyFile;
use signpost::metrics::Metrics;
use signpost::net::datagram::AnswerHandler;
use signpost::net::proxy_protocol::Proxies;
use signpost::net::udp;
use signpost_core::answer::{Client, RcodeClass, Responder, ResponseAction, Transport};
use signpost_core::dns::dnssec::Algorithm;
use signpost_core::dns::wire::LOCAL_PROXY_HEADER;
use signpost_core::load::LoadMoves;
use signpost_core::model::{
    Alpn, ClusterAddress, ClusterBackend, ClusterId, FederatedKey, FederatedService, HTTPS_PORT, Health, HostName,
    HostOrigin, Region, ServiceBinding, View, ViewRule,
};
use signpost_core::settings::{DnssecConfig, PlaceList, RateLimitConfig, Schema};
use signpost_core::table::{RuntimeOverrides, TableReader};
use signpost_core::test_support::small_federation::{headless, parse_query};
use signpost_core::test_support::test_query::TestQuery;
use signpost_core::test_support::*;

/// Minimum number of publications during the test with a concurrent writer.
const MIN_PUBLICATIONS: u32 = 500;
/// Number of times that the UDP worker answers all queries, in each view.
const ROUNDS: usize = 100;
/// Number of queries that are sent before their answers are read. The worker gets batches, and the receive
/// buffer does not overflow.
const IN_FLIGHT: usize = 16;
/// Timeout for one answer, long enough for a loaded machine.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// System allocator that counts allocations.
struct CountingAllocator;

thread_local! {
    static ALLOCATIONS: Cell<u64> = const { Cell::new(0) };
    /// The thread is a worker whose allocations [`WATCHED_ALLOCATIONS`] counts.
    static WATCHED: Cell<bool> = const { Cell::new(false) };
}

/// Allocations of all watched threads. A worker thread cannot report its own counter while it runs.
static WATCHED_ALLOCATIONS: AtomicU64 = AtomicU64::new(0);

// SAFETY: all calls are passed on to the system allocator. Counting neither allocates nor fails, because the
// counters are an atomic and constant-initialised thread-locals without destructors.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.with(|count| count.set(count.get() + 1));
        if WATCHED.get() {
            WATCHED_ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
        }
        // SAFETY: guaranteed by the caller.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: `pointer` came from `alloc` above with this layout.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn test_server() -> TestServer {
    let mut config = config((0..20).map(|i| cluster(&format!("c{i}"), &format!("r{}", i % 3))).collect());
    let inline_places = |region: &str, cidrs: &[&str]| PlaceList::Inline {
        region: Region(region.into()),
        availability_zone: None,
        cidrs: cidrs.iter().map(|cidr| cidr.parse().expect("a CIDR")).collect(),
    };
    config.location.places =
        vec![inline_places("r1", &["127.0.0.0/8"]), inline_places("r2", &["203.0.113.0/24", "2001:db8::/48"])];
    config.zones[0].families = signpost_core::settings::FamilyRule::Any;
    config.explain_to = vec!["127.0.0.0/8".parse().expect("a CIDR")];
    // The loopback addresses of the test have no limit, but all responses are counted.
    config.rate_limit = Some(RateLimitConfig { responses_per_second: 1, log_only: false, exempt: vec![] });
    config.clusters[19].namespaces = signpost_core::settings::Namespaces::Only(vec![label("late")]);
    let static_data = "www CNAME svc.ns\nold DNAME ns\n*.w TXT wild\nsub NS ns.sub\nns.sub A 192.0.2.7\n";
    let mut server = TestServer::new(config, &format!("{ZONE_FILE}{static_data}"));
    for i in 0..19 {
        server.publisher.set_synced(ClusterId(i));
    }
    let wide = (0..19).map(|c| load_balancer(c, "10.0.0.1", &[&format!("104.0.{c}.1"), &format!("2600::{c}")]));
    server.publish(key("ns", "wide"), wide.collect());
    server.publish(key("ns", "svc"), backends(0));
    // Uniform services use the fast path, unless load moves their clients.
    let plain = |c: u16| load_balancer(c, "10.0.0.1", &[&format!("104.2.{c}.1")]);
    for (name, moves) in [("plain", LoadMoves::default()), ("busy", half_of_first_cluster())] {
        let service = FederatedService::new(key("ns", name), (0..3).map(plain).collect());
        let overrides = RuntimeOverrides { moves: &moves, ..RuntimeOverrides::NONE };
        server.publisher.publish_with(&service.key, Some(&service), &overrides);
    }
    server.publish(key("ns", "db"), vec![headless(0, &[("db-0", &["10.9.0.1"]), ("db-1", &["10.9.0.2"])])]);
    server
}

fn backends(n: u8) -> Vec<signpost_core::model::ClusterBackend> {
    let ingress = |c: u16| [format!("104.1.{c}.{n}"), format!("2600::{c}:{n}")];
    let backend = |c| ClusterBackend {
        cluster_address: ClusterAddress::Virtual(addresses(&["10.0.0.1", "fd00::1"])),
        ..load_balancer(c, "10.0.0.1", &ingress(c).each_ref().map(String::as_str))
    };
    (0..3).map(backend).collect()
}

/// Returns queries for every kind of answer, with the expected response code.
fn test_queries() -> Vec<(TestQuery, RcodeClass)> {
    let cases = [
        ("svc.ns A", RcodeClass::NoError),
        ("svc.ns AAAA", RcodeClass::NoError),
        ("wide.ns A", RcodeClass::NoError),
        ("svc.ns SRV", RcodeClass::NoError),
        ("plain.ns A", RcodeClass::NoError),
        ("busy.ns A", RcodeClass::NoError),
        ("_client._tcp.plain.ns SRV", RcodeClass::NoError),
        ("_client._tcp.busy.ns SRV", RcodeClass::NoError),
        ("_client._tcp.svc.ns SRV", RcodeClass::NoError),
        ("db-1.c0.db.ns A", RcodeClass::NoError),
        ("www A", RcodeClass::NoError),
        ("svc.old A", RcodeClass::NoError),
        ("x.w TXT", RcodeClass::NoError),
        ("x.sub A", RcodeClass::NoError),
        ("@ ANY", RcodeClass::NoError),
        ("svc.ns TXT", RcodeClass::NoData),
        ("_explain.wide.ns TXT", RcodeClass::NoError),
        ("ns A", RcodeClass::NoData),
        ("nothing.ns A", RcodeClass::NxDomain),
        ("a.b.c.d.e.f.g A", RcodeClass::NxDomain),
        ("x.late A", RcodeClass::ServFail),
        ("www.example.net. A", RcodeClass::Refused),
        ("svc.ns NXNAME", RcodeClass::FormErr),
        ("svc.ns MAILA", RcodeClass::NotImp),
    ];
    let mut queries = Vec::new();
    for (text, rcode) in cases {
        let query = parse_query(text);
        queries.push((query.clone(), rcode));
        queries.push((query.clone().edns(1232).option(3, &[]), rcode));
        // Client subnets (RFC 7871) affect the external view.
        queries.push((query.clone().edns(1232).option(8, &[0, 1, 24, 0, 203, 0, 113]), rcode));
        queries.push((query.clone().edns(1232).option(8, &[0, 1, 24, 0, 192, 168, 1]), rcode));
        queries.push((query.clone().edns(1232).option(8, &[0, 2, 48, 0, 0x20, 0x01, 0x0d, 0xb8, 0, 0]), rcode));
        queries.push((query.clone().edns(1232).option(10, &[7; 8]), rcode));
        queries.push((query.clone().edns(1232).option(10, &[7; 24]), rcode));
        queries.push((query.clone().tcp(), rcode));
        queries.push((query.edns(4096).option(11, &[]).tcp(), rcode));
    }
    queries.push((TestQuery { qclass: 3, ..TestQuery::new("version.bind", 16) }, RcodeClass::NoError));
    queries.push((TestQuery { opcode: 5, ..parse_query("@ SOA") }, RcodeClass::NotImp));
    queries.push((parse_query("svc.ns A").edns(1232).option(8, &[9]), RcodeClass::FormErr));
    queries
}

/// Replacement for a UDP worker without sockets.
struct AnswerLoop {
    reader: TableReader,
    responder: Responder,
    buffer: Vec<u8>,
    queries: Vec<(Vec<u8>, Transport, RcodeClass)>,
}

impl AnswerLoop {
    /// Answers all queries in one batch per view and returns the number of answers.
    fn round(&mut self) -> u32 {
        let mut answers = 0;
        for view in [View::External, View::Internal(ClusterId(0))] {
            let AnswerLoop { reader, responder, buffer, queries } = self;
            reader.with(|table| {
                for (query, transport, rcode) in queries {
                    let address = IpAddr::V4(Ipv4Addr::LOCALHOST);
                    let client =
                        Client { address, policy: ViewRule::Fixed(view).into(), transport: *transport, keepalive: 100 };
                    buffer[..query.len()].copy_from_slice(query);
                    match responder.answer(table, client, buffer, query.len()) {
                        // The headless service only exists in the view of its own cluster.
                        ResponseAction::Send { outcome, .. } if outcome.rcode == *rcode || view == View::External => {
                            answers += 1
                        }
                        other => panic!("{other:?} to {query:?}"),
                    }
                }
            });
        }
        answers
    }
}

#[test]
fn answers_allocate_nothing() {
    let TestServer { mut publisher, reader, responder, .. } = test_server();
    let queries = test_queries().into_iter().map(|(query, rcode)| (query.to_vec(), query.transport, rcode)).collect();
    let mut answer_loop = AnswerLoop { reader, responder, buffer: vec![0; 65_535], queries };
    let before = ALLOCATIONS.get();
    drop(std::hint::black_box(Box::new(answer_loop.round())));
    assert!(ALLOCATIONS.get() > before, "allocations are counted");

    let before = ALLOCATIONS.get();
    let answers: u32 = (0..200).map(|_| answer_loop.round()).sum();
    assert_eq!(ALLOCATIONS.get() - before, 0, "allocations in {answers} answers");

    // Another thread publishes changes at the same time, which replaces entries that are being read.
    let stop = AtomicBool::new(false);
    let published = AtomicU32::new(0);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for n in (0..=u8::MAX).cycle().take_while(|_| !stop.load(Ordering::Relaxed)) {
                let service = FederatedService::new(key("ns", "svc"), backends(n));
                // Health changes.
                let health = |backend: &ClusterBackend, _| match (backend.cluster.0, n % 3) {
                    (0, 1) => Health::Down,
                    (1, 2) => Health::Suspect,
                    _ => Health::Up,
                };
                publisher.publish_with(
                    &service.key,
                    Some(&service),
                    &RuntimeOverrides {
                        probes: &|backend, address| health(backend, address).into(),
                        ..RuntimeOverrides::NONE
                    },
                );
                let service = FederatedService::new(key("churn", &format!("s{}", n / 2)), backends(n));
                publisher.publish(&service.key, (n % 2 == 0).then_some(&service));
                // Load and reachability of whole clusters change.
                publisher.set_cluster_moves(&if n % 3 == 0 { half_of_first_cluster() } else { LoadMoves::default() });
                publisher.set_unresponsive(ClusterId(1), n % 2 == 0);
                // A cluster loses most of its services.
                publisher.set_surviving_services(ClusterId(1), (n % 4 == 0).then(Vec::new));
                published.fetch_add(1, Ordering::Relaxed);
            }
        });
        let deadline = Instant::now() + Duration::from_secs(120);
        let before = ALLOCATIONS.get();
        let mut answers = 0;
        while published.load(Ordering::Relaxed) < MIN_PUBLICATIONS && Instant::now() < deadline {
            answers += answer_loop.round();
        }
        let allocations = ALLOCATIONS.get() - before;
        stop.store(true, Ordering::Relaxed);
        assert!(published.load(Ordering::Relaxed) >= MIN_PUBLICATIONS, "the publisher makes progress");
        assert_eq!(allocations, 0, "allocations in {answers} answers with a concurrent publisher");
    });
}

#[test]
fn answers_for_host_names_allocate_nothing() {
    let mut config = config((0..3).map(|i| cluster(&format!("c{i}"), "r")).collect());
    config.zones[0].schema = Schema::Hosts;
    let mut server = TestServer::new(config, ZONE_FILE).synced();
    let behind_gateway = |mut backend: ClusterBackend| {
        backend.cluster_address = ClusterAddress::Virtual(Vec::new());
        backend.bindings = vec![ServiceBinding::https(HTTPS_PORT, Alpn::H2)];
        backend.origin = Some(Box::new(HostOrigin { is_behind_gateway: true, ..HostOrigin::default() }));
        backend
    };
    // The wildcard takes the full path.
    for host in ["shop.example.com", "*.example.com"] {
        let key = FederatedKey::Host(HostName::parse(host).unwrap());
        server.publish(key, backends(1).into_iter().map(behind_gateway).collect());
    }
    let queries = ["shop A", "shop AAAA", "shop HTTPS", "other A", "other HTTPS"];
    let queries = queries.map(|text| (parse_query(text).to_vec(), Transport::Udp, RcodeClass::NoError)).into();
    let TestServer { reader, responder, .. } = server;
    let mut answer_loop = AnswerLoop { reader, responder, buffer: vec![0; 65_535], queries };
    // The first use of the table registers this thread as a reader.
    answer_loop.round();
    let before = ALLOCATIONS.get();
    let answers = answer_loop.round();
    assert_eq!(ALLOCATIONS.get() - before, 0, "allocations in {answers} answers");
}

#[test]
fn cached_signatures_allocate_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = config(vec![cluster("c0", "r"), cluster("c1", "r")]);
    let keys = KeyFile::create(directory.path(), &config.zones[0].name, Algorithm::EcdsaP256Sha256, 60).unwrap();
    config.zones[0].dnssec = Some(DnssecConfig { directory: directory.path().to_owned(), keys: Arc::new(keys) });
    config.limits.signatures_per_second = 1_000_000;
    let mut server = TestServer::new(config, &format!("{ZONE_FILE}www CNAME svc.ns\n*.w TXT wild\n")).synced();
    server.publish(key("ns", "svc"), backends(1)[..2].to_vec());
    let positive =
        ["svc.ns A", "svc.ns AAAA", "svc.ns SRV", "www A", "x.w TXT"].map(|text| (text, RcodeClass::NoError));
    let queries = positive.into_iter().chain([("svc.ns TXT", RcodeClass::NoData), ("a.b.ns A", RcodeClass::NxDomain)]);
    let signed = |(text, rcode)| {
        let mut query = parse_query(text).edns(1232);
        query.opt.as_mut().unwrap().dnssec_ok = true;
        (query.to_vec(), Transport::Udp, rcode)
    };
    let TestServer { reader, responder, .. } = server;
    let mut answer_loop =
        AnswerLoop { reader, responder, buffer: vec![0; 65_535], queries: queries.map(signed).collect() };
    answer_loop.responder.set_time(Duration::from_secs(1_800_000_000));
    let before = ALLOCATIONS.get();
    answer_loop.round();
    let after_signing = ALLOCATIONS.get();
    assert!(after_signing > before + 20, "new signatures allocate");
    let answers: u32 = (0..100).map(|_| answer_loop.round()).sum();
    assert_eq!(ALLOCATIONS.get() - after_signing, 0, "allocations in {answers} answers");
}

/// Sends the queries in groups, each after the PROXY header, and checks the response code of each answer. Returns the
/// number of answers.
fn exchange(client: &UdpSocket, header: &[u8], queries: &[(Vec<u8>, RcodeClass)]) -> usize {
    let mut buffer = [0; 2048];
    for batch in queries.chunks(IN_FLIGHT) {
        for (n, (query, _)) in batch.iter().enumerate() {
            let query = [header, &(n as u16).to_be_bytes(), &query[2..]].concat();
            client.send(&query).unwrap();
        }
        for answered in 0..batch.len() {
            let length =
                client.recv(&mut buffer).unwrap_or_else(|e| panic!("after {answered} of {}: {e}", batch.len()));
            let (query, rcode) = &batch[usize::from(u16::from_be_bytes([buffer[0], buffer[1]]))];
            assert!(length >= 12 && buffer[2] & 0x80 != 0, "an answer to {query:?}");
            // NODATA is NOERROR without an answer record.
            let answers = u16::from_be_bytes([buffer[6], buffer[7]]);
            let actual = match (buffer[3] & 0x0f, answers) {
                (0, 0) => RcodeClass::NoData,
                (0, _) => RcodeClass::NoError,
                (1, _) => RcodeClass::FormErr,
                (2, _) => RcodeClass::ServFail,
                (3, _) => RcodeClass::NxDomain,
                (4, _) => RcodeClass::NotImp,
                (5, _) => RcodeClass::Refused,
                (other, _) => panic!("RCODE {other} to {query:?}"),
            };
            // Some NOERROR cases have no answer record here: referrals never do, and some services only exist
            // in one view.
            assert!(actual == *rcode || *rcode == RcodeClass::NoError, "{actual:?} and not {rcode:?} to {query:?}");
        }
    }
    queries.len()
}

/// Runs a real UDP worker with its system calls and metrics.
#[test]
fn a_udp_worker_allocates_nothing() {
    let TestServer { publisher: _publisher, reader, .. } = test_server();
    let queries: Vec<(Vec<u8>, RcodeClass)> = test_queries()
        .into_iter()
        .filter(|(query, _)| query.transport == Transport::Udp)
        .map(|(query, rcode)| (query.to_vec(), rcode))
        .collect();
    let metrics = Metrics::new();
    let external = View::External;
    let internal = View::Internal(ClusterId(0));
    for (view, header) in [(external, &[][..]), (internal, &[][..]), (external, &LOCAL_PROXY_HEADER[..])] {
        let (address, mut sockets) = udp::bind("127.0.0.1:0".parse().unwrap(), 1, 1 << 20).unwrap();
        let socket = sockets.remove(0);
        let handler = AnswerHandler::new(ViewRule::Fixed(view).into(), reader.clone(), 1, metrics.udp_worker());
        let proxies: Arc<[IpNet]> =
            if header.is_empty() { [].into() } else { ["127.0.0.1/32".parse::<IpNet>().unwrap()].into() };
        let (worker, stopper) = udp::UdpWorker::new(socket, handler.with_proxies(Proxies::new(&proxies)));
        let before = WATCHED_ALLOCATIONS.load(Ordering::Relaxed);
        let thread = thread::spawn(move || {
            WATCHED.set(true);
            worker.run()
        });
        let client = UdpSocket::bind("127.0.0.1:0").unwrap();
        client.connect(address).unwrap();
        client.set_read_timeout(Some(ANSWER_TIMEOUT)).unwrap();
        exchange(&client, header, &queries);
        let baseline = WATCHED_ALLOCATIONS.load(Ordering::Relaxed);
        assert!(baseline > before, "the worker's start allocates its buffers, and that is counted");

        let answers: usize = (0..ROUNDS).map(|_| exchange(&client, header, &queries)).sum();
        let allocations = WATCHED_ALLOCATIONS.load(Ordering::Relaxed) - baseline;
        assert_eq!(allocations, 0, "allocations in {answers} answers, {view:?}, {header:?}");
        println!("{answers} answers, {view:?}, {header:?}");
        stopper.stop();
        thread.join().unwrap().unwrap();
    }
}
