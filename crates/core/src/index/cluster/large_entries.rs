//! Services with many EndpointSlices.
//!
//! All slices of a service are in one packed entry, which is written again for each changed slice. For a list with
//! thousands of slices of one service, this would take quadratic time and delay the updates of all clusters. Slices of
//! large entries are therefore collected while a list is applied, and each entry is written once.

use std::collections::{BTreeMap, HashSet};

use foldhash::quality::FixedState;

use super::slices::SliceChange;
use super::{ClusterObjects, PendingUpdate, SliceKey};
use crate::index::LimitExceeded;
use crate::index::packed::{EntryKey, PackedEntry, PackedObject, text};
use crate::model::{EndpointSlice, Label, ServiceKey};
use crate::pacing::{sort_paced, yield_if_due};

/// Maximum number of EndpointSlices of one service in a cluster. Kubernetes creates 200 slices for 20,000 endpoints,
/// and twice as many for two address families.
pub const MAX_SLICES: usize = 1_000;
/// Size in octets from which an entry is large. Entries of usual services have some hundred octets. The limit is low in
/// tests, so that random lists exceed it.
const LARGE_ENTRY: usize = if cfg!(test) { 64 } else { 32_768 };

impl PackedEntry {
    /// Reports whether the slices of a list are written together for this service.
    pub(in crate::index) fn is_large(&self) -> bool {
        self.size() > LARGE_ENTRY
    }

    /// Reports whether the service has the maximum number of slices.
    pub(in crate::index) fn is_full(&self) -> bool {
        // Each slice takes more than one octet.
        self.size() > MAX_SLICES && self.slices().count() >= MAX_SLICES
    }
}

impl ClusterObjects {
    /// Applies the deferred slices of a list.
    pub(super) fn apply_deferred(&mut self, pending: &mut PendingUpdate) {
        let mut slices = pending.deferred.take().unwrap_or_default();
        sort_paced(&mut slices, |a, b| (&a.namespace, &a.service, &a.name).cmp(&(&b.namespace, &b.service, &b.name)));
        for group in slices.chunk_by_mut(|a, b| (&a.namespace, &a.service) == (&b.namespace, &b.service)) {
            self.apply_group(group, pending);
            yield_if_due();
        }
    }

    /// Applies slices of one service, which are sorted by name.
    fn apply_group(&mut self, slices: &mut [EndpointSlice], pending: &mut PendingUpdate) {
        let owner = ServiceKey { namespace: slices[0].namespace.clone(), name: slices[0].service.clone() };
        let listed: HashSet<&[u8], FixedState> = slices.iter().map(|slice| slice.name.as_bytes()).collect();
        let (mut known, mut count, mut room) = (HashSet::with_hasher(FixedState::default()), 0, self.max_endpoints);
        for slice in self.entries.get(&EntryKey::new(&owner)).into_iter().flat_map(PackedEntry::slices) {
            count += 1;
            match listed.contains(slice.name) {
                true => drop(known.insert(text(slice.name).to_owned())),
                false => room = room.saturating_sub(slice.endpoints.iter().count()),
            }
        }
        let key = |slice: &EndpointSlice| SliceKey { namespace: slice.namespace.clone(), name: slice.name.clone() };
        slices.iter().for_each(|slice| self.slice_losses.mark_present(&key(slice)));
        if pending.had_slices {
            // New slices may have belonged to other services.
            let new = slices.iter().filter(|slice| !known.contains(&*slice.name)).map(key).collect();
            self.remove_slices(new, pending);
        }
        let mut packed = Vec::with_capacity(slices.len());
        for slice in slices {
            if !known.contains(&*slice.name) {
                if count >= MAX_SLICES {
                    self.record_cut(LimitExceeded::Slices(owner.clone()), pending);
                    continue;
                }
                count += 1;
                self.slice_count += 1;
                self.record_irregular_name(&key(slice), &owner.name);
            }
            if slice.endpoints.len() > room {
                slice.endpoints.truncate(room);
                self.record_cut(LimitExceeded::Endpoints(owner.clone()), pending);
            }
            room -= slice.endpoints.len();
            packed.push(PackedObject::from_slice(slice));
        }
        let stored = packed.iter().map(PackedObject::as_slice).collect();
        self.edit_slices(&owner, SliceChange::Put(stored), pending);
    }

    /// Removes stored slices. The entry of each service is written once.
    pub(super) fn remove_slices(&mut self, keys: Vec<SliceKey>, pending: &mut PendingUpdate) {
        let mut names: BTreeMap<ServiceKey, Vec<SliceKey>> = BTreeMap::new();
        for key in keys {
            let Some(owner) = self.owner(&key) else { continue };
            let owner = ServiceKey { namespace: key.namespace.clone(), name: Label::from_valid(owner.as_bytes()) };
            self.irregular_slices.remove(&key);
            self.slice_count -= 1;
            names.entry(owner).or_default().push(key);
            yield_if_due();
        }
        for (owner, keys) in names {
            let mut names: Vec<&[u8]> = keys.iter().map(|key| key.name.as_bytes()).collect();
            names.sort_unstable();
            self.edit_slices(&owner, SliceChange::Remove(names), pending);
            yield_if_due();
        }
    }
}
