//! Sends the requests for one API server.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::api::ApiServer;
use super::metrics::FederateMetrics;
use super::shared::{SharedController, Work};
use crate::model::ObjectRef;
use crate::request::{ApiCall, Failure, Response, Target};

/// Maximum number of concurrent requests to one API server. More of them do not make a member cluster faster.
const MAX_REQUESTS: usize = 8;
/// Minimum wait before the worker polls an unchanged controller for requests again. It prevents a busy loop if a deadline
/// has passed but the controller has no request.
const MIN_WAIT: Duration = Duration::from_millis(10);

/// Sends the controller's requests to the API server `target` until `stop`, then waits for the unfinished ones.
pub async fn run(
    target: Target,
    api: ApiServer,
    controller: Arc<SharedController>,
    metrics: Arc<FederateMetrics>,
    stop: CancellationToken,
) {
    let mut changes = controller.changes();
    let mut open = FuturesUnordered::new();
    loop {
        changes.mark_unchanged();
        let mut wait = None;
        while open.len() < MAX_REQUESTS && !stop.is_cancelled() {
            match controller.next_work(&target) {
                Work::Request(key, request) => open.push(send(&api, &metrics, &target, key, request)),
                Work::Continue => {
                    // Sends the requests found so far, because examining all objects can take seconds.
                    if let Some(Some((key, result))) = open.next().now_or_never() {
                        controller.finish(&target, &key, result);
                    }
                    tokio::task::yield_now().await;
                }
                Work::Wait(duration) => {
                    wait = duration;
                    break;
                }
            }
        }
        if open.is_empty() && stop.is_cancelled() {
            return;
        }
        let pause = wait.unwrap_or_default().max(MIN_WAIT);
        tokio::select! {
            Some((key, result)) = open.next() => {
                if let Err(failure) = &result {
                    tracing::debug!(?target, object = %key, ?failure, "request failed");
                }
                controller.finish(&target, &key, result);
            }
            _ = changes.changed(), if open.len() < MAX_REQUESTS => {}
            () = sleep(pause), if wait.is_some() => {}
            () = stop.cancelled(), if !stop.is_cancelled() => {}
        }
    }
}

/// Sends one request and counts it in the metrics. Returns `key` with the result.
async fn send(
    api: &ApiServer,
    metrics: &FederateMetrics,
    target: &Target,
    key: ObjectRef,
    request: ApiCall,
) -> (ObjectRef, Result<Response, Failure>) {
    let start = Instant::now();
    let result = api.execute(&key, &request).await;
    metrics.count_request(target, &request, &result, start.elapsed());
    (key, result)
}
