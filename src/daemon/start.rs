//! Start of the server, up to the first answer.

use std::collections::HashMap;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use sd_notify::NotifyState;
use signpost_core::answer::Transport;
use signpost_core::table::Publisher;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::federation::FederationMetrics;
use super::loaded_config::LoadedConfig;
use super::location_files::LocationFilesWatcher;
use super::registered_clusters::restore_registrations;
use super::reload::{prepare_secrets, watch_secrets};
use super::snapshot_writer::{SnapshotTask, restore_snapshots};
use super::sources::{Sources, prepare_sources};
use super::successor::{Predecessor, Program};
use super::tasks::{AdminTask, BackgroundTask, FederationTask, configure_query_log};
use super::{
    ClusterHandle, Daemon, DaemonError, Federation, FederationStatus, LISTENERS, MAX_QUEUED_UPDATES, federation,
    hostname_resolver, location_lookup, notify_supervisor,
};
use crate::admin::{self, AdminLimits, AdminState, AllowedHosts, Readiness};
use crate::dump::Dumper;
use crate::explain::Explainer;
use crate::metrics::Metrics;
use crate::net::connections::Connections;
use crate::net::hand_over::{InheritedSockets, SocketRole};
use crate::net::{self, BindError};
use crate::query_log::QueryLog;
use crate::source::places::DiscoveredPlaces;
use crate::source::registrations::Registrations;

/// Capacity of the queue of requests to the federation task.
const MAX_QUEUED_REQUESTS: usize = 16;

impl Daemon {
    pub(super) async fn start(
        path: PathBuf,
        program: Option<Program>,
        predecessor: Option<(Predecessor, InheritedSockets)>,
    ) -> Result<Daemon, DaemonError> {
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
            drop(net::bind(listener, &config.limits, LISTENERS).map_err(DaemonError::Bind)?);
        }
        let metrics = Metrics::new();
        let query_log = QueryLog::new(metrics.clone());
        let mut query_log_writer = None;
        configure_query_log(&query_log, &mut query_log_writer, config.query_log).map_err(DaemonError::QueryLog)?;
        let federation_status = Arc::new(FederationStatus::default());
        metrics.set_federation(Box::new(FederationMetrics {
            status: federation_status.clone(),
            registrations: registrations.clone(),
        }));
        let connections = Connections::new(config.limits.tcp_connections, config.limits.tcp_connections_per_client);
        let seed = getrandom::u64().map_err(DaemonError::Random)?;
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
                    DaemonError::Bind(BindError { address, transport, key, source })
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

    fn serve_admin(&mut self, listener: std::net::TcpListener) -> Result<(), DaemonError> {
        let failed = |source| DaemonError::TaskEnded { task: format!("the admin server ({source})") };
        let (address, socket) = (listener.local_addr().map_err(failed)?, listener.try_clone().ok().map(OwnedFd::from));
        let (stop, limits) = (CancellationToken::new(), AdminLimits::default());
        let end = admin::start(listener, self.admin_state.clone(), limits, stop.clone()).map_err(failed)?;
        info!(%address, "admin server listening");
        self.admin = Some(AdminTask { stop, end, address, socket });
        Ok(())
    }

    /// Starts to answer queries: all clusters are synced or the wait for them is over.
    pub(super) fn start_listeners(&mut self) -> Result<(), DaemonError> {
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
            bound_listeners.push((listener.clone(), bound.map_err(DaemonError::Bind)?));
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
}
