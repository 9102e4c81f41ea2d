//! Settings on which the locations of clients depend. A reload reuses its earlier results only while these are equal.
//!
//! A missing setting would send clients to the wrong cluster, while a superfluous one only costs time. The patterns below
//! name every field, so that a new one does not compile until it is added or left out here.

use std::collections::BTreeMap;

use ipnet::IpNet;
use signpost_core::location::{Coordinates, GeoLocation};
use signpost_core::model::{ClusterId, Label, Network, Region, View};
use signpost_core::settings::{ClientSelector, ClusterConfig, Config, Database, LocationConfig};

/// Settings from which the geo map is built, in addition to the content of the files.
#[derive(PartialEq)]
pub(super) struct MapInputs {
    location: LocationConfig,
    /// Clusters in the order of their IDs, by which the map is indexed.
    clusters: Vec<ClusterInputs>,
    /// Selectors in the order of their bits.
    selectors: Vec<ClientSelector>,
    views: Vec<View>,
    own_cluster: Option<ClusterId>,
    measures_clusters: bool,
    pub is_publishing: bool,
}

#[derive(PartialEq)]
struct ClusterInputs {
    /// Name to which the latency file refers.
    name: Label,
    location: GeoLocation,
    network: Option<Network>,
    client_cidrs: Vec<IpNet>,
}

/// Settings from which the layer of one database is built, in addition to the content of its file.
#[derive(PartialEq)]
pub(super) struct LayerInputs {
    pub database: Database,
    /// Locations of the clusters. The layer joins the cities that rank them equally.
    sites: Vec<GeoLocation>,
    regions: BTreeMap<Region, Coordinates>,
    distances: BTreeMap<(Region, Region), u32>,
    needs_codes: bool,
}

impl MapInputs {
    pub fn new(config: &Config) -> MapInputs {
        let Config {
            location,
            clusters,
            own_cluster,
            is_publishing,
            // These three only enter through the methods below.
            zones: _,
            listeners: _,
            health: _,
            path: _,
            name_servers: _,
            exposed_listeners: _,
            admin: _,
            admin_hosts: _,
            identity: _,
            limits: _,
            resolvers: _,
            explain_to: _,
            peering: _,
            namespace: _,
            state_directory: _,
            copy_state_from: _,
            query_log: _,
            cookie_secrets: _,
            rate_limit: _,
            cluster_secrets: _,
            control_plane: _,
            acme: _,
            publish: _,
            kubeconfig_digests: _,
        } = config;
        MapInputs {
            location: location.clone(),
            clusters: clusters.iter().map(ClusterInputs::new).collect(),
            selectors: config.client_selectors().into_iter().cloned().collect(),
            views: config.views(),
            own_cluster: *own_cluster,
            measures_clusters: config.measures_clusters(),
            is_publishing: *is_publishing,
        }
    }
}

impl ClusterInputs {
    fn new(cluster: &ClusterConfig) -> ClusterInputs {
        let ClusterConfig {
            name,
            network,
            client_cidrs,
            // These two are in `ClusterConfig::location`.
            region: _,
            availability_zones: _,
            source: _,
            location_from_nodes: _,
            ingress: _,
            export: _,
            namespaces: _,
            weight: _,
            vote_namespace: _,
            directive_namespace: _,
            acme: _,
            mcs: _,
            hosts: _,
            autoscalers: _,
            is_shared: _,
        } = cluster;
        ClusterInputs {
            name: name.clone(),
            location: cluster.location(),
            network: network.clone(),
            client_cidrs: client_cidrs.clone(),
        }
    }
}

impl LayerInputs {
    pub fn new(database: &Database, config: &Config) -> LayerInputs {
        let LocationConfig { regions, distances, places: _, databases: _, latency: _, without_places: _ } =
            &config.location;
        LayerInputs {
            database: database.clone(),
            sites: config.clusters.iter().map(ClusterConfig::location).collect(),
            regions: regions.clone(),
            distances: distances.clone(),
            needs_codes: config.client_selectors().iter().any(|selector| selector.has_codes()),
        }
    }
}
