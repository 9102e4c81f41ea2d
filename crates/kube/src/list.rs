//! Decoders that take one object at a time from a list.
//!
//! A list of 100,000 Services takes 108 MB of JSON, so it must not be buffered. Neither serde_json nor prost can wait
//! for more input. This module therefore walks through the outermost level of a list, and passes each value to them.

use bytes::Bytes;
use prost::Message;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::body::ResponseBody;
use crate::encoding::{EncodedObject, MAGIC, MAX_OBJECT};
use crate::error::ApiError;

/// Size limit for the list's own fields (kind, apiVersion, metadata) in bytes. A continue token is far below 4 KiB.
const MAX_FIELD: usize = 64 << 10;
/// Maximum size in bytes of a Protocol Buffers field's header: its key and its length, two varints of up to ten bytes.
const MAX_FIELD_HEADER: usize = 20;

/// Type and metadata of one page of a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListHead {
    pub api_version: String,
    pub kind: String,
    pub resource_version: String,
    /// Token for the next page; `None` on the last page.
    pub continue_token: Option<String>,
}

#[derive(Message)]
struct TypeMeta {
    #[prost(string, tag = 1)]
    api_version: String,
    #[prost(string, tag = 2)]
    kind: String,
}

#[derive(Message, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListMeta {
    #[prost(string, optional, tag = 2)]
    resource_version: Option<String>,
    #[prost(string, optional, tag = 3)]
    r#continue: Option<String>,
}

/// Reads one page of a list, and passes each object to `each`. An error of `each` makes the list invalid.
pub(crate) async fn read_list(
    body: ResponseBody,
    each: impl FnMut(EncodedObject) -> Result<(), String>,
) -> Result<ListHead, ApiError> {
    let mut reader = ListReader { body, each, objects: None, type_meta: TypeMeta::default(), metadata: None };
    if reader.body.is_protobuf {
        reader.read_protobuf().await?;
    } else {
        reader.read_json().await?;
    }

    if reader.objects.is_none() {
        return Err(missing("items"));
    }
    let metadata = reader.metadata.ok_or_else(|| missing("metadata"))?;
    Ok(ListHead {
        api_version: required(&reader.type_meta.api_version, "apiVersion")?,
        kind: required(&reader.type_meta.kind, "kind")?,
        resource_version: required(metadata.resource_version(), "metadata.resourceVersion")?,
        continue_token: metadata.r#continue.filter(|token| !token.is_empty()),
    })
}

/// Returns `text`, the value of the list's `field`, or an error if it is empty.
fn required(text: &str, field: &str) -> Result<String, ApiError> {
    if text.is_empty() { Err(missing(field)) } else { Ok(text.to_owned()) }
}

fn missing(field: &str) -> ApiError {
    ApiError::Protocol(format!("the list has no {field}"))
}

struct ListReader<F> {
    body: ResponseBody,
    each: F,
    /// Number of objects so far; `None` before the start of the items.
    objects: Option<usize>,
    type_meta: TypeMeta,
    metadata: Option<ListMeta>,
}

impl<F: FnMut(EncodedObject) -> Result<(), String>> ListReader<F> {
    fn emit(&mut self, object: EncodedObject) -> Result<(), ApiError> {
        let index = self.objects.unwrap_or_default();
        self.objects = Some(index + 1);
        (self.each)(object).map_err(|problem| self.invalid(&format!("object {index}"), problem))
    }

    fn invalid(&self, part: &str, problem: impl std::fmt::Display) -> ApiError {
        self.body.invalid(format!("invalid {part} in the list: {problem}"))
    }

    /// Reads `{"kind":…,"apiVersion":…,"metadata":{…},"items":[…]}` with its fields in any order.
    async fn read_json(&mut self) -> Result<(), ApiError> {
        self.expect(b'{', "{").await?;
        let mut is_complete = self.skip(b'}').await?;
        while !is_complete {
            let name: String = self.json_field("field name").await?;
            self.expect(b':', ":").await?;
            match name.as_str() {
                "kind" => self.type_meta.kind = self.json_field("kind").await?,
                "apiVersion" => self.type_meta.api_version = self.json_field("apiVersion").await?,
                "metadata" => self.metadata = self.json_field("metadata").await?,
                "items" => self.read_json_items().await?,
                _ => _ = self.json_field::<IgnoredAny>("unknown field").await?,
            }
            is_complete = self.skip(b'}').await?;
            if !is_complete {
                self.expect(b',', ", or }").await?;
            }
        }
        match self.body.peek_json().await? {
            Some(_) => Err(self.body.invalid("expected nothing after the list")),
            None => Ok(()),
        }
    }

    async fn read_json_items(&mut self) -> Result<(), ApiError> {
        if self.objects.is_some() {
            return Err(self.body.invalid("expected one field \"items\""));
        }
        self.objects = Some(0);
        if !self.skip(b'[').await? {
            // Go encodes a nil slice as null.
            return self.json_field::<()>("array of items").await;
        }
        while !self.skip(b']').await? {
            if self.objects != Some(0) {
                self.expect(b',', ", or ]").await?;
            }
            if self.body.peek_json().await? != Some(b'{') {
                return Err(self.body.invalid("expected an object"));
            }
            let (IgnoredAny, text) = self.json_value("object", MAX_OBJECT).await?;
            self.emit(EncodedObject::Json(text))?;
        }
        Ok(())
    }

    /// Takes a punctuation mark if it comes next, and reports whether it did.
    async fn skip(&mut self, mark: u8) -> Result<bool, ApiError> {
        let Some(next) = self.body.peek_json().await? else { return Err(self.truncated()) };
        let is_next = next == mark;
        if is_next {
            self.body.take(1);
        }
        Ok(is_next)
    }

    async fn expect(&mut self, mark: u8, expected: &str) -> Result<(), ApiError> {
        if self.skip(mark).await? { Ok(()) } else { Err(self.body.invalid(format!("expected {expected}"))) }
    }

    async fn json_field<T: DeserializeOwned>(&mut self, name: &str) -> Result<T, ApiError> {
        let (value, _) = self.json_value(name, MAX_FIELD).await?;
        Ok(value)
    }

    /// Consumes the next JSON value, of at most `limit` bytes. Returns it parsed and as text. Errors call it `name`.
    async fn json_value<T: DeserializeOwned>(&mut self, name: &str, limit: usize) -> Result<(T, Bytes), ApiError> {
        loop {
            let available = self.body.buffer.len().min(limit);
            let mut values = serde_json::Deserializer::from_slice(&self.body.buffer[..available]).into_iter();
            let error = match (values.next(), values.byte_offset()) {
                // Only the byte after a number shows that the number is complete.
                (Some(Ok(value)), length) if length < available => return Ok((value, self.body.take(length))),
                (Some(Err(error)), _) if !error.is_eof() => Some(error),
                _ => None,
            };
            // An incomplete value can look like an invalid one, so errors only count when no more bytes can follow.
            // Doubling the input for each attempt keeps the total time linear.
            self.body.fill((2 * available).clamp(1, limit)).await?;
            if available == self.body.buffer.len().min(limit) {
                return Err(match error {
                    Some(error) => self.invalid(name, error),
                    None if available == limit => self.too_large(limit),
                    None => self.truncated(),
                });
            }
        }
    }

    /// Reads a Protocol Buffers list response: the envelope `runtime.Unknown`, with the type (field 1) and list (field 2).
    async fn read_protobuf(&mut self) -> Result<(), ApiError> {
        if self.bytes(MAGIC.len()).await? != MAGIC {
            return Err(self.body.invalid("expected an object in Protocol Buffers"));
        }
        while self.body.fill(1).await? {
            match self.field_header().await? {
                (1, length) => self.type_meta = self.message("kind", length).await?,
                (2, length) if self.objects.is_none() => self.read_protobuf_items(length).await?,
                (_, length) => _ = self.bytes(length).await?,
            }
        }
        Ok(())
    }

    /// Reads a Kubernetes list of `length` bytes in Protocol Buffers. Field 1 is its metadata, and each field 2 an object.
    async fn read_protobuf_items(&mut self, length: usize) -> Result<(), ApiError> {
        self.objects = Some(0);
        let end = self.body.offset().saturating_add(length as u64);
        while self.body.offset() < end {
            match self.field_header().await? {
                (1, length) => self.metadata = Some(self.message("metadata", length).await?),
                (2, length) => {
                    let item = self.bytes(length).await?;
                    self.emit(EncodedObject::Protobuf(item))?;
                }
                (_, length) => _ = self.bytes(length).await?,
            }
        }
        if self.body.offset() > end {
            Err(self.body.invalid("expected a field that ends with the list"))
        } else {
            Ok(())
        }
    }

    /// Consumes the header of a Protocol Buffers field. Returns the field number and the length of the value that follows.
    async fn field_header(&mut self) -> Result<(usize, usize), ApiError> {
        self.body.fill(MAX_FIELD_HEADER).await?;
        let mut rest = &self.body.buffer[..];
        let key = prost::decode_length_delimiter(&mut rest);
        let length_or_value = prost::decode_length_delimiter(&mut rest);
        let header = match (key, length_or_value) {
            // The last three bits of the key are the wire type: 0 for a number, 2 for a value with a length.
            (Ok(key), Ok(_)) if key & 7 == 0 => (key >> 3, 0),
            (Ok(key), Ok(length)) if key & 7 == 2 => (key >> 3, length),
            _ => return Err(self.body.invalid("expected a field")),
        };
        self.body.take(self.body.buffer.len() - rest.len());
        Ok(header)
    }

    async fn message<T: Message + Default>(&mut self, name: &str, length: usize) -> Result<T, ApiError> {
        T::decode(self.bytes(length).await?).map_err(|error| self.invalid(name, error))
    }

    async fn bytes(&mut self, length: usize) -> Result<Bytes, ApiError> {
        if length > MAX_OBJECT {
            return Err(self.too_large(MAX_OBJECT));
        }
        if self.body.fill(length).await? { Ok(self.body.take(length)) } else { Err(self.truncated()) }
    }

    fn too_large(&self, limit: usize) -> ApiError {
        self.body.invalid(format!("value larger than {limit} bytes"))
    }

    fn truncated(&self) -> ApiError {
        let length = self.body.offset() + self.body.buffer.len() as u64;
        ApiError::Protocol(format!("the response ended after {length} bytes, before the end of the list"))
    }
}

#[cfg(test)]
mod tests {
    use signpost_testkit::protobuf::{message, number_field, text_field};

    use super::*;

    const JSON_LIST: &str = r#" {"kind":"ServiceList","apiVersion":"v1", "extra": [1, {"a":"]}"}, null, "\"" ], "n": -12.5,
        "metadata":{"resourceVersion":"42","continue":""},
        "items":[{"a":"}\\\"]"},{},{"b":{"c":[1,2,{"d":null}]}} , {"n":-1.5e3,"t":true}]} "#;

    /// Encodes a list of three objects like an API server. The second object is empty, and the envelope ends
    /// with two empty strings.
    fn protobuf_list() -> Vec<u8> {
        let meta = [text_field(1, ""), text_field(2, "42"), text_field(3, "next"), number_field(4, 7)].concat();
        let items = ["one", "", "three"].map(|item| text_field(2, item)).concat();
        let kind = [text_field(1, "v1"), text_field(2, "ServiceList")].concat();
        let list = [message(1, &meta), items, number_field(9, 300)].concat();
        [MAGIC, &message(1, &kind), &message(2, &list), &text_field(3, ""), &text_field(4, "")].concat()
    }

    async fn decode(chunks: Vec<&[u8]>, is_protobuf: bool) -> Result<(ListHead, Vec<String>), ApiError> {
        let mut objects = Vec::new();
        let each = |object: EncodedObject| {
            objects.push(String::from_utf8(object.bytes().to_vec()).map_err(|error| error.to_string())?);
            Ok(())
        };
        Ok((read_list(ResponseBody::from_chunks(chunks, is_protobuf), each).await?, objects))
    }

    #[tokio::test]
    async fn chunks_can_end_anywhere() {
        let json_objects = [r#"{"a":"}\\\"]"}"#, "{}", r#"{"b":{"c":[1,2,{"d":null}]}}"#, r#"{"n":-1.5e3,"t":true}"#];
        for (list, is_protobuf, token, objects) in [
            (JSON_LIST.as_bytes(), false, None, &json_objects[..]),
            (&protobuf_list(), true, Some("next".to_owned()), &["one", "", "three"]),
        ] {
            let whole = decode(vec![list], is_protobuf).await.unwrap();
            let api_version = "v1".into();
            let kind = "ServiceList".into();
            let resource_version = "42".into();
            assert_eq!(whole.0, ListHead { api_version, kind, resource_version, continue_token: token });
            assert_eq!(whole.1, objects);
            for at in 0..=list.len() {
                assert_eq!(decode(vec![&list[..at], &list[at..]], is_protobuf).await.unwrap(), whole, "cut at {at}");
            }
            assert_eq!(decode(list.chunks(1).collect(), is_protobuf).await.unwrap(), whole);
        }
    }

    #[tokio::test]
    async fn a_truncated_list_is_an_error() {
        // The list is complete without the two empty strings at the end of the envelope.
        let protobuf = protobuf_list();
        for (list, is_protobuf) in [(JSON_LIST.trim().as_bytes(), false), (&protobuf[..protobuf.len() - 4], true)] {
            for end in 0..list.len() {
                assert!(decode(vec![&list[..end]], is_protobuf).await.is_err(), "{:?}", &list[..end]);
            }
            assert!(decode(vec![list], is_protobuf).await.is_ok());
        }
    }

    #[tokio::test]
    async fn a_list_can_be_empty() {
        for items in ["[]", " [ ] ", "null"] {
            let text =
                format!(r#"{{"items":{items},"metadata":{{"resourceVersion":"7"}},"kind":"X","apiVersion":"v1"}}"#);
            let (head, objects) = decode(vec![text.as_bytes()], false).await.unwrap();
            assert_eq!((head.resource_version.as_str(), objects.len()), ("7", 0));
        }
    }

    #[tokio::test]
    async fn invalid_json_lists_are_errors() {
        for (text, part) in [
            ("<html>", "expected {"),
            ("[]", "expected {"),
            ("{}", "no items"),
            (r#"{"kind":"X","apiVersion":"v1","items":[]}"#, "no metadata"),
            (r#"{"kind":"X","apiVersion":"v1","items":[],"metadata":{}}"#, "no metadata.resourceVersion"),
            (r#"{"kind":"X","apiVersion":"v1","items":[],"metadata":{"resourceVersion":""}}"#, "resourceVersion"),
            (r#"{"kind":"X","apiVersion":"v1","items":[],"metadata":{"resourceVersion":7}}"#, "invalid metadata"),
            (r#"{"apiVersion":"v1","items":[],"metadata":{"resourceVersion":"7"}}"#, "no kind"),
            (r#"{"kind":"X","items":[],"metadata":{"resourceVersion":"7"}}"#, "no apiVersion"),
            (r#"{"kind":"X","apiVersion":"v1","metadata":{"resourceVersion":"7"}}"#, "no items"),
            (r#"{"items":{}}"#, "array of items"),
            (r#"{"items":[]],"kind":"X"}"#, "expected , or }"),
            (r#"{"items":[1]}"#, "expected an object"),
            (r#"{"items":[{},]}"#, "expected an object"),
            (r#"{"items":[{}{}]}"#, "expected , or ]"),
            (r#"{"items":[{"a":}]}"#, "byte 10 of the response: invalid object in the list"),
            (r#"{"items":[],"items":[]}"#, "one field"),
            (r#"{"a":tru}"#, "unknown field"),
            (r#"{"a" 1}"#, "expected :"),
            (r#"{"kind":"X","apiVersion":"v1","items":[],"metadata":{"resourceVersion":"7"}} {}"#, "nothing after"),
        ] {
            let error = decode(vec![text.as_bytes()], false).await.unwrap_err().to_string();
            assert!(error.contains(part), "{text}: {error}");
        }
    }

    #[tokio::test]
    async fn invalid_protobuf_lists_are_errors() {
        let kind = message(1, &[text_field(1, "v1"), text_field(2, "X")].concat());
        let list_of = |list: &[u8]| [MAGIC, &kind, &message(2, list)].concat();
        let version = message(1, &text_field(2, "7"));
        for (bytes, part) in [
            (b"{\"kind\":\"List\"}".to_vec(), "an object in Protocol Buffers"),
            (list_of(b""), "no metadata"),
            (list_of(&message(1, b"")), "no metadata.resourceVersion"),
            (list_of(&message(1, &text_field(2, "7")[..2])), "invalid metadata"),
            ([MAGIC, &message(2, &version)].concat(), "no apiVersion"),
            (list_of(&[&version[..], &[0x13, 0]].concat()), "expected a field"),
            (list_of(&[message(2, b"a"), message(2, b"\xff")].concat()), "invalid object 1 in the list"),
            // One object is longer than the rest of the list, another one longer than the limit.
            ([MAGIC, &kind, &[0x12, 3, 0x12, 3], b"abc"].concat(), "ends with the list"),
            (list_of(&[0x12, 0xff, 0xff, 0xff, 0x7f]), "larger than"),
        ] {
            let error = decode(vec![&bytes], true).await.unwrap_err().to_string();
            assert!(error.contains(part), "{error:?} for {part:?}");
        }
        assert!(decode(vec![&list_of(&version)], true).await.unwrap().1.is_empty());
    }

    #[tokio::test]
    async fn a_too_large_object_is_not_buffered() {
        let chunk = vec![b'x'; 1 << 20];
        let chunks = [&br#"{"items":[{"a":""#[..]].into_iter().chain([&chunk[..]; 30]);
        let body = ResponseBody::from_chunks(chunks, false);
        let mut reader =
            ListReader { body, each: |_| Ok(()), objects: None, type_meta: TypeMeta::default(), metadata: None };
        let error = reader.read_json().await.unwrap_err().to_string();
        assert!(error.ends_with(&format!("value larger than {MAX_OBJECT} bytes")), "{error}");
        assert!(reader.body.buffer.len() <= MAX_OBJECT + chunk.len());
    }
}
