//! Time until all answers are correct after a cluster with many services is lost, and the effect on query
//! latency.
//!
//! Run `cargo bench --bench cluster_loss`; add `-- --help` for the options.
//!
//! The publisher, its queue and one UDP worker run in this process and share one core, which is the worst
//! case for queries. The queries come from another core. The updates of the lost cluster are created before
//! the clock starts.
//!
//! Each row of the table is one phase. `correct, ms` is the time until all answers are correct, and
//! `fast path, ms` the time until the table also has records for its fast path again. `÷ quiet` is the 99th
//! percentile of the latency divided by that of the phase without updates. Two more phases update the load of
//! many services.

mod queries;

use std::error::Error;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::{Duration, Instant};

use signpost::daemon::{ClusterHandle, Driver, MAX_QUEUED_UPDATES};
use signpost::metrics::Metrics;
use signpost::net::connections::Connections;
use signpost::net::{self, udp};
use signpost::source::{SharedClusterId, SourceMessage};
use signpost_core::answer::Responder;
use signpost_core::dns::zonefile;
use signpost_core::index::{Object, ObjectKind, Update};
use signpost_core::memory;
use signpost_core::model::{ClusterId, LoadReport, Utilization};
use signpost_core::pacing::yield_if_due;
use signpost_core::random::Random;
use signpost_core::settings::{ClusterSource, Listener};
use signpost_core::table::{Publisher, TableReader};
use signpost_core::test_support::{self, ZONE_FILE};
use signpost_testkit::bench::large_federation::LargeFederation;
use signpost_testkit::bench::options;
use signpost_testkit::bench::query_load::{self, LoadResult, Plan};
use signpost_testkit::bench::usage::{self, percentile};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use self::queries::{Checker, RandomQueries};

/// Index of the lost cluster.
const LOST_CLUSTER: u16 = 0;
/// Services that remain after the loss. A rebuilt cluster has a few, such as that of the API server.
const REMAINING_SERVICES: u32 = 8;
/// Endpoints in each EndpointSlice.
const ENDPOINTS: u8 = 3;
/// Loads that change at the same time.
const LOADS_PER_UPDATE: u32 = 1_000;
/// Loads in a list, which a source requests after a watch was interrupted.
const LISTED_LOADS: u32 = 20_000;
/// Services at the end of the publishing order that are checked first. The publisher processes half of this
/// number per batch, so all services are correct soon after these.
const LAST_PUBLISHED: usize = 512;
/// Interval of the other services that are checked with them.
const SAMPLE_INTERVAL: usize = 100;
/// Interval between two checks of the answers, which is the resolution of the times.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Interval in which an idle publisher uses less than 1 % of a core. After a long list, it still frees
/// memory.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);
/// Longest time until an update is in all answers.
const DEADLINE: Duration = Duration::from_secs(60);
/// Name of the runtime's threads, which run the publisher.
const PUBLISHER_THREADS: &str = "publisher";

const HELP: &str = "\
  --quick        10000 services, one round with phases of 1 s, without the loss of Services
  --services N   services in each cluster, at most 1000000; default 100000
  --clusters N   number of clusters, 2 to 8; default 3
  --rate N       queries per second; default 20000
  --seconds N    length of the phases without a loss, at most 60; default 5
  --rounds N     number of rounds; default 3";

#[derive(Debug, Clone, Copy)]
struct Options {
    federation: LargeFederation,
    rate: u32,
    time: Duration,
    rounds: u32,
    /// True to measure the loss of the Services too. The mass-loss rule delays it by 30 s.
    services: bool,
}

impl Options {
    fn read(mut words: impl Iterator<Item = String>) -> Result<Options, String> {
        let federation = LargeFederation { services: 100_000, clusters: 3, endpoints: ENDPOINTS };
        let mut options = Options { federation, rate: 20_000, time: Duration::from_secs(5), rounds: 3, services: true };
        while let Some(word) = words.next() {
            let mut number = |least, most| options::number(&word, words.next(), least, most);
            match word.as_str() {
                // cargo passes this option to every benchmark.
                "--bench" => {}
                "--quick" => {
                    (options.federation.services, options.rounds, options.services) = (10_000, 1, false);
                    options.time = Duration::from_secs(1);
                }
                "--services" => options.federation.services = number(1, 1_000_000)?,
                "--clusters" => options.federation.clusters = number(2, 8)? as u16,
                "--rate" => options.rate = number(1, 1_000_000)?,
                "--seconds" => options.time = Duration::from_secs(number(1, 60)?.into()),
                "--rounds" => options.rounds = number(1, 1_000)?,
                other => return Err(format!("unknown option {other}; the options are:\n{HELP}")),
            }
        }
        Ok(options)
    }
}

fn main() -> ExitCode {
    signpost::pacing::enable();
    options::run("cluster_loss", HELP, || bench(&Options::read(std::env::args().skip(1))?))
}

fn bench(options: &Options) -> Result<(), Box<dyn Error>> {
    let federation = options.federation;
    println!(
        "{}\n{} services in each of {} clusters, {ENDPOINTS} endpoints per EndpointSlice; {} queries/s from a separate core. One \
         UDP worker and the publisher share another core.\n\
         Latency is measured from the time at which a query was due.",
        usage::machine(),
        federation.services,
        federation.clusters,
        options.rate,
    );
    // The daemon has the same setting.
    memory::configure_allocator();
    let daemon = TestDaemon::start(federation)?;
    let start = Instant::now();
    for cluster in 0..federation.clusters {
        for kind in ObjectKind::CORE {
            daemon.send(cluster, federation.list(cluster, kind, 0..federation.services))?;
        }
    }
    daemon.wait_until_correct(start, |_| true)?;

    println!(
        "{:46} {:>11} {:>13} {:>7} {:>8} {:>8} {:>8} {:>8} {:>6} {:>7} {:>8}",
        "", "correct, ms", "fast path, ms", "CPU, ms", "q/s", "p50 ms", "p99 ms", "max ms", "lost", "÷ quiet", "÷ busy"
    );
    let mut ratios = Vec::new();
    let mut load_ratios = Vec::new();
    for round in 0..options.rounds {
        daemon.wait_until_idle()?;
        let quiet = daemon.load(options, || thread::sleep(options.time))?;
        let busy = daemon.load(options, || busy_loop(options.time))?;
        let seconds = options.time.as_secs() as u32;
        let batches = (0..seconds).map(|second| daemon.load_updates(round * seconds + second)).collect();
        let (cpu, loads) = daemon.load_with(options, || daemon.send_each_second(batches))?;
        let load_cost = UpdateCost { cpu: cpu?, ..UpdateCost::default() };
        load_ratios.push(percentile(&loads.latencies, 0.99) / percentile(&quiet.latencies, 0.99));
        let lists = (0..seconds).map(|second| daemon.load_list(round * seconds + second)).collect();
        let (cpu, lists) = daemon.load_with(options, || daemon.send_each_second(lists))?;
        let list_cost = UpdateCost { cpu: cpu?, ..UpdateCost::default() };
        let slices: Vec<Update> = daemon.slices(false);
        let (change, tally) = daemon.measure(options, slices, |_| false)?;
        let row = Row { quiet: &quiet, busy: &busy };
        row.print("quiet", None, &quiet);
        row.print("another thread is busy", None, &busy);
        row.print("1,000 loads change every second", Some(load_cost), &loads);
        row.print("list of 20,000 loads every second", Some(list_cost), &lists);
        row.print("all endpoints become unready, one by one", Some(change), &tally);
        ratios.push(percentile(&tally.latencies, 0.99) / percentile(&quiet.latencies, 0.99));
        let (change, tally) = daemon.measure(options, daemon.slices(true), |_| true)?;
        row.print("all endpoints become ready, one by one", Some(change), &tally);
        if options.services && ratios.len() == options.rounds as usize {
            let (change, tally) = daemon.lose_services(options)?;
            row.print("all Services are missing in a second list", Some(change), &tally);
        }
    }
    for (label, ratios) in [("endpoints become unready", &mut ratios), ("1,000 loads change", &mut load_ratios)] {
        ratios.sort_by(f64::total_cmp);
        let median = ratios[ratios.len() / 2];
        println!("Query p99 while {label} / quiet: {median:.2} (median; target: at most 2).");
    }
    println!("Target for correct answers: at most 1000 ms.");
    Ok(())
}

/// Phases with which a row is compared.
struct Row<'a> {
    quiet: &'a LoadResult,
    busy: &'a LoadResult,
}

impl Row<'_> {
    fn print(&self, label: &str, change: Option<UpdateCost>, tally: &LoadResult) {
        let [p50, p99, max] = [0.5, 0.99, 1.0].map(|share| percentile(&tally.latencies, share));
        let milliseconds = |time: Duration| format!("{:.0}", time.as_secs_f64() * 1000.0);
        let [correct, fast_path] =
            [change.and_then(|change| change.correct), change.and_then(|change| change.fast_path)]
                .map(|time| time.map(milliseconds).unwrap_or_default());
        let cpu = change.map(|change| milliseconds(change.cpu)).unwrap_or_default();
        let [quiet, busy] = [self.quiet, self.busy].map(|other| p99 / percentile(&other.latencies, 0.99));
        let rate = tally.rate();
        let lost = tally.lost;
        println!(
            "{label:46} {correct:>11} {fast_path:>13} {cpu:>7} {rate:8.0} {p50:8.3} {p99:8.3} {max:8.3} {lost:6} {quiet:7.2} \
             {busy:8.2}"
        );
    }
}

/// Times and CPU time of an update.
#[derive(Debug, Clone, Copy, Default)]
struct UpdateCost {
    /// Time until all answers were correct.
    correct: Option<Duration>,
    /// Time until the table had all records for its fast path again.
    fast_path: Option<Duration>,
    /// CPU time of the publisher in this time.
    cpu: Duration,
}

/// Uses the core like the publisher, but without access to its data.
fn busy_loop(time: Duration) {
    let end = Instant::now() + time;
    let mut random = Random::new(3);
    while Instant::now() < end {
        (0..1_000).for_each(|_| {
            std::hint::black_box(random.draw());
        });
    }
}

/// Returns the CPU time of the publisher's threads.
fn publisher_cpu_time() -> Result<Duration, String> {
    usage::cpu_of_threads(std::process::id(), PUBLISHER_THREADS).map_err(|error| error.to_string())
}

/// Publisher and UDP worker of the daemon, without its sources.
struct TestDaemon {
    federation: LargeFederation,
    runtime: Runtime,
    updates: mpsc::Sender<SourceMessage>,
    lost: ClusterHandle,
    /// Services that the publisher processes last, and a sample of the others. They are determined in
    /// advance, because sorting would use the worker's core.
    checked_services: Vec<u32>,
    reader: TableReader,
    server: SocketAddr,
    /// Core of the load generator.
    core: usize,
    stop: CancellationToken,
}

impl TestDaemon {
    fn start(federation: LargeFederation) -> Result<TestDaemon, Box<dyn Error>> {
        let clusters = (0..federation.clusters).map(|i| {
            let source = ClusterSource::Kubeconfig { file: Some("kubeconfig".into()), context: None };
            let cluster = test_support::cluster(&format!("cluster-{i}"), &format!("region-{i}"));
            signpost_core::settings::ClusterConfig { source, ..cluster }
        });
        let mut config = test_support::config(clusters.collect());
        config.listeners.truncate(1);
        config.limits.objects_per_cluster = federation.services;
        config.limits.udp_receive_buffer = 4 << 20;
        let listener = Listener { address: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), ..config.listeners[0].clone() };
        let config = Arc::new(config);
        let zone = zonefile::parse(ZONE_FILE, &config.zones[0].name, "loss.zone".as_ref())
            .map_err(|problem| problem.to_string())?;

        let cores = udp::allowed_cores();
        let (Some(&first), Some(&core)) = (cores.first(), cores.last()) else {
            return Err("the cores of this process are unknown".into());
        };
        udp::pin_to_core(first);
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime
            .thread_name(PUBLISHER_THREADS)
            .on_thread_start(move || udp::pin_to_core(first))
            .enable_all()
            .build()?;
        let started = Instant::now();
        let stop = CancellationToken::new();
        let (publisher, reader) = Publisher::new(config.clone(), &[zone], 1);
        let (driver, _) = Driver::new(started, publisher, 1);
        let lost = driver.handles()[usize::from(LOST_CLUSTER)].clone();
        let (updates, queue) = mpsc::channel(MAX_QUEUED_UPDATES);
        runtime.spawn(driver.run(queue, stop.clone()));
        let server = runtime.block_on(async {
            let bound = net::bind(&listener, &config.limits, "listeners", &Default::default())?;
            let address = bound.address();
            let resources = net::Resources { reader: reader.clone(), metrics: Metrics::new(), query_log: None };
            let mut serving = bound.serve(&resources, Connections::new(1, Some(1)), stop.clone());
            // The task ends with the listener.
            tokio::spawn(async move { while serving.next_exit().await.is_some() {} });
            Ok::<_, net::BindError>(address)
        })?;
        let checked_services = TestDaemon::checked_services(federation);
        Ok(TestDaemon { federation, runtime, updates, lost, checked_services, reader, server, core, stop })
    }

    /// Returns the services to check. The publisher processes single updates in their order and lists by
    /// name, so the last ones of both orders are included.
    fn checked_services(federation: LargeFederation) -> Vec<u32> {
        let in_order: Vec<u32> = (0..federation.services).collect();
        let mut by_name = in_order.clone();
        by_name.sort_by_cached_key(|number| federation.key(*number));
        let last = [&in_order, &by_name].into_iter().flat_map(|order| order.iter().rev().take(LAST_PUBLISHED));
        last.chain(in_order.iter().step_by(SAMPLE_INTERVAL)).copied().collect()
    }

    fn send(&self, cluster: u16, update: Update) -> Result<(), Box<dyn Error>> {
        self.runtime
            .block_on(self.updates.send((SharedClusterId::new(ClusterId(cluster)), update.into())))
            .map_err(|_| "the publisher has stopped".into())
    }

    /// Returns updates that change the readiness of all endpoints in the lost cluster.
    fn slices(&self, ready: bool) -> Vec<Update> {
        let slice = |number| Update::Apply(Object::Slice(self.federation.slice(LOST_CLUSTER, number, ready, 0)));
        (0..self.federation.services).map(slice).collect()
    }

    /// Returns a ServiceLoad that overloads a service. No other cluster publishes room, so the answers stay.
    fn full_load(&self, number: u32) -> Object {
        Object::Load(LoadReport {
            service: Some(self.federation.key(number % self.federation.services)),
            load: Some(Utilization::FULL),
            valid_for: Duration::from_secs(3600),
            fingerprint: 1,
        })
    }

    /// Returns updates with a full load for the next thousand services.
    fn load_updates(&self, round: u32) -> Vec<Update> {
        let numbers = round * LOADS_PER_UPDATE..(round + 1) * LOADS_PER_UPDATE;
        numbers.map(|number| Update::Apply(self.full_load(number))).collect()
    }

    /// Returns a list of loads. Compared with the previous list, a thousand are new and a thousand are
    /// missing. The services differ from those of `load_updates`.
    fn load_list(&self, round: u32) -> Vec<Update> {
        let first = self.federation.services / 2 + round * LOADS_PER_UPDATE;
        let numbers = first..first + LISTED_LOADS.min(self.federation.services / 4);
        let objects = numbers.map(|number| self.full_load(number)).collect();
        vec![Update::Reset { kind: ObjectKind::ServiceLoad, objects, keep: Vec::new() }]
    }

    /// Sends one batch per second. Returns the CPU time of the publisher.
    fn send_each_second(&self, batches: Vec<Vec<Update>>) -> Result<Duration, String> {
        let before = publisher_cpu_time()?;
        let start = Instant::now();
        for (second, batch) in (1..).zip(batches) {
            self.send_all(batch);
            thread::sleep(Duration::from_secs(second).saturating_sub(start.elapsed()));
        }
        Ok(publisher_cpu_time()?.saturating_sub(before))
    }

    /// Sends updates without waiting. If the publisher stops, the wait for correct answers fails.
    fn send_all(&self, list: Vec<Update>) {
        let updates = self.updates.clone();
        self.runtime.spawn(async move {
            for update in list {
                let _ = updates.send((SharedClusterId::new(ClusterId(LOST_CLUSTER)), update.into())).await;
                // The sources do the same.
                yield_if_due();
            }
        });
    }

    /// Sends queries while `during` runs, and returns their results.
    fn load<T>(&self, options: &Options, during: impl FnOnce() -> T) -> Result<LoadResult, Box<dyn Error>> {
        self.load_with(options, during).map(|(_, tally)| tally)
    }

    /// Sends queries while `during` runs, and returns both results.
    fn load_with<T>(&self, options: &Options, during: impl FnOnce() -> T) -> Result<(T, LoadResult), Box<dyn Error>> {
        let plan = Plan { rate: Some(options.rate.into()), burst_size: 1, time: DEADLINE, yields: false };
        let send_queries = |done: &AtomicBool| {
            udp::pin_to_core(self.core);
            query_load::run(self.server, plan, &mut RandomQueries::new(self.federation), done)
        };
        query_load::run_during(send_queries, during)
    }

    /// Sends the updates one by one and waits until all answers are correct and the fast path is complete.
    /// `is_present` returns whether the lost cluster then has a ready backend of a service.
    fn measure(
        &self,
        options: &Options,
        list: Vec<Update>,
        is_present: impl Fn(u32) -> bool,
    ) -> Result<(UpdateCost, LoadResult), Box<dyn Error>> {
        let (change, tally) = self.load_with(options, || {
            let before = publisher_cpu_time()?;
            let start = Instant::now();
            self.send_all(list);
            let times = self.wait_until_correct(start, is_present).map_err(|error| error.to_string())?;
            let [correct, fast_path] = times.map(Some);
            Ok::<_, String>(UpdateCost { correct, fast_path, cpu: publisher_cpu_time()?.saturating_sub(before) })
        })?;
        Ok((change?, tally))
    }

    /// Sends a list without most Services. The index holds the deletions until a second list confirms them
    /// after 30 s. The time is measured from the second list.
    fn lose_services(&self, options: &Options) -> Result<(UpdateCost, LoadResult), Box<dyn Error>> {
        let remaining = || self.federation.list(LOST_CLUSTER, ObjectKind::Service, 0..REMAINING_SERVICES);
        self.send(LOST_CLUSTER, remaining())?;
        let relist = self.runtime.block_on(async { tokio::time::timeout(DEADLINE, self.lost.relist.notified()).await });
        relist.map_err(|_| "no second list was requested after the mass loss")?;
        if let Some(number) = (0..self.federation.services).find(|&number| !self.checker().is_correct(number, true)) {
            return Err(format!("service {number} was removed without a second list").into());
        }
        self.measure(options, vec![remaining()], |number| number < REMAINING_SERVICES)
    }

    /// Waits until the publisher is idle.
    fn wait_until_idle(&self) -> Result<(), String> {
        let mut before = publisher_cpu_time()?;
        loop {
            thread::sleep(IDLE_INTERVAL);
            let now = publisher_cpu_time()?;
            if now - before < IDLE_INTERVAL / 100 {
                return Ok(());
            }
            before = now;
        }
    }

    fn checker(&self) -> Checker {
        Checker {
            federation: self.federation,
            reader: self.reader.clone(),
            responder: Responder::new(2),
            query: Vec::new(),
            buffer: vec![0; 2048],
        }
    }

    /// Waits until all answers are correct, and then until the fast path is complete. Returns both times
    /// since `start`.
    fn wait_until_correct(
        &self,
        start: Instant,
        is_present: impl Fn(u32) -> bool,
    ) -> Result<[Duration; 2], Box<dyn Error>> {
        let mut checker = self.checker();
        loop {
            let mut is_correct = |number: &u32| {
                yield_if_due();
                checker.is_correct(*number, is_present(*number))
            };
            if self.checked_services.iter().all(&mut is_correct) {
                let correct = start.elapsed();
                // A check of all services would use the publisher's core.
                let mut fast_path = correct;
                while self.reader.with(|table| table.needs_full_path()) {
                    thread::sleep(POLL_INTERVAL);
                    fast_path = start.elapsed();
                }
                // Otherwise, the publisher has not yet processed some service outside the sample.
                if (0..self.federation.services).all(|number| is_correct(&number)) {
                    return Ok([correct, fast_path]);
                }
            }
            if start.elapsed() > DEADLINE {
                return Err(format!("some answers are incorrect {DEADLINE:?} after the update").into());
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
}

impl Drop for TestDaemon {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
