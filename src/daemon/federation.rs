//! Task that applies the updates of all clusters to the index of services. It compiles the changed services
//! into the record table, from which queries are answered.

mod backlog;
mod cluster_directives;
mod health_monitor;
mod held_readiness;
mod hostnames;
mod load_reports;
mod obstacles;
mod omissions;
mod problems;
mod requests;
mod snapshots;
mod unresponsive;
mod unsynced;
mod vote_exchange;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use backlog::Backlog;
pub use cluster_directives::directives_lookup;
use health_monitor::{HealthEvent, HealthMonitor};
use held_readiness::UnreadyClusters;
use hostnames::HostnameTracker;
pub use hostnames::{HostnameResolver, failing_resolver, hostname_resolver};
use jiff::Timestamp;
use load_reports::{LoadReportChanges, LoadReports};
use omissions::Omissions;
pub use requests::{FederationRequest, details_lookup, overview, send_request, service_catalog, status_lookup};
use signpost_core::control::directives::{DirectiveChanges, DirectiveEffect, DirectiveTracker, TrackedDirective};
use signpost_core::health::Health;
use signpost_core::index::{
    ClusterPolicy, HeldDeletions, Index, IndexChanges, LimitExceeded, MAX_SLICES, Object, ObjectKey, ObjectKind,
    SlicePolicy, Update,
};
use signpost_core::load::{LoadSource, LoadSubject, LoadTracker, Shedding, SheddingCounts, SheddingRules};
use signpost_core::memory;
use signpost_core::model::{ClusterBackend, ClusterId, FederatedService, Label, Moment, ServiceKey};
use signpost_core::pacing::yield_if_due;
use signpost_core::settings::ClusterScope;
use signpost_core::settings::{ClusterConfig, ClusterSource, Config, ExportRule, QuorumConfig};
use signpost_core::table::{
    GeoMap, GeoMapPublisher, MAX_SURVIVING_SERVICES, Omission, OmissionKind, Publisher, Retired, RuntimeOverrides,
};
use signpost_core::zonefile::ZoneData;
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use unresponsive::UnresponsiveClusters;
use unsynced::UnsyncedSources;

use crate::daemon::prober::{self, ProbeUpdate};
use crate::daemon::snapshot_writer::DirtyClusters;
use crate::metrics::{
    ClusterSample, ClusterSecretsSample, DirectiveSample, FederationSamples, HealthSample, Histogram, LoadSample,
    OwnReportSample, SnapshotSample, VoterSample,
};
use crate::overview::{ChangeKind, ChangeLog};
use crate::source::registrations::{self, Registrations};
use crate::source::status::{self, ErrorReason, SkipReason};
use crate::source::{SharedClusterId, SourceMessage};

/// Capacity of the queue of cluster updates. Tasks that read clusters wait while the queue is full.
pub const MAX_QUEUED_UPDATES: usize = 1_024;
/// Maximum number of updates applied before their services are compiled. A service that several of them
/// change is compiled once.
const UPDATES_PER_BATCH: usize = 256;
/// Maximum number of services compiled before other updates and other tasks of the runtime run.
const SERVICES_PER_TURN: usize = 256;
/// Pause between two turns of compiling when the answers are already correct without them.
const TURN_PAUSE: Duration = Duration::from_millis(1);

/// Maximum number of exceeded limits that are logged.
const MAX_LIMIT_WARNINGS: usize = 100;
/// Maximum number of a service's new omissions that are logged one by one. The metrics count all of them.
const MAX_LOGGED_OMISSIONS: usize = 20;
/// Time between two requested lists that may confirm held deletions.
const RELIST_INTERVAL: Duration = Duration::from_secs(30);

/// State that a cluster's source and the federation share.
#[derive(Clone)]
pub struct ClusterHandle {
    pub number: SharedClusterId,
    pub status: Arc<status::SourceStatus>,
    /// Requests a new list of the cluster's objects.
    pub relist: Arc<Notify>,
}

impl ClusterHandle {
    pub fn new(id: ClusterId, started: Instant) -> ClusterHandle {
        ClusterHandle {
            number: SharedClusterId::new(id),
            status: Arc::new(status::SourceStatus::new(started)),
            relist: Arc::new(Notify::new()),
        }
    }
}

/// State of all clusters and everything needed to compile their services into the table.
pub struct Federation {
    started: Instant,
    /// Seed for hashes in the index.
    seed: u64,
    index: Index,
    publisher: Publisher,
    loads: LoadTracker,
    load_reports: LoadReports,
    directives: DirectiveTracker,
    hostnames: HostnameTracker,
    /// `None` if nothing is probed.
    health_monitor: Option<HealthMonitor>,
    /// One handle for each configured cluster, by [`ClusterId`].
    handles: Vec<ClusterHandle>,
    omissions: Omissions,
    backlog: Backlog,
    /// Clusters that lost most of their services while the backlog still contains some of these services.
    shrunken_clusters: BTreeSet<ClusterId>,
    /// True after a long list was applied: free memory goes back to the system once the backlog is empty.
    trim_memory: bool,
    /// Exceeded limits that were logged.
    limit_warnings: BTreeSet<(ClusterId, LimitExceeded)>,
    /// Times of the last requested lists that may confirm held deletions.
    last_relists: BTreeMap<(ClusterId, ObjectKind), Moment>,
    /// Held deletions as `status` contains them.
    published_held_deletions: Vec<HeldDeletions>,
    status: Arc<FederationStatus>,
    /// Recent changes for the admin interface.
    change_log: Arc<ChangeLog>,
    requests: Option<mpsc::Receiver<FederationRequest>>,
    /// Clusters with changes since their last snapshot.
    dirty_clusters: Arc<DirtyClusters>,
    /// Clusters registered after the first list of Secrets. Unknown names are not SERVFAIL while these
    /// clusters are not synced, because no client knew them before.
    late_registrations: BTreeSet<Label>,
    unsynced: UnsyncedSources,
    /// Clusters restored from snapshots, with the kinds not listed yet and the time of the snapshot.
    from_snapshot: BTreeMap<ClusterId, (Vec<ObjectKind>, Timestamp)>,
    unresponsive: UnresponsiveClusters,
    unready_clusters: UnreadyClusters,
}

/// State of the federation for `/metrics` and `/readyz`. It is updated after each batch of changes and never
/// by queries.
#[derive(Default)]
pub struct FederationStatus {
    state: Mutex<PublishedStatus>,
    /// Notifies when a cluster has synced.
    pub synced: Notify,
    /// Number of updates in the queue.
    queued_updates: AtomicU64,
    update_durations: Arc<Histogram>,
}

#[derive(Default)]
struct PublishedStatus {
    table_names: u64,
    loads: LoadSample,
    health: Option<(HealthSample, Arc<prober::ProbeCounters>)>,
    /// Heartbeat times count from the start of the process.
    voters: Option<(Vec<VoterSample>, OwnReportSample)>,
    clusters: Vec<PublishedCluster>,
    omissions: Vec<(&'static str, u64)>,
    directives: Vec<DirectiveSample>,
    /// `None` if no snapshots are written.
    dirty_clusters: Option<Arc<DirtyClusters>>,
}

struct PublishedCluster {
    name: String,
    synced: bool,
    from_snapshot: bool,
    /// True if the cluster did not sync in time, so that names that only it may have are NXDOMAIN.
    absent: bool,
    unresponsive: bool,
    status: Arc<status::SourceStatus>,
    held_deletions: Vec<(&'static str, u64)>,
    /// Services that count as ready because of a mass loss of readiness.
    held_readiness: u64,
    /// Hostnames of load balancers that are not resolved, because the cluster has too many.
    omitted_hostnames: u64,
}

impl FederationStatus {
    fn lock(&self) -> std::sync::MutexGuard<'_, PublishedStatus> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the names of the clusters that have not synced.
    pub fn unsynced_clusters(&self) -> Vec<String> {
        self.lock().clusters.iter().filter(|c| !c.synced).map(|c| c.name.clone()).collect()
    }
}

/// Metrics of the federation and of the registered clusters.
pub struct FederationMetrics {
    pub status: Arc<FederationStatus>,
    pub registrations: Arc<Registrations>,
}

impl FederationSamples for FederationMetrics {
    fn table_names(&self) -> u64 {
        self.status.lock().table_names
    }

    fn queued_updates(&self) -> u64 {
        self.status.queued_updates.load(Relaxed)
    }

    fn update_durations(&self) -> Arc<Histogram> {
        self.status.update_durations.clone()
    }

    fn omissions(&self) -> Vec<(&'static str, u64)> {
        self.status.lock().omissions.clone()
    }

    fn loads(&self) -> LoadSample {
        self.status.lock().loads
    }

    fn directives(&self) -> Vec<DirectiveSample> {
        self.status.lock().directives.clone()
    }

    fn snapshots(&self) -> Option<SnapshotSample> {
        let dirty_clusters = self.status.lock().dirty_clusters.clone()?;
        let (written, failed) = dirty_clusters.write_counts();
        let last_written = dirty_clusters.last_written().into_iter();
        let last_written = last_written.map(|(cluster, time)| (cluster.to_string(), time)).collect();
        Some(SnapshotSample { written, failed, last_written })
    }

    fn cluster_secrets(&self) -> Option<ClusterSecretsSample> {
        let registrations::RegistrationCounts { registered, rejected, held_deletions } = self.registrations.counts()?;
        let status = &self.registrations.status;
        let now = status.now();
        Some(ClusterSecretsSample {
            registered: registered as u64,
            rejected: rejected.into_iter().map(|(reason, count)| (reason, count as u64)).collect(),
            held_deletions: held_deletions as u64,
            contact_age: status.last_contact().map(|at| now - at),
            errors: ErrorReason::ALL.iter().map(|&reason| (reason.label(), status.errors(reason))).collect(),
        })
    }

    fn health(&self) -> Option<HealthSample> {
        let state = self.status.lock();
        let (sample, counts) = state.health.as_ref()?;
        Some(counts.add_to(sample.clone()))
    }

    fn voters(&self) -> Option<(Vec<VoterSample>, OwnReportSample)> {
        let state = self.status.lock();
        let (mut voters, mut own_report) = state.voters.clone()?;
        let skipped = state.clusters.iter().map(|cluster| cluster.status.reports().skipped());
        own_report.rejected_objects += skipped.sum::<u64>();
        let now = state.clusters.first()?.status.now();
        for voter in &mut voters {
            voter.last_heartbeat = voter.last_heartbeat.map(|at| now - Moment(at));
        }
        Some((voters, own_report))
    }

    fn clusters(&self) -> Vec<ClusterSample> {
        let sample = |cluster: &PublishedCluster| {
            let status = &cluster.status;
            let now = status.now();
            ClusterSample {
                cluster: cluster.name.clone(),
                synced: cluster.synced,
                from_snapshot: cluster.from_snapshot,
                absent: cluster.absent,
                unresponsive: cluster.unresponsive,
                contact_age: status.last_contact().map(|at| now - at),
                source_errors: ErrorReason::ALL.iter().map(|&r| (r.label(), status.errors(r))).collect(),
                objects_skipped: SkipReason::ALL.iter().map(|&r| (r.label(), status.skipped(r))).collect(),
                held_deletions: cluster.held_deletions.clone(),
                held_readiness: cluster.held_readiness,
                omitted_hostnames: cluster.omitted_hostnames,
                missing_kinds: ObjectKind::ALL.iter().map(|&kind| (kind.label(), status.is_missing(kind))).collect(),
            }
        };
        self.status.lock().clusters.iter().map(sample).collect()
    }
}

/// Returns the meaning of a service without EndpointSlices: manifests may omit them, an API server has them.
fn slice_policy(source: &ClusterSource) -> SlicePolicy {
    match source {
        ClusterSource::Manifests { .. } => SlicePolicy::Optional,
        ClusterSource::Kubeconfig { .. } | ClusterSource::InCluster | ClusterSource::Registered(_) => {
            SlicePolicy::Expected
        }
    }
}

/// Returns the rules by which the index interprets the objects of a cluster.
fn index_policy(cluster: &ClusterConfig) -> ClusterPolicy {
    let kinds = cluster.kinds();
    ClusterPolicy {
        slices: slice_policy(&cluster.source),
        has_services: cluster.export != ExportRule::Nothing,
        honor_service_exports: cluster.export == ExportRule::ServiceExport,
        needs_exports: kinds.contains(&ObjectKind::ServiceExport),
        needs_imports: kinds.contains(&ObjectKind::ServiceImport),
    }
}

/// Reports whether the source of a cluster can keep running with the new configuration.
pub fn is_same_source(old: &ClusterConfig, new: &ClusterConfig) -> bool {
    // All fields are listed, so that a new one needs a decision.
    let ClusterConfig {
        name,
        source,
        location_from_nodes,
        export,
        namespaces,
        vote_namespace,
        directive_namespace,
        mcs,
        // A reload applies these without the source: the index and the table are built again.
        region: _,
        availability_zones: _,
        network: _,
        client_cidrs: _,
        ingress: _,
        weight: _,
    } = old;
    *name == new.name
        && *source == new.source
        && *location_from_nodes == new.location_from_nodes
        && *export == new.export
        && *namespaces == new.namespaces
        && *vote_namespace == new.vote_namespace
        && *directive_namespace == new.directive_namespace
        && *mcs == new.mcs
}

/// Reports whether `new` allows all objects that `old` allowed. The source may have changed, for example the
/// address of the API server: the first list corrects the differences.
fn allows_all_objects_of(new: &ClusterConfig, old: &ClusterConfig) -> bool {
    ClusterScope::new(old).is_within(&ClusterScope::new(new))
}

pub fn new_index(config: &Config) -> Index {
    Index::new(config.clusters.iter().map(index_policy).collect())
        .with_max_objects(config.limits.objects_per_cluster)
        .with_max_endpoints(config.limits.endpoints_per_service)
}

impl Federation {
    /// Creates the state for the configuration of `publisher`.
    ///
    /// `seed` has to be random, so that no attacker can choose names that collide in the index. `resolver`
    /// resolves the hostnames of load balancers.
    pub fn new(
        started: Instant,
        publisher: Publisher,
        handles: Vec<ClusterHandle>,
        status: Arc<FederationStatus>,
        resolver: HostnameResolver,
        seed: u64,
    ) -> Federation {
        let hostnames = HostnameTracker::new(publisher.config(), resolver);
        let index = new_index(publisher.config()).with_hash_seed(seed);
        let health_monitor = start_health_monitor(publisher.config(), seed);
        let loads = LoadTracker::new(shedding_rules(publisher.config()));
        let directives = DirectiveTracker::new(shedding_rules(publisher.config()).ttl);
        let unsynced = UnsyncedSources::at_start(publisher.config());
        let mut federation = Federation {
            started,
            seed,
            index,
            publisher,
            loads,
            load_reports: LoadReports::default(),
            directives,
            hostnames,
            health_monitor,
            handles,
            omissions: Omissions::default(),
            backlog: Backlog::default(),
            shrunken_clusters: BTreeSet::new(),
            trim_memory: false,
            limit_warnings: BTreeSet::new(),
            last_relists: BTreeMap::new(),
            published_held_deletions: Vec::new(),
            status,
            change_log: Arc::default(),
            requests: None,
            dirty_clusters: Arc::default(),
            late_registrations: BTreeSet::new(),
            unsynced,
            from_snapshot: BTreeMap::new(),
            unresponsive: UnresponsiveClusters::default(),
            unready_clusters: UnreadyClusters::default(),
        };
        // A cluster that exports nothing and only votes is synced from the start.
        for (id, _) in federation.publisher.config().clone().clusters_with_ids() {
            if federation.index.is_synced(id) {
                federation.publisher.set_synced(id);
            }
        }
        federation.publish_clusters();
        federation
    }

    fn now(&self) -> Moment {
        Moment(self.started.elapsed())
    }

    /// Adds the receiver of requests, for example from the admin interface.
    pub fn with_requests(self, requests: mpsc::Receiver<FederationRequest>) -> Federation {
        Federation { requests: Some(requests), ..self }
    }

    /// Replaces the log of recent changes.
    pub fn with_change_log(self, change_log: Arc<ChangeLog>) -> Federation {
        Federation { change_log, ..self }
    }

    /// Replaces the set of clusters with changes since their last snapshot.
    pub fn with_dirty_clusters(self, dirty_clusters: Arc<DirtyClusters>) -> Federation {
        Federation { dirty_clusters, ..self }
    }

    /// Returns one handle for each configured cluster.
    pub fn handles(&self) -> &[ClusterHandle] {
        &self.handles
    }

    /// Applies a new configuration. A cluster keeps its objects if the new configuration allows all of them.
    pub fn reconfigure(
        &mut self,
        config: Arc<Config>,
        zones: &[ZoneData],
        geo_map: GeoMap,
        resolver: HostnameResolver,
    ) -> GeoMapPublisher {
        // Services left in the backlog would refer to clusters by their old numbers.
        debug_assert!(self.backlog.is_empty(), "`run` returns with an empty backlog");
        let mut index = new_index(&config).with_hash_seed(self.seed);
        let mut handles = Vec::with_capacity(config.clusters.len());
        let mut last_relists = BTreeMap::new();
        let now = self.now();
        let old = self.publisher.config().clone();
        let was_synced = |name: &Label| old.find_cluster(name).is_some_and(|(id, _)| self.index.is_synced(id));
        self.unsynced.reconfigure(&config, was_synced, now);
        for (id, cluster) in config.clusters_with_ids() {
            let before = old.clusters_with_ids().find(|(_, old)| old.name == cluster.name);
            handles.push(match before {
                Some((before, _)) => self.handles[before.index()].clone(),
                None => ClusterHandle::new(id, self.started),
            });
            if let Some((before, _)) = before.filter(|(_, old)| allows_all_objects_of(cluster, old)) {
                index.adopt(id, &mut self.index, before);
                if config.limits.endpoints_per_service < old.limits.endpoints_per_service {
                    index.remove_excess_endpoints(id, now);
                }
                let kinds = ObjectKind::ALL.into_iter();
                last_relists
                    .extend(kinds.filter_map(|kind| Some(((id, kind), *self.last_relists.get(&(before, kind))?))));
            }
        }
        // Clusters that are registered later do not turn unknown names into SERVFAIL, because no client knows
        // them yet. Clusters of the first list are different: an earlier process may have answered for them.
        if old.cluster_secrets.as_ref().is_some_and(|secrets| secrets.listed) {
            let new = config.clusters.iter().filter(|cluster| cluster.is_registered());
            let new = new.filter(|cluster| old.find_cluster(&cluster.name).is_none());
            self.late_registrations.extend(new.map(|cluster| cluster.name.clone()));
        }
        self.late_registrations
            .retain(|name| config.find_cluster(name).is_some_and(|(_, cluster)| cluster.is_registered()));
        self.index = index;
        self.handles = handles;
        self.handles.iter().zip(config.clusters_with_ids()).for_each(|(handle, (id, _))| handle.number.set(id));
        self.last_relists = last_relists;
        self.limit_warnings.clear();
        let new_id = |old_id: ClusterId| {
            let name = &old.cluster(old_id).name;
            config.clusters_with_ids().find(|(_, cluster)| cluster.name == *name).map(|(id, _)| id)
        };
        let loads = std::mem::replace(&mut self.loads, LoadTracker::new(shedding_rules(&config)));
        self.loads = loads.renumbered(shedding_rules(&config), new_id);
        self.load_reports = std::mem::take(&mut self.load_reports).renumbered(new_id);
        // No later list would remove the directives of a cluster whose source reads none any more.
        let reads = |id: &ClusterId, kind| config.cluster(*id).kinds().contains(&kind);
        let reader = |old_id| new_id(old_id).filter(|id| reads(id, ObjectKind::Directive));
        self.directives = std::mem::take(&mut self.directives).renumbered(shedding_rules(&config).ttl, reader, now);
        let from_snapshot = std::mem::take(&mut self.from_snapshot).into_iter();
        self.from_snapshot = from_snapshot
            .filter_map(|(id, (mut unlisted, written))| {
                let id = new_id(id)?;
                unlisted.retain(|kind| reads(&id, *kind));
                (!unlisted.is_empty()).then_some((id, (unlisted, written)))
            })
            .collect();
        self.from_snapshot.retain(|id, _| self.index.is_synced(*id));
        self.unresponsive.renumber(new_id);
        self.unready_clusters = UnreadyClusters::new(&self.index, config.clusters_with_ids().map(|(id, _)| id));
        // Snapshots have to be written again, because the rules of a cluster may have changed.
        self.dirty_clusters.add(config.clusters_with_ids().map(|(id, _)| id));
        self.hostnames.reconfigure(&config, resolver);
        let zones_changed = !old.zones.iter().map(|zone| &zone.name).eq(config.zones.iter().map(|zone| &zone.name));
        if zones_changed || old.resolvers != config.resolvers {
            self.hostnames.look_up_all(now);
        }
        self.health_monitor = match (self.health_monitor.take(), &config.health) {
            (Some(health_monitor), Some(rules)) => {
                Some(health_monitor.reconfigured(&config, rules, random_seed(self.seed), now))
            }
            (_, None) => None,
            (None, Some(_)) => start_health_monitor(&config, self.seed),
        };
        let Federation { index, loads, directives, hostnames, health_monitor, from_snapshot, .. } = self;
        let (unresponsive, unready_clusters) = (&self.unresponsive, &self.unready_clusters);
        let mut context = PublishContext { loads, directives, hostnames, health_monitor };
        let services = index.all_services();
        let before = std::mem::take(&mut self.omissions);
        let omissions = &mut self.omissions;
        let unsynced = &self.unsynced;
        let fill = |table: &mut Publisher| {
            table.set_geo_map(geo_map);
            unsynced.apply_to(table);
            table.reserve(services.count());
            from_snapshot.keys().for_each(|cluster| table.set_from_snapshot(*cluster, true));
            unresponsive.apply_to(table);
            unready_clusters.apply_to(table);
            for (cluster, _) in table.config().clone().clusters_with_ids() {
                table.set_cluster_shedding(cluster, cluster_shedding(context.loads, context.directives, cluster));
            }
            services.for_each(|service| {
                let new = context.publish(table, &service.key, Some(service), now);
                if !new.is_empty() && before.get(&service.key) != Some(&new) {
                    log_omissions(table.config(), &service.key, &new);
                }
                omissions.set(&service.key, new);
            });
        };
        let new_config = config.clone();
        let late_registrations = &self.late_registrations;
        let is_synced = |id| index.is_synced(id) || late_registrations.contains(&new_config.cluster(id).name);
        drop_when_unused(self.publisher.replace(config, zones, fill, is_synced));
        let mut changed =
            self.health_monitor.as_mut().map(|health_monitor| health_monitor.remove_unused(now)).unwrap_or_default();
        changed.extend(self.update_breaker_release());
        self.compile(&changed);
        self.publish_clusters();
        self.forget_hostnames();
        self.change_log.add(ChangeKind::Configuration, None, None, "a new configuration is in use");
        self.publisher.geo_map_publisher()
    }

    /// Applies updates until `stop` is cancelled. Returns the state and the queue, so that
    /// [`reconfigure`](Self::reconfigure) can continue with them.
    pub async fn run(
        mut self,
        mut updates: mpsc::Receiver<SourceMessage>,
        stop: CancellationToken,
    ) -> (Federation, mpsc::Receiver<SourceMessage>) {
        loop {
            let deadline = self.next_deadline();
            let wait = async {
                match deadline {
                    Some(at) => tokio::time::sleep_until((self.started + at.0).into()).await,
                    None => std::future::pending().await,
                }
            };
            // Answers for shrunken clusters are already correct; all other services in the backlog are
            // urgent.
            let is_urgent = self.backlog.len() > self.shrunken_clusters.len();
            let next_turn = async {
                match is_urgent {
                    true => tokio::task::yield_now().await,
                    false => tokio::time::sleep(TURN_PAUSE).await,
                }
            };
            let mut received_at = None;
            let changes = tokio::select! {
                biased;
                () = stop.cancelled() => {
                    // The queued updates contain the cluster numbers of this configuration, so the next one
                    // must not see them.
                    while let Ok(message) = updates.try_recv() {
                        let changes = self.apply_updates(message, &mut updates);
                        self.compile_changes(changes).await;
                    }
                    while !self.backlog.is_empty() {
                        self.compile_changes(Vec::new()).await;
                        tokio::task::yield_now().await;
                    }
                    return (self, updates);
                }
                // Probe results come first, so that busy clusters do not delay them. Their number is small:
                // one for each change of reachability.
                result = next_probe_result(&mut self.health_monitor) => vec![self.apply_probe_results(result)],
                Some(message) = updates.recv() => {
                    received_at = Some(Instant::now());
                    self.apply_updates(message, &mut updates)
                }
                (name, answer) = self.hostnames.next_answer() => {
                    let services = self.hostnames.apply_answer(&name, answer, self.now());
                    vec![IndexChanges { services, ..IndexChanges::default() }]
                }
                Some(request) = next_request(&mut self.requests) => {
                    self.answer(request);
                    continue;
                }
                () = wait => {
                    // Many deadlines can pass at the same time. Each turn handles some of them and lets other
                    // tasks run.
                    tokio::task::yield_now().await;
                    let now = self.now();
                    let health_monitor = self.health_monitor.as_mut();
                    let services = health_monitor.map_or_else(Vec::new, |health_monitor| health_monitor.tick(now));
                    let checked = IndexChanges { services, ..IndexChanges::default() };
                    vec![self.tick_index(now), self.tick_loads(now), self.tick_directives(now), checked]
                }
                // The backlog comes last, so that a change of one service does not wait for a list of a
                // million services.
                () = next_turn, if !self.backlog.is_empty() => Vec::new(),
            };
            let count = changes.len() as u64;
            self.compile_changes(changes).await;
            // A long list is compiled in several turns, so its updates are only measured if nothing is left.
            if let Some(received_at) = received_at.filter(|_| self.backlog.is_empty()) {
                self.status.update_durations.add(count, received_at.elapsed());
            }
            self.status.queued_updates.store(updates.len() as u64, Relaxed);
            self.log_health_changes();
            self.hostnames.tick(self.now());
            self.check_responsiveness();
            self.check_unsynced_sources();
            self.request_relists();
        }
    }

    fn next_deadline(&self) -> Option<Moment> {
        let relist = self.index.held_deletions().into_iter().map(|held| self.next_relist(&held)).min();
        let health_monitor = self.health_monitor.as_ref().and_then(HealthMonitor::next_deadline);
        let directives = self.directives.next_deadline();
        let own = [self.index.next_deadline(), self.loads.next_deadline(), self.hostnames.next_deadline()];
        let others =
            [health_monitor, directives, self.next_responsiveness_check(), self.unsynced.next_deadline(), relist];
        own.into_iter().chain(others).flatten().min()
    }

    /// Applies the final effect of the published loads, as if they had been constant for a long time.
    /// Normally, load shedding (listing other clusters first) changes in steps.
    pub fn settle_loads(&mut self) {
        let changed = self.loads.converge(self.now());
        let changes = self.apply_shedding_changes(changed);
        self.compile(&changes.services);
    }

    /// Returns all services of the index.
    pub fn services(&self) -> Vec<FederatedService> {
        let mut all = Vec::new();
        self.index.all_services().for_each(|service| all.push(service.clone()));
        all
    }

    fn apply_load(&mut self, cluster: ClusterId, update: Update, now: Moment) -> IndexChanges {
        let (limit, kind) = (self.publisher.config().limits.objects_per_cluster as usize, update.kind());
        let LoadReportChanges { changed_subjects, exceeded_limit } =
            self.load_reports.apply(cluster, update, &mut self.loads, limit, now);
        let limit_exceeded = exceeded_limit.then_some((cluster, LimitExceeded::Objects(kind)));
        IndexChanges { limit_exceeded, ..self.apply_shedding_changes(changed_subjects) }
    }

    fn apply_directive(&mut self, cluster: ClusterId, update: Update, now: Moment) -> IndexChanges {
        if let Some(namespace) = self.handles[cluster.index()].status.directive_namespace() {
            self.directives.set_namespace(cluster, namespace);
        }
        let changes = self.directives.apply(cluster, update, now, Timestamp::now());
        let limit_exceeded = changes.exceeded_limit.then_some((cluster, LimitExceeded::Objects(ObjectKind::Directive)));
        IndexChanges { limit_exceeded, ..self.apply_directive_changes(changes) }
    }

    fn tick_directives(&mut self, now: Moment) -> IndexChanges {
        let changes = self.directives.tick(now);
        self.apply_directive_changes(changes)
    }

    /// Updates the table after changes of directives, which are operators' instructions such as a drain.
    /// Returns the services that have to be compiled.
    fn apply_directive_changes(&mut self, changes: DirectiveChanges) -> IndexChanges {
        let DirectiveChanges { changed_subjects, shifted_clusters, lost, exceeded_limit: _ } = changes;
        for (cluster, key) in lost {
            let name = &self.publisher.config().cluster(cluster).name;
            let text = format!("the ConfigMap {key} is gone with its namespace, its directive stays in force");
            self.change_log.add(ChangeKind::Directive, Some(name.as_str()), None, text);
            warn!(
                cluster = %name,
                directive = %key,
                "ConfigMap gone with its namespace, its directive stays in force until `signpost undrain` or its end time"
            );
        }
        for cluster in shifted_clusters {
            self.publisher.set_cluster_shedding(cluster, cluster_shedding(&self.loads, &self.directives, cluster));
        }
        if changed_subjects.is_empty() {
            return IndexChanges::default();
        }
        let (mut changed_clusters, mut changed_services) = (BTreeSet::new(), BTreeSet::new());
        for subject in changed_subjects {
            // A gradual drain has many steps, which are not logged.
            if self.directives.effect(&subject).shifted_share == 0 {
                self.log_directive_effect(&subject);
            }
            match subject {
                LoadSubject::Service(_, key) => drop(changed_services.insert(key)),
                LoadSubject::Cluster(cluster) => drop(changed_clusters.insert(cluster)),
            }
        }
        let (mut services, mut failing_open) = (Vec::new(), Vec::new());
        let mut check = |service: &FederatedService| {
            let key = &service.key;
            let mut backends = service.backends.iter();
            if changed_services.contains(key) || backends.any(|backend| changed_clusters.contains(&backend.cluster)) {
                if self.directives.drains_all_backends(service) {
                    failing_open.push(key.clone());
                }
                services.push(key.clone());
            }
        };
        if changed_clusters.is_empty() {
            let keys: Vec<ServiceKey> = changed_services.iter().cloned().collect();
            self.index.services(&keys, |_, service| service.into_iter().for_each(&mut check));
        } else {
            self.index.all_services().for_each(check);
        }
        if let Some(first) = failing_open.first() {
            warn!(service = %first, services = failing_open.len(), "all clusters drained, failing open");
        }
        services.extend(self.update_breaker_release());
        IndexChanges { services, ..IndexChanges::default() }
    }

    /// Applies `release` directives to the health monitor. An instance obeys directives of its own cluster;
    /// without a quorum, it obeys those of all clusters.
    fn update_breaker_release(&mut self) -> Vec<ServiceKey> {
        let config = self.publisher.config();
        let own = config.health.as_ref().and_then(|health| match &health.quorum {
            QuorumConfig::Local => None,
            QuorumConfig::Majority(majority) => Some(majority.own_cluster),
        });
        let is_obeyed = |id: &ClusterId| own.is_none_or(|own| own == Some(*id));
        let clusters = config.clusters_with_ids().map(|(id, _)| id).filter(is_obeyed);
        let (released, now) = (self.directives.is_released(clusters), self.now());
        self.health_monitor
            .as_mut()
            .map(|health_monitor| health_monitor.set_released(released, now))
            .unwrap_or_default()
    }

    fn log_directive_effect(&self, subject: &LoadSubject) {
        let (cluster, service) = match subject {
            LoadSubject::Cluster(cluster) => (*cluster, None),
            LoadSubject::Service(cluster, key) => (*cluster, Some(key)),
        };
        let DirectiveEffect { drained, forced_health, short_ttl, breaker_released, .. } =
            self.directives.effect(subject);
        let effect = match (forced_health, drained, short_ttl) {
            _ if breaker_released => "releases the breaker: all endpoints that are down are removed",
            (Some(Health::Down), ..) => "is forced down",
            (Some(_), ..) => "is forced up",
            (None, true, _) => "is drained",
            (None, false, true) => "will be removed soon: answers have the shortest TTL",
            (None, false, false) => "has no active directive",
        };
        let name = &self.publisher.config().cluster(cluster).name;
        self.change_log.add(ChangeKind::Directive, Some(name.as_str()), service, effect);
        let service = service.map_or_else(|| "all".to_owned(), ToString::to_string);
        info!(cluster = %name, %service, effect, "directive effect changed");
    }

    fn apply_vote(&mut self, cluster: ClusterId, update: Update, now: Moment) -> IndexChanges {
        /// Size of released votes in bytes from which free memory goes back to the system.
        const MIN_TRIMMED_SIZE: usize = 1 << 20;
        let Federation { health_monitor, handles, publisher, trim_memory, .. } = self;
        let reports = handles[cluster.index()].status.reports();
        let services = reports.receive(update, |update| {
            let Some(monitor) = health_monitor else { return Vec::new() };
            let (_, size_before) = monitor.reporting_replicas(cluster, now);
            let services = monitor.apply_vote_objects(cluster, update, now);
            let (replicas, size) = monitor.reporting_replicas(cluster, now);
            reports.select(replicas);
            *trim_memory |= size + MIN_TRIMMED_SIZE <= size_before;
            for requested in monitor.take_report_requests() {
                if let Some((id, _)) = publisher.config().find_cluster(&requested) {
                    handles[id.index()].status.reports().request();
                }
            }
            services
        });
        IndexChanges { services, ..IndexChanges::default() }
    }

    fn apply_probe_results(&mut self, first: ProbeUpdate) -> IndexChanges {
        let now = self.now();
        let Some(health_monitor) = &mut self.health_monitor else { return IndexChanges::default() };
        let mut services = health_monitor.apply_probe_update(first, now);
        for _ in 1..UPDATES_PER_BATCH {
            let Some(result) = health_monitor.try_next_update() else { break };
            services.extend(health_monitor.apply_probe_update(result, now));
        }
        IndexChanges { services, ..IndexChanges::default() }
    }

    fn tick_loads(&mut self, now: Moment) -> IndexChanges {
        let changed = self.loads.tick(now);
        self.apply_shedding_changes(changed)
    }

    /// Updates the shed shares in the table. If many services change, it returns them for compilation
    /// instead, so that other updates do not wait for all of them.
    fn apply_shedding_changes(&mut self, subjects: Vec<LoadSubject>) -> IndexChanges {
        let Federation { publisher, loads, directives, .. } = self;
        let is_long = subjects.len() > SERVICES_PER_TURN;
        let mut services = Vec::new();
        for subject in subjects {
            match subject {
                LoadSubject::Cluster(cluster) => {
                    publisher.set_cluster_shedding(cluster, cluster_shedding(loads, directives, cluster));
                }
                LoadSubject::Service(_, key) if is_long => services.push(key),
                LoadSubject::Service(_, key) => {
                    publisher.set_service_shedding(&key, |cluster| service_shedding(loads, directives, cluster, &key));
                    yield_if_due();
                }
            }
        }
        IndexChanges { services, ..IndexChanges::default() }
    }

    /// Returns the time of the next list that may confirm held deletions: the first one as soon as it may
    /// confirm them, and further ones every [`RELIST_INTERVAL`].
    fn next_relist(&self, held: &HeldDeletions) -> Moment {
        match self.last_relists.get(&(held.cluster, held.kind)) {
            Some(&last) if last >= held.relist_at => last + RELIST_INTERVAL,
            Some(_) | None => held.relist_at,
        }
    }

    /// Applies `first` and further updates from the queue, up to [`UPDATES_PER_BATCH`].
    fn apply_updates(
        &mut self,
        first: SourceMessage,
        updates: &mut mpsc::Receiver<SourceMessage>,
    ) -> Vec<IndexChanges> {
        let now = self.now();
        let mut changes = Vec::new();
        let mut dirty_clusters = BTreeSet::new();
        let mut next = Some(first);
        while let Some((number, update)) = next {
            let cluster = number.get();
            if !update.kind().is_load() && !update.kind().is_vote() {
                dirty_clusters.insert(cluster);
            }
            if let Update::Reset { kind, objects, .. } = &update {
                self.trim_memory |= objects.len() > SERVICES_PER_TURN;
                self.set_listed(cluster, *kind);
            }
            self.log_service_change(cluster, &update);
            changes.push(match update.kind() {
                kind if kind.is_load() => self.apply_load(cluster, update, now),
                kind if kind.is_vote() => self.apply_vote(cluster, update, now),
                ObjectKind::Directive => self.apply_directive(cluster, update, now),
                _ => self.apply_to_index(cluster, update, now),
            });
            yield_if_due();
            next = if changes.len() < UPDATES_PER_BATCH { updates.try_recv().ok() } else { None };
        }
        if !dirty_clusters.is_empty() {
            self.dirty_clusters.add(dirty_clusters);
        }
        changes
    }

    /// Applies an update to the index. Readiness and large losses are written to the table immediately.
    fn apply_to_index(&mut self, cluster: ClusterId, update: Update, now: Moment) -> IndexChanges {
        let changes = self.index.apply(cluster, update, now);
        self.check_held_readiness(cluster);
        self.set_surviving_services(cluster, &changes);
        self.set_ready(cluster, changes)
    }

    /// Writes the remaining services of a cluster that lost most of them to the table. Answers are then
    /// correct before all lost services are compiled. Even a cluster that lost all has some left, such as the
    /// API server's own Service.
    fn set_surviving_services(&mut self, cluster: ClusterId, changes: &IndexChanges) {
        let (services, _) = self.index.counts(cluster);
        if changes.services.len() <= SERVICES_PER_TURN || services > MAX_SURVIVING_SERVICES {
            return;
        }
        // While exports conflict, a record contains only the winner. The loser may have to replace it now.
        let conflicting = self.omissions.services_with(OmissionKind::ExportConflict);
        if conflicting.len() <= SERVICES_PER_TURN {
            self.compile(&conflicting);
            self.publisher.set_surviving_services(cluster, Some(self.index.services_in(cluster)));
            self.shrunken_clusters.insert(cluster);
        }
    }

    /// Writes changes of readiness to the table without compiling the services. A long list is compiled
    /// instead, so that other updates do not wait for it. While something is drained, all changes are
    /// compiled, because readiness then decides whether a service fails open.
    fn set_ready(&mut self, cluster: ClusterId, mut changes: IndexChanges) -> IndexChanges {
        if changes.readiness.len() > SERVICES_PER_TURN || self.directives.has_drains() {
            return changes.merge_readiness();
        }
        for (key, ready) in changes.readiness.drain(..) {
            self.publisher.set_ready(&key, cluster, ready);
        }
        changes
    }

    /// Compiles changed services. Long lists go to the backlog, of which one turn is compiled.
    async fn compile_changes(&mut self, changes: Vec<IndexChanges>) {
        let mut services = Vec::new();
        let mut synced = Vec::new();
        for change in changes {
            if change.services.len() > SERVICES_PER_TURN {
                self.publisher.reserve(change.services.len());
                self.backlog.add(change.services, change.synced);
            } else {
                services.extend(change.services);
                synced.extend(change.synced);
            }
            if let Some((cluster, exceeded)) = change.limit_exceeded {
                self.warn_of_limit(cluster, exceeded);
            }
        }
        services.sort();
        services.dedup();
        for (n, services) in services.chunks(SERVICES_PER_TURN).enumerate() {
            if n > 0 {
                tokio::task::yield_now().await;
            }
            self.compile(services);
        }
        synced.extend(self.compile_backlog());
        self.set_synced(&synced);
        if self.backlog.is_empty() {
            for cluster in std::mem::take(&mut self.shrunken_clusters) {
                self.publisher.set_surviving_services(cluster, None);
            }
            if std::mem::take(&mut self.trim_memory) {
                memory::return_freed_memory();
            }
        }
    }

    /// Compiles the next [`SERVICES_PER_TURN`] services of the backlog. Returns the clusters whose services
    /// are all compiled now.
    fn compile_backlog(&mut self) -> Vec<ClusterId> {
        let services = self.backlog.next_services(SERVICES_PER_TURN).to_vec();
        self.compile(&services);
        self.backlog.finished()
    }

    /// Writes the current state of services to the table.
    fn compile(&mut self, services: &[ServiceKey]) {
        let now = self.now();
        let Federation { index, publisher, loads, directives, hostnames, health_monitor, omissions, .. } = self;
        let mut context = PublishContext { loads, directives, hostnames, health_monitor };
        index.services(services, |key, service| {
            let current = context.publish(publisher, key, service, now);
            let new = omissions.set(key, current);
            log_omissions(publisher.config(), key, &new);
            yield_if_due();
        });
    }

    /// Marks clusters as synced. Their services must be in the table: before, unknown names are SERVFAIL,
    /// because an unsynced cluster could have them, see `unsynced.rs`.
    fn set_synced(&mut self, clusters: &[ClusterId]) {
        for &cluster in clusters {
            self.publisher.set_synced(cluster);
            let name = &self.publisher.config().cluster(cluster).name;
            let (services, slices) = self.index.counts(cluster);
            let text = format!("is synced: {services} services, {slices} EndpointSlices");
            self.change_log.add(ChangeKind::Cluster, Some(name.as_str()), None, text);
            info!(cluster = %name, services, slices, "synced");
        }
        if !clusters.is_empty() {
            self.forget_hostnames();
        }
        self.publish_status(clusters);
    }

    /// Removes the hostnames of services that no cluster has any more, for example after a cluster was removed.
    fn forget_hostnames(&mut self) {
        // The services of an unsynced cluster may return, and the addresses of their hostnames are still useful.
        if !self.publisher.config().clusters_with_ids().all(|(id, _)| self.index.is_synced(id)) {
            return;
        }
        let services: Vec<ServiceKey> = self.hostnames.services().cloned().collect();
        let mut gone = Vec::new();
        self.index.services(&services, |key, service| gone.extend(service.is_none().then_some(key)));
        gone.into_iter().for_each(|key| self.hostnames.set_hostnames(key, &[], Moment::default()));
    }

    /// Adds health changes to the change log.
    fn log_health_changes(&mut self) {
        let Some(health_monitor) = &mut self.health_monitor else { return };
        for HealthEvent { cluster, text } in health_monitor.take_events() {
            self.change_log.add(ChangeKind::Health, cluster.as_ref().map(Label::as_str), None, text);
        }
    }

    /// Adds a changed Service to the change log, once its cluster is synced.
    fn log_service_change(&self, cluster: ClusterId, update: &Update) {
        if !self.index.is_synced(cluster) {
            return;
        }
        let name = self.publisher.config().cluster(cluster).name.as_str();
        let key = |key: &ObjectKey| {
            Some(ServiceKey { namespace: Label::parse(&key.namespace).ok()?, name: Label::parse(&key.name).ok()? })
        };
        match update {
            Update::Apply(Object::Service(service)) => {
                self.change_log.add(ChangeKind::Service, Some(name), Some(&service.key), "was added or changed");
            }
            Update::Delete(ObjectKind::Service, object) => {
                self.change_log.add(ChangeKind::Service, Some(name), key(object).as_ref(), "was deleted");
            }
            _ => {}
        }
    }

    /// Logs the exceeded limits of a cluster and its services, once for each.
    fn warn_of_limit(&mut self, cluster: ClusterId, exceeded: LimitExceeded) {
        self.handles[cluster.index()].status.count_skipped(SkipReason::Limit);
        for exceeded in self.index.exceeded_limits(cluster).chain([exceeded]) {
            // The number of warnings is bounded: after so many, the operator knows.
            if self.limit_warnings.len() >= MAX_LIMIT_WARNINGS
                || !self.limit_warnings.insert((cluster, exceeded.clone()))
            {
                continue;
            }
            let config = self.publisher.config();
            let (name, limits) = (&config.cluster(cluster).name, &config.limits);
            match exceeded {
                LimitExceeded::Objects(kind) => warn!(
                    cluster = %name,
                    kind = kind.label(),
                    limit = limits.objects_per_cluster,
                    "limits.objectsPerCluster reached, ignoring further objects"
                ),
                LimitExceeded::Endpoints(service) => warn!(
                    cluster = %name,
                    %service,
                    limit = limits.endpoints_per_service,
                    "limits.endpointsPerService reached, ignoring further endpoints"
                ),
                LimitExceeded::Slices(service) => warn!(
                    cluster = %name,
                    %service,
                    limit = MAX_SLICES,
                    "too many EndpointSlices of one service, ignoring further ones"
                ),
            }
        }
    }

    /// Requests a new list for each kind with held deletions, when one is due.
    fn request_relists(&mut self) {
        let now = self.now();
        let held = self.index.held_deletions();
        self.last_relists.retain(|key, _| held.iter().any(|h| (h.cluster, h.kind) == *key));
        for held in held {
            let key = (held.cluster, held.kind);
            let name = &self.publisher.config().cluster(held.cluster).name;
            if let Entry::Vacant(new) = self.last_relists.entry(key) {
                new.insert(now);
                let text =
                    format!("{} deletions of {} are held until a list confirms them", held.count, held.kind.name());
                self.change_log.add(ChangeKind::Cluster, Some(name.as_str()), None, text);
                warn!(
                    cluster = %name,
                    kind = held.kind.label(),
                    held = held.count,
                    "more than half of the objects deleted within 60 s, holding deletions until a list confirms them"
                );
            }
            if now >= self.next_relist(&held) {
                self.last_relists.insert(key, now);
                self.handles[held.cluster.index()].relist.notify_one();
            }
        }
    }

    /// Replaces the list of clusters in the published status after a change of the configuration.
    fn publish_clusters(&mut self) {
        let clusters = self.publisher.config().clusters_with_ids().map(|(id, cluster)| PublishedCluster {
            name: cluster.name.to_string(),
            synced: self.index.is_synced(id),
            from_snapshot: self.from_snapshot.contains_key(&id),
            absent: self.is_absent(id),
            unresponsive: self.unresponsive.is_unresponsive(id),
            status: self.handles[id.index()].status.clone(),
            held_deletions: Vec::new(),
            held_readiness: 0,
            omitted_hostnames: 0,
        });
        let mut state = self.status.lock();
        state.clusters = clusters.collect();
        state.dirty_clusters = self.publisher.config().state_directory.as_ref().map(|_| self.dirty_clusters.clone());
        drop(state);
        self.published_held_deletions.clear();
        self.publish_status(&[]);
    }

    /// Returns the number of directives by cluster, action and phase.
    fn count_directives(&self) -> Vec<DirectiveSample> {
        let mut counts = BTreeMap::new();
        for TrackedDirective { cluster, directive, phase, is_lost, .. } in self.directives.tracked(self.now()) {
            let (count, lost) = counts.entry((cluster, directive.action.as_str(), phase.label())).or_insert((0, 0));
            *count += 1;
            *lost += u64::from(is_lost);
        }
        let sample = |((cluster, action, phase), (count, lost)): ((ClusterId, _, _), (u64, u64))| DirectiveSample {
            cluster: self.publisher.config().cluster(cluster).name.to_string(),
            action,
            phase,
            count,
            lost,
        };
        counts.into_iter().map(sample).collect()
    }

    /// Updates the published status after a batch of changes. `synced` are the clusters that have synced in
    /// this batch.
    fn publish_status(&mut self, synced: &[ClusterId]) {
        let held = self.index.held_deletions();
        let directives = self.count_directives();
        let mut state = self.status.lock();
        state.table_names = self.publisher.name_count() as u64;
        let SheddingCounts { shedding, overloaded } = self.loads.counts();
        state.loads = LoadSample {
            shedding: shedding as u64,
            overloaded: overloaded as u64,
            unresolved_hostnames: self.hostnames.unresolved_count() as u64,
            failed_hostname_lookups: self.hostnames.failed_lookups(),
        };
        state.health = self
            .health_monitor
            .as_ref()
            .map(|health_monitor| (health_monitor.sample(), health_monitor.probe_counters()));
        state.voters = self.health_monitor.as_ref().and_then(HealthMonitor::voter_samples);
        state.omissions = self.omissions.counts();
        state.directives = directives;
        for cluster in synced {
            let published = &mut state.clusters[cluster.index()];
            (published.synced, published.absent) = (true, false);
        }
        for (id, cluster) in (0..).map(ClusterId).zip(&mut state.clusters) {
            cluster.held_readiness = self.index.held_readiness(id) as u64;
            let name = &self.publisher.config().cluster(id).name;
            cluster.omitted_hostnames = self.hostnames.omitted_count(name) as u64;
        }
        if held != self.published_held_deletions {
            for old in &self.published_held_deletions {
                state.clusters[old.cluster.index()].held_deletions.clear();
            }
            for new in &held {
                state.clusters[new.cluster.index()].held_deletions.push((new.kind.label(), new.count as u64));
            }
            self.published_held_deletions = held;
        }
        drop(state);
        if !synced.is_empty() {
            self.status.synced.notify_waiters();
        }
    }
}

/// Returns the share of answers that a whole cluster sheds because of load or a gradual drain.
fn cluster_shedding(loads: &LoadTracker, directives: &DirectiveTracker, cluster: ClusterId) -> Shedding {
    let subject = LoadSubject::Cluster(cluster);
    loads.shedding(&subject).combine(directives.effect(&subject).shedding())
}

/// Returns the share of answers that a cluster's backend of one service sheds because of load or a gradual
/// drain.
fn service_shedding(
    loads: &LoadTracker,
    directives: &DirectiveTracker,
    cluster: ClusterId,
    service: &ServiceKey,
) -> Shedding {
    loads.service_shedding(cluster, service).combine(directives.service_effect(cluster, service).shedding())
}

/// Returns `None` if the configuration does not enable health checks.
fn start_health_monitor(config: &Config, seed: u64) -> Option<HealthMonitor> {
    let rules = config.health.as_ref()?;
    Some(HealthMonitor::start(config, rules, random_seed(seed)))
}

/// Returns a new random seed. Other instances can read the seed of the health monitor, so it must differ from
/// `fallback`, the seed of the index.
fn random_seed(fallback: u64) -> u64 {
    getrandom::u64().unwrap_or(fallback)
}

async fn next_request(requests: &mut Option<mpsc::Receiver<FederationRequest>>) -> Option<FederationRequest> {
    match requests {
        Some(requests) => requests.recv().await,
        None => std::future::pending().await,
    }
}

async fn next_probe_result(health_monitor: &mut Option<HealthMonitor>) -> ProbeUpdate {
    match health_monitor {
        Some(health_monitor) => health_monitor.next_update().await,
        None => std::future::pending().await,
    }
}

/// Runtime state, such as health and loads, that modifies a service before it is written to the table.
struct PublishContext<'a> {
    loads: &'a mut LoadTracker,
    directives: &'a DirectiveTracker,
    hostnames: &'a mut HostnameTracker,
    health_monitor: &'a mut Option<HealthMonitor>,
}

impl PublishContext<'_> {
    /// Writes a service to the table. Resolved hostnames, directives, health and published loads modify it
    /// first. Returns the names and addresses that its answers omit.
    fn publish(
        &mut self,
        publisher: &mut Publisher,
        key: &ServiceKey,
        service: Option<&FederatedService>,
        now: Moment,
    ) -> Vec<Omission> {
        let PublishContext { loads, directives, hostnames, health_monitor } = self;
        hostnames.set_hostnames(key, service.map_or(&[], |service| &service.backends), now);
        let has_hostnames =
            |service: &&FederatedService| service.backends.iter().any(|backend| !backend.hostnames.is_empty());
        let resolved = service.filter(has_hostnames).map(|service| {
            let mut service = service.clone();
            hostnames.add_addresses(&mut service.backends);
            service
        });
        let service = resolved.as_ref().or(service);
        let overridden = service.and_then(|service| directives.overridden(service));
        let service = overridden.as_ref().or(service);
        let backends = service.map_or(&[][..], |service| &service.backends);
        let hostname_of = |backend: &ClusterBackend, address| hostnames.hostname_of(backend, address);
        if let Some(health_monitor) = health_monitor {
            health_monitor.update_service(key, backends, &publisher.config().clusters, &hostname_of);
        }
        let health_monitor = health_monitor.as_ref();
        let monitored_health = |backend: &ClusterBackend, address| {
            health_monitor.map_or(Health::Fine, |monitor| monitor.health_of(key, backend, address, &hostname_of))
        };
        let health = |backend: &ClusterBackend, address| {
            let forced_health = directives.service_effect(backend.cluster, key).forced_health;
            forced_health.unwrap_or_else(|| monitored_health(backend, address))
        };
        let is_loaded = !loads.has_no_load(key) || backends.iter().any(|backend| backend.overrides.load.is_some());
        if overridden.is_none() && !is_loaded {
            return publisher.publish_with(
                key,
                service,
                &RuntimeOverrides { health: &health, ..RuntimeOverrides::NONE },
            );
        }
        if is_loaded {
            for (cluster, _) in publisher.config().clusters_with_ids() {
                let backend = backends.iter().find(|backend| backend.cluster == cluster);
                let load = backend.and_then(|backend| backend.overrides.load);
                loads.record(&LoadSubject::Service(cluster, key.clone()), load, LoadSource::Annotation, now);
            }
        }
        let shedding = |cluster| service_shedding(loads, directives, cluster, key);
        publisher.publish_with(key, service, &RuntimeOverrides { shedding: &shedding, health: &health })
    }
}

/// Drops a replaced table or geo map on a separate thread, once no reader uses it.
pub fn drop_when_unused(retired: Retired) {
    tokio::task::spawn_blocking(move || {
        while !retired.is_unused() {
            std::thread::sleep(Duration::from_millis(1));
        }
    });
}

/// Returns the rules of load shedding. Clients cache answers for the longest TTL of all zones, so a change of
/// load takes at least this long.
fn shedding_rules(config: &Config) -> SheddingRules {
    let ttl = config.zones.iter().filter(|zone| zone.schema.has_services()).map(|zone| zone.ttl).max();
    SheddingRules::new(Duration::from_secs(ttl.unwrap_or(1).into()))
}

fn log_omissions(config: &Config, key: &ServiceKey, omissions: &[Omission]) {
    for omission in omissions.iter().take(MAX_LOGGED_OMISSIONS) {
        warn!(reason = omission.kind().label(), "{}", omission.sentence(key, config));
    }
    if let Some(more) = omissions.len().checked_sub(MAX_LOGGED_OMISSIONS).filter(|more| *more > 0) {
        warn!(service = %key, more, "more names and addresses of this service are omitted from answers");
    }
}

#[cfg(test)]
mod tests;
