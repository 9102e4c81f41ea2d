//! Finds the commands and examples of a Markdown document, in reading order.

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag};

/// Languages of code blocks that contain commands.
const TERMINAL_LANGUAGES: [&str; 4] = ["sh", "bash", "shell", "console"];
/// Inline code that starts with one of these programs and has arguments is a command.
const PROGRAMS: &[&str] = &[
    "apt",
    "apt-get",
    "awk",
    "bash",
    "cargo",
    "cat",
    "cp",
    "curl",
    "dig",
    "dnsperf",
    "docker",
    "etcdctl",
    "git",
    "go",
    "helm",
    "install",
    "ip",
    "journalctl",
    "kdig",
    "kill",
    "kubectl",
    "kustomize",
    "make",
    "nft",
    "node",
    "npm",
    "npx",
    "nstat",
    "openssl",
    "perf",
    "podman",
    "promtool",
    "python3",
    "setcap",
    "sh",
    "signpost",
    "ss",
    "strace",
    "sudo",
    "sysctl",
    "systemctl",
    "systemd-analyze",
    "tcpdump",
    "useradd",
    "valgrind",
    "wget",
];
/// Inline code that starts with a program in one of these directories is a command, too.
const PROGRAM_DIRECTORIES: [&str; 6] = ["./", ".ci/", "config/", "docs/", "target/", "tests/"];

/// Command or example, and its place in the documentation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    pub file: String,
    pub line: usize,
    pub content: Content,
    pub mark: Option<Mark>,
}

/// Reason why the walkthrough skips an item. `main.rs` describes the syntax.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mark {
    /// Path of the test or script that runs the command.
    TestedIn(String),
    NotTested,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// Command for a terminal, and the output that the document shows below it.
    Command { text: String, output: Option<String> },
    /// Code block without commands, such as a configuration.
    Example(String),
}

impl Mark {
    /// Parses the text of an HTML comment.
    fn parse(comment: &str) -> Option<Mark> {
        if let Some(file) = comment.strip_prefix("tested in ") {
            return Some(Mark::TestedIn(file.to_owned()));
        }
        comment.starts_with("not tested: ").then_some(Mark::NotTested)
    }
}

impl Item {
    /// Returns the place as `file:line`.
    pub fn place(&self) -> String {
        format!("{}:{}", self.file, self.line)
    }

    /// Returns the text that identifies the item on its page: the command, or the first line of the example.
    pub fn key(&self) -> &str {
        match &self.content {
            Content::Command { text, .. } => text,
            Content::Example(text) => text.lines().next().unwrap_or_default(),
        }
    }
}

/// Returns the items of a document. Errors name the file and the line.
pub fn parse(file: &str, document: &str) -> Result<Vec<Item>, String> {
    let mut items: Vec<Item> = Vec::new();
    let mut events = Parser::new_ext(document, Options::ENABLE_TABLES).into_offset_iter().peekable();
    // True directly after a block of commands, where a plain block shows its output.
    let mut expects_output = false;
    let mut page_mark = None;
    while let Some((event, range)) = events.next() {
        let line = 1 + document[..range.start].matches('\n').count();
        let item = |content| Item { file: file.to_owned(), line, content, mark: None };
        match event {
            Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(language))) => {
                if document[range.clone()].lines().skip(1).last().map(str::trim) != Some("```") {
                    return Err(format!("{file}:{line}: the code block has no end"));
                }
                let mut text = String::new();
                while let Some((Event::Text(part), _)) = events.next_if(|(event, _)| matches!(event, Event::Text(_))) {
                    text += &part;
                }
                let has_commands = TERMINAL_LANGUAGES.contains(&&*language);
                let previous_line = document[..range.start].trim_end_matches(' ').lines().next_back();
                let mark = previous_line.and_then(|line| leading_mark(line.trim_start()));
                match (&*language, items.last_mut()) {
                    _ if has_commands => {
                        let block: Vec<_> = (line + 1..).zip(text.lines()).collect();
                        let first = items.len();
                        parse_commands(file, &language, &block, &mut items)?;
                        for item in &mut items[first..] {
                            item.mark = mark.clone();
                        }
                    }
                    ("" | "text", Some(Item { content: Content::Command { output: output @ None, .. }, .. }))
                        if expects_output =>
                    {
                        *output = Some(text);
                    }
                    _ => items.push(Item { mark, ..item(Content::Example(text)) }),
                }
                expects_output = has_commands;
            }
            // A forgotten backquote would hide a command.
            Event::Text(text) if text.contains('`') => {
                return Err(format!("{file}:{line}: this paragraph has an odd number of backquotes"));
            }
            Event::Code(code) if is_command(&code) => {
                let text = code.split_whitespace().collect::<Vec<_>>().join(" ");
                let mark = leading_mark(&document[range.end..]);
                items.push(Item { mark, ..item(Content::Command { text, output: None }) });
                expects_output = false;
            }
            Event::Html(html) => {
                let comment = leading_comment(&html).and_then(|comment| comment.strip_prefix("page "));
                page_mark = page_mark.or(comment.and_then(Mark::parse));
            }
            Event::Text(_) | Event::Code(_) => expects_output = false,
            _ => {}
        }
    }
    for item in items.iter_mut().filter(|item| item.mark.is_none()) {
        item.mark = page_mark.clone();
    }
    Ok(items)
}

/// Returns the content of the HTML comment at the start of `text`.
fn leading_comment(text: &str) -> Option<&str> {
    let (comment, _) = text.strip_prefix("<!--")?.split_once("-->")?;
    Some(comment.trim())
}

/// Returns the mark at the start of `text`.
fn leading_mark(text: &str) -> Option<Mark> {
    Mark::parse(leading_comment(text)?)
}

/// Adds the commands of a block. Each line is one command, unless it ends with a backslash or has a
/// here-document.
fn parse_commands(file: &str, language: &str, block: &[(usize, &str)], items: &mut Vec<Item>) -> Result<(), String> {
    let mut lines = block.iter();
    while let Some(&(number, line)) = lines.next() {
        let prompted = line.strip_prefix("$ ");
        if line.trim().is_empty() || line.trim_start().starts_with('#') {
            continue;
        }
        if language == "console" && prompted.is_none() {
            let Some(Item { content: Content::Command { output, .. }, .. }) = items.last_mut() else {
                return Err(format!("{file}:{number}: output before a command"));
            };
            output.get_or_insert_default().push_str(&format!("{line}\n"));
            continue;
        }
        let mut text = prompted.unwrap_or(line).to_owned();
        let here_document_end = text.split_once("<<").map(|(_, rest)| {
            let word = rest.trim_start_matches('-').split_whitespace().next().unwrap_or_default();
            word.trim_matches(['\'', '"']).to_owned()
        });
        let is_open = |text: &str| {
            text.ends_with('\\') || here_document_end.as_ref().is_some_and(|end| text.lines().last() != Some(end))
        };
        while is_open(&text) {
            let (_, more) = lines.next().ok_or_else(|| format!("{file}:{number}: the command has no end"))?;
            text.push('\n');
            text.push_str(more);
        }
        let content = Content::Command { text, output: None };
        items.push(Item { file: file.to_owned(), line: number, content, mark: None });
    }
    Ok(())
}

fn is_command(code: &str) -> bool {
    let is_variable = |word: &&str| {
        word.split_once('=').is_some_and(|(name, _)| name.chars().all(|c| c.is_ascii_uppercase() || c == '_'))
    };
    let words: Vec<&str> = code.split_whitespace().skip_while(is_variable).collect();
    match words.as_slice() {
        // `signpost drain` and `kubectl port-forward` name a subcommand, which needs arguments.
        ["signpost" | "kubectl", _] | [_] | [] => false,
        [program, ..] => {
            PROGRAMS.contains(program) || PROGRAM_DIRECTORIES.iter().any(|directory| program.starts_with(directory))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(line: usize, text: &str, output: Option<&str>) -> Item {
        let content = Content::Command { text: text.to_owned(), output: output.map(str::to_owned) };
        Item { file: "a.md".to_owned(), line, content, mark: None }
    }

    fn example(line: usize, text: &str) -> Item {
        Item { file: "a.md".to_owned(), line, content: Content::Example(text.to_owned()), mark: None }
    }

    #[test]
    fn commands_outputs_and_examples_are_found() {
        let document = "Run `make it` now, or `signpost explain NAME\n  --offline`; `signpost drain` is a name, `dig` too.\n\n\
            * so:\n\n  ```sh\n  # first\n  one two \\\n      three\n  four <<END\n  five\n  END\n  ```\n\n\
            \x20 ```\n  output\n   more\n  ```\n\n\
            ```\nno output\n```\n```console\n$ six\nseen\n```\n`A=b cargo test`\n```yaml\na: 1\n```\n";
        let expected = [
            command(1, "make it", None),
            command(1, "signpost explain NAME --offline", None),
            command(8, "one two \\\n    three", None),
            command(10, "four <<END\nfive\nEND", Some("output\n more\n")),
            example(20, "no output\n"),
            command(24, "six", Some("seen\n")),
            command(27, "A=b cargo test", None),
            example(28, "a: 1\n"),
        ];
        assert_eq!(parse("a.md", document).expect("a valid document"), expected);
    }

    #[test]
    fn a_mark_applies_to_one_block_or_one_inline_command_or_the_page() {
        let tested = || Some(Mark::TestedIn("a.rs".to_owned()));
        for (document, expected) in [
            ("<!-- tested in a.rs -->\n```sh\na\nb\n```\n```sh\nc\n```\n", vec![tested(), tested(), None]),
            ("1. So:\n\n   <!-- tested in a.rs -->\n   ```sh\n   a\n   ```\n", vec![tested()]),
            ("`make a`<!-- not tested: slow --> or `make b`\n```sh\nc\n```\n", vec![Some(Mark::NotTested), None, None]),
            ("<!-- page tested in a.rs -->\n\n`make a`\n```yaml\nb: 1\n```\n", vec![tested(), tested()]),
            ("<!-- tested in a.rs -->\n```yaml\nb: 1\n```\n```yaml\nc: 1\n```\n", vec![tested(), None]),
            ("<!-- not tested: -->\n```sh\na\n```\n", vec![None]),
        ] {
            let items = parse("a.md", document).expect("a valid document");
            assert_eq!(Vec::from_iter(items.into_iter().map(|item| item.mark)), expected, "{document}");
        }
    }

    #[test]
    fn errors_name_file_and_line() {
        for (document, error) in [
            ("\n```sh\nls\n", "a.md:2: the code block has no end"),
            ("a\n\nb `c\n\nd` e\n", "a.md:3: this paragraph has an odd number of backquotes"),
            ("```sh\nls \\\n```\n", "a.md:2: the command has no end"),
        ] {
            assert_eq!(parse("a.md", document).expect_err(document), error);
        }
    }
}
