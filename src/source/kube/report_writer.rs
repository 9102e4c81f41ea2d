//! Writer for this instance's votes. It writes a Lease as a heartbeat, and ConfigMaps with the votes, to the
//! API server of the instance's own cluster. The server process writes nothing else to any cluster.
//!
//! ConfigMaps are written when votes change, after a short pause since the last write. The Lease is written every five
//! seconds. It is written after the ConfigMaps, because it contains their generations. Failed writes are
//! repeated. Until they succeed, the other instances cannot read the votes, so this instance abstains.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;
use signpost_core::control::VoteUpdate;
use signpost_core::health::{HEARTBEAT_TIMEOUT, OwnReport};
use signpost_core::index::VOTE_LABEL;
use signpost_core::model::Label;
use signpost_core::model::votes::{EndpointVote, ReportContent, VoteReport};
use signpost_core::settings;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use super::client::{ApiClient, ApiError};
use crate::source::report;
use crate::source::status::{ErrorReason, SourceStatus};

/// Time between two heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// Pause between two writes of votes, for each ConfigMap of the report.
const PAUSE_PER_SHARD: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Timeout for a write, shorter than the time until the next heartbeat.
const WRITE_TIMEOUT: Duration = Duration::from_secs(4);
/// Delay after the first failed write. It doubles with each further failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(15);
/// Time between two checks whether the cluster's source has confirmed the identity of the API server.
const IDENTITY_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Annotation of the Lease with the name of the cluster that the instance votes for. `signpost diagnose` reads it.
pub const CLUSTER_ANNOTATION: &str = "signpost.dev/cluster";

/// Identity of this instance as a voter, and the location of its reports.
pub struct ReporterConfig {
    /// Cluster that this instance votes for.
    pub cluster: settings::ClusterConfig,
    /// Status of the source of `cluster`, which knows the identity of the cluster.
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
    let mut writer =
        ReportWriter { report: OwnReport::default(), heartbeat: 0, logged_error: None, full_logged: false, config };
    writer.run(updates).await;
}

struct ReportWriter {
    config: ReporterConfig,
    report: OwnReport,
    heartbeat: u64,
    /// Reason of the last logged error.
    logged_error: Option<ErrorReason>,
    /// True after the log message about too many endpoints.
    full_logged: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct WrittenObject<'a> {
    api_version: &'static str,
    kind: &'static str,
    metadata: WrittenMeta<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    spec: Option<LeaseSpec<'a>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    data: BTreeMap<&'static str, String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct WrittenMeta<'a> {
    name: &'a str,
    labels: BTreeMap<&'static str, &'static str>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    annotations: BTreeMap<&'static str, String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    owner_references: Vec<OwnerReference<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OwnerReference<'a> {
    api_version: &'static str,
    kind: &'static str,
    name: &'a str,
    uid: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct LeaseSpec<'a> {
    holder_identity: &'a str,
    lease_duration_seconds: u64,
    /// Time of the heartbeat, for information only. Readers do not compare it with their clocks.
    renew_time: String,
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
        let VoteUpdate::Vote(endpoint, up) = update else { return self.report.rewrite_all() };
        if !self.report.set_vote(endpoint, up) && !std::mem::replace(&mut self.full_logged, true) {
            tracing::warn!(
                cluster = %self.config.cluster.name,
                "too many endpoints for the vote reports, some get no vote from this instance"
            );
        }
    }

    /// Writes changed ConfigMaps and then the Lease, which refers to them.
    async fn write(&mut self, api: &mut Option<ApiClient>) -> Result<(), ApiError> {
        let api = match api {
            Some(api) => api,
            None => api.insert(ApiClient::open(&self.config.cluster).await?),
        };
        let generation = api.generation();
        if let Err(error) = self.verify_identity(api).await {
            api.renew(generation, &error).await;
            return Err(error);
        }
        for (shard, generation, votes) in self.report.begin_write() {
            let (name, body) = self.report_object(shard, generation, votes);
            self.put(api, "/api/v1", "configmaps", &name, &body).await?;
            self.report.finish_write(shard);
            self.config.writes.reports.fetch_add(1, Relaxed);
        }
        self.heartbeat += 1;
        let body = self.lease_object();
        self.put(api, "/apis/coordination.k8s.io/v1", "leases", &self.config.replica, &body).await?;
        self.config.writes.leases.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Checks that the API server has the UID that the cluster's source has accepted. In another cluster, the votes
    /// would count for that cluster.
    async fn verify_identity(&self, api: &ApiClient) -> Result<(), ApiError> {
        let got = match api.cluster_uid().await {
            // The permission is optional, as for the source.
            Err(error) if error.reason() == ErrorReason::Forbidden => return Ok(()),
            result => result?,
        };
        // After a start or a reload, the source reads the UID at the same time.
        let deadline = Instant::now() + WRITE_TIMEOUT;
        loop {
            match self.config.source.cluster_uid() {
                Some(known) if known == got => return Ok(()),
                _ if Instant::now() < deadline => sleep(IDENTITY_POLL_INTERVAL).await,
                Some(known) => return Err(ApiError::OtherCluster { known, got }),
                None => return Err(ApiError::UnconfirmedCluster { uid: got }),
            }
        }
    }

    async fn put(&self, api: &ApiClient, group: &str, plural: &str, name: &str, body: &[u8]) -> Result<(), ApiError> {
        let collection = format!("{group}/namespaces/{}/{plural}", self.config.namespace);
        let generation = api.generation();
        let result = api.create_or_patch(&collection, name, body, body, WRITE_TIMEOUT).await;
        if let Err(error) = &result {
            api.renew(generation, error).await;
        }
        result
    }

    fn report_object(&self, shard: u8, generation: u64, votes: Arc<[EndpointVote]>) -> (String, Vec<u8>) {
        let ReporterConfig { incarnation, electorate, .. } = self.config;
        let content = ReportContent { incarnation, generation, electorate, votes };
        let name = VoteReport::name(&self.config.replica, shard);
        let data = BTreeMap::from([(report::KEY, report::write(&content))]);
        let metadata = self.metadata(&name, BTreeMap::new());
        let body = to_json(&WrittenObject { api_version: "v1", kind: "ConfigMap", metadata, spec: None, data });
        (name, body)
    }

    fn lease_object(&self) -> Vec<u8> {
        let generations: Vec<String> = self.report.generations().iter().map(u64::to_string).collect();
        let annotations = BTreeMap::from([
            (CLUSTER_ANNOTATION, self.config.cluster.name.to_string()),
            ("signpost.dev/incarnation", report::format_hex(self.config.incarnation)),
            ("signpost.dev/beat", report::format_hex(self.heartbeat)),
            ("signpost.dev/generations", generations.join(",")),
        ]);
        let spec = LeaseSpec {
            holder_identity: &self.config.replica,
            lease_duration_seconds: HEARTBEAT_TIMEOUT.as_secs(),
            renew_time: format!("{:.6}", Timestamp::now()),
        };
        to_json(&WrittenObject {
            api_version: "coordination.k8s.io/v1",
            kind: "Lease",
            metadata: self.metadata(&self.config.replica, annotations),
            spec: Some(spec),
            data: BTreeMap::new(),
        })
    }

    fn metadata<'a>(&'a self, name: &'a str, annotations: BTreeMap<&'static str, String>) -> WrittenMeta<'a> {
        let ReporterConfig { replica, pod_uid, .. } = &self.config;
        let owner = |uid: &'a String| OwnerReference { api_version: "v1", kind: "Pod", name: replica, uid };
        let labels = BTreeMap::from([("app.kubernetes.io/managed-by", "signpost"), (VOTE_LABEL, "")]);
        WrittenMeta { name, labels, annotations, owner_references: pod_uid.iter().map(owner).collect() }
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

fn to_json(object: &WrittenObject<'_>) -> Vec<u8> {
    serde_json::to_vec(object).expect("strings and numbers are serializable")
}
