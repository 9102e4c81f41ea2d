//! Prometheus metrics.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use prometheus::core::Collector;
use prometheus::{GaugeVec, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, Opts, Registry, TextEncoder};

use super::server_name;
use crate::controller::FederationStatus;
use crate::request::{Failure, FederationRequest, MemberRequest, Request, Response, Target};

/// Maximum number of distinct values of the metric label `reason`. Further reasons are counted as `Other`.
const MAX_REASONS: usize = 32;
/// Bucket limits of the histogram of API request durations, in seconds. Requests time out after 30 s.
const DURATION_BUCKETS: [f64; 9] = [0.005, 0.02, 0.05, 0.1, 0.25, 1.0, 2.5, 10.0, 30.0];

/// Counters of this process. Gauges are computed from the state of the controller on every scrape.
pub struct Metrics {
    registry: Registry,
    requests: IntCounterVec,
    durations: HistogramVec,
    events: IntCounterVec,
    refused_requests: IntCounter,
}

/// Outcome of the attempt to write a Kubernetes Event to the federation API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventResult {
    Written,
    Failed,
    /// The Event was dropped because the queue of unwritten Events was full.
    Dropped,
}

impl Metrics {
    pub fn new() -> Arc<Metrics> {
        let requests = Opts::new("signpost_federate_requests_total", "Requests to API servers.");
        let durations = HistogramOpts::new(
            "signpost_federate_request_duration_seconds",
            "Duration of requests to API servers, including failed ones.",
        );
        let events = Opts::new("signpost_federate_events_total", "Events for users.");
        let refused_requests = Opts::new(
            "signpost_federate_admin_requests_refused_total",
            "Requests to the admin interface with an unknown name in the Host header.",
        );
        let metrics = Metrics {
            registry: Registry::new(),
            requests: IntCounterVec::new(requests, &["cluster", "verb", "result"]).expect(VALID),
            durations: HistogramVec::new(durations.buckets(DURATION_BUCKETS.to_vec()), &["cluster"]).expect(VALID),
            events: IntCounterVec::new(events, &["result"]).expect(VALID),
            refused_requests: IntCounter::with_opts(refused_requests).expect(VALID),
        };
        let collectors: [Box<dyn Collector>; 4] = [
            Box::new(metrics.requests.clone()),
            Box::new(metrics.durations.clone()),
            Box::new(metrics.events.clone()),
            Box::new(metrics.refused_requests.clone()),
        ];
        for collector in collectors {
            metrics.registry.register(collector).expect(VALID);
        }
        Arc::new(metrics)
    }

    pub fn count_request(
        &self,
        target: &Target,
        request: &Request,
        result: &Result<Response, Failure>,
        duration: Duration,
    ) {
        let cluster = server_name(target);
        self.requests.with_label_values(&[cluster, verb(request), result_name(result)]).inc();
        self.durations.with_label_values(&[cluster]).observe(duration.as_secs_f64());
    }

    pub fn count_event(&self, result: EventResult) {
        let result = match result {
            EventResult::Written => "written",
            EventResult::Failed => "failed",
            EventResult::Dropped => "dropped",
        };
        self.events.with_label_values(&[result]).inc();
    }

    /// Counts a request to the admin interface that was refused because of its `Host` header.
    pub fn count_refused_request(&self) {
        self.refused_requests.inc();
    }

    /// Returns all metrics in the text format of Prometheus.
    pub fn text(&self, status: &FederationStatus) -> prometheus::Result<String> {
        self.remove_old_clusters(status);
        let mut families = self.registry.gather();
        families.extend(gauges(status)?.gather());
        TextEncoder::new().encode_to_string(&families)
    }

    /// Removes the counters of clusters that are no longer members, so that the number of label values is bounded.
    fn remove_old_clusters(&self, status: &FederationStatus) {
        for metric in self.requests.collect().iter().flat_map(|family| family.get_metric()) {
            let labels: HashMap<&str, &str> = metric.get_label().iter().map(|l| (l.name(), l.value())).collect();
            let cluster = labels["cluster"];
            if cluster != server_name(&Target::Federation) && status.clusters.iter().all(|c| c.name != cluster) {
                // Both fail only if another scrape was faster.
                _ = self.durations.remove_label_values(&[cluster]);
                _ = self.requests.remove(&labels);
            }
        }
    }
}

const VALID: &str = "the names are valid and unique";

/// Returns the gauges for the current state.
fn gauges(status: &FederationStatus) -> prometheus::Result<Registry> {
    let registry = Registry::new();
    let add = |name: &str, help: &str, label: &str, values: Vec<(&str, f64)>| {
        let labels: &[&str] = if label.is_empty() { &[] } else { &[label] };
        let gauge = GaugeVec::new(Opts::new(format!("signpost_federate_{name}"), help), labels)?;
        for (value, number) in values {
            gauge
                .get_metric_with_label_values(if label.is_empty() { &[] } else { std::slice::from_ref(&value) })?
                .set(number);
        }
        registry.register(Box::new(gauge))
    };
    let flag = |value: bool| f64::from(u8::from(value));
    add("leader", "1 if this instance leads.", "", vec![("", flag(status.is_leader))])?;
    let paused = flag(status.paused.is_some());
    add("paused", "1 if nothing is written to the members, for example after a restore.", "", vec![("", paused)])?;
    add(
        "objects",
        "Objects in the federation API that are copied to member clusters.",
        "",
        vec![("", status.objects.len() as f64)],
    )?;
    add("problems", "Objects with a problem, counted once per affected cluster.", "reason", count_problems(status))?;
    let clusters = |value: &dyn Fn(&crate::controller::ClusterStatus) -> f64| {
        status.clusters.iter().map(|cluster| (cluster.name.as_str(), value(cluster))).collect()
    };
    add(
        "cluster_synced",
        "1 once all objects of the member cluster have been listed.",
        "cluster",
        clusters(&|c| flag(c.is_synced)),
    )?;
    add("cluster_reachable", "1 if the API server responds.", "cluster", clusters(&|c| flag(c.is_reachable)))?;
    add(
        "cluster_dead",
        "1 if most instances of `signpost federate` cannot reach the member cluster.",
        "cluster",
        clusters(&|c| flag(c.is_dead)),
    )?;
    add(
        "cluster_objects",
        "Copies of federated objects that exist in the member cluster.",
        "cluster",
        clusters(&|c| c.objects as f64),
    )?;
    add(
        "queue_length",
        "Objects that are waiting to be written to an API server.",
        "cluster",
        clusters(&|c| c.queued as f64),
    )?;
    add(
        "orphans",
        "Copies in the member cluster whose original no longer exists in the federation API.",
        "cluster",
        clusters(&|c| c.orphans as f64),
    )?;
    let help = "1 for the answer to whether the namespace survives the loss of a cluster: yes, after a move, or no.";
    let options = Opts::new("signpost_federate_namespace_survival", help);
    let survival = GaugeVec::new(options, &["federated_namespace", "survives"])?;
    for namespace in &status.namespaces {
        survival.get_metric_with_label_values(&[&namespace.name, namespace.survives.as_str()])?.set(1.0);
    }
    registry.register(Box::new(survival))?;
    Ok(registry)
}

/// Returns how many problems the federated objects currently have, for each problem reason.
fn count_problems(status: &FederationStatus) -> Vec<(&str, f64)> {
    let mut counts = BTreeMap::new();
    for (_, state) in status.objects.iter().flat_map(|object| &object.clusters) {
        let reason = state.split(|c: char| !c.is_ascii_alphanumeric()).next().unwrap_or_default();
        if matches!(reason, "synced" | "pending" | "unreachable") {
            continue;
        }
        let is_known = counts.contains_key(reason) || counts.len() < MAX_REASONS;
        *counts.entry(if is_known { reason } else { "Other" }).or_default() += 1.0;
    }
    counts.into_iter().collect()
}

fn verb(request: &Request) -> &'static str {
    match request {
        Request::Member(MemberRequest::Create { .. }) => "create",
        Request::Member(MemberRequest::Update { .. }) => "update",
        Request::Member(MemberRequest::Scale { .. }) => "scale",
        Request::Member(MemberRequest::Adopt { .. }) => "adopt",
        Request::Member(MemberRequest::Delete { .. }) => "delete",
        Request::Member(MemberRequest::Release { .. }) => "release",
        Request::Member(MemberRequest::CountUnschedulable { .. }) => "count_unschedulable",
        Request::Member(MemberRequest::FindData { .. }) => "find_data",
        Request::Member(MemberRequest::FindForeignObjects) => "find_foreign_objects",
        Request::Federation(FederationRequest::SetMetadata { .. }) => "set_metadata",
        Request::Federation(FederationRequest::SetStatus { .. }) => "set_status",
        Request::Federation(FederationRequest::Store { .. }) => "store",
        Request::Federation(FederationRequest::Forget) => "forget",
    }
}

fn result_name(result: &Result<Response, Failure>) -> &'static str {
    match result {
        Ok(_) => "ok",
        Err(Failure::Unreachable(_)) => "unreachable",
        Err(Failure::Exists) => "exists",
        Err(Failure::Stale) => "stale",
        Err(Failure::NoNamespace) => "no_namespace",
        Err(Failure::NamespaceTerminating) => "namespace_terminating",
        Err(Failure::NodePort(_)) => "node_port",
        Err(Failure::Rejected { .. }) => "rejected",
        Err(Failure::Throttled) => "throttled",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::{ClusterStatus, ObjectStatus};

    fn status(reasons: impl Iterator<Item = String>) -> FederationStatus {
        let object = ObjectStatus {
            kind: "Service".to_string(),
            namespace: "shop".to_owned(),
            name: "cart".to_owned(),
            clusters: reasons.map(|reason| ("east".to_owned(), reason)).collect(),
        };
        let cluster = ClusterStatus {
            name: "east".to_owned(),
            is_synced: true,
            is_reachable: true,
            is_dead: false,
            objects: 7,
            queued: 2,
            orphans: 1,
        };
        FederationStatus {
            is_leader: true,
            paused: None,
            clusters: vec![cluster],
            namespaces: Vec::new(),
            objects: vec![object],
        }
    }

    #[test]
    fn gauges_show_the_state_of_the_controller() {
        let states = ["synced", "AlreadyExists: the Service exists", "AlreadyExists", "pending"];
        let text = Metrics::new().text(&status(states.map(str::to_owned).into_iter())).unwrap();
        for line in [
            "signpost_federate_leader 1",
            "signpost_federate_paused 0",
            "signpost_federate_objects 1",
            "signpost_federate_cluster_objects{cluster=\"east\"} 7",
            "signpost_federate_queue_length{cluster=\"east\"} 2",
            "signpost_federate_problems{reason=\"AlreadyExists\"} 2",
        ] {
            assert!(text.lines().any(|l| l == line), "{line} is missing in\n{text}");
        }
        assert!(!text.contains("pending"), "{text}");
    }

    #[test]
    fn the_number_of_reasons_is_limited() {
        let status = status((0..100).map(|number| format!("Reason{number}")));
        let counts = count_problems(&status);
        assert_eq!(counts.len(), MAX_REASONS + 1);
        assert!(counts.contains(&("Other", 68.0)), "{counts:?}");
    }

    #[test]
    fn counters_of_a_removed_cluster_disappear() {
        let (metrics, status) = (Metrics::new(), status(std::iter::empty()));
        let request = Request::Member(MemberRequest::FindForeignObjects);
        for cluster in ["east", "west"] {
            let target = Target::Member(cluster.into());
            metrics.count_request(&target, &request, &Err(Failure::Throttled), Duration::from_millis(7));
            metrics.count_request(&target, &request, &Ok(Response::Gone), Duration::from_millis(7));
        }
        let text = metrics.text(&status).unwrap();
        assert!(!text.contains("cluster=\"west\""), "{text}");
        assert!(text.contains("signpost_federate_request_duration_seconds_count{cluster=\"east\"} 2"), "{text}");
    }
}
