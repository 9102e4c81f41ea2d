//! Code that tests and benchmarks share: Kubernetes clusters, DNS servers, resolvers, proxies, DNS clients and load.
//!
//! Each program has its own ports and directory, and a deadline for its start. It ends with the test, even if
//! the test panics.
//!
//! This crate runs Signpost only as a process, so a change of the root package does not rebuild it. The server
//! without sockets is in `signpost_core::test_support`.

pub mod application;
pub mod bench;
pub mod browser;
pub mod bulk;
pub mod client;
pub mod cluster;
pub mod delays;
pub mod demo;
pub mod dig;
pub mod federate;
pub mod fixtures;
pub mod frames;
pub mod gateway;
pub mod helper_process;
pub mod image;
mod kubectl;
pub mod namespace;
pub mod nodes;
pub mod peers;
pub mod process;
pub mod protobuf;
pub mod proxy;
pub mod resolvers;
pub mod sandbox;
pub mod scripted_api;
pub mod shared;
pub mod signpost;
pub mod source_code;
pub mod tunnel;
pub mod validators;
pub mod veth;
pub mod voting;
pub mod web;

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

/// Shortest pause between two checks of a condition.
const MIN_PAUSE: Duration = Duration::from_millis(20);
/// Longest pause of [`wait_for`].
const MAX_WAIT_PAUSE: Duration = Duration::from_millis(1500);
/// Longest pause of [`assert_holds`], which must also notice short violations.
const MAX_HOLD_PAUSE: Duration = Duration::from_millis(250);

static HAS_BACKOFF: AtomicBool = AtomicBool::new(true);

/// Makes all waits of this process check every 20 ms. Benchmarks need this if they measure the duration of a wait.
pub fn disable_backoff() {
    HAS_BACKOFF.store(false, Ordering::Relaxed);
}

/// Returns the pause after a check. Many checks start a program such as kubectl, and would keep a core busy. The pause
/// therefore grows with the cost of the check, but extends the whole wait by at most a third.
fn backoff(wait_start: Instant, check_start: Instant, max: Duration) -> Duration {
    if !HAS_BACKOFF.load(Ordering::Relaxed) {
        return MIN_PAUSE;
    }
    (15 * check_start.elapsed()).min(wait_start.elapsed() / 3).min(max).max(MIN_PAUSE)
}

/// Repeats `check` until it returns a value. Panics with its last error after `timeout`. `expected` completes
/// the sentence "timeout while waiting for ...".
pub fn wait_for<T>(expected: &str, timeout: Duration, check: impl FnMut() -> Result<T, String>) -> T {
    try_wait_for(timeout, check)
        .unwrap_or_else(|error| panic!("timeout after {timeout:?} while waiting for {expected}; last error: {error}"))
}

/// Repeats `check` until it returns a value. Returns its last error after `timeout`.
pub fn try_wait_for<T>(timeout: Duration, mut check: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let start = Instant::now();
    loop {
        let check_start = Instant::now();
        match (check(), timeout.checked_sub(start.elapsed())) {
            (Ok(value), _) => return Ok(value),
            (Err(error), None) => return Err(error),
            (Err(_), Some(left)) => thread::sleep(backoff(start, check_start, left.min(MAX_WAIT_PAUSE))),
        }
    }
}

/// Repeats `check` for `duration` and panics if it returns an error.
pub fn assert_holds(expected: &str, duration: Duration, mut check: impl FnMut() -> Result<(), String>) {
    let start = Instant::now();
    while start.elapsed() < duration {
        let check_start = Instant::now();
        if let Err(error) = check() {
            panic!("expected for {duration:?}: {expected}; failed after {:?}: {error}", start.elapsed());
        }
        thread::sleep(backoff(start, check_start, MAX_HOLD_PAUSE));
    }
}

/// Returns an error with both values if they differ. Intended for [`wait_for`] and [`assert_holds`].
pub fn check_equal<T: PartialEq + std::fmt::Debug>(actual: T, expected: T) -> Result<(), String> {
    if actual == expected { Ok(()) } else { Err(format!("got {actual:?}, expected {expected:?}")) }
}

/// Returns a port of 127.0.0.1 that is free for UDP and TCP. Each call in this process returns a different
/// port.
///
/// Linux gives the ports from 32768 to sockets without a fixed port. This function returns lower ports, so that no
/// client takes the port before the caller uses it. Another process can still take it. Callers therefore repeat a
/// failed start with another port.
pub fn free_port() -> u16 {
    first_free_port(1)
}

/// Returns the first of `count` consecutive ports for which the description of [`free_port`] holds.
pub fn first_free_port(count: u16) -> u16 {
    const PORTS: Range<u16> = 12_000..32_000;
    static CALLS: AtomicU32 = AtomicU32::new(0);
    // Test programs that run at the same time start at different ports.
    let start = std::process::id().wrapping_mul(997);
    let is_free =
        |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok() && UdpSocket::bind(("127.0.0.1", port)).is_ok();
    PORTS
        .map(|_| {
            let call = CALLS.fetch_add(u32::from(count), Ordering::Relaxed);
            let offset = start.wrapping_add(call) % u32::from(PORTS.end - PORTS.start);
            PORTS.start + u16::try_from(offset).expect("less than the number of ports")
        })
        .find(|first| first + count <= PORTS.end && (*first..first + count).all(is_free))
        .expect("ports are free for both UDP and TCP")
}

/// Returns the address 127.0.0.1 with this port.
pub fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// Returns the root directory of the repository.
pub fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate is in crates/testkit")
}
