//! Operations that exist for each stored kind: applying an update, counting, and limiting the number of objects.

use std::mem;
use std::sync::Arc;

use super::{ClusterChanges, ClusterObjects, SliceKey};
use crate::index::packed::{EntryKey, text};
use crate::index::{LIST_FACTOR, LimitExceeded, Object, ObjectKey, ObjectKind, Update, sorted_unique};
use crate::model::{Moment, ServiceExport, ServiceImport, ServiceKey};
use crate::pacing::{paced, sort_paced, yield_if_due};

impl ClusterObjects {
    pub fn apply(&mut self, update: Update, now: Moment) -> ClusterChanges {
        let mut pending = self.begin_update(now);
        match update {
            Update::Apply(Object::Service(service)) => self.apply_service(&service, &mut pending),
            Update::Apply(Object::Slice(slice)) => self.apply_slice(slice, &mut pending),
            Update::Delete(ObjectKind::Service, key) => self.delete_service(&key, &mut pending),
            Update::Delete(ObjectKind::EndpointSlice, key) => self.delete_slice(&key, &mut pending),
            Update::Apply(Object::Export(ServiceExport { key, created_at })) => {
                if self.exports.put(key.clone(), created_at) {
                    pending.mark_changed(&key);
                }
            }
            Update::Apply(Object::Import(import)) => {
                let key = import.key.clone();
                if self.imports.put(key.clone(), Arc::new(import)) {
                    pending.mark_changed(&key);
                }
            }
            Update::Delete(ObjectKind::ServiceExport, key) => pending.mark_all_changed(self.exports.delete(&key, now)),
            Update::Delete(ObjectKind::ServiceImport, key) => pending.mark_all_changed(self.imports.delete(&key, now)),
            Update::Reset { kind: ObjectKind::ServiceExport, objects, keep } => {
                let objects = objects.into_iter().filter_map(export);
                pending.mark_all_changed(self.exports.reset(objects, &keep, now));
                self.listed[ObjectKind::ServiceExport as usize] = true;
            }
            Update::Reset { kind: ObjectKind::ServiceImport, objects, keep } => {
                let objects = objects.into_iter().filter_map(import);
                pending.mark_all_changed(self.imports.reset(objects, &keep, now));
                self.listed[ObjectKind::ServiceImport as usize] = true;
            }
            // Other modules store objects of these kinds.
            Update::Apply(Object::Load(_) | Object::Heartbeat(_) | Object::Report(_) | Object::Directive(..))
            | Update::Delete(
                ObjectKind::ServiceLoad
                | ObjectKind::ClusterLoad
                | ObjectKind::Lease
                | ObjectKind::HealthReport
                | ObjectKind::Directive,
                _,
            )
            | Update::Reset {
                kind:
                    ObjectKind::ServiceLoad
                    | ObjectKind::ClusterLoad
                    | ObjectKind::Lease
                    | ObjectKind::HealthReport
                    | ObjectKind::Directive,
                ..
            } => {}
            Update::Reset { kind: ObjectKind::Service, objects, keep } => {
                self.reset_services(objects, keep, &mut pending);
                self.listed[ObjectKind::Service as usize] = true;
            }
            Update::Reset { kind: ObjectKind::EndpointSlice, objects, keep } => {
                self.cut_services.clear();
                self.reset_slices(objects, keep, &mut pending);
                if !mem::replace(&mut self.listed[ObjectKind::EndpointSlice as usize], true) {
                    self.start_waiting(now);
                }
            }
        }
        let rules = self.readiness_rules();
        if pending.rules != rules {
            self.mark_services_without_slices(&mut pending);
        }
        let hold_changes = self.readiness_losses.update(now);
        self.apply_hold_changes(hold_changes, &mut pending);
        let mut readiness = Vec::new();
        let (first, others) = pending.previous_readiness;
        for (key, before) in first.into_iter().chain(others) {
            let entry = self.entries.get(&EntryKey::new(&key));
            let now = entry.map(|entry| entry.readiness(self.rules_for(&key, rules))).unwrap_or_default();
            // The readiness of single ports changes the records, not only their state.
            if now.unready_ports != before.unready_ports {
                pending.changed.push(key);
            } else if now.ready != before.ready {
                readiness.push((key, now.ready));
            }
            yield_if_due();
        }
        let services = sorted_unique(pending.changed);
        readiness.retain(|(key, _)| services.binary_search(key).is_err());
        sort_paced(&mut readiness, Ord::cmp);
        ClusterChanges { services, readiness, limit_exceeded: pending.limit_exceeded }
    }

    pub fn held(&self, kind: ObjectKind) -> Option<(usize, Moment)> {
        match kind {
            ObjectKind::Service => self.service_losses.held(),
            ObjectKind::EndpointSlice => self.slice_losses.held(),
            ObjectKind::ServiceExport => self.exports.held(),
            ObjectKind::ServiceImport => self.imports.held(),
            ObjectKind::ServiceLoad
            | ObjectKind::ClusterLoad
            | ObjectKind::Lease
            | ObjectKind::HealthReport
            | ObjectKind::Directive => None,
        }
    }

    /// Removes new objects from `update` if its cluster would have more than `limit` objects of the kind. The
    /// stored ones stay, so that nobody can displace a service by creating others. Returns the exceeded limit.
    pub fn limit_objects(&mut self, update: &mut Update, limit: usize) -> Option<LimitExceeded> {
        let kind = update.kind();
        let is_exceeded = match update {
            Update::Apply(object) => self.count(kind) >= limit && !self.contains(object),
            Update::Delete(..) => false,
            Update::Reset { objects, keep, .. } => {
                self.is_cut[kind as usize] = false;
                let is_exceeded = objects.len() > limit && kind_is_stored(kind);
                if is_exceeded {
                    // The source may have cut the list, so objects that it lacks are not deleted.
                    let is_partial = objects.len() + keep.len() >= limit.saturating_mul(LIST_FACTOR);
                    let known = if is_partial {
                        keep.extend(self.object_keys(kind));
                        self.count(kind)
                    } else {
                        paced(objects.iter()).filter(|object| self.contains(object)).count()
                    };
                    let mut room = limit.saturating_sub(known);
                    objects.retain(|object| {
                        yield_if_due();
                        let is_known = self.contains(object);
                        let is_used = is_known || room > 0;
                        room -= usize::from(is_used && !is_known);
                        is_used
                    });
                }
                is_exceeded
            }
        };
        self.is_cut[kind as usize] |= is_exceeded;
        is_exceeded.then_some(LimitExceeded::Objects(kind))
    }

    /// Returns the limits because of which objects or endpoints are ignored since the last lists.
    pub fn exceeded_limits(&self) -> impl Iterator<Item = LimitExceeded> {
        let kinds = ObjectKind::ALL.into_iter().filter(|kind| self.is_cut[*kind as usize]);
        kinds.map(LimitExceeded::Objects).chain(self.cut_services.iter().cloned())
    }

    /// Returns the number of stored objects of a kind.
    pub(super) fn count(&self, kind: ObjectKind) -> usize {
        match kind {
            ObjectKind::Service => self.service_count,
            ObjectKind::EndpointSlice => self.slice_count,
            ObjectKind::ServiceExport => self.exports.len(),
            ObjectKind::ServiceImport => self.imports.len(),
            ObjectKind::ServiceLoad
            | ObjectKind::ClusterLoad
            | ObjectKind::Lease
            | ObjectKind::HealthReport
            | ObjectKind::Directive => 0,
        }
    }

    /// Returns the keys of all stored objects of a kind.
    fn object_keys(&self, kind: ObjectKind) -> Vec<ObjectKey> {
        let key = |namespace: &str, name: &str| ObjectKey { namespace: namespace.into(), name: name.into() };
        let service_key = |service: &ServiceKey| key(service.namespace.as_str(), service.name.as_str());
        match kind {
            ObjectKind::Service => self.service_keys().map(|service| service_key(&service)).collect(),
            ObjectKind::EndpointSlice => {
                let mut keys = Vec::with_capacity(self.slice_count);
                for entry in paced(self.entries.iter()) {
                    let (namespace, _) = entry.labels();
                    keys.extend(entry.slices().map(|slice| key(text(namespace), text(slice.name))));
                }
                keys
            }
            ObjectKind::ServiceExport => self.exports.iter().map(|(service, _)| service_key(service)).collect(),
            ObjectKind::ServiceImport => self.imports.iter().map(|(service, _)| service_key(service)).collect(),
            ObjectKind::ServiceLoad
            | ObjectKind::ClusterLoad
            | ObjectKind::Lease
            | ObjectKind::HealthReport
            | ObjectKind::Directive => Vec::new(),
        }
    }

    /// Reports whether a version of the object is stored.
    pub(super) fn contains(&self, object: &Object) -> bool {
        match object {
            Object::Service(service) => self.has_service(&service.key),
            Object::Slice(slice) => {
                self.owner(&SliceKey { namespace: slice.namespace.clone(), name: slice.name.clone() }).is_some()
            }
            Object::Export(export) => self.exports.get(&export.key).is_some(),
            Object::Import(import) => self.imports.get(&import.key).is_some(),
            Object::Load(_) | Object::Heartbeat(_) | Object::Report(_) | Object::Directive(..) => false,
        }
    }
}
/// Reports whether the index stores objects of this kind. Other modules store the rest, with their own limits.
fn kind_is_stored(kind: ObjectKind) -> bool {
    !kind.is_load() && !kind.is_vote() && kind != ObjectKind::Directive
}

fn export(object: Object) -> Option<(ServiceKey, u64)> {
    match object {
        Object::Export(ServiceExport { key, created_at }) => Some((key, created_at)),
        _ => None,
    }
}

fn import(object: Object) -> Option<(ServiceKey, Arc<ServiceImport>)> {
    match object {
        Object::Import(import) => Some((import.key.clone(), Arc::new(import))),
        _ => None,
    }
}
