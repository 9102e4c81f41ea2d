//! File metadata that reveals a change without reading the file.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Coarsest resolution of file times (2 s), plus a margin. Two writes within this period may result in the
/// same file time.
const TIME_RESOLUTION: Duration = Duration::from_secs(3);

/// Metadata of a file. It changes with the file's contents and permissions, and when the file is replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileStamp {
    device: u64,
    inode: u64,
    size: u64,
    /// Modification time (`mtime`) in seconds and nanoseconds since the epoch.
    modified: (i64, i64),
    /// Time of the last change to data or metadata (`ctime`).
    changed: (i64, i64),
}

impl FileStamp {
    /// Returns the metadata of the file at `path`, or `None` if it cannot be read.
    pub fn read(path: &Path) -> Option<FileStamp> {
        fs::metadata(path).ok().as_ref().map(FileStamp::from)
    }

    /// Reports whether the file's times are old enough that any change after `now` results in different metadata.
    pub fn is_reliable(&self, now: SystemTime) -> bool {
        let Ok(now) = now.duration_since(UNIX_EPOCH) else { return false };
        let last = u64::try_from(self.modified.0.max(self.changed.0)).unwrap_or(0);
        Duration::from_secs(last).saturating_add(TIME_RESOLUTION) <= now
    }
}

impl From<&Metadata> for FileStamp {
    fn from(metadata: &Metadata) -> FileStamp {
        FileStamp {
            device: metadata.dev(),
            inode: metadata.ino(),
            size: metadata.size(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;
    use std::time::Instant;

    use super::*;

    #[test]
    fn a_change_of_permissions_changes_the_stamp() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let before = FileStamp::read(file.path()).unwrap();
        // File times may advance only every few milliseconds.
        let deadline = Instant::now() + Duration::from_secs(30);
        while FileStamp::read(file.path()) == Some(before) {
            assert!(Instant::now() < deadline, "the stamp changes with the permissions");
            fs::set_permissions(file.path(), Permissions::from_mode(0o600)).unwrap();
        }
    }

    #[test]
    fn the_stamp_of_a_recently_written_file_is_not_reliable() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let stamp = FileStamp::read(file.path()).unwrap();
        let now = SystemTime::now();
        assert!(!stamp.is_reliable(now));
        assert!(!stamp.is_reliable(UNIX_EPOCH - TIME_RESOLUTION));
        assert!(stamp.is_reliable(now + TIME_RESOLUTION + Duration::from_secs(1)));
    }
}
