//! Hints for the kernel, the processor and the allocator that reduce the time for which queries wait for
//! memory. They never affect results.

#![allow(unsafe_code, reason = "calls the C library and a processor instruction")]

use std::mem::MaybeUninit;
use std::ops::Range;

/// Size of a huge page in bytes on x86-64, and on arm64 with 4 KiB pages.
pub const HUGE_PAGE_SIZE: usize = 2 << 20;

/// Prefetches the cache line at `address`, which need not be valid.
#[inline]
pub fn prefetch<T>(address: *const T) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: prefetching reads nothing and faults on no address; every x86-64 processor has the instruction.
    unsafe {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T0>(address.cast());
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = address;
}

/// Advises the kernel to use huge pages for memory that will be written, because they cause fewer TLB misses.
/// A kernel without huge pages ignores the hint.
pub fn prefer_huge_pages<T>(memory: &mut [MaybeUninit<T>]) {
    // Only the huge pages that are completely inside the memory.
    let Range { start, end } = memory.as_mut_ptr_range();
    advise(
        start,
        start.addr().next_multiple_of(HUGE_PAGE_SIZE),
        end.addr() & !(HUGE_PAGE_SIZE - 1),
        Advice::UseHugePages,
    );
}

/// Asks the kernel to move a large slice to huge pages (needs Linux 6.1). The move is needed because the allocator often reuses
/// memory that already consists of normal pages.
pub fn move_to_huge_pages<T>(values: &mut [T]) {
    if size_of_val(values) > HUGE_PAGE_SIZE {
        // Includes the huge pages at both ends, which also contain neighbouring memory.
        let Range { start, end } = values.as_mut_ptr_range();
        advise(
            start,
            start.addr() & !(HUGE_PAGE_SIZE - 1),
            end.addr().next_multiple_of(HUGE_PAGE_SIZE),
            Advice::MoveToHugePages,
        );
    }
}

/// Makes glibc's allocator merge small blocks and return large ones as soon as they are freed. Call it at the start, because it
/// also merges the blocks that are already free.
pub fn configure_allocator() {
    #[cfg(all(target_os = "linux", target_env = "gnu", not(any(loom, miri))))]
    // SAFETY: each call sets a parameter of the allocator under the allocator's lock (mallopt(3)).
    unsafe {
        /// Size in bytes from which a block gets its own mapping.
        const LARGE_BLOCK: libc::c_int = 4 << 20;

        // By default, small blocks are only merged when a large one is freed. That blocks the core of a worker for about 4 ms
        // while 100,000 services change.
        libc::mallopt(libc::M_MXFAST, 0);
        // By default, freeing a large block raises this threshold up to 32 MiB. The heaps of several threads then keep the
        // buffers of earlier location databases, 70 MiB after two reloads.
        libc::mallopt(libc::M_MMAP_THRESHOLD, LARGE_BLOCK);
        // glibc has the same ratio between the two thresholds while it adjusts them itself.
        libc::mallopt(libc::M_TRIM_THRESHOLD, 2 * LARGE_BLOCK);
    }
}

/// Returns free pages to the kernel. glibc otherwise returns only the end of its heaps, so the memory of a
/// large list stays allocated. This takes some milliseconds for a million services.
pub fn return_freed_memory() {
    #[cfg(all(target_os = "linux", target_env = "gnu", not(any(loom, miri))))]
    // SAFETY: the function takes the allocator's locks itself (malloc_trim(3)), and any argument is valid.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Advice about memory that does not change its contents.
enum Advice {
    UseHugePages,
    MoveToHugePages,
}

/// Calls `madvise` for the pages from `start` to `end`, which `memory` overlaps.
#[cfg(all(target_os = "linux", not(any(loom, miri))))]
fn advise<T>(memory: *mut T, start: usize, end: usize, advice: Advice) {
    let advice = match advice {
        Advice::UseHugePages => libc::MADV_HUGEPAGE,
        Advice::MoveToHugePages => libc::MADV_COLLAPSE,
    };
    if start < end {
        // SAFETY: the advice changes no contents, even of neighbouring memory, and the kernel ignores pages
        // that are not mapped. An error only means that the kernel does not follow the advice.
        unsafe { libc::madvise(memory.with_addr(start).cast(), end - start, advice) };
    }
}

/// Does nothing, because only the kernel of Linux takes this advice.
#[cfg(not(all(target_os = "linux", not(any(loom, miri)))))]
fn advise<T>(_memory: *mut T, _start: usize, _end: usize, _advice: Advice) {}
