//! Server on a copy of the demo, whose files a test may change.

use std::collections::BTreeMap;
use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RecordType};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::client::DnsClient;
use crate::process::{Process, ProcessOptions, command_in};
use crate::signpost::{http_get, program};
use crate::{check_equal, free_port, loopback, repository, try_wait_for, wait_for};

pub const SERVICE: &str = "my-service.my-namespace.my-federation.my-domain.com";
pub const EXTERNAL: [&str; 3] = ["104.197.117.10", "104.197.74.77", "104.197.38.157"];
pub const INTERNAL: [&str; 3] = ["10.0.153.185", "104.197.74.77", "104.197.38.157"];
pub const BUSY_SERVICE: &str = "busy-service.my-namespace.my-federation.my-domain.com";
/// File in each cluster with the objects of [`BUSY_SERVICE`].
pub const BUSY_MANIFEST: &str = "busy-service.yaml";
/// Metric that counts successful reloads.
pub const APPLIED: &str = r#"signpost_config_reloads_total{result="applied"}"#;

/// Deadline for everything that a test waits for. It is far longer than necessary, even on a loaded machine.
pub const DEADLINE: Duration = Duration::from_secs(30);
/// Maximum number of starts, each with other ports, because another process can take a port that was free.
const MAX_STARTS: usize = 5;

/// Copy of the demo's files in a temporary directory with the layout of the repository.
pub struct Demo {
    directory: TempDir,
    /// File name of the configuration.
    config: &'static str,
}

impl Demo {
    /// Returns the demo with only [`SERVICE`], so that its answers do not change with time.
    #[expect(clippy::new_without_default, reason = "copies files")]
    pub fn new() -> Demo {
        let demo = Demo::with_busy_service();
        for cluster in 1..=3 {
            fs::remove_file(demo.manifest(cluster, BUSY_MANIFEST)).expect("the demo has this file");
        }
        demo
    }

    /// Returns the whole demo, in which cluster-1 is overloaded for [`BUSY_SERVICE`].
    pub fn with_busy_service() -> Demo {
        Demo::of("demo.yaml", &["config/demo/cluster-1", "config/demo/cluster-2", "config/demo/cluster-3"])
    }

    /// Returns a copy of `config/clusterset.yaml`. Its external port has the view of berlin, the internal one
    /// that of oregon.
    pub fn clusterset() -> Demo {
        Demo::of("clusterset.yaml", &["config/clusterset/berlin", "config/clusterset/oregon"])
    }

    fn of(config: &'static str, manifests: &[&str]) -> Demo {
        let directory = tempfile::tempdir().expect("a temporary directory can be created");
        let root = repository();
        for subdirectory in ["config", "zones"].iter().chain(manifests) {
            fs::create_dir_all(directory.path().join(subdirectory)).expect("the test directory is writable");
            for entry in fs::read_dir(root.join(subdirectory)).expect("the repository has the demo") {
                let from = entry.expect("the repository can be listed").path();
                if from.is_file() {
                    let name = from.file_name().expect("a file has a name");
                    fs::copy(&from, directory.path().join(subdirectory).join(name))
                        .expect("the test directory is writable");
                }
            }
        }
        Demo { directory, config }
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    pub fn config(&self) -> PathBuf {
        self.path().join("config").join(self.config)
    }

    pub fn manifest(&self, cluster: usize, file: &str) -> PathBuf {
        self.path().join(format!("config/demo/cluster-{cluster}/{file}"))
    }

    pub fn read_config(&self) -> String {
        fs::read_to_string(self.config()).expect("the configuration exists")
    }

    pub fn write_config(&self, text: &str) {
        fs::write(self.config(), text).expect("the test directory is writable");
    }

    /// Replaces a part of the configuration. Panics if the configuration does not contain it.
    pub fn edit_config(&self, from: &str, to: &str) {
        let text = self.read_config();
        assert!(text.contains(from), "the configuration does not contain {from:?}:\n{text}");
        self.write_config(&text.replace(from, to));
    }
}

/// Ports of a server. `external` and `internal` (the view of cluster-1) are also bound on `[::1]`.
#[derive(Debug, Clone, Copy)]
pub struct DemoPorts {
    pub external: u16,
    pub internal: u16,
    pub admin: u16,
}

impl DemoPorts {
    pub fn free() -> DemoPorts {
        DemoPorts { external: free_port(), internal: free_port(), admin: free_port() }
    }

    /// Returns the demo's configuration with these ports.
    pub fn apply_to(&self, config: &str) -> String {
        [(8053, self.external), (8054, self.internal), (8055, self.admin)]
            .iter()
            .fold(config.to_owned(), |text, (from, to)| text.replace(&format!(":{from}\""), &format!(":{to}\"")))
    }
}

pub struct DemoServer {
    pub process: Process,
    pub ports: DemoPorts,
    pub demo: Demo,
}

impl DemoServer {
    /// Starts a server on the demo and waits until it is ready.
    pub fn demo() -> DemoServer {
        DemoServer::start(Demo::new(), &[])
    }

    pub fn start(demo: Demo, arguments: &[&str]) -> DemoServer {
        DemoServer::start_with_wrapper(&[], demo, arguments)
    }

    /// Starts a server as the child of another program, for example strace. `wrapper` is the start of the
    /// command line.
    pub fn start_with_wrapper(wrapper: &[&str], demo: Demo, arguments: &[&str]) -> DemoServer {
        let server = DemoServer::spawn_with_wrapper(wrapper, demo, arguments);
        wait_for("the server is ready", DEADLINE, || server.readyz_is("200", "ok"));
        server
    }

    /// Starts a server and waits only until its admin port is open.
    pub fn spawn(demo: Demo, arguments: &[&str]) -> DemoServer {
        DemoServer::spawn_with_wrapper(&[], demo, arguments)
    }

    fn spawn_with_wrapper(wrapper: &[&str], demo: Demo, arguments: &[&str]) -> DemoServer {
        let template = demo.read_config();
        for attempt in 0..MAX_STARTS {
            let ports = DemoPorts::free();
            demo.write_config(&ports.apply_to(&template));
            let name = format!("signpost-{attempt}");
            let config = demo.config().display().to_string();
            let command = [wrapper, &[program(), "serve", "--config", &config], arguments].concat();
            let run = ProcessOptions {
                name: &name,
                program: Path::new(command[0]),
                arguments: command[1..].iter().map(ToString::to_string).collect(),
                directory: demo.path(),
                namespace: None,
            };
            let process = Process::start(run);
            let started = try_wait_for(DEADLINE, || match process.check_running() {
                Err(ended) => Ok(Err(ended)),
                Ok(()) => http_get(loopback(ports.admin), "/livez").map(|_| Ok(())).map_err(|e| e.to_string()),
            });
            match started {
                Ok(Ok(())) => return DemoServer { process, ports, demo },
                Ok(Err(ended)) if ended.contains("another process listens on") => {}
                Ok(Err(error)) | Err(error) => panic!("signpost did not start: {error}\n{}", process.log()),
            }
        }
        panic!("signpost found none of its ports free in {MAX_STARTS} attempts");
    }

    pub fn external(&self) -> DnsClient {
        DnsClient::at(loopback(self.ports.external))
    }

    pub fn internal(&self) -> DnsClient {
        DnsClient::at(loopback(self.ports.internal))
    }

    pub fn admin(&self, path: &str) -> Result<(String, String), String> {
        let answer = http_get(loopback(self.ports.admin), path).map_err(|e| e.to_string())?;
        let (head, body) = answer.split_once("\r\n\r\n").ok_or("no head")?;
        Ok((head.split(' ').nth(1).unwrap_or_default().to_owned(), body.to_owned()))
    }

    pub fn readyz_is(&self, status: &str, body: &str) -> Result<(), String> {
        self.process.check_running()?;
        let got = self.admin("/readyz")?;
        if got.0 == status && got.1.trim() == body { Ok(()) } else { Err(format!("{got:?}")) }
    }

    /// Returns all samples of `/metrics` by name and labels.
    pub fn metrics(&self) -> BTreeMap<String, f64> {
        let (status, text) = self.admin("/metrics").expect("the admin server answers");
        assert_eq!(status, "200", "{text}");
        let sample = |line: &str| {
            let (name, value) = line.rsplit_once(' ').unwrap_or_else(|| panic!("not a sample: {line}"));
            (name.to_owned(), value.parse().unwrap_or_else(|_| panic!("not a number: {line}")))
        };
        text.lines().filter(|line| !line.starts_with('#') && !line.is_empty()).map(sample).collect()
    }

    pub fn metric(&self, name: &str) -> f64 {
        self.metrics().get(name).copied().unwrap_or(0.0)
    }

    /// Returns all log lines.
    pub fn log(&self) -> Vec<String> {
        let all = fs::read_to_string(self.process.log_file()).expect("the log exists");
        all.lines().map(ToOwned::to_owned).collect()
    }

    /// Succeeds if exactly one log line contains all `words`.
    pub fn find_log_line(&self, words: &[&str]) -> Result<(), String> {
        let log = self.log();
        match log.iter().filter(|line| words.iter().all(|word| line.contains(word))).count() {
            1 => Ok(()),
            n => Err(format!("{n} lines with {words:?} in\n{}", log.join("\n"))),
        }
    }
}

/// Sends a query over UDP without EDNS. Returns `None` if there is no answer within ten seconds.
pub fn send_query(server: SocketAddr, name: &str, rtype: RecordType) -> Option<Message> {
    send_query_within(server, name, rtype, Duration::from_secs(10))
}

/// Sends a query over UDP without EDNS. Returns `None` if there is no answer within `timeout`.
pub fn send_query_within(server: SocketAddr, name: &str, rtype: RecordType, timeout: Duration) -> Option<Message> {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("an ephemeral port");
    socket.set_read_timeout(Some(timeout)).expect("the timeout is not zero");
    socket.send_to(&encode_query(1, name, rtype), server).ok()?;
    let mut buffer = [0; 1500];
    let length = socket.recv(&mut buffer).ok()?;
    Some(Message::from_vec(&buffer[..length]).expect("an answer that parses"))
}

/// Returns an encoded query.
pub fn encode_query(id: u16, name: &str, rtype: RecordType) -> Vec<u8> {
    let mut message = Message::new(id, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(Name::from_ascii(format!("{name}.")).expect("a name"), rtype));
    message.to_vec().expect("a query")
}

/// Returns the data of all answer records, sorted.
pub fn addresses(message: &Message) -> Vec<String> {
    let mut all: Vec<String> = message.answers.iter().map(|record| record.data.to_string()).collect();
    all.sort();
    all
}

/// Returns the YAML of a LoadBalancer Service with one ready endpoint.
pub fn service(name: &str, namespace: &str, ingress: &str) -> String {
    format!(
        "apiVersion: v1
kind: Service
metadata: {{name: {name}, namespace: {namespace}}}
spec: {{type: LoadBalancer, clusterIP: 10.0.77.1, ports: [{{name: http, port: 80, protocol: TCP}}], selector: {{a: b}}}}
status: {{loadBalancer: {{ingress: [{{ip: {ingress}}}]}}}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: {name}-1, namespace: {namespace}, labels: {{kubernetes.io/service-name: {name}}}}}
addressType: IPv4
endpoints: [{{addresses: [10.244.77.1], conditions: {{ready: true}}}}]
ports: [{{name: http, port: 80, protocol: TCP}}]
"
    )
}

/// Returns the YAML of a ServiceLoad that is valid for an hour.
pub fn service_load(name: &str, namespace: &str, load: f64) -> String {
    format!(
        "---\napiVersion: signpost.dev/v1alpha1\nkind: ServiceLoad\nmetadata: {{name: {name}, namespace: {namespace}}}\n\
         spec: {{load: {load}, validForSeconds: 3600}}\n"
    )
}

/// Sends SIGHUP and waits until the metric `counter` has increased.
pub fn reload(server: &DemoServer, counter: &str) {
    let before = server.metric(counter);
    server.process.signal(Signal::HUP);
    wait_for("the reload is counted", DEADLINE, || {
        server.process.check_running()?;
        check_equal(server.metric(counter), before + 1.0)
    });
}

/// Start of the zone file of [`start_resolver`].
pub const RESOLVER_ZONE: &str = "\
$TTL 7
@ SOA ns1 hostmaster 1 7200 900 1209600 300
@ NS ns1
ns1 A 192.0.2.1
";

/// Starts a server for the zone `elb.test`.
pub fn start_resolver(records: &str) -> DemoServer {
    let demo = Demo::new();
    fs::write(demo.path().join("zones/elb.test.zone"), format!("{RESOLVER_ZONE}{records}"))
        .expect("the test directory is writable");
    let zone = "zones:\n  - {name: elb.test, schema: static, file: ../zones/elb.test.zone}";
    demo.edit_config("zones:", zone);
    DemoServer::start(demo, &[])
}

/// Runs the program with `before` as the start of its command line. A server that starts without an error is
/// ended after 20 s, with another exit code.
pub fn run(directory: &Path, before: &[&str], arguments: &[&str]) -> Output {
    let command_line = [before, &["timeout", "20", program()], arguments].concat();
    let mut command = command_in(None, Path::new(command_line[0]), &command_line[1..]);
    command.current_dir(directory).env_remove("SIGNPOST_CONFIG").env_remove("SIGNPOST_LOG");
    command.env_remove("KUBERNETES_SERVICE_HOST").output().expect("timeout (coreutils) can be run")
}

/// Returns the standard error of a failed start. The program runs in the demo's directory, so paths are as
/// they were written.
pub fn start_error(demo: &Demo, before: &[&str]) -> String {
    let output = run(demo.path(), before, &["serve", "--config", "config/demo.yaml"]);
    let error = String::from_utf8(output.stderr).expect("text");
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert_eq!(String::from_utf8(output.stdout).expect("text"), "");
    error
}

/// Returns the demo with free ports in its configuration.
pub fn demo_on_free_ports() -> (Demo, DemoPorts) {
    let demo = Demo::new();
    let ports = DemoPorts::free();
    demo.write_config(&ports.apply_to(&demo.read_config()));
    (demo, ports)
}

/// Adds cluster-4, whose API server does not exist. `settings` are further lines of its entry.
pub fn add_unreachable_cluster(demo: &Demo, settings: &str) {
    let kubeconfig = demo.path().join("config/cluster-4.kubeconfig");
    let text = format!(
        "apiVersion: v1
kind: Config
clusters: [{{name: c, cluster: {{server: 'http://127.0.0.1:{}'}}}}]
users: [{{name: u, user: {{token: t}}}}]
contexts: [{{name: x, context: {{cluster: c, user: u}}}}]
current-context: x
",
        free_port()
    );
    fs::write(&kubeconfig, text).expect("the test directory is writable");
    let member = format!("  - name: cluster-4\n    kubeconfig: {{file: cluster-4.kubeconfig}}\n{settings}\nlisteners:");
    demo.edit_config("\nlisteners:", &member);
}

/// Waits until a service has these external addresses.
pub fn wait_for_addresses(server: &DemoServer, name: &str, want: &[&str]) {
    let mut want: Vec<String> = want.iter().map(ToString::to_string).collect();
    want.sort();
    wait_for(&format!("{name} has the addresses {want:?}"), DEADLINE, || {
        let answer = send_query(loopback(server.ports.external), name, RecordType::A).ok_or("no answer")?;
        check_equal(addresses(&answer), want.clone())
    });
}
