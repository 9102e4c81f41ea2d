//! Notice of changed files: manifests, locations, DNSSEC keys and certificates.
//!
//! Directories are watched instead of files, because editors replace files, and Kubernetes replaces a symbolic link
//! beside them. Network file systems and the targets of symbolic links cause no events, so a timer adds to them.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use notify::event::{AccessKind, AccessMode, EventKind, ModifyKind};
use notify::{RecommendedWatcher, RecursiveMode, Watcher};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tracing::warn;

/// Interval for a [`watch`] of a few files.
pub const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Time without events after which the directory is read. An editor causes 3 to 6 events within a few
/// milliseconds, and a partly written file should not be read.
const QUIET_TIME: Duration = Duration::from_millis(75);
/// Maximum time from a file system event until the files are read, even if more events keep arriving.
const MAX_READ_DELAY: Duration = Duration::from_millis(400);
/// Time between two checks whether the configured path now refers to another directory, as after a symlink swap.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Watch of some directories. It says when to look at the files; the caller finds out whether they differ.
pub struct FileWatch {
    directories: Vec<DirectoryWatch>,
    changed: Arc<Notify>,
    interval: Duration,
}

/// Starts to watch `directories`, which need not exist yet. Changes without an event are noticed after `interval`.
pub async fn watch(directories: Vec<&Path>, interval: Duration) -> FileWatch {
    let directories = BTreeSet::from_iter(directories).into_iter().map(DirectoryWatch::new).collect();
    let mut watch = FileWatch { directories, changed: Arc::default(), interval };
    watch.follow_paths().await;
    watch
}

impl FileWatch {
    /// Waits until files may have changed, at most for the interval. Without directories, it waits forever.
    pub async fn next(&mut self) {
        if self.directories.is_empty() {
            return std::future::pending().await;
        }
        let due = Instant::now() + self.interval;
        loop {
            let has_event = timeout(CHECK_INTERVAL, self.changed.notified()).await.is_ok();
            if has_event {
                self.wait_until_quiet().await;
            }
            let may_have_missed_events = self.follow_paths().await;
            if may_have_missed_events || has_event || Instant::now() >= due {
                return;
            }
        }
    }

    /// Waits until no event has occurred for [`QUIET_TIME`], or at most for [`MAX_READ_DELAY`].
    async fn wait_until_quiet(&self) {
        let deadline = Instant::now() + MAX_READ_DELAY;
        loop {
            let quiet = (Instant::now() + QUIET_TIME).min(deadline);
            match tokio::time::timeout_at(quiet, self.changed.notified()).await {
                Ok(()) if Instant::now() < deadline => {}
                Ok(()) | Err(_) => return,
            }
        }
    }

    /// Watches the directories that the paths now refer to. Returns true if events may have been missed.
    async fn follow_paths(&mut self) -> bool {
        let mut has_gap = false;
        for directory in &mut self.directories {
            let identity = tokio::fs::metadata(&directory.path).await.ok().map(|meta| (meta.dev(), meta.ino()));
            match directory.follow(identity, &self.changed) {
                Ok(is_replaced) => has_gap |= is_replaced,
                Err(error) => {
                    let path = directory.path.display();
                    let error = error.to_string();
                    warn!(%path, error, "directory cannot be watched, polling it");
                }
            }
            has_gap |= directory.needs_polling();
        }
        has_gap
    }
}

/// Notifications of the operating system about changes in a directory.
struct DirectoryWatch {
    path: PathBuf,
    /// Device and inode of the watched directory; `None` while the path does not exist.
    identity: Option<(u64, u64)>,
    /// Active watcher; `None` if the directory does not exist or cannot be watched.
    watcher: Option<RecommendedWatcher>,
    /// True if the watched directory itself was removed or renamed. A new directory may have the same inode.
    gone: Arc<AtomicBool>,
}

impl DirectoryWatch {
    fn new(path: &Path) -> DirectoryWatch {
        // Events have absolute paths. The parent of a plain file name is empty.
        let path = std::path::absolute(Path::new(".").join(path)).unwrap_or_else(|_| path.to_owned());
        DirectoryWatch { path, identity: None, watcher: None, gone: Arc::default() }
    }

    /// Reports whether a directory exists that cannot be watched.
    fn needs_polling(&self) -> bool {
        self.identity.is_some() && self.watcher.is_none()
    }

    /// Starts a new watch if the directory, with the device and inode `identity`, was replaced. Returns true if it was.
    fn follow(&mut self, identity: Option<(u64, u64)>, changed: &Arc<Notify>) -> notify::Result<bool> {
        if self.identity == identity && !self.gone.load(Ordering::Acquire) {
            return Ok(false);
        }
        self.identity = identity;
        self.watcher = None;
        self.gone = Arc::default();
        if identity.is_some() {
            let changed = changed.clone();
            let gone = self.gone.clone();
            let watched = self.path.clone();
            let mut watcher = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
                // An error means that the event queue has overflowed, so that changes were lost.
                if event.as_ref().is_ok_and(|event| !is_change(event.kind)) {
                    return;
                }
                if event.as_ref().is_ok_and(|event| removes_path(event, &watched)) {
                    gone.store(true, Ordering::Release);
                }
                changed.notify_one();
            })?;
            watcher.watch(&self.path, RecursiveMode::NonRecursive)?;
            self.watcher = Some(watcher);
        }
        Ok(true)
    }
}

/// Reports whether `event` is the removal or renaming of `path`.
fn removes_path(event: &notify::Event, path: &Path) -> bool {
    matches!(event.kind, EventKind::Remove(_) | EventKind::Modify(ModifyKind::Name(_)))
        && event.paths.iter().any(|affected| affected == path)
}

/// Reports whether an event indicates a change. Opening files and closing them unchanged is no change,
/// because the caller itself does so when it reads.
fn is_change(kind: EventKind) -> bool {
    match kind {
        EventKind::Access(AccessKind::Close(AccessMode::Write)) => true,
        EventKind::Access(_) => false,
        EventKind::Any | EventKind::Create(_) | EventKind::Modify(_) | EventKind::Remove(_) | EventKind::Other => true,
    }
}
