//! Restarts with socket activation and snapshots: no query is lost, and no answer goes back in time.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use signpost_core::test_support::test_query::TestQuery;
use signpost_testkit::demo::DEADLINE;
use signpost_testkit::helper_process::start_backend;
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::scripted_api::{ObjectKind, ScriptedApi};
use signpost_testkit::signpost::{MemberSource, Ports, Setup, Signpost, ZONE};
use signpost_testkit::{check_equal, wait_for};
use tokio::runtime::Runtime;

const READY: &str = " ready after_ms";
/// Script that starts its arguments again after each clean exit, with the same sockets, as systemd does.
const SUPERVISOR: &str = r#"while sh -c 'echo $$ >pid; LISTEN_PID=$$ exec "$@"' sh "$@"; do :; done"#;
/// Only address of the service `web` that may be returned. Cluster 2 is drained, and the address of cluster 3 is dead.
const WORKING: Ipv4Addr = Ipv4Addr::new(104, 16, 1, 1);
/// First address of the service `moving`. Each change increments it.
const FIRST_MOVING: Ipv4Addr = Ipv4Addr::new(104, 17, 0, 1);
/// Time between two changes of the service `moving`.
const CHANGE_INTERVAL: Duration = Duration::from_millis(20);
/// Simulated delay of the network before each half of a TCP query.
const TCP_DELAY: Duration = Duration::from_millis(30);

/// Returns a LoadBalancer Service. Only those with the protocol TCP are probed.
fn service(name: &str, protocol: &str, address: Ipv4Addr) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "n"},
        "spec": {"type": "LoadBalancer", "clusterIPs": ["10.0.0.1"], "ports": [{"name": "p", "port": 80, "protocol": protocol}]},
        "status": {"loadBalancer": {"ingress": [{"ip": address}]}}
    })
}

/// Starts an API server with a ready EndpointSlice for each of these Services. Returns it with its kubeconfig.
fn start_api(runtime: &Runtime, directory: &Path, services: &[Value]) -> (ScriptedApi, PathBuf) {
    let api = runtime.block_on(ScriptedApi::start());
    api.set_uid(&api.address.to_string());
    api.set_installed(ObjectKind::Directive, true);
    for service in services {
        let name = &service["metadata"]["name"];
        let slice = json!({
            "metadata": {"name": name, "namespace": "n", "labels": {"kubernetes.io/service-name": name}},
            "addressType": "IPv4", "ports": service["spec"]["ports"], "endpoints": [{"addresses": ["10.1.0.1"]}]
        });
        api.put(ObjectKind::Service, service.clone());
        api.put(ObjectKind::EndpointSlice, slice);
    }
    let kubeconfig = directory.join(format!("{}.kubeconfig", api.address.port()));
    fs::write(&kubeconfig, api.kubeconfig("good")).expect("a writable directory");
    (api, kubeconfig)
}

fn drain(api: &ScriptedApi) {
    let metadata = json!({"name": "directive", "namespace": "signpost", "labels": {"signpost.dev/directive": ""}});
    api.put(ObjectKind::Directive, json!({"metadata": metadata, "data": {"action": "drain"}}));
}

fn manifests(directory: PathBuf, service: &Value) -> MemberSource {
    fs::create_dir(&directory).expect("a writable directory");
    fs::write(directory.join("service.json"), service.to_string()).expect("a writable directory");
    MemberSource::Manifests(directory)
}

/// Returns a configuration with snapshots in `directory`.
fn setup(directory: &Path, sources: Vec<MemberSource>, sections: &str) -> Setup {
    let mut setup = Setup::new(sources);
    setup.clusters.iter_mut().for_each(|cluster| cluster.region = "us-east".to_owned());
    setup.sections = format!("state: {{directory: '{}'}}\n{sections}\n", directory.join("state").display());
    setup
}

/// Starts Signpost with sockets from `systemd-socket-activate`. The calling thread must be in `namespace`.
fn activate(mut setup: Setup, namespace: &NetworkNamespace) -> Signpost {
    let ports = Ports::fixed();
    // Each call opens sockets of one type, and passes on those that it has received.
    let listen = format!("systemd-socket-activate --listen {} --listen {}", ports.external, ports.internal);
    setup.command_prefix =
        format!("{listen} --datagram {listen} sh -c").split(' ').chain([SUPERVISOR, "sh"]).map(str::to_owned).collect();
    // A restart would miss its deadline if it waited for this period.
    setup.lame_duck = Duration::from_secs(300);
    let signpost = Signpost::spawn(&setup, ports, Some(namespace));
    wait_for("the first start", DEADLINE, || addresses(ports.external, exchange_udp, "web"));
    wait_for("readiness", DEADLINE, || check_equal(count_in_log(&signpost, READY), 1));
    signpost
}

fn count_in_log(signpost: &Signpost, text: &str) -> usize {
    fs::read_to_string(signpost.log_file()).expect("a log file").matches(text).count()
}

/// Sends a signal to the current process of the [`SUPERVISOR`], and waits for one more `message` in the log.
fn signal_and_wait(signpost: &Signpost, signal: Signal, message: &str) {
    let before = count_in_log(signpost, message);
    let pid = fs::read_to_string(signpost.config().with_file_name("pid")).expect("the script has written the file");
    kill_process(pid.trim().parse().ok().and_then(Pid::from_raw).expect("a process ID"), signal).expect("it runs");
    wait_for(message, DEADLINE, || check_equal(count_in_log(signpost, message), before + 1));
}

fn exchange_udp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    socket.set_read_timeout(Some(DEADLINE))?;
    socket.connect(server)?;
    socket.send(query)?;
    let mut buffer = [0; 512];
    socket.recv(&mut buffer).map(|length| buffer[..length].to_vec())
}

fn exchange_tcp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server)?;
    stream.set_read_timeout(Some(DEADLINE))?;
    for half in [&(query.len() as u16).to_be_bytes(), query] {
        thread::sleep(TCP_DELAY);
        stream.write_all(half)?;
    }
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut response = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut response).map(|()| response)
}

type Exchange = fn(SocketAddr, &[u8]) -> io::Result<Vec<u8>>;

/// Returns the sorted addresses of a service.
fn addresses(server: SocketAddr, exchange: Exchange, name: &str) -> Result<Vec<Ipv4Addr>, String> {
    let query = TestQuery::new(&format!("{name}.n.{ZONE}"), 1).to_vec();
    let response = exchange(server, &query).map_err(|error| format!("lost query: {error}"))?;
    // Each A record has 16 octets and ends with the address.
    let records = response[query.len()..].as_chunks::<16>().0.iter().take(response[7].into());
    let addresses = records.map(|&[.., a, b, c, d]| Ipv4Addr::new(a, b, c, d));
    Ok(addresses.collect::<BTreeSet<_>>().into_iter().collect())
}

fn wait_for_addresses(signpost: &Signpost, name: &str, expected: &[Ipv4Addr]) {
    wait_for(&format!("the addresses of {name}"), DEADLINE, || {
        check_equal(&addresses(signpost.ports.external, exchange_udp, name)?[..], expected)
    });
}

/// Clients that check all answers, and the writer of the changing Service.
#[derive(Default)]
struct Observers {
    /// Latest address of the service `moving` in its API server, and in any answer.
    written: AtomicU32,
    answered: AtomicU32,
    failures: Mutex<BTreeSet<String>>,
    stop: AtomicBool,
}

impl Observers {
    fn write_changes(&self, api: &ScriptedApi) {
        for address in (FIRST_MOVING.to_bits()..).take_while(|_| !self.stop.load(Ordering::SeqCst)) {
            api.put(ObjectKind::Service, service("moving", "UDP", address.into()));
            self.written.store(address, Ordering::SeqCst);
            thread::sleep(CHANGE_INTERVAL);
        }
    }

    /// Sends queries until the stop, with a short pause that leaves CPU time to the server. Returns the number of checks.
    fn run_client(&self, server: SocketAddr, exchange: Exchange) -> usize {
        let mut checks = 0;
        while !self.stop.load(Ordering::SeqCst) {
            if let Err(failure) = self.check_answers(server, exchange) {
                self.failures.lock().expect("no thread panics").insert(failure);
            }
            checks += 1;
            thread::sleep(Duration::from_millis(2));
        }
        checks
    }

    fn check_answers(&self, server: SocketAddr, exchange: Exchange) -> Result<(), String> {
        let before = Ipv4Addr::from_bits(self.answered.load(Ordering::SeqCst));
        match addresses(server, exchange, "moving")?[..] {
            [address] if address >= before => self.answered.fetch_max(address.to_bits(), Ordering::SeqCst),
            ref other => return Err(format!("moving has {other:?} after {before}")),
        };
        check_equal(addresses(server, exchange, "web")?, vec![WORKING])
    }

    /// Waits until an answer has the address that is in the API server now.
    fn wait_for_current_answer(&self) {
        let written = self.written.load(Ordering::SeqCst);
        wait_for("the latest address", DEADLINE, || check_equal(self.answered.load(Ordering::SeqCst) >= written, true));
    }
}

/// Guard that stops the observers, also after a failure.
struct StopOnDrop<'a>(&'a Observers);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.stop.store(true, Ordering::SeqCst);
    }
}

/// In a third of the restarts, the API servers with the drain and the dead address are down. In another third, the one with the
/// changing Service hangs.
#[test]
fn thirty_restarts_lose_no_query_and_give_no_outdated_answer() {
    let namespace = NetworkNamespace::new();
    let directory = tempfile::tempdir().expect("a temporary directory");
    namespace.run("ip route add local 104.16.0.0/16 dev lo");
    let _backends = [1, 2]
        .map(|n| start_backend(&namespace, directory.path(), &format!("backend-{n}"), &format!("104.16.{n}.1:80")));
    namespace.enter(|| {
        let runtime = Runtime::new().expect("a runtime");
        let web = |cluster| service("web", "TCP", Ipv4Addr::new(104, 16, cluster, 1));
        let services = [vec![web(1), service("moving", "UDP", FIRST_MOVING)], vec![web(2)], vec![web(3)]];
        let (apis, kubeconfigs): (Vec<_>, Vec<_>) =
            services.iter().map(|services| start_api(&runtime, directory.path(), services)).unzip();
        drain(&apis[1]);
        let sources = kubeconfigs.into_iter().map(MemberSource::Kubeconfig).collect();
        let sections = "health: {quorum: local, interval: 1s, timeout: 1s}\ndirectives: true";
        let signpost = activate(setup(directory.path(), sources, sections), &namespace);
        wait_for_addresses(&signpost, "web", &[WORKING]);

        let observers = &Observers::default();
        let checks = thread::scope(|scope| {
            let stop = StopOnDrop(observers);
            scope.spawn(|| observers.write_changes(&apis[0]));
            let server = signpost.ports.external;
            let exchanges: [Exchange; 5] = [exchange_udp, exchange_udp, exchange_tcp, exchange_tcp, exchange_tcp];
            let clients = exchanges.map(|exchange| scope.spawn(move || observers.run_client(server, exchange)));
            for restart in 0..30 {
                apis[1..].iter().for_each(|api| api.set_running(restart % 3 != 1));
                apis[0].set_frozen(restart % 3 == 2);
                signal_and_wait(&signpost, Signal::TERM, READY);
                apis[0].set_frozen(false);
                observers.wait_for_current_answer();
            }
            drop(stop);
            clients.map(|client| client.join().expect("no client panics"))
        });
        assert_eq!(*observers.failures.lock().expect("no thread panics"), BTreeSet::new());
        assert!(checks.iter().all(|checks| *checks >= 10), "{checks:?} checks are too few for a result");
    });
}

/// Resolvers would keep a dead address for the TTL, even if only the first answer had it.
#[test]
fn a_load_balancer_that_died_after_the_last_change_of_objects_does_not_return() {
    let namespace = NetworkNamespace::new();
    let directory = tempfile::tempdir().expect("a temporary directory");
    namespace.run("ip route add local 104.16.0.0/16 dev lo");
    let _working = start_backend(&namespace, directory.path(), "backend", &format!("{WORKING}:80"));
    namespace.enter(|| {
        let dying = Ipv4Addr::new(104, 16, 2, 1);
        let balancer = TcpListener::bind((dying, 80)).expect("a free port");
        balancer.set_nonblocking(true).expect("a socket");
        let cluster = |ip: Ipv4Addr| manifests(directory.path().join(ip.to_string()), &service("web", "TCP", ip));
        let sources = vec![cluster(dying), cluster(WORKING)];
        let signpost = activate(setup(directory.path(), sources, "health: {quorum: local}"), &namespace);
        for _ in 0..3 {
            wait_for("a probe", DEADLINE, || balancer.accept().map_err(|error| error.to_string()));
        }
        wait_for_addresses(&signpost, "web", &[WORKING, dying]);
        drop(balancer);
        wait_for_addresses(&signpost, "web", &[WORKING]);
        signal_and_wait(&signpost, Signal::TERM, " stopped\n");
        // The first query waits in the socket. The others cover the time until new probes have a result.
        let start = Instant::now();
        while start.elapsed() < Duration::from_secs(4) {
            assert_eq!(addresses(signpost.ports.external, exchange_udp, "web"), Ok(vec![WORKING]));
            thread::sleep(CHANGE_INTERVAL);
        }
    });
}

#[test]
fn a_reload_restarts_listeners_on_the_sockets_of_systemd_but_cannot_abandon_them() {
    let namespace = NetworkNamespace::new();
    let directory = tempfile::tempdir().expect("a temporary directory");
    namespace.enter(|| {
        let source = manifests(directory.path().join("cluster"), &service("web", "TCP", WORKING));
        let signpost = activate(setup(directory.path(), vec![source], ""), &namespace);
        let config = fs::read_to_string(signpost.config()).expect("the configuration exists");
        for (from, to, message) in [
            ("limits: {", "limits: {udpWorkers: 7, ", "configuration reloaded"),
            (":5301", ":5309", "ListenDatagram=127.0.0.1:5301 in the socket unit matches no listener"),
        ] {
            fs::write(signpost.config(), config.replace(from, to)).expect("a writable directory");
            signal_and_wait(&signpost, Signal::HUP, message);
            for exchange in [exchange_udp, exchange_tcp] {
                assert_eq!(addresses(signpost.ports.external, exchange, "web"), Ok(vec![WORKING]));
            }
        }
    });
}
