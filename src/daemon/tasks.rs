//! List of the permanent tasks of the server.

use std::fmt;
use std::time::Duration;

use futures::future::{FutureExt, select_all};
use signpost_core::model::Label;
use signpost_core::settings::Listener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// Maximum time for each stage of the shutdown. Docker and Kubernetes kill a process 10 s and 30 s after SIGTERM.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Running tasks. Each one gets a token, and should only end after that is cancelled.
#[derive(Default)]
pub struct Tasks(Vec<Task>);

struct Task {
    name: TaskName,
    stop: CancellationToken,
    handle: JoinHandle<Result<(), String>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TaskName {
    /// Threads and connections of a listener. The value omits the XDP settings ([`Listener::without_xdp`]).
    Listener(Box<Listener>),
    Publish,
    Peers,
    QueryLog,
    Source(Label),
    Snapshots,
    Driver,
    History,
    LocationFiles,
    Downloads,
    Keys,
    Certificates,
    Secrets,
    Acme,
    Traffic,
    Admin,
}

/// Task that has ended, with its error or panic.
#[derive(Debug)]
pub struct EndedTask {
    pub name: TaskName,
    pub result: Result<(), String>,
}

impl Tasks {
    /// Starts a task on the current runtime.
    pub fn start<F>(&mut self, name: TaskName, run: impl FnOnce(CancellationToken) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.start_fallible(name, |stop| run(stop).map(Ok));
    }

    /// Starts a task that has nothing to finish. Stopping it drops the future.
    pub fn start_endless(&mut self, name: TaskName, run: impl Future<Output = ()> + Send + 'static) {
        self.start(name, |stop| stop.run_until_cancelled_owned(run).map(drop));
    }

    pub fn start_fallible<F>(&mut self, name: TaskName, run: impl FnOnce(CancellationToken) -> F)
    where
        F: Future<Output = Result<(), String>> + Send + 'static,
    {
        let stop = CancellationToken::new();
        let handle = tokio::spawn(run(stop.clone()));
        self.0.push(Task { name, stop, handle });
    }

    pub fn contains(&self, name: &TaskName) -> bool {
        self.0.iter().any(|task| task.name == *name)
    }

    /// Waits until any task ends, and removes it. Cancel safe.
    pub async fn next_end(&mut self) -> EndedTask {
        if self.0.is_empty() {
            return std::future::pending().await;
        }
        let (result, index, _) = select_all(self.0.iter_mut().map(|task| &mut task.handle)).await;
        EndedTask { name: self.0.remove(index).name, result: result.unwrap_or_else(|panic| Err(panic.to_string())) }
    }

    /// Stops those of the tasks `names` that are running, and waits for them. Returns the first one that has failed.
    pub async fn stop(&mut self, names: &[TaskName]) -> Result<(), EndedTask> {
        let mut stopping = self.cancel(|name| names.contains(name));
        while !stopping.0.is_empty() {
            let ended = stopping.next_end().await;
            if ended.result.is_err() {
                return Err(ended);
            }
        }
        Ok(())
    }

    /// Ends a task without the work that it does when it stops.
    pub async fn abort(&mut self, name: &TaskName) {
        if let Some(index) = self.0.iter().position(|task| task.name == *name) {
            let Task { handle, .. } = self.0.remove(index);
            handle.abort();
            let _ = handle.await;
        }
    }

    /// Stops all tasks, stage by stage. Tasks that fail or take too long are logged.
    pub async fn stop_all(&mut self) {
        while let Some(stage) = self.0.iter().map(|task| task.name.stop_stage()).min() {
            let mut stopping = self.cancel(|name| name.stop_stage() == stage);
            let deadline = tokio::time::Instant::now() + STOP_TIMEOUT;
            while !stopping.0.is_empty()
                && let Ok(ended) = tokio::time::timeout_at(deadline, stopping.next_end()).await
            {
                if let Err(error) = ended.result {
                    warn!(task = ended.name.to_string(), error, "task failed while stopping");
                }
            }
            for task in &stopping.0 {
                warn!(task = task.name.to_string(), "task not stopped in time");
            }
        }
    }

    /// Tells the selected tasks to stop, and moves them to a list of their own.
    fn cancel(&mut self, is_selected: impl Fn(&TaskName) -> bool) -> Tasks {
        let selected: Vec<Task> = self.0.extract_if(.., |task| is_selected(&task.name)).collect();
        for task in &selected {
            task.stop.cancel();
        }
        Tasks(selected)
    }
}

impl TaskName {
    pub fn listener(listener: &Listener) -> TaskName {
        TaskName::Listener(Box::new(listener.without_xdp()))
    }

    /// Returns the position in the shutdown. The query log and the last snapshots must cover the last answer, and the
    /// snapshots need the driver. The history must get the driver's last event.
    fn stop_stage(&self) -> u8 {
        match self {
            TaskName::Listener(_) | TaskName::Publish | TaskName::Peers => 0,
            TaskName::QueryLog | TaskName::Source(_) => 1,
            TaskName::Snapshots => 2,
            TaskName::Driver
            | TaskName::LocationFiles
            | TaskName::Downloads
            | TaskName::Keys
            | TaskName::Certificates
            | TaskName::Secrets
            | TaskName::Acme
            | TaskName::Traffic
            | TaskName::Admin => 3,
            TaskName::History => 4,
        }
    }
}

impl fmt::Display for TaskName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TaskName::Listener(listener) => write!(f, "the listener on {}", listener.address),
            TaskName::Publish => f.write_str("the writer of DNSEndpoints"),
            TaskName::Peers => f.write_str("the server for peers"),
            TaskName::QueryLog => f.write_str("the query log"),
            TaskName::Source(cluster) => write!(f, "the source of {cluster}"),
            TaskName::Snapshots => f.write_str("the snapshot writer"),
            TaskName::Driver => f.write_str("the driver"),
            TaskName::History => f.write_str("the history writer"),
            TaskName::LocationFiles => f.write_str("the watcher of the location files"),
            TaskName::Downloads => f.write_str("the download of location databases"),
            TaskName::Keys => f.write_str("the watcher of the DNSSEC keys"),
            TaskName::Certificates => f.write_str("the watcher of the certificates"),
            TaskName::Secrets => f.write_str("the watcher of the Secrets in clusterSecrets"),
            TaskName::Acme => f.write_str("the receiver of dynamic updates"),
            TaskName::Traffic => f.write_str("the counter of answers by cluster"),
            TaskName::Admin => f.write_str("the admin server"),
        }
    }
}

impl fmt::Display for EndedTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.result {
            Ok(()) => write!(f, "{}", self.name),
            Err(error) => write!(f, "{} ({error})", self.name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_names_its_task_and_a_stopped_task_is_not_reported() {
        let mut tasks = Tasks::default();
        tasks.start(TaskName::Admin, CancellationToken::cancelled_owned);
        tasks.start(TaskName::Secrets, CancellationToken::cancelled_owned);
        tasks.stop(&[TaskName::Secrets]).await.unwrap();
        tasks.start(TaskName::Driver, |_| async { panic!("part of the test") });
        let ended = tasks.next_end().await.to_string();
        assert!(ended.starts_with("the driver (") && ended.contains("part of the test"), "{ended}");
        assert!(tasks.contains(&TaskName::Admin) && !tasks.contains(&TaskName::Driver));
    }

    #[tokio::test(start_paused = true)]
    async fn the_shutdown_keeps_its_order_and_gives_up_on_a_hanging_task() {
        let mut tasks = Tasks::default();
        let (sender, stopped) = std::sync::mpsc::channel();
        tasks.start(TaskName::Publish, |_| std::future::pending());
        for (name, seconds) in [(TaskName::Driver, 1), (TaskName::Snapshots, 2), (TaskName::QueryLog, 3)] {
            let sender = sender.clone();
            tasks.start(name.clone(), |stop| async move {
                stop.cancelled().await;
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                sender.send(name).unwrap();
            });
        }
        tasks.stop_all().await;
        assert_eq!(Vec::from_iter(stopped.try_iter()), [TaskName::QueryLog, TaskName::Snapshots, TaskName::Driver]);
    }
}
