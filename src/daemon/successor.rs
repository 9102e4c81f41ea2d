//! Replacement of this process without a lost query: it starts its successor, hands over its sockets and
//! stops once the successor answers. If anything fails before that, this process continues.

use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, timeout_at};

use crate::net::hand_over::{HandoverChannel, InheritedSockets, SocketRole};

/// Argument for a successor. Its standard input is the connection to its predecessor.
pub const TAKE_OVER: &str = "--take-over";
/// Maximum time for a successor to start, in addition to its wait for clusters to sync.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Command line of this process. The file at its path may be a newer program by now.
#[derive(Debug, Clone)]
pub struct Program {
    path: PathBuf,
    arguments: Vec<OsString>,
}

impl Program {
    /// Returns the command line of this process. Call it at the start, because the path of a replaced program
    /// changes.
    pub fn current() -> io::Result<Program> {
        let mut arguments = std::env::args_os();
        // The path as it was called can be a link that leads to a newer program. A program found through PATH
        // has no directory in its name, so the path of its file is used.
        let path = match arguments.next().map(PathBuf::from).filter(|path| path.components().count() > 1) {
            Some(path) => std::path::absolute(path)?,
            None => std::env::current_exe()?,
        };
        Ok(Program { path, arguments: arguments.filter(|argument| argument != TAKE_OVER).collect() })
    }
}

/// Process that was started to take over from this one and does not answer queries yet.
pub struct Successor {
    child: Child,
    /// Task that hands over the sockets and waits for readiness; `None` once it has ended.
    ready: Option<JoinHandle<io::Result<()>>>,
    deadline: Instant,
}

impl Successor {
    /// Starts a successor and hands over `sockets`. `wait` is the maximum time that the successor waits for
    /// clusters to sync.
    pub fn start<'s>(
        program: &Program,
        wait: Duration,
        sockets: impl Iterator<Item = (SocketRole, SocketAddr, BorrowedFd<'s>)>,
    ) -> io::Result<Successor> {
        let (ours, theirs) = HandoverChannel::pair()?;
        let child = Command::new(&program.path)
            .args(&program.arguments)
            .arg(TAKE_OVER)
            .stdin(Stdio::from(OwnedFd::from(theirs)))
            .spawn()?;
        // Sending can block until the successor reads, so it runs on a blocking thread.
        let sockets: Vec<(SocketRole, SocketAddr, OwnedFd)> = sockets
            .map(|(role, address, socket)| Ok((role, address, socket.try_clone_to_owned()?)))
            .collect::<io::Result<_>>()?;
        let ready = spawn_blocking(move || {
            ours.hand_over(sockets.iter().map(|(role, address, socket)| (*role, *address, socket.as_fd())))?;
            drop(sockets);
            ours.await_ready()
        });
        Ok(Successor { child, ready: Some(ready), deadline: Instant::now() + wait + START_TIMEOUT })
    }

    pub fn id(&self) -> Option<u32> {
        self.child.id()
    }

    /// Waits until the successor answers queries. Returns the reason if it does not. The function is cancel
    /// safe.
    pub async fn wait_until_ready(&mut self) -> Result<(), String> {
        if let Some(ready) = &mut self.ready {
            let result = timeout_at(self.deadline, ready).await;
            self.ready = None;
            match result {
                Ok(Ok(Ok(()))) => return Ok(()),
                Ok(Ok(Err(_))) => {}
                Ok(Err(panic)) => return Err(panic.to_string()),
                Err(_) => return Err("not ready in time".to_owned()),
            }
        }
        match timeout_at(self.deadline, self.child.wait()).await {
            Ok(Ok(status)) => Err(format!("ended with {status}")),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("stopped responding after it received the sockets".to_owned()),
        }
    }

    /// Ends the successor process.
    pub fn stop(&mut self) {
        let pid = self.child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        // The successor may have ended already.
        let _ = pid.map(|pid| kill_process(pid, Signal::TERM));
    }
}

/// Connection to the process that started this one.
pub struct Predecessor {
    channel: HandoverChannel,
}

impl Predecessor {
    /// Receives the sockets of the predecessor from the standard input.
    pub fn take_over() -> io::Result<(Predecessor, InheritedSockets)> {
        let channel = HandoverChannel::from(io::stdin().as_fd().try_clone_to_owned()?);
        let inherited = channel.take_over()?;
        Ok((Predecessor { channel }, inherited))
    }

    /// Notifies the predecessor that this process answers queries. Fails if the predecessor has already
    /// ended.
    pub fn report_ready(&self) -> io::Result<()> {
        self.channel.send_ready()
    }
}
