//! Reading of a configuration file's keys into settings, with all its problems and their positions.
//!
//! Each settings type has a function `read` that states key, range and default of each field:
//!
//! ```text
//! ttl: at.key("ttl").seconds(5..=86_400).unwrap_or(30),
//! ```
//!
//! A method of [`Key`] reports an invalid value and returns `None`, so reading continues with the default and finds all
//! problems. A key that no function asks for is unknown. `read` must therefore ask for all its keys before it returns.
//!
//! `#[derive(Deserialize)]` was tried, with and without the crate `garde`. serde stops at the first malformed value, and
//! garde's errors lack range and unit. Half of the settings combine several keys, so they needed a second set of types.
//! With errors as good as these, that version was about 1,000 lines longer.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::values::{is_not, quoted, suggestion};
use super::{PeerKey, TsigSecret};
use crate::dns::dnssec::ZoneKeys;
use crate::dns::names::Name;
use crate::model::{CookieSecrets, parse_duration, parse_seconds};

/// Value in a YAML file, after anchors and merge keys have been resolved.
#[derive(Debug)]
pub struct Node {
    pub position: Option<Position>,
    pub value: Value,
}

#[derive(Debug)]
pub enum Value {
    /// `null`, or with `is_blank` nothing at all after the key.
    Null {
        is_blank: bool,
    },
    /// Text as it is written, and its value if YAML reads it as a number. Each setting picks the form that it needs.
    Scalar(String, Option<f64>),
    List(Vec<Node>),
    Map(Vec<(Node, Node)>),
}

/// Line and column in the file, both counted from 1; the column counts characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub line: u64,
    pub column: u64,
}

#[derive(Debug)]
pub struct ConfigProblem {
    /// Position of the value; `None` if the key is not written.
    pub position: Option<Position>,
    /// Path of the key, for example `clusters[1].name`; empty if the problem concerns the whole file.
    pub key: String,
    /// What is wrong, and how to fix it.
    pub message: String,
}

/// Facts about the machine that the settings depend on. The program provides them, because the core has no I/O.
pub trait Machine {
    /// Checks that `path` meets `kind`. The error is a text to append to the path, such as " is not a directory".
    fn check_path(&self, path: &Path, kind: PathKind) -> Result<(), String>;
    /// Returns the secrets for DNS cookies from a file, or without one the random secret of this process.
    fn cookie_secrets(&self, file: Option<&Path>) -> Result<CookieSecrets, String>;
    /// Returns the secret of a TSIG key from a file.
    fn tsig_secret(&self, file: &Path) -> Result<TsigSecret, String>;
    /// Returns the key for peers from a file.
    fn peer_key(&self, file: &Path) -> Result<PeerKey, String>;
    /// Returns the DNSSEC keys of a zone from its file in `directory`.
    fn zone_keys(&self, directory: &Path, zone: &Name) -> Result<ZoneKeys, String>;
    /// Returns the number of available processor cores.
    fn cores(&self) -> usize;
    /// Returns the user's home directory, which replaces `~` in paths.
    fn home(&self) -> Option<PathBuf>;
}

/// Requirement for a path in the configuration.
#[derive(Debug, Clone, Copy)]
pub enum PathKind {
    ReadableFile,
    ReadableDirectory,
    /// Directory that is created if it does not exist.
    OptionalDirectory,
}

/// Type of value that a configuration key accepts. The check for unknown keys and the JSON Schema are derived from it.
#[derive(Debug, Clone, PartialEq)]
pub enum Form {
    Text,
    Flag,
    Decimal,
    Number(RangeInclusive<u64>),
    Word(&'static str),
    /// List with at most this many items.
    List(usize),
    /// Mapping that may have a key with this name.
    Key(&'static str),
    /// Mapping that must have a key with this name.
    RequiredKey(&'static str),
    /// Mapping whose keys the user chooses, such as labels.
    AnyKeys,
}

impl Form {
    fn key_name(&self) -> Option<&'static str> {
        if let Form::Key(name) = self { Some(name) } else { None }
    }
}

/// State of reading one configuration file, including the problems found so far.
pub struct Document<'a> {
    /// Path of the file. Relative paths in the file start from its directory.
    pub path: &'a Path,
    pub machine: &'a dyn Machine,
    /// For each key path that was read so far, the value types that it accepts. Used to find unknown keys.
    pub forms: RefCell<BTreeMap<String, Vec<Form>>>,
    problems: RefCell<Vec<(Severity, ConfigProblem)>>,
}

/// Kind of configuration error, the gravest first. If there is a `Malformed` or `MissingKey` error, only one error is
/// shown, because the others are often its consequences.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    /// Unknown key, or value of the wrong type.
    Malformed,
    MissingKey,
    InvalidValue,
}

impl<'a> Document<'a> {
    pub fn new(path: &'a Path, machine: &'a dyn Machine) -> Document<'a> {
        Document { path, machine, forms: RefCell::default(), problems: RefCell::default() }
    }

    pub fn key(&'a self, root: &'a Node) -> Key<'a> {
        Key { document: self, path: String::new(), node: Some(root) }
    }

    /// Returns the settings that `read` makes of the file. The error lists all invalid values in file order, or else only
    /// the first unknown key, wrong type or missing key.
    pub fn read<T>(&'a self, root: &'a Node, read: fn(&Key<'_>) -> T) -> Result<T, Vec<ConfigProblem>> {
        let settings = read(&self.key(root));
        self.key(root).report_unknown_keys();
        let mut problems = self.problems.take();
        problems.sort_by_key(|(severity, problem)| (*severity, problem.position));
        match problems.first() {
            None => return Ok(settings),
            Some((Severity::Malformed | Severity::MissingKey, _)) => problems.truncate(1),
            Some((Severity::InvalidValue, _)) => {}
        }
        Err(problems.into_iter().map(|(_, problem)| problem).collect())
    }
}

/// Key or list item of a [`Document`]. It may be missing from the file; its value is then read as `None` or empty.
#[derive(Clone)]
pub struct Key<'a> {
    pub document: &'a Document<'a>,
    /// Path such as `clusters[1].name`; empty for the whole file.
    pub path: String,
    node: Option<&'a Node>,
}

impl<'a> Key<'a> {
    /// Returns an optional key of this mapping. `null` means the same as a missing key.
    pub fn key(&self, name: &'static str) -> Key<'a> {
        let node = self.find(name).filter(|node| !matches!(node.value, Value::Null { .. }));
        self.child(name, node)
    }

    /// Returns a section whose presence switches a feature on. `name:` without a value selects the defaults, like `name: {}`.
    pub fn section(&self, name: &'static str) -> Option<Key<'a>> {
        static EMPTY: Node = Node { position: None, value: Value::Map(Vec::new()) };
        let is_blank = matches!(self.find(name), Some(Node { value: Value::Null { is_blank: true }, .. }));
        if is_blank { Some(self.child(name, Some(&EMPTY))) } else { self.key(name).if_set() }
    }

    /// Returns the child key `name` of this mapping. Reports an error if the mapping is in the file but lacks that key.
    pub fn required(&self, name: &'static str) -> Key<'a> {
        self.accept(Form::RequiredKey(name));
        let node = self.find(name);
        if node.is_none() && self.is_set() {
            let first = self.pairs().first().map(|(key, _)| key).or(self.node);
            Key { node: first, ..self.clone() }.record(Severity::MissingKey, format!("the key `{name}` is missing"));
        }
        self.child(name, node)
    }

    /// Returns the name and the value of each key of a mapping whose keys the user chooses.
    pub fn entries(&self) -> Vec<(&'a str, Key<'a>)> {
        self.accept(Form::AnyKeys);
        let mut entries = Vec::new();
        for (key, value) in self.pairs() {
            // A key that is not a text has no name, so its error shows `?` in the path.
            if let Some(name) = self.child("?", Some(key)).text() {
                entries.push((name, self.child(name, Some(value))));
            }
        }
        entries
    }

    /// Returns the items of a list, but at most `limit`. `what` names them in the error.
    pub fn list(&self, limit: usize, what: &str) -> Vec<Key<'a>> {
        let items = self.typed(Form::List(limit), "a list", |value| match value {
            Value::List(items) => Some(&items[..]),
            Value::Null { .. } | Value::Scalar(..) | Value::Map(_) => None,
        });
        let items = items.unwrap_or_default();
        self.check_count(items.len(), limit, what);
        items.iter().take(limit).enumerate().map(|(i, item)| self.item(i, item)).collect()
    }

    /// Returns at most `limit` items of a list of texts, and reports duplicates. `what` names the items in errors.
    pub fn distinct(&self, limit: usize, what: &str) -> Vec<Key<'a>> {
        let mut items = Vec::new();
        let mut seen = HashSet::new();
        for item in self.list(limit, what) {
            let Some(text) = item.text() else { continue };
            if seen.insert(text) {
                items.push(item);
            } else {
                item.report(format!("{} is listed twice", quoted(text)));
            }
        }
        items
    }

    /// Parses at most `limit` items of a list, and reports duplicates and invalid ones. `what` names them in errors.
    pub fn values<T, E: Display>(&self, limit: usize, what: &str, parse: impl Fn(&str) -> Result<T, E>) -> Vec<T> {
        self.distinct(limit, what).iter().filter_map(|item| item.parse(&parse)).collect()
    }

    pub fn text(&self) -> Option<&'a str> {
        let expected = match self.node.map(|node| &node.value) {
            Some(Value::Null { .. }) => "a string, found nothing",
            _ => "a string (one that begins with [ or { needs quotes)",
        };
        self.typed(Form::Text, expected, Value::text)
    }

    /// Returns the result of `parse` for the text, or reports its error.
    pub fn parse<T, E: Display>(&self, parse: impl FnOnce(&'a str) -> Result<T, E>) -> Option<T> {
        self.check(parse(self.text()?))
    }

    pub fn flag(&self) -> Option<bool> {
        self.typed(Form::Flag, "true or false", |value| value.text()?.to_ascii_lowercase().parse().ok())
    }

    pub fn decimal(&self) -> Option<f64> {
        self.typed(Form::Decimal, "a number", Value::number)
    }

    /// Returns a whole number within `range`, which `N` can represent. `unit` follows the range in the error.
    pub fn number<N: TryFrom<u64>>(&self, range: RangeInclusive<u64>, unit: &str) -> Option<N> {
        let number = self.typed(Form::Number(range.clone()), "a whole number, 0 or more", Value::whole_number)?;
        self.in_range(number, range, unit)
    }

    /// Returns a number of seconds within `range`. It is written without a unit, or as a duration such as `5m`.
    pub fn seconds(&self, range: RangeInclusive<u64>) -> Option<u32> {
        self.accept(Form::Text);
        let expected = "whole seconds, as in 30, 30s or 5m";
        let seconds = self.typed(Form::Number(range.clone()), expected, |value| parse_seconds(value.text()?))?;
        self.in_range(seconds, range, "s")
    }

    fn in_range<N: TryFrom<u64>>(&self, number: u64, range: RangeInclusive<u64>, unit: &str) -> Option<N> {
        let valid = N::try_from(number).ok().filter(|_| range.contains(&number));
        self.check(
            valid.ok_or_else(|| format!("{number} is out of range: {} to {} {unit}", range.start(), range.end())),
        )
    }

    /// Returns a duration such as `500ms` or `10s` within a range of seconds.
    pub fn duration(&self, seconds: RangeInclusive<u64>) -> Option<Duration> {
        let (min, max) = seconds.into_inner();
        self.parse(|text| match parse_duration(text) {
            Some(time) if (Duration::from_secs(min)..=Duration::from_secs(max)).contains(&time) => Ok(time),
            Some(_) => Err(format!("{text:.80} is out of range: {min}s to {max}s")),
            None => Err(is_not(text, "a duration: a whole number with the unit ms, s, m, h or d, as in 10s or 1h30m")),
        })
    }

    /// Reads a setting whose value is one of several keywords. `choices` pairs each keyword with the result to return. Any
    /// other value is reported as an error.
    ///
    /// The choices `NUMBER`, `[...]` and `{...}` match any number, list and mapping. The caller then reads that value
    /// itself.
    pub fn word<T: Copy>(&self, choices: &[(&'static str, T)]) -> Option<T> {
        let words: Vec<&str> = choices.iter().map(|(word, _)| *word).collect();
        for word in &words {
            if is_keyword(word) {
                self.accept(Form::Word(word));
            }
        }

        let value = &self.node?.value;
        let chosen = choices.iter().find(|(choice, _)| value.matches_choice(choice));
        if chosen.is_none() {
            let text = value.text().unwrap_or_default();
            // `internal` lacks the rest of `{internal: CLUSTER}`, and is no misspelling of `external`.
            let incomplete = words.iter().find(|word| word.starts_with(&format!("{{{text}:")));
            let advice = suggestion(text, incomplete.map_or(&words, std::slice::from_ref));
            let message = if text.is_empty() { advice } else { format!("`{text:.80}` is not a valid value; {advice}") };
            self.record(Severity::Malformed, message);
        }
        chosen.map(|(_, meaning)| *meaning)
    }

    /// Reads a setting that is a list or the keyword `all`. Returns this key for a list; `None` for `all` or no value.
    pub fn unless_all(&self) -> Option<&Self> {
        self.word(&[("all", None), ("[...]", Some(self))]).flatten()
    }

    /// Reads the value as a file path. A relative path starts at the directory of the configuration file, and `~/` at the
    /// home directory.
    pub fn relative_path(&self) -> Option<PathBuf> {
        let path = Path::new(self.text()?);
        let in_home = path.strip_prefix("~").ok().and_then(|rest| Some(self.document.machine.home()?.join(rest)));
        Some(in_home.unwrap_or_else(|| self.document.path.parent().unwrap_or(Path::new("")).join(path)))
    }

    /// Reads a file path, and records an error unless it meets the requirement `kind`. The error message starts with
    /// `what`.
    pub fn checked_path(&self, kind: PathKind, what: &str) -> Option<PathBuf> {
        let path = self.relative_path()?;
        self.check(self.document.machine.check_path(&path, kind).map_err(|error| format!("{what} {path:?}{error}")));
        Some(path)
    }

    /// Reports whether the file has a value for the key, even an invalid one.
    pub fn is_set(&self) -> bool {
        self.node.is_some()
    }

    /// Returns this key if the file has a value for it.
    pub fn if_set(self) -> Option<Key<'a>> {
        self.is_set().then_some(self)
    }

    pub fn is_mapping(&self) -> bool {
        matches!(self.node, Some(Node { value: Value::Map(_), .. }))
    }

    pub fn is_list(&self) -> bool {
        matches!(self.node, Some(Node { value: Value::List(_), .. }))
    }

    pub fn is_empty_list(&self) -> bool {
        matches!(self.node, Some(Node { value: Value::List(items), .. }) if items.is_empty())
    }

    /// Returns a copy of this key for reporting errors. They name this key's path, but show the line and column of `other`.
    pub fn shown_at(&self, other: &Key<'a>) -> Key<'a> {
        Key { node: other.node, ..self.clone() }
    }

    /// Reports a problem with the value of this key.
    pub fn report(&self, message: impl Display) {
        self.record(Severity::InvalidValue, message.to_string());
    }

    pub fn report_if(&self, is_wrong: bool, message: impl Display) {
        if is_wrong {
            self.report(message);
        }
    }

    /// Returns the value of `result`, or reports its error.
    pub fn check<T>(&self, result: Result<T, impl Display>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                self.report(error);
                None
            }
        }
    }

    /// Records an error at this key if `count` exceeds `limit`. `what` names the counted things in the message.
    pub fn check_count(&self, count: usize, limit: usize, what: &str) {
        self.report_if(count > limit, format_args!("{count} {what} are too many: the limit is {limit}"));
    }

    fn record(&self, severity: Severity, message: String) {
        let position = self.node.and_then(|node| node.position);
        let problem = ConfigProblem { position, key: self.path.clone(), message };
        self.document.problems.borrow_mut().push((severity, problem));
    }

    fn accept(&self, form: Form) {
        let mut forms = self.document.forms.borrow_mut();
        let forms = forms.entry(self.path.clone()).or_default();
        if !forms.contains(&form) {
            forms.push(form);
        }
    }

    /// Converts this key's value with `convert`. If that fails, reports an error that names the `expected` type. Also
    /// records that the key accepts values of the type `form`.
    fn typed<T>(&self, form: Form, expected: &str, convert: impl FnOnce(&'a Value) -> Option<T>) -> Option<T> {
        self.accept(form);
        let value = convert(&self.node?.value);
        if value.is_none() {
            self.record(Severity::Malformed, format!("expected {expected}"));
        }
        value
    }

    fn pairs(&self) -> &'a [(Node, Node)] {
        match self.node.map(|node| &node.value) {
            Some(Value::Map(pairs)) => return pairs,
            Some(_) => self.record(Severity::Malformed, "expected keys with values".to_owned()),
            None => {}
        }
        &[]
    }

    fn find(&self, name: &'static str) -> Option<&'a Node> {
        self.accept(Form::Key(name));
        self.pairs().iter().find(|(key, _)| key.value.text() == Some(name)).map(|(_, value)| value)
    }

    fn child(&self, name: &str, node: Option<&'a Node>) -> Key<'a> {
        let dot = if self.path.is_empty() { "" } else { "." };
        // A YAML key has up to 1,024 characters; 80 are enough to identify it.
        Key { document: self.document, path: format!("{}{dot}{name:.80}", self.path), node }
    }

    fn item(&self, index: usize, node: &'a Node) -> Key<'a> {
        Key { document: self.document, path: format!("{}[{index}]", self.path), node: Some(node) }
    }

    /// Reports the keys at and below this one as unknown if the code that reads the settings never requested them.
    fn report_unknown_keys(&self) {
        let forms = self.document.forms.borrow();
        let Some(forms) = forms.get(&self.path) else { return };
        let Some(node) = self.node else { return };
        let known: Vec<&str> = forms.iter().filter_map(Form::key_name).collect();
        match &node.value {
            Value::List(items) => {
                for (index, item) in items.iter().enumerate() {
                    self.item(index, item).report_unknown_keys();
                }
            }
            Value::Map(pairs) if !known.is_empty() && !forms.contains(&Form::AnyKeys) => {
                for (key, value) in pairs {
                    let name = key.value.text().unwrap_or("?");
                    if known.contains(&name) {
                        self.child(name, Some(value)).report_unknown_keys();
                    } else {
                        let message = format!("unknown key; {}", suggestion(name, &known));
                        self.child(name, Some(key)).record(Severity::Malformed, message);
                    }
                }
            }
            Value::Null { .. } | Value::Scalar(..) | Value::Map(_) => {}
        }
    }
}

impl Value {
    fn text(&self) -> Option<&str> {
        if let Value::Scalar(text, _) = self { Some(text) } else { None }
    }

    /// Returns the number, which may also be written in quotes.
    fn number(&self) -> Option<f64> {
        if let Value::Scalar(text, number) = self { number.or_else(|| text.parse().ok()) } else { None }
    }

    /// Returns the number if it has no fraction and is not negative.
    fn whole_number(&self) -> Option<u64> {
        let number = self.number()?;
        let is_whole = number.fract() == 0.0 && (0.0..u64::MAX as f64).contains(&number);
        is_whole.then_some(number as u64)
    }

    /// Reports whether this value selects a choice of [`Key::word`].
    fn matches_choice(&self, choice: &str) -> bool {
        match self {
            Value::Scalar(text, _) if is_keyword(choice) => choice == text,
            Value::Scalar(_, number) => choice == "NUMBER" && number.is_some(),
            Value::List(_) => choice == "[...]",
            Value::Map(_) => choice.starts_with('{'),
            Value::Null { .. } => false,
        }
    }
}

/// Reports whether a choice of [`Key::word`] is a keyword, as opposed to a placeholder such as `NUMBER`.
fn is_keyword(choice: &str) -> bool {
    choice.starts_with(char::is_lowercase)
}
