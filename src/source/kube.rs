//! Kubernetes source: lists and watches the objects of one cluster's API server.
//!
//! Each kind has its own [`Reflector`], which passes the objects to a `KindStore`.

use std::sync::Arc;

use futures::future::join_all;
use signpost_core::index::{KindSelector, ObjectKind};
use signpost_core::model::Label;
use signpost_core::settings::ClusterConfig;
use signpost_kube::{
    ACCEPT_JSON, ACCEPT_PROTOBUF, AccessError, ApiClient, Collection, Identities, KnownVersion, Reflector, Timing,
};

use self::cluster::ClusterContext;
pub use self::nodes::fetch_place;
use self::store::KindStore;
use super::{Feed, access, convert};

mod cluster;
mod nodes;
mod store;

/// Maximum number of namespaces that are listed and watched separately, which only requires permissions in
/// these namespaces. With more namespaces, the whole cluster is listed and the objects are filtered.
const MAX_SCOPES: usize = 16;

/// Loads the kubeconfig or the service account of the pod and builds the client. No request is sent. An error
/// requires action by the operator. An unreachable API server or a rejected certificate is not an error here.
pub async fn prepare(cluster: &ClusterConfig) -> Result<ApiClient, AccessError> {
    access::client(cluster.name.as_str(), &cluster.source, Timing::default()).await
}

/// Lists and watches all kinds until `feed.stop` is cancelled. `feed.relist.notify_one()` requests new lists
/// of all kinds.
pub async fn run(api: ApiClient, feed: Feed, identities: Arc<Identities>) {
    let stop = feed.stop.clone();
    stop.run_until_cancelled(follow(api, feed, identities)).await;
}

async fn follow(api: ApiClient, feed: Feed, identities: Arc<Identities>) {
    api.fetch_first_credential().await;
    // The version of a watch that no longer runs would never advance, and this replica would seem to be behind its readers.
    feed.status.retain_resource_versions(|kind, namespace| watched_namespaces(kind, &feed.config).contains(&namespace));
    let known = feed.status.sync_point();
    feed.status.start_source();
    let cluster = &ClusterContext::new(api, feed, identities, known.cluster_uid);
    let connection = &cluster.connection;
    let config = &cluster.feed.config;

    let stores: Vec<_> = config.kinds().into_iter().map(|kind| KindStore::new(cluster, kind)).collect();
    let mut reflectors = Vec::new();
    for store in &stores {
        let kind = store.kind;
        let scopes = watched_namespaces(kind, config).into_iter().map(|namespace| {
            let version = known.resource_versions.get(&(kind, namespace.cloned()));
            (namespace.map(Label::as_str), KnownVersion::new(version.cloned().unwrap_or_default()))
        });
        let api_versions = kind.spec().group.versions;
        let page_size = page_size(connection.api.timing(), kind);
        reflectors.push(Reflector::new(connection, store, collection(kind), api_versions, scopes, page_size).run());
    }

    let forward_requests = async {
        loop {
            cluster.feed.relist.notified().await;
            for store in &stores {
                store.expect_list();
            }
            connection.request_lists();
        }
    };
    let expiries = cluster.feed.status.follow_expiries(&connection.api);
    tokio::join!(join_all(reflectors), forward_requests, nodes::follow_place(cluster), expiries);
}

/// Returns the namespaces that each have their own list and watch of `kind`. `None` stands for the whole cluster.
fn watched_namespaces(kind: ObjectKind, cluster: &ClusterConfig) -> Vec<Option<&Label>> {
    match kind.namespaces(cluster) {
        list if (1..=MAX_SCOPES).contains(&list.len()) => list.into_iter().map(Some).collect(),
        _ => vec![None],
    }
}

/// Returns the API collection (list endpoint) of a kind in all namespaces, in the preferred version of its API group.
pub fn collection(kind: ObjectKind) -> Collection<'static> {
    let spec = kind.spec();
    Collection {
        is_namespaced: kind.is_namespaced(),
        label: match spec.selector {
            KindSelector::All => None,
            KindSelector::Prefilter(label) | KindSelector::Marker(label) => Some(label),
        },
        accept: if convert::supports_protobuf(kind) { ACCEPT_PROTOBUF } else { ACCEPT_JSON },
        ..Collection::new(spec.group.versions[0], kind.name(), spec.resource)
    }
}

/// Returns the page size for lists of `kind`. Services get larger pages than EndpointSlices, because both are listed
/// at the same time. The list of Services then ends earlier and is processed first, so the two complete lists are not
/// in memory together.
pub fn page_size(timing: &Timing, kind: ObjectKind) -> u32 {
    if kind == ObjectKind::Service { timing.page_size.saturating_mul(2) } else { timing.page_size }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn requests_follow_from_the_description_of_a_kind() {
        for (kind, namespace, path, selector) in [
            (ObjectKind::Service, None, "/api/v1/services", None),
            (ObjectKind::ServiceImport, None, "/apis/multicluster.x-k8s.io/v1beta1/serviceimports", None),
            (
                ObjectKind::Lease,
                Some("n"),
                "/apis/coordination.k8s.io/v1/namespaces/n/leases",
                Some("signpost.dev/health"),
            ),
        ] {
            let Collection { api_version, resource, label, .. } = collection(kind);
            assert_eq!(signpost_kube::collection_path(api_version, namespace, resource), path);
            assert_eq!(label, selector);
        }
    }

    #[test]
    fn the_shipped_roles_permit_reading_every_kind() {
        let documents = include_str!("../../config/rbac/rbac.yaml").split("\n---\n");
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
