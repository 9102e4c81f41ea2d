//! Decoding of objects from JSON, with the key of an invalid object and the path of its invalid field.

use std::fmt;
use std::sync::Arc;

use serde::de::{DeserializeOwned, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_path_to_error::Segment;
use signpost_core::index::ObjectKey;
use signpost_core::model::Reason;

use super::Undecodable;

/// Undecoded object from an API server or a manifest.
#[derive(Debug, Clone, Copy)]
pub enum JsonObject<'a> {
    Text(&'a [u8]),
    /// Part of a JSON or YAML document.
    Parsed(&'a serde_json::Value),
}

impl JsonObject<'_> {
    pub fn decode<T: DeserializeOwned>(self) -> Result<T, Box<Undecodable>> {
        match self {
            JsonObject::Text(text) => from_json(text),
            JsonObject::Parsed(value) => from_value(value),
        }
    }
}

/// Decodes one JSON object. After a failure, it is decoded again to find the path of the invalid field.
/// Tracking paths allocates for each key, which would be too expensive for the valid objects of a long list.
pub fn from_json<T: DeserializeOwned>(raw: &[u8]) -> Result<T, Box<Undecodable>> {
    serde_json::from_slice(raw).map_err(|error| {
        let problem = if error.is_data() {
            type_problem::<T, _>(&mut serde_json::Deserializer::from_slice(raw))
        } else {
            Reason::syntax(&error.to_string())
        };
        let key = key_of(&mut serde_json::Deserializer::from_slice(raw));
        Box::new(Undecodable { key, problem })
    })
}

/// Decodes one object of a parsed document.
pub fn from_value<T: DeserializeOwned>(raw: &serde_json::Value) -> Result<T, Box<Undecodable>> {
    T::deserialize(raw).map_err(|_| Box::new(Undecodable { key: key_of(raw), problem: type_problem::<T, _>(raw) }))
}

/// Returns the key of an object that may be invalid otherwise, or `None` if its name or namespace is not a string.
pub fn key_of<'de, D: Deserializer<'de>>(raw: D) -> Option<ObjectKey> {
    #[derive(Deserialize)]
    struct ObjectIdentity {
        metadata: ObjectIdentityMeta,
    }
    #[derive(Deserialize)]
    struct ObjectIdentityMeta {
        name: OptionalText,
        #[serde(default = "empty_text")]
        namespace: OptionalText,
    }
    /// Returns the namespace of an object without one.
    fn empty_text() -> OptionalText {
        OptionalText(Some("".into()))
    }
    let ObjectIdentity { metadata } = ObjectIdentity::deserialize(raw).ok()?;
    match (metadata.namespace, metadata.name) {
        (OptionalText(Some(namespace)), OptionalText(Some(name))) if !name.is_empty() => {
            Some(ObjectKey { namespace, name })
        }
        _ => None,
    }
}

fn type_problem<'de, T: Deserialize<'de>, D>(raw: D) -> Reason
where
    D: Deserializer<'de, Error = serde_json::Error>,
{
    match serde_path_to_error::deserialize::<D, T>(raw) {
        Ok(_) => Reason::syntax("decoding gave different results"),
        Err(error) => {
            let message = error.inner().to_string();
            // Line and column refer to the API server's response, which is not stored.
            let message = message.rsplit_once(" at line ").map_or(message.as_str(), |(message, _)| message);
            Reason::wrong_type(format_path(error.path()), message)
        }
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

/// String, or `None` for a value of another type.
struct OptionalText(Option<Arc<str>>);

impl<'de> Deserialize<'de> for OptionalText {
    fn deserialize<D: Deserializer<'de>>(raw: D) -> Result<Self, D::Error> {
        struct AnyValueVisitor;
        impl<'de> Visitor<'de> for AnyValueVisitor {
            type Value = OptionalText;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("anything")
            }
            fn visit_str<E>(self, text: &str) -> Result<OptionalText, E> {
                Ok(OptionalText(Some(text.into())))
            }
            fn visit_bool<E>(self, _: bool) -> Result<OptionalText, E> {
                Ok(OptionalText(None))
            }
            fn visit_i64<E>(self, _: i64) -> Result<OptionalText, E> {
                Ok(OptionalText(None))
            }
            fn visit_u64<E>(self, _: u64) -> Result<OptionalText, E> {
                Ok(OptionalText(None))
            }
            fn visit_f64<E>(self, _: f64) -> Result<OptionalText, E> {
                Ok(OptionalText(None))
            }
            fn visit_unit<E>(self) -> Result<OptionalText, E> {
                Ok(OptionalText(None))
            }
            fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<OptionalText, A::Error> {
                while seq.next_element::<IgnoredAny>()?.is_some() {}
                Ok(OptionalText(None))
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<OptionalText, A::Error> {
                while map.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
                Ok(OptionalText(None))
            }
        }
        raw.deserialize_any(AnyValueVisitor)
    }
}
