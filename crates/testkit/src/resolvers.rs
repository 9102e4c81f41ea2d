//! Resolvers and name servers as separate processes: unbound, BIND, CoreDNS, dnsmasq, nsd and knot.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;

use crate::cluster::testbed_directory;
use crate::dig::Dig;
use crate::namespace::NetworkNamespace;
use crate::process::{Process, ProcessOptions};
use crate::{free_port, loopback, try_wait_for};

/// Longest start of a server on a loaded machine.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Attempts to start, each with another port.
const ATTEMPTS: usize = 5;

/// Running DNS server.
pub struct DnsServer {
    process: Process,
    pub address: SocketAddr,
    _directory: TempDir,
}

/// Program and content of a DNS server.
pub enum DnsServerConfig<'a> {
    /// unbound with a stub zone for `zone`.
    UnboundStub { zone: &'a str, servers: &'a [SocketAddr] },
    /// unbound as an iterative resolver with these root servers.
    UnboundRoot { hints: &'a str },
    /// CoreDNS that forwards `zone`, as in a cluster.
    CoreDns { zone: &'a str, server: SocketAddr },
    /// nsd with one zone. The name `.` is the root zone.
    Nsd { zone: &'a str, text: &'a str },
    /// knot with one zone.
    Knot { zone: &'a str, text: &'a str },
    /// knot with one zone that it signs with new keys.
    SignedKnot { zone: &'a str, text: &'a str },
    /// unbound with [`unbound_config`] and this text.
    Unbound { text: &'a str },
    /// BIND with this text, which must contain `options`.
    Bind { text: &'a str },
    /// CoreDNS with this Corefile.
    Corefile { text: &'a str },
    /// dnsmasq with these arguments.
    Dnsmasq { arguments: &'a [String] },
}

impl DnsServer {
    /// Starts a server on a free port of 127.0.0.1.
    pub fn start(config: &DnsServerConfig<'_>) -> DnsServer {
        let mut last = String::new();
        for _ in 0..ATTEMPTS {
            match DnsServer::try_start(config, loopback(free_port()), None) {
                Ok(server) => return server,
                Err(error) => last = error,
            }
        }
        panic!("the DNS server did not start in {ATTEMPTS} attempts; last error: {last}");
    }

    /// Starts a server on an address that its configuration already contains.
    pub fn start_on(config: &DnsServerConfig<'_>, address: SocketAddr) -> DnsServer {
        DnsServer::try_start(config, address, None).unwrap_or_else(|e| panic!("{e}"))
    }

    /// Starts a server on port 53 of an address in the namespace.
    pub fn start_in(namespace: &NetworkNamespace, config: &DnsServerConfig<'_>, address: &str) -> DnsServer {
        let address: IpAddr = address.parse().expect("a valid address");
        DnsServer::try_start(config, SocketAddr::new(address, 53), Some(namespace)).unwrap_or_else(|e| panic!("{e}"))
    }

    /// Starts a server on port 53 of a loopback address. Needs root privileges.
    pub fn start_at(config: &DnsServerConfig<'_>, address: &str) -> DnsServer {
        let address: IpAddr = address.parse().expect("a valid address");
        DnsServer::try_start(config, SocketAddr::new(address, 53), None).unwrap_or_else(|e| panic!("{e}"))
    }

    fn try_start(
        config: &DnsServerConfig<'_>,
        address: SocketAddr,
        namespace: Option<&NetworkNamespace>,
    ) -> Result<DnsServer, String> {
        let directory = tempfile::tempdir().expect("the temporary directory is writable");
        let (program, arguments) = config.write(directory.path(), address);
        let name = program.file_name().and_then(|n| n.to_str()).expect("program names are valid UTF-8").to_string();
        let process = Process::start(ProcessOptions {
            name: &name,
            program: &program,
            arguments,
            directory: directory.path(),
            namespace,
        });
        let dig = namespace.map_or_else(|| Dig::at(address), |n| Dig::in_namespace(n, address)).with("+time=1");
        // Any answer shows that the server listens.
        let check_listening = || match process.check_running() {
            Err(ended) => Ok(Err(ended)),
            Ok(()) => dig.query("version.invalid", "TXT").map(|_| Ok(())),
        };
        try_wait_for(START_TIMEOUT, check_listening)
            .map_err(|e| format!("{name}: {e}; end of its log: {}", process.log()))??;
        Ok(DnsServer { process, address, _directory: directory })
    }

    /// Returns an error with the end of the log if the server has ended.
    pub fn check_running(&self) -> Result<(), String> {
        self.process.check_running()
    }
}

impl DnsServerConfig<'_> {
    /// Writes the configuration files. Returns the program and its arguments.
    fn write(&self, directory: &Path, address: SocketAddr) -> (PathBuf, Vec<String>) {
        let words = |words: &[&str]| words.iter().map(ToString::to_string).collect();
        let ip = address.ip();
        let port = address.port();
        let put = |file: &str, text: &str| fs::write(directory.join(file), text).expect("the directory is writable");
        let dir = directory.display();
        match self {
            DnsServerConfig::UnboundStub { zone, servers } => {
                let list: String = servers.iter().map(|s| format!("  stub-addr: {}@{}\n", s.ip(), s.port())).collect();
                // With `stub-prime`, unbound would use port 53 of the zone's name servers.
                let stub = format!("stub-zone:\n  name: {zone}\n  stub-prime: no\n{list}");
                put("unbound.conf", &format!("{}{stub}", unbound_config(address, directory)));
                (system_program("unbound"), words(&["-d", "-c", "unbound.conf"]))
            }
            DnsServerConfig::UnboundRoot { hints } => {
                put("root.hints", hints);
                put("unbound.conf", &format!("{}  root-hints: root.hints\n", unbound_config(address, directory)));
                (system_program("unbound"), words(&["-d", "-c", "unbound.conf"]))
            }
            DnsServerConfig::CoreDns { zone, server } => {
                put("Corefile", &format!("{zone}:{port} {{\n  bind {ip}\n  errors\n  forward . {server}\n}}\n"));
                (coredns(), words(&["-conf", "Corefile"]))
            }
            DnsServerConfig::Nsd { zone, text } => {
                put("zone", text);
                put(
                    "nsd.conf",
                    &format!(
                        "server:\n  ip-address: {ip}@{port}\n  server-count: 1\n  username: \"\"\n  zonesdir: {dir}\n  \
                         database: \"\"\n  pidfile: {dir}/nsd.pid\n  xfrdfile: {dir}/xfrd\n  xfrdir: {dir}\n  \
                         zonelistfile: {dir}/zones\n  cookie-secret-file: {dir}/cookies\n\
                         remote-control:\n  control-enable: no\nzone:\n  name: {zone}\n  zonefile: zone\n"
                    ),
                );
                (system_program("nsd"), words(&["-d", "-c", "nsd.conf"]))
            }
            DnsServerConfig::Knot { zone, text } | DnsServerConfig::SignedKnot { zone, text } => {
                let signing = if matches!(self, DnsServerConfig::SignedKnot { .. }) { "on" } else { "off" };
                put("zone", text);
                put(
                    "knot.conf",
                    &format!(
                        "server:\n  rundir: {dir}\n  listen: {ip}@{port}\n  udp-workers: 1\n  tcp-workers: 1\n  \
                         background-workers: 1\nlog:\n- target: stderr\n  any: info\n\
                         database:\n  storage: {dir}\nzone:\n- domain: {zone}\n  storage: {dir}\n  file: zone\n  \
                         dnssec-signing: {signing}\n"
                    ),
                );
                (system_program("knotd"), words(&["-c", "knot.conf"]))
            }
            DnsServerConfig::Unbound { text } => {
                put("unbound.conf", &format!("{}{text}", unbound_config(address, directory)));
                (system_program("unbound"), words(&["-d", "-c", "unbound.conf"]))
            }
            DnsServerConfig::Bind { text } => {
                let options = format!(
                    "options {{\n    directory \"{dir}\";\n    pid-file none;\n    session-keyfile none;\n    \
                     listen-on port {port} {{ {ip}; }};\n    listen-on-v6 {{ none; }};"
                );
                put("named.conf", &(text.replacen("options {", &options, 1) + "controls { };\n"));
                (system_program("named"), words(&["-g", "-c", "named.conf"]))
            }
            DnsServerConfig::Corefile { text } => {
                put("Corefile", text);
                (coredns(), words(&["-conf", "Corefile"]))
            }
            DnsServerConfig::Dnsmasq { arguments } => (system_program("dnsmasq"), arguments.to_vec()),
        }
    }
}

fn coredns() -> PathBuf {
    let program = testbed_directory().join("coredns");
    assert!(program.is_file(), "target/testbed does not contain coredns: run `make testbed`");
    program
}

/// Returns the `server` section of a configuration for unbound. The server keeps the user of the test, may
/// query loopback addresses, and does not validate DNSSEC.
pub fn unbound_config(address: SocketAddr, directory: &Path) -> String {
    let ip = address.ip();
    let port = address.port();
    let dir = directory.display();
    format!(
        "server:\n  interface: {ip}@{port}\n  directory: {dir}\n  username: \"\"\n  chroot: \"\"\n  pidfile: \"\"\n  \
         use-syslog: no\n  num-threads: 1\n  do-not-query-localhost: no\n  access-control: 127.0.0.0/8 allow\n  \
         module-config: \"iterator\"\n  qname-minimisation: yes\n"
    )
}

/// Returns the path of a server program. Debian uses /usr/sbin, which is not in the PATH of all users.
pub fn system_program(program: &str) -> PathBuf {
    ["/usr/sbin", "/usr/local/sbin"]
        .map(|directory| Path::new(directory).join(program))
        .into_iter()
        .find(|path| path.is_file())
        .unwrap_or_else(|| {
            panic!("/usr/sbin does not contain {program}: install the packages in tests/apt-packages.txt")
        })
}

/// Delegation of the federation zone: the root zone (nsd) delegates to my-domain.com (knot), which delegates
/// to the zone's servers. The resolver (unbound) only has the address of the root server.
pub struct Delegation {
    pub resolver: DnsServer,
    _parent: DnsServer,
    _root: DnsServer,
}

/// Addresses of the zone's two servers in the delegation. They use port 53.
pub const ZONE_SERVERS: [&str; 2] = ["127.0.9.11", "127.0.9.12"];

impl Delegation {
    /// Starts a delegation to [`ZONE_SERVERS`].
    pub fn start(namespace: &NetworkNamespace) -> Delegation {
        let [one, two] = ZONE_SERVERS;
        Delegation::with_records(
            namespace,
            &format!(
                "my-federation NS ns1.my-federation\nmy-federation NS ns2.my-federation\n\
                 ns1.my-federation A {one}\nns2.my-federation A {two}\n"
            ),
        )
    }

    /// Starts a delegation with these records in the parent zone.
    pub fn with_records(namespace: &NetworkNamespace, records: &str) -> Delegation {
        let root = "$TTL 3600\n. SOA root-ns. host. 1 3600 600 86400 60\n. NS root-ns.\nroot-ns. A 127.0.9.1\n\
                    my-domain.com. NS ns.my-domain.com.\nns.my-domain.com. A 127.0.9.2\n";
        let parent = format!(
            "$ORIGIN my-domain.com.\n$TTL 3600\n@ SOA ns host 1 3600 600 86400 60\n@ NS ns\nns A 127.0.9.2\n{records}"
        );
        let hints = ". 3600 IN NS root-ns.\nroot-ns. 3600 IN A 127.0.9.1\n";
        let root = DnsServer::start_in(namespace, &DnsServerConfig::Nsd { zone: ".", text: root }, "127.0.9.1");
        let parent = DnsServer::start_in(
            namespace,
            &DnsServerConfig::Knot { zone: "my-domain.com", text: &parent },
            "127.0.9.2",
        );
        let resolver = DnsServer::start_in(namespace, &DnsServerConfig::UnboundRoot { hints }, "127.0.9.53");
        Delegation { resolver, _parent: parent, _root: root }
    }
}
