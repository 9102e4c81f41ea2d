//! Cost of health checks: CPU time and memory of the program while it probes many endpoints every five
//! seconds.
//!
//! Run `cargo bench --bench probes`; add `-- --quick` for fewer endpoints. The benchmark runs in its own
//! network namespace, in which one socket accepts the connections to all addresses.
//!
//! The first row shows a run without probes. In the last row, a third of the endpoints does not respond.

use std::fmt::Write as _;
use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Command, ExitCode};
use std::thread;
use std::time::{Duration, Instant};

use signpost_testkit::bench::usage;
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::{Process, ProcessOptions};
use signpost_testkit::signpost::{MemberSource, Ports, Setup, Signpost};
use signpost_testkit::wait_for;

const ENDPOINTS: usize = 50_000;
/// Endpoints with `--quick`.
const QUICK_ENDPOINTS: usize = 5_000;
/// Addresses of each service in each of the three clusters.
const ADDRESSES_PER_SERVICE: usize = 50;
const INTERVAL: Duration = Duration::from_secs(5);
/// Time before the measurement, in which every endpoint is probed more than once.
const WARM_UP: Duration = Duration::from_secs(15);
const MEASUREMENT: Duration = Duration::from_secs(20);
const START_TIMEOUT: Duration = Duration::from_secs(120);
const PORT: u16 = 8080;
/// Port whose connections are never accepted. The kernel completes about a hundred of them and does not
/// answer the others.
const DEAD_PORT: u16 = 8081;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).filter(|argument| argument != "--bench").collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["listen"] => listen(),
        [] => compare(ENDPOINTS),
        ["--quick"] => compare(QUICK_ENDPOINTS),
        _ => {
            eprintln!("cargo bench --bench probes [-- --quick]");
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

/// Accepts the connections of all probes. The benchmark starts itself again for this.
fn listen() {
    let listener = TcpListener::bind(SocketAddr::from(([0, 0, 0, 0], PORT))).expect("the port is free");
    let _dead = TcpListener::bind(SocketAddr::from(([0, 0, 0, 0], DEAD_PORT))).expect("the port is free");
    println!("listening");
    for connection in listener.incoming() {
        drop(connection);
    }
}

fn compare(endpoints: usize) {
    println!("{endpoints} endpoints, probed every {} s, measured for {} s", INTERVAL.as_secs(), MEASUREMENT.as_secs());
    println!("{:<14} {:>10} {:>12} {:>12} {:>10} {:>8}", "", "CPU", "memory", "probes/s", "latency", "failed");
    for (name, sections, dead) in [
        ("no probes", "", false),
        ("all up", "health: {quorum: local}\n", false),
        ("a third down", "health: {quorum: local}\n", true),
    ] {
        run(endpoints, name, sections, dead);
    }
}

/// Returns the value of a metric, read inside the network namespace.
fn metric(namespace: &NetworkNamespace, admin: SocketAddr, name: &str) -> Option<f64> {
    let command =
        [namespace.command_prefix(), vec!["curl".into(), "-s".into(), format!("http://{admin}/metrics")]].concat();
    let output = Command::new(&command[0]).args(&command[1..]).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

/// Starts the program and prints its measurements. With `dead`, no endpoint of the third cluster responds.
fn run(endpoints: usize, name: &str, sections: &str, dead: bool) {
    let namespace = NetworkNamespace::new();
    let directory = tempfile::tempdir().expect("a temporary directory can be created");
    let route = "ip route add local 104.0.0.0/8 dev lo";
    let command = [namespace.command_prefix(), route.split(' ').map(str::to_owned).collect()].concat();
    let status = Command::new(&command[0]).args(&command[1..]).status();
    assert!(status.is_ok_and(|status| status.success()), "failed: {route}");
    let exe = std::env::current_exe().expect("the path of the benchmark is known");
    let listener = Process::start(ProcessOptions {
        name: "listener",
        program: &exe,
        arguments: vec!["listen".to_owned()],
        directory: directory.path(),
        namespace: Some(&namespace),
    });
    wait_for("the listener", START_TIMEOUT, || match listener.log() {
        log if log.contains("listening") => Ok(()),
        log => listener.check_running().and(Err(log)),
    });
    let mut setup =
        Setup::new([0, 1, 2].map(|cluster| source(directory.path(), cluster, endpoints, dead && cluster == 2)).into());
    setup.sections = sections.to_owned();
    let ports = Ports::fixed();
    let signpost = Signpost::spawn(&setup, ports, Some(&namespace));
    wait_for("the program", START_TIMEOUT, || match metric(&namespace, ports.admin, "signpost_table_names ") {
        Some(names) if names as usize >= endpoints.div_ceil(3 * ADDRESSES_PER_SERVICE) => Ok(()),
        names => signpost.check_running().and(Err(format!("{names:?}"))),
    });
    thread::sleep(WARM_UP);
    let probes = |result| metric(&namespace, ports.admin, &format!("signpost_probes_total{{result=\"{result}\"}} "));
    // Probes of dead endpoints fail with one of these results.
    let failed = || Some(probes("unreachable").unwrap_or(0.0) + probes("late").unwrap_or(0.0));
    let latency = || metric(&namespace, ports.admin, "signpost_probe_success_duration_seconds_total ").unwrap_or(0.0);
    let start = Instant::now();
    let cpu_before = usage::cpu(signpost.id()).expect("the program is running");
    let good_before = probes("good");
    let failed_before = failed();
    let latency_before = latency();
    thread::sleep(MEASUREMENT);
    let time = start.elapsed().as_secs_f64();
    let cpu = usage::cpu(signpost.id()).expect("the program is running") - cpu_before;
    let memory = usage::memory(signpost.id()).expect("the program is running").now;
    let increase = |now: Option<f64>, before: Option<f64>| now.unwrap_or(0.0) - before.unwrap_or(0.0);
    let good = increase(probes("good"), good_before);
    let failed = increase(failed(), failed_before);
    println!(
        "{:<14} {:>6.1} % {:>9.1} MB {:>12.0} {:>7.2} ms {:>8.0}",
        name,
        cpu.as_secs_f64() / time * 100.0,
        memory as f64 / 1e6,
        good / time,
        if good > 0.0 { (latency() - latency_before) / good * 1e3 } else { 0.0 },
        failed,
    );
}

/// Writes the manifests of one cluster, with a third of the endpoints.
fn source(directory: &Path, cluster: usize, endpoints: usize, dead: bool) -> MemberSource {
    let manifests = directory.join(format!("cluster-{}", cluster + 1));
    fs::create_dir(&manifests).expect("the directory is new");
    let mut text = String::new();
    let count = (endpoints + 2 - cluster) / 3;
    for service in 0..count.div_ceil(ADDRESSES_PER_SERVICE) {
        let addresses = (service * ADDRESSES_PER_SERVICE..count.min((service + 1) * ADDRESSES_PER_SERVICE))
            .map(|n| format!("{{ip: 104.{cluster}.{}.{}}}", n / 250, n % 250 + 1));
        let addresses: Vec<String> = addresses.collect();
        writeln!(
            text,
            "---\n{{apiVersion: v1, kind: Service, metadata: {{name: s{service}, namespace: n}}, spec: {{type: LoadBalancer, \
             clusterIP: 10.{cluster}.{}.{}, ports: [{{port: {}}}]}}, status: {{loadBalancer: {{ingress: [{}]}}}}}}",
            service / 250,
            service % 250 + 1,
            if dead { DEAD_PORT } else { PORT },
            addresses.join(", ")
        )
        .expect("writing to a String cannot fail");
    }
    fs::write(manifests.join("all.yaml"), text).expect("the directory is writable");
    MemberSource::Manifests(manifests)
}
