//! Requests of the controller to API servers, and their results.

use std::fmt;
use std::sync::Arc;

use serde_json::Value;

use crate::model::{ClusterName, ObjectRef, Revision};

/// API server that receives a request.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Target {
    Federation,
    Member(ClusterName),
}

/// Identity and version of the object that a request changes. The API server rejects the request with 409 if
/// another writer was faster, so that a deposed leader cannot undo newer changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Precondition {
    pub uid: Arc<str>,
    pub revision: Revision,
}

/// Request of the federation controller to the API server of a member cluster.
#[derive(Debug, Clone, PartialEq)]
pub enum MemberRequest {
    /// Creates the object by server-side apply. Fails with [`Failure::Exists`] if it exists.
    Create { object: Value },
    /// Updates the object by a forced server-side apply. The `uid` and `resourceVersion` in `object` must still match.
    Update { object: Value },
    /// Takes over an existing object: removes the other field managers of its `spec`, then applies `object` with force. If
    /// `object` has a `metadata.uid`, its UID and `resourceVersion` must match those of the existing object.
    ///
    /// A finished Job or Pod is deleted instead, because it would never run. The request then fails with [`Failure::Stale`].
    Adopt { object: Value },
    /// Sets `spec.replicas` and their [source](crate::model::Mark::source_replicas), and takes them from any autoscaler.
    Scale { precondition: Precondition, replicas: u32, source: Option<u32> },
    /// Deletes the object with background propagation.
    Delete { precondition: Precondition },
    /// Removes the federation's label and annotations, so that the object stays but is no longer managed. If
    /// `may_return`, a later `Create` takes the object back.
    Release { precondition: Precondition, may_return: bool },
    /// Looks for the data of a stateful object, or for any application in a Namespace, regardless of who created it.
    /// `claims` are the names of a StatefulSet's claims up to their ordinal, such as `data-db-`.
    FindData { claims: Vec<String> },
    /// Counts the pods of a workload that the scheduler cannot place.
    CountUnschedulable { selector: String },
    /// Lists objects in a namespace that the federation did not create.
    FindForeignObjects,
}

/// Request of the controller to the federation API, the API server in which users create the federated objects.
#[derive(Debug, Clone, PartialEq)]
pub enum FederationRequest {
    /// Replaces `metadata.finalizers` and merges `annotations`. If this removes the federation's finalizer from a workload,
    /// its rollout history is deleted first.
    SetMetadata { precondition: Precondition, finalizers: Vec<String>, annotations: Vec<(&'static str, String)> },
    /// Merges `status` into the status of the object. A workload's rollout history is brought up to date first.
    SetStatus { precondition: Precondition, status: Value },
    /// Creates or replaces a ConfigMap in which the federation controller keeps its own state.
    Store { object: Value },
    /// Deletes a ConfigMap in which the federation controller kept its own state.
    Forget,
}

#[derive(Debug, Clone, PartialEq)]
pub enum ApiCall {
    Member(MemberRequest),
    Federation(FederationRequest),
}

/// Result of a successful request.
#[derive(Debug, Clone, PartialEq)]
pub enum Response {
    /// The API server returned the changed object, as JSON.
    Object(Arc<Value>),
    /// The object is gone.
    Gone,
    Unschedulable(u32),
    ForeignObjects(NamespaceContent),
    Data(Presence),
}

/// Result of the search for data in one member. Of several members, the one with the greatest value has the current data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Presence {
    /// True if the member has the object, the claims of a deleted StatefulSet, or any claim in a Namespace.
    pub has_data: bool,
    /// True if the object exists and is not scaled to 0, or if a Namespace has pods or CronJobs.
    pub is_running: bool,
}

/// Result of the search for objects that the federation did not create. Each list has at most a few entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NamespaceContent {
    /// Kinds and names of the objects, such as "Role admin".
    pub foreign: Vec<String>,
    /// Parts that could not be searched, such as "cannot list secrets (forbidden)".
    pub gaps: Vec<String>,
}

impl NamespaceContent {
    /// Returns the reason to keep the namespace, or `None` if its deletion loses nothing.
    pub fn reason_to_keep(&self) -> Option<String> {
        let mut reasons = Vec::new();
        if !self.foreign.is_empty() {
            reasons.push(format!("it contains {}", self.foreign.join(", ")));
        }
        if !self.gaps.is_empty() {
            let gaps = self.gaps.join(", ");
            reasons.push(format!("it might contain objects that the federation did not create: {gaps}"));
        }
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }
}

/// Failed request. Users read its text in conditions and Events.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// No answer: connection error, timeout, or 5xx without a permanent reason.
    #[error("{0}")]
    Unreachable(String),
    /// The object already exists (409 on creation), or an existing object that was to be taken over is being deleted.
    #[error("an object with this name exists, or is still being deleted")]
    Exists,
    /// The object has changed since it was read (409 or 404 on a write), or an object to be taken over no longer exists.
    #[error("somebody else has changed the object at the same time")]
    Stale,
    /// 404 on creation: the namespace is missing.
    #[error("the namespace does not exist")]
    NoNamespace,
    /// 403 on creation because the namespace is being deleted.
    #[error("the namespace is being deleted")]
    NamespaceTerminating,
    /// 422 because a node port is taken, or the range is exhausted.
    #[error("{0}")]
    NodePort(String),
    /// The request was refused: 403 from a quota or admission plugin, 422, or 500 for an object that cannot be applied.
    #[error("{message}")]
    Rejected { reason: FailureReason, message: String },
    /// The API server asks for a later retry, usually with 429 (Too Many Requests).
    #[error("the API server is too busy")]
    Throttled,
}

impl Failure {
    /// Reports whether the API server says that a field can never be changed.
    pub fn is_immutable(&self) -> bool {
        let Failure::Rejected { reason: FailureReason::Invalid, message } = self else { return false };
        let phrases = ["immutable", "may not change once set", "updates to statefulset spec"];
        phrases.iter().any(|phrase| message.contains(phrase))
    }
}

/// Reason why an API server does not list the objects of a kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The account lacks the permission.
    Forbidden,
    /// The API server does not have this kind in this version, usually because its CustomResourceDefinition is missing.
    UnknownKind,
}

/// Category of the cause for which an API server rejected a request, as shown in status conditions and Events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureReason {
    Forbidden,
    QuotaExceeded,
    Invalid,
    UnknownField,
}

impl fmt::Display for FailureReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            FailureReason::Forbidden => "Forbidden",
            FailureReason::QuotaExceeded => "QuotaExceeded",
            FailureReason::Invalid => "Invalid",
            FailureReason::UnknownField => "UnknownField",
        })
    }
}

/// Event that users read with `kubectl describe`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserEvent {
    pub key: ObjectRef,
    pub uid: Arc<str>,
    pub is_warning: bool,
    /// Field `reason` of the Event, in CamelCase, such as `AlreadyExists`.
    pub reason: String,
    pub message: String,
}

/// Returns an API server's name for logs and metrics: the cluster's name, or "federation API", which no cluster can have.
pub fn server_name(target: &Target) -> &str {
    match target {
        Target::Federation => "federation API",
        Target::Member(cluster) => cluster,
    }
}
