//! Snapshots after SIGKILL and on a full disk.

use std::fs;
use std::time::Instant;

use signpost::files::snapshot;
use signpost_core::model::Label;
use signpost_testkit::demo::DEADLINE;
use signpost_testkit::fixtures::three_clusters::{CLUSTERS, ThreeClusters, address, expect_answer, metrics, service};
use signpost_testkit::scripted_api::ObjectKind;
use signpost_testkit::signpost::metric;
use signpost_testkit::wait_for;

/// SIGKILL at any moment leaves a complete snapshot, which the next start uses.
#[test]
fn a_kill_while_writing_leaves_complete_snapshots() {
    let federation = ThreeClusters::with_services();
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
        let before = drafts();
        let signpost = federation.start();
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
    expect_answer(&signpost, "s2999", "NOERROR", &CLUSTERS.map(|cluster| address(cluster, 7)));
    signpost.stop();
}

/// A full disk must not destroy the old snapshots. The log has a warning, and queries are still answered.
#[test]
fn a_full_disk_keeps_the_old_snapshots() {
    let mut federation = ThreeClusters::with_services();
    federation.write_snapshots();
    let state = federation.state_directory();
    let good = fs::read(federation.snapshot(1)).expect("the file exists");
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
    expect_answer(&signpost, "only-2", "NOERROR", &[address(2, 1)]);
    let log = signpost.log();
    assert!(
        log.contains("snapshot cannot be written, keeping the previous one") && log.contains("No space left on device"),
        "{log}"
    );
    let inside = fs::read(format!("/proc/{}/root{}", signpost.id(), federation.snapshot(1).display()));
    assert!(inside.expect("the old snapshot exists") == good, "the old snapshot is unchanged");
    signpost.stop();
}
