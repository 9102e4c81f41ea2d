//! Changes that are collected while one update of a cluster is applied.

use std::collections::HashMap;

use foldhash::quality::FixedState;

use super::limits::LimitExceeded;
use crate::model::{Moment, Readiness, ServiceKey};

/// State of one update of a cluster's objects while it is applied.
#[derive(Default)]
pub(super) struct PendingUpdate {
    pub now: Moment,
    /// True if the cluster had any EndpointSlice before this update.
    pub had_slices: bool,
    /// True if the cluster is synced, so that its services are visible.
    pub visible: bool,
    /// Services that need a new table entry. They are unsorted and may repeat.
    pub changed: Vec<ServiceKey>,
    pub previous_readiness: PreviousReadiness,
    /// Size limit that this update exceeded last, so that an object or a part of it was ignored.
    pub limit_exceeded: Option<LimitExceeded>,
}

impl PendingUpdate {
    pub fn mark_changed(&mut self, key: &ServiceKey) {
        if self.visible {
            self.changed.push(key.clone());
        }
    }

    pub fn mark_all_changed(&mut self, keys: impl IntoIterator<Item = ServiceKey>) {
        for key in keys {
            self.mark_changed(&key);
        }
    }

    /// Saves `readiness` as the state of a service before this update, unless an earlier call has saved one. Reports
    /// whether the service was ready in that state.
    pub fn save_readiness(&mut self, key: &ServiceKey, readiness: Readiness) -> bool {
        // An unsynced cluster reports no changes, so nothing needs to be compared.
        if !self.visible {
            return readiness.ready;
        }
        self.previous_readiness.get_or_insert(key, readiness).ready
    }
}

/// Readiness that each service with changed slices had before an update, to compare with its readiness afterwards.
#[derive(Default)]
pub(super) struct PreviousReadiness {
    /// First service. It is stored outside the map, because most updates affect only one service.
    first: Option<(ServiceKey, Readiness)>,
    others: HashMap<ServiceKey, Readiness, FixedState>,
}

impl PreviousReadiness {
    /// Returns the saved readiness of a service. If there is none yet, it saves `readiness`.
    fn get_or_insert(&mut self, key: &ServiceKey, readiness: Readiness) -> &Readiness {
        let is_first = self.first.as_ref().is_none_or(|(first, _)| first == key);
        if is_first {
            let (_, saved) = self.first.get_or_insert_with(|| (key.clone(), readiness));
            saved
        } else {
            self.others.entry(key.clone()).or_insert(readiness)
        }
    }

    pub fn into_all(self) -> impl Iterator<Item = (ServiceKey, Readiness)> {
        self.first.into_iter().chain(self.others)
    }
}
