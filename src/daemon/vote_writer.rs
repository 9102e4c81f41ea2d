//! Writer for this instance's votes. It writes a Lease as a heartbeat, and ConfigMaps with the votes, to the
//! API server of the instance's own cluster.
//!
//! ConfigMaps are written when votes change, after a short pause since the last write. The Lease is written every five
//! seconds. It is written after the ConfigMaps, because it contains their generations. Failed writes are
//! repeated. Until they succeed, the other instances cannot read the votes, so this instance abstains.
//!
//! The Lease also carries the round-trip times that were measured from this cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Value, json};
use signpost_core::control::VoteUpdate;
use signpost_core::health::{HEARTBEAT_TIMEOUT, OwnReport};
use signpost_core::index::{ObjectKind, VOTE_LABEL};
use signpost_core::model::Label;
use signpost_core::model::latency::LatencyReport;
use signpost_core::model::votes::{ReportContent, VoteReport};
use signpost_core::settings;
use signpost_kube::{ApiClient, ApiError, ErrorReason, Timing};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::source::access;
use crate::source::kube::collection;
use crate::source::report::{self, CLUSTER_ANNOTATION};
use crate::source::status::SourceStatus;

/// Time between two heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// Pause after writing changed health votes, if all votes fit into one ConfigMap (shard). With more ConfigMaps, the pause
/// is multiplied by their number, up to `MAX_PAUSE`.
const PAUSE_PER_SHARD: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Timeout for a write, shorter than the time until the next heartbeat.
const WRITE_TIMEOUT: Duration = Duration::from_secs(4);
/// Delay after the first failed write. It doubles with each further failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(15);

/// Identity under which this instance publishes its votes on endpoint health, and the place where it writes them.
pub struct ReporterConfig {
    /// This instance's own cluster. The votes are written to its API server and count as that cluster's votes.
    pub cluster: settings::ClusterConfig,
    /// Status of the task that watches `cluster`. It provides the cluster's UID, which is checked before votes are written.
    pub source: Arc<SourceStatus>,
    pub namespace: Label,
    /// Name of this instance among the voters of its cluster.
    pub replica: String,
    /// UID of the Pod with the name `replica`. Kubernetes deletes the written objects together with the Pod.
    pub pod_uid: Option<String>,
    pub electorate: u64,
    /// Random number that changes with each start of the process.
    pub incarnation: u64,
    pub writes: Arc<WriteCounters>,
}

/// Numbers of successful and failed writes.
#[derive(Debug, Default)]
pub struct WriteCounters {
    pub leases: AtomicU64,
    pub reports: AtomicU64,
    pub failed: AtomicU64,
}

/// Writes votes and heartbeats until the channel of updates is closed.
pub async fn write_reports(config: ReporterConfig, updates: mpsc::UnboundedReceiver<VoteUpdate>) {
    let (report, latency) = Default::default();
    let mut writer = ReportWriter { report, latency, heartbeat: 0, logged_error: None, full_logged: false, config };
    writer.run(updates).await;
}

struct ReportWriter {
    config: ReporterConfig,
    report: OwnReport,
    /// Round-trip times for the next heartbeat.
    latency: LatencyReport,
    heartbeat: u64,
    /// Reason of the last logged error.
    logged_error: Option<ErrorReason>,
    /// True once it was logged that the vote reports have no space for all endpoints.
    full_logged: bool,
}

impl ReportWriter {
    async fn run(&mut self, mut updates: mpsc::UnboundedReceiver<VoteUpdate>) {
        let mut api = None;
        let (mut next_heartbeat, mut next_write) = (Instant::now(), Instant::now());
        let mut failures = 0;
        loop {
            let at =
                if self.report.is_dirty() && failures == 0 { next_heartbeat.min(next_write) } else { next_heartbeat };
            tokio::select! {
                update = updates.recv() => match update {
                    Some(update) => {
                        self.apply(update);
                        continue;
                    }
                    None => return,
                },
                () = sleep_until(at) => {}
            }
            // Combine all waiting updates in one write.
            while let Ok(update) = updates.try_recv() {
                self.apply(update);
            }
            let now = Instant::now();
            // A heartbeat alone does not delay the next vote.
            if self.report.is_dirty() {
                next_write = now + (PAUSE_PER_SHARD * self.report.generations().len().max(1) as u32).min(MAX_PAUSE);
            }
            next_heartbeat = match self.write(&mut api).await {
                Ok(()) => {
                    failures = 0;
                    self.log_recovery();
                    now + HEARTBEAT_INTERVAL
                }
                Err(error) => {
                    failures += 1;
                    self.config.writes.failed.fetch_add(1, Relaxed);
                    self.log_error(&error);
                    let delay = RETRY_DELAY * 2u32.saturating_pow(failures - 1);
                    Instant::now()
                        + delay.min(MAX_RETRY_DELAY).max(error.retry_after().unwrap_or_default().min(MAX_RETRY_DELAY))
                }
            };
        }
    }

    fn apply(&mut self, update: VoteUpdate) {
        let (endpoint, up) = match update {
            VoteUpdate::Vote(endpoint, up) => (endpoint, up),
            VoteUpdate::Republish => return self.report.rewrite_all(),
            VoteUpdate::Latency(report) => return self.latency = report,
        };
        if !self.report.set_vote(endpoint, up) && !std::mem::replace(&mut self.full_logged, true) {
            tracing::warn!(
                cluster = %self.config.cluster.name,
                "too many addresses to fit into this instance's health reports, so it does not vote on all of them"
            );
        }
    }

    /// Writes the changed votes and the heartbeat. The client is created for the first write.
    async fn write(&mut self, api: &mut Option<ApiClient>) -> Result<(), ApiError> {
        let (cluster, timing) = (&self.config.cluster, Timing { write_timeout: WRITE_TIMEOUT, ..Timing::default() });
        let api = match api {
            Some(api) => api,
            None => api.insert(access::open(cluster.name.as_str(), &cluster.source, timing).await?),
        };
        let generation = api.generation();
        let result = self.write_objects(api).await;
        if let Err(error) = &result {
            api.renew(generation, error).await;
        }
        result
    }

    /// Writes changed ConfigMaps and then the Lease, which refers to them.
    async fn write_objects(&mut self, api: &ApiClient) -> Result<(), ApiError> {
        // Votes written to another cluster by mistake would count as that cluster's votes.
        access::verify_identity(api, &self.config.source).await?;
        let ReporterConfig { incarnation, electorate, .. } = self.config;
        for (shard, generation, votes) in self.report.begin_write() {
            let text = report::write(&ReportContent { incarnation, generation, electorate, votes });
            let name = VoteReport::name(&self.config.replica, shard);
            self.put(api, ObjectKind::HealthReport, &name, json!({"data": {report::KEY: text}})).await?;
            self.report.finish_write(shard);
            self.config.writes.reports.fetch_add(1, Relaxed);
        }
        self.heartbeat += 1;
        self.put(api, ObjectKind::Lease, &self.config.replica, self.lease()).await?;
        self.config.writes.leases.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Adds the type, the name, the labels and the owner to `object`, and creates or changes it.
    async fn put(&self, api: &ApiClient, kind: ObjectKind, name: &str, mut object: Value) -> Result<(), ApiError> {
        let ReporterConfig { namespace, replica, pod_uid, .. } = &self.config;
        let collection = collection(kind).in_namespace(namespace.as_str());
        object["apiVersion"] = json!(collection.api_version);
        object["kind"] = json!(collection.kind);
        let metadata = &mut object["metadata"];
        metadata["name"] = json!(name);
        metadata["labels"] = json!({"app.kubernetes.io/managed-by": "signpost", VOTE_LABEL: ""});
        if let Some(uid) = pod_uid {
            metadata["ownerReferences"] = json!([{"apiVersion": "v1", "kind": "Pod", "name": replica, "uid": uid}]);
        }
        api.create_or_patch(collection, name, &object, &object).await
    }

    /// Returns the content of the Lease.
    fn lease(&self) -> Value {
        let generations: Vec<String> = self.report.generations().iter().map(u64::to_string).collect();
        json!({
            "metadata": {"annotations": {
                CLUSTER_ANNOTATION: self.config.cluster.name.as_str(),
                "signpost.dev/incarnation": report::format_hex(self.config.incarnation),
                "signpost.dev/beat": report::format_hex(self.heartbeat),
                "signpost.dev/generations": generations.join(","),
                "signpost.dev/latency": report::write_latency(&self.latency),
            }},
            "spec": {
                "holderIdentity": self.config.replica,
                "leaseDurationSeconds": HEARTBEAT_TIMEOUT.as_secs(),
                // The time is for information only. Readers do not compare it with their clocks.
                "renewTime": format!("{:.6}", Timestamp::now()),
            },
        })
    }

    fn log_error(&mut self, error: &ApiError) {
        let reason = error.reason();
        if self.logged_error.replace(reason) != Some(reason) {
            let ReporterConfig { cluster, namespace, .. } = &self.config;
            tracing::warn!(
                cluster = %cluster.name,
                %namespace,
                reason = reason.label(),
                error = error.to_string(),
                "cannot write votes, this instance abstains, retrying"
            );
        }
    }

    fn log_recovery(&mut self) {
        if self.logged_error.take().is_some() {
            tracing::info!(cluster = %self.config.cluster.name, "votes are written again");
        }
    }
}
