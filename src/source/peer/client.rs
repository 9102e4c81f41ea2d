//! Connection to a peer, with its one request.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use h2::RecvStream;
use http::header::AGE;
use http::{StatusCode, response};
use signpost_core::model::Label;
use signpost_core::settings::{PeerIdentity, PeerLink};
use signpost_kube::{AccessError, ErrorReason, shorten};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_util::task::AbortOnDropHandle;

use super::LinkError;
use super::addresses::PeerAddresses;
use super::format::{
    KindVersions, LAST_COPY_STATUS, MAX_CATCH_UP, MAX_HEADER_SIZE, PATH, REQUEST_HEADER, StreamRequest, unpack,
};
use super::tls::{PinnedKeys, is_own_key_rejected};

/// Time without data after which a connection counts as broken. It covers three lost heartbeats.
const MAX_SILENCE: Duration = Duration::from_secs(4);
/// Maximum number of unread octets. A ballot cannot overtake them, so the window is small.
const WINDOW: u32 = 256 << 10;

/// Settings for reading one cluster from its peer.
pub struct PeerClient {
    cluster: Label,
    pub(super) link: PeerLink,
    identity: PeerIdentity,
    addresses: Mutex<PeerAddresses>,
}

/// Body of a peer's response. Dropping it closes the connection.
pub struct PeerStream {
    /// Age of the data if the peer cannot read its API server, and sends only its last copy.
    pub last_copy_age: Option<Duration>,
    body: RecvStream,
    received: BytesMut,
    /// Task that drives the connection. `body` reports its errors.
    _connection: AbortOnDropHandle<Result<(), h2::Error>>,
}

impl PeerClient {
    /// Prepares the link to `cluster`. Fails if this instance has no key.
    pub fn new(cluster: &Label, link: &PeerLink) -> Result<PeerClient, AccessError> {
        let identity = link.identity.clone().ok_or_else(|| AccessError::NoPeerKey { cluster: cluster.to_string() })?;
        let addresses = Mutex::new(PeerAddresses::new(&link.address));
        Ok(PeerClient { cluster: cluster.clone(), link: link.clone(), identity, addresses })
    }

    /// Requests a stream whose data is at least as new as `versions`.
    pub async fn open(&self, versions: KindVersions) -> Result<PeerStream, LinkError> {
        self.send(self.parameters(versions)).await
    }

    /// Requests a stream, or else the last copy of a replica that cannot read its API server.
    pub(super) async fn open_or_get_last_copy(&self, versions: KindVersions) -> Result<PeerStream, LinkError> {
        self.send(StreamRequest { accepts_last_copy: true, ..self.parameters(versions) }).await
    }

    fn parameters(&self, versions: KindVersions) -> StreamRequest {
        let reader = self.identity.cluster.clone();
        StreamRequest { cluster: self.cluster.clone(), reader, versions, accepts_last_copy: false }
    }

    /// Sends a request on a new connection. Returns the body of a successful response.
    async fn send(&self, parameters: StreamRequest) -> Result<PeerStream, LinkError> {
        let socket = self.addresses.lock().await.connect().await?;
        let socket = within(MAX_SILENCE, "the TLS handshake", self.authenticate(socket)).await??;
        let response = within(MAX_CATCH_UP + MAX_SILENCE, "the response", self.request(socket, &parameters)).await?;
        // In TLS 1.3, the client's handshake ends before the server has checked its key.
        let (head, mut stream) = match response {
            Ok(response) => response,
            Err(error) if is_own_key_rejected(&error) => {
                let PeerIdentity { cluster, key } = &self.identity;
                let text = format!(
                    "the peer rejects this instance's key {}; add it to `peer.keys` of {cluster} in the peer's configuration",
                    key.public
                );
                return Err(LinkError::new(ErrorReason::Unauthorized, text));
            }
            Err(error) => return Err(lost(error)),
        };

        let reason = match head.status {
            StatusCode::OK => return Ok(stream),
            LAST_COPY_STATUS if parameters.accepts_last_copy => {
                let age = read_age(&head).ok_or_else(|| LinkError::invalid("the last copy has no age"))?;
                return Ok(PeerStream { last_copy_age: Some(age), ..stream });
            }
            StatusCode::FORBIDDEN => ErrorReason::Identity,
            StatusCode::TOO_MANY_REQUESTS => ErrorReason::Throttled,
            StatusCode::SERVICE_UNAVAILABLE => ErrorReason::Server,
            _ => ErrorReason::Status,
        };
        let text = shorten(&String::from_utf8_lossy(&stream.next_data().await.unwrap_or_default()));
        Err(LinkError::new(reason, format!("status {}: {text}", head.status.as_u16())))
    }

    /// Lets the next request go to the address of the last one, which has not failed. Otherwise, the next address comes first.
    pub(super) async fn repeat_address(&self) {
        self.addresses.lock().await.repeat_last();
    }

    /// Performs the TLS handshake, in which the peer must prove that it has one of its configured keys.
    async fn authenticate(&self, socket: TcpStream) -> Result<TlsStream<TcpStream>, LinkError> {
        let name = ServerName::try_from(self.link.host().to_owned())
            .map_err(|error| LinkError::new(ErrorReason::Tls, error.to_string()))?;
        let keys = PinnedKeys::new(self.link.keys.clone());
        let error = match keys.connector(&self.identity.key).connect(name, socket).await {
            Ok(socket) => return Ok(socket),
            Err(error) => error,
        };
        let text = if let Some(key) = keys.rejected() {
            format!("its key {key:.60} is not in `peer.keys` of {}", self.cluster)
        } else if error.kind() == io::ErrorKind::InvalidData {
            format!("TLS error: {error}; check the address, and that no proxy ends TLS")
        } else {
            return Err(lost(error));
        };
        Err(LinkError::new(ErrorReason::Tls, text))
    }

    /// Starts HTTP/2 on `socket`, and sends the request. Returns the head and the body of the response.
    async fn request(
        &self,
        socket: TlsStream<TcpStream>,
        parameters: &StreamRequest,
    ) -> Result<(response::Parts, PeerStream), h2::Error> {
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(WINDOW).initial_connection_window_size(WINDOW);
        builder.enable_push(false).max_header_list_size(MAX_HEADER_SIZE);
        let (mut sender, connection) = builder.handshake::<_, Bytes>(socket).await?;
        let request = http::Request::get(format!("https://{}{PATH}", self.cluster))
            .header(REQUEST_HEADER, serde_json::json!(parameters).to_string())
            .body(())
            .expect("labels and numbers are valid in a request");
        let (response, _) = sender.send_request(request, true)?;
        let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
        let (head, body) = response.await?.into_parts();
        Ok((head, PeerStream { last_copy_age: None, body, received: BytesMut::new(), _connection }))
    }
}

impl PeerStream {
    /// Returns the lines of the next block.
    pub async fn next_block(&mut self) -> Result<Vec<u8>, LinkError> {
        loop {
            if let Some(lines) = unpack(&mut self.received).map_err(LinkError::invalid)? {
                return Ok(lines);
            }
            let data = self.next_data().await?;
            self.received.extend_from_slice(&data);
        }
    }

    /// Waits for the next piece of the body, and permits the peer to send as much again.
    async fn next_data(&mut self) -> Result<Bytes, LinkError> {
        let data = within(MAX_SILENCE, "a heartbeat", self.body.data()).await?;
        let data = data.ok_or_else(|| LinkError::new(ErrorReason::Gone, "it has ended the stream"))?.map_err(lost)?;
        self.body.flow_control().release_capacity(data.len()).map_err(lost)?;
        Ok(data)
    }
}

/// Returns the value of the header `Age` (RFC 9111 section 5.1); `None` if it is missing or invalid.
fn read_age(head: &response::Parts) -> Option<Duration> {
    let seconds: u32 = head.headers.get(AGE)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds.into()))
}

/// Runs `work` on an established connection for at most `limit`. `subject` names the awaited event in the error.
async fn within<T>(limit: Duration, subject: &str, work: impl Future<Output = T>) -> Result<T, LinkError> {
    timeout(limit, work).await.map_err(|_| {
        // The handshake of TCP has only small packets, so it also succeeds on a path that drops large ones.
        let text = format!("timeout while waiting for {subject}; if this repeats, check the MTU of the path");
        LinkError::new(ErrorReason::Timeout, text)
    })
}

fn lost(error: impl ToString) -> LinkError {
    LinkError::new(ErrorReason::Connect, format!("connection lost: {}", shorten(&error.to_string())))
}
