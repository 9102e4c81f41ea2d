//! Differences between the installed configuration and the file, as lines for the plan.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::setup::text::items;

/// Keys whose values can contain secrets, such as the licence key in the URL of a database. Plans end up in the logs of CI.
const SECRET_KEYS: [&str; 6] = ["url", "files", "extraArgs", "extraEnv", "extraVolumes", "initContainers"];

/// Returns one line for each value that `new` adds, removes or changes. Null and a missing key are the same.
pub fn describe(old: &Value, new: &Value) -> Vec<String> {
    let mut differences = Differences::default();
    differences.compare("", old, new);
    differences.lines
}

#[derive(Default)]
struct Differences {
    lines: Vec<String>,
}

impl Differences {
    fn compare(&mut self, path: &str, old: &Value, new: &Value) {
        if is_same(old, new) {
            return;
        }
        if old.is_object() && new.is_object() {
            self.compare_mappings(path, old, new);
        } else if old.is_array() && new.is_array() {
            self.compare_lists(path, items(old), items(new));
        } else if old.is_null() {
            self.lines.push(format!("+ {path}: {}", without_secrets(new)));
        } else if new.is_null() {
            self.lines.push(format!("- {path}: {}", without_secrets(old)));
        } else {
            self.lines.push(format!("~ {path}: {} -> {}", without_secrets(old), without_secrets(new)));
        }
    }

    fn compare_mappings(&mut self, path: &str, old: &Value, new: &Value) {
        for key in keys_of_both(old, new) {
            let path = if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") };
            if !SECRET_KEYS.contains(&key) {
                self.compare(&path, &old[key], &new[key]);
            } else if !is_same(&old[key], &new[key]) {
                // The keys of `chart.files` are the names of the files.
                let mut names = keys_of_both(&old[key], &new[key]);
                names.retain(|name| !is_same(&old[key][*name], &new[key][*name]));
                let subject = if names.is_empty() { "the value".to_owned() } else { Vec::from_iter(names).join(", ") };
                self.lines.push(format!("~ {path}: {subject} (not shown)"));
            }
        }
    }

    /// Pairs equal entries, and then those with the same `name`. All others are removed or added.
    fn compare_lists(&mut self, path: &str, old: &[Value], new: &[Value]) {
        let mut removed: Vec<&Value> = old.iter().collect();
        let mut changed = Vec::new();
        for entry in new {
            if let Some(position) = removed.iter().position(|former| is_same(former, entry)) {
                removed.remove(position);
            } else {
                changed.push(entry);
            }
        }
        if removed.is_empty() && changed.is_empty() {
            self.lines.push(format!("~ {path}: another order"));
        }
        for entry in changed {
            if let Some(name) = entry["name"].as_str()
                && let Some(position) = removed.iter().position(|former| former["name"] == name)
            {
                self.compare(&format!("{path}[{name}]"), removed.remove(position), entry);
            } else {
                self.compare(path, &Value::Null, entry);
            }
        }
        for entry in removed {
            self.compare(path, entry, &Value::Null);
        }
    }
}

fn keys_of_both<'a>(old: &'a Value, new: &'a Value) -> BTreeSet<&'a str> {
    [old, new].into_iter().filter_map(Value::as_object).flat_map(|mapping| mapping.keys()).map(String::as_str).collect()
}

/// Compares two values, of which one has passed through Helm. Helm writes 1.0 as 1.
fn is_same(old: &Value, new: &Value) -> bool {
    if old.is_object() && new.is_object() {
        keys_of_both(old, new).into_iter().all(|key| is_same(&old[key], &new[key]))
    } else if let (Some(old), Some(new)) = (old.as_array(), new.as_array()) {
        old.len() == new.len() && old.iter().zip(new).all(|(old, new)| is_same(old, new))
    } else if old.is_number() {
        old.as_f64() == new.as_f64()
    } else {
        old == new
    }
}

fn without_secrets(value: &Value) -> Value {
    if let Some(list) = value.as_array() {
        return list.iter().map(without_secrets).collect();
    }
    // A URL under a misspelled key must stay hidden too. The file may not be validated yet.
    if value.as_str().is_some_and(|text| text.contains("://")) {
        return "(not shown)".into();
    }
    let Some(mapping) = value.as_object() else { return value.clone() };
    let mut shown = mapping.clone();
    for (key, value) in &mut shown {
        *value = if SECRET_KEYS.contains(&key.as_str()) { "(not shown)".into() } else { without_secrets(value) };
    }
    shown.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(old: &str, new: &str) -> Vec<String> {
        describe(&serde_saphyr::from_str(old).unwrap(), &serde_saphyr::from_str(new).unwrap())
    }

    #[test]
    fn each_difference_has_a_line() {
        for (old, new, expected) in [
            (
                "clusters: [{name: a}, {name: b, peer: {keys: [new]}}]",
                "clusters: [{name: a}, {name: b, peer: {keys: [revoked, new]}}]",
                r#"+ clusters[b].peer.keys: "revoked""#,
            ),
            ("clusters: [{name: a, weight: 0}]", "clusters: [{name: a}]", "- clusters[a].weight: 0"),
            ("clusters: [{name: a}, {name: b}]", "clusters: [{name: b}]", r#"- clusters: {"name":"a"}"#),
            ("chart: {image: {tag: a}}", "chart: {image: {tag: b}}", r#"~ chart.image.tag: "a" -> "b""#),
            ("order: [a, b]", "order: [b, a]", "~ order: another order"),
            ("{}", "health: {}", "+ health: {}"),
        ] {
            assert_eq!(lines(old, new), [expected]);
        }
        assert!(lines("regions: [{latitude: 40}]", "{regions: [{latitude: 40.0}], nameServers: null}").is_empty());
    }

    #[test]
    fn secrets_are_not_shown() {
        let old = "
location: {databases: [{url: secret-1}]}
chart: {files: {a.tsig: secret-2, same: secret-3}, clusters: [{name: a, extraEnv: [{name: b, value: secret-4}]}]}";
        let changed = lines(old, &old.replace("-1", "-5").replace("-2", "-6").replace("-4", "-7"));
        let expected = [
            "~ chart.clusters[a].extraEnv: the value (not shown)",
            "~ chart.files: a.tsig (not shown)",
            r#"+ location.databases: {"url":"(not shown)"}"#,
            r#"- location.databases: {"url":"(not shown)"}"#,
        ];
        assert_eq!(changed, expected);
        assert_eq!(lines("{}", "URL: https://example.com/?key=secret"), [r#"+ URL: "(not shown)""#]);
        for whole_sections in [lines(old, "{}"), lines("{}", old)] {
            assert_eq!(whole_sections.len(), 2);
            assert!(!whole_sections.concat().contains("secret"), "{whole_sections:?}");
        }
    }
}
