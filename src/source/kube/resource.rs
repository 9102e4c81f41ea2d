//! Paths and queries of the requests for a kind.

use signpost_core::index::{KindSelector, ObjectKind};

use super::client::encode_query;

/// Returns the path of the kind's collection in one of its API versions, without a query.
pub fn collection_path(kind: ObjectKind, api_version: &str, namespace: Option<&str>) -> String {
    // The core group has no name, and a path of its own.
    let root = if api_version.contains('/') { "apis" } else { "api" };
    let resource = kind.spec().resource;
    match namespace {
        None => format!("/{root}/{api_version}/{resource}"),
        Some(namespace) => format!("/{root}/{api_version}/namespaces/{namespace}/{resource}"),
    }
}

/// Returns the query parameter that selects the kind's objects, with `&` in front, or an empty string.
pub fn selector_parameter(kind: ObjectKind) -> String {
    match kind.spec().selector {
        KindSelector::All => String::new(),
        KindSelector::Prefilter(label) | KindSelector::Marker(label) => {
            format!("&labelSelector={}", encode_query(label))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn requests_follow_from_the_description_of_a_kind() {
        for (kind, namespace, path, selector) in [
            (ObjectKind::Service, None, "/api/v1/services", ""),
            (ObjectKind::ServiceImport, None, "/apis/multicluster.x-k8s.io/v1beta1/serviceimports", ""),
            (
                ObjectKind::Lease,
                Some("n"),
                "/apis/coordination.k8s.io/v1/namespaces/n/leases",
                "&labelSelector=signpost.dev%2Fhealth",
            ),
        ] {
            assert_eq!(collection_path(kind, kind.spec().group.versions[0], namespace), path);
            assert_eq!(selector_parameter(kind), selector);
        }
    }

    #[test]
    fn the_shipped_roles_permit_reading_every_kind() {
        let documents = include_str!("../../../config/rbac/rbac.yaml").split("\n---\n");
        let documents: Vec<Value> = documents.map(|text| serde_saphyr::from_str(text).unwrap()).collect();
        for spec in ObjectKind::ALL.map(ObjectKind::spec) {
            let group = spec.group.versions[0].split_once('/').map_or("", |(group, _)| group);
            let needed = [("apiGroups", group), ("resources", spec.resource), ("verbs", "list"), ("verbs", "watch")];
            let permits =
                |rule: &Value| needed.iter().all(|(key, item)| rule[key].as_array().unwrap().contains(&json!(item)));
            let mut rules = documents.iter().filter_map(|role| role["rules"].as_array()).flatten();
            assert!(rules.any(permits), "config/rbac/rbac.yaml and the Helm chart need a rule with {needed:?}");
        }
    }
}
