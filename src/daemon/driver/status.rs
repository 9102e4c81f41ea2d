//! State that the driver shares with other tasks: readiness, metrics, the history and outdated snapshots.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use signpost_core::index::ObjectKind;
use signpost_core::metrics::Scrape;
use signpost_core::model::{Category, Label};
use signpost_core::table::ChangedServices;
use strum::VariantArray;
use tokio::sync::Notify;

use crate::acme::StoredUpdates;
use crate::daemon::snapshot_writer::DirtyClusters;
use crate::history::History;
use crate::mailbox::Mailbox;
use crate::metrics::Histogram;
use crate::peering::ClusterCopy;
use crate::report::status::SyncState;
use crate::source::peer::link_problem;
use crate::source::status::{ErrorReason, SourceStatus};

/// Maximum time that a metrics scrape waits for the task that updates the record table, which a reload can keep busy.
const MAX_SCRAPE_WAIT: Duration = Duration::from_secs(1);

/// State of the driver (the task that updates the record table) that other tasks can read even while it is busy or stopped.
#[derive(Default)]
pub struct DriverStatus {
    /// Notifies when a cluster has synced.
    pub synced: Notify,
    pub history: Arc<History>,
    pub dirty_clusters: Arc<DirtyClusters>,
    /// Services whose DNSEndpoint objects `signpost publish` has to compare.
    pub changed_services: Arc<Mailbox<ChangedServices>>,
    pub acme_updates: Arc<StoredUpdates>,
    pub cluster_copy: Arc<ClusterCopy>,
    /// Histogram of the time from taking a cluster's update from the queue until all answers reflect it.
    pub update_durations: Arc<Histogram>,
    queued_updates: AtomicUsize,
    published: Mutex<Published>,
    metrics_requested: Notify,
    metrics_published: Condvar,
}

#[derive(Default)]
struct Published {
    clusters: Vec<PublishedCluster>,
    metrics: Arc<Scrape>,
    /// Time of the oldest metrics scrape that the driver (the task that updates the record table) has not served yet.
    requested_at: Option<Instant>,
}

#[derive(Clone)]
pub(super) struct PublishedCluster {
    pub name: Label,
    pub state: SyncState,
    pub is_peer: bool,
    pub source: Arc<SourceStatus>,
}

impl DriverStatus {
    /// Returns the name and the state of each cluster.
    pub fn sync_states(&self) -> Vec<(Label, SyncState)> {
        self.lock().clusters.iter().map(|cluster| (cluster.name.clone(), cluster.state)).collect()
    }

    /// Returns the status of a cluster's source.
    pub fn source(&self, name: &Label) -> Option<Arc<SourceStatus>> {
        self.lock().clusters.iter().find(|cluster| cluster.name == *name).map(|cluster| cluster.source.clone())
    }

    /// Returns the metrics of the driver (the task that updates the record table) and the current ones of the cluster
    /// readers. Blocks. If the driver does not respond within [`MAX_SCRAPE_WAIT`], its previous values are used.
    pub fn scrape(&self) -> Scrape {
        let mut published = self.lock();
        // The time limit starts with the oldest unserved scrape, so a stopped driver does not delay each later one.
        let requested_at = *published.requested_at.get_or_insert_with(Instant::now);
        let wait = MAX_SCRAPE_WAIT.saturating_sub(requested_at.elapsed());
        let previous = published.metrics.clone();
        self.metrics_requested.notify_one();
        let waited = self
            .metrics_published
            .wait_timeout_while(published, wait, |published| Arc::ptr_eq(&published.metrics, &previous));
        let (published, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let metrics = published.metrics.clone();
        let clusters = published.clusters.clone();
        drop(published);

        let mut scrape = Scrape::clone(&metrics);
        let help = "Cluster updates that wait for processing.";
        scrape.gauge("signpost_update_queue_length", help, &[], self.queued_updates.load(Relaxed));
        for cluster in &clusters {
            write_source_metrics(cluster.name.as_str(), &cluster.source, &mut scrape);
        }
        for PublishedCluster { name, source, .. } in clusters.iter().filter(|cluster| cluster.is_peer) {
            let help = "1 while this instance receives the stream of a cluster's peer.";
            scrape.gauge("signpost_peer_link_up", help, &[("cluster", name.as_str())], link_problem(source).is_none());
        }
        scrape
    }

    pub(super) async fn metrics_requested(&self, not_before: Instant) {
        if Instant::now() < not_before {
            tokio::time::sleep_until(not_before.into()).await;
        }
        self.metrics_requested.notified().await;
    }

    pub(super) fn publish_clusters(&self, clusters: Vec<PublishedCluster>) {
        self.lock().clusters = clusters;
        self.synced.notify_waiters();
    }

    /// Stores the driver's metrics, and wakes the scrapes that wait for them.
    pub(super) fn publish_metrics(&self, scrape: Scrape) {
        let mut published = self.lock();
        published.metrics = Arc::new(scrape);
        published.requested_at = None;
        self.metrics_published.notify_all();
    }

    pub(super) fn set_queued_updates(&self, count: usize) {
        self.queued_updates.store(count, Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, Published> {
        self.published.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn write_source_metrics(cluster: &str, source: &SourceStatus, scrape: &mut Scrape) {
    if let Some(at) = source.last_contact() {
        let help = "Seconds since the last event or bookmark of a cluster.";
        scrape.gauge("signpost_cluster_contact_age_seconds", help, &[("cluster", cluster)], source.now() - at);
    }
    source.write_expiry_metrics(cluster, scrape);
    for &reason in ErrorReason::ALL {
        let labels = &[("cluster", cluster), ("reason", reason.label())];
        let help = "Failed lists and watches, and unreadable manifests.";
        scrape.counter("signpost_source_errors_total", help, labels, source.errors(reason));
    }
    let invalid = Vec::from_iter(source.conditions().invalid().map(|(_, _, reason)| reason.category()));
    for &reason in Category::VARIANTS.iter().filter(|category| category.is_skip()) {
        let labels = &[("cluster", cluster), ("reason", reason.label())];
        let help = "Objects, or parts of them, skipped as invalid, by reason.";
        scrape.counter("signpost_objects_skipped_total", help, labels, source.skipped(reason));
        let help = "Objects that are invalid or partly ignored now, by reason.";
        let count = invalid.iter().filter(|category| **category == reason).count();
        scrape.gauge("signpost_objects_invalid", help, labels, count);
    }
    for kind in ObjectKind::ALL {
        let labels = &[("cluster", cluster), ("kind", kind.label())];
        let help = "1 while a cluster's API server does not have a kind or denies access to it.";
        scrape.gauge("signpost_cluster_kind_missing", help, labels, source.is_missing(kind));
    }
}

#[cfg(test)]
mod tests {
    use signpost_core::index::ObjectKey;
    use signpost_core::model::{ClusterId, Reason};
    use signpost_core::settings::{ClusterConfig, Config};
    use signpost_core::table::Publisher;

    use super::*;
    use crate::daemon::Driver;
    use crate::source::convert::Converted;

    #[test]
    fn an_invalid_object_is_in_the_gauge_until_it_is_deleted() {
        let source = SourceStatus::new(Instant::now());
        let gauges = || {
            let mut scrape = Scrape::default();
            write_source_metrics("a", &source, &mut scrape);
            ["syntax", "port"]
                .map(|reason| scrape.get("signpost_objects_invalid", &[("cluster", "a"), ("reason", reason)]))
        };
        let key = ObjectKey { namespace: "shop".into(), name: "cart".into() };
        let invalid = Converted::Malformed { key: Some(key.clone()), problem: Reason::syntax("EOF") };
        source.conditions().update(ObjectKind::Service, &invalid);
        assert_eq!(gauges(), [Some(1.0), Some(0.0)]);
        source.conditions().remove(ObjectKind::Service, &key);
        assert_eq!(gauges(), [Some(0.0), Some(0.0)]);
    }

    #[test]
    fn a_stopped_driver_does_not_prevent_scrapes() {
        let config = Arc::new(Config::with_clusters(vec![ClusterConfig::named("a")]));
        let (driver, _) = Driver::new(Instant::now(), Publisher::new(config, &[], 0).0, 1);
        driver.source(ClusterId(0)).count_error(ErrorReason::Forbidden);
        let scrape = driver.status().scrape();
        assert_eq!(scrape.get("signpost_cluster_synced", &[("cluster", "a")]), Some(0.0));
        assert_eq!(scrape.get("signpost_source_errors_total", &[("cluster", "a"), ("reason", "forbidden")]), Some(1.0));
        assert_eq!(scrape.get("signpost_cluster_contact_age_seconds", &[("cluster", "a")]), None);
    }
}
