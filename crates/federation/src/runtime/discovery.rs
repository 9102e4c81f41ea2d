//! Finds the kinds of the federation API, and runs one watch for each kind of a changing set.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt;
use futures::future::{AbortHandle, abortable};
use futures::stream::FuturesUnordered;
use kube::Client;
use kube::discovery::{ApiCapabilities, ApiGroup, ApiResource, Discovery, Scope, verbs};
use tokio::sync::watch;
use tokio::time::sleep;

use super::within;
use crate::kind::{Kind, Resource};

/// Time between two discoveries. It is the longest time until the controller notices a new CustomResourceDefinition.
const INTERVAL: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the kinds whose objects the API server stores, each in its most stable version. It needs two requests.
pub async fn discover(client: &Client) -> Result<BTreeSet<Kind>, String> {
    let discovery = within(TIMEOUT, Discovery::new(client.clone()).run_aggregated()).await?;
    let resources = discovery.groups().flat_map(ApiGroup::resources_by_stability);
    Ok(resources.filter_map(|(resource, capabilities)| kind_of(&resource, &capabilities)).chain(Kind::KNOWN).collect())
}

fn kind_of(resource: &ApiResource, capabilities: &ApiCapabilities) -> Option<Kind> {
    let is_stored = [verbs::LIST, verbs::WATCH, verbs::PATCH].iter().all(|verb| capabilities.supports_operation(verb));
    // These objects are numerous, and only describe others.
    let is_generated = matches!(
        (resource.group.as_str(), resource.kind.as_str()),
        ("" | "events.k8s.io", "Event") | ("networking.k8s.io", "IPAddress")
    );
    if !is_stored || is_generated {
        return None;
    }
    let has = |name| capabilities.subresources.iter().any(|(one, _)| one.plural.rsplit('/').next() == Some(name));
    Kind::of(Resource {
        api_version: &resource.api_version,
        name: &resource.kind,
        plural: &resource.plural,
        is_namespaced: capabilities.scope == Scope::Namespaced,
        has_status: has("status"),
    })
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
        handles.extract_if(.., |kind, _| !wanted.contains(kind)).for_each(|(_, handle)| handle.abort());
        for kind in wanted {
            handles.entry(kind).or_insert_with(|| {
                let (watch, handle) = abortable(watch(kind));
                watches.push(watch);
                handle
            });
        }
        tokio::select! {
            Ok(()) = kinds.changed() => {}
            Some(_) = watches.next() => {}
            else => return,
        }
    }
}
