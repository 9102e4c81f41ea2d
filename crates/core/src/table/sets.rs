//! Candidate sets: host names with the same [profile](NameProfile) share one entry.
//!
//! The entry of such a name is only a reference to the entry of its set. All members compile to the same candidates, so
//! compiling any one of them updates all. Routers call this prefix-independent convergence.
//!
//! ```text
//! reference    head with the kind REFERENCE, hash of the set's key (8), name in the set's key (8)
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::entry::REFERENCE;
use super::map::{self, MapWriter, NameKey};
use crate::model::{FederatedKey, HostName, NameProfile};

/// All sets of a table, for its writer.
#[derive(Default)]
pub(super) struct CandidateSets {
    pub by_id: BTreeMap<SetId, CandidateSet>,
    by_profile: BTreeMap<Arc<NameProfile>, SetId>,
    /// Number of the newest set. No number is used twice, so an outdated reference never leads to another set.
    pub last_id: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SetId(pub u64);

/// Host names that share an entry.
pub struct CandidateSet {
    /// Key that stands for all members, see [`HostName::of_set`].
    pub key: FederatedKey,
    profile: Arc<NameProfile>,
    /// Hashes of the members' keys in the name map. The names themselves would need six times the memory.
    pub(super) members: BTreeSet<u64>,
}

impl CandidateSet {
    pub fn member_count(&self) -> usize {
        self.members.len()
    }
}

impl SetId {
    /// Returns the name in the key of the set's entry. It begins with the octet 0, which no other name does.
    pub fn name(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }

    /// Returns the set whose entry has this key, or `None` for the key of a name.
    pub fn of_key(key: NameKey<'_>) -> Option<SetId> {
        let name: [u8; 8] = key.name.try_into().ok()?;
        (name[0] == 0).then(|| SetId(u64::from_be_bytes(name)))
    }

    /// Returns the set to which an entry refers, or `None` if the entry is no reference.
    pub fn of(entry: &[u8]) -> Option<SetId> {
        if entry[1] != REFERENCE {
            return None;
        }
        entry.last_chunk().map(|name| SetId(u64::from_be_bytes(*name)))
    }
}

impl CandidateSets {
    /// Returns the set with this profile, or the number that a new one will get.
    pub fn id_for(&self, profile: &NameProfile) -> SetId {
        self.by_profile.get(profile).copied().unwrap_or(SetId(self.last_id + 1))
    }

    /// Returns the set with this profile. A new one is named after `host`.
    pub fn get_or_create(&mut self, profile: NameProfile, host: &HostName) -> &mut CandidateSet {
        let id = self.id_for(&profile);
        self.by_id.entry(id).or_insert_with(|| {
            let profile = Arc::new(profile);
            self.by_profile.insert(profile.clone(), id);
            self.last_id = id.0;
            CandidateSet { key: HostName::of_set(host, id.0).into(), profile, members: BTreeSet::new() }
        })
    }

    /// Removes the name with the hash `member` from a set. Returns true if this has removed the set too.
    pub fn leave(&mut self, id: SetId, member: u64) -> bool {
        let Some(set) = self.by_id.get_mut(&id) else { return false };
        let was_member = set.members.remove(&member);
        let is_last = was_member && set.members.is_empty();
        if is_last {
            self.by_profile.remove(&set.profile);
            self.by_id.remove(&id);
        }
        is_last
    }
}

/// Encodes the entry of the name `key`, which refers to the entry with the key `set` and its hash.
pub(super) fn encode_reference(key: NameKey<'_>, set_hash: u64, set: NameKey<'_>) -> Vec<u8> {
    let mut octets = Vec::new();
    map::append_head(&mut octets, key, REFERENCE, [0; 2]);
    octets.extend(set_hash.to_le_bytes().iter().chain(set.name));
    octets
}

/// Returns the hash and the key of the entry to which a `reference` leads.
#[inline(always)]
pub(super) fn target(reference: &[u8], zone: u8) -> (u64, NameKey<'_>) {
    let (hash, name) =
        reference.last_chunk::<16>().and_then(|end| end.split_first_chunk()).expect("a reference ends with both");
    (u64::from_le_bytes(*hash), NameKey { zone, name })
}

/// Returns the entry with the candidates of a name: that of its set if `entry` is a reference, otherwise `entry`.
pub(super) fn resolve<'a>(map: &'a MapWriter, entry: &'a [u8]) -> &'a [u8] {
    if entry[1] != REFERENCE {
        return entry;
    }
    let (hash, key) = target(entry, map::entry_key(entry).zone);
    map.get(hash, key).expect("a set exists as long as it has members")
}
