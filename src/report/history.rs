//! Failovers, overloads and recoveries of a period, for `signpost history` and the status page.

use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use signpost_core::control::Control;
use signpost_core::history::TrafficEvent;
use signpost_core::model::{FederatedKey, parse_duration};

use super::explain::claimable_names;
use super::{InspectorClient, names};
use crate::history::History;

/// Selected events of the history.
#[derive(Debug, Serialize, Deserialize)]
pub struct HistoryReport {
    /// Events, oldest first.
    pub events: Vec<ReportedEvent>,
    /// Reason why the stored history cannot be read or written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// Event with its description.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReportedEvent {
    #[serde(flatten)]
    pub event: TrafficEvent,
    /// Words that follow the name of the cluster, such as "stops serving shop/cart: no ready pod".
    pub text: String,
}

/// Query parameters of a request for a [`HistoryReport`]. A missing or empty one selects all events.
#[derive(Debug, Serialize, Deserialize)]
pub struct HistoryRequest {
    /// DNS name or `NAMESPACE/SERVICE`.
    pub name: Option<String>,
    /// Time, or duration before now.
    pub since: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    #[error("since: {0:?} is neither a duration such as 12h nor a time such as 2026-01-31T18:00:00Z")]
    InvalidTime(String),
    #[error("neither the clusters nor the history have {0:?}: give a DNS name or NAMESPACE/SERVICE")]
    UnknownName(String),
}

impl HistoryReport {
    pub async fn find(
        request: HistoryRequest,
        history: &History,
        inspector: &InspectorClient,
    ) -> Result<HistoryReport, HistoryError> {
        let start = match request.since.filter(|text| !text.is_empty()) {
            Some(text) => parse_start(text)?,
            None => Timestamp::MIN,
        };
        let mut events = history.since(start);
        if let Some(name) = request.name.filter(|name| !name.is_empty()) {
            let selected = inspector.inspect(move |state| select(state.control, events, name)).await;
            events = selected.transpose()?.unwrap_or_default();
        }
        let events = events.into_iter().map(|event| ReportedEvent { text: event.predicate(), event }).collect();
        Ok(HistoryReport { events, problem: history.problem() })
    }
}

impl fmt::Display for HistoryReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for ReportedEvent { event, .. } in &self.events {
            // Other accounts can write the ConfigMap, and must not control the operator's terminal.
            writeln!(f, "{:.0}  {}", event.time, event.to_string().replace(char::is_control, " "))?;
        }
        if self.events.is_empty() {
            writeln!(f, "no events")?;
        }
        if let Some(problem) = &self.problem {
            writeln!(f, "warning: the history may be incomplete: {problem}")?;
        }
        Ok(())
    }
}

fn parse_start(text: String) -> Result<Timestamp, HistoryError> {
    match parse_duration(&text) {
        Some(duration) => Ok(Timestamp::now().checked_sub(duration).unwrap_or(Timestamp::MIN)),
        None => text.parse().map_err(|_| HistoryError::InvalidTime(text)),
    }
}

/// Returns the events that may concern `name`. A misspelt name is an error, because "no events" would be reassuring.
fn select(control: &Control, mut events: Vec<TrafficEvent>, name: String) -> Result<Vec<TrafficEvent>, HistoryError> {
    let known_key = possible_keys(control, &name)
        .into_iter()
        .find(|key| control.index().service(key).is_some() || events.iter().any(|event| event.examples.contains(key)));
    let key = known_key.ok_or(HistoryError::UnknownName(name))?;
    // A large event lists only examples of its names, so it may concern any name.
    events.retain(|event| event.examples.contains(&key) || !event.lists_all_names());
    Ok(events)
}

/// Returns the services, host names and wildcards that `name` can stand for, best match first.
fn possible_keys(control: &Control, name: &str) -> Vec<FederatedKey> {
    let Ok(key) = names::parse_key(control.config(), name) else { return Vec::new() };
    let Some(host) = key.as_host() else { return vec![key] };
    let service = control.config().zone_of(host).and_then(|zone| names::enclosing_service(zone, &format!("{host}.")));
    service.into_iter().chain(claimable_names(host.as_str(), false)).collect()
}
