//! Storage of ServiceExports and ServiceImports, which only few services have.

use std::collections::{HashMap, HashSet};

use foldhash::quality::FixedState;

use super::losses::LossGuard;
use super::object::ObjectKey;
use crate::model::{Moment, ServiceKey};

/// ServiceExports or ServiceImports of one cluster, by the key of their service.
#[derive(Debug)]
pub(super) struct McsObjects<T> {
    objects: HashMap<ServiceKey, T, FixedState>,
    losses: LossGuard<ServiceKey>,
}

impl<T: PartialEq> McsObjects<T> {
    pub fn new(seed: u64) -> McsObjects<T> {
        McsObjects { objects: HashMap::with_hasher(FixedState::with_seed(seed)), losses: LossGuard::new() }
    }

    /// Removes all objects immediately, bypassing the protection that postpones mass deletions.
    pub fn clear(&mut self) {
        self.objects.clear();
        self.losses = LossGuard::new();
    }

    pub fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    pub fn len(&self) -> usize {
        self.objects.len()
    }

    pub fn get(&self, key: &ServiceKey) -> Option<&T> {
        self.objects.get(key)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&ServiceKey, &T)> {
        self.objects.iter()
    }

    pub fn keys(&self) -> impl Iterator<Item = &ServiceKey> {
        self.objects.keys()
    }

    /// Inserts or replaces an object. Reports whether this changes anything.
    pub fn put(&mut self, key: ServiceKey, object: T) -> bool {
        self.losses.mark_present(&key);
        if self.objects.get(&key) == Some(&object) {
            return false;
        }
        self.objects.insert(key, object);
        true
    }

    /// Deletes an object and returns its key; `None` if it is unknown or the mass-deletion protection keeps it for now.
    pub fn delete(&mut self, key: &ObjectKey, now: Moment) -> Option<ServiceKey> {
        let key = key.to_service_key().filter(|key| self.objects.contains_key(key))?;
        if !self.losses.allow_deletion(&key, self.objects.len(), now) {
            return None;
        }
        self.objects.remove(&key);
        Some(key)
    }

    /// Replaces the stored objects with a complete list from the API server, and returns the keys that changed. `keep`
    /// names objects that were listed but are malformed; their last valid state stays.
    pub fn reset(
        &mut self,
        listed: impl Iterator<Item = (ServiceKey, T)>,
        keep: &[ObjectKey],
        now: Moment,
    ) -> Vec<ServiceKey> {
        let listed: Vec<(ServiceKey, T)> = listed.collect();
        let keep: Vec<ServiceKey> = keep.iter().filter_map(ObjectKey::to_service_key).collect();
        let known: HashSet<&ServiceKey, FixedState> = listed.iter().map(|(key, _)| key).chain(&keep).collect();
        let mut missing: Vec<ServiceKey> = self.keys().filter(|key| !known.contains(key)).cloned().collect();
        missing.sort();

        let mut changed = self.losses.allow_missing(missing, self.objects.len(), now);
        for key in &changed {
            self.objects.remove(key);
        }
        for key in &keep {
            self.losses.mark_present(key);
        }
        for (key, object) in listed {
            let is_changed = self.put(key.clone(), object);
            if is_changed {
                changed.push(key);
            }
        }
        changed
    }

    /// Returns how many deletions are postponed as a mass deletion, and when to list again to confirm them.
    pub fn held(&self) -> Option<(usize, Moment)> {
        self.losses.held()
    }

    pub fn expire(&mut self, now: Moment) {
        self.losses.expire(now);
    }
}
