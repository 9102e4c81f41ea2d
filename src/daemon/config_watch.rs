//! Reload without a signal (`--watch`), because Kubernetes replaces the files of a mounted Secret silently.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, interval};

use crate::files::{FileStamp, POLL_INTERVAL};

/// Pause before a failed reload is repeated. A file that the configuration names can arrive later, with another Secret.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Watch of the configuration file.
pub struct ConfigWatch {
    /// Path of the file; `None`: nothing is watched.
    file: Option<PathBuf>,
    /// Metadata at the last reload, and at the last check.
    loaded: Option<FileStamp>,
    seen: Option<FileStamp>,
    loaded_at: Instant,
    checks: Interval,
}

impl ConfigWatch {
    /// Starts the watch. Call it before the file is read, so that no change is missed.
    pub fn new(file: Option<&Path>) -> ConfigWatch {
        let stamp = file.and_then(FileStamp::read);
        let mut checks = interval(POLL_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ConfigWatch { file: file.map(Path::to_owned), loaded: stamp, seen: stamp, loaded_at: Instant::now(), checks }
    }

    /// Waits until a reload is due. `has_failed` is true if the last one has failed. Cancel safe.
    pub async fn next(&mut self, has_failed: bool) {
        let Some(file) = &self.file else { return std::future::pending().await };
        loop {
            self.checks.tick().await;
            // The first half of a file can be a valid configuration, so the file must stay the same between two checks.
            let stamp = FileStamp::read(file);
            let is_settled = stamp == self.seen;
            self.seen = stamp;

            let is_retry_due = has_failed && self.loaded_at.elapsed() >= RETRY_INTERVAL;
            if is_settled && (stamp != self.loaded || is_retry_due) {
                self.loaded = stamp;
                self.loaded_at = Instant::now();
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_change_causes_one_reload_unless_that_fails() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut watch = ConfigWatch::new(Some(file.path()));
        let mut is_due =
            async |has_failed| tokio::time::timeout(2 * RETRY_INTERVAL, watch.next(has_failed)).await.is_ok();
        assert!(!is_due(false).await);
        std::fs::write(file.path(), "changed").unwrap();
        assert_eq!([is_due(false).await, is_due(true).await, is_due(false).await], [true, true, false]);
    }
}
