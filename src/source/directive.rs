//! Directives in ConfigMaps: writing them for the `signpost` commands, and parsing those of operators.
//!
//! ```yaml
//! metadata:
//!   name: directive.shop.cart
//!   labels: {signpost.dev/directive: ""}
//! data: {action: drain, service: shop/cart, from: 2026-01-31T18:00:00Z, until: 2026-01-31T20:00:00Z,
//!        over: 10m, reason: a new rack, author: alice}
//! ```
//!
//! `service` can also be a host name, such as `shop.example.com` or `*.apps.example.com`.
//! A directive that is not scheduled has `started` instead of `from`, and does not wait for the reader's clock.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Value, json};
use signpost_core::index::DIRECTIVE_LABEL;
use signpost_core::model::directive::{Directive, DirectiveAction, MAX_DRAIN_DURATION};
use signpost_core::model::{Category, Label, Reason, parse_duration};

use super::problem::Fault;

/// `data` of a directive's ConfigMap.
pub type DirectiveData = BTreeMap<String, String>;

/// Keys that a directive's ConfigMap may have.
pub const KEYS: [&str; 8] = ["action", "service", "from", "started", "until", "over", "reason", "author"];

/// Returns the ConfigMap with the directive. Without a namespace, it is suitable for a manifest file.
pub fn config_map(namespace: Option<&Label>, name: &str, data: &DirectiveData) -> Value {
    let mut metadata = json!({
        "name": name,
        "labels": {"app.kubernetes.io/managed-by": "signpost", DIRECTIVE_LABEL: ""},
    });
    if let Some(namespace) = namespace {
        metadata["namespace"] = json!(namespace.as_str());
    }
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data})
}

/// Returns the start time in `data`, whether it is scheduled or not.
pub fn start(data: &DirectiveData) -> Option<&str> {
    data.get("from").or(data.get("started")).map(String::as_str)
}

/// Parses the ConfigMap's `data`. A single invalid key makes the whole directive invalid.
pub fn read(data: &DirectiveData) -> Result<Directive, Reason> {
    if let Some(key) = data.keys().find(|key| !KEYS.contains(&key.as_str())) {
        let text = format!("is the value of an unknown key (known: {})", KEYS.join(", "));
        return Err(invalid(data, key, Fault::new(Category::Directive, text)));
    }

    let scheduled = read_time(data, "from")?;
    let started = read_time(data, "started")?;
    let until = read_time(data, "until")?;
    let from = scheduled.or(started);
    let has_started = scheduled.is_none() && started.is_some();
    if let (Some(from), Some(until)) = (from, until)
        && until <= from
    {
        return Err(invalid(data, "until", Fault::UNTIL_NOT_AFTER_FROM));
    }

    let duration = read_duration(data)?;
    let action = match (data.get("action").map(String::as_str), duration) {
        (Some("drain"), duration) => DirectiveAction::Drain { duration: duration.unwrap_or_default() },
        (Some("undrain"), Some(duration)) => DirectiveAction::Undrain { duration },
        (Some("undrain"), None) => return Err(invalid(data, "action", Fault::MISSING_OVER)),
        (Some("force-up"), None) => DirectiveAction::ForceUp,
        (Some("force-up"), Some(_)) => return Err(invalid(data, "over", Fault::DURATION_WITHOUT_DRAIN)),
        _ => return Err(invalid(data, "action", Fault::NOT_AN_ACTION)),
    };
    if duration.is_some() && from.is_none() {
        return Err(invalid(data, "over", Fault::MISSING_FROM));
    }

    let service = match data.get("service") {
        None => None,
        Some(text) => Some(text.parse().map_err(|_| invalid(data, "service", Fault::NOT_A_SERVICE))?),
    };
    let reason = text_or_empty(data, "reason").into();
    let author = text_or_empty(data, "author").into();
    Ok(Directive { service, action, from, has_started, until, reason, author })
}

/// Parses the time under `key`, if there is one.
fn read_time(data: &DirectiveData, key: &str) -> Result<Option<Timestamp>, Reason> {
    let Some(text) = data.get(key) else { return Ok(None) };
    match text.parse::<Timestamp>() {
        Ok(time) if time >= Timestamp::UNIX_EPOCH => Ok(Some(time)),
        Ok(_) | Err(_) => Err(invalid(data, key, Fault::NOT_A_TIME)),
    }
}

/// Parses the duration of a gradual drain, if there is one.
fn read_duration(data: &DirectiveData) -> Result<Option<Duration>, Reason> {
    let Some(text) = data.get("over") else { return Ok(None) };
    match parse_duration(text) {
        Some(duration) if (Duration::from_secs(1)..=MAX_DRAIN_DURATION).contains(&duration) => Ok(Some(duration)),
        Some(_) | None => Err(invalid(data, "over", Fault::INVALID_DRAIN_DURATION)),
    }
}

fn text_or_empty<'a>(data: &'a DirectiveData, key: &str) -> &'a str {
    data.get(key).map_or("", String::as_str)
}

/// Returns the problem that the value of `key` has this `fault`.
fn invalid(data: &DirectiveData, key: &str, fault: Fault) -> Reason {
    fault.at(format!("data.{key}"), text_or_empty(data, key))
}
