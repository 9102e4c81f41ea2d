//! Errors of requests to an API server, classified by what can remedy them.

use std::error::Error;
use std::time::Duration;
use std::{io, iter};

use crate::plugin::describe_auth_error;
use crate::text::{root_cause, shorten};

/// Failed request to an API server. The objects from earlier lists and watches stay in use.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApiError {
    #[error("credentials: {0}")]
    Credentials(String),
    #[error("connection failed: {0}")]
    Connect(String),
    #[error("TLS error: {0}")]
    Tls(String),
    #[error("timeout while waiting for {subject}")]
    Timeout { subject: &'static str },
    #[error("connection lost during the response: {0}")]
    Truncated(String),
    #[error("status {0}")]
    Status(StatusError),
    /// Response that violates the Kubernetes API. A list with such an error is never treated as an empty list.
    #[error("{0}")]
    Protocol(String),
    #[error("the watch ended without an event or a bookmark")]
    EmptyWatch,
    #[error("resourceVersion {got} is older than the latest known ({known})")]
    OlderVersion { known: String, got: String },
    #[error(
        "the API server belongs to another cluster (UID {got}, expected {known}); to accept it, change the cluster's \
         kubeconfig and reload, or discard its snapshot (docs/operations.md)"
    )]
    OtherCluster { known: String, got: String },
    #[error("the API server belongs to the same cluster as {other} (UID {uid})")]
    DuplicateCluster { other: String, uid: String },
    #[error("the API server (UID {uid}) is not confirmed as this cluster; `signpost status` shows the reason")]
    UnconfirmedCluster { uid: String },
    #[error("more than {limit} objects")]
    TooManyObjects { limit: usize },
}

/// Response or watch event with an error status.
#[derive(Debug, Clone, Default, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct StatusError {
    pub code: u16,
    pub message: String,
    pub retry_after: Option<Duration>,
}

/// Class of an error because of which a cluster's objects cannot be read. Logs and metrics show it as `reason`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, strum::IntoStaticStr, strum::VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum ErrorReason {
    /// The directory of a cluster that is read from manifests does not exist or is not readable.
    Directory,
    /// The connection failed: refused, reset, no route or unknown host.
    Connect,
    /// The TLS handshake failed, for example because a certificate has expired.
    Tls,
    Timeout,
    /// HTTP status 401.
    Unauthorized,
    /// HTTP status 403.
    Forbidden,
    /// HTTP status 404 for a resource that existed before.
    NotFound,
    /// HTTP status 410: the requested resourceVersion is no longer available.
    Gone,
    /// HTTP status 429.
    Throttled,
    /// HTTP status 5xx.
    Server,
    /// HTTP error status that no other variant covers.
    Status,
    /// The response violates the Kubernetes API.
    Protocol,
    /// A watch ended without an event or bookmark.
    Silent,
    /// A list has an older resourceVersion than data received before from the same API server.
    TimeTravel,
    /// The API server belongs to another cluster than before, or two configured names refer to the same cluster.
    Identity,
    /// The cluster has more objects than the limit.
    Limit,
    /// Credentials could not be read or obtained.
    Credentials,
}

impl ErrorReason {
    pub const ALL: &[ErrorReason] = <ErrorReason as strum::VariantArray>::VARIANTS;

    /// Returns the value of the label `reason`.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

impl ApiError {
    /// Returns the error for a response with other content than `expected`.
    pub fn unexpected(expected: &str, got: &str) -> ApiError {
        ApiError::Protocol(format!("expected {expected}, got {:?}", shorten(got)))
    }

    /// Classifies an error of the HTTP client. `subject` names the awaited response, such as "a list".
    pub(crate) fn from_transport(error: &kube::Error, subject: &'static str) -> ApiError {
        match error {
            _ if has_cause(error, io::ErrorKind::TimedOut) => ApiError::Timeout { subject },
            kube::Error::Auth(error) => ApiError::Credentials(describe_auth_error(error)),
            // The TLS layer uses this kind for invalid data. Sockets never return it.
            _ if has_cause(error, io::ErrorKind::InvalidData) => ApiError::Tls(shorten(&root_cause(error))),
            _ => ApiError::Connect(shorten(&root_cause(error))),
        }
    }

    pub fn reason(&self) -> ErrorReason {
        match self {
            ApiError::Credentials(_) => ErrorReason::Credentials,
            ApiError::Connect(_) | ApiError::Truncated(_) => ErrorReason::Connect,
            ApiError::Tls(_) => ErrorReason::Tls,
            ApiError::Timeout { .. } => ErrorReason::Timeout,
            ApiError::Status(status) => match status.code {
                401 => ErrorReason::Unauthorized,
                403 => ErrorReason::Forbidden,
                404 => ErrorReason::NotFound,
                410 => ErrorReason::Gone,
                429 => ErrorReason::Throttled,
                500..=599 => ErrorReason::Server,
                _ => ErrorReason::Status,
            },
            ApiError::Protocol(_) => ErrorReason::Protocol,
            ApiError::EmptyWatch => ErrorReason::Silent,
            ApiError::OlderVersion { .. } => ErrorReason::TimeTravel,
            ApiError::OtherCluster { .. } | ApiError::DuplicateCluster { .. } | ApiError::UnconfirmedCluster { .. } => {
                ErrorReason::Identity
            }
            ApiError::TooManyObjects { .. } => ErrorReason::Limit,
        }
    }

    /// Returns the HTTP status code with which the API server rejected the request.
    pub fn code(&self) -> Option<u16> {
        if let ApiError::Status(status) = self { Some(status.code) } else { None }
    }

    /// Returns the delay that the API server requested with `Retry-After`.
    pub fn retry_after(&self) -> Option<Duration> {
        if let ApiError::Status(status) = self { status.retry_after } else { None }
    }

    /// Reports whether a watch can be resumed at its last resourceVersion after this error.
    pub fn permits_resume(&self) -> bool {
        match self {
            ApiError::Credentials(_)
            | ApiError::Connect(_)
            | ApiError::Tls(_)
            | ApiError::Timeout { .. }
            | ApiError::Truncated(_)
            | ApiError::OtherCluster { .. }
            | ApiError::UnconfirmedCluster { .. }
            | ApiError::DuplicateCluster { .. } => true,
            // Any other status means that the server rejects the version, usually with 410 Gone.
            ApiError::Status(status) => matches!(status.code, 401 | 403 | 408 | 429 | 500..=599),
            ApiError::EmptyWatch
            | ApiError::OlderVersion { .. }
            | ApiError::Protocol(_)
            | ApiError::TooManyObjects { .. } => false,
        }
    }
}

/// Reports whether one of the causes of `error` is an I/O error of this kind.
fn has_cause(error: &kube::Error, kind: io::ErrorKind) -> bool {
    let mut causes = iter::successors(error.source(), |&cause| cause.source());
    causes.any(|cause| cause.downcast_ref().map(io::Error::kind) == Some(kind))
}
