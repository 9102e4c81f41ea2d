//! CPU time of signed answers, beside unsigned ones and Knot's module `onlinesign`, and answers during a flood.

use std::fs;
use std::io;
use std::path::Path;
use std::thread;
use std::time::Duration;

use signpost::config::KeyFile;
use signpost_core::dns::dnssec::Algorithm;
use signpost_core::dns::names::Name;
use signpost_testkit::bench::browsers::{self, Gateways, ZONE};
use signpost_testkit::bench::queries::{ExpectedAddresses, Mix, ZONE as SERVICE_ZONE};
use signpost_testkit::{free_port, loopback};

use super::generator::{ExpectedReply, Generator, LoadPattern};
use super::options::Options;
use super::report::{Section, Table};
use super::servers::{Server, ServerCommand};
use super::{CLIENTS, Rig, Sample, median, peers};

const COLUMNS: &[&str] = &["mix", "compared with", "ns signed", "ns other", "ratio", "spread", "target"];
const GATEWAYS: Gateways = Gateways::DualStack;
const SIGNED: ExpectedReply = ExpectedReply::Answers(ExpectedAddresses::Signed);
/// Queries per second during the flood: for new names, and for existing ones.
const FLOOD_RATES: [f64; 2] = [100_000.0, 10_000.0];

pub fn measure(options: &Options, core: usize) -> io::Result<Section> {
    let start = |core| Ok([start_signed(core)?, Server::for_browsers(None, core, GATEWAYS)?, start_knot(core)?]);
    let servers: Result<[Server; 3], String> = start(core);
    let servers = servers.map_err(io::Error::other)?;
    let [signed, unsigned, knot] = &servers;
    let mut rig = Rig { options, servers: &servers, core, generator: Generator::new(CLIENTS)?, all_correct: true };
    // Each name, type and place needs one signature.
    let mut warm_up = 0;
    while warm_up < 2_000_000 {
        let second = Duration::from_secs(1);
        warm_up +=
            rig.generator.run(signed.address, Mix::Browser(GATEWAYS), LoadPattern::Saturated, second, SIGNED)?.answers;
    }
    let mut table = Table::new(COLUMNS, 2);
    for (mix, other, target) in
        [(Mix::Browser(GATEWAYS), unsigned, 1.15), (Mix::Browser(GATEWAYS), knot, 0.05), (Mix::MissingHost, knot, 0.2)]
    {
        table.push(compare(&mut rig, mix, [signed, other], target)?);
    }
    let notes =
        vec![format!("Knot {} signs a static zone with as many records.", knot.version), flood(options, signed)?];
    let section = Section { title: "DNSSEC", table, notes, all_correct: rig.all_correct };
    println!("{}", section.text());
    Ok(section)
}

/// Starts Signpost with a signed zone, and without a budget for signatures.
fn start_signed(core: usize) -> Result<Server, String> {
    let prepare = |directory: &Path, address| {
        let zone = Name::parse(ZONE).map_err(io::Error::other)?;
        KeyFile::create(directory, &zone, Algorithm::EcdsaP256Sha256, KeyFile::DEFAULT_TTL)
            .map_err(io::Error::other)?;
        let config = browsers::write_signpost(directory, address, loopback(free_port()), GATEWAYS)?;
        let text = fs::read_to_string(&config)?.replace("file: zone,", "file: zone, dnssec: {keys: .},");
        fs::write(directory.join("default.yaml"), &text)?;
        fs::write(&config, text.replace("limits: {", "limits: {signaturesPerSecond: 10000000, "))?;
        Ok(vec!["serve".into(), "--config".into(), config.display().to_string()])
    };
    let program = Path::new(env!("CARGO_BIN_EXE_signpost"));
    let addresses = ExpectedAddresses::Signed;
    Server::start(
        ServerCommand { name: "signed", version: String::new(), program, addresses, prepare: &prepare },
        &[core],
    )
}

fn start_knot(core: usize) -> Result<Server, String> {
    let prepare = |directory: &Path, address| {
        let arguments = peers::knot(directory, address)?;
        let config = directory.join("knot.conf");
        fs::write(directory.join("zone"), browsers::zone_file(GATEWAYS))?;
        fs::write(&config, fs::read_to_string(&config)?.replace(SERVICE_ZONE, ZONE) + "  module: mod-onlinesign\n")?;
        Ok(arguments)
    };
    let (program, version) = peers::find("knot")?;
    let addresses = ExpectedAddresses::Signed;
    Server::start(ServerCommand { name: "knot", version, program: &program, addresses, prepare: &prepare }, &[core])
}

/// Measures two saturated servers in turns, and returns the row of the table.
fn compare(rig: &mut Rig<'_>, mix: Mix, servers: [&Server; 2], target: f64) -> io::Result<Vec<String>> {
    let mut rounds = Vec::new();
    for _ in 0..rig.options.rounds {
        let mut pair: [Sample; 2] = Default::default();
        for _ in 0..rig.options.parts() {
            for (server, sample) in servers.iter().zip(&mut pair) {
                rig.measure_part(
                    server,
                    mix,
                    LoadPattern::Saturated,
                    ExpectedReply::Answers(server.addresses),
                    sample,
                )?;
            }
        }
        if let Some(error) = pair.iter().find_map(|sample| sample.tally.first_error.as_ref()) {
            return Err(io::Error::other(format!("{}: {error}", mix.name())));
        }
        rounds.push(pair);
    }
    let ratio = |[signed, other]: &[Sample; 2]| signed.nanoseconds() / other.nanoseconds();
    let (low, high) = rounds.iter().map(ratio).fold((f64::MAX, 0_f64), |(low, high), r| (low.min(r), high.max(r)));
    let [signed, other] = [0, 1].map(|index| format!("{:.0}", median(&rounds, |pair| pair[index].nanoseconds())));
    let ratio = format!("{:.3}", median(&rounds, ratio));
    let spread = format!("{low:.3}–{high:.3}");
    Ok(vec![mix.name().into(), servers[1].name.into(), signed, other, ratio, spread, target.to_string()])
}

/// Sends new names and existing ones at the same time, with the default budget. Returns a sentence with the result.
fn flood(options: &Options, server: &Server) -> io::Result<String> {
    server.reload_from("default.yaml")?;
    let run = |(mix, rate)| {
        Generator::new(CLIENTS)?.run(server.address, mix, LoadPattern::Sleeping(rate), options.time * 20, SIGNED)
    };
    let (missing, existing) = thread::scope(|scope| {
        let missing = scope.spawn(|| run((Mix::MissingHost, FLOOD_RATES[0])));
        let existing = run((Mix::Browser(GATEWAYS), FLOOD_RATES[1]));
        (missing.join().expect("the generator does not panic"), existing)
    });
    let [(rate, missing), (_, existing)] = [missing?, existing?].map(|tally| {
        let sent = (tally.answers + tally.lost) as f64;
        (sent / tally.elapsed.as_secs_f64(), (tally.answers - tally.wrong) as f64 * 100.0 / sent)
    });
    Ok(format!(
        "During a flood of {rate:.0} new names per second, {missing:.1} % of these and {existing:.3} % of the queries for \
         existing names got a signed answer over UDP; target: 99.9 %."
    ))
}
