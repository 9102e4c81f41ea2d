//! The list `status.conditions`.

use jiff::Timestamp;
use serde_json::{Value, json};
use signpost_core::text::clip;

use crate::model::Kind;

/// Maximum length in bytes of the cluster list in a status condition's message, excluding the count of omitted clusters.
pub const MAX_LIST_LENGTH: usize = 2000;

/// Longest text about one cluster in the message of a condition, in bytes. Messages of admission plugins can
/// contain whole objects.
const MAX_ENTRY_LENGTH: usize = 500;

/// Kubernetes status condition without its timestamps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusCondition {
    /// Field `type`.
    pub name: &'static str,
    /// `True`, `False` or `Unknown`.
    pub status: &'static str,
    pub reason: String,
    pub message: String,
}

impl StatusCondition {
    pub fn new(name: &'static str, status: &'static str, reason: &str, message: String) -> StatusCondition {
        StatusCondition { name, status, reason: reason.to_owned(), message }
    }
}

/// Conditions of an object in the order of the API, including those of other writers.
pub struct StatusConditions {
    list: Vec<Value>,
    /// True for Deployments, whose conditions have a `lastUpdateTime`.
    has_update_time: bool,
    /// Current time in the format of the API, which has no fractions of seconds.
    now: String,
}

impl StatusConditions {
    /// Reads the conditions from `status` of an object.
    pub fn new(kind: Kind, status: &Value, now: Timestamp) -> StatusConditions {
        StatusConditions {
            list: status["conditions"].as_array().cloned().unwrap_or_default(),
            has_update_time: kind == Kind::Deployment,
            now: now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
        }
    }

    /// Returns the reason of a condition.
    pub fn reason(&self, name: &str) -> Option<&str> {
        self.list.iter().find(|condition| condition["type"] == name)?["reason"].as_str()
    }

    /// Adds or replaces a condition. If the condition is unchanged, its timestamps are kept.
    pub fn set(&mut self, condition: StatusCondition) {
        let StatusCondition { name, status, reason, message } = condition;
        let index = self.list.iter().position(|old| old["type"] == name);
        let old = index.map_or(&Value::Null, |index| &self.list[index]);
        if old["status"] == status && old["reason"] == *reason && old["message"] == *message {
            return;
        }
        let is_transition = old["status"] != status || old["lastTransitionTime"].is_null();
        let transition = if is_transition { json!(self.now) } else { old["lastTransitionTime"].clone() };
        let mut new = json!({
            "type": name, "status": status, "reason": reason, "message": message, "lastTransitionTime": transition,
        });
        if self.has_update_time {
            new["lastUpdateTime"] = json!(self.now);
        }
        match index {
            Some(index) => self.list[index] = new,
            None => self.list.push(new),
        }
    }

    pub fn remove(&mut self, name: &str) {
        self.list.retain(|condition| condition["type"] != name);
    }

    pub fn into_value(self) -> Value {
        Value::Array(self.list)
    }
}

/// Joins texts about clusters. Limits the length of each text and of the result, and adds the number of omitted
/// clusters.
pub fn join(entries: impl IntoIterator<Item = String>, separator: &str) -> String {
    let mut list = String::new();
    let mut omitted = 0;
    for entry in entries {
        let entry = clip(&entry, MAX_ENTRY_LENGTH);
        if omitted > 0 || list.len() + separator.len() + entry.len() > MAX_LIST_LENGTH {
            omitted += 1;
            continue;
        }
        if !list.is_empty() {
            list.push_str(separator);
        }
        list.push_str(&entry);
    }
    if omitted > 0 {
        list.push_str(&format!("{separator}and {omitted} more"));
    }
    list
}
