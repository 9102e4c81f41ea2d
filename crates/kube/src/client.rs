//! Client for one API server: requests with classified errors, and the renewal of credentials and connections.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::{HeaderValue, Method, StatusCode, header};
use jiff::Timestamp;
use kube::api::{DeleteParams, GetParams, ListParams, Patch, PatchParams, PostParams, Preconditions, WatchParams};
use kube::client::{Body, ClientBuilder};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use crate::access::{Access, AccessError, LoadedAccess};
use crate::body::ResponseBody;
use crate::collection::Collection;
use crate::encoding::{ACCEPT_JSON, EncodedObject};
use crate::error::{ApiError, StatusError};
use crate::expiry::Expiry;
use crate::list::{ListHead, read_list};
use crate::plugin;
use crate::text::shorten;
use crate::timing::Timing;

const NAMESPACES: Collection<'_> = Collection::new("v1", "Namespace", "namespaces");
/// Namespace that every cluster has. Its UID identifies the cluster.
const SYSTEM_NAMESPACE: &str = "kube-system";
/// `Accept` header of writes. Their response would contain the whole object, but its metadata is enough.
const ACCEPT_METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";

/// Result of a request builder of the kube crate.
pub type BuiltRequest = Result<http::Request<Vec<u8>>, kube::core::request::Error>;

/// Client for one cluster's API server.
pub struct ApiClient {
    /// Name of the API server in messages.
    name: String,
    access: Access,
    timing: Timing,
    /// True while an HTTP client is being built. The command of an `auth-provider` cannot be stopped, so only one
    /// build runs at a time.
    is_building: Arc<AtomicBool>,
    /// Lock held while credentials and the HTTP client are renewed, so that concurrent tasks share one renewal.
    renewal_lock: tokio::sync::Mutex<()>,
    session: Mutex<ApiSession>,
}

/// HTTP client with one set of credentials and connections.
#[derive(Clone)]
pub(crate) struct ApiSession {
    /// Number of the session. When many requests fail at the same time, only the first failure leads to a new session.
    pub generation: u64,
    pub client: Result<kube::Client, ApiError>,
    /// True if the credential comes from a plugin.
    has_plugin: bool,
    /// Time to run the plugin again; `None` if the credential is valid until the server rejects it.
    renew_at: Option<Instant>,
}

impl ApiClient {
    /// Loads the credentials and builds a client. `name` identifies the API server in messages. All files must be
    /// valid. No request is sent, and no credential plugin runs, because a plugin can take long.
    pub async fn new(name: &str, access: Access, timing: Timing) -> Result<ApiClient, AccessError> {
        let loaded = access.load(name).await?;
        let client = Err(ApiError::Credentials("the credential plugin has not run yet".to_owned()));
        let api = ApiClient {
            name: name.to_owned(),
            access,
            timing,
            is_building: Arc::default(),
            renewal_lock: tokio::sync::Mutex::default(),
            session: Mutex::new(ApiSession { generation: 0, client, has_plugin: true, renew_at: None }),
        };
        if !loaded.has_plugin() {
            api.start_session(0, loaded).await?;
        }
        Ok(api)
    }

    /// Runs the credential plugin if the cluster has one and it has not run yet.
    pub async fn fetch_first_credential(&self) {
        let ApiSession { generation: 0, client: Err(error), .. } = self.session().clone() else { return };
        self.renew(0, &error).await;
    }

    /// Reads the credentials again, and returns when they expire, the earliest first. Unreadable ones are omitted.
    pub async fn expiries(&self) -> Vec<Expiry> {
        let loaded = self.access.load(&self.name).await;
        loaded.map(|loaded| Expiry::find_all(&loaded.config, Timestamp::now())).unwrap_or_default()
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn timing(&self) -> &Timing {
        &self.timing
    }

    /// Returns the number of the current session (credentials and connections), for [`ApiClient::renew`] after a failure.
    pub fn generation(&self) -> u64 {
        self.session().generation
    }

    /// Reloads the credentials and replaces all connections after a request has failed with `error`. This helps if a
    /// certificate was renewed or a connection is dead; other errors are ignored. `failed_generation` is the number of the
    /// session that the request used. Nothing happens if that session was already replaced.
    pub async fn renew(&self, failed_generation: u64, error: &ApiError) {
        let _lock = self.renewal_lock.lock().await;
        let ApiSession { generation, has_plugin, .. } = *self.session();
        let may_help = match error {
            ApiError::Credentials(_) | ApiError::Tls(_) => true,
            // A credential plugin does not run just for new connections.
            ApiError::Connect(_) | ApiError::Timeout { .. } => !has_plugin,
            _ => error.code() == Some(401),
        };
        if generation != failed_generation || !may_help {
            return;
        }

        let result = match self.access.load(&self.name).await {
            Ok(loaded) => self.start_session(generation + 1, loaded).await,
            Err(error) => Err(error),
        };
        // The file is being replaced or was damaged after the start. The current session may still work.
        if let Err(error) = result {
            let error = error.to_string();
            tracing::warn!(cluster = %self.name, error, "cannot reload credentials, keeping the current ones");
        }
    }

    /// Builds a new HTTP client from `loaded` and makes it the current session. Runs the credential plugin first, if any. A
    /// failed plugin is only recorded in the session, because a retry may succeed. An `Err` needs action by the operator.
    async fn start_session(&self, generation: u64, mut loaded: LoadedAccess) -> Result<(), AccessError> {
        let has_plugin = loaded.has_plugin();
        let fetched = plugin::fetch_credential(&mut loaded.config.auth_info, self.timing.plugin_timeout).await;
        let (client, renew_at) = match fetched {
            Ok(renew_at) => (self.build_client(loaded).await?, renew_at),
            Err(problem) => (Err(problem), None),
        };
        let renew_at = renew_at.filter(|_| client.is_ok());
        *self.session() =
            ApiSession { generation, client: client.map_err(ApiError::Credentials), has_plugin, renew_at };
        Ok(())
    }

    /// Builds an HTTP client from the credentials in `loaded`. The outer error means that these settings are unusable. The
    /// inner error means that the kubeconfig's `auth-provider` command failed or hangs, so a retry may succeed.
    async fn build_client(&self, loaded: LoadedAccess) -> Result<Result<kube::Client, String>, AccessError> {
        let LoadedAccess { mut config, origin } = loaded;
        let timing = self.timing;
        config.connect_timeout = Some(timing.request_timeout);
        config.write_timeout = Some(timing.request_timeout);
        config.read_timeout = Some(timing.read_timeout);
        // Otherwise, the idle time of a pooled connection counts towards the read timeout.
        config.reset_reader_on_write = true;
        // The callers have their own backoff.
        config.default_retry = false;

        if self.is_building.swap(true, Ordering::AcqRel) {
            return Ok(Err("the credential plugin of an earlier attempt is still running".to_owned()));
        }
        // The command of an auth-provider blocks its thread, so it runs on a separate one and with a timeout.
        let is_building = Arc::clone(&self.is_building);
        let built = tokio::task::spawn_blocking(move || {
            let built = ClientBuilder::try_from(config).map(ClientBuilder::build);
            is_building.store(false, Ordering::Release);
            built
        });
        Ok(match timeout(timing.plugin_timeout, built).await {
            Err(_) => Err(format!("the credential plugin did not end within {:?}", timing.plugin_timeout)),
            Ok(Err(panic)) => {
                self.is_building.store(false, Ordering::Release);
                Err(shorten(&panic.to_string()))
            }
            Ok(Ok(Ok(client))) => Ok(client),
            Ok(Ok(Err(kube::Error::Auth(error)))) if plugin::has_failed(&error) => {
                Err(plugin::describe_auth_error(&error))
            }
            Ok(Ok(Err(error))) => return Err(origin.error(shorten(&error.to_string()))),
        })
    }

    pub(crate) fn session(&self) -> MutexGuard<'_, ApiSession> {
        self.session.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the current session (HTTP client with credentials). If its credential has expired, renews it first.
    pub(crate) async fn valid_session(&self) -> ApiSession {
        let ApiSession { generation, renew_at, .. } = *self.session();
        if renew_at.is_some_and(|at| at <= Instant::now()) {
            self.renew(generation, &ApiError::Credentials("the credential has expired".to_owned())).await;
        }
        self.session().clone()
    }

    /// Sends a request and returns a response with any status. `subject` names the response in messages, and
    /// `time_limit` limits the time until its headers arrive.
    async fn exchange(
        &self,
        request: BuiltRequest,
        accept: &'static str,
        subject: &'static str,
        time_limit: Duration,
    ) -> Result<http::Response<Body>, ApiError> {
        let client = self.valid_session().await.client?;
        let mut request = request.map_err(|error| ApiError::unexpected("a valid request", &error.to_string()))?;
        request.headers_mut().insert(header::ACCEPT, HeaderValue::from_static(accept));
        match timeout(time_limit, client.send(request.map(Body::from))).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) => Err(ApiError::from_transport(&error, subject)),
            Err(_) => Err(ApiError::Timeout { subject }),
        }
    }

    /// Does the same as [`exchange`](Self::exchange), but returns an error unless the status means success.
    async fn send(
        &self,
        request: BuiltRequest,
        accept: &'static str,
        subject: &'static str,
        time_limit: Duration,
    ) -> Result<ResponseBody, ApiError> {
        let is_read = request.as_ref().is_ok_and(|request| request.method() == Method::GET);
        let response = self.exchange(request, accept, subject, time_limit).await?;
        let status = response.status();
        if status == StatusCode::OK || status.is_success() && !is_read {
            return Ok(ResponseBody::new(response, subject, time_limit));
        }

        let header_delay = retry_after_header(&response);
        // The status is sufficient for the error. The body only improves the message.
        let body = ResponseBody::new(response, subject, self.timing.request_timeout).into_object().await;
        let StatusError { message, retry_after, .. } = body.map(|body| body.to_status()).unwrap_or_default();
        let retry_after = header_delay.or(retry_after);
        Err(ApiError::Status(StatusError { code: status.as_u16(), message, retry_after }))
    }

    /// Returns the API server's time from the `Date` header of a response, or `None` without it. Status 401 is an error.
    pub async fn server_time(&self) -> Result<Option<Timestamp>, ApiError> {
        let request = NAMESPACES.requests().get(SYSTEM_NAMESPACE, &GetParams::default());
        let response = self.exchange(request, ACCEPT_JSON, "a response", self.timing.request_timeout).await?;
        if response.status() == StatusCode::UNAUTHORIZED {
            return Err(ApiError::Status(StatusError { code: 401, ..StatusError::default() }));
        }
        let date = response.headers().get(header::DATE).and_then(|date| date.to_str().ok());
        Ok(date.and_then(|date| jiff::fmt::rfc2822::parse(date).ok()).map(|date| date.timestamp()))
    }

    /// Returns the UID of the namespace kube-system, which identifies the cluster.
    pub async fn cluster_uid(&self) -> Result<String, ApiError> {
        const SUBJECT: &str = "the namespace kube-system";
        let request = NAMESPACES.requests().get(SYSTEM_NAMESPACE, &GetParams::default());
        let object = self.send(request, ACCEPT_JSON, SUBJECT, self.timing.request_timeout).await?.into_object().await?;
        let is_expected = object.name().is_some_and(|metadata| metadata.name == SYSTEM_NAMESPACE);
        match object.uid() {
            Some(uid) if is_expected => Ok(uid),
            Some(_) | None => Err(ApiError::unexpected(SUBJECT, &String::from_utf8_lossy(object.bytes()))),
        }
    }

    /// Lists the current objects, page by page, and passes each of them to `each`. Returns the list's resourceVersion.
    /// Without `page_size`, the list has only one page.
    pub async fn list(
        &self,
        collection: Collection<'_>,
        page_size: Option<u32>,
        mut each: impl FnMut(EncodedObject) -> Result<(), String>,
    ) -> Result<String, ApiError> {
        let deadline = Instant::now() + self.timing.list_timeout;
        let expected = format!("{}List of {}", collection.kind, collection.api_version);
        let mut token = None;
        let mut version = None;
        loop {
            let head = self.list_page(collection, page_size, token.clone(), deadline, &mut each).await?;
            // A misconfigured proxy can respond with status 200 and another list.
            let got = format!("{} of {}", head.kind, head.api_version);
            if head.api_version != collection.api_version || collection.checks_list_kind && got != expected {
                return Err(ApiError::unexpected(&expected, &got));
            }
            let first_version = version.get_or_insert_with(|| head.resource_version.clone());
            if *first_version != head.resource_version {
                return Err(ApiError::unexpected("pages of one version", &head.resource_version));
            }
            match head.continue_token {
                None => return Ok(head.resource_version),
                next if next == token => return Err(ApiError::unexpected("another page", "the same page")),
                next => token = next,
            }
        }
    }

    /// Reads one page of at most `limit` objects before `deadline`. `continue_token` comes from the previous page.
    pub async fn list_page(
        &self,
        collection: Collection<'_>,
        limit: Option<u32>,
        continue_token: Option<String>,
        deadline: Instant,
        each: impl FnMut(EncodedObject) -> Result<(), String>,
    ) -> Result<ListHead, ApiError> {
        let label_selector = collection.label.map(str::to_owned);
        let field_selector = collection.fields.map(str::to_owned);
        // Without a resourceVersion parameter, the server returns the current state instead of a cached one.
        let parameters = ListParams { label_selector, field_selector, limit, continue_token, ..ListParams::default() };
        let request = collection.requests().list(&parameters);
        let mut body = self.send(request, collection.accept, "a list", self.timing.read_timeout).await?;
        body.deadline = deadline;
        read_list(body, each).await
    }

    /// Starts a watch after `version`. [`next_event`](crate::next_event) reads its events.
    pub async fn watch(&self, collection: Collection<'_>, version: &str) -> Result<ResponseBody, ApiError> {
        let Timing { watch_timeout, request_timeout, read_timeout, .. } = self.timing;
        let label_selector = collection.label.map(str::to_owned);
        let field_selector = collection.fields.map(str::to_owned);
        let timeout = watch_timeout.as_secs().max(1).try_into().ok();
        let parameters =
            WatchParams { label_selector, field_selector, timeout, bookmarks: true, ..WatchParams::default() };
        let request = collection.requests().watch(&parameters, version);
        // The time limit applies to the whole watch, not to each read. A connection that only delivers incomplete
        // events must not stay open.
        Ok(self.send(request, collection.accept, "a watch", request_timeout).await?.with_time_limit(read_timeout))
    }

    /// Returns the object with this name, in JSON. This needs only the permission to list its kind.
    pub async fn find(&self, collection: Collection<'_>, name: &str) -> Result<Option<EncodedObject>, ApiError> {
        let (_, object) = self.list_by_name(collection, name, "an object").await?;
        Ok(object)
    }

    /// Returns the current resourceVersion of the cluster. To get it cheaply, this lists `collection` with a filter for one
    /// made-up object name. The resulting list is normally empty, but still has a resourceVersion.
    pub async fn latest_version(&self, collection: Collection<'_>) -> Result<String, ApiError> {
        let namespace = collection.namespace.or(collection.is_namespaced.then_some(SYSTEM_NAMESPACE));
        let collection = Collection { namespace, ..collection };
        let (head, _) = self.list_by_name(collection, "no-such-object", "a resourceVersion").await?;
        Ok(head.resource_version)
    }

    async fn list_by_name(
        &self,
        collection: Collection<'_>,
        name: &str,
        subject: &'static str,
    ) -> Result<(ListHead, Option<EncodedObject>), ApiError> {
        let request = collection.requests().list(&ListParams::default().fields(&format!("metadata.name={name}")));
        let body = self.send(request, ACCEPT_JSON, subject, self.timing.request_timeout).await?;
        let mut found = None;
        let head = read_list(body, |object| {
            found = Some(object);
            Ok(())
        })
        .await?;
        Ok((head, found))
    }

    /// Changes an existing object by a JSON merge patch (RFC 7396).
    pub async fn patch(&self, collection: Collection<'_>, name: &str, merge: &Value) -> Result<(), ApiError> {
        self.write(collection.requests().patch(name, &PatchParams::default(), &Patch::Merge(merge))).await
    }

    /// Applies `merge` to an object, or creates it from `new` if it does not exist.
    pub async fn create_or_patch(
        &self,
        collection: Collection<'_>,
        name: &str,
        merge: &Value,
        new: &Value,
    ) -> Result<(), ApiError> {
        match self.patch(collection, name, merge).await {
            Err(error) if error.code() == Some(404) => {
                self.write(collection.requests().create(&PostParams::default(), new.to_string().into())).await
            }
            result => result,
        }
    }

    pub async fn delete(&self, collection: Collection<'_>, name: &str) -> Result<(), ApiError> {
        self.write(collection.requests().delete(name, &DeleteParams::default())).await
    }

    /// Deletes an object only if it is still the one with this UID. An object that does not exist is no error.
    pub async fn delete_exactly(&self, collection: Collection<'_>, name: &str, uid: &str) -> Result<(), ApiError> {
        let only_this = Preconditions { uid: Some(uid.to_owned()), resource_version: None };
        let request = collection.requests().delete(name, &DeleteParams::default().preconditions(only_this));
        match self.exchange_json(request).await {
            Err(error) if error.code() != Some(404) => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns the object with this name, or `None` if it does not exist.
    pub async fn get(&self, collection: Collection<'_>, name: &str) -> Result<Option<Value>, ApiError> {
        match self.exchange_json(collection.requests().get(name, &GetParams::default())).await {
            Err(error) if error.code() == Some(404) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Creates an object, and returns it as the API server has completed it. An existing object causes status 409.
    pub async fn create(&self, collection: Collection<'_>, object: &Value) -> Result<Value, ApiError> {
        self.exchange_json(collection.requests().create(&PostParams::default(), object.to_string().into())).await
    }

    /// Asks whether these credentials permit `verb`, such as `create`, for the objects of `collection`.
    pub async fn is_permitted(&self, verb: &str, collection: Collection<'_>) -> Result<bool, ApiError> {
        let reviews = Collection::new("authorization.k8s.io/v1", "SelfSubjectAccessReview", "selfsubjectaccessreviews");
        let Collection { api_version, resource, namespace, .. } = collection;
        let group = api_version.split_once('/').map_or("", |(group, _)| group);
        let attributes = json!({"verb": verb, "group": group, "resource": resource, "namespace": namespace});
        let review = json!({"apiVersion": reviews.api_version, "kind": reviews.kind, "spec": {"resourceAttributes": attributes}});
        Ok(self.create(reviews, &review).await?["status"]["allowed"] == true)
    }

    /// Asks for the name under which the API server knows these credentials. Needs Kubernetes 1.28.
    pub async fn user_name(&self) -> Result<Option<String>, ApiError> {
        let reviews = Collection::new("authentication.k8s.io/v1", "SelfSubjectReview", "selfsubjectreviews");
        let review = self.create(reviews, &json!({"apiVersion": reviews.api_version, "kind": reviews.kind})).await?;
        Ok(review["status"]["userInfo"]["username"].as_str().map(str::to_owned))
    }

    async fn exchange_json(&self, request: BuiltRequest) -> Result<Value, ApiError> {
        let object =
            self.send(request, ACCEPT_JSON, "an object", self.timing.request_timeout).await?.into_object().await?;
        // The message omits the response, which may be a Secret.
        serde_json::from_slice(object.bytes()).map_err(|_| ApiError::unexpected("an object", "invalid JSON"))
    }

    async fn write(&self, request: BuiltRequest) -> Result<(), ApiError> {
        let body = self.send(request, ACCEPT_METADATA, "a write response", self.timing.write_timeout).await?;
        // The connection can only be reused after the whole body was read.
        let _ = body.into_object().await;
        Ok(())
    }
}

/// Returns the delay in the header `Retry-After`. API servers send seconds, and never the date format.
fn retry_after_header(response: &http::Response<Body>) -> Option<Duration> {
    let value = response.headers().get(header::RETRY_AFTER)?.to_str().ok()?;
    value.trim().parse().ok().map(Duration::from_secs)
}
