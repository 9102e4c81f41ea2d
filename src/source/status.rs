//! Status of one cluster's source: counters for the metrics, and the point up to which its API server's data
//! is known.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use signpost_core::index::{ObjectKind, Requirement};
use signpost_core::metrics::Scrape;
use signpost_core::model::{Category, Label, Moment, Reason};
use signpost_core::settings::{ClusterConfig, ExportRule};
pub use signpost_kube::ErrorReason;
use signpost_kube::{ApiClient, ApiConnection, Expiry, ReflectorActivity};
use strum::VariantArray;
use tokio::sync::Semaphore;

use super::conditions::Conditions;
use crate::files::snapshot::SyncPoint;

/// Status of the source that reads one cluster. The module `index` decides whether the cluster has synced.
#[derive(Debug)]
pub struct SourceStatus {
    started: Instant,
    /// Time of the last contact in milliseconds since `started`, plus one. 0 means never.
    last_contact_ms: AtomicU64,
    lists: AtomicU64,
    relists: AtomicU64,
    watch_restarts: AtomicU64,
    errors: [AtomicU64; ErrorReason::ALL.len()],
    skipped: [AtomicU64; Category::VARIANTS.len()],
    missing: [AtomicBool; ObjectKind::ALL.len()],
    forbidden: [AtomicBool; ObjectKind::ALL.len()],
    /// Kinds of which the server had objects before the source started.
    inherited: [AtomicBool; ObjectKind::ALL.len()],
    /// True if the cluster is synced or restored, or if its peer has sent its lists.
    has_cluster_data: AtomicBool,
    /// Required kinds whose last request has failed.
    unreadable: [AtomicBool; ObjectKind::ALL.len()],
    /// Kinds of which a list or an object was ignored because of `limits.memoryPerPeer`, until a whole list fits.
    over_budget: [AtomicBool; ObjectKind::ALL.len()],
    conditions: Mutex<Conditions>,
    /// Cluster UID and resourceVersions. They outlast a source, so that the next one accepts no other cluster and no older data.
    sync_point: Mutex<SyncPoint>,
    /// Ends of the credentials for the API server, the earliest first.
    expiries: Mutex<Vec<Expiry>>,
    progress: Mutex<[KindProgress; ObjectKind::ALL.len()]>,
    /// Number of Services that the cluster's peer reports as ready, because most of them became unready at once.
    pub held_by_peer: AtomicUsize,
    /// Time since the status of an autoscaler last changed, and when that was recorded. Heartbeats carry it between peers.
    autoscaler_status_age: Mutex<Option<(Duration, Instant)>>,
    /// Permit for each update of a peer that the driver has applied. The source waits for them before it reads on.
    pub applied_updates: Semaphore,
}

/// Progress of reading one kind from an API server. It is only recorded for the cluster that is served to peers.
#[derive(Debug, Clone, Copy, Default)]
pub struct KindProgress {
    /// Number of complete lists that the current source has queued.
    pub lists: u64,
    /// Highest resourceVersion since the last list. It is set before the update is queued, so no object is newer.
    pub newest_version: u64,
    /// Reason why the last request has failed.
    pub error: Option<ErrorReason>,
}

impl SourceStatus {
    /// Creates the status. `started` is the start of the process, from which every [`Moment`] counts.
    pub fn new(started: Instant) -> SourceStatus {
        SourceStatus {
            started,
            last_contact_ms: AtomicU64::new(0),
            lists: AtomicU64::new(0),
            relists: AtomicU64::new(0),
            watch_restarts: AtomicU64::new(0),
            errors: Default::default(),
            skipped: std::array::from_fn(|_| AtomicU64::new(0)),
            missing: Default::default(),
            forbidden: Default::default(),
            inherited: Default::default(),
            has_cluster_data: AtomicBool::new(false),
            unreadable: Default::default(),
            over_budget: Default::default(),
            conditions: Mutex::default(),
            sync_point: Mutex::default(),
            expiries: Mutex::default(),
            progress: Mutex::default(),
            held_by_peer: AtomicUsize::new(0),
            autoscaler_status_age: Mutex::default(),
            applied_updates: Semaphore::new(0),
        }
    }

    /// Returns when the tokens and certificates for the API server expire, the earliest first.
    pub fn expiries(&self) -> MutexGuard<'_, Vec<Expiry>> {
        self.expiries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps [`expiries`](Self::expiries) up to date, because another program may replace the credentials. It never returns.
    pub async fn follow_expiries(&self, api: &ApiClient) {
        loop {
            let expiries = api.expiries().await;
            for expiry in &expiries {
                let is_new = !self.expiries().contains(expiry);
                if is_new {
                    expiry.warn_if_near(api.name());
                }
            }
            // A credential that ends soon is checked often, so that its replacement shows quickly.
            let now = jiff::Timestamp::now();
            let is_urgent =
                expiries.iter().any(|expiry| expiry.is_near || expiry.at.duration_since(now).as_hours() < 24);
            *self.expiries() = expiries;
            tokio::time::sleep(Duration::from_secs(if is_urgent { 60 } else { 3_600 })).await;
        }
    }

    /// Adds the metrics of [`expiries`](Self::expiries). `cluster` is the value of their label.
    pub fn write_expiry_metrics(&self, cluster: &str, scrape: &mut Scrape) {
        for expiry in self.expiries().iter() {
            let labels = &[("cluster", cluster), ("credential", expiry.credential)];
            let help =
                "Time at which a token or certificate for a cluster's API server expires, in seconds since 1970.";
            scrape.gauge("signpost_credential_expiry_timestamp_seconds", help, labels, expiry.at.as_second() as u64);
            let help = "1 if a token or certificate for a cluster's API server should be replaced now.";
            scrape.gauge("signpost_credential_expiring", help, labels, expiry.is_near);
        }
    }

    /// Records the time since the status of an autoscaler in the cluster last changed; `None`: no recent change is known.
    pub fn set_autoscaler_status_age(&self, age: Option<Duration>) {
        *self.autoscaler_status_age.lock().unwrap_or_else(PoisonError::into_inner) =
            age.map(|age| (age, Instant::now()));
    }

    /// Returns the recorded age of the last change of an autoscaler's status, plus the time since it was recorded.
    pub fn autoscaler_status_age(&self) -> Option<Duration> {
        let (age, recorded) = (*self.autoscaler_status_age.lock().unwrap_or_else(PoisonError::into_inner))?;
        Some(age + recorded.elapsed())
    }

    fn lock_sync_point(&self) -> MutexGuard<'_, SyncPoint> {
        self.sync_point.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the progress of each kind, in the order of [`ObjectKind::ALL`].
    pub fn progress(&self) -> MutexGuard<'_, [KindProgress; ObjectKind::ALL.len()]> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the current problems. Hold the lock only for a short time.
    pub fn conditions(&self) -> MutexGuard<'_, Conditions> {
        self.conditions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Clears the problems and missing kinds that an earlier source of the cluster reported, because its configuration may
    /// have differed. Counters are not reset.
    pub fn start_source(&self) {
        *self.conditions() = Conditions::default();
        self.expiries().clear();
        self.applied_updates.forget_permits(usize::MAX);
        *self.progress() = Default::default();
        for kind in ObjectKind::ALL {
            self.set_missing(kind, false);
            self.set_unreadable(kind, false);
        }
    }

    /// Tells the next source whether the server has objects of a kind, from a snapshot or an earlier source.
    pub fn set_inherited(&self, kind: ObjectKind, has_objects: bool) {
        self.inherited[kind as usize].store(has_objects, Ordering::Relaxed);
    }

    pub fn is_inherited(&self, kind: ObjectKind) -> bool {
        self.inherited[kind as usize].load(Ordering::Relaxed)
    }

    /// Sets whether the server has the cluster's objects, of whatever age. Without them, it accepts a peer's last copy.
    pub fn set_has_cluster_data(&self, has_data: bool) {
        self.has_cluster_data.store(has_data, Ordering::Relaxed);
    }

    pub fn has_cluster_data(&self) -> bool {
        self.has_cluster_data.load(Ordering::Relaxed)
    }

    /// Sets whether a required kind cannot be read. Responses about other kinds are then no contact, because the cluster's
    /// answers are outdated.
    pub fn set_unreadable(&self, kind: ObjectKind, is_unreadable: bool) {
        self.unreadable[kind as usize].store(is_unreadable, Ordering::Relaxed);
    }

    /// Reports whether a required kind cannot be read.
    pub fn is_unreadable(&self) -> bool {
        self.unreadable.iter().any(|kind| kind.load(Ordering::Relaxed))
    }

    /// Sets whether objects of a kind are ignored because of `limits.memoryPerPeer`. Returns the previous value.
    pub fn set_over_budget(&self, kind: ObjectKind, is_over_budget: bool) -> bool {
        self.over_budget[kind as usize].swap(is_over_budget, Ordering::Relaxed)
    }

    pub fn kinds_over_budget(&self) -> impl Iterator<Item = ObjectKind> {
        ObjectKind::ALL.into_iter().filter(|kind| self.over_budget[*kind as usize].load(Ordering::Relaxed))
    }

    /// Returns the cluster's UID and latest resourceVersions, to be saved in the snapshot.
    pub fn sync_point(&self) -> SyncPoint {
        self.lock_sync_point().clone()
    }

    /// Sets the cluster UID and resourceVersions saved by an earlier process, from which the next source resumes.
    pub fn restore_sync_point(&self, sync_point: SyncPoint) {
        *self.lock_sync_point() = sync_point;
    }

    /// Lets the next source accept a cluster with any UID.
    pub fn forget_cluster_uid(&self) {
        self.lock_sync_point().cluster_uid = None;
    }

    /// Keeps only the resourceVersions of the kinds and namespaces for which `is_kept` is true.
    pub fn retain_resource_versions(&self, is_kept: impl Fn(ObjectKind, Option<&Label>) -> bool) {
        self.lock_sync_point().resource_versions.retain(|(kind, namespace), _| is_kept(*kind, namespace.as_ref()));
    }

    /// Returns the UID that identifies the cluster, once the source has confirmed it or a snapshot has provided it.
    pub fn cluster_uid(&self) -> Option<String> {
        self.lock_sync_point().cluster_uid.clone()
    }

    /// Sets the UID of the cluster that the source is connected to.
    pub fn set_cluster_uid(&self, uid: &str) {
        let mut sync_point = self.lock_sync_point();
        if sync_point.cluster_uid.as_deref() != Some(uid) {
            sync_point.cluster_uid = Some(uid.to_owned());
        }
    }

    /// Sets the resourceVersion up to which a kind was received.
    pub fn set_resource_version(&self, kind: ObjectKind, namespace: Option<Label>, version: &str) {
        let mut sync_point = self.lock_sync_point();
        let known = sync_point.resource_versions.entry((kind, namespace)).or_default();
        version.clone_into(known);
    }

    pub fn now(&self) -> Moment {
        Moment(self.started.elapsed())
    }

    /// Records a contact: an event, a bookmark, a complete list or a successfully read directory.
    pub fn record_contact(&self, now: Moment) {
        let millis = u64::try_from(now.0.as_millis()).unwrap_or(u64::MAX - 1);
        self.last_contact_ms.fetch_max(millis + 1, Ordering::Relaxed);
    }

    pub fn last_contact(&self) -> Option<Moment> {
        let stored = self.last_contact_ms.load(Ordering::Relaxed);
        stored.checked_sub(1).map(|millis| Moment(Duration::from_millis(millis)))
    }

    /// Counts a completed list of objects.
    pub fn count_list(&self) {
        self.lists.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts the start of a list that replaces an earlier one.
    pub fn count_relist(&self) {
        self.relists.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns a connection whose reflectors record their activity in this status.
    pub fn observe(self: &Arc<Self>, api: ApiClient) -> ApiConnection {
        let status = Arc::clone(self);
        ApiConnection::new(Arc::new(api), move |activity| match activity {
            ReflectorActivity::Contact if status.is_unreadable() => {}
            ReflectorActivity::Contact => status.record_contact(status.now()),
            ReflectorActivity::ListCompleted => status.count_list(),
            ReflectorActivity::Relist => status.count_relist(),
            ReflectorActivity::WatchRestart => _ = status.watch_restarts.fetch_add(1, Ordering::Relaxed),
            ReflectorActivity::Error(reason) => status.count_error(reason),
        })
    }

    pub fn count_error(&self, reason: ErrorReason) {
        self.errors[reason as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub fn count_skipped(&self, category: Category) {
        self.skipped[category as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Sets whether the API server lacks this kind or denies access to it.
    pub fn set_missing(&self, kind: ObjectKind, missing: bool) {
        self.forbidden[kind as usize].store(false, Ordering::Relaxed);
        self.missing[kind as usize].store(missing, Ordering::Relaxed);
    }

    /// Records that a kind is missing because the API server denies access to it.
    pub fn set_forbidden(&self, kind: ObjectKind) {
        self.forbidden[kind as usize].store(true, Ordering::Relaxed);
        self.missing[kind as usize].store(true, Ordering::Relaxed);
    }

    /// Reports whether the API server denies access to this kind (HTTP 403), a case of [`SourceStatus::is_missing`].
    pub fn is_forbidden(&self, kind: ObjectKind) -> bool {
        self.forbidden[kind as usize].load(Ordering::Relaxed)
    }

    pub fn is_missing(&self, kind: ObjectKind) -> bool {
        self.missing[kind as usize].load(Ordering::Relaxed)
    }

    /// Returns a reason for each needed kind of object that the API server lacks or forbids. Optional kinds are skipped.
    pub fn missing_kinds(&self, cluster: &ClusterConfig) -> Vec<Reason> {
        let mut reasons = Vec::new();
        let mut forbidden = Vec::new();
        let mut not_installed = Vec::new();
        for kind in ObjectKind::ALL.into_iter().filter(|kind| self.is_missing(*kind)) {
            match kind.spec().requirement {
                _ if kind == ObjectKind::ServiceExport && cluster.export == ExportRule::ServiceExport => {
                    reasons.push(Reason::NoMcsApi);
                }
                Requirement::Votes => reasons.push(Reason::VotesForbidden),
                Requirement::Feature if self.is_forbidden(kind) => {
                    reasons.push(Reason::FeatureForbidden { kinds: kind.plural().to_owned() });
                }
                Requirement::Hosts if self.is_forbidden(kind) => forbidden.push(kind.plural()),
                Requirement::Hosts if kind != ObjectKind::Ingress => not_installed.push(kind.plural()),
                Requirement::Always
                | Requirement::Configured { .. }
                | Requirement::Optional
                | Requirement::Feature
                | Requirement::Hosts => {}
            }
        }
        // Votes consist of two kinds.
        reasons.dedup();
        if !not_installed.is_empty() {
            reasons.push(Reason::NoGatewayApi { kinds: not_installed.join(", ") });
        }
        if !forbidden.is_empty() {
            reasons.push(Reason::RoutesForbidden { kinds: forbidden.join(", ") });
        }
        reasons
    }

    pub fn lists(&self) -> u64 {
        self.lists.load(Ordering::Relaxed)
    }

    pub fn relists(&self) -> u64 {
        self.relists.load(Ordering::Relaxed)
    }

    pub fn watch_restarts(&self) -> u64 {
        self.watch_restarts.load(Ordering::Relaxed)
    }

    pub fn errors(&self, reason: ErrorReason) -> u64 {
        self.errors[reason as usize].load(Ordering::Relaxed)
    }

    pub fn skipped(&self, category: Category) -> u64 {
        self.skipped[category as usize].load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn counters_are_separate_and_contact_time_never_decreases() {
        let status = SourceStatus::new(Instant::now());
        assert_eq!(status.last_contact(), None);
        status.record_contact(Moment(Duration::ZERO));
        assert_eq!(status.last_contact(), Some(Moment(Duration::ZERO)));
        status.record_contact(Moment(Duration::from_secs(5)));
        status.record_contact(Moment(Duration::from_secs(3)));
        assert_eq!(status.last_contact(), Some(Moment(Duration::from_secs(5))), "an older contact changes nothing");
        for (i, &reason) in Category::VARIANTS.iter().enumerate() {
            (0..=i).for_each(|_| status.count_skipped(reason));
        }
        for (i, &reason) in Category::VARIANTS.iter().enumerate() {
            assert_eq!(status.skipped(reason), i as u64 + 1, "{reason:?}");
        }
        status.count_error(ErrorReason::Gone);
        assert_eq!(ErrorReason::ALL.iter().map(|&r| status.errors(r)).sum::<u64>(), 1);
    }

    #[test]
    fn metric_labels_are_unique_and_valid() {
        let reasons = Category::VARIANTS.iter().map(|r| r.label());
        let errors = ErrorReason::ALL.iter().map(|r| r.label());
        assert_eq!(reasons.clone().collect::<BTreeSet<_>>().len(), Category::VARIANTS.len());
        assert_eq!(errors.clone().collect::<BTreeSet<_>>().len(), ErrorReason::ALL.len());
        for label in reasons.chain(errors) {
            assert!(label.bytes().all(|b| b.is_ascii_lowercase() || b == b'_'), "{label}");
        }
    }
}
