//! Encodings of API responses: JSON, and Protocol Buffers for kinds that support it.

use std::borrow::Cow;

use http::HeaderMap;
use http::header::CONTENT_TYPE;
use signpost_core::index::{ObjectKey, ObjectKind};

use super::list::{JsonListDecoder, ListError, ListHead};
use super::protobuf::{self, FrameBuffer};
use super::watch::{EventError, EventKind, LineBuffer, WatchEvent, resource_version};
use crate::source::protobuf::decode_metadata;
use crate::source::{convert, raw};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    Json,
    Protobuf,
}

impl Encoding {
    pub const JSON: &str = "application/json";

    /// Returns the `Accept` header for requests of a kind. A server without Protocol Buffers responds in JSON.
    pub fn accept_header(kind: ObjectKind) -> &'static str {
        if convert::supports_protobuf(kind) {
            "application/vnd.kubernetes.protobuf, application/json"
        } else {
            Encoding::JSON
        }
    }

    /// Returns the encoding of a response from its headers. Watch responses have a parameter after the content type.
    pub fn from_headers(headers: &HeaderMap) -> Encoding {
        let content_type = headers.get(CONTENT_TYPE).map_or(&b""[..], |value| value.as_bytes());
        if content_type.starts_with(b"application/vnd.kubernetes.protobuf") {
            Encoding::Protobuf
        } else {
            Encoding::Json
        }
    }
}

/// Undecoded API object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EncodedObject<'a> {
    Json(&'a [u8]),
    /// Protobuf message of the object, without the envelope (`runtime.Unknown`) in which Kubernetes sends it.
    Protobuf(&'a [u8]),
}

impl<'a> EncodedObject<'a> {
    /// Detects the encoding of a single object and removes the envelope of a Protobuf object.
    pub fn detect(bytes: &'a [u8]) -> EncodedObject<'a> {
        protobuf::unwrap_envelope(bytes).map_or(EncodedObject::Json(bytes), EncodedObject::Protobuf)
    }

    /// Returns `metadata.resourceVersion`, even if other fields are invalid.
    pub fn resource_version(self) -> Option<String> {
        match self {
            EncodedObject::Json(raw) => resource_version(raw),
            EncodedObject::Protobuf(raw) => {
                Some(decode_metadata(raw).ok()?.resource_version.into()).filter(|version: &String| !version.is_empty())
            }
        }
    }

    pub fn key(self) -> Option<ObjectKey> {
        match self {
            EncodedObject::Json(raw) => raw::key_of(&mut serde_json::Deserializer::from_slice(raw)),
            EncodedObject::Protobuf(raw) => {
                decode_metadata(raw).ok().filter(|meta| !meta.name.is_empty()).map(|meta| meta.key())
            }
        }
    }

    /// Returns the bytes as text for error messages.
    pub fn lossy_text(self) -> Cow<'a, str> {
        let (EncodedObject::Json(raw) | EncodedObject::Protobuf(raw)) = self;
        String::from_utf8_lossy(raw)
    }
}

/// Streaming decoder for a list in either encoding.
pub enum ListDecoder {
    Json(JsonListDecoder),
    Protobuf(protobuf::ProtobufListDecoder),
}

impl ListDecoder {
    pub fn new(encoding: Encoding) -> ListDecoder {
        match encoding {
            Encoding::Json => ListDecoder::Json(JsonListDecoder::default()),
            Encoding::Protobuf => ListDecoder::Protobuf(protobuf::ProtobufListDecoder::default()),
        }
    }

    /// Decodes the next chunk of the body and passes each complete object to `each`.
    pub fn feed(
        &mut self,
        chunk: &[u8],
        each: &mut impl FnMut(EncodedObject<'_>) -> Result<(), String>,
    ) -> Result<(), ListError> {
        match self {
            ListDecoder::Json(decoder) => decoder.feed(chunk, &mut |raw: &[u8]| each(EncodedObject::Json(raw))),
            ListDecoder::Protobuf(decoder) => decoder.feed(chunk, &mut |raw: &[u8]| each(EncodedObject::Protobuf(raw))),
        }
    }

    /// Returns the list's metadata, or an error if the body ended before the list.
    pub fn finish(self) -> Result<ListHead, ListError> {
        match self {
            ListDecoder::Json(decoder) => decoder.finish(),
            ListDecoder::Protobuf(decoder) => decoder.finish(),
        }
    }
}

/// Streaming decoder for watch events in either encoding.
pub enum WatchDecoder {
    Json(LineBuffer),
    Protobuf(FrameBuffer),
}

impl WatchDecoder {
    pub fn new(encoding: Encoding) -> WatchDecoder {
        match encoding {
            Encoding::Json => WatchDecoder::Json(LineBuffer::default()),
            Encoding::Protobuf => WatchDecoder::Protobuf(FrameBuffer::default()),
        }
    }

    pub fn push(&mut self, chunk: &[u8]) {
        match self {
            WatchDecoder::Json(lines) => lines.push(chunk),
            WatchDecoder::Protobuf(frames) => frames.push(chunk),
        }
    }

    /// Returns the type and the object of the next complete event.
    pub fn next_event(&mut self) -> Result<Option<(EventKind, EncodedObject<'_>)>, EventError> {
        match self {
            WatchDecoder::Json(lines) => {
                let Some(line) = lines.next_line()? else { return Ok(None) };
                let event = WatchEvent::parse(line)?;
                Ok(Some((event.kind, EncodedObject::Json(event.object.get().as_bytes()))))
            }
            WatchDecoder::Protobuf(frames) => {
                Ok(frames.next_event()?.map(|(kind, object)| (kind, EncodedObject::detect(object))))
            }
        }
    }
}
