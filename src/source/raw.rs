//! Kubernetes objects as the API server or a manifest writes them, reduced to the fields that Signpost uses.
//! All other fields, such as managedFields and pod references, are skipped without allocation.
//!
//! A list of 100,000 Services contains two million strings. Nearly all of them are short enough for
//! `CompactString` to store them without an allocation.
//!
//! `null` has the same meaning as in the API server, which is written in Go: the empty value of the type.
//! Kubernetes itself writes `endpoints: null` for an empty list.

use std::collections::BTreeMap;

use compact_str::CompactString;
use serde::Deserialize;
use signpost_core::index::ObjectKey;
use signpost_core::model::Reason;

pub use self::fields::ANNOTATION_PREFIX;
pub(super) use self::fields::{AnnotationKey, LabelKey};
use self::fields::{digits_of_time, has_entries, nullable, present};
pub use self::json::{JsonObject, from_json, from_value, key_of};

mod fields;
mod json;
pub mod routes;

/// Service of `v1`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct RawService {
    #[serde(default, deserialize_with = "nullable")]
    pub metadata: RawMeta,
    #[serde(default, deserialize_with = "nullable")]
    pub spec: ServiceSpec,
    #[serde(default, deserialize_with = "nullable")]
    pub status: ServiceStatus,
}

/// EndpointSlice of `discovery.k8s.io/v1`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RawEndpointSlice {
    #[serde(default, deserialize_with = "nullable")]
    pub metadata: RawMeta,
    #[serde(default, deserialize_with = "nullable")]
    pub address_type: CompactString,
    #[serde(default, deserialize_with = "nullable")]
    pub endpoints: Vec<RawEndpoint>,
    #[serde(default, deserialize_with = "nullable")]
    pub ports: Vec<EndpointPort>,
}

/// ServiceExport of `multicluster.x-k8s.io`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct RawServiceExport {
    #[serde(default, deserialize_with = "nullable")]
    pub metadata: RawMeta,
}

/// ServiceImport of `multicluster.x-k8s.io`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct RawServiceImport {
    #[serde(default, deserialize_with = "nullable")]
    pub metadata: RawMeta,
    #[serde(default, deserialize_with = "nullable")]
    pub spec: ImportSpec,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct ImportSpec {
    #[serde(default, deserialize_with = "nullable")]
    pub ips: Vec<String>,
    #[serde(default)]
    pub ports: RawList<ServicePort>,
}

/// ServiceLoad or ClusterLoad of `signpost.dev/v1alpha1`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct RawLoad {
    #[serde(default, deserialize_with = "nullable")]
    pub metadata: RawMeta,
    #[serde(default, deserialize_with = "nullable")]
    pub spec: LoadSpec,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LoadSpec {
    #[serde(default)]
    pub load: Option<NumberText>,
    #[serde(default)]
    pub valid_for_seconds: Option<i64>,
    /// Time of the measurement as text. It is only compared for equality, because the clocks of writers differ.
    #[serde(default, deserialize_with = "nullable")]
    pub measured_at: String,
}

/// Lease of `coordination.k8s.io/v1`: the heartbeat of a voter's replica. Its content is in annotations. The
/// times of the Lease are ignored, because they come from another clock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct RawLease {
    #[serde(default, deserialize_with = "nullable")]
    pub metadata: RawMeta,
}

/// ConfigMap of `v1` with the vote report of a voter's replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct RawConfigMap {
    #[serde(default, deserialize_with = "nullable")]
    pub metadata: RawMeta,
    #[serde(default, deserialize_with = "nullable")]
    pub data: ReportData,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct ReportData {
    #[serde(default, rename = "report.json", deserialize_with = "nullable")]
    pub report: String,
}

/// ConfigMap of `v1` with an operator's directive for the cluster or one of its services.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct RawDirective {
    #[serde(default, deserialize_with = "nullable")]
    pub metadata: RawMeta,
    #[serde(default, deserialize_with = "nullable")]
    pub data: BTreeMap<String, String>,
}

/// Number as written in JSON, or a string that should contain one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NumberText(pub String);

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RawMeta {
    #[serde(default, deserialize_with = "nullable")]
    pub name: CompactString,
    #[serde(default, deserialize_with = "nullable")]
    pub namespace: CompactString,
    #[serde(default, deserialize_with = "nullable")]
    pub uid: String,
    #[serde(default, deserialize_with = "nullable")]
    pub resource_version: CompactString,
    /// Counter of changes to `spec`.
    #[serde(default, deserialize_with = "nullable")]
    pub generation: i64,
    /// Digits of `creationTimestamp` in the form `yyyymmddhhmmss`.
    #[serde(default, rename = "creationTimestamp", deserialize_with = "digits_of_time")]
    pub created: Option<u64>,
    /// True if `deletionTimestamp` is set.
    #[serde(default, rename = "deletionTimestamp", deserialize_with = "present")]
    pub deleting: bool,
    #[serde(default, deserialize_with = "nullable")]
    pub annotations: RawAnnotations,
    #[serde(default, deserialize_with = "nullable")]
    pub labels: RawLabels,
}

/// Annotations below `signpost.dev/`, and those of ExternalDNS that Signpost uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RawAnnotations {
    /// `signpost.dev/export`
    pub export: Option<String>,
    /// Remaining annotations of Signpost, by their name after the slash.
    pub settings: BTreeMap<String, String>,
    /// Annotations of ExternalDNS, with their names after the slash.
    external_dns: Vec<(fields::ExternalDnsKey, CompactString)>,
}

/// Labels that Signpost uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RawLabels {
    /// `kubernetes.io/service-name`
    pub service_name: Option<CompactString>,
    /// `endpointslice.kubernetes.io/managed-by`
    pub managed_by: Option<CompactString>,
    /// True if there is a label `multicluster.kubernetes.io/*`.
    pub multicluster: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceSpec {
    #[serde(default, rename = "type", deserialize_with = "nullable")]
    pub kind: CompactString,
    #[serde(default, rename = "clusterIP", deserialize_with = "nullable")]
    pub cluster_ip: CompactString,
    #[serde(default, rename = "clusterIPs", deserialize_with = "nullable")]
    pub cluster_ips: Vec<CompactString>,
    #[serde(default, deserialize_with = "nullable")]
    pub session_affinity: CompactString,
    #[serde(default)]
    pub ports: RawList<ServicePort>,
    /// True if `selector` has an entry.
    #[serde(default, rename = "selector", deserialize_with = "has_entries")]
    pub has_selector: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct ServicePort {
    #[serde(default, deserialize_with = "nullable")]
    pub name: CompactString,
    #[serde(default, deserialize_with = "nullable")]
    pub protocol: CompactString,
    /// Port number. The type is wider than needed, so that errors can quote values such as 70000 and -1.
    #[serde(default, deserialize_with = "nullable")]
    pub port: i64,
    #[serde(default, rename = "appProtocol", deserialize_with = "nullable")]
    pub app_protocol: CompactString,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceStatus {
    #[serde(default, deserialize_with = "nullable")]
    pub load_balancer: LoadBalancer,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct LoadBalancer {
    #[serde(default, deserialize_with = "nullable")]
    pub ingress: Vec<LoadBalancerIngress>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LoadBalancerIngress {
    #[serde(default, deserialize_with = "nullable")]
    pub ip: CompactString,
    #[serde(default, deserialize_with = "nullable")]
    pub hostname: CompactString,
    #[serde(default, deserialize_with = "nullable")]
    pub ip_mode: CompactString,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct RawEndpoint {
    #[serde(default, deserialize_with = "nullable")]
    pub addresses: Vec<CompactString>,
    #[serde(default, deserialize_with = "nullable")]
    pub conditions: Conditions,
    #[serde(default, deserialize_with = "nullable")]
    pub hostname: CompactString,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct Conditions {
    #[serde(default)]
    pub ready: Option<bool>,
    #[serde(default)]
    pub serving: Option<bool>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct EndpointPort {
    #[serde(default, deserialize_with = "nullable")]
    pub name: CompactString,
    #[serde(default, deserialize_with = "nullable")]
    pub protocol: CompactString,
    /// Port number; `None` means all ports.
    #[serde(default)]
    pub port: Option<i64>,
}

/// List that distinguishes `null` from an absent field.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum RawList<T> {
    #[default]
    Absent,
    Null,
    Items(Vec<T>),
}

/// Object that could not be decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Undecodable {
    /// Key of the object, if at least its metadata is readable.
    pub key: Option<ObjectKey>,
    pub problem: Reason,
}

impl Undecodable {
    /// Returns the error for an object without readable metadata.
    pub fn without_key(message: &str) -> Box<Undecodable> {
        Box::new(Undecodable { key: None, problem: Reason::syntax(message) })
    }
}

impl RawMeta {
    pub fn key(&self) -> ObjectKey {
        ObjectKey { namespace: self.namespace.as_str().into(), name: self.name.as_str().into() }
    }
}
