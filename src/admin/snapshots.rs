//! Snapshots for other instances. A new pod has none, and copies those of a running one (`state.copyFrom`).

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use signpost_admin::compute;
use signpost_core::model::Label;
use tokio_util::io::ReaderStream;

use super::{AdminState, plain, report};
use crate::files::{atomic, snapshot};
use crate::report::Inspector;
use crate::source::peer::link_problem;

/// Size in bytes of the parts in which a file is sent.
const PART_SIZE: usize = 256 * 1024;

/// Body of `/snapshots`: the instance's clusters by name.
pub type SnapshotList = BTreeMap<Label, SnapshotListEntry>;

/// State of one cluster in the instance that offers its snapshots.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotListEntry {
    /// True if the instance has the cluster's objects, however old they are.
    pub is_synced: bool,
    /// True if the instance currently reads the cluster from its API server, its peer or its manifests.
    pub is_read: bool,
    /// True if the instance has written or copied a snapshot of the cluster.
    pub has_snapshot: bool,
}

/// Responds with the [`SnapshotList`].
pub(super) async fn list(State(state): State<AdminState>) -> Response {
    report(&state, &state.reports.inspector.inspect(list_clusters).await.unwrap_or_default())
}

fn list_clusters(state: &Inspector<'_>) -> SnapshotList {
    let directory = &state.control.config().state_directory;
    let mut list = SnapshotList::new();
    for (id, cluster) in state.control.config().clusters_with_ids().filter(|(_, cluster)| cluster.has_backends()) {
        let tracked = state.control.cluster(id);
        let source = state.source(id);
        let has_contact = !tracked.is_unresponsive && !source.is_unreadable() && link_problem(source).is_none();
        let is_read = tracked.is_synced && tracked.snapshot_time().is_none() && has_contact;
        let has_snapshot =
            directory.as_ref().is_some_and(|directory| snapshot::path(directory, &cluster.name).exists());
        list.insert(cluster.name.clone(), SnapshotListEntry { is_synced: tracked.is_synced, is_read, has_snapshot });
    }
    list
}

/// Responds with the snapshot file of a configured cluster, or with status 404.
pub(super) async fn send(State(state): State<AdminState>, Path(cluster): Path<Label>) -> Response {
    let config = state.config.load().config.clone();
    match (&config.state_directory, config.find_cluster(&cluster)) {
        (Some(directory), Some(_)) => send_file(snapshot::path(directory, &cluster)).await,
        _ => not_found(),
    }
}

/// Responds with the names and regions of the clusters that Secrets have registered, or with status 404.
pub(super) async fn send_registered_clusters(State(state): State<AdminState>) -> Response {
    let config = state.config.load().config.clone();
    match &config.state_directory {
        Some(directory) => send_file(directory.join(snapshot::REGISTERED_CLUSTERS)).await,
        None => not_found(),
    }
}

async fn send_file(path: PathBuf) -> Response {
    // A new snapshot replaces the file's name, so the content of the open file stays the same.
    let opened = compute(move || atomic::open(&path).and_then(|file| Ok((file.metadata()?.len(), file))));
    match opened.await {
        Ok((length, file)) => {
            let body = Body::from_stream(ReaderStream::with_capacity(tokio::fs::File::from_std(file), PART_SIZE));
            ([(header::CONTENT_TYPE, "application/jsonl")], [(header::CONTENT_LENGTH, length)], body).into_response()
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => not_found(),
        Err(error) => plain(StatusCode::INTERNAL_SERVER_ERROR, format!("the snapshot cannot be read: {error}\n")),
    }
}

fn not_found() -> Response {
    plain(StatusCode::NOT_FOUND, "this instance has no such snapshot\n".to_owned())
}
