//! Kinds of Kubernetes objects that Signpost reads, each described once.
//!
//! Requests to API servers, the recognition of manifests, `signpost diagnose`, messages and metrics follow from a
//! kind's [`KindSpec`]. For a new kind, add a line to `object_kinds!`, its description, and a variant of
//! [`Object`](super::Object). The compiler then asks for its conversion and its storage.

use crate::model::{GatewayKind, Label, RouteKind};
use crate::settings::{ClusterConfig, ExportRule, Namespaces};

/// Defines [`ObjectKind`] together with [`ObjectKind::ALL`], so that this list cannot lack a kind.
macro_rules! object_kinds {
    ($($(#[$doc:meta])* $kind:ident => $spec:ident,)*) => {
        /// Kind of Kubernetes objects that Signpost lists and watches.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum ObjectKind {
            $($(#[$doc])* $kind,)*
        }

        impl ObjectKind {
            /// Kinds in the order of their discriminants, so that `ALL[kind as usize]` is `kind`.
            pub const ALL: [ObjectKind; [$(ObjectKind::$kind),*].len()] = [$(ObjectKind::$kind),*];

            /// Returns the description of the kind.
            #[inline]
            pub fn spec(self) -> &'static KindSpec {
                match self {
                    $(ObjectKind::$kind => &$spec,)*
                }
            }
        }
    };
}

object_kinds! {
    Service => SERVICE,
    EndpointSlice => ENDPOINT_SLICE,
    ServiceExport => SERVICE_EXPORT,
    ServiceImport => SERVICE_IMPORT,
    ServiceLoad => SERVICE_LOAD,
    ClusterLoad => CLUSTER_LOAD,
    /// HorizontalPodAutoscaler, whose status gives a Service its load.
    Autoscaler => AUTOSCALER,
    /// Lease with the ballot of a Signpost instance.
    Lease => LEASE,
    /// ConfigMap with an operator's instruction for the cluster or one of its services.
    Directive => DIRECTIVE,
    Gateway => GATEWAY,
    ListenerSet => LISTENER_SET,
    HttpRoute => HTTP_ROUTE,
    GrpcRoute => GRPC_ROUTE,
    TlsRoute => TLS_ROUTE,
    Ingress => INGRESS,
    Namespace => NAMESPACE,
    /// ConfigMap with the dynamic updates that the instances of a cluster have received for one TSIG key.
    AcmeUpdates => ACME_UPDATES,
}

impl ClusterConfig {
    /// Returns the kinds of objects that are read from this cluster's API server or manifests.
    pub fn kinds(&self) -> Vec<ObjectKind> {
        ObjectKind::ALL.into_iter().filter(|kind| kind.is_read_from(self)).collect()
    }

    /// Reports whether watch events are expected: the cluster has an API server, and at least one kind is read from it.
    pub fn is_watched(&self) -> bool {
        self.source.is_api_server() && !self.kinds().is_empty()
    }
}

impl ObjectKind {
    /// Kinds of objects that must be listed for every cluster with services.
    pub const CORE: [ObjectKind; 2] = [ObjectKind::Service, ObjectKind::EndpointSlice];

    /// Returns the name of the kind in Kubernetes.
    pub fn name(self) -> &'static str {
        self.spec().name
    }

    /// Returns the plural name of the kind, for messages to operators.
    pub fn plural(self) -> &'static str {
        self.spec().plural
    }

    /// Returns the kind's identifier in the metric label `kind` and in snapshot files.
    pub fn label(self) -> &'static str {
        self.spec().label
    }

    /// Returns the kind with this [label](ObjectKind::label); `None` if this version does not know it.
    pub fn from_label(label: &str) -> Option<ObjectKind> {
        ObjectKind::ALL.into_iter().find(|kind| kind.label() == label)
    }

    /// Reports whether objects of this kind report the load of a cluster or service (autoscaler, ServiceLoad, ClusterLoad).
    pub fn is_load(self) -> bool {
        self.spec().store == Store::Loads
    }

    /// Reports whether objects of this kind carry the ballots of Signpost instances.
    pub fn is_vote(self) -> bool {
        self.spec().store == Store::Votes
    }

    /// Returns this kind as an `IndexedKind`; `None` for the kinds that the index does not store, such as votes.
    #[inline]
    pub fn indexed(self) -> Option<IndexedKind> {
        match self.spec().store {
            Store::Index(kind) => Some(kind),
            Store::Loads | Store::Votes | Store::Directives | Store::Acme => None,
        }
    }

    /// Reports whether this kind is only read for zones with the schema `hosts`.
    pub fn is_for_hosts(self) -> bool {
        matches!(self.indexed(), Some(IndexedKind::Route(_) | IndexedKind::Gateway(_) | IndexedKind::Namespace))
    }

    pub fn is_namespaced(self) -> bool {
        self.spec().scope != KindScope::Cluster
    }

    /// Reports whether the source of the cluster reads this kind.
    pub fn is_read_from(self, cluster: &ClusterConfig) -> bool {
        (self.spec().is_read)(cluster)
    }

    /// Returns the namespaces of the cluster's API server in which this kind is needed; empty: the whole cluster.
    pub fn namespaces(self, cluster: &ClusterConfig) -> Vec<&Label> {
        match (self.spec().scope, &cluster.namespaces) {
            (KindScope::Cluster, _) | (KindScope::ExportedNamespaces, Namespaces::All) => Vec::new(),
            (KindScope::ExportedNamespaces, Namespaces::Only(list)) => list.iter().collect(),
            (KindScope::VoteNamespace, _) => cluster.vote_namespace.iter().collect(),
            (KindScope::DirectiveNamespace, _) => cluster.directive_namespace.iter().collect(),
            (KindScope::AcmeNamespace, _) => cluster.acme.iter().map(|acme| &acme.namespace).collect(),
        }
    }
}

impl From<RouteKind> for ObjectKind {
    fn from(kind: RouteKind) -> ObjectKind {
        match kind {
            RouteKind::Http => ObjectKind::HttpRoute,
            RouteKind::Grpc => ObjectKind::GrpcRoute,
            RouteKind::Tls => ObjectKind::TlsRoute,
            RouteKind::Ingress => ObjectKind::Ingress,
            RouteKind::Service => ObjectKind::Service,
        }
    }
}

impl From<GatewayKind> for ObjectKind {
    fn from(kind: GatewayKind) -> ObjectKind {
        match kind {
            GatewayKind::Gateway => ObjectKind::Gateway,
            GatewayKind::ListenerSet => ObjectKind::ListenerSet,
        }
    }
}

/// Static properties of an [`ObjectKind`]. The private fields are documented at the `ObjectKind` methods that read them.
#[derive(Debug)]
pub struct KindSpec {
    name: &'static str,
    plural: &'static str,
    label: &'static str,
    pub group: &'static ApiGroup,
    /// Name of the resource in API paths and RBAC rules.
    pub resource: &'static str,
    scope: KindScope,
    pub selector: KindSelector,
    pub requirement: Requirement,
    pub store: Store,
    is_read: fn(&ClusterConfig) -> bool,
}

/// API group of a kind.
#[derive(Debug)]
pub struct ApiGroup {
    /// Supported values of `apiVersion`, the preferred one first. An API server only has to serve one of them. All versions
    /// listed here must agree in the fields that Signpost reads.
    pub versions: &'static [&'static str],
    /// Kinds of the group that Signpost does not use but accepts in manifests. Unknown kinds are reported as mistakes.
    pub other_kinds: &'static [&'static str],
}

/// Namespaces in which the objects of a kind are listed and watched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KindScope {
    /// The objects have no namespace.
    Cluster,
    ExportedNamespaces,
    VoteNamespace,
    DirectiveNamespace,
    AcmeNamespace,
}

/// Label selector for listing the objects of a kind. It tests only whether a label key is present.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KindSelector {
    All,
    /// Label that only saves traffic: the API server omits objects without it, which Signpost would ignore anyway.
    Prefilter(&'static str),
    /// Label that defines the kind: for example, a ConfigMap is a directive only if it has the directive label.
    Marker(&'static str),
}

/// Handling of a kind that the API server does not have or does not allow to be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requirement {
    /// Kind that every API server has. Its absence is an error.
    Always,
    /// Kind that the configuration uses, but that may not be installed yet. Its absence means no objects, and
    /// causes a warning.
    Configured {
        /// Name of the API to install, for messages.
        api: &'static str,
    },
    /// Kind that a cluster need not have. If it is not installed or may not be read, it counts as having no objects.
    Optional,
    /// Kind that every API server has, and that only one feature needs: directives or autoscalers. Missing permissions mean
    /// no objects, and cause a warning.
    Feature,
    /// Ballots, which the configuration enables for this cluster. Missing permissions mean that the
    /// cluster abstains, and cause a warning.
    Votes,
    /// Kind that defines host names or their addresses, such as an Ingress or Gateway. If it is not installed, it counts as
    /// having no objects. If it may not be read, the same applies, and a warning is logged.
    Hosts,
}

/// Component of Signpost that stores the objects of a kind. Each component has its own size limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Store {
    Index(IndexedKind),
    Loads,
    Votes,
    Directives,
    /// Module `acme` of the program, which verifies the signatures of the updates.
    Acme,
}

/// Kind that the [`Index`](super::Index) stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IndexedKind {
    Service,
    EndpointSlice,
    ServiceExport,
    ServiceImport,
    Route(RouteKind),
    Gateway(GatewayKind),
    Namespace,
}

/// Label key that marks the Leases with ballots.
pub const VOTE_LABEL: &str = "signpost.dev/health";
/// Label key that marks ConfigMaps with directives (operators' instructions, such as draining a cluster).
pub const DIRECTIVE_LABEL: &str = "signpost.dev/directive";
/// Label key that marks ConfigMaps with the dynamic updates of ACME clients.
pub const ACME_LABEL: &str = "signpost.dev/acme";

const SERVICE: KindSpec = KindSpec {
    name: "Service",
    plural: "Services",
    label: "service",
    group: &CORE_GROUP,
    resource: "services",
    scope: KindScope::ExportedNamespaces,
    selector: KindSelector::All,
    requirement: Requirement::Always,
    store: Store::Index(IndexedKind::Service),
    is_read: has_services,
};

const ENDPOINT_SLICE: KindSpec = KindSpec {
    name: "EndpointSlice",
    plural: "EndpointSlices",
    label: "endpointslice",
    group: &DISCOVERY_GROUP,
    resource: "endpointslices",
    scope: KindScope::ExportedNamespaces,
    selector: KindSelector::Prefilter("kubernetes.io/service-name"),
    requirement: Requirement::Always,
    store: Store::Index(IndexedKind::EndpointSlice),
    is_read: has_services,
};

const SERVICE_EXPORT: KindSpec = KindSpec {
    name: "ServiceExport",
    plural: "ServiceExports",
    label: "serviceexport",
    group: &MCS_GROUP,
    resource: "serviceexports",
    scope: KindScope::ExportedNamespaces,
    selector: KindSelector::All,
    requirement: Requirement::Configured { api: MCS_API },
    store: Store::Index(IndexedKind::ServiceExport),
    is_read: |cluster| has_services(cluster) && cluster.uses_service_exports(),
};

const SERVICE_IMPORT: KindSpec = KindSpec {
    name: "ServiceImport",
    plural: "ServiceImports",
    label: "serviceimport",
    group: &MCS_GROUP,
    resource: "serviceimports",
    scope: KindScope::ExportedNamespaces,
    selector: KindSelector::All,
    requirement: Requirement::Configured { api: MCS_API },
    store: Store::Index(IndexedKind::ServiceImport),
    is_read: |cluster| has_services(cluster) && cluster.mcs,
};

const SERVICE_LOAD: KindSpec = KindSpec {
    name: "ServiceLoad",
    plural: "ServiceLoads",
    label: "serviceload",
    group: &SIGNPOST_GROUP,
    resource: "serviceloads",
    scope: KindScope::ExportedNamespaces,
    selector: KindSelector::All,
    requirement: Requirement::Optional,
    store: Store::Loads,
    is_read: has_services,
};

const CLUSTER_LOAD: KindSpec = KindSpec {
    name: "ClusterLoad",
    plural: "ClusterLoads",
    label: "clusterload",
    group: &SIGNPOST_GROUP,
    resource: "clusterloads",
    scope: KindScope::Cluster,
    selector: KindSelector::All,
    requirement: Requirement::Optional,
    store: Store::Loads,
    is_read: has_services,
};

const AUTOSCALER: KindSpec = KindSpec {
    name: "HorizontalPodAutoscaler",
    plural: "HorizontalPodAutoscalers",
    label: "horizontalpodautoscaler",
    group: &AUTOSCALING_GROUP,
    resource: "horizontalpodautoscalers",
    scope: KindScope::ExportedNamespaces,
    selector: KindSelector::All,
    requirement: Requirement::Feature,
    store: Store::Loads,
    is_read: |cluster| has_services(cluster) && cluster.autoscalers,
};

const LEASE: KindSpec = KindSpec {
    name: "Lease",
    plural: "ballots",
    label: "lease",
    group: &COORDINATION_GROUP,
    resource: "leases",
    scope: KindScope::VoteNamespace,
    selector: KindSelector::Marker(VOTE_LABEL),
    requirement: Requirement::Votes,
    store: Store::Votes,
    is_read: |cluster| cluster.vote_namespace.is_some(),
};

const DIRECTIVE: KindSpec = KindSpec {
    name: "ConfigMap",
    plural: "directives",
    label: "directive",
    group: &CORE_GROUP,
    resource: "configmaps",
    scope: KindScope::DirectiveNamespace,
    selector: KindSelector::Marker(DIRECTIVE_LABEL),
    requirement: Requirement::Feature,
    store: Store::Directives,
    is_read: |cluster| {
        (has_services(cluster) && cluster.directive_namespace.is_some())
            || cluster.source.manifest_directory().is_some()
    },
};

const ACME_UPDATES: KindSpec = KindSpec {
    plural: "ConfigMaps with ACME challenges",
    label: "acme",
    scope: KindScope::AcmeNamespace,
    selector: KindSelector::Marker(ACME_LABEL),
    requirement: Requirement::Always,
    store: Store::Acme,
    is_read: |cluster| cluster.acme.is_some(),
    ..DIRECTIVE
};

const HTTP_ROUTE: KindSpec = KindSpec {
    name: "HTTPRoute",
    plural: "HTTPRoutes",
    label: "httproute",
    group: &GATEWAY_GROUP,
    resource: "httproutes",
    scope: KindScope::ExportedNamespaces,
    selector: KindSelector::All,
    requirement: Requirement::Hosts,
    store: Store::Index(IndexedKind::Route(RouteKind::Http)),
    is_read: |cluster| has_services(cluster) && cluster.hosts,
};

const GRPC_ROUTE: KindSpec = KindSpec {
    name: "GRPCRoute",
    plural: "GRPCRoutes",
    label: "grpcroute",
    group: &GATEWAY_GROUP,
    resource: "grpcroutes",
    store: Store::Index(IndexedKind::Route(RouteKind::Grpc)),
    ..HTTP_ROUTE
};

const TLS_ROUTE: KindSpec = KindSpec {
    name: "TLSRoute",
    plural: "TLSRoutes",
    label: "tlsroute",
    group: &GATEWAY_GROUP,
    resource: "tlsroutes",
    store: Store::Index(IndexedKind::Route(RouteKind::Tls)),
    ..HTTP_ROUTE
};

const INGRESS: KindSpec = KindSpec {
    name: "Ingress",
    plural: "Ingresses",
    label: "ingress",
    group: &NETWORKING_GROUP,
    resource: "ingresses",
    store: Store::Index(IndexedKind::Route(RouteKind::Ingress)),
    ..HTTP_ROUTE
};

const GATEWAY: KindSpec = KindSpec {
    name: "Gateway",
    plural: "Gateways",
    label: "gateway",
    group: &GATEWAY_GROUP,
    resource: "gateways",
    store: Store::Index(IndexedKind::Gateway(GatewayKind::Gateway)),
    ..HTTP_ROUTE
};

const LISTENER_SET: KindSpec = KindSpec {
    name: "ListenerSet",
    plural: "ListenerSets",
    label: "listenerset",
    group: &GATEWAY_GROUP,
    resource: "listenersets",
    store: Store::Index(IndexedKind::Gateway(GatewayKind::ListenerSet)),
    ..HTTP_ROUTE
};

/// Without the permission to read Namespaces, the status of a route decides whether a listener's selector admits it.
const NAMESPACE: KindSpec = KindSpec {
    name: "Namespace",
    plural: "Namespaces",
    label: "namespace",
    group: &CORE_GROUP,
    resource: "namespaces",
    scope: KindScope::Cluster,
    requirement: Requirement::Optional,
    store: Store::Index(IndexedKind::Namespace),
    ..HTTP_ROUTE
};

const CORE_GROUP: ApiGroup = ApiGroup {
    versions: &["v1"],
    other_kinds: &[
        "Binding",
        "ComponentStatus",
        "ConfigMap",
        "Endpoints",
        "Event",
        "LimitRange",
        "Namespace",
        "Node",
        "PersistentVolume",
        "PersistentVolumeClaim",
        "Pod",
        "PodTemplate",
        "ReplicationController",
        "ResourceQuota",
        "Secret",
        "ServiceAccount",
    ],
};
const DISCOVERY_GROUP: ApiGroup = ApiGroup { versions: &["discovery.k8s.io/v1"], other_kinds: &[] };
const AUTOSCALING_GROUP: ApiGroup = ApiGroup { versions: &["autoscaling/v2"], other_kinds: &[] };
const COORDINATION_GROUP: ApiGroup = ApiGroup { versions: &["coordination.k8s.io/v1"], other_kinds: &["Lease"] };
const SIGNPOST_GROUP: ApiGroup = ApiGroup { versions: &["signpost.dev/v1alpha1"], other_kinds: &[] };
const MCS_GROUP: ApiGroup =
    ApiGroup { versions: &["multicluster.x-k8s.io/v1beta1", "multicluster.x-k8s.io/v1alpha1"], other_kinds: &[] };
/// API group of the Gateway API. The installed release determines which of these versions each kind is served in.
const GATEWAY_GROUP: ApiGroup = ApiGroup {
    versions: &[
        "gateway.networking.k8s.io/v1",
        "gateway.networking.k8s.io/v1beta1",
        "gateway.networking.k8s.io/v1alpha3",
        "gateway.networking.k8s.io/v1alpha2",
    ],
    other_kinds: &["BackendLBPolicy", "BackendTLSPolicy", "GatewayClass", "ReferenceGrant", "TCPRoute", "UDPRoute"],
};
const NETWORKING_GROUP: ApiGroup = ApiGroup {
    versions: &["networking.k8s.io/v1"],
    other_kinds: &["IPAddress", "IngressClass", "NetworkPolicy", "ServiceCIDR"],
};
const MCS_API: &str = "the Multi-Cluster Services API";

fn has_services(cluster: &ClusterConfig) -> bool {
    cluster.export != ExportRule::Nothing
}
