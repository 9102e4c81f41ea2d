//! Sign of life of the process, for `/livez`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

/// Interval at which a task on the monitored runtime records that it still runs (a sign of life).
const INTERVAL: Duration = Duration::from_secs(5);
/// Time without a sign of life after which the process is considered blocked. It is longer than any pause on a loaded
/// machine.
const BLOCKED_AFTER: Duration = Duration::from_secs(60);

/// Detector for a runtime whose threads are all blocked. The admin server has its own thread and would not notice this.
#[derive(Debug, Clone)]
pub struct Liveness {
    start: Instant,
    /// Seconds from `start` to the last sign of life.
    last: Arc<AtomicU64>,
}

impl Liveness {
    /// Starts to monitor `runtime`, with a task on it that regularly records the time as a sign of life.
    pub fn of(runtime: &Handle) -> Liveness {
        let liveness = Liveness { start: Instant::now(), last: Arc::default() };
        let Liveness { start, last } = liveness.clone();
        runtime.spawn(async move {
            loop {
                last.store(start.elapsed().as_secs(), Ordering::Relaxed);
                sleep(INTERVAL).await;
            }
        });
        liveness
    }

    /// Returns the response to `/livez`.
    pub fn response(&self) -> Response {
        let silence = self.start.elapsed().saturating_sub(Duration::from_secs(self.last.load(Ordering::Relaxed)));
        if silence < BLOCKED_AFTER {
            return "ok\n".into_response();
        }
        let text = format!("the process has been blocked for {} s\n", silence.as_secs());
        (StatusCode::INTERNAL_SERVER_ERROR, text).into_response()
    }
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Builder;
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_blocked_runtime_is_detected() {
        let liveness = Liveness::of(&Handle::current());
        sleep(2 * BLOCKED_AFTER).await;
        assert_eq!(liveness.response().status(), StatusCode::OK);

        // Nobody runs the tasks of this runtime.
        let blocked = Builder::new_current_thread().build().unwrap();
        let liveness = Liveness::of(blocked.handle());
        advance(BLOCKED_AFTER - INTERVAL).await;
        assert_eq!(liveness.response().status(), StatusCode::OK);
        advance(INTERVAL).await;
        assert_eq!(liveness.response().status(), StatusCode::INTERNAL_SERVER_ERROR);
        blocked.shutdown_background();
    }
}
