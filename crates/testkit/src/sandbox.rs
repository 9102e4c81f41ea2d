//! Isolated network and a directory, in which real clients run with their own system resolver.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;

use crate::namespace::NetworkNamespace;
use crate::process::{Process, ProcessOptions, command_in};
use crate::wait_for;

/// Deadline for servers and clients on a loaded machine.
pub const DEADLINE: Duration = Duration::from_secs(90);
/// Address of the system resolver. The test starts it.
pub const RESOLVER: &str = "127.0.9.53";
/// Address of the certificate authority.
const AUTHORITY: &str = "127.0.0.1:14000";

pub struct Sandbox {
    pub namespace: NetworkNamespace,
    pub directory: TempDir,
}

impl Default for Sandbox {
    fn default() -> Sandbox {
        Sandbox::with_namespace(NetworkNamespace::new())
    }
}

impl Sandbox {
    pub fn with_namespace(namespace: NetworkNamespace) -> Sandbox {
        let sandbox = Sandbox { namespace, directory: tempfile::tempdir().expect("a temporary directory") };
        sandbox.write("resolv.conf", &format!("nameserver {RESOLVER}\n"));
        sandbox
    }

    pub fn path(&self, file: &str) -> PathBuf {
        self.directory.path().join(file)
    }

    pub fn write(&self, file: &str, text: &str) {
        fs::write(self.path(file), text).expect("the directory is writable");
    }

    /// Starts a shell command whose system resolver is [`RESOLVER`].
    pub fn spawn(&self, name: &str, command: &str) -> Process {
        let script = format!("mount --bind resolv.conf /etc/resolv.conf && export HOME=$PWD && exec env {command}");
        Process::start(ProcessOptions {
            name,
            program: Path::new("unshare"),
            arguments: vec!["--mount".to_owned(), "sh".to_owned(), "-c".to_owned(), script],
            directory: self.directory.path(),
            namespace: Some(&self.namespace),
        })
    }

    /// Runs a client like [`Sandbox::spawn`] until it ends. Returns its log, as an error if it fails.
    pub fn run_client(&self, name: &str, command: &str) -> Result<String, String> {
        let client = self.spawn(name, command);
        let status = wait_for(&format!("the end of {name}"), DEADLINE, || client.exit_status().ok_or(client.log()));
        if status.success() { Ok(client.log()) } else { Err(client.log()) }
    }

    /// Runs a short shell script and returns its output.
    pub fn shell(&self, script: &str) -> Result<String, String> {
        let mut command = command_in(Some(&self.namespace), Path::new("sh"), &["-ec", script]);
        let output = command.current_dir(self.directory.path()).output().map_err(|error| error.to_string())?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    /// Writes a self-signed certificate to server.pem, and its key to server.pem.key.
    pub fn create_certificate(&self, alternative_name: &str) {
        self.shell(&format!(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=test \
             -addext subjectAltName={alternative_name} -out server.pem -keyout server.pem.key"
        ))
        .expect("openssl creates a certificate");
    }

    /// Waits until `server` accepts TCP connections at `address`.
    pub fn wait_for_listener(&self, server: &Process, address: &str) {
        wait_for(&format!("a listener on {address}"), DEADLINE, || {
            server.check_running().unwrap_or_else(|ended| panic!("{ended}"));
            self.shell(&format!("ss --listening --tcp --numeric | grep --fixed-strings '{address} '"))
        });
    }

    /// Starts the certificate authority Pebble. Returns it with the start of a command for its client lego.
    pub fn start_pebble(&self) -> (Process, String) {
        self.create_certificate("IP:127.0.0.1");
        let config = serde_json::json!({"pebble": {
            "listenAddress": AUTHORITY, "certificate": "server.pem", "privateKey": "server.pem.key",
        }});
        self.write("pebble.json", &config.to_string());
        // Without these variables, Pebble waits and refuses requests at random.
        let command =
            format!("PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config pebble.json -dnsserver {RESOLVER}:53");
        let authority = self.spawn("pebble", &command);
        self.wait_for_listener(&authority, AUTHORITY);
        let lego = format!(
            "LEGO_CA_CERTIFICATES=server.pem RFC2136_SEQUENCE_INTERVAL=1 RFC2136_POLLING_INTERVAL=1 \
             lego --server https://{AUTHORITY}/dir --accept-tos --email admin@example.com --dns rfc2136"
        );
        (authority, lego)
    }
}
