//! State that all tasks of one cluster's source share: the connection, the identity and the queue of updates.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use signpost_core::index::Update;
use signpost_kube::{ApiClient, ApiConnection, ApiError, ClusterIdentity, ErrorReason, Identities};

use crate::source::Feed;

pub struct ClusterContext {
    pub connection: ApiConnection,
    pub feed: Feed,
    identity: ClusterIdentity,
    /// True after the missing permission to read the cluster's identity was logged.
    identity_warning_logged: AtomicBool,
}

impl ClusterContext {
    /// Creates the state. `known_uid` is the identity of the cluster according to a snapshot or an earlier source.
    pub fn new(api: ApiClient, feed: Feed, identities: Arc<Identities>, known_uid: Option<String>) -> ClusterContext {
        ClusterContext {
            identity: ClusterIdentity::new(api.name(), feed.config.is_registered(), identities, known_uid),
            connection: feed.status.observe(api),
            identity_warning_logged: AtomicBool::new(false),
            feed,
        }
    }

    /// Checks that the API server still belongs to the same cluster. No data is used without this check,
    /// because the server's name can resolve to another cluster at any time.
    pub async fn confirm_identity(&self) -> Result<(), ApiError> {
        const SUBJECT: &str = "the namespace kube-system";
        match self.connection.api.cluster_uid().await {
            Ok(uid) => {
                self.feed.status.conditions().set_error(SUBJECT, None);
                self.identity.confirm(&uid)?;
                self.feed.status.set_cluster_uid(&uid);
                Ok(())
            }
            Err(ApiError::Status(status)) if status.code == 403 => {
                self.feed.status.count_error(ErrorReason::Forbidden);
                self.feed.status.conditions().set_error(SUBJECT, Some(status.to_string()));
                if !self.identity_warning_logged.swap(true, Ordering::Relaxed) {
                    tracing::warn!(
                        cluster = %self.feed.config.name,
                        error = status.to_string(),
                        "no permission to read namespace kube-system, cannot notice if this address leads to another cluster"
                    );
                }
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Sends an update of the cluster's objects to the task that publishes answers, and waits while that task's queue is
    /// full. If that task has ended, the process is shutting down. The call then blocks until this cluster's reader is
    /// stopped.
    pub async fn send(&self, update: Update) {
        if self.feed.updates.send((self.feed.cluster.clone(), update.into())).await.is_err() {
            self.feed.stop.cancelled().await;
        }
    }
}
