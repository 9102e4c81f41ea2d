//! Permanent tasks of the server, and the detection of their end.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use signpost_core::settings::{Listener, QueryLogConfig};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::sources::Sources;
use super::{DaemonError, Driver};
use crate::admin::ServerEnd;
use crate::net::{RunningListener, TaskExit};
use crate::query_log::{QueryLog, QueryLogWriter};
use crate::source::SourceMessage;

/// Maximum time for a listener to stop.
const LISTENER_STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Running DNS listener, with the token that stops it.
pub(super) struct ActiveListener {
    pub stop: CancellationToken,
    pub running: RunningListener,
}

impl ActiveListener {
    pub(super) async fn stop(self) {
        self.stop.cancel();
        match tokio::time::timeout(LISTENER_STOP_TIMEOUT, self.running.join()).await {
            Ok(failed) => failed.iter().for_each(|exit| warn!(task = describe_exit(exit), "listener task failed")),
            Err(_) => warn!("listener not stopped in time"),
        }
    }
}

pub(super) struct AdminTask {
    pub stop: CancellationToken,
    pub end: ServerEnd,
}

/// Task that watches files or objects until it is stopped.
pub(super) struct BackgroundTask {
    pub stop: CancellationToken,
    pub task: JoinHandle<()>,
}

impl BackgroundTask {
    pub(super) fn start<F: Future<Output = ()> + Send + 'static>(
        run: impl FnOnce(CancellationToken) -> F,
    ) -> BackgroundTask {
        let stop = CancellationToken::new();
        let task = tokio::spawn(run(stop.clone()));
        BackgroundTask { stop, task }
    }

    pub(super) async fn stop(&mut self) {
        self.stop.cancel();
        // These tasks stop immediately and abandon a running read, so the wait needs no timeout.
        if !self.task.is_finished() {
            let _ = (&mut self.task).await;
        }
    }
}

/// Task that applies cluster updates to the index of Kubernetes objects and to the table of DNS answers.
pub(super) struct DriverTask {
    pub stop: CancellationToken,
    pub task: JoinHandle<(Driver, mpsc::Receiver<SourceMessage>)>,
}

impl DriverTask {
    pub(super) fn start(driver: Driver, queue: mpsc::Receiver<SourceMessage>) -> DriverTask {
        let stop = CancellationToken::new();
        let task = tokio::spawn(driver.run(queue, stop.clone()));
        DriverTask { stop, task }
    }

    /// Stops the task. Returns its state, which contains all updates received so far, and the queue of
    /// updates.
    pub(super) async fn stop(&mut self) -> Result<(Driver, mpsc::Receiver<SourceMessage>), DaemonError> {
        self.stop.cancel();
        (&mut self.task).await.map_err(|_| DaemonError::TaskEnded { task: "the driver".to_owned() })
    }
}

/// Applies the settings of the query log. Starts its writer when the log is first enabled.
pub(super) fn configure_query_log(
    log: &Arc<QueryLog>,
    writer: &mut Option<QueryLogWriter>,
    config: Option<QueryLogConfig>,
) -> std::io::Result<()> {
    if config.is_some() && writer.is_none() {
        *writer = Some(QueryLogWriter::start(log.clone())?);
    }
    log.configure(config);
    Ok(())
}

/// Waits until any of these tasks ends and returns its name.
pub(super) async fn first_ended_task(
    sources: &mut Sources,
    driver_task: &mut DriverTask,
    watchers: [Option<&mut BackgroundTask>; 2],
    listeners: &mut HashMap<Listener, ActiveListener>,
    admin: &mut Option<AdminTask>,
    query_log_writer: Option<&QueryLogWriter>,
) -> String {
    let listener = async {
        if listeners.is_empty() {
            return std::future::pending().await;
        }
        let exits = listeners.values_mut().map(|listener| Box::pin(listener.running.next_exit()));
        match futures::future::select_all(exits).await.0 {
            Some(exit) => describe_exit(&exit),
            None => "a listener".to_owned(),
        }
    };
    let [location_watcher, secrets_watcher] = watchers.map(|watcher| OptionFuture::from(watcher.map(|w| &mut w.task)));
    tokio::select! {
        name = sources.next_ended() => name,
        _ = &mut driver_task.task => "the driver".to_owned(),
        Some(_) = location_watcher => "the watcher of the location files".to_owned(),
        Some(_) = secrets_watcher => "the watcher of the Secrets in clusterSecrets".to_owned(),
        name = listener => name,
        Some(end) = OptionFuture::from(admin.as_mut().map(|admin| &mut admin.end)) => match end {
            Ok(Err(error)) => format!("the admin server ({error})"),
            Ok(Ok(())) | Err(_) => "the admin server".to_owned(),
        },
        Some(()) = OptionFuture::from(query_log_writer.map(QueryLogWriter::ended)) => "the query log".to_owned(),
    }
}

/// Returns the name of a listener's task, with its error if the task failed.
fn describe_exit(exit: &TaskExit) -> String {
    match &exit.error {
        Some(error) => format!("{} ({error})", exit.name),
        None => exit.name.clone(),
    }
}

#[cfg(test)]
mod tests;
