//! Running sources of the clusters.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;

use signpost_core::model::{ClusterId, Label};
use signpost_core::settings::{ClusterSource, Config};
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinSet};
use tokio_util::sync::CancellationToken;

use super::source_threads::SourceThreads;
use super::{ClusterHandle, DaemonError};
use crate::source::manifests::LastGoodObjects;
use crate::source::places::DiscoveredPlaces;
use crate::source::{self, Feed, SourceMessage};

/// Running sources, one for each cluster. A reload only restarts those that it affects.
pub(super) struct Sources {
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
    pub(super) fn new(updates: mpsc::Sender<SourceMessage>, discovered: Arc<DiscoveredPlaces>) -> Sources {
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

    pub(super) fn names(&self) -> impl Iterator<Item = &Label> {
        self.stops.keys()
    }

    pub(super) fn start(
        &mut self,
        prepared: Vec<(ClusterId, PreparedSource)>,
        config: &Arc<Config>,
        handles: &[ClusterHandle],
    ) {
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

    /// Waits until any source ends and returns its name.
    pub(super) async fn next_ended(&mut self) -> String {
        match self.tasks.join_next().await {
            Some(joined) => describe_ended_source(joined),
            // A configuration with only static zones has no sources.
            None => std::future::pending().await,
        }
    }
}

/// Source that is ready to start.
pub(super) enum PreparedSource {
    Manifests(PathBuf),
    Kube(Box<source::kube::KubeSource>),
    /// Registered cluster whose Secret has not been read yet.
    Pending,
}

/// Prepares the sources of the clusters that `is_selected` selects.
pub(super) async fn prepare_sources(
    config: &Config,
    is_selected: impl Fn(&Label) -> bool,
) -> Result<Vec<(ClusterId, PreparedSource)>, DaemonError> {
    let mut prepared = Vec::new();
    for (id, cluster) in config.clusters_with_ids().filter(|(_, cluster)| is_selected(&cluster.name)) {
        let source = match &cluster.source {
            ClusterSource::Manifests { directory } => PreparedSource::Manifests(directory.clone()),
            ClusterSource::Registered(None) => PreparedSource::Pending,
            ClusterSource::Kubeconfig { .. } | ClusterSource::InCluster | ClusterSource::Registered(Some(_)) => {
                PreparedSource::Kube(Box::new(source::kube::prepare(cluster).await.map_err(DaemonError::Source)?))
            }
        };
        prepared.push((id, source));
    }
    Ok(prepared)
}

/// Returns the name of a source that has ended.
fn describe_ended_source(joined: Result<Label, JoinError>) -> String {
    match joined {
        Ok(name) => format!("the source of {name}"),
        Err(panic) => format!("a source ({panic})"),
    }
}
