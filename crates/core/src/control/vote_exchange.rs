//! Exchange of votes between the instances: the identity of this voter, and the reports of all clusters on their way to
//! the vote counter.

use std::collections::HashSet;
use std::sync::Arc;

use tracing::{info, warn};

use super::Action;
use crate::health::electorate_hash;
use crate::health::{OwnVoter, VoteChanges, VoteCounter};
use crate::index::{Object, ObjectKind, Update};
use crate::model::latency::LatencyReport;
use crate::model::votes::{Heartbeat, VoteReport};
use crate::model::{Label, Moment};
use crate::settings::{ClusterConfig, Config, HealthConfig, MajorityConfig, QuorumConfig};

/// Identity under which this instance votes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplicaIdentity {
    /// Name of this instance as a voter. The Lease and ConfigMaps with its health votes are named after it.
    pub name: Arc<str>,
    /// Random number that tells this process's votes from those of earlier processes with the same name. It is not secret.
    pub incarnation: u64,
}

/// Settings of the writer of this instance's votes. It restarts if they change.
#[derive(Debug, Clone, PartialEq)]
pub struct ReporterSettings {
    /// Cluster for which this instance votes.
    pub cluster: ClusterConfig,
    pub majority: MajorityConfig,
    /// Hash of the configured set of clusters that vote on endpoint health.
    pub electorate: u64,
    kubeconfig_digest: Option<u64>,
}

impl ReporterSettings {
    /// Returns the settings for writing this instance's health votes, or `None` if it does not vote.
    pub(super) fn new(config: &Config, health: &HealthConfig) -> Option<ReporterSettings> {
        let QuorumConfig::Majority(majority) = &health.quorum else { return None };
        let cluster = config.cluster(majority.own_cluster?);
        Some(ReporterSettings {
            cluster: cluster.clone(),
            majority: majority.clone(),
            electorate: electorate_hash(&config.voters()),
            kubeconfig_digest: config.kubeconfig_digests.get(&cluster.source).copied(),
        })
    }
}

/// State of this instance as a publisher of votes on endpoint health.
pub struct Reporter {
    pub settings: ReporterSettings,
    pub replica: ReplicaIdentity,
    /// True once this instance has read one of its own heartbeats back from the API server.
    was_read_back: bool,
    /// Another instance writes under the same name.
    has_duplicate: bool,
}

impl Reporter {
    pub fn new(settings: ReporterSettings, replica: ReplicaIdentity) -> Reporter {
        let (cluster, namespace) = (&settings.cluster.name, &settings.majority.namespace);
        info!(%cluster, replica = %replica.name, %namespace, "this instance votes on the health of external addresses");
        Reporter { settings, replica, was_read_back: false, has_duplicate: false }
    }

    pub fn start_action(&self) -> Action {
        Action::StartReporter(Box::new(self.settings.clone()), self.replica.clone())
    }

    pub fn own_voter(&self) -> OwnVoter {
        OwnVoter { cluster: self.settings.cluster.name.clone(), replica: self.replica.name.clone() }
    }

    /// Warns if another instance writes its votes under the same name. The two would overwrite each other's
    /// report, so that neither counts.
    pub fn check_name_conflict(&mut self, cluster: &Label, heartbeat: &Heartbeat) {
        if *cluster != self.settings.cluster.name || heartbeat.replica != self.replica.name {
            return;
        }
        let Some(content) = &heartbeat.content else { return };
        if content.incarnation == self.replica.incarnation {
            self.was_read_back = true;
        } else if self.was_read_back && !std::mem::replace(&mut self.has_duplicate, true) {
            warn!(
                %cluster,
                replica = %self.replica.name,
                "another instance votes under the same name, and neither is counted: set health.replica to a unique name"
            );
        }
    }
}

/// Returns the round-trip times in the heartbeats of an update, each with the name of its replica.
pub fn latency_reports(update: &Update) -> Vec<(Arc<str>, Arc<LatencyReport>)> {
    let objects = match update {
        Update::Apply(object) => std::slice::from_ref(object),
        Update::Reset { objects, .. } => objects,
        Update::Delete(..) => &[],
    };
    let report = |object: &Object| match object {
        Object::Heartbeat(heartbeat) => Some((heartbeat.replica.clone(), heartbeat.latency.clone()?)),
        _ => None,
    };
    objects.iter().filter_map(report).collect()
}

/// Change of one Lease (heartbeat) or vote report in a voter's API server.
#[expect(clippy::large_enum_variant, reason = "nearly all changes have an object")]
pub enum ReportChange {
    Applied(Object),
    Deleted(ObjectKind, Arc<str>),
}

/// Converts an update of a cluster's heartbeats or vote reports into one change per object. For a complete list, the result
/// begins with deletions of the known objects that the list lacks.
pub fn report_changes(vote_counter: &VoteCounter, cluster: &Label, update: Update) -> Vec<ReportChange> {
    let (kind, objects, keep) = match update {
        Update::Apply(object) => return vec![ReportChange::Applied(object)],
        Update::Delete(kind, key) => return vec![ReportChange::Deleted(kind, key.name)],
        Update::Reset { kind, objects, keep } => (kind, objects, keep),
    };
    let listed: HashSet<Arc<str>> =
        objects.iter().map(|object| object.key().name).chain(keep.into_iter().map(|key| key.name)).collect();
    let known = vote_counter.known_objects(cluster).flat_map(|(replica, has_heartbeat, shards)| match kind {
        ObjectKind::Lease if has_heartbeat => vec![replica.clone()],
        ObjectKind::HealthReport => shards.iter().map(|n| VoteReport::name(replica, *n).into()).collect(),
        _ => Vec::new(),
    });
    let deleted = known.filter(|name| !listed.contains(name)).map(|name| ReportChange::Deleted(kind, name));
    deleted.chain(objects.into_iter().map(ReportChange::Applied)).collect()
}

/// Applies a changed heartbeat or vote report to the vote counter. The votes count for `cluster`, where the object was
/// read, even if the object itself names another cluster.
pub fn apply_change(vote_counter: &mut VoteCounter, cluster: &Label, change: ReportChange, now: Moment) -> VoteChanges {
    match change {
        ReportChange::Applied(Object::Heartbeat(heartbeat)) => vote_counter.apply_heartbeat(cluster, heartbeat, now),
        ReportChange::Applied(Object::Report(report)) => vote_counter.apply_report(cluster, report, now),
        ReportChange::Deleted(ObjectKind::Lease, name) => vote_counter.remove_heartbeat(cluster, &name, now),
        ReportChange::Deleted(ObjectKind::HealthReport, name) => match VoteReport::parse_name(&name) {
            Some((replica, shard)) => vote_counter.remove_report(cluster, replica, shard, now),
            None => VoteChanges::default(),
        },
        ReportChange::Applied(_) | ReportChange::Deleted(..) => VoteChanges::default(),
    }
}
