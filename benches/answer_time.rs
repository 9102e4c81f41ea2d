//! Time that a UDP worker needs in user space for one answer: the time between receiving and sending a batch.
//!
//! Run `cargo bench --bench answer_time`; add `-- --quick` for fewer batches.
//!
//! The data and the queries are those of the benchmark `peers`: 10,000 services in 3 clusters. Three
//! scenarios are measured: without client locations, with 500,000 client networks, and with a loaded cluster
//! in addition.
//!
//! The result is the time per query in nanoseconds, as 10th percentile and as median of the batches. Compare
//! the 10th percentile, because other processes on the machine affect it least. Before each batch, the
//! benchmark reads 2 MiB of unrelated memory, so that the batch starts with cold caches.

use std::hint::black_box;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use signpost::metrics::Metrics;
use signpost::net::datagram::AnswerHandler;
use signpost::net::udp::{self, Batch, Handler, WaitMode};
use signpost_core::dns::wire::MAX_UDP_PAYLOAD;
use signpost_core::dns::wire::batch::DatagramBatch;
use signpost_core::load::LoadMoves;
use signpost_core::location::GeoLocation;
use signpost_core::model::{FederatedService, ListenerPolicy, Region, View, ViewRule};
use signpost_core::random::Random;
use signpost_core::settings::AnswerMode;
use signpost_core::table::{GeoMap, RuntimeOverrides};
use signpost_core::test_support::{TestServer, cluster, config, half_of_first_cluster, key, load_balancer, zone};
use signpost_testkit::bench::client_networks;
use signpost_testkit::bench::queries::{self, CLUSTERS, Mix, SERVICES, ZONE};

/// Queries that a worker receives with one system call.
const BATCH: usize = 32;
const RECEIVE_BUFFER: u32 = 1 << 20;
/// Client networks with a known location.
const NETWORKS: u32 = 500_000;
/// Number of measured batches.
const BATCHES: usize = 16_000;
/// Number of measured batches with `--quick`.
const QUICK: usize = 1_200;
/// Longest wait for a datagram on a busy machine.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes that are read before each batch to evict the server's data. Most second-level caches are smaller.
const EVICTED_BYTES: usize = 2 << 20;

/// Inputs on which the answers depend.
#[derive(Clone, Copy)]
struct Scenario {
    name: &'static str,
    locations: bool,
    loaded: bool,
}

const SCENARIOS: [Scenario; 3] = [
    Scenario { name: "plain", locations: false, loaded: false },
    Scenario { name: "locations", locations: true, loaded: false },
    Scenario { name: "locations, load", locations: true, loaded: true },
];
const MIXES: [Mix; 6] = [Mix::A, Mix::Subnet, Mix::Srv, Mix::NxDomain, Mix::Mixed, Mix::MixedSubnet];

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).filter(|word| word != "--bench").collect();
    let batches = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => BATCHES,
        ["--quick"] => QUICK,
        ["--help"] => {
            println!("  --quick  {QUICK} batches instead of {BATCHES}");
            return ExitCode::SUCCESS;
        }
        _ => {
            eprintln!("answer_time: unknown arguments; the only option is --quick");
            return ExitCode::FAILURE;
        }
    };
    println!("{:<14} {:<10} {:>9} {:>9}", "scenario", "mix", "p10 ns", "median ns");
    for scenario in SCENARIOS {
        let server = start_server(scenario);
        for mix in MIXES {
            let [tenth, median] = measure(&server, mix, batches);
            println!("{:<14} {:<10} {tenth:>9.0} {median:>9.0}", scenario.name, mix.name());
        }
    }
    ExitCode::SUCCESS
}

fn start_server(scenario: Scenario) -> TestServer {
    let clusters =
        (0..CLUSTERS).map(|n| cluster(&format!("cluster-{n}"), client_networks::REGIONS[n as usize])).collect();
    let mut config = config(clusters);
    config.zones[0] =
        signpost_core::settings::ZoneConfig { external_mode: AnswerMode::Ordered, ttl: 180, ..zone(ZONE) };
    let mut server =
        TestServer::new(config, "@ SOA ns1 hostmaster 1 3600 600 86400 180\n@ NS ns1\nns1 A 127.0.0.1\n").synced();
    if scenario.locations {
        let location = |region: &str| GeoLocation { region: Some(Region(region.into())), ..GeoLocation::default() };
        let networks = client_networks::client_networks(NETWORKS)
            .map(|network| (network.prefix.parse().expect("the prefix is valid"), location(network.region)));
        server.publisher.set_geo_map(GeoMap::new(&server.config, networks.collect(), Vec::new()));
    }
    let moves = if scenario.loaded { half_of_first_cluster() } else { LoadMoves::default() };
    let overrides = RuntimeOverrides { moves: &moves, ..RuntimeOverrides::NONE };
    for number in 0..SERVICES {
        let [.., high, low] = number.to_be_bytes();
        let own = Ipv4Addr::new(10, 96, high, low).to_string();
        let backend = |n: u32| load_balancer(n as u16, &own, &[&queries::ingress(n, number).to_string()]);
        let key = key(&queries::namespace(number), &queries::service_name(number));
        let service = FederatedService::new(key, (0..CLUSTERS).map(backend).collect());
        server.publisher.publish_with(&service.key, Some(&service), &overrides);
    }
    server
}

/// Returns the time per query in nanoseconds: the 10th percentile and the median of all batches.
fn measure(server: &TestServer, mix: Mix, batches: usize) -> [f64; 2] {
    let mut random = Random::new(11);
    let (address, mut sockets) =
        udp::bind((Ipv4Addr::LOCALHOST, 0).into(), 1, RECEIVE_BUFFER).expect("a socket can be bound");
    let socket = sockets.remove(0);
    let client = connect_client(address).expect("a socket can be connected");
    let policy = ListenerPolicy { client_subnet: true, ..ViewRule::Fixed(View::External).into() };
    let mut answers = AnswerHandler::new(policy, server.reader.clone(), 3, Metrics::new().udp_worker());
    let mut batch = Batch::for_socket(&socket);
    let mut burst = Vec::new();
    let other_memory = vec![1u8; EVICTED_BYTES];
    let mut times: Vec<f64> = Vec::with_capacity(batches);
    while times.len() < batches {
        queries::write_burst(mix, BATCH, 0, &mut burst, &mut random);
        black_box(other_memory.iter().step_by(64).map(|octet| u64::from(*octet)).sum::<u64>());
        for query in burst.chunks(burst.len() / BATCH) {
            client.send(query).expect("the loopback interface is up");
        }
        batch.receive(&socket, WaitMode::ForOne).expect("the queries arrive");
        let received = batch.received();
        let start = Instant::now();
        answers.handle(&mut batch);
        let time = start.elapsed();
        batch.send(&socket, answers.counters());
        for _ in 0..received {
            let length = client.recv(&mut [0; MAX_UDP_PAYLOAD]).expect("each query is answered");
            assert!(
                length > burst.len() / BATCH,
                "expected an answer that is longer than its query, received {length} octets"
            );
        }
        if received == BATCH {
            times.push(time.as_nanos() as f64 / BATCH as f64);
        }
    }
    times.sort_by(f64::total_cmp);
    [times[times.len() / 10], times[times.len() / 2]]
}

/// Returns a client socket that is connected to `address`.
fn connect_client(address: SocketAddr) -> io::Result<UdpSocket> {
    let client = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    client.connect(address)?;
    client.set_read_timeout(Some(RECEIVE_TIMEOUT))?;
    Ok(client)
}
