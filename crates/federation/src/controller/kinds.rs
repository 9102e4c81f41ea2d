//! Kinds of objects that the controller knows, and what the operator has declared about them.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::Kind;

/// Annotation of the controller's Namespace that lists the cluster-scoped kinds to copy, such as `clusterroles.rbac.authorization.k8s.io`.
pub const CLUSTER_KINDS_ANNOTATION: &str = "signpost.dev/cluster-kinds";
/// Annotation of the controller's Namespace that lists further custom resources without data, as [patterns](Kind::matches).
pub const CONFIGURATION_KINDS_ANNOTATION: &str = "signpost.dev/configuration-kinds";

/// Kinds that the federation API has, and those that are watched in the members.
#[derive(Debug)]
pub struct KindRegistry {
    /// Kinds of the federation API, each with true once it is listed; `None` before the first discovery.
    discovered: Option<BTreeMap<Kind, bool>>,
    /// Kinds that are not listed yet, although their objects could change the layout of a namespace.
    awaited: BTreeSet<Kind>,
    /// Kinds whose copies the controller needs to know. The set never shrinks.
    watched: BTreeSet<Kind>,
    /// Cluster-scoped kinds that the operator wants copied, as [`Kind::qualified_plural`] names them.
    pub cluster_kinds: Vec<String>,
    /// Entries of [`CONFIGURATION_KINDS_ANNOTATION`].
    pub configuration_kinds: Vec<String>,
}

impl KindRegistry {
    pub fn new() -> KindRegistry {
        KindRegistry {
            discovered: None,
            awaited: BTreeSet::new(),
            watched: Kind::ALWAYS_WATCHED.into(),
            cluster_kinds: Vec::new(),
            configuration_kinds: Vec::new(),
        }
    }

    /// Replaces the kinds of the federation API. Returns those that it no longer has.
    pub fn set_discovered(&mut self, discovered: BTreeSet<Kind>) -> Vec<Kind> {
        let mut old = self.discovered.take().unwrap_or_default();
        self.awaited.retain(|kind| discovered.contains(kind));
        let mut kinds = BTreeMap::new();
        for kind in discovered {
            let was_listed = old.remove(&kind);
            if was_listed.is_none() && (self.is_stateful(kind) || kind.is_autoscaler()) {
                self.awaited.insert(kind);
            }
            kinds.insert(kind, was_listed.unwrap_or(false));
        }
        self.discovered = Some(kinds);
        old.into_keys().collect()
    }

    /// Notes that the federation API has returned the complete list of `kind`.
    pub fn set_listed(&mut self, kind: Kind) {
        self.awaited.remove(&kind);
        if let Some(is_listed) = self.discovered.as_mut().and_then(|kinds| kinds.get_mut(&kind)) {
            *is_listed = true;
        }
    }

    /// Lets the objects of other kinds proceed without the first list of `kind`.
    pub fn stop_waiting(&mut self, kind: Kind) {
        self.awaited.remove(&kind);
    }

    /// Adds `kind` to those that are watched in the members.
    pub fn watch(&mut self, kind: Kind) {
        self.watched.insert(kind);
    }

    pub fn watched(&self) -> &BTreeSet<Kind> {
        &self.watched
    }

    /// Returns the kinds of the federation API.
    pub fn discovered(&self) -> impl Iterator<Item = Kind> {
        self.discovered.iter().flat_map(BTreeMap::keys).copied()
    }

    /// Reports whether the kinds were discovered, and each one that can change a layout is listed or overdue.
    pub fn is_complete(&self) -> bool {
        self.discovered.is_some() && self.awaited.is_empty()
    }

    /// Reports whether the federation API has `kind`, but has not listed its objects yet.
    pub fn awaits_list(&self, kind: Kind) -> bool {
        self.discovered.as_ref().is_some_and(|kinds| kinds.get(&kind) == Some(&false))
    }

    /// Reports whether the federation API has replaced `kind` by another version, under which its objects now appear.
    pub fn is_withdrawn(&self, kind: Kind) -> bool {
        self.discovered().all(|discovered| discovered != kind)
            && self.discovered().any(|discovered| discovered.group_and_name() == kind.group_and_name())
    }

    /// Reports whether this is a cluster-scoped kind that the operator has not named in [`CLUSTER_KINDS_ANNOTATION`].
    pub fn is_excluded(&self, kind: Kind) -> bool {
        !kind.resource().is_namespaced
            && kind != Kind::Namespace
            && !self.cluster_kinds.contains(&kind.qualified_plural())
    }

    /// Reports whether objects of `kind` may own data, with regard to [`CONFIGURATION_KINDS_ANNOTATION`].
    pub fn is_stateful(&self, kind: Kind) -> bool {
        kind.is_stateful(&self.configuration_kinds)
    }
}
