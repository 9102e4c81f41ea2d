//! Effect of the loss of a cluster on a namespace.

use serde::{Deserialize, Serialize};

use super::{LayoutCluster, Limit, NamespaceLayout, placement};
use crate::annotations::{OnClusterLoss, Placement};
use crate::federated::FederatedObject;
use crate::model::{Kind, ObjectRef};

/// Effect that the loss of any one cluster would have on a namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Survival {
    pub survives: Survives,
    /// Object that prevents the survival, and the reason.
    pub obstacle: Option<(ObjectRef, Obstacle)>,
    /// CronJobs that stay in a lost cluster.
    pub cron_jobs: Vec<ObjectRef>,
}

/// Answer to whether a namespace survives the loss of a cluster, from the worst to the best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Survives {
    No,
    /// Some workloads run in only one cluster, and the controller would start them in another.
    AfterMove,
    /// Each workload runs in several clusters.
    Yes,
}

impl Survives {
    pub fn as_str(self) -> &'static str {
        match self {
            Survives::No => "no",
            Survives::AfterMove => "after a move",
            Survives::Yes => "yes",
        }
    }
}

/// Reason why an object cannot leave a lost cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// The object is [stateful](Kind::is_stateful).
    Data,
    /// Its `signpost.dev/on-cluster-loss` is not `replace`.
    Policy,
    /// Its pods need this object, which the federation API does not have.
    Dependency(ObjectRef),
    /// It is a Pod without a controller.
    BarePod,
    /// It is a custom resource whose operator runs in no other cluster.
    Operator,
    /// No other working cluster is selected for it.
    NoCluster,
    /// More than half of the clusters would be lost, and then nothing moves.
    NoMajority,
}

/// Returns [`NamespaceLayout::obstacle`]. `limits` are the objects that limit the width.
pub(super) fn obstacle<'a>(
    namespace: &ObjectRef,
    defaults: &Placement,
    objects: &[&FederatedObject],
    mut limits: impl Iterator<Item = (&'a ObjectRef, &'a Limit)>,
) -> Option<(ObjectRef, Obstacle)> {
    let stays = |placement: &Placement| placement.on_cluster_loss.is_some_and(|one| one != OnClusterLoss::Replace);
    if let Some(object) = objects.iter().find(|object| object.is_stateful && !defect!(ClaimsMoved)) {
        return Some((object.key.clone(), Obstacle::Data));
    }
    let mut workloads = objects.iter().filter(|one| one.key.kind.is_workload() && !placement(one).is_explicit());
    let kept = workloads.find(|one| stays(placement(one))).map(|one| &one.key);
    if let Some(key) = kept.or(stays(defaults).then_some(namespace)) {
        return Some((key.clone(), Obstacle::Policy));
    }
    limits.find_map(|(key, limit)| match limit {
        Limit::Dependency(missing) => Some((key.clone(), Obstacle::Dependency(missing.clone()))),
        Limit::Replicas if key.kind == Kind::Pod => Some((key.clone(), Obstacle::BarePod)),
        Limit::Replicas | Limit::Data => None,
    })
}

impl NamespaceLayout {
    /// Returns [`NamespaceLayout::survival`].
    pub(super) fn find_survival(&self, objects: &[&FederatedObject], clusters: &[LayoutCluster]) -> Option<Survival> {
        let running = objects.iter().filter(|one| match one.key.kind {
            Kind::CronJob => true,
            Kind::Pod => !one.pod_labels.is_empty(),
            kind => {
                one.is_stateful
                    || kind.is_workload() && (one.replicas != Some(0) || self.autoscaled.contains_key(&one.key))
            }
        });
        let (cron_jobs, others): (Vec<_>, Vec<_>) = running
            .map(|object| (&object.key, self.survival_of(object, clusters)))
            .partition(|(key, result)| key.kind == Kind::CronJob && result.is_err());
        // An application keeps serving without its CronJobs.
        let decisive = if others.is_empty() { &cron_jobs } else { &others };
        let (_, worst) = decisive.iter().min_by_key(|(_, result)| result.as_ref().ok())?;
        Some(Survival {
            survives: worst.clone().unwrap_or(Survives::No),
            obstacle: worst.clone().err(),
            cron_jobs: cron_jobs.iter().map(|(key, _)| (*key).clone()).collect(),
        })
    }

    fn survival_of(
        &self,
        object: &FederatedObject,
        clusters: &[LayoutCluster],
    ) -> Result<Survives, (ObjectRef, Obstacle)> {
        let kind = object.key.kind;
        let assignment = self.assign(object, clusters.iter().copied());
        let working = || clusters.iter().filter(|cluster| !cluster.is_lost);
        let with_pods = assignment.clusters_with_pods(object);
        let count = working().filter(|cluster| with_pods.contains(&cluster.name)).count();
        if count > 1 {
            return Ok(Survives::Yes);
        }
        let prevented_by = |obstacle| Err((object.key.clone(), obstacle));
        let others = || working().filter(|one| !with_pods.contains(&one.name) && assignment.maintains(one.name));
        let is_replaced = assignment.on_cluster_loss == OnClusterLoss::Replace;
        let policy = placement(object).on_cluster_loss.or(self.defaults.on_cluster_loss);
        match &self.obstacle {
            _ if object.is_stateful => prevented_by(Obstacle::Data),
            _ if kind == Kind::Pod => prevented_by(Obstacle::BarePod),
            _ if others().next().is_none() => prevented_by(Obstacle::NoCluster),
            _ if (working().count() - 1) * 2 < clusters.len() => prevented_by(Obstacle::NoMajority),
            _ if is_replaced && others().any(|cluster| assignment.contains(cluster.name)) => Ok(Survives::AfterMove),
            Some(obstacle) => Err(obstacle.clone()),
            None if !is_replaced || kind == Kind::CronJob && policy.is_none() => prevented_by(Obstacle::Policy),
            None => match others().map(|cluster| cluster.unserved).min().flatten() {
                Some(resource) => Err((resource.clone(), Obstacle::Operator)),
                None => Ok(Survives::AfterMove),
            },
        }
    }
}
