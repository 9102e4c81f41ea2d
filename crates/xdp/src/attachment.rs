//! XDP on one interface: the program, and a socket with a worker for each receive queue.

use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use rustix::thread::{CapabilitySet, capabilities};
use signpost_core::settings::Listener;

use super::assembler::{Assembler, XdpAction};
use super::bpf::{Link, Map, Program};
use super::interface::Interface;
use super::program;
use super::socket::{MAX_ZERO_COPY_MTU, SocketHandle, XdpSocket};
use super::worker::Worker;
use crate::metrics::{XdpCounter, XdpMetrics};
use crate::{XdpError, XdpHost};

/// Time for which the XDP program may still redirect frames to an AF_XDP socket after its removal from the socket map.
const REDIRECT_GRACE: Duration = Duration::from_millis(20);

/// Returns the Linux capabilities that XDP needs and this process lacks.
pub fn missing_capabilities() -> Vec<&'static str> {
    let Ok(mut present) = capabilities(None).map(|sets| sets.effective) else { return Vec::new() };
    if present.contains(CapabilitySet::SYS_ADMIN) {
        present |= CapabilitySet::BPF;
    }
    let needed = [
        (CapabilitySet::NET_RAW, "CAP_NET_RAW"),
        (CapabilitySet::NET_ADMIN, "CAP_NET_ADMIN"),
        (CapabilitySet::BPF, "CAP_BPF"),
    ];
    needed.into_iter().filter(|(capability, _)| !present.contains(*capability)).map(|(_, name)| name).collect()
}

/// XDP program and workers that run on one interface. Dropping it blocks until the remaining frames are answered.
pub(super) struct InterfaceAttachment {
    interface: Interface,
    socket_map: Map,
    queues: Vec<Queue>,
    stopping: Arc<AtomicBool>,
    metrics: Arc<XdpMetrics>,
}

struct Queue {
    socket: SocketHandle,
    /// Thread that answers the queries of this receive queue; `None` after it was joined.
    worker: Option<thread::JoinHandle<io::Result<()>>>,
    /// Drop and error counters of the socket at the last update of the metrics. The next update adds only the increase.
    counted: [u64; 5],
}

impl InterfaceAttachment {
    /// Starts XDP for the `listeners` on the network interface `name`. `link` is the kernel's attachment of an earlier XDP
    /// program, if any. It is reused if it is on this interface, and replaced otherwise.
    pub fn start(
        name: &str,
        listeners: &[Listener],
        link: &mut Option<Link>,
        server: &Arc<dyn XdpHost>,
        metrics: &Arc<XdpMetrics>,
    ) -> Result<InterfaceAttachment, XdpError> {
        let interface = Interface::find(name)?;
        let missing = missing_capabilities();
        if !missing.is_empty() {
            return Err(XdpError::Capabilities(missing));
        }

        // This comes first, because each attempt to bind a socket can reset a queue of the interface.
        let link = reserve(interface.index, link)?;
        let copy = listeners.iter().flat_map(|listener| &listener.xdp).any(|xdp| xdp.copy)
            || interface.mtu > MAX_ZERO_COPY_MTU;
        let mut sockets = Vec::new();
        for queue in 0..interface.queues {
            sockets.push(bind_socket(&interface, queue, copy)?);
        }

        let socket_map = Map::for_sockets(interface.queues).map_err(failed("create a BPF map"))?;
        let instructions = program::assemble(interface.mac, listeners, &socket_map);
        let program = Program::load(&instructions).map_err(failed("load the XDP program"))?;
        // The map is still empty, so the sockets get all queries until the workers run.
        link.replace(&program).map_err(failed("attach the XDP program"))?;

        let mut attachment = InterfaceAttachment {
            interface,
            socket_map,
            queues: Vec::new(),
            stopping: Arc::default(),
            metrics: metrics.clone(),
        };
        for socket in sockets {
            attachment.start_worker(socket, listeners, server).map_err(failed("start a worker"))?;
        }
        attachment.check(name)?;
        attachment.metrics.set_queues(attachment.queues(), attachment.is_zero_copy());
        Ok(attachment)
    }

    /// Starts the worker of the next queue.
    fn start_worker(&mut self, socket: XdpSocket, listeners: &[Listener], server: &Arc<dyn XdpHost>) -> io::Result<()> {
        let queue = self.queues.len();
        let handle = socket.handle().clone();
        let worker = Worker::new(socket, listeners, &**server, self.metrics.clone())?;
        let server = server.clone();
        let queues = self.interface.queues as usize;
        let stopping = self.stopping.clone();
        let worker = thread::Builder::new().name("xdp".into()).spawn(move || {
            server.pin_worker(queue, queues);
            worker.run(&stopping)
        })?;
        self.queues.push(Queue { socket: handle.clone(), worker: Some(worker), counted: [0; 5] });
        self.socket_map.set_socket(queue as u32, Some(handle.as_fd()))
    }

    pub fn queues(&self) -> u32 {
        self.interface.queues
    }

    pub fn is_zero_copy(&self) -> bool {
        self.queues.iter().all(|queue| queue.socket.is_zero_copy())
    }

    /// Updates the metrics. Returns an error if XDP has to be restarted on the interface `name`.
    pub fn check(&mut self, name: &str) -> Result<(), XdpError> {
        self.update_metrics();
        match Interface::find(name) {
            Ok(interface) if interface != self.interface => return Err(XdpError::InterfaceChanged),
            // A lack of file descriptors or memory does not affect the workers.
            Ok(_) | Err(XdpError::System(..)) => {}
            Err(error) => return Err(error),
        }
        for queue in &mut self.queues {
            if let Some(worker) = queue.worker.take_if(|worker| worker.is_finished()) {
                let error = match worker.join() {
                    Ok(Err(error)) => error,
                    Ok(Ok(())) | Err(_) => io::Error::other("a worker panicked; please report this"),
                };
                return Err(XdpError::System("send answers", error));
            }
        }
        Ok(())
    }

    fn update_metrics(&mut self) {
        for queue in &mut self.queues {
            let Ok(statistics) = queue.socket.statistics() else { continue };
            let totals = [
                (XdpCounter::RxRingFull, statistics.rx_ring_full.unwrap_or_default()),
                (XdpCounter::RxOther, statistics.rx_dropped),
                (XdpCounter::RxInvalid, statistics.rx_invalid_descs),
                (XdpCounter::TxInvalid, statistics.tx_invalid_descs),
                (XdpCounter::FillRingEmpty, statistics.rx_fill_ring_empty_descs.unwrap_or_default()),
            ];
            for ((counter, total), counted) in totals.into_iter().zip(&mut queue.counted) {
                self.metrics.add(counter, total.saturating_sub(*counted));
                *counted = total;
            }
        }
    }
}

impl Drop for InterfaceAttachment {
    fn drop(&mut self) {
        for queue in 0..self.interface.queues {
            // After an error, the kernel removes the socket when it is closed.
            let _ = self.socket_map.set_socket(queue, None);
        }
        thread::sleep(REDIRECT_GRACE);
        self.stopping.store(true, Ordering::Release);
        for worker in self.queues.iter_mut().filter_map(|queue| queue.worker.take()) {
            // An error no longer matters.
            let _ = worker.join();
        }
        self.update_metrics();
        self.metrics.set_queues(0, false);
    }
}

fn bind_socket(interface: &Interface, queue: u32, copy: bool) -> Result<XdpSocket, XdpError> {
    XdpSocket::bind(interface.index, queue, copy).map_err(|error| match error.raw_os_error() {
        Some(libc::EBUSY) => XdpError::QueueInUse(queue),
        Some(libc::ENOBUFS) => XdpError::LockedMemory,
        _ => XdpError::System("open an AF_XDP socket", error),
    })
}

/// Occupies the XDP hook of `interface`: keeps `link` if it is attached there, else attaches a pass-through program.
fn reserve(interface: u32, link: &mut Option<Link>) -> Result<&Link, XdpError> {
    if let Some(existing) = link.take().filter(|link| link.interface().ok() == Some(interface)) {
        return Ok(link.insert(existing));
    }
    let mut code = Assembler::default();
    code.exit_with(XdpAction::Pass);
    let program = Program::load(&code.finish()).map_err(failed("load the XDP program"))?;
    let new = Link::attach(&program, interface).map_err(|error| match error.raw_os_error() {
        Some(libc::EBUSY | libc::EEXIST) => XdpError::OtherProgram,
        Some(libc::EOPNOTSUPP | libc::ERANGE) => XdpError::Driver,
        _ => XdpError::System("attach the XDP program", error),
    })?;
    Ok(link.insert(new))
}

/// Returns a function that converts the error of a system call. `action` completes the words "cannot ...".
fn failed(action: &'static str) -> impl FnOnce(io::Error) -> XdpError {
    move |error| XdpError::System(action, error)
}
