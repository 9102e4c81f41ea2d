//! Compact storage of a cluster's Services and EndpointSlices: one allocation per service key.
//!
//! An entry is decoded when it is read and encoded again when it changes. A million services in three
//! clusters are three million entries. As structs with vectors, they would mostly consist of pointers,
//! capacities and allocator overhead.
//!
//! An entry is the pair of its key and a [`StoredEntry`], encoded with postcard. The key consists of the namespace and
//! the name, each followed by a byte 0. Such keys sort like [`ServiceKey`]s, because labels contain no byte 0.

use std::cmp::Ordering;
use std::hash::BuildHasher;

use bumpalo::Bump;
use foldhash::quality::FixedState;
use hashbrown::HashTable;
use serde::Deserialize;

use super::stored::{StoredEntry, encode};
use crate::memory::prefetch;
use crate::model::{Label, ServiceKey};
use crate::pacing::sort_paced;

/// Hash table with one cluster's entries. An entry is the encoded Service and EndpointSlices of one service key.
#[derive(Debug)]
pub(super) struct EntryTable {
    table: HashTable<PackedEntry>,
    hash: FixedState,
}

/// Number of entries that are prefetched together. Each lookup would otherwise wait for one or two cache misses.
pub(super) const PREFETCH_BATCH: usize = 16;

impl EntryTable {
    pub fn new(seed: u64) -> EntryTable {
        EntryTable { table: HashTable::new(), hash: FixedState::with_seed(seed) }
    }

    /// Returns the hash of a key for [`prefetch`](EntryTable::prefetch).
    pub fn hash(&self, key: &EntryKey) -> u64 {
        self.hash.hash_one(key.bytes())
    }

    /// Starts loading the entry with this hash into the CPU cache, without waiting. Calls in a tight loop let the processor
    /// load many entries at the same time.
    pub fn prefetch(&self, hash: u64) {
        self.table.find(hash, |entry| {
            entry.prefetch();
            // Only a comparison of the keys could identify the entry, and it would wait for memory.
            false
        });
    }

    pub fn get(&self, key: &EntryKey) -> Option<&PackedEntry> {
        self.table.find(self.hash(key), |entry| entry.key() == key.bytes())
    }

    /// Decodes the Service and EndpointSlices that are stored for `key`. The result is empty if there are none.
    pub fn read(&self, key: &EntryKey) -> StoredEntry<'_> {
        self.get(key).map(PackedEntry::read).unwrap_or_default()
    }

    /// Replaces the entry of a key with the result of [`PackedEntry::new`]; `None` removes it.
    pub fn put(&mut self, key: &EntryKey, entry: Option<PackedEntry>) {
        let key_hash = self.hash(key);
        let EntryTable { table, hash } = self;
        let position = table.find_entry(key_hash, |entry| entry.key() == key.bytes());
        match (position, entry) {
            (Ok(mut occupied), Some(entry)) => *occupied.get_mut() = entry,
            (Ok(occupied), None) => {
                occupied.remove();
            }
            (Err(vacant), Some(entry)) => {
                vacant.into_table().insert_unique(key_hash, entry, |entry| hash.hash_one(entry.key()));
            }
            (Err(_), None) => {}
        }
    }

    pub fn len(&self) -> usize {
        self.table.len()
    }

    pub fn reserve(&mut self, more: usize) {
        let EntryTable { table, hash } = self;
        table.reserve(more, |entry| hash.hash_one(entry.key()));
    }

    /// Iterates over the entries in no particular order and prefetches the next ones.
    pub fn iter(&self) -> impl Iterator<Item = &PackedEntry> {
        let mut ahead = self.table.iter().skip(PREFETCH_BATCH);
        self.table.iter().inspect(move |_| {
            if let Some(entry) = ahead.next() {
                entry.prefetch();
            }
        })
    }
}

/// [`ServiceKey`] in packed form, for lookups in an [`EntryTable`].
pub(super) struct EntryKey {
    bytes: [u8; 2 * (MAX_LABEL_LENGTH + 1)],
    length: usize,
}

/// Longest label in octets.
const MAX_LABEL_LENGTH: usize = 63;

impl EntryKey {
    pub fn new(key: &ServiceKey) -> EntryKey {
        EntryKey::from_labels(&key.namespace, &key.name)
    }

    pub fn from_labels(namespace: &Label, name: &Label) -> EntryKey {
        let namespace = namespace.as_bytes();
        let name = name.as_bytes();
        let mut bytes = [0; 2 * (MAX_LABEL_LENGTH + 1)];
        bytes[..namespace.len()].copy_from_slice(namespace);
        // The byte after each label stays 0.
        let name_start = namespace.len() + 1;
        bytes[name_start..name_start + name.len()].copy_from_slice(name);
        EntryKey { bytes, length: name_start + name.len() + 1 }
    }

    fn bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

/// Service and EndpointSlices of one service key in packed form.
#[derive(Debug)]
pub(super) struct PackedEntry(Box<[u8]>);

impl PackedEntry {
    /// Encodes an entry; `None` if it has neither a Service nor slices.
    pub fn new(key: &EntryKey, entry: &StoredEntry<'_>, arena: &Bump) -> Option<PackedEntry> {
        let is_empty = entry.service.is_none() && entry.slices.is_empty();
        (!is_empty).then(|| PackedEntry(encode::<(_, _)>([(key.bytes(), entry)], arena).into()))
    }

    /// Prefetches the bytes of the entry without waiting for them. Most entries fit into three cache lines.
    /// There is no branch on the length: a wrong prediction would delay the prefetch of the next entry.
    pub fn prefetch(&self) {
        for line in [0, 64, 128] {
            prefetch(self.0.as_ptr().wrapping_add(line));
        }
    }

    pub fn read(&self) -> StoredEntry<'_> {
        self.decode::<(&[u8], _)>().1
    }

    pub fn has_service(&self) -> bool {
        // The Service is the first field after the key, and `()` skips its decoding.
        self.decode::<(&[u8], Option<()>)>().1.is_some()
    }

    /// Returns the namespace and the name of the stored service.
    pub fn labels(&self) -> (&[u8], &[u8]) {
        labels(self.key())
    }

    pub fn service_key(&self) -> ServiceKey {
        let (namespace, name) = self.labels();
        ServiceKey { namespace: Label::from_valid(namespace), name: Label::from_valid(name) }
    }

    #[inline(never)]
    fn cmp_key(&self, other: &PackedEntry) -> Ordering {
        self.key().cmp(other.key())
    }

    fn key(&self) -> &[u8] {
        self.decode()
    }

    /// Deserializes the entry as `T`. `T` may have only the leading fields of the entry; the rest is then not decoded.
    fn decode<'a, T: Deserialize<'a>>(&'a self) -> T {
        postcard::from_bytes(&self.0).expect("the index has encoded the entry")
    }
}

/// Sortable reference to a cluster's stored Service and EndpointSlices, with a copy of the first 32 bytes of their key.
///
/// Most keys fit into the copy. Comparing the copies takes a tenth of the time of comparing a million keys that are
/// scattered in memory.
pub(super) struct KeyedEntry<'a> {
    /// First bytes of the key, padded with 0, as big-endian numbers that sort like the bytes.
    key_start: [u128; 2],
    /// True if the key is longer than `key_start`.
    is_truncated: bool,
    /// Index of the entry's cluster in the caller's list of clusters. 16 bits are enough, as for a
    /// [`ClusterId`](crate::model::ClusterId).
    pub cluster: u16,
    pub entry: &'a PackedEntry,
}

impl<'a> KeyedEntry<'a> {
    pub fn new(cluster: usize, entry: &'a PackedEntry) -> KeyedEntry<'a> {
        let key = entry.key();
        let mut key_start = [0; 32];
        let length = key.len().min(key_start.len());
        key_start[..length].copy_from_slice(&key[..length]);
        let (halves, _) = key_start.as_chunks::<16>();
        let key_start = [u128::from_be_bytes(halves[0]), u128::from_be_bytes(halves[1])];
        KeyedEntry { key_start, is_truncated: key.len() > length, cluster: cluster as u16, entry }
    }

    /// Compares the service keys of two entries. Full keys are only read if the copied prefixes are equal and truncated.
    #[inline]
    pub fn cmp_key(&self, other: &KeyedEntry<'_>) -> Ordering {
        let order = self.key_start.cmp(&other.key_start);
        if order.is_eq() && self.is_truncated { self.entry.cmp_key(other.entry) } else { order }
    }

    pub fn service_key(&self) -> ServiceKey {
        if self.is_truncated {
            return self.entry.service_key();
        }
        let bytes = self.key_start.map(u128::to_be_bytes);
        let (namespace, name) = labels(bytes.as_flattened());
        ServiceKey { namespace: Label::from_valid(namespace), name: Label::from_valid(name) }
    }
}

/// Sorts entries by key, and entries with the same key by cluster.
pub(super) fn sort_by_key(entries: &mut [KeyedEntry<'_>]) {
    sort_paced(entries, |a, b| a.cmp_key(b).then_with(|| a.cluster.cmp(&b.cluster)));
}

/// Returns the namespace and the name from a packed key, and ignores the bytes after the key.
fn labels(key: &[u8]) -> (&[u8], &[u8]) {
    let mut labels = key.split(|byte| *byte == 0);
    let namespace = labels.next().expect("a key has two labels");
    let name = labels.next().expect("a key has two labels");
    (namespace, name)
}

#[cfg(test)]
mod tests;
