//! Signals that the server handles.

use tokio::signal::unix::{Signal, SignalKind, signal};

pub(super) struct Signals {
    pub shutdown: ShutdownSignals,
    /// SIGHUP, which reloads the configuration.
    pub hangup: Signal,
}

/// Signals that end the process: SIGTERM and SIGINT.
pub(super) struct ShutdownSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    pub(super) fn new() -> std::io::Result<Signals> {
        let shutdown = ShutdownSignals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        };
        Ok(Signals { shutdown, hangup: signal(SignalKind::hangup())? })
    }
}

impl ShutdownSignals {
    pub(super) async fn recv(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}
