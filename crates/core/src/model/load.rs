//! Measurements of load: those of autoscalers, and those that clusters publish as ServiceLoad and ClusterLoad objects.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Label, ServiceKey, text};

/// Current value of a metric divided by its target, in steps of 0.05 from 0 to 2. It is serialized in hundredths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "u8", into = "u8")]
pub struct Load(u8);

impl Load {
    /// Load at which an autoscaler is content.
    pub const TARGET: Load = Load(100);
    /// Load above which a cluster passes clients on, and below which it takes them. An autoscaler tolerates 1.1, so a cluster
    /// that stays at this load still grows.
    pub const THRESHOLD: Load = Load(115);
    const MAX_RATIO: f64 = 2.0;

    /// Rounds a ratio to a load. Negative numbers and NaN count as 0.
    pub fn new(ratio: f64) -> Load {
        let steps = (ratio.clamp(0.0, Load::MAX_RATIO) * 20.0).round();
        Load(5 * steps as u8)
    }

    pub fn ratio(self) -> f64 {
        f64::from(self.0) / 100.0
    }

    /// Reports whether the load is at the end of its range, so that the real one may be higher.
    pub fn is_saturated(self) -> bool {
        self.ratio() >= Load::MAX_RATIO
    }
}

impl From<u8> for Load {
    fn from(hundredths: u8) -> Load {
        Load::new(f64::from(hundredths) / 100.0)
    }
}

impl From<Load> for u8 {
    fn from(load: Load) -> u8 {
        load.0
    }
}

impl From<Utilization> for Load {
    /// Scales a published utilization so that 0.8 is the [threshold](Load::THRESHOLD).
    fn from(utilization: Utilization) -> Load {
        Load::new(utilization.fraction() / Utilization::THRESHOLD * Load::THRESHOLD.ratio())
    }
}

/// Writes the ratio with two decimals, such as `1.15`.
impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.2}", self.ratio())
    }
}

/// HorizontalPodAutoscaler (`autoscaling/v2`) of one cluster, reduced to the figures that loads need.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Autoscaler {
    pub namespace: Label,
    /// Name of the object, a DNS subdomain name.
    #[serde(with = "text")]
    pub name: Arc<str>,
    /// `spec.scaleTargetRef.name`; `None` if no Service can have this name.
    pub target: Option<Label>,
    /// False for the condition `ScalingActive: False`, and for an invalid object.
    pub is_active: bool,
    /// `status.currentReplicas`, which includes pods that are not ready.
    pub replicas: u32,
    pub max_replicas: u32,
    /// Load of the CPU metric.
    pub cpu_load: Option<Load>,
    /// CPU of one pod at the target, in millicores. It is unknown while the utilization is 0 %.
    pub pod_millicores: Option<u32>,
    /// Highest load of the other metrics, without memory and without those in `load_per_replica`.
    pub other_load: Option<Load>,
    /// Highest load of the External and Object metrics with an `averageValue`. The autoscaler divides these by all replicas,
    /// although only the ready pods work.
    pub load_per_replica: Option<Load>,
    /// Number of ready pods that a peer has counted; `None`: the EndpointSlices decide.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready_pods: Option<u32>,
    /// Hash of the whole `status`, if the object comes from an API server. A new hash shows that the controller still runs.
    #[serde(skip)]
    pub status_hash: Option<u64>,
}

#[cfg(any(test, feature = "test-support"))]
impl Autoscaler {
    /// Returns an autoscaler with 10 of at most 20 pods and this CPU load, from which tests derive their own. `target` has the
    /// form `NAMESPACE/NAME`, and is also its name.
    pub fn example(target: &str, cpu_load: f64) -> Autoscaler {
        let ServiceKey { namespace, name } = target.parse().unwrap();
        Autoscaler {
            namespace,
            name: name.as_str().into(),
            target: Some(name),
            is_active: true,
            replicas: 10,
            max_replicas: 20,
            cpu_load: Some(Load::new(cpu_load)),
            pod_millicores: Some(600),
            other_load: None,
            load_per_replica: None,
            ready_pods: None,
            status_hash: None,
        }
    }
}

/// Value of the annotation `signpost.dev/autoscaler` of a Service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum AutoscalerAnnotation {
    /// The value `none`, or an invalid one: no autoscaler gives the Service a load.
    None,
    /// Name of an autoscaler in the Service's namespace. All its metrics count, except memory.
    Named(#[serde(with = "text")] Arc<str>),
}

/// Load of one service or of a whole cluster, as a ServiceLoad or ClusterLoad publishes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LoadReport {
    /// Service whose load is reported; `None`: the report is for the whole cluster.
    pub service: Option<ServiceKey>,
    /// Value of `spec.load`; `None`: it is invalid.
    pub load: Option<Utilization>,
    /// Time for which the load is valid, counted from the first receipt of this report.
    pub valid_for: Duration,
    /// Hash of the published values. Two reports with the same hash are one report that was received twice.
    pub fingerprint: u64,
}

/// Used part of a capacity in ten-thousandths, from 0 to 10,000.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "u16", into = "u16")]
pub struct Utilization(u16);

/// Error for a text or number that is not a [`Utilization`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("load is not a number from 0 to 1")]
pub struct UtilizationError;

impl Utilization {
    pub const FULL: Utilization = Utilization(10_000);
    /// Fraction that corresponds to [`Load::THRESHOLD`].
    const THRESHOLD: f64 = 0.8;

    /// Makes a utilization from the used fraction of a capacity, from 0 to 1.
    pub fn new(fraction: f64) -> Result<Utilization, UtilizationError> {
        // The range does not contain NaN.
        if !(0.0..=1.0).contains(&fraction) {
            return Err(UtilizationError);
        }
        Ok(Utilization((fraction * 10_000.0).round() as u16))
    }

    pub fn parse(text: &str) -> Result<Utilization, UtilizationError> {
        text.trim().parse().map_err(|_| UtilizationError).and_then(Utilization::new)
    }

    /// Returns the used fraction of the capacity, from 0 to 1.
    pub fn fraction(self) -> f64 {
        f64::from(self.0) / 10_000.0
    }
}

impl From<u16> for Utilization {
    fn from(ten_thousandths: u16) -> Utilization {
        Utilization(ten_thousandths.min(Utilization::FULL.0))
    }
}

impl From<Utilization> for u16 {
    fn from(utilization: Utilization) -> u16 {
        utilization.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_is_rounded_and_limited() {
        let ratios = [0.0, 1.174, 1.176, 2.0, 7.0, f64::INFINITY, -1.0, f64::NAN];
        let expected = ["0.00", "1.15", "1.20", "2.00", "2.00", "2.00", "0.00", "0.00"];
        assert_eq!(ratios.map(|ratio| Load::new(ratio).to_string()), expected);
        assert_eq!(Load::from(255), Load::new(2.0), "a peer cannot exceed the range");
    }

    #[test]
    fn a_published_load_of_80_percent_is_the_threshold() {
        let loads = [0.0, 0.8, 1.0].map(|fraction| Load::from(Utilization::new(fraction).unwrap()));
        assert_eq!(loads, [Load::new(0.0), Load::THRESHOLD, Load::new(1.45)]);
    }
}
