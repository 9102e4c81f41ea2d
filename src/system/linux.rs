//! Functions that use features of Linux.

use std::fs;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

pub use hickory_resolver::system_conf::read_system_conf as read_resolver_config;
use rustix::process::{Signal, set_parent_process_death_signal};
use rustix::time::ClockId;
pub use signpost_xdp::{XdpMetrics, XdpService};
use socket2::{SockRef, Socket};

use super::ProcessFacts;

/// True if the system can have XDP and systemd.
pub const IS_LINUX: bool = true;
/// Clock for the time of day. It can be some milliseconds late, but is read quickly and without a system call.
pub const FAST_CLOCK: ClockId = ClockId::RealtimeCoarse;
/// Limit of open files that the process requests from the kernel. Health probes may use half of it.
pub const MAX_OPEN_FILES: u64 = 32_768;
/// Privilege that a port below 1024 needs, for error messages.
pub const LOW_PORT_PRIVILEGE: &str = "CAP_NET_BIND_SERVICE";

/// Returns the number of the core that runs the calling thread.
pub fn current_core() -> usize {
    rustix::thread::sched_getcpu()
}

/// Adds `niceness` to that of the calling thread. Errors are ignored, because only speed depends on this.
pub fn lower_thread_priority(niceness: i32) {
    let _ = rustix::process::nice(niceness);
}

/// Reports whether a stream socket listens for connections.
pub fn is_listening(socket: &Socket) -> io::Result<bool> {
    socket.is_listener()
}

/// Makes the kernel close a TCP connection whose sent data stays unacknowledged for `timeout` (TCP_USER_TIMEOUT).
pub fn set_acknowledgement_timeout(socket: SockRef<'_>, timeout: Duration) -> io::Result<()> {
    socket.set_tcp_user_timeout(Some(timeout))
}

/// Makes the process of `command` end with the thread that starts it, even if a signal kills this program.
#[allow(unsafe_code, reason = "`Command` has no safe way to end the child with its parent")]
pub fn end_with_parent(command: &mut Command) {
    // SAFETY: a single system call is safe between fork and exec.
    unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?)) };
}

/// Reads the fields 2 and 22 of proc_pid_stat(5). Returns `None` if this user sees no such process.
pub fn process_facts(id: u32) -> Option<ProcessFacts> {
    let text = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    // The name is in parentheses, and can itself contain them.
    let (_, after_id) = text.split_once('(')?;
    let (name, fields) = after_id.rsplit_once(") ")?;
    Some(ProcessFacts { name: name.to_owned(), started: fields.split(' ').nth(19)?.to_owned() })
}
