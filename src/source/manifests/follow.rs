//! Task that reads a manifest directory whenever a file may have changed, and sends the objects.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use notify::event::{AccessKind, AccessMode, EventKind};
use notify::{RecommendedWatcher, RecursiveMode, Watcher};
use signpost_core::index::{ObjectKey, ObjectKind, Update};
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior};
use tracing::{info, warn};

use super::files::{self, FileDigests};
use super::{DirectoryContents, LocatedProblem};
use crate::source::Feed;
use crate::source::status::ErrorReason;

/// Time without events after which the directory is read. An editor causes 3 to 6 events within a few
/// milliseconds, and a partly written file should not be read.
const QUIET_TIME: Duration = Duration::from_millis(75);
/// Maximum time from a file system event until the manifests are read, even if more events keep arriving.
const MAX_READ_DELAY: Duration = Duration::from_millis(400);
/// Time between two checks whether the configured path now refers to another directory, as after a symlink swap.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Number of periodic directory checks after which all manifests are compared with their last version. Changes on network
/// file systems and in targets of symbolic links cause no file system events.
const CHECKS_PER_RESCAN: u32 = 10;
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
    watch: DirectoryWatch,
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
            watch: DirectoryWatch::new(),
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
        self.watch_path().await;
        if self.read(false).await.is_err() {
            return;
        }
        let mut check_interval = tokio::time::interval(CHECK_INTERVAL);
        check_interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut checks = 0;
        loop {
            let result = tokio::select! {
                () = self.feed.relist.notified() => {
                    self.feed.status.count_relist();
                    self.read(true).await
                }
                () = self.watch.changed.notified() => {
                    self.wait_until_quiet().await;
                    self.watch_path().await;
                    self.read(false).await
                }
                _ = check_interval.tick() => {
                    checks += 1;
                    let replaced = self.watch_path().await;
                    if replaced || self.watch.needs_polling() || checks >= CHECKS_PER_RESCAN {
                        checks = 0;
                        self.rescan().await
                    } else {
                        Ok(())
                    }
                }
            };
            if result.is_err() {
                return;
            }
        }
    }

    /// Waits until no event has occurred for [`QUIET_TIME`], or at most for [`MAX_READ_DELAY`].
    async fn wait_until_quiet(&self) {
        let deadline = Instant::now() + MAX_READ_DELAY;
        loop {
            let quiet = (Instant::now() + QUIET_TIME).min(deadline);
            match tokio::time::timeout_at(quiet, self.watch.changed.notified()).await {
                Ok(()) if Instant::now() < deadline => {}
                Ok(()) | Err(_) => return,
            }
        }
    }

    /// Watches the directory that the configured path now refers to. Returns true if it differs from the previous one.
    async fn watch_path(&mut self) -> bool {
        let identity = tokio::fs::metadata(&self.directory).await.ok().map(|meta| (meta.dev(), meta.ino()));
        match self.watch.follow(&self.directory, identity) {
            Ok(changed) => changed,
            Err(error) => {
                let path = self.directory.display();
                let error = error.to_string();
                warn!(cluster = %self.feed.config.name, %path, error, "directory cannot be watched, polling it");
                true
            }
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

/// Notifications of the operating system about changes in a directory.
struct DirectoryWatch {
    changed: Arc<Notify>,
    /// Device and inode of the watched directory; `None` while the path does not exist.
    identity: Option<(u64, u64)>,
    /// Active watcher; `None` if the directory does not exist or cannot be watched.
    watcher: Option<RecommendedWatcher>,
    /// True if the watched directory itself was removed or renamed. A new directory may have the same inode.
    gone: Arc<AtomicBool>,
}

impl DirectoryWatch {
    fn new() -> DirectoryWatch {
        DirectoryWatch { changed: Arc::default(), identity: None, watcher: None, gone: Arc::default() }
    }

    /// Reports whether a directory exists that cannot be watched.
    fn needs_polling(&self) -> bool {
        self.identity.is_some() && self.watcher.is_none()
    }

    /// Starts a new watch if `directory`, with the device and inode `identity`, was replaced. Returns true if it was.
    fn follow(&mut self, directory: &Path, identity: Option<(u64, u64)>) -> notify::Result<bool> {
        if self.identity == identity && !self.gone.load(Ordering::Acquire) {
            return Ok(false);
        }
        self.identity = identity;
        self.watcher = None;
        self.gone = Arc::default();
        if identity.is_some() {
            let (changed, gone, watched) = (self.changed.clone(), self.gone.clone(), directory.to_owned());
            let mut watcher = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
                // An error means that the event queue has overflowed, so that changes were lost.
                if event.as_ref().is_ok_and(|event| !is_change(event.kind)) {
                    return;
                }
                let is_directory_gone = |event: &notify::Event| {
                    matches!(event.kind, EventKind::Remove(_) | EventKind::Modify(notify::event::ModifyKind::Name(_)))
                        && event.paths.contains(&watched)
                };
                if event.as_ref().is_ok_and(is_directory_gone) {
                    gone.store(true, Ordering::Release);
                }
                changed.notify_one();
            })?;
            watcher.watch(directory, RecursiveMode::NonRecursive)?;
            self.watcher = Some(watcher);
        }
        Ok(true)
    }
}

/// Reports whether an event indicates a change. Opening files and closing them unchanged is no change,
/// because the source itself does so when it reads.
fn is_change(kind: EventKind) -> bool {
    match kind {
        EventKind::Access(AccessKind::Close(AccessMode::Write)) => true,
        EventKind::Access(_) => false,
        EventKind::Any | EventKind::Create(_) | EventKind::Modify(_) | EventKind::Remove(_) | EventKind::Other => true,
    }
}
