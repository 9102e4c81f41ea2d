//! Failovers and recoveries, and the states in which they leave the names.

use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::model::{FederatedKey, Label, count_of};

/// Maximum length of [`TrafficEvent::examples`].
pub const MAX_EXAMPLES: usize = 10;
/// Maximum number of names that the sentence of an event lists.
const MAX_LISTED_NAMES: usize = 3;

/// Change in which one cluster stops or starts serving some names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TrafficEvent {
    /// Time at which the first of the names changed.
    pub time: Timestamp,
    pub cluster: Label,
    /// True if the cluster starts serving.
    pub is_recovery: bool,
    /// True if an earlier group of the order serves all the names, so that no traffic moves.
    pub is_standby: bool,
    /// Cause, such as "no ready pod" or "drained by alice: new rack". All instances give the same one.
    pub cause: String,
    /// Error that the probe of this instance got, such as "connection refused".
    pub probe_error: Option<String>,
    /// Number of names.
    pub names: usize,
    /// Some or all of the names. A change of a whole cluster may have none.
    pub examples: Vec<FederatedKey>,
    /// Number of the names that are [down](NameState::Down) afterwards.
    pub down: usize,
    /// Gateway, route or Service of the first name.
    pub object: Option<EventObject>,
}

/// Kubernetes object that an event concerns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventObject {
    pub kind: String,
    pub namespace: String,
    pub name: String,
}

/// State of a name as a whole, worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NameState {
    /// No cluster works, not even a drained one.
    Down,
    /// A cluster that would get traffic has failed or is drained, and another one has taken over.
    FailedOver,
    Serving,
}

impl NameState {
    pub const ALL: [NameState; 3] = [NameState::Down, NameState::FailedOver, NameState::Serving];

    pub fn label(self) -> &'static str {
        match self {
            NameState::Down => "down",
            NameState::FailedOver => "failed_over",
            NameState::Serving => "serving",
        }
    }
}

impl TrafficEvent {
    /// Returns an event without names.
    pub fn new(time: Timestamp, cluster: Label, is_recovery: bool, cause: &str) -> TrafficEvent {
        TrafficEvent {
            time,
            cluster,
            is_recovery,
            is_standby: false,
            cause: cause.to_owned(),
            probe_error: None,
            names: 0,
            examples: Vec::new(),
            down: 0,
            object: None,
        }
    }

    pub fn lists_all_names(&self) -> bool {
        self.examples.len() >= self.names
    }

    /// Returns the event's sentence without its subject, the cluster: "stops serving shop/cart: no ready pod".
    pub fn predicate(&self) -> String {
        let names = if self.lists_all_names() && self.names <= MAX_LISTED_NAMES {
            Vec::from_iter(self.examples.iter().map(ToString::to_string)).join(", ")
        } else {
            count_of(self.names, "name")
        };
        let verb = if self.is_recovery { "starts" } else { "stops" };
        let role = if self.is_standby { " as a standby" } else { "" };
        let error = self.probe_error.as_ref().map(|error| format!(" ({error})")).unwrap_or_default();
        let outage = match self.down {
            0 => String::new(),
            down if down == self.names => "; no working cluster is left".to_owned(),
            down => format!("; no working cluster is left for {down} of them"),
        };
        format!("{verb} serving {names}{role}: {}{error}{outage}", self.cause)
    }
}

/// Writes the event as a sentence without its time.
impl fmt::Display for TrafficEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.cluster, self.predicate())
    }
}
