//! API resources of the watched kinds.

use signpost_core::index::ObjectKind;

/// API resource of a kind.
pub struct Resource {
    /// API path of each supported version of the group, the preferred one first.
    pub versions: &'static [&'static str],
    /// Resource name in API paths.
    pub plural: &'static str,
    /// Type of list responses, one for each version in `versions`.
    pub list_types: &'static [&'static str],
    /// Query parameter that selects the objects, or an empty string.
    pub selector: &'static str,
    /// True for namespaced kinds.
    pub is_namespaced: bool,
    pub requirement: Requirement,
}

/// Handling of a kind that the API server does not have or does not allow to be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requirement {
    /// Kind that every API server has. Its absence is an error.
    Always,
    /// Kind that the configuration uses, but that may not be installed yet. Its absence means no objects, and
    /// causes a warning.
    Configured,
    /// Kind that a cluster need not have. Its absence and missing permissions mean no objects.
    Optional,
    /// Directives, which the configuration enables for this cluster. Missing permissions mean no directives,
    /// and cause a warning.
    Directives,
    /// Vote reports, which the configuration enables for this cluster. Missing permissions mean that the
    /// cluster abstains, and cause a warning.
    Votes,
}

/// API group versions of the Multi-Cluster Services API. Clusters have either or both, and their objects have
/// the same structure.
const MCS_GROUP_VERSIONS: &[&str] = &["/apis/multicluster.x-k8s.io/v1beta1", "/apis/multicluster.x-k8s.io/v1alpha1"];

/// Label selector for vote reports. Other programs have Leases and ConfigMaps in the same namespace.
const VOTE_SELECTOR: &str = "&labelSelector=signpost.dev%2Fhealth";

impl Resource {
    pub fn for_kind(kind: ObjectKind) -> &'static Resource {
        match kind {
            ObjectKind::Service => &Resource {
                versions: &["/api/v1"],
                plural: "services",
                list_types: &["ServiceList of v1"],
                selector: "",
                is_namespaced: true,
                requirement: Requirement::Always,
            },
            ObjectKind::EndpointSlice => &Resource {
                versions: &["/apis/discovery.k8s.io/v1"],
                plural: "endpointslices",
                list_types: &["EndpointSliceList of discovery.k8s.io/v1"],
                // Slices without a Service are not used in answers.
                selector: "&labelSelector=kubernetes.io%2Fservice-name",
                is_namespaced: true,
                requirement: Requirement::Always,
            },
            ObjectKind::ServiceExport => &Resource {
                versions: MCS_GROUP_VERSIONS,
                plural: "serviceexports",
                list_types: &[
                    "ServiceExportList of multicluster.x-k8s.io/v1beta1",
                    "ServiceExportList of multicluster.x-k8s.io/v1alpha1",
                ],
                selector: "",
                is_namespaced: true,
                requirement: Requirement::Configured,
            },
            ObjectKind::ServiceImport => &Resource {
                versions: MCS_GROUP_VERSIONS,
                plural: "serviceimports",
                list_types: &[
                    "ServiceImportList of multicluster.x-k8s.io/v1beta1",
                    "ServiceImportList of multicluster.x-k8s.io/v1alpha1",
                ],
                selector: "",
                is_namespaced: true,
                requirement: Requirement::Configured,
            },
            ObjectKind::ServiceLoad => &Resource {
                versions: &["/apis/signpost.dev/v1alpha1"],
                plural: "serviceloads",
                list_types: &["ServiceLoadList of signpost.dev/v1alpha1"],
                selector: "",
                is_namespaced: true,
                requirement: Requirement::Optional,
            },
            ObjectKind::ClusterLoad => &Resource {
                versions: &["/apis/signpost.dev/v1alpha1"],
                plural: "clusterloads",
                list_types: &["ClusterLoadList of signpost.dev/v1alpha1"],
                selector: "",
                is_namespaced: false,
                requirement: Requirement::Optional,
            },
            ObjectKind::Lease => &Resource {
                versions: &["/apis/coordination.k8s.io/v1"],
                plural: "leases",
                list_types: &["LeaseList of coordination.k8s.io/v1"],
                selector: VOTE_SELECTOR,
                is_namespaced: true,
                requirement: Requirement::Votes,
            },
            ObjectKind::Directive => &Resource {
                versions: &["/api/v1"],
                plural: "configmaps",
                list_types: &["ConfigMapList of v1"],
                selector: "&labelSelector=signpost.dev%2Fdirective",
                is_namespaced: true,
                requirement: Requirement::Directives,
            },
            ObjectKind::HealthReport => &Resource {
                versions: &["/api/v1"],
                plural: "configmaps",
                list_types: &["ConfigMapList of v1"],
                selector: VOTE_SELECTOR,
                is_namespaced: true,
                requirement: Requirement::Votes,
            },
        }
    }

    /// Returns the path of the collection in the given version, without a query.
    pub fn path(&self, version: usize, namespace: Option<&str>) -> String {
        let (group, plural) = (self.versions[version], self.plural);
        match namespace {
            None => format!("{group}/{plural}"),
            Some(namespace) => format!("{group}/namespaces/{namespace}/{plural}"),
        }
    }
}
