//! Tunnel from a network namespace to an address on this machine's loopback interface. It uses a Unix socket,
//! which does not depend on the network namespace.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::unix::net::{UnixListener, UnixStream};
use std::thread;

use tempfile::TempDir;

use crate::helper_process::{bind_listener, start_helper};
use crate::loopback;
use crate::namespace::NetworkNamespace;
use crate::process::Process;
use crate::proxy::PausableProxy;

pub struct Tunnel {
    /// Address of the tunnel in the namespace.
    pub address: SocketAddr,
    /// Proxy between the tunnel and the upstream server.
    pub proxy: PausableProxy,
    _relay: Process,
    _directory: TempDir,
}

impl Tunnel {
    /// Starts a tunnel from `port` in the namespace to `upstream`. The test program must have an ignored test
    /// with the name `helper_relay` that calls [`run_relay`].
    pub fn start(namespace: &NetworkNamespace, upstream: SocketAddr, port: u16) -> Tunnel {
        let proxy = PausableProxy::start(upstream);
        let directory = tempfile::tempdir().expect("the temporary directory is writable");
        let path = directory.path().join("tunnel.sock");
        let listener = UnixListener::bind(&path).expect("the directory is writable");
        let proxy_address = proxy.address;
        // The thread ends with the test process.
        thread::spawn(move || {
            for inside in listener.incoming() {
                let (Ok(inside), Ok(outside)) = (inside, TcpStream::connect(proxy_address)) else { return };
                join(inside, outside);
            }
        });
        let setting = format!("RELAY={port} {}", path.display());
        let relay = start_helper("helper_relay", &setting, "relay", directory.path(), namespace);
        Tunnel { address: loopback(port), proxy, _relay: relay, _directory: directory }
    }
}

/// Runs the part of the tunnel that is in the namespace.
pub fn run_relay() {
    let setting = std::env::var("RELAY").expect("RELAY contains a port and a path");
    let (port, path) = setting.split_once(' ').expect("RELAY contains a port and a path");
    for inside in bind_listener(loopback(port.parse().expect("RELAY starts with a port"))).incoming() {
        let (Ok(inside), Ok(outside)) = (inside, UnixStream::connect(path)) else { continue };
        join(outside, inside);
    }
}

/// Copies data in both directions until one side closes. Each direction has its own thread.
fn join(unix: UnixStream, tcp: TcpStream) {
    // Nagle's algorithm would add 40 ms to many requests.
    let _ = tcp.set_nodelay(true);
    let (Ok(unix_clone), Ok(tcp_clone)) = (unix.try_clone(), tcp.try_clone()) else { return };
    thread::spawn(move || {
        copy(&unix, &tcp);
        let _ = tcp.shutdown(Shutdown::Write);
    });
    thread::spawn(move || {
        copy(&tcp_clone, &unix_clone);
        let _ = unix_clone.shutdown(Shutdown::Write);
    });
}

fn copy(mut from: impl Read, mut to: impl Write) {
    let mut buffer = [0; 16 * 1024];
    while let Ok(read @ 1..) = from.read(&mut buffer) {
        if to.write_all(&buffer[..read]).is_err() {
            return;
        }
    }
}
