//! Task that reads a manifest directory whenever a file may have changed, and sends the objects.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use signpost_core::index::{ObjectKey, ObjectKind, Update};
use tracing::{info, warn};

use super::files::{self, FileDigests};
use super::{DirectoryContents, LocatedProblem};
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
pub struct LastGoodObjects(Arc<Mutex<ObjectsByFile>>);

type ObjectsByFile = BTreeMap<OsString, BTreeSet<(ObjectKind, ObjectKey)>>;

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
    /// Digest of the files whose objects were sent last.
    sent_digest: Option<u64>,
    digests: FileDigests,
    last_good: LastGoodObjects,
    /// Problems that were logged and still exist, without line numbers, which change with edits further up.
    reported: BTreeSet<LocatedProblem>,
    /// True if the last attempt to list the directory failed.
    missing: bool,
}

impl ManifestSource {
    fn new(directory: PathBuf, feed: Feed, last_good: LastGoodObjects) -> ManifestSource {
        ManifestSource {
            directory,
            feed,
            sent_digest: None,
            digests: FileDigests::new(),
            last_good,
            reported: BTreeSet::new(),
            missing: false,
        }
    }

    async fn follow(mut self) {
        self.feed.status.start_source();
        // The watch starts before the first reading, so that no change in between is lost.
        let mut watch = watch(vec![self.directory.as_path()], RESCAN_INTERVAL).await;
        let mut result = self.read(false).await;
        while result.is_ok() {
            result = tokio::select! {
                () = self.feed.relist.notified() => {
                    self.feed.status.count_relist();
                    self.read(true).await
                }
                () = watch.next() => self.rescan().await,
            };
        }
    }

    /// Compares the files with those that were sent last, and reads the directory only after a change.
    async fn rescan(&mut self) -> Result<(), ReceiverClosed> {
        let directory = self.directory.clone();
        let mut known = std::mem::take(&mut self.digests);
        let digest;
        (digest, self.digests) =
            blocking(move || (files::digest(&directory, &mut known, SystemTime::now()), known)).await;
        if digest.is_some() && digest == self.sent_digest && !self.missing {
            self.feed.status.record_contact(self.feed.status.now());
            return Ok(());
        }
        self.read(false).await
    }

    /// Reads the directory. The objects are sent after a change, or in any case if `always` is set.
    async fn read(&mut self, always: bool) -> Result<(), ReceiverClosed> {
        let (directory, feed) = (self.directory.clone(), (self.feed.config.clone(), self.feed.limits.clone()));
        let mut contents = blocking(move || super::read(&directory, &feed.0, &feed.1)).await;
        let conditions = std::mem::take(&mut contents.conditions);
        if !contents.listed {
            self.feed.status.conditions().copy_errors(&conditions);
            self.report(&contents);
            self.feed.status.count_error(ErrorReason::Directory);
            self.missing = true;
            return Ok(());
        }
        self.missing = false;
        *self.feed.status.conditions() = conditions;
        self.report(&contents);
        self.feed.status.record_contact(self.feed.status.now());
        if !always && self.sent_digest == Some(contents.digest) {
            return Ok(());
        }
        let keep = self.objects_to_keep(&contents);
        self.send(contents, keep).await
    }

    /// Returns the keys of objects whose previous version must stay served: objects that are now malformed, and the former
    /// objects of files that cannot be fully parsed. Objects that are valid in another file are left out.
    fn objects_to_keep(&self, contents: &DirectoryContents) -> BTreeSet<(ObjectKind, ObjectKey)> {
        let valid: BTreeSet<_> = contents.files.values().flat_map(|file| &file.valid).collect();
        let mut keep = BTreeSet::new();
        let mut last_good = self.last_good.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut next = BTreeMap::new();
        for (name, file) in &contents.files {
            let mut objects = file.malformed.clone();
            if file.incomplete {
                objects.extend(last_good.remove(name).unwrap_or_default());
            }
            objects.retain(|key| !valid.contains(key));
            keep.extend(objects.iter().cloned());
            objects.extend(file.valid.iter().cloned());
            next.insert(name.clone(), objects);
        }
        *last_good = next;
        keep
    }

    async fn send(
        &mut self,
        contents: DirectoryContents,
        keep: BTreeSet<(ObjectKind, ObjectKey)>,
    ) -> Result<(), ReceiverClosed> {
        let keep_of = |kind: ObjectKind| keep.iter().filter(|(k, _)| *k == kind).map(|(_, key)| key.clone()).collect();
        let digest = contents.digest;
        let mut objects = contents.objects;
        for kind in self.feed.config.kinds() {
            let objects = objects.remove(&kind).unwrap_or_default();
            let update = Update::Reset { kind, objects, keep: keep_of(kind) };
            self.feed.updates.send((self.feed.cluster.clone(), update)).await.map_err(|_| ReceiverClosed)?;
        }
        self.feed.status.count_list();
        self.sent_digest = Some(digest);
        Ok(())
    }

    /// Logs and counts each problem when it appears, and logs when it is resolved.
    fn report(&mut self, contents: &DirectoryContents) {
        let cluster = &self.feed.config.name;
        let without_line = |problem: &LocatedProblem| LocatedProblem { line: None, ..problem.clone() };
        let current: BTreeSet<LocatedProblem> = contents.problems.iter().map(without_line).collect();
        let new = contents.problems.iter().filter(|problem| !self.reported.contains(&without_line(problem)));
        let mut count = 0;
        for problem in new {
            self.feed.status.count_skipped(problem.problem.category());
            count += 1;
            if count <= MAX_LOGGED {
                warn!(cluster = %cluster, path = %problem.location(), error = problem.message(), "manifest problem");
            }
        }
        let unlogged = count.saturating_sub(MAX_LOGGED) as u64 + contents.more_problems;
        if count > 0 && unlogged > 0 {
            warn!(cluster = %cluster, path = %self.directory.display(), unlogged, "further manifest problems");
        }
        // While the directory cannot be listed, it is unknown whether the problems of its files still exist.
        if contents.listed {
            for problem in self.reported.difference(&current).take(MAX_LOGGED) {
                let error = problem.message();
                info!(cluster = %cluster, path = %problem.location(), error, "manifest problem resolved");
            }
            self.reported.clear();
        }
        self.reported.extend(current);
    }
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
