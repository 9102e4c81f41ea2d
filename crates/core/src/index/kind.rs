//! Kinds of Kubernetes objects that Signpost reads.

/// Kind of Kubernetes objects that Signpost lists and watches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ObjectKind {
    Service,
    EndpointSlice,
    /// ServiceExport of the MCS API.
    ServiceExport,
    /// ServiceImport of the MCS API.
    ServiceImport,
    /// `ServiceLoad` of `signpost.dev`.
    ServiceLoad,
    /// `ClusterLoad` of `signpost.dev`.
    ClusterLoad,
    /// Heartbeat of a voter's replica.
    Lease,
    /// ConfigMap with the votes of a voter's replica.
    HealthReport,
    /// ConfigMap with an operator's instruction for the cluster or one of its services.
    Directive,
}

impl ObjectKind {
    pub const ALL: [ObjectKind; 9] = [
        ObjectKind::Service,
        ObjectKind::EndpointSlice,
        ObjectKind::ServiceExport,
        ObjectKind::ServiceImport,
        ObjectKind::ServiceLoad,
        ObjectKind::ClusterLoad,
        ObjectKind::Lease,
        ObjectKind::HealthReport,
        ObjectKind::Directive,
    ];
    /// Kinds of objects that must be listed for every cluster with services.
    pub const CORE: [ObjectKind; 2] = [ObjectKind::Service, ObjectKind::EndpointSlice];

    /// Returns the name of the kind in Kubernetes.
    pub fn name(self) -> &'static str {
        match self {
            ObjectKind::Service => "Service",
            ObjectKind::EndpointSlice => "EndpointSlice",
            ObjectKind::ServiceExport => "ServiceExport",
            ObjectKind::ServiceImport => "ServiceImport",
            ObjectKind::ServiceLoad => "ServiceLoad",
            ObjectKind::ClusterLoad => "ClusterLoad",
            ObjectKind::Lease => "Lease",
            ObjectKind::HealthReport | ObjectKind::Directive => "ConfigMap",
        }
    }

    /// Returns the name of the objects in messages.
    pub fn plural(self) -> &'static str {
        match self {
            ObjectKind::Service => "Services",
            ObjectKind::EndpointSlice => "EndpointSlices",
            ObjectKind::ServiceExport => "ServiceExports",
            ObjectKind::ServiceImport => "ServiceImports",
            ObjectKind::ServiceLoad => "ServiceLoads",
            ObjectKind::ClusterLoad => "ClusterLoads",
            ObjectKind::Lease => "heartbeats of voters",
            ObjectKind::HealthReport => "reports of voters",
            ObjectKind::Directive => "directives",
        }
    }

    /// Returns the value of the metric label `kind`.
    pub fn label(self) -> &'static str {
        match self {
            ObjectKind::Service => "service",
            ObjectKind::EndpointSlice => "endpointslice",
            ObjectKind::ServiceExport => "serviceexport",
            ObjectKind::ServiceImport => "serviceimport",
            ObjectKind::ServiceLoad => "serviceload",
            ObjectKind::ClusterLoad => "clusterload",
            ObjectKind::Lease => "lease",
            ObjectKind::HealthReport => "healthreport",
            ObjectKind::Directive => "directive",
        }
    }

    /// Reports whether the load tracker stores this kind instead of the index.
    pub fn is_load(self) -> bool {
        matches!(self, ObjectKind::ServiceLoad | ObjectKind::ClusterLoad)
    }

    /// Reports whether the vote counter stores this kind instead of the index.
    pub fn is_vote(self) -> bool {
        matches!(self, ObjectKind::Lease | ObjectKind::HealthReport)
    }
}
