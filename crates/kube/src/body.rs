//! Response bodies with time limits.

use std::fmt::Display;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::stream::{BoxStream, StreamExt};
use http_body_util::BodyExt;
use kube::client::Body;
use tokio::time::{Instant, timeout_at};

use crate::encoding::EncodedObject;
use crate::error::ApiError;

/// Size limit for small response bodies: errors, and single objects.
const MAX_SMALL_BODY: usize = 256 << 10;

/// Body of a response. It buffers only the bytes that a decoder has asked for and not taken yet.
pub struct ResponseBody {
    chunks: BoxStream<'static, kube::Result<Bytes>>,
    /// Description of the response for error messages, such as "a list".
    subject: &'static str,
    /// Longest time between two chunks.
    max_pause: Duration,
    /// Time by which the whole body must have arrived.
    pub deadline: Instant,
    pub(crate) is_protobuf: bool,
    /// Bytes that were received and not taken yet.
    pub(crate) buffer: BytesMut,
    /// Number of bytes of the body that the decoder has consumed so far.
    offset: u64,
}

impl ResponseBody {
    /// Starts reading a response. `time_limit` applies to each pause, and to the whole body unless
    /// [`deadline`](Self::deadline) is changed.
    pub fn new(response: http::Response<Body>, subject: &'static str, time_limit: Duration) -> ResponseBody {
        // Watch responses have a parameter after the content type.
        let content_type = response.headers().get(http::header::CONTENT_TYPE);
        let content_type = content_type.map(http::HeaderValue::as_bytes).unwrap_or_default();
        ResponseBody {
            is_protobuf: content_type.starts_with(b"application/vnd.kubernetes.protobuf"),
            chunks: response.into_body().into_data_stream().fuse().boxed(),
            subject,
            max_pause: time_limit,
            deadline: Instant::now() + time_limit,
            buffer: BytesMut::new(),
            offset: 0,
        }
    }

    /// Sets a new time limit, counted from now, for the whole body and for each pause between its chunks.
    pub(crate) fn with_time_limit(self, time_limit: Duration) -> ResponseBody {
        ResponseBody { max_pause: time_limit, deadline: Instant::now() + time_limit, ..self }
    }

    /// Waits until the buffer has at least `length` bytes. Returns false if the body ends regularly before that.
    pub(crate) async fn fill(&mut self, length: usize) -> Result<bool, ApiError> {
        while self.buffer.len() < length {
            let deadline = self.deadline.min(Instant::now() + self.max_pause);
            let Ok(chunk) = timeout_at(deadline, self.chunks.next()).await else {
                return Err(ApiError::Timeout { subject: self.subject });
            };
            let Some(chunk) = chunk else { return Ok(false) };
            let chunk = chunk.map_err(|error| match ApiError::from_transport(&error, self.subject) {
                ApiError::Connect(text) => ApiError::Truncated(text),
                error => error,
            })?;
            self.buffer.extend_from_slice(&chunk);
        }
        Ok(true)
    }

    /// Removes the first `length` bytes from the buffer, which must contain them.
    pub(crate) fn take(&mut self, length: usize) -> Bytes {
        self.offset += length as u64;
        self.buffer.split_to(length).freeze()
    }

    /// Returns the number of bytes of the body that the decoder has consumed so far.
    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// Skips white space, and returns the next byte without taking it. Returns `None` at the end of the body.
    pub(crate) async fn peek_json(&mut self) -> Result<Option<u8>, ApiError> {
        while self.fill(1).await? {
            let spaces = self.buffer.iter().take_while(|byte| byte.is_ascii_whitespace()).count();
            if spaces == 0 {
                return Ok(Some(self.buffer[0]));
            }
            self.take(spaces);
        }
        Ok(None)
    }

    /// Returns the error for invalid content at the current position.
    pub(crate) fn invalid(&self, problem: impl Display) -> ApiError {
        ApiError::Protocol(format!("byte {} of the response: {problem}", self.offset))
    }

    /// Reads a small body that consists of one object.
    pub(crate) async fn into_object(mut self) -> Result<EncodedObject, ApiError> {
        if self.fill(MAX_SMALL_BODY + 1).await? {
            return Err(ApiError::unexpected(self.subject, "a response that is too long"));
        }
        Ok(EncodedObject::detect(self.buffer.freeze()))
    }

    /// Returns a body that consists of these chunks.
    #[cfg(test)]
    pub(crate) fn from_chunks<'a>(chunks: impl IntoIterator<Item = &'a [u8]>, is_protobuf: bool) -> ResponseBody {
        let chunks: Vec<_> = chunks.into_iter().map(|chunk| Ok(Bytes::copy_from_slice(chunk))).collect();
        let empty = ResponseBody::new(http::Response::new(Body::empty()), "a test", Duration::from_secs(60));
        ResponseBody { chunks: futures::stream::iter(chunks).boxed(), is_protobuf, ..empty }
    }
}
