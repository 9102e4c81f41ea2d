//! Sources of cluster data: Kubernetes API servers, peers and manifest directories. All send the same [`Update`]s,
//! so that the rest of Signpost does not depend on Kubernetes' formats.
//!
//! | module | content |
//! |---|---|
//! | [`dispatch`] | selection of a cluster's source, and what every source must do |
//! | [`raw`] | metadata of objects as written, and the decoding of JSON |
//! | [`convert`] | raw types of all kinds, and their conversion into the model |
//! | [`problem`] | faults of the values in objects, with their messages |
//! | [`conditions`] | current problems of a source and its objects |
//! | `lists` | incomplete lists of API servers and peers, and the log of their invalid objects |
//! | [`manifests`] | source that reads a directory and follows its changes |
//! | [`access`] | clients for the API servers that the configuration names |
//! | [`kube`] | source that lists and watches an API server |
//! | [`peer`] | source that reads the reduced copy of a cluster from the instances in that cluster |
//! | [`places`] | regions and zones of clusters, found on their nodes |
//! | [`directive`] | format of operators' directives |
//! | [`secrets`] | clusters that are registered by Secrets |
//! | [`status`] | status of a source, for metrics and snapshots |

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use signpost_core::control::RestoredCluster;
use signpost_core::index::Update;
use signpost_core::model::{ClusterId, Label};
use signpost_core::settings;
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;

pub mod access;
pub mod conditions;
pub mod convert;
pub mod directive;
pub mod dispatch;
pub mod kube;
mod lists;
pub mod manifests;
pub mod peer;
pub mod places;
pub mod problem;
pub mod raw;
pub mod secrets;
pub mod status;

/// Returns the namespace from which a cluster's directives (operator's overrides, such as drains) are read. Returns `None`
/// for a cluster that is read from manifest files, where directives may be in any namespace.
pub fn directive_namespace(cluster: &settings::ClusterConfig) -> Option<&Label> {
    cluster.directive_namespace.as_ref().filter(|_| cluster.source.is_api_server())
}

/// Message from a task that reads a cluster to the task that publishes answers: the cluster's ID and the changed objects.
/// The ID comes from the reading task, never from an object, so that one cluster cannot speak for another.
pub type SourceMessage = (SharedClusterId, SourceData);

/// Content of a [`SourceMessage`].
pub enum SourceData {
    Update(Update),
    /// Objects from a peer that cannot read its API server. They are used like those of a snapshot.
    LastCopy(RestoredCluster),
}

impl From<Update> for SourceData {
    fn from(update: Update) -> SourceData {
        SourceData::Update(update)
    }
}

/// Current ID of the cluster that a source (reader task) reads. IDs shift when registered clusters are added or removed,
/// while the sources keep running. Updates therefore carry this shared value, and the receiver reads the ID when it
/// receives them.
#[derive(Debug, Clone)]
pub struct SharedClusterId(Arc<AtomicU16>);

impl SharedClusterId {
    pub fn new(id: ClusterId) -> SharedClusterId {
        SharedClusterId(Arc::new(AtomicU16::new(id.0)))
    }

    pub fn get(&self) -> ClusterId {
        ClusterId(self.0.load(Ordering::Acquire))
    }

    /// Changes the cluster's ID. Call it only while no task is taking cluster updates from the queue.
    pub fn set(&self, id: ClusterId) {
        self.0.store(id.0, Ordering::Release);
    }
}

/// Everything that a source needs to run: the cluster's configuration, channels and shared state.
pub struct Feed {
    pub cluster: SharedClusterId,
    pub config: Arc<settings::ClusterConfig>,
    pub updates: mpsc::Sender<SourceMessage>,
    pub status: Arc<status::SourceStatus>,
    /// Signal that asks the task that reads the cluster to list all of the cluster's objects again.
    pub relist: Arc<Notify>,
    /// Destination for the region and availability zones that are found on the cluster's Nodes.
    pub discovered: Arc<places::DiscoveredPlaces>,
    pub stop: CancellationToken,
    pub limits: Arc<settings::Limits>,
}
