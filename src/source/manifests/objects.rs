//! Kubernetes objects in one document of a manifest file.

use std::collections::hash_map;
use std::num::NonZeroU64;

use serde_json::Value;
use signpost_core::index::{Object, ObjectKey, ObjectKind};
use signpost_core::model::{Condition, Reason};
use signpost_core::text::clip;

use super::files::digest;
use super::state::Definition;
use super::types::{ManifestType, manifest_type};
use super::{DirectoryReader, DocumentLocation, LocatedProblem, MAX_PROBLEMS};
use crate::source::convert::{self, Converted, Fault};
use crate::source::problem::MAX_VALUE_LENGTH;
use crate::source::raw::JsonObject;

/// Namespace of objects that name none, as with kubectl.
const DEFAULT_NAMESPACE: &str = "default";

/// State while one document is read.
pub(super) struct DocumentReader<'r, 'a> {
    pub reader: &'r mut DirectoryReader<'a>,
    pub location: DocumentLocation,
    pub problems: Vec<LocatedProblem>,
}

impl DocumentReader<'_, '_> {
    pub(super) fn read(&mut self, mut value: Value) {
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
                Some(Value::Null) | None => self.report_unidentified(Fault::NULL_LIST.at("items", "null")),
                Some(other) => self.report_unidentified(Reason::wrong_type("items", &expected("a list", &other))),
            },
            Some(_) => self.read_object(value, None, ""),
            None => {}
        }
    }

    /// Reads the object at `path` in the YAML document. In a list such as ServiceList, `item_kind` is its default kind.
    fn read_object(&mut self, mut value: Value, item_kind: Option<ObjectKind>, path: &str) {
        let kind = match self.classify(&value, item_kind, path) {
            Some(ManifestType::Object(kind)) => kind,
            Some(manifest_type @ (ManifestType::List(_) | ManifestType::Other | ManifestType::Unknown)) => {
                let problem = Reason::UnknownKind {
                    api_version: clip(value["apiVersion"].as_str().unwrap_or_default(), MAX_VALUE_LENGTH),
                    kind: clip(value["kind"].as_str().unwrap_or_default(), MAX_VALUE_LENGTH),
                };
                return match manifest_type {
                    ManifestType::Unknown => self.report_unidentified(problem),
                    _ => self.report(None, problem, None),
                };
            }
            None => return,
        };
        if let Some(metadata) = value.get_mut("metadata").and_then(Value::as_object_mut)
            && kind.is_namespaced()
        {
            let namespace = metadata.entry("namespace").or_insert(Value::Null);
            if namespace.is_null() || namespace == "" {
                *namespace = DEFAULT_NAMESPACE.into();
            }
        }
        let converted = convert::from_json(kind, JsonObject::Parsed(&value), self.reader.cluster);
        self.store(kind, converted, digest(&value), path);
    }

    /// Adds the object at `path` to the contents of the directory, or reports why it is not used.
    fn store(&mut self, kind: ObjectKind, converted: Converted, digest: NonZeroU64, path: &str) {
        // The first definition of an object counts.
        if converted.key().is_some_and(|key| !self.reader.seen.contains_key(&(kind, key))) {
            self.reader.contents.conditions.add(kind, &converted);
        }
        match converted {
            Converted::Object { mut object, omitted } => {
                assume_missing_conditions(&mut object);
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
                        self.report(Some((kind, key.clone())), Reason::Limit { limit, unit }, None);
                    }
                    return self.record_unused(kind, &key);
                }
                self.reader.contents.objects.entry(kind).or_default().push(object);
                self.reader.file.served.push(Definition { kind, key: key.clone(), digest: Some(digest) });
                for problem in omitted {
                    self.report(Some((kind, key.clone())), problem.within(path), None);
                }
            }
            Converted::NotExported(key, _) | Converted::Ignored(key) => {
                if self.is_first_definition(kind, &key) {
                    self.record_unused(kind, &key);
                }
            }
            Converted::Malformed { key: Some(key), problem } => {
                self.report(Some((kind, key.clone())), problem.within(path), None);
                if self.is_first_definition(kind, &key) {
                    self.reader.file.served.push(Definition { kind, key, digest: None });
                }
            }
            Converted::Malformed { key: None, problem } => self.report_unidentified(problem.within(path)),
        }
    }

    /// Reports whether no earlier manifest defines the same object; a duplicate is reported as a problem. A malformed
    /// definition counts too, so that a typing error in one file does not activate a duplicate in another file.
    fn is_first_definition(&mut self, kind: ObjectKind, key: &ObjectKey) -> bool {
        match self.reader.seen.entry((kind, key.clone())) {
            hash_map::Entry::Vacant(vacant) => {
                vacant.insert(self.location.clone());
                true
            }
            hash_map::Entry::Occupied(first) => {
                let first = first.get();
                let first = format!("{}, document {}", first.name.display(), first.document);
                self.report(Some((kind, key.clone())), Reason::Duplicate { first }, None);
                self.record_unused(kind, key);
                false
            }
        }
    }

    fn record_unused(&mut self, kind: ObjectKind, key: &ObjectKey) {
        self.reader.file.unused.push(Definition { kind, key: key.clone(), digest: None });
    }

    /// Determines from `apiVersion` and `kind` what a manifest contains. Reports an invalid one and returns `None` for it.
    fn classify(&mut self, value: &Value, item_kind: Option<ObjectKind>, path: &str) -> Option<ManifestType> {
        if !value.is_object() {
            let path = if path.is_empty() { "the document" } else { path };
            self.report_unidentified(Reason::wrong_type(path, &expected("a Kubernetes object", value)));
            return None;
        }
        // The API server omits `apiVersion` and `kind` in the items of lists such as ServiceList.
        if let (Some(kind), None, None) = (item_kind, value.get("apiVersion"), value.get("kind")) {
            return Some(ManifestType::Object(kind));
        }
        let api_version = self.required_text(value, "apiVersion", path)?;
        let kind = self.required_text(value, "kind", path)?;
        let labels = value.pointer("/metadata/labels").and_then(Value::as_object);
        Some(manifest_type(api_version, kind, self.reader.cluster.hosts, |label| {
            labels.is_some_and(|labels| labels.contains_key(label))
        }))
    }

    /// Returns the string in a `field` of the object at `path`. Reports any other value, and returns `None` for it.
    fn required_text<'v>(&mut self, object: &'v Value, field: &str, path: &str) -> Option<&'v str> {
        let value = &object[field];
        if !value.is_string() {
            self.report_unidentified(Reason::wrong_type(field, &expected("a string", value)).within(path));
        }
        value.as_str()
    }

    /// Reports a problem of an object that cannot be identified.
    fn report_unidentified(&mut self, problem: Reason) {
        self.reader.file.incomplete = true;
        self.report(None, problem, None);
    }

    pub(super) fn report(&mut self, object: Option<(ObjectKind, ObjectKey)>, problem: Reason, line: Option<u64>) {
        // The directory's reader stores no more problems either.
        if self.problems.len() < MAX_PROBLEMS {
            let file = self.reader.directory.join(&self.location.name);
            self.problems.push(LocatedProblem { file, document: Some(self.location.document), object, problem, line });
        } else {
            self.reader.contents.more_problems += 1;
        }
    }
}

/// Sets missing status conditions, such as `Accepted`, to true, because no controller writes them for manifests.
fn assume_missing_conditions(object: &mut Object) {
    if let Object::Gateway(gateway) = object
        && !matches!(gateway.accepted, Condition::False(_))
    {
        assume_true(&mut gateway.programmed);
    } else if let Object::Route(route) = object {
        for parent in &mut route.parents {
            assume_true(&mut parent.accepted);
            assume_true(&mut parent.resolved_refs);
        }
    }
}

fn assume_true(condition: &mut Condition) {
    if *condition == Condition::Missing {
        *condition = Condition::True;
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
