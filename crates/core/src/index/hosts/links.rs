//! Secondary indexes of Gateways and Services.

use std::collections::BTreeSet;

/// Index from a property, such as the hash of an address, to the keys of the objects that have this property.
#[derive(Debug)]
pub(super) struct Links<P, K> {
    /// Pairs of property and key. A stored key is never `None`, which only serves as the start of a range.
    pairs: BTreeSet<(P, Option<K>)>,
}

impl<P: Ord, K: Ord + Clone> Links<P, K> {
    pub fn new() -> Links<P, K> {
        Links { pairs: BTreeSet::new() }
    }

    /// Records that the object `key` has `property`. Returns false if this was already recorded.
    pub fn insert(&mut self, property: P, key: &K) -> bool {
        self.pairs.insert((property, Some(key.clone())))
    }

    /// Records that the object `key` no longer has `property`. Returns false if it did not have it.
    pub fn remove(&mut self, property: P, key: &K) -> bool {
        self.pairs.remove(&(property, Some(key.clone())))
    }

    /// Returns the keys of the objects that have `property`, in ascending order.
    pub fn keys(&self, property: P) -> impl Iterator<Item = &K> {
        // `None` sorts before all keys, so the range begins with the first pair that has the property.
        let start = (property, None);
        let pairs = self.pairs.range(&start..).take_while(move |(found, _)| *found == start.0);
        pairs.filter_map(|(_, key)| key.as_ref())
    }
}
