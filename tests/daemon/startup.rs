//! Start errors: the program prints one sentence and exits with code 1.

use std::fs;
use std::net::{TcpListener, UdpSocket};

use signpost_testkit::demo::{Demo, demo_on_free_ports, run, start_error};

#[test]
fn an_occupied_port_is_reported() {
    let (demo, ports) = demo_on_free_ports();
    let message =
        |address: &str, key: &str| format!("signpost: another process listens on {address}; stop it or change {key}\n");
    {
        let _udp = UdpSocket::bind(("127.0.0.1", ports.external)).expect("the port is free");
        assert_eq!(start_error(&demo, &[]), message(&format!("127.0.0.1:{}/udp", ports.external), "listeners"));
    }
    {
        let _tcp = TcpListener::bind(("127.0.0.1", ports.internal)).expect("the port is free");
        assert_eq!(start_error(&demo, &[]), message(&format!("127.0.0.1:{}/tcp", ports.internal), "listeners"));
    }
    let _tcp = TcpListener::bind(("127.0.0.1", ports.admin)).expect("the port is free");
    assert_eq!(start_error(&demo, &[]), message(&format!("127.0.0.1:{}/tcp", ports.admin), "admin.address"));
}

#[test]
fn an_address_of_another_host_is_reported() {
    let (demo, ports) = demo_on_free_ports();
    // Hosts never have the documentation address 192.0.2.1 (RFC 5737).
    demo.edit_config(&format!("127.0.0.1:{}", ports.external), "192.0.2.1:5353");
    let want = "signpost: no network interface has the address 192.0.2.1; add it to one or change listeners\n";
    assert_eq!(start_error(&demo, &[]), want);
}

#[test]
fn errors_in_zone_files_are_reported() {
    let (demo, _) = demo_on_free_ports();
    let zone = demo.path().join("zones/my-federation.my-domain.com.zone");
    let text = fs::read_to_string(&zone).expect("the demo has this file");
    fs::write(&zone, text.replacen("127.0.0.1", "127.0.0", 1)).expect("the test directory is writable");
    let line = text.lines().position(|line| line.contains("127.0.0.1")).expect("the zone file has this address") + 1;
    assert_eq!(
        start_error(&demo, &[]),
        format!(
            "signpost: config/../zones/my-federation.my-domain.com.zone:{line}: the address \"127.0.0\" is wrong: \
             expected an IPv4 address like 192.0.2.1\n"
        )
    );
    fs::remove_file(&zone).expect("the test directory is writable");
    let position = position(&demo, "../zones/");
    assert_eq!(
        start_error(&demo, &[]),
        format!(
            "signpost: config/demo.yaml:{position}: zones[0].file: the zone file \
             \"config/../zones/my-federation.my-domain.com.zone\": No such file or directory (os error 2)\n"
        )
    );
}

/// Returns the line and column of a text in the configuration.
fn position(demo: &Demo, text: &str) -> String {
    let config = demo.read_config();
    let found = config.lines().enumerate().find_map(|(n, line)| Some((n + 1, line.find(text)? + 1)));
    let (line, column) = found.unwrap_or_else(|| panic!("{text} is not in {config}"));
    format!("{line}:{column}")
}

#[test]
fn errors_in_cluster_sources_are_reported() {
    let (demo, _) = demo_on_free_ports();
    let valid = demo.read_config();
    let with = |source: &str| demo.write_config(&valid.replace("manifests: demo/cluster-2", source));
    with("manifests: demo/cluster-9");
    assert_eq!(
        start_error(&demo, &[]),
        format!(
            "signpost: config/demo.yaml:{}: clusters[1].manifests: the manifest directory \"config/demo/cluster-9\": \
             No such file or directory (os error 2)\n",
            position(&demo, "demo/cluster-9")
        )
    );
    with("kubeconfig: {file: nowhere.kubeconfig}");
    assert_eq!(
        start_error(&demo, &[]),
        format!(
            "signpost: config/demo.yaml:{}: clusters[1].kubeconfig.file: the kubeconfig \"config/nowhere.kubeconfig\": \
             No such file or directory (os error 2)\n",
            position(&demo, "nowhere.kubeconfig")
        )
    );
    with("kubeconfig: {file: example.kubeconfig, context: other}");
    assert_eq!(
        start_error(&demo, &[]),
        "signpost: cluster cluster-2: kubeconfig config/example.kubeconfig has no context \"other\" (available: cluster-2)\n"
    );
    fs::write(demo.path().join("config/broken.kubeconfig"), "clusters: [\n").expect("the test directory is writable");
    with("kubeconfig: {file: broken.kubeconfig}");
    let message = start_error(&demo, &[]);
    let start = "signpost: cluster cluster-2: kubeconfig config/broken.kubeconfig: not a valid kubeconfig: error at line 1, column ";
    assert!(message.starts_with(start) && message.lines().count() == 1, "{message}");
    with("inCluster: true");
    let message = start_error(&demo, &[]);
    let start = "signpost: cluster cluster-2: not in a pod with a service account: ";
    assert!(message.starts_with(start) && message.lines().count() == 1, "{message}");
}

#[test]
fn errors_in_the_configuration_and_arguments_are_reported() {
    let (demo, _) = demo_on_free_ports();
    demo.edit_config("ttl: 180", "ttl: 1");
    let (line, column) = position(&demo, "ttl: 1")
        .split_once(':')
        .map(|(l, c)| (l.to_owned(), c.to_owned()))
        .expect("a line and a column");
    let column = column.parse::<usize>().expect("a number") + "ttl: ".len();
    let want = format!("signpost: config/demo.yaml:{line}:{column}: zones[0].ttl: 1 is out of range: 5 to 86400 s\n");
    assert_eq!(start_error(&demo, &[]), want);
    fs::remove_file(demo.config()).expect("the test directory is writable");
    let want = "signpost: config/demo.yaml: cannot be read: No such file or directory (os error 2)\n";
    assert_eq!(start_error(&demo, &[]), want);
    let output = run(demo.path(), &[], &["serve"]);
    assert_eq!(output.status.code(), Some(1));
    let error = String::from_utf8(output.stderr).expect("text");
    assert!(error.contains("has no signpost.yaml: name a file with --config"), "{error}");
    let output = run(demo.path(), &[], &["serve", "--zone", "a_b", "--context", "a"]);
    assert_eq!(output.status.code(), Some(2), "the command line is invalid");
    let output = run(demo.path(), &[], &["serve", "--config", "x", "--log", "a=b=c"]);
    assert_eq!(output.status.code(), Some(1));
    let error = String::from_utf8(output.stderr).expect("text");
    assert!(error.starts_with("signpost: --log a=b=c: "), "{error}");
}

#[test]
fn help_and_version_are_printed() {
    let demo = Demo::new();
    let text = |arguments: &[&str]| {
        let output = run(demo.path(), &[], arguments);
        assert_eq!(output.status.code(), Some(0));
        String::from_utf8(output.stdout).expect("text")
    };
    let all = text(&["--help"]);
    for word in ["serve", "check", "dig -p 8053 @127.0.0.1", "serve --zone fed.example.com"] {
        assert!(all.contains(word), "{word}: {all}");
    }
    let serve = text(&["serve", "--help"]);
    for word in ["--config <FILE>", "SIGNPOST_CONFIG", "--log-format", "json", "SIGHUP", "config/reference.yaml"] {
        assert!(serve.contains(word), "{word}: {serve}");
    }
    assert!(text(&["check", "--help"]).contains("Exits with 1"));
    assert_eq!(text(&["--version"]), format!("signpost {}\n", env!("CARGO_PKG_VERSION")));
}
