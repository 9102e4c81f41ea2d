//! Format of DNSEndpoint objects, and the watched copy of those in the API server.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use signpost_core::model::Label;
use signpost_kube::{ApiError, Collection, EncodedObject, ErrorReason, ReflectorStore, Timing};
use tracing::{info, warn};

use crate::mailbox::Mailbox;

pub const DNS_ENDPOINTS: Collection<'_> = Collection::new("externaldns.k8s.io/v1alpha1", "DNSEndpoint", "dnsendpoints");
/// Label of the objects that Signpost may change and delete.
const LABEL: &str = "signpost.dev/published";
const CLUSTERS_ANNOTATION: &str = "signpost.dev/clusters";
const FAILING_ANNOTATION: &str = "signpost.dev/failing";
/// End of the name of a wildcard's object. Names of objects cannot contain `*`, and no top-level domain has this name.
const WILDCARD_SUFFIX: &str = ".wildcard";
/// Maximum number of objects in a list.
const MAX_OBJECTS: usize = 1_000_000;

/// Part of an object that Signpost writes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Content {
    pub sets: Vec<RecordSet>,
    /// Clusters whose addresses are in `sets`.
    pub clusters: BTreeSet<String>,
    /// Endpoints that fail their probes, as `HOST:PORT`.
    pub failing: BTreeSet<String>,
}

/// Item of `spec.endpoints`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RecordSet {
    /// Owner name without a final dot.
    pub dns_name: String,
    pub record_type: String,
    /// TTL in seconds.
    #[serde(rename = "recordTTL")]
    pub ttl: u32,
    /// Addresses. ExternalDNS deletes a record set that has none.
    pub targets: Vec<String>,
    /// Name that distinguishes the sets of one type at Route 53; empty for plain records.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub set_identifier: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub provider_specific: Vec<Property>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Property {
    pub name: String,
    #[serde(default)]
    pub value: String,
}

impl Content {
    /// Returns the DNSEndpoint of `name`. It is also a merge patch that replaces an earlier content.
    pub fn to_object(&self, name: &str, namespace: &Label) -> Value {
        let join = |items: &BTreeSet<String>| Vec::from_iter(items.iter().map(String::as_str)).join(",");
        json!({
            "apiVersion": DNS_ENDPOINTS.api_version,
            "kind": DNS_ENDPOINTS.kind,
            "metadata": {
                "name": object_name(name),
                "namespace": namespace.as_str(),
                "labels": {LABEL: "true"},
                "annotations": {CLUSTERS_ANNOTATION: join(&self.clusters), FAILING_ANNOTATION: join(&self.failing)},
            },
            "spec": {"endpoints": self.sets},
        })
    }
}

/// Returns the name of the object for a domain name.
pub fn object_name(name: &str) -> String {
    name.strip_prefix("*.").map_or_else(|| name.to_owned(), |parent| format!("{parent}{WILDCARD_SUFFIX}"))
}

/// DNSEndpoint in the API server.
#[derive(Debug, Clone)]
pub struct StoredObject {
    pub uid: String,
    pub resource_version: String,
    /// `None`: Signpost did not write the object.
    pub content: Option<Content>,
}

impl StoredObject {
    /// Decodes an object, and returns it with the domain name for which its name stands.
    pub fn decode(encoded: &EncodedObject) -> Result<(String, StoredObject), String> {
        let object: Value = serde_json::from_slice(encoded.bytes()).map_err(|error| error.to_string())?;
        let metadata = &object["metadata"];
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let list = |key| text(&metadata["annotations"][key]).split_terminator(',').map(str::to_owned).collect();
        let content = (metadata["labels"][LABEL] == "true").then(|| Content {
            sets: Vec::deserialize(&object["spec"]["endpoints"]).unwrap_or_default(),
            clusters: list(CLUSTERS_ANNOTATION),
            failing: list(FAILING_ANNOTATION),
        });
        let name = text(&metadata["name"]);
        let name = name.strip_suffix(WILDCARD_SUFFIX).map_or(name.clone(), |parent| format!("*.{parent}"));
        Ok((
            name,
            StoredObject { uid: text(&metadata["uid"]), resource_version: text(&metadata["resourceVersion"]), content },
        ))
    }
}

/// Returns the error of a list of DNSEndpoints, with the remedy for the usual ones.
pub fn describe_error(error: &ApiError) -> String {
    match error.reason() {
        ErrorReason::NotFound => "the API server has no kind DNSEndpoint: install the CRD of ExternalDNS".to_owned(),
        ErrorReason::Forbidden => format!("{error}: apply config/rbac/publish"),
        _ => error.to_string(),
    }
}

/// Objects by domain name.
pub type Objects = BTreeMap<String, Arc<StoredObject>>;

/// Receiver of the list and watch of all DNSEndpoints in the namespace.
pub struct ObjectStore {
    /// Objects, or the reason why they are unknown.
    objects: Mutex<Result<Objects, String>>,
    /// Names whose objects have changed.
    pub changed: Mailbox<BTreeSet<String>>,
}

impl Default for ObjectStore {
    fn default() -> ObjectStore {
        ObjectStore { objects: Mutex::new(Err("not listed yet".to_owned())), changed: Mailbox::default() }
    }
}

impl ObjectStore {
    pub fn objects(&self) -> MutexGuard<'_, Result<Objects, String>> {
        self.objects.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn apply(&self, encoded: &EncodedObject, exists: bool) -> Result<(), ApiError> {
        let (name, object) = StoredObject::decode(encoded).map_err(ApiError::Protocol)?;
        match (&mut *self.objects(), exists) {
            (Ok(objects), true) => drop(objects.insert(name.clone(), Arc::new(object))),
            (Ok(objects), false) => drop(objects.remove(&name)),
            (Err(_), _) => {}
        }
        self.changed.update(|names| names.extend([name]));
        Ok(())
    }
}

impl ReflectorStore for ObjectStore {
    type List = Objects;

    fn collect(&self, list: &mut Objects, encoded: &EncodedObject) -> Result<(), String> {
        let (name, object) = StoredObject::decode(encoded)?;
        list.insert(name, Arc::new(object));
        if list.len() <= MAX_OBJECTS { Ok(()) } else { Err(format!("more than {MAX_OBJECTS} DNSEndpoints")) }
    }

    async fn replace(&self, list: Objects, _: &[String], _: bool) {
        let listed: Vec<String> = list.keys().cloned().collect();
        let before = std::mem::replace(&mut *self.objects(), Ok(list)).unwrap_or_default();
        self.changed.update(|names| names.extend(before.into_keys().chain(listed)));
    }

    async fn store(&self, object: &EncodedObject) -> Result<(), ApiError> {
        self.apply(object, true)
    }

    async fn delete(&self, object: &EncodedObject) -> Result<(), ApiError> {
        self.apply(object, false)
    }

    async fn wait_for_list_request(&self) {
        // After `report_error` has dropped the objects, a resumed watch would not bring them back.
        while self.objects().is_ok() {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
        tokio::time::sleep(Timing::default().relist_retry_delay).await;
    }

    fn report_error(&self, error: &ApiError, is_repeated: bool) {
        let (reason, error) = (error.reason(), describe_error(error));
        if !is_repeated && reason != ErrorReason::Gone {
            warn!(reason = reason.label(), error, "cannot list or watch the DNSEndpoints, retrying");
        }
        let mut objects = self.objects();
        if objects.is_err() || matches!(reason, ErrorReason::NotFound | ErrorReason::Forbidden) {
            *objects = Err(error);
        }
    }

    fn report_recovery(&self) {
        info!("DNSEndpoints are listed and watched again");
    }
}
