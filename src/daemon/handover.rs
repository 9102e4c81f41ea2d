//! Transfer of the state to a successor, so that no answer goes back in time during an upgrade.
//!
//! 1. The predecessor sends an [`Offer`]. The successor reads only the clusters that the offer does not cover, for
//!    example new ones. Meanwhile, the predecessor continues as usual.
//! 2. The successor requests the state. The predecessor pauses its driver, and sends a snapshot of each synced cluster
//!    and its [`ControlMemory`]. No API server is involved.
//! 3. The successor starts to answer, with a paused driver. Both processes read the same sockets and give the same answers.
//! 4. The predecessor closes the connection after its last answer. The successor resumes its driver.
//!
//! If the successor fails, the predecessor resumes. All messages are lines of JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use signpost_core::control::ControlMemory;
use signpost_core::index::ObjectKey;
use signpost_core::model::{AvailabilityZone, ClusterPlace, Label, Region};
use signpost_core::settings::{ClusterConfig, ClusterScope, Config, Credentials, Registration};
use tokio::task::{JoinHandle, block_in_place, spawn};
use tracing::{info, warn};

use super::snapshot_writer::{run_blocking, snapshot_start, write_objects};
use super::sources::prepare_sources;
use super::tasks::{DriverTask, LISTENER_STOP_TIMEOUT};
use super::{Daemon, DaemonError, Driver};
use crate::report::InspectorClient;
use crate::snapshot::{self, SnapshotDraft, SnapshotHeader};
use crate::source::places::DiscoveredPlaces;
use crate::source::secrets::Registrations;
use crate::source::status::SyncPoint;

/// Maximum time without progress while the state is sent. Restoring a cluster with 200,000 Services takes 5 s.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum time for which the new process of an upgrade keeps its answers unchanged while the old process stops.
const PREDECESSOR_STOP_TIMEOUT: Duration = LISTENER_STOP_TIMEOUT.saturating_mul(2);

/// First message of the old process in an upgrade. It lists the clusters whose state the new process can take over, with
/// their locations, and the settings of clusters that Secrets register.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Offer {
    clusters: BTreeMap<Label, OfferedCluster>,
    /// Clusters that Secrets register; `None`: there are no such Secrets, or they were not listed.
    registrations: Option<BTreeMap<Label, OfferedRegistration>>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct OfferedCluster {
    scope: ClusterScope,
    kubeconfig_digest: Option<u64>,
    /// Region and availability zones of the cluster, if they were read from its Nodes instead of the configuration.
    place: Option<(Option<String>, Vec<String>)>,
    /// Objects from the last valid version of each manifest file, as (file, kind, key). They stay if the file turns
    /// invalid.
    last_good_objects: Vec<(String, String, ObjectKey)>,
}

/// [`Registration`] of a cluster as sent to the new process. It includes credentials; no other process can read them.
#[derive(Serialize, Deserialize)]
struct OfferedRegistration {
    kubeconfig: Option<String>,
    region: Option<String>,
    labels: BTreeMap<String, String>,
}

impl Offer {
    /// Reports whether the new process may take over the old process's objects of `cluster`. It may not if the new
    /// configuration is narrower, for example because it allows fewer namespaces.
    pub fn covers(&self, cluster: &ClusterConfig) -> bool {
        self.clusters.get(&cluster.name).is_some_and(|offered| offered.scope.is_within(&ClusterScope::new(cluster)))
    }

    /// Copies to `config` what the old process has discovered: clusters registered by Secrets, and the clusters' locations.
    pub fn add_discovered(&self, config: &mut Config, discovered: &DiscoveredPlaces, registrations: &Registrations) {
        let region = |name: &Option<String>| name.as_deref().map(|name| Region(name.into()));
        if let Some(offered) = self.registrations.as_ref().filter(|_| config.cluster_secrets.is_some()) {
            let registered = offered.iter().map(|(name, offered)| {
                let credentials = offered.kubeconfig.as_deref().map(Credentials::new);
                (
                    name.clone(),
                    Registration { credentials, region: region(&offered.region), labels: offered.labels.clone() },
                )
            });
            registrations.set_all(registered.collect(), BTreeMap::new(), 0);
            registrations.apply_to(config);
        }
        for (name, cluster) in &self.clusters {
            let Some((region_name, zones)) = &cluster.place else { continue };
            let availability_zones = zones.iter().map(|zone| AvailabilityZone(zone.as_str().into())).collect();
            discovered.set(name, ClusterPlace { region: region(region_name), availability_zones });
        }
        discovered.apply_to(&mut config.clusters);
    }
}

/// Tells the new process which clusters' state is available (`offer`), and blocks until it requests that state.
pub fn send_offer(mut stream: UnixStream, offer: &Offer) -> io::Result<()> {
    stream.set_write_timeout(Some(TRANSFER_TIMEOUT))?;
    write_line(&stream, offer)?;
    stream.read_exact(&mut [0])
}

/// Sends the new process the synced clusters' names and snapshots, then all other state. Cluster updates must be paused.
pub async fn send_state(mut stream: UnixStream, inspector: InspectorClient) -> io::Result<()> {
    let synced = inspector.inspect(|state| {
        let clusters = state.control.config().clusters_with_ids();
        let synced = clusters.filter(|(id, _)| state.control.index().is_synced(*id));
        synced.map(|(id, cluster)| (id, cluster.name.clone())).unzip()
    });
    let (ids, names): (Vec<_>, Vec<_>) = synced.await.ok_or(io::ErrorKind::Interrupted)?;
    stream = run_blocking(move || write_line(&stream, &names).map(|()| stream)).await?;
    for id in ids {
        let start = inspector.inspect(move |state| snapshot_start(state, id)).await.flatten();
        let begin = move |head: &SnapshotHeader| SnapshotDraft::new(stream, head);
        let draft = write_objects(&inspector, id, start.ok_or(io::ErrorKind::Interrupted)?, begin).await?;
        stream = run_blocking(move || draft.end()).await?;
    }
    let memory = inspector.inspect(|state| state.control.memory(|id| state.source(id).last_contact(), state.now));
    let memory = memory.await.ok_or(io::ErrorKind::Interrupted)?;
    run_blocking(move || write_line(&stream, &memory)).await
}

/// Connection over which the new process of an upgrade receives the state of the old one.
pub struct StateReceiver {
    stream: BufReader<UnixStream>,
    pub offer: Offer,
}

impl StateReceiver {
    /// Reads the old process's first message, which lists the clusters whose state it can send. Blocks.
    pub fn new(stream: UnixStream) -> io::Result<StateReceiver> {
        stream.set_read_timeout(Some(TRANSFER_TIMEOUT))?;
        let mut stream = BufReader::new(stream);
        Ok(StateReceiver { offer: read_line(&mut stream)?, stream })
    }

    /// Requests the state of the old process and loads it into `driver`, which maintains the record table. Blocks.
    ///
    /// Objects are only taken over for the clusters in `inherited`. For other clusters, only operator directives are. This
    /// process must already have listed those clusters itself; otherwise their names would disappear, so the call fails.
    fn receive(&mut self, driver: &mut Driver, config: &Config, inherited: &BTreeSet<Label>) -> io::Result<()> {
        self.stream.get_ref().write_all(b"\n")?;
        for name in read_line::<Vec<Label>>(&mut self.stream)? {
            let snapshot = snapshot::read_from(&mut self.stream, &name)
                .map_err(|error| io::Error::other(format!("the snapshot of {name} {error}")))?;
            let Some((id, cluster)) = config.find_cluster(&name) else { continue };
            let Some(offered) = self.offer.clusters.get(&name).filter(|_| inherited.contains(&name)) else {
                if driver.status().unsynced_clusters().contains(&name) {
                    return Err(io::Error::other(format!(
                        "the new configuration excludes objects of {name}, and its objects cannot be listed again"
                    )));
                }
                driver.restore_directives(id, snapshot);
                continue;
            };
            driver.restore(id, snapshot);
            // As after a reload, a changed kubeconfig may lead to another cluster.
            if offered.kubeconfig_digest != config.kubeconfig_digests.get(&cluster.source).copied() {
                driver.handles()[id.index()].status.restore_sync_point(SyncPoint::default());
            }
        }
        let mut memory: ControlMemory = read_line(&mut self.stream)?;
        self.offer.clusters.keys().filter(|name| !inherited.contains(name)).for_each(|name| memory.forget(name));
        driver.take_over(memory);
        self.check_predecessor_waits()
    }

    /// Checks that the old process is still paused for the upgrade. A closed connection means that it has cancelled the
    /// upgrade, so the received state may be outdated. Leaves the connection non-blocking.
    fn check_predecessor_waits(&self) -> io::Result<()> {
        let mut stream = self.stream.get_ref();
        stream.set_nonblocking(true)?;
        match stream.read(&mut [0]) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
            Ok(_) | Err(_) => Err(io::Error::other("it has cancelled the upgrade")),
        }
    }

    /// Returns a task that ends when the predecessor has sent its last answer.
    fn into_predecessor_end(self) -> JoinHandle<()> {
        let stream = tokio::net::UnixStream::from_std(self.stream.into_inner());
        spawn(async move {
            let closed = async { tokio::io::AsyncReadExt::read(&mut stream?, &mut [0]).await };
            if tokio::time::timeout(PREDECESSOR_STOP_TIMEOUT, closed).await.is_err() {
                warn!("previous process did not stop in time, resuming updates without waiting for it");
            }
        })
    }
}

impl Daemon {
    /// Returns the first message to the new process of an upgrade: the clusters whose state this process can hand over.
    pub(super) fn offer(&mut self) -> Offer {
        let region = |region: &Option<Region>| region.as_ref().map(|region| region.0.to_string());
        let clusters = self.config.clusters.iter().map(|cluster| {
            let zones = cluster.availability_zones.iter().map(|zone| zone.0.to_string());
            let offered = OfferedCluster {
                scope: ClusterScope::new(cluster),
                kubeconfig_digest: self.config.kubeconfig_digests.get(&cluster.source).copied(),
                place: cluster.location_from_nodes.then(|| (region(&cluster.region), zones.collect())),
                last_good_objects: self.sources.last_good_objects(cluster).to_list(),
            };
            (cluster.name.clone(), offered)
        });
        let registration = |(name, registration): (Label, Registration)| {
            let kubeconfig = registration.credentials.map(|credentials| credentials.kubeconfig().to_owned());
            (
                name,
                OfferedRegistration { kubeconfig, region: region(&registration.region), labels: registration.labels },
            )
        };
        let registered = self.registrations.registered().filter(|_| self.config.cluster_secrets.is_some());
        Offer {
            clusters: clusters.collect(),
            registrations: registered.map(|registered| registered.into_iter().map(registration).collect()),
        }
    }

    /// Pauses the driver and sends the state to the successor.
    pub(super) async fn hand_over_state(&mut self) -> Result<(), DaemonError> {
        let (driver, queue) = self.driver_task.stop().await?;
        self.driver_task = DriverTask::start_paused(driver, queue);
        if let Some(successor) = &mut self.successor {
            successor.send_state(self.inspector.clone());
        }
        Ok(())
    }

    /// Receives the state of the old process in an upgrade, if there is one, and starts reading the inherited clusters.
    /// Their updates are not applied to answers until the old process has stopped.
    pub(super) async fn take_over_state(&mut self) -> Result<(), DaemonError> {
        let Some(mut receiver) = self.predecessor.as_mut().and_then(|predecessor| predecessor.state.take()) else {
            return Ok(());
        };
        let names = self.config.cluster_names().into_iter();
        let inherited: BTreeSet<Label> = names.filter(|name| !self.sources.is_running(name)).collect();
        let prepared = prepare_sources(&self.config, |cluster| inherited.contains(&cluster.name)).await?;
        let (mut driver, queue) = self.driver_task.stop().await?;
        let received = block_in_place(|| receiver.receive(&mut driver, &self.config, &inherited));
        let handles = driver.handles().to_vec();
        self.driver_task = DriverTask::start_paused(driver, queue);
        received.map_err(DaemonError::State)?;
        for cluster in self.config.clusters.iter().filter(|cluster| inherited.contains(&cluster.name)) {
            let offered = receiver.offer.clusters.remove(&cluster.name);
            self.sources.last_good_objects(cluster).restore(offered.map(|o| o.last_good_objects).unwrap_or_default());
        }
        self.sources.start(prepared, &self.config, &handles);
        self.predecessor_end = Some(receiver.into_predecessor_end());
        info!(clusters = inherited.len(), "state of the previous process received");
        Ok(())
    }
}

fn write_line(mut stream: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    stream.write_all(&line)
}

fn read_line<T: DeserializeOwned>(stream: &mut impl BufRead) -> io::Result<T> {
    let mut line = Vec::new();
    stream.read_until(b'\n', &mut line)?;
    Ok(serde_json::from_slice(&line)?)
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use signpost_core::settings::{ClusterSecrets, ClusterSource, Namespaces};

    use super::*;

    #[test]
    fn registered_clusters_are_known_with_their_credentials_before_the_secrets_are_listed() {
        let mut config = Config::with_clusters(Vec::new());
        config.cluster_secrets = Some(ClusterSecrets::in_namespace("clusters"));
        let line =
            r#"{"registrations": {"oslo": {"kubeconfig": "text", "region": "north", "labels": {}}}, "future": 1}"#;
        let offer: Offer = read_line(&mut line.as_bytes()).unwrap();
        offer.add_discovered(&mut config, &DiscoveredPlaces::default(), &Registrations::new(Instant::now()));
        assert_eq!(config.clusters[0].source, ClusterSource::Registered(Some(Credentials::new("text"))));
        assert_eq!(config.clusters[0].region, Some(Region("north".into())));
        assert!(config.cluster_secrets.unwrap().listed);
    }

    #[test]
    fn an_offer_covers_clusters_whose_objects_are_still_allowed() {
        let only = |name| Namespaces::Only([Label::parse(name).unwrap()].into());
        let cluster = |name, namespaces| ClusterConfig { namespaces, ..ClusterConfig::named(name) };
        let scope = ClusterScope::new(&cluster("a", only("shop")));
        let offered = OfferedCluster { scope, kubeconfig_digest: None, place: None, last_good_objects: Vec::new() };
        let offer = Offer { clusters: [(Label::parse("a").unwrap(), offered)].into(), registrations: None };
        let clusters = [("a", only("shop")), ("a", Namespaces::All), ("a", only("blog")), ("b", only("shop"))];
        assert_eq!(
            clusters.map(|(name, namespaces)| offer.covers(&cluster(name, namespaces))),
            [true, true, false, false]
        );
    }
}
