//! Comparison of docs/reference/annotations.md with the annotations and labels in the production code.
//!
//! The test finds a key in the code in any of these forms:
//!
//! * A string contains the complete key. A variable end, as in `actions.{name}`, is written as `*` on the page.
//! * A function or constant has Signpost's prefix and the name in separate strings, as with `format!` or `concat!`.
//! * A call passes the name to one of the [`READERS`].
//! * A `match` in `src/source` compares the name of an annotation.
//!
//! Keys without a domain look like any other string. The test only checks that those of the page are in the code.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

const PAGE: &str = "docs/reference/annotations.md";
const SIGNPOST: &str = "signpost.dev/";
const EXTERNAL_DNS: &str = "external-dns.kubernetes.io/";

/// Functions in `src/source` that take the name of an annotation without its prefix, and that prefix.
const READERS: &[(&str, &str)] = &[
    ("annotation", SIGNPOST),
    ("decode", SIGNPOST),
    ("decode_or_omit", SIGNPOST),
    ("external_dns", EXTERNAL_DNS),
    ("read", EXTERNAL_DNS),
];

/// Texts that look like keys: two types of Secrets, an `appProtocol`, and an example in a message.
const NOT_KEYS: &[&str] =
    &["helm.sh/release.v1", "kubernetes.io/service-account-token", "kubernetes.io/wss", "example.com/tier"];

/// Directories with manifests, which repeat Signpost's keys in selectors and examples.
const MANIFESTS: &[&str] = &["config/federation", "config/helm", "config/rbac"];
/// Manifest with the admission policies of the federation API, which read and write annotations themselves.
const POLICIES: &str = "config/federation/initial-objects.yaml";

static FINDINGS: LazyLock<Findings> = LazyLock::new(Findings::of_repository);

/// Token of Rust code.
#[derive(Debug, Clone, PartialEq)]
enum Token {
    /// Content of a string literal.
    Text(String),
    /// Identifier, keyword, number or punctuation character.
    Code(String),
}

impl Token {
    fn is(&self, expected: &str) -> bool {
        matches!(self, Token::Code(code) if code == expected)
    }

    fn text(&self) -> Option<&str> {
        match self {
            Token::Text(text) => Some(text),
            Token::Code(_) => None,
        }
    }
}

/// Keys and strings of the production code.
#[derive(Default)]
struct Findings {
    /// Keys that the code uses, each with one of its files.
    used: BTreeMap<String, String>,
    /// Keys in messages and manifests. A mention does not show that the key still has an effect.
    mentioned: BTreeMap<String, String>,
    strings: BTreeSet<String>,
}

impl Findings {
    fn of_repository() -> Findings {
        let mut sources = Vec::new();
        for path in ["src", "crates"].into_iter().flat_map(files) {
            if is_production_code(&path) {
                let code = read(&path);
                let code = code.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or_default();
                sources.push((path, tokenize(code)));
            }
        }
        let mut findings = Findings::of_sources(&sources);

        for path in MANIFESTS.iter().copied().flat_map(files) {
            let keys = if path == POLICIES { &mut findings.used } else { &mut findings.mentioned };
            for key in complete_keys(&read(&path)).into_iter().filter(|key| key.starts_with(SIGNPOST)) {
                keys.insert(key, path.clone());
            }
        }
        findings
    }

    /// Examines source files, each given as its path and its tokens.
    fn of_sources(sources: &[(String, Vec<Token>)]) -> Findings {
        let constants: Vec<&str> = sources.iter().flat_map(|(_, tokens)| prefix_constants(tokens)).collect();
        let mut findings = Findings::default();
        for (path, tokens) in sources {
            // Each item extends from one function or constant to the next.
            for item in tokens.split(|token| token.is("fn") || token.is("const")) {
                findings.add_strings(path, item);
                if has_prefix(item, &constants) {
                    findings.add_names(path, SIGNPOST, separate_names(item));
                }
                if path.starts_with("src/source/") {
                    findings.add_names(path, SIGNPOST, matched_names(item));
                    findings.add_reader_calls(path, item);
                }
            }
        }
        findings
    }

    fn add_strings(&mut self, path: &str, item: &[Token]) {
        for text in item.iter().filter_map(Token::text) {
            let keys = if text.contains(' ') { &mut self.mentioned } else { &mut self.used };
            for key in complete_keys(text) {
                keys.insert(key, path.to_owned());
            }
            self.strings.insert(text.to_owned());
        }
    }

    fn add_names(&mut self, path: &str, prefix: &str, names: Vec<&str>) {
        for name in names {
            self.used.insert(format!("{prefix}{name}"), path.to_owned());
        }
    }

    /// Adds the names in calls of [`READERS`]. Panics if a name is computed, because it could then be missing unnoticed.
    fn add_reader_calls(&mut self, path: &str, item: &[Token]) {
        let is_reader = READERS.iter().any(|(reader, _)| item.first().is_some_and(|name| name.is(reader)));
        for at in 1..item.len() {
            let Some((reader, prefix)) = READERS.iter().find(|(reader, _)| item[at].is(reader)) else { continue };
            let Some(arguments) = arguments(&item[at + 1..]) else { continue };
            let is_method = item[at - 1].is(".");
            // `read` and `decode` are common names. The functions that are meant take the metadata.
            let takes_metadata = arguments.iter().any(|token| token.is("meta") || token.is("metadata"));
            if ["read", "decode"].contains(reader) && (is_method || !takes_metadata) {
                continue;
            }
            match arguments.iter().find_map(Token::text) {
                Some(name) => self.add_names(path, prefix, vec![name]),
                None => assert!(is_reader, "{path}: pass a literal to `{reader}`, or add its caller to READERS"),
            }
        }
    }

    /// Reports whether the code uses a key of the page.
    fn uses(&self, key: &str) -> bool {
        if key.contains('/') { self.used.contains_key(key) } else { self.strings.contains(key.trim_start_matches('*')) }
    }
}

fn repository() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn read(path: &str) -> String {
    fs::read_to_string(repository().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the files below a directory. All paths start at the repository.
fn files(directory: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(repository().join(directory)).unwrap() {
        let entry = entry.unwrap();
        let path = format!("{directory}/{}", entry.file_name().to_string_lossy());
        if entry.path().is_dir() {
            found.extend(files(&path));
        } else {
            found.push(path);
        }
    }
    found
}

fn is_production_code(path: &str) -> bool {
    let test_code = ["tests.rs", "/tests/", "/testkit/", "/test_support", "/simulator", "/simulation"];
    Path::new(path).extension().is_some_and(|extension| extension == "rs")
        && !test_code.iter().any(|part| path.contains(part))
}

/// Splits Rust code into tokens, and omits comments and character literals.
fn tokenize(code: &str) -> Vec<Token> {
    let mut tokens = Vec::new();
    let mut rest = code.trim_start();
    while let Some(first) = rest.chars().next() {
        let word_length = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
        let (word, after_word) = rest.split_at(word_length);
        let after_hashes = after_word.trim_start_matches('#');
        if rest.starts_with("//") {
            rest = rest.split_once('\n').unwrap_or_default().1;
        } else if let Some(after) = ["'\"'", "'\\\"'", "'('", "')'"].iter().find_map(|c| rest.strip_prefix(c)) {
            // Other character literals are harmless as punctuation.
            rest = after;
        } else if ["r", "br"].contains(&word) && after_hashes.starts_with('"') {
            let end = format!("\"{}", "#".repeat(after_word.len() - after_hashes.len()));
            let (text, after) = after_hashes[1..].split_once(&end).expect("a raw string ends");
            tokens.push(Token::Text(text.to_owned()));
            rest = after;
        } else if first == '"' {
            let length = string_length(&rest[1..]);
            tokens.push(Token::Text(rest[1..=length].to_owned()));
            rest = &rest[length + 2..];
        } else {
            let (code, after) = rest.split_at(word_length.max(first.len_utf8()));
            tokens.push(Token::Code(code.to_owned()));
            rest = after;
        }
        rest = rest.trim_start();
    }
    tokens
}

/// Returns the position of the first quotation mark that is not escaped.
fn string_length(text: &str) -> usize {
    let mut at = 0;
    while text.as_bytes()[at] != b'"' {
        at += if text.as_bytes()[at] == b'\\' { 2 } else { 1 };
    }
    at
}

fn is_key_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || "-_.".contains(character)
}

/// Returns the keys of the form `DOMAIN/NAME` in a text. A missing or variable end of the name becomes `*`.
fn complete_keys(text: &str) -> Vec<String> {
    let mut keys = Vec::new();
    for (slash, _) in text.match_indices('/') {
        let before = text[..slash].trim_end_matches(is_key_character);
        let after = text[slash + 1..].trim_start_matches(is_key_character);
        let domain = &text[before.len()..slash];
        let name = &text[slash + 1..text.len() - after.len()];

        let is_domain = domain.rsplit_once('.').is_some_and(|(start, end)| {
            !start.is_empty() && !end.is_empty() && end.chars().all(|c| c.is_ascii_lowercase())
        });
        let is_url_or_path = before.ends_with('/');
        let is_api_version = name.strip_prefix('v').is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
        let is_condition = name.starts_with(|c: char| c.is_ascii_uppercase());
        if !is_domain || is_url_or_path || is_api_version || is_condition {
            continue;
        }

        let key = if name.is_empty() || after.starts_with('{') {
            format!("{domain}/{name}*")
        } else {
            format!("{domain}/{}", name.trim_end_matches('.'))
        };
        // The names behind these two prefixes are found separately.
        let is_prefix = key.strip_suffix('*').is_some_and(|start| [SIGNPOST, EXTERNAL_DNS].contains(&start));
        if !is_prefix && !NOT_KEYS.contains(&key.as_str()) {
            keys.push(key);
        }
    }
    keys
}

/// Reports whether a string is Signpost's prefix or domain, alone or before a placeholder.
fn is_prefix(text: &str) -> bool {
    text == SIGNPOST.trim_end_matches('/') || text.split('{').next() == Some(SIGNPOST)
}

/// Returns the names of the constants whose value is Signpost's prefix.
fn prefix_constants(tokens: &[Token]) -> Vec<&str> {
    let mut names = Vec::new();
    for statement in tokens.split(|token| token.is("const") || token.is(";")) {
        if let [Token::Code(name), colon, .., equals, Token::Text(value)] = statement
            && colon.is(":")
            && equals.is("=")
            && is_prefix(value)
        {
            names.push(name.as_str());
        }
    }
    names
}

/// Reports whether an item has Signpost's prefix as a string, as one of the `constants`, or in a placeholder.
fn has_prefix(item: &[Token], constants: &[&str]) -> bool {
    item.iter().any(|token| match token {
        Token::Code(code) => constants.contains(&code.as_str()),
        Token::Text(text) => is_prefix(text) || constants.iter().any(|name| text.starts_with(&format!("{{{name}}}"))),
    })
}

/// Returns the strings of an item that could be the name behind a prefix, such as `ttl` for `"ttl"` and `"{PREFIX}ttl"`.
fn separate_names(item: &[Token]) -> Vec<&str> {
    let mut names = Vec::new();
    for text in item.iter().filter_map(Token::text) {
        let after_placeholder = text.strip_prefix('{').and_then(|rest| rest.split_once('}'));
        let name = after_placeholder.map_or(text, |(_, rest)| rest).trim_start_matches('/');
        if !name.is_empty() && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-') {
            names.push(name);
        }
    }
    names
}

/// Returns the strings with which an item compares a `name`, if the item is about annotations.
fn matched_names(item: &[Token]) -> Vec<&str> {
    let is_about_annotations = item.iter().any(|token| match token {
        Token::Code(code) => code.to_lowercase().contains("annotation"),
        Token::Text(_) => false,
    });
    if !is_about_annotations {
        return Vec::new();
    }

    let has_match = item.windows(2).any(|pair| pair[0].is("name") && pair[1].is("{"));
    let mut names = Vec::new();
    for window in item.windows(5) {
        let [third_last, second_last, last, Token::Text(text), next] = window else { continue };
        let is_pattern =
            ["{", "}", ",", "|"].iter().any(|code| last.is(code)) && ["|", "=", "if"].iter().any(|code| next.is(code));
        let is_comparison = third_last.is("name") && second_last.is("=") && last.is("=");
        if has_match && is_pattern || is_comparison {
            names.push(text.as_str());
        }
    }
    names
}

/// Returns the arguments of a call, given the tokens after the function's name. Returns `None` if this is no call.
fn arguments(tokens: &[Token]) -> Option<&[Token]> {
    let has_types = tokens.get(2).is_some_and(|token| token.is("<")) && tokens[0].is(":") && tokens[1].is(":");
    let start = tokens.iter().position(|token| token.is("(")).filter(|start| *start == 0 || has_types)?;
    let length = tokens[start..].iter().position(|token| token.is(")"))?;
    Some(&tokens[start + 1..start + length])
}

/// Returns the keys in the first column of the page's tables of annotations and labels.
fn documented_keys() -> BTreeSet<String> {
    let page = read(PAGE);
    let mut keys = BTreeSet::new();
    for table in page.split("\n\n") {
        if !["| annotation |", "| label |", "| key |"].iter().any(|header| table.starts_with(header)) {
            continue;
        }
        for cell in table.lines().filter_map(|row| row.split('|').nth(1)) {
            keys.extend(cell.split('`').skip(1).step_by(2).map(str::to_owned));
        }
    }
    keys
}

#[test]
fn the_page_lists_every_key_of_the_code() {
    let documented = documented_keys();
    let missing = FINDINGS.used.iter().chain(&FINDINGS.mentioned).filter(|(key, _)| !documented.contains(*key));
    let missing: Vec<String> = missing.map(|(key, path)| format!("{key} of {path}")).collect();
    assert!(missing.is_empty(), "add these keys to {PAGE}, or to NOT_KEYS:\n{}", missing.join("\n"));
}

#[test]
fn the_code_uses_every_key_of_the_page() {
    let unused: Vec<String> = documented_keys().into_iter().filter(|key| !FINDINGS.uses(key)).collect();
    assert!(unused.is_empty(), "{PAGE} lists keys that the code does not use:\n{}", unused.join("\n"));
}

#[test]
fn a_key_is_found_however_the_code_builds_it() {
    let cases = [
        r#"const KEY: &str = "signpost.dev/new";"#,
        r#"const KEY: &str = concat!("signpost.dev/", "new");"#,
        r#"const START: &str = "signpost.dev/"; fn key() { format!("{START}new") }"#,
        r#"const START: &str = "signpost.dev/"; fn key() { format!("{}new", START) }"#,
        r#"const GROUP: &str = "signpost.dev"; fn key() { format!("{GROUP}/new") }"#,
        r#"fn keys() { let names = ["new"]; names.map(|name| format!("signpost.dev/{name}")) }"#,
        r#"fn convert() { meta.annotation("new") }"#,
        r#"fn convert() { decode::<Option<u8>>(&raw.metadata, "new") }"#,
        r#"fn convert() { match annotation.name { "new" if value == "none" => {} _ => {} } }"#,
        r#"fn convert() { settings.find(|annotation| annotation.name == "new") }"#,
        r##"fn list() { let quote = '"'; get(r#"/pods?labelSelector=signpost.dev/new"#) } // "signpost.dev/old""##,
    ];
    for code in cases {
        let findings = Findings::of_sources(&[("src/source/new.rs".to_owned(), tokenize(code))]);
        assert_eq!(Vec::from_iter(findings.used.keys()), ["signpost.dev/new"], "{code}");
    }
}
