//! Annotation `signpost.dev/spread`.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::selector::{is_cluster_name, quote};

/// Value of `signpost.dev/spread`: the word `each`, or the weight and limits of each cluster in one of two formats.
///
/// * `{"cluster-1": {"weight": 2}, "*": {"maxReplicas": 5}}`: `*` stands for all clusters that are not listed. The
///   default weight is 1, also for clusters that are not listed if `*` is missing.
/// * `{"clusters": {"cluster-1": {"weight": 2}, "*": {"weight": 1}}}`: value of the annotation
///   `federation.kubernetes.io/replica-set-preferences` of Kubernetes Federation v1, with the same meaning. The default
///   weight is 0: without `*`, clusters that are not listed get no replicas. `rebalance` has no effect, because
///   replicas always move, but only after their successors are ready.
///
/// The keys `clusters` and `rebalance` indicate the second format. It is also necessary for a cluster with such a name.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Spread {
    /// True for the value `each`: every selected cluster gets a complete copy with all replicas.
    pub is_each: bool,
    clusters: BTreeMap<String, ClusterSpread>,
    /// Weight and replica limits of all clusters that the annotation does not list by name.
    others: ClusterSpread,
}

/// Weight and limits of one cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterSpread {
    pub weight: u32,
    pub min_replicas: u32,
    /// Maximum number of replicas in the cluster; `None` means unlimited.
    pub max_replicas: Option<u32>,
}

impl Default for ClusterSpread {
    fn default() -> ClusterSpread {
        ClusterSpread { weight: 1, min_replicas: 0, max_replicas: None }
    }
}

/// Highest number of replicas in Kubernetes.
const MAX_NUMBER: u32 = i32::MAX as u32;

impl Spread {
    /// Returns the weight and limits of a cluster: its own, those of `*`, or the defaults of the format.
    pub fn of(&self, cluster: &str) -> ClusterSpread {
        self.clusters.get(cluster).copied().unwrap_or(self.others)
    }

    /// Returns the names of the listed clusters.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.clusters.keys().map(String::as_str)
    }

    pub(super) fn parse(text: &str) -> Result<Spread, String> {
        if text == "each" {
            return Ok(Spread { is_each: true, ..Spread::default() });
        }
        let value: Value = serde_json::from_str(text)
            .map_err(|error| format!("invalid JSON: {error}; expected `each` or {EXAMPLE}"))?;
        let object =
            value.as_object().ok_or_else(|| format!("{} is not an object; expected {EXAMPLE}", show(&value)))?;
        let is_version_1 = object.contains_key("clusters") || object.contains_key("rebalance");
        let spread = if is_version_1 { Spread::read_version_1(object)? } else { Spread::read(object, 1)? };
        if !spread.clusters.values().chain([&spread.others]).any(ClusterSpread::gets_replicas) {
            return Err("no cluster would get replicas; set a weight above 0".to_owned());
        }
        Ok(spread)
    }

    fn read_version_1(object: &Map<String, Value>) -> Result<Spread, String> {
        for (key, value) in object {
            match key.as_str() {
                "clusters" => {}
                "rebalance" if value.is_boolean() => {}
                "rebalance" => return Err(format!("rebalance is {}; valid values: true, false", show(value))),
                _ => return Err(format!("unknown key {}; valid keys: clusters, rebalance", quote(key))),
            }
        }
        let Some(clusters) = object.get("clusters").and_then(Value::as_object) else {
            return Err(format!("clusters is missing or not an object; expected {EXAMPLE}"));
        };
        Spread::read(clusters, 0)
    }

    fn read(clusters: &Map<String, Value>, default_weight: u32) -> Result<Spread, String> {
        let default = ClusterSpread { weight: default_weight, ..ClusterSpread::default() };
        let mut spread = Spread { others: default, ..Spread::default() };
        for (name, value) in clusters {
            let values = ClusterSpread::read(name, value, default)?;
            if name == "*" {
                spread.others = values;
            } else if is_cluster_name(name) {
                spread.clusters.insert(name.clone(), values);
            } else {
                return Err(format!("{} is not a cluster name; use `*` for all other clusters", quote(name)));
            }
        }
        Ok(spread)
    }
}

const EXAMPLE: &str =
    r#"JSON such as {"cluster-1": {"weight": 2, "minReplicas": 1, "maxReplicas": 5}, "*": {"weight": 1}}"#;

impl ClusterSpread {
    /// Reports whether these values let the cluster have any replica.
    pub fn gets_replicas(&self) -> bool {
        self.max_replicas != Some(0) && (self.weight > 0 || self.min_replicas > 0)
    }

    fn read(cluster: &str, value: &Value, default: ClusterSpread) -> Result<ClusterSpread, String> {
        let cluster = quote(cluster);
        let object = value.as_object().ok_or_else(|| format!("{cluster} is {}; expected {EXAMPLE}", show(value)))?;
        let mut spread = default;
        for (key, value) in object {
            match key.as_str() {
                "weight" => spread.weight = read_number(&cluster, key, value)?,
                "minReplicas" => spread.min_replicas = read_number(&cluster, key, value)?,
                "maxReplicas" if value.is_null() => spread.max_replicas = None,
                "maxReplicas" => spread.max_replicas = Some(read_number(&cluster, key, value)?),
                _ => {
                    let key = quote(key);
                    return Err(format!(
                        "unknown key {key} of {cluster}; valid keys: weight, minReplicas, maxReplicas"
                    ));
                }
            }
        }
        match spread.max_replicas {
            Some(max) if max < spread.min_replicas => {
                Err(format!("minReplicas of {cluster} is {}, above its maxReplicas {max}", spread.min_replicas))
            }
            _ => Ok(spread),
        }
    }
}

/// Reads the `value` of a weight or limit. `cluster` and `key` name it in the error.
fn read_number(cluster: &str, key: &str, value: &Value) -> Result<u32, String> {
    match value.as_u64().and_then(|number| u32::try_from(number).ok()) {
        Some(number) if number <= MAX_NUMBER => Ok(number),
        Some(_) | None => {
            Err(format!("{key} of {cluster} is {}; expected a whole number from 0 to {MAX_NUMBER}", show(value)))
        }
    }
}

/// Formats a JSON value for a message.
fn show(value: &Value) -> String {
    match value {
        Value::String(text) => quote(text),
        Value::Array(_) => "a list".to_owned(),
        Value::Object(_) => "an object".to_owned(),
        Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}
