//! CPU time per query over TCP beside gdnsd, and over TLS and HTTPS beside NSD and BIND.

use std::collections::VecDeque;
use std::fs;
use std::io::{self, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use signpost_core::random::Random;
use signpost_testkit::bench::queries::{ExpectedAddresses, Mix, check_answer, write_burst};
use signpost_testkit::bench::server_data;
use signpost_testkit::{free_port, loopback};

use super::generator::interrupted;
use super::options::Options;
use super::report::{Section, Table};
use super::servers::{BASELINE, SIGNPOST, Server, ServerCommand, version};
use super::{dnsperf, median, peers};

const COLUMNS: &[&str] = &["load", "compared with", "ns Signpost", "ns other", "ratio", "spread"];
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Loads with their names, and the servers that are measured beside Signpost. NSD has no HTTPS.
const LOADS: [(&str, StreamLoad, &[&str]); 6] = [
    ("TCP, pipelined", tcp(8, 32, true), &["gdnsd"]),
    ("TCP, one query at a time", tcp(64, 1, true), &["gdnsd"]),
    ("TCP, a single client", tcp(1, 1, true), &["gdnsd"]),
    ("TCP, one connection per query", tcp(64, 1, false), &["gdnsd"]),
    ("TLS", StreamLoad::Tls, &["nsd", "bind"]),
    ("HTTPS", StreamLoad::Https, &["bind"]),
];

#[derive(Clone, Copy)]
enum StreamLoad {
    Tcp(TcpClients),
    Tls,
    Https,
}

const fn tcp(connections: usize, burst: usize, reuses_connections: bool) -> StreamLoad {
    StreamLoad::Tcp(TcpClients { connections, burst, reuses_connections })
}

pub fn measure(options: &Options, core: usize) -> io::Result<Section> {
    let start = |name, program| StreamServer::start(name, program, core).map_err(io::Error::other);
    let mut servers = vec![start(SIGNPOST, Some(Path::new(env!("CARGO_BIN_EXE_signpost"))))?];
    servers.extend(options.baseline.as_deref().map(|program| start(BASELINE, Some(program))).transpose()?);
    let mut notes = Vec::new();
    for name in ["gdnsd", "nsd", "bind"].into_iter().filter(|name| options.servers.iter().any(|own| own == name)) {
        match start(name, None) {
            Ok(server) => servers.push(server),
            Err(error) => notes.push(format!("{name} was not measured: {error}.")),
        }
    }
    let mut table = Table::new(COLUMNS, 2);
    for (title, load, others) in LOADS {
        let takes_part = |name| [SIGNPOST, BASELINE].contains(&name) || others.contains(&name);
        let servers: Vec<_> = servers.iter().filter(|own| takes_part(own.server.name)).collect();
        match compare(options, title, load, &servers, &mut table) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                notes.push(format!("{title} was not measured: dnsperf is not installed (package dnsperf)."));
            }
            other => other?,
        }
    }
    let versions: Vec<_> = servers.iter().map(|own| format!("{} {}", own.server.name, own.server.version)).collect();
    notes.push(format!("Versions: {}.", versions.join(", ")));
    let section = Section { title: "TCP, TLS and HTTPS", table, notes, all_correct: true };
    println!("{}", section.text());
    Ok(section)
}

/// Measures the servers in turns, and adds a row for each except the first, which is Signpost.
fn compare(
    options: &Options,
    title: &str,
    load: StreamLoad,
    servers: &[&StreamServer],
    table: &mut Table,
) -> io::Result<()> {
    // dnsperf runs for at least a second.
    let parts = if matches!(load, StreamLoad::Tcp(_)) { options.parts() } else { 1 };
    let mut rounds = vec![vec![0.0; servers.len()]; options.rounds];
    for round in &mut rounds {
        for _ in 0..parts {
            for (own, cost) in servers.iter().zip(round.iter_mut()) {
                interrupted()?;
                let named =
                    |error: io::Error| io::Error::new(error.kind(), format!("{}, {title}: {error}", own.server.name));
                *cost += own.cost(load, options.time / parts).map_err(named)? / f64::from(parts);
            }
        }
    }
    for (index, other) in servers.iter().enumerate().skip(1) {
        let ratios: Vec<f64> = rounds.iter().map(|round| round[0] / round[index]).collect();
        let (low, high) = ratios.iter().fold((f64::MAX, 0_f64), |(low, high), r| (low.min(*r), high.max(*r)));
        let mut row = vec![title.to_owned(), other.server.name.to_owned()];
        row.extend([0, index].map(|server| format!("{:.0}", median(&rounds, |round| round[server]))));
        row.extend([format!("{:.2}", median(&ratios, |ratio| *ratio)), format!("{low:.2}–{high:.2}")]);
        table.push(row);
    }
    Ok(())
}

/// Server with the addresses for TLS and HTTPS, as far as it has these transports.
struct StreamServer {
    server: Server,
    tls: SocketAddr,
    https: SocketAddr,
}

impl StreamServer {
    /// Starts the program `signpost`, or else the other server with this name.
    fn start(name: &'static str, signpost: Option<&Path>, core: usize) -> Result<StreamServer, String> {
        let [tls, https] = [(); 2].map(|()| loopback(free_port()));
        let (program, version) = match signpost {
            Some(program) => (program.to_owned(), version(program, &["--version"])),
            None => peers::find(name)?,
        };
        let prepare = |directory: &Path, address| {
            let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()]).map_err(io::Error::other)?;
            fs::write(directory.join("tls.crt"), pem("CERTIFICATE", identity.cert.der()))?;
            fs::write(directory.join("tls.key"), pem("PRIVATE KEY", &identity.signing_key.serialize_der()))?;
            match signpost {
                Some(_) => prepare_signpost(directory, [address, tls, https]),
                None => peers::prepare_encrypted(name, directory, [address, tls, https]),
            }
        };
        let command =
            ServerCommand { name, version, program: &program, addresses: ExpectedAddresses::All, prepare: &prepare };
        Ok(StreamServer { server: Server::start(command, &[core])?, tls, https })
    }

    /// Returns the CPU time per answer in nanoseconds.
    fn cost(&self, load: StreamLoad, time: Duration) -> io::Result<f64> {
        match load {
            StreamLoad::Tcp(clients) => {
                let before = self.server.cpu()?;
                let answers = clients.run(self.server.address, time)?;
                Ok(self.server.cpu()?.saturating_sub(before).as_nanos() as f64 / answers as f64)
            }
            StreamLoad::Tls => dnsperf::encrypted_cost(&self.server, self.tls, "dot", time),
            StreamLoad::Https => dnsperf::encrypted_cost(&self.server, self.https, "doh", time),
        }
    }
}

fn pem(label: &str, der: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", BASE64_STANDARD.encode(der))
}

fn prepare_signpost(directory: &Path, [plain, tls, https]: [SocketAddr; 3]) -> io::Result<Vec<String>> {
    let config = server_data::write_signpost(directory, plain, loopback(free_port()), 1, 0, false)?;
    let listeners = [("tls", tls), ("https", https)].map(|(transport, address)| {
        let keys = "tls: {certificate: tls.crt, key: tls.key}";
        format!("{{addresses: ['{address}'], view: external, transport: {transport}, {keys}}}, ")
    });
    let text = fs::read_to_string(&config)?.replace("listeners: [", &format!("listeners: [{}", listeners.concat()));
    // All clients have the same address.
    fs::write(&config, text.replace("limits: {", "limits: {tcpConnectionsPerClient: 1024, "))?;
    Ok(vec!["serve".into(), "--config".into(), config.display().to_string()])
}

/// Load generator for TCP. Unlike dnsperf, it keeps an exact number of queries in flight on each connection.
#[derive(Clone, Copy)]
struct TcpClients {
    connections: usize,
    /// Number of queries that a client sends before it reads their answers.
    burst: usize,
    /// False if each burst has a new connection.
    reuses_connections: bool,
}

impl TcpClients {
    /// Sends queries for `time`, and returns the number of answers. A missing or incorrect answer is an error.
    fn run(self, server: SocketAddr, time: Duration) -> io::Result<u64> {
        let mut random = Random::new(4);
        let mut answers = 0;
        let mut send = |stream: Option<BufReader<TcpStream>>| {
            let mut stream = stream.map_or_else(|| connect(server), Ok)?;
            stream.get_mut().write_all(&self.queries(&mut random)).map(|()| stream)
        };
        let mut waiting = (0..self.connections).map(|_| send(None)).collect::<io::Result<VecDeque<_>>>()?;
        let end = Instant::now() + time;
        while let Some(mut stream) = waiting.pop_front() {
            for _ in 0..self.burst {
                let mut length = [0; 2];
                stream.read_exact(&mut length)?;
                let mut answer = vec![0; u16::from_be_bytes(length).into()];
                stream.read_exact(&mut answer)?;
                check_answer(&answer, ExpectedAddresses::All, answers).map_err(io::Error::other)?;
                answers += 1;
            }
            if Instant::now() < end {
                waiting.push_back(send(self.reuses_connections.then_some(stream))?);
            }
        }
        Ok(answers)
    }

    /// Returns a burst of queries, each after its length.
    fn queries(self, random: &mut Random) -> Vec<u8> {
        let mut burst = Vec::new();
        write_burst(Mix::A, self.burst, 0, &mut burst, random);
        let length = burst.len() / self.burst;
        let prefix = (length as u16).to_be_bytes();
        burst.chunks(length).flat_map(|query| [&prefix[..], query]).collect::<Vec<_>>().concat()
    }
}

fn connect(server: SocketAddr) -> io::Result<BufReader<TcpStream>> {
    let stream = TcpStream::connect(server)?;
    stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    Ok(BufReader::new(stream))
}
