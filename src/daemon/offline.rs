//! Federation built from files only, for commands that explain or dump answers without a running server.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use signpost_core::index::{Object, ObjectKind, Update};
use signpost_core::model::ClusterId;
use signpost_core::settings::{ClusterSource, Config};
use signpost_core::table::{Publisher, TableReader};
use signpost_core::zonefile::ZoneData;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::federation::{ClusterHandle, Federation, FederationStatus, HostnameResolver, failing_resolver};
use super::{DaemonError, LoadedConfig};
use crate::source::{self, SourceMessage};

/// Returns a lookup that fails for all hostnames of load balancers.
fn no_resolver() -> HostnameResolver {
    failing_resolver("hostnames are not resolved without a server")
}

/// Federation of all clusters with manifests. Clusters behind an API server have no services.
pub struct Offline {
    pub config: Arc<Config>,
    pub zones: Arc<Vec<ZoneData>>,
    pub federation: Federation,
    pub reader: TableReader,
}

impl Offline {
    /// Reads the configuration at `path` and all files that it names. An invalid manifest is skipped.
    pub fn read(path: &Path) -> Result<Offline, DaemonError> {
        let LoadedConfig { mut config, zones, geo_map, .. } = LoadedConfig::load(path)?;
        let offline_config = Arc::make_mut(&mut config);
        if let Some(secrets) = &mut offline_config.cluster_secrets {
            secrets.listed = true;
        }
        offline_config.health = None;
        let started = Instant::now();
        let handles: Vec<ClusterHandle> =
            config.clusters_with_ids().map(|(id, _)| ClusterHandle::new(id, started)).collect();
        let (mut publisher, reader) = Publisher::new(config.clone(), &zones, 0);
        publisher.set_geo_map(geo_map);
        let messages: Vec<SourceMessage> =
            config.clusters_with_ids().flat_map(|(id, _)| read_lists(&config, id, &handles[id.index()])).collect();
        let (updates, queue) = mpsc::channel(messages.len().max(1));
        messages
            .into_iter()
            .for_each(|message| updates.try_send(message).expect("the queue has room for all messages"));
        // `run` applies all queued updates before it stops.
        let stop = CancellationToken::new();
        stop.cancel();
        let federation =
            Federation::new(started, publisher, handles, Arc::new(FederationStatus::default()), no_resolver(), 0);
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(DaemonError::Runtime)?;
        let (mut federation, _) = runtime.block_on(federation.run(queue, stop));
        federation.settle_loads();
        Ok(Offline { config, zones, federation, reader })
    }
}

/// Returns one list for each kind of the cluster's objects.
fn read_lists(config: &Config, id: ClusterId, handle: &ClusterHandle) -> Vec<SourceMessage> {
    let cluster = config.cluster(id);
    let mut objects = match &cluster.source {
        ClusterSource::Manifests { directory } => {
            let mut contents = source::manifests::read(directory, cluster, &config.limits);
            *handle.status.conditions() = std::mem::take(&mut contents.conditions);
            contents.by_kind()
        }
        ClusterSource::Kubeconfig { .. } | ClusterSource::InCluster | ClusterSource::Registered(_) => {
            Default::default()
        }
    };
    let mut kinds: Vec<ObjectKind> = cluster.kinds().into_iter().filter(|kind| !kind.is_vote()).collect();
    // EndpointSlices come first, because Services without them are held back.
    kinds.sort_by_key(|kind| *kind != ObjectKind::EndpointSlice);
    let list = |kind| {
        let objects: Vec<Object> = objects.remove(&kind).unwrap_or_default();
        (handle.number.clone(), Update::Reset { kind, objects, keep: Vec::new() })
    };
    kinds.into_iter().map(list).collect()
}
