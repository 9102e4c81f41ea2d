//! Mass loss of readiness: if most services of a cluster become unready at once, they still count as ready. The
//! caller then lists the cluster behind all others, and probes decide which of its addresses are down.
//!
//! A control plane that receives no heartbeats from its nodes marks all their pods as not ready within about
//! 40 s, although the pods may still serve.
//!
//! Rules for the services of one cluster, including those that it does not export:
//!
//! * A service is *lost* if its last ready endpoint becomes unready and stays in the EndpointSlice. If the
//!   endpoints disappear, the service was scaled down or deleted, which is no mistake of the control plane.
//! * A mass loss begins when at least [`MIN_MASS_LOSS`] services were lost within [`WINDOW`] and outnumber the
//!   ready ones. All services that were lost within [`MAX_START`] or are lost later are *held*: they count as ready.
//! * A held service is released when it has a ready endpoint or no endpoint at all, and after [`MAX_HOLD`].
//! * The mass loss ends when the held services no longer outnumber the ready ones. It releases all of them.

use std::mem;
use std::time::Duration;

use super::grace::GracePeriods;
use super::stored::EndpointState;
use crate::model::{Moment, ServiceKey};

/// Time for which a service that became unready counts towards a mass loss (most services unready at once). Kubernetes
/// needs about 40 s to notice lost nodes, and notices all of them within less than 20 s of each other.
const WINDOW: Duration = Duration::from_secs(60);
/// Look-back period for a mass loss (most services unready at once). Services that became unready this long before the loss
/// was detected also count as ready. Kubernetes needs minutes to mark all pods of a large cluster as unready.
const MAX_START: Duration = Duration::from_secs(600);
/// Minimum number of services that must become unready at once before Signpost distrusts this and still treats them as
/// ready. In a small cluster, one faulty release can make most services unready.
const MIN_MASS_LOSS: usize = 10;
/// Maximum time for which services still count as ready after most of a cluster's services became unready at once. Without
/// probes, nothing else would remove a cluster whose nodes are really gone.
const MAX_HOLD: Duration = Duration::from_secs(3_600);

/// Detector for most services of one cluster becoming unready at once. See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct ReadinessLosses {
    /// Number of services with a ready endpoint.
    ready_count: usize,
    /// Services that lost their last ready endpoint within the last [`WINDOW`], and that count as unready.
    recent: LostServices,
    /// Services that became unready between [`WINDOW`] and [`MAX_START`] ago, and that count as unready.
    earlier: LostServices,
    /// Unready services that still count as ready, because most services became unready at once; otherwise empty.
    held: LostServices,
}

/// Set of services that became unready. Each is stored with a deadline: the time it became unready plus [`MAX_HOLD`]. A
/// deadline is used because a [`Moment`] cannot express a time before the start of this process.
type LostServices = GracePeriods<ServiceKey>;

/// Unready services that start (`held`) or stop (`released`) counting as ready because of a mass loss of readiness.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct HoldChanges {
    pub held: Vec<ServiceKey>,
    pub released: Vec<ServiceKey>,
}

impl ReadinessLosses {
    /// Records a change of a service's endpoints. Becoming unready counts only if `visible` (the cluster is synced).
    pub fn record(
        &mut self,
        key: &ServiceKey,
        before: EndpointState,
        after: EndpointState,
        visible: bool,
        now: Moment,
    ) {
        if before == after {
            return;
        }
        self.ready_count += usize::from(after == EndpointState::Ready);
        self.ready_count -= usize::from(before == EndpointState::Ready);
        match (before, after) {
            (EndpointState::Ready, EndpointState::Unready) if visible => {
                // During a mass loss, further lost services are held at once.
                if self.held.is_empty() {
                    self.recent.insert(key.clone(), now + MAX_HOLD);
                } else {
                    self.held.insert(key.clone(), now + MAX_HOLD);
                }
                self.earlier.remove(key);
            }
            (_, EndpointState::Unready) => {}
            (_, EndpointState::Ready | EndpointState::NoEndpoint) => {
                self.recent.remove(key);
                self.earlier.remove(key);
                self.held.remove(key);
            }
        }
    }

    /// Detects the start and end of a mass loss (most services unready at once), during which unready services count as
    /// ready. Returns the services for which this changes. Call it after each update of the cluster.
    pub fn update(&mut self, now: Moment) -> HoldChanges {
        for key in remove_older_than(&mut self.recent, WINDOW, now) {
            self.earlier.insert(key, now + MAX_HOLD);
        }
        remove_older_than(&mut self.earlier, MAX_START, now);
        let mut changes = HoldChanges { held: Vec::new(), released: remove_older_than(&mut self.held, MAX_HOLD, now) };

        // The mass loss ends when the held services no longer outnumber the ready ones.
        if !self.held.is_empty() && self.held.len() <= self.ready_count {
            changes.released.extend(self.held.keys().cloned());
            // They still count towards another mass loss.
            self.recent = mem::take(&mut self.held);
            remove_older_than(&mut self.recent, WINDOW, now);
        }

        // A mass loss begins when many services were lost recently, and they outnumber the ready ones.
        if self.held.is_empty() && self.recent.len() >= MIN_MASS_LOSS && self.recent.len() > self.ready_count {
            self.held = mem::take(&mut self.recent);
            for key in mem::take(&mut self.earlier).keys() {
                self.held.insert(key.clone(), now + MAX_HOLD);
            }
            changes.held.extend(self.held.keys().cloned());
        }
        changes
    }

    pub fn is_held(&self, key: &ServiceKey) -> bool {
        self.held.contains_key(key)
    }

    /// Returns the number of unready services that count as ready. It is 0 unless most services became unready at once.
    pub fn held_count(&self) -> usize {
        self.held.len()
    }

    /// Returns the next time at which an unready service stops counting as ready, because `MAX_HOLD` has passed.
    pub fn next_deadline(&self) -> Option<Moment> {
        self.held.next_end()
    }
}

/// Removes and returns the services that became unready at least `age` ago.
fn remove_older_than(lost: &mut LostServices, age: Duration, now: Moment) -> Vec<ServiceKey> {
    lost.remove_ended(now + MAX_HOLD.saturating_sub(age))
}
