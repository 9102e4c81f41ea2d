//! Writer of this instance's ballots, which go into a Lease in its own cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Value, json};
use signpost_core::health::{BALLOT_INTERVAL, BALLOT_LIFETIME};
use signpost_core::index::{ObjectKind, VOTE_LABEL};
use signpost_core::model::health::Ballot;
use signpost_core::settings::ClusterConfig;
use signpost_kube::{ApiClient, ApiError, Timing};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tracing::{info, warn};

use crate::source::access;
use crate::source::convert::ballot_annotations;
use crate::source::kube::collection;
use crate::source::status::SourceStatus;

/// Timeout for a write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(4);
/// Longest pause that an API server can ask for with `Retry-After`.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(15);

/// Task that writes the latest ballot. The health monitor decides when one is due.
pub struct BallotWriter {
    /// Cluster for which this instance votes.
    pub cluster: ClusterConfig,
    /// Status of the task that watches `cluster`. It provides the cluster's UID.
    pub source: Arc<SourceStatus>,
    pub writes: Arc<BallotWrites>,
}

/// Numbers of successful and failed writes.
#[derive(Debug, Default)]
pub struct BallotWrites {
    pub written: AtomicU64,
    pub failed: AtomicU64,
}

impl BallotWriter {
    /// Writes ballots until their channel is closed.
    pub async fn run(self, mut ballots: watch::Receiver<Ballot>) {
        let cluster = &self.cluster.name;
        let mut api = None;
        let mut logged_error = None;
        ballots.mark_changed();
        while ballots.changed().await.is_ok() {
            let ballot = ballots.borrow_and_update().clone();
            let start = Instant::now();
            let Err(error) = self.write(&mut api, &ballot).await else {
                self.writes.written.fetch_add(1, Relaxed);
                if logged_error.take().is_some() {
                    info!(%cluster, "votes are written again");
                }
                continue;
            };

            self.writes.failed.fetch_add(1, Relaxed);
            if logged_error != Some(error.reason()) {
                logged_error = Some(error.reason());
                let reason = error.reason().label();
                let error = error.to_string();
                warn!(%cluster, lease = %ballot.instance, reason, error, "cannot write votes, retrying");
            }
            let pause = error.retry_after().unwrap_or_default().clamp(BALLOT_INTERVAL, MAX_RETRY_DELAY);
            sleep_until(start + pause).await;
        }
    }

    /// Writes the Lease. The client is created for the first write.
    async fn write(&self, api: &mut Option<ApiClient>, ballot: &Ballot) -> Result<(), ApiError> {
        let cluster = &self.cluster;
        let timing = Timing { write_timeout: WRITE_TIMEOUT, ..Timing::default() };
        let api = match api {
            Some(api) => api,
            None => api.insert(access::open(cluster.name.as_str(), &cluster.source, timing).await?),
        };
        let namespace = cluster.vote_namespace.as_ref().expect("only a voter writes ballots").as_str();
        let leases = collection(ObjectKind::Lease).in_namespace(namespace);
        let lease = self.lease(ballot);
        let generation = api.generation();
        // A ballot that is written to another cluster by mistake would count for that cluster.
        let result = match access::verify_identity(api, &self.source).await {
            Ok(()) => api.create_or_patch(leases, &ballot.instance, &lease, &lease).await,
            failed => failed,
        };
        if let Err(error) = &result {
            api.renew(generation, error).await;
        }
        result
    }

    fn lease(&self, ballot: &Ballot) -> Value {
        // Kubernetes deletes the Lease together with its pod.
        let pod = variable("POD_NAME").zip(variable("POD_UID"));
        let owners = pod.map(|(name, uid)| [json!({"apiVersion": "v1", "kind": "Pod", "name": name, "uid": uid})]);
        json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {
                "name": &*ballot.instance,
                "labels": {"app.kubernetes.io/managed-by": "signpost", VOTE_LABEL: ""},
                "annotations": ballot_annotations(ballot, &self.cluster.name),
                "ownerReferences": owners,
            },
            "spec": {
                "holderIdentity": &*ballot.instance,
                "leaseDurationSeconds": BALLOT_LIFETIME.as_secs(),
                // The time turns each write into a watch event. Readers do not compare it with their clocks.
                "renewTime": format!("{:.6}", Timestamp::now()),
            },
        })
    }
}

/// Returns the name of this instance's pod, or else that of its machine, as a valid name of a Kubernetes object.
pub fn instance_name() -> String {
    let name =
        variable("POD_NAME").unwrap_or_else(|| rustix::system::uname().nodename().to_string_lossy().into_owned());
    let name: String = name.chars().map(object_name_character).take(200).collect();
    match name.trim_matches(['-', '.']) {
        "" => "signpost".to_owned(),
        trimmed => trimmed.to_owned(),
    }
}

/// Returns a character in lower case, or a hyphen if the name of a Kubernetes object cannot contain it.
fn object_name_character(character: char) -> char {
    if character.is_ascii_alphanumeric() || character == '.' { character.to_ascii_lowercase() } else { '-' }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
