//! Tests of the program with real API servers.

mod acme;
mod federation;
mod hosts;
mod identity;
mod kube_source;
mod mcs_conformance;
mod mixed_versions;
mod night;
mod peers;
mod publish;
mod registration;
mod setup;
mod shared;
mod test_bed;
mod traefik;
mod voting;

#[test]
#[ignore = "helper process of the other tests"]
fn helper_backend() {
    signpost_testkit::helper_process::run_backend();
}

#[test]
#[ignore = "helper process of the other tests"]
fn helper_relay() {
    signpost_testkit::tunnel::run_relay();
}
