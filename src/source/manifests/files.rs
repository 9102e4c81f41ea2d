//! Files of a manifest directory: listing, reading within limits, and digests that reveal changes.

use std::collections::{BTreeSet, HashMap};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read};
use std::path::Path;
use std::time::SystemTime;

use signpost_core::model::Reason;

use super::document::Syntax;
use crate::files::FileStamp;

/// Maximum size of a manifest file in bytes. `kubectl get -o yaml` prints 20,000 Services in about 40 MB.
pub(super) const MAX_FILE_SIZE: u64 = 64 << 20;
/// Maximum number of manifest files that are read from one directory.
pub(super) const MAX_FILES: usize = 10_000;

/// Cache of each manifest file's metadata and content digest, by file name. Files that changed a moment ago are not cached,
/// because a second change could leave their timestamps the same.
pub(super) type FileDigests = HashMap<OsString, (FileStamp, u64)>;

/// Returns a digest of all files, which changes whenever the result of [`super::read`] could change. `None`: the directory
/// cannot be listed.
///
/// Files whose metadata matches the cache `known` are not read again. Files changed just before `now` are not cached.
pub(super) fn digest(directory: &Path, known: &mut FileDigests, now: SystemTime) -> Option<u64> {
    let listing = list_files(directory).ok()?;
    let mut hasher = DefaultHasher::new();
    let before = std::mem::take(known);
    for name in &listing.names {
        let digest = digest_file(&directory.join(name), before.get(name), now);
        let (digest, stamp) = digest.unwrap_or_else(|problem| (digest_contents(&Err(problem)), None));
        known.extend(stamp.map(|stamp| (name.clone(), (stamp, digest))));
        (name, digest).hash(&mut hasher);
    }
    listing.too_many.hash(&mut hasher);
    Some(hasher.finish())
}

/// Returns the digest of a file's content, and the metadata under which to cache it. If the metadata equals that in
/// `known`, the file is not read. A file that changed just before `now` must not be cached, so its metadata is `None`.
fn digest_file(
    path: &Path,
    known: Option<&(FileStamp, u64)>,
    now: SystemTime,
) -> Result<(u64, Option<FileStamp>), Reason> {
    // Opening comes first, because a network file system then checks whether its cached metadata is still valid.
    let file = open(path)?;
    let stamp = FileStamp::from(&file.metadata().map_err(|error| Reason::unreadable(&error))?);
    if let Some((_, digest)) = known.filter(|(known, _)| *known == stamp) {
        return Ok((*digest, Some(stamp)));
    }
    Ok((digest_contents(&read_limited(file)), stamp.is_reliable(now).then_some(stamp)))
}

pub(super) fn digest_contents(contents: &Result<Vec<u8>, Reason>) -> u64 {
    let mut hasher = DefaultHasher::new();
    match contents {
        Ok(bytes) => bytes.hash(&mut hasher),
        Err(problem) => problem.to_string().hash(&mut hasher),
    }
    hasher.finish()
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

pub(super) fn open(path: &Path) -> Result<File, Reason> {
    File::open(path).map_err(|error| Reason::unreadable(&error))
}

/// Reads the whole file. Returns an error if it is larger than the limit.
pub(super) fn read_limited(file: File) -> Result<Vec<u8>, Reason> {
    let mut bytes = Vec::new();
    // One byte more than the limit reveals a file that is too large, even if it grows meanwhile.
    file.take(MAX_FILE_SIZE + 1).read_to_end(&mut bytes).map_err(|error| Reason::unreadable(&error))?;
    if bytes.len() as u64 > MAX_FILE_SIZE {
        Err(Reason::Limit { limit: MAX_FILE_SIZE, unit: "bytes" })
    } else {
        Ok(bytes)
    }
}
