//! Starts without snapshots, like that of a new pod, which copy the snapshots of a running instance (`state.copyFrom`).

use std::fs;
use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use signpost_testkit::demo::DEADLINE;
use signpost_testkit::fixtures::three_clusters::{CLUSTERS, ThreeClusters, address, answer, expect_answer};
use signpost_testkit::signpost::{Ports, Setup, Signpost, http_get};
use signpost_testkit::{check_equal, free_port, loopback, wait_for, web};

/// Value of `limits.syncWait` that no test outlasts. A start that waits for the wrong cluster fails the test.
const FOR_EVER: Duration = Duration::from_secs(600);

/// Returns the configuration of an instance that has the state directory `name`, and copies from `sibling`.
fn new_pod(federation: &ThreeClusters, name: &str, sibling: impl ToString) -> Setup {
    let directory = federation.directory.path().join(name);
    let sections = format!("state: {{directory: '{}', copyFrom: '{}'}}\n", directory.display(), sibling.to_string());
    Setup { sections, sync_wait: FOR_EVER, ..federation.setup("") }
}

fn wait_for_list(signpost: &Signpost, cluster: &str, expected: Value) {
    wait_for(&format!("the state of {cluster}"), DEADLINE, || {
        let response = http_get(signpost.ports.admin, "/snapshots").map_err(|error| error.to_string())?;
        let (_, body) = response.split_once("\r\n\r\n").ok_or("no body")?;
        let list: Value = serde_json::from_str(body).map_err(|error| error.to_string())?;
        check_equal(&list[cluster], &expected)
    });
}

fn assert_answer(signpost: &Signpost, name: &str, address: String) {
    assert_eq!(answer(signpost, name), Ok(("NOERROR".to_owned(), vec![address])), "{name}");
}

#[test]
fn new_pods_know_a_cluster_whose_api_server_is_down() {
    let federation = ThreeClusters::with_services();
    federation.apis[1].set_nodes(&[("us-east", "us-east-b")]);
    let with_region_from_nodes = |mut setup: Setup| {
        setup.clusters[1].region.clear();
        setup
    };
    let mut running = Signpost::start(&with_region_from_nodes(Setup { sync_wait: DEADLINE, ..federation.setup("") }));
    wait_for("a snapshot with the location from the nodes", DEADLINE, || {
        check_equal(fs::read_to_string(federation.snapshot(2)).unwrap_or_default().contains("us-east-b"), true)
    });
    federation.run_only(&[1, 3]);

    // The second new pod gets the data from the first one, which has never read the cluster either.
    for name in ["first", "second"] {
        wait_for_list(&running, "cluster-2", json!({"isSynced": true, "isRead": false, "hasSnapshot": true}));
        let next = Signpost::start(&with_region_from_nodes(new_pod(&federation, name, running.ports.admin)));
        assert_answer(&next, "only-2", address(2, 1));
        let status = next.run_command(&["status"]).expect("a status");
        assert!(status.contains("us-east us-east-b"), "{status}");
        std::mem::replace(&mut running, next).stop();
    }

    let forgetful =
        Signpost::start(&Setup { sync_wait: Duration::from_secs(1), ..new_pod(&federation, "third", "none") });
    expect_answer(&forgetful, "only-2", "SERVFAIL", &[]);
}

#[test]
fn a_new_pod_waits_only_for_the_clusters_that_its_sibling_reads() {
    let federation = ThreeClusters::with_services();
    federation.run_only(&[1, 2]);
    let sibling = federation.start();
    wait_for_list(&sibling, "cluster-1", json!({"isSynced": true, "isRead": true, "hasSnapshot": true}));
    wait_for_list(&sibling, "cluster-3", json!({"isSynced": false, "isRead": false, "hasSnapshot": false}));

    // The sibling takes a minute to notice the silence.
    federation.apis[0].set_frozen(true);
    federation.set_addresses(9);
    let [external, internal, admin] = [(); 3].map(|()| loopback(free_port()));
    let setup = new_pod(&federation, "new", sibling.ports.admin);
    let new = Signpost::spawn(&setup, Ports { external, internal, admin }, None);
    let wait_for_readiness = |expected: &str| {
        wait_for(expected, DEADLINE, || {
            let response = http_get(admin, "/readyz").map_err(|error| error.to_string())?;
            if response.ends_with(&format!("\r\n\r\n{expected}\n")) { Ok(()) } else { Err(response) }
        });
    };
    wait_for_readiness("cluster-1: not synced");
    assert!(new.log().contains("restored from snapshot cluster=cluster-1"), "{}", new.log());
    federation.apis[0].set_frozen(false);
    wait_for_readiness("ok");
    expect_answer(&new, "only-1", "NOERROR", &[address(1, 9)]);
}

#[test]
fn only_the_snapshots_of_configured_clusters_are_served() {
    let federation = ThreeClusters::with_services();
    federation.write_snapshots();
    fs::copy(federation.snapshot(1), federation.snapshot(4)).expect("the directory is writable");
    let signpost = federation.start();
    let get = |cluster: &str| http_get(signpost.ports.admin, &format!("/snapshots/{cluster}")).expect("a response");
    let snapshot = get("cluster-1");
    assert!(snapshot.starts_with("HTTP/1.1 200 ") && snapshot.contains(&address(1, 1)), "{snapshot}");
    assert!(get("cluster-4").starts_with("HTTP/1.1 404 "));
    assert!(get("no.label").starts_with("HTTP/1.1 400 "));
}

#[test]
fn own_snapshots_are_not_replaced_by_copies() {
    let federation = ThreeClusters::with_services();
    federation.write_snapshots();
    let (requests, received) = mpsc::channel();
    let sibling = scripted_sibling(move |path| {
        requests.send(path.to_owned()).expect("the test still runs");
        None
    });
    let _signpost = Signpost::start(&new_pod(&federation, "state", sibling));
    assert_eq!(received.try_recv().ok(), None);
}

/// Starts a sibling that lists all clusters as unreachable, and returns the result of `snapshot` for their paths.
fn scripted_sibling(mut snapshot: impl FnMut(&str) -> Option<Vec<u8>> + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind(loopback(0)).expect("a free port");
    let address = listener.local_addr().expect("an address");
    let entry = json!({"isSynced": true, "isRead": false, "hasSnapshot": true, "fromNewerVersion": 1});
    let list = json!({"cluster-1": entry, "cluster-2": entry, "cluster-3": entry}).to_string();
    web::serve(listener, move |path| if path == "/snapshots" { Some(list.clone().into()) } else { snapshot(path) });
    address
}

/// Starts an instance that copies from `sibling`, and checks its log and that it answers with the current data.
fn check_start(federation: &ThreeClusters, sibling: SocketAddr, expected_log: &[&str]) {
    federation.set_addresses(9);
    let signpost = Signpost::start(&new_pod(federation, "new", sibling));
    for cluster in CLUSTERS {
        expect_answer(&signpost, &format!("only-{cluster}"), "NOERROR", &[address(cluster, 9)]);
    }
    let log = fs::read_to_string(signpost.log_file()).expect("the log is readable");
    for expected in expected_log {
        assert!(log.contains(expected), "{expected}: {log}");
    }
}

#[test]
fn damaged_empty_and_newer_copies_do_not_prevent_the_start() {
    let federation = ThreeClusters::with_services();
    federation.write_snapshots();
    let original = fs::read_to_string(federation.snapshot(1)).expect("the snapshot exists");
    let mut has_failed = false;
    let sibling = scripted_sibling(move |path| match path {
        // A failed request is repeated.
        _ if !std::mem::replace(&mut has_failed, true) => None,
        "/snapshots/cluster-1" => Some(original.replace("only-1", "only-0").into()),
        "/snapshots/cluster-2" => Some(Vec::new()),
        _ => Some(b"{\"header\":{\"format\":2}}\n".into()),
    });
    let expected = [
        "cluster-1.snapshot error=\"is damaged",
        "cluster-2.snapshot error=\"is not a snapshot",
        "cluster-3.snapshot error=\"has format 2",
    ];
    check_start(&federation, sibling, &expected);
}

#[test]
fn a_slow_sibling_does_not_prevent_the_start() {
    let listener = TcpListener::bind(loopback(0)).expect("a free port");
    let sibling = listener.local_addr().expect("an address");
    thread::spawn(move || {
        let mut connections = listener.incoming().flatten();
        let _silent = connections.next();
        let mut slow = connections.next().expect("the request is repeated");
        slow.write_all(b"HTTP/1.1 200 OK\r\n\r\n").expect("the client reads");
        while slow.write_all(b" ").is_ok() {
            thread::sleep(Duration::from_millis(200));
        }
    });
    check_start(&ThreeClusters::with_services(), sibling, &["starting without snapshots"]);
}

#[test]
fn the_first_pod_starts_without_a_sibling() {
    check_start(&ThreeClusters::with_services(), loopback(free_port()), &["starting without snapshots"]);
}
