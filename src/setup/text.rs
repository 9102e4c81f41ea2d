//! Text of the configuration file: new values, and edits of lists that keep the user's lines and comments.

use std::ops::Range;

use serde_json::Value;
use signpost_core::dns::names::Name;

/// Returns `text` with `entry` in the list at a JSON pointer such as `/chart/clusters`, unless the list has an entry with
/// the same `name`. `entry` has the lines of one item without indentation. Returns `None` if the list is not in block style.
pub(super) fn with_entry(text: &str, list: &str, entry: &str) -> Option<String> {
    let item = serde_saphyr::from_str::<Vec<Value>>(entry).ok()?.pop()?;
    let (rest, mut items) = parse(text, list)?;
    if items.iter().any(|other| other["name"] == item["name"]) {
        return Some(text.to_owned());
    }
    items.push(item);
    let mut lines = Vec::from_iter(text.lines().map(str::to_owned));
    let block = find_block(&lines, list)?;
    let first = lines[block.clone()].iter().find_map(|line| indentation(line));
    let width = first.or(indentation(&lines[block.start - 1]).map(|width| width + 2))?;
    lines.splice(block.end..block.end, entry.lines().map(|line| format!("{:width$}{line}", "")));
    Some(lines.join("\n") + "\n").filter(|edited| parse(edited, list) == Some((rest, items)))
}

/// Returns `text` without the entry `name` in a list. Returns `None` if the list is not in block style.
pub(super) fn without_entry(text: &str, list: &str, name: &str) -> Option<String> {
    let (rest, mut items) = parse(text, list)?;
    let Some(position) = items.iter().position(|item| item["name"] == name) else { return Some(text.to_owned()) };
    items.remove(position);
    let mut lines = Vec::from_iter(text.lines().map(str::to_owned));
    let block = find_block(&lines, list)?;
    let width = lines[block.clone()].iter().find_map(|line| indentation(line));
    let mut starts = block.clone().filter(|at| indentation(&lines[*at]) == width).skip(position);
    let start = starts.next()?;
    let next = starts.next().unwrap_or(block.end);
    let last = (start..next).rfind(|at| indentation(&lines[*at]).is_some())?;
    lines.drain(start..=last);
    Some(lines.join("\n") + "\n").filter(|edited| parse(edited, list) == Some((rest, items)))
}

/// Returns the content of a file without a list, and the items of that list.
fn parse(text: &str, list: &str) -> Option<(Value, Vec<Value>)> {
    let mut root: Value = serde_saphyr::from_str(text).ok()?;
    let items = root.pointer_mut(list).map(Value::take).unwrap_or_default();
    Some((root, items.as_array().cloned().unwrap_or_default()))
}

/// Returns the numbers of the lines below the key at `pointer`, without comments at the end.
fn find_block(lines: &[String], pointer: &str) -> Option<Range<usize>> {
    pointer.split('/').skip(1).try_fold(0..lines.len(), |outer, key| {
        let mut content = outer.filter_map(|at| Some((at, indentation(&lines[at])?))).peekable();
        let width = content.peek()?.1;
        let (head, _) =
            content.find(|(at, own)| *own == width && lines[*at][width..].starts_with(&format!("{key}:")))?;
        let inner = content.take_while(|(at, own)| *own > width || lines[*at].trim_start().starts_with("- "));
        Some(head + 1..inner.last().map_or(head, |(at, _)| at) + 1)
    })
}

/// Returns the number of leading spaces, or `None` for an empty line or a comment.
fn indentation(line: &str) -> Option<usize> {
    line.find(|c| c != ' ').filter(|at| !line[*at..].starts_with('#'))
}

/// Returns the items of a list. Other values have none.
pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Returns a domain name without its final dot.
pub(super) fn domain(name: &Name) -> String {
    name.to_string().trim_end_matches('.').to_owned()
}

/// Returns a YAML string. It has quotes unless Helm is sure to read it as this text.
pub(super) fn scalar(value: impl ToString) -> String {
    let text = value.to_string();
    let is_keyword = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"].contains(&&*text.to_lowercase());
    let is_word = text.chars().all(|c| c.is_ascii_alphanumeric() || "-_./+=".contains(c));
    if is_word && text.starts_with(char::is_alphabetic) && !is_keyword { text } else { Value::from(text).to_string() }
}

pub(super) fn list(values: impl IntoIterator<Item: ToString>) -> String {
    format!("[{}]", values.into_iter().map(scalar).collect::<Vec<_>>().join(", "))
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
                assert_eq!(with_entry(text, list, "- name: b\n  c: 1\n").as_ref(), Some(&with));
                assert_eq!(without_entry(text, list, "b").as_ref(), Some(&without));
            }
        }
        let two = "a:\n- name: b\n  weight: 0\n# of c\n- name: c\n";
        assert_eq!(without_entry(two, "/a", "b").unwrap(), "a:\n# of c\n- name: c\n");
    }

    #[test]
    fn edits_that_would_change_anything_else_are_refused() {
        assert_eq!(with_entry("a: [{name: x}]\n", "/a", "- name: b\n"), None);
        assert_eq!(without_entry("a:\n- {name: b, c: &c 1}\nd: *c\n", "/a", "b"), None);
    }
}
