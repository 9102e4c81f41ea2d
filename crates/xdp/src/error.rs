//! Errors of XDP. Each text says how to fix the problem.

use std::io;

use crate::socket::LOCKED_MEMORY;

/// Reason why XDP does not run on an interface.
#[derive(Debug, thiserror::Error)]
pub enum XdpError {
    #[error("no network interface has this name; see `ip link`")]
    NoInterface,
    #[error("it is no Ethernet interface; remove `xdp` from its listeners")]
    NotEthernet,
    #[error("its MTU is {0}, but the longest answers need 1280; raise it")]
    SmallMtu(u32),
    #[error("the process lacks {}; grant the capabilities that docs/xdp.md lists", .0.join(", "))]
    Capabilities(Vec<&'static str>),
    #[error("each queue locks {} MiB of memory; raise the limit (ulimit -l) or grant CAP_IPC_LOCK", LOCKED_MEMORY >> 20)]
    LockedMemory,
    #[error("another AF_XDP socket uses queue {0}; stop its process")]
    QueueInUse(u32),
    #[error("another XDP program is attached; see `ip link show`")]
    OtherProgram,
    #[error("its driver does not support XDP, or not with the current MTU and offloads; see `dmesg`")]
    Driver,
    #[error("the interface has changed")]
    InterfaceChanged,
    #[error("cannot {0}: {1}")]
    System(&'static str, #[source] io::Error),
}
