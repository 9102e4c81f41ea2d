//! Effect of health verdicts on queries: CPU time per answer while addresses go down and return.
//!
//! Run `cargo bench --bench verdicts`; add `-- --quick` for a shorter run.
//!
//! The first row has no verdicts. `relative` is the CPU time per answer divided by that of the first row.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use signpost::metrics::Metrics;
use signpost::net::datagram::AnswerHandler;
use signpost::net::udp;
use signpost_core::model::{ClusterBackend, FederatedService, Health, View, ViewRule};
use signpost_core::random::Random;
use signpost_core::table::{Publisher, RuntimeOverrides};
use signpost_core::test_support::test_query::TestQuery;
use signpost_core::test_support::{self, ZONE_FILE, cluster, config, key, load_balancer};
use signpost_testkit::bench::query_load::{self, Plan, QuerySource};
use signpost_testkit::bench::usage::{self, cpu_time};

const SERVICES: u32 = 10_000;
/// Clusters that have each service.
const CLUSTERS: u16 = 3;
const QUERIES_PER_SECOND: f64 = 50_000.0;
/// Rates of verdict changes to compare. The first one is the reference.
const VERDICTS_PER_SECOND: [u32; 3] = [0, 1_000, 10_000];
/// Name of the thread that answers queries.
const RESPONDER_THREAD: &str = "responder";

fn main() -> ExitCode {
    signpost::pacing::enable();
    let arguments: Vec<String> = std::env::args().skip(1).filter(|argument| argument != "--bench").collect();
    let (rounds, time) = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => (5, Duration::from_secs(4)),
        ["--quick"] => (2, Duration::from_secs(1)),
        _ => {
            eprintln!("cargo bench --bench verdicts [-- --quick]");
            return ExitCode::FAILURE;
        }
    };
    match bench(rounds, time) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("verdicts: {error}");
            ExitCode::FAILURE
        }
    }
}

fn name(number: u32) -> String {
    format!("svc-{number:05}")
}

fn service(number: u32) -> FederatedService {
    let [_, _, high, low] = number.to_be_bytes();
    let backend = |cluster: u16| load_balancer(cluster, "10.0.0.1", &[&format!("104.{cluster}.{high}.{low}")]);
    FederatedService::new(key("ns", &name(number)), (0..CLUSTERS).map(backend).collect())
}

/// Queries for random services. Each answer must have two or three addresses.
struct RandomQueries(Random);

impl QuerySource for RandomQueries {
    fn write(&mut self, id: u16, burst: &mut Vec<u8>) {
        let name = format!("{}.ns.{}", name(self.0.below(SERVICES)), test_support::ZONE.trim_end_matches('.'));
        let mut query = TestQuery::new(&name, 1).to_vec();
        query[..2].copy_from_slice(&id.to_be_bytes());
        burst.extend_from_slice(&query);
    }

    fn check(&mut self, answer: &[u8]) -> Result<(), String> {
        match answer {
            [_, _, _, flags, _, _, 0, 2..=3, ..] if flags & 0xF == 0 => Ok(()),
            _ => Err(format!("expected two or three addresses: {:?}", &answer[..answer.len().min(12)])),
        }
    }
}

/// Results of one phase.
struct Measurement {
    /// CPU time of the responding thread per answer.
    answer: Duration,
    /// CPU time of the publishing thread per verdict.
    verdict: Duration,
    /// Verdicts per second.
    rate: f64,
}

fn bench(rounds: usize, time: Duration) -> Result<(), Box<dyn std::error::Error>> {
    println!(
        "{}; {SERVICES} services in {CLUSTERS} clusters, {QUERIES_PER_SECOND} queries per second",
        usage::machine()
    );
    let clusters = (0..CLUSTERS).map(|n| cluster(&format!("c{n}"), "r")).collect();
    let mut server = test_support::TestServer::new(config(clusters), ZONE_FILE);
    let services: Vec<FederatedService> = (0..SERVICES).map(service).collect();
    for service in &services {
        server.publisher.publish(&service.key, Some(service));
    }
    let (address, mut sockets) = udp::bind("127.0.0.1:0".parse()?, 1, 4 << 20)?;
    let metrics = Metrics::new();
    let policy = ViewRule::Fixed(View::External).into();
    let socket = sockets.pop().ok_or("no socket was bound")?;
    let (worker, stopper) =
        udp::UdpWorker::new(socket, AnswerHandler::new(policy, server.reader.clone(), 1, metrics.udp_worker()));
    let thread = thread::Builder::new().name(RESPONDER_THREAD.to_owned()).spawn(move || worker.run())?;
    let mut measurements: Vec<Vec<Measurement>> = VERDICTS_PER_SECOND.iter().map(|_| Vec::new()).collect();
    for _ in 0..rounds {
        for (rate, measurements) in VERDICTS_PER_SECOND.iter().zip(&mut measurements) {
            measurements.push(measure(address, &mut server.publisher, &services, *rate, time)?);
        }
    }
    stopper.stop();
    thread.join().map_err(|_| "the worker panicked")??;
    let reference = median(&measurements[0], |measurement| measurement.answer);
    println!("{:>12} {:>14} {:>8} {:>16}", "verdicts/s", "CPU/answer", "relative", "CPU/verdict");
    for measurements in &measurements {
        let answer = median(measurements, |measurement| measurement.answer);
        println!(
            "{:>12.0} {:>11.0} ns {:>8.3} {:>13.1} µs",
            measurements.iter().map(|measurement| measurement.rate).sum::<f64>() / measurements.len() as f64,
            answer * 1e9,
            answer / reference,
            median(measurements, |measurement| measurement.verdict) * 1e6,
        );
    }
    Ok(())
}

fn median(measurements: &[Measurement], value: impl Fn(&Measurement) -> Duration) -> f64 {
    let mut all: Vec<Duration> = measurements.iter().map(value).collect();
    all.sort();
    all[all.len() / 2].as_secs_f64()
}

/// Sends queries for some time, while one address of each service in turn goes down and returns.
fn measure(
    server: SocketAddr,
    publisher: &mut Publisher,
    services: &[FederatedService],
    rate: u32,
    time: Duration,
) -> Result<Measurement, Box<dyn std::error::Error>> {
    let process = std::process::id();
    let stop = AtomicBool::new(false);
    let cpu = |name: &str| usage::cpu_of_threads(process, name);
    let before = cpu(RESPONDER_THREAD)?;
    let (tally, changes, spent, elapsed) = thread::scope(|scope| {
        let generator = thread::Builder::new().name("generator".to_owned()).spawn_scoped(scope, || {
            let plan = Plan { rate: Some(QUERIES_PER_SECOND), burst_size: 16, time, yields: true };
            query_load::run(server, plan, &mut RandomQueries(Random::new(7)), &stop)
        })?;
        let start = Instant::now();
        let mut changes = 0u32;
        let mut spent = Duration::ZERO;
        while start.elapsed() < time {
            let due = (start.elapsed().as_secs_f64() * f64::from(rate)) as u32;
            let before = cpu_time();
            while changes < due {
                let service = &services[(changes / 2 % SERVICES) as usize];
                // Odd changes restore the address that the previous one removed.
                let health = |backend: &ClusterBackend, _| match (changes % 2, backend.cluster.0) {
                    (0, 0) => Health::Down,
                    _ => Health::Up,
                };
                publisher.publish_with(
                    &service.key,
                    Some(service),
                    &RuntimeOverrides {
                        probes: &|backend, address| health(backend, address).into(),
                        ..RuntimeOverrides::NONE
                    },
                );
                changes += 1;
            }
            spent += cpu_time() - before;
            thread::sleep(Duration::from_millis(1));
        }
        let elapsed = start.elapsed();
        stop.store(true, Ordering::Relaxed);
        let tally = generator.join().map_err(|_| "the generator panicked")??;
        Ok::<_, Box<dyn std::error::Error>>((tally, changes, spent, elapsed))
    })?;
    if let Some(first_error) = tally.first_error {
        return Err(first_error.into());
    }
    if tally.answered == 0 || tally.lost > tally.sent / 100 {
        return Err(format!("{} of {} queries were lost", tally.lost, tally.sent).into());
    }
    Ok(Measurement {
        answer: (cpu(RESPONDER_THREAD)? - before) / u32::try_from(tally.answered)?,
        verdict: spent.checked_div(changes).unwrap_or_default(),
        rate: f64::from(changes) / elapsed.as_secs_f64(),
    })
}
