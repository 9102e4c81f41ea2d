//! Task that performs the I/O of the history.

use std::sync::Arc;
use std::time::Duration;

use signpost_core::model::Label;
use signpost_core::settings::{ClusterConfig, Config};
use signpost_kube::{ApiClient, ApiError, ErrorReason, Timing};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::kube_events::KubeEventWriter;
use super::storage::{CONFIG_MAP, sync_config_map, sync_file};
use super::{HISTORY_FILES, History};
use crate::config::SharedConfig;
use crate::source::access;
use crate::source::status::SourceStatus;

/// Shortest time between two writes, and the first delay after a failure.
const MIN_INTERVAL: Duration = Duration::from_secs(3);
/// Longest time until the events of other instances are read, or a failed write is repeated.
const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// Time limit for the write at shutdown.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// Function that returns the status of a cluster's source, which knows the cluster's UID.
type StatusLookup = Box<dyn Fn(&Label) -> Option<Arc<SourceStatus>> + Send + Sync>;

/// Task that keeps the history and its stored copies equal.
pub struct HistoryWriter {
    history: Arc<History>,
    config: SharedConfig,
    source: StatusLookup,
    /// Client for the own cluster, and the configuration from which it was made.
    client: Option<(Arc<Config>, ApiClient)>,
    /// Lock on the file. A write continues on its thread when the task stops waiting for it.
    file_lock: Arc<tokio::sync::Mutex<()>>,
    kube_events: KubeEventWriter,
    /// Number of this process's events that all copies have.
    stored: u64,
    has_warned: bool,
}

impl HistoryWriter {
    pub fn new(history: Arc<History>, config: SharedConfig, source: StatusLookup) -> HistoryWriter {
        HistoryWriter {
            history,
            config,
            source,
            client: None,
            file_lock: Arc::default(),
            kube_events: KubeEventWriter::default(),
            stored: 0,
            has_warned: false,
        }
    }

    pub async fn run(mut self, stop: CancellationToken) {
        stop.run_until_cancelled(self.follow()).await;
        let has_unstored_events = self.history.lock().count > self.stored;
        if !has_unstored_events {
            return;
        }
        if timeout(LAST_WRITE_TIMEOUT, self.sync()).await.is_err() {
            warn!("history not stored in time, its last events may be lost");
        }
    }

    async fn follow(&mut self) {
        let mut backoff = Duration::ZERO;
        loop {
            let is_stored = self.sync().await;
            sleep(MIN_INTERVAL).await;
            // A new event ends the wait early.
            let longest_wait = if is_stored { MAX_INTERVAL } else { backoff };
            let _ = timeout(longest_wait, self.history.recorded.notified()).await;
            backoff = if is_stored { Duration::ZERO } else { (backoff * 2).clamp(MIN_INTERVAL, MAX_INTERVAL) };
        }
    }

    /// Reads and writes all copies. Returns false after a failure.
    async fn sync(&mut self) -> bool {
        let config = self.config.load().config.clone();
        let count = self.history.lock().count;
        let file_result = self.sync_state_directory(&config).await;
        let cluster_result = self.sync_own_cluster(&config, count).await;
        let problem = cluster_result.and(file_result).err();
        self.history.lock().problem.clone_from(&problem);

        let Some(error) = problem else {
            self.stored = count;
            if self.has_warned {
                self.has_warned = false;
                info!("history is stored again");
            }
            return true;
        };
        if count > self.stored && !self.has_warned {
            self.has_warned = true;
            warn!(error, "cannot store the history, retrying");
        }
        false
    }

    async fn sync_state_directory(&self, config: &Config) -> Result<(), String> {
        let Some(directory) = config.state_directory.clone() else { return Ok(()) };
        let name = HISTORY_FILES[usize::from(config.is_publishing)];
        let history = self.history.clone();
        let lock = self.file_lock.clone();
        let task = spawn_blocking(move || {
            let _guard = lock.blocking_lock();
            sync_file(&history, &directory, name)
                .map_err(|error| format!("{}: {error}", directory.join(name).display()))
        });
        task.await.map_err(|panic| panic.to_string())?
    }

    /// Syncs the ConfigMap, and writes the Kubernetes Events for the first `count` events of this process.
    async fn sync_own_cluster(&mut self, config: &Arc<Config>, count: u64) -> Result<(), String> {
        // The account of `signpost publish` has no access to ConfigMaps.
        if config.is_publishing {
            return Ok(());
        }
        let own_cluster = config.own_cluster.map(|id| config.cluster(id));
        let Some(cluster) = own_cluster.filter(|cluster| cluster.source.is_api_server()) else { return Ok(()) };
        let namespace = config.namespace.as_str();
        let status = (self.source)(&cluster.name).ok_or("the configuration is being reloaded")?;

        let has_current_client = self.client.as_ref().is_some_and(|(used, _)| Arc::ptr_eq(used, config));
        if !has_current_client {
            let api = access::open(cluster.name.as_str(), &cluster.source, Timing::default()).await;
            let api = api.map_err(|error| describe_failure(cluster, namespace, &error))?;
            self.client = Some((config.clone(), api));
        }
        let (_, api) = self.client.as_ref().expect("the client was just created");

        let generation = api.generation();
        let result = match access::verify_identity(api, &status).await {
            Ok(()) => sync_config_map(&self.history, api, namespace).await,
            failed => failed,
        };
        match &result {
            // Only the ConfigMap shows which instance has reported a change first.
            Ok(()) => self.kube_events.write(&self.history, count, api, namespace).await,
            Err(error) => api.renew(generation, error).await,
        }
        result.map_err(|error| describe_failure(cluster, namespace, &error))
    }
}

fn describe_failure(cluster: &ClusterConfig, namespace: &str, error: &ApiError) -> String {
    let advice = if error.reason() == ErrorReason::Forbidden { "; it needs the role signpost-voter" } else { "" };
    format!("ConfigMap {namespace}/{CONFIG_MAP} in {}: {error}{advice}", cluster.name)
}
