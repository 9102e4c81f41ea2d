//! Start errors that depend on capabilities and settings of the kernel.

use std::fs;

use signpost_testkit::demo::{demo_on_free_ports, start_error};

#[test]
fn a_missing_privilege_for_a_port_is_reported() {
    let start = fs::read_to_string("/proc/sys/net/ipv4/ip_unprivileged_port_start").expect("the kernel is Linux");
    assert_eq!(
        start.trim(),
        "1024",
        "unprivileged processes may use port 53 on this machine, so the test is not possible"
    );
    let (demo, ports) = demo_on_free_ports();
    demo.edit_config(&format!(":{}\"", ports.external), ":53\"");
    let want = "signpost: no permission to listen on 127.0.0.1:53/udp: a port below 1024 needs CAP_NET_BIND_SERVICE; \
                grant it or give listeners a port from 1024 on\n";
    // Root without capabilities can still read the test's directory. Other users have no capabilities.
    let without: &[&str] = match rustix::process::geteuid().is_root() {
        true => &["setpriv", "--bounding-set=-all", "--inh-caps=-all"],
        false => &[],
    };
    assert_eq!(start_error(&demo, without), want);
}
