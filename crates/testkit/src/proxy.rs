//! TCP proxy that can stop forwarding without closing its connections, like a firewall that has lost its
//! state.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;

pub struct PausableProxy {
    pub address: SocketAddr,
    shared: Arc<Shared>,
}

struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    mode: Mode,
    upstream: SocketAddr,
    /// Number of forwarded octets in both directions.
    octets: usize,
    /// Client side and server side of each connection. They are closed with the proxy.
    streams: Vec<TcpStream>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Forwarding,
    /// Connections are accepted and stay open, but neither data nor their end is forwarded.
    Paused,
    Stopped,
}

impl PausableProxy {
    pub fn start(upstream: SocketAddr) -> PausableProxy {
        let listener = TcpListener::bind("127.0.0.1:0").expect("127.0.0.1 has a free port");
        let address = listener.local_addr().expect("a bound socket has an address");
        let state = Mutex::new(State { mode: Mode::Forwarding, upstream, octets: 0, streams: Vec::new() });
        let shared = Arc::new(Shared { state, changed: Condvar::new() });
        let accepting = Arc::clone(&shared);
        thread::spawn(move || accepting.accept(&listener));
        PausableProxy { address, shared }
    }

    /// Forwards new connections to another server, like a load balancer.
    pub fn redirect(&self, upstream: SocketAddr) {
        self.shared.lock().upstream = upstream;
    }

    /// Closes all connections.
    pub fn disconnect(&self) {
        self.shared.lock().close_streams();
    }

    /// Returns the number of octets that were forwarded in both directions.
    pub fn octets(&self) -> usize {
        self.shared.lock().octets
    }

    pub fn pause(&self) {
        self.shared.set(Mode::Paused);
    }

    /// Continues to forward, starting with the delayed data.
    pub fn resume(&self) {
        self.shared.set(Mode::Forwarding);
    }
}

impl Drop for PausableProxy {
    fn drop(&mut self) {
        self.shared.set(Mode::Stopped);
        self.shared.lock().close_streams();
        // Wakes the accepting thread, which then ends.
        let _ = TcpStream::connect(self.address);
    }
}

impl State {
    fn close_streams(&mut self) {
        self.streams.drain(..).for_each(|stream| _ = stream.shutdown(Shutdown::Both));
    }
}

impl Shared {
    fn lock(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, mode: Mode) {
        self.lock().mode = mode;
        self.changed.notify_all();
    }

    /// Waits while the proxy is paused. Returns false if it has stopped.
    fn wait_until_forwarding(&self) -> bool {
        let state = self.changed.wait_while(self.lock(), |state| state.mode == Mode::Paused);
        state.unwrap_or_else(PoisonError::into_inner).mode == Mode::Forwarding
    }

    fn accept(self: Arc<Self>, listener: &TcpListener) {
        for client in listener.incoming() {
            if self.lock().mode == Mode::Stopped {
                return;
            }
            let Ok(client) = client else { continue };
            let shared = Arc::clone(&self);
            thread::spawn(move || shared.serve(client));
        }
    }

    /// Forwards one connection. An error ends only this connection.
    fn serve(self: Arc<Self>, client: TcpStream) -> Option<()> {
        if !self.wait_until_forwarding() {
            return None;
        }
        let upstream = self.lock().upstream;
        let server = TcpStream::connect(upstream).ok()?;
        server.set_nodelay(true).and(client.set_nodelay(true)).ok()?;
        let from_server = server.try_clone().ok()?;
        let to_client = client.try_clone().ok()?;
        {
            let mut state = self.lock();
            if state.mode == Mode::Stopped || state.upstream != upstream {
                return None;
            }
            state.streams.extend([client.try_clone().ok()?, server.try_clone().ok()?]);
        }
        let back = Arc::clone(&self);
        thread::spawn(move || back.copy(from_server, to_client));
        self.copy(client, server);
        Some(())
    }

    fn copy(&self, mut from: TcpStream, mut to: TcpStream) {
        let mut buffer = [0; 16 * 1024];
        loop {
            let read = from.read(&mut buffer).unwrap_or(0);
            if !self.wait_until_forwarding() {
                return;
            }
            self.lock().octets += read;
            if read == 0 || to.write_all(&buffer[..read]).is_err() {
                let _ = to.shutdown(Shutdown::Write);
                return;
            }
        }
    }
}
