//! Clients for the federation API and the members.

use std::error::Error;
use std::time::Duration;

use signpost_kube::{Access, AccessError, CheckedClient, ClusterIdentity, Timing};
use tokio::time::timeout;

use crate::model::{ClusterLabels, ClusterName};

/// Member cluster with a client for its API server.
#[derive(Clone)]
pub struct Member {
    pub name: ClusterName,
    pub labels: ClusterLabels,
    /// Client for the member's API server, from [`connect`].
    pub client: CheckedClient,
    /// Number that changes with `client`, such as a hash of its credentials. A change restarts the member's connections.
    pub client_version: u64,
}

/// Creates a client with the timing of the control plane. The arguments are those of [`signpost_kube::connect`].
pub async fn connect(
    name: &str,
    access: Access,
    identity: Option<ClusterIdentity>,
) -> Result<CheckedClient, AccessError> {
    let timing = Timing {
        // There can be hundreds of watches. They may be long, because a probe detects an unreachable API server.
        watch_timeout: Duration::from_secs(80),
        read_timeout: Duration::from_secs(90),
        // A failed watch is never resumed, because the API server may have been stopped for a restore.
        max_resume_age: Duration::ZERO,
        // Periodic lists are avoided, because a list can lack a copy that the controller has just created.
        relist_interval: Duration::from_hours(365 * 24),
        // ConfigMaps and Secrets can have 1 MiB each.
        page_size: 500,
        ..Timing::default()
    };
    signpost_kube::connect(name, access, identity, timing).await
}

/// Awaits `request` for at most `time_limit`. On failure or timeout, returns the cause as text.
pub async fn within<T, E: Error + 'static>(
    time_limit: Duration,
    request: impl Future<Output = Result<T, E>>,
) -> Result<T, String> {
    let result = timeout(time_limit, request).await.map_err(|_| format!("no response within {time_limit:?}"))?;
    result.map_err(|error| signpost_kube::root_cause(&error))
}
