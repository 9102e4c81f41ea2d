//! Failovers, overloads and recoveries.

use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::model::{FederatedKey, Label, ServiceKey, count_of};

/// Maximum length of [`TrafficEvent::examples`].
pub const MAX_EXAMPLES: usize = 10;
/// Maximum number of names or clusters that the sentence of an event lists.
const MAX_LISTED_NAMES: usize = 3;

/// Change in which one cluster stops or starts serving some names, or in which its overload begins or ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TrafficEvent {
    /// Time at which the first of the names changed.
    pub time: Timestamp,
    pub cluster: Label,
    /// True if the cluster starts serving, or its overload ends.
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
    /// Number of the names that are [down](crate::ladder::NameState::Down) afterwards.
    pub down: usize,
    /// Clusters that serve the names afterwards, sorted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub destinations: Vec<Label>,
    /// Maintenance page that the clients of names that are down get.
    pub maintenance_page: Option<Label>,
    /// Gateway, route or Service of the first name.
    pub object: Option<EventObject>,
    /// Figures of the first name, if the event is about an overload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overload: Option<OverloadFigures>,
}

/// Figures of an overload at the time of its event. They differ slightly between instances.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OverloadFigures {
    /// Load with its basis, such as "load 1.60, 10 of 30 pods ready".
    pub load: Option<String>,
    /// Percentage of the cluster's answers that the destinations take.
    pub moved_percent: u8,
}

/// Kubernetes object that an event concerns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventObject {
    pub kind: String,
    pub namespace: String,
    pub name: String,
}

impl EventObject {
    pub fn of_service(key: &ServiceKey) -> EventObject {
        EventObject { kind: "Service".to_owned(), namespace: key.namespace.to_string(), name: key.name.to_string() }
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
            destinations: Vec::new(),
            maintenance_page: None,
            object: None,
            overload: None,
        }
    }

    pub fn lists_all_names(&self) -> bool {
        self.examples.len() >= self.names
    }

    /// Returns the event's sentence without its subject, the cluster: "stops serving shop/cart: no ready pod; clients go to
    /// oregon".
    pub fn predicate(&self) -> String {
        let names = if self.lists_all_names() && (1..=MAX_LISTED_NAMES).contains(&self.names) {
            Vec::from_iter(self.examples.iter().map(ToString::to_string)).join(", ")
        } else {
            count_of(self.names, "name")
        };
        if let Some(figures) = &self.overload {
            return self.overload_predicate(&names, figures);
        }
        let verb = if self.is_recovery { "starts" } else { "stops" };
        let role = if self.is_standby { " as a standby" } else { "" };
        let error = self.probe_error.as_ref().map(|error| format!(" ({error})")).unwrap_or_default();
        format!("{verb} serving {names}{role}: {}{error}{}{}", self.cause, self.movement(), self.outage())
    }

    /// Returns the predicate for an overload: "is overloaded for shop/cart (load 1.60, 10 of 30 pods ready); 12 % of its
    /// answers go to oregon".
    fn overload_predicate(&self, names: &str, figures: &OverloadFigures) -> String {
        if self.is_recovery {
            return format!("is no longer overloaded for {names}");
        }
        let load = figures.load.as_ref().map(|load| format!(" ({load})")).unwrap_or_default();
        if self.destinations.is_empty() {
            return format!("is overloaded for {names}{load}; no other cluster takes its clients");
        }
        let percent = figures.moved_percent;
        format!("is overloaded for {names}{load}; {percent} % of its answers go to {}", self.listed_destinations())
    }

    fn listed_destinations(&self) -> String {
        let mut clusters =
            Vec::from_iter(self.destinations.iter().take(MAX_LISTED_NAMES).map(Label::as_str)).join(", ");
        if self.destinations.len() > MAX_LISTED_NAMES {
            clusters += &format!(" and {} more", self.destinations.len() - MAX_LISTED_NAMES);
        }
        clusters
    }

    /// Returns the part of the sentence that says where the clients go, if a cluster serves them.
    fn movement(&self) -> String {
        let clusters = self.listed_destinations();
        if self.destinations.is_empty() {
            String::new()
        } else if self.is_standby {
            format!("; clients stay with {clusters}")
        } else if !self.is_recovery && self.destinations.contains(&self.cluster) {
            format!("; no cluster is better, so clients go to {clusters}")
        } else {
            format!("; clients go to {clusters}")
        }
    }

    /// Returns the part of the sentence about the names that are down, if there are any.
    fn outage(&self) -> String {
        let extent = match self.down {
            0 => return String::new(),
            down if down < self.names => format!(" for {down} of them"),
            // Only some of a name's orders, such as a fence, have no cluster.
            _ if !self.destinations.is_empty() => " for some clients".to_owned(),
            _ => String::new(),
        };
        match &self.maintenance_page {
            Some(page) => format!("; no working cluster is left{extent}, so clients get the maintenance page {page}"),
            None => format!("; no working cluster is left{extent}"),
        }
    }
}

/// Writes the event as a sentence without its time.
impl fmt::Display for TrafficEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.cluster, self.predicate())
    }
}
