//! Start of the sources of the clusters.

use std::sync::Arc;

use signpost_core::model::ClusterId;
use signpost_core::settings::{ClusterConfig, Config};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::source_threads::SourceThreads;
use super::tasks::{TaskName, Tasks};
use super::{ClusterHandle, DaemonError};
use crate::source::dispatch::{PreparedSource, RetainedState};
use crate::source::places::DiscoveredPlaces;
use crate::source::{Feed, SourceMessage};

/// State shared by the tasks that read the clusters' objects, one per cluster.
pub(super) struct Sources {
    threads: SourceThreads,
    updates: mpsc::Sender<SourceMessage>,
    retained: RetainedState,
    discovered: Arc<DiscoveredPlaces>,
}

impl Sources {
    pub(super) fn new(updates: mpsc::Sender<SourceMessage>, discovered: Arc<DiscoveredPlaces>) -> Sources {
        Sources { threads: SourceThreads::default(), updates, retained: RetainedState::default(), discovered }
    }

    pub(super) fn start(
        &mut self,
        tasks: &mut Tasks,
        prepared: Vec<(ClusterId, PreparedSource)>,
        config: &Arc<Config>,
        handles: &[ClusterHandle],
    ) {
        self.retained.retain(&config.clusters);
        for (id, source) in prepared {
            let cluster = config.cluster(id).clone();
            let name = cluster.name.clone();
            let handle = &handles[id.index()];
            let runtime = if source.prefers_single_thread() { self.threads.next() } else { Handle::current() };
            // `tasks` starts the task on the current runtime.
            let _current = runtime.enter();
            tasks.start(TaskName::Source(name), |stop| {
                let feed = Feed {
                    cluster: handle.number.clone(),
                    config: Arc::new(cluster),
                    updates: self.updates.clone(),
                    status: handle.status.clone(),
                    relist: handle.relist.clone(),
                    discovered: self.discovered.clone(),
                    stop,
                    limits: Arc::new(config.limits.clone()),
                };
                source.run(feed, &mut self.retained)
            });
        }
    }
}

/// Prepares the sources (tasks that read a cluster's objects) of the clusters for which `is_selected` is true.
pub(super) async fn prepare_sources(
    config: &Config,
    is_selected: impl Fn(&ClusterConfig) -> bool,
) -> Result<Vec<(ClusterId, PreparedSource)>, DaemonError> {
    let mut prepared = Vec::new();
    for (id, cluster) in config.clusters_with_ids().filter(|(_, cluster)| is_selected(cluster)) {
        let source = PreparedSource::new(cluster).await.map_err(DaemonError::Source)?;
        prepared.push((id, source));
    }
    Ok(prepared)
}
