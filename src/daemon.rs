//! Life of the server process: start, reload and shutdown.
//!
//! Every task is joined here. The first task that ends unexpectedly stops the process, and the error contains
//! its name.

mod config_watch;
mod downloads;
mod driver;
mod key_files;
mod loaded_config;
mod location_files;
mod offline;
mod registered_clusters;
mod reload;
mod resolver;
mod sibling;
mod signals;
mod snapshot_writer;
mod source_threads;
mod sources;
mod tasks;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use config_watch::ConfigWatch;
pub use driver::{ClusterHandle, Driver, DriverStatus, MAX_QUEUED_UPDATES};
use futures::FutureExt;
pub use loaded_config::LoadedConfig;
use location_files::{ActiveLocations, LocationFilesWatcher};
pub use location_files::{LocationFileError, Locations, location_lookup};
pub use offline::Offline;
use registered_clusters::{restore_registrations, write_registration_metrics};
use reload::prepare_secrets;
use sd_notify::NotifyState;
use sibling::Sibling;
use signals::Signals;
use signpost_core::answer::Transport;
use signpost_core::memory;
use signpost_core::settings::{Config, Listener};
use signpost_core::table::Publisher;
use snapshot_writer::SnapshotWriter;
use sources::{Sources, prepare_sources};
use tasks::{EndedTask, STOP_TIMEOUT, TaskName, Tasks};
use tokio::net::TcpListener;
use tokio::signal::unix::Signal;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::block_in_place;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::acme::{Acme, AcmeSockets};
use crate::admin::{self, AdminLimits, AdminState, ServerReadiness};
use crate::config::{ActiveConfig, ConfigErrors, ConfigOrigin};
use crate::files::{open_files, snapshot};
use crate::health::instance_name;
use crate::history::HistoryWriter;
use crate::log_queue::LOG_QUEUE;
use crate::metrics::{LabelSet, Metrics};
use crate::net::connections::Connections;
use crate::net::{
    self, ActivatedSockets, ActivationError, BindError, BoundListener, CertificateError, Certificates, Resources,
    RunningListener,
};
use crate::pacing::wait_until;
use crate::peering::PeerServer;
use crate::publish;
use crate::query_log::{QueryLog, QueryLogWriter};
use crate::report::rate_limit::{self, LimitReports};
use crate::report::reloads::ReloadLog;
use crate::report::status::SyncState;
use crate::report::traffic::count_answers;
use crate::report::{InspectorClient, ReportSources, describe_view};
use crate::source::SourceMessage;
use crate::source::places::DiscoveredPlaces;
use crate::source::secrets::{self, Registrations};
use crate::system::{self, XdpService};

/// Configuration key of the listeners, named in errors about their addresses.
const LISTENERS: &str = "listeners";
/// Pause after applying discovered changes (registered clusters, node locations), as a multiple of the time that applying
/// took. Rebuilding a table of a million services takes long.
const DISCOVERY_PAUSE_FACTOR: u32 = 10;
/// Delay before a change of registered clusters or node locations is applied, so that close changes are combined.
const DISCOVERY_DELAY: Duration = Duration::from_secs(1);

/// Reason why the process cannot start or has to stop. Each text is one sentence that says what to do.
#[derive(Debug, thiserror::Error)]
pub enum DaemonError {
    #[error("{0}")]
    Config(ConfigErrors),
    #[error("{0}")]
    Zone(String),
    #[error("{0}")]
    LocationFile(String),
    #[error("{0}")]
    Certificate(CertificateError),
    #[error("{0}")]
    Source(signpost_kube::AccessError),
    #[error("{0}")]
    Bind(BindError),
    #[error("{0}")]
    Activation(ActivationError),
    #[error("{0}")]
    Publish(String),
    #[error("cannot get random numbers from the operating system: {0}")]
    Random(getrandom::Error),
    #[error("cannot start a thread for the query log: {0}")]
    QueryLog(std::io::Error),
    #[error("cannot start a thread for XDP: {0}")]
    Xdp(std::io::Error),
    #[error("the listener on {0} has `xdp`, which needs Linux; remove this key")]
    XdpNeedsLinux(SocketAddr),
    #[error("cannot start the runtime: {0}")]
    Runtime(std::io::Error),
    #[error("cannot receive signals: {0}")]
    Signals(std::io::Error),
    #[error("{task} ended unexpectedly; the process stops so that its supervisor can restart it")]
    TaskEnded { task: String },
}

impl From<EndedTask> for DaemonError {
    fn from(task: EndedTask) -> DaemonError {
        DaemonError::TaskEnded { task: task.to_string() }
    }
}

/// Runs the server until SIGTERM or SIGINT. With `watches`, a change of the configuration file causes a reload.
pub fn serve(origin: ConfigOrigin, watches: bool) -> Result<(), DaemonError> {
    let activated = ActivatedSockets::from_environment().map_err(DaemonError::Activation)?;
    memory::configure_allocator();
    crate::pacing::enable();
    open_files::raise_limit();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(DaemonError::Runtime)?;
    let result = runtime.block_on(async {
        // Installed first, so that no SIGTERM during the start is lost.
        let mut signals = Signals::new().map_err(DaemonError::Signals)?;
        let watch = ConfigWatch::new(origin.file().filter(|_| watches));
        let mut daemon = tokio::select! {
            daemon = Daemon::start(origin, activated) => daemon?,
            () = signals.shutdown.recv() => return Ok(()),
        };
        let result = daemon.run(&mut signals, watch).await;
        if result.is_ok() {
            daemon.wait_lame_duck_period(&mut signals).await;
        }
        daemon.stop().await;
        result
    });
    // The wait for blocking tasks has a time limit, because a credential plugin can hang.
    runtime.shutdown_timeout(STOP_TIMEOUT);
    signpost_kube::kill_plugins();
    result
}

/// Channel on which the task of the driver returns its state and its queue when it stops.
type StoppedDriver = oneshot::Receiver<(Driver, mpsc::Receiver<SourceMessage>)>;

/// Running server with all its tasks.
struct Daemon {
    origin: ConfigOrigin,
    started: Instant,
    config: Arc<Config>,
    resources: Resources,
    driver_status: Arc<DriverStatus>,
    inspector: InspectorClient,
    sources: Sources,
    tasks: Tasks,
    stopped_driver: StoppedDriver,
    locations: ActiveLocations,
    /// Locations of clusters according to their nodes.
    discovered: Arc<DiscoveredPlaces>,
    registrations: Arc<Registrations>,
    /// Time at which to apply changed node locations and clusters registered by Secrets; `None` if nothing has changed.
    apply_discovered_at: Option<Instant>,
    /// Earliest time at which changed node locations or clusters registered by Secrets may be applied again. The pause
    /// limits the load if Secrets change continuously.
    discovery_pause_end: Instant,
    /// Notification that a file has other DNSSEC keys than `config`.
    keys_changed: Arc<Notify>,
    admin_state: AdminState,
    peer_server: Arc<PeerServer>,
    query_log: Arc<QueryLog>,
    connections: Connections,
    certificates: Certificates,
    activated: ActivatedSockets,
    xdp: XdpService,
    /// Time at which the server starts answering even if data is missing; `None` once queries are answered.
    sync_deadline: Option<Instant>,
    /// Instance from which this one has copied its snapshots. It determines the clusters for which the start waits.
    sibling: Sibling,
}

/// Start of the server, up to the first answer.
impl Daemon {
    async fn start(origin: ConfigOrigin, activated: ActivatedSockets) -> Result<Daemon, DaemonError> {
        let started = Instant::now();
        let registrations = Arc::new(Registrations::new(started));
        let discovered = Arc::<DiscoveredPlaces>::default();
        let reloads = Arc::new(ReloadLog::new(&origin));
        let mut config = origin.load().map_err(DaemonError::Config)?;
        let sibling = Sibling::copy_snapshots(&config).await;
        restore_registrations(&mut config, &registrations);
        restore_places(&mut config, &discovered);
        let loaded = LoadedConfig::read_files(config, None)?;
        loaded.log_warnings();
        let LoadedConfig { config, zones, locations, certificates } = loaded;

        // Credentials and addresses are checked before any task starts.
        let prepared = prepare_sources(&config, |_| true).await?;
        let secrets = prepare_secrets(&config, None).await?;
        check_listeners(&config, &activated)?;
        let acme_sockets = AcmeSockets::bind(&config).await.map_err(DaemonError::Bind)?;
        let peer_listener = bind_peers(&config).await?;

        let metrics = Metrics::new();
        let scraped_certificates = certificates.clone();
        metrics.add_source(move |scrape| scraped_certificates.write_metrics(scrape));
        metrics.add_source(|scrape| LOG_QUEUE.write_metrics(scrape));
        let query_log = QueryLog::new(metrics.clone());
        let connections = Connections::new(config.limits.tcp_connections, config.limits.tcp_connections_per_client);

        let seed = getrandom::u64().map_err(DaemonError::Random)?;
        let (mut publisher, reader) = Publisher::new(config.clone(), &zones, seed);
        publisher.set_geo_map(locations.geo_map());
        let locations = ActiveLocations::new(Arc::new(locations));
        let active = ActiveConfig { config: config.clone(), zones }.share();
        let challenges = publisher.challenge_publisher();
        let resources =
            Resources { reader: reader.clone(), metrics: metrics.clone(), query_log: Some(query_log.clone()) };
        let xdp = XdpService::start(resources.clone()).map_err(DaemonError::Xdp)?;
        let labels = metrics.clone();
        publisher.label_zones(move |zone| labels.zone_label(zone));
        let location_watcher = LocationFilesWatcher::new(
            config.clone(),
            locations.clone(),
            publisher.geo_map_publisher(),
            metrics.clone(),
        );

        let (mut driver, inspector) = Driver::new(started, publisher, seed);
        let driver_status = driver.status().clone();
        add_driver_metrics(&metrics, driver_status.clone(), registrations.clone());

        let status = driver_status.clone();
        let source_status = Box::new(move |cluster: &_| status.source(cluster));
        let history = HistoryWriter::new(driver_status.history.clone(), active.clone(), source_status.clone());
        let acme = Acme::new(active.clone(), reader.clone(), challenges, source_status, &metrics);
        let peer_server = PeerServer::new(active.clone(), driver_status.cluster_copy.clone());
        let scraped_peer_server = peer_server.clone();
        metrics.add_source(move |scrape| scraped_peer_server.write_metrics(scrape));
        let reported_locations = locations.subscribe();
        let admin_state = AdminState {
            reports: ReportSources::new(active.clone(), reader.clone(), inspector.clone(), location_lookup()),
            config: active,
            rate_limit: Arc::new(LimitReports::new(metrics.clone())),
            metrics,
            readiness: ServerReadiness::new(),
            control_plane: Arc::default(),
            history: driver_status.history.clone(),
            reloads,
            location_problems: Arc::new(move || reported_locations.borrow().problems()),
            cluster_secrets: registrations.status.clone(),
        };
        let admin = config.admin.map(bind_admin).transpose()?;

        // The snapshots come before the sources, whose lists replace them.
        driver.restore_snapshots(&config, |_| true).await;
        let (updates, queue) = mpsc::channel(MAX_QUEUED_UPDATES);
        let mut sources = Sources::new(updates, discovered.clone());
        let mut tasks = Tasks::default();
        sources.start(&mut tasks, prepared, &config, driver.handles());
        let stopped_driver = start_driver(&mut tasks, driver, queue);
        tasks.start(TaskName::History, |stop| history.run(stop));
        tasks.start_endless(
            TaskName::Downloads,
            downloads::follow(admin_state.config.clone(), admin_state.metrics.clone()),
        );
        tasks.start_endless(TaskName::Acme, acme.run(acme_sockets, driver_status.acme_updates.clone()));
        let inputs =
            publish::Inputs { server: admin_state.clone(), reader, changes: driver_status.changed_services.clone() };
        start_writer(&mut tasks, &origin, inputs);

        let mut daemon = Daemon {
            origin,
            started,
            sync_deadline: Some(Instant::now() + config.limits.sync_wait),
            sibling,
            config,
            resources,
            driver_status,
            inspector,
            sources,
            tasks,
            stopped_driver,
            locations,
            discovered,
            registrations,
            apply_discovered_at: None,
            discovery_pause_end: started,
            keys_changed: Arc::default(),
            admin_state,
            peer_server,
            query_log,
            connections,
            certificates,
            activated,
            xdp,
        };
        daemon.configure_query_log().map_err(DaemonError::QueryLog)?;
        daemon.start_file_tasks(location_watcher);
        // Peers are served before this instance is ready, or all instances would wait for each other.
        daemon.serve_peers(peer_listener);
        if let Some(secrets) = secrets {
            daemon.watch_secrets(secrets);
        }
        if let Some(listener) = admin {
            daemon.serve_admin(listener)?;
        }
        Ok(daemon)
    }

    fn serve_admin(&mut self, listener: std::net::TcpListener) -> Result<(), DaemonError> {
        let address = listener
            .local_addr()
            .map_err(|error| DaemonError::TaskEnded { task: format!("the admin server ({error})") })?;
        let state = self.admin_state.clone();
        self.tasks.start_endless(TaskName::Traffic, count_answers(state.reports.clone(), state.metrics.clone()));
        self.tasks.start_fallible(TaskName::Admin, |stop| async move {
            let end = admin::start(listener, state, AdminLimits::default(), stop).map_err(|error| error.to_string())?;
            end.await.map_err(|_| "it panicked")?.map_err(|error| error.to_string())
        });
        info!(%address, "admin server listening");
        Ok(())
    }

    fn serve_peers(&mut self, listener: Option<TcpListener>) {
        if let Some(listener) = listener
            && let Some(peering) = &self.config.peering
        {
            info!(address = %peering.address, key = %peering.identity.key.public, "listening for peers");
            self.tasks.start(TaskName::Peers, |stop| self.peer_server.clone().run(listener, stop));
        }
    }

    /// Starts the tasks that read and write the files of the current configuration.
    fn start_file_tasks(&mut self, locations: LocationFilesWatcher) {
        let keys = key_files::follow(self.config.clone(), self.admin_state.metrics.clone(), self.keys_changed.clone());
        self.tasks.start_endless(TaskName::Keys, keys);
        self.tasks.start_endless(TaskName::Certificates, self.certificates.clone().follow());
        self.tasks.start_endless(TaskName::LocationFiles, locations.run());
        if let Some(directory) = self.config.state_directory.clone() {
            let dirty_clusters = self.driver_status.dirty_clusters.clone();
            let writer = SnapshotWriter { directory, dirty_clusters, inspector: self.inspector.clone() };
            self.tasks.start(TaskName::Snapshots, |stop| writer.run(stop));
        }
    }

    fn watch_secrets(&mut self, source: secrets::SecretSource) {
        self.tasks.start(TaskName::Secrets, |stop| secrets::run(source, self.registrations.clone(), stop));
    }

    /// Applies the settings of the query log. Its writer starts when the log is first enabled, and then keeps running.
    fn configure_query_log(&mut self) -> std::io::Result<()> {
        if self.config.query_log.is_some() && !self.tasks.contains(&TaskName::QueryLog) {
            let writer = QueryLogWriter::start(self.query_log.clone())?;
            self.tasks.start(TaskName::QueryLog, |stop| async move {
                stop.run_until_cancelled(writer.ended()).await;
                writer.stop().await;
            });
        }
        self.query_log.configure(self.config.query_log);
        Ok(())
    }

    /// Starts the listeners if the wait for clusters and locations is over. Otherwise, updates the reasons that `/readyz`
    /// shows.
    async fn start_if_synced(&mut self) -> Result<(), DaemonError> {
        let Some(deadline) = self.sync_deadline else { return Ok(()) };
        let is_overdue = Instant::now() >= deadline;
        let mut reasons = self.reasons_to_wait();
        // The first answer must already have the regions from the nodes.
        if (reasons.is_empty() || is_overdue) && self.discovered.apply_to(&mut self.config.clusters.clone()) {
            self.apply_discovered().await?;
            reasons = self.reasons_to_wait();
        }
        if !reasons.is_empty() && !is_overdue {
            self.admin_state.readiness.set(reasons);
            return Ok(());
        }

        let unsynced = self.unsynced();
        if !unsynced.is_empty() {
            warn!(
                clusters = unsynced.join(", "),
                "clusters not synced in time; without their snapshots, unknown names get SERVFAIL for up to 60 s"
            );
        }
        let missing = self.missing_locations();
        if !missing.is_empty() {
            warn!(missing = missing.join(", "), "locations not known in time; clients may get distant clusters");
        }
        self.start_listeners()
    }

    fn reasons_to_wait(&self) -> Vec<String> {
        let mut reasons = Vec::from_iter(self.unsynced().iter().map(|name| format!("{name}: not synced")));
        reasons.extend(self.missing_locations());
        reasons
    }

    /// Describes the regions of clusters and the databases for which the start waits.
    fn missing_locations(&self) -> Vec<String> {
        let mut missing = Vec::new();
        for (name, state) in self.driver_status.sync_states() {
            let has_region = self.config.find_cluster(&name).is_some_and(|(_, cluster)| cluster.region.is_some());
            // The API server of a cluster that is not synced may be down, and must not delay a start from its snapshot.
            if state == SyncState::Synced && !has_region && self.discovered.is_pending(&name) {
                missing.push(format!("{name}: nodes not read"));
            }
        }
        for path in self.locations.borrow().awaited_downloads() {
            missing.push(format!("{}: not downloaded", path.display()));
        }
        missing
    }

    /// Starts to answer queries: nothing is missing, or the wait is over.
    fn start_listeners(&mut self) -> Result<(), DaemonError> {
        for listener in self.config.listeners.clone() {
            let bound =
                net::bind(&listener, &self.config.limits, LISTENERS, &self.activated).map_err(DaemonError::Bind)?;
            self.serve(listener, bound);
        }
        self.xdp.configure(&self.config.listeners);
        self.sync_deadline = None;
        self.admin_state.readiness.set(Vec::new());
        info!(after_ms = self.started.elapsed().as_millis() as u64, "ready");
        notify_supervisor(&[NotifyState::Ready]);
        Ok(())
    }
}

/// Gives the clusters the regions and availability zones in their snapshots, until their nodes are read.
fn restore_places(config: &mut Config, discovered: &DiscoveredPlaces) {
    let Some(directory) = &config.state_directory else { return };
    for cluster in snapshot::clusters(directory) {
        if let Some(place) = snapshot::read_header(directory, &cluster).and_then(|header| header.place) {
            discovered.set(&cluster, place);
        }
    }
    discovered.apply_to(&mut config.clusters);
}

/// Waits for SIGHUP, or until `watch` asks for a reload. `has_failed` is true if the last reload has failed.
async fn reload_requested(hangup: &mut Signal, watch: &mut ConfigWatch, has_failed: bool) {
    tokio::select! {
        _ = hangup.recv() => {}
        () = watch.next(has_failed) => {}
    }
}

/// Starts the task of `signpost publish`, if this process runs that command.
fn start_writer(tasks: &mut Tasks, origin: &ConfigOrigin, inputs: publish::Inputs) {
    match origin {
        ConfigOrigin::File(_) | ConfigOrigin::Options(_) => {}
        ConfigOrigin::Publish(_) => {
            let settings = inputs.server.config.load().config.publish.clone().expect("the section was required");
            inputs.server.readiness.set_pauses(vec!["starting".to_owned()]);
            tasks.start_fallible(TaskName::Publish, |stop| publish::run(inputs, settings, instance_name(), stop));
        }
        ConfigOrigin::DryRun(_) => tasks.start_fallible(TaskName::Publish, |stop| {
            stop.run_until_cancelled_owned(publish::dry_run(inputs)).map(|end| end.unwrap_or(Ok(())))
        }),
    }
}

fn start_driver(tasks: &mut Tasks, driver: Driver, queue: mpsc::Receiver<SourceMessage>) -> StoppedDriver {
    let (sender, stopped) = oneshot::channel();
    tasks.start(TaskName::Driver, |stop| async move {
        let state = driver.run(queue, stop).await;
        // Only a reload needs the state.
        let _ = sender.send(state);
    });
    stopped
}

/// Waits until a listener has stopped. Fails if one of its threads or tasks ends before `stop`.
async fn supervise_listener(mut running: RunningListener, stop: CancellationToken) -> Result<(), String> {
    if let Some(exit) = stop.run_until_cancelled(running.next_exit()).await.flatten()
        && !stop.is_cancelled()
    {
        return Err(format!("{}: {}", exit.name, exit.error.as_deref().unwrap_or("ended")));
    }
    // A reload continues after these problems, because the listener was to end anyway.
    match tokio::time::timeout(STOP_TIMEOUT, running.join()).await {
        Ok(failed) => {
            for exit in failed {
                warn!(task = exit.name, error = exit.error, "listener task failed");
            }
        }
        Err(_) => warn!("listener not stopped in time"),
    }
    Ok(())
}

/// Opens each listener briefly, so that an occupied port is reported before the wait for clusters to sync.
fn check_listeners(config: &Config, activated: &ActivatedSockets) -> Result<(), DaemonError> {
    check_listener_settings(&config.listeners, activated)?;
    for listener in &config.listeners {
        drop(net::bind(listener, &config.limits, LISTENERS, activated).map_err(DaemonError::Bind)?);
    }
    Ok(())
}

/// Checks that the listeners suit the operating system and the sockets of systemd. Reading the configuration does not check
/// this, because commands also read the files of servers on other machines.
fn check_listener_settings(listeners: &[Listener], activated: &ActivatedSockets) -> Result<(), DaemonError> {
    if !system::IS_LINUX
        && let Some(listener) = listeners.iter().find(|listener| listener.xdp.is_some())
    {
        return Err(DaemonError::XdpNeedsLinux(listener.address));
    }
    activated.check(listeners).map_err(DaemonError::Activation)
}

fn bind_admin(address: SocketAddr) -> Result<std::net::TcpListener, DaemonError> {
    std::net::TcpListener::bind(address)
        .map_err(|source| DaemonError::Bind(BindError::new(address, Transport::Tcp, "admin.address", source)))
}

async fn bind_peers(config: &Config) -> Result<Option<TcpListener>, DaemonError> {
    let Some(address) = peering_address(config) else { return Ok(None) };
    match TcpListener::bind(address).await {
        Ok(listener) => Ok(Some(listener)),
        Err(source) => Err(DaemonError::Bind(BindError::new(address, Transport::Tcp, "peering.address", source))),
    }
}

fn peering_address(config: &Config) -> Option<SocketAddr> {
    config.peering.as_ref().map(|peering| peering.address)
}

fn add_driver_metrics(metrics: &Metrics, status: Arc<DriverStatus>, registrations: Arc<Registrations>) {
    metrics.set_cluster_metrics(status.update_durations.clone(), move || {
        let mut scrape = status.scrape();
        write_registration_metrics(&registrations, &mut scrape);
        scrape
    });
}

/// Main loop of the running server.
impl Daemon {
    /// Runs until a signal ends the process (`Ok`), or until a task ends by itself.
    async fn run(&mut self, signals: &mut Signals, mut watch: ConfigWatch) -> Result<(), DaemonError> {
        let mut checks = tokio::time::interval(rate_limit::CHECK_INTERVAL);
        loop {
            // Registered before the check, so that a cluster that syncs in between is not missed.
            let status = self.driver_status.clone();
            let synced = status.synced.notified();
            let mut locations = self.locations.subscribe();
            self.start_if_synced().await?;

            let sync_deadline = self.sync_deadline;
            let has_failed = self.admin_state.reloads.status().error.is_some();
            tokio::select! {
                () = signals.shutdown.recv() => return Ok(()),
                () = reload_requested(&mut signals.hangup, &mut watch, has_failed) => {
                    let prepared = tokio::select! {
                        prepared = self.prepare_reload() => prepared,
                        () = signals.shutdown.recv() => return Ok(()),
                    };
                    self.reload(prepared).await?;
                }
                () = wait_until(sync_deadline) => {}
                _ = checks.tick() => self.admin_state.rate_limit.check(Instant::now()),
                () = self.keys_changed.notified() => {
                    self.apply_discovered_at.get_or_insert(Instant::now());
                }
                () = self.discovered.changed.notified() => {
                    self.apply_discovered_at.get_or_insert(Instant::now() + DISCOVERY_DELAY);
                }
                () = self.registrations.changed.notified() => self.schedule_registrations(),
                () = wait_until(self.apply_discovered_at.map(|at| at.max(self.discovery_pause_end))) => {
                    self.apply_discovered_at = None;
                    let start = Instant::now();
                    self.apply_discovered().await?;
                    self.discovery_pause_end = Instant::now() + start.elapsed() * DISCOVERY_PAUSE_FACTOR;
                }
                () = synced, if sync_deadline.is_some() => {}
                _ = locations.changed(), if sync_deadline.is_some() => {}
                ended = self.tasks.next_end() => {
                    // A dry run of `signpost publish` ends by itself.
                    let is_publish = ended.name == TaskName::Publish;
                    return if is_publish { ended.result.map_err(DaemonError::Publish) } else { Err(ended.into()) };
                }
            }
        }
    }

    /// Schedules the update of the configuration after a change of the Secrets that register clusters.
    fn schedule_registrations(&mut self) {
        // Before the first answer, there are no queries that a change could delay.
        let delay = if self.sync_deadline.is_some() { Duration::ZERO } else { DISCOVERY_DELAY };
        let at = Instant::now() + delay;
        self.apply_discovered_at = Some(self.apply_discovered_at.map_or(at, |earlier| earlier.min(at)));
    }

    fn serve(&mut self, listener: Listener, bound: BoundListener) {
        let transport = listener.tls.as_ref().map(|tls| tls.protocol.label());
        let view = describe_view(listener.policy.view, &self.config);
        let socket = self.activated.covers(&listener).then_some("systemd");
        info!(address = %bound.address(), %view, transport, socket, "serving");
        let bound = bound.with_certificates(self.certificates.clone());
        self.tasks.start_fallible(TaskName::listener(&listener), |stop| {
            supervise_listener(bound.serve(&self.resources, self.connections.clone(), stop.clone()), stop)
        });
    }

    /// Returns the names of the clusters whose first sync the server waits for, plus `clusterSecrets` if those are unread.
    fn unsynced(&self) -> Vec<String> {
        let mut names = Vec::new();
        for (cluster, state) in self.driver_status.sync_states() {
            if self.sibling.is_awaited(&cluster, state) {
                names.push(cluster.to_string());
            }
        }
        if self.config.cluster_secrets.as_ref().is_some_and(|secrets| !secrets.listed) {
            names.push("clusterSecrets".to_owned());
        }
        names
    }
}

/// End of the server: lame-duck period and shutdown.
impl Daemon {
    /// Keeps answering queries for `limits.lameDuck` while `/readyz` fails, so that clients stop sending
    /// queries before the process ends. A second signal ends this period early.
    async fn wait_lame_duck_period(&mut self, signals: &mut Signals) {
        let period = self.config.limits.lame_duck;
        // The sockets of systemd queue queries for the next process, so their clients need no time to leave.
        let stay_open = self.config.listeners.iter().all(|listener| self.activated.covers(listener));
        if stay_open || self.sync_deadline.is_some() || period.is_zero() || self.config.is_publishing {
            return;
        }
        self.admin_state.readiness.begin_lame_duck();
        info!(seconds = period.as_secs(), "shutting down: /readyz now fails, but queries are still answered");
        tokio::select! {
            () = tokio::time::sleep(period) => {}
            () = signals.shutdown.recv() => {}
        }
    }

    /// Stops all tasks: first the listeners, which still answer the queries waiting in their sockets, and
    /// then everything that they need.
    async fn stop(mut self) {
        self.admin_state.readiness.stop();
        notify_supervisor(&[NotifyState::Stopping]);
        info!("stopping");
        // XDP stops first, because the sockets get its queries.
        block_in_place(|| self.xdp.stop());
        self.tasks.stop_all().await;
        info!("stopped");
    }
}

/// Notifies systemd, or another supervisor that has set `NOTIFY_SOCKET`.
fn notify_supervisor(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        warn!(error = error.to_string(), "supervisor cannot be notified through NOTIFY_SOCKET");
    }
}
