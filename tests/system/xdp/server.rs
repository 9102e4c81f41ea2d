//! Signpost behind a veth pair, with one port for each way to answer a query.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};

use hickory_proto::op::Message;
use rustix::process::Signal;
use signpost_core::test_support::test_query::{TestQuery, type_number};
use signpost_testkit::demo::DEADLINE;
use signpost_testkit::frames::FrameClient;
use signpost_testkit::process::{Process, ProcessOptions};
use signpost_testkit::signpost::{http_get, metric, program};
use signpost_testkit::veth::{CLIENT, SERVER, VethPair};
use signpost_testkit::{check_equal, loopback, wait_for};
use tempfile::TempDir;

/// Port without XDP.
pub const SOCKETS: u16 = 5300;
/// Port with AF_XDP.
pub const WORKER: u16 = 5301;
pub const PORTS: [u16; 2] = [SOCKETS, WORKER];
const ADMIN: u16 = 8055;

/// Receive queues of the server's interface.
pub const QUEUES: usize = 2;

/// IPv4 and IPv6 source of frames. No interface has these addresses, so the replies cause no ICMP errors.
pub const SOURCES: [SocketAddr; 2] = [
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 98, 0, 1)), 40_000),
    SocketAddr::new(IpAddr::V6(Ipv6Addr::new(0xfd98, 0, 0, 0, 0, 0, 0, 1)), 40_000),
];

/// The listener without XDP is the last one: when it answers, all other sockets are open, too.
const CONFIG: &str = "\
zones:
- {name: example.com, schema: federation, file: example.com.zone, ttl: 30}
clusters:
- {name: east, manifests: east, region: us-east-1}
- {name: west, manifests: west, region: us-west-2}
- {name: north, manifests: north, region: eu-north-1}
- {name: south, manifests: south, region: sa-east-1}
listeners:
- {addresses: ['10.99.0.2:5301', '[fd99::2]:5301'], xdp: veth1}
- {addresses: ['10.99.0.2:5300', '[fd99::2]:5300']}
admin: {address: '127.0.0.1:8055'}
limits: {udpWorkers: 1}
rateLimit: {mode: off}
location: {places: []}
";

const CLUSTERS: [&str; 4] = ["east", "west", "north", "south"];

const ZONE_FILE: &str = "\
$TTL 3600
@ SOA ns1 hostmaster 1 7200 900 1209600 300
@ NS ns1
@ MX 10 mail
ns1 A 192.0.2.1
mail AAAA 2001:db8::25
www CNAME ns1
odd TXT \"x\"
even TXT \"xx\"
*.any A 192.0.2.2
child NS ns.child
ns.child A 192.0.2.3
";

/// Directory with a configuration and its files.
pub struct Files {
    directory: TempDir,
}

impl Files {
    /// Returns files with the Services `one` and `three`, which are in as many clusters.
    pub fn new() -> Files {
        let files = Files { directory: tempfile::tempdir().expect("a temporary directory") };
        for cluster in CLUSTERS {
            fs::create_dir(files.path(cluster)).expect("a writable directory");
        }
        files.write("signpost.yaml", CONFIG);
        files.write("example.com.zone", ZONE_FILE);
        files.write("east/one.yaml", &service("one", &["8.8.1.1"]));
        files.add_service("three", &["8.8.3.1", "8.8.3.2", "8.8.3.3"]);
        files
    }

    /// Adds a Service that has each address in another cluster.
    pub fn add_service(&self, name: &str, addresses: &[&str]) {
        for (cluster, address) in CLUSTERS.iter().zip(addresses) {
            self.write(&format!("{cluster}/{name}.yaml"), &service(name, &[address]));
        }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Replaces a file in one step.
    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.path("new"), text).expect("a writable directory");
        fs::rename(self.path("new"), self.path(name)).expect("a writable directory");
    }

    /// Replaces a part of a file. Panics if the file does not contain it.
    pub fn edit(&self, name: &str, from: &str, to: &str) {
        let text = fs::read_to_string(self.path(name)).expect("the file exists");
        assert!(text.contains(from), "{name} does not contain {from:?}:\n{text}");
        self.write(name, &text.replace(from, to));
    }

    pub fn edit_config(&self, from: &str, to: &str) {
        self.edit("signpost.yaml", from, to);
    }

    /// Returns the arguments of `setpriv` that run a command of Signpost with this bounding set of capabilities.
    pub fn setpriv_arguments(&self, capabilities: &str, command: &str) -> Vec<String> {
        let config = self.path("signpost.yaml").display().to_string();
        let words = ["--inh-caps=-all", "--bounding-set", capabilities, program(), command, "--config", &config];
        words.map(String::from).to_vec()
    }
}

/// Returns the manifest of a Service in the namespace `n`.
pub fn service(name: &str, addresses: &[&str]) -> String {
    let ingress: Vec<String> = addresses.iter().map(|address| format!("{{ip: '{address}'}}")).collect();
    format!(
        "{{apiVersion: v1, kind: Service, metadata: {{name: {name}, namespace: n}}, spec: {{type: LoadBalancer, \
         clusterIP: 10.0.0.1, ports: [{{name: http, port: 80}}]}}, status: {{loadBalancer: {{ingress: [{}]}}}}}}\n",
        ingress.join(", ")
    )
}

/// Returns a query for a name below example.com and a type, as in `one.n A`.
pub fn query(question: &str) -> TestQuery {
    let (name, rtype) = question.split_once(' ').expect("a name and a type");
    TestQuery::new(&format!("{name}.example.com"), type_number(rtype))
}

/// Returns the data of the records in the answer section, in their order.
pub fn answer_data(response: &[u8]) -> Vec<String> {
    let message = Message::from_vec(response).expect("a valid response");
    message.answers.iter().map(|record| record.data.to_string()).collect()
}

/// Returns the server's address in the family of `client`.
pub fn server_address(client: IpAddr, port: u16) -> SocketAddr {
    SocketAddr::new(SERVER.addresses()[usize::from(client.is_ipv6())], port)
}

/// Returns a UDP socket of the client that is connected to `server`.
pub fn connect(pair: &VethPair, server: SocketAddr) -> UdpSocket {
    let address = CLIENT.addresses()[usize::from(server.is_ipv6())];
    let socket = pair.client.enter(|| UdpSocket::bind((address, 0))).expect("the client has this address");
    socket.connect(server).expect("the client has a route");
    socket.set_read_timeout(Some(DEADLINE)).expect("the timeout is not zero");
    socket
}

/// Running `signpost serve` in the server's namespace.
pub struct XdpServer<'a> {
    pub pair: &'a VethPair,
    pub files: Files,
    pub process: Process,
}

impl<'a> XdpServer<'a> {
    /// Capabilities that docs/xdp.md lists.
    pub const CAPABILITIES: &'static str = "-all,+net_raw,+net_admin,+bpf,+ipc_lock";

    /// Starts the server and waits until XDP is active.
    pub fn start(pair: &'a VethPair, files: Files) -> XdpServer<'a> {
        let server = XdpServer::start_with(pair, files, XdpServer::CAPABILITIES);
        server.wait_for_queues(QUEUES);
        server
    }

    /// Starts the server with this bounding set of capabilities, and waits until it is ready.
    pub fn start_with(pair: &'a VethPair, files: Files, capabilities: &str) -> XdpServer<'a> {
        let process = Process::start(ProcessOptions {
            name: "signpost",
            program: Path::new("setpriv"),
            arguments: files.setpriv_arguments(capabilities, "serve"),
            directory: files.directory.path(),
            namespace: Some(&pair.server),
        });
        let server = XdpServer { pair, files, process };
        let config = fs::read_to_string(server.files.path("signpost.yaml")).expect("the configuration exists");
        if config.contains(&loopback(ADMIN).to_string()) {
            wait_for("readiness", DEADLINE, || {
                server.process.check_running().unwrap_or_else(|ended| panic!("{ended}"));
                server.http_get("/readyz").and_then(|reply| check_equal(reply.get(..12), Some("HTTP/1.1 200")))
            });
        }
        server
    }

    fn http_get(&self, path: &str) -> Result<String, String> {
        self.pair.server.enter(|| http_get(loopback(ADMIN), path)).map_err(|error| error.to_string())
    }

    /// Returns the sum of the samples of a metric whose labels contain `label`.
    pub fn metric(&self, name: &str, label: &str) -> u64 {
        let text = wait_for("the metrics", DEADLINE, || self.http_get("/metrics"));
        let samples = text.lines().filter_map(|line| Some(line.rsplit_once(' ')?.0));
        let selected = samples.filter(|sample| sample.split('{').next() == Some(name) && sample.contains(label));
        selected.filter_map(|sample| metric(&text, sample)).sum::<f64>() as u64
    }

    pub fn wait_for_metric(&self, name: &str, label: &str, expected: u64) {
        wait_for(&format!("{name} {label}"), DEADLINE, || check_equal(self.metric(name, label), expected));
    }

    pub fn wait_for_queues(&self, queues: usize) {
        self.wait_for_metric("signpost_xdp_queues", r#"interface="veth1""#, queues as u64);
    }

    /// Returns the number of packets that the XDP workers have received.
    pub fn packets(&self) -> u64 {
        self.metric("signpost_xdp_packets_total", "")
    }

    /// Sends a query as a frame and returns the response. Verifies the checksums of responses from XDP.
    pub fn ask(&self, client: &FrameClient, source: SocketAddr, port: u16, query: &[u8]) -> Vec<u8> {
        let reply = client.exchange(source, server_address(source.ip(), port), query);
        if port != SOCKETS {
            assert!(reply.has_valid_checksums, "wrong checksum in {reply:02x?}");
        }
        reply.payload
    }

    /// Returns the complete log.
    pub fn log(&self) -> String {
        fs::read_to_string(self.process.log_file()).expect("the log is readable")
    }

    /// Sends a signal and waits until the log has one more line with `message`.
    fn signal_and_wait(&self, signal: Signal, message: &str) {
        let before = self.log().matches(message).count();
        self.process.signal(signal);
        wait_for(message, DEADLINE, || check_equal(self.log().matches(message).count(), before + 1));
    }

    pub fn reload(&self) {
        self.signal_and_wait(Signal::HUP, "configuration reloaded");
    }
}

impl Drop for XdpServer<'_> {
    /// Prints the end of the log if the test has failed.
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("end of the log of signpost:\n{}", self.process.log());
        }
    }
}
