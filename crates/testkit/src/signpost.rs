//! Signpost as a separate process, and its configuration in tests.

use std::fmt::Write as _;
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output};
use std::sync::LazyLock;
use std::time::Duration;

use tempfile::TempDir;

use crate::namespace::NetworkNamespace;
use crate::process::{Process, ProcessOptions};
use crate::{free_port, loopback, try_wait_for, wait_for};

/// Longest time from the start to readiness if all clusters respond.
pub const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Longest time from SIGTERM to the end of the process.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// Attempts to start, each with other ports.
const ATTEMPTS: usize = 5;

const MCS_ZONE: &str = "$TTL 3600\n@ SOA ns hostmaster 1 3600 600 86400 180\n@ NS ns\nns A 127.0.0.1\n";

/// Name of the configuration file.
const CONFIG_FILE: &str = "signpost.yaml";

/// Name of the federation zone.
pub const ZONE: &str = "my-federation.my-domain.com";

/// Running `signpost serve`.
pub struct Signpost {
    process: Process,
    pub ports: Ports,
    directory: TempDir,
}

/// Addresses of the listeners.
#[derive(Debug, Clone, Copy)]
pub struct Ports {
    pub external: SocketAddr,
    /// Listener with the internal view of the first cluster.
    pub internal: SocketAddr,
    pub admin: SocketAddr,
}

impl Ports {
    /// Returns fixed ports for a program in its own network namespace, where all ports are free.
    pub fn fixed() -> Ports {
        Ports { external: loopback(5301), internal: loopback(5302), admin: loopback(5303) }
    }
}

/// Configuration with one federation zone.
pub struct Setup {
    pub clusters: Vec<MemberCluster>,
    pub sync_wait: Duration,
    pub lame_duck: Duration,
    /// Names and addresses of the zone's name servers, for NS and address records.
    pub name_servers: Vec<(String, String)>,
    /// Further records of the zone file.
    pub records: String,
    /// Further keys of the federation zone in YAML, each on its own line.
    pub zone_settings: String,
    /// Value of `proxyProtocol` for the external listener in YAML. The key is omitted if this is empty.
    pub proxies: String,
    /// Set if the configuration also has the zone clusterset.local.
    pub mcs: bool,
    /// Further sections of the configuration in YAML.
    pub sections: String,
    /// Program that starts Signpost, and its arguments. Signpost starts directly if this is empty.
    pub command_prefix: Vec<String>,
    /// Path of the build of Signpost that is started.
    pub program: String,
}

/// Cluster in the configuration.
pub struct MemberCluster {
    pub name: String,
    pub source: MemberSource,
    /// Region and availability zone. If the region is empty, the cluster's nodes determine the location.
    pub region: String,
    pub availability_zone: String,
    /// Name of the network, in which clusters can reach each other's Pods. Other clusters cannot if it is empty.
    pub network: &'static str,
    /// Namespaces that are federated; all if empty.
    pub namespaces: Vec<String>,
    /// Value of the setting `export`, which selects the federated Services.
    pub export: &'static str,
}

pub enum MemberSource {
    Kubeconfig(PathBuf),
    Manifests(PathBuf),
    /// Peer with this public key. Without an address, it only reads.
    Peer(Option<SocketAddr>, String),
}

impl Setup {
    /// Returns a configuration with up to three clusters. The first two are in the same region.
    pub fn new(sources: Vec<MemberSource>) -> Setup {
        const LOCATIONS: [(&str, &str); 3] = [("us-east", "us-east-a"), ("us-east", "us-east-b"), ("asia", "asia-a")];
        let member = |(number, (source, location)): (usize, (MemberSource, (&str, &str)))| MemberCluster {
            name: format!("cluster-{}", number + 1),
            source,
            region: location.0.to_string(),
            availability_zone: location.1.to_string(),
            network: "",
            namespaces: Vec::new(),
            export: "loadBalancer",
        };
        let clusters = sources.into_iter().zip(LOCATIONS).enumerate().map(member).collect();
        let name_servers = vec![("ns1".to_string(), "127.0.0.1".to_string())];
        Setup {
            clusters,
            sync_wait: Duration::from_secs(30),
            lame_duck: Duration::ZERO,
            name_servers,
            records: String::new(),
            zone_settings: String::new(),
            proxies: String::new(),
            mcs: false,
            sections: String::new(),
            command_prefix: vec![],
            program: program().to_owned(),
        }
    }

    /// Sets the name under which the instance votes.
    pub fn with_pod_name(self, name: &str) -> Setup {
        Setup { command_prefix: vec!["/usr/bin/env".to_owned(), format!("POD_NAME={name}")], ..self }
    }

    pub fn zone_file(&self) -> String {
        let mut text = format!("$ORIGIN {ZONE}.\n$TTL 3600\n@ SOA ns1 hostmaster 1 3600 600 86400 180\n");
        for (name, address) in &self.name_servers {
            writeln!(text, "@ NS {name}\n{name} A {address}").expect("writing to a String succeeds");
        }
        text + &self.records
    }

    fn config(&self, ports: Ports, zone_file: &Path) -> String {
        let mut text = format!(
            "zones:
- name: {ZONE}
  schema: federation
  file: {}
  ttl: 180
{}{}listeners:
- {{addresses: ['{}'], view: external{}}}
- {{addresses: ['{}'], view: {{internal: {}}}}}
admin: {{address: '{}'}}
limits: {{syncWait: {}s, lameDuck: {}s}}
clusters:
",
            zone_file.display(),
            self.zone_settings,
            if self.mcs { "- {name: clusterset.local, schema: mcs, file: mcs.zone}\n" } else { "" },
            ports.external,
            if self.proxies.is_empty() { String::new() } else { format!(", proxyProtocol: {}", self.proxies) },
            ports.internal,
            self.clusters[0].name,
            ports.admin,
            self.sync_wait.as_secs(),
            self.lame_duck.as_secs(),
        );
        for member in &self.clusters {
            let source = match &member.source {
                MemberSource::Kubeconfig(file) => format!("kubeconfig: {{file: '{}'}}", file.display()),
                MemberSource::Peer(Some(address), key) => format!("peer: {{address: '{address}', keys: [{key}]}}"),
                MemberSource::Peer(None, key) => {
                    text += &format!("- {{name: {}, peer: {{keys: [{key}]}}}}\n", member.name);
                    continue;
                }
                MemberSource::Manifests(directory) => format!("manifests: '{}'", directory.display()),
            };
            let namespaces = match member.namespaces.as_slice() {
                [] => String::new(),
                some => format!(", namespaces: [{}]", some.join(", ")),
            };
            let location = match member.region.as_str() {
                "" => String::new(),
                region => format!(", region: {region}, availabilityZones: [{}]", member.availability_zone),
            };
            let network = match member.network {
                "" => String::new(),
                network => format!(", network: {network}"),
            };
            let name = &member.name;
            let export = member.export;
            writeln!(text, "- {{name: {name}, {source}{location}{network}{namespaces}, export: {export}}}")
                .expect("writing to a String succeeds");
        }
        text + &self.sections
    }
}

impl Signpost {
    /// Starts Signpost on free ports of 127.0.0.1 and waits until it is ready.
    pub fn start(setup: &Setup) -> Signpost {
        for _ in 0..ATTEMPTS {
            let [external, internal, admin] = [(); 3].map(|()| loopback(free_port()));
            let signpost = Signpost::spawn(setup, Ports { external, internal, admin }, None);
            match try_wait_for(START_TIMEOUT, || signpost.check_ready()) {
                Ok(Ok(())) => return signpost,
                // Another process has taken a port since the call of `free_port`.
                Ok(Err(ended)) if ended.contains("another process listens on") => {}
                Ok(Err(error)) | Err(error) => panic!("signpost is not ready: {error}\n{}", signpost.process.log()),
            }
        }
        panic!("other processes took the ports of signpost in {ATTEMPTS} attempts");
    }

    /// Starts Signpost on these addresses and does not wait until it is ready.
    pub fn spawn(setup: &Setup, ports: Ports, namespace: Option<&NetworkNamespace>) -> Signpost {
        let directory = tempfile::tempdir().expect("the temporary directory is writable");
        let zone_file = directory.path().join("federation.zone");
        let config = directory.path().join(CONFIG_FILE);
        fs::write(&zone_file, setup.zone_file()).expect("the directory is writable");
        fs::write(directory.path().join("mcs.zone"), MCS_ZONE).expect("the directory is writable");
        fs::write(&config, setup.config(ports, &zone_file)).expect("the directory is writable");
        let command = [&setup.program, "serve", "--config", &config.display().to_string()].map(String::from);
        let mut words = setup.command_prefix.iter().cloned().chain(command);
        let process = Process::start(ProcessOptions {
            name: "signpost",
            program: Path::new(&words.next().expect("the command is not empty")),
            arguments: words.collect(),
            directory: directory.path(),
            namespace,
        });
        Signpost { process, ports, directory }
    }

    pub fn config(&self) -> PathBuf {
        self.directory.path().join(CONFIG_FILE)
    }

    /// Runs a command of the program with this configuration. Returns its standard output, or its standard
    /// error if it fails.
    pub fn run_command(&self, words: &[&str]) -> Result<String, String> {
        let Output { status, stdout, stderr } = self.output(words);
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        if status.success() { Ok(text(stdout)) } else { Err(text(stderr)) }
    }

    /// Runs a command of the program with this configuration. Returns its exit status and standard output.
    pub fn run_with_status(&self, words: &[&str]) -> (ExitStatus, String) {
        let Output { status, stdout, .. } = self.output(words);
        (status, String::from_utf8_lossy(&stdout).into_owned())
    }

    /// Runs a command of the program with this configuration. Returns its exit status and both outputs.
    pub fn output(&self, words: &[&str]) -> Output {
        let mut command = Command::new(program());
        command.args(words).arg("--config").arg(self.config()).output().expect("the program starts")
    }

    /// Sends SIGHUP and waits until the configuration is reloaded.
    pub fn reload(&self) {
        let read_log = || fs::read_to_string(self.log_file()).expect("the log is readable");
        let count_reloads = || read_log().matches("configuration reloaded").count();
        let before = count_reloads();
        self.request_reload();
        wait_for("a reload", START_TIMEOUT, || match count_reloads() {
            now if now > before => Ok(()),
            _ => self.check_running().and(Err(self.log())),
        });
    }

    /// Sends SIGHUP and does not wait.
    pub fn request_reload(&self) {
        self.process.signal(rustix::process::Signal::HUP);
    }

    /// Sends SIGTERM and waits for the end. Panics if the exit code is not 0.
    pub fn stop(self) {
        let status = self.process.terminate(STOP_TIMEOUT);
        assert!(status.success(), "signpost ended with {status} after SIGTERM:\n{}", self.process.log());
    }

    /// Sends SIGKILL and waits for the end.
    pub fn kill(self) {
        self.process.kill();
    }

    /// Returns an error with the end of the log if the process has ended.
    pub fn check_running(&self) -> Result<(), String> {
        self.process.check_running()
    }

    /// Sends an HTTP request to the admin address from within the namespace. Returns the body of the
    /// response.
    pub fn http_get_in(&self, namespace: &NetworkNamespace, path: &str) -> Result<String, String> {
        self.check_running()?;
        let url = format!("http://{}{path}", self.ports.admin);
        let words = [namespace.command_prefix(), vec!["curl".into(), "--silent".into(), url]].concat();
        let output = Command::new(&words[0]).args(&words[1..]).output().map_err(|e| e.to_string())?;
        String::from_utf8(output.stdout).map_err(|e| e.to_string())
    }

    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Returns the path of the complete log.
    pub fn log_file(&self) -> &Path {
        self.process.log_file()
    }

    /// Returns the end of the log.
    pub fn log(&self) -> String {
        self.process.log()
    }

    /// Returns the end of the log without the failures of applications. Most tests have neither pods nor load balancers.
    pub fn log_without_failovers(&self) -> String {
        let marks = [" stops serving ", " is overloaded for ", "probe has never succeeded"];
        let is_failover = |line: &str| marks.iter().any(|mark| line.contains(mark));
        self.log().split_inclusive('\n').filter(|line| !is_failover(line)).collect()
    }

    /// Returns an outer error while Signpost is starting. The inner error is final: the process has ended.
    fn check_ready(&self) -> Result<Result<(), String>, String> {
        if let Err(ended) = self.process.check_running() {
            return Ok(Err(ended));
        }
        let response = http_get(self.ports.admin, "/readyz").map_err(|e| e.to_string())?;
        if response.starts_with("HTTP/1.1 200 ") { Ok(Ok(())) } else { Err(response) }
    }
}

impl Drop for Signpost {
    /// Prints the end of the log if the test has failed.
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("end of the log of signpost:\n{}", self.process.log());
        }
    }
}

/// Returns the value of a metric. `name` includes all labels.
pub fn metric(metrics: &str, name: &str) -> Option<f64> {
    metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok())
}

/// Sends an HTTP request and returns the complete response with status line and headers.
pub fn http_get(server: SocketAddr, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(server)?;
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {server}\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

/// Returns the path of Signpost: the variable SIGNPOST_PROGRAM, or else the program that Cargo has built for the tests.
pub fn program() -> &'static str {
    static PROGRAM: LazyLock<String> = LazyLock::new(|| {
        let given = std::env::var("SIGNPOST_PROGRAM").or_else(|_| std::env::var("CARGO_BIN_EXE_signpost"));
        given.unwrap_or_else(|_| {
            // The test runs without Cargo, for example in a debugger.
            let test = std::env::current_exe().expect("the path of the test program is known");
            let profile = test.ancestors().nth(2).expect("test programs are in target/PROFILE/deps");
            profile.join("signpost").display().to_string()
        })
    });
    &PROGRAM
}
