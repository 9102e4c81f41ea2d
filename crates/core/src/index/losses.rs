//! Mass-loss protection: if most objects of a cluster are deleted at once, the deletions are held. The
//! objects stay in the index until a later list confirms that they are gone.
//!
//! An API server that lost its data, an etcd that was restored from an old backup and an emptied directory
//! look like an operator who deleted everything.
//!
//! Rules for the objects of one kind in one cluster:
//!
//! * An object is *lost* if a deletion names it or a list lacks it, until it reappears. A loss counts for
//!   [`WINDOW`], a held loss for as long as it is held.
//! * The *base* is the number of objects just before the oldest counted loss.
//! * A loss is *held*, so that the object stays in the index, if it raises the count to at least
//!   [`MIN_MASS_LOSS`] and to more than half of the base. The objects that one list lacks are all deleted or
//!   all held. Single deletions pass until half of the base is lost, and later ones are held.
//! * Nothing is held if the base is below [`MIN_MASS_LOSS`]. In a small cluster, half of the objects can
//!   disappear in ordinary work.
//! * A held loss is *released* by a list that arrives at least [`CONFIRMATION_DELAY`] later and still lacks
//!   the object. After such a list, the count of losses starts again.
//! * A held object that is applied or listed again is no longer lost, even if its new state is malformed.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use crate::model::Moment;
use crate::pacing::{paced, yield_if_due};

/// Time for which a deletion counts towards a mass loss (the sudden deletion of most objects of a kind).
const WINDOW: Duration = Duration::from_secs(60);
/// Smallest number of deleted objects that counts as a mass loss, in which deletions wait for a confirmation.
const MIN_MASS_LOSS: usize = 10;
/// Minimum time for which a suspicious mass deletion is postponed before a new list of the objects can confirm it. An API
/// server that restarts with an empty cache recovers in less time.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(30);

/// Guard against the sudden loss of most objects of one kind in a cluster. It postpones such deletions until confirmed.
#[derive(Debug)]
pub struct LossGuard<K> {
    /// Deletions of the last [`WINDOW`] that were applied without delay. They are counted to detect that most objects are
    /// disappearing one by one.
    recent: LossLog<K>,
    /// Postponed deletions of a suspected mass loss: the objects stay until a new list from the API server lacks them too.
    held: LossLog<K>,
    /// Sequence number for the next deletion that is recorded in `recent` or `held`.
    next_number: u64,
}

impl<K: Ord + Clone> Default for LossGuard<K> {
    fn default() -> Self {
        LossGuard::new()
    }
}

impl<K: Ord + Clone> LossGuard<K> {
    pub fn new() -> Self {
        LossGuard { recent: LossLog::new(), held: LossLog::new(), next_number: 0 }
    }

    /// Reports whether a deletion applies now, or must wait as part of a suspected mass loss. `object_count` is the number
    /// of stored objects, including the deleted one.
    pub fn allow_deletion(&mut self, key: &K, object_count: usize, now: Moment) -> bool {
        self.expire(now);
        if self.held.contains(key) {
            return false;
        }
        self.record_losses(vec![key.clone()], object_count, now).is_some()
    }

    /// Returns the objects to delete now after a complete list from the API server. `missing` contains the stored objects
    /// that the list lacks, in ascending order. `object_count` is the number of stored objects, including those.
    pub fn allow_missing(&mut self, missing: Vec<K>, object_count: usize, now: Moment) -> Vec<K> {
        debug_assert!(missing.is_sorted());
        self.expire(now);
        let LossLog { mut by_number, by_key } = mem::replace(&mut self.held, LossLog::new());
        let mut held = by_key.into_iter().peekable();
        let mut gone = Vec::with_capacity(missing.len());
        let mut new_losses = Vec::with_capacity(missing.len());
        // Both sequences are sorted by key, so one pass finds the missing objects that were already held.
        for key in paced(missing) {
            // Held objects with lower keys are not missing any more, so they are dropped.
            while held.next_if(|(held_key, _)| *held_key < key).is_some() {}
            let held_entry = held.next_if(|(held_key, _)| *held_key == key);
            let earlier_loss = held_entry.and_then(|(_, number)| by_number.remove_entry(&number));
            match earlier_loss {
                None => new_losses.push(key),
                Some((_, loss)) if loss.time + CONFIRMATION_DELAY <= now => gone.push(key),
                Some((number, loss)) => self.held.insert(number, loss),
            }
        }

        // After a confirmed mass deletion, the count of losses starts again.
        if !gone.is_empty() {
            self.recent = LossLog::new();
        }
        let object_count = object_count - gone.len();
        gone.extend(self.record_losses(new_losses, object_count, now).unwrap_or_default());
        gone
    }

    /// Records that the object exists, so that it does not count as lost.
    pub fn mark_present(&mut self, key: &K) {
        self.recent.remove(key);
        self.held.remove(key);
    }

    /// Forgets the deletions that are too old to count towards the detection of a mass deletion.
    pub fn expire(&mut self, now: Moment) {
        self.recent.remove_oldest_while(|loss| loss.time + WINDOW <= now);
    }

    /// Returns the number of postponed deletions, and the time at which to confirm them by listing the objects again.
    ///
    /// That time is [`CONFIRMATION_DELAY`] after the newest deletion, so that one list can confirm all of them. Continuous
    /// deletions would put it off forever, so it is at most twice that delay after the oldest deletion.
    pub fn held(&self) -> Option<(usize, Moment)> {
        let oldest = self.held.oldest()?.time;
        let youngest = self.held.youngest()?.time;
        Some((self.held.len(), (youngest + CONFIRMATION_DELAY).min(oldest + CONFIRMATION_DELAY + CONFIRMATION_DELAY)))
    }

    /// Records that the objects `new_losses` have disappeared from the API server, out of `object_count` stored ones.
    /// Returns them if the caller may delete them now. Returns `None` if a mass loss is suspected, which postpones that.
    fn record_losses(&mut self, new_losses: Vec<K>, object_count: usize, now: Moment) -> Option<Vec<K>> {
        let lost = self.recent.len() + self.held.len() + new_losses.len();
        let oldest = self.recent.first().into_iter().chain(self.held.first()).min_by_key(|(number, _)| *number);
        let base = oldest.map_or(object_count, |(_, loss)| loss.object_count);
        let is_mass_loss = base >= MIN_MASS_LOSS && lost >= MIN_MASS_LOSS && lost > base / 2;
        for key in &new_losses {
            let loss = Loss { key: key.clone(), time: now, object_count };
            if is_mass_loss {
                self.held.insert(self.next_number, loss);
            } else {
                self.recent.insert(self.next_number, loss);
            }
            self.next_number += 1;
            yield_if_due();
        }
        if is_mass_loss { None } else { Some(new_losses) }
    }
}

/// Loss of one object, which was deleted or is missing from a list.
#[derive(Debug)]
struct Loss<K> {
    key: K,
    time: Moment,
    /// Number of stored objects of this kind in the cluster just before this one was lost.
    object_count: usize,
}

/// Lost objects in the order of their deletion, each at most once.
#[derive(Debug)]
struct LossLog<K> {
    /// Deletions by sequence number. Unlike times, which can be equal, the numbers identify the first deletion.
    by_number: BTreeMap<u64, Loss<K>>,
    by_key: BTreeMap<K, u64>,
}

impl<K: Ord + Clone> LossLog<K> {
    fn new() -> Self {
        LossLog { by_number: BTreeMap::new(), by_key: BTreeMap::new() }
    }

    fn len(&self) -> usize {
        self.by_number.len()
    }

    fn contains(&self, key: &K) -> bool {
        self.by_key.contains_key(key)
    }

    fn first(&self) -> Option<(u64, &Loss<K>)> {
        self.by_number.first_key_value().map(|(number, loss)| (*number, loss))
    }

    fn oldest(&self) -> Option<&Loss<K>> {
        self.by_number.values().next()
    }

    fn youngest(&self) -> Option<&Loss<K>> {
        self.by_number.values().next_back()
    }

    fn insert(&mut self, number: u64, loss: Loss<K>) {
        if let Some(earlier) = self.by_key.insert(loss.key.clone(), number) {
            self.by_number.remove(&earlier);
        }
        self.by_number.insert(number, loss);
    }

    fn remove(&mut self, key: &K) {
        if let Some(number) = self.by_key.remove(key) {
            self.by_number.remove(&number);
        }
    }

    /// Removes losses, oldest first, as long as `is_old` returns true.
    fn remove_oldest_while(&mut self, is_old: impl Fn(&Loss<K>) -> bool) {
        while let Some(entry) = self.by_number.first_entry().filter(|entry| is_old(entry.get())) {
            self.by_key.remove(&entry.remove().key);
        }
    }
}
