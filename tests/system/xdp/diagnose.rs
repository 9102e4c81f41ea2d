//! The check of `signpost diagnose` for each interface with XDP.

use std::path::Path;

use signpost_testkit::process::command_in;
use signpost_testkit::veth::VethPair;

use super::server::{Files, QUEUES, XdpServer};

/// Runs `signpost diagnose` with this bounding set of capabilities. Returns the findings about XDP.
fn xdp_findings(pair: &VethPair, files: &Files, capabilities: &str) -> Vec<String> {
    let arguments = files.setpriv_arguments(capabilities, "diagnose");
    let output = command_in(Some(&pair.server), Path::new("setpriv"), &arguments).output().expect("the program starts");
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().filter(|line| line.contains("XDP on veth1: ")).map(str::to_owned).collect()
}

/// Returns files without addresses of name servers, so that `diagnose` waits for none of them.
fn files() -> Files {
    let files = Files::new();
    files.write("example.com.zone", "$TTL 3600\n@ SOA ns1 hostmaster 1 7200 900 1209600 300\n@ NS ns1.example.net.\n");
    files.edit_config("admin:", "resolvers: ['127.0.0.1:5300']\nadmin:");
    files
}

#[test]
fn a_usable_interface_passes_and_the_server_keeps_its_program() {
    let pair = VethPair::new(QUEUES);
    let server = XdpServer::start(&pair, files());
    let program = pair.xdp_program();
    let findings = xdp_findings(&pair, &server.files, XdpServer::CAPABILITIES);
    assert_eq!(findings, ["passed  XDP on veth1: driver veth, receive queues: 2, driver mode, no zero copy"]);
    assert_eq!(pair.xdp_program(), program);
}

#[test]
fn a_missing_interface_is_reported() {
    let findings = xdp_findings(&VethPair::unconnected(), &files(), XdpServer::CAPABILITIES);
    assert_eq!(findings, ["FAILED  XDP on veth1: no network interface has this name; see `ip link`"]);
}

#[test]
fn missing_capabilities_are_named() {
    let findings = xdp_findings(&VethPair::new(QUEUES), &files(), "-all,+net_raw,+ipc_lock");
    let warning = findings.iter().find(|line| line.starts_with("WARNED")).expect("a warning");
    for (capability, is_missing) in [("CAP_NET_RAW", false), ("CAP_NET_ADMIN", true), ("CAP_BPF", true)] {
        assert_eq!(warning.contains(capability), is_missing, "{capability} in {warning}");
    }
}
