//! CPU time of a dead gateway, of its return and of a drain, and the memory for host names, beside commit 967405b.
//!
//! Run `cargo bench --bench incidents`; add `-- --help` for the options. The benchmark runs in its own network namespace, in
//! which it plays the gateways of three clusters.
//!
//! The CPU time is that of all threads but the UDP worker, from the incident until a second after all sampled names have the
//! right answer.

mod objects;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io::{Read, Write};
use std::net::{IpAddr, Shutdown, TcpListener, UdpSocket};
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use hickory_proto::op::Message;
use hickory_proto::rr::RecordType;
use signpost_core::test_support::{ZONE_FILE, encode_query};
use signpost_testkit::bench::{baseline, options, usage};
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::{Process, ProcessOptions, command_in};
use signpost_testkit::signpost::program;
use signpost_testkit::{bulk, check_equal, cluster, try_wait_for};

const HELP: &str = "\
  --quick          1,000 names without the earlier commit
  --only PART      hosts, http, services or memory; memory needs `make testbed` and 20 GB
  --baseline FILE  build of commit 967405b; default: it is built into target/commits";

/// Option with which the benchmark starts itself in the network namespace.
const INSIDE: &str = "--inside";
const FEW: u32 = 1_000;
const MANY: u32 = 100_000;
/// Number of names whose answers are checked.
const SAMPLE: u32 = 100;
const TIMEOUT: Duration = Duration::from_secs(600);
/// Time after the start in which the probes reach the gateways, and freed memory is returned.
const WARM_UP: Duration = Duration::from_secs(6);
/// Time for which a recovered address stays out. No queries are sent meanwhile, because counting them costs CPU time.
const HOLD_TIME: Duration = Duration::from_secs(10);
const SERVER: &str = "127.0.0.1:5301";
const DRAIN: &str = "{apiVersion: v1, kind: ConfigMap, data: {action: drain}, \
                     metadata: {name: directive, namespace: signpost, labels: {signpost.dev/directive: ''}}}";
const HOSTS: &str = "schema: hosts";

type Outcome<T> = Result<T, Box<dyn Error>>;

fn main() -> ExitCode {
    signpost_testkit::disable_backoff();
    options::run("incidents", HELP, run)
}

fn run() -> Outcome<()> {
    let mut is_inside = false;
    let mut quick = false;
    let mut only = None;
    let mut earlier = None;
    let mut words = env::args().skip(1);
    while let Some(word) = words.next() {
        match word.as_str() {
            "--bench" => {}
            INSIDE => is_inside = true,
            "--quick" => quick = true,
            "--only" => only = Some(words.next().ok_or("--only needs a part")?),
            "--baseline" => earlier = Some(words.next().ok_or("--baseline needs a file")?),
            other => return Err(format!("unknown option {other}").into()),
        }
    }
    if !is_inside {
        return run_in_namespace(!quick && earlier.is_none());
    }
    let mut programs = vec![("this build", program())];
    programs.extend(earlier.as_deref().map(|path| ("967405b", path)));
    let most = if quick { FEW } else { MANY };
    let _others = [Gateway::start(1)?, Gateway::start(2)?];
    println!("{:<12}{:>8}  {:<28}{:>10}{:>16}", "", "names", "incident", "CPU ms", "right after s");
    for part in only.as_deref().map_or(vec!["hosts", "http", "services", "memory"], |part| vec![part]) {
        match part {
            "hosts" => {
                BTreeSet::from([FEW, most]).into_iter().try_for_each(|names| incidents(&programs, names, part))?
            }
            // With the HTTP probe, the earlier commit needs a minute for each 1,000 names.
            "http" => incidents(&programs[..1], most, part)?,
            "services" => incidents(&programs, most, part)?,
            "memory" if cluster::testbed_directory().is_dir() => memory(&programs, most)?,
            "memory" => println!("memory: skipped, run `make testbed` first"),
            other => return Err(format!("unknown part {other}").into()),
        }
    }
    Ok(())
}

fn run_in_namespace(needs_baseline: bool) -> Outcome<()> {
    let mut arguments = Vec::from_iter(env::args().skip(1).chain([INSIDE.to_owned()]));
    if needs_baseline {
        arguments.extend(["--baseline".to_owned(), baseline::build("dist")?]);
    }
    let namespace = NetworkNamespace::new();
    (0..3).for_each(|cluster| namespace.run(&format!("ip address add {} dev lo", objects::gateway_address(cluster))));
    // kube-apiserver finds its own address by the default route.
    namespace.run("ip route add default dev lo");
    let status = command_in(Some(&namespace), &env::current_exe()?, &arguments).status()?;
    if status.success() { Ok(()) } else { Err(status.to_string().into()) }
}

/// Measures the incidents of one part with clusters that are folders of manifests.
fn incidents(programs: &[(&str, &str)], names: u32, part: &str) -> Outcome<()> {
    let directory = tempfile::tempdir()?;
    for cluster in 0..3 {
        let folder = directory.path().join(format!("c{cluster}"));
        match part {
            "services" => objects::write_manifests(&folder, objects::services(cluster, names))?,
            _ => objects::write_manifests(&folder, objects::host_names(cluster, names))?,
        }
    }
    let sources = [0, 1, 2].map(|n| format!("manifests: c{n}"));
    let drain = directory.path().join("c0/drain.yaml");
    for (build, program) in programs {
        let gateway = Gateway::start(0)?;
        let start = |zone| Server::start(program, directory.path(), zone, &sources, names);
        if part == "http" {
            start("schema: hosts, probe: http")?.measure(build, "dead gateway, HTTP probe", 1, || gateway.stop())?;
            continue;
        }
        let server = start(if part == "hosts" { HOSTS } else { "schema: federation" })?;
        let mut _returned = None;
        if part == "hosts" {
            server.measure(build, "dead gateway", 1, || gateway.stop())?;
            let restart = || Gateway::start(0).inspect(|_| thread::sleep(HOLD_TIME));
            _returned = Some(server.measure(build, "return", 0, restart)?);
        }
        server.measure(build, &format!("drain, {part}"), 1, || Ok(fs::write(&drain, DRAIN)?))?;
        fs::remove_file(&drain)?;
    }
    Ok(())
}

/// Measures the resident memory for host names from three API servers.
fn memory(programs: &[(&str, &str)], names: u32) -> Outcome<()> {
    let directory = tempfile::tempdir()?;
    let _gateway = Gateway::start(0)?;
    let clusters = (0..3).map(|number| objects::start_cluster(number, names)).collect::<Outcome<Vec<_>>>()?;
    let sources = [0, 1, 2].map(|n| format!("kubeconfig: {{file: '{}'}}", clusters[n].kubeconfig().display()));
    for (build, program) in programs {
        let server = Server::start(program, directory.path(), HOSTS, &sources, names)?;
        let usage::Memory { now, peak } = usage::memory(server.process.id())?;
        println!("{build:<12}{names:>8}  memory: {} MiB, at most {} MiB", now >> 20, peak >> 20);
    }
    Ok(())
}

/// Gateway that answers each request with 200.
struct Gateway(TcpListener);

impl Gateway {
    fn start(cluster: u8) -> Outcome<Gateway> {
        let listener = TcpListener::bind((objects::gateway_address(cluster), 80))?;
        let gateway = Gateway(listener.try_clone()?);
        thread::spawn(move || {
            for mut stream in listener.incoming().map_while(Result::ok) {
                if stream.read(&mut [0; 1024]).is_ok_and(|length| length > 0) {
                    let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
                }
            }
        });
        Ok(gateway)
    }

    fn stop(&self) -> Outcome<()> {
        Ok(socket2::SockRef::from(&self.0).shutdown(Shutdown::Both)?)
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        let _ = self.stop();
    }
}

struct Server {
    process: Process,
    names: u32,
}

impl Server {
    /// Starts a build, and waits until it answers with all clusters. `zone` has further keys of the zone.
    fn start(program: &str, directory: &Path, zone: &str, sources: &[String; 3], names: u32) -> Outcome<Server> {
        let clusters = [0, 1, 2].map(|n| format!("{{name: c{n}, region: us-east-1, {}}}", sources[n])).join(", ");
        let health = if zone.starts_with(HOSTS) { "health: {quorum: local}" } else { "" };
        let config = format!(
            "zones: [{{name: example.com, file: zone, {zone}}}]\nclusters: [{clusters}]\n{health}\n\
             listeners: [{{addresses: ['{SERVER}'], view: external}}]\nlimits: {{udpWorkers: 1, objectsPerCluster: {MANY}}}\n"
        );
        fs::write(directory.join("signpost.yaml"), config)?;
        fs::write(directory.join("zone"), ZONE_FILE)?;
        let arguments = ["serve", "--config", "signpost.yaml"].map(String::from).into();
        let options =
            ProcessOptions { name: "signpost", program: program.as_ref(), arguments, directory, namespace: None };
        let server = Server { process: Process::start(options), names };
        server.wait_for_clusters(0)?;
        thread::sleep(WARM_UP);
        Ok(server)
    }

    /// Causes an incident after which the answers have the clusters from `first` on, and prints its cost.
    fn measure<T>(&self, build: &str, incident: &str, first: u8, cause: impl FnOnce() -> Outcome<T>) -> Outcome<T> {
        let before = self.cpu_times()?;
        let start = Instant::now();
        let result = cause()?;
        self.wait_for_clusters(first)?;
        let seconds = start.elapsed().as_secs_f64();
        thread::sleep(Duration::from_secs(1));
        let cpu: u64 = self.cpu_times()?.iter().map(|(id, time)| time - before.get(id).unwrap_or(&0)).sum();
        println!("{build:<12}{:>8}  {incident:<28}{:>10.1}{seconds:>16.2}", self.names, cpu as f64 / 1e6);
        Ok(result)
    }

    /// Returns the CPU time in nanoseconds of each thread but the UDP worker.
    fn cpu_times(&self) -> Outcome<BTreeMap<u32, u64>> {
        Ok(usage::cpu_by_thread(self.process.id(), |name| name != "udp")?)
    }

    fn wait_for_clusters(&self, first: u8) -> Outcome<()> {
        let expected = BTreeSet::from_iter((first..3).map(|cluster| objects::gateway_address(cluster).octets()[0]));
        for number in (0..self.names).rev().step_by((self.names / SAMPLE) as usize) {
            let check = || match self.process.check_running() {
                Ok(()) => check_equal(&first_octets(number).map_err(|error| error.to_string())?, &expected).map(Ok),
                Err(ended) => Ok(Err(ended)),
            };
            try_wait_for(TIMEOUT, check).map_err(|error| format!("{error}\n{}", self.process.log()))??;
        }
        Ok(())
    }
}

/// Returns the first octet of each address of a name.
fn first_octets(number: u32) -> Outcome<BTreeSet<u8>> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    let mut buffer = [0; 512];
    socket.set_read_timeout(Some(Duration::from_millis(200)))?;
    socket
        .send_to(&encode_query(&format!("{}.default.example.com", bulk::name(number)), RecordType::A, false), SERVER)?;
    let length = socket.recv(&mut buffer)?;
    let first = |address| if let IpAddr::V4(address) = address { Some(address.octets()[0]) } else { None };
    Ok(Message::from_vec(&buffer[..length])?
        .answers
        .iter()
        .filter_map(|record| first(record.data.ip_addr()?))
        .collect())
}
