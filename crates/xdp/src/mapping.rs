//! Memory that this process shares with the kernel.

use std::io;
use std::os::fd::BorrowedFd;

use memmap2::{MmapOptions, MmapRaw};

/// Readable and writable memory mapping, which starts at a page boundary. Its pages are allocated in advance.
#[derive(Debug)]
pub(super) struct Mapping(MmapRaw);

impl Mapping {
    /// Maps new memory that contains zeros.
    pub fn anonymous(length: usize) -> io::Result<Mapping> {
        Ok(Mapping(MmapOptions::new().len(length).populate().map_anon()?.into()))
    }

    /// Maps `length` bytes at `offset` of the file descriptor `object`, such as an AF_XDP socket or a BPF map.
    pub fn of(object: BorrowedFd<'_>, offset: u64, length: usize) -> io::Result<Mapping> {
        MmapOptions::new().offset(offset).len(length).populate().map_raw(&object).map(Mapping)
    }

    /// Returns a pointer to `count` values at an offset in octets.
    ///
    /// # Panics
    ///
    /// If the values are not aligned or not within the mapping.
    #[inline]
    pub fn pointer<T>(&self, offset: usize, count: usize) -> *mut T {
        assert!(offset.is_multiple_of(align_of::<T>()) && offset <= self.0.len());
        assert!(count * size_of::<T>() <= self.0.len() - offset);
        self.0.as_mut_ptr().wrapping_add(offset).cast()
    }
}
