//! Current problems of a cluster's source and objects, for `signpost status` and `signpost explain`.
//!
//! The counters in [`status`](super::status) only grow. A condition disappears together with its cause.

use std::collections::BTreeMap;

use signpost_core::index::{ObjectKey, ObjectKind};
use signpost_core::model::Obstacle;

use super::convert::Converted;

/// Maximum number of invalid objects of a kind that are stored.
const MAX_INVALID: usize = 1_000;
/// Maximum number of Services that are stored because the cluster does not export them. They need about 1 MB.
const MAX_UNEXPORTED: usize = 10_000;

#[derive(Debug, Default)]
pub struct Conditions {
    /// Messages of current errors, by what cannot be read.
    errors: BTreeMap<&'static str, String>,
    /// Invalid objects, and objects of which a part is ignored.
    invalid: BTreeMap<ObjectKind, BTreeMap<ObjectKey, InvalidObject>>,
    /// Services that the cluster does not export.
    unexported: BTreeMap<ObjectKey, Obstacle>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidObject {
    /// First problem of the object.
    pub problem: String,
    /// The whole object is ignored, and its last valid version stays in use. Otherwise, only a part of it is.
    pub is_ignored: bool,
}

impl Conditions {
    /// Sets the error because of which `subject` cannot be read, or removes it.
    pub fn set_error(&mut self, subject: &'static str, message: Option<String>) {
        match message {
            Some(message) => drop(self.errors.insert(subject, message)),
            None => drop(self.errors.remove(subject)),
        }
    }

    /// Sets the errors of `other`. The conditions of objects stay.
    pub fn copy_errors(&mut self, other: &Conditions) {
        self.errors.clone_from(&other.errors);
    }

    /// Adds the condition of an object in a new list.
    pub fn add(&mut self, kind: ObjectKind, converted: &Converted) {
        match converted {
            Converted::Object { object, omitted } => {
                let problem = omitted.iter().find(|problem| !problem.reason().is_harmless());
                if let Some(problem) = problem {
                    self.add_invalid(kind, object.key(), problem.to_string(), false);
                }
            }
            Converted::NotExported(key, obstacle) => {
                // The configuration shows which namespaces are excluded.
                let is_stored = !matches!(obstacle, Obstacle::OtherNamespace | Obstacle::BeingDeleted);
                if kind == ObjectKind::Service && is_stored && self.unexported.len() < MAX_UNEXPORTED {
                    self.unexported.insert(key.clone(), obstacle.clone());
                }
            }
            Converted::Malformed { key: Some(key), problem } => {
                self.add_invalid(kind, key.clone(), problem.to_string(), true);
            }
            Converted::Ignored(_) | Converted::Malformed { key: None, .. } => {}
        }
    }

    fn add_invalid(&mut self, kind: ObjectKind, key: ObjectKey, problem: String, is_ignored: bool) {
        let objects = self.invalid.entry(kind).or_default();
        if objects.len() < MAX_INVALID {
            objects.insert(stored_key(kind, key), InvalidObject { problem, is_ignored });
        }
    }

    /// Replaces the condition of a changed object.
    pub fn update(&mut self, kind: ObjectKind, converted: &Converted) {
        // Nearly all objects are valid, and their keys are not needed then.
        if self.has_objects(kind) {
            match converted {
                Converted::Object { object, .. } => self.remove(kind, &object.key()),
                Converted::NotExported(key, _)
                | Converted::Ignored(key)
                | Converted::Malformed { key: Some(key), .. } => self.remove(kind, key),
                Converted::Malformed { key: None, .. } => {}
            }
        }
        self.add(kind, converted);
    }

    /// Removes the condition of a deleted object.
    pub fn remove(&mut self, kind: ObjectKind, key: &ObjectKey) {
        if let Some(objects) = self.invalid.get_mut(&kind) {
            objects.remove(&stored_key(kind, key.clone()));
        }
        if kind == ObjectKind::Service {
            self.unexported.remove(key);
        }
    }

    fn has_objects(&self, kind: ObjectKind) -> bool {
        self.invalid.get(&kind).is_some_and(|objects| !objects.is_empty())
            || (kind == ObjectKind::Service && !self.unexported.is_empty())
    }

    /// Replaces the conditions of all objects of a kind with those of a new list.
    pub fn replace(&mut self, kind: ObjectKind, listed: &mut Conditions) {
        self.invalid.insert(kind, listed.invalid.remove(&kind).unwrap_or_default());
        if kind == ObjectKind::Service {
            self.unexported = std::mem::take(&mut listed.unexported);
        }
    }

    /// Returns the messages of current errors, by what cannot be read.
    pub fn errors(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.errors.iter().map(|(subject, message)| (*subject, message.as_str()))
    }

    /// Returns the invalid objects, and the objects of which a part is ignored.
    pub fn invalid(&self) -> impl Iterator<Item = (ObjectKind, &ObjectKey, &InvalidObject)> {
        self.invalid.iter().flat_map(|(kind, objects)| objects.iter().map(|(key, object)| (*kind, key, object)))
    }

    /// Returns the problem of a Service that is ignored because it is invalid.
    pub fn invalid_service(&self, key: &ObjectKey) -> Option<&str> {
        let service = self.invalid.get(&ObjectKind::Service)?.get(key)?;
        service.is_ignored.then_some(&service.problem)
    }

    /// Returns the reason why the cluster does not export this Service, if it has it.
    pub fn obstacle(&self, key: &ObjectKey) -> Option<Obstacle> {
        let invalid = || Some(Obstacle::Invalid(self.invalid_service(key)?.to_owned()));
        self.unexported.get(key).cloned().or_else(invalid)
    }

    /// Returns the Services for which [`Conditions::obstacle`] has a reason.
    pub fn unexported_services(&self) -> impl Iterator<Item = &ObjectKey> {
        let invalid = self.invalid.get(&ObjectKind::Service).into_iter().flatten();
        self.unexported.keys().chain(invalid.filter(|(_, object)| object.is_ignored).map(|(key, _)| key))
    }
}

/// Returns the key under which an object is stored. [`Object::key`](signpost_core::index::Object::key) has no namespace
/// for votes, but their deletions have one.
fn stored_key(kind: ObjectKind, key: ObjectKey) -> ObjectKey {
    if kind.is_vote() { ObjectKey { namespace: "".into(), ..key } } else { key }
}

#[cfg(test)]
mod tests {
    use signpost_core::settings::ClusterConfig;

    use super::*;
    use crate::source::{convert, raw};

    fn convert(name: &str, kind: &str, port: u32) -> Converted {
        let text = format!(
            r#"{{"metadata": {{"name": "{name}", "namespace": "ns"}},
                "spec": {{"type": "{kind}", "clusterIP": "10.0.0.1", "ports": [{{"port": {port}}}]}}}}"#
        );
        let cluster =
            ClusterConfig { export: signpost_core::settings::ExportRule::LoadBalancer, ..ClusterConfig::named("c") };
        convert::service(raw::from_json(text.as_bytes()).unwrap(), &cluster)
    }

    fn key(name: &str) -> ObjectKey {
        ObjectKey { namespace: "ns".into(), name: name.into() }
    }

    #[test]
    fn a_condition_disappears_with_its_cause() {
        const KIND: ObjectKind = ObjectKind::Service;
        let mut conditions = Conditions::default();
        let names = |conditions: &Conditions| -> Vec<String> {
            conditions.unexported_services().map(|key| key.name.to_string()).collect()
        };
        for converted in
            [convert("a", "ClusterIP", 80), convert("b", "LoadBalancer", 0), convert("c", "LoadBalancer", 80)]
        {
            conditions.update(KIND, &converted);
        }
        assert_eq!(names(&conditions), ["a", "b"]);
        assert_eq!(conditions.obstacle(&key("a")), Some(Obstacle::NotALoadBalancer));
        assert!(matches!(conditions.obstacle(&key("b")), Some(Obstacle::Invalid(problem)) if problem.contains("port")));
        assert_eq!(conditions.obstacle(&key("c")), None);
        // The objects change.
        conditions.update(KIND, &convert("a", "LoadBalancer", 80));
        conditions.update(KIND, &convert("b", "ClusterIP", 80));
        assert_eq!(names(&conditions), ["b"]);
        assert_eq!(conditions.invalid().count(), 0);
        // A new list lacks the old objects. Conditions of other kinds stay.
        let mut listed = Conditions::default();
        listed.add(KIND, &convert("d", "LoadBalancer", 0));
        conditions.replace(KIND, &mut listed);
        conditions.replace(ObjectKind::EndpointSlice, &mut Conditions::default());
        assert_eq!(names(&conditions), ["d"]);
        conditions.remove(KIND, &key("d"));
        assert_eq!(names(&conditions), Vec::<String>::new());
        conditions.set_error("Services", Some("refused".to_owned()));
        assert_eq!(conditions.errors().collect::<Vec<_>>(), [("Services", "refused")]);
        conditions.set_error("Services", None);
        assert_eq!(conditions.errors().count(), 0);
    }
}
