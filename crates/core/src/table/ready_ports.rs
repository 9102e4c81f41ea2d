//! Ports of each cluster in SRV records, by the readiness of single ports.
//!
//! A port without a ready endpoint is omitted from the records of its cluster if another cluster has one. The other
//! cluster must be visible to all clients that see this one, so that readiness never makes a name disappear. If
//! the other cluster is not ready at all, it still counts: a change of its readiness then needs no compilation.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::IngressAddresses;
use crate::model::{ClusterAddress, ClusterBackend, Exposure, FederatedService, Label, Port, Protocol};
use crate::settings::ClusterConfig;

type PortName<'a> = (Option<&'a Label>, Protocol);

fn port_name(port: &Port) -> PortName<'_> {
    (port.name.as_ref(), port.protocol)
}

/// Ports of a service that have a ready endpoint in at least one cluster. If one of these ports is unready in another
/// cluster, that cluster gets no SRV record for the port.
pub(super) struct ReadyPorts<'a> {
    /// Ports that are ready in a cluster whose load balancer is usable by clients both inside and outside the clusters.
    everywhere: BTreeSet<PortName<'a>>,
    /// Ports that are ready in a cluster whose load balancer is usable by clients inside the clusters.
    inside_clusters: BTreeSet<PortName<'a>>,
}

/// Kinds of clients (outside or inside the clusters) whose answers contain the load balancer addresses of a backend.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Reach {
    external: bool,
    internal: bool,
}

impl Reach {
    fn new(backend: &ClusterBackend, cluster: &ClusterConfig) -> Reach {
        if backend.exposure == Exposure::ClusterOnly {
            return Reach { external: false, internal: false };
        }
        let addresses = IngressAddresses::new(backend, cluster);
        Reach { external: !addresses.external.is_empty(), internal: !addresses.internal.is_empty() }
    }
}

impl<'a> ReadyPorts<'a> {
    /// Collects the ready ports of a service. Returns `None` if no cluster has an unready port, which is the usual case.
    pub fn new(service: &'a FederatedService, clusters: &[ClusterConfig]) -> Option<ReadyPorts<'a>> {
        if service.backends.iter().all(|backend| backend.unready_ports.is_empty()) {
            return None;
        }
        let mut ready = ReadyPorts { everywhere: BTreeSet::new(), inside_clusters: BTreeSet::new() };
        for backend in &service.backends {
            let has_cluster_ip =
                matches!(&backend.cluster_address, ClusterAddress::Virtual(addresses) if !addresses.is_empty());
            let Reach { external, internal } = Reach::new(backend, &clusters[backend.cluster.index()]);
            if !has_cluster_ip || !internal {
                continue;
            }
            let unready: BTreeSet<PortName<'_>> = backend.unready_ports.iter().map(port_name).collect();
            for port in backend.ports.iter().map(port_name).filter(|name| !unready.contains(name)) {
                ready.inside_clusters.insert(port);
                if external {
                    ready.everywhere.insert(port);
                }
            }
        }
        Some(ready)
    }

    /// Returns the ports of a backend for SRV records, without those that are unready here but ready in another cluster.
    pub fn published<'b>(&self, backend: &'b ClusterBackend, cluster: &ClusterConfig) -> Cow<'b, [Port]> {
        if backend.unready_ports.is_empty() {
            return Cow::Borrowed(&backend.ports);
        }
        let Reach { external, internal } = Reach::new(backend, cluster);
        // A load balancer without a known address may get one for external clients.
        let is_for_internal_clients =
            backend.exposure == Exposure::ClusterOnly || (internal && !external && backend.hostnames.is_empty());
        let others = if is_for_internal_clients { &self.inside_clusters } else { &self.everywhere };
        let omitted: BTreeSet<PortName<'_>> =
            backend.unready_ports.iter().map(port_name).filter(|name| others.contains(name)).collect();
        let ports = backend.ports.iter().filter(|port| !omitted.contains(&port_name(port)));
        Cow::Owned(ports.cloned().collect())
    }
}
