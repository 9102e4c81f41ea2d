//! Listeners: UDP worker threads, TCP connections and the encrypted transports.
//!
//! [`bind`] opens a listener's sockets, [`BoundListener::serve`] starts its threads and tasks, and
//! [`RunningListener`] waits for their end. The crate `signpost_xdp` can take the UDP queries before they reach the sockets.

mod activation;
pub mod connections;
pub mod datagram;
mod encrypted;
pub mod proxy_protocol;
pub mod rate_limit;
pub mod tcp;
pub mod udp;
#[cfg(target_os = "linux")]
mod xdp;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use ipnet::IpNet;
use rustix::time::clock_gettime;
use signpost_core::answer::Transport;
use signpost_core::settings::{Limits, Listener, Protocol};
use signpost_core::table::{ClientNetwork, TableReader};
use socket2::{Domain, Socket, Type};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub use self::activation::{ActivatedSockets, ActivationError};
pub use self::encrypted::{CertificateError, Certificates};
use crate::metrics::{LabelSet, Metrics};
use crate::net::connections::Connections;
use crate::net::datagram::AnswerHandler;
use crate::net::proxy_protocol::Proxies;
use crate::net::tcp::{ResponderPool, StreamTiming};
use crate::query_log::QueryLog;
use crate::system::{FAST_CLOCK, LOW_PORT_PRIVILEGE};

/// Length of the queue of connections that the kernel has accepted, but this process has not: 10 ms at
/// 100,000 connections per second. The kernel limits it to `net.core.somaxconn`.
const BACKLOG: i32 = 1024;
/// Maximum number of attempts to find a free port if the configured port is 0. The UDP socket chooses the
/// port, which may be in use for TCP.
const MAX_PORT_ATTEMPTS: usize = 16;

/// Shared state that the UDP and TCP listeners need to answer queries.
#[derive(Clone)]
pub struct Resources {
    pub reader: TableReader,
    pub metrics: Arc<Metrics>,
    /// Log that receives a sample of the queries; `None`: no query is logged.
    pub query_log: Option<Arc<QueryLog>>,
}

impl Resources {
    /// Creates the handler with which one worker answers the datagrams of a listener.
    fn datagram_handler(&self, listener: &Listener) -> io::Result<AnswerHandler> {
        let handler =
            AnswerHandler::new(listener.policy, self.reader.clone(), random_seed()?, self.metrics.udp_worker());
        let seed = random_seed()?;
        let sampler = self.query_log.as_ref().map(|log| log.sampler(seed));
        Ok(handler.with_sampler(sampler).with_proxies(Proxies::new(&listener.proxies)))
    }
}

/// Sockets of a listener that does not answer queries yet.
pub struct BoundListener {
    listener: Listener,
    /// Sockets of the UDP workers. An encrypted listener has none.
    udp: Vec<udp::Socket>,
    /// Socket that accepts connections: a listening TCP socket, or the UDP socket of QUIC.
    acceptor: Socket,
    /// True if the sockets belong to systemd, and stay open after the listener has stopped.
    is_activated: bool,
    timing: StreamTiming,
    certificates: Certificates,
}

/// Listener that answers queries.
pub struct RunningListener {
    address: SocketAddr,
    tasks: JoinSet<TaskExit>,
}

/// Report that a listener's thread or task has ended, with its error if it failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskExit {
    /// Name, for example `udp 127.0.0.1:8053 worker 0` or `tcp 127.0.0.1:8053`.
    pub name: String,
    /// Error that ended the thread or task; `None` if it was stopped.
    pub error: Option<String>,
}

/// Error for an address that cannot be listened on.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.message())]
pub struct BindError {
    pub address: SocketAddr,
    pub transport: Transport,
    /// Key in the configuration, for example `listeners[0]` or `admin`.
    pub key: String,
    pub source: io::Error,
}

impl BindError {
    pub fn new(address: SocketAddr, transport: Transport, key: &str, source: io::Error) -> BindError {
        BindError { address, transport, key: key.to_owned(), source }
    }

    fn message(&self) -> String {
        let BindError { address, transport, key, source } = self;
        let transport = match transport {
            Transport::Udp => "udp",
            Transport::Tcp => "tcp",
        };
        match source.raw_os_error() {
            Some(libc::EADDRINUSE) => {
                format!("another process listens on {address}/{transport}; stop it or change {key}")
            }
            Some(libc::EACCES | libc::EPERM) if address.port() < 1024 => format!(
                "no permission to listen on {address}/{transport}: a port below 1024 needs {LOW_PORT_PRIVILEGE}; grant it \
                 or give {key} a port from 1024 on"
            ),
            Some(libc::EADDRNOTAVAIL) => {
                format!("no network interface has the address {}; add it to one or change {key}", address.ip())
            }
            Some(libc::EAFNOSUPPORT) => {
                let family = if address.is_ipv6() { "IPv6" } else { "IPv4" };
                format!("this host has no {family}, which {address} needs; switch it on or change {key}")
            }
            Some(libc::EMFILE | libc::ENFILE) => format!(
                "no file descriptor is left to listen on {address}/{transport} ({key}); raise the limit (ulimit -n)"
            ),
            _ => format!("cannot listen on {address}/{transport} ({key}): {source}"),
        }
    }
}

/// Opens the sockets of a listener, unless they are among the `activated` ones. `key` is its path in the configuration,
/// for error messages.
pub fn bind(
    listener: &Listener,
    limits: &Limits,
    key: &str,
    activated: &ActivatedSockets,
) -> Result<BoundListener, BindError> {
    let mut attempts = if listener.address.port() == 0 { MAX_PORT_ATTEMPTS } else { 1 };
    loop {
        attempts -= 1;
        match bind_once(listener, limits, key, activated) {
            Err(error) if attempts > 0 && error.source.kind() == io::ErrorKind::AddrInUse => {}
            result => return result,
        }
    }
}

fn bind_once(
    listener: &Listener,
    limits: &Limits,
    key: &str,
    activated: &ActivatedSockets,
) -> Result<BoundListener, BindError> {
    let address = listener.address;
    let activated_datagram = activated.get(Type::DGRAM, address);
    let activated_stream = activated.get(Type::STREAM, address);

    let workers = limits.udp_workers;
    let buffer = limits.udp_receive_buffer;
    let udp = match (listener.protocol(), activated_datagram) {
        (Protocol::Plain, Some(socket)) => udp::share(socket, address, workers, buffer).map(|udp| (address, udp)),
        (Protocol::Plain, None) => udp::bind(address, workers, buffer),
        (Protocol::Tls | Protocol::Https | Protocol::Quic, _) => Ok((address, Vec::new())),
    };
    let (address, udp) = udp.map_err(|source| BindError::new(address, Transport::Udp, key, source))?;

    // `address` now has the port that the UDP sockets have chosen.
    let (transport, acceptor) = match listener.protocol() {
        Protocol::Plain | Protocol::Tls | Protocol::Https => {
            (Transport::Tcp, activated_stream.map_or_else(|| bind_tcp(address), Socket::try_clone))
        }
        Protocol::Quic => (Transport::Udp, activated_datagram.map_or_else(|| bind_quic(address), Socket::try_clone)),
    };
    let acceptor = acceptor.map_err(|source| BindError::new(address, transport, key, source))?;

    let address = acceptor.local_addr().ok().and_then(|bound| bound.as_socket()).unwrap_or(address);
    Ok(BoundListener {
        listener: Listener { address, ..listener.clone() },
        udp,
        acceptor,
        is_activated: activated.covers(listener),
        timing: StreamTiming::new(listener.policy.view, limits),
        certificates: Certificates::default(),
    })
}

fn bind_tcp(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    // Otherwise, a restart would fail until the last process's connections leave TIME-WAIT. Linux still
    // refuses a second listening TCP socket.
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket)
}

fn bind_quic(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&address.into())?;
    Ok(socket)
}

impl BoundListener {
    /// Returns the address, with the chosen port if the configured one is 0.
    pub fn address(&self) -> SocketAddr {
        self.listener.address
    }

    /// Sets the certificates, which an encrypted listener needs.
    pub fn with_certificates(self, certificates: Certificates) -> BoundListener {
        BoundListener { certificates, ..self }
    }

    /// Replaces the TCP time-outs.
    #[cfg(test)]
    pub fn with_timing(mut self, timing: StreamTiming) -> BoundListener {
        self.timing = timing;
        self
    }

    /// Answers queries until `stop`. It must be called within a tokio runtime. If a thread or task cannot be
    /// started, [`RunningListener::next_exit`] returns its [`TaskExit`] immediately.
    pub fn serve(self, resources: &Resources, connections: Connections, stop: CancellationToken) -> RunningListener {
        let BoundListener { listener, udp, acceptor, is_activated, timing, certificates } = self;
        let address = listener.address;
        let protocol = listener.protocol();
        let workers = udp.len();
        let mut tasks = JoinSet::new();

        // Queries in the sockets of systemd wait for the next process. The workers therefore answer until the last
        // connection has ended.
        let stop_workers = if is_activated { CancellationToken::new() } else { stop.child_token() };
        for (number, socket) in udp.into_iter().enumerate() {
            let handler = resources.datagram_handler(&listener);
            let worker = handler.and_then(|handler| WorkerThread::start(socket, handler, number, workers));
            let stop = stop_workers.clone();
            let task = async move { worker?.supervise(stop).await };
            tasks.spawn(TaskExit::of(format!("udp {address} worker {number}"), task));
        }

        let service = random_seed().map(|seed| tcp::TcpService {
            protocol,
            tls: listener.tls.clone(),
            certificates,
            policy: listener.policy,
            proxies: Proxies::new(&listener.proxies),
            timing,
            connections,
            metrics: resources.metrics.clone(),
            responders: ResponderPool::new(resources.reader.clone(), seed, resources.query_log.clone()),
            is_activated,
        });
        resources.metrics.tcp().add_protocol(protocol);
        tasks.spawn(TaskExit::of(format!("{} {address}", protocol.label()), async move {
            let _stop_workers = stop_workers.drop_guard();
            acceptor.set_nonblocking(true)?;
            if protocol == Protocol::Quic {
                return encrypted::quic::serve(acceptor.into(), service?, stop).await;
            }
            tcp::serve(tokio::net::TcpListener::from_std(acceptor.into())?, service?, stop).await;
            Ok(())
        }));
        RunningListener { address, tasks }
    }
}

impl TaskExit {
    /// Runs a task, and returns how it ended.
    async fn of(name: String, task: impl Future<Output = io::Result<()>>) -> TaskExit {
        TaskExit { name, error: task.await.err().map(|error| error.to_string()) }
    }
}

/// Returns the /24 (IPv4) or /56 (IPv6) network of an address. Its addresses usually have one owner, so they share limits.
pub fn network_of(address: IpAddr) -> IpNet {
    ClientNetwork::of(&address).into()
}

/// Returns a random number from the operating system. Each thread that answers queries needs one.
fn random_seed() -> io::Result<u64> {
    getrandom::u64().map_err(|error| io::Error::other(format!("the operating system returned no random seed: {error}")))
}

/// Returns the time since 1970. It can be some milliseconds late, but is read quickly and without a system call.
fn unix_time() -> Duration {
    let time = clock_gettime(FAST_CLOCK);
    Duration::new(u64::try_from(time.tv_sec).unwrap_or_default(), u32::try_from(time.tv_nsec).unwrap_or_default())
}

/// Thread of a UDP worker. Dropping this value stops the worker.
struct WorkerThread {
    thread: thread::JoinHandle<()>,
    /// Result of the worker. A panic closes the channel without a result.
    ended: oneshot::Receiver<io::Result<()>>,
    stopper: udp::Stopper,
}

impl WorkerThread {
    /// Starts the thread of UDP worker `number`. `workers` is the listener's total number of workers.
    fn start(socket: udp::Socket, handler: AnswerHandler, number: usize, workers: usize) -> io::Result<WorkerThread> {
        let (worker, stopper) = udp::UdpWorker::new(socket, handler);
        let (sender, ended) = oneshot::channel();
        let thread = thread::Builder::new().name("udp".into()).spawn(move || {
            udp::pin_worker(number, workers);
            // Sending fails only if the runtime has ended, and the result is then not needed.
            let _ = sender.send(worker.run());
        })?;
        Ok(WorkerThread { thread, ended, stopper })
    }

    /// Waits for the worker to end, and stops it when `stop` is cancelled. Returns the worker's result.
    async fn supervise(self, stop: CancellationToken) -> io::Result<()> {
        let WorkerThread { thread, mut ended, stopper } = self;
        let result = tokio::select! {
            biased;
            result = &mut ended => result,
            () = stop.cancelled() => {
                stopper.stop();
                ended.await
            }
        };
        // The worker has ended, so joining its thread does not block the runtime.
        let _ = thread.join();
        result.unwrap_or_else(|_| Err(io::Error::other("it panicked; please report this")))
    }
}

impl RunningListener {
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits for the next thread or task to end, or returns `None` if all have. Before the stop, any end is a failure.
    pub async fn next_exit(&mut self) -> Option<TaskExit> {
        let joined = self.tasks.join_next().await?;
        Some(joined.unwrap_or_else(|error| TaskExit {
            name: format!("listener {}", self.address),
            error: Some(error.to_string()),
        }))
    }

    /// Waits until all threads and tasks of a stopped listener have ended. Returns those that failed.
    pub async fn join(mut self) -> Vec<TaskExit> {
        let mut failed = Vec::new();
        while let Some(ended) = self.next_exit().await {
            if ended.error.is_some() {
                failed.push(ended);
            }
        }
        failed
    }
}

#[cfg(test)]
mod tests;
