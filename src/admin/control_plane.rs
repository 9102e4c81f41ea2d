//! Client for the status of `signpost federate`, which is another process.

use std::net::SocketAddr;
use std::time::Duration;

use axum::http::StatusCode;
use signpost_admin::client::{self, ClientError};
use signpost_admin::compute;
use tokio::time::{Instant, timeout};

use crate::report::status::ControlPlaneStatus;

/// Time limit for fetching the status from the control plane (`signpost federate`).
const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size in bytes of the control plane's status response. 10,000 objects in 10 clusters need about 3 MB.
const MAX_RESPONSE: usize = 8 << 20;
/// Time for which the control plane's status is cached, so that many readers of the status page cause few requests.
const REUSE_TIME: Duration = Duration::from_secs(1);

/// Client that fetches the status of the control plane, and reuses it for a short time.
#[derive(Default)]
pub struct ControlPlaneClient {
    /// Latest result with its time. The lock permits one request at a time.
    latest: tokio::sync::Mutex<Option<(Instant, SocketAddr, ControlPlaneStatus)>>,
}

impl ControlPlaneClient {
    /// Returns the status of the control plane with this admin address, or `None` without an address.
    pub async fn status(&self, address: Option<SocketAddr>) -> Option<ControlPlaneStatus> {
        let address = address?;
        let status = timeout(TIMEOUT, self.latest_or_new(address)).await;
        Some(status.unwrap_or_else(|_| {
            ControlPlaneStatus::Unavailable(format!("{address} did not respond within {} s", TIMEOUT.as_secs()))
        }))
    }

    async fn latest_or_new(&self, address: SocketAddr) -> ControlPlaneStatus {
        let mut latest = self.latest.lock().await;
        if let Some((fetched_at, fetched_from, status)) = &*latest
            && *fetched_from == address
            && fetched_at.elapsed() < REUSE_TIME
        {
            return status.clone();
        }
        let status = fetch(address).await;
        let status = status.unwrap_or_else(|error| ControlPlaneStatus::Unavailable(format!("{address}: {error}")));
        *latest = Some((Instant::now(), address, status.clone()));
        status
    }
}

async fn fetch(address: SocketAddr) -> Result<ControlPlaneStatus, String> {
    let status = match client::get(address, "/status", MAX_RESPONSE).await {
        // Parsing a large response would delay other tasks.
        Ok((StatusCode::OK, body)) => compute(move || ControlPlaneStatus::parse(&body).ok()).await,
        Ok(_) | Err(ClientError::NotHttp(_)) => None,
        Err(error) => return Err(error.to_string()),
    };
    status.ok_or_else(|| "the response is not a status of `signpost federate`".to_owned())
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Returns the text that `signpost status` would show after this response.
    async fn text_after(response: &'static str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = ControlPlaneClient::default();
        assert_eq!(client.status(None).await, None);
        let address = Some(listener.local_addr().unwrap());
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = [0; 16];
            stream.read_exact(&mut request).await.unwrap();
            assert_eq!(&request, b"GET /status HTTP");
            stream.write_all(response.as_bytes()).await.unwrap();
            // Ends when the client closes the connection. Closing it first would reset it, because the rest of the
            // request was not read.
            stream.shutdown().await.unwrap();
            let _ = stream.read_to_end(&mut Vec::new()).await;
        });
        let status = client.status(address).await.unwrap();
        server.await.unwrap();
        // The listener is closed, so this is the previous response.
        assert_eq!(client.status(address).await, Some(status.clone()));
        status.to_string()
    }

    #[tokio::test]
    async fn the_status_is_fetched_or_its_lack_is_explained() {
        let valid = "HTTP/1.0 200 OK\r\n\r\n{\"isLeader\": true, \"paused\": null, \"clusters\": [], \"namespaces\": [], \"objects\": []}";
        assert!(text_after(valid).await.starts_with("FEDERATION MEMBER "));
        for invalid in
            ["HTTP/1.0 200 OK\r\n\r\n{}", "HTTP/1.0 404 Not Found\r\n\r\n{}", "", "220 mail.example ESMTP\r\n"]
        {
            let text = text_after(invalid).await;
            assert!(text.starts_with("federation status unavailable: 127.0.0.1:"), "{text}");
            assert!(text.ends_with(": the response is not a status of `signpost federate`\n"), "{text}");
        }
    }

    #[tokio::test]
    async fn an_unreachable_control_plane_causes_one_line() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = ControlPlaneClient::default();
        let address = Some(listener.local_addr().unwrap());
        drop(listener);
        let text = client.status(address).await.unwrap().to_string();
        assert!(text.starts_with("federation status unavailable: ") && text.lines().count() == 1, "{text}");
    }
}
