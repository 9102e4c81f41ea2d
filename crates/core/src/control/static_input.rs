//! Shortcuts for drivers whose input does not change: commands without a server, and test cases. They perform no actions.

use super::{Control, Event};
use crate::index::{Object, ObjectKind, Update};
use crate::model::ClusterId;

impl Control {
    /// Replaces all objects of a cluster with the first lists of its source.
    pub fn set_objects(&mut self, cluster: ClusterId, mut objects: Vec<Object>) {
        let mut kinds = self.config().cluster(cluster).kinds();
        // EndpointSlices come first, because Services without them are held back.
        kinds.sort_by_key(|kind| *kind != ObjectKind::EndpointSlice);
        for kind in kinds {
            let objects = objects.extract_if(.., |object| object.kind() == kind).collect();
            self.handle(self.now, Event::ClusterUpdate(cluster, Update::Reset { kind, objects, keep: Vec::new() }));
        }
    }

    /// Compiles all changes. Loads get their final effect at once, as if they had been constant for a long time.
    pub fn settle(&mut self) {
        // Compilation finds the loads in annotations.
        self.compile_all();
        let changed = self.overrides.loads.converge(self.now);
        self.apply_shedding_changes(changed);
        self.compile_all();
    }
}

/// Shortcuts for test cases. They set state directly that would otherwise need a long series of events.
#[cfg(any(test, feature = "test-support"))]
impl Control {
    /// Sets the verdict on an address for all services that are compiled from now on.
    pub fn assume_health(&mut self, address: std::net::IpAddr, health: crate::health::Health) {
        self.overrides.assumed_health.insert(address, health);
    }

    /// Replaces the limits for vote reports, so that small reports can exceed them.
    #[cfg(test)]
    pub fn set_report_limits(&mut self, limits: crate::health::ReportLimits) {
        let health = self.overrides.health.as_mut().expect("the configuration has health checks");
        health.tracker_mut().update_votes(self.now, |vote_counter| {
            *vote_counter = vote_counter.clone().with_limits(limits);
            Default::default()
        });
    }

    /// Ranks a cluster as after a mass loss of readiness.
    pub fn assume_mass_unready(&mut self, cluster: ClusterId) {
        self.publisher.set_mass_unready(cluster, true);
    }
}
