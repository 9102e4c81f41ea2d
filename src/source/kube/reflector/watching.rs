//! Watches of one namespace or of all namespaces, resumed until an error requires a new list.

use std::time::Duration;

use signpost_core::index::{ObjectKind, Update};
use signpost_core::model::Label;
use signpost_core::pacing::yield_if_due;
use tokio::time::{Instant, sleep, sleep_until};

use super::{KindContext, ResourceVersion};
use crate::source::convert::Converted;
use crate::source::kube::Timing;
use crate::source::kube::client::{ApiError, encode_query, shorten, status_error};
use crate::source::kube::encoding::{EncodedObject, Encoding, WatchDecoder};
use crate::source::kube::idle_watch::IdleWatch;
use crate::source::kube::resource::selector_parameter;
use crate::source::kube::watch::EventKind;

/// Watched part of a kind: one namespace, or all namespaces.
pub(super) struct Scope {
    /// Number of the scope in the cluster's backoff.
    pub id: usize,
    pub namespace: Option<Label>,
    /// Latest resourceVersion that was received.
    pub version: ResourceVersion,
    pub last_contact: Instant,
    pub idle: IdleWatch,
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
pub(super) struct WatchFailure {
    pub scope: usize,
    pub error: ApiError,
    /// Generation of the API client with which the error occurred.
    pub generation: u64,
}

impl Scope {
    /// Repeats watches until an error requires a new list.
    pub(super) async fn watch_until_lost(&mut self, context: &KindContext<'_>) -> WatchFailure {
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
            selector_parameter(context.kind),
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
        | ApiError::UnconfirmedCluster { .. }
        | ApiError::DuplicateCluster { .. } => may_have_missed_events,
        // 410 Gone is the usual reason. Any other client error also means that the server rejects this version.
        ApiError::Status(status) => may_have_missed_events || !matches!(status.code, 401 | 403 | 408 | 429 | 500..=599),
        ApiError::EmptyWatch
        | ApiError::OlderVersion { .. }
        | ApiError::List(_)
        | ApiError::ListType { .. }
        | ApiError::Event(_)
        | ApiError::Unexpected { .. }
        | ApiError::TooManyObjects { .. } => true,
    }
}
