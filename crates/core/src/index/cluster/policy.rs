//! Settings by which the index interprets the objects of a cluster.

use crate::index::kind::{IndexedKind, ObjectKind};

/// Settings of a cluster that affect the interpretation of its objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterPolicy {
    pub slices: SlicePolicy,
    /// True if the cluster can have services. If false, syncing needs no list of Services or EndpointSlices.
    pub has_services: bool,
    /// True if a ServiceExport also publishes its Service as `SERVICE.NAMESPACE.ZONE`, not only in MCS zones.
    pub honor_service_exports: bool,
    /// True if the cluster is synced only after a list of ServiceExports.
    pub needs_exports: bool,
    /// True if the cluster is synced only after a list of ServiceImports.
    pub needs_imports: bool,
    /// True if the cluster is synced only after lists of routes, Gateways and Ingresses.
    pub needs_hosts: bool,
}

/// Rule for the readiness of Services that have no EndpointSlice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SlicePolicy {
    /// Policy for API servers: a Service without EndpointSlices is not ready, because kube-proxy forwards nothing. A
    /// Service with a selector first gets 30 s, in which Kubernetes can create its slices.
    Expected,
    /// Policy for manifests: a Service without slices is ready if it has no selector, or if the whole cluster has no
    /// EndpointSlices.
    Optional,
}

impl From<SlicePolicy> for ClusterPolicy {
    fn from(slices: SlicePolicy) -> ClusterPolicy {
        ClusterPolicy {
            slices,
            has_services: true,
            honor_service_exports: false,
            needs_exports: false,
            needs_imports: false,
            needs_hosts: false,
        }
    }
}

impl ClusterPolicy {
    /// Reports whether the objects of this kind must have been listed before the cluster counts as synced.
    #[inline]
    pub(super) fn needs(self, kind: ObjectKind) -> bool {
        kind.indexed().is_some_and(|kind| match kind {
            IndexedKind::Service | IndexedKind::EndpointSlice => self.has_services,
            IndexedKind::ServiceExport => self.needs_exports,
            IndexedKind::ServiceImport => self.needs_imports,
            IndexedKind::Route(_) | IndexedKind::Gateway(_) | IndexedKind::Namespace => self.needs_hosts,
        })
    }
}
