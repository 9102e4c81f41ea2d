//! Copies of the history: a file in the state directory, and a ConfigMap that the instances of a cluster share.

use std::io::{self, Read};
use std::path::Path;

use serde_json::{Value, json};
use signpost_kube::{ApiClient, ApiError, Collection};

use super::History;
use super::entries::MAX_BYTES;
use crate::files::atomic;

pub const CONFIG_MAPS: Collection<'_> = Collection::new("v1", "ConfigMap", "configmaps");
pub const CONFIG_MAP: &str = "signpost-history";
/// Label without which a ConfigMap of that name is neither read nor changed.
const LABEL: &str = "signpost.dev/history";
/// Number of immediate attempts while other instances write at the same time.
const ATTEMPTS: usize = 5;

/// Merges the history and the file `name`, so that each has the events of both. Blocks.
pub fn sync_file(history: &History, directory: &Path, name: &str) -> io::Result<()> {
    let path = directory.join(name);
    let mut stored = Vec::new();
    match atomic::open(&path) {
        Ok(file) => {
            file.take(4 * MAX_BYTES as u64).read_to_end(&mut stored)?;
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    let Some(text) = history.merge(&String::from_utf8_lossy(&stored)) else { return Ok(()) };
    atomic::create_private_directory(directory)?;
    atomic::replace(&path, atomic::PRIVATE, text.as_bytes())
}

/// Merges the history and the ConfigMap, so that each has the events of both.
pub async fn sync_config_map(history: &History, api: &ApiClient, namespace: &str) -> Result<(), ApiError> {
    for _ in 1..ATTEMPTS {
        match try_sync_config_map(history, api, namespace).await {
            Err(error) if error.code() == Some(409) => {}
            result => return result,
        }
    }
    try_sync_config_map(history, api, namespace).await
}

/// Fails with status 409 if another instance has written between the read and the write.
async fn try_sync_config_map(history: &History, api: &ApiClient, namespace: &str) -> Result<(), ApiError> {
    let config_maps = CONFIG_MAPS.in_namespace(namespace);
    let Some(stored) = api.find(config_maps, CONFIG_MAP).await? else {
        let Some(text) = history.merge("") else { return Ok(()) };
        let metadata = json!({"name": CONFIG_MAP, "labels": {"app.kubernetes.io/managed-by": "signpost", LABEL: ""}});
        let new = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"events": text}});
        return api.create(config_maps, &new).await.map(drop);
    };
    let stored: Value = serde_json::from_slice(stored.bytes()).unwrap_or_default();
    if stored["metadata"]["labels"][LABEL].is_null() {
        return Err(ApiError::Protocol(format!("it lacks the label {LABEL}, so it is not Signpost's; rename it")));
    }
    let Some(text) = history.merge(stored["data"]["events"].as_str().unwrap_or_default()) else { return Ok(()) };
    let metadata = json!({"resourceVersion": stored["metadata"]["resourceVersion"]});
    api.patch(config_maps, CONFIG_MAP, &json!({"metadata": metadata, "data": {"events": text}})).await
}
