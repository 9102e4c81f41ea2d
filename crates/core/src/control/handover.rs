//! State that snapshots do not contain. A successor process needs it to give the same answers as its predecessor.
//!
//! All times are relative, because each process counts its [`Moment`](crate::model::Moment)s from its own start.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::ResolvedAddresses;
use super::load_reports::ReceivedReport;
use crate::health::HealthMemory;
use crate::index::GraceMemory;
use crate::load::LoadMemory;
use crate::model::Label;
use crate::model::latency::LatencyReport;

/// State that an upgrade passes to the new process besides objects and directives, such as health and loads. Missing and
/// unknown fields are accepted, because the two processes can have different versions.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ControlMemory {
    pub(super) clusters: BTreeMap<Label, ClusterMemory>,
    /// IPv4 and IPv6 addresses of the hostnames of load balancers.
    pub(super) hostnames: BTreeMap<String, [ResolvedAddresses; 2]>,
    pub(super) health: HealthMemory,
    /// Round-trip times from each cluster.
    pub(super) latency: BTreeMap<Label, LatencyReport>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ClusterMemory {
    /// Time of the cluster's snapshot on disk, if answers still use objects that were restored from it.
    pub(super) snapshot_time: Option<Timestamp>,
    /// Time left until the cluster counts as unresponsive, unless its API server sends something before.
    pub(super) unresponsive_in: Duration,
    /// Time left to wait for the cluster's first sync. Afterwards, names that no synced cluster has get NXDOMAIN, even
    /// though this cluster might have them.
    pub(super) absent_in: Duration,
    pub(super) grace: GraceMemory,
    pub(super) loads: Vec<LoadMemory>,
    pub(super) load_reports: Vec<ReceivedReport>,
}

impl ControlMemory {
    /// Removes the state of a cluster. The new process of an upgrade calls it if it cannot use the old process's objects.
    pub fn forget(&mut self, cluster: &Label) {
        self.clusters.remove(cluster);
    }
}
