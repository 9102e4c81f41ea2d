//! Meaning of failed requests.

use kube::core::Status;
use kube::core::response::reason;
use signpost_core::text::clip;
use signpost_kube::root_cause;

use crate::request::{Failure, FailureReason};

/// Longest text in a [`Failure`], in bytes. Conditions and Events contain it, and Events allow 1024 bytes.
const MAX_MESSAGE: usize = 800;
/// Number of bytes that are kept from the end of a longer text.
const MESSAGE_END: usize = 100;
/// Parts of API server error messages that identify a problem with a Service's node port or health-check node port. Source:
/// pkg/registry/core/service in Kubernetes.
const NODE_PORT_MESSAGES: [&str; 4] = [
    "provided port is already allocated",
    "provided port is not in the valid range",
    "failed to allocate a nodePort",
    "failed to allocate a HealthCheck NodePort",
];

/// Purpose of a request, which determines the meaning of status codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Create,
    /// Any request that concerns an existing object.
    Change,
}

/// Reports whether the API server answered that the object does not exist. A 404 from another server, such as a proxy, does
/// not count: its `Status` has another `reason`.
pub fn is_missing(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == 404 && status.reason == reason::NOT_FOUND)
}

/// Converts the error of a Kubernetes request into the `Failure` that the controller acts on.
pub fn classify(error: &kube::Error, operation: Operation) -> Failure {
    match error {
        kube::Error::Api(status) => classify_status(status, operation),
        kube::Error::BuildRequest(error) => rejected(FailureReason::Invalid, &error.to_string()),
        _ => Failure::Unreachable(shorten(&root_cause(error))),
    }
}

fn classify_status(status: &Status, operation: Operation) -> Failure {
    let message = status.message.as_str();
    let kind = status.details.as_ref().map_or("", |details| &details.kind);
    let causes = status.details.as_ref().map_or(&[][..], |details| &details.causes);

    // Admission webhooks choose the status code and the reason of a rejection.
    if message.contains("admission webhook") && message.contains("denied the request") {
        return rejected(FailureReason::Forbidden, message);
    }
    match status.code {
        429 => return Failure::Throttled,
        401 => {
            return Failure::Unreachable("the API server does not accept the credentials (401 Unauthorized)".into());
        }
        // Proxies and load balancers answer with their own pages, for which `kube` invents a reason.
        code if !status.reason.is_empty() && !reason::is_known(&status.reason) => {
            return Failure::Unreachable(shorten(&format!("unexpected response {code}: {message}")));
        }
        _ => {}
    }
    // These errors have the status code 422 or 500.
    if NODE_PORT_MESSAGES.into_iter().any(|text| message.contains(text)) {
        return Failure::NodePort(shorten(message));
    }
    if message.contains("field not declared in schema") {
        return rejected(FailureReason::UnknownField, message);
    }
    // An API server accepts some objects in a creation but never in an apply, such as a container with the same port twice.
    if message.contains("failed to create typed patch object") {
        return rejected(FailureReason::Invalid, message);
    }
    match (status.code, operation) {
        (403, _) if causes.iter().any(|cause| cause.reason == "NamespaceTerminating") => Failure::NamespaceTerminating,
        (403, _) if message.contains("exceeded quota") => rejected(FailureReason::QuotaExceeded, message),
        // The API server has just started.
        (403, _) if message.contains("not yet ready to handle request") => Failure::Throttled,
        (403, _) => rejected(FailureReason::Forbidden, message),
        (404, Operation::Create) if kind == "namespaces" => Failure::NoNamespace,
        (404, Operation::Change) => Failure::Stale,
        // Concurrent requests changed the usage of a quota.
        (409, _) if kind == "resourcequotas" => Failure::Throttled,
        (409, Operation::Create) => Failure::Exists,
        (409, Operation::Change) => Failure::Stale,
        // The object was replaced by another one with the same name.
        (422, Operation::Change) if causes.iter().any(|cause| cause.field == "metadata.uid") => Failure::Stale,
        // The API server works, but cannot accept this object now.
        (500, _) if message.contains("failed calling webhook") || message.contains("failed to allocate") => {
            rejected(FailureReason::Forbidden, message)
        }
        (408 | 410, _) => Failure::Unreachable(shorten(message)),
        (400..=499, _) => rejected(FailureReason::Invalid, message),
        _ => Failure::Unreachable(shorten(message)),
    }
}

fn rejected(reason: FailureReason, message: &str) -> Failure {
    Failure::Rejected { reason, message: shorten(message) }
}

fn shorten(message: &str) -> String {
    // A validation error quotes the whole value before it gives the reason, so the end stays.
    let (start, end) = message.split_at(message.ceil_char_boundary(message.len().saturating_sub(MESSAGE_END)));
    clip(start, MAX_MESSAGE - end.len()) + end
}

#[cfg(test)]
mod tests;
