//! EndpointSlices of `discovery.k8s.io/v1`.

use prost::Message;
use serde::Deserialize;
use signpost_core::index::Object;
use signpost_core::model::{Endpoint, EndpointSlice, MAX_PORTS, Port, Reason};

use super::conversion::{Conversion, Unconverted};
use super::fields::{
    ADDRESSES, PortNames, first_entries, label, label_at, object_name, port_name, port_number, protocol, usable_address,
};
use crate::source::problem::Fault;
use crate::source::raw::{MANAGED_BY_LABEL, RawKind, RawMeta, SERVICE_NAME_LABEL};

/// Maximum number of endpoints of an EndpointSlice: the API server's limit.
pub const MAX_ENDPOINTS: usize = 1_000;
/// Maximum number of addresses of an endpoint. The API server accepts 100, but kube-proxy ignores all except the first,
/// and the EndpointSlice controller writes only one.
pub const MAX_ADDRESSES: usize = 4;

/// Controllers that write endpoints of other clusters into this cluster's EndpointSlices, some of them under
/// the name of a local Service. Such a slice would keep a cluster in the answers after all its pods are gone.
///
/// All other slices are used, as kube-proxy does with every slice that has the label
/// `kubernetes.io/service-name`. A list of permitted managers would be incomplete: operators and people write
/// slices as well, under names of their choice. Kubernetes suggests "staff" for slices written by hand.
///
/// Controllers that import under Service names of their own, such as GKE's `gke-mcs-*`, need no entry in this
/// list: no exported Service has these names. Slices with a label of the MCS API are ignored separately, in
/// [`slice`](fn@slice).
pub(super) const IMPORT_CONTROLLERS: [&str; 4] = [
    // Cilium Cluster Mesh: global services.
    "endpointslice-mesh-controller.cilium.io",
    // Karmada: MultiClusterService.
    "endpointslice-dispatch-controller.karmada.io",
    // Liqo: reflection between virtual and real clusters.
    "endpointslice.reflection.liqo.io",
    // Submariner. Before release 0.13, its slices have no labels of the MCS API.
    "lighthouse-agent.submariner.io",
];

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct RawEndpointSlice {
    #[prost(message, required, tag = 1)]
    metadata: RawMeta,
    #[prost(message, repeated, tag = 2)]
    endpoints: Vec<RawEndpoint>,
    #[prost(message, repeated, tag = 3)]
    ports: Vec<EndpointPort>,
    #[prost(string, tag = 4)]
    address_type: String,
}

impl RawKind for RawEndpointSlice {
    fn metadata(&self) -> &RawMeta {
        &self.metadata
    }
}

#[derive(Message, Deserialize)]
#[serde(default)]
struct RawEndpoint {
    #[prost(string, repeated, tag = 1)]
    addresses: Vec<String>,
    #[prost(message, required, tag = 2)]
    conditions: EndpointConditions,
    #[prost(string, tag = 3)]
    hostname: String,
}

#[derive(Message, Deserialize)]
struct EndpointConditions {
    #[prost(bool, optional, tag = 1)]
    ready: Option<bool>,
    #[prost(bool, optional, tag = 2)]
    serving: Option<bool>,
    #[prost(bool, optional, tag = 3)]
    terminating: Option<bool>,
}

#[derive(Message, Deserialize)]
#[serde(default)]
struct EndpointPort {
    #[prost(string, tag = 1)]
    name: String,
    #[prost(string, tag = 2)]
    protocol: String,
    /// Port number; `None` means all ports.
    #[prost(int64, optional, tag = 3)]
    port: Option<i64>,
}

pub(super) fn slice(raw: &RawEndpointSlice, conversion: &mut Conversion<'_>) -> Result<Object, Unconverted> {
    let labels = &raw.metadata.labels;
    let omitted = &mut conversion.omitted;
    let is_imported = labels.keys().any(|key| key.starts_with("multicluster.kubernetes.io/"))
        || labels.get(MANAGED_BY_LABEL).is_some_and(|manager| IMPORT_CONTROLLERS.contains(&manager.as_str()));
    let service = labels.get(SERVICE_NAME_LABEL).map_or("", String::as_str);
    if is_imported || service.is_empty() || raw.address_type == "FQDN" {
        return Err(Unconverted::Ignored);
    }

    let (namespace, name) = object_name(&raw.metadata)?;
    let service = label("metadata.labels[kubernetes.io/service-name]", service)?;
    let wrong_family = match raw.address_type.as_str() {
        "IPv4" => Fault::NOT_IPV4,
        "IPv6" => Fault::NOT_IPV6,
        other => return Err(Fault::NOT_AN_ADDRESS_TYPE.at("addressType", other).into()),
    };

    let raw_endpoints = first_entries("endpoints", &raw.endpoints, MAX_ENDPOINTS, "endpoints", omitted);
    let mut endpoints = Vec::with_capacity(raw_endpoints.len());
    for (i, endpoint) in raw_endpoints.iter().enumerate() {
        endpoints.push(self::endpoint(i, endpoint, &wrong_family, omitted)?);
    }
    let ports = slice_ports(&raw.ports, omitted)?;
    // Kubernetes writes `ports: null` if no pod has a target port. People who write a manifest often leave the key out.
    let is_manifest = !conversion.cluster.source.is_api_server();
    let has_all_ports =
        is_manifest && raw.ports.is_empty() && conversion.json.is_some_and(|json| json.field("/ports").is_none());
    Ok(Object::Slice(EndpointSlice { namespace, name, service, endpoints, ports, has_all_ports }))
}

/// Converts the endpoint at position `i`. `wrong_family` is the fault of an address that contradicts `addressType`.
fn endpoint(i: usize, raw: &RawEndpoint, wrong_family: &Fault, omitted: &mut Vec<Reason>) -> Result<Endpoint, Reason> {
    if raw.addresses.is_empty() {
        return Err(Fault::EMPTY_LIST.at(format!("endpoints[{i}].addresses"), "[]"));
    }
    // One path for all endpoints, because a slice needs one warning and not one for each endpoint.
    let raw_addresses = first_entries("endpoints[].addresses", &raw.addresses, MAX_ADDRESSES, ADDRESSES, omitted);
    let mut addresses = Vec::with_capacity(raw_addresses.len());
    let expects_ipv4 = *wrong_family == Fault::NOT_IPV4;
    for (j, text) in raw_addresses.iter().enumerate() {
        let path = || format!("endpoints[{i}].addresses[{j}]");
        let address = usable_address(path, text)?;
        if address.is_ipv4() != expects_ipv4 {
            return Err(wrong_family.at(path(), text));
        }
        addresses.push(address);
    }
    let hostname = match raw.hostname.as_str() {
        "" => None,
        text => Some(label_at(|| format!("endpoints[{i}].hostname"), text)?),
    };
    let ready = raw.conditions.ready.unwrap_or(true);
    let serving = raw.conditions.serving.unwrap_or(ready);
    let terminating = raw.conditions.terminating == Some(true);
    Ok(Endpoint { addresses, hostname, ready, serving, terminating })
}

fn slice_ports(raw: &[EndpointPort], omitted: &mut Vec<Reason>) -> Result<Vec<Port>, Reason> {
    let raw = first_entries("ports", raw, MAX_PORTS, "ports", omitted);
    let mut seen = PortNames::default();
    let mut ports = Vec::with_capacity(raw.len());
    for (i, port) in raw.iter().enumerate() {
        let protocol = protocol(|| format!("ports[{i}].protocol"), &port.protocol)?;
        let name = port_name(|| format!("ports[{i}].name"), &port.name)?;
        seen.insert(|| format!("ports[{i}].name"), &port.name)?;
        // A port without a number means all ports, which an SRV record cannot express.
        if let Some(number) = port.port {
            let number = port_number(|| format!("ports[{i}].port"), number)?;
            ports.push(Port { name, protocol, number });
        }
    }
    Ok(ports)
}
