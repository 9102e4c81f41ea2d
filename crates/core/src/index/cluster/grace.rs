//! Grace periods, during which a Service keeps its readiness without EndpointSlices, or its lost addresses.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::ClusterObjects;
use crate::index::backend::{DecodedEntry, SliceWait, StoredService};
use crate::index::hosts::StoredKey;
use crate::index::packed::{EntryKey, PackedAddresses, PackedBalancerNames, PackedEntry};
use crate::index::readiness_losses::{HoldChanges, ReadinessMemory};
use crate::index::sorted_unique;
use crate::model::{Exposure, FederatedKey, Moment, ServiceKey};
use crate::pacing::yield_if_due;

/// Time for which a ready backend stays ready without the EndpointSlices that its selector requires. A
/// healthy controller creates them in less than a second, and a minute without endpoints would be too long.
const SLICE_GRACE: Duration = Duration::from_secs(30);
/// Time for which the last ingress addresses of a LoadBalancer stay after the object lost them. Cloud
/// controllers clear the status while they replace a load balancer, and the old one usually still works.
pub(in crate::index) const INGRESS_GRACE: Duration = Duration::from_secs(300);

/// Grace period that a deadline ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum GraceTimer {
    Slices,
    Ingress,
}

/// Grace periods and held readiness of one cluster with their remaining times, for the next process.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GraceMemory {
    services: Vec<(ServiceKey, GraceTimer, Duration)>,
    hosts: Vec<(StoredKey, Duration)>,
    readiness: ReadinessMemory,
}

impl ClusterObjects {
    pub fn grace_memory(&self, now: Moment) -> GraceMemory {
        GraceMemory {
            services: self.deadlines.iter().map(|(end, key, timer)| (key.clone(), *timer, *end - now)).collect(),
            hosts: self.hosts.grace_periods(now),
            readiness: self.readiness_losses.memory(now),
        }
    }

    /// Continues the grace periods of the process whose objects were restored. Returns the services that change.
    pub fn restore_grace(&mut self, memory: GraceMemory, now: Moment) -> Vec<FederatedKey> {
        let GraceMemory { services, hosts, readiness } = memory;
        for (key, timer, remaining) in services {
            let (entry_key, end) = (EntryKey::new(&key), now + remaining);
            let mut decoded = self.entries.read(&entry_key);
            let Some(service) = &mut decoded.service else { continue };
            let previous_end = match (timer, service.slice_wait) {
                (GraceTimer::Ingress, _) => service.ingress_until.replace(end),
                (GraceTimer::Slices, SliceWait::Until(previous_end)) => {
                    service.slice_wait = SliceWait::Until(end);
                    Some(previous_end)
                }
                (GraceTimer::Slices, SliceWait::NotNeeded | SliceWait::Over) => continue,
            };
            if let Some(previous_end) = previous_end {
                self.deadlines.remove(&(previous_end, key.clone(), timer));
            }
            self.deadlines.insert((end, key, timer));
            let entry = PackedEntry::write(&entry_key, &decoded, &mut self.buffer);
            self.entries.put(&entry_key, entry);
        }
        hosts.into_iter().for_each(|(key, remaining)| self.hosts.restore_grace_period(key, now + remaining));
        let held = self.readiness_losses.restore(readiness, now);
        self.with_changed_hosts(held, &[])
    }

    pub fn tick(&mut self, now: Moment) -> Vec<FederatedKey> {
        let mut pending = self.begin_update(now);
        while self.deadlines.first().is_some_and(|(at, _, _)| *at <= now) {
            let (_, key, timer) = self.deadlines.pop_first().expect("the loop condition found a deadline");
            let entry_key = EntryKey::new(&key);
            let mut decoded = self.entries.read(&entry_key);
            let service = decoded.service.as_mut().expect("removing a Service removes its deadlines");
            match timer {
                GraceTimer::Slices => {
                    service.slice_wait = SliceWait::Over;
                    if !pending.rules.without_slices {
                        pending.mark_changed(&key);
                    }
                }
                GraceTimer::Ingress => {
                    service.ingress = PackedAddresses::default();
                    service.hostnames = PackedBalancerNames::default();
                    service.ingress_until = None;
                    pending.mark_changed(&key);
                }
            }
            let entry = PackedEntry::write(&entry_key, &decoded, &mut self.buffer);
            self.entries.put(&entry_key, entry);
            yield_if_due();
        }
        let HoldChanges { held, released } = self.readiness_losses.update(now);
        pending.mark_all_changed(held.into_iter().chain(released));
        self.service_losses.expire(now);
        self.slice_losses.expire(now);
        self.exports.expire(now);
        self.imports.expire(now);
        self.hosts.tick(now);
        self.with_changed_hosts(sorted_unique(pending.changed), &[])
    }

    /// Starts the grace periods of services without slices after the first list of slices. Before that list,
    /// no slice counts as missing.
    pub(super) fn start_waiting(&mut self, now: Moment) {
        let without: Vec<ServiceKey> =
            self.entries.iter().filter(|entry| entry.read().lacks_slices()).map(PackedEntry::service_key).collect();
        for key in without {
            let entry_key = EntryKey::new(&key);
            let mut decoded = self.entries.read(&entry_key);
            update_slice_wait(&mut decoded, &key, true, true, now, &mut self.deadlines);
            let entry = PackedEntry::write(&entry_key, &decoded, &mut self.buffer);
            self.entries.put(&entry_key, entry);
        }
    }

    /// Ends the grace period for missing slices of these services.
    pub fn end_slice_waits(&mut self, keys: &[ServiceKey]) {
        for key in keys {
            let entry_key = EntryKey::new(key);
            let mut decoded = self.entries.read(&entry_key);
            let Some(service) = &mut decoded.service else { continue };
            let SliceWait::Until(at) = service.slice_wait else { continue };
            service.slice_wait = SliceWait::Over;
            self.deadlines.remove(&(at, key.clone(), GraceTimer::Slices));
            let entry = PackedEntry::write(&entry_key, &decoded, &mut self.buffer);
            self.entries.put(&entry_key, entry);
        }
    }
}
/// Updates `slice_wait` and its deadline after a change of the selector or the slices.
///
/// A ready Service that now has a selector but no slice stays ready for [`SLICE_GRACE`], because controllers
/// replace slices. This concerns new Services, deleted last slices and added selectors. A Service that was
/// not ready does not become ready by losing a slice. A new Service counts as previously ready.
pub(super) fn update_slice_wait(
    decoded: &mut DecodedEntry<'_>,
    key: &ServiceKey,
    slices_listed: bool,
    was_ready: bool,
    now: Moment,
    deadlines: &mut BTreeSet<(Moment, ServiceKey, GraceTimer)>,
) {
    let lacks_slices = slices_listed && decoded.lacks_slices();
    let Some(service) = &mut decoded.service else { return };
    match (service.slice_wait, lacks_slices) {
        (SliceWait::NotNeeded, false) | (SliceWait::Until(_) | SliceWait::Over, true) => {}
        (SliceWait::NotNeeded, true) if was_ready => {
            let until = now + SLICE_GRACE;
            service.slice_wait = SliceWait::Until(until);
            deadlines.insert((until, key.clone(), GraceTimer::Slices));
        }
        (SliceWait::NotNeeded, true) => service.slice_wait = SliceWait::Over,
        (SliceWait::Until(at), false) => {
            service.slice_wait = SliceWait::NotNeeded;
            deadlines.remove(&(at, key.clone(), GraceTimer::Slices));
        }
        (SliceWait::Over, false) => service.slice_wait = SliceWait::NotNeeded,
    }
}

/// Returns the new version of a Service. If a LoadBalancer loses its ingress, the last addresses stay for
/// [`INGRESS_GRACE`] from the first version without ingress.
pub(super) fn replace_service<'a>(
    old: &StoredService<'a>,
    new: StoredService<'a>,
    key: &ServiceKey,
    now: Moment,
    deadlines: &mut BTreeSet<(Moment, ServiceKey, GraceTimer)>,
) -> StoredService<'a> {
    let mut new = StoredService { slice_wait: old.slice_wait, ..new };
    let both_load_balancers = [old.exposure, new.exposure] == [Exposure::LoadBalancer; 2];
    let is_empty = |service: &StoredService<'_>| service.ingress.is_empty() && service.hostnames.is_empty();
    if both_load_balancers && is_empty(&new) && !is_empty(old) {
        (new.ingress, new.hostnames) = (old.ingress, old.hostnames);
        let until = old.ingress_until.unwrap_or(now + INGRESS_GRACE);
        new.ingress_until = Some(until);
        deadlines.insert((until, key.clone(), GraceTimer::Ingress));
    } else if let Some(until) = old.ingress_until {
        deadlines.remove(&(until, key.clone(), GraceTimer::Ingress));
    }
    new
}
