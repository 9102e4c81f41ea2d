//! Entries of namespaces. A namespace exists in a view while one of its services does (RFC 8020).
//!
//! The names between a host name and the apex have entries of the same kind. Such a name can also be a host name itself,
//! so its key is the absolute name, which differs from all other keys by its root label.

use std::collections::HashMap;

use foldhash::fast::FixedState;

use super::census::ChangedEntry;
use super::entry::{NAMESPACE, flag};
use super::map::NameKey;
use super::sets::{CandidateSets, SetId, encode_reference, resolve};
use super::{AnswerTable, Census, ServiceEntry, hash_key, map};
use crate::dns::names::NameLabels;
use crate::model::{FederatedKey, HostName, NameProfile};

/// Writer of the hash map from DNS names to services and namespaces. It also counts the services of each namespace.
pub(super) struct NameWriter {
    pub(super) map: map::MapWriter,
    pub(super) census: Census,
    pub(super) sets: CandidateSets,
    /// For each zone and namespace, the number of services that are visible in each view.
    pub(super) namespaces: Vec<HashMap<Box<[u8]>, Vec<u32>, FixedState>>,
}

impl NameWriter {
    /// Inserts or replaces the entry of a service. `after` contains the views in which the new entry is
    /// visible.
    pub(super) fn insert(&mut self, table: &AnswerTable, hash: u64, new_entry: &[u8], after: &ViewSet) {
        let key = map::entry_key(new_entry);
        let old = self.map.get(hash, key);
        // A repeated list mostly returns unchanged objects.
        if old == Some(new_entry) {
            return;
        }
        let old_set = old.and_then(SetId::of);
        if let Some(set) = old_set {
            self.census.troubles.leave_set(hash, hash_key(&table.hasher, NameKey { name: &set.name(), ..key }));
        }
        let old = old.map(|old| resolve(&self.map, old));
        let before = old.map(|old| table.visible_in(old)).unwrap_or_default();
        let old = old.and_then(ServiceEntry::new);
        let new = ServiceEntry::new(resolve(&self.map, new_entry));
        self.census.record(ChangedEntry { hash, names: 1, old, new }, || table.service_key(key));
        // The namespace must exist before its first service and until its last one is removed.
        self.update_parents(table, key, after, &before, 1);
        self.map.insert(hash, new_entry);
        self.update_parents(table, key, &before, after, -1);
        self.leave_set(table, old_set, hash, key.zone);
    }

    /// Stores `set_entry` for all names with this profile, and makes the host name with `key` one of them.
    pub(super) fn insert_shared(
        &mut self,
        table: &AnswerTable,
        (host, profile): (&HostName, NameProfile),
        key: NameKey<'_>,
        set_entry: &[u8],
    ) {
        let set = self.sets.get_or_create(profile, host);
        let set_key = map::entry_key(set_entry);
        let hash = hash_key(&table.hasher, key);
        let set_hash = hash_key(&table.hasher, set_key);
        let old = self.map.get(set_hash, set_key);
        if old != Some(set_entry) {
            let old = old.and_then(ServiceEntry::new);
            let changed =
                ChangedEntry { hash: set_hash, names: set.members.len(), old, new: ServiceEntry::new(set_entry) };
            self.census.record(changed, || Some(set.key.clone()));
            self.census.troubles.forget_recovered(set_hash, &set.members);
            // A gateway is visible in all views, so the parents of the other members stay the same.
            self.map.insert(set_hash, set_entry);
        }
        set.members.insert(hash);
        self.insert(table, hash, &encode_reference(key, set_hash, set_key), &table.visible_in(set_entry));
    }

    /// Removes a name from the set to which it no longer refers, and the entry of the set with its last member.
    fn leave_set(&mut self, table: &AnswerTable, set: Option<SetId>, member: u64, zone: u8) {
        let Some(set) = set else { return };
        let was_last_member = self.sets.leave(set, member);
        if was_last_member {
            let key = NameKey { zone, name: &set.name() };
            let hash = hash_key(&table.hasher, key);
            self.map.remove(hash, key);
            self.census.troubles.forget(hash);
        }
    }

    pub(super) fn remove(&mut self, table: &AnswerTable, hash: u64, key: NameKey<'_>) {
        let Some(entry) = self.map.get(hash, key).filter(|entry| ServiceEntry::new(entry).is_some()) else { return };
        let set = SetId::of(entry);
        let entry = resolve(&self.map, entry);
        let before = table.visible_in(entry);
        self.census.record(ChangedEntry { hash, names: 1, old: ServiceEntry::new(entry), new: None }, || {
            table.service_key(key)
        });
        self.map.remove(hash, key);
        self.update_parents(table, key, &before, &ViewSet::default(), -1);
        self.leave_set(table, set, hash, key.zone);
    }

    /// Adds `change` to the service counts of each name between the service `key` and the zone apex, such as its namespace.
    fn update_parents(
        &mut self,
        table: &AnswerTable,
        key: NameKey<'_>,
        views: &ViewSet,
        except: &ViewSet,
        change: i32,
    ) {
        if views.is_subset(except) {
            return;
        }
        let zone = &table.zones[usize::from(key.zone)];
        if !zone.has_hosts() {
            return self.update_namespace(table, parent_of(key), views, except, change);
        }
        let absolute = [key.name, zone.apex.as_wire()].concat();
        let mut parent = NameKey { name: &absolute, ..key };
        for _ in 1..NameLabels::new(key.name).count() {
            parent = parent_of(parent);
            self.update_namespace(table, parent, views, except, change);
        }
    }

    /// Updates a namespace after one of its services appeared (`change` is 1) or disappeared (-1) in some views. The
    /// affected views are `views` minus `except`. The namespace's DNS name exists in each view that still has a service.
    fn update_namespace(
        &mut self,
        table: &AnswerTable,
        namespace: NameKey<'_>,
        views: &ViewSet,
        except: &ViewSet,
        change: i32,
    ) {
        let zone = &mut self.namespaces[usize::from(namespace.zone)];
        if !zone.contains_key(namespace.name) {
            zone.insert(namespace.name.into(), vec![0; table.views.len()]);
        }
        let counts = zone.get_mut(namespace.name).expect("the namespace was inserted above");
        let mut set = ViewSet::default();
        let mut changed = false;
        for (view, count) in counts.iter_mut().enumerate() {
            if views.contains(view) && !except.contains(view) {
                let was_visible = *count > 0;
                *count = count.saturating_add_signed(change);
                changed |= was_visible != (*count > 0);
            }
            if *count > 0 {
                set.insert(view);
            }
        }
        if set.is_empty() {
            zone.remove(namespace.name);
            if changed {
                self.map.remove(hash_key(&table.hasher, namespace), namespace);
            }
        } else if changed {
            self.map.insert(hash_key(&table.hasher, namespace), &encode_namespace(namespace, &set));
        }
    }
}

/// Returns the key of the parent DNS name, for example `shop` for `cart.shop`.
fn parent_of(key: NameKey<'_>) -> NameKey<'_> {
    NameKey { name: &key.name[1 + usize::from(key.name[0])..], ..key }
}

impl AnswerTable {
    /// Returns the Service or host name whose entry has this key.
    pub(super) fn service_key(&self, key: NameKey<'_>) -> Option<FederatedKey> {
        self.zones[usize::from(key.zone)].service_key(key.name)
    }

    /// Returns the views (groups of clients) in which the service with this table `entry` exists. An exposed service exists
    /// in all views. Any other exists only for clusters that run it or can reach its pods.
    ///
    /// Returns an empty set if `entry` describes a namespace.
    pub(super) fn visible_in(&self, entry: &[u8]) -> ViewSet {
        let mut set = ViewSet::default();
        let Some(service) = ServiceEntry::new(entry) else { return set };
        let exposed = service.candidates().any(|candidate| candidate.has(flag::EXPOSED));
        for (view, proximities) in self.proximities.iter().enumerate() {
            if exposed || service.is_visible_from(proximities) {
                set.insert(view);
            }
        }
        set
    }
}

/// Encodes the table entry of a namespace. `views` are those in which at least one of its services is visible.
fn encode_namespace(key: NameKey<'_>, views: &ViewSet) -> Vec<u8> {
    let mut octets = Vec::new();
    map::append_head(&mut octets, key, NAMESPACE, [0; 2]);
    octets.extend(views.0.iter().flat_map(|bits| bits.to_le_bytes()));
    octets
}

/// Decodes a table entry of a namespace into the views in which its name exists. Returns `None` for a service's entry.
pub(super) fn decode_namespace(octets: &[u8]) -> Option<ViewSet> {
    if octets[1] != NAMESPACE {
        return None;
    }
    let words = octets[map::name_end(octets)..].chunks_exact(8);
    let mut set = ViewSet::default();
    for (bits, octets) in set.0.iter_mut().zip(words) {
        *bits = u64::from_le_bytes(octets.try_into().expect("each chunk has eight octets"));
    }
    Some(set)
}

/// Set of views, stored as their indexes in `AnswerTable::views`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct ViewSet([u64; 4]);

impl ViewSet {
    pub(super) fn insert(&mut self, view: usize) {
        self.0[view / 64] |= 1 << (view % 64);
    }

    pub(super) fn contains(&self, view: usize) -> bool {
        self.0[view / 64] >> (view % 64) & 1 == 1
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0 == [0; 4]
    }

    pub(super) fn is_subset(&self, other: &ViewSet) -> bool {
        self.0.iter().zip(other.0).all(|(views, other_views)| views & !other_views == 0)
    }
}
