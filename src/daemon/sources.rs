//! Running sources of the clusters.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use signpost_core::model::{ClusterId, Label};
use signpost_core::settings::{ClusterConfig, Config};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinSet};
use tokio_util::sync::CancellationToken;

use super::source_threads::SourceThreads;
use super::{ClusterHandle, DaemonError};
use crate::source::dispatch::{PreparedSource, RetainedState};
use crate::source::places::DiscoveredPlaces;
use crate::source::{Feed, SourceMessage};

/// Running tasks that read the clusters' objects, one per cluster. A reload only restarts those that it affects.
pub(super) struct Sources {
    tasks: JoinSet<Label>,
    threads: SourceThreads,
    stops: BTreeMap<Label, CancellationToken>,
    updates: mpsc::Sender<SourceMessage>,
    retained: RetainedState,
    discovered: Arc<DiscoveredPlaces>,
}

impl Sources {
    pub(super) fn new(updates: mpsc::Sender<SourceMessage>, discovered: Arc<DiscoveredPlaces>) -> Sources {
        Sources {
            tasks: JoinSet::new(),
            threads: SourceThreads::default(),
            stops: BTreeMap::new(),
            updates,
            retained: RetainedState::default(),
            discovered,
        }
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &Label> {
        self.stops.keys()
    }

    pub(super) fn start(
        &mut self,
        prepared: Vec<(ClusterId, PreparedSource)>,
        config: &Arc<Config>,
        handles: &[ClusterHandle],
    ) {
        self.retained.retain(&config.clusters);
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
            let runtime = if source.prefers_single_thread() { self.threads.next() } else { Handle::current() };
            self.tasks.spawn_on(source.run(feed, &mut self.retained).map(|()| name), &runtime);
        }
    }

    /// Stops the tasks that read the clusters `names`, and waits until they have ended.
    pub(super) async fn stop(&mut self, names: &[Label]) -> Result<(), DaemonError> {
        for name in names {
            if let Some(stop) = self.stops.get(name) {
                stop.cancel();
            }
        }
        while names.iter().any(|name| self.stops.contains_key(name)) {
            match self.tasks.join_next().await {
                Some(Ok(name)) if names.contains(&name) => drop(self.stops.remove(&name)),
                Some(joined) => return Err(DaemonError::TaskEnded { task: describe_ended_source(joined) }),
                None => break,
            }
        }
        Ok(())
    }

    /// Waits until any task that reads a cluster ends, and returns its description for an error message.
    pub(super) async fn next_ended(&mut self) -> String {
        match self.tasks.join_next().await {
            Some(joined) => describe_ended_source(joined),
            // A configuration with only static zones has no sources.
            None => std::future::pending().await,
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

/// Returns text for an error message about a cluster's reader task that ended: the cluster's name, or the panic.
fn describe_ended_source(joined: Result<Label, JoinError>) -> String {
    match joined {
        Ok(name) => format!("the source of {name}"),
        Err(panic) => format!("a source ({panic})"),
    }
}
