//! Real clients of host names: a browser and an ACME client. They use `config/hosts.yaml` through unbound.

mod acme;
mod browser;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use signpost_testkit::dig::{Dig, sorted_addresses};
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::{Process, ProcessOptions, command_in};
use signpost_testkit::resolvers::{DnsServer, DnsServerConfig};
use signpost_testkit::signpost::program;
use signpost_testkit::{loopback, repository, wait_for};
use tempfile::TempDir;

/// Deadline for servers and clients on a loaded machine.
const DEADLINE: Duration = Duration::from_secs(90);
const RESOLVER: &str = "127.0.9.53";
/// Address of the server with the zone acme.example.net.
const CHALLENGE_SERVER: &str = "127.0.9.2";
/// Addresses of the example's Gateways in Virginia and Ireland. The shop in Tokyo is not ready.
const READY_GATEWAYS: [&str; 2] = ["104.16.1.1", "104.16.2.1"];

/// Isolated network with Signpost and a resolver. Fields are dropped in this order.
struct Network {
    resolver: DnsServer,
    _signpost: Process,
    namespace: NetworkNamespace,
    directory: TempDir,
}

impl Network {
    /// Starts `config/hosts.yaml`, with `zone_setting` as a further line of its zone.
    fn start(zone_setting: &str) -> Network {
        let (namespace, directory) = (NetworkNamespace::new(), tempfile::tempdir().expect("a temporary directory"));
        let examples = repository().join("config");
        let config = fs::read_to_string(examples.join("hosts.yaml"))
            .expect("the example is readable")
            .replace("file: ", &format!("{zone_setting}\n    file: {}/", examples.display()))
            .replace("manifests: ", &format!("manifests: {}/", examples.display()));
        fs::write(directory.path().join("hosts.yaml"), config).expect("the directory is writable");
        fs::write(directory.path().join("resolv.conf"), format!("nameserver {RESOLVER}\n"))
            .expect("the directory is writable");
        let signpost = Process::start(ProcessOptions {
            name: "signpost",
            program: Path::new(program()),
            arguments: ["serve", "--config", "hosts.yaml"].map(String::from).to_vec(),
            directory: directory.path(),
            namespace: Some(&namespace),
        });
        wait_for("an answer of Signpost", DEADLINE, || {
            signpost.check_running().unwrap_or_else(|ended| panic!("{ended}"));
            Dig::in_namespace(&namespace, loopback(8053)).addresses("shop.example.com", "A")
        });
        // With strict minimisation, unbound believes NXDOMAIN for a name above the question.
        let text = format!(
            "  qname-minimisation-strict: yes\n\
             stub-zone:\n  name: example.com\n  stub-addr: 127.0.0.1@8053\n\
             stub-zone:\n  name: acme.example.net\n  stub-addr: {CHALLENGE_SERVER}\n"
        );
        let resolver = DnsServer::start_in(&namespace, &DnsServerConfig::Unbound { text: &text }, RESOLVER);
        Network { resolver, _signpost: signpost, namespace, directory }
    }

    /// Returns a client of the resolver.
    fn dig(&self) -> Dig<'_> {
        Dig::in_namespace(&self.namespace, self.resolver.address)
    }

    fn path(&self, file: &str) -> PathBuf {
        self.directory.path().join(file)
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.path(file), text).expect("the directory is writable");
    }

    /// Starts a shell command whose system resolver is the resolver of this network.
    fn spawn(&self, name: &str, command: &str) -> Process {
        let script = format!("mount --bind resolv.conf /etc/resolv.conf && export HOME=$PWD && exec env {command}");
        Process::start(ProcessOptions {
            name,
            program: Path::new("unshare"),
            arguments: vec!["--mount".to_owned(), "sh".to_owned(), "-c".to_owned(), script],
            directory: self.directory.path(),
            namespace: Some(&self.namespace),
        })
    }

    /// Runs a client like [`Network::spawn`] until it ends. Returns its log, as an error if it fails.
    fn run_client(&self, name: &str, command: &str) -> Result<String, String> {
        let client = self.spawn(name, command);
        let status = wait_for(&format!("the end of {name}"), DEADLINE, || client.exit_status().ok_or(client.log()));
        if status.success() { Ok(client.log()) } else { Err(client.log()) }
    }

    /// Runs a short shell script and returns its output.
    fn shell(&self, script: &str) -> Result<String, String> {
        let mut command = command_in(Some(&self.namespace), Path::new("sh"), &["-ec", script]);
        let output = command.current_dir(self.directory.path()).output().map_err(|error| error.to_string())?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    /// Writes a self-signed certificate to server.pem, and its key to server.pem.key.
    fn create_certificate(&self, alternative_name: &str) {
        self.shell(&format!(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=test \
             -addext subjectAltName={alternative_name} -out server.pem -keyout server.pem.key"
        ))
        .expect("openssl creates a certificate");
    }

    /// Waits until `server` accepts TCP connections at `address`.
    fn wait_for_listener(&self, server: &Process, address: &str) {
        wait_for(&format!("a listener on {address}"), DEADLINE, || {
            server.check_running().unwrap_or_else(|ended| panic!("{ended}"));
            self.shell(&format!("ss --listening --tcp --numeric | grep --fixed-strings '{address} '"))
        });
    }
}

#[test]
#[ignore = "needs Linux namespaces and Debian packages: run `make test`"]
fn the_example_answers_as_its_comments_say() {
    let network = Network::start("");
    let [virginia, ireland] = READY_GATEWAYS;
    let signpost = |port| Dig::in_namespace(&network.namespace, loopback(port));
    let ordered = |dig: Dig<'_>| -> Vec<String> {
        dig.addresses("shop.example.com", "A").expect("an answer").iter().map(ToString::to_string).collect()
    };
    assert_eq!(ordered(signpost(8053).with("+subnet=192.0.2.0/24")), [virginia, ireland]);
    assert_eq!(ordered(signpost(8053).with("+subnet=198.51.100.0/24")), [ireland, virginia]);
    assert_eq!(ordered(signpost(8053).with("+subnet=203.0.113.0/24")), [ireland, virginia]);
    assert_eq!(ordered(signpost(8054)), [ireland, virginia]);
    for (name, address) in [("blog", "104.16.2.20"), ("pr-17.preview", virginia), ("mqtt", "104.16.3.30")] {
        let addresses = network.dig().address_set(&format!("{name}.example.com"), "A");
        assert_eq!(addresses, Ok(sorted_addresses(&[address])), "{name}");
    }
    let https = signpost(8053).with("+subnet=198.51.100.0/24").query("shop.example.com", "HTTPS").expect("an answer");
    let expected = [format!("1 . alpn=\"h2\" ipv4hint={ireland}"), format!("2 . alpn=\"h2\" ipv4hint={virginia}")];
    assert_eq!(https.data(), expected);
}
