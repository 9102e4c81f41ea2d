//! Files of a manifest directory: listing, reading within limits, and digests that reveal changes.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read};
use std::num::NonZeroU64;
use std::path::Path;
use std::time::SystemTime;

use signpost_core::model::Reason;

use super::document::Syntax;
use crate::files::FileStamp;

/// Maximum size of a manifest file in bytes. `kubectl get -o yaml` prints 20,000 Services in about 40 MB.
pub(super) const MAX_FILE_SIZE: u64 = 64 << 20;
/// Maximum number of manifest files that are read from one directory.
pub(super) const MAX_FILES: usize = 10_000;

/// Version of a file's content.
#[derive(Debug, Clone, Copy)]
pub(super) struct FileVersion {
    /// Digest of the content, or of the reason why the file cannot be read.
    digest: NonZeroU64,
    /// Metadata of the file; `None` if it changed a moment ago, because a second change could leave its times the same.
    stamp: Option<FileStamp>,
}

impl FileVersion {
    /// Returns the version and the content of a file.
    pub fn read(path: &Path, now: SystemTime) -> (FileVersion, Result<Vec<u8>, Reason>) {
        let opened = open(path);
        let stamp = opened.as_ref().ok().map(|(_, stamp)| *stamp).filter(|stamp| stamp.is_reliable(now));
        let bytes = opened.and_then(|(file, _)| read_limited(file));
        // A read error can end without a change of the file.
        let stamp = stamp.filter(|_| matches!(bytes, Ok(_) | Err(Reason::Limit { .. })));
        (FileVersion { digest: digest(&bytes.as_ref().map_err(Reason::to_string)), stamp }, bytes)
    }

    /// Reports whether the file still has this content, and then stores its metadata. A file with the stored metadata is
    /// not read.
    pub fn is_current(&mut self, path: &Path, now: SystemTime) -> bool {
        if self.stamp.is_some_and(|known| open(path).is_ok_and(|(_, stamp)| stamp == known)) {
            return true;
        }
        let (current, _) = FileVersion::read(path, now);
        let is_current = current.digest == self.digest;
        self.stamp = current.stamp.filter(|_| is_current);
        is_current
    }
}

/// Returns a hash that is not zero, so that an `Option` of it needs no further memory.
pub(super) fn digest(value: &impl Hash) -> NonZeroU64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    NonZeroU64::MIN | hasher.finish()
}

pub(super) struct Listing {
    pub names: BTreeSet<OsString>,
    pub too_many: bool,
}

pub(super) fn list_files(directory: &Path) -> io::Result<Listing> {
    let mut listing = Listing { names: BTreeSet::new(), too_many: false };
    for entry in std::fs::read_dir(directory)? {
        let name = entry?.file_name();
        if syntax_of(&name).is_none() {
            continue;
        }
        // A broken link stays in the list, so that it is reported.
        if std::fs::metadata(directory.join(&name)).is_ok_and(|meta| !meta.is_file()) {
            continue;
        }
        listing.names.insert(name);
        if listing.names.len() > MAX_FILES {
            listing.names.pop_last();
            listing.too_many = true;
        }
    }
    Ok(listing)
}

/// Returns the syntax by the file's name, or `None` if the file is not a manifest.
pub(super) fn syntax_of(name: &OsStr) -> Option<Syntax> {
    if matches!(name.as_encoded_bytes().first(), None | Some(b'.' | b'#')) {
        return None;
    }
    match Path::new(name).extension()?.to_str()? {
        "yaml" | "yml" => Some(Syntax::Yaml),
        "json" => Some(Syntax::Json),
        _ => None,
    }
}

fn open(path: &Path) -> Result<(File, FileStamp), Reason> {
    // Opening comes first, because a network file system then checks whether its cached metadata is still valid.
    let file = File::open(path).map_err(|error| Reason::unreadable(&error))?;
    let metadata = file.metadata().map_err(|error| Reason::unreadable(&error))?;
    Ok((file, FileStamp::from(&metadata)))
}

/// Reads the whole file. Returns an error if it is larger than the limit.
fn read_limited(file: File) -> Result<Vec<u8>, Reason> {
    let mut bytes = Vec::new();
    // One byte more than the limit reveals a file that is too large, even if it grows meanwhile.
    file.take(MAX_FILE_SIZE + 1).read_to_end(&mut bytes).map_err(|error| Reason::unreadable(&error))?;
    if bytes.len() as u64 > MAX_FILE_SIZE {
        Err(Reason::Limit { limit: MAX_FILE_SIZE, unit: "bytes" })
    } else {
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_version_uses_the_file_stamp_and_detects_every_change() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path();
        let now = SystemTime::now();
        let later = now + Duration::from_secs(60);
        fs::write(path, "a").unwrap();
        let (mut recent, _) = FileVersion::read(path, now);
        assert_eq!(recent.stamp, None, "the stamp of a new file is not reliable");
        let mut old = recent;
        assert!(old.is_current(path, later));
        // A wrong digest proves that an unchanged file is not read.
        assert!(FileVersion { digest: NonZeroU64::MIN, ..old }.is_current(path, later));

        // The new content has the same length and modification time. File times may advance only every few milliseconds.
        let modified = fs::metadata(path).unwrap().modified().unwrap();
        while FileStamp::read(path) == old.stamp {
            assert!(SystemTime::now() < later, "the stamp changes with the content");
            fs::write(path, "b").unwrap();
            file.as_file().set_modified(modified).unwrap();
        }
        assert!(!recent.is_current(path, later) && !old.is_current(path, later));
    }
}
