//! State that a successor takes over: no answer goes back in time during an upgrade.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::AtomicU32;

use serde_json::{Value, json};
use signpost_core::test_support::test_query::TestQuery;
use signpost_testkit::helper_process::start_backend;
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::scripted_api::{ApiRequest, ObjectKind, ScriptedApi, ScriptedFault};
use signpost_testkit::signpost::Ports;
use signpost_testkit::{free_port, loopback};
use tokio::runtime::Runtime;

use super::*;

/// Only address of the service `web` that may be returned. Cluster 2 is drained, and the address of cluster 3 is dead.
const WORKING: Ipv4Addr = Ipv4Addr::new(104, 16, 1, 1);
/// First address of the service `moving`. Each change increments it.
const FIRST_MOVING: Ipv4Addr = Ipv4Addr::new(104, 17, 0, 1);
/// Time between two changes of the service `moving`.
const CHANGE_INTERVAL: Duration = Duration::from_millis(20);
/// Simulated delay of the network before each half of a TCP query.
const TCP_DELAY: Duration = Duration::from_millis(150);

/// Returns a LoadBalancer Service. Only those with the protocol TCP are probed.
fn service(name: &str, protocol: &str, address: Ipv4Addr) -> Value {
    json!({
        "metadata": {"name": name, "namespace": "n"},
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

fn exchange_udp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    socket.set_read_timeout(Some(DEADLINE))?;
    socket.send_to(query, server)?;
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

/// In a third of the upgrades, the API servers with the drain and the dead address are down. In another third, the one with the
/// changing Service hangs. The second half of the upgrades has no snapshots.
#[test]
#[ignore = "needs Linux namespaces and Debian packages: run `make test`"]
fn thirty_upgrades_lose_no_query_and_give_no_outdated_answer() {
    let (namespace, directory) = (NetworkNamespace::new(), tempfile::tempdir().expect("a temporary directory"));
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
        let mut setup = Setup::new(kubeconfigs.into_iter().map(MemberSource::Kubeconfig).collect());
        setup.clusters.iter_mut().for_each(|cluster| cluster.region = "us-east".to_owned());
        let state = format!("state: {{directory: '{}'}}\n", directory.path().join("state").display());
        setup.sections = format!(
            "{state}health: {{quorum: local, interval: 1s, timeout: 1s}}\ndirectives: {{namespace: signpost}}\n"
        );
        let signpost = Signpost::spawn(&setup, Ports::fixed(), Some(&namespace));
        wait_for("readiness", DEADLINE, || check_equal(read_log(&signpost).contains(" ready after_ms"), true));
        wait_for_addresses(&signpost, "web", &[WORKING]);

        let observers = &Observers::default();
        let checks = thread::scope(|scope| {
            let stop = StopOnDrop(observers);
            scope.spawn(|| observers.write_changes(&apis[0]));
            let server = signpost.ports.external;
            let exchanges: [Exchange; 5] = [exchange_udp, exchange_udp, exchange_tcp, exchange_tcp, exchange_tcp];
            let clients = exchanges.map(|exchange| scope.spawn(move || observers.run_client(server, exchange)));
            let mut pid = signpost.id();
            for upgrade in 0..30 {
                if upgrade == 15 {
                    edit_config(&signpost, &state, "");
                }
                apis[1..].iter().for_each(|api| api.set_running(upgrade % 3 != 1));
                apis[0].set_frozen(upgrade % 3 == 2);
                pid = replace(&signpost, pid);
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

/// Only the predecessor knows the location of the first cluster, and the content of a file that is invalid by now.
#[test]
fn discovered_locations_and_the_last_valid_manifests_survive() {
    let (runtime, directory) =
        (Runtime::new().expect("a runtime"), tempfile::tempdir().expect("a temporary directory"));
    let (api, kubeconfig) = start_api(&runtime, directory.path(), &[]);
    api.set_nodes(&[("eu-west-1", "eu-west-1a")]);
    let manifests = setup(directory.path(), "").clusters.remove(0).source;
    let mut setup = Setup::new(vec![MemberSource::Kubeconfig(kubeconfig), manifests]);
    setup.clusters[0].region.clear();
    let signpost = Signpost::start(&setup);
    let has_location = || check_equal(signpost.run_command(&["status"])?.contains("eu-west-1 eu-west-1a"), true);
    wait_for("the location", DEADLINE, has_location);
    api.set_running(false);
    let manifests = directory.path().join("cluster-1");
    let valid = fs::read_to_string(manifests.join("web.yaml")).expect("the manifest exists");
    fs::write(manifests.join("draft"), "{ invalid").expect("a writable directory");
    fs::rename(manifests.join("draft"), manifests.join("web.yaml")).expect("a writable directory");

    replace(&signpost, signpost.id());
    has_location().expect("the successor has the location");
    fs::write(manifests.join("other.yaml"), valid.replace("name: web", "name: other")).expect("a writable directory");
    wait_for_addresses(&signpost, "other", &[Ipv4Addr::new(104, 16, 0, 1)]);
    assert_eq!(addresses(signpost.ports.external, exchange_udp, "web"), Ok(vec![Ipv4Addr::new(104, 16, 0, 1)]));
    let status = signpost.run_command(&["status"]).expect("the status");
    assert!(!status.contains("from snapshot"), "{status}");
}

/// The new configuration excludes objects, so the successor lists the cluster itself. Its list of directives hangs.
#[test]
fn a_drain_survives_a_narrower_configuration() {
    let (runtime, directory) =
        (Runtime::new().expect("a runtime"), tempfile::tempdir().expect("a temporary directory"));
    let start = |n| start_api(&runtime, directory.path(), &[service("web", "TCP", Ipv4Addr::new(104, 16, n, 1))]);
    let [(_first, first_kubeconfig), (second, second_kubeconfig)] = [1, 2].map(start);
    drain(&second);
    let mut setup = Setup::new([first_kubeconfig, second_kubeconfig].map(MemberSource::Kubeconfig).into());
    setup.sections = "directives: {namespace: signpost}\n".to_owned();
    let signpost = Signpost::start(&setup);
    wait_for_addresses(&signpost, "web", &[WORKING]);
    edit_config(&signpost, "name: cluster-2,", "name: cluster-2, namespaces: [n],");
    second.add_fault(ApiRequest::List(ObjectKind::Directive), ScriptedFault::NoResponse);
    replace(&signpost, signpost.id());
    assert_eq!(addresses(signpost.ports.external, exchange_udp, "web"), Ok(vec![WORKING]));
}

#[test]
fn a_narrower_configuration_is_refused_while_its_cluster_cannot_be_listed() {
    let (runtime, directory) =
        (Runtime::new().expect("a runtime"), tempfile::tempdir().expect("a temporary directory"));
    let (api, kubeconfig) = start_api(&runtime, directory.path(), &[service("web", "TCP", WORKING)]);
    let signpost = Signpost::start(&Setup::new(vec![MemberSource::Kubeconfig(kubeconfig)]));
    wait_for_addresses(&signpost, "web", &[WORKING]);
    api.set_running(false);
    edit_config(&signpost, "name: cluster-1,", "name: cluster-1, namespaces: [n],");
    edit_config(&signpost, "syncWait: 30s", "syncWait: 1s");
    signal(signpost.id(), "USR2");
    wait_for("the failure", DEADLINE, || check_equal(read_log(&signpost).contains("this process continues"), true));
    wait_for("the reason", DEADLINE, || {
        check_equal(read_log(&signpost).contains("excludes objects of cluster-1"), true)
    });
    assert_eq!(addresses(signpost.ports.external, exchange_udp, "web"), Ok(vec![WORKING]));
}

#[test]
#[ignore = "needs dig: run `make test`"]
fn a_reload_during_an_upgrade_reaches_the_successor() {
    let (runtime, directory) =
        (Runtime::new().expect("a runtime"), tempfile::tempdir().expect("a temporary directory"));
    let (_api, kubeconfig) = start_api(&runtime, directory.path(), &[service("web", "TCP", WORKING)]);
    let signpost = Signpost::start(&Setup::new(vec![MemberSource::Kubeconfig(kubeconfig)]));
    // The successor waits for this cluster, after it has read the configuration.
    let (new_api, kubeconfig) = start_api(&runtime, directory.path(), &[]);
    new_api.set_frozen(true);
    add_cluster(&signpost, &kubeconfig);
    signal(signpost.id(), "USR2");
    wait_for("the successor's first request", DEADLINE, || check_equal(new_api.requests().is_empty(), false));
    edit_config(&signpost, "ttl: 180", "ttl: 77");
    signal(signpost.id(), "HUP");
    new_api.set_frozen(false);
    wait_for("the new TTL", DEADLINE, || {
        check_equal(
            Dig::at(signpost.ports.external).query(&format!("web.n.{ZONE}"), "A")?.ttls(),
            vec!["77".to_owned()],
        )
    });
    assert_eq!(takeover_count(&read_log(&signpost)), 1);
}

#[test]
fn changes_continue_if_the_successor_fails_after_it_has_the_state() {
    let (runtime, directory) =
        (Runtime::new().expect("a runtime"), tempfile::tempdir().expect("a temporary directory"));
    let (api, kubeconfig) = start_api(&runtime, directory.path(), &[service("web", "TCP", WORKING)]);
    let signpost = Signpost::start(&Setup::new(vec![MemberSource::Kubeconfig(kubeconfig)]));
    let change = |last| {
        let address = Ipv4Addr::new(104, 16, 1, last);
        api.put(ObjectKind::Service, service("web", "TCP", address));
        wait_for_addresses(&signpost, "web", &[address]);
    };
    let (new_api, kubeconfig) = start_api(&runtime, directory.path(), &[service("new", "TCP", WORKING)]);
    new_api.set_frozen(true);
    add_cluster(&signpost, &kubeconfig);
    let new_listener = loopback(free_port());
    edit_config(&signpost, "listeners:\n", &format!("listeners:\n- {{addresses: ['{new_listener}']}}\n"));
    signal(signpost.id(), "USR2");
    wait_for("the successor's first request", DEADLINE, || check_equal(new_api.requests().is_empty(), false));
    // The predecessor is not paused while the successor waits for the new cluster.
    change(2);
    let occupied = TcpListener::bind(new_listener).expect("a free port");
    new_api.set_frozen(false);
    wait_for("the failure", DEADLINE, || check_equal(read_log(&signpost).contains("this process continues"), true));
    assert!(read_log(&signpost).contains("state of the previous process received"), "{}", signpost.log());
    change(3);
    drop(occupied);
    replace(&signpost, signpost.id());
    assert_eq!(addresses(new_listener, exchange_udp, "new"), Ok(vec![WORKING]));
    change(4);
}
