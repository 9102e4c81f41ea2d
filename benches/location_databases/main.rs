//! Peak memory and CPU time with a real database of cities, beside gdnsd and beside another build of Signpost. The answers
//! of the two builds are compared too.
//!
//! benches/RESULTS.md has the command and the source of the database; `-- --help` lists the options. gdnsd must be installed.

mod dns;
mod mmdb;
mod sample;
mod servers;

use std::collections::HashSet;
use std::error::Error;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use std::{env, thread};

use dns::Question;
use servers::{Server, Setup, Usage};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const NAME: &str = "location_databases";
const HELP: &str =
    "  --database FILE   a database of cities in the layout of GeoIP2; or twice, for the IPv4 file and then the IPv6
                    file of ip-location-db, which are joined into one file in their directory
  --baseline FILE   the build to compare with; the targets refer to commit 861bab97
  --parts LIST      some of these, separated by commas (default: all):
                      gdnsd    start with 10 clusters, beside gdnsd
                      reload   reloads with 10 clusters; answers beside the baseline
                      fifty    start and answers with 50 clusters, beside the baseline
                      fence    answers with `clients`, from the files as they were given, beside the baseline
  --quick           one start beside gdnsd instead of three
SIGNPOST_PROGRAM names another program to measure.";
const MIB: f64 = (1 << 20) as f64;
/// Memory that the chart requests, in MiB.
const MEMORY_REQUEST: f64 = 256.0;
/// Time after a reload that still counts for it, because the previous data is freed in the background.
const CLEANUP_TIME: Duration = Duration::from_millis(500);
/// Lowest share of clients for which gdnsd must choose one of Signpost's nearest clusters. Signpost has one order for a
/// whole /24 or /56, so a few differ.
const MIN_AGREEMENT: f64 = 0.9;
const MAX_PRINTED_DIFFERENCES: usize = 5;

#[derive(Clone, Copy)]
enum Part {
    Gdnsd,
    Reload,
    Fifty,
    Fence,
}

struct Options {
    databases: Vec<PathBuf>,
    baseline: Option<PathBuf>,
    parts: Vec<Part>,
    rounds: usize,
}

/// Inputs of all parts.
struct Bench {
    options: Options,
    program: PathBuf,
    /// Database in a form that both Signpost and gdnsd can read.
    database: PathBuf,
    clients: Vec<IpAddr>,
}

fn main() -> ExitCode {
    if env::args().any(|word| word == "--help") {
        println!("{HELP}");
        return ExitCode::SUCCESS;
    }
    match parse_options().and_then(run) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{NAME}: {error}");
            ExitCode::FAILURE
        }
    }
}

fn parse_options() -> Result<Options> {
    let parts = vec![Part::Gdnsd, Part::Reload, Part::Fifty, Part::Fence];
    let mut options = Options { databases: Vec::new(), baseline: None, parts, rounds: 3 };
    let mut words = env::args().skip(1);
    while let Some(word) = words.next() {
        match word.as_str() {
            "--database" => options.databases.push(existing_file(words.next())?),
            "--baseline" => options.baseline = Some(existing_file(words.next())?),
            "--parts" => {
                let list = words.next().ok_or("--parts needs a list")?;
                options.parts = list.split(',').map(parse_part).collect::<Result<_>>()?;
            }
            "--quick" => options.rounds = 1,
            // Cargo passes this to each benchmark.
            "--bench" => {}
            _ => return Err(format!("unknown option {word}; see --help").into()),
        }
    }
    Ok(options)
}

fn existing_file(word: Option<String>) -> Result<PathBuf> {
    let path = word.ok_or("the last option needs a file")?;
    Ok(Path::new(&path).canonicalize().map_err(|error| format!("{path}: {error}"))?)
}

fn parse_part(name: &str) -> Result<Part> {
    match name {
        "gdnsd" => Ok(Part::Gdnsd),
        "reload" => Ok(Part::Reload),
        "fifty" => Ok(Part::Fifty),
        "fence" => Ok(Part::Fence),
        _ => Err(format!("unknown part {name}; see --help").into()),
    }
}

fn run(options: Options) -> Result<()> {
    let database = match options.databases.as_slice() {
        [] => {
            println!("{NAME}: skipped, because it needs --database; see benches/RESULTS.md");
            return Ok(());
        }
        [file] => file.clone(),
        [ipv4, ipv6] => mmdb::join(ipv4, ipv6)?,
        _ => return Err("--database can be given at most twice".into()),
    };
    let program = env::var("SIGNPOST_PROGRAM").unwrap_or_else(|_| env!("CARGO_BIN_EXE_signpost").to_owned());
    let program = existing_file(Some(program))?;
    println!("{} with {}", program.display(), database.display());
    let clients = sample::clients(&mmdb::Database::read(&database)?)?;
    let bench = Bench { options, program, database, clients };

    // A failed part does not stop the others, whose figures are still useful.
    let mut failures = 0;
    for part in &bench.options.parts {
        let outcome = match (part, &bench.options.baseline) {
            (Part::Gdnsd, _) => bench.start_beside_gdnsd(),
            (Part::Reload, _) => bench.reload(),
            (Part::Fifty, Some(baseline)) => bench.start_with_fifty_clusters(baseline),
            (Part::Fence, Some(baseline)) => bench.answer_with_fence(baseline),
            (Part::Fifty | Part::Fence, None) => {
                println!("\nA part is skipped, because it needs --baseline.");
                Ok(())
            }
        };
        if let Err(error) = outcome {
            println!("  FAILED: {error}");
            failures += 1;
        }
    }
    if failures > 0 { Err(format!("failed parts: {failures}").into()) } else { Ok(()) }
}

impl Bench {
    fn setup(&self, clusters: usize) -> Setup {
        Setup::new(clusters, vec![self.database.clone()])
    }

    fn start_beside_gdnsd(&self) -> Result<()> {
        let rounds = self.options.rounds;
        println!("\nStart with 10 clusters, until the first answer (rounds: {rounds}, medians)");
        let Some(gdnsd) = servers::find_gdnsd() else {
            println!("  skipped, because gdnsd is not installed (package gdnsd)");
            return Ok(());
        };
        let setup = self.setup(10);
        let mut own = Vec::new();
        let mut ranking_all = Vec::new();
        let mut ranking_three = Vec::new();
        for round in 0..rounds {
            let signpost = Server::signpost(&self.program, &setup, self.clients[0])?;
            own.push(signpost.at_first_answer);
            for (ranked, usages) in [(10, &mut ranking_all), (3, &mut ranking_three)] {
                let other = Server::gdnsd(&gdnsd, &setup, ranked, self.clients[0])?;
                usages.push(other.at_first_answer);
                if round == 0 {
                    self.check_agreement(&signpost, &other)?;
                }
            }
        }

        let own = median(own);
        let ranking_all = median(ranking_all);
        println!("  Beside gdnsd that ranks all clusters, as Signpost does:");
        print_memory(own, ranking_all, Some(1.0 / 2.0));
        print_cpu(own.cpu, ranking_all.cpu, Some(2.0 / 3.0));
        let ranking_three = median(ranking_three);
        println!("  Beside gdnsd that ranks only the nearest three, which is its default:");
        print_memory(own, ranking_three, None);
        print_cpu(own.cpu, ranking_three.cpu, None);
        Ok(())
    }

    /// Checks that both servers have really located the clients.
    fn check_agreement(&self, signpost: &Server, gdnsd: &Server) -> Result<()> {
        let orders = signpost.ask(Question::Order, &self.clients)?;
        let choices = gdnsd.ask(Question::Nearest, &self.clients)?;
        let pairs = orders.iter().zip(&choices);
        let agreeing = pairs.filter(|(order, choice)| order.bands[0].contains(&choice.bands[0][0])).count();
        println!("  gdnsd chooses the same cluster for {agreeing} of {} clients", orders.len());
        if (agreeing as f64) < MIN_AGREEMENT * orders.len() as f64 {
            return Err("Signpost and gdnsd disagree, so their figures are not comparable".into());
        }
        Ok(())
    }

    fn reload(&self) -> Result<()> {
        println!("\nReloads with 10 clusters");
        let mut setup = self.setup(10);
        let mut signpost = Server::signpost(&self.program, &setup, self.clients[0])?;

        signpost.reset_peak()?;
        signpost.replace_database()?;
        print_reload_peak("a new database", signpost.usage()?);

        let mut comparison = Ok(());
        if let Some(baseline) = &self.options.baseline {
            let mut baseline = Server::signpost(baseline, &setup, self.clients[0])?;
            comparison = self.compare_answers(&signpost, &baseline);
            setup.drained_cluster = Some(2);
            println!("  A reload that only drains a cluster, beside the baseline:");
            print_cpu(self.drain(&mut signpost, &setup)?, self.drain(&mut baseline, &setup)?, Some(1.0 / 25.0));
        }

        setup.move_last_cluster();
        signpost.reset_peak()?;
        signpost.reload(&setup)?;
        print_reload_peak("a cluster that has moved", signpost.usage()?);
        comparison
    }

    /// Returns the CPU time of the reload to a `setup` with a drained cluster.
    fn drain(&self, server: &mut Server, setup: &Setup) -> Result<Duration> {
        let client = &self.clients[..1];
        let previous_order = server.ask(Question::Order, client)?;
        let before = server.usage()?.cpu;
        server.reload(setup)?;
        thread::sleep(CLEANUP_TIME);
        let cpu = server.usage()?.cpu - before;
        if server.ask(Question::Order, client)? == previous_order {
            return Err("the drain has not changed the answer".into());
        }
        Ok(cpu)
    }

    fn start_with_fifty_clusters(&self, baseline: &Path) -> Result<()> {
        println!("\nStart with 50 clusters, until the first answer, beside the baseline");
        let setup = self.setup(50);
        let signpost = Server::signpost(&self.program, &setup, self.clients[0])?;
        let baseline = Server::signpost(baseline, &setup, self.clients[0])?;
        print_memory(signpost.at_first_answer, baseline.at_first_answer, Some(1.0 / 6.0));
        print_cpu(signpost.at_first_answer.cpu, baseline.at_first_answer.cpu, Some(1.0 / 6.0));
        self.compare_answers(&signpost, &baseline)
    }

    fn answer_with_fence(&self, baseline: &Path) -> Result<()> {
        println!("\nStart with 10 clusters, a fence and the files as they were given, beside the baseline");
        let mut setup = Setup::new(10, self.options.databases.clone());
        setup.has_fence = true;
        let signpost = Server::signpost(&self.program, &setup, self.clients[0])?;
        let baseline = Server::signpost(baseline, &setup, self.clients[0])?;
        print_memory(signpost.at_first_answer, baseline.at_first_answer, None);
        print_cpu(signpost.at_first_answer.cpu, baseline.at_first_answer.cpu, None);

        let orders = signpost.ask(Question::Order, &self.clients)?;
        let fenced = orders.iter().filter(|order| order.bands.concat().len() < setup.sites.len()).count();
        println!("  {fenced} clients are inside the fence");
        if fenced == 0 {
            return Err("the fence has no effect".into());
        }
        self.compare_answers(&signpost, &baseline)
    }

    /// Checks that each client gets the same order of clusters and the same scope from both servers.
    fn compare_answers(&self, signpost: &Server, baseline: &Server) -> Result<()> {
        let answers = signpost.ask(Question::Order, &self.clients)?;
        let expected = baseline.ask(Question::Order, &self.clients)?;
        let different = Vec::from_iter((0..answers.len()).filter(|&index| answers[index] != expected[index]));
        let orders: HashSet<_> = expected.iter().map(|answer| &answer.bands).collect();
        println!(
            "  {} of {} clients get the baseline's order and scope (target: all); they have {} different orders",
            answers.len() - different.len(),
            answers.len(),
            orders.len()
        );
        for &index in different.iter().take(MAX_PRINTED_DIFFERENCES) {
            println!("    {}\n      {:?}\n      {:?} (baseline)", self.clients[index], answers[index], expected[index]);
        }
        if different.is_empty() { Ok(()) } else { Err("the answers differ".into()) }
    }
}

/// Returns the median of the CPU times and the median of the peaks.
fn median(mut usages: Vec<Usage>) -> Usage {
    let middle = usages.len() / 2;
    usages.sort_by_key(|usage| usage.cpu);
    let cpu = usages[middle].cpu;
    usages.sort_by_key(|usage| usage.peak_bytes);
    Usage { cpu, peak_bytes: usages[middle].peak_bytes }
}

fn print_memory(own: Usage, other: Usage, target: Option<f64>) {
    let own = own.peak_bytes as f64 / MIB;
    let other = other.peak_bytes as f64 / MIB;
    println!("    peak memory: {own:.0} MiB ÷ {other:.0} MiB = {}", format_ratio(own / other, target));
}

fn print_cpu(own: Duration, other: Duration, target: Option<f64>) {
    println!("    CPU time: {own:.2?} ÷ {other:.2?} = {}", format_ratio(own.div_duration_f64(other), target));
}

fn format_ratio(ratio: f64, target: Option<f64>) -> String {
    match target {
        Some(target) => format!("{ratio:.3} (target: at most {target:.3}, {})", verdict(ratio <= target)),
        None => format!("{ratio:.3}"),
    }
}

fn print_reload_peak(cause: &str, usage: Usage) {
    let peak = usage.peak_bytes as f64 / MIB;
    let verdict = verdict(peak < MEMORY_REQUEST);
    println!("  peak memory with {cause}: {peak:.0} MiB (target: below {MEMORY_REQUEST} MiB, {verdict})");
}

fn verdict(is_met: bool) -> &'static str {
    if is_met { "met" } else { "MISSED" }
}
