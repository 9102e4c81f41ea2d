//! Errors of requests to an API server, classified by what can remedy them.

use std::error::Error as _;
use std::time::Duration;
use std::{fmt, io};

use ::kube::client::AuthError;
use serde::Deserialize;

use crate::source::kube::encoding::EncodedObject;
use crate::source::kube::list::ListError;
use crate::source::kube::watch::EventError;
use crate::source::kube::{plugin, protobuf};
use crate::source::status::ErrorReason;

/// Length limit for texts from other systems in log messages.
const MAX_MESSAGE_CHARS: usize = 200;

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
    #[error("status {}", .0)]
    Status(StatusError),
    #[error("{0}")]
    List(#[from] ListError),
    #[error("{0}")]
    Event(#[from] EventError),
    #[error("expected {expected}, got {got:?}")]
    Unexpected { expected: &'static str, got: String },
    #[error("expected {expected}, got {got:?}")]
    ListType { expected: String, got: String },
    #[error("the watch ended without an event or a bookmark")]
    EmptyWatch,
    #[error("resourceVersion {got} is older than the latest known ({known})")]
    OlderVersion { known: String, got: String },
    #[error(
        "the API server belongs to another cluster (UID {got}, expected {known}); to accept it, change the cluster's entry \
         or kubeconfig and reload, or delete its snapshot and restart"
    )]
    OtherCluster { known: String, got: String },
    #[error("the API server belongs to the same cluster as {other} (UID {uid})")]
    DuplicateCluster { other: String, uid: String },
    #[error("the API server (UID {uid}) is not confirmed as this cluster; `signpost status` shows the reason")]
    UnconfirmedCluster { uid: String },
    #[error("more than {limit} objects")]
    TooManyObjects { limit: u32 },
}

/// Response with an error status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusError {
    pub code: u16,
    pub message: String,
    pub retry_after: Option<Duration>,
}

impl fmt::Display for StatusError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.message)
    }
}

impl ApiError {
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
            ApiError::List(_) | ApiError::ListType { .. } | ApiError::Event(_) | ApiError::Unexpected { .. } => {
                ErrorReason::Protocol
            }
            ApiError::EmptyWatch => ErrorReason::Silent,
            ApiError::OlderVersion { .. } => ErrorReason::TimeTravel,
            ApiError::OtherCluster { .. } | ApiError::DuplicateCluster { .. } | ApiError::UnconfirmedCluster { .. } => {
                ErrorReason::Identity
            }
            ApiError::TooManyObjects { .. } => ErrorReason::Limit,
        }
    }

    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            ApiError::Status(status) => status.retry_after,
            _ => None,
        }
    }

    /// Returns the part of the client that must be renewed before a new attempt can succeed.
    pub(super) fn needed_renewal(&self) -> Renewal {
        match self {
            ApiError::Credentials(_) | ApiError::Tls(_) => Renewal::Credentials,
            ApiError::Status(status) if status.code == 401 => Renewal::Credentials,
            ApiError::Connect(_) | ApiError::Timeout { .. } => Renewal::Connections,
            _ => Renewal::Unneeded,
        }
    }

    pub fn is_gone(&self) -> bool {
        matches!(self, ApiError::Status(status) if status.code == 410)
    }
}

/// Part of a client that is renewed after an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Renewal {
    Unneeded,
    Connections,
    Credentials,
}

/// Builds an error from the `Status` object in `body`. Other bodies, such as a proxy's error page, become the
/// message. `code` is 0 if the error came as a watch event.
pub fn status_error(code: u16, retry_after: Option<Duration>, body: EncodedObject<'_>) -> StatusError {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct StatusBody {
        message: String,
        code: u16,
        details: Option<StatusDetails>,
    }
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    struct StatusDetails {
        retry_after_seconds: u64,
    }
    let (text, body_code, seconds) = match body {
        EncodedObject::Json(body) => {
            let StatusBody { message, code, details } = serde_json::from_slice(body).unwrap_or_default();
            (message, code, details.unwrap_or_default().retry_after_seconds)
        }
        EncodedObject::Protobuf(body) => protobuf::decode_status(body).unwrap_or_default(),
    };
    let message = if text.is_empty() { body.lossy_text() } else { text.into() };
    let body_retry_after = (seconds > 0).then(|| Duration::from_secs(seconds));
    StatusError {
        code: if code == 0 { body_code } else { code },
        message: shorten(message.trim()),
        retry_after: retry_after.or(body_retry_after),
    }
}

/// Parses `Retry-After` in seconds. API servers do not send the date format.
pub(super) fn retry_after(headers: &http::HeaderMap) -> Option<Duration> {
    let seconds = headers.get(http::header::RETRY_AFTER)?.to_str().ok()?.trim().parse().ok()?;
    Some(Duration::from_secs(seconds))
}

/// Prepares a text from another system for a log message: first line only, no control characters, limited length.
pub fn shorten(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default();
    line.chars().filter(|c| !c.is_control()).take(MAX_MESSAGE_CHARS).collect()
}

pub(super) fn classify_error(error: &::kube::Error, subject: &'static str) -> ApiError {
    // The innermost cause is the specific one. The outer errors only say that a request failed.
    let mut text = error.to_string();
    let mut is_tls_error = false;
    let mut source = error.source();
    while let Some(cause) = source {
        text = cause.to_string();
        if let Some(io) = cause.downcast_ref::<io::Error>() {
            match io.kind() {
                io::ErrorKind::TimedOut => return ApiError::Timeout { subject },
                // The TLS layer uses this kind for invalid data. Sockets never return it.
                io::ErrorKind::InvalidData => is_tls_error = true,
                _ => {}
            }
        }
        source = cause.source();
    }
    match error {
        ::kube::Error::Auth(error) => ApiError::Credentials(plugin_error_text(error)),
        _ if is_tls_error => ApiError::Tls(shorten(&text)),
        _ => ApiError::Connect(shorten(&text)),
    }
}

/// Describes a plugin's error with its message, but without its output, which may contain a token.
pub(super) fn plugin_error_text(error: &AuthError) -> String {
    match error {
        AuthError::AuthExecRun { cmd, out } => {
            let message = plugin::PluginMessage::from_bytes(&out.stderr).text();
            let message = message.map(|text| format!(": {text}")).unwrap_or_default();
            shorten(&format!("{cmd} ended with {}", out.status)) + &message
        }
        AuthError::AuthExecParse(_) => "the credential plugin printed no valid ExecCredential".to_owned(),
        other => shorten(&other.to_string()),
    }
}
