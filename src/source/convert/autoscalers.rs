//! HorizontalPodAutoscalers of `autoscaling/v2`.

use std::hash::BuildHasher;

use foldhash::quality::FixedState;
use serde::Deserialize;
use serde_json::{Value, json};
use signpost_core::index::Object;
use signpost_core::model::{Autoscaler, Label, Load, Reason};

use super::conversion::{Conversion, Unconverted};
use super::fields::{first_entries, object_name};
use crate::source::problem::Fault;
use crate::source::raw::RawObject;

/// Maximum number of metrics that are examined in the spec, and in the status.
const MAX_METRICS: usize = 64;
/// CPU target in percent that the API server gives to an autoscaler without metrics.
const DEFAULT_UTILIZATION: u32 = 80;
/// CPU utilization in percent from which its rounding no longer matters for the size of a pod.
const MIN_PRECISE_UTILIZATION: f64 = 10.0;
/// Largest value of a Kubernetes quantity.
const MAX_QUANTITY: f64 = i64::MAX as f64;
/// Suffixes of Kubernetes quantities, with their factors.
const QUANTITY_SUFFIXES: [(&str, f64); 15] = [
    ("n", 1e-9),
    ("u", 1e-6),
    ("m", 1e-3),
    ("k", 1e3),
    ("M", 1e6),
    ("G", 1e9),
    ("T", 1e12),
    ("P", 1e15),
    ("E", 1e18),
    ("Ki", (1_u64 << 10) as f64),
    ("Mi", (1_u64 << 20) as f64),
    ("Gi", (1_u64 << 30) as f64),
    ("Ti", (1_u64 << 40) as f64),
    ("Pi", (1_u64 << 50) as f64),
    ("Ei", (1_u64 << 60) as f64),
];

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct AutoscalerSpec {
    scale_target_ref: ObjectReference,
    max_replicas: i64,
    metrics: Vec<Metric>,
}

/// Status with all its fields. Some are only decoded for the hash, which shows whether the controller still writes.
#[derive(Default, Deserialize, Hash)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct AutoscalerStatus {
    observed_generation: i64,
    last_scale_time: String,
    current_replicas: i64,
    desired_replicas: i64,
    /// Measurements. The API server writes `null` until there is one.
    current_metrics: Option<Vec<Metric>>,
    conditions: Vec<AutoscalerCondition>,
}

#[derive(Default, Deserialize, Hash)]
#[serde(default, rename_all = "camelCase")]
struct AutoscalerCondition {
    r#type: String,
    status: String,
    last_transition_time: String,
    reason: String,
    message: String,
}

#[derive(Default, Deserialize, Hash, PartialEq)]
#[serde(default)]
struct ObjectReference {
    kind: String,
    name: String,
}

/// Entry of `spec.metrics` or `status.currentMetrics`. Its type selects one of the other fields.
#[derive(Default, Deserialize, Hash)]
#[serde(default, rename_all = "camelCase")]
struct Metric {
    r#type: String,
    resource: MetricSource,
    container_resource: MetricSource,
    pods: MetricSource,
    object: MetricSource,
    external: MetricSource,
}

/// Identity of a metric, with its `target` in the spec or its `current` value in the status.
#[derive(Default, Deserialize, Hash)]
#[serde(default, rename_all = "camelCase")]
struct MetricSource {
    /// Name of a resource, such as `cpu`.
    name: String,
    container: String,
    /// Name and selector of a metric that is no resource.
    metric: Value,
    described_object: ObjectReference,
    target: MetricValues,
    current: MetricValues,
}

/// Figures as written. A wrong type must not make the object undecodable, because its last load would then stay in use.
#[derive(Default, Deserialize, Hash)]
#[serde(default, rename_all = "camelCase")]
struct MetricValues {
    r#type: String,
    value: Value,
    average_value: Value,
    average_utilization: Value,
}

/// Field of [`MetricValues`].
#[derive(Clone, Copy, PartialEq)]
enum Figure {
    Value,
    AverageValue,
    AverageUtilization,
}

/// Source of a metric, with its place in the object for messages.
struct LocatedSource<'a> {
    /// Position in its list.
    position: usize,
    /// Field of the entry that has the source, such as `resource`.
    field: &'static str,
    source: &'a MetricSource,
}

/// Converts an autoscaler. An invalid one is reported and becomes inactive, so that its earlier load does not stay in use.
pub(super) fn autoscaler(
    raw: &RawObject<AutoscalerSpec, AutoscalerStatus>,
    conversion: &mut Conversion<'_>,
) -> Result<Object, Unconverted> {
    let (namespace, name) = object_name(&raw.metadata)?;
    let mut autoscaler = Autoscaler {
        namespace,
        name,
        target: Label::parse(&raw.spec.scale_target_ref.name).ok(),
        is_active: false,
        replicas: 0,
        max_replicas: 0,
        cpu_load: None,
        pod_millicores: None,
        other_load: None,
        load_per_replica: None,
        ready_pods: None,
        status_hash: Some(FixedState::default().hash_one(&raw.status)),
    };
    match read_figures(&mut autoscaler, &raw.spec, &raw.status, &mut conversion.omitted) {
        Ok(()) => autoscaler.is_active = !raw.status.conditions.iter().any(AutoscalerCondition::denies_scaling),
        Err(problem) => conversion.omitted.push(problem),
    }
    Ok(Object::Autoscaler(autoscaler))
}

/// Sets the replicas and the loads of `autoscaler`.
fn read_figures(
    autoscaler: &mut Autoscaler,
    spec: &AutoscalerSpec,
    status: &AutoscalerStatus,
    omitted: &mut Vec<Reason>,
) -> Result<(), Reason> {
    if spec.scale_target_ref.name.is_empty() {
        return Err(Fault::MISSING_SCALE_TARGET.at("spec.scaleTargetRef.name", ""));
    }
    autoscaler.max_replicas = replica_count("spec.maxReplicas", spec.max_replicas)?;
    autoscaler.replicas = replica_count("status.currentReplicas", status.current_replicas)?;

    let specified = if spec.metrics.is_empty() { &[Metric::default_cpu()] } else { &spec.metrics[..] };
    let specified = first_entries("spec.metrics", specified, MAX_METRICS, "metrics", omitted);
    let measured = status.current_metrics.as_deref().unwrap_or_default();
    let measured = first_entries("status.currentMetrics", measured, MAX_METRICS, "metrics", omitted);
    for metric in usable_sources(specified) {
        let figure = metric.compared_figure();
        let target = metric.target(figure)?;
        let Some(measurement) = usable_sources(measured).find(|entry| entry.measures(&metric)) else { continue };
        let Some(current) = measurement.current(figure)? else { continue };
        let load = Some(Load::new(current / target));

        if metric.is_resource() {
            let cores = match figure {
                Figure::AverageUtilization if current == 0.0 => None,
                Figure::AverageUtilization => {
                    // Kubernetes rounds the percentage down, so the pods of an idle standby would look up to twice as large.
                    let percent = if current < MIN_PRECISE_UTILIZATION { current + 1.0 } else { current };
                    measurement.current(Figure::AverageValue)?.map(|used| used / percent * target)
                }
                Figure::AverageValue | Figure::Value => Some(target),
            };
            if load > autoscaler.cpu_load {
                autoscaler.cpu_load = load;
                autoscaler.pod_millicores = cores.map(|cores| (cores * 1e3).round() as u32).filter(|size| *size > 0);
            }
        } else if figure == Figure::AverageValue && metric.field != "pods" {
            autoscaler.load_per_replica = autoscaler.load_per_replica.max(load);
        } else {
            autoscaler.other_load = autoscaler.other_load.max(load);
        }
    }
    Ok(())
}

fn replica_count(path: &str, count: i64) -> Result<u32, Reason> {
    count.try_into().map_err(|_| Fault::INVALID_REPLICAS.at(path, count))
}

/// Returns the sources of `metrics` from which a load can follow. It skips resources other than CPU, and entries without a
/// known type. The controller leaves an entry without a type for each metric that it cannot read.
fn usable_sources(metrics: &[Metric]) -> impl Iterator<Item = LocatedSource<'_>> {
    metrics.iter().enumerate().filter_map(|(position, metric)| {
        let (field, source) = match metric.r#type.as_str() {
            "Resource" => ("resource", &metric.resource),
            "ContainerResource" => ("containerResource", &metric.container_resource),
            "Pods" => ("pods", &metric.pods),
            "Object" => ("object", &metric.object),
            "External" => ("external", &metric.external),
            _ => return None,
        };
        let located = LocatedSource { position, field, source };
        (!located.is_resource() || source.name == "cpu").then_some(located)
    })
}

impl AutoscalerCondition {
    fn denies_scaling(&self) -> bool {
        self.r#type == "ScalingActive" && self.status == "False"
    }
}

impl Metric {
    /// Returns the metric that the API server gives to an autoscaler without metrics.
    fn default_cpu() -> Metric {
        let target = MetricValues { average_utilization: json!(DEFAULT_UTILIZATION), ..MetricValues::default() };
        let resource = MetricSource { name: "cpu".to_owned(), target, ..MetricSource::default() };
        Metric { r#type: "Resource".to_owned(), resource, ..Metric::default() }
    }
}

impl MetricValues {
    /// Returns the name and the value of a field.
    fn field(&self, figure: Figure) -> (&'static str, &Value) {
        match figure {
            Figure::Value => ("value", &self.value),
            Figure::AverageValue => ("averageValue", &self.average_value),
            Figure::AverageUtilization => ("averageUtilization", &self.average_utilization),
        }
    }
}

impl LocatedSource<'_> {
    fn is_resource(&self) -> bool {
        matches!(self.field, "resource" | "containerResource")
    }

    /// Reports whether this entry of the status belongs to the entry `specified` of the spec.
    fn measures(&self, specified: &LocatedSource<'_>) -> bool {
        let MetricSource { name, container, metric, described_object, .. } = self.source;
        // The controller does not always repeat the object in the status.
        let has_same_object =
            described_object.name.is_empty() || *described_object == specified.source.described_object;
        self.field == specified.field
            && *name == specified.source.name
            && *container == specified.source.container
            && *metric == specified.source.metric
            && has_same_object
    }

    /// Returns the figure that the controller compares with its target.
    fn compared_figure(&self) -> Figure {
        let target = &self.source.target;
        match self.field {
            _ if self.is_resource() && target.average_value.is_null() => Figure::AverageUtilization,
            "object" | "external" if target.r#type == "Value" || target.average_value.is_null() => Figure::Value,
            _ => Figure::AverageValue,
        }
    }

    /// Returns the target of an entry of the spec, which is above 0.
    fn target(&self, figure: Figure) -> Result<f64, Reason> {
        let (name, value) = self.source.target.field(figure);
        quantity(value).filter(|target| *target > 0.0).ok_or_else(|| {
            let path = format!("spec.metrics[{}].{}.target.{name}", self.position, self.field);
            Fault::INVALID_METRIC_TARGET.at(path, as_written(value))
        })
    }

    /// Returns a figure of an entry of the status; `None` if the entry lacks it.
    fn current(&self, figure: Figure) -> Result<Option<f64>, Reason> {
        let (name, value) = self.source.current.field(figure);
        if value.is_null() {
            return Ok(None);
        }
        quantity(value).map(Some).ok_or_else(|| {
            let path = format!("status.currentMetrics[{}].{}.current.{name}", self.position, self.field);
            Fault::INVALID_METRIC_VALUE.at(path, as_written(value))
        })
    }
}

fn as_written(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Returns the value of a number, or of a Kubernetes quantity such as `250m`, `2Ki` or `1e3`. Returns `None` if `value` is
/// neither, is negative, or is too large.
fn quantity(value: &Value) -> Option<f64> {
    let number = match value.as_str() {
        Some(text) => {
            let with_suffix =
                QUANTITY_SUFFIXES.iter().find_map(|(suffix, factor)| Some((text.strip_suffix(suffix)?, *factor)));
            let (digits, factor) = with_suffix.unwrap_or((text, 1.0));
            digits.parse::<f64>().ok()? * factor
        }
        None => value.as_f64()?,
    };
    // The range does not contain NaN.
    (0.0..=MAX_QUANTITY).contains(&number).then_some(number)
}
