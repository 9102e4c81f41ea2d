//! Settings of the clusters, and conflicts between them.

use std::collections::HashMap;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::peering::Peers;
use super::values::{default_label, earlier_use, partial_cidr, quoted, suggestion, topology};
use super::{AcmeStorage, ClusterSource, DEFAULT_WEIGHT, IngressRanges, Key, MAX_AVAILABILITY_ZONES, MAX_CIDRS};
use crate::model::{AvailabilityZone, ClusterId, Label, Network, Region};

/// Cluster of the federation.
#[derive(Debug, Clone, PartialEq)]
pub struct ClusterConfig {
    pub name: Label,
    pub source: ClusterSource,
    pub region: Option<Region>,
    pub availability_zones: Vec<AvailabilityZone>,
    /// True if the location comes from the node labels, because neither region nor availability zones are
    /// configured.
    pub location_from_nodes: bool,
    pub network: Option<Network>,
    /// Source addresses of clients inside this cluster. Listeners with the view `bySource` give them its internal answers.
    pub client_cidrs: Vec<IpNet>,
    /// Address ranges of this cluster's load balancers.
    pub ingress: IngressRanges,
    pub export: ExportRule,
    pub namespaces: Namespaces,
    /// Weight of this cluster's addresses relative to equally near clusters. 0: drained.
    pub weight: u16,
    /// Namespace of the Leases with this cluster's votes on health; `None`: it does not vote.
    pub vote_namespace: Option<Label>,
    /// Namespace with the ConfigMaps by which operators drain the cluster. It has no effect for clusters read from files.
    pub directive_namespace: Option<Label>,
    /// ConfigMaps with the dynamic updates of ACME clients; `None`: they are not read.
    pub acme: Option<AcmeStorage>,
    /// True if this cluster's ServiceExports and ServiceImports are read, because a zone serves MCS API names.
    pub mcs: bool,
    /// True if this cluster's routes, Gateways, Ingresses and all Services are read. Zones that serve host names need them.
    pub hosts: bool,
    /// True if this cluster's HorizontalPodAutoscalers are read, because their loads apply to a zone.
    pub autoscalers: bool,
    /// True if this instance serves the cluster to its peers.
    pub is_shared: bool,
}

impl ClusterConfig {
    /// Reads the entries of `clusters`. `votes` is the namespace of votes on health, or `None` if no cluster votes.
    pub(super) fn read_all(entries: &[Key<'_>], votes: Option<&Label>, peers: &Peers) -> Vec<ClusterConfig> {
        let mut distinct = DistinctClusters::default();
        let mut clients = Vec::new();
        let clusters =
            entries.iter().map(|at| ClusterConfig::read(at, votes, peers, &mut distinct, &mut clients)).collect();
        check_overlapping_clients(&clients);
        clusters
    }

    /// Reads one cluster, and adds its client CIDRs to `clients`.
    fn read<'a>(
        at: &Key<'a>,
        votes: Option<&Label>,
        peers: &Peers,
        distinct: &mut DistinctClusters,
        clients: &mut Vec<(IpNet, Key<'a>)>,
    ) -> ClusterConfig {
        let name = distinct.read_name(at);
        let source = distinct.check_source(ClusterSource::read(at, peers.sources.get(&at.path)), at);
        // Only an API server has nodes and can hold votes.
        let has_api = source.is_api_server();
        let is_voter = at.key("voter").flag().unwrap_or(has_api);
        at.key("voter").report_if(
            is_voter && !has_api,
            "a cluster without an API server cannot vote: voters write to their cluster's API server",
        );
        let region = at.key("region").parse(topology).map(Region);
        let zones = at.key("availabilityZones").values(MAX_AVAILABILITY_ZONES, "availability zones", topology);

        let mut export = ExportRule::read(&at.key("export"));
        let mut ingress = IngressRanges::read(at);
        if source.has_addresses() || source == ClusterSource::Reader {
            let subject =
                if source.has_addresses() { "a cluster with `addresses`" } else { "a peer without `address`" };
            for name in ["export", "namespaces"] {
                at.key(name).report_if(at.key(name).is_set(), format_args!("{subject} has no Services to select"));
            }
            export = ExportRule::Nothing;
        }
        // The operator has listed these addresses, so they need no range in `ingressCidrs`.
        if let ClusterSource::Addresses { ips, .. } = &source {
            for ip in ips {
                ingress.permit(*ip);
            }
        }

        ClusterConfig {
            name,
            source,
            location_from_nodes: has_api && export != ExportRule::Nothing && region.is_none() && zones.is_empty(),
            region,
            availability_zones: zones.into_iter().map(AvailabilityZone).collect(),
            network: at.key("network").parse(topology).map(Network),
            client_cidrs: read_client_cidrs(&at.key("clientCidrs"), clients),
            ingress,
            export,
            namespaces: Namespaces::read(
                &at.key("namespaces"),
                "export nothing; leave the key out to export all namespaces",
            ),
            weight: read_weight(&at.key("weight")),
            vote_namespace: votes.filter(|_| is_voter).cloned(),
            // These depend on other sections, and `Config::read` sets them.
            directive_namespace: None,
            acme: None,
            mcs: false,
            hosts: false,
            autoscalers: true,
            is_shared: false,
        }
    }

    /// Reports whether all instances read ACME challenges from this cluster. Nothing is read from a cluster that neither
    /// exports nor votes, so that the account for a hub needs only the permissions of `publish` or `clusterSecrets`.
    pub(super) fn can_store_challenges(&self) -> bool {
        self.source.is_api_server() && (self.export != ExportRule::Nothing || self.vote_namespace.is_some())
    }

    /// Reports whether answers can contain the cluster: it exports Services, or has `addresses`.
    pub fn has_backends(&self) -> bool {
        self.export != ExportRule::Nothing || self.source.has_addresses()
    }

    /// Reports whether ServiceExports of this cluster have an effect.
    pub fn uses_service_exports(&self) -> bool {
        self.mcs || self.export == ExportRule::ServiceExport
    }
}

/// Rule that selects the Services of a cluster that are federated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ExportRule {
    /// Services of type LoadBalancer.
    LoadBalancer,
    /// Services with the annotation `signpost.dev/export: "true"`.
    Annotated,
    /// Services with a ServiceExport of the same name (MCS API).
    ServiceExport,
    All,
    /// Empty selection: the cluster only votes, is a hub or has fixed addresses, and its Services are not read.
    Nothing,
}

impl ExportRule {
    /// Reports whether the rule exports a Service without a ServiceExport.
    pub fn selects(self, is_load_balancer: bool, is_annotated: bool) -> bool {
        match self {
            ExportRule::LoadBalancer => is_load_balancer,
            ExportRule::Annotated => is_annotated,
            ExportRule::ServiceExport | ExportRule::Nothing => false,
            ExportRule::All => true,
        }
    }

    pub(super) fn read(at: &Key<'_>) -> ExportRule {
        use ExportRule::{All, Annotated, LoadBalancer, Nothing, ServiceExport};
        let rules = [
            ("loadBalancer", LoadBalancer),
            ("serviceExport", ServiceExport),
            ("annotated", Annotated),
            ("all", All),
            ("none", Nothing),
        ];
        at.word(&rules).unwrap_or(LoadBalancer)
    }
}

/// Namespaces that a cluster may export.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Namespaces {
    All,
    /// Only the listed namespaces, which are sorted and have no duplicates.
    Only(Vec<Label>),
}

impl Namespaces {
    /// Reads a list of namespaces or the word `all`. `if_empty` is the end of the error message "an empty list would ...".
    pub(super) fn read(at: &Key<'_>, if_empty: &str) -> Namespaces {
        let Some(at) = at.unless_all() else { return Namespaces::All };
        at.report_if(at.is_empty_list(), format_args!("an empty list would {if_empty}"));
        let mut labels = at.values(1024, "namespaces", Label::parse);
        labels.sort();
        Namespaces::Only(labels)
    }

    pub fn allows(&self, namespace: &str) -> bool {
        match self {
            Namespaces::All => true,
            Namespaces::Only(list) => list.binary_search_by(|label| label.as_str().cmp(namespace)).is_ok(),
        }
    }
}

/// Reads the `clientCidrs` of a cluster. Also adds each with its key to `clients`, for the check for overlaps.
fn read_client_cidrs<'a>(at: &Key<'a>, clients: &mut Vec<(IpNet, Key<'a>)>) -> Vec<IpNet> {
    let advice = "; if all clients of a listener are inside one cluster, use `view: {internal: ...}`";
    let mut cidrs = Vec::new();
    for item in at.distinct(MAX_CIDRS, "CIDRs") {
        if let Some(cidr) = item.parse(|text| partial_cidr(text, advice)) {
            cidrs.push(cidr);
            clients.push((cidr, item));
        }
    }
    cidrs
}

pub(super) fn read_weight(at: &Key<'_>) -> u16 {
    at.number(0..=65_535, "(only the ratio between clusters matters)").unwrap_or(DEFAULT_WEIGHT)
}

/// Cluster names against which references in other sections of the configuration are checked.
#[derive(Default)]
pub(super) struct ClusterNames<'a> {
    /// Names of the configured clusters as they are written, even if they are invalid.
    pub configured: Vec<&'a str>,
    /// Names of the clusters with `addresses`.
    pub with_addresses: Vec<&'a str>,
    /// True if Secrets can register clusters with any other name.
    pub has_secrets: bool,
    /// True if any cluster has `clientCidrs`.
    pub has_client_cidrs: bool,
}

impl<'a> ClusterNames<'a> {
    /// Collects the names in the entries of `clusters`.
    pub fn new(entries: &[Key<'a>], has_secrets: bool) -> ClusterNames<'a> {
        let mut names = ClusterNames { has_secrets, ..ClusterNames::default() };
        for entry in entries {
            let name = entry.key("name").text().unwrap_or_default();
            names.configured.push(name);
            if entry.key("addresses").is_set() {
                names.with_addresses.push(name);
            }
            let cidrs = entry.key("clientCidrs");
            if cidrs.is_set() && !cidrs.is_empty_list() {
                names.has_client_cidrs = true;
            }
        }
        names
    }

    /// Reads the name of one of `clusters`, and returns the access to its API server, or a placeholder after an error.
    pub fn read_api(&self, at: &Key<'_>, clusters: &[ClusterConfig]) -> ClusterSource {
        let source = at.parse(|name| {
            let cluster = &clusters[self.find(name)?.index()];
            if !cluster.source.is_api_server() {
                return Err(format!("{} has no API server, but one is needed", quoted(name)));
            }
            Ok(cluster.source.clone())
        });
        source.unwrap_or(ClusterSource::InCluster)
    }

    /// Returns the id of the configured cluster with this name.
    pub fn find(&self, name: &str) -> Result<ClusterId, String> {
        match (0..).map(ClusterId).zip(&self.configured).find(|(_, known)| **known == name) {
            Some((id, _)) => Ok(id),
            None => Err(format!("there is no cluster {}; {}", quoted(name), suggestion(name, &self.configured))),
        }
    }
}

/// Duplicate check for cluster names and data sources. It maps each one to the configuration path of its first use.
#[derive(Default)]
pub struct DistinctClusters {
    names: HashMap<String, String>,
    sources: HashMap<ClusterSource, String>,
}

impl DistinctClusters {
    /// Reads `name` from the cluster entry `at`, and reports an error if an earlier cluster has the same name.
    pub fn read_name(&mut self, at: &Key<'_>) -> Label {
        let name = at.required("name");
        if let Some(text) = name.text()
            && let Some(first) = earlier_use(&mut self.names, text.to_owned(), &at.path)
        {
            name.report(format!("the cluster {} is listed twice, first as {first}", quoted(text)));
        }
        name.parse(Label::parse).unwrap_or_else(default_label)
    }

    /// Reports an error at `at` if an earlier cluster is read from the same `source`, such as the same directory. Returns
    /// `source`, or `InCluster` as a placeholder for `None`.
    pub fn check_source(&mut self, source: Option<ClusterSource>, at: &Key<'_>) -> ClusterSource {
        let Some(source) = source else { return ClusterSource::InCluster };
        // An empty list already has an error.
        let is_empty = source == ClusterSource::Addresses { ips: Vec::new(), hostnames: Vec::new() };
        if !is_empty
            && source != ClusterSource::Reader
            && let Some(first) = earlier_use(&mut self.sources, source.clone(), &at.path)
        {
            at.report(format!("{first} already has the same source; list each cluster only once"));
        }
        source
    }
}

/// Reports an error for overlapping `clientCidrs`, located at the CIDR that comes later in the configuration file.
///
/// Two CIDRs are either nested or disjoint. After sorting by network address, wider ones first, each CIDR therefore only
/// needs a comparison with the last CIDR that was not nested in another.
fn check_overlapping_clients(cidrs: &[(IpNet, Key<'_>)]) {
    let mut sorted: Vec<usize> = (0..cidrs.len()).collect();
    sorted.sort_by_key(|&index| (cidrs[index].0.network(), cidrs[index].0.prefix_len()));
    let mut last_outer: Option<usize> = None;
    for index in sorted {
        match last_outer {
            Some(outer) if cidrs[outer].0.contains(&cidrs[index].0) => {
                let (earlier, earlier_key) = &cidrs[outer.min(index)];
                let (later, later_key) = &cidrs[outer.max(index)];
                later_key.report(format!("{later} overlaps {earlier} of {}", earlier_key.path));
            }
            _ => last_outer = Some(index),
        }
    }
}
