//! Annotation `signpost.dev/clusters`.

use signpost_core::text::{MAX_QUOTED, clip};

use crate::model::ClusterLabels;

/// Value of `signpost.dev/clusters`. If all items between the commas are cluster names (DNS labels), the value is a
/// list of clusters. Otherwise, it is a label selector as in `kubectl get --selector`:
///
/// | value | selected clusters |
/// |---|---|
/// | `*` | all |
/// | `cluster-1,cluster-2` | these two |
/// | `region=eu,tier!=test` | region is `eu`, and tier is missing or not `test` |
/// | `region in (eu, us),tier notin (test)` | region is `eu` or `us`, and tier is missing or not `test` |
/// | `example.com/gpu` | have this label with any value |
/// | `!gpu` | do not have this label |
///
/// Two values are errors, although they are valid selectors in Kubernetes: `Cluster-1` and `cluster-1,region=eu`. They
/// would require a label with the key `cluster-1`, and the object would disappear from all clusters. Therefore, only
/// a key with a prefix can stand alone.
#[derive(Debug, Clone, PartialEq)]
pub enum ClusterSelector {
    All,
    Names(Vec<String>),
    /// Label selector: a cluster is selected if its labels meet all of these requirements.
    Labels(Vec<ClusterRequirement>),
}

/// Condition on one label of a cluster.
#[derive(Debug, Clone, PartialEq)]
pub enum ClusterRequirement {
    /// `key=value` or `key in (value, ...)`
    In(String, Vec<String>),
    /// `key!=value` or `key notin (value, ...)`; also met without the label.
    NotIn(String, Vec<String>),
    /// `prefix/key`: the cluster has this label, with any value.
    Exists(String),
    /// `!key`: the cluster does not have this label.
    Missing(String),
}

const SYNTAX: &str = "expected cluster names such as `cluster-1,cluster-2`, a label selector such as `region=eu` or \
                      `region in (eu, us)`, or `*` for all clusters";

impl ClusterSelector {
    pub(super) fn parse(text: &str) -> Result<ClusterSelector, String> {
        let items = split_items(text);
        if items == ["*"] {
            return Ok(ClusterSelector::All);
        }
        if items.contains(&"") {
            return Err(format!("{} has an empty item; {SYNTAX}", quote(text)));
        }
        let (names, others): (Vec<&str>, Vec<&str>) = items.into_iter().partition(|item| is_cluster_name(item));
        if others.is_empty() {
            return Ok(ClusterSelector::Names(names.into_iter().map(str::to_owned).collect()));
        }

        let mut requirements = Vec::new();
        for item in others {
            match ClusterRequirement::parse(item) {
                Some(requirement) => requirements.push(requirement),
                None => return Err(format!("{} is invalid; {SYNTAX}", quote(item))),
            }
        }
        match names.first() {
            Some(name) => Err(format!(
                "{} combines the cluster name {name} with label requirements; use only one of them. If {name} is a \
                 label, list its values: `{name} in (a, b)`",
                quote(text)
            )),
            None => Ok(ClusterSelector::Labels(requirements)),
        }
    }

    pub(super) fn selects(&self, cluster: &str, labels: &ClusterLabels) -> bool {
        match self {
            ClusterSelector::All => true,
            ClusterSelector::Names(names) => names.iter().any(|name| name == cluster),
            ClusterSelector::Labels(requirements) => requirements.iter().all(|requirement| match requirement {
                ClusterRequirement::In(key, values) => labels.get(key).is_some_and(|value| values.contains(value)),
                ClusterRequirement::NotIn(key, values) => labels.get(key).is_none_or(|value| !values.contains(value)),
                ClusterRequirement::Exists(key) => labels.contains_key(key),
                ClusterRequirement::Missing(key) => !labels.contains_key(key),
            }),
        }
    }

    /// Returns the cluster names; none for a label selector.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        let names = match self {
            ClusterSelector::Names(names) => names.as_slice(),
            ClusterSelector::All | ClusterSelector::Labels(_) => &[],
        };
        names.iter().map(String::as_str)
    }
}

impl ClusterRequirement {
    fn parse(item: &str) -> Option<ClusterRequirement> {
        if let Some(missing) = item.strip_prefix('!') {
            return Some(ClusterRequirement::Missing(parse_key(missing)?));
        }

        // `key in (a, b)` or `key notin (a, b)`
        if let Some(list) = item.strip_suffix(')') {
            let (before, list) = list.split_once('(')?;
            let (name, operator) = before.trim_end().rsplit_once(char::is_whitespace)?;
            let values: Vec<String> = list.split(',').map(|value| value.trim().to_owned()).collect();
            if !values.iter().all(|value| is_name(value)) {
                return None;
            }
            return match operator {
                "in" => Some(ClusterRequirement::In(parse_key(name)?, values)),
                "notin" => Some(ClusterRequirement::NotIn(parse_key(name)?, values)),
                _ => None,
            };
        }

        let Some((name, value)) = item.split_once('=') else {
            // A key without a prefix is more likely a misspelt cluster name.
            return if item.contains('/') { parse_key(item).map(ClusterRequirement::Exists) } else { None };
        };

        // `key=value`, `key==value` or `key!=value`
        let value = value.strip_prefix('=').unwrap_or(value).trim();
        if !value.is_empty() && !is_name(value) {
            return None;
        }
        let values = vec![value.to_owned()];
        match name.strip_suffix('!') {
            Some(name) => Some(ClusterRequirement::NotIn(parse_key(name)?, values)),
            None => Some(ClusterRequirement::In(parse_key(name)?, values)),
        }
    }
}

/// Returns the label key in `text` without the white space around it, or `None` if it is invalid.
fn parse_key(text: &str) -> Option<String> {
    let key = text.trim();
    is_label_key(key).then(|| key.to_owned())
}

/// Splits a text at the commas outside parentheses.
fn split_items(text: &str) -> Vec<&str> {
    let mut items = Vec::new();
    let mut start = 0;
    let mut is_in_list = false;
    for (position, character) in text.char_indices() {
        match character {
            '(' => is_in_list = true,
            ')' => is_in_list = false,
            ',' if !is_in_list => {
                items.push(text[start..position].trim());
                start = position + 1;
            }
            _ => {}
        }
    }
    items.push(text[start..].trim());
    items
}

/// Reports whether the text is a lower-case DNS label, as all cluster names are.
pub(super) fn is_cluster_name(text: &str) -> bool {
    is_name(text) && text.bytes().all(|octet| matches!(octet, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

/// Reports whether the text is a valid key of a Kubernetes label, such as `region` or `topology.kubernetes.io/region`.
fn is_label_key(text: &str) -> bool {
    match text.split_once('/') {
        Some((prefix, name)) => prefix.len() <= 253 && prefix.split('.').all(is_cluster_name) && is_name(name),
        None => is_name(text),
    }
}

/// Reports whether the text is a valid non-empty label value. The same rule applies to a label key after its `prefix/`.
fn is_name(text: &str) -> bool {
    let octets = text.as_bytes();
    octets.len() <= 63
        && octets.first().is_some_and(u8::is_ascii_alphanumeric)
        && octets.last().is_some_and(u8::is_ascii_alphanumeric)
        && octets.iter().all(|octet| octet.is_ascii_alphanumeric() || matches!(octet, b'-' | b'_' | b'.'))
}

/// Quotes a user's text for an error message.
pub(super) fn quote(text: &str) -> String {
    format!("{:?}", clip(text, MAX_QUOTED))
}
