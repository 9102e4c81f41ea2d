//! Time from a failure until all instances have removed the address, compared with an earlier commit.
//!
//! Run `cargo bench --bench failover`; add `-- --help` for the options. It needs the programs of `make testbed`.
//!
//! Three clusters have real API servers and one voting instance each, with the default settings. Each measurement starts
//! new instances, and the two builds take turns. Timers determine the result, so the earlier commit is built without
//! optimisation.

use std::error::Error;
use std::process::ExitCode;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use signpost_testkit::bench::{baseline, options};
use signpost_testkit::cluster::{self, Cluster};
use signpost_testkit::signpost::{Setup, ZONE, program};
use signpost_testkit::voting::{TIMEOUT, VotingClusters, VotingOptions, start_clusters};
use signpost_testkit::{helper_process, tunnel, wait_for};

const ROUNDS: u32 = 7;
/// Longest interval of probes and Leases. The rounds spread their failures over this time.
const PERIOD: Duration = Duration::from_secs(5);

const HELP: &str = "\
  --quick          one round without the earlier commit
  --rounds N       number of measurements for each failure and build; default 7
  --baseline FILE  build of commit 967405b; default: it is built into target/commits";

type Clusters<'c> = VotingClusters<&'c Vec<Cluster>>;
type Failure = fn(&mut Clusters<'_>);

/// Failures of the third cluster, each with its name.
const FAILURES: [(&str, Failure); 3] = [
    ("refused connection", |clusters| clusters.stop_backend(3)),
    ("silent address", |clusters| clusters.silence(3, 1)),
    ("lost cluster", |clusters| clusters.lose_last_cluster()),
];

fn main() -> ExitCode {
    signpost_testkit::disable_backoff();
    // The test bed starts this program again for its helper processes.
    match env::args().next_back().as_deref() {
        Some("helper_backend") => helper_process::run_backend(),
        Some("helper_relay") => tunnel::run_relay(),
        _ => return options::run("failover", HELP, bench),
    }
    ExitCode::SUCCESS
}

fn bench() -> Result<(), Box<dyn Error>> {
    let mut quick = false;
    let mut rounds = ROUNDS;
    let mut baseline = None;
    let mut words = env::args().skip(1);
    while let Some(word) = words.next() {
        match word.as_str() {
            "--bench" => {}
            "--quick" => (quick, rounds) = (true, 1),
            "--rounds" => rounds = options::number(&word, words.next(), 1, 100)?,
            "--baseline" => baseline = Some(words.next().ok_or("--baseline needs a file")?),
            _ => return Err(format!("unknown option {word}\n{HELP}").into()),
        }
    }
    if !cluster::can_start("failover", quick)? {
        return Ok(());
    }
    let baseline = match baseline {
        Some(file) => Some(fs::canonicalize(&file).map_err(|error| format!("{file}: {error}"))?.display().to_string()),
        None if quick => None,
        None => Some(baseline::build("demo")?),
    };
    let clusters = start_clusters();
    println!("seconds until all instances have removed the address: median (lowest to highest), rounds: {rounds}");
    println!("{:<20} {:>22} {:>22} {:>6}", "failure", "this build", "baseline", "ratio");
    for (name, fail) in FAILURES {
        let mut own = Vec::new();
        let mut earlier = Vec::new();
        for round in 0..rounds {
            let pause = PERIOD * round / rounds;
            own.push(measure(&clusters, program(), fail, pause));
            earlier.extend(baseline.iter().map(|baseline| measure(&clusters, baseline, fail, pause)));
        }
        let (median, text) = summarize(own);
        if earlier.is_empty() {
            println!("{name:<20} {text:>22}");
            continue;
        }
        let (earlier_median, earlier_text) = summarize(earlier);
        let ratio = median / earlier_median;
        println!("{name:<20} {text:>22} {earlier_text:>22} {ratio:>6.3}");
    }
    Ok(())
}

/// Starts three instances of `program`, waits for `pause`, and returns the seconds from the failure to the removal.
fn measure(clusters: &Vec<Cluster>, program: &str, fail: Failure, pause: Duration) -> f64 {
    let configure = |setup: &mut Setup| {
        // The baseline has the key `cluster` in the section `health`.
        if let Some((cluster, rest)) = setup.sections.split_once("\nhealth: {").filter(|_| setup.program != program) {
            setup.sections = format!("health: {{{cluster}, {rest}");
        }
        program.clone_into(&mut setup.program);
    };
    let mut clusters =
        VotingClusters::start(clusters, VotingOptions { configure: &configure, ..VotingOptions::new("shop") });
    // All probes have succeeded at least twice after one period.
    thread::sleep(PERIOD + pause);
    let start = Instant::now();
    fail(&mut clusters);
    clusters.wait_for_answers("the failed cluster is omitted", &[1, 2]);
    // Answers also omit a suspect address, so only the verdict proves the removal.
    for instance in 1..=clusters.instances.len() {
        wait_for("the verdict Down", TIMEOUT, || {
            let explained = clusters.get(instance, &format!("/explain?name=web.shop.{ZONE}"))?;
            if explained.contains(r#""health": "down""#) { Ok(()) } else { Err(explained) }
        });
    }
    start.elapsed().as_secs_f64()
}

/// Returns the median, and a text with the median and the range.
fn summarize(mut seconds: Vec<f64>) -> (f64, String) {
    seconds.sort_by(f64::total_cmp);
    let [min, median, max] = [0, seconds.len() / 2, seconds.len() - 1].map(|n| seconds[n]);
    (median, format!("{median:.2} ({min:.2} to {max:.2})"))
}
