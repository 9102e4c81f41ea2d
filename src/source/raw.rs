//! Parts that Kubernetes objects of all kinds have, and their decoding from JSON.
//!
//! The raw type of a kind stands in the kind's file below [`convert`](super::convert). It has only the fields that
//! Signpost uses, with the values as written. Types that are also read from Protocol Buffers derive [`Message`]. Their
//! field numbers are those of `generated.proto` in k8s.io/api and k8s.io/apimachinery.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

use jiff::Timestamp;
use jiff::tz::Offset;
use prost::Message;
use serde::de::{DeserializeOwned, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_path_to_error::Segment;
use signpost_core::index::ObjectKey;
use signpost_core::model::{Reason, ServiceExport};
use signpost_kube::{EncodedObject, ObjectName};

/// Prefix of Signpost's annotations.
const ANNOTATION_PREFIX: &str = "signpost.dev/";
/// Annotations of `signpost federate`, without the prefix. It writes the first five to members. The others reach a member if
/// the same manifests are also applied there.
const FEDERATION_ANNOTATIONS: [&str; 13] = [
    "adopted",
    "released-by",
    "source-revision",
    "source-uid",
    "template-hash",
    "adopt",
    "cluster-order",
    "clusters",
    "on-cluster-loss",
    "on-delete",
    "propagate",
    "spread",
    "start-empty",
];
/// Prefixes of the annotations of ExternalDNS: since its version 0.22, and before. The first one takes precedence.
const EXTERNAL_DNS_PREFIXES: [&str; 2] = ["external-dns.kubernetes.io/", "external-dns.alpha.kubernetes.io/"];
/// Maximum number of Signpost's annotations that are examined per object. Signpost knows far fewer annotations.
const MAX_ANNOTATIONS: usize = 32;
/// Label of an EndpointSlice with the name of its Service.
pub const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";
/// Label of an EndpointSlice with the name of the controller that writes it.
pub const MANAGED_BY_LABEL: &str = "endpointslice.kubernetes.io/managed-by";

/// Undecoded object from an API server or a manifest.
#[derive(Debug, Clone, Copy)]
pub enum JsonObject<'a> {
    Text(&'a [u8]),
    /// Part of a JSON or YAML document.
    Parsed(&'a Value),
}

impl JsonObject<'_> {
    /// Decodes the object. As in the API server, a field with the value `null` is the same as an absent field.
    ///
    /// Nearly all objects are valid and have no `null`, so the first attempt neither copies the object nor tracks paths.
    pub fn decode<T: DeserializeOwned>(self) -> Result<T, Reason> {
        let first_attempt = match self {
            JsonObject::Text(text) => serde_json::from_slice(text),
            JsonObject::Parsed(value) => T::deserialize(value),
        };
        first_attempt.or_else(|_| {
            let mut value = self.to_value()?;
            remove_null_fields(&mut value);
            serde_path_to_error::deserialize(value)
                .map_err(|error| Reason::wrong_type(format_path(error.path()), &error.inner().to_string()))
        })
    }

    /// Returns the key of an object that may be invalid otherwise, or `None` if its name or namespace is not a string.
    pub fn key(self) -> Option<ObjectKey> {
        match self {
            JsonObject::Text(text) => key_of(&EncodedObject::Json(text.to_vec().into())),
            JsonObject::Parsed(value) => to_key(ObjectName::deserialize(value.get("metadata")?).ok()?),
        }
    }

    /// Returns the field at `pointer` (RFC 6901), which shows whether it is `null` or absent. This is slow.
    pub fn field(self, pointer: &str) -> Option<Value> {
        self.to_value().ok()?.pointer_mut(pointer).map(Value::take)
    }

    fn to_value(self) -> Result<Value, Reason> {
        match self {
            JsonObject::Text(text) => serde_json::from_slice(text).map_err(|error| Reason::syntax(&error.to_string())),
            JsonObject::Parsed(value) => Ok(value.clone()),
        }
    }
}

/// Returns only the namespace and name of an encoded object, even if its other fields are invalid.
pub fn key_of(object: &EncodedObject) -> Option<ObjectKey> {
    to_key(object.name()?)
}

fn to_key(ObjectName { name, namespace }: ObjectName) -> Option<ObjectKey> {
    (!name.is_empty()).then(|| ObjectKey { namespace: namespace.into(), name: name.into() })
}

fn remove_null_fields(value: &mut Value) {
    match value {
        Value::Array(items) => {
            for item in items {
                remove_null_fields(item);
            }
        }
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            // A `null` in the data of a ConfigMap stays an error. Without its `service`, a directive would drain the
            // whole cluster.
            for (name, value) in fields {
                if name != "data" {
                    remove_null_fields(value);
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Formats a path such as `metadata.annotations[signpost.dev/export]`. Keys with a dot are put into brackets.
fn format_path(path: &serde_path_to_error::Path) -> String {
    let mut text = String::new();
    for segment in path {
        match segment {
            Segment::Seq { index } => text.push_str(&format!("[{index}]")),
            Segment::Map { key } if key.contains('.') => text.push_str(&format!("[{key}]")),
            Segment::Map { key: name } | Segment::Enum { variant: name } => {
                if !text.is_empty() {
                    text.push('.');
                }
                text.push_str(name);
            }
            Segment::Unknown => text.push('?'),
        }
    }
    text
}

/// Decoded object of any kind.
pub trait RawKind: DeserializeOwned {
    fn metadata(&self) -> &RawMeta;
}

/// Kubernetes object with `metadata`, `spec` and `status`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct RawObject<Spec: Default = IgnoredAny, Status: Default = IgnoredAny> {
    pub metadata: RawMeta,
    pub spec: Spec,
    pub status: Status,
}

impl<Spec: Default + DeserializeOwned, Status: Default + DeserializeOwned> RawKind for RawObject<Spec, Status> {
    fn metadata(&self) -> &RawMeta {
        &self.metadata
    }
}

/// ConfigMap of `v1`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct RawConfigMap<Data: Default> {
    pub metadata: RawMeta,
    pub data: Data,
}

impl<Data: Default + DeserializeOwned> RawKind for RawConfigMap<Data> {
    fn metadata(&self) -> &RawMeta {
        &self.metadata
    }
}

/// `metadata` of an object.
#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RawMeta {
    #[prost(string, tag = 1)]
    pub name: String,
    #[prost(string, tag = 3)]
    pub namespace: String,
    #[prost(string, tag = 5)]
    pub uid: String,
    /// Counter of changes to `spec`.
    #[prost(int64, tag = 7)]
    pub generation: i64,
    #[prost(message, optional, tag = 8)]
    creation_timestamp: Option<RawTime>,
    #[prost(message, optional, tag = 9)]
    deletion_timestamp: Option<RawTime>,
    #[prost(btree_map = "string, string", tag = 11)]
    #[serde(deserialize_with = "labels")]
    pub labels: BTreeMap<String, String>,
    /// Annotations, whose values are bytes because the API server does not check that they are UTF-8.
    #[prost(btree_map = "string, bytes", tag = 12)]
    #[serde(deserialize_with = "annotations")]
    annotations: BTreeMap<String, Vec<u8>>,
}

/// Kubernetes timestamp. Protocol Buffers encode it as a message, JSON as text such as `2026-01-31T23:59:59Z`.
#[derive(Message, Deserialize)]
#[serde(from = "String")]
struct RawTime {
    /// Seconds since 1970; `None` if the time is empty or invalid.
    #[prost(int64, optional, tag = 1)]
    seconds: Option<i64>,
}

impl RawTime {
    /// Returns the time in UTC as the digits `yyyymmddhhmmss`; `None` if it is invalid.
    fn digits(&self) -> Option<u64> {
        let time = Offset::UTC.to_datetime(Timestamp::from_second(self.seconds?).ok()?);
        let mut digits = i64::from(time.year());
        for part in [time.month(), time.day(), time.hour(), time.minute(), time.second()] {
            digits = digits * 100 + i64::from(part);
        }
        digits.try_into().ok()
    }
}

impl From<String> for RawTime {
    fn from(text: String) -> RawTime {
        RawTime { seconds: text.parse().ok().map(Timestamp::as_second) }
    }
}

/// Annotation of an object.
pub struct Annotation<'a> {
    key: &'a str,
    /// Part of the key after its prefix, such as `ttl`.
    pub name: &'a str,
    pub value: Cow<'a, str>,
}

impl Annotation<'_> {
    /// Returns the path of the annotation for messages.
    pub fn path(&self) -> String {
        format!("metadata.annotations[{}]", self.key)
    }
}

impl RawMeta {
    pub fn key(&self) -> ObjectKey {
        ObjectKey { namespace: self.namespace.as_str().into(), name: self.name.as_str().into() }
    }

    pub fn is_being_deleted(&self) -> bool {
        self.deletion_timestamp.is_some()
    }

    /// Returns the creation time as the digits `yyyymmddhhmmss`, or [`ServiceExport::UNKNOWN_CREATION`].
    pub fn created_at(&self) -> u64 {
        self.creation_timestamp.as_ref().and_then(RawTime::digits).unwrap_or(ServiceExport::UNKNOWN_CREATION)
    }

    /// Returns Signpost's annotation with this name after `signpost.dev/`.
    pub fn annotation(&self, name: &str) -> Option<Annotation<'_>> {
        self.annotations_below(ANNOTATION_PREFIX).find(|annotation| annotation.name == name)
    }

    /// Returns the `signpost.dev/` annotations that configure answers, which is all except `export` and those of the federation.
    pub fn settings(&self) -> impl Iterator<Item = Annotation<'_>> {
        self.annotations_below(ANNOTATION_PREFIX)
            .filter(|annotation| annotation.name != "export" && !FEDERATION_ANNOTATIONS.contains(&annotation.name))
            .take(MAX_ANNOTATIONS)
    }

    /// Returns the ExternalDNS annotation `name`, such as `ttl` for `external-dns.kubernetes.io/ttl`.
    pub fn external_dns(&self, name: &str) -> Option<Annotation<'_>> {
        let mut annotations = EXTERNAL_DNS_PREFIXES.into_iter().flat_map(|prefix| self.annotations_below(prefix));
        annotations.find(|annotation| annotation.name == name)
    }

    /// Returns the annotation with this complete key.
    pub fn foreign_annotation(&self, key: &str) -> Option<Annotation<'_>> {
        let (key, value) = self.annotations.get_key_value(key)?;
        Some(Annotation { key, name: key, value: String::from_utf8_lossy(value) })
    }

    /// Returns the keys and values of all annotations.
    pub fn annotations(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.annotations.iter().map(|(key, value)| (key.as_str(), value.as_slice()))
    }

    /// Returns the annotations whose keys start with `prefix`. Invalid UTF-8 is replaced, as Go does when it writes JSON.
    fn annotations_below(&self, prefix: &'static str) -> impl Iterator<Item = Annotation<'_>> {
        self.annotations.iter().filter_map(move |(key, value)| {
            Some(Annotation { key, name: key.strip_prefix(prefix)?, value: String::from_utf8_lossy(value) })
        })
    }
}

/// Decodes labels or a selector.
pub fn labels<'de, D: Deserializer<'de>>(raw: D) -> Result<BTreeMap<String, String>, D::Error> {
    raw.deserialize_map(TextMap {
        is_checked: |key| [SERVICE_NAME_LABEL, MANAGED_BY_LABEL].contains(&key),
        value: PhantomData,
    })
}

fn annotations<'de, D: Deserializer<'de>>(raw: D) -> Result<BTreeMap<String, Vec<u8>>, D::Error> {
    raw.deserialize_map(TextMap { is_checked: |key| key.starts_with(ANNOTATION_PREFIX), value: PhantomData })
}

/// Visitor for labels and annotations. Another program's entry with a wrong type, such as `port: 80` in a manifest, must
/// not make the object invalid. Such values are converted to texts.
struct TextMap<V> {
    /// Function that reports whether a non-string value of this key is an error instead of being converted to text.
    is_checked: fn(&str) -> bool,
    value: PhantomData<V>,
}

impl<'de, V: From<String>> Visitor<'de> for TextMap<V> {
    type Value = BTreeMap<String, V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map of strings")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut texts = BTreeMap::new();
        while let Some(key) = map.next_key::<String>()? {
            let text: Option<String> = if (self.is_checked)(&key) {
                map.next_value()?
            } else {
                match map.next_value()? {
                    Value::Null => None,
                    Value::String(text) => Some(text),
                    other => Some(other.to_string()),
                }
            };
            if let Some(text) = text {
                texts.insert(key, text.into());
            }
        }
        Ok(texts)
    }
}
