//! Client for one API server: credentials, connections, and requests with classified errors.

mod error;
mod forward;
mod setup;

use std::ops::Deref;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ::kube::client::Body;
use http_body_util::BodyExt;
use jiff::Timestamp;
use serde::Deserialize;
use signpost_core::settings;
use tokio::time::{Instant, timeout, timeout_at};

pub use self::error::{ApiError, StatusError, shorten, status_error};
use self::error::{Renewal, classify_error, retry_after};
pub use self::forward::connect;
pub use self::setup::SourceError;
use self::setup::{build_client, has_plugin, load_config};
use super::Timing;
use super::encoding::{EncodedObject, Encoding};
use super::list::{JsonListDecoder, ListError, ListHead};

/// Path of the namespace whose UID identifies the cluster.
const IDENTITY_PATH: &str = "/api/v1/namespaces/kube-system";

/// Size limit for small response bodies: errors, and single objects.
const MAX_SMALL_BODY_BYTES: usize = 256 << 10;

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

    /// Returns a small body as a whole.
    pub async fn read_all(mut self, deadline: Instant) -> Result<Vec<u8>, ApiError> {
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
