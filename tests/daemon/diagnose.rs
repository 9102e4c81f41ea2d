//! `signpost diagnose`: each problem is reported with a hint.

use std::fs;

use signpost_testkit::fixtures::diagnose::{diagnose, findings};
use signpost_testkit::fixtures::three_clusters::ThreeClusters;
use signpost_testkit::scripted_api::{ApiRequest, ObjectKind, ScriptedFault, status_body};
use signpost_testkit::signpost::Signpost;

#[test]
fn each_problem_is_reported() {
    let clusters = ThreeClusters::empty();
    let forbidden = || ScriptedFault::Status(403, "", status_body(403, "Forbidden"));
    // Enough for the attempts of the server and of `diagnose`.
    for _ in 0..200 {
        clusters.apis[1].add_fault(ApiRequest::List(ObjectKind::Service), forbidden());
    }
    clusters.apis[2].set_running(false);
    let mut setup = clusters.setup("");
    setup.sections = "state: {directory: /proc/signpost}\nresolvers: ['127.0.0.1:1']\n".to_owned();
    let signpost = Signpost::start(&setup);
    let (passed, output) = diagnose(&signpost);
    assert!(!passed, "{output}");
    for (verdict, part) in [
        ("FAILED", "state: /proc/signpost is not writable"),
        ("passed", "cluster cluster-1: services may be listed"),
        ("FAILED", "cluster cluster-2: no permission to list services (status 403"),
        ("passed", "cluster cluster-2: endpointslices may be listed"),
        ("FAILED", "cluster cluster-3: its API server does not answer"),
        ("FAILED", "server: cluster-2 is not synced"),
        ("FAILED", "server: cluster-3 is not synced"),
        ("passed", "over TCP"),
        ("WARNED", "ns1.my-federation.my-domain.com. at 127.0.0.1 does not answer"),
        ("WARNED", "the resolver 127.0.0.1:1 does not answer"),
        ("WARNED", "location: clients outside of the clusters do not get the nearest one first"),
        ("WARNED", "location: the distance to cluster-3 is unknown, because the region \"asia\" has no coordinates"),
    ] {
        let count = findings(&output, verdict).iter().filter(|line| line.contains(part)).count();
        assert!(count > 0, "{verdict} {part}: {output}");
        assert!(count == 1 || !part.starts_with("location: "), "the server has the same warnings: {output}");
    }
    let status = signpost.run_command(&["status"]).expect("a status");
    let log = fs::read_to_string(signpost.log_file()).expect("the log is readable");
    for text in [status, log] {
        let found = text.matches("the distance to cluster-3 is unknown").count();
        assert_eq!(found, 1, "{text}");
    }
    // No server answers at the admin address of the configuration.
    let config = signpost.config();
    let text = fs::read_to_string(&config).expect("the configuration is readable");
    let port = signpost.ports.admin.port();
    let text = text.replace(&format!("'127.0.0.1:{port}'}}"), "'127.0.0.1:1'}");
    fs::write(&config, text).expect("the configuration is writable");
    let (_, output) = diagnose(&signpost);
    assert!(findings(&output, "WARNED").iter().any(|line| line.contains("server: not running: ")), "{output}");
    // The configuration is invalid.
    fs::write(&config, "zones: 7\n").expect("the configuration is writable");
    let (passed, output) = diagnose(&signpost);
    assert!(!passed && findings(&output, "FAILED").len() == 1 && output.contains("zones: expected"), "{output}");
}

#[test]
fn failures_of_credentials_have_their_own_advice() {
    let clusters = ThreeClusters::empty();
    let kubeconfig = |number: usize| clusters.directory.path().join(format!("{number}.kubeconfig"));
    let plugin = "exec: {apiVersion: client.authentication.k8s.io/v1, command: sh, args: [-c, 'echo \"session $NAME expired\" >&2; exit 7'], \
                  env: [{name: NAME, value: prod}], interactiveMode: Never}";
    let with_plugin = clusters.apis[0].kubeconfig("good").replace("token: 'good'", plugin);
    fs::write(kubeconfig(1), with_plugin).expect("the directory is writable");
    fs::write(kubeconfig(2), clusters.apis[1].kubeconfig("old")).expect("the directory is writable");
    let signpost = Signpost::start(&clusters.setup(""));
    let (_, output) = diagnose(&signpost);
    for part in [
        "cluster cluster-1: credentials: sh ended with exit status: 7: session prod expired; to test the plugin, run",
        ": NAME=... KUBERNETES_EXEC_INFO='{\"apiVersion\":\"client.authentication.k8s.io/v1\",",
        "}' sh -c 'echo \"session $NAME expired\" >&2; exit 7'",
        "cluster cluster-2: its API server rejects the credentials (status 401): renew",
    ] {
        assert!(findings(&output, "FAILED").iter().any(|line| line.contains(part)), "{part}: {output}");
    }
    let log = signpost.log();
    assert!(log.contains("session prod expired; to test the plugin"), "{log}");
}
