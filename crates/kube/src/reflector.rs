//! Reflector: lists and watches one kind of objects in an API server, and decides how to recover from each error.
//!
//! `kube::runtime::watcher` is not used because it hides bookmarks and reconnects. Without them, an idle cluster cannot
//! be distinguished from an unresponsive one.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::select_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use crate::backoff::Backoff;
use crate::client::ApiClient;
use crate::collection::Collection;
use crate::encoding::EncodedObject;
use crate::error::{ApiError, ErrorReason};
use crate::version::KnownVersion;
use crate::watch::{EventKind, next_event};

/// Pause after reading the current resourceVersion, so that the next watch reuses that HTTP connection. A new one could
/// reach another API server behind a load balancer, which may be at a different resourceVersion.
const CONNECTION_REUSE_DELAY: Duration = Duration::from_millis(10);

/// List and watch loop of one kind. It passes the objects to a [`ReflectorStore`].
pub struct Reflector<'a, S> {
    context: Context<'a, S>,
    /// Versions of the kind's API group. They are tried in turn until the API server has one.
    api_versions: &'a [&'a str],
    scopes: Vec<WatchScope<'a>>,
    page_size: u32,
    /// True if the next list is requested without pages, because a continue token has expired.
    skips_pages: bool,
    relist_at: Instant,
    /// True if the known resourceVersions of all watched namespaces are valid, so that watches can start without a list.
    can_watch: bool,
}

/// Receiver of the objects of a [`Reflector`]. The watches of several namespaces call it at the same time.
#[expect(async_fn_in_trait, reason = "each reflector is spawned with a concrete store")]
pub trait ReflectorStore {
    /// Objects of a list that is not complete yet.
    type List: Default;

    /// True if a list that is older than the known objects is accepted at once. Otherwise, further lists must confirm it.
    const ACCEPTS_OLDER_LISTS: bool = false;

    /// Adds an object to a list. An error makes the whole list invalid.
    fn collect(&self, list: &mut Self::List, object: &EncodedObject) -> Result<(), String>;

    /// Post-processes or validates `list` after its last object was added. The reflector may still reject it afterwards.
    async fn complete(&self, _list: &mut Self::List) -> Result<(), ApiError> {
        Ok(())
    }

    /// Replaces all stored objects with `list`. `versions` has its resourceVersion for each watched namespace.
    /// `is_resync` is true unless the list is only a periodic refresh.
    async fn replace(&self, list: Self::List, versions: &[String], is_resync: bool);

    /// Applies an event about an added or modified object.
    async fn store(&self, object: &EncodedObject) -> Result<(), ApiError>;

    /// Applies an event about a deleted object.
    async fn delete(&self, object: &EncodedObject) -> Result<(), ApiError>;

    /// Waits until the store needs a new list although the watch works.
    async fn wait_for_list_request(&self) {
        std::future::pending().await
    }

    /// Reports a failed request. `is_repeated` is true if the previous error had the same reason.
    fn report_error(&self, error: &ApiError, is_repeated: bool);

    /// Reports the first success after an error.
    fn report_recovery(&self);

    /// Checks that the API server belongs to the right cluster. No object is used without this check.
    async fn confirm_identity(&self) -> Result<(), ApiError> {
        Ok(())
    }

    /// Returns true if a list's error only means that an optional kind is unavailable. The store then treats it as empty.
    async fn accept_absence(&self, _error: &ApiError) -> bool {
        false
    }

    /// Records the resourceVersion up to which the objects of a namespace, or of all namespaces, were received.
    fn record_version(&self, _namespace: Option<&str>, _version: &str) {}
}

/// Activity of a reflector, for metrics and for the age of its data.
#[derive(Debug, Clone, Copy)]
pub enum ReflectorActivity {
    /// A list, an event, a bookmark or another response has shown that the objects are current.
    Contact,
    ListCompleted,
    /// A list starts that is not the first one.
    Relist,
    /// A watch continues where the last one ended.
    WatchRestart,
    Error(ErrorReason),
}

/// Client and retry delays that reflectors of one API server share.
pub struct ApiConnection {
    pub api: Arc<ApiClient>,
    observer: Box<dyn Fn(ReflectorActivity) + Send + Sync>,
    backoff: Mutex<Backoff>,
    /// Next ID for a watch of one kind or namespace. `backoff` uses these IDs to tell the watches apart.
    scope_count: AtomicUsize,
    relist_requests: watch::Sender<()>,
}

impl ApiConnection {
    pub fn new(api: Arc<ApiClient>, observer: impl Fn(ReflectorActivity) + Send + Sync + 'static) -> ApiConnection {
        let backoff = Mutex::new(Backoff::new(api.timing().backoff));
        ApiConnection {
            api,
            observer: Box::new(observer),
            backoff,
            scope_count: AtomicUsize::new(0),
            relist_requests: watch::Sender::new(()),
        }
    }

    /// Makes all reflectors list their objects again.
    pub fn request_lists(&self) {
        self.relist_requests.send_replace(());
    }

    /// Waits until the server's latest `Retry-After` has passed.
    pub async fn wait_while_throttled(&self) {
        let delay = self.backoff().throttled_for(std::time::Instant::now());
        sleep(delay).await;
    }

    fn report(&self, activity: ReflectorActivity) {
        (self.observer)(activity);
    }

    fn backoff(&self) -> MutexGuard<'_, Backoff> {
        self.backoff.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<'a, S: ReflectorStore> Reflector<'a, S> {
    /// Creates a reflector for `collection`. Each of `scopes` is a namespace, or `None` for the whole cluster, with the
    /// resourceVersion that an earlier process had received. `scopes` must not be empty.
    pub fn new(
        connection: &'a ApiConnection,
        store: &'a S,
        collection: Collection<'a>,
        api_versions: &'a [&'a str],
        scopes: impl IntoIterator<Item = (Option<&'a str>, KnownVersion)>,
        page_size: u32,
    ) -> Reflector<'a, S> {
        let now = Instant::now();
        let scopes = scopes.into_iter().map(|(namespace, version)| WatchScope {
            id: connection.scope_count.fetch_add(1, Ordering::Relaxed),
            namespace,
            version,
            last_contact: now,
            expects_event: false,
        });
        Reflector {
            context: Context { connection, store, collection, last_error: Mutex::default() },
            api_versions,
            scopes: scopes.collect(),
            page_size,
            skips_pages: false,
            relist_at: now,
            can_watch: false,
        }
    }

    /// Lists and watches forever.
    pub async fn run(mut self) {
        let connection = self.context.connection;
        let mut relist_requests = connection.relist_requests.subscribe();
        loop {
            relist_requests.mark_unchanged();
            self.list_and_watch(&mut relist_requests).await;
            connection.report(ReflectorActivity::Relist);
        }
    }

    /// Lists the objects, and watches them until the next list is due.
    async fn list_and_watch(&mut self, relist_requests: &mut watch::Receiver<()>) {
        let Context { connection, store, .. } = self.context;
        let timing = connection.api.timing();
        let first_scope = self.scopes[0].id;
        connection.wait_while_throttled().await;
        let generation = connection.api.generation();
        if let Err(error) = self.list().await {
            if store.accept_absence(&error).await {
                connection.backoff().record_contact(first_scope);
                self.can_watch = false;
                let _ = tokio::time::timeout(timing.missing_kind_interval, relist_requests.changed()).await;
                return;
            }
            // A failed periodic list can be repeated while the watch continues. After a list with an older
            // resourceVersion, the watch cannot continue.
            self.can_watch &= error.reason() != ErrorReason::TimeTravel;
            let delay = self.context.handle_error(first_scope, &error, generation).await;
            if !self.can_watch {
                return sleep(delay).await;
            }
            self.relist_at = Instant::now() + delay.max(timing.relist_retry_delay);
        }

        let watches = self.scopes.iter_mut().map(|scope| Box::pin(scope.watch_until_lost(&self.context)));
        let (scope, error, generation) = tokio::select! {
            (failure, _, _) = select_all(watches) => failure,
            () = sleep_until(self.relist_at) => return,
            () = store.wait_for_list_request() => return,
            _ = relist_requests.changed() => return,
        };
        self.can_watch = false;
        let delay = self.context.handle_error(scope, &error, generation).await;
        sleep(delay).await;
    }

    /// Lists the objects of all scopes, and then passes them to the store together.
    async fn list(&mut self) -> Result<(), ApiError> {
        let Context { connection, store, .. } = self.context;
        // The first check is cheap and detects an unresponsive server early. The second one, after the list,
        // proves that the objects came from the right cluster.
        store.confirm_identity().await?;
        let mut list = S::List::default();
        let mut versions = Vec::new();
        for index in 0..self.scopes.len() {
            match self.list_scope(self.scopes[index].namespace, &mut list).await {
                Ok(version) => versions.push(version),
                Err(error) => {
                    // The continue token has expired before the last page, and could do so again.
                    self.skips_pages |= error.reason() == ErrorReason::Gone;
                    return Err(error);
                }
            }
        }
        store.complete(&mut list).await?;
        store.confirm_identity().await?;
        if !S::ACCEPTS_OLDER_LISTS {
            self.check_versions(&versions)?;
        }

        let is_resync = !self.can_watch;
        store.replace(list, &versions, is_resync).await;
        for (scope, version) in self.scopes.iter_mut().zip(versions) {
            scope.advance(store, version);
        }
        let jitter = 0.9 + 0.2 * random() as f64 / u64::MAX as f64;
        self.relist_at = Instant::now() + connection.api.timing().relist_interval.mul_f64(jitter);
        self.can_watch = true;
        self.skips_pages = false;
        connection.report(ReflectorActivity::ListCompleted);
        self.context.record_response();
        Ok(())
    }

    /// Lists one namespace or the whole cluster, and returns the resourceVersion.
    async fn list_scope(&mut self, namespace: Option<&'a str>, list: &mut S::List) -> Result<String, ApiError> {
        let Context { connection, store, .. } = self.context;
        let page_size = (!self.skips_pages).then_some(self.page_size);
        let tried_first = self.context.collection.api_version;
        let mut other_versions = self.api_versions.iter().filter(|version| **version != tried_first);
        loop {
            let collection = self.context.collection(namespace);
            let result = connection.api.list(collection, page_size, |object| store.collect(list, &object)).await;
            let is_missing = result.as_ref().is_err_and(|error| error.code() == Some(404));
            match other_versions.next() {
                Some(api_version) if is_missing => self.context.collection.api_version = api_version,
                Some(_) | None => return result,
            }
        }
    }

    /// Returns an error if a new list is older than data received before. `versions` has the list's resourceVersion for
    /// each watched namespace. Repeatedly older lists are accepted, because they suggest a restored backup.
    fn check_versions(&mut self, versions: &[String]) -> Result<(), ApiError> {
        // Every scope counts its older lists, so no error may end the loop early.
        let mut results = Vec::new();
        for (scope, version) in self.scopes.iter_mut().zip(versions) {
            results.push(scope.version.check_list(version));
        }
        let restored = results.into_iter().collect::<Result<Vec<bool>, ApiError>>()?;
        if let Some(index) = restored.iter().position(|&is_restored| is_restored) {
            tracing::warn!(
                cluster = %self.context.connection.api.name(),
                kind = %self.context.collection.resource,
                version = %versions[index],
                known = %self.scopes[index].version.as_str(),
                "API server repeatedly returned older data than before, assuming a restored backup"
            );
        }
        Ok(())
    }
}

/// State shared by all watches of a reflector, which has one per namespace or one for the whole cluster.
struct Context<'a, S> {
    connection: &'a ApiConnection,
    store: &'a S,
    collection: Collection<'a>,
    /// Reason of the last error, until the recovery. An outage is logged once, not with each attempt.
    last_error: Mutex<Option<ErrorReason>>,
}

impl<'a, S: ReflectorStore> Context<'a, S> {
    fn collection(&self, namespace: Option<&'a str>) -> Collection<'a> {
        Collection { namespace, ..self.collection }
    }

    fn last_error(&self) -> MutexGuard<'_, Option<ErrorReason>> {
        self.last_error.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts and reports a failed request of the watch with the ID `scope`. Returns the delay before the next attempt.
    ///
    /// If a new connection or new credentials may help, the API client renews them. `generation` tells the client which of
    /// its connections the request used.
    async fn handle_error(&self, scope: usize, error: &ApiError, generation: u64) -> Duration {
        let connection = self.connection;
        let reason = error.reason();
        connection.report(ReflectorActivity::Error(reason));
        let previous = self.last_error().replace(reason);
        self.store.report_error(error, previous == Some(reason));
        let now = std::time::Instant::now();
        let delay = connection.backoff().record_failure(scope, now, error.retry_after(), random());
        connection.api.renew(generation, error).await;
        delay
    }

    /// Records that the watch with the ID `scope` works, because it has received an event or a bookmark.
    fn record_event(&self, scope: usize) {
        self.connection.backoff().record_contact(scope);
        self.record_success(|_| true);
    }

    /// Records that a request other than a watch succeeded, and clears the last error. The error `Silent` (a watch
    /// delivered nothing) stays, because this success does not prove that watches work.
    fn record_response(&self) {
        self.record_success(|reason| *reason != ErrorReason::Silent);
    }

    fn record_success(&self, ends_error: fn(&mut ErrorReason) -> bool) {
        if self.last_error().take_if(ends_error).is_some() {
            self.store.report_recovery();
        }
        self.connection.report(ReflectorActivity::Contact);
    }
}

/// Separately watched part of a kind: one namespace, or the whole cluster.
struct WatchScope<'a> {
    /// ID under which the shared retry backoff tracks the failures of this watch.
    id: usize,
    namespace: Option<&'a str>,
    version: KnownVersion,
    last_contact: Instant,
    /// True if the current watch must deliver an event or a bookmark, or else counts as broken. It is set when the API
    /// server is known to have a newer resourceVersion than the one at which the watch starts.
    expects_event: bool,
}

/// Progress of one watch request, from being sent to delivering a changed object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum WatchProgress {
    Requested,
    Opened,
    /// An event or a bookmark has arrived.
    Received,
    /// An object has changed.
    Changed,
}

impl<'a> WatchScope<'a> {
    /// Records that all changes up to `version` were received.
    fn advance(&mut self, store: &impl ReflectorStore, version: String) {
        store.record_version(self.namespace, &version);
        self.version = KnownVersion::new(version);
        self.last_contact = Instant::now();
        self.expects_event = false;
    }

    /// Repeats watches until an error requires a new list. Returns this scope's ID, the error, and the number of the API
    /// client's session (connection and credentials) in which it occurred.
    async fn watch_until_lost(&mut self, context: &Context<'a, impl ReflectorStore>) -> (usize, ApiError, u64) {
        let connection = context.connection;
        let timing = context.connection.api.timing();
        let mut has_failed = false;
        loop {
            connection.wait_while_throttled().await;
            let start = Instant::now();
            let generation = connection.api.generation();
            let mut progress = WatchProgress::Requested;
            let mut result = self.watch_once(context, &mut progress).await;
            if result.is_ok() && progress == WatchProgress::Opened {
                result = self.check_idle_watch(context, start.elapsed()).await;
            }

            // An opened watch without any event may hide missed changes, and so does a long time without contact.
            let may_have_missed_events =
                progress == WatchProgress::Opened || self.last_contact.elapsed() >= timing.max_resume_age;
            // The API server may have restarted with a restored etcd. If that has passed the known resourceVersion again, a
            // resumed watch works, but never reports what the restore has changed.
            let reason = result.as_ref().err().map(ApiError::reason).filter(|reason| *reason != ErrorReason::Throttled);
            let fails_again = has_failed && reason.is_some() && progress == WatchProgress::Requested;
            let may_have_restarted = reason == Some(ErrorReason::Connect) || fails_again;
            has_failed = reason.is_some();

            let pause = match result {
                Err(error) if may_have_missed_events || may_have_restarted || !error.permits_resume() => {
                    return (self.id, error, generation);
                }
                Err(error) => context.handle_error(self.id, &error, generation).await,
                Ok(()) if progress == WatchProgress::Received => {
                    timing.min_watch_interval.saturating_sub(start.elapsed())
                }
                // API servers end the watch of a client that lags, although there are more events. A pause would
                // increase the lag.
                Ok(()) => Duration::ZERO,
            };
            connection.report(ReflectorActivity::WatchRestart);
            sleep(pause).await;
        }
    }

    /// Runs a single watch until it ends.
    async fn watch_once(
        &mut self,
        context: &Context<'a, impl ReflectorStore>,
        progress: &mut WatchProgress,
    ) -> Result<(), ApiError> {
        let Context { connection, store, .. } = *context;
        let mut body = connection.api.watch(context.collection(self.namespace), self.version.as_str()).await?;
        store.confirm_identity().await?;
        *progress = WatchProgress::Opened;
        while let Some((kind, object)) = next_event(&mut body).await? {
            // The message must not quote the object, because a Secret holds credentials.
            let version = object.resource_version();
            let version = version.ok_or_else(|| ApiError::unexpected("a resourceVersion", "an object without it"))?;
            self.version.check(&version)?;
            let before = Instant::now();
            match kind {
                EventKind::Stored => store.store(&object).await?,
                EventKind::Deleted => store.delete(&object).await?,
                EventKind::Bookmark => {}
            }
            // The store caused this delay, not the server.
            body.deadline += before.elapsed();
            let is_change = kind != EventKind::Bookmark && version != self.version.as_str();
            *progress = if is_change { WatchProgress::Changed } else { WatchProgress::Received.max(*progress) };
            self.advance(store, version);
            context.record_event(self.id);
        }
        Ok(())
    }

    /// Decides whether watching can continue after a watch that `lasted` this long without an event or a bookmark.
    ///
    /// Before an API server ends a watch, it reports its current resourceVersion in a bookmark. It omits the bookmark
    /// if the version has not changed since the watch began. For a kind without changes, the version only advances with
    /// progress notifications from etcd (`--watch-progress-notify-interval`: 5 s with kubeadm, otherwise 10 minutes).
    /// A watch can therefore be silent although everything works.
    ///
    /// A new list would prove that nothing was missed, but 100,000 EndpointSlices are too much for a list every 25 s.
    /// Instead, a small request reads the current resourceVersion. To answer it, the API server requests its progress
    /// from etcd (KEP-2340, "Consistent Reads from Cache", since Kubernetes 1.31).
    ///
    /// If the version has advanced, the next watch must deliver at least a bookmark. If it does not, the kind is
    /// listed, at most 50 s after the last contact.
    async fn check_idle_watch(
        &mut self,
        context: &Context<'a, impl ReflectorStore>,
        lasted: Duration,
    ) -> Result<(), ApiError> {
        let api = &context.connection.api;
        // An idle watch lasts until its timeout. An earlier end indicates an error.
        if self.expects_event || lasted < api.timing().watch_timeout {
            return Err(ApiError::EmptyWatch);
        }
        sleep(CONNECTION_REUSE_DELAY).await;
        // An error of this request is ignored. The list that follows succeeds or reports the cause.
        let latest = api.latest_version(context.collection(self.namespace)).await.map_err(|_| ApiError::EmptyWatch)?;
        self.version.check(&latest)?;
        sleep(CONNECTION_REUSE_DELAY).await;
        self.expects_event = latest != self.version.as_str();
        self.last_contact = Instant::now();
        context.record_response();
        Ok(())
    }
}

/// Returns a random number from the whole range of `u64`.
fn random() -> u64 {
    getrandom::u64().unwrap_or(u64::MAX / 2)
}
