//! Conditions of a Namespace that explain its [layout](NamespaceLayout).

use serde_json::Value;

use super::conditions::{StatusCondition, StatusConditions, join};
use crate::layout::{Limit, NamespaceLayout, Obstacle, Survival, Survives};
use crate::model::{ClusterName, Kind, ObjectRef};

/// Condition that shows which clusters a namespace uses, and why.
const PLACED: &str = "signpost.dev/Placed";
/// Condition that shows whether a namespace survives the loss of a cluster.
const SURVIVES: &str = "signpost.dev/SurvivesClusterLoss";

/// Returns the condition `signpost.dev/Placed` from the `status` of a Namespace.
pub fn placed_condition(status: &Value) -> Option<&Value> {
    status["conditions"].as_array()?.iter().find(|condition| condition["type"] == PLACED)
}

pub(super) fn set_conditions(layout: &NamespaceLayout, conditions: &mut StatusConditions) {
    if let Some(condition) = placed(layout) {
        conditions.set(condition);
    }
    let Some(survival) = &layout.survival else { return conditions.remove(SURVIVES) };
    let (status, reason) = match survival.survives {
        Survives::Yes => ("True", "SeveralClusters"),
        Survives::AfterMove => ("True", "AfterMove"),
        Survives::No => ("False", "CannotMove"),
    };
    let message = describe_survival(survival);
    conditions.set(StatusCondition::new(SURVIVES, status, reason, message));
}

/// Returns the sentences that explain why a namespace survives the loss of a cluster, or why not.
pub fn describe_survival(survival: &Survival) -> String {
    if let Some((object, obstacle)) = &survival.obstacle {
        let cause = match obstacle {
            Obstacle::Data if object.kind.is_custom() => "may have data, which cannot move to another cluster",
            Obstacle::Data => "has data, which cannot move to another cluster",
            Obstacle::Policy => "does not have signpost.dev/on-cluster-loss: replace",
            Obstacle::Dependency(key) => &format!("needs {}, which the federation API does not have", short_name(key)),
            Obstacle::BarePod => "is not started a second time; use a Deployment",
            Obstacle::Operator => "has no operator in the other clusters",
            Obstacle::NoMajority => "would not move, because more than half of the clusters would be dead",
            Obstacle::NoCluster => "has no other working cluster to use",
        };
        return format!("{} {cause}.", short_name(object));
    }
    let outcome = if survival.survives == Survives::Yes {
        "Each workload runs in several clusters."
    } else {
        "Its workloads start in another cluster, if the federation's control plane survives."
    };
    match &*join(survival.cron_jobs.iter().map(short_name), ", ") {
        "" => outcome.to_owned(),
        list => format!("{outcome} These stay in a lost cluster, so that they cannot run twice: {list}."),
    }
}

/// Returns the kind and name of an object.
fn short_name(key: &ObjectRef) -> String {
    format!("{} {}", key.kind.name(), key.name)
}

fn list_clusters(clusters: &[ClusterName]) -> String {
    join(clusters.iter().map(ToString::to_string), ", ")
}

/// Returns the condition for a layout, or `None` if the namespace has no clusters.
fn placed(layout: &NamespaceLayout) -> Option<StatusCondition> {
    let home = layout.order.first()?;
    let used: Vec<ClusterName> = layout.used.iter().filter(|name| layout.usable.contains(name)).cloned().collect();
    let used = if used.is_empty() { "no cluster".to_owned() } else { list_clusters(&used) };
    let lost = if layout.usable.contains(home) { "" } else { ", which is lost" };
    let mut message = format!("The namespace uses {used}; its home is {home}{lost}.");
    let mut status = "True";
    let mut reason = "AllClusters";
    if let Some((object, limit)) = &layout.limit {
        reason = "WidthLimited";
        message = format!("{message} {}", describe_limit(object, limit, layout.width));
    }

    // Problems go to the front of the message. The last one determines the reason.
    if !layout.gaps.is_empty() {
        let gaps = layout.gaps.iter().map(|(service, lacking)| {
            format!("Service {} has no endpoints in {}", service.name, list_clusters(lacking))
        });
        status = "False";
        reason = "MissingEndpoints";
        message = format!(
            "{}, where other pods of the namespace run. If these pods need it, select only the clusters that have endpoints, \
             with the annotation signpost.dev/clusters of the Namespace. {message}",
            join(gaps, "; ")
        );
    }
    if let Some((_, target)) = layout.unconfirmed.first() {
        let objects = layout.unconfirmed.iter().filter(|(_, cluster)| cluster == target);
        status = "False";
        reason = "ConfirmationNeeded";
        message = format!(
            "The move to {target} waits, because data does not move: {} would start empty there. To accept this, annotate \
             the Namespace with signpost.dev/start-empty={target}. {message}",
            join(objects.map(|(key, _)| short_name(key)), ", ")
        );
    }
    Some(StatusCondition::new(PLACED, status, reason, message))
}

/// Returns the sentences that explain why `object` limits its namespace to `width` clusters, and how to use more.
fn describe_limit(object: &ObjectRef, limit: &Limit, width: usize) -> String {
    let clusters = if width == 1 { "one cluster".to_owned() } else { format!("{width} clusters") };
    let cause = match limit {
        Limit::Data => "clusters share no data".to_owned(),
        Limit::Replicas => "each cluster needs one of its pods for its Service".to_owned(),
        Limit::Dependency(key) => format!("it needs {key}, which the federation API does not have"),
    };
    let remedy = match limit {
        Limit::Data if object.kind.is_custom() => &format!(
            "add {} to signpost.dev/configuration-kinds if this kind has no data",
            object.kind.qualified_plural()
        ),
        Limit::Data => "move it to another namespace",
        Limit::Replicas if object.kind == Kind::Pod => "replace it by a Deployment",
        Limit::Replicas => "give it more replicas or its autoscaler a higher minimum",
        Limit::Dependency(_) => {
            "create that object (with the annotation signpost.dev/propagate: \"false\" if each member has its own)"
        }
    };
    format!(
        "{} limits it to {clusters}, because {cause}. To use more clusters, {remedy}, or run a separate copy in each \
         cluster with the annotation signpost.dev/spread: each.",
        short_name(object)
    )
}
