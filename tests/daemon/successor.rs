//! Replacement of the running process: it starts its successor, hands over its sockets and loses no query.

mod state;

use std::collections::BTreeSet;
use std::fs;
use std::net::UdpSocket;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use signpost_testkit::dig::Dig;
use signpost_testkit::signpost::{MemberSource, Setup, Signpost, ZONE, http_get};
use signpost_testkit::{check_equal, wait_for};

/// Deadline for everything that a test waits for.
const DEADLINE: Duration = Duration::from_secs(30);

fn setup(directory: &Path, sections: &str) -> Setup {
    let manifests = directory.join("cluster-1");
    fs::create_dir_all(&manifests).expect("a writable directory");
    let service = "{apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.0.0.1, \
                   ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.0.1}]}}}\n";
    fs::write(manifests.join("web.yaml"), service).expect("a writable directory");
    let mut setup = Setup::new(vec![MemberSource::Manifests(manifests)]);
    setup.sections = sections.to_owned();
    setup
}

/// Returns the process ID of the last successor that was started.
fn newest_pid(log: &str) -> Option<u32> {
    let (_, after) = log.rsplit_once("successor started pid=")?;
    after.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

/// Returns the number of successors that have taken over.
fn takeover_count(log: &str) -> usize {
    log.matches("the new process has taken over, stopping").count()
}

fn read_log(signpost: &Signpost) -> String {
    fs::read_to_string(signpost.log_file()).expect("a log file")
}

fn signal(pid: u32, signal: &str) {
    let status = Command::new("kill").args([&format!("-{signal}"), &pid.to_string()]).status().expect("kill");
    assert!(status.success(), "kill -{signal} {pid}");
}

fn edit_config(signpost: &Signpost, from: &str, to: &str) {
    let config = fs::read_to_string(signpost.config()).expect("the configuration exists");
    assert!(config.contains(from), "{from} is not in {config}");
    fs::write(signpost.config(), config.replace(from, to)).expect("a writable directory");
}

/// Adds a cluster to the configuration file.
fn add_cluster(signpost: &Signpost, kubeconfig: &Path) {
    let cluster = format!("- {{name: new, region: us-east, kubeconfig: {{file: '{}'}}}}", kubeconfig.display());
    edit_config(signpost, "clusters:\n", &format!("clusters:\n{cluster}\n"));
}

fn is_running(pid: u32) -> bool {
    // An ended process is a zombie until its parent waits for it.
    let status = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    status.rsplit_once(") ").is_some_and(|(_, state)| !state.starts_with('Z'))
}

/// Lets a successor take over from the process `pid`, waits for the end of that process and returns the
/// successor's process ID.
fn replace(signpost: &Signpost, pid: u32) -> u32 {
    let before = takeover_count(&read_log(signpost));
    signal(pid, "USR2");
    wait_for("the successor", DEADLINE, || {
        let log = read_log(signpost);
        check_equal(takeover_count(&log), before + 1).map_err(|_| log.clone())?;
        if is_running(pid) {
            Err("the previous process is still running".to_owned())
        } else {
            Ok(newest_pid(&log).expect("the process ID of the successor in the log"))
        }
    })
}

/// Continuous queries, each with an ID of its own, and the number of them without an answer.
struct QueryLoad {
    sent: AtomicU64,
    lost: AtomicU64,
    stop: AtomicBool,
}

impl QueryLoad {
    fn new() -> QueryLoad {
        QueryLoad { sent: AtomicU64::new(0), lost: AtomicU64::new(0), stop: AtomicBool::new(false) }
    }

    fn run(&self, server: std::net::SocketAddr) {
        let mut query = b"\0\0\x01\0\0\x01\0\0\0\0\0\0\x03web\x01n".to_vec();
        for label in ZONE.split('.') {
            query.push(label.len() as u8);
            query.extend_from_slice(label.as_bytes());
        }
        query.extend_from_slice(b"\0\0\x01\0\x01");
        let mut buffer = [0; 512];
        let mut id = 0_u16;
        while !self.stop.load(Ordering::Relaxed) {
            // Different ports distribute the queries among the workers' sockets.
            let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
            socket.set_read_timeout(Some(Duration::from_secs(10))).expect("a timeout");
            socket.connect(server).expect("loopback");
            for _ in 0..64 {
                id = id.wrapping_add(1);
                query[..2].copy_from_slice(&id.to_be_bytes());
                self.sent.fetch_add(1, Ordering::Relaxed);
                let is_sent = socket.send(&query).is_ok();
                let answered =
                    is_sent && socket.recv(&mut buffer).is_ok_and(|length| length > 12 && buffer[..2] == query[..2]);
                if !answered || buffer[3] & 15 != 0 {
                    self.lost.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
    }
}

/// dnsperf as an independent source of queries: 2,000 per second over eight permanent sockets.
struct Dnsperf {
    process: std::process::Child,
}

impl Dnsperf {
    fn start(directory: &Path, server: std::net::SocketAddr) -> Dnsperf {
        let queries = directory.join("queries");
        fs::write(&queries, format!("web.n.{ZONE} A\n")).expect("a writable directory");
        let output = fs::File::create(directory.join("dnsperf.log")).expect("a writable directory");
        let process = Command::new("dnsperf")
            // The limit of ten minutes only applies if the test does not call `stop`.
            .args([
                "-s",
                &server.ip().to_string(),
                "-p",
                &server.port().to_string(),
                "-Q",
                "2000",
                "-c",
                "8",
                "-l",
                "600",
                "-t",
                "10",
            ])
            .arg("-d")
            .arg(&queries)
            .stdout(output.try_clone().expect("a descriptor"))
            .stderr(output)
            .spawn()
            .expect("dnsperf starts");
        Dnsperf { process }
    }

    /// Stops dnsperf and returns the numbers of sent and lost queries.
    fn stop(mut self, directory: &Path) -> (u64, u64) {
        signal(self.process.id(), "INT");
        let status = self.process.wait().expect("dnsperf ends");
        let output = fs::read_to_string(directory.join("dnsperf.log")).expect("a log file");
        let number = |label: &str| -> u64 {
            let line = output
                .lines()
                .find_map(|line| line.trim().strip_prefix(label))
                .unwrap_or_else(|| panic!("{status}: {output}"));
            line.split_whitespace().next().and_then(|n| n.parse().ok()).unwrap_or_else(|| panic!("{label}: {output}"))
        };
        (number("Queries sent:"), number("Queries lost:"))
    }
}

impl Drop for Dnsperf {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The process is replaced fifty times under load, and every query gets an answer.
#[test]
#[ignore = "needs dnsperf: run `make test`"]
fn fifty_replacements_lose_no_query() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let signpost = Signpost::start(&setup(directory.path(), ""));
    let dnsperf = Dnsperf::start(directory.path(), signpost.ports.external);
    let load = QueryLoad::new();
    let mut pid = signpost.id();
    let mut pids = BTreeSet::from([pid]);
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| load.run(signpost.ports.external));
        }
        let start = Instant::now();
        for _ in 0..50 {
            pid = replace(&signpost, pid);
            assert!(pids.insert(pid), "each successor is a new process");
            // The TCP socket and the admin socket are handed over, too.
            let tcp = Dig::at(signpost.ports.external).with("+tcp");
            assert_eq!(tcp.addresses(&format!("web.n.{ZONE}"), "A").expect("an answer").len(), 1);
            let ready = http_get(signpost.ports.admin, "/readyz").expect("the admin server answers");
            assert!(ready.starts_with("HTTP/1.1 200 "), "{ready}");
        }
        load.stop.store(true, Ordering::Relaxed);
        let sent = load.sent.load(Ordering::Relaxed);
        println!("50 replacements in {:?}, {sent} queries", start.elapsed());
    });
    let (sent, lost) = (load.sent.load(Ordering::Relaxed), load.lost.load(Ordering::Relaxed));
    let (dnsperf_sent, dnsperf_lost) = dnsperf.stop(directory.path());
    println!("dnsperf: {dnsperf_sent} queries, {dnsperf_lost} lost");
    assert!(dnsperf_sent > 1_000, "{dnsperf_sent} queries are too few for a result");
    assert_eq!(dnsperf_lost, 0, "of {dnsperf_sent} queries of dnsperf");
    assert!(sent > 10_000, "{sent} queries are too few for a result");
    assert_eq!(lost, 0, "of {sent} queries:\n{}", signpost.log());
    signal(pid, "TERM");
    wait_for("the end of the process", DEADLINE, || if is_running(pid) { Err(signpost.log()) } else { Ok(()) });
    let log = read_log(&signpost);
    assert!(!log.contains("WARN") && !log.contains("ERROR"), "{log}");
}

/// An invalid configuration makes the successor fail, and the running process continues.
#[test]
#[ignore = "needs dig: run `make test`"]
fn a_failed_successor_does_not_take_over() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let signpost = Signpost::start(&setup(directory.path(), ""));
    let config = fs::read_to_string(signpost.config()).expect("the configuration exists");
    fs::write(signpost.config(), config.replace("syncWait", "syncWeight")).expect("a writable directory");
    signal(signpost.id(), "USR2");
    let logged = |words: &str| if read_log(&signpost).contains(words) { Ok(()) } else { Err(read_log(&signpost)) };
    wait_for("the configuration error", DEADLINE, || logged("limits.syncWeight: unknown key; expected one of "));
    let words = "the new process failed to start, this process continues reason=\"ended with exit status: 1\"";
    wait_for("the failure of the successor", DEADLINE, || logged(words));
    let answered = || Dig::at(signpost.ports.external).addresses(&format!("web.n.{ZONE}"), "A");
    assert_eq!(answered().expect("an answer").len(), 1);
    // A reload rejects the same configuration.
    signal(signpost.id(), "HUP");
    wait_for("the rejection", DEADLINE, || logged("configuration not reloaded, keeping the previous one"));
    assert_eq!(answered().expect("an answer").len(), 1);
    // With a valid configuration, the successor takes over and uses it.
    fs::write(signpost.config(), config.replace("ttl: 180", "ttl: 77")).expect("a writable directory");
    let pid = replace(&signpost, signpost.id());
    let reply = Dig::at(signpost.ports.external).query(&format!("web.n.{ZONE}"), "A").expect("an answer");
    assert_eq!(reply.ttls(), ["77"]);
    signal(pid, "TERM");
    wait_for("the end of the process", DEADLINE, || if is_running(pid) { Err(signpost.log()) } else { Ok(()) });
}

/// A process that is stopped while its successor starts ends the successor, too.
#[test]
fn stopping_ends_a_starting_successor() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let kubeconfig = directory.path().join("kubeconfig");
    let text = "apiVersion: v1\nkind: Config\ncurrent-context: c\nclusters: [{name: k, cluster: {server: 'http://127.0.0.1:1'}}]\n\
                users: [{name: u, user: {token: t}}]\ncontexts: [{name: c, context: {cluster: k, user: u}}]\n";
    fs::write(&kubeconfig, text).expect("a writable directory");
    let signpost = Signpost::start(&setup(directory.path(), ""));
    // The API server does not exist, so the successor waits for this cluster.
    add_cluster(&signpost, &kubeconfig);
    signal(signpost.id(), "USR2");
    let successor =
        wait_for("the successor", DEADLINE, || newest_pid(&read_log(&signpost)).ok_or_else(|| signpost.log()));
    signal(signpost.id(), "USR2");
    let words = "successor not started, continuing reason=\"another successor is still starting\"";
    wait_for("the refusal of a second successor", DEADLINE, || {
        if read_log(&signpost).contains(words) { Ok(()) } else { Err(signpost.log()) }
    });
    assert!(is_running(successor));
    signal(signpost.id(), "TERM");
    wait_for("the end of both processes", DEADLINE, || match (is_running(signpost.id()), is_running(successor)) {
        (false, false) => Ok(()),
        both => Err(format!("{both:?}: {}", signpost.log())),
    });
}

/// Checks the notifications for the supervisor, and answers during the lame-duck period after SIGTERM.
#[test]
#[ignore = "needs dig: run `make test`"]
fn the_supervisor_is_notified_of_each_state() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("notify");
    let socket = std::os::unix::net::UnixDatagram::bind(&path).expect("a socket");
    socket.set_read_timeout(Some(DEADLINE)).expect("a timeout");
    let notification = || {
        let mut buffer = [0; 512];
        let length = socket.recv(&mut buffer).expect("a notification");
        String::from_utf8_lossy(&buffer[..length]).trim().to_owned()
    };
    let mut setup = setup(directory.path(), "");
    setup.lame_duck = Duration::from_secs(3);
    setup.command_prefix = vec!["env".to_owned(), format!("NOTIFY_SOCKET={}", path.display())];
    let signpost = Signpost::start(&setup);
    assert_eq!(notification(), "READY=1");
    signal(signpost.id(), "HUP");
    let reloading = notification();
    assert!(reloading.starts_with("RELOADING=1\nMONOTONIC_USEC="), "{reloading}");
    assert_eq!(notification(), "READY=1");
    let pid = replace(&signpost, signpost.id());
    assert_eq!(notification(), format!("MAINPID={pid}"));
    signal(pid, "TERM");
    wait_for("the status 503 of /readyz", DEADLINE, || {
        let ready = http_get(signpost.ports.admin, "/readyz").map_err(|error| error.to_string())?;
        if ready.starts_with("HTTP/1.1 503 ") { Ok(()) } else { Err(ready) }
    });
    let answered = Dig::at(signpost.ports.external).addresses(&format!("web.n.{ZONE}"), "A");
    assert_eq!(answered.expect("an answer in the lame-duck period").len(), 1);
    assert_eq!(notification(), "STOPPING=1");
    wait_for("the end of the process", DEADLINE, || if is_running(pid) { Err(signpost.log()) } else { Ok(()) });
}
