//! Copy of the snapshots of a sibling: a running instance with the same configuration, such as another pod of the
//! Deployment. Without them, a new instance would forget each cluster that is unreachable at its start.
//!
//! The copies are ordinary files in the state directory, so they get the same checks as the instance's own snapshots.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use signpost_admin::client::{self, ClientError};
use signpost_core::model::Label;
use signpost_core::settings::{Config, MAX_CLUSTERS};
use tokio::net::lookup_host;
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{info, warn};

use crate::admin::snapshots::{SnapshotList, SnapshotListEntry};
use crate::files::atomic;
use crate::files::snapshot::{self, REGISTERED_CLUSTERS};
use crate::report::status::SyncState;

/// Time limit for the whole copy, with all its attempts.
const COPY_TIME: Duration = Duration::from_secs(5);
/// Time for which a sibling may be silent. It leaves time to try another one.
const SILENCE_LIMIT: Duration = Duration::from_millis(1_500);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Maximum number of requests for one file, so that it cannot use up the time of the others.
const MAX_FILE_ATTEMPTS: usize = 10;
/// Maximum size of all copied files in bytes, which is enough for 300,000 Services. It keeps a pod within the chart's limits
/// of memory and disk.
const MAX_TOTAL_SIZE: usize = 256 << 20;
/// Maximum size in bytes of the list of clusters.
const MAX_LIST_SIZE: usize = 1 << 20;

/// State of each cluster in the sibling. It is empty if no sibling was asked, or none has responded.
#[derive(Debug, Default)]
pub struct Sibling(SnapshotList);

impl Sibling {
    /// Copies the snapshots from `state.copyFrom`, unless the state directory has some. Takes at most [`COPY_TIME`].
    /// Failures are only logged.
    pub async fn copy_snapshots(config: &Config) -> Sibling {
        let (Some(directory), Some(address)) = (&config.state_directory, &config.copy_state_from) else {
            return Sibling::default();
        };
        if !snapshot::clusters(directory).is_empty() {
            return Sibling::default();
        }
        let mut client = SiblingClient::new(address);
        let list = match client.list().await {
            Ok(list) => list,
            Err(error) => {
                // The first pods of a Deployment have no sibling, so this is no warning.
                info!(address, error = error.to_string(), "no running instance responds, starting without snapshots");
                return Sibling::default();
            }
        };
        if config.cluster_secrets.is_some() {
            client.copy(REGISTERED_CLUSTERS, &directory.join(REGISTERED_CLUSTERS)).await;
        }
        for cluster in clusters_to_copy(config, &list) {
            client.copy(cluster.as_str(), &snapshot::path(directory, cluster)).await;
        }
        Sibling(list)
    }

    /// Reports whether the start waits for a cluster that has this `state` here. It waits until this instance knows as much
    /// as the sibling. A cluster that the sibling does not list must be synced or restored.
    pub fn is_awaited(&self, cluster: &Label, state: SyncState) -> bool {
        match self.0.get(cluster) {
            Some(SnapshotListEntry { is_read: true, .. }) => state != SyncState::Synced,
            Some(SnapshotListEntry { is_synced: true, .. }) | None => state == SyncState::NotSynced,
            Some(SnapshotListEntry { is_synced: false, .. }) => false,
        }
    }
}

/// Returns the sibling's clusters whose snapshots this instance can use. Unreachable clusters are first, because the time
/// may not suffice for all.
fn clusters_to_copy<'l>(config: &Config, list: &'l SnapshotList) -> Vec<&'l Label> {
    let mut clusters = Vec::new();
    for (cluster, entry) in list.iter().take(MAX_CLUSTERS) {
        // The clusters that Secrets register are not known yet.
        if entry.has_snapshot && (config.find_cluster(cluster).is_some() || config.cluster_secrets.is_some()) {
            clusters.push(cluster);
        }
    }
    clusters.sort_by_key(|cluster| list[*cluster].is_read);
    clusters
}

/// Reason why a request to a sibling has failed.
#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error("no complete response within {} s", COPY_TIME.as_secs())]
    TimedOut,
    #[error("the name cannot be resolved: {0}")]
    Lookup(io::Error),
    #[error("{0}")]
    Request(#[from] ClientError),
    #[error("the response has the status {0}")]
    Status(u16),
    #[error("the list of clusters is invalid: {0}")]
    InvalidList(#[from] serde_json::Error),
    #[error("the file cannot be written: {0}")]
    Write(io::Error),
}

/// Client for the admin interfaces behind one address, with the time and the size that remain for the copy.
struct SiblingClient<'a> {
    /// `HOST:PORT`.
    address: &'a str,
    deadline: Instant,
    remaining_bytes: usize,
    /// Number of failed requests. If the name has several addresses, each failure selects the next one.
    failures: usize,
}

impl<'a> SiblingClient<'a> {
    fn new(address: &'a str) -> SiblingClient<'a> {
        SiblingClient { address, deadline: Instant::now() + COPY_TIME, remaining_bytes: MAX_TOTAL_SIZE, failures: 0 }
    }

    async fn list(&mut self) -> Result<SnapshotList, CopyError> {
        Ok(serde_json::from_slice(&self.get("/snapshots", MAX_LIST_SIZE, usize::MAX).await?)?)
    }

    /// Stores the response to `/snapshots/NAME` in `file`, and logs the result.
    async fn copy(&mut self, name: &str, file: &Path) {
        match self.try_copy(name, file).await {
            Ok(bytes) => info!(name, address = self.address, bytes, "snapshot copied"),
            Err(error) => warn!(name, address = self.address, error = error.to_string(), "snapshot not copied"),
        }
    }

    /// Returns the size of the stored file in bytes.
    async fn try_copy(&mut self, name: &str, file: &Path) -> Result<usize, CopyError> {
        let content = self.get(&format!("/snapshots/{name}"), self.remaining_bytes, MAX_FILE_ATTEMPTS).await?;
        self.remaining_bytes -= content.len();
        let written = block_in_place(|| {
            atomic::create_private_directory(file.parent().expect("the file is in the state directory"))?;
            atomic::replace(file, atomic::PRIVATE, &content)
        });
        written.map(|()| content.len()).map_err(CopyError::Write)
    }

    /// Repeats a request until it succeeds, or the time or the `attempts` are used up. Behind a Service, each connection can
    /// reach another pod.
    async fn get(&mut self, path: &str, max_bytes: usize, attempts: usize) -> Result<Vec<u8>, CopyError> {
        let mut last_error = CopyError::TimedOut;
        for _ in 0..attempts {
            match timeout_at(self.deadline, self.get_once(path, max_bytes)).await {
                Ok(Ok(body)) => return Ok(body),
                Ok(Err(error)) => last_error = error,
                Err(_) => break,
            }
            self.failures += 1;
            if Instant::now() >= self.deadline {
                break;
            }
            sleep(RETRY_PAUSE).await;
        }
        Err(last_error)
    }

    async fn get_once(&self, path: &str, max_bytes: usize) -> Result<Vec<u8>, CopyError> {
        let addresses: Vec<SocketAddr> = lookup_host(self.address).await.map_err(CopyError::Lookup)?.collect();
        let address = addresses.iter().cycle().nth(self.failures);
        let address = *address.ok_or_else(|| CopyError::Lookup(io::ErrorKind::NotFound.into()))?;
        let (status, body) = client::get_with_timeout(address, path, max_bytes, SILENCE_LIMIT).await?;
        if status.is_success() { Ok(body) } else { Err(CopyError::Status(status.as_u16())) }
    }
}
