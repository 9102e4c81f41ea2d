//! Order of the clusters by distance and by measured round-trip times, in a simulated network.
//!
//! Run `cargo bench --bench latency`; add `-- --help` for the options.
//!
//! Each federation has its clusters in random regions of a matrix, and a resolver in each other region. One instance per
//! cluster runs the real state machine. Every second federation has no regions or client locations in its configuration.
//!
//! A client is *slow* if its first band has a cluster that is slower than the fastest by over 10 ms and the tolerance.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::process::ExitCode;
use std::sync::Arc;

use signpost_core::control::Event;
use signpost_core::latency::{MAX_NETWORKS, RESPONSES_PER_OBSERVATION};
use signpost_core::location::{aws_regions, cloud_region_coordinates};
use signpost_core::memory::return_freed_memory;
use signpost_core::model::latency::{ClientNetwork, LatencyReport};
use signpost_core::model::{Moment, Region};
use signpost_core::random::Random;
use signpost_core::settings::{Config, PlaceList};
use signpost_core::test_support::measuring::{self, MeasuringFederation, MeasuringInstance, STEP};
use signpost_testkit::bench::{options, usage};

const HELP: &str = "\
  --matrix FILE    CSV file with a header and lines of from,to,milliseconds; default: a generated matrix
  --federations N  federations of each size; default 40
  --quick          four federations of each size, which are too few to check the share of slow clients";

const STEPS_PER_HOUR: u32 = 3_600 / STEP.as_secs() as u32;
/// Hours until the day begins in which changes of the order are counted.
const WARM_UP_HOURS: u32 = 6;
/// Number of short runs without resolvers for each federation, because few clients are inside clusters.
const SHORT_RUNS: u32 = 100;
/// Share of the packets and heartbeats that are lost.
const LOSS: f64 = 0.02;

/// Round-trip times in milliseconds between regions.
struct Matrix {
    regions: Vec<String>,
    milliseconds: Vec<Vec<f64>>,
}

impl Matrix {
    /// Reads a file. Regions that lack a time to another one are left out.
    fn read(path: &str) -> Result<Matrix, String> {
        let text = std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
        let mut times = BTreeMap::new();
        for (line, number) in text.lines().zip(1..).skip(1) {
            let words = <[&str; 3]>::try_from(Vec::from_iter(line.split(','))).ok();
            let entry = words.and_then(|[from, to, time]| Some(((from, to), time.parse::<f64>().ok()?)));
            times.extend([entry.ok_or_else(|| format!("{path}:{number}: expected from,to,milliseconds"))?]);
        }
        let time =
            |from, to| times.get(&(from, to)).or(times.get(&(to, from))).copied().or((from == to).then_some(1.0));
        let mut regions: Vec<&str> = Vec::new();
        for region in BTreeSet::from_iter(times.keys().map(|(from, _)| *from)) {
            regions.extend(regions.iter().all(|other| time(region, other).is_some()).then_some(region));
        }
        if regions.len() < 6 {
            return Err(format!("{path}: at least 6 regions with times to each other are needed"));
        }
        let row = |from| regions.iter().filter_map(|to| time(from, to)).collect::<Vec<_>>();
        Ok(Matrix {
            milliseconds: regions.iter().copied().map(row).collect(),
            regions: regions.iter().map(|name| (*name).into()).collect(),
        })
    }

    /// Generates times between the regions of AWS. Each path is 1.2 to 2.4 times as long as the great circle.
    fn generate() -> Matrix {
        let regions = Vec::from_iter(aws_regions());
        let time = |from: usize, to: usize| {
            let detour = 1.2 + 1.2 * uniform(&mut Random::new((from.min(to) * 1_000 + from.max(to)) as u64)).powi(2);
            2.0 + detour * f64::from(regions[from].1.kilometers_to(regions[to].1)) / 100.0
        };
        let milliseconds =
            (0..regions.len()).map(|from| (0..regions.len()).map(|to| time(from, to)).collect()).collect();
        Matrix { regions: regions.iter().map(|(name, _)| (*name).into()).collect(), milliseconds }
    }
}

/// Returns a random number from 0 to 1.
fn uniform(random: &mut Random) -> f64 {
    f64::from(random.below(1 << 24)) / f64::from(1 << 24)
}

/// Resolver or cluster whose order of the clusters is checked.
struct Client {
    region: usize,
    /// Number of the client's cluster; `None` for a resolver.
    cluster: Option<usize>,
    /// Queries per second to all instances.
    rate: f64,
    uses_tcp: bool,
    bands: Vec<Vec<usize>>,
    is_measured: bool,
    /// Changes from one measured order to another one or to none, after the warm-up.
    changes: u32,
}

impl Client {
    fn address(&self) -> IpAddr {
        Ipv4Addr::new(104, 17, self.region as u8, 53).into()
    }

    fn bands_at(&self, instance: &MeasuringInstance) -> Vec<Vec<usize>> {
        self.cluster.map_or_else(|| instance.bands_of_resolver(self.address()), |own| instance.bands_inside(own))
    }
}

/// Results for one kind of client in the federations of one size.
#[derive(Default)]
struct Tally {
    clients: u32,
    measured: u32,
    slow_by_measurement: u32,
    /// Clients for which the coordinates of all regions are known.
    located: u32,
    slow_by_distance: u32,
    most_changes: u32,
}

struct Simulation<'a> {
    matrix: &'a Matrix,
    /// Region of each cluster.
    regions: Vec<usize>,
    clients: Vec<Client>,
    federation: MeasuringFederation,
    random: Random,
    responses: u64,
    truncations: u64,
}

impl Simulation<'_> {
    fn new(matrix: &Matrix, size: usize, seed: u32, has_resolvers: bool) -> Simulation<'_> {
        let mut random = Random::new(u64::from(seed) << 8 | size as u64);
        let mut all = Vec::from_iter(0..matrix.regions.len());
        all.sort_by_cached_key(|_| random.draw());
        let client = |(n, region): (usize, &usize)| {
            let (rate, uses_tcp) = (0.2 * 100_f64.powf(uniform(&mut random)), uniform(&mut random) > 0.03);
            let cluster = (n < size).then_some(n);
            Client { region: *region, cluster, rate, uses_tcp, bands: Vec::new(), is_measured: false, changes: 0 }
        };
        let clients = all.iter().enumerate().map(client).filter(|client| has_resolvers || client.cluster.is_some());
        let (clients, regions) = (Vec::from_iter(clients), all[..size].to_vec());
        let federation = MeasuringFederation::new(&config(matrix, &regions, &clients, seed.is_multiple_of(2)), 1);
        Simulation { matrix, regions, clients, federation, random, responses: 0, truncations: 0 }
    }

    /// Simulates [`STEP`]. Times have a daily swing of 2 %, jitter of 0.5 ms + 1 %, and 5 % outliers of up to 100 ms.
    fn step(&mut self) {
        let Simulation { matrix, regions, clients, federation, random, .. } = self;
        let day = federation.now.0.as_secs_f64() / 86_400.0 * std::f64::consts::TAU;
        let sample = |random: &mut Random, from: usize, to: usize| {
            let base = matrix.milliseconds[from][to] * (1.0 + 0.01 * (day + (from + to) as f64).sin());
            let jitter = -(0.5 + base / 100.0) * (1.0 - uniform(random)).ln();
            let outlier = if uniform(random) < 0.05 { 100.0 * uniform(random) } else { 0.0 };
            (uniform(random) >= LOSS).then_some(base + jitter + outlier)
        };
        federation.probe(|from, to| sample(random, regions[from], regions[to]));
        for client in clients.iter().filter(|client| client.cluster.is_none()) {
            let time = |cluster: &usize| matrix.milliseconds[client.region][regions[*cluster]];
            let observed = client.rate * STEP.as_secs_f64() / f64::from(RESPONSES_PER_OBSERVATION) + uniform(random);
            for _ in 0..observed as u32 {
                // A resolver sends four of five queries to the fastest name server.
                let fastest = (0..regions.len()).min_by(|one, other| time(one).total_cmp(&time(other)));
                let cluster = fastest
                    .filter(|_| random.below(5) > 0)
                    .unwrap_or_else(|| random.below(regions.len() as u32) as usize);
                self.responses += u64::from(RESPONSES_PER_OBSERVATION);
                if federation.instances[cluster].observe(client.address()) {
                    self.truncations += 1;
                    if let Some(time) = sample(random, client.region, regions[cluster]).filter(|_| client.uses_tcp) {
                        federation.instances[cluster].connect(client.address(), time);
                    }
                }
            }
        }
        federation.step(|_| uniform(random) >= LOSS);
    }

    /// Reads the order of each client from one instance, and counts the changes.
    fn check_orders(&mut self, counts_changes: bool) {
        let instance = &self.federation.instances[0];
        let (geo_map, ranking) = (instance.control.publisher().geo_map(), instance.control.latency().ranking());
        for client in &mut self.clients {
            let bands = client.bands_at(instance);
            client.changes += u32::from(counts_changes && client.is_measured && bands != client.bands);
            let times = || geo_map.resolver_times(&ranking, ClientNetwork::of(&client.address()));
            (client.bands, client.is_measured) = (bands, client.cluster.is_some() || matches!(times(), Some(Ok(_))));
        }
    }

    fn run(&mut self, steps: u32) {
        for step in 1..=steps {
            self.step();
            // A time that has changed stays for over a minute.
            if step.is_multiple_of(15) {
                self.check_orders(step > WARM_UP_HOURS * STEPS_PER_HOUR);
            }
        }
    }

    /// Adds the results to the tallies of the clients inside clusters and of the resolvers.
    fn count(&self, [inside, resolvers]: &mut [Tally; 2]) {
        let by_distance = MeasuringInstance::new(&config(self.matrix, &self.regions, &self.clients, true), 0);
        let is_located = |region: &usize| cloud_region_coordinates(&self.matrix.regions[*region]).is_some();
        for client in &self.clients {
            let time = |cluster: usize| self.matrix.milliseconds[client.region][self.regions[cluster]];
            let others = (0..self.regions.len()).filter(|cluster| Some(*cluster) != client.cluster);
            let fastest = others.map(time).fold(f64::MAX, f64::min);
            let is_slow = |bands: &[Vec<usize>]| {
                bands[0].iter().any(|cluster| time(*cluster) - fastest > f64::max(10.0, fastest / 10.0))
            };
            let has_locations = is_located(&client.region) && self.regions.iter().all(is_located);
            let tally = if client.cluster.is_some() { &mut *inside } else { &mut *resolvers };
            tally.clients += 1;
            tally.measured += u32::from(client.is_measured);
            tally.slow_by_measurement += u32::from(client.is_measured && is_slow(&client.bands));
            tally.located += u32::from(has_locations);
            tally.slow_by_distance += u32::from(has_locations && is_slow(&client.bands_at(&by_distance)));
            tally.most_changes = tally.most_changes.max(client.changes);
        }
    }
}

/// Returns the configuration of a federation with clusters in `regions`.
fn config(matrix: &Matrix, regions: &[usize], clients: &[Client], has_locations: bool) -> Config {
    let name = |region: &usize| has_locations.then(|| matrix.regions[*region].as_str());
    let mut config = measuring::config(&Vec::from_iter(regions.iter().map(name)));
    let place = |client: &Client| {
        let (region, cidrs) = (Region(name(&client.region)?.into()), vec![ClientNetwork::of(&client.address()).into()]);
        Some(PlaceList::Inline { region, availability_zone: None, cidrs })
    };
    config.location.places = clients.iter().filter_map(place).collect();
    config
}

/// Returns the memory in MB that an instance needs for [`MAX_NETWORKS`] busy networks that five clusters have measured.
/// The networks are scattered, a fifth of them has IPv6, and all have random times.
fn measure_memory() -> Result<f64, Box<dyn Error>> {
    let resident = || {
        return_freed_memory();
        usage::memory(std::process::id()).map(|memory| memory.now)
    };
    let (mut random, mut now, mut networks) = (Random::new(1), Moment::default(), BTreeSet::<IpAddr>::new());
    while networks.len() < MAX_NETWORKS {
        networks.insert(match random.below(5) {
            0 => Ipv6Addr::from_bits(u128::from(0x2a << 48 | random.draw() >> 20) << 72).into(),
            _ => Ipv4Addr::from_bits(((1 << 16) + random.below(222 << 16)) << 8).into(),
        });
    }
    let (networks, before) = (Vec::from_iter(networks), resident()?);
    let mut instance = MeasuringInstance::new(&measuring::config(&[None; 5]), 0);
    for part in [&[][..]].into_iter().chain(networks.chunks(LatencyReport::MAX_RESOLVERS)).chain([&[][..]; 5]) {
        for cluster in 0..5 {
            let entry = |address| (ClientNetwork::of(address), (300.0 * uniform(&mut random)).into(), 0);
            let report = LatencyReport { resolvers: part.iter().map(entry).collect(), ..LatencyReport::default() };
            instance.receive(now, cluster, "r", Arc::new(report));
        }
        part.iter().for_each(|address| _ = instance.observe(*address));
        now = now + STEP;
        instance.handle(now, Event::Timeout);
    }
    match instance.control.publisher().geo_map().resolver_counts() {
        (MAX_NETWORKS, _) => Ok((resident()? - before) as f64 / 1e6),
        (ranked, _) => Err(format!("only {ranked} networks have a measured order").into()),
    }
}

fn benchmark() -> Result<(), Box<dyn Error>> {
    let (mut words, mut matrix, mut federations) = (std::env::args().skip(1), Matrix::generate(), 40);
    let mut is_quick = false;
    while let Some(word) = words.next() {
        match word.as_str() {
            // cargo passes this option to every benchmark.
            "--bench" => {}
            "--quick" => (federations, is_quick) = (4, true),
            "--federations" => federations = options::number(&word, words.next(), 1, 10_000)?,
            "--matrix" => matrix = Matrix::read(&words.next().ok_or("--matrix needs a file")?)?,
            _ => return Err(format!("unknown option {word}").into()),
        }
    }
    let (megabytes, mut missed) = (measure_memory()?, BTreeSet::new());
    println!("memory for {MAX_NETWORKS} networks and 5 clusters: {megabytes:.1} MB (target: at most 20)");
    missed.extend((megabytes > 20.0).then_some("memory"));
    println!("{} regions; targets: at most 1 % slow by measurement, and 1 change a day\n", matrix.regions.len());
    println!(
        "clusters  clients           count  measured  slow by distance  slow by measurement  most changes in a day"
    );
    let (mut responses, mut truncations) = (0, 0);
    for size in [2, 3, 5] {
        let mut tallies = <[Tally; 2]>::default();
        for seed in 0..federations * (1 + SHORT_RUNS) {
            let mut simulation = Simulation::new(&matrix, size, seed, seed < federations);
            simulation.run(if seed < federations { (WARM_UP_HOURS + 24) * STEPS_PER_HOUR } else { 30 });
            simulation.count(&mut tallies);
            (responses, truncations) = (responses + simulation.responses, truncations + simulation.truncations);
        }
        // With two clusters, the clients inside have no choice.
        for (name, tally) in ["inside clusters", "resolvers"].into_iter().zip(tallies).skip(usize::from(size == 2)) {
            let percent = |part: u32, all: u32| 100.0 * f64::from(part) / f64::from(all.max(1));
            let (measured, slow) =
                (percent(tally.measured, tally.clients), percent(tally.slow_by_measurement, tally.measured));
            let (by_distance, Tally { clients, most_changes, .. }) =
                (percent(tally.slow_by_distance, tally.located), tally);
            println!(
                "{size:>8}  {name:<15} {clients:>7} {measured:>7.1} % {by_distance:>15.2} % {slow:>18.2} % {most_changes:>22}"
            );
            missed.extend((slow > 1.0 && !is_quick).then_some("slow clients"));
            missed.extend((most_changes > 1).then_some("changes"));
            missed.extend((measured < 50.0).then_some("most clients are not measured"));
        }
    }
    println!("\ntruncated: 1 in {} responses (target: fewer than 1 in 1000)", responses / truncations.max(1));
    missed.extend((1_000 * truncations >= responses).then_some("truncations"));
    if missed.is_empty() { Ok(()) } else { Err(format!("missed: {}", Vec::from_iter(missed).join(", ")).into()) }
}

fn main() -> ExitCode {
    options::run("latency", HELP, benchmark)
}
