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

use serde::{Deserialize, Serialize};

use super::grace::{GracePeriods, RemainingTimes};
use super::stored::EndpointState;
use crate::model::{Moment, ServiceKey};

/// Time for which a lost service counts towards a mass loss. Kubernetes needs about 40 s to notice that nodes are
/// lost, and the moments at which it notices each one differ by less than 20 s.
const WINDOW: Duration = Duration::from_secs(60);
/// Time before a mass loss in which lost services are held, too. In a large cluster, Kubernetes needs minutes to mark
/// all pods as not ready, because its controllers send at most 20 requests per second by default.
const MAX_START: Duration = Duration::from_secs(600);
/// Smallest number of lost services that can be a mass loss. In a small cluster, one faulty release can make most
/// services unready.
const MIN_MASS_LOSS: usize = 10;
/// Maximum time for which an unready service counts as ready. Without probes, nothing else would remove a cluster
/// whose nodes are really gone.
const MAX_HOLD: Duration = Duration::from_secs(3_600);

/// Lost services of one cluster. See the [module documentation](self).
#[derive(Debug, Default)]
pub(super) struct ReadinessLosses {
    /// Number of services with a ready endpoint.
    ready_count: usize,
    /// Services lost within the last [`WINDOW`] that count as unready.
    recent: LostServices,
    /// Services lost earlier, within the last [`MAX_START`], that count as unready.
    earlier: LostServices,
    /// Services that count as ready although they are lost; empty if there is no mass loss.
    held: LostServices,
}

/// Lost services, each with the time of its loss plus [`MAX_HOLD`]. The loss itself can precede the start of this
/// process, which a [`Moment`] cannot express.
type LostServices = GracePeriods<ServiceKey>;

/// Lost services for the next process, each with the time until [`MAX_HOLD`] after its loss.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ReadinessMemory {
    recent: RemainingTimes<ServiceKey>,
    earlier: RemainingTimes<ServiceKey>,
    held: RemainingTimes<ServiceKey>,
}

/// Services whose effective readiness changes, because a mass loss begins, ends or has lasted for too long.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct HoldChanges {
    pub held: Vec<ServiceKey>,
    pub released: Vec<ServiceKey>,
}

impl ReadinessLosses {
    /// Records a change of a service's endpoints. A service can be lost only if it is `visible`: its cluster is synced.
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
                let lost = if self.held.is_empty() { &mut self.recent } else { &mut self.held };
                lost.insert(key.clone(), now + MAX_HOLD);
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

    /// Applies the rules for the start and the end of a mass loss. Call it after each update.
    pub fn update(&mut self, now: Moment) -> HoldChanges {
        for key in remove_older_than(&mut self.recent, WINDOW, now) {
            self.earlier.insert(key, now + MAX_HOLD);
        }
        remove_older_than(&mut self.earlier, MAX_START, now);
        let mut changes = HoldChanges { held: Vec::new(), released: remove_older_than(&mut self.held, MAX_HOLD, now) };
        if !self.held.is_empty() && self.held.len() <= self.ready_count {
            changes.released.extend(self.held.keys().cloned());
            // They still count towards another mass loss.
            self.recent = mem::take(&mut self.held);
            remove_older_than(&mut self.recent, WINDOW, now);
        }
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

    /// Returns the number of held services, which is 0 unless there is a mass loss.
    pub fn held_count(&self) -> usize {
        self.held.len()
    }

    /// Returns the time at which the next held service is released.
    pub fn next_deadline(&self) -> Option<Moment> {
        self.held.next_end()
    }

    pub fn memory(&self, now: Moment) -> ReadinessMemory {
        let [recent, earlier, held] = [&self.recent, &self.earlier, &self.held].map(|lost| lost.remaining_times(now));
        ReadinessMemory { recent, earlier, held }
    }

    /// Adds the lost services of an earlier process. Returns those that are held.
    pub fn restore(&mut self, memory: ReadinessMemory, now: Moment) -> Vec<ServiceKey> {
        let ReadinessMemory { recent, earlier, held } = memory;
        for (lost, list) in [(&mut self.recent, recent), (&mut self.earlier, earlier), (&mut self.held, held)] {
            list.into_iter().for_each(|(key, remaining)| lost.insert(key, now + remaining));
        }
        self.held.keys().cloned().collect()
    }
}

/// Removes and returns the services that were lost at least `age` ago.
fn remove_older_than(lost: &mut LostServices, age: Duration, now: Moment) -> Vec<ServiceKey> {
    lost.remove_ended(now + MAX_HOLD.saturating_sub(age))
}
