//! Replacement of this process without a lost query: it starts its successor, hands over its sockets and its
//! [state](super::handover), and stops once the successor answers. If anything fails before that, this process continues.

use std::ffi::OsString;
use std::io;
use std::net::{Ipv4Addr, Shutdown, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, timeout_at};

use super::handover::{self, Offer, StateReceiver};
use crate::net::hand_over::{HandoverChannel, InheritedSockets, SocketRole};
use crate::report::InspectorClient;

/// Command-line argument for a process that replaces a running server. Its standard input connects it to that server.
pub const TAKE_OVER: &str = "--take-over";
/// Maximum time for a successor to start, in addition to its wait for clusters to sync.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Executable path and arguments of this process, used to start its successor. The file may be a newer version by now.
#[derive(Debug, Clone)]
pub struct Program {
    path: PathBuf,
    arguments: Vec<OsString>,
}

impl Program {
    /// Returns the command line of this process. Call it at startup, because the path that the system reports for the
    /// executable changes once the file is replaced.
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

/// Startup step reached by the successor, the process that takes over from this one.
pub enum Progress {
    /// The successor waits for this process's data of the clusters, which [`Successor::send_state`] sends.
    NeedsState,
    /// The successor answers queries.
    Ready,
}

/// New process that was started to take over from this one. The new process applies no cluster updates to its answers until
/// this value is dropped, which closes the connection `state`.
pub struct Successor {
    child: Child,
    /// Connection over which this process sends its state to the successor.
    state: UnixStream,
    /// Task that tells the successor which state is available and waits for its request; `None` once it has ended.
    request: Option<JoinHandle<io::Result<()>>>,
    /// Task that sends the state.
    transfer: Option<JoinHandle<io::Result<()>>>,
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
        offer: Offer,
        sockets: impl Iterator<Item = (SocketRole, SocketAddr, BorrowedFd<'s>)>,
    ) -> io::Result<Successor> {
        let (ours, theirs) = HandoverChannel::pair()?;
        let (state, their_state) = UnixStream::pair()?;
        let offer_stream = state.try_clone()?;
        let mut sockets: Vec<(SocketRole, SocketAddr, OwnedFd)> = sockets
            .map(|(role, address, socket)| Ok((role, address, socket.try_clone_to_owned()?)))
            .collect::<io::Result<_>>()?;
        sockets.push((SocketRole::State, (Ipv4Addr::UNSPECIFIED, 0).into(), their_state.into()));
        let child = Command::new(&program.path)
            .args(&program.arguments)
            .arg(TAKE_OVER)
            .stdin(Stdio::from(OwnedFd::from(theirs)))
            .spawn()?;
        // Sending can block until the successor reads, so it runs on blocking threads.
        let request = Some(spawn_blocking(move || handover::send_offer(offer_stream, &offer)));
        let ready = spawn_blocking(move || {
            ours.hand_over(sockets.iter().map(|(role, address, socket)| (*role, *address, socket.as_fd())))?;
            drop(sockets);
            ours.await_ready()
        });
        let deadline = Instant::now() + wait + START_TIMEOUT;
        Ok(Successor { child, state, request, transfer: None, ready: Some(ready), deadline })
    }

    /// Starts a task that reads the state of this process through `inspector` and sends it to the successor.
    pub fn send_state(&mut self, inspector: InspectorClient) {
        let stream = self.state.try_clone();
        self.transfer = Some(tokio::spawn(async move { handover::send_state(stream?, inspector).await }));
    }

    pub fn id(&self) -> Option<u32> {
        self.child.id()
    }

    /// Waits until the new process requests the state or is ready to answer. `Err` says why it failed. Cancel safe.
    pub async fn progress(&mut self) -> Result<Progress, String> {
        if let Some(request) = &mut self.request {
            let result = timeout_at(self.deadline, request).await;
            self.request = None;
            // After an error, the following steps find out why the successor has failed.
            if matches!(result, Ok(Ok(Ok(())))) {
                return Ok(Progress::NeedsState);
            }
        }
        if let Some(transfer) = &mut self.transfer {
            // The time for the transfer depends on the number of objects, so only each write has a time limit.
            let result = transfer.await.unwrap_or_else(|panic| Err(panic.into()));
            (self.transfer, self.deadline) = (None, Instant::now() + START_TIMEOUT);
            result.map_err(|error| format!("did not receive the state: {error}"))?;
        }
        if let Some(ready) = &mut self.ready {
            let result = timeout_at(self.deadline, ready).await;
            self.ready = None;
            match result {
                Ok(Ok(Ok(()))) => return Ok(Progress::Ready),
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

    /// Sends a signal, unless the successor has ended.
    pub fn signal(&self, signal: Signal) {
        let pid = self.child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        let _ = pid.map(|pid| kill_process(pid, signal));
    }
}

impl Drop for Successor {
    fn drop(&mut self) {
        // This also ends the tasks, which have copies of the connection.
        let _ = self.state.shutdown(Shutdown::Both);
    }
}

/// Connection to the process that started this one.
pub struct Predecessor {
    channel: HandoverChannel,
    /// Receiver of the predecessor's state. `None`: already received, or the predecessor's version sends no state.
    pub state: Option<StateReceiver>,
}

impl Predecessor {
    /// Receives the predecessor's sockets, and its offer (which state it can send), through the standard input.
    pub fn take_over() -> io::Result<(Predecessor, InheritedSockets)> {
        let channel = HandoverChannel::from(io::stdin().as_fd().try_clone_to_owned()?);
        let mut inherited = channel.take_over()?;
        let state = inherited.remove_all(SocketRole::State).pop();
        let state = state.map(|stream| StateReceiver::new(stream.into())).transpose()?;
        Ok((Predecessor { channel, state }, inherited))
    }

    /// Notifies the predecessor that this process answers queries. Fails if the predecessor has already
    /// ended.
    pub fn report_ready(&self) -> io::Result<()> {
        self.channel.send_ready()
    }
}
