//! Grace periods, during which an object keeps its readiness or its addresses although their source is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::time::Duration;

use crate::model::Moment;
use crate::pacing::paced;

/// Time for which a Service with a selector still counts as ready while it has no EndpointSlices. A healthy controller
/// creates them in less than a second. A minute would keep a Service without endpoints in the answers for too long.
pub(super) const SLICE_GRACE: Duration = Duration::from_secs(30);
/// Time for which a LoadBalancer, Gateway or Ingress keeps the last addresses of its status after it lost them. Cloud
/// controllers clear the status while they replace a load balancer, and the old one usually still works.
const ADDRESS_GRACE: Duration = Duration::from_secs(300);

/// Running grace periods, at most one for each key.
#[derive(Debug)]
pub(super) struct GracePeriods<K> {
    ends: BTreeMap<K, Moment>,
    /// Same entries as in the map `ends`, but ordered by the time at which each grace period ends.
    by_end: BTreeSet<(Moment, K)>,
}

impl<K> Default for GracePeriods<K> {
    fn default() -> Self {
        GracePeriods { ends: BTreeMap::new(), by_end: BTreeSet::new() }
    }
}

impl<K: Ord + Clone> GracePeriods<K> {
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    pub fn contains_key(&self, key: &K) -> bool {
        self.ends.contains_key(key)
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.ends.keys()
    }

    /// Returns the earliest end of a period.
    pub fn next_end(&self) -> Option<Moment> {
        self.by_end.first().map(|(end, _)| *end)
    }

    /// Starts the period of a key, or moves its end.
    pub fn insert(&mut self, key: K, end: Moment) {
        self.remove(&key);
        self.ends.insert(key.clone(), end);
        self.by_end.insert((end, key));
    }

    /// Ends the period of a key early. Reports whether the key had one.
    pub fn remove(&mut self, key: &K) -> bool {
        let Some((key, end)) = self.ends.remove_entry(key) else { return false };
        self.by_end.remove(&(end, key));
        true
    }

    /// Removes the periods that end at or before `time`, and returns their keys.
    pub fn remove_ended(&mut self, time: Moment) -> Vec<K> {
        paced(iter::from_fn(|| self.remove_first_ended(time))).collect()
    }

    /// Removes the period that ends first, provided that it ends at or before `time`. Returns its key.
    fn remove_first_ended(&mut self, time: Moment) -> Option<K> {
        if self.next_end()? > time {
            return None;
        }
        let (_, key) = self.by_end.pop_first()?;
        self.ends.remove(&key);
        Some(key)
    }

    /// Starts or ends the grace period of an object, depending on whether its status has lost its addresses (`are_lost`).
    /// [`ADDRESS_GRACE`] counts from the first loss. Reports whether the period starts or ends.
    pub fn track_addresses(&mut self, key: &K, are_lost: bool, now: Moment) -> bool {
        if !are_lost {
            return self.remove(key);
        }
        let starts = !self.contains_key(key);
        if starts {
            self.insert(key.clone(), now + ADDRESS_GRACE);
        }
        starts
    }
}
