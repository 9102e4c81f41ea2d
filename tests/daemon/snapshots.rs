//! Starts of the real program with snapshots of an earlier process, while the test controls which API servers
//! are running.

use std::fs;
use std::path::Path;

use serde_json::json;
use signpost::files::snapshot::{self, SnapshotDraft};
use signpost_core::model::Label;
use signpost_testkit::client::DnsClient;
use signpost_testkit::demo::DEADLINE;
use signpost_testkit::fixtures::three_clusters::{CLUSTERS, ThreeClusters, address, answer, expect_answer, metrics};
use signpost_testkit::scripted_api::{ApiRequest, ObjectKind};
use signpost_testkit::signpost::{Signpost, ZONE, http_get, metric};
use signpost_testkit::{check_equal, wait_for};

fn is_from_snapshot(signpost: &Signpost, cluster: usize) -> Option<bool> {
    metric(&metrics(signpost), &format!("signpost_cluster_from_snapshot{{cluster=\"cluster-{cluster}\"}}"))
        .map(|value| value == 1.0)
}

/// Change of the snapshots before a start. Unusable snapshots have an expected text in the log.
struct SnapshotCase {
    prepare: fn(&ThreeClusters, usize),
    expected_log: Option<&'static str>,
}

/// Starts with all, two or no running API servers. Their addresses differ from those in the snapshots.
fn test_starts(case: &SnapshotCase) {
    for down in [&[][..], &[2], &CLUSTERS] {
        let federation = ThreeClusters::with_services();
        federation.write_snapshots();
        federation.set_addresses(9);
        CLUSTERS.iter().for_each(|cluster| (case.prepare)(&federation, *cluster));
        let up: Vec<usize> = CLUSTERS.into_iter().filter(|cluster| !down.contains(cluster)).collect();
        federation.run_only(&up);
        let signpost = federation.start();
        let log = signpost.log();
        assert_eq!(case.expected_log.map(|text| log.contains(text)), case.expected_log.map(|_| true), "{log}");
        let has_snapshots =
            case.expected_log.is_none() && CLUSTERS.iter().all(|cluster| federation.snapshot(*cluster).is_file());
        let mut all = Vec::new();
        for cluster in CLUSTERS {
            let only = format!("only-{cluster}");
            match (up.contains(&cluster), has_snapshots) {
                (true, _) => {
                    expect_answer(&signpost, &only, "NOERROR", &[address(cluster, 9)]);
                    all.push(address(cluster, 9));
                }
                (false, true) => {
                    expect_answer(&signpost, &only, "NOERROR", &[address(cluster, 1)]);
                    all.push(address(cluster, 1));
                }
                // The content of the cluster is unknown.
                (false, false) => expect_answer(&signpost, &only, "SERVFAIL", &[]),
            }
            let from_snapshot = !up.contains(&cluster) && has_snapshots;
            wait_for("the expected metric", DEADLINE, || {
                check_equal(is_from_snapshot(&signpost, cluster), Some(from_snapshot))
            });
            let error = match (up.contains(&cluster), has_snapshots) {
                (true, _) => None,
                (false, true) => Some(3),
                (false, false) => Some(14),
            };
            let reply =
                DnsClient::at(signpost.ports.external).query(&format!("{only}.n.{ZONE}"), "A").expect("an answer");
            assert_eq!(reply.extended_errors, Vec::from_iter(error), "{only}");
        }
        let status = if all.is_empty() { "SERVFAIL" } else { "NOERROR" };
        expect_answer(&signpost, "shop", status, &all);
        if has_snapshots && !down.is_empty() {
            let path = format!("/explain?name=only-2.n.{ZONE}&format=text");
            let explained = http_get(signpost.ports.admin, &path).expect("an explanation");
            assert!(explained.contains("\"snapshotTime\""), "{explained}");
            let words = ["explain", &format!("only-2.n.{ZONE}")];
            let table = signpost.run_command(&words).expect("an explanation");
            assert!(table.contains("contact    cluster-2: never; data from the snapshot of 20"), "{table}");
        }
        check_status(&signpost, &up, has_snapshots);
        // All clusters return.
        federation.run_only(&CLUSTERS);
        for cluster in CLUSTERS {
            expect_answer(&signpost, &format!("only-{cluster}"), "NOERROR", &[address(cluster, 9)]);
            wait_for("confirmation of all clusters", DEADLINE, || {
                check_equal(is_from_snapshot(&signpost, cluster), Some(false))
            });
        }
        signpost.stop();
        for cluster in CLUSTERS {
            let name = Label::parse(&format!("cluster-{cluster}")).expect("a label");
            snapshot::read(&federation.state_directory(), &name)
                .expect("the snapshot is valid")
                .expect("the snapshot exists");
        }
    }
}

/// Checks the state of each cluster in `signpost status`. The API servers of the clusters `up` are running.
fn check_status(signpost: &Signpost, up: &[usize], has_snapshots: bool) {
    let status = signpost.run_command(&["status"]).expect("a status");
    for cluster in CLUSTERS {
        let state = match (up.contains(&cluster), has_snapshots) {
            (true, _) => "synced",
            (false, true) => "from snapshot of 20",
            (false, false) => "not synced",
        };
        let line = status.lines().find(|line| line.starts_with(&format!("cluster-{cluster} "))).expect("a line");
        assert_eq!(line.split_once(' ').map(|(_, rest)| rest.trim().starts_with(state)), Some(true), "{status}");
    }
}

#[test]
fn start_without_snapshots() {
    test_starts(&SnapshotCase {
        prepare: |federation, cluster| fs::remove_file(federation.snapshot(cluster)).expect("the file exists"),
        expected_log: None,
    });
}

#[test]
fn start_with_valid_snapshots() {
    test_starts(&SnapshotCase { prepare: |_, _| {}, expected_log: None });
}

/// Snapshots have no maximum age.
#[test]
fn start_with_old_snapshots() {
    let prepare = |federation: &ThreeClusters, cluster: usize| {
        let name = Label::parse(&format!("cluster-{cluster}")).expect("a label");
        let text = fs::read_to_string(federation.snapshot(cluster)).expect("a snapshot is UTF-8");
        let read = snapshot::read(&federation.state_directory(), &name).expect("the snapshot is valid");
        let mut header = read.expect("the snapshot exists").header;
        header.written = "2021-01-01T00:00:00Z".parse().expect("a time");
        let mut draft = SnapshotDraft::begin(&federation.state_directory(), &header).expect("the file is writable");
        let lines: Vec<&str> = text.lines().collect();
        for line in &lines[1..lines.len() - 1] {
            draft.append(format!("{line}\n").as_bytes()).expect("the file is writable");
        }
        draft.finish().expect("the file is writable");
    };
    test_starts(&SnapshotCase { prepare, expected_log: None });
}

#[test]
fn start_with_damaged_snapshots() {
    let prepare = |federation: &ThreeClusters, cluster: usize| {
        let mut bytes = fs::read(federation.snapshot(cluster)).expect("the file exists");
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(federation.snapshot(cluster), bytes).expect("the file is writable");
    };
    test_starts(&SnapshotCase {
        prepare,
        expected_log: Some("cluster-2.snapshot error=\"is damaged: the checksum does not match\""),
    });
}

#[test]
fn start_with_snapshots_of_a_newer_version() {
    let prepare = |federation: &ThreeClusters, cluster: usize| {
        let text = "{\"header\":{\"format\":2,\"written\":[1,2]}}\n{\"services\":\"otherwise\"}\n";
        fs::write(federation.snapshot(cluster), text).expect("the file is writable");
    };
    let expected_log = Some("has format 2, but this version of Signpost only reads format 1");
    test_starts(&SnapshotCase { prepare, expected_log });
}

#[test]
fn an_unusable_snapshot_is_moved_aside() {
    let federation = ThreeClusters::with_services();
    federation.write_snapshots();
    fs::write(federation.snapshot(1), "my notes\n").expect("the file is writable");
    federation.start().stop();
    let aside = federation.state_directory().join("cluster-1.snapshot.unusable");
    assert_eq!(fs::read_to_string(aside).expect("the file exists"), "my notes\n");
    assert!(federation.snapshot(1).is_file());
}

/// A snapshot must belong to the cluster, and the cluster's current settings must allow its content.
#[test]
fn a_snapshot_that_contradicts_the_configuration_is_ignored() {
    let federation = ThreeClusters::with_services();
    federation.write_snapshots();
    federation.run_only(&[]);
    fs::copy(federation.snapshot(1), federation.snapshot(2)).expect("the file can be copied");
    let mut setup = federation.setup("");
    setup.clusters[2].namespaces = vec!["other".to_owned()];
    let signpost = Signpost::start(&setup);
    expect_answer(&signpost, "only-1", "NOERROR", &[address(1, 1)]);
    expect_answer(&signpost, "shop", "NOERROR", &[address(1, 1)]);
    let log = signpost.log();
    for expected in [
        "cluster-2.snapshot error=\"belongs to cluster cluster-1\"",
        "cluster-3.snapshot error=\"is outdated: the cluster's source, `export` or `namespaces` has changed\"",
    ] {
        assert!(log.contains(expected), "{log}");
    }
    signpost.stop();
}

/// Checks that snapshots reveal another cluster with the same name, and an older state of a cluster.
#[test]
fn another_cluster_and_older_data_are_detected_after_a_restart() {
    let federation = ThreeClusters::with_services();
    federation.write_snapshots();
    federation.run_only(&[]);
    federation.apis[0].set_uid("uid-other");
    // The API server has the state of a backup, so its first lists are rejected.
    federation.apis[1].restore(1, ObjectKind::Service, vec![]);
    federation.set_addresses(9);
    federation.run_only(&CLUSTERS);
    let signpost = federation.start();
    expect_answer(&signpost, "only-3", "NOERROR", &[address(3, 9)]);
    let log = || signpost.log();
    let log_contains = |text: &str| if log().contains(text) { Ok(()) } else { Err(log()) };
    wait_for("a warning about the other cluster", DEADLINE, || {
        log_contains("the API server belongs to another cluster (UID uid-other, expected uid-1)")
    });
    wait_for("a warning about the older data", DEADLINE, || log_contains("is older than the latest known"));
    expect_answer(&signpost, "only-1", "NOERROR", &[address(1, 1)]);
    // After three such lists in a row, the backup counts as intended.
    expect_answer(&signpost, "only-2", "NOERROR", &[address(2, 9)]);
    signpost.stop();
    // Deleting the snapshot confirms that the new cluster is intended.
    fs::remove_file(federation.snapshot(1)).expect("the file exists");
    let signpost = federation.start();
    expect_answer(&signpost, "only-1", "NOERROR", &[address(1, 9)]);
    signpost.stop();
}

#[test]
fn few_file_descriptors_are_sufficient() {
    let mut federation = ThreeClusters::with_services();
    federation.command_prefix = ["sh", "-c", "ulimit -n 64; exec \"$0\" \"$@\""].map(String::from).into();
    federation.write_snapshots();
    let signpost = federation.start();
    CLUSTERS
        .iter()
        .for_each(|cluster| expect_answer(&signpost, &format!("only-{cluster}"), "NOERROR", &[address(*cluster, 1)]));
    // Too many TCP connections must not stop the program.
    let many: Vec<_> = (0..200).filter_map(|_| std::net::TcpStream::connect(signpost.ports.external).ok()).collect();
    expect_answer(&signpost, "only-1", "NOERROR", &[address(1, 1)]);
    drop(many);
    federation.set_addresses(9);
    let changed = ("NOERROR".to_owned(), vec![address(1, 9)]);
    wait_for("the changed address", DEADLINE, || check_equal(answer(&signpost, "only-1")?, changed.clone()));
    signpost.stop();
    federation.run_only(&[]);
    let signpost = federation.start();
    expect_answer(&signpost, "only-1", "NOERROR", &[address(1, 9)]);
    signpost.stop();
    assert!(federation.apis[0].request_count(ApiRequest::Uid) > 0);
}

/// An unwritable state directory causes a warning, and queries are still answered.
#[test]
fn an_unwritable_state_directory_is_reported() {
    let federation = ThreeClusters::with_services();
    let mut setup = federation.setup("");
    setup.sections = "state: {directory: /proc/signpost}\n".to_owned();
    let signpost = Signpost::start(&setup);
    expect_answer(&signpost, "only-1", "NOERROR", &[address(1, 1)]);
    let log = || signpost.log();
    let expected = "snapshot cannot be written, keeping the previous one cluster=cluster-1 path=/proc/signpost";
    wait_for("a warning", DEADLINE, || if log().contains(expected) { Ok(()) } else { Err(log()) });
    signpost.stop();
    setup.sections =
        format!("state: {{directory: '{}'}}\n", federation.directory.path().join("1.kubeconfig").display());
    assert!(Path::new(&federation.directory.path().join("1.kubeconfig")).is_file());
    let signpost = Signpost::spawn(&setup, signpost_testkit::signpost::Ports::fixed(), None);
    let log = || signpost.log();
    wait_for("an error", DEADLINE, || match log() {
        log if log.contains("state.directory: the state directory") && log.contains("is not a directory") => Ok(()),
        log => Err(log),
    });
}

/// A new process has no other source than the snapshots for the share, the autoscalers, and the age of their status.
#[test]
fn an_overloaded_cluster_passes_clients_on_from_the_first_answer_after_a_restart() {
    let federation = ThreeClusters::with_services();
    let report_cpu = |cluster: usize, percent: u32| {
        let cpu = json!({"name": "cpu", "current": {"averageUtilization": percent}});
        let autoscaler = json!({
            "metadata": {"name": "shop", "namespace": "n"},
            "spec": {"scaleTargetRef": {"name": "shop"}, "maxReplicas": 9},
            "status": {"currentReplicas": 1, "currentMetrics": [{"type": "Resource", "resource": cpu}]},
        });
        federation.apis[cluster - 1].put(ObjectKind::Autoscaler, autoscaler);
    };
    // One query shows the move with a probability of a fifth, so 200 queries do not miss it.
    let moves_clients = |signpost: &Signpost| {
        for _ in 0..200 {
            let reply = DnsClient::at(signpost.ports.internal).query(&format!("shop.n.{ZONE}"), "A")?;
            if reply.addresses().first().is_some_and(|first| first.to_string() == address(2, 2)) {
                return Ok(());
            }
        }
        Err("the own cluster is always first".to_owned())
    };
    for cluster in [1, 2] {
        federation.apis[cluster - 1].set_installed(ObjectKind::Autoscaler, true);
        report_cpu(cluster, 10);
    }
    let signpost = federation.start();
    for api in &federation.apis[..2] {
        wait_for("a watch of autoscalers", DEADLINE, || {
            check_equal(api.request_count(ApiRequest::Watch(ObjectKind::Autoscaler)) > 0, true)
        });
    }
    report_cpu(2, 20);
    // If the room arrived after the overload, it would only count from the next step on. A later change gives it time.
    federation.set_addresses(2);
    expect_answer(&signpost, "shop", "NOERROR", &CLUSTERS.map(|cluster| address(cluster, 2)));
    report_cpu(1, 160);
    wait_for("moved answers", 2 * DEADLINE, || moves_clients(&signpost));
    signpost.stop();

    federation.run_only(&[]);
    let signpost = federation.start();
    assert_eq!(moves_clients(&signpost), Ok(()));
    signpost.stop();
}
