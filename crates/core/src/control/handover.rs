//! State that snapshots do not contain. A successor process needs it to give the same answers as its predecessor.
//!
//! All times are relative, because each process counts its [`Moment`]s from its own start.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::load_reports::ReceivedReport;
use super::{Action, Control, ResolvedAddresses};
use crate::health::HealthMemory;
use crate::index::{GraceMemory, Object, ObjectKey, Update};
use crate::load::LoadMemory;
use crate::model::{ClusterId, Label, Moment};

/// State of [`Control`] besides objects and directives. Missing and unknown fields are accepted, because the two
/// processes can have different versions.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ControlMemory {
    clusters: BTreeMap<Label, ClusterMemory>,
    /// IPv4 and IPv6 addresses of the hostnames of load balancers.
    hostnames: BTreeMap<String, [ResolvedAddresses; 2]>,
    health: HealthMemory,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ClusterMemory {
    /// Time of the snapshot on disk, if its objects are still in use.
    snapshot_time: Option<Timestamp>,
    /// Time until the cluster is unresponsive, unless there is another contact.
    unresponsive_in: Duration,
    /// Time until names that only this cluster may have are NXDOMAIN, unless it is synced.
    absent_in: Duration,
    grace: GraceMemory,
    loads: Vec<LoadMemory>,
    load_reports: Vec<ReceivedReport>,
}

impl ControlMemory {
    /// Removes the state of a cluster whose objects the successor does not take over.
    pub fn forget(&mut self, cluster: &Label) {
        self.clusters.remove(cluster);
    }
}

impl Control {
    /// Returns the state for [`Event::HandedOver`](super::Event::HandedOver) in the next process. `last_contact` returns
    /// the value of [`Event::Contact`](super::Event::Contact).
    pub fn memory(&self, last_contact: impl Fn(ClusterId) -> Option<Moment>, now: Moment) -> ControlMemory {
        let cluster_memory = |id: ClusterId| {
            let state = self.cluster(id);
            let limit_end = self.unsynced.limit_end(self.cluster_name(id)).filter(|_| !state.is_late_registration);
            ClusterMemory {
                snapshot_time: state.snapshot_time(),
                unresponsive_in: state.unresponsive_from(last_contact(id)) - now,
                absent_in: limit_end.unwrap_or(now) - now,
                grace: self.index.grace_memory(id, now),
                loads: Vec::new(),
                load_reports: self.overrides.load_reports.received(id),
            }
        };
        let mut clusters: Vec<_> = self.config().clusters_with_ids().map(|(id, _)| cluster_memory(id)).collect();
        self.overrides.loads.memory(now).for_each(|(id, load)| clusters[id.index()].loads.push(load));
        ControlMemory {
            clusters: self.config().cluster_names().into_iter().zip(clusters).collect(),
            hostnames: self.overrides.hostnames.memory(),
            health: self.health_memory(now),
        }
    }

    pub(super) fn take_over(&mut self, memory: ControlMemory) {
        let ControlMemory { clusters, hostnames, health } = memory;
        for (name, memory) in clusters {
            if let Some(cluster) = self.config().find_cluster(&name).map(|(id, _)| id) {
                self.take_over_cluster(cluster, memory);
            }
        }
        let services = self.overrides.hostnames.restore(hostnames);
        self.queue_services(services, None);
        self.check_unsynced_sources();
        // The verdicts need the probes of all addresses, including the resolved ones.
        self.compile_all();
        self.restore_health(health, self.now);
        self.compile_all();
    }

    /// Adds the directives of the predecessor. The next list ends those that were deleted, unless their namespace is gone.
    pub(super) fn inherit_directives(
        &mut self,
        cluster: ClusterId,
        directives: Vec<Object>,
        namespaces: BTreeMap<ObjectKey, Arc<str>>,
    ) {
        if directives.is_empty() {
            return;
        }
        directives.into_iter().for_each(|directive| self.apply_directive(cluster, Update::Apply(directive)));
        self.overrides.directives.restore_namespaces(cluster, namespaces);
        self.actions.push(Action::Relist(cluster));
    }

    fn take_over_cluster(&mut self, cluster: ClusterId, memory: ClusterMemory) {
        let ClusterMemory { snapshot_time, unresponsive_in, absent_in, grace, loads, load_reports } = memory;
        let (now, state) = (self.now, &mut self.clusters[cluster.index()]);
        match snapshot_time {
            Some(written) => state.snapshot_written = written,
            // The objects have arrived in the form of a snapshot, but they are current.
            None => state.restored_kinds.clear(),
        }
        state.contact_deadline = Some(now + unresponsive_in);
        state.apply_to(cluster, &mut self.publisher);
        self.check_responsiveness(cluster, None);
        self.unsynced.set_limit_end(&self.publisher.config().cluster(cluster).name, now + absent_in);
        let services = self.index.restore_grace(cluster, grace, now);
        self.queue_services(services, None);
        self.check_held_readiness(cluster);
        self.overrides.load_reports.restore(cluster, load_reports);
        let subjects = loads.into_iter().map(|load| self.overrides.loads.restore(cluster, load, now)).collect();
        self.apply_shedding_changes(subjects);
    }
}
