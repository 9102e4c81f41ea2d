//! Objects of a cluster and their updates: the input of the index.

use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::sync::Arc;

use foldhash::quality::FixedState;
use serde::{Deserialize, Serialize};

use super::kind::ObjectKind;
use crate::model::directive::Directive;
use crate::model::health::Ballot;
use crate::model::{
    Autoscaler, EndpointSlice, Gateway, Label, LoadReport, Namespace, Route, Service, ServiceExport, ServiceImport,
    ServiceKey, text,
};

/// Decoded Kubernetes object of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Object {
    Service(Service),
    Slice(EndpointSlice),
    Export(ServiceExport),
    Import(ServiceImport),
    /// Route of the Gateway API, or Ingress. Host names from a Service's annotations are stored in `Service::route`.
    Route(Route),
    Gateway(Box<Gateway>),
    Namespace(Namespace),
    Load(LoadReport),
    Autoscaler(Autoscaler),
    Ballot(Ballot),
    Directive(ObjectKey, Directive),
    /// Unverified `data` of a ConfigMap with dynamic updates.
    AcmeUpdates(ObjectKey, BTreeMap<String, String>),
}

/// Factor by which a list from an API server may exceed `limits.objectsPerCluster` before it is cut off. Reading past the
/// limit finds the objects that are already stored, so that new objects do not displace them.
pub const LIST_FACTOR: usize = 2;

/// Namespace and name of an object within its cluster. They need not be valid labels.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectKey {
    #[serde(with = "text")]
    pub namespace: Arc<str>,
    #[serde(with = "text")]
    pub name: Arc<str>,
}

/// Namespace and name of each object in a list.
pub(super) type ListedKeys<'a> = HashSet<(&'a [u8], &'a [u8]), FixedState>;

/// Change of a cluster's objects, received from its API server or from manifests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Update {
    /// Adds or replaces an object.
    Apply(Object),
    /// Removes an object, because it was deleted or is no longer exported.
    Delete(ObjectKind, ObjectKey),
    /// Replaces all objects of one kind with a complete list.
    Reset {
        kind: ObjectKind,
        objects: Vec<Object>,
        /// Keys of listed objects that could not be decoded. Their last valid versions stay in use.
        keep: Vec<ObjectKey>,
    },
}

impl Object {
    pub fn kind(&self) -> ObjectKind {
        match self {
            Object::Service(_) => ObjectKind::Service,
            Object::Slice(_) => ObjectKind::EndpointSlice,
            Object::Export(_) => ObjectKind::ServiceExport,
            Object::Import(_) => ObjectKind::ServiceImport,
            Object::Route(route) => route.key.kind.into(),
            Object::Gateway(gateway) => gateway.key.kind.into(),
            Object::Namespace(_) => ObjectKind::Namespace,
            Object::Load(LoadReport { service: Some(_), .. }) => ObjectKind::ServiceLoad,
            Object::Load(LoadReport { service: None, .. }) => ObjectKind::ClusterLoad,
            Object::Autoscaler(_) => ObjectKind::Autoscaler,
            Object::Ballot(_) => ObjectKind::Lease,
            Object::Directive(..) => ObjectKind::Directive,
            Object::AcmeUpdates(..) => ObjectKind::AcmeUpdates,
        }
    }

    pub fn key(&self) -> ObjectKey {
        match self {
            Object::Service(service) => ObjectKey::from(&service.key),
            Object::Slice(slice) => ObjectKey::new(&slice.namespace, &slice.name),
            Object::Export(export) => ObjectKey::from(&export.key),
            Object::Import(import) => ObjectKey::from(&import.key),
            Object::Route(route) => ObjectKey::new(&route.key.namespace, &route.key.name),
            Object::Gateway(gateway) => ObjectKey::new(&gateway.key.namespace, &gateway.key.name),
            Object::Namespace(namespace) => ObjectKey { namespace: "".into(), name: namespace.name.as_str().into() },
            Object::Load(LoadReport { service: Some(key), .. }) => ObjectKey::from(key),
            Object::Load(LoadReport { service: None, .. }) => ObjectKey::of_cluster_load(),
            Object::Autoscaler(autoscaler) => ObjectKey::new(&autoscaler.namespace, &autoscaler.name),
            Object::Directive(key, _) | Object::AcmeUpdates(key, _) => key.clone(),
            // These objects are in the one namespace that the configuration names.
            Object::Ballot(ballot) => ObjectKey { namespace: "".into(), name: ballot.instance.clone() },
        }
    }
}

/// Name that a ClusterLoad must have. The kind is not namespaced.
pub const CLUSTER_LOAD_NAME: &str = "cluster";

impl ObjectKey {
    pub fn new(namespace: &Label, name: &Arc<str>) -> ObjectKey {
        ObjectKey { namespace: namespace.as_str().into(), name: name.clone() }
    }

    /// Returns the key of a cluster's only ClusterLoad.
    pub(crate) fn of_cluster_load() -> ObjectKey {
        ObjectKey { namespace: "".into(), name: CLUSTER_LOAD_NAME.into() }
    }

    /// Converts to a service key; `None` if the namespace or name is not a valid DNS label, as no service has such a key.
    pub(crate) fn to_service_key(&self) -> Option<ServiceKey> {
        Some(ServiceKey { namespace: Label::parse(&self.namespace).ok()?, name: Label::parse(&self.name).ok()? })
    }
}

impl From<&ServiceKey> for ObjectKey {
    fn from(key: &ServiceKey) -> ObjectKey {
        ObjectKey { namespace: key.namespace.as_str().into(), name: key.name.as_str().into() }
    }
}

impl Update {
    pub fn kind(&self) -> ObjectKind {
        match self {
            Update::Apply(object) => object.kind(),
            Update::Delete(kind, _) | Update::Reset { kind, .. } => *kind,
        }
    }
}

/// Writes `NAMESPACE/NAME`, or `NAME` for an object without a namespace.
impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.namespace {
            "" => f.write_str(&self.name),
            namespace => write!(f, "{namespace}/{}", self.name),
        }
    }
}
