//! The measured servers, each with its own veth pair and load generator.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use signpost_testkit::bench::queries::{CLUSTERS, ExpectedAddresses};
use signpost_testkit::bench::server_data;
use signpost_testkit::signpost::http_get;
use signpost_testkit::{free_port, loopback, try_wait_for};
use signpost_xdp::bpf::Link;

use crate::generator::{ExpectedReply, Generator, Tally};
use crate::network::{self, Cores, Wire};
use crate::programs::{self, PORT};
use crate::rig::servers::{Server, ServerCommand, version};
use crate::{Result, knot};

/// Queries for each name before the first round.
const WARM_UP_QUERIES: u64 = 10;
/// Longest time for these queries, and for attaching an XDP program.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Length of the load before each measurement. The previous server has replaced the content of the core's caches.
const WARM_UP: Duration = Duration::from_millis(50);
/// Length of an A record with a compressed name.
const RECORD_LENGTH: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Signpost's loop for UDP sockets with a handler that only sets the QR bit.
    Echo,
    Signpost,
    SignpostXdp,
    Knot,
    KnotXdp,
    /// XDP program that only returns frames.
    Reflector,
}

impl Kind {
    pub const ALL: [Kind; 6] =
        [Kind::Echo, Kind::Signpost, Kind::SignpostXdp, Kind::Knot, Kind::KnotXdp, Kind::Reflector];

    pub fn name(self) -> &'static str {
        match self {
            Kind::Echo => "echo",
            Kind::Signpost => "signpost",
            Kind::SignpostXdp => "signpost-xdp",
            Kind::Knot => "knot",
            Kind::KnotXdp => "knot-xdp",
            Kind::Reflector => "reflector",
        }
    }

    pub fn from_name(name: &str) -> Result<Kind> {
        let kind = Kind::ALL.into_iter().find(|kind| kind.name() == name);
        Ok(kind.ok_or_else(|| {
            format!("unknown server {name}; the servers are {}", Kind::ALL.map(Kind::name).join(", "))
        })?)
    }
}

/// One measurement of one server.
pub struct Sample {
    pub tally: Tally,
    /// CPU time of the server's processes.
    pub process: Duration,
    /// CPU time of the NAPI thread at the server's end.
    pub kernel: Duration,
    /// CPU time of the load generator.
    pub generator: Duration,
    /// Queries that arrived at UDP sockets.
    at_sockets: u64,
}

pub struct Contestant {
    pub kind: Kind,
    implementation: Implementation,
    wire: Wire,
    generator: Generator,
    /// Answers since the start.
    answers: u64,
}

#[expect(clippy::large_enum_variant, reason = "there are only six values")]
enum Implementation {
    Process(Server),
    Program { _link: Link },
}

impl Contestant {
    /// Starts a server and sends each query to it several times.
    pub fn start(kind: Kind, queries: &[Vec<u8>], cores: Cores, poll_interval: Duration) -> Result<Contestant> {
        let wire = Wire::new(kind as u8, cores, poll_interval)?;
        let echoes = matches!(kind, Kind::Echo | Kind::Reflector);
        let expected = if echoes { ExpectedReply::Echoes } else { ExpectedReply::Answers };
        let generator = Generator::attach(&wire, queries, expected)?;
        let address = SocketAddr::from((wire.server, PORT));
        let admin = loopback(free_port());
        let core = cores.server;
        let signpost = |xdp: Option<String>| start_signpost(address, admin, xdp, core).map(Implementation::Process);
        let implementation = match kind {
            Kind::Echo => {
                let mean_query = queries.iter().map(Vec::len).sum::<usize>() / queries.len();
                let mean_answer = mean_query + CLUSTERS as usize * RECORD_LENGTH;
                Implementation::Process(Server::echo_at(address, mean_answer, &[core])?)
            }
            Kind::Signpost => signpost(None)?,
            Kind::SignpostXdp => signpost(Some(wire.interface.clone()))?,
            Kind::Knot => Implementation::Process(knot::start(address, None, core)?),
            Kind::KnotXdp => Implementation::Process(knot::start(address, Some(&wire.interface), core)?),
            Kind::Reflector => Implementation::Program { _link: wire.attach_at_server(&programs::reflector()?)? },
        };
        let mut contestant = Contestant { kind, implementation, wire, generator, answers: 0 };
        try_wait_for(START_TIMEOUT, || {
            let answers = contestant.run(WARM_UP).map(|_| contestant.answers).map_err(|error| error.to_string())?;
            let enough = answers >= WARM_UP_QUERIES * queries.len() as u64;
            enough.then_some(()).ok_or_else(|| format!("only {answers} answers in {START_TIMEOUT:?}"))
        })?;
        Ok(contestant)
    }

    /// Returns the name, the version and any deviation from the common settings.
    pub fn description(&self) -> String {
        let name = self.kind.name();
        match &self.implementation {
            Implementation::Process(Server { receive_buffer: Err(error), version, .. }) => {
                format!("{name} {version}; setting its receive buffer failed: {error}")
            }
            Implementation::Process(server) => format!("{name} {}", server.version).trim_end().to_owned(),
            Implementation::Program { .. } => name.to_owned(),
        }
    }

    /// Measures the server. Its threads sleep before and after the run, so that their CPU times are up to date.
    pub fn measure(&mut self, time: Duration) -> Result<Sample> {
        self.run(WARM_UP)?;
        let before = self.cpu()?;
        let at_sockets = network::datagrams_at_sockets()?;
        let tally = self.run(time)?;
        let after = self.cpu()?;
        let [process, kernel, generator] = [0, 1, 2].map(|part| after[part].saturating_sub(before[part]));
        Ok(Sample { tally, process, kernel, generator, at_sockets: network::datagrams_at_sockets()? - at_sockets })
    }

    /// Returns the share of the queries that took the intended path: sockets, AF_XDP or the XDP program.
    pub fn path_share(&self, samples: &[Sample]) -> f64 {
        let sum = |of: fn(&Sample) -> u64| samples.iter().map(of).sum::<u64>() as f64;
        let at_sockets = sum(|sample| sample.at_sockets) / sum(|sample| sample.tally.answers).max(1.0);
        match self.kind {
            Kind::Echo | Kind::Signpost | Kind::Knot => at_sockets,
            Kind::SignpostXdp | Kind::KnotXdp | Kind::Reflector => 1.0 - at_sockets,
        }
    }

    fn run(&mut self, time: Duration) -> Result<Tally> {
        let tally = self.generator.run(time)?;
        self.answers += tally.answers;
        Ok(tally)
    }

    /// Returns the CPU times of the processes, of the NAPI thread and of the load generator.
    fn cpu(&self) -> Result<[Duration; 3]> {
        let process = match &self.implementation {
            Implementation::Process(server) => server.cpu()?,
            Implementation::Program { .. } => Duration::ZERO,
        };
        Ok([process, self.wire.server_cpu()?, self.wire.client_cpu()?])
    }
}

/// Starts Signpost with the configuration of the benchmark `peers`. `xdp` is the value of the listener's key `xdp`.
fn start_signpost(address: SocketAddr, admin: SocketAddr, xdp: Option<String>, core: usize) -> Result<Server> {
    let program = Path::new(env!("CARGO_BIN_EXE_signpost"));
    let prepare = |directory: &Path, address| {
        let config = server_data::write_signpost(directory, address, admin, 1, 0, false)?;
        if let Some(xdp) = &xdp {
            let text = fs::read_to_string(&config)?;
            fs::write(&config, text.replace("listeners: [{", &format!("listeners: [{{xdp: {xdp}, ")))?;
        }
        Ok(vec!["serve".into(), "--config".into(), config.display().to_string()])
    };
    let version = version(program, &["--version"]);
    let addresses = ExpectedAddresses::All;
    let command = ServerCommand { name: "signpost", version, program, addresses, prepare: &prepare };
    let server = Server::start_at(command, address, &[core])?;
    if xdp.is_some() {
        try_wait_for(START_TIMEOUT, || match metric(admin, "signpost_xdp_queues")? {
            0.0 => Err(format!("XDP is not active; output of the server:\n{}", server.log())),
            _ => Ok(()),
        })?;
    }
    Ok(server)
}

/// Returns the sum of a metric's values.
fn metric(admin: SocketAddr, name: &str) -> std::result::Result<f64, String> {
    let text = http_get(admin, "/metrics").map_err(|error| format!("cannot read the metrics: {error}"))?;
    let lines = text.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix('{')?.split_once("} "));
    Ok(lines.filter_map(|(_, value)| value.parse::<f64>().ok()).sum())
}
