//! CPU time per query of one server with several workers, compared with servers that have one worker.
//!
//! One server has a worker on every core. In addition, each core has a server with a single worker. All
//! servers receive the same low rate, so that no core is saturated.
//!
//! The load generator shares one of the cores, and a query costs less there because the core sleeps less. The
//! server with several workers is therefore compared with the mean of the others.

use std::io;
use std::time::Duration;

use signpost_testkit::bench::queries::{ExpectedAddresses, Mix};

use super::generator::{ExpectedReply, Generator, LoadPattern};
use super::options::{Options, QUICK};
use super::report::{Section, Table, list};
use super::servers::Server;
use super::{WARM_UP, median};

/// Number of clients. The kernel chooses the worker by the client's port, so few ports could all belong to
/// one worker.
const CLIENTS: usize = 64;
/// Queries per second. At this rate, the workers sleep between two bursts.
const RATE: f64 = 20_000.0;
/// Largest share of the busiest worker, relative to an equal distribution. Above it, a note is printed.
const MAX_IMBALANCE: f64 = 1.5;
/// Largest acceptable ratio.
const TARGET: f64 = 1.10;

const COLUMNS: &[&str] =
    &["mix", "server", "workers", "q/s", "ns/query", "ratio", "spread", "busiest %", "lost", "wrong"];

/// Measurement of one server.
struct Sample {
    /// CPU time per answer.
    nanoseconds: f64,
    /// Share of the busiest thread in the CPU time.
    busiest: f64,
    rate: f64,
    lost: u64,
    wrong: u64,
    first_error: Option<String>,
}

/// Measures all mixes of the options with one worker on each of the cores.
pub fn measure(options: &Options, cores: &[usize]) -> io::Result<Section> {
    let mut generator = Generator::new(CLIENTS)?;
    let mut table = Table::new(COLUMNS, 3);
    let mut notes = Vec::new();
    let mut all_correct = true;
    let signpost = start_servers(cores, &|cores| Server::signpost(None, cores, 0, false))?;
    for &mix in &options.mixes {
        let mut length = 0;
        for server in &signpost {
            let warm = generator.run(
                server.address,
                mix,
                LoadPattern::Sleeping(RATE),
                QUICK * WARM_UP,
                ExpectedReply::Answers(ExpectedAddresses::All),
            )?;
            length = (warm.octets / warm.answers.max(1)) as usize;
        }
        let floor = start_servers(cores, &|cores| Server::echo(length, cores))?;
        for server in &floor {
            generator.run(server.address, mix, LoadPattern::Sleeping(RATE), QUICK, ExpectedReply::Length(length))?;
        }
        for (servers, expect) in
            [(&floor, ExpectedReply::Length(length)), (&signpost, ExpectedReply::Answers(ExpectedAddresses::All))]
        {
            let mut measured: Vec<Vec<Sample>> = servers.iter().map(|_| Vec::new()).collect();
            for _ in 0..options.rounds {
                for (samples, server) in measured.iter_mut().zip(servers) {
                    samples.push(measure_server(&mut generator, server, mix, options.time, expect)?);
                }
            }
            all_correct &= measured.iter().flatten().all(|sample| sample.lost + sample.wrong == 0);
            notes.extend(add_rows(mix, servers[0].name, cores, &measured, &mut table));
        }
    }
    notes.push(format!(
        "{RATE:.0} queries per second in bursts from {CLIENTS} ports. Ratio: CPU time per query of the server with all \
         workers, divided by the mean of the servers with one worker; target: at most {TARGET:.2}."
    ));
    Ok(Section { title: "", table, notes, all_correct })
}

/// Starts one server on each core, and after these a server with a worker on every core.
fn start_servers(cores: &[usize], with: &dyn Fn(&[usize]) -> Result<Server, String>) -> io::Result<Vec<Server>> {
    let each = cores.chunks(1).chain([cores]);
    each.map(|cores| with(cores).map_err(io::Error::other)).collect()
}

fn measure_server(
    generator: &mut Generator,
    server: &Server,
    mix: Mix,
    time: Duration,
    expect: ExpectedReply,
) -> io::Result<Sample> {
    let before = server.cpu_of_threads()?;
    let tally = generator.run(server.address, mix, LoadPattern::Sleeping(RATE), time, expect)?;
    let after = server.cpu_of_threads()?;
    let spent = |(thread, now): (&String, &u64)| now - before.get(thread).copied().unwrap_or(0);
    let each: Vec<u64> = after.iter().map(spent).collect();
    let all = each.iter().sum::<u64>() as f64;
    let busiest = each.iter().max().copied().unwrap_or(0) as f64 / all.max(1.0);
    let lost = tally.lost;
    let wrong = tally.wrong;
    let first_error = tally.first_error;
    let rate = tally.answers as f64 / tally.elapsed.as_secs_f64();
    Ok(Sample { nanoseconds: all / tally.answers.max(1) as f64, busiest, rate, lost, wrong, first_error })
}

/// Adds a row for each server and returns notes. The last server has a worker on every core.
fn add_rows(mix: Mix, name: &str, cores: &[usize], measured: &[Vec<Sample>], table: &mut Table) -> Vec<String> {
    let (combined, single) = measured.split_last().expect("there is one server for each core and one for all cores");
    let mean = |round: usize| {
        let sum: f64 = single.iter().map(|samples| samples[round].nanoseconds).sum();
        sum / single.len() as f64
    };
    let ratios: Vec<f64> =
        combined.iter().enumerate().map(|(round, sample)| sample.nanoseconds / mean(round)).collect();
    let (low, high) = ratios.iter().fold((f64::MAX, 0_f64), |(low, high), &ratio| (low.min(ratio), high.max(ratio)));
    for (index, samples) in measured.iter().enumerate() {
        let is_last = index == single.len();
        let [ratio, spread] = match is_last {
            true => [format!("{:.2}", median(&ratios, |ratio| *ratio)), format!("{low:.2}–{high:.2}")],
            false => [String::new(), String::new()],
        };
        let workers = match cores.get(index) {
            Some(core) => format!("1 on core {core}"),
            None => format!("{} on cores {}", cores.len(), list(cores)),
        };
        table.push(vec![
            mix.name().into(),
            name.into(),
            workers,
            format!("{:.0}", median(samples, |sample| sample.rate)),
            format!("{:.0}", median(samples, |sample| sample.nanoseconds)),
            ratio,
            spread,
            format!("{:.0}", median(samples, |sample| sample.busiest) * 100.0),
            samples.iter().map(|sample| sample.lost).sum::<u64>().to_string(),
            samples.iter().map(|sample| sample.wrong).sum::<u64>().to_string(),
        ]);
    }
    let mut notes = Vec::new();
    if median(combined, |sample| sample.busiest) * cores.len() as f64 > MAX_IMBALANCE {
        notes.push(format!("{name}, {}: the queries are not distributed evenly over the workers.", mix.name()));
    }
    let first_error = measured.iter().flatten().find_map(|sample| sample.first_error.as_ref());
    notes.extend(
        first_error.map(|first_error| format!("{name}, {}: first incorrect answer: {first_error}", mix.name())),
    );
    notes
}
