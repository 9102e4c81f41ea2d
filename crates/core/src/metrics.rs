//! Values of metrics. Each module adds its own to a [`Scrape`], and the program encodes them for Prometheus.

use std::collections::BTreeMap;
use std::time::Duration;

/// Values of metrics at one time. Values with the same name and labels are summed.
///
/// Label values must come from the program, its configuration or the federation API, which bounds their number.
/// Values from a cluster need a named limit, and values from a client are never used.
#[derive(Debug, Clone, Default)]
pub struct Scrape(BTreeMap<&'static str, Family>);

/// All values of one metric.
#[derive(Debug, Clone)]
pub struct Family {
    pub kind: MetricKind,
    pub help: &'static str,
    pub values: BTreeMap<LabelValues, f64>,
    /// Values of a histogram, which has no `values`.
    pub distributions: BTreeMap<LabelValues, Distribution>,
}

/// Value of a histogram of durations.
#[derive(Debug, Clone, Default)]
pub struct Distribution {
    /// Upper bound of each bucket in ascending order, with the number of all durations up to this bound.
    pub buckets: Vec<(Duration, u64)>,
    pub count: u64,
    pub sum: Duration,
}

/// Values of labels by their names.
pub type LabelValues = BTreeMap<&'static str, String>;
/// Names and values of labels.
pub type Labels<'a> = &'a [(&'static str, &'a str)];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricKind {
    Counter,
    Gauge,
    Histogram,
}

impl Scrape {
    /// Adds a value that only grows. Its name must end in `_total`.
    pub fn counter(&mut self, name: &'static str, help: &'static str, labels: Labels<'_>, value: impl MetricValue) {
        self.add(MetricKind::Counter, name, help, labels, value.to_number());
    }

    /// Adds a value that can rise and fall.
    pub fn gauge(&mut self, name: &'static str, help: &'static str, labels: Labels<'_>, value: impl MetricValue) {
        self.add(MetricKind::Gauge, name, help, labels, value.to_number());
    }

    /// Sets the value of a histogram.
    pub fn histogram(&mut self, name: &'static str, help: &'static str, labels: Labels<'_>, value: Distribution) {
        self.family(MetricKind::Histogram, name, help).distributions.insert(label_values(labels), value);
    }

    fn add(&mut self, kind: MetricKind, name: &'static str, help: &'static str, labels: Labels<'_>, value: f64) {
        *self.family(kind, name, help).values.entry(label_values(labels)).or_default() += value;
    }

    fn family(&mut self, kind: MetricKind, name: &'static str, help: &'static str) -> &mut Family {
        debug_assert_eq!(kind == MetricKind::Counter, name.ends_with("_total"), "{name} is a {kind:?}");
        self.0.entry(name).or_insert(Family { kind, help, values: BTreeMap::new(), distributions: BTreeMap::new() })
    }

    /// Returns the value of the metric `name` that has exactly these labels.
    pub fn get(&self, name: &str, labels: Labels<'_>) -> Option<f64> {
        self.0.get(name)?.values.get(&label_values(labels)).copied()
    }

    /// Returns the metrics, sorted by name.
    pub fn into_families(self) -> impl Iterator<Item = (&'static str, Family)> {
        self.0.into_iter()
    }
}

fn label_values(labels: Labels<'_>) -> LabelValues {
    labels.iter().map(|(name, value)| (*name, (*value).to_owned())).collect()
}

/// Value of a metric. Durations are exported in seconds, and `true` is 1.
pub trait MetricValue {
    fn to_number(self) -> f64;
}

impl MetricValue for u64 {
    fn to_number(self) -> f64 {
        self as f64
    }
}

impl MetricValue for i64 {
    fn to_number(self) -> f64 {
        self as f64
    }
}

impl MetricValue for usize {
    fn to_number(self) -> f64 {
        self as f64
    }
}

impl MetricValue for bool {
    fn to_number(self) -> f64 {
        self.into()
    }
}

impl MetricValue for f64 {
    fn to_number(self) -> f64 {
        self
    }
}

impl MetricValue for Duration {
    fn to_number(self) -> f64 {
        self.as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_with_the_same_labels_are_summed() {
        let mut scrape = Scrape::default();
        scrape.gauge("age", "", &[("a", "1"), ("b", "2")], Duration::from_millis(1500));
        scrape.gauge("age", "", &[("b", "2"), ("a", "1")], true);
        scrape.gauge("age", "", &[("a", "2"), ("b", "2")], 7_u64);
        assert_eq!(scrape.get("age", &[("a", "1"), ("b", "2")]), Some(2.5));
        assert_eq!(scrape.get("age", &[("a", "1")]), None);
    }
}
