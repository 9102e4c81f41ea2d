//! Backends of the clusters with `addresses`. They come from the configuration instead of Kubernetes objects.

use crate::model::{
    ClusterAddress, ClusterBackend, ClusterId, Exposure, FederatedKey, FederatedService, HTTPS_PORT, Port, Protocol,
    sorted_unique,
};
use crate::settings::{ClusterSource, Config};

/// Clusters with `addresses`, and the names that they serve.
#[derive(Default)]
pub(super) struct FixedClusters {
    /// Configuration; `None` if it has no such cluster.
    config: Option<Config>,
    /// Names that exist without any object, in ascending order: those in `services` whose order lists such a cluster.
    pub names: Vec<FederatedKey>,
}

impl FixedClusters {
    pub fn new(config: &Config) -> FixedClusters {
        let fixed: Vec<_> = config.clusters.iter().filter(|cluster| cluster.source.has_addresses()).collect();
        if fixed.is_empty() {
            return FixedClusters::default();
        }
        let mut names = Vec::new();
        for zone in &config.zones {
            for key in zone.services.keys() {
                if fixed.iter().any(|cluster| zone.lists(key, &cluster.name)) {
                    names.push(key.clone());
                }
            }
        }
        FixedClusters { names: sorted_unique(names.into_iter()), config: Some(config.clone()) }
    }

    /// Returns `service` with a backend for each cluster with `addresses` that an order of `key` lists. Returns `None` if
    /// there is nothing to add.
    pub fn extend(&self, key: &FederatedKey, service: Option<&FederatedService>) -> Option<FederatedService> {
        let config = self.config.as_ref()?;
        let exported = service.and_then(|service| service.backends.iter().find(|backend| backend.exported));
        // Without an exported backend, the name exists only if the configuration has it in `services`.
        if exported.is_none() && self.names.binary_search(key).is_err() {
            return None;
        }
        let listed = config.clusters_with_ids().filter(|(_, cluster)| {
            cluster.source.has_addresses() && config.zones_with(key).any(|zone| zone.lists(key, &cluster.name))
        });
        let added: Vec<_> = listed.filter_map(|(id, cluster)| backend(id, &cluster.source, exported)).collect();
        if added.is_empty() {
            return None;
        }
        let mut service = service.cloned().unwrap_or_else(|| FederatedService::new(key.clone(), Vec::new()));
        service.backends.extend(added);
        service.backends.sort_by_key(|backend| backend.cluster);
        Some(service)
    }
}

/// Returns the backend of a cluster with `addresses`. It has the ports of another cluster's `exported` backend, or else
/// 443.
fn backend(id: ClusterId, source: &ClusterSource, exported: Option<&ClusterBackend>) -> Option<ClusterBackend> {
    let ClusterSource::Addresses { ips, hostnames } = source else { return None };
    let ports = match exported {
        Some(backend) if !backend.ports.is_empty() => backend.ports.clone(),
        Some(_) | None => vec![Port { name: None, protocol: Protocol::Tcp, number: HTTPS_PORT }],
    };
    Some(ClusterBackend {
        exposure: Exposure::LoadBalancer,
        cluster_address: ClusterAddress::Virtual(Vec::new()),
        ingress: ips.clone(),
        hostnames: hostnames.clone(),
        ports,
        ready: true,
        sticky: exported.is_some_and(|backend| backend.sticky),
        ..ClusterBackend::empty(id)
    })
}
