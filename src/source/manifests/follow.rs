//! Task that reads a manifest directory whenever a file may have changed, and sends the objects.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use signpost_core::index::Update;
use tracing::{info, warn};

use super::state::{DirectoryState, FileChanges, Rescan};
use super::{LocatedProblem, set_file_error};
use crate::files::watch;
use crate::source::Feed;
use crate::source::status::ErrorReason;

/// Time between two comparisons of all manifests without a file system event. Each one opens up to 10,000 files.
const RESCAN_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of problems in manifests that are logged each time the directory is read.
const MAX_LOGGED: usize = 50;

/// Keys of the last valid objects in each manifest file, so that they stay served if the file becomes invalid. The keys
/// survive a configuration reload: the next reader of the same cluster and directory continues with them.
#[derive(Debug, Default, Clone)]
pub struct LastGoodObjects(Arc<Mutex<DirectoryState>>);

impl LastGoodObjects {
    fn lock(&self) -> MutexGuard<'_, DirectoryState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs the source of `directory` until `feed.stop` is cancelled. Only one source at a time may use
/// `last_good`.
pub async fn run(directory: PathBuf, feed: Feed, last_good: LastGoodObjects) {
    let stop = feed.stop.clone();
    // Cancellation must also end a source that waits for a file or for the receiver.
    tokio::select! {
        () = stop.cancelled() => {}
        () = ManifestSource::new(directory, feed, last_good).follow() => stop.cancelled().await,
    }
}

/// Error: the receiver of the updates is closed, which happens only at the end of the process.
struct ReceiverClosed;

struct ManifestSource {
    directory: PathBuf,
    feed: Feed,
    last_good: LastGoodObjects,
    /// Problems that were logged and still exist, without line numbers, which change with edits further up.
    reported: BTreeSet<LocatedProblem>,
    /// True if the last attempt to list the directory failed.
    missing: bool,
}

impl ManifestSource {
    fn new(directory: PathBuf, feed: Feed, last_good: LastGoodObjects) -> ManifestSource {
        ManifestSource { directory, feed, last_good, reported: BTreeSet::new(), missing: false }
    }

    async fn follow(mut self) {
        self.feed.status.start_source();
        // The watch starts before the first reading, so that no change in between is lost.
        let mut watch = watch(vec![self.directory.as_path()], RESCAN_INTERVAL).await;
        let mut result = self.read_all().await;
        while result.is_ok() {
            result = tokio::select! {
                () = self.feed.relist.notified() => {
                    self.feed.status.count_relist();
                    self.read_all().await
                }
                () = watch.next() => self.rescan().await,
            };
        }
    }

    /// Reads the files that have changed, and sends the differences.
    async fn rescan(&mut self) -> Result<(), ReceiverClosed> {
        if self.missing {
            return self.read_all().await;
        }
        let directory = self.directory.clone();
        let cluster = self.feed.config.clone();
        let limits = self.feed.limits.clone();
        // The blocking task works on a copy, because it continues if this source is stopped.
        let mut state = self.last_good.lock().clone();
        let (rescan, state) = blocking(move || (state.rescan(&directory, &cluster, &limits), state)).await;
        match rescan {
            Rescan::Unchanged => {
                self.store(state);
                Ok(())
            }
            Rescan::Changed(FileChanges { updates, previous, mut conditions }) => {
                set_file_error(&mut conditions, &state.problems, state.more_problems);
                self.feed.status.conditions().replace_objects(previous.iter().flat_map(|file| file.ids()), conditions);
                self.send(state, updates).await
            }
            Rescan::ReadAll => self.read_all().await,
        }
    }

    /// Reads all files, and sends complete lists.
    async fn read_all(&mut self) -> Result<(), ReceiverClosed> {
        let directory = self.directory.clone();
        let cluster = self.feed.config.clone();
        let limits = self.feed.limits.clone();
        let mut contents = blocking(move || super::read(&directory, &cluster, &limits)).await;
        self.missing = !contents.listed;
        if self.missing {
            self.feed.status.conditions().copy_errors(&contents.conditions);
            self.report(&contents.problems, contents.more_problems);
            self.feed.status.count_error(ErrorReason::Directory);
            return Ok(());
        }
        *self.feed.status.conditions() = std::mem::take(&mut contents.conditions);
        let mut state = self.last_good.lock().clone();
        let updates = state.replace(contents, &self.feed.config);
        self.send(state, updates).await
    }

    /// Records a successful reading.
    fn store(&self, state: DirectoryState) {
        *self.last_good.lock() = state;
        self.feed.status.record_contact(self.feed.status.now());
    }

    /// Reports and stores the new `state`, and sends the updates that lead to it.
    async fn send(&mut self, state: DirectoryState, updates: Vec<Update>) -> Result<(), ReceiverClosed> {
        self.report(&state.problems, state.more_problems);
        self.store(state);
        for update in updates {
            self.feed.updates.send((self.feed.cluster.clone(), update.into())).await.map_err(|_| ReceiverClosed)?;
        }
        self.feed.status.count_list();
        Ok(())
    }

    /// Logs and counts each problem when it appears, and logs when it is resolved.
    fn report(&mut self, problems: &[LocatedProblem], more_problems: u64) {
        let cluster = &self.feed.config.name;
        let current: BTreeSet<LocatedProblem> = problems.iter().map(without_line).collect();
        let new = problems.iter().filter(|problem| !self.reported.contains(&without_line(problem)));
        let mut count = 0;
        for problem in new {
            self.feed.status.count_skipped(problem.problem.category());
            count += 1;
            if count <= MAX_LOGGED {
                warn!(cluster = %cluster, path = %problem.location(), error = problem.message(), "manifest problem");
            }
        }
        let unlogged = count.saturating_sub(MAX_LOGGED) as u64 + more_problems;
        if count > 0 && unlogged > 0 {
            warn!(cluster = %cluster, path = %self.directory.display(), unlogged, "further manifest problems");
        }

        // While the directory cannot be listed, it is unknown whether the problems of its files still exist.
        if !self.missing {
            for problem in self.reported.difference(&current).take(MAX_LOGGED) {
                let error = problem.message();
                info!(cluster = %cluster, path = %problem.location(), error, "manifest problem resolved");
            }
            self.reported.clear();
        }
        self.reported.extend(current);
    }
}

/// Returns `problem` in the form in which it is compared with earlier ones. An edit further up in its file changes the line.
fn without_line(problem: &LocatedProblem) -> LocatedProblem {
    LocatedProblem { line: None, ..problem.clone() }
}

/// Runs file system work on a thread where it may block.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(value) => value,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and this task with it.
            Err(_) => std::future::pending().await,
        },
    }
}
