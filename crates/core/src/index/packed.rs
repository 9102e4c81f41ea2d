//! Compact storage of a cluster's Services and EndpointSlices: one allocation per service key.
//!
//! An entry is decoded when it is read and encoded again when it changes. A million services in three
//! clusters are three million entries. As structs with vectors, they would mostly consist of pointers,
//! capacities and allocator overhead.
//!
//! ```text
//! entry     = length of the key (1 byte), key, sized(service or nothing), sized(slice)...
//! key       = namespace, 0, name, 0
//! service   = flags, [end of the ingress grace period], [end of the slice grace period], [rare],
//!             [sized(sized(hostname)...)], sized(cluster address...), sized(ingress address...),
//!             sized(port...)
//! rare      = flags (including "not exported", "sticky" and "ip mode proxy"), [weight], [ttl], [load],
//!             [sized(probe)], [sized(service bindings, encoded by postcard)]
//! slice     = sized(name), sized(endpoint...), sized(port...)
//! endpoint  = flags, [sized(hostname)], sized(address...)
//! address   = 4 or 6, the bytes of the address
//! port      = length of the name and protocol (1 byte), number, name
//! sized(x)  = length of x (7 bits per byte, lowest bits first), x
//! ```
//!
//! Packed keys sort like [`ServiceKey`]s, because labels contain no byte 0.

use std::cmp::Ordering;
use std::hash::BuildHasher;
use std::ops::Range;

use foldhash::quality::FixedState;
use hashbrown::HashTable;

use self::bytes::{PackedReader, items, write_sized};
use self::objects::{
    HEADLESS, MIN_ENDPOINT_SIZE, SLICE_WAIT, SLICE_WAIT_OVER, read_service, read_slice, write_service, write_slice,
};
pub(super) use self::objects::{
    PackedAddresses, PackedBalancerNames, PackedBindings, PackedEndpoints, PackedObject, PackedPorts, StoredEndpoint,
};
use super::backend::{DecodedEntry, Readiness, ReadinessRules, StoredService, StoredSlice};
use super::readiness_losses::EndpointState;
use crate::memory::prefetch;
use crate::model::{Label, ServiceKey};
use crate::pacing::sort_paced;

mod bytes;
mod objects;

/// Entries of one cluster by their keys.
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

    /// Prefetches the entry with this hash without waiting for it. In a loop that does nothing else, the
    /// processor loads many entries at the same time.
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

    /// Decodes the entry of a key. The result is empty if there is none.
    pub fn read(&self, key: &EntryKey) -> DecodedEntry<'_> {
        self.get(key).map(PackedEntry::read).unwrap_or_default()
    }

    /// Replaces the entry of a key with the result of [`PackedEntry::write`]; `None` removes it.
    pub fn put(&mut self, key: &EntryKey, entry: Option<PackedEntry>) {
        let key_hash = self.hash(key);
        let EntryTable { table, hash } = self;
        let position = table.find_entry(key_hash, |entry| entry.key() == key.bytes());
        match (position, entry) {
            (Ok(mut occupied), Some(entry)) => *occupied.get_mut() = entry,
            (Ok(occupied), None) => drop(occupied.remove()),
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
        self.table.iter().inspect(move |_| ahead.next().into_iter().for_each(PackedEntry::prefetch))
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
        EntryKey::from_bytes(namespace.as_bytes(), name.as_bytes()).expect("labels have at most 63 bytes")
    }

    /// Returns the key; `None` if a part is too long for a label. Other invalid labels give a key that no entry has.
    pub fn from_bytes(namespace: &[u8], name: &[u8]) -> Option<EntryKey> {
        if namespace.len() > MAX_LABEL_LENGTH || name.len() > MAX_LABEL_LENGTH {
            return None;
        }
        let mut bytes = [0; 2 * (MAX_LABEL_LENGTH + 1)];
        bytes[..namespace.len()].copy_from_slice(namespace);
        let at = namespace.len() + 1;
        bytes[at..at + name.len()].copy_from_slice(name);
        Some(EntryKey { bytes, length: at + name.len() + 1 })
    }

    fn bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

/// Service and EndpointSlices of one service key in packed form.
#[derive(Debug)]
pub(super) struct PackedEntry(Box<[u8]>);

impl PackedEntry {
    /// Encodes an entry; `None` if it is empty. `out` is a reusable buffer, because the result must not have
    /// spare capacity.
    pub fn write(key: &EntryKey, decoded: &DecodedEntry<'_>, out: &mut Vec<u8>) -> Option<PackedEntry> {
        if decoded.is_empty() {
            return None;
        }
        out.clear();
        out.push(key.length as u8);
        out.extend_from_slice(key.bytes());
        write_sized(out, |out| {
            if let Some(service) = &decoded.service {
                write_service(out, service);
            }
        });
        for slice in &decoded.slices {
            write_sized(out, |out| write_slice(out, slice));
        }
        Some(PackedEntry(out.as_slice().into()))
    }

    /// Prefetches the bytes of the entry without waiting for them. Most entries fit into three cache lines.
    /// There is no branch on the length: a wrong prediction would delay the prefetch of the next entry.
    pub fn prefetch(&self) {
        for line in [0, 64, 128] {
            prefetch(self.0.as_ptr().wrapping_add(line));
        }
    }

    pub fn read(&self) -> DecodedEntry<'_> {
        DecodedEntry { service: self.service(), slices: self.slices().collect() }
    }

    pub fn service(&self) -> Option<StoredService<'_>> {
        let service = self.content().sized();
        (!service.is_empty()).then(|| read_service(service))
    }

    pub fn slices(&self) -> impl Iterator<Item = StoredSlice<'_>> {
        items(self.packed_slices(), |bytes| read_slice(bytes.sized()))
    }

    /// Returns the readiness of the Service, see [`StoredService::readiness`]. Without a Service, it is not ready.
    pub fn readiness(&self, rules: ReadinessRules) -> Readiness {
        self.service().map(|service| service.readiness(self.slices(), rules)).unwrap_or_default()
    }

    pub fn endpoint_state(&self) -> EndpointState {
        EndpointState::new(self.slices().map(|slice| slice.endpoints))
    }

    pub fn is_headless(&self) -> bool {
        self.has_any_flag(HEADLESS)
    }

    /// Reports whether the Service should have EndpointSlices but has none.
    pub fn is_missing_slices(&self) -> bool {
        self.has_any_flag(SLICE_WAIT | SLICE_WAIT_OVER)
    }

    /// Reports whether the Service has at least one of these flags.
    fn has_any_flag(&self, flags: u8) -> bool {
        self.content().sized().first().is_some_and(|service| service & flags != 0)
    }

    /// Returns the position of the slice with this name. The range is empty if there is no such slice, and
    /// starts where it belongs.
    pub fn slice_range(&self, name: &str) -> Range<usize> {
        let mut rest = PackedReader(self.packed_slices());
        loop {
            let start = self.0.len() - rest.0.len();
            if rest.is_empty() {
                return start..start;
            }
            let slice = rest.sized();
            match PackedReader(slice).sized().cmp(name.as_bytes()) {
                Ordering::Less => {}
                Ordering::Equal => return start..self.0.len() - rest.0.len(),
                Ordering::Greater => return start..start,
            }
        }
    }

    /// Reports whether `range`, the result of [`slice_range`](PackedEntry::slice_range), contains exactly this slice.
    pub fn contains_slice(&self, range: &Range<usize>, slice: &PackedObject) -> bool {
        !range.is_empty() && PackedReader(&self.0[range.clone()]).sized() == slice.0
    }

    /// Returns the entry with `slice` at `range`, the result of [`slice_range`](PackedEntry::slice_range).
    /// The Service must not be [missing slices](PackedEntry::is_missing_slices).
    pub fn with_slice(&self, range: Range<usize>, slice: &PackedObject, out: &mut Vec<u8>) -> PackedEntry {
        out.clear();
        out.extend_from_slice(&self.0[..range.start]);
        write_sized(out, |out| out.extend_from_slice(&slice.0));
        out.extend_from_slice(&self.0[range.end..]);
        PackedEntry(out.as_slice().into())
    }

    /// Returns the entry without its Service; `None` if nothing remains.
    pub fn without_service(&self, out: &mut Vec<u8>) -> Option<PackedEntry> {
        let slices = self.packed_slices();
        if slices.is_empty() {
            return None;
        }
        out.clear();
        out.extend_from_slice(&self.0[..1 + usize::from(self.0[0])]);
        write_sized(out, |_| {});
        out.extend_from_slice(slices);
        Some(PackedEntry(out.as_slice().into()))
    }

    fn packed_slices(&self) -> &[u8] {
        let mut content = self.content();
        content.sized();
        content.0
    }

    pub fn has_service(&self) -> bool {
        !self.content().sized().is_empty()
    }

    /// Returns namespace and name.
    pub fn labels(&self) -> (&[u8], &[u8]) {
        labels(self.key())
    }

    pub fn service_key(&self) -> ServiceKey {
        let (namespace, name) = self.labels();
        ServiceKey { namespace: Label::from_valid(namespace), name: Label::from_valid(name) }
    }

    /// Returns an upper limit for the number of endpoints in all slices.
    pub fn max_endpoints(&self) -> usize {
        self.size() / MIN_ENDPOINT_SIZE
    }

    /// Returns the size in octets.
    pub fn size(&self) -> usize {
        self.0.len()
    }

    pub fn key(&self) -> &[u8] {
        &self.0[1..1 + usize::from(self.0[0])]
    }

    fn content(&self) -> PackedReader<'_> {
        PackedReader(&self.0[1 + usize::from(self.0[0])..])
    }
}

/// Reference to an entry of one of several clusters, with the first 32 bytes of its key.
///
/// Most keys are not longer. Comparing these copies takes a tenth of the time of comparing a million keys
/// that are scattered in memory.
pub(super) struct KeyedEntry<'a> {
    /// First bytes of the key, padded with 0, as big-endian numbers that sort like the bytes.
    key_start: [u128; 2],
    /// True if the key is longer than `key_start`.
    is_truncated: bool,
    /// Position of the cluster in the caller's list. It fits, because the list has at most as many clusters
    /// as [`ClusterId`](crate::model::ClusterId)s.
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

    /// Compares the keys. Equal starts are both truncated or both complete, because the second byte 0 ends a key.
    pub fn cmp_key(&self, other: &KeyedEntry<'_>) -> Ordering {
        let rest = || if self.is_truncated { self.entry.key().cmp(other.entry.key()) } else { Ordering::Equal };
        self.key_start.cmp(&other.key_start).then_with(rest)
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
    sort_paced(entries, |one, other| one.cmp_key(other).then_with(|| one.cluster.cmp(&other.cluster)));
}

/// Returns the two labels of a packed key and ignores the bytes after it.
fn labels(key: &[u8]) -> (&[u8], &[u8]) {
    let mut labels = key.split(|byte| *byte == 0);
    let mut next = || labels.next().expect("a key has two labels");
    (next(), next())
}

/// Converts bytes of an entry to text.
pub(super) fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("packed text is valid UTF-8")
}

#[cfg(test)]
mod tests;
