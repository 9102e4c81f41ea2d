//! Files of a manifest directory: listing, reading within limits, and digests that reveal changes.

use std::collections::{BTreeSet, HashMap};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read};
use std::path::Path;
use std::time::SystemTime;

use signpost_core::settings::Limits;

use super::document::Syntax;
use crate::source::convert::ObjectProblem;
use crate::source::stamp::FileStamp;

/// Metadata stamp and content digest of each file that had not changed recently when it was read.
pub(super) type FileDigests = HashMap<OsString, (FileStamp, u64)>;

/// Returns a digest of all files, which changes whenever the result of [`super::read`] could change. `None`: the
/// directory cannot be listed. Files whose metadata stamp is in `known` are not read again. `now` decides
/// which stamps are reliable.
pub(super) fn digest(directory: &Path, limits: &Limits, known: &mut FileDigests, now: SystemTime) -> Option<u64> {
    let listing = list_files(directory, limits).ok()?;
    let mut hasher = DefaultHasher::new();
    let before = std::mem::take(known);
    for name in &listing.names {
        let digest = digest_file(&directory.join(name), limits, before.get(name), now);
        let (digest, stamp) = digest.unwrap_or_else(|problem| (digest_contents(&Err(problem)), None));
        known.extend(stamp.map(|stamp| (name.clone(), (stamp, digest))));
        (name, digest).hash(&mut hasher);
    }
    listing.too_many.hash(&mut hasher);
    Some(hasher.finish())
}

/// Returns the digest of the file's content, and its metadata stamp if later changes would alter the stamp.
fn digest_file(
    path: &Path,
    limits: &Limits,
    known: Option<&(FileStamp, u64)>,
    now: SystemTime,
) -> Result<(u64, Option<FileStamp>), ObjectProblem> {
    // Opening comes first, because a network file system then checks whether its cached metadata is still valid.
    let file = open(path)?;
    let stamp = FileStamp::from(&file.metadata().map_err(|error| ObjectProblem::unreadable(&error))?);
    if let Some((_, digest)) = known.filter(|(known, _)| *known == stamp) {
        return Ok((*digest, Some(stamp)));
    }
    Ok((digest_contents(&read_limited(file, limits)), stamp.is_reliable(now).then_some(stamp)))
}

pub(super) fn digest_contents(contents: &Result<Vec<u8>, ObjectProblem>) -> u64 {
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

pub(super) fn list_files(directory: &Path, limits: &Limits) -> io::Result<Listing> {
    let max = limits.manifest_files as usize;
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
        if listing.names.len() > max {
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

pub(super) fn open(path: &Path) -> Result<File, ObjectProblem> {
    File::open(path).map_err(|error| ObjectProblem::unreadable(&error))
}

/// Reads the whole file. Returns an error if it is larger than the limit.
pub(super) fn read_limited(file: File, limits: &Limits) -> Result<Vec<u8>, ObjectProblem> {
    let limit = limits.manifest_size;
    let mut bytes = Vec::new();
    // One byte more than the limit reveals a file that is too large, even if it grows meanwhile.
    file.take(limit.saturating_add(1)).read_to_end(&mut bytes).map_err(|error| ObjectProblem::unreadable(&error))?;
    if bytes.len() as u64 > limit {
        Err(ObjectProblem::Limit { limit, unit: "bytes (limits.manifestSize)" })
    } else {
        Ok(bytes)
    }
}
