use std::collections::HashMap;
use std::sync::atomic::AtomicBool;

use proptest::prelude::*;

use super::*;

/// Hash function with few values, so that keys collide.
fn weak_hash(key: NameKey<'_>) -> u64 {
    let n = u64::from(key.name.iter().fold(0u8, |a, &b| a.wrapping_mul(31).wrapping_add(b)));
    (n % 8) | (n % 3) << TAG_SHIFT
}

fn strong_hash(key: NameKey<'_>) -> u64 {
    use std::hash::{BuildHasher, Hasher};
    let mut hasher = foldhash::quality::FixedState::with_seed(1).build_hasher();
    hasher.write(key.name);
    hasher.write_u8(key.zone);
    hasher.finish()
}

fn key(name: &[u8]) -> NameKey<'_> {
    NameKey { zone: 7, name }
}

fn entry(key: NameKey<'_>, value: u32) -> Vec<u8> {
    let mut octets = Vec::new();
    append_head(&mut octets, key, 0, [0; 2]);
    octets.extend_from_slice(&value.to_le_bytes());
    octets
}

fn value(octets: &[u8]) -> u32 {
    u32::from_le_bytes(octets[octets.len() - 4..].try_into().unwrap())
}

proptest! {
    #[test]
    fn the_map_behaves_like_a_hash_map(
        operations in prop::collection::vec((any::<bool>(), 0u16..100, 0u8..2, any::<u32>()), 0..600),
        use_strong_hash: bool,
    ) {
        let hash = if use_strong_hash { strong_hash } else { weak_hash };
        let (map, mut writer) = new(Box::new(hash));
        let mut model = HashMap::new();
        for (is_insert, name, zone, number) in operations {
            let name = name.to_string().into_bytes();
            let key = NameKey { zone, name: &name };
            if is_insert {
                writer.insert(hash(key), &entry(key, number));
                model.insert((name, zone), number);
            } else {
                prop_assert_eq!(writer.remove(hash(key), key), model.remove(&(name.clone(), zone)).is_some());
                writer.reserve((number % 512) as usize);
            }
        }
        prop_assert_eq!(writer.len(), model.len());
        let pinned = map.pin();
        for (name, zone) in (0u16..100).flat_map(|n| [0, 1].map(|zone| (n.to_string().into_bytes(), zone))) {
            let key = NameKey { zone, name: &name };
            let hash = hash(key);
            pinned.prefetch_slot(hash);
            pinned.prefetch_entry(hash, zone == 1);
            prop_assert_eq!(pinned.get(hash, key).map(value), writer.get(hash, key).map(value));
            prop_assert_eq!(pinned.get(hash, key).map(value), model.get(&(name, zone)).copied());
        }
    }
}

fn insert(writer: &mut MapWriter, name: &[u8], value: u32) {
    writer.insert((writer.hash)(key(name)), &entry(key(name), value));
}

fn remove(writer: &mut MapWriter, name: &[u8]) -> bool {
    writer.remove((writer.hash)(key(name)), key(name))
}

#[test]
fn slots_of_removed_entries_are_reused() {
    let (_, mut writer) = new(Box::new(strong_hash));
    for n in 0..100_000u32 {
        insert(&mut writer, &n.to_le_bytes(), n);
        assert!(remove(&mut writer, &n.to_le_bytes()));
    }
    assert_eq!(writer.len(), 0);
    assert_eq!(writer.slots().cells.len(), MIN_SLOTS);
}

#[test]
fn a_pinned_entry_survives_replacement_and_growth() {
    let (map, mut writer) = new(Box::new(strong_hash));
    insert(&mut writer, b"held", 1);
    let pinned = map.pin();
    let held = pinned.get(strong_hash(key(b"held")), key(b"held")).unwrap();
    for n in 0..10_000u32 {
        insert(&mut writer, b"held", n);
        insert(&mut writer, &n.to_le_bytes(), n);
    }
    assert_eq!(value(held), 1);
    assert_eq!(
        pinned.get(strong_hash(key(b"held")), key(b"held")).map(value),
        Some(9_999),
        "a guard does not freeze the map"
    );
}

/// Names that always exist are always found, and their values never go back, while other names are added and removed.
#[test]
fn concurrent_readers_always_find_existing_names() {
    let (map, mut writer) = new(Box::new(weak_hash));
    let stop = AtomicBool::new(false);
    let names: Vec<Vec<u8>> = (0..20u8).map(|n| vec![b'k', n]).collect();
    names.iter().for_each(|name| insert(&mut writer, name, 0));
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                let mut last = vec![0; names.len()];
                while !stop.load(Ordering::Relaxed) {
                    let pinned = map.pin();
                    for (name, last) in names.iter().zip(&mut last) {
                        let now =
                            pinned.get(weak_hash(key(name)), key(name)).map(value).expect("the name always exists");
                        assert!(now >= *last, "expected a value of at least {last}, found {now}");
                        *last = now;
                    }
                }
            });
        }
        for round in 1..2_000u32 {
            names.iter().for_each(|name| insert(&mut writer, name, round));
            let other = |n: u32| (round + n).to_le_bytes();
            (0..40).for_each(|n| insert(&mut writer, &other(n), n));
            (0..39).for_each(|n| assert!(remove(&mut writer, &other(n))));
        }
        stop.store(true, Ordering::Relaxed);
    });
}
