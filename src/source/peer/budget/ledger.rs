//! Account of the stored objects of one peer.
//!
//! The driver keeps it, because the source does not know what is stored: objects also come from snapshots and earlier
//! sources, and they outlive their deletion if that is part of a mass deletion.

use std::collections::{BTreeMap, HashMap};

use signpost_core::control::{Action, Control, Event};
use signpost_core::index::{Object, ObjectKey, ObjectKind, Update};
use signpost_core::model::{ClusterId, Moment};
use signpost_core::pacing::yield_if_due;
use signpost_core::settings::Config;

use super::attachments::{Attachment, Attachments};
use super::report;
use super::size::{balancer_size, object_size};
use crate::source::status::SourceStatus;

/// Divisor that gives the part of the budget which new objects cannot use. Stored objects can thus still change their
/// addresses and their readiness while a peer is at its limit.
const RESERVE_DIVISOR: usize = 16;

/// Estimated memory of each stored object of one peer.
#[derive(Default)]
pub struct MemoryLedger {
    entries: BTreeMap<ObjectKind, HashMap<ObjectKey, LedgerEntry>>,
    totals: Totals,
}

/// Sums over all entries.
#[derive(Default)]
struct Totals {
    /// Sum of the sizes in bytes.
    size: usize,
    attachments: Attachments,
}

#[derive(Default, Clone)]
struct LedgerEntry {
    size: usize,
    /// Part of `size` for the last addresses of the object's load balancer.
    balancer_size: usize,
    attachment: Attachment,
}

impl Totals {
    fn bytes(&self) -> usize {
        self.size + self.attachments.size()
    }

    fn replace(&mut self, old: &LedgerEntry, new: &LedgerEntry) {
        self.remove(old);
        self.size += new.size;
        self.attachments.add(&new.attachment);
    }

    fn remove(&mut self, entry: &LedgerEntry) {
        self.size -= entry.size;
        self.attachments.remove(&entry.attachment);
    }
}

impl MemoryLedger {
    /// Returns the estimated memory of the stored objects in bytes.
    pub fn total(&self) -> usize {
        self.totals.bytes()
    }

    /// Passes an update of `cluster` to `control`, without the objects for which the budget has no room. Their stored
    /// versions stay, and `status` reports them.
    pub fn apply(
        &mut self,
        control: &mut Control,
        cluster: ClusterId,
        mut update: Update,
        status: &SourceStatus,
        now: Moment,
    ) -> Vec<Action> {
        let kind = update.kind();
        let changed_key = match &mut update {
            _ if kind.is_vote() => return control.handle(now, Event::ClusterUpdate(cluster, update)),
            Update::Apply(object) => {
                let is_admitted = self.admit(object, control.config(), cluster, status);
                if !is_admitted {
                    return Vec::new();
                }
                Some(object.key())
            }
            Update::Delete(_, key) => Some(key.clone()),
            Update::Reset { objects, keep, .. } => {
                let ignored = self.admit_all(objects, control.config(), cluster, status);
                status.set_over_budget(kind, !ignored.is_empty());
                keep.extend(ignored);
                None
            }
        };
        let actions = control.handle(now, Event::ClusterUpdate(cluster, update));
        match changed_key {
            Some(key) if control.stores(cluster, kind, &key) => {}
            Some(key) => self.release(kind, &key),
            None => self.release_missing(control, cluster, kind),
        }
        actions
    }

    /// Counts the `objects` of a list or a snapshot. Removes those for which there is no room, and returns their keys.
    pub fn admit_all(
        &mut self,
        objects: &mut Vec<Object>,
        config: &Config,
        cluster: ClusterId,
        status: &SourceStatus,
    ) -> Vec<ObjectKey> {
        let ignored = objects.extract_if(.., |object| !self.admit(object, config, cluster, status));
        ignored.map(|object| object.key()).collect()
    }

    /// Counts a new or changed object, or reports that it does not fit. An object that does not grow always fits.
    fn admit(&mut self, object: &Object, config: &Config, cluster: ClusterId, status: &SourceStatus) -> bool {
        yield_if_due();
        let key = object.key();
        let entries = self.entries.entry(object.kind()).or_default();
        let mut limit = config.limits.memory_per_peer;
        if !entries.contains_key(&key) {
            limit -= limit / RESERVE_DIVISOR;
        }
        let old = entries.get(&key).cloned().unwrap_or_default();
        let attachment = Attachment::of(object);
        let mut new = LedgerEntry { size: object_size(object), balancer_size: balancer_size(object), attachment };
        // The index keeps lost addresses for a grace period.
        if new.balancer_size == 0 {
            new.size += old.balancer_size;
            new.balancer_size = old.balancer_size;
        }

        let old_total = self.totals.bytes();
        self.totals.replace(&old, &new);
        if self.totals.bytes() > limit.max(old_total) {
            self.totals.replace(&new, &old);
            report(object.kind(), config.cluster(cluster), &config.limits, status);
            return false;
        }
        entries.insert(key, new);
        true
    }

    fn release(&mut self, kind: ObjectKind, key: &ObjectKey) {
        if let Some(entry) = self.entries.get_mut(&kind).and_then(|entries| entries.remove(key)) {
            self.totals.remove(&entry);
        }
    }

    /// Frees the room of all objects that `control` does not store, after a reload or the restore of a snapshot. Kinds that
    /// are not read any more are no longer reported, because no list of them will follow.
    pub fn reconcile(&mut self, control: &Control, cluster: ClusterId, status: &SourceStatus) {
        for kind in ObjectKind::ALL {
            self.release_missing(control, cluster, kind);
            if !kind.is_read_from(control.config().cluster(cluster)) {
                status.set_over_budget(kind, false);
            }
        }
    }

    /// Frees the room of the objects of `kind` that `control` does not store.
    fn release_missing(&mut self, control: &Control, cluster: ClusterId, kind: ObjectKind) {
        let Some(entries) = self.entries.get_mut(&kind) else { return };
        // Most lists delete nothing, and the lookup of a route is slow.
        if entries.len() == control.index().count(cluster, kind) {
            return;
        }
        entries.retain(|key, entry| {
            yield_if_due();
            let is_stored = control.stores(cluster, kind, key);
            if !is_stored {
                self.totals.remove(entry);
            }
            is_stored
        });
        entries.shrink_to_fit();
    }
}
