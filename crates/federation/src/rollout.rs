//! Rolling updates across clusters.
//!
//! Each member applies `maxUnavailable` to its own replicas. If all members got a broken template at once, each would stop
//! that many pods. A member therefore gets the new template only while the limit also holds for the sum of all members.

use std::cmp::Reverse;

use crate::model::{Json, Kind};

/// Number of pods that a workload's rolling update may make unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    /// Value of `maxUnavailable`.
    limit: u32,
    is_percentage: bool,
    /// True if the update may start additional pods (`maxSurge`).
    has_surge: bool,
}

/// Copy of a workload in one cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RolloutCluster {
    /// Number of pods that the cluster should have.
    pub replicas: u32,
    pub available: u32,
    /// True if the cluster is replacing pods, or has not yet reacted to the latest write.
    pub is_rolling: bool,
    pub template: TemplateState,
}

/// Version of the pod template in one cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TemplateState {
    /// The cluster has the new template, or a request with it is under way.
    #[default]
    New,
    Old,
    /// The cluster has an old template and refuses the new one, so no part of the budget is reserved for it.
    Refused,
}

impl RolloutCluster {
    /// Returns the number of pods that are unavailable now.
    fn missing(&self) -> u32 {
        self.replicas.saturating_sub(self.available)
    }
}

impl Budget {
    /// Reads the budget from a workload's `spec`, in which the API server has set the defaults. Returns `None` if a new
    /// template replaces no pods, only some of them (`partition`), or all at once.
    pub fn read(kind: Kind, spec: &Json<'_>) -> Option<Budget> {
        let strategy = spec.get(if kind == Kind::Deployment { "strategy" } else { "updateStrategy" });
        let limits = strategy.get("rollingUpdate");
        let is_held = spec.get("paused").as_bool() == Some(true) || limits.get("partition").as_u64() > Some(0);
        if !kind.is_workload() || strategy.get("type").as_str() != Some("RollingUpdate") || is_held {
            return None;
        }
        let limit = limits.get("maxUnavailable");
        Some(Budget {
            limit: read_number(limit).unwrap_or(1),
            is_percentage: limit.is_string(),
            has_surge: read_number(limits.get("maxSurge")) > Some(0),
        })
    }

    /// Returns how many of `replicas` pods may be unavailable. The calculation is that of Kubernetes
    /// (pkg/controller/deployment/util, `ResolveFenceposts`).
    pub fn of(self, replicas: u32) -> u32 {
        let limit = if self.is_percentage {
            (u64::from(replicas) * u64::from(self.limit.min(100)) / 100) as u32
        } else {
            self.limit
        };
        // Without an additional or a missing pod, no pod could be replaced.
        let minimum = if self.has_surge { 0 } else { 1 };
        limit.max(minimum).min(replicas)
    }

    /// Reports whether `clusters[index]`, which has an old template, may get the new one now.
    ///
    /// The budget is given out in a fixed order, so two clusters never use the same part of it. Clusters with missing pods
    /// are first, because the new template may be their repair.
    pub fn allows(self, clusters: &[RolloutCluster], index: usize) -> bool {
        let replicas = clusters.iter().map(|cluster| cluster.replicas).fold(0, u32::saturating_add);
        let budget = u64::from(self.of(replicas));
        let mut spent: u64 = clusters.iter().map(|cluster| self.used(cluster)).sum();
        let mut is_under_way =
            clusters.iter().any(|cluster| cluster.template == TemplateState::New && self.used(cluster) > 0);

        let mut waiting: Vec<(usize, &RolloutCluster)> = clusters.iter().enumerate().collect();
        waiting.retain(|(position, cluster)| *position == index || cluster.template == TemplateState::Old);
        waiting.sort_by_key(|(_, cluster)| Reverse(self.used(cluster)));
        for (position, cluster) in waiting {
            let cost = self.worst_case(cluster) - self.used(cluster);
            let stops_no_pod = self.of(cluster.replicas) <= cluster.missing();
            // Pods that were missing before the rollout must not prevent its start.
            let is_allowed = stops_no_pod || spent + cost <= budget || !is_under_way;
            if position == index {
                return is_allowed || defect!(BudgetPerCluster);
            }
            if is_allowed {
                spent += cost;
                is_under_way |= self.worst_case(cluster) > 0;
            }
        }
        unreachable!("the list contains `index`")
    }

    /// Returns the greatest number of pods that are unavailable in `cluster` during its rolling update.
    fn worst_case(self, cluster: &RolloutCluster) -> u64 {
        u64::from(self.of(cluster.replicas).max(cluster.missing()))
    }

    /// Returns the part of the budget that `cluster` uses now.
    fn used(self, cluster: &RolloutCluster) -> u64 {
        if cluster.is_rolling { self.worst_case(cluster) } else { u64::from(cluster.missing()) }
    }
}

/// Returns the number in a value such as `2` or `"25%"`.
fn read_number(value: &Json<'_>) -> Option<u32> {
    match value.as_str() {
        Some(text) => text.trim_end_matches('%').parse().ok(),
        None => value.as_u64()?.try_into().ok(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::model::IntoJson;

    fn budget(unavailable: Value, surge: Value) -> Budget {
        let limits = json!({"maxUnavailable": unavailable, "maxSurge": surge});
        let spec = json!({"strategy": {"type": "RollingUpdate", "rollingUpdate": limits}});
        Budget::read(Kind::Deployment, &(&spec).into_json()).unwrap()
    }

    /// Parses a text such as `rolling 1/2`: the state, and the available and the desired pods.
    fn cluster(text: &str) -> RolloutCluster {
        let (state, pods) = text.split_once(' ').unwrap();
        let (available, replicas) = pods.split_once('/').unwrap();
        let template = match state {
            "old" => TemplateState::Old,
            "refused" => TemplateState::Refused,
            _ => TemplateState::New,
        };
        let [available, replicas] = [available, replicas].map(|number| number.parse().unwrap());
        RolloutCluster { replicas, available, is_rolling: state == "rolling", template }
    }

    #[test]
    fn the_budget_holds_for_the_sum_of_all_clusters() {
        let one = budget(json!(1), json!(0));
        let default = budget(json!("25%"), json!("25%"));
        // Budget, clusters, and the indexes of those that get the new template.
        let cases: [(Budget, &str, &[usize]); 12] = [
            (one, "old 1/1, old 1/1", &[0]),
            (one, "rolling 1/1, old 1/1", &[]),
            (one, "new 0/1, old 1/1", &[]),
            (one, "new 1/1, old 1/1, old 1/1", &[1]),
            // The cluster in which the previous rollout failed is repaired first.
            (one, "old 1/1, old 0/1", &[1]),
            (one, "old 0/1, old 0/1, old 1/1", &[0, 1]),
            (one, "refused 1/1, old 1/1", &[1]),
            (one, "new 0/1, old 0/0", &[1]),
            (budget(json!(2), json!(0)), "old 2/3, old 2/3", &[0]),
            (budget(json!(2), json!(0)), "old 1/1, old 1/1, old 1/1", &[0, 1]),
            (default, "old 2/2, old 2/2, old 2/2", &[0, 1, 2]),
            (default, "old 4/4, old 4/4, old 4/4", &[0, 1, 2]),
        ];
        for (budget, text, expected) in cases {
            let clusters: Vec<RolloutCluster> = text.split(", ").map(cluster).collect();
            let old = (0..clusters.len()).filter(|n| clusters[*n].template == TemplateState::Old);
            assert_eq!(old.filter(|n| budget.allows(&clusters, *n)).collect::<Vec<_>>(), expected, "{text}");
        }
    }

    #[test]
    fn only_complete_rolling_updates_have_a_budget() {
        let rolling = |limits: Value| json!({"type": "RollingUpdate", "rollingUpdate": limits});
        for (kind, spec, expected) in [
            (Kind::Deployment, json!({"strategy": rolling(json!({"maxUnavailable": "50%"}))}), Some(4)),
            (Kind::Deployment, json!({"strategy": rolling(json!({"maxUnavailable": "10%", "maxSurge": 1}))}), Some(0)),
            (Kind::Deployment, json!({"strategy": rolling(json!({"maxUnavailable": "10%", "maxSurge": 0}))}), Some(1)),
            (Kind::Deployment, json!({"strategy": rolling(json!({"maxUnavailable": 9}))}), Some(8)),
            (Kind::Deployment, json!({"strategy": rolling(json!({})), "paused": true}), None),
            (Kind::Deployment, json!({"strategy": {"type": "Recreate"}}), None),
            (Kind::StatefulSet, json!({"updateStrategy": {"type": "RollingUpdate"}}), Some(1)),
            (Kind::StatefulSet, json!({"updateStrategy": rolling(json!({"partition": 2}))}), None),
            (Kind::DaemonSet, json!({"updateStrategy": {"type": "OnDelete"}}), None),
        ] {
            assert_eq!(Budget::read(kind, &(&spec).into_json()).map(|budget| budget.of(8)), expected, "{spec}");
        }
    }
}
