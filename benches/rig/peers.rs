//! Configuration of the other name servers. Each has its fastest settings for authoritative answers over UDP
//! from one core: one thread, no query log, no rate limiting, and minimal answers.
//!
//! Knot, PowerDNS and gdnsd have no setting or a low limit for the receive buffer. `buffers` sets it for
//! them.

use std::env;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use signpost_testkit::bench::client_networks::{ClientNetwork, client_networks};
use signpost_testkit::bench::queries::{CLUSTERS, ExpectedAddresses, SERVICES, ZONE, ingress, service_name};
use signpost_testkit::bench::server_data::{self, RECEIVE_BUFFER};
use signpost_testkit::cluster;

use super::servers::{Server, ServerCommand, version};

/// Environment variable with the directory of the programs from `make testbed`. The default is
/// target/testbed.
const TESTBED: &str = "SIGNPOST_TESTBED";

/// Directories of Debian's servers, which are not on the PATH of ordinary users.
const SBIN: [&str; 2] = ["/usr/sbin", "/usr/local/sbin"];

/// Name server to compare with, and its installation.
struct Peer {
    name: &'static str,
    program: &'static str,
    /// Debian package or other way to install it.
    package: &'static str,
    version_option: &'static str,
    /// Function that writes the configuration into a directory with the zone file `zone`, and returns the
    /// arguments.
    prepare: fn(&Path, SocketAddr) -> io::Result<Vec<String>>,
}

const PEERS: [Peer; 6] = [
    Peer { name: "gdnsd", program: "gdnsd", package: "package gdnsd", version_option: "-?", prepare: gdnsd },
    Peer { name: "nsd", program: "nsd", package: "package nsd", version_option: "-v", prepare: nsd },
    Peer { name: "knot", program: "knotd", package: "package knot", version_option: "--version", prepare: knot },
    Peer { name: "bind", program: "named", package: "package bind9", version_option: "-v", prepare: bind },
    Peer {
        name: "pdns",
        program: "pdns_server",
        package: "packages pdns-server and pdns-backend-bind",
        version_option: "--version",
        prepare: pdns,
    },
    Peer { name: "coredns", program: "coredns", package: "make testbed", version_option: "-version", prepare: coredns },
];

/// Function like [`Peer::prepare`] whose last parameter is the number of client networks with a known
/// location.
type PrepareWithNetworks = fn(&Path, SocketAddr, u32) -> io::Result<Vec<String>>;

/// Servers whose answers can depend on the client's location.
const LOCATION_AWARE: [(&str, PrepareWithNetworks); 1] = [("gdnsd", gdnsd_with_geoip)];

pub fn names() -> impl Iterator<Item = &'static str> {
    PEERS.iter().map(|peer| peer.name)
}

fn peer(name: &str) -> Result<&'static Peer, String> {
    PEERS.iter().find(|peer| peer.name == name).ok_or_else(|| format!("unknown server {name}"))
}

/// Returns the program of a server and its version.
pub fn find(name: &str) -> Result<(PathBuf, String), String> {
    let peer = peer(name)?;
    let directories = SBIN.map(PathBuf::from).into_iter().chain([testbed()]);
    let program = directories.map(|directory| directory.join(peer.program)).find(|path| path.is_file());
    let program = program.ok_or_else(|| format!("{} is not installed ({})", peer.program, peer.package))?;
    let version = version(&program, &[peer.version_option]);
    Ok((program, version))
}

/// Starts a server by its name. `networks` is the number of client networks with a known location.
pub fn start(name: &str, zone_file: &str, networks: u32, core: usize) -> Result<Server, String> {
    let peer = peer(name)?;
    let (program, version) = find(name)?;
    let location_aware = LOCATION_AWARE.iter().find(|(name, _)| networks > 0 && *name == peer.name);
    let addresses = if location_aware.is_some() { ExpectedAddresses::Nearest } else { ExpectedAddresses::All };
    let prepare = |directory: &Path, address| {
        fs::write(directory.join("zone"), zone_file)?;
        match location_aware {
            Some((_, prepare)) => prepare(directory, address, networks),
            None => (peer.prepare)(directory, address),
        }
    };
    // CoreDNS reads the number of its threads only from the environment.
    let prepare_go = |directory: &Path, address| {
        let arguments = vec!["GOMAXPROCS=1".to_owned(), program.display().to_string()];
        Ok([arguments, prepare(directory, address)?].concat())
    };
    let command = if peer.name == "coredns" {
        ServerCommand { name: peer.name, version, program: Path::new("env"), addresses, prepare: &prepare_go }
    } else {
        ServerCommand { name: peer.name, version, program: &program, addresses, prepare: &prepare }
    };
    Server::start(command, &[core])
}

/// Writes the files of a server and returns its arguments. NSD also serves TLS, and BIND serves TLS and HTTPS, with the
/// files `tls.crt` and `tls.key` in the directory.
pub fn prepare_encrypted(
    name: &str,
    directory: &Path,
    [plain, tls, https]: [SocketAddr; 3],
) -> io::Result<Vec<String>> {
    fs::write(directory.join("zone"), server_data::zone_file())?;
    let arguments = (peer(name).map_err(io::Error::other)?.prepare)(directory, plain)?;
    let ip = plain.ip();
    let tls = tls.port();
    let https = https.port();
    let folder = directory.display();
    let nsd = format!(
        "server:
  ip-address: {ip}@{tls}
  tls-port: {tls}
  tls-service-pem: {folder}/tls.crt
  tls-service-key: {folder}/tls.key"
    );
    let bind = format!(
        "tls own {{ cert-file \"{folder}/tls.crt\"; key-file \"{folder}/tls.key\"; }};
options {{
  listen-on port {tls} tls own {{ {ip}; }};
  listen-on port {https} tls own http default {{ {ip}; }};"
    );
    let (file, first_line, replacement) = match name {
        "nsd" => (directory.join("nsd.conf"), "server:", nsd),
        "bind" => (directory.join("named.conf"), "options {", bind),
        _ => return Ok(arguments),
    };
    fs::write(&file, fs::read_to_string(&file)?.replacen(first_line, &replacement, 1))?;
    Ok(arguments)
}

fn testbed() -> PathBuf {
    env::var_os(TESTBED).map_or_else(cluster::testbed_directory, PathBuf::from)
}

fn split_arguments(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

fn gdnsd(directory: &Path, address: SocketAddr) -> io::Result<Vec<String>> {
    gdnsd_with_plugins("", directory, address)
}

/// Configures the plugin geoip to answer for the services. Each cluster is a datacenter and each service a
/// resource.
///
/// An answer contains one address, that of the nearest datacenter. Signpost returns all three in the order of
/// distance. gdnsd cannot do this: it rotates the addresses of a datacenter. SRV records are static, and
/// gdnsd ignores the load of clusters.
fn gdnsd_with_geoip(directory: &Path, address: SocketAddr, count: u32) -> io::Result<Vec<String>> {
    let clusters =
        |order: &[u32]| order.iter().map(|cluster| format!("cluster-{cluster}")).collect::<Vec<_>>().join(", ");
    let net = |network: ClientNetwork| format!("{} => [{}]\n", network.prefix, clusters(&network.clusters));
    let resource = |number| {
        let datacenter = |cluster| format!("cluster-{cluster} => {}", ingress(cluster, number));
        let datacenters = (0..CLUSTERS).map(datacenter).collect::<Vec<_>>().join(", ");
        format!("{} => {{ dcmap => {{ {datacenters} }} }}\n", service_name(number))
    };
    fs::write(directory.join("zone"), server_data::geoip_zone_file())?;
    fs::write(directory.join("nets"), client_networks(count).map(net).collect::<String>())?;
    fs::write(directory.join("resources"), (0..SERVICES).map(resource).collect::<String>())?;
    let all = clusters(&(0..CLUSTERS).collect::<Vec<_>>());
    let plugin = format!(
        "plugins => {{ geoip => {{
  maps => {{ clients => {{ datacenters => [{all}], nets => \"{}\" }} }}
  map => clients
  resources => $include{{resources}}
}} }}
",
        directory.join("nets").display()
    );
    gdnsd_with_plugins(&plugin, directory, address)
}

/// Writes the configuration of gdnsd with an additional section `plugins`.
fn gdnsd_with_plugins(plugins: &str, directory: &Path, address: SocketAddr) -> io::Result<Vec<String>> {
    let folder = directory.display();
    fs::create_dir(directory.join("zones"))?;
    fs::rename(directory.join("zone"), directory.join("zones").join(ZONE))?;
    // These are the largest buffers that gdnsd accepts.
    fs::write(
        directory.join("config"),
        format!(
            "options => {{
  listen => \"{address}\"
  udp_threads => 1
  tcp_threads => 1
  udp_rcvbuf => 1048576
  udp_sndbuf => 1048576
  run_dir => \"{folder}/run\"
  state_dir => \"{folder}/state\"
}}
{plugins}"
        ),
    )?;
    Ok(split_arguments(&format!("-c {folder} start")))
}

fn nsd(directory: &Path, address: SocketAddr) -> io::Result<Vec<String>> {
    let ip = address.ip();
    let port = address.port();
    let folder = directory.display();
    fs::write(
        directory.join("nsd.conf"),
        format!(
            "server:
  ip-address: {ip}@{port}
  server-count: 1
  receive-buffer-size: {RECEIVE_BUFFER}
  send-buffer-size: 1048576
  minimal-responses: yes
  round-robin: no
  rrl-ratelimit: 0
  rrl-whitelist-ratelimit: 0
  verbosity: 0
  username: \"\"
  zonesdir: {folder}
  database: \"\"
  pidfile: {folder}/nsd.pid
  xfrdfile: {folder}/xfrd
  xfrdir: {folder}
  zonelistfile: {folder}/zones
  cookie-secret-file: {folder}/cookies
remote-control:
  control-enable: no
zone:
  name: {ZONE}
  zonefile: zone
"
        ),
    )?;
    Ok(split_arguments("-d -c nsd.conf"))
}

/// Writes `knot.conf` and returns the arguments of knotd.
pub fn knot(directory: &Path, address: SocketAddr) -> io::Result<Vec<String>> {
    let ip = address.ip();
    let port = address.port();
    let folder = directory.display();
    fs::write(
        directory.join("knot.conf"),
        format!(
            "server:
  rundir: {folder}
  listen: {ip}@{port}
  udp-workers: 1
  tcp-workers: 1
  background-workers: 1
log:
- target: stderr
  any: warning
database:
  storage: {folder}
zone:
- domain: {ZONE}
  storage: {folder}
  file: zone
  zonefile-sync: -1
  journal-content: none
"
        ),
    )?;
    Ok(split_arguments("-c knot.conf"))
}

fn bind(directory: &Path, address: SocketAddr) -> io::Result<Vec<String>> {
    let ip = address.ip();
    let port = address.port();
    let folder = directory.display();
    fs::write(
        directory.join("named.conf"),
        format!(
            "options {{
  directory \"{folder}\";
  pid-file none;
  lock-file none;
  session-keyfile \"{folder}/session.key\";
  managed-keys-directory \"{folder}\";
  listen-on port {port} {{ {ip}; }};
  listen-on-v6 {{ none; }};
  udp-receive-buffer {RECEIVE_BUFFER};
  recursion no;
  dnssec-validation no;
  minimal-responses yes;
  querylog no;
  notify no;
  zone-statistics none;
  rrset-order {{ order none; }};
}};
controls {{ }};
zone \"{ZONE}\" {{ type primary; file \"zone\"; }};
"
        ),
    )?;
    Ok(split_arguments("-g -n 1 -c named.conf"))
}

fn pdns(directory: &Path, address: SocketAddr) -> io::Result<Vec<String>> {
    let ip = address.ip();
    let port = address.port();
    let folder = directory.display();
    fs::write(directory.join("named.conf"), format!("zone \"{ZONE}\" {{ type master; file \"{folder}/zone\"; }};\n"))?;
    // The last line disables queries to the Internet for known vulnerabilities.
    fs::write(
        directory.join("pdns.conf"),
        format!(
            "launch=bind
bind-config={folder}/named.conf
local-address={ip}
local-port={port}
socket-dir={folder}
daemon=no
guardian=no
receiver-threads=1
distributor-threads=1
cache-ttl=3600
query-cache-ttl=3600
negquery-cache-ttl=3600
disable-syslog=yes
loglevel=3
log-dns-queries=no
log-dns-details=no
webserver=no
security-poll-suffix=
"
        ),
    )?;
    Ok(split_arguments(&format!("--config-dir={folder}")))
}

fn coredns(directory: &Path, address: SocketAddr) -> io::Result<Vec<String>> {
    let ip = address.ip();
    let port = address.port();
    // CoreDNS has one core and therefore needs one socket.
    fs::write(
        directory.join("Corefile"),
        format!(
            "{ZONE}:{port} {{
  bind {ip}
  multisocket 1
  minimal
  file zone {{
    reload 0
  }}
}}
"
        ),
    )?;
    Ok(split_arguments("-conf Corefile"))
}
