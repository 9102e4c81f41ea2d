//! Current problems of a cluster's source and objects, for `signpost status` and `signpost explain`.
//!
//! The counters in [`status`](super::status) only grow. A condition disappears together with its cause.

use std::collections::BTreeMap;

use signpost_core::index::{ObjectKey, ObjectKind};
use signpost_core::model::Reason;

use super::convert::Converted;

/// Maximum number of invalid objects per kind whose problems are remembered for the status.
const MAX_INVALID: usize = 1_000;
/// Maximum number of unexported Services that are remembered with the reason. They need about 1 MB.
const MAX_UNEXPORTED: usize = 10_000;

#[derive(Debug, Default)]
pub struct Conditions {
    /// Message of each current read error, keyed by what cannot be read, such as a kind of object.
    errors: BTreeMap<&'static str, String>,
    /// Invalid objects, and objects of which a part is ignored, each with one of its problems.
    invalid: BTreeMap<ObjectKind, BTreeMap<ObjectKey, Reason>>,
    /// Services that the cluster does not export.
    unexported: BTreeMap<ObjectKey, Reason>,
}

impl Conditions {
    /// Records why `subject`, such as a kind of object, cannot be read. `None` clears the error.
    pub fn set_error(&mut self, subject: &'static str, message: Option<String>) {
        match message {
            Some(message) => self.errors.insert(subject, message),
            None => self.errors.remove(subject),
        };
    }

    /// Replaces the read errors with those of `other`. The problems of single objects are unchanged.
    pub fn copy_errors(&mut self, other: &Conditions) {
        self.errors.clone_from(&other.errors);
    }

    /// Records the problem of a listed object, if it is invalid, partly ignored or an unexported Service.
    pub fn add(&mut self, kind: ObjectKind, converted: &Converted) {
        match converted {
            Converted::Object { object, omitted } => {
                // An ignored address sends clients elsewhere, so other problems must not hide it.
                let problems = omitted.iter().filter(|problem| !problem.category().is_harmless());
                if let Some(problem) = problems.min_by_key(|problem| !concerns_address(problem)) {
                    self.add_invalid(kind, object.key(), Reason::PartlyIgnored(problem.clone().into()));
                }
            }
            Converted::NotExported(key, reason) => {
                // The configuration shows which namespaces are excluded.
                let is_stored = !matches!(reason, Reason::OtherNamespace | Reason::BeingDeleted);
                if kind == ObjectKind::Service && is_stored && self.unexported.len() < MAX_UNEXPORTED {
                    self.unexported.insert(key.clone(), reason.clone());
                }
            }
            Converted::Malformed { key: Some(key), problem } => {
                self.add_invalid(kind, key.clone(), Reason::Invalid(problem.clone().into()));
            }
            Converted::Ignored(_) | Converted::Malformed { key: None, .. } => {}
        }
    }

    fn add_invalid(&mut self, kind: ObjectKind, key: ObjectKey, reason: Reason) {
        let objects = self.invalid.entry(kind).or_default();
        if objects.len() < MAX_INVALID {
            objects.insert(stored_key(kind, key), reason);
        }
    }

    /// Replaces the recorded problem of a changed object with that of its new version, if any.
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

    /// Removes the recorded problem of a deleted object.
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

    /// Replaces the recorded problems of all objects of a kind with those in `listed`, collected from a new list.
    pub fn replace(&mut self, kind: ObjectKind, listed: &mut Conditions) {
        self.invalid.insert(kind, listed.invalid.remove(&kind).unwrap_or_default());
        if kind == ObjectKind::Service {
            self.unexported = std::mem::take(&mut listed.unexported);
        }
    }

    /// Replaces the read errors, and the recorded problems of the objects `old`, with those in `new`.
    pub fn replace_objects<'a>(&mut self, old: impl Iterator<Item = (ObjectKind, &'a ObjectKey)>, new: Conditions) {
        for (kind, key) in old {
            self.remove(kind, key);
        }
        for (kind, key, reason) in new.invalid() {
            self.add_invalid(kind, key.clone(), reason.clone());
        }
        let room = MAX_UNEXPORTED - self.unexported.len();
        self.unexported.extend(new.unexported.into_iter().take(room));
        self.errors = new.errors;
    }

    /// Returns the current read errors as pairs of what cannot be read and the message.
    pub fn errors(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.errors.iter().map(|(subject, message)| (*subject, message.as_str()))
    }

    /// Returns the current read errors, merging those with the same message. An outage usually affects all kinds alike.
    pub fn read_failures(&self) -> Vec<Reason> {
        let mut kinds_by_message: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (kind, message) in self.errors() {
            kinds_by_message.entry(message).or_default().push(kind);
        }
        kinds_by_message
            .into_iter()
            .map(|(message, kinds)| Reason::ReadFailed { kinds: kinds.join(", "), message: message.into() })
            .collect()
    }

    /// Returns the invalid objects, and the objects of which a part is ignored.
    pub fn invalid(&self) -> impl Iterator<Item = (ObjectKind, &ObjectKey, &Reason)> {
        self.invalid.iter().flat_map(|(kind, objects)| objects.iter().map(|(key, reason)| (*kind, key, reason)))
    }

    /// Returns the problem of an object that is invalid, or of which a part is ignored.
    pub fn problem(&self, kind: ObjectKind, key: &ObjectKey) -> Option<&Reason> {
        self.invalid.get(&kind)?.get(key)
    }

    /// Returns why the current version of a Service is not served: it is invalid or not exported. `is_indexed` is true if
    /// an earlier version is still stored and served.
    pub fn service_note(&self, key: &ObjectKey, is_indexed: bool) -> Option<Reason> {
        match self.problem(ObjectKind::Service, key) {
            Some(Reason::Invalid(reason)) if is_indexed => Some(Reason::LastValidVersion(reason.clone())),
            Some(Reason::Invalid(reason)) => Some(Reason::InvalidService(reason.clone())),
            _ => self.unexported.get(key).filter(|_| !is_indexed).cloned(),
        }
    }

    /// Returns the Services whose current version is not served, see [`Conditions::service_note`].
    pub fn unexported_services(&self) -> impl Iterator<Item = &ObjectKey> {
        let invalid = self.invalid.get(&ObjectKind::Service).into_iter().flatten();
        let ignored = invalid.filter(|(_, reason)| matches!(reason, Reason::Invalid(_)));
        self.unexported.keys().chain(ignored.map(|(key, _)| key))
    }
}

/// Reports whether `problem` is one of the annotation `signpost.dev/address`.
fn concerns_address(problem: &Reason) -> bool {
    problem.path().is_some_and(|path| path.ends_with("/address]"))
}

/// Returns the key under which an object's problem is stored. Objects with health votes are stored without their namespace,
/// because their deletions are looked up by [`Object::key`](signpost_core::index::Object::key), which has none.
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
        convert::from_json(ObjectKind::Service, raw::JsonObject::Text(text.as_bytes()), &cluster)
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
        assert_eq!(conditions.service_note(&key("a"), false), Some(Reason::NotALoadBalancer));
        assert!(
            matches!(conditions.service_note(&key("b"), false), Some(Reason::InvalidService(reason)) if reason.to_string().contains("port"))
        );
        assert_eq!(conditions.service_note(&key("c"), false), None);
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
