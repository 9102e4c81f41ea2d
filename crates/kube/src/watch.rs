//! Decoders that take one event at a time from a watch.

use bytes::Bytes;
use prost::Message;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::body::ResponseBody;
use crate::encoding::{EncodedObject, MAX_OBJECT};
use crate::error::ApiError;

/// Size limit for an event in bytes: the largest object and the event around it.
const MAX_EVENT: usize = MAX_OBJECT + 1024;

/// Meaning of a watch event for its object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventKind {
    /// The object was added or modified.
    Stored,
    Deleted,
    /// The object only contains the current resourceVersion.
    Bookmark,
}

#[derive(Deserialize)]
struct JsonEvent<'a> {
    r#type: String,
    #[serde(borrow)]
    object: &'a RawValue,
}

#[derive(Message)]
struct ProtobufEvent {
    #[prost(string, tag = 1)]
    r#type: String,
    #[prost(message, required, tag = 2)]
    object: RawExtension,
}

#[derive(Message)]
struct RawExtension {
    #[prost(bytes = "bytes", tag = 1)]
    raw: Bytes,
}

/// Returns the next event of a watch, or `None` at its regular end. An event of the type `ERROR` becomes an error. An
/// event that the server did not finish is dropped. No event is lost if the future is cancelled.
pub async fn next_event(body: &mut ResponseBody) -> Result<Option<(EventKind, EncodedObject)>, ApiError> {
    let (kind, object) = if body.is_protobuf {
        let Some(frame) = next_frame(body).await? else { return Ok(None) };
        let event = ProtobufEvent::decode(frame).map_err(invalid_event)?;
        (event.r#type, EncodedObject::detect(event.object.raw))
    } else {
        let Some(line) = next_line(body).await? else { return Ok(None) };
        let event: JsonEvent<'_> = serde_json::from_slice(&line).map_err(invalid_event)?;
        (event.r#type, EncodedObject::Json(line.slice_ref(event.object.get().as_bytes())))
    };
    match kind.as_str() {
        "ADDED" | "MODIFIED" => Ok(Some((EventKind::Stored, object))),
        "DELETED" => Ok(Some((EventKind::Deleted, object))),
        "BOOKMARK" => Ok(Some((EventKind::Bookmark, object))),
        "ERROR" => Err(ApiError::Status(object.to_status())),
        unknown => Err(ApiError::unexpected("the type of a watch event", unknown)),
    }
}

/// Takes the next event in Protocol Buffers. Four bytes with its length precede it.
async fn next_frame(body: &mut ResponseBody) -> Result<Option<Bytes>, ApiError> {
    const HEADER: usize = size_of::<u32>();
    body.fill(HEADER).await?;
    let Some(&header) = body.buffer.first_chunk() else { return Ok(None) };
    let length = check_length(u32::from_be_bytes(header) as usize)?;
    if !body.fill(HEADER + length).await? {
        return Ok(None);
    }
    Ok(Some(body.take(HEADER + length).slice(HEADER..)))
}

/// Takes the next event in JSON: the next line that is not blank.
async fn next_line(body: &mut ResponseBody) -> Result<Option<Bytes>, ApiError> {
    body.peek_json().await?;
    let mut searched = 0;
    while body.fill(searched + 1).await? {
        match body.buffer[searched..].iter().position(|&byte| byte == b'\n') {
            Some(offset) => return Ok(Some(body.take(check_length(searched + offset)?))),
            None => searched = check_length(body.buffer.len())?,
        }
    }
    Ok(None)
}

fn check_length(length: usize) -> Result<usize, ApiError> {
    if length > MAX_EVENT { Err(invalid_event(format!("larger than {MAX_EVENT} bytes"))) } else { Ok(length) }
}

fn invalid_event(problem: impl std::fmt::Display) -> ApiError {
    ApiError::Protocol(format!("invalid watch event: {problem}"))
}

#[cfg(test)]
mod tests {
    use signpost_testkit::protobuf::{message, text_field};

    use super::*;

    fn frame(kind: &str, object: &[u8]) -> Vec<u8> {
        let event = [text_field(1, kind), message(2, &message(1, object))].concat();
        [&(event.len() as u32).to_be_bytes()[..], &event].concat()
    }

    async fn first_event(bytes: &[u8], is_protobuf: bool) -> Result<Option<(EventKind, EncodedObject)>, ApiError> {
        next_event(&mut ResponseBody::from_chunks(bytes.chunks(1 << 20), is_protobuf)).await
    }

    #[tokio::test]
    async fn chunks_can_have_any_size() {
        let frames = [frame("ADDED", b"1"), frame("BOOKMARK", b"{}"), frame("DELETED", b"3"), vec![0, 0, 0, 9, 1]];
        let lines = concat!(
            "{\"type\":\"ADDED\",\"object\":1}\n\n{\"object\":{},\"type\":\"BOOKMARK\"}\r\n \n",
            "{\"type\":\"DELETED\",\"object\":3}\n{\"type\":\"ADDED\",\"object\":4}"
        );
        for (bytes, is_protobuf) in [(&frames.concat()[..], true), (lines.as_bytes(), false)] {
            for size in 1..=bytes.len() {
                let mut body = ResponseBody::from_chunks(bytes.chunks(size), is_protobuf);
                let mut events = Vec::new();
                while let Some((kind, object)) = next_event(&mut body).await.unwrap() {
                    events.push(format!("{kind:?} {}", str::from_utf8(object.bytes()).unwrap()));
                }
                assert_eq!(events, ["Stored 1", "Bookmark {}", "Deleted 3"], "{size}");
            }
        }
    }

    #[tokio::test]
    async fn a_too_long_line_is_an_error() {
        let error = first_event(&vec![b'x'; 20 << 20], false).await.unwrap_err();
        assert_eq!(error.to_string(), format!("invalid watch event: larger than {MAX_EVENT} bytes"));
    }

    #[tokio::test]
    async fn events_are_decoded() {
        let line =
            b"{\"type\":\"ADDED\",\"object\":{\"metadata\":{\"name\":1,\"resourceVersion\":\"12\"},\"spec\":7}}\n";
        let (kind, object) = first_event(line, false).await.unwrap().unwrap();
        assert_eq!((kind, object.resource_version().as_deref()), (EventKind::Stored, Some("12")));
        let error = first_event(b"{\"object\":{\"code\":410},\"type\":\"ERROR\"}\n", false).await.unwrap_err();
        assert_eq!(error.code(), Some(410));
    }

    #[tokio::test]
    async fn invalid_events_are_errors() {
        for line in
            ["{}", r#"{"type":"ADDED"}"#, r#"{"type":"SEEN","object":{}}"#, r#"{"type":"ADDED","object":{"a"}}"#]
        {
            assert!(first_event(format!("{line}\n").as_bytes(), false).await.is_err(), "{line}");
        }
        for bytes in [frame("SEEN", b""), vec![0, 0, 0, 1, 0x0a], vec![0xff; 8]] {
            assert!(first_event(&bytes, true).await.is_err(), "{bytes:?}");
        }
    }
}
