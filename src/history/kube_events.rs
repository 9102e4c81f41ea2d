//! Kubernetes Events, which show a failover or an overload in `kubectl describe` of the Gateway, route or Service.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use serde_json::{Value, json};
use signpost_core::history::EventObject;
use signpost_core::index::ObjectKind;
use signpost_core::text::clip;
use signpost_kube::{ApiClient, ApiError, Collection};
use tracing::info;

use super::History;
use super::entries::HistoryEntry;
use super::storage::{CONFIG_MAP, CONFIG_MAPS};
use crate::health::instance_name;
use crate::source::kube::collection;

const EVENTS: Collection<'_> = Collection::new("v1", "Event", "events");
/// Maximum number of Events of one instance within [`RATE_PERIOD`].
const MAX_EVENTS: usize = 10;
/// Number of Events within the period from which overloads get none, so that the rest remains for failovers.
const MAX_EVENTS_FOR_OVERLOADS: usize = MAX_EVENTS / 2;
const RATE_PERIOD: Duration = Duration::from_secs(300);
/// Maximum length of a message. The API `events.k8s.io` allows 1024 bytes.
const MAX_MESSAGE: usize = 1_000;

/// Writer of one Event for each entry that this process has contributed to the cluster's history.
#[derive(Default)]
pub struct KubeEventWriter {
    /// Number of the last entry that needs no Event any more.
    handled: u64,
    /// Times of the attempts within the last [`RATE_PERIOD`].
    attempts: Vec<Instant>,
    has_logged_error: bool,
}

impl KubeEventWriter {
    /// Writes the Events of this process's new entries up to the number `last`. A failed one is not repeated.
    pub async fn write(&mut self, history: &History, last: u64, api: &ApiClient, own_namespace: &str) {
        let numbers = self.handled + 1..=last;
        self.handled = last;
        let new: Vec<HistoryEntry> = history
            .lock()
            .entries
            .since(Timestamp::MIN)
            .iter()
            .filter(|entry| entry.process == history.process && numbers.contains(&entry.number))
            .cloned()
            .collect();

        for entry in new {
            let limit = if entry.event.overload.is_some() { MAX_EVENTS_FOR_OVERLOADS } else { MAX_EVENTS };
            if !self.admit(Instant::now(), limit) {
                history.lock().omitted_kube_events += 1;
            } else if let Err(error) = create(api, &entry, own_namespace).await {
                history.lock().omitted_kube_events += 1;
                if !self.has_logged_error {
                    self.has_logged_error = true;
                    let error = error.to_string();
                    info!(error, "cannot write Kubernetes Events, which need the optional ClusterRole signpost-events");
                }
            }
        }
    }

    /// Counts an attempt if the period has fewer than `limit` others.
    fn admit(&mut self, now: Instant, limit: usize) -> bool {
        self.attempts.retain(|at| now - *at < RATE_PERIOD);
        let is_admitted = self.attempts.len() < limit;
        if is_admitted {
            self.attempts.push(now);
        }
        is_admitted
    }
}

/// Creates the Event on the entry's object. If this cluster has no such object, the ConfigMap of the history gets it.
async fn create(api: &ApiClient, entry: &HistoryEntry, own_namespace: &str) -> Result<(), ApiError> {
    let HistoryEntry { process, number, event } = entry;
    let mut candidates = event.object.as_ref().map(locations).unwrap_or_default();
    candidates.push((CONFIG_MAPS.in_namespace(own_namespace), CONFIG_MAP));
    let object = first_reference(api, &candidates).await?;
    let (kind, reason) = match (&event.overload, event.is_recovery) {
        (None, false) => ("Warning", "TrafficRemoved"),
        (None, true) => ("Normal", "TrafficRestored"),
        (Some(_), false) => ("Warning", "Overloaded"),
        (Some(_), true) => ("Normal", "OverloadEnded"),
    };
    let time = format!("{:.0}", event.time);
    let new = json!({
        "apiVersion": EVENTS.api_version,
        "kind": EVENTS.kind,
        "metadata": {"name": format!("signpost.{process:08x}.{number}")},
        "involvedObject": object,
        "type": kind,
        "reason": reason,
        "message": clip(&event.to_string(), MAX_MESSAGE),
        "source": {"component": "signpost", "host": instance_name()},
        "firstTimestamp": time,
        "lastTimestamp": time,
        "count": 1,
    });
    api.create(EVENTS.in_namespace(object["namespace"].as_str().unwrap_or_default()), &new).await.map(drop)
}

/// Returns the collection and name of `object` for each version in which a cluster may serve its kind.
fn locations(object: &EventObject) -> Vec<(Collection<'_>, &str)> {
    let Some(kind) = ObjectKind::ALL.into_iter().find(|kind| kind.name() == object.kind) else { return Vec::new() };
    let objects = collection(kind).in_namespace(&object.namespace);
    let versions = kind.spec().group.versions.iter();
    versions.map(|api_version| (Collection { api_version, ..objects }, object.name.as_str())).collect()
}

/// Returns a reference to the first object that exists. `kubectl describe` shows only Events with the object's UID.
async fn first_reference(api: &ApiClient, candidates: &[(Collection<'_>, &str)]) -> Result<Value, ApiError> {
    for (objects, name) in candidates {
        let found = match api.find(*objects, name).await {
            Err(error) if matches!(error.code(), Some(403 | 404)) => None,
            found => found?,
        };
        if let Some(uid) = found.and_then(|object| object.uid()) {
            let Collection { api_version, kind, namespace, .. } = objects;
            return Ok(
                json!({"apiVersion": api_version, "kind": kind, "namespace": namespace, "name": name, "uid": uid}),
            );
        }
    }
    Err(ApiError::Protocol("the object of the Event does not exist".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_storm_gets_ten_events_in_each_period() {
        let mut writer = KubeEventWriter::default();
        let start = Instant::now();
        let admitted = (0..600).filter(|second| writer.admit(start + Duration::from_secs(*second), MAX_EVENTS));
        assert_eq!(Vec::from_iter(admitted), Vec::from_iter((0..10).chain(300..310)));
    }
}
