//! Prometheus metrics.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use signpost_admin::{MetricsText, encode_metrics};
use signpost_core::metrics::{Distribution, Scrape};

use crate::controller::FederationStatus;
use crate::request::{ApiCall, Failure, FederationRequest, MemberRequest, Response, Target, server_name};

/// Maximum number of distinct values of the metric label `reason`. Further reasons are counted as `Other`.
const MAX_REASONS: usize = 32;
/// Bucket limits of the histogram of API request durations, in milliseconds. Requests time out after 30 s.
const DURATION_BUCKETS: [u64; 9] = [5, 20, 50, 100, 250, 1_000, 2_500, 10_000, 30_000];

/// Counters of this process. Gauges are computed from the state of the controller on every scrape.
pub struct FederateMetrics(Mutex<ProcessCounts>);

#[derive(Default)]
struct ProcessCounts {
    requests: BTreeMap<Target, RequestCounts>,
    /// Events for users, by result.
    events: BTreeMap<&'static str, u64>,
    refused_requests: u64,
}

/// Requests to one API server.
struct RequestCounts {
    by_verb_and_result: BTreeMap<(&'static str, &'static str), u64>,
    durations: Distribution,
}

impl RequestCounts {
    fn new() -> RequestCounts {
        let buckets = DURATION_BUCKETS.map(|bound| (Duration::from_millis(bound), 0)).into();
        let durations = Distribution { buckets, ..Distribution::default() };
        RequestCounts { by_verb_and_result: BTreeMap::new(), durations }
    }
}

/// Outcome of the attempt to write a Kubernetes Event to the federation API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventResult {
    Written,
    Failed,
    /// The Event was dropped because the queue of unwritten Events was full.
    Dropped,
}

impl FederateMetrics {
    pub fn new() -> Arc<FederateMetrics> {
        Arc::new(FederateMetrics(Mutex::default()))
    }

    pub fn count_request(
        &self,
        target: &Target,
        request: &ApiCall,
        result: &Result<Response, Failure>,
        duration: Duration,
    ) {
        let mut counts = self.lock();
        let RequestCounts { by_verb_and_result, durations } =
            counts.requests.entry(target.clone()).or_insert_with(RequestCounts::new);
        *by_verb_and_result.entry((verb(request), result_name(result))).or_default() += 1;
        for (bound, count) in &mut durations.buckets {
            if duration <= *bound {
                *count += 1;
            }
        }
        durations.count += 1;
        durations.sum += duration;
    }

    pub fn count_event(&self, result: EventResult) {
        let result = match result {
            EventResult::Written => "written",
            EventResult::Failed => "failed",
            EventResult::Dropped => "dropped",
        };
        *self.lock().events.entry(result).or_default() += 1;
    }

    /// Counts a request to the admin interface that was refused because of its `Host` header.
    pub fn count_refused_request(&self) {
        self.lock().refused_requests += 1;
    }

    /// Returns all metrics in the text format of Prometheus.
    pub fn text(&self, status: &FederationStatus) -> MetricsText {
        let mut scrape = Scrape::default();
        self.write_counters(status, &mut scrape);
        write_gauges(status, &mut scrape);
        encode_metrics(scrape)
    }

    fn write_counters(&self, status: &FederationStatus, scrape: &mut Scrape) {
        let mut counts = self.lock();
        // Former members are dropped, so that the number of label values is bounded.
        counts.requests.retain(|target, _| match target {
            Target::Federation => true,
            Target::Member(name) => status.clusters.iter().any(|cluster| *cluster.name == **name),
        });
        for (target, RequestCounts { by_verb_and_result, durations }) in &counts.requests {
            let cluster = ("cluster", server_name(target));
            for (&(verb, result), &count) in by_verb_and_result {
                let labels = &[cluster, ("verb", verb), ("result", result)];
                scrape.counter("signpost_federate_requests_total", "Requests to API servers.", labels, count);
            }
            let help = "Duration of requests to API servers, including failed ones.";
            scrape.histogram("signpost_federate_request_duration_seconds", help, &[cluster], durations.clone());
        }
        for (&result, &count) in &counts.events {
            scrape.counter("signpost_federate_events_total", "Events for users.", &[("result", result)], count);
        }
        let help = "Requests to the admin interface with an unknown name in the Host header.";
        scrape.counter("signpost_federate_admin_requests_refused_total", help, &[], counts.refused_requests);
    }

    fn lock(&self) -> MutexGuard<'_, ProcessCounts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn write_gauges(status: &FederationStatus, scrape: &mut Scrape) {
    let help = "1 if this instance leads.";
    scrape.gauge("signpost_federate_leader", help, &[], status.is_leader);
    let help = "1 if nothing is written to the members, for example after a restore.";
    scrape.gauge("signpost_federate_paused", help, &[], status.paused.is_some());
    let help = "Objects in the federation API that are copied to member clusters.";
    scrape.gauge("signpost_federate_objects", help, &[], status.objects.len());
    for (reason, count) in count_problems(status) {
        let help = "Objects with a problem, counted once per affected cluster.";
        scrape.gauge("signpost_federate_problems", help, &[("reason", reason)], count);
    }
    for cluster in &status.clusters {
        let labels = &[("cluster", cluster.name.as_str())];
        let help = "1 once all objects of the member cluster have been listed.";
        scrape.gauge("signpost_federate_cluster_synced", help, labels, cluster.is_synced);
        let help = "1 if the API server responds.";
        scrape.gauge("signpost_federate_cluster_reachable", help, labels, cluster.is_reachable);
        let help = "1 if most instances of `signpost federate` cannot reach the member cluster.";
        scrape.gauge("signpost_federate_cluster_dead", help, labels, cluster.is_dead);
        let help = "Copies of federated objects that exist in the member cluster.";
        scrape.gauge("signpost_federate_cluster_objects", help, labels, cluster.objects);
        let help = "Objects that are waiting to be written to an API server.";
        scrape.gauge("signpost_federate_queue_length", help, labels, cluster.queued);
        let help = "Copies in the member cluster whose original no longer exists in the federation API.";
        scrape.gauge("signpost_federate_orphans", help, labels, cluster.orphans);
    }
    for namespace in &status.namespaces {
        let labels = &[("federated_namespace", &*namespace.name), ("survives", namespace.survives.as_str())];
        let help =
            "1 for the answer to whether the namespace survives the loss of a cluster: yes, after a move, or no.";
        scrape.gauge("signpost_federate_namespace_survival", help, labels, true);
    }
}

/// Returns how many problems the federated objects currently have, for each problem reason.
fn count_problems(status: &FederationStatus) -> Vec<(&str, u64)> {
    let mut counts = BTreeMap::new();
    for (_, state) in status.objects.iter().flat_map(|object| &object.clusters) {
        // The state of a problem has the form `Reason: message`.
        let reason = state.split(|character: char| !character.is_ascii_alphanumeric()).next().unwrap_or_default();
        if matches!(reason, "synced" | "pending" | "unreachable") {
            continue;
        }
        let is_known = counts.contains_key(reason) || counts.len() < MAX_REASONS;
        let label = if is_known { reason } else { "Other" };
        *counts.entry(label).or_default() += 1;
    }
    counts.into_iter().collect()
}

fn verb(request: &ApiCall) -> &'static str {
    match request {
        ApiCall::Member(MemberRequest::Create { .. }) => "create",
        ApiCall::Member(MemberRequest::Update { .. }) => "update",
        ApiCall::Member(MemberRequest::Scale { .. }) => "scale",
        ApiCall::Member(MemberRequest::Adopt { .. }) => "adopt",
        ApiCall::Member(MemberRequest::Delete { .. }) => "delete",
        ApiCall::Member(MemberRequest::Release { .. }) => "release",
        ApiCall::Member(MemberRequest::CountUnschedulable { .. }) => "count_unschedulable",
        ApiCall::Member(MemberRequest::FindData { .. }) => "find_data",
        ApiCall::Member(MemberRequest::FindForeignObjects) => "find_foreign_objects",
        ApiCall::Federation(FederationRequest::SetMetadata { .. }) => "set_metadata",
        ApiCall::Federation(FederationRequest::SetStatus { .. }) => "set_status",
        ApiCall::Federation(FederationRequest::Store { .. }) => "store",
        ApiCall::Federation(FederationRequest::Forget) => "forget",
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
    use crate::controller::{MemberSummary, ObjectStatus};

    fn status(reasons: impl Iterator<Item = String>) -> FederationStatus {
        let object = ObjectStatus {
            kind: "Service".to_string(),
            namespace: "shop".to_owned(),
            name: "cart".to_owned(),
            clusters: reasons.map(|reason| ("east".to_owned(), reason)).collect(),
        };
        let cluster = MemberSummary {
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
        let text = FederateMetrics::new().text(&status(states.map(str::to_owned).into_iter())).unwrap();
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
        assert!(counts.contains(&("Other", 68)), "{counts:?}");
    }

    #[test]
    fn counters_of_a_removed_cluster_disappear() {
        let metrics = FederateMetrics::new();
        let status = status(std::iter::empty());
        let request = ApiCall::Member(MemberRequest::FindForeignObjects);
        for cluster in ["east", "west"] {
            let target = Target::Member(cluster.into());
            metrics.count_request(&target, &request, &Err(Failure::Throttled), Duration::from_millis(7));
            metrics.count_request(&target, &request, &Ok(Response::Gone), Duration::from_millis(7));
        }
        let text = metrics.text(&status).unwrap();
        assert!(text.contains("le=\"0.005\"} 0") && text.contains("le=\"0.02\"} 2"), "{text}");
        assert!(!text.contains("cluster=\"west\""), "{text}");
        assert!(text.contains("signpost_federate_request_duration_seconds_count{cluster=\"east\"} 2"), "{text}");
    }
}
