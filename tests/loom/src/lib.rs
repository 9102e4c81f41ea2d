//! Models of the name map and its memory, with one writer and readers that take a few steps each. Loom runs
//! them in every order of memory accesses.
//!
//! They check the soundness rules of `table/map.rs`: a reader finds every name that exists, with a complete
//! entry, whatever happens to other names, the slot array and the entry. It never reads freed memory.

#![cfg(test)]

// Loom needs the sources of the core compiled with `cfg(loom)` and with the replacements in this crate, so a
// dependency on the core cannot replace `#[path]`. The files' own tests are not compiled.
#[rustfmt::skip]
#[allow(dead_code, reason = "the models do not use every function")]
#[path = "../../../crates/core/src/table/arena.rs"]
mod arena;
#[rustfmt::skip]
#[allow(dead_code, reason = "the models do not use every function")]
#[path = "../../../crates/core/src/table/map.rs"]
mod map;
#[rustfmt::skip]
#[allow(dead_code, unused_mut, reason = "the models do not use every function, and no huge pages")]
#[path = "../../../crates/core/src/memory.rs"]
mod memory;
mod shim;

mod dns {
    pub mod names {
        pub fn names_equal(a: &[u8], b: &[u8]) -> bool {
            a == b
        }
    }
}

use std::ptr::NonNull;
use std::sync::atomic::AtomicPtr;

use loom::sync::Arc;
use loom::sync::atomic::{AtomicBool, Ordering};
use loom::thread;

use map::{MapReader, MapWriter, NameKey};

/// Hash of every name: all names have the same first slot and tag, so they collide.
const HASH: u64 = 1 << 48 | 1;

fn check(model: impl Fn() + Send + Sync + 'static) {
    let mut builder = loom::model::Builder::new();
    // Orders with more than three preemptions are skipped, because there are too many.
    builder.preemption_bound = Some(3);
    builder.check(model);
}

fn key(name: &str) -> NameKey<'_> {
    NameKey { zone: 0, name: name.as_bytes() }
}

fn entry(name: &str, value: u8) -> Vec<u8> {
    let mut octets = Vec::new();
    map::append_head(&mut octets, key(name), 0, [0; 2]);
    octets.extend_from_slice(&[value; 4]);
    octets
}

fn insert(writer: &mut MapWriter, name: &str, value: u8) {
    writer.insert(HASH, &entry(name, value));
}

/// Returns the value of a name and checks that its entry is complete.
fn get(map: &map::PinnedMap<'_>, name: &str) -> Option<u8> {
    let octets = map.get(HASH, key(name))?;
    let value = octets[octets.len() - 1];
    assert_eq!(octets, entry(name, value), "the entry is complete");
    Some(value)
}

fn new() -> (MapReader, MapWriter) {
    map::new(Box::new(|_| HASH))
}

#[test]
fn a_new_entry_is_complete_or_missing() {
    check(|| {
        let (map, mut writer) = new();
        let reader = thread::spawn(move || {
            let map = map.pin();
            let values = [(); 2].map(|()| get(&map, "name"));
            assert!(matches!(values, [None, None | Some(1)] | [Some(1), Some(1)]), "{values:?}");
        });
        insert(&mut writer, "name", 1);
        reader.join().unwrap();
    });
}

#[test]
fn a_name_is_found_while_others_are_added_and_removed() {
    check(|| {
        let (map, mut writer) = new();
        insert(&mut writer, "gone", 1);
        insert(&mut writer, "stays", 2);
        let reader = thread::spawn(move || {
            let map = map.pin();
            assert_eq!(get(&map, "stays"), Some(2));
            assert_eq!(get(&map, "never"), None);
        });
        writer.remove(HASH, key("gone"));
        // The new entry reuses the slot of the removed one, which is before the remaining one.
        insert(&mut writer, "new", 3);
        reader.join().unwrap();
    });
}

#[test]
fn a_name_is_found_while_the_slot_array_grows() {
    check(|| {
        let (map, mut writer) = new();
        insert(&mut writer, "stays", 1);
        insert(&mut writer, "other", 2);
        let reader = thread::spawn(move || {
            for _ in 0..2 {
                assert_eq!(get(&map.pin(), "stays"), Some(1));
            }
        });
        // Two of four slots are occupied. The third name needs a larger array.
        insert(&mut writer, "third", 3);
        reader.join().unwrap();
    });
}

#[test]
fn a_replaced_entry_never_reverts_to_the_old_one() {
    check(|| {
        let (map, mut writer) = new();
        insert(&mut writer, "name", 1);
        let reader = thread::spawn(move || {
            let map = map.pin();
            let values = [(); 2].map(|()| get(&map, "name").expect("the name always exists"));
            assert!(matches!(values, [1, 1] | [1, 2] | [2, 2]), "{values:?}");
        });
        insert(&mut writer, "name", 2);
        reader.join().unwrap();
    });
}

#[test]
fn a_name_is_found_after_its_insertion_was_announced() {
    check(|| {
        let (map, mut writer) = new();
        insert(&mut writer, "first", 1);
        insert(&mut writer, "second", 2);
        let published = Arc::new(AtomicBool::new(false));
        let reader = thread::spawn({
            let published = published.clone();
            move || {
                // The guard can be older than the announcement.
                let map = map.pin();
                let was_published = published.load(Ordering::Acquire);
                let found = get(&map, "third");
                assert!(found == Some(3) || !was_published);
            }
        });
        // The third name needs a new slot array.
        insert(&mut writer, "third", 3);
        published.store(true, Ordering::Release);
        reader.join().unwrap();
    });
}

#[test]
fn a_removed_entry_stays_valid_for_both_readers() {
    check(|| {
        let (map, mut writer) = new();
        insert(&mut writer, "name", 1);
        let readers = [map.clone(), map].map(|map| {
            thread::spawn(move || {
                let map = map.pin();
                let first = map.get(HASH, key("name")).map(<[u8]>::to_vec);
                let _ = get(&map, "name");
                first
            })
        });
        writer.remove(HASH, key("name"));
        for reader in readers {
            assert!(reader.join().unwrap().is_none_or(|octets| octets == entry("name", 1)));
        }
    });
}

/// Checks the first soundness rule of `table/arena.rs`: a block is in exactly one place.
#[test]
fn a_freed_block_is_allocated_once() {
    check(|| {
        let (arena, mut allocator) = arena::new();
        let [first, second, third] = [(); 3].map(|()| allocator.allocate(100));
        // SAFETY: each block was allocated with this size and is not used any more. The arena is dropped
        // last.
        let free = |block: NonNull<u8>| unsafe { arena::free(block, 100) };
        free(third);
        let threads = [first, second].map(|block| {
            let block = AtomicPtr::new(block.as_ptr());
            thread::spawn(move || free(NonNull::new(block.into_inner()).unwrap()))
        });
        let mut allocated = vec![allocator.allocate(100), allocator.allocate(100)];
        threads.into_iter().for_each(|thread| thread.join().unwrap());
        allocated.extend([allocator.allocate(100), allocator.allocate(100)]);
        for block in [first, second, third] {
            assert_eq!(allocated.iter().filter(|allocated| **allocated == block).count(), 1);
        }
        allocated.sort_unstable();
        assert!(allocated.windows(2).all(|pair| pair[0] != pair[1]));
        drop(arena);
    });
}
