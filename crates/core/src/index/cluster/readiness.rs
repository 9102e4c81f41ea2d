//! Exceptions to the rule that a Service is ready only if it has a ready endpoint.

use super::policy::SlicePolicy;
use crate::index::grace::{GracePeriods, SLICE_GRACE};
use crate::index::readiness_losses::ReadinessLosses;
use crate::index::stored::ReadinessRules;
use crate::model::{Moment, ServiceKey};

/// State that decides which Services of a cluster count as ready without EndpointSlices, or without a ready endpoint.
#[derive(Debug)]
pub(super) struct ReadinessTracker {
    pub slice_policy: SlicePolicy,
    /// True once the cluster's EndpointSlices were listed. Before that, no slice counts as missing.
    pub has_listed_slices: bool,
    /// Services with a selector that still count as ready without slices, because their controller may not have
    /// created the slices yet.
    slice_waits: GracePeriods<ServiceKey>,
    /// Unready services that count as ready, because most services became unready at once.
    pub losses: ReadinessLosses,
}

impl ReadinessTracker {
    pub fn new(slice_policy: SlicePolicy) -> ReadinessTracker {
        ReadinessTracker {
            slice_policy,
            has_listed_slices: false,
            slice_waits: GracePeriods::default(),
            losses: ReadinessLosses::default(),
        }
    }

    /// Returns the rules that decide whether a service counts as ready. `has_slices` says whether the cluster has any
    /// EndpointSlice; callers can pass the value from before an update.
    pub fn rules(&self, has_slices: bool, key: &ServiceKey) -> ReadinessRules {
        // In manifests, no controller creates slices, so their absence means nothing.
        let is_optional = self.slice_policy == SlicePolicy::Optional;
        ReadinessRules {
            without_slices: (is_optional && !has_slices) || self.awaits_slices(key),
            without_selector: is_optional,
            unready_endpoints: self.losses.is_held(key),
        }
    }

    /// Reports whether a service's slices may still arrive: EndpointSlices are not listed yet, or its grace period runs.
    pub fn awaits_slices(&self, key: &ServiceKey) -> bool {
        !self.has_listed_slices || self.slice_waits.contains_key(key)
    }

    /// Starts or ends the grace period ([`SLICE_GRACE`]) in which a Service stays ready although it lacks EndpointSlices.
    ///
    /// The period starts only if `may_wait` is true: the Service is new, or was ready and lacked no slices before this
    /// change. Otherwise, an unready Service would become ready by losing its last slice.
    pub fn update_slice_wait(&mut self, key: &ServiceKey, lacks_slices: bool, may_wait: bool, now: Moment) {
        if !lacks_slices {
            self.end_slice_wait(key);
        } else if may_wait && !self.awaits_slices(key) {
            self.start_slice_wait(key.clone(), now);
        }
    }

    /// Starts the grace period in which a Service stays ready without EndpointSlices.
    pub fn start_slice_wait(&mut self, key: ServiceKey, now: Moment) {
        self.slice_waits.insert(key, now + SLICE_GRACE);
    }

    /// Stops waiting for the EndpointSlices of a Service.
    pub fn end_slice_wait(&mut self, key: &ServiceKey) {
        self.slice_waits.remove(key);
    }

    /// Ends the expired waits for EndpointSlices, and returns their Services.
    pub fn end_expired_waits(&mut self, now: Moment) -> Vec<ServiceKey> {
        self.slice_waits.remove_ended(now)
    }

    /// Returns the next time at which a Service stops counting as ready.
    pub fn next_deadline(&self) -> Option<Moment> {
        [self.slice_waits.next_end(), self.losses.next_deadline()].into_iter().flatten().min()
    }
}
