//! HTTP server of the admin interfaces, which `signpost serve` and `signpost federate` share, and its [`client`].
//!
//! The server has its own thread, on which health endpoints respond. They therefore never wait for the work of the
//! process or for other requests. Handlers that compute something or wait for a lock must leave this thread: with
//! [`compute`], or with [`run_on`] another runtime.

pub mod client;
mod connections;
mod hosts;
mod liveness;
mod metrics;

use std::future::Future;
use std::io;
use std::panic::resume_unwind;
use std::thread;

use axum::Router;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

pub use self::connections::AdminLimits;
pub use self::hosts::AllowedHosts;
pub use self::liveness::Liveness;
pub use self::metrics::{MetricsText, encode_metrics, metrics_response};

/// Maximum number of threads for CPU-heavy work of one admin server (see `compute`). Further work waits.
const MAX_COMPUTATIONS: usize = 4;

/// Receiver for the result of the admin server, which arrives when it ends. It is an error if the server panicked.
pub type ServerEnd = oneshot::Receiver<io::Result<()>>;

/// Starts the server on its own thread. It ends some time after `stop` was cancelled: open requests have up to
/// a second.
pub fn start(
    listener: std::net::TcpListener,
    router: Router,
    limits: AdminLimits,
    stop: CancellationToken,
) -> io::Result<ServerEnd> {
    listener.set_nonblocking(true)?;
    let runtime = Builder::new_current_thread().enable_all().max_blocking_threads(MAX_COMPUTATIONS).build()?;
    let (sender, end) = oneshot::channel();
    // The end of the thread closes the channel, so its handle is not needed.
    thread::Builder::new().name("admin".to_owned()).spawn(move || {
        let result = runtime.block_on(async {
            connections::serve(TcpListener::from_std(listener)?, router, limits, stop).await;
            Ok(())
        });
        // A computation whose client has disconnected may still run. The shutdown does not wait for it.
        runtime.shutdown_background();
        // The receiver is gone if the process ends without waiting for the server.
        let _ = sender.send(result);
    })?;
    Ok(end)
}

/// Runs a computation on another thread of the current runtime. It continues if the caller is dropped.
pub async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => resume_unwind(panic),
            // The runtime stops, and drops the caller next.
            Err(_) => std::future::pending().await,
        },
    }
}

/// Runs the future `response` on `runtime` and returns its result. It is cancelled if the client disconnects.
pub async fn run_on(runtime: &Handle, response: impl Future<Output = Response> + Send + 'static) -> Response {
    match AbortOnDropHandle::new(runtime.spawn(response)).await {
        Ok(response) => response,
        Err(error) if error.is_panic() => {
            (StatusCode::INTERNAL_SERVER_ERROR, "internal error: the log contains the reason\n").into_response()
        }
        Err(_) => (StatusCode::SERVICE_UNAVAILABLE, "stopping\n").into_response(),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{SocketAddr, TcpStream};
    use std::sync::{Arc, Condvar, Mutex};
    use std::time::Duration;

    use axum::routing::get;

    use super::*;

    /// Longer than any step takes, even on a loaded machine.
    const DEADLINE: Duration = Duration::from_secs(30);

    /// Sends a request from this thread, because the runtime of the test can be blocked.
    fn request(server: SocketAddr, path: &str) -> TcpStream {
        let mut stream = TcpStream::connect(server).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
        stream
    }

    fn response(mut stream: TcpStream) -> String {
        let mut text = String::new();
        stream.read_to_string(&mut text).expect("the server responds");
        text
    }

    /// Blocks threads until it is opened.
    #[derive(Default)]
    struct Gate {
        /// Number of threads that have arrived, and whether the gate is open.
        state: Mutex<(usize, bool)>,
        changed: Condvar,
    }

    impl Gate {
        fn pass(&self) {
            let mut state = self.state.lock().unwrap();
            state.0 += 1;
            self.changed.notify_all();
            drop(self.changed.wait_while(state, |(_, is_open)| !*is_open).unwrap());
        }

        fn wait_for(&self, count: usize) {
            let state = self.state.lock().unwrap();
            let (state, _) = self.changed.wait_timeout_while(state, DEADLINE, |(got, _)| *got < count).unwrap();
            assert!(state.0 >= count, "the handlers have not started");
        }

        fn open(&self) {
            self.state.lock().unwrap().1 = true;
            self.changed.notify_all();
        }
    }

    #[test]
    fn health_endpoints_respond_while_all_other_threads_are_busy() {
        let main = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let gate = Arc::new(Gate::default());
        let on_main = gate.clone();
        let on_own = gate.clone();
        let handle = main.handle().clone();
        let router = Router::new()
            .route("/livez", get(|| async { "ok" }))
            .route(
                "/main",
                get(move || async move {
                    let block = async move {
                        on_main.pass();
                        ().into_response()
                    };
                    run_on(&handle, block).await
                }),
            )
            .route("/compute", get(move || compute(move || on_own.pass())));
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        let end = start(listener, router, AdminLimits::default(), stop.clone()).unwrap();

        let mut slow = vec![request(address, "/main")];
        slow.extend((0..MAX_COMPUTATIONS).map(|_| request(address, "/compute")));
        gate.wait_for(slow.len());
        assert!(response(request(address, "/livez")).ends_with("\r\n\r\nok"));
        gate.open();
        for stream in slow {
            assert!(response(stream).starts_with("HTTP/1.1 200 "));
        }
        stop.cancel();
        end.blocking_recv().expect("the thread has not panicked").expect("the server has ended without an error");
    }

    async fn fail() -> Response {
        panic!("expected in this test")
    }

    #[test]
    fn a_panic_affects_only_its_request() {
        let main = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let handle = main.handle().clone();
        let router = Router::new()
            .route("/livez", get(|| async { "ok" }))
            .route("/panic", get(move || async move { run_on(&handle, fail()).await }));
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let _end = start(listener, router, AdminLimits::default(), CancellationToken::new()).unwrap();
        assert!(response(request(address, "/panic")).starts_with("HTTP/1.1 500 "));
        assert!(response(request(address, "/livez")).ends_with("ok"));
    }
}
