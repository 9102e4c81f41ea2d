//! Text format of Prometheus.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use prometheus::TextEncoder;
use prometheus::proto::{Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType};
use signpost_core::metrics::{Distribution, Family, LabelValues, MetricKind, Scrape};

/// Encoded metrics, or the reason why they cannot be encoded.
pub type MetricsText = prometheus::Result<String>;

/// Encodes all metrics, sorted by name.
pub fn encode_metrics(scrape: Scrape) -> MetricsText {
    let mut families = Vec::new();
    for (name, Family { kind, help, values, distributions }) in scrape.into_families() {
        let (metric_type, metrics) = match kind {
            MetricKind::Counter => (MetricType::COUNTER, values.into_iter().map(counter).collect()),
            MetricKind::Gauge => (MetricType::GAUGE, values.into_iter().map(gauge).collect()),
            MetricKind::Histogram => (MetricType::HISTOGRAM, distributions.into_iter().map(histogram).collect()),
        };
        families.push(family(name, help, metric_type, metrics));
    }
    TextEncoder::new().encode_to_string(&families)
}

/// Returns the response for `/metrics`.
pub fn metrics_response(text: MetricsText) -> Response {
    match text {
        Ok(text) => ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response(),
        Err(error) => {
            (StatusCode::INTERNAL_SERVER_ERROR, format!("cannot write the metrics: {error}\n")).into_response()
        }
    }
}

fn counter((labels, value): (LabelValues, f64)) -> Metric {
    let mut metric = labelled(labels);
    let mut counter = Counter::default();
    counter.set_value(value);
    metric.set_counter(counter);
    metric
}

fn gauge((labels, value): (LabelValues, f64)) -> Metric {
    let mut metric = labelled(labels);
    let mut gauge = Gauge::default();
    gauge.set_value(value);
    metric.set_gauge(gauge);
    metric
}

fn histogram((labels, value): (LabelValues, Distribution)) -> Metric {
    let buckets = value.buckets.into_iter().map(|(bound, count)| {
        let mut bucket = Bucket::default();
        bucket.set_upper_bound(bound.as_secs_f64());
        bucket.set_cumulative_count(count);
        bucket
    });
    let mut metric = labelled(labels);
    let mut histogram = Histogram::default();
    histogram.set_bucket(buckets.collect());
    histogram.set_sample_count(value.count);
    histogram.set_sample_sum(value.sum.as_secs_f64());
    metric.set_histogram(histogram);
    metric
}

fn family(name: &str, help: &str, metric_type: MetricType, metrics: Vec<Metric>) -> MetricFamily {
    let mut family = MetricFamily::default();
    family.set_name(name.to_owned());
    family.set_help(help.to_owned());
    family.set_field_type(metric_type);
    family.set_metric(metrics);
    family
}

fn labelled(labels: LabelValues) -> Metric {
    let pairs = labels.into_iter().map(|(name, value)| {
        let mut pair = LabelPair::default();
        pair.set_name(name.to_owned());
        pair.set_value(value);
        pair
    });
    let mut metric = Metric::default();
    metric.set_label(pairs.collect());
    metric
}
