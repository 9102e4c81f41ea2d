//! Additional measurement with dnsperf, as a check of the load generator of this project.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use signpost_core::random::Random;
use signpost_testkit::bench::queries::{Mix, dnsperf_input, request_cookie};

use super::servers::Server;

/// Number of queries in the input file. dnsperf starts again at the end of the file.
const QUERIES: usize = 200_000;
/// Option number and value of the cookie, as in the mix `cookie` but equal in every query.
const COOKIE: &str = "10:0123456789abcdef";
/// Option number and value of the client subnet, as in the mix `subnet` but equal in every query.
const SUBNET: &str = "8:00011800c63364";

/// Results of dnsperf and the CPU time of the server.
pub struct DnsperfResult {
    pub sent: u64,
    pub answered: u64,
    pub lost: u64,
    /// Response codes with their shares.
    pub rcodes: String,
    /// Mean length of an answer in octets.
    pub answer_length: usize,
    /// Answers per second.
    pub rate: f64,
    /// CPU time of the server per answer, in nanoseconds.
    pub nanoseconds: f64,
}

/// Writes the input file of dnsperf.
pub fn write_queries(mix: Mix, file: &Path) -> io::Result<()> {
    fs::write(file, dnsperf_input(mix, QUERIES, &mut Random::new(3)))
}

/// Runs dnsperf against the server. `time` is rounded down to whole seconds, but is at least one second.
pub fn measure(server: &Server, mix: Mix, queries: &Path, rate: u32, time: Duration) -> io::Result<DnsperfResult> {
    let mut command = command(server.address, queries, time);
    command.args(["-Q", &rate.to_string(), "-q", "256"]);
    match mix {
        Mix::Edns => command.arg("-e"),
        Mix::Cookie => command.args(["-e", "-E", COOKIE]),
        Mix::ServerCookie => {
            let cookie = request_cookie(server.address)?.map(|octet| format!("{octet:02x}")).concat();
            command.args(["-e", "-E", &format!("10:{cookie}")])
        }
        Mix::Subnet | Mix::MixedSubnet => command.args(["-e", "-E", SUBNET]),
        Mix::A | Mix::NxDomain | Mix::Srv | Mix::Mixed | Mix::Case | Mix::Browser(_) | Mix::MissingHost => &mut command,
    };
    run(command, server)
}

/// Returns the CPU time per answer in nanoseconds, with 64 queries in flight. `mode` is `dot` or `doh`.
pub fn encrypted_cost(server: &Server, address: SocketAddr, mode: &str, time: Duration) -> io::Result<f64> {
    let queries = tempfile::NamedTempFile::new()?;
    write_queries(Mix::A, queries.path())?;
    let mut command = command(address, queries.path(), time);
    command.args(["-m", mode, "-q", "64"]);
    let DnsperfResult { rcodes, nanoseconds, .. } = run(command, server)?;
    if rcodes != "NOERROR 100 %" {
        return Err(io::Error::other(format!("expected answers with NOERROR, received {rcodes:?}")));
    }
    Ok(nanoseconds)
}

fn command(server: SocketAddr, queries: &Path, time: Duration) -> Command {
    let mut command = Command::new("dnsperf");
    let ip = server.ip().to_string();
    let port = server.port().to_string();
    let time = time.as_secs().max(1).to_string();
    command.args(["-s", &ip, "-p", &port, "-l", &time, "-c", "8", "-T", "1", "-t", "1"]);
    command.arg("-d").arg(queries).stdin(Stdio::null());
    command
}

fn run(mut command: Command, server: &Server) -> io::Result<DnsperfResult> {
    let before = server.cpu()?;
    let output = command.output()?;
    let spent = server.cpu()?.saturating_sub(before);
    let text = String::from_utf8_lossy(&output.stdout);
    let line = |name: &str| {
        let rest = text.lines().find_map(|line| Some(line.trim().strip_prefix(name)?.trim()));
        rest.ok_or_else(|| {
            let errors = String::from_utf8_lossy(&output.stderr);
            io::Error::other(format!("the output of dnsperf has no line {name:?}: {text}{errors}"))
        })
    };
    let number = |word: Option<&str>| word.and_then(|word| word.parse::<f64>().ok()).ok_or(io::ErrorKind::InvalidData);
    let field = |name: &str| Ok::<f64, io::Error>(number(line(name)?.split_whitespace().next())?);
    let answered = field("Queries completed:")?;
    Ok(DnsperfResult {
        sent: field("Queries sent:")? as u64,
        answered: answered as u64,
        lost: field("Queries lost:")? as u64,
        rcodes: rcodes(line("Response codes:")?),
        // Example: "request 68, response 139".
        answer_length: number(line("Average packet size:")?.split_whitespace().last())? as usize,
        rate: field("Queries per second:")?,
        nanoseconds: spent.as_nanos() as f64 / answered.max(1.0),
    })
}

/// Converts "NOERROR 180000 (90.00%), NXDOMAIN 20000 (10.00%)" to "NOERROR 90 %, NXDOMAIN 10 %".
fn rcodes(text: &str) -> String {
    let shares = text.split(", ").filter_map(|part| {
        let mut words = part.split_whitespace();
        let name = words.next()?;
        let _count = words.next()?;
        let share = words.next()?;
        let share: f64 = share.trim_matches(|c| "(%)".contains(c)).parse().ok()?;
        Some(format!("{name} {share:.0} %"))
    });
    shares.collect::<Vec<_>>().join(", ")
}
