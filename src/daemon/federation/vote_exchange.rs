//! Exchange of votes between the instances: publishes this instance's votes, and passes the reports of all
//! clusters to the vote counter.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use signpost_core::health::{OwnVoter, Vote, VoteChanges, VoteCounter};
use signpost_core::index::{Object, ObjectKind, Update};
use signpost_core::model::votes::{Heartbeat, ProbedEndpoint, VoteReport};
use signpost_core::model::{Label, Moment};
use signpost_core::settings::{ClusterConfig, Config, HealthConfig, MajorityConfig, QuorumConfig};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tracing::{info, warn};

use crate::metrics::OwnReportSample;
use crate::source::kube::{ReporterConfig, VoteUpdate, WriteCounters, write_reports};

/// Handle of the task that writes this instance's votes to the API server. Dropping it stops the task.
pub struct ReporterHandle {
    cluster: ClusterConfig,
    /// Digest of the cluster's kubeconfig when the task started.
    kubeconfig_digest: Option<u64>,
    majority: MajorityConfig,
    /// Hash of the configured voters.
    electorate: u64,
    replica: Arc<str>,
    incarnation: u64,
    updates: mpsc::UnboundedSender<VoteUpdate>,
    task: Option<JoinHandle<()>>,
    writes: Arc<WriteCounters>,
    /// A heartbeat of this instance was read from the API server.
    was_read_back: bool,
    /// Another instance writes under the same name.
    has_duplicate: bool,
}

impl ReporterHandle {
    /// Starts the task. Returns `None` if this instance does not vote. `seed` is a new random number for each
    /// start.
    pub fn start(
        config: &Config,
        health: &HealthConfig,
        vote_counter: Option<&VoteCounter>,
        seed: u64,
    ) -> Option<ReporterHandle> {
        let (cluster, majority) = voting_cluster(config, health)?;
        let electorate = vote_counter?.electorate();
        let (mut reporter, received_updates) = ReporterHandle::new(cluster, majority, electorate, seed);
        reporter.kubeconfig_digest = config.kubeconfig_digests.get(&cluster.source).copied();
        info!(cluster = %cluster.name, replica = %reporter.replica, namespace = %majority.namespace, "this instance votes on the health of external addresses");
        let (replica, pod_uid) = replica_name(majority);
        let reporter_config = ReporterConfig {
            cluster: cluster.clone(),
            namespace: majority.namespace.clone(),
            replica,
            pod_uid,
            electorate,
            incarnation: seed,
            writes: reporter.writes.clone(),
        };
        reporter.task = Some(tokio::spawn(write_reports(reporter_config, received_updates)));
        Some(reporter)
    }

    /// Creates a handle without a task, and the channel from which the task will receive its updates.
    fn new(
        cluster: &ClusterConfig,
        majority: &MajorityConfig,
        electorate: u64,
        incarnation: u64,
    ) -> (ReporterHandle, mpsc::UnboundedReceiver<VoteUpdate>) {
        let (updates, received_updates) = mpsc::unbounded_channel();
        let reporter = ReporterHandle {
            cluster: cluster.clone(),
            kubeconfig_digest: None,
            majority: majority.clone(),
            electorate,
            replica: replica_name(majority).0.into(),
            incarnation,
            updates,
            task: None,
            writes: Arc::default(),
            was_read_back: false,
            has_duplicate: false,
        };
        (reporter, received_updates)
    }

    /// Reports whether the task that writes this instance's votes can continue with a new configuration.
    pub fn can_continue(&self, config: &Config, health: &HealthConfig, vote_counter: Option<&VoteCounter>) -> bool {
        voting_cluster(config, health) == Some((&self.cluster, &self.majority))
            && config.kubeconfig_digests.get(&self.cluster.source).copied() == self.kubeconfig_digest
            && vote_counter.is_some_and(|vote_counter| vote_counter.electorate() == self.electorate)
    }

    /// Publishes a changed vote.
    pub fn send_vote(&self, endpoint: &ProbedEndpoint, vote: Vote) {
        let up = match vote {
            Vote::Up => Some(true),
            Vote::Down => Some(false),
            Vote::Abstain => None,
        };
        // The task only ends together with this handle.
        let _ = self.updates.send(VoteUpdate::Vote(endpoint.clone(), up));
    }

    /// Requests that the task writes the whole vote report again.
    pub fn rewrite_report(&self) {
        info!(cluster = %self.cluster.name, "the API server returned other votes than this instance wrote, writing them again");
        let _ = self.updates.send(VoteUpdate::Republish);
    }

    /// Waits until the task panics, and continues the panic. Otherwise, this instance would keep its last
    /// votes forever.
    pub async fn wait_for_panic<T>(&mut self) -> T {
        propagate_panic(&mut self.task).await
    }

    pub fn sample(&self, vote_counter: &VoteCounter) -> OwnReportSample {
        OwnReportSample {
            is_counted: vote_counter.check_replica(&self.cluster.name, &self.replica).is_ok(),
            lease_writes: self.writes.leases.load(Relaxed),
            report_writes: self.writes.reports.load(Relaxed),
            failed_writes: self.writes.failed.load(Relaxed),
            rejected_objects: 0,
        }
    }

    /// Warns if another instance writes its votes under the same name. The two would overwrite each other's
    /// report, so that neither counts.
    pub fn check_name_conflict(&mut self, cluster: &Label, heartbeat: &Heartbeat) {
        if *cluster != self.cluster.name || heartbeat.replica != self.replica {
            return;
        }
        let Some(content) = &heartbeat.content else { return };
        if content.incarnation == self.incarnation {
            self.was_read_back = true;
        } else if self.was_read_back && !std::mem::replace(&mut self.has_duplicate, true) {
            warn!(
                %cluster,
                replica = %self.replica,
                "another instance votes under the same name, and neither is counted: set health.replica to a unique name"
            );
        }
    }
}

/// Waits for a task that only ends by itself if it panics, and continues the panic. Never returns.
pub async fn propagate_panic<T>(task: &mut Option<JoinHandle<()>>) -> T {
    if let Some(running) = task {
        let result = running.await;
        *task = None;
        if let Err(error) = result
            && error.is_panic()
        {
            std::panic::resume_unwind(error.into_panic());
        }
    }
    std::future::pending().await
}

/// Returns the name of the Kubernetes objects that contain this instance's votes, and the UID of its Pod if
/// the Pod has that name.
fn replica_name(majority: &MajorityConfig) -> (String, Option<String>) {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let pod = variable("POD_NAME");
    let host_name = || rustix::system::uname().nodename().to_string_lossy().into_owned();
    let name = majority.replica.clone().or_else(|| pod.clone()).unwrap_or_else(host_name);
    // Host names may contain characters that names of Kubernetes objects must not contain.
    let allowed = |c: char| if c.is_ascii_lowercase() || c.is_ascii_digit() || c == '.' { c } else { '-' };
    let valid: String = name.to_ascii_lowercase().chars().map(allowed).take(200).collect();
    let valid = valid.trim_matches(['-', '.']);
    let owner = variable("POD_UID").filter(|_| pod.as_ref() == Some(&name));
    (if valid.is_empty() { "signpost".to_owned() } else { valid.to_owned() }, owner)
}

/// Returns the identity of this instance as a voter, or `None` if it does not vote.
pub fn own_voter(config: &Config, health: &HealthConfig) -> Option<OwnVoter> {
    let (cluster, majority) = voting_cluster(config, health)?;
    Some(OwnVoter { cluster: cluster.name.clone(), replica: replica_name(majority).0.into() })
}

/// Returns the cluster for which this instance votes, with the settings for voting.
fn voting_cluster<'c>(config: &'c Config, health: &'c HealthConfig) -> Option<(&'c ClusterConfig, &'c MajorityConfig)> {
    match &health.quorum {
        QuorumConfig::Local => None,
        QuorumConfig::Majority(majority) => majority.own_cluster.map(|id| (config.cluster(id), majority)),
    }
}

/// Change of one Lease (heartbeat) or vote report in a voter's API server.
pub enum ReportChange {
    Applied(Object),
    Deleted(ObjectKind, Arc<str>),
}

/// Splits an update into changes of single objects. Known objects that a complete list does not contain are
/// deleted first.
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

/// Passes a change to the vote counter. It counts as a change of the votes of `cluster`, whatever cluster the
/// object names.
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

#[cfg(test)]
impl ReporterHandle {
    /// Creates a handle without a task. The test receives the updates instead.
    pub fn without_task(
        config: &Config,
        health: &HealthConfig,
        electorate: u64,
    ) -> Option<(ReporterHandle, mpsc::UnboundedReceiver<VoteUpdate>)> {
        let (cluster, majority) = voting_cluster(config, health)?;
        Some(ReporterHandle::new(cluster, majority, electorate, 1))
    }
}
