//! Parsing of YAML, and translation of the parser's errors into problems with a key and a position.

use serde::de::DeserializeOwned;
use serde_path_to_error::{Path as KeyPath, Segment, Track};
use serde_saphyr::{Error as YamlError, Location, MessageFormatter, UserMessageFormatter};
use signpost_core::settings::Alternatives;

use crate::config::error::{ConfigFault, ConfigProblem, Position};

/// Parses the whole file, or returns the first syntax or type error.
pub(in crate::config) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, Vec<ConfigProblem>> {
    // `strict_booleans` accepts only true and false (YAML 1.2), so that `off` is a word. The parser's default
    // limits (a million events, and limits for aliases) are far above the needs of a file of MAX_CONFIG_SIZE.
    let options = serde_saphyr::options! { strict_booleans: true, with_snippet: false };
    let mut track = Track::new();
    let parsed = serde_saphyr::with_deserializer_from_str_with_options(text, options, |yaml| {
        T::deserialize(serde_path_to_error::Deserializer::new(yaml, &mut track))
    });
    parsed.map_err(|error| vec![problem(&error, &track.path())])
}

fn problem(error: &YamlError, path: &KeyPath) -> ConfigProblem {
    let position = error.location().and_then(position);
    let mut key = key_of(path);
    let fault = match error.without_snippet() {
        YamlError::AliasError { error, .. } => fault(error, &mut key),
        error => fault(error, &mut key),
    };
    ConfigProblem { position, key, fault }
}

fn fault(error: &YamlError, key: &mut String) -> ConfigFault {
    let shape = |expected: &str| ConfigFault::WrongType(expected.to_owned());
    match error {
        YamlError::MultipleDocuments { .. } => {
            key.clear();
            ConfigFault::SeveralDocuments
        }
        YamlError::DuplicateMappingKey { key: Some(name), .. } => {
            push_key(key, name);
            ConfigFault::DuplicateKey
        }
        YamlError::DuplicateMappingKey { key: None, .. } => ConfigFault::DuplicateKey,
        YamlError::SerdeUnknownField { field, expected, .. } => {
            if field == "value" {
                push_key(key, field);
            }
            ConfigFault::UnknownKey(Alternatives::new(field, expected))
        }
        YamlError::SerdeUnknownVariant { variant, expected, .. } => ConfigFault::UnknownValue {
            word: printable(variant).chars().take(80).collect(),
            words: Alternatives::new(variant, expected),
        },
        YamlError::SerdeMissingField { field, .. } => ConfigFault::MissingKey((*field).to_owned()),
        YamlError::SerdeInvalidType { unexpected, expected, .. }
        | YamlError::SerdeInvalidValue { unexpected, expected, .. } => {
            ConfigFault::WrongType(format!("{expected}, found {unexpected}"))
        }
        YamlError::InvalidScalar { ty: "u64", .. } => shape("a whole number, 0 or more"),
        YamlError::InvalidBooleanStrict { .. } => shape("true or false"),
        YamlError::NullIntoString { .. } => shape("a string, found nothing"),
        YamlError::Unexpected { expected: "sequence start", .. } => shape("a list"),
        YamlError::Unexpected { expected: "mapping start", .. } => shape("keys with values"),
        YamlError::Unexpected { expected: "string scalar", .. } => {
            shape("a string (one that begins with [ or { needs quotes)")
        }
        YamlError::ExternallyTaggedEnumExpectedScalarOrMapping { .. } => shape("one word"),
        // The parser's own message. Control characters of the file must not reach a terminal.
        other => ConfigFault::Syntax(printable(&UserMessageFormatter.format_message(other))),
    }
}

/// Returns the key's path, for example `clusters[1].name`. `serde_path_to_error` shows a [`Spanned`](super::Spanned) value as
/// a map with the key `value`, which no struct of this module has.
fn key_of(path: &KeyPath) -> String {
    let mut key = String::new();
    for segment in path {
        match segment {
            Segment::Seq { index } => key.push_str(&format!("[{index}]")),
            Segment::Map { key: name } if name == "value" => {}
            Segment::Map { key: name } | Segment::Enum { variant: name } => push_key(&mut key, name),
            Segment::Unknown => {}
        }
    }
    key
}

fn push_key(key: &mut String, name: &str) {
    if !key.is_empty() {
        key.push('.');
    }
    // A YAML key has up to 1,024 characters; 80 are enough to identify it.
    key.extend(printable(name).chars().take(80));
}

fn printable(text: &str) -> String {
    let mut printable = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() { printable.extend(c.escape_default()) } else { printable.push(c) }
    }
    printable
}

/// Converts a position of the parser; `None`: the parser does not know it.
pub(in crate::config) fn position(location: Location) -> Option<Position> {
    (location.line() > 0).then(|| Position { line: location.line(), column: location.column() })
}
