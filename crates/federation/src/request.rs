//! Requests of the controller to API servers, and their results.

use std::fmt;
use std::sync::Arc;

use serde_json::Value;

use crate::model::{ClusterName, ObjectKey, Revision};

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

/// Request to a member.
#[derive(Debug, Clone, PartialEq)]
pub enum MemberRequest {
    /// Creates the object by server-side apply. Fails with [`Failure::Exists`] if it exists.
    Create { object: Value },
    /// Applies the object with force. `object` contains `metadata.uid` and `metadata.resourceVersion`.
    Update { object: Value },
    /// Takes over all fields of an existing object: reads it, removes the other owners of `spec` and applies `object`
    /// with force. If `object` contains `metadata.uid`, the existing object must have this UID and `resourceVersion`.
    Adopt { object: Value },
    /// Deletes the object with background propagation.
    Delete { precondition: Precondition },
    /// Removes the marks and keeps the object.
    Release { precondition: Precondition },
    /// Counts the pods of a workload that the scheduler cannot place.
    CountUnschedulable { selector: String },
    /// Lists objects in a namespace that the federation did not create.
    FindForeignObjects,
}

/// Request to the federation API.
#[derive(Debug, Clone, PartialEq)]
pub enum FederationRequest {
    /// Replaces `metadata.finalizers` and merges `annotations`.
    SetMetadata { precondition: Precondition, finalizers: Vec<String>, annotations: Vec<(&'static str, String)> },
    /// Merges `status` into the status of the object.
    SetStatus { precondition: Precondition, status: Value },
    /// Creates or replaces a ConfigMap of the controller.
    Store { object: Value },
    /// Deletes a ConfigMap of the controller.
    Forget,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Request {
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
        let found = (!self.foreign.is_empty()).then(|| format!("it contains {}", self.foreign.join(", ")));
        let gaps = (!self.gaps.is_empty())
            .then(|| format!("the search for foreign objects is incomplete: {}", self.gaps.join(", ")));
        found.into_iter().chain(gaps).reduce(|found, gaps| format!("{found}; {gaps}"))
    }
}

/// Failed request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// No answer: connection error, timeout, or 5xx without a permanent reason.
    Unreachable(String),
    /// 409 on creation, or the object to adopt is being deleted.
    Exists,
    /// 409 or 404 on a change: the object has changed since it was read. After an adoption, the object may be missing.
    Stale,
    /// 404 on creation: the namespace is missing.
    NoNamespace,
    /// 403 on creation because the namespace is being deleted.
    NamespaceTerminating,
    /// 422 because a node port is taken, or the range is exhausted.
    NodePort(String),
    /// 403 of a quota or admission plugin, 422, or 500 because the member does not know a field.
    Rejected { reason: FailureReason, message: String },
    /// 429.
    Throttled,
}

/// Reason of a rejected request, as shown in conditions and Events.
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
    pub key: ObjectKey,
    pub uid: Arc<str>,
    pub is_warning: bool,
    /// CamelCase, such as `AlreadyExists`.
    pub reason: String,
    pub message: String,
}
