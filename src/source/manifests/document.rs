//! Splitting of manifest files into documents. Each document is parsed separately, so that an invalid one
//! does not affect the others.

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use serde_saphyr::Spanned;
use signpost_core::model::Reason;

/// Maximum nesting of a document, because the decoder is recursive. A Service with managedFields has about 12 levels.
const MAX_DEPTH: usize = 64;
/// Maximum number of nodes that YAML aliases may add. A few lines of nested aliases can expand to billions.
const MAX_ALIAS_NODES: usize = 100_000;

/// One document of a file.
#[derive(Debug, Clone, Copy)]
pub struct ManifestDocument<'a> {
    /// Number of the document in the file, counted from 1.
    pub number: u32,
    /// Line of the file on which `text` begins, counted from 1.
    pub line: u64,
    text: &'a str,
    syntax: Syntax,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Syntax {
    Yaml,
    Json,
}

/// Syntax error in a document.
#[derive(Debug, PartialEq, Eq)]
pub struct DocumentError {
    /// Line in the file.
    pub line: Option<u64>,
    pub problem: Reason,
}

/// Splits a file into its documents. Everything after the first error in a JSON file belongs to the last
/// document, because JSON has no marker at which parsing could resume.
pub fn split(text: &str, syntax: Syntax) -> Vec<ManifestDocument<'_>> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    match syntax {
        Syntax::Yaml => split_yaml(text),
        Syntax::Json => split_json(text),
    }
}

impl ManifestDocument<'_> {
    /// Parses the document. An empty document, which templates often leave behind, is `null`.
    pub fn parse(&self) -> Result<Value, DocumentError> {
        match self.syntax {
            Syntax::Yaml => serde_saphyr::from_str_with_options(self.text, options()).map_err(|error| {
                let line = error.location().map(|at| self.file_line(at.line()));
                DocumentError { line, problem: Reason::syntax(without_location(&error.to_string())) }
            }),
            Syntax::Json => serde_json::from_str(self.text).map_err(|error| {
                let line = Some(self.file_line(error.line() as u64));
                DocumentError { line, problem: Reason::syntax(without_location(&error.to_string())) }
            }),
        }
    }

    /// Returns the lines of the fields with these paths. This costs another pass over the document, so call
    /// it only for invalid objects.
    pub fn lines<'p>(&self, paths: &'p [String]) -> BTreeMap<&'p str, u64> {
        let mut found = BTreeMap::new();
        let wanted = paths.iter().map(|path| WantedPath { path, rest: parse_path(path) });
        let wanted: Vec<WantedPath<'p>> = wanted.filter(|wanted| !wanted.rest.is_empty()).collect();
        let found_ref = &mut found;
        // The document has already been parsed without errors. An error here means that a path leads through
        // an alias or a merged key, so that its line remains unknown.
        let _ = serde_saphyr::with_deserializer_from_str_with_options(self.text, options(), |deserializer| {
            LineFinder { wanted, found: found_ref }.deserialize(deserializer)
        });
        for line in found.values_mut() {
            *line = self.file_line(*line);
        }
        found
    }

    fn file_line(&self, line_in_text: u64) -> u64 {
        self.line + line_in_text.saturating_sub(1)
    }
}

/// Splits at the markers `---` and `...`. At the beginning of a line and followed by white space, they are
/// markers even inside scalars (YAML 1.2 section 9.1.2), so this needs no parser.
fn split_yaml(text: &str) -> Vec<ManifestDocument<'_>> {
    let mut documents = Vec::new();
    let mut start = 0;
    let mut start_line = 1;
    let mut offset = 0;
    for (line_number, line) in (1..).zip(text.split_inclusive('\n')) {
        if is_marker(line, "---") {
            // This marker belongs to the document that it starts.
            push_yaml(&mut documents, start_line, &text[start..offset]);
            start = offset;
            start_line = line_number;
        } else if is_marker(line, "...") {
            push_yaml(&mut documents, start_line, &text[start..offset]);
            start = offset + line.len();
            start_line = line_number + 1;
        }
        offset += line.len();
    }
    push_yaml(&mut documents, start_line, &text[start..]);
    documents
}

/// Appends the YAML document `text`, which begins at `line` of its file.
fn push_yaml<'a>(documents: &mut Vec<ManifestDocument<'a>>, line: u64, text: &'a str) {
    // Comments and directives alone, without a marker, are no document.
    if !is_blank(text) {
        documents.push(ManifestDocument { number: documents.len() as u32 + 1, line, text, syntax: Syntax::Yaml });
    }
}

fn is_marker(line: &str, marker: &str) -> bool {
    line.strip_prefix(marker).is_some_and(|rest| rest.is_empty() || rest.starts_with([' ', '\t', '\r', '\n']))
}

fn is_blank(text: &str) -> bool {
    text.lines().all(|line| line.trim().is_empty() || line.trim_start().starts_with('#') || line.starts_with('%'))
}

fn split_json(text: &str) -> Vec<ManifestDocument<'_>> {
    let mut documents = Vec::new();
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    let mut start = 0;
    let mut line = 1;
    loop {
        let is_valid = matches!(values.next(), Some(Ok(_)));
        let end = if is_valid { values.byte_offset() } else { text.len() };
        let piece = &text[start..end];
        if !piece.trim().is_empty() {
            documents.push(ManifestDocument {
                number: documents.len() as u32 + 1,
                line,
                text: piece,
                syntax: Syntax::Json,
            });
        }
        if !is_valid {
            return documents;
        }
        line += piece.bytes().filter(|byte| *byte == b'\n').count() as u64;
        start = end;
    }
}

fn options() -> serde_saphyr::Options {
    serde_saphyr::options! {
        // The parser's default limits allow only about 5,200 Services per document. The size of a file is
        // limited elsewhere. These limits are for small files that are expensive to parse.
        budget: serde_saphyr::budget! {
            max_reader_input_bytes: None,
            max_events: usize::MAX,
            max_nodes: usize::MAX,
            max_total_scalar_bytes: usize::MAX,
            max_depth: MAX_DEPTH,
            flow_nesting_limit: MAX_DEPTH,
        },
        alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: MAX_ALIAS_NODES },
        // A port named `on` or 08 must remain a string instead of becoming a boolean or a number.
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        non_finite_float_policy: serde_saphyr::NonFiniteFloatPolicy::AsString,
        with_snippet: false,
    }
}

/// Removes the line and column from a parser's error message, because they refer to the document and not to the file.
fn without_location(message: &str) -> &str {
    let end = [" at line ", " (line "].iter().filter_map(|mark| message.rfind(mark)).max();
    end.map_or(message, |end| &message[..end])
}

/// Step of a path such as `items[3].metadata.labels[kubernetes.io/service-name]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PathStep<'p> {
    Key(&'p str),
    Index(usize),
}

/// Path of a field, such as `spec.ports[0]`, whose line number is needed for an error message.
struct WantedPath<'p> {
    path: &'p str,
    /// Path steps (field names or indexes) still to descend, in reverse order so that `pop` returns the next one.
    rest: Vec<PathStep<'p>>,
}

/// Parses a path into its steps, the last one first.
fn parse_path(path: &str) -> Vec<PathStep<'_>> {
    let mut steps = Vec::new();
    let mut rest = path;
    while !rest.is_empty() {
        if let Some((inside, after)) = rest.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            steps.push(inside.parse().map_or(PathStep::Key(inside), PathStep::Index));
            rest = after;
        } else {
            let key = rest.strip_prefix('.').unwrap_or(rest);
            let end = key.find(['.', '[']).unwrap_or(key.len());
            // A malformed path, such as one with two successive dots, matches no field.
            if end == 0 {
                break;
            }
            steps.push(PathStep::Key(&key[..end]));
            rest = &key[end..];
        }
    }
    steps.reverse();
    steps
}

/// Serde visitor that finds the line numbers of given fields for error messages. It skips values off their paths.
struct LineFinder<'p, 'f> {
    wanted: Vec<WantedPath<'p>>,
    found: &'f mut BTreeMap<&'p str, u64>,
}

/// Groups the paths by their next step, a field name or an index. Paths for which `key` returns `None` are dropped.
fn group_by_step<'p, K: Ord>(
    wanted: Vec<WantedPath<'p>>,
    key: fn(PathStep<'p>) -> Option<K>,
) -> BTreeMap<K, Vec<WantedPath<'p>>> {
    let mut below: BTreeMap<K, Vec<WantedPath<'p>>> = BTreeMap::new();
    for mut wanted in wanted {
        if let Some(key) = wanted.rest.pop().and_then(key) {
            below.entry(key).or_default().push(wanted);
        }
    }
    below
}

impl<'de, 'p> DeserializeSeed<'de> for LineFinder<'p, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        if self.wanted.iter().any(|wanted| wanted.rest.is_empty()) {
            let node = Spanned::<IgnoredAny>::deserialize(deserializer)?;
            self.found.extend(self.wanted.iter().map(|wanted| (wanted.path, node.referenced.line())));
            return Ok(());
        }
        match self.wanted.first().and_then(|wanted| wanted.rest.last()) {
            Some(PathStep::Key(_)) => deserializer.deserialize_map(self),
            Some(PathStep::Index(_)) => deserializer.deserialize_seq(self),
            None => IgnoredAny::deserialize(deserializer).map(|_| ()),
        }
    }
}

impl<'de, 'p> Visitor<'de> for LineFinder<'p, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the map or list on the path")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let mut below = group_by_step(self.wanted, |step| match step {
            PathStep::Key(key) => Some(key),
            PathStep::Index(_) => None,
        });
        while let Some(key) = map.next_key::<String>()? {
            match below.remove(key.as_str()) {
                Some(wanted) => map.next_value_seed(LineFinder { wanted, found: &mut *self.found })?,
                None => drop(map.next_value::<IgnoredAny>()?),
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<(), A::Error> {
        let mut below = group_by_step(self.wanted, |step| match step {
            PathStep::Key(_) => None,
            PathStep::Index(index) => Some(index),
        });
        for i in 0.. {
            let more = match below.remove(&i) {
                Some(wanted) => seq.next_element_seed(LineFinder { wanted, found: &mut *self.found })?.is_some(),
                None => seq.next_element::<IgnoredAny>()?.is_some(),
            };
            if !more {
                break;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn yaml(text: &str) -> Vec<(u32, u64, Result<Value, Option<u64>>)> {
        let documents = split(text, Syntax::Yaml);
        documents.iter().map(|d| (d.number, d.line, d.parse().map_err(|error| error.line))).collect()
    }

    #[test]
    fn yaml_documents_are_split_at_markers() {
        assert_eq!(yaml(""), []);
        assert_eq!(yaml("# nothing\n\n"), []);
        assert_eq!(yaml("a: 1"), [(1, 1, Ok(json!({"a": 1})))]);
        assert_eq!(
            yaml("\u{feff}# head\n---\na: 1\n--- # two\nb: |\n  ---\n  x\n...\n# between\n---\r\nc: 3\r\n---"),
            [
                (1, 2, Ok(json!({"a": 1}))),
                (2, 4, Ok(json!({"b": "---\nx\n"}))),
                (3, 10, Ok(json!({"c": 3}))),
                (4, 12, Ok(Value::Null)),
            ]
        );
        assert_eq!(yaml("%YAML 1.2\n---\na: 1\n"), [(1, 2, Ok(json!({"a": 1})))]);
        assert_eq!(yaml("---x: 1\n"), [(1, 1, Ok(json!({"---x": 1})))]);
        assert_eq!(yaml("--- {a: 1}\n--- # nothing\n"), [(1, 1, Ok(json!({"a": 1}))), (2, 2, Ok(Value::Null))]);
    }

    #[test]
    fn an_invalid_document_does_not_affect_others() {
        let documents = yaml("a: 1\n---\nb:\n  - x\n c: [\n---\nd: 4\n");
        assert_eq!(documents[0].2, Ok(json!({"a": 1})));
        assert!(matches!(documents[1], (2, 2, Err(Some(5..=6)))), "{documents:?}");
        assert_eq!(documents[2], (3, 6, Ok(json!({"d": 4}))));
    }

    #[test]
    fn error_messages_contain_no_line_of_the_document() {
        for text in ["---\na: [\n", "a: 1\na: 2\n", "a: *nobody\n", "a: @b\n", "a: 'b\n"] {
            let error = split(text, Syntax::Yaml)[0].parse().unwrap_err();
            assert!(error.line.is_some(), "{error:?}");
            assert!(!error.problem.to_string().contains("line "), "{error:?}");
        }
        let error = split("{\"a\": }", Syntax::Json)[0].parse().unwrap_err();
        assert!(!error.problem.to_string().contains("line "), "{error:?}");
    }

    #[test]
    fn deeply_nested_and_aliased_documents_are_rejected_quickly() {
        let deep = format!("a: {}", "[".repeat(100_000));
        let block = (0..2_000).map(|i| format!("{}a:\n", " ".repeat(i))).collect::<String>();
        let mut laughs = "a0: &a0 [x, x, x, x, x, x, x, x, x]\n".to_owned();
        for i in 1..12 {
            let above = format!("*a{}, ", i - 1).repeat(9);
            laughs += &format!("a{i}: &a{i} [{above}]\n");
        }
        for text in [deep, block, laughs] {
            let documents = split(&text, Syntax::Yaml);
            assert!(documents[0].parse().is_err());
            documents[0].lines(&["a.a.a".to_owned()]);
        }
        let deep = "[".repeat(100_000);
        assert!(split(&deep, Syntax::Json)[0].parse().is_err());
    }

    #[test]
    fn ambiguous_yaml_scalars_remain_strings() {
        let parsed = split("a: on\nb: 08\nc: .inf\nd: true\ne: 8", Syntax::Yaml)[0].parse().unwrap();
        assert_eq!(parsed, json!({"a": "on", "b": "08", "c": ".inf", "d": true, "e": 8}));
    }

    #[test]
    fn json_documents_are_split_and_keep_their_lines() {
        let text = "{\"a\": 1}\n{\"b\":\n 2} \n\n {\"c\": }\n{\"d\": 4}";
        let documents = split(text, Syntax::Json);
        let parsed: Vec<_> = documents.iter().map(|d| d.parse().map_err(|error| error.line)).collect();
        assert_eq!(parsed, [Ok(json!({"a": 1})), Ok(json!({"b": 2})), Err(Some(5))]);
        assert_eq!(documents[1].lines(&["b".to_owned()]), BTreeMap::from([("b", 3)]));
    }

    #[test]
    fn lines_of_fields_are_found_by_path() {
        let text = "x: 1\n---\nitems:\n- a: 1\n- metadata:\n    labels:\n      k.io/s: x\n  spec:\n    ports:\n    - port: 0\n";
        let documents = split(text, Syntax::Yaml);
        let paths: Vec<String> =
            ["items[1].spec.ports[0].port", "items[1].metadata.labels[k.io/s]", "items[7].a", "..", "items[0].a"]
                .map(str::to_owned)
                .into();
        let lines = documents[1].lines(&paths);
        assert_eq!(
            lines,
            BTreeMap::from([
                ("items[0].a", 4),
                ("items[1].metadata.labels[k.io/s]", 7),
                ("items[1].spec.ports[0].port", 10),
            ])
        );
    }
}
