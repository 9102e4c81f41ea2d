//! Logs, counters and conditions of a reflector. An outage or an invalid object is logged once.

use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::Duration;

use signpost_core::index::{ObjectKey, Requirement};
use signpost_core::model::Reason;

use super::KindContext;
use crate::source::kube::client::{ApiError, shorten};
use crate::source::status::ErrorReason;

/// Number of object problems that are remembered per kind, so that they are not logged again after each list.
const MAX_LOGGED_PROBLEMS: usize = 1_000;

impl KindContext<'_> {
    pub(super) fn report_problem(&self, key: Option<ObjectKey>, problem: &Reason, message: &str) {
        self.cluster.feed.status.count_skipped(problem.category());
        let mut logged = self.logged_problems.lock().unwrap_or_else(PoisonError::into_inner);
        if logged.len() >= MAX_LOGGED_PROBLEMS {
            logged.clear();
        }
        if logged.insert((key.clone(), problem.clone())) {
            tracing::warn!(
                cluster = %self.cluster.cluster_name(),
                kind = %self.resource_name(),
                object = %key.map_or("unnamed".to_owned(), |key| key.to_string()),
                reason = problem.to_string(),
                "{message}"
            );
        }
    }

    /// Counts and logs an error. Returns the delay before the next attempt.
    pub(super) async fn report_error(&self, scope: usize, error: &ApiError, generation: u64) -> Duration {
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
                (self.cluster.cluster_name(), self.resource_name(), reason.label(), error.to_string());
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
    pub(super) fn record_event(&self, scope: usize) {
        let status = &self.cluster.feed.status;
        status.record_contact(status.now());
        self.cluster.backoff().record_contact(scope);
        self.log_recovery();
    }

    pub(super) fn record_list(&self, is_new: bool, objects: usize, malformed: usize) {
        self.cluster.feed.status.count_list();
        if is_new {
            tracing::info!(cluster = %self.cluster.cluster_name(), kind = %self.resource_name(), objects, malformed, "listed");
        }
        self.record_response();
    }

    /// Records a successful request other than a watch event. An error about empty watches stays until a
    /// watch delivers an event.
    pub(super) fn record_response(&self) {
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
            tracing::info!(cluster = %self.cluster.cluster_name(), kind = %self.resource_name(), "list and watch work again");
        }
    }

    /// Reports whether errors are logged at debug level only: for optional kinds that were never listed.
    fn logs_quietly(&self) -> bool {
        self.kind.spec().requirement == Requirement::Optional && !self.was_listed.load(Ordering::Relaxed)
    }
}
