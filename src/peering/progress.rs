//! Progress of the source that reads the own cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use signpost_core::index::ObjectKind;
use signpost_core::settings::ClusterConfig;

use crate::source::peer::format::{KindState, KindVersions};
use crate::source::status::{ErrorReason, SourceStatus};

/// Time without contact to the API server after which streams end. An idle API server responds every 25 s.
const MAX_CONTACT_AGE: Duration = Duration::from_secs(33);

pub(super) const NOT_LISTED: &str = "this replica has not listed its cluster yet";
const NO_CONTACT: &str = "this replica cannot read its API server";

/// Data that a source has queued up to some time. It describes the index once those updates are applied.
#[derive(Debug, Clone, Default)]
pub struct SourceProgress(BTreeMap<ObjectKind, QueuedKind>);

#[derive(Debug, Clone, Copy)]
struct QueuedKind {
    state: KindState,
    lists: u64,
    /// resourceVersion up to which all changes in all namespaces were queued.
    version: u64,
}

impl SourceProgress {
    /// Reads the progress of the source of `cluster`. The error says why the cluster must not be served.
    pub fn read(cluster: &ClusterConfig, status: &SourceStatus) -> Result<SourceProgress, &'static str> {
        if status.is_unreadable() || status.now() - status.last_contact().ok_or(NOT_LISTED)? > MAX_CONTACT_AGE {
            return Err(NO_CONTACT);
        }
        let progress = *status.progress();
        let versions = status.sync_point().resource_versions;
        let read = |kind: ObjectKind| {
            let own = progress[kind as usize];
            let state = match (own.lists, own.error) {
                _ if !kind.is_read_from(cluster) => KindState::NotRead,
                _ if status.is_forbidden(kind) => KindState::Refused,
                (0, _) if status.is_missing(kind) => KindState::NotFound,
                _ if status.is_missing(kind) => KindState::NotInstalled,
                (0, None) => return Err(NOT_LISTED),
                (0, Some(_)) => KindState::Failed,
                (_, Some(ErrorReason::Forbidden)) => KindState::Refused,
                _ => KindState::Listed,
            };
            let versions = versions.iter().filter(|((other, _), _)| *other == kind);
            let version = versions.filter_map(|(_, text)| text.parse().ok()).min().unwrap_or(0);
            Ok((kind, QueuedKind { state, lists: own.lists, version }))
        };
        ObjectKind::ALL.into_iter().map(read).collect::<Result<_, _>>().map(SourceProgress)
    }

    pub(super) fn state(&self, kind: ObjectKind) -> KindState {
        self.0.get(&kind).map_or(KindState::NotRead, |own| own.state)
    }

    /// Reports whether a reader with these `versions` may have newer objects. A list since `at_request` is new enough in any
    /// case, because the restore of a backup sets the versions back.
    pub(super) fn is_behind(&self, versions: &KindVersions, at_request: &SourceProgress) -> bool {
        self.0.iter().zip(at_request.0.values()).any(|((kind, own), before)| {
            let is_older = versions.get(kind.label()).is_some_and(|version| own.version < *version);
            is_older && own.state == KindState::Listed && own.lists == before.lists
        })
    }
}
