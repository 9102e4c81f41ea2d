//! DNS over HTTPS (RFC 8484), with HTTP/2 and the methods GET and POST.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use h2::RecvStream;
use h2::server::{Builder, SendResponse};
use http::header::{ALLOW, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use tokio::io::{self, AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use super::{MAX_QUERY, MAX_STREAMS, Session, records};
use crate::metrics::CloseReason;
use crate::net::connections::ConnectionPermit;

/// Path of all queries. It is the default of most clients.
const PATH: &str = "/dns-query";
const MEDIA_TYPE: &str = "application/dns-message";
/// Maximum size of a request's headers in octets. With GET, they contain the query in base64.
const MAX_HEADERS: u32 = 8192;
/// Start of the connection preface of HTTP/2 (RFC 9113 section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0";
const HTTP1_RESPONSE: &[u8] =
    b"HTTP/1.1 505 HTTP Version Not Supported\r\ncontent-type: text/plain\r\nconnection: close\r\n\r\n\
    DNS over HTTPS needs HTTP/2.\n";

/// Checks that a client without ALPN begins with HTTP/2. Others get an error in HTTP/1.1, which they can show.
pub(super) async fn require_http2(stream: &mut (impl AsyncBufRead + AsyncWrite + Unpin)) -> io::Result<()> {
    if stream.fill_buf().await?.iter().zip(PREFACE).all(|(found, expected)| found == expected) {
        return Ok(());
    }
    stream.write_all(HTTP1_RESPONSE).await?;
    stream.shutdown().await?;
    // Closing a connection with unread data resets it, which can destroy the response.
    let _ = io::copy_buf(stream, &mut io::sink()).await;
    Err(io::Error::other("the client does not use HTTP/2"))
}

/// Answers requests until the connection ends.
pub(super) async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    session: &Session,
    mut permit: ConnectionPermit,
) -> Result<CloseReason, CloseReason> {
    let handshake =
        Builder::new().max_concurrent_streams(MAX_STREAMS).max_header_list_size(MAX_HEADERS).handshake(stream);
    let mut connection = session.handshake(&mut permit, handshake).await?;
    let mut requests = FuturesUnordered::new();
    let mut last_answer = None;
    let reason = loop {
        tokio::select! {
            biased;
            reason = session.expiry(&mut permit, last_answer) => break reason,
            Some(is_answered) = requests.next() => if is_answered {
                permit.mark_active();
                last_answer = Some(Instant::now());
            },
            accepted = connection.accept() => match accepted {
                Some(Ok((request, reply))) => requests.push(respond(session, request, reply)),
                Some(Err(error)) if !error.is_io() => return Err(CloseReason::ConnectionLost),
                // Many clients close the socket without ending the TLS session.
                Some(Err(_)) | None => return Ok(CloseReason::PeerClosed),
            },
        }
    };

    if reason != CloseReason::Evicted {
        // GOAWAY makes the client use a new connection. Requests that it has already sent are still answered.
        connection.graceful_shutdown();
        let remaining = async {
            loop {
                tokio::select! {
                    biased;
                    Some(_) = requests.next() => {}
                    accepted = connection.accept() => match accepted {
                        Some(Ok((request, reply))) => requests.push(respond(session, request, reply)),
                        Some(Err(_)) | None => break,
                    },
                }
            }
        };
        let _ = timeout(session.service.timing.stop, remaining).await;
    }
    Ok(reason)
}

/// Sends the response to a request. Returns false if the request is not a DNS query.
async fn respond(session: &Session, request: Request<RecvStream>, mut reply: SendResponse<Bytes>) -> bool {
    let query = read_query(request).await;
    let answer = query.and_then(|query| session.answer(&query).map_err(|_| StatusCode::BAD_REQUEST));
    let (head, body) = match answer {
        Ok(answer) => {
            // The answer depends on the client, so shared caches must not store it.
            let cache = format!("private, max-age={}", records::lowest_ttl(&answer));
            (Response::builder().header(CONTENT_TYPE, MEDIA_TYPE).header(CACHE_CONTROL, cache), answer)
        }
        Err(status) => (Response::builder().status(status).header(ALLOW, "GET, POST"), Vec::new()),
    };
    let head = head.header(CONTENT_LENGTH, body.len()).body(()).expect("the headers are valid");
    match reply.send_response(head, body.is_empty()) {
        Ok(mut stream) if !body.is_empty() => stream.send_data(body.into(), true).is_ok(),
        Ok(_) | Err(_) => false,
    }
}

async fn read_query(mut request: Request<RecvStream>) -> Result<Vec<u8>, StatusCode> {
    // The body comes first: an earlier response would reset the stream, and curl would not show its status.
    let mut query = read_body(request.body_mut()).await?;
    if request.uri().path() != PATH {
        return Err(StatusCode::NOT_FOUND);
    }
    if request.method() == Method::GET {
        let mut parameters = request.uri().query().unwrap_or_default().split('&');
        let text = parameters.find_map(|parameter| parameter.strip_prefix("dns=")).unwrap_or_default();
        query = BASE64_URL_SAFE_NO_PAD.decode(text).map_err(|_| StatusCode::BAD_REQUEST)?;
    } else if request.method() != Method::POST {
        return Err(StatusCode::METHOD_NOT_ALLOWED);
    } else if !request.headers().get(CONTENT_TYPE).is_some_and(is_dns_message) {
        return Err(StatusCode::UNSUPPORTED_MEDIA_TYPE);
    }
    if query.len() > MAX_QUERY { Err(StatusCode::URI_TOO_LONG) } else { Ok(query) }
}

/// Reports whether a content type is [`MEDIA_TYPE`], in any case and with any parameters (RFC 9110 section 8.3.1).
fn is_dns_message(content_type: &HeaderValue) -> bool {
    let media_type = content_type.as_bytes().split(|octet| *octet == b';').next().unwrap_or_default();
    media_type.trim_ascii().eq_ignore_ascii_case(MEDIA_TYPE.as_bytes())
}

/// Reads a request's body. h2 frees the flow-control window when the request ends, so all unanswered bodies of a connection
/// share 64 KiB.
async fn read_body(stream: &mut RecvStream) -> Result<Vec<u8>, StatusCode> {
    let mut body = Vec::new();
    while body.len() <= MAX_QUERY {
        let Some(data) = stream.data().await else { return Ok(body) };
        body.extend_from_slice(&data.map_err(|_| StatusCode::BAD_REQUEST)?);
    }
    Err(StatusCode::PAYLOAD_TOO_LARGE)
}
