//! Updates of EndpointSlices.

use std::collections::HashSet;

use foldhash::quality::FixedState;

use super::grace::update_slice_wait;
use super::{ClusterObjects, PendingUpdate, SliceKey, sort_keep_last};
use crate::index::backend::StoredSlice;
use crate::index::packed::{EntryKey, PackedEntry, PackedObject, text};
use crate::index::{LimitExceeded, Object, ObjectKey, ObjectKind};
use crate::model::{EndpointSlice, Label, Moment, ServiceKey};
use crate::pacing::{paced, sort_paced};

/// Maximum number of services that are remembered because they have too many endpoints or slices.
const MAX_CUT_SERVICES: usize = 100;

/// Change of one service's EndpointSlices.
pub(super) enum SliceChange<'a> {
    /// Adds or replaces these slices.
    Put(Vec<StoredSlice<'a>>),
    /// Removes the slices with these names, which are sorted.
    Remove(Vec<&'a [u8]>),
}

impl ClusterObjects {
    /// Returns the name of the service that a stored slice belongs to.
    pub(super) fn owner<'a>(&'a self, key: &'a SliceKey) -> Option<&'a str> {
        if let Some(owner) = self.irregular_slices.get(key) {
            return Some(owner.as_str());
        }
        let service = service_of_slice_name(&key.name)?;
        let entry = self.entries.get(&EntryKey::from_bytes(key.namespace.as_bytes(), service.as_bytes())?)?;
        (!entry.slice_range(&key.name).is_empty()).then_some(service)
    }

    pub(super) fn apply_slice(&mut self, slice: EndpointSlice, pending: &mut PendingUpdate) {
        let entry_key = EntryKey::from_labels(&slice.namespace, &slice.service);
        let mut entry = self.entries.get(&entry_key);
        if let Some(deferred) = &mut pending.deferred
            && entry.is_some_and(PackedEntry::is_large)
        {
            return deferred.push(slice);
        }
        let mut packed = PackedObject::from_slice(&slice);
        let EndpointSlice { namespace, name, service, mut endpoints, ports } = slice;
        let key = SliceKey { namespace, name };
        self.slice_losses.mark_present(&key);
        let range = entry.map(|entry| entry.slice_range(&key.name)).unwrap_or_default();
        if range.is_empty() && entry.is_some_and(PackedEntry::is_full) {
            // The slice may have belonged to another service.
            let owner = ServiceKey { namespace: key.namespace.clone(), name: service };
            self.remove_slices(vec![key], pending);
            return self.record_cut(LimitExceeded::Slices(owner), pending);
        }
        if let Some(room) = room_for_endpoints(entry, &packed.as_slice(), self.max_endpoints) {
            // The first endpoints are used. If the slice was ignored, its old endpoints would stay in use.
            endpoints.truncate(room);
            let (namespace, name, service) = (key.namespace.clone(), key.name.clone(), service.clone());
            let owner = ServiceKey { namespace: namespace.clone(), name: service.clone() };
            packed = PackedObject::from_slice(&EndpointSlice { namespace, name, service, endpoints, ports });
            self.record_cut(LimitExceeded::Endpoints(owner), pending);
            entry = self.entries.get(&entry_key);
        }
        if range.is_empty() {
            // The first list can contain a million slices, which are all new and need no search for a previous service.
            if pending.had_slices {
                self.remove_slices(vec![key.clone()], pending);
            }
            self.slice_count += 1;
            self.record_irregular_name(&key, &service);
            entry = self.entries.get(&entry_key);
        }
        let owner = ServiceKey { namespace: key.namespace, name: service };
        let Some(entry) = entry.filter(|entry| !entry.is_missing_slices()) else {
            return self.edit_slices(&owner, SliceChange::Put(vec![packed.as_slice()]), pending);
        };
        // The usual case: the service has other slices, so no grace period ends and only this slice changes.
        if entry.contains_slice(&range, &packed) {
            return;
        }
        pending.was_ready(&owner, entry.readiness(self.rules_for(&owner, pending.rules)));
        if entry.is_headless() {
            pending.mark_changed(&owner);
        }
        let state = entry.endpoint_state();
        let entry = entry.with_slice(range, &packed, &mut self.buffer);
        self.readiness_losses.record(&owner, state, entry.endpoint_state(), pending.visible, pending.now);
        self.entries.put(&entry_key, Some(entry));
    }

    /// Records a limit because of which a slice or its endpoints are ignored.
    pub(super) fn record_cut(&mut self, limit: LimitExceeded, pending: &mut PendingUpdate) {
        if self.cut_services.len() < MAX_CUT_SERVICES {
            self.cut_services.insert(limit.clone());
        }
        pending.limit_exceeded = Some(limit);
    }

    pub(super) fn record_irregular_name(&mut self, key: &SliceKey, owner: &Label) {
        if service_of_slice_name(&key.name) != Some(owner.as_str()) {
            self.irregular_slices.insert(key.clone(), owner.clone());
        }
    }

    pub(super) fn delete_slice(&mut self, key: &ObjectKey, pending: &mut PendingUpdate) {
        let Some(key) = slice_key(key) else { return };
        if self.owner(&key).is_some() && self.slice_losses.allow_deletion(&key, self.slice_count, pending.now) {
            self.remove_slices(vec![key], pending);
        }
    }

    pub(super) fn reset_slices(&mut self, objects: Vec<Object>, keep: Vec<ObjectKey>, pending: &mut PendingUpdate) {
        let slices = objects.into_iter().filter_map(|object| match object {
            Object::Slice(slice) => Some(slice),
            _ => None,
        });
        let slices = sort_keep_last(slices.collect(), |a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
        let missing = if self.slice_count == 0 {
            Vec::new()
        } else {
            let mut listed: HashSet<(&[u8], &[u8]), FixedState> =
                paced(&slices).map(|slice| (slice.namespace.as_bytes(), slice.name.as_bytes())).collect();
            listed.extend(keep.iter().map(|key| (key.namespace.as_bytes(), key.name.as_bytes())));
            self.slices_missing_in(&listed)
        };
        let gone = self.slice_losses.allow_missing(missing, self.slice_count, pending.now);
        let key = |slice: &EndpointSlice| EntryKey::from_labels(&slice.namespace, &slice.service);
        pending.deferred = Some(Vec::new());
        self.apply_all(slices, key, |cluster, slice| cluster.apply_slice(slice, pending));
        self.apply_deferred(pending);
        self.remove_slices(gone, pending);
    }

    /// Returns the stored slices that a new list does not contain, in ascending order.
    fn slices_missing_in(&self, listed: &HashSet<(&[u8], &[u8]), FixedState>) -> Vec<SliceKey> {
        let mut missing = Vec::new();
        for entry in paced(self.entries.iter()) {
            let (namespace, _) = entry.labels();
            for slice in entry.read().slices {
                if !listed.contains(&(namespace, slice.name)) {
                    missing.push(SliceKey { namespace: Label::from_valid(namespace), name: text(slice.name).into() });
                }
            }
        }
        sort_paced(&mut missing, Ord::cmp);
        missing
    }

    /// Changes the slices of one service. If the service is not headless, answers only depend on its
    /// readiness. It is compared at the end of the update, so that most pod changes need no new answers.
    pub(super) fn edit_slices(&mut self, key: &ServiceKey, change: SliceChange<'_>, pending: &mut PendingUpdate) {
        let entry_key = EntryKey::new(key);
        let mut decoded = self.entries.read(&entry_key);
        let readiness = decoded.readiness(self.rules_for(key, pending.rules));
        let state = decoded.endpoint_state();
        match change {
            SliceChange::Put(slices) => {
                let mut changed = false;
                let mut new = Vec::new();
                for slice in slices {
                    match decoded.position(slice.name) {
                        Ok(at) if decoded.slices[at] == slice => {}
                        Ok(at) => (decoded.slices[at], changed) = (slice, true),
                        Err(_) => new.push(slice),
                    }
                }
                if !changed && new.is_empty() {
                    return;
                }
                decoded.slices.extend(new);
                decoded.slices.sort_unstable_by_key(|slice| slice.name);
            }
            SliceChange::Remove(names) => decoded.slices.retain(|slice| names.binary_search(&slice.name).is_err()),
        }
        let was_ready = pending.was_ready(key, readiness);
        let slices_listed = self.listed[ObjectKind::EndpointSlice as usize];
        update_slice_wait(&mut decoded, key, slices_listed, was_ready, pending.now, &mut self.deadlines);
        if decoded.is_headless() {
            pending.mark_changed(key);
        }
        self.readiness_losses.record(key, state, decoded.endpoint_state(), pending.visible, pending.now);
        let entry = PackedEntry::write(&entry_key, &decoded, &mut self.buffer);
        self.entries.put(&entry_key, entry);
    }

    /// Removes endpoints of each service that has more than [`max_endpoints`](Self::max_endpoints).
    pub fn remove_excess_endpoints(&mut self, now: Moment) {
        let mut slices = Vec::new();
        for entry in paced(self.entries.iter()) {
            let count: usize = entry.slices().map(|slice| slice.endpoints.iter().count()).sum();
            if count > self.max_endpoints {
                let key = entry.service_key();
                slices.extend(entry.slices().map(|slice| slice.to_slice(&key)));
            }
        }
        // A slice that is applied again loses the endpoints for which the others leave no room. Beginning with the last
        // one keeps the first endpoints.
        let mut pending = self.begin_update(now);
        slices.into_iter().rev().for_each(|slice| self.apply_slice(slice, &mut pending));
    }
}
/// Returns the number of endpoints that `slice` may have, or `None` if it has no more than that. The other
/// slices of its service and this one may have `limit` endpoints together.
fn room_for_endpoints(entry: Option<&PackedEntry>, slice: &StoredSlice<'_>, limit: usize) -> Option<usize> {
    // The upper bound is nearly always sufficient and decodes nothing.
    if entry.map_or(0, PackedEntry::max_endpoints) + slice.endpoints.max_count() <= limit {
        return None;
    }
    let others = entry.into_iter().flat_map(PackedEntry::slices).filter(|other| other.name != slice.name);
    let room = limit.saturating_sub(others.map(|slice| slice.endpoints.iter().count()).sum());
    (slice.endpoints.iter().count() > room).then_some(room)
}

/// Returns the service name that Kubernetes used to generate a slice's name: `orders-x7k2p` belongs to
/// `orders`. This avoids a map from a million slices to their services; slices with other names are in
/// [`ClusterObjects::irregular_slices`].
fn service_of_slice_name(slice: &str) -> Option<&str> {
    slice.rsplit_once('-').map(|(service, _)| service)
}

fn slice_key(key: &ObjectKey) -> Option<SliceKey> {
    Some(SliceKey { namespace: Label::parse(&key.namespace).ok()?, name: key.name.clone() })
}
