//! Memory for the entries of the name map, allocated one after another in large chunks.
//!
//! Chunks are huge pages if the kernel has some. With the general allocator, entries would be spread over
//! many pages, and each query would also wait for the address translation of its entry.
//!
//! One thread [allocates](BlockAllocator::allocate) blocks, and any thread can [free] them without a lock.
//! With a lock, a thread that loses its core while holding it would delay all others.
//!
//! A freed block is only reused for the same size class. Chunks are freed with the arena, which each reload
//! of the configuration replaces. Until then, memory use is that of the highest number of blocks of each
//! class.
//!
//! # Soundness
//!
//! 1. A block is in exactly one place: in use, in a stack of the [`Arena`], or in a list of its only
//!    [`BlockAllocator`]. [`free`] adds it to the stack, which its caller guarantees to be allowed. The
//!    allocator always removes all blocks of a stack at once, so no thread follows the link of a block that
//!    another thread may have removed.
//! 2. The link of a block is written before the block is added to the stack (Release) and read after it was
//!    removed (Acquire).
//! 3. A [`Chunk`] exists as long as its arena. Blocks and the pointer from a chunk to its arena are valid until then.

#![allow(unsafe_code, reason = "allocates the entries of the table")]

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::mem::MaybeUninit;
use std::ptr::{self, NonNull};
use std::sync::Arc;
#[cfg(not(loom))]
use std::sync::atomic::{AtomicPtr, Ordering};
use std::{array, slice};

// tests/loom compiles this file separately, with these replacements.
#[cfg(loom)]
use super::shim::{Access, AtomicPtr, Ordering};
use crate::memory::{HUGE_PAGE_SIZE, prefer_huge_pages};

/// Size and alignment of a chunk in bytes.
const CHUNK: usize = if cfg!(loom) { 4 << 10 } else { HUGE_PAGE_SIZE };
/// Difference between adjacent size classes in bytes, and the alignment of blocks.
const SIZE_STEP: usize = if cfg!(loom) { 64 } else { 16 };
/// Size of the largest block in a chunk in bytes. Larger blocks are rare and come from the general allocator.
const MAX_BLOCK: usize = if cfg!(loom) { 2 * SIZE_STEP } else { 1024 };
const SIZE_CLASSES: usize = MAX_BLOCK / SIZE_STEP;

/// Memory pool for the entries of a hash map: large chunks that are divided into blocks, and lists of freed blocks.
pub(super) struct Arena {
    /// Stacks of freed blocks, by size class.
    returned: [AtomicPtr<FreeBlock>; SIZE_CLASSES],
    chunks: AtomicPtr<Chunk>,
}

/// Beginning of a chunk of memory. The blocks of the chunk follow.
#[repr(C, align(16))]
struct Chunk {
    /// Arena that the chunk belongs to.
    arena: *const Arena,
    /// Previously allocated chunk of the same arena; the chunks form a linked list.
    previous: *mut Chunk,
}

/// Header at the start of a freed memory block, which links the block into a free list.
struct FreeBlock {
    #[cfg(loom)]
    access: Access,
    next: *mut FreeBlock,
}

impl FreeBlock {
    fn linked_to(next: *mut FreeBlock) -> FreeBlock {
        const { assert!(size_of::<FreeBlock>() <= SIZE_STEP && align_of::<FreeBlock>() <= SIZE_STEP) };
        FreeBlock {
            #[cfg(loom)]
            access: Access::written(),
            next,
        }
    }
}

/// Allocator of an arena's blocks. Each arena has one.
pub(super) struct BlockAllocator {
    arena: Arc<Arena>,
    /// Lists of freed blocks that were taken from the arena, by size class. They are atomic only to make this
    /// type [`Send`].
    recycled: [AtomicPtr<FreeBlock>; SIZE_CLASSES],
    /// Start of the unused rest of the newest chunk.
    unused: AtomicPtr<u8>,
    /// Number of bytes at the end of the newest chunk that are not allocated yet.
    unused_bytes: usize,
}

const CHUNK_LAYOUT: Layout = match Layout::from_size_align(CHUNK, CHUNK) {
    Ok(layout) => layout,
    Err(_) => panic!("a chunk is aligned to its size"),
};

/// Returns the size class of a block, or `None` if it comes from the general allocator.
fn size_class(size: usize) -> Option<usize> {
    (1..=MAX_BLOCK).contains(&size).then(|| (size - 1) / SIZE_STEP)
}

fn large_layout(size: usize) -> Layout {
    Layout::from_size_align(size, SIZE_STEP).expect("an entry is far below isize::MAX")
}

/// Returns an empty list of freed blocks for each size class.
fn empty_lists() -> [AtomicPtr<FreeBlock>; SIZE_CLASSES] {
    array::from_fn(|_| AtomicPtr::new(ptr::null_mut()))
}

/// Creates an arena without chunks, and its allocator.
pub(super) fn new() -> (Arc<Arena>, BlockAllocator) {
    let arena = Arc::new(Arena { returned: empty_lists(), chunks: AtomicPtr::new(ptr::null_mut()) });
    let allocator = BlockAllocator {
        arena: Arc::clone(&arena),
        recycled: empty_lists(),
        unused: AtomicPtr::new(ptr::null_mut()),
        unused_bytes: 0,
    };
    (arena, allocator)
}

impl BlockAllocator {
    /// Allocates `size` bytes, which must not be 0, aligned to 16. The contents are undefined. The block is
    /// valid until it is [freed](free). Blocks in chunks are also freed when both arena and allocator are
    /// dropped.
    pub fn allocate(&mut self, size: usize) -> NonNull<u8> {
        let Some(class) = size_class(size) else {
            let layout = large_layout(size);
            assert_ne!(size, 0);
            // SAFETY: the layout is not empty.
            return NonNull::new(unsafe { alloc(layout) }).unwrap_or_else(|| handle_alloc_error(layout));
        };
        self.reuse(class).unwrap_or_else(|| self.allocate_from_chunk((class + 1) * SIZE_STEP))
    }

    /// Returns a freed block of this size class.
    fn reuse(&mut self, class: usize) -> Option<NonNull<u8>> {
        let recycled = &mut self.recycled[class];
        let mut block = recycled.load(Ordering::Relaxed);
        if block.is_null() {
            let stack = &self.arena.returned[class];
            // Most stacks are empty, and reading is cheaper than swapping.
            if stack.load(Ordering::Relaxed).is_null() {
                return None;
            }
            block = stack.swap(ptr::null_mut(), Ordering::Acquire);
        }
        let block = NonNull::new(block)?;
        // SAFETY: the block is in this list only, and its link was written before.
        let next = unsafe {
            #[cfg(loom)]
            (*block.as_ptr()).access.read();
            (*block.as_ptr()).next
        };
        recycled.store(next, Ordering::Relaxed);
        Some(block.cast())
    }

    /// Returns a new block from the newest chunk. `size` is a multiple of [`SIZE_STEP`] and at most [`MAX_BLOCK`].
    fn allocate_from_chunk(&mut self, size: usize) -> NonNull<u8> {
        if self.unused_bytes < size {
            self.add_chunk();
        }
        let block = self.unused.load(Ordering::Relaxed);
        self.unused_bytes -= size;
        // SAFETY: `unused` points to `unused_bytes` free bytes of a chunk, of which the block is the
        // beginning. A pointer to the end of a chunk is still valid.
        self.unused.store(unsafe { block.add(size) }, Ordering::Relaxed);
        NonNull::new(block).expect("the allocator has a chunk")
    }

    fn add_chunk(&mut self) {
        const { assert!(CHUNK - size_of::<Chunk>() >= MAX_BLOCK) };
        // SAFETY: the layout is not empty. The head is written within the chunk, and the unused part begins after it.
        unsafe {
            let Some(chunk) = NonNull::new(alloc(CHUNK_LAYOUT).cast::<Chunk>()) else {
                handle_alloc_error(CHUNK_LAYOUT)
            };
            prefer_huge_pages(slice::from_raw_parts_mut(chunk.as_ptr().cast::<MaybeUninit<u8>>(), CHUNK));
            let previous = self.arena.chunks.load(Ordering::Relaxed);
            chunk.write(Chunk { arena: Arc::as_ptr(&self.arena), previous });
            self.arena.chunks.store(chunk.as_ptr(), Ordering::Relaxed);
            self.unused.store(chunk.as_ptr().add(1).cast(), Ordering::Relaxed);
        }
        self.unused_bytes = CHUNK - size_of::<Chunk>();
    }
}

/// Frees a block without waiting.
///
/// # Safety
///
/// The block came from [`BlockAllocator::allocate`] with this size, its arena still exists, and nothing uses
/// it any more.
pub(super) unsafe fn free(block: NonNull<u8>, size: usize) {
    let Some(class) = size_class(size) else {
        // SAFETY: the block came from the general allocator with this layout.
        return unsafe { dealloc(block.as_ptr(), large_layout(size)) };
    };
    let chunk = block.as_ptr().map_addr(|address| address & !(CHUNK - 1)).cast::<Chunk>();
    let block = block.as_ptr().cast::<FreeBlock>();
    // SAFETY: the block is in a chunk, which begins at a multiple of its size. Chunk and arena still exist.
    // The block is large enough and aligned for a link, and belongs to this thread until it is on the stack.
    unsafe {
        let stack = &(*(*chunk).arena).returned[class];
        let mut top = stack.load(Ordering::Relaxed);
        loop {
            block.write(FreeBlock::linked_to(top));
            match stack.compare_exchange_weak(top, block, Ordering::Release, Ordering::Relaxed) {
                Ok(_) => return,
                Err(now) => top = now,
            }
        }
    }
}

impl Drop for Arena {
    fn drop(&mut self) {
        let mut next = self.chunks.load(Ordering::Relaxed);
        while let Some(chunk) = NonNull::new(next) {
            // SAFETY: the chunk came from `add_chunk` and is in this list once. Everything that allocates or
            // frees blocks holds the arena.
            unsafe {
                next = (*chunk.as_ptr()).previous;
                dealloc(chunk.as_ptr().cast(), CHUNK_LAYOUT);
            }
        }
    }
}

#[cfg(all(test, not(loom)))]
mod tests;
