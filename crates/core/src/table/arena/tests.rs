use std::collections::HashMap;
use std::sync::mpsc;
use std::thread;

use proptest::prelude::*;

use super::*;

fn fill(block: NonNull<u8>, size: usize, value: u8) {
    // SAFETY: the block was allocated with this size.
    unsafe { block.as_ptr().write_bytes(value, size) };
}

fn is_filled_with(block: NonNull<u8>, size: usize, value: u8) -> bool {
    // SAFETY: the block was allocated with this size and filled.
    unsafe { slice::from_raw_parts(block.as_ptr(), size) }.iter().all(|octet| *octet == value)
}

proptest! {
    /// Blocks of all sizes keep their contents until they are freed, whatever else is allocated.
    #[test]
    fn blocks_in_use_do_not_overlap(steps in prop::collection::vec((any::<bool>(), 1_usize..1_200, any::<u8>()), 1..400)) {
        let (_arena, mut allocator) = new();
        let mut in_use: HashMap<NonNull<u8>, (usize, u8)> = HashMap::new();
        for (take, size, value) in steps {
            if take {
                let block = allocator.allocate(size);
                prop_assert_eq!(block.as_ptr().addr() % SIZE_STEP, 0);
                fill(block, size, value);
                prop_assert!(in_use.insert(block, (size, value)).is_none(), "a block in use must not be allocated again");
            } else if let Some(block) = in_use.keys().nth(size % in_use.len().max(1)).copied() {
                let (size, value) = in_use.remove(&block).unwrap();
                prop_assert!(is_filled_with(block, size, value));
                // SAFETY: the block was allocated with this size and is not used any more.
                unsafe { free(block, size) };
            }
        }
        for (block, (size, value)) in in_use {
            prop_assert!(is_filled_with(block, size, value));
            // SAFETY: the block was allocated with this size and is not used any more.
            unsafe { free(block, size) };
        }
    }
}

#[test]
fn freed_blocks_are_reused_first() {
    let (arena, mut allocator) = new();
    for round in 0..1_000 {
        let blocks: Vec<NonNull<u8>> = (0..1_000).map(|_| allocator.allocate(100)).collect();
        // SAFETY: each block was allocated with this size and is not used any more.
        blocks.iter().for_each(|block| unsafe { free(*block, 100) });
        let chunk = arena.chunks.load(Ordering::Relaxed);
        // SAFETY: chunks exist as long as the arena.
        assert!(unsafe { (*chunk).previous }.is_null(), "expected a single chunk, found a second one in round {round}");
    }
}

/// Blocks in many chunks are adjacent, in the order of their allocation.
#[test]
fn consecutive_blocks_are_adjacent() {
    let (_arena, mut allocator) = new();
    let blocks: Vec<usize> = (0..100_000).map(|_| allocator.allocate(90).as_ptr().addr()).collect();
    let gaps = blocks.windows(2).filter(|pair| pair[1] != pair[0] + 96).count();
    assert_eq!(gaps, 96 * 100_000 / CHUNK);
}

/// Two threads free the blocks that one thread allocates.
#[test]
fn blocks_can_be_freed_by_other_threads() {
    let (arena, mut allocator) = new();
    thread::scope(|scope| {
        let senders: Vec<mpsc::Sender<(AtomicPtr<u8>, u8)>> = (0..2)
            .map(|_| {
                let (sender, blocks) = mpsc::channel::<(AtomicPtr<u8>, u8)>();
                scope.spawn(move || {
                    for (block, value) in blocks {
                        let block = NonNull::new(block.into_inner()).unwrap();
                        assert!(is_filled_with(block, 48, value));
                        // SAFETY: the block was allocated with this size and sent to this thread.
                        unsafe { free(block, 48) };
                    }
                });
                sender
            })
            .collect();
        for n in 0..100_000_usize {
            let block = allocator.allocate(48);
            fill(block, 48, n as u8);
            senders[n % 2].send((AtomicPtr::new(block.as_ptr()), n as u8)).unwrap();
        }
    });
    // All blocks were freed and are enough for new allocations.
    let chunk = arena.chunks.load(Ordering::Relaxed);
    let mut blocks: Vec<NonNull<u8>> = (0..1_000).map(|_| allocator.allocate(48)).collect();
    assert_eq!(arena.chunks.load(Ordering::Relaxed), chunk);
    blocks.sort_unstable();
    assert!(blocks.windows(2).all(|pair| pair[0] != pair[1]), "a block in use must not be allocated again");
}
