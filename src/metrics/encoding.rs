//! Text format of Prometheus.

use prometheus::TextEncoder;
use prometheus::proto::{Counter, Gauge, LabelPair, Metric, MetricFamily, MetricType};
use signpost_core::metrics::{Family, Labels, MetricKind, Scrape};

use super::Histogram;

/// Encodes all metrics, sorted by name.
pub fn text(scrape: Scrape, histograms: Vec<MetricFamily>) -> Result<String, prometheus::Error> {
    let mut families = histograms;
    for (name, Family { kind, help, values }) in scrape.into_families() {
        let metrics = values.into_iter().map(|(labels, value)| {
            let mut metric = labelled(labels);
            match kind {
                MetricKind::Counter => {
                    let mut counter = Counter::default();
                    counter.set_value(value);
                    metric.set_counter(counter);
                }
                MetricKind::Gauge => {
                    let mut gauge = Gauge::default();
                    gauge.set_value(value);
                    metric.set_gauge(gauge);
                }
            }
            metric
        });
        let metric_type = match kind {
            MetricKind::Counter => MetricType::COUNTER,
            MetricKind::Gauge => MetricType::GAUGE,
        };
        families.push(family(name, help, metric_type, metrics.collect()));
    }
    families.sort_by(|one, other| one.name().cmp(other.name()));
    TextEncoder::new().encode_to_string(&families)
}

/// Returns a metric family with the current values of the histograms in `members`, which differ in their labels.
pub fn histogram(name: &str, help: &str, members: &[(Labels<'_>, &Histogram)]) -> MetricFamily {
    let metrics = members.iter().map(|(labels, histogram)| {
        let mut metric = labelled(labels.iter().copied());
        metric.set_histogram(histogram.shape());
        metric
    });
    family(name, help, MetricType::HISTOGRAM, metrics.collect())
}

fn family(name: &str, help: &str, metric_type: MetricType, metrics: Vec<Metric>) -> MetricFamily {
    let mut family = MetricFamily::default();
    family.set_name(name.to_owned());
    family.set_help(help.to_owned());
    family.set_field_type(metric_type);
    family.set_metric(metrics);
    family
}

fn labelled(labels: impl IntoIterator<Item = (&'static str, impl Into<String>)>) -> Metric {
    let pairs = labels.into_iter().map(|(name, value)| {
        let mut pair = LabelPair::default();
        pair.set_name(name.to_owned());
        pair.set_value(value.into());
        pair
    });
    let mut metric = Metric::default();
    metric.set_label(pairs.collect());
    metric
}
