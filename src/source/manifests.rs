//! Manifest directories as sources: the output of `kubectl get -o yaml`, or files written by hand.
//!
//! The files `*.yaml`, `*.yml` and `*.json` directly in the directory are read in the order of their names.
//! As with `kubectl apply -f`, subdirectories are skipped. Hidden files are skipped, too: editors leave them
//! behind, and a mounted ConfigMap contains `..data`. Symbolic links are followed, because such a mount
//! consists of links.

use std::collections::{BTreeMap, HashMap};
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use signpost_core::index::{Object, ObjectKey, ObjectKind};
use signpost_core::model::Reason;
use signpost_core::settings::{ClusterConfig, Limits};

use self::document::{DocumentError, ManifestDocument};
use self::files::{FileVersion, Listing, list_files, syntax_of};
use self::objects::DocumentReader;
use self::state::FileObjects;
use super::conditions::Conditions;

mod document;
mod files;
mod follow;
mod objects;
mod state;
mod types;

pub use self::follow::{LastGoodObjects, run};

/// Maximum number of problems that are stored per reading, so that a directory without valid manifests does
/// not fill memory and log. Further problems are counted.
pub const MAX_PROBLEMS: usize = 1_000;

/// Maximum number of attempts to read a directory while files disappear. After the last attempt, a missing
/// file counts as unreadable.
const MAX_ATTEMPTS: usize = 3;

/// Result of reading a directory.
#[derive(Debug, Default)]
pub struct DirectoryContents {
    pub objects: BTreeMap<ObjectKind, Vec<Object>>,
    /// Problems for `signpost status`, and Services that are not exported.
    pub conditions: Conditions,
    /// First [`MAX_PROBLEMS`] problems in the order of files and documents.
    pub problems: Vec<LocatedProblem>,
    /// Number of further problems.
    pub more_problems: u64,
    /// True if the directory could be listed. Otherwise, its contents are unknown, which differs from an
    /// empty directory.
    pub listed: bool,
    /// True if no file disappeared between listing and reading. Otherwise, either this file or the whole
    /// directory is being deleted. Only another listing can tell which objects are gone.
    consistent: bool,
    files: BTreeMap<OsString, (FileVersion, FileObjects)>,
    has_too_many_files: bool,
}

impl DirectoryContents {
    fn problem_count(&self) -> u64 {
        self.problems.len() as u64 + self.more_problems
    }
}

/// Sets the read error to the first problem that concerns a file rather than one object's fields, such as a syntax error
/// or a duplicate.
fn set_file_error(conditions: &mut Conditions, problems: &[LocatedProblem], more_problems: u64) {
    let mut problems = problems.iter().filter(|problem| problem.concerns_file());
    let message = problems.next().map(|first| match problems.count() as u64 + more_problems {
        0 => first.to_string(),
        more => format!("{first} (and {more} more)"),
    });
    conditions.set_error("manifests", message);
}

/// Problem in a manifest, with its location in the directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LocatedProblem {
    /// Path of the file, or of the directory.
    pub file: PathBuf,
    /// Number of the document in the file, counted from 1. It distinguishes equal problems of several documents.
    pub document: Option<u32>,
    pub object: Option<(ObjectKind, ObjectKey)>,
    pub problem: Reason,
    /// Line of the invalid field if known, or else of the document, counted from 1.
    pub line: Option<u64>,
}

/// Reads the Kubernetes objects in a directory of manifest files. It never fails: the result lists all problems.
pub fn read(directory: &Path, cluster: &ClusterConfig, limits: &Limits) -> DirectoryContents {
    for _ in 0..MAX_ATTEMPTS {
        let contents = read_attempt(directory, cluster, limits);
        if contents.consistent {
            return contents;
        }
    }
    read_attempt(directory, cluster, limits)
}

fn read_attempt(directory: &Path, cluster: &ClusterConfig, limits: &Limits) -> DirectoryContents {
    let mut reader = DirectoryReader::new(directory, cluster, limits);
    match list_files(directory) {
        Ok(listing) => reader.read_files(&listing),
        Err(error) => reader.report(LocatedProblem::of_path(directory.into(), Reason::unreadable(&error))),
    }
    let mut contents = reader.contents;
    set_file_error(&mut contents.conditions, &contents.problems, contents.more_problems);
    contents
}

struct DirectoryReader<'a> {
    directory: &'a Path,
    cluster: &'a ClusterConfig,
    limits: &'a Limits,
    contents: DirectoryContents,
    /// Objects of the file that is being read.
    file: FileObjects,
    /// Number of objects by kind.
    counts: [u64; ObjectKind::ALL.len()],
    /// Location of the first definition of each object, to detect duplicates.
    seen: HashMap<(ObjectKind, ObjectKey), DocumentLocation>,
}

/// Location of a YAML or JSON document in the manifest files.
#[derive(Debug, Clone)]
struct DocumentLocation {
    name: OsString,
    document: u32,
}

impl<'a> DirectoryReader<'a> {
    fn new(directory: &'a Path, cluster: &'a ClusterConfig, limits: &'a Limits) -> DirectoryReader<'a> {
        DirectoryReader {
            directory,
            cluster,
            limits,
            contents: DirectoryContents { consistent: true, ..DirectoryContents::default() },
            file: FileObjects::default(),
            counts: [0; ObjectKind::ALL.len()],
            seen: HashMap::new(),
        }
    }

    fn read_files(&mut self, listing: &Listing) {
        for name in &listing.names {
            self.read_file(name);
        }
        if listing.too_many {
            let problem = Reason::Limit { limit: files::MAX_FILES as u64, unit: "manifest files" };
            self.report(LocatedProblem::of_path(self.directory.into(), problem));
        }
        self.contents.listed = true;
        self.contents.has_too_many_files = listing.too_many;
    }

    fn read_file(&mut self, name: &OsStr) {
        let path = self.directory.join(name);
        let (version, bytes) = FileVersion::read(&path, SystemTime::now());
        // A broken link still exists.
        if bytes.is_err() && path.symlink_metadata().is_err() {
            self.contents.consistent = false;
        }
        let earlier_problems = self.contents.problem_count();
        self.parse_file(name, bytes);
        self.file.problem_count = self.contents.problem_count() - earlier_problems;
        self.contents.files.insert(name.to_owned(), (version, std::mem::take(&mut self.file)));
    }

    fn parse_file(&mut self, name: &OsStr, bytes: Result<Vec<u8>, Reason>) {
        let text = bytes.and_then(|bytes| {
            // Editors empty a file before they write it, and a full disk leaves it empty. Deleting the file
            // is the unambiguous way to remove its objects.
            if bytes.iter().all(u8::is_ascii_whitespace) {
                return Err(Reason::syntax("the file is empty; to remove its objects, delete the file"));
            }
            String::from_utf8(bytes).map_err(|error| Reason::syntax(&error.utf8_error().to_string()))
        });
        let text = match text {
            Ok(text) => text,
            Err(problem) => {
                self.file.incomplete = true;
                return self.report(LocatedProblem::of_path(self.directory.join(name), problem));
            }
        };
        let syntax = syntax_of(name).expect("the listing contains only manifests");
        for document in document::split(&text, syntax) {
            self.read_document(name, &document);
        }
    }

    fn read_document(&mut self, name: &OsStr, document: &ManifestDocument<'_>) {
        let mut document_reader = DocumentReader {
            location: DocumentLocation { name: name.to_owned(), document: document.number },
            problems: Vec::new(),
            reader: self,
        };
        match document.parse() {
            Ok(value) => document_reader.read(value),
            Err(DocumentError { line, problem }) => {
                document_reader.reader.file.incomplete = true;
                document_reader.report(None, problem, line);
            }
        }

        // Each problem gets the line of its field if that can be found, or else the first line of the document.
        let problems = document_reader.problems;
        let paths: Vec<String> =
            problems.iter().filter_map(|problem| Some(problem.problem.path()?.to_owned())).collect();
        let lines = if paths.is_empty() { BTreeMap::new() } else { document.lines(&paths) };
        for mut problem in problems {
            let field_line = problem.problem.path().and_then(|path| lines.get(path).copied());
            problem.line = problem.line.or(field_line).or(Some(document.line));
            self.report(problem);
        }
    }

    /// Stores a problem, or counts it if there are too many.
    fn report(&mut self, problem: LocatedProblem) {
        if self.contents.problems.len() < MAX_PROBLEMS {
            self.contents.problems.push(problem);
        } else {
            self.contents.more_problems += 1;
        }
    }
}

impl LocatedProblem {
    /// Returns a problem of a whole file, or of the directory.
    fn of_path(file: PathBuf, problem: Reason) -> LocatedProblem {
        LocatedProblem { file, document: None, object: None, problem, line: None }
    }

    /// Reports whether the problem concerns a file rather than the fields of one object.
    fn concerns_file(&self) -> bool {
        match self.problem {
            Reason::Duplicate { .. } | Reason::Limit { .. } => true,
            _ => self.object.is_none() && !self.problem.category().is_harmless(),
        }
    }

    /// Returns `FILE:LINE`, or the file alone if the line is unknown.
    fn location(&self) -> String {
        let file = self.file.display();
        self.line.map_or_else(|| file.to_string(), |line| format!("{file}:{line}"))
    }

    /// Returns the problem, with kind and name of the object if they are known.
    fn message(&self) -> String {
        match &self.object {
            Some((kind, key)) => format!("{} {key}: {}", kind.name(), self.problem),
            None => self.problem.to_string(),
        }
    }
}

impl fmt::Display for LocatedProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.location(), self.message())
    }
}

#[cfg(test)]
mod tests;
