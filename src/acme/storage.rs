//! ConfigMaps with the updates. Each key has one, to which all instances of the cluster add by merge patches.
//!
//! An entry has the name `RECEIVED.ID`, with the Unix time in milliseconds. Its value is the signed message in base64.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use jiff::Timestamp;
use serde_json::{Value, json};
use signpost_core::index::{ACME_LABEL, ObjectKind};
use signpost_core::model::Label;
use signpost_core::settings::{AcmeKey, ClusterConfig, Config};
use signpost_kube::{ApiClient, ApiError, ErrorReason, Timing};

use super::STORE_TIMEOUT;
use super::log::{HOUR, LIFETIME, LoggedUpdate};
use super::message::{Rejection, UpdateResult};
use crate::source::access;
use crate::source::kube::collection;
use crate::source::status::SourceStatus;

/// Writer to this instance's cluster. It keeps its client as long as the configuration stays the same.
#[derive(Default)]
pub struct ChallengeStorage(Option<(Arc<Config>, ApiClient)>);

impl ChallengeStorage {
    /// Stores an update, unless no cluster has an API server. `source` returns the status of a cluster's source.
    /// `is_obsolete` reports whether a stored message has no effect.
    pub async fn write(
        &mut self,
        update: &LoggedUpdate,
        config: &Arc<Config>,
        source: impl Fn(&Label) -> Option<Arc<SourceStatus>>,
        is_obsolete: impl Fn(&[u8]) -> bool,
    ) -> Result<(), Rejection> {
        let acme = config.acme.as_ref().ok_or_else(config_changed)?;
        let key = acme.keys.iter().find(|key| key.name == update.key).ok_or_else(config_changed)?;
        if acme.own_cluster.is_none() && config.has_peers() {
            return Err(
                UpdateResult::Forbidden.because("this instance only reads its peers; send updates to one of them")
            );
        }
        let Some(cluster) = acme.own_cluster.map(|id| config.cluster(id)) else { return Ok(()) };
        let status = source(&cluster.name).ok_or_else(config_changed)?;

        let has_current_client = self.0.as_ref().is_some_and(|(client_config, _)| Arc::ptr_eq(client_config, config));
        if !has_current_client {
            let timing =
                Timing { write_timeout: STORE_TIMEOUT / 2, request_timeout: STORE_TIMEOUT / 2, ..Timing::default() };
            let api = access::open(cluster.name.as_str(), &cluster.source, timing)
                .await
                .map_err(|error| write_failed(cluster, &error))?;
            self.0 = Some((config.clone(), api));
        }
        let (_, api) = self.0.as_ref().expect("the client was just created");

        let generation = api.generation();
        let result = async {
            access::verify_identity(api, &status).await?;
            append(api, cluster, key, update, is_obsolete).await
        }
        .await;
        if let Err(error) = &result {
            api.renew(generation, error).await;
        }
        result.map_err(|error| write_failed(cluster, &error))
    }
}

/// Returns the rejection of an update whose key or cluster a reload has just removed.
fn config_changed() -> Rejection {
    UpdateResult::Failed.because("the configuration has changed")
}

fn write_failed(cluster: &ClusterConfig, error: &ApiError) -> Rejection {
    let advice = if error.reason() == ErrorReason::Forbidden { "; use the account signpost-voter" } else { "" };
    UpdateResult::Failed.because(format!("cannot write to the cluster {}{advice}: {error}", cluster.name))
}

/// Adds an entry to the ConfigMap of `key`, and removes the entries that have expired, or are old and obsolete.
async fn append(
    api: &ApiClient,
    cluster: &ClusterConfig,
    key: &AcmeKey,
    update: &LoggedUpdate,
    is_obsolete: impl Fn(&[u8]) -> bool,
) -> Result<(), ApiError> {
    let namespace = &cluster.acme.as_ref().expect("the own cluster has an API server").namespace;
    let config_maps = collection(ObjectKind::AcmeUpdates).in_namespace(namespace.as_str());
    let name = key.config_map_name();
    let entry = format!("{}.{}", update.received_at, BASE64_URL_SAFE_NO_PAD.encode(&update.mac[..12]));
    let new = json!({
        "apiVersion": config_maps.api_version,
        "kind": config_maps.kind,
        "metadata": {"name": name, "labels": {"app.kubernetes.io/managed-by": "signpost", ACME_LABEL: ""}},
        "data": {entry: BASE64_STANDARD.encode(&update.octets)},
    });

    let mut patch = new.clone();
    if let Some(stored) = api.find(config_maps, &name).await? {
        let stored: Value = serde_json::from_slice(stored.bytes()).unwrap_or_default();
        if stored["metadata"]["labels"][ACME_LABEL].is_null() {
            return Err(ApiError::Protocol(format!(
                "the ConfigMap {namespace}/{name} is not Signpost's; rename the key"
            )));
        }
        for (entry, text) in stored["data"].as_object().into_iter().flatten() {
            let octets = BASE64_STANDARD.decode(text.as_str().unwrap_or_default()).unwrap_or_default();
            let has_expired = received_at(entry, LIFETIME).is_none();
            let is_old = received_at(entry, HOUR).is_none();
            if has_expired || (is_old && is_obsolete(&octets)) {
                // In a merge patch, `null` deletes the entry.
                patch["data"][entry] = Value::Null;
            }
        }
    }

    match api.create_or_patch(config_maps, &name, &patch, &new).await {
        // Another instance has just created it.
        Err(error) if error.code() == Some(409) => api.patch(config_maps, &name, &patch).await,
        result => result,
    }
}

/// Returns the time of receipt and the message of each entry that may not have expired.
pub fn decode(data: &BTreeMap<String, String>) -> impl Iterator<Item = (i64, Vec<u8>)> {
    data.iter().filter_map(|(entry, text)| {
        Some((received_at(entry, LIFETIME)?, BASE64_STANDARD.decode(text).unwrap_or_default()))
    })
}

/// Returns the time in the name of an entry, or `None` if it is older than `seconds` by the clocks of all instances.
fn received_at(entry: &str, seconds: u64) -> Option<i64> {
    /// Seconds by which the clocks of instances may differ.
    const MARGIN: u64 = 600;
    let received: i64 = entry.split('.').next()?.parse().ok()?;
    let age_ms = Timestamp::now().as_millisecond().abs_diff(received);
    (age_ms < (seconds + MARGIN) * 1_000).then_some(received)
}
