//! Connections of the server, and their limits.

use std::collections::VecDeque;
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Maximum size of the headers of a request in bytes. Those of the status page have a few hundred. No handler
/// reads a body.
const MAX_REQUEST: usize = 16 * 1024;
/// Time from accept to close, for one request and its response.
const CONNECTION_TIME: Duration = Duration::from_secs(10);
/// Maximum number of connections. A new one closes the oldest, so that slow clients cannot block the kubelet's probes.
const MAX_CONNECTIONS: usize = 64;
/// Time that open requests get to finish after the server is told to stop.
const STOP_TIME: Duration = Duration::from_secs(1);
/// Pause after a failed accept. The usual cause is a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Limits for the connections of the admin server.
#[derive(Debug, Clone, Copy)]
pub struct AdminLimits {
    pub request: usize,
    pub time: Duration,
    pub connections: usize,
}

impl Default for AdminLimits {
    fn default() -> Self {
        AdminLimits { request: MAX_REQUEST, time: CONNECTION_TIME, connections: MAX_CONNECTIONS }
    }
}

/// Serves connections until `stop`, and returns when they have ended.
pub(crate) async fn serve(listener: TcpListener, router: Router, limits: AdminLimits, stop: CancellationToken) {
    let mut http = http1::Builder::new();
    // Each connection serves one request. A reused one could reach its time limit during a response.
    http.keep_alive(false).max_header_size(limits.request);
    // Tasks of the connections, oldest first. Dropping a handle closes its connection.
    let mut open = VecDeque::<AbortOnDropHandle<_>>::new();
    while let Some(accepted) = stop.run_until_cancelled(listener.accept()).await {
        let Ok((stream, _)) = accepted else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        open.retain(|task| !task.is_finished());
        if open.len() >= limits.connections {
            open.pop_front();
        }
        let connection = http.serve_connection(TokioIo::new(stream), TowerToHyperService::new(router.clone()));
        open.push_back(AbortOnDropHandle::new(tokio::spawn(timeout(limits.time, connection))));
    }
    drop(listener);
    let finish = async {
        for task in open {
            let _ = task.await;
        }
    };
    let _ = timeout(STOP_TIME, finish).await;
}
