//! Task that writes snapshots of the clusters to disk.
//!
//! The task fetches a snapshot in small parts, so that it never delays updates of the table for long.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::{FutureExt, OptionFuture};
use jiff::Timestamp;
use signpost_core::index::{Object, ObjectKey, ObjectKind};
use signpost_core::metrics::Scrape;
use signpost_core::model::{Autoscaler, ClusterId, Label, ServiceKey};
use signpost_core::settings::Config;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::files::snapshot::{self, SnapshotDraft, SnapshotHeader};
use crate::report::{Inspector, InspectorClient};

/// Minimum time between two snapshots of one cluster.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(10);
/// Time until the next attempt after a failed write.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Pause after writing a snapshot, as a multiple of the time that the writing took. Writing uses at most 5 %
/// of the time, even with a million services.
const PAUSE_FACTOR: u32 = 20;
/// Maximum number of services, routes or gateways that the snapshot writer reads from the server's state at once.
const OBJECTS_PER_REQUEST: usize = 256;

/// Clusters with changes since their last snapshot, and the results of writing snapshots.
#[derive(Debug, Default)]
pub struct DirtyClusters {
    clusters: Mutex<BTreeSet<ClusterId>>,
    /// Notification that wakes the snapshot task when clusters are marked as changed.
    added: Notify,
    written: AtomicU64,
    failed: AtomicU64,
    /// Time of each cluster's last snapshot in seconds since 1970.
    last_written: Mutex<BTreeMap<Label, i64>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl DirtyClusters {
    pub fn add(&self, clusters: impl IntoIterator<Item = ClusterId>) {
        lock(&self.clusters).extend(clusters);
        self.added.notify_one();
    }

    pub fn write_metrics(&self, scrape: &mut Scrape) {
        for (result, count) in [("written", &self.written), ("failed", &self.failed)] {
            let help = "Writes of cluster snapshots to disk, by result.";
            scrape.counter(
                "signpost_snapshot_writes_total",
                help,
                &[("result", result)],
                count.load(Ordering::Relaxed),
            );
        }
        for (cluster, time) in lock(&self.last_written).iter() {
            let labels = &[("cluster", cluster.as_str())];
            let help = "Time of a cluster's last snapshot in seconds since 1970.";
            scrape.gauge("signpost_snapshot_last_write_timestamp_seconds", help, labels, *time);
        }
    }

    /// Deletes the snapshots of removed clusters, because other clusters may get their names later. Call this only while
    /// the snapshot task is stopped.
    pub fn delete_snapshots<'n>(&self, config: &Config, names: impl Iterator<Item = &'n Label>) {
        let Some(directory) = &config.state_directory else { return };
        for name in names {
            lock(&self.last_written).remove(name);
            let path = snapshot::path(directory, name);
            match std::fs::remove_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    let error = error.to_string();
                    warn!(cluster = %name, path = %path.display(), error, "snapshot of a removed cluster cannot be deleted");
                }
                _ => {}
            }
        }
    }

    /// Records the time of a snapshot that an earlier process wrote.
    pub fn set_last_written(&self, head: &SnapshotHeader) {
        lock(&self.last_written).insert(head.cluster.clone(), head.written.as_second());
    }
}

/// Header and first lines of a cluster's snapshot file, and the list of what remains to be written in later steps.
pub struct SnapshotStart {
    pub head: SnapshotHeader,
    /// JSON lines of the snapshot file for everything except autoscalers, services, routes and gateways.
    pub lines: Vec<u8>,
    /// Autoscalers, which the snapshot task encodes itself, because there can be many.
    pub autoscalers: Vec<Autoscaler>,
    /// Services that later steps append to the snapshot file, a limited number at a time.
    pub services: Vec<ServiceKey>,
    /// Kinds of routes and gateways whose objects are appended to the snapshot file after the services.
    pub host_kinds: Vec<ObjectKind>,
}

/// Returns the first part of a cluster's snapshot, or `None` if the cluster is unknown or not synced.
fn snapshot_start(state: &Inspector<'_>, cluster: ClusterId) -> Option<SnapshotStart> {
    let config = state.control.config();
    if !config.has_cluster(cluster) || !state.control.index().is_synced(cluster) {
        return None;
    }
    let sync_point = state.source(cluster).sync_point();
    // Objects that no API server has confirmed since the start keep their age.
    let tracked = state.control.cluster(cluster);
    let written = tracked.snapshot_time().unwrap_or_else(Timestamp::now);
    let mut head = SnapshotHeader::new(config.cluster(cluster), written, sync_point);
    head.unresponsive = tracked.is_unresponsive;

    let mut lines = Vec::new();
    snapshot::write_hostnames(&mut lines, state.control.hostnames().resolved_in(&head.cluster));
    for export in state.control.index().exports(cluster) {
        snapshot::write_object(&mut lines, Object::Export(export));
    }
    for import in state.control.index().imports(cluster) {
        snapshot::write_object(&mut lines, Object::Import(import));
    }
    for (key, directive) in state.control.directives().directives(cluster) {
        snapshot::write_object(&mut lines, Object::Directive(key.clone(), directive.clone()));
    }
    if let Some(health) = state.control.health() {
        snapshot::write_health(&mut lines, health.save(&head.cluster));
    }
    snapshot::write_waits(&mut lines, state.control.saved_waits(cluster));
    snapshot::write_loads(&mut lines, state.control.saved_loads(cluster, state.now));
    let autoscalers = state.control.loads().autoscalers(cluster).cloned().collect();

    let mut host_kinds = config.cluster(cluster).kinds();
    host_kinds.retain(|kind| kind.is_for_hosts());
    Some(SnapshotStart { head, lines, autoscalers, services: state.control.index().stored_keys(cluster), host_kinds })
}

/// Encodes the routes or gateways `keys` of a cluster as JSON lines for its snapshot file.
fn snapshot_host_lines(state: &Inspector<'_>, cluster: ClusterId, kind: ObjectKind, keys: &[ObjectKey]) -> Vec<u8> {
    let mut lines = Vec::new();
    for object in keys.iter().filter_map(|key| state.control.index().host_object(cluster, kind, key)) {
        snapshot::write_object(&mut lines, object);
    }
    lines
}

/// Encodes the services `keys` of a cluster, with their EndpointSlices, as JSON lines for its snapshot file.
fn snapshot_lines(state: &Inspector<'_>, cluster: ClusterId, keys: &[ServiceKey]) -> Vec<u8> {
    let mut lines = Vec::new();
    for service in keys.iter().filter_map(|key| state.control.index().service_objects(cluster, key)) {
        snapshot::write_service(&mut lines, service);
    }
    lines
}

/// State of the snapshot task.
pub struct SnapshotWriter {
    pub directory: PathBuf,
    pub dirty_clusters: Arc<DirtyClusters>,
    pub inspector: InspectorClient,
}

/// Times at which the clusters' next snapshots are due.
struct SnapshotSchedule {
    due: BTreeMap<ClusterId, Instant>,
    /// End of the pause after the last snapshot of any cluster.
    pause_end: Instant,
}

impl SnapshotSchedule {
    /// Returns the one of `dirty_clusters` whose snapshot is due first, and that time.
    fn next(&self, dirty_clusters: &BTreeSet<ClusterId>) -> Option<(Instant, ClusterId)> {
        dirty_clusters.iter().map(|&cluster| (self.due_time(cluster), cluster)).min()
    }

    fn due_time(&self, cluster: ClusterId) -> Instant {
        self.due.get(&cluster).map_or(self.pause_end, |&due| due.max(self.pause_end))
    }
}

impl SnapshotWriter {
    /// Writes snapshots until `stop` is cancelled, and then a last one of each cluster.
    pub async fn run(self, stop: CancellationToken) {
        let mut schedule = SnapshotSchedule { due: BTreeMap::new(), pause_end: Instant::now() };
        // Clusters whose last write failed: a disk failure is logged once, not for each attempt.
        let mut failing = BTreeSet::new();
        loop {
            let next = schedule.next(&lock(&self.dirty_clusters.clusters));
            let wait = next.map(|(at, cluster)| tokio::time::sleep_until(at).map(move |()| cluster));
            let cluster = tokio::select! {
                biased;
                () = stop.cancelled() => break,
                Some(cluster) = OptionFuture::from(wait) => cluster,
                () = self.dirty_clusters.added.notified() => continue,
            };
            let start = Instant::now();
            let is_done = self.save(cluster, &mut failing).await;
            let end = Instant::now();
            schedule.due.insert(cluster, if is_done { start + SNAPSHOT_INTERVAL } else { end + RETRY_INTERVAL });
            schedule.pause_end = end + (end - start) * PAUSE_FACTOR;
        }

        // Health and resolved hostnames also change in clusters whose objects stay the same.
        let Some(config) = self.inspector.inspect(|state| state.control.config().clone()).await else { return };
        for (cluster, _) in config.clusters_with_ids().filter(|(_, cluster)| cluster.has_backends()) {
            self.save(cluster, &mut failing).await;
        }
    }

    /// Writes the snapshot of a cluster. Returns false if the write failed and has to be repeated.
    async fn save(&self, cluster: ClusterId, failing: &mut BTreeSet<ClusterId>) -> bool {
        // Changes from now on may be missing in this snapshot, so they must mark the cluster as changed
        // again.
        lock(&self.dirty_clusters.clusters).remove(&cluster);
        let start = self.inspector.inspect(move |state| snapshot_start(state, cluster)).await;
        let Some(start) = start.flatten() else { return true };
        let name = start.head.cluster.clone();
        let written = start.head.written;
        match self.write(cluster, start).await {
            Ok(()) => {
                self.dirty_clusters.written.fetch_add(1, Ordering::Relaxed);
                lock(&self.dirty_clusters.last_written).insert(name.clone(), written.as_second());
                if failing.remove(&cluster) {
                    info!(cluster = %name, "snapshot can be written again after earlier failures");
                }
                true
            }
            Err(error) => {
                self.dirty_clusters.failed.fetch_add(1, Ordering::Relaxed);
                lock(&self.dirty_clusters.clusters).insert(cluster);
                if failing.insert(cluster) {
                    warn!(
                        cluster = %name,
                        path = %self.directory.display(),
                        error = error.to_string(),
                        "snapshot cannot be written, keeping the previous one"
                    );
                }
                false
            }
        }
    }

    async fn write(&self, cluster: ClusterId, start: SnapshotStart) -> io::Result<()> {
        let directory = self.directory.clone();
        let inspector = &self.inspector;
        let SnapshotStart { head, lines, autoscalers, services, host_kinds } = start;
        let mut draft = run_blocking(move || SnapshotDraft::begin(&directory, &head)).await?;
        draft = append(draft, Some(lines)).await?;
        for chunk in autoscalers.chunks(OBJECTS_PER_REQUEST) {
            let mut lines = Vec::new();
            for autoscaler in chunk {
                snapshot::write_object(&mut lines, Object::Autoscaler(autoscaler.clone()));
            }
            draft = append(draft, Some(lines)).await?;
        }
        for keys in services.chunks(OBJECTS_PER_REQUEST).map(<[_]>::to_vec) {
            let lines = inspector.inspect(move |state| snapshot_lines(state, cluster, &keys)).await;
            draft = append(draft, lines).await?;
        }
        for kind in host_kinds {
            let keys = inspector.inspect(move |state| state.control.index().object_keys(cluster, kind)).await;
            let keys = keys.ok_or(io::ErrorKind::Interrupted)?;
            for keys in keys.chunks(OBJECTS_PER_REQUEST).map(<[_]>::to_vec) {
                let lines = inspector.inspect(move |state| snapshot_host_lines(state, cluster, kind, &keys)).await;
                draft = append(draft, lines).await?;
            }
        }
        run_blocking(move || draft.finish()).await
    }
}

/// Appends encoded objects to an unfinished snapshot. Fails if `lines` is `None`: the task that supplies them has ended.
async fn append(mut draft: SnapshotDraft, lines: Option<Vec<u8>>) -> io::Result<SnapshotDraft> {
    // Without a reply, the driver has ended and this task is about to be stopped.
    let lines = lines.ok_or(io::ErrorKind::Interrupted)?;
    run_blocking(move || draft.append(&lines).map(|()| draft)).await
}

/// Runs access to a disk on a blocking thread, because it may be slow.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    spawn_blocking(work).await.unwrap_or_else(|_| Err(io::ErrorKind::Other.into()))
}
