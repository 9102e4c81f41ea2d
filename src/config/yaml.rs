//! Reading of a YAML file into a tree whose nodes know their positions.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::iter::from_fn;
use std::net::SocketAddr;
use std::path::Path;

use serde::de::{Deserialize, DeserializeOwned, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_path_to_error::Track;
use serde_saphyr::{Error, Location, MessageFormatter, NonFiniteFloatPolicy, Spanned, UserMessageFormatter};
use signpost_core::settings::document::{ConfigProblem, Node, Position, Value};
use signpost_core::text::clip;

/// Maximum size of a configuration file in bytes. A file with 1,024 clusters of 20 lines each has 600 kB.
const MAX_CONFIG_SIZE: u64 = 1 << 20;

/// Reads a YAML file into a tree of nodes, or returns the reason why it cannot be read or parsed.
pub(super) fn read(path: &Path) -> Result<Node, ConfigProblem> {
    let mut octets = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MAX_CONFIG_SIZE + 1).read_to_end(&mut octets));
    let size = read.map_err(|error| file_problem(None, format!("cannot be read: {error}")))?;
    if size as u64 > MAX_CONFIG_SIZE {
        return Err(file_problem(None, format!("is larger than the limit of {MAX_CONFIG_SIZE} bytes")));
    }
    let text = str::from_utf8(&octets).map_err(|error| {
        let position = end_of(&octets[..error.valid_up_to()]);
        file_problem(Some(position), "this is not UTF-8".to_owned())
    })?;
    parse(text.trim_start_matches('\u{feff}'))
}

/// Returns a problem that concerns no single key.
fn file_problem(position: Option<Position>, message: String) -> ConfigProblem {
    ConfigProblem { position, key: String::new(), message }
}

pub(super) fn parse(text: &str) -> Result<Node, ConfigProblem> {
    let root: Spanned<Yaml> = deserialize(text, &mut Track::new()).map_err(|error| syntax_problem(&error, text))?;
    let is_empty_file = matches!(root.value, Yaml::Null) && root.defined.span().is_empty();
    Ok(if is_empty_file { Node { position: None, value: Value::Map(Vec::new()) } } else { to_node(root, text) })
}

/// Deserialises the text. After an error, `track` has the keys that lead to it.
fn deserialize<T: DeserializeOwned>(text: &str, track: &mut Track) -> Result<T, Error> {
    // The parser's default limits (a million events, and limits for aliases and depth) are far above the needs of a
    // file of MAX_CONFIG_SIZE.
    let options =
        serde_saphyr::options! { non_finite_float_policy: NonFiniteFloatPolicy::PassThrough, with_snippet: false };
    serde_saphyr::with_deserializer_from_str_with_options(text, options, |yaml| {
        T::deserialize(serde_path_to_error::Deserializer::new(yaml, track))
    })
}

fn syntax_problem(error: &Error, text: &str) -> ConfigProblem {
    // Values with positions hide their keys from the tracker, so the text is parsed again without positions.
    let mut track = Track::new();
    drop(deserialize::<serde_json::Value>(text, &mut track));
    let path = track.path().to_string();
    let path = path.trim_end_matches(['.', '?']);

    let position = error.location().and_then(position);
    let line = position.and_then(|position| text.lines().nth(position.line as usize - 1)).unwrap_or_default();
    let (key, message) = match error {
        Error::MultipleDocuments { .. } => {
            (String::new(), "a second YAML document begins here; a configuration is one document".into())
        }
        Error::DuplicateMappingKey { key: Some(name), .. } => (format!("{path}.{name}"), "duplicate key".into()),
        _ if line.split_whitespace().any(|word| word.starts_with('[') && word.parse::<SocketAddr>().is_ok()) => {
            (path.to_owned(), "an address that begins with [ needs quotes, as in \"[::1]:53\"".into())
        }
        other => (path.to_owned(), UserMessageFormatter.format_message(other).into_owned()),
    };
    let key = clip(key.trim_start_matches('.'), 200);
    ConfigProblem { position, key, message }
}

/// Converts the YAML parser's location to a line and column. Returns `None` if the parser does not know them.
fn position(location: Location) -> Option<Position> {
    (location.line() > 0).then(|| Position { line: location.line(), column: location.column() })
}

/// Returns the line and column just after the text `octets`, which is valid UTF-8.
fn end_of(octets: &[u8]) -> Position {
    let text = String::from_utf8_lossy(octets);
    let line = text.matches('\n').count() as u64 + 1;
    let column = text.rsplit('\n').next().unwrap_or_default().chars().count() as u64 + 1;
    Position { line, column }
}

/// Value as the parser delivers it.
enum Yaml {
    Null,
    Text(String),
    /// Number (`Some`) or boolean (`None`). The parser does not provide the original text of either.
    Literal(Option<f64>),
    List(Vec<Spanned<Yaml>>),
    Map(Vec<(Spanned<Yaml>, Spanned<Yaml>)>),
}

/// Converts a parsed YAML value to a `Node`. `source` is the file's text, which has the spelling of numbers and booleans.
fn to_node(yaml: Spanned<Yaml>, source: &str) -> Node {
    let value = match yaml.value {
        Yaml::Null => {
            Value::Null { is_blank: !matches!(spelling(yaml.defined, source), Some("null" | "Null" | "NULL" | "~")) }
        }
        Yaml::Text(text) => Value::Scalar(text, None),
        Yaml::Literal(number) => Value::Scalar(spelling(yaml.defined, source).unwrap_or_default().to_owned(), number),
        Yaml::List(items) => Value::List(items.into_iter().map(|item| to_node(item, source)).collect()),
        Yaml::Map(pairs) => {
            Value::Map(pairs.into_iter().map(|(key, value)| (to_node(key, source), to_node(value, source))).collect())
        }
    };
    Node { position: position(yaml.referenced), value }
}

/// Returns the part of the file's text `source` that has the value at `location`.
fn spelling(location: Location, source: &str) -> Option<&str> {
    let span = location.span();
    let start = span.byte_offset()? as usize;
    let length = span.byte_len()? as usize;
    source.get(start..)?.get(..length)
}

impl<'de> Deserialize<'de> for Yaml {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Yaml, D::Error> {
        deserializer.deserialize_any(YamlVisitor)
    }
}

struct YamlVisitor;

impl<'de> Visitor<'de> for YamlVisitor {
    type Value = Yaml;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a YAML value")
    }

    fn visit_unit<E>(self) -> Result<Yaml, E> {
        Ok(Yaml::Null)
    }

    fn visit_str<E>(self, text: &str) -> Result<Yaml, E> {
        Ok(Yaml::Text(text.to_owned()))
    }

    fn visit_bool<E>(self, _: bool) -> Result<Yaml, E> {
        Ok(Yaml::Literal(None))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Yaml, E> {
        Ok(Yaml::Literal(Some(number as f64)))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Yaml, E> {
        Ok(Yaml::Literal(Some(number as f64)))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Yaml, E> {
        Ok(Yaml::Literal(Some(number)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Yaml, A::Error> {
        from_fn(|| items.next_element().transpose()).collect::<Result<_, _>>().map(Yaml::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut pairs: A) -> Result<Yaml, A::Error> {
        from_fn(|| pairs.next_entry().transpose()).collect::<Result<_, _>>().map(Yaml::Map)
    }
}
