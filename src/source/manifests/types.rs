//! Recognition of the kind of a manifest.

use signpost_core::index::{KindSelector, ObjectKind};

/// Meaning of a document's `apiVersion` and `kind`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ManifestType {
    Object(ObjectKind),
    /// List of objects. The value is the kind of the items, such as Service for a `ServiceList`; `None` for a `List`.
    List(Option<ObjectKind>),
    /// Kind of a known API group that Signpost does not use. Directories of manifests usually contain such
    /// objects.
    Other,
    /// Unknown kind in an API group that Signpost reads, probably a misspelling such as `Servcie`.
    Unknown,
}

/// Returns the type of a manifest whose `kind` is `name`. `hosts` is true if routes, Ingresses and Gateways are used.
pub(super) fn manifest_type(
    api_version: &str,
    name: &str,
    hosts: bool,
    has_label: impl Fn(&str) -> bool,
) -> ManifestType {
    if (api_version, name) == ("v1", "List") {
        return ManifestType::List(None);
    }
    // Other groups may have kinds with the same names, such as Knative's Service.
    let mut candidates = ObjectKind::ALL
        .into_iter()
        .filter(|kind| is_read_from_manifests(*kind, hosts) && kind.spec().group.versions.contains(&api_version));
    for kind in candidates.clone() {
        let marker = match kind.spec().selector {
            KindSelector::Marker(label) => Some(label),
            KindSelector::All | KindSelector::Prefilter(_) => None,
        };
        match name.strip_prefix(kind.name()) {
            Some("") if marker.is_none_or(&has_label) => return ManifestType::Object(kind),
            Some("List") if marker.is_none() => return ManifestType::List(Some(kind)),
            Some(_) | None => {}
        }
    }
    let is_unknown = candidates.any(|kind| !kind.spec().group.other_kinds.contains(&name));
    if is_unknown { ManifestType::Unknown } else { ManifestType::Other }
}

/// Reports whether manifests can provide objects of `kind`. Only API servers hold votes and ACME challenges.
fn is_read_from_manifests(kind: ObjectKind, hosts: bool) -> bool {
    !kind.is_vote() && kind != ObjectKind::AcmeUpdates && (hosts || !kind.is_for_hosts())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_is_recognised_by_group_kind_and_label() {
        for (api_version, name, label, expected) in [
            ("v1", "Service", "", ManifestType::Object(ObjectKind::Service)),
            ("v1", "ServiceList", "", ManifestType::List(Some(ObjectKind::Service))),
            ("v1", "ServiceAccount", "", ManifestType::Other),
            ("v1", "Services", "", ManifestType::Unknown),
            ("v1", "EndpointSlice", "", ManifestType::Unknown),
            ("v1", "ConfigMap", "signpost.dev/directive", ManifestType::Object(ObjectKind::Directive)),
            ("v1", "ConfigMap", "signpost.dev/health", ManifestType::Other),
            ("coordination.k8s.io/v1", "Lease", "signpost.dev/health", ManifestType::Other),
            ("discovery.k8s.io/v1", "EndpointSlice", "", ManifestType::Object(ObjectKind::EndpointSlice)),
            ("multicluster.x-k8s.io/v1alpha1", "ServiceExport", "", ManifestType::Object(ObjectKind::ServiceExport)),
            ("autoscaling/v2", "HorizontalPodAutoscaler", "", ManifestType::Object(ObjectKind::Autoscaler)),
            ("autoscaling/v1", "HorizontalPodAutoscaler", "", ManifestType::Other),
            ("autoscaling/v2beta2", "HorizontalPodAutoscaler", "", ManifestType::Other),
            ("serving.knative.dev/v1", "Service", "", ManifestType::Other),
        ] {
            assert_eq!(
                manifest_type(api_version, name, false, |key| key == label),
                expected,
                "{name} of {api_version}"
            );
        }
    }

    #[test]
    fn groups_with_host_names_are_only_known_in_clusters_with_host_names() {
        for (api_version, name, expected) in [
            ("gateway.networking.k8s.io/v1", "HTTPRoute", ManifestType::Object(ObjectKind::HttpRoute)),
            ("gateway.networking.k8s.io/v1alpha2", "TLSRoute", ManifestType::Object(ObjectKind::TlsRoute)),
            ("gateway.networking.k8s.io/v1", "GatewayClass", ManifestType::Other),
            ("gateway.networking.k8s.io/v1", "HttpRoute", ManifestType::Unknown),
            ("networking.k8s.io/v1", "IngressList", ManifestType::List(Some(ObjectKind::Ingress))),
            ("networking.istio.io/v1", "Gateway", ManifestType::Other),
        ] {
            assert_eq!(manifest_type(api_version, name, true, |_| false), expected, "{name} of {api_version}");
            assert_eq!(manifest_type(api_version, name, false, |_| false), ManifestType::Other, "{name}");
        }
    }
}
