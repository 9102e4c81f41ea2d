//! Life of the server process: start, reload, replacement by a successor and shutdown.
//!
//! Every task is joined here. The first task that ends unexpectedly stops the process, and the error contains
//! its name.

mod federation;
mod location_files;
mod offline;
mod prober;
mod registered_clusters;
mod snapshot_writer;
mod source_threads;
mod successor;

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub use federation::{ClusterHandle, Federation, FederationStatus, MAX_QUEUED_UPDATES, hostname_resolver, new_index};
use federation::{FederationMetrics, HostnameResolver};
use location_files::LocationFilesWatcher;
pub use location_files::{LocationFileError, LocationFilesReport, location_lookup, read_location_files};
pub use offline::Offline;
use registered_clusters::{restore_registrations, store_registrations};
use sd_notify::NotifyState;
use signpost_core::answer::Transport;
use signpost_core::memory;
use signpost_core::model::{ClusterId, Label, View, ViewRule};
use signpost_core::settings::{ClusterConfig, ClusterSource, Config, Limits, Listener, QueryLogConfig};
use signpost_core::table::{GeoMap, Publisher, TableReader};
use signpost_core::zonefile::{self, ZoneData, ZoneFileError};
use snapshot_writer::{SnapshotTask, restore_snapshots};
use source_threads::SourceThreads;
use successor::{Predecessor, Program, Successor};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::admin::{self, AdminLimits, AdminState, AllowedHosts, Readiness, ServerEnd};
use crate::config::ConfigErrors;
use crate::dump::Dumper;
use crate::explain::Explainer;
use crate::metrics::{Metrics, ReloadResult};
use crate::net::connections::Connections;
use crate::net::hand_over::{InheritedSockets, SocketRole};
use crate::net::{self, BindError, BoundListener, RunningListener, TaskExit};
use crate::query_log::{QueryLog, QueryLogWriter};
use crate::source::kube::credentials::digest_kubeconfigs;
use crate::source::kube::secrets;
use crate::source::manifests::LastGoodObjects;
use crate::source::places::DiscoveredPlaces;
use crate::source::registration::SecretError;
use crate::source::registrations::Registrations;
use crate::source::{self, Feed, SourceMessage};

/// Configuration key of the listeners, named in errors about their addresses.
const LISTENERS: &str = "listeners";
/// Pause after applying discovered changes, as a multiple of the time that it took. Rebuilding a table of a
/// million services takes long.
const DISCOVERY_PAUSE_FACTOR: u32 = 10;
/// Maximum time for each group of tasks to stop. Docker and Kubernetes kill a process 10 s and 30 s after
/// SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Capacity of the queue of requests to the federation task.
const MAX_QUEUED_REQUESTS: usize = 16;
/// Delay between a discovered change and its use, so that changes that follow soon are applied together.
const DISCOVERY_DELAY: Duration = Duration::from_secs(1);
/// Time until the next attempt after a discovered change could not be applied.
const DISCOVERY_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Reason why the process cannot start or has to stop. Each text is one sentence that says what to do.
#[derive(Debug, thiserror::Error)]
pub enum AppError {
    #[error("{0}")]
    Config(ConfigErrors),
    #[error("{0}")]
    ZoneFile(ZoneFileError),
    #[error("{0}")]
    Delegation(String),
    #[error("{0}")]
    LocationFile(LocationFileError),
    #[error("{0}")]
    Source(source::kube::SourceError),
    #[error("{0}")]
    Bind(BindError),
    #[error("cannot get random numbers from the operating system: {0}")]
    Random(getrandom::Error),
    #[error("cannot start a thread for the query log: {0}")]
    QueryLog(std::io::Error),
    #[error("cannot start the runtime: {0}")]
    Runtime(std::io::Error),
    #[error("cannot receive signals: {0}")]
    Signals(std::io::Error),
    #[error("cannot receive the sockets of the previous process from the standard input: {0}")]
    TakeOver(std::io::Error),
    #[error("{task} ended unexpectedly; the process stops so that its supervisor can restart it")]
    TaskEnded { task: String },
}

/// Configuration with the content of all files that it names.
pub struct LoadedConfig {
    pub config: Arc<Config>,
    /// Zone files in the order of `config.zones`.
    pub zones: Arc<Vec<ZoneData>>,
    /// Client locations. An unusable location file does not prevent the start.
    pub geo_map: GeoMap,
    pub location_files: LocationFilesReport,
}

impl LoadedConfig {
    pub fn load(path: &Path) -> Result<LoadedConfig, AppError> {
        LoadedConfig::load_with(path, |_| {})
    }

    /// Loads the configuration. `complete` adds what the file does not contain: discovered locations and
    /// registered clusters.
    fn load_with(path: &Path, complete: impl FnOnce(&mut Config)) -> Result<LoadedConfig, AppError> {
        let mut config = crate::config::load(path).map_err(AppError::Config)?;
        complete(&mut config);
        let sources = config.clusters.iter().map(|cluster| &cluster.source);
        let sources = sources.chain(config.cluster_secrets.iter().map(|secrets| &secrets.source));
        config.kubeconfig_digests = digest_kubeconfigs(sources);
        let zones: Result<Vec<ZoneData>, ZoneFileError> =
            config.zones.iter().map(|zone| crate::config::load_zone(&zone.file, &zone.name)).collect();
        let zones = zones.map_err(AppError::ZoneFile)?;
        if let Some(problem) = zonefile::check_delegations(&zones, &[]).first() {
            return Err(AppError::Delegation(problem.to_string()));
        }
        let (geo_map, location_files) = read_location_files(&config);
        Ok(LoadedConfig { config: Arc::new(config), zones: Arc::new(zones), geo_map, location_files })
    }

    fn log_warnings(&self) {
        for warning in self.zones.iter().flat_map(|zone| &zone.warnings) {
            warn!("{warning}");
        }
        for listener in &self.config.exposed_listeners {
            warn!("{listener}");
        }
        for warning in self.config.location_warnings() {
            warn!("{warning}");
        }
        self.location_files.log_errors();
    }
}

/// Runs the server until SIGTERM or SIGINT, or until a successor has taken over (SIGUSR2). With `take_over`,
/// this process is the successor of another one.
pub fn serve(path: PathBuf, take_over: bool) -> Result<(), AppError> {
    memory::coalesce_freed_memory();
    crate::pacing::enable();
    let program = Program::current().ok();
    let predecessor = if take_over { Some(Predecessor::take_over().map_err(AppError::TakeOver)?) } else { None };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(AppError::Runtime)?;
    let result = runtime.block_on(async {
        // Installed first, so that no SIGTERM during the start is lost.
        let mut signals = Signals::new().map_err(AppError::Signals)?;
        let mut daemon = tokio::select! {
            daemon = Daemon::start(path, program, predecessor) => daemon?,
            () = signals.shutdown.recv() => return Ok(()),
        };
        let result = daemon.run(&mut signals).await;
        if result.is_ok() {
            daemon.wait_lame_duck_period(&mut signals).await;
        }
        daemon.stop().await;
        result
    });
    // The wait for blocking tasks has a time limit, because a credential plugin can hang.
    runtime.shutdown_timeout(STOP_TIMEOUT);
    source::kube::kill_plugins();
    result
}

struct Signals {
    shutdown: ShutdownSignals,
    /// SIGHUP, which reloads the configuration.
    hangup: Signal,
    /// SIGUSR2, which starts a successor.
    replace: Signal,
}

/// Signals that end the process: SIGTERM and SIGINT.
struct ShutdownSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    fn new() -> std::io::Result<Signals> {
        let shutdown = ShutdownSignals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        };
        Ok(Signals { shutdown, hangup: signal(SignalKind::hangup())?, replace: signal(SignalKind::user_defined2())? })
    }
}

impl ShutdownSignals {
    async fn recv(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}

/// Running server with all its tasks.
struct Daemon {
    path: PathBuf,
    started: Instant,
    config: Arc<Config>,
    reader: TableReader,
    federation_status: Arc<FederationStatus>,
    sources: Sources,
    federation_task: FederationTask,
    snapshot_task: SnapshotTask,
    location_watcher: BackgroundTask,
    /// Locations of clusters according to their nodes.
    discovered: Arc<DiscoveredPlaces>,
    registrations: Arc<Registrations>,
    /// Time at which discovered locations and registrations are applied; `None` if nothing has changed.
    apply_discovered_at: Option<Instant>,
    /// Earliest time at which discovered changes are applied again. The pause limits the load if Secrets
    /// change continuously.
    discovery_pause_end: Instant,
    /// Watch on the Secrets that register clusters.
    secrets_watcher: Option<BackgroundTask>,
    /// Zone files in the order of `config.zones`.
    zones: Arc<Vec<ZoneData>>,
    admin_state: AdminState,
    query_log: Arc<QueryLog>,
    /// Started when the query log is first enabled. It keeps running if a reload disables the log.
    query_log_writer: Option<QueryLogWriter>,
    connections: Connections,
    listeners: HashMap<Listener, ActiveListener>,
    admin: Option<AdminTask>,
    /// Admin socket of the predecessor, which serves it until this process is ready.
    pending_admin_socket: Option<std::net::TcpListener>,
    /// Sockets of the predecessor for listeners that are not served yet.
    inherited: InheritedSockets,
    predecessor: Option<Predecessor>,
    /// Command line for a successor; `None` if it is unknown and no successor can be started.
    program: Option<Program>,
    successor: Option<Successor>,
    /// Process ID of the successor that has taken over.
    replaced_by: Option<u32>,
    /// End of the wait for clusters; `None` once queries are answered.
    sync_deadline: Option<Instant>,
}

/// Listener that answers queries.
struct ActiveListener {
    stop: CancellationToken,
    running: RunningListener,
}

impl ActiveListener {
    async fn stop(self) {
        self.stop.cancel();
        match tokio::time::timeout(STOP_TIMEOUT, self.running.join()).await {
            Ok(failed) => failed.iter().for_each(|exit| warn!(task = describe_exit(exit), "listener task failed")),
            Err(_) => warn!("listener not stopped in time"),
        }
    }
}

/// Returns the name of a listener's task, with its error if the task failed.
fn describe_exit(exit: &TaskExit) -> String {
    match &exit.error {
        Some(error) => format!("{} ({error})", exit.name),
        None => exit.name.clone(),
    }
}

struct AdminTask {
    stop: CancellationToken,
    end: ServerEnd,
    address: SocketAddr,
    /// Copy of the socket for a successor.
    socket: Option<OwnedFd>,
}

/// Task that watches files or objects until it is stopped.
struct BackgroundTask {
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl BackgroundTask {
    fn start<F: Future<Output = ()> + Send + 'static>(run: impl FnOnce(CancellationToken) -> F) -> BackgroundTask {
        let stop = CancellationToken::new();
        let task = tokio::spawn(run(stop.clone()));
        BackgroundTask { stop, task }
    }

    async fn stop(&mut self) {
        self.stop.cancel();
        // These tasks stop immediately and abandon a running read, so the wait needs no timeout.
        let _ = (&mut self.task).await;
    }
}

impl Daemon {
    async fn start(
        path: PathBuf,
        program: Option<Program>,
        predecessor: Option<(Predecessor, InheritedSockets)>,
    ) -> Result<Daemon, AppError> {
        let (predecessor, mut inherited) =
            predecessor.map(|(predecessor, sockets)| (Some(predecessor), sockets)).unwrap_or_default();
        let started = Instant::now();
        let registrations = Arc::new(Registrations::new(started));
        let loaded = LoadedConfig::load_with(&path, |config| restore_registrations(config, &registrations))?;
        loaded.log_warnings();
        let LoadedConfig { config, zones, geo_map, location_files } = loaded;
        let prepared = prepare_sources(&config, |_| true).await?;
        let secrets = prepare_secrets(&config, None).await?;
        // Each listener is opened briefly as a test. An occupied port is thus reported before the wait for
        // clusters to sync.
        for listener in
            config.listeners.iter().filter(|listener| !inherited.contains(SocketRole::Udp, listener.address))
        {
            drop(net::bind(listener, &config.limits, LISTENERS).map_err(AppError::Bind)?);
        }
        let metrics = Metrics::new();
        let query_log = QueryLog::new(metrics.clone());
        let mut query_log_writer = None;
        configure_query_log(&query_log, &mut query_log_writer, config.query_log).map_err(AppError::QueryLog)?;
        let federation_status = Arc::new(FederationStatus::default());
        metrics.set_federation(Box::new(FederationMetrics {
            status: federation_status.clone(),
            registrations: registrations.clone(),
        }));
        let connections = Connections::new(config.limits.tcp_connections, config.limits.tcp_connections_per_client);
        let seed = getrandom::u64().map_err(AppError::Random)?;
        let (mut publisher, reader) = Publisher::new(config.clone(), &zones, seed);
        publisher.set_geo_map(geo_map);
        let labels = metrics.clone();
        publisher.label_zones(move |zone| labels.zone_label(zone));
        let (requests, received_requests) = mpsc::channel(MAX_QUEUED_REQUESTS);
        let details_lookup = federation::details_lookup(requests.clone());
        let explainer = Explainer::new(config.clone(), reader.clone(), details_lookup, location_lookup());
        let catalog = federation::service_catalog(requests.clone());
        let dumper = Dumper::new(config.clone(), zones.clone(), reader.clone(), catalog);
        let status = Arc::new(federation::status_lookup(requests.clone()));
        let directives = Arc::new(federation::directives_lookup(requests.clone()));
        let admin_state = AdminState {
            hosts: Arc::new(AllowedHosts::new(config.admin_hosts.clone())),
            metrics: metrics.clone(),
            readiness: Readiness::new(),
            explainer,
            dumper,
            status,
            control_plane: Arc::default(),
            directives,
            overview: Arc::new(federation::overview(requests.clone())),
            changes: Arc::default(),
        };
        admin_state.control_plane.set_address(config.control_plane);
        let inherited_admin = config.admin.and_then(|address| inherited.remove(SocketRole::Admin, address).pop());
        let (admin, pending_admin_socket) = match (config.admin, inherited_admin) {
            (Some(_), Some(socket)) => (None, Some(std::net::TcpListener::from(socket))),
            (Some(address), None) => {
                let failed = |source| {
                    let (transport, key) = (Transport::Tcp, "admin.address".to_owned());
                    AppError::Bind(BindError { address, transport, key, source })
                };
                (Some(std::net::TcpListener::bind(address).map_err(failed)?), None)
            }
            (None, _) => (None, None),
        };
        let location_watcher =
            LocationFilesWatcher::new(config.clone(), location_files, publisher.geo_map_publisher(), metrics.clone());
        let handles = config.clusters_with_ids().map(|(id, _)| ClusterHandle::new(id, started)).collect();
        let resolver = hostname_resolver(&config);
        let mut snapshot_task = SnapshotTask::new(requests);
        let mut federation = Federation::new(started, publisher, handles, federation_status.clone(), resolver, seed)
            .with_requests(received_requests)
            .with_change_log(admin_state.changes.clone())
            .with_dirty_clusters(snapshot_task.dirty_clusters.clone());
        restore_snapshots(&config, &mut federation, |_| true).await;
        let (updates, queue) = mpsc::channel(MAX_QUEUED_UPDATES);
        let discovered = Arc::<DiscoveredPlaces>::default();
        let mut sources = Sources::new(updates, discovered.clone());
        sources.start(prepared, &config, federation.handles());
        let sync_deadline = Some(Instant::now() + config.limits.sync_wait);
        snapshot_task.start(&config);
        let secrets_watcher = secrets.map(|secrets| watch_secrets(secrets, &registrations));
        let mut daemon = Daemon {
            path,
            started,
            config,
            reader,
            federation_status,
            sources,
            federation_task: FederationTask::start(federation, queue),
            snapshot_task,
            location_watcher: BackgroundTask::start(|stop| location_watcher.run(stop)),
            discovered,
            registrations,
            apply_discovered_at: None,
            discovery_pause_end: started,
            secrets_watcher,
            zones,
            admin_state,
            query_log,
            query_log_writer,
            connections,
            listeners: HashMap::new(),
            admin: None,
            pending_admin_socket,
            inherited,
            predecessor,
            program,
            successor: None,
            replaced_by: None,
            sync_deadline,
        };
        if let Some(listener) = admin {
            daemon.serve_admin(listener)?;
        }
        Ok(daemon)
    }

    fn serve_admin(&mut self, listener: std::net::TcpListener) -> Result<(), AppError> {
        let failed = |source| AppError::TaskEnded { task: format!("the admin server ({source})") };
        let (address, socket) = (listener.local_addr().map_err(failed)?, listener.try_clone().ok().map(OwnedFd::from));
        let (stop, limits) = (CancellationToken::new(), AdminLimits::default());
        let end = admin::start(listener, self.admin_state.clone(), limits, stop.clone()).map_err(failed)?;
        info!(%address, "admin server listening");
        self.admin = Some(AdminTask { stop, end, address, socket });
        Ok(())
    }

    /// Runs until a signal or a successor ends the process (`Ok`), or until a task ends by itself.
    async fn run(&mut self, signals: &mut Signals) -> Result<(), AppError> {
        loop {
            // Registered before the check, so that a cluster that syncs in between is not missed.
            let status = self.federation_status.clone();
            let synced = status.synced.notified();
            if self.sync_deadline.is_some() {
                let unsynced = self.unsynced();
                if unsynced.is_empty() || self.sync_deadline.is_some_and(|deadline| deadline <= Instant::now()) {
                    self.start_listeners()?;
                } else {
                    let reasons = unsynced.iter().map(|name| format!("{name}: not synced")).collect();
                    self.admin_state.readiness.set(reasons);
                }
            }
            let sync_deadline = self.sync_deadline;
            let is_replacing = self.successor.is_some();
            let successor = async {
                match &mut self.successor {
                    Some(successor) => successor.wait_until_ready().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = signals.shutdown.recv() => return Ok(()),
                _ = signals.replace.recv() => self.start_successor(),
                result = successor => match result {
                    Ok(()) => {
                        self.replaced_by = self.successor.take().and_then(|successor| successor.id());
                        return Ok(());
                    }
                    Err(reason) => {
                        error!(reason, "the new process failed to start, this process continues");
                        if let Some(mut successor) = self.successor.take() {
                            successor.stop();
                        }
                    }
                },
                // A reload waits while a successor starts, which has the same sockets and reads the
                // configuration itself.
                _ = signals.hangup.recv(), if !is_replacing => {
                    let prepared = tokio::select! {
                        prepared = self.prepare_reload() => prepared,
                        () = signals.shutdown.recv() => return Ok(()),
                    };
                    self.reload(prepared).await?;
                }
                () = wait_until(sync_deadline) => {}
                () = self.discovered.changed.notified() => {
                    self.apply_discovered_at.get_or_insert(Instant::now() + DISCOVERY_DELAY);
                }
                () = self.registrations.changed.notified() => {
                    // Before the first answer, there are no queries that a change could delay.
                    let delay = if sync_deadline.is_some() { Duration::ZERO } else { DISCOVERY_DELAY };
                    let at = Instant::now() + delay;
                    self.apply_discovered_at = Some(self.apply_discovered_at.map_or(at, |earlier| earlier.min(at)));
                }
                () = wait_until(self.apply_discovered_at.map(|at| at.max(self.discovery_pause_end))) => {
                    self.apply_discovered_at = None;
                    let start = Instant::now();
                    self.apply_discovered().await?;
                    self.discovery_pause_end = Instant::now() + start.elapsed() * DISCOVERY_PAUSE_FACTOR;
                }
                () = synced, if sync_deadline.is_some() => {}
                task = first_ended_task(
                    &mut self.sources,
                    &mut self.federation_task,
                    [Some(&mut self.location_watcher), self.secrets_watcher.as_mut()],
                    &mut self.listeners,
                    &mut self.admin,
                    self.query_log_writer.as_ref(),
                ) => {
                    return Err(AppError::TaskEnded { task });
                }
                () = self.snapshot_task.ended() => {
                    return Err(AppError::TaskEnded { task: "the snapshot writer".to_owned() });
                }
            }
        }
    }

    /// Starts a process that takes over. If the program was replaced on disk, the new one is started.
    fn start_successor(&mut self) {
        let started = match &self.program {
            _ if self.successor.is_some() => Err("another successor is still starting".to_owned()),
            _ if self.sync_deadline.is_some() => Err("this process does not answer queries yet".to_owned()),
            _ if std::process::id() == 1 => Err("a container ends with its first process".to_owned()),
            None => Err("the path of the program is unknown".to_owned()),
            Some(program) => {
                let listeners = self.listeners.values().filter_map(|listener| listener.running.sockets()).flatten();
                let admin = self
                    .admin
                    .iter()
                    .filter_map(|admin| Some((SocketRole::Admin, admin.address, admin.socket.as_ref()?.as_fd())));
                let wait = self.config.limits.sync_wait;
                Successor::start(program, wait, listeners.chain(admin)).map_err(|error| error.to_string())
            }
        };
        match started {
            Ok(successor) => {
                info!(pid = successor.id(), "successor started");
                self.successor = Some(successor);
            }
            Err(reason) => error!(reason, "successor not started, continuing"),
        }
    }

    /// Keeps answering queries for `limits.lameDuck` while `/readyz` fails, so that clients stop sending
    /// queries before the process ends. A second signal ends this period early.
    async fn wait_lame_duck_period(&mut self, signals: &mut Signals) {
        if let Some(mut successor) = self.successor.take() {
            successor.stop();
        }
        let period = self.config.limits.lame_duck;
        if self.replaced_by.is_some() || self.sync_deadline.is_some() || period.is_zero() {
            return;
        }
        self.admin_state.readiness.stop();
        info!(seconds = period.as_secs(), "shutting down: readiness is off, still answering");
        tokio::select! {
            () = tokio::time::sleep(period) => {}
            () = signals.shutdown.recv() => {}
        }
    }

    /// Starts to answer queries: all clusters are synced or the wait for them is over.
    fn start_listeners(&mut self) -> Result<(), AppError> {
        let unsynced = self.unsynced();
        if !unsynced.is_empty() {
            warn!(
                clusters = unsynced.join(", "),
                "clusters not synced in time, answering SERVFAIL for names that only they may have, for up to 60 s"
            );
        }
        // Everything that can fail comes first: stopping a worker would also shut down its inherited socket
        // for the predecessor.
        let mut bound_listeners = Vec::with_capacity(self.config.listeners.len());
        for listener in &self.config.listeners {
            let bound = net::bind_or_adopt(listener, &self.config.limits, LISTENERS, &mut self.inherited);
            bound_listeners.push((listener.clone(), bound.map_err(AppError::Bind)?));
        }
        // Closes the sockets of listeners that are not in the configuration.
        self.inherited = InheritedSockets::default();
        if let Some(listener) = self.pending_admin_socket.take() {
            self.serve_admin(listener)?;
        }
        for (listener, bound) in bound_listeners {
            self.serve(listener, bound);
        }
        self.sync_deadline = None;
        self.admin_state.readiness.set(Vec::new());
        info!(after_ms = self.started.elapsed().as_millis() as u64, "ready");
        match self.predecessor.take() {
            // The predecessor notifies the supervisor, which only accepts messages from the main process.
            Some(predecessor) => {
                if let Err(error) = predecessor.report_ready() {
                    warn!(error = error.to_string(), "previous process has already ended");
                }
            }
            None => notify_supervisor(&[NotifyState::Ready]),
        }
        Ok(())
    }

    fn serve(&mut self, listener: Listener, bound: BoundListener) {
        info!(address = %bound.address(), view = %describe_view(listener.policy.view, &self.config), "serving");
        let stop = CancellationToken::new();
        let bound = bound.with_query_log(self.query_log.clone());
        let running =
            bound.serve(self.reader.clone(), self.connections.clone(), self.admin_state.metrics.clone(), stop.clone());
        self.listeners.insert(listener, ActiveListener { stop, running });
    }

    /// Applies a prepared configuration. An invalid one changes nothing. Returns an error if a listener was
    /// lost while its address changed, or if a task has ended.
    async fn reload(&mut self, prepared: Result<PreparedReload, AppError>) -> Result<(), AppError> {
        // systemd expects both messages from units of type notify-reload and ignores them for type notify.
        notify_supervisor(
            &[NotifyState::Reloading].into_iter().chain(NotifyState::monotonic_usec_now()).collect::<Vec<_>>(),
        );
        match prepared {
            Ok(prepared) => {
                prepared.loaded.log_warnings();
                self.apply(prepared).await?;
                self.admin_state.metrics.count_config_reload(ReloadResult::Applied);
                info!("configuration reloaded");
            }
            Err(error) => {
                self.admin_state.metrics.count_config_reload(ReloadResult::Rejected);
                // Unquoted, because configuration errors can have several lines.
                error!(%error, "configuration not reloaded, keeping the previous one");
            }
        }
        notify_supervisor(&[NotifyState::Ready]);
        Ok(())
    }

    /// Returns the names of the unsynced clusters, and `clusterSecrets` until the Secrets are listed.
    fn unsynced(&self) -> Vec<String> {
        let unlisted = self.config.cluster_secrets.as_ref().is_some_and(|secrets| !secrets.listed);
        let clusters = self.federation_status.unsynced_clusters().into_iter();
        clusters.chain(unlisted.then(|| "clusterSecrets".to_owned())).collect()
    }

    /// Applies changes of registered clusters and of locations that nodes report. Other clusters and the
    /// listeners are not interrupted.
    async fn apply_discovered(&mut self) -> Result<(), AppError> {
        let mut config = (*self.config).clone();
        add_discovered(&mut config, &self.discovered, &self.registrations);
        if config == *self.config {
            return Ok(());
        }
        let sources = match prepare_sources(&config, |name| !self.keeps_source(&config, name)).await {
            Ok(sources) => sources,
            Err(error) => {
                warn!(error = error.to_string(), "registered clusters not applied, retrying");
                self.apply_discovered_at = Some(Instant::now() + DISCOVERY_RETRY_INTERVAL);
                return Ok(());
            }
        };
        let config = Arc::new(config);
        let (geo_map, mut location_files) = {
            let config = config.clone();
            let read = tokio::task::spawn_blocking(move || read_location_files(&config));
            read.await.map_err(|_| AppError::TaskEnded { task: "reading the location files".to_owned() })?
        };
        // The previous content of an unusable file is more useful than new locations of clusters.
        if let Some(error) = location_files.take_unusable_file() {
            warn!(error = error.to_string(), "discovered clusters and locations not applied, retrying");
            self.apply_discovered_at = Some(Instant::now() + DISCOVERY_RETRY_INTERVAL);
            return Ok(());
        }
        let known = self.config.location_warnings();
        for warning in config.location_warnings().iter().filter(|warning| !known.contains(warning)) {
            warn!("{warning}");
        }
        let resolver = hostname_resolver(&config);
        let loaded = LoadedConfig { config, zones: self.zones.clone(), geo_map, location_files };
        self.apply(PreparedReload { loaded, sources, secrets: None, bound: Vec::new(), resolver }).await
    }

    /// Prepares a new configuration. Everything that can fail happens here, before anything changes.
    async fn prepare_reload(&self) -> Result<PreparedReload, AppError> {
        let complete = |config: &mut Config| add_discovered(config, &self.discovered, &self.registrations);
        let mut loaded = LoadedConfig::load_with(&self.path, complete)?;
        // The previous content of an unusable file is better than none.
        if let Some(error) = loaded.location_files.take_unusable_file() {
            return Err(AppError::LocationFile(error));
        }
        let sources = prepare_sources(&loaded.config, |name| !self.keeps_source(&loaded.config, name)).await?;
        let secrets = prepare_secrets(&loaded.config, Some(&self.config)).await?;
        // Ports of the current listeners become free when these stop. For all others, only binding shows
        // whether they are free.
        let ports: Vec<u16> = self.listeners.keys().map(|listener| listener.address.port()).collect();
        let mut bound = Vec::new();
        for listener in loaded.config.listeners.iter().filter(|l| !ports.contains(&l.address.port())) {
            let socket = net::bind(listener, &loaded.config.limits, LISTENERS).map_err(AppError::Bind)?;
            if self.sync_deadline.is_none() {
                bound.push((listener.clone(), socket));
            }
        }
        let resolver = hostname_resolver(&loaded.config);
        Ok(PreparedReload { loaded, sources, secrets, bound, resolver })
    }

    /// Reports whether the source of a cluster can keep running with the new configuration. The cluster's
    /// number may change.
    fn keeps_source(&self, config: &Config, name: &Label) -> bool {
        let same_limits = source_limits(&config.limits) == source_limits(&self.config.limits);
        let (old, new) = (self.config.find_cluster(name), config.find_cluster(name));
        same_limits
            && old.zip(new).is_some_and(|((_, old), (_, new))| {
                federation::is_same_source(old, new) && has_same_kubeconfig(&self.config, config, &new.source)
            })
    }

    /// Reports whether a listener can keep running: its address, limits, proxies and view are the same, and the
    /// view's cluster has the same number.
    fn keeps_listener(&self, config: &Config, listener: &Listener) -> bool {
        let name = |config: &Config| match listener.policy.view {
            ViewRule::Fixed(View::Internal(id)) => config.clusters.get(id.index()).map(|cluster| cluster.name.clone()),
            ViewRule::Fixed(View::External) | ViewRule::BySource => None,
        };
        config.listeners.contains(listener)
            && name(config) == name(&self.config)
            && socket_limits(&config.limits) == socket_limits(&self.config.limits)
    }

    /// Switches to a prepared configuration.
    async fn apply(&mut self, prepared: PreparedReload) -> Result<(), AppError> {
        let PreparedReload { loaded, sources, secrets, bound, resolver } = prepared;
        let LoadedConfig { config, zones, geo_map, location_files } = loaded;
        for key in keys_for_next_start(&self.config, &config) {
            warn!(key, "changed key takes effect at the next start");
        }
        if config.limits.sync_wait != self.config.limits.sync_wait && self.sync_deadline.is_some() {
            self.sync_deadline = Some(self.started + config.limits.sync_wait);
        }
        // Listeners stop before the table changes, because their views would refer to other clusters.
        let removed: Vec<Listener> =
            self.listeners.keys().filter(|listener| !self.keeps_listener(&config, listener)).cloned().collect();
        let stopping = removed.iter().filter_map(|listener| self.listeners.remove(listener)).map(ActiveListener::stop);
        futures::future::join_all(stopping).await;

        let changed: Vec<Label> =
            self.sources.names().filter(|name| !self.keeps_source(&config, name)).cloned().collect();
        self.sources.stop(&changed).await?;
        self.snapshot_task.abort().await;
        let is_removed = |old: &&ClusterConfig| old.is_registered() && config.find_cluster(&old.name).is_none();
        let removed = self.config.clusters.iter().filter(is_removed);
        self.snapshot_task.delete_snapshots(&config, removed.map(|old| &old.name));
        store_registrations(&config, &self.registrations);
        let (mut federation, queue) = self.federation_task.stop().await?;
        // A geo map belongs to the clusters of one configuration, so the watcher must not publish another
        // one.
        self.location_watcher.stop().await;
        let geo_map_publisher = federation.reconfigure(config.clone(), &zones, geo_map, resolver);
        let listed = |config: &Config| config.cluster_secrets.as_ref().is_some_and(|secrets| secrets.listed);
        if listed(&config) && self.config.cluster_secrets.is_some() && !listed(&self.config) {
            // The first list of Secrets may contain clusters that only an earlier process knew.
            let is_new = |cluster: &ClusterConfig| self.config.find_cluster(&cluster.name).is_none();
            restore_snapshots(&config, &mut federation, is_new).await;
        }
        self.admin_state.explainer.set_config(config.clone());
        self.admin_state.control_plane.set_address(config.control_plane);
        self.admin_state.hosts.set(config.admin_hosts.clone());
        self.admin_state.dumper.set_config(config.clone(), zones.clone());
        let metrics = self.admin_state.metrics.clone();
        let location_watcher = LocationFilesWatcher::new(config.clone(), location_files, geo_map_publisher, metrics);
        self.location_watcher = BackgroundTask::start(|stop| location_watcher.run(stop));
        self.sources.start(sources, &config, federation.handles());
        self.federation_task = FederationTask::start(federation, queue);
        self.snapshot_task.start(&config);
        self.replace_secrets_watcher(secrets, &config).await;
        self.config = config.clone();
        self.zones = zones;
        if let Err(error) = configure_query_log(&self.query_log, &mut self.query_log_writer, config.query_log) {
            warn!(error = error.to_string(), "query log thread not started, keeping the previous settings");
        }
        for (listener, socket) in bound {
            self.serve(listener, socket);
        }
        if self.sync_deadline.is_none() {
            let missing = config.listeners.iter().filter(|listener| !self.listeners.contains_key(listener));
            for listener in missing.cloned().collect::<Vec<_>>() {
                let socket = net::bind(&listener, &config.limits, LISTENERS).map_err(AppError::Bind)?;
                self.serve(listener, socket);
            }
        }
        Ok(())
    }

    /// Watches other Secrets if `secrets` contains them, or none if the configuration has none.
    async fn replace_secrets_watcher(&mut self, secrets: Option<secrets::SecretSource>, config: &Config) {
        if secrets.is_none() && config.cluster_secrets.is_some() {
            return;
        }
        if let Some(mut watcher) = self.secrets_watcher.take() {
            watcher.stop().await;
        }
        match secrets {
            Some(secrets) => self.secrets_watcher = Some(watch_secrets(secrets, &self.registrations)),
            None => self.registrations.clear(),
        }
    }

    /// Stops all tasks: first the listeners, which still answer the queries waiting in their sockets, and
    /// then everything that they need.
    async fn stop(mut self) {
        match self.replaced_by {
            // Readiness stays on: successor and predecessor share the admin address, and requests reach
            // either of them.
            Some(pid) => {
                self.listeners.values().for_each(|listener| listener.running.hand_over());
                notify_supervisor(&[NotifyState::MainPid(pid)]);
                info!(pid, "the new process has taken over, stopping");
            }
            None => {
                self.admin_state.readiness.stop();
                notify_supervisor(&[NotifyState::Stopping]);
                info!("stopping");
            }
        }
        futures::future::join_all(self.listeners.drain().map(|(_, listener)| listener.stop())).await;
        // The writer stops after the listeners, so that it logs all queries that they have queued for the
        // log.
        if let Some(writer) = self.query_log_writer.take()
            && tokio::time::timeout(STOP_TIMEOUT, writer.stop()).await.is_err()
        {
            warn!("query log not written in time");
        }
        let all: Vec<Label> = self.sources.names().cloned().collect();
        if tokio::time::timeout(STOP_TIMEOUT, self.sources.stop(&all)).await.is_err() {
            warn!("tasks that read clusters not stopped in time");
        }
        if self.replaced_by.is_some() {
            // An unfinished snapshot is not needed, because the successor writes newer ones.
            self.snapshot_task.abort().await;
        } else if tokio::time::timeout(STOP_TIMEOUT, self.snapshot_task.finish()).await.is_err() {
            warn!("last snapshots not written in time");
        }
        if tokio::time::timeout(STOP_TIMEOUT, self.federation_task.stop()).await.is_err() {
            warn!("federation task not stopped in time");
        }
        self.location_watcher.stop().await;
        if let Some(mut watcher) = self.secrets_watcher.take() {
            watcher.stop().await;
        }
        if let Some(admin) = self.admin.take() {
            admin.stop.cancel();
            if tokio::time::timeout(STOP_TIMEOUT, admin.end).await.is_err() {
                warn!("admin server not stopped in time");
            }
        }
        info!("stopped");
    }
}

/// Notifies systemd, or another supervisor that has set `NOTIFY_SOCKET`.
fn notify_supervisor(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        warn!(error = error.to_string(), "supervisor cannot be notified through NOTIFY_SOCKET");
    }
}

/// Applies the settings of the query log. Starts its writer when the log is first enabled.
fn configure_query_log(
    log: &Arc<QueryLog>,
    writer: &mut Option<QueryLogWriter>,
    config: Option<QueryLogConfig>,
) -> std::io::Result<()> {
    if config.is_some() && writer.is_none() {
        *writer = Some(QueryLogWriter::start(log.clone())?);
    }
    log.configure(config);
    Ok(())
}

/// Valid new configuration, with the sockets and tasks that were prepared for it.
struct PreparedReload {
    loaded: LoadedConfig,
    sources: Vec<(ClusterId, PreparedSource)>,
    /// Secrets that register clusters, to be watched from now on; `None` if no new watch is needed.
    secrets: Option<secrets::SecretSource>,
    /// New listeners with their sockets, which are already bound.
    bound: Vec<(Listener, BoundListener)>,
    resolver: HostnameResolver,
}

/// Returns the changed keys that a reload cannot apply.
fn keys_for_next_start(old: &Config, new: &Config) -> Vec<&'static str> {
    let Limits {
        tcp_connections,
        tcp_connections_per_client,
        // All limits are listed, so that a new one needs a decision. A reload restarts listeners or sources if
        // their limits change, and it replaces the index.
        udp_workers: _,
        udp_receive_buffer: _,
        tcp_idle: _,
        tcp_idle_internal: _,
        manifest_size: _,
        manifest_files: _,
        objects_per_cluster: _,
        endpoints_per_service: _,
        // These are read when they are needed.
        sync_wait: _,
        lame_duck: _,
    } = old.limits;
    let keys = [
        ("admin.address", old.admin != new.admin),
        ("limits.tcpConnections", tcp_connections != new.limits.tcp_connections),
        ("limits.tcpConnectionsPerClient", tcp_connections_per_client != new.limits.tcp_connections_per_client),
    ];
    keys.into_iter().filter(|(_, has_changed)| *has_changed).map(|(key, _)| key).collect()
}

/// Returns the limits that apply when a listener's sockets are created. Listeners restart if they change.
fn socket_limits(limits: &Limits) -> (u16, u32, Duration, Duration) {
    (limits.udp_workers, limits.udp_receive_buffer, limits.tcp_idle, limits.tcp_idle_internal)
}

/// Returns the limits of the objects that a source reads. Sources restart if they change, so that the next
/// lists contain objects that the old limits excluded.
fn source_limits(limits: &Limits) -> (u64, u32, u32, u32) {
    (limits.manifest_size, limits.manifest_files, limits.objects_per_cluster, limits.endpoints_per_service)
}

/// Reports whether the kubeconfig of a source has the same content in both configurations.
fn has_same_kubeconfig(old: &Config, new: &Config, source: &ClusterSource) -> bool {
    old.kubeconfig_digests.get(source) == new.kubeconfig_digests.get(source)
}

/// Waits until `time`, or forever if `time` is `None`.
async fn wait_until(time: Option<Instant>) {
    match time {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}

/// Waits until any of these tasks ends and returns its name.
async fn first_ended_task(
    sources: &mut Sources,
    federation_task: &mut FederationTask,
    watchers: [Option<&mut BackgroundTask>; 2],
    listeners: &mut HashMap<Listener, ActiveListener>,
    admin: &mut Option<AdminTask>,
    query_log_writer: Option<&QueryLogWriter>,
) -> String {
    let listener = async {
        if listeners.is_empty() {
            return std::future::pending().await;
        }
        let exits = listeners.values_mut().map(|listener| Box::pin(listener.running.next_exit()));
        match futures::future::select_all(exits).await.0 {
            Some(exit) => describe_exit(&exit),
            None => "a listener".to_owned(),
        }
    };
    let admin = async {
        match admin {
            Some(admin) => match (&mut admin.end).await {
                Ok(Err(error)) => format!("the admin server ({error})"),
                Ok(Ok(())) | Err(_) => "the admin server".to_owned(),
            },
            None => std::future::pending().await,
        }
    };
    let query_log = async {
        match query_log_writer {
            Some(writer) => writer.ended().await,
            None => std::future::pending().await,
        }
    };
    let [location_watcher, secrets_watcher] = watchers;
    tokio::select! {
        name = sources.next_ended() => name,
        _ = &mut federation_task.task => "the federation task".to_owned(),
        () = background_task_ended(location_watcher) => "the watcher of the location files".to_owned(),
        () = background_task_ended(secrets_watcher) => "the watcher of the Secrets in clusterSecrets".to_owned(),
        name = listener => name,
        name = admin => name,
        () = query_log => "the query log".to_owned(),
    }
}

async fn background_task_ended(task: Option<&mut BackgroundTask>) {
    match task {
        Some(task) => drop((&mut task.task).await),
        None => std::future::pending().await,
    }
}

fn describe_view(rule: ViewRule, config: &Config) -> String {
    match rule {
        ViewRule::Fixed(View::External) => "external".to_owned(),
        ViewRule::Fixed(View::Internal(id)) => format!("internal to {}", config.cluster(id).name),
        ViewRule::BySource => "by source address".to_owned(),
    }
}

/// Task that applies cluster updates to the index and the table.
struct FederationTask {
    stop: CancellationToken,
    task: JoinHandle<(Federation, mpsc::Receiver<SourceMessage>)>,
}

impl FederationTask {
    fn start(federation: Federation, queue: mpsc::Receiver<SourceMessage>) -> FederationTask {
        let stop = CancellationToken::new();
        let task = tokio::spawn(federation.run(queue, stop.clone()));
        FederationTask { stop, task }
    }

    /// Stops the task. Returns its state, which contains all updates received so far, and the queue of
    /// updates.
    async fn stop(&mut self) -> Result<(Federation, mpsc::Receiver<SourceMessage>), AppError> {
        self.stop.cancel();
        (&mut self.task).await.map_err(|_| AppError::TaskEnded { task: "the federation task".to_owned() })
    }
}

/// Source that is ready to start.
enum PreparedSource {
    Manifests(PathBuf),
    Kube(Box<source::kube::KubeSource>),
    /// Registered cluster whose Secret has not been read yet.
    Pending,
}

/// Prepares the watch on Secrets that register clusters. Returns `None` if the configuration uses no such
/// Secrets, or the same ones as `before` with the same credentials.
async fn prepare_secrets(config: &Config, before: Option<&Config>) -> Result<Option<secrets::SecretSource>, AppError> {
    let Some(secrets) = &config.cluster_secrets else { return Ok(None) };
    let is_same = before.is_some_and(|before| {
        before.cluster_secrets.as_ref().is_some_and(|old| old.has_same_source(secrets))
            && has_same_kubeconfig(before, config, &secrets.source)
    });
    if is_same {
        return Ok(None);
    }
    secrets::prepare(secrets).await.map(Some).map_err(AppError::Source)
}

fn watch_secrets(secrets: secrets::SecretSource, registrations: &Arc<Registrations>) -> BackgroundTask {
    BackgroundTask::start(|stop| secrets::run(secrets, registrations.clone(), stop))
}

/// Adds registered clusters and the locations that nodes report to a configuration.
fn add_discovered(config: &mut Config, discovered: &DiscoveredPlaces, registrations: &Registrations) {
    for (name, omission) in registrations.apply_to(config) {
        let error = SecretError::from(omission);
        warn!(secret = %name, reason = error.reason(), error = error.to_string(), "Secret is unusable, its cluster is not registered");
    }
    discovered.apply_to(&mut config.clusters);
}

/// Prepares the sources of the clusters that `is_selected` selects.
async fn prepare_sources(
    config: &Config,
    is_selected: impl Fn(&Label) -> bool,
) -> Result<Vec<(ClusterId, PreparedSource)>, AppError> {
    let mut prepared = Vec::new();
    for (id, cluster) in config.clusters_with_ids().filter(|(_, cluster)| is_selected(&cluster.name)) {
        let source = match &cluster.source {
            ClusterSource::Manifests { directory } => PreparedSource::Manifests(directory.clone()),
            ClusterSource::Registered(None) => PreparedSource::Pending,
            ClusterSource::Kubeconfig { .. } | ClusterSource::InCluster | ClusterSource::Registered(Some(_)) => {
                PreparedSource::Kube(Box::new(source::kube::prepare(cluster).await.map_err(AppError::Source)?))
            }
        };
        prepared.push((id, source));
    }
    Ok(prepared)
}

/// Running sources, one for each cluster. A reload only restarts those that it affects.
struct Sources {
    tasks: JoinSet<Label>,
    threads: SourceThreads,
    stops: BTreeMap<Label, CancellationToken>,
    updates: mpsc::Sender<SourceMessage>,
    identities: Arc<source::kube::Identities>,
    discovered: Arc<DiscoveredPlaces>,
    /// Last valid objects of manifests by cluster and directory. They survive a restart of the source.
    last_good_objects: HashMap<(Label, PathBuf), LastGoodObjects>,
}

impl Sources {
    fn new(updates: mpsc::Sender<SourceMessage>, discovered: Arc<DiscoveredPlaces>) -> Sources {
        Sources {
            tasks: JoinSet::new(),
            threads: SourceThreads::default(),
            stops: BTreeMap::new(),
            updates,
            identities: Arc::default(),
            discovered,
            last_good_objects: HashMap::new(),
        }
    }

    fn names(&self) -> impl Iterator<Item = &Label> {
        self.stops.keys()
    }

    fn start(&mut self, prepared: Vec<(ClusterId, PreparedSource)>, config: &Arc<Config>, handles: &[ClusterHandle]) {
        let is_configured = |(name, directory): &(Label, PathBuf)| {
            let source = ClusterSource::Manifests { directory: directory.clone() };
            config.clusters.iter().any(|cluster| cluster.name == *name && cluster.source == source)
        };
        self.last_good_objects.retain(|key, _| is_configured(key));
        for (id, source) in prepared {
            let stop = CancellationToken::new();
            let cluster = config.cluster(id).clone();
            let name = cluster.name.clone();
            self.stops.insert(name.clone(), stop.clone());
            let feed = Feed {
                cluster: handles[id.index()].number.clone(),
                config: Arc::new(cluster),
                updates: self.updates.clone(),
                status: handles[id.index()].status.clone(),
                relist: handles[id.index()].relist.clone(),
                discovered: self.discovered.clone(),
                stop,
                limits: Arc::new(config.limits.clone()),
            };
            match source {
                PreparedSource::Manifests(directory) => {
                    let key = (feed.config.name.clone(), directory.clone());
                    let last_good_objects = self.last_good_objects.entry(key).or_default().clone();
                    self.tasks.spawn(async move {
                        source::manifests::run(directory, feed, last_good_objects).await;
                        name
                    });
                }
                PreparedSource::Pending => {
                    self.tasks.spawn(async move {
                        feed.stop.cancelled().await;
                        name
                    });
                }
                PreparedSource::Kube(prepared) => {
                    let identities = self.identities.clone();
                    let run = async move {
                        source::kube::run(*prepared, feed, identities).await;
                        name
                    };
                    self.tasks.spawn_on(run, &self.threads.next());
                }
            }
        }
    }

    /// Stops these sources and waits for them.
    async fn stop(&mut self, names: &[Label]) -> Result<(), AppError> {
        for name in names {
            if let Some(stop) = self.stops.get(name) {
                stop.cancel();
            }
        }
        while names.iter().any(|name| self.stops.contains_key(name)) {
            match self.tasks.join_next().await {
                Some(Ok(name)) if names.contains(&name) => drop(self.stops.remove(&name)),
                Some(joined) => return Err(AppError::TaskEnded { task: describe_ended_source(joined) }),
                None => break,
            }
        }
        Ok(())
    }

    /// Waits until any source ends and returns its name.
    async fn next_ended(&mut self) -> String {
        match self.tasks.join_next().await {
            Some(joined) => describe_ended_source(joined),
            // A configuration with only static zones has no sources.
            None => std::future::pending().await,
        }
    }
}

/// Returns the name of a source that has ended.
fn describe_ended_source(joined: Result<Label, JoinError>) -> String {
    match joined {
        Ok(name) => format!("the source of {name}"),
        Err(panic) => format!("a source ({panic})"),
    }
}

#[cfg(test)]
mod tests;
