//! Bounded list of events, in which a change appears once although several instances report it.

use std::collections::HashSet;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use signpost_core::history::TrafficEvent;
use signpost_core::model::FederatedKey;

/// Approximate size limit of the stored text. A ConfigMap holds 1 MiB, and etcd keeps each version for some minutes.
pub const MAX_BYTES: usize = 256 * 1024;
/// Longest time between the reports of two instances about one change. Their probes and clocks differ.
const MAX_REPORT_DISTANCE: SignedDuration = SignedDuration::from_secs(60);

/// Entries in the order of their times. The oldest are removed beyond [`MAX_BYTES`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HistoryEntries(Vec<HistoryEntry>);

/// Event with its origin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryEntry {
    pub process: u32,
    /// Position among the events of the process, from 1.
    pub number: u64,
    pub event: TrafficEvent,
}

impl HistoryEntries {
    /// Parses one JSON object per line. A damaged line is skipped, so that the others survive.
    pub fn parse(text: &str) -> HistoryEntries {
        let mut entries: Vec<HistoryEntry> = text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        entries.sort_by_key(|entry| entry.event.time);
        HistoryEntries(entries)
    }

    pub fn to_text(&self) -> String {
        self.0.iter().map(|entry| serde_json::to_string(entry).expect("an entry contains no map") + "\n").collect()
    }

    pub fn into_vec(self) -> Vec<HistoryEntry> {
        self.0
    }

    pub fn since(&self, start: Timestamp) -> &[HistoryEntry] {
        &self.0[self.0.partition_point(|entry| entry.event.time < start)..]
    }

    /// Adds the entries that report something new.
    pub fn add(&mut self, entries: impl IntoIterator<Item = HistoryEntry>) {
        let mut known: HashSet<(u32, u64)> = self.0.iter().map(|entry| (entry.process, entry.number)).collect();
        for new in entries {
            if known.insert((new.process, new.number)) && !self.is_reported_by_others(&new) {
                self.0.insert(self.0.partition_point(|entry| entry.event.time <= new.event.time), new);
            }
        }
        let mut bytes = 0;
        let last_excess = self.0.iter().rposition(|entry| {
            bytes += entry.size();
            bytes > MAX_BYTES
        });
        self.0.drain(..last_excess.map_or(0, |last| last + 1));
    }

    /// Reports whether other processes have reported the change for all names of `new`, possibly in other groups.
    fn is_reported_by_others(&self, new: &HistoryEntry) -> bool {
        let event = &new.event;
        let reports = self.reports_of_cause(&new.event);
        let others = || reports.iter().filter(|entry| entry.process != new.process).map(|entry| &entry.event);
        let is_listed = |name| others().any(|other| other.examples.contains(name));
        if event.lists_all_names() && event.examples.iter().all(is_listed) {
            return others().next().is_some();
        }
        // Of a large event, only the number of names is known.
        let own = reports.iter().filter(|entry| entry.process == new.process).map(|entry| entry.event.names);
        let large = others().filter(|other| !other.lists_all_names()).map(|other| other.names);
        own.fold(event.names, usize::saturating_add) <= large.fold(0, usize::saturating_add)
    }

    /// Returns the entries with the cause of `event` that are near to it. An opposite change ends the search, because a
    /// failure after a recovery is a new one.
    fn reports_of_cause(&self, event: &TrafficEvent) -> Vec<&HistoryEntry> {
        let is_near = |entry: &&HistoryEntry| {
            entry.event.time.duration_since(event.time).abs() <= MAX_REPORT_DISTANCE && !reverses(&entry.event, event)
        };
        let has_cause = |HistoryEntry { event: other, .. }: &&HistoryEntry| {
            other.cluster == event.cluster && other.is_recovery == event.is_recovery && other.cause == event.cause
        };
        let (earlier, later) = self.0.split_at(self.0.partition_point(|entry| entry.event.time <= event.time));
        earlier.iter().rev().take_while(is_near).chain(later.iter().take_while(is_near)).filter(has_cause).collect()
    }
}

impl HistoryEntry {
    /// Estimates the length of the entry's line without encoding it.
    fn size(&self) -> usize {
        const KEYS_AND_NUMBERS: usize = 280;
        let TrafficEvent { cluster, cause, examples, probe_error, object, .. } = &self.event;
        let names = examples.iter().map(|name| match name {
            FederatedKey::Service(key) => key.namespace.as_str().len() + key.name.as_str().len(),
            FederatedKey::Host(host) => host.as_str().len(),
        });
        let object = object.iter().map(|object| object.kind.len() + object.namespace.len() + object.name.len());
        let texts = [cluster.as_str().len(), cause.len(), probe_error.as_ref().map_or(0, String::len)];
        KEYS_AND_NUMBERS + names.chain(object).chain(texts).sum::<usize>()
    }
}

/// Reports whether one event may undo the other.
fn reverses(a: &TrafficEvent, b: &TrafficEvent) -> bool {
    let may_share_names =
        || !a.lists_all_names() || !b.lists_all_names() || a.examples.iter().any(|name| b.examples.contains(name));
    a.cluster == b.cluster && a.is_recovery != b.is_recovery && may_share_names()
}
