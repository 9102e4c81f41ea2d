//! Memory that this process shares with the kernel.

#![allow(unsafe_code, reason = "mmap")]

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::ptr;

/// Readable and writable memory mapping, which starts at a page boundary. Dropping it unmaps the memory.
#[derive(Debug)]
pub(super) struct Mapping {
    start: *mut u8,
    length: usize,
}

// SAFETY: a mapping belongs to the process, not to a thread. Users of the pointer synchronise their accesses.
unsafe impl Send for Mapping {}
// SAFETY: as for `Send`.
unsafe impl Sync for Mapping {}

impl Mapping {
    /// Maps new memory that contains zeros.
    pub fn anonymous(length: usize) -> io::Result<Mapping> {
        Mapping::new(length, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS, -1, 0)
    }

    /// Maps memory of a kernel object.
    pub fn of(object: BorrowedFd<'_>, offset: u64, length: usize) -> io::Result<Mapping> {
        Mapping::new(length, libc::MAP_SHARED, object.as_raw_fd(), offset.try_into().map_err(io::Error::other)?)
    }

    fn new(length: usize, flags: i32, fd: i32, offset: libc::off_t) -> io::Result<Mapping> {
        let access = libc::PROT_READ | libc::PROT_WRITE;
        // SAFETY: the kernel chooses an unused address, so no existing memory is affected.
        let start = unsafe { libc::mmap(ptr::null_mut(), length, access, flags | libc::MAP_POPULATE, fd, offset) };
        if start == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        Ok(Mapping { start: start.cast(), length })
    }

    /// Returns a pointer to `count` values at an offset in octets.
    ///
    /// # Panics
    ///
    /// If the values are not aligned or not within the mapping.
    #[inline]
    pub fn pointer<T>(&self, offset: usize, count: usize) -> *mut T {
        assert!(offset.is_multiple_of(align_of::<T>()) && offset <= self.length);
        assert!(count * size_of::<T>() <= self.length - offset);
        self.start.wrapping_add(offset).cast()
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: the range is this mapping, and all references into it borrow from its owner.
        unsafe { libc::munmap(self.start.cast(), self.length) };
    }
}
