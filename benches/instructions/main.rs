//! Instructions in user space per query, by kind of query, counted with callgrind. The result does not depend
//! on other processes. The benchmark fails if a kind exceeds its budget in `benches/instructions/budget.txt`
//! by more than 3 %.
//!
//! ```sh
//! cargo bench --bench instructions              # compare with the budget
//! cargo bench --bench instructions -- --write   # write the results into the budget
//! cargo bench --bench instructions -- --quick   # compare, and succeed if valgrind is missing
//! ```
//!
//! The count contains the work of a UDP worker between receiving and sending: reading, prefetching and
//! answering batches of 32 queries, and the response rate limit. It also contains a copy of the query, about
//! 20 instructions, which the kernel makes in the server. Two runs of different length are subtracted, so that
//! the start does not count.
//!
//! Without the option `--bench`, which Cargo passes to every benchmark, this executable is the `signpost` program.
//! `make e2e` tests it, so CI needs the link-time optimisation of the whole program only once.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::{Command, ExitCode, Output};
use std::time::Duration;

use signpost::daemon::Offline;
use signpost::metrics::Metrics;
use signpost::net::rate_limit::RateLimiter;
use signpost_core::answer::{Client, RcodeClass, Responder, ResponseAction, Transport};
use signpost_core::location::GeoLocation;
use signpost_core::model::{ClusterId, FederatedService, Health, Region, View, ViewRule};
use signpost_core::random::Random;
use signpost_core::settings::{AnswerMode, OrderEntry, RateLimitConfig, ServiceConfig};
use signpost_core::table::{GeoMap, RuntimeOverrides, TableReader};
use signpost_core::test_support::small_federation::parse_query;
use signpost_core::test_support::test_query::TestQuery;
use signpost_core::test_support::{self, TestServer, cluster, config, key, load_balancer};
use signpost_testkit::bench::browsers::{self, Gateways};
use signpost_testkit::loopback;

const BUDGET: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/instructions/budget.txt");
/// Largest accepted ratio to the budget.
const MAX_RATIO: f64 = 1.03;
/// Kinds with an `order` or a failure, each with the same query without it, and the largest accepted ratio between them.
const RATIOS: [(&str, &str, f64); 4] = [
    ("a-order", "a", 1.15),
    ("a-shares", "a", 1.15),
    ("a-order-internal", "a-internal", 1.15),
    (DEAD_GATEWAY, "browser", 1.1),
];
/// Kind in which the gateway of the first cluster is down.
const DEAD_GATEWAY: &str = "browser-dead-gateway";
/// Queries in each batch.
const BATCH: usize = 32;
const SERVICES: usize = 1_000;
/// Numbers of batches in the short and in the long run.
const RUNS: [usize; 2] = [10, 330];

/// Kind whose services and clients have locations.
const WITH_LOCATION: &str = "a-subnet-placed";
const REGIONS: [&str; 3] = ["us-east-1", "eu-west-1", "ap-northeast-1"];

/// Name in the budget, query for service `n`, view, and expected response code.
type Kind = (&'static str, fn(usize) -> TestQuery, View, RcodeClass);

const KINDS: &[Kind] = &[
    ("a", |n| parse_query(&format!("s{n}.ns A")), View::External, RcodeClass::NoError),
    ("a-internal", |n| parse_query(&format!("s{n}.ns A")), View::Internal(ClusterId(1)), RcodeClass::NoError),
    ("a-mixed-case", |n| parse_query(&format!("S{n}.nS A")), View::External, RcodeClass::NoError),
    (
        "a-edns-cookie",
        |n| parse_query(&format!("s{n}.ns A")).edns(1232).option(10, &[7; 8]),
        View::External,
        RcodeClass::NoError,
    ),
    (
        "a-edns-server-cookie",
        |n| parse_query(&format!("s{n}.ns A")).edns(1232).option(10, &[7; 24]),
        View::External,
        RcodeClass::NoError,
    ),
    // One cluster passes half of its answers on, which only the full path can do. The external view has all clusters in one band, the internal
    // view has this cluster in a separate band.
    ("a-loaded", |n| parse_query(&format!("l{n}.ns A")), View::External, RcodeClass::NoError),
    ("a-loaded-internal", |n| parse_query(&format!("l{n}.ns A")), View::Internal(ClusterId(0)), RcodeClass::NoError),
    // One cluster is not ready.
    ("a-general", |n| parse_query(&format!("g{n}.ns A")), View::External, RcodeClass::NoError),
    // The client subnet belongs to one of three regions, in which the clusters are located.
    (
        WITH_LOCATION,
        |n| parse_query(&format!("p{n}.ns A")).edns(1232).option(8, &subnet(n)),
        View::External,
        RcodeClass::NoError,
    ),
    // The names have an `order`: two equal clusters and a standby, or shares.
    ("a-order", |n| parse_query(&format!("o{n}.ns A")), View::External, RcodeClass::NoError),
    ("a-order-internal", |n| parse_query(&format!("o{n}.ns A")), View::Internal(ClusterId(1)), RcodeClass::NoError),
    ("a-shares", |n| parse_query(&format!("w{n}.ns A")), View::External, RcodeClass::NoError),
    ("srv", |n| parse_query(&format!("_client._tcp.s{n}.ns SRV")), View::External, RcodeClass::NoError),
    ("nodata", |n| parse_query(&format!("s{n}.ns TXT")), View::External, RcodeClass::NoData),
    ("nxdomain", |n| parse_query(&format!("no{n}.ns A")), View::External, RcodeClass::NxDomain),
    // Without EDNS, the answer contains only a part of the records.
    ("srv-part", |_| parse_query("wide.ns SRV"), View::External, RcodeClass::NoError),
];

/// Kinds that consist of the A, AAAA and HTTPS queries for host names that [`browsers`] describes.
const BROWSER_KINDS: [(&str, Gateways); 3] =
    [("browser", Gateways::DualStack), ("browser-ipv4", Gateways::Ipv4), (DEAD_GATEWAY, Gateways::DualStack)];

/// Returns a client-subnet option (RFC 7871) with 198.51.`n`.0/24.
fn subnet(n: usize) -> [u8; 7] {
    [0, 1, 24, 0, 198, 51, n as u8]
}

/// Creates the test server. With `with_location`, clusters and clients are in three regions, and answers also
/// contain the farthest cluster.
fn start_server(with_location: bool) -> TestServer {
    let region = |n: usize| if with_location { REGIONS[n % REGIONS.len()] } else { "r" };
    let clusters = (0..12).map(|n| cluster(&format!("cluster-{n}"), region(n))).collect();
    let mut config = config(clusters);
    config.rate_limit = Some(RateLimitConfig { responses_per_second: 200, log_only: false, exempt: Vec::new() });
    if with_location {
        config.zones[0].external_mode = AnswerMode::Ordered;
    }
    for n in 0..SERVICES {
        let standby = [(0, None), (0, None), (1, None)];
        for (prefix, entries) in [("o", standby), ("w", [45, 45, 10].map(|share| (0, Some(share))))] {
            let names = config.clusters.iter().map(|cluster| cluster.name.clone());
            let order = Some(names.zip(entries.map(|(group, share)| OrderEntry { group, share })).collect());
            let zone = &mut config.zones[0];
            let service = ServiceConfig {
                ttl: None,
                max_answers: zone.max_answers,
                external_mode: zone.external_mode,
                internal_mode: zone.internal_mode,
                load_balancer_names: zone.load_balancer_names,
                order,
                clients: None,
                return_after: zone.return_after,
                addresses: Vec::new(),
            };
            zone.services.insert(key("ns", &format!("{prefix}{n}")), service);
        }
    }
    let mut server = TestServer::new(config, test_support::ZONE_FILE).synced();
    if with_location {
        // Neighbouring networks are in different regions.
        let location =
            |n: usize| GeoLocation { region: Some(Region(region(n * n % 7).into())), ..GeoLocation::default() };
        let network = |n: usize| (format!("198.51.{n}.0/24").parse().expect("the prefix is valid"), location(n));
        server.publisher.set_geo_map(GeoMap::new(&server.config, (0..256).map(network).collect(), Vec::new()));
    }
    for n in 0..SERVICES {
        let ingress = |c: u16| format!("104.{c}.{}.{}", n / 250, n % 250 + 1);
        let mut backends: Vec<_> = (0..3).map(|c| load_balancer(c, "10.0.0.1", &[&ingress(c)])).collect();
        for prefix in ["s", "o", "w", "p"] {
            server.publish(key("ns", &format!("{prefix}{n}")), backends.clone());
        }
        let loaded = FederatedService::new(key("ns", &format!("l{n}")), backends.clone());
        let overrides = RuntimeOverrides { moves: &test_support::half_of_first_cluster(), ..RuntimeOverrides::NONE };
        server.publisher.publish_with(&loaded.key, Some(&loaded), &overrides);
        backends[2].ready = false;
        server.publish(key("ns", &format!("g{n}")), backends);
    }
    let wide = (0..12).map(|c| load_balancer(c, "10.0.0.1", &[&format!("104.200.{c}.1")])).collect();
    server.publish(key("ns", "wide"), wide);
    server
}

/// Answers a number of batches with queries of one kind. This runs in the child process.
fn run_kind(name: &str, batches: usize) {
    if let Some(&(_, gateways)) = BROWSER_KINDS.iter().find(|kind| kind.0 == name) {
        return run_browsers(name, gateways, batches);
    }
    let kind = KINDS.iter().find(|kind| kind.0 == name);
    let &(_, query, view, expected) = kind.expect("the parent process passes the name of a kind");
    let TestServer { reader, .. } = start_server(name == WITH_LOCATION);
    let queries: Vec<Vec<u8>> = (0..SERVICES).map(|n| query(n).to_vec()).collect();
    start_instrumentation();
    answer_batches(name, &reader, &queries, view, [expected; 2], batches);
}

/// Reads the host names from manifests, and answers a number of batches with queries for them.
fn run_browsers(name: &str, gateways: Gateways, batches: usize) {
    let directory = tempfile::tempdir().expect("a temporary directory can be created");
    let config = browsers::write_signpost(directory.path(), loopback(8053), loopback(8054), gateways);
    let Offline { reader, mut control, .. } =
        Offline::read(&config.expect("the files can be written")).expect("they are valid");
    if name == DEAD_GATEWAY {
        gateways.addresses(0).into_iter().for_each(|address| control.assume_health(address, Health::Down));
        control.settle();
    }
    let mut random = Random::new(1);
    let queries: Vec<Vec<u8>> = (0..RUNS[1] * BATCH).map(|_| browsers::query(&mut random)).collect();
    let for_aaaa = if gateways == Gateways::Ipv4 { RcodeClass::NoData } else { RcodeClass::NoError };
    start_instrumentation();
    answer_batches(name, &reader, &queries, View::External, [RcodeClass::NoError, for_aaaa], batches);
}

/// Asks callgrind to observe this process from now on. With instrumentation, reading the host names would take a minute.
fn start_instrumentation() {
    let pid = format!("--pid={}", std::process::id());
    let vgdb = Command::new("vgdb").args([&pid, "--max-invoke-ms=0", "instrumentation", "on"]).spawn();
    let mut vgdb = vgdb.expect("vgdb is a part of valgrind");
    // Callgrind only looks for commands while the program runs.
    while vgdb.try_wait().expect("vgdb is a child").is_none() {
        std::thread::yield_now();
    }
    assert!(vgdb.wait().is_ok_and(|status| status.success()), "vgdb has failed");
}

/// Answers `queries` in turn. Each response must have one of the `expected` codes.
// Callgrind finds this function by its name, and counts only within it.
#[inline(never)]
fn answer_batches(
    name: &str,
    reader: &TableReader,
    queries: &[Vec<u8>],
    view: View,
    expected: [RcodeClass; 2],
    batches: usize,
) {
    let mut responder = Responder::with_slots(1, BATCH);
    let mut limiter = RateLimiter::new(1);
    let mut counters = Metrics::new().udp_worker();
    let mut slots = vec![[0u8; 2048]; BATCH];
    let client = Client {
        address: IpAddr::V4(Ipv4Addr::new(104, 9, 9, 9)),
        policy: ViewRule::Fixed(view).into(),
        transport: Transport::Udp,
        keepalive: 0,
    };
    let mut queries = queries.iter().cycle();
    for batch in 0..batches {
        // The client stays below the response rate limit.
        let now = Duration::from_secs(batch as u64);
        reader.with(|table| {
            limiter.start_batch(table, now);
            for (index, slot) in slots.iter_mut().enumerate() {
                let query = queries.next().expect("the iterator never ends");
                slot[..query.len()].copy_from_slice(query);
                responder.read(index, table, client, slot, query.len());
            }
            for index in 0..BATCH {
                responder.prefetch(index, table);
            }
            for (index, slot) in slots.iter_mut().enumerate() {
                let action = responder.answer_slot(index, table, slot);
                match limiter.apply(action, &mut responder, index, table, slot, &mut counters) {
                    ResponseAction::Send { outcome, .. } => {
                        assert!(outcome.rcode == expected[0] || outcome.rcode == expected[1], "{name}: {outcome:?}");
                        assert!(!outcome.truncated, "{name}");
                    }
                    other => panic!("{name}: {other:?}"),
                }
            }
        });
    }
}

fn valgrind(arguments: &[&str]) -> Result<Output, String> {
    let output = Command::new("valgrind").args(arguments).output();
    output.map_err(|error| format!("valgrind: {error} (Debian: apt-get install valgrind)"))
}

/// Returns the instructions of [`answer_batches`] in a run under callgrind, including the creation of its buffers.
fn count_instructions(name: &str, batches: usize) -> Result<u64, String> {
    let me = std::env::current_exe().map_err(|error| error.to_string())?.display().to_string();
    let batches = batches.to_string();
    // Reading manifests needs a different number of instructions in each run, because hash tables have random seeds.
    let counted = "--toggle-collect=instructions::answer_batches";
    let options = ["--tool=callgrind", "--callgrind-out-file=/dev/null", "--instr-atstart=no", counted];
    let output = valgrind(&[options, [&me, "--child", name, &batches]].concat())?;
    let log = String::from_utf8_lossy(&output.stderr);
    let total = log.lines().find_map(|line| line.split_once("Collected : ")?.1.trim().parse().ok());
    match total {
        Some(total @ 1..) if output.status.success() => Ok(total),
        _ => Err(format!("{name}: valgrind failed: {log}")),
    }
}

/// Returns the instructions per query, without the start.
fn per_query(name: &str) -> Result<f64, String> {
    let [short, long] = RUNS.map(|batches| count_instructions(name, batches));
    let short = short?;
    let long = long?;
    Ok((long - short) as f64 / ((RUNS[1] - RUNS[0]) * BATCH) as f64)
}

fn read_budget() -> Result<Vec<(String, f64)>, String> {
    let text = std::fs::read_to_string(BUDGET).map_err(|error| format!("{BUDGET}: {error}"))?;
    let lines = text.lines().filter(|line| !line.starts_with('#') && !line.trim().is_empty());
    let entry = |line: &str| {
        let (name, number) = line.split_once(char::is_whitespace)?;
        Some((name.to_owned(), number.trim().parse().ok()?))
    };
    lines
        .map(|line| entry(line).ok_or_else(|| format!("{BUDGET}: expected a name and a number, not {line:?}")))
        .collect()
}

/// Counts the instructions of all kinds and prints them. Compares them with the budget or writes it. Returns
/// false if a kind exceeds its budget.
fn compare(write: bool) -> Result<bool, String> {
    let budget = if write { Vec::new() } else { read_budget()? };
    let mut within_budget = true;
    let mut counts = BTreeMap::new();
    let mut file = String::from(
        "# Instructions in user space for one query, by callgrind; `cargo bench --bench instructions -- --write` writes this.\n",
    );
    println!("{:<22} {:>12} {:>8}", "kind", "instructions", "budget");
    for name in KINDS.iter().map(|kind| kind.0).chain(BROWSER_KINDS.map(|kind| kind.0)) {
        let now = per_query(name)?;
        counts.insert(name, now);
        let _ = writeln!(file, "{name} {now:.0}");
        if write {
            println!("{name:<22} {now:>12.0}");
            continue;
        }
        let (_, allowed) = budget
            .iter()
            .find(|(known, _)| known == name)
            .ok_or_else(|| format!("{BUDGET}: the kind {name} is missing"))?;
        let verdict = match now {
            now if now > allowed * MAX_RATIO => {
                within_budget = false;
                "over the budget"
            }
            now if now * MAX_RATIO < *allowed => "below the budget, update it with --write",
            _ => "",
        };
        println!("{name:<22} {now:>12.0} {allowed:>8.0} {verdict}");
    }
    for (special, plain, limit) in RATIOS {
        let ratio = counts[special] / counts[plain];
        println!("{special} / {plain}: {ratio:.2}, at most {limit}");
        within_budget &= ratio <= limit;
    }
    if write {
        std::fs::write(Path::new(BUDGET), file).map_err(|error| format!("{BUDGET}: {error}"))?;
    }
    Ok(within_budget)
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into()).collect();
    if let [flag, name, batches] = &arguments[..]
        && flag == "--child"
    {
        run_kind(name, batches.parse().expect("the parent process passes a number"));
        return ExitCode::SUCCESS;
    }
    let has = |flag: &str| arguments.iter().any(|argument| argument == flag);
    if !has("--bench") {
        return signpost::cli::main();
    }
    let known = ["--bench", "--quick", "--write"];
    if let Some(other) = arguments.iter().find(|argument| !known.contains(&argument.as_str())) {
        eprintln!("instructions: unknown option {other}; the options are --quick and --write");
        return ExitCode::FAILURE;
    }
    if let Err(missing) = valgrind(&["--version"])
        && has("--quick")
    {
        println!("instructions: skipped: {missing}");
        return ExitCode::SUCCESS;
    }
    match compare(has("--write")) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => {
            eprintln!(
                "instructions: a kind of query exceeds its budget by more than {:.0} %",
                (MAX_RATIO - 1.0) * 100.0
            );
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("instructions: {error}");
            ExitCode::FAILURE
        }
    }
}
