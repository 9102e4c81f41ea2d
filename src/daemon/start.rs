//! Start of the server, up to the first answer.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use sd_notify::NotifyState;
use signpost_core::answer::Transport;
use signpost_core::settings::{ClusterConfig, Config};
use signpost_core::table::Publisher;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::loaded_config::LoadedConfig;
use super::location_files::LocationFilesWatcher;
use super::registered_clusters::restore_registrations;
use super::registered_clusters::write_registration_metrics;
use super::reload::{prepare_secrets, watch_secrets};
use super::snapshot_writer::{SnapshotTask, restore_snapshots};
use super::sources::{Sources, prepare_sources};
use super::successor::{Predecessor, Program};
use super::tasks::{AdminTask, BackgroundTask, DriverTask, configure_query_log};
use super::{
    Daemon, DaemonError, Driver, DriverStatus, LISTENERS, MAX_QUEUED_UPDATES, location_lookup, notify_supervisor,
};
use crate::admin::{self, AdminLimits, AdminState, Readiness};
use crate::config::ActiveConfig;
use crate::metrics::Metrics;
use crate::net::connections::Connections;
use crate::net::hand_over::{InheritedSockets, SocketRole};
use crate::net::{self, BindError, Resources};
use crate::query_log::QueryLog;
use crate::report::ReportSources;
use crate::report::rate_limit::LimitReports;
use crate::source::places::DiscoveredPlaces;
use crate::source::secrets::Registrations;
use signpost_xdp::XdpService;

impl Daemon {
    #[expect(clippy::too_many_lines, reason = "starts all parts in their order, and then lists them")]
    pub(super) async fn start(
        path: PathBuf,
        program: Option<Program>,
        predecessor: Option<(Predecessor, InheritedSockets)>,
    ) -> Result<Daemon, DaemonError> {
        let (predecessor, mut inherited) =
            predecessor.map(|(predecessor, sockets)| (Some(predecessor), sockets)).unwrap_or_default();
        let started = Instant::now();
        let registrations = Arc::new(Registrations::new(started));
        let discovered = Arc::<DiscoveredPlaces>::default();
        let offer = predecessor.as_ref().and_then(|predecessor| predecessor.state.as_ref()).map(|state| &state.offer);
        let loaded = LoadedConfig::load_with(&path, |config| {
            restore_registrations(config, &registrations);
            if let Some(offer) = offer {
                offer.add_discovered(config, &discovered, &registrations);
            }
        })?;
        loaded.log_warnings();
        let LoadedConfig { config, zones, geo_map, location_files } = loaded;
        // Sources of inherited clusters start after the handover, so that the inherited state cannot overwrite their lists.
        let is_read_now = |cluster: &ClusterConfig| offer.is_none_or(|offer| !offer.covers(cluster));
        let prepared = prepare_sources(&config, is_read_now).await?;
        let secrets = prepare_secrets(&config, None).await?;
        check_listeners(&config, &inherited)?;
        let metrics = Metrics::new();
        let query_log = QueryLog::new(metrics.clone());
        let mut query_log_writer = None;
        configure_query_log(&query_log, &mut query_log_writer, config.query_log).map_err(DaemonError::QueryLog)?;
        let connections = Connections::new(config.limits.tcp_connections, config.limits.tcp_connections_per_client);
        let seed = getrandom::u64().map_err(DaemonError::Random)?;
        let (mut publisher, reader) = Publisher::new(config.clone(), &zones, seed);
        publisher.set_geo_map(geo_map);
        let resources =
            Resources { reader: reader.clone(), metrics: metrics.clone(), query_log: Some(query_log.clone()) };
        let xdp = XdpService::start(resources.clone()).map_err(DaemonError::Xdp)?;
        let labels = metrics.clone();
        publisher.label_zones(move |zone| labels.zone_label(zone));
        let location_watcher =
            LocationFilesWatcher::new(config.clone(), location_files, publisher.geo_map_publisher(), metrics.clone());
        let (mut driver, inspector) = Driver::new(started, publisher, seed);
        if offer.is_some() {
            driver.hold_reports();
        }
        let driver_status = driver.status().clone();
        add_driver_metrics(&metrics, driver_status.clone(), registrations.clone());
        let limit_reports = Arc::new(LimitReports::new(metrics.clone()));
        let active = ActiveConfig { config: config.clone(), zones }.share();
        let admin_state = AdminState {
            reports: ReportSources::new(active.clone(), reader.clone(), inspector.clone(), location_lookup()),
            config: active,
            metrics,
            readiness: Readiness::new(),
            rate_limit: limit_reports.clone(),
            control_plane: Arc::default(),
            changes: driver_status.changes.clone(),
        };
        let inherited_admin = config.admin.and_then(|address| inherited.remove(SocketRole::Admin, address).pop());
        let admin = config.admin.filter(|_| inherited_admin.is_none()).map(bind_admin).transpose()?;
        let mut snapshot_task = SnapshotTask::new(inspector.clone(), driver_status.dirty_clusters.clone());
        restore_snapshots(&config, &mut driver, is_read_now).await;
        let (updates, queue) = mpsc::channel(MAX_QUEUED_UPDATES);
        let mut sources = Sources::new(updates, discovered.clone());
        sources.start(prepared, &config, driver.handles());
        snapshot_task.start(&config);
        let secrets_watcher = secrets.map(|secrets| watch_secrets(secrets, &registrations));
        let mut daemon = Daemon {
            path,
            started,
            sync_deadline: Some(Instant::now() + config.limits.sync_wait),
            config,
            resources,
            driver_status,
            inspector,
            sources,
            driver_task: DriverTask::start(driver, queue),
            snapshot_task,
            location_watcher: BackgroundTask::start(|stop| location_watcher.run(stop)),
            discovered,
            registrations,
            apply_discovered_at: None,
            discovery_pause_end: started,
            secrets_watcher,
            admin_state,
            limit_reports,
            query_log,
            query_log_writer,
            connections,
            listeners: HashMap::new(),
            xdp,
            admin: None,
            pending_admin_socket: inherited_admin.map(Into::into),
            inherited,
            predecessor,
            predecessor_end: None,
            program,
            successor: None,
            replaced_by: None,
        };
        if let Some(listener) = admin {
            daemon.serve_admin(listener)?;
        }
        Ok(daemon)
    }

    fn serve_admin(&mut self, listener: std::net::TcpListener) -> Result<(), DaemonError> {
        let failed = |source| DaemonError::TaskEnded { task: format!("the admin server ({source})") };
        let (address, socket) = (listener.local_addr().map_err(failed)?, listener.try_clone().ok().map(OwnedFd::from));
        let (stop, limits) = (CancellationToken::new(), AdminLimits::default());
        let end = admin::start(listener, self.admin_state.clone(), limits, stop.clone()).map_err(failed)?;
        info!(%address, "admin server listening");
        self.admin = Some(AdminTask { stop, end, address, socket });
        Ok(())
    }

    /// Starts the listeners if the wait for the clusters is over. Otherwise, updates the reasons that `/readyz` shows.
    pub(super) async fn start_if_synced(&mut self) -> Result<(), DaemonError> {
        if self.sync_deadline.is_some() {
            let unsynced = self.unsynced();
            if unsynced.is_empty() || self.sync_deadline.is_some_and(|deadline| deadline <= Instant::now()) {
                if !unsynced.is_empty() {
                    warn!(
                        clusters = unsynced.join(", "),
                        "clusters not synced in time, answering SERVFAIL for names that only they may have, for up to 60 s"
                    );
                }
                self.take_over_state().await?;
                self.start_listeners()?;
            } else {
                let reasons = unsynced.iter().map(|name| format!("{name}: not synced")).collect();
                self.admin_state.readiness.set(reasons);
            }
        }
        Ok(())
    }

    /// Starts to answer queries: all clusters are synced or the wait for them is over.
    fn start_listeners(&mut self) -> Result<(), DaemonError> {
        // Everything that can fail comes first: stopping a worker would also shut down its inherited socket
        // for the predecessor.
        let mut bound_listeners = Vec::with_capacity(self.config.listeners.len());
        for listener in &self.config.listeners {
            let bound = net::bind_or_adopt(listener, &self.config.limits, LISTENERS, &mut self.inherited);
            bound_listeners.push((listener.clone(), bound.map_err(DaemonError::Bind)?));
        }
        self.xdp.inherit(self.inherited.remove_all(SocketRole::XdpLink));
        // Closes the sockets of listeners that are not in the configuration.
        self.inherited = InheritedSockets::default();
        if let Some(listener) = self.pending_admin_socket.take() {
            self.serve_admin(listener)?;
        }
        for (listener, bound) in bound_listeners {
            self.serve(listener, bound);
        }
        self.xdp.configure(&self.config.listeners);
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
}

/// Opens each listener briefly, so that an occupied port is reported before the wait for clusters to sync.
fn check_listeners(config: &Config, inherited: &InheritedSockets) -> Result<(), DaemonError> {
    for listener in config.listeners.iter().filter(|listener| !inherited.contains(SocketRole::Udp, listener.address)) {
        drop(net::bind(listener, &config.limits, LISTENERS).map_err(DaemonError::Bind)?);
    }
    Ok(())
}

fn bind_admin(address: SocketAddr) -> Result<std::net::TcpListener, DaemonError> {
    let (transport, key) = (Transport::Tcp, "admin.address".to_owned());
    std::net::TcpListener::bind(address)
        .map_err(|source| DaemonError::Bind(BindError { address, transport, key, source }))
}

fn add_driver_metrics(metrics: &Metrics, status: Arc<DriverStatus>, registrations: Arc<Registrations>) {
    metrics.set_cluster_metrics(status.update_durations.clone(), move || {
        let mut scrape = status.scrape();
        write_registration_metrics(&registrations, &mut scrape);
        scrape
    });
}
