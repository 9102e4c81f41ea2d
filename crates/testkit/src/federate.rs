//! `signpost federate` as a separate process.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::{Cluster, User};
use crate::process::{Process, ProcessOptions};
use crate::signpost::{START_TIMEOUT, ZONE, http_get, program};
use crate::{free_port, loopback, try_wait_for, wait_for};

/// Longest time from SIGTERM to the end of the process.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// Name of the configuration file.
const CONFIG_FILE: &str = "federate.yaml";

/// Running `signpost federate`.
pub struct Federate {
    process: Process,
    admin: SocketAddr,
    directory: TempDir,
}

impl Federate {
    /// Starts the program with administrator permissions and waits until it has read the federation API. `settings`
    /// contains further keys of the configuration in YAML, each on its own line.
    pub fn start(api: &Cluster, members: &[Cluster], settings: &str) -> Federate {
        let federate = Federate::spawn(api, members, settings);
        wait_for("signpost federate to be ready", START_TIMEOUT, || {
            federate.check_running().unwrap_or_else(|ended| panic!("{ended}"));
            federate.check_ready()
        });
        federate
    }

    /// Starts the program and does not wait until it is ready.
    pub fn spawn(api: &Cluster, members: &[Cluster], settings: &str) -> Federate {
        let directory = tempfile::tempdir().expect("the temporary directory is writable");
        let admin = loopback(free_port());
        let config = directory.path().join(CONFIG_FILE);
        fs::write(&config, configuration(api, members, admin) + settings).expect("the directory is writable");
        let process = Process::start(ProcessOptions {
            name: "federate",
            program: Path::new(program()),
            arguments: ["federate", "--config", &config.display().to_string()].map(String::from).to_vec(),
            directory: directory.path(),
            namespace: None,
        });
        Federate { process, admin, directory }
    }

    /// Returns an error until the program has read the federation API.
    pub fn check_ready(&self) -> Result<(), String> {
        self.get("/readyz").map(drop)
    }

    pub fn status(&self) -> Value {
        self.try_status().unwrap_or_else(|error| panic!("{error}"))
    }

    /// Returns an error while the program is starting or very busy.
    pub fn try_status(&self) -> Result<Value, String> {
        serde_json::from_str(&self.get("/status")?).map_err(|error| error.to_string())
    }

    /// Returns the body of a successful response.
    pub fn get(&self, path: &str) -> Result<String, String> {
        let response = http_get(self.admin, path).map_err(|error| error.to_string())?;
        match response.split_once("\r\n\r\n") {
            Some((head, body)) if head.starts_with("HTTP/1.1 200 ") => Ok(body.to_owned()),
            Some(_) | None => Err(response),
        }
    }

    /// Runs `signpost federate plan` and returns its output.
    pub fn plan(&self) -> String {
        let mut command = Command::new(program());
        command.args(["federate", "plan", "--config"]).arg(self.directory.path().join(CONFIG_FILE));
        let output = command.output().expect("the program starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Returns an error with the end of the log if the process has ended.
    pub fn check_running(&self) -> Result<(), String> {
        self.process.check_running()
    }

    /// Sends SIGTERM and waits for the end. Panics if the exit code is not 0.
    pub fn stop(self) {
        let status = self.process.terminate(STOP_TIMEOUT);
        assert!(status.success(), "signpost federate ended with {status} after SIGTERM:\n{}", self.process.log());
    }
}

impl Drop for Federate {
    /// Lets the program release its Lease. Otherwise, the program of the next test would wait 15 s for it.
    fn drop(&mut self) {
        self.process.signal(Signal::TERM);
        // Dropping the process kills it if it still runs.
        let _ = try_wait_for(STOP_TIMEOUT, || self.process.exit_status().ok_or_else(String::new));
    }
}

fn configuration(api: &Cluster, members: &[Cluster], admin: SocketAddr) -> String {
    let members = members.iter().map(|member| {
        let kubeconfig = member.kubeconfig_for(User::Admin);
        format!("- {{name: {}, kubeconfig: {{file: '{}'}}}}\n", member.name, kubeconfig.display())
    });
    format!(
        "zone: {ZONE}\napi: {{kubeconfig: {{file: '{}'}}}}\nadmin: {{address: '{admin}'}}\nclusters:\n{}",
        api.kubeconfig_for(User::Admin).display(),
        members.collect::<String>()
    )
}
