//! Keeps XDP running on the configured interfaces: starts it, notices failures and changes, and tries again.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use signpost_core::settings::Listener;
use tracing::{info, warn};

use super::attachment::InterfaceAttachment;
use super::bpf::Link;
use crate::metrics::{XdpCounter, XdpMetrics};
use crate::{XdpError, XdpHost};

/// Time between checks of an interface, and between updates of the metrics that the kernel counts.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Initial delay between attempts to start XDP on an interface. The delay doubles after each failure.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Time for which XDP must run without an error before the retry delay is reset and a repeated error is logged again.
const PROBATION: Duration = Duration::from_secs(2);
/// Retry delay up to which a busy receive queue is retried silently; the delay exceeds it after about 1.5 s. Busy queues
/// are normal after a restart, because the kernel frees them shortly after the previous process stops.
const MAX_DELAY_FOR_RELEASE: Duration = Duration::from_millis(800);

/// Function that [`XdpService`](super::XdpService) runs on the thread of the supervisor.
pub(super) type Request = Box<dyn FnOnce(&mut Supervisor) + Send>;

/// State of the thread behind [`XdpService`](super::XdpService).
pub(super) struct Supervisor {
    server: Arc<dyn XdpHost>,
    interfaces: BTreeMap<String, Supervised>,
}

/// Interface on which XDP should run.
struct Supervised {
    /// DNS listeners whose addresses are on this interface; at least one.
    listeners: Vec<Listener>,
    attachment: Option<InterfaceAttachment>,
    /// BPF link that attaches a program to the interface. While XDP restarts, it holds a program that passes all packets to
    /// the kernel. Declared after `attachment`, so that the workers finish before the link is dropped.
    link: Option<Link>,
    metrics: Arc<XdpMetrics>,
    /// Time of the next check of the interface, or of the next attempt to start XDP on it; `None` while XDP is suspended.
    due: Option<Instant>,
    retry_delay: Duration,
    attached_at: Instant,
    /// Last error that was logged since XDP worked.
    logged_error: Option<String>,
}

impl Supervisor {
    pub fn new(server: Arc<dyn XdpHost>) -> Supervisor {
        Supervisor { server, interfaces: BTreeMap::new() }
    }

    /// Runs until the sender of the requests is dropped.
    pub fn run(mut self, requests: &Receiver<Request>) {
        loop {
            let due = self.interfaces.values().filter_map(|interface| interface.due).min();
            let timeout = due.map_or(Duration::MAX, |due| due.saturating_duration_since(Instant::now()));
            match requests.recv_timeout(timeout) {
                Ok(request) => request(&mut self),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            for (name, interface) in &mut self.interfaces {
                if interface.due.is_some_and(|due| due <= Instant::now()) {
                    let delay = interface.maintain(name, &self.server);
                    interface.due = Some(Instant::now() + delay);
                }
            }
        }
    }

    pub fn configure(&mut self, listeners: &[Listener]) {
        let mut wanted: BTreeMap<&str, Vec<Listener>> = BTreeMap::new();
        for listener in listeners {
            if let Some(xdp) = &listener.xdp {
                wanted.entry(&xdp.interface).or_default().push(listener.clone());
            }
        }

        self.interfaces.retain(|name, _| wanted.contains_key(name.as_str()));
        for (name, listeners) in wanted {
            let interface = self.interfaces.entry(name.to_owned()).or_insert_with(|| {
                let metrics = Arc::new(XdpMetrics::new(name));
                self.server.export(&metrics);
                Supervised::new(metrics)
            });
            if interface.listeners != listeners || interface.due.is_none() {
                interface.attachment = None;
                interface.listeners = listeners;
                interface.due = Some(Instant::now());
                interface.retry_delay = MIN_RETRY_DELAY;
            }
        }
    }

    pub fn suspend(&mut self, addresses: &[SocketAddr]) {
        for interface in self.interfaces.values_mut() {
            if interface.listeners.iter().any(|listener| addresses.contains(&listener.address)) {
                interface.attachment = None;
                interface.due = None;
            }
        }
    }
}

impl Supervised {
    /// Creates the state of a suspended interface without listeners.
    fn new(metrics: Arc<XdpMetrics>) -> Supervised {
        Supervised {
            listeners: Vec::new(),
            attachment: None,
            link: None,
            metrics,
            due: None,
            retry_delay: MIN_RETRY_DELAY,
            attached_at: Instant::now(),
            logged_error: None,
        }
    }

    /// Checks that XDP still works on the interface `name`, or tries to start it. Returns the time until the next call.
    fn maintain(&mut self, name: &str, server: &Arc<dyn XdpHost>) -> Duration {
        let result = match &mut self.attachment {
            Some(attachment) => attachment.check(name),
            None => self.attach(name, server),
        };
        let Err(error) = result else {
            if self.attached_at.elapsed() > PROBATION {
                self.retry_delay = MIN_RETRY_DELAY;
                self.logged_error = None;
            }
            return CHECK_INTERVAL;
        };

        self.attachment = None;
        let delay = self.retry_delay;
        self.retry_delay = MAX_RETRY_DELAY.min(2 * delay);
        match error {
            XdpError::QueueInUse(_) if delay <= MAX_DELAY_FOR_RELEASE => {}
            XdpError::InterfaceChanged => info!("the interface {name} has changed, restarting XDP"),
            error => {
                self.metrics.add(XdpCounter::AttachFailures, 1);
                let text = error.to_string();
                if self.logged_error.as_ref() != Some(&text) {
                    warn!("cannot use XDP on {name}, answering through sockets and retrying: {text}");
                    self.logged_error = Some(text);
                }
            }
        }
        delay
    }

    fn attach(&mut self, name: &str, server: &Arc<dyn XdpHost>) -> Result<(), XdpError> {
        let attachment = InterfaceAttachment::start(name, &self.listeners, &mut self.link, server, &self.metrics)?;
        info!(queues = attachment.queues(), zero_copy = attachment.is_zero_copy(), "XDP is active on {name}");
        self.attachment = Some(attachment);
        self.attached_at = Instant::now();
        Ok(())
    }
}
