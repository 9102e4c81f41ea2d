//! Bounded list of events, in which a change appears once although several instances report it.

use std::collections::HashSet;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use signpost_core::history::TrafficEvent;
use signpost_core::model::FederatedKey;

/// Approximate size limit of the stored text. A ConfigMap holds 1 MiB, and etcd keeps each version for some minutes.
pub const MAX_BYTES: usize = 256 * 1024;
/// Part of [`MAX_BYTES`] that overloads may fill. They can be frequent, and must not displace the failovers.
const MAX_OVERLOAD_BYTES: usize = MAX_BYTES / 4;
/// Longest time between the reports of two instances about one change. Their probes, steps of load and clocks differ.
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
            let is_first_copy = known.insert((new.process, new.number));
            if is_first_copy && !self.is_reported_by_others(&new) {
                self.0.insert(self.position_after(new.event.time), new);
            }
        }
        self.remove_excess();
    }

    /// Returns the position of the first entry that is later than `time`.
    fn position_after(&self, time: Timestamp) -> usize {
        self.0.partition_point(|entry| entry.event.time <= time)
    }

    /// Keeps the newest entries that fit into [`MAX_OVERLOAD_BYTES`] and [`MAX_BYTES`].
    fn remove_excess(&mut self) {
        let mut overload_bytes: usize = self.0.iter().map(HistoryEntry::overload_size).sum();
        self.0.retain(|entry| {
            let is_excess = entry.event.overload.is_some() && overload_bytes > MAX_OVERLOAD_BYTES;
            overload_bytes -= entry.overload_size();
            !is_excess
        });

        let mut bytes = 0;
        for position in (0..self.0.len()).rev() {
            bytes += self.0[position].size();
            if bytes > MAX_BYTES {
                self.0.drain(..=position);
                return;
            }
        }
    }

    /// Reports whether other processes have reported the change for all names of `new`, possibly in other groups.
    fn is_reported_by_others(&self, new: &HistoryEntry) -> bool {
        let event = &new.event;
        let (by_same_process, by_others): (Vec<&HistoryEntry>, Vec<&HistoryEntry>) =
            self.reports_of_cause(event).into_iter().partition(|entry| entry.process == new.process);

        let are_all_listed = event.lists_all_names()
            && event.examples.iter().all(|name| by_others.iter().any(|entry| entry.event.examples.contains(name)));
        if are_all_listed {
            return !by_others.is_empty();
        }

        // Of a large event, only the number of names is known. The large events of the others must have at least as many
        // names as all events of this process, including the new one.
        let names_of_process =
            by_same_process.iter().map(|entry| entry.event.names).fold(event.names, usize::saturating_add);
        let large_events = by_others.iter().filter(|entry| !entry.event.lists_all_names());
        let names_of_others = large_events.map(|entry| entry.event.names).fold(0, usize::saturating_add);
        names_of_process <= names_of_others
    }

    /// Returns the entries with the cause of `event` that are near to it. An opposite change ends the search, because a
    /// failure after a recovery is a new one.
    fn reports_of_cause(&self, event: &TrafficEvent) -> Vec<&HistoryEntry> {
        let (earlier, later) = self.0.split_at(self.position_after(event.time));
        let earlier = earlier.iter().rev().take_while(|entry| may_be_same_change(&entry.event, event));
        let later = later.iter().take_while(|entry| may_be_same_change(&entry.event, event));
        earlier.chain(later).filter(|entry| has_same_cause(&entry.event, event)).collect()
    }
}

impl HistoryEntry {
    /// Returns the size of an entry about an overload, and 0 for other entries.
    fn overload_size(&self) -> usize {
        if self.event.overload.is_some() { self.size() } else { 0 }
    }

    /// Estimates the length of the entry's line without encoding it.
    fn size(&self) -> usize {
        const KEYS_AND_NUMBERS: usize = 330;
        const OVERLOAD_KEYS: usize = 45;
        let TrafficEvent { cluster, cause, examples, probe_error, object, destinations, maintenance_page, .. } =
            &self.event;
        let names = examples.iter().map(|name| match name {
            FederatedKey::Service(key) => key.namespace.as_str().len() + key.name.as_str().len(),
            FederatedKey::Host(host) => host.as_str().len(),
        });
        let object = object.iter().map(|object| object.kind.len() + object.namespace.len() + object.name.len());
        let texts = [cluster.as_str().len(), cause.len(), probe_error.as_ref().map_or(0, String::len)];
        // Each cluster of the list has quotes and a comma.
        let clusters = destinations.iter().chain(maintenance_page).map(|cluster| cluster.as_str().len() + 3);
        let figures =
            self.event.overload.iter().map(|figures| OVERLOAD_KEYS + figures.load.as_ref().map_or(0, String::len));
        KEYS_AND_NUMBERS + names.chain(object).chain(clusters).chain(figures).chain(texts).sum::<usize>()
    }
}

/// Reports whether two events are near in time, and neither may undo the other.
fn may_be_same_change(a: &TrafficEvent, b: &TrafficEvent) -> bool {
    a.time.duration_since(b.time).abs() <= MAX_REPORT_DISTANCE && !reverses(a, b)
}

/// Reports whether two events concern the same cluster, and both or neither of them an overload.
fn has_same_topic(a: &TrafficEvent, b: &TrafficEvent) -> bool {
    a.cluster == b.cluster && a.overload.is_some() == b.overload.is_some()
}

fn has_same_cause(a: &TrafficEvent, b: &TrafficEvent) -> bool {
    has_same_topic(a, b) && a.is_recovery == b.is_recovery && a.cause == b.cause
}

/// Reports whether one event may undo the other.
fn reverses(a: &TrafficEvent, b: &TrafficEvent) -> bool {
    if !has_same_topic(a, b) || a.is_recovery == b.is_recovery {
        return false;
    }
    // An event that lists only examples may have any name.
    !a.lists_all_names() || !b.lists_all_names() || a.examples.iter().any(|name| b.examples.contains(name))
}
