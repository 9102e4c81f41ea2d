//! DNS over UDP without the kernel's network stack. An XDP program in the driver of an interface redirects the queries
//! to AF_XDP sockets. The listener's UDP sockets get every packet that it passes on, and all packets while XDP fails.
//!
//! - [`XdpService`] keeps an `attachment` running on each configured interface.
//! - `program` generates the XDP program with the [`assembler`], and [`bpf`] loads it.
//! - A `worker` answers the frames of one [`socket`] with a [`FrameHandler`]. `frame` reads and writes the headers.
//!
//! The crate only moves datagrams. The program that uses it provides the answers, as a [`XdpHost`].
//! On systems other than Linux, the crate is empty.

#![cfg(target_os = "linux")]

pub mod assembler;
mod attachment;
pub mod bpf;
mod error;
mod frame;
pub mod interface;
mod mapping;
mod metrics;
mod program;
mod server;
pub mod socket;
mod supervisor;
mod worker;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, mpsc};
use std::thread;

use signpost_core::settings::Listener;

pub use self::attachment::missing_capabilities;
pub use self::error::XdpError;
pub use self::metrics::XdpMetrics;
pub use self::server::{FrameHandler, XdpHost};
use self::supervisor::{Request, Supervisor};
pub use self::worker::FrameBatch;

/// Handle of the thread that attaches XDP programs and repeats failed attempts. Dropping it stops XDP.
pub struct XdpService {
    /// Channel for requests to the thread, and its join handle; `None` after `stop`.
    running: Option<(mpsc::Sender<Request>, thread::JoinHandle<()>)>,
}

impl XdpService {
    /// Starts the thread, in the network namespace of the calling thread. It sleeps until a listener uses XDP.
    pub fn start(server: impl XdpHost + 'static) -> io::Result<XdpService> {
        let (sender, requests) = mpsc::channel();
        let thread = thread::Builder::new().name("xdp-supervisor".into());
        let thread = thread.spawn(move || Supervisor::new(Arc::new(server)).run(&requests))?;
        Ok(XdpService { running: Some((sender, thread)) })
    }

    /// Serves those of the listeners that use XDP from now on. Interfaces whose listeners have not changed keep
    /// running. This does not wait, because a driver can need seconds to attach a program.
    pub fn configure(&self, listeners: &[Listener]) {
        let listeners = listeners.to_vec();
        self.send(move |supervisor| supervisor.configure(&listeners));
    }

    /// Stops answering on the interfaces of these addresses until the next [`configure`](Self::configure). Blocks.
    pub fn suspend(&self, addresses: Vec<SocketAddr>) {
        if !addresses.is_empty() {
            self.call(move |supervisor| supervisor.suspend(&addresses));
        }
    }

    /// Leaves new queries to the ordinary UDP sockets, answers the received ones, and detaches the programs. Blocks.
    pub fn stop(&mut self) {
        if let Some((sender, thread)) = self.running.take() {
            drop(sender);
            // A panic has been printed, and the sockets have answered since then.
            let _ = thread.join();
        }
    }

    /// Runs `request` on the supervisor's thread, and waits for its result. Returns `None` if that thread has ended.
    fn call<T: Send + 'static>(&self, request: impl FnOnce(&mut Supervisor) -> T + Send + 'static) -> Option<T> {
        let (sender, result) = mpsc::channel();
        self.send(move |supervisor| {
            // Sending cannot fail, because the caller waits for the result.
            let _ = sender.send(request(supervisor));
        });
        result.recv().ok()
    }

    fn send(&self, request: impl FnOnce(&mut Supervisor) + Send + 'static) {
        if let Some((sender, _)) = &self.running {
            // Sending fails only after a panic of the thread.
            let _ = sender.send(Box::new(request));
        }
    }
}

impl Drop for XdpService {
    fn drop(&mut self) {
        self.stop();
    }
}
