//! Writes Events, which users read with `kubectl describe`.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::Client;
use kube::api::{Api, PostParams};
use signpost_core::text::clip;
use tokio::sync::mpsc;

use super::client::within;
use super::metrics::{EventResult, FederateMetrics};
use crate::model::FIELD_MANAGER;
use crate::request::UserEvent;

/// Maximum number of Kubernetes Events that wait to be written. Further ones are dropped.
pub const MAX_QUEUED: usize = 256;
/// Maximum number of bytes in an Event's message. Kubernetes rejects longer ones in the newer Events API.
const MAX_MESSAGE: usize = 1024;
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Writes Events to the federation API until the sender is gone. Events that cannot be written are dropped.
///
/// `kube::runtime::events::Recorder` is not used. It merges Events of the same reason and keeps only the first
/// message, but the messages name different clusters.
pub async fn run(client: Client, identity: &str, mut events: mpsc::Receiver<UserEvent>, metrics: Arc<FederateMetrics>) {
    let mut is_failing = false;
    while let Some(event) = events.recv().await {
        let UserEvent { key, reason, message, .. } = &event;
        if event.is_warning {
            tracing::warn!(object = %key, reason, message, "cannot propagate an object");
        } else {
            tracing::debug!(object = %key, reason, message, "event");
        }

        // Events of objects without a namespace belong to the namespace `default`.
        let namespace = if key.namespace.is_empty() { "default" } else { &key.namespace };
        let api = Api::<Event>::namespaced(client.clone(), namespace);
        let event = to_api(&event, namespace, identity, Timestamp::now());
        let error = within(WRITE_TIMEOUT, api.create(&PostParams::default(), &event)).await.err();
        metrics.count_event(if error.is_none() { EventResult::Written } else { EventResult::Failed });
        if let Some(error) = &error
            && !is_failing
        {
            tracing::warn!(error, "cannot write Events, dropping them");
        }
        is_failing = error.is_some();
    }
}

fn to_api(event: &UserEvent, namespace: &str, identity: &str, now: Timestamp) -> Event {
    let key = &event.key;
    let event_type = if event.is_warning { "Warning" } else { "Normal" };
    Event {
        metadata: ObjectMeta {
            generate_name: Some(format!("{FIELD_MANAGER}-")),
            namespace: Some(namespace.to_owned()),
            ..ObjectMeta::default()
        },
        involved_object: ObjectReference {
            api_version: Some(key.kind.api_version().to_owned()),
            kind: Some(key.kind.name().to_owned()),
            namespace: Some(key.namespace.to_string()).filter(|namespace| !namespace.is_empty()),
            name: Some(key.name.to_string()),
            uid: Some(event.uid.to_string()),
            ..ObjectReference::default()
        },
        type_: Some(event_type.to_owned()),
        reason: Some(event.reason.clone()),
        message: Some(clip(&event.message, MAX_MESSAGE)),
        count: Some(1),
        first_timestamp: Some(Time(now)),
        last_timestamp: Some(Time(now)),
        source: Some(EventSource { component: Some(FIELD_MANAGER.to_owned()), host: None }),
        reporting_component: Some(FIELD_MANAGER.to_owned()),
        reporting_instance: Some(identity.to_owned()),
        ..Event::default()
    }
}
