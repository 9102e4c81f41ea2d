//! CPU time per answer over sockets and over AF_XDP, compared with an echo server and with Knot DNS.
//!
//! Run `cargo bench --bench xdp` as root; add `-- --help` for the options.
//!
//! Each server has its own veth pair to the namespace of the load generator. The kernel receives the frames of a pair
//! in a NAPI thread, which shares one core with the server. The cost of an answer is the CPU time of both. It
//! therefore includes the work that the kernel otherwise does in software interrupts, which no process accounts for.

mod contestant;
mod generator;
mod knot;
mod network;
mod programs;
mod results;
#[expect(dead_code, reason = "this benchmark has its own load generator and uses only the servers and the tables")]
#[path = "../rig/mod.rs"]
mod rig;

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use contestant::{Contestant, Kind};
use network::Cores;
use results::Measured;
use rig::generator::interrupted;
use rig::servers::{ECHO, serve_echo};
use signpost::net::udp;
use signpost_testkit::bench::options::{self, number};
use signpost_testkit::bench::queries::{CLUSTERS, SERVICES};
use signpost_testkit::bench::usage;

const HELP: &str = "Options:
  --quick              one round with measurements of 100 ms; succeeds without measuring if rights or tools are missing
  --rounds N           number of rounds; default 25
  --time MILLISECONDS  length of one measurement; default 500
  --names N            number of names in the queries; default 10000
  --poll MICROSECONDS  interval in which the load generator looks for answers; default 100. The fastest servers
                       sleep during a part of it
  --servers A,B        servers: signpost, signpost-xdp, knot, knot-xdp, reflector; default all.
                       The server echo is always measured";

/// First argument of this program after it has started itself again in new namespaces.
const ISOLATED: &str = "--isolated";

type Result<T> = std::result::Result<T, Box<dyn Error>>;

struct Options {
    quick: bool,
    rounds: u32,
    time: Duration,
    names: u32,
    poll: Duration,
    kinds: Vec<Kind>,
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).filter(|argument| argument != "--bench").collect();
    options::run("xdp", HELP, || match &arguments[..] {
        [first, address, length] if first == ECHO => Ok(serve_echo(address, length)?),
        [first, rest @ ..] if first == ISOLATED => compare(&Options::read(rest)?),
        _ => match (Options::read(&arguments)?.quick, network::check_requirements()) {
            (_, Ok(())) => Err(network::restart_in_new_namespaces(ISOLATED, &arguments)),
            (true, Err(missing)) => {
                println!("xdp: skipped: {missing}");
                Ok(())
            }
            (false, Err(missing)) => Err(missing),
        },
    })
}

impl Options {
    fn read(arguments: &[String]) -> Result<Options> {
        let time = Duration::from_millis(500);
        let poll = Duration::from_micros(100);
        let mut options = Options { quick: false, rounds: 25, time, names: SERVICES, poll, kinds: Kind::ALL.to_vec() };
        let mut arguments = arguments.iter().cloned();
        while let Some(option) = arguments.next() {
            match option.as_str() {
                "--quick" => (options.quick, options.rounds, options.time) = (true, 1, Duration::from_millis(100)),
                "--rounds" => options.rounds = number(&option, arguments.next(), 1, 1000)?,
                "--time" => options.time = Duration::from_millis(number(&option, arguments.next(), 10, 10_000)?.into()),
                "--names" => options.names = number(&option, arguments.next(), 1, SERVICES)?,
                "--poll" => options.poll = Duration::from_micros(number(&option, arguments.next(), 10, 1000)?.into()),
                "--servers" => {
                    let names = arguments.next().ok_or("--servers needs a value")?;
                    let chosen = names.split(',').map(Kind::from_name).collect::<Result<Vec<_>>>()?;
                    options.kinds.retain(|kind| *kind == Kind::Echo || chosen.contains(kind));
                }
                _ => return Err(format!("unknown option {option}. {HELP}").into()),
            }
        }
        Ok(options)
    }
}

/// Measures the servers in turn and prints the results. A missed target is not an error, but a wrong answer is.
fn compare(options: &Options) -> Result<()> {
    let [server, .., generator] = udp::allowed_cores()[..] else {
        return Err("the benchmark needs two cores: one for the servers and one for the load generator".into());
    };
    udp::pin_to_core(generator);
    rig::watch_signals()?;
    network::create_client_namespace()?;
    println!("{}.", usage::machine());
    println!(
        "Servers on core {server}, load generator on core {generator}. Queries with EDNS for {} of {SERVICES} names, \
         each with {CLUSTERS} A records of equal weight; {} queries in progress, replaced every {:?}.",
        options.names,
        programs::WINDOW,
        options.poll,
    );
    let mut contestants = start(options, Cores { server, generator })?;

    let stolen = usage::stolen()?;
    let mut samples: Vec<Vec<_>> = contestants.iter().map(|_| Vec::new()).collect();
    for _ in 0..options.rounds {
        for (contestant, samples) in contestants.iter_mut().zip(&mut samples) {
            interrupted()?;
            samples.push(contestant.measure(options.time)?);
        }
    }
    let stolen = usage::stolen()? - stolen;

    let mut measured = Vec::new();
    for (contestant, samples) in contestants.iter().zip(samples) {
        measured.push(Measured { kind: contestant.kind, path_share: contestant.path_share(&samples), samples });
    }
    println!("\n{} rounds of {:?} for each server:\n", options.rounds, options.time);
    println!("{}", results::report(&measured));
    println!("Time taken by the hypervisor: {stolen:?}. Load average afterwards: {}.", rig::report::load_average());
    results::check(&measured)
}

/// Starts the servers and prints their versions. Knot is optional.
fn start(options: &Options, cores: Cores) -> Result<Vec<Contestant>> {
    let queries = generator::queries(options.names);
    let mut contestants = Vec::new();
    for &kind in &options.kinds {
        let started = Contestant::start(kind, &queries, cores, options.poll);
        interrupted()?;
        match started {
            Ok(contestant) => {
                println!("{}", contestant.description());
                contestants.push(contestant);
            }
            Err(error) if matches!(kind, Kind::Knot | Kind::KnotXdp) => {
                println!("{} is not measured: {error}", kind.name());
            }
            Err(error) => return Err(format!("{}: {error}", kind.name()).into()),
        }
    }
    Ok(contestants)
}
