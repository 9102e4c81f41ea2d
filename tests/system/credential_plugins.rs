//! Capabilities of credential plugins (`exec` in a kubeconfig).

use std::fs;

use signpost_testkit::demo::DEADLINE;
use signpost_testkit::fixtures::three_clusters::ThreeClusters;
use signpost_testkit::wait_for;

/// Plugin that copies its process status next to itself, and prints a valid token.
const PLUGIN: &str = r#"cat /proc/$$/status >"$0.draft" && mv "$0.draft" "$0.status"
echo '{"apiVersion":"client.authentication.k8s.io/v1","kind":"ExecCredential","status":{"token":"good"}}'
"#;

/// Returns the ambient capabilities in the content of `/proc/PID/status`.
fn ambient_capabilities(status: &str) -> u64 {
    let digits = status.lines().find_map(|line| line.strip_prefix("CapAmb:\t")).expect("a line with CapAmb");
    u64::from_str_radix(digits, 16).expect("a hexadecimal number")
}

#[test]
fn a_plugin_does_not_inherit_ambient_capabilities() {
    let mut clusters = ThreeClusters::empty();
    clusters.command_prefix = ["setpriv", "--inh-caps=+net_raw", "--ambient-caps=+net_raw"].map(String::from).into();
    let plugin = clusters.directory.path().join("plugin");
    fs::write(&plugin, PLUGIN).expect("the directory is writable");
    let exec = format!(
        "exec: {{apiVersion: client.authentication.k8s.io/v1, command: /bin/sh, args: ['{}'], interactiveMode: Never}}",
        plugin.display()
    );
    let kubeconfig = clusters.apis[0].kubeconfig("good").replace("token: 'good'", &exec);
    fs::write(plugin.with_file_name("1.kubeconfig"), kubeconfig).expect("the directory is writable");

    let signpost = clusters.start();
    let server_status = fs::read_to_string(format!("/proc/{}/status", signpost.id())).expect("the server runs");
    assert_ne!(ambient_capabilities(&server_status), 0);
    let plugin_status = wait_for("a run of the plugin", DEADLINE, || {
        fs::read_to_string(plugin.with_extension("status")).map_err(|error| error.to_string())
    });
    assert_eq!(ambient_capabilities(&plugin_status), 0);
}
