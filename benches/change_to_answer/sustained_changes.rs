//! Makes many changes per second, of many services, while clients send queries.
//!
//! API server, etcd, clients and Signpost share the cores of the machine. The results therefore include the
//! achieved rate and the CPU time of each process.

use std::error::Error;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use kube::Client;
use signpost_core::random::Random;
use signpost_testkit::bench::query_load::{self, LoadResult, Plan, QuerySource};
use signpost_testkit::bench::usage::{self, percentile};
use signpost_testkit::bulk::{self, Etcd};
use signpost_testkit::cluster::{Cluster, Controllers, Environment};
use signpost_testkit::signpost::{MemberSource, Setup, Signpost, ZONE};
use tokio::task::JoinSet;

use crate::resolver::{ANSWER_TIMEOUT, Resolver};
use crate::watch_events;
use crate::{Options, connect, patch};

/// Number of connections to the API server. Each has one change in progress.
const CONNECTIONS: usize = 16;
/// Changes in one etcd transaction. Single changes would use half a core, which the API server needs.
const CHANGES_PER_TRANSACTION: u32 = 5;
/// Changes per second for which the time to the answer is measured.
const SAMPLES_PER_SECOND: u32 = 250;
/// Interval between two checks of the answers, which is the resolution of the times.
const POLL_INTERVAL: Duration = Duration::from_micros(100);
/// Longest time until an answer contains a change.
const DEADLINE: Duration = Duration::from_secs(30);
/// Queries that one system call sends. This reduces the CPU time of the load generator.
const BURST_SIZE: usize = 16;
/// Duration of the saturated load that determines the highest query rate. The same changes are made
/// meanwhile.
pub const SATURATED_TIME: Duration = Duration::from_secs(2);

/// Settings of the Go runtime in etcd and the API server. With the defaults, their garbage collection would
/// use all cores for 0.1 s every two seconds, and sometimes for more than 1 s. Control planes have separate
/// cores for this. These settings use more memory instead, and limit etcd to one core.
const ENVIRONMENT: Environment = Environment { etcd: &["GOGC=800", "GOMAXPROCS=1"], api: &["GOGC=800"] };

/// Kind of a change and the way in which it is made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// New load balancer address of a Service, through the API.
    Service,
    /// New load balancer addresses of several Services, written into etcd. The API server only forwards the
    /// events, and the acknowledgement comes from etcd.
    Etcd,
    /// New readiness of all endpoints of a Service, through the API.
    Slice,
}

impl Kind {
    /// Kinds in the order of their measurement. EndpointSlices are last, because answers omit clusters
    /// without ready endpoints.
    const ALL: [Kind; 3] = [Kind::Service, Kind::Etcd, Kind::Slice];

    fn part(self) -> &'static str {
        match self {
            Kind::Service => "service",
            Kind::Etcd => "etcd",
            Kind::Slice => "slice",
        }
    }

    fn text(self) -> &'static str {
        match self {
            Kind::Service => "Services' status, through the API",
            Kind::Etcd => "Services' status, through etcd",
            Kind::Slice => "EndpointSlices, through the API",
        }
    }

    /// Returns the number of changes in one request.
    fn batch_size(self) -> u32 {
        if self == Kind::Etcd { CHANGES_PER_TRANSACTION } else { 1 }
    }

    /// Returns the API path of the changed objects.
    fn path(self) -> &'static str {
        match self {
            Kind::Service | Kind::Etcd => "/api/v1/services",
            Kind::Slice => "/apis/discovery.k8s.io/v1/endpointslices",
        }
    }
}

/// Change of one service. Each change has its own number.
#[derive(Debug, Clone, Copy)]
struct Change {
    number: u32,
    service: u32,
    address: Ipv4Addr,
    /// True if the cluster is included in answers after the change.
    present: bool,
}

impl Change {
    fn new(kind: Kind, number: u32, services: u32) -> Change {
        let (address, present) = match kind {
            // Each change has a different address.
            Kind::Service => (bulk::address(104, number), true),
            Kind::Etcd => (bulk::address(105, number), true),
            Kind::Slice => (Ipv4Addr::UNSPECIFIED, number / services % 2 == 1),
        };
        Change { number, service: number % services, address, present }
    }
}

/// Change for which the time to the answer is measured.
#[derive(Debug, Clone, Copy)]
struct Sample {
    change: Change,
    acknowledged: Instant,
}

/// Measures all selected kinds of changes and prints the results.
pub fn bench(options: &Options) -> Result<(), Box<dyn Error>> {
    let cluster = Cluster::start_with_environment("cluster-1", Controllers::None, ENVIRONMENT);
    bulk::create_services(&cluster, options.services)?;
    // A second cluster has the same services. Otherwise, answers would contain backends that are not ready.
    let other_cluster = tempfile::tempdir()?;
    bulk::write_manifests(other_cluster.path(), options.services)?;
    let sources =
        vec![MemberSource::Kubeconfig(cluster.kubeconfig()), MemberSource::Manifests(other_cluster.path().to_owned())];
    let signpost = Signpost::start(&Setup::new(sources));
    let server = signpost.ports.external;

    let mut queries = RandomQueries::new(options.services);
    println!(
        "{} intended changes/s for {} s, {} services in 2 clusters, {CONNECTIONS} connections; the query rate is {} % of the highest \
         rate that one worker can answer during the changes.\n\
         API server, etcd, clients and Signpost share the cores. etcd runs with {}, the API server with {}.\n\
         Time from the acknowledgement to the first answer that contains the change, checked every {} µs:",
        options.rate,
        options.time.as_secs(),
        options.services,
        options.load,
        ENVIRONMENT.etcd.join(" "),
        ENVIRONMENT.api.join(" "),
        POLL_INTERVAL.as_micros(),
    );
    println!(
        "{:34} {:>9} {:>8} {:>8} {:>8} {:>8} {:>8}   cores used by: signpost, API server, etcd, clients, other machines   queries/s, \
         lost, p99 ms",
        "changes of", "changes/s", "samples", "p50 ms", "p90 ms", "p99 ms", "max ms",
    );
    for kind in Kind::ALL.into_iter().filter(|kind| options.has(kind.part())) {
        let changes = Changes::new(kind, options);
        let saturated = Plan { rate: None, burst_size: BURST_SIZE, time: SATURATED_TIME, yields: false };
        let max_rate = thread::scope(|scope| {
            // The answers to these changes are not measured.
            let changes = scope.spawn(|| {
                changes.make(SATURATED_TIME, &cluster, &mpsc::channel().0).map_err(|error| error.to_string())
            });
            let max_rate = query_load::run(server, saturated, &mut queries, &AtomicBool::new(false))?.rate();
            changes.join().expect("the thread must not panic")?;
            Ok::<_, Box<dyn Error>>(max_rate)
        })?;
        let query_rate = f64::from(options.load) / 100.0 * max_rate;
        let outcome = run(&changes, options, &cluster, &signpost, &mut queries, query_rate)?;
        let [p50, p90, p99, max] = [0.5, 0.9, 0.99, 1.0].map(|share| percentile(&outcome.times, share));
        println!(
            "{:34} {:9.0} {:8} {p50:8.2} {p90:8.2} {p99:8.2} {max:8.2}   {}   {:.0}, {}, {:.2}",
            kind.text(),
            outcome.reached,
            outcome.times.len(),
            outcome.cores,
            outcome.tally.rate(),
            outcome.tally.lost,
            percentile(&outcome.tally.latencies, 0.99),
        );
        for (label, times) in
            [("acknowledgement to watch event", outcome.event_delays), ("watch event to answer", outcome.answer_delays)]
        {
            let [p50, p90, p99, max] = [0.5, 0.9, 0.99, 1.0].map(|share| percentile(&times, share));
            println!("  {label:42} {:8} {p50:8.2} {p90:8.2} {p99:8.2} {max:8.2}", times.len());
        }
        if outcome.tally.wrong > 0 {
            let wrong = outcome.tally.wrong;
            let first = outcome.tally.first_error.unwrap_or_default();
            return Err(format!("{wrong} incorrect answers; the first: {first}").into());
        }
    }
    signpost.stop();
    Ok(())
}

/// Results for one kind of change.
struct Outcome {
    /// Changes per second.
    reached: f64,
    /// CPU time of each process during the changes.
    cores: String,
    /// Times from the acknowledgement to the answer, sorted.
    times: Vec<Duration>,
    /// Times from the acknowledgement to the watch event, sorted. They are 0 if the event came first.
    event_delays: Vec<Duration>,
    /// Times from the watch event to the answer, sorted. They are 0 if the answer came first.
    answer_delays: Vec<Duration>,
    tally: LoadResult,
}

fn run(
    changes: &Changes,
    options: &Options,
    cluster: &Cluster,
    signpost: &Signpost,
    queries: &mut RandomQueries,
    query_rate: f64,
) -> Result<Outcome, Box<dyn Error>> {
    let server = signpost.ports.external;
    let done = AtomicBool::new(false);
    // The load ends with the changes, before this time has passed.
    let plan = Plan { rate: Some(query_rate), burst_size: BURST_SIZE, time: options.time + DEADLINE, yields: true };
    thread::scope(|scope| {
        let load = scope.spawn(|| match options.load {
            0 => Ok(LoadResult { elapsed: options.time, ..LoadResult::default() }),
            _ => query_load::run(server, plan, queries, &done),
        });
        let (ready, begun) = mpsc::channel();
        let events = scope.spawn(|| {
            let ready = ready;
            watch_events::watch(cluster, changes.kind.path(), &ready, &done)
        });
        // If the watch failed, `join` returns its error below.
        let _ = begun.recv();
        let (samples, queue) = mpsc::channel();
        let watching = scope.spawn(move || watch(server, &queue));
        let before = CpuTimes::now(signpost, cluster);
        let reached = changes.make(options.time, cluster, &samples);
        drop(samples);
        let after = CpuTimes::now(signpost, cluster);
        let observed = watching.join().expect("the thread must not panic");
        done.store(true, Ordering::Relaxed);
        let tally = load.join().expect("the thread must not panic");
        let events = events.join().expect("the thread must not panic");
        let reached = reached?;
        let observed = observed?;
        let events = events?;
        let mut times = Vec::new();
        let mut event_delays = Vec::new();
        let mut answer_delays = Vec::new();
        for (Sample { change, acknowledged }, time) in observed {
            times.push(time);
            if let Some(event) = events.get(&(change.service, change.address, change.present)) {
                event_delays.push(event.saturating_duration_since(acknowledged));
                answer_delays.push((acknowledged + time).saturating_duration_since(*event));
            }
        }
        [&mut times, &mut event_delays, &mut answer_delays].into_iter().for_each(|times| times.sort_unstable());
        Ok(Outcome { reached, cores: after?.since(&before?), times, event_delays, answer_delays, tally: tally? })
    })
}

/// Generator of changes of one kind. It numbers them consecutively.
struct Changes {
    kind: Kind,
    /// Changes per second.
    rate: u32,
    services: u32,
    next: Arc<AtomicU32>,
}

impl Changes {
    fn new(kind: Kind, options: &Options) -> Changes {
        Changes { kind, rate: options.rate, services: options.services, next: Arc::default() }
    }

    /// Makes changes for `time`. Each is made when it is due, or as soon as a connection is free. Returns the
    /// changes per second.
    fn make(&self, time: Duration, cluster: &Cluster, samples: &mpsc::Sender<Sample>) -> Result<f64, Box<dyn Error>> {
        let Changes { kind, rate, services, .. } = *self;
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        runtime.block_on(async {
            let mut connections = Vec::new();
            let etcd = Etcd::of(cluster).await?;
            for _ in 0..CONNECTIONS {
                connections.push(connect(cluster).await?);
            }
            // Changes of one etcd transaction share a revision. A watch that is interrupted between them
            // continues with the next revision, so only the first change of a transaction is certain to have
            // an event.
            let every = (rate / SAMPLES_PER_SECOND).max(1).next_multiple_of(kind.batch_size());
            let from = self.next.load(Ordering::Relaxed);
            let start = Instant::now();
            let end = start + time;
            let mut tasks = JoinSet::new();
            for api in connections {
                let next = self.next.clone();
                let samples = samples.clone();
                let etcd = etcd.clone();
                tasks.spawn(async move {
                    loop {
                        let first = next.fetch_add(kind.batch_size(), Ordering::Relaxed);
                        let due = start + Duration::from_secs_f64(f64::from(first - from) / f64::from(rate));
                        if due.max(Instant::now()) >= end {
                            return Ok::<_, String>(());
                        }
                        tokio::time::sleep_until(due.into()).await;
                        let numbers = first..first + kind.batch_size();
                        let changes: Vec<Change> = numbers.map(|number| Change::new(kind, number, services)).collect();
                        make(kind, &api, &etcd, &changes).await.map_err(|error| error.to_string())?;
                        let acknowledged = Instant::now();
                        let watched = |change: &Change| change.number.is_multiple_of(every);
                        for change in changes.into_iter().filter(watched) {
                            // The receiver is missing during the saturated load, or has failed and reports
                            // its error.
                            let _ = samples.send(Sample { change, acknowledged });
                        }
                    }
                });
            }
            while let Some(ended) = tasks.join_next().await {
                ended??;
            }
            // Each connection reserved numbers for changes that it did not make.
            let taken = self.next.load(Ordering::Relaxed) - from;
            let made = taken.saturating_sub(CONNECTIONS as u32 * kind.batch_size());
            Ok(f64::from(made) / start.elapsed().as_secs_f64())
        })
    }
}

/// Makes changes and waits for the acknowledgement.
async fn make(kind: Kind, api: &Client, etcd: &Etcd, changes: &[Change]) -> Result<(), Box<dyn Error>> {
    if kind == Kind::Etcd {
        let entries: Vec<bulk::Entry> =
            changes.iter().map(|change| bulk::service_entry(change.service, change.address)).collect();
        return etcd.put(&entries).await;
    }
    for &Change { service, address, present, .. } in changes {
        let namespace = bulk::namespace(service);
        if kind == Kind::Slice {
            let slice = bulk::slice_name(service);
            let path = format!("/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices/{slice}");
            patch(api, &path, format!(r#"{{"endpoints":{}}}"#, bulk::endpoints(service, present))).await?;
        } else {
            let path = format!("/api/v1/namespaces/{namespace}/services/{}/status", bulk::name(service));
            let ingress = format!(r#"{{"status":{{"loadBalancer":{{"ingress":[{{"ip":"{address}"}}]}}}}}}"#);
            patch(api, &path, ingress).await?;
        }
    }
    Ok(())
}

/// Sends queries for each change until the answer contains it. Returns the times since the acknowledgement.
fn watch(server: SocketAddr, queue: &mpsc::Receiver<Sample>) -> io::Result<Vec<(Sample, Duration)>> {
    let mut resolver = Resolver::nonblocking(server)?;
    // Samples without a matching answer, and the time of the unanswered query if there is one.
    let mut open: Vec<(Sample, Option<Instant>)> = Vec::new();
    let mut times = Vec::new();
    loop {
        if open.is_empty() {
            match queue.recv() {
                Ok(sample) => open.push((sample, None)),
                Err(mpsc::RecvError) => return Ok(times),
            }
        }
        open.extend(queue.try_iter().map(|sample| (sample, None)));
        for (sample, queried) in &mut open {
            if queried.is_none_or(|at| at.elapsed() >= ANSWER_TIMEOUT) {
                resolver.send_query(sample.change.service)?;
                *queried = Some(Instant::now());
            }
        }
        thread::sleep(POLL_INTERVAL);
        while let Some((service, addresses)) = resolver.receive_answer()? {
            open.retain_mut(|(sample, queried)| {
                if sample.change.service != service {
                    return true;
                }
                *queried = None;
                let visible = contains_change(&sample.change, &addresses);
                if visible {
                    times.push((*sample, sample.acknowledged.elapsed()));
                }
                !visible
            });
        }
        if let Some((sample, _)) = open.iter().find(|(sample, _)| sample.acknowledged.elapsed() >= DEADLINE) {
            let Change { service, address, present, .. } = sample.change;
            let message = format!(
                "service {service}: no answer contains the change within {DEADLINE:?} (address {address}, included: {present})"
            );
            return Err(io::Error::new(io::ErrorKind::TimedOut, message));
        }
    }
}

/// Returns true if an answer with these addresses contains the change or a later one.
fn contains_change(change: &Change, addresses: &[Ipv4Addr]) -> bool {
    let other = bulk::other_ingress(change.service);
    if change.address.is_unspecified() {
        // A change of an EndpointSlice determines whether the cluster is included, not its address.
        addresses.contains(&other) && addresses.len() == 1 + usize::from(change.present)
    } else {
        // A later change of the same service has a higher address.
        let newer =
            |address: &Ipv4Addr| *address >= change.address && address.octets()[0] == change.address.octets()[0];
        addresses.iter().any(newer)
    }
}

/// Queries for A records of random services.
struct RandomQueries {
    /// Queries for all services, each with the same length.
    queries: Vec<u8>,
    length: usize,
    services: u32,
    random: Random,
}

impl RandomQueries {
    fn new(services: u32) -> RandomQueries {
        let mut queries = Vec::new();
        (0..services).for_each(|number| bulk::write_query(0, number, ZONE, &mut queries));
        RandomQueries { length: queries.len() / services as usize, queries, services, random: Random::new(1) }
    }
}

impl QuerySource for RandomQueries {
    fn write(&mut self, id: u16, burst: &mut Vec<u8>) {
        let from = self.random.below(self.services) as usize * self.length;
        burst.extend_from_slice(&id.to_be_bytes());
        burst.extend_from_slice(&self.queries[from + 2..from + self.length]);
    }

    /// Checks for QR, AA and NOERROR, and for the addresses of one or two clusters.
    fn check(&mut self, answer: &[u8]) -> Result<(), String> {
        match answer {
            [_, _, 0x84, 0, _, _, 0, 1 | 2, ..] => Ok(()),
            _ => Err(format!("unexpected header {:x?}", &answer[..answer.len().min(12)])),
        }
    }
}

/// CPU times of all processes.
struct CpuTimes {
    at: Instant,
    signpost: Duration,
    api: Duration,
    etcd: Duration,
    benchmark: Duration,
    stolen: Duration,
}

impl CpuTimes {
    fn now(signpost: &Signpost, cluster: &Cluster) -> io::Result<CpuTimes> {
        let [api, etcd] = cluster.process_ids();
        Ok(CpuTimes {
            at: Instant::now(),
            signpost: usage::cpu(signpost.id())?,
            api: usage::cpu(api)?,
            etcd: usage::cpu(etcd)?,
            benchmark: usage::cpu(std::process::id())?,
            stolen: usage::stolen()?,
        })
    }

    /// Returns the mean number of used cores since `before`, as text.
    fn since(&self, before: &CpuTimes) -> String {
        let time = (self.at - before.at).as_secs_f64();
        let share = |now: Duration, before: Duration| now.saturating_sub(before).as_secs_f64() / time;
        format!(
            "{:.2}, {:.2}, {:.2}, {:.2}, {:.2}",
            share(self.signpost, before.signpost),
            share(self.api, before.api),
            share(self.etcd, before.etcd),
            share(self.benchmark, before.benchmark),
            share(self.stolen, before.stolen),
        )
    }
}
