//! `kube::Client` that sends its requests through an [`ApiClient`], for crates that need the type.
//!
//! By itself, the kube crate runs credential plugins on the threads of the runtime and without a time limit, so that
//! one hanging plugin could stop all clusters.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use kube::client::Body;

use crate::access::{Access, AccessError};
use crate::client::ApiClient;
use crate::error::{ApiError, StatusError};
use crate::identity::ClusterIdentity;
use crate::timing::Timing;

/// Time after which the cluster UID behind an API server is verified again. Verifying it each time would double the
/// requests.
const IDENTITY_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two checks whether the credentials expire soon.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3_600);

/// Client for one API server that checks the identity of the cluster.
#[derive(Clone)]
pub struct CheckedClient {
    /// Client for the types of the kube crate. It checks the identity by itself, and retries no request.
    pub kube: kube::Client,
    forwarder: Arc<Forwarder>,
}

impl CheckedClient {
    /// Returns the underlying client. Its responses may only be used after [`confirm_identity`](Self::confirm_identity).
    pub fn api(&self) -> &Arc<ApiClient> {
        &self.forwarder.api
    }

    /// Checks that the API server still belongs to the same cluster.
    pub async fn confirm_identity(&self) -> Result<(), ApiError> {
        self.api().fetch_first_credential().await;
        self.forwarder.confirm_identity(self.api().generation()).await
    }
}

/// Creates a client for an API server, without sending a request. The client renews expired or rejected credentials. `name`
/// identifies the API server in messages. If `identity` is given, the client checks the cluster's UID against it, and
/// requests fail on a mismatch.
pub async fn connect(
    name: &str,
    access: Access,
    identity: Option<ClusterIdentity>,
    timing: Timing,
) -> Result<CheckedClient, AccessError> {
    let api = Arc::new(ApiClient::new(name, access, timing).await?);
    let forwarder = Arc::new(Forwarder {
        api,
        identity,
        confirmed: Mutex::default(),
        next_expiry_check: Mutex::new(Instant::now()),
    });
    let shared = Arc::clone(&forwarder);
    let service = tower::service_fn(move |request| {
        let forwarder = Arc::clone(&shared);
        async move { forwarder.send(request).await }
    });
    Ok(CheckedClient { kube: kube::Client::new(service, "default"), forwarder })
}

struct Forwarder {
    api: Arc<ApiClient>,
    identity: Option<ClusterIdentity>,
    /// Number of the last session (credentials and connections) whose cluster UID was verified, and the time of the check.
    confirmed: Mutex<Option<(u64, Instant)>>,
    next_expiry_check: Mutex<Instant>,
}

impl Forwarder {
    /// Sends a request to the API server. If it fails in a way that new credentials or connections may fix, such as status
    /// 401, renews them for the next request. The failed request is not repeated.
    async fn send(&self, request: http::Request<Body>) -> Result<http::Response<Body>, tower::BoxError> {
        if self.is_expiry_check_due() {
            for expiry in self.api.expiries().await {
                expiry.warn_if_near(self.api.name());
            }
        }

        let mut session = self.api.valid_session().await;
        if let Err(error) = &session.client {
            // The credential plugin has failed or not run yet.
            self.api.renew(session.generation, error).await;
            session = self.api.session().clone();
        }
        let generation = session.generation;
        let client = session.client?;

        if let Err(error) = self.confirm_identity(generation).await {
            // If the API server has refused the check, a read is still sent. The caller then gets a status, such as 401,
            // and does not take the API server for dead.
            let is_refused_read = error.code().is_some() && request.method() == http::Method::GET;
            if !is_refused_read {
                self.api.renew(generation, &error).await;
                return Err(error.into());
            }
        }

        let result = client.send(request).await;
        let problem = match &result {
            Ok(response) if response.status() != http::StatusCode::UNAUTHORIZED => return Ok(result?),
            Ok(_) => ApiError::Status(StatusError { code: 401, ..StatusError::default() }),
            Err(error) => ApiError::from_transport(error, "a response"),
        };
        self.api.renew(generation, &problem).await;
        Ok(result?)
    }

    /// Reports true once in each [`EXPIRY_INTERVAL`].
    fn is_expiry_check_due(&self) -> bool {
        let mut next = self.next_expiry_check.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        let is_due = *next <= now;
        if is_due {
            *next = now + EXPIRY_INTERVAL;
        }
        is_due
    }

    /// Checks that the API server belongs to the same cluster, unless the session `generation` has just passed this
    /// check. A new session may use a changed kubeconfig.
    async fn confirm_identity(&self, generation: u64) -> Result<(), ApiError> {
        let Some(identity) = &self.identity else { return Ok(()) };
        let confirmed = *self.confirmed.lock().unwrap_or_else(PoisonError::into_inner);
        if confirmed.is_some_and(|(checked, at)| checked == generation && at.elapsed() < IDENTITY_INTERVAL) {
            return Ok(());
        }
        match self.api.cluster_uid().await {
            Ok(uid) => identity.confirm(&uid)?,
            // The permission is optional, as for the sources of the DNS server.
            Err(error) if error.code() == Some(403) => {}
            Err(error) => return Err(error),
        }
        *self.confirmed.lock().unwrap_or_else(PoisonError::into_inner) = Some((generation, Instant::now()));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Answers each request with status 200 if it has the token `new`, else with 401.
    async fn serve(listener: TcpListener) {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            let is_authorized = String::from_utf8(request).unwrap().contains("Bearer new\r\n");
            let status = if is_authorized { "200 OK" } else { "401 Unauthorized" };
            let response = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_rejected_credential_is_read_again() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        let server_task = tokio::spawn(serve(listener));
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("kubeconfig");
        let write = |token: &str| {
            let text = format!(
                "{{current-context: x, contexts: [{{name: x, context: {{cluster: c, user: u}}}}], clusters: [{{name: c, \
                 cluster: {{server: '{server}'}}}}], users: [{{name: u, user: {{token: {token}}}}}]}}"
            );
            std::fs::write(&file, text).unwrap();
        };
        write("old");
        let client =
            connect("c", Access::Kubeconfig { file: Some(file.clone()), context: None }, None, Timing::default())
                .await
                .unwrap();
        let status = async || {
            let request = http::Request::get("/api").body(Body::empty()).unwrap();
            client.kube.send(request).await.unwrap().status().as_u16()
        };
        assert_eq!(status().await, 401);
        write("new");
        assert_eq!((status().await, status().await), (401, 200));
        server_task.abort();
    }
}
