//! Finds the kinds of an API server, and runs one watch for each kind of a changing set.

use std::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt;
use futures::future::{AbortHandle, abortable};
use futures::stream::FuturesUnordered;
use kube::Client;
use kube::core::Version;
use kube::core::discovery::v2::{APIGroupDiscovery, APIResourceDiscovery};
use tokio::sync::watch;
use tokio::time::sleep;

use super::client::within;
use crate::kind::{Kind, Resource};

/// Time between two discoveries. It is the longest time until the controller notices a new CustomResourceDefinition.
const INTERVAL: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(10);

/// Kinds of an API server, without Events, which are numerous and only describe other objects.
#[derive(Default)]
pub struct Discovery {
    /// Kinds, each in its most stable version.
    pub kinds: Vec<DiscoveredKind>,
    /// Reasons why `kinds` may be incomplete.
    pub gaps: Vec<String>,
}

/// Kind in one version of its API. Unlike a [`Kind`], it does not stay in memory.
#[derive(Default)]
pub struct DiscoveredKind {
    pub api_version: String,
    pub name: String,
    /// Name in URLs, such as `ingresses`.
    pub plural: String,
    pub is_namespaced: bool,
    pub has_status: bool,
    pub verbs: Vec<String>,
}

impl Discovery {
    /// Reads the two documents of aggregated discovery (KEP-3352).
    pub async fn read(client: &Client) -> kube::Result<Discovery> {
        let core = client.list_core_api_versions_aggregated().await?;
        let groups = client.list_api_groups_aggregated().await?;
        Ok(Discovery::from_documents([core.items, groups.items]))
    }

    fn from_documents(documents: [Vec<APIGroupDiscovery>; 2]) -> Discovery {
        let mut discovery = Discovery::default();
        // Older API servers respond with documents of another type, which have no items.
        if documents.iter().any(Vec::is_empty) {
            discovery.gaps.push("cannot discover the API groups (needs Kubernetes 1.27 or later)".to_owned());
        }
        for group in documents.into_iter().flatten() {
            discovery.add_group(group);
        }
        discovery.kinds.retain(|kind| !kind.is("v1", "Event") && !kind.is("events.k8s.io/v1", "Event"));
        discovery
    }

    fn add_group(&mut self, APIGroupDiscovery { metadata, mut versions }: APIGroupDiscovery) {
        let group = metadata.and_then(|metadata| metadata.name).unwrap_or_default();
        versions.sort_by_key(|entry| Reverse(Version::parse(entry.version.as_deref().unwrap_or_default()).priority()));
        // A kind may exist only in a less stable version of its group.
        let mut seen = BTreeSet::new();
        for version in versions {
            let path = format!("{group}/{}", version.version.unwrap_or_default());
            let api_version = path.trim_start_matches('/');
            if version.freshness.as_deref() == Some("Stale") {
                self.gaps.push(format!("cannot discover the kinds of {api_version} (its APIService is unavailable)"));
            }
            for resource in version.resources {
                if resource.verbs.is_empty() {
                    continue;
                }
                let is_new = seen.insert(resource.resource.clone());
                if is_new {
                    self.kinds.push(DiscoveredKind::new(api_version, resource));
                }
            }
        }
    }
}

impl DiscoveredKind {
    fn new(api_version: &str, resource: APIResourceDiscovery) -> DiscoveredKind {
        DiscoveredKind {
            api_version: api_version.to_owned(),
            name: resource.response_kind.and_then(|response| response.kind).unwrap_or_default(),
            plural: resource.resource.unwrap_or_default(),
            is_namespaced: resource.scope.as_deref() == Some("Namespaced"),
            has_status: resource.subresources.iter().any(|entry| entry.subresource.as_deref() == Some("status")),
            verbs: resource.verbs,
        }
    }

    pub fn supports(&self, verb: &str) -> bool {
        self.verbs.iter().any(|supported| supported == verb)
    }

    pub fn group(&self) -> &str {
        group_of(&self.api_version)
    }

    /// Returns the name that kubectl accepts, such as `ingresses.networking.k8s.io`.
    pub fn qualified_plural(&self) -> String {
        match self.group() {
            "" => self.plural.clone(),
            group => format!("{}.{group}", self.plural),
        }
    }

    /// Reports whether this is the kind `name`, in any version of the group of `api_version`.
    pub fn is(&self, api_version: &str, name: &str) -> bool {
        self.group() == group_of(api_version) && self.name == name
    }
}

/// Returns the group of an `apiVersion`. The name of the core group is empty.
fn group_of(api_version: &str) -> &str {
    api_version.split_once('/').map_or("", |(group, _)| group)
}

/// Returns the kinds whose objects the federation API stores.
pub async fn discover(client: &Client) -> Result<BTreeSet<Kind>, String> {
    let discovery = within(TIMEOUT, Discovery::read(client)).await?;
    Ok(discovery.kinds.iter().filter_map(stored_kind).chain(Kind::KNOWN).collect())
}

fn stored_kind(kind: &DiscoveredKind) -> Option<Kind> {
    // A CustomResourceDefinition that is being deleted no longer lists `patch`, but still accepts it. Its deletion waits
    // until the controller has removed its finalizer from the objects.
    let is_writable = kind.supports("patch") || kind.supports("deletecollection");
    let is_watchable = kind.supports("list") && kind.supports("watch");
    // The API server generates an IPAddress for each Service.
    let is_generated = kind.is("networking.k8s.io/v1", "IPAddress");
    if !is_writable || !is_watchable || is_generated {
        return None;
    }
    let DiscoveredKind { api_version, name, plural, .. } = kind;
    Kind::of(Resource { api_version, name, plural, is_namespaced: kind.is_namespaced, has_status: kind.has_status })
}

/// Discovers the kinds forever. Passes each new set to `announce`, and then to the receivers of `kinds`.
pub async fn run(client: &Client, kinds: &watch::Sender<BTreeSet<Kind>>, announce: impl Fn(BTreeSet<Kind>)) {
    let mut is_logged = false;
    loop {
        let result = discover(client).await;
        match &result {
            Ok(found) if *found != *kinds.borrow() => {
                announce(found.clone());
                kinds.send_replace(found.clone());
            }
            Err(error) if !is_logged => {
                tracing::warn!(error, "cannot discover the kinds of the federation API, retrying")
            }
            Ok(_) | Err(_) => {}
        }
        is_logged = result.is_err();
        sleep(INTERVAL).await;
    }
}

/// Runs `watch` for each kind, for as long as `kinds` contains it.
pub async fn for_each_kind<F: Future>(mut kinds: watch::Receiver<BTreeSet<Kind>>, watch: impl Fn(Kind) -> F) {
    let mut watches = FuturesUnordered::new();
    let mut handles: BTreeMap<Kind, AbortHandle> = BTreeMap::new();
    loop {
        let wanted = kinds.borrow_and_update().clone();
        for (_, handle) in handles.extract_if(.., |kind, _| !wanted.contains(kind)) {
            handle.abort();
        }
        for kind in wanted {
            if let Entry::Vacant(entry) = handles.entry(kind) {
                let (watch, handle) = abortable(watch(kind));
                watches.push(watch);
                entry.insert(handle);
            }
        }
        tokio::select! {
            Ok(()) = kinds.changed() => {}
            Some(_) = watches.next() => {}
            else => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_kind_has_its_most_stable_version_and_unknown_parts_are_named() {
        let [old, new] = ["olds", "news"].map(|plural| json!({"resource": plural, "verbs": ["list"]}));
        let groups = json!([{"metadata": {"name": "example.com"}, "versions": [
            {"version": "v2beta1", "resources": [old, new]},
            {"version": "v1", "resources": [old]},
            {"version": "v3", "freshness": "Stale"},
        ]}]);
        let Discovery { kinds, gaps } =
            Discovery::from_documents([Vec::new(), serde_json::from_value(groups).unwrap()]);
        let kinds: Vec<_> = kinds.iter().map(|kind| (&*kind.api_version, &*kind.plural)).collect();
        assert_eq!(kinds, [("example.com/v1", "olds"), ("example.com/v2beta1", "news")]);
        assert!(gaps.len() == 2 && gaps[0].contains("API groups") && gaps[1].contains("example.com/v3"), "{gaps:?}");
    }
}
