//! Names that need an operator's attention, and the sequence in which they came to need it.
//!
//! Only a limited number of names can have an alert each. The newest ones get them, so that old ones such as idle previews
//! never hide an outage.

use std::collections::{BTreeSet, BinaryHeap, HashMap};

use foldhash::fast::FixedState;

use super::census::WholeCluster;
use super::namespaces::NameWriter;
use super::sets::{SetId, resolve};
use super::{AnswerTable, ServiceEntry, hash_key, map};
use crate::ladder::{NameStandings, NameState};
use crate::model::{ClusterId, FederatedKey};

/// State of a name for which it gets an alert of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trouble {
    Down,
    OnLastCluster,
}

impl Trouble {
    pub const ALL: [Trouble; 2] = [Trouble::Down, Trouble::OnLastCluster];
    /// Number of names that get an alert for each trouble.
    pub const MAX_ALERTS: usize = 100;

    pub fn applies_to(self, name: &NameStandings) -> bool {
        match self {
            Trouble::Down => name.state() == Some(NameState::Down),
            Trouble::OnLastCluster => name.is_on_last_cluster(),
        }
    }
}

/// Entries of the name map that are in trouble. A member of a candidate set counts with the newer of its own entry in this log
/// and that of its set.
#[derive(Debug, Default)]
pub(super) struct TroubleLog {
    /// For each [`Trouble`], the hash of each entry's key, with the number of the change that began the trouble.
    entries: [HashMap<u64, u64, FixedState>; 2],
    changes: u64,
}

impl TroubleLog {
    /// Records the new standings of the name or candidate set whose key has this `hash`.
    pub fn record(&mut self, hash: u64, name: &NameStandings) {
        self.changes += 1;
        self.record_as(self.changes, hash, name);
    }

    pub fn record_as_oldest(&mut self, hash: u64, name: &NameStandings) {
        self.record_as(0, hash, name);
    }

    fn record_as(&mut self, change: u64, hash: u64, name: &NameStandings) {
        for (trouble, entries) in Trouble::ALL.into_iter().zip(&mut self.entries) {
            if trouble.applies_to(name) {
                entries.entry(hash).or_insert(change);
            } else {
                entries.remove(&hash);
            }
        }
    }

    /// Makes a name the newest one with a `trouble`, which it must have.
    pub fn renew(&mut self, trouble: Trouble, hash: u64) {
        self.changes += 1;
        self.entries[trouble as usize].insert(hash, self.changes);
    }

    /// Lets a `member` keep the troubles of the candidate `set` that it leaves.
    pub fn leave_set(&mut self, member: u64, set: u64) {
        for entries in &mut self.entries {
            if let Some(&change) = entries.get(&set) {
                let own_change = entries.entry(member).or_default();
                *own_change = change.max(*own_change);
            }
        }
    }

    /// Forgets the `members` of the candidate set with the hash `set`, for each trouble that the set does not have.
    pub fn forget_recovered(&mut self, set: u64, members: &BTreeSet<u64>) {
        for entries in self.entries.iter_mut().filter(|entries| !entries.contains_key(&set)) {
            // Either collection can have a million items, so go through the smaller one.
            if entries.len() < members.len() {
                entries.retain(|hash, _| !members.contains(hash));
            } else {
                for member in members {
                    entries.remove(member);
                }
            }
        }
    }

    /// Forgets a candidate set that has lost its last member.
    pub fn forget(&mut self, set: u64) {
        for entries in &mut self.entries {
            entries.remove(&set);
        }
    }
}

/// Result of a search for names.
struct FoundNames {
    names: Vec<FederatedKey>,
    limit: usize,
    /// Hashes of the entries that were found. A Service has an entry in each of its zones.
    entries: BTreeSet<u64>,
    /// Number of the entries that meet the condition.
    matching: usize,
}

impl FoundNames {
    fn new(limit: usize, matching: usize) -> FoundNames {
        FoundNames { names: Vec::new(), limit, entries: BTreeSet::new(), matching }
    }

    fn is_complete(&self) -> bool {
        self.names.len() >= self.limit || self.entries.len() >= self.matching
    }

    fn add(&mut self, table: &AnswerTable, key: map::NameKey<'_>) {
        self.entries.insert(hash_key(&table.hasher, key));
        if let Some(name) = table.service_key(key)
            && !self.names.contains(&name)
        {
            self.names.push(name);
        }
    }
}

impl NameWriter {
    /// Returns up to `limit` names that have a `trouble`, those that got it last first.
    pub(super) fn newest_names(&self, table: &AnswerTable, trouble: Trouble, limit: usize) -> Vec<FederatedKey> {
        let mut found = FoundNames::new(limit, self.census.count(|name| trouble.applies_to(name)));
        let logged = self.census.troubles.entries[trouble as usize].iter();
        let mut newest = BinaryHeap::from_iter(logged.map(|(hash, change)| (*change, *hash)));
        while !found.is_complete()
            && let Some((_, hash)) = newest.pop()
        {
            let Some(key) = self.map.key_with_hash(hash) else { continue };
            let Some(set) = SetId::of_key(key).and_then(|id| self.sets.by_id.get(&id)) else {
                found.add(table, key);
                continue;
            };
            for member in set.members.iter().filter_map(|hash| self.map.key_with_hash(*hash)) {
                if found.is_complete() {
                    break;
                }
                found.add(table, member);
            }
        }
        found.names
    }

    /// Changes the state of a whole cluster. A drain writes no entry, but can leave names with only their maintenance page.
    pub(super) fn update_cluster(
        &mut self,
        table: &AnswerTable,
        cluster: ClusterId,
        update: impl FnOnce(&mut WholeCluster),
    ) {
        let down = self.census.count(|name| Trouble::Down.applies_to(name));
        self.census.update_cluster(cluster, update);
        if down == self.census.count(|name| Trouble::Down.applies_to(name)) {
            return;
        }
        for entry in self.map.entries() {
            let Some(service) = ServiceEntry::new(resolve(&self.map, entry)) else { continue };
            let standings = self.census.standings(service);
            self.census.troubles.record(hash_key(&table.hasher, map::entry_key(entry)), &standings);
        }
    }

    /// Returns up to `limit` names whose clusters meet a condition, in no particular order.
    pub(super) fn find_names(
        &self,
        table: &AnswerTable,
        limit: usize,
        condition: impl Fn(&NameStandings) -> bool,
    ) -> Vec<FederatedKey> {
        let mut found = FoundNames::new(limit, self.census.count(&condition));
        for entry in self.map.entries() {
            if found.is_complete() {
                break;
            }
            let key = map::entry_key(entry);
            let Some(service) = ServiceEntry::new(resolve(&self.map, entry)) else { continue };
            if SetId::of_key(key).is_none() && condition(&self.census.standings(service)) {
                found.add(table, key);
            }
        }
        found.names
    }
}
