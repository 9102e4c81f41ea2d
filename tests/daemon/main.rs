//! Tests of the running program and its commands. The clusters are manifests or scripted API servers.

mod acme;
mod balancer_names;
mod check;
mod commands;
mod demo;
mod diagnose;
mod directives;
mod dnssec;
mod dump;
mod explain;
mod health;
mod history;
mod hosts;
mod hosts_clients;
mod invalid_manifests;
mod load;
mod location_files;
mod mcs;
mod metrics;
mod not_ready;
mod peers;
mod publish;
mod rate_limit;
mod reload;
mod resolvers;
mod restart;
mod server;
mod signals;
mod snapshots;
mod startup;
mod status_page;
mod system_calls;
mod traffic;
mod transports;
mod views;
mod xdp;

#[test]
#[ignore = "helper process of the other tests"]
fn helper_backend() {
    signpost_testkit::helper_process::run_backend();
}
