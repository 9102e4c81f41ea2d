//! Task that drives the state machine [`Control`]: it passes on events with the real time, and performs the actions.

mod peers;
mod status;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant, SystemTime};

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use jiff::Timestamp;
use signpost_core::control::{Action, Control, Environment, Event, NewSettings, PendingWork, RestoredCluster};
use signpost_core::dns::zonefile::ZoneData;
use signpost_core::index::{Object, ObjectKind, Update};
use signpost_core::memory;
use signpost_core::metrics::Scrape;
use signpost_core::model::{Category, ClusterId, Label, Moment};
use signpost_core::settings::{ClusterConfig, ClusterScope, Config};
use signpost_core::table::{GeoMap, GeoMapPublisher, Publisher, Retired};
use tokio::sync::{Notify, mpsc};
use tokio::task::spawn_blocking;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use self::peers::PeerQueue;
pub use self::status::DriverStatus;
use self::status::PublishedCluster;
use super::resolver::{BalancerNameResolver, hostname_resolver};
use crate::files::snapshot::{self, ClusterSnapshot};
use crate::health::{HealthTasks, instance_name, random_number};
use crate::pacing::wait_until;
use crate::peering::{CopyWriter, SourceProgress};
use crate::report::status::SyncState;
use crate::report::{Inspector, InspectorClient, InspectorRequest};
use crate::source::status::SourceStatus;
use crate::source::{SharedClusterId, SourceData, SourceMessage};

/// Capacity of the queue of cluster updates. Tasks that read clusters wait while the queue is full.
pub const MAX_QUEUED_UPDATES: usize = 1_024;
/// Maximum number of cluster updates that are applied before the changed services are written to the record table. A
/// service that several updates change is written once.
const UPDATES_PER_BATCH: usize = 256;
/// Pause between two steps of cleaning up the record table. Cleanup changes no answer, so it is not urgent.
const TURN_PAUSE: Duration = Duration::from_millis(1);
/// Time between two checks of how long ago each cluster's API server last responded.
const CONTACT_INTERVAL: Duration = Duration::from_secs(1);
/// Factor that limits how often metrics are collected: if a collection takes 10 ms, collections are at least 50 ms apart.
/// Scrapes of `/metrics` thus use at most a fifth of the driver's time.
const SCRAPE_PAUSE_FACTOR: u32 = 5;

/// Task that feeds events to the server's state machine (`Control`) and performs the I/O that it requests.
pub struct Driver {
    control: Control,
    started: Instant,
    /// State shared with the task that reads each configured cluster, indexed by [`ClusterId`].
    handles: Vec<ClusterHandle>,
    /// Waiting updates and used memory of the clusters that are read from peers.
    peers: BTreeMap<Label, PeerQueue>,
    health_tasks: HealthTasks,
    copy_writer: CopyWriter,
    resolver: BalancerNameResolver,
    lookups: FuturesUnordered<BoxFuture<'static, Event>>,
    requests: mpsc::Receiver<InspectorRequest>,
    status: Arc<DriverStatus>,
}

/// State that the driver shares with the source (task that reads the objects) of one cluster.
#[derive(Clone)]
pub struct ClusterHandle {
    pub number: SharedClusterId,
    pub status: Arc<SourceStatus>,
    /// Requests a new list of the cluster's objects.
    pub relist: Arc<Notify>,
}

impl ClusterHandle {
    pub fn new(id: ClusterId, started: Instant) -> ClusterHandle {
        ClusterHandle {
            number: SharedClusterId::new(id),
            status: Arc::new(SourceStatus::new(started)),
            relist: Arc::new(Notify::new()),
        }
    }
}

impl Driver {
    /// Creates the state for the configuration of `publisher`, and a client that reads it while the driver runs.
    /// `hash_seed` has to be random.
    pub fn new(started: Instant, publisher: Publisher, hash_seed: u64) -> (Driver, InspectorClient) {
        let config = publisher.config().clone();
        // A publisher can run beside a server on the same machine.
        let suffix = if config.is_publishing { "-publish" } else { "" };
        let environment = Environment {
            hash_seed,
            started: Timestamp::now() - started.elapsed(),
            jitter_seed: random_number(),
            instance: (instance_name() + suffix).into(),
        };
        let (client, requests) = InspectorClient::new();
        let status = Arc::<DriverStatus>::default();
        let driver = Driver {
            control: Control::new(publisher, environment),
            started,
            handles: config.clusters_with_ids().map(|(id, _)| ClusterHandle::new(id, started)).collect(),
            peers: BTreeMap::new(),
            health_tasks: HealthTasks::default(),
            resolver: hostname_resolver(&config),
            lookups: FuturesUnordered::new(),
            requests,
            copy_writer: CopyWriter::new(status.cluster_copy.clone()),
            status,
        };
        driver.publish_clusters();
        driver.publish_metrics();
        (driver, client)
    }

    /// Returns, for each configured cluster, the state shared with the task that reads it.
    pub fn handles(&self) -> &[ClusterHandle] {
        &self.handles
    }

    fn now(&self) -> Moment {
        Moment(self.started.elapsed())
    }

    pub fn status(&self) -> &Arc<DriverStatus> {
        &self.status
    }

    /// Applies cluster updates from the queue until `stop` is cancelled. Returns the driver and the queue, so that the
    /// caller can [`reconfigure`](Self::reconfigure) the driver and run it again.
    pub async fn run(
        mut self,
        mut updates: mpsc::Receiver<SourceMessage>,
        stop: CancellationToken,
    ) -> (Driver, mpsc::Receiver<SourceMessage>) {
        let mut contact_checks = tokio::time::interval(CONTACT_INTERVAL);
        contact_checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut scrape_pause_end = self.started;
        let has_watches = self.control.config().clusters.iter().any(ClusterConfig::is_watched);
        self.compile().await;
        loop {
            let deadline = self.control.next_deadline().map(|at| self.started + at.0);
            let has_peer_updates = self.waiting_peer_updates() > 0;
            let mut batch = None;
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                // The first five have limited rates. They come before the updates, so that busy clusters do not delay them.
                results = self.health_tasks.next_results(UPDATES_PER_BATCH) => self.handle(results),
                _ = contact_checks.tick(), if has_watches => self.report_contacts(),
                () = self.status.metrics_requested(scrape_pause_end) => scrape_pause_end = self.answer_scrape(),
                () = self.status.cluster_copy.progress_requested.notified() => {}
                () = self.status.cluster_copy.lists_requested.notified() => {
                    if let Some(cluster) = self.control.config().shared_cluster() {
                        self.perform(Action::Relist(cluster));
                    }
                }
                Some(message) = updates.recv() => {
                    let received_at = Instant::now();
                    batch = Some((self.apply_updates(message, &mut updates), received_at));
                }
                Some(resolved) = self.lookups.next() => self.handle(resolved),
                Some(request) = self.requests.recv() => {
                    request(&self.inspector());
                    continue;
                }
                () = wait_until(deadline) => {
                    // Many deadlines can pass at the same time. Each turn handles some of them and lets other
                    // tasks run.
                    tokio::task::yield_now().await;
                    self.handle(Event::Timeout);
                }
                () = tokio::task::yield_now(), if has_peer_updates => {}
                () = next_turn(self.control.pending_work()) => {}
            }
            self.publish_copy(&mut updates);
            self.compile().await;
            self.take_peer_turns().await;
            let waiting_peer_updates = self.waiting_peer_updates();
            // A long list is compiled in several turns, so its updates are only measured if nothing is left.
            if let Some((count, received_at)) = batch
                && self.control.pending_work().is_none()
                && waiting_peer_updates == 0
            {
                self.status.update_durations.add(count, received_at.elapsed());
            }
            self.status.set_queued_updates(updates.len() + waiting_peer_updates);
        }

        // The queue is drained, because a reload may remove the clusters of these updates.
        while let Ok(message) = updates.try_recv() {
            self.apply_updates(message, &mut updates);
            self.compile().await;
        }
        while self.waiting_peer_updates() > 0 || self.control.pending_work().is_some() {
            self.take_peer_turns().await;
            self.handle(Event::Compile);
            tokio::task::yield_now().await;
        }
        self.handle(Event::Stop);
        // Scrapes get these values until the driver runs again.
        self.publish_metrics();
        (self, updates)
    }

    /// Sends the changes of the own cluster to the peers.
    fn publish_copy(&mut self, queue: &mut mpsc::Receiver<SourceMessage>) {
        let Some(cluster) = self.control.config().shared_cluster() else { return };
        let status = self.source(cluster).clone();
        let progress = SourceProgress::read(self.control.config().cluster(cluster), &status);
        // The progress may count a list that is still in the queue. Peers would get it as an empty one.
        let mut queued = queue.len() as u64;
        while queued > 0
            && let Ok(message) = queue.try_recv()
        {
            queued = queued.saturating_sub(self.apply_updates(message, queue));
        }
        self.copy_writer.publish(&mut self.control, cluster, &status, progress);
    }

    fn publish_clusters(&self) {
        let clusters = self.control.config().clusters_with_ids().map(|(id, cluster)| PublishedCluster {
            name: cluster.name.clone(),
            state: SyncState::new(self.control.cluster(id).snapshot_time(), self.control.cluster(id).is_synced),
            is_peer: cluster.source.peer().is_some() && cluster.is_watched(),
            source: self.source(id).clone(),
        });
        self.status.publish_clusters(clusters.collect());
    }

    fn publish_metrics(&self) {
        let mut scrape = Scrape::default();
        signpost_core::control::write_metrics(&self.control, self.now(), &mut scrape);
        self.health_tasks.write_metrics(&mut scrape);
        self.status.history.write_metrics(&mut scrape);
        if self.control.config().state_directory.is_some() {
            self.status.dirty_clusters.write_metrics(&mut scrape);
        }
        self.status.publish_metrics(scrape);
    }

    /// Publishes the metrics. Returns the earliest time for the next scrape.
    fn answer_scrape(&self) -> Instant {
        let start = Instant::now();
        self.publish_metrics();
        start + start.elapsed() * SCRAPE_PAUSE_FACTOR
    }

    /// Writes recently changed services to the record table, and a part of the backlog from a cluster's full sync.
    async fn compile(&mut self) {
        self.handle(Event::Compile);
        while self.control.pending_work() == Some(PendingWork::Batch) {
            tokio::task::yield_now().await;
            self.handle(Event::Compile);
        }
    }

    /// Applies `first` and further updates from the queue, up to [`UPDATES_PER_BATCH`]. Returns their number. The updates of
    /// a peer only move to its own queue.
    fn apply_updates(&mut self, first: SourceMessage, queue: &mut mpsc::Receiver<SourceMessage>) -> u64 {
        let queued = std::iter::from_fn(|| queue.try_recv().ok());
        let mut count = 0;
        for (number, data) in std::iter::once(first).chain(queued).take(UPDATES_PER_BATCH) {
            match data {
                SourceData::Update(update) => self.apply_update(number.get(), update),
                SourceData::LastCopy(copy) => self.restore_last_copy(number.get(), copy),
            }
            count += 1;
        }
        count
    }

    fn apply_update(&mut self, cluster: ClusterId, update: Update) {
        if let Some(peer) = self.peer_queue(cluster) {
            return peer.updates.push_back((cluster, update));
        }
        self.report_clock_for(&update);
        let config = self.control.config();
        if config.shared_cluster() == Some(cluster) {
            self.copy_writer.record(&config.cluster(cluster).name, &update, config.limits.objects_per_cluster as usize);
        }
        self.handle(Event::ClusterUpdate(cluster, update));
    }

    /// Passes the time of day to the state machine if `update` needs it.
    fn report_clock_for(&mut self, update: &Update) {
        if update.kind() == ObjectKind::Directive {
            self.handle(Event::WallClock(Timestamp::now()));
        }
    }

    /// Restores a cluster from the last copy of its peer, and saves it, because that copy ends with the peer's process.
    fn restore_last_copy(&mut self, cluster: ClusterId, copy: RestoredCluster) {
        // During a reload, the source can miss that its earlier lists have synced the cluster.
        if self.control.index().is_synced(cluster) {
            return;
        }
        self.restore_objects(cluster, copy);
        self.perform(Action::SaveSnapshot(cluster));
    }

    fn report_contacts(&mut self) {
        for (cluster, config) in self.control.config().clone().clusters_with_ids() {
            if config.source.peer().is_some() {
                self.handle(Event::HeldReadiness(cluster, self.source(cluster).held_by_peer.load(Relaxed)));
                if let Some(age) = self.source(cluster).autoscaler_status_age() {
                    self.handle(Event::AutoscalerStatusAge(cluster, age));
                }
            }
            self.handle(Event::Contact(cluster, self.source(cluster).last_contact()));
        }
    }

    /// Applies a new configuration. A cluster keeps its handle, even if its ID changes.
    pub fn reconfigure(&mut self, config: Arc<Config>, zones: Arc<Vec<ZoneData>>, geo_map: GeoMap) -> GeoMapPublisher {
        self.handles = config.clusters_with_ids().map(|(id, cluster)| self.kept_or_new_handle(id, cluster)).collect();
        for (handle, (id, _)) in self.handles.iter().zip(config.clusters_with_ids()) {
            handle.number.set(id);
        }

        self.resolver = hostname_resolver(&config);
        self.health_tasks.stop_writer();
        if shared_cluster_name(&config) != shared_cluster_name(self.control.config()) {
            self.copy_writer = CopyWriter::new(self.status.cluster_copy.clone());
        }

        self.handle(Event::SettingsChanged(Box::new(NewSettings { config, zones, geo_map })));
        for (id, _) in self.control.config().clusters_with_ids() {
            self.hand_over_objects(id);
        }
        self.reconcile_peers();
        self.publish_clusters();
        self.control.publisher().geo_map_publisher()
    }

    /// Returns the handle of the current cluster with the name of `cluster`, or a new one with `id` if there is none.
    fn kept_or_new_handle(&self, id: ClusterId, cluster: &ClusterConfig) -> ClusterHandle {
        match self.control.config().find_cluster(&cluster.name) {
            Some((old_id, _)) => self.handles[old_id.index()].clone(),
            None => ClusterHandle::new(id, self.started),
        }
    }

    /// Restores the clusters that `wanted` selects from the snapshots of an earlier process. An unusable snapshot
    /// is logged and moved aside, and its cluster starts without one.
    pub async fn restore_snapshots(&mut self, config: &Config, wanted: impl Fn(&ClusterConfig) -> bool) {
        let Some(directory) = config.state_directory.clone() else { return };
        snapshot::remove_abandoned_drafts(&directory, SystemTime::now());
        let mut clusters =
            Vec::from_iter(config.clusters_with_ids().filter(|(_, cluster)| cluster.has_backends() && wanted(cluster)));
        // The services of the other clusters start the probes of fixed addresses, whose health must be known by then.
        clusters.sort_by_key(|(_, cluster)| !cluster.source.has_addresses());
        for (id, cluster) in clusters {
            let state_directory = directory.clone();
            let name = cluster.name.clone();
            let read = spawn_blocking(move || snapshot::read(&state_directory, &name)).await;
            let error = match read {
                Ok(Ok(None)) => continue,
                Ok(Ok(Some(snapshot))) if snapshot.header.scope.is_within(&ClusterScope::new(cluster)) => {
                    self.status.dirty_clusters.set_last_written(&snapshot.header);
                    self.restore(id, snapshot);
                    continue;
                }
                Ok(Ok(Some(_))) => "is outdated: the cluster's source, `export` or `namespaces` has changed".to_owned(),
                Ok(Err(unusable)) => unusable.to_string(),
                Err(panic) => panic.to_string(),
            };
            discard_snapshot(&directory, &cluster.name, &error);
        }
    }

    /// Restores a cluster from the snapshot of an earlier process. The current configuration must allow all of its content.
    fn restore(&mut self, cluster: ClusterId, snapshot: ClusterSnapshot) {
        let ClusterSnapshot { header, hostnames, objects, overdue, health, waits, loads } = snapshot;
        self.source(cluster).restore_sync_point(header.sync_point());
        // As in a reload, another address may lead to a rebuilt cluster.
        if let (Some(saved), Some(link)) = (&header.peer_address, self.control.config().cluster(cluster).source.peer())
            && *saved != link.address
        {
            self.source(cluster).forget_cluster_uid();
        }
        let restored = RestoredCluster {
            written: header.written,
            was_unresponsive: header.unresponsive,
            hostnames,
            objects,
            overdue,
            health,
            waits,
            loads,
        };
        self.restore_objects(cluster, restored);
        self.hand_over_objects(cluster);
    }

    /// Passes old objects of a cluster to the state machine, without those that exceed the budget of a peer.
    fn restore_objects(&mut self, cluster: ClusterId, mut restored: RestoredCluster) {
        let config = self.control.config().clone();
        let status = self.source(cluster).clone();
        if let Some(peer) = self.peer_queue(cluster) {
            peer.ledger.admit_all(&mut restored.objects, &config, cluster, &status);
        }
        self.handle(Event::WallClock(Timestamp::now()));
        self.handle(Event::Restored(cluster, restored));
        self.reconcile_peers();
    }

    /// Tells the next source of a cluster which kinds have objects, so that a refused list does not delete them.
    fn hand_over_objects(&self, cluster: ClusterId) {
        for kind in ObjectKind::ALL {
            self.source(cluster).set_inherited(kind, self.control.index().count(cluster, kind) > 0);
        }
        let has_directives = self.control.directives().directives(cluster).next().is_some();
        self.source(cluster).set_inherited(ObjectKind::Directive, has_directives);
        self.source(cluster).set_has_cluster_data(self.control.index().is_synced(cluster));
    }

    fn handle(&mut self, event: Event) {
        for action in self.control.handle(self.now(), event) {
            self.perform(action);
        }
    }

    fn perform(&mut self, action: Action) {
        match action {
            Action::Relist(cluster) => self.handles[cluster.index()].relist.notify_one(),
            Action::Probe(command) => self.health_tasks.send_to_prober(command),
            Action::StopProber => self.health_tasks.stop_prober(),
            Action::WriteBallot(ballot) => {
                let config = self.control.config();
                let voter = config.own_voter().expect("only a voter has ballots");
                self.health_tasks.write_ballot(ballot, config.cluster(voter), &self.handles[voter.index()].status);
            }
            Action::Resolve(lookup) => {
                let result = (self.resolver)(lookup.hostname.clone());
                self.lookups.push(Box::pin(async move { Event::BalancerNameResolved(lookup, result.await) }));
            }
            Action::SaveSnapshot(cluster) => self.status.dirty_clusters.add([cluster]),
            Action::ReportSynced => self.publish_clusters(),
            Action::CountExceededLimit(cluster) => self.source(cluster).count_skipped(Category::Limit),
            Action::Record(event) => self.status.history.record(event),
            Action::Publish(changed) => self.status.changed_services.update(|pending| {
                pending.keys.extend(changed.keys);
                pending.all |= changed.all;
            }),
            Action::ReadAcmeUpdates(cluster, update) => self.status.acme_updates.update(|pending| {
                let objects = match update {
                    Update::Apply(object) => vec![object],
                    Update::Reset { objects, .. } => objects,
                    Update::Delete(..) => Vec::new(),
                };
                for object in objects {
                    if let Object::AcmeUpdates(key, data) = object {
                        pending.insert((cluster, key), data);
                    }
                }
            }),
            Action::Release(table) => drop_when_unused(table),
            Action::TrimMemory => memory::return_freed_memory(),
        }
    }

    fn inspector(&self) -> Inspector<'_> {
        let sources = self.handles.iter().map(|handle| &*handle.status).collect();
        Inspector { control: &self.control, sources, now: self.now() }
    }

    fn source(&self, cluster: ClusterId) -> &Arc<SourceStatus> {
        &self.handles[cluster.index()].status
    }
}

/// Returns the name of the cluster that this instance serves to its peers.
fn shared_cluster_name(config: &Config) -> Option<&Label> {
    config.shared_cluster().map(|id| &config.cluster(id).name)
}

/// Logs why the snapshot of `cluster` is unusable, and renames its file.
fn discard_snapshot(directory: &Path, cluster: &Label, error: &str) {
    let path = snapshot::path(directory, cluster);
    warn!(%cluster, path = %path.display(), error, "snapshot unusable, starting the cluster without it");
    match snapshot::move_aside(directory, cluster) {
        Ok(path) => info!(%cluster, path = %path.display(), "unusable snapshot moved aside"),
        Err(error) => warn!(%cluster, error = error.to_string(), "unusable snapshot cannot be moved aside"),
    }
}

/// Waits until the next batch of services should be written to the record table. Waits forever if `work` is `None`.
async fn next_turn(work: Option<PendingWork>) {
    match work {
        Some(PendingWork::Batch | PendingWork::Backlog) => tokio::task::yield_now().await,
        Some(PendingWork::Cleanup) => tokio::time::sleep(TURN_PAUSE).await,
        None => std::future::pending().await,
    }
}

/// Drops a replaced table or geo map on a separate thread, once no reader uses it.
pub fn drop_when_unused(retired: Retired) {
    spawn_blocking(move || {
        while !retired.is_unused() {
            std::thread::sleep(Duration::from_millis(1));
        }
    });
}
