//! HTTP server for operators and kubelets: status page, metrics, health checks, and explanations of answers.

pub mod client;
mod control_plane;
mod page;
pub mod pods;
pub mod reload;
pub mod snapshots;

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use axum::Router;
use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
pub use signpost_admin::{AdminLimits, ServerEnd};
use signpost_admin::{AllowedHosts, Liveness, compute, run_on};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

pub use self::control_plane::ControlPlaneClient;
use crate::config::SharedConfig;
use crate::files::snapshot::REGISTERED_CLUSTERS;
use crate::history::History;
use crate::metrics::{AdminRefusal, Metrics};
use crate::report::ReportSources;
use crate::report::directives::{ClusterDirectives, DirectivesRequest};
use crate::report::dump::{self, DumpError, DumpRequest};
use crate::report::explain::{ExplainRequest, explain};
use crate::report::forecast::{Forecast, ForecastRequest};
use crate::report::history::{HistoryReport, HistoryRequest};
use crate::report::outline::outline;
use crate::report::rate_limit::LimitReports;
use crate::report::reloads::ReloadLog;
use crate::report::services::{ServiceFilter, ServicePage};
use crate::report::status::{ServerStatus, StatusRequest};
use crate::report::traffic::RecentTraffic;
use crate::source::status::SourceStatus;

/// Readiness of this instance (`/readyz`).
pub struct ServerReadiness(Mutex<ReadinessState>);

struct ReadinessState {
    phase: Phase,
    reasons: Vec<String>,
    /// Reasons why `signpost publish` does not write.
    pauses: Vec<String>,
}

#[derive(Clone, Copy)]
enum Phase {
    Running,
    /// The instance was told to stop, but still answers queries (`limits.lameDuck`).
    LameDuck,
    Stopping,
}

impl ServerReadiness {
    /// Creates the state "not ready", which lasts until [`set`](Self::set) is called.
    pub fn new() -> Arc<ServerReadiness> {
        let reasons = vec!["starting".to_owned()];
        Arc::new(ServerReadiness(Mutex::new(ReadinessState { phase: Phase::Running, reasons, pauses: Vec::new() })))
    }

    /// Sets the reasons for not being ready, such as `cluster-2: not synced`. Without any, the instance is
    /// ready.
    pub fn set(&self, reasons: Vec<String>) {
        self.lock().reasons = reasons;
    }

    /// Sets the reasons why `signpost publish` does not write. They make the instance not ready too.
    pub fn set_pauses(&self, pauses: Vec<String>) {
        self.lock().pauses = pauses;
    }

    /// Makes the instance not ready, except for `/readyz?whileStopping`.
    pub fn begin_lame_duck(&self) {
        self.lock().phase = Phase::LameDuck;
    }

    /// Makes the instance not ready for good. Later calls of [`set`](Self::set) have no effect.
    pub fn stop(&self) {
        self.lock().phase = Phase::Stopping;
    }

    /// Returns the reasons for not being ready. Empty: ready.
    pub fn reasons(&self) -> Vec<String> {
        let state = self.lock();
        match state.phase {
            Phase::LameDuck | Phase::Stopping => vec!["stopping".to_owned()],
            Phase::Running if state.pauses.is_empty() => state.reasons.clone(),
            Phase::Running => state.pauses.clone(),
        }
    }

    fn is_lame_duck(&self) -> bool {
        matches!(self.lock().phase, Phase::LameDuck)
    }

    fn lock(&self) -> MutexGuard<'_, ReadinessState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// `Retry-After` in seconds for a zone dump that is refused because another dump is running. The running dump ends within
/// this time, because its connection has a time limit.
const DUMP_RETRY_TIME: &str = "10";
const NOT_FOUND: &str = "not found: try /, /metrics, /livez, /readyz, /status, /services, /history, /reloads, \
    /traffic, /snapshots, /directives?cluster=CLUSTER, /forecast?without=CLUSTER, /explain?name=NAME or /dump?zone=ZONE\n";

/// Data sources of the request handlers.
#[derive(Clone)]
pub struct AdminState {
    pub config: SharedConfig,
    pub metrics: Arc<Metrics>,
    pub readiness: Arc<ServerReadiness>,
    pub reports: Arc<ReportSources>,
    pub rate_limit: Arc<LimitReports>,
    pub control_plane: Arc<ControlPlaneClient>,
    pub history: Arc<History>,
    pub reloads: Arc<ReloadLog>,
    /// Function that returns a sentence for each location file that is missing or broken.
    pub location_problems: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
    /// Status of the connection to the API server whose Secrets register clusters.
    pub cluster_secrets: Arc<SourceStatus>,
}

/// Starts the server on its own thread. Handlers that depend on other tasks run on the current runtime.
pub fn start(
    listener: std::net::TcpListener,
    state: AdminState,
    limits: AdminLimits,
    stop: CancellationToken,
) -> io::Result<ServerEnd> {
    signpost_admin::start(listener, router(state, Handle::current()), limits, stop)
}

fn router(state: AdminState, main: Handle) -> Router {
    let liveness = Liveness::of(&main);
    let config = state.config.clone();
    let metrics = state.metrics.clone();
    let hosts =
        Arc::new(AllowedHosts::from_fn(move |name| config.load().config.admin_hosts.iter().any(|known| known == name)));
    let router = Router::new()
        .route("/explain", get(show_explanation))
        .route("/dump", get(show_dump))
        .route("/status", get(show_status))
        .route("/directives", get(show_directives))
        .route("/forecast", get(show_forecast))
        .route("/services", get(show_services))
        .route("/history", get(show_history))
        .route("/snapshots", get(snapshots::list))
        .route_layer(from_fn_with_state(main, run_on_main))
        // The following routes respond even if the main runtime is busy.
        .route("/", get(page::show))
        .route("/metrics", get(show_metrics))
        .route("/livez", get(move || async move { liveness.response() }))
        .route("/readyz", get(show_readiness))
        .route("/outline", get(show_outline))
        .route("/reloads", get(show_reloads))
        .route("/traffic", get(show_traffic))
        .route(&format!("/snapshots/{REGISTERED_CLUSTERS}"), get(snapshots::send_registered_clusters))
        .route("/snapshots/{cluster}", get(snapshots::send))
        .fallback(|| async { (StatusCode::NOT_FOUND, NOT_FOUND) })
        .with_state(state);
    hosts.protect(router, move || metrics.admin_refusals.increment(AdminRefusal::Host))
}

/// Moves the handling of a request from the admin server's thread to the runtime `main`.
async fn run_on_main(State(main): State<Handle>, request: Request, next: Next) -> Response {
    run_on(&main, next.run(request)).await
}

async fn show_outline(State(state): State<AdminState>) -> Response {
    json(&outline(&state.config.load().config))
}

async fn show_reloads(State(state): State<AdminState>) -> Response {
    json(&*state.reloads.status())
}

async fn show_traffic(State(state): State<AdminState>) -> Response {
    json(&RecentTraffic::new(&state.reports))
}

async fn show_metrics(State(state): State<AdminState>) -> Response {
    signpost_admin::metrics_response(compute(move || state.metrics.text()).await)
}

/// Parameters of `/readyz`.
#[derive(serde::Deserialize)]
#[serde(rename_all = "camelCase")]
struct ReadinessRequest {
    /// Set if the lame-duck period counts as ready. kube-proxy sends queries to a terminating pod only while its node has no
    /// other pod, and only while its readiness probe succeeds (KEP-1669).
    while_stopping: Option<String>,
}

async fn show_readiness(State(state): State<AdminState>, request: Parameters<ReadinessRequest>) -> Reply {
    let accepts_lame_duck = request?.while_stopping.is_some();
    let reasons = state.readiness.reasons();
    if reasons.is_empty() || (accepts_lame_duck && state.readiness.is_lame_duck()) {
        return Ok(plain(StatusCode::OK, "ok\n".to_owned()));
    }
    Ok(plain(StatusCode::SERVICE_UNAVAILABLE, reasons.iter().map(|reason| format!("{reason}\n")).collect()))
}

/// Parameters of a URL, or the reason why they are invalid.
type Parameters<T> = Result<Query<T>, QueryRejection>;
type Reply = Result<Response, BadRequest>;

/// Error that becomes a response with status 400 and the error's message.
struct BadRequest(String);

impl<E: std::error::Error> From<E> for BadRequest {
    fn from(error: E) -> BadRequest {
        BadRequest(format!("{error}\n"))
    }
}

impl IntoResponse for BadRequest {
    fn into_response(self) -> Response {
        plain(StatusCode::BAD_REQUEST, self.0)
    }
}

async fn show_explanation(State(state): State<AdminState>, request: Parameters<ExplainRequest>) -> Reply {
    Ok(json(&explain(&state.reports, request?.0).await?))
}

async fn show_status(State(state): State<AdminState>, request: Parameters<StatusRequest>) -> Reply {
    let Query(request) = request?;
    let status = state.reports.inspector.inspect(move |state| ServerStatus::for_request(state, request));
    let federation = state.control_plane.status(state.config.load().config.control_plane);
    let (status, federation) = futures::future::join(status, federation).await;
    let mut status = ServerStatus { not_ready: state.readiness.reasons(), federation, ..status.unwrap_or_default() };

    if let Some(problem) = state.rate_limit.problem(Instant::now()) {
        status.problems.push(problem);
    }
    let active = state.config.load();
    status.problems.extend(state.reloads.problems(&active.config));
    status.problems.extend((state.location_problems)());
    status.problems.extend(crate::config::signing::validation_problems(&active.config, &active.zones));
    for expiry in state.cluster_secrets.expiries().iter().filter(|expiry| expiry.is_near) {
        status.problems.push(format!("clusterSecrets: {expiry}"));
    }
    Ok(report(&state, &status))
}

async fn show_directives(State(state): State<AdminState>, request: Parameters<DirectivesRequest>) -> Reply {
    let Query(request) = request?;
    let directives = state.reports.inspector.inspect(move |state| ClusterDirectives::new(state, &request));
    Ok(report(&state, &directives.await.unwrap_or_default()))
}

async fn show_forecast(State(state): State<AdminState>, request: Parameters<ForecastRequest>) -> Reply {
    Ok(report(&state, &Forecast::find(request?.0, &state.reports.inspector).await?))
}

async fn show_services(State(state): State<AdminState>, filter: Parameters<ServiceFilter>) -> Reply {
    Ok(report(&state, &ServicePage::find(&filter?.0, &state.reports.inspector).await?))
}

async fn show_history(State(state): State<AdminState>, request: Parameters<HistoryRequest>) -> Reply {
    Ok(report(&state, &HistoryReport::find(request?.0, &state.history, &state.reports.inspector).await?))
}

/// Returns a report that was made from the driver's state. Once the driver has ended, the report is empty, and a client would
/// take it for a server without clusters.
fn report<T: serde::Serialize>(state: &AdminState, value: &T) -> Response {
    if state.reports.inspector.has_ended() {
        return plain(StatusCode::SERVICE_UNAVAILABLE, "stopping\n".to_owned());
    }
    json(value)
}

fn json<T: serde::Serialize>(value: &T) -> Response {
    match serde_json::to_string_pretty(value) {
        Ok(text) => ([(header::CONTENT_TYPE, "application/json")], text + "\n").into_response(),
        Err(error) => plain(StatusCode::INTERNAL_SERVER_ERROR, format!("cannot write JSON: {error}\n")),
    }
}

/// Streams the zone file. Its last line tells the client that it is complete, because errors can no longer
/// change the status code.
async fn show_dump(State(state): State<AdminState>, request: Parameters<DumpRequest>) -> Reply {
    match dump::stream(state.reports, request?.0).await {
        Ok(parts) => Ok(([(header::CONTENT_TYPE, "text/dns")], Body::from_stream(parts)).into_response()),
        Err(error @ DumpError::Busy) => {
            state.metrics.admin_refusals.increment(AdminRefusal::Busy);
            let retry = [(header::RETRY_AFTER, DUMP_RETRY_TIME)];
            Ok((retry, plain(StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n"))).into_response())
        }
        Err(error @ (DumpError::Zone { .. } | DumpError::Client(_))) => Err(error.into()),
    }
}

/// Returns a response with a message. axum gives strings the type `text/plain`.
fn plain(status: StatusCode, body: String) -> Response {
    (status, body).into_response()
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::time::Duration;

    use signpost_core::control::{Control, Environment};
    use signpost_core::dns::zonefile::ZoneData;
    use signpost_core::settings::{Config, ZoneConfig};
    use signpost_core::table::Publisher;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;
    use tokio::sync::watch;

    use super::*;
    use crate::report::{Inspector, InspectorClient};

    /// Longer than any step takes, even on a loaded machine.
    const DEADLINE: Duration = Duration::from_secs(30);

    struct RunningAdmin {
        address: SocketAddr,
        readiness: Arc<ServerReadiness>,
        /// False while dumps wait for the list of services.
        has_services: watch::Sender<bool>,
        stop: CancellationToken,
        end: ServerEnd,
    }

    /// Starts a server with the zone `example.com`.
    fn start(limits: AdminLimits) -> RunningAdmin {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let readiness = ServerReadiness::new();
        let stop = CancellationToken::new();
        let zone = ZoneConfig::named("example.com");
        let zones = Arc::new(vec![ZoneData::minimal(&zone.name)]);
        let admin_hosts = vec!["signpost.example".to_owned()];
        let config = Arc::new(Config { zones: vec![zone], admin_hosts, ..Config::with_clusters(Vec::new()) });
        let (publisher, reader) = Publisher::new(config.clone(), &zones, 0);
        let config = crate::config::ActiveConfig { config, zones }.share();
        let (has_services, mut is_ready) = watch::channel(true);
        let (inspector, mut requests) = InspectorClient::new();
        tokio::spawn(async move {
            let control = Control::new(publisher, Environment::default());
            while let Some(request) = requests.recv().await
                && is_ready.wait_for(|is_ready| *is_ready).await.is_ok()
            {
                request(&Inspector { control: &control, sources: Vec::new(), now: Default::default() });
            }
        });
        let metrics = Metrics::new();
        let state = AdminState {
            config: config.clone(),
            rate_limit: Arc::new(LimitReports::new(metrics.clone())),
            metrics,
            readiness: Arc::clone(&readiness),
            reports: ReportSources::new(config, reader, inspector, Arc::new(|_, _| None)),
            control_plane: Arc::default(),
            history: Arc::default(),
            location_problems: Arc::new(Vec::new),
            reloads: Arc::new(ReloadLog::new(&crate::config::ConfigOrigin::Options(String::new()))),
            cluster_secrets: Arc::new(SourceStatus::new(Instant::now())),
        };
        let end = super::start(listener, state, limits, stop.clone()).unwrap();
        RunningAdmin { address, readiness, has_services, stop, end }
    }

    /// Reads until the server closes the connection.
    async fn read_to_end(stream: &mut TcpStream) -> String {
        let mut all = Vec::new();
        // The server may close the connection by a reset after its response.
        let _ = tokio::time::timeout(DEADLINE, stream.read_to_end(&mut all)).await.expect("the server closes");
        String::from_utf8(all).unwrap()
    }

    async fn request(server: &RunningAdmin, text: &str) -> String {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(text.as_bytes()).await.unwrap();
        read_to_end(&mut stream).await
    }

    async fn get(server: &RunningAdmin, path: &str) -> (u16, String) {
        let answer = request(server, &format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n")).await;
        let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_else(|| panic!("no head in {answer:?}"));
        (head[9..12].parse().unwrap(), body.to_owned())
    }

    #[tokio::test]
    async fn unknown_paths_methods_and_requests_are_rejected() {
        let server = start(AdminLimits::default());
        assert_eq!(get(&server, "/livez").await, (200, "ok\n".to_owned()));
        let (status, metrics) = get(&server, "/metrics").await;
        assert_eq!(status, 200);
        assert!(metrics.contains("\nsignpost_tcp_connections 0\n"), "{metrics}");
        assert_eq!(get(&server, "/nothing").await.0, 404);
        assert!(
            request(&server, "POST /livez HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n")
                .await
                .contains(" 405 ")
        );
        assert!(request(&server, "rubbish\r\n\r\n").await.contains(" 400 "));
    }

    #[tokio::test]
    async fn a_stopping_server_sends_no_empty_reports() {
        let mut server = start(AdminLimits::default());
        assert_eq!(get(&server, "/status").await.0, 200);
        // The driver ends at its next request.
        server.has_services.send_replace(false);
        server.has_services = watch::Sender::new(false);
        for path in ["/status", "/directives?cluster=a", "/services"] {
            assert_eq!(get(&server, path).await, (503, "stopping\n".to_owned()), "{path}");
        }
    }

    #[tokio::test]
    async fn readyz_lists_the_reasons() {
        let server = start(AdminLimits::default());
        assert_eq!(get(&server, "/readyz").await, (503, "starting\n".to_owned()));
        server.readiness.set(vec!["cluster-1: not synced".into(), "cluster-2: not synced".into()]);
        assert_eq!(get(&server, "/readyz").await, (503, "cluster-1: not synced\ncluster-2: not synced\n".to_owned()));
        server.readiness.set(Vec::new());
        assert_eq!(get(&server, "/readyz").await, (200, "ok\n".to_owned()));
        server.readiness.stop();
        server.readiness.set(Vec::new());
        assert_eq!(get(&server, "/readyz").await, (503, "stopping\n".to_owned()));
    }

    #[tokio::test]
    async fn only_the_lame_duck_period_is_ready_while_stopping() {
        let server = start(AdminLimits::default());
        let statuses = async || [get(&server, "/readyz").await.0, get(&server, "/readyz?whileStopping").await.0];
        assert_eq!(statuses().await, [503, 503]);
        server.readiness.set(Vec::new());
        assert_eq!(statuses().await, [200, 200]);
        server.readiness.begin_lame_duck();
        assert_eq!(statuses().await, [503, 200]);
        server.readiness.stop();
        assert_eq!(statuses().await, [503, 503]);
    }

    #[tokio::test]
    async fn a_slow_client_is_disconnected() {
        let server = start(AdminLimits { time: Duration::from_millis(50), ..AdminLimits::default() });
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(b"GET /livez HTTP/1.1\r\nHo").await.unwrap();
        assert_eq!(read_to_end(&mut stream).await, "");
    }

    #[tokio::test]
    async fn a_long_request_is_disconnected() {
        let server = start(AdminLimits { request: 1000, ..AdminLimits::default() });
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        let head = format!("GET /livez HTTP/1.1\r\nHost: localhost\r\nX: {}\r\n\r\n", "x".repeat(2000));
        stream.write_all(head.as_bytes()).await.unwrap();
        assert!(!read_to_end(&mut stream).await.contains(" 200 "));
    }

    #[tokio::test]
    async fn slow_clients_do_not_block_others() {
        let limits = AdminLimits { connections: 2, time: Duration::from_secs(3600), ..AdminLimits::default() };
        let server = start(limits);
        let mut slow = Vec::new();
        for _ in 0..2 {
            let mut stream = TcpStream::connect(server.address).await.unwrap();
            stream.write_all(b"GET ").await.unwrap();
            slow.push(stream);
        }
        assert_eq!(get(&server, "/livez").await.0, 200);
        assert_eq!(read_to_end(&mut slow[0]).await, "", "the oldest connection is closed early");
    }

    #[tokio::test]
    async fn the_stop_does_not_wait_for_slow_clients() {
        let limits = AdminLimits { time: Duration::from_secs(3600), ..AdminLimits::default() };
        let server = start(limits);
        let mut slow = TcpStream::connect(server.address).await.unwrap();
        slow.write_all(b"GET ").await.unwrap();
        // Connections are accepted in order, so the slow one is open when a later one gets a response.
        assert_eq!(get(&server, "/livez").await.0, 200);
        server.stop.cancel();
        tokio::time::timeout(DEADLINE, server.end).await.expect("the server ends").unwrap().unwrap();
    }

    #[tokio::test]
    async fn unknown_host_names_are_refused_on_every_path() {
        let server = start(AdminLimits::default());
        server.readiness.set(Vec::new());
        for path in ["/", "/status", "/metrics", "/livez", "/readyz", "/nothing"] {
            let answer = request(&server, &format!("GET {path} HTTP/1.1\r\nHost: evil.example\r\n\r\n")).await;
            assert!(answer.starts_with("HTTP/1.1 421 ") && answer.contains("`admin.hosts`"), "{path}: {answer}");
        }
        for host in [server.address.to_string(), "signpost.example:8055".to_owned()] {
            let answer = request(&server, &format!("GET /readyz HTTP/1.1\r\nHost: {host}\r\n\r\n")).await;
            assert!(answer.starts_with("HTTP/1.1 200 "), "{host}: {answer}");
        }
        let (_, metrics) = get(&server, "/metrics").await;
        assert!(metrics.contains("\nsignpost_admin_requests_refused_total{cause=\"host\"} 6\n"), "{metrics}");
    }

    #[tokio::test]
    async fn one_dump_runs_at_a_time() {
        let server = start(AdminLimits::default());
        server.has_services.send_replace(false);
        let mut first = TcpStream::connect(server.address).await.unwrap();
        first.write_all(b"GET /dump?zone=example.com HTTP/1.0\r\n\r\n").await.unwrap();
        // The first part of the zone arrives before the services are known.
        let mut head = [0; 12];
        first.read_exact(&mut head).await.unwrap();
        assert_eq!(&head, b"HTTP/1.0 200");

        let second = request(&server, "GET /dump?zone=example.com HTTP/1.0\r\n\r\n").await;
        assert!(second.starts_with("HTTP/1.0 503 ") && second.contains("\r\nretry-after: 10\r\n"), "{second}");
        assert!(second.ends_with("another dump is in progress: try again in a few seconds\n"), "{second}");

        // A client that goes away ends its dump.
        drop(first);
        let next = async {
            loop {
                let mut next = TcpStream::connect(server.address).await.unwrap();
                next.write_all(b"GET /dump?zone=example.com HTTP/1.0\r\n\r\n").await.unwrap();
                next.read_exact(&mut head).await.unwrap();
                if &head != b"HTTP/1.0 503" {
                    return next;
                }
            }
        };
        let mut next = tokio::time::timeout(DEADLINE, next).await.expect("the first dump has ended");
        server.has_services.send_replace(true);
        let zone = read_to_end(&mut next).await;
        assert!(zone.starts_with(" OK\r\n") && zone.contains("\n; end: "), "{zone}");
    }
}
