//! Tests of the program beside other software and the kernel: resolvers, clients, a browser, namespaces, XDP.
//!
//! Tests that measure delays or depend on the clock are also here.

mod alerts;
#[path = "../case_runner/mod.rs"]
mod case_runner;
mod cases;
mod credential_plugins;
mod demo;
mod diagnose;
mod directives;
mod dnssec;
mod dump;
mod health;
mod history;
mod hosts;
mod hosts_clients;
mod not_ready;
mod rate_limit;
mod resolvers;
mod restart;
mod snapshots;
mod startup;
mod status_page;
mod system_calls;
mod traffic;
mod transports;
mod xdp;

#[test]
#[ignore = "helper process of the other tests"]
fn helper_backend() {
    signpost_testkit::helper_process::run_backend();
}
