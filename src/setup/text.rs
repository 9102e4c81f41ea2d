//! Values in the text of the configuration file.

use serde_json::Value;
use signpost_core::dns::names::Name;

/// Words that Helm, which reads YAML 1.1, does not take as strings.
const KEYWORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];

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
    let is_keyword = KEYWORDS.contains(&text.to_lowercase().as_str());
    let is_word = text.chars().all(|character| character.is_ascii_alphanumeric() || "-_./+=".contains(character));
    if is_word && text.starts_with(char::is_alphabetic) && !is_keyword { text } else { Value::from(text).to_string() }
}

/// Returns a YAML list of strings on one line.
pub(super) fn flow_list(values: impl IntoIterator<Item: ToString>) -> String {
    let scalars: Vec<String> = values.into_iter().map(scalar).collect();
    format!("[{}]", scalars.join(", "))
}

/// Puts `width` spaces before each line.
pub(super) fn indent(text: &str, width: usize) -> String {
    text.lines().map(|line| format!("{:width$}{line}\n", "")).collect()
}
