//! Conversion of Kubernetes objects into the model's objects.
//!
//! All sources call [`from_json`], [`from_protobuf`] or [`from_reduced`].
//!
//! Each kind has one file with its raw type and the function that validates it.
//! `fields`, `load_balancers` and `hosts` have the parts that several kinds share. `controllers` reads the
//! annotations of cloud providers and ingress controllers.

use prost::Message;
use signpost_core::index::{Object, ObjectKey, ObjectKind, Update};
use signpost_core::model::Reason;
use signpost_core::settings::ClusterConfig;
use signpost_kube::EncodedObject;

use self::conversion::{Conversion, Unconverted};
pub use self::gateways::MAX_LISTENERS;
pub use self::hosts::{MAX_BACKENDS, MAX_HOSTS};
pub use self::load_balancers::{MAX_HOSTNAMES, MAX_INGRESS};
pub use self::reduced::{from_reduced, is_valid_key};
pub use self::routes::MAX_PARENTS;
pub use self::services::MAX_CLUSTER_IPS;
pub use self::slices::{MAX_ADDRESSES, MAX_ENDPOINTS};
pub use self::votes::{CLUSTER_ANNOTATION, ballot_annotations};
pub use super::problem::Fault;
use super::raw::{self, JsonObject, RawKind};

mod acme;
mod autoscalers;
mod controllers;
mod conversion;
mod directives;
mod fields;
mod gateways;
mod hosts;
mod ingresses;
mod load_balancers;
mod loads;
mod matches;
mod mcs;
mod namespaces;
mod reduced;
mod routes;
mod services;
mod slices;
mod unknown_values;
mod votes;

/// Result of converting a Kubernetes object into the model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Converted {
    Object {
        object: Object,
        /// Invalid parts of the object. They are logged and counted, and the rest of the object is used.
        omitted: Vec<Reason>,
    },
    /// Object that must not appear in DNS, because of the configuration or because it is being deleted.
    /// It is handled like a deletion. Unlike `Ignored`, it has a reason to show to users.
    NotExported(ObjectKey, Reason),
    /// Object that does not concern this cluster's services, such as a slice imported from another cluster.
    /// It is handled like a deletion.
    Ignored(ObjectKey),
    /// Invalid object. Its last valid version stays in use.
    Malformed { key: Option<ObjectKey>, problem: Reason },
}

impl Converted {
    /// Returns the update for a changed object; `None` if it is invalid, so that its last valid version stays in use.
    pub fn into_update(self, kind: ObjectKind) -> Option<Update> {
        match self {
            Converted::Object { object, .. } => Some(Update::Apply(object)),
            Converted::NotExported(key, _) | Converted::Ignored(key) => Some(Update::Delete(kind, key)),
            Converted::Malformed { .. } => None,
        }
    }

    /// Returns namespace and name of the object, if they are known.
    pub fn key(&self) -> Option<ObjectKey> {
        match self {
            Converted::Object { object, .. } => Some(object.key()),
            Converted::NotExported(key, _) | Converted::Ignored(key) => Some(key.clone()),
            Converted::Malformed { key, .. } => key.clone(),
        }
    }
}

/// Decodes and converts an object from an API server.
pub fn from_encoded(kind: ObjectKind, object: &EncodedObject, cluster: &ClusterConfig) -> Converted {
    match object {
        EncodedObject::Json(raw) => from_json(kind, JsonObject::Text(raw), cluster),
        EncodedObject::Protobuf(raw) => from_protobuf(kind, raw, cluster),
    }
}

/// Decodes and converts an object of any kind.
pub fn from_json(kind: ObjectKind, json: JsonObject<'_>, cluster: &ClusterConfig) -> Converted {
    let mut conversion = Conversion { kind, cluster, json: Some(json), omitted: Vec::new() };
    let converted = match kind {
        ObjectKind::Service => json.decode().map(|raw| conversion.run(raw, services::service)),
        ObjectKind::EndpointSlice => json.decode().map(|raw| conversion.run(raw, slices::slice)),
        ObjectKind::ServiceExport => json.decode().map(|raw| conversion.run(raw, mcs::service_export)),
        ObjectKind::ServiceImport => json.decode().map(|raw| conversion.run(raw, mcs::service_import)),
        ObjectKind::ServiceLoad => json.decode().map(|raw| conversion.run(raw, loads::service_load)),
        ObjectKind::ClusterLoad => json.decode().map(|raw| conversion.run(raw, loads::cluster_load)),
        ObjectKind::Autoscaler => json.decode().map(|raw| conversion.run(raw, autoscalers::autoscaler)),
        ObjectKind::Lease => json.decode().map(|raw| conversion.run(raw, votes::ballot)),
        ObjectKind::Directive => json.decode().map(|raw| conversion.run(raw, directives::directive)),
        ObjectKind::AcmeUpdates => json.decode().map(|raw| conversion.run(raw, acme::updates)),
        ObjectKind::Gateway | ObjectKind::ListenerSet => {
            json.decode().map(|raw| conversion.run(raw, gateways::gateway))
        }
        ObjectKind::HttpRoute | ObjectKind::GrpcRoute | ObjectKind::TlsRoute => {
            json.decode().map(|raw| conversion.run(raw, routes::route))
        }
        ObjectKind::Ingress => json.decode().map(|raw| conversion.run(raw, ingresses::ingress)),
        ObjectKind::Namespace => json.decode().map(|raw| conversion.run(raw, namespaces::namespace)),
    };
    converted.unwrap_or_else(|problem| undecodable(json.key(), problem, cluster))
}

/// Does the same as [`from_json`] for a message in Protocol Buffers.
pub fn from_protobuf(kind: ObjectKind, message: &[u8], cluster: &ClusterConfig) -> Converted {
    let mut conversion = Conversion { kind, cluster, json: None, omitted: Vec::new() };
    let converted = match kind {
        ObjectKind::Service => Message::decode(message).map(|raw| conversion.run(raw, services::service)),
        ObjectKind::EndpointSlice => Message::decode(message).map(|raw| conversion.run(raw, slices::slice)),
        _ => return Converted::Malformed { key: None, problem: Reason::syntax("the response is not in JSON") },
    };
    converted.unwrap_or_else(|error| {
        let key = raw::key_of(&EncodedObject::Protobuf(message.to_vec().into()));
        undecodable(key, Reason::syntax(&error.to_string()), cluster)
    })
}

/// Reports whether [`from_protobuf`] decodes the kind. Services and EndpointSlices are nearly all of the data. In
/// Protocol Buffers, they have a third of the size and are cheaper to decode.
pub fn supports_protobuf(kind: ObjectKind) -> bool {
    matches!(kind, ObjectKind::Service | ObjectKind::EndpointSlice)
}

/// Returns the result for an object that could not be decoded: `Malformed`, or `NotExported` in an excluded namespace.
fn undecodable(key: Option<ObjectKey>, problem: Reason, cluster: &ClusterConfig) -> Converted {
    match key {
        Some(key) if !key.namespace.is_empty() && !cluster.namespaces.allows(&key.namespace) => {
            Converted::NotExported(key, Reason::OtherNamespace)
        }
        key => Converted::Malformed { key, problem },
    }
}

/// Reports whether the cluster's `namespaces` exclude an object.
fn is_in_excluded_namespace(kind: ObjectKind, namespace: &str, cluster: &ClusterConfig) -> bool {
    // These kinds describe the cluster or its clients. They export nothing, so they count in all namespaces.
    let is_exempt =
        kind.is_vote() || matches!(kind, ObjectKind::ServiceImport | ObjectKind::Directive | ObjectKind::AcmeUpdates);
    kind.is_namespaced() && !is_exempt && !cluster.namespaces.allows(namespace)
}

impl Conversion<'_> {
    /// Converts `raw` with the kind-specific function `convert`, unless its namespace is excluded or it is being deleted.
    /// Each object has its own `Conversion`, in whose `omitted` the function lists the invalid parts that it skips.
    fn run<R: RawKind>(
        &mut self,
        raw: R,
        convert: impl FnOnce(&R, &mut Self) -> Result<Object, Unconverted>,
    ) -> Converted {
        let metadata = raw.metadata();
        if is_in_excluded_namespace(self.kind, &metadata.namespace, self.cluster) {
            return Converted::NotExported(metadata.key(), Reason::OtherNamespace);
        }
        if metadata.is_being_deleted() {
            return Converted::NotExported(metadata.key(), Reason::BeingDeleted);
        }
        match convert(&raw, self) {
            Ok(object) => Converted::Object { object, omitted: std::mem::take(&mut self.omitted) },
            Err(Unconverted::NotExported(reason)) => Converted::NotExported(metadata.key(), reason),
            Err(Unconverted::Ignored) => Converted::Ignored(metadata.key()),
            Err(Unconverted::Malformed(problem)) => {
                let lacks_namespace = self.kind.is_namespaced() && metadata.namespace.is_empty();
                let has_key = !metadata.name.is_empty() && !lacks_namespace;
                Converted::Malformed { key: has_key.then(|| metadata.key()), problem }
            }
        }
    }
}

#[cfg(test)]
mod tests;
