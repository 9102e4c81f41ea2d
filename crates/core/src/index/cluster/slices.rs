//! Lookup of EndpointSlices by their own names. The slices themselves are stored in the entries of their services.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::index::losses::LossGuard;
use crate::index::object::{ListedKeys, ObjectKey};
use crate::index::packed::{EntryKey, EntryTable};
use crate::model::{EndpointSlice, Label};
use crate::pacing::{paced, sort_paced};

/// Record of which service each EndpointSlice of a cluster belongs to. The deletion of a slice does not name its
/// service.
#[derive(Debug)]
pub(super) struct SliceDirectory {
    /// Number of stored EndpointSlices.
    count: usize,
    /// Slices whose names do not reveal their service (see [`service_of_slice_name`]), with the name of the service.
    irregular: BTreeMap<SliceKey, Label>,
    /// Protection against mass deletions of slices.
    pub losses: LossGuard<SliceKey>,
}

impl SliceDirectory {
    pub fn new() -> SliceDirectory {
        SliceDirectory { count: 0, irregular: BTreeMap::new(), losses: LossGuard::new() }
    }

    /// Returns the number of stored EndpointSlices.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Records a new slice of the service with the name `owner`.
    pub fn add(&mut self, key: SliceKey, owner: &Label) {
        self.count += 1;
        if service_of_slice_name(&key.name) != Some(owner.as_str()) {
            self.irregular.insert(key, owner.clone());
        }
    }

    /// Forgets a slice, which must be stored.
    pub fn remove(&mut self, key: &SliceKey) {
        self.count -= 1;
        self.irregular.remove(key);
    }

    /// Returns the name of the service that a stored slice belongs to.
    pub fn owner(&self, key: &SliceKey, entries: &EntryTable) -> Option<Label> {
        if let Some(owner) = self.irregular.get(key) {
            return Some(owner.clone());
        }
        let service = Label::parse(service_of_slice_name(&key.name)?).ok()?;
        let entry = entries.read(&EntryKey::from_labels(&key.namespace, &service));
        // The slices are sorted, so the search can end at the first name that is not lower.
        let found = entry.slices.iter().find(|slice| slice.name >= key.name.as_bytes())?;
        (found.name == key.name.as_bytes()).then_some(service)
    }

    /// Returns the stored slices that are neither in a new list nor in `keep`, in ascending order.
    pub fn missing_in(&self, slices: &[EndpointSlice], keep: &[ObjectKey], entries: &EntryTable) -> Vec<SliceKey> {
        if self.count == 0 {
            return Vec::new();
        }
        let mut listed: ListedKeys<'_> =
            paced(slices).map(|slice| (slice.namespace.as_bytes(), slice.name.as_bytes())).collect();
        listed.extend(keep.iter().map(|key| (key.namespace.as_bytes(), key.name.as_bytes())));
        let mut missing = Vec::new();
        for entry in paced(entries.iter()) {
            let (namespace, _) = entry.labels();
            for slice in entry.read().slices.iter() {
                if !listed.contains(&(namespace, slice.name)) {
                    missing.push(SliceKey { namespace: Label::from_valid(namespace), name: slice.object_name() });
                }
            }
        }
        sort_paced(&mut missing, Ord::cmp);
        missing
    }
}

/// Namespace and name of an EndpointSlice.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SliceKey {
    pub namespace: Label,
    pub name: Arc<str>,
}

impl SliceKey {
    pub fn new(slice: &EndpointSlice) -> SliceKey {
        SliceKey { namespace: slice.namespace.clone(), name: slice.name.clone() }
    }

    /// Converts an object's key; `None` if the namespace is not a valid label, as no stored slice has such a key.
    pub fn parse(key: &ObjectKey) -> Option<SliceKey> {
        Some(SliceKey { namespace: Label::parse(&key.namespace).ok()?, name: key.name.clone() })
    }
}

/// Returns the service name that Kubernetes used to generate a slice's name: `orders-x7k2p` belongs to
/// `orders`. This avoids a map from a million slices to their services; slices with other names are in
/// [`SliceDirectory::irregular`].
fn service_of_slice_name(slice: &str) -> Option<&str> {
    slice.rsplit_once('-').map(|(service, _)| service)
}
