//! Conversion of decoded Kubernetes objects ([`raw`]) into the model's objects.
//!
//! All sources call [`from_json`] or [`from_protobuf`], which select the function that validates the kind.

use signpost_core::index::{Object, ObjectKey, ObjectKind};
use signpost_core::model::{GatewayKind, Reason, RouteKind};
use signpost_core::settings::ClusterConfig;

pub use self::gateways::{MAX_LISTENERS, gateway};
pub use self::hosts::{MAX_BACKENDS, MAX_HOSTS};
pub use self::ingresses::ingress;
pub use self::loads::{cluster_load, service_load};
pub use self::mcs::{service_export, service_import};
pub use self::routes::{MAX_PARENTS, route};
pub use self::services::{MAX_CLUSTER_IPS, MAX_HOSTNAMES, MAX_INGRESS, service};
pub use self::slices::{MAX_ADDRESSES, MAX_ENDPOINTS, slice};
pub use self::votes::{health_report, heartbeat};
pub use super::problem::Fault;
use super::{directive, protobuf, raw};

mod fields;
mod gateways;
mod hosts;
mod ingresses;
mod loads;
mod mcs;
mod routes;
mod services;
mod slices;
mod votes;

/// Result of converting a Kubernetes object into the model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Converted {
    Object {
        object: Object,
        /// Invalid parts of the object. They are logged and counted, and the rest of the object is used.
        omitted: Vec<Reason>,
    },
    /// Object that the cluster does not export, because of the configuration or because it is being deleted.
    /// It is handled like a deletion.
    NotExported(ObjectKey, Reason),
    /// Object that does not concern this cluster's services, such as a slice imported from another cluster.
    /// It is handled like a deletion.
    Ignored(ObjectKey),
    /// Invalid object. Its last valid version stays in use.
    Malformed { key: Option<ObjectKey>, problem: Reason },
}

/// Decodes and converts an object of any kind.
pub fn from_json(kind: ObjectKind, json: raw::JsonObject<'_>, cluster: &ClusterConfig) -> Converted {
    let converted = match kind {
        ObjectKind::Service => json.decode().map(|raw| service(raw, cluster)),
        ObjectKind::EndpointSlice => json.decode().map(|raw| slice(raw, cluster)),
        ObjectKind::ServiceExport => json.decode().map(|raw| service_export(raw, cluster)),
        ObjectKind::ServiceImport => json.decode().map(|raw| service_import(raw, cluster)),
        ObjectKind::ServiceLoad => json.decode().map(|raw| service_load(raw, cluster)),
        ObjectKind::ClusterLoad => json.decode().map(|raw| cluster_load(raw, cluster)),
        ObjectKind::Lease => json.decode().map(|raw| heartbeat(raw, cluster)),
        ObjectKind::HealthReport => json.decode().map(|raw| health_report(raw, cluster)),
        ObjectKind::Directive => json.decode().map(|raw| directive(raw, cluster)),
        ObjectKind::Gateway => json.decode().map(|raw| gateway(GatewayKind::Gateway, raw, cluster)),
        ObjectKind::ListenerSet => json.decode().map(|raw| gateway(GatewayKind::ListenerSet, raw, cluster)),
        ObjectKind::HttpRoute => json.decode().map(|raw| route(RouteKind::Http, raw, cluster)),
        ObjectKind::GrpcRoute => json.decode().map(|raw| route(RouteKind::Grpc, raw, cluster)),
        ObjectKind::TlsRoute => json.decode().map(|raw| route(RouteKind::Tls, raw, cluster)),
        ObjectKind::Ingress => json.decode().map(|raw| ingress(raw, cluster)),
    };
    converted.unwrap_or_else(|error| undecodable(*error, cluster))
}

/// Does the same as [`from_json`] for a message in Protocol Buffers.
pub fn from_protobuf(kind: ObjectKind, message: &[u8], cluster: &ClusterConfig) -> Converted {
    let converted = match kind {
        ObjectKind::Service => protobuf::service(message).map(|raw| service(raw, cluster)),
        ObjectKind::EndpointSlice => protobuf::slice(message).map(|raw| slice(raw, cluster)),
        _ => Err(raw::Undecodable::without_key("the response is not in JSON")),
    };
    converted.unwrap_or_else(|error| undecodable(*error, cluster))
}

/// Reports whether [`from_protobuf`] decodes the kind. Services and EndpointSlices are nearly all of the data, so
/// other kinds need no second decoder.
pub fn supports_protobuf(kind: ObjectKind) -> bool {
    matches!(kind, ObjectKind::Service | ObjectKind::EndpointSlice)
}

/// Returns the reason why the cluster exports no object with these metadata.
fn exclusion(metadata: &raw::RawMeta, cluster: &ClusterConfig) -> Option<Reason> {
    match () {
        () if !cluster.namespaces.allows(&metadata.namespace) => Some(Reason::OtherNamespace),
        () if metadata.deleting => Some(Reason::BeingDeleted),
        () => None,
    }
}

/// Converts a directive (an operator's instruction, such as a drain). An invalid directive is rejected as a
/// whole, and its last valid version stays in force.
pub fn directive(raw: raw::RawDirective, _: &ClusterConfig) -> Converted {
    let key = raw.metadata.key();
    if raw.metadata.deleting {
        return Converted::NotExported(key, Reason::BeingDeleted);
    }
    match directive::read(&raw.data) {
        Ok(directive) => Converted::Object { object: Object::Directive(key, directive), omitted: Vec::new() },
        Err(problem) => Converted::malformed(key, problem),
    }
}

/// Converts an object that could not be decoded. Problems in namespaces that are not exported are not reported.
pub fn undecodable(error: raw::Undecodable, cluster: &ClusterConfig) -> Converted {
    match error.key {
        Some(key) if !cluster.namespaces.allows(&key.namespace) => Converted::NotExported(key, Reason::OtherNamespace),
        key => Converted::Malformed { key, problem: error.problem },
    }
}

impl Converted {
    /// Returns namespace and name of the object, if they are known.
    pub fn key(&self) -> Option<ObjectKey> {
        match self {
            Converted::Object { object, .. } => Some(object.key()),
            Converted::NotExported(key, _) | Converted::Ignored(key) => Some(key.clone()),
            Converted::Malformed { key, .. } => key.clone(),
        }
    }

    fn malformed(key: ObjectKey, problem: Reason) -> Converted {
        let named = !key.name.is_empty() && !key.namespace.is_empty();
        Converted::Malformed { key: named.then_some(key), problem }
    }
}

#[cfg(test)]
mod tests;
