//! Life of the server process: start, reload, replacement by a successor and shutdown.
//!
//! Every task is joined here. The first task that ends unexpectedly stops the process, and the error contains
//! its name.

mod driver;
mod handover;
mod loaded_config;
mod location_files;
mod offline;
mod open_files;
mod prober;
mod registered_clusters;
mod reload;
mod resolver;
mod signals;
mod snapshot_writer;
mod source_threads;
mod sources;
mod start;
mod stop;
mod successor;
mod tasks;
mod vote_writer;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::report::rate_limit::{self, LimitReports};
pub use driver::{ClusterHandle, Driver, DriverStatus, MAX_QUEUED_UPDATES};
use futures::future::OptionFuture;
pub use loaded_config::LoadedConfig;
pub use location_files::{LocationFileError, LocationFilesReport, location_lookup, read_location_files};
pub use offline::Offline;
use sd_notify::NotifyState;
use signals::Signals;
use signpost_core::memory;
use signpost_core::settings::{Config, Listener};
use signpost_core::zonefile::ZoneFileError;
use snapshot_writer::SnapshotTask;
use sources::Sources;
use successor::{Predecessor, Program, Progress, Successor};
use tasks::{ActiveListener, AdminTask, BackgroundTask, DriverTask, first_ended_task};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::admin::AdminState;
use crate::config::ConfigErrors;
use crate::net::connections::Connections;
use crate::net::hand_over::InheritedSockets;
use crate::net::{BindError, BoundListener, Resources};
use crate::query_log::{QueryLog, QueryLogWriter};
use crate::report::{InspectorClient, describe_view};
use crate::source::places::DiscoveredPlaces;
use crate::source::secrets::Registrations;
use signpost_xdp::XdpService;

/// Configuration key of the listeners, named in errors about their addresses.
const LISTENERS: &str = "listeners";
/// Pause after applying discovered changes, as a multiple of the time that it took. Rebuilding a table of a
/// million services takes long.
const DISCOVERY_PAUSE_FACTOR: u32 = 10;
/// Maximum time for each group of tasks to stop. Docker and Kubernetes kill a process 10 s and 30 s after
/// SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay between a discovered change and its use, so that changes that follow soon are applied together.
const DISCOVERY_DELAY: Duration = Duration::from_secs(1);

/// Reason why the process cannot start or has to stop. Each text is one sentence that says what to do.
#[derive(Debug, thiserror::Error)]
pub enum DaemonError {
    #[error("{0}")]
    Config(ConfigErrors),
    #[error("{0}")]
    ZoneFile(ZoneFileError),
    #[error("{0}")]
    Delegation(String),
    #[error("{0}")]
    LocationFile(LocationFileError),
    #[error("{0}")]
    Source(signpost_kube::AccessError),
    #[error("{0}")]
    Bind(BindError),
    #[error("cannot get random numbers from the operating system: {0}")]
    Random(getrandom::Error),
    #[error("cannot start a thread for the query log: {0}")]
    QueryLog(std::io::Error),
    #[error("cannot start a thread for XDP: {0}")]
    Xdp(std::io::Error),
    #[error("cannot start the runtime: {0}")]
    Runtime(std::io::Error),
    #[error("cannot receive signals: {0}")]
    Signals(std::io::Error),
    #[error("cannot receive the sockets of the previous process from the standard input: {0}")]
    TakeOver(std::io::Error),
    #[error("cannot receive the state of the previous process: {0}; if this repeats, restart instead of upgrading")]
    State(std::io::Error),
    #[error("{task} ended unexpectedly; the process stops so that its supervisor can restart it")]
    TaskEnded { task: String },
}

/// Runs the server until SIGTERM or SIGINT, or until a successor has taken over (SIGUSR2). With `take_over`,
/// this process is the successor of another one.
pub fn serve(path: PathBuf, take_over: bool) -> Result<(), DaemonError> {
    memory::coalesce_freed_memory();
    crate::pacing::enable();
    open_files::raise_limit();
    let program = Program::current().ok();
    let predecessor = if take_over { Some(Predecessor::take_over().map_err(DaemonError::TakeOver)?) } else { None };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(DaemonError::Runtime)?;
    let result = runtime.block_on(async {
        // Installed first, so that no SIGTERM during the start is lost.
        let mut signals = Signals::new().map_err(DaemonError::Signals)?;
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
    signpost_kube::kill_plugins();
    result
}

/// Running server with all its tasks.
struct Daemon {
    path: PathBuf,
    started: Instant,
    config: Arc<Config>,
    resources: Resources,
    driver_status: Arc<DriverStatus>,
    inspector: InspectorClient,
    sources: Sources,
    driver_task: DriverTask,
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
    admin_state: AdminState,
    limit_reports: Arc<LimitReports>,
    query_log: Arc<QueryLog>,
    /// Started when the query log is first enabled. It keeps running if a reload disables the log.
    query_log_writer: Option<QueryLogWriter>,
    connections: Connections,
    /// Sockets and their tasks, by [`Listener::without_xdp`].
    listeners: HashMap<Listener, ActiveListener>,
    xdp: XdpService,
    admin: Option<AdminTask>,
    /// Admin socket of the predecessor, which serves it until this process is ready.
    pending_admin_socket: Option<std::net::TcpListener>,
    /// Sockets of the predecessor for listeners that are not served yet.
    inherited: InheritedSockets,
    predecessor: Option<Predecessor>,
    /// Task that waits for the last answer of the predecessor. The driver is paused until then.
    predecessor_end: Option<JoinHandle<()>>,
    /// Command line for a successor; `None` if it is unknown and no successor can be started.
    program: Option<Program>,
    successor: Option<Successor>,
    /// Process ID of the successor that has taken over.
    replaced_by: Option<u32>,
    /// End of the wait for clusters; `None` once queries are answered.
    sync_deadline: Option<Instant>,
}

impl Daemon {
    /// Runs until a signal or a successor ends the process (`Ok`), or until a task ends by itself.
    async fn run(&mut self, signals: &mut Signals) -> Result<(), DaemonError> {
        let mut limit_checks = tokio::time::interval(rate_limit::CHECK_INTERVAL);
        loop {
            // Registered before the check, so that a cluster that syncs in between is not missed.
            let status = self.driver_status.clone();
            let synced = status.synced.notified();
            self.start_if_synced().await?;
            let sync_deadline = self.sync_deadline;
            // Changes of the configuration wait during an upgrade, because both processes must give the same answers.
            let is_taking_over = self.predecessor_end.is_some();
            let is_upgrading = is_taking_over || self.successor.is_some();
            let successor = OptionFuture::from(self.successor.as_mut().map(Successor::progress));
            tokio::select! {
                () = signals.shutdown.recv() => return Ok(()),
                _ = signals.replace.recv(), if !is_taking_over => self.start_successor(),
                Some(result) = successor => match result {
                    Ok(Progress::NeedsState) => self.hand_over_state().await?,
                    Ok(Progress::Ready) => {
                        self.finish_upgrade(signals);
                        return Ok(());
                    }
                    Err(reason) => {
                        error!(reason, "the new process failed to start, this process continues");
                        self.cancel_upgrade();
                    }
                },
                Some(_) = OptionFuture::from(self.predecessor_end.as_mut()) => {
                    self.predecessor_end = None;
                    self.driver_task.resume();
                }
                _ = signals.hangup.recv(), if !is_upgrading => {
                    let prepared = tokio::select! {
                        prepared = self.prepare_reload() => prepared,
                        () = signals.shutdown.recv() => return Ok(()),
                    };
                    self.reload(prepared).await?;
                }
                () = wait_until(sync_deadline) => {}
                _ = limit_checks.tick() => self.limit_reports.check(Instant::now()),
                () = self.discovered.changed.notified() => {
                    self.apply_discovered_at.get_or_insert(Instant::now() + DISCOVERY_DELAY);
                }
                () = self.registrations.changed.notified() => self.schedule_registrations(),
                () = wait_until(self.apply_discovered_at.map(|at| at.max(self.discovery_pause_end))), if !is_upgrading => {
                    self.apply_discovered_at = None;
                    let start = Instant::now();
                    self.apply_discovered().await?;
                    self.discovery_pause_end = Instant::now() + start.elapsed() * DISCOVERY_PAUSE_FACTOR;
                }
                () = synced, if sync_deadline.is_some() => {}
                task = first_ended_task(
                    &mut self.sources,
                    &mut self.driver_task,
                    [Some(&mut self.location_watcher), self.secrets_watcher.as_mut()],
                    &mut self.listeners,
                    &mut self.admin,
                    self.query_log_writer.as_ref(),
                ) => {
                    return Err(DaemonError::TaskEnded { task });
                }
                () = self.snapshot_task.ended() => {
                    return Err(DaemonError::TaskEnded { task: "the snapshot writer".to_owned() });
                }
            }
        }
    }

    /// Sets the time at which changed registrations are applied.
    fn schedule_registrations(&mut self) {
        // Before the first answer, there are no queries that a change could delay.
        let delay = if self.sync_deadline.is_some() { Duration::ZERO } else { DISCOVERY_DELAY };
        let at = Instant::now() + delay;
        self.apply_discovered_at = Some(self.apply_discovered_at.map_or(at, |earlier| earlier.min(at)));
    }

    fn serve(&mut self, listener: Listener, bound: BoundListener) {
        info!(address = %bound.address(), view = %describe_view(listener.policy.view, &self.config), "serving");
        let stop = CancellationToken::new();
        let running = bound.serve(&self.resources, self.connections.clone(), stop.clone());
        self.listeners.insert(listener.without_xdp(), ActiveListener { stop, running });
    }

    /// Returns the names of the unsynced clusters, and `clusterSecrets` until the Secrets are listed. Clusters
    /// without a source are omitted: their state comes from the predecessor.
    fn unsynced(&self) -> Vec<String> {
        let unlisted = self.config.cluster_secrets.as_ref().is_some_and(|secrets| !secrets.listed);
        let clusters = self.driver_status.unsynced_clusters().into_iter().filter(|name| self.sources.is_running(name));
        clusters.map(|name| name.to_string()).chain(unlisted.then(|| "clusterSecrets".to_owned())).collect()
    }
}

/// Notifies systemd, or another supervisor that has set `NOTIFY_SOCKET`.
fn notify_supervisor(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        warn!(error = error.to_string(), "supervisor cannot be notified through NOTIFY_SOCKET");
    }
}

/// Waits until `time`, or forever if `time` is `None`.
async fn wait_until(time: Option<Instant>) {
    match time {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}
