//! Settings of `signpost publish`, which writes the names as DNSEndpoint objects for ExternalDNS.

use super::{BalancerNameMode, ClusterConfig, ClusterNames, ClusterSource, Config, Key, TrafficOrder, ZoneConfig};
use crate::model::Label;

/// Destination and form of the DNSEndpoint objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishConfig {
    /// API server that stores the objects and the Lease of their writer.
    pub source: ClusterSource,
    pub namespace: Label,
    pub routing: ProviderRouting,
}

/// Rule by which the DNS provider chooses among the addresses of a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ProviderRouting {
    /// One record set with the addresses of all clusters.
    #[default]
    Plain,
    /// One record set per cluster, with a weight.
    Route53Weighted,
    /// One record set per AWS region.
    Route53Latency,
}

impl PublishConfig {
    pub(super) fn read(
        at: &Key<'_>,
        clusters: &[ClusterConfig],
        names: &ClusterNames<'_>,
        namespace: &Label,
        zones: &[ZoneConfig],
    ) -> PublishConfig {
        use ProviderRouting::{Plain, Route53Latency, Route53Weighted};
        let modes = [("plain", Plain), ("route53-weighted", Route53Weighted), ("route53-latency", Route53Latency)];
        let routing = at.key("routing").word(&modes).unwrap_or_default();
        at.report_if(
            routing != Route53Weighted && zones.iter().flat_map(ZoneConfig::orders).any(TrafficOrder::has_shares),
            "an `order` has shares, which a provider only applies with `routing: route53-weighted`",
        );
        at.report_if(
            zones.iter().any(|zone| zone.client_rules().next().is_some()),
            "a zone has `clients`, but the records at a provider are the same for all clients",
        );
        PublishConfig {
            source: names.read_api(&at.required("cluster"), clusters),
            namespace: namespace.clone(),
            routing,
        }
    }
}

impl Config {
    /// Turns the configuration into that of `signpost publish`, which has no listeners, publishes no aliases, and reads no
    /// autoscalers.
    pub fn for_publishing(mut self) -> Config {
        self.is_publishing = true;
        self.listeners = Vec::new();
        self.exposed_listeners = Vec::new();
        self.acme = None;
        self.peering = None;
        for cluster in &mut self.clusters {
            cluster.acme = None;
            cluster.is_shared = false;
            cluster.autoscalers = false;
        }
        if let Some(secrets) = &mut self.cluster_secrets {
            secrets.autoscalers = false;
        }
        for zone in &mut self.zones {
            zone.load_balancer_names = BalancerNameMode::Addresses;
            for service in zone.services.values_mut() {
                service.load_balancer_names = BalancerNameMode::Addresses;
            }
        }
        self
    }
}
