//! Starts of the real program with snapshots of an earlier process, while the test controls which API servers
//! are running.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use signpost::files::snapshot::{self, SnapshotDraft};
use signpost_core::model::Label;
use signpost_testkit::dig::Dig;
use signpost_testkit::scripted_api::{ApiRequest, ObjectKind, ScriptedApi};
use signpost_testkit::signpost::{MemberSource, Setup, Signpost, ZONE, http_get, metric};
use signpost_testkit::{check_equal, wait_for};
use tempfile::TempDir;

/// Deadline for a change to show in the answers. It allows for a loaded machine.
const DEADLINE: Duration = Duration::from_secs(30);
const CLUSTERS: [usize; 3] = [1, 2, 3];

/// Scripted API servers of three clusters, and the state directory of the program.
struct ThreeClusters {
    runtime: tokio::runtime::Runtime,
    apis: Vec<ScriptedApi>,
    directory: TempDir,
    /// Command that starts the program, for example with fewer file descriptors.
    command_prefix: Vec<String>,
}

fn service(name: &str, address: &str) -> Value {
    json!({
        "metadata": {"name": name, "namespace": "n"},
        "spec": {"type": "LoadBalancer", "clusterIPs": ["10.0.0.1"], "ports": [{"port": 80, "protocol": "TCP"}]},
        "status": {"loadBalancer": {"ingress": [{"ip": address}]}}
    })
}

fn address(cluster: usize, last: u8) -> String {
    format!("104.16.{cluster}.{last}")
}

impl ThreeClusters {
    fn new() -> ThreeClusters {
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let directory = tempfile::tempdir().expect("a temporary directory");
        let apis: Vec<ScriptedApi> = CLUSTERS.iter().map(|_| runtime.block_on(ScriptedApi::start())).collect();
        for (cluster, api) in CLUSTERS.into_iter().zip(&apis) {
            api.set_uid(&format!("uid-{cluster}"));
            fs::write(directory.path().join(format!("{cluster}.kubeconfig")), api.kubeconfig("good"))
                .expect("the directory is writable");
        }
        let federation = ThreeClusters { runtime, apis, directory, command_prefix: vec![] };
        federation.set_addresses(1);
        federation
    }

    /// Gives the services of each cluster addresses that end in `last`: `shop`, which all clusters have, and
    /// `only-C`.
    fn set_addresses(&self, last: u8) {
        for (cluster, api) in CLUSTERS.into_iter().zip(&self.apis) {
            for name in ["shop", &format!("only-{cluster}")] {
                api.put(ObjectKind::Service, service(name, &address(cluster, last)));
            }
        }
    }

    fn state_directory(&self) -> PathBuf {
        self.directory.path().join("state")
    }

    fn snapshot(&self, cluster: usize) -> PathBuf {
        self.state_directory().join(format!("cluster-{cluster}.snapshot"))
    }

    fn setup(&self, sections: &str) -> Setup {
        let source = |cluster| MemberSource::Kubeconfig(self.directory.path().join(format!("{cluster}.kubeconfig")));
        let mut setup = Setup::new(CLUSTERS.map(source).into());
        setup.sync_wait = Duration::from_secs(2);
        setup.sections = format!("state: {{directory: '{}'}}\n{sections}", self.state_directory().display());
        setup.command_prefix = self.command_prefix.clone();
        setup
    }

    fn start(&self) -> Signpost {
        Signpost::start(&self.setup(""))
    }

    /// Runs the API servers of these clusters and stops all others.
    fn run_only(&self, clusters: &[usize]) {
        for (cluster, api) in CLUSTERS.into_iter().zip(&self.apis) {
            api.set_running(clusters.contains(&cluster));
        }
        // Starting and stopping takes effect asynchronously.
        for (cluster, api) in CLUSTERS.into_iter().zip(&self.apis) {
            let is_up = || std::net::TcpStream::connect(api.address).is_ok();
            wait_for("the API server's new state", DEADLINE, || check_equal(is_up(), clusters.contains(&cluster)));
        }
    }

    /// Starts the program with all API servers running, and stops it. This writes the snapshots.
    fn write_snapshots(&self) {
        self.run_only(&CLUSTERS);
        // Readiness must mean that all lists are complete, also on a loaded machine.
        Signpost::start(&Setup { sync_wait: DEADLINE, ..self.setup("") }).stop();
        CLUSTERS.iter().for_each(|cluster| assert!(self.snapshot(*cluster).is_file(), "{:?}", self.snapshot(*cluster)));
    }
}

fn answer(signpost: &Signpost, name: &str) -> Result<(String, Vec<String>), String> {
    let reply = Dig::at(signpost.ports.external).query(&format!("{name}.n.{ZONE}"), "A")?;
    Ok((reply.status.clone(), reply.data()))
}

fn expect(signpost: &Signpost, name: &str, status: &str, addresses: &[String]) {
    let expected = (status.to_owned(), addresses.to_vec());
    wait_for(&format!("{name} at {addresses:?}"), DEADLINE, || check_equal(answer(signpost, name)?, expected.clone()));
}

fn metrics(signpost: &Signpost) -> String {
    http_get(signpost.ports.admin, "/metrics").expect("metrics")
}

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
        let federation = ThreeClusters::new();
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
                    expect(&signpost, &only, "NOERROR", &[address(cluster, 9)]);
                    all.push(address(cluster, 9));
                }
                (false, true) => {
                    expect(&signpost, &only, "NOERROR", &[address(cluster, 1)]);
                    all.push(address(cluster, 1));
                }
                // The content of the cluster is unknown.
                (false, false) => expect(&signpost, &only, "SERVFAIL", &[]),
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
            let reply = Dig::at(signpost.ports.external).query(&format!("{only}.n.{ZONE}"), "A").expect("an answer");
            assert_eq!(reply.extended_errors, Vec::from_iter(error), "{only}");
        }
        let status = if all.is_empty() { "SERVFAIL" } else { "NOERROR" };
        expect(&signpost, "shop", status, &all);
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
            expect(&signpost, &format!("only-{cluster}"), "NOERROR", &[address(cluster, 9)]);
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
#[ignore = "needs dig: run `make test`"]
fn start_without_snapshots() {
    test_starts(&SnapshotCase {
        prepare: |federation, cluster| fs::remove_file(federation.snapshot(cluster)).expect("the file exists"),
        expected_log: None,
    });
}

#[test]
#[ignore = "needs dig: run `make test`"]
fn start_with_valid_snapshots() {
    test_starts(&SnapshotCase { prepare: |_, _| {}, expected_log: None });
}

/// Snapshots have no maximum age.
#[test]
#[ignore = "needs dig: run `make test`"]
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
#[ignore = "needs dig: run `make test`"]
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
#[ignore = "needs dig: run `make test`"]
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
    let federation = ThreeClusters::new();
    federation.write_snapshots();
    fs::write(federation.snapshot(1), "my notes\n").expect("the file is writable");
    federation.start().stop();
    let aside = federation.state_directory().join("cluster-1.snapshot.unusable");
    assert_eq!(fs::read_to_string(aside).expect("the file exists"), "my notes\n");
    assert!(federation.snapshot(1).is_file());
}

/// A snapshot must belong to the cluster, and the cluster's current settings must allow its content.
#[test]
#[ignore = "needs dig: run `make test`"]
fn a_snapshot_that_contradicts_the_configuration_is_ignored() {
    let federation = ThreeClusters::new();
    federation.write_snapshots();
    federation.run_only(&[]);
    fs::copy(federation.snapshot(1), federation.snapshot(2)).expect("the file can be copied");
    let mut setup = federation.setup("");
    setup.clusters[2].namespaces = vec!["other".to_owned()];
    let signpost = Signpost::start(&setup);
    expect(&signpost, "only-1", "NOERROR", &[address(1, 1)]);
    expect(&signpost, "shop", "NOERROR", &[address(1, 1)]);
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
#[ignore = "needs dig: run `make test`"]
fn another_cluster_and_older_data_are_detected_after_a_restart() {
    let federation = ThreeClusters::new();
    federation.write_snapshots();
    federation.run_only(&[]);
    federation.apis[0].set_uid("uid-other");
    // The API server has the state of a backup, so its first lists are rejected.
    federation.apis[1].restore(1, ObjectKind::Service, vec![]);
    federation.set_addresses(9);
    federation.run_only(&CLUSTERS);
    let signpost = federation.start();
    expect(&signpost, "only-3", "NOERROR", &[address(3, 9)]);
    let log = || signpost.log();
    let log_contains = |text: &str| if log().contains(text) { Ok(()) } else { Err(log()) };
    wait_for("a warning about the other cluster", DEADLINE, || {
        log_contains("the API server belongs to another cluster (UID uid-other, expected uid-1)")
    });
    wait_for("a warning about the older data", DEADLINE, || log_contains("is older than the latest known"));
    expect(&signpost, "only-1", "NOERROR", &[address(1, 1)]);
    // After three such lists in a row, the backup counts as intended.
    expect(&signpost, "only-2", "NOERROR", &[address(2, 9)]);
    signpost.stop();
    // Deleting the snapshot confirms that the new cluster is intended.
    fs::remove_file(federation.snapshot(1)).expect("the file exists");
    let signpost = federation.start();
    expect(&signpost, "only-1", "NOERROR", &[address(1, 9)]);
    signpost.stop();
}

/// SIGKILL at any moment leaves a complete snapshot, which the next start uses.
#[test]
#[ignore = "needs dig: run `make test`"]
fn a_kill_while_writing_leaves_complete_snapshots() {
    let federation = ThreeClusters::new();
    for (cluster, api) in CLUSTERS.into_iter().zip(&federation.apis) {
        let all = (0..3_000).map(|number| service(&format!("s{number}"), &address(cluster, 7)));
        api.restore(5_000, ObjectKind::Service, all.collect());
    }
    federation.write_snapshots();
    let drafts = || {
        let files = fs::read_dir(federation.state_directory()).expect("the directory is readable").flatten();
        files.filter(|file| file.file_name().to_string_lossy().ends_with(".draft")).count()
    };
    for _ in 0..6 {
        let (before, signpost) = (drafts(), federation.start());
        // The program writes snapshots soon after the first lists. The loop has no pause, because this takes
        // little time.
        let end = Instant::now() + DEADLINE;
        while drafts() == before && Instant::now() < end {
            std::hint::spin_loop();
        }
        signpost.kill();
        for cluster in CLUSTERS {
            let name = Label::parse(&format!("cluster-{cluster}")).expect("a label");
            let read = snapshot::read(&federation.state_directory(), &name);
            assert_eq!(read.expect("the snapshot is valid").expect("the snapshot exists").objects.len(), 3_000);
        }
    }
    assert!(drafts() > 0, "no kill happened while writing");
    federation.run_only(&[]);
    let signpost = federation.start();
    expect(&signpost, "s2999", "NOERROR", &CLUSTERS.map(|cluster| address(cluster, 7)));
    signpost.stop();
}

/// A full disk must not destroy the old snapshots. The log has a warning, and queries are still answered.
#[test]
#[ignore = "needs Linux namespaces and Debian packages: run `make test`"]
fn a_full_disk_keeps_the_old_snapshots() {
    let mut federation = ThreeClusters::new();
    federation.write_snapshots();
    let (state, good) = (federation.state_directory(), fs::read(federation.snapshot(1)).expect("the file exists"));
    // The new file system holds the old snapshot and has no room for another one. It is only visible in the
    // program's mount namespace.
    let script = format!(
        "mkdir -p {0}.copy && cp {0}/*.snapshot {0}.copy && mount -t tmpfs -o size=16k none {0} && cp {0}.copy/cluster-1.snapshot {0} \
         && (cat /dev/zero > {0}/filler; true) 2>/dev/null && exec \"$0\" \"$@\"",
        state.display()
    );
    federation.command_prefix = ["unshare", "--map-root-user", "--mount", "sh", "-c", &script].map(String::from).into();
    let signpost = federation.start();
    let failed =
        || metric(&metrics(&signpost), "signpost_snapshot_writes_total{result=\"failed\"}").unwrap_or_default();
    wait_for("failed writes", DEADLINE, || if failed() >= 3.0 { Ok(()) } else { Err(signpost.log()) });
    expect(&signpost, "only-2", "NOERROR", &[address(2, 1)]);
    let log = signpost.log();
    assert!(
        log.contains("snapshot cannot be written, keeping the previous one") && log.contains("No space left on device"),
        "{log}"
    );
    let inside = fs::read(format!("/proc/{}/root{}", signpost.id(), federation.snapshot(1).display()));
    assert!(inside.expect("the old snapshot exists") == good, "the old snapshot is unchanged");
    signpost.stop();
}

#[test]
#[ignore = "needs dig: run `make test`"]
fn few_file_descriptors_are_sufficient() {
    let mut federation = ThreeClusters::new();
    federation.command_prefix = ["sh", "-c", "ulimit -n 64; exec \"$0\" \"$@\""].map(String::from).into();
    federation.write_snapshots();
    let signpost = federation.start();
    CLUSTERS
        .iter()
        .for_each(|cluster| expect(&signpost, &format!("only-{cluster}"), "NOERROR", &[address(*cluster, 1)]));
    // Too many TCP connections must not stop the program.
    let many: Vec<_> = (0..200).filter_map(|_| std::net::TcpStream::connect(signpost.ports.external).ok()).collect();
    expect(&signpost, "only-1", "NOERROR", &[address(1, 1)]);
    drop(many);
    federation.set_addresses(9);
    let changed = ("NOERROR".to_owned(), vec![address(1, 9)]);
    wait_for("the changed address", DEADLINE, || check_equal(answer(&signpost, "only-1")?, changed.clone()));
    signpost.stop();
    federation.run_only(&[]);
    let signpost = federation.start();
    expect(&signpost, "only-1", "NOERROR", &[address(1, 9)]);
    signpost.stop();
    assert!(federation.apis[0].request_count(ApiRequest::Uid) > 0);
    drop(federation.runtime);
}

/// An unwritable state directory causes a warning, and queries are still answered.
#[test]
#[ignore = "needs dig: run `make test`"]
fn an_unwritable_state_directory_is_reported() {
    let federation = ThreeClusters::new();
    let mut setup = federation.setup("");
    setup.sections = "state: {directory: /proc/signpost}\n".to_owned();
    let signpost = Signpost::start(&setup);
    expect(&signpost, "only-1", "NOERROR", &[address(1, 1)]);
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
