//! Kubernetes objects of one cluster, reduced to the fields that answers need.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::label::{Label, ServiceKey};
use super::probe_spec::ProbeSpec;
use super::{
    AutoscalerAnnotation, ClusterAddress, Exposure, GatewayAddresses, GatewayKey, Port, Route, ServiceBinding, text,
};

/// Service object of one cluster, reduced to the fields that answers need.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Service {
    pub key: ServiceKey,
    pub exposure: Exposure,
    pub cluster_address: ClusterAddress,
    /// `status.loadBalancer.ingress[].ip` in the object's order, or the addresses of the annotation that
    /// replaces them.
    pub ingress: Vec<IpAddr>,
    /// `status.loadBalancer.ingress[].hostname` of the entries without an IP address, or the host names of the annotation
    /// that replaces them: lower case, no final dot.
    #[serde(with = "text::list")]
    pub hostnames: Vec<Arc<str>>,
    /// Addresses in the status, if `ingress` and `hostnames` come from the annotation `signpost.dev/address` instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_status: Option<Box<GatewayAddresses>>,
    /// True if annotations mark the load balancer as internal. Its host names and its globally routable addresses, such as
    /// those of IPv6, are then published only to clients inside clusters.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_internal: bool,
    /// True for the type ExternalName. Such a Service has no names of its own, but routes can forward to it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_external_name: bool,
    /// True for the type NodePort.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_node_port: bool,
    /// Gateway that the labels name as the owner of this Service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<Box<GatewayKey>>,
    pub ports: Vec<Port>,
    /// True if the Service has a selector. A controller then creates its EndpointSlices.
    pub has_selector: bool,
    /// True if the configuration exports the Service. If false, a ServiceExport can still export it.
    pub exported: bool,
    /// True for `signpost.dev/export: "true"`. Peers need it to apply their own rule for exports.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_export_annotation: bool,
    /// Readiness that a peer has found; `None`: the EndpointSlices decide.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readiness: Option<Box<ReportedReadiness>>,
    /// True for `sessionAffinity: ClientIP`: a client should stay with the backend that it received first.
    pub sticky: bool,
    pub overrides: AnnotationOverrides,
    /// Annotation `signpost.dev/autoscaler`; `None`: the Service has the autoscaler whose target has its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub autoscaler: Option<Box<AutoscalerAnnotation>>,
    /// Settings for health probes of the external addresses; `None`: the defaults. Serde skips the field: snapshots store
    /// the annotation's text instead, which can only be parsed together with the Service's ports.
    #[serde(skip)]
    pub probe: Option<Arc<ProbeSpec>>,
    /// Protocols from the ports' `appProtocol`, for HTTPS and SVCB records; [sorted and merged](ServiceBinding::normalize).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bindings: Vec<ServiceBinding>,
    /// Route that publishes this Service under the host names in its annotations. `None` if there are no such annotations,
    /// or if no zone is configured to serve host names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub route: Option<Box<Route>>,
}

#[cfg(any(test, feature = "test-support"))]
impl Service {
    /// Returns an exported headless Service with a selector, from which tests derive their own.
    pub fn example(key: ServiceKey) -> Service {
        Service {
            key,
            exposure: Exposure::ClusterOnly,
            cluster_address: ClusterAddress::Headless,
            ingress: Vec::new(),
            hostnames: Vec::new(),
            replaced_status: None,
            is_internal: false,
            is_external_name: false,
            is_node_port: false,
            gateway: None,
            ports: Vec::new(),
            has_selector: true,
            exported: true,
            has_export_annotation: false,
            readiness: None,
            sticky: false,
            overrides: AnnotationOverrides::default(),
            autoscaler: None,
            probe: None,
            bindings: Vec::new(),
            route: None,
        }
    }
}

/// Readiness of a Service in one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Readiness {
    pub ready: bool,
    /// True if the Service is not ready, but [publishes its pods](super::ClusterBackend::is_starting).
    pub is_starting: bool,
    pub is_below_minimum: bool,
    /// True if the Service has neither a selector nor an EndpointSlice, so that nothing is known about its pods.
    pub is_unmanaged: bool,
    /// True if the Service counts as ready although its endpoints only have ports of other names.
    pub has_foreign_ports: bool,
    /// Ports without a ready endpoint, if the Service is ready because of its other ports.
    pub unready_ports: Vec<Port>,
}

/// Summary of a Service's EndpointSlices, which a peer sends instead of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReportedReadiness {
    pub overall: Readiness,
    /// Readiness of a headless Service for routes. They need its ports, whereas its own records do not.
    pub as_backend: Option<Readiness>,
    /// Number of ready pods, rounded down to 0 or a power of 4, so that most rollouts do not change it.
    pub min_ready_pods: Option<u32>,
}

impl ReportedReadiness {
    /// Returns the value of [`min_ready_pods`](Self::min_ready_pods) for an exact number.
    pub fn round_pods(ready_pods: u32) -> u32 {
        ready_pods.checked_ilog(4).map_or(0, |exponent| 4_u32.pow(exponent))
    }

    /// Returns the possible numbers of ready pods.
    pub fn ready_pod_range(&self) -> Option<RangeInclusive<u32>> {
        self.min_ready_pods.map(|min| min..=min.saturating_mul(4).saturating_sub(1))
    }
}

/// EndpointSlice object of one cluster, reduced to the fields that answers need.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EndpointSlice {
    pub namespace: Label,
    /// Name of the object, a DNS subdomain name.
    #[serde(with = "text")]
    pub name: Arc<str>,
    /// Value of the label `kubernetes.io/service-name`.
    pub service: Label,
    pub endpoints: Vec<Endpoint>,
    pub ports: Vec<Port>,
    /// True if the endpoints serve every port of the Service, because the slice is from a manifest without the key `ports`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_all_ports: bool,
}

/// Endpoint of an EndpointSlice. Conditions that are `null` in the API object are replaced by their defaults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Endpoint {
    pub addresses: Vec<IpAddr>,
    pub hostname: Option<Label>,
    /// `conditions.ready`; `null` means true.
    pub ready: bool,
    /// `conditions.serving`; `null` means the value of `ready`.
    pub serving: bool,
    /// `conditions.terminating`; `null` means false.
    #[serde(default)]
    pub terminating: bool,
}

/// Value of the annotation `signpost.dev/min-ready`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum MinReady {
    Pods(u16),
    /// Percentage of the pods that are not terminating, from 1 to 100.
    Percent(u8),
}

impl MinReady {
    /// Parses a positive number such as `3`, or a percentage such as `50%`.
    pub fn parse(text: &str) -> Option<MinReady> {
        match text.strip_suffix('%') {
            Some(percent) => percent.parse().ok().filter(|percent| (1..=100).contains(percent)).map(MinReady::Percent),
            None => text.parse().ok().filter(|pods| *pods > 0).map(MinReady::Pods),
        }
    }

    /// Reports whether `ready` of `total` pods are enough.
    pub fn is_met(self, ready: usize, total: usize) -> bool {
        match self {
            MinReady::Pods(pods) => ready >= usize::from(pods),
            MinReady::Percent(percent) => ready > 0 && 100 * ready >= usize::from(percent) * total,
        }
    }
}

/// Settings for one backend in the annotations of its Service object.
///
/// Several clusters can have the Service, and each of them writes its own annotations. An annotation can therefore
/// reduce the cluster's share of the answers and their TTL, but never raise them above the configured values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AnnotationOverrides {
    /// Percentage of the cluster's weight, at most [`MAX_WEIGHT`](AnnotationOverrides::MAX_WEIGHT); 0 drains the
    /// backend.
    pub weight: Option<u16>,
    /// TTL of the answers in seconds, if it is lower than that of the zone.
    pub ttl: Option<u32>,
    /// Rank as a standby within the cluster's group, at most [`MAX_PRIORITY`](AnnotationOverrides::MAX_PRIORITY). The lowest
    /// number gets the traffic. The default is 0.
    pub priority: Option<u8>,
    /// Ready pods below which other clusters are preferred. Only Services have it.
    pub min_ready: Option<MinReady>,
}

impl AnnotationOverrides {
    /// Highest percentage of the cluster's weight, and the default.
    pub const MAX_WEIGHT: u16 = 100;
    pub const MAX_PRIORITY: u8 = 9;

    /// Returns these settings, with those of `defaults` where they are not set.
    pub fn or(self, defaults: AnnotationOverrides) -> AnnotationOverrides {
        AnnotationOverrides {
            weight: self.weight.or(defaults.weight),
            ttl: self.ttl.or(defaults.ttl),
            priority: self.priority.or(defaults.priority),
            min_ready: self.min_ready.or(defaults.min_ready),
        }
    }

    /// Returns `cluster_weight` scaled by the annotation's percentage. The result is 0 only if the weight or the percentage
    /// is 0, because 0 means that the backend is drained.
    pub fn backend_weight(&self, cluster_weight: u16) -> u16 {
        (u32::from(cluster_weight) * u32::from(self.weight_percent())).div_ceil(u32::from(Self::MAX_WEIGHT)) as u16
    }

    /// Returns the percentage of the cluster's weight that the backend has, from 0 to 100.
    pub fn weight_percent(&self) -> u8 {
        self.weight.unwrap_or(Self::MAX_WEIGHT).min(Self::MAX_WEIGHT) as u8
    }
}

/// ServiceExport of one cluster (MCS API). It exports the Service with the same namespace and name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceExport {
    pub key: ServiceKey,
    /// Creation time in UTC as a number with the digits `yyyymmddhhmmss`.
    pub created_at: u64,
}

impl ServiceExport {
    /// Creation time of an object that does not state one. It sorts last, because the oldest export wins conflicts.
    pub const UNKNOWN_CREATION: u64 = u64::MAX;
}

/// ServiceImport of one cluster (MCS API), reduced to the fields that answers need. Its addresses lead clients
/// inside the cluster to a service of the whole cluster set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceImport {
    pub key: ServiceKey,
    /// `spec.ips`; empty for a headless service.
    pub addresses: Vec<IpAddr>,
    pub ports: Vec<Port>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_annotation_never_raises_the_weight_of_its_cluster() {
        let cases = [
            (None, 7, 7),
            (Some(100), 7, 7),
            (Some(50), 7, 4),
            (Some(50), 65_535, 32_768),
            // A low percentage does not drain the backend.
            (Some(1), 1, 1),
            (Some(0), 7, 0),
            (Some(100), 0, 0),
            // Values in snapshots are not validated.
            (Some(65_535), 7, 7),
        ];
        for (weight, cluster_weight, expected) in cases {
            let overrides = AnnotationOverrides { weight, ..AnnotationOverrides::default() };
            assert_eq!(overrides.backend_weight(cluster_weight), expected, "{weight:?} of {cluster_weight}");
        }
    }
}
