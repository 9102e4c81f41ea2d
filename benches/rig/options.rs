//! Command-line options of the benchmarks `peers` and `query_cost`.

use std::path::PathBuf;
use std::time::Duration;

use signpost_testkit::bench::browsers::Gateways;
use signpost_testkit::bench::client_networks;
use signpost_testkit::bench::queries::Mix;

use super::servers;

/// Default number of rounds. Fewer rounds do not show the spread.
const ROUNDS: usize = 5;
/// Default length of one measurement. The kernel updates the CPU time of a running thread at least every 4
/// ms.
const TIME: Duration = Duration::from_millis(500);
/// Length of a measurement with `--quick`, and of one part of a longer measurement.
pub const QUICK: Duration = Duration::from_millis(100);
/// Default rate of dnsperf in queries per second. All servers except the slowest can answer it on one core.
const DNSPERF_RATE: u32 = 50_000;

pub const HELP: &str = "Options:
  --quick              one round with measurements of 100 ms
  --help               prints this list
  --rounds N           number of rounds; default 5
  --time MILLISECONDS  length of one measurement; default 500
  --mix A,B            kinds of queries: A, NXDOMAIN (a new name each time), SRV, mix (80 % A, 10 % SRV, 10 % NXDOMAIN),
                       EDNS (A with an OPT record), cookie (A with a client cookie), server-cookie (A with a valid
                       server cookie, for servers that implement RFC 9018), subnet (A with a client subnet),
                       mix+subnet (mix with client subnets), case (A with random upper and lower case),
                       browser (A, AAAA and HTTPS of host names, with client subnets and mixed case; each gateway has
                       an IPv4 and an IPv6 address), browser-ipv4 (each has two IPv4 addresses). The last two measure
                       only Signpost, and not with --places, --load, --dnsperf or --workers
  --servers A,B        servers: signpost, gdnsd, nsd, knot, bind, pdns, coredns
  --baseline FILE      also measures another build of Signpost, to show the effect of a change
  --places N           number of client networks with a known location; default 0. Signpost orders its answers by
                       distance, gdnsd returns the nearest cluster only, the other servers ignore locations
  --load               one cluster is loaded, so that Signpost moves part of its answers
  --write FILE         also writes the tables to a file, as Markdown
  --dnsperf            repeats the measurement with dnsperf at a fixed rate
  --dnsperf-rate N     queries per second of dnsperf; default 50000
  --dnssec             compares signed answers with unsigned ones and with Knot's onlinesign, and measures a flood
  --tcp                compares TCP with gdnsd, and TLS and HTTPS with NSD and BIND
  --workers N          compares N workers on N cores with one worker on one core, at a low rate";

pub struct Options {
    pub rounds: usize,
    pub time: Duration,
    /// Mixes that ask for the names of services, which all servers have.
    pub mixes: Vec<Mix>,
    /// Gateways of each requested [`Mix::Browser`].
    pub browser_mixes: Vec<Gateways>,
    pub servers: Vec<String>,
    pub write: Option<PathBuf>,
    /// The program of another build of Signpost.
    pub baseline: Option<PathBuf>,
    pub dnsperf: bool,
    pub dnsperf_rate: u32,
    /// Client networks with a known location. With 0, answers do not depend on the client's location.
    pub networks: u32,
    /// True if one cluster publishes a high load.
    pub loaded: bool,
    /// Workers of Signpost, each on its own core. `None` compares servers on one core.
    pub workers: Option<u16>,
    /// True if only signed zones are measured.
    pub dnssec: bool,
    /// True if TCP, TLS and HTTPS are measured instead of UDP.
    pub tcp: bool,
    pub help: bool,
    /// Arguments as given, for the report.
    pub arguments: Vec<String>,
}

impl Options {
    /// Parses the arguments. `servers` and `mixes` are the defaults.
    pub fn read(arguments: &[String], servers: &[&str], mixes: &[Mix]) -> Result<Options, String> {
        let mut options = Options {
            rounds: ROUNDS,
            time: TIME,
            mixes: mixes.to_vec(),
            browser_mixes: Vec::new(),
            servers: servers.iter().map(ToString::to_string).collect(),
            write: None,
            baseline: None,
            dnsperf: false,
            dnsperf_rate: DNSPERF_RATE,
            networks: 0,
            loaded: false,
            workers: None,
            dnssec: false,
            tcp: false,
            help: false,
            // cargo passes --bench to every benchmark.
            arguments: arguments.iter().filter(|argument| *argument != "--bench").cloned().collect(),
        };
        let all = options.arguments.clone();
        let mut arguments = all.iter();
        while let Some(argument) = arguments.next() {
            let mut value = || arguments.next().ok_or_else(|| format!("{argument} needs a value"));
            match argument.as_str() {
                "--quick" => (options.rounds, options.time) = (1, QUICK),
                "--rounds" => options.rounds = number(value()?)? as usize,
                "--time" => options.time = Duration::from_millis(number(value()?)?.into()),
                "--mix" => options.mixes = value()?.split(',').map(mix).collect::<Result<_, _>>()?,
                "--servers" => options.servers = value()?.split(',').map(server).collect::<Result<_, _>>()?,
                "--baseline" => options.baseline = Some(program(value()?)?),
                "--write" => options.write = Some(value()?.into()),
                "--dnsperf" => options.dnsperf = true,
                "--dnsperf-rate" => options.dnsperf_rate = number(value()?)?,
                "--places" => options.networks = network_count(value()?)?,
                "--load" => options.loaded = true,
                "--workers" => options.workers = Some(workers(value()?)?),
                "--dnssec" => options.dnssec = true,
                "--tcp" => options.tcp = true,
                "--help" => options.help = true,
                other => return Err(format!("unknown option {other}. {HELP}")),
            }
        }
        let compares =
            |argument: &&String| ["--servers", "--baseline", "--dnsperf"].iter().any(|all| argument.starts_with(all));
        if let (Some(_), Some(argument)) = (options.workers, all.iter().find(compares)) {
            return Err(format!("{argument} cannot be combined with --workers, which measures only Signpost"));
        }
        options.mixes.retain(|mix| {
            let Mix::Browser(gateways) = mix else { return true };
            options.browser_mixes.push(*gateways);
            false
        });
        // Signpost comes first, because its answers determine the length of the echo server's answers.
        options.servers.sort_by_key(|name| name != servers::SIGNPOST);
        Ok(options)
    }

    /// Returns the number of parts of one measurement. The servers alternate after each part.
    pub fn parts(&self) -> u32 {
        self.time.div_duration_f32(QUICK).max(1.0) as u32
    }
}

fn number(text: &str) -> Result<u32, String> {
    text.parse().ok().filter(|number| *number > 0).ok_or_else(|| format!("expected a number above 0, not {text}"))
}

fn network_count(text: &str) -> Result<u32, String> {
    let count = number(text).ok().filter(|number| *number <= client_networks::MAX_NETWORKS);
    count.ok_or_else(|| format!("--places: expected a number from 1 to {}, not {text}", client_networks::MAX_NETWORKS))
}

/// Returns the absolute path of a program, because each server runs in its own directory.
fn program(text: &str) -> Result<PathBuf, String> {
    std::fs::canonicalize(text).map_err(|error| format!("--baseline {text}: {error}"))
}

fn mix(text: &str) -> Result<Mix, String> {
    let named = |mix: &Mix| mix.name().eq_ignore_ascii_case(text);
    let known = || Mix::ALL.map(Mix::name).join(", ");
    Mix::ALL.into_iter().find(named).ok_or_else(|| format!("unknown mix {text}; the mixes are {}", known()))
}

fn server(text: &str) -> Result<String, String> {
    let name = text.to_lowercase();
    let known: Vec<&str> = servers::names().collect();
    if known.contains(&name.as_str()) {
        Ok(name)
    } else {
        Err(format!("unknown server {text}; the servers are {}", known.join(", ")))
    }
}

fn workers(text: &str) -> Result<u16, String> {
    text.parse()
        .ok()
        .filter(|workers| *workers > 1)
        .ok_or_else(|| format!("--workers: expected a number above 1, not {text}"))
}
