//! Sources of cluster data: Kubernetes API servers and manifest directories. Both send the same [`Update`]s,
//! so that the rest of Signpost does not depend on Kubernetes' formats.
//!
//! | module | content |
//! |---|---|
//! | [`dispatch`] | selection of a cluster's source, and what every source must do |
//! | [`raw`] | metadata of objects as written, and the decoding of JSON |
//! | [`convert`] | raw types of all kinds, and their conversion into the model |
//! | [`problem`] | faults of the values in objects, with their messages |
//! | [`conditions`] | current problems of a source and its objects |
//! | [`manifests`] | source that reads a directory and follows its changes |
//! | [`access`] | clients for the API servers that the configuration names |
//! | `reflector` | list and watch loop of one kind, with its error handling |
//! | [`kube`] | source that lists and watches an API server |
//! | [`places`] | regions and zones of clusters, found on their nodes |
//! | [`report`] | format of vote reports |
//! | [`report_flow`] | limits for vote reports on their way to the votes' counter |
//! | [`directive`] | format of operators' directives |
//! | [`secrets`] | clusters that are registered by Secrets |
//! | [`status`] | status of a source, for metrics and snapshots |

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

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
pub mod manifests;
pub mod places;
pub mod problem;
pub mod raw;
mod reflector;
pub mod report;
pub mod report_flow;
pub mod secrets;
mod stamp;
pub mod status;

pub use stamp::FileStamp;

/// Returns the namespace in the cluster from which directives are read, or `None` for manifests, of which all
/// namespaces are read.
pub fn directive_namespace(cluster: &settings::ClusterConfig) -> Option<&Label> {
    cluster.directive_namespace.as_ref().filter(|_| cluster.source.is_api_server())
}

/// Update of a cluster's objects, as sent to the task that publishes answers. The cluster is always that of
/// the source, never one that an object names.
pub type SourceMessage = (SharedClusterId, Update);

/// Current ID of a source's cluster. Adding or removing registered clusters changes the IDs of others while
/// their sources keep running. A message therefore belongs to the cluster that has the ID when the message is
/// received, not when it is sent.
#[derive(Debug, Clone)]
pub struct SharedClusterId(Arc<AtomicU16>);

impl SharedClusterId {
    pub fn new(id: ClusterId) -> SharedClusterId {
        SharedClusterId(Arc::new(AtomicU16::new(id.0)))
    }

    pub fn get(&self) -> ClusterId {
        ClusterId(self.0.load(Ordering::Acquire))
    }

    /// Changes the ID. Call it only while no messages are being received.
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
    /// Request by the application for a new complete list.
    pub relist: Arc<Notify>,
    /// Receives the region and zones that the source finds on the nodes.
    pub discovered: Arc<places::DiscoveredPlaces>,
    pub stop: CancellationToken,
    pub limits: Arc<settings::Limits>,
}
