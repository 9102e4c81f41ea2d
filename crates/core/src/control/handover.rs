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

/// State of [`Control`](super::Control) besides objects and directives. Missing and unknown fields are accepted, because the two
/// processes can have different versions.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ControlMemory {
    pub(super) clusters: BTreeMap<Label, ClusterMemory>,
    /// IPv4 and IPv6 addresses of the hostnames of load balancers.
    pub(super) hostnames: BTreeMap<String, [ResolvedAddresses; 2]>,
    pub(super) health: HealthMemory,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ClusterMemory {
    /// Time of the snapshot on disk, if its objects are still in use.
    pub(super) snapshot_time: Option<Timestamp>,
    /// Time until the cluster is unresponsive, unless there is another contact.
    pub(super) unresponsive_in: Duration,
    /// Time until names that only this cluster may have are NXDOMAIN, unless it is synced.
    pub(super) absent_in: Duration,
    pub(super) grace: GraceMemory,
    pub(super) loads: Vec<LoadMemory>,
    pub(super) load_reports: Vec<ReceivedReport>,
}

impl ControlMemory {
    /// Removes the state of a cluster whose objects the successor does not take over.
    pub fn forget(&mut self, cluster: &Label) {
        self.clusters.remove(cluster);
    }
}
