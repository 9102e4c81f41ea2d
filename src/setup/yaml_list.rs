//! Edits of a list in the configuration file that keep all other lines and comments.
//!
//! The edits work on lines, and only understand lists in block style. Each result is parsed again, and is refused unless
//! exactly the intended entry has changed. The crate yamlpatch does not fit: it cannot append to a key without entries, and
//! it cannot write the comments of a new entry.

use std::ops::Range;

use serde_json::Value;

use super::text::{indent, items};

/// List whose entries have a key `name`. The value is its JSON pointer.
#[derive(Debug, Clone, Copy)]
pub(super) struct YamlList(&'static str);

/// Parsed content of a file, divided into one list and everything else.
#[derive(PartialEq)]
struct Content {
    entries: Vec<Value>,
    rest: Value,
}

impl YamlList {
    pub const ZONES: YamlList = YamlList("/zones");
    pub const NAME_SERVERS: YamlList = YamlList("/nameServers");
    pub const CLUSTERS: YamlList = YamlList("/clusters");
    pub const CHART_CLUSTERS: YamlList = YamlList("/chart/clusters");

    /// Returns the list's name for messages, such as `chart.clusters`.
    pub fn key(self) -> String {
        self.0.trim_start_matches('/').replace('/', ".")
    }

    /// Returns the entries of this list in a parsed file.
    pub fn entries(self, file: &Value) -> &[Value] {
        file.pointer(self.0).map_or(&[], items)
    }

    /// Returns `text` with `entry` at the end of this list, unless an entry has the same name. `entry` has the lines of one
    /// entry without indentation. Returns `None` if the list cannot be edited.
    pub fn add(self, text: &str, entry: &str) -> Option<String> {
        let new = serde_saphyr::from_str::<Vec<Value>>(entry).ok()?.pop()?;
        let mut expected = self.parse(text)?;
        if expected.entries.iter().any(|existing| existing["name"] == new["name"]) {
            return Some(text.to_owned());
        }
        expected.entries.push(new);

        let mut lines: Vec<&str> = text.lines().collect();
        let block = self.find_block(&lines)?;
        let width = match first_indentation(&lines[block.clone()]) {
            Some(width) => width,
            // The first entry goes two columns to the right of the list's key.
            None => indentation(lines[block.start - 1])? + 2,
        };
        let indented = indent(entry, width);
        lines.splice(block.end..block.end, indented.lines());
        self.join_if_parsed_as(&lines, &expected)
    }

    /// Returns `text` without the entry `name`, if this list has one. Returns `None` if the list cannot be edited.
    pub fn remove(self, text: &str, name: &str) -> Option<String> {
        let mut expected = self.parse(text)?;
        let Some(position) = expected.entries.iter().position(|entry| entry["name"] == name) else {
            return Some(text.to_owned());
        };
        expected.entries.remove(position);

        let mut lines: Vec<&str> = text.lines().collect();
        let block = self.find_block(&lines)?;
        let width = first_indentation(&lines[block.clone()]);
        let entry_starts: Vec<usize> = block.clone().filter(|number| indentation(lines[*number]) == width).collect();
        let first = *entry_starts.get(position)?;
        let next_entry = entry_starts.get(position + 1).copied().unwrap_or(block.end);
        // Comments and empty lines have no indentation. Those before the next entry belong to that entry.
        let last = (first..next_entry).rfind(|number| indentation(lines[*number]).is_some())?;
        lines.drain(first..=last);
        self.join_if_parsed_as(&lines, &expected)
    }

    fn parse(self, text: &str) -> Option<Content> {
        let mut rest: Value = serde_saphyr::from_str(text).ok()?;
        let list = rest.pointer_mut(self.0).map(Value::take).unwrap_or_default();
        Some(Content { entries: items(&list).to_vec(), rest })
    }

    /// Joins the edited lines. Returns `None` unless they parse to the `expected` content.
    fn join_if_parsed_as(self, lines: &[&str], expected: &Content) -> Option<String> {
        let text = lines.join("\n") + "\n";
        (self.parse(&text)? == *expected).then_some(text)
    }

    /// Returns the numbers of the lines that hold the entries. The line before them has the list's key.
    fn find_block(self, lines: &[&str]) -> Option<Range<usize>> {
        let mut block = 0..lines.len();
        for key in self.0.split('/').skip(1) {
            block = find_value(lines, block, key)?;
        }
        Some(block)
    }
}

/// Finds `key` in the mapping that has the lines `mapping`. Returns the lines below the key that belong to its value,
/// without comments at the end.
fn find_value(lines: &[&str], mapping: Range<usize>, key: &str) -> Option<Range<usize>> {
    let width = first_indentation(&lines[mapping.clone()])?;
    let prefix = format!("{:width$}{key}:", "");
    let start = mapping.clone().find(|number| lines[*number].starts_with(&prefix))? + 1;

    let mut end = start;
    for (number, line) in (start..).zip(&lines[start..mapping.end]) {
        let Some(line_width) = indentation(line) else { continue };
        // YAML allows the entries of a list to begin in the column of their key.
        if line_width <= width && !line.trim_start().starts_with("- ") {
            break;
        }
        end = number + 1;
    }
    Some(start..end)
}

/// Returns the indentation of the first line that has content.
fn first_indentation(lines: &[&str]) -> Option<usize> {
    lines.iter().find_map(|line| indentation(line))
}

/// Returns the number of leading spaces, or `None` for an empty line or a comment.
fn indentation(line: &str) -> Option<usize> {
    let content = line.trim_start_matches(' ');
    if content.is_empty() || content.starts_with('#') { None } else { Some(line.len() - content.len()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edits_keep_all_other_lines() {
        for (list, before, entry, after) in [
            ("/a", "a:\n", "  - name: b\n    c: 1\n", "# next\nd: 1\n"),
            ("/a", "a: # mine\n- {name: x}\n", "- name: b\n  c: 1\n", "\nd:\n- 1\n"),
            (
                "/d/a",
                "a: [1]\nd:\n    a:\n      # first\n      - name: x\n",
                "      - name: b\n        c: 1\n",
                "    e: 1\n",
            ),
        ] {
            let without = [before, after].concat();
            let with = [before, entry, after].concat();
            for text in [&without, &with] {
                assert_eq!(YamlList(list).add(text, "- name: b\n  c: 1\n").as_ref(), Some(&with));
                assert_eq!(YamlList(list).remove(text, "b").as_ref(), Some(&without));
            }
        }
        let two = "a:\n- name: b\n  weight: 0\n# of c\n- name: c\n";
        assert_eq!(YamlList("/a").remove(two, "b").unwrap(), "a:\n# of c\n- name: c\n");
    }

    #[test]
    fn edits_that_would_change_anything_else_are_refused() {
        assert_eq!(YamlList("/a").add("a: [{name: x}]\n", "- name: b\n"), None);
        assert_eq!(YamlList("/a").remove("a:\n- {name: b, c: &c 1}\nd: *c\n", "b"), None);
    }
}
