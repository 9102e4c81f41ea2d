//! Hash map from names to entries, with one writer and any number of readers. Readers never wait.
//!
//! The map uses open addressing with linear probing. A slot is one word: the pointer to an entry, with a part
//! of the hash in its unused upper 16 bits (the tag). A lookup usually reads one slot and then one entry,
//! which costs two cache misses. Both can be prefetched ([`PinnedMap::prefetch_slot`],
//! [`PinnedMap::prefetch_entry`]).
//!
//! Entries are shared by raw pointers. [`seize`] returns them to the [arena] when no reader can still use them.
//!
//! # Soundness
//!
//! 1. Slots have one writer: [`MapWriter`] is not `Clone`, and its methods take `&mut self`.
//! 2. An entry is written before its pointer is stored (Release) and never changes afterwards. A reader loads
//!    the pointer with Acquire.
//! 3. An entry or slot array is retired after the store that makes it unreachable. A reader holds a guard
//!    from before its first load until after its last use, and `seize` frees nothing that such a guard may have
//!    loaded.
//! 4. A slot is used for the first time once and is never free again in its array. Afterwards, it only
//!    changes between entries and [`REMOVED`]. A probe that stops at a free slot has therefore passed every slot
//!    where the name could be.

#![allow(unsafe_code, reason = "readers share entries without locks")]

use std::iter;
use std::ptr::{self, NonNull};
use std::sync::Arc;
#[cfg(not(loom))]
use std::sync::atomic::{AtomicPtr, Ordering};

#[cfg(not(loom))]
use seize::{Collector, Guard, LocalGuard};

#[cfg(not(loom))]
use super::arena;
// tests/loom compiles this file separately, with these replacements.
#[cfg(loom)]
use super::shim::{Access, AtomicPtr, Collector, Guard, LocalGuard, Ordering, arena};
use crate::dns::names::names_equal;
use crate::memory::{prefer_huge_pages, prefetch};

/// Number of slots of an empty map. All numbers of slots are powers of two.
const MIN_SLOTS: usize = if cfg!(loom) { 4 } else { 64 };
/// Bit position at which a slot stores the tag (upper bits of the hash) above the entry's address. User-space addresses are
/// below 2⁴⁷ on Linux with four levels of page tables, and mmap(2) returns higher ones only on request.
const TAG_SHIFT: u32 = 48;
/// Mask for the entry's address in a slot.
const ADDRESS: usize = (1 << TAG_SHIFT) - 1;
/// Value of a slot whose entry was removed. No entry has this address.
const REMOVED: usize = 1;
const CACHE_LINE: usize = 64;
/// Number of hash slots that are searched for an entry to prefetch. 30 % of the names are not in the first slot tried.
const PREFETCH_PROBES: usize = 4;
/// Number of removed entries that the crate `seize` collects before it checks whether readers still use them. This check
/// interrupts every thread of the process.
const RETIRE_BATCH: usize = 256;
/// Number of entries to prefetch ahead while the hash table is resized. Each would otherwise be a cache miss.
const REHASH_PREFETCH: usize = 8;

/// Offset of the zone index in an encoded entry. An entry begins with the length of its name (1 octet), fields that the
/// caller defines (3 octets), the zone index (1 octet) and the name.
const ZONE_AT: usize = 4;
const NAME_AT: usize = 5;

/// Key of an entry in the name map: a name and its zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NameKey<'a> {
    /// Index of the zone in the table.
    pub zone: u8,
    /// Labels before the zone's name, in wire form and lower case.
    pub name: &'a [u8],
}

/// Appends the header of an entry: its key, and the caller's fields `kind` and `extra`, which the map only stores.
pub(super) fn append_head(octets: &mut Vec<u8>, key: NameKey<'_>, kind: u8, extra: [u8; 2]) {
    octets.extend_from_slice(&[key.name.len() as u8, kind]);
    octets.extend_from_slice(&extra);
    octets.push(key.zone);
    octets.extend_from_slice(key.name);
}

/// Returns the offset at which the name ends in the encoded entry `octets`.
#[inline]
pub(super) fn name_end(octets: &[u8]) -> usize {
    NAME_AT + usize::from(octets[0])
}

#[inline]
pub(super) fn entry_name(octets: &[u8]) -> &[u8] {
    &octets[NAME_AT..name_end(octets)]
}

#[inline]
pub(super) fn entry_key(octets: &[u8]) -> NameKey<'_> {
    NameKey { zone: octets[ZONE_AT], name: entry_name(octets) }
}

struct SharedMap {
    slots: AtomicPtr<Slots>,
    collector: Collector,
    /// Memory of the entries. This must be the last field, because the collector frees its entries when it is
    /// dropped.
    _arena: Arc<arena::Arena>,
}

struct Slots {
    cells: Box<[AtomicPtr<EntryHead>]>,
}

/// Beginning of an entry in memory. `length` octets follow.
#[repr(C, align(8))]
struct EntryHead {
    #[cfg(loom)]
    access: Access,
    length: u32,
    octets: [u8; 0],
}

/// Returns the tag of a hash, which consists of its upper bits. The lower bits select the slot. No tag is 0,
/// because free and [`REMOVED`] slots have the tag 0.
#[inline]
fn tag(hash: u64) -> usize {
    (hash >> TAG_SHIFT) as usize | 1
}

/// Returns the entry that a slot's value points to, if the hash bits stored in that value (the tag) match `hash`.
#[inline(always)]
fn match_tag(pointer: *mut EntryHead, hash: u64) -> Option<*mut EntryHead> {
    let tag = tag(hash);
    (pointer.addr() >> TAG_SHIFT == tag).then_some(pointer.wrapping_byte_sub(tag << TAG_SHIFT))
}

fn untagged(pointer: *mut EntryHead) -> *mut EntryHead {
    pointer.map_addr(|address| address & ADDRESS)
}

impl Slots {
    fn new(count: usize) -> Slots {
        debug_assert!(count.is_power_of_two());
        let mut cells = Vec::with_capacity(count);
        prefer_huge_pages(cells.spare_capacity_mut());
        cells.extend((0..count).map(|_| AtomicPtr::new(ptr::null_mut())));
        Slots { cells: cells.into() }
    }

    /// Returns the index of the first slot for a hash.
    #[inline]
    fn first_slot(&self, hash: u64) -> usize {
        hash as usize & (self.cells.len() - 1)
    }

    /// Returns all slots, beginning with the first one for this hash.
    fn probe(&self, hash: u64) -> impl Iterator<Item = &AtomicPtr<EntryHead>> {
        let (before, after) = self.cells.split_at(self.first_slot(hash));
        after.iter().chain(before)
    }

    /// Returns the values of all slots that have an entry. Only the writer may call this.
    fn entries(&self) -> impl Iterator<Item = *mut EntryHead> {
        let values = self.cells.iter().map(|cell| cell.load(Ordering::Relaxed));
        values.filter(|entry| !entry.is_null() && entry.addr() != REMOVED)
    }

    /// Prefetches the first slot for a hash.
    fn prefetch(&self, hash: u64) {
        prefetch(&raw const self.cells[self.first_slot(hash)]);
    }

    /// Returns slot and octets of the entry with this key. `load` reads a slot.
    ///
    /// # Safety
    ///
    /// Entries that `load` returns must not be freed while `self` is borrowed.
    #[inline(always)]
    unsafe fn find<'s>(
        &'s self,
        hash: u64,
        key: NameKey<'_>,
        load: impl Fn(&AtomicPtr<EntryHead>) -> *mut EntryHead,
    ) -> Option<(&'s AtomicPtr<EntryHead>, &'s [u8])> {
        let mask = self.cells.len() - 1;
        let mut index = self.first_slot(hash);
        // The loop ends, because at least one slot is always free.
        loop {
            let cell = &self.cells[index];
            let entry = load(cell);
            if let Some(entry) = match_tag(entry, hash) {
                // SAFETY: the tag matches, so the pointer is neither null nor REMOVED and came from
                // `allocate_entry`. The caller keeps the entry alive.
                let octets = unsafe { entry_octets(entry) };
                if names_equal(entry_name(octets), key.name) && octets[ZONE_AT] == key.zone {
                    return Some((cell, octets));
                }
            }
            if entry.is_null() {
                return None;
            }
            index = (index + 1) & mask;
        }
    }
}

/// Returns the size of an entry in memory.
fn entry_size(length: usize) -> usize {
    size_of::<EntryHead>() + length
}

/// Allocates an entry with a copy of `octets`.
fn allocate_entry(allocator: &mut arena::BlockAllocator, octets: &[u8]) -> NonNull<EntryHead> {
    let head = allocator.allocate(entry_size(octets.len())).cast::<EntryHead>();
    // SAFETY: all writes are within the allocated block: the head at its start, then `octets.len()` octets.
    unsafe {
        assert_eq!(head.as_ptr().addr() & !ADDRESS, 0, "addresses have at most 48 bits");
        #[cfg(loom)]
        (&raw mut (*head.as_ptr()).access).write(Access::written());
        (&raw mut (*head.as_ptr()).length).write(u32::try_from(octets.len()).expect("an entry is far below 4 GiB"));
        let target = head.as_ptr().cast::<u8>().add(size_of::<EntryHead>());
        ptr::copy_nonoverlapping(octets.as_ptr(), target, octets.len());
        head
    }
}

/// Returns the octets of an entry.
///
/// # Safety
///
/// `entry` came from [`allocate_entry`] and is not freed while the octets are used.
#[inline]
unsafe fn entry_octets<'a>(entry: *const EntryHead) -> &'a [u8] {
    // SAFETY: guaranteed by the caller. The octets follow the head and never change.
    unsafe {
        #[cfg(loom)]
        (*entry).access.read();
        let length = (*entry).length as usize;
        std::slice::from_raw_parts(entry.cast::<u8>().add(size_of::<EntryHead>()), length)
    }
}

/// Frees an entry.
///
/// # Safety
///
/// `entry` came from [`allocate_entry`] and is not used any more.
unsafe fn free_entry(entry: *mut EntryHead) {
    // SAFETY: guaranteed by the caller. The size is the allocated one, because `length` never changes. The
    // arena still exists, because it is dropped last.
    unsafe { arena::free(NonNull::new_unchecked(entry.cast()), entry_size((*entry).length as usize)) };
}

impl Drop for SharedMap {
    fn drop(&mut self) {
        let slots = self.slots.load(Ordering::Relaxed);
        // SAFETY: nothing else uses the array or its entries any more. Each entry is in one slot. Retired
        // entries are in the collector and no longer in the array.
        unsafe {
            let slots = Box::from_raw(slots);
            for cell in &slots.cells {
                let entry = untagged(cell.load(Ordering::Relaxed));
                if !entry.is_null() && entry.addr() != REMOVED {
                    free_entry(entry);
                }
            }
        }
    }
}

pub(super) type HashKey = dyn Fn(NameKey<'_>) -> u64 + Send + Sync;

/// Reports whether more than 5/8 of the slots would be occupied. Up to this load, linear probing is short: on
/// average 1.8 slots for an existing name and 4 for a missing one, mostly in one cache line.
fn is_crowded(occupied: usize, slots: usize) -> bool {
    occupied * 8 > slots * 5
}

/// Handle of the name map for its readers, which share it.
#[derive(Clone)]
pub(super) struct MapReader(Arc<SharedMap>);

/// Handle of the name map for its only writer.
pub(super) struct MapWriter {
    shared: Arc<SharedMap>,
    allocator: arena::BlockAllocator,
    hash: Box<HashKey>,
    /// Number of entries.
    live: usize,
    /// Number of slots that are not free, including [`REMOVED`] ones.
    occupied: usize,
}

/// Creates an empty map. `hash` must be the function that readers use for keys.
pub(super) fn new(hash: Box<HashKey>) -> (MapReader, MapWriter) {
    let slots = Box::into_raw(Box::new(Slots::new(MIN_SLOTS)));
    let (arena, allocator) = arena::new();
    let shared = Arc::new(SharedMap {
        slots: AtomicPtr::new(slots),
        collector: Collector::new().batch_size(RETIRE_BATCH),
        _arena: arena,
    });
    (MapReader(Arc::clone(&shared)), MapWriter { shared, allocator, hash, live: 0, occupied: 0 })
}

impl MapReader {
    /// Returns a guard for lookups. Entries stay valid as long as it exists.
    pub fn pin(&self) -> PinnedMap<'_> {
        PinnedMap { shared: &self.0, guard: self.0.collector.enter() }
    }
}

/// Access of a reader to the name map. Entries that were read through this value stay valid as long as it
/// exists.
pub(super) struct PinnedMap<'a> {
    shared: &'a SharedMap,
    guard: LocalGuard<'a>,
}

impl PinnedMap<'_> {
    /// Returns the current slot array, not the one at the time of [`MapReader::pin`]. Names that were added
    /// meanwhile are therefore found.
    #[inline]
    fn slots(&self) -> &Slots {
        // SAFETY: the pointer is never null. The guard is older than this load, so the array exists while
        // `self` is borrowed.
        unsafe { &*self.guard.protect(&self.shared.slots, Ordering::Acquire) }
    }

    /// Returns the octets of the entry with this key.
    #[inline(always)]
    pub fn get(&self, hash: u64, key: NameKey<'_>) -> Option<&[u8]> {
        let entry = self.first_match(hash, iter::repeat(()))?;
        // SAFETY: the tag matches, so the pointer is neither null nor REMOVED and came from
        // `allocate_entry`. The guard is older than the load and lives as long as `self`.
        let octets = unsafe { entry_octets(entry) };
        // A matching tag nearly always means the right entry. Other cases start a new search, so this loop
        // keeps no state.
        if names_equal(entry_name(octets), key.name) && octets[ZONE_AT] == key.zone {
            return Some(octets);
        }
        self.search_all(hash, key.zone, key.name)
    }

    /// Searches for an entry by `hash` alone, without comparing keys, so the result may belong to another name. The search
    /// reads at most one slot for each item of `attempts`.
    #[inline(always)]
    fn first_match(&self, hash: u64, attempts: impl Iterator<Item = ()>) -> Option<*mut EntryHead> {
        let slots = self.slots();
        // Read before the loop, because the compiler would read the field again after each atomic load.
        let cells = &*slots.cells;
        let mut index = slots.first_slot(hash);
        for () in attempts {
            let entry = self.guard.protect(&cells[index], Ordering::Acquire);
            let found = match_tag(entry, hash);
            if found.is_some() || entry.is_null() {
                return found;
            }
            index = (index + 1) & (cells.len() - 1);
        }
        None
    }

    // The key's fields are passed in registers. A `NameKey` would be stored in memory for each lookup.
    #[inline(never)]
    fn search_all(&self, hash: u64, zone: u8, name: &[u8]) -> Option<&[u8]> {
        let key = NameKey { zone, name };
        // SAFETY: the guard is older than the load of any entry and lives as long as `self`.
        let found = unsafe { self.slots().find(hash, key, |cell| self.guard.protect(cell, Ordering::Acquire)) };
        found.map(|(_, octets)| octets)
    }

    /// Prefetches the slot that [`get`](PinnedMap::get) reads first.
    #[inline]
    pub fn prefetch_slot(&self, hash: u64) {
        self.slots().prefetch(hash);
    }

    /// Loads the entry for this hash into the CPU cache, if a short search finds it. Most answers need the entry's first
    /// two cache lines; `third_line` adds one more.
    #[inline]
    pub fn prefetch_entry(&self, hash: u64, third_line: bool) {
        if let Some(entry) = self.first_match(hash, iter::repeat_n((), PREFETCH_PROBES)) {
            // Prefetching the second line twice is cheaper than a branch that is often mispredicted.
            for line in [0, 1, 1 + usize::from(third_line)] {
                prefetch(entry.cast::<u8>().wrapping_add(line * CACHE_LINE));
            }
        }
    }
}

impl MapWriter {
    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.live
    }

    /// Reserves space for this total number of entries. Growing step by step would read every entry several times.
    pub fn reserve(&mut self, entries: usize) {
        if is_crowded(entries, self.slots().cells.len()) {
            self.resize(entries * 8 / 5 + 1);
        }
    }

    /// Prefetches the slot for an entry that will be looked up or inserted.
    pub fn prefetch(&self, hash: u64) {
        self.slots().prefetch(hash);
    }

    pub fn get(&self, hash: u64, key: NameKey<'_>) -> Option<&[u8]> {
        self.find(hash, key).map(|(_, octets)| octets)
    }

    /// Returns all entries, in no particular order.
    pub fn entries(&self) -> impl Iterator<Item = &[u8]> {
        // SAFETY: each pointer is neither null nor REMOVED, so it came from `allocate_entry`. Only this writer retires
        // entries, which needs `&mut self`.
        self.slots().entries().map(|entry| unsafe { entry_octets(untagged(entry)) })
    }

    /// Returns the key of an entry that has this hash.
    pub fn key_with_hash(&self, hash: u64) -> Option<NameKey<'_>> {
        let slots = self.slots().probe(hash).map(|cell| cell.load(Ordering::Relaxed));
        let entries = slots.take_while(|entry| !entry.is_null()).filter_map(|entry| match_tag(entry, hash));
        // SAFETY: the tag matches, so the pointer came from `allocate_entry`. Only this writer retires entries, which
        // needs `&mut self`.
        entries.map(|entry| entry_key(unsafe { entry_octets(entry) })).find(|key| (self.hash)(*key) == hash)
    }

    /// Inserts an entry or replaces the one with the same key. `octets` begins as [`append_head`] writes it,
    /// and `hash` is the hash of its key.
    pub fn insert(&mut self, hash: u64, octets: &[u8]) {
        let key = entry_key(octets);
        debug_assert_eq!(hash, (self.hash)(key));
        let entry =
            allocate_entry(&mut self.allocator, octets).as_ptr().map_addr(|address| address | tag(hash) << TAG_SHIFT);
        if let Some((cell, _)) = self.find(hash, key) {
            let old = cell.swap(entry, Ordering::AcqRel);
            self.retire(old);
            return;
        }
        self.reserve_slot();
        // The slot of a removed entry can be reused, because the search above did not find the name in later slots.
        let mut was_free = false;
        for cell in self.slots().probe(hash) {
            let here = cell.load(Ordering::Relaxed);
            if here.is_null() || here.addr() == REMOVED {
                was_free = here.is_null();
                cell.store(entry, Ordering::Release);
                break;
            }
        }
        self.occupied += usize::from(was_free);
        self.live += 1;
    }

    /// Removes the entry with this key. Returns false if there is none.
    pub fn remove(&mut self, hash: u64, key: NameKey<'_>) -> bool {
        let Some((cell, _)) = self.find(hash, key) else { return false };
        let old = cell.swap(ptr::without_provenance_mut(REMOVED), Ordering::AcqRel);
        self.retire(old);
        self.live -= 1;
        true
    }

    #[inline]
    fn slots(&self) -> &Slots {
        // SAFETY: the pointer is never null. Only `resize` retires an array, and it borrows `self` mutably.
        unsafe { &*self.shared.slots.load(Ordering::Relaxed) }
    }

    fn find(&self, hash: u64, key: NameKey<'_>) -> Option<(&AtomicPtr<EntryHead>, &[u8])> {
        // SAFETY: only this writer retires entries, which needs `&mut self`, and `self` is borrowed.
        unsafe { self.slots().find(hash, key, |cell| cell.load(Ordering::Relaxed)) }
    }

    /// Ensures that one more slot can be occupied.
    fn reserve_slot(&mut self) {
        if is_crowded(self.occupied + 1, self.slots().cells.len()) {
            self.resize((self.live + 1) * 2);
        }
    }

    /// Replaces the slot array by one with at least this number of slots, without removed entries. All
    /// entries must fit.
    fn resize(&mut self, slots: usize) {
        let new = Box::into_raw(Box::new(self.rehash(slots.next_power_of_two().max(MIN_SLOTS))));
        let old = self.shared.slots.swap(new, Ordering::AcqRel);
        self.occupied = self.live;
        // SAFETY: the array came from a box, and the swap made it unreachable. The new array has its entries.
        unsafe { self.shared.collector.retire(old, |old, _| drop(Box::from_raw(old))) };
    }

    /// Returns a new array with this number of slots that has all entries.
    fn rehash(&self, slots: usize) -> Slots {
        let old = self.slots();
        let new = Slots::new(slots);
        let mut ahead = old.entries().skip(REHASH_PREFETCH);
        for entry in old.entries() {
            if let Some(ahead) = ahead.next() {
                prefetch(untagged(ahead));
            }
            // SAFETY: the pointer is neither null nor REMOVED, so it came from `allocate_entry`. Only this
            // writer retires entries.
            let key = entry_key(unsafe { entry_octets(untagged(entry)) });
            let free = new.probe((self.hash)(key)).find(|cell| cell.load(Ordering::Relaxed).is_null());
            free.expect("there are more slots than entries").store(entry, Ordering::Relaxed);
        }
        new
    }

    /// Frees an entry once no reader can still use it.
    fn retire(&self, entry: *mut EntryHead) {
        let entry = untagged(entry);
        // SAFETY: the entry came from `allocate_entry` and was removed from its only slot. `free_entry` is
        // called once, when no guard that may have loaded the entry exists any more.
        unsafe { self.shared.collector.retire(entry, |entry, _| free_entry(entry)) };
    }
}

#[cfg(all(test, not(loom)))]
mod tests;
