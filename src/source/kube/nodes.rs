//! Location of a cluster from the topology labels of its nodes. Nodes change often, but their locations
//! hardly ever do. Only their metadata is therefore listed at long intervals, without a watch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Deserialize;
use signpost_core::model::{AvailabilityZone, ClusterPlace, Region};
use signpost_core::settings::MAX_AVAILABILITY_ZONES;
use tokio::time::{Instant, sleep};

use super::client::{ApiClient, ApiError, encode_query};
use super::list::JsonListDecoder;
use crate::config::is_topology;

/// Number of nodes per page. The metadata of a node takes a few kB.
const PAGE_SIZE: u32 = 500;
/// Maximum number of pages. More nodes hardly add new regions or zones.
const MAX_PAGES: u32 = 100;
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
    #[serde(default)]
    labels: Option<TopologyLabels>,
}

#[derive(Deserialize)]
struct TopologyLabels {
    #[serde(rename = "topology.kubernetes.io/region", default)]
    region: Option<String>,
    #[serde(rename = "topology.kubernetes.io/zone", default)]
    zone: Option<String>,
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
        let largest = self.regions.iter().max_by(|a, b| a.1.cmp(b.1).then(b.0.cmp(a.0)));
        let zones = self.availability_zones.iter().take(MAX_AVAILABILITY_ZONES);
        ClusterPlace {
            region: largest.map(|(region, _)| Region(Arc::from(region.as_str()))),
            availability_zones: zones.map(|zone| AvailabilityZone(Arc::from(zone.as_str()))).collect(),
        }
    }
}

/// Lists the nodes and returns the cluster's location.
pub async fn fetch_place(api: &ApiClient) -> Result<ClusterPlace, ApiError> {
    let timing = api.timing();
    let deadline = Instant::now() + timing.list_timeout;
    let mut topology = TopologyCounts::default();
    let mut token: Option<String> = None;
    for _ in 0..MAX_PAGES {
        let parameter = token.as_deref().map(|token| format!("&continue={}", encode_query(token))).unwrap_or_default();
        let target = format!("/api/v1/nodes?limit={PAGE_SIZE}{parameter}");
        let mut body = api.get_accepting(&target, ACCEPT, "a list of nodes", timing.read_timeout).await?;
        let mut decoder = JsonListDecoder::default();
        while let Some(chunk) = body.next_chunk(deadline.min(Instant::now() + timing.read_timeout)).await? {
            decoder.feed(&chunk, &mut |raw| {
                topology.add_node(raw);
                Ok(())
            })?;
        }
        let head = decoder.finish()?;
        if !matches!(head.kind.as_str(), "PartialObjectMetadataList" | "NodeList") {
            return Err(ApiError::Unexpected { expected: "a list of nodes", got: head.kind });
        }
        token = head.continue_token;
        if token.is_none() {
            break;
        }
        sleep(timing.min_watch_interval).await;
    }
    Ok(topology.into_place())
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
