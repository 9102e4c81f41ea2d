//! Measures the CPU time per query of name servers. The servers run on one core and the load generator on
//! another.
//!
//! Each measurement of a server is preceded by one of the *floor*: an echo server that consists of Signpost's
//! worker loop with an empty handler. Ratios to the floor are comparable between machines, absolute times are
//! not.

mod buffers;
mod dnsperf;
pub mod generator;
mod options;
pub mod peers;
pub mod report;
pub mod servers;
mod signed;
mod streams;
mod workers;

use std::env;
use std::fs;
use std::io;
use std::process::ExitCode;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use dnsperf::DnsperfResult;
use generator::{ExpectedReply, Generator, INTERRUPTED, LoadPattern, Tally, interrupted};
use options::{HELP, Options, QUICK};
use report::{Section, Table};
use servers::{ECHO, SIGNPOST, Server};
use signpost::net::udp;
pub use signpost_testkit::bench::queries::Mix;
use signpost_testkit::bench::server_data;

/// Number of clients. Each has one burst in progress, which is 256 queries in total.
const CLIENTS: usize = 8;
/// Length of the warm-up in measurements. It fills the caches of servers that store complete answers.
const WARM_UP: u32 = 4;
/// Length of the load before each part of a measurement, see [`Rig::measure_part`].
const PART_WARM_UP: Duration = Duration::from_millis(50);
/// Length of a measurement with dnsperf, as a multiple of a normal measurement.
const DNSPERF_PERIODS: u32 = 8;
/// Share of its saturated rate that a server can answer without a queue.
const MAX_UTILIZATION: f64 = 0.8;

const COLUMNS: &[&str] = &[
    "mix",
    "load",
    "server",
    "q/s",
    "octets",
    "ns/query",
    "ratio",
    "spread",
    "lost",
    "wrong",
    "p50 µs",
    "p99 µs",
    "p99.9 µs",
];
const DNSPERF_COLUMNS: &[&str] =
    &["mix", "server", "RCODE", "q/s", "sent", "answered", "lost", "octets", "ns/query", "ratio"];

/// Runs the benchmark `name`. `servers` and `mixes` are the defaults of the options.
pub fn main(name: &str, servers: &[&str], mixes: &[Mix]) -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let outcome = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [ECHO, address, length] => servers::serve_echo(address, length).map(|()| true),
        _ => Options::read(&arguments, servers, mixes)
            .map_err(io::Error::other)
            .and_then(|options| watch_signals().and_then(|()| bench(name, &options))),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{name}: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Sets [`INTERRUPTED`] after SIGINT or SIGTERM, so that the servers stop and their directories are removed.
pub fn watch_signals() -> io::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    thread::spawn(move || {
        runtime.block_on(async {
            let (Ok(mut interrupt), Ok(mut terminate)) =
                (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
            else {
                return;
            };
            tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {} }
            INTERRUPTED.store(true, Ordering::Relaxed);
        });
    });
    Ok(())
}

/// Runs all measurements. Returns true if Signpost answered every query correctly.
fn bench(name: &str, options: &Options) -> io::Result<bool> {
    if options.help {
        println!("{HELP}");
        return Ok(true);
    }
    let cores = udp::allowed_cores();
    let (Some(&core), Some(&own)) = (cores.first(), cores.last()) else {
        return Err(io::Error::other("the cores of this process are unknown"));
    };
    if core == own {
        return Err(io::Error::other(
            "the benchmark needs two cores: one for the servers and one for the load generator",
        ));
    }
    udp::pin_to_core(own);
    let server_cores = match options.workers {
        None => &cores[..1],
        Some(workers) => cores.get(..workers.into()).ok_or_else(|| {
            io::Error::other(format!("--workers {workers}: the machine has only {} cores", cores.len()))
        })?,
    };
    let mut about = report::machine(server_cores, own);
    println!("{about}");
    let sections = match options.workers {
        None if options.tcp => vec![streams::measure(options, core)?],
        None if options.dnssec => vec![signed::measure(options, core)?],
        None => {
            let mut sections = if options.mixes.is_empty() { Vec::new() } else { compare(options, core, &mut about)? };
            sections.extend(measure_browsers(options, core)?);
            sections
        }
        Some(_) => {
            let section = workers::measure(options, server_cores)?;
            println!("{}", section.text());
            vec![section]
        }
    };
    let load = format!("Load average afterwards: {}.\n", report::load_average());
    println!("{load}");
    if let Some(file) = &options.write {
        let arguments: String = options.arguments.iter().map(|word| format!(" {word}")).collect();
        let arguments = if arguments.is_empty() { arguments } else { format!(" --{arguments}") };
        let mut text = format!("`cargo bench --bench {name}{arguments}`, {} rounds\n\n{about}\n", options.rounds);
        sections.iter().for_each(|section| text += &section.markdown());
        fs::write(file, text + &load)?;
    }
    Ok(sections.iter().all(|section| section.all_correct))
}

/// Compares the servers on one core. Appends their versions to `about`.
fn compare(options: &Options, core: usize, about: &mut String) -> io::Result<Vec<Section>> {
    let zone_file = server_data::zone_file();
    let mut servers = Vec::new();
    for server in &options.servers {
        let started = match server.as_str() {
            SIGNPOST => Server::signpost(None, &[core], options.networks, options.loaded),
            peer => peers::start(peer, &zone_file, options.networks, core),
        };
        interrupted()?;
        match started {
            Ok(server) => servers.push(server),
            Err(error) => {
                let note = format!("{server} was not measured: {error}.\n");
                print!("{note}");
                *about += &note;
            }
        }
    }
    if let Some(baseline) = &options.baseline {
        let started = Server::signpost(Some(baseline), &[core], options.networks, options.loaded);
        servers.push(started.map_err(|error| io::Error::other(format!("{}: {error}", baseline.display())))?);
    }
    let versions = report::versions(&servers);
    println!("{versions}");
    *about += &versions;

    // The other servers are optional.
    let all_correct =
        servers.iter().any(|server| server.name == SIGNPOST) || !options.servers.iter().any(|s| s == SIGNPOST);
    let mut rig = Rig { options, servers: &servers, core, generator: Generator::new(CLIENTS)?, all_correct };
    let mut table = Table::new(COLUMNS, 3);
    let mut notes = Vec::new();
    for &mix in &options.mixes {
        notes.extend(rig.measure(mix, &mut table)?);
    }
    let mut sections = vec![Section { title: "", table, notes, all_correct: rig.all_correct }];
    // This is printed first, because dnsperf may fail.
    println!("{}", sections[0].text());
    if options.dnsperf {
        let mut table = Table::new(DNSPERF_COLUMNS, 3);
        let notes = rig.measure_with_dnsperf(&mut table)?;
        let section = Section { title: "dnsperf", table, notes, all_correct: true };
        println!("{}", section.text());
        sections.push(section);
    }
    Ok(sections)
}

/// Measures the requested mixes of browsers, if any. Each needs its own Signpost, because their gateways differ.
fn measure_browsers(options: &Options, core: usize) -> io::Result<Option<Section>> {
    if options.browser_mixes.is_empty() {
        return Ok(None);
    }
    let mut section =
        Section { title: "browsers", table: Table::new(COLUMNS, 3), notes: Vec::new(), all_correct: true };
    for &gateways in &options.browser_mixes {
        let builds = [None].into_iter().chain(options.baseline.as_deref().map(Some));
        let servers: Result<Vec<_>, _> = builds.map(|build| Server::for_browsers(build, core, gateways)).collect();
        let servers = servers.map_err(io::Error::other)?;
        let mut rig = Rig { options, servers: &servers, core, generator: Generator::new(CLIENTS)?, all_correct: true };
        section.notes.extend(rig.measure(Mix::Browser(gateways), &mut section.table)?);
        section.all_correct &= rig.all_correct;
    }
    println!("{}", section.text());
    Ok(Some(section))
}

/// Running servers and the load generator.
struct Rig<'a> {
    options: &'a Options,
    servers: &'a [Server],
    core: usize,
    generator: Generator,
    all_correct: bool,
}

/// Measurement of one server.
#[derive(Default)]
struct Sample {
    /// CPU time of the server.
    spent: Duration,
    tally: Tally,
}

/// Measurements of one server: for each round, the floor and the server itself.
type Pairs = Vec<[Sample; 2]>;

impl Rig<'_> {
    /// Measures one mix, saturated and at half load. Returns notes for the table.
    fn measure(&mut self, mix: Mix, table: &mut Table) -> io::Result<Vec<String>> {
        let mut notes = Vec::new();
        let mut length = None;
        let mut participants = Vec::new();
        for server in self.servers {
            let time = self.options.time * WARM_UP;
            let warm = self.generator.run(
                server.address,
                mix,
                LoadPattern::Saturated,
                time,
                ExpectedReply::Answers(server.addresses),
            )?;
            if warm.answers == 0 {
                notes.push(format!("{} did not answer the mix {}.", server.name, mix.name()));
                continue;
            }
            // The first server is Signpost.
            length.get_or_insert((warm.octets / warm.answers) as usize);
            participants.push(server);
        }
        let Some(length) = length else { return Ok(notes) };
        let echo = Server::echo(length, &[self.core]).map_err(io::Error::other)?;
        self.generator.run(echo.address, mix, LoadPattern::Saturated, QUICK, ExpectedReply::Length(length))?;

        let saturated = self.rounds(mix, &echo, length, &participants, &|_| LoadPattern::Saturated)?;
        let floor = median(saturated.iter().flatten(), |[floor, _]| floor.rate());
        let rates: Vec<f64> = saturated
            .iter()
            .map(|pairs| {
                let own = median(pairs, |[_, server]| server.rate());
                if floor / 2.0 <= own * MAX_UTILIZATION { floor / 2.0 } else { own / 2.0 }
            })
            .collect();
        let half = self.rounds(mix, &echo, length, &participants, &|server| LoadPattern::Rate(rates[server]))?;
        for (load, measured) in [("saturated", saturated), ("half", half)] {
            add_floor_row(mix, load, measured.iter().flatten().map(|[floor, _]| floor).collect(), table);
            for (server, pairs) in participants.iter().zip(&measured) {
                notes.extend(add_server_row(mix, load, server.name, pairs, table));
                let good = pairs.iter().flatten().all(|sample| sample.tally.lost + sample.tally.wrong == 0);
                self.all_correct &= good || server.name != SIGNPOST;
            }
            notes.extend(lowest_cost_note(mix, load, &participants, &measured));
        }
        Ok(notes)
    }

    /// Measures the servers in the order floor, first server, floor, second server, and so on. Each round
    /// consists of short parts, so that other processes on the machine affect all servers equally.
    fn rounds(
        &mut self,
        mix: Mix,
        echo: &Server,
        length: usize,
        servers: &[&Server],
        load: &dyn Fn(usize) -> LoadPattern,
    ) -> io::Result<Vec<Pairs>> {
        let mut measured: Vec<Pairs> = servers.iter().map(|_| Vec::new()).collect();
        for _ in 0..self.options.rounds {
            let mut round: Vec<[Sample; 2]> = servers.iter().map(|_| Default::default()).collect();
            for _ in 0..self.options.parts() {
                for (index, (server, [floor, own])) in servers.iter().zip(&mut round).enumerate() {
                    self.measure_part(echo, mix, load(index), ExpectedReply::Length(length), floor)?;
                    self.measure_part(server, mix, load(index), ExpectedReply::Answers(server.addresses), own)?;
                }
            }
            measured.iter_mut().zip(round).for_each(|(pairs, pair)| pairs.push(pair));
        }
        Ok(measured)
    }

    /// Measures one part and adds it to `sum`. The load starts a moment earlier, because the previous server
    /// has replaced the content of the core's caches.
    fn measure_part(
        &mut self,
        server: &Server,
        mix: Mix,
        load: LoadPattern,
        expect: ExpectedReply,
        sum: &mut Sample,
    ) -> io::Result<()> {
        self.generator.run(server.address, mix, load, PART_WARM_UP, expect)?;
        let before = server.cpu()?;
        let tally = self.generator.run(server.address, mix, load, self.options.time / self.options.parts(), expect)?;
        sum.spent += server.cpu()?.saturating_sub(before);
        sum.tally.add(tally);
        Ok(())
    }

    /// Measures each server and the floor with dnsperf, once per mix. Returns notes for the table.
    fn measure_with_dnsperf(&mut self, table: &mut Table) -> io::Result<Vec<String>> {
        let mut notes = Vec::new();
        let directory = tempfile::tempdir()?;
        let queries = directory.path().join("queries");
        let time = self.options.time * DNSPERF_PERIODS;
        for &mix in &self.options.mixes {
            dnsperf::write_queries(mix, &queries)?;
            let measure = |server: &Server| dnsperf::measure(server, mix, &queries, self.options.dnsperf_rate, time);
            let mut floor = None;
            for server in self.servers {
                interrupted()?;
                let result = match measure(server) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {
                        return Ok(vec!["dnsperf is not installed (package dnsperf).".into()]);
                    }
                    Err(error) => {
                        notes.push(format!("{}, {}: dnsperf failed: {error}", server.name, mix.name()));
                        continue;
                    }
                    Ok(result) => result,
                };
                if floor.is_none() && result.answered > 0 {
                    // The first server is Signpost. The floor's replies have the same length.
                    let echo = Server::echo(result.answer_length, &[self.core]).map_err(io::Error::other)?;
                    let result = measure(&echo)?;
                    floor = Some(result.nanoseconds);
                    table.push(dnsperf_row(mix, echo.name, &result, result.nanoseconds));
                }
                table.push(dnsperf_row(mix, server.name, &result, floor.unwrap_or(f64::NAN)));
            }
        }
        Ok(notes)
    }
}

fn dnsperf_row(mix: Mix, name: &str, result: &DnsperfResult, floor: f64) -> Vec<String> {
    vec![
        mix.name().into(),
        name.into(),
        result.rcodes.clone(),
        format!("{:.0}", result.rate),
        result.sent.to_string(),
        result.answered.to_string(),
        result.lost.to_string(),
        result.answer_length.to_string(),
        format!("{:.0}", result.nanoseconds),
        format!("{:.2}", result.nanoseconds / floor),
    ]
}

impl Sample {
    /// Returns the answers per second.
    fn rate(&self) -> f64 {
        self.tally.answers as f64 / self.tally.elapsed.as_secs_f64()
    }

    /// Returns the CPU time per answer in nanoseconds.
    fn nanoseconds(&self) -> f64 {
        self.spent.as_nanos() as f64 / self.tally.answers.max(1) as f64
    }
}

fn add_floor_row(mix: Mix, load: &str, samples: Vec<&Sample>, table: &mut Table) {
    let columns = ["1".to_owned(), String::new()];
    add_row([mix.name(), load, "floor"], &samples, columns, table);
}

/// Adds the row of a server and returns notes about lost queries and incorrect answers.
fn add_server_row(mix: Mix, load: &str, name: &str, pairs: &Pairs, table: &mut Table) -> Vec<String> {
    let (low, high) = pairs.iter().map(ratio).fold((f64::MAX, 0_f64), |(l, h), r| (l.min(r), h.max(r)));
    let samples: Vec<&Sample> = pairs.iter().map(|[_, server]| server).collect();
    let columns = [format!("{:.2}", median(pairs, ratio)), format!("{low:.2}–{high:.2}")];
    add_row([mix.name(), load, name], &samples, columns, table);
    let sum = |of: fn(&Tally) -> u64| samples.iter().map(|sample| of(&sample.tally)).sum::<u64>();
    let lost = sum(|tally| tally.lost);
    let answers = sum(|tally| tally.answers);
    let mut notes = Vec::new();
    if lost > 0 {
        let percent = lost as f64 * 100.0 / (lost + answers) as f64;
        notes.push(format!("{name}, {}, {load}: {lost} queries ({percent:.2} %) were not answered.", mix.name()));
    }
    let first_error = samples.iter().find_map(|sample| sample.tally.first_error.as_ref());
    notes.extend(
        first_error.map(|first_error| format!("{name}, {}, {load}: first incorrect answer: {first_error}", mix.name())),
    );
    notes
}

/// Returns a note with the number of rounds in which Signpost needed the least CPU time per answer. Returns
/// `None` if Signpost or all other servers are missing.
fn lowest_cost_note(mix: Mix, load: &str, servers: &[&Server], measured: &[Pairs]) -> Option<String> {
    let index = servers.iter().position(|server| server.name == SIGNPOST).filter(|_| servers.len() > 1)?;
    let cost = |server: usize, round: usize| measured[server][round][1].nanoseconds();
    let below =
        |round: &usize| (0..servers.len()).all(|other| other == index || cost(index, *round) < cost(other, *round));
    let rounds = measured[index].len();
    let count = (0..rounds).filter(below).count();
    Some(format!("{}, {load}: {SIGNPOST} needed the least CPU time in {count} of {rounds} rounds.", mix.name()))
}

fn ratio([floor, server]: &[Sample; 2]) -> f64 {
    server.nanoseconds() / floor.nanoseconds()
}

fn add_row(arguments: [&str; 3], samples: &[&Sample], [ratio, spread]: [String; 2], table: &mut Table) {
    let sum = |of: fn(&Tally) -> u64| samples.iter().map(|sample| of(&sample.tally)).sum::<u64>();
    let mut latencies: Vec<u32> = samples.iter().flat_map(|sample| &sample.tally.latencies).copied().collect();
    latencies.sort_unstable();
    // Under a saturated load, the latency depends on the number of queries in progress, not on the server.
    let timed = arguments[1] != "saturated" && !latencies.is_empty();
    let percentile = |of: f64| {
        let index = ((latencies.len() as f64 * of) as usize).min(latencies.len().saturating_sub(1));
        if timed { format!("{:.0}", f64::from(latencies[index]) / 1e3) } else { String::new() }
    };
    let mut row: Vec<String> = arguments.map(str::to_owned).into();
    row.extend([
        format!("{:.0}", median(samples, |sample| sample.rate())),
        (sum(|tally| tally.octets) / sum(|tally| tally.answers).max(1)).to_string(),
        format!("{:.0}", median(samples, |sample| sample.nanoseconds())),
        ratio,
        spread,
        sum(|tally| tally.lost).to_string(),
        sum(|tally| tally.wrong).to_string(),
        percentile(0.5),
        percentile(0.99),
        percentile(0.999),
    ]);
    table.push(row);
}

pub fn median<'a, T: 'a>(samples: impl IntoIterator<Item = &'a T>, of: impl Fn(&T) -> f64) -> f64 {
    let mut values: Vec<f64> = samples.into_iter().map(of).collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
