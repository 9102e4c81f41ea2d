//! Recognition of the kind of a manifest.

use signpost_core::index::ObjectKind;

/// Meaning of a document's `apiVersion` and `kind`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ManifestType {
    Object(ObjectKind),
    /// List whose items name their kind, or list of one kind, whose items may omit it.
    List(Option<ObjectKind>),
    /// Kind of a known API group that Signpost does not use. Directories of manifests usually contain such
    /// objects.
    Other,
    /// Kind that does not exist in a group that Signpost uses: probably a misspelt name of a used kind.
    Unknown,
}

pub(super) fn manifest_type(api_version: &str, kind: &str) -> ManifestType {
    /// Kinds of `v1` other than Service.
    const CORE: [&str; 16] = [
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
    ];
    const MCS_GROUP: &str = "multicluster.x-k8s.io/v1beta1";
    const MCS_ALPHA_GROUP: &str = "multicluster.x-k8s.io/v1alpha1";
    const LOAD_GROUP: &str = "signpost.dev/v1alpha1";
    match (api_version, kind) {
        ("v1", "Service") => ManifestType::Object(ObjectKind::Service),
        ("discovery.k8s.io/v1", "EndpointSlice") => ManifestType::Object(ObjectKind::EndpointSlice),
        (MCS_GROUP | MCS_ALPHA_GROUP, "ServiceExport") => ManifestType::Object(ObjectKind::ServiceExport),
        (MCS_GROUP | MCS_ALPHA_GROUP, "ServiceImport") => ManifestType::Object(ObjectKind::ServiceImport),
        (MCS_GROUP | MCS_ALPHA_GROUP, "ServiceExportList") => ManifestType::List(Some(ObjectKind::ServiceExport)),
        (MCS_GROUP | MCS_ALPHA_GROUP, "ServiceImportList") => ManifestType::List(Some(ObjectKind::ServiceImport)),
        (LOAD_GROUP, "ServiceLoad") => ManifestType::Object(ObjectKind::ServiceLoad),
        (LOAD_GROUP, "ClusterLoad") => ManifestType::Object(ObjectKind::ClusterLoad),
        (LOAD_GROUP, "ServiceLoadList") => ManifestType::List(Some(ObjectKind::ServiceLoad)),
        (LOAD_GROUP, "ClusterLoadList") => ManifestType::List(Some(ObjectKind::ClusterLoad)),
        ("v1", "List") => ManifestType::List(None),
        ("v1", "ServiceList") => ManifestType::List(Some(ObjectKind::Service)),
        ("discovery.k8s.io/v1", "EndpointSliceList") => ManifestType::List(Some(ObjectKind::EndpointSlice)),
        ("v1", kind) if CORE.contains(&kind) => ManifestType::Other,
        ("v1" | "discovery.k8s.io/v1" | MCS_GROUP | MCS_ALPHA_GROUP | LOAD_GROUP, _) => ManifestType::Unknown,
        // Other groups may have kinds with the same names, such as Knative's Service.
        _ => ManifestType::Other,
    }
}
