//! Change of the configuration while the server runs: after SIGHUP, and after discovered changes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sd_notify::NotifyState;
use signpost_core::model::{ClusterId, Label, View, ViewRule};
use signpost_core::settings::{ClusterConfig, ClusterSource, Config, Limits, Listener};
use tokio::task::block_in_place;
use tracing::{error, info, warn};

use super::loaded_config::LoadedConfig;
use super::location_files::{LocationFilesWatcher, Locations};
use super::registered_clusters::store_registrations;
use super::sources::prepare_sources;
use super::tasks::TaskName;
use super::{
    Daemon, DaemonError, LISTENERS, bind_peers, check_listener_settings, key_files, notify_supervisor, peering_address,
    start_driver,
};
use crate::config::{ActiveConfig, signing};
use crate::metrics::ReloadResult;
use crate::net::{self, BoundListener};
use crate::source::dispatch::PreparedSource;
use crate::source::places::DiscoveredPlaces;
use crate::source::secrets;
use crate::source::secrets::Registrations;
use crate::source::secrets::SecretError;

/// Time until the next attempt after a change of registered clusters or node locations could not be applied.
const DISCOVERY_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Valid new configuration, with the sockets and tasks that were prepared for it.
pub(super) struct PreparedReload {
    loaded: LoadedConfig,
    sources: Vec<(ClusterId, PreparedSource)>,
    /// Secrets that register clusters, to be watched from now on; `None` if no new watch is needed.
    secrets: Option<secrets::SecretSource>,
    /// New listeners with their sockets, which are already bound.
    bound: Vec<(Listener, BoundListener)>,
    /// Socket for peers, if its address is new.
    peer_listener: Option<tokio::net::TcpListener>,
}

impl Daemon {
    /// Applies a prepared configuration. An invalid one changes nothing. Returns an error if a listener was
    /// lost while its address changed, or if a task has ended.
    pub(super) async fn reload(&mut self, prepared: Result<PreparedReload, DaemonError>) -> Result<(), DaemonError> {
        // systemd expects both messages from units of type notify-reload and ignores them for type notify.
        let mut states = vec![NotifyState::Reloading];
        if let Ok(time) = NotifyState::monotonic_usec_now() {
            states.push(time);
        }
        notify_supervisor(&states);

        match prepared {
            Ok(prepared) => {
                prepared.loaded.log_warnings();
                let postponed = keys_for_next_start(&self.config, &prepared.loaded.config);
                self.apply(prepared).await?;
                self.admin_state.reloads.finish(Ok(postponed));
                self.admin_state.metrics.config_reloads.increment(ReloadResult::Applied);
                info!("configuration reloaded");
            }
            Err(error) => {
                self.admin_state.reloads.finish(Err(error.to_string()));
                self.admin_state.metrics.config_reloads.increment(ReloadResult::Rejected);
                // Unquoted, because configuration errors can have several lines.
                error!(%error, "configuration not reloaded, keeping the previous one");
            }
        }
        notify_supervisor(&[NotifyState::Ready]);
        Ok(())
    }

    /// Applies changes that need no edit of the configuration file: clusters registered by Secrets, cluster locations
    /// read from Nodes, and DNSSEC keys. Unaffected clusters and the listeners are not interrupted.
    pub(super) async fn apply_discovered(&mut self) -> Result<(), DaemonError> {
        let mut config = (*self.config).clone();
        add_discovered(&mut config, &self.discovered, &self.registrations);
        key_files::apply_to(&mut config, &self.admin_state.metrics);
        if config == *self.config {
            return Ok(());
        }

        let sources = match prepare_sources(&config, |cluster| !self.keeps_source(&config, &cluster.name)).await {
            Ok(sources) => sources,
            Err(error) => {
                warn!(error = error.to_string(), "registered clusters not applied, retrying");
                self.apply_discovered_at = Some(Instant::now() + DISCOVERY_RETRY_INTERVAL);
                return Ok(());
            }
        };

        let config = Arc::new(config);
        let locations = {
            let config = config.clone();
            let previous = self.locations.borrow().clone();
            let read = tokio::task::spawn_blocking(move || Locations::read(&config, Some(&previous)));
            read.await.map_err(|_| DaemonError::TaskEnded { task: "reading the location files".to_owned() })?
        };
        // The watcher of the files does not see a change that this read has seen first.
        let has_other_problems = locations.problems() != self.locations.borrow().problems();
        if has_other_problems {
            locations.log_errors();
        }

        // Only the warnings that this change causes are logged.
        let known = self.config.location_warnings();
        for warning in config.location_warnings().iter().filter(|warning| !known.contains(warning)) {
            warn!("{warning}");
        }
        let zones = self.admin_state.config.load().zones.clone();
        let known = signing::validation_problems(&self.config, &zones);
        for problem in signing::validation_problems(&config, &zones).iter().filter(|problem| !known.contains(problem)) {
            warn!("{problem}");
        }

        let loaded = LoadedConfig { config, zones, locations, certificates: self.certificates.clone() };
        self.apply(PreparedReload { loaded, sources, secrets: None, bound: Vec::new(), peer_listener: None }).await
    }

    /// Prepares a new configuration. Everything that can fail happens here, before anything changes.
    pub(super) async fn prepare_reload(&self) -> Result<PreparedReload, DaemonError> {
        self.admin_state.reloads.begin();
        let mut config = self.origin.load().map_err(DaemonError::Config)?;
        add_discovered(&mut config, &self.discovered, &self.registrations);
        let previous = self.locations.borrow().clone();
        let loaded = LoadedConfig::read_files(config, Some(&previous))?;
        check_listener_settings(&loaded.config.listeners, &self.activated)?;
        // A file that breaks while it is in use keeps its content. A new one has none, and may replace one that works.
        if let Some(error) = loaded.locations.broken_new_file(&self.config) {
            return Err(DaemonError::LocationFile(error.to_string()));
        }
        let sources =
            prepare_sources(&loaded.config, |cluster| !self.keeps_source(&loaded.config, &cluster.name)).await?;
        let secrets = prepare_secrets(&loaded.config, Some(&self.config)).await?;

        // Ports of the current listeners become free when these stop. For all others, only binding shows
        // whether they are free.
        let mut bound = Vec::new();
        for listener in loaded.config.listeners.iter().filter(|listener| !self.occupies_port_of(listener)) {
            let socket =
                net::bind(listener, &loaded.config.limits, LISTENERS, &self.activated).map_err(DaemonError::Bind)?;
            bound.push((listener.clone(), socket));
        }
        let keeps_peer_address = peering_address(&loaded.config) == peering_address(&self.config);
        let peer_listener = if keeps_peer_address { None } else { bind_peers(&loaded.config).await? };
        Ok(PreparedReload { loaded, sources, secrets, bound, peer_listener })
    }

    /// Reports whether a running listener has the port that `new` needs.
    fn occupies_port_of(&self, new: &Listener) -> bool {
        self.running_listeners()
            .any(|old| old.address.port() == new.address.port() && old.protocol().competes_with(new.protocol()))
    }

    /// Reports whether the task that reads the cluster `name` can keep running with the new configuration. A change of the
    /// cluster's `ClusterId` alone does not prevent this.
    fn keeps_source(&self, config: &Config, name: &Label) -> bool {
        let Some((_, old)) = self.config.find_cluster(name) else { return false };
        let Some((_, new)) = config.find_cluster(name) else { return false };
        source_limits(&config.limits, &new.source) == source_limits(&self.config.limits, &old.source)
            && is_same_source(old, new)
            && has_same_kubeconfig(&self.config, config, &new.source)
    }

    /// Reports whether a listener can keep running: its address, limits, proxies and view are the same, and the
    /// view's cluster has the same number.
    fn keeps_listener(&self, config: &Config, listener: &Listener) -> bool {
        config.listeners.iter().any(|new| new.without_xdp() == listener.without_xdp())
            && view_cluster(config, listener) == view_cluster(&self.config, listener)
            && socket_limits(&config.limits) == socket_limits(&self.config.limits)
    }

    /// Switches to a prepared configuration. Listeners and sources that it does not change keep running.
    async fn apply(&mut self, prepared: PreparedReload) -> Result<(), DaemonError> {
        let PreparedReload { loaded, sources, secrets, bound, peer_listener } = prepared;
        let config = loaded.config.clone();
        for key in keys_for_next_start(&self.config, &config) {
            warn!(key, "changed key takes effect at the next start");
        }
        if config.limits.sync_wait != self.config.limits.sync_wait && self.sync_deadline.is_some() {
            self.sync_deadline = Some(self.started + config.limits.sync_wait);
        }

        // Listeners stop before the table changes, because their views would refer to other clusters.
        self.stop_changed_listeners(&config).await?;
        self.stop_changed_clusters(&config).await?;
        self.rebuild_table(loaded, sources).await?;
        if peer_listener.is_some() || config.peering.is_none() {
            self.tasks.stop(&[TaskName::Peers]).await?;
            self.serve_peers(peer_listener);
        }
        self.replace_secrets_watcher(secrets, &config).await?;
        if let Err(error) = self.configure_query_log() {
            warn!(error = error.to_string(), "cannot start a thread for the query log, keeping its previous settings");
        }
        self.start_new_listeners(bound)
    }

    fn running_listeners(&self) -> impl Iterator<Item = &Listener> {
        self.config.listeners.iter().filter(|listener| self.tasks.contains(&TaskName::listener(listener)))
    }

    async fn stop_changed_listeners(&mut self, config: &Config) -> Result<(), DaemonError> {
        let changed =
            Vec::from_iter(self.running_listeners().filter(|listener| !self.keeps_listener(config, listener)));
        let internal = changed.iter().filter(|listener| listener.policy.view.is_internal());
        // XDP workers with an internal view also refer to a cluster by its ID.
        block_in_place(|| self.xdp.suspend(internal.map(|listener| listener.address).collect()));
        let names = Vec::from_iter(changed.into_iter().map(TaskName::listener));
        Ok(self.tasks.stop(&names).await?)
    }

    /// Stops the snapshot writer, and the tasks that read clusters which `config` changes or removes. Deletes the snapshots
    /// of clusters that are no longer registered.
    async fn stop_changed_clusters(&mut self, config: &Arc<Config>) -> Result<(), DaemonError> {
        let changed = self.config.cluster_names().into_iter().filter(|name| !self.keeps_source(config, name));
        let names = Vec::from_iter(changed.map(TaskName::Source));
        self.tasks.stop(&names).await?;
        self.tasks.abort(&TaskName::Snapshots).await;
        for new in &config.clusters {
            self.accept_replacement(config, new);
        }
        let removed =
            self.config.clusters.iter().filter(|old| old.is_registered() && config.find_cluster(&old.name).is_none());
        self.driver_status.dirty_clusters.delete_snapshots(config, removed.map(|old| &old.name));
        store_registrations(config, &self.registrations);
        Ok(())
    }

    /// Lets the next source of the cluster `new` accept another cluster, if `config` changes the way to it. No other change
    /// may do so: a restarted source would then accept an impostor, or older data from a replica that is behind.
    fn accept_replacement(&self, config: &Config, new: &ClusterConfig) {
        let Some((_, old)) = self.config.find_cluster(&new.name) else { return };
        let Some(status) = self.driver_status.source(&new.name) else { return };
        let is_same_way = match (old.source.peer(), new.source.peer()) {
            (Some(old_link), Some(new_link)) => old_link.address == new_link.address,
            // The first credentials of a registered cluster must lead to the cluster in its snapshot.
            _ if old.source == ClusterSource::Registered(None) => true,
            _ => old.source == new.source && has_same_kubeconfig(&self.config, config, &new.source),
        };
        if is_same_way {
            return;
        }
        status.forget_cluster_uid();
        // The versions of another cluster do no harm with a peer: it lists its cluster again, and then answers.
        if new.source.peer().is_none() {
            status.retain_resource_versions(|_, _| false);
        }
    }

    /// Makes the new configuration current. Stops the driver (the task that applies cluster updates to the record table),
    /// rebuilds the table, and restarts the driver with `sources`, the new tasks that read clusters.
    async fn rebuild_table(
        &mut self,
        loaded: LoadedConfig,
        sources: Vec<(ClusterId, PreparedSource)>,
    ) -> Result<(), DaemonError> {
        let LoadedConfig { config, zones, locations, certificates } = loaded;
        // A watcher must not publish the files of the old configuration after those of the new one.
        self.tasks.stop(&[TaskName::Driver, TaskName::LocationFiles, TaskName::Keys, TaskName::Certificates]).await?;
        self.certificates.replace(&certificates);

        let (mut driver, queue) = self.stopped_driver.try_recv().expect("the driver has stopped without an error");
        let geo_map_publisher = driver.reconfigure(config.clone(), zones.clone(), locations.geo_map());
        self.locations.send_replace(Arc::new(locations));
        let was_unlisted = self.config.cluster_secrets.as_ref().is_some_and(|secrets| !secrets.listed);
        let is_listed = config.cluster_secrets.as_ref().is_some_and(|secrets| secrets.listed);
        if was_unlisted && is_listed {
            // The first list of Secrets may contain clusters that only an earlier process knew.
            driver.restore_snapshots(&config, |cluster| self.config.find_cluster(&cluster.name).is_none()).await;
        }

        self.admin_state.config.store(Arc::new(ActiveConfig { config: config.clone(), zones }));
        let metrics = self.admin_state.metrics.clone();
        let location_watcher =
            LocationFilesWatcher::new(config.clone(), self.locations.clone(), geo_map_publisher, metrics);
        self.sources.start(&mut self.tasks, sources, &config, driver.handles());
        self.stopped_driver = start_driver(&mut self.tasks, driver, queue);
        self.config = config;
        self.start_file_tasks(location_watcher);
        Ok(())
    }

    /// Starts the configured listeners that are not running yet, unless the server still waits for its clusters to sync.
    /// `bound` are the listeners whose sockets are already open.
    fn start_new_listeners(&mut self, bound: Vec<(Listener, BoundListener)>) -> Result<(), DaemonError> {
        if self.sync_deadline.is_some() {
            return Ok(());
        }
        for (listener, socket) in bound {
            self.serve(listener, socket);
        }
        let config = self.config.clone();
        for listener in &config.listeners {
            if !self.tasks.contains(&TaskName::listener(listener)) {
                let socket =
                    net::bind(listener, &config.limits, LISTENERS, &self.activated).map_err(DaemonError::Bind)?;
                self.serve(listener.clone(), socket);
            }
        }
        self.xdp.configure(&config.listeners);
        Ok(())
    }

    /// Stops the watch on Secrets that register clusters, and starts one for `secrets`, if given. The old watch keeps
    /// running if `secrets` is `None` and `config` still uses such Secrets.
    async fn replace_secrets_watcher(
        &mut self,
        secrets: Option<secrets::SecretSource>,
        config: &Config,
    ) -> Result<(), DaemonError> {
        if secrets.is_none() && config.cluster_secrets.is_some() {
            return Ok(());
        }
        self.tasks.stop(&[TaskName::Secrets]).await?;
        match secrets {
            Some(secrets) => self.watch_secrets(secrets),
            None => self.registrations.clear(),
        }
        Ok(())
    }
}

/// Returns the configuration keys that changed but only take effect after a restart.
fn keys_for_next_start(old: &Config, new: &Config) -> Vec<&'static str> {
    let mut keys = Vec::new();
    if new.is_publishing && !has_same_destination(old, new) {
        keys.push("publish");
    }
    if old.acme.as_ref().map(|acme| acme.listen) != new.acme.as_ref().map(|acme| acme.listen) {
        keys.push("acme.listen");
    }
    if old.admin != new.admin {
        keys.push("admin.address");
    }
    if old.limits.tcp_connections != new.limits.tcp_connections {
        keys.push("limits.tcpConnections");
    }
    if old.limits.tcp_connections_per_client != new.limits.tcp_connections_per_client {
        keys.push("limits.tcpConnectionsPerClient");
    }
    keys
}

/// Reports whether both configurations publish to the same cluster and namespace, or neither publishes.
fn has_same_destination(old: &Config, new: &Config) -> bool {
    match (&old.publish, &new.publish) {
        (Some(old), Some(new)) => old.source == new.source && old.namespace == new.namespace,
        (None, None) => true,
        (Some(_), None) | (None, Some(_)) => false,
    }
}

/// Returns the name that `config` has for the cluster of a listener's fixed internal view.
fn view_cluster<'c>(config: &'c Config, listener: &Listener) -> Option<&'c Label> {
    match listener.policy.view {
        ViewRule::Fixed(View::Internal(id)) => config.clusters.get(id.index()).map(|cluster| &cluster.name),
        ViewRule::Fixed(View::External) | ViewRule::BySource | ViewRule::ByCertificate => None,
    }
}

/// Returns the limits that apply when a listener's sockets are created. Listeners restart if they change.
fn socket_limits(limits: &Limits) -> (u16, u32, Duration) {
    (limits.udp_workers, limits.udp_receive_buffer, limits.tcp_idle)
}

/// Returns the limits on the objects that `source` reads. If they change, the task that reads the cluster restarts, so that
/// it lists the objects that the old limits excluded.
fn source_limits(limits: &Limits, source: &ClusterSource) -> (u32, u32, Option<usize>) {
    (limits.objects_per_cluster, limits.endpoints_per_service, source.peer().map(|_| limits.memory_per_peer))
}

/// Reports whether the kubeconfig of a source has the same content in both configurations.
fn has_same_kubeconfig(old: &Config, new: &Config, source: &ClusterSource) -> bool {
    old.kubeconfig_digests.get(source) == new.kubeconfig_digests.get(source)
}

/// Prepares a watch on the Secrets that register clusters. Returns `None` if no new watch is needed: `config` uses no such
/// Secrets, or the previous configuration `before` already watches them with the same credentials.
pub(super) async fn prepare_secrets(
    config: &Config,
    before: Option<&Config>,
) -> Result<Option<secrets::SecretSource>, DaemonError> {
    let Some(secrets) = &config.cluster_secrets else { return Ok(None) };
    let is_same = before.is_some_and(|before| {
        before.cluster_secrets.as_ref().is_some_and(|old| old.has_same_source(secrets))
            && has_same_kubeconfig(before, config, &secrets.source)
    });
    if is_same {
        return Ok(None);
    }
    secrets::prepare(secrets).await.map(Some).map_err(DaemonError::Source)
}

/// Adds to `config` the clusters that Secrets register, and the cluster locations that were read from Nodes.
fn add_discovered(config: &mut Config, discovered: &DiscoveredPlaces, registrations: &Registrations) {
    for (name, omission) in registrations.apply_to(config) {
        let error = SecretError::from(omission);
        warn!(secret = %name, reason = error.reason(), error = error.to_string(), "Secret is unusable, its cluster is not registered");
    }
    discovered.apply_to(&mut config.clusters);
}

/// Reports whether the task that reads a cluster's objects can keep running with the cluster's new configuration.
fn is_same_source(old: &ClusterConfig, new: &ClusterConfig) -> bool {
    // A reload applies these settings without the source: the index and the table are built again.
    let ClusterConfig { region, availability_zones, network, client_cidrs, ingress, weight, .. } = old.clone();
    *old == ClusterConfig { region, availability_zones, network, client_cidrs, ingress, weight, ..new.clone() }
}
