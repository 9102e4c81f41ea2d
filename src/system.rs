//! Differences between operating systems. The modules `linux` and `portable` have the same items, and `portable` is
//! written for macOS. UDP sockets have their own two variants in `net/udp.rs`.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(any(test, not(target_os = "linux")))]
#[cfg_attr(test, allow(dead_code, reason = "the program uses the module `linux`"))]
mod portable;

#[cfg(target_os = "linux")]
pub use self::linux::*;
#[cfg(not(target_os = "linux"))]
pub use self::portable::*;

/// Facts that tell a process from earlier ones with the same ID.
#[derive(Debug, PartialEq, Eq)]
pub struct ProcessFacts {
    /// Name of the program, cut to 15 or 16 bytes.
    pub name: String,
    /// Time of the start, in a format of the system. It is only meant for comparisons.
    pub started: String,
}
