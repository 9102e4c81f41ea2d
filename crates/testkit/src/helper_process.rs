//! Helper processes: ignored tests of the test program that other tests start as separate processes.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

use crate::namespace::NetworkNamespace;
use crate::process::{Process, ProcessOptions};
use crate::signpost::START_TIMEOUT;
use crate::wait_for;

/// Line that a helper process prints when its listener is open.
const LISTENING: &str = "listening";

/// Starts the ignored test `test` in the namespace and waits until it listens. `setting` is an environment
/// variable in the form `NAME=VALUE`. The log in `directory` has the name `name`.
pub fn start_helper(test: &str, setting: &str, name: &str, directory: &Path, namespace: &NetworkNamespace) -> Process {
    // The log of an earlier process also contains the line that this function waits for.
    let _ = fs::remove_file(directory.join(format!("{name}.log")));
    let test_program = std::env::current_exe().expect("the path of the test program is known");
    let arguments = [setting, &test_program.display().to_string(), "--ignored", "--exact", "--nocapture", test];
    let process = Process::start(ProcessOptions {
        name,
        program: Path::new("/usr/bin/env"),
        arguments: arguments.map(str::to_owned).to_vec(),
        directory,
        namespace: Some(namespace),
    });
    wait_for(&format!("the listener of {name}"), START_TIMEOUT, || match process.log() {
        log if log.contains(LISTENING) => Ok(()),
        log => process.check_running().and(Err(log)),
    });
    process
}

/// Opens the listener of a helper process and reports it to [`start_helper`].
pub fn bind_listener(address: SocketAddr) -> TcpListener {
    let listener = TcpListener::bind(address).unwrap_or_else(|error| panic!("cannot listen on {address}: {error}"));
    println!("{LISTENING}");
    listener
}

/// Starts a TCP backend at `address`. The test program must have an ignored test with the name `helper_backend` that
/// calls [`run_backend`].
pub fn start_backend(namespace: &NetworkNamespace, directory: &Path, name: &str, address: &str) -> Process {
    start_helper("helper_backend", &format!("BACKEND={address}"), name, directory, namespace)
}

/// Runs a backend that accepts and closes TCP connections.
pub fn run_backend() {
    let address = std::env::var("BACKEND").expect("BACKEND contains an address");
    bind_listener(address.parse().expect("BACKEND contains an address")).incoming().for_each(drop);
}
