//! Search for objects that the federation did not create. They would be deleted together with their namespace.

use std::time::Duration;

use futures::{StreamExt, stream};
use kube::api::ListParams;
use serde_json::Value;
use signpost_core::text::clip;
use tokio::time::{Instant, sleep, timeout_at};

use super::{ApiServer, MAX_PAGES, PAGE_SIZE, REQUEST_TIMEOUT, change_failure, resource};
use crate::model::{FEDERATION_LABEL, Kind};
use crate::request::{Failure, NamespaceContent};
use crate::runtime::discovery::{DiscoveredKind, Discovery};

/// Maximum number of foreign objects (created by neither the federation nor Kubernetes) that a search result lists.
const MAX_NAMES: usize = 10;
/// Maximum number of gaps (parts that could not be searched) that the result of a search names.
const MAX_GAPS: usize = 3;
/// Maximum number of bytes quoted from an API server's error to explain why part of a namespace was not searched.
const MAX_MESSAGE: usize = 120;
/// Maximum number of parallel requests while searching a namespace. A cluster can have hundreds of kinds.
const PARALLEL_REQUESTS: usize = 8;
/// Time limit for searching a namespace. It is below [`REQUEST_TIMEOUT`], to leave time to report the unsearched kinds.
const SEARCH_TIMEOUT: Duration = REQUEST_TIMEOUT.saturating_sub(Duration::from_secs(5));
/// Maximum number of attempts for a request that is answered with 429 (Too Many Requests). A limit is needed because an API
/// server returns 429 forever for a kind whose conversion webhook is broken.
const MAX_ATTEMPTS: u32 = 4;
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// ConfigMaps that Kubernetes, OpenShift and Istio create in each namespace.
const SYSTEM_CONFIG_MAPS: [&str; 3] = ["kube-root-ca.crt", "openshift-service-ca.crt", "istio-ca-root-cert"];

/// Reason why a request failed during the search of a namespace for objects that the federation did not create.
enum SearchError {
    /// The API server works, but a list of kinds or objects cannot be read from it. The text says why.
    Gap(String),
    /// The API server is unreachable, so the controller repeats the search.
    Failed(Failure),
}

/// Search of one namespace for objects that the federation did not create.
struct Search<'s> {
    api: &'s ApiServer,
    namespace: &'s str,
    deadline: Instant,
}

impl ApiServer {
    /// Searches `namespace` for objects that the federation did not create, in all kinds that API discovery lists.
    pub(super) async fn find_foreign_objects(&self, namespace: &str) -> Result<NamespaceContent, Failure> {
        let search = Search { api: self, namespace, deadline: Instant::now() + SEARCH_TIMEOUT };
        let mut content = NamespaceContent::default();
        let discovery = search.send(|| Discovery::read(&self.client)).await;
        let Discovery { mut kinds, gaps } = or_gap(discovery, "discover the API groups", &mut content.gaps)?;
        content.gaps.extend(gaps);
        kinds.retain(is_deleted_with_namespace);
        let lists: Vec<_> = kinds.iter().map(|kind| search.find_foreign(kind, &kinds)).collect();
        for (kind, result) in kinds.iter().zip(in_parallel(lists).await) {
            let names = or_gap(result, &format!("list {}", kind.qualified_plural()), &mut content.gaps)?;
            content.foreign.extend(names);
        }
        shorten(&mut content.foreign, MAX_NAMES, "further objects");
        shorten(&mut content.gaps, MAX_GAPS, "further kinds cannot be searched");
        Ok(content)
    }
}

impl Search<'_> {
    /// Names objects of `kind` that the federation did not create, such as "Role admin". Stops at the first page with any.
    async fn find_foreign(&self, kind: &DiscoveredKind, kinds: &[DiscoveredKind]) -> Result<Vec<String>, SearchError> {
        let objects = resource(&kind.api_version, self.namespace, &kind.plural);
        let mut parameters = ListParams::default().limit(PAGE_SIZE);
        for _ in 0..MAX_PAGES {
            let page = self.send(|| self.api.list(objects.list_metadata(&parameters))).await?;
            let all = page.items.iter().map(|object| &object["metadata"]);
            let foreign = all.filter(|metadata| is_foreign(kind, metadata, &self.api.federation, kinds));
            let names: Vec<String> =
                foreign.map(|metadata| format!("{} {}", kind.name, metadata["name"].as_str().unwrap_or("?"))).collect();
            match page.next {
                Some(next) if names.is_empty() => parameters = parameters.continue_token(&next),
                _ => return Ok(names),
            }
        }
        Err(SearchError::Gap(format!("more than {} objects", MAX_PAGES * PAGE_SIZE as usize)))
    }

    /// Sends a request, and repeats it while the API server is busy.
    async fn send<T, F: Future<Output = kube::Result<T>>>(&self, request: impl Fn() -> F) -> Result<T, SearchError> {
        let mut attempts = 1;
        loop {
            let Ok(result) = timeout_at(self.deadline, request()).await else {
                return Err(SearchError::Gap(format!("no response within {SEARCH_TIMEOUT:?}")));
            };
            let reason = match result {
                Ok(response) => return Ok(response),
                Err(kube::Error::Api(status)) if status.code == 429 && attempts < MAX_ATTEMPTS => {
                    attempts += 1;
                    sleep(RETRY_DELAY).await;
                    continue;
                }
                Err(kube::Error::Api(status)) if status.code == 403 => {
                    "forbidden, see config/rbac/federation".to_owned()
                }
                Err(kube::Error::Api(status)) if status.code != 401 => {
                    let message = clip(status.message.trim(), MAX_MESSAGE);
                    format!("status {}: {message}", status.code)
                }
                Err(kube::Error::SerdeError(_)) => "invalid response".to_owned(),
                Err(error) => return Err(SearchError::Failed(change_failure(error))),
            };
            return Err(SearchError::Gap(reason));
        }
    }
}

/// Runs the requests with limited concurrency, and returns their results in the order of `requests`.
async fn in_parallel<F: Future>(requests: Vec<F>) -> Vec<F::Output> {
    // `buffered` would start no further request while the first one hangs.
    let numbered = requests.into_iter().enumerate().map(|(number, request)| async move { (number, request.await) });
    let numbered: Vec<_> = numbered.collect();
    let mut results: Vec<_> = stream::iter(numbered).buffer_unordered(PARALLEL_REQUESTS).collect().await;
    results.sort_by_key(|(number, _)| *number);
    results.into_iter().map(|(_, result)| result).collect()
}

/// Unwraps the result of a list request. If only this list is unreadable, notes "cannot ACTION (reason)" in `gaps` and
/// returns an empty list, so that the search continues.
fn or_gap<T: Default>(result: Result<T, SearchError>, action: &str, gaps: &mut Vec<String>) -> Result<T, Failure> {
    match result {
        Ok(items) => Ok(items),
        Err(SearchError::Gap(reason)) => {
            gaps.push(format!("cannot {action} ({reason})"));
            Ok(T::default())
        }
        Err(SearchError::Failed(failure)) => Err(failure),
    }
}

/// Truncates `texts` to `limit` entries and, if any were dropped, appends `rest` as a marker.
fn shorten(texts: &mut Vec<String>, limit: usize, rest: &str) {
    if texts.len() > limit {
        texts.truncate(limit);
        texts.push(rest.to_owned());
    }
}

/// Reports whether a kind has stored objects that the deletion of their namespace would destroy. Computed views, such as the
/// pods of metrics.k8s.io, have none.
fn is_deleted_with_namespace(kind: &DiscoveredKind) -> bool {
    kind.is_namespaced && (kind.supports("delete") || kind.supports("deletecollection"))
}

/// Reports whether somebody other than Kubernetes and the federation created the object and still needs it.
fn is_foreign(kind: &DiscoveredKind, metadata: &Value, federation: &str, searched: &[DiscoveredKind]) -> bool {
    let name = metadata["name"].as_str().unwrap_or_default();
    let has_label = metadata["labels"][FEDERATION_LABEL] == federation;
    // The controller has not necessarily seen objects of other kinds, whose federated object may have been lost.
    let is_federated =
        has_label && Kind::ALWAYS_WATCHED.iter().any(|watched| kind.is(watched.api_version(), watched.name()));
    let is_generated = match (kind.group(), kind.name.as_str()) {
        ("", "ConfigMap") => SYSTEM_CONFIG_MAPS.contains(&name),
        ("", "ServiceAccount") => name == "default",
        // Token of the default service account. Kubernetes created these Secrets until version 1.23.
        ("", "Secret") => {
            name.starts_with("default-token-")
                && metadata["annotations"]["kubernetes.io/service-account.name"] == "default"
        }
        // Endpoints have the labels of their Service, but no owner.
        ("", "Endpoints") => has_label,
        _ => false,
    };
    // The dependents of an object with the finalizer `orphan` are meant to survive its deletion.
    let keeps_dependents = items(&metadata["finalizers"]).iter().any(|finalizer| finalizer == "orphan");
    let is_deleted = !metadata["deletionTimestamp"].is_null() && !keeps_dependents;
    !(is_federated || is_generated || is_deleted || has_only_searched_owners(metadata, searched))
}

/// Reports whether the object has `ownerReferences`, and all of them refer to kinds in `searched`. The search of the
/// namespace skips such an object, because it examines the owners instead.
fn has_only_searched_owners(metadata: &Value, searched: &[DiscoveredKind]) -> bool {
    let owners = items(&metadata["ownerReferences"]);
    !owners.is_empty() && owners.iter().all(|owner| is_searched(owner, searched))
}

/// Reports whether `owner`, an entry of `ownerReferences`, refers to one of the `searched` kinds.
fn is_searched(owner: &Value, searched: &[DiscoveredKind]) -> bool {
    let api_version = owner["apiVersion"].as_str().unwrap_or_default();
    let name = owner["kind"].as_str().unwrap_or_default();
    searched.iter().any(|kind| kind.is(api_version, name))
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Parses a text such as `apps/v1 ReplicaSet`.
    fn kind(text: &str) -> DiscoveredKind {
        let (api_version, name) = text.split_once(' ').unwrap();
        DiscoveredKind { api_version: api_version.to_owned(), name: name.to_owned(), ..DiscoveredKind::default() }
    }

    #[test]
    fn objects_of_kubernetes_and_of_searched_owners_are_not_foreign() {
        let searched = ["apps/v1 ReplicaSet", "batch/v1 Job", "example.com/v2 Database"].map(kind);
        let owned_by = |owners: &[&str]| {
            let owners =
                owners.iter().map(|owner| kind(owner)).map(|k| json!({"apiVersion": k.api_version, "kind": k.name}));
            json!({"ownerReferences": owners.collect::<Vec<_>>()})
        };
        let token =
            |name: &str| json!({"name": name, "annotations": {"kubernetes.io/service-account.name": "default"}});
        let labelled = |federation: &str| json!({"labels": {FEDERATION_LABEL: federation}});
        for (text, metadata, expected) in [
            ("v1 ConfigMap", json!({"name": "settings"}), true),
            ("v1 ConfigMap", json!({"name": "kube-root-ca.crt"}), false),
            ("v1 Secret", json!({"name": "kube-root-ca.crt"}), true),
            ("v1 Secret", token("default-token-x7k2p"), false),
            ("v1 Secret", token("pipeline"), true),
            ("v1 ServiceAccount", json!({"name": "default"}), false),
            ("v1 ServiceAccount", json!({"name": "robot"}), true),
            ("iam.example.com/v1 ServiceAccount", json!({"name": "default"}), true),
            ("v1 Service", labelled("shop"), false),
            ("v1 Service", labelled("other"), true),
            ("v1 Endpoints", labelled("shop"), false),
            ("v1 Endpoints", json!({"name": "database"}), true),
            ("networking.k8s.io/v1 Ingress", labelled("shop"), true),
            ("v1 Pod", json!({"deletionTimestamp": "2026-01-01T00:00:00Z"}), false),
            ("batch/v1 Job", json!({"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["orphan"]}), true),
            ("v1 Pod", owned_by(&["apps/v1 ReplicaSet"]), false),
            ("v1 Pod", owned_by(&["batch.volcano.sh/v1alpha1 Job"]), true),
            ("v1 Pod", owned_by(&["batch/v1 Job", "v1 Node"]), true),
            ("apps/v1 StatefulSet", owned_by(&["example.com/v1 Database"]), false),
            ("v1 Pod", json!({"ownerReferences": null}), true),
            ("v1 Pod", json!(null), true),
        ] {
            assert_eq!(is_foreign(&kind(text), &metadata, "shop", &searched), expected, "{text} {metadata}");
        }
    }

    #[test]
    fn only_resources_with_deletable_objects_are_searched() {
        for (name, is_namespaced, verbs, expected) in [
            ("roles", true, &["delete", "list"][..], true),
            ("nodes", false, &["delete", "list"], false),
            ("pods", true, &["get", "list"], false),
        ] {
            let verbs = verbs.iter().map(ToString::to_string).collect();
            let resource = DiscoveredKind { is_namespaced, verbs, ..DiscoveredKind::default() };
            assert_eq!(is_deleted_with_namespace(&resource), expected, "{name}");
        }
    }
}
