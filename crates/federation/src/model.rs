//! Types that all modules share: keys, marks, and the objects of the members.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::Value;

pub use crate::kind::Kind;

/// Label of member objects that the controller created or adopted. Its value is the name of the federation.
/// Watches of members select this label.
pub const FEDERATION_LABEL: &str = "signpost.dev/federation";
/// Annotation of member objects: UID of the federated object.
pub const SOURCE_UID_ANNOTATION: &str = "signpost.dev/source-uid";
/// Annotation on a copy in a member cluster that tells which version of the federated object it was made from. The value is
/// that object's `resourceVersion` plus an offset. The offset keeps the value growing after the federation API is restored
/// from a backup.
pub const SOURCE_REVISION_ANNOTATION: &str = "signpost.dev/source-revision";
/// Annotation of member objects: hash of the template from which the content was made.
pub const TEMPLATE_HASH_ANNOTATION: &str = "signpost.dev/template-hash";
/// Annotation of workloads in members: see [`Mark::source_replicas`].
pub const SOURCE_REPLICAS_ANNOTATION: &str = "signpost.dev/source-replicas";
/// Annotation of a released object that the next federated object with its name takes back. The value names the federation.
pub const RELEASED_ANNOTATION: &str = "signpost.dev/released-by";
/// Annotation of member objects that existed before the federated object. They stay when that object is deleted.
pub const ADOPTED_ANNOTATION: &str = "signpost.dev/adopted";
/// Annotations that the controller sets on a copy in a member cluster, to link it to the original federated object.
pub const MARKS: [&str; 5] = [
    SOURCE_UID_ANNOTATION,
    SOURCE_REPLICAS_ANNOTATION,
    SOURCE_REVISION_ANNOTATION,
    TEMPLATE_HASH_ANNOTATION,
    ADOPTED_ANNOTATION,
];
/// Finalizer of federated objects. It delays their deletion until all members have been handled.
pub const FINALIZER: &str = "signpost.dev/federation";
/// Finalizers that `kubectl delete --cascade` adds. Normally, the Kubernetes garbage collector removes them, but the
/// federation API runs no garbage collector.
pub const CASCADE_FINALIZERS: [&str; 2] = ["orphan", "foregroundDeletion"];
/// Field manager of all writes.
pub const FIELD_MANAGER: &str = "signpost-federate";

/// Parsed JSON value whose strings borrow from the input instead of being copied.
pub type Json<'a> = serde_json_borrow::Value<'a>;

/// JSON value of either library: [`Json`], or a reference to a [`serde_json::Value`].
pub trait IntoJson<'a> {
    fn into_json(self) -> Json<'a>;
}

impl<'a> IntoJson<'a> for Json<'a> {
    fn into_json(self) -> Json<'a> {
        self
    }
}

impl<'a> IntoJson<'a> for &'a Value {
    /// Converts the value. `Json::from` is not used: it makes numbers signed, so they would differ from parsed ones.
    fn into_json(self) -> Json<'a> {
        Json::deserialize(self).expect("every JSON value can be represented")
    }
}

/// Kind, namespace and name of an object, which are equal in the federation API and in all members.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ObjectRef {
    pub kind: Kind,
    /// Empty for cluster-scoped objects, such as Namespaces.
    pub namespace: Arc<str>,
    pub name: Arc<str>,
}

impl ObjectRef {
    pub fn new(kind: Kind, namespace: &str, name: &str) -> ObjectRef {
        ObjectRef { kind, namespace: namespace.into(), name: name.into() }
    }

    /// Returns the key of the Namespace with this name.
    pub fn namespace(name: &str) -> ObjectRef {
        ObjectRef::new(Kind::Namespace, "", name)
    }

    /// Returns the key of an API object, or `None` if it has no name.
    pub fn of(kind: Kind, object: &Json<'_>) -> Option<ObjectRef> {
        let metadata = object.get("metadata");
        let namespace = metadata.get("namespace").as_str().unwrap_or_default();
        Some(ObjectRef::new(kind, namespace, metadata.get("name").as_str()?))
    }
}

impl fmt::Display for ObjectRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.namespace {
            "" => write!(f, "{} {}", self.kind.name(), self.name),
            namespace => write!(f, "{} {namespace}/{}", self.kind.name(), self.name),
        }
    }
}

/// Hash map with a faster hash function than that of the standard library. A restart looks up each object dozens of times.
pub type HashMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::RandomState>;

/// Name of a member cluster.
pub type ClusterName = Arc<str>;

/// `resourceVersion` of an object. Kubernetes guarantees since version 1.35 that it is a number that grows with
/// each write (KEP-5504).
pub type Revision = u64;

/// Reports whether the `status` of a Job or Pod shows its end, with or without success.
pub fn is_final(status: &Value) -> bool {
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    let pod_has_ended = matches!(status["phase"].as_str(), Some("Succeeded" | "Failed"));
    let job_has_ended = conditions.any(|condition| {
        matches!(condition["type"].as_str(), Some("Complete" | "Failed")) && condition["status"] == "True"
    });
    pod_has_ended || job_has_ended
}

/// Returns the objects of one kind in one namespace, ordered by name.
pub fn in_namespace<'a, T>(
    objects: &'a BTreeMap<ObjectRef, T>,
    kind: Kind,
    namespace: &'a str,
) -> impl Iterator<Item = &'a T> {
    let from_first = objects.range(ObjectRef::new(kind, namespace, "")..);
    from_first.take_while(move |(key, _)| key.kind == kind && *key.namespace == *namespace).map(|(_, object)| object)
}

/// Returns the keys of one kind.
pub fn keys_of<T>(objects: &BTreeMap<ObjectRef, T>, kind: Kind) -> impl Iterator<Item = &ObjectRef> {
    objects.range(ObjectRef::new(kind, "", "")..).map(|(key, _)| key).take_while(move |key| key.kind == kind)
}

/// Annotations on a member cluster's copy of an object that identify its original in the federation API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mark {
    pub source_uid: Arc<str>,
    /// Value of [`SOURCE_REVISION_ANNOTATION`].
    pub source_revision: Revision,
    pub template_hash: Arc<str>,
    /// Federated replicas of a workload at the last write; `None` while a federated autoscaler targets it. Replicas that an
    /// autoscaler has set in the member stay until this number changes.
    pub source_replicas: Option<u32>,
    pub is_adopted: bool,
}

/// Copy of a federated object in a member cluster, as read from there. Such copies have the label [`FEDERATION_LABEL`].
#[derive(Debug, Clone, PartialEq)]
pub struct MemberObject {
    pub key: ObjectRef,
    pub uid: Arc<str>,
    pub revision: Revision,
    /// True if `metadata.deletionTimestamp` is set.
    pub is_deleted: bool,
    /// True if the object has the label [`FEDERATION_LABEL`].
    pub is_federated: bool,
    /// Annotations that link the object to its federated object; `None` if somebody removed or damaged them.
    pub mark: Option<Mark>,
    /// The object as JSON text, without `status` and `managedFields`. Text needs far less memory than a parsed tree.
    pub content: Arc<str>,
    pub replicas: Option<u32>,
    /// True if an autoscaler wrote `spec.replicas` last.
    pub is_autoscaled: bool,
    /// True if the loss of the object can be a loss of data: it is a claim that was bound, a StatefulSet with
    /// `volumeClaimTemplates`, or a custom resource.
    pub has_data: bool,
    /// True for a StatefulSet with `whenScaled: Delete`.
    pub deletes_claims: bool,
    /// True if this is a custom resource whose status was ever written. Defaults of its definition do not count.
    pub has_operator: bool,
    pub status: MemberStatus,
}

impl MemberObject {
    /// Reports whether a workload has a ready pod that is not about to be removed.
    pub fn has_ready_pod(&self) -> bool {
        self.replicas > Some(0) && self.status.ready_replicas > 0
    }
}

/// Parts of a member object's status that are needed for the status of the federated object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberStatus {
    /// True if `status.observedGeneration` equals `metadata.generation`.
    pub is_current: bool,
    pub replicas: u32,
    pub updated_replicas: u32,
    pub ready_replicas: u32,
    pub available_replicas: u32,
    /// True if a Service has at least one load balancer address.
    pub has_address: bool,
    /// TCP endpoints of the load balancer of a Service, Ingress or Gateway.
    pub balancers: Vec<Balancer>,
    /// Message of the condition `Progressing` if its reason is `ProgressDeadlineExceeded`, or of
    /// `ReplicaFailure`.
    pub failure: Option<Arc<str>>,
    /// Whole status as JSON text, if the kind [has a copied status](Kind::has_copied_status). Each `observedGeneration` in it
    /// is replaced by `true` if it equals `metadata.generation`, and else by `false`.
    pub text: Option<Arc<str>>,
}

/// IP address or host name of a load balancer, and one of its TCP ports.
pub type Balancer = (Arc<str>, u16);

pub type ObjectLabels = BTreeMap<String, String>;

/// Labels of a member cluster. The selector in an object's annotation `signpost.dev/clusters` is matched against them.
pub type ClusterLabels = ObjectLabels;

/// Label of the controller's own ConfigMaps in the federation API.
pub const RECORD_LABEL: &str = "signpost.dev/record";
