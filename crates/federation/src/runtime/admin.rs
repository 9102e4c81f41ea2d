//! HTTP server for metrics, health checks and the status.

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use signpost_admin::{AdminLimits, AllowedHosts, Liveness, ServerEnd, compute};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::metrics::FederateMetrics;
use super::shared::SharedController;
use crate::controller::FederationStatus;

/// Time for which a computed status is used for further requests, so that many clients cause little work.
const REUSE_TIME: Duration = Duration::from_secs(1);

/// Data sources of the request handlers.
pub struct FederateAdmin {
    pub controller: Arc<SharedController>,
    pub metrics: Arc<FederateMetrics>,
    pub liveness: Liveness,
    /// Names under which clients may reach the server.
    pub hosts: Arc<AllowedHosts>,
    /// Latest status with its time. The lock permits one computation at a time.
    pub latest: Mutex<Option<(Instant, ComputedStatus)>>,
}

/// Status of the federation with its JSON encoding. HTTP responses share the JSON, which can have several megabytes.
#[derive(Clone)]
pub struct ComputedStatus {
    status: Arc<FederationStatus>,
    json: Bytes,
}

/// Starts the server on its own thread.
pub fn start(listener: TcpListener, state: FederateAdmin, stop: CancellationToken) -> io::Result<ServerEnd> {
    signpost_admin::start(listener, router(Arc::new(state)), AdminLimits::default(), stop)
}

fn router(state: Arc<FederateAdmin>) -> Router {
    let hosts = Arc::clone(&state.hosts);
    let metrics = Arc::clone(&state.metrics);
    let router = Router::new()
        .route("/livez", get(show_liveness))
        .route("/readyz", get(show_readiness))
        .route("/metrics", get(show_metrics))
        .route("/status", get(show_status))
        .fallback(|| async { (StatusCode::NOT_FOUND, "not found: try /livez, /readyz, /metrics or /status\n") })
        .with_state(state);
    hosts.protect(router, move || metrics.count_refused_request())
}

async fn show_liveness(State(state): State<Arc<FederateAdmin>>) -> Response {
    state.liveness.response()
}

async fn show_readiness(State(state): State<Arc<FederateAdmin>>) -> Response {
    let unsynced = state.controller.unsynced();
    if unsynced.is_empty() {
        return "ok\n".into_response();
    }
    let text = format!("federation API: not synced: {}\n", unsynced.join(", "));
    (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
}

async fn show_metrics(State(state): State<Arc<FederateAdmin>>) -> Response {
    let ComputedStatus { status, .. } = state.latest_status().await;
    signpost_admin::metrics_response(compute(move || state.metrics.text(&status)).await)
}

async fn show_status(State(state): State<Arc<FederateAdmin>>) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], state.latest_status().await.json).into_response()
}

impl FederateAdmin {
    async fn latest_status(&self) -> ComputedStatus {
        let mut latest = self.latest.lock().await;
        if let Some((at, status)) = &*latest
            && at.elapsed() < REUSE_TIME
        {
            return status.clone();
        }
        let controller = Arc::clone(&self.controller);
        let status = compute(move || {
            let status = controller.status();
            let json = serde_json::to_string_pretty(&status).expect("the status has only strings and numbers");
            ComputedStatus { status: Arc::new(status), json: (json + "\n").into() }
        })
        .await;
        *latest = Some((Instant::now(), status.clone()));
        status
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{SocketAddr, TcpStream};

    use tokio::runtime::Builder;
    use tokio::sync::mpsc;

    use super::*;
    use crate::controller::Settings;

    /// Longer than any step takes, even on a loaded machine.
    const DEADLINE: Duration = Duration::from_secs(30);

    fn get(server: SocketAddr, host: &str, path: &str) -> String {
        let mut stream = TcpStream::connect(server).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("the server responds");
        response
    }

    #[test]
    fn health_checks_do_not_wait_for_the_controller() {
        let settings = Settings {
            federation: "f".to_owned(),
            zone: "f.example".to_owned(),
            namespace: "signpost".to_owned(),
            secret_namespace: "signpost-clusters".to_owned(),
            dead_after: DEADLINE,
        };
        let metrics = FederateMetrics::new();
        let controller = Arc::new(SharedController::new(settings, mpsc::channel(1).0, Arc::clone(&metrics)));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let hosts = Arc::new(AllowedHosts::new(vec!["federate.example".to_owned()]));
        let main = Builder::new_current_thread().build().unwrap();
        let liveness = Liveness::of(main.handle());
        let state =
            FederateAdmin { controller: Arc::clone(&controller), metrics, liveness, hosts, latest: Mutex::default() };
        let _end = start(listener, state, CancellationToken::new()).unwrap();

        let mut slow = None;
        let mut ready = String::new();
        controller.while_locked(|| {
            let mut stream = TcpStream::connect(address).unwrap();
            stream.set_read_timeout(Some(DEADLINE)).unwrap();
            stream.write_all(b"GET /status HTTP/1.0\r\n\r\n").unwrap();
            slow = Some(stream);
            assert!(get(address, "localhost", "/livez").ends_with("\r\n\r\nok\n"));
            ready = get(address, "localhost", "/readyz");
        });
        assert!(ready.starts_with("HTTP/1.1 503 ") && ready.contains("federation API: not synced: "), "{ready}");
        let status = io::read_to_string(slow.unwrap()).unwrap();
        assert!(status.starts_with("HTTP/1.0 200 ") && status.contains("\"isLeader\": false"), "{status}");

        assert!(get(address, "federate.example:8056", "/livez").starts_with("HTTP/1.1 200 "));
        assert!(get(address, "evil.example", "/livez").starts_with("HTTP/1.1 421 "));
        let metrics = get(address, "localhost", "/metrics");
        assert!(metrics.contains("\nsignpost_federate_admin_requests_refused_total 1\n"), "{metrics}");
    }
}
