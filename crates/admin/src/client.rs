//! Client for an admin interface.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::client::conn::http1;
use hyper::header::HOST;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

/// Default time limit for each step of a request.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Reason why a request got no complete response.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The connection failed, or the server did not respond in time.
    #[error("{0}")]
    Unreachable(#[from] io::Error),
    #[error("the server does not speak HTTP")]
    NotHttp(#[from] hyper::Error),
    /// The body ended early, or exceeded the limit.
    #[error("the response is incomplete: {0}")]
    Incomplete(Box<dyn std::error::Error + Send + Sync>),
}

/// Sends a `GET` request for `target`, which is a path with its query. Returns the status and the body.
pub async fn get(address: SocketAddr, target: &str, max_bytes: usize) -> Result<(StatusCode, Vec<u8>), ClientError> {
    get_with_timeout(address, target, max_bytes, TIMEOUT).await
}

/// Sends a request like [`get`]. `limit` applies to the connection, to the head of the response, and to each part of its body.
pub async fn get_with_timeout(
    address: SocketAddr,
    target: &str,
    max_bytes: usize,
    limit: Duration,
) -> Result<(StatusCode, Vec<u8>), ClientError> {
    let request = Request::get(target).header(HOST, address.to_string()).body(String::new());
    let request = request.map_err(io::Error::other)?;
    let stream = in_time(limit, TcpStream::connect(address)).await??;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let response = in_time(limit, sender.send_request(request)).await??;

    let (head, body) = response.into_parts();
    let mut body = Limited::new(body, max_bytes);
    let mut bytes = Vec::new();
    while let Some(frame) = in_time(limit, body.frame()).await? {
        let frame = frame.map_err(ClientError::Incomplete)?;
        if let Some(data) = frame.data_ref() {
            bytes.extend_from_slice(data);
        }
    }
    Ok((head.status, bytes))
}

async fn in_time<T>(limit: Duration, step: impl Future<Output = T>) -> io::Result<T> {
    timeout(limit, step).await.map_err(|_| io::ErrorKind::TimedOut.into())
}
