//! Memory and CPU time of large federations: building the table, applying updates, and losing a cluster.
//!
//! Run `cargo bench --bench scale`. Options after `--`:
//!
//! * `--services N`: number of services. Repeat it for several sizes.
//! * `--clusters N`, `--endpoints N`: number of clusters, and of endpoints per EndpointSlice; default 3.
//! * `--queries`: also measures the CPU time per query.
//!
//! Each size is a column of the table and runs in its own process, so that no memory of another size is
//! counted. The last column divides the largest by the smallest size. It is 1 for costs per service that do
//! not depend on the size.

#![allow(unsafe_code, reason = "calls the C library")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::process::{Command, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use signpost_core::answer::{AnswerOutcome, Client, RcodeClass, Responder, ResponseAction, Transport};
use signpost_core::control::{Control, Environment, Event};
use signpost_core::dns::zonefile;
use signpost_core::index::{Object, ObjectKey, ObjectKind, Update};
use signpost_core::memory;
use signpost_core::model::{ClusterId, Moment, ServiceKey, View, ViewRule};
use signpost_core::random::Random;
use signpost_core::settings::ClusterSource;
use signpost_core::table::{Publisher, TableReader};
use signpost_core::test_support::{self, ZONE, ZONE_FILE};
use signpost_testkit::bench::large_federation::LargeFederation;

/// Default numbers of services.
const QUICK: [u32; 2] = [10_000, 100_000];
/// Services in the lost cluster.
const LOST_SERVICES: u32 = 100_000;
/// Number of single updates. Each changes a random service.
const UPDATES: u32 = 2_000;
/// Updates that the daemon applies before it publishes the changed services.
const UPDATE_BATCH: u32 = 256;
/// Time after which a second list confirms a mass loss. The minimum is 30 s.
const CONFIRMATION_TIME: Duration = Duration::from_secs(31);
/// Queries that a UDP worker receives with one system call.
const QUERY_BATCH: usize = 32;
/// Number of queries in each measurement.
const QUERIES: usize = 1 << 20;
/// Option with which the benchmark starts itself to measure one size.
const CHILD: &str = "--measure";

/// Allocator that counts the allocated bytes. The other resident memory is overhead of the allocator.
struct CountingAllocator;

static ALLOCATED: AtomicUsize = AtomicUsize::new(0);

// SAFETY: every call goes to the system's allocator unchanged; counting neither allocates nor fails.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED.fetch_add(layout.size(), Ordering::Relaxed);
        // SAFETY: the caller keeps the contract of `GlobalAlloc::alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        ALLOCATED.fetch_sub(layout.size(), Ordering::Relaxed);
        // SAFETY: `pointer` came from `alloc` above, with this layout.
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        ALLOCATED.fetch_add(size.wrapping_sub(layout.size()), Ordering::Relaxed);
        // SAFETY: the caller keeps the contract of `GlobalAlloc::realloc`.
        unsafe { System.realloc(pointer, layout, size) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

struct Options {
    sizes: Vec<u32>,
    clusters: u16,
    endpoints: u8,
    queries: bool,
    is_child: bool,
}

fn main() -> ExitCode {
    signpost::pacing::enable();
    let outcome = options().and_then(|options| match options.is_child {
        true => measure(&options),
        false => bench(&options),
    });
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("scale: {error}");
            ExitCode::FAILURE
        }
    }
}

fn options() -> Result<Options, Box<dyn Error>> {
    let mut options = Options { sizes: Vec::new(), clusters: 3, endpoints: 3, queries: false, is_child: false };
    let mut words = std::env::args().skip(1);
    while let Some(word) = words.next() {
        let mut value = || words.next().ok_or_else(|| format!("{word} needs a value"));
        match word.as_str() {
            // cargo passes --bench to every benchmark. The default sizes are suitable for --quick.
            "--bench" | "--quick" => {}
            CHILD => options.is_child = true,
            "--services" => options.sizes.push(number(&word, value()?)?),
            "--clusters" => options.clusters = number(&word, value()?)?,
            "--endpoints" => options.endpoints = number(&word, value()?)?,
            "--queries" => options.queries = true,
            other => {
                let known = "--services, --clusters, --endpoints, --queries";
                return Err(format!("unknown option {other}; the options are {known}").into());
            }
        }
    }
    if options.sizes.is_empty() {
        options.sizes = QUICK.to_vec();
    }
    if options.sizes.iter().any(|&size| !(1..1 << 24).contains(&size)) || !(1..=100).contains(&options.clusters) {
        return Err("--services must be from 1 to 16777215, and --clusters from 1 to 100".into());
    }
    Ok(options)
}

fn number<T: std::str::FromStr<Err: std::fmt::Display>>(word: &str, value: String) -> Result<T, Box<dyn Error>> {
    value.parse().map_err(|error| format!("{word} {value}: {error}").into())
}

/// Name with unit, and value of a result.
type Figure = (String, f64);

fn bench(options: &Options) -> Result<(), Box<dyn Error>> {
    print_machine(options);
    let mut rows: Vec<String> = Vec::new();
    let mut columns: Vec<BTreeMap<String, f64>> = Vec::new();
    for size in &options.sizes {
        let mut command = Command::new(std::env::current_exe()?);
        command.args([CHILD, "--services", &size.to_string(), "--clusters", &options.clusters.to_string()]);
        command.args(["--endpoints", &options.endpoints.to_string()]).args(options.queries.then_some("--queries"));
        let output = command.stderr(Stdio::inherit()).output()?;
        if !output.status.success() {
            return Err(format!("the measurement with {size} services failed: {}", output.status).into());
        }
        let mut column = BTreeMap::new();
        for line in String::from_utf8(output.stdout)?.lines() {
            let (name, value) = line.split_once('\t').ok_or("expected a name and a value in each line")?;
            if !rows.iter().any(|row| row == name) {
                rows.push(name.to_owned());
            }
            column.insert(name.to_owned(), value.parse()?);
        }
        columns.push(column);
    }
    print!("{:54}", "services");
    options.sizes.iter().for_each(|size| print!(" {size:>11}"));
    println!(" {:>11}", "last ÷ first");
    for row in rows {
        let values: Vec<f64> = columns.iter().map(|column| column.get(&row).copied().unwrap_or(f64::NAN)).collect();
        print!("{row:54}");
        values.iter().for_each(|value| print!(" {value:11.2}"));
        println!(" {:12.2}", values[values.len() - 1] / values[0]);
    }
    Ok(())
}

fn print_machine(options: &Options) {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let cpus = read("/proc/cpuinfo");
    let model = cpus.lines().find_map(|line| line.strip_prefix("model name")?.split(": ").nth(1));
    println!(
        "Linux {}; {} × {}; load average {}; {} clusters, {} endpoints per EndpointSlice; one external view and one for each cluster",
        read("/proc/sys/kernel/osrelease").trim(),
        cpus.lines().filter(|line| line.starts_with("processor")).count(),
        model.unwrap_or("unknown processor"),
        read("/proc/loadavg").split(' ').next().unwrap_or_default(),
        options.clusters,
        options.endpoints,
    );
}

/// Measures one size and prints the results for the parent process.
fn measure(options: &Options) -> Result<(), Box<dyn Error>> {
    let [services] = options.sizes[..] else { return Err("expected one size".into()) };
    let federation = LargeFederation { services, clusters: options.clusters, endpoints: options.endpoints };
    // The daemon has the same setting.
    memory::configure_allocator();
    let mut bench = Bench::new(federation)?;
    bench.build()?;
    bench.measure_updates();
    if options.queries {
        bench.measure_queries()?;
    }
    bench.measure_losses();
    for (name, value) in bench.figures {
        println!("{name}\t{value}");
    }
    Ok(())
}

/// CPU time of this thread at the start of a measurement.
struct Cpu(Duration);

impl Cpu {
    fn now() -> Cpu {
        Cpu(signpost_testkit::bench::usage::cpu_time())
    }

    fn elapsed(&self) -> Duration {
        signpost_testkit::bench::usage::cpu_time() - self.0
    }
}

/// State machine of the server with a simulated clock.
struct Bench {
    federation: LargeFederation,
    control: Control,
    reader: TableReader,
    now: Moment,
    random: Random,
    figures: Vec<Figure>,
}

/// Memory of this process in bytes.
#[derive(Clone, Copy)]
struct Memory {
    resident: usize,
    peak: usize,
    allocated: usize,
}

impl Memory {
    fn now() -> Result<Memory, Box<dyn Error>> {
        let status = fs::read_to_string("/proc/self/status")?;
        let kilobytes = |field: &str| -> Result<usize, Box<dyn Error>> {
            let line = status
                .lines()
                .find_map(|line| line.strip_prefix(field))
                .ok_or("/proc/self/status has no memory values")?;
            Ok(line.trim().trim_end_matches(" kB").parse::<usize>()? * 1024)
        };
        let allocated = ALLOCATED.load(Ordering::Relaxed);
        Ok(Memory { resident: kilobytes("VmRSS:")?, peak: kilobytes("VmHWM:")?, allocated })
    }
}

impl Bench {
    fn new(federation: LargeFederation) -> Result<Bench, Box<dyn Error>> {
        let clusters =
            (0..federation.clusters).map(|i| test_support::cluster(&format!("cluster-{i}"), &format!("region-{i}")));
        let mut config = test_support::config(clusters.collect());
        config.clusters.iter_mut().for_each(|cluster| cluster.source = ClusterSource::InCluster);
        config.limits.objects_per_cluster = federation.services;
        let zone = zonefile::parse(ZONE_FILE, &config.zones[0].name, "scale.zone".as_ref())
            .map_err(|problem| problem.to_string())?;
        let (publisher, reader) = Publisher::new(Arc::new(config), &[zone], 1);
        let control = Control::new(publisher, Environment::default());
        let now = Moment::default();
        let random = Random::new(1);
        let figures = Vec::new();
        Ok(Bench { federation, control, reader, now, random, figures })
    }

    fn figure(&mut self, name: &str, value: f64) {
        self.figures.push((name.to_owned(), value));
    }

    fn apply(&mut self, cluster: u16, update: Update) {
        self.control.handle(self.now, Event::ClusterUpdate(ClusterId(cluster), update));
    }

    fn compile(&mut self) {
        self.control.handle(self.now, Event::Compile);
        while self.control.pending_work().is_some() {
            self.control.handle(self.now, Event::Compile);
        }
    }

    /// Applies updates in batches like the server. Returns the CPU time in seconds until the table contains all of them.
    fn measure(&mut self, cluster: u16, updates: Vec<Update>) -> f64 {
        let from = Cpu::now();
        for (n, update) in (1..).zip(updates) {
            self.apply(cluster, update);
            if n % UPDATE_BATCH == 0 {
                self.compile();
            }
        }
        self.compile();
        from.elapsed().as_secs_f64()
    }

    /// Returns the number of services with ready endpoints in the first cluster.
    fn ready_services(&self) -> u32 {
        let index = self.control.index();
        let mut count = 0;
        index.all_services().for_each(|service| {
            count += service.backends.iter().filter(|backend| backend.cluster.0 == 0 && backend.ready).count();
        });
        (count - index.held_readiness(ClusterId(0))) as u32
    }

    fn build(&mut self) -> Result<(), Box<dyn Error>> {
        let federation = self.federation;
        let backends = f64::from(federation.services) * f64::from(federation.clusters);
        let start = Memory::now()?;
        let mut apply = Duration::ZERO;
        for cluster in 0..federation.clusters {
            for kind in [ObjectKind::Service, ObjectKind::EndpointSlice] {
                let list = federation.list(cluster, kind, 0..federation.services);
                let from = Cpu::now();
                self.apply(cluster, list);
                apply += from.elapsed();
            }
        }
        let from = Cpu::now();
        self.compile();
        let publish = from.elapsed();
        assert!(
            self.control.publisher().name_count() >= federation.services as usize,
            "expected every service in the table"
        );
        let table = Memory::now()?;
        let each = |after: usize, before: usize| (after as f64 - before as f64) / backends;
        self.figure("build: lists into the index, CPU s", apply.as_secs_f64());
        self.figure("build: index into the table, CPU s", publish.as_secs_f64());
        self.figure("build: both, CPU s", (apply + publish).as_secs_f64());
        self.figure("resident, B per service and cluster", each(table.resident, start.resident));
        self.figure("allocated, B per service and cluster", each(table.allocated, start.allocated));
        self.figure("resident: peak, with one list in memory, MiB", table.peak as f64 / f64::from(1 << 20));
        let from = Cpu::now();
        memory::return_freed_memory();
        let trim_time = from.elapsed();
        let left = Memory::now()?;
        self.figure("resident, after malloc_trim, B", each(left.resident, start.resident));
        self.figure("malloc_trim, CPU s", trim_time.as_secs_f64());
        Ok(())
    }

    fn measure_updates(&mut self) {
        let federation = self.federation;
        self.now = self.now + CONFIRMATION_TIME;
        // A pod is replaced, the last ready pod of a cluster fails, and all pods become ready.
        let kinds = [("one pod replaced", true, 1), ("no pod ready", false, 1), ("all ready again", true, 0)];
        let numbers: Vec<u32> = (0..UPDATES).map(|_| self.random.below(federation.services)).collect();
        for (name, ready, generation) in kinds {
            let mut times = Vec::new();
            for &number in &numbers {
                let slice = federation.slice(0, number, ready, generation);
                times.push(self.measure(0, vec![Update::Apply(Object::Slice(slice))]));
            }
            times.sort_by(f64::total_cmp);
            let median = times[times.len() / 2] * 1e6;
            self.figure(&format!("update to answer: {name}, CPU µs (median)"), median);
        }
    }

    fn measure_losses(&mut self) {
        let federation = self.federation;
        let lost = LOST_SERVICES.min(federation.services);

        let slices = (0..lost).map(|number| Update::Apply(Object::Slice(federation.slice(0, number, false, 0))));
        let time = self.measure(0, slices.collect());
        self.figure("all endpoints become unready, one by one, CPU s", time);
        assert_eq!(self.ready_services(), federation.services - lost, "expected every service to lose a candidate");

        let time = self.measure(0, vec![federation.list(0, ObjectKind::EndpointSlice, 0..federation.services)]);
        self.figure("all endpoints become ready, in a list, CPU s", time);
        assert_eq!(self.ready_services(), federation.services, "expected every service to regain a candidate");

        // If the first list removes more than half of the Services, the index waits for a second list.
        let mut slowest = 0.0;
        while self.ready_services() == federation.services {
            self.now = self.now + CONFIRMATION_TIME;
            let list = federation.list(0, ObjectKind::Service, lost..federation.services);
            slowest = self.measure(0, vec![list]).max(slowest);
        }
        self.figure("all Services are deleted, in a list, CPU s", slowest);
        assert_eq!(self.ready_services(), federation.services - lost, "expected every service to lose a backend");

        // Single deletions in another cluster. The index would hold the deletion of more than half of the
        // Services.
        let deletions =
            (0..lost / 2).map(|number| Update::Delete(ObjectKind::Service, object_key(&federation.key(number))));
        let time = self.measure(1 % federation.clusters, deletions.collect());
        self.figure("half of all Services are deleted, one by one, CPU s", time);
    }

    /// Measures the CPU time per query without sockets, in batches like those of a worker.
    fn measure_queries(&mut self) -> Result<(), Box<dyn Error>> {
        let federation = self.federation;
        let largest = f64::from(federation.services);
        // The probability of rank r is proportional to 1/r. The prime number distributes the ranks over the
        // names.
        let zipf = |random: &mut Random| {
            let rank = largest.powf(random.draw() as f64 / u64::MAX as f64) as u64 - 1;
            (rank * 7_919 % u64::from(federation.services)) as u32
        };
        let uniform = |random: &mut Random| random.below(federation.services);
        type Draw<'a> = &'a dyn Fn(&mut Random) -> u32;
        let choices: [(&str, Draw<'_>); 2] = [("uniform", &uniform), ("Zipf", &zipf)];
        for (name, draw) in choices {
            for (rtype, label) in [(1, "A"), (33, "SRV")] {
                let nanoseconds = self.measure_mix(draw, rtype)?;
                self.figure(&format!("one query: {label}, names {name}, ns"), nanoseconds);
            }
        }
        Ok(())
    }

    fn measure_mix(&mut self, draw: &dyn Fn(&mut Random) -> u32, rtype: u16) -> Result<f64, Box<dyn Error>> {
        let federation = self.federation;
        let mut responder = Responder::with_slots(1, QUERY_BATCH);
        let address = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let view = ViewRule::Fixed(View::External);
        let client = Client { address, policy: view.into(), transport: Transport::Udp, keepalive: 0 };
        let mut buffers = vec![[0_u8; 2048]; QUERY_BATCH];
        let mut lengths = [0; QUERY_BATCH];
        let mut spent = Duration::ZERO;
        for batch in 0..QUERIES / QUERY_BATCH {
            for (buffer, length) in buffers.iter_mut().zip(&mut lengths) {
                *length = write_query(federation, draw(&mut self.random), rtype, buffer);
            }
            let from = Cpu::now();
            let unexpected = self.reader.with(|table| {
                for (index, (buffer, &length)) in buffers.iter().zip(&lengths).enumerate() {
                    responder.read(index, table, client, buffer, length);
                }
                (0..QUERY_BATCH).for_each(|index| responder.prefetch(index, table));
                let mut replies =
                    buffers.iter_mut().enumerate().map(|(index, buffer)| responder.answer_slot(index, table, buffer));
                replies.find(|reply| {
                    !matches!(
                        reply,
                        ResponseAction::Send { outcome: AnswerOutcome { rcode: RcodeClass::NoError, .. }, .. }
                    )
                })
            });
            if let Some(reply) = unexpected {
                return Err(format!("expected an answer for an existing service, received {reply:?}").into());
            }
            // The first quarter fills the caches and is not measured.
            if batch >= QUERIES / QUERY_BATCH / 4 {
                spent += from.elapsed();
            }
        }
        Ok(spent.as_nanos() as f64 / (QUERIES - QUERIES / 4) as f64)
    }
}

fn object_key(key: &ServiceKey) -> ObjectKey {
    ObjectKey { namespace: key.namespace.as_str().into(), name: key.name.as_str().into() }
}

fn write_query(federation: LargeFederation, number: u32, rtype: u16, buffer: &mut [u8]) -> usize {
    let mut query = Vec::with_capacity(128);
    query.extend_from_slice(&[0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
    for label in [federation.name(number).as_str(), &federation.namespace(number)].into_iter().chain(ZONE.split('.')) {
        query.push(label.len() as u8);
        query.extend_from_slice(label.as_bytes());
    }
    query.push(0);
    query.extend_from_slice(&rtype.to_be_bytes());
    query.extend_from_slice(&[0, 1]);
    buffer[..query.len()].copy_from_slice(&query);
    query.len()
}
