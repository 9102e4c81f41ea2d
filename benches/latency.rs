//! Order of the clusters by distance and by measured round-trip times, in a simulated network.
//!
//! Run `cargo bench --bench latency`; add `-- --help` for the options.
//!
//! Each federation has its clusters in random regions of a matrix. One instance per cluster runs the real state machine.
//! Every second federation has no regions in its configuration.
//!
//! A cluster's order is *slow* if its first band of other clusters has one that is over 10 ms and 10 % behind the fastest.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::process::ExitCode;

use signpost_core::location::{aws_regions, cloud_region_coordinates};
use signpost_core::random::Random;
use signpost_core::settings::Config;
use signpost_core::test_support::measuring::{self, MeasuringFederation, MeasuringInstance, STEP};
use signpost_testkit::bench::options;

const HELP: &str = "\
  --matrix FILE    CSV file with a header and lines of from,to,milliseconds; default: a generated matrix
  --federations N  federations of each size; default 40
  --quick          four federations of each size, which are too few to check the share of slow orders";

const STEPS_PER_HOUR: u32 = 3_600 / STEP.as_secs() as u32;
/// Hours until the day begins in which changes of the order are counted.
const WARM_UP_HOURS: u32 = 6;
/// Number of short runs for each long one. They make the share of slow orders more precise.
const SHORT_RUNS: u32 = 100;
/// Share of the packets and ballots that are lost.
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

/// Results for the federations of one size.
#[derive(Default)]
struct Tally {
    orders: u32,
    slow_by_measurement: u32,
    /// Orders for which the coordinates of all regions are known.
    located: u32,
    slow_by_distance: u32,
    /// Most changes of one order after the warm-up.
    most_changes: u32,
}

struct Simulation<'a> {
    matrix: &'a Matrix,
    /// Region of each cluster.
    regions: Vec<usize>,
    federation: MeasuringFederation,
    random: Random,
}

impl Simulation<'_> {
    fn new(matrix: &Matrix, size: usize, seed: u32) -> Simulation<'_> {
        let mut random = Random::new(u64::from(seed) << 8 | size as u64);
        let mut regions = Vec::from_iter(0..matrix.regions.len());
        regions.sort_by_cached_key(|_| random.draw());
        regions.truncate(size);
        let federation = MeasuringFederation::new(&config(matrix, &regions, seed.is_multiple_of(2)), 1);
        Simulation { matrix, regions, federation, random }
    }

    /// Simulates [`STEP`]. Times have a daily swing of 2 %, jitter of 0.5 ms + 1 %, and 5 % outliers of up to 100 ms.
    fn step(&mut self) {
        let Simulation { matrix, regions, federation, random } = self;
        let day = federation.now.0.as_secs_f64() / 86_400.0 * std::f64::consts::TAU;
        let sample = |random: &mut Random, from: usize, to: usize| {
            let base = matrix.milliseconds[from][to] * (1.0 + 0.01 * (day + (from + to) as f64).sin());
            let jitter = -(0.5 + base / 100.0) * (1.0 - uniform(random)).ln();
            let outlier = if uniform(random) < 0.05 { 100.0 * uniform(random) } else { 0.0 };
            (uniform(random) >= LOSS).then_some(base + jitter + outlier)
        };
        federation.probe(|from, to| sample(random, regions[from], regions[to]));
        federation.step(|_| uniform(random) >= LOSS);
    }

    /// Runs for some steps, and adds the order of each cluster to `tally`.
    fn run(&mut self, steps: u32, tally: &mut Tally) {
        let mut orders = vec![(Vec::new(), 0); self.regions.len()];
        for step in 1..=steps {
            self.step();
            // A time that has changed stays for over a minute.
            for (own, (bands, changes)) in orders.iter_mut().enumerate().filter(|_| step.is_multiple_of(15)) {
                let old = std::mem::replace(bands, self.federation.instances[0].bands_inside(own));
                *changes += u32::from(step > WARM_UP_HOURS * STEPS_PER_HOUR && old != *bands);
            }
        }
        let Simulation { matrix, regions, .. } = self;
        let by_distance = MeasuringInstance::new(&config(matrix, regions, true), 0);
        let is_located = regions.iter().all(|region| cloud_region_coordinates(&matrix.regions[*region]).is_some());
        for (own, (bands, changes)) in orders.into_iter().enumerate() {
            let time = |cluster: usize| matrix.milliseconds[regions[own]][regions[cluster]];
            let fastest = (0..regions.len()).filter(|cluster| *cluster != own).map(time).fold(f64::MAX, f64::min);
            let is_slow = |bands: &[Vec<usize>]| {
                bands[0].iter().any(|cluster| time(*cluster) - fastest > f64::max(10.0, fastest / 10.0))
            };
            tally.orders += 1;
            tally.slow_by_measurement += u32::from(is_slow(&bands));
            tally.located += u32::from(is_located);
            tally.slow_by_distance += u32::from(is_located && is_slow(&by_distance.bands_inside(own)));
            tally.most_changes = tally.most_changes.max(changes);
        }
    }
}

/// Returns the configuration of a federation with clusters in `regions`.
fn config(matrix: &Matrix, regions: &[usize], names_regions: bool) -> Config {
    let name = |region: &usize| names_regions.then(|| matrix.regions[*region].as_str());
    measuring::config(&Vec::from_iter(regions.iter().map(name)))
}

fn benchmark() -> Result<(), Box<dyn Error>> {
    let mut words = std::env::args().skip(1);
    let mut matrix = Matrix::generate();
    let mut federations = 40;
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
    let mut missed = BTreeSet::new();
    println!("{} regions; targets: at most 1 % slow by measurement, and 1 change a day\n", matrix.regions.len());
    println!("clusters  orders  slow by distance  slow by measurement  most changes in a day");
    for size in [3, 5] {
        let mut tally = Tally::default();
        for seed in 0..federations * (1 + SHORT_RUNS) {
            let steps = if seed < federations { (WARM_UP_HOURS + 24) * STEPS_PER_HOUR } else { 30 };
            Simulation::new(&matrix, size, seed).run(steps, &mut tally);
        }
        let Tally { orders, slow_by_measurement, located, slow_by_distance, most_changes } = tally;
        let percent = |part: u32, all: u32| 100.0 * f64::from(part) / f64::from(all.max(1));
        let by_distance = percent(slow_by_distance, located);
        let slow = percent(slow_by_measurement, orders);
        println!("{size:>8} {orders:>7} {by_distance:>15.2} % {slow:>18.2} % {most_changes:>22}");
        missed.extend((slow > 1.0 && !is_quick).then_some("slow orders"));
        missed.extend((most_changes > 1).then_some("changes"));
    }
    if missed.is_empty() { Ok(()) } else { Err(format!("missed: {}", Vec::from_iter(missed).join(", ")).into()) }
}

fn main() -> ExitCode {
    options::run("latency", HELP, benchmark)
}
