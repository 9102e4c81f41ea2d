//! Format of DNSEndpoint objects, and the watched copy of those in the API server.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use signpost_core::ladder::Step;
use signpost_core::model::Label;
use signpost_kube::{ApiError, Collection, EncodedObject, ErrorReason, ReflectorStore, Timing};
use tracing::{info, warn};

use crate::mailbox::Mailbox;

pub const DNS_ENDPOINTS: Collection<'_> = Collection::new("externaldns.k8s.io/v1alpha1", "DNSEndpoint", "dnsendpoints");
/// Label of the objects that Signpost may change and delete.
const LABEL: &str = "signpost.dev/published";
const CLUSTERS_ANNOTATION: &str = "signpost.dev/clusters";
const FAILING_ANNOTATION: &str = "signpost.dev/failing";
/// Annotation that identifies the last write: the process, and the resourceVersion that it has replaced.
const WRITE_ANNOTATION: &str = "signpost.dev/write";
/// End of the name of a wildcard's object. Names of objects cannot contain `*`, and no top-level domain has this name.
const WILDCARD_SUFFIX: &str = ".wildcard";
/// Maximum number of objects in a list.
const MAX_OBJECTS: usize = 1_000_000;

/// Part of an object that Signpost writes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Content {
    pub sets: Vec<RecordSet>,
    /// Clusters whose addresses are in `sets`.
    pub clusters: ClusterParts,
    /// Endpoints that fail their probes, as `HOST:PORT`.
    pub failing: BTreeSet<String>,
}

/// Parts of an object by the names of their clusters.
pub type ClusterParts = BTreeMap<String, ClusterPart>;

/// Addresses of one cluster in an object, with the facts that an instance without this cluster's data needs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterPart {
    pub addresses: BTreeSet<IpAddr>,
    /// Host names of the load balancers.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub hostnames: BTreeSet<String>,
    /// Step of the better address family. `Degraded` stands for all later steps too, because instances can differ about them.
    pub step: Step,
    /// Position in the name's order.
    pub group: u16,
    /// Weight, if the provider uses it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weight: Option<u16>,
}

impl ClusterPart {
    /// Returns the IPv4 addresses if `v4` is true, or else the IPv6 addresses.
    pub(super) fn family(&self, v4: bool) -> impl Iterator<Item = IpAddr> {
        self.addresses.iter().copied().filter(move |address| address.is_ipv4() == v4)
    }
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
        let failing = Vec::from_iter(self.failing.iter().map(String::as_str)).join(",");
        json!({
            "apiVersion": DNS_ENDPOINTS.api_version,
            "kind": DNS_ENDPOINTS.kind,
            "metadata": {
                "name": object_name(name),
                "namespace": namespace.as_str(),
                "labels": {LABEL: "true"},
                "annotations": {CLUSTERS_ANNOTATION: json!(self.clusters).to_string(), FAILING_ANNOTATION: failing},
            },
            "spec": {"endpoints": self.sets},
        })
    }
}

/// Returns the name of the object for a domain name.
pub fn object_name(name: &str) -> String {
    name.strip_prefix("*.").map_or_else(|| name.to_owned(), |parent| format!("{parent}{WILDCARD_SUFFIX}"))
}

/// Returns the domain name for which an object stands. It is the inverse of [`object_name`].
fn domain_name(object_name: &str) -> String {
    object_name.strip_suffix(WILDCARD_SUFFIX).map_or_else(|| object_name.to_owned(), |parent| format!("*.{parent}"))
}

/// DNSEndpoint in the API server.
#[derive(Debug, Clone)]
pub struct StoredObject {
    pub uid: String,
    pub resource_version: String,
    /// `None`: Signpost did not write the object.
    pub content: Option<Content>,
    /// `metadata.generation`, if `status.observedGeneration` differs from it.
    pub unobserved_generation: Option<u64>,
    /// Value of [`WRITE_ANNOTATION`].
    write: String,
}

impl StoredObject {
    /// Decodes an object, and returns it with the domain name for which its name stands.
    pub fn decode(encoded: &EncodedObject) -> Result<(String, StoredObject), String> {
        let object: Value = serde_json::from_slice(encoded.bytes()).map_err(|error| error.to_string())?;
        let metadata = &object["metadata"];
        let annotations = &metadata["annotations"];
        let is_published = metadata["labels"][LABEL] == "true";
        let content = is_published.then(|| Content {
            sets: Vec::deserialize(&object["spec"]["endpoints"]).unwrap_or_default(),
            clusters: serde_json::from_str(text(&annotations[CLUSTERS_ANNOTATION])).unwrap_or_default(),
            failing: text(&annotations[FAILING_ANNOTATION]).split_terminator(',').map(str::to_owned).collect(),
        });
        let observed = object["status"]["observedGeneration"].as_u64();
        let stored = StoredObject {
            uid: text(&metadata["uid"]).to_owned(),
            resource_version: text(&metadata["resourceVersion"]).to_owned(),
            content,
            unobserved_generation: metadata["generation"].as_u64().filter(|generation| Some(*generation) != observed),
            write: text(&annotations[WRITE_ANNOTATION]).to_owned(),
        };
        Ok((domain_name(text(&metadata["name"])), stored))
    }
}

/// Returns a JSON string, or an empty text for other values.
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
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

/// Time of a write by another process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OtherWrite {
    BeforeStart,
    Before(Instant),
}

/// Receiver of the list and watch of all DNSEndpoints in the namespace.
pub struct ObjectStore {
    /// Objects, or the reason why they are unknown.
    objects: Mutex<Result<Objects, String>>,
    /// Names whose objects have changed.
    pub changed: Mailbox<BTreeSet<String>>,
    /// True while this instance leads. A deletion is then not that of another instance.
    pub is_leader: AtomicBool,
    /// Name of this process in [`WRITE_ANNOTATION`].
    process: String,
    other_write: Mutex<Option<OtherWrite>>,
    /// True until the first attempt to list has ended.
    is_starting: AtomicBool,
}

impl ObjectStore {
    /// Creates the store of the instance `identity`.
    pub fn new(identity: &str) -> ObjectStore {
        ObjectStore {
            objects: Mutex::new(Err("not listed yet".to_owned())),
            changed: Mailbox::default(),
            is_leader: AtomicBool::new(false),
            process: format!("{identity}_{:016x}", getrandom::u64().unwrap_or_default()),
            other_write: Mutex::default(),
            is_starting: AtomicBool::new(true),
        }
    }

    /// Marks `object` as a write of this process, which must replace the version `stored`.
    pub fn mark(&self, mut object: Value, stored: Option<&StoredObject>) -> Value {
        let version = stored.map_or("", |stored| stored.resource_version.as_str());
        object["metadata"]["resourceVersion"] = version.into();
        object["metadata"]["annotations"][WRITE_ANNOTATION] = format!("{}/{version}", self.process).into();
        object
    }

    /// Returns the time of the last write of another process. No object from an earlier call of [`Self::objects`] was written
    /// by another process after this time.
    pub fn other_write(&self) -> MutexGuard<'_, Option<OtherWrite>> {
        self.other_write.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the change of an object, if another instance has made it.
    fn observe(&self, before: Option<&Arc<StoredObject>>, after: Option<&Arc<StoredObject>>) {
        let before = before.map_or("", |object| object.write.as_str());
        let is_by_other_process = match after.map(|object| object.write.as_str()) {
            Some(write) => !write.is_empty() && write != before && !write.starts_with(&self.process),
            // A deletion carries no annotation, but only the leader deletes.
            None => !before.is_empty() && !self.is_leader.load(Relaxed),
        };
        if is_by_other_process {
            let is_starting = self.is_starting.load(Relaxed);
            *self.other_write() =
                Some(if is_starting { OtherWrite::BeforeStart } else { OtherWrite::Before(Instant::now()) });
        }
    }

    pub fn objects(&self) -> MutexGuard<'_, Result<Objects, String>> {
        self.objects.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies a watch event. `exists` is false for a deletion.
    fn apply(&self, encoded: &EncodedObject, exists: bool) -> Result<(), ApiError> {
        let (name, object) = StoredObject::decode(encoded).map_err(ApiError::Protocol)?;
        if let Ok(objects) = &mut *self.objects() {
            let before = if exists { objects.insert(name.clone(), Arc::new(object)) } else { objects.remove(&name) };
            self.observe(before.as_ref(), objects.get(&name));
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
        let mut objects = self.objects();
        let empty = Objects::new();
        let before = objects.as_ref().unwrap_or(&empty);
        let all = BTreeSet::from_iter(before.keys().chain(list.keys()).cloned());
        for name in &all {
            self.observe(before.get(name), list.get(name));
        }
        *objects = Ok(list);
        self.is_starting.store(false, Relaxed);
        self.changed.update(|names| names.extend(all));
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
        self.is_starting.store(false, Relaxed);
        let reason = error.reason();
        let error = describe_error(error);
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
