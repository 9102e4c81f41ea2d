//! Undecoded API objects in JSON or Protocol Buffers.
//!
//! Field numbers are those of `generated.proto` in k8s.io/apimachinery.

use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::error::StatusError;
use crate::text::shorten;

/// `Accept` header for JSON.
pub const ACCEPT_JSON: &str = "application/json";
/// `Accept` header that prefers Protocol Buffers. A server that does not support them responds in JSON.
pub const ACCEPT_PROTOBUF: &str = "application/vnd.kubernetes.protobuf, application/json";

/// First octets of every top-level object in Protocol Buffers. An [`Envelope`] follows.
pub(crate) const MAGIC: &[u8] = b"k8s\0";
/// Size limit for an object in bytes: twelve times etcd's default limit (1.5 MiB), because JSON takes more
/// space than Protocol Buffers.
pub(crate) const MAX_OBJECT: usize = 18 << 20;

/// Undecoded API object. Lists and watches pass objects on undecoded, so that one invalid object does not abort them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EncodedObject {
    Json(Bytes),
    /// Object in Protocol Buffers, without the `runtime.Unknown` envelope in which Kubernetes sends it.
    Protobuf(Bytes),
}

/// `runtime.Unknown`, the wrapper around every top-level object in Protocol Buffers.
#[derive(Message)]
struct Envelope {
    #[prost(bytes = "bytes", tag = 2)]
    object: Bytes,
}

/// Object of any kind, reduced to the fields of its metadata that `M` has.
#[derive(Message, Deserialize)]
struct AnyObject<M: Message + Default + Debug> {
    #[prost(message, required, tag = 1)]
    metadata: M,
}

/// Name and namespace in the metadata of an object.
#[derive(Message, Deserialize)]
pub struct ObjectName {
    #[prost(string, tag = 1)]
    pub name: String,
    /// Namespace; empty for kinds without namespaces.
    #[prost(string, tag = 3)]
    #[serde(default)]
    pub namespace: String,
}

#[derive(Message, Deserialize)]
struct ObjectUid {
    #[prost(string, tag = 5)]
    uid: String,
}

#[derive(Message, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ObjectVersion {
    #[prost(string, tag = 6)]
    resource_version: String,
}

#[derive(Message, Deserialize)]
#[serde(default)]
struct StatusObject {
    #[prost(string, tag = 3)]
    message: String,
    #[prost(message, optional, tag = 5)]
    details: Option<StatusDetails>,
    #[prost(uint32, tag = 6)]
    code: u32,
}

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct StatusDetails {
    #[prost(uint64, tag = 5)]
    retry_after_seconds: u64,
}

impl EncodedObject {
    /// Wraps `bytes` as JSON, or as Protocol Buffers without their envelope. An invalid envelope yields an empty object.
    pub(crate) fn detect(bytes: Bytes) -> EncodedObject {
        if !bytes.starts_with(MAGIC) {
            return EncodedObject::Json(bytes);
        }
        EncodedObject::Protobuf(Envelope::decode(bytes.slice(MAGIC.len()..)).unwrap_or_default().object)
    }

    pub fn bytes(&self) -> &[u8] {
        let (EncodedObject::Json(bytes) | EncodedObject::Protobuf(bytes)) = self;
        bytes
    }

    /// Returns the name and the namespace, even if other fields are invalid.
    pub fn name(&self) -> Option<ObjectName> {
        Some(self.decode::<AnyObject<ObjectName>>()?.metadata).filter(|metadata| !metadata.name.is_empty())
    }

    /// Returns `metadata.uid`, even if other fields are invalid.
    pub fn uid(&self) -> Option<String> {
        Some(shorten(&self.decode::<AnyObject<ObjectUid>>()?.metadata.uid)).filter(|uid| !uid.is_empty())
    }

    /// Returns `metadata.resourceVersion`, even if other fields are invalid.
    pub fn resource_version(&self) -> Option<String> {
        Some(self.decode::<AnyObject<ObjectVersion>>()?.metadata.resource_version).filter(|version| !version.is_empty())
    }

    /// Decodes a `Status` object. Other content, such as a proxy's error page, becomes the message.
    pub(crate) fn to_status(&self) -> StatusError {
        let StatusObject { message, details, code } = self.decode().unwrap_or_default();
        let message = if message.is_empty() { String::from_utf8_lossy(self.bytes()) } else { message.into() };
        let seconds = details.map(|details| details.retry_after_seconds).filter(|&seconds| seconds > 0);
        StatusError {
            code: code.try_into().unwrap_or_default(),
            message: shorten(message.trim()),
            retry_after: seconds.map(Duration::from_secs),
        }
    }

    fn decode<T: Message + Default + DeserializeOwned>(&self) -> Option<T> {
        match self {
            EncodedObject::Json(text) => serde_json::from_slice(text).ok(),
            EncodedObject::Protobuf(message) => T::decode(&message[..]).ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use signpost_testkit::protobuf::{message, number_field, text_field};

    use super::*;

    #[test]
    fn a_status_object_is_decoded() {
        let details = [text_field(1, "pods"), number_field(5, 3)].concat();
        let status = [text_field(3, "too old"), message(5, &details), number_field(6, 410)].concat();
        let protobuf = [MAGIC, &message(1, &text_field(2, "Status")), &message(2, &status)].concat();
        let json = br#"{"message": "too old", "details": {"retryAfterSeconds": 3}, "code": 410}"#.to_vec();
        let expected = StatusError { code: 410, message: "too old".into(), retry_after: Some(Duration::from_secs(3)) };
        for body in [protobuf, json] {
            assert_eq!(EncodedObject::detect(body.into()).to_status(), expected);
        }
        assert_eq!(EncodedObject::detect(MAGIC.into()), EncodedObject::Protobuf(Bytes::new()));
        assert_eq!(EncodedObject::detect("<html>".into()).to_status().message, "<html>");
    }
}
