//! Receiver of the objects of one kind. It converts them, sends them to the publisher, and reports problems once.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use signpost_core::index::{ObjectKind, Requirement, Update};
use signpost_core::model::{Label, Reason};
use signpost_core::pacing::yield_if_due;
use signpost_kube::{ApiError, EncodedObject, ErrorReason, ReflectorStore, shorten};
use tracing::{debug, info, warn};

use super::cluster::ClusterContext;
use crate::source::conditions::Conditions;
use crate::source::convert::{self, Converted};
use crate::source::lists::{KindList, ProblemLog};
use crate::source::raw::key_of;
use crate::source::status::{KindProgress, SourceStatus};

pub struct KindStore<'a> {
    pub kind: ObjectKind,
    cluster: &'a ClusterContext,
    status: &'a SourceStatus,
    /// True once a list has succeeded, or if the server already has objects. A refused list is then an error, and the objects
    /// are kept.
    was_listed: AtomicBool,
    /// Time since which all lists have failed with status 404.
    not_found_since: Mutex<Option<Instant>>,
    /// True if the index waits for a list to confirm held deletions.
    is_list_expected: AtomicBool,
    logged_problems: ProblemLog,
}

impl<'a> KindStore<'a> {
    pub fn new(cluster: &'a ClusterContext, kind: ObjectKind) -> KindStore<'a> {
        KindStore {
            kind,
            cluster,
            status: &cluster.feed.status,
            was_listed: AtomicBool::new(cluster.feed.status.is_inherited(kind)),
            not_found_since: Mutex::default(),
            is_list_expected: AtomicBool::new(false),
            logged_problems: ProblemLog::default(),
        }
    }

    /// Makes a removed kind send its empty list once more.
    pub fn expect_list(&self) {
        self.is_list_expected.store(self.was_listed.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    /// Records whether a list has found the kind missing. Returns true if that has lasted so long that its definition (CRD)
    /// counts as removed. An API server that is starting can answer with status 404 for a moment.
    fn track_removal(&self, is_not_found: bool) -> bool {
        let mut since = self.not_found_since.lock().unwrap_or_else(PoisonError::into_inner);
        *since = is_not_found.then(|| since.unwrap_or_else(Instant::now));
        since.is_some_and(|since| since.elapsed() >= self.cluster.connection.api.timing().missing_kind_interval)
    }

    /// Applies `change` to the progress of this kind, if the cluster is served to peers. Only they need it.
    fn record_progress(&self, change: impl FnOnce(&mut KindProgress)) {
        if self.cluster.feed.config.is_shared {
            change(&mut self.status.progress()[self.kind as usize]);
        }
    }

    fn record_newest_version(&self, object: &EncodedObject) {
        self.record_progress(|progress| {
            let version = object.resource_version().and_then(|text| text.parse().ok()).unwrap_or(0);
            progress.newest_version = progress.newest_version.max(version);
        });
    }

    /// Returns the names of the cluster and the kind for log messages.
    fn names(&self) -> (&Label, &'static str) {
        (&self.cluster.feed.config.name, self.kind.spec().resource)
    }

    /// Converts an object, and logs and counts its problems.
    fn convert(&self, object: &EncodedObject) -> Converted {
        let converted = convert::from_encoded(self.kind, object, &self.cluster.feed.config);
        self.logged_problems.report(self.kind, &converted, &self.cluster.feed);
        converted
    }

    /// Reports whether errors are logged at debug level only: for optional kinds that were never listed.
    fn logs_quietly(&self) -> bool {
        self.kind.spec().requirement == Requirement::Optional && !self.was_listed.load(Ordering::Relaxed)
    }

    fn log_absence(&self, error: &ApiError) {
        let (cluster, kind) = self.names();
        let is_forbidden = error.reason() == ErrorReason::Forbidden;
        let error = error.to_string();
        let message = match self.kind.spec().requirement {
            Requirement::Hosts if is_forbidden => {
                "no permission to read this resource type, its host names are missing"
            }
            Requirement::Feature if is_forbidden => &format!(
                "cannot read this cluster's {}, they have no effect: grant the permissions in config/rbac",
                self.kind.plural()
            ),
            Requirement::Optional | Requirement::Feature | Requirement::Hosts => {
                return info!(%cluster, %kind, error, "optional resource type not available, continuing without it");
            }
            Requirement::Votes => "cannot read this cluster's votes, they do not count",
            Requirement::Configured { .. } | Requirement::Always => {
                "resource type (CRD) not installed, checking again regularly"
            }
        };
        warn!(%cluster, %kind, error, "{message}");
    }
}

impl ReflectorStore for KindStore<'_> {
    type List = KindList;

    /// Converts `raw` and adds it to `list`. An invalid object is an error only if not even its name can be parsed.
    fn collect(&self, list: &mut KindList, raw: &EncodedObject) -> Result<(), String> {
        yield_if_due();
        if list.is_full(self.kind, &self.cluster.feed.limits) {
            return Ok(());
        }
        match self.convert(raw) {
            Converted::Malformed { key: None, problem: Reason::Syntax { message } } => return Err(message),
            converted => list.add(self.kind, converted),
        }
        Ok(())
    }

    async fn replace(
        &self,
        KindList { objects, keep, mut conditions }: KindList,
        versions: &[String],
        is_resync: bool,
    ) {
        let count = objects.len();
        let malformed = keep.len();
        self.status.conditions().replace(self.kind, &mut conditions);
        let newest = versions.iter().filter_map(|text| text.parse().ok()).max();
        self.record_progress(|progress| progress.newest_version = newest.unwrap_or(0));
        self.cluster.send(Update::Reset { kind: self.kind, objects, keep }).await;
        self.was_listed.store(true, Ordering::Relaxed);
        self.track_removal(false);
        self.status.set_missing(self.kind, false);
        self.record_progress(|progress| progress.lists += 1);
        if is_resync {
            let (cluster, kind) = self.names();
            info!(%cluster, %kind, objects = count, malformed, "listed");
        }
    }

    async fn store(&self, object: &EncodedObject) -> Result<(), ApiError> {
        self.record_newest_version(object);
        let converted = self.convert(object);
        self.status.conditions().update(self.kind, &converted);
        if let Some(update) = converted.into_update(self.kind) {
            self.cluster.send(update).await;
        }
        Ok(())
    }

    async fn delete(&self, object: &EncodedObject) -> Result<(), ApiError> {
        self.record_newest_version(object);
        let key = key_of(object).ok_or_else(|| ApiError::unexpected("a name", "a deleted object without it"))?;
        self.status.conditions().remove(self.kind, &key);
        self.cluster.send(Update::Delete(self.kind, key)).await;
        Ok(())
    }

    fn report_error(&self, error: &ApiError, is_repeated: bool) {
        let (cluster, kind) = self.names();
        let reason = error.reason().label();
        let text = error.to_string();
        self.record_progress(|progress| progress.error = Some(error.reason()));
        // A list follows these two errors, and shows whether the kind is readable.
        let is_unreadable = !matches!(error.reason(), ErrorReason::Gone | ErrorReason::Silent);
        self.status.set_unreadable(self.kind, is_unreadable && self.kind.spec().requirement == Requirement::Always);
        // Expired versions are normal, and optional kinds need not exist.
        if error.reason() != ErrorReason::Gone && !self.logs_quietly() {
            self.status.conditions().set_error(self.kind.plural(), Some(shorten(&text)));
        }
        match error.reason() {
            _ if is_repeated => {}
            _ if self.logs_quietly() => debug!(%cluster, %kind, reason, error = text, "request failed, retrying"),
            // Clients must list again (Kubernetes API Concepts, "410 Gone" responses).
            ErrorReason::Gone => {
                info!(%cluster, %kind, reason, error = text, "resourceVersion expired, listing all objects again");
            }
            // Unquoted, because the text can contain a command to copy.
            ErrorReason::Credentials => warn!(%cluster, %kind, reason, error = %text, "list or watch failed, retrying"),
            _ => warn!(%cluster, %kind, reason, error = text, "list or watch failed, retrying"),
        }
    }

    fn report_recovery(&self) {
        self.record_progress(|progress| progress.error = None);
        self.status.set_unreadable(self.kind, false);
        self.status.conditions().set_error(self.kind.plural(), None);
        if !self.logs_quietly() {
            let (cluster, kind) = self.names();
            info!(%cluster, %kind, "list and watch work again");
        }
    }

    async fn confirm_identity(&self) -> Result<(), ApiError> {
        self.cluster.confirm_identity().await
    }

    /// Treats a kind that the cluster lacks or forbids as empty, if the source can do without it. Returns true if so.
    async fn accept_absence(&self, error: &ApiError) -> bool {
        let is_forbidden = error.reason() == ErrorReason::Forbidden;
        let is_acceptable = match self.kind.spec().requirement {
            Requirement::Always => false,
            Requirement::Configured { .. } => error.reason() == ErrorReason::NotFound,
            Requirement::Optional | Requirement::Votes | Requirement::Feature | Requirement::Hosts => {
                is_forbidden || error.reason() == ErrorReason::NotFound
            }
        };
        let was_listed = self.was_listed.load(Ordering::Relaxed);
        // A proxy without a backend answers every request with status 404, also the one for the identity.
        let is_not_found = was_listed && is_acceptable && !is_forbidden && self.confirm_identity().await.is_ok();
        let is_removed = self.track_removal(is_not_found);
        if !is_acceptable || (was_listed && !is_removed) {
            return false;
        }

        self.status.conditions().set_error(self.kind.plural(), None);
        let was_missing = self.status.is_missing(self.kind);
        if !was_missing || is_forbidden != self.status.is_forbidden(self.kind) {
            if is_forbidden {
                self.status.set_forbidden(self.kind)
            } else {
                self.status.set_missing(self.kind, true)
            }
            self.log_absence(error);
        }
        let is_list_expected = self.is_list_expected.swap(false, Ordering::Relaxed);
        if is_list_expected || !was_missing {
            self.status.conditions().replace(self.kind, &mut Conditions::default());
            self.cluster.send(Update::Reset { kind: self.kind, objects: Vec::new(), keep: Vec::new() }).await;
        }
        // One status 404 must not delete the objects that peers have from another replica.
        if was_missing && !is_forbidden {
            self.record_progress(|progress| progress.lists += 1);
        }
        true
    }

    fn record_version(&self, namespace: Option<&str>, version: &str) {
        let namespace = namespace.map(|name| Label::parse(name).expect("watched namespaces are labels"));
        self.status.set_resource_version(self.kind, namespace, version);
        // This call ends the work for a watch event.
        yield_if_due();
    }
}
