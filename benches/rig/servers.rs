//! Processes of the measured servers, including the echo server that is the reference.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use signpost::metrics::{Metrics, UdpCounters};
use signpost::net::udp::{self, Batch, Handler, UdpWorker};
use signpost_core::dns::wire::batch::DatagramBatch;
use signpost_core::random::Random;
use signpost_testkit::bench::browsers::{self, Gateways};
use signpost_testkit::bench::queries::{ExpectedAddresses, Mix, check_answer, write_burst};
use signpost_testkit::bench::server_data::{self, RECEIVE_BUFFER};
use signpost_testkit::process::{Process, ProcessOptions};
use signpost_testkit::{free_port, loopback, try_wait_for};
use tempfile::TempDir;

use super::buffers;
use super::generator::interrupted;
use super::peers;

/// Longest time from the start to the first answer on a busy machine. gdnsd needs 10 s of CPU time for 10,000
/// resources.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// Longest wait for one answer during the start. Then the query is repeated.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(100);
/// Consecutive correct answers after which a server counts as started. It may answer while it still loads names.
const START_QUERIES: usize = 200;
/// Name of the current build of Signpost.
pub const SIGNPOST: &str = "signpost";
/// Name of the other build of Signpost, see `--baseline`.
pub const BASELINE: &str = "baseline";
/// Argument with which the benchmark starts itself as the echo server.
pub const ECHO: &str = "--echo";

/// Returns the names of all servers for `--servers`.
pub fn names() -> impl Iterator<Item = &'static str> {
    [SIGNPOST].into_iter().chain(peers::names())
}

/// Running server and its directory.
pub struct Server {
    pub name: &'static str,
    pub version: String,
    pub address: SocketAddr,
    /// Addresses that its answers must contain.
    pub addresses: ExpectedAddresses,
    /// Size of the sockets' receive buffer in bytes, or the reason why it could not be set.
    pub receive_buffer: Result<usize, String>,
    process: Process,
    directory: TempDir,
}

/// Program of a server and the function that prepares its directory.
pub struct ServerCommand<'a> {
    pub name: &'static str,
    pub version: String,
    pub program: &'a Path,
    /// Addresses that its answers must contain.
    pub addresses: ExpectedAddresses,
    /// Function that writes the server's files into a directory and returns its arguments. The second
    /// parameter is the address on which the server must listen.
    pub prepare: &'a dyn Fn(&Path, SocketAddr) -> io::Result<Vec<String>>,
}

impl Server {
    /// Starts the server on these cores and waits for correct answers. Errors contain the server's output.
    pub fn start(command: ServerCommand<'_>, cores: &[usize]) -> Result<Server, String> {
        Server::start_at(command, loopback(free_port()), cores)
    }

    /// Starts the server like [`start`](Server::start), at a given local address.
    pub fn start_at(command: ServerCommand<'_>, address: SocketAddr, cores: &[usize]) -> Result<Server, String> {
        let addresses = command.addresses;
        Server::start_and_check(command, address, cores, &|answer| check_answer(answer, addresses, 0))
    }

    /// Starts `signpost serve` with one UDP worker on each core. `baseline` is the program of another build,
    /// and `networks` the number of client networks with a known location. With `loaded`, one cluster
    /// publishes a high load.
    pub fn signpost(baseline: Option<&Path>, cores: &[usize], networks: u32, loaded: bool) -> Result<Server, String> {
        let name = baseline.map_or(SIGNPOST, |_| BASELINE);
        let program = baseline.unwrap_or(Path::new(env!("CARGO_BIN_EXE_signpost")));
        let prepare = |directory: &Path, address| {
            let config =
                server_data::write_signpost(directory, address, loopback(free_port()), cores.len(), networks, loaded)?;
            Ok(vec!["serve".into(), "--config".into(), config.display().to_string()])
        };
        let version = version(program, &["--version"]);
        let addresses = if networks > 0 && !loaded { ExpectedAddresses::NearestFirst } else { ExpectedAddresses::All };
        Server::start(ServerCommand { name, version, program, addresses, prepare: &prepare }, cores)
    }

    /// Starts `signpost serve` on one core with the host names for [`Mix::Browser`]. `baseline` is the program of another
    /// build.
    pub fn for_browsers(baseline: Option<&Path>, core: usize, gateways: Gateways) -> Result<Server, String> {
        let name = baseline.map_or(SIGNPOST, |_| BASELINE);
        let program = baseline.unwrap_or(Path::new(env!("CARGO_BIN_EXE_signpost")));
        let prepare = |directory: &Path, address| {
            let config = browsers::write_signpost(directory, address, loopback(free_port()), gateways)?;
            Ok(vec!["serve".into(), "--config".into(), config.display().to_string()])
        };
        let version = version(program, &["--version"]);
        let addresses = ExpectedAddresses::NearestGateway(gateways);
        Server::start(ServerCommand { name, version, program, addresses, prepare: &prepare }, &[core])
    }

    /// Starts this program as an echo server with one worker on each core. Its replies have `length` octets.
    pub fn echo(length: usize, cores: &[usize]) -> Result<Server, String> {
        Server::echo_at(loopback(free_port()), length, cores)
    }

    /// Starts the echo server like [`echo`](Server::echo), at a given local address.
    pub fn echo_at(address: SocketAddr, length: usize, cores: &[usize]) -> Result<Server, String> {
        let program = std::env::current_exe().map_err(|error| error.to_string())?;
        let arguments = |address: SocketAddr| [ECHO.into(), address.to_string(), length.to_string()];
        let prepare = |_: &Path, address| Ok(arguments(address).into());
        let name = "floor";
        let version = String::new();
        let addresses = ExpectedAddresses::All;
        let command = ServerCommand { name, version, program: &program, addresses, prepare: &prepare };
        Server::start_and_check(command, address, cores, &|_| Ok(()))
    }

    fn start_and_check(
        command: ServerCommand<'_>,
        address: SocketAddr,
        cores: &[usize],
        check: &dyn Fn(&[u8]) -> Result<(), String>,
    ) -> Result<Server, String> {
        let directory = tempfile::tempdir().map_err(|error| error.to_string())?;
        let arguments = (command.prepare)(directory.path(), address).map_err(|error| error.to_string())?;
        // taskset replaces itself by the program. All threads and child processes inherit the cores.
        let list = cores.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let mut taskset_arguments = vec!["--cpu-list".to_owned(), list, command.program.display().to_string()];
        taskset_arguments.extend(arguments);
        let process = Process::start(ProcessOptions {
            name: command.name,
            program: Path::new("taskset"),
            arguments: taskset_arguments,
            directory: directory.path(),
            namespace: None,
        });
        let receive_buffer = Err("it was not set".into());
        let ServerCommand { name, version, addresses, .. } = command;
        let mut server = Server { name, version, address, addresses, receive_buffer, process, directory };
        let mut random = Random::new(2);
        let answered = try_wait_for(START_TIMEOUT, || {
            if let Err(error) =
                interrupted().map_err(|error| error.to_string()).and_then(|()| server.process.check_running())
            {
                return Ok(Err(error));
            }
            for _ in 0..START_QUERIES {
                check(&server.query(&mut random).map_err(|error| error.to_string())?)?;
            }
            Ok(Ok(()))
        });
        answered.map_err(|last| format!("{last}; output of the server:\n{}", server.log()))??;
        if let &[core] = cores {
            server.check_affinity(core)?;
        }
        let processes = server.processes().map_err(|error| error.to_string())?;
        server.receive_buffer =
            buffers::set_receive_buffers(&processes, address, RECEIVE_BUFFER).map_err(|error| error.to_string());
        Ok(server)
    }

    fn query(&self, random: &mut Random) -> io::Result<Vec<u8>> {
        let client = UdpSocket::bind(loopback(0))?;
        client.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        let mut query = Vec::new();
        let mix = match self.addresses {
            ExpectedAddresses::All | ExpectedAddresses::NearestFirst | ExpectedAddresses::Nearest => Mix::A,
            ExpectedAddresses::NearestGateway(gateways) => Mix::Browser(gateways),
            ExpectedAddresses::Signed => Mix::Browser(Gateways::DualStack),
        };
        write_burst(mix, 1, 0, &mut query, random);
        client.send_to(&query, self.address)?;
        let mut answer = vec![0; 2048];
        let length = client.recv(&mut answer)?;
        answer.truncate(length);
        Ok(answer)
    }

    /// Replaces Signpost's configuration by another file in its directory.
    pub fn reload_from(&self, file: &str) -> io::Result<()> {
        let config = self.directory.path().join("signpost.yaml");
        fs::rename(self.directory.path().join(file), &config)?;
        let output = Command::new(env!("CARGO_BIN_EXE_signpost")).args(["reload", "--config"]).arg(config).output()?;
        output.status.success().then_some(()).ok_or_else(|| io::Error::other(String::from_utf8_lossy(&output.stderr)))
    }

    /// Returns the end of the server's output.
    pub fn log(&self) -> String {
        self.process.log()
    }

    /// Returns the CPU time of all threads of all the server's processes, user and system.
    pub fn cpu(&self) -> io::Result<Duration> {
        Ok(Duration::from_nanos(self.cpu_of_threads()?.values().sum()))
    }

    /// Returns the CPU time of each thread in nanoseconds.
    pub fn cpu_of_threads(&self) -> io::Result<BTreeMap<String, u64>> {
        let mut each = BTreeMap::new();
        for task in self.tasks()? {
            // The thread may have ended in the meantime.
            let Ok(text) = fs::read_to_string(format!("{task}/schedstat")) else { continue };
            let first = text.split(' ').next().and_then(|field| field.parse::<u64>().ok());
            each.insert(task, first.ok_or(io::ErrorKind::InvalidData)?);
        }
        Ok(each)
    }

    /// Returns the resident memory in KiB.
    pub fn resident(&self) -> io::Result<u64> {
        let mut sum = 0;
        for process in self.processes()? {
            let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
            let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
            sum += line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok()).unwrap_or(0);
        }
        Ok(sum)
    }

    /// Returns the processes of the server's process group.
    fn processes(&self) -> io::Result<Vec<u32>> {
        let mut found = Vec::new();
        for entry in fs::read_dir("/proc")? {
            let name = entry?.file_name();
            let Some(id) = name.to_str().and_then(|name| name.parse::<u32>().ok()) else { continue };
            let stat = fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
            // State, parent and process group follow the name, which ends with the last parenthesis.
            let group = stat.rsplit(')').next().and_then(|rest| rest.split_whitespace().nth(2)?.parse::<u32>().ok());
            if group == Some(self.process.id()) {
                found.push(id);
            }
        }
        if found.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(found) }
    }

    fn tasks(&self) -> io::Result<Vec<String>> {
        let mut found = Vec::new();
        for process in self.processes()? {
            let Ok(tasks) = fs::read_dir(format!("/proc/{process}/task")) else { continue };
            found.extend(tasks.flatten().map(|task| task.path().display().to_string()));
        }
        Ok(found)
    }

    /// Checks that no thread runs on other cores. A server may override the cores that it inherits.
    fn check_affinity(&self, core: usize) -> Result<(), String> {
        for task in self.tasks().map_err(|error| error.to_string())? {
            let status = fs::read_to_string(format!("{task}/status")).unwrap_or_default();
            let cores = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
            if cores.is_some_and(|cores| cores.trim() != core.to_string()) {
                return Err(format!("{} has a thread that may leave core {core}", self.name));
            }
        }
        Ok(())
    }
}

/// Returns the first version number that a program prints.
pub fn version(program: &Path, arguments: &[&str]) -> String {
    let Ok(output) = Command::new(program).args(arguments).output() else { return "unknown".into() };
    let text = [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned()).concat();
    let words = text.split(|c: char| c.is_whitespace() || "(),".contains(c));
    let mut numbers = words.map(|word| word.trim_start_matches(|c: char| !c.is_ascii_digit()));
    numbers.find(|word| word.contains('.')).map_or_else(|| "unknown".into(), str::to_owned)
}

/// Runs the echo server: the loop of the UDP workers with a handler that only sets the QR bit. It shows the
/// cost of the kernel and of the loop.
pub fn serve_echo(address: &str, length: &str) -> io::Result<()> {
    let invalid = |text: &str| io::Error::new(io::ErrorKind::InvalidInput, text.to_owned());
    let address = address.parse().map_err(|_| invalid(address))?;
    let length = length.parse().map_err(|_| invalid(length))?;
    let cores = udp::allowed_cores();
    let workers = u16::try_from(cores.len()).map_err(|_| invalid("too many cores"))?;
    let (_, sockets) = udp::bind(address, workers, RECEIVE_BUFFER)?;
    let threads: Vec<_> = sockets.into_iter().zip(cores).map(|(socket, core)| echo(socket, core, length)).collect();
    threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| io::Error::other("an echo worker panicked"))?)
}

fn echo(socket: udp::Socket, core: usize, length: usize) -> thread::JoinHandle<io::Result<()>> {
    thread::spawn(move || {
        udp::pin_to_core(core);
        let (worker, _stopper) = UdpWorker::new(socket, Echo { length, counters: Metrics::new().udp_worker() });
        worker.run()
    })
}

/// Handler that returns each query with the QR bit and the length of a typical answer.
struct Echo {
    length: usize,
    counters: UdpCounters,
}

impl Handler for Echo {
    fn handle(&mut self, batch: &mut Batch) {
        for index in 0..batch.received() {
            let Some(query) = batch.datagram(index) else { continue };
            query.buffer[2] |= 0x80;
            batch.reply(index, self.length);
        }
    }

    fn counters(&mut self) -> &mut UdpCounters {
        &mut self.counters
    }
}
