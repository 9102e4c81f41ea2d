//! DNS over UDP. Worker threads receive queries, write each answer over its query, and send the answers.
//!
//! This module only moves datagrams through sockets. [`datagram`](super::datagram) answers them. The modules `linux` and
//! `portable` offer the same functions to listeners. The tests on Linux run both.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(any(test, not(target_os = "linux")))]
#[cfg_attr(test, allow(dead_code, reason = "listeners use the module `linux`"))]
mod portable;

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::ptr;
use std::thread;
use std::time::Duration;

use libc::{c_int, c_void, socklen_t};

#[cfg(target_os = "linux")]
pub use self::linux::*;
#[cfg(not(target_os = "linux"))]
pub use self::portable::*;
use crate::metrics::UdpCounters;

/// Pause after a receive error such as lack of memory, so that the worker does not use a whole core.
const ERROR_PAUSE: Duration = Duration::from_millis(1);

/// Returns a receive error if it is permanent. Otherwise counts it and pauses.
fn check_receive_error(error: io::Error, counters: &mut UdpCounters) -> io::Result<()> {
    match error.raw_os_error() {
        // These are programming errors, so the next call would fail in the same way.
        Some(libc::EBADF | libc::EFAULT | libc::EINVAL | libc::ENOTSOCK) => Err(error),
        Some(libc::EINTR | libc::EAGAIN) => Ok(()),
        // An ICMP error caused by an earlier answer, or lack of memory.
        _ => {
            counters.count_receive_error();
            thread::sleep(ERROR_PAUSE);
            Ok(())
        }
    }
}

/// Sets a socket option whose value is an integer.
#[allow(unsafe_code, reason = "`socket2` lacks some options")]
fn set_option(socket: BorrowedFd<'_>, level: c_int, name: c_int, value: c_int) -> io::Result<()> {
    let pointer = ptr::from_ref(&value).cast::<c_void>();
    let length = size_of::<c_int>() as socklen_t;
    // SAFETY: the pointer and length describe `value`, which outlives the call; the descriptor is open.
    let result = unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, pointer, length) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
