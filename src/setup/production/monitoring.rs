//! Settings with which the Prometheus Operator of a new cluster finds Signpost's metrics and alerts.

use serde_json::{Map, Value};
use signpost_kube::Collection;

use crate::setup::cluster::Cluster;
use crate::setup::error::Error;
use crate::setup::text::scalar;

/// Returns a cluster's entry for `chart.clusters`, and adds a sentence about it to `notes`. If the cluster has a Prometheus,
/// the entry has its namespace and the labels that it selects.
pub async fn chart_entry(cluster: &Cluster, notes: &mut Vec<String>) -> Result<String, Error> {
    let name = cluster.name();
    let first_line = format!("- name: {}\n", scalar(name));
    let Some(prometheus) = find_prometheus(cluster).await? else {
        notes.push(format!("{name} has no Prometheus Operator, so it gets no alerts."));
        return Ok(first_line);
    };

    let mut labels = Map::new();
    for selector in ["serviceMonitorSelector", "ruleSelector"] {
        if let Some(required) = prometheus["spec"][selector]["matchLabels"].as_object() {
            labels.extend(required.clone());
        }
    }
    let labels = Value::Object(labels);
    let namespace = prometheus["metadata"]["namespace"].as_str().unwrap_or_default();
    notes.push(format!("{name} gets alerts and a dashboard in the namespace {namespace}."));
    Ok(format!("{first_line}  monitoring: {{create: true, namespace: {}, labels: {labels}}}\n", scalar(namespace)))
}

/// Returns the first object of the kind Prometheus in any namespace.
async fn find_prometheus(cluster: &Cluster) -> Result<Option<Value>, Error> {
    let servers = Collection::new("monitoring.coreos.com/v1", "Prometheus", "prometheuses");
    let mut first = None;
    let listing = cluster.api.list(servers, None, |object| {
        if first.is_none() {
            first = serde_json::from_slice(object.bytes()).ok();
        }
        Ok(())
    });
    match listing.await {
        Ok(_) => Ok(first),
        // The operator's CRDs are not installed.
        Err(error) if error.code() == Some(404) => Ok(None),
        Err(error) => Err(cluster.request_error("list the Prometheus servers", error)),
    }
}
