//! Load and size of a Service in one cluster, and the formulas for `passes` and `takes`.

use std::fmt;
use std::sync::Arc;

use crate::index::Workload;
use crate::model::{Autoscaler, AutoscalerAnnotation, Load, Moment, Utilization};

/// Change of `passes` in one step, for each unit of load above or below the threshold.
const GAIN: f64 = 0.25;
/// Share of the offers of an equally large cluster that is accepted, for each unit of load below the threshold.
const TAKES_PER_ROOM: f64 = 8.0;
/// Share of its answers that a cluster with all its pods keeps, because a high load can be harmless.
pub(crate) const KEPT_SHARE: f64 = 0.5;

/// Current load of a Service in one cluster, or of a whole cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Measurement {
    pub load: Load,
    pub source: LoadSource,
}

/// Object from which a load comes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoadSource {
    Autoscaler {
        name: Arc<str>,
        scale: Scale,
    },
    /// ServiceLoad or ClusterLoad, with the time at which it expires.
    Published {
        utilization: Utilization,
        until: Moment,
    },
}

/// Pods of an autoscaled Service in one cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scale {
    /// Number of pods that exist, at least 1.
    pub replicas: u32,
    /// Number of ready pods, at least 1. It can exceed `replicas`, for example during a rollout.
    pub ready_pods: u32,
    pub max_replicas: u32,
    /// CPU of one pod at the autoscaler's target, in millicores.
    pub pod_millicores: Option<u32>,
}

/// Reason why a Service has no load in a cluster. It then takes no clients from other clusters.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoLoad {
    #[error("the Service does not exist, or no name needs it")]
    NoService,
    #[error("the ClusterLoad takes precedence over autoscalers")]
    ClusterLoad,
    #[error("no autoscaler has a target with the Service's name")]
    NoAutoscaler,
    #[error("the cluster's autoscalers are not read: no zone uses them, a right is missing, or its peer sends none")]
    NotRead,
    #[error("signpost.dev/autoscaler is `none` or invalid")]
    SwitchedOff,
    #[error("the autoscaler {0}, which signpost.dev/autoscaler names, does not exist")]
    MissingAutoscaler(Arc<str>),
    #[error("the autoscaler {0} is not active (ScalingActive: False), is invalid, or has no replicas")]
    Inactive(Arc<str>),
    #[error("the autoscaler {0} reports no CPU, and other metrics count only if signpost.dev/autoscaler names it")]
    NoCpu(Arc<str>),
    #[error("the autoscaler {0} reports no metric other than memory")]
    NoMetric(Arc<str>),
    #[error(
        "no autoscaler in the cluster was seen to change its status in the last 3 minutes, so the figures may be old"
    )]
    Stale,
    #[error("no pod is ready")]
    NoReadyPod,
}

impl Measurement {
    /// Returns the load that `autoscaler` reports for the Service with this `workload`.
    pub(super) fn of_autoscaler(autoscaler: &Autoscaler, workload: &Workload) -> Result<Measurement, NoLoad> {
        let name = autoscaler.name.clone();
        let &Autoscaler { replicas, max_replicas, pod_millicores, .. } = autoscaler;
        if !autoscaler.is_active || replicas == 0 {
            return Err(NoLoad::Inactive(name));
        }
        let ready_pods = autoscaler.ready_pods.or(workload.ready_pods()).unwrap_or(replicas);
        if ready_pods == 0 {
            return Err(NoLoad::NoReadyPod);
        }

        // Other metrics may be the length of a queue or a schedule, which say nothing about requests.
        let load = if matches!(workload.autoscaler, Some(AutoscalerAnnotation::Named(_))) {
            let factor = f64::from(replicas) / f64::from(ready_pods);
            let per_ready_pod = autoscaler.load_per_replica.map(|load| Load::new(load.ratio() * factor));
            let highest = autoscaler.cpu_load.max(autoscaler.other_load).max(per_ready_pod);
            highest.ok_or_else(|| NoLoad::NoMetric(name.clone()))?
        } else {
            autoscaler.cpu_load.ok_or_else(|| NoLoad::NoCpu(name.clone()))?
        };
        let scale = Scale { replicas, ready_pods, max_replicas, pod_millicores };
        Ok(Measurement { load, source: LoadSource::Autoscaler { name, scale } })
    }

    /// Returns the pods of the Service, if the load comes from its autoscaler.
    pub fn scale(&self) -> Option<Scale> {
        match self.source {
            LoadSource::Autoscaler { scale, .. } => Some(scale),
            LoadSource::Published { .. } => None,
        }
    }

    pub fn is_autoscaled(&self) -> bool {
        self.scale().is_some()
    }

    /// Returns the highest value of `passes`: half of the answers, and more if pods are missing.
    pub fn limit(&self) -> f64 {
        let Some(scale) = self.scale() else { return 1.0 };
        let ready_share = f64::from(scale.ready_pods) / f64::from(scale.replicas);
        1.0 - ready_share.min(1.0) * KEPT_SHARE
    }

    /// Returns the share of the offers of `sender` that this cluster accepts, from 0 to 1.
    pub(super) fn takes_from(&self, sender: Option<&Measurement>) -> f64 {
        let relative_size = match (self.scale(), sender.and_then(Measurement::scale)) {
            (Some(own), Some(other)) => own.size_relative_to(other),
            _ => 1.0,
        };
        let room = Load::THRESHOLD.ratio() - self.load.ratio();
        (TAKES_PER_ROOM * room * relative_size).clamp(0.0, 1.0)
    }
}

/// Writes the load with its basis, such as "load 1.60, 10 of 30 pods ready".
impl fmt::Display for Measurement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "load {}, ", self.load)?;
        match self.source {
            LoadSource::Autoscaler { scale, .. } => write!(f, "{} of {} pods ready", scale.ready_pods, scale.replicas),
            LoadSource::Published { utilization, .. } => write!(f, "published as {}", utilization.fraction()),
        }
    }
}

impl Scale {
    /// Returns this Service's CPU at the target divided by that of `other`. Pods of unknown size count as equal.
    fn size_relative_to(self, other: Scale) -> f64 {
        let replicas = f64::from(self.replicas) / f64::from(other.replicas);
        match (self.pod_millicores, other.pod_millicores) {
            (Some(own), Some(other)) if other > 0 => replicas * f64::from(own) / f64::from(other),
            _ => replicas,
        }
    }
}

/// Returns the value of `passes` after one step. Without a load, it falls slowly, so that clients do not all return at once.
pub(super) fn next_passes(passes: f64, measurement: Option<&Measurement>) -> f64 {
    let load = measurement.map_or(Load::TARGET, |measurement| measurement.load);
    let limit = measurement.map_or(1.0, Measurement::limit);
    (passes + GAIN * (load.ratio() - Load::THRESHOLD.ratio())).clamp(0.0, limit)
}
