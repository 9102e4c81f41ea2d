//! Cost of snapshots: writing the objects of a cluster, and restoring them after a start.
//!
//! Run `cargo bench --bench snapshots`; add `-- --quick` for the smaller sizes only.
//!
//! The first columns are the publisher's time: to list the names, for the slowest batch of services, and for
//! all services. The others are the size of the file, the time to write and to restore it, and the time to
//! put the same objects from memory into an empty index.

use std::env;
use std::error::Error;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use signpost::files::snapshot::{self, ClusterSnapshot, SnapshotDraft};
use signpost_core::index::{Index, ObjectKind, SlicePolicy};
use signpost_core::model::{ClusterId, Moment};
use signpost_testkit::bench::large_federation::LargeFederation;

const QUICK: [u32; 2] = [1_000, 20_000];
const FULL: [u32; 3] = [1_000, 20_000, 200_000];
/// Services per batch, as in `daemon/snapshot_writer.rs`.
const BATCH: usize = 256;
const CLUSTER: ClusterId = ClusterId(0);

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).filter(|argument| argument != "--bench").collect();
    let sizes = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => &FULL[..],
        ["--quick"] => &QUICK[..],
        _ => {
            eprintln!("snapshots: the only option is --quick");
            return ExitCode::FAILURE;
        }
    };
    println!(
        "{:>9}  {:>9}  {:>9}  {:>9}  {:>9}  {:>9}  {:>9}  {:>9}",
        "services", "names", "batch", "all", "bytes", "write", "restore", "list"
    );
    for services in sizes {
        if let Err(error) = measure(*services) {
            eprintln!("{services} services: {error}");
            return ExitCode::FAILURE;
        }
    }
    println!(
        "\nPublisher: names: list all names; batch: slowest batch of {BATCH} services; all: names and all batches.\n\
         write: write, sync and rename the file; restore: read the file into an index; list: put a list into an index"
    );
    ExitCode::SUCCESS
}

fn measure(services: u32) -> Result<(), Box<dyn Error>> {
    let federation = LargeFederation { services, clusters: 1, endpoints: 3 };
    let lists =
        [ObjectKind::Service, ObjectKind::EndpointSlice].map(|kind| federation.list(0, kind, 0..federation.services));
    let mut index = Index::new(vec![SlicePolicy::Expected]);
    let start = Instant::now();
    for list in lists {
        index.apply(CLUSTER, list, Moment::default());
    }
    let listed = start.elapsed();
    assert!(index.is_synced(CLUSTER));

    let start = Instant::now();
    let names = index.stored_keys(CLUSTER);
    let names_time = start.elapsed();
    let mut batches: Vec<Vec<u8>> = Vec::new();
    let mut longest = Duration::ZERO;
    let start = Instant::now();
    for keys in names.chunks(BATCH) {
        let start = Instant::now();
        let mut lines = Vec::new();
        keys.iter()
            .filter_map(|key| index.service_objects(CLUSTER, key))
            .for_each(|objects| snapshot::write_service(&mut lines, objects));
        longest = longest.max(start.elapsed());
        batches.push(lines);
    }
    let all = start.elapsed() + names_time;
    let bytes: usize = batches.iter().map(Vec::len).sum();

    let directory = tempfile::tempdir()?;
    let head = serde_json::from_value(serde_json::json!({
        "format": snapshot::FORMAT,
        "cluster": "c",
        "written": "2026-01-01T00:00:00Z",
        "scope": {"manifests": false, "export": "all", "namespaces": "all"},
        "uid": null,
        "versions": [],
    }))?;
    let start = Instant::now();
    let mut draft = SnapshotDraft::begin(directory.path(), &head)?;
    for lines in &batches {
        draft.append(lines)?;
    }
    draft.finish()?;
    let written = start.elapsed();

    let start = Instant::now();
    let ClusterSnapshot { objects, overdue, .. } =
        snapshot::read(directory.path(), &head.cluster)?.ok_or("the snapshot was not found")?;
    let mut restored = Index::new(vec![SlicePolicy::Expected]);
    restored.restore(CLUSTER, objects, &overdue, Moment::default());
    let restore_time = start.elapsed();
    assert_eq!(restored.counts(CLUSTER), index.counts(CLUSTER));

    let ms = |time: Duration| format!("{:.2} ms", time.as_secs_f64() * 1e3);
    let names = ms(names_time);
    let longest = ms(longest);
    let all = ms(all);
    let written = ms(written);
    let restore_time = ms(restore_time);
    let listed = ms(listed);
    println!(
        "{services:>9}  {names:>9}  {longest:>9}  {all:>9}  {bytes:>9}  {written:>9}  {restore_time:>9}  {listed:>9}"
    );
    Ok(())
}
