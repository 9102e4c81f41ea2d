//! `kube::Client` that sends its requests through an [`ApiClient`], for crates that need the type.
//!
//! By itself, the kube crate runs credential plugins on the threads of the runtime and without a time limit, so that
//! one hanging plugin could stop all clusters.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use signpost_core::settings::ClusterSource;

use super::{ApiClient, ApiError, SourceError, classify_error, status_error};
use crate::source::kube::Timing;
use crate::source::kube::encoding::EncodedObject;
use crate::source::kube::identity::ClusterIdentity;

/// Maximum time without data from the API server, which sends a bookmark each minute in idle watches.
const READ_TIMEOUT: Duration = Duration::from_secs(90);
/// Time after which the identity of an API server is checked again. A check before each request would double their number.
const IDENTITY_INTERVAL: Duration = Duration::from_secs(5);

type Request = http::Request<::kube::client::Body>;
type Response = http::Response<::kube::client::Body>;

/// Returns a client for an API server. `name` identifies the API server in messages. No request is sent, and the
/// credentials are renewed when they expire or are rejected. With `identity`, requests fail while the API server belongs
/// to another cluster.
pub async fn connect(
    name: &str,
    source: &ClusterSource,
    identity: Option<ClusterIdentity>,
) -> Result<::kube::Client, SourceError> {
    let timing = Timing { read_timeout: READ_TIMEOUT, ..Timing::default() };
    let api = Arc::new(ApiClient::from_source(name, source, timing).await?);
    let check = identity.map(|identity| Arc::new(IdentityCheck { identity, passed: Mutex::default() }));
    let service = tower::service_fn(move |request: Request| {
        let (api, check) = (Arc::clone(&api), check.clone());
        async move { api.forward(request, check.as_deref()).await }
    });
    Ok(::kube::Client::new(service, "default"))
}

/// Repeated check that an API server belongs to the same cluster.
struct IdentityCheck {
    identity: ClusterIdentity,
    /// Generation of the client that passed the last check, and the time of this check.
    passed: Mutex<Option<(u64, Instant)>>,
}

impl IdentityCheck {
    /// Checks the identity, unless the client `generation` has just passed. A new client may use a changed kubeconfig.
    async fn run(&self, api: &ApiClient, generation: u64) -> Result<(), ApiError> {
        let passed = *self.passed.lock().unwrap_or_else(PoisonError::into_inner);
        if passed.is_some_and(|(checked, at)| checked == generation && at.elapsed() < IDENTITY_INTERVAL) {
            return Ok(());
        }
        match api.cluster_uid().await {
            Ok(uid) => self.identity.confirm(&uid)?,
            // The permission is optional, as for the sources of the DNS server.
            Err(ApiError::Status(status)) if status.code == 403 => {}
            Err(error) => return Err(error),
        }
        *self.passed.lock().unwrap_or_else(PoisonError::into_inner) = Some((generation, Instant::now()));
        Ok(())
    }
}

impl ApiClient {
    /// Sends any request. After a failure that new credentials or connections may solve, they are renewed for the
    /// next request.
    async fn forward(
        &self,
        request: Request,
        check: Option<&IdentityCheck>,
    ) -> Result<Response, Box<dyn std::error::Error + Send + Sync>> {
        // An error is also in the state below.
        let _ = self.valid_client().await;
        let (mut generation, mut client) = self.current_client();
        if let Err(error) = &client {
            // The credential plugin has failed or not run yet.
            self.renew(generation, error).await;
            (generation, client) = self.current_client();
        }
        let client = client?;
        if let Some(check) = check
            && let Err(error) = check.run(self, generation).await
            // A read gets its own status, such as 401, so that the caller does not take the API server for dead.
            && !(matches!(error, ApiError::Status(_)) && request.method() == http::Method::GET)
        {
            self.renew(generation, &error).await;
            return Err(error.into());
        }
        let result = client.send(request).await;
        let problem = match &result {
            Ok(response) if response.status() == http::StatusCode::UNAUTHORIZED => {
                Some(ApiError::Status(status_error(401, None, EncodedObject::Json(b""))))
            }
            Ok(_) => None,
            Err(error) => Some(classify_error(error, "a response")),
        };
        if let Some(problem) = problem {
            self.renew(generation, &problem).await;
        }
        Ok(result?)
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
            connect("c", &ClusterSource::Kubeconfig { file: file.clone(), context: None }, None).await.unwrap();
        let status = async || {
            let request = http::Request::get("/api").body(::kube::client::Body::empty()).unwrap();
            client.send(request).await.unwrap().status().as_u16()
        };
        assert_eq!(status().await, 401);
        write("new");
        assert_eq!((status().await, status().await), (401, 200));
        server_task.abort();
    }
}
