//! Reflector: lists and watches one kind of one cluster, and decides how to recover from each error.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::select_all;
use signpost_core::index::{ObjectKey, ObjectKind, Requirement, Update};
use signpost_core::model::directive::DirectiveNamespace;
use signpost_core::model::{Label, Reason};
use tokio::sync::{Notify, watch as watch_channel};
use tokio::time::{Instant, sleep, sleep_until};

pub use self::cluster::ClusterContext;
use self::listing::ListResult;
use self::watching::{Scope, WatchFailure};
use super::client::ApiError;
use super::encoding::EncodedObject;
use super::idle_watch::IdleWatch;
use super::resource::collection_path;
use super::vote_list;
use crate::source::convert::{self, Converted};
use crate::source::raw::JsonObject;
use crate::source::status::ErrorReason;

mod cluster;
mod listing;
mod reporting;
mod watching;

/// Maximum number of namespaces that are listed and watched separately, which only requires permissions in
/// these namespaces. With more namespaces, the whole cluster is listed and the objects are filtered.
const MAX_SCOPES: usize = 16;
/// Number of consecutive lists with an older resourceVersion after which the cluster counts as restored from
/// a backup.
pub(super) const RESTORE_CONFIRMATIONS: u32 = 3;
/// ConfigMap that Kubernetes creates in each namespace. Its UID changes if the namespace, or everything in it,
/// is deleted and created again.
const ROOT_CERTIFICATES: &str = "kube-root-ca.crt";
/// Time from the deletion of a directive to the list that shows whether the namespace still exists. The objects
/// of a deleted namespace disappear one after the other.
const DELETION_CHECK_DELAY: Duration = Duration::from_secs(3);

/// State shared by all scopes (watched namespaces) of one kind.
struct KindContext<'l> {
    cluster: &'l ClusterContext,
    kind: ObjectKind,
    /// Index of the group version that the API server has, among the versions of the kind's group.
    version_index: AtomicUsize,
    /// True after the first list. If the kind is missing later, the API server is faulty, and the objects
    /// stay in use.
    was_listed: AtomicBool,
    /// Reason of the last logged error. An outage is logged once, not with each attempt.
    logged_error: Mutex<Option<ErrorReason>>,
    /// Object problems that were logged.
    logged_problems: Mutex<BTreeSet<(Option<ObjectKey>, Reason)>>,
    /// Notifies when a directive was deleted.
    directive_deleted: Notify,
}

/// List and watch loop of one kind.
pub struct Reflector<'l> {
    context: KindContext<'l>,
    scopes: Vec<Scope>,
    relist_requests: watch_channel::Receiver<u64>,
    /// Page size for the next list. `None`: the next list is requested without pages, because a continue
    /// token has expired.
    page_size: Option<u32>,
    /// Number of consecutive lists that were older than the known state.
    older_lists: u32,
    relist_at: Instant,
    /// True if the scopes' resourceVersions are valid for watches.
    can_watch: bool,
    /// True if the API server does not have the kind.
    is_missing: bool,
}

/// `metadata.resourceVersion` of an object or list. Kubernetes guarantees numbers since version 1.35. A value
/// that is not a number cannot be compared and never counts as older.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ResourceVersion(pub(super) String);

impl ResourceVersion {
    pub(super) fn is_older_than(&self, other: &ResourceVersion) -> bool {
        match (self.0.parse::<u64>(), other.0.parse::<u64>()) {
            (Ok(this), Ok(other)) => this < other,
            _ => false,
        }
    }
}

impl<'l> Reflector<'l> {
    pub fn new(
        cluster: &'l ClusterContext,
        kind: ObjectKind,
        relist_requests: watch_channel::Receiver<u64>,
    ) -> Reflector<'l> {
        let namespaces = match kind.namespaces(&cluster.feed.config) {
            list if (1..=MAX_SCOPES).contains(&list.len()) => list.into_iter().cloned().map(Some).collect(),
            _ => vec![None],
        };
        let first_id = kind as usize * MAX_SCOPES;
        let now = Instant::now();
        let scopes = namespaces.into_iter().enumerate().map(|(i, namespace)| Scope {
            id: first_id + i,
            version: ResourceVersion(
                cluster.saved_versions.get(&(kind, namespace.clone())).cloned().unwrap_or_default(),
            ),
            namespace,
            last_contact: now,
            idle: IdleWatch::default(),
        });
        Reflector {
            scopes: scopes.collect(),
            context: KindContext {
                cluster,
                kind,
                version_index: AtomicUsize::new(0),
                was_listed: AtomicBool::new(false),
                logged_error: Mutex::default(),
                logged_problems: Mutex::default(),
                directive_deleted: Notify::new(),
            },
            relist_requests,
            page_size: Some(cluster.timing().page_size_for(kind)),
            older_lists: 0,
            relist_at: now,
            can_watch: false,
            is_missing: false,
        }
    }

    pub async fn run(mut self) {
        let cluster = self.context.cluster;
        let mut is_first = true;
        loop {
            if !is_first {
                cluster.feed.status.count_relist();
            }
            is_first = false;
            self.relist_requests.borrow_and_update();
            cluster.wait_while_throttled().await;
            let generation = cluster.api.generation();
            if let Err(error) = self.list().await {
                if self.context.is_absent(&error) {
                    self.wait_for_kind(&error).await;
                    continue;
                }
                // A failed periodic list can be repeated while the watch continues. After a list with an
                // older resourceVersion, the watch cannot continue.
                self.can_watch &= !matches!(error, ApiError::OlderVersion { .. });
                let delay = self.context.report_error(self.scopes[0].id, &error, generation).await;
                if !self.can_watch {
                    sleep(delay).await;
                    continue;
                }
                self.relist_at = Instant::now() + delay.max(cluster.timing().relist_retry_delay);
            }
            if let Some(failure) = self.watch().await {
                self.can_watch = false;
                let delay = self.context.report_error(failure.scope, &failure.error, failure.generation).await;
                sleep(delay).await;
            }
        }
    }

    /// Handles a kind that the API server does not have: reports it as empty and waits until the next attempt.
    async fn wait_for_kind(&mut self, error: &ApiError) {
        let KindContext { cluster, kind, .. } = self.context;
        cluster.backoff().record_contact(self.scopes[0].id);
        cluster.feed.status.record_contact(cluster.feed.status.now());
        cluster.feed.status.conditions().set_error(kind.plural(), None);
        let is_forbidden = error.reason() == ErrorReason::Forbidden;
        if !self.is_missing || is_forbidden != cluster.feed.status.is_forbidden(kind) {
            if is_forbidden {
                cluster.feed.status.set_forbidden(kind);
            } else {
                cluster.feed.status.set_missing(kind, true);
            }
            let (name, plural, error) = (cluster.cluster_name(), self.context.resource_name(), error.to_string());
            match self.context.kind.spec().requirement {
                Requirement::Hosts if is_forbidden => {
                    tracing::warn!(cluster = %name, kind = %plural, error, "no permission to read this resource type, its host names are missing");
                }
                Requirement::Optional | Requirement::Hosts => {
                    tracing::info!(cluster = %name, kind = %plural, error, "optional resource type not available, continuing without it");
                }
                Requirement::Votes => {
                    tracing::warn!(cluster = %name, kind = %plural, error, "cannot read this cluster's votes, they do not count");
                }
                Requirement::Directives => {
                    tracing::warn!(cluster = %name, kind = %plural, error, "cannot read this cluster's directives, no new ones are applied");
                }
                Requirement::Configured { .. } | Requirement::Always => {
                    tracing::warn!(cluster = %name, kind = %plural, error, "resource type (CRD) not installed, checking again regularly");
                }
            }
        }
        if !std::mem::replace(&mut self.is_missing, true) {
            // The permissions are in the namespace of the directives, and disappear together with it.
            self.context.publish_directive_namespace(None);
            cluster.send(Update::Reset { kind, objects: Vec::new(), keep: Vec::new() }).await;
        }
        tokio::select! {
            () = sleep(cluster.timing().missing_kind_interval) => {}
            Ok(()) = self.relist_requests.changed() => {}
        }
    }

    /// Lists the kind in all watched namespaces, and then publishes the objects in one update.
    async fn list(&mut self) -> Result<(), ApiError> {
        let cluster = self.context.cluster;
        // The first check is cheap and detects an unresponsive server early. The second one, after the list,
        // proves that the objects came from the right cluster.
        cluster.confirm_identity().await?;
        let mut result = ListResult::default();
        let mut versions = Vec::with_capacity(self.scopes.len());
        for scope in &self.scopes {
            let listed = self.context.list_any_version(scope.namespace.as_ref(), self.page_size, &mut result).await;
            versions.push(listed.inspect_err(|error| {
                if error.is_gone() {
                    self.page_size = None;
                }
            })?);
        }
        if self.context.kind == ObjectKind::Directive {
            let collection = self.context.namespace_path(cluster.feed.config.directive_namespace.as_ref());
            let uid = cluster.api.object_uid(&collection, ROOT_CERTIFICATES).await?;
            self.context.publish_directive_namespace(uid);
        }
        cluster.confirm_identity().await?;
        self.check_versions(&versions)?;
        result.objects.extend(std::mem::take(&mut result.votes).into_heartbeats());
        let (objects, malformed) = (result.objects.len(), result.keep.len());
        cluster.feed.status.conditions().replace(self.context.kind, &mut result.conditions);
        cluster.send(Update::Reset { kind: self.context.kind, objects: result.objects, keep: result.keep }).await;
        let now = Instant::now();
        for (scope, version) in self.scopes.iter_mut().zip(versions) {
            cluster.feed.status.set_resource_version(self.context.kind, scope.namespace.as_ref(), &version.0);
            scope.version = version;
            scope.last_contact = now;
            scope.idle.reset();
        }
        self.page_size = Some(cluster.timing().page_size_for(self.context.kind));
        self.relist_at = now + cluster.timing().relist_interval.mul_f64(0.9 + 0.2 * random_fraction());
        self.context.record_list(!self.can_watch, objects, malformed);
        self.can_watch = true;
        self.context.was_listed.store(true, Ordering::Relaxed);
        if std::mem::take(&mut self.is_missing) {
            cluster.feed.status.set_missing(self.context.kind, false);
        }
        Ok(())
    }

    /// Checks that the lists are not older than the known state. An older list comes from a lagging API
    /// server or, if this repeats, from a restored backup.
    fn check_versions(&mut self, versions: &[ResourceVersion]) -> Result<(), ApiError> {
        let older = self.scopes.iter().zip(versions).find(|(scope, version)| version.is_older_than(&scope.version));
        let Some((scope, version)) = older else {
            self.older_lists = 0;
            return Ok(());
        };
        self.older_lists += 1;
        if self.older_lists < RESTORE_CONFIRMATIONS {
            return Err(ApiError::OlderVersion { known: scope.version.0.clone(), got: version.0.clone() });
        }
        self.older_lists = 0;
        tracing::warn!(
            cluster = %self.context.cluster.cluster_name(),
            kind = %self.context.resource_name(),
            version = %version.0,
            known = %scope.version.0,
            "API server repeatedly returned older data than before, assuming a restored backup"
        );
        Ok(())
    }

    /// Watches all scopes. Returns `None` when a list is due or requested, otherwise the error that requires a list.
    async fn watch(&mut self) -> Option<WatchFailure> {
        let Reflector { context, scopes, relist_requests, relist_at, .. } = self;
        let context = &*context;
        let watches = scopes.iter_mut().map(|scope| Box::pin(scope.watch_until_lost(context)));
        tokio::select! {
            (failure, _, _) = select_all(watches) => Some(failure),
            () = sleep_until(*relist_at) => None,
            () = context.wait_for_deletion_check() => None,
            () = context.wait_for_report_request() => None,
            Ok(()) = relist_requests.changed() => None,
        }
    }
}

impl KindContext<'_> {
    /// Waits until a deleted directive requires a new list. It shows whether somebody deleted this directive, or
    /// the whole namespace.
    async fn wait_for_deletion_check(&self) {
        self.directive_deleted.notified().await;
        sleep(DELETION_CHECK_DELAY).await;
    }

    /// Waits until the reports of voters have to be listed again.
    async fn wait_for_report_request(&self) {
        match self.kind {
            ObjectKind::HealthReport => self.cluster.feed.status.reports().wait_for_request().await,
            _ => std::future::pending().await,
        }
    }

    /// Returns the key of a changed vote report that is not decoded, because it is large and its replica is not
    /// known to be running.
    fn skipped_report(&self, raw: EncodedObject<'_>) -> Option<ObjectKey> {
        let (EncodedObject::Json(octets) | EncodedObject::Protobuf(octets)) = raw;
        let reports = self.cluster.feed.status.reports();
        let key = if self.kind == ObjectKind::HealthReport { raw.key() } else { None }?;
        let is_skipped = !vote_list::is_read(reports, Some(&key), octets.len());
        reports.count_skipped(usize::from(is_skipped));
        is_skipped.then_some(key)
    }

    /// Makes the state of the namespace with the directives known to the receiver of the next list.
    fn publish_directive_namespace(&self, uid: Option<String>) {
        let feed = &self.cluster.feed;
        if let Some(name) = feed.config.directive_namespace.clone().filter(|_| self.kind == ObjectKind::Directive) {
            feed.status.set_directive_namespace(DirectiveNamespace { name, uid: uid.map(Into::into) });
        }
    }

    fn resource_name(&self) -> &'static str {
        self.kind.spec().resource
    }

    fn version_index(&self) -> usize {
        self.version_index.load(Ordering::Relaxed)
    }

    fn api_version(&self) -> &'static str {
        self.kind.spec().group.versions[self.version_index()]
    }

    fn path(&self, namespace: Option<&Label>) -> String {
        collection_path(self.kind, self.api_version(), namespace.map(Label::as_str))
    }

    /// Returns the path of one namespace's objects. Any namespace will do if the scope covers all of them.
    fn namespace_path(&self, namespace: Option<&Label>) -> String {
        let any = self.kind.is_namespaced().then_some("kube-system");
        collection_path(self.kind, self.api_version(), namespace.map(Label::as_str).or(any))
    }

    /// Reports whether `error` means that the cluster does not have this kind, or does not allow reading
    /// it, and that this is acceptable.
    fn is_absent(&self, error: &ApiError) -> bool {
        if self.was_listed.load(Ordering::Relaxed) {
            return false;
        }
        match (error, self.kind.spec().requirement) {
            (ApiError::Status(status), Requirement::Configured { .. }) => status.code == 404,
            (
                ApiError::Status(status),
                Requirement::Optional | Requirement::Votes | Requirement::Directives | Requirement::Hosts,
            ) => {
                matches!(status.code, 403 | 404)
            }
            _ => false,
        }
    }

    fn convert(&self, raw: EncodedObject<'_>) -> Converted {
        let config = &self.cluster.feed.config;
        let converted = match raw {
            EncodedObject::Json(raw) => convert::from_json(self.kind, JsonObject::Text(raw), config),
            EncodedObject::Protobuf(raw) => convert::from_protobuf(self.kind, raw, config),
        };
        match &converted {
            Converted::Object { object, omitted } => {
                for problem in omitted {
                    self.report_problem(Some(object.key()), problem, "invalid part of an object ignored");
                }
            }
            Converted::NotExported(..) | Converted::Ignored(_) => {}
            Converted::Malformed { key, problem } => {
                self.report_problem(key.clone(), problem, "invalid object ignored")
            }
        }
        converted
    }
}

/// Returns a uniformly distributed number in 0..=1.
fn random_fraction() -> f64 {
    getrandom::u64().unwrap_or(u64::MAX / 2) as f64 / u64::MAX as f64
}
