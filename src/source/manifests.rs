//! Manifest directories as sources: the output of `kubectl get -o yaml`, or files written by hand.
//!
//! The files `*.yaml`, `*.yml` and `*.json` directly in the directory are read in the order of their names.
//! As with `kubectl apply -f`, subdirectories are skipped. Hidden files are skipped, too: editors leave them
//! behind, and a mounted ConfigMap contains `..data`. Symbolic links are followed, because such a mount
//! consists of links.

use std::collections::{BTreeMap, BTreeSet, HashMap, hash_map};
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde::de::DeserializeOwned;
use serde_json::Value;
use signpost_core::index::{Object, ObjectKey, ObjectKind};
use signpost_core::model::{EndpointSlice, Service};
use signpost_core::settings::{ClusterConfig, Limits};

use self::document::{Document, DocumentError, Syntax};
use super::conditions::Conditions;
use super::convert::{self, Converted, FieldFault, ObjectProblem};
use super::raw;
use super::stamp::FileStamp;

mod document;
mod follow;

pub use self::follow::{LastGoodObjects, run};

/// Maximum number of problems that are stored per reading, so that a directory without valid manifests does
/// not fill memory and log. Further problems are counted.
pub const MAX_PROBLEMS: usize = 1_000;

/// Maximum number of attempts to read a directory while files disappear. After the last attempt, a missing
/// file counts as unreadable.
const MAX_ATTEMPTS: usize = 3;

/// Namespace of objects that name none, as with kubectl.
const DEFAULT_NAMESPACE: &str = "default";

/// Result of reading a directory.
#[derive(Debug, Default)]
pub struct DirectoryContents {
    pub services: Vec<Service>,
    pub slices: Vec<EndpointSlice>,
    /// Objects of all other kinds.
    pub others: Vec<Object>,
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
    files: BTreeMap<OsString, FileObjects>,
    digest: u64,
}

impl DirectoryContents {
    /// Returns the first problem that is not a condition of a single object, such as a syntax error.
    fn first_file_problem(&self) -> Option<String> {
        let is_of_file = |problem: &&LocatedProblem| match problem.problem {
            ObjectProblem::Duplicate { .. } | ObjectProblem::Limit { .. } => true,
            _ => problem.object.is_none() && !problem.problem.reason().is_harmless(),
        };
        let mut problems = self.problems.iter().filter(is_of_file);
        let first = problems.next()?;
        Some(match problems.count() as u64 + self.more_problems {
            0 => first.to_string(),
            more => format!("{first} (and {more} more)"),
        })
    }

    pub fn by_kind(self) -> BTreeMap<ObjectKind, Vec<Object>> {
        let services = self.services.into_iter().map(Object::Service);
        let slices = self.slices.into_iter().map(Object::Slice);
        let mut kinds: BTreeMap<ObjectKind, Vec<Object>> = BTreeMap::new();
        for object in services.chain(slices).chain(self.others) {
            kinds.entry(object.kind()).or_default().push(object);
        }
        kinds
    }
}

/// Objects of a file by their validity.
#[derive(Debug, Default)]
struct FileObjects {
    valid: BTreeSet<(ObjectKind, ObjectKey)>,
    malformed: BTreeSet<(ObjectKind, ObjectKey)>,
    /// True if the file has a part whose objects cannot be identified.
    incomplete: bool,
}

/// Problem in a manifest, with its location in the directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LocatedProblem {
    /// Path of the file, or of the directory.
    pub file: PathBuf,
    /// Number of the document in the file, counted from 1. It distinguishes equal problems of several documents.
    pub document: Option<u32>,
    pub object: Option<(ObjectKind, ObjectKey)>,
    pub problem: ObjectProblem,
    /// Line of the invalid field if known, or else of the document, counted from 1.
    pub line: Option<u64>,
}

/// Reads a directory. Problems are part of the result.
pub fn read(directory: &Path, cluster: &ClusterConfig, limits: &Limits) -> DirectoryContents {
    for _ in 0..MAX_ATTEMPTS {
        let contents = read_once(directory, cluster, limits);
        if contents.consistent {
            return contents;
        }
    }
    read_once(directory, cluster, limits)
}

fn read_once(directory: &Path, cluster: &ClusterConfig, limits: &Limits) -> DirectoryContents {
    let contents = DirectoryContents { consistent: true, ..DirectoryContents::default() };
    let mut reader =
        DirectoryReader { directory, cluster, limits, contents, counts: Default::default(), seen: HashMap::new() };
    match list_files(directory, limits) {
        Ok(listing) => reader.read_files(&listing),
        Err(error) => {
            let problem = ObjectProblem::unreadable(&error);
            reader.report(LocatedProblem { file: directory.into(), document: None, object: None, problem, line: None });
        }
    }
    let mut contents = reader.contents;
    let message = contents.first_file_problem();
    contents.conditions.set_error("manifests", message);
    contents
}

/// Metadata stamp and content digest of each file that had not changed recently when it was read.
type FileDigests = HashMap<OsString, (FileStamp, u64)>;

/// Returns a digest of all files, which changes whenever the result of [`read`] could change. `None`: the
/// directory cannot be listed. Files whose metadata stamp is in `known` are not read again. `now` decides
/// which stamps are reliable.
fn digest(directory: &Path, limits: &Limits, known: &mut FileDigests, now: SystemTime) -> Option<u64> {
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

fn digest_contents(contents: &Result<Vec<u8>, ObjectProblem>) -> u64 {
    let mut hasher = DefaultHasher::new();
    match contents {
        Ok(bytes) => bytes.hash(&mut hasher),
        Err(problem) => problem.to_string().hash(&mut hasher),
    }
    hasher.finish()
}

struct Listing {
    names: BTreeSet<OsString>,
    too_many: bool,
}

fn list_files(directory: &Path, limits: &Limits) -> io::Result<Listing> {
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
fn syntax_of(name: &OsStr) -> Option<Syntax> {
    if matches!(name.as_encoded_bytes().first(), None | Some(b'.' | b'#')) {
        return None;
    }
    match Path::new(name).extension()?.to_str()? {
        "yaml" | "yml" => Some(Syntax::Yaml),
        "json" => Some(Syntax::Json),
        _ => None,
    }
}

fn open(path: &Path) -> Result<File, ObjectProblem> {
    File::open(path).map_err(|error| ObjectProblem::unreadable(&error))
}

/// Reads the whole file. Returns an error if it is larger than the limit.
fn read_limited(file: File, limits: &Limits) -> Result<Vec<u8>, ObjectProblem> {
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

struct DirectoryReader<'a> {
    directory: &'a Path,
    cluster: &'a ClusterConfig,
    limits: &'a Limits,
    contents: DirectoryContents,
    /// Number of objects by kind.
    counts: [u64; ObjectKind::ALL.len()],
    /// First definition of each object.
    seen: HashMap<(ObjectKind, ObjectKey), DocumentLocation>,
}

/// Location of a YAML or JSON document in the manifest files.
#[derive(Debug, Clone)]
struct DocumentLocation {
    name: OsString,
    document: u32,
}

/// Meaning of a document's `apiVersion` and `kind`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ManifestType {
    Object(ObjectKind),
    /// List whose items name their kind, or list of one kind, whose items may omit it.
    List(Option<ObjectKind>),
    /// Kind of a known API group that Signpost does not use. Directories of manifests usually contain such
    /// objects.
    Other,
    /// Kind that does not exist in a group that Signpost uses: probably a misspelt name of a used kind.
    Unknown,
}

impl DirectoryReader<'_> {
    fn read_files(&mut self, listing: &Listing) {
        let mut hasher = DefaultHasher::new();
        for name in &listing.names {
            let path = self.directory.join(name);
            let bytes = open(&path).and_then(|file| read_limited(file, self.limits));
            // A broken link still exists.
            if bytes.is_err() && path.symlink_metadata().is_err() {
                self.contents.consistent = false;
            }
            (name, digest_contents(&bytes)).hash(&mut hasher);
            self.read_file(name, bytes);
        }
        listing.too_many.hash(&mut hasher);
        if listing.too_many {
            let unit = "manifest files (limits.manifestFiles)";
            let problem = ObjectProblem::Limit { limit: self.limits.manifest_files.into(), unit };
            self.report(LocatedProblem {
                file: self.directory.into(),
                document: None,
                object: None,
                problem,
                line: None,
            });
        }
        self.contents.listed = true;
        self.contents.digest = hasher.finish();
    }

    fn read_file(&mut self, name: &OsStr, bytes: Result<Vec<u8>, ObjectProblem>) {
        self.contents.files.insert(name.to_owned(), FileObjects::default());
        let text = bytes.and_then(|bytes| {
            // Editors empty a file before they write it, and a full disk leaves it empty. Deleting the file
            // is the unambiguous way to remove its objects.
            if bytes.iter().all(u8::is_ascii_whitespace) {
                return Err(ObjectProblem::syntax("the file is empty; to remove its objects, delete the file"));
            }
            String::from_utf8(bytes).map_err(|error| ObjectProblem::syntax(&error.utf8_error().to_string()))
        });
        let text = match text {
            Ok(text) => text,
            Err(problem) => {
                self.file_objects(name).incomplete = true;
                let file = self.directory.join(name);
                return self.report(LocatedProblem { file, document: None, object: None, problem, line: None });
            }
        };
        let syntax = syntax_of(name).expect("the listing contains only manifests");
        for document in document::split(&text, syntax) {
            self.read_document(name, &document);
        }
    }

    fn read_document(&mut self, name: &OsStr, document: &Document<'_>) {
        let mut document_reader = DocumentReader {
            location: DocumentLocation { name: name.to_owned(), document: document.number },
            problems: Vec::new(),
            reader: self,
        };
        match document.parse() {
            Ok(value) => document_reader.read(value),
            Err(DocumentError { line, problem }) => {
                document_reader.reader.file_objects(name).incomplete = true;
                document_reader.report(None, problem, line);
            }
        }
        let mut problems = document_reader.problems;
        let paths: Vec<String> =
            problems.iter().filter_map(|problem| Some(problem.problem.path()?.to_owned())).collect();
        let lines = if paths.is_empty() { BTreeMap::new() } else { document.lines(&paths) };
        for problem in &mut problems {
            let of_field = || lines.get(problem.problem.path()?).copied();
            problem.line = problem.line.or_else(of_field).or(Some(document.line));
        }
        problems.into_iter().for_each(|problem| self.report(problem));
    }

    fn file_objects(&mut self, name: &OsStr) -> &mut FileObjects {
        self.contents.files.get_mut(name).expect("the entry is inserted before the file is read")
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

/// State while one document is read.
struct DocumentReader<'r, 'a> {
    reader: &'r mut DirectoryReader<'a>,
    location: DocumentLocation,
    problems: Vec<LocatedProblem>,
}

impl DocumentReader<'_, '_> {
    fn read(&mut self, mut value: Value) {
        if value.is_null() {
            return;
        }
        match self.classify(&value, None, "") {
            Some(ManifestType::List(item_kind)) => match value.get_mut("items").map(Value::take) {
                Some(Value::Array(items)) => {
                    for (i, item) in items.into_iter().enumerate() {
                        self.read_object(item, item_kind, &format!("items[{i}]"));
                    }
                }
                // The API server writes [] for an empty list. If `items` is null or missing, the list was lost.
                Some(Value::Null) | None => {
                    self.report_unidentified(ObjectProblem::field("items", "null", FieldFault::NullList))
                }
                Some(other) => {
                    self.report_unidentified(ObjectProblem::wrong_type("items", &expected("a list", &other)))
                }
            },
            Some(_) => self.read_object(value, None, ""),
            None => {}
        }
    }

    /// Reads the object at `path` in the document. `item_kind` is the kind of a list's items.
    fn read_object(&mut self, mut value: Value, item_kind: Option<ObjectKind>, path: &str) {
        let kind = match self.classify(&value, item_kind, path) {
            Some(ManifestType::Object(kind)) => kind,
            Some(manifest_type @ (ManifestType::List(_) | ManifestType::Other | ManifestType::Unknown)) => {
                let text = |field: &str| value.get(field).and_then(Value::as_str).unwrap_or_default();
                let problem = ObjectProblem::unknown_kind(text("apiVersion"), text("kind"));
                return match manifest_type {
                    ManifestType::Unknown => self.report_unidentified(problem),
                    _ => self.report(None, problem, None),
                };
            }
            None => return,
        };
        if let Some(metadata) = value.get_mut("metadata").and_then(Value::as_object_mut)
            && kind != ObjectKind::ClusterLoad
        {
            let namespace = metadata.entry("namespace").or_insert(Value::Null);
            if namespace.is_null() || namespace == "" {
                *namespace = DEFAULT_NAMESPACE.into();
            }
        }
        let cluster = self.reader.cluster;
        let converted = match kind {
            ObjectKind::Service => convert_value(&value, cluster, convert::service),
            ObjectKind::EndpointSlice => convert_value(&value, cluster, convert::slice),
            ObjectKind::ServiceExport => convert_value(&value, cluster, convert::service_export),
            ObjectKind::ServiceImport => convert_value(&value, cluster, convert::service_import),
            ObjectKind::ServiceLoad => convert_value(&value, cluster, convert::service_load),
            ObjectKind::ClusterLoad => convert_value(&value, cluster, convert::cluster_load),
            ObjectKind::Directive => convert_value(&value, cluster, convert::directive),
            // API servers hold the votes. A directory cannot contain any.
            ObjectKind::Lease | ObjectKind::HealthReport => return,
        };
        self.store(kind, converted, path);
    }

    fn store(&mut self, kind: ObjectKind, converted: Converted, path: &str) {
        // The first definition of an object counts.
        if converted.key().is_some_and(|key| !self.reader.seen.contains_key(&(kind, key))) {
            self.reader.contents.conditions.add(kind, &converted);
        }
        match converted {
            Converted::Object { object, omitted } => {
                let key = object.key();
                if !self.is_first_definition(kind, &key) {
                    return;
                }
                let limit = u64::from(self.reader.limits.objects_per_cluster);
                let count = &mut self.reader.counts[kind as usize];
                *count += 1;
                if *count > limit {
                    // One problem is enough, however many objects follow.
                    if *count == limit + 1 {
                        let unit = "objects of a kind (limits.objectsPerCluster); all further ones are ignored, too";
                        self.report(Some((kind, key)), ObjectProblem::Limit { limit, unit }, None);
                    }
                    return;
                }
                let contents = &mut self.reader.contents;
                match object {
                    Object::Service(service) => contents.services.push(service),
                    Object::Slice(slice) => contents.slices.push(slice),
                    other => contents.others.push(other),
                }
                let name = self.location.name.clone();
                self.reader.file_objects(&name).valid.insert((kind, key.clone()));
                for problem in omitted {
                    self.report(Some((kind, key.clone())), problem.within(path), None);
                }
            }
            Converted::NotExported(key, _) | Converted::Ignored(key) => {
                self.is_first_definition(kind, &key);
            }
            Converted::Malformed { key: Some(key), problem } => {
                self.report(Some((kind, key.clone())), problem.within(path), None);
                if self.is_first_definition(kind, &key) {
                    let name = self.location.name.clone();
                    self.reader.file_objects(&name).malformed.insert((kind, key));
                }
            }
            Converted::Malformed { key: None, problem } => self.report_unidentified(problem.within(path)),
        }
    }

    /// Reports whether this is the first definition of the object in the order of files. The first one counts
    /// even if it is malformed. Otherwise, an error in one file would activate another file's definition.
    fn is_first_definition(&mut self, kind: ObjectKind, key: &ObjectKey) -> bool {
        match self.reader.seen.entry((kind, key.clone())) {
            hash_map::Entry::Vacant(vacant) => {
                vacant.insert(self.location.clone());
                true
            }
            hash_map::Entry::Occupied(first) => {
                let first = first.get();
                let first = format!("{}, document {}", first.name.display(), first.document);
                self.report(Some((kind, key.clone())), ObjectProblem::Duplicate { first }, None);
                false
            }
        }
    }

    /// Returns the type of a manifest. `None`: it is invalid, which has been reported.
    fn classify(&mut self, value: &Value, item_kind: Option<ObjectKind>, path: &str) -> Option<ManifestType> {
        if !value.is_object() {
            let path = if path.is_empty() { "the document" } else { path };
            self.report_unidentified(ObjectProblem::wrong_type(path, &expected("a Kubernetes object", value)));
            return None;
        }
        // The API server omits `apiVersion` and `kind` in the items of lists such as ServiceList.
        if let (Some(kind), None, None) = (item_kind, value.get("apiVersion"), value.get("kind")) {
            return Some(ManifestType::Object(kind));
        }
        let mut text = |field: &str| match value.get(field) {
            Some(Value::String(text)) => Some(text.as_str()),
            other => {
                let message = expected("a string", other.unwrap_or(&Value::Null));
                self.report_unidentified(ObjectProblem::wrong_type(field, &message).within(path));
                None
            }
        };
        let (api_version, kind) = (text("apiVersion")?, text("kind")?);
        let labels = value.pointer("/metadata/labels").and_then(Value::as_object);
        if (api_version, kind) == ("v1", "ConfigMap")
            && labels.is_some_and(|labels| labels.contains_key(raw::DIRECTIVE_LABEL))
        {
            return Some(ManifestType::Object(ObjectKind::Directive));
        }
        Some(manifest_type(api_version, kind))
    }

    /// Reports a problem of an object that cannot be identified.
    fn report_unidentified(&mut self, problem: ObjectProblem) {
        let name = self.location.name.clone();
        self.reader.file_objects(&name).incomplete = true;
        self.report(None, problem, None);
    }

    fn report(&mut self, object: Option<(ObjectKind, ObjectKey)>, problem: ObjectProblem, line: Option<u64>) {
        // The directory's reader stores no more problems either.
        if self.problems.len() < MAX_PROBLEMS {
            let file = self.reader.directory.join(&self.location.name);
            self.problems.push(LocatedProblem { file, document: Some(self.location.document), object, problem, line });
        } else {
            self.reader.contents.more_problems += 1;
        }
    }
}

fn convert_value<T: DeserializeOwned>(
    value: &Value,
    cluster: &ClusterConfig,
    convert: fn(T, &ClusterConfig) -> Converted,
) -> Converted {
    match raw::from_value(value) {
        Ok(raw) => convert(raw, cluster),
        Err(error) => convert::undecodable(*error, cluster),
    }
}

fn manifest_type(api_version: &str, kind: &str) -> ManifestType {
    /// Kinds of `v1` other than Service.
    const CORE: [&str; 16] = [
        "Binding",
        "ComponentStatus",
        "ConfigMap",
        "Endpoints",
        "Event",
        "LimitRange",
        "Namespace",
        "Node",
        "PersistentVolume",
        "PersistentVolumeClaim",
        "Pod",
        "PodTemplate",
        "ReplicationController",
        "ResourceQuota",
        "Secret",
        "ServiceAccount",
    ];
    const MCS_GROUP: &str = "multicluster.x-k8s.io/v1beta1";
    const MCS_ALPHA_GROUP: &str = "multicluster.x-k8s.io/v1alpha1";
    const LOAD_GROUP: &str = "signpost.dev/v1alpha1";
    match (api_version, kind) {
        ("v1", "Service") => ManifestType::Object(ObjectKind::Service),
        ("discovery.k8s.io/v1", "EndpointSlice") => ManifestType::Object(ObjectKind::EndpointSlice),
        (MCS_GROUP | MCS_ALPHA_GROUP, "ServiceExport") => ManifestType::Object(ObjectKind::ServiceExport),
        (MCS_GROUP | MCS_ALPHA_GROUP, "ServiceImport") => ManifestType::Object(ObjectKind::ServiceImport),
        (MCS_GROUP | MCS_ALPHA_GROUP, "ServiceExportList") => ManifestType::List(Some(ObjectKind::ServiceExport)),
        (MCS_GROUP | MCS_ALPHA_GROUP, "ServiceImportList") => ManifestType::List(Some(ObjectKind::ServiceImport)),
        (LOAD_GROUP, "ServiceLoad") => ManifestType::Object(ObjectKind::ServiceLoad),
        (LOAD_GROUP, "ClusterLoad") => ManifestType::Object(ObjectKind::ClusterLoad),
        (LOAD_GROUP, "ServiceLoadList") => ManifestType::List(Some(ObjectKind::ServiceLoad)),
        (LOAD_GROUP, "ClusterLoadList") => ManifestType::List(Some(ObjectKind::ClusterLoad)),
        ("v1", "List") => ManifestType::List(None),
        ("v1", "ServiceList") => ManifestType::List(Some(ObjectKind::Service)),
        ("discovery.k8s.io/v1", "EndpointSliceList") => ManifestType::List(Some(ObjectKind::EndpointSlice)),
        ("v1", kind) if CORE.contains(&kind) => ManifestType::Other,
        ("v1" | "discovery.k8s.io/v1" | MCS_GROUP | MCS_ALPHA_GROUP | LOAD_GROUP, _) => ManifestType::Unknown,
        // Other groups may have kinds with the same names, such as Knative's Service.
        _ => ManifestType::Other,
    }
}

fn expected(what: &str, found: &Value) -> String {
    let found = match found {
        Value::Null => "null or nothing",
        Value::Bool(_) => "true or false",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "a map",
    };
    format!("expected {what}, found {found}")
}

impl LocatedProblem {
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
