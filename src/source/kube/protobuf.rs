//! Streaming decoders for lists and watch events in Protocol Buffers.
//!
//! Kubernetes wraps each top-level object, including a list, in an envelope with its type
//! (`runtime.Unknown`). Only the object that is being received is buffered.

use super::list::{ListError, ListHead, MAX_OBJECT};
use super::watch::{EventError, EventKind, MAX_EVENT};
use crate::source::protobuf::{FieldSpan, Fields, ProtobufError, decode_number, decode_text};

/// First octets of the envelope around every Protobuf object from Kubernetes.
const MAGIC: &[u8] = b"k8s\0";

/// Returns the object in an envelope, or `None` if `bytes` is no envelope. A truncated envelope has an empty object.
pub fn unwrap_envelope(bytes: &[u8]) -> Option<&[u8]> {
    let mut fields = Fields(bytes.strip_prefix(MAGIC)?).map_while(Result::ok);
    Some(fields.find(|(number, _)| *number == 2).map_or(&[], |(_, object)| object))
}

/// Decodes a `Status` object into its message, status code and `retryAfterSeconds`.
pub fn decode_status(object: &[u8]) -> Result<(String, u16, u64), ProtobufError> {
    let (mut message, mut code, mut retry_after) = (String::new(), 0, 0);
    for field in Fields(object) {
        match field? {
            (3, value) => message = decode_text(value),
            (5, details) => {
                for field in Fields(details) {
                    if let (5, value) = field? {
                        retry_after = decode_number(value)?;
                    }
                }
            }
            (6, value) => code = decode_number(value)? as u16,
            _ => {}
        }
    }
    Ok((message, code, retry_after))
}

/// Push parser for a list of Kubernetes objects in its envelope (`runtime.Unknown`).
#[derive(Debug, Default)]
pub struct ProtobufListDecoder {
    position: ProtobufPosition,
    /// Received bytes that are not decoded yet.
    buffer: Vec<u8>,
    /// Number of bytes that were decoded so far.
    offset: u64,
    objects: usize,
    kind: String,
    api_version: String,
    meta: Option<ProtobufListMeta>,
}

/// Position of the decoder within the envelope of a list.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum ProtobufPosition {
    #[default]
    Start,
    /// Between two fields of the envelope.
    Envelope {
        /// True if the envelope's list was already decoded.
        list_seen: bool,
    },
    /// Between two fields of the list, `left` bytes before its end.
    List { left: usize },
}

#[derive(Debug, Default)]
struct ProtobufListMeta {
    resource_version: String,
    r#continue: String,
}

impl ProtobufListDecoder {
    /// Decodes the next chunk of the body and passes each complete object to `each`.
    pub fn feed<F>(&mut self, chunk: &[u8], each: &mut F) -> Result<(), ListError>
    where
        F: FnMut(&[u8]) -> Result<(), String>,
    {
        let mut buffer = std::mem::take(&mut self.buffer);
        if buffer.is_empty() {
            let used = self.consume(chunk, each)?;
            buffer.extend_from_slice(&chunk[used..]);
        } else {
            buffer.extend_from_slice(chunk);
            let used = self.consume(&buffer, each)?;
            buffer.drain(..used);
        }
        self.buffer = buffer;
        Ok(())
    }

    /// Decodes all complete fields in `bytes` and returns their length.
    fn consume<F>(&mut self, bytes: &[u8], each: &mut F) -> Result<usize, ListError>
    where
        F: FnMut(&[u8]) -> Result<(), String>,
    {
        let mut used = 0;
        while let Some(more) = self.consume_field(&bytes[used..], each)? {
            used += more;
            self.offset += more as u64;
        }
        Ok(used)
    }

    /// Returns the list's metadata, or an error if the body ended before the list.
    pub fn finish(self) -> Result<ListHead, ListError> {
        if self.position != (ProtobufPosition::Envelope { list_seen: true }) || !self.buffer.is_empty() {
            return Err(ListError::Truncated { offset: self.offset + self.buffer.len() as u64 });
        }
        let missing = |field| ListError::Missing { field };
        let meta = self.meta.ok_or(missing("metadata"))?;
        let non_empty = |text: String, field| if text.is_empty() { Err(missing(field)) } else { Ok(text) };
        Ok(ListHead {
            api_version: non_empty(self.api_version, "apiVersion")?,
            kind: non_empty(self.kind, "kind")?,
            resource_version: non_empty(meta.resource_version, "metadata.resourceVersion")?,
            continue_token: Some(meta.r#continue).filter(|token| !token.is_empty()),
        })
    }

    /// Decodes the next field and returns its length, or `None` if the field is incomplete.
    fn consume_field<F>(&mut self, bytes: &[u8], each: &mut F) -> Result<Option<usize>, ListError>
    where
        F: FnMut(&[u8]) -> Result<(), String>,
    {
        let expected = |expected| ListError::Syntax { offset: self.offset, expected };
        if self.position == ProtobufPosition::Start {
            if !MAGIC.starts_with(&bytes[..bytes.len().min(MAGIC.len())]) {
                return Err(expected("an object in Protocol Buffers"));
            }
            let is_complete = bytes.len() >= MAGIC.len();
            self.position =
                if is_complete { ProtobufPosition::Envelope { list_seen: false } } else { ProtobufPosition::Start };
            return Ok(is_complete.then_some(MAGIC.len()));
        }
        if self.position == (ProtobufPosition::List { left: 0 }) {
            self.position = ProtobufPosition::Envelope { list_seen: true };
        }
        let Some(field) = FieldSpan::first(bytes).map_err(|_| expected("a field"))? else { return Ok(None) };
        if let (ProtobufPosition::Envelope { list_seen: false }, 2) = (self.position, field.number) {
            self.position = ProtobufPosition::List { left: field.length };
            return Ok(Some(field.offset));
        }
        if field.length > MAX_OBJECT {
            return Err(ListError::TooLarge { offset: self.offset, limit: MAX_OBJECT });
        }
        let Some(value) = field.value(bytes) else { return Ok(None) };
        let length = field.offset + field.length;
        let ProtobufPosition::List { left } = self.position else {
            if field.number == 1 {
                (self.api_version, self.kind) = decode_type_meta(value).map_err(|e| field_error("kind", e))?;
            }
            return Ok(Some(length));
        };
        let left = left.checked_sub(length).ok_or(expected("a field that ends with the list"))?;
        self.position = ProtobufPosition::List { left };
        match field.number {
            1 => self.meta = Some(decode_list_meta(value).map_err(|e| field_error("metadata", e))?),
            2 => {
                let index = self.objects;
                self.objects += 1;
                each(value).map_err(|problem| ListError::Object { index, problem })?;
            }
            _ => {}
        }
        Ok(Some(length))
    }
}

fn field_error(field: &'static str, problem: ProtobufError) -> ListError {
    ListError::Field { field, problem: problem.to_string() }
}

/// Decodes a `TypeMeta` into `apiVersion` and `kind`.
fn decode_type_meta(value: &[u8]) -> Result<(String, String), ProtobufError> {
    let (mut api_version, mut kind) = (String::new(), String::new());
    for field in Fields(value) {
        match field? {
            (1, value) => api_version = decode_text(value),
            (2, value) => kind = decode_text(value),
            _ => {}
        }
    }
    Ok((api_version, kind))
}

fn decode_list_meta(value: &[u8]) -> Result<ProtobufListMeta, ProtobufError> {
    let mut meta = ProtobufListMeta::default();
    for field in Fields(value) {
        match field? {
            (2, value) => meta.resource_version = decode_text(value),
            (3, value) => meta.r#continue = decode_text(value),
            _ => {}
        }
    }
    Ok(meta)
}

/// Splits the chunks of a watch body into events. Four bytes with the length precede each event.
#[derive(Debug, Default)]
pub struct FrameBuffer {
    buffer: Vec<u8>,
    /// Offset of the next event.
    start: usize,
}

impl FrameBuffer {
    pub fn push(&mut self, chunk: &[u8]) {
        self.buffer.drain(..self.start);
        self.start = 0;
        self.buffer.extend_from_slice(chunk);
    }

    /// Returns the type of the next event and its object in the envelope, or `None` if the event is incomplete.
    pub fn next_event(&mut self) -> Result<Option<(EventKind, &[u8])>, EventError> {
        let Some((length, rest)) = self.buffer[self.start..].split_first_chunk() else { return Ok(None) };
        let length = u32::from_be_bytes(*length) as usize;
        if length > MAX_EVENT {
            return Err(EventError::TooLong { limit: MAX_EVENT });
        }
        let Some(event) = rest.get(..length) else { return Ok(None) };
        self.start += size_of::<u32>() + length;
        decode_event(event).map(Some)
    }
}

fn decode_event(event: &[u8]) -> Result<(EventKind, &[u8]), EventError> {
    let malformed = |problem: String| EventError::Malformed { problem };
    let (mut kind, mut object) = (&[][..], &[][..]);
    for field in Fields(event) {
        match field.map_err(|e| malformed(e.to_string()))? {
            (1, value) => kind = value,
            (2, extension) => {
                for field in Fields(extension) {
                    if let (1, value) = field.map_err(|e| malformed(e.to_string()))? {
                        object = value;
                    }
                }
            }
            _ => {}
        }
    }
    let kind = match kind {
        b"ADDED" => EventKind::Added,
        b"MODIFIED" => EventKind::Modified,
        b"DELETED" => EventKind::Deleted,
        b"BOOKMARK" => EventKind::Bookmark,
        b"ERROR" => EventKind::Error,
        other => return Err(malformed(format!("unknown type {:?}", String::from_utf8_lossy(other)))),
    };
    Ok((kind, object))
}

#[cfg(test)]
mod tests {
    use signpost_testkit::protobuf::{message, number_field, text_field};

    use super::*;

    /// Encodes a list of three objects like an API server. The second object is empty, and the envelope ends
    /// with two empty strings.
    fn list() -> Vec<u8> {
        let meta = [text_field(1, ""), text_field(2, "42"), text_field(3, "next"), number_field(4, 7)].concat();
        let items = ["one", "", "three"].map(|item| text_field(2, item)).concat();
        let kind = [text_field(1, "v1"), text_field(2, "ServiceList")].concat();
        let list = [message(1, &meta), items].concat();
        [MAGIC, &message(1, &kind), &message(2, &list), &text_field(3, ""), &text_field(4, "")].concat()
    }

    fn decode(bytes: &[u8], split: &[usize]) -> Result<(ListHead, Vec<String>), ListError> {
        let (mut decoder, mut objects) = (ProtobufListDecoder::default(), Vec::new());
        let mut each = |raw: &[u8]| {
            objects.push(String::from_utf8(raw.to_vec()).unwrap());
            Ok(())
        };
        let mut from = 0;
        for &to in split.iter().chain([&bytes.len()]) {
            decoder.feed(&bytes[from..to], &mut each)?;
            from = to;
        }
        Ok((decoder.finish()?, objects))
    }

    #[test]
    fn chunks_can_end_anywhere() {
        let list = list();
        let whole = decode(&list, &[]).unwrap();
        assert_eq!(whole.1, ["one", "", "three"]);
        let head = ListHead {
            api_version: "v1".into(),
            kind: "ServiceList".into(),
            resource_version: "42".into(),
            continue_token: Some("next".into()),
        };
        assert_eq!(whole.0, head);
        for at in 0..=list.len() {
            assert_eq!(decode(&list, &[at]).unwrap(), whole, "cut at {at}");
        }
        assert_eq!(decode(&list, &(0..list.len()).collect::<Vec<_>>()).unwrap(), whole);
    }

    #[test]
    fn a_truncated_list_is_an_error() {
        let list = list();
        // The list is complete without the two empty strings at the end of the envelope.
        let end = list.len() - 4;
        for length in 0..end {
            assert!(decode(&list[..length], &[]).is_err(), "{length} of {end} bytes");
        }
        assert!(decode(&list[..end], &[]).is_ok());
    }

    #[test]
    fn invalid_lists_are_errors() {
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
            // One object is longer than the rest of the list, another one longer than the limit.
            ([MAGIC, &kind, &[0x12, 3, 0x12, 3], b"abc"].concat(), "ends with the list"),
            (list_of(&[0x12, 0xff, 0xff, 0xff, 0x7f]), "larger than"),
        ] {
            let error = decode(&bytes, &[]).unwrap_err().to_string();
            assert!(error.contains(part), "{error:?} for {part:?}");
        }
        assert!(decode(&list_of(&version), &[]).unwrap().1.is_empty());
    }

    fn event(kind: &str, object: &[u8]) -> Vec<u8> {
        let event = [text_field(1, kind), message(2, &message(1, object))].concat();
        [&(event.len() as u32).to_be_bytes()[..], &event].concat()
    }

    #[test]
    fn event_chunks_can_have_any_size() {
        let body = [event("ADDED", b"one"), event("BOOKMARK", b""), event("ERROR", b"three")].concat();
        for size in 1..body.len() + 1 {
            let (mut frames, mut events) = (FrameBuffer::default(), Vec::new());
            for chunk in body.chunks(size) {
                frames.push(chunk);
                while let Some((kind, object)) = frames.next_event().unwrap() {
                    events.push((kind, object.to_vec()));
                }
            }
            let expected = [
                (EventKind::Added, b"one".to_vec()),
                (EventKind::Bookmark, Vec::new()),
                (EventKind::Error, b"three".to_vec()),
            ];
            assert_eq!(events, expected, "{size}");
        }
    }

    #[test]
    fn invalid_events_are_errors() {
        for body in [event("SEEN", b""), vec![0, 0, 0, 1, 0x0a], vec![0xff; 8]] {
            let mut frames = FrameBuffer::default();
            frames.push(&body);
            assert!(frames.next_event().is_err(), "{body:?}");
        }
    }

    #[test]
    fn a_status_object_is_decoded() {
        let details = [text_field(1, "pods"), number_field(5, 3)].concat();
        let status = [text_field(3, "too old"), message(5, &details), number_field(6, 410)].concat();
        let whole = [MAGIC, &message(1, &text_field(2, "Status")), &message(2, &status)].concat();
        assert_eq!(unwrap_envelope(&whole).map(decode_status), Some(Ok(("too old".to_owned(), 410, 3))));
        assert_eq!(unwrap_envelope(br#"{"message": "too old"}"#), None);
        assert_eq!(unwrap_envelope(MAGIC), Some(&b""[..]));
    }
}
