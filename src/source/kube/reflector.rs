//! Reflector: lists and watches one kind of one cluster, and decides how to recover from each error.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::select_all;
use signpost_core::index::{LIST_FACTOR, Object, ObjectKey, ObjectKind, Update};
use signpost_core::model::directive::DirectiveNamespace;
use signpost_core::model::{ClusterPlace, Label};
use signpost_core::pacing::yield_if_due;
use signpost_core::settings::Namespaces;
use tokio::sync::{Notify, watch as watch_channel};
use tokio::time::{Instant, sleep, sleep_until};

use super::Timing;
use super::backoff::Backoff;
use super::client::{ApiClient, ApiError, encode_query, shorten, status_error};
use super::encoding::{EncodedObject, Encoding, ListDecoder, WatchDecoder};
use super::identity::{ClusterIdentity, Identities};
use super::idle_watch::IdleWatch;
use super::list::ListHead;
use super::nodes;
use super::resource::{Requirement, Resource};
use super::vote_list::{self, VoteList};
use super::watch::EventKind;
use crate::source::conditions::Conditions;
use crate::source::convert::{self, Converted, ObjectProblem};
use crate::source::status::ErrorReason;
use crate::source::{Feed, protobuf, raw};

/// Maximum number of namespaces that are listed and watched separately, which only requires permissions in
/// these namespaces. With more namespaces, the whole cluster is listed and the objects are filtered.
const MAX_SCOPES: usize = 16;
/// Number of consecutive lists with an older resourceVersion after which the cluster counts as restored from
/// a backup.
pub(super) const RESTORE_CONFIRMATIONS: u32 = 3;
/// Number of object problems that are remembered per kind, so that they are not logged again after each list.
const MAX_LOGGED_PROBLEMS: usize = 1_000;
/// ConfigMap that Kubernetes creates in each namespace. Its UID changes if the namespace, or everything in it,
/// is deleted and created again.
const ROOT_CERTIFICATES: &str = "kube-root-ca.crt";
/// Time from the deletion of a directive to the list that shows whether the namespace still exists. The objects
/// of a deleted namespace disappear one after the other.
const DELETION_CHECK_DELAY: Duration = Duration::from_secs(3);

/// State shared by all reflectors of one cluster. Each reflector reads one kind of objects.
pub struct ClusterContext {
    api: ApiClient,
    feed: Feed,
    identity: ClusterIdentity,
    /// Latest resourceVersions from the snapshot of an earlier process.
    saved_versions: BTreeMap<(ObjectKind, Option<Label>), String>,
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

    fn cluster_name(&self) -> &str {
        self.feed.config.name.as_str()
    }

    fn timing(&self) -> &Timing {
        self.api.timing()
    }

    fn backoff(&self) -> MutexGuard<'_, Backoff> {
        self.backoff.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the server's latest `Retry-After` has passed.
    async fn wait_while_throttled(&self) {
        let delay = self.backoff().throttled_for(std::time::Instant::now());
        sleep(delay).await;
    }

    /// Checks that the API server still belongs to the same cluster. No data is used without this check,
    /// because the server's name can resolve to another cluster at any time.
    async fn confirm_identity(&self) -> Result<(), ApiError> {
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
    async fn send(&self, update: Update) {
        let space = self.feed.status.reports().reserve(&update).await;
        if self.feed.updates.send((self.feed.cluster.clone(), update)).await.is_err() {
            self.feed.stop.cancelled().await;
        }
        space.forget();
    }
}

/// State shared by all scopes (watched namespaces) of one kind.
struct KindContext<'l> {
    cluster: &'l ClusterContext,
    kind: ObjectKind,
    resource: &'static Resource,
    /// Index of the group version that the API server has, in [`Resource::versions`].
    version_index: AtomicUsize,
    /// True after the first list. If the kind is missing later, the API server is faulty, and the objects
    /// stay in use.
    was_listed: AtomicBool,
    /// Reason of the last logged error. An outage is logged once, not with each attempt.
    logged_error: Mutex<Option<ErrorReason>>,
    /// Object problems that were logged.
    logged_problems: Mutex<BTreeSet<(Option<ObjectKey>, ObjectProblem)>>,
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

/// Watched part of a kind: one namespace, or all namespaces.
struct Scope {
    /// Number of the scope in the cluster's backoff.
    id: usize,
    namespace: Option<Label>,
    /// Latest resourceVersion that was received.
    version: ResourceVersion,
    last_contact: Instant,
    idle: IdleWatch,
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

/// Progress of one watch.
#[derive(Debug, Default)]
struct WatchProgress {
    opened: bool,
    /// True after the first event or bookmark.
    received: bool,
    /// True after an event with a new resourceVersion.
    has_news: bool,
}

/// Error after which the watch of a scope (one or all namespaces) cannot be resumed.
struct WatchFailure {
    scope: usize,
    error: ApiError,
    /// Generation of the API client with which the error occurred.
    generation: u64,
}

/// Objects of one kind from all watched namespaces, collected during a list.
#[derive(Default)]
struct ListResult {
    objects: Vec<Object>,
    keep: Vec<ObjectKey>,
    conditions: Conditions,
    votes: VoteList,
}

impl<'l> Reflector<'l> {
    pub fn new(
        cluster: &'l ClusterContext,
        kind: ObjectKind,
        relist_requests: watch_channel::Receiver<u64>,
    ) -> Reflector<'l> {
        let resource = Resource::for_kind(kind);
        let namespaces = match &cluster.feed.config.namespaces {
            _ if kind.is_vote() => vec![cluster.feed.config.vote_namespace.clone()],
            _ if kind == ObjectKind::Directive => vec![cluster.feed.config.directive_namespace.clone()],
            Namespaces::Only(list) if resource.is_namespaced && (1..=MAX_SCOPES).contains(&list.len()) => {
                list.iter().cloned().map(Some).collect()
            }
            Namespaces::Only(_) | Namespaces::All => vec![None],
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
                resource,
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
        if !self.is_missing {
            self.is_missing = true;
            cluster.feed.status.set_missing(kind, true);
            let (name, plural, error) = (cluster.cluster_name(), self.context.plural(), error.to_string());
            match self.context.resource.requirement {
                Requirement::Optional => {
                    tracing::info!(cluster = %name, kind = %plural, error, "optional resource type not available, continuing without it");
                }
                Requirement::Votes => {
                    tracing::warn!(cluster = %name, kind = %plural, error, "cannot read this cluster's votes, they do not count");
                }
                Requirement::Directives => {
                    tracing::warn!(cluster = %name, kind = %plural, error, "cannot read this cluster's directives, no new ones are applied");
                }
                Requirement::Configured | Requirement::Always => {
                    tracing::warn!(cluster = %name, kind = %plural, error, "resource type (CRD) not installed, checking again regularly");
                }
            }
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
            kind = %self.context.plural(),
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

impl Scope {
    /// Repeats watches until an error requires a new list.
    async fn watch_until_lost(&mut self, context: &KindContext<'_>) -> WatchFailure {
        let cluster = context.cluster;
        loop {
            cluster.wait_while_throttled().await;
            let start = Instant::now();
            let generation = cluster.api.generation();
            let mut progress = WatchProgress::default();
            let error = match self.watch_once(context, &mut progress).await {
                Ok(()) if progress.received => {
                    cluster.feed.status.count_watch_restart();
                    // API servers end the watch of a client that lags, although there are more events. A
                    // pause would increase the lag.
                    if !progress.has_news {
                        sleep_until(start + cluster.timing().min_watch_interval).await;
                    }
                    continue;
                }
                Ok(()) => match self.check_idle(context, start.elapsed()).await {
                    Ok(()) => continue,
                    Err(error) => error,
                },
                Err(error) => error,
            };
            if needs_list(&error, &progress, self.last_contact.elapsed(), cluster.timing()) {
                return WatchFailure { scope: self.id, error, generation };
            }
            cluster.feed.status.count_watch_restart();
            let delay = context.report_error(self.id, &error, generation).await;
            sleep(delay).await;
        }
    }

    /// Handles a watch that ended without an event or a bookmark. Returns `Ok` if the watch probably missed
    /// no change.
    async fn check_idle(&mut self, context: &KindContext<'_>, lasted: Duration) -> Result<(), ApiError> {
        let cluster = context.cluster;
        let collection = context.namespace_path(self.namespace.as_ref());
        self.idle.check(&cluster.api, &collection, &self.version, lasted).await?;
        self.last_contact = Instant::now();
        cluster.feed.status.count_watch_restart();
        context.record_response();
        Ok(())
    }

    /// Runs a single watch until it ends.
    async fn watch_once(&mut self, context: &KindContext<'_>, progress: &mut WatchProgress) -> Result<(), ApiError> {
        let cluster = context.cluster;
        let timing = cluster.timing();
        let target = format!(
            "{}?watch=true&allowWatchBookmarks=true&timeoutSeconds={}&resourceVersion={}{}",
            context.path(self.namespace.as_ref()),
            timing.watch_timeout.as_secs().max(1),
            encode_query(&self.version.0),
            context.resource.selector,
        );
        let mut body = cluster
            .api
            .get_accepting(&target, Encoding::accept_header(context.kind), "a watch", timing.request_timeout)
            .await?;
        cluster.confirm_identity().await?;
        progress.opened = true;
        // The deadline applies to the whole watch, not to each read. A connection that only delivers
        // incomplete events must not stay open.
        let mut deadline = Instant::now() + timing.read_timeout;
        let mut events = WatchDecoder::new(body.encoding());
        while let Some(chunk) = body.next_chunk(deadline).await? {
            events.push(&chunk);
            while let Some((kind, object)) = events.next_event()? {
                let (version, update) = self.decode_event(context, kind, object)?;
                if let Some(update) = update {
                    progress.has_news |= version != self.version;
                    let before = Instant::now();
                    cluster.send(update).await;
                    // The publisher caused this delay, not the server.
                    deadline += before.elapsed();
                }
                cluster.feed.status.set_resource_version(context.kind, self.namespace.as_ref(), &version.0);
                self.version = version;
                self.last_contact = Instant::now();
                self.idle.reset();
                progress.received = true;
                context.record_event(self.id);
                yield_if_due();
            }
        }
        Ok(())
    }

    /// Decodes an event into its resourceVersion and the update for the publisher, if any.
    fn decode_event(
        &self,
        context: &KindContext<'_>,
        kind: EventKind,
        raw: EncodedObject<'_>,
    ) -> Result<(ResourceVersion, Option<Update>), ApiError> {
        if kind == EventKind::Error {
            return Err(ApiError::Status(status_error(0, None, raw)));
        }
        let unexpected = |expected| ApiError::Unexpected { expected, got: shorten(&raw.lossy_text()) };
        let version = raw.resource_version().map(ResourceVersion).ok_or_else(|| unexpected("a resourceVersion"))?;
        if version.is_older_than(&self.version) {
            return Err(ApiError::OlderVersion { known: self.version.0.clone(), got: version.0 });
        }
        let update = match kind {
            EventKind::Error | EventKind::Bookmark => None,
            EventKind::Deleted => {
                let key = raw.key().ok_or_else(|| unexpected("the name of the deleted object"))?;
                context.cluster.feed.status.conditions().remove(context.kind, &key);
                Some(Update::Delete(context.kind, key))
            }
            EventKind::Added | EventKind::Modified => {
                let converted = match context.skipped_report(raw) {
                    Some(key) => Converted::Ignored(key),
                    None => context.convert(raw),
                };
                context.cluster.feed.status.conditions().update(context.kind, &converted);
                match converted {
                    Converted::Object { object, .. } => Some(Update::Apply(object)),
                    Converted::NotExported(key, _) | Converted::Ignored(key) => Some(Update::Delete(context.kind, key)),
                    // The problem was logged and counted. The last valid state of the object stays in use.
                    Converted::Malformed { .. } => None,
                }
            }
        };
        if let Some(Update::Delete(ObjectKind::Directive, _)) = &update {
            context.directive_deleted.notify_one();
        }
        Ok((version, update))
    }
}

/// Reports whether a new list is necessary. Otherwise, the watch can be resumed. `silence` is the time since
/// the last contact.
fn needs_list(error: &ApiError, progress: &WatchProgress, silence: Duration, timing: &Timing) -> bool {
    // An opened watch without any event may hide missed changes, and so does a long time without contact.
    let may_have_missed_events = (progress.opened && !progress.received) || silence >= timing.max_resume_age;
    match error {
        ApiError::Credentials(_)
        | ApiError::Connect(_)
        | ApiError::Tls(_)
        | ApiError::Timeout { .. }
        | ApiError::Truncated(_)
        | ApiError::OtherCluster { .. }
        | ApiError::DuplicateCluster { .. } => may_have_missed_events,
        // 410 Gone is the usual reason. Any other client error also means that the server rejects this version.
        ApiError::Status(status) => may_have_missed_events || !matches!(status.code, 401 | 403 | 408 | 429 | 500..=599),
        ApiError::EmptyWatch
        | ApiError::OlderVersion { .. }
        | ApiError::List(_)
        | ApiError::Event(_)
        | ApiError::Unexpected { .. }
        | ApiError::TooManyObjects { .. } => true,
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

    fn plural(&self) -> &'static str {
        self.resource.plural
    }

    fn version_index(&self) -> usize {
        self.version_index.load(Ordering::Relaxed)
    }

    fn path(&self, namespace: Option<&Label>) -> String {
        self.resource.path(self.version_index(), namespace.map(Label::as_str))
    }

    /// Returns the path of one namespace's objects. Any namespace will do if the scope covers all of them.
    fn namespace_path(&self, namespace: Option<&Label>) -> String {
        let any = self.resource.is_namespaced.then_some("kube-system");
        self.resource.path(self.version_index(), namespace.map(Label::as_str).or(any))
    }

    /// Reports whether errors are logged at debug level only: for optional kinds that were never listed.
    fn logs_quietly(&self) -> bool {
        self.resource.requirement == Requirement::Optional && !self.was_listed.load(Ordering::Relaxed)
    }

    /// Reports whether `error` means that the cluster does not have this kind, or does not allow reading
    /// it, and that this is acceptable.
    fn is_absent(&self, error: &ApiError) -> bool {
        if self.was_listed.load(Ordering::Relaxed) {
            return false;
        }
        match (error, self.resource.requirement) {
            (ApiError::Status(status), Requirement::Configured) => status.code == 404,
            (ApiError::Status(status), Requirement::Optional | Requirement::Votes | Requirement::Directives) => {
                matches!(status.code, 403 | 404)
            }
            _ => false,
        }
    }

    /// Lists the objects of one scope (one or all namespaces). Tries the group versions of the kind until the
    /// API server has one.
    async fn list_any_version(
        &self,
        namespace: Option<&Label>,
        page_size: Option<u32>,
        result: &mut ListResult,
    ) -> Result<ResourceVersion, ApiError> {
        let versions = self.resource.versions.len();
        for _ in 1..versions {
            match self.list(namespace, page_size, result).await {
                Err(ApiError::Status(status)) if status.code == 404 => {
                    self.version_index.store((self.version_index() + 1) % versions, Ordering::Relaxed);
                }
                other => return other,
            }
        }
        self.list(namespace, page_size, result).await
    }

    /// Lists the objects of one scope (one or all namespaces), with all pages.
    async fn list(
        &self,
        namespace: Option<&Label>,
        page_size: Option<u32>,
        result: &mut ListResult,
    ) -> Result<ResourceVersion, ApiError> {
        let api = &self.cluster.api;
        let timing = api.timing();
        let deadline = Instant::now() + timing.list_timeout;
        let path = self.path(namespace);
        let limit = page_size.map(|size| format!("&limit={size}")).unwrap_or_default();
        let mut token: Option<String> = None;
        let mut version: Option<String> = None;
        loop {
            let next_page =
                token.as_deref().map(|token| format!("&continue={}", encode_query(token))).unwrap_or_default();
            // Without a resourceVersion parameter, the server returns the current state instead of a cached one.
            let query = format!("{next_page}{limit}{}", self.resource.selector);
            let target = format!("{path}?{}", query.trim_start_matches('&'));
            let mut body =
                api.get_accepting(&target, Encoding::accept_header(self.kind), "a list", timing.read_timeout).await?;
            let mut decoder = ListDecoder::new(body.encoding());
            while let Some(chunk) = body.next_chunk(deadline.min(Instant::now() + timing.read_timeout)).await? {
                decoder.feed(&chunk, &mut |raw| {
                    yield_if_due();
                    self.add_object(raw, result)
                })?;
            }
            let head = decoder.finish()?;
            self.check_list_type(&head)?;
            if version.get_or_insert_with(|| head.resource_version.clone()) != &head.resource_version {
                return Err(ApiError::Unexpected { expected: "pages of one version", got: head.resource_version });
            }
            match head.continue_token {
                None => return Ok(ResourceVersion(head.resource_version)),
                Some(next) if token.as_ref() == Some(&next) => {
                    return Err(ApiError::Unexpected { expected: "another page", got: "the same page".to_owned() });
                }
                next => token = next,
            }
        }
    }

    /// Checks the type of a list. A misconfigured proxy can respond with status 200 and another list.
    fn check_list_type(&self, head: &ListHead) -> Result<(), ApiError> {
        let expected = self.resource.list_types[self.version_index()];
        let got = format!("{} of {}", head.kind, head.api_version);
        if got == expected { Ok(()) } else { Err(ApiError::Unexpected { expected, got: shorten(&got) }) }
    }

    /// Adds an object to the list result. Only an object that cannot be parsed at all makes the list invalid.
    fn add_object(&self, raw: EncodedObject<'_>, result: &mut ListResult) -> Result<(), String> {
        // The index applies the limit, because it knows which objects are already in use. It needs some more
        // objects than the limit for that, but an endless list must not fill the memory.
        let limit = LIST_FACTOR * self.cluster.feed.limits.objects_per_cluster as usize;
        if result.objects.len() + result.keep.len() >= limit {
            return Ok(());
        }
        let reports = self.cluster.feed.status.reports();
        let is_report = self.kind == ObjectKind::HealthReport;
        let is_selected = is_report && vote_list::is_selected(reports, raw.key().as_ref());
        if is_report && !result.votes.has_space(is_selected) {
            reports.count_skipped(1);
            return Ok(());
        }
        let converted = self.convert(raw);
        result.conditions.add(self.kind, &converted);
        match converted {
            Converted::Object { object: object @ Object::Heartbeat(_), .. } => {
                reports.count_skipped(result.votes.add_heartbeat(raw.resource_version().as_deref(), object));
            }
            Converted::Object { object, .. } if is_report && !result.votes.add_report(&object, is_selected) => {
                reports.count_skipped(1);
            }
            Converted::Object { object, .. } => result.objects.push(object),
            Converted::NotExported(..) | Converted::Ignored(_) => {}
            Converted::Malformed { problem: ObjectProblem::Syntax { message }, .. } => return Err(message),
            Converted::Malformed { key, .. } => result.keep.extend(key),
        }
        Ok(())
    }

    fn convert(&self, raw: EncodedObject<'_>) -> Converted {
        let config = &self.cluster.feed.config;
        let converted = match (raw, self.kind) {
            (EncodedObject::Json(raw), _) => self.convert_json(raw),
            (EncodedObject::Protobuf(raw), ObjectKind::Service) => {
                protobuf::service(raw).map(|raw| convert::service(raw, config))
            }
            (EncodedObject::Protobuf(raw), ObjectKind::EndpointSlice) => {
                protobuf::slice(raw).map(|raw| convert::slice(raw, config))
            }
            (EncodedObject::Protobuf(_), _) => Err(raw::Undecodable::without_key("the response is not in JSON")),
        };
        let converted = converted.unwrap_or_else(|error| convert::undecodable(*error, config));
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

    fn convert_json(&self, raw: &[u8]) -> Result<Converted, Box<raw::Undecodable>> {
        let config = &self.cluster.feed.config;
        match self.kind {
            ObjectKind::Service => raw::from_json(raw).map(|raw| convert::service(raw, config)),
            ObjectKind::EndpointSlice => raw::from_json(raw).map(|raw| convert::slice(raw, config)),
            ObjectKind::ServiceExport => raw::from_json(raw).map(|raw| convert::service_export(raw, config)),
            ObjectKind::ServiceImport => raw::from_json(raw).map(|raw| convert::service_import(raw, config)),
            ObjectKind::ServiceLoad => raw::from_json(raw).map(|raw| convert::service_load(raw, config)),
            ObjectKind::ClusterLoad => raw::from_json(raw).map(|raw| convert::cluster_load(raw, config)),
            ObjectKind::Lease => raw::from_json(raw).map(|raw| convert::heartbeat(raw, config)),
            ObjectKind::HealthReport => raw::from_json(raw).map(|raw| convert::health_report(raw, config)),
            ObjectKind::Directive => raw::from_json(raw).map(|raw| convert::directive(raw, config)),
        }
    }

    fn report_problem(&self, key: Option<ObjectKey>, problem: &ObjectProblem, message: &str) {
        self.cluster.feed.status.count_skipped(problem.reason());
        let mut logged = self.logged_problems.lock().unwrap_or_else(PoisonError::into_inner);
        if logged.len() >= MAX_LOGGED_PROBLEMS {
            logged.clear();
        }
        if logged.insert((key.clone(), problem.clone())) {
            tracing::warn!(
                cluster = %self.cluster.cluster_name(),
                kind = %self.plural(),
                object = %key.map_or("unnamed".to_owned(), |key| key.to_string()),
                reason = problem.to_string(),
                "{message}"
            );
        }
    }

    /// Counts and logs an error. Returns the delay before the next attempt.
    async fn report_error(&self, scope: usize, error: &ApiError, generation: u64) -> Duration {
        let reason = error.reason();
        self.cluster.feed.status.count_error(reason);
        let before = self.logged_error.lock().unwrap_or_else(PoisonError::into_inner).replace(reason);
        // Expired versions are normal, and optional kinds need not exist.
        if reason != ErrorReason::Gone && !self.logs_quietly() {
            let message = shorten(&error.to_string());
            self.cluster.feed.status.conditions().set_error(self.kind.plural(), Some(message));
        }
        if before != Some(reason) {
            let (name, kind, label, text) =
                (self.cluster.cluster_name(), self.plural(), reason.label(), error.to_string());
            match reason {
                _ if self.logs_quietly() => {
                    tracing::debug!(cluster = %name, %kind, reason = label, error = text, "request failed, retrying");
                }
                // Expired versions are normal: clients must list again (Kubernetes API Concepts, "410 Gone"
                // responses).
                ErrorReason::Gone => {
                    tracing::info!(cluster = %name, %kind, reason = label, error = text, "resourceVersion expired, listing all objects again");
                }
                // Unquoted, because the text can contain a command to copy.
                ErrorReason::Credentials => {
                    tracing::warn!(cluster = %name, %kind, reason = label, error = %text, "list or watch failed, retrying");
                }
                _ => {
                    tracing::warn!(cluster = %name, %kind, reason = label, error = text, "list or watch failed, retrying");
                }
            }
        }
        let random = getrandom::u64().unwrap_or(u64::MAX / 2);
        let delay =
            self.cluster.backoff().record_failure(scope, std::time::Instant::now(), error.retry_after(), random);
        self.cluster.api.renew(generation, error).await;
        delay
    }

    /// Records an event or a bookmark.
    fn record_event(&self, scope: usize) {
        let status = &self.cluster.feed.status;
        status.record_contact(status.now());
        self.cluster.backoff().record_contact(scope);
        self.log_recovery();
    }

    fn record_list(&self, is_new: bool, objects: usize, malformed: usize) {
        self.cluster.feed.status.count_list();
        if is_new {
            tracing::info!(cluster = %self.cluster.cluster_name(), kind = %self.plural(), objects, malformed, "listed");
        }
        self.record_response();
    }

    /// Records a successful request other than a watch event. An error about empty watches stays until a
    /// watch delivers an event.
    fn record_response(&self) {
        let status = &self.cluster.feed.status;
        status.record_contact(status.now());
        let has_empty_watches =
            *self.logged_error.lock().unwrap_or_else(PoisonError::into_inner) == Some(ErrorReason::Silent);
        if !has_empty_watches {
            self.log_recovery();
        }
    }

    fn log_recovery(&self) {
        let had_error = self.logged_error.lock().unwrap_or_else(PoisonError::into_inner).take().is_some();
        if had_error {
            self.cluster.feed.status.conditions().set_error(self.kind.plural(), None);
        }
        if had_error && !self.logs_quietly() {
            tracing::info!(cluster = %self.cluster.cluster_name(), kind = %self.plural(), "list and watch work again");
        }
    }
}

/// Returns a uniformly distributed number in 0..=1.
fn random_fraction() -> f64 {
    getrandom::u64().unwrap_or(u64::MAX / 2) as f64 / u64::MAX as f64
}
