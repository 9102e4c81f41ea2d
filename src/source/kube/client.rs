//! Client for one API server: credentials, connections, and requests with classified errors.

mod forward;

use std::error::Error as _;
use std::fmt;
use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ::kube::client::{AuthError, Body, ClientBuilder};
use ::kube::config::{Config, InClusterError, KubeConfigOptions, Kubeconfig, KubeconfigError};
use http_body_util::BodyExt;
use jiff::Timestamp;
use serde::Deserialize;
use signpost_core::settings;
use tokio::time::{Instant, timeout, timeout_at};

pub use self::forward::connect;
use super::Timing;
use super::encoding::{EncodedObject, Encoding};
use super::list::{JsonListDecoder, ListError, ListHead};
use super::watch::EventError;
use super::{plugin, protobuf};
use crate::source::status::ErrorReason;

/// Path of the namespace whose UID identifies the cluster.
const IDENTITY_PATH: &str = "/api/v1/namespaces/kube-system";

/// Size limit for small response bodies: errors, and single objects.
const MAX_SMALL_BODY_BYTES: usize = 256 << 10;
/// Length limit for texts from other systems in log messages.
const MAX_MESSAGE_CHARS: usize = 200;

/// Error in a cluster's credentials that requires action by the operator. Each message is one sentence that
/// says where to look.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    #[error("cluster {cluster}: kubeconfig {}: {problem}", file.display())]
    Kubeconfig { cluster: String, file: PathBuf, problem: String },
    #[error("cluster {cluster}: kubeconfig {} has no context {context:?} (available: {available})", file.display())]
    NoContext { cluster: String, file: PathBuf, context: String, available: String },
    #[error(
        "cluster {cluster}: kubeconfig {} has no current-context: set `context` in the cluster's entry",
        file.display()
    )]
    NoCurrentContext { cluster: String, file: PathBuf },
    #[error("cluster {cluster}: kubeconfig {}, context {context:?}: {problem}", file.display())]
    Context { cluster: String, file: PathBuf, context: String, problem: String },
    #[error("cluster {cluster}: not in a pod with a service account: {problem}")]
    InCluster { cluster: String, problem: String },
    /// Invalid kubeconfig in a Secret. The message contains no details, because they could reveal the
    /// Secret's content.
    #[error("cluster {cluster}: the kubeconfig in its Secret is invalid")]
    RegisteredKubeconfig { cluster: String },
    #[error("cluster {cluster}: its Secret has not been read yet")]
    SecretNotRead { cluster: String },
    #[error("cluster {cluster} is read from manifests and has no API server")]
    NoApi { cluster: String },
}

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
            ApiError::List(_) | ApiError::Event(_) | ApiError::Unexpected { .. } => ErrorReason::Protocol,
            ApiError::EmptyWatch => ErrorReason::Silent,
            ApiError::OlderVersion { .. } => ErrorReason::TimeTravel,
            ApiError::OtherCluster { .. } | ApiError::DuplicateCluster { .. } => ErrorReason::Identity,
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
    fn needed_renewal(&self) -> Renewal {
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
enum Renewal {
    Unneeded,
    Connections,
    Credentials,
}

/// Error of all requests until the credential plugin has run.
const PLUGIN_NOT_RUN: &str = "the credential plugin has not run yet";

/// Client for one cluster's API server.
pub struct ApiClient {
    cluster: String,
    source: settings::ClusterSource,
    timing: Timing,
    /// True while a client is being built. The command of an `auth-provider` cannot be stopped, so only one
    /// build runs at a time.
    is_building: Arc<AtomicBool>,
    /// Lock for renewals. Tasks that need a new client at the same time wait for the same one.
    renewal_lock: tokio::sync::Mutex<()>,
    state: Mutex<ClientState>,
}

/// Client in use, and its origin.
struct ClientState {
    /// Number of the client. When many requests fail at the same time, only the first failure leads to a new client.
    generation: u64,
    client: Result<::kube::Client, ApiError>,
    /// True if the credential comes from a plugin.
    has_plugin: bool,
    /// Time to run the plugin again; `None` if the credential is valid until the server rejects it.
    renew_at: Option<Instant>,
}

impl ApiClient {
    /// Loads the credentials and builds a client. All files must be valid. No request is sent, and no
    /// credential plugin runs, because a plugin can take long.
    pub async fn new(cluster: &settings::ClusterConfig, timing: Timing) -> Result<ApiClient, SourceError> {
        ApiClient::from_source(cluster.name.as_str(), &cluster.source, timing).await
    }

    /// Does the same as [`new`](ApiClient::new) for any source. `name` identifies the API server in messages.
    pub async fn from_source(
        name: &str,
        source: &settings::ClusterSource,
        timing: Timing,
    ) -> Result<ApiClient, SourceError> {
        let name = name.to_owned();
        let is_building = Arc::new(AtomicBool::new(false));
        let (config, _) = load_config(&name, source).await?;
        let state = if has_plugin(&config) {
            let client = Err(ApiError::Credentials(PLUGIN_NOT_RUN.to_owned()));
            ClientState { generation: 0, client, has_plugin: true, renew_at: None }
        } else {
            build_client(&name, source, timing, &is_building).await?
        };
        let state = Mutex::new(state);
        Ok(ApiClient {
            cluster: name,
            source: source.clone(),
            timing,
            is_building,
            renewal_lock: tokio::sync::Mutex::default(),
            state,
        })
    }

    /// Runs the credential plugin if the cluster has one and it has not run yet.
    pub async fn fetch_first_credential(&self) {
        let (generation, client) = self.current_client();
        if let (0, Err(error @ ApiError::Credentials(_))) = (generation, client) {
            self.renew(0, &error).await;
        }
    }

    /// Returns a client with default timeouts whose credential plugin has run.
    pub async fn open(cluster: &settings::ClusterConfig) -> Result<ApiClient, ApiError> {
        let client = ApiClient::new(cluster, Timing::default()).await;
        let client = client.map_err(|error| ApiError::Credentials(error.to_string()))?;
        client.fetch_first_credential().await;
        Ok(client)
    }

    pub fn timing(&self) -> &Timing {
        &self.timing
    }

    fn current_client(&self) -> (u64, Result<::kube::Client, ApiError>) {
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        (state.generation, state.client.clone())
    }

    /// Returns the number of the current client, to be passed to [`ApiClient::renew`] if a later request fails.
    pub fn generation(&self) -> u64 {
        self.current_client().0
    }

    /// Replaces the client `failed_generation` if that may help after `error`. The credentials are loaded again,
    /// because a certificate may have been renewed. All connections are replaced, because a request on a dead
    /// connection ends with another timeout. A credential plugin does not run just for new connections.
    pub async fn renew(&self, failed_generation: u64, error: &ApiError) {
        let _lock = self.renewal_lock.lock().await;
        let has_plugin = {
            let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
            if state.generation != failed_generation {
                return;
            }
            state.has_plugin
        };
        match error.needed_renewal() {
            Renewal::Unneeded => return,
            Renewal::Connections if has_plugin => return,
            Renewal::Connections | Renewal::Credentials => {}
        }
        let renewed = match build_client(&self.cluster, &self.source, self.timing, &self.is_building).await {
            Ok(renewed) => renewed,
            // The file is being replaced or was damaged after the start. The current client may still work.
            Err(error) => {
                tracing::warn!(
                    cluster = %self.cluster,
                    error = error.to_string(),
                    "cannot reload credentials, keeping the current ones"
                );
                return;
            }
        };
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        *state = ClientState { generation: failed_generation + 1, ..renewed };
    }

    /// Returns the client after renewing an expired credential.
    async fn valid_client(&self) -> Result<::kube::Client, ApiError> {
        let expired = {
            let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
            state.renew_at.filter(|&at| at <= Instant::now()).map(|_| state.generation)
        };
        if let Some(generation) = expired {
            self.renew(generation, &ApiError::Credentials("the credential has expired".to_owned())).await;
        }
        self.current_client().1
    }

    /// Returns the server's time from the `Date` header of any response except 401, or `None` without this header.
    pub async fn server_time(&self, time_limit: Duration) -> Result<Option<Timestamp>, ApiError> {
        let subject = "a response";
        let client = self.valid_client().await?;
        let request =
            http::Request::get(IDENTITY_PATH).header(http::header::ACCEPT, "application/json").body(Body::empty());
        let request = request.map_err(|e| ApiError::Unexpected { expected: "a path", got: e.to_string() })?;
        let response = match timeout(time_limit, client.send(request)).await {
            Err(_) => return Err(ApiError::Timeout { subject }),
            Ok(Err(error)) => return Err(classify_error(&error, subject)),
            Ok(Ok(response)) => response,
        };
        if response.status() == http::StatusCode::UNAUTHORIZED {
            return Err(ApiError::Status(status_error(401, None, EncodedObject::Json(b""))));
        }
        let date = response.headers().get(http::header::DATE).and_then(|date| date.to_str().ok());
        Ok(date.and_then(|date| jiff::fmt::rfc2822::parse(date).ok()).map(|date| date.timestamp()))
    }

    /// Sends a GET request and returns the body of a 200 response. `time_limit` limits the time until the
    /// headers arrive.
    pub async fn get(&self, path: &str, subject: &'static str, time_limit: Duration) -> Result<ResponseBody, ApiError> {
        self.get_accepting(path, Encoding::JSON, subject, time_limit).await
    }

    /// Does the same as [`get`](ApiClient::get) with another `Accept` header.
    pub async fn get_accepting(
        &self,
        path: &str,
        accept: &'static str,
        subject: &'static str,
        time_limit: Duration,
    ) -> Result<ResponseBody, ApiError> {
        let request = http::Request::get(path).header(http::header::ACCEPT, accept).body(Body::empty());
        self.request(request, |status| status == http::StatusCode::OK, subject, time_limit).await
    }

    /// Sends a request and returns the response body if `is_success` accepts the status.
    async fn request(
        &self,
        request: http::Result<http::Request<Body>>,
        is_success: fn(http::StatusCode) -> bool,
        subject: &'static str,
        time_limit: Duration,
    ) -> Result<ResponseBody, ApiError> {
        let client = self.valid_client().await?;
        let request = request.map_err(|e| ApiError::Unexpected { expected: "a path", got: e.to_string() })?;
        let response = match timeout(time_limit, client.send(request)).await {
            Err(_) => return Err(ApiError::Timeout { subject }),
            Ok(Err(error)) => return Err(classify_error(&error, subject)),
            Ok(Ok(response)) => response,
        };
        let (head, body) = response.into_parts();
        let body = ResponseBody { body, encoding: Encoding::from_headers(&head.headers), subject };
        if is_success(head.status) {
            return Ok(body);
        }
        // The status is sufficient for the error. The body only improves the message.
        let body = body.read_all(Instant::now() + self.timing.request_timeout).await.unwrap_or_default();
        Err(ApiError::Status(status_error(
            head.status.as_u16(),
            retry_after(&head.headers),
            EncodedObject::detect(&body),
        )))
    }

    /// Sends a request that changes an object. `time_limit` limits the time until the headers arrive.
    pub async fn send(&self, verb: Verb, path: &str, body: Vec<u8>, time_limit: Duration) -> Result<(), ApiError> {
        let (method, content_type) = match verb {
            Verb::Create => (http::Method::POST, "application/json"),
            Verb::Patch => (http::Method::PATCH, "application/merge-patch+json"),
            Verb::Delete => (http::Method::DELETE, "application/json"),
        };
        let request = http::Request::builder()
            .method(method)
            .uri(path)
            .header(http::header::CONTENT_TYPE, content_type)
            // The response would contain the whole object. Its metadata is enough.
            .header(http::header::ACCEPT, "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1")
            .body(Body::from(body));
        let response = self.request(request, |status| status.is_success(), "a write response", time_limit).await?;
        // The connection can only be reused after the whole body was read.
        let _ = response.read_all(Instant::now() + self.timing.request_timeout).await;
        Ok(())
    }

    /// Applies `merge` to an object, or creates it from `new` if it does not exist.
    pub async fn create_or_patch(
        &self,
        collection: &str,
        name: &str,
        merge: &[u8],
        new: &[u8],
        time_limit: Duration,
    ) -> Result<(), ApiError> {
        match self.send(Verb::Patch, &format!("{collection}/{name}"), merge.to_vec(), time_limit).await {
            Err(ApiError::Status(status)) if status.code == 404 => {
                self.send(Verb::Create, collection, new.to_vec(), time_limit).await
            }
            other => other,
        }
    }

    /// Returns the current resourceVersion of the cluster. `collection` is the path of a namespaced
    /// collection or of a cluster-scoped kind. The request selects a single name, so the API server reads
    /// only that object, which most likely does not exist.
    pub async fn latest_version(&self, collection: &str) -> Result<String, ApiError> {
        let (head, _) = self.list_one(collection, "no-such-object", "a resourceVersion").await?;
        Ok(head.resource_version)
    }

    /// Reports whether an object exists. This needs only the permission to list its kind.
    pub async fn has_object(&self, collection: &str, name: &str) -> Result<bool, ApiError> {
        let (_, object) = self.list_one(collection, name, "an object").await?;
        Ok(object.is_some())
    }

    /// Returns the UID of an object, or `None` if it does not exist. This needs only the permission to list its
    /// kind.
    pub async fn object_uid(&self, collection: &str, name: &str) -> Result<Option<String>, ApiError> {
        #[derive(Deserialize)]
        struct AnyObject {
            metadata: AnyMeta,
        }
        #[derive(Deserialize)]
        struct AnyMeta {
            uid: String,
        }
        let (_, object) = self.list_one(collection, name, "the UID of an object").await?;
        let Some(object) = object else { return Ok(None) };
        let invalid = |error: serde_json::Error| ListError::Object { index: 0, problem: error.to_string() };
        let object: AnyObject = serde_json::from_slice(&object).map_err(invalid)?;
        Ok(Some(shorten(&object.metadata.uid)))
    }

    /// Lists only the object with this name. Returns the head of the list, and the object in JSON if it exists.
    async fn list_one(
        &self,
        collection: &str,
        name: &str,
        subject: &'static str,
    ) -> Result<(ListHead, Option<Vec<u8>>), ApiError> {
        let deadline = Instant::now() + self.timing.request_timeout;
        let path = format!("{collection}?fieldSelector=metadata.name%3D{}", encode_query(name));
        let body = self.get(&path, subject, self.timing.request_timeout).await?.read_all(deadline).await?;
        let (mut decoder, mut object) = (JsonListDecoder::default(), None);
        decoder.feed(&body, &mut |raw: &[u8]| {
            object = Some(raw.to_vec());
            Ok(())
        })?;
        Ok((decoder.finish()?, object))
    }

    /// Returns the UID of the namespace kube-system.
    pub async fn cluster_uid(&self) -> Result<String, ApiError> {
        #[derive(Deserialize)]
        struct NamespaceObject {
            metadata: NamespaceMeta,
        }
        #[derive(Deserialize)]
        struct NamespaceMeta {
            name: String,
            uid: String,
        }
        const SUBJECT: &str = "the namespace kube-system";
        let deadline = Instant::now() + self.timing.request_timeout;
        let response = self.get(IDENTITY_PATH, SUBJECT, self.timing.request_timeout).await?;
        let body = response.read_all(deadline).await?;
        match serde_json::from_slice::<NamespaceObject>(&body) {
            Ok(NamespaceObject { metadata }) if metadata.name == "kube-system" && !metadata.uid.is_empty() => {
                Ok(shorten(&metadata.uid))
            }
            _ => Err(ApiError::Unexpected { expected: SUBJECT, got: shorten(&String::from_utf8_lossy(&body)) }),
        }
    }
}

/// Type of a request that changes an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    /// Creates an object that must not exist.
    Create,
    /// Changes an existing object by a JSON merge patch (RFC 7396).
    Patch,
    /// Deletes an existing object. The request has no body.
    Delete,
}

/// Response body, read in chunks.
pub struct ResponseBody {
    body: Body,
    encoding: Encoding,
    subject: &'static str,
}

impl ResponseBody {
    pub fn encoding(&self) -> Encoding {
        self.encoding
    }

    /// Returns the next chunk, or `None` at the regular end of the body.
    pub async fn next_chunk(
        &mut self,
        deadline: Instant,
    ) -> Result<Option<impl Deref<Target = [u8]> + use<>>, ApiError> {
        loop {
            match timeout_at(deadline, self.body.frame()).await {
                Err(_) => return Err(ApiError::Timeout { subject: self.subject }),
                Ok(None) => return Ok(None),
                Ok(Some(Err(error))) => {
                    return Err(match classify_error(&error, self.subject) {
                        ApiError::Connect(text) => ApiError::Truncated(text),
                        other => other,
                    });
                }
                // Other frames are trailers, which are ignored.
                Ok(Some(Ok(frame))) => {
                    if let Ok(data) = frame.into_data() {
                        return Ok(Some(data));
                    }
                }
            }
        }
    }

    async fn read_all(mut self, deadline: Instant) -> Result<Vec<u8>, ApiError> {
        let mut all = Vec::new();
        while let Some(chunk) = self.next_chunk(deadline).await? {
            if all.len() + chunk.len() > MAX_SMALL_BODY_BYTES {
                return Err(ApiError::Unexpected {
                    expected: self.subject,
                    got: "a response that is too long".to_owned(),
                });
            }
            all.extend_from_slice(&chunk);
        }
        Ok(all)
    }
}

/// Encodes `text` as the value of a query parameter: all but unreserved characters are escaped (RFC 3986
/// section 2.3).
pub fn encode_query(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~') {
            escaped.push(char::from(byte));
        } else {
            escaped.push_str(&format!("%{byte:02X}"));
        }
    }
    escaped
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
fn retry_after(headers: &http::HeaderMap) -> Option<Duration> {
    let seconds = headers.get(http::header::RETRY_AFTER)?.to_str().ok()?.trim().parse().ok()?;
    Some(Duration::from_secs(seconds))
}

/// Prepares a text from another system for a log message: first line only, no control characters, limited length.
pub fn shorten(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default();
    line.chars().filter(|c| !c.is_control()).take(MAX_MESSAGE_CHARS).collect()
}

fn classify_error(error: &::kube::Error, subject: &'static str) -> ApiError {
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
fn plugin_error_text(error: &AuthError) -> String {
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

/// Loads the credentials and builds a client. An `Err` requires action by the operator. A failed plugin is
/// stored in the result instead, because it may succeed later.
async fn build_client(
    cluster: &str,
    source: &settings::ClusterSource,
    timing: Timing,
    is_building: &Arc<AtomicBool>,
) -> Result<ClientState, SourceError> {
    let (mut config, to_error) = load_config(cluster, source).await?;
    let has_plugin = has_plugin(&config);
    let state = |client, renew_at| Ok(ClientState { generation: 0, client, has_plugin, renew_at });
    let unavailable = |text: String| state(Err(ApiError::Credentials(text)), None);
    let mut renew_at = None;
    if plugin::uses_plugin(&config.auth_info) {
        match plugin::fetch_credential(&mut config.auth_info, timing.plugin_timeout).await {
            Ok(at) => renew_at = at,
            Err(problem) => return unavailable(problem),
        }
    }
    config.connect_timeout = Some(timing.request_timeout);
    config.write_timeout = Some(timing.request_timeout);
    config.read_timeout = Some(timing.read_timeout);
    // Otherwise, the idle time of a pooled connection counts towards the read timeout.
    config.reset_reader_on_write = true;
    // Retries are controlled by the cluster's own backoff.
    config.default_retry = false;
    if is_building.swap(true, Ordering::AcqRel) {
        return unavailable("the credential plugin of an earlier attempt is still running".to_owned());
    }
    // The command of an auth-provider blocks its thread, so it runs on a separate one and with a timeout.
    let build_flag = Arc::clone(is_building);
    let built = tokio::task::spawn_blocking(move || {
        let built = ClientBuilder::try_from(config).map(ClientBuilder::build);
        build_flag.store(false, Ordering::Release);
        built
    });
    match timeout(timing.plugin_timeout, built).await {
        Err(_) => unavailable(format!("the credential plugin did not end within {:?}", timing.plugin_timeout)),
        Ok(Err(panic)) => {
            is_building.store(false, Ordering::Release);
            unavailable(shorten(&panic.to_string()))
        }
        Ok(Ok(Ok(client))) => state(Ok(client), renew_at),
        Ok(Ok(Err(::kube::Error::Auth(error)))) if is_plugin_error(&error) => unavailable(plugin_error_text(&error)),
        Ok(Ok(Err(error))) => Err(to_error(shorten(&error.to_string()))),
    }
}

/// Reports whether a plugin failed while it ran, in contrast to an invalid file.
fn is_plugin_error(error: &AuthError) -> bool {
    matches!(
        error,
        AuthError::AuthExecStart(_)
            | AuthError::AuthExecRun { .. }
            | AuthError::AuthExecParse(_)
            | AuthError::AuthExec(_)
            | AuthError::ExecPluginFailed
    )
}

/// Client configuration, and a function that adds the context to errors that are found later.
type ClientConfig = (Config, Box<dyn Fn(String) -> SourceError + Send>);

async fn load_config(cluster: &str, source: &settings::ClusterSource) -> Result<ClientConfig, SourceError> {
    match source {
        settings::ClusterSource::Kubeconfig { file, context } => {
            load_kubeconfig(cluster, file, context.as_deref()).await
        }
        settings::ClusterSource::InCluster => load_in_cluster(cluster),
        settings::ClusterSource::Registered(Some(credentials)) => load_registered(cluster, credentials).await,
        settings::ClusterSource::Registered(None) => Err(SourceError::SecretNotRead { cluster: cluster.to_owned() }),
        settings::ClusterSource::Manifests { .. } => Err(SourceError::NoApi { cluster: cluster.to_owned() }),
    }
}

fn has_plugin(config: &Config) -> bool {
    config.auth_info.exec.is_some() || config.auth_info.auth_provider.is_some()
}

async fn load_kubeconfig(cluster: &str, file: &Path, context: Option<&str>) -> Result<ClientConfig, SourceError> {
    let (cluster, file) = (cluster.to_owned(), file.to_owned());
    let kubeconfig = Kubeconfig::read_from(&file).map_err(|error| {
        let problem = match &error {
            KubeconfigError::ReadConfig(io, _) => format!("cannot be read ({io}): check the path"),
            // The parser's message quotes the surrounding lines, which may contain tokens.
            KubeconfigError::Parse(yaml) => match yaml.location() {
                Some(at) => format!("not a valid kubeconfig: error at line {}, column {}", at.line(), at.column()),
                None => "not a valid kubeconfig".to_owned(),
            },
            other => shorten(&other.to_string()),
        };
        SourceError::Kubeconfig { cluster: cluster.clone(), file: file.clone(), problem }
    })?;
    let Some(context) = context.map(str::to_owned).or_else(|| kubeconfig.current_context.clone()) else {
        return Err(SourceError::NoCurrentContext { cluster, file });
    };
    let Some(selected) = kubeconfig.contexts.iter().find(|named| named.name == context) else {
        let contexts: Vec<&str> = kubeconfig.contexts.iter().map(|named| named.name.as_str()).collect();
        let available = if contexts.is_empty() { "none".to_owned() } else { shorten(&contexts.join(", ")) };
        return Err(SourceError::NoContext { cluster, file, context, available });
    };
    let selected = selected.context.clone().unwrap_or_default();
    let to_error = {
        let context = context.clone();
        move |problem: String| SourceError::Context {
            cluster: cluster.clone(),
            file: file.clone(),
            context: context.clone(),
            problem,
        }
    };
    // The kube crate would continue without credentials, and the server's 401 would not name the cause.
    if let Some(user) = selected.user.filter(|user| !user.is_empty())
        && !kubeconfig.auth_infos.iter().any(|named| named.name == user)
    {
        return Err(to_error(format!("its user {user:?} does not exist")));
    }
    let proxy = kubeconfig
        .clusters
        .iter()
        .find(|named| named.name == selected.cluster)
        .and_then(|named| named.cluster.as_ref()?.proxy_url.clone())
        .filter(|url| !url.is_empty());
    let options = KubeConfigOptions { context: Some(context), ..KubeConfigOptions::default() };
    let mut config = Config::from_custom_kubeconfig(kubeconfig, &options)
        .await
        .map_err(|error| to_error(shorten(&error.to_string())))?;
    // Only the proxy in the kubeconfig is used. The kube crate compares NO_PROXY with the proxy's name
    // instead of the server's, so HTTPS_PROXY from the environment would also apply to excluded clusters.
    config.proxy_url = match proxy {
        None => None,
        // The message omits the URL, because it may contain a password.
        Some(url) => Some(url.parse().map_err(|_| to_error("proxy-url is not a URL".to_owned()))?),
    };
    Ok((config, Box::new(to_error)))
}

/// Loads the kubeconfig from a Secret. `registration` has already removed references to files, plugins and proxies.
async fn load_registered(cluster: &str, credentials: &settings::Credentials) -> Result<ClientConfig, SourceError> {
    let cluster = cluster.to_owned();
    let to_error = move |_: String| SourceError::RegisteredKubeconfig { cluster: cluster.clone() };
    let kubeconfig =
        Kubeconfig::from_yaml(credentials.kubeconfig()).map_err(|error| to_error(shorten(&error.to_string())))?;
    let mut config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default())
        .await
        .map_err(|error| to_error(shorten(&error.to_string())))?;
    // The environment's proxy is not used, as in `load_kubeconfig`.
    config.proxy_url = None;
    Ok((config, Box::new(to_error)))
}

fn load_in_cluster(cluster: &str) -> Result<ClientConfig, SourceError> {
    let cluster = cluster.to_owned();
    let to_error = move |problem| SourceError::InCluster { cluster: cluster.clone(), problem };
    let config = Config::incluster().map_err(|error: InClusterError| to_error(shorten(&error.to_string())))?;
    Ok((config, Box::new(to_error)))
}
