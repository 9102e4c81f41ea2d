//! Location of a cluster from the topology labels of its nodes. Nodes change often, but their locations
//! hardly ever do. Only their metadata is therefore listed at long intervals, without a watch. A few complete nodes
//! are read only if the name of the region depends on the cloud provider.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt;
use serde::Deserialize;
use signpost_core::location::{is_ambiguous_region, qualified_region};
use signpost_core::model::{AvailabilityZone, ClusterPlace, Region};
use signpost_core::settings::MAX_AVAILABILITY_ZONES;
use signpost_kube::{ApiClient, ApiError, Collection, EncodedObject};
use tokio::time::{Instant, sleep};

use super::cluster::ClusterContext;
use crate::config::is_topology;

/// Time between two checks whether an API server that was unreachable at the start has responded to the other lists.
const CONTACT_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Number of nodes per page. The metadata of a node takes a few kB.
const PAGE_SIZE: u32 = 500;
/// Maximum number of pages of Nodes that are listed to find a cluster's location. More hardly add regions or zones.
const MAX_PAGES: u32 = 100;
/// Number of complete nodes that are read to find the cloud provider. One is not enough, because virtual nodes and
/// new nodes can lack a provider ID.
const PROVIDER_SAMPLE_SIZE: u32 = 10;
const NODES: Collection<'_> = Collection { is_namespaced: false, ..Collection::new("v1", "Node", "nodes") };
/// `Accept` header for metadata only. An API server without support for it sends the complete nodes.
const ACCEPT: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=1, application/json";

/// Regions and availability zones of a cluster's nodes.
#[derive(Debug, Default)]
struct TopologyCounts {
    /// Number of nodes in each region.
    regions: BTreeMap<String, usize>,
    availability_zones: BTreeSet<String>,
}

#[derive(Deserialize)]
struct NodeObject {
    metadata: NodeMeta,
}

#[derive(Deserialize)]
struct NodeMeta {
    labels: Option<TopologyLabels>,
}

#[derive(Deserialize)]
struct TopologyLabels {
    #[serde(rename = "topology.kubernetes.io/region")]
    region: Option<String>,
    #[serde(rename = "topology.kubernetes.io/zone")]
    zone: Option<String>,
}

#[derive(Deserialize)]
struct CompleteNode {
    spec: NodeSpec,
}

#[derive(Deserialize)]
struct NodeSpec {
    #[serde(rename = "providerID")]
    provider_id: String,
}

impl TopologyCounts {
    /// Adds a node from its JSON. Invalid nodes are ignored.
    fn add_node(&mut self, raw: &[u8]) {
        let Ok(NodeObject { metadata: NodeMeta { labels: Some(labels) } }) = serde_json::from_slice(raw) else {
            return;
        };
        let TopologyLabels { region, zone } = labels;
        if let Some(region) = region.filter(|text| is_topology(text)) {
            *self.regions.entry(region).or_default() += 1;
        }
        self.availability_zones.extend(zone.filter(|text| is_topology(text)));
    }

    /// Returns the region with the most nodes, and all zones. Of equally large regions, the first in
    /// alphabetical order wins.
    fn into_place(self) -> ClusterPlace {
        let largest = self.regions.iter().max_by_key(|&(region, node_count)| (node_count, Reverse(region)));
        let zones = self.availability_zones.iter().take(MAX_AVAILABILITY_ZONES);
        ClusterPlace {
            region: largest.map(|(region, _)| Region(Arc::from(region.as_str()))),
            availability_zones: zones.map(|zone| AvailabilityZone(Arc::from(zone.as_str()))).collect(),
        }
    }
}

/// Reads the cluster's location from its nodes at regular intervals, if the configuration states none. An error is
/// logged once. The location only affects the order of addresses in answers.
pub async fn follow_place(context: &ClusterContext) {
    let api = &context.connection.api;
    let cluster = &context.feed.config.name;
    if !context.feed.config.location_from_nodes {
        return;
    }
    context.feed.discovered.begin_pending(cluster);
    let mut has_failed = false;
    loop {
        context.connection.wait_while_throttled().await;
        let had_contact = context.feed.status.last_contact().is_some();
        // Another cluster behind the same name has other nodes.
        let result = context.confirm_identity().and_then(|()| fetch_place(api)).await;
        let had_failed = std::mem::replace(&mut has_failed, result.is_err());
        match result {
            Ok(place) => {
                let region = place.region.as_ref().map_or("unknown".to_owned(), |region| region.0.to_string());
                let zones = place.availability_zones.iter().map(|zone| &*zone.0).collect::<Vec<_>>().join(", ");
                let has_changed = context.feed.discovered.set(cluster, place);
                if has_changed {
                    tracing::info!(%cluster, %region, zones, "location read from nodes");
                }
            }
            Err(_) if had_failed => {}
            Err(error) => {
                let error = error.to_string();
                tracing::warn!(%cluster, error, "cannot read region and availability zones from nodes, retrying");
            }
        }
        // The start waits for a cluster that becomes reachable late, so its nodes are read as soon as its objects are.
        if has_failed && !had_contact {
            while context.feed.status.last_contact().is_none() {
                sleep(CONTACT_CHECK_INTERVAL).await;
            }
            continue;
        }
        context.feed.discovered.end_pending(cluster);
        sleep(if has_failed { api.timing().missing_kind_interval } else { api.timing().node_list_interval }).await;
    }
}

/// Lists the nodes and returns the cluster's location.
pub async fn fetch_place(api: &ApiClient) -> Result<ClusterPlace, ApiError> {
    let nodes = Collection { accept: ACCEPT, ..NODES };
    let deadline = Instant::now() + api.timing().list_timeout;
    let mut topology = TopologyCounts::default();
    let mut token = None;
    for _ in 0..MAX_PAGES {
        let page = api.list_page(nodes, Some(PAGE_SIZE), token, deadline, |node: EncodedObject| {
            topology.add_node(node.bytes());
            Ok(())
        });
        let head = page.await?;
        if !matches!(head.kind.as_str(), "PartialObjectMetadataList" | "NodeList") {
            return Err(ApiError::unexpected("a list of nodes", &head.kind));
        }
        token = head.continue_token;
        if token.is_none() {
            break;
        }
        sleep(api.timing().min_watch_interval).await;
    }
    let mut place = topology.into_place();
    if let Some(label) = &place.region
        && is_ambiguous_region(&label.0)
        && let Some(name) = fetch_qualified_region(api, &label.0).await?
    {
        place.region = Some(Region(name.into()));
    }
    Ok(place)
}

/// Reads some nodes with the region label `label`. Returns the region's name with the prefix of their cloud provider,
/// or `None` if the label itself is the name.
async fn fetch_qualified_region(api: &ApiClient, label: &str) -> Result<Option<&'static str>, ApiError> {
    let selector = format!("topology.kubernetes.io/region={label}");
    let nodes = Collection { label: Some(&selector), ..NODES };
    let deadline = Instant::now() + api.timing().list_timeout;
    let mut name = None;
    let page = api.list_page(nodes, Some(PROVIDER_SAMPLE_SIZE), None, deadline, |node: EncodedObject| {
        if let Ok(CompleteNode { spec }) = serde_json::from_slice(node.bytes()) {
            name = name.or(qualified_region(label, &spec.provider_id));
        }
        Ok(())
    });
    let head = page.await?;
    if head.kind != "NodeList" {
        return Err(ApiError::unexpected("a list of nodes", &head.kind));
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_region_with_most_nodes_is_used() {
        let cases: &[(&[&str], Option<&str>, &[&str])] = &[
            (&[], None, &[]),
            (&["{}", "[]", r#"{"metadata": {}}"#, r#"{"metadata": {"labels": null}}"#], None, &[]),
            (&[r#"{"metadata": {"labels": {"a": "b"}}}"#], None, &[]),
            (&["r1/a", "r1/b", "r2/a"], Some("r1"), &["a", "b"]),
            (&["r2/a", "r1/b"], Some("r1"), &["a", "b"]),
            (&["/a", "r1/"], Some("r1"), &["a"]),
            (&["r 1/a b"], None, &[]),
        ];
        for (nodes, region, zones) in cases {
            let mut topology = TopologyCounts::default();
            for node in *nodes {
                match node.split_once('/') {
                    Some((region, zone)) => {
                        let label = |name: &str, value: &str| match value {
                            "" => format!(r#""other.{name}": "x""#),
                            value => format!(r#""topology.kubernetes.io/{name}": "{value}""#),
                        };
                        let labels = format!("{}, {}", label("region", region), label("zone", zone));
                        topology
                            .add_node(format!(r#"{{"metadata": {{"name": "n", "labels": {{{labels}}}}}}}"#).as_bytes());
                    }
                    None => topology.add_node(node.as_bytes()),
                }
            }
            let place = topology.into_place();
            assert_eq!(place.region.as_ref().map(|region| &*region.0), *region, "{nodes:?}");
            assert_eq!(place.availability_zones.iter().map(|zone| &*zone.0).collect::<Vec<_>>(), *zones, "{nodes:?}");
        }
    }
}
