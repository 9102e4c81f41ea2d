//! State that the reflectors of one cluster share: client, identity, backoff and the queue of updates.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use signpost_core::index::{ObjectKind, Update};
use signpost_core::model::{ClusterPlace, Label};
use tokio::time::sleep;

use crate::source::Feed;
use crate::source::kube::backoff::Backoff;
use crate::source::kube::client::{ApiClient, ApiError};
use crate::source::kube::identity::{ClusterIdentity, Identities};
use crate::source::kube::{Timing, nodes};
use crate::source::status::ErrorReason;

/// State shared by all reflectors of one cluster. Each reflector reads one kind of objects.
pub struct ClusterContext {
    pub(super) api: ApiClient,
    pub(super) feed: Feed,
    identity: ClusterIdentity,
    /// Latest resourceVersions from the snapshot of an earlier process.
    pub(super) saved_versions: BTreeMap<(ObjectKind, Option<Label>), String>,
    backoff: Mutex<Backoff>,
    /// True after the missing permission to read the cluster's identity was logged.
    identity_warning_logged: AtomicBool,
}

impl ClusterContext {
    pub fn new(api: ApiClient, feed: Feed, identities: Arc<Identities>) -> ClusterContext {
        let restored = feed.status.take_restored_sync_point();
        feed.status.start_source();
        ClusterContext {
            identity: ClusterIdentity::new(
                feed.config.name.clone(),
                feed.config.is_registered(),
                identities,
                restored.cluster_uid,
            ),
            saved_versions: restored.resource_versions,
            backoff: Mutex::new(Backoff::new(api.timing().backoff)),
            identity_warning_logged: AtomicBool::new(false),
            api,
            feed,
        }
    }

    pub(super) fn cluster_name(&self) -> &str {
        self.feed.config.name.as_str()
    }

    pub(super) fn timing(&self) -> &Timing {
        self.api.timing()
    }

    pub(super) fn backoff(&self) -> MutexGuard<'_, Backoff> {
        self.backoff.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the server's latest `Retry-After` has passed.
    pub(super) async fn wait_while_throttled(&self) {
        let delay = self.backoff().throttled_for(std::time::Instant::now());
        sleep(delay).await;
    }

    /// Checks that the API server still belongs to the same cluster. No data is used without this check,
    /// because the server's name can resolve to another cluster at any time.
    pub(super) async fn confirm_identity(&self) -> Result<(), ApiError> {
        const SUBJECT: &str = "the namespace kube-system";
        match self.api.cluster_uid().await {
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
                        cluster = %self.cluster_name(),
                        error = status.to_string(),
                        "no permission to read namespace kube-system, cannot notice if this address leads to another cluster"
                    );
                }
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Reads the cluster's location from its nodes at regular intervals, forever. An error is logged once.
    /// The location only affects the order of addresses in answers.
    pub async fn refresh_place(&self) {
        if !self.feed.config.location_from_nodes {
            return std::future::pending().await;
        }
        let mut is_logged = false;
        loop {
            self.wait_while_throttled().await;
            // Another cluster behind the same name has other nodes.
            let result = match self.confirm_identity().await {
                Ok(()) => nodes::fetch_place(&self.api).await,
                Err(error) => Err(error),
            };
            let delay = match result {
                Ok(place) => {
                    is_logged = false;
                    self.publish_place(place);
                    self.timing().node_list_interval
                }
                Err(error) => {
                    if !std::mem::replace(&mut is_logged, true) {
                        tracing::warn!(
                            cluster = %self.cluster_name(),
                            error = error.to_string(),
                            "cannot read region and availability zones from nodes, retrying"
                        );
                    }
                    self.timing().missing_kind_interval
                }
            };
            sleep(delay).await;
        }
    }

    fn publish_place(&self, place: ClusterPlace) {
        let region = place.region.as_ref().map_or("unknown".to_owned(), |region| region.0.to_string());
        let zones = place.availability_zones.iter().map(|zone| &*zone.0).collect::<Vec<_>>().join(", ");
        if self.feed.discovered.set(&self.feed.config.name, place) {
            tracing::info!(cluster = %self.cluster_name(), %region, zones, "location read from nodes");
        }
    }

    /// Sends an update to the publisher, the task that changes the answers. Waits while the publisher's queue
    /// is full. If the publisher is gone, the process is ending, so this waits for the end of the source.
    pub(super) async fn send(&self, update: Update) {
        let space = self.feed.status.reports().reserve(&update).await;
        if self.feed.updates.send((self.feed.cluster.clone(), update)).await.is_err() {
            self.feed.stop.cancelled().await;
        }
        space.forget();
    }
}
