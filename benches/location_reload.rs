//! Effect on queries when Signpost reads a file with 500,000 client networks again.
//!
//! Run `cargo bench --bench location_reload`; add `-- --help` for the options.
//!
//! The daemon runs on all cores with the data of the benchmark `peers`. Queries for A records with client
//! subnets come from a socket on the same machine. Each round has a quiet phase and one in which the file is
//! replaced repeatedly. The column `÷ quiet` is the 99th percentile of the latency divided by that of the
//! quiet phase.

use std::error::Error;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::{Duration, Instant};

use signpost::net::udp;
use signpost_core::random::Random;
use signpost_testkit::bench::options;
use signpost_testkit::bench::queries::{CLUSTERS, Mix, write_burst};
use signpost_testkit::bench::query_load::{self, LoadResult, Plan, QuerySource};
use signpost_testkit::bench::server_data;
use signpost_testkit::bench::usage::{self, percentile};
use signpost_testkit::process::{Process, ProcessOptions};
use signpost_testkit::{free_port, loopback, try_wait_for};

const NETWORKS: u32 = 500_000;
/// Time between two replacements. The daemon reads a changed file when it has been unchanged for a second.
const REPLACE_INTERVAL: Duration = Duration::from_secs(3);
/// Longest time until the first answer, and until a replaced file is read.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Log message of the daemon after it has read the file again.
const RELOAD_MESSAGE: &str = "location files reloaded";

const HELP: &str = "\
  --quick      two rounds of 6 s
  --rate N     queries per second; default 10000
  --seconds N  length of each phase, 6 to 60; default 12
  --rounds N   number of rounds; default 5";

struct ReloadOptions {
    rate: u32,
    time: Duration,
    rounds: u32,
}

impl ReloadOptions {
    fn read(mut words: impl Iterator<Item = String>) -> Result<ReloadOptions, String> {
        let mut options = ReloadOptions { rate: 10_000, time: Duration::from_secs(12), rounds: 5 };
        while let Some(word) = words.next() {
            let mut number = |least, most| options::number(&word, words.next(), least, most);
            match word.as_str() {
                // cargo passes this option to every benchmark.
                "--bench" => {}
                "--quick" => (options.time, options.rounds) = (Duration::from_secs(6), 2),
                "--rate" => options.rate = number(1, 1_000_000)?,
                "--seconds" => options.time = Duration::from_secs(number(6, 60)?.into()),
                "--rounds" => options.rounds = number(1, 1_000)?,
                other => return Err(format!("unknown option {other}; the options are:\n{HELP}")),
            }
        }
        Ok(options)
    }
}

fn main() -> ExitCode {
    signpost_testkit::disable_backoff();
    options::run("location_reload", HELP, || bench(&ReloadOptions::read(std::env::args().skip(1))?))
}

fn bench(options: &ReloadOptions) -> Result<(), Box<dyn Error>> {
    let cores = udp::allowed_cores();
    println!(
        "{}\n{NETWORKS} client networks; {} queries/s with client subnets. The daemon uses all {} cores; the client yields its core while \
         no query is due.\nLatency is measured from the time at which a query was due.",
        usage::machine(),
        options.rate,
        cores.len(),
    );
    let rig = ReloadRig::start(cores.len())?;
    println!(
        "{:28} {:>8} {:>8} {:>8} {:>8} {:>6} {:>7} {:>8}",
        "", "q/s", "p50 ms", "p99 ms", "max ms", "lost", "÷ quiet", "reloads"
    );
    let mut ratios = Vec::new();
    for _ in 0..options.rounds {
        let ((), quiet) = rig.load(options, || thread::sleep(options.time))?;
        let (reloads, meanwhile) =
            rig.load(options, || rig.replace(options.time).map_err(|error| error.to_string()))?;
        print_row("quiet", &quiet, 1.0, None);
        let ratio = percentile(&meanwhile.latencies, 0.99) / percentile(&quiet.latencies, 0.99);
        print_row("reloading the file", &meanwhile, ratio, Some(reloads?));
        ratios.push(ratio);
    }
    ratios.sort_by(f64::total_cmp);
    let median = ratios[ratios.len() / 2];
    println!("Query p99 while reloading / quiet: {median:.2} (median; target: at most 2).");
    Ok(())
}

fn print_row(label: &str, tally: &LoadResult, ratio: f64, reloads: Option<usize>) {
    let [p50, p99, max] = [0.5, 0.99, 1.0].map(|share| percentile(&tally.latencies, share));
    let reloads = reloads.map(|reloads| reloads.to_string()).unwrap_or_default();
    let rate = tally.rate();
    let lost = tally.lost;
    println!("{label:28} {rate:8.0} {p50:8.3} {p99:8.3} {max:8.3} {lost:6} {ratio:7.2} {reloads:>8}");
}

/// Running daemon and its directory.
struct ReloadRig {
    server: SocketAddr,
    places: PathBuf,
    process: Process,
    _directory: tempfile::TempDir,
}

impl ReloadRig {
    /// Starts the daemon and waits until it gives correct answers.
    fn start(workers: usize) -> Result<ReloadRig, Box<dyn Error>> {
        let directory = tempfile::tempdir()?;
        let server = loopback(free_port());
        let config =
            server_data::write_signpost(directory.path(), server, loopback(free_port()), workers, NETWORKS, false)?;
        let process = Process::start(ProcessOptions {
            name: "signpost",
            program: Path::new(env!("CARGO_BIN_EXE_signpost")),
            arguments: ["serve".into(), "--config".into(), config.display().to_string()].into(),
            directory: directory.path(),
            namespace: None,
        });
        let rig = ReloadRig { server, places: directory.path().join("places"), process, _directory: directory };
        let once = Plan { rate: Some(100.0), burst_size: 1, time: Duration::from_millis(50), yields: true };
        try_wait_for(TIMEOUT, || {
            rig.process.check_running()?;
            let tally = query_load::run(rig.server, once, &mut SubnetQueries::new(), &AtomicBool::new(false));
            match tally {
                Ok(tally) if tally.answered > 0 && tally.wrong == 0 => Ok(()),
                Ok(tally) => Err(tally.first_error.unwrap_or_else(|| "no answer".to_owned())),
                Err(error) => Err(error.to_string()),
            }
        })
        .map_err(|last| format!("{last}; the daemon has printed:\n{}", rig.process.log()))?;
        Ok(rig)
    }

    /// Sends queries while `during` runs.
    fn load<T>(&self, options: &ReloadOptions, during: impl FnOnce() -> T) -> Result<(T, LoadResult), Box<dyn Error>> {
        let plan = Plan { rate: Some(options.rate.into()), burst_size: 1, time: TIMEOUT * 2, yields: true };
        query_load::run_during(|done| query_load::run(self.server, plan, &mut SubnetQueries::new(), done), during)
    }

    /// Replaces the file repeatedly for `time` by one with the same content. Waits until every version was
    /// read, and returns how often the file was read.
    fn replace(&self, time: Duration) -> Result<usize, Box<dyn Error>> {
        let before = self.reloads()?;
        let start = Instant::now();
        let mut replaced = 0;
        while start.elapsed() + REPLACE_INTERVAL <= time {
            let next = self.places.with_extension("next");
            fs::copy(&self.places, &next)?;
            fs::rename(&next, &self.places)?;
            replaced += 1;
            try_wait_for(TIMEOUT, || {
                let read = self.reloads().map_err(|error| error.to_string())? - before;
                if read >= replaced { Ok(()) } else { Err("the file was not read again".to_owned()) }
            })?;
            thread::sleep((REPLACE_INTERVAL * replaced as u32).saturating_sub(start.elapsed()));
        }
        Ok(self.reloads()? - before)
    }

    fn reloads(&self) -> std::io::Result<usize> {
        Ok(fs::read_to_string(self.process.log_file())?.lines().filter(|line| line.contains(RELOAD_MESSAGE)).count())
    }
}

/// Generator of queries for A records with client subnets, like those of the benchmark `peers`.
struct SubnetQueries {
    random: Random,
    query: Vec<u8>,
}

impl SubnetQueries {
    fn new() -> SubnetQueries {
        SubnetQueries { random: Random::new(1), query: Vec::new() }
    }
}

impl QuerySource for SubnetQueries {
    fn write(&mut self, id: u16, burst: &mut Vec<u8>) {
        write_burst(Mix::Subnet, 1, 0, &mut self.query, &mut self.random);
        self.query[..2].copy_from_slice(&id.to_be_bytes());
        burst.extend_from_slice(&self.query);
    }

    fn check(&mut self, answer: &[u8]) -> Result<(), String> {
        let header = answer.get(..12).ok_or("shorter than a header")?;
        let rcode = header[3] & 0x0F;
        let answers = u16::from_be_bytes([header[6], header[7]]);
        let right = rcode == 0 && u32::from(answers) == CLUSTERS;
        if right { Ok(()) } else { Err(format!("RCODE {rcode}, {answers} records of {CLUSTERS}")) }
    }
}
