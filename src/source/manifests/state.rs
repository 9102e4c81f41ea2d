//! State of a directory between two readings, with which a change reads only the files that differ.
//!
//! Files depend on each other only through duplicates and limits. If a change involves one of these, the whole
//! directory is read.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ffi::OsString;
use std::num::NonZeroU64;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use signpost_core::index::{Object, ObjectKey, ObjectKind, Update};
use signpost_core::settings::{ClusterConfig, Limits};

use super::files::{FileVersion, list_files};
use super::{DirectoryContents, DirectoryReader, LocatedProblem, MAX_PROBLEMS};
use crate::source::conditions::Conditions;

/// Files and problems of the last reading. The objects themselves are only in the index. Clones share the objects' keys.
#[derive(Debug, Default, Clone)]
pub(super) struct DirectoryState {
    files: Files,
    has_too_many_files: bool,
    /// At most [`MAX_PROBLEMS`] problems in the order of files and documents.
    pub problems: Vec<LocatedProblem>,
    /// Number of further problems.
    pub more_problems: u64,
}

type Files = BTreeMap<OsString, (FileVersion, Arc<FileObjects>)>;

/// Objects of one manifest file. In a [`DirectoryState`], both lists are sorted.
#[derive(Debug, Default)]
pub(super) struct FileObjects {
    /// Objects that are served in this version, or in their last valid one.
    pub served: Vec<Definition>,
    /// Duplicates, and objects that are not exported or exceed the limit.
    pub unused: Vec<Definition>,
    /// True if the file or one of its documents cannot be read or parsed, so that it may contain further objects.
    pub incomplete: bool,
    pub problem_count: u64,
}

/// Occurrence of an object in a file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Definition {
    pub kind: ObjectKind,
    pub key: ObjectKey,
    /// Digest of the object's manifest; `None` if this version is not served.
    pub digest: Option<NonZeroU64>,
}

/// Result of comparing a directory with its last reading.
pub(super) enum Rescan {
    Unchanged,
    Changed(FileChanges),
    /// The whole directory must be read.
    ReadAll,
}

/// Effect of the files that were added, changed or deleted.
pub(super) struct FileChanges {
    pub updates: Vec<Update>,
    /// Previous contents of these files. The conditions of their objects are obsolete.
    pub previous: Vec<Arc<FileObjects>>,
    /// Conditions of the objects that these files now contain.
    pub conditions: Conditions,
}

impl DirectoryState {
    /// Stores a reading of the whole directory. Returns a complete list for each of the cluster's kinds.
    pub fn replace(&mut self, mut contents: DirectoryContents, cluster: &ClusterConfig) -> Vec<Update> {
        *self = DirectoryState {
            files: self.with_last_valid(contents.files),
            has_too_many_files: contents.has_too_many_files,
            problems: contents.problems,
            more_problems: contents.more_problems,
        };
        let mut lists = Vec::new();
        for kind in cluster.kinds() {
            let invalid = served(&self.files, kind).filter(|definition| definition.digest.is_none());
            let keep = invalid.map(|definition| definition.key.clone()).collect();
            lists.push(Update::Reset { kind, objects: contents.objects.remove(&kind).unwrap_or_default(), keep });
        }
        lists
    }

    /// Reads the files that have changed since the last reading, and stores the result.
    pub fn rescan(&mut self, directory: &Path, cluster: &ClusterConfig, limits: &Limits) -> Rescan {
        let names = match list_files(directory) {
            Ok(listing) if listing.too_many == self.has_too_many_files => listing.names,
            Ok(_) | Err(_) => return Rescan::ReadAll,
        };

        // Files that were deleted or changed move to `old`. All files that are then unknown are read.
        let now = SystemTime::now();
        let mut next = self.clone();
        let old: Files = next
            .files
            .extract_if(.., |name, (version, _)| {
                !names.contains(name) || !version.is_current(&directory.join(name), now)
            })
            .collect();
        let mut reader = DirectoryReader::new(directory, cluster, limits);
        for name in &names {
            if !next.files.contains_key(name) {
                reader.read_file(name);
            }
        }
        let mut contents = reader.contents;
        if old.is_empty() && contents.files.is_empty() {
            *self = next;
            return Rescan::Unchanged;
        }

        let new = self.with_last_valid(contents.files);
        let affected: BTreeSet<_> = objects_of(&old).chain(objects_of(&new)).flat_map(FileObjects::ids).collect();
        next.replace_problems(&old, contents.problems, contents.more_problems);
        // Problems that were only counted could now be listed, but only their files have their texts.
        let has_room_for_problems = next.more_problems > 0 && next.problems.len() < MAX_PROBLEMS;
        let has_duplicates = objects_of(&next.files).any(|file| file.contains_any(&affected));
        if !contents.consistent || has_room_for_problems || has_duplicates {
            return Rescan::ReadAll;
        }

        next.files.extend(new.clone());
        let mut updates = Vec::new();
        let kinds: BTreeSet<ObjectKind> = affected.iter().map(|(kind, _)| *kind).collect();
        for kind in cluster.kinds().into_iter().filter(|kind| kinds.contains(kind)) {
            let changes = KindChanges::new(kind, &old, &new, contents.objects.remove(&kind).unwrap_or_default());
            // The deleted objects count, too, because the index receives the deletions last.
            if next.count(kind) + changes.deleted.len() >= limits.objects_per_cluster as usize {
                return Rescan::ReadAll;
            }
            updates.extend(changes.into_updates(self.count(kind), &next.files));
        }
        *self = next;
        let previous = old.into_values().map(|(_, file)| file).collect();
        Rescan::Changed(FileChanges { updates, previous, conditions: contents.conditions })
    }

    /// Returns the number of served objects of a kind.
    fn count(&self, kind: ObjectKind) -> usize {
        objects_of(&self.files).map(|file| file.served_of(kind).len()).sum()
    }

    /// Adds their former objects to the `files` that cannot be fully parsed, except for objects that are now valid.
    fn with_last_valid(&self, files: BTreeMap<OsString, (FileVersion, FileObjects)>) -> Files {
        let mut valid = HashSet::new();
        if files.values().any(|(_, file)| file.incomplete) {
            let served = files.values().flat_map(|(_, file)| &file.served);
            valid.extend(
                served
                    .filter(|definition| definition.digest.is_some())
                    .map(|definition| (definition.kind, definition.key.clone())),
            );
        }

        let mut completed = Files::new();
        for (name, (version, mut file)) in files {
            if file.incomplete
                && let Some((_, previous)) = self.files.get(&name)
            {
                let missing = previous
                    .served
                    .iter()
                    .filter(|definition| !valid.contains(&(definition.kind, definition.key.clone())));
                file.served.extend(missing.map(|definition| Definition { digest: None, ..definition.clone() }));
            }
            for list in [&mut file.served, &mut file.unused] {
                list.sort_unstable();
                list.dedup();
                list.shrink_to_fit();
            }
            completed.insert(name, (version, Arc::new(file)));
        }
        completed
    }

    /// Replaces the problems of the files `old` with the `new` ones, and with `more` that were only counted.
    fn replace_problems(&mut self, old: &Files, new: Vec<LocatedProblem>, more: u64) {
        let obsolete: u64 = objects_of(old).map(|file| file.problem_count).sum();
        let total = (self.problems.len() + new.len()) as u64 + self.more_problems + more - obsolete;
        self.problems.retain(|problem| problem.file.file_name().is_none_or(|name| !old.contains_key(name)));
        self.problems.extend(new);
        self.problems.sort_by(|first, second| first.file.cmp(&second.file));
        self.problems.truncate(MAX_PROBLEMS);
        self.more_problems = total - self.problems.len() as u64;
    }
}

/// Differences between the objects of one kind in two versions of some files.
struct KindChanges {
    kind: ObjectKind,
    /// New and changed objects.
    applied: Vec<Object>,
    deleted: BTreeSet<ObjectKey>,
}

impl KindChanges {
    /// Compares the files. `objects` are the valid objects of this kind in the files `new`.
    fn new(kind: ObjectKind, old: &Files, new: &Files, mut objects: Vec<Object>) -> KindChanges {
        let old = digests(old, kind);
        let new = digests(new, kind);
        objects.retain(|object| {
            let key = object.key();
            old.get(&key) != new.get(&key)
        });
        let deleted = old.into_keys().filter(|key| !new.contains_key(key)).cloned().collect();
        KindChanges { kind, applied: objects, deleted }
    }

    /// Returns the updates for an index with `count` objects of the kind. `files` are all current files.
    fn into_updates(self, count: usize, files: &Files) -> Vec<Update> {
        let KindChanges { kind, applied, deleted } = self;
        // The index holds back a mass loss completely only if it arrives as one list.
        if applied.len() + deleted.len() > (count / 2).max(1) {
            let listed: HashSet<ObjectKey> = applied.iter().map(Object::key).collect();
            let keep = served(files, kind)
                .map(|definition| &definition.key)
                .filter(|key| !listed.contains(key))
                .cloned()
                .collect();
            return vec![Update::Reset { kind, objects: applied, keep }];
        }
        // Deletions come last, so that a host name stays while its route is renamed.
        applied.into_iter().map(Update::Apply).chain(deleted.into_iter().map(|key| Update::Delete(kind, key))).collect()
    }
}

impl FileObjects {
    /// Returns kind and key of all objects.
    pub fn ids(&self) -> impl Iterator<Item = (ObjectKind, &ObjectKey)> {
        self.served.iter().chain(&self.unused).map(|definition| (definition.kind, &definition.key))
    }

    /// Reports whether the file contains one of these objects. The time depends on the smaller of the two sets.
    fn contains_any(&self, ids: &BTreeSet<(ObjectKind, &ObjectKey)>) -> bool {
        if self.served.len() + self.unused.len() < ids.len() {
            return self.ids().any(|id| ids.contains(&id));
        }
        let lists = [&self.served, &self.unused];
        ids.iter().any(|id| {
            lists
                .iter()
                .any(|list| list.binary_search_by(|definition| (definition.kind, &definition.key).cmp(id)).is_ok())
        })
    }

    fn served_of(&self, kind: ObjectKind) -> &[Definition] {
        let rest = &self.served[self.served.partition_point(|definition| definition.kind < kind)..];
        &rest[..rest.partition_point(|definition| definition.kind == kind)]
    }
}

fn objects_of(files: &Files) -> impl Iterator<Item = &FileObjects> {
    files.values().map(|(_, file)| &**file)
}

fn served(files: &Files, kind: ObjectKind) -> impl Iterator<Item = &Definition> {
    objects_of(files).flat_map(move |file| file.served_of(kind))
}

/// Returns the digest of each served object of `kind`.
fn digests(files: &Files, kind: ObjectKind) -> HashMap<&ObjectKey, Option<NonZeroU64>> {
    served(files, kind).map(|definition| (&definition.key, definition.digest)).collect()
}
