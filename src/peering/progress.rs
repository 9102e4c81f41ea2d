//! Progress of the source that reads the own cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use signpost_core::index::ObjectKind;
use signpost_core::settings::ClusterConfig;

use crate::files::snapshot::SyncPoint;
use crate::source::peer::format::{KindState, KindVersions};
use crate::source::status::{ErrorReason, KindProgress, SourceStatus};

/// Time without contact to the API server after which streams end. An idle API server responds every 25 s.
const MAX_CONTACT_AGE: Duration = Duration::from_secs(33);

/// Reason for serving no streams: the first lists of the own cluster are not complete.
pub(super) const NOT_LISTED: &str = "this replica has not listed its cluster yet";
/// Reason for serving no streams: the copy may be outdated.
pub(super) const NO_CONTACT: &str = "this replica cannot read its API server";

/// Record of how far the source had read each kind of object from the API server at one moment.
///
/// The source passes objects to the index through a queue. The record therefore describes the index only after the updates
/// that were queued at that moment are applied.
#[derive(Debug, Clone, Default)]
pub struct SourceProgress(BTreeMap<ObjectKind, QueuedKind>);

/// Progress of one kind of object.
#[derive(Debug, Clone, Copy)]
struct QueuedKind {
    state: KindState,
    /// Number of complete lists that the source has queued.
    list_count: u64,
    /// resourceVersion up to which all changes in all namespaces were queued.
    version: u64,
}

impl SourceProgress {
    /// Records how far the source of `cluster`, which reports to `status`, has read each kind.
    ///
    /// Returns the reason why peers must not get the cluster if a first list is outstanding, if a required kind cannot be
    /// read, or if the API server is silent.
    pub fn read(cluster: &ClusterConfig, status: &SourceStatus) -> Result<SourceProgress, &'static str> {
        if status.is_unreadable() {
            return Err(NO_CONTACT);
        }
        let contact_age = status.now() - status.last_contact().ok_or(NOT_LISTED)?;
        if contact_age > MAX_CONTACT_AGE {
            return Err(NO_CONTACT);
        }

        let progress_by_kind = *status.progress();
        let sync_point = status.sync_point();
        let mut kinds = BTreeMap::new();
        for kind in ObjectKind::ALL {
            let progress = progress_by_kind[kind as usize];
            let state = list_result(kind, progress, cluster, status).ok_or(NOT_LISTED)?;
            let version = lowest_version(kind, &sync_point);
            kinds.insert(kind, QueuedKind { state, list_count: progress.lists, version });
        }
        Ok(SourceProgress(kinds))
    }

    /// Returns whether the source has listed `kind`, or else why not.
    pub(super) fn state(&self, kind: ObjectKind) -> KindState {
        self.0.get(&kind).map_or(KindState::NotRead, |queued| queued.state)
    }

    /// Reports whether a reader may have newer objects than this replica, so that a stream would undo changes there.
    ///
    /// `reader_versions` are the resourceVersions in the reader's request, and `at_request` is the progress when that
    /// request arrived. A kind that was listed again since then is current, even if its version is still lower: the
    /// restore of an etcd backup sets the versions back.
    pub(super) fn is_behind(&self, reader_versions: &KindVersions, at_request: &SourceProgress) -> bool {
        // Both maps have all kinds, in the same order.
        self.0.iter().zip(at_request.0.values()).any(|((kind, current), earlier)| {
            let reader_is_newer = reader_versions.get(kind.label()).is_some_and(|version| *version > current.version);
            let was_listed_again = current.list_count != earlier.list_count;
            reader_is_newer && current.state == KindState::Listed && !was_listed_again
        })
    }
}

/// Returns the state of the list of `kind` that is sent to the peers. Returns `None` until the first attempt to list it has
/// succeeded or failed.
fn list_result(
    kind: ObjectKind,
    progress: KindProgress,
    cluster: &ClusterConfig,
    status: &SourceStatus,
) -> Option<KindState> {
    if !kind.is_read_from(cluster) {
        return Some(KindState::NotRead);
    }
    if status.is_forbidden(kind) {
        return Some(KindState::Refused);
    }
    let has_list = progress.lists > 0;
    if status.is_missing(kind) {
        // An API server that is starting also answers with status 404. The source therefore counts an empty
        // list only after the second such answer.
        return Some(if has_list { KindState::NotInstalled } else { KindState::NotFound });
    }
    match (has_list, progress.error) {
        (false, None) => None,
        (false, Some(_)) => Some(KindState::Failed),
        (true, Some(ErrorReason::Forbidden)) => Some(KindState::Refused),
        // After other errors, the objects of the last list stay in use.
        (true, _) => Some(KindState::Listed),
    }
}

/// Returns the lowest resourceVersion among the watches of `kind`, of which each namespace may have one. Returns 0 if no
/// watch has a numeric version.
fn lowest_version(kind: ObjectKind, sync_point: &SyncPoint) -> u64 {
    let watches = sync_point.resource_versions.iter().filter(|((watched_kind, _), _)| *watched_kind == kind);
    watches.filter_map(|(_, version)| version.parse().ok()).min().unwrap_or(0)
}
