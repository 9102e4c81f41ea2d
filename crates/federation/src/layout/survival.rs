//! Effect of the loss of a cluster on a namespace.

use serde::{Deserialize, Serialize};

use super::{LayoutCluster, Limit, NamespaceLayout, WidthLimit, placement};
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
pub(super) fn obstacle(
    namespace: &ObjectRef,
    defaults: &Placement,
    objects: &[&FederatedObject],
    limits: &[WidthLimit],
) -> Option<(ObjectRef, Obstacle)> {
    if let Some(object) = objects.iter().find(|object| object.is_stateful && !defect!(ClaimsMoved)) {
        return Some((object.key.clone(), Obstacle::Data));
    }
    let mut workloads =
        objects.iter().filter(|object| object.key.kind.is_workload() && !placement(object).is_explicit());
    if let Some(workload) = workloads.find(|workload| forbids_replacement(placement(workload))) {
        return Some((workload.key.clone(), Obstacle::Policy));
    }
    if forbids_replacement(defaults) {
        return Some((namespace.clone(), Obstacle::Policy));
    }
    limits.iter().find_map(|limit| match &limit.reason {
        Limit::Dependency(missing) => Some((limit.object.clone(), Obstacle::Dependency(missing.clone()))),
        Limit::Replicas if limit.object.kind == Kind::Pod => Some((limit.object.clone(), Obstacle::BarePod)),
        Limit::Replicas | Limit::Data => None,
    })
}

/// Reports whether `signpost.dev/on-cluster-loss` is set to a value other than `replace`.
fn forbids_replacement(placement: &Placement) -> bool {
    placement.on_cluster_loss.is_some_and(|policy| policy != OnClusterLoss::Replace)
}

impl NamespaceLayout {
    /// Returns [`NamespaceLayout::survival`].
    pub(super) fn find_survival(&self, objects: &[&FederatedObject], clusters: &[LayoutCluster]) -> Option<Survival> {
        let running = objects.iter().filter(|object| self.is_running(object));
        let (cron_jobs, others): (Vec<_>, Vec<_>) = running
            .map(|object| (&object.key, self.survival_of(object, clusters)))
            .partition(|(key, result)| key.kind == Kind::CronJob && result.is_err());
        // An application keeps serving without its CronJobs.
        let decisive = if others.is_empty() { &cron_jobs } else { &others };
        // An obstacle becomes `None`, which is less than any `Survives`.
        let (_, worst) = decisive.iter().min_by_key(|(_, result)| result.as_ref().ok())?;
        Some(Survival {
            survives: worst.clone().unwrap_or(Survives::No),
            obstacle: worst.clone().err(),
            cron_jobs: cron_jobs.iter().map(|(key, _)| (*key).clone()).collect(),
        })
    }

    /// Reports whether the loss of a cluster matters for `object`, because it keeps pods running or has data.
    fn is_running(&self, object: &FederatedObject) -> bool {
        match object.key.kind {
            Kind::CronJob => true,
            Kind::Pod => !object.pod_labels.is_empty(),
            kind if kind.is_workload() && !object.is_stateful => {
                object.replicas != Some(0) || self.autoscaled.contains_key(&object.key)
            }
            _ => object.is_stateful,
        }
    }

    /// Returns how `object` survives the loss of a cluster, or else the object that prevents this and the reason.
    fn survival_of(
        &self,
        object: &FederatedObject,
        clusters: &[LayoutCluster],
    ) -> Result<Survives, (ObjectRef, Obstacle)> {
        let key = &object.key;
        let assignment = self.assign(object, clusters.iter().copied());
        let with_pods = assignment.clusters_with_pods(object);
        let working: Vec<&LayoutCluster> = clusters.iter().filter(|cluster| !cluster.is_lost).collect();
        if working.iter().filter(|cluster| with_pods.contains(&cluster.name)).count() > 1 {
            return Ok(Survives::Yes);
        }

        // The object runs in at most one cluster, so it would have to move.
        if object.is_stateful {
            return Err((key.clone(), Obstacle::Data));
        }
        if key.kind == Kind::Pod {
            return Err((key.clone(), Obstacle::BarePod));
        }
        let mut targets = working.clone();
        targets.retain(|cluster| !with_pods.contains(&cluster.name) && assignment.maintains(cluster.name));
        if targets.is_empty() {
            return Err((key.clone(), Obstacle::NoCluster));
        }
        if (working.len() - 1) * 2 < clusters.len() {
            return Err((key.clone(), Obstacle::NoMajority));
        }

        // Replicas can move among the clusters that have a copy, even if the namespace as a whole cannot move.
        let is_replaced = assignment.on_cluster_loss == OnClusterLoss::Replace;
        if is_replaced && targets.iter().any(|cluster| assignment.contains(cluster.name)) {
            return Ok(Survives::AfterMove);
        }
        if let Some(obstacle) = &self.obstacle {
            return Err(obstacle.clone());
        }
        // A CronJob moves only with an explicit `replace`.
        let policy = placement(object).on_cluster_loss.or(self.defaults.on_cluster_loss);
        if !is_replaced || key.kind == Kind::CronJob && policy.is_none() {
            return Err((key.clone(), Obstacle::Policy));
        }
        // The minimum is `None` if any target has all operators.
        match targets.iter().map(|cluster| cluster.unserved).min().flatten() {
            Some(resource) => Err((resource.clone(), Obstacle::Operator)),
            None => Ok(Survives::AfterMove),
        }
    }
}
